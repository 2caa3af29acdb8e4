//! Decides which namespaces' Grafana and Prometheus may have read tokens. Pure.
//!
//! The unit is the namespace, because the right to create a pod there includes its Secrets and ServiceAccounts. A namespace is
//! trusted if it is named, or if one of its accounts may read the tokens anyway.

use crds::cluster::access::AccessMode;

use crate::cluster::Cluster;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trust {
    /// The ServiceAccounts that may read the cluster's Secrets, as `namespace/name`.
    pub accounts: Vec<String>,
    /// Whether the nodes answer queries without a token, so that any Grafana can use a data source.
    pub is_reading_open: bool,
}

impl Trust {
    /// Whether the objects for monitoring may reach a namespace. Those of an open cluster have no tokens.
    pub(crate) fn includes(&self, cluster: &Cluster, namespace: &str) -> bool {
        let is_there = |account: &String| account.split('/').next() == Some(namespace);
        cluster.spec.auth.access_mode() == AccessMode::Open
            || is_named(cluster, namespace)
            || self.accounts.iter().any(is_there)
    }
}

/// Whether a namespace is the cluster's, or is named in its spec or in the operator's chart.
pub(crate) fn is_named(cluster: &Cluster, namespace: &str) -> bool {
    let named = cluster
        .spec
        .grafana
        .sidecar
        .namespace
        .iter()
        .chain(&cluster.monitoring_namespaces);
    named.chain([&cluster.namespace]).any(|named| named == namespace)
}

/// The end of a remedy, with the way to trust a namespace for all clusters; empty if that would change nothing.
pub(crate) fn in_chart(cluster: &Cluster, namespace: &str) -> String {
    if cluster.spec.auth.access_mode() == AccessMode::Open || is_named(cluster, namespace) {
        return String::new();
    }
    format!(", or add {namespace} to monitoringNamespaces in the operator's chart")
}
