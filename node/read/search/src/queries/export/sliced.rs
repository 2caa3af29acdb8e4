//! Exports the traces that a scan has set aside: those with LLM messages, which may expand a thousandfold, and those with long
//! spans, whose late events lie beyond the reach of a join.
//!
//! ```text
//! some traces ─► their rows from all places, in a table that holds repeated text once ─► a slice, expanded ─► a row group
//! ```
//! Invariant: memory is that of one table, one stored row group and one slice.

use std::sync::Arc;

use block::{Columns, RowGroup};
use model::{SpanTable, TraceId};
use query::budget::{Budget, Reservation};
use query::flat::{Extent, flatten_part};
use query::source::Chunk;
use shard::read::blocks::OpenBlock;
use shard::read::blocks::Probes;

use super::Export;
use super::file::EncodedRowGroup;
use crate::chunk::expansion::Expansion;
use crate::chunk::{TableChunk, viewed};
use crate::context::QueryContext;
use crate::error::{Result, chain};
use crate::plan::job::JoinedPlaces;
use crate::plan::opening::{CONCURRENT_OPENS, open_leading, read_filters};
use crate::snapshot::Snapshot;
use crate::trace::{WholeTrace, copy_rows, live_traces};

/// The OTLP bytes of a slice, unless one span has more. It is in memory about four times.
const SLICE_BYTES_MAX: u64 = 16 << 20;
/// A table has this many times the bytes of a slice, not counting repeated messages, unless one trace has more.
const TABLE_SLICES: u64 = 4;

/// Yields the row groups of some traces.
pub(super) struct Slicer<'a> {
    snapshot: &'a Arc<Snapshot>,
    context: &'a QueryContext,
    export: &'a Arc<Export>,
    places: Arc<JoinedPlaces>,
    /// The ascending traces that are still to be loaded.
    traces: Vec<TraceId>,
    /// Halved whenever this many do not fit into a table.
    traces_at_once: usize,
    table: Arc<SpanTable>,
    /// The rows of `table` that are still to be written.
    slices: Vec<Vec<u32>>,
    held: Reservation,
}

impl<'a> Slicer<'a> {
    pub(super) fn new(
        snapshot: &'a Arc<Snapshot>,
        context: &'a QueryContext,
        export: &'a Arc<Export>,
        (mut traces, places): (Vec<TraceId>, Arc<JoinedPlaces>),
    ) -> Self {
        traces.sort_unstable();
        Self {
            snapshot,
            context,
            export,
            places,
            traces_at_once: traces.len(),
            traces,
            table: Arc::default(),
            slices: Vec::new(),
            held: Reservation::new(&context.budget),
        }
    }

    /// `None` at the end, and once unreadable data was added to `missing`.
    #[boxed::future]
    pub(super) async fn next(&mut self, missing: &mut Vec<String>) -> Result<Option<EncodedRowGroup>> {
        while missing.is_empty() {
            let (table, export, context) = (Arc::clone(&self.table), Arc::clone(self.export), self.context.clone());
            if let Some(rows) = self.slices.pop() {
                let encoded = self
                    .compute(move |budget| encode(&table, rows, &export, &context, budget))
                    .await?;
                if encoded.is_some() {
                    return Ok(encoded);
                }
            } else if self.traces.is_empty() {
                break;
            } else {
                drop((table, std::mem::take(&mut self.table)));
                let mut loaded = self.load_some().await?;
                missing.append(&mut loaded.missing);
                let dividing = self.compute(move |budget| {
                    let folded = block::parts::fold_table(&loaded.spans).map_err(super::file::failed)?;
                    let table = folded.unwrap_or(loaded.spans);
                    Ok((slices(&table, &export, &context, budget)?, Arc::new(table)))
                });
                (self.slices, self.table) = dividing.await?;
            }
        }
        Ok(None)
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Budget) -> query::Result<T> + Send + 'static,
    ) -> query::Result<T> {
        self.context.compute(&self.snapshot.tenant, work).await
    }

    /// Takes as many traces as fit into a table.
    async fn load_some(&mut self) -> Result<WholeTrace> {
        loop {
            let count = self.traces_at_once.min(self.traces.len());
            let loaded = self.load(self.traces[..count].into()).await?;
            if !loaded.is_truncated {
                self.traces.drain(..count);
                return Ok(loaded);
            }
            self.traces_at_once = count.div_ceil(2);
        }
    }

    async fn load(&mut self, traces: Arc<[TraceId]>) -> Result<WholeTrace> {
        let bytes_max = if traces.len() > 1 {
            TABLE_SLICES * slice_bytes(&self.context.budget)
        } else {
            u64::MAX
        };
        let (snapshot, wanted, places) = (Arc::clone(self.snapshot), Arc::clone(&traces), Arc::clone(&self.places));
        let mut loaded = self
            .compute(move |_| Ok(live_traces(&snapshot, &wanted, bytes_max)))
            .await?;
        self.held.resize(loaded.spans.heap_bytes())?;
        for block in &places.spooled {
            loaded = self.add_block(loaded, block, &traces, bytes_max).await?;
        }
        let blocks = &self.context.blocks;
        for records in places.records.chunks(CONCURRENT_OPENS) {
            let mut holders = read_filters(
                self.snapshot,
                blocks,
                records.to_vec(),
                Probes::Any,
                &mut loaded.missing,
            )
            .await;
            holders.retain(|block| !loaded.is_truncated && traces.iter().any(|trace| block.may_hold(trace)));
            let holders = Vec::from_iter(holders.into_iter().map(|block| block.record));
            let mut rest = holders.as_slice();
            while !rest.is_empty() {
                let missing = &mut loaded.missing;
                let open = open_leading(self.snapshot, self.context, rest, Probes::Any.into(), missing).await?;
                rest = &rest[open.taken..];
                for (_, block) in &open.blocks {
                    loaded = self.add_block(loaded, block, &traces, bytes_max).await?;
                }
            }
        }
        Ok(loaded)
    }

    async fn add_block(
        &mut self,
        mut loaded: WholeTrace,
        block: &OpenBlock,
        traces: &[TraceId],
        bytes_max: u64,
    ) -> Result<WholeTrace> {
        for group in 0..block.index().fences().len() {
            if loaded.is_truncated {
                break;
            }
            match fetch(block, group, traces).await {
                Ok(None) => {}
                Ok(Some((stored, traces))) => {
                    let copying = self.compute(move |budget| {
                        budget.check()?;
                        let failure = copy(&stored, &traces, &mut loaded, bytes_max).err();
                        loaded.missing.extend(failure.map(|error| chain(&error)));
                        Ok(loaded)
                    });
                    loaded = copying.await?;
                    self.held.resize(loaded.spans.heap_bytes())?;
                }
                Err(error) => loaded.missing.push(chain(&error)),
            }
        }
        Ok(loaded)
    }
}

fn slice_bytes(budget: &Budget) -> u64 {
    SLICE_BYTES_MAX.min(budget.limits().memory_max / 16)
}

/// A row group with those of the ascending `traces` that it holds; `None` if it holds none.
async fn fetch(block: &OpenBlock, group: usize, traces: &[TraceId]) -> block::Result<Option<(RowGroup, Vec<TraceId>)>> {
    let candidates = crate::chunk::row_group::traces_in_row_group(traces, block, group);
    if !candidates.iter().any(|trace| block.may_contain_trace(trace)) {
        return Ok(None);
    }
    let mut held = block.block().trace_ids(group).await?;
    held.retain(|trace| candidates.binary_search(trace).is_ok());
    if held.is_empty() {
        return Ok(None);
    }
    let checked = |stored: &RowGroup| stored.verify().map(|()| stored.clone());
    Ok(Some((
        block.block().read_row_group(group, Columns::All, checked).await?,
        held,
    )))
}

/// Decodes the rows from the first of `traces` to the last, and copies theirs.
fn copy(stored: &RowGroup, traces: &[TraceId], loaded: &mut WholeTrace, bytes_max: u64) -> shard::Result<()> {
    let start = stored.trace_rows(&traces[0])?.map_or(0, |rows| rows.start);
    let end = stored
        .trace_rows(&traces[traces.len() - 1])?
        .map_or(stored.len() as u32, |rows| rows.end);
    copy_rows(&[stored.spans(start..end)?], traces, loaded, bytes_max)
}

/// Visits the table as the query's view shows it.
fn shown<T: Default>(
    table: &SpanTable,
    expansion: &Expansion<'_>,
    context: &QueryContext,
    visit: impl FnOnce(&dyn Chunk) -> query::Result<T>,
) -> query::Result<T> {
    let chunk = TableChunk::new(table).expanding_into(expansion);
    match &context.view {
        Some(view) => Ok(viewed::with_view(view, &chunk, &context.budget, visit)?.unwrap_or_default()),
        None => visit(&chunk),
    }
}

fn ids(table: &SpanTable, row: u32) -> (TraceId, [u8; 8]) {
    (
        table.traces()[table.trace()[row as usize] as usize],
        table.span_id()[row as usize],
    )
}

/// Divides the rows that are exported, ordered by their ids. Rows with equal ids stay together.
fn slices(table: &SpanTable, export: &Export, context: &QueryContext, budget: &Budget) -> query::Result<Vec<Vec<u32>>> {
    let window = export.window.start_unix_nanos..=export.window.end_unix_nanos;
    let mut rows =
        Vec::from_iter((0..table.len() as u32).filter(|row| window.contains(&table.start_unix_nanos()[*row as usize])));
    if let Some(selector) = &export.selector {
        let mut selected = shown(table, &Expansion::new(budget), context, |chunk| {
            selector.select(chunk, &|_| false, budget)
        })?;
        selected.sort_unstable();
        rows.retain(|row| selected.binary_search(&ids(table, *row).0).is_ok());
    }
    rows.sort_unstable_by_key(|row| ids(table, *row));
    let (mut slices, mut taken) = (Vec::<Vec<u32>>::new(), 0);
    for same in rows.chunk_by(|one, other| ids(table, *one) == ids(table, *other)) {
        let bytes: u64 = same
            .iter()
            .map(|row| u64::from(table.span_bytes()[*row as usize]))
            .sum();
        taken += bytes;
        match slices.last_mut() {
            Some(last) if taken <= slice_bytes(budget) => last.extend(same),
            _ => {
                slices.push(same.to_vec());
                taken = bytes;
            }
        }
    }
    Ok(slices)
}

/// `None` if the view shows none of the rows.
fn encode(
    table: &SpanTable,
    mut rows: Vec<u32>,
    export: &Export,
    context: &QueryContext,
    budget: &Budget,
) -> query::Result<Option<EncodedRowGroup>> {
    let spans = Vec::from_iter(rows.iter().map(|row| ids(table, *row)));
    rows.sort_unstable();
    let flat = shown(table, &Expansion::new(budget).only(&rows), context, |chunk| {
        flatten_part(chunk, (None, export.window), Extent::Only(&spans), &|_| false, budget)
    })?;
    let _held = budget.reserve(flat.held_bytes())?;
    let encoded = (!flat.spans.is_empty()).then(|| EncodedRowGroup::new(flat, budget));
    encoded.transpose()
}
