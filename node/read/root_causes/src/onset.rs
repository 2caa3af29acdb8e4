//! When a difference began and ended, and to which pods it is confined.
//!
//! Both are questions of evidence, so stored requests count without their sampling weights.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use query::source::TimeRange;

use comparison::facts::{Measure, PLACES, Request, Requests};
use comparison::findings::Effect;
use comparison::is_within;
use comparison::statistics::{Count, fisher};

/// A change is over if the requests after it are this much likelier to be healthy, as a natural logarithm.
const RECOVERED: f64 = 10.0;
/// Requests outside a place are healthy if they have at most this part of its additional hits.
const OUTSIDE_MAX: f64 = 0.2;
const PLACE_LEVEL: f64 = 0.001;

/// In unix nanoseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Course {
    pub(crate) since: u64,
    pub(crate) until: Option<u64>,
}

/// All sampled requests of an effect's operation, by start, and whether each is affected.
pub(crate) struct Timeline<'a> {
    requests: Vec<(&'a Request, bool)>,
    /// The shares of affected requests before the window and in it.
    shares: [f64; 2],
}

/// The place of an effect.
#[derive(Default)]
pub(crate) struct Confinement {
    pub(crate) places: BTreeMap<String, String>,
    /// The key of the place that separates affected from healthy requests best.
    pub(crate) best: Option<&'static str>,
}

impl<'a> Timeline<'a> {
    pub(crate) fn of(all: &'a Requests, effect: &Effect<'_>, [old, new]: [TimeRange; 2]) -> Self {
        let operation = all.operations.number_of(effect.difference.table.operation);
        let fact = all.facts.number_of(effect.fact);
        let is_affected = |request: &'a Request| {
            let value = all.values_of(request).iter().find(|(known, _)| Some(*known) == fact);
            let is_hit = match value {
                _ if effect.measure == Measure::Missing => value.is_none(),
                Some((_, value)) => *value >= effect.difference.limit,
                None if effect.measure.is_time() => return None,
                None => false,
            };
            Some((request, is_hit))
        };
        let of_operation = all.rows.iter().filter(|request| Some(request.operation) == operation);
        let mut requests: Vec<_> = of_operation.filter_map(is_affected).collect();
        requests.sort_by_key(|(request, _)| (request.start_unix_nanos, request.trace));
        let shares = [old, new].map(|side| {
            let within = requests
                .iter()
                .filter(|(request, _)| is_within(side, request.start_unix_nanos));
            smoothed_share(within)
        });
        Self { requests, shares }
    }

    /// The run of requests that overlaps `window` and is likeliest to be affected, by a cumulative sum of log-likelihood
    /// ratios. The second pass uses the share within the first pass's run, which the window's healthy part diluted.
    pub(crate) fn course(&self, window: TimeRange) -> Course {
        let start_of = |at: usize| self.requests[at].0.start_unix_nanos;
        let [usual, mut affected] = self.shares;
        let mut course = Course {
            since: window.start_unix_nanos,
            until: None,
        };
        for _ in 0..2 {
            let [miss, hit] = [(1.0 - affected) / (1.0 - usual), affected / usual].map(f64::ln);
            let ratio = |at: usize| if self.requests[at].1 { hit } else { miss };
            let (mut best, mut sum, mut from) = (None, 0.0, 0);
            for at in 0..self.requests.len() {
                if sum <= 0.0 {
                    (sum, from) = (0.0, at);
                }
                sum += ratio(at);
                let overlaps = start_of(from) <= window.end_unix_nanos && start_of(at) >= window.start_unix_nanos;
                if overlaps && sum > best.map_or(0.0, |(sum, _, _)| sum) {
                    best = Some((sum, from, at));
                }
            }
            let Some((_, first, last)) = best.filter(|_| affected > usual) else {
                break;
            };
            let is_over = (last + 1..self.requests.len()).map(ratio).sum::<f64>() < -RECOVERED;
            course = Course {
                since: start_of(first),
                until: is_over.then(|| start_of(last)),
            };
            affected = smoothed_share(self.requests[first..=last].iter());
        }
        course
    }

    /// The places outside of which the requests of `during` are healthy. `service` is the operation's own, or its caller.
    pub(crate) fn confinement(&self, all: &Requests, during: TimeRange, service: &str) -> Confinement {
        let of_service = all.rows.iter().rev();
        let of_service = of_service.filter(|request| all.operations[request.operation].service == service);
        let first_in: HashMap<_, _> = of_service.map(|request| (request.trace, request)).collect();
        let mut counts: BTreeMap<(&str, &str), Count> = BTreeMap::new();
        let mut total = Count::default();
        for (request, is_hit) in &self.requests {
            if !is_within(during, request.start_unix_nanos) {
                continue;
            }
            let is_own = all.operations[request.operation].service == service;
            let Some(request) = is_own.then_some(request).or(first_in.get(&request.trace)) else {
                continue;
            };
            total.add(*is_hit);
            let facts = all.values_of(request).iter().map(|(fact, _)| &all.facts[*fact]);
            for fact in facts.filter(|fact| fact.measure() == Measure::Place) {
                counts.entry((fact.name(), fact.detail())).or_default().add(*is_hit);
            }
        }
        let (mut found, mut best_p) = (Confinement::default(), f64::INFINITY);
        for key in PLACES {
            let of_key = counts.iter().filter(|((known, _), _)| *known == key);
            let Some(((_, value), inside)) = of_key.max_by_key(|(_, count)| count.hits) else {
                continue;
            };
            let outside = Count::unweighted(total.hits - inside.hits, total.of - inside.of);
            let (p, usual) = (fisher(outside, *inside), self.shares[0]);
            let is_rest_healthy = outside.share() - usual <= (inside.share() - usual) * OUTSIDE_MAX;
            // Two sick pods of thirty leave the rest healthy on average, too.
            let has_most = outside.hits as f64 - usual * outside.of as f64 <= inside.hits as f64 * OUTSIDE_MAX;
            let is_confined = p <= PLACE_LEVEL && is_rest_healthy && has_most;
            if is_confined {
                found.places.insert(key.to_owned(), (*value).to_owned());
            }
            // Of places with the same requests, the narrowest is named.
            if is_confined && p < best_p {
                (found.best, best_p) = (Some(key), p);
            }
        }
        found
    }
}

/// The share of affected requests, never 0 or 1.
fn smoothed_share<'r>(requests: impl Iterator<Item = &'r (&'r Request, bool)>) -> f64 {
    let mut count = Count::default();
    requests.for_each(|(_, is_hit)| count.add(*is_hit));
    (count.hits as f64 + 0.5) / (count.of as f64 + 1.0)
}
