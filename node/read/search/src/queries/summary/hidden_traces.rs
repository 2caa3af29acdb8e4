//! Finds the blocks whose summaries may count a trace that is being erased.

use std::sync::Arc;

use block::TraceHash;
use catalog::BlockRecord;
use futures::StreamExt as _;
use model::BlockId;
use shard::read::cache::{CatalogContents, Key, Kind};

use crate::context::QueryContext;
use crate::snapshot::Snapshot;

/// Trace-id filters that one query reads. The next query goes on where it has stopped.
const FILTERS_MAX: usize = 64;

/// Whether a block may hold one of some hidden traces.
#[derive(Debug, PartialEq, Eq, Hash)]
struct HoldsHiddenKey {
    block: BlockId,
    hidden_hash: u64,
}

impl Key for HoldsHiddenKey {
    type Value = bool;
    const KIND: Kind = Kind::BlockFlag;

    fn heap_bytes(&self, _: &Self::Value) -> usize {
        0
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.block)
    }
}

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
    let hidden_hash = hidden.iter().fold(0, |seed, trace| {
        twox_hash::XxHash3_64::oneshot_with_seed(seed, &trace.0)
    });
    let key_of = |record: &BlockRecord| HoldsHiddenKey {
        block: record.id,
        hidden_hash,
    };
    let mut verdicts = Vec::from_iter(records.iter().map(|record| context.caches.get(&key_of(record))));
    let unknown = records
        .iter()
        .zip(&mut verdicts)
        .filter(|(_, verdict)| verdict.is_none());
    let checking = Vec::from_iter(unknown.take(FILTERS_MAX).map(|(record, verdict)| async move {
        if let Ok(filter) = context.blocks.trace_filter(view, record).await {
            let may_hold = |trace| record.may_contain(trace) && filter.may_contain(TraceHash::from(trace));
            let holds_hidden = *verdict.insert(hidden.iter().any(may_hold));
            context.caches.insert(key_of(record), holds_hidden);
        }
    }));
    futures::stream::iter(checking)
        .buffer_unordered(crate::plan::opening::CONCURRENT_OPENS)
        .count()
        .await;
    verdicts.into_iter().map(|verdict| verdict != Some(false)).collect()
}
