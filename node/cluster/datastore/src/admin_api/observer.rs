//! A read-only view of the cluster from this node, for the admin API and tests.

use std::collections::BTreeSet;
use std::hash::Hasher as _;
use std::sync::Arc;

use catalog::GroupKey;
use consensus::GroupStatus;
use consensus::ring::{Body, NodeState, RingView};
use model::{LogIndex, NodeId};
use peer::PeerTransport;
use twox_hash::XxHash3_64;

use crate::membership::ring::RingClient;
use crate::storage::shards::Shards;

/// A handle to the ring and the local replicas; cheap to clone.
#[derive(Clone)]
pub struct Observer {
    pub(crate) ring: Arc<RingClient>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) peers: Option<PeerTransport>,
}

impl std::fmt::Debug for Observer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Observer")
            .field("node", &self.ring.node())
            .finish_non_exhaustive()
    }
}

/// The status of one generation's local replica.
#[derive(Debug, Clone)]
pub struct ReplicaStatus {
    pub key: GroupKey,
    pub group: GroupStatus,
    /// Whether the replica has its live spans in memory.
    pub is_live: bool,
}

impl Observer {
    /// This node's id.
    pub fn node(&self) -> NodeId {
        self.ring.node()
    }

    /// The ring's state as applied on this node.
    pub fn ring(&self) -> Arc<RingView> {
        self.ring.ring_view()
    }

    /// The address at which this node would call another.
    pub fn address_of(&self, node: NodeId) -> Option<Arc<str>> {
        self.peers.as_ref()?.address_book().address_of(node)
    }

    /// The ring's leader and voters.
    pub fn ring_group(&self) -> GroupStatus {
        self.ring.group().status()
    }

    /// The status of all local replicas.
    pub fn replicas(&self) -> Vec<ReplicaStatus> {
        let replicas = self.shards.all();
        let status = replicas.iter().map(|replica| ReplicaStatus {
            key: replica.key,
            group: replica.group.status(),
            is_live: replica.shard.is_live(),
        });
        status.collect()
    }

    /// A digest of a generation's committed entries in `(after, upto]`. The entries must have been applied on this
    /// node; `None` if the local log lacks any of them.
    pub fn entries_digest(&self, key: GroupKey, after: LogIndex, upto: LogIndex) -> Option<u64> {
        let replica = self.shards.get(key)?;
        let (entries, reached) = replica.group.committed_entries(after, upto, usize::MAX).ok()?;
        let mut hash = XxHash3_64::new();
        for (at, payload) in entries {
            hash.write_u64(at.index.0);
            hash.write_u64(at.term);
            hash.write(payload.data());
        }
        (reached == upto).then(|| hash.finish())
    }

    /// Whether every shard has `replicas` members and no generation is sealed.
    pub fn is_settled(&self, replicas: usize) -> bool {
        let view = self.ring();
        let map = &view.state.map;
        map.sealed.is_empty() && map.shards.values().all(|record| record.members.len() == replicas)
    }

    /// Marks a node as lost, like the admin command but without its safety checks.
    ///
    /// Errors: the ring refused, or the outcome is unknown; retry.
    pub async fn declare_lost(&self, node: NodeId) -> anyhow::Result<()> {
        let known = self.ring().state.nodes.get(&node).cloned();
        match known.filter(|record| record.state != NodeState::Lost) {
            None => Ok(()),
            Some(mut record) => {
                record.state = NodeState::Lost;
                self.ring.propose(Body::PutNode(record)).await.map(drop)
            }
        }
    }

    /// Sets the ring's time, as `vivace admin reset-clock` does.
    pub async fn reset_clock(&self, unix_nanos: u64) -> anyhow::Result<()> {
        self.ring.propose(Body::ResetClock { unix_nanos }).await.map(drop)
    }

    /// Members of all current generations.
    pub fn members(&self) -> BTreeSet<NodeId> {
        let view = self.ring();
        view.state
            .map
            .shards
            .values()
            .flat_map(|record| record.members.clone())
            .collect()
    }
}
