//! Turns merged buckets into series: labels, values, second stages and arithmetic.

use std::collections::{BTreeMap, BTreeSet};

use model::TraceId;
use model::weight::ONE;

use super::attributes::{Counts, Side};
use super::distinct::DistinctPrecision;
use super::partial::{
    Bucket, Exemplar, GroupKey, LegPartial, Log2Bucket, MeasuredValues, MetricsPartial, Timeline, merge_spellings,
    seconds,
};
use super::present::Present;
use super::{Intervals, Leg, MetricsPlan};
use crate::ast::{ArithOp, Function, MetricsExpr, SecondStage};
use crate::budget::Budget;
use crate::error::{Error, Result};
use crate::value::{CompareOp, Static, named_values_bytes};

/// The result of a metrics query.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesSet {
    /// Sorted by labels.
    pub series: Vec<Series>,
    /// Whether the series limit was exceeded; the series with the smallest labels are returned.
    pub is_truncated: bool,
}

/// The result of a metrics query, and what its reader should know about it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct AdvisedSeries {
    pub set: SeriesSet,
    /// See [`crate::advice`].
    pub advice: Option<String>,
    /// `None` unless the query counts distinct values.
    pub distinct: Option<DistinctPrecision>,
}

/// The findings of an evaluation besides its series.
#[derive(Default)]
struct Remarks {
    /// The series that arithmetic has dropped for lack of a partner.
    unmatched: usize,
    distinct: Option<DistinctPrecision>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// Name and value, in the order of `by(...)`.
    pub labels: Vec<(String, Static)>,
    /// Timestamp and value, ascending; never NaN. Only the marker of `compare()` has none.
    pub samples: Vec<(u64, f64)>,
    /// Ascending by time.
    pub exemplars: Vec<SeriesExemplar>,
}

impl Series {
    /// Approximate memory usage.
    pub fn held_bytes(&self) -> usize {
        160 + named_values_bytes(&self.labels) + self.samples.len() * 16 + self.exemplars.len() * 40
    }
}

/// An example span of a series.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SeriesExemplar {
    pub trace_id: TraceId,
    /// The span's start.
    pub unix_nanos: u64,
    /// The measured value; where spans are counted, the sample of its interval.
    pub value: f64,
}

/// A series under construction: NaN where there is no sample.
#[derive(Clone, Debug)]
struct DenseSeries {
    labels: Vec<(String, Static)>,
    values: Vec<f64>,
    exemplars: Vec<Exemplar>,
}

const NAME: &str = "__name__";
const QUANTILE: &str = "p";
const BUCKET: &str = "__bucket";
const META_TYPE: &str = "__meta_type";
const META_ERROR: &str = "__meta_error";
const TOO_MANY: &str = "__too_many_values__";

impl SeriesSet {
    /// Keeps at most `series_max` series, those with the smallest labels.
    pub fn keep_first(&mut self, series_max: usize) {
        self.is_truncated |= self.series.len() > series_max;
        self.series.truncate(series_max);
    }
}

impl MetricsPartial {
    /// Computes the result, once all partial results are merged.
    ///
    /// The memory of the series stays charged to `budget`.
    ///
    /// Errors: [`Error::Exhausted`] when series times intervals exceed the budget, and when series were dropped
    /// although the query selects among all of them ([`MetricsPlan::kept_series_max`]).
    pub fn finish(&self, plan: &MetricsPlan, budget: &Budget) -> Result<SeriesSet> {
        self.finish_with_advice(plan, budget).map(|advised| advised.set)
    }

    /// As [`MetricsPartial::finish`], and says whether arithmetic has left series out.
    pub fn finish_with_advice(&self, plan: &MetricsPlan, budget: &Budget) -> Result<AdvisedSeries> {
        if self.is_truncated() && plan.chooses_series() {
            return Err(Error::Exhausted {
                what: "series to choose from",
                limit: budget.limits().series_max as u64,
                name: "metrics_series_max",
            });
        }
        let mut legs = plan.legs.iter().zip(&self.legs);
        let mut remarks = Remarks::default();
        let mut lines = evaluate(plan, &plan.expr, &mut legs, &mut remarks, budget)?;
        lines.sort_by(|a, b| compare_labels(&a.labels, &b.labels));
        let shown = choose_exemplars(&lines, plan.exemplars);
        let present = Present::of(plan, self);
        let series = lines
            .into_iter()
            .map(|line| line.finish(&plan.intervals, &present, &shown))
            .filter(|series| !series.samples.is_empty() || series.labels.iter().any(|(name, _)| name == META_ERROR))
            .collect();
        let is_truncated = self.is_truncated();
        Ok(AdvisedSeries {
            set: SeriesSet { series, is_truncated },
            // A cut drops different series on each side.
            advice: crate::advice::for_unmatched_series(remarks.unmatched).filter(|_| !is_truncated),
            distinct: remarks.distinct,
        })
    }
}

fn compare_labels(a: &[(String, Static)], b: &[(String, Static)]) -> std::cmp::Ordering {
    let by_label = a
        .iter()
        .zip(b)
        .map(|((an, av), (bn, bv))| an.cmp(bn).then_with(|| av.total_order(bv)))
        .find(|o| o.is_ne());
    by_label.unwrap_or_else(|| a.len().cmp(&b.len()))
}

/// Hashes of the exemplars that are shown: the smallest, over all series.
fn choose_exemplars(lines: &[DenseSeries], limit: usize) -> BTreeSet<u64> {
    let mut hashes: BTreeSet<u64> = lines.iter().flat_map(|line| &line.exemplars).map(|e| e.hash).collect();
    while hashes.len() > limit {
        hashes.pop_last();
    }
    hashes
}

impl DenseSeries {
    fn finish(mut self, intervals: &Intervals, present: &Present, shown: &BTreeSet<u64>) -> Series {
        self.values.truncate(present.samples);
        let mut exemplars: Vec<SeriesExemplar> = self
            .exemplars
            .iter()
            .filter(|exemplar| shown.contains(&exemplar.hash))
            .filter_map(|exemplar| {
                let sample = *self.values.get(intervals.index(exemplar.unix_nanos)? as usize)?;
                (!sample.is_nan()).then_some(SeriesExemplar {
                    trace_id: exemplar.trace_id,
                    unix_nanos: exemplar.unix_nanos,
                    value: exemplar.value.unwrap_or(sample),
                })
            })
            .collect();
        exemplars.sort_by_key(|exemplar| (exemplar.unix_nanos, exemplar.trace_id));
        let timed = self.values.iter().enumerate().filter(|(_, value)| !value.is_nan());
        let samples = timed
            .map(|(i, value)| (present.timestamp_unix_nanos(intervals, i as u32), *value))
            .collect();
        Series {
            labels: self.labels,
            samples,
            exemplars,
        }
    }
}

type Legs<'a> = dyn Iterator<Item = (&'a Leg, &'a LegPartial)> + 'a;

fn evaluate<'a>(
    plan: &MetricsPlan,
    expr: &MetricsExpr,
    legs: &mut Legs<'a>,
    remarks: &mut Remarks,
    budget: &Budget,
) -> Result<Vec<DenseSeries>> {
    match expr {
        MetricsExpr::Scalar(_) => Ok(Vec::new()),
        MetricsExpr::Pipeline { second, .. } => {
            let Some((leg, partial)) = legs.next() else {
                return Ok(Vec::new());
            };
            second_stages(leg_lines(plan, leg, partial, remarks, budget)?, second, budget)
        }
        MetricsExpr::Staged(inner, second) => {
            second_stages(evaluate(plan, inner, legs, remarks, budget)?, second, budget)
        }
        MetricsExpr::Math { op, lhs, rhs } => {
            let left = evaluate(plan, lhs, legs, remarks, budget)?;
            let right = evaluate(plan, rhs, legs, remarks, budget)?;
            let lines = match (&**lhs, &**rhs) {
                (MetricsExpr::Scalar(a), _) => map_values(right, |v| apply(*op, *a, v)),
                (_, MetricsExpr::Scalar(b)) => map_values(left, |v| apply(*op, v, *b)),
                _ => {
                    let absent = match label_names(lhs) == label_names(rhs) {
                        true => [absent_value(lhs), absent_value(rhs)],
                        false => [None; 2],
                    };
                    let (joined, dropped) = join(*op, &left, &right, absent);
                    if !selects_series(lhs) && !selects_series(rhs) {
                        remarks.unmatched += dropped;
                    }
                    joined
                }
            };
            Ok(named(lines, &math_name(expr)))
        }
    }
}

/// The value of a series that an expression lacks: no spans have a count and a rate, but no duration.
fn absent_value(expr: &MetricsExpr) -> Option<f64> {
    match expr {
        MetricsExpr::Scalar(value) => Some(*value),
        MetricsExpr::Pipeline { first, second, .. } => {
            let counts = matches!(
                first.function,
                Function::Rate
                    | Function::CountOverTime
                    | Function::CountDistinctOverTime(_)
                    | Function::HistogramOverTime(_)
            );
            (counts && second.is_empty()).then_some(0.0)
        }
        MetricsExpr::Staged(..) => None,
        MetricsExpr::Math { op, lhs, rhs } => Some(apply(*op, absent_value(lhs)?, absent_value(rhs)?)),
    }
}

/// The labels by which an expression's series differ.
fn label_names(expr: &MetricsExpr) -> BTreeSet<String> {
    match expr {
        MetricsExpr::Scalar(_) => BTreeSet::new(),
        MetricsExpr::Pipeline { first, .. } => {
            let own = match first.function {
                Function::QuantileOverTime(..) => Some(QUANTILE),
                Function::HistogramOverTime(_) => Some(BUCKET),
                _ => None,
            };
            let by = first.by.iter().map(ToString::to_string);
            by.chain(own.map(str::to_owned)).collect()
        }
        MetricsExpr::Staged(inner, _) => label_names(inner),
        MetricsExpr::Math { lhs, rhs, .. } => &label_names(lhs) | &label_names(rhs),
    }
}

/// Whether an expression drops series on purpose, as `topk` does.
fn selects_series(expr: &MetricsExpr) -> bool {
    match expr {
        MetricsExpr::Pipeline { second, .. } => !second.is_empty(),
        MetricsExpr::Staged(..) => true,
        MetricsExpr::Math { lhs, rhs, .. } => selects_series(lhs) || selects_series(rhs),
        MetricsExpr::Scalar(_) => false,
    }
}

fn math_name(expr: &MetricsExpr) -> String {
    match expr {
        MetricsExpr::Pipeline { first, .. } => first.function.word().to_owned(),
        MetricsExpr::Scalar(value) => Static::Float(*value).display(),
        MetricsExpr::Staged(inner, _) => math_name(inner),
        MetricsExpr::Math { op, lhs, rhs } => format!("({} {} {})", math_name(lhs), op.symbol(), math_name(rhs)),
    }
}

/// Gives series without labels `name` as their name label.
fn named(mut lines: Vec<DenseSeries>, name: &str) -> Vec<DenseSeries> {
    for line in &mut lines {
        line.labels.retain(|(label, _)| label != NAME);
        if line.labels.is_empty() {
            line.labels.push((NAME.to_owned(), Static::str(name)));
        }
    }
    lines
}

fn map_values(mut lines: Vec<DenseSeries>, f: impl Fn(f64) -> f64) -> Vec<DenseSeries> {
    lines
        .iter_mut()
        .flat_map(|line| &mut line.values)
        .for_each(|value| *value = f(*value));
    lines
}

fn apply(op: ArithOp, a: f64, b: f64) -> f64 {
    match op {
        ArithOp::Add => a + b,
        ArithOp::Sub => a - b,
        ArithOp::Mul => a * b,
        ArithOp::Div if b == 0.0 => f64::NAN,
        ArithOp::Div => a / b,
        ArithOp::Mod | ArithOp::Pow => f64::NAN,
    }
}

/// Whether these are a single series without labels.
fn is_bare(lines: &[DenseSeries]) -> bool {
    matches!(lines, [one] if one.labels.iter().all(|(label, _)| label == NAME))
}

/// Joins on the exact set of labels. A side that is a single series without labels is matched with every series of the
/// other. A series without a partner gets that side's `absent` value, or else is dropped; their number is returned too.
fn join(
    op: ArithOp,
    left: &[DenseSeries],
    right: &[DenseSeries],
    [absent_left, absent_right]: [Option<f64>; 2],
) -> (Vec<DenseSeries>, usize) {
    let zip = |labels: &DenseSeries, a: &DenseSeries, b: &DenseSeries| DenseSeries {
        labels: labels.labels.clone(),
        values: a.values.iter().zip(&b.values).map(|(a, b)| apply(op, *a, *b)).collect(),
        exemplars: labels.exemplars.clone(),
    };
    if is_bare(right) {
        return (left.iter().map(|line| zip(line, line, &right[0])).collect(), 0);
    }
    if is_bare(left) {
        return (right.iter().map(|line| zip(line, &left[0], line)).collect(), 0);
    }
    let key = |line: &DenseSeries| -> BTreeMap<String, String> {
        let labels = line.labels.iter().filter(|(label, _)| label != NAME);
        labels
            .map(|(label, value)| (label.clone(), value.canonical().to_string()))
            .collect()
    };
    let mut only_right: BTreeMap<_, &DenseSeries> = right.iter().map(|line| (key(line), line)).collect();
    let (mut joined, mut only_left) = (Vec::new(), Vec::new());
    for line in left {
        match only_right.remove(&key(line)) {
            Some(partner) => joined.push(zip(line, line, partner)),
            None => only_left.push(line.clone()),
        }
    }
    let mut dropped = 0;
    match absent_right {
        Some(b) => joined.extend(map_values(only_left, |a| apply(op, a, b))),
        None => dropped += only_left.len(),
    }
    match absent_left {
        Some(a) => joined.extend(map_values(only_right.into_values().cloned().collect(), |b| {
            apply(op, a, b)
        })),
        None => dropped += only_right.len(),
    }
    (joined, dropped)
}

fn second_stages(mut lines: Vec<DenseSeries>, stages: &[SecondStage], budget: &Budget) -> Result<Vec<DenseSeries>> {
    for stage in stages {
        match stage {
            SecondStage::TopK(n) => keep_best(&mut lines, *n as usize, budget, |a, b| b.total_cmp(&a))?,
            SecondStage::BottomK(n) => keep_best(&mut lines, *n as usize, budget, |a, b| a.total_cmp(&b))?,
            SecondStage::Filter(op, value) => {
                let limit = seconds(value).unwrap_or(f64::NAN);
                lines = map_values(lines, |v| if passes(*op, v, limit) { v } else { f64::NAN });
            }
        }
        lines.retain(|line| line.values.iter().any(|value| !value.is_nan()));
    }
    Ok(lines)
}

fn passes(op: CompareOp, value: f64, limit: f64) -> bool {
    value.partial_cmp(&limit).is_some_and(|ordering| op.accepts(ordering))
}

/// At each point in time keeps the `n` first by `order`; ties go to the smaller labels.
fn keep_best(
    lines: &mut [DenseSeries],
    n: usize,
    budget: &Budget,
    order: impl Fn(f64, f64) -> std::cmp::Ordering,
) -> Result<()> {
    lines.sort_by(|a, b| compare_labels(&a.labels, &b.labels));
    let points = lines.iter().map(|line| line.values.len()).max().unwrap_or(0);
    for at in 0..points {
        budget.check()?;
        let mut present: Vec<usize> = (0..lines.len()).filter(|i| !lines[*i].values[at].is_nan()).collect();
        if present.len() <= n {
            continue;
        }
        let better = |a: &usize, b: &usize| order(lines[*a].values[at], lines[*b].values[at]).then(a.cmp(b));
        present.select_nth_unstable_by(n, better);
        present[n..].iter().for_each(|i| lines[*i].values[at] = f64::NAN);
    }
    Ok(())
}

fn leg_lines(
    plan: &MetricsPlan,
    leg: &Leg,
    partial: &LegPartial,
    remarks: &mut Remarks,
    budget: &Budget,
) -> Result<Vec<DenseSeries>> {
    let points = plan.intervals.count() as usize;
    let mut lines = SeriesCollector::new(points, budget);
    let scale = plan.count_scale();
    if let Function::Compare { top, .. } = &leg.first.function {
        compare_lines(partial, *top as usize, points, scale, &mut lines)?;
        return Ok(lines.collected);
    }
    let steps = plan.sliding_nanos.div_ceil(plan.intervals.step_nanos());
    let steps = steps.min(points as u64).max(1) as u32;
    let unfinished = plan.unfinished_step();
    let mut groups = Vec::from_iter(merge_spellings(&partial.groups, |mine, theirs| {
        mine.merge(theirs.clone());
    }));
    let no_labels = GroupKey(Vec::new());
    let is_count = matches!(
        leg.first.function,
        Function::Rate | Function::CountOverTime | Function::CountDistinctOverTime(_)
    );
    if groups.is_empty() && leg.first.by.is_empty() && is_count {
        groups.push((&no_labels, Default::default()));
    }
    for (key, buckets) in &groups {
        let buckets: &Timeline = buckets;
        let windows = (steps > 1).then(|| buckets.sliding(steps, points as u32, budget));
        let windows = windows.transpose()?;
        let (buckets, held) = windows
            .as_ref()
            .map_or((buckets, 0), |(windows, held)| (windows, *held));
        let labels = group_labels(leg, key);
        let exemplars: Vec<Exemplar> = buckets
            .values()
            .filter_map(|bucket| bucket.exemplar.as_deref().copied())
            .filter(|exemplar| partial.chosen.contains(exemplar.hash))
            .collect();
        let line = |value: &dyn Fn(&Bucket) -> f64, empty: f64| {
            fill(
                points,
                empty,
                buckets.iter().map(|(index, bucket)| (index, value(bucket))),
            )
        };
        match &leg.first.function {
            Function::QuantileOverTime(_, quantiles) => {
                for (i, q) in quantiles.iter().enumerate() {
                    let values = line(&|bucket| quantile(bucket, *q).unwrap_or(f64::NAN), f64::NAN);
                    let mut labels = labels.clone();
                    labels.push((QUANTILE.to_owned(), Static::Float(*q)));
                    // An exemplar is shown once, with the quantile it comes closest to.
                    let mine = |e: &&Exemplar| nearest_quantile(e, buckets, quantiles, &plan.intervals) == Some(i);
                    let exemplars = exemplars.iter().filter(mine).copied().collect();
                    lines.push(labels, values, exemplars)?;
                }
            }
            Function::HistogramOverTime(_) => {
                let powers: BTreeSet<Log2Bucket> = buckets
                    .values()
                    .filter_map(|b| b.measured.as_ref())
                    .flat_map(|m| m.powers.keys().copied())
                    .collect();
                for power in powers {
                    let value = |bucket: &Bucket| {
                        let count = bucket.measured.as_ref().and_then(|m| m.powers.get(&power));
                        count.copied().unwrap_or(0) as f64 * scale
                    };
                    let values = line(&value, 0.0);
                    let mut labels = labels.clone();
                    labels.push((BUCKET.to_owned(), Static::Float(power.edge())));
                    let inside = |e: &&Exemplar| e.value.is_some_and(|v| v <= power.edge() && v > power.edge() / 2.0);
                    let exemplars = exemplars.iter().filter(inside).copied().collect();
                    lines.push(labels, values, exemplars)?;
                }
            }
            Function::CountDistinctOverTime(_) => {
                let precision = remarks.distinct.get_or_insert_default();
                precision.is_of_sample |= plan.sampling.is_some();
                let samples = buckets.iter().filter_map(|(index, bucket)| {
                    let values = bucket.measured.as_ref()?.distinct.as_ref()?;
                    precision.has_sketch |= !values.is_exact();
                    precision.is_of_sample |= values.is_of_sample;
                    Some((index, values.count() as f64))
                });
                lines.push(labels, fill(points, 0.0, samples), exemplars)?;
            }
            function => {
                let of = |bucket: &Bucket, value: fn(&MeasuredValues) -> f64| {
                    bucket.measured.as_ref().map_or(f64::NAN, |measured| value(measured))
                };
                let step_seconds = plan.intervals.step_nanos() as f64 / 1e9;
                let values = match function {
                    Function::Rate => {
                        let sums = line(&|bucket| bucket.count as f64 * scale / step_seconds, 0.0).into_iter();
                        let rates = sums.zip(1u32..).map(|(sum, had)| sum / f64::from(had.min(steps)));
                        let mut rates = Vec::from_iter(rates);
                        unfinished.inspect(|step| step.complete_rate(&mut rates, steps));
                        rates
                    }
                    Function::CountOverTime => line(&|bucket| bucket.count as f64 * scale, 0.0),
                    Function::MinOverTime(_) => line(&|bucket| of(bucket, |m| m.min), f64::NAN),
                    Function::MaxOverTime(_) => line(&|bucket| of(bucket, |m| m.max), f64::NAN),
                    Function::SumOverTime(_) => {
                        let scale = scale * ONE as f64;
                        line(&|bucket| of(bucket, MeasuredValues::sum) * scale, f64::NAN)
                    }
                    _ => line(
                        &|bucket| of(bucket, MeasuredValues::sum) / (bucket.count as f64 / ONE as f64),
                        f64::NAN,
                    ),
                };
                lines.push(labels, values, exemplars)?;
            }
        }
        budget.release(held);
    }
    Ok(lines.collected)
}

/// Memory per point: its value, and then timestamp and value in the result.
const POINT_BYTES: usize = 24;

/// Collects series one by one, within the budget.
#[derive(Debug)]
pub struct SeriesCollector<'a> {
    collected: Vec<DenseSeries>,
    points: usize,
    budget: &'a Budget,
}

impl<'a> SeriesCollector<'a> {
    pub fn new(points: usize, budget: &'a Budget) -> Self {
        Self {
            collected: Vec::new(),
            points,
            budget,
        }
    }

    pub fn push(&mut self, labels: Vec<(String, Static)>, values: Vec<f64>, exemplars: Vec<Exemplar>) -> Result<()> {
        self.budget.check()?;
        self.budget
            .hold(self.points * POINT_BYTES + named_values_bytes(&labels))?;
        self.collected.push(DenseSeries {
            labels,
            values,
            exemplars,
        });
        let samples_max = self.budget.limits().samples_max;
        if self.collected.len().saturating_mul(self.points) as u64 > samples_max {
            return Err(Error::Exhausted {
                what: "samples",
                limit: samples_max,
                name: "query_samples_max",
            });
        }
        Ok(())
    }
}

/// A value for each point: that of its sample, else `empty`.
fn fill(points: usize, empty: f64, samples: impl Iterator<Item = (u32, f64)>) -> Vec<f64> {
    let mut values = vec![empty; points];
    for (index, value) in samples {
        if let Some(slot) = values.get_mut(index as usize) {
            *slot = value;
        }
    }
    values
}

/// The quantile, clamped to the observed range, so a single value, the smallest and the largest are exact.
fn quantile(bucket: &Bucket, q: f64) -> Option<f64> {
    let measured = bucket.measured.as_ref()?;
    let value = measured.sketch.as_ref()?.quantile(q)?;
    Some(value.max(measured.min).min(measured.max))
}

fn nearest_quantile(
    exemplar: &Exemplar,
    buckets: &Timeline,
    quantiles: &[f64],
    intervals: &Intervals,
) -> Option<usize> {
    let sketch = buckets
        .get(intervals.index(exemplar.unix_nanos)?)?
        .measured
        .as_ref()?
        .sketch
        .as_ref()?;
    let value = exemplar.value?;
    let distances = quantiles
        .iter()
        .enumerate()
        .filter_map(|(i, q)| Some((i, (sketch.quantile(*q)? - value).abs())));
    distances.min_by(|(_, a), (_, b)| a.total_cmp(b)).map(|(i, _)| i)
}

/// Labels of a group. A missing value drops its label; if all are missing, the first label stays, marked as missing.
fn group_labels(leg: &Leg, key: &GroupKey) -> Vec<(String, Static)> {
    let bucketed = matches!(
        leg.first.function,
        Function::QuantileOverTime(..) | Function::HistogramOverTime(_)
    );
    if leg.first.by.is_empty() {
        let name = || vec![(NAME.to_owned(), Static::str(leg.first.function.word()))];
        return if bucketed { Vec::new() } else { name() };
    }
    let labels: Vec<(String, Static)> = leg
        .first
        .by
        .iter()
        .zip(&key.0)
        .filter(|(_, value)| **value != Static::Nil)
        .map(|(field, value)| (field.to_string(), value.clone()))
        .collect();
    if labels.is_empty() {
        return vec![(leg.first.by[0].to_string(), Static::str("nil"))];
    }
    labels
}

fn compare_lines(
    partial: &LegPartial,
    top: usize,
    points: usize,
    scale: f64,
    lines: &mut SeriesCollector<'_>,
) -> Result<()> {
    let mut push = |(meta, kind): (&str, &str), value: (String, Static), counts: &Counts| {
        let labels = vec![(meta.to_owned(), Static::str(kind)), value];
        let samples = counts.iter().map(|(index, count)| (*index, *count as f64 * scale));
        lines.push(labels, fill(points, f64::NAN, samples), Vec::new())
    };
    for (field, counts) in &partial.comparison.attributes {
        let label = field.to_string();
        let nil = (label.clone(), Static::str("nil"));
        // Without a side and samples, or Drilldown draws the marker as a value.
        if counts.too_many {
            push((META_ERROR, TOO_MANY), nil.clone(), &Counts::new())?;
        }
        let values = counts.value_counts();
        let shown = values.top(top);
        for (side, kind, total) in [
            (Side::Baseline, "baseline", "baseline_total"),
            (Side::Selection, "selection", "selection_total"),
        ] {
            let totals = &counts.totals[side as usize];
            if totals.is_empty() {
                continue;
            }
            push((META_TYPE, total), nil.clone(), totals)?;
            for (value, counts) in &shown[side as usize] {
                push((META_TYPE, kind), (label.clone(), Static::clone(value)), counts)?;
            }
        }
    }
    Ok(())
}
