//! Assigns differences to the services that explain them, and ranks those.
//!
//! A difference in a service's own spans is evidence against that service. A slow link is evidence against either end:
//! against the callee if all its callers suffer, against the caller if all its calls do. The service that explains most
//! takes its evidence, then the next one from the rest (a greedy set cover), so one fault is one cause. Differences that follow
//! from others are set aside first ([`super::fallout`]).

use std::collections::BTreeMap;

use hashbrown::HashMap;
use model::TraceId;

use crate::anomaly::Harm;
use crate::answer::hits;
use crate::constants::CAUSES_MAX;
use crate::fallout::{self, Evidence, timed_out};
use crate::observed::ObservedSample;
use crate::peers::Peers;
use crate::question::Windows;
use comparison::answer::Sides;
use comparison::facts::{Measure, Operation, Request, Requests};
use comparison::findings::Effect;
use comparison::is_within;
use comparison::statistics::weighted_quantile;
use comparison::table::Table;

/// Added time counts if it is this share of the usual duration of the affected traces.
const NOTICEABLE: f64 = 0.1;
/// Users feel this many added milliseconds, and fewer in proportion as a request takes more than that many times as long. Busy
/// machines add less all the time.
const FELT_MILLIS: f64 = 100.0;
const FELT_TIMES: f64 = 3.0;
/// More calls count if they make a request this much longer.
const LONGER: f64 = 1.5;
/// A service that explains less than this part of what the first one does is no cause of its own.
const MINOR: f64 = 0.1;
/// A link with fewer new requests says less about its ends.
const WITNESSES: f64 = 3.0;
/// Times may have a common cause if one grew by this part of the other.
const ALIKE: f64 = 0.5;
/// The part of the blame for a link that depends on other signs of trouble at that end.
const DOUBT: f64 = 0.5;
/// A message may wait this many milliseconds longer. Queues exist to absorb that much, and clocks may differ by it.
const LAG_MIN: f64 = 5_000.0;
/// A message that waits counts as this part of a request that fails.
const LAG_WEIGHT: f64 = 0.25;
/// A request with more tokens counts as this part of one that fails, and one with more model calls, which explain them, twice.
const TOKENS_WEIGHT: f64 = 0.1;

/// The added milliseconds that users feel in a request of this usual duration.
pub(crate) fn felt_millis(usual: f64) -> f64 {
    (((usual * usual + 4.0 * FELT_MILLIS * FELT_TIMES * usual).sqrt() - usual) / 2.0).clamp(2.0, FELT_MILLIS)
}

/// The traces of both sides.
pub(crate) struct Totals {
    pub(crate) traces: Sides<usize>,
    /// From the first start in the window to the last.
    pub(crate) nanos: u64,
    /// Milliseconds of each trace's root.
    durations: HashMap<TraceId, f32>,
    /// Their sum in the window, and the traces of the window; both before sampling.
    millis: f64,
    weight: f64,
    windows: Windows,
}

impl Totals {
    pub(crate) fn of(requests: &Requests, windows: Windows) -> Self {
        let (mut counts, mut durations, mut millis) = (Sides::default(), HashMap::new(), 0.0);
        let (mut first, mut last, mut weight) = (u64::MAX, 0, 0.0);
        for root in requests.traces().map(|trace| &trace[0]) {
            let (start, duration) = (root.start_unix_nanos, requests.value_of(root, Measure::Duration));
            if is_within(windows.new, start) {
                counts.new += 1;
                weight += f64::from(root.sampling_weight);
                millis += f64::from(duration.unwrap_or(0.0)) * f64::from(root.sampling_weight);
                (first, last) = (first.min(start), last.max(start));
            } else if is_within(windows.old, start) {
                counts.old += 1;
                durations.extend(duration.map(|duration| (root.trace, duration)));
            }
        }
        Self {
            traces: counts,
            nanos: last.saturating_sub(first),
            durations,
            millis,
            weight,
            windows,
        }
    }
}

impl Evidence<'_> {
    /// How much users suffer from it, or from what follows from it; they feel it from 1 on.
    fn harm(&self, requests: &Requests) -> f64 {
        let (effect, [usual, now]) = (self.effect, self.effect.durations);
        let (usual, added) = match effect.measure {
            _ if self.fallout.iter().any(|effect| !effect.measure.is_time()) => return 1.0,
            Measure::Transit => (effect.old, effect.new - effect.old),
            Measure::Time | Measure::Own => (usual.max(effect.old), (effect.new - effect.old).min(now - usual)),
            Measure::Error if is_rejection(requests, effect) => return 0.0,
            _ => return 1.0,
        };
        added * mean_weight(requests, effect).max(1.0) / (FELT_MILLIS * (FELT_TIMES * usual / (usual + added)).min(1.0))
    }
}

pub(crate) struct Suspect<'a> {
    pub(crate) service: &'a str,
    pub(crate) impact: f64,
    /// Otherwise it is only noted.
    pub(crate) is_felt: bool,
    /// Never empty; the one that describes the cause best comes first.
    pub(crate) evidence: Vec<Evidence<'a>>,
}

/// Most important first. Services that only have vanished calls come last, because those add no time. If the harm
/// that counts have shown is failure, a service that both fails and is slow is described by its errors.
pub(crate) fn suspects<'a>(
    observed: &'a ObservedSample,
    times: &'a [Table<'a>],
    effects: &'a [Effect<'a>],
    totals: &Totals,
    counted: Option<Harm>,
) -> Vec<Suspect<'a>> {
    let mut rest = Vec::new();
    for effects in effects.chunk_by(|one, next| one.difference.table.operation == next.difference.table.operation) {
        add_evidence(observed, effects, totals, &mut rest);
    }
    let mut rest = fallout::fold(observed, times, rest);
    let links = Links::of(times, &rest, &observed.peers);
    let mut suspects = Vec::new();
    while suspects.len() < CAUSES_MAX {
        let mut scores: BTreeMap<&str, f64> = BTreeMap::new();
        for evidence in &rest {
            for service in [Some(evidence.service), evidence.other].into_iter().flatten() {
                // Evidence without impact still has to be taken by someone.
                *scores.entry(service).or_default() += (evidence.impact + 1e-12) * links.blame(evidence, service);
            }
        }
        let Some((service, _)) = scores.into_iter().max_by(|a, b| a.1.total_cmp(&b.1)) else {
            break;
        };
        let is_taken = |evidence: &mut Evidence<'_>| links.takes(evidence, service);
        let mut evidence: Vec<_> = rest.extract_if(.., is_taken).collect();
        if evidence.is_empty() {
            break;
        }
        let impact = evidence.iter().map(|evidence| evidence.impact).sum();
        // A caller's own trouble says more than one of its links.
        let telling = |one: &Evidence<'_>| {
            let is_outgoing = one.effect.measure == Measure::Transit && one.service != service;
            (
                counted == Some(Harm::Failure) && fails_requests(&observed.requests, one.effect),
                one.impact * if is_outgoing { MINOR } else { 1.0 },
                one.effect.affected(),
            )
        };
        evidence.sort_by(|a, b| telling(b).partial_cmp(&telling(a)).unwrap_or(std::cmp::Ordering::Equal));
        suspects.push(Suspect {
            service,
            impact,
            is_felt: is_felt(&observed.requests, &evidence),
            evidence,
        });
    }
    suspects.sort_by(|a, b| b.impact.total_cmp(&a.impact));
    let largest = suspects
        .iter()
        .find(|suspect| suspect.is_felt)
        .map_or(0.0, |suspect| suspect.impact);
    let is_time = |evidence: &Evidence<'_>| evidence.effect.measure.is_time();
    suspects.retain(|suspect| suspect.impact >= largest * MINOR || !suspect.evidence.iter().all(is_time));
    suspects
}

/// Whether calls are answered with "not found" or "bad request", and their caller does not fail for it.
fn is_rejection(requests: &Requests, effect: &Effect<'_>) -> bool {
    let status = effect
        .fact
        .detail()
        .strip_prefix("status ")
        .and_then(|rest| rest.split(':').next());
    matches!(
        status,
        Some("400" | "404" | "410" | "422" | "NOT_FOUND" | "INVALID_ARGUMENT")
    ) && !fails_requests(requests, effect)
}

/// Whether it is an error with which most of its requests fail.
fn fails_requests(requests: &Requests, effect: &Effect<'_>) -> bool {
    let failed = hits(effect).filter(|row| requests.value_of(row, Measure::Failed).is_some());
    effect.measure == Measure::Error && 2.0 * Request::total_weight(failed) >= effect.hit_weight()
}

/// Differences add up if most requests of one operation have them.
fn is_felt(requests: &Requests, evidence: &[Evidence<'_>]) -> bool {
    let mut sums: BTreeMap<&Operation, f64> = BTreeMap::new();
    evidence.iter().any(|one| {
        let (difference, harm) = (&one.effect.difference, one.harm(requests));
        let sum = sums.entry(difference.table.operation).or_default();
        *sum += if difference.new.share() >= 0.5 { harm } else { 0.0 };
        harm.max(*sum) >= 1.0
    })
}

/// Adds the evidence among the effects of one operation. Each millisecond is counted once.
fn add_evidence<'a>(
    observed: &'a ObservedSample,
    effects: &'a [Effect<'a>],
    totals: &Totals,
    all: &mut Vec<Evidence<'a>>,
) {
    let (requests, service) = (&observed.requests, &*effects[0].difference.table.operation.service);
    let of = |measure| effects.iter().filter(move |effect| effect.measure == measure);
    let mut add = |effect: &'a Effect<'a>, impact, other: &'a str| {
        let [old, new] = match effect.measure {
            Measure::Calls | Measure::Steps => effect.durations,
            measure if measure.is_time() => [effect.old, effect.new],
            _ => [0.0; 2],
        };
        let timeout = fallout::lowered_timeout(observed, effect);
        let is_queueing = effect.measure == Measure::Transit && fallout::is_queueing(observed, effect, totals.windows);
        all.push(Evidence {
            effect,
            impact,
            service,
            other: Some(other).filter(|other| !other.is_empty() && timeout.is_none()),
            millis: (new - old) * effect.hit_weight(),
            timeout,
            is_queueing,
            fallout: Vec::new(),
        });
    };
    let added_time = |effect: &'a Effect<'a>, [old, new]: [f64; 2]| {
        let impact = impact_of_time(requests, effect, new - old, totals)?;
        Some((effect, impact))
    };
    let timed = |effect: &'a Effect<'a>| added_time(effect, [effect.old, effect.new]);
    let is_longer = |effect: &&Effect<'_>| effect.durations[1] >= effect.durations[0] * LONGER;
    // An agent's further steps bring its other calls with them.
    let steps = of(Measure::Steps).find(|effect| effect.is_harmful);
    let more_calls = of(steps.map_or(Measure::Calls, |steps| steps.measure)).filter(is_longer);
    let more_calls = more_calls.filter_map(|effect| added_time(effect, effect.durations));
    let spans: Vec<_> = of(Measure::Time)
        .filter(|one| one.is_harmful)
        .filter_map(timed)
        .collect();
    let own = of(Measure::Own).filter(|one| one.is_harmful).find_map(timed);
    let in_spans: f64 = spans.iter().map(|(_, impact)| impact).sum();
    // A query that is repeated brings other calls with it, such as for its connection.
    let time_in = |calls: &Effect<'_>| {
        let time = of(Measure::Time).find(|time| time.fact.spans() == calls.fact.spans());
        time.map_or(0.0, Effect::growth)
    };
    let more_calls = more_calls.max_by(|a, b| time_in(a.0).total_cmp(&time_in(b.0)).then(a.1.total_cmp(&b.1)));
    let mut untimed_steps = steps;
    match (more_calls, own) {
        (Some((effect, impact)), _) if impact >= in_spans.max(own.map_or(0.0, |(_, impact)| impact)) / 2.0 => {
            add(effect, impact, "");
            untimed_steps = None;
        }
        // The time is spread over the request's spans, as under contention for the CPU.
        (_, Some((effect, impact))) if impact > 2.0 * in_spans => add(effect, impact, ""),
        _ => {
            for (effect, impact) in spans {
                add(effect, impact, effect.fact.peer());
            }
        }
    }
    for (effect, impact) in of(Measure::Transit).filter_map(timed) {
        add(effect, impact, &effect.difference.table.operation.caller);
    }
    let of_traces = |effect: &Effect<'_>| effect.affected_requests() / totals.weight;
    for effect in of(Measure::Error) {
        add(effect, of_traces(effect), effect.fact.peer());
    }
    if let Some(effect) = untimed_steps {
        add(effect, 2.0 * TOKENS_WEIGHT * of_traces(effect), "");
    }
    for effect in of(Measure::Tokens).filter(|effect| effect.is_harmful) {
        add(effect, TOKENS_WEIGHT * of_traces(effect), "");
    }
    for effect in of(Measure::Lag).filter(|effect| longest_lag(requests, effect) - effect.old >= LAG_MIN) {
        // Only some of the links are followed.
        let is_consumed = |row: &&Request| {
            is_within(totals.windows.new, row.start_unix_nanos)
                && requests.operation_of(row) == effect.difference.table.operation
        };
        let consumed = Request::total_weight(requests.rows.iter().filter(is_consumed));
        add(effect, LAG_WEIGHT * effect.affected() * consumed / totals.weight, "");
    }
    for effect in of(Measure::Missing).filter(|effect| effect.is_harmful && !is_saving(observed, effect)) {
        add(effect, 0.0, "");
    }
}

/// The milliseconds that affected messages wait at worst, without outliers. A backlog grows, so their median is out of date.
pub(crate) fn longest_lag(requests: &Requests, effect: &Effect<'_>) -> f64 {
    requests.quantile_of(hits(effect), Measure::Lag, 0.9).into()
}

/// Whether a query or a call to the outside has vanished. Caches and releases save those all the time.
pub(crate) fn is_saving(observed: &ObservedSample, effect: &Effect<'_>) -> bool {
    let (peers, peer) = (&observed.peers, effect.fact.peer());
    effect.measure == Measure::Missing && (peers.is_database(peer) || peers.is_outside(peer))
}

/// The share of the window's time that `millis` more in each hit have added; `None` if users would not notice them.
fn impact_of_time(requests: &Requests, effect: &Effect<'_>, millis: f64, totals: &Totals) -> Option<f64> {
    let table = effect.difference.table;
    let added = millis * mean_weight(requests, effect);
    let old = table.requests[table.old_rows()].iter();
    let old = old.filter_map(|row| Some((*totals.durations.get(&row.trace)?, row.sampling_weight)));
    let usual = f64::from(weighted_quantile(old, 0.5));
    let affected = effect.affected_requests();
    (added > usual * NOTICEABLE).then(|| added * affected / totals.millis.max(added * affected))
}

/// How many of the affected requests each of their traces waits for.
fn mean_weight(requests: &Requests, effect: &Effect<'_>) -> f64 {
    let awaited = |row| requests.value_of(row, Measure::Weight).map_or(1.0, f64::from);
    let weighted = hits(effect).map(|row| awaited(row) * f64::from(row.sampling_weight));
    weighted.sum::<f64>() / effect.hit_weight()
}

/// The mean change of a time, significant or not.
#[derive(Default, Clone, Copy)]
struct Trend {
    /// Summed over the new requests before sampling, of which there are `weight`.
    added_millis: f64,
    weight: f64,
    /// The stored ones among them.
    requests: f64,
    is_significant: bool,
}

impl Trend {
    /// From 0 to 1: whether the time has grown in the order of `millis`, as a common cause would make it.
    fn resembles(&self, millis: f64) -> f64 {
        match self.is_significant {
            true => 1.0,
            false => (self.added_millis / self.weight / (millis * ALIKE)).clamp(0.0, 1.0),
        }
    }
}

/// The trends of all links and services. A few requests prove nothing alone, but they tell at which end of a link to
/// look.
struct Links<'a> {
    peers: &'a Peers,
    /// By caller and callee.
    transit: BTreeMap<(&'a str, &'a str), Trend>,
    own: BTreeMap<&'a str, Trend>,
    /// Pairs of a service and an untraced peer for which it waits longer, with the added milliseconds.
    waits: BTreeMap<(&'a str, &'a str), f64>,
}

impl<'a> Links<'a> {
    /// `times` has a table for each time.
    fn of(times: &'a [Table<'a>], evidence: &[Evidence<'a>], peers: &'a Peers) -> Self {
        let mut links = Self {
            peers,
            transit: BTreeMap::new(),
            own: BTreeMap::new(),
            waits: BTreeMap::new(),
        };
        for table in times
            .iter()
            .filter(|table| !table.old_rows().is_empty() && !table.new_rows().is_empty())
        {
            let (Operation { service, caller, .. }, measure) = (table.operation, table.columns[0].measure);
            let trend = match measure {
                Measure::Transit if caller != service => links.transit.entry((caller, service)).or_default(),
                Measure::Own => links.own.entry(service).or_default(),
                _ => continue,
            };
            let values = table.total(measure);
            let sum = |rows| table.weighted_sum(&values, rows);
            let [old, new] = [table.old_rows(), table.new_rows()].map(|rows| table.weight(rows));
            trend.added_millis += sum(table.new_rows()) - sum(table.old_rows()) * new / old;
            trend.weight += new;
            trend.requests += table.new_rows().len() as f64;
        }
        let timeouts = evidence
            .iter()
            .filter_map(|one| Some(((one.service, timed_out(one.effect)?), 0.0)));
        links.waits.extend(timeouts);
        for one in evidence.iter().filter(|one| one.effect.measure.is_time()) {
            let trend = match (one.effect.measure, one.other) {
                // A caller without a service name has a link too.
                (Measure::Transit, caller) => {
                    let link = (caller.unwrap_or_default(), one.service);
                    links.transit.entry(link).or_default()
                }
                (_, peer) => {
                    links
                        .waits
                        .extend(peer.map(|peer| ((one.service, peer), one.effect.new - one.effect.old)));
                    links.own.entry(one.service).or_default()
                }
            };
            (trend.is_significant, trend.requests) = (true, trend.requests.max(WITNESSES));
        }
        links
    }

    /// Of the chosen links: how many have grown like one that grew by `millis`, and how many there are.
    fn count(&self, millis: f64, is_chosen: impl Fn(&str, &str) -> bool) -> (f64, f64) {
        let chosen = self
            .transit
            .iter()
            .filter(|((caller, callee), _)| is_chosen(caller, callee));
        chosen.fold((0.0, 0.0), |(slow, all), (_, trend)| {
            let weight = (trend.requests / WITNESSES).min(1.0);
            (slow + weight * trend.resembles(millis), all + weight)
        })
    }

    /// How well a fault of `service` explains a slow link, from 0 to 1.
    fn blame_for_link(&self, evidence: &Evidence<'_>, service: &str) -> f64 {
        let millis = evidence.effect.growth();
        let (slow_in, all_in) = self.count(millis, |_, callee| callee == service);
        let (slow_out, all_out) = self.count(millis, |caller, _| caller == service);
        let own = self.own.get(service).map_or(0.0, |trend| trend.resembles(millis));
        // The same fault's other signs, beside this link.
        let signs = (slow_in + slow_out + own - 1.0).max(0.0);
        let support = 1.0 - DOUBT / (1.0 + signs);
        match evidence.service == service {
            true => support * slow_in / all_in,
            // A lone slow link counts for its callee.
            false => support * slow_out / (all_out + (1.0 - signs).max(0.0)),
        }
    }

    /// How well a fault of `service` explains the evidence, from 0 to 1.
    fn blame(&self, evidence: &Evidence<'_>, service: &str) -> f64 {
        let is_own = evidence.service == service;
        let waiting = |peer| self.waits.keys().filter(|(_, known)| *known == peer).count();
        // A caller whose network is slow waits for all its peers.
        let waits_elsewhere = |peer| {
            let (effect, mut waits) = (evidence.effect, self.waits.iter());
            let is_alike = |millis: f64| effect.measure.is_time() && millis >= (effect.new - effect.old) * ALIKE;
            waits.any(|((caller, other), millis)| *caller == evidence.service && *other != peer && is_alike(*millis))
        };
        match (evidence.effect.measure, evidence.other) {
            (Measure::Transit, _) if evidence.is_queueing => f64::from(is_own),
            (Measure::Transit, _) => self.blame_for_link(evidence, service),
            (_, None) => 1.0,
            (_, Some(peer)) if peer == evidence.service => 1.0,
            (_, Some(peer)) if self.peers.is_outside(peer) && !waits_elsewhere(peer) => f64::from(!is_own),
            // A peer that refuses calls is at fault. A slow query is its sender's, unless several services wait.
            (Measure::Error, Some(peer)) if !self.peers.is_database(peer) || timed_out(evidence.effect).is_none() => {
                f64::from(!is_own)
            }
            (_, Some(peer)) => f64::from(is_own == (waiting(peer) < 2)),
        }
    }

    /// Whether the evidence belongs to `service`, once that is found to be a cause.
    fn takes(&self, evidence: &Evidence<'_>, service: &str) -> bool {
        (evidence.service == service || evidence.other == Some(service)) && self.blame(evidence, service) > 0.0
    }
}
