//! Objects without their Rust types, identified by `group/version/Kind`, as server-side apply and the check for name
//! conflicts handle them.

use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use serde::Serialize;

use super::{DiscoveredKinds, Objects};
use crate::cluster::Cluster;

pub(crate) const INGRESS: &str = "networking.k8s.io/v1/Ingress";

fn plain<K: Serialize>(object: &K) -> Result<DynamicObject, serde_json::Error> {
    serde_json::from_value(serde_json::to_value(object)?)
}

pub(crate) fn kind_of(object: &DynamicObject) -> String {
    let types = object.types.clone().unwrap_or_default();
    format!("{}/{}", types.api_version, types.kind)
}

pub(crate) fn resource_type(kind: &str) -> ApiResource {
    let (api_version, kind) = kind.rsplit_once('/').unwrap_or(("v1", kind));
    let (group, version) = api_version.rsplit_once('/').unwrap_or(("", api_version));
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind))
}

/// The desired objects in the order of applying: Services and settings before the pods that need them.
pub(crate) fn all(objects: &Objects) -> Result<Vec<DynamicObject>, serde_json::Error> {
    let mut all = Vec::new();
    if let Some(account) = &objects.service_account {
        all.push(plain(account)?);
    }
    for map in &objects.config_maps {
        all.push(plain(map)?);
    }
    for secret in &objects.secrets {
        all.push(plain(secret)?);
    }
    for service in &objects.services {
        all.push(plain(service)?);
    }
    if let Some(budget) = &objects.disruption_budget {
        all.push(plain(budget)?);
    }
    if let Some(policy) = &objects.network_policy {
        all.push(plain(policy)?);
    }
    if let Some(ingress) = &objects.ingress {
        all.push(plain(ingress)?);
    }
    for set in &objects.stateful_sets {
        all.push(plain(set)?);
    }
    all.extend(objects.foreign.iter().cloned());
    Ok(all)
}

/// Whether the nodes can run without the object: third-party kinds, Ingresses (subject to foreign webhooks), objects in
/// Grafana's namespace.
pub(crate) fn is_optional(kind: &str, namespace: &str, cluster: &Cluster) -> bool {
    DiscoveredKinds::ALL.contains(&kind) || kind == INGRESS || namespace != cluster.namespace
}
