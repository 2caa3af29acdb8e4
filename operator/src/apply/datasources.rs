//! The state of each data source after the writes, from the reports of grafana-operator and the sidecar's pod. Pure.

use crds::cluster::access::AccessMode;
use crds::cluster::security::AuthMode;
use crds::cluster::status::DatasourceStatus;
use kube::api::DynamicObject;
use serde_json::json;

use super::grafana_api::Synced;
use super::objects::Outcome;
use crate::cluster::Cluster;
use crate::ledger::READ;
use crate::names;
use crate::objects::delivery::Delivery;
use crate::objects::grafana::conflicts::Placement;
use crate::objects::grafana::inventory::{Instance, Scope};
use crate::objects::grafana::{Datasource, Target, Way, operator};
use crate::objects::sidecar::{self, DATASOURCES};
use crate::objects::trust;
use crate::plan::Plan;

/// One data source on one way into Grafana.
#[derive(Debug)]
pub struct ProvisionedDatasource {
    pub status: DatasourceStatus,
    delivery: Delivery,
    /// The spec asks for this way, instead of leaving it to discovery, or for something that this way cannot do.
    is_requested: bool,
}

/// The verdict on a data source from all its ways: a requested way must not fail, and one must be confirmed.
pub(crate) fn verdict<'a>(ways: impl IntoIterator<Item = &'a ProvisionedDatasource>) -> Option<&'a Delivery> {
    let decisive = ways.into_iter().max_by_key(|way| match way.delivery {
        Delivery::Failed(_) if way.is_requested => 3,
        Delivery::Confirmed(_) => 2,
        Delivery::Failed(_) => 1,
        Delivery::Pending(_) => 0,
    });
    decisive.map(|way| &way.delivery)
}

/// `by_api` has a result for each entry of `spec.grafana.api`.
pub(super) fn provisioned(plan: &Plan<'_>, outcome: &Outcome, by_api: &[Synced]) -> Vec<ProvisionedDatasource> {
    let (cluster, objects) = (plan.cluster, &plan.objects);
    let refused = outcome
        .failed
        .iter()
        .find(|text| text.contains(&format!("-{DATASOURCES}: ")) || text.starts_with("v1/Secret: "));
    let by_sidecar = refused
        .cloned()
        .map(Delivery::Failed)
        .or_else(|| objects.sidecar.clone());
    let mut all = Vec::new();
    for target in &objects.grafanas {
        let is_requested = match target.way {
            Way::Operator => operator::is_requested(cluster),
            Way::Sidecar => sidecar::is_requested(cluster),
            Way::Api(_) => true,
        };
        for Placement { source, conflict, .. } in &target.placements {
            let evidence = || match target.way {
                Way::Operator => Some(report(plan, outcome, &names::object(&source.uid))),
                Way::Sidecar => by_sidecar.clone(),
                Way::Api(index) => by_api.get(index).map(|synced| synced.delivery(&source.uid)),
            };
            let problem = conflict
                .clone()
                .or_else(|| missing_tenant(cluster, source))
                .or_else(|| missing_token(cluster, target));
            let has_problem = problem.is_some();
            let Some(delivery) = problem.map(Delivery::Failed).or_else(evidence) else {
                continue;
            };
            let (state, message) = match &delivery {
                Delivery::Confirmed(_) => ("Synced", None),
                Delivery::Pending(message) => ("Pending", Some(message.clone())),
                Delivery::Failed(message) => ("Failed", Some(message.clone())),
            };
            let status = DatasourceStatus {
                target: target.way.name(cluster).to_owned(),
                tenant: source.tenant.clone().unwrap_or_else(|| "*".to_owned()),
                grant: source.grant.clone(),
                uid: source.uid.clone(),
                state: state.to_owned(),
                message,
            };
            all.push(ProvisionedDatasource {
                status,
                delivery,
                is_requested: is_requested || has_problem,
            });
        }
    }
    all
}

/// The remedy for a data source whose queries name no tenant, although the nodes need one.
fn missing_tenant(cluster: &Cluster, source: &Datasource) -> Option<String> {
    let auth = &cluster.spec.auth;
    let has_default_tenant = auth.access_mode() != AccessMode::Open
        && (cluster.client_tokens.contains(&READ) || source.json_data.get("oauthPassThru") == Some(&json!(true)));
    let needs_header = auth.mode == AuthMode::Header && !has_default_tenant;
    // Somebody may add the header's value in Grafana, or a proxy the header.
    let spec = &cluster.spec.grafana.datasource;
    let may_get_header = source.json_data.contains_key("httpHeaderName1") || spec.editable || spec.url.is_some();
    (needs_header && !may_get_header).then(|| {
        "the data source names no tenant, so the nodes refuse its queries: remove spec.grafana.datasource.perTenant"
            .to_owned()
    })
}

/// The remedy for a Grafana that has data sources only while reading is open.
fn missing_token(cluster: &Cluster, target: &Target) -> Option<String> {
    let namespace = target.untrusted_namespace.as_ref()?;
    let line = match target.way {
        Way::Operator => r#"operator.instanceSelector: {"matchLabels":{"dashboards":"grafana"}}"#.to_owned(),
        Way::Sidecar | Way::Api(_) => format!("sidecar.namespace: {namespace}"),
    };
    Some(format!(
        "the Grafana in namespace {namespace} gets no token, and loses its data sources when reading needs one: set \
         spec.grafana.{line}{}",
        trust::in_chart(cluster, namespace)
    ))
}

/// The conditions that grafana-operator has set on the current generation of a GrafanaDatasource.
fn report(plan: &Plan<'_>, outcome: &Outcome, name: &str) -> Delivery {
    let has_sidecar = plan.objects.grafanas.iter().any(|target| target.way == Way::Sidecar);
    let live = outcome.datasources.get(name);
    let conditions = live.into_iter().flat_map(|live| {
        let all = live.data["status"]["conditions"].as_array().into_iter().flatten();
        all.filter(|condition| condition["observedGeneration"].as_i64() == live.metadata.generation)
    });
    let reports = conditions.filter_map(|condition| {
        let text = String::from_iter(condition["message"].as_str().unwrap_or_default().chars().take(400));
        Some(match (condition["type"].as_str()?, condition["status"] == "True") {
            ("DatasourceSynchronized", true) => {
                Delivery::Confirmed("grafana-operator has applied the data sources".to_owned())
            }
            ("DatasourceSynchronized", false) if has_sidecar && text.contains("403") => Delivery::Failed(format!(
                "GrafanaDatasource {name}: {text}; if the sidecar serves the same Grafana, set spec.grafana.sidecar.enabled: Never"
            )),
            ("DatasourceSynchronized", false) | ("InvalidSpec", true) => {
                Delivery::Failed(format!("GrafanaDatasource {name}: {text}"))
            }
            ("NoMatchingInstance", true) => Delivery::Failed(no_instance(plan, live?)),
            _ => return None,
        })
    });
    let silent = || {
        Delivery::Pending(format!(
            "grafana-operator has not reported on GrafanaDatasource {name}: if that lasts, let it watch this namespace"
        ))
    };
    reports.min().unwrap_or_else(silent)
}

/// The remedy for a GrafanaDatasource that no Grafana imports.
fn no_instance(plan: &Plan<'_>, resource: &DynamicObject) -> String {
    const START: &str = "grafana-operator finds no ready Grafana that matches";
    let scope = Scope::of(
        resource.metadata.namespace.as_deref().unwrap_or_default(),
        &resource.data["spec"],
    );
    let is_local = |instance: &Instance| instance.metadata.namespace.as_ref() == Some(&plan.cluster.namespace);
    let instances = plan.observed.external_state.grafanas.instances.iter();
    let Some(grafana) = instances.min_by_key(|instance| (!scope.selects(instance), !is_local(instance))) else {
        return format!("{START}: set the labels of your Grafana in spec.grafana.operator.instanceSelector");
    };
    let [namespace, name] =
        [&grafana.metadata.namespace, &grafana.metadata.name].map(|part| part.as_deref().unwrap_or_default());
    if scope.includes(grafana) {
        return format!("{START}: see the status of Grafana {namespace}/{name}");
    }
    let field = if is_local(grafana) || plan.cluster.spec.grafana.operator.allow_cross_namespace_import {
        format!(
            "instanceSelector: {}",
            json!({"matchLabels": grafana.metadata.labels.clone().unwrap_or_default()})
        )
    } else {
        "allowCrossNamespaceImport: true".to_owned()
    };
    let may_move = scope.selects(grafana) && plan.cluster.spec.grafana.operator.allow_cross_namespace_import;
    let in_chart = if may_move {
        trust::in_chart(plan.cluster, namespace)
    } else {
        String::new()
    };
    format!(
        "{START}: to give Grafana {namespace}/{name} the data sources, with any read tokens, set spec.grafana.operator.{field}{in_chart}"
    )
}
