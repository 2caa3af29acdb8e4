//! Tells the differences that follow from others, so that one incident is one cause.
//!
//! | difference | follows from |
//! |---|---|
//! | a wait for a service: a timeout, a queue of messages or of requests | the slowness of that service, or of one that it calls |
//! | a timeout | a timeout further down in the same traces |
//! | anything in traces that have an error: retries, fallbacks, more load | that error |
//!
//! A timeout that successful calls used to exceed has been lowered, and follows from nothing.

use std::collections::BTreeSet;

use conventions::has_given_up;
use hashbrown::HashMap;
use model::TraceId;

use crate::answer::hits;
use crate::observed::ObservedSample;
use crate::question::Windows;
use comparison::facts::{Measure, Request};
use comparison::findings::Effect;
use comparison::statistics::{Count, weighted_quantile};
use comparison::table::Table;
use comparison::{SECOND, is_within};

/// A difference follows from an error if this share of its traces has the error.
const OVERLAP: f64 = 2.0 / 3.0;
/// A service is slow if its requests take this many times as long, and busy if it works this many times as much.
const SLOW: f64 = 1.5;
const BUSY: f64 = 2.0;
/// A difference explains a slow service if it has this share of the added time.
const EXPLAINS: f64 = 0.25;
/// A timeout is new if successful calls used to exceed it this often, as a part of the share that fails now.
const EXCEEDED: f64 = 0.2;
/// A pod is silent if it has sent no span of a trace that starts this long after the onset.
const SILENT_AFTER: u64 = 3 * SECOND;
/// A pod that has been silent for this long before the onset has ended earlier.
const ENDED_BEFORE: u64 = 60 * SECOND;

/// A difference that may be a cause.
pub(crate) struct Evidence<'a> {
    pub(crate) effect: &'a Effect<'a>,
    /// The share of the window's time that it added, or of the window's traces that it made fail.
    pub(crate) impact: f64,
    /// The service whose spans show it.
    pub(crate) service: &'a str,
    /// The other service that may be at fault: the caller of a slow link, or the peer of slow or failing calls.
    pub(crate) other: Option<&'a str>,
    /// The time that it added to all requests together.
    pub(crate) millis: f64,
    /// For calls that fail at a lowered timeout: its milliseconds, and those that the calls usually take.
    pub(crate) timeout: Option<[f64; 2]>,
    /// Whether a link is slow because its callee is busy.
    pub(crate) is_queueing: bool,
    /// The differences that follow from it.
    pub(crate) fallout: Vec<&'a Effect<'a>>,
}

impl<'a> Evidence<'a> {
    /// The service for which the affected requests wait, without showing why it is late.
    pub(crate) fn awaited(&self) -> Option<&'a str> {
        match self.effect.measure {
            Measure::Lag => Some(self.service),
            Measure::Transit if self.is_queueing => Some(self.service),
            _ => timed_out(self.effect).filter(|_| self.timeout.is_none()),
        }
    }
}

/// The callee for which a failed call has stopped waiting.
pub(crate) fn timed_out<'a>(effect: &'a Effect<'a>) -> Option<&'a str> {
    let fact = effect.fact;
    (effect.measure == Measure::Error && !fact.peer().is_empty() && has_given_up(fact.detail())).then_some(fact.peer())
}

/// The milliseconds of a timeout that has been lowered, and those that the calls usually take.
pub(crate) fn lowered_timeout(observed: &ObservedSample, effect: &Effect<'_>) -> Option<[f64; 2]> {
    let (all, peer, table) = (&observed.requests, timed_out(effect)?, effect.difference.table);
    let longest = |row: &Request, measure| {
        let of_peer = all
            .facts_of(row, measure)
            .filter(|(fact, _)| fact.name() == effect.fact.name() && fact.peer() == peer);
        Some((of_peer.map(|(_, millis)| millis).reduce(f32::max)?, row.sampling_weight))
    };
    let failed = Vec::from_iter(hits(effect).filter_map(|row| longest(row, Measure::Failure)));
    let usual = Vec::from_iter(
        table
            .old_rows()
            .filter_map(|at| longest(table.requests[at], Measure::RoundTrip)),
    );
    let [low, timeout, high] = [0.1, 0.5, 0.6].map(|at| weighted_quantile(failed.iter().copied(), at));
    let longer = Count::weighted(usual.iter().map(|(millis, weight)| (*millis >= timeout, *weight)));
    // The rest of a deadline that was passed down differs from call to call.
    let is_fixed = high - low <= timeout / 2.0;
    (is_fixed && longer.hits >= 3 && longer.share() >= effect.affected() * EXCEEDED)
        .then(|| [low, weighted_quantile(usual, 0.5)].map(f64::from))
}

/// The pods that used to answer at the addresses at which calls fail, and have sent nothing since the onset.
pub(crate) fn silent_pods<'a>(observed: &'a ObservedSample, effect: &Effect<'_>, since: u64) -> Vec<&'a str> {
    let (all, callee) = (&observed.requests, effect.fact.peer());
    let failures = hits(effect).flat_map(|row| all.facts_of(row, Measure::Failure));
    let addresses = BTreeSet::from_iter(
        failures
            .filter(|(fact, _)| fact.peer() == callee)
            .map(|(fact, _)| fact.detail()),
    );
    // By pod: whether it has answered there, and its last trace.
    let mut pods: HashMap<&str, (bool, u64)> = HashMap::new();
    for row in all.rows.iter().filter(|row| all.operation_of(row).service == callee) {
        if let Some(pod) = all.place_of(row, "pod") {
            let (has_answered, last) = pods.entry(pod).or_default();
            *has_answered |= all
                .facts_of(row, Measure::Address)
                .any(|(fact, _)| addresses.contains(fact.detail()) || addresses.contains(""));
            *last = row.start_unix_nanos.max(*last);
        }
    }
    let recent = since.saturating_sub(ENDED_BEFORE)..since + SILENT_AFTER;
    let silent = pods
        .into_iter()
        .filter(|(_, (has_answered, last))| *has_answered && recent.contains(last));
    Vec::from_iter(BTreeSet::from_iter(silent.map(|(pod, _)| pod)))
}

/// Whether the added time of a link passes before the callee begins, while the callee works far more than before.
pub(crate) fn is_queueing(observed: &ObservedSample, effect: &Effect<'_>, windows: Windows) -> bool {
    let (all, table) = (&observed.requests, effect.difference.table);
    let old = table.requests[table.old_rows()].iter().copied();
    let queued = f64::from(all.quantile_of(hits(effect), Measure::Queued, 0.5))
        - f64::from(all.quantile_of(old, Measure::Queued, 0.5));
    let load = |side| {
        let of_service = all.rows.iter().filter(|row| {
            is_within(side, row.start_unix_nanos) && all.operation_of(row).service == table.operation.service
        });
        let (mut millis, mut first, mut last) = (0.0, u64::MAX, 0);
        for row in of_service {
            let [duration, count] =
                [Measure::Duration, Measure::Weight].map(|measure| all.value_of(row, measure).unwrap_or(0.0));
            millis += f64::from(duration * count.max(1.0)) * observed.weight_of(row);
            (first, last) = (first.min(row.start_unix_nanos), last.max(row.start_unix_nanos));
        }
        millis / last.saturating_sub(first).max(SECOND) as f64
    };
    queued >= (effect.new - effect.old) * 0.75 && load(windows.new) >= load(windows.old) * BUSY
}

/// Moves each difference that follows from another one to that one's `fallout`, with its impact. `times` has a table for each
/// time.
pub(crate) fn fold<'a>(
    observed: &'a ObservedSample,
    times: &[Table<'_>],
    mut all: Vec<Evidence<'a>>,
) -> Vec<Evidence<'a>> {
    let weights = |one: &Evidence<'_>| {
        HashMap::<TraceId, f32>::from_iter(hits(one.effect).map(|row| (row.trace, row.sampling_weight)))
    };
    let traces = Vec::from_iter(all.iter().map(weights));
    let overlap = |one: usize, other: usize| {
        let shared = traces[one]
            .iter()
            .map(|(trace, weight)| (traces[other].contains_key(trace), *weight));
        Count::weighted(shared).share()
    };
    let mut order = Vec::from_iter(0..all.len());
    order.sort_by(|a, b| all[*b].impact.total_cmp(&all[*a].impact));
    let mut origins = Origins(Vec::from_iter(0..all.len()));
    for &at in &order {
        let (one, callee) = (&all[at], all[at].awaited());
        let Some(callee) = callee.filter(|_| !has_silent_pods(observed, one)) else {
            continue;
        };
        let (below, added) = (services_below(observed, callee), added_millis(times, callee));
        let is_slowness = |other: &Evidence<'_>| {
            other.awaited().is_none() && added.is_some_and(|added| other.millis >= added * EXPLAINS)
        };
        let is_deeper = |other: usize| {
            let is_waiting =
                all[other].awaited().is_some_and(|deeper| deeper != callee) || all[other].timeout.is_some();
            is_waiting
                && all[other].effect.measure != Measure::Lag
                && (overlap(at, other) >= OVERLAP || added.is_some())
        };
        let explains =
            |other: &&usize| below.contains(all[**other].service) && (is_slowness(&all[**other]) || is_deeper(**other));
        order.iter().filter(explains).any(|other| origins.set(at, *other));
    }
    for &at in order.iter().rev() {
        let is_failed_call =
            |one: &Evidence<'_>| one.effect.measure == Measure::Error && !one.effect.fact.peer().is_empty();
        let explains = |other: &&usize| {
            let (one, error) = (&all[at], &all[**other]);
            // Of two errors, one follows only from a lowered timeout or from a failed call of its own service.
            let is_first = error.timeout.is_some()
                || (is_failed_call(error) && !is_failed_call(one) && error.service == one.service);
            error.effect.measure == Measure::Error
                && (one.effect.measure != Measure::Error || is_first)
                && overlap(at, **other) >= OVERLAP
        };
        if origins.of(at) == at {
            order.iter().filter(explains).any(|other| origins.set(at, *other));
        }
    }
    for &at in order.iter().filter(|at| origins.of(**at) != **at) {
        let (effect, impact) = (all[at].effect, all[at].impact);
        let origin = &mut all[origins.of(at)];
        origin.impact += impact;
        origin.fallout.push(effect);
    }
    let kept = all.into_iter().enumerate().filter(|(at, _)| origins.of(*at) == *at);
    kept.map(|(_, one)| one).collect()
}

/// By difference: the one that it follows from, or itself. There are no cycles.
struct Origins(Vec<usize>);

impl Origins {
    fn of(&self, mut at: usize) -> usize {
        while self.0[at] != at {
            at = self.0[at];
        }
        at
    }

    /// False if `origin` follows from `at`.
    fn set(&mut self, at: usize, origin: usize) -> bool {
        let is_new = self.of(origin) != at;
        if is_new {
            self.0[at] = origin;
        }
        is_new
    }
}

/// Whether calls time out at a pod that has stopped. The other pods are then slow because they have its load.
fn has_silent_pods(observed: &ObservedSample, one: &Evidence<'_>) -> bool {
    let starts = Vec::from_iter(BTreeSet::from_iter(hits(one.effect).map(|row| row.start_unix_nanos)));
    timed_out(one.effect).is_some() && !silent_pods(observed, one.effect, starts[starts.len() / 10]).is_empty()
}

/// A service, and those that it reaches.
fn services_below<'a>(observed: &'a ObservedSample, service: &'a str) -> BTreeSet<&'a str> {
    let (mut below, mut open) = (BTreeSet::from([service]), vec![service]);
    while let Some(caller) = open.pop() {
        let called = observed
            .requests
            .operations
            .entries
            .iter()
            .filter(|operation| operation.caller == caller);
        open.extend(
            called
                .map(|operation| &*operation.service)
                .filter(|callee| below.insert(callee)),
        );
    }
    below
}

/// The time that was added to all requests of a service; `None` unless it is slow.
fn added_millis(times: &[Table<'_>], service: &str) -> Option<f64> {
    let (mut now, mut usually) = (0.0, 0.0);
    for table in times
        .iter()
        .filter(|table| table.columns[0].measure == Measure::Duration && table.operation.service == service)
    {
        let [old, new] = [table.old_rows(), table.new_rows()];
        if !old.is_empty() {
            now += table.weighted_sum(&table.durations, new.clone());
            usually += table.weighted_sum(&table.durations, old.clone()) * table.weight(new) / table.weight(old);
        }
    }
    (now > usually * SLOW).then_some(now - usually)
}
