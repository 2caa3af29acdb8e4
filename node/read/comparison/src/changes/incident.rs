//! One cause while it lasts: its course by the counts of its anomalies, and the later causes that are the same.
//!
//! All times are unix seconds.

use std::collections::BTreeSet;
use std::mem::take;

use serde::{Deserialize, Serialize};

use super::anomaly::{Anomaly, Harm};
use super::answer::{Cause, Symptom};
use super::chart::Chart;
use super::detection::ANOMALIES_MAX;
use super::diagnosis::TOGETHER;
use super::history::History;
use crate::answer::Kind;
use crate::findings::number;

/// An incident stays open this long after its last harm, and longer once it has come back.
const HELD: [u64; 2] = [230, 900];
const REMEMBERED: u64 = 1_800;
/// After this time a change is the new normal.
const OPEN_MAX: u64 = 24 * 3_600;
/// The same fault is a new incident when it spreads to this many times the requests.
const SPREAD: f64 = 5.0;
const MESSAGE_BYTES_MAX: usize = 500;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Incident {
    /// As it was first found, so that the alert keeps its labels.
    #[serde(flatten)]
    pub cause: Cause,
    pub is_open: bool,
    pub chart: Chart,
    pub(super) has_relapsed: bool,
    /// Whether it only stands in for causes whose traces could not be read yet.
    pub(super) is_unexplained: bool,
    /// The time of its last harm.
    pub seen: u64,
    /// The parts of its cause that answers leave out.
    pub(super) anomalies: Vec<Anomaly>,
    error: String,
    is_absence: bool,
    witnesses: BTreeSet<String>,
    database: Option<String>,
    impact: f64,
}

/// The requests that an incident affects.
#[derive(Debug, Clone, Copy)]
pub struct Impact {
    pub per_second: f64,
    /// Their share of the requests to the affected operations.
    pub share: f64,
}

impl Incident {
    pub(super) fn of(mut cause: Cause, now: u64) -> Self {
        cause
            .message
            .truncate(cause.message.floor_char_boundary(MESSAGE_BYTES_MAX));
        cause.anomalies.iter_mut().for_each(|anomaly| anomaly.diagnosed = now);
        (cause.since, cause.hits, cause.clue) = (cause.since.min(now), Default::default(), None);
        Self {
            is_open: true,
            chart: Chart::default(),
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
        }
    }

    /// The anomalies nearest to the cause. Those of callers may outlast it for other reasons, and count the same requests again.
    pub(super) fn nearest(&self) -> Vec<&Anomaly> {
        let distance = |one: &Anomaly| match self.witnesses.contains(&one.scope.service) {
            true => 0,
            false => self
                .cause
                .path
                .iter()
                .rev()
                .position(|service| *service == one.scope.service)
                .unwrap_or(usize::MAX),
        };
        let least = self.anomalies.iter().map(distance).min();
        Vec::from_iter(self.anomalies.iter().filter(|one| Some(distance(one)) == least))
    }

    /// The nearest anomalies, without those that count the same requests again.
    fn distinct(&self) -> Vec<&Anomaly> {
        let mut worst = self.nearest();
        worst.sort_by(|a, b| a.scope.cmp(&b.scope).then(b.hit_rate.total_cmp(&a.hit_rate)));
        worst.dedup_by(|one, kept| kept.scope == one.scope || kept.scope == one.scope.whole_service());
        worst
    }

    /// Its impact in the last five minutes.
    pub fn present_impact(&self) -> Impact {
        let anomalies = self.distinct();
        let per_second = anomalies.iter().fold(0.0, |sum, one| sum + one.hit_rate);
        let all: f64 = anomalies.iter().map(|one| one.request_rate).sum();
        Impact {
            per_second,
            share: if all > 0.0 { per_second / all } else { 0.0 },
        }
    }

    pub(super) fn extend_chart(&mut self, history: &History) {
        let mut chart = take(&mut self.chart);
        chart.extend(history, self.cause.since, &self.distinct());
        self.chart = chart;
    }

    pub(super) fn scrub(&mut self) {
        self.cause.scrub();
        self.error.clear();
    }

    /// Takes an anomaly of another operation of its service, whose traces then need not be read.
    pub(super) fn adopts(&mut self, new: &Anomaly, now: u64) -> bool {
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

    /// False once it can be forgotten.
    pub(super) fn follow(&mut self, history: &History) -> bool {
        let now = history.end;
        if self.is_open {
            self.anomalies.iter_mut().for_each(|anomaly| anomaly.follow(history));
            let nearest = self.nearest();
            let (lasts, seen) = (
                nearest.iter().any(|one| !one.is_over),
                nearest.iter().map(|one| one.seen).max(),
            );
            // An incident of version 0.2 has no anomalies and no time. It is held until its cause is found again.
            self.seen = seen.unwrap_or(if self.seen == 0 { now } else { self.seen });
            self.is_open = lasts || now < self.seen + HELD[usize::from(self.has_relapsed)];
        }
        now < self.cause.since + OPEN_MAX && (self.is_open || now < self.seen + REMEMBERED)
    }

    pub(super) fn is_continued_by(&self, new: &Self) -> bool {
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
    pub(super) fn present_cause(&self, now: u64) -> Cause {
        let nearest = self.nearest();
        let is_over = !self.is_open || (!nearest.is_empty() && nearest.iter().all(|one| one.is_over));
        let mut cause = Cause {
            until: is_over.then_some(self.seen),
            anomalies: self.anomalies.clone(),
            witnesses: self.witnesses.clone(),
            impact: self.impact,
            ..self.cause.clone()
        };
        if let Some(first) = nearest
            .first()
            .filter(|first| !is_over && first.diagnosed + TOGETHER < now)
        {
            let service = first.scope.service.clone();
            let impact = self.present_impact();
            let harm = match first.harm {
                Harm::Failure => "fail".to_owned(),
                Harm::Slowness => format!("take {} ms", number(first.hit_millis)),
                Harm::Lag => format!("wait {} s", number(first.hit_millis / 1e3)),
                Harm::Absence => "are missing".to_owned(),
            };
            let message = format!(
                "now {} % of these requests to {service} {harm} ({} per second)",
                number(impact.share * 100.0),
                number(impact.per_second)
            );
            cause.effects.insert(0, Symptom { service, message });
        }
        cause
    }
}
