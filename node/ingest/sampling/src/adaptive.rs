//! The controller of adaptive strategies, which gives each entry operation the rate at which it sends the target number of traces.
//!
//! | the operation's sender | its traffic | its counts |
//! |---|---|---|
//! | states its rate, as Go's SDK does | the weighted count | are right |
//! | ignores the strategy | the count | are right |
//! | follows the strategy silently, as Java's SDK does | the count divided by the served rate | are estimates |
//!
//! The last two differ in whether the count follows a change of the rate. A silent sender's traces are weighted by the served rate
//! only while their ids prove that rate ([`Operation::assume`]), because a wrong guess would multiply counts that were right.

use std::collections::BTreeMap;

use model::TraceId;
use model::weight::Schedule;
use serde::{Deserialize, Serialize};
use settings::sampling::{Goal, SamplingStrategy, goal_of};

use crate::{RATE_MIN, SECOND, rate_of, rounded};

/// The length of an [`Interval`], and their number in a round.
pub const INTERVAL_NANOS: u64 = 10 * SECOND;
pub const INTERVALS: u32 = 12;
/// These two bounds keep the record of a service below the ring's limit. The operations with the lowest rates stay.
pub const OPERATIONS_MAX: usize = 100;
pub const NAME_BYTES_MAX: usize = 256;
/// SDKs fetch their strategy once a minute by default.
const POLL_DELAY: u64 = 65 * SECOND;
/// A rate is judged after this many intervals in which every SDK had it.
const SETTLED_INTERVALS_MIN: usize = 3;
/// A rate stays while it is within this factor of the ideal one.
const TOLERANCE: f64 = 1.25;
/// A rate rises by at most this factor at once, because a pause of a busy operation may be short.
const RISE_MAX: f64 = 4.0;
/// A smaller change of the rate cannot be told from a change of the traffic.
const VISIBLE_FACTOR_MIN: f64 = 1.5;
/// Roots with a higher mean weight from their sender carry a rate.
const STATED_WEIGHT_MIN: f64 = 1.1;
/// A proof uses at least this many of the newest ids if there are as many, and unsampled ids pass it with at most this probability.
const PROOF_IDS: usize = 8;
const CHANCE_MAX: f64 = 0.000_1;
/// A span that is later than this many assumed rates is not weighted.
const ASSUMED_STEPS_MAX: usize = 4;

/// The state of one service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Service {
    /// The entry operations that are not sent in full, by the name of their root spans.
    pub operations: BTreeMap<String, Operation>,
    /// From and until when its SDK has sampled silently, in unix nanoseconds. The end is `u64::MAX` while it does.
    pub estimated: Option<(u64, u64)>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    /// The probability that is served.
    pub rate: f64,
    pub since_unix_nanos: u64,
    pub is_followed_silently: bool,
    /// The rates by which its silent roots are weighted.
    pub assumed: Schedule,
    /// Present from a change of the rate until its effect is known.
    pub expected: Option<ExpectedRates>,
}

/// The traces per second that should arrive after a change of the rate.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct ExpectedRates {
    if_followed: f64,
    if_ignored: f64,
}

/// The root spans of one operation that start in [`INTERVAL_NANOS`].
#[derive(Debug, Clone, Copy, Default)]
pub struct Interval {
    pub start_unix_nanos: u64,
    pub stored: f64,
    /// The stored ones divided by the rate at ingestion.
    pub arrived: f64,
    /// The stored ones with all their weights.
    pub weighted: f64,
}

impl Interval {
    fn sum(intervals: &[Self]) -> Self {
        intervals.iter().fold(Self::default(), |sum, one| Self {
            stored: sum.stored + one.stored,
            arrived: sum.arrived + one.arrived,
            weighted: sum.weighted + one.weighted,
            ..sum
        })
    }
}

/// Where the ratio samplers of OpenTelemetry put a trace: they keep it at every rate above this number. Java's takes the magnitude of
/// the id's low half as a signed number, and the others take that half as unsigned. This is the lesser of the two.
pub fn ratio_position(trace: &TraceId) -> f64 {
    let low = trace.to_u128() as u64;
    let signed = low.cast_signed().unsigned_abs() as f64 / i64::MAX as f64;
    signed.min(low as f64 / u64::MAX as f64)
}

impl Default for Operation {
    fn default() -> Self {
        Self {
            rate: 1.0,
            since_unix_nanos: 0,
            is_followed_silently: false,
            assumed: Schedule::default(),
            expected: None,
        }
    }
}

impl Operation {
    /// Updates the rate from the latest intervals, which ascend. `is_polled` tells whether any SDK of the service fetches strategies.
    pub fn adjust(&mut self, goal: Goal, intervals: &[Interval], is_polled: bool, now: u64) {
        if !is_polled {
            self.is_followed_silently = false;
            self.assumed = self.assumed.with(now, 1.0, ASSUMED_STEPS_MAX);
        }
        // A clock that was set back must not hold the rate.
        self.since_unix_nanos = self.since_unix_nanos.min(now);
        let is_stated = self.is_stated(intervals);
        let settled = self.settled(intervals, is_stated);
        let sum = Interval::sum(settled);
        let seconds = (settled.len() as u64 * INTERVAL_NANOS / SECOND) as f64;
        let arrived = sum.arrived / seconds;
        if !settled.is_empty() {
            let has_followed = self.expected.take().map(|expected| expected.was_followed(arrived));
            let is_followed = self.is_assumed() || has_followed.unwrap_or(self.is_followed_silently);
            self.is_followed_silently = is_polled && !is_stated && is_followed;
        }
        let rate = match goal {
            Goal::Percent(percent) if is_polled => rate_of(percent),
            Goal::Percent(_) => 1.0,
            Goal::TracesPerSecond(_) if settled.is_empty() => self.rate,
            Goal::TracesPerSecond(target) => {
                let traffic = match self.is_followed_silently {
                    true => arrived / self.rate,
                    false => sum.weighted / seconds,
                };
                self.rate_towards(target / traffic, sum.stored)
            }
        };
        if rate != self.rate {
            let factor = rate / self.rate;
            let is_visible = factor.max(1.0 / factor) >= VISIBLE_FACTOR_MIN || !self.is_followed_silently;
            self.expected = (is_visible && factor.is_normal() && arrived > 0.0).then(|| ExpectedRates {
                if_followed: rounded(arrived * factor, 4),
                if_ignored: rounded(arrived, 4),
            });
            self.rate = rate;
            self.since_unix_nanos = now;
        }
    }

    /// The next rate, if the ideal one was computed from this many spans.
    fn rate_towards(&self, ideal: f64, spans: f64) -> f64 {
        if ideal >= 1.0 && self.rate * RISE_MAX >= 1.0 {
            return 1.0;
        }
        let factor = ideal / self.rate;
        // Two standard deviations of the count.
        let noise = 1.0 + 2.0 / spans.max(1.0).sqrt();
        match factor.max(1.0 / factor) > TOLERANCE.max(noise) {
            true => rounded(ideal.clamp(RATE_MIN, (self.rate * RISE_MAX).clamp(RATE_MIN, 1.0)), 2),
            false => self.rate,
        }
    }

    /// The intervals that tell the present traffic.
    fn settled<'a>(&self, intervals: &'a [Interval], is_stated: bool) -> &'a [Interval] {
        if self.since_unix_nanos == 0 {
            // The traffic may have begun in the middle of its first interval.
            let first = intervals.iter().position(|interval| interval.stored > 0.0);
            return first.map_or(intervals, |first| &intervals[first + usize::from(first > 0)..]);
        }
        let from = self.since_unix_nanos + if is_stated { 0 } else { POLL_DELAY };
        let settled = &intervals[intervals.partition_point(|interval| interval.start_unix_nanos < from)..];
        if settled.len() >= SETTLED_INTERVALS_MIN {
            settled
        } else {
            &[]
        }
    }

    fn is_assumed(&self) -> bool {
        self.assumed.at(u64::MAX) < 1.0
    }

    fn is_stated(&self, intervals: &[Interval]) -> bool {
        let latest = intervals.iter().rfind(|interval| interval.stored > 0.0);
        !self.is_assumed() && latest.is_some_and(|latest| latest.weighted > STATED_WEIGHT_MIN * latest.arrived)
    }

    /// Whether the assumed rate may be out of date, so that [`Operation::assume`] should see the newest ids.
    pub fn needs_ids(&self, intervals: &[Interval]) -> bool {
        let assumed = self.assumed.at(u64::MAX);
        let has_unweighted = |latest: &Interval| latest.weighted * assumed * TOLERANCE < latest.arrived;
        !self.is_stated(intervals) && (assumed != self.rate || intervals.last().is_some_and(has_unweighted))
    }

    /// Sets the assumed rate from the ids of the latest traces, of which the newest is first. A ratio sampler sends only ids below
    /// its rate, which a sender without one does not do for long.
    pub fn assume(&mut self, traces: &[TraceId], now: u64) {
        let current = self.assumed.at(u64::MAX);
        let mut next = 1.0;
        for rate in [self.rate.max(current), self.rate.min(current)] {
            // The two kinds of samplers together keep one and a half times the rate.
            let chance = 1.5 * rate;
            if !(RATE_MIN..1.0).contains(&chance) {
                continue;
            }
            let needed = (CHANCE_MAX.ln() / chance.ln()).ceil() as usize;
            let mut newest = traces.iter().take(needed.max(PROOF_IDS));
            let is_possible = newest.all(|trace| ratio_position(trace) < rate);
            if is_possible && (rate == current || traces.len() >= needed) {
                next = rate;
            }
        }
        self.assumed = self.assumed.with(now, next, ASSUMED_STEPS_MAX);
        self.is_followed_silently |= self.is_assumed();
    }
}

impl ExpectedRates {
    fn was_followed(self, arrived: f64) -> bool {
        let midpoint = (self.if_followed * self.if_ignored).sqrt();
        (arrived < midpoint) == (self.if_followed < midpoint)
    }
}

impl Service {
    /// Ends a round: forgets the operations that are sent in full, and notes whether its counts are estimates.
    pub fn finish(&mut self, now: u64) {
        self.operations.retain(|_, one| one.rate < 1.0 || one.is_assumed());
        let mut rates = Vec::from_iter(self.operations.iter().map(|(name, one)| (one.rate, name.clone())));
        rates.sort_by(|a, b| a.0.total_cmp(&b.0));
        for (_, name) in rates.iter().skip(OPERATIONS_MAX) {
            self.operations.remove(name);
        }
        let silent = self.operations.values().filter(|one| one.is_followed_silently);
        self.estimated = match (silent.map(|one| one.since_unix_nanos).min(), self.estimated) {
            (Some(_), Some((from, _))) | (Some(from), None) => Some((from, u64::MAX)),
            (None, known) => known.map(|(from, until)| (from, until.min(now))),
        };
    }

    pub fn has_assumed_rates(&self) -> bool {
        self.operations.values().any(Operation::is_assumed)
    }
}

/// The probabilities that the SDKs of one service are given.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ServedProbabilities {
    pub operations: BTreeMap<String, f64>,
    /// `None` if no strategy covers the other operations.
    pub others: Option<f64>,
}

impl ServedProbabilities {
    /// `None` if no strategy applies to the service. An operation that is not known to exceed its target is sent in full.
    pub fn of(strategies: &[SamplingStrategy], service: &str, state: Option<&Service>) -> Option<Self> {
        let rate = |operation: Option<&str>| match goal_of(strategies, Some(service), operation)? {
            Goal::Percent(percent) => Some(rate_of(percent)),
            Goal::TracesPerSecond(_) => {
                let known = state
                    .zip(operation)
                    .and_then(|(state, name)| state.operations.get(name));
                Some(known.map_or(1.0, |known| known.rate))
            }
        };
        let own = strategies
            .iter()
            .filter(|one| one.service.as_deref().is_none_or(|name| name == service));
        let named = own.filter_map(|one| one.operation.as_ref());
        let names = named.chain(state.iter().flat_map(|state| state.operations.keys()));
        let served = Self {
            operations: names
                .filter_map(|name| Some((name.clone(), rate(Some(name))?)))
                .collect(),
            others: rate(None),
        };
        (served != Self::default()).then_some(served)
    }
}

#[cfg(test)]
mod tests;
