//! Seasonality: whether an anomaly also occurred in earlier hours, on the last two days or last week.
//!
//! An earlier occurrence counts only if it was about as long and as severe. An outage is seasonal only on a schedule, because one
//! that keeps returning at other times is a crash loop. All times are unix seconds.

use std::ops::Range;

use counts::Key;

use crate::anomaly::{Anomaly, Harm};
use crate::constants::STEADY;
use crate::history::{History, KNOWN_MINUTES, MinuteTotals};
use comparison::store::Store;

/// The end of a message about a seasonal change.
pub(crate) const SEASONAL: &str = ", as at earlier times (seasonal)";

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

/// The hours around a daily job have no more outages than this.
const DAILY_MAX: usize = 2;

/// The score of an earlier occurrence at the same time of its hour or day.
const PERIODIC_SCORE: usize = 2;
/// The score of one at any other time of the last hours, unless it is an outage.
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
    total: MinuteTotals,
}

impl<'a> Spike<'a> {
    fn of(anomaly: &'a Anomaly, today: &History) -> Self {
        let line = anomaly.line(today).unwrap_or_default();
        let minutes = today.minute_of(anomaly.since)..today.minute_of(anomaly.seen + 59);
        Self {
            anomaly,
            total: MinuteTotals::sum(line.get(minutes).unwrap_or_default()),
        }
    }

    fn is_outage(&self) -> bool {
        let is_stalled =
            |limit: f64| self.total.share() >= STALLED_SHARE && self.total.hit_millis() >= limit + STALLED_MILLIS;
        self.anomaly.harm != Harm::Lag && self.anomaly.limit.is_none_or(is_stalled)
    }

    /// Whether it is not much longer or worse than an episode with these minutes.
    fn is_similar_to(&self, episode: &[MinuteTotals]) -> bool {
        let earlier = MinuteTotals::sum(episode);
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

    /// `days` has the occurrences around this time of day, by their age.
    fn score(&self, today: &History, days: &[(Vec<Range<u64>>, u64)]) -> usize {
        let (since, is_outage) = (self.anomaly.since, self.is_outage());
        let all = self.occurrences(today);
        // An occurrence in the last minutes is the same fault, flapping.
        let separate = all.iter().filter(|then| then.end + SHIFT <= since);
        let is_hourly = |then: &&Range<u64>| (since - then.start + HOURLY_SHIFT) % HOUR <= 2 * HOURLY_SHIFT;
        let (hours, irregular): (Vec<_>, Vec<_>) = separate.partition(is_hourly);
        let shift = if is_outage { SHIFT } else { JOB_SHIFT };
        let days = days.iter().filter(|(occurrences, age)| {
            let mut around = occurrences.iter();
            around.any(|then| then.start + age <= since + shift && since <= then.end + age + shift)
        });
        if !is_outage {
            return (hours.len() + days.count()) * PERIODIC_SCORE + irregular.len() * IRREGULAR_SCORE;
        }
        let starts = Vec::from_iter(all.iter().map(|then| then.start).chain([since]));
        // Two outages may lie an hour apart by chance.
        let periodic = match hours.len() + days.clone().count() {
            both @ 2.. if !hours.is_empty() && repeat_hourly(&starts, today) => both,
            _ if starts.len() > DAILY_MAX => 0,
            _ => days.filter(|(occurrences, _)| occurrences.len() <= DAILY_MAX).count(),
        };
        periodic * PERIODIC_SCORE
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

/// Whether each of these ascending times has another one an hour before it and after it, as far as the history tells.
fn repeat_hourly(starts: &[u64], today: &History) -> bool {
    let is_missing = |time: u64| {
        let known = today.start + HOURLY_SHIFT..starts[starts.len() - 1];
        known.contains(&time)
            && today.is_active[today.minute_of(time - HOURLY_SHIFT)]
            && starts.iter().all(|start| start.abs_diff(time) > HOURLY_SHIFT)
    };
    !starts
        .iter()
        .any(|start| is_missing(start.saturating_sub(HOUR)) || is_missing(start + HOUR))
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
        let days = self.0.iter().zip(AGES);
        let days = Vec::from_iter(days.filter_map(|(day, age)| Some((spike.occurrences(day.as_ref()?), age))));
        spike.score(today, &days) >= spike.required_score()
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
        let requests = MinuteTotals::sum(cells).requests;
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
