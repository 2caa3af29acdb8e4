//! Decides whether a metrics query has to join split traces, because parts of their spans may lie in different chunks.
//!
//! The decision holds for a whole scan of one node. A leader that joins reports its traces, and the coordinating node leaves
//! them out; a leader that does not has no parts among its traces, so its counts are the same either way.

use std::sync::Arc;

use catalog::BlockRecord;
use futures::{Stream, StreamExt as _};
use model::BlockId;
use model::times::JOINED_WITHIN_NANOS;
use query::source::TimeRange;
use shard::read::cache::{CatalogContents, Key, Kind};

use crate::context::QueryContext;
use crate::plan::opening::CONCURRENT_OPENS;
use crate::plan::tail_parts::{TailPart, live_times, tail_parts};
use crate::snapshot::Snapshot;

/// [`block::BlockIndex::may_add_to_spans`], which outlives the index in the cache.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct HasPartsKey(pub(crate) BlockId);

impl Key for HasPartsKey {
    type Value = bool;
    const KIND: Kind = Kind::BlockFlag;

    fn heap_bytes(&self, _: &Self::Value) -> usize {
        0
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.0)
    }
}

/// Whether the tails may have parts, or a block that may share traces with them or with a block in `window`. A leader passes no
/// window. Unreadable blocks are left to the scan, which reports them.
pub(crate) async fn may_be_apart(snapshot: &Snapshot, window: Option<TimeRange>, context: &QueryContext) -> bool {
    if tails_have_parts(snapshot, context).await {
        return true;
    }
    let live = live_times(snapshot);
    let inside: Vec<_> = window
        .into_iter()
        .flat_map(|window| snapshot.blocks_in(window))
        .collect();
    let is_related = |record: &&Arc<BlockRecord>| match window {
        None => snapshot.overlaps_ranges(record) && record.is_joined_with(&live),
        Some(window) => {
            let (start, end) = (window.start_unix_nanos, window.end_unix_nanos);
            let near = window.widened(JOINED_WITHIN_NANOS);
            record.overlaps(start, end)
                || (record.overlaps(near.start_unix_nanos, near.end_unix_nanos)
                    && ((live.overlaps(start, end) && record.is_joined_with(&live))
                        || inside.iter().any(|other| other.may_share_traces(record))))
        }
    };
    let related = snapshot.blocks().filter(is_related).cloned().collect();
    std::pin::pin!(with_parts(snapshot, related, context))
        .next()
        .await
        .is_some()
}

/// Whether the live tables or spooled blocks may have parts of spans.
pub(crate) async fn tails_have_parts(snapshot: &Snapshot, context: &QueryContext) -> bool {
    for (_, part) in tail_parts(snapshot) {
        let has_parts = match part {
            TailPart::Live(chunk) => chunk.read(|table| table.unfinished_rows().len() > 0),
            TailPart::Spooled(block, section) => {
                let opened = context.blocks.open_spooled(block, section).await;
                opened.is_ok_and(|block| block.index().may_add_to_spans())
            }
        };
        if has_parts {
            return true;
        }
    }
    false
}

/// The blocks among `records` that may have parts of spans, the cached ones first.
pub(crate) fn with_parts<'a>(
    snapshot: &'a Snapshot,
    records: Vec<Arc<BlockRecord>>,
    context: &'a QueryContext,
) -> impl Stream<Item = BlockId> + 'a {
    let known = &context.caches;
    let (mut found, mut unknown) = (Vec::new(), Vec::new());
    for record in records {
        match known.get(&HasPartsKey(record.id)) {
            Some(true) => found.push(record.id),
            Some(false) => {}
            None => unknown.push(record),
        }
    }
    let unknown = futures::stream::once(async move {
        for block in context.blocks.listed_in_rollups(&snapshot.view, &unknown).await {
            known.insert(HasPartsKey(block.id), block.has_parts);
        }
        futures::stream::iter(unknown)
    });
    let opening = unknown
        .flatten()
        .boxed()
        .map(move |record: Arc<BlockRecord>| async move {
            if let Some(has_parts) = known.get(&HasPartsKey(record.id)) {
                return has_parts.then_some(record.id);
            }
            let opened = context.blocks.open_for_scan(&snapshot.view, &record).await;
            let has_parts = opened.ok()?.index().may_add_to_spans();
            known.insert(HasPartsKey(record.id), has_parts);
            has_parts.then_some(record.id)
        });
    futures::stream::iter(found).chain(opening.buffered(CONCURRENT_OPENS).filter_map(std::future::ready))
}
