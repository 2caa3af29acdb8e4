//! A merge with two results: the traces that other blocks share go into a small block of their own, the *seam*.
//!
//! Invariants:
//! - Each trace is in one of the results, and nothing of it is in the other: no listed value, key, resource or name.
//! - The summary of each result counts its own rows. All model calls go to the main block, unless every trace has moved. A trace stays
//!   there if they would otherwise name a service that none of its rows has.

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashMap;
use model::TraceId;

use super::{Merge, MergeOptions, begin, schema_for};
use crate::error::Result;
use crate::order::{Layout, NONE, bases};
use crate::reader::Block;
use crate::rewrite::CopyingWriter;
use crate::rows::{RowsView, SpanRows};
use crate::section::service_name;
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
pub struct Separated<W> {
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
    /// The services with model calls and no row in the main block, each with one of its traces in the seam.
    absent_from_main: HashMap<Arc<[u8]>, Option<TraceId>>,
    has_main_rows: bool,
}

/// [`super::merge_recounting`] into a main block and a seam, either of which may be without spans. `sinks` gives an empty sink for each.
/// The merge is repeated with new sinks if a service with model calls or a whole column has left the main block.
pub async fn merge_separating<W: Write + Send>(
    inputs: &[Block],
    sinks: impl FnMut() -> std::io::Result<[W; 2]>,
    separation: &Separation,
    options: MergeOptions,
) -> Result<[Separated<W>; 2]> {
    Merge::new(inputs, options).separating(sinks, separation).await
}

impl Merge<'_> {
    /// See [`merge_separating`].
    pub async fn separating<W: Write + Send>(
        mut self,
        mut sinks: impl FnMut() -> std::io::Result<[W; 2]>,
        separation: &Separation,
    ) -> Result<[Separated<W>; 2]> {
        let inputs = self.inputs;
        let mut narrower = None;
        let mut staying = BTreeSet::new();
        loop {
            let [main, seam] = sinks()?;
            let schema = narrower
                .unwrap_or_else(|| schema_for(inputs))
                .in_order(self.column_order);
            let (mut main, summary) = begin(inputs, main, schema, Counting::Rows).await?;
            let mut seam = Seam {
                separation,
                staying,
                moved: BTreeSet::new(),
                writer: CopyingWriter::new(seam, &inputs[0], self.column_order),
                absent_from_main: summary
                    .calling_services()
                    .into_iter()
                    .map(|name| (name, None))
                    .collect(),
                has_main_rows: false,
            };
            self.write_rows(&mut main, Some(&mut seam)).await?;
            let witnesses = Vec::from_iter(seam.absent_from_main.into_values().flatten());
            narrower = main.narrower_schema();
            if seam.has_main_rows && (narrower.is_some() || !witnesses.is_empty()) {
                staying = seam.staying;
                staying.extend(witnesses);
                continue;
            }
            let mut writer = seam.writer.into_writer()?;
            writer.note_folded_parts(inputs.iter().any(|input| input.index().has_folded_parts()));
            match seam.has_main_rows || inputs.iter().all(|input| input.index().totals().spans == 0) {
                true => main.set_summaries(summary),
                false => writer.set_summaries(summary),
            }
            let results = [(main.finish()?, seam.staying), (writer.finish()?, seam.moved)];
            return Ok(results.map(|((sink, summary), traces)| Separated { sink, summary, traces }));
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

    /// Notes which result each service of a batch goes to. The rows in `replaced` go to neither.
    pub(super) fn note_services(
        &mut self,
        sources: &[RowsView<'_>],
        layout: &Layout,
        replaced: &[u32],
        stays: &dyn Fn(&TraceId) -> bool,
    ) -> Result<()> {
        self.has_main_rows |= layout.rows() > 0;
        for (source, base) in sources.iter().zip(bases(sources)) {
            if self.absent_from_main.is_empty() {
                break;
            }
            let mut is_seen = vec![[false; 2]; source.resources.len()];
            for (row, number) in (0..source.len()).zip(base..) {
                let (resource, trace) = (source.resource[row] as usize, source.traces[source.trace[row] as usize]);
                let is_written = layout.position[number as usize] != NONE;
                let is_kept = is_written || (!stays(&trace) && replaced.binary_search(&number).is_err());
                if is_kept
                    && !std::mem::replace(&mut is_seen[resource][usize::from(is_written)], true)
                    && let Some(service) = service_name(source.resources.get(resource))?
                {
                    if is_written {
                        self.absent_from_main.remove(service);
                    } else if let Some(witness) = self.absent_from_main.get_mut(service) {
                        witness.get_or_insert(trace);
                    }
                }
            }
        }
        Ok(())
    }
}
