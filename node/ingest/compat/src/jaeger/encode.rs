//! Encodes stored spans in Jaeger's model, as the UI's JSON or as `jaeger.api_v2`: the reverse of the mapping in [`super`].

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::proto::{write_bytes, write_fixed64, write_varint_field};
use model::versioned::write_message;
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};
use wire::tempopb::common::v1::KeyValue;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::trace::v1::span::Event;

use super::{REF_TYPE, Reference, SAMPLED};
use crate::Result;
use crate::otlp::{SpanKind, Status, span_id_of, trace_id_of};
use crate::stored::{self, StoredSpan, span_id_text, trace_id_text};

/// The warning of a span without an end. Jaeger's model needs a duration, which is 0 for such a span.
const NO_END: &str = "the span has not ended";
/// JavaScript rounds larger integers.
const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;

struct Tag<'a>(&'a str, TagValue<'a>);

enum TagValue<'a> {
    Text(Cow<'a, str>),
    Bool(bool),
    Int(i64),
    Double(f64),
    Binary(&'a [u8]),
}

impl<'a> Tag<'a> {
    fn of(attribute: &'a KeyValue) -> Self {
        let value = match stored::value(attribute) {
            Some(Value::BoolValue(flag)) => TagValue::Bool(*flag),
            Some(Value::IntValue(int)) => TagValue::Int(*int),
            Some(Value::DoubleValue(double)) if double.is_finite() => TagValue::Double(*double),
            Some(Value::BytesValue(bytes)) => TagValue::Binary(bytes),
            _ => TagValue::Text(stored::text(attribute)),
        };
        Self(&attribute.key, value)
    }

    fn unless_empty((key, text): (&'a str, &'a str)) -> Option<Self> {
        (!text.is_empty()).then(|| Self(key, TagValue::Text(text.into())))
    }
}

fn span_tags<'a>(stored: &StoredSpan<'a>) -> Vec<Tag<'a>> {
    let (status, message) = stored.status();
    let mut tags: Vec<_> = stored.scope_tags().into_iter().filter_map(Tag::unless_empty).collect();
    tags.extend(
        stored
            .scope_attributes()
            .iter()
            .chain(&stored.span.attributes)
            .map(Tag::of),
    );
    let kind = Some(stored.kind())
        .filter(|kind| *kind != SpanKind::Unspecified)
        .map_or("", SpanKind::word);
    let code = ["", "OK", "ERROR"][status as usize];
    tags.extend(
        [("span.kind", kind), ("otel.status_code", code)]
            .into_iter()
            .filter_map(Tag::unless_empty),
    );
    tags.extend((status == Status::Error).then_some(Tag("error", TagValue::Bool(true))));
    let rest = [
        ("otel.status_description", message),
        ("w3c.tracestate", &stored.span.trace_state),
    ];
    tags.extend(rest.into_iter().filter_map(Tag::unless_empty));
    tags
}

fn log_fields(event: &Event) -> impl Iterator<Item = Tag<'_>> {
    let name = Tag::unless_empty(("event", &event.name));
    name.into_iter().chain(event.attributes.iter().map(Tag::of))
}

/// The parent, then the links.
fn references(stored: &StoredSpan<'_>) -> Vec<Reference> {
    let mut parent = stored.has_parent().then(|| Reference {
        trace_id: trace_id_of(&stored.span.trace_id),
        span_id: span_id_of(&stored.span.parent_span_id),
        follows_from: false,
    });
    let mut links = Vec::new();
    for link in &stored.span.links {
        let (trace_id, span_id) = (trace_id_of(&link.trace_id), span_id_of(&link.span_id));
        let kind = stored::find_string(&link.attributes, REF_TYPE);
        match &mut parent {
            Some(parent) if (parent.trace_id, parent.span_id) == (trace_id, span_id) => {
                parent.follows_from |= kind == Some("follows_from");
            }
            _ => links.push(Reference {
                trace_id,
                span_id,
                follows_from: kind != Some("child_of"),
            }),
        }
    }
    parent.into_iter().chain(links).collect()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonSpan<'a> {
    #[serde(rename = "traceID")]
    trace_id: &'a str,
    #[serde(rename = "spanID")]
    span_id: String,
    flags: u32,
    operation_name: &'a str,
    references: Vec<Reference>,
    start_time: u64,
    duration: u64,
    tags: Vec<Tag<'a>>,
    logs: Vec<JsonLog<'a>>,
    #[serde(rename = "processID")]
    process_id: String,
    warnings: Option<[&'static str; 1]>,
}

#[derive(Serialize)]
struct JsonLog<'a> {
    timestamp: u64,
    fields: Vec<Tag<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonProcess<'a> {
    service_name: &'a str,
    tags: Vec<Tag<'a>>,
}

impl Serialize for Reference {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([
            ("refType", if self.follows_from { "FOLLOWS_FROM" } else { "CHILD_OF" }),
            ("traceID", &trace_id_text(&self.trace_id.0)),
            ("spanID", &span_id_text(&self.span_id.0)),
        ])
    }
}

impl Serialize for Tag<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(3))?;
        map.serialize_entry("key", self.0)?;
        map.serialize_key("value")?;
        let (written, type_name) = match &self.1 {
            TagValue::Text(text) => (map.serialize_value(text), "string"),
            TagValue::Bool(flag) => (map.serialize_value(flag), "bool"),
            TagValue::Int(int) if int.unsigned_abs() > SAFE_INTEGER_MAX => {
                (map.serialize_value(&int.to_string()), "int64")
            }
            TagValue::Int(int) => (map.serialize_value(int), "int64"),
            TagValue::Double(double) => (map.serialize_value(double), "float64"),
            TagValue::Binary(bytes) => (map.serialize_value(&STANDARD.encode(bytes)), "binary"),
        };
        written?;
        map.serialize_entry("type", type_name)?;
        map.end()
    }
}

pub(super) fn to_json(trace: &[u8], bytes_max: usize) -> Result<Vec<u8>> {
    spans_to_json(&stored::spans(&stored::decode(trace)?), bytes_max)
}

/// Encodes one trace. Its spans must be ordered by resource.
pub(super) fn spans_to_json(spans: &[StoredSpan<'_>], bytes_max: usize) -> Result<Vec<u8>> {
    let trace_id = trace_id_text(spans.first().map_or(&[], |first| &first.span.trace_id));
    let process_id = |stored: &StoredSpan<'_>| format!("p{}", stored.resource_index + 1);
    let json_spans = spans.iter().map(|stored| JsonSpan {
        trace_id: &trace_id,
        span_id: span_id_text(&stored.span.span_id),
        flags: stored.span.flags & SAMPLED,
        operation_name: &stored.span.name,
        references: references(stored),
        start_time: stored.span.start_time_unix_nano / 1000,
        duration: stored.duration_nanos() / 1000,
        tags: span_tags(stored),
        logs: Vec::from_iter(stored.span.events.iter().map(|event| JsonLog {
            timestamp: event.time_unix_nano / 1000,
            fields: log_fields(event).collect(),
        })),
        process_id: process_id(stored),
        warnings: (!stored.has_end()).then_some([NO_END]),
    });
    let processes = spans
        .chunk_by(|one, other| one.resource_index == other.resource_index)
        .map(|group| {
            let (service_name, tags) = (group[0].service, group[0].resource_attributes().map(Tag::of).collect());
            (process_id(&group[0]), JsonProcess { service_name, tags })
        });
    let mut out = format!(r#"{{"traceID":"{trace_id}","spans":"#).into_bytes();
    stored::write_array(&mut out, json_spans, bytes_max)?;
    out.extend_from_slice(br#","processes":"#);
    serde_json::Serializer::new(&mut out).collect_map(processes)?;
    out.extend_from_slice(br#","warnings":null}"#);
    Ok(out)
}

/// Writes the fields of a `jaeger.api_v2.Span`, with its process.
pub(super) fn write_span(out: &mut Vec<u8>, stored: &StoredSpan<'_>) {
    let span = stored.span;
    write_bytes(out, 1, &span.trace_id);
    write_bytes(out, 2, &span.span_id);
    write_bytes(out, 3, span.name.as_bytes());
    for reference in references(stored) {
        write_message(out, 4, |out| {
            write_bytes(out, 1, &reference.trace_id.0);
            write_bytes(out, 2, &reference.span_id.0);
            write_varint_field(out, 3, reference.follows_from.into());
        });
    }
    write_varint_field(out, 5, (span.flags & SAMPLED).into());
    write_nanos(out, 6, span.start_time_unix_nano);
    write_nanos(out, 7, stored.duration_nanos());
    write_tags(out, 8, span_tags(stored));
    for event in &span.events {
        write_message(out, 9, |out| {
            write_nanos(out, 1, event.time_unix_nano);
            write_tags(out, 2, log_fields(event));
        });
    }
    write_message(out, 10, |out| {
        write_bytes(out, 1, stored.service.as_bytes());
        write_tags(out, 2, stored.resource_attributes().map(Tag::of));
    });
    if !stored.has_end() {
        write_bytes(out, 12, NO_END.as_bytes());
    }
}

/// Appends a `Timestamp` or a `Duration`.
pub(super) fn write_nanos(out: &mut Vec<u8>, number: u32, nanos: u64) {
    write_message(out, number, |out| {
        write_varint_field(out, 1, nanos / 1_000_000_000);
        write_varint_field(out, 2, nanos % 1_000_000_000);
    });
}

fn write_tags<'a>(out: &mut Vec<u8>, number: u32, tags: impl IntoIterator<Item = Tag<'a>>) {
    for Tag(key, value) in tags {
        write_message(out, number, |out| {
            write_bytes(out, 1, key.as_bytes());
            let ((), value_type) = match value {
                TagValue::Text(text) => (write_bytes(out, 3, text.as_bytes()), 0),
                TagValue::Bool(flag) => (write_varint_field(out, 4, flag.into()), 1),
                TagValue::Int(int) => (write_varint_field(out, 5, int.cast_unsigned()), 2),
                TagValue::Double(double) => (write_fixed64(out, 6, double.to_bits()), 3),
                TagValue::Binary(bytes) => (write_bytes(out, 7, bytes), 4),
            };
            write_varint_field(out, 2, value_type);
        });
    }
}
