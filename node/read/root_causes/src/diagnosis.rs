//! Root cause analysis for anomalies: reads the traces of the operations that suffer, and keeps the causes that explain their hits.
//!
//! A round takes the anomalies of one environment that began together. Those that it leaves unexplained get a round of their own,
//! so a large incident hides no small one. The counts tell how many chunks a round has to read.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use counts::definitions::CONSUMER;
use query::SearchPlan;
use query::limits::QUERY_BYTES_MAX;

use crate::absence::{absences, has_entries};
use crate::anomaly::{Anomaly, Harm};
use crate::answer::{Cause, Note, NoteKind};
use crate::attribution::{Round, SAMPLED_HITS_MIN};
use crate::constants::{SCANNED_SPANS, TOGETHER};
use crate::history::{History, MinuteTotals, Scope};
use crate::question::{scan, search_for, seconds_between};
use crate::sampling::{add_details, count, observe};
use crate::seasonality::{EarlierDays, SEASONAL};
use comparison::SECOND;
use comparison::answer::{Kind, Sides, rounded};
use comparison::conditions::any_of;
use comparison::findings::{number, short};
use comparison::scan::{Scan, Stride};
use comparison::store::Store;

const ROUNDS_MAX: usize = 3;
/// A round reads at least about this many spans of each side, and at most that many.
const SPANS_MIN: u64 = SCANNED_SPANS / 2;
const SPANS_MAX: u64 = 3 * SCANNED_SPANS / 2;
/// If all requests have stopped, this many spans show where most used to enter.
const SILENCE_SPANS: u64 = SCANNED_SPANS / 12;
/// Requests of this duration are often split over blocks.
const LONG_MILLIS: f64 = 3_000.0;
/// The services of one round. Up to as many operations are selected by name.
const SCOPES_MAX: usize = 24;
/// A round reads enough chunks for this many hits.
const HITS: f64 = 50.0;
/// Of a longer anomaly only this many seconds are read, if they have three times the hits.
const WINDOW: u64 = 600;

#[derive(Default)]
pub(crate) struct Diagnosis {
    /// Each with its anomalies.
    pub(crate) causes: Vec<Cause>,
    pub(crate) notes: Vec<Note>,
    /// Serious anomalies that are seasonal, or harmless, or have no cause in their traces.
    pub(crate) dismissed: Vec<Anomaly>,
    /// If not even the first round could read its traces: the worst anomaly of each environment, with the others.
    pub(crate) unexplained: Vec<Cause>,
}

/// The inputs of all rounds.
pub(crate) struct Diagnoser<'a, S> {
    pub(crate) store: &'a S,
    pub(crate) history: &'a Arc<History>,
    /// Only traces that match count.
    pub(crate) search: Option<&'a SearchPlan>,
    /// The anomalies in the impact of open incidents.
    pub(crate) counted: &'a [Anomaly],
}

impl<S: Store> Diagnoser<'_, S> {
    /// Anomalies that are not serious yet only help to explain the others. Those beyond the last round are left out.
    pub(crate) async fn diagnose(&self, anomalies: Vec<Anomaly>) -> Result<Diagnosis, S::Error> {
        let mut found = Diagnosis::default();
        let mut rest = self.without_seasonal(anomalies, &mut found).await?;
        // Requests also stay away because of other causes, so absences come last.
        rest.sort_by_key(|one| {
            (
                !one.is_serious,
                !one.lasts(self.history.end),
                one.harm == Harm::Absence,
                std::cmp::Reverse(one.evidence.to_bits()),
            )
        });
        for round in 0..ROUNDS_MAX {
            let Some(lead) = rest.first().filter(|lead| lead.is_serious).cloned() else {
                break;
            };
            let is_along = |one: &&Anomaly| {
                one.scope.environment == lead.scope.environment
                    && one.since.abs_diff(lead.since) <= TOGETHER
                    && (one.harm == Harm::Absence) == (lead.harm == Harm::Absence)
            };
            // Any other service would be seen only through its calls to these, which would seem to explain all its hits.
            let mut services = BTreeSet::new();
            let has_room = |one: &&Anomaly| {
                services.extend((services.len() < SCOPES_MAX).then(|| one.scope.whole_service()));
                services.contains(&one.scope.whole_service())
            };
            let group = Vec::from_iter(rest.iter().filter(is_along).filter(has_room).cloned());
            let outcome = match lead.harm {
                Harm::Absence => self.explain_absences(&group).await,
                _ => self.explain_hits(&group).await,
            };
            let (mut causes, notes) = match outcome {
                // The baseline of an old alert may have been thinned since.
                Err(_) if lead.baseline.start < self.history.start => Default::default(),
                // Counts cannot tell whether an anomaly concerns the traces of a search.
                Err(_) if self.search.is_none() => {
                    if round == 0 {
                        found.unexplained = self.without_traces(&rest);
                    }
                    break;
                }
                other => other?,
            };
            for cause in &mut causes {
                // Absences that began together are one cause, whatever further rounds would read.
                let is_own = |one: &&Anomaly| {
                    let goes_with =
                        one.scope.service == cause.service && cause.anomalies.iter().any(|known| one.goes_with(known));
                    (goes_with || (lead.harm == Harm::Absence && is_along(one))) && !cause.anomalies.contains(one)
                };
                let own = Vec::from_iter(rest.iter().filter(is_own).cloned());
                cause.anomalies.extend(own);
            }
            let is_explained = |one: &Anomaly| causes.iter().any(|cause| cause.anomalies.contains(one));
            rest.retain(|one| !is_explained(one));
            if !group.iter().any(is_explained) || lead.harm == Harm::Absence {
                let was_read =
                    |one: &mut Anomaly| one.is_serious && group.contains(one) && one.span_rate >= lead.span_rate / 4.0;
                found.dismissed.extend(rest.extract_if(.., was_read));
            }
            causes.iter_mut().for_each(|cause| self.locate(cause));
            found.causes.extend(causes);
            found.notes.extend(notes);
        }
        super::grouping::merge(&mut found.causes);
        found
            .causes
            .retain(|cause| cause.anomalies.iter().any(|anomaly| anomaly.is_serious));
        Ok(found)
    }

    /// Only traces tell where requests enter, so an absence counts only if nothing arrives at all.
    fn without_traces(&self, anomalies: &[Anomaly]) -> Vec<Cause> {
        let mut causes: Vec<Cause> = Vec::new();
        for one in anomalies
            .iter()
            .filter(|one| one.is_serious && (one.harm != Harm::Absence || one.is_total_silence(self.history)))
        {
            match causes
                .iter_mut()
                .find(|cause| cause.environment == one.scope.environment)
            {
                Some(cause) => cause.anomalies.push(one.clone()),
                None => {
                    let mut cause = Cause {
                        anomalies: vec![one.clone()],
                        ..one.symptom()
                    };
                    cause.message += "; the cause is unknown, as its traces could not be read in time";
                    self.locate(&mut cause);
                    causes.push(cause);
                }
            }
        }
        causes
    }

    async fn without_seasonal(&self, all: Vec<Anomaly>, found: &mut Diagnosis) -> Result<Vec<Anomaly>, S::Error> {
        let is_new = |one: &Anomaly| one.is_serious && one.diagnosed == 0;
        let Some(since) = all.iter().filter(|one| is_new(one)).map(|one| one.since).min() else {
            return Ok(all);
        };
        let has_lags = all.iter().any(|one| is_new(one) && one.harm == Harm::Lag);
        // A lull is told from a gap in the store by the other services.
        let needs_all = all.iter().any(|one| is_new(one) && one.harm == Harm::Absence);
        let services = Vec::from_iter(BTreeSet::from_iter(
            all.iter()
                .filter(|one| is_new(one) && !needs_all)
                .map(|one| one.scope.service.clone()),
        ));
        let days = EarlierDays::read(self.store, since..self.history.end, &services, has_lags).await;
        let today = Arc::clone(self.history);
        let dividing = move || {
            all.into_iter()
                .partition(|one| is_new(one) && days.is_seasonal(one, &today))
        };
        let (seasonal, rest): (Vec<_>, Vec<_>) = self.store.compute(dividing).await?;
        found
            .notes
            .extend(seasonal.iter().map(|one| one.symptom().into_note(SEASONAL)));
        found.dismissed = seasonal;
        Ok(rest)
    }

    /// Scans of the window and the baseline of the first anomaly, for the traces that meet one of the conditions.
    fn scans(&self, lead: &Anomaly, window: Range<u64>, conditions: &BTreeSet<String>) -> query::Result<Vec<Scan>> {
        let in_environment = |condition: &str| self.history.selecting(&lead.scope.environment, condition);
        let narrow = in_environment(&any_of(conditions.iter().cloned()));
        // Many long names may exceed the size of a query.
        let is_usable = !conditions.is_empty() && narrow.len() <= QUERY_BYTES_MAX;
        let own = if is_usable { narrow } else { in_environment("true") };
        let search = match self.search {
            // Not every search can be an operand.
            Some(asked) => search_for(&format!("({}) && {own}", asked.text())).or_else(|_| search_for(asked.text()))?,
            None => search_for(&own)?,
        };
        let of_stratum = |(stratum, seconds): (u8, Range<u64>)| {
            let enough = (seconds.end.saturating_sub(seconds.start) / lead.seconds_for_hits()) as usize;
            let mut scan = scan(Some(Arc::clone(&search)), stratum, seconds_between(seconds));
            let [least, most] = [SPANS_MAX, SPANS_MIN].map(|spans| self.store.step(scan.window, spans));
            scan.stride.steps = [enough.min(most).max(least); 2];
            scan
        };
        Ok((0..).zip([window, lead.baseline.clone()]).map(of_stratum).collect())
    }

    async fn explain_hits(&self, group: &[Anomaly]) -> Result<(Vec<Cause>, Vec<Note>), S::Error> {
        let (store, lead) = (self.store, &group[0]);
        // The trace of a message began before its wait.
        let line = lead
            .line(self.history)
            .filter(|_| lead.harm == Harm::Lag)
            .unwrap_or_default();
        let wait = (line.iter().map(MinuteTotals::hit_millis).fold(0.0, f64::max) / 1e3) as u64;
        let recent = lead
            .seen
            .saturating_sub((3 * lead.seconds_for_hits()).clamp(WINDOW, 6 * WINDOW) + wait);
        let has_onset = recent <= lead.since;
        let from = if has_onset {
            lead.since.saturating_sub(60)
        } else {
            recent
        };
        let mut scans = self.scans(
            lead,
            from..self.history.end.min(lead.seen + TOGETHER),
            &conditions(group),
        )?;
        let windows = Sides {
            old: scans[1].window,
            new: seconds_between(recent.max(lead.since)..lead.seen),
        };
        let is_sparse = store.step(scans[0].window, SPANS_MIN) > 1;
        let (mut whole, is_narrowed) = (scans.clone(), self.search.is_some());
        scans.iter_mut().filter(|_| is_sparse).for_each(Scan::skip_split_traces);
        let mut observed = observe(store, store.sample(&scans).await?, &scans).await?;
        // Traces that take longer than a block is filled are all split, so the last of them are joined after all.
        // Counts lack the durations of most failures, so those have to be too many for the sample to miss by chance.
        let may_be_long = match lead.harm {
            Harm::Failure => lead.seconds_for_hits() <= lead.seen.saturating_sub(from),
            _ => lead.hit_millis >= LONG_MILLIS,
        };
        let is_truncated = may_be_long
            && is_sparse
            && !is_narrowed
            && lead.sampled_hits(&observed.requests, windows.new).len() < SAMPLED_HITS_MIN;
        if is_truncated {
            let seconds = lead.seconds_for_hits().clamp(TOGETHER / 2, WINDOW / 2) + (lead.hit_millis / 1e3) as u64;
            whole[0].window.start_unix_nanos = from.max(lead.seen.saturating_sub(seconds)) * SECOND;
            whole[0].stride = Stride::NONE;
            scans[0] = whole.remove(0);
            observed = observe(store, store.sample(&scans).await?, &scans).await?;
        }
        self.history.clean_baseline(lead, &mut observed.requests);
        let counted = self
            .counted
            .iter()
            .filter(|one| one.scope.environment == lead.scope.environment);
        let round = Round {
            observed,
            windows,
            group: group.to_vec(),
            counted: counted.cloned().collect(),
            has_onset: has_onset && !is_truncated,
            is_narrowed,
            is_sparse,
        };
        let now = self.history.end;
        let (causes, notes) = store.compute(move || round.judge(now)).await?;
        // Details cost most. A multiple of a stride reads a part of its chunks.
        for scan in scans.iter_mut().filter(|_| !is_truncated) {
            let step = scan.stride.steps[0];
            scan.stride = Stride::every(store.step(scan.window, SPANS_MIN).next_multiple_of(step));
        }
        // A cause without its statement is better than none.
        let detailed = add_details(store, causes.clone(), &scans).await;
        Ok((detailed.unwrap_or(causes), notes))
    }

    /// Conditions for the operations that the absent services used to call; `None` if no requests enter at those services.
    async fn callees_of_entries(
        &self,
        group: &[Anomaly],
        window: Range<u64>,
    ) -> Result<Option<BTreeSet<String>>, S::Error> {
        let scans = self.scans(&group[0], window, &conditions(group))?;
        let usual = self.store.sample(&scans[1..]).await?.requests;
        let is_absent = |service: &str| group.iter().any(|one| one.scope.service == service);
        let callees = usual
            .operations
            .entries
            .iter()
            .filter(|operation| is_absent(&operation.caller));
        let scopes = callees.take(SCOPES_MAX).map(|callee| Scope {
            service: callee.service.clone(),
            operation: Some((0, callee.name.clone())),
            ..Scope::default()
        });
        Ok(has_entries(&usual, is_absent).then(|| scopes.map(|scope| scope.condition()).collect()))
    }

    async fn explain_absences(&self, group: &[Anomaly]) -> Result<(Vec<Cause>, Vec<Note>), S::Error> {
        let (store, history, lead) = (self.store, self.history, &group[0]);
        let recent = history
            .end
            .saturating_sub((3 * lead.seconds_for_hits()).clamp(WINDOW, 6 * WINDOW));
        let window = recent.max(lead.baseline.end)..history.end;
        let is_silence = lead.is_total_silence(history);
        // No callee goes on in a silence.
        let callees = if is_silence {
            Some(BTreeSet::new())
        } else {
            self.callees_of_entries(group, window.clone()).await?
        };
        let is_absent = |service: &str| group.iter().any(|one| one.scope.service == service);
        let (mut causes, mut notes) = (Vec::new(), Vec::new());
        if let Some(callees) = callees {
            // Callees and producers tell whether only the spans are missing, or the messages.
            let mut conditions = &conditions(group) | &callees;
            if history
                .operations
                .series()
                .any(|series| series.key.kind == CONSUMER && is_absent(series.key.service.name()))
            {
                conditions.insert("kind = producer".to_owned());
            }
            let mut scans = self.scans(lead, window, &conditions)?;
            if is_silence && self.search.is_none() {
                scans[1].stride = Stride::every(store.step(scans[1].window, SILENCE_SPANS));
            }
            let mut observed = observe(store, store.sample(&scans).await?, &scans).await?;
            history.clean_baseline(lead, &mut observed.requests);
            observed.add_late_gaps(&history.gaps);
            let environment = &lead.scope.environment;
            let traffic = count(
                store,
                &[scans[1].window, scans[0].window],
                vec![[environment.clone()].into()],
            )
            .await?
            .remove(0);
            let traffic = traffic.without(&history.disturbed(environment, None));
            let group = group.to_vec();
            let judging = store.compute(move || {
                let is_judged = |service: &str| group.iter().any(|one| one.scope.service == service);
                let found = absences(&observed, &traffic, scans[0].window, is_judged, &mut notes);
                let first = found.into_iter().next().map(|absence| Cause {
                    anomalies: group,
                    ..absence.cause
                });
                (Vec::from_iter(first), notes)
            });
            (causes, notes) = judging.await?;
        }
        // If nothing at all arrives, it does not matter where requests used to enter.
        if causes.is_empty() && self.search.is_none() && is_silence {
            let mut cause = Cause {
                anomalies: group.to_vec(),
                ..lead.symptom()
            };
            cause.mark_as_silence();
            causes.push(cause);
        }
        for cause in &mut causes {
            (cause.since, cause.until) = (lead.since, lead.is_over.then_some(lead.seen));
        }
        Ok((causes, notes))
    }

    fn locate(&self, cause: &mut Cause) {
        let scopes = || cause.anomalies.iter().map(|anomaly| &anomaly.scope);
        let Some(Scope { environment, .. }) = scopes().next() else {
            return;
        };
        let services = || self.history.operations.series().map(|series| &series.key.service);
        // A peer that sends no spans gets the namespace of a caller.
        let namespace = [&cause.service].into_iter().chain(&cause.witnesses).find_map(|name| {
            let harmed = scopes()
                .find(|scope| scope.service == *name)
                .map(|scope| &*scope.namespace);
            harmed.or_else(|| {
                Some(
                    services()
                        .find(|one| one.name() == name && one.environment() == environment)?
                        .namespace(),
                )
            })
        });
        (cause.environment, cause.namespace) = (environment.clone(), namespace.unwrap_or_default().to_owned());
        if self.history.has_other_environments(&cause.environment) {
            cause.name_environment();
        }
    }
}

fn conditions(group: &[Anomaly]) -> BTreeSet<String> {
    let condition = |one: &Anomaly| match group.len() > SCOPES_MAX {
        true => one.scope.whole_service().condition(),
        false => one.scope.condition(),
    };
    group.iter().map(condition).collect()
}

impl Anomaly {
    /// The time in which it has [`HITS`] hits; at least 1.
    fn seconds_for_hits(&self) -> u64 {
        let share = if self.harm == Harm::Absence {
            1.0
        } else {
            self.unusual - self.usual
        };
        (HITS / (share * self.span_rate).max(1e-3)).ceil() as u64
    }

    pub(crate) fn is_total_silence(&self, history: &History) -> bool {
        self.harm == Harm::Absence && history.active(history.minute_of(self.since + 90)..history.minutes()) == 0
    }

    /// The anomaly in the words that its counts allow.
    pub(crate) fn symptom(&self) -> Cause {
        let (service, operation) = (&self.scope.service, self.scope.operation.clone().unwrap_or_default().1);
        let of = if operation.is_empty() {
            String::new()
        } else {
            format!(" for {}", short(&operation))
        };
        let limit = number(self.limit.unwrap_or(0.0));
        let (old, new) = match self.harm {
            Harm::Absence => (Some(self.usual), self.usual - self.hit_rate),
            _ => (self.measured.before, self.measured.during),
        };
        let usually = old.map_or_else(String::new, |old| format!(" instead of {} %", number(old * 100.0)));
        let shares = format!("in {} % of requests{usually}{of}", number(new * 100.0));
        let change = match self.harm {
            Harm::Failure => format!("{service} fails"),
            Harm::Slowness => format!("{service} takes over {limit} ms"),
            Harm::Lag => format!("{service} begins over {limit} ms late"),
            Harm::Absence if self.hit_rate >= 0.95 * self.usual => format!("{service} gets no requests"),
            Harm::Absence => format!("{service} gets few requests"),
        };
        let message = match self.harm {
            Harm::Absence => format!("{change}{of}: traffic dropped from {} per second", number(self.usual)),
            _ => format!("{change} {shares}"),
        };
        Cause {
            service: service.clone(),
            kind: self.harm.kind(),
            message,
            title: self.harm.title(service),
            summary: change + &of,
            is_unattributed: true,
            operation,
            old: rounded(old.unwrap_or(0.0)),
            new: rounded(new),
            since: self.since,
            until: self.is_over.then_some(self.seen),
            path: vec![service.clone()],
            confidence: 0.9999,
            filter: self.scope.filter(),
            witnesses: [service.clone()].into(),
            is_absence: self.harm == Harm::Absence,
            is_symptom: true,
            ..Cause::default()
        }
    }
}

impl Cause {
    pub(crate) fn into_note(self, ending: &str) -> Note {
        let kind = match self.kind {
            _ if self.is_absence => NoteKind::Traffic,
            Kind::Time => NoteKind::Time,
            _ => NoteKind::Calls,
        };
        Note {
            kind,
            service: self.service,
            message: self.message + ending,
            since: self.since,
        }
    }
}
