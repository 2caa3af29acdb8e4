//! The validated pool of scanners. Pure.

use crds::TracingClusterSpec;
use crds::cluster::scanners::Scanners;
use crds::cluster::storage::Credentials;
use k8s_openapi::api::core::v1::ResourceRequirements;
use settings::{NodeSettings, ScannerSettings};

use super::Cluster;
use crate::names;

/// `spec.scanners` with its defaults.
#[derive(Debug, Clone, PartialEq)]
pub struct ScannerPool {
    pub spec: Scanners,
    pub resources: ResourceRequirements,
    /// The threads with which one scanner scans: its CPU request, rounded up.
    pub cores: u32,
    /// The scanners' own credentials for the bucket, or else the nodes'.
    pub credentials: Credentials,
    /// The hash of the Secret that those name.
    pub credentials_hash: Option<String>,
    /// The scanners' settings file.
    pub settings: NodeSettings,
}

impl ScannerPool {
    pub fn replicas_min(&self) -> u32 {
        self.spec.min_replicas.unsigned_abs()
    }

    pub fn replicas_max(&self) -> u32 {
        self.spec.max_replicas.unsigned_abs().max(self.replicas_min())
    }

    /// The cores of this many scanners.
    pub fn cores_of(&self, replicas: u32) -> u32 {
        self.cores.saturating_mul(replicas)
    }

    /// The section `scanners` of the nodes' settings while this pool runs.
    pub fn for_nodes(&self, cluster: &Cluster) -> ScannerSettings {
        ScannerSettings {
            certificate_name: names::scanner_identity(&cluster.name, &cluster.namespace),
            cores_max: self.cores_of(self.replicas_max()),
            ..cluster.settings.scanners.clone()
        }
    }
}

/// The facts about the Secret of `spec.scanners.credentials` that validation needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScannerKeys {
    pub hash: Option<String>,
    pub has_session_token: bool,
}

/// The credentials that only the scanners have.
pub(crate) fn own_credentials(spec: &TracingClusterSpec) -> Option<&Credentials> {
    spec.scanners.as_ref()?.credentials.as_ref()
}
