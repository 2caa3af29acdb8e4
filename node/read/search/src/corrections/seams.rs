//! Describes the spans of a seam, so that a correction outlives the seam from which it was computed.
//!
//! At a high rate, every merge replaces the seam that holds the late pieces of all recent blocks. Most of its spans pass to the next
//! seam unchanged. Their hashes show which corrections still hold, and from which time on the others are out of date.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::BlockRecord;
use model::column::Cell;
use model::{BlockId, TraceId};
use query::source::{Chunk, ColumnRead, ColumnRef};
use shard::read::blocks::OpenBlock;
use shard::read::cache::{Key, Kind, Stored};
use twox_hash::XxHash3_64;

use super::counting::{Failure, on_query_thread, trace_ids};
use super::overlap::Side;
use crate::context::QueryContext;
use crate::snapshot::Snapshot;

const INTERVAL_NANOS: u64 = 10_000_000_000;

/// The spans of one trace that start in one interval.
#[derive(Debug, Clone, Copy)]
pub(super) struct SeamSpans {
    pub(super) trace: TraceId,
    interval: u32,
    /// A sum, so it does not depend on the block or row of each span.
    pub(super) hash: u64,
}

/// The hashes of some spans by their interval.
#[derive(Debug, Clone, Default)]
pub(super) struct HashesByTime(BTreeMap<u32, u64>);

impl HashesByTime {
    pub(super) fn of(spans: &[SeamSpans]) -> Self {
        let mut hashes = BTreeMap::<u32, u64>::new();
        for spans in spans {
            let sum = hashes.entry(spans.interval).or_default();
            *sum = sum.wrapping_add(spans.hash);
        }
        Self(hashes)
    }

    /// The time before which both have the same spans, in unix nanoseconds. `None` if they do not differ.
    pub(super) fn first_difference(&self, other: &Self) -> Option<u64> {
        let intervals = self.0.keys().chain(other.0.keys());
        let first = intervals
            .filter(|interval| self.0.get(interval) != other.0.get(interval))
            .min()?;
        Some(u64::from(*first) * INTERVAL_NANOS)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        2 * self.0.len() * size_of::<(u32, u64)>()
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SeamKey(BlockId);

impl Key for SeamKey {
    /// Ascending by trace.
    type Value = Option<Arc<[SeamSpans]>>;
    const KIND: Kind = Kind::SharedTraces;

    fn heap_bytes(&self, spans: &Self::Value) -> usize {
        spans.as_deref().map_or(0, size_of_val)
    }

    fn is_current(&self, _: &Self::Value, stored: &Stored<'_>) -> bool {
        stored.has_block(self.0)
    }
}

/// The spans that the seams have of these traces. `None` if there is no seam, or if one has parts of spans: a merge folds those
/// into their spans, which changes the spans but not their ids.
pub(super) async fn spans_of(
    seams: &[Arc<BlockRecord>],
    traces: &[TraceId],
    snapshot: &Snapshot,
    context: &QueryContext,
) -> Result<Option<Arc<[SeamSpans]>>, Failure> {
    let mut found = Vec::new();
    for seam in seams {
        let reading = Box::pin(read(seam, snapshot, context));
        let Some(all) = context.caches.get_or_load(SeamKey(seam.id), reading).await? else {
            return Ok(None);
        };
        for trace in traces {
            let from = all.partition_point(|spans| spans.trace < *trace);
            found.extend(all[from..].iter().take_while(|spans| spans.trace == *trace));
        }
    }
    Ok((!seams.is_empty()).then(|| found.into()))
}

async fn read(
    seam: &Arc<BlockRecord>,
    snapshot: &Snapshot,
    context: &QueryContext,
) -> Result<Option<Arc<[SeamSpans]>>, Failure> {
    let mut traces = trace_ids(seam, |_| true, snapshot, context).await?;
    traces.sort_unstable();
    traces.dedup();
    let side = Side::of_blocks(vec![Arc::clone(seam)]);
    on_query_thread(snapshot, context, move |reader| {
        let mut hashes = BTreeMap::new();
        let opened = reader.visit(&side, &traces, &mut |chunk| add_hashes(chunk, &mut hashes))?;
        let has_parts = |block: &Arc<OpenBlock>| block.index().may_add_to_spans() || block.index().has_folded_parts();
        let spans = hashes
            .into_iter()
            .map(|((trace, interval), hash)| SeamSpans { trace, interval, hash });
        Ok((!opened.iter().any(has_parts)).then(|| spans.collect()))
    })
    .await
}

fn add_hashes(chunk: &dyn Chunk, hashes: &mut BTreeMap<(TraceId, u32), u64>) -> query::Result<()> {
    let traces = chunk.traces()?;
    let ids = chunk.read_column(ColumnRead::all(&ColumnRef::SpanId))?;
    let kinds = chunk.read_column(ColumnRead::all(&ColumnRef::Kind))?;
    let statuses = chunk.read_column(ColumnRead::all(&ColumnRef::Status))?;
    let starts = chunk.read_column(ColumnRead::all(&ColumnRef::Start))?;
    for (row, ordinal) in (0..).zip(traces.ordinals) {
        let trace = traces.ids[*ordinal as usize];
        let mut span = [0; 26];
        span[..16].copy_from_slice(&trace.0);
        span[16..24].copy_from_slice(&Cell::at(&ids, row).id());
        span[24..].copy_from_slice(&[Cell::at(&kinds, row).int() as u8, Cell::at(&statuses, row).int() as u8]);
        let interval = Cell::at(&starts, row).int().cast_unsigned() / INTERVAL_NANOS;
        let sum = hashes.entry((trace, interval as u32)).or_default();
        *sum = sum.wrapping_add(XxHash3_64::oneshot(&span));
    }
    Ok(())
}
