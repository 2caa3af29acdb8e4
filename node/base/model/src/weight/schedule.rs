//! A sampling rate that changes over time. A span gets the rate of its own time, whenever and wherever it arrives.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Steps of a probability. Before the first step the rate is not known, and counts as 1.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Vec<(u64, f64)>", into = "Vec<(u64, f64)>")]
pub struct Schedule {
    /// The start of each step in unix nanoseconds, ascending, and its rate.
    steps: Vec<(u64, f64)>,
}

impl TryFrom<Vec<(u64, f64)>> for Schedule {
    type Error = &'static str;

    fn try_from(steps: Vec<(u64, f64)>) -> Result<Self, Self::Error> {
        let are_probabilities = steps.iter().all(|(_, rate)| super::of_probability(*rate).is_some());
        match are_probabilities && steps.is_sorted_by_key(|(start, _)| *start) {
            true => Ok(Self { steps }),
            false => Err("the steps of a schedule must ascend and have probabilities"),
        }
    }
}

impl From<Schedule> for Vec<(u64, f64)> {
    fn from(schedule: Schedule) -> Self {
        schedule.steps
    }
}

impl Schedule {
    #[inline]
    pub fn at(&self, unix_nanos: u64) -> f64 {
        self.until(unix_nanos).last().map_or(1.0, |(_, rate)| *rate)
    }

    /// The start of the step that has this time; 0 before the first step.
    pub fn changed_before(&self, unix_nanos: u64) -> u64 {
        self.until(unix_nanos).last().map_or(0, |(start, _)| *start)
    }

    #[inline]
    fn until(&self, unix_nanos: u64) -> &[(u64, f64)] {
        &self.steps[..self.steps.partition_point(|(start, _)| *start <= unix_nanos)]
    }

    /// The lowest and the highest rate in a range of unix nanoseconds.
    pub fn extremes(&self, times: Range<u64>) -> (f64, f64) {
        let first = self.at(times.start);
        let later = self.steps.iter().filter(|(start, _)| times.contains(start));
        later.fold((first, first), |(lowest, highest), (_, rate)| {
            (lowest.min(*rate), highest.max(*rate))
        })
    }

    /// The most that a span can weigh from this time on, if such spans weighed `weight` at that time.
    pub fn heaviest_since(&self, unix_nanos: u64, weight: f64) -> f64 {
        let (lowest, _) = self.extremes(unix_nanos..u64::MAX);
        (weight * self.at(unix_nanos)).max(1.0) / lowest
    }

    /// The schedule with this rate from `unix_nanos` on. The oldest steps beyond `steps_max` are forgotten.
    #[must_use]
    pub fn with(&self, unix_nanos: u64, rate: f64, steps_max: usize) -> Self {
        let mut next = self.clone();
        next.steps.retain(|(start, _)| *start < unix_nanos);
        if next.at(unix_nanos) != rate {
            next.steps.push((unix_nanos, rate));
        }
        next.steps.drain(..next.steps.len().saturating_sub(steps_max));
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_step_leaves_the_past_alone_and_replaces_the_future() {
        let schedule = Schedule::default().with(10, 0.5, 2).with(90, 0.3, 2).with(20, 0.1, 2);
        assert_eq!([9, 10, 19, 20, 99].map(|at| schedule.at(at)), [1.0, 0.5, 0.5, 0.1, 0.1]);
        assert_eq!(schedule.with(30, 0.1, 2), schedule);
        assert_eq!(schedule.extremes(5..20), (0.5, 1.0));
        assert_eq!(
            [1.0, 8.0].map(|weight| schedule.heaviest_since(15, weight)),
            [10.0, 40.0]
        );
        assert_eq!(schedule.with(30, 0.2, 2).at(10), 1.0);
    }

    #[test]
    fn only_ascending_probabilities_are_read() {
        for steps in [vec![(1, 0.0)], vec![(1, 1.5)], vec![(2, 0.5), (1, 0.1)]] {
            assert!(Schedule::try_from(steps).is_err());
        }
    }
}
