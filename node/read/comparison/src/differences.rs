//! Significance tests: the one place that decides which differences are large and statistically significant.
//!
//! Each fact gets a limit from the old requests, and Fisher's exact test compares how many requests of each side reach
//! it. If the old pods have drifted too, only their requests since minute 0 count. The Benjamini-Hochberg procedure
//! corrects for multiple testing. A difference that a changed mix of endpoints explains is none ([`crate::shapes`]).
//! Sizes follow the sampling weights, and evidence the stored requests ([`crate::statistics`]).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::SECOND;
use crate::facts::Measure;
use crate::shapes::{EXCEPTIONS, is_changed_mix};
use crate::statistics::{Count, fisher, nth, rank};
use crate::table::{Column, Period, Table};

pub const OLD_MIN: usize = 20;
pub const NEW_MIN: usize = 5;
/// The minimum number of new requests for comparing times in a rollout.
pub const TIMED_MIN: usize = 20;
pub(crate) const MEDIAN: f64 = 0.5;
const QUANTILES: [f64; 2] = [MEDIAN, 0.95];
/// The quantile of a thin tail of times. Pauses and slow clients fill it too, so in a rollout it has to grow by
/// [`MORE_TAIL_TIME`] milliseconds.
pub const TAIL: f64 = 0.98;
pub const MORE_TAIL_TIME: f32 = 500.0;
/// The smallest increases that matter, in calls, milliseconds and tokens.
const MORE_CALLS: f32 = 0.5;
const MORE_AWAITED: f32 = 2.0;
const MORE_TIME: f32 = 2.0;
const MORE_TOKENS: f32 = 100.0;
/// The share of an attribute's value has to double, with the required increase clamped to this range. Traces of one
/// user or batch share values, so small differences would pass a test that assumes independence.
const MORE_OFTEN: (f64, f64) = (0.25, 0.4);
/// Whether a request makes an optional call depends on its data, which runs of requests share. So this many count as
/// one, unless a call that was always made is now mostly missing.
const RUN: usize = 10;
/// The old pods have drifted if a value has grown by this factor since minute 0.
const DRIFT: f32 = 1.2;
/// Significance level of the tests that involve only the old pods' requests since minute 0.
pub const CONCURRENT_LEVEL: f64 = 0.05;
/// A difference has to show in this many time slices, so that one client's brief trouble is not blamed on the release.
pub const SLICES_MIN: usize = 3;
pub const SLICE: u64 = 10 * SECOND;

/// The minimum sizes of differences that matter.
#[derive(Debug, Clone, PartialEq)]
pub struct Thresholds {
    /// Increase in the share of requests with an error.
    pub errors: f64,
    /// Factor on calls and times.
    pub times: f32,
    /// Findings that contain one of these texts do not fail.
    pub ignore: Vec<String>,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            errors: 0.01,
            times: 2.0,
            ignore: Vec::new(),
        }
    }
}

impl Thresholds {
    /// Whether `ignore` names a part of one of these texts.
    pub fn ignores(&self, texts: &[&str]) -> bool {
        let mut parts = self.ignore.iter();
        parts.any(|part| texts.iter().any(|text| text.contains(part)))
    }
}

/// The two sides of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// Old and new pods, so that differences between machines, moments and names have to be discounted.
    Rollout,
    /// Selected traces and others.
    Selection,
    /// A window and the time before it. An incident lasts for several slices of this length.
    /// If counts have shown an anomaly, a thinner tail is tested too.
    Window { slice_nanos: u64, has_anomaly: bool },
}

impl Subject {
    /// The fewest old and new requests that are compared. A window allows fewer, because it also weighs by how much
    /// they exceed the old ones.
    pub fn requests_min(self) -> (usize, usize) {
        match self {
            Self::Rollout | Self::Selection => (OLD_MIN, NEW_MIN),
            Self::Window { .. } => (OLD_MIN / 2, SLICES_MIN),
        }
    }
}

#[derive(Debug)]
pub struct Rules<'a> {
    pub thresholds: &'a Thresholds,
    /// The significance level.
    pub level: f64,
    pub subject: Subject,
    /// Whether old pods still receive requests.
    pub together: bool,
    /// The minimum number of new requests for comparing times.
    pub timed_min: usize,
}

impl Rules<'_> {
    pub(crate) fn is_rollout(&self) -> bool {
        self.subject == Subject::Rollout
    }
}

#[derive(Debug)]
pub struct Difference<'a> {
    pub table: &'a Table<'a>,
    pub column: &'a Column<'a>,
    /// The quantile of the old requests from which the limit is derived.
    pub quantile: f64,
    pub limit: f32,
    pub old_rows: Range<usize>,
    pub new_rows: Range<usize>,
    pub old: Count,
    pub new: Count,
    p: f64,
    pub confidence: f64,
    /// False while the old pods have too few requests since minute 0 to show that they are not affected too.
    pub is_confirmed: bool,
}

/// The significant differences.
pub fn differences<'a>(tables: impl Iterator<Item = &'a Table<'a>>, rules: &Rules<'_>) -> Vec<Difference<'a>> {
    let (mut found, mut tests) = (Vec::new(), 0);
    let (old_min, _) = rules.subject.requests_min();
    for table in tables.filter(|table| table.old_rows().len() >= old_min) {
        for test in table
            .columns
            .iter()
            .filter_map(|column| Test::new(table, column, rules))
        {
            // The turns of one long conversation would pass for a tail of many requests with many tokens.
            let quantiles = if test.measure.is_binary() || test.measure == Measure::Tokens {
                &QUANTILES[..1]
            } else if matches!(rules.subject, Subject::Window { has_anomaly: true, .. })
                || (rules.is_rollout() && test.measure.is_time())
            {
                &[MEDIAN, QUANTILES[1], TAIL][..]
            } else {
                &QUANTILES
            };
            tests += quantiles.len();
            found.extend(quantiles.iter().filter_map(|quantile| test.run(*quantile)));
        }
    }
    found.sort_by(|a, b| a.p.total_cmp(&b.p));
    let mut adjusted = 1.0_f64;
    for (at, difference) in found.iter_mut().enumerate().rev() {
        adjusted = adjusted.min(difference.p * tests as f64 / (at + 1) as f64);
        difference.p = adjusted;
        // The significance levels of all repeated tests on the same data add up to 1 %.
        difference.confidence = (1.0 - adjusted * 0.01 / rules.level).min(0.9999);
    }
    found.retain(|difference| difference.p <= rules.level);
    found
}

/// The significance test for one fact of one operation.
struct Test<'a, 'r> {
    table: &'a Table<'a>,
    column: &'a Column<'a>,
    rules: &'r Rules<'r>,
    measure: Measure,
    values: Vec<f32>,
    /// Old requests from the same period as `new`.
    concurrent: Range<usize>,
    new: Range<usize>,
}

impl<'a, 'r> Test<'a, 'r> {
    /// `None` if the fact cannot be tested.
    fn new(table: &'a Table<'a>, column: &'a Column<'a>, rules: &'r Rules<'r>) -> Option<Self> {
        let measure = column.measure;
        // Calls and times are compared only in the second half of the period, when caches are warm.
        let (concurrent, new) = match measure.is_binary() {
            true => (table.rows(Period::OldEarly, Period::OldLate), table.new_rows()),
            false => (
                table.rows(Period::OldLate, Period::OldLate),
                table.rows(Period::NewLate, Period::NewLate),
            ),
        };
        let is_new_name = rules.is_rollout() && column.old == 0 && measure != Measure::Attribute;
        let is_untimed = measure.is_time() && (is_new_name || new.len() < rules.timed_min);
        if measure.is_descriptive() || new.len() < rules.subject.requests_min().1 || is_untimed {
            return None;
        }
        // A call or an error may only have been renamed, so it is counted together with the facts that it may have
        // replaced.
        let is_replaced = |other: &Column<'_>| {
            let is_alike = other.fact.detail() == column.fact.detail() || other.fact.name() == column.fact.name();
            other.fact.measure() == measure && other.new == 0 && is_alike
        };
        let values = table.sum(|other| std::ptr::eq(other, column) || (is_new_name && is_replaced(other)));
        Some(Self {
            table,
            column,
            rules,
            measure,
            values,
            concurrent,
            new,
        })
    }

    fn count(&self, rows: &Range<usize>, limit: f32) -> Count {
        self.table.count(&self.values, rows.clone(), limit)
    }

    fn quantile(&self, rows: impl ExactSizeIterator<Item = usize>, at: f64) -> f32 {
        self.table.quantile(&self.values, rows, at)
    }

    fn least_increase(&self, quantile: f64) -> f32 {
        match self.measure {
            _ if quantile == TAIL && self.rules.is_rollout() => MORE_TAIL_TIME,
            Measure::Calls | Measure::Steps => MORE_CALLS,
            Measure::Tokens => MORE_TOKENS,
            Measure::Awaited => MORE_AWAITED,
            _ => MORE_TIME,
        }
    }

    /// The number of new requests, at their mean weight, that have to reach the limit of this quantile.
    fn hits_min(&self, quantile: f64) -> f64 {
        self.new.len() as f64 * (1.0 - quantile) - 1e-6
    }

    fn run(&self, quantile: f64) -> Option<Difference<'a>> {
        if !self.measure.is_binary() && !self.may_be_large(quantile) {
            return None;
        }
        let has_drifted = self.has_drifted(quantile);
        let is_concurrent_enough = self.measure.is_binary() || self.concurrent.len() >= OLD_MIN;
        let old_rows = if has_drifted && is_concurrent_enough {
            self.concurrent.clone()
        } else {
            self.table.old_rows()
        };
        let limit = self.limit(&old_rows, quantile);
        let [old, concurrent, new] = [&old_rows, &self.concurrent, &self.new].map(|rows| self.count(rows, limit));
        let (is_large, pod_share) = match self.measure {
            Measure::Attribute => (
                new.share() - old.share() >= old.share().clamp(MORE_OFTEN.0, MORE_OFTEN.1),
                0.0,
            ),
            Measure::Failed | Measure::Error => {
                let errors = self.rules.thresholds.errors;
                (
                    new.share() - old.share().max(concurrent.share()) >= errors,
                    old.share() + errors / 2.0,
                )
            }
            // Only calls that have largely vanished get a table.
            Measure::Missing => (true, (old.share() + new.share()) / 2.0),
            _ => (new.reweighted_hits() >= self.hits_min(quantile), (1.0 - quantile) / 2.0),
        };
        if !is_large {
            return None;
        }
        let (is_spread, excess) = match self.rules.subject {
            Subject::Rollout => (self.is_spread(limit, pod_share), None),
            Subject::Selection => (new.hits >= NEW_MIN, None),
            Subject::Window { slice_nanos, .. } => {
                let lasting = self.lasting_value(limit, slice_nanos);
                // Where the old times have two modes, a small shift between them moves the median a long way.
                let is_shift = new.share() < (2.0 * old.share()).min(0.9);
                (
                    lasting.is_some() && !(is_shift && self.measure.is_time()),
                    lasting.filter(|_| self.measure.is_time()),
                )
            }
        };
        // An error changes a request's shape, so shapes cannot explain it.
        let has_shape = !matches!(self.measure, Measure::Failed | Measure::Error | Measure::Missing);
        let sides = [old_rows.clone(), self.new.clone()];
        if !is_spread || (has_shape && is_changed_mix(self.table, |at| self.values[at] >= limit, sides)) {
            return None;
        }
        // One heavy request may be the median of a sample whose other hits are a rare second mode.
        let is_median = quantile == MEDIAN && new.hits as f64 >= self.hits_min(MEDIAN);
        let chance_of_excess = excess
            .filter(|_| is_median)
            .map_or(1.0, |value| self.chance_of_excess(value, limit));
        // Old pods that no longer run will send no more requests, so in that case the earlier baseline has to suffice.
        let differs_now = concurrent.of == 0 || !self.rules.together || fisher(concurrent, new) <= CONCURRENT_LEVEL;
        Some(Difference {
            table: self.table,
            column: self.column,
            quantile,
            limit,
            old_rows,
            new_rows: self.new.clone(),
            old,
            new,
            p: self.chance(old, new) * chance_of_excess,
            confidence: 0.0,
            is_confirmed: differs_now && (is_concurrent_enough || !has_drifted),
        })
    }

    fn chance(&self, old: Count, new: Count) -> f64 {
        let is_clear = old.share() <= EXCEPTIONS && new.share() >= 0.5;
        if self.measure != Measure::Missing || is_clear {
            return fisher(old, new);
        }
        fisher(old.in_runs(RUN), new.in_runs(RUN))
    }

    /// The largest value that new requests reach in [`SLICES_MIN`] time slices; `None` if it is below the limit.
    fn lasting_value(&self, limit: f32, slice_nanos: u64) -> Option<f32> {
        let mut slices = BTreeMap::new();
        for at in self.new.clone().filter(|at| self.values[*at] >= limit) {
            let slice = slices.entry(self.table.requests[at].start_unix_nanos / slice_nanos);
            let largest = slice.or_insert(limit);
            *largest = self.values[at].max(*largest);
        }
        let largest: Vec<f32> = slices.into_values().collect();
        let position = largest.len().checked_sub(SLICES_MIN)?;
        Some(nth(largest, position))
    }

    /// Fisher's test only counts, so a handful of requests is never significant, however slow. But even in a tail so
    /// heavy that it has no mean (Pareto, index 1), a time beyond all old ones is k times as long with probability 1/k.
    /// The bound is not applied to a slow tail, which may be a rare second mode that the old requests happen to lack.
    fn chance_of_excess(&self, lasting: f32, limit: f32) -> f64 {
        let largest = self.values[self.table.old_rows()].iter().copied().fold(limit, f32::max);
        f64::from(largest / lasting).min(1.0).powi(SLICES_MIN as i32)
    }

    /// Rules out most facts with one count of the old requests, before any quantile of them is computed.
    fn may_be_large(&self, quantile: f64) -> bool {
        let position = self.new.len() as f64 - self.hits_min(quantile);
        let reached = self.table.nth(&self.values, self.new.clone(), position);
        let usual_max = (reached / self.rules.thresholds.times).min(reached - self.least_increase(quantile));
        usual_max >= 0.0 && {
            let above = self.count(&self.table.old_rows(), usual_max.next_up());
            above.of as f64 - above.reweighted_hits() > rank(above.of, quantile)
        }
    }

    /// Whether the old pods' values have grown since minute 0, at a usual quantile or at the tested one.
    fn has_drifted(&self, quantile: f64) -> bool {
        let before = self.table.rows(Period::Before, Period::Before);
        if before.is_empty() || self.concurrent.is_empty() {
            return false;
        }
        let p = |limit| fisher(self.count(&before, limit), self.count(&self.concurrent, limit));
        if self.measure.is_binary() {
            return p(1.0) <= CONCURRENT_LEVEL;
        }
        let limit = |at| (self.quantile(before.clone(), at) * DRIFT).max(f32::MIN_POSITIVE);
        let mut quantiles = QUANTILES.into_iter().chain((quantile == TAIL).then_some(TAIL));
        quantiles.any(|at| p(limit(at)) <= CONCURRENT_LEVEL / 2.0)
    }

    fn limit(&self, old_rows: &Range<usize>, at: f64) -> f32 {
        if self.measure.is_binary() {
            return 1.0;
        }
        let mut usual = self.quantile(old_rows.clone(), at);
        if self.measure.is_time() && self.rules.is_rollout() {
            // Machines differ, so new pods are compared with the slowest old pod.
            let pods = self.by_pod(old_rows, OLD_MIN);
            usual = pods
                .into_iter()
                .map(|rows| self.quantile(rows.into_iter(), at))
                .fold(usual, f32::max);
        }
        (usual * self.rules.thresholds.times).max(usual + self.least_increase(at))
    }

    /// The positions of these requests, for each pod that has enough of them.
    fn by_pod(&self, rows: &Range<usize>, requests_min: usize) -> Vec<Vec<usize>> {
        let mut pods: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
        for at in rows.clone() {
            pods.entry(self.table.requests[at].pod).or_default().push(at);
        }
        pods.into_values().filter(|rows| rows.len() >= requests_min).collect()
    }

    /// Whether the limit is reached in several time slices and, if there are several pods, by `share` of the requests
    /// of at least two.
    fn is_spread(&self, limit: f32, share: f64) -> bool {
        let hits = self.new.clone().filter(|at| self.values[*at] >= limit);
        let slices: BTreeSet<u64> = hits
            .map(|at| self.table.requests[at].start_unix_nanos / SLICE)
            .collect();
        let pods = self.by_pod(&self.new, if self.measure.is_time() { TIMED_MIN } else { NEW_MIN });
        let count = |rows: &[usize]| {
            self.table
                .count_where(rows.iter().copied(), |at| self.values[at] >= limit)
        };
        let affected = pods.iter().filter(|rows| count(rows).share() >= share);
        slices.len() >= SLICES_MIN && (pods.len() < 2 || affected.count() >= 2)
    }
}
