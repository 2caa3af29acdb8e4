//! The incidents of one tenant, for alerts: one for each cause while it lasts, with labels that stay the same.
//!
//! ```text
//! counts ─► new anomaly ─► pending ─► serious ─► not seasonal ─► cause in its traces ─► joins an incident, or opens one
//!        └► anomalies of incidents ─► over for a while ─► closed ─► forgotten, or opened again by the same cause
//! ```
//! Traces are read once for each anomaly. From then on its counts alone tell whether it lasts, and how many requests it hits.
//! All times are unix seconds.
//!
//! Invariant: detection does not wait for explanation. If traces cannot be read, an incident opens with what the counts show, and
//! gives way to the causes once they are found.
//!
//! Invariant: no incident closes while one of its services fails more often than before it, unless another open incident names
//! those failures ([`crate::all_clear`]).

use std::collections::BTreeSet;
use std::sync::Arc;

use query::SearchPlan;
use serde::{Deserialize, Serialize};

use crate::all_clear::Baseline;
use crate::anomaly::{Anomaly, Harm};
use crate::answer::{Cause, Findings, Note};
use crate::attribution::BRIEF;
use crate::constants::{BASELINE, BASELINE_MIN, SCANNED_SPANS, SEARCHED, STALE, TOGETHER};
use crate::detection::{ANOMALIES_MAX, detect};
use crate::diagnosis::{Diagnoser, Diagnosis};
use crate::gaps::CONFIRMED;
use crate::history::{Disturbance, Gap, History, RECENT, Scope};
use crate::incident::Incident;
use crate::missing_spans::{self, SilentService};
use crate::pending::pending_changes;
use crate::question::seconds_between;
use crate::ranking::NOTES_MAX;
use crate::repeats::HitTraces;
use crate::search_filter::may_concern;
use comparison::SECOND;
use comparison::answer::Kind;
use comparison::store::Store;

/// A drop in traffic is pending once its gap has stayed in place for this long.
const NOTICED: u64 = 50;
/// Detection runs regularly if it has advanced the watch within this time.
const CURRENT: u64 = 120;
/// The traces of a dismissed anomaly are read again after a quarter of its age, or after this time.
const DISMISSED_MAX: u64 = 300;
/// A large store has its lags read in one half minute of this time. It is a prime, so that any interval of runs meets some.
const LAGS_EVERY: u64 = 211;
const SMALL_CELLS: usize = 5_000;
/// Blocks alone do not tell a small store: a busy tenant may be new, or have most of its spans in memory.
const SMALL_SPANS_PER_MINUTE: u64 = 6_000;
/// Incidents of errors count apart from the others, so that many slow services hide no outage.
const INCIDENTS_MAX: usize = 10;
const DISTURBANCES_MAX: usize = 100;

/// The state between two runs of detection. It equals the default while there is nothing to remember.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Watch {
    advanced: u64,
    incidents: Vec<Incident>,
    dismissed: Vec<Anomaly>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) gaps: Vec<Gap>,
    /// On the dismissed anomalies.
    notes: Vec<Note>,
    /// The changes that may open an incident. They are found anew in each run.
    pending: Vec<Incident>,
    disturbances: Vec<Disturbance>,
    /// Of the services of open incidents, from the time before the first of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) baselines: Vec<Baseline>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    silent_services: Vec<SilentService>,
}

/// The result of a run of detection.
#[derive(Debug, Default)]
pub struct Run {
    pub watch: Watch,
    /// Whether the tenant has had requests for long enough that a change would be found.
    pub has_baseline: bool,
    /// Whether none of the latest spans could be read. The watch is then as it was.
    pub is_blind: bool,
}

/// The text that is removed from an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// All that was taken from single traces. The message stays, because it is a label of the alert.
    Details,
    /// All but the names of services.
    All,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Alert,
    /// A drop in traffic counts at first sight, unless detection has seen its gap.
    Answer,
    /// The same, with the anomalies that are over.
    AnswerOfLargeStore,
}

impl Watch {
    pub fn open_incidents(&self) -> Vec<Incident> {
        Vec::from_iter(self.incidents.iter().filter(|incident| incident.is_open).cloned())
    }

    pub fn pending(&self) -> &[Incident] {
        &self.pending
    }

    /// The services whose spans have stopped unexpectedly.
    pub fn silent_services(&self) -> impl Iterator<Item = &SilentService> {
        self.silent_services.iter().filter(|one| one.is_unexpected)
    }

    /// The part that a view may use. An answer reads only the baselines and gaps of the services that it sees. A view that has
    /// only parts of services counts its baselines itself.
    #[must_use]
    pub fn for_view(self, has_whole_services: bool) -> Self {
        let visible = |baseline: Baseline| match has_whole_services {
            true => baseline,
            false => baseline.without_counts(),
        };
        Self {
            baselines: self.baselines.into_iter().map(visible).collect(),
            gaps: self.gaps,
            ..Self::default()
        }
    }

    /// The recent counts for an answer, with the gaps that detection has seen.
    pub(crate) async fn history<S: Store>(&self, store: &S, end: u64) -> Result<History, S::Error> {
        let history = History::recent(store, end).await?;
        match self.gaps.is_empty() {
            true => Ok(history),
            false => self.with_gaps(store, history, false).await,
        }
    }

    async fn with_gaps<S: Store>(&self, store: &S, mut history: History, adds_new: bool) -> Result<History, S::Error> {
        let known = self.gaps.clone();
        let following = store.compute(move || {
            history.follow_gaps(&known, adds_new);
            history
        });
        following.await
    }

    /// The state at this time. `store` has the recent counts, and `traces` is read for everything else: it may fail, or run out of time.
    ///
    /// Errors: those of `store`.
    pub async fn advance<S: Store>(mut self, store: &S, traces: &S, now_unix_nanos: u64) -> Result<Run, S::Error> {
        let now = now_unix_nanos / SECOND;
        let mut history = History::recent(store, now).await?;
        if history.is_blind() {
            return Ok(Run {
                watch: self,
                has_baseline: false,
                is_blind: true,
            });
        }
        // Turns follow the clock, since a healthy tenant has no state.
        let is_small = history.operations.cell_count() < SMALL_CELLS
            && history.spans_per_active_minute() < SMALL_SPANS_PER_MINUTE
            && store.step(seconds_between(history.start..now), SCANNED_SPANS) == 1;
        if is_small || now % LAGS_EVERY < 30 {
            history.add_lags(traces).await.ok();
        }
        let history = self.with_disturbances(self.with_gaps(store, history, true).await?);
        self.gaps.clone_from(&history.gaps);
        // Release 0.6 stored no baselines, and none of its incidents may close unchecked.
        self.note_baselines(traces, &history).await;
        let was_open = Vec::from_iter(self.open_incidents().into_iter().map(|incident| incident.cause.since));
        let mut watch = self.step(traces, &history, Purpose::Alert, None).await?;
        for incident in &mut watch.incidents {
            if incident.is_open || was_open.contains(&incident.cause.since) {
                incident.measure(traces, &history).await;
                incident.add_rollouts(traces, &history).await;
            }
        }
        for change in &mut watch.pending {
            change.measure(traces, &history).await;
        }
        watch.note_disturbances(now);
        watch.note_baselines(traces, &history).await;
        Box::pin(missing_spans::update(&mut watch.silent_services, traces, &history)).await;
        let is_quiet = [&watch.incidents, &watch.pending]
            .iter()
            .all(|incidents| incidents.is_empty())
            && watch.dismissed.is_empty();
        watch.advanced = if is_quiet { 0 } else { now };
        Ok(Run {
            watch,
            has_baseline: history.active(0..history.minutes()) > BASELINE_MIN,
            is_blind: false,
        })
    }

    pub(crate) fn with_disturbances(&self, mut history: History) -> Arc<History> {
        history.disturbances.clone_from(&self.disturbances);
        Arc::new(history)
    }

    /// A failed read of `store` is repeated in the next run.
    async fn note_baselines<S: Store>(&mut self, store: &S, history: &History) {
        let mut former = std::mem::take(&mut self.baselines);
        let mut open = Vec::from_iter(self.incidents.iter().filter(|incident| incident.is_open));
        open.sort_by_key(|incident| incident.cause.since);
        let mut noted = BTreeSet::new();
        for incident in open {
            // The minute before the onset may hold its first seconds.
            let end = incident.cause.since.saturating_sub(60);
            let time = end.saturating_sub(BASELINE / SECOND)..end;
            let mut services = incident.services();
            services.retain(|scope| noted.insert(scope.clone()));
            for scope in services {
                if let Some(at) = former.iter().position(|known| known.scope == scope) {
                    self.baselines.push(former.swap_remove(at));
                } else {
                    let counting = Box::pin(Baseline::read(store, history, &scope, time.clone()));
                    self.baselines.extend(counting.await);
                }
            }
        }
    }

    /// Follows the open incidents, and closes those that are over. A closed one stays for one run at least, so that its record
    /// learns why it has ended.
    fn follow_incidents(&mut self, history: &History) {
        self.incidents
            .retain(|incident| incident.is_open || incident.may_relapse(history.end));
        let mut open = Vec::from_iter(self.incidents.iter_mut().filter(|incident| incident.is_open));
        open.iter_mut().for_each(|incident| incident.follow(history));
        let named = BTreeSet::from_iter(open.iter().flat_map(|incident| incident.failing_services(history)));
        let fails_since = |scope: &Scope, time: u64| {
            let mut own = self.baselines.iter().filter(|baseline| baseline.scope == *scope);
            !named.contains(scope) && own.any(|baseline| baseline.is_still_exceeded(history, time))
        };
        open.into_iter()
            .for_each(|incident| incident.close_if_over(history, fails_since));
    }

    fn note_disturbances(&mut self, now: u64) {
        for new in self.incidents.iter().filter_map(Incident::disturbance) {
            let is_earlier_form = |known: &Disturbance| {
                let has_same_start = known.environment == new.environment && known.time.start == new.time.start;
                has_same_start && known.services.is_subset(&new.services)
            };
            self.disturbances.retain(|known| !is_earlier_form(known));
            self.disturbances.push(new);
        }
        self.disturbances.retain(|known| now < known.time.end + RECENT);
        self.disturbances.sort_by_key(|known| std::cmp::Reverse(known.time.end));
        self.disturbances.truncate(DISTURBANCES_MAX);
    }

    /// Whether it has findings, and was last advanced before this time.
    pub fn is_older_than(&self, time: u64) -> bool {
        // Silent services and gaps do not set `advanced`, because that would cost a write in each run after any job has ended.
        let silences = self.silent_services.iter().map(|one| one.since);
        let mut onsets = silences.chain(self.gaps.iter().map(|gap| gap.since));
        let has_older_silence = self.advanced == 0 && onsets.any(|since| since < time);
        (1..time).contains(&self.advanced) || has_older_silence
    }

    /// The open incidents, and those that may still open again.
    pub fn incidents(&self) -> &[Incident] {
        &self.incidents
    }

    /// Forgets the pending changes if detection has not run for a while.
    pub fn expire_pending(&mut self, now: u64) {
        if self.advanced.abs_diff(now) >= STALE {
            self.pending.clear();
        }
    }

    /// Removes text that was taken from spans. `removal` gets the time of those spans. An open incident stays in any case.
    pub fn scrub(&mut self, removal: impl Fn(std::ops::Range<u64>) -> Option<Removal>) {
        let advanced = self.advanced;
        self.notes.retain(|note| removal(note.since..advanced).is_none());
        self.dismissed
            .retain(|anomaly| removal(anomaly.since..anomaly.seen) != Some(Removal::All));
        self.gaps
            .retain(|gap| gap.scope.operation.is_none() || removal(gap.since..gap.noted) != Some(Removal::All));
        self.incidents.retain_mut(|incident| {
            match removal(incident.cause.since..incident.seen) {
                None => return true,
                Some(Removal::Details) => incident.cause.remove_details(),
                Some(Removal::All) => incident.scrub(),
            }
            incident.is_open
        });
    }

    /// The part of it that tells of this time.
    pub(crate) fn at(&self, time: u64) -> Self {
        let mut watch = if self.advanced.abs_diff(time) < STALE {
            self.clone()
        } else {
            Self::default()
        };
        watch.incidents.retain(|incident| incident.cause.since <= time);
        watch.pending.retain(|change| change.cause.since <= time);
        watch.notes.retain(|note| note.since <= time);
        watch.baselines = Vec::from_iter(self.baselines.iter().filter(|one| one.end <= time).cloned());
        watch.gaps = Vec::from_iter(self.gaps.iter().filter(|gap| gap.noted < time + STALE).cloned());
        watch
    }

    /// Follows the incidents to the end of `history`, and explains the new anomalies that may concern the services of `search`.
    pub(crate) async fn step<S: Store>(
        mut self,
        store: &S,
        history: &Arc<History>,
        purpose: Purpose,
        search: Option<&SearchPlan>,
    ) -> Result<Self, S::Error> {
        let (shared, now) = (Arc::clone(history), history.end);
        let detecting = store.compute(move || {
            self.follow_incidents(&shared);
            // Traces of a large store take seconds to read, so an answer leaves that to the next run of detection.
            if purpose == Purpose::AnswerOfLargeStore && self.is_current(now) {
                return (self, None);
            }
            let mut anomalies = self.new_anomalies(&shared, purpose);
            anomalies.retain(|new| !self.incidents.iter_mut().any(|incident| incident.adopts(new, now)));
            (self, Some(anomalies))
        });
        let (mut watch, anomalies) = detecting.await?;
        let Some(mut anomalies) = anomalies else {
            return Ok(watch);
        };
        anomalies.retain(|one| may_concern::<S>(search, one, history));
        let open = watch.incidents.iter().filter(|incident| incident.is_open);
        let counted = Vec::from_iter(open.flat_map(Incident::counted).cloned());
        let diagnoser = Diagnoser {
            store,
            history,
            search: None,
            counted: &counted,
        };
        watch.record(diagnoser.diagnose(anomalies.clone()).await?, now);
        anomalies.retain(|one| {
            watch.is_pending(one, now) && !(purpose == Purpose::Alert && history.may_be_late(one, NOTICED))
        });
        watch.set_pending(pending_changes(store, history, anomalies).await, now);
        Ok(watch)
    }

    fn is_pending(&self, anomaly: &Anomaly, now: u64) -> bool {
        let open = self.incidents.iter().filter(|incident| incident.is_open);
        let mut judged = open.flat_map(|incident| &incident.anomalies).chain(&self.dismissed);
        anomaly.is_present(now) && !judged.any(|one| one.includes(anomaly) && one.seen > anomaly.since)
    }

    fn set_pending(&mut self, causes: Vec<Cause>, now: u64) {
        let mut former = std::mem::take(&mut self.pending);
        for cause in causes.into_iter().take(INCIDENTS_MAX) {
            let mut change = Incident::of(cause, now);
            let is_same = |known: &&mut Incident| {
                known.cause.since == change.cause.since && known.cause.filter == change.cause.filter
            };
            // The former result spares another scan of the first minute.
            if let Some(known) = former.iter_mut().find(is_same) {
                change.measured = std::mem::take(&mut known.measured);
            }
            self.pending.push(change);
        }
    }

    fn is_current(&self, now: u64) -> bool {
        self.advanced.abs_diff(now) < CURRENT
    }

    fn record(&mut self, found: Diagnosis, now: u64) {
        let judged = Vec::from_iter(
            found
                .causes
                .iter()
                .flat_map(|cause| &cause.anomalies)
                .chain(&found.dismissed),
        );
        self.incidents.retain_mut(|incident| {
            !incident.is_unexplained || {
                incident
                    .anomalies
                    .retain(|one| !judged.iter().any(|judged| judged.includes(one)));
                incident.is_open
                    && incident
                        .anomalies
                        .iter()
                        .any(|one| one.scope.service == incident.cause.service)
            }
        });
        for cause in found.causes {
            let sampled = cause.hit_traces.clone();
            self.add(Incident::of(cause, now), &sampled);
        }
        for cause in found.unexplained {
            let mut new = Incident::of(cause, now);
            new.is_unexplained = true;
            self.dismissed.extend(new.anomalies.iter().cloned());
            match self
                .incidents
                .iter_mut()
                .find(|known| known.is_unexplained && known.cause.environment == new.cause.environment)
            {
                Some(known) => {
                    new.anomalies
                        .retain(|one| !known.anomalies.iter().any(|known| known.includes(one)));
                    known.anomalies.extend(new.anomalies);
                    known.anomalies.truncate(ANOMALIES_MAX);
                }
                None => self.add(new, &[]),
            }
        }
        self.notes
            .retain(|note| !self.dismissed.is_empty() && now < note.since + SEARCHED / SECOND);
        // An anomaly that began late in its first minute seems brief for this long, and stays pending.
        let may_seem_brief = |one: &Anomaly| one.lasts(now) && now < one.since + 60 + BRIEF;
        let dismissed = found.dismissed.into_iter().filter(|one| !may_seem_brief(one));
        self.dismissed.extend(dismissed.map(|anomaly| Anomaly {
            diagnosed: now,
            ..anomaly
        }));
        self.dismissed.truncate(ANOMALIES_MAX);
        self.notes
            .retain(|known| !found.notes.iter().any(|note| note.is_like(known)));
        self.notes.splice(..0, found.notes);
        self.notes.truncate(NOTES_MAX);
    }

    /// The nearest anomalies of the open incidents and all new ones, for an answer about some of the traces.
    pub(crate) fn all_anomalies(mut self, history: &History, purpose: Purpose) -> Vec<Anomaly> {
        self.follow_incidents(history);
        self.incidents
            .retain(|incident| incident.is_open && !incident.is_unexplained);
        let mut all = self.new_anomalies(history, purpose);
        let nearest = self.incidents.iter().flat_map(Incident::nearest);
        all.extend(nearest.filter(|one| one.since < one.seen).cloned());
        all
    }

    /// The causes of all incidents, and the notes on anomalies that are none.
    pub(crate) fn findings(self, now: u64) -> Findings {
        Findings {
            causes: self
                .incidents
                .iter()
                .map(|incident| incident.present_cause(now))
                .collect(),
            pending: self.pending.iter().map(|change| change.present_cause(now)).collect(),
            notes: self.notes,
        }
    }

    /// The anomalies whose traces have to be read.
    fn new_anomalies(&mut self, history: &History, purpose: Purpose) -> Vec<Anomaly> {
        let now = history.end;
        let explained = self.incidents.iter().filter(|incident| !incident.is_unexplained);
        let (open, closed): (Vec<_>, Vec<_>) = explained.partition(|incident| incident.is_open);
        let known = Vec::from_iter(open.iter().flat_map(|incident| &incident.anomalies));
        let mut found = Vec::new();
        for incident in &closed {
            found.extend(
                incident
                    .anomalies
                    .iter()
                    .filter_map(|one| one.relapse(history, incident.seen + 60)),
            );
        }
        for anomaly in detect(history) {
            let past = closed.iter().flat_map(|incident| &incident.anomalies);
            let mut past = past.filter(|one| one.includes(&anomaly) && (one.is_over || one.harm != Harm::Absence));
            // Harm that is found anew after its end is averaged with the healthy time since, and so seems to last.
            let is_wanted = match anomaly.lasts(now) {
                true => past.all(|one| one.seen <= anomaly.since),
                false => purpose == Purpose::AnswerOfLargeStore && past.next().is_none(),
            };
            if is_wanted && !found.iter().any(|relapse| relapse.includes(&anomaly)) {
                found.push(anomaly);
            }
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
        for new in &mut found {
            new.is_serious &= !history.may_be_late(new, CONFIRMED);
            // Harm that began with an incident's is mostly its effect on further callers, so other anomalies get the first rounds.
            if known.iter().any(|one| {
                one.harm == new.harm
                    && one.scope.environment == new.scope.environment
                    && one.since.abs_diff(new.since) <= TOGETHER
            }) {
                new.evidence = new.evidence.max(0.0).ln_1p();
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

    fn add(&mut self, new: Incident, sampled: &[HitTraces]) {
        let is_errors = |incident: &Incident| incident.cause.kind == Kind::Errors;
        let open = self.incidents.iter().filter(|incident| incident.is_open);
        let has_room = open.filter(|incident| is_errors(incident) == is_errors(&new)).count() < INCIDENTS_MAX;
        let same = self
            .incidents
            .iter_mut()
            .filter(|known| !known.is_unexplained && !new.is_unexplained && known.is_continued_by(&new));
        match same.max_by_key(|known| (known.is_open, known.cause.since)) {
            Some(known) if known.is_open => known.join(new, sampled),
            Some(known) if has_room => {
                (known.is_open, known.has_relapsed, known.seen, known.anomalies) =
                    (true, true, new.seen, new.anomalies);
                known.ending = None;
            }
            None if has_room => self.incidents.push(new),
            _ => self.dismissed.extend(new.anomalies),
        }
    }
}
