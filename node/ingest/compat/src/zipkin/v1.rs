//! Splits a v1 span into v2 spans.
//!
//! A v1 span holds the annotations of all services that used its span id. Its core annotations (`cs`, `sr`, …) indicate
//! which sides of a call or a message it contains. Each side becomes a span, and so does each further service that
//! recorded an annotation.

use std::collections::BTreeMap;

use super::{Endpoint, Span, Text};
use crate::Result;
use crate::otlp::{RequestBuilder, SpanKind};

#[derive(Debug, Default)]
pub(super) struct SpanV1<'a> {
    /// Ids, name, times and the debug flag.
    pub(super) base: Span<'a>,
    pub(super) annotations: Vec<Annotation<'a>>,
    pub(super) binary_annotations: Vec<BinaryAnnotation<'a>>,
}

#[derive(Debug, Default)]
pub(super) struct Annotation<'a> {
    pub(super) timestamp: u64,
    pub(super) value: Text<'a>,
    pub(super) endpoint: Option<Endpoint<'a>>,
}

#[derive(Debug, Default)]
pub(super) struct BinaryAnnotation<'a> {
    pub(super) key: Text<'a>,
    pub(super) value: Text<'a>,
    pub(super) endpoint: Option<Endpoint<'a>>,
}

/// Each side's kind, the annotations of its start and end, and the binary annotation with its remote address.
const SIDES: [(SpanKind, [&[u8]; 3]); 4] = [
    (SpanKind::Client, [b"cs", b"cr", b"sa"]),
    (SpanKind::Server, [b"sr", b"ss", b"ca"]),
    (SpanKind::Producer, [b"ms", b"ws", b"ma"]),
    (SpanKind::Consumer, [b"wr", b"mr", b"ma"]),
];

impl BinaryAnnotation<'_> {
    fn is_address(&self) -> bool {
        matches!(&*self.key, b"sa" | b"ca" | b"ma") && self.endpoint.is_some()
    }
}

impl SpanV1<'_> {
    pub(super) fn push_to(&self, builder: &mut RequestBuilder) -> Result<()> {
        let mut parts = Parts {
            source: self,
            spans: Vec::new(),
            by_service: BTreeMap::new(),
            used: Vec::new(),
        };
        for (kind, names) in SIDES {
            parts.add_side(kind, names);
        }
        let has_sides = !parts.spans.is_empty();
        for annotation in &self.annotations {
            if annotation.endpoint.is_none() || !parts.used.contains(&&*annotation.value) {
                let event = (annotation.timestamp, Text::Borrowed(&annotation.value));
                parts.span_of(annotation.endpoint.as_ref()).annotations.push(event);
            }
        }
        for tag in self.binary_annotations.iter().filter(|tag| !tag.is_address()) {
            let span = parts.span_of(tag.endpoint.as_ref());
            // An empty `lc` only carries the local endpoint.
            if *tag.key != *b"lc" || !tag.value.is_empty() {
                span.tags.push((Text::Borrowed(&tag.key), Text::Borrowed(&tag.value)));
            }
        }
        if !has_sides {
            parts.complete_without_sides();
        }
        parts.spans.iter().try_for_each(|span| span.push_to(builder))
    }

    /// The time and endpoint of a core annotation. Without an endpoint it counts as an ordinary annotation.
    fn core(&self, name: &[u8]) -> Option<(u64, &Endpoint<'_>)> {
        let mut named = self
            .annotations
            .iter()
            .rev()
            .filter(|annotation| *annotation.value == *name);
        named.find_map(|annotation| Some((annotation.timestamp, annotation.endpoint.as_ref()?)))
    }

    fn address(&self, key: &[u8]) -> Option<&Endpoint<'_>> {
        let mut named = self
            .binary_annotations
            .iter()
            .rev()
            .filter(|annotation| *annotation.key == *key);
        named.find_map(|annotation| annotation.endpoint.as_ref())
    }
}

/// The v2 spans of one v1 span.
struct Parts<'a> {
    source: &'a SpanV1<'a>,
    spans: Vec<Span<'a>>,
    /// The first span of each service.
    by_service: BTreeMap<&'a [u8], usize>,
    /// Core annotations that became a start or an end.
    used: Vec<&'a [u8]>,
}

impl<'a> Parts<'a> {
    fn blank(&self) -> Span<'a> {
        let base = &self.source.base;
        Span {
            trace_id: base.trace_id,
            id: base.id,
            parent_id: base.parent_id,
            name: Text::Borrowed(&base.name),
            debug: base.debug,
            ..Span::default()
        }
    }

    fn add_side(&mut self, kind: SpanKind, [start_name, end_name, address]: [&'static [u8]; 3]) {
        let (source, base) = (self.source, &self.source.base);
        let (start, end) = (source.core(start_name), source.core(end_name));
        // `ws` and `wr` also occur in calls; alone they do not indicate a message.
        let (start, marker) = match kind {
            SpanKind::Producer => (start, start),
            SpanKind::Consumer => (start.or(end), end),
            _ => (start, start.or(end)),
        };
        let Some((_, local)) = marker else { return };
        let (start, end) = (start.map(|(time, _)| time), end.map(|(time, _)| time));
        let mut span = self.blank();
        // The v1 span's own times are those of the side that started it, unless they cover a message from end to end.
        let is_first = self.spans.is_empty();
        let owns_times = is_first && (kind != SpanKind::Producer || source.core(b"mr").is_none());
        if owns_times && base.timestamp != 0 && (base.duration != 0 || start.and(end).is_none()) {
            (span.timestamp, span.duration) = (base.timestamp, base.duration);
            span.is_instant = base.is_instant;
        } else if let Some(start) = start {
            (span.timestamp, span.duration) = (start, end.unwrap_or(0).saturating_sub(start));
            span.is_instant = end.is_some();
        }
        if start.is_some() || end == span.timestamp.checked_add(span.duration) {
            self.used.extend([start_name, end_name]);
        }
        // A server that joins its client's span reports no times of its own.
        let has_joined = start.is_some() && (base.timestamp == 0 || (end.is_some() && base.duration == 0));
        span.shared = !is_first || (kind == SpanKind::Server && has_joined);
        span.remote = source.address(address).cloned().unwrap_or_default();
        // Finagle gives the client's socket the server's name.
        if kind == SpanKind::Server && span.remote.service_name == local.service_name {
            span.remote.service_name = Text::default();
        }
        (span.kind, span.local) = (Some(kind), local.clone());
        self.by_service.entry(&local.service_name).or_insert(self.spans.len());
        self.spans.push(span);
    }

    /// Finds or adds the span of an endpoint's service. Without an endpoint, returns the first span.
    fn span_of(&mut self, endpoint: Option<&'a Endpoint<'a>>) -> &mut Span<'a> {
        let next = if self.by_service.is_empty() {
            0
        } else {
            self.spans.len()
        };
        let at = endpoint.map_or(0, |endpoint| {
            *self.by_service.entry(&endpoint.service_name).or_insert(next)
        });
        if at == self.spans.len() {
            self.spans.push(self.blank());
        }
        if let Some(endpoint) = endpoint.filter(|_| at == next) {
            self.spans[at].local = endpoint.clone();
        }
        &mut self.spans[at]
    }

    fn complete_without_sides(&mut self) {
        let source = self.source;
        let first = self.span_of(None);
        (first.timestamp, first.duration) = (source.base.timestamp, source.base.duration);
        first.is_instant = source.base.is_instant;
        match (source.address(b"ca"), source.address(b"sa")) {
            (client, Some(server)) => self.span_of(client).remote = server.clone(),
            (Some(client), None) => (first.kind, first.remote) = (Some(SpanKind::Server), client.clone()),
            (None, None) => {}
        }
    }
}
