//! Jaeger: its span model, which Thrift and protobuf decode to, and the mapping of that model to OTLP.
//!
//! The query APIs are [`http_v1`], [`http_v3`] and [`grpc`]; remote sampling is [`sampling`].

mod encode;
pub mod grpc;
pub mod http_v1;
pub mod http_v3;
mod json;
mod metrics;
mod protobuf;
pub mod sampling;
mod search;
mod summary;
mod thrift;

pub use json::from_json_trace;
use model::proto::write_bytes;
use model::value::field;
use model::versioned::write_message;
use model::{SpanId, TraceId};
pub use protobuf::from_protobuf;
pub use thrift::{from_datagram, from_thrift};

use crate::otlp::{self, Attribute, RequestBuilder, ResourceId, SpanKind, Status, Value};
use crate::{ItemCount, Result};

const SAMPLED: u32 = 1;
const DEBUG: u32 = 2;
const REF_TYPE: &str = "opentracing.ref_type";

/// The process that emitted a span.
#[derive(Debug, Clone, Default)]
pub struct Process<'a> {
    pub service_name: &'a [u8],
    pub tags: Vec<Attribute<'a>>,
}

#[derive(Debug, Clone, Default)]
pub struct Span<'a> {
    pub trace_id: TraceId,
    pub span_id: SpanId,
    /// If zero, the parent (if any) is taken from the references.
    pub parent_span_id: SpanId,
    pub operation_name: &'a [u8],
    pub references: Vec<Reference>,
    pub flags: u32,
    pub start_unix_nanos: u64,
    pub duration_nanos: u64,
    pub tags: Vec<Attribute<'a>>,
    pub logs: Vec<Log<'a>>,
    pub warnings: Vec<&'a [u8]>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reference {
    pub trace_id: TraceId,
    pub span_id: SpanId,
    /// `FOLLOWS_FROM` rather than `CHILD_OF`.
    pub follows_from: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Log<'a> {
    pub unix_nanos: u64,
    pub fields: Vec<Attribute<'a>>,
}

impl Process<'_> {
    /// Adds the process to a request.
    pub fn resource(&self, builder: &mut RequestBuilder) -> Result<ResourceId> {
        let name = (!self.service_name.is_empty()).then_some((&b"service.name"[..], Value::Text(self.service_name)));
        let has_host_name = find(&self.tags, b"host.name").is_some();
        let tags = self.tags.iter().filter_map(|&(key, value)| match key {
            b"service.name" if name.is_some() => None,
            b"hostname" if !has_host_name => Some((&b"host.name"[..], value)),
            _ => Some((key, value)),
        });
        builder.resource(name.into_iter().chain(tags))
    }
}

impl<'a> Span<'a> {
    pub fn to_otlp(&self) -> otlp::Span<'a> {
        let mut span = otlp::Span::new(self.trace_id, self.span_id);
        span.name = self.operation_name;
        span.flags = self.flags & SAMPLED;
        span.set_times(self.start_unix_nanos, self.duration_nanos);
        self.map_references(&mut span);
        self.map_tags(&mut span);
        if self.flags & DEBUG != 0 {
            span.attribute(b"jaeger.debug", Value::Bool(true));
        }
        if !self.warnings.is_empty() {
            let mut value = Vec::new();
            write_message(&mut value, field::ARRAY, |list| {
                for warning in &self.warnings {
                    write_message(list, 1, |item| write_bytes(item, field::STRING, warning));
                }
            });
            span.attribute(b"jaeger.warnings", Value::Any(&value));
        }
        for log in &self.logs {
            let name = match find(&log.fields, b"event") {
                Some(Value::Text(name)) => name,
                _ => b"",
            };
            let fields = log.fields.iter().copied();
            span.event(
                log.unix_nanos,
                name,
                fields.filter(|field| *field != (&b"event"[..], Value::Text(name))),
            );
        }
        span
    }

    /// A `FOLLOWS_FROM` reference to the parent also stays a link, since OTLP's parent has no type.
    fn map_references(&self, span: &mut otlp::Span<'a>) {
        let references = self.references.iter().filter(|reference| !reference.span_id.is_zero());
        let in_trace = references
            .clone()
            .filter(|reference| reference.trace_id == self.trace_id);
        span.parent_span_id = match in_trace.min_by_key(|reference| reference.follows_from) {
            Some(first) if self.parent_span_id.is_zero() => first.span_id,
            _ => self.parent_span_id,
        };
        for reference in references {
            if reference.follows_from || (reference.trace_id, reference.span_id) != (self.trace_id, span.parent_span_id)
            {
                let kind = if reference.follows_from {
                    "follows_from"
                } else {
                    "child_of"
                };
                span.link(
                    reference.trace_id,
                    reference.span_id,
                    b"",
                    [(REF_TYPE.as_bytes(), Value::Text(kind.as_bytes()))],
                );
            }
        }
    }

    #[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
    fn map_tags(&self, span: &mut otlp::Span<'a>) {
        let last = |wanted: &[u8]| {
            self.tags
                .iter()
                .rfind(|(key, _)| *key == wanted)
                .map(|(_, value)| *value)
        };
        let is_cleared = last(b"error").and_then(as_bool) == Some(false);
        let mut has_error_tag = false;
        for &(key, value) in &self.tags {
            match (key == b"error").then(|| as_bool(value)).flatten() {
                Some(true) if !is_cleared => span.status = Status::Error,
                Some(_) => has_error_tag = true,
                None => span.tag(key, value),
            }
        }
        if has_error_tag || span.status != Status::Unset {
            return;
        }
        let code = match last(b"http.status_code") {
            Some(Value::Int(code)) => code,
            // The client for Node.js sends every number as a double.
            Some(Value::Double(code)) => code as i64,
            Some(Value::Text(digits)) => String::from_utf8_lossy(digits).parse().unwrap_or(0),
            _ => 0,
        };
        if code >= 500 || (code >= 400 && span.kind == SpanKind::Client) {
            span.status = Status::Error;
            if let Some(Value::Text(message)) = find(&self.tags, b"http.status_message") {
                span.status_message = message;
            }
        }
    }
}

fn find<'a>(tags: &[Attribute<'a>], wanted: &[u8]) -> Option<Value<'a>> {
    tags.iter().find(|(key, _)| *key == wanted).map(|(_, value)| *value)
}

fn as_bool(value: Value<'_>) -> Option<bool> {
    match value {
        Value::Bool(flag) => Some(flag),
        Value::Text(text) if text.eq_ignore_ascii_case(b"true") => Some(true),
        Value::Text(text) if text.eq_ignore_ascii_case(b"false") => Some(false),
        _ => None,
    }
}

/// The state that both decoders keep while they read a batch.
struct Batch {
    builder: RequestBuilder,
    /// The list items of the span or process that is being read.
    items: ItemCount,
}

impl Batch {
    fn new(bytes_max: usize) -> Self {
        Self {
            builder: RequestBuilder::new(bytes_max),
            items: ItemCount::default(),
        }
    }

    /// `None` is a tag of an unknown type, which is counted and left out.
    fn push_tag<'a>(&mut self, tags: &mut Vec<Attribute<'a>>, tag: Option<Attribute<'a>>) -> Result<()> {
        match tag {
            Some(tag) => self.items.push(tags, tag)?,
            None => self.builder.count_truncation("unknown_tag_type"),
        }
        Ok(())
    }
}
