//! Sampling weights: the number of original spans that each row of a slice represents.

use model::weight::{HEAVIEST, ONE, of_probability, of_trace_state};
use model::{SpanTable, ValueRef, ValueType};

use crate::resource::Resource;

/// The configured sources of sampling weights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WeightRule {
    /// The sampling threshold in `tracestate`.
    trace_state: bool,
    /// Without a threshold: the attribute that holds the probability with which the span was kept.
    multiplier_key: Option<Box<str>>,
}

impl WeightRule {
    pub(crate) fn new(trace_state: bool, multiplier_key: &str) -> Self {
        Self {
            trace_state,
            multiplier_key: (!multiplier_key.is_empty()).then(|| multiplier_key.into()),
        }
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
        if let Some(key) = &rule.multiplier_key {
            self.read_multipliers(key, table, start, end);
        }
        let states = table.trace_state();
        let with_state = within(states.rows(), start, end);
        if rule.trace_state {
            for at in with_state {
                if let (Some(row), Some(parts)) = (states.rows().get(at), of_trace_state(states.at(at))) {
                    self.set(row - start, end - start, parts);
                }
            }
        }
    }

    fn read_multipliers(&mut self, key: &str, table: &SpanTable, start: u32, end: u32) {
        // Most tables have few resources, and a resource's rows are adjacent.
        let mut last = None;
        for row in start..end {
            let resource = table.resource().get(row as usize).copied().unwrap_or_default();
            let parts = match last {
                Some((known, parts)) if known == resource => parts,
                _ => {
                    let resource = Resource::read(table.resources().get(resource));
                    resource.get(key).and_then(|text| of_probability(text.parse().ok()?))
                }
            };
            last = Some((resource, parts));
            if let Some(parts) = parts {
                self.set(row - start, end - start, parts);
            }
        }
        for value_type in [ValueType::Double, ValueType::Int] {
            let Some(column) = table.attribute(key.as_bytes(), value_type) else {
                continue;
            };
            for at in within(column.rows(), start, end) {
                let probability = match column.value_at(at) {
                    Some(ValueRef::Double(value)) => value,
                    Some(ValueRef::Int(value)) => value as f64,
                    _ => continue,
                };
                if let (Some(row), Some(parts)) = (column.rows().get(at), of_probability(probability)) {
                    self.set(row - start, end - start, parts);
                }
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
