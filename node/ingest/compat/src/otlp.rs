//! Writes the OTLP request that every converter produces, grouped by resource and scope in order of first appearance.

use std::collections::{BTreeMap, HashMap};

use model::otlp::{SpanParts, span_field, write_span};
use model::proto::{varint_len, write_bytes, write_bytes_head, write_fixed64, write_varint_field};
use model::value::field;
use model::{SpanId, TraceId};
pub use query::value::{SpanKind, Status};

use crate::{ConvertedRequest, Error, Result, check_size};

/// Memory of a resource or scope besides its own bytes, counted against the size limit.
const GROUP_BYTES: usize = 128;

/// An attribute's value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value<'a> {
    /// Ingest repairs invalid UTF-8.
    Text(&'a [u8]),
    Bool(bool),
    Int(i64),
    Double(f64),
    Bytes(&'a [u8]),
    /// An encoded `AnyValue`.
    Any(&'a [u8]),
}

/// Key and value.
pub type Attribute<'a> = (&'a [u8], Value<'a>);

/// A span under construction.
#[derive(Debug, Clone)]
pub struct Span<'a> {
    pub trace_id: TraceId,
    pub span_id: SpanId,
    /// Zero for a root.
    pub parent_span_id: SpanId,
    pub name: &'a [u8],
    pub kind: SpanKind,
    pub start_unix_nanos: u64,
    /// 0 for a part of a span (`model::parts`).
    pub end_unix_nanos: u64,
    pub status: Status,
    pub status_message: &'a [u8],
    pub flags: u32,
    is_untimed_part: bool,
    trace_state: &'a [u8],
    scope_name: &'a [u8],
    scope_version: &'a [u8],
    attributes: Vec<u8>,
    events: Vec<u8>,
    links: Vec<u8>,
}

impl<'a> Span<'a> {
    pub fn new(trace_id: TraceId, span_id: SpanId) -> Self {
        Self {
            trace_id,
            span_id,
            parent_span_id: SpanId::default(),
            name: b"",
            kind: SpanKind::Unspecified,
            start_unix_nanos: 0,
            end_unix_nanos: 0,
            status: Status::Unset,
            status_message: b"",
            flags: 0,
            is_untimed_part: false,
            trace_state: b"",
            scope_name: b"",
            scope_version: b"",
            attributes: Vec::with_capacity(512),
            events: Vec::new(),
            links: Vec::new(),
        }
    }

    pub fn attribute(&mut self, key: &[u8], value: Value<'_>) {
        write_attribute(&mut self.attributes, span_field::ATTRIBUTES, (key, value));
    }

    pub fn event<'b>(&mut self, unix_nanos: u64, name: &[u8], attributes: impl IntoIterator<Item = Attribute<'b>>) {
        let mut event = Vec::with_capacity(128);
        write_fixed64(&mut event, 1, unix_nanos);
        write_text(&mut event, 2, name);
        write_attributes(&mut event, 3, attributes);
        write_bytes(&mut self.events, span_field::EVENTS, &event);
    }

    pub fn link<'b>(
        &mut self,
        trace_id: TraceId,
        span_id: SpanId,
        trace_state: &[u8],
        attributes: impl IntoIterator<Item = Attribute<'b>>,
    ) {
        let mut link = Vec::new();
        write_bytes(&mut link, 1, &trace_id.0);
        write_bytes(&mut link, 2, &span_id.0);
        write_text(&mut link, 3, trace_state);
        write_attributes(&mut link, 4, attributes);
        write_bytes(&mut self.links, span_field::LINKS, &link);
    }

    /// A span without a start gets no end either, so that ingest gives it the start of its trace.
    pub(crate) fn set_times(&mut self, start_unix_nanos: u64, duration_nanos: u64) {
        if start_unix_nanos != 0 {
            self.start_unix_nanos = start_unix_nanos;
            self.end_unix_nanos = start_unix_nanos.saturating_add(duration_nanos);
        }
    }

    /// Makes this a part of a span, which ingest gives no end.
    pub(crate) fn set_start_only(&mut self, start_unix_nanos: u64) {
        (self.start_unix_nanos, self.is_untimed_part) = (start_unix_nanos, start_unix_nanos == 0);
    }

    /// Adds a Jaeger or Zipkin tag. OpenTelemetry's exporters carry span fields in tags; those become fields again.
    pub(crate) fn tag(&mut self, key: &[u8], value: Value<'a>) {
        let Value::Text(text) = value else {
            return self.attribute(key, value);
        };
        match key {
            b"span.kind" => match kind_of(text) {
                Some(kind) if [SpanKind::Unspecified, kind].contains(&self.kind) => self.kind = kind,
                _ => self.attribute(key, value),
            },
            b"otel.status_code" => match status_of(text) {
                Some(_) if self.status == Status::Error => {}
                Some(status) => self.status = status,
                None => self.attribute(key, value),
            },
            b"otel.status_description" => self.status_message = text,
            b"w3c.tracestate" => self.trace_state = text,
            b"otel.scope.name" | b"otel.library.name" => self.scope_name = text,
            b"otel.scope.version" | b"otel.library.version" => self.scope_version = text,
            _ => self.attribute(key, value),
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        let has_status = self.status != Status::Unset || !self.status_message.is_empty();
        let parts = SpanParts {
            trace_id: self.trace_id.0,
            span_id: self.span_id.0,
            parent_span_id: self.parent_span_id.0,
            trace_state: self.trace_state,
            name: self.name,
            kind: self.kind as u8,
            start_unix_nanos: self.start_unix_nanos,
            duration_nanos: self.end_unix_nanos.wrapping_sub(self.start_unix_nanos).cast_signed(),
            status: if has_status { self.status as u8 + 1 } else { 0 },
            status_message: self.status_message,
            flags: self.flags,
            events: &self.events,
            links: &self.links,
            ..SpanParts::default()
        };
        write_span(out, &parts, |out| out.extend_from_slice(&self.attributes));
        if self.is_untimed_part {
            write_fixed64(out, span_field::END, 0);
        }
    }
}

/// A kind by its name in any letter case.
pub(crate) fn kind_of(text: &[u8]) -> Option<SpanKind> {
    let mut kinds = SpanKind::ALL.into_iter();
    kinds.find(|kind| text.eq_ignore_ascii_case(kind.word().as_bytes()))
}

/// `OK`, `ERROR` or `UNSET`; the Collector's Zipkin exporter writes them with protobuf's prefix.
pub(crate) fn status_of(text: &[u8]) -> Option<Status> {
    let text = text.strip_prefix(b"STATUS_CODE_").unwrap_or(text);
    let mut statuses = [Status::Unset, Status::Ok, Status::Error].into_iter();
    statuses.find(|status| text.eq_ignore_ascii_case(status.word().as_bytes()))
}

/// Accepts 16 bytes, or 8 bytes that are padded with leading zeros. Any other length yields the zero id, whose span
/// ingest rejects.
pub(crate) fn trace_id_of(bytes: &[u8]) -> TraceId {
    let mut id = TraceId::default();
    if matches!(bytes.len(), 8 | 16) {
        id.0[16 - bytes.len()..].copy_from_slice(bytes);
    }
    id
}

/// Any length but 8 yields the zero id.
pub(crate) fn span_id_of(bytes: &[u8]) -> SpanId {
    SpanId(bytes.try_into().unwrap_or_default())
}

/// A resource of one [`RequestBuilder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResourceId(usize);

/// An `ExportTraceServiceRequest` under construction.
#[derive(Debug, Default)]
pub struct RequestBuilder {
    resources: Groups<Groups<Vec<u8>>>,
    bytes: usize,
    bytes_max: usize,
    cut: BTreeMap<&'static str, u64>,
    scratch: Vec<u8>,
    has_valid: bool,
    /// The error of the first invalid span, and their number.
    invalid: Option<(Error, u64)>,
}

/// Values grouped by their encoded resource or scope.
#[derive(Debug, Default)]
struct Groups<T> {
    groups: Vec<(Vec<u8>, T)>,
    index: HashMap<Vec<u8>, usize>,
}

impl<T: Default> Groups<T> {
    /// Finds or adds a group, and adds the size of a new one to `bytes`.
    fn position(&mut self, owner: &[u8], bytes: &mut usize) -> usize {
        // Most requests have one resource with one scope, which needs no hashing.
        if self.groups.first().is_some_and(|(first, _)| first == owner) {
            return 0;
        }
        if let Some(at) = self.index.get(owner) {
            return *at;
        }
        if !self.groups.is_empty() {
            self.index.insert(owner.to_vec(), self.groups.len());
        }
        self.groups.push((owner.to_vec(), T::default()));
        *bytes += GROUP_BYTES + owner.len();
        self.groups.len() - 1
    }
}

impl RequestBuilder {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    /// Interns a resource: equal attributes yield the same id. A resource without spans is not written.
    pub fn resource<'a>(&mut self, attributes: impl IntoIterator<Item = Attribute<'a>>) -> Result<ResourceId> {
        self.scratch.clear();
        write_attributes(&mut self.scratch, 1, attributes);
        let at = self.resources.position(&self.scratch, &mut self.bytes);
        check_size(self.bytes, self.bytes_max).map(|()| ResourceId(at))
    }

    pub fn push(&mut self, resource: ResourceId, span: &Span<'_>) -> Result<()> {
        self.scratch.clear();
        write_text(&mut self.scratch, 1, span.scope_name);
        write_text(&mut self.scratch, 2, span.scope_version);
        let (_, scopes) = &mut self.resources.groups[resource.0];
        let at = scopes.position(&self.scratch, &mut self.bytes);
        self.scratch.clear();
        span.write(&mut self.scratch);
        write_bytes(&mut scopes.groups[at].1, 2, &self.scratch);
        self.bytes += field_len(self.scratch.len());
        check_size(self.bytes, self.bytes_max)
    }

    /// Counts a part of a span that is left out, by its metric label.
    pub fn count_truncation(&mut self, reason: &'static str) {
        *self.cut.entry(reason).or_default() += 1;
    }

    /// Takes the result of converting one span, so that an invalid one costs only itself.
    ///
    /// Errors: [`Error::TooLarge`], which concerns the whole request.
    pub(crate) fn skip_invalid(&mut self, converted: Result<()>) -> Result<()> {
        match converted {
            Ok(()) => self.has_valid = true,
            Err(error @ Error::TooLarge { .. }) => return Err(error),
            Err(error) => self.invalid.get_or_insert((error, 0)).1 += 1,
        }
        Ok(())
    }

    /// Errors: that of the first invalid span if none was valid, since the body is then probably in another format.
    pub(crate) fn finish_valid(mut self) -> Result<ConvertedRequest> {
        let skipped = match self.invalid.take() {
            Some((error, _)) if !self.has_valid => return Err(error),
            invalid => Vec::from_iter(invalid.map(|(_, count)| ("invalid_span", count))),
        };
        Ok(ConvertedRequest {
            skipped,
            ..self.finish()
        })
    }

    pub fn finish(self) -> ConvertedRequest {
        let mut request = Vec::with_capacity(self.bytes);
        let scope_len = |(scope, spans): &(Vec<u8>, Vec<u8>)| field_len(scope.len()) + spans.len();
        for (resource, Groups { groups: scopes, .. }) in self.resources.groups {
            if scopes.is_empty() {
                continue;
            }
            let scopes_len: usize = scopes.iter().map(scope_len).map(field_len).sum();
            write_bytes_head(&mut request, 1, field_len(resource.len()) + scopes_len);
            write_bytes(&mut request, 1, &resource);
            for scope in scopes {
                write_bytes_head(&mut request, 2, scope_len(&scope));
                write_bytes(&mut request, 1, &scope.0);
                request.extend_from_slice(&scope.1);
            }
        }
        ConvertedRequest {
            request,
            cut: self.cut.into_iter().collect(),
            skipped: Vec::new(),
        }
    }
}

/// Bytes of a length-delimited field whose number is below 16.
fn field_len(length: usize) -> usize {
    1 + varint_len(length as u64) + length
}

fn write_text(out: &mut Vec<u8>, number: u32, text: &[u8]) {
    if !text.is_empty() {
        write_bytes(out, number, text);
    }
}

fn write_attributes<'a>(out: &mut Vec<u8>, number: u32, attributes: impl IntoIterator<Item = Attribute<'a>>) {
    for attribute in attributes {
        write_attribute(out, number, attribute);
    }
}

pub(crate) fn write_attribute(out: &mut Vec<u8>, number: u32, (key, value): Attribute<'_>) {
    let value_len = match value {
        Value::Text(bytes) | Value::Bytes(bytes) => field_len(bytes.len()),
        Value::Bool(_) => 2,
        Value::Int(int) => 1 + varint_len(int.cast_unsigned()),
        Value::Double(_) => 9,
        Value::Any(message) => message.len(),
    };
    write_bytes_head(out, number, field_len(key.len()) + field_len(value_len));
    write_bytes(out, 1, key);
    write_bytes_head(out, 2, value_len);
    match value {
        Value::Text(text) => write_bytes(out, field::STRING, text),
        Value::Bytes(bytes) => write_bytes(out, field::BYTES, bytes),
        Value::Bool(flag) => write_varint_field(out, field::BOOL, flag.into()),
        Value::Int(int) => write_varint_field(out, field::INT, int.cast_unsigned()),
        Value::Double(double) => write_fixed64(out, field::DOUBLE, double.to_bits()),
        Value::Any(message) => out.extend_from_slice(message),
    }
}
