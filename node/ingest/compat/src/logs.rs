//! OTLP log records that are events or exceptions of a span become additions to that span (`model::parts`).
//!
//! ```text
//! LogRecord {trace id, span id, event name, attributes, body} ─► Span {trace id, span id, start, one Event}
//! ```
//! Every other record is dropped and counted. A log request has the outer structure of a trace request, so
//! [`otlp::walk`] reads it. Attributes are copied unread; `wire::ingest` validates them.

use std::collections::BTreeMap;

use model::otlp::{self, Fault, Owner, Visit, span_field};
use model::proto::{Fields, Malformed, write_bytes, write_fixed64, write_varint_field};
use model::value::field;

use crate::otlp::{Value, write_attribute};
use crate::{ConvertedRequest, Result, check_size};

/// `LogRecord.attributes` and `Event.attributes`
const RECORD_ATTRIBUTES: u32 = 6;
const EVENT_ATTRIBUTES: u32 = 3;
/// The bits of `LogRecord.flags` that hold W3C's trace flags, and the one for a sampled trace.
const TRACE_FLAGS: u32 = 0xff;
const SAMPLED: u32 = 1;

/// Converts an `ExportLogsServiceRequest`. [`ConvertedRequest::skipped`] counts the dropped records. A record without any time gets
/// `now_unix_nanos`.
pub fn from_protobuf(body: &[u8], bytes_max: usize, now_unix_nanos: u64) -> Result<ConvertedRequest> {
    let mut converter = Converter {
        bytes_max,
        now_unix_nanos,
        ..Converter::default()
    };
    let walked = otlp::walk(body, &mut converter);
    check_size(converter.len(), bytes_max)?;
    walked.map_err(|(_, error)| error)?;
    Ok(ConvertedRequest {
        request: converter.request,
        cut: Vec::new(),
        skipped: converter.dropped.into_iter().collect(),
    })
}

/// The finished messages of each level of the request, whose enclosing message has not ended yet.
#[derive(Default)]
struct Converter {
    spans: Vec<u8>,
    scopes: Vec<u8>,
    request: Vec<u8>,
    bytes_max: usize,
    now_unix_nanos: u64,
    dropped: BTreeMap<&'static str, u64>,
}

impl Converter {
    fn len(&self) -> usize {
        self.spans.len() + self.scopes.len() + self.request.len()
    }
}

impl<'a> Visit<'a> for Converter {
    fn span(&mut self, message: &'a [u8]) -> Result<(), Fault<'a>> {
        let record = Record::read(message).map_err(|error| (message, error))?;
        match record.event_name() {
            Ok(name) => write_bytes(&mut self.spans, 2, &record.to_addition(name, self.now_unix_nanos)),
            Err(reason) => *self.dropped.entry(reason).or_default() += 1,
        }
        match self.len() > self.bytes_max {
            true => Err((message, Malformed::TooMany)),
            false => Ok(()),
        }
    }

    fn scope_ends(&mut self, scope: Owner<'a>, _: &'a [u8]) -> Result<(), Fault<'a>> {
        enclose(&mut self.spans, &scope, 2, &mut self.scopes);
        Ok(())
    }

    fn resource_ends(&mut self, resource: Owner<'a>, _: &'a [u8]) -> Result<(), Fault<'a>> {
        enclose(&mut self.scopes, &resource, 1, &mut self.request);
        Ok(())
    }
}

/// Moves `members`, if there are any, and their owner into field `number` of `out`.
fn enclose(members: &mut Vec<u8>, owner: &Owner<'_>, number: u32, out: &mut Vec<u8>) {
    if members.is_empty() {
        return;
    }
    if let Some(message) = &owner.message {
        write_bytes(members, 1, message);
    }
    write_bytes(out, number, members);
    members.clear();
}

#[derive(Default)]
struct Record<'a> {
    trace_id: &'a [u8],
    span_id: &'a [u8],
    flags: u32,
    unix_nanos: u64,
    observed_unix_nanos: u64,
    name: &'a [u8],
    /// The attribute `event.name`, which SDKs sent before OTLP had the field.
    former_name: &'a [u8],
    is_exception: bool,
    severity: &'a [u8],
    /// An `AnyValue` message.
    body: &'a [u8],
    dropped_attributes: u64,
    message: &'a [u8],
}

impl<'a> Record<'a> {
    fn read(message: &'a [u8]) -> Result<Self, Malformed> {
        let mut record = Self {
            message,
            ..Self::default()
        };
        let mut fields = Fields::new(message);
        while let Some(entry) = fields.next_field()? {
            match entry.number {
                1 => record.unix_nanos = entry.fixed64()?,
                3 => record.severity = entry.bytes()?,
                5 => record.body = entry.bytes()?,
                RECORD_ATTRIBUTES => record.note(entry.bytes()?)?,
                7 => record.dropped_attributes = entry.varint()?,
                8 => record.flags = entry.fixed32()?,
                9 => record.trace_id = entry.bytes()?,
                10 => record.span_id = entry.bytes()?,
                11 => record.observed_unix_nanos = entry.fixed64()?,
                12 => record.name = entry.bytes()?,
                _ => {}
            }
        }
        Ok(record)
    }

    fn note(&mut self, attribute: &'a [u8]) -> Result<(), Malformed> {
        let pair = otlp::read_key_value(attribute)?;
        match pair.key {
            b"exception.type" | b"exception.message" | b"exception.stacktrace" => self.is_exception = true,
            b"event.name" => {
                let text = Fields::new(pair.value).next_field()?;
                if let Some(text) = text.filter(|entry| entry.number == field::STRING) {
                    self.former_name = text.bytes()?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The name of the span's event, or the metric label of the reason why the record is dropped.
    fn event_name(&self) -> Result<&'a [u8], &'static str> {
        let is_id = |id: &[u8], bytes| id.len() == bytes && id.iter().any(|byte| *byte != 0);
        if !is_id(self.trace_id, 16) || !is_id(self.span_id, 8) {
            return Err("no_span");
        }
        let of_exception: &[u8] = if self.is_exception { b"exception" } else { b"" };
        let mut names = [self.name, self.former_name, of_exception].into_iter();
        let name = names.find(|name| !name.is_empty()).ok_or("no_event")?;
        // Flags of 0 are also those of a sender that sets none.
        if self.flags & TRACE_FLAGS != 0 && self.flags & SAMPLED == 0 {
            return Err("not_sampled");
        }
        Ok(name)
    }

    /// A `Span` message without a name and an end.
    fn to_addition(&self, name: &[u8], now_unix_nanos: u64) -> Vec<u8> {
        let unix_nanos = match (self.unix_nanos, self.observed_unix_nanos) {
            (0, 0) => now_unix_nanos,
            (0, time) | (time, _) => time,
        };
        let mut event = Vec::with_capacity(self.message.len() + 64);
        write_fixed64(&mut event, 1, unix_nanos);
        write_bytes(&mut event, 2, name);
        let mut fields = Fields::new(self.message);
        while let Ok(Some(entry)) = fields.next_field() {
            if let (RECORD_ATTRIBUTES, Ok(attribute)) = (entry.number, entry.bytes()) {
                write_bytes(&mut event, EVENT_ATTRIBUTES, attribute);
            }
        }
        for attribute in [
            (&b"log.record.body"[..], Value::Any(self.body)),
            (b"log.record.severity", Value::Text(self.severity)),
        ] {
            if !matches!(attribute.1, Value::Any([]) | Value::Text([])) {
                write_attribute(&mut event, EVENT_ATTRIBUTES, attribute);
            }
        }
        if self.dropped_attributes > 0 {
            write_varint_field(&mut event, 4, self.dropped_attributes.min(u32::MAX.into()));
        }
        let mut span = Vec::with_capacity(event.len() + 48);
        write_bytes(&mut span, span_field::TRACE_ID, self.trace_id);
        write_bytes(&mut span, span_field::SPAN_ID, self.span_id);
        write_fixed64(&mut span, span_field::START, unix_nanos);
        write_bytes(&mut span, span_field::EVENTS, &event);
        span
    }
}
