//! The conditions about applied objects: `GrafanaReady`, `PrometheusReady`, `ObjectsRefused` and `PodTemplateIgnored`. Pure.

use std::collections::BTreeMap;

use crds::ConditionType;
use kube::ResourceExt as _;

use super::Conditions;
use crate::apply::AppliedState;
use crate::apply::datasources::verdict;
use crate::cluster::Cluster;
use crate::objects::delivery::Delivery;
use crate::objects::sidecar::DATASOURCES;
use crate::objects::{DiscoveredKinds, Objects};
use crate::plan::Stall;

/// Sets whether Grafana has its data sources. The condition is absent if no Grafana was discovered or configured.
pub(super) fn grafana_condition(conditions: &mut Conditions<'_>, applied: &AppliedState<'_>) {
    let Some(objects) = applied.objects() else {
        return conditions.keep(ConditionType::GrafanaReady);
    };
    let refused = applied.failed().iter().find(|text| is_of_grafana(text));
    let mut ways = BTreeMap::<&str, Vec<_>>::new();
    for way in applied.grafana() {
        ways.entry(&way.status.uid).or_default().push(way);
    }
    if let Some(kind) = objects.missing.iter().find(|kind| is_of_grafana(kind)) {
        conditions.set(ConditionType::GrafanaReady, false, "KindNotServed", not_served(kind));
    } else if let Some(message) = refused {
        conditions.set(ConditionType::GrafanaReady, false, "NotSynced", message);
    } else if datasources_are_public(objects) {
        let message = "Grafana's sidecar reads ConfigMaps, which must not hold a token, so queries are refused: set \
                       spec.grafana.sidecar.kind: Secret";
        conditions.set(ConditionType::GrafanaReady, false, "NoToken", message);
    } else if let Some(worst) = ways.into_values().filter_map(verdict).min() {
        conditions.set_delivery(ConditionType::GrafanaReady, worst);
    }
}

/// Sets whether a Prometheus takes the monitors and rules. The condition is absent if there are none.
pub(super) fn prometheus_condition(conditions: &mut Conditions<'_>, applied: &AppliedState<'_>) {
    let Some(objects) = applied.objects() else {
        return conditions.keep(ConditionType::PrometheusReady);
    };
    let refused = applied
        .failed()
        .iter()
        .find(|text| text.starts_with("monitoring.coreos.com/"));
    if let Some(delivery) = &objects.prometheus.delivery {
        let refused = refused.cloned().map(Delivery::Failed);
        conditions.set_delivery(ConditionType::PrometheusReady, refused.as_ref().unwrap_or(delivery));
    }
}

/// Whether a kind, or a message about one, is Grafana's.
fn is_of_grafana(text: &str) -> bool {
    text.starts_with("grafana.")
}

/// Whether data sources lack the token that they need, because they are written to objects that are not secret.
fn datasources_are_public(objects: &Objects) -> bool {
    let needs_token = objects.datasources.iter().any(|source| source.token.is_some());
    needs_token
        && objects
            .config_maps
            .iter()
            .any(|map| map.name_any().ends_with(DATASOURCES))
}

fn not_served(kind: &str) -> String {
    format!(
        "{kind} is requested but not served by this API server: install its CRD, or set the field to Auto or remove it"
    )
}

/// Reports requested optional objects that were not applied: routes, an Ingress, scrape objects.
pub(super) fn refused_condition(conditions: &mut Conditions<'_>, applied: &AppliedState<'_>) {
    let Some(objects) = applied.objects() else {
        return conditions.keep(ConditionType::ObjectsRefused);
    };
    let missing = objects.missing.iter().find(|kind| !is_of_grafana(kind));
    if let Some(text) = applied.failed().iter().find(|text| !is_of_grafana(text)) {
        conditions.set(
            ConditionType::ObjectsRefused,
            true,
            "Refused",
            format!("{text}; correct what it names"),
        );
    } else if let Some(kind) = missing.filter(|kind| **kind != DiscoveredKinds::CERTIFICATE) {
        conditions.set(ConditionType::ObjectsRefused, true, "KindNotServed", not_served(kind));
    }
}

/// The stall of a cluster whose written pod template is not in effect.
pub(super) fn refused_template(cluster: &Cluster) -> Option<Stall> {
    let fault = cluster.template_fault.as_ref().filter(|fault| fault.is_refused)?;
    Some(Stall {
        reason: "PodTemplateInvalid",
        message: format!(
            "{:.700}. The pods keep their former template until you correct that",
            fault.message
        ),
    })
}

pub(super) fn pod_template_condition(conditions: &mut Conditions<'_>, cluster: &Cluster, applied: &AppliedState<'_>) {
    if let Some(stall) = refused_template(cluster) {
        return conditions.set(ConditionType::PodTemplateIgnored, true, stall.reason, stall.message);
    }
    if let Some(fault) = &cluster.template_fault {
        let message = format!("{:.700}, and was left out: correct or remove it", fault.message);
        return conditions.set(ConditionType::PodTemplateIgnored, true, "UnknownFields", message);
    }
    let Some(objects) = applied.objects() else {
        return conditions.keep(ConditionType::PodTemplateIgnored);
    };
    if !objects.ignored.0.is_empty() {
        let message = format!(
            "these parts of spec.podTemplate belong to the operator and were ignored: {}",
            objects.ignored.0.join(", ")
        );
        conditions.set(ConditionType::PodTemplateIgnored, true, "OwnedFields", message);
    }
}
