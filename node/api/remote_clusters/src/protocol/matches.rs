//! The records of a search's reply: each trace is followed by its spansets, and each spanset by its spans.

use model::SpanId;
use query::answer::{Root, ServiceStats, SpanMatch, SpansetMatch, TraceMatch};

use super::Flaw;
use super::question::trace_id;
use super::records::{Kind, Writer};
use super::value::{Attribute, attributes, read_attributes};

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Match {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(fixed64, tag = "2")]
    start_unix_nanos: u64,
    #[prost(uint64, tag = "3")]
    duration_nanos: u64,
    /// Absent if the trace has no root here.
    #[prost(string, optional, tag = "4")]
    root_name: Option<String>,
    #[prost(string, tag = "5")]
    root_service: String,
    #[prost(message, repeated, tag = "6")]
    services: Vec<Service>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Service {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint32, tag = "2")]
    spans: u32,
    #[prost(uint32, tag = "3")]
    errors: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Spanset {
    #[prost(uint32, tag = "1")]
    matched: u32,
    #[prost(message, repeated, tag = "2")]
    attributes: Vec<Attribute>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Span {
    /// The id's bytes, as a big-endian number.
    #[prost(fixed64, tag = "1")]
    id: u64,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(fixed64, tag = "3")]
    start_unix_nanos: u64,
    #[prost(uint64, tag = "4")]
    duration_nanos: u64,
    #[prost(message, repeated, tag = "5")]
    attributes: Vec<Attribute>,
}

pub(super) fn write(found: &TraceMatch, out: &mut Writer) {
    let services = found.services.iter().map(|(name, stats)| Service {
        name: name.clone(),
        spans: stats.span_count,
        errors: stats.error_count,
    });
    let trace = Match {
        trace_id: found.trace_id.0.to_vec(),
        start_unix_nanos: found.start_unix_nanos,
        duration_nanos: found.duration_nanos,
        root_name: found.root.as_ref().map(|root| root.name.clone()),
        root_service: found.root.as_ref().map(|root| root.service.clone()).unwrap_or_default(),
        services: services.collect(),
    };
    out.message(Kind::Match, &trace);
    for set in &found.spansets {
        let spanset = Spanset {
            matched: set.matched,
            attributes: attributes(&set.attributes),
        };
        out.message(Kind::Spanset, &spanset);
        for span in &set.spans {
            let span = Span {
                id: u64::from_be_bytes(span.span_id.0),
                name: span.name.clone(),
                start_unix_nanos: span.start_unix_nanos,
                duration_nanos: span.duration_nanos,
                attributes: attributes(&span.attributes),
            };
            out.message(Kind::Span, &span);
        }
    }
}

impl Match {
    pub(super) fn add_to(self, matches: &mut Vec<TraceMatch>) -> Result<(), Flaw> {
        let services = self.services.into_iter().map(|service| {
            let stats = ServiceStats {
                span_count: service.spans,
                error_count: service.errors,
            };
            (service.name, stats)
        });
        matches.push(TraceMatch {
            trace_id: trace_id(&self.trace_id).ok_or(Flaw::Invalid("trace id"))?,
            start_unix_nanos: self.start_unix_nanos,
            duration_nanos: self.duration_nanos,
            root: self.root_name.map(|name| Root {
                service: self.root_service,
                name,
            }),
            spansets: Vec::new(),
            services: services.collect(),
        });
        Ok(())
    }
}

impl Spanset {
    pub(super) fn add_to(self, matches: &mut [TraceMatch]) -> Result<(), Flaw> {
        let trace = matches.last_mut().ok_or(Flaw::Invalid("spanset"))?;
        trace.spansets.push(SpansetMatch {
            matched: self.matched,
            spans: Vec::new(),
            attributes: read_attributes(self.attributes)?,
        });
        Ok(())
    }
}

impl Span {
    pub(super) fn add_to(self, matches: &mut [TraceMatch]) -> Result<(), Flaw> {
        let set = matches.last_mut().and_then(|trace| trace.spansets.last_mut());
        set.ok_or(Flaw::Invalid("span"))?.spans.push(SpanMatch {
            span_id: SpanId(self.id.to_be_bytes()),
            name: self.name,
            start_unix_nanos: self.start_unix_nanos,
            duration_nanos: self.duration_nanos,
            attributes: read_attributes(self.attributes)?,
        });
        Ok(())
    }
}
