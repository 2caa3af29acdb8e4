//! Builds the messages of Tempo's API, in which a node answers with a trace.

use wire::tempopb::Trace;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::common::v1::{AnyValue, KeyValue, Resource};
use wire::tempopb::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};

/// The time from which [`span`] counts, in nanoseconds: 2023-11-14T22:13:20Z.
pub const START: u64 = 1_700_000_000_000 * MILLI;
/// A millisecond in nanoseconds.
pub const MILLI: u64 = 1_000_000;

/// An attribute with any value.
pub fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
    }
}

/// An attribute whose value is a string.
pub fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

/// A server span of the trace `abab…`, with ids of one byte. The parent of a root is 0. The times are milliseconds after [`START`].
pub fn span(id: u8, parent: u8, name: &str, from: u64, to: u64) -> Span {
    Span {
        trace_id: vec![0xab; 16],
        span_id: vec![id],
        parent_span_id: if parent == 0 { Vec::new() } else { vec![parent] },
        name: name.to_owned(),
        kind: 2,
        start_time_unix_nano: START + from * MILLI,
        end_time_unix_nano: START + to * MILLI,
        ..Span::default()
    }
}

/// Gives the span the status `error`.
pub fn failed(span: Span) -> Span {
    let status = Some(Status {
        code: 2,
        ..Status::default()
    });
    Span { status, ..span }
}

/// Adds an attribute to the span.
pub fn with(mut span: Span, attribute: KeyValue) -> Span {
    span.attributes.push(attribute);
    span
}

/// The spans of one service, in one scope.
pub fn of_service(service: &str, spans: Vec<Span>) -> ResourceSpans {
    ResourceSpans {
        resource: Some(Resource {
            attributes: vec![text("service.name", service)],
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            spans,
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }
}

/// A trace, from each service's name and spans.
pub fn trace(services: &[(&str, Vec<Span>)]) -> Trace {
    let group = |(service, spans): &(&str, Vec<Span>)| of_service(service, spans.clone());
    Trace {
        resource_spans: services.iter().map(group).collect(),
    }
}
