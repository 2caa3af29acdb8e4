//! Chooses the series of an answer that has too many: the groups with the most spans, and for `compare()` the attributes whose
//! values differ most between the two sides.

use std::collections::{BTreeMap, BTreeSet};

use model::weight::ONE;

use super::attributes::AttributeCounts;
use super::partial::Timeline;
use super::{MetricsPartial, MetricsPlan};
use crate::ast::Function;

impl MetricsPartial {
    /// Drops the least important groups and attributes until the rest gives about `series_max` series. Returns whether it has
    /// dropped any. A query that chooses among its series keeps them all.
    pub fn keep_largest(&mut self, plan: &MetricsPlan, series_max: usize) -> bool {
        let mut is_truncated = false;
        for (leg, partial) in plan.legs.iter().zip(&mut self.legs).filter(|_| !plan.chooses_series()) {
            is_truncated |= match &leg.first.function {
                Function::Compare { top, .. } => {
                    let series = |counts: &AttributeCounts| compared_series(counts, *top as usize);
                    keep_best(&mut partial.comparison.attributes, series_max, series, difference)
                }
                function => {
                    let spans = |timeline: &Timeline| timeline.values().map(|bucket| bucket.count as f64).sum();
                    keep_best(
                        &mut partial.groups,
                        series_max,
                        |timeline| series_of(timeline, function),
                        spans,
                    )
                }
            };
        }
        is_truncated
    }
}

/// Keeps the entries with the highest score, one at least. Ties go to the smaller key.
fn keep_best<K: Ord, V>(
    entries: &mut BTreeMap<K, V>,
    series_max: usize,
    series: impl Fn(&V) -> usize,
    score: impl Fn(&V) -> f64,
) -> bool {
    if entries.values().map(&series).sum::<usize>() <= series_max {
        return false;
    }
    let mut ranked: Vec<_> = std::mem::take(entries)
        .into_iter()
        .map(|entry| (score(&entry.1), entry))
        .collect();
    ranked.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    let mut count = 0;
    for (_, (key, value)) in ranked {
        count += series(&value);
        if count > series_max && !entries.is_empty() {
            break;
        }
        entries.insert(key, value);
    }
    true
}

fn series_of(timeline: &Timeline, function: &Function) -> usize {
    match function {
        Function::QuantileOverTime(_, quantiles) => quantiles.len(),
        Function::HistogramOverTime(_) => {
            let measured = timeline.values().filter_map(|bucket| bucket.measured.as_ref());
            measured
                .flat_map(|measured| measured.powers.keys())
                .collect::<BTreeSet<_>>()
                .len()
        }
        _ => 1,
    }
}

fn compared_series(counts: &AttributeCounts, top: usize) -> usize {
    let values = counts.value_counts();
    let of_side = |side: usize| {
        let values = values.sums().filter(|sums| sums[side] > 0);
        usize::from(!counts.totals[side].is_empty()) + values.take(top).count()
    };
    usize::from(counts.too_many) + of_side(0) + of_side(1)
}

/// The largest difference between the selected spans that have a value and those that the baseline's share of it would
/// predict. Counting spans instead of shares keeps an attribute of three spans from winning by chance.
fn difference(counts: &AttributeCounts) -> f64 {
    let spans = |sums: [u64; 2]| sums.map(|sum| sum as f64 / ONE as f64);
    let [baseline, selection] = spans(counts.totals.each_ref().map(|side| side.values().sum()));
    let excess =
        |[of_baseline, of_selection]: [f64; 2]| (of_selection - selection * of_baseline / baseline.max(1.0)).abs();
    let largest = counts.value_counts().sums().map(spans).map(excess).fold(0.0, f64::max);
    // Among attributes that do not differ, the frequent ones come first.
    largest - 1.0 / (1.0 + baseline + selection)
}
