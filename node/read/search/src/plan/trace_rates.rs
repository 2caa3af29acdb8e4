//! Decides whether a metrics query has to join split traces, because a span's sampling rate may be stated in another chunk.
//!
//! Jaeger's clients state the rate of a whole trace in its root. As in [`super::parts`], the decision holds for one node's whole
//! scan: a leader that does not join has no such root among its traces.

use std::sync::Arc;

use catalog::BlockRecord;
use futures::StreamExt as _;
use model::BlockId;
use model::column::slice_at;
use model::times::JOINED_WITHIN_NANOS;
use model::weight::{Rates, TRACE_RATE_KEYS};
use query::source::TimeRange;
use shard::read::blocks::OpenBlock;
use shard::read::cache::{CatalogContents, Key, Kind};

use crate::caches::shared_traces::sharing_pairs;
use crate::context::QueryContext;
use crate::plan::long_traces::{self, Reach};
use crate::plan::opening::CONCURRENT_OPENS;
use crate::plan::tail_parts::{TailPart, live_times, tail_parts};
use crate::snapshot::Snapshot;

/// [`may_have_rates`], which outlives the index in the cache.
#[derive(Debug, PartialEq, Eq, Hash)]
struct HasRatesKey(BlockId);

impl Key for HasRatesKey {
    type Value = bool;
    const KIND: Kind = Kind::BlockFlag;

    fn heap_bytes(&self, _: &Self::Value) -> usize {
        0
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.0)
    }
}

fn may_have_rates(block: &OpenBlock) -> bool {
    TRACE_RATE_KEYS
        .iter()
        .any(|key| block.index().may_have_key(key.as_bytes()))
}

/// Whether the tails may have such a root, or a block that shares traces with them or with a block in `window`. A leader passes no
/// window. Unreadable blocks are left to the scan, which reports them.
pub(crate) async fn may_be_apart(snapshot: &Snapshot, window: Option<TimeRange>, context: &QueryContext) -> bool {
    let mut records = sharing_blocks(snapshot, window);
    let of_live_spans = live_times(snapshot)
        .intervals()
        .first()
        .map(|&(start_unix_nanos, _)| TimeRange {
            start_unix_nanos,
            end_unix_nanos: u64::MAX,
        });
    if let Some(window) = window.or(of_live_spans) {
        let reach = Reach {
            window,
            judges_whole_traces: false,
        };
        let long = Box::pin(long_traces::select(snapshot, reach, context, &mut Vec::new())).await;
        records.extend(long_traces::holders_of(&long, snapshot));
    }
    may_be_in_tails_or(records, snapshot, context).await
}

/// Whether the tails or these blocks may have a root that states the rate of its trace.
pub(crate) async fn may_be_in_tails_or(
    records: Vec<Arc<BlockRecord>>,
    snapshot: &Snapshot,
    context: &QueryContext,
) -> bool {
    if tails_have_rates(snapshot, context).await {
        return true;
    }
    let has_rates = |record: Arc<BlockRecord>| async move {
        if let Some(has_rates) = context.caches.get(&HasRatesKey(record.id)) {
            return has_rates;
        }
        let Ok(block) = context.blocks.open_for_scan(&snapshot.view, &record).await else {
            return false;
        };
        let has_rates = may_have_rates(&block);
        context.caches.insert(HasRatesKey(record.id), has_rates);
        has_rates
    };
    let checks = Vec::from_iter(records.into_iter().map(has_rates));
    let checks = futures::stream::iter(checks).buffer_unordered(CONCURRENT_OPENS);
    checks.any(std::future::ready).await
}

fn sharing_blocks(snapshot: &Snapshot, window: Option<TimeRange>) -> Vec<Arc<BlockRecord>> {
    let live = live_times(snapshot);
    let is_with_live = |record: &&Arc<BlockRecord>| snapshot.overlaps_ranges(record) && record.is_joined_with(&live);
    let mut sharing = Vec::from_iter(snapshot.blocks().filter(is_with_live));
    if let Some(window) = window {
        let is_inside = |record: &&Arc<BlockRecord>| record.overlaps(window.start_unix_nanos, window.end_unix_nanos);
        if !live.overlaps(window.start_unix_nanos, window.end_unix_nanos) {
            sharing.retain(is_inside);
        }
        let near = Vec::from_iter(snapshot.blocks_in(window.widened(JOINED_WITHIN_NANOS)));
        let pairs = sharing_pairs(near, JOINED_WITHIN_NANOS).into_iter();
        sharing.extend(pairs.filter(|pair| pair.iter().any(is_inside)).flatten());
    }
    sharing.sort_by_key(|record| record.id);
    sharing.dedup_by_key(|record| record.id);
    sharing.into_iter().cloned().collect()
}

async fn tails_have_rates(snapshot: &Snapshot, context: &QueryContext) -> bool {
    for (_, part) in tail_parts(snapshot) {
        let has_rates = match part {
            TailPart::Live(chunk) => chunk.read(|table| {
                let states = table.trace_state();
                (0..states.rows.len()).any(|at| Rates::weigh_trace(slice_at(states.offsets, states.bytes, at)))
            }),
            TailPart::Spooled(block, section) => {
                let opened = context.blocks.open_spooled(block, section).await;
                opened.is_ok_and(|block| may_have_rates(&block))
            }
        };
        if has_rates {
            return true;
        }
    }
    false
}
