//! Node records: the cluster's membership in the ring.

use std::sync::Arc;

use model::NodeId;

/// Maximum number of nodes in one ring. A larger installation needs several clusters.
pub const NODES_MAX: usize = 1_000;
/// Maximum length of a pod name, zone or address: enough for a DNS name and a port.
pub(crate) const NAME_BYTES_MAX: usize = 320;

/// A node's lifecycle state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// In service; may be assigned shards.
    Active,
    /// Keeps its replicas but gets no new ones: it is about to leave or to restart.
    Draining,
    /// Permanently lost, with its disk. Its shards must open new generations on other nodes.
    Lost,
}

/// A node of the cluster, identified by one incarnation of its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRecord {
    /// Random, generated when the disk was first used.
    pub id: NodeId,
    /// The pod that has the disk now; informational.
    pub pod: Arc<str>,
    /// Members of a shard are spread over zones.
    pub zone: Arc<str>,
    /// The address at which peers reach the node, `host:port`.
    pub address: Arc<str>,
    pub state: NodeState,
    /// The highest feature level that the node's binary supports.
    pub feature_level: u32,
    /// Ring time at which the node joined. Set by the ring.
    pub joined_unix_nanos: u64,
}

impl NodeRecord {
    pub(crate) fn is_plausible(&self) -> bool {
        let names = [&self.pod, &self.zone, &self.address];
        self.id.0 != 0 && !self.address.is_empty() && names.iter().all(|name| name.len() <= NAME_BYTES_MAX)
    }
}
