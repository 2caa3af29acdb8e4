//! Generates traces, schedules their pieces, and encodes those that are due.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link, SpanKind};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span as OtlpSpan};
use rand::RngExt as _;

use crate::{Oracle, TENANTS};

/// Traces start in this many steps a second, however quickly they are sent.
pub(crate) const TRACES_PER_SECOND: usize = 16;
pub(crate) const SPANS_MAX: usize = 8;
/// A link leads at most this many traces back.
const LINK_REACH: usize = 64;

/// A trace's number, and a span's position in it.
pub(crate) type SpanRef = (usize, usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Version {
    /// Has a name and no end.
    Running,
    Finished,
    /// Has neither.
    Addition,
}

impl Version {
    pub(crate) const ALL: [Self; 3] = [Self::Running, Self::Finished, Self::Addition];

    /// The attribute that only this version has.
    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Running => "early",
            Self::Finished => "done",
            Self::Addition => "late",
        }
    }
}

/// One version of a span, which is sent as a whole.
pub(crate) type Piece = (SpanRef, Version);

#[derive(Debug)]
pub(crate) struct Trace {
    pub(crate) tenant: usize,
    pub(crate) id: [u8; 16],
    pub(crate) spans: Vec<Span>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Span {
    /// The attribute `k`, from 0 to 3.
    pub(crate) k: usize,
    pub(crate) parent: Option<usize>,
    pub(crate) link: Option<SpanRef>,
    /// The span is only ever sent in one request with the finished span before it, which has a link.
    pub(crate) is_witness: bool,
}

/// One export request.
#[derive(Debug, Clone)]
pub struct Batch {
    pub tenant: &'static str,
    pub request: ExportTraceServiceRequest,
    pub(crate) pieces: Vec<Piece>,
}

/// A number that is unique among all spans. It is the span's id and its attribute `u`.
pub(crate) fn number((trace, span): SpanRef) -> u64 {
    (trace * SPANS_MAX + span + 1) as u64
}

/// The attribute `order`, which the traces of one second share. It is long enough for the word index.
pub(crate) fn order_of(trace: usize) -> u64 {
    (4_711_000_000 + trace / TRACES_PER_SECOND) as u64
}

/// The spans that each span of a trace stands for, and the `tracestate` that says so.
pub(crate) fn sampling_of(trace: usize) -> (u64, &'static str) {
    [(2, "ot=th:8"), (4, "ot=th:c")]
        .get(trace % 7)
        .copied()
        .unwrap_or((1, ""))
}

/// All spans of a trace have one kind, so they are layers of each other: RPC inside HTTP, messages in a batch, a driver in an ORM.
pub(crate) fn kind_of(trace: usize) -> SpanKind {
    [
        SpanKind::Internal,
        SpanKind::Server,
        SpanKind::Consumer,
        SpanKind::Client,
    ][trace % 4]
}

impl Oracle {
    /// Begins a trace, and schedules its pieces.
    pub fn add_trace(&mut self, now_millis: u64) {
        let (trace, tenant, mut spans) = (self.traces.len(), self.below(2), Vec::<Span>::new());
        for at in 0..=self.below(SPANS_MAX) {
            let mut span = Span {
                k: self.below(4),
                parent: (at > 0).then(|| self.below(at)),
                ..Span::default()
            };
            if spans.last().is_some_and(|before| before.link.is_some()) {
                span.is_witness = true;
            } else {
                span.link = self.percent(20).then(|| self.link_target(tenant)).flatten();
                self.schedule_span((trace, at), tenant, now_millis);
            }
            spans.push(span);
        }
        let id = self.rng.random();
        self.traces.push(Trace { tenant, id, spans });
    }

    fn link_target(&mut self, tenant: usize) -> Option<SpanRef> {
        let back = 1 + self.below(LINK_REACH);
        let trace = self.traces.len().checked_sub(back)?;
        let span = self.below(self.traces[trace].spans.len());
        (self.traces[trace].tenant == tenant).then_some((trace, span))
    }

    fn schedule_span(&mut self, span: SpanRef, tenant: usize, now_millis: u64) {
        let versions = match self.below(100) {
            _ if tenant == 0 => &Version::ALL[1..2],
            0..65 => &Version::ALL[1..2],
            65..75 => &Version::ALL[..2],
            75..97 => &Version::ALL[..],
            _ => &Version::ALL[..1],
        };
        let mut previous = None;
        for version in versions {
            let is_resent = *version == Version::Finished && self.percent(if versions.len() > 1 { 50 } else { 10 });
            for copy in 0..=usize::from(is_resent) {
                let is_late = copy > 0 || self.percent(20);
                let delay = self
                    .rng
                    .random_range(0..=if is_late { self.late_millis_max } else { 100 });
                // A part often arrives with one of the copies, and is folded into that one alone.
                let at = previous
                    .filter(|_| copy == 0 && self.percent(50))
                    .unwrap_or(now_millis + delay);
                self.schedule.insert((at, (span, *version)));
                previous = Some(at);
            }
        }
    }

    /// The requests to send now, at most one for each tenant. The caller repeats each until it is acknowledged.
    pub fn due(&mut self, now_millis: u64) -> Vec<Batch> {
        let mut by_tenant = [Vec::new(), Vec::new()];
        while let Some((_, piece)) = self.schedule.first().copied().filter(|(at, _)| *at <= now_millis) {
            self.schedule.pop_first();
            let ((trace, span), version) = piece;
            let Trace { tenant, spans, .. } = &self.traces[trace];
            by_tenant[*tenant].push(piece);
            if version == Version::Finished && spans.get(span + 1).is_some_and(|next| next.is_witness) {
                by_tenant[*tenant].push(((trace, span + 1), version));
            }
        }
        self.sent.extend(by_tenant.iter().flatten());
        let batches = TENANTS
            .into_iter()
            .zip(by_tenant)
            .filter(|(_, pieces)| !pieces.is_empty());
        batches.map(|(tenant, pieces)| self.batch(tenant, pieces)).collect()
    }

    fn batch(&self, tenant: &'static str, pieces: Vec<Piece>) -> Batch {
        let scope = ScopeSpans {
            spans: pieces.iter().map(|piece| self.encode(*piece)).collect(),
            ..ScopeSpans::default()
        };
        let resource_spans = vec![ResourceSpans {
            scope_spans: vec![scope],
            ..ResourceSpans::default()
        }];
        let request = ExportTraceServiceRequest { resource_spans };
        Batch {
            tenant,
            request,
            pieces,
        }
    }

    /// The attributes of a piece.
    pub(crate) fn values(&self, (span, version): Piece) -> Vec<(&'static str, u64)> {
        let Span { k, is_witness, .. } = self.span(span);
        let common = [
            ("n", span.0 as u64),
            ("k", k as u64),
            ("u", number(span)),
            ("order", order_of(span.0)),
            (version.key(), 1),
        ];
        common.into_iter().chain(is_witness.then_some(("witness", 1))).collect()
    }

    fn encode(&self, piece @ (at @ (trace, _), version): Piece) -> OtlpSpan {
        let (span, id) = (self.span(at), |span| number(span).to_be_bytes().to_vec());
        let millis = self.second_of(trace) * 1000 + (100 + trace % TRACES_PER_SECOND * 40 + at.1) as u64;
        let attribute = |(key, value): (&str, u64)| KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue {
                value: Some(any_value::Value::IntValue(value.cast_signed())),
            }),
            ..KeyValue::default()
        };
        let link = |target: SpanRef| Link {
            trace_id: self.traces[target.0].id.to_vec(),
            span_id: id(target),
            ..Link::default()
        };
        let is_finished = version == Version::Finished;
        // Each span has both values of `side` and of `half`. Only its `k` decides which of them share an event.
        let event = |side: u64| Event {
            attributes: [("side", side), ("half", side ^ (span.k as u64 / 2))]
                .map(attribute)
                .into(),
            ..Event::default()
        };
        // A later value of the key overrides this one.
        let overridden = (at.1 % 2 == 0).then_some(("k", 2));
        OtlpSpan {
            trace_id: self.traces[trace].id.to_vec(),
            span_id: id(at),
            trace_state: sampling_of(trace).1.to_owned(),
            parent_span_id: span.parent.map(|parent| id((trace, parent))).unwrap_or_default(),
            name: if version == Version::Addition {
                String::new()
            } else {
                format!("trace {trace}")
            },
            kind: kind_of(trace).into(),
            start_time_unix_nano: millis * 1_000_000,
            end_time_unix_nano: if is_finished { (millis + 20) * 1_000_000 } else { 0 },
            attributes: overridden
                .into_iter()
                .chain(self.values(piece))
                .map(attribute)
                .collect(),
            events: (0..2).filter(|_| is_finished).map(event).collect(),
            links: span.link.filter(|_| is_finished).map(link).into_iter().collect(),
            ..OtlpSpan::default()
        }
    }

    pub(crate) fn span(&self, (trace, span): SpanRef) -> Span {
        self.traces[trace].spans[span]
    }

    /// The second within which all spans of a trace lie.
    pub(crate) fn second_of(&self, trace: usize) -> u64 {
        self.first_unix_seconds + (trace / TRACES_PER_SECOND) as u64
    }
}
