//! "What changed?": compares the requests to every service in a window with those of the time before it, and names the
//! causes.
//!
//! ```text
//! sample ─► peers ─┬► a table for each service, operation and caller ─► differences ─► fallout ─► causes ─┬► details ─► Changes
//!                  └► requests over time ─► absences ────────────────────────────────────────────────────┘
//! ```
//! The sample is uniform for a given window, and each of its [`environments`] is judged on its own.
//! Alerts, and the lasting causes of an answer without a start, begin with counts:
//! ```text
//! history ─► detection ─► anomalies ─► seasonality ─► diagnosis: a sample of their traces, as above ─► grouping ─► watch ─► impact
//! ```
//! Time and errors count only where they arise: in a service's own spans, or on the link between a call and its callee.
//! So a slow service does not make its callers suspects. [`causes`] decides which end of a link is at fault and ranks,
//! [`onset`] dates a cause, [`inquiry`] runs the steps, and [`all_clear`] checks a quiet answer against the
//! counts of all requests. docs/query/changes.md and docs/development/design/verdicts.md state the rules.

mod absence;
mod all_clear;
mod anomaly;
mod answer;
mod attribution;
mod causes;
mod chart;
mod detection;
mod diagnosis;
mod disturbance;
mod drops;
mod environments;
mod examples;
mod fallout;
mod gaps;
mod grouping;
mod history;
mod impact;
mod incident;
mod inquiry;
mod missing_spans;
mod onset;
mod peers;
mod pending;
mod ranking;
mod releases;
mod repeats;
mod report;
pub mod rollouts;
mod sampling;
mod seasonality;
mod silence;
mod traffic;
mod unfinished;
mod watch;
mod wording;

use std::sync::Arc;

use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};

pub use self::anomaly::Harm;
pub use self::answer::{Cause, Changes, Note, NoteKind, Symptom};
use self::causes::Totals;
pub use self::chart::Chart;
pub use self::impact::{AffectedService, Impact, RequestCount};
pub use self::incident::{Ending, Incident, PresentImpact};
pub use self::missing_spans::SilentService;
pub use self::rollouts::Rollout;
pub use self::watch::{Removal, Run, Watch};
use comparison::answer::{Kind, Outcome, Sides, Verdict, rounded};
use comparison::details::CLUES_MAX;
use comparison::differences::{Rules, Subject, Thresholds, differences};
use comparison::facts::{Request, Requests};
use comparison::findings::effects;
use comparison::scan::{Density, Scan, Stride, Unit};
use comparison::table::{Period, Table, tables};
use comparison::{MINUTE, SECOND, between, is_within, shapes};

/// The maximum number of requests that each scan keeps: those of some thousand traces.
pub const REQUESTS_MAX: usize = 20_000;
const BASELINE: u64 = 30 * MINUTE;
/// Without a start, the change is looked for in this time before the end.
const SEARCHED: u64 = 60 * MINUTE;
/// Ages at which the searched time is cut into strata, so that the sample is densest in the last minutes.
const AGES: [u64; 4] = [0, 5 * MINUTE, 20 * MINUTE, SEARCHED + BASELINE];
/// A baseline of this many traces is enough for any of those windows.
const BASELINE_TRACES: usize = 300;
/// The significance level.
const LEVEL: f64 = 0.01;
/// A difference has to show in three slices of this length, or of a quarter of a shorter window.
const SLICE: u64 = 5 * SECOND;
const OPERATIONS_MAX: usize = 1_000;
/// A verdict of `same` needs this many traces on each side, and this share of the window's requests compared.
const TRACES_MIN: usize = 20;
const COMPARED_MIN: f64 = 0.5;
const NO_BASELINE: &str = "there are no traces of the time before to compare with; choose a later start, or ago";
const QUIET_HOUR: &str = "nothing changed in the last hour";

#[derive(Debug, Clone)]
pub struct Question {
    /// Only traces that match count, on both sides.
    pub search: Option<Arc<SearchPlan>>,
    /// `None`: the moment of the change is to be found.
    pub start_unix_nanos: Option<u64>,
    pub end_unix_nanos: u64,
    /// If set, the baseline is this many nanoseconds before the window, instead of just before it.
    pub ago: Option<u64>,
    /// The spans of the minutes before this time may still be on their way.
    pub now_unix_nanos: u64,
}

/// The times in which the traces of both sides start.
type Windows = Sides<TimeRange>;

/// A sample, with what was derived from it once for all windows.
struct Observed {
    requests: Requests,
    peers: peers::Peers,
    releases: releases::Releases,
    /// By stratum: the traces that each sampled one stands for.
    weights: Vec<f64>,
    densities: Vec<Density>,
    budget: query::budget::Budget,
    /// Of its services whose spans are late.
    late_gaps: Vec<gaps::Gap>,
}

impl Observed {
    /// False once nobody waits for the answer, which is then discarded.
    fn is_wanted(&self) -> bool {
        self.budget.check().is_ok()
    }

    /// Takes those of the gaps that are late, and lie in one of its services and environments.
    fn add_late_gaps(&mut self, gaps: &[gaps::Gap]) {
        let operations = &self.requests.operations.entries;
        let is_own = |gap: &&gaps::Gap| {
            let scope = &gap.scope;
            let mut own = operations.iter();
            gap.is_late && own.any(|one| one.service == scope.service && one.environment == scope.environment)
        };
        self.late_gaps = gaps.iter().filter(is_own).cloned().collect();
    }

    /// The unix nanoseconds from which the spans of an operation are still on their way; `u64::MAX` unless they are late.
    fn arrived_until(&self, service: &str, operation: &str) -> u64 {
        let late = self.late_gaps.iter().find(|gap| gap.has_sampled(service, operation));
        late.map_or(u64::MAX, |gap| gap.since * SECOND)
    }

    /// The stored requests that a sampled one stands for.
    fn scan_weight_of(&self, request: &Request) -> f64 {
        self.weights[usize::from(request.stratum)] / Density::factor_at(&self.densities, request.start_unix_nanos)
    }

    /// The requests that a sampled one stands for, before its sender's sampling too.
    fn weight_of(&self, request: &Request) -> f64 {
        self.scan_weight_of(request) * f64::from(request.sampling_weight)
    }
}

impl Question {
    /// The time in which a change may begin.
    fn window(&self) -> TimeRange {
        let end = self.end_unix_nanos;
        self.windows()
            .map_or(between(end.saturating_sub(SEARCHED), end), |windows| windows.new)
    }

    /// `None` if the moment is to be found.
    fn windows(&self) -> Option<Windows> {
        let end = self.end_unix_nanos;
        let start = self
            .start_unix_nanos
            .or(self.ago.map(|_| end.saturating_sub(SEARCHED)))?;
        let mut windows = after(start, end);
        if let Some(ago) = self.ago {
            let old_end = end.saturating_sub(ago).min(windows.old.end_unix_nanos);
            windows.old = between(start.saturating_sub(ago).min(old_end.saturating_sub(BASELINE)), old_end);
        }
        Some(windows)
    }

    /// One scan for each stratum, the latest first.
    pub fn scans(&self) -> Vec<Scan> {
        let before = |age: u64| self.end_unix_nanos.saturating_sub(age);
        let of_ages = |ages: &[u64]| between(before(ages[1]) + 1, before(ages[0]));
        let strata = match self.windows() {
            Some(Sides { old, new }) => vec![new, old],
            None => AGES.windows(2).map(of_ages).collect(),
        };
        let scan = |(stratum, window)| scan(self.search.clone(), stratum, window);
        (0..).zip(strata).map(scan).collect()
    }

    /// The causes among the requests that have come.
    fn explain(&self, observed: &Observed, thresholds: &Thresholds, level: f64, steps: usize) -> Changes {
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
    fn mention_silence(&self, parts: &[Observed], changes: &mut Changes) {
        let roots = parts.iter().flat_map(|part| part.requests.traces());
        let starts = roots.map(|trace| trace[0].start_unix_nanos);
        let last = starts.filter(|start| is_within(self.window(), *start)).max();
        let silence = last.map_or(0, |last| self.end_unix_nanos - last);
        if changes.result.message == QUIET_HOUR && silence >= AGES[1] {
            changes.result.message += &format!(", but no trace has started for {} minutes", silence / MINUTE);
        }
    }
}

fn scan(search: Option<Arc<SearchPlan>>, stratum: u8, window: TimeRange) -> Scan {
    Scan {
        window,
        stride: Stride::NONE,
        unit: Unit::Services {
            search,
            stratum,
            joins: true,
        },
        service: None,
        details_of: None,
    }
}

fn search_for(text: &str) -> query::Result<Arc<SearchPlan>> {
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 1,
        spans_per_spanset: 0,
        after: None,
    };
    Ok(Arc::new(SearchPlan::new(&query::parse(text)?, request)?))
}

/// From unix seconds. Ranges that adjoin share no moment.
fn seconds_between(seconds: std::ops::Range<u64>) -> TimeRange {
    let start = seconds.start * SECOND;
    between(start, (seconds.end * SECOND).saturating_sub(1).max(start))
}

/// A window and the time just before it.
fn after(start: u64, end: u64) -> Windows {
    Sides {
        old: between(start.saturating_sub(BASELINE), start.saturating_sub(1)),
        new: between(start, end),
    }
}

/// Replaces the numbers of a cause that the healthy time before or after it has diluted. The cause keeps its rank.
fn measure_own_time(observed: &Observed, windows: Windows, thresholds: &Thresholds, level: f64, cause: &mut Cause) {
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
fn search(observed: &Observed, end: u64, thresholds: &Thresholds, level: f64, steps: usize) -> Changes {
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
        let same = quiet.into_iter().rfind(|answer| answer.result.verdict == Verdict::Same);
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
fn compare(
    observed: &Observed,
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
        Some(cause) => (Verdict::Changed, cause.message.clone()),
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

fn without_cause(Sides { old, new }: Sides<usize>, compared: f64) -> (Verdict, String) {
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
            Verdict::Same,
            format!("nothing changed in {new} traces, against {old} before"),
        );
    };
    (Verdict::Inconclusive, reason)
}
