//! Objects without their Rust types, identified by `group/version/Kind`, as server-side apply and the check for name
//! conflicts handle them.

use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::core::TypeMeta;
use serde::Serialize;

use super::{DiscoveredKinds, Objects};
use crate::cluster::Cluster;

pub(crate) const INGRESS: &str = "networking.k8s.io/v1/Ingress";
pub(crate) const DEPLOYMENT: &str = "apps/v1/Deployment";

fn untyped<K: Serialize>(objects: impl IntoIterator<Item = K>) -> Result<Vec<DynamicObject>, serde_json::Error> {
    let convert = |object| serde_json::from_value(serde_json::to_value(object)?);
    objects.into_iter().map(convert).collect()
}

pub(crate) fn type_meta(kind: &str) -> TypeMeta {
    let (api_version, kind) = kind.rsplit_once('/').unwrap_or(("v1", kind));
    TypeMeta {
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
    }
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
    let scanners = || objects.scanners.iter();
    let kinds = [
        untyped(&objects.service_account)?,
        untyped(&objects.config_maps)?,
        untyped(&objects.secrets)?,
        untyped(&objects.services)?,
        untyped(&objects.disruption_budget)?,
        untyped(&objects.network_policy)?,
        untyped(&objects.ingress)?,
        untyped(&objects.stateful_sets)?,
        untyped(scanners().flat_map(|pool| &pool.service_account))?,
        untyped(scanners().map(|pool| &pool.config_map))?,
        untyped(scanners().flat_map(|pool| &pool.network_policy))?,
        untyped(scanners().map(|pool| &pool.deployment))?,
        objects.foreign.clone(),
    ];
    Ok(kinds.into_iter().flatten().collect())
}

/// Whether the nodes can run without the object: third-party kinds, Ingresses (subject to foreign webhooks), the
/// scanners' Deployment, objects in Grafana's namespace.
pub(crate) fn is_optional(kind: &str, namespace: &str, cluster: &Cluster) -> bool {
    DiscoveredKinds::ALL.contains(&kind) || [INGRESS, DEPLOYMENT].contains(&kind) || namespace != cluster.namespace
}
