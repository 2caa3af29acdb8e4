//! The state of each data source after the writes, from the reports of grafana-operator and the sidecar's pod. Pure.

use crds::cluster::status::DatasourceStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{ObjectMeta, Selector, SelectorExt as _};
use serde_json::{Value, json};

use super::objects::Outcome;
use crate::names;
use crate::objects::DiscoveredKinds;
use crate::objects::delivery::Delivery;
use crate::objects::grafana::operator;
use crate::objects::kinds::kind_of;
use crate::objects::sidecar::{self, DATASOURCES};
use crate::plan::Plan;

/// One data source on one way into Grafana.
#[derive(Debug)]
pub struct Provisioned {
    pub status: DatasourceStatus,
    delivery: Delivery,
    /// The spec asks for this way, instead of leaving it to discovery.
    is_requested: bool,
}

/// The verdict on a data source from all its ways: a requested way must not fail, and one must be confirmed.
pub(crate) fn verdict<'a>(ways: impl IntoIterator<Item = &'a Provisioned>) -> Option<&'a Delivery> {
    let decisive = ways.into_iter().max_by_key(|way| match way.delivery {
        Delivery::Failed(_) if way.is_requested => 3,
        Delivery::Confirmed(_) => 2,
        Delivery::Failed(_) => 1,
        Delivery::Pending(_) => 0,
    });
    decisive.map(|way| &way.delivery)
}

/// `by_api` are the data sources that were written through Grafana's HTTP API.
pub(super) fn provisioned(plan: &Plan<'_>, outcome: &Outcome, by_api: Vec<DatasourceStatus>) -> Vec<Provisioned> {
    let (cluster, objects) = (plan.cluster, &plan.objects);
    let by_operator = objects
        .foreign
        .iter()
        .any(|object| kind_of(object) == DiscoveredKinds::GRAFANA_DATASOURCE);
    let refused = outcome
        .failed
        .iter()
        .find(|text| text.contains(&format!("-{DATASOURCES}: ")) || text.starts_with("v1/Secret: "));
    let by_sidecar = refused
        .cloned()
        .map(Delivery::Failed)
        .or_else(|| objects.sidecar.clone());
    let mut all = Vec::new();
    for source in &objects.datasources {
        let reported = by_operator.then(|| report(plan, outcome, &names::object(&source.uid)));
        for (target, delivery, is_requested) in [
            ("operator", reported, operator::is_requested(cluster)),
            ("sidecar", by_sidecar.clone(), sidecar::is_requested(cluster)),
        ] {
            let Some(delivery) = delivery else { continue };
            let (state, message) = match &delivery {
                Delivery::Confirmed(_) => ("Synced", None),
                Delivery::Pending(message) => ("Pending", Some(message.clone())),
                Delivery::Failed(message) => ("Failed", Some(message.clone())),
            };
            let status = DatasourceStatus {
                target: target.to_owned(),
                tenant: source.tenant.clone().unwrap_or_else(|| "*".to_owned()),
                grant: source.grant.clone(),
                uid: source.uid.clone(),
                state: state.to_owned(),
                message,
            };
            all.push(Provisioned {
                status,
                delivery,
                is_requested,
            });
        }
    }
    all.extend(by_api.into_iter().map(|status| {
        let confirmed = Delivery::Confirmed("Grafana's API has confirmed the data sources".to_owned());
        Provisioned {
            delivery: status.message.clone().map_or(confirmed, Delivery::Failed),
            status,
            is_requested: true,
        }
    }));
    all
}

/// The conditions that grafana-operator has set on the current generation of a GrafanaDatasource.
fn report(plan: &Plan<'_>, outcome: &Outcome, name: &str) -> Delivery {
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
            ("DatasourceSynchronized", false) | ("InvalidSpec", true) => {
                Delivery::Failed(format!("GrafanaDatasource {name}: {text}"))
            }
            ("NoMatchingInstance", true) => Delivery::Failed(no_instance(plan, &live?.data["spec"])),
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

/// The remedy for a GrafanaDatasource with this spec, which no Grafana imports.
fn no_instance(plan: &Plan<'_>, spec: &Value) -> String {
    const START: &str = "grafana-operator finds no ready Grafana that matches";
    let selector = serde_json::from_value::<LabelSelector>(spec["instanceSelector"].clone()).ok();
    let selector = selector.and_then(|selector| Selector::try_from(selector).ok());
    let labels = |grafana: &ObjectMeta| grafana.labels.clone().unwrap_or_default();
    let matches = |grafana: &ObjectMeta| {
        selector
            .as_ref()
            .is_some_and(|selector| selector.matches(&labels(grafana)))
    };
    let is_local = |grafana: &ObjectMeta| grafana.namespace.as_ref() == Some(&plan.cluster.namespace);
    let grafanas = plan.observed.external_state.grafanas.iter();
    let Some(grafana) = grafanas.min_by_key(|grafana| (!matches(grafana), !is_local(grafana))) else {
        return format!("{START}: write the labels of yours in spec.grafana.operator.instanceSelector");
    };
    let [namespace, name] = [&grafana.namespace, &grafana.name].map(|part| part.as_deref().unwrap_or_default());
    if matches(grafana) && (is_local(grafana) || spec["allowCrossNamespaceImport"] == true) {
        return format!("{START}: see the status of Grafana {namespace}/{name}");
    }
    let field = if is_local(grafana) || plan.cluster.spec.grafana.operator.allow_cross_namespace_import {
        format!("instanceSelector: {}", json!({"matchLabels": labels(grafana)}))
    } else {
        "allowCrossNamespaceImport: true".to_owned()
    };
    format!(
        "{START}: to give Grafana {namespace}/{name} the data sources, with any read tokens, write spec.grafana.operator.{field}"
    )
}
