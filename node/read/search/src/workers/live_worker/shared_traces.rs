//! Finds the live traces that may also be in blocks, and those blocks, from the blocks' Bloom filters.
//!
//! Only blocks that overlap the tails' hash ranges are examined, so a leader's work does not grow with the cluster.

use std::sync::Arc;

use catalog::{BlockRecord, SplitTraces};
use hashbrown::HashSet;
use model::times::JOINED_WITHIN_NANOS;
use model::{BlockId, TimeCoverage, TraceId};
use query::source::TimeRange;
use shard::indexes::long_traces::LongTraces;
use shard::read::blocks::Probes;

use crate::context::QueryContext;
use crate::plan::opening::read_filters;
use crate::plan::scan_plan::first_batch;
use crate::plan::tail_parts::{self, tail_parts};
use crate::snapshot::Snapshot;

/// Both lists may have false positives.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// Ascending.
    pub(super) traces: Vec<TraceId>,
    pub(super) blocks: Vec<Arc<BlockRecord>>,
}

/// The traces of the snapshot's tails that matter for `window` and may have parts in blocks, among `only` if
/// that is given, and the `long` ones, which are live. Blocks whose filter is unreadable are added to `missing`.
pub(super) async fn shared_with_blocks(
    snapshot: &Snapshot,
    window: TimeRange,
    (only, long): (Option<&HashSet<TraceId>>, &LongTraces),
    context: &QueryContext,
    missing: &mut Vec<String>,
) -> Shared {
    let mut live = TimeCoverage::default();
    tail_parts(snapshot).for_each(|(_, part)| live.add_all(&part.times()));
    if live.is_empty() {
        return Shared::default();
    }
    let (start, end) = (window.start_unix_nanos, window.end_unix_nanos);
    let is_in_ranges = |record: &&Arc<BlockRecord>| snapshot.overlaps_ranges(record);
    let near = snapshot.blocks().filter(is_in_ranges);
    let near: Vec<_> = near.filter(|record| record.is_joined_with(&live)).cloned().collect();
    let is_live_near = live.is_near(&TimeCoverage::of(start, end), JOINED_WITHIN_NANOS);
    if long.is_empty() && !is_live_near && !near.iter().any(|record| record.overlaps(start, end)) {
        return Shared::default();
    }
    let mut examined: HashSet<BlockId> = near.iter().map(|record| record.id).collect();
    let near = read_filters(snapshot, &context.blocks, near, Probes::Any, missing).await;
    let mut by_block = tail_parts::shared_with_blocks(snapshot, &near, &context.caches);
    by_block.retain(|_, traces| {
        traces.retain(|trace| only.is_none_or(|only| only.contains(trace)));
        !traces.is_empty()
    });
    let mut shared = Shared {
        traces: by_block.values().flatten().chain(long.ids()).copied().collect(),
        blocks: Vec::new(),
    };
    shared.traces.sort_unstable();
    shared.traces.dedup();
    if shared.traces.is_empty() {
        return shared;
    }

    // One node joins a live trace with all its parts in the first batch, and follows a long trace from block to block.
    let mut candidates = near;
    let mut next = first_batch(snapshot, window);
    next.extend(snapshot.blocks().filter(|record| long.may_be_in(record)).cloned());
    next.retain(|record| is_in_ranges(&record) && examined.insert(record.id));
    loop {
        candidates.extend(read_filters(snapshot, &context.blocks, next, Probes::Any, missing).await);
        candidates.retain(|block| {
            by_block.contains_key(&block.record.id) || shared.traces.iter().any(|trace| block.may_hold(trace))
        });
        if candidates.is_empty() {
            return shared;
        }
        let lists = |record: &BlockRecord| match &record.split_traces {
            SplitTraces::Listed(traces) => traces.iter().any(|trace| shared.traces.binary_search(trace).is_ok()),
            SplitTraces::All => true,
        };
        let holders: Vec<_> = candidates
            .drain(..)
            .map(|block| (lists(&block.record), block.record))
            .collect();
        let continues = |record: &&Arc<BlockRecord>| {
            let mut sharing = holders.iter().filter(|(_, holder)| holder.may_share_traces(record));
            !examined.contains(&record.id) && sharing.any(|(holder_lists, _)| *holder_lists || lists(record))
        };
        let reached = snapshot.blocks_in(window.widened(JOINED_WITHIN_NANOS));
        next = reached.filter(is_in_ranges).filter(continues).cloned().collect();
        examined.extend(next.iter().map(|record| record.id));
        shared.blocks.extend(holders.into_iter().map(|(_, record)| record));
    }
}
