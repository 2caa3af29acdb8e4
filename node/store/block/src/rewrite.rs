//! Rewrites a block without some of its traces, for thinning and erasure.
//!
//! Kept spans are copied into a new table, as if they had just been received, and the columns are chosen from them. No
//! dictionary, resource, filter or statistic therefore retains data of a removed span. Only the summary is copied,
//! without the span names that no kept span has: a later erasure finds blocks by their spans, and would miss such a name.
//!
//! Memory: one decoded row group of the input, and one of the result.

use std::io::Write;

use hashbrown::HashSet;
use model::{SpanTable, TenantId, TraceId};
use seeded_bugs::SeededBug;

use crate::error::Result;
use crate::format::{ROW_GROUP_ROWS, ROW_GROUP_TEXT_BYTES};
use crate::reader::{Block, Columns, RowGroup};
use crate::rows::RowsView;
use crate::schema::{BlockStats, Schema};
use crate::summary::{Operation, Summaries, service_of};
use crate::writer::{BlockSummary, BlockWriter};

/// Writes the traces of `input` that `keeps` accepts, and a summary of all its spans, to `sink`. The section has no rows if none is
/// kept.
///
/// Errors and cancellation: the same as for [`crate::merge()`].
pub async fn rewrite<W: Write + Send>(
    input: &Block,
    keeps: &(dyn Fn(&TraceId) -> bool + Sync),
    sink: W,
) -> Result<(W, BlockSummary)> {
    rewrite_forgetting(input, keeps, &|_| false, sink).await
}

/// [`rewrite`] with a summary that no longer names the services that `forgets` accepts.
pub async fn rewrite_forgetting<W: Write + Send>(
    input: &Block,
    keeps: &(dyn Fn(&TraceId) -> bool + Sync),
    forgets: &(dyn Fn(&[u8]) -> bool + Sync),
    sink: W,
) -> Result<(W, BlockSummary)> {
    let tenant = input.index().tenant();
    let mut summaries = Summaries::of_block(input).await?;
    let mut unseen = summaries.operations();
    let mut output = Output::Waiting(sink);
    let mut table = SpanTable::new();
    let mut last = None;
    for group in 0..input.index().fences().len() {
        if !input.trace_ids(group).await?.iter().any(keeps) {
            continue;
        }
        let spans = input.read_row_group(group, Columns::All, RowGroup::all_spans).await?;
        let (mut rows, mut end) = (Vec::new(), 0);
        let mut is_over_byte_limit = table.heap_bytes() as u64 > ROW_GROUP_TEXT_BYTES / 2;
        for run in spans.trace.chunk_by(|a, b| a == b) {
            let start = end;
            end += run.len() as u32;
            let trace = spans.trace_id(start);
            if !keeps(&trace) {
                continue;
            }
            // The pieces of a trace that fills several row groups have to be appended together.
            let is_next_trace = last.replace(trace).is_some_and(|last| last != trace);
            if is_next_trace && (is_over_byte_limit || table.len() + rows.len() + run.len() > ROW_GROUP_ROWS as usize) {
                spans.append_rows_to(rows.drain(..), &mut table)?;
                remove_operations(&mut unseen, &table)?;
                output = Output::Writing(output.append(tenant, &table)?);
                (table, is_over_byte_limit) = (SpanTable::new(), false);
            }
            rows.extend(start..end);
        }
        spans.append_rows_to(rows.into_iter(), &mut table)?;
    }
    remove_operations(&mut unseen, &table)?;
    summaries.forget(&unseen, forgets);
    if seeded_bugs::is(SeededBug::ThinWithoutSummary) {
        summaries = Summaries::of_rows(&[RowsView::of_table(&table)], &[], &mut Default::default())?;
    }
    let mut writer = output.append(tenant, &table)?;
    writer.set_summaries(summaries);
    writer.note_folded_parts(input.index().has_folded_parts());
    writer.finish()
}

/// Removes the operations that a span of `table` has.
fn remove_operations(operations: &mut HashSet<Operation>, table: &SpanTable) -> Result<()> {
    let pairs: HashSet<(u32, u32)> = table
        .resource()
        .iter()
        .copied()
        .zip(table.name().iter().copied())
        .collect();
    for (resource, name) in pairs {
        let operation: Operation = (
            service_of(table.resources().get(resource))?,
            table.names().get(name).into(),
        );
        operations.remove(&operation);
    }
    Ok(())
}

/// The writer is created with the first row group, from which it chooses the columns. That is a fair sample, because
/// trace ids are random.
enum Output<W: Write + Send> {
    Waiting(W),
    Writing(Box<BlockWriter<W>>),
}

impl<W: Write + Send> Output<W> {
    fn append(self, tenant: &TenantId, table: &SpanTable) -> Result<Box<BlockWriter<W>>> {
        let rows = [RowsView::of_table(table)];
        let mut writer = match self {
            Self::Writing(writer) => writer,
            Self::Waiting(sink) => {
                let mut stats = BlockStats::default();
                stats.add_table(table);
                let mut writer = Box::new(BlockWriter::new(sink, Schema::choose(&stats))?);
                writer.begin(tenant, Summaries::default());
                writer
            }
        };
        writer.append(&rows)?;
        Ok(writer)
    }
}
