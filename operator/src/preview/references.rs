//! Judges the Secrets and ConfigMaps that an edit changes, by the role that they have for a cluster.
//!
//! The preview compares the files of two revisions, which may be encrypted, so it knows only that an object changes.

use crds::TracingClusterSpec;
use kube::ResourceExt as _;

use super::Effect::{AccessEnds, Unjudged};
use super::{Finding, Resources};
use crate::cluster::remote_clusters;
use crate::cluster::secrets::references;
use crate::names;

/// The fields whose Secrets serve neither data nor clients.
const HARMLESS: [&str; 5] = [
    "grafana.api",
    "image.pullSecrets",
    "incidents.receivers",
    "scanners.",
    "spanMetrics.remoteWrite",
];

/// The findings for a Secret that is written with other contents, or removed.
pub fn of_secret(current: &Resources, namespace: &str, name: &str) -> Vec<Finding> {
    let cluster = &current.cluster;
    let is_beside_cluster = cluster.namespace().as_deref() == Some(namespace);
    let mut tenants = current.tenants.iter().map(|candidate| &candidate.tenant);
    let has_token = (is_beside_cluster && name.starts_with(&names::cluster_token(&cluster.name_any(), "")))
        || tenants.any(|tenant| {
            let grants = tenant.spec.access.grants.iter().map(|grant| grant.name.as_str());
            let mut tokens = grants.chain([names::READ_TOKEN, names::WRITE_TOKEN]);
            tenant.namespace().as_deref() == Some(namespace)
                && tokens.any(|token| names::tenant_token(&tenant.name_any(), token) == name)
        });
    if has_token {
        let sentence = format!("Secret {namespace}/{name} changes, and a token that it no longer has ends in a week");
        return vec![AccessEnds.of(sentence)];
    }
    let naming = references(&cluster.spec).into_iter();
    let naming = naming.filter(|reference| is_beside_cluster && reference.name == name);
    naming
        .filter(|reference| !HARMLESS.iter().any(|start| reference.field.starts_with(start)))
        .map(|reference| changed("Secret", name, reference.field))
        .collect()
}

/// The findings for a ConfigMap that is written with other contents, or removed.
pub fn of_config_map(current: &Resources, namespace: &str, name: &str) -> Vec<Finding> {
    let is_beside_cluster = current.cluster.namespace().as_deref() == Some(namespace);
    authorities(&current.cluster.spec)
        .filter(|(_, named)| is_beside_cluster && *named == name)
        .map(|(field, _)| changed("ConfigMap", name, field))
        .collect()
}

/// The ConfigMaps with the CAs of the bucket, of clients, of issuers and of remote clusters, each after the field that names it.
fn authorities(spec: &TracingClusterSpec) -> impl Iterator<Item = (&'static str, &str)> {
    let of_bucket = spec
        .storage
        .tls
        .ca_config_map_ref
        .iter()
        .map(|map| ("storage.tls", map));
    let of_clients = spec.client_tls.client_ca_ref.iter();
    let of_clients = of_clients.map(|map| ("clientTls.clientCaRef", map));
    let issuers = spec.auth.access.iter().flat_map(|access| &access.issuers);
    let of_issuers = issuers.filter_map(|issuer| Some(("auth.access.issuers", issuer.ca_config_map_ref.as_ref()?)));
    let of_remote = remote_clusters::entries(spec).flat_map(|entry| &entry.ca_config_map_ref);
    let of_remote = of_remote.map(|map| ("remoteClusters.clusters", map));
    let all = of_bucket.chain(of_clients).chain(of_issuers).chain(of_remote);
    all.map(|(field, map)| (field, map.name.as_str()))
}

fn changed(kind: &str, name: &str, field: &str) -> Finding {
    Unjudged.of(format!(
        "{kind} {name} is changed or removed, and the cluster depends on it (spec.{field})"
    ))
}
