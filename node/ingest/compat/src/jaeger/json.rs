//! Parses a trace as returned by Jaeger's HTTP API v1, for `vivace import`. No receiver accepts this format.
//!
//! Grafana saves traces in this format too, with fractions in times and with tags that lack their type.

use std::collections::BTreeMap;

use base64::Engine as _;
use model::{SpanId, TraceId};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Log, Process, Reference, Span};
use crate::json::{check_values, each_element};
use crate::otlp::{Attribute, RequestBuilder, Value};
use crate::{ConvertedRequest, Error, Result};

/// Maximum JSON values of a span, and of all processes: [`crate::ITEMS_MAX`] tags have a quarter of that.
const VALUES_MAX: usize = 1 << 20;

/// Go writes an empty list as `null`.
type List<T> = Option<Vec<T>>;

#[derive(Deserialize)]
struct JsonTrace<'a> {
    #[serde(borrow)]
    spans: Option<&'a RawValue>,
    #[serde(borrow)]
    processes: &'a RawValue,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonProcess {
    service_name: String,
    tags: List<Tag>,
}

/// `warnings` are not read: Jaeger's query service adds them at query time.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonSpan {
    #[serde(rename = "traceID")]
    trace_id: String,
    #[serde(rename = "spanID")]
    span_id: String,
    #[serde(rename = "processID")]
    process_id: String,
    operation_name: String,
    #[serde(default)]
    flags: u32,
    start_time: Micros,
    duration: Micros,
    references: List<JsonReference>,
    tags: List<Tag>,
    logs: List<JsonLog>,
}

#[derive(Deserialize)]
struct Micros(serde_json::Number);

impl Micros {
    /// `None` if out of range: Jaeger writes a negative duration as a huge unsigned number.
    #[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
    fn nanos(&self) -> Option<u64> {
        let rounded = || self.0.as_f64().map(|micros| micros.round() as u64);
        self.0.as_u64().or_else(rounded)?.checked_mul(1_000)
    }
}

#[derive(Deserialize)]
struct JsonReference {
    #[serde(rename = "refType")]
    ref_type: String,
    #[serde(rename = "traceID")]
    trace_id: String,
    #[serde(rename = "spanID")]
    span_id: String,
}

#[derive(Deserialize)]
struct JsonLog {
    timestamp: Micros,
    fields: List<Tag>,
}

#[derive(Deserialize)]
struct JsonTag {
    key: String,
    #[serde(default)]
    r#type: String,
    value: Box<RawValue>,
}

#[derive(Deserialize)]
#[serde(from = "JsonTag")]
struct Tag {
    key: String,
    value: TagValue,
}

enum TagValue {
    Text(String),
    Bytes(Vec<u8>),
    Scalar(Value<'static>),
}

impl From<JsonTag> for Tag {
    /// Integers beyond 2^53 arrive as strings. A value that is not of its declared type stays text.
    fn from(tag: JsonTag) -> Self {
        let text: String = serde_json::from_str(tag.value.get()).unwrap_or_else(|_| tag.value.get().to_owned());
        let typed = match tag.r#type.as_str() {
            "bool" => text.parse().ok().map(Value::Bool).map(TagValue::Scalar),
            "int64" => text
                .trim_end_matches(".0")
                .parse()
                .ok()
                .map(Value::Int)
                .map(TagValue::Scalar),
            "float64" => text.parse().ok().map(Value::Double).map(TagValue::Scalar),
            "binary" => base64::engine::general_purpose::STANDARD
                .decode(&text)
                .ok()
                .map(TagValue::Bytes),
            "" if !tag.value.get().starts_with('"') => {
                let flag = text.parse().ok().map(Value::Bool);
                let int = text.parse().ok().map(Value::Int);
                flag.or(int)
                    .or(text.parse().ok().map(Value::Double))
                    .map(TagValue::Scalar)
            }
            _ => None,
        };
        Self {
            key: tag.key,
            value: typed.unwrap_or(TagValue::Text(text)),
        }
    }
}

/// Converts one element of a response's `data`.
pub fn from_json_trace(text: &[u8], bytes_max: usize) -> Result<ConvertedRequest> {
    let text = wire::json::repaired(text);
    let trace: JsonTrace<'_> = serde_json::from_str(&text)?;
    check_values(trace.processes.get().as_bytes(), VALUES_MAX)?;
    let processes: BTreeMap<String, JsonProcess> = serde_json::from_str(trace.processes.get())?;
    let (mut builder, mut resources) = (RequestBuilder::new(bytes_max), BTreeMap::new());
    for (id, process) in &processes {
        let process = Process {
            service_name: process.service_name.as_bytes(),
            tags: attributes(&process.tags),
        };
        resources.insert(id, process.resource(&mut builder)?);
    }
    let push = |span: &RawValue, builder: &mut RequestBuilder| {
        check_values(span.get().as_bytes(), VALUES_MAX)?;
        let span: JsonSpan = serde_json::from_str(span.get())?;
        let resource = resources
            .get(&span.process_id)
            .ok_or_else(|| Error::malformed("a span has an unknown processID"))?;
        let references = span.references.iter().flatten().map(|reference| Reference {
            trace_id: TraceId::parse_hex(&reference.trace_id).unwrap_or_default(),
            span_id: SpanId::parse_hex(&reference.span_id).unwrap_or_default(),
            follows_from: reference.ref_type == "FOLLOWS_FROM",
        });
        let logs = span.logs.iter().flatten().map(|log| Log {
            unix_nanos: log.timestamp.nanos().unwrap_or(u64::MAX),
            fields: attributes(&log.fields),
        });
        let span = Span {
            trace_id: TraceId::parse_hex(&span.trace_id).unwrap_or_default(),
            span_id: SpanId::parse_hex(&span.span_id).unwrap_or_default(),
            operation_name: span.operation_name.as_bytes(),
            references: references.collect(),
            flags: span.flags,
            start_unix_nanos: span.start_time.nanos().unwrap_or(u64::MAX),
            duration_nanos: span.duration.nanos().unwrap_or(0),
            tags: attributes(&span.tags),
            logs: logs.collect(),
            ..Span::default()
        };
        builder.push(*resource, &span.to_otlp())
    };
    each_element(trace.spans.map_or("[]", RawValue::get), |span| {
        let pushed = push(span, &mut builder);
        builder.skip_invalid(pushed)
    })?;
    builder.finish_valid()
}

fn attributes(tags: &List<Tag>) -> Vec<Attribute<'_>> {
    let attributes = tags.iter().flatten().map(|tag| {
        let value = match &tag.value {
            TagValue::Text(text) => Value::Text(text.as_bytes()),
            TagValue::Bytes(bytes) => Value::Bytes(bytes),
            TagValue::Scalar(value) => *value,
        };
        (tag.key.as_bytes(), value)
    });
    attributes.collect()
}
