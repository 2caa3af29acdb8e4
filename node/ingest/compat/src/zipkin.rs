//! Zipkin: its v2 span model, which all four encodings decode to, and the mapping of that model to OTLP.
//!
//! Tags stay strings and stay on their span. Ids are kept as sent, also where client and server share one (`model::tree`).
//! A span without a duration is a part (`model::parts`): late tags, or a span that was flushed before its end.
//! The query API is [`api`].

pub mod api;
mod encode;
mod json;
mod protobuf;
mod thrift;
mod v1;

use std::borrow::Cow;
use std::net::IpAddr;

pub use json::{from_json, from_json_v1};
use model::{SpanId, TraceId};
pub use protobuf::from_protobuf;
pub use thrift::from_thrift_v1;

use crate::Result;
use crate::otlp::{self, Attribute, RequestBuilder, SpanKind, Status, Value};

/// Longer JSON in an annotation or a link tag stays text: parsed, it takes many times its size.
const EMBEDDED_JSON_BYTES_MAX: usize = 256 << 10;

type Text<'a> = Cow<'a, [u8]>;

#[derive(Debug, Clone, Default)]
struct Span<'a> {
    trace_id: TraceId,
    id: SpanId,
    parent_id: SpanId,
    kind: Option<SpanKind>,
    name: Text<'a>,
    /// Microseconds, as all of Zipkin's times; 0 is absent.
    timestamp: u64,
    duration: u64,
    /// A duration of 0 was sent or measured, and is not absent.
    is_instant: bool,
    local: Endpoint<'a>,
    remote: Endpoint<'a>,
    annotations: Vec<(u64, Text<'a>)>,
    tags: Vec<(Text<'a>, Text<'a>)>,
    debug: bool,
    shared: bool,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Endpoint<'a> {
    service_name: Text<'a>,
    ipv4: Text<'a>,
    ipv6: Text<'a>,
    port: u16,
}

impl Span<'_> {
    fn push_to(&self, builder: &mut RequestBuilder) -> Result<()> {
        let mut span = otlp::Span::new(self.trace_id, self.id);
        if self.parent_id != self.id {
            span.parent_span_id = self.parent_id;
        }
        span.name = &self.name;
        // Tracers report a message that is sent or received in one way without a duration.
        let is_message = matches!(self.kind, Some(SpanKind::Producer | SpanKind::Consumer)) && self.timestamp != 0;
        let has_end = self.duration != 0 || self.is_instant || is_message;
        span.kind = self.kind.unwrap_or(match self.shared && !has_end {
            true => SpanKind::Server,
            false => SpanKind::Unspecified,
        });
        let times = self.annotations.iter().map(|(time, _)| *time);
        let start = match self.timestamp {
            0 => times.filter(|time| *time != 0).min().unwrap_or(0),
            start => start,
        };
        match has_end {
            true => span.set_times(start.saturating_mul(1000), self.duration.saturating_mul(1000)),
            false => span.set_start_only(start.saturating_mul(1000)),
        }
        for (key, value) in &self.tags {
            match (&**key, &**value) {
                (b"error", b"false") => {}
                (b"error", b"" | b"true") => span.status = Status::Error,
                (b"error", message) => (span.status, span.status_message) = (Status::Error, message),
                (key, text) if key.starts_with(b"otlp.link.") && push_link(&mut span, text).is_some() => {}
                (key, text) => span.tag(key, Value::Text(text)),
            }
        }
        for (key, value) in self.fields_as_attributes() {
            let is_absent = matches!(value, Value::Text([]) | Value::Int(0) | Value::Bool(false));
            if !is_absent && !self.tags.iter().any(|(tag, _)| **tag == *key) {
                span.attribute(key, value);
            }
        }
        for (time, text) in &self.annotations {
            let unix_nanos = time.saturating_mul(1000);
            match split_attributes(text) {
                Some((name, attributes)) => span.event(unix_nanos, name.as_bytes(), attributes.iter().map(borrowed)),
                None => span.event(unix_nanos, text, []),
            }
        }
        let service = Some(&*self.local.service_name).filter(|name| !name.is_empty());
        let resource = builder.resource(service.map(|name| (&b"service.name"[..], Value::Text(name))))?;
        builder.push(resource, &span)
    }

    fn fields_as_attributes(&self) -> [Attribute<'_>; 7] {
        [
            (b"network.local.address", self.local.address()),
            (b"network.local.port", Value::Int(self.local.port.into())),
            (b"peer.service", Value::Text(&self.remote.service_name)),
            (b"network.peer.address", self.remote.address()),
            (b"network.peer.port", Value::Int(self.remote.port.into())),
            (b"zipkin.debug", Value::Bool(self.debug)),
            (b"zipkin.shared", Value::Bool(self.shared)),
        ]
    }
}

impl Endpoint<'_> {
    fn address(&self) -> Value<'_> {
        Value::Text(if self.ipv4.is_empty() { &self.ipv6 } else { &self.ipv4 })
    }
}

/// The text of an IP address of 4 or 16 bytes; empty for any other length and for zeros.
fn address_text(bytes: &[u8]) -> Text<'static> {
    let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    match address.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)) {
        Ok(address) if !address.is_unspecified() => address.to_string().into_bytes().into(),
        _ => Text::default(),
    }
}

/// A key and its encoded `AnyValue`.
type OwnedAttribute = (String, Vec<u8>);

fn borrowed((key, value): &OwnedAttribute) -> Attribute<'_> {
    (key.as_bytes(), Value::Any(value))
}

/// Reads `head|{json}|dropped`, the form in which the Collector's Zipkin exporter writes events and links.
fn split_attributes(text: &[u8]) -> Option<(&str, Vec<OwnedAttribute>)> {
    let text = str::from_utf8(text)
        .ok()
        .filter(|text| text.len() <= EMBEDDED_JSON_BYTES_MAX)?;
    let (text, dropped) = text.rsplit_once('|')?;
    dropped.parse::<u32>().ok()?;
    let (head, json) = text.split_at(text.find("|{")?);
    let Ok(serde_json::Value::Object(members)) = crate::json::parse(&json.as_bytes()[1..]) else {
        return None;
    };
    let attributes = members.into_iter().map(|(key, json)| {
        let value = match json {
            serde_json::Value::Array(items) => model::Value::Array(items.into_iter().map(scalar).collect()),
            json => scalar(json),
        };
        let mut encoded = Vec::new();
        value.write_any_value(&mut encoded);
        (key, encoded)
    });
    Some((head, attributes.collect()))
}

/// Nested JSON stays text, so that no annotation can exceed the nesting that ingest allows a request.
fn scalar(json: serde_json::Value) -> model::Value {
    match (json.as_i64(), json.as_f64(), json) {
        (Some(int), ..) => model::Value::Int(int),
        (_, Some(double), _) => model::Value::Double(double),
        (.., serde_json::Value::Bool(flag)) => model::Value::Bool(flag),
        (.., serde_json::Value::String(text)) => model::Value::String(text),
        (.., other) => model::Value::String(other.to_string()),
    }
}

/// Adds the link of a tag `trace|span|state|{json}|dropped`; `None` if the tag has another form.
fn push_link(span: &mut otlp::Span<'_>, text: &[u8]) -> Option<()> {
    let (head, attributes) = split_attributes(text)?;
    let mut parts = head.splitn(3, '|');
    let (trace_id, span_id) = (TraceId::parse_hex(parts.next()?)?, SpanId::parse_hex(parts.next()?)?);
    span.link(
        trace_id,
        span_id,
        parts.next()?.as_bytes(),
        attributes.iter().map(borrowed),
    );
    Some(())
}
