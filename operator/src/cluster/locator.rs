//! The fields of a resource that locate its objects and nodes. They are needed before validation, because validation
//! depends on those objects and nodes.

use crds::cluster::security::TlsMode;
use crds::{TracingCluster, TracingClusterSpec};

use super::Cluster;
use super::sizes::NodeCounts;

/// Identity and topology of a cluster whose spec may be invalid.
#[derive(Debug, Clone, Copy)]
pub struct Locator<'a> {
    pub name: &'a str,
    pub namespace: &'a str,
    pub uid: &'a str,
    pub spec: &'a TracingClusterSpec,
    /// A standalone node, which has no admin port.
    pub is_single: bool,
    /// Further namespaces to search if the operator may not list all.
    pub watched_namespaces: &'a [String],
}

impl<'a> Locator<'a> {
    pub fn of(resource: &'a TracingCluster) -> Self {
        let metadata = &resource.metadata;
        Self {
            name: metadata.name.as_deref().unwrap_or_default(),
            namespace: metadata.namespace.as_deref().unwrap_or_default(),
            uid: metadata.uid.as_deref().unwrap_or_default(),
            spec: &resource.spec,
            is_single: NodeCounts::of(resource).is_single,
            watched_namespaces: &[],
        }
    }

    /// Whether nodes use TLS between each other. A standalone node has no peers.
    pub fn has_certificates(self) -> bool {
        self.spec.tls.mode != TlsMode::Disabled && !self.is_single
    }
}

impl Cluster {
    pub fn locator(&self) -> Locator<'_> {
        Locator {
            name: &self.name,
            namespace: &self.namespace,
            uid: &self.uid,
            spec: &self.spec,
            is_single: self.is_single,
            watched_namespaces: &self.watched_namespaces,
        }
    }
}
