//! Builds export requests span by span, for traffic whose times and totals are known.

use std::ops::Range;

use model::otlp::{SpanParts, span_field, write_span};
use model::proto::write_bytes;
use model::{Value, value};

use crate::piece::mix;
use crate::recorder::Kind;
use crate::template::Templates;

/// `SpanParts::status`
pub(crate) const ERROR: u8 = 3;

/// A trace id and a span id.
pub(crate) type Id = ([u8; 16], [u8; 8]);

#[derive(Clone)]
pub(crate) struct Span {
    pub(crate) id: Id,
    parent: [u8; 8],
    pub(crate) service: &'static str,
    pub(crate) version: Option<&'static str>,
    /// The name of the instrumentation scope.
    scope: Option<&'static str>,
    name: &'static str,
    kind: u8,
    /// Nanoseconds after the start of the traffic.
    pub(crate) times: Range<u64>,
    pub(crate) status: u8,
    /// Attributes, events and links, as fields of `Span`.
    pub(crate) fields: Vec<u8>,
}

impl Span {
    pub(crate) fn new(id: Id, service: &'static str, name: &'static str, kind: Kind, times: Range<u64>) -> Self {
        Self {
            id,
            parent: [0; 8],
            service,
            version: None,
            scope: None,
            name,
            kind: kind as u8,
            times,
            status: 0,
            fields: Vec::new(),
        }
    }

    /// `number` tells the children of one span apart.
    pub(crate) fn child(&self, number: u64, name: &'static str, kind: Kind, times: Range<u64>) -> Self {
        let own = mix(u64::from_be_bytes(self.id.1) ^ (number + 1)).to_be_bytes();
        Self {
            parent: self.id.1,
            version: self.version,
            ..Self::new((self.id.0, own), self.service, name, kind, times)
        }
    }

    pub(crate) fn with(mut self, key: &str, value: Value) -> Self {
        let pair = value::key_value(key.as_bytes(), &value);
        write_bytes(&mut self.fields, span_field::ATTRIBUTES, &pair);
        self
    }

    pub(crate) fn recorded_by(self, scope: &'static str) -> Self {
        Self {
            scope: Some(scope),
            ..self
        }
    }

    pub(crate) fn in_service(self, service: &'static str) -> Self {
        Self { service, ..self }
    }

    pub(crate) fn failed_if(self, has_failed: bool) -> Self {
        Self {
            status: if has_failed { ERROR } else { 0 },
            ..self
        }
    }

    pub(crate) fn on_queue(self, queue: &str) -> Self {
        self.with("messaging.system", text("kafka"))
            .with("messaging.destination.name", text(queue))
    }

    pub(crate) fn linked(mut self, (trace, span): Id) -> Self {
        let mut link = Vec::new();
        write_bytes(&mut link, 1, &trace);
        write_bytes(&mut link, 2, &span);
        write_bytes(&mut self.fields, span_field::LINKS, &link);
        self
    }
}

pub(crate) fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}

/// An export request under construction.
pub(crate) struct Request {
    salt: u64,
    pub(crate) start_unix_nanos: u64,
    sent: Range<u64>,
    bytes: Vec<u8>,
    spans: u32,
}

impl Request {
    /// A request for the spans that are sent within `sent`, in nanoseconds after `start_unix_nanos`.
    pub(crate) fn new(seed: u64, start_unix_nanos: u64, sent: Range<u64>) -> Self {
        Self {
            salt: mix(seed ^ mix(start_unix_nanos)),
            start_unix_nanos,
            sent,
            bytes: Vec::new(),
            spans: 0,
        }
    }

    /// `None` if the request has no span.
    pub(crate) fn finish(self) -> Option<Templates> {
        (self.spans > 0).then(|| Templates::of_request(&self.bytes, self.spans, self.start_unix_nanos))
    }

    /// The numbers of the workflows that begin every `interval` and, lasting `length`, may send within the request's time.
    pub(crate) fn begun(&self, interval: u64, length: u64) -> Range<u64> {
        self.sent.start.saturating_sub(length) / interval..self.sent.end.div_ceil(interval)
    }

    pub(crate) fn id(&self, workflow: &str, number: u64) -> Id {
        let high = workflow
            .bytes()
            .fold(mix(self.salt ^ number), |hash, byte| mix(hash ^ u64::from(byte)));
        let trace = u128::from(high) << 64 | u128::from(mix(high));
        (trace.to_be_bytes(), mix(!high).to_be_bytes())
    }

    pub(crate) fn push(&mut self, span: &Span) {
        self.write(span, span.times.end, self.start_unix_nanos + span.times.end);
    }

    /// Adds the span without its end, if `sent` is within the request's time.
    pub(crate) fn push_part(&mut self, span: &Span, sent: u64) {
        self.write(span, sent, 0);
    }

    fn write(&mut self, span: &Span, sent: u64, end_unix_nanos: u64) {
        if !self.sent.contains(&sent) {
            return;
        }
        let start_unix_nanos = self.start_unix_nanos + span.times.start;
        let parts = SpanParts {
            trace_id: span.id.0,
            span_id: span.id.1,
            parent_span_id: span.parent,
            name: span.name.as_bytes(),
            kind: span.kind,
            start_unix_nanos,
            duration_nanos: end_unix_nanos.wrapping_sub(start_unix_nanos).cast_signed(),
            status: span.status,
            ..SpanParts::default()
        };
        let [mut message, mut scope, mut resource, mut both] = [const { Vec::new() }; 4];
        write_span(&mut message, &parts, |out| out.extend_from_slice(&span.fields));
        if let Some(name) = span.scope {
            let mut named = Vec::new();
            write_bytes(&mut named, 1, name.as_bytes());
            write_bytes(&mut scope, 1, &named);
        }
        write_bytes(&mut scope, 2, &message);
        write_bytes(
            &mut resource,
            1,
            &value::key_value(b"service.name", &text(span.service)),
        );
        if let Some(version) = span.version {
            write_bytes(&mut resource, 1, &value::key_value(b"service.version", &text(version)));
        }
        write_bytes(&mut both, 1, &resource);
        write_bytes(&mut both, 2, &scope);
        write_bytes(&mut self.bytes, 1, &both);
        self.spans += 1;
    }
}
