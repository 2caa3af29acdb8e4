//! Seasonality: whether an anomaly also occurred in earlier hours, on the last two days or last week.
//!
//! An earlier occurrence counts only if it was about as long and as severe. All times are unix seconds.

use std::ops::Range;

use counts::Key;

use crate::anomaly::{Anomaly, Harm};
use crate::history::{Cell, History, KNOWN_MINUTES};
use crate::traffic::STEADY;
use comparison::store::Store;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
const AGES: [u64; 3] = [DAY, 2 * DAY, 7 * DAY];
/// An earlier occurrence may have come this much sooner or later on its day.
const SHIFT: u64 = 15 * 60;
/// The same within its hour.
const HOURLY_SHIFT: u64 = 120;
/// A nightly job that only slows requests may wait for another job, or follow summer time.
const JOB_SHIFT: u64 = HOUR;
/// Failures are always an outage. Latency is one if this share of the requests exceeds its limit by [`STALLED_MILLIS`].
const STALLED_SHARE: f64 = 0.8;
const STALLED_MILLIS: f64 = 1_000.0;
/// An outage is long after this time.
const LONG_OUTAGE: u64 = 200;
/// A shorter drop in traffic on a single day was an outage.
const LULL_MINUTES: usize = 25;

/// The score of an earlier occurrence at the same time of its hour or day.
const PERIODIC_SCORE: usize = 2;
/// The score of one at any other time of the last hours.
const IRREGULAR_SCORE: usize = 1;
/// The total from which an anomaly is seasonal.
const SEASONAL_SCORE: usize = 2;
/// The same for a long outage, since yesterday's may have been an outage too.
const LONG_OUTAGE_SCORE: usize = 4;

/// The same time of day at each of [`AGES`], where the store knows it.
pub(crate) struct EarlierDays(Vec<Option<History>>);

/// A rise in errors or latency, with the sum of its minutes.
struct Spike<'a> {
    anomaly: &'a Anomaly,
    total: Cell,
}

impl<'a> Spike<'a> {
    fn of(anomaly: &'a Anomaly, today: &History) -> Self {
        let line = anomaly.line(today).unwrap_or_default();
        let minutes = today.minute_of(anomaly.since)..today.minute_of(anomaly.seen + 59);
        Self {
            anomaly,
            total: Cell::sum(line.get(minutes).unwrap_or_default()),
        }
    }

    fn is_outage(&self) -> bool {
        let is_stalled =
            |limit: f64| self.total.share() >= STALLED_SHARE && self.total.hit_millis() >= limit + STALLED_MILLIS;
        self.anomaly.harm != Harm::Lag && self.anomaly.limit.is_none_or(is_stalled)
    }

    /// Whether it is not much longer or worse than an episode with these minutes.
    fn is_similar_to(&self, episode: &[Cell]) -> bool {
        let earlier = Cell::sum(episode);
        let earlier_seconds = 60 * episode.len() as u64;
        let is_longer = self.anomaly.seen > self.anomaly.since + earlier_seconds * 3 / 2 + 120;
        let is_wider = self.total.share() > 2.5 * earlier.share();
        let is_slower = self.total.hit_millis() > 3.0 * earlier.hit_millis();
        !(is_longer || is_wider || is_slower)
    }

    /// The times of the similar episodes before it.
    fn occurrences(&self, history: &History) -> Vec<Range<u64>> {
        let mut line = self.anomaly.line(history).unwrap_or_default();
        line.truncate(history.minute_of(self.anomaly.since));
        let episodes = self.anomaly.later_episodes(&line).into_iter();
        let similar = episodes.filter(|minutes| self.is_similar_to(&line[minutes.clone()]));
        similar
            .map(|minutes| history.time_of(minutes.start)..history.time_of(minutes.end))
            .collect()
    }

    fn score_of_today(&self, today: &History) -> usize {
        let since = self.anomaly.since;
        // An occurrence in the last minutes is the same fault, flapping.
        let separate = self
            .occurrences(today)
            .into_iter()
            .filter(|then| then.end + SHIFT <= since);
        let is_hourly = |then: &Range<u64>| (since - then.start + HOURLY_SHIFT) % HOUR <= 2 * HOURLY_SHIFT;
        let scope = &self.anomaly.scope;
        let incidents = today.disturbed(&scope.environment, Some(&scope.service));
        let was_incident = |then: &Range<u64>| {
            incidents
                .iter()
                .any(|time| time.start < then.end && then.start < time.end)
        };
        let score = |then: Range<u64>| match is_hourly(&then) {
            true => PERIODIC_SCORE,
            // Two faults do not make a third one usual.
            false if self.is_outage() && was_incident(&then) => 0,
            false => IRREGULAR_SCORE,
        };
        separate.map(score).sum()
    }

    fn occurred_on(&self, day: &History, age: u64) -> bool {
        let since = self.anomaly.since;
        let shift = if self.is_outage() { SHIFT } else { JOB_SHIFT };
        self.occurrences(day)
            .iter()
            .any(|then| then.start + age <= since + shift && since <= then.end + age + shift)
    }

    fn required_score(&self) -> usize {
        let is_long = self.anomaly.seen > self.anomaly.since + LONG_OUTAGE;
        if is_long && self.is_outage() {
            LONG_OUTAGE_SCORE
        } else {
            SEASONAL_SCORE
        }
    }
}

/// The traffic of an earlier day at the time of today's drop.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EarlierTraffic {
    Dropped,
    Continued,
    /// The day is not stored, or had little traffic before that time.
    Unknown,
}

impl EarlierDays {
    /// Reads at least these services, or all if none is named. A day that cannot be read has no occurrences.
    pub(crate) async fn read<S: Store>(store: &S, today: Range<u64>, services: &[String], has_lags: bool) -> Self {
        let ahead = if has_lags { 2 * SHIFT } else { HOUR + 2 * SHIFT };
        let mut days = Vec::new();
        for age in AGES {
            let time = today.start.saturating_sub(2 * HOUR + age)..(today.end + ahead).saturating_sub(age);
            let day = History::earlier(store, time, services).await.ok();
            let mut day = day.filter(|day| day.active(0..day.minutes()) * resolution(day) >= KNOWN_MINUTES);
            if let Some(day) = day.as_mut().filter(|_| has_lags) {
                day.add_lags(store).await.ok();
            }
            days.push(day);
        }
        Self(days)
    }

    pub(crate) fn is_seasonal(&self, anomaly: &Anomaly, today: &History) -> bool {
        if anomaly.harm == Harm::Absence {
            return self.is_seasonal_drop(
                &|key| anomaly.scope.has(key),
                anomaly.since..anomaly.seen,
                anomaly.usual,
            );
        }
        let spike = Spike::of(anomaly, today);
        let days = self
            .0
            .iter()
            .zip(AGES)
            .filter(|(day, age)| day.as_ref().is_some_and(|day| spike.occurred_on(day, *age)));
        spike.score_of_today(today) + days.count() * PERIODIC_SCORE >= spike.required_score()
    }

    /// Whether it is usual that these operations, which had `rate` requests a second, have hardly any at this time.
    pub(crate) fn is_seasonal_drop(&self, is_chosen: &dyn Fn(&Key) -> bool, today: Range<u64>, rate: f64) -> bool {
        use EarlierTraffic::{Continued, Dropped, Unknown};
        let traffic_for = |minutes: usize| {
            [0, 1, 2].map(|at| match &self.0[at] {
                Some(day) => earlier_traffic(day, is_chosen, today.start.saturating_sub(AGES[at]), minutes, rate),
                None => Unknown,
            })
        };
        let minutes = ((today.end - today.start) / 60).max(2) as usize;
        let [yesterday, day_before, last_week] = traffic_for(minutes.max(LULL_MINUTES));
        let second_opinion = if day_before == Unknown { last_week } else { day_before };
        let is_daily = yesterday == Dropped && second_opinion != Continued;
        let days_with_short_drop = traffic_for(minutes)
            .iter()
            .filter(|traffic| **traffic == Dropped)
            .count();
        last_week == Dropped || is_daily || days_with_short_drop >= 2
    }
}

fn resolution(day: &History) -> usize {
    day.operations.resolution_minutes().max(1) as usize
}

/// Whether requests fell far for this many minutes, from about `since` on.
fn earlier_traffic(
    day: &History,
    is_chosen: &dyn Fn(&Key) -> bool,
    since: u64,
    minutes: usize,
    rate: f64,
) -> EarlierTraffic {
    let line = day.line(&day.operations, is_chosen, None);
    let length = minutes.next_multiple_of(resolution(day));
    let busy = STEADY * rate * 60.0 * length as f64;
    let mut busiest = 0.0;
    for (at, cells) in line.windows(length).enumerate().take(day.minute_of(since + HOUR)) {
        let requests = Cell::sum(cells).requests;
        busiest = requests.max(busiest);
        // A job may have run much longer. But where nothing else went on either, only the stored spans may have ended.
        let is_timely = match day.time_of(at) {
            start if start > since + SHIFT => day.active(at..at + length) * resolution(day) >= length,
            start => start + SHIFT >= since,
        };
        if is_timely && busiest >= busy && requests <= busiest * STEADY {
            return EarlierTraffic::Dropped;
        }
    }
    if busiest >= busy {
        EarlierTraffic::Continued
    } else {
        EarlierTraffic::Unknown
    }
}
