//! The validated cluster, which every step after validation reads instead of the resource, and the rules that several
//! steps share: size presets, tenants, span metrics, ports. Pure.
//!
//! Owns [`Cluster`], the inputs of validation ([`Lookups`], [`Environment`]) and its errors ([`Problem`]). Only
//! [`crate::validate`] constructs a `Cluster`.

pub mod adoption;
pub mod locator;
pub(crate) mod ports;
pub mod retention_rules;
pub(crate) mod sizes;
pub mod span_metrics;
pub mod tenants;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crds::cluster::storage::ConfigMapKey;
use crds::{Period, QuantityError, TracingClusterSpec};
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use settings::{AccessSettings, NodeSettings};

use crate::cluster::adoption::StoredTenants;
use crate::cluster::span_metrics::{SecretFiles, SpanMetricsPlan};
use crate::cluster::tenants::{Candidate, Tenants};
use crate::names;

/// Folder of the node's volume.
pub(crate) const DATA: &str = "/var/lib/vivace";

/// Folder of the Secret with the store's credentials.
pub(crate) const CREDENTIALS: &str = "/etc/vivace/credentials";

/// Folder of the Secret with the nodes' certificate.
pub(crate) const TLS: &str = "/etc/vivace/tls";

/// The operator's own configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Environment {
    /// Version of the operator, and of the nodes where nothing is written.
    pub version: String,
    /// Image of the nodes where nothing is written; with a tag or a digest it is taken as it is.
    pub node_image: String,
    /// Namespace the operator runs in, for NetworkPolicies.
    pub namespace: String,
    /// The platform gives pods their user and group ids, and refuses those that name others: OpenShift.
    pub assigns_ids: bool,
}

/// Referenced objects, read before validation.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Lookups {
    /// Every TracingTenant that names this cluster.
    pub candidates: Vec<Candidate>,
    /// Keys of the Secret with the store's credentials; none where there is no such Secret.
    pub credential_keys: Option<BTreeSet<String>>,
    /// Hash of that Secret's contents.
    pub credentials_hash: Option<String>,
    /// A problem with the Secret: the condition's reason and the remedy. It does not keep objects from being applied.
    pub credentials_problem: Option<(&'static str, String)>,
    /// Files that receivers of metrics need, by their names in our Secret.
    pub span_metrics_files: SecretFiles,
    /// The span metrics files whose source is missing, with a description.
    pub span_metrics_missing: BTreeMap<String, String>,
    /// An older TracingCluster under the same prefix of the same bucket, or around it.
    pub conflicting_cluster: Option<String>,
    /// Bytes of the smallest volume that a node lives on; none where there is none yet.
    pub smallest_volume: Option<u64>,
    /// Tenants that have spans.
    pub stored_tenants: StoredTenants,
    /// Whether nodes could not start with TLS for clients yet.
    pub client_tls_waits: bool,
    /// ConfigMaps with authorities of clients and issuers that are named and have no certificates.
    pub missing_authorities: Vec<ConfigMapKey>,
    /// Where the nodes' settings say that the authorities of clients are; none where they do not.
    pub client_ca_file: Option<PathBuf>,
}

/// One thing to fix in the resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Path of the field.
    pub field: String,
    /// The problem and the valid alternative.
    pub message: String,
}

impl Problem {
    pub(crate) fn new(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            field: field.into(),
            message: message.into(),
        }
    }

    /// The condition's reason.
    pub fn reason(&self) -> &'static str {
        match self.field.as_str() {
            PREFIX => "PrefixOwnedByOther",
            NAME => "NameTaken",
            _ => "ConfigInvalid",
        }
    }
}

/// The field in which two clusters can be in each other's way.
pub(crate) const PREFIX: &str = "spec.storage.prefix";

/// The field in which a cluster can be in the way of others.
pub(crate) const NAME: &str = "metadata.name";

/// The pods of one zone, or all of them where no zones are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// As it stands in names.
    pub name: String,
    /// Value of the zone's label; none for the pool.
    pub zone: Option<String>,
}

/// A cluster as it is wanted: defaults filled in and checked.
#[derive(Debug, Clone, PartialEq)]
pub struct Cluster {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub generation: i64,
    pub annotations: BTreeMap<String, String>,
    /// The original spec, for fields that are used unchanged.
    pub spec: TracingClusterSpec,
    /// Never empty.
    pub groups: Vec<Group>,
    /// Nodes wanted, over all groups.
    pub replicas: u32,
    pub replication_factor: u32,
    pub voters: u32,
    pub shards: u32,
    pub version: String,
    pub image: String,
    pub resources: ResourceRequirements,
    /// Thousandths of a CPU that one node asks for.
    pub cpu_millis: u64,
    /// Memory limit of one node.
    pub memory_bytes: u64,
    pub volume: Quantity,
    pub volume_bytes: u64,
    /// Bytes that nodes can count on: of the smallest volume there is, or the desired size where there is none.
    pub room_bytes: u64,
    pub prefix: String,
    /// The nodes' settings, including tenants.
    pub settings: NodeSettings,
    pub tenants: Tenants,
    /// Which tenants get span metrics, and where they are sent.
    pub span_metrics: SpanMetricsPlan,
    /// The credentials for remote-write receivers.
    pub span_metrics_files: SecretFiles,
    /// The missing credentials, by file.
    pub span_metrics_missing: BTreeMap<String, String>,
    /// ConfigMaps with authorities of clients and issuers that have no certificates.
    pub missing_authorities: Vec<ConfigMapKey>,
    /// One node that is a whole cluster.
    pub is_single: bool,
    /// Whether raw node settings were merged in.
    pub is_overridden: bool,
    /// Hash of the Secret with the store's keys.
    pub credentials_hash: Option<String>,
    /// Whether the store's keys are temporary ones, with a session token.
    pub has_session_token: bool,
    /// Whether the platform gives pods their user and group ids.
    pub assigns_ids: bool,
    pub operator_version: String,
    pub operator_namespace: String,
}

impl Cluster {
    pub fn has_certificates(&self) -> bool {
        self.locator().has_certificates()
    }

    /// PromQL matchers for the pods of this cluster.
    pub(crate) fn promql_matchers(&self) -> String {
        let groups = self.groups.iter().map(|group| group.name.as_str());
        names::promql_matchers(&self.namespace, &self.name, groups)
    }

    /// Whether everything that changes the cluster is to stop.
    pub fn is_paused(&self) -> bool {
        self.spec.paused || self.annotations.get(names::PAUSED).is_some_and(|value| value == "true")
    }

    /// Checks access control together with the nodes' other settings.
    ///
    /// Errors: settings that nodes would reject.
    pub fn check_access(&self, access: &AccessSettings) -> Result<(), Vec<Problem>> {
        let settings = NodeSettings {
            access: Some(access.clone()),
            ..self.settings.clone()
        };
        settings.validate().map_err(|error| {
            let problems = error.problems().iter();
            let problem = problems
                .map(|problem| Problem::new("spec.auth.access", format!("{}: {}", problem.field, problem.message)));
            problem.collect()
        })
    }

    /// The least number of nodes with which nothing is given up.
    pub fn floor(&self) -> u32 {
        let zones = u32::try_from(self.groups.len()).unwrap_or(u32::MAX);
        let zones = if self.groups.iter().any(|group| group.zone.is_some()) {
            zones
        } else {
            1
        };
        self.replication_factor.max(self.voters).max(zones)
    }

    /// How many pods each group has when all have `total`: evenly, the first groups one more.
    pub fn spread(&self, total: u32) -> Vec<u32> {
        let groups = u32::try_from(self.groups.len()).unwrap_or(1).max(1);
        (0..groups)
            .map(|index| total / groups + u32::from(index < total % groups))
            .collect()
    }
}

/// A length of time that the schema has checked; an error for one it has not seen.
pub(crate) fn period(field: &str, period: &Period, problems: &mut Vec<Problem>) -> std::time::Duration {
    checked(field, period.duration(), problems)
}

pub(crate) fn checked<T: Default>(field: &str, value: Result<T, QuantityError>, problems: &mut Vec<Problem>) -> T {
    value.unwrap_or_else(|error| {
        problems.push(Problem::new(field, error.to_string()));
        T::default()
    })
}

/// The resource as owner of its objects.
pub fn owner(cluster: &Cluster) -> OwnerReference {
    OwnerReference {
        api_version: format!("{}/v1alpha1", crds::GROUP),
        kind: "TracingCluster".to_owned(),
        name: cluster.name.clone(),
        uid: cluster.uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}
