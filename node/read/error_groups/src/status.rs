//! Decides whether an error is new, has regressed or is ongoing. All times are unix nanoseconds.

use std::ops::Range;

use crate::{NANOS, Status};

const HOUR: u64 = 3_600 * NANOS;
const DAY: u64 = 24 * HOUR;
/// An error is new, or has regressed, for this long; and in any window that has that moment.
const RECENT: u64 = DAY;
/// The history before a new error. A daily one occurs within it, even across a change of daylight saving time.
const HISTORY_MIN: u64 = DAY + HOUR;
/// The absence before a regression, which a daily error never has.
const ABSENCE_MIN: u64 = 2 * DAY;
/// The absence is also this many times the longest earlier one, so that a weekly error does not regress each week.
const ABSENCE_FACTOR: u64 = 3;
/// At its earlier rate the error would have occurred so often during the absence. Chance gives none in under 1 % of such cases.
const MISSED_MIN: f64 = 5.0;

/// The spans of a day.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Day {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) count: f64,
}

/// Each list ascends.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Evidence<'a> {
    /// Never empty.
    pub(crate) occurrences: &'a [Day],
    /// All requests and calls of the service.
    pub(crate) activity: &'a [Day],
    /// Its errors whose texts are unknown.
    pub(crate) unlisted: &'a [Day],
    /// Earlier spans may be missing from the lists. `None`: any may.
    pub(crate) complete_from: Option<u64>,
    /// Whether the error may have occurred earlier, as another group.
    pub(crate) may_be_renamed: bool,
    /// Whether a release has introduced the error. That proof needs no day of history.
    pub(crate) is_introduced: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Judgement {
    pub(crate) status: Status,
    pub(crate) history_start: Option<u64>,
    pub(crate) regressed_at: Option<u64>,
}

impl Evidence<'_> {
    /// The status at the end of a window.
    pub(crate) fn judge(&self, window: Range<u64>) -> Judgement {
        let first = self.occurrences[0].first;
        let earlier = &self.occurrences[..self.occurrences.partition_point(|day| day.first < window.end)];
        let recent_from = window.start.min(window.end.saturating_sub(RECENT));
        let history_start = self.known_since(first);
        let was_absent = self.is_introduced || history_start.is_some_and(|start| first - start >= HISTORY_MIN);
        let is_new = (recent_from..window.end).contains(&first) && !self.may_be_renamed && was_absent;
        let regressed_at = (1..earlier.len())
            .rev()
            .take_while(|at| earlier[*at].first >= recent_from)
            .find(|at| self.is_regression(&earlier[..*at], earlier[*at].first))
            .map(|at| earlier[at].first)
            .filter(|_| !is_new);
        let has_lasted = earlier.last().is_some_and(|last| last.last - first >= DAY);
        let status = if is_new {
            Status::New
        } else if regressed_at.is_some() {
            Status::Regressed
        } else if first < window.start || has_lasted {
            Status::Ongoing
        } else {
            Status::Unknown
        };
        Judgement {
            status,
            history_start,
            regressed_at,
        }
    }

    /// The start of the time before a moment in which any occurrence would be known.
    pub(crate) fn known_since(&self, moment: u64) -> Option<u64> {
        let first_activity = self.activity.first().map_or(moment, |day| day.first);
        let unlisted = self.unlisted.iter().filter(|day| day.first < moment);
        let last_unlisted = unlisted.map(|day| day.last).max().unwrap_or(0);
        Some(self.complete_from?.max(first_activity).max(last_unlisted).min(moment))
    }

    fn is_regression(&self, before: &[Day], return_time: u64) -> bool {
        let Some(last) = before.last().map(|day| day.last) else {
            return false;
        };
        let absence = return_time.saturating_sub(last);
        let absences = before.windows(2).map(|pair| pair[1].first.saturating_sub(pair[0].last));
        let is_long = absence >= ABSENCE_MIN.max(absences.max().unwrap_or(0).saturating_mul(ABSENCE_FACTOR));
        let activity = |is_chosen: &dyn Fn(&Day) -> bool| -> f64 {
            self.activity
                .iter()
                .filter(|day| is_chosen(day))
                .map(|day| day.count)
                .sum()
        };
        let occurrences: f64 = before.iter().map(|day| day.count).sum();
        let rate = occurrences / activity(&|day| day.first <= last).max(occurrences);
        let missed = rate * activity(&|day| last < day.first && day.last < return_time);
        is_long && missed >= MISSED_MIN && self.known_since(return_time).is_some_and(|since| since <= last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a day, of which the last is today: a digit is ten errors at noon for each unit, `1` a single one, `.` none,
    /// a space a day without traffic, `?` one with unlisted errors, and `x` one that could not be counted.
    fn status(days: &str, window_hours: u64) -> Status {
        let mut occurrences = Vec::new();
        let mut activity = Vec::new();
        let mut unlisted = Vec::new();
        let mut complete_from = 0;
        let now = days.len() as u64 * DAY - 12 * HOUR + 1;
        for (start, letter) in (0..).map(|day| day * DAY).zip(days.chars()) {
            let at_noon = |count| Day {
                first: start + 12 * HOUR,
                last: start + 12 * HOUR,
                count,
            };
            match letter {
                ' ' => continue,
                'x' => complete_from = start + DAY,
                '?' => unlisted.push(at_noon(1.0)),
                '1' => occurrences.push(at_noon(1.0)),
                _ => occurrences.extend(letter.to_digit(10).map(|digit| at_noon(10.0 * f64::from(digit)))),
            }
            activity.push(Day {
                first: start,
                last: now.min(start + DAY - 1),
                count: 1_000.0,
            });
        }
        let evidence = Evidence {
            occurrences: &occurrences,
            activity: &activity,
            unlisted: &unlisted,
            complete_from: Some(complete_from),
            may_be_renamed: false,
            is_introduced: false,
        };
        evidence.judge(now.saturating_sub(window_hours * HOUR)..now).status
    }

    #[test]
    fn an_error_is_new_only_after_a_day_in_which_it_would_have_been_seen() {
        for (days, window_hours, expected) in [
            (".1", 1, Status::New),
            ("..2.", 72, Status::New),
            ("..2..", 1, Status::Ongoing),
            ("1", 1, Status::Unknown),
            ("    1", 1, Status::Unknown),
            ("...?1", 1, Status::Unknown),
            ("..?.1", 1, Status::New),
            ("xxxx1", 1, Status::Unknown),
            ("xxx.1", 1, Status::New),
            ("111111", 1, Status::Ongoing),
            ("111111", 7 * 24, Status::Ongoing),
        ] {
            assert_eq!(status(days, window_hours), expected, "{days:?}");
        }
    }

    #[test]
    fn an_error_has_regressed_only_after_an_absence_that_chance_does_not_explain() {
        for (days, expected) in [
            ("999...9", Status::Regressed),
            ("9...1", Status::Regressed),
            ("999..9..", Status::Ongoing),
            ("1...1", Status::Ongoing),
            ("9......9......9", Status::Ongoing),
            ("99999  9", Status::Ongoing),
            ("999.?.9", Status::Ongoing),
            ("999.x.9", Status::Ongoing),
        ] {
            assert_eq!(status(days, 1), expected, "{days:?}");
        }
    }
}
