//! The number of requests to each operation over time, and the moment at which it falls.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use model::weight::Schedule;
use query::source::TimeRange;

use crate::constants::{BASELINE, MISSING_MIN, STEADY};
use crate::history::{MinuteTotals, plan};
use crate::observed::ObservedSample;
use comparison::statistics::Moments;
use comparison::{MINUTE, SECOND, between};

/// The step for a sample; counts have minutes.
pub(crate) const STEP: u64 = 5 * SECOND;
/// A longer time has fewer, longer steps.
const STEPS_MAX: u64 = 1_200;
const BY_MINUTE_MAX: u64 = 6 * 60 * MINUTE;
/// Requests have fallen far if at most this share of them is left.
const LEFT: f64 = 0.2;
const FALLEN_MIN: u64 = 20 * SECOND;
const BASELINE_MIN: u64 = 30 * SECOND;
/// A pause in the baseline counts from this length on, however long the requests have been missing now.
const PAUSE: u64 = 5 * MINUTE;
/// Steady requests may have had one pause of up to this part of their baseline, such as a restart. Jobs have more or longer ones.
const PAUSED_MAX: f64 = 0.2;

/// Service and span name.
pub(crate) type Key = (String, String);

/// The environments whose requests count; all if it is empty.
pub(crate) type Environments = BTreeSet<String>;

#[derive(Clone)]
pub(crate) struct Traffic {
    step: u64,
    /// The start of each step, ascending. A baseline of another day is followed by the window at once.
    starts: Vec<u64>,
    /// By step: the requests that one sampled request stands for.
    weights: Vec<f64>,
    counts: BTreeMap<Key, Vec<f64>>,
    /// Of a sample: the senders' sampling weights, which `weights` lacks.
    sampling_weights: BTreeMap<Key, Moments>,
    ingest_rates: Arc<Schedule>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Fall {
    /// The time before it, and the time from its onset to the last moment that was judged.
    pub(crate) sides: [TimeRange; 2],
    /// Requests per second.
    pub(crate) rates: [f64; 2],
}

impl Traffic {
    /// No requests yet, in the whole steps of these ascending ranges.
    pub(crate) fn over(ranges: &[TimeRange], step_min: u64, ingest_rates: Arc<Schedule>) -> Self {
        let nanos: u64 = ranges
            .iter()
            .map(|range| range.end_unix_nanos - range.start_unix_nanos)
            .sum();
        let step = nanos.div_ceil(STEPS_MAX).max(1).next_multiple_of(step_min);
        // Summaries have sums of whole hours, which are far fewer to read.
        let step = if step_min == MINUTE && nanos > BY_MINUTE_MAX {
            step.next_multiple_of(60 * MINUTE)
        } else {
            step
        };
        let mut joined: Vec<TimeRange> = Vec::new();
        for range in ranges {
            match joined
                .last_mut()
                .filter(|last| last.end_unix_nanos + 1 >= range.start_unix_nanos)
            {
                Some(last) => last.end_unix_nanos = range.end_unix_nanos,
                None => joined.push(*range),
            }
        }
        let steps = |range: &TimeRange| range.start_unix_nanos.div_ceil(step)..range.end_unix_nanos / step;
        let starts = Vec::from_iter(joined.iter().flat_map(steps).map(|at| at * step));
        Self {
            step,
            weights: vec![1.0; starts.len()],
            starts,
            counts: BTreeMap::new(),
            sampling_weights: BTreeMap::new(),
            ingest_rates,
        }
    }

    fn step_of(&self, unix_nanos: u64) -> Option<usize> {
        self.starts.binary_search(&(unix_nanos - unix_nanos % self.step)).ok()
    }

    /// Counts a sample that has skipped no chunk.
    pub(crate) fn add_sample(&mut self, observed: &ObservedSample) {
        let all = &observed.requests;
        let mut counts = vec![(Vec::new(), Moments::default()); all.operations.entries.len()];
        for row in &all.rows {
            if let Some(at) = self.step_of(row.start_unix_nanos) {
                let (counts, sampling_weights) = &mut counts[row.operation as usize];
                counts.resize(self.starts.len(), 0.0);
                counts[at] += observed.weight_of(row);
                sampling_weights.add(row.sampling_weight);
                // Steps without a request take the weight of the one before.
                self.weights[at] = -observed.scan_weight_of(row);
            }
        }
        let mut last = 1.0;
        for weight in &mut self.weights {
            last = if *weight < 0.0 { -*weight } else { last };
            *weight = last;
        }
        for (operation, (counts, sampling_weights)) in all.operations.entries.iter().zip(counts) {
            let key = (operation.service.clone(), operation.name.clone());
            self.sampling_weights
                .entry(key.clone())
                .or_default()
                .merge(sampling_weights);
            let total = self.counts.entry(key).or_default();
            total.resize(self.starts.len(), 0.0);
            total.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
        }
    }

    /// One operation, with the default key.
    pub(crate) fn of_minutes(start_unix_nanos: u64, line: &[MinuteTotals], ingest_rates: Arc<Schedule>) -> Self {
        Self {
            step: MINUTE,
            starts: (0..line.len() as u64)
                .map(|at| start_unix_nanos + at * MINUTE)
                .collect(),
            weights: line
                .iter()
                .map(|cell| (cell.requests / cell.spans.max(1.0)).max(1.0))
                .collect(),
            counts: [(Key::default(), line.iter().map(|cell| cell.requests).collect())].into(),
            sampling_weights: BTreeMap::new(),
            ingest_rates,
        }
    }

    /// The plans for [`Traffic::with_counts`].
    pub(crate) fn plans(&self) -> Vec<counts::Plan> {
        let runs = self.starts.chunk_by(|one, next| one + self.step == *next);
        runs.map(|starts| plan(starts[0] / MINUTE, self.step / MINUTE, starts.len()))
            .collect()
    }

    pub(crate) fn with_counts(
        mut self,
        plan: &counts::Plan,
        table: &counts::Table,
        environments: &Environments,
    ) -> Self {
        let first = self.step_of(u64::from(plan.start_minute) * MINUTE).unwrap_or(0);
        for series in table.series() {
            let counts::Key { service, name, .. } = series.key;
            if series.key.is_incoming() && (environments.is_empty() || environments.contains(service.environment())) {
                let counts = self
                    .counts
                    .entry((service.name().to_owned(), name.to_string()))
                    .or_default();
                counts.resize(self.starts.len(), 0.0);
                series
                    .points()
                    .for_each(|(at, tally)| counts[first + at as usize] += tally.weighted());
            }
        }
        self
    }

    /// Leaves out the steps that begin in these unix seconds.
    pub(crate) fn without(mut self, times: &[Range<u64>]) -> Self {
        let is_kept = |start: &u64| !times.iter().any(|time| time.contains(&(start / SECOND)));
        for values in self.counts.values_mut().chain([&mut self.weights]) {
            let mut starts = self.starts.iter();
            values.retain(|_| starts.next().is_some_and(is_kept));
        }
        self.starts.retain(is_kept);
        self
    }

    /// By position: the requests to these operations in all earlier steps.
    fn sums(&self, keys: &[&Key]) -> Vec<f64> {
        let counts = Vec::from_iter(keys.iter().filter_map(|key| self.counts.get(*key)));
        let mut sums = vec![0.0; self.starts.len() + 1];
        (0..self.starts.len())
            .for_each(|at| sums[at + 1] = sums[at] + counts.iter().map(|counts| counts[at]).sum::<f64>());
        sums
    }

    /// The requests to these operations that a stored one stands for.
    fn sampling_weight(&self, keys: &[&Key]) -> f64 {
        let mut all = Moments::default();
        keys.iter()
            .filter_map(|key| self.sampling_weights.get(*key))
            .for_each(|own| all.merge(*own));
        all.effective_weight().unwrap_or(1.0)
    }

    /// The requests per second to the chosen operations.
    pub(crate) fn rate(&self, during: TimeRange, is_chosen: impl Fn(&Key) -> bool) -> f64 {
        self.rate_in(
            during,
            self.counts
                .iter()
                .filter(|(key, _)| is_chosen(key))
                .map(|(_, counts)| counts),
        )
    }

    pub(crate) fn rate_of(&self, during: TimeRange, key: &Key) -> f64 {
        self.rate_in(during, self.counts.get(key).into_iter())
    }

    fn rate_in<'a>(&self, during: TimeRange, chosen: impl Iterator<Item = &'a Vec<f64>>) -> f64 {
        let [from, to] = [during.start_unix_nanos, during.end_unix_nanos]
            .map(|time| self.starts.partition_point(|start| *start < time));
        chosen.flat_map(|counts| &counts[from..to]).sum::<f64>() / self.seconds((to - from).max(1))
    }

    fn seconds(&self, steps: usize) -> f64 {
        (steps as u64 * self.step) as f64 / SECOND as f64
    }

    fn steps(&self, nanos: u64) -> usize {
        nanos.div_ceil(self.step) as usize
    }

    /// The first step with any request.
    pub(crate) fn first_step(&self) -> usize {
        let firsts = self
            .counts
            .values()
            .filter_map(|counts| counts.iter().position(|count| *count > 0.0));
        firsts.min().unwrap_or(self.starts.len())
    }

    /// The likeliest moment within `judged` at which the requests to these operations fell far, after they had been steady, and
    /// stayed down. `first` is [`Traffic::first_step`].
    pub(crate) fn fall(&self, keys: &[&Key], first: usize, judged: TimeRange) -> Option<Fall> {
        let sums = self.sums(keys);
        let mean = |from: usize, to: usize| (sums[to] - sums[from]) / (to - from) as f64;
        let end = self
            .starts
            .partition_point(|start| start + self.step <= judged.end_unix_nanos);
        let earliest = self
            .starts
            .partition_point(|start| start + self.step <= judged.start_unix_nanos);
        let baseline = |onset: usize| first.max(onset.saturating_sub(self.steps(BASELINE)));
        // The logarithm of the likelihood ratio for Poisson arrivals.
        let score = |onset: usize| {
            let (before, after) = (mean(baseline(onset), onset), mean(onset, end));
            let ratio = before - after
                + if after > 0.0 {
                    after * (after / before).ln()
                } else {
                    0.0
                };
            (before > 0.0 && after <= before * LEFT).then_some((onset, ratio * (end - onset) as f64))
        };
        let onsets = earliest.max(first + self.steps(BASELINE_MIN))..(end + 1).checked_sub(self.steps(FALLEN_MIN))?;
        let (onset, _) = onsets.filter_map(score).max_by(|a, b| a.1.total_cmp(&b.1))?;
        let (from, before) = (baseline(onset), mean(baseline(onset), onset));
        let [at_onset, at_end] = [onset - 1, end - 1].map(|at| self.weights[at] * self.sampling_weight(keys));
        let weight = self
            .ingest_rates
            .heaviest_since(self.starts[onset - 1], at_onset)
            .max(at_end);
        let enough = (MISSING_MIN * weight / before).ceil() as usize;
        let slice = enough.max(((end - onset) / 3).min(self.steps(PAUSE))).max(3);
        let slices = from..=onset.checked_sub(slice)?.max(from);
        let mut pauses = slices.filter(|at| mean(*at, onset.min(at + slice)) < before * STEADY);
        let paused = pauses
            .next()
            .map_or(0, |first| pauses.next_back().unwrap_or(first) + slice - first);
        let was_steady = paused as f64 <= PAUSED_MAX * (onset - from) as f64;
        let lately = end
            .checked_sub(enough.max(self.steps(FALLEN_MIN)))
            .filter(|lately| *lately >= onset)?;
        (was_steady && onset - from >= enough && mean(lately, end) <= before * STEADY).then(|| Fall {
            sides: [(from, onset), (onset, end)]
                .map(|(from, to)| between(self.starts[from], self.starts[to - 1] + self.step - 1)),
            // Either step at the onset may have both rates.
            rates: [
                mean(from, (onset - 1).max(from + 1)),
                mean((onset + 1).min(end - 1), end),
            ]
            .map(|mean| mean / self.seconds(1)),
        })
    }
}
