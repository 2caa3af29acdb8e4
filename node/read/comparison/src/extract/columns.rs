//! The columns and OTLP codes that all steps of an extraction use.

use model::Scope;
use query::source::ColumnRef;

pub(super) const SERVER: u64 = 2;
pub(super) const CLIENT: u64 = 3;
pub(super) const PRODUCER: u64 = 4;
pub(super) const CONSUMER: u64 = 5;

pub(super) fn is_call(kind: u64) -> bool {
    matches!(kind, CLIENT | PRODUCER)
}

/// The columns of service and span name, followed by `more`.
pub(super) fn columns(more: impl IntoIterator<Item = ColumnRef>) -> Vec<ColumnRef> {
    let service = ColumnRef::Attribute(Scope::Resource, "service.name".into());
    [service, ColumnRef::Name].into_iter().chain(more).collect()
}

pub(super) fn of_span(key: &str) -> ColumnRef {
    ColumnRef::Attribute(Scope::Span, key.into())
}

pub(super) fn millis(nanos: u64) -> f32 {
    nanos as f32 / 1e6
}
