//! A merge with two results: the traces that other blocks share go into a small block of their own, the *seam*.
//!
//! Invariants:
//! - Each trace is in one of the results, and nothing of it is in the other: no listed value, key, resource or name.
//! - The summary of each result counts its own rows.

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::Range;

use model::TraceId;

use super::{Merge, MergeOptions, begin, schema_for};
use crate::error::Result;
use crate::reader::Block;
use crate::rewrite::CopyingWriter;
use crate::rows::SpanRows;
use crate::summary::Counting;
use crate::writer::BlockSummary;

/// The traces that go into the seam.
#[derive(Debug, Clone, Default)]
pub struct Separation {
    /// Ascending.
    pub traces: Vec<TraceId>,
    /// A trace with a span that starts before this time stays in the main block.
    pub from_unix_nanos: u64,
}

/// A result of [`merge_separating`].
#[derive(Debug)]
pub struct SeparatedSeam<W> {
    pub sink: W,
    pub summary: BlockSummary,
    /// The traces of the [`Separation`] that it holds.
    pub traces: BTreeSet<TraceId>,
}

/// The trace of some rows, and the position of their source.
type Run = (TraceId, usize, Range<u32>);

pub(super) struct Seam<'a, W: Write + Send> {
    separation: &'a Separation,
    staying: BTreeSet<TraceId>,
    moved: BTreeSet<TraceId>,
    pub(super) writer: CopyingWriter<W>,
    pub(super) has_main_rows: bool,
}

/// [`super::merge_recounting`] into a main block and a seam, either of which may be without spans. `sinks` gives an empty sink for each.
/// The merge is repeated with new sinks if a whole column has left the main block.
pub async fn merge_separating<W: Write + Send>(
    inputs: &[Block],
    sinks: impl FnMut() -> std::io::Result<[W; 2]>,
    separation: &Separation,
    options: MergeOptions,
) -> Result<[SeparatedSeam<W>; 2]> {
    Merge::new(inputs, options).separating(sinks, separation).await
}

impl Merge<'_> {
    /// See [`merge_separating`].
    pub async fn separating<W: Write + Send>(
        mut self,
        mut sinks: impl FnMut() -> std::io::Result<[W; 2]>,
        separation: &Separation,
    ) -> Result<[SeparatedSeam<W>; 2]> {
        let inputs = self.inputs;
        let mut narrower = None;
        loop {
            let [main, seam] = sinks()?;
            let schema = narrower
                .unwrap_or_else(|| schema_for(inputs))
                .in_order(self.column_order);
            let mut main = begin(inputs, main, schema, Counting::Rows).await?;
            let mut seam = Seam {
                separation,
                staying: BTreeSet::new(),
                moved: BTreeSet::new(),
                writer: CopyingWriter::new(seam, &inputs[0], self.column_order),
                has_main_rows: false,
            };
            self.write_rows(&mut main, Some(&mut seam)).await?;
            narrower = main.narrower_schema();
            if seam.has_main_rows && narrower.is_some() {
                continue;
            }
            let mut writer = seam.writer.into_writer()?;
            writer.note_folded_parts(inputs.iter().any(|input| input.index().has_folded_parts()));
            let results = [(main.finish()?, seam.staying), (writer.finish()?, seam.moved)];
            return Ok(results.map(|((sink, summary), traces)| SeparatedSeam { sink, summary, traces }));
        }
    }
}

impl<W: Write + Send> Seam<'_, W> {
    /// The rows of a batch that go into the seam, ascending by trace.
    pub(super) fn runs_in(&mut self, batch: &[SpanRows]) -> Vec<Run> {
        let Separation {
            traces,
            from_unix_nanos,
        } = self.separation;
        let mut runs = Vec::new();
        for (at, source) in batch.iter().enumerate() {
            let shared = source.runs().filter(|(trace, _)| traces.binary_search(trace).is_ok());
            runs.extend(shared.map(|(trace, rows)| (trace, at, rows)));
        }
        runs.sort_by_key(|run| run.0);
        let is_recent = |(_, at, rows): &Run| {
            rows.clone()
                .all(|row| batch[*at].start[row as usize] >= *from_unix_nanos)
        };
        self.staying
            .extend(runs.iter().filter(|run| !is_recent(run)).map(|run| run.0));
        runs.retain(|run| !self.staying.contains(&run.0));
        self.moved.extend(runs.iter().map(|run| run.0));
        runs
    }
}
