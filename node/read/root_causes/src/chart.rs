//! The requests of an incident over time. They are copied from the counts while it is open, so they outlast thinning.

use std::iter::Sum;

use serde::{Deserialize, Serialize};

use crate::constants::BASELINE;
use crate::history::History;
use comparison::SECOND;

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
    /// By step: the sum of the requests' durations, or of their waits in a queue; 0 if it is unknown. Only for those two harms.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub micros: Vec<u64>,
}

impl Chart {
    /// Replaces the whole minutes that `history` has, and keeps the earlier ones. `counted` and `micros` are by the minutes
    /// of `history`, unless `micros` is empty.
    pub(crate) fn extend(&mut self, history: &History, onset: u64, counted: &[RequestCount], micros: &[u64]) {
        self.start = onset.saturating_sub(BASELINE / SECOND) / 60 * 60;
        self.step = 60;
        let known_until = self.start + 60 * self.requests.len() as u64;
        // Minutes that cannot be read any more keep their counts.
        let from = history.start.max(self.start).max(history.whole_from.min(known_until)) / 60 * 60;
        let minutes = history.minute_of(from)..history.minute_of(history.end).max(history.minute_of(from));
        let replaced = &counted[minutes.clone()];
        let kept = ((from - self.start) / 60) as usize;
        self.requests.resize(kept, 0);
        self.affected.resize(kept, 0);
        self.requests.extend(replaced.iter().map(|count| count.requests));
        self.affected.extend(replaced.iter().map(|count| count.affected));
        self.micros.resize(if micros.is_empty() { 0 } else { kept }, 0);
        self.micros.extend(micros.get(minutes).unwrap_or_default());
    }

    /// By step: the mean duration or wait, if it is known. Empty for other harm.
    pub fn mean_millis(&self) -> Vec<Option<f64>> {
        let mean = |(micros, requests): (&u64, &u64)| {
            (*micros > 0 && *requests > 0).then(|| *micros as f64 / *requests as f64 / 1e3)
        };
        self.micros.iter().zip(&self.requests).map(mean).collect()
    }

    /// The step that has this time; `None` outside of the chart.
    pub(crate) fn at(&self, time: u64) -> Option<RequestCount> {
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
                (&mut sum.micros, &chart.micros),
            ] {
                all.resize(all.len().max(own.len()), 0);
                all.iter_mut()
                    .zip(own)
                    .for_each(|(all, own)| *all = all.saturating_add(*own));
            }
        }
        sum
    }

    /// The same chart in longer steps, without an incomplete last one.
    #[must_use]
    pub fn coarsened(&self, steps_max: usize) -> Self {
        let factor = self.requests.len().div_ceil(steps_max).max(1);
        let sum = |chunk: &[u64]| chunk.iter().copied().fold(0, u64::saturating_add);
        let sums = |values: &[u64]| values.chunks_exact(factor).map(sum).collect();
        Self {
            start: self.start,
            step: self.step * factor as u64,
            requests: sums(&self.requests),
            affected: sums(&self.affected),
            micros: sums(&self.micros),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestCount {
    /// The requests to the affected operations. After a drop in traffic, those that were expected.
    pub requests: u64,
    /// The part of them that failed, was slow, waited or was missing.
    pub affected: u64,
}

impl Sum for RequestCount {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |sum, count| Self {
            requests: sum.requests + count.requests,
            affected: sum.affected + count.affected,
        })
    }
}
