//! The messages of a distributed query, in which each node scans the row groups of the blocks that it caches.
//!
//! ```text
//! coordinating node                                    home node of some blocks
//! catalog, tails ─► jobs ─┬► local threads
//!                         └► remote scans, by home ───────► the same query on those row groups ─► matches
//! result ◄─ merged ◄─ split traces joined ◄──────────────────────────────────────────────────────────┘
//! ```
//! [`RemoteScanners`] sends the requests and [`crate::remote_worker`] serves them. `executor::remote` decides which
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
//! Out of scope: node selection and transport (`server`); tag name and value lookups, which serve autocompletion and
//! run locally.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::{BlockId, NodeId, TenantId, TraceId};
use query::SplitCandidate;
use query::answer::{Place, TraceMatch};
use query::codec::{Codec, Malformed, WithComparisons, read_bytes, write_bytes};
use query::metrics::MetricsPartial;
use query::view::View;

use crate::remote_plan::{Hidden, RemotePlan};
use crate::stats::ScanStats;

const FORMAT: u8 = 2;
/// A plan with more followed links scans its blocks locally: they would travel with every few row groups.
pub(crate) const LISTED_SPANS_MAX: usize = 4096;

/// The nodes that can scan blocks for a query.
pub trait RemoteScanners: fmt::Debug + Send + Sync {
    /// Resolves when the query has run long enough to be worth distributing. Most queries end earlier.
    fn share_delay(&self) -> BoxFuture<'static, ()>;
    /// Whether all nodes can hide traces and scan for comparisons, including TraceQL's `compare()`.
    fn is_scaled_out(&self) -> bool;
    /// Whether all nodes count the stored copies of a span once, so that their results may be cached.
    fn fold_copies(&self) -> bool {
        true
    }
    /// The node that scans this block; `None`: this node.
    fn home_of(&self, block: BlockId) -> Option<NodeId>;
    /// Sends an encoded [`RemoteScanRequest`] and returns the response; `None` on failure or timeout.
    ///
    /// Cancel: dropping the future stops the remote work soon after.
    fn send(&self, to: NodeId, remote_scan: Bytes) -> BoxFuture<'static, Option<Bytes>>;
    /// Called when the query is waiting only for `node`. Resolves when the wait times out; `node` then receives no
    /// scans for a while.
    fn straggler_timeout(&self, node: NodeId) -> BoxFuture<'static, ()>;
}

/// Row groups that another node is to scan.
#[derive(Debug, Clone)]
pub struct RemoteScanRequest {
    pub tenant: TenantId,
    pub plan: RemotePlan,
    /// The query's limit on series.
    pub series_max: usize,
    /// Bytes that the query may still read.
    pub bytes_max: u64,
    /// Traces ranked after this position cannot be in the result.
    pub floor: Option<Place>,
    /// Row group numbers, by block.
    pub groups: Vec<(BlockId, Vec<usize>)>,
    /// Traces that may have spans in other chunks.
    pub split: Vec<TraceId>,
    pub hidden: Hidden,
    /// Only from feature level 3 on.
    pub view: Option<Arc<View>>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum RemoteMatches {
    /// The best-ranked traces, and split traces to be joined.
    Search(Vec<TraceMatch>, Vec<SplitCandidate>),
    /// Partial aggregates, and split traces to be joined.
    Metrics(MetricsPartial, Vec<TraceId>),
    /// An encoded part of a comparison, and split traces to be joined, each with the latest start in its chunks.
    Compared(Vec<u8>, Vec<(TraceId, u64)>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct RemoteScanResponse {
    pub found: RemoteMatches,
    pub stats: ScanStats,
    /// Blocks that the remote node did not scan: it does not know them or could not open them.
    pub unknown_blocks: Vec<BlockId>,
}

impl RemoteScanRequest {
    pub fn encode(&self) -> Bytes {
        let mut out = vec![FORMAT];
        self.tenant.as_str().to_owned().write(&mut out);
        self.series_max.write(&mut out);
        self.bytes_max.write(&mut out);
        self.floor.write(&mut out);
        self.groups.write(&mut out);
        self.split.write(&mut out);
        self.plan.write(&mut out);
        // Optional last fields, which nodes below feature levels 2 and 3 refuse.
        if self.hidden != Hidden::NONE || self.view.is_some() {
            self.hidden.write(&mut out);
        }
        self.view.iter().for_each(|view| view.write(&mut out));
        out.into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let from = &mut after_version(bytes)?;
        let tenant = TenantId::new(&String::read(from)?).map_err(|_| Malformed)?;
        let (series_max, bytes_max) = (Codec::read(from)?, Codec::read(from)?);
        let (floor, groups, split) = (Codec::read(from)?, Codec::read(from)?, Codec::read(from)?);
        let plan = Codec::read(from)?;
        let hidden = if from.is_empty() {
            Hidden::NONE
        } else {
            Codec::read(from)?
        };
        let view = (!from.is_empty()).then(|| Codec::read(from)).transpose()?;
        expect_end(from)?;
        Ok(Self {
            view,
            tenant,
            plan,
            series_max,
            bytes_max,
            floor,
            groups,
            split,
            hidden,
        })
    }
}

impl RemoteScanResponse {
    pub fn encode(&self) -> Bytes {
        let mut out = vec![FORMAT];
        self.stats.write_scanned(&mut out);
        self.unknown_blocks.write(&mut out);
        match &self.found {
            RemoteMatches::Search(traces, split) => {
                0_u8.write(&mut out);
                traces.write(&mut out);
                split.write(&mut out);
            }
            RemoteMatches::Metrics(partial, joins) => {
                // Nodes below feature level 2 know only kind 1.
                if partial
                    .legs
                    .iter()
                    .all(|leg| leg.comparison.attributes.is_empty() && leg.collected.is_empty())
                {
                    1_u8.write(&mut out);
                    partial.write(&mut out);
                } else {
                    (2_u8, WithComparisons(partial.clone())).write(&mut out);
                }
                joins.write(&mut out);
            }
            RemoteMatches::Compared(found, joins) => {
                3_u8.write(&mut out);
                write_bytes(found, &mut out);
                joins.write(&mut out);
            }
        }
        out.into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let from = &mut after_version(bytes)?;
        let stats = ScanStats::read_scanned(from)?;
        let unknown_blocks = Codec::read(from)?;
        let found = match u8::read(from)? {
            0 => RemoteMatches::Search(Codec::read(from)?, Codec::read(from)?),
            1 => RemoteMatches::Metrics(Codec::read(from)?, Codec::read(from)?),
            2 => RemoteMatches::Metrics(WithComparisons::read(from)?.0, Codec::read(from)?),
            3 => RemoteMatches::Compared(read_bytes(from)?.to_vec(), Codec::read(from)?),
            _ => return Err(Malformed),
        };
        expect_end(from)?;
        Ok(Self {
            found,
            stats,
            unknown_blocks,
        })
    }
}

fn after_version(bytes: &[u8]) -> Result<&[u8], Malformed> {
    let (format, rest) = bytes.split_first().ok_or(Malformed)?;
    if *format == FORMAT { Ok(rest) } else { Err(Malformed) }
}

fn expect_end(rest: &[u8]) -> Result<(), Malformed> {
    if rest.is_empty() { Ok(()) } else { Err(Malformed) }
}
