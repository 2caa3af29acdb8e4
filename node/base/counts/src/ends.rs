//! Counts by the end of requests, from tables by their start.
//!
//! The requests that have ended since a moment are those that started since, and the long ones that ran across it. A step knows
//! durations but no starts, so its starts count as evenly spread.

use crate::plan::{ExactSteps, Plan};
use crate::table::Table;
use crate::tally::{SpanTally, bucket_nanos};
use crate::{HOUR_MINUTES, MINUTE_NANOS};

/// Requests of up to this many minutes are placed by the minute, and longer ones by [`COARSE_MINUTES`].
const FINE_UP_TO: u32 = 2 * HOUR_MINUTES;
const COARSE_MINUTES: u32 = 10;

impl Plan {
    /// The plans for the starts of requests that may run across a moment, if none takes longer than `longest_nanos`.
    pub fn before(&self, moment_unix_nanos: u64, longest_nanos: u64) -> Vec<Plan> {
        let earliest = (moment_unix_nanos.saturating_sub(longest_nanos) / MINUTE_NANOS) as u32;
        let fine_from = ((moment_unix_nanos / MINUTE_NANOS) as u32).saturating_sub(FINE_UP_TO);
        let fine_from = earliest.max(fine_from - fine_from % COARSE_MINUTES);
        let fine = ExactSteps {
            start_unix_nanos: u64::from(fine_from) * MINUTE_NANOS,
            end_unix_nanos: moment_unix_nanos,
            step_nanos: MINUTE_NANOS,
        };
        let coarse = ExactSteps {
            start_unix_nanos: u64::from(earliest - earliest % COARSE_MINUTES) * MINUTE_NANOS,
            end_unix_nanos: fine.start_unix_nanos,
            step_nanos: u64::from(COARSE_MINUTES) * MINUTE_NANOS,
        };
        let mut plans = vec![self.clone().covering(fine, 1)];
        if earliest < fine_from {
            plans.push(self.clone().covering(coarse, 1));
        }
        plans
    }
}

impl Table {
    /// The longest duration, if any is [long](crate::LONG_NANOS).
    pub fn longest_nanos(&self) -> Option<u64> {
        let longest = |tally: SpanTally| Some(tally.long_spans().last()?.0);
        let bucket = self.series().filter_map(|series| longest(series.total())).max()?;
        Some(bucket_nanos(bucket) as u64)
    }

    /// The weights of the long requests that start before a moment and end after it, in one step. `steps` are those of this table.
    #[must_use]
    pub fn running_at(&self, moment_unix_nanos: u64, steps: ExactSteps) -> Table {
        let cells = self.series().flat_map(|series| {
            series.points().filter_map(move |(step, tally)| {
                let start = steps.start_unix_nanos + u64::from(step) * steps.step_nanos;
                let end = (start + steps.step_nanos).min(steps.end_unix_nanos);
                let running = |&(bucket, weight): &(u16, u64)| {
                    let from = start.max(moment_unix_nanos.saturating_sub(bucket_nanos(bucket) as u64));
                    let nanos = end.min(moment_unix_nanos).saturating_sub(from);
                    let weight = u128::from(weight) * u128::from(nanos) / u128::from(end - start);
                    (weight > 0).then_some((bucket, weight as u64))
                };
                let total =
                    |buckets: &[(u16, u64)]| buckets.iter().fold(0, |sum, (_, weight)| weight.saturating_add(sum));
                let histogram = Vec::from_iter(tally.long_spans().iter().filter_map(running));
                let long_failures = Vec::from_iter(tally.long_failures.iter().filter_map(running));
                let tally = SpanTally {
                    weight: total(&histogram),
                    failed_weight: total(&long_failures),
                    histogram,
                    long_failures,
                    ..SpanTally::default()
                };
                (tally.weight > 0).then(|| (series.key.clone(), 0, tally))
            })
        });
        cells.collect()
    }
}

#[cfg(test)]
mod tests {
    use model::weight::ONE;

    use super::*;
    use crate::Key;

    #[test]
    fn slow_failures_among_quick_successes_count_when_they_end() {
        let moment = 1_000 * MINUTE_NANOS + MINUTE_NANOS / 2;
        for minutes in [1, 5, 119, 121, 300] {
            let nanos = minutes * MINUTE_NANOS;
            let mut total = SpanTally::default();
            for plan in Plan::everything().before(moment, nanos) {
                let steps = Plan { exact: None, ..plan }.used_steps();
                let per_step = steps.step_nanos / MINUTE_NANOS;
                let mut cell = SpanTally::of_many(100 * per_step, 5_000_000, false, ONE);
                cell.add(&SpanTally::of_many(7 * per_step, 1_000_000, true, ONE));
                cell.add(&SpanTally::of_many(10 * per_step, nanos.cast_signed(), true, ONE));
                let count = (steps.end_unix_nanos - steps.start_unix_nanos) / steps.step_nanos;
                let table = Table::from_iter((0..count as u32).map(|step| (Key::default(), step, cell.clone())));
                table
                    .running_at(moment, steps)
                    .series()
                    .for_each(|series| total.add(&series.total()));
            }
            assert_eq!(total.failed_weight, total.weight);
            let ratio = total.weighted() / (10 * minutes) as f64;
            assert!((0.97..1.03).contains(&ratio), "{minutes}: {ratio}");
        }
    }
}
