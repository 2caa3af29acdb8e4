//! Describes the spans of a seam, so that a correction outlives the seam from which it was computed.
//!
//! At a high rate, every merge replaces the seam that holds the late pieces of all recent blocks. Most of its spans pass to the next
//! seam unchanged. Their hashes show which corrections still hold, and from which time on the others are out of date.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::BlockRecord;
use model::column::{RowValue, Rows};
use model::{BlockId, Scope, TraceId};
use query::source::{Chunk, ColumnRead, ColumnRef};
use shard::read::cache::{CatalogContents, Key, Kind};
use twox_hash::XxHash3_64;

use super::counting::{self, Failure, on_query_thread};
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
    type Value = Arc<[SeamSpans]>;
    const KIND: Kind = Kind::SharedTraces;

    fn heap_bytes(&self, spans: &Self::Value) -> usize {
        size_of_val(&**spans)
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.0)
    }
}

/// The spans that the seams have of these traces. `None` if there is no seam.
pub(super) async fn spans_of(
    seams: &[Arc<BlockRecord>],
    traces: &[TraceId],
    snapshot: &Snapshot,
    context: &QueryContext,
) -> Result<Option<Arc<[SeamSpans]>>, Failure> {
    let mut found = Vec::new();
    for seam in seams {
        let reading = Box::pin(read(seam, snapshot, context));
        let all = context.caches.get_or_load(SeamKey(seam.id), reading).await?;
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
) -> Result<Arc<[SeamSpans]>, Failure> {
    let open = counting::open(seam, snapshot, context).await?;
    let has_parts = open.index().may_add_to_spans() || open.index().has_folded_parts();
    let mut traces = counting::trace_ids(seam, |_| true, snapshot, context).await?;
    traces.sort_unstable();
    traces.dedup();
    let side = Side::of_blocks(vec![Arc::clone(seam)]);
    on_query_thread(snapshot, context, move |reader| {
        let mut hashes = BTreeMap::new();
        reader.visit(&side, &traces, &mut |chunk| add_hashes(chunk, has_parts, &mut hashes))?;
        let spans = hashes
            .into_iter()
            .map(|((trace, interval), hash)| SeamSpans { trace, interval, hash });
        Ok(spans.collect())
    })
    .await
}

fn add_hashes(chunk: &dyn Chunk, has_parts: bool, hashes: &mut BTreeMap<(TraceId, u32), u64>) -> query::Result<()> {
    let mut columns = vec![ColumnRef::SpanId, ColumnRef::Kind, ColumnRef::Status];
    // A merge folds parts into their span, which changes these columns but not the span's id.
    if has_parts {
        columns.extend([ColumnRef::Duration, ColumnRef::Unfinished, ColumnRef::Events]);
        let keys = chunk.attribute_keys(Scope::Span)?.into_iter();
        columns.extend(keys.map(|key| ColumnRef::Attribute(Scope::Span, key)));
    }
    let traces = chunk.traces()?;
    let hash_of_trace = |ordinal: &u32| XxHash3_64::oneshot(&traces.ids[*ordinal as usize].0);
    let mut of_rows = Vec::from_iter(traces.ordinals.iter().map(hash_of_trace));
    for column in &columns {
        add_column(chunk, column, &mut of_rows)?;
    }
    let starts = chunk.read_column(ColumnRead::all(&ColumnRef::Start))?;
    for ((row, ordinal), hash) in (0..).zip(traces.ordinals).zip(of_rows) {
        let trace = traces.ids[*ordinal as usize];
        let interval = RowValue::at(&starts, row).int().cast_unsigned() / INTERVAL_NANOS;
        let sum = hashes.entry((trace, interval as u32)).or_default();
        *sum = sum.wrapping_add(hash);
    }
    Ok(())
}

/// Mixes each row's value into its hash. A zero counts as absent, because a block may store it in either way.
fn add_column(chunk: &dyn Chunk, column: &ColumnRef, of_rows: &mut [u64]) -> query::Result<()> {
    let values = chunk.read_column(ColumnRead::all(column))?;
    let mut rows = Vec::new();
    for physical in &values {
        match physical.view().rows {
            Rows::All => rows.extend(0..of_rows.len() as u32),
            Rows::Sparse(listed) => rows.extend_from_slice(listed),
        }
    }
    rows.sort_unstable();
    rows.dedup();
    let name = XxHash3_64::oneshot(format!("{column:?}").as_bytes());
    for row in rows {
        let value = match RowValue::at(&values, row) {
            RowValue::Absent | RowValue::Int(0) => continue,
            RowValue::Int(number) => number.cast_unsigned(),
            RowValue::Bytes(bytes) => XxHash3_64::oneshot(bytes),
            RowValue::Other => 0,
        };
        let hash = &mut of_rows[row as usize];
        *hash = XxHash3_64::oneshot([*hash, name, value].map(u64::to_le_bytes).as_flattened());
    }
    Ok(())
}
