//! The end of a range query that reaches the present: the step under way, and the steps that have not begun.
//!
//! A rate, quantile, mean or extreme of the step under way is stamped with the present time, and a rate covers a whole step up to
//! then. Later steps are left out, unless a sender's clock has put spans there.
//!
//! A count, sum or histogram of that step is incomplete. A client that draws it does not get it. For programs, which add such
//! samples up by their timestamps, the range stays as it was asked.
//!
//! An alert rule gets only steps whose spans have had time to arrive ([`MetricsPlan::settled`]).

use super::{Intervals, MetricsPartial, MetricsPlan};
use crate::ast::Function;

/// The step that the present lies in.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnfinishedStep {
    pub(super) index: u32,
    /// The part of the step that has passed, above 0 and below 1.
    passed: f64,
}

impl UnfinishedStep {
    /// Corrects this step's rate, which was computed as if all `steps` of its window had passed.
    pub(super) fn complete_rate(self, rates: &mut [f64], steps: u32) {
        let at = self.index as usize;
        let steps = f64::from(steps.min(self.index + 1));
        // The step before stands in for the rest. Dividing by the part alone would magnify the delay of senders.
        rates[at] = match at.checked_sub(1) {
            Some(before) => rates[at] + rates[before] * (1.0 - self.passed) / steps,
            None => rates[at] / self.passed,
        };
    }
}

/// Which samples a result has, and their times.
pub(super) struct Present {
    /// The number of leading samples that are returned.
    pub(super) samples: usize,
    /// The index and the timestamp of the step under way.
    unfinished: Option<(u32, u64)>,
}

impl Present {
    pub(super) fn of(plan: &MetricsPlan, partial: &MetricsPartial) -> Self {
        let (now, unfinished) = (plan.now_unix_nanos, plan.unfinished_step());
        let is_total = |function: &Function| {
            use Function::{CountDistinctOverTime, CountOverTime, HistogramOverTime, SumOverTime};
            matches!(
                function,
                CountOverTime | CountDistinctOverTime(_) | HistogramOverTime(_) | SumOverTime(_)
            )
        };
        let has_totals = plan.legs.iter().any(|leg| is_total(&leg.first.function));
        let is_truncated = plan.reaches_present() && (plan.is_drawn || !has_totals);
        let Some(current) = plan.intervals.index(now).filter(|_| is_truncated) else {
            return Self {
                samples: usize::MAX,
                unfinished: None,
            };
        };
        let timelines = partial.legs.iter().flat_map(|leg| leg.groups.values());
        let with_spans = timelines.filter_map(|timeline| Some(timeline.iter().last()?.0)).max();
        let samples = match plan.is_drawn {
            true => current + u32::from(!has_totals || unfinished.is_none()),
            false => current.max(with_spans.unwrap_or(0)) + 1,
        };
        Self {
            samples: samples as usize,
            unfinished: unfinished.map(|step| (step.index, now)),
        }
    }

    pub(super) fn timestamp_unix_nanos(&self, intervals: &Intervals, index: u32) -> u64 {
        let unfinished = self.unfinished.filter(|(unfinished, _)| *unfinished == index);
        unfinished.map_or_else(|| intervals.timestamp_unix_nanos(index), |(_, now)| now)
    }
}

impl MetricsPlan {
    /// The plan with the present time, which ends its samples. Only [`MetricsPartial::finish`] depends on it.
    #[must_use]
    pub fn at(self, now_unix_nanos: u64) -> MetricsPlan {
        // Responses have milliseconds, and two samples must not share one.
        let now_unix_nanos = now_unix_nanos.next_multiple_of(1_000_000);
        MetricsPlan { now_unix_nanos, ..self }
    }

    /// The plan for a client that draws or evaluates every sample as a whole step. It gets no count or sum of the step under
    /// way, and nothing later.
    #[must_use]
    pub fn drawn(self) -> MetricsPlan {
        MetricsPlan { is_drawn: true, ..self }
    }

    /// The plan for a client that must not see the last `delay_nanos`, whose spans are still on their way. The range is moved
    /// back instead of being cut, so that consecutive evaluations of a rule leave no gap.
    #[must_use]
    pub fn settled(mut self, delay_nanos: u64) -> MetricsPlan {
        self.intervals = self
            .intervals
            .settled(self.now_unix_nanos, delay_nanos)
            .unwrap_or(self.intervals);
        self
    }

    fn reaches_present(&self) -> bool {
        self.now_unix_nanos > 0 && !self.intervals.instant && !self.is_comparison()
    }

    pub(super) fn unfinished_step(&self) -> Option<UnfinishedStep> {
        let index = self
            .intervals
            .index(self.now_unix_nanos)
            .filter(|_| self.reaches_present())?;
        let to_come = self.intervals.timestamp_unix_nanos(index) - self.now_unix_nanos;
        let passed = 1.0 - to_come as f64 / self.intervals.step_nanos() as f64;
        (to_come > 0).then_some(UnfinishedStep { index, passed })
    }
}

impl Intervals {
    /// `None` for a range that has not begun, or cannot be moved.
    pub fn settled(self, now: u64, delay_nanos: u64) -> Option<Intervals> {
        let (cutoff, last) = (now.checked_sub(delay_nanos)?, self.window().end_unix_nanos);
        if self.instant {
            let (length, end) = (
                last.min(now).checked_sub(self.bounds.start_unix_nanos)?,
                last.min(cutoff),
            );
            return Intervals::instant(end.saturating_sub(length), end).ok();
        }
        let last_until = |time: u64| last.min(time - time % self.step_nanos);
        let length = last_until(now).checked_sub(self.first_unix_nanos)?;
        Some(Intervals {
            first_unix_nanos: last_until(cutoff).checked_sub(length)?,
            count: (length / self.step_nanos) as u32 + 1,
            ..self
        })
    }
}
