//! The steps of an answer, and what each reads from the store.
//!
//! | step | reads | when |
//! |---|---|---|
//! | survey | a uniform sample of the requests of the window and its baseline | always |
//! | waits | the spans that consumers link to | if there are such consumers |
//! | counts | the requests to each operation over time | without a start, or if the sample has gaps in time |
//! | earlier days | the same counts | if requests have fallen, or there is an anomaly |
//! | diagnosis | the traces of the operations that suffer | without a start, if there is an anomaly |
//! | details | statements, errors and attributes of a few traces | if there is a cause |

use std::collections::BTreeMap;
use std::sync::Arc;

use query::links::{DISTANCE_NANOS, ends_of};
use query::metrics::{MetricsPartial, MetricsPlan};
use query::source::TimeRange;

use super::absence::{Absence, absences, unexported};
use super::answer::{Cause, Changes, Note, NoteKind};
use super::causes::CAUSES_MAX;
use super::diagnosis::Diagnoser;
use super::habit::EarlierDays;
use super::history::History;
use super::releases::Releases;
use super::traffic::{STEP, Traffic};
use super::{Observed, Question, REQUESTS_MAX, Watch, grouping, peers};
use crate::answer::{Outcome, Verdict, rounded};
use crate::details::{CLUES_MAX, Clue};
use crate::differences::Thresholds;
use crate::scan::{Sample, Scan};
use crate::{MINUTE, SECOND, between};

/// A scan with a stride is repeated with a shorter one if it finds fewer requests.
const SAMPLED_MIN: usize = REQUESTS_MAX * 2 / 5;
const NOTES_MAX: usize = 20;

/// One snapshot of a tenant's spans.
pub trait Store: Sync {
    type Error: From<query::Error> + Send;

    /// The step of a stride that bounds the cost of a scan of this window.
    fn step(&self, window: TimeRange) -> usize;
    /// Errors: also if a chunk could not be read.
    fn sample(&self, scans: &[Scan]) -> impl Future<Output = Result<Sample, Self::Error>> + Send;
    /// Runs a plan of [`query::links`].
    fn collect(&self, plan: Arc<MetricsPlan>) -> impl Future<Output = Result<MetricsPartial, Self::Error>> + Send;
    /// The counts of operations. Errors: also if some are missing.
    fn counts(&self, plan: counts::Plan) -> impl Future<Output = Result<counts::Table, Self::Error>> + Send;
    /// Runs statistics where they may block.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Self::Error>> + Send;
}

impl Question {
    /// The open incidents of `watch` keep their baselines, however long ago they began.
    ///
    /// Errors: those of the store.
    pub async fn answer<S: Store>(
        &self,
        store: &S,
        thresholds: &Thresholds,
        watch: &Watch,
    ) -> Result<Changes, S::Error> {
        let mut changes = self.survey(store, thresholds).await?;
        if self.windows().is_none() {
            let is_plain = self.search.is_none() && *thresholds == Thresholds::default();
            Box::pin(self.judge_by_counts(store, &mut changes, watch, is_plain)).await?;
        }
        Ok(changes.finish())
    }

    /// The differences in a uniform sample.
    async fn survey<S: Store>(&self, store: &S, thresholds: &Thresholds) -> Result<Changes, S::Error> {
        let mut scans = strided(store, self.scans());
        let sample = sample(store, &mut scans).await?;
        let (has_gaps, is_partial) = (sample.skips_chunks, sample.is_partial());
        let observed = observe(store, sample, &scans).await?;
        let ranges = Vec::from_iter(scans.iter().rev().map(|scan| scan.window));
        // Counts cannot be narrowed to the traces of a search.
        let mut traffic = match (has_gaps, &self.search) {
            (true, None) => count(store, &ranges, None).await?,
            _ => Traffic::over(&ranges, STEP),
        };
        let (question, thresholds) = (self.clone(), thresholds.clone());
        let analysing = store.compute(move || {
            let (mut changes, window) = (question.explain(&observed, &thresholds), question.window());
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
        changes.causes = add_details(store, changes.causes, &scans).await?;
        grouping::merge(&mut changes.causes);
        for absence in absences.into_iter().take(CLUES_MAX) {
            let days = EarlierDays::read(store, absence.first_hour(), false).await;
            match days.has_lulls(&|key| absence.has(key), absence.first_hour(), absence.cause.old) {
                true => changes.notes.push(absence.cause.into_note(", as at earlier times")),
                false => changes.add_absence(absence, self.windows().is_none()),
            }
        }
        Ok(changes)
    }

    /// Replaces the survey's lasting causes by those of the anomalies. The survey's stay where counts cannot judge: for a kind
    /// of change that they lack, after too short a history, and unless the question `is_plain`.
    async fn judge_by_counts<S: Store>(
        &self,
        store: &S,
        changes: &mut Changes,
        watch: &Watch,
        is_plain: bool,
    ) -> Result<(), S::Error> {
        let mut history = History::recent(store, self.end_unix_nanos / SECOND).await?;
        let is_judged = |cause: &mut Cause| {
            is_plain && cause.until.is_none() && !cause.is_uncounted && history.knows_time_before(cause.since)
        };
        let mut judged = Vec::from_iter(changes.causes.extract_if(.., is_judged));
        let has_cause = changes
            .causes
            .iter()
            .any(|cause| cause.until.is_none() && !cause.is_uncounted);
        if has_cause && judged.is_empty() && watch.open_at(history.end).next().is_none() {
            return Ok(());
        }
        if judged.iter().any(|cause| cause.has_lag) || watch.open_at(history.end).any(|open| open.has_lag()) {
            history.add_lags(store).await?;
        }
        let (history, search) = (&Arc::new(history), self.search.as_deref());
        let (shared, known) = (Arc::clone(history), watch.clone());
        let anomalies = store.compute(move || known.all_anomalies(&shared)).await?;
        // A sample has no weights, so only counts tell whether requests have fallen at all.
        judged.retain(|cause| !cause.is_absence || anomalies.iter().any(|one| one.scope.service == cause.service));
        let mut found = Diagnoser { store, history, search }.diagnose(anomalies).await?;
        if search.is_none() {
            for incident in watch.open_at(history.end) {
                if !found.causes.iter().any(|cause| incident.is_named_by(cause)) {
                    found.causes.push(incident.as_cause());
                }
            }
            found.notes.retain(|note| {
                !changes
                    .notes
                    .iter()
                    .any(|known| (known.kind, &known.service) == (note.kind, &note.service))
            });
            changes.notes.append(&mut found.notes);
        }
        // Of a service's causes, the latest describes its present state.
        let all = found.causes.clone();
        found.causes.retain(|one| {
            !all.iter().any(|other| {
                (&other.service, &other.environment, &other.namespace)
                    == (&one.service, &one.environment, &one.namespace)
                    && (other.until.is_none(), other.since) > (one.until.is_none(), one.since)
            })
        });
        let is_new = |one: &Cause| {
            !all.iter()
                .any(|other| other.service == one.service || !other.witnesses.is_disjoint(&one.witnesses))
        };
        changes.causes.retain(is_new);
        for cause in judged.into_iter().filter(is_new) {
            let note = cause.into_note("");
            if !changes
                .notes
                .iter()
                .any(|known| (known.kind, &known.service) == (note.kind, &note.service))
            {
                changes.notes.push(note);
            }
        }
        if let Some(first) = found.causes.first() {
            (changes.start, changes.end) = (first.since, first.until.unwrap_or(history.end));
        }
        // Each round has a sample of its own, so only counts compare its causes with those of another.
        for cause in &mut found.causes {
            cause.impact =
                cause.anomalies.iter().map(|one| one.hit_rate).fold(0.0, f64::max) * cause.impact.clamp(0.01, 1.0);
        }
        found.causes.sort_by(|a, b| b.impact.total_cmp(&a.impact));
        if !found.causes.is_empty() {
            changes.causes.iter_mut().for_each(|cause| cause.impact = 0.0);
        }
        changes.causes.splice(..0, found.causes);
        changes.causes.sort_by_key(|cause| cause.until.is_some());
        changes.causes.truncate(CAUSES_MAX);
        if changes.causes.is_empty() && changes.result.verdict == Verdict::Changed {
            let message = "nothing changed that does unusual or lasting harm".to_owned();
            changes.result = Outcome {
                verdict: Verdict::Same,
                message,
            };
        }
        Ok(())
    }
}

/// The scans with strides that bound their cost.
pub(super) fn strided(store: &impl Store, mut scans: Vec<Scan>) -> Vec<Scan> {
    for scan in &mut scans {
        scan.stride.steps = [store.step(scan.window); 2];
    }
    scans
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
