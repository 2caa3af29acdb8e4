//! Looks up the attributes that labels, filters and edges read. The resource's value takes precedence over the span's.

use std::sync::Arc;

use crate::label_cache::SpanValues;
use crate::source_values::Source;

/// An attribute that a label, filter or edge reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Attribute {
    pub(crate) key: Box<str>,
    /// Position of the span's attribute among the label cache's sources.
    source: usize,
}

impl Attribute {
    pub(crate) fn of(&self, span_values: &SpanValues<'_>) -> Option<Arc<str>> {
        let of_resource = span_values.resource.get(&self.key).cloned();
        of_resource.or_else(|| span_values.source(self.source))
    }

    pub(crate) fn of_span(&self, span_values: &SpanValues<'_>) -> Option<Arc<str>> {
        span_values.source(self.source)
    }
}

/// Collects the sources whose values distinguish combinations.
#[derive(Debug, Default)]
pub(crate) struct Sources(Vec<Source>);

impl Sources {
    pub(crate) fn attribute(&mut self, key: &str) -> Attribute {
        let source = self.position(Source::Attribute(key.into()));
        Attribute {
            key: key.into(),
            source,
        }
    }

    pub(crate) fn attributes(&mut self, keys: &[String]) -> Vec<Attribute> {
        keys.iter().map(|key| self.attribute(key)).collect()
    }

    pub(crate) fn position(&mut self, source: Source) -> usize {
        self.0.iter().position(|known| *known == source).unwrap_or_else(|| {
            self.0.push(source);
            self.0.len() - 1
        })
    }

    pub(crate) fn finish(self) -> Arc<[Source]> {
        self.0.into()
    }
}
