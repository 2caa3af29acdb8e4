//! Rules out split traces by bounds on their pieces, before a join reads their span ids and builds their trees.
//!
//! Each piece adds to its trace's [`Bounds`] when it is located, and one test compares them with the query's [`Demands`]. A new way
//! to rule out traces is a further bound or a further condition of [`Prefilter`], and no further pass.
//!
//! Invariant: bounds only err towards a match, and do not depend on how the spans of a trace are folded.

use model::TraceId;
use model::column::RowValue;
use model::table::Prefix;
use query::budget::Budget;
use query::source::{Chunk, ColumnRead, ColumnRef, ExpectedReads, Reuse};
use query::trace_reader::TraceReader;
use query::{Marks, Prefilter};

use super::{runs_in, runs_in_table};
use crate::chunk::TableChunk;
use crate::chunk::expansion::Expansion;
use crate::chunk::folded::ERROR;
use crate::chunk::joined::Run;
use crate::chunk::row_group::RowGroupChunk;

/// The conditions that a trace has to meet to be worth joining.
pub(crate) struct Demands<'a> {
    pub(crate) prefilter: Prefilter,
    pub(crate) spans_min: usize,
    pub(crate) needs_failure: bool,
    /// The latest start of a trace.
    pub(crate) window_end: u64,
    /// The least duration. It rises while a search for the slowest traces runs.
    pub(crate) nanos_min: &'a dyn Fn() -> u64,
}

/// Bounds on one piece of a trace, or on several together.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Bounds {
    rows: usize,
    /// The conditions of the prefilter that a row meets.
    marks: Marks,
    /// Only known if the query needs a failure.
    has_failure_sign: bool,
    pub(super) extent: Extent,
}

/// No span starts before or ends after these unix nanoseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    start: u64,
    end: u64,
}

impl Default for Extent {
    fn default() -> Self {
        Self {
            start: u64::MAX,
            end: 0,
        }
    }
}

impl Extent {
    pub(super) fn add(&mut self, other: Self) {
        self.start = self.start.min(other.start);
        self.end = self.end.max(other.end);
    }
}

impl Bounds {
    pub(super) fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.marks.add(other.marks);
        self.has_failure_sign |= other.has_failure_sign;
        self.extent.add(other.extent);
    }
}

impl Demands<'_> {
    /// The test of a whole trace's bounds, by the present demands.
    pub(super) fn test(&self) -> impl Fn(&Bounds) -> bool {
        let nanos_min = (self.nanos_min)();
        move |bounds| {
            let nanos_max = bounds.extent.end.saturating_sub(bounds.extent.start);
            bounds.rows >= self.spans_min.max(1)
                && (bounds.has_failure_sign || !self.needs_failure)
                && bounds.extent.start <= self.window_end
                && nanos_max >= nanos_min
                && self.prefilter.accepts(bounds.marks, nanos_max)
        }
    }

    /// Whether [`exact_extents`] can rule out more traces.
    pub(super) fn depend_on_duration(&self) -> bool {
        (self.nanos_min)() > 0 || self.prefilter.tests_duration()
    }

    /// The pieces of the ascending `traces` in a row group. Their extents follow from statistics.
    pub(super) fn pieces_in_row_group(
        &self,
        chunk: &RowGroupChunk,
        traces: &[TraceId],
        budget: &Budget,
    ) -> query::Result<Vec<(Run, Bounds)>> {
        // Every failure begins with a sign on a single span, so the statistics of a row group also hold for the pieces in it. The
        // parts of a span may show a sign only together.
        let all_have_signs = chunk.may_add_to_spans() || chunk.has_folded_parts() || chunk.may_fail_without_status();
        let reads_statuses = self.needs_failure && !all_have_signs && chunk.may_have_failures();
        let mut expected = self.prefilter.expected(chunk);
        expected.traces = true;
        expected.columns.extend(reads_statuses.then_some(ColumnRef::Status));
        chunk.expect(&expected)?;

        let runs = runs_in(chunk, traces)?;
        let statuses = match reads_statuses {
            true => {
                chunk.read_column(ColumnRead::at(&ColumnRef::Status, &rows_of(&runs)).with_reuse(Reuse::Uncached))?
            }
            false => Vec::new(),
        };
        let ordinals = chunk.traces()?.ordinals;
        let starts = chunk.trace_starts()?.unwrap_or_default();
        let longest = chunk.longest_trace_nanos().unwrap_or(u64::MAX);
        let mut pieces = self.marked(chunk, runs, budget)?;
        for (run, bounds) in &mut pieces {
            let is_error = |row| RowValue::at(&statuses, row).int() == ERROR;
            bounds.has_failure_sign = all_have_signs || (reads_statuses && run.rows.clone().any(is_error));
            bounds.extent = match starts.get(ordinals[run.rows.start as usize] as usize) {
                Some(&start @ 1..) => Extent {
                    start,
                    end: start.saturating_add(longest),
                },
                _ => Extent {
                    start: 0,
                    end: u64::MAX,
                },
            };
        }
        Ok(pieces)
    }

    /// The pieces of the ascending `traces` in a live table. Their extents are exact.
    pub(super) fn pieces_in_table(
        &self,
        table: Prefix<'_>,
        traces: &[TraceId],
        budget: &Budget,
    ) -> query::Result<Vec<(Run, Bounds)>> {
        if !traces.iter().any(|trace| table.find_trace(trace).is_some()) {
            return Ok(Vec::new());
        }
        let expansion = Expansion::new(budget);
        let chunk = TableChunk::from(table).expanding_into(&expansion);
        let mut has_sign = vec![false; table.traces().len()];
        if self.needs_failure {
            for ordinal in TraceReader::new(&chunk, budget).traces_with_failure_signs()? {
                has_sign[ordinal as usize] = true;
            }
        }
        let runs = runs_in_table(table.traces(), table.trace(), traces);
        let extents = exact_extents(&chunk, &runs)?;
        let mut pieces = self.marked(&chunk, runs, budget)?;
        for ((run, bounds), extent) in pieces.iter_mut().zip(extents) {
            bounds.has_failure_sign = has_sign[table.trace()[run.rows.start as usize] as usize];
            bounds.extent = extent;
        }
        Ok(pieces)
    }

    /// The runs with their rows and marks.
    fn marked(&self, chunk: &dyn Chunk, runs: Vec<Run>, budget: &Budget) -> query::Result<Vec<(Run, Bounds)>> {
        let ranges = Vec::from_iter(runs.iter().map(|run| run.rows.clone()));
        let marks = self.prefilter.marks(chunk, &ranges, budget)?;
        let pieces = runs.into_iter().zip(marks).map(|(run, marks)| {
            let rows = run.rows.len();
            (
                run,
                Bounds {
                    rows,
                    marks,
                    ..Bounds::default()
                },
            )
        });
        Ok(pieces.collect())
    }
}

/// The extent of each run, from the times of its spans.
pub(super) fn exact_extents(chunk: &dyn Chunk, runs: &[Run]) -> query::Result<Vec<Extent>> {
    let rows = rows_of(runs);
    let starts = chunk.read_column(ColumnRead::at(&ColumnRef::Start, &rows))?;
    let durations = chunk.read_column(ColumnRead::at(&ColumnRef::Duration, &rows))?;
    let parts = chunk.read_column(ColumnRead::all(&ColumnRef::Unfinished))?;
    let extent_of = |run: &Run| {
        let mut extent = Extent::default();
        for row in run.rows.clone() {
            let start = RowValue::at(&starts, row).int().cast_unsigned();
            let end = match RowValue::at(&parts, row) {
                RowValue::Absent => start.saturating_add_signed(RowValue::at(&durations, row).int().max(0)),
                // A part may be of a span that is still running.
                _ => u64::MAX,
            };
            extent.add(Extent { start, end });
        }
        extent
    };
    Ok(runs.iter().map(extent_of).collect())
}

/// The columns that [`exact_extents`] reads.
pub(super) fn expected_times() -> ExpectedReads {
    ExpectedReads {
        columns: vec![ColumnRef::Start, ColumnRef::Duration],
        ..ExpectedReads::default()
    }
}

pub(super) fn rows_of(runs: &[Run]) -> Vec<u32> {
    runs.iter().flat_map(|run| run.rows.clone()).collect()
}
