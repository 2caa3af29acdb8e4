//! A range of rows of a span table that arrived together.

use model::SpanTable;

use crate::histogram::seconds;
use crate::label_sets::Now;
use crate::series::Exemplar;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Slice<'t> {
    pub(crate) table: &'t SpanTable,
    pub(crate) start: u32,
    pub(crate) end: u32,
    /// The inclusive range of end times in which a span is counted, in nanoseconds since 1970.
    pub(crate) timely_ends: (u64, u64),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    /// The duration; 0 if the span ended before it started.
    pub(crate) nanos: u64,
    /// Whether it ended neither too long ago nor in the future.
    pub(crate) is_timely: bool,
}

impl<'t> Slice<'t> {
    /// This slice's rows of a dense column.
    #[inline]
    pub(crate) fn rows_of<T>(&self, column: &'t [T]) -> &'t [T] {
        column.get(self.start as usize..self.end as usize).unwrap_or_default()
    }

    /// Spans that ended too long ago or in the future.
    pub(crate) fn late_spans(&self) -> u64 {
        let (first, last) = self.timely_ends;
        // Fast path: every end lies between the table's earliest start and its latest end.
        if first <= self.table.min_start_unix_nanos() && self.table.max_end_unix_nanos() <= last {
            return 0;
        }
        let rows = self.start as usize..self.end as usize;
        let late = rows.filter(|row| self.timing(*row).is_some_and(|timing| !timing.is_timely));
        late.count() as u64
    }

    /// The number of rows that are parts of spans.
    pub(crate) fn unfinished_spans(&self) -> u64 {
        let before = |end: u32| self.table.unfinished_rows().partition_point(|row| *row < end);
        (before(self.end) - before(self.start)) as u64
    }

    /// `None` for a part of a span.
    #[inline]
    pub(crate) fn timing(&self, row: usize) -> Option<Timing> {
        let (first, last) = self.timely_ends;
        let nanos = u64::try_from(*self.table.duration_nanos().get(row)?).unwrap_or(0);
        if nanos == 0 && self.table.completion(row as u32).is_part() {
            return None;
        }
        let start = *self.table.start_unix_nanos().get(row)?;
        Some(Timing {
            nanos,
            is_timely: (first..=last).contains(&start.saturating_add(nanos)),
        })
    }

    /// The exemplar for a row: its trace id and duration.
    pub(crate) fn exemplar(&self, row: u32, now: Now) -> Option<Exemplar> {
        let trace = *self.table.trace().get(row as usize)?;
        Some(Exemplar {
            trace_id: *self.table.traces().get(trace as usize)?,
            value: seconds(self.timing(row as usize)?.nanos),
            at_ms: now.unix_ms,
        })
    }
}
