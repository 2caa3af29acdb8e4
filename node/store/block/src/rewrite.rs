//! Rewrites a block without some of its traces, for thinning and erasure.
//!
//! Kept spans are copied into a new table, as if they had just been received, and the columns are chosen from them. No
//! dictionary, resource, filter or statistic therefore retains data of a removed span. Only thinning copies the summary,
//! without the span names that no kept span has: a later erasure finds blocks by their spans, and would miss such a name.
//!
//! Memory: one decoded [slice](crate::reader::slices) of the input, and one row group of the result.

use std::io::Write;
use std::ops::Range;

use counts::TenantRules;
use model::{SpanTable, TenantId, TraceId};
use seeded_bugs::SeededBug;

use crate::column_order::ColumnOrder;
use crate::error::Result;
use crate::format::{ROW_BYTES_MAX, ROW_GROUP_ROWS, ROW_GROUP_TEXT_BYTES};
use crate::reader::slices::SLICE_EXCESS_BYTES;
use crate::reader::{Block, Columns, RowGroup};
use crate::rows::{RowsView, SpanRows};
use crate::schema::{BlockStats, Schema};
use crate::summary::SpanSummaries;
use crate::writer::{BlockSummary, BlockWriter};

/// Writes the traces of `input` that `keeps` accepts, and a summary of all its spans, to `sink`. The section has no rows if none is
/// kept. `input` must not be thinned yet, because counts of other rules are made again from its rows.
///
/// Errors and cancellation: the same as for [`crate::merge()`].
pub async fn rewrite<W: Write + Send>(
    input: &Block,
    keeps: &(dyn Fn(&TraceId) -> bool + Sync),
    sink: W,
) -> Result<(W, BlockSummary)> {
    let mut summaries = SpanSummaries::of_block(input).await?;
    Box::pin(summaries.recount_if_outdated(input)).await?;
    copy_inheriting(input, keeps, summaries, sink).await
}

/// [`rewrite`] for a block that is thinned already. Its summary no longer names the services that `forgets` accepts.
pub async fn rewrite_forgetting<W: Write + Send>(
    input: &Block,
    keeps: &(dyn Fn(&TraceId) -> bool + Sync),
    forgets: &(dyn Fn(&[u8]) -> bool + Sync),
    sink: W,
) -> Result<(W, BlockSummary)> {
    let mut summaries = SpanSummaries::of_block(input).await?;
    summaries.forget_services(forgets);
    copy_inheriting(input, keeps, summaries, sink).await
}

async fn copy_inheriting<W: Write + Send>(
    input: &Block,
    keeps: &(dyn Fn(&TraceId) -> bool + Sync),
    summaries: SpanSummaries,
    sink: W,
) -> Result<(W, BlockSummary)> {
    let mut writer = copy_kept(input, keeps, sink).await?;
    if !seeded_bugs::is(SeededBug::ThinWithoutSummary) {
        writer.inherit(summaries);
    }
    writer.finish()
}

/// [`rewrite`] for a block that is not thinned. The summary counts only the kept spans.
pub async fn rewrite_recounting<W: Write + Send>(
    input: &Block,
    keeps: &(dyn Fn(&TraceId) -> bool + Sync),
    sink: W,
) -> Result<(W, BlockSummary)> {
    copy_kept(input, keeps, sink).await?.finish()
}

async fn copy_kept<W: Write + Send>(
    input: &Block,
    keeps: &(dyn Fn(&TraceId) -> bool + Sync),
    sink: W,
) -> Result<BlockWriter<W>> {
    let mut output = CopyingWriter::new(sink, input, input.index().schema().order);
    for group in 0..input.index().fences().len() {
        if group == input.index().sample_groups().end {
            output.end_sample()?;
        }
        if !input.trace_ids(group).await?.iter().any(keeps) {
            continue;
        }
        let whole = |rows: &RowGroup| rows.verify().map(|()| rows.clone());
        let group = input.read_row_group(group, Columns::All, whole).await?;
        for rows in group.slices()? {
            let spans = group.spans(rows)?;
            let runs: Vec<_> = spans.runs().filter(|(trace, _)| keeps(trace)).collect();
            output.append(
                std::slice::from_ref(&spans),
                runs.into_iter().map(|(trace, rows)| (trace, 0, rows)),
            )?;
        }
    }
    let mut writer = output.into_writer()?;
    writer.note_folded_parts(input.index().has_folded_parts());
    Ok(writer)
}

/// Writes a section of spans that are copied one by one. It chooses the columns from the first row group, which is a fair sample,
/// whether the input is clustered or sorted by random ids.
pub(crate) struct CopyingWriter<W: Write + Send> {
    tenant: TenantId,
    rules: TenantRules,
    column_order: ColumnOrder,
    /// Moves into `writer` with the first row group.
    sink: Option<W>,
    writer: Option<BlockWriter<W>>,
    table: SpanTable,
    last: Option<TraceId>,
}

impl<W: Write + Send> CopyingWriter<W> {
    pub(crate) fn new(sink: W, input: &Block, column_order: ColumnOrder) -> Self {
        Self {
            tenant: input.index().tenant().clone(),
            rules: input.rules.clone(),
            column_order,
            sink: Some(sink),
            writer: None,
            table: SpanTable::new(),
            last: None,
        }
    }

    /// Copies runs of rows, each with its trace and the position of its source. The runs of a trace follow each other.
    pub(crate) fn append(
        &mut self,
        sources: &[SpanRows],
        runs: impl Iterator<Item = (TraceId, usize, Range<u32>)>,
    ) -> Result<()> {
        let (mut waiting, mut count) = (vec![Vec::new(); sources.len()], self.table.len());
        let bytes_max = (count as u64 * ROW_BYTES_MAX + SLICE_EXCESS_BYTES / 2).min(ROW_GROUP_TEXT_BYTES / 2);
        let mut is_over_byte_limit = self.table.heap_bytes() as u64 > bytes_max;
        for (trace, source, rows) in runs {
            // The pieces of a trace have to be written together.
            let is_next_trace = self.last.replace(trace).is_some_and(|last| last != trace);
            if is_next_trace && (is_over_byte_limit || count + rows.len() > ROW_GROUP_ROWS as usize) {
                self.copy(sources, &mut waiting)?;
                self.writer = Some(self.write_table()?);
                (count, is_over_byte_limit) = (0, false);
            }
            count += rows.len();
            waiting[source].extend(rows);
        }
        self.copy(sources, &mut waiting)
    }

    /// See [`BlockWriter::end_sample`].
    fn end_sample(&mut self) -> Result<()> {
        if !self.table.is_empty() {
            let mut writer = self.write_table()?;
            writer.end_sample();
            self.writer = Some(writer);
        }
        Ok(())
    }

    fn copy(&mut self, sources: &[SpanRows], rows: &mut [Vec<u32>]) -> Result<()> {
        let mut wanted = sources.iter().zip(rows).filter(|(_, rows)| !rows.is_empty());
        wanted.try_for_each(|(source, rows)| source.append_rows_to(rows.drain(..), &mut self.table))
    }

    fn write_table(&mut self) -> Result<BlockWriter<W>> {
        let table = std::mem::replace(&mut self.table, SpanTable::new());
        let mut writer = match self.sink.take() {
            None => self.writer.take().expect("the sink has moved into the writer"),
            Some(sink) => {
                let mut stats = BlockStats::default();
                stats.add_table(&table);
                let schema = Schema::choose(&stats).in_order(self.column_order);
                let mut writer = BlockWriter::new(sink, schema)?.with_rules(self.rules.clone());
                writer.begin(&self.tenant);
                writer
            }
        };
        writer.append(&[RowsView::of_table(&table)])?;
        Ok(writer)
    }

    /// The writer with all rows, which inherits no summary.
    pub(crate) fn into_writer(mut self) -> Result<BlockWriter<W>> {
        self.write_table()
    }
}
