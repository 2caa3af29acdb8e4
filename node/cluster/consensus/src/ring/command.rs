//! The ring's commands, results and errors.

use bytes::Bytes;
use catalog::{self, GroupKey};
use model::{Generation, LogIndex, NodeId, ShardId, TenantId};

use super::{Lease, LeaseName, NodeRecord, ShardRecord};

/// A proposed command with its timestamp.
#[derive(Debug, Clone, PartialEq)]
pub struct RingCommand {
    /// The proposer's wall clock, until the ring's leader replaces it with its own.
    pub stamp_unix_nanos: u64,
    pub body: Body,
}

/// The operation of a command.
#[derive(Debug, Clone, PartialEq)]
pub enum Body {
    /// Only advances the clock.
    Tick,
    /// Bootstraps the cluster. Idempotent for the same cluster id.
    Bootstrap {
        /// The cluster id: random, generated once by the caller.
        cluster: u128,
        /// The initial nodes.
        nodes: Vec<NodeRecord>,
        /// The initial shard map; every shard is at generation 1.
        shards: Vec<ShardRecord>,
    },
    /// Adds or updates a node's record.
    PutNode(NodeRecord),
    /// Removes a node that is not a member of any live generation.
    RemoveNode(NodeId),
    /// Replaces the shard map, to move or split shards. Generations that are omitted or changed are sealed.
    SetShardMap {
        /// Must be the current epoch.
        epoch: u64,
        /// All shards.
        shards: Vec<ShardRecord>,
    },
    /// Records that a former generation's seal is committed: `last` is its final entry.
    Seal {
        key: GroupKey,
        /// The generation's final entry.
        last: LogIndex,
    },
    /// Retires a sealed generation that blocks fully cover; its members may then drop it.
    Retire(GroupKey),
    /// An operator abandons the unflushed spans of a sealed generation whose disks are lost.
    Abandon(GroupKey),
    /// Stores a tenant's settings as opaque bytes. No node proposes it; it is part of format version 1.
    PutTenant { tenant: TenantId, settings: Bytes },
    /// Removes a tenant's settings. No node proposes it; it is part of format version 1.
    RemoveTenant(TenantId),
    /// Acquires or renews a lease.
    AcquireLease {
        lease: LeaseName,
        holder: NodeId,
        /// Counted from this command's ring time; capped at ten minutes.
        duration_nanos: u64,
    },
    /// Releases a lease, if it is still held with this fencing token.
    ReleaseLease {
        lease: LeaseName,
        holder: NodeId,
        fence: u64,
    },
    /// Raises the feature level, which allows newer commands to be proposed.
    RaiseFeatureLevel(u32),
    /// An operator corrects the clock. Leases end, and the grace periods of pending deletions restart.
    ResetClock {
        /// The corrected time.
        unix_nanos: u64,
    },
    /// A catalog command.
    Catalog(catalog::Command),
    /// Adds a part of a catalog that was rebuilt from the object store. Idempotent, and allowed only before the cluster
    /// is bootstrapped.
    Restore(catalog::Catalog),
}

/// The effect of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RingChange {
    Done,
    /// The state already matched the command.
    AlreadyDone,
    /// The lease was granted.
    Leased(Lease),
    /// The catalog changed.
    Catalog(catalog::Change),
}

/// The reason why a command was refused. A refused command changes only the clock.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RingCommandError {
    /// The command requires a bootstrapped cluster.
    #[error("the cluster is not founded yet")]
    NotFounded,
    /// A catalog can be restored only before the cluster is bootstrapped.
    #[error("the cluster is founded already")]
    Founded,
    /// The ring belongs to another cluster.
    #[error("the cluster is {cluster:032x}")]
    OtherCluster { cluster: u128 },
    /// Another node holds the lease, or there are too many leases.
    #[error("lease {lease} is held by {holder:?}")]
    LeaseHeld { lease: LeaseName, holder: Option<NodeId> },
    /// The map was changed concurrently.
    #[error("the map is at epoch {epoch}")]
    WrongEpoch { epoch: u64 },
    /// Ranges overlap, leave a gap, or are too many.
    #[error("ranges do not partition the hash space")]
    BadPartition,
    /// No members, too many, unknown ones, or a preferred leader that is not a member.
    #[error("bad members of shard {shard}")]
    BadMembers { shard: ShardId },
    /// The generation number was used before.
    #[error("shard {shard} has used generations up to {newest}")]
    GenerationUsed { shard: ShardId, newest: Generation },
    /// The generation is not sealed, or its final entry is not known yet.
    #[error("generation {key} is not sealed")]
    NotSealed { key: GroupKey },
    /// The generation was sealed at another entry.
    #[error("generation {key} is sealed at {last}")]
    SealedElsewhere { key: GroupKey, last: LogIndex },
    /// The record is invalid, or there are too many nodes.
    #[error("bad record of node {node}")]
    BadNode { node: NodeId },
    /// The node is a member of a current or sealed generation.
    #[error("node {node} is a member of a live generation")]
    NodeInUse { node: NodeId },
    /// Too many tenants, or too large settings.
    #[error("no room for the settings of tenant {tenant}")]
    TenantTooLarge { tenant: TenantId },
    /// A node does not support the feature level.
    #[error("node {node} understands feature level {level}")]
    NodeTooOld { node: NodeId, level: u32 },
    #[error("catalog refused")]
    Catalog(#[from] catalog::CatalogError),
}
