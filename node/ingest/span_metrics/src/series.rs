//! Series with their values at one moment: the counters' output, read by scrapers and remote write.
//!
//! Invariants:
//! - Labels are sorted by name, names are unique, and no value is empty.
//! - No two series have the same name and labels.
//! - A value is a total since `started_ms` and never decreases while the series exists.

use std::sync::Arc;

use model::TraceId;

/// The labels of a series without its name. Copies share one allocation, so that a reader can cache values derived from
/// them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Labels(Arc<[(Arc<str>, Arc<str>)]>);

impl Labels {
    /// Sorts, and leaves out empty values. Of two pairs with the same name the first is kept.
    pub fn new(mut pairs: Vec<(Arc<str>, Arc<str>)>) -> Self {
        pairs.retain(|(_, value)| !value.is_empty());
        pairs.sort_by(|(left, _), (right, _)| left.cmp(right));
        pairs.dedup_by(|(later, _), (earlier, _)| later == earlier);
        Self(pairs.into())
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.pair(name).map(|(_, value)| &**value)
    }

    /// An owned copy of a label's value.
    pub(crate) fn value(&self, name: &str) -> Option<Arc<str>> {
        self.pair(name).map(|(_, value)| Arc::clone(value))
    }

    fn pair(&self, name: &str) -> Option<&(Arc<str>, Arc<str>)> {
        let at = self.0.binary_search_by(|(known, _)| (**known).cmp(name)).ok()?;
        self.0.get(at)
    }

    /// Bytes of `name="value",` for all labels, in the text format.
    pub(crate) fn text_bytes(&self) -> usize {
        let is_escaped = |byte: &u8| matches!(byte, b'\\' | b'"' | b'\n');
        let bytes = |(name, value): (&str, &str)| {
            let escapes = value.bytes().filter(is_escaped).count();
            name.len() + value.len() + escapes + 4
        };
        self.iter().map(bytes).sum()
    }

    /// Heap size of the labels, excluding the names, which are shared.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.0.iter().map(|(_, value)| 48 + value.len()).sum()
    }
}

/// One metric with one label set. A histogram is one series here; as text and in remote write it becomes several.
#[derive(Debug, Clone, PartialEq)]
pub struct Series {
    pub name: Arc<str>,
    pub labels: Labels,
    /// When its total was 0, in milliseconds since 1970.
    pub started_ms: u64,
    pub value: Value,
}

impl Series {
    pub(crate) fn new(name: &Arc<str>, labels: &Labels, started_ms: u64, value: Value) -> Self {
        Self {
            name: Arc::clone(name),
            labels: labels.clone(),
            started_ms,
            value,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Counter(f64),
    Gauge(f64),
    Histogram(Histogram),
    Native(NativeHistogram),
}

/// A histogram with fixed bounds.
#[derive(Debug, Clone, PartialEq)]
pub struct Histogram {
    /// Upper bounds, inclusive and ascending, without infinity.
    pub bounds: Arc<[f64]>,
    /// Observations per bucket, not cumulative. There is one more bucket than there are bounds.
    pub counts: Vec<f64>,
    pub sum: f64,
    pub exemplar: Option<Exemplar>,
}

/// A histogram with Prometheus's exponential buckets: bucket i holds (b^(i-1), b^i], where b = 2^(2^-schema).
#[derive(Debug, Clone, PartialEq)]
pub struct NativeHistogram {
    pub schema: i8,
    /// Observations of exactly 0.
    pub zero: f64,
    /// Index and observations of the buckets that are not empty, ascending.
    pub buckets: Vec<(i32, f64)>,
    pub sum: f64,
    pub exemplar: Option<Exemplar>,
}

/// The newest observation, with the id of its trace.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Exemplar {
    pub trace_id: TraceId,
    pub value: f64,
    pub at_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::Labels;

    #[test]
    fn labels_are_sorted_unique_and_not_empty() {
        let labels = Labels::new(
            [("span_kind", "x"), ("service", "shop"), ("a", ""), ("service", "other")]
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
        );
        let pairs: Vec<_> = labels.iter().collect();
        assert_eq!(pairs, [("service", "shop"), ("span_kind", "x")]);
        assert_eq!((labels.get("service"), labels.get("a")), (Some("shop"), None));
    }
}
