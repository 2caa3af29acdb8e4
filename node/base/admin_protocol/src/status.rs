//! A node's status.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use settings::Period;

use crate::{Member, RaftId, RingView, ScannersView, Signals, SpanMetricsView, TenantUse};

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
    /// The id under which the cluster owns its prefix, for `vivace purge --owner`. A rebuild changes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_id: Option<String>,
    /// The node's id in the ring; absent on an empty disk.
    #[serde(default)]
    pub raft_id: Option<RaftId>,
    /// Whether the node serves writes and queries.
    #[serde(default)]
    pub ready: bool,
    #[serde(default)]
    pub drain: Drain,
    /// Whether the node keeps a zone from [`crate::Command::SetZones`]. One with `cluster.zone` restores that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_zone: bool,
    /// Highest format level that the node supports.
    #[serde(default)]
    pub formats: u32,
    #[serde(default)]
    pub storage: StorageView,
    /// When the node last checked the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_probed_at: Option<Timestamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Refusal>,
    /// Tenants whose requests have been refused for a while, for any cause, with the error that their senders get.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refused_tenants: BTreeMap<String, String>,
    /// Only the ring's leader reports this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionView>,
    /// The totals of every tenant; only the ring's leader reports them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<usage::Report>,
    /// The node's view of the ring; absent on an empty disk.
    #[serde(default)]
    pub view: Option<RingView>,
    #[serde(default)]
    pub signals: Option<Signals>,
    /// Absent on a standalone node, and in versions without scanners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scanners: Option<ScannersView>,
    /// The remote clusters of all tenants, as of this node's last probes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remote_clusters: Vec<RemoteClusterView>,
    /// The state of span metrics generation, if it is enabled.
    #[serde(default)]
    pub span_metrics: Option<SpanMetricsView>,
    /// Hash of the limits in effect, see [`crate::limits_hash`].
    #[serde(default)]
    pub limits: Option<String>,
    /// The node's input to the condition `Erased`; absent in versions that cannot erase.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<ErasureView>,
    /// Only the leader of a cluster with backups reports this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupView>,
    /// Only the leader of a restored cluster reports this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreView>,
    #[serde(default, skip_serializing_if = "AccessView::is_unknown")]
    pub access: AccessView,
    /// Hash of the certificates that the node trusts: XXH3-64 of the PEM file.
    #[serde(default)]
    pub trust: Option<String>,
    /// Hash of the certificate that the node presents, likewise.
    #[serde(default)]
    pub certificate: Option<String>,
}

/// Whether a node can query a remote cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RemoteClusterView {
    /// The local tenant whose list has the cluster.
    pub tenant: String,
    pub name: String,
    /// Why the last probe has failed; absent if it has succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The state of the cluster's backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupView {
    /// When the newest snapshot was begun, in seconds.
    pub last_success_unix: Option<u64>,
    /// Why the last run has failed.
    pub problem: Option<String>,
    /// The id of the cluster that the backup belongs to, if that is another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// When this leader last had a lost or damaged object copied back from the backup, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_repair_unix: Option<u64>,
}

/// The progress of the restore with which the cluster began.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RestoreView {
    pub state: RestoreState,
    /// The progress, or what is missing.
    pub message: String,
    /// The name of the snapshot; absent for the copy of a prefix.
    pub snapshot: Option<String>,
    pub bytes: u64,
    pub bytes_left: u64,
}

/// The name is the reason of the condition `Restored`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreState {
    /// Every block is in the bucket, and intact.
    Restored,
    /// The copy has ended, and spans are missing.
    Incomplete,
    /// Every block is copied, but of an older snapshot than the newest, whose index is damaged.
    OlderSnapshot,
    /// The backup had no snapshot, so the cluster began empty.
    NothingToRestore,
    /// Also a state that this version does not know.
    #[default]
    #[serde(other)]
    Copying,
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
        self.view.as_ref()?.tenants.as_ref()
    }

    /// Whether this node is, or was, the given member: a disk's incarnation is its node id in hexadecimal.
    pub fn is(&self, member: RaftId) -> bool {
        self.raft_id == Some(member) || self.incarnation == member.incarnation()
    }

    /// This node's own entry among the members.
    pub fn own_member(&self) -> Option<&Member> {
        let mut members = self.view.as_ref()?.members.iter();
        members.find(|member| self.is(member.raft_id))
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
        #[serde(default, rename = "usedBytes", skip_serializing_if = "Option::is_none")]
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
    /// Another cluster has taken the prefix.
    Fenced,
    /// Objects that the catalog names are gone.
    ObjectsMissing,
    /// Its quota or its space is used up.
    Full,
}

/// A lasting refusal of spans that is caused by the node or its cluster, not by a sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub reason: RefusalReason,
    /// The cause and the remedy. Stays the same while the cause does.
    pub message: String,
}

/// The cause of a [`Refusal`]; the name is a condition's reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RefusalReason {
    /// The file system has no room for the log.
    VolumeFull,
    /// The log has reached its quota.
    LogFull,
    /// Live spans fill their memory.
    MemoryFull,
    /// The node acknowledges no request.
    AllRefused,
    /// The node refuses some requests; also a reason that this version does not know.
    #[serde(other)]
    SomeRefused,
}

impl RefusalReason {
    /// Whether the node stores nothing, whichever node received the spans.
    pub fn is_full(self) -> bool {
        matches!(self, Self::VolumeFull | Self::LogFull | Self::MemoryFull)
    }
}

/// Spans that are still stored past their retention.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RetentionView {
    /// For each tenant with such spans that are still served, the end of its oldest block.
    pub overdue: BTreeMap<String, Timestamp>,
    /// The safeguard that delays the deletion, if one does.
    pub cause: Option<String>,
    /// Since when objects that no query reads should have been deleted from the bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objects_overdue_since: Option<Timestamp>,
    /// Why objects cannot be deleted, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objects_cause: Option<String>,
    /// The grace periods that run. That of the defaults is first, and holds for every tenant that is not in `settled`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shortened: Vec<ShortenedRetention>,
    /// The tenants that have a retention of their own, and no grace period, while the defaults have one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub settled: Vec<String>,
}

impl RetentionView {
    /// The grace period of a tenant.
    pub fn shortened_for(&self, tenant: &str) -> Option<&ShortenedRetention> {
        let of = |scope: Option<&str>| self.shortened.iter().find(|one| one.tenant.as_deref() == scope);
        of(Some(tenant)).or_else(|| of(None).filter(|_| self.settled.iter().all(|other| other != tenant)))
    }
}

/// A retention that was shortened, while the former one still applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortenedRetention {
    /// `None` for the defaults.
    pub tenant: Option<String>,
    pub former: Period,
    pub current: Period,
    /// The earliest end of the grace period.
    pub until: Timestamp,
}
