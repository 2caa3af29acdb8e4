//! The operator's client of the nodes' admin API: status and commands.
//!
//! Owns the API's types ([`NodeStatus`], [`RingView`], [`Command`]). There are two clients: [`http`] for clustered
//! nodes, and [`standalone`] for a single node without an admin API. Always holds: a command names its exact target (a
//! raft id, never only a pod), so that a late command is harmless; a node refuses commands that would lose data. The
//! plan decides which command is sent when.

pub mod http;
pub mod standalone;
pub mod tls_identity;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use settings::LimitSettings;

use crate::names;

/// Id of a node in the ring. A new disk gets a new id, and ids are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RaftId(pub u64);

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The feature level from which the ring's leader makes the number of shards follow the number of nodes.
pub const SCALE_OUT_LEVEL: u32 = 2;

/// A node's report on itself, its bucket and its view of the ring.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Version of the node's binary.
    pub version: String,
    /// Identity of the disk, generated when the node first starts on it.
    pub incarnation: String,
    /// The cluster this disk belongs to; absent on an empty disk.
    #[serde(default)]
    pub cluster_id: Option<String>,
    /// The node's id in the ring; absent on an empty disk.
    #[serde(default)]
    pub raft_id: Option<RaftId>,
    /// Whether the node serves writes and queries.
    #[serde(default)]
    pub ready: bool,
    #[serde(default)]
    pub drain: Drain,
    /// Highest format level that the node supports.
    #[serde(default)]
    pub formats: u32,
    #[serde(default)]
    pub storage: StorageView,
    /// The node's view of the ring; absent on an empty disk.
    #[serde(default)]
    pub view: Option<RingView>,
    #[serde(default)]
    pub signals: Option<Signals>,
    /// The state of span metrics generation, if it is enabled.
    #[serde(default)]
    pub span_metrics: Option<SpanMetricsView>,
    /// Hash of the limits in effect, see [`limits_hash`].
    #[serde(default)]
    pub limits: Option<String>,
    /// The node's input to the condition `Erased`; absent in versions that cannot erase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<ErasureView>,
    #[serde(default, skip_serializing_if = "AccessView::is_unknown")]
    pub access: AccessView,
    /// Hash of the certificates that the node trusts, see [`trust_hash`].
    #[serde(default)]
    pub trust: Option<String>,
    /// Hash of the certificate that the node presents, see [`trust_hash`].
    #[serde(default)]
    pub certificate: Option<String>,
    /// Tenants that have spans, on a standalone node; clustered nodes report them in their view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenants: Option<BTreeMap<String, TenantUse>>,
}

/// A node's progress in erasing the traces that match the `erase` queries of its limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ErasureView {
    /// Whether the report covers the bucket; only the leader's does.
    pub checks_bucket: bool,
    /// Tenants whose erasure is incomplete, with the reason.
    pub pending: BTreeMap<String, String>,
}

impl NodeStatus {
    /// Tenants that have spans; `None` if the node does not report them.
    pub fn stored_tenants(&self) -> Option<&BTreeMap<String, TenantUse>> {
        self.view.as_ref().map_or(&self.tenants, |view| &view.tenants).as_ref()
    }

    /// Whether this node is, or was, the given member: a disk's incarnation is its node id in hexadecimal.
    pub fn is(&self, member: RaftId) -> bool {
        self.raft_id == Some(member) || self.incarnation == format!("{:016x}", member.0)
    }
}

/// The access policy that a node reports. Versions without access control omit the field; null means that the settings
/// have no policy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "Option<String>", into = "Option<String>")]
pub enum AccessView {
    /// The node cannot parse the settings section `access`, or has not been polled.
    #[default]
    Unknown,
    Absent,
    /// Hash of the policy in force, [`settings::AccessSettings::hash`].
    Policy(String),
}

impl AccessView {
    fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }
}

impl From<Option<String>> for AccessView {
    fn from(hash: Option<String>) -> Self {
        hash.map_or(Self::Absent, Self::Policy)
    }
}

impl From<AccessView> for Option<String> {
    fn from(view: AccessView) -> Self {
        match view {
            AccessView::Policy(hash) => Some(hash),
            AccessView::Absent | AccessView::Unknown => None,
        }
    }
}

/// The drain state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Drain {
    #[default]
    None,
    /// The node is transferring its leaderships before a restart.
    Restart,
    /// The node can now restart without disruption.
    RestartReady,
    /// The node is moving all its shards away before its removal.
    Remove,
}

/// Whether a node can use the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(tag = "state")]
pub enum StorageView {
    /// The node has not checked the store yet.
    #[default]
    Unknown,
    Usable {
        /// Bytes stored under the prefix, if known.
        #[serde(default, rename = "usedBytes")]
        used_bytes: Option<u64>,
    },
    /// The store is unusable, with the reason.
    Unusable { problem: StorageProblem, message: String },
}

/// Why a bucket cannot be used; the name is the condition's reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageProblem {
    AccessDenied,
    BucketNotFound,
    Unreachable,
}

impl StorageProblem {
    /// Classifies an error message from the object store, or a node's message about it.
    pub(crate) fn of(message: &str) -> Option<Self> {
        let has = |needles: &[&str]| needles.iter().any(|needle| message.contains(needle));
        if names_prefix_owner(message) {
            return None;
        }
        if has(&["NoSuchBucket", "bucket does not exist", "ContainerNotFound"]) {
            return Some(Self::BucketNotFound);
        }
        if has(&[
            "AccessDenied",
            "InvalidAccessKeyId",
            "SignatureDoesNotMatch",
            "403 Forbidden",
            "Unauthenticated",
            "PermissionDenied",
            "credentials are",
            "no credentials",
        ]) {
            return Some(Self::AccessDenied);
        }
        has(&["object store", "Connection refused", "error sending request"]).then_some(Self::Unreachable)
    }
}

/// Whether a node's error says that another cluster owns the prefix, which proves that the bucket is readable.
pub(crate) fn names_prefix_owner(message: &str) -> bool {
    message.contains("of the object store belongs to cluster")
}

/// One node's view of the ring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RingView {
    pub term: u64,
    /// The commit index, as far as this node knows.
    pub commit_index: u64,
    /// Last index in this node's own log.
    pub last_index: u64,
    #[serde(default)]
    pub leader: Option<RaftId>,
    /// Whether the leader has recently heard from a majority. True only in the leader's own view.
    #[serde(default)]
    pub has_quorum: bool,
    /// The enabled format level.
    #[serde(default)]
    pub format: u32,
    /// Complete only in the leader's own view; other nodes may list just the leader.
    pub members: Vec<Member>,
    #[serde(default)]
    pub shards: Shards,
    /// Tenants that have spans. The leader lists the tenants of all blocks, and every node lists those that have only
    /// live spans on it. Older versions omit the field.
    #[serde(default)]
    pub tenants: Option<BTreeMap<String, TenantUse>>,
}

/// A tenant's usage, if the node reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantUse {
    pub ingest_bytes_per_second: u64,
    pub stored_bytes: u64,
}

/// One member of the ring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    pub raft_id: RaftId,
    pub incarnation: String,
    pub pod: String,
    #[serde(default)]
    pub zone: Option<String>,
    pub role: Role,
    pub state: MemberState,
    /// Whether the leader reaches this member.
    #[serde(default)]
    pub reachable: bool,
    /// Replication lag, in log entries.
    #[serde(default)]
    pub lag: u64,
    /// Shards of which the member holds a copy.
    #[serde(default)]
    pub shards: u32,
    /// Shards whose replica on this member is incomplete.
    #[serde(default)]
    pub shards_behind: u32,
    /// Bytes of log that are not in the bucket yet.
    #[serde(default)]
    pub wal_bytes: u64,
    /// Blocks that are not uploaded yet.
    #[serde(default)]
    pub uploads: u32,
}

/// Whether a member votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    Learner,
    Voter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberState {
    /// Catching up with the log; holds no shards yet.
    Joining,
    Active,
    /// Draining before its removal.
    Leaving,
    /// Declared lost with its disk; dropped once no shard refers to it.
    Lost,
}

/// A member counts as caught up while its lag is below this number of log entries.
pub const LAG_MAX: u64 = 100;

impl Member {
    /// Whether the member is active, reachable and within [`LAG_MAX`] of the leader.
    pub fn is_caught_up(&self) -> bool {
        self.reachable && self.state == MemberState::Active && self.lag < LAG_MAX
    }

    /// Whether the member holds no data that is still needed.
    pub fn is_drained(&self) -> bool {
        self.state == MemberState::Leaving && self.shards == 0 && self.wal_bytes == 0 && self.uploads == 0
    }
}

/// Shard counts by replication health.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Shards {
    /// Incremented by every change of the shard map.
    pub epoch: u64,
    pub total: u32,
    pub healthy: u32,
    pub under_replicated: u32,
    pub unavailable: u32,
    pub moving: u32,
    /// The least healthy shards, at most ten.
    pub worst: Vec<Shard>,
}

/// An unhealthy shard.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Shard {
    pub id: u32,
    pub live: u32,
    pub want: u32,
    pub owners: Vec<String>,
}

/// A node's load, as the autoscaler reads it.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Signals {
    /// Age of these measurements.
    pub age_seconds: u64,
    pub ingest_bytes_per_second: u64,
    /// Spans per second that were refused because the node is full, not because a tenant is over its limit.
    pub rejected_spans_per_second: u64,
    /// Thousandths of a CPU.
    pub cpu_millis: u64,
    pub memory_bytes: u64,
    /// Usage of the log's disk quota, in percent.
    pub wal_percent: u64,
    pub query_queue: u64,
}

/// The state of one node's span metrics generator.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SpanMetricsView {
    pub label_sets: u64,
    /// Label sets that were merged into the overflow series because of the cardinality limit.
    pub overflowed: u64,
    pub receivers: Vec<ReceiverView>,
    /// By tenant id; empty in versions without per-tenant statistics.
    pub tenants: BTreeMap<String, TenantMetricsView>,
}

/// Span metrics statistics of one tenant.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantMetricsView {
    pub label_sets: u64,
    pub overflowed: u64,
    /// Time of the last successful remote write, if any.
    pub last_written: Option<Timestamp>,
}

/// The state of a remote-write receiver.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReceiverView {
    pub name: String,
    /// The tenant that owns the receiver; `None` if it serves all tenants.
    pub tenant: Option<String>,
    /// Time of the last successful write.
    pub last_written_ms: Option<u64>,
    /// The receiver's error message.
    pub problem: Option<String>,
}

/// An admin command for a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Command {
    /// Remove a member permanently; sent to the leader. Without `lost` the member must be drained. With it, its shards
    /// are re-replicated elsewhere, and it is dropped once no shard refers to it.
    Remove { member: RaftId, lost: bool },
    /// Drain a member, for a restart or for removal.
    Drain { member: RaftId, mode: DrainMode },
    /// Cancel a drain.
    Undrain { member: RaftId },
    /// Enable a format level; sent to the leader.
    Finalize { format: u32 },
    /// Apply the tenants' limits and retention.
    SetLimits { limits: Box<LimitSettings> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DrainMode {
    Restart,
    Remove,
}

/// Why a request to a node failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// No response; the command may still have taken effect.
    #[error("{pod} does not answer: {source}")]
    Unreachable {
        pod: String,
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The node refused, with a reason.
    #[error("{pod} refuses: {message}")]
    Refused { pod: String, message: String },
    /// A standalone node does not support the command.
    #[error("{pod} cannot do this: it is a single node without an admin API")]
    Standalone { pod: String },
}

/// Timeout of one request to a node.
pub const TIMEOUT: Duration = Duration::from_secs(2);

/// A node's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    pub pod: String,
    /// The host name in the node's peer certificate.
    pub host: String,
    pub ip: String,
    /// The host name in the node's client-facing certificate; `None` if it serves only plaintext.
    pub client_host: Option<String>,
}

/// The hash of the limits' canonical YAML, by which nodes report the limits in effect.
pub fn limits_hash(limits: &LimitSettings) -> String {
    let settings = settings::NodeSettings {
        limits: limits.clone(),
        ..settings::NodeSettings::default()
    };
    names::hash(settings.to_yaml())
}

/// The hash of a PEM file's bytes, by which nodes report the certificates that they trust or present.
pub fn trust_hash(pem: &str) -> String {
    names::hash(pem)
}

/// A status with load signals only.
#[cfg(test)]
pub(crate) fn standalone_like(signals: Signals) -> NodeStatus {
    NodeStatus {
        ready: true,
        signals: Some(signals),
        ..NodeStatus::default()
    }
}

#[cfg(test)]
mod tests {
    //! Tests the classification of object store errors.

    use super::*;

    #[test]
    fn object_store_errors_are_classified() {
        for (message, problem) in [
            (
                "error: NoSuchBucket: The specified bucket does not exist",
                Some(StorageProblem::BucketNotFound),
            ),
            ("403 Forbidden: AccessDenied", Some(StorageProblem::AccessDenied)),
            (
                "object store: cannot write x: there are no credentials: name key files",
                Some(StorageProblem::AccessDenied),
            ),
            ("the object store cannot be reached", Some(StorageProblem::Unreachable)),
            ("wal: no room", None),
            (
                "the prefix \"a/b\" of the object store belongs to cluster 0f, and this data directory is new",
                None,
            ),
        ] {
            assert_eq!(StorageProblem::of(message), problem, "{message}");
        }
    }
}
