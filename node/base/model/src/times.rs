//! Time ranges of spans: which query windows a span belongs to, and the times of many spans as a few intervals.
//!
//! One span with a wrong clock, or one that lasts for weeks, must not make its whole block appear to cover that time.
//! So stored spans are described by several intervals instead of one, and only a bounded part of a span's duration
//! counts.

/// Queries join the parts of a trace that lie at most this far apart.
pub const JOINED_WITHIN_NANOS: u64 = 3_600 * 1_000_000_000;
/// A span matches query windows at its start and during this much time before its end.
pub const SPAN_REACH_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

/// The maximum number of intervals in a [`TimeCoverage`]: one for the bulk of a flush, and a few for outliers.
const INTERVALS_MAX: usize = 8;
/// Intervals with a shorter gap between them are merged.
const GAP_NANOS: u64 = 60 * 1_000_000_000;

/// The times at which one span matches a query window: all of its duration, or its start and its last day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpanTimes {
    start: u64,
    recent: u64,
    end: u64,
}

impl SpanTimes {
    /// The times of a span from `start` to `end`. A span that ends before it starts has no duration; a span without a
    /// start is placed at its end.
    pub fn new(start_unix_nanos: u64, end_unix_nanos: u64) -> Self {
        let end = end_unix_nanos.max(start_unix_nanos);
        let start = if start_unix_nanos == 0 { end } else { start_unix_nanos };
        Self {
            start,
            recent: start.max(end.saturating_sub(SPAN_REACH_NANOS)),
            end,
        }
    }

    /// Whether the span overlaps the inclusive window.
    pub fn overlaps(&self, start_unix_nanos: u64, end_unix_nanos: u64) -> bool {
        let starts_inside = start_unix_nanos <= self.start && self.start <= end_unix_nanos;
        starts_inside || (self.recent <= end_unix_nanos && start_unix_nanos <= self.end)
    }

    /// The span's last part, near which queries search for other parts of its trace.
    pub fn joined(&self) -> (u64, u64) {
        (self.start.max(self.end.saturating_sub(JOINED_WITHIN_NANOS)), self.end)
    }

    /// Whether other parts of its trace may lie further from its end than [`JOINED_WITHIN_NANOS`].
    pub fn is_long(&self) -> bool {
        self.end - self.start > JOINED_WITHIN_NANOS
    }
}

/// A set of times, approximated by a few intervals that may cover more than was added but never less.
///
/// Invariant: intervals ascend and do not touch; there are at most [`INTERVALS_MAX`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TimeCoverage {
    intervals: Vec<(u64, u64)>,
}

impl TimeCoverage {
    /// One interval, both ends included.
    pub fn of(start_unix_nanos: u64, end_unix_nanos: u64) -> Self {
        Self {
            intervals: vec![(start_unix_nanos, end_unix_nanos.max(start_unix_nanos))],
        }
    }

    /// The intervals, ascending.
    pub fn intervals(&self) -> &[(u64, u64)] {
        &self.intervals
    }

    pub fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }

    /// Extends the coverage to include this interval.
    #[inline]
    pub fn add(&mut self, start: u64, end: u64) {
        // New spans are mostly the latest ones.
        let mut known = self.intervals.iter().rev();
        if !known.any(|(from, to)| *from <= start && end <= *to) {
            self.widen(start, end);
        }
    }

    /// Adds all intervals of `other`.
    pub fn add_all(&mut self, other: &Self) {
        for (start, end) in &other.intervals {
            self.add(*start, *end);
        }
    }

    /// Adds the times at which a span matches query windows.
    pub fn add_span(&mut self, times: &SpanTimes) {
        self.add(times.start, times.start);
        self.add(times.recent, times.end);
    }

    fn widen(&mut self, start: u64, end: u64) {
        let (mut start, mut end) = (start, end.max(start));
        self.intervals.retain(|(from, to)| {
            let is_apart = *to < start.saturating_sub(GAP_NANOS) || end.saturating_add(GAP_NANOS) < *from;
            if !is_apart {
                (start, end) = (start.min(*from), end.max(*to));
            }
            is_apart
        });
        let at = self.intervals.partition_point(|(from, _)| *from < start);
        self.intervals.insert(at, (start, end));
        if self.intervals.len() > INTERVALS_MAX {
            let gap = |at: &usize| self.intervals[at + 1].0 - self.intervals[*at].1;
            if let Some(closest) = (0..self.intervals.len() - 1).min_by_key(gap) {
                let (_, end) = self.intervals.remove(closest + 1);
                self.intervals[closest].1 = end;
            }
        }
    }

    /// Whether any interval overlaps the inclusive window.
    pub fn overlaps(&self, start_unix_nanos: u64, end_unix_nanos: u64) -> bool {
        let mut intervals = self.intervals.iter();
        intervals.any(|(from, to)| *from <= end_unix_nanos && start_unix_nanos <= *to)
    }

    /// Whether an interval of `self` is within `within` nanoseconds of one of `other`.
    pub fn is_near(&self, other: &Self, within: u64) -> bool {
        are_near(&self.intervals, &other.intervals, within)
    }

    /// The latest covered time that is not after `end_unix_nanos`.
    pub fn latest_until(&self, end_unix_nanos: u64) -> Option<u64> {
        let reached = self.intervals.iter().rev().find(|(from, _)| *from <= end_unix_nanos);
        reached.map(|(_, to)| (*to).min(end_unix_nanos))
    }
}

/// Whether an interval of `some` is within `within` nanoseconds of an interval of `others`.
pub fn are_near(some: &[(u64, u64)], others: &[(u64, u64)], within: u64) -> bool {
    some.iter().any(|(from, to)| {
        let (from, to) = (from.saturating_sub(within), to.saturating_add(within));
        others.iter().any(|(start, end)| from <= *end && *start <= to)
    })
}

impl FromIterator<(u64, u64)> for TimeCoverage {
    fn from_iter<T: IntoIterator<Item = (u64, u64)>>(intervals: T) -> Self {
        let mut coverage = Self::default();
        for (start, end) in intervals {
            coverage.add(start, end);
        }
        coverage
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: u64 = JOINED_WITHIN_NANOS;

    #[test]
    fn an_outlier_does_not_widen_other_intervals() {
        let now = 500_000 * HOUR;
        let mut coverage = TimeCoverage::default();
        for second in 0..100 {
            let start = now + second * 1_000_000_000;
            coverage.add_span(&SpanTimes::new(start, start + 1_000));
        }
        // Ten years; without a start; a clock that is a year ahead.
        coverage.add_span(&SpanTimes::new(now - 87_600 * HOUR, now));
        coverage.add_span(&SpanTimes::new(0, now));
        coverage.add_span(&SpanTimes::new(now + 8_760 * HOUR, now + 8_760 * HOUR));
        assert!(coverage.overlaps(now, now) && coverage.overlaps(now - 23 * HOUR, now - 22 * HOUR));
        assert!(coverage.overlaps(now - 87_600 * HOUR, now - 87_600 * HOUR));
        assert!(!coverage.overlaps(now - 1_000 * HOUR, now - 25 * HOUR));
        assert!(!coverage.overlaps(0, HOUR));
        assert!(!coverage.overlaps(now + HOUR, now + 100 * HOUR));
        assert_eq!(
            coverage.latest_until(now + HOUR),
            Some(now + 99 * 1_000_000_000 + 1_000)
        );
        assert_eq!(coverage.latest_until(1), None);
    }

    #[test]
    fn distance_is_measured_between_interval_ends() {
        let (one, other) = (TimeCoverage::of(HOUR, 2 * HOUR), TimeCoverage::of(3 * HOUR, 4 * HOUR));
        assert!(one.is_near(&other, HOUR) && other.is_near(&one, HOUR));
        assert!(!one.is_near(&other, HOUR - 1) && !other.is_near(&one, HOUR - 1));
    }

    proptest! {
        #[test]
        fn every_added_interval_is_covered(added in prop::collection::vec((0..100_000u64, 0..5_000u64), 1..60)) {
            let minute = 60_000_000_000;
            let spans: Vec<_> = added.iter().map(|(at, length)| (at * minute, (at + length) * minute)).collect();
            let coverage: TimeCoverage = spans.iter().copied().collect();
            prop_assert!(coverage.intervals().len() <= INTERVALS_MAX);
            prop_assert!(coverage.intervals().windows(2).all(|pair| pair[0].1 < pair[1].0));
            for (start, end) in spans {
                prop_assert!(coverage.intervals().iter().any(|(from, to)| *from <= start && end <= *to));
                let times = SpanTimes::new(start, end);
                prop_assert!(times.overlaps(start.max(1), start.max(1)) || start == 0);
                prop_assert!(times.overlaps(end, end) && !times.overlaps(end + 1, u64::MAX));
            }
        }
    }
}
