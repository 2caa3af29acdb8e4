//! Decides whether a release has brought an error. All times are unix nanoseconds.
//!
//! Two conditions must hold. Earlier releases have served so much without the error that chance does not explain it. And the error
//! began with the release, unlike an outage that merely follows it.

use crate::NANOS;
use crate::status::Day;

/// Fewer occurrences may be one hiccup.
const OCCURRENCES_MIN: f64 = 3.0;
/// Each test errs with this probability, if occurrences are independent.
const LEVEL: f64 = 0.01;
/// The time in which a release's first pods take little traffic.
const WARM_UP: u64 = 120 * NANOS;

/// The requests and calls of one release of a service.
#[derive(Debug, Clone)]
pub(crate) struct Release<'a> {
    pub(crate) name: &'a str,
    /// Ascending.
    pub(crate) days: Vec<Day>,
}

impl Release<'_> {
    pub(crate) fn start(&self) -> u64 {
        self.days.first().map_or(u64::MAX, |day| day.first)
    }

    /// Its spans in this time, if each day's are spread evenly.
    fn count_within(&self, start: u64, end: u64) -> f64 {
        let part = |day: &Day| match day.last - day.first {
            0 => f64::from((start..=end).contains(&day.first)),
            length => day.last.min(end).saturating_sub(day.first.max(start)) as f64 / length as f64,
        };
        self.days.iter().map(|day| day.count * part(day)).sum()
    }
}

/// `error` has all occurrences, of which the first is in `release`. None is known from `known_since` until then.
pub(crate) fn has_brought(release: &Release<'_>, all: &[Release<'_>], error: Day, known_since: u64) -> bool {
    let start = release.start();
    let count_of = |is_earlier: bool, from: u64| -> f64 {
        let chosen = all.iter().filter(|other| (other.start() < start) == is_earlier);
        chosen.map(|other| other.count_within(from, error.last)).sum()
    };
    let [before, since] = [count_of(true, known_since), count_of(false, start)];
    let by_chance = (since / (before + since)).powf(error.count);
    let delay = error.first.saturating_sub(start.saturating_add(WARM_UP));
    let so_late = (1.0 - delay as f64 / error.last.saturating_sub(start).max(1) as f64).powf(error.count);
    known_since < start && error.count >= OCCURRENCES_MIN && by_chance < LEVEL && so_late >= LEVEL
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten spans in each of these minutes.
    fn day(minutes: [u64; 2]) -> Day {
        let [first, last] = minutes.map(|minute| minute * 60 * NANOS);
        Day {
            first,
            last,
            count: 10.0 * (minutes[1] - minutes[0]) as f64,
        }
    }

    #[test]
    fn a_release_has_brought_an_error_that_began_with_it_and_was_missed_before() {
        // The minutes of the former release, those of the errors in one that runs from 60 to 80, their number, and the known time.
        for (former, errors, count, known_minute, expected) in [
            ([0, 60], [60, 80], 20.0, 0, true),
            ([0, 60], [64, 79], 4.0, 0, true),
            ([0, 60], [60, 80], 2.0, 0, false),
            ([0, 60], [70, 80], 100.0, 0, false),
            ([58, 60], [60, 80], 20.0, 0, false),
            ([0, 60], [60, 80], 20.0, 59, false),
            ([60, 80], [60, 80], 20.0, 0, false),
        ] {
            let all = [("1", former), ("2", [60, 80])].map(|(name, minutes)| Release {
                name,
                days: vec![day(minutes)],
            });
            let error = Day { count, ..day(errors) };
            let has_brought = has_brought(&all[1], &all, error, known_minute * 60 * NANOS);
            assert_eq!(has_brought, expected, "{former:?} {errors:?} {count} {known_minute}");
        }
    }
}
