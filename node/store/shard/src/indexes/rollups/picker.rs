//! The policy for rollups: which hours and days get one, and when it is written again. Pure.
//!
//! An hour keeps its rollup beside that of its day. It serves finer steps, and stands in while the day's is rebuilt from it.

use std::collections::{BTreeMap, BTreeSet};

use counts::MINUTE_NANOS;

use super::{HOUR_NANOS, Period};

/// A rollup is written once it spares a query this many sources.
const SOURCES_MIN: usize = 4;
/// An hour's last flushes are merged this long after its end.
const MERGED_NANOS: u64 = 10 * MINUTE_NANOS;
/// An hour joins its day after this time, when merges of seams no longer replace its blocks.
const SETTLED_NANOS: u64 = 2 * HOUR_NANOS;
/// A period waits this long after a new block, because more are likely to follow.
const QUIET_NANOS: u64 = MINUTE_NANOS / 2;
/// After this time without a new block, a past period takes in its stragglers, however few they are.
const FINAL_NANOS: u64 = 10 * MINUTE_NANOS;

/// The facts about a block that the policy needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) hour: Period,
    pub(super) day: Period,
    pub(super) created_unix_nanos: u64,
    /// Whether a valid rollup of its hour lists it.
    pub(super) is_in_hour: bool,
    pub(super) is_in_day: bool,
}

/// The periods that are due, newest first, each with the positions of its blocks.
pub(super) fn plan(blocks: &[Candidate], now_unix_nanos: u64) -> Vec<(Period, Vec<usize>)> {
    let is_past = |time: u64, nanos: u64| time.saturating_add(nanos) <= now_unix_nanos;
    let mut periods: BTreeMap<Period, Vec<usize>> = BTreeMap::new();
    for (at, block) in blocks.iter().enumerate() {
        for (period, wait) in [(block.hour, MERGED_NANOS), (block.day, SETTLED_NANOS)] {
            if is_past(block.hour.end_unix_nanos(), wait) {
                periods.entry(period).or_default().push(at);
            }
        }
    }
    periods.retain(|period, positions| {
        let (mut rollups, mut loose, mut newest) = (BTreeSet::new(), 0, 0);
        for block in positions.iter().map(|at| &blocks[*at]) {
            newest = block.created_unix_nanos.max(newest);
            if block.is_in_day && block.day == *period {
                rollups.insert(block.day);
            } else if block.is_in_hour {
                rollups.insert(block.hour);
            } else {
                loose += 1;
            }
        }
        let is_final = is_past(newest, FINAL_NANOS) && is_past(period.end_unix_nanos(), SETTLED_NANOS);
        let sources_min = if is_final && !rollups.is_empty() {
            2
        } else {
            SOURCES_MIN
        };
        is_past(newest, QUIET_NANOS) && rollups.len() + loose >= sources_min
    });
    // A day is cheaper to add up from its hours, so it waits for them.
    let with_days = periods
        .iter()
        .map(|(period, positions)| (*period, blocks[positions[0]].day));
    let waiting = BTreeSet::from_iter(with_days.filter(|(period, day)| period != day).map(|(_, day)| day));
    periods
        .into_iter()
        .rev()
        .filter(|(period, _)| !waiting.contains(period))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is an hour of the first day, and each letter a block: in the `h`our's rollup, also in the `d`ay's, in none (`.`), or `n`ew.
    fn due(hours: &str, now_minutes: u64) -> Vec<(u64, u32, usize)> {
        let now = now_minutes * MINUTE_NANOS;
        let blocks = (0..).zip(hours.split(' ')).flat_map(|(first_hour, letters)| {
            letters.chars().map(move |letter| Candidate {
                hour: Period { first_hour, hours: 1 },
                day: Period {
                    first_hour: 0,
                    hours: 24,
                },
                created_unix_nanos: if letter == 'n' { now } else { 0 },
                is_in_hour: "hd".contains(letter),
                is_in_day: letter == 'd',
            })
        });
        let planned = plan(&Vec::from_iter(blocks), now);
        planned
            .iter()
            .map(|(period, blocks)| (period.first_hour, period.hours, blocks.len()))
            .collect()
    }

    #[test]
    fn a_period_is_rolled_up_when_it_is_quiet_and_that_saves_reads() {
        for (hours, now_minutes, expected) in [
            ("....", 69, vec![]),
            (".... ....", 70, vec![(0, 1, 4)]),
            (".... ....", 2_000, vec![(1, 1, 4), (0, 1, 4)]),
            ("...", 2_000, vec![]),
            ("....n", 2_000, vec![]),
            ("hhhh.", 70, vec![]),
            ("hhhh.", 180, vec![(0, 1, 5)]),
            ("hhhh", 2_000, vec![]),
            (". . . . .", 360, vec![(0, 24, 4)]),
            ("dddd dddd hhhh", 600, vec![]),
            ("dddd dddd hhhh", 2_000, vec![(0, 24, 12)]),
            ("dddd dddd", 2_000, vec![]),
        ] {
            assert_eq!(due(hours, now_minutes), expected, "{hours} {now_minutes}");
        }
    }
}
