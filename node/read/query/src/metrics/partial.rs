//! Partial aggregates of series. Merging gives the same result in any order and for any partition of the spans.

mod subtraction;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::btree_map::{BTreeMap, Entry};
use std::hash::{Hash, Hasher};

use model::weight::ONE;
use model::{SpanId, TraceId};

use super::attributes::{Comparison, Side};
use super::distinct::DistinctValues;
use super::exemplars::ExemplarTraces;
use super::sketch::Sketch;
use crate::budget::Budget;
use crate::error::Result;
use crate::links::CollectedLinks;
use crate::value::Static;

/// The values of a series' `by(...)` fields, in order. Keys are ordered, so that truncation is deterministic.
#[derive(Clone, Debug)]
pub struct GroupKey(pub Vec<Static>);

impl GroupKey {
    pub(super) fn held_bytes(&self) -> usize {
        size_of_val(&self.0[..]) + self.0.iter().map(Static::heap_bytes).sum::<usize>()
    }
}

fn group_bytes((key, timeline): (&GroupKey, &Timeline)) -> usize {
    key.held_bytes() + timeline.held_bytes()
}

impl PartialEq for GroupKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for GroupKey {}

impl Hash for GroupKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for item in self.0.iter().flat_map(Static::items) {
            match item {
                Static::Str(text) => text.hash(state),
                Static::Int(number) | Static::Duration(number) => number.hash(state),
                other => other.display().hash(state),
            }
        }
    }
}

/// Merges the groups whose keys are equal by [`Static::canonical`]. Each keeps the first of its keys.
pub(super) fn merge_spellings<T: Clone>(
    groups: &BTreeMap<GroupKey, T>,
    merge: impl Fn(&mut T, &T),
) -> impl Iterator<Item = (&GroupKey, Cow<'_, T>)> {
    let mut merged: BTreeMap<GroupKey, (&GroupKey, Cow<'_, T>)> = BTreeMap::new();
    for (key, group) in groups {
        let known = merged.entry(GroupKey(key.0.iter().map(Static::canonical).collect()));
        let known = known.and_modify(|(_, known)| merge(known.to_mut(), group));
        known.or_insert((key, Cow::Borrowed(group)));
    }
    merged.into_values()
}

impl PartialOrd for GroupKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for GroupKey {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_value = self
            .0
            .iter()
            .zip(&other.0)
            .map(|(a, b)| a.total_order(b))
            .find(|o| o.is_ne());
        by_value.unwrap_or_else(|| self.0.len().cmp(&other.0.len()))
    }
}

/// A histogram bucket by its upper edge, a power of two in the unit of the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Log2Bucket {
    /// Whether the values are durations, whose unit is the nanosecond.
    pub is_duration: bool,
    /// The upper edge is `2^exponent`; `None` for the bucket of zeros.
    pub exponent: Option<i32>,
}

impl Log2Bucket {
    /// The bucket of a value; `None` unless it is a finite, non-negative number.
    pub fn of(value: &Static) -> Option<Log2Bucket> {
        let number = value.as_f64().filter(|v| *v >= 0.0 && v.is_finite())?;
        let is_duration = matches!(value, Static::Duration(_));
        if number == 0.0 {
            return Some(Log2Bucket {
                is_duration,
                exponent: None,
            });
        }
        let mut exponent = number.log2().ceil() as i32;
        // Logarithms are not exact at the edges themselves.
        if 2f64.powi(exponent - 1) >= number {
            exponent -= 1;
        } else if 2f64.powi(exponent) < number {
            exponent += 1;
        }
        Some(Log2Bucket {
            is_duration,
            exponent: Some(exponent),
        })
    }

    /// The upper edge in the unit of series: durations in seconds.
    pub fn edge(&self) -> f64 {
        let edge = self.exponent.map_or(0.0, |exponent| 2f64.powi(exponent));
        if self.is_duration { edge / 1e9 } else { edge }
    }
}

/// The aggregate of one interval of one series. Small, because most only count.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Bucket {
    /// The number of spans, or of values if a field is measured, in fixed point (see [`ONE`]).
    pub count: u64,
    /// Set if the query measures a field.
    pub measured: Option<Box<MeasuredValues>>,
    /// The interval's example span.
    pub exemplar: Option<Box<Exemplar>>,
}

/// Aggregates of one interval's measured values, of which there is at least one.
#[derive(Clone, Debug, PartialEq)]
pub struct MeasuredValues {
    pub min: f64,
    pub max: f64,
    /// Sum of integers, times [`ONE`].
    pub sum_ints: i128,
    /// Sum of durations in nanoseconds, times [`ONE`].
    pub sum_nanos: i128,
    /// Sum of floats.
    pub sum_floats: f64,
    /// For quantiles.
    pub sketch: Option<Sketch>,
    /// Histogram counts, in fixed point (see [`ONE`]).
    pub powers: BTreeMap<Log2Bucket, u64>,
    /// For a distinct count, which uses none of the other fields.
    pub distinct: Option<Box<DistinctValues>>,
}

/// One of the spans that contributed to a sample.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Exemplar {
    /// Of several candidates, the one with the smallest hash is kept.
    pub hash: u64,
    pub trace_id: TraceId,
    /// Zero for a span of a large row group, whose span ids are not read.
    pub span_id: SpanId,
    /// The span's start.
    pub unix_nanos: u64,
    /// The measured value; None where spans are only counted.
    pub value: Option<f64>,
}

impl Exemplar {
    /// Whether this exemplar is preferred to `other`.
    pub(super) fn is_before(&self, other: &Exemplar) -> bool {
        let rank = |one: &Exemplar| (one.hash, one.trace_id, one.unix_nanos, one.value, one.span_id);
        rank(self) < rank(other)
    }
}

impl MeasuredValues {
    /// The state before the first value is added.
    pub(crate) fn new() -> MeasuredValues {
        MeasuredValues {
            min: f64::INFINITY,
            max: f64::NEG_INFINITY,
            sum_ints: 0,
            sum_nanos: 0,
            sum_floats: 0.0,
            sketch: None,
            powers: BTreeMap::new(),
            distinct: None,
        }
    }

    /// Extends `min` and `max` to include `number`.
    #[inline]
    pub(crate) fn bound(&mut self, number: f64) {
        self.min = self.min.min(number);
        self.max = self.max.max(number);
    }

    /// Adds `value`, whose numeric form is `number`, with the span's fixed-point sampling `weight` (see [`ONE`]).
    #[inline]
    pub(crate) fn add(&mut self, value: &Static, number: f64, weight: u64) {
        self.bound(number);
        match value {
            Static::Int(v) => self.sum_ints += i128::from(*v) * i128::from(weight),
            Static::Duration(v) => self.sum_nanos += i128::from(*v) * i128::from(weight),
            _ => self.sum_floats += number * (weight as f64 / ONE as f64),
        }
    }

    pub(crate) fn sum(&self) -> f64 {
        let one = ONE as f64;
        self.sum_ints as f64 / one + self.sum_nanos as f64 / one / 1e9 + self.sum_floats
    }

    fn merge(&mut self, other: MeasuredValues) {
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
        self.sum_ints += other.sum_ints;
        self.sum_nanos += other.sum_nanos;
        self.sum_floats += other.sum_floats;
        match (&mut self.sketch, other.sketch) {
            (Some(mine), Some(theirs)) => mine.merge(&theirs),
            (mine @ None, theirs) => *mine = theirs,
            (Some(_), None) => {}
        }
        for (power, count) in other.powers {
            *self.powers.entry(power).or_default() += count;
        }
        match (&mut self.distinct, other.distinct) {
            (Some(mine), Some(theirs)) => mine.merge(*theirs),
            (mine @ None, theirs) => *mine = theirs,
            (Some(_), None) => {}
        }
    }

    fn held_bytes(&self) -> usize {
        let of_sketch = self.sketch.as_ref().map_or(size_of::<Sketch>(), Sketch::held_bytes);
        let of_distinct = self.distinct.as_deref().map_or(0, DistinctValues::held_bytes);
        88 + of_sketch + of_distinct + self.powers.len() * 24
    }
}

impl Bucket {
    fn merge(&mut self, other: Bucket) {
        self.count += other.count;
        match (&mut self.measured, other.measured) {
            (Some(mine), Some(theirs)) => mine.merge(*theirs),
            (mine @ None, theirs) => *mine = theirs,
            (Some(_), None) => {}
        }
        match (&self.exemplar, other.exemplar) {
            (Some(mine), Some(theirs)) if theirs.is_before(mine) => self.exemplar = Some(theirs),
            (None, theirs) => self.exemplar = theirs,
            _ => {}
        }
    }

    fn held_bytes(&self) -> usize {
        40 + self.measured.as_deref().map_or(0, MeasuredValues::held_bytes) + self.exemplar.as_ref().map_or(0, |_| 64)
    }
}

/// A number in the unit of series: durations in seconds. `None` for non-numeric values.
pub(crate) fn seconds(value: &Static) -> Option<f64> {
    match value {
        Static::Duration(v) => Some(*v as f64 / 1e9),
        Static::Int(v) => Some(*v as f64),
        Static::Float(v) if !v.is_nan() => Some(*v),
        _ => None,
    }
}

/// Buckets of one series by interval, ascending, without empty ones. A vector, because chunks usually have the same
/// intervals and can be merged in place.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Timeline(Vec<(u32, Bucket)>);

impl Timeline {
    /// The bucket of an interval.
    pub fn get(&self, index: u32) -> Option<&Bucket> {
        let at = self.0.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        self.0.get(at).map(|(_, bucket)| bucket)
    }

    /// Interval and bucket, ascending.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u32, &Bucket)> {
        self.0.iter().map(|(index, bucket)| (*index, bucket))
    }

    /// The buckets in the order of their intervals.
    pub fn values(&self) -> impl Iterator<Item = &Bucket> {
        self.0.iter().map(|(_, bucket)| bucket)
    }

    /// The timeline of `points` intervals in which each bucket also holds the `steps - 1` before it, without exemplars.
    /// Returns the bytes that it has charged to `budget` too.
    pub(super) fn sliding(&self, steps: u32, points: u32, budget: &Budget) -> Result<(Timeline, usize)> {
        let (mut windows, mut held) = (Vec::new(), 0);
        for index in 0..points {
            budget.check()?;
            let end = self.0.partition_point(|(at, _)| *at <= index);
            let inside = self.0[..end].iter().rev().take_while(|(at, _)| index - at < steps);
            let mut inside = inside.map(|(_, bucket)| bucket.clone());
            let Some(mut sum) = inside.next() else { continue };
            inside.for_each(|bucket| sum.merge(bucket));
            sum.exemplar = None;
            budget.hold(sum.held_bytes())?;
            held += sum.held_bytes();
            windows.push((index, sum));
        }
        Ok((Timeline(windows), held))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Bucket> {
        self.0.iter_mut().map(|(_, bucket)| bucket)
    }

    /// With its entry among the groups.
    fn held_bytes(&self) -> usize {
        96 + self.values().map(Bucket::held_bytes).sum::<usize>()
    }

    /// Returns the growth of [`Timeline::held_bytes`].
    pub(super) fn merge(&mut self, other: Timeline) -> isize {
        let (known, mut growth) = (self.0.len(), 0);
        let mut at = other
            .0
            .first()
            .map_or(0, |(first, _)| self.0.partition_point(|(index, _)| index < first));
        for (index, theirs) in other.0 {
            while at < known && self.0[at].0 < index {
                at += 1;
            }
            match self.0[..known].get_mut(at).filter(|(own, _)| *own == index) {
                Some((_, mine)) => {
                    growth -= mine.held_bytes().cast_signed();
                    mine.merge(theirs);
                    growth += mine.held_bytes().cast_signed();
                }
                None => {
                    growth += theirs.held_bytes().cast_signed();
                    self.0.push((index, theirs));
                }
            }
        }
        if self.0.len() > known {
            self.0.sort_by_key(|(index, _)| *index);
        }
        growth
    }
}

impl FromIterator<(u32, Bucket)> for Timeline {
    /// Accepts any order; buckets of the same interval are merged.
    fn from_iter<I: IntoIterator<Item = (u32, Bucket)>>(buckets: I) -> Timeline {
        let mut buckets: Vec<(u32, Bucket)> = buckets.into_iter().collect();
        if !buckets.is_sorted_by(|(a, _), (b, _)| a < b) {
            buckets.sort_by_key(|(index, _)| *index);
            let mut merged: Vec<(u32, Bucket)> = Vec::with_capacity(buckets.len());
            for (index, bucket) in buckets {
                match merged.last_mut() {
                    Some((last, known)) if *last == index => known.merge(bucket),
                    _ => merged.push((index, bucket)),
                }
            }
            buckets = merged;
        }
        Timeline(buckets)
    }
}

/// The series of one pipeline, by the values of its `by(...)`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LegPartial {
    pub groups: BTreeMap<GroupKey, Timeline>,
    /// Set once the series limit is exceeded: groups with this key or a greater one are dropped.
    pub cut: Option<GroupKey>,
    /// Traces whose spans may be shown as exemplars.
    pub chosen: ExemplarTraces,
    /// For `compare()`.
    pub comparison: Comparison,
    /// For a scan that follows links.
    pub collected: CollectedLinks,
}

impl LegPartial {
    /// The buckets of a group; `None` if the series limit drops the group.
    pub(crate) fn group(&mut self, key: GroupKey, series_max: usize) -> Option<&mut Timeline> {
        if self.cut.as_ref().is_some_and(|cut| key >= *cut) {
            return None;
        }
        if self.groups.len() < series_max {
            return Some(self.groups.entry(key).or_default());
        }
        self.groups.entry(key.clone()).or_default();
        self.shrink(series_max);
        self.groups.get_mut(&key)
    }

    /// Returns the bytes of the dropped groups.
    fn shrink(&mut self, series_max: usize) -> usize {
        let mut dropped = 0;
        while self.groups.len() > series_max
            && let Some((last, timeline)) = self.groups.pop_last()
        {
            dropped += group_bytes((&last, &timeline));
            self.cut = Some(last);
        }
        dropped
    }

    fn held_bytes_beside_counts(&self) -> usize {
        self.chosen.hashes.len() * 16 + self.collected.held_bytes()
    }

    /// Returns the growth of the held bytes.
    fn merge(&mut self, other: LegPartial, series_max: usize) -> isize {
        let mut growth = -self.held_bytes_beside_counts().cast_signed();
        for (key, timeline) in other.groups {
            growth += match self.groups.entry(key) {
                Entry::Occupied(known) => known.into_mut().merge(timeline),
                Entry::Vacant(place) => {
                    let bytes = group_bytes((place.key(), &timeline));
                    place.insert(timeline);
                    bytes.cast_signed()
                }
            };
        }
        self.cut = self.cut.take().into_iter().chain(other.cut).min();
        let beyond = self
            .cut
            .as_ref()
            .map(|cut| self.groups.split_off(cut))
            .unwrap_or_default();
        let dropped = beyond.iter().map(group_bytes).sum::<usize>() + self.shrink(series_max);
        self.chosen.merge(other.chosen);
        growth += self.comparison.merge(other.comparison);
        self.collected.merge(other.collected);
        growth + self.held_bytes_beside_counts().cast_signed() - dropped.cast_signed()
    }
}

/// A partial metrics result, with one part per pipeline of the query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetricsPartial {
    /// In the order of the query.
    pub legs: Vec<LegPartial>,
}

impl MetricsPartial {
    /// An empty result for the plan's pipelines.
    pub fn new(plan: &super::MetricsPlan) -> MetricsPartial {
        MetricsPartial {
            legs: plan.legs.iter().map(|_| LegPartial::default()).collect(),
        }
    }

    /// Merges another partial result. `series_max` bounds the series of each pipeline; see
    /// [`crate::budget::Limits::series_max`].
    pub fn merge(&mut self, other: MetricsPartial, series_max: usize) {
        self.merge_counting(other, series_max);
    }

    /// [`MetricsPartial::merge`], which returns the growth of [`MetricsPartial::held_bytes`] without visiting every series.
    pub fn merge_counting(&mut self, other: MetricsPartial, series_max: usize) -> isize {
        if self.legs.len() < other.legs.len() {
            self.legs.resize_with(other.legs.len(), LegPartial::default);
        }
        let both = self.legs.iter_mut().zip(other.legs);
        both.map(|(mine, theirs)| mine.merge(theirs, series_max)).sum()
    }

    /// Counts every span `weight` times, in fixed point (see [`ONE`]). The caller keeps the counts within 64 bits.
    pub fn scale(&mut self, weight: u64) {
        let scaled =
            |count: u64| u64::try_from(u128::from(count) * u128::from(weight) / u128::from(ONE)).unwrap_or(u64::MAX);
        for leg in self.legs.iter_mut().filter(|_| weight != ONE) {
            for (_, bucket) in leg.groups.values_mut().flat_map(|timeline| &mut timeline.0) {
                bucket.count = scaled(bucket.count);
                let Some(measured) = &mut bucket.measured else { continue };
                for sum in [&mut measured.sum_ints, &mut measured.sum_nanos] {
                    *sum = (*sum / i128::from(ONE)).saturating_mul(weight.into());
                }
                measured.sum_floats *= weight as f64 / ONE as f64;
                measured.powers.values_mut().for_each(|count| *count = scaled(*count));
                if let Some(distinct) = &mut measured.distinct {
                    distinct.is_of_sample = true;
                }
                if let Some(sketch) = &mut measured.sketch {
                    let unscaled = std::mem::take(sketch);
                    unscaled
                        .codes()
                        .for_each(|(code, count)| sketch.add_code(code, scaled(count)));
                }
            }
            leg.comparison.edit(|(index, counts)| (index, counts.map(scaled)));
        }
    }

    /// Renumbers the intervals so that `from` becomes `to`. No interval with spans may lie before `from`.
    pub fn shift(&mut self, from: u32, to: u32) {
        for leg in self.legs.iter_mut().filter(|_| from != to) {
            for (index, _) in leg.groups.values_mut().flat_map(|timeline| &mut timeline.0) {
                *index = *index - from + to;
            }
            leg.comparison.edit(|(index, counts)| (index - from + to, counts));
        }
    }

    /// The weights of all counted spans together, for [`Budget::spend_weight`].
    pub fn weight(&self) -> u128 {
        let of_leg = |leg: &LegPartial| -> u128 {
            let counts = leg
                .groups
                .values()
                .flat_map(Timeline::values)
                .map(|bucket| bucket.count);
            let compared = [Side::Baseline, Side::Selection].map(|side| leg.comparison.spans(side));
            counts.chain(compared).map(u128::from).sum()
        };
        self.legs.iter().map(of_leg).sum()
    }

    /// Whether series had to be left out.
    pub fn is_truncated(&self) -> bool {
        self.legs.iter().any(|leg| leg.cut.is_some())
    }

    /// [`MetricsPartial::held_bytes`] for a result that outlives its chunks: with the text of labels, and the nodes of small maps.
    pub fn heap_bytes(&self) -> usize {
        const NODE_BYTES: usize = 160;
        let label_bytes = |key: &GroupKey| -> usize {
            let items = key.0.iter().flat_map(Static::items);
            items
                .map(|item| 48 + if let Static::Str(text) = item { text.len() } else { 0 })
                .sum()
        };
        let mut bytes = self.held_bytes();
        for leg in &self.legs {
            let attributes = &leg.comparison.attributes;
            let values = attributes.values().flat_map(|counts| counts.values.keys());
            bytes += leg
                .groups
                .keys()
                .chain(values)
                .map(|key| label_bytes(key) + NODE_BYTES)
                .sum::<usize>();
            bytes += (1 + attributes.len()) * 6 * NODE_BYTES;
        }
        bytes
    }

    /// Approximate memory use in bytes, for the query's budget.
    pub fn held_bytes(&self) -> usize {
        let leg_bytes = |leg: &LegPartial| {
            leg.groups.iter().map(group_bytes).sum::<usize>()
                + leg.comparison.held_bytes()
                + leg.held_bytes_beside_counts()
        };
        self.legs.iter().map(leg_bytes).sum()
    }
}
