//! Latency histograms. Counts and sums are integers, so that they do not depend on the order in which spans arrive.

use std::sync::Arc;

use model::weight::ONE;
use settings::span_metrics::HistogramKind;

use crate::native::NativeDurations;
use crate::series::{Exemplar, Histogram, Value};
use crate::weights::spans;

/// The kind and bucket bounds of one metric's histograms.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct HistogramForm {
    kind: HistogramKind,
    /// Upper bounds of classic buckets.
    seconds: Arc<[f64]>,
    nanos: Arc<[u64]>,
}

impl HistogramForm {
    pub(crate) fn new(kind: HistogramKind, seconds: &[f64]) -> Self {
        Self {
            kind,
            seconds: seconds.into(),
            // Beyond 584 years the conversion saturates.
            nanos: seconds.iter().map(|bound| (bound * 1e9).round() as u64).collect(),
        }
    }

    /// Lines of one histogram in the text format. A native histogram appears there as sum, count and the last bucket.
    pub(crate) fn lines(&self) -> usize {
        match self.kind {
            HistogramKind::Classic | HistogramKind::Both => self.nanos.len() + 3,
            HistogramKind::Native => 3,
        }
    }

    /// Approximate heap size of one histogram.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self.kind {
            HistogramKind::Classic => self.nanos.len() * 8 + 8,
            HistogramKind::Native | HistogramKind::Both => self.nanos.len() * 8 + 1024,
        }
    }
}

/// The observations of one histogram.
#[derive(Debug, Clone)]
pub(crate) struct Durations {
    /// Weights by classic bucket, one more than there are bounds; empty for a native-only histogram.
    classic: Box<[u64]>,
    native: Option<Box<NativeDurations>>,
    /// Nanoseconds times weight.
    sum: u128,
    exemplar: Option<Exemplar>,
}

impl Durations {
    pub(crate) fn new(form: &HistogramForm) -> Self {
        let classic = match form.kind {
            HistogramKind::Classic | HistogramKind::Both => vec![0; form.nanos.len() + 1],
            HistogramKind::Native => Vec::new(),
        };
        Self {
            classic: classic.into(),
            native: (form.kind != HistogramKind::Classic).then(|| Box::new(NativeDurations::new())),
            sum: 0,
            exemplar: None,
        }
    }

    #[inline]
    pub(crate) fn observe(&mut self, form: &HistogramForm, nanos: u64, parts: u64) {
        if let Some(bucket) = self.classic.get_mut(form.nanos.partition_point(|bound| *bound < nanos)) {
            *bucket = bucket.saturating_add(parts);
        }
        if let Some(native) = &mut self.native {
            native.observe(nanos, parts);
        }
        self.sum = self.sum.saturating_add(u128::from(nanos) * u128::from(parts));
    }

    pub(crate) fn set_exemplar(&mut self, exemplar: Exemplar) {
        self.exemplar = Some(exemplar);
    }

    /// The series values, one for each histogram kind; all zero if `is_zero`.
    pub(crate) fn snapshot(&self, form: &HistogramForm, is_zero: bool) -> impl Iterator<Item = Value> {
        let sum = match is_zero {
            true => 0.0,
            false => self.sum as f64 / (ONE as f64 * 1e9),
        };
        let exemplar = self.exemplar.filter(|_| !is_zero);
        let classic = (!self.classic.is_empty()).then(|| {
            let counts = self
                .classic
                .iter()
                .map(|parts| if is_zero { 0.0 } else { spans(*parts) });
            Value::Histogram(Histogram {
                bounds: Arc::clone(&form.seconds),
                counts: counts.collect(),
                sum,
                exemplar,
            })
        });
        let native = self.native.as_ref();
        let native = native.map(|native| Value::Native(native.snapshot(is_zero, sum, exemplar)));
        classic.into_iter().chain(native)
    }
}

pub(crate) fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_inclusive() {
        let form = HistogramForm::new(HistogramKind::Classic, &[0.002, 16.384]);
        let mut durations = Durations::new(&form);
        for (nanos, parts) in [
            (0, ONE),
            (2_000_000, ONE),
            (2_000_001, 2 * ONE),
            (16_384_000_000, ONE),
            (16_384_000_001, ONE / 2),
        ] {
            durations.observe(&form, nanos, parts);
        }
        for (is_zero, expected) in [(false, [2.0, 3.0, 0.5]), (true, [0.0; 3])] {
            let values: Vec<Value> = durations.snapshot(&form, is_zero).collect();
            let [Value::Histogram(values)] = &values[..] else {
                panic!("{values:?}")
            };
            assert_eq!(values.counts, expected);
        }
    }
}
