//! The steps of an answer, and what each reads from the store.
//!
//! | step | reads | when |
//! |---|---|---|
//! | history | the counts of the last two hours | without a start, or if the survey leaves traces out or finds nothing |
//! | survey | a uniform sample of the window and its baseline; a small one where a large store is judged by counts | always |
//! | waits | the spans that consumers link to | if there are such consumers |
//! | counts | the requests to each operation over time | if a sample that decides has gaps in time |
//! | earlier days | the same counts | if requests have fallen, or there is an anomaly |
//! | diagnosis | the traces of the operations that suffer | for an anomaly that no incident explains |
//! | details | statements, errors and attributes of a few traces | if there is a cause |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use counts::Service;
use counts::definitions::{ENVIRONMENT, NAMESPACE};
use query::SearchPlan;
use query::budget::Budget;
use query::field::Field;
use query::links::{DISTANCE_NANOS, ends_of};
use query::source::TimeRange;
use query::trace_reader::TraceReader;

use super::absence::{Absence, absences, unexported};
use super::answer::{Cause, Changes, Note, NoteKind};
use super::causes::CAUSES_MAX;
use super::detection::detect;
use super::diagnosis::{Diagnoser, TOGETHER};
use super::habit::EarlierDays;
use super::history::History;
use super::releases::Releases;
use super::traffic::{STEP, Traffic};
use super::watch::Purpose;
use super::{NO_BASELINE, Observed, Question, REQUESTS_MAX, TRACES_MIN, Watch, Windows, grouping, peers};
use crate::answer::{Outcome, Verdict, rounded};
use crate::details::{CLUES_MAX, Clue};
use crate::differences::Thresholds;
use crate::scan::{Sample, Scan};
use crate::store::Store;
use crate::{MINUTE, SECOND, between};

/// A scan with a stride is repeated with a shorter one if it finds fewer requests.
const SAMPLED_MIN: usize = REQUESTS_MAX * 2 / 5;
pub(super) const NOTES_MAX: usize = 20;
/// The spans of blocks that a scan reads at first: a dozen row groups.
pub(super) const SCANNED_SPANS: u64 = 768 << 10;
/// Counts can judge once this many minutes have requests.
const COUNTED_MINUTES: usize = 8;

/// The effort of a survey.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Depth {
    /// Of each scan.
    spans: u64,
    /// Of the search for the onset.
    steps: usize,
}

const THOROUGH: Depth = Depth {
    spans: SCANNED_SPANS,
    steps: 12,
};
/// Enough for what counts lack: releases, tokens and the like.
const BRIEF: Depth = Depth {
    spans: SCANNED_SPANS / 12,
    steps: 2,
};

impl Question {
    /// The open incidents of `watch` are named without reading their traces again, however long ago they began.
    ///
    /// Errors: those of the store.
    pub async fn answer<S: Store>(
        &self,
        store: &S,
        thresholds: &Thresholds,
        watch: &Watch,
    ) -> Result<Changes, S::Error> {
        let end = self.end_unix_nanos / SECOND;
        if self.windows().is_some() {
            let mut changes = self.survey(store, thresholds, THOROUGH).await?;
            if (changes.sampled || changes.causes.is_empty()) && self.ago.is_none() && self.is_plain(thresholds) {
                let history = History::recent(store, end).await?;
                Box::pin(self.add_unsampled(store, history, &mut changes)).await?;
            }
            return Ok(changes.finish());
        }
        let (history, is_plain) = (History::recent(store, end).await?, self.is_plain(thresholds));
        let is_brief = is_plain
            && history.active(0..history.minutes()) >= COUNTED_MINUTES
            && store.step(self.window(), SCANNED_SPANS / 2) > 1;
        let mut changes = self
            .survey(store, thresholds, if is_brief { BRIEF } else { THOROUGH })
            .await?;
        // The survey's causes stay where counts cannot judge: for a kind of change that they lack, and after too short a history.
        let is_judged = |cause: &mut Cause| {
            is_plain
                && !cause.is_uncounted
                && (is_brief || (cause.until.is_none() && history.knows_time_before(cause.since)))
        };
        let judged = Vec::from_iter(changes.causes.extract_if(.., is_judged));
        let (watch, purpose) = (
            watch.at(end),
            if is_brief {
                Purpose::AnswerOfLargeStore
            } else {
                Purpose::Answer
            },
        );
        let has_cause = changes
            .causes
            .iter()
            .any(|cause| cause.until.is_none() && !cause.is_uncounted);
        if has_cause && judged.is_empty() && watch.open_incidents().is_empty() {
            return Ok(changes.finish());
        }
        // Counts also judge operations that are too rare for the sample, unless their names never repeat.
        let is_counted =
            is_plain && history.knows_time_before(end) && changes.traces.old.min(changes.traces.new) >= TRACES_MIN;
        let is_counted = (is_brief || is_counted)
            && history.operations.cell_count() >= 2 * history.operations.keys().len()
            && changes.notes.iter().all(|note| note.kind != NoteKind::Spans);
        let has_lag = judged.iter().any(|cause| cause.has_lag);
        let (causes, notes) = Box::pin(self.by_counts(store, history, has_lag, watch, purpose)).await?;
        if let Some(first) = causes.iter().min_by_key(|cause| cause.until.is_some()) {
            (changes.start, changes.end) = (first.since, first.until.unwrap_or(end));
        }
        // A sample has no weights, so only counts tell whether requests have fallen at all.
        let harmless = judged
            .into_iter()
            .filter(|one| !one.is_absence && !one.is_among(&causes));
        changes.add_notes(notes.into_iter().chain(harmless.map(|cause| cause.into_note(""))));
        changes.add_counted(causes);
        if changes.result.verdict == Verdict::Changed || (is_counted && changes.result.verdict == Verdict::Inconclusive)
        {
            let message = "nothing changed that does unusual or lasting harm".to_owned();
            changes.result = Outcome {
                verdict: Verdict::Same,
                message,
            };
        }
        Ok(changes.finish())
    }

    /// Whether counts see all that is asked for. They know services, but no other attributes, and have thresholds of their own.
    fn is_plain(&self, thresholds: &Thresholds) -> bool {
        *thresholds == Thresholds::default() && self.is_by_service()
    }

    fn is_by_service(&self) -> bool {
        let keys = ["service.name"].into_iter().chain(ENVIRONMENT).chain(NAMESPACE);
        let counted = Vec::from_iter(keys.map(|key| Field::attribute(Some(model::Scope::Resource), key)));
        self.search
            .iter()
            .all(|search| !search.needs_whole_trace() && search.fields().iter().all(|field| counted.contains(field)))
    }

    /// The scans, with strides at which each reads about this many spans.
    pub(super) fn strided(&self, store: &impl Store, spans: u64) -> Vec<Scan> {
        let mut scans = self.scans();
        // A stride leaves out split traces, such as those of long waits. They must not seem to begin with the latest stratum.
        let skips = self.windows().is_none() && scans.iter().any(|scan| store.step(scan.window, spans) > 1);
        for scan in &mut scans {
            scan.stride.steps = [store.step(scan.window, spans); 2];
            if skips {
                scan.skip_split_traces();
            }
        }
        scans
    }

    /// The differences in a uniform sample.
    async fn survey<S: Store>(&self, store: &S, thresholds: &Thresholds, depth: Depth) -> Result<Changes, S::Error> {
        let mut scans = self.strided(store, depth.spans);
        if let Some(windows) = self
            .windows()
            .filter(|_| scans[0].stride.skips_chunks() && !scans[1].stride.skips_chunks())
            && store.sample(&scans[1..]).await?.requests.rows.is_empty()
        {
            return Ok(Changes::without_baseline(windows));
        }
        let sample = if depth == BRIEF {
            store.sample(&scans).await?
        } else {
            sample(store, &mut scans).await?
        };
        let (has_gaps, is_partial) = (sample.skips_chunks, sample.is_partial());
        let observed = observe(store, sample, &scans).await?;
        let ranges = Vec::from_iter(scans.iter().rev().map(|scan| scan.window));
        // Counts cannot be narrowed to the traces of a search.
        let mut traffic = match (has_gaps, &self.search) {
            (true, None) if depth == THOROUGH => count(store, &ranges, None).await?,
            _ => Traffic::over(&ranges, STEP),
        };
        let (question, thresholds) = (self.clone(), thresholds.clone());
        let analysing = store.compute(move || {
            let (mut changes, window) = (question.explain(&observed, &thresholds, depth.steps), question.window());
            changes.sampled = is_partial;
            changes.notes.extend(observed.releases.notes(window));
            changes.notes.extend(unexported(&observed.requests, window));
            if !has_gaps {
                traffic.add_sample(&observed);
            }
            let absences = absences(&observed, &traffic, window, |_| true, &mut changes.notes);
            (changes, absences)
        });
        let (mut changes, absences) = analysing.await?;
        if depth == THOROUGH || changes.causes.iter().any(|cause| cause.is_uncounted) {
            changes.causes = add_details(store, changes.causes, &scans).await?;
        }
        grouping::merge(&mut changes.causes);
        for absence in absences.into_iter().take(CLUES_MAX) {
            let days = EarlierDays::read(store, absence.first_hour(), &[], false).await;
            match days.has_lulls(&|key| absence.has(key), absence.first_hour(), absence.cause.old) {
                true => changes.notes.push(absence.cause.into_note(", as at earlier times")),
                false => changes.add_absence(absence, self.windows().is_none()),
            }
        }
        Ok(changes)
    }

    /// The causes and notes that the next scrape would have, or those among the traces of the search.
    async fn by_counts<S: Store>(
        &self,
        store: &S,
        mut history: History,
        has_lag: bool,
        watch: Watch,
        purpose: Purpose,
    ) -> Result<(Vec<Cause>, Vec<Note>), S::Error> {
        if has_lag {
            history.add_lags(store).await?;
        }
        let (history, search) = (&Arc::new(history), self.search.as_deref());
        if self.is_by_service() {
            let (mut causes, mut notes) = watch.step(store, history, purpose).await?.findings(history.end);
            if let Some(search) = search {
                let is_asked = |concerns: &dyn Fn(&Service) -> bool| {
                    history
                        .services
                        .iter()
                        .any(|service| concerns(service) && matches::<S>(search, service))
                };
                causes.retain(|cause| is_asked(&|service| cause.concerns(service)));
                notes.retain(|note| is_asked(&|service| service.name() == note.service));
            }
            return Ok((causes, notes));
        }
        let shared = Arc::clone(history);
        let anomalies = store.compute(move || watch.all_anomalies(&shared, purpose)).await?;
        let found = Diagnoser { store, history, search }.diagnose(anomalies).await?;
        Ok((found.causes, Vec::new()))
    }

    /// Adds the causes of anomalies that begin in the window, and are too small for the survey.
    async fn add_unsampled<S: Store>(
        &self,
        store: &S,
        history: History,
        changes: &mut Changes,
    ) -> Result<(), S::Error> {
        let (history, search, start) = (&Arc::new(history), self.search.as_deref(), changes.start);
        let shared = Arc::clone(history);
        let mut anomalies = store.compute(move || detect(&shared)).await?;
        anomalies.retain(|one| {
            let is_explained = changes
                .causes
                .iter()
                .any(|cause| cause.path.contains(&one.scope.service));
            !is_explained && one.since + TOGETHER >= start && one.seen > start && history.knows_time_before(one.since)
        });
        let mut found = Diagnoser { store, history, search }.diagnose(anomalies).await?;
        found.causes.append(&mut found.unexplained);
        found.causes.retain(|cause| !cause.is_among(&changes.causes));
        found.causes.iter_mut().for_each(|cause| cause.impact = 0.0);
        changes.causes.append(&mut found.causes);
        changes.causes.truncate(CAUSES_MAX);
        Ok(())
    }
}

/// Whether a search on the attributes of services selects this one.
fn matches<S: Store>(search: &SearchPlan, service: &Service) -> bool {
    service.as_span().is_ok_and(|span| {
        let (chunk, budget) = (S::chunk_of(&span), Budget::default());
        TraceReader::new(&chunk, &budget)
            .matches(search)
            .is_ok_and(|rows| rows == [true])
    })
}

/// Resolves the peers and links of the sample of `scans`, of which the latest is first.
pub(super) async fn observe<S: Store>(store: &S, sample: Sample, scans: &[Scan]) -> Result<Observed, S::Error> {
    let (linked, mut ends) = (peers::linked_spans(&sample.requests), BTreeMap::new());
    if !linked.is_empty() {
        let start = scans[scans.len() - 1].window.start_unix_nanos;
        let near = between(start.saturating_sub(DISTANCE_NANOS), scans[0].window.end_unix_nanos);
        ends = ends_of(linked, near, |plan| store.collect(plan)).await?;
    }
    let weight = |(scan, level): (&Scan, u32)| scan.stride.steps[0] as f64 * f64::from(level).exp2();
    let weights = Vec::from_iter(scans.iter().zip(sample.levels.0).map(weight));
    let resolving = store.compute(move || {
        let (requests, peers) = peers::resolve(&sample.requests, &ends);
        let releases = Releases::of(&requests);
        Observed {
            requests,
            peers,
            releases,
            weights,
            densities: sample.densities,
        }
    });
    resolving.await
}

/// Reads the details of the first causes that were found by `scans`.
pub(super) async fn add_details<S: Store>(
    store: &S,
    mut causes: Vec<Cause>,
    scans: &[Scan],
) -> Result<Vec<Cause>, S::Error> {
    let scans = Clue::scans(
        causes.iter().take(CLUES_MAX).filter_map(|cause| cause.clue.as_ref()),
        scans,
    );
    if scans.is_empty() {
        return Ok(causes);
    }
    let details = store.sample(&scans).await?;
    let adding = store.compute(move || {
        causes.iter_mut().for_each(|cause| cause.add_details(&details));
        causes
    });
    adding.await
}

/// Shortens the strides of the scans until each stratum has enough requests.
async fn sample<S: Store>(store: &S, scans: &mut [Scan]) -> Result<Sample, S::Error> {
    loop {
        let (sample, mut is_enough) = (store.sample(scans).await?, true);
        for (stratum, scan) in (0..).zip(&mut *scans) {
            let count = sample.requests.rows.iter().filter(|row| row.stratum == stratum).count();
            is_enough &= !scan.stride.widen([count < SAMPLED_MIN; 2]);
        }
        if is_enough {
            return Ok(sample);
        }
    }
}

pub(super) async fn count<S: Store>(
    store: &S,
    ranges: &[TimeRange],
    environment: Option<&str>,
) -> Result<Traffic, S::Error> {
    let mut traffic = Traffic::over(ranges, MINUTE);
    for plan in traffic.plans() {
        let (table, environment) = (store.counts(plan.clone()).await?, environment.map(str::to_owned));
        traffic = store
            .compute(move || traffic.with_counts(&plan, &table, environment.as_deref()))
            .await?;
    }
    Ok(traffic)
}

impl Changes {
    /// The answer for a large window, which is not read because nothing lies before it.
    fn without_baseline(windows: Windows) -> Self {
        Self {
            result: Outcome {
                verdict: Verdict::Inconclusive,
                message: NO_BASELINE.to_owned(),
            },
            start: windows.new.start_unix_nanos / SECOND,
            end: windows.new.end_unix_nanos.div_ceil(SECOND),
            ..Self::default()
        }
    }

    fn add_notes(&mut self, notes: impl Iterator<Item = Note>) {
        for note in notes {
            if !self.notes.iter().any(|known| known.is_like(&note)) {
                self.notes.push(note);
            }
        }
    }

    /// Puts the causes of anomalies before those of the survey.
    fn add_counted(&mut self, mut causes: Vec<Cause>) {
        // Of a service's causes, the latest describes its present state.
        causes.sort_by_key(|cause| (cause.until.is_some(), std::cmp::Reverse(cause.since)));
        let mut seen = BTreeSet::new();
        causes.retain(|cause| seen.insert([&cause.service, &cause.environment, &cause.namespace].map(String::clone)));
        // Each round has a sample of its own, so only counts compare its causes with those of another.
        for cause in &mut causes {
            cause.impact =
                cause.anomalies.iter().map(|one| one.hit_rate).fold(0.0, f64::max) * cause.impact.clamp(0.01, 1.0);
        }
        causes.sort_by(|a, b| b.impact.total_cmp(&a.impact));
        self.causes.retain(|cause| !cause.is_among(&causes));
        if !causes.is_empty() {
            self.causes.iter_mut().for_each(|cause| cause.impact = 0.0);
        }
        self.causes.splice(..0, causes);
        self.causes.sort_by_key(|cause| cause.until.is_some());
        self.causes.truncate(CAUSES_MAX);
    }

    /// Requests also fall where a lasting cause keeps users or consumers waiting. `may_move` the window to the fall.
    fn add_absence(&mut self, Absence { cause, .. }: Absence, may_move: bool) {
        let explains = |known: &&mut Cause| known.course.until.is_none() && known.path.contains(&cause.service);
        if let Some(known) = self.causes.iter_mut().find(explains) {
            return known.effects.push(cause.into());
        }
        // A service that was switched off a while ago must not hide a new incident.
        let is_less = |known: &Cause| known.impact < cause.impact && known.course.since <= cause.course.since + MINUTE;
        let at = self
            .causes
            .iter()
            .position(|known| known.course.until.is_some() || is_less(known));
        if may_move && self.causes.is_empty() {
            self.start = cause.course.since / SECOND;
        }
        self.causes.insert(at.unwrap_or(self.causes.len()), cause);
    }

    fn finish(mut self) -> Self {
        let (total, count) = (
            self.causes.iter().map(|cause| cause.impact).sum::<f64>(),
            self.causes.len() as f64,
        );
        for cause in &mut self.causes {
            cause.share = rounded(if total > 0.0 { cause.impact / total } else { 1.0 / count });
        }
        if let Some(cause) = self.causes.first() {
            self.result = Outcome {
                verdict: Verdict::Changed,
                message: cause.message.clone(),
            };
        }
        if let Some(note) = self
            .notes
            .iter()
            .find(|note| note.kind == NoteKind::Spans)
            .filter(|_| self.result.verdict == Verdict::Inconclusive)
        {
            self.result.message.clone_from(&note.message);
        }
        let is_blamed = |note: &Note| {
            self.causes
                .iter()
                .any(|cause| cause.service == note.service && cause.release.is_some())
        };
        self.notes
            .retain(|note| note.kind != NoteKind::Release || !is_blamed(note));
        self.notes.sort_by_key(|note| std::cmp::Reverse(note.since));
        self.notes.truncate(NOTES_MAX);
        self
    }
}

impl Cause {
    /// Whether it lies in the service, or the service suffers from it.
    fn concerns(&self, service: &Service) -> bool {
        let mut harmed = self
            .anomalies
            .iter()
            .map(|one| &one.scope)
            .filter(|scope| scope.service == service.name())
            .peekable();
        let is_hit = match harmed.peek().is_some() {
            true => harmed.any(|scope| scope.namespace == service.namespace()),
            false => self
                .path
                .iter()
                .chain(&self.witnesses)
                .any(|name| name == service.name()),
        };
        is_hit && self.environment == service.environment()
    }

    fn is_among(&self, others: &[Self]) -> bool {
        let is_same = |other: &Self| other.service == self.service || !other.witnesses.is_disjoint(&self.witnesses);
        others
            .iter()
            .any(|other| is_same(other) && (other.until.is_none() || self.until.is_some()))
    }

    fn add_details(&mut self, sample: &Sample) {
        let details = self.clue.take().map(|clue| clue.details(sample)).unwrap_or_default();
        if let Some(example) = details.error.filter(|_| !self.error.is_empty()) {
            let messages = self.effects.iter_mut().map(|effect| &mut effect.message);
            for message in messages.chain([&mut self.message]) {
                *message = message.replacen(&format!(": {}", self.error), &format!(": {example}"), 1);
            }
        }
        let more = [
            details
                .statement
                .as_ref()
                .map(|statement| format!("the statement is {statement}")),
            self.release
                .as_ref()
                .map(|release| format!("it came with the release {release}")),
            Some(details.inputs_text).filter(|text| !text.is_empty()),
        ];
        self.message
            .extend(more.into_iter().flatten().map(|more| format!("; {more}")));
        (self.statement, self.inputs) = (details.statement, details.inputs);
    }
}
