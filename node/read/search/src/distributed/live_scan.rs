//! The response of a live scan (query pushdown): the leader of a hash range evaluates a query on its live spans, and
//! sends a mergeable result instead of the spans.
//!
//! ```text
//! coordinating node                           leader
//! catalog ─► plan, watermarks ──────────────► its tails above the same watermarks
//!                                             + the rows of their traces in blocks ─► the same query
//! blocks, without the joined traces ◄──────── result, joined traces
//! ```
//! The work is divided so that the merged result is that of one node:
//!
//! | the query | the leader | the coordinating node |
//! |---|---|---|
//! | joins traces | evaluates each live trace whole, and joins those that may also be in blocks | treats the leader's joined traces as split, and never joins them again |
//! | counts each span once | the same, but joins only the traces of which a span has a copy in a block | the same |
//! | adds up stored tables | counts its tails, and sends the corrections for their split traces | adds them to its own corrections |
//! | ignores duplicates | scans its tails | scans the blocks |
//!
//! Both sides need the same watermarks, not the same revision of the catalog: merges do not change which spans are in
//! blocks. [`crate::workers::live_worker`] is the leader's side.
//!
//! A query of several steps has each leader keep the snapshot of its first step for the later ones (a pin).
//!
//! Out of scope: finding and confirming the leaders, transport (`datastore`).

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashSet;
use model::{LogIndex, TraceId};
use query::budget::{Budget, Reservation};

use crate::stats::ScanStats;

#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "nearly every response is the large variant")]
pub enum LiveScanResponse {
    Scanned(LiveResult),
    /// The node does not lead one of the generations, or no majority confirms it.
    NotLeader,
    /// A watermark or the shard map has changed; the ring's entry at this index includes the change.
    Outdated(LogIndex),
    /// The node cannot evaluate the plan, or its result is too large. The spans have to be copied.
    Declined,
}

/// One leader's part of a query's result.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LiveResult {
    /// The encoded partial result, whose type depends on the plan.
    pub(crate) found: Bytes,
    /// For a plan that adds up stored tables: the encoded corrections for the live traces that are split. Otherwise it is empty.
    pub(crate) corrections: Bytes,
    /// Traces that the result covers entirely, although blocks may hold parts of them.
    pub(crate) joined_by_leader: Vec<TraceId>,
    /// The earliest time of the blocks in which the leader found parts of these traces.
    pub(crate) joined_from_unix_nanos: u64,
    /// Whether the tenant has live spans there.
    pub(crate) has_spans: bool,
    pub stats: ScanStats,
}

query::impl_codec! {
    LiveResult { found, corrections, joined_by_leader, joined_from_unix_nanos, has_spans, stats }
}

query::impl_enum_codec! {
    LiveScanResponse { 0: Scanned(result), 1: NotLeader, 2: Outdated(ring_index), 3: Declined }
}

/// The results of the leaders that scanned their tails for one plan.
#[derive(Debug, Default)]
pub struct ScannedTails {
    pub(crate) results: Vec<LiveResult>,
    pub(crate) joined_by_leader: Arc<HashSet<TraceId>>,
    pub(crate) joined_from_unix_nanos: u64,
    _held: Option<Reservation>,
}

impl ScannedTails {
    /// Charges the results to `budget` until they are dropped.
    ///
    /// Errors: budget errors.
    pub fn new(results: Vec<LiveResult>, budget: &Budget) -> query::Result<Self> {
        // The hash set of the joined traces takes up to twice their size.
        let bytes = |result: &LiveResult| {
            result.found.len() + result.corrections.len() + 3 * size_of_val(result.joined_by_leader.as_slice())
        };
        let held = budget.reserve(results.iter().map(bytes).sum())?;
        let joining = || results.iter().filter(|result| !result.joined_by_leader.is_empty());
        let earliest = joining().map(|result| result.joined_from_unix_nanos).min();
        Ok(Self {
            joined_by_leader: Arc::new(joining().flat_map(|result| &result.joined_by_leader).copied().collect()),
            joined_from_unix_nanos: earliest.unwrap_or(u64::MAX),
            results,
            _held: Some(held),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.results.is_empty()
    }
}

pub(crate) const MALFORMED: &str = "live spans of another node: its result cannot be read";
