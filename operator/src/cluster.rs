//! The validated cluster, which every step after validation reads instead of the resource, and the rules that several
//! steps share: size presets, tenants, span metrics, ports. Pure.
//!
//! Owns [`Cluster`], the inputs of validation ([`Lookups`], [`Environment`]) and its errors ([`Problem`]). Only
//! [`crate::validate`] constructs a `Cluster`.

pub mod adoption;
pub mod last_valid;
pub mod locator;
pub(crate) mod notifications;
pub mod pod_template;
pub(crate) mod ports;
pub mod privacy;
pub(crate) mod ratchet;
pub(crate) mod remote_clusters;
pub mod retention_rules;
pub(crate) mod sampling;
pub(crate) mod saved;
pub mod scanners;
pub mod secrets;
pub(crate) mod sizes;
pub mod span_metrics;
pub(crate) mod tenant_policy;
pub mod tenants;
pub(crate) mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crds::cluster::security::AuthMode;
use crds::cluster::storage::{ConfigMapKey, StorageType};
use crds::{Period, QuantityError, TracingCluster, TracingClusterSpec};
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use settings::{AccessSettings, LimitSettings, NodeSettings};

use crate::cluster::adoption::StoredTenants;
use crate::cluster::scanners::{ScannerKeys, ScannerPool};
use crate::cluster::span_metrics::{SecretFiles, SpanMetricsPlan};
use crate::cluster::tenants::{Candidate, Tenants};
use crate::names;

/// Mount path of the node's volume.
pub(crate) const DATA: &str = "/var/lib/vivace";

/// Mount path of the Secret with the store's credentials.
pub(crate) const CREDENTIALS: &str = "/etc/vivace/credentials";

/// Mount path of the Secret with the keys of the backup's bucket.
pub(crate) const BACKUP_CREDENTIALS: &str = "/etc/vivace/backup-credentials";
/// The folder with the URLs, credentials and certificates of the receivers of notifications.
pub(crate) const NOTIFICATION_FILES: &str = "/etc/vivace/notifications";
/// Mount path of the Secret with the nodes' certificate.
pub(crate) const TLS: &str = "/etc/vivace/tls";
/// The folder of the Secret with the key of redaction.
pub(crate) const REDACT_KEY: &str = "/etc/vivace/redact-key";

/// The operator's own configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Environment {
    /// The operator's version, which is also the default node version.
    pub version: String,
    /// The default node image; with a tag or digest it is used unchanged.
    pub node_image: String,
    /// Namespace the operator runs in, for NetworkPolicies.
    pub namespace: String,
    /// The platform assigns user and group ids and rejects pods that set others (OpenShift).
    pub assigns_ids: bool,
    /// The only CPU architecture of the default node image, as the label `kubernetes.io/arch` names it.
    pub architecture: Option<String>,
    /// The namespaces that the operator watches; empty for all.
    pub watched_namespaces: Vec<String>,
    /// The namespaces whose Grafana and Prometheus get the read tokens of every cluster.
    pub monitoring_namespaces: Vec<String>,
}

/// Referenced objects, read before validation.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Lookups {
    /// Every TracingTenant that names this cluster.
    pub candidates: Vec<Candidate>,
    /// Keys of the Secret with the store's credentials; `None` if there is no such Secret.
    pub credential_keys: Option<BTreeSet<String>>,
    /// Hash of that Secret's contents.
    pub credentials_hash: Option<String>,
    /// Whether the Secret with the backup's keys has a session token.
    pub has_backup_session_token: bool,
    pub scanner_keys: ScannerKeys,
    /// A problem with the Secret: the condition's reason and the remedy. It does not keep objects from being applied.
    pub credentials_problem: Option<(&'static str, String)>,
    /// Credentials of remote-write receivers, by their key in the operator's Secret.
    pub span_metrics_files: SecretFiles,
    /// The span metrics files whose source is missing, with a description.
    pub span_metrics_missing: BTreeMap<String, String>,
    /// An older TracingCluster whose prefix overlaps this one's in the same bucket.
    pub conflicting_cluster: Option<String>,
    /// Capacity of the smallest volume in use; `None` if there is none yet.
    pub smallest_volume: Option<u64>,
    /// The location of the blocks according to volumes that a new resource would adopt.
    pub retained_location: Option<String>,
    /// The bound claims that a cluster without a ring would adopt, by their group.
    pub retained_claims: BTreeMap<String, Vec<String>>,
    /// Tenants that have spans.
    pub stored_tenants: StoredTenants,
    /// The time of the observation.
    pub now: jiff::Timestamp,
    /// The limits in the nodes' current settings.
    pub former_limits: Box<LimitSettings>,
    /// The access control in those settings; `None` if they are missing or damaged.
    pub former_access: Option<AccessSettings>,
    /// The names of the cluster's own tokens that a multi-tenant cluster has kept from its time with one tenant.
    pub kept_tokens: Vec<&'static str>,
    /// Whether every node has reported `former_limits`.
    pub has_synced_limits: bool,
    /// The oldest version that a node runs, or ran when one last answered.
    pub oldest_version: Option<String>,
    /// The version of nodes that are too old to be managed ([`crate::observe::old_nodes`]).
    pub old_nodes: Option<String>,
    /// Whether the Secret with the key of redaction is named and has no key.
    pub is_redact_key_missing: bool,
    /// Whether a pod does not mount the key of redaction, or the key has yet to arrive.
    pub redact_key_waits: bool,
    /// Whether client TLS must be deferred because nodes could not start with it yet.
    pub client_tls_waits: bool,
    /// Referenced CA ConfigMaps (for clients and issuers) that are missing or hold no certificate.
    pub missing_authorities: Vec<ConfigMapKey>,
    /// The client CA file in the nodes' current settings, if any.
    pub client_ca_file: Option<PathBuf>,
}

/// A validation error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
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
            VERSION => "UpgradeBlocked",
            _ => "ConfigInvalid",
        }
    }
}

/// The field of a prefix conflict.
pub(crate) const PREFIX: &str = "spec.storage.prefix";

/// The field of a name conflict.
pub(crate) const NAME: &str = "metadata.name";

/// The field of a version that is too old.
pub(crate) const VERSION: &str = "spec.version";

/// The pods of one StatefulSet: one zone of the spec, or the *pool*, whose pods may run in any zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The group's part of object names.
    pub name: String,
    /// Value of the zone's label; `None` for the pool.
    pub zone: Option<String>,
    /// The group has left the spec, and still has nodes or their volumes.
    pub is_removed: bool,
}

/// The desired cluster, defaulted and validated.
#[derive(Debug, Clone, PartialEq)]
pub struct Cluster {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub generation: i64,
    pub annotations: BTreeMap<String, String>,
    /// The original spec, for fields that are used unchanged. Its pod template is the one in effect.
    pub spec: TracingClusterSpec,
    /// The mistakes in the written pod template.
    pub template_fault: Option<pod_template::Fault>,
    /// Set if `spec` is the last valid one instead of the written one.
    pub hold: Option<last_valid::Hold>,
    /// The faults for which a new spec would be refused, and which this one had when it began to run.
    pub tolerated: Vec<Problem>,
    /// The valid fields that do nothing, or not what they seem to do.
    pub ineffective: Vec<Problem>,
    /// Never empty.
    pub groups: Vec<Group>,
    /// Desired node count over all groups.
    pub replicas: u32,
    pub replication_factor: u32,
    pub voters: u32,
    /// `shards.count` of a cluster that began at feature level 1; other clusters choose the count themselves.
    pub shards: Option<u32>,
    /// Whether the ingest Service keeps senders in their zone.
    pub prefers_same_zone: bool,
    pub version: String,
    pub image: String,
    /// The only CPU architecture on which the image runs, if that is known.
    pub architecture: Option<String>,
    pub resources: ResourceRequirements,
    /// CPU request of one node.
    pub cpu_millis: u64,
    /// Memory limit of one node.
    pub memory_bytes: u64,
    pub volume: Quantity,
    pub volume_bytes: u64,
    /// Disk space that every node has: the smallest existing volume, at most the desired size.
    pub disk_bytes: u64,
    pub prefix: String,
    /// The nodes' settings, including tenants.
    pub settings: NodeSettings,
    /// `None` without `spec.scanners`.
    pub scanners: Option<Box<ScannerPool>>,
    pub tenants: Tenants,
    /// Whether the spec has several tenants, and the nodes have been restarted for that.
    pub serves_tenants: bool,
    /// The names of the cluster's own tokens for the tenant `single-tenant`: [`names::WRITE_TOKEN`], [`names::READ_TOKEN`].
    pub client_tokens: Vec<&'static str>,
    /// The tenants of which the cluster's grants have views; `*` stands for all.
    pub viewed_tenants: BTreeSet<String>,
    /// Which tenants get span metrics, and where they are sent.
    pub span_metrics: SpanMetricsPlan,
    /// The credentials for remote-write receivers.
    pub span_metrics_files: SecretFiles,
    /// The missing credentials, by file.
    pub span_metrics_missing: BTreeMap<String, String>,
    /// Referenced CA ConfigMaps (for clients and issuers) that are missing or hold no certificate.
    pub missing_authorities: Vec<ConfigMapKey>,
    /// A standalone node, without peers or an admin port.
    pub is_single: bool,
    /// Whether [`crate::version::runs_0_7`] holds for the running nodes and for the desired ones. All nodes read one settings
    /// file, and nodes of 0.6 refuse a key that they do not know.
    pub runs_0_7: bool,
    /// Whether raw node settings were merged in.
    pub is_overridden: bool,
    /// Hash of the Secret with the store's credentials.
    pub credentials_hash: Option<String>,
    /// Whether the store's credentials are temporary, with a session token.
    pub has_session_token: bool,
    /// Likewise for the Secret of the backup.
    pub has_backup_session_token: bool,
    /// Whether the platform gives pods their user and group ids.
    pub assigns_ids: bool,
    pub operator_version: String,
    pub operator_namespace: String,
    /// As in [`Environment`].
    pub watched_namespaces: Vec<String>,
    pub monitoring_namespaces: Vec<String>,
}

impl Cluster {
    /// Whether the spec has several tenants, and the nodes have yet to be restarted for that.
    pub(crate) fn awaits_tenancy(&self) -> bool {
        self.spec.auth.mode == AuthMode::Header && !self.serves_tenants
    }

    /// `namespace/name` of the Secret with one of the cluster's own tokens.
    pub(crate) fn secret_id(&self, token: &str) -> String {
        format!("{}/{}", self.namespace, names::cluster_token(&self.name, token))
    }

    pub(crate) fn has_remote_clusters(&self, tenant: &str) -> bool {
        !self.settings.remote_clusters.clusters_of(tenant).is_empty()
    }

    pub fn has_certificates(&self) -> bool {
        self.locator().has_certificates()
    }

    /// PromQL matchers for the pods of this cluster.
    pub(crate) fn promql_matchers(&self) -> String {
        let groups = self.groups.iter().map(|group| group.name.as_str());
        names::promql_matchers(&self.namespace, &self.name, groups)
    }

    /// The age from which the newest snapshot is too old; `None` unless the nodes make snapshots.
    pub(crate) fn backup_age_max(&self) -> Option<std::time::Duration> {
        let interval = self
            .settings
            .backup
            .as_ref()
            .filter(|backup| !backup.suspended)?
            .interval
            .duration();
        let written = self.spec.backup.as_ref()?.max_age.as_ref();
        Some(written.and_then(|age| age.duration().ok()).unwrap_or(interval * 3))
    }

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

    /// The groups that the spec names.
    pub fn kept_groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter().filter(|group| !group.is_removed)
    }

    /// The smallest node count that keeps the replication factor, the voters and one node per zone.
    pub fn floor(&self) -> u32 {
        let zones = u32::try_from(self.kept_groups().count()).unwrap_or(u32::MAX);
        self.replication_factor.max(self.voters).max(zones)
    }

    /// Distributes `total` pods evenly over the groups; the first groups get the remainder.
    pub fn spread(&self, total: u32) -> Vec<u32> {
        let groups = u32::try_from(self.groups.len()).unwrap_or(1).max(1);
        (0..groups)
            .map(|index| total / groups + u32::from(index < total % groups))
            .collect()
    }
}

/// Where a cluster's blocks are, such as `S3 traces/tracing/main`. Volume claims carry this text, so it must not change.
pub(crate) fn location(cluster: locator::Locator<'_>) -> String {
    let storage = &cluster.spec.storage;
    let bucket = (storage.s3.as_ref().map(|s3| s3.bucket.clone()))
        .or(storage.gcs.as_ref().map(|gcs| gcs.bucket.clone()))
        .or(storage
            .azure
            .as_ref()
            .map(|azure| format!("{}/{}", azure.account, azure.container)));
    let own = bucket
        .as_ref()
        .map(|_| format!("{}/{}", cluster.namespace, cluster.name));
    let prefix = storage.prefix.clone().or(own).unwrap_or_default();
    format!("{:?} {}/{prefix}", storage.r#type, bucket.unwrap_or_default())
}

/// Whether the spec names a bucket that the blocks on the node's volume have not been copied into.
pub(crate) fn awaits_copy(resource: &TracingCluster) -> bool {
    let storage = resource.status.as_ref().and_then(|status| status.storage.as_ref());
    resource.spec.storage.r#type != StorageType::Filesystem
        && storage.is_some_and(|storage| storage.folder.is_some() && storage.copied_at.is_none())
}

/// Parses a duration. Only a resource that bypassed the schema can add a problem here.
pub(crate) fn period(field: &str, period: &Period, problems: &mut Vec<Problem>) -> std::time::Duration {
    checked(field, period.duration(), problems)
}

pub(crate) fn checked<T: Default>(field: &str, value: Result<T, QuantityError>, problems: &mut Vec<Problem>) -> T {
    value.unwrap_or_else(|error| {
        problems.push(Problem::new(field, error.to_string()));
        T::default()
    })
}

/// The first address of the web UI that `spec.exposure` has.
pub(crate) fn exposed_url(spec: &TracingClusterSpec) -> Option<String> {
    let crds::cluster::exposure::Exposure {
        ingress,
        route,
        gateway,
        ..
    } = &spec.exposure;
    if let Some(host) = ingress.host.as_ref().filter(|_| ingress.enabled && ingress.queries) {
        let scheme = if ingress.tls_secret_name.is_some() {
            "https"
        } else {
            "http"
        };
        return Some(format!("{scheme}://{host}"));
    }
    let of_route = route.query_host.as_ref().filter(|_| route.enabled);
    let of_gateway = gateway
        .hostnames
        .iter()
        .find(|host| gateway.enabled && gateway.queries && !host.contains('*'));
    of_route.or(of_gateway).map(|host| format!("https://{host}"))
}

/// The controller owner reference that the cluster's objects carry.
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
