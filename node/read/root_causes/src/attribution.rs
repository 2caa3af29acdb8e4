//! Attributes anomalies to the causes in a sample of their traces, and sets aside those that are too brief to matter.

use std::collections::{BTreeMap, BTreeSet};

use query::source::TimeRange;

use crate::anomaly::{Anomaly, Harm};
use crate::answer::{Cause, Note};
use crate::comparing::compare;
use crate::constants::{LEVEL, TOGETHER};
use crate::observed::ObservedSample;
use crate::question::Windows;
use crate::releases::is_warm_up;
use crate::repeats::HitTraces;
use comparison::answer::Sides;
use comparison::differences::Thresholds;
use comparison::facts::{Measure, Request, Requests};
use comparison::findings::short;
use comparison::{SECOND, between, is_within};

/// A cause explains an anomaly if it lies at or below this share of its hits.
const EXPLAINS: f64 = 0.25;
/// Counts cannot tell a fault of fewer seconds that straddles two minutes from a longer, milder one.
pub(crate) const BRIEF: u64 = 70;
/// The factors on times that are tried in turn. The counts have shown that something is slower, if not twice as slow. The last
/// looks past a harmless shift of the median, which hides a slow tail.
const TIMES: [f32; 3] = [2.0, 1.25, 8.0];
/// Traces have lower limits than counts. If they date a change more than this many seconds earlier, they have found a drift.
const EARLIER_MAX: u64 = 60;
/// New pods may fail this share of an operation's requests while they start.
const STARTING_FAILURES: f64 = 0.1;
/// Failures of this share matter more than latency, even before they have lasted.
const LEADING_FAILURES: f64 = 0.05;
/// This many sampled hits tell of their anomaly.
pub(crate) const SAMPLED_HITS_MIN: usize = 5;

/// The sample of one round of diagnosis.
pub(crate) struct Round {
    pub(crate) observed: ObservedSample,
    pub(crate) windows: Windows,
    /// The first anomaly has set the windows.
    pub(crate) group: Vec<Anomaly>,
    /// The anomalies that open incidents count, whose requests may be in the same traces.
    pub(crate) counted: Vec<Anomaly>,
    /// Whether the window begins with the anomaly.
    pub(crate) has_onset: bool,
    /// Whether a search has left traces out, and whether the store's size has.
    pub(crate) is_narrowed: bool,
    pub(crate) is_sparse: bool,
}

impl Round {
    pub(crate) fn judge(self, now: u64) -> (Vec<Cause>, Vec<Note>) {
        let Self {
            observed,
            windows,
            mut group,
            has_onset,
            ..
        } = self;
        let mut causes = causes_of(&observed, windows, &group);
        // Shares are exact only from the first affected trace on.
        if let Some(first) = first_affected(&observed.requests, windows.new, &group, &causes).filter(|_| has_onset) {
            let exact = Sides {
                new: between(first, windows.new.end_unix_nanos),
                ..windows
            };
            causes = Some(causes_of(&observed, exact, &group))
                .filter(|exact| !exact.is_empty())
                .unwrap_or(causes);
        }
        if !causes.is_empty() {
            let all = &observed.requests;
            let hit_traces = |one: &Anomaly| HitTraces::of(one, all, &one.sampled_hits(all, windows.new));
            let counted = Vec::from_iter(self.counted.iter().map(hit_traces));
            causes
                .iter_mut()
                .for_each(|cause| cause.hit_traces.extend_from_slice(&counted));
        }
        // Failures are certain without a cause. Slowness may be another mix of requests.
        let (mut kept, mut untested, mut notes) = (Vec::new(), Vec::new(), Vec::new());
        let mut errors_min = if causes.is_empty() && group[0].harm == Harm::Failure {
            0
        } else {
            SAMPLED_HITS_MIN
        };
        group.retain(|one| one.harm == Harm::Failure && !causes.iter().any(|cause| cause.anomalies.contains(one)));
        while !self.is_narrowed
            && (self.is_sparse || errors_min == 0)
            && group.first().is_some_and(|one| one.is_serious)
        {
            untested.extend(by_commonest_error(
                &observed.requests,
                windows.new,
                &mut group,
                errors_min,
            ));
            errors_min = SAMPLED_HITS_MIN;
        }
        for mut cause in causes {
            let first = cause.anomalies.iter().map(|one| one.since).min().unwrap_or(cause.since);
            let last = cause.anomalies.iter().map(|one| one.seen).max().unwrap_or(now);
            // Traces date one episode to the second, and counts know all episodes.
            if !has_onset || !(first.saturating_sub(EARLIER_MAX)..=first + TOGETHER).contains(&cause.since) {
                cause.since = first;
            }
            let end = cause
                .course
                .until
                .map(|until| until / SECOND)
                .filter(|until| until + 90 >= last);
            cause.until = end.or((!cause.anomalies.iter().any(|one| one.lasts(now))).then_some(last));
            let is_mild = cause
                .anomalies
                .iter()
                .all(|one| one.harm != Harm::Failure || one.unusual < STARTING_FAILURES);
            if end.unwrap_or(now) < cause.since + BRIEF && last <= first + TOGETHER {
                notes.push(cause.into_note(", briefly"));
            } else if has_onset && is_mild && is_warm_up(&observed.requests, &cause.hits) {
                notes.push(cause.into_note(", while new pods warm up"));
            } else {
                kept.push(cause);
            }
        }
        kept.append(&mut untested);
        (kept, notes)
    }
}

impl Anomaly {
    pub(crate) fn sampled_hits<'a>(&self, all: &'a Requests, window: TimeRange) -> Vec<&'a Request> {
        let is_in_scope = Vec::from_iter(
            all.operations
                .entries
                .iter()
                .map(|operation| self.scope.has_sampled(operation)),
        );
        let measure = match self.harm {
            Harm::Slowness => Measure::Duration,
            Harm::Lag => Measure::Lag,
            Harm::Failure | Harm::Absence => Measure::Failed,
        };
        let is_hit = |row: &&Request| {
            is_in_scope[row.operation as usize]
                && is_within(window, row.start_unix_nanos)
                && all
                    .value_of(row, measure)
                    .is_some_and(|value| f64::from(value) >= self.limit.unwrap_or(1.0))
        };
        Vec::from_iter(all.rows.iter().filter(is_hit))
    }
}

/// The start of the first trace that one of the causes has affected, in unix nanoseconds.
fn first_affected(all: &Requests, window: TimeRange, group: &[Anomaly], causes: &[Cause]) -> Option<u64> {
    let first = causes.iter().map(|cause| cause.course.since).min()?;
    if group.iter().any(|one| one.since <= first / SECOND + EARLIER_MAX) {
        return Some(first);
    }
    let hits = group[0].sampled_hits(all, window);
    hits.iter().map(|row| row.start_unix_nanos).min()
}

/// The causes that explain one of the anomalies, each with those that it explains.
fn causes_of(observed: &ObservedSample, windows: Windows, group: &[Anomaly]) -> Vec<Cause> {
    let all = &observed.requests;
    let hits = Vec::from_iter(group.iter().map(|anomaly| anomaly.sampled_hits(all, windows.new)));
    let is_outage = |one: &Anomaly| one.harm == Harm::Failure && (one.is_serious || one.unusual >= LEADING_FAILURES);
    let harm = if group.iter().any(is_outage) {
        Harm::Failure
    } else {
        Harm::Slowness
    };
    let at_factor = |times| {
        let thresholds = Thresholds {
            errors: Thresholds::default().errors / 2.0,
            times,
            ignore: Vec::new(),
        };
        let mut causes = compare(observed, windows, &thresholds, LEVEL, Some(harm)).causes;
        causes.retain_mut(|cause| {
            let reached = with_callers(observed, cause);
            for (anomaly, hits) in group.iter().zip(&hits) {
                let explained = hits.iter().filter(|row| reached.contains(&(row.trace, row.operation)));
                if Request::total_weight(explained.copied()) > EXPLAINS * Request::total_weight(hits.iter().copied())
                    && (anomaly.harm != Harm::Failure || cause.has_errors)
                {
                    cause.anomalies.push(anomaly.clone());
                    cause.hit_traces.push(HitTraces::of(anomaly, all, hits));
                }
            }
            cause.impact > 0.0 && !cause.anomalies.is_empty()
        });
        causes
    };
    TIMES
        .into_iter()
        .map(at_factor)
        .find(|causes| !causes.is_empty())
        .unwrap_or_default()
}

/// The cause of failures that have too small a baseline to differ from, such as those of a new operation. Takes the first anomaly,
/// and the others that fail in the same traces.
fn by_commonest_error(all: &Requests, window: TimeRange, rest: &mut Vec<Anomaly>, errors_min: usize) -> Option<Cause> {
    let mut anomalies = vec![rest.remove(0)];
    let failed = BTreeSet::from_iter(anomalies[0].sampled_hits(all, window).iter().map(|row| row.trace));
    let mut errors: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for row in all.rows.iter().filter(|row| failed.contains(&row.trace)) {
        for (fact, _) in all.facts_of(row, Measure::Error) {
            errors
                .entry((&all.operation_of(row).service, fact.detail()))
                .or_default()
                .insert((row.trace, fact.name()));
        }
    }
    let commonest = errors.into_iter().max_by_key(|(_, spans)| spans.len());
    // A few sampled traces may all have an error that is usual.
    let usual_share = anomalies[0].usual / anomalies[0].unusual;
    let is_enough =
        |count: usize| count >= SAMPLED_HITS_MIN || (count >= errors_min && usual_share.powi(count as i32) <= LEVEL);
    let Some(((service, error), spans)) = commonest.filter(|(_, spans)| is_enough(spans.len())) else {
        let symptom = anomalies[0].symptom();
        return (errors_min == 0).then_some(Cause { anomalies, ..symptom });
    };
    let spans = BTreeMap::from_iter(spans);
    let (mut path, (trace, name)) = (Vec::new(), spans.first_key_value()?);
    for row in all
        .rows
        .iter()
        .filter(|row| row.trace == *trace && all.value_of(row, Measure::Failed).is_some())
    {
        let failing = &all.operation_of(row).service;
        if failing != service && !path.contains(failing) {
            path.push(failing.clone());
        }
    }
    path.push(service.clone());
    anomalies.extend(rest.extract_if(.., |one| {
        let hits = one.sampled_hits(all, window);
        one.scope.service == *service
            || 2 * hits.iter().filter(|row| spans.contains_key(&row.trace)).count() > hits.len()
    }));
    let own = anomalies.iter().find(|one| one.scope.service == *service);
    let mut cause = own.unwrap_or(&anomalies[0]).symptom();
    cause.message +=
        format!("; the most common error is in {} of {service}: {error}", short(name)).trim_end_matches([':', ' ']);
    cause.traces.new = trace.to_string();
    Some(Cause {
        service: service.clone(),
        witnesses: [service.clone()].into(),
        title: Harm::Failure.title(service),
        error: error.to_owned(),
        error_message: (!error.is_empty()).then(|| error.to_owned()),
        is_symptom: false,
        is_unattributed: false,
        path,
        anomalies,
        ..cause
    })
}

/// The requests that a cause affects, and those above them.
fn with_callers(observed: &ObservedSample, cause: &Cause) -> super::answer::Hits {
    let (all, mut reached) = (&observed.requests, cause.hits.clone());
    for trace in all.traces() {
        let mut callers = Vec::new();
        // Callers precede their callees.
        for row in trace.iter().rev() {
            let (operation, id) = (all.operation_of(row), (row.trace, row.operation));
            if cause.hits.contains(&id) || callers.contains(&&operation.service) {
                reached.insert(id);
                callers.push(&operation.caller);
            }
        }
    }
    reached
}
