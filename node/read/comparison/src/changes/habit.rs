//! Seasonality: whether earlier hours, the last two days or last week had an anomaly too.
//!
//! A precedent excuses only its like, so an anomaly stops being a habit when it gets much longer or worse. All times are unix
//! seconds.

use std::ops::Range;

use counts::Key;

use super::anomaly::{Anomaly, Harm};
use super::history::{Cell, History, KNOWN_MINUTES};
use super::traffic::STEADY;
use crate::store::Store;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
const AGES: [u64; 3] = [DAY, 2 * DAY, 7 * DAY];
/// A precedent may have come this much sooner or later on its day, and in its hour.
const SHIFT: u64 = 15 * 60;
const HOURLY_SHIFT: u64 = 120;
/// A nightly job that only slows requests may wait for another job, or follow summer time.
const JOB_SHIFT: u64 = HOUR;
/// One precedent excuses an outage only for this long: yesterday's was one, too.
const OUTAGE_MAX: u64 = 200;
/// Failures are an outage, and so is this share of the requests with these milliseconds beyond their limit.
const STALLED: (f64, f64) = (0.8, 1_000.0);
/// A shorter lull on a single day was an outage.
const LULL_MINUTES: usize = 25;

/// The same time of day at each of [`AGES`], where the store knows it.
pub(super) struct EarlierDays(Vec<Option<History>>);

impl EarlierDays {
    /// Reads at least these services, or all if none is named. A day that cannot be read excuses nothing.
    pub(super) async fn read<S: Store>(store: &S, today: Range<u64>, services: &[String], has_lags: bool) -> Self {
        let mut days = Vec::new();
        for age in AGES {
            let ahead = if has_lags { 2 * SHIFT } else { HOUR + 2 * SHIFT };
            let [start, end] =
                [today.start.saturating_sub(2 * HOUR), today.end + ahead].map(|time| time.saturating_sub(age));
            let day = History::earlier(store, start..end, services).await.ok();
            let mut day = day.filter(|day| day.active(0..day.minutes()) * resolution(day) >= KNOWN_MINUTES);
            if let Some(day) = day.as_mut().filter(|_| has_lags) {
                day.add_lags(store).await.ok();
            }
            days.push(day);
        }
        Self(days)
    }

    pub(super) fn is_habit(&self, anomaly: &Anomaly, today: &History) -> bool {
        let Anomaly { since, seen, .. } = *anomaly;
        if anomaly.harm == Harm::Absence {
            return self.has_lulls(&|key| anomaly.scope.has(key), since..seen, anomaly.usual);
        }
        let line = anomaly.line(today).unwrap_or_default();
        let now = Cell::sum(
            line.get(today.minute_of(since)..today.minute_of(seen + 59))
                .unwrap_or_default(),
        );
        let precedents = |history: &History| {
            let mut line = anomaly.line(history).unwrap_or_default();
            line.truncate(history.minute_of(since));
            let is_alike = |minutes: &Range<usize>| {
                let then = Cell::sum(&line[minutes.clone()]);
                let seconds = 60 * minutes.len() as u64;
                seen <= since + seconds * 3 / 2 + 120
                    && now.share() <= 2.5 * then.share()
                    && now.hit_millis() <= 3.0 * then.hit_millis()
            };
            let episodes = anomaly.episodes(&line, false).0.into_iter().filter(is_alike);
            Vec::from_iter(episodes.map(|minutes| history.time_of(minutes.start)..history.time_of(minutes.end)))
        };
        // A precedent counts twice if it came by the clock. Those of the last minutes are the same fault, flapping.
        let weight = |then: Range<u64>| 1 + usize::from((since - then.start + HOURLY_SHIFT) % HOUR <= 2 * HOURLY_SHIFT);
        let mut count: usize = precedents(today)
            .into_iter()
            .filter(|then| then.end + SHIFT <= since)
            .map(weight)
            .sum();
        let is_stalled = |limit: f64| now.share() >= STALLED.0 && now.hit_millis() >= limit + STALLED.1;
        let is_outage = anomaly.harm != Harm::Lag && anomaly.limit.is_none_or(is_stalled);
        let shift = if is_outage { SHIFT } else { JOB_SHIFT };
        for (day, age) in self.0.iter().zip(AGES) {
            let is_timely = |then: Range<u64>| then.start + age <= since + shift && since <= then.end + age + shift;
            count += 2 * usize::from(day.iter().flat_map(precedents).any(is_timely));
        }
        count >= if is_outage && seen > since + OUTAGE_MAX { 4 } else { 2 }
    }

    /// Whether it is usual that these operations, which had `rate` requests a second, have hardly any at this time.
    pub(super) fn has_lulls(&self, is_chosen: &dyn Fn(&Key) -> bool, today: Range<u64>, rate: f64) -> bool {
        let lulls = |minutes: usize| {
            [0, 1, 2].map(|at| {
                has_lull(
                    self.0[at].as_ref()?,
                    is_chosen,
                    today.start.saturating_sub(AGES[at]),
                    minutes,
                    rate,
                )
            })
        };
        let minutes = ((today.end - today.start) / 60).max(2) as usize;
        let [yesterday, day_before, last_week] = lulls(minutes.max(LULL_MINUTES));
        last_week == Some(true)
            || (yesterday == Some(true) && day_before.or(last_week) != Some(false))
            || lulls(minutes).iter().filter(|lull| **lull == Some(true)).count() >= 2
    }
}

fn resolution(day: &History) -> usize {
    day.operations.resolution_minutes().max(1) as usize
}

/// Whether requests fell far for this many minutes, from about `since` on. `None` if they were not busy before.
fn has_lull(day: &History, is_chosen: &dyn Fn(&Key) -> bool, since: u64, minutes: usize, rate: f64) -> Option<bool> {
    let line = day.line(&day.operations, is_chosen, None);
    let (length, mut busiest) = (minutes.next_multiple_of(resolution(day)), 0.0);
    let busy = STEADY * rate * 60.0 * length as f64;
    for (at, cells) in line.windows(length).enumerate().take(day.minute_of(since + HOUR)) {
        let requests = Cell::sum(cells).requests;
        busiest = requests.max(busiest);
        // A job may have run much longer. But where nothing else went on either, only the stored spans may have ended.
        let is_timely = match day.time_of(at) {
            start if start > since + SHIFT => day.active(at..at + length) * resolution(day) >= length,
            start => start + SHIFT >= since,
        };
        if is_timely && busiest >= busy && requests <= busiest * STEADY {
            return Some(true);
        }
    }
    (busiest >= busy).then_some(false)
}
