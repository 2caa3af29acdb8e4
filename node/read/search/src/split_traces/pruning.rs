//! Rules out split traces by a few columns of their pieces, before a join reads their span ids and builds their trees.

use model::TraceId;
use model::column::Cell;
use model::table::Prefix;
use query::budget::Budget;
use query::source::{Chunk, ColumnRead, ColumnRef, Expected, Reuse};
use query::trace_reader::TraceReader;
use shard::head::LiveTable;

use super::{Found, Groups, Joiner, runs_in_table};
use crate::chunk::TableChunk;
use crate::chunk::expansion::Expansion;
use crate::chunk::folded::ERROR;
use crate::chunk::joined::Run;
use crate::chunk::row_group::{RowGroupChunk, prefetch_all};
use crate::error::is_unreadable;

impl Joiner<'_> {
    /// Returns those of the ascending `traces` that the query may have a use for, and removes the pieces of the others.
    pub(super) fn prune(&self, traces: &[TraceId], found: &mut Found, groups: &Groups) -> query::Result<Vec<TraceId>> {
        let mut verdicts = vec![true; traces.len()];
        for test in [
            Self::may_start_in_time,
            Self::may_be_long_by_starts,
            Self::may_be_long,
            Self::may_have_failed,
        ] {
            let passes = match test(self, traces, found, groups) {
                // The join reports it.
                Err(error) if is_unreadable(&error) => break,
                other => other?,
            };
            verdicts
                .iter_mut()
                .zip(passes)
                .for_each(|(verdict, passes)| *verdict &= passes);
            found
                .values_mut()
                .for_each(|runs| runs.retain(|run| verdicts[run.trace as usize]));
        }
        Ok(traces
            .iter()
            .zip(verdicts)
            .filter_map(|(trace, may_match)| may_match.then_some(*trace))
            .collect())
    }

    /// For each trace: false only if all its rows start after [`Joiner::window_end`].
    fn may_start_in_time(&self, traces: &[TraceId], found: &Found, groups: &Groups) -> query::Result<Vec<bool>> {
        let has_later_spans =
            stored(found, groups).any(|(chunk, _)| chunk.start_range().end_unix_nanos > self.window_end);
        if !has_later_spans {
            return Ok(vec![true; traces.len()]);
        }
        let mut is_in_time = vec![false; traces.len()];
        for (chunk, runs) in stored(found, groups) {
            for (run, start) in runs.iter().zip(piece_starts(chunk, runs)?) {
                is_in_time[run.trace as usize] |= start <= self.window_end;
            }
        }
        for live in self
            .snapshot
            .chunks()
            .filter(|live| live.extent().min_start_unix_nanos <= self.window_end)
        {
            mark_held(live, traces, &mut is_in_time);
        }
        Ok(is_in_time)
    }

    /// For each trace: false only if [`Joiner::needs_failure`] rules it out. Every failure begins with a sign on a single span, so
    /// the statistics of a row group also hold for the pieces of traces in it.
    fn may_have_failed(&self, traces: &[TraceId], found: &Found, groups: &Groups) -> query::Result<Vec<bool>> {
        if !self.needs_failure {
            return Ok(vec![true; traces.len()]);
        }
        let expected = Expected {
            columns: vec![ColumnRef::Status],
            ..Expected::default()
        };
        let failing = stored(found, groups).filter(|(chunk, _)| chunk.may_have_failures());
        prefetch_all(failing.map(|(chunk, _)| (chunk, Vec::new())), &expected)?;
        let mut has_sign = vec![false; traces.len()];
        for (chunk, runs) in stored(found, groups) {
            // The parts of a span may show a sign only together.
            let has_parts = chunk.may_add_to_spans() || chunk.has_folded_parts();
            if has_parts || chunk.may_fail_without_status() {
                runs.iter().for_each(|run| has_sign[run.trace as usize] = true);
            } else if chunk.may_have_failures() {
                let statuses = chunk
                    .read_column(ColumnRead::at(&ColumnRef::Status, &rows_of(runs)).with_reuse(Reuse::Uncached))?;
                for run in runs {
                    has_sign[run.trace as usize] |= run.rows.clone().any(|row| Cell::at(&statuses, row).int() == ERROR);
                }
            }
        }
        // A borrowed table must not wait for a CPU slot.
        let budget = self.fetch_context.budget.without_pause();
        for live in self.snapshot.chunks() {
            live.read(|table| mark_signs(table, traces, &mut has_sign, &budget))?;
        }
        Ok(has_sign)
    }

    /// [`Self::may_be_long`] without a read: no piece lasts longer than the longest trace of its row group.
    fn may_be_long_by_starts(&self, traces: &[TraceId], found: &Found, groups: &Groups) -> query::Result<Vec<bool>> {
        let nanos_min @ 1.. = (self.nanos_min)() else {
            return Ok(vec![true; traces.len()]);
        };
        let mut extents = self.live_extents(traces)?;
        for (chunk, runs) in stored(found, groups) {
            let longest = chunk.longest_trace_nanos().unwrap_or(u64::MAX);
            for (run, start) in runs.iter().zip(piece_starts(chunk, runs)?) {
                let end = if start == 0 {
                    u64::MAX
                } else {
                    start.saturating_add(longest)
                };
                extents[run.trace as usize].include(start, end);
            }
        }
        Ok(extents.iter().map(|extent| extent.nanos() >= nanos_min).collect())
    }

    /// For each trace: false only if its rows together last less than [`Joiner::nanos_min`].
    fn may_be_long(&self, traces: &[TraceId], found: &Found, groups: &Groups) -> query::Result<Vec<bool>> {
        let nanos_min @ 1.. = (self.nanos_min)() else {
            return Ok(vec![true; traces.len()]);
        };
        let expected = Expected {
            columns: vec![ColumnRef::Start, ColumnRef::Duration],
            ..Expected::default()
        };
        prefetch_all(
            stored(found, groups).map(|(chunk, runs)| (chunk, rows_of(runs))),
            &expected,
        )?;
        let mut extents = self.live_extents(traces)?;
        for (chunk, runs) in stored(found, groups) {
            include_spans(&mut extents, chunk, runs)?;
        }
        Ok(extents.iter().map(|extent| extent.nanos() >= nanos_min).collect())
    }

    /// For each trace: the extent of its live spans.
    fn live_extents(&self, traces: &[TraceId]) -> query::Result<Vec<Extent>> {
        let mut extents = vec![Extent::EMPTY; traces.len()];
        for live in self.snapshot.chunks() {
            live.read(|table| {
                let runs = runs_in_table(table.traces(), table.trace(), traces);
                include_spans(&mut extents, &TableChunk::from(table), &runs)
            })?;
        }
        Ok(extents)
    }
}

/// The first start and the last end of some spans, in unix nanoseconds.
#[derive(Clone, Copy)]
struct Extent {
    start: u64,
    end: u64,
}

impl Extent {
    const EMPTY: Self = Self {
        start: u64::MAX,
        end: 0,
    };

    fn include(&mut self, start: u64, end: u64) {
        self.start = self.start.min(start);
        self.end = self.end.max(end);
    }

    fn nanos(self) -> u64 {
        self.end.saturating_sub(self.start)
    }
}

/// Widens the extent of each run's trace by its spans.
fn include_spans(extents: &mut [Extent], chunk: &dyn Chunk, runs: &[Run]) -> query::Result<()> {
    let rows = rows_of(runs);
    let starts = chunk.read_column(ColumnRead::at(&ColumnRef::Start, &rows))?;
    let durations = chunk.read_column(ColumnRead::at(&ColumnRef::Duration, &rows))?;
    let parts = chunk.read_column(ColumnRead::all(&ColumnRef::Unfinished))?;
    for (trace, row) in runs.iter().flat_map(|run| run.rows.clone().map(|row| (run.trace, row))) {
        let start = Cell::at(&starts, row).int().cast_unsigned();
        let end = match Cell::at(&parts, row) {
            Cell::Absent => start.saturating_add_signed(Cell::at(&durations, row).int().max(0)),
            // A part may be of a span that is still running.
            _ => u64::MAX,
        };
        extents[trace as usize].include(start, end);
    }
    Ok(())
}

/// The earliest start of each run's spans; 0 if it is unknown.
fn piece_starts(chunk: &RowGroupChunk, runs: &[Run]) -> query::Result<Vec<u64>> {
    let ordinals = chunk.traces()?.ordinals;
    let starts = chunk.trace_starts()?.unwrap_or_default();
    let start_of = |run: &Run| starts.get(*ordinals.get(run.rows.start as usize)? as usize).copied();
    Ok(runs.iter().map(|run| start_of(run).unwrap_or(0)).collect())
}

/// The row groups that hold pieces, with those pieces.
fn stored<'a>(found: &'a Found, groups: &'a Groups) -> impl Iterator<Item = (&'a RowGroupChunk, &'a [Run])> {
    let with_pieces = found.iter().filter(|(_, runs)| !runs.is_empty());
    with_pieces.filter_map(|(group, runs)| Some((groups.open.get(group.as_ref()?)?, runs.as_slice())))
}

/// Sets the mark of each trace that has a span in this table.
fn mark_held(live: &LiveTable, traces: &[TraceId], marks: &mut [bool]) {
    live.read(|table| {
        for (trace, mark) in traces.iter().zip(marks) {
            *mark |= table.find_trace(trace).is_some();
        }
    });
}

fn rows_of(runs: &[Run]) -> Vec<u32> {
    runs.iter().flat_map(|run| run.rows.clone()).collect()
}

/// Marks those of the ascending `traces` that have a sign of a failure in a live table.
fn mark_signs(table: Prefix<'_>, traces: &[TraceId], marks: &mut [bool], budget: &Budget) -> query::Result<()> {
    let is_undecided = |(trace, is_marked): (&TraceId, &bool)| !is_marked && table.find_trace(trace).is_some();
    if !traces.iter().zip(&*marks).any(is_undecided) {
        return Ok(());
    }
    let expansion = Expansion::new(budget);
    let chunk = TableChunk::from(table).expanding_into(&expansion);
    for ordinal in TraceReader::new(&chunk, budget).traces_with_failure_signs()? {
        if let Ok(at) = traces.binary_search(&table.traces()[ordinal as usize]) {
            marks[at] = true;
        }
    }
    Ok(())
}
