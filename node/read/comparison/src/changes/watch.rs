//! The incidents of one tenant, for alerts: one for each cause while it lasts, with labels that stay the same.
//!
//! ```text
//! counts ─► new anomaly ─► serious ─► no habit ─► cause in its traces ─► joins an incident, or opens one
//!        └► anomalies of incidents ─► over for a while ─► closed ─► forgotten, or opened again by the same cause
//! ```
//! Traces are read once for each anomaly. From then on its counts alone tell whether it lasts, and how many requests it hits.
//! All times are unix seconds.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::anomaly::{Anomaly, Harm};
use super::answer::Cause;
use super::detection::{ANOMALIES_MAX, detect};
use super::diagnosis::{Diagnoser, TOGETHER};
use super::history::History;
use super::inquiry::Store;
use super::seconds_between;
use crate::SECOND;
use crate::answer::Kind;

/// An incident stays open this long after its last harm, and longer once it has come back.
const HELD: [u64; 2] = [230, 900];
const REMEMBERED: u64 = 1_800;
/// After this time a change is the new normal.
const OPEN_MAX: u64 = 24 * 3_600;
/// The onset of a silence has to stay in place for this long. It moves on if spans are only always late.
const CONFIRMED: u64 = 120;
/// The traces of a dismissed anomaly are read again after a quarter of its age, or after this time.
const DISMISSED_MAX: u64 = 300;
/// A large store has its lags read in one half minute of this time. It is a prime, so that any interval of scrapes meets some.
const LAGS_EVERY: u64 = 211;
const SMALL_CELLS: usize = 5_000;
/// The same fault is a new incident when it spreads to this many times the requests.
const SPREAD: f64 = 5.0;
/// A watch that was not advanced for this long says nothing about the present.
const STALE: u64 = 600;
const INCIDENTS_MAX: usize = 10;
const MESSAGE_BYTES_MAX: usize = 500;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Incident {
    pub service: String,
    pub kind: Kind,
    pub message: String,
    pub since: u64,
    /// Empty if the spans name none.
    pub environment: String,
    pub namespace: String,
    is_open: bool,
    has_relapsed: bool,
    /// The time of its last harm.
    seen: u64,
    /// As in its [`Cause`].
    error: String,
    is_absence: bool,
    path: Vec<String>,
    witnesses: BTreeSet<String>,
    factors: Vec<String>,
    anomalies: Vec<Anomaly>,
}

/// The state between two scrapes. It equals the default while there is nothing to remember.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Watch {
    advanced: u64,
    incidents: Vec<Incident>,
    dismissed: Vec<Anomaly>,
    /// Absences as they were first seen.
    silences: Vec<Anomaly>,
}

impl Watch {
    pub fn open_incidents(&self) -> Vec<Incident> {
        self.open_at(self.advanced).cloned().collect()
    }

    pub(super) fn open_at(&self, time: u64) -> impl Iterator<Item = &Incident> {
        let is_current = self.advanced.abs_diff(time) < STALE;
        self.incidents
            .iter()
            .filter(move |incident| is_current && incident.is_open && incident.since <= time)
    }

    /// The state at this time.
    ///
    /// Errors: those of the store.
    pub async fn advance<S: Store>(mut self, store: &S, now_unix_nanos: u64) -> Result<Self, S::Error> {
        let now = now_unix_nanos / SECOND;
        let mut history = History::recent(store, now).await?;
        // Turns follow the clock, since a healthy tenant has no state.
        let is_small =
            history.operations.cell_count() < SMALL_CELLS && store.step(seconds_between(history.start..now)) == 1;
        if is_small || now % LAGS_EVERY < 30 {
            history.add_lags(store).await?;
        }
        let history = &Arc::new(history);
        let shared = Arc::clone(history);
        let detecting = store.compute(move || {
            self.incidents.retain_mut(|incident| incident.follow(&shared));
            let anomalies = self.new_anomalies(&shared);
            (self, anomalies)
        });
        let (mut watch, anomalies) = detecting.await?;
        let found = Diagnoser {
            store,
            history,
            search: None,
        }
        .diagnose(anomalies)
        .await?;
        watch
            .dismissed
            .extend(found.dismissed.into_iter().map(|anomaly| Anomaly {
                diagnosed: now,
                ..anomaly
            }));
        watch.dismissed.truncate(ANOMALIES_MAX);
        found.causes.into_iter().for_each(|cause| watch.add(cause, now));
        let is_empty = watch.incidents.is_empty() && watch.dismissed.is_empty() && watch.silences.is_empty();
        watch.advanced = if is_empty { 0 } else { now };
        Ok(watch)
    }

    /// The nearest anomalies of the open incidents and all new ones, for an answer that changes no state.
    pub(super) fn all_anomalies(&self, history: &History) -> Vec<Anomaly> {
        let mut all = Vec::new();
        for anomaly in self.open_at(history.end).flat_map(Incident::nearest) {
            let mut anomaly = anomaly.clone();
            anomaly.follow(history);
            all.extend((anomaly.since < anomaly.seen && !all.contains(&anomaly)).then_some(anomaly));
        }
        let mut others = detect(history);
        let known = Vec::from_iter(self.open_at(history.end).flat_map(|incident| &incident.anomalies));
        others.retain(|other| !known.iter().any(|known| known.includes(other)));
        [all, others].concat()
    }

    /// The anomalies whose traces have to be read.
    fn new_anomalies(&mut self, history: &History) -> Vec<Anomaly> {
        let now = history.end;
        let (open, closed): (Vec<_>, Vec<_>) = self.incidents.iter().partition(|incident| incident.is_open);
        let known = Vec::from_iter(open.iter().flat_map(|incident| &incident.anomalies));
        let mut found = Vec::new();
        for incident in closed {
            found.extend(
                incident
                    .anomalies
                    .iter()
                    .filter_map(|one| one.relapse(history, incident.seen + 60)),
            );
        }
        for anomaly in detect(history) {
            found.extend((!found.iter().any(|relapse| relapse.includes(&anomaly))).then_some(anomaly));
        }
        found.retain(|new| {
            !known
                .iter()
                .any(|one| one.includes(new) && !(one.is_over && one.harm == Harm::Absence))
        });
        let latest = known
            .iter()
            .filter(|one| !known.iter().any(|other| other.includes(one) && other.since > one.since));
        found.extend(latest.filter_map(|one| one.escalation(history)));

        self.dismissed
            .retain(|one| now < one.diagnosed + (one.diagnosed.saturating_sub(one.since) / 4).min(DISMISSED_MAX));
        let is_same_silence =
            |one: &Anomaly, other: &Anomaly| one.includes(other) && one.since.abs_diff(other.since) < CONFIRMED / 2;
        let silences = std::mem::take(&mut self.silences);
        for new in &mut found {
            if new.harm == Harm::Absence {
                let first = silences
                    .iter()
                    .find(|first| is_same_silence(first, new))
                    .unwrap_or(new)
                    .clone();
                new.is_serious &= first.seen + CONFIRMED <= now;
                self.silences.push(first);
            }
            // Against the time of an earlier incident of its service, only the new cause stands out.
            let earlier = known.iter().filter(|one| {
                one.scope.whole_service() == new.scope.whole_service()
                    && !one.is_over
                    && one.since + TOGETHER <= new.baseline.end
            });
            new.baseline.start = earlier.map(|one| one.since).fold(new.baseline.start, u64::max);
        }
        found.retain(|new| {
            !self
                .dismissed
                .iter()
                .any(|one| one.includes(new) && new.since + 60 <= one.diagnosed && new.hit_rate <= 3.0 * one.hit_rate)
        });
        found
    }

    fn add(&mut self, mut cause: Cause, now: u64) {
        cause.anomalies.iter_mut().for_each(|anomaly| anomaly.diagnosed = now);
        let is_symptom = cause.is_symptom;
        let new = Incident::of(cause, now);
        let has_room = self.incidents.iter().filter(|incident| incident.is_open).count() < INCIDENTS_MAX;
        let same = self
            .incidents
            .iter_mut()
            .filter(|known| known.is_continued_by(&new, is_symptom));
        match same.max_by_key(|known| (known.is_open, known.since)) {
            Some(known) if known.is_open => {
                known.anomalies.extend(new.anomalies);
                known.anomalies.truncate(ANOMALIES_MAX);
            }
            Some(known) if has_room => {
                (known.is_open, known.has_relapsed, known.seen, known.anomalies) = (true, true, now, new.anomalies);
            }
            None if has_room => self.incidents.push(new),
            _ => self.dismissed.extend(new.anomalies),
        }
    }
}

impl Incident {
    fn of(cause: Cause, now: u64) -> Self {
        Self {
            factors: cause.factors(),
            message: cause.message[..cause.message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned(),
            service: cause.service,
            kind: cause.kind,
            since: cause.since.min(now),
            environment: cause.environment,
            namespace: cause.namespace,
            is_open: true,
            has_relapsed: false,
            seen: now,
            error: cause.error,
            is_absence: cause.is_absence,
            path: cause.path,
            witnesses: cause.witnesses,
            anomalies: cause.anomalies,
        }
    }

    /// The anomalies nearest to the cause. Those of callers may outlast it for other reasons, and count the same requests again.
    fn nearest(&self) -> Vec<&Anomaly> {
        let distance = |one: &Anomaly| match self.witnesses.contains(&one.scope.service) {
            true => 0,
            false => self
                .path
                .iter()
                .rev()
                .position(|service| *service == one.scope.service)
                .unwrap_or(usize::MAX),
        };
        let least = self.anomalies.iter().map(distance).min();
        Vec::from_iter(self.anomalies.iter().filter(|one| Some(distance(one)) == least))
    }

    /// In the last five minutes: the requests per second that were hit, and their share of those to the affected operations.
    pub fn harm(&self) -> (f64, f64) {
        let mut worst = self.nearest();
        worst.sort_by(|a, b| a.scope.cmp(&b.scope).then(b.hit_rate.total_cmp(&a.hit_rate)));
        worst.dedup_by(|one, kept| kept.scope == one.scope || kept.scope == one.scope.whole_service());
        let (hits, all) = worst.iter().fold((0.0, 0.0), |(hits, all), one| {
            (hits + one.hit_rate, all + one.request_rate)
        });
        (hits, if all > 0.0 { hits / all } else { 0.0 })
    }

    /// False once it can be forgotten.
    fn follow(&mut self, history: &History) -> bool {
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
        now < self.since + OPEN_MAX && (self.is_open || now < self.seen + REMEMBERED)
    }

    /// `is_symptom`: the traces of `new` show no cause.
    fn is_continued_by(&self, new: &Self, is_symptom: bool) -> bool {
        if self.anomalies.is_empty() {
            return (&self.service, self.kind) == (&new.service, new.kind);
        }
        // A peer has the namespace of any of its callers.
        let is_peer = new.anomalies.iter().all(|one| one.scope.service != new.service);
        let is_same_service = self.service == new.service && (is_peer || self.namespace == new.namespace);
        let is_near = is_same_service || (self.service != new.service && !self.witnesses.is_disjoint(&new.witnesses));
        let shares_factor = self.factors.iter().any(|factor| new.factors.contains(factor));
        // Two bad pods often share a zone by chance, but rarely their narrowest factor.
        let has_same_factor = shares_factor && (is_near || self.factors.first() == new.factors.first());
        let is_effect = match new.is_absence {
            true => self.is_absence || self.path.contains(&new.service),
            false => is_symptom && self.kind == Kind::Errors,
        };
        let own = Vec::from_iter(
            new.anomalies
                .iter()
                .filter(|one| new.witnesses.contains(&one.scope.service)),
        );
        let is_escalation = own.iter().any(|one| one.is_escalation) && new.since > self.since + 60;
        let began_together = self.is_open && self.since.abs_diff(new.since) <= TOGETHER;
        let has_spread = self.is_open && !own.is_empty() && new.harm().0 > SPREAD * self.harm().0;
        let is_alike =
            (self.kind, self.is_absence) == (new.kind, new.is_absence) && (is_symptom || self.error == new.error);
        // Requests that stop at one more endpoint are another loss.
        let is_same_fault = is_alike
            && !has_spread
            && !(self.is_open && new.is_absence && self.nearest().iter().any(|one| !one.is_over));
        self.environment == new.environment
            && !is_escalation
            && match began_together {
                true => is_near || shares_factor || is_effect,
                false => {
                    is_same_fault
                        && (is_same_service || has_same_factor || (is_symptom && self.path.contains(&new.service)))
                }
            }
    }

    pub(super) fn has_lag(&self) -> bool {
        self.anomalies.iter().any(|one| one.harm == Harm::Lag)
    }

    pub(super) fn is_named_by(&self, cause: &Cause) -> bool {
        self.environment == cause.environment
            && (self.service == cause.service || !self.witnesses.is_disjoint(&cause.witnesses))
    }

    /// For an answer whose traces no longer show the cause.
    pub(super) fn as_cause(&self) -> Cause {
        Cause {
            service: self.service.clone(),
            kind: self.kind,
            message: self.message.clone(),
            since: self.since,
            until: self.nearest().iter().all(|one| one.is_over).then_some(self.seen),
            environment: self.environment.clone(),
            namespace: self.namespace.clone(),
            path: self.path.clone(),
            ..self
                .nearest()
                .first()
                .map(|anomaly| anomaly.symptom())
                .unwrap_or_default()
        }
    }
}
