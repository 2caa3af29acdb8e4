//! A node's view of the ring: members, shards and tenants.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Id of a node in the ring. A new disk gets a new id, and ids are never reused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RaftId(pub u64);

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl RaftId {
    /// The id in hexadecimal, which identifies the node's disk.
    pub fn incarnation(self) -> String {
        format!("{:016x}", self.0)
    }
}

/// One node's view of the ring.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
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
    /// Complete only in the leader's own view; other nodes may list just themselves and the leader.
    pub members: Vec<Member>,
    #[serde(default)]
    pub shards: Shards,
    /// Tenants that have spans. The leader lists the tenants of all blocks, and every node lists those that have only
    /// live spans on it.
    #[serde(default)]
    pub tenants: Option<BTreeMap<String, TenantUse>>,
}

/// A tenant that has spans. Its figures are in [`crate::NodeStatus::usage`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TenantUse {
    /// The tenant's stored entry of `limits.tenant_holders`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
}

/// One member of the ring.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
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
    /// Bytes of log that are not in the bucket yet. This and the next two fields are measured by the member itself, and
    /// absent if it was not asked or did not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_bytes: Option<u64>,
    /// Blocks that are not uploaded yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uploads: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<Volume>,
}

/// The file system that holds a node's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    pub used_bytes: u64,
    /// The used bytes and those that the node may still write; blocks reserved for root are in neither.
    pub total_bytes: u64,
}

/// Whether a member votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Role {
    #[default]
    Learner,
    Voter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum MemberState {
    /// Catching up with the log; holds no shards yet.
    #[default]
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
        let has_data = self.shards > 0 || self.wal_bytes > Some(0) || self.uploads > Some(0);
        self.state == MemberState::Leaving && !has_data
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
