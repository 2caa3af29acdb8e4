//! The steps of an answer, and what each reads from the store.
//!
//! | step | reads | when |
//! |---|---|---|
//! | sample | the requests of the window and its baseline | always |
//! | waits | the spans that consumers link to | if there are such consumers |
//! | counts | the requests to each operation over time | if the sample has skipped chunks, so that it has gaps in time |
//! | day before | the same counts | if requests have fallen |
//! | details | statements, errors and attributes of a few traces | if there is a cause |

use std::collections::BTreeMap;
use std::sync::Arc;

use query::links::{DISTANCE_NANOS, ends_of};
use query::metrics::{MetricsPartial, MetricsPlan, Series};
use query::source::TimeRange;

use super::absence::{Absence, absences, unexported};
use super::answer::{Cause, Changes, Note, NoteKind};
use super::releases::Releases;
use super::traffic::Traffic;
use super::{Observed, Question, REQUESTS_MAX, peers};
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
    /// Answers or estimates a metrics query; `None` if spans or series are missing.
    fn count(&self, plan: Arc<MetricsPlan>) -> impl Future<Output = Result<Option<Vec<Series>>, Self::Error>> + Send;
    /// Runs statistics where they may block.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Self::Error>> + Send;
}

impl Question {
    /// Errors: those of the store.
    pub async fn answer<S: Store>(&self, store: &S, thresholds: &Thresholds) -> Result<Changes, S::Error> {
        let mut scans = self.scans();
        let sample = sample(store, &mut scans).await?;
        let mut ranges = Vec::from_iter(scans.iter().map(|scan| scan.window));
        ranges.reverse();
        let (linked, mut ends) = (peers::linked_spans(&sample.requests), BTreeMap::new());
        if !linked.is_empty() {
            let near = between(
                ranges[0].start_unix_nanos.saturating_sub(DISTANCE_NANOS),
                self.end_unix_nanos,
            );
            ends = ends_of(linked, near, |plan| store.collect(plan)).await?;
        }
        // Counts cannot be narrowed to the traces of a search.
        let counted = match (sample.skips_chunks, &self.search) {
            (true, None) => count(store, &ranges).await?,
            _ => None,
        };
        let weights = Vec::from_iter(
            scans
                .iter()
                .zip(sample.levels.0)
                .map(|(scan, level)| scan.stride.steps[0] as f64 * f64::from(level).exp2()),
        );
        let (question, thresholds) = (self.clone(), thresholds.clone());
        let analysing = store.compute(move || {
            let (requests, peers) = peers::resolve(&sample.requests, &ends);
            let releases = Releases::of(&requests);
            let observed = Observed {
                requests,
                peers,
                releases,
                weights,
            };
            let (mut changes, window) = (question.explain(&observed, &thresholds), question.window());
            changes.sampled = sample.is_partial();
            changes.notes.extend(observed.releases.notes(window));
            changes.notes.extend(unexported(&observed.requests, window));
            let traffic = counted.unwrap_or_else(|| {
                let mut traffic = Traffic::over(&ranges);
                if !sample.skips_chunks {
                    traffic.add_sample(&observed);
                }
                traffic
            });
            let absences = absences(&observed, &traffic, window, &mut changes.notes);
            (changes, absences)
        });
        let (mut changes, absences) = analysing.await?;
        for absence in absences.into_iter().take(CLUES_MAX) {
            let day_before = count(store, &[absence.day_before()]).await?;
            match day_before.is_some_and(|day_before| absence.is_daily(&day_before)) {
                true => changes.notes.push(absence.into_daily_note()),
                false => changes.add_absence(absence, self.start_unix_nanos.or(self.ago).is_none()),
            }
        }
        let clues = changes
            .causes
            .iter()
            .take(CLUES_MAX)
            .filter_map(|cause| cause.clue.as_ref());
        let scans = Clue::scans(clues, &scans);
        let details = if scans.is_empty() {
            Sample::default()
        } else {
            store.sample(&scans).await?
        };
        store.compute(move || changes.finish(&details)).await
    }
}

/// Gives the scans their strides, and shortens those until each stratum has enough requests.
async fn sample<S: Store>(store: &S, scans: &mut [Scan]) -> Result<Sample, S::Error> {
    for scan in &mut *scans {
        scan.stride.steps = [store.step(scan.window); 2];
    }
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

async fn count<S: Store>(store: &S, ranges: &[TimeRange]) -> Result<Option<Traffic>, S::Error> {
    let mut traffic = Traffic::over(ranges);
    for plan in traffic.plans()? {
        let Some(series) = store.count(plan).await? else {
            return Ok(None);
        };
        traffic.add_series(&series);
    }
    Ok(Some(traffic))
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

    fn finish(mut self, details: &Sample) -> Self {
        let (total, count) = (
            self.causes.iter().map(|cause| cause.impact).sum::<f64>(),
            self.causes.len() as f64,
        );
        for cause in &mut self.causes {
            cause.share = rounded(if total > 0.0 { cause.impact / total } else { 1.0 / count });
            cause.add_details(details);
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
