//! Compares the windows of a sample, and searches for the window in which a change began.

use comparison::answer::{ComparisonVerdict, Kind, Outcome, Sides, rounded};
use comparison::details::CLUES_MAX;
use comparison::differences::{Rules, Subject, Thresholds, differences};
use comparison::facts::Request;
use comparison::findings::effects;
use comparison::table::{Period, Table, tables};
use comparison::{MINUTE, SECOND, between, is_within, shapes};

use crate::anomaly::Harm;
use crate::answer::{Cause, Changes, Note};
use crate::causes::{self, Totals};
use crate::constants::{AGES, NO_BASELINE, SEARCHED, TRACES_MIN};
use crate::observed::ObservedSample;
use crate::question::{Question, Windows, after};
use crate::report;

/// A baseline of this many traces is enough for any of those windows.
const BASELINE_TRACES: usize = 300;
/// A difference has to show in three slices of this length, or of a quarter of a shorter window.
const SLICE: u64 = 5 * SECOND;
const OPERATIONS_MAX: usize = 1_000;
const COMPARED_MIN: f64 = 0.5;
const QUIET_HOUR: &str = "nothing changed in the last hour";

impl Question {
    /// The causes among the requests that have come.
    pub(crate) fn explain(
        &self,
        observed: &ObservedSample,
        thresholds: &Thresholds,
        level: f64,
        steps: usize,
    ) -> Changes {
        match self.windows() {
            Some(windows) => {
                let mut changes = compare(observed, windows, thresholds, level, None);
                changes
                    .causes
                    .iter_mut()
                    .take(CLUES_MAX)
                    .for_each(|cause| measure_own_time(observed, windows, thresholds, level, cause));
                changes
            }
            None => search(observed, self.end_unix_nanos, thresholds, level, steps),
        }
    }

    /// Qualifies the verdict on a quiet hour if no environment has had a trace for some minutes.
    pub(crate) fn mention_silence(&self, parts: &[ObservedSample], changes: &mut Changes) {
        let roots = parts.iter().flat_map(|part| part.requests.traces());
        let starts = roots.map(|trace| trace[0].start_unix_nanos);
        let last = starts.filter(|start| is_within(self.window(), *start)).max();
        let silence = last.map_or(0, |last| self.end_unix_nanos - last);
        if changes.result.message == QUIET_HOUR && silence >= AGES[1] {
            changes.result.message += &format!(", but no trace has started for {} minutes", silence / MINUTE);
        }
    }
}

/// Replaces the numbers of a cause that the healthy time before or after it has diluted. The cause keeps its rank.
fn measure_own_time(
    observed: &ObservedSample,
    windows: Windows,
    thresholds: &Thresholds,
    level: f64,
    cause: &mut Cause,
) {
    let window = windows.new;
    let since = cause.course.since.max(window.start_unix_nanos);
    let until = cause.course.until.unwrap_or(u64::MAX).min(window.end_unix_nanos);
    let length = window.end_unix_nanos - window.start_unix_nanos;
    if since >= until || length - (until - since) <= MINUTE.max(length / 10) {
        return;
    }
    let narrowed = Sides {
        old: windows.old,
        new: between(since, until),
    };
    let mut found = compare(observed, narrowed, thresholds, level, None).causes.into_iter();
    let is_same = |other: &Cause| {
        other.service == cause.service && other.environment == cause.environment && other.kind == cause.kind
    };
    if let Some(same) = found.find(is_same) {
        *cause = Cause {
            impact: cause.impact,
            since: cause.since,
            until: cause.until,
            course: cause.course,
            ..same
        };
    }
}

/// Tries overlapping windows, dates the cause that matters most, and compares its time with the time before it. A change
/// that lasts until the end matters more than one that is over. The hour is cut into `steps` with equal numbers of traces.
fn search(observed: &ObservedSample, end: u64, thresholds: &Thresholds, level: f64, steps: usize) -> Changes {
    let searched = between(end.saturating_sub(SEARCHED), end);
    let mut starts: Vec<u64> = observed
        .requests
        .traces()
        .map(|trace| trace[0].start_unix_nanos)
        .collect();
    starts.retain(|start| is_within(searched, *start));
    starts.sort_unstable();
    let at = |part: usize, parts: usize| starts.get(starts.len() * part / parts).copied().unwrap_or(end);
    let mut tried: Vec<Windows> = (0..steps)
        .map(|step| after(at(step, steps), at(step + 2, steps)))
        .collect();
    // A change that has just begun, and a weak one that lasts.
    tried.extend([4 * steps, 3].map(|parts| after(at(parts - 1, parts), end)));
    let level_of_each = level / tried.len() as f64;
    let answers = tried
        .into_iter()
        .map(|windows| compare(observed, windows, thresholds, level_of_each, None));
    let (mut changed, quiet): (Vec<_>, Vec<_>) = answers.partition(|answer| !answer.causes.is_empty());
    // Several windows see one change, and the earliest has the cleanest baseline.
    let mut notes: Vec<Note> = Vec::new();
    for note in quiet.iter().flat_map(|answer| &answer.notes) {
        if !notes.iter().any(|known| note.is_like(known)) {
            notes.push(note.clone());
        }
    }
    changed.retain_mut(|answer| {
        // Calls come and go with the data that users ask for, so only a lasting change of them is news.
        answer
            .causes
            .retain(|cause| cause.kind != Kind::Calls || cause.course.until.is_none());
        // The first minutes of a store are too short a baseline.
        !answer.causes.is_empty() && answer.traces.old >= (starts.len() / 8).min(BASELINE_TRACES)
    });
    let rank = |answer: &Changes| {
        (
            answer.causes[0].course.until.is_none(),
            answer.causes[0].impact.to_bits(),
        )
    };
    let Some(best) = changed.into_iter().max_by_key(rank) else {
        // The latest window with enough traces stands for the hour.
        let same = quiet
            .into_iter()
            .rfind(|answer| answer.result.verdict == ComparisonVerdict::Same);
        let Some(mut same) = same else {
            return compare(observed, after(at(1, 2), end), thresholds, level_of_each, None);
        };
        QUIET_HOUR.clone_into(&mut same.result.message);
        return Changes {
            start: searched.start_unix_nanos / SECOND,
            end: end.div_ceil(SECOND),
            notes,
            ..same
        };
    };
    let course = best.causes[0].course;
    let whole = compare(
        observed,
        after(course.since, course.until.unwrap_or(end)),
        thresholds,
        level,
        None,
    );
    let mut answer = if whole.causes.is_empty() { best } else { whole };
    for cause in &mut answer.causes {
        cause.until = cause.course.until.map(|until| until.div_ceil(SECOND));
    }
    answer
}

/// `counted` is the worst harm that counts have shown, if the sample is to explain an anomaly.
pub(crate) fn compare(
    observed: &ObservedSample,
    windows: Windows,
    thresholds: &Thresholds,
    level: f64,
    counted: Option<Harm>,
) -> Changes {
    if !observed.is_wanted() {
        return Changes::default();
    }
    let requests = &observed.requests;
    let period = |request: &Request| match request.start_unix_nanos {
        start if is_within(windows.new, start) => Some(Period::NewLate),
        start => is_within(windows.old, start).then_some(Period::Before),
    };
    let totals = Totals::of(requests, windows);
    let subject = Subject::Window {
        slice_nanos: (totals.nanos / 4).clamp(1, SLICE),
        has_anomaly: counted.is_some(),
    };
    let (old_min, new_min) = subject.requests_min();
    let (mut tables, left_out) = tables(requests, OPERATIONS_MAX, period);
    let mut parts = shapes::examine(&mut tables, old_min);
    for table in tables.iter_mut().filter(|table| table.old_rows().len() >= old_min) {
        split_off_times(table, &mut parts);
    }
    let rules = Rules {
        thresholds,
        level,
        subject,
        together: true,
        timed_min: new_min,
    };
    let effects = effects(differences(
        tables.iter().chain(&parts).take_while(|_| observed.is_wanted()),
        &rules,
    ));
    let suspects = causes::suspects(observed, &parts, &effects, &totals, counted);
    let causes = report::causes(observed, &suspects, &effects, windows, &rules);
    let notes = report::notes(observed, &suspects, &effects, windows, &rules);

    let is_compared = |table: &&Table<'_>| table.old_rows().len() >= old_min && table.new_rows().len() >= new_min;
    let compared = Vec::from_iter(tables.iter().filter(is_compared));
    let operations = hashbrown::HashSet::<_>::from_iter(compared.iter().map(|table| table.operation));
    let compared = compared
        .iter()
        .fold(0.0, |sum, table| sum + table.weight(table.new_rows()));
    // While the spans of a caller are late, the requests to its callees look like those of a new operation.
    let whole_until = observed.late_gaps.iter().map(|gap| gap.since * SECOND).min();
    let others = requests.rows.iter().filter(|row| {
        is_within(windows.new, row.start_unix_nanos)
            && whole_until.is_none_or(|until| row.start_unix_nanos < until)
            && !operations.contains(requests.operation_of(row))
    });
    let compared = compared / (compared + Request::total_weight(others)).max(1.0);
    let (verdict, message) = match causes.first() {
        Some(cause) => (ComparisonVerdict::Changed, cause.message.clone()),
        None => without_cause(totals.traces, compared),
    };
    Changes {
        result: Outcome { verdict, message },
        start: windows.new.start_unix_nanos / SECOND,
        end: windows.new.end_unix_nanos.div_ceil(SECOND),
        traces: totals.traces,
        compared: rounded(compared),
        left_out,
        causes,
        notes,
        ..Changes::default()
    }
}

/// Moves each time to a table of the requests that have it, with their shapes. Otherwise a span that has become more
/// common would look slower, and a rare one could not look slower at all. Within one endpoint, a shift to slower shapes
/// still shows in the calls.
fn split_off_times<'a>(table: &mut Table<'a>, parts: &mut Vec<Table<'a>>) {
    let shapes = shapes::shapes(table);
    let for_calls = std::mem::replace(&mut table.shapes, shapes);
    let times: Vec<_> = table
        .columns
        .extract_if(.., |column| column.measure.is_time())
        .collect();
    parts.extend(
        times
            .iter()
            .map(|column| table.part(column.fact, column.measure, &column.values)),
    );
    table.shapes = for_calls;
}

pub(crate) fn without_cause(Sides { old, new }: Sides<usize>, compared: f64) -> (ComparisonVerdict, String) {
    let reason = if new == 0 {
        "no traces start in this time".to_owned()
    } else if old == 0 {
        NO_BASELINE.to_owned()
    } else if old.min(new) < TRACES_MIN {
        format!("too few traces: {new} in this time and {old} before it, and each side needs {TRACES_MIN}")
    } else if compared < COMPARED_MIN {
        format!(
            "too few traces of each operation: only {:.0} % of the requests could be compared; widen the window, and keep ids out of span names",
            (compared * 100.0).floor()
        )
    } else {
        return (
            ComparisonVerdict::Same,
            format!("nothing changed in {new} traces, against {old} before"),
        );
    };
    (ComparisonVerdict::Inconclusive, reason)
}
