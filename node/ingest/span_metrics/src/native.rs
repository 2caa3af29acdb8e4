//! Native histograms: Prometheus's histograms with exponential buckets.
//!
//! Bucket i of schema n holds (b^(i-1), b^i] seconds, where b = 2^(2^-n). Durations are whole nanoseconds, so their buckets
//! are found in a table and do not depend on how a logarithm is rounded.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::series::{Exemplar, NativeHistogram};
use crate::weights::spans;

/// Buckets per doubling: 2^3, each 9 % wider than the one before.
const SCHEMA: i8 = 3;
/// With more buckets than this a histogram's resolution is halved.
const BUCKETS_MAX: usize = 160;
/// Index of the bucket that ends at the first bound of the table, below a nanosecond.
const FIRST_INDEX: i32 = -240;

/// Upper bounds in nanoseconds, rounded down, of the buckets from [`FIRST_INDEX`] on.
static BOUNDS: LazyLock<Vec<u64>> = LazyLock::new(|| {
    let bounds = (FIRST_INDEX..).map(|index| (f64::from(index) / f64::from(1 << SCHEMA)).exp2() * 1e9);
    // Above 2^53 doubles are not exact; those durations are years.
    let fitting = bounds.take_while(|bound| *bound < u64::MAX as f64);
    fitting.map(|bound| bound as u64).chain([u64::MAX]).collect()
});

/// The observations of one native histogram.
#[derive(Debug, Clone)]
pub(crate) struct NativeDurations {
    schema: i8,
    /// Weights, by index.
    buckets: BTreeMap<i32, u64>,
    zero: u64,
}

impl NativeDurations {
    pub(crate) fn new() -> Self {
        Self {
            schema: SCHEMA,
            buckets: BTreeMap::new(),
            zero: 0,
        }
    }

    pub(crate) fn observe(&mut self, nanos: u64, parts: u64) {
        if nanos == 0 {
            self.zero = self.zero.saturating_add(parts);
            return;
        }
        let index = FIRST_INDEX + BOUNDS.partition_point(|bound| *bound < nanos) as i32;
        let bucket = self.buckets.entry(coarser(index, SCHEMA - self.schema)).or_default();
        *bucket = bucket.saturating_add(parts);
        while self.buckets.len() > BUCKETS_MAX {
            self.schema -= 1;
            let mut merged = BTreeMap::new();
            for (index, parts) in std::mem::take(&mut self.buckets) {
                *merged.entry(coarser(index, 1)).or_default() += parts;
            }
            self.buckets = merged;
        }
    }

    /// The series value; all zero if `is_zero`.
    pub(crate) fn snapshot(&self, is_zero: bool, sum: f64, exemplar: Option<Exemplar>) -> NativeHistogram {
        let buckets = self.buckets.iter().filter(|_| !is_zero);
        NativeHistogram {
            schema: self.schema,
            zero: if is_zero { 0.0 } else { spans(self.zero) },
            buckets: buckets.map(|(index, parts)| (*index, spans(*parts))).collect(),
            sum,
            exemplar,
        }
    }
}

/// The index of the bucket that holds bucket `index` when the schema is smaller by `steps`.
fn coarser(index: i32, steps: i8) -> i32 {
    (0..steps).fold(index, |index, _| (index + 1).div_euclid(2))
}

#[cfg(test)]
mod tests {
    use model::weight::ONE;
    use proptest::prelude::*;

    use super::*;

    fn histogram_of(nanos: impl IntoIterator<Item = u64>) -> NativeHistogram {
        let mut durations = NativeDurations::new();
        nanos.into_iter().for_each(|nanos| durations.observe(nanos, ONE));
        durations.snapshot(false, 0.0, None)
    }

    #[test]
    fn bucket_indexes_match_prometheus() {
        for (nanos, index) in [
            (40_000_000, -37),
            (1_000_000_000, 0),
            (1_000_000_001, 1),
            (2_000_000_000, 8),
            (500_000_000, -8),
            (500_000_001, -7),
        ] {
            let histogram = histogram_of([nanos]);
            assert_eq!(
                (histogram.schema, histogram.buckets),
                (3, vec![(index, 1.0)]),
                "{nanos} ns"
            );
        }
        assert_eq!(histogram_of([0]).zero, 1.0);
    }

    #[test]
    fn too_many_buckets_lower_the_resolution() {
        let histogram = histogram_of((0..34).flat_map(|power| (8..16).map(move |eighth| (eighth << power) + 1)));
        assert!(histogram.schema < SCHEMA && histogram.buckets.len() <= BUCKETS_MAX);
        assert_eq!(
            histogram.buckets.iter().map(|(_, count)| count).sum::<f64>(),
            34.0 * 8.0
        );
    }

    proptest! {
        #[test]
        fn an_observation_lies_within_its_buckets_bounds(nanos in 1u64..1 << 50, steps in 0i8..4) {
            let histogram = histogram_of([nanos]);
            let index = coarser(histogram.buckets[0].0, steps);
            let base = (2f64).powf((2f64).powi(-i32::from(SCHEMA - steps)));
            let seconds = nanos as f64 / 1e9;
            prop_assert!(base.powi(index - 1) < seconds * (1.0 + 1e-9));
            prop_assert!(seconds <= base.powi(index) * (1.0 + 1e-9));
        }
    }
}
