//! One cause while it lasts: its course by the counts of its anomalies, and the later causes that are the same.
//!
//! All times are unix seconds.

use std::collections::BTreeSet;
use std::mem::take;

use serde::{Deserialize, Serialize};

use crate::anomaly::{Anomaly, Harm};
use crate::answer::{Cause, Symptom};
use crate::chart::Chart;
use crate::constants::{BASELINE, TOGETHER};
use crate::detection::ANOMALIES_MAX;
use crate::history::{Disturbance, History, Scope};
use crate::impact::{Impact, Measurement, Suffering};
use crate::repeats::{HitTraces, repeated_shares};
use crate::rollouts::{Rollout, add_rollouts};
use comparison::SECOND;
use comparison::answer::Kind;
use comparison::findings::number;
use comparison::store::Store;

/// An incident stays open this long after its last harm, and longer once it has come back.
const HELD: [u64; 2] = [230, 900];
const REMEMBERED: u64 = 1_800;
/// After this time a change is the new baseline, unless requests fail.
const OPEN_MAX: u64 = 24 * 3_600;
/// The same fault is a new incident when it spreads to this many times the requests.
const SPREAD: f64 = 5.0;
const MESSAGE_BYTES_MAX: usize = 500;
/// An incident that becomes the baseline must have had no more failures for this long.
const QUIET: u64 = 300;

/// Why an incident has ended although its requests were not seen to recover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Ending {
    NewBaseline,
    NoRequests,
    /// It stood in for causes whose traces could not be read.
    Superseded,
    /// Retention has deleted its spans.
    Expired,
}

impl Ending {
    pub fn reason(self) -> &'static str {
        match self {
            Self::NewBaseline => "the change has lasted for a day, and now counts as the new baseline",
            Self::NoRequests => "the affected operations have sent no spans for a while, so their state is unknown",
            Self::Superseded => "its traces have been read, and any cause in them has an incident of its own",
            Self::Expired => "its spans have been deleted, so its state is unknown",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Incident {
    /// As it was first found, so that the alert keeps its labels.
    #[serde(flatten)]
    pub cause: Cause,
    pub is_open: bool,
    /// `None` while it is open, and after a recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ending: Option<Ending>,
    /// Whether one of its services fails more often than before it, and no other incident names that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_still_failing: bool,
    /// The sum of the charts of the services that `measured` counts.
    pub chart: Chart,
    pub measured: Impact,
    /// Of the service with the cause, or of the one that calls it.
    pub rollouts: Vec<Rollout>,
    pub(crate) has_relapsed: bool,
    /// Whether it only stands in for causes whose traces could not be read yet.
    pub(crate) is_unexplained: bool,
    /// The time of its last harm.
    pub seen: u64,
    /// The parts of its cause that answers leave out.
    pub(crate) anomalies: Vec<Anomaly>,
    error: String,
    is_absence: bool,
    witnesses: BTreeSet<String>,
    database: Option<String>,
    impact: f64,
}

/// The requests that an incident affects at present.
#[derive(Debug, Clone, Copy)]
pub struct PresentImpact {
    pub per_second: f64,
    /// Their share of the requests to the affected operations.
    pub share: f64,
}

impl Incident {
    pub(crate) fn of(mut cause: Cause, now: u64) -> Self {
        for text in [&mut cause.message, &mut cause.summary, &mut cause.title] {
            text.truncate(text.floor_char_boundary(MESSAGE_BYTES_MAX));
        }
        cause.anomalies.iter_mut().for_each(|anomaly| anomaly.diagnosed = now);
        (cause.since, cause.hits, cause.clue) = (cause.since.min(now), Default::default(), None);
        let hit_traces = take(&mut cause.hit_traces);
        let mut incident = Self {
            is_open: true,
            ending: None,
            is_still_failing: false,
            chart: Chart::default(),
            measured: Impact::default(),
            rollouts: Vec::new(),
            has_relapsed: false,
            is_unexplained: false,
            seen: cause.until.unwrap_or(now),
            anomalies: take(&mut cause.anomalies),
            error: take(&mut cause.error),
            is_absence: cause.is_absence,
            witnesses: take(&mut cause.witnesses),
            database: cause.database.take(),
            impact: cause.impact,
            cause,
        };
        incident.anomalies.iter_mut().for_each(|one| one.repeated = 0.0);
        let shares = repeated_shares(&[], &incident.counted(), &hit_traces);
        for one in &mut incident.anomalies {
            one.repeated = shares.get(&one.scope).copied().unwrap_or(0.0);
        }
        incident
    }

    /// Takes the anomalies of a later diagnosis of its cause, which has sampled these traces.
    pub(crate) fn join(&mut self, mut new: Self, sampled: &[HitTraces]) {
        let counted = self.counted();
        let is_nearest = |one: &&Anomaly| counted.iter().all(|known| self.distance(one) == self.distance(known));
        let shares = repeated_shares(
            &counted,
            &Vec::from_iter(new.anomalies.iter().filter(is_nearest)),
            sampled,
        );
        let counts_witness = counted.iter().any(|one| new.witnesses.contains(&one.scope.service));
        for one in &mut new.anomalies {
            one.repeated = match counts_witness && !new.witnesses.contains(&one.scope.service) {
                true => 1.0,
                false => shares.get(&one.scope).copied().unwrap_or(one.repeated),
            };
        }
        self.anomalies.extend(new.anomalies);
        self.anomalies.truncate(ANOMALIES_MAX);
    }

    /// The number of services between an anomaly and the cause.
    fn distance(&self, anomaly: &Anomaly) -> usize {
        let service = &anomaly.scope.service;
        match self.witnesses.contains(service) {
            true => 0,
            false => self
                .cause
                .path
                .iter()
                .rev()
                .position(|name| name == service)
                .unwrap_or(usize::MAX),
        }
    }

    /// The anomalies nearest to the cause. Those of callers may outlast it for other reasons, and count the same requests again.
    pub(crate) fn nearest(&self) -> Vec<&Anomaly> {
        let least = self.anomalies.iter().map(|one| self.distance(one)).min();
        Vec::from_iter(self.anomalies.iter().filter(|one| Some(self.distance(one)) == least))
    }

    /// Of the harms of some anomalies, the one that the cause describes best.
    fn main_harm(&self, anomalies: &[&Anomaly]) -> Option<Harm> {
        let fits = |harm: Harm| match self.cause.kind {
            _ if self.is_absence => harm == Harm::Absence,
            Kind::Errors => harm == Harm::Failure,
            _ => matches!(harm, Harm::Slowness | Harm::Lag),
        };
        anomalies
            .iter()
            .map(|one| one.harm)
            .min_by_key(|harm| (!fits(*harm), *harm))
    }

    /// Its anomalies by service, the counted services first, and then by their distance.
    fn by_service(&self) -> Vec<Suffering<'_>> {
        let nearest = self.nearest();
        let counted_harm = self.main_harm(&nearest);
        let mut all = Vec::from_iter(&self.anomalies);
        all.sort_by_cached_key(|one| (self.distance(one), one.scope.clone()));
        let mut services = Vec::new();
        for anomalies in all.chunk_by(|one, next| one.scope.whole_service() == next.scope.whole_service()) {
            let harm = self.main_harm(anomalies);
            let mut anomalies = Vec::from_iter(anomalies.iter().copied().filter(|one| Some(one.harm) == harm));
            anomalies.dedup_by(|one, kept| kept.scope == one.scope || kept.scope == one.scope.whole_service());
            services.push(Suffering {
                is_counted: harm == counted_harm && self.distance(anomalies[0]) == self.distance(nearest[0]),
                has_repeats: true,
                anomalies,
            });
        }
        services.sort_by_key(|service| !service.is_counted);
        services
    }

    /// The part of its counted services that has no request twice.
    fn without_repeats(&self) -> Vec<Suffering<'_>> {
        let mut services = self.by_service();
        services.retain_mut(|service| {
            service.anomalies.retain(|one| one.repeated < 1.0);
            service.has_repeats = false;
            service.is_counted && !service.anomalies.is_empty()
        });
        services
    }

    /// The anomalies of its own figure.
    pub(crate) fn counted(&self) -> Vec<&Anomaly> {
        let services = self.without_repeats().into_iter();
        services.flat_map(|service| service.anomalies).collect()
    }

    /// The anomalies that date its end. Requests that stayed away because of other harm return some time after it.
    fn dating(&self) -> Vec<&Anomaly> {
        let mut nearest = self.nearest();
        let is_absence = self.main_harm(&nearest) == Some(Harm::Absence);
        nearest.retain(|one| (one.harm == Harm::Absence) == is_absence);
        nearest
    }

    /// Whether its harm is over. An open incident is then only held in case it comes back.
    pub fn has_ended(&self) -> bool {
        let dating = self.dating();
        !self.is_open || (!self.is_still_failing && !dating.is_empty() && dating.iter().all(|one| one.is_over))
    }

    /// Its impact in the last five minutes.
    pub fn present_impact(&self) -> PresentImpact {
        let anomalies = self.counted();
        let per_second = anomalies.iter().fold(0.0, |sum, one| sum + one.distinct(one.hit_rate));
        let all: f64 = anomalies.iter().map(|one| one.distinct(one.request_rate)).sum();
        PresentImpact {
            per_second,
            share: if all > 0.0 { per_second / all } else { 0.0 },
        }
    }

    /// Counts its impact. Reads of `store` that fail only make that an estimate.
    pub(crate) async fn measure<S: Store>(&mut self, store: &S, history: &History) {
        let Some(end) = self.dating().iter().map(|one| one.seen).max() else {
            return;
        };
        let mut impact = take(&mut self.measured);
        let mut services = self.by_service();
        let listed = services.len();
        if self.nearest().iter().any(|one| one.repeated > 0.0) {
            services.extend(self.without_repeats());
        }
        let measurement = Measurement {
            store,
            history,
            services,
            listed,
            time: self.cause.since..end,
            has_ended: self.has_ended(),
        };
        impact.measure(&measurement, &self.chart).await;
        self.chart = Chart::sum(impact.counted().map(|service| &service.chart));
        self.measured = impact;
    }

    /// Adds the releases since the half hour before its onset. A failed read is repeated in the next run.
    pub(crate) async fn add_rollouts<S: Store>(&mut self, store: &S, history: &History) {
        let Some(nearest) = self.nearest().first().map(|one| one.scope.clone()) else {
            return;
        };
        let own = Scope {
            namespace: self.cause.namespace.clone(),
            service: self.cause.service.clone(),
            ..nearest.clone()
        };
        let sends_spans = history.services.iter().any(|service| service.name() == own.service);
        let time = self.cause.since.saturating_sub(BASELINE / SECOND).max(history.start)..history.end;
        let scope = if sends_spans { &own } else { &nearest };
        add_rollouts(store, scope, time, &mut self.rollouts).await.ok();
    }

    /// `None` while its harm lasts.
    pub(crate) fn disturbance(&self) -> Option<Disturbance> {
        let harmed = self.anomalies.iter().filter(|one| one.harm != Harm::Absence);
        self.has_ended().then(|| Disturbance {
            environment: self.cause.environment.clone(),
            services: harmed.map(|one| one.scope.service.clone()).collect(),
            time: self.cause.since / 60 * 60..self.seen.next_multiple_of(60),
        })
    }

    pub(crate) fn scrub(&mut self) {
        self.cause.scrub();
        self.error.clear();
        self.rollouts.clear();
    }

    /// Takes an anomaly of another operation of its service, whose traces then need not be read.
    pub(crate) fn adopts(&mut self, new: &Anomaly, now: u64) -> bool {
        let is_own = self.is_open
            && !self.is_unexplained
            && new.scope.service == self.cause.service
            && self.anomalies.iter().any(|known| new.goes_with(known));
        if is_own && self.anomalies.len() < ANOMALIES_MAX {
            self.anomalies.push(Anomaly {
                diagnosed: now,
                ..new.clone()
            });
        }
        is_own
    }

    /// Brings the anomalies of an open incident up to the end of `history`.
    pub(crate) fn follow(&mut self, history: &History) {
        self.anomalies.iter_mut().for_each(|anomaly| anomaly.follow(history));
        let seen = self.nearest().iter().map(|one| one.seen).max();
        // A stored incident may have no anomalies and no time. It is held until its cause is found again.
        self.seen = seen.unwrap_or(if self.seen == 0 { history.end } else { self.seen });
    }

    /// The reason to end it without a recovery, if there is one.
    fn due_ending(&self, history: &History) -> Option<Ending> {
        let dating = self.dating();
        let lasting = Vec::from_iter(self.nearest().into_iter().filter(|one| !one.is_over));
        let is_unused = |one: &&Anomaly| one.is_over && one.is_unused(history);
        // The requests of a slow service that stay away are a drop in traffic, and get an incident of their own.
        let is_replaced = dating.iter().all(|one| one.harm == Harm::Slowness);
        if !dating.is_empty() && dating.iter().all(is_unused) && (lasting.is_empty() || is_replaced) {
            return Some(Ending::NoRequests);
        }
        let is_usual = !lasting.is_empty() && lasting.iter().all(|one| one.harm != Harm::Failure);
        (is_usual && history.end >= self.cause.since + OPEN_MAX).then_some(Ending::NewBaseline)
    }

    /// The services whose failures it names, as long as it lasts.
    pub(crate) fn failing_services(&self, history: &History) -> Vec<Scope> {
        let lasts = self.nearest().iter().any(|one| !one.is_over) && self.due_ending(history).is_none();
        let failing = self
            .anomalies
            .iter()
            .filter(|one| lasts && one.harm == Harm::Failure && !one.is_over);
        failing.map(|one| one.scope.whole_service()).collect()
    }

    /// The service with the cause, and those that suffer from it.
    pub(crate) fn services(&self) -> BTreeSet<Scope> {
        let own = Scope {
            environment: self.cause.environment.clone(),
            namespace: self.cause.namespace.clone(),
            service: self.cause.service.clone(),
            operation: None,
        };
        let harmed = self.anomalies.iter().map(|one| one.scope.whole_service());
        harmed.chain([own]).collect()
    }

    /// Closes an open incident if it is due to end. `fails_since` tells whether a service has had more failures since a time, and no
    /// other incident names them.
    pub(crate) fn close_if_over(&mut self, history: &History, fails_since: impl Fn(&Scope, u64) -> bool) {
        let (now, ending) = (history.end, self.due_ending(history));
        let lasts = ending.is_none() && self.nearest().iter().any(|one| !one.is_over);
        let is_held = ending.is_none() && now < self.seen + HELD[usize::from(self.has_relapsed)];
        let last_harm = match ending {
            Some(_) => now.saturating_sub(QUIET),
            // A caller's last failures may start in the next minute.
            None => self.seen + 60,
        };
        self.is_still_failing = !lasts && self.services().iter().any(|scope| fails_since(scope, last_harm));
        self.is_open = lasts || is_held || self.is_still_failing;
        self.ending = ending.filter(|_| !self.is_open);
    }

    /// Whether a closed incident may still open again.
    pub(crate) fn may_relapse(&self, now: u64) -> bool {
        self.ending != Some(Ending::NewBaseline) && now < self.seen + REMEMBERED
    }

    pub(crate) fn is_continued_by(&self, new: &Self) -> bool {
        let is_symptom = new.cause.is_symptom;
        if self.anomalies.is_empty() {
            return (&self.cause.service, self.cause.kind) == (&new.cause.service, new.cause.kind);
        }
        // A peer has the namespace of any of its callers.
        let is_peer = new.anomalies.iter().all(|one| one.scope.service != new.cause.service);
        let is_same_service =
            self.cause.service == new.cause.service && (is_peer || self.cause.namespace == new.cause.namespace);
        let is_near =
            is_same_service || (self.cause.service != new.cause.service && !self.witnesses.is_disjoint(&new.witnesses));
        let (factors, new_factors) = (self.cause.factors(), new.cause.factors());
        let shares_factor = factors.iter().any(|factor| new_factors.contains(factor));
        // Two bad pods often share a zone by chance, but rarely their narrowest factor.
        let has_same_factor = shares_factor && (is_near || factors.first() == new_factors.first());
        // The callers of a database that slows gradually notice it one after another.
        let has_same_database = self.database.is_some() && self.database == new.database;
        let is_effect = match new.is_absence {
            true => self.is_absence || self.cause.path.contains(&new.cause.service),
            // A small service on a bad machine has its error, but too few requests to show the machine.
            false => {
                self.cause.kind == Kind::Errors
                    && (is_symptom
                        || (!factors.is_empty()
                            && new_factors.is_empty()
                            && !self.error.is_empty()
                            && self.error == new.error))
            }
        };
        let own = Vec::from_iter(
            new.anomalies
                .iter()
                .filter(|one| new.witnesses.contains(&one.scope.service)),
        );
        let is_escalation = own.iter().any(|one| one.is_escalation) && new.cause.since > self.cause.since + 60;
        let began_together = self.is_open && self.cause.since.abs_diff(new.cause.since) <= TOGETHER;
        let has_spread = self.is_open
            && !own.is_empty()
            && new.present_impact().per_second > SPREAD * self.present_impact().per_second;
        let is_alike = (self.cause.kind, self.is_absence) == (new.cause.kind, new.is_absence)
            && (is_symptom || self.error == new.error);
        // Requests that stop at one more endpoint are another loss.
        let is_same_fault = is_alike
            && !has_spread
            && !(self.is_open && new.is_absence && self.nearest().iter().any(|one| !one.is_over));
        self.cause.environment == new.cause.environment
            && !is_escalation
            && match began_together {
                true if self.cause.would_hide(&new.cause) => has_same_factor && !is_same_service,
                true => is_near || shares_factor || is_effect,
                false => {
                    is_same_fault
                        && (is_same_service
                            || has_same_factor
                            || has_same_database
                            || (is_symptom && self.cause.path.contains(&new.cause.service)))
                }
            }
    }

    /// Its cause for an answer, with the present harm once the message is no longer new.
    pub(crate) fn present_cause(&self, now: u64) -> Cause {
        let counted = self.counted();
        let is_over = self.has_ended();
        let mut cause = Cause {
            until: is_over.then_some(self.seen),
            anomalies: self.anomalies.clone(),
            witnesses: self.witnesses.clone(),
            impact: self.impact,
            ..self.cause.clone()
        };
        if let Some(first) = counted
            .first()
            .filter(|first| !is_over && first.diagnosed + TOGETHER < now)
        {
            let service = first.scope.service.clone();
            let hit_rate = |one: &Anomaly| match one.harm {
                Harm::Absence => one.hit_rate,
                _ => one.measured.present * one.request_rate,
            };
            let per_second: f64 = counted.iter().map(|one| one.distinct(hit_rate(one))).sum();
            let all: f64 = counted.iter().map(|one| one.distinct(one.request_rate)).sum();
            let harm = match first.harm {
                Harm::Failure => "fail".to_owned(),
                Harm::Slowness => format!("take {} ms", number(first.hit_millis)),
                Harm::Lag => format!("wait {} s", number(first.hit_millis / 1e3)),
                Harm::Absence => "are missing".to_owned(),
            };
            let message = format!(
                "now {} % of these requests to {service} {harm} ({} per second)",
                number(100.0 * per_second / all.max(f64::MIN_POSITIVE)),
                number(per_second)
            );
            // Without affected requests, as after the traffic has ended, there is no present time or share to state.
            if per_second > 0.0 {
                cause.effects.insert(0, Symptom { service, message });
            }
        }
        cause
    }
}
