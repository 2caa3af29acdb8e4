//! Builds the messages of OTLP, which a client sends.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message as _;

/// An attribute whose value is a string.
pub fn text(key: &str, value: impl Into<String>) -> KeyValue {
    let value = Some(Value::StringValue(value.into()));
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value }),
        ..KeyValue::default()
    }
}

/// A root span named `op`, which starts at 5 ns and has not ended. Each of its ids repeats one byte.
pub fn span(trace: u8, id: u8) -> Span {
    Span {
        trace_id: vec![trace; 16],
        span_id: vec![id; 8],
        name: "op".to_owned(),
        start_time_unix_nano: 5,
        ..Span::default()
    }
}

/// The protobuf bytes of a [`span`] of trace 1 with this name.
pub fn encoded_span(id: u8, name: &str) -> Vec<u8> {
    let name = name.to_owned();
    Span { name, ..span(1, id) }.encode_to_vec()
}

/// The spans of one service, in one scope.
pub fn of_service(service: &str, spans: Vec<Span>) -> ResourceSpans {
    ResourceSpans {
        resource: Some(Resource {
            attributes: vec![text("service.name", service)],
            ..Resource::default()
        }),
        ..without_resource(spans)
    }
}

/// A request whose spans have neither a resource nor a scope.
pub fn request(spans: Vec<Span>) -> ExportTraceServiceRequest {
    ExportTraceServiceRequest {
        resource_spans: vec![without_resource(spans)],
    }
}

fn without_resource(spans: Vec<Span>) -> ResourceSpans {
    ResourceSpans {
        scope_spans: vec![ScopeSpans {
            spans,
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }
}
