//! The admin protocol: the JSON of a node's status, of its commands and of an import's receipt, as serde types. No I/O.
//!
//! The node, the operator and `vivace admin` all use these types, for a single node as for a cluster.
//!
//! Invariants: the documents of the last release parse, so a new field has a default; unknown fields are ignored, so
//! an older operator reads a newer node; a command names its node by ring id, so a late command is harmless.

pub mod arrivals;
mod command;
pub mod feature_level;
pub mod receipt;
mod ring;
mod scanners;
mod signals;
mod span_metrics;
mod status;
pub mod version;

pub use command::{Command, DrainMode, MemberZone};
pub use ring::{LAG_MAX, Member, MemberState, RaftId, RingView, Role, Shard, Shards, TenantUse, Volume};
pub use scanners::ScannersView;
use settings::{LimitSettings, NodeSettings};
pub use signals::Signals;
pub use span_metrics::{ReceiverView, SpanMetricsView, TenantMetricsView};
pub use status::{
    AccessView, BackupView, Drain, ErasureView, NodeStatus, Refusal, RefusalReason, RemoteClusterView, RestoreState,
    RestoreView, RetentionView, ShortenedRetention, StorageProblem, StorageView,
};

/// `GET` returns a [`NodeStatus`]. With the query `brief`, a follower lists only itself and the leader as members, so
/// that a poll of n nodes reads 3n members and not n². With the query `leader`, a follower returns the status of the
/// ring's leader if it can get it.
pub const STATUS_PATH: &str = "/admin/v1/status";
/// `GET` returns only the [`ScannersView`] of the status, for autoscalers that poll often.
pub const SCANNERS_PATH: &str = "/admin/v1/scanners";
/// `POST` runs a [`Command`].
pub const COMMAND_PATH: &str = "/admin/v1/command";
/// In the last error of a node that neither founds nor rebuilds a cluster, because the prefix's owner is alive.
pub const PREFIX_IN_USE: &str = "is in use by a running cluster";
/// Likewise, if the owner has recorded a [`Command::Hibernate`].
pub const OWNER_HIBERNATED: &str = "is in use by a hibernated cluster";

/// In the last error of a node that refuses an unattended rebuild.
pub const OWNER_NOT_FENCEABLE: &str =
    "may still run with a version before 0.3, which gives no sign of life and cannot be fenced";
/// In the last error of a node that founds no cluster, because it cannot read the snapshot to begin with.
pub const RESTORE_FAILED: &str = "the backup cannot be restored";
/// The exit status of `vivace purge` if the prefix is another cluster's. Nothing was deleted.
pub const EXIT_NOT_OWNER: u8 = 3;

/// The hash of the limits' canonical YAML, by which nodes report the limits in effect.
pub fn limits_hash(limits: &LimitSettings) -> String {
    let settings = NodeSettings {
        limits: LimitSettings {
            defaults: limits.defaults.clone().with_former_defaults(),
            ..limits.clone()
        },
        ..NodeSettings::default()
    };
    format!("{:016x}", twox_hash::XxHash3_64::oneshot(settings.to_yaml().as_bytes()))
}

/// The figures of a member that only it can measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskUsage {
    pub wal_bytes: u64,
    /// Blocks that wait for their upload.
    pub uploads: u32,
    /// Of zero bytes if it cannot be measured.
    pub volume: Volume,
}
