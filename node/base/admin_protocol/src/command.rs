//! Admin commands. Each is idempotent, and a node refuses one that would lose data.

use serde::{Deserialize, Serialize};
use settings::LimitSettings;

use crate::RaftId;

/// The JSON body of a request to [`crate::COMMAND_PATH`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Command {
    /// Remove a member permanently. Without `lost` it must be drained first. With it, its shards are
    /// re-replicated elsewhere, and it is dropped once no shard refers to it.
    Remove {
        member: RaftId,
        #[serde(default)]
        lost: bool,
    },
    /// Make another voter the ring's leader.
    TransferLeadership { to: RaftId },
    /// Drain a member, for a restart or for removal.
    Drain { member: RaftId, mode: DrainMode },
    /// Cancel a drain.
    Undrain { member: RaftId },
    /// Continue as a single node from this node's log.
    Recover { member: RaftId, cluster: String },
    /// Raise the cluster's feature level.
    Finalize { format: u32 },
    /// Replace the tenants' limits and retention on this node.
    SetLimits { limits: Box<LimitSettings> },
    /// Give up the unflushed spans of a sealed generation, either because all nodes with a replica are lost, or because
    /// the replicas are damaged and their intact entries were `salvaged`.
    Abandon {
        shard: u32,
        generation: u64,
        #[serde(default)]
        salvaged: bool,
    },
    /// Snapshot the ring and the local shards, and purge the log entries that the snapshots cover.
    Snapshot,
    /// Reset the cluster's time to the clocks of the ring's voters.
    ResetClock,
    /// Record in the bucket that the nodes are about to stop on purpose, so that no rebuild takes them for lost. Nodes
    /// that go on running, or start again, remove the record.
    Hibernate,
    /// Record the zones of members that have no `cluster.zone`; copies and votes then spread over them.
    SetZones { zones: Vec<MemberZone> },
}

/// The zone in which a member runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberZone {
    pub member: RaftId,
    pub zone: String,
}

/// The purpose of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DrainMode {
    Restart,
    Remove,
}
