//! Divides the range of an instant query into whole cells, which summaries count, and its edges, which are scanned. Pure.

use query::budget::Limits;
use query::metrics::{Intervals, MetricsPlan};
use query::reason::{Code, Reason};
use query::source::TimeRange;

use crate::snapshot::{Snapshot, rfc3339};

/// An edge whose blocks have more spans is not scanned, because that would take seconds.
const EDGE_SPANS_MAX: u64 = 50_000_000;

#[derive(Debug, PartialEq, Eq)]
pub struct Division {
    /// `None` if no cell is left for summaries.
    pub summed: Option<Intervals>,
    pub edges: Vec<TimeRange>,
    /// The range that is counted, if an edge cannot be scanned and its cell counts whole.
    pub widened: Option<TimeRange>,
}

impl Division {
    /// The intervals of a range query must be whole cells.
    pub(super) fn of(snapshot: &Snapshot, plan: &MetricsPlan, limits: &Limits) -> Self {
        let intervals = plan.intervals();
        if !intervals.is_instant() {
            return Self {
                summed: Some(intervals),
                edges: Vec::new(),
                widened: None,
            };
        }
        let can_scan = |edge| {
            let spans: u64 = snapshot.blocks_in(edge).map(|record| record.spans).sum();
            snapshot.thinned_until(edge).is_none() && spans <= EDGE_SPANS_MAX.min(limits.spans_max / 4)
        };
        Self::of_range(intervals.window(), plan.cell_nanos(), plan.since_unix_nanos(), can_scan)
    }

    /// Cells are right-closed, so the first nanosecond of a range that begins with a cell is an edge too. An edge that cannot
    /// be scanned counts as its whole cell, or not at all if that cell has times before `since_unix_nanos`.
    pub fn of_range(
        asked: TimeRange,
        cell_nanos: u64,
        since_unix_nanos: u64,
        can_scan: impl Fn(TimeRange) -> bool,
    ) -> Self {
        let range = |start_unix_nanos, end_unix_nanos| TimeRange {
            start_unix_nanos,
            end_unix_nanos,
        };
        let (start, end) = (asked.start_unix_nanos, asked.end_unix_nanos);
        let down = |nanos: u64| nanos - nanos % cell_nanos;
        let up = |nanos: u64| nanos.checked_next_multiple_of(cell_nanos).unwrap_or(down(nanos));
        let (mut first, mut last, mut edges, mut counted) = (up(start), down(end), Vec::new(), asked);
        let is_first_cell_expired = down(start).saturating_add(1) < since_unix_nanos;
        if first > last {
            match can_scan(asked) {
                true => edges.push(asked),
                false if is_first_cell_expired => counted = range(end, end),
                false => (first, last, counted) = (last, first, range(last, first)),
            }
        } else {
            match can_scan(range(start, first)) {
                true => edges.push(range(start, first)),
                false if is_first_cell_expired => counted.start_unix_nanos = first,
                false => (first, counted.start_unix_nanos) = (down(start), down(start)),
            }
            if last < end {
                match can_scan(range(last + 1, end)) {
                    true => edges.push(range(last + 1, end)),
                    false => (last, counted.end_unix_nanos) = (up(end), up(end)),
                }
            }
        }
        Self {
            summed: (first < last).then(|| Intervals::over(range(first + 1, last))),
            edges,
            widened: (counted != asked).then_some(counted),
        }
    }

    pub(super) fn note(&self) -> Option<Reason> {
        let [start, end] = [self.widened?.start_unix_nanos, self.widened?.end_unix_nanos].map(rfc3339);
        Some(Code::Summarised.because(format!(
            "an end of the range is thinned or too large to scan, so spans are counted from {start} to {end}"
        )))
    }
}
