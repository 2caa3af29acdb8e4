//! The requests of an incident over time. They are copied from the counts while it is open, so they outlast thinning.

use serde::{Deserialize, Serialize};

use super::BASELINE;
use super::history::History;
use super::impact::RequestCount;
use crate::SECOND;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Chart {
    /// Unix seconds, half an hour before the onset.
    pub start: u64,
    /// Seconds.
    pub step: u64,
    /// By step: the requests to the affected operations. After a drop in traffic, those that were expected.
    pub requests: Vec<u64>,
    /// By step: those of them that failed, were slow or were missing.
    pub affected: Vec<u64>,
}

impl Chart {
    /// Replaces the whole minutes that `history` has, and keeps the earlier ones. `counted` is by the minutes of `history`.
    pub(super) fn extend(&mut self, history: &History, onset: u64, counted: &[RequestCount]) {
        self.start = onset.saturating_sub(BASELINE / SECOND) / 60 * 60;
        self.step = 60;
        let known_until = self.start + 60 * self.requests.len() as u64;
        // Minutes that cannot be read any more keep their counts.
        let from = history.start.max(self.start).max(history.whole_from.min(known_until)) / 60 * 60;
        let replaced = &counted[history.minute_of(from)..history.minute_of(history.end).max(history.minute_of(from))];
        let kept = ((from - self.start) / 60) as usize;
        self.requests.resize(kept, 0);
        self.affected.resize(kept, 0);
        self.requests.extend(replaced.iter().map(|count| count.requests));
        self.affected.extend(replaced.iter().map(|count| count.affected));
    }

    /// The step that has this time; `None` outside of the chart.
    pub(super) fn at(&self, time: u64) -> Option<RequestCount> {
        let at = time.checked_sub(self.start)?.checked_div(self.step)? as usize;
        Some(RequestCount {
            requests: *self.requests.get(at)?,
            affected: *self.affected.get(at)?,
        })
    }

    /// The sum of charts that have the same start and step.
    pub fn sum<'a>(charts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        for chart in charts.into_iter().filter(|chart| chart.step > 0) {
            sum.start = chart.start;
            sum.step = chart.step;
            for (all, own) in [
                (&mut sum.requests, &chart.requests),
                (&mut sum.affected, &chart.affected),
            ] {
                all.resize(all.len().max(own.len()), 0);
                all.iter_mut().zip(own).for_each(|(all, own)| *all += own);
            }
        }
        sum
    }

    /// The same chart in longer steps, without an incomplete last one.
    #[must_use]
    pub fn coarsened(&self, steps_max: usize) -> Self {
        let factor = self.requests.len().div_ceil(steps_max).max(1);
        let sums = |values: &[u64]| values.chunks_exact(factor).map(|chunk| chunk.iter().sum()).collect();
        Self {
            start: self.start,
            step: self.step * factor as u64,
            requests: sums(&self.requests),
            affected: sums(&self.affected),
        }
    }
}
