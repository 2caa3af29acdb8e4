//! "What is different here?": compares the traces that a search selects in a window with other traces that have the
//! same root.
//!
//! A first scan finds the most common roots of the selection. A second scan samples their traces in the hour around the
//! window, separately for each root, so that a rare root has a baseline too.

use std::cmp::Reverse;
use std::sync::Arc;

use query::SearchPlan;
use query::source::TimeRange;

use crate::answer::{Answer, ComparisonVerdict, Finding, Outcome, Split, rounded};
use crate::differences::{NEW_MIN, OLD_MIN, Rules, Subject, Thresholds, differences};
use crate::facts::{Measure, Operation, Request};
use crate::findings::findings;
use crate::scan::{OUTSIDE, ROOTS_MAX, SELECTED, STRATA_PER_ROOT, Sample, Scan, Stride, UNMATCHED, Unit};
use crate::shapes;
use crate::statistics::quantile;
use crate::store::Store;
use crate::table::{OPERATIONS_MAX, Period, Table, compared_share, request_counts, tables};
use crate::{MINUTE, between};

/// The maximum number of traces per stratum. Each has a hundred facts or more.
pub const TRACES_MAX: usize = 1_000;
const BASELINE: u64 = 60 * MINUTE;
/// With fewer selected traces, the matching traces of the hour around the window are tried first.
const SELECTED_MIN: usize = 20;

#[derive(Debug, Clone)]
pub struct Selection {
    pub search: Arc<SearchPlan>,
    pub window: TimeRange,
    /// The split that was asked for; otherwise one is chosen.
    pub split: Option<Split>,
    pub now_unix_nanos: u64,
}

/// The most common roots of the selected traces, each with its share of them.
#[derive(Debug)]
pub struct Roots {
    shares: Vec<(Operation, f64)>,
    left_out: usize,
}

impl Roots {
    /// From the sample of [`Selection::scan_for_roots`]; `None` if no trace is selected.
    pub fn of(sample: &Sample) -> Option<Self> {
        let requests = &sample.requests;
        let mut counts: Vec<_> = requests.operations.entries.iter().map(|root| (root, 0_u32)).collect();
        requests
            .rows
            .iter()
            .for_each(|request| counts[request.operation as usize].1 += 1);
        counts.retain(|(_, count)| *count > 0);
        counts.sort_by_key(|(root, count)| (Reverse(*count), *root));
        let share =
            |(root, count): &(&Operation, u32)| ((*root).clone(), f64::from(*count) / requests.rows.len() as f64);
        (!counts.is_empty()).then(|| Self {
            shares: counts.iter().take(ROOTS_MAX).map(share).collect(),
            left_out: counts.len().saturating_sub(ROOTS_MAX),
        })
    }
}

impl Selection {
    /// Errors: those of the store.
    pub async fn answer<S: Store>(self, store: &S, thresholds: Thresholds) -> Result<Answer, S::Error> {
        let Some(roots) = Roots::of(&store.sample(&[self.scan_for_roots()]).await?) else {
            return Ok(Answer::inconclusive("the query selects no trace in this window"));
        };
        let sample = store.sample(&[self.scan_for_facts(&roots)]).await?;
        store.compute(move || self.explain(&roots, &sample, &thresholds)).await
    }

    pub fn scan_for_roots(&self) -> Scan {
        self.scan(self.window, Vec::new())
    }

    pub fn scan_for_facts(&self, roots: &Roots) -> Scan {
        let (start, end) = (self.window.start_unix_nanos, self.window.end_unix_nanos);
        let more = BASELINE.saturating_sub(end - start);
        let after = (more / 2).min(self.now_unix_nanos.saturating_sub(end));
        let roots = roots.shares.iter().map(|(root, _)| root.clone());
        self.scan(
            between(start.saturating_sub(more - after), end + after),
            roots.collect(),
        )
    }

    fn scan(&self, window: TimeRange, roots: Vec<Operation>) -> Scan {
        Scan {
            window,
            stride: Stride::NONE,
            unit: Unit::Traces {
                search: Arc::clone(&self.search),
                selected: self.window,
                roots,
            },
            service: None,
            details_of: None,
        }
    }

    /// The answer from the sample of [`Selection::scan_for_facts`]. A second [`Split`] is tried if the first shows nothing.
    /// The slowest traces are another question, which is answered only if the selection has no baseline.
    pub fn explain(&self, roots: &Roots, sample: &Sample, thresholds: &Thresholds) -> Answer {
        if let Some(split) = self.split {
            return self.compare(split, roots, sample, thresholds);
        }
        let classes = || sample.requests.rows.iter().map(class);
        let count = |wanted| classes().filter(|class| *class == wanted).count();
        let [first, second] = if count(UNMATCHED) < OLD_MIN {
            [Split::Window, Split::Slowest]
        } else if count(SELECTED) < SELECTED_MIN && count(OUTSIDE) > 0 {
            [Split::Widened, Split::Window]
        } else {
            [Split::Window, Split::Widened]
        };
        let first = self.compare(first, roots, sample, thresholds);
        let is_same = first.result.verdict == ComparisonVerdict::Same;
        if first.result.verdict == ComparisonVerdict::Different || (is_same && second == Split::Slowest) {
            return first;
        }
        let second = self.compare(second, roots, sample, thresholds);
        match (first.result.verdict, second.result.verdict) {
            (_, ComparisonVerdict::Different) | (ComparisonVerdict::Inconclusive, ComparisonVerdict::Same) => second,
            _ => first,
        }
    }

    fn compare(&self, split: Split, roots: &Roots, sample: &Sample, thresholds: &Thresholds) -> Answer {
        let (mut tables, left_out) = split_tables(split, sample);
        for table in &mut tables {
            table.share = roots
                .shares
                .iter()
                .find(|(root, _)| root == table.operation)
                .map_or(0.0, |(_, share)| *share);
            // An attribute that the search filters on differs trivially, so it is not reported.
            let is_useless =
                |key: &str| sample.skipped_keys.contains(key) || self.search.text().contains(&format!("{key} "));
            table
                .columns
                .retain(|column| column.fact.measure() != Measure::Attribute || !is_useless(column.fact.name()));
        }
        tables.sort_by(|a, b| b.share.total_cmp(&a.share));
        let vanished = shapes::examine(&mut tables, OLD_MIN);
        // Half of 1 % for each of the two splits.
        let rules = Rules {
            thresholds,
            level: 0.005,
            subject: Subject::Selection,
            together: true,
            timed_min: NEW_MIN,
        };
        let findings = findings(differences(tables.iter().chain(&vanished), &rules), &rules, "");
        let is_compared = |table: &Table<'_>| table.old_rows().len() >= OLD_MIN && table.new_rows().len() >= NEW_MIN;
        let compared = compared_share(&tables, is_compared);
        let (verdict, message) = match findings.first() {
            Some(Finding { message, .. }) if split == Split::Slowest => {
                (ComparisonVerdict::Different, format!("in the slowest 5 %, {message}"))
            }
            Some(finding) => (ComparisonVerdict::Different, finding.message.clone()),
            None if compared >= 0.5 => (
                ComparisonVerdict::Same,
                "nothing changed: no difference is both large and more than chance".to_owned(),
            ),
            None => (
                ComparisonVerdict::Inconclusive,
                format!(
                    "too few traces: a root needs {NEW_MIN} that are selected and {OLD_MIN} that are not; widen the window or the query"
                ),
            ),
        };
        let new = match split {
            Split::Window => "the selected traces",
            Split::Widened => "matching traces of the hour around the window",
            Split::Slowest => "the slowest 5 % of the selected traces",
        };
        Answer {
            result: Outcome { verdict, message },
            old: "other traces with the same root".to_owned(),
            new: new.to_owned(),
            compared: rounded(compared),
            together: true,
            requests: request_counts(&tables),
            sampled: sample.is_partial(),
            left_out: left_out + roots.left_out,
            selection: Some(split),
            findings,
            operations: tables
                .iter()
                .map(|table| table.summary(&table.operation.service, is_compared(table)))
                .collect(),
            ..Answer::default()
        }
    }
}

/// [`UNMATCHED`], [`SELECTED`] or [`OUTSIDE`].
fn class(request: &Request) -> u8 {
    request.stratum % STRATA_PER_ROOT
}

fn split_tables(split: Split, sample: &Sample) -> (Vec<Table<'_>>, usize) {
    let requests = &sample.requests;
    let period = |is_new| if is_new { Period::NewLate } else { Period::Before };
    if split == Split::Slowest {
        let duration = |request: &Request| requests.value_of(request, Measure::Duration).unwrap_or(0.0);
        let mut durations = vec![Vec::new(); requests.operations.entries.len()];
        for request in requests.rows.iter().filter(|request| class(request) == SELECTED) {
            durations[request.operation as usize].push(duration(request));
        }
        let limits: Vec<f32> = durations.iter().map(|of_root| quantile(of_root, 0.95)).collect();
        return tables(requests, OPERATIONS_MAX, |request| {
            (class(request) == SELECTED).then(|| period(duration(request) > limits[request.operation as usize]))
        });
    }
    // Matching traces outside the window join one side. Both strata of that side are downsampled to the same rate.
    let joined = if split == Split::Widened { SELECTED } else { UNMATCHED };
    tables(requests, OPERATIONS_MAX, |request| {
        let own = class(request);
        let side = if own == OUTSIDE { joined } else { own };
        let keeps = |other| sample.levels.keeps(request.stratum - own + other, &request.trace);
        (side != joined || (keeps(joined) && keeps(OUTSIDE))).then(|| period(side == SELECTED))
    })
}
