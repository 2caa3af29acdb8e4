//! The response and the peers of a distributed query, in which each node scans the row groups of the blocks that it caches.
//!
//! ```text
//! coordinating node                                    home node of some blocks
//! catalog, tails ─► jobs ─┬► local threads
//!                         └► remote scans, by home ───────► the same query on those row groups ─► matches
//! result ◄─ merged ◄─ split traces joined ◄──────────────────────────────────────────────────────────┘
//! ```
//! [`RemoteScanners`] sends the requests and [`crate::workers::remote_worker`] serves them. `executor::remote` decides which
//! jobs are sent, and when.
//!
//! Invariants:
//! - the answer is the same wherever a row group is scanned: the request names the split traces, and the coordinating
//!   node, which alone knows all their locations, joins them;
//! - a node that fails, is too slow, does not know a block or runs another version only adds latency: the coordinating
//!   node scans the remaining row groups;
//! - the request names the hidden traces, and a node that cannot hide them refuses it;
//! - a block of another tenant is reported as unknown.
//!
//! Out of scope: node selection and transport (`datastore`).

use std::fmt;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::{BlockId, NodeId, TraceId};

use crate::distributed::scanner_pool::PoolUse;
use crate::piece::Piece;
use crate::stats::ScanStats;

/// A plan with more followed links scans its blocks locally: they would travel with every few row groups.
pub(crate) const LISTED_SPANS_MAX: usize = 4096;

/// The other processes that can scan blocks for a query: nodes, and the scanners of the pool.
pub trait RemoteScanners: fmt::Debug + Send + Sync {
    /// `None` in a cluster without scanners.
    fn pool(&self) -> Option<&PoolUse> {
        None
    }
    /// Resolves when the query has run long enough to be worth distributing. Most queries end earlier.
    fn share_delay(&self) -> BoxFuture<'static, ()>;
    /// The node that scans this block; `None`: this node.
    fn home_of(&self, block: BlockId) -> Option<NodeId>;
    /// The other node that has a copy of this block on its disk. It scans the block however short the query is.
    fn holder_of(&self, _block: BlockId) -> Option<NodeId> {
        None
    }
    /// Sends an encoded [`crate::distributed::scan_request::ScanRequest`] and returns the response; `None` on failure or timeout.
    ///
    /// Cancel: dropping the future stops the remote work soon after.
    fn send(&self, to: NodeId, remote_scan: Bytes) -> BoxFuture<'static, Option<Bytes>>;
    /// Called when the query is waiting only for `node`. Resolves when the wait times out; `node` then receives no
    /// scans for a while.
    fn straggler_timeout(&self, node: NodeId) -> BoxFuture<'static, ()>;
}

#[derive(Debug, Clone, Default)]
pub struct RemoteScanResponse {
    /// The encoded partial result, whose type depends on the plan.
    pub(crate) found: Bytes,
    /// The split traces that the coordinating node has to join.
    pub(crate) split: Vec<(TraceId, Piece)>,
    pub stats: ScanStats,
    /// Blocks that the remote node did not scan: it does not know them or could not open them.
    pub unknown_blocks: Vec<BlockId>,
    /// As the budget of the scan has counted them.
    pub(crate) spans_spent: u64,
    pub(crate) cpu_nanos: u64,
}

query::impl_codec! {
    RemoteScanResponse { found, split, stats, unknown_blocks, spans_spent, cpu_nanos }
    Piece { start_unix_nanos, marks, spans_max }
}
