//! Sampling weights: the number of original spans that each row of a slice represents.

use model::SpanTable;
use model::weight::{HEAVIEST, ONE, Rates, of_probability, of_threshold, with_ingest_rate};

/// The configured sources of sampling weights. The rate of a whole trace is none, because spans count as they arrive.
/// The rate of sampling at ingestion always applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WeightRule {
    /// The sampling threshold in `tracestate`.
    threshold: bool,
    /// Without a threshold: the rate that the receiver has read from the attribute `span_multiplier_key`.
    span_rate: bool,
}

impl WeightRule {
    pub(crate) fn new(threshold: bool, multiplier_key: &str) -> Self {
        Self {
            threshold,
            span_rate: !multiplier_key.is_empty(),
        }
    }

    fn weight(&self, trace_state: &[u8]) -> Option<u64> {
        let by_threshold = self.threshold.then(|| of_threshold(trace_state)).flatten();
        let by_attribute = || of_probability(Rates::read(trace_state).filter(|_| self.span_rate)?.of_span?);
        with_ingest_rate(by_threshold.or_else(by_attribute), trace_state)
    }
}

/// Weights of the rows of one slice, in parts of [`ONE`].
#[derive(Debug, Default)]
pub(crate) struct Weights {
    /// Empty if every span has weight one.
    parts: Vec<u64>,
}

impl Weights {
    pub(crate) fn read(&mut self, rule: &WeightRule, table: &SpanTable, start: u32, end: u32) {
        self.parts.clear();
        let states = table.trace_state();
        for at in within(states.rows(), start, end) {
            if let (Some(row), Some(parts)) = (states.rows().get(at), rule.weight(states.at(at))) {
                self.set(row - start, end - start, parts);
            }
        }
    }

    fn set(&mut self, offset: u32, count: u32, parts: u64) {
        if self.parts.is_empty() {
            self.parts.resize(count as usize, ONE);
        }
        if let Some(known) = self.parts.get_mut(offset as usize) {
            *known = parts;
        }
    }

    #[inline]
    pub(crate) fn of(&self, offset: usize) -> u64 {
        self.parts.get(offset).copied().unwrap_or(ONE)
    }
}

/// A weight in four bytes. Weights range from 1 to 2^32 parts, so the weight minus one is stored.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PackedParts(u32);

const _: () = assert!(HEAVIEST - 1 <= u32::MAX as u64);

impl PackedParts {
    #[inline]
    pub(crate) fn new(parts: u64) -> Self {
        Self(u32::try_from(parts.saturating_sub(1)).unwrap_or(u32::MAX))
    }

    pub(crate) fn get(self) -> u64 {
        u64::from(self.0) + 1
    }
}

/// Positions of the rows `start..end` among `rows`.
fn within(rows: &[u32], start: u32, end: u32) -> std::ops::Range<usize> {
    rows.partition_point(|row| *row < start)..rows.partition_point(|row| *row < end)
}

/// Converts parts of [`ONE`] to a number of spans.
pub(crate) fn spans(parts: u64) -> f64 {
    parts as f64 / ONE as f64
}
