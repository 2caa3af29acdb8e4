//! Chooses and calls the peers that scan blocks for a query coordinated here.
//!
//! Each block has a home node, which scans it for every coordinator, so the block is cached on one node only. The home of a
//! recent block is its writer, which has a copy ([`peer_copies`]). Rendezvous hashing places the others: when a
//! node joins or leaves, only its share moves.
//!
//! Invariants: a node that has just failed or was too slow gets no remote scans
//! for a while; its blocks are scanned locally. Out of scope: the scan itself ([`search::distributed::remote_scan`]).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::ring::{NodeState, RingView};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use model::{BlockId, Clock, NodeId};
use query::budget::Limits;
use search::distributed::remote_scan::RemoteScanners;
use search::distributed::scanner_pool::PoolUse;

use crate::membership::members::restarting_nodes;
use crate::membership::peer_backoff::PeerBackoff;
use crate::storage::peer_copies;
use peer::PeerTransport;
use peer::call::{CallError, RemoteScan};

/// Timeout of one remote scan, which normally takes under a second.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout once the query has no other work: scanning locally is then faster than waiting.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes and scanners that share the work on one query.
pub(crate) struct ScanPeers {
    me: NodeId,
    /// Includes this node, unless it drains. Empty for a query that only scanners help.
    nodes: Vec<NodeId>,
    peers: PeerTransport,
    clock: Arc<dyn Clock>,
    /// A query that finishes within this time stays local: a network hop and parsing the query again cost more than
    /// they save.
    share_delay: Duration,
    backoff: PeerBackoff,
    pool: Option<PoolUse>,
}

impl std::fmt::Debug for ScanPeers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScanPeers").field("nodes", &self.nodes).finish()
    }
}

impl ScanPeers {
    /// The `pool`, and the nodes of `view` that are available now; `None` if there is neither.
    pub(crate) fn of(
        view: Option<&RingView>,
        pool: Option<PoolUse>,
        peers: PeerTransport,
        clock: Arc<dyn Clock>,
        share_delay: Duration,
        backoff: PeerBackoff,
    ) -> Option<Self> {
        let me = peers.identity().node;
        let nodes = view.map_or_else(Vec::new, |view| {
            let (restarts, backed_off) = (restarting_nodes(view), backoff.backed_off(clock.monotonic()));
            let is_available = |node: &NodeId| *node == me || !restarts.contains(node) && !backed_off.contains(node);
            let active = view.state.nodes.values().filter(|node| node.state == NodeState::Active);
            active.map(|node| node.id).filter(is_available).collect()
        });
        (pool.is_some() || nodes.iter().any(|node| *node != me)).then_some(Self {
            me,
            nodes,
            peers,
            clock,
            share_delay,
            backoff,
            pool,
        })
    }

    fn writer_of(&self, block: BlockId) -> Option<NodeId> {
        peer_copies::writer(self.nodes.iter().copied(), block, self.clock.unix_nanos())
    }

    /// The number of nodes that scan.
    pub(crate) fn nodes(&self) -> usize {
        self.nodes.len().max(1)
    }
}

/// The limits of a query that `nodes` share, from those of one node. Memory is not pooled: every node has a budget of its own, and
/// the coordinating node holds the whole result.
pub(super) fn pooled(limits: Limits, nodes: u64) -> Limits {
    Limits {
        bytes_max: limits.bytes_max.saturating_mul(nodes),
        spans_max: limits.spans_max.saturating_mul(nodes),
        ..limits
    }
}

/// The block's home among `nodes`, by rendezvous hashing.
fn home(nodes: &[NodeId], block: BlockId) -> Option<NodeId> {
    // Most of the lower 64 bits of a block id are random.
    let block = block.0 as u64;
    let weight = |node: &NodeId| twox_hash::XxHash3_64::oneshot_with_seed(node.0, &block.to_le_bytes());
    nodes.iter().copied().max_by_key(|node| (weight(node), *node))
}

impl RemoteScanners for ScanPeers {
    fn pool(&self) -> Option<&PoolUse> {
        self.pool.as_ref()
    }

    fn share_delay(&self) -> BoxFuture<'static, ()> {
        match self.share_delay.is_zero() {
            // Even a sleep of zero waits for the runtime's next timer tick.
            true => std::future::ready(()).boxed(),
            false => tokio::time::sleep(self.share_delay).boxed(),
        }
    }

    fn home_of(&self, block: BlockId) -> Option<NodeId> {
        let home = self.writer_of(block).or_else(|| home(&self.nodes, block));
        home.filter(|node| *node != self.me)
    }

    fn holder_of(&self, block: BlockId) -> Option<NodeId> {
        let is_other = |node: &NodeId| *node != self.me && !self.backoff.holds(*node, self.clock.monotonic());
        self.writer_of(block).filter(is_other)
    }

    fn send(&self, to: NodeId, remote_scan: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        let (peers, clock, backoff) = (self.peers.clone(), Arc::clone(&self.clock), self.backoff.clone());
        async move {
            match peers.ask(to, RemoteScan { scan: remote_scan }, REQUEST_TIMEOUT).await {
                Ok(response) => Some(response),
                // A limit or another format: the node is healthy and gets no backoff.
                Err(CallError::Refused(_)) => None,
                _ => {
                    backoff.start(to, clock.monotonic());
                    None
                }
            }
        }
        .boxed()
    }

    fn straggler_timeout(&self, node: NodeId) -> BoxFuture<'static, ()> {
        let (clock, backoff) = (Arc::clone(&self.clock), self.backoff.clone());
        async move {
            tokio::time::sleep(STRAGGLER_TIMEOUT).await;
            backoff.start(node, clock.monotonic());
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_on_bytes_and_spans_grow_with_the_nodes() {
        let one = Limits {
            bytes_max: 100,
            spans_max: 1_000_000_000,
            ..Limits::default()
        };
        let [three, twelve] = [3, 12].map(|nodes| pooled(one, nodes));
        assert_eq!((three.bytes_max, three.spans_max), (300, 3_000_000_000));
        assert_eq!((twelve.bytes_max, twelve.spans_max), (1_200, 12_000_000_000));
        assert_eq!(twelve.memory_max, one.memory_max);
    }

    #[test]
    fn removing_a_node_moves_only_its_own_blocks() {
        let nodes: Vec<NodeId> = (1..=4).map(NodeId).collect();
        let blocks = |number: u128| BlockId::from_parts(7, number * 0x1234_5678_9abc_def1);
        let homes: Vec<_> = (0..400).map(|number| home(&nodes, blocks(number)).unwrap()).collect();
        for node in &nodes {
            let share = homes.iter().filter(|home| *home == node).count();
            assert!((60..140).contains(&share), "{node} has {share} of 400");
        }
        let fewer = [nodes[0], nodes[2], nodes[3]];
        for (number, before) in (0..400).zip(&homes) {
            let after = home(&fewer, blocks(number)).unwrap();
            assert!(after == *before || *before == nodes[1]);
        }
    }
}
