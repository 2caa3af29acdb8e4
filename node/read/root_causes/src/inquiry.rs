//! The steps of an answer, and what each reads from the store.
//!
//! | step | reads | when |
//! |---|---|---|
//! | history | the counts of the last two hours | without a start, if spans may be late, or if the survey leaves traces out or finds nothing |
//! | survey | a uniform sample of the window and its baseline; a small one where a large store is judged by counts | always |
//! | waits | the spans that consumers link to | if there are such consumers |
//! | counts | the requests to each operation over time | if a sample that decides has skipped chunks |
//! | earlier days | the same counts | if requests have fallen, or there is an anomaly |
//! | diagnosis | the traces of the operations that suffer | for an anomaly that no incident explains |
//! | all-clear | the counts of the last two hours, and of a baseline before them; for a detailed search, those of its traces | if nothing seems to have changed |
//! | details | statements, errors and attributes of a few traces | if there is a cause |

use std::sync::Arc;

use counts::Service;
use counts::definitions::{ENVIRONMENT, NAMESPACE};
use query::field::Field;

use crate::absence::{Absence, absences, unexported};
use crate::anomaly::{Anomaly, Harm, SILENT};
use crate::answer::{Cause, Changes, Findings, NoteKind};
use crate::constants::{CAUSES_MAX, SCANNED_SPANS, TOGETHER, TRACES_MIN};
use crate::detection::detect;
use crate::diagnosis::Diagnoser;
use crate::environments::{self, Survey};
use crate::gaps::CONFIRMED;
use crate::grouping;
use crate::history::{Gap, History};
use crate::observed::ObservedSample;
use crate::pending::pending_changes;
use crate::question::Question;
use crate::ranking::NOTES_MAX;
use crate::sampling::{add_details, count, observe_environments, sample};
use crate::search_filter::{matches, may_concern};
use crate::seasonality::{EarlierDays, SEASONAL};
use crate::traffic::{Environments, STEP, Traffic};
use crate::watch::{Purpose, Watch};
use comparison::SECOND;
use comparison::answer::{ComparisonVerdict, Outcome};
use comparison::details::CLUES_MAX;
use comparison::differences::Thresholds;
use comparison::facts::Measure;
use comparison::scan::Scan;
use comparison::store::Store;

/// Counts can judge once this many minutes have requests.
const COUNTED_MINUTES: usize = 8;

/// An answer before its last steps, and the counts of the last two hours if it has read them.
type Draft = (Changes, Option<Arc<History>>);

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

/// The data that decides on the causes in an answer without a start.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    /// The question has filters or thresholds that counts lack.
    Sample,
    /// Counts confirm the lasting causes of a thorough sample.
    SampleAndCounts,
    /// The store is too large for a thorough sample.
    Counts,
}

impl Method {
    fn choose(counts_suffice: bool, is_large_store: bool, history: &History) -> Self {
        let has_baseline = history.active(0..history.minutes()) >= COUNTED_MINUTES;
        match counts_suffice {
            false => Self::Sample,
            true if is_large_store && has_baseline => Self::Counts,
            true => Self::SampleAndCounts,
        }
    }

    fn depth(self) -> Depth {
        if self == Self::Counts { BRIEF } else { THOROUGH }
    }

    fn purpose(self) -> Purpose {
        if self == Self::Counts {
            Purpose::AnswerOfLargeStore
        } else {
            Purpose::Answer
        }
    }

    /// Whether a cause of the sample stays only if counts find it too.
    fn needs_confirmation(self, cause: &Cause, history: &History) -> bool {
        match self {
            _ if cause.is_uncounted => false,
            Self::Sample => false,
            Self::SampleAndCounts => cause.until.is_none() && history.knows_time_before(cause.since),
            Self::Counts => true,
        }
    }

    /// Whether counts without an anomaly show that nothing changed, although the operations are too rare for the sample.
    fn counts_are_conclusive(self, sampled: &Changes, history: &History) -> bool {
        let has_baseline = match self {
            Self::Sample => false,
            Self::SampleAndCounts => {
                history.knows_time_before(history.end) && sampled.traces.old.min(sampled.traces.new) >= TRACES_MIN
            }
            Self::Counts => true,
        };
        let names_repeat = history.operations.cell_count() >= 2 * history.operations.keys().len();
        let lacks_spans = sampled.notes.iter().any(|note| note.kind == NoteKind::Spans);
        has_baseline && names_repeat && !lacks_spans
    }
}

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
        let watch = watch.at(self.end_unix_nanos / SECOND);
        let (changes, history) = match self.windows() {
            Some(_) => self.in_window(store, thresholds, &watch).await?,
            None => self.in_last_hour(store, thresholds, &watch).await?,
        };
        let mut changes = changes.finish();
        if changes.result.verdict == ComparisonVerdict::Same {
            let history = match history {
                Some(history) => history,
                None => watch.with_disturbances(History::recent(store, self.end_unix_nanos / SECOND).await?),
            };
            self.mention_late_spans::<S>(&history, &mut changes);
            Box::pin(self.check_all_clear(store, history, watch.baselines, thresholds, &mut changes)).await?;
            changes.notes.truncate(NOTES_MAX);
        }
        Ok(changes)
    }

    /// Qualifies an all-clear with the longest delay, because the latest requests of that service are unknown.
    fn mention_late_spans<S: Store>(&self, history: &History, changes: &mut Changes) {
        let is_asked = |gap: &&Gap| {
            let mut own = history.services.iter().filter(|service| gap.scope.is_of(service));
            let search = self.search.as_deref().filter(|_| self.is_by_service());
            search.is_none_or(|search| own.any(|service| matches::<S>(search, service)))
        };
        if let Some(gap) = history.late_gaps().filter(is_asked).max_by_key(|gap| gap.delay()) {
            let (service, seconds) = (&gap.scope.service, (gap.delay() + 5) / 10 * 10);
            changes.result.message += &format!("; the spans of {service} arrive about {seconds} seconds late");
        }
    }

    async fn in_window<S: Store>(&self, store: &S, thresholds: &Thresholds, watch: &Watch) -> Result<Draft, S::Error> {
        let end = self.end_unix_nanos / SECOND;
        let history = match watch.gaps.is_empty() {
            true => None,
            false => Some(Arc::new(watch.history(store, end).await?)),
        };
        let gaps = history.as_ref().map_or(&[][..], |history| &history.gaps);
        let Survey {
            mut changes, absences, ..
        } = self.survey(store, thresholds, THOROUGH, gaps).await?;
        self.add_absences(store, absences, gaps, &mut changes).await;
        let may_lack_causes = changes.sampled || changes.causes.is_empty();
        if !(may_lack_causes && self.ago.is_none() && self.counts_suffice(thresholds)) {
            return Ok((changes, history));
        }
        let history = match history {
            Some(history) => history,
            None => Arc::new(History::recent(store, end).await?),
        };
        Box::pin(self.add_unsampled(store, &history, &mut changes)).await?;
        Ok((changes, Some(history)))
    }

    async fn in_last_hour<S: Store>(
        &self,
        store: &S,
        thresholds: &Thresholds,
        watch: &Watch,
    ) -> Result<Draft, S::Error> {
        let end = self.end_unix_nanos / SECOND;
        let mut history = watch.history(store, end).await?;
        let is_large_store = store.step(self.window(), SCANNED_SPANS / 2) > 1;
        let method = Method::choose(self.counts_suffice(thresholds), is_large_store, &history);
        let Survey {
            mut changes,
            mut absences,
            ..
        } = self.survey(store, thresholds, method.depth(), &history.gaps).await?;
        // The alert's rules alone judge a drop in traffic, as soon as counts have a baseline for it.
        absences.retain(|absence| !history.knows_time_before(absence.cause.since));
        let unconfirmed = Vec::from_iter(
            changes
                .causes
                .extract_if(.., |cause| method.needs_confirmation(cause, &history)),
        );
        let has_lasting_cause = changes
            .causes
            .iter()
            .any(|cause| cause.until.is_none() && !cause.is_uncounted);
        if has_lasting_cause && unconfirmed.is_empty() && watch.open_incidents().is_empty() {
            return Ok((changes, None));
        }

        let is_conclusive =
            changes.result.verdict == ComparisonVerdict::Changed || method.counts_are_conclusive(&changes, &history);
        if unconfirmed.iter().any(|cause| cause.has_lag) {
            Box::pin(history.add_lags(store)).await?;
        }
        let history = watch.with_disturbances(history);
        let counted = Box::pin(self.by_counts(store, &history, watch.clone(), method.purpose())).await?;
        if let Some(first) = counted.causes.iter().min_by_key(|cause| cause.until.is_some()) {
            changes.start = first.since;
            changes.end = first.until.unwrap_or(end);
        }
        let harmless = unconfirmed.into_iter().filter(|cause| !cause.is_among(&counted.causes));
        changes.add_notes(
            counted
                .notes
                .into_iter()
                .chain(harmless.map(|cause| cause.into_note(""))),
        );
        changes.add_counted(counted.causes);
        changes.pending = counted.pending;
        if changes.causes.is_empty() {
            Box::pin(self.add_absences(store, absences, &history.gaps, &mut changes)).await;
            changes.start = changes.causes.first().map_or(changes.start, |cause| cause.since);
        }
        // `finish` replaces this verdict if there is a cause.
        if is_conclusive && changes.result.verdict != ComparisonVerdict::Same {
            changes.result = Outcome {
                verdict: ComparisonVerdict::Same,
                message: "nothing changed that has an unusual or lasting impact".to_owned(),
            };
        }
        Ok((changes, Some(history)))
    }

    /// Whether counts see all that is asked for. They know services, but no other attributes, and have thresholds of their own.
    fn counts_suffice(&self, thresholds: &Thresholds) -> bool {
        *thresholds == Thresholds::default() && self.is_by_service()
    }

    pub(crate) fn is_by_service(&self) -> bool {
        let keys = ["service.name"].into_iter().chain(ENVIRONMENT).chain(NAMESPACE);
        let counted = Vec::from_iter(keys.map(|key| Field::attribute(Some(model::Scope::Resource), key)));
        self.search
            .iter()
            .all(|search| !search.needs_whole_trace() && search.fields().iter().all(|field| counted.contains(field)))
    }

    async fn survey<S: Store>(
        &self,
        store: &S,
        thresholds: &Thresholds,
        depth: Depth,
        gaps: &[Gap],
    ) -> Result<Survey, S::Error> {
        let mut scans = self.strided(store, depth.spans);
        if let Some(windows) = self.windows()
            && is_large_without_baseline(store, &scans).await?
        {
            return Ok(Survey {
                changes: Changes::without_baseline(windows),
                absences: Vec::new(),
                has_environments: false,
            });
        }
        let sample = if depth == BRIEF {
            store.sample(&scans).await?
        } else {
            sample(store, &mut scans).await?
        };
        let skips_chunks = sample.skips_chunks;
        let is_partial = sample.is_partial();
        let mut parts = observe_environments(store, sample, &scans).await?;
        parts.iter_mut().for_each(|part| part.add_late_gaps(gaps));
        let ranges = Vec::from_iter(scans.iter().rev().map(|scan| scan.window));
        // Counts cannot be narrowed to the traces of a search.
        let traffic = match (skips_chunks, &self.search) {
            (true, None) if depth == THOROUGH => count(store, &ranges, entry_environments(&parts)).await?,
            _ => vec![Traffic::over(&ranges, STEP, store.ingest_rates()); parts.len()],
        };
        let question = self.clone();
        let thresholds = thresholds.clone();
        let analysing = store.compute(move || {
            let (window, level) = (question.window(), environments::level(&parts));
            let of_part = |(observed, mut traffic): (&ObservedSample, Traffic)| {
                let mut changes = question.explain(observed, &thresholds, level, depth.steps);
                changes.sampled = is_partial;
                changes.notes.extend(observed.releases.notes(window));
                changes.notes.extend(unexported(observed, window));
                if !skips_chunks {
                    traffic.add_sample(observed);
                }
                let absences = absences(observed, &traffic, window, |_| true, &mut changes.notes);
                Survey {
                    changes,
                    absences,
                    has_environments: false,
                }
            };
            let surveys = parts.iter().zip(traffic).map(of_part).collect();
            let mut survey = Survey::of_parts(&parts, surveys, question.windows().is_some());
            question.mention_silence(&parts, &mut survey.changes);
            survey
        });
        let mut survey = analysing.await?;
        let changes = &mut survey.changes;
        if depth == THOROUGH || changes.causes.iter().any(|cause| cause.is_uncounted) {
            changes.causes = add_details(store, std::mem::take(&mut changes.causes), &scans).await?;
        }
        grouping::merge(&mut changes.causes);
        if survey.has_environments {
            changes.causes.iter_mut().for_each(Cause::name_environment);
        }

        let lacks_earlier_day = self.ago.is_some() && changes.traces.old == 0;
        if lacks_earlier_day {
            survey.absences.clear();
        }
        Ok(survey)
    }

    /// The causes and notes that the next run of detection would have, or those among the traces of the search.
    async fn by_counts<S: Store>(
        &self,
        store: &S,
        history: &Arc<History>,
        watch: Watch,
        purpose: Purpose,
    ) -> Result<Findings, S::Error> {
        let search = self.search.as_deref();
        if !self.is_by_service() {
            let shared = Arc::clone(history);
            let anomalies = store.compute(move || watch.all_anomalies(&shared, purpose)).await?;
            let found = Diagnoser {
                store,
                history,
                search,
                counted: &[],
            }
            .diagnose(anomalies)
            .await?;
            return Ok(Findings {
                causes: found.causes,
                pending: Vec::new(),
                notes: Vec::new(),
            });
        }
        let mut found = watch.step(store, history, purpose, search).await?.findings(history.end);
        if let Some(search) = search {
            let is_asked = |concerns: &dyn Fn(&Service) -> bool| {
                history
                    .services
                    .iter()
                    .any(|service| concerns(service) && matches::<S>(search, service))
            };
            for causes in [&mut found.causes, &mut found.pending] {
                causes.retain(|cause| is_asked(&|service| cause.concerns(service)));
            }
            found
                .notes
                .retain(|note| is_asked(&|service| service.name() == note.service));
        }
        Ok(found)
    }

    /// Adds the causes of anomalies that begin in the window, and are too small for the survey.
    async fn add_unsampled<S: Store>(
        &self,
        store: &S,
        history: &Arc<History>,
        changes: &mut Changes,
    ) -> Result<(), S::Error> {
        let search = self.search.as_deref();
        let shared = Arc::clone(history);
        let mut anomalies = store.compute(move || detect(&shared)).await?;
        anomalies.retain(|one| {
            let is_explained = changes
                .causes
                .iter()
                .filter(|cause| one.harm != Harm::Failure || cause.has_errors)
                .any(|cause| cause.path.contains(&one.scope.service) && cause.may_be_in(&one.scope.environment));
            let begins_in_window = one.since + TOGETHER >= changes.start && one.seen > changes.start;
            !is_explained
                && !history.may_be_late(one, CONFIRMED)
                && begins_in_window
                && may_concern::<S>(search, one, history)
                && history.knows_time_before(one.since)
        });
        let is_young = |one: &&Anomaly| !one.is_serious && one.is_present(history.end) && one.harm != Harm::Absence;
        let young = anomalies.iter().filter(is_young).cloned().collect();
        let mut pending = pending_changes(store, history, young).await;
        if let Some(search) = search {
            let asked = Vec::from_iter(history.services.iter().filter(|service| matches::<S>(search, service)));
            pending.retain(|change| asked.iter().any(|service| change.concerns(service)));
        }
        changes.pending.splice(..0, pending);
        let mut found = Diagnoser {
            store,
            history,
            search,
            counted: &[],
        }
        .diagnose(anomalies)
        .await?;
        found.causes.append(&mut found.unexplained);
        found.causes.retain(|cause| !cause.is_among(&changes.causes));
        found.causes.iter_mut().for_each(|cause| cause.impact = 0.0);
        changes.causes.append(&mut found.causes);
        changes.causes.truncate(CAUSES_MAX);
        Ok(())
    }

    /// Adds drops in traffic as causes, as notes if they are seasonal, or as pending while their spans may only be late.
    async fn add_absences<S: Store>(&self, store: &S, absences: Vec<Absence>, gaps: &[Gap], changes: &mut Changes) {
        let now = self.now_unix_nanos / SECOND;
        for absence in absences.into_iter().take(CLUES_MAX) {
            let Cause { service, since, .. } = &absence.cause;
            let is_unconfirmed = |gap: &Gap| {
                gap.scope.service == *service
                    && absence.cause.may_be_in(&gap.scope.environment)
                    && gap.may_still_fill(*since, CONFIRMED, now)
            };
            let days = EarlierDays::read(store, absence.first_hour(), &[], false).await;
            if days.is_seasonal_drop(&|key| absence.has(key), absence.first_hour(), absence.cause.old) {
                changes.notes.push(absence.cause.into_note(SEASONAL));
            } else if absence.may_be_late && (now < since + SILENT || gaps.iter().any(is_unconfirmed)) {
                let seconds = now.saturating_sub(*since);
                let message =
                    format!("the spans of {service} of the last {seconds} seconds are missing, and may only be late");
                changes.pending.push(Cause {
                    summary: message.clone(),
                    message,
                    ..absence.cause
                });
            } else {
                changes.add_absence(absence);
            }
        }
    }
}

/// By part: the environments in which its requests enter. The only part has all traffic.
fn entry_environments(parts: &[ObservedSample]) -> Vec<Environments> {
    let of_part = |ObservedSample { requests, .. }: &ObservedSample| {
        let names = environments::names(requests, |row| requests.value_of(row, Measure::Entry).is_some());
        names.into_iter().map(str::to_owned).collect()
    };
    match parts {
        [_] => vec![Environments::new()],
        _ => parts.iter().map(of_part).collect(),
    }
}

/// Whether the window is expensive to read, and has nothing before it to be compared with.
async fn is_large_without_baseline<S: Store>(store: &S, scans: &[Scan]) -> Result<bool, S::Error> {
    let [window, baseline] = scans else { return Ok(false) };
    let is_worth_asking = window.stride.skips_chunks() && !baseline.stride.skips_chunks();
    Ok(is_worth_asking
        && store
            .sample(std::slice::from_ref(baseline))
            .await?
            .requests
            .rows
            .is_empty())
}
