//! Finds the blocks whose summaries may count a trace that is being erased.

use std::sync::Arc;

use block::TraceHash;
use catalog::BlockRecord;
use futures::StreamExt as _;

use crate::context::QueryContext;
use crate::snapshot::Snapshot;

/// Trace-id filters that one query reads. The next query goes on where it has stopped.
const FILTERS_MAX: usize = 64;

/// For each block: false only if it has no hidden trace.
pub(crate) async fn may_hold_hidden(
    snapshot: &Snapshot,
    context: &QueryContext,
    records: &[Arc<BlockRecord>],
) -> Vec<bool> {
    let Snapshot { hidden, view, .. } = snapshot;
    if hidden.is_empty() {
        return vec![false; records.len()];
    }
    let cache = &context.caches.blocks_with_hidden;
    let list = hidden.iter().fold(0, |seed, trace| {
        twox_hash::XxHash3_64::oneshot_with_seed(seed, &trace.0)
    });
    let unknown = records.iter().filter(|record| cache.get(&(record.id, list)).is_none());
    let checking = Vec::from_iter(unknown.take(FILTERS_MAX).map(|record| async move {
        if let Ok(filter) = context.blocks.trace_filter(view, record).await {
            let may_hold = |trace| record.may_contain(trace) && filter.may_contain(TraceHash::from(trace));
            cache.insert((record.id, list), hidden.iter().any(may_hold));
        }
    }));
    futures::stream::iter(checking)
        .buffer_unordered(crate::opening::CONCURRENT_OPENS)
        .count()
        .await;
    records
        .iter()
        .map(|record| cache.get(&(record.id, list)) != Some(false))
        .collect()
}
