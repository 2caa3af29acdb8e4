//! Compact responses for language models (LLMs): no repetition and no needless nesting.
//!
//! Tempo has such a format for traces and tag values, but does not specify its shape. Vivace's has one object per span.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::Arc;

use prost::Message as _;
use query::field::scope_word;
use query::value::SpanKind;
use serde::Serializer as _;
use serde_json::{Map, Value, json};
use settings::ByteSize;
use wire::tempopb::common::v1::any_value::Value as Any;
use wire::tempopb::common::v1::{AnyValue, KeyValue};
use wire::tempopb::trace::v1::Span;
use wire::tempopb::{SearchTagValuesV2Response, Trace};

use super::buffer::BodyBuffer;
use super::{EncodedAnswer, LLM, intrinsic_tags, reserve_decoded};
use backend::api_error::{ApiError, Kind};
use backend::querier::{TagsAnswer, TraceAnswer};

/// One object per span, ordered by start time; absent fields are omitted.
pub(crate) fn trace(answer: &TraceAnswer, bytes_max: ByteSize) -> Result<EncodedAnswer, ApiError> {
    let _decoded = reserve_decoded(answer)?;
    let trace = Trace::decode(&answer.trace[..])
        .map_err(|error| ApiError::new(Kind::Internal, format!("cannot read the trace: {error}")))?;
    let mut resources: BTreeMap<Arc<str>, &[KeyValue]> = BTreeMap::new();
    let mut spans: Vec<(&Span, Arc<str>)> = Vec::new();
    for resource_spans in &trace.resource_spans {
        let resource = resource_spans.resource.as_ref();
        let attributes = resource.map_or(&[][..], |resource| &resource.attributes);
        let name = attributes.iter().rfind(|pair| pair.key == "service.name");
        let name = name.and_then(|pair| pair.value.as_ref()).map(plain);
        let service: Arc<str> = name.as_ref().and_then(Value::as_str).unwrap_or_default().into();
        resources.entry(Arc::clone(&service)).or_insert(attributes);
        let own = resource_spans.scope_spans.iter().flat_map(|scope| &scope.spans);
        spans.extend(own.map(|span| (span, Arc::clone(&service))));
    }
    spans.sort_by_key(|(span, _)| span.start_time_unix_nano);
    let first = spans.first().map(|(span, _)| *span);
    let start = first.map_or(0, |span| span.start_time_unix_nano);
    let id = first.map(|span| hex(&span.trace_id)).unwrap_or_default();
    // A JSON value takes many times the memory of its text, so only one span's exists at a time.
    BodyBuffer::write(&answer.held, bytes_max, LLM, |out| {
        out.write_all(br#"{"services":"#)?;
        let services = resources.iter().map(|(name, attributes)| (name, plain_map(attributes)));
        serde_json::Serializer::new(&mut *out).collect_map(services)?;
        out.write_all(br#","spans":"#)?;
        let objects = spans.iter().map(|(span, service)| span_object(span, service, start));
        serde_json::Serializer::new(&mut *out).collect_seq(objects)?;
        write!(out, r#","startTimeUnixNano":"{start}","traceId":"{id}"}}"#)
    })
}

fn span_object(span: &Span, service: &str, trace_start: u64) -> Value {
    let millis = |nanos: u64| nanos as f64 / 1e6;
    let mut out = Map::new();
    out.insert("spanId".into(), hex(&span.span_id).into());
    if !span.parent_span_id.is_empty() {
        out.insert("parentSpanId".into(), hex(&span.parent_span_id).into());
    }
    out.insert("service".into(), service.into());
    out.insert("name".into(), span.name.as_str().into());
    let kind = SpanKind::from_code(span.kind.into());
    if kind != SpanKind::Unspecified {
        out.insert("kind".into(), kind.word().into());
    }
    out.insert(
        "startMs".into(),
        millis(span.start_time_unix_nano.saturating_sub(trace_start)).into(),
    );
    match span.end_time_unix_nano {
        0 => out.insert("running".into(), true.into()),
        end => out.insert(
            "durationMs".into(),
            millis(end.saturating_sub(span.start_time_unix_nano)).into(),
        ),
    };
    if let Some(status) = &span.status {
        if status.code == 2 {
            out.insert("status".into(), "error".into());
        }
        if !status.message.is_empty() {
            out.insert("statusMessage".into(), status.message.as_str().into());
        }
    }
    if !span.attributes.is_empty() {
        out.insert("attributes".into(), Value::Object(plain_map(&span.attributes)));
    }
    if !span.events.is_empty() {
        let event = |event: &wire::tempopb::trace::v1::span::Event| {
            let at = event.time_unix_nano.saturating_sub(span.start_time_unix_nano);
            json!({"name": event.name, "atMs": millis(at), "attributes": plain_map(&event.attributes)})
        };
        out.insert("events".into(), span.events.iter().map(event).collect());
    }
    if !span.links.is_empty() {
        let link = |link: &wire::tempopb::trace::v1::span::Link| json!({"traceId": hex(&link.trace_id), "spanId": hex(&link.span_id)});
        out.insert("links".into(), span.links.iter().map(link).collect());
    }
    Value::Object(out)
}

/// Values by type.
pub(super) fn values(found: &SearchTagValuesV2Response) -> Vec<u8> {
    let mut by_type: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for value in &found.tag_values {
        by_type.entry(&value.r#type).or_default().push(&value.value);
    }
    json!(by_type).to_string().into_bytes()
}

/// Names by scope.
pub(crate) fn names(found: &TagsAnswer, with_intrinsics: bool) -> Vec<u8> {
    let mut by_scope: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (scope, names) in found.scopes.iter().filter(|(_, names)| !names.is_empty()) {
        by_scope.insert(scope_word(*scope), names.clone());
    }
    if with_intrinsics {
        by_scope.insert("intrinsic", intrinsic_tags());
    }
    json!(by_scope).to_string().into_bytes()
}

fn plain_map(attributes: &[KeyValue]) -> Map<String, Value> {
    let pair = |pair: &KeyValue| (pair.key.clone(), pair.value.as_ref().map_or(Value::Null, plain));
    attributes.iter().map(pair).collect()
}

/// Converts an OTLP value to plain JSON.
pub(super) fn plain(value: &AnyValue) -> Value {
    match &value.value {
        None => Value::Null,
        Some(Any::StringValue(text)) => query::value::shown_text(text).into(),
        Some(Any::BoolValue(value)) => (*value).into(),
        Some(Any::IntValue(value)) => (*value).into(),
        Some(Any::DoubleValue(value)) => (*value).into(),
        Some(Any::ArrayValue(items)) => items.values.iter().map(plain).collect(),
        Some(Any::KvlistValue(pairs)) => Value::Object(plain_map(&pairs.values)),
        Some(Any::BytesValue(bytes)) => hex(bytes).into(),
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
