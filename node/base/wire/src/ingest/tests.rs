//! Tests acceptance, rejection, truncation and refusal with single-span requests.

mod limits;
mod live_traces;
mod pending;
mod protobuf;
mod stored;
mod texts;
mod times;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use proptest::prelude::*;
use prost::Message;

use model::table::TraceSize;
use test_spans::otlp::{request, span};

use super::*;
use crate::error::Kind;
use crate::synthetic::{self, pair, text};

fn one_shard(_: &TraceId) -> ShardId {
    ShardId(0)
}

fn body_of(spans: Vec<Span>) -> Vec<u8> {
    request(spans).encode_to_vec()
}

/// The spans decoded from the scan's sub-batches, in order.
fn stored(scan: Scan<'_>) -> Vec<Span> {
    let mut spans = Vec::new();
    for routed in scan.into_sub_batches(&TenantId::single(), BatchHash(7)) {
        for span in routed.sub_batch.contents().unwrap().spans() {
            spans.push(Span::decode(span.unwrap().span).unwrap());
        }
    }
    spans
}

/// Ingests one span; returns its stored form and the outcome.
fn ingest(span: Span, limits: &IngestLimits) -> (Option<Span>, Outcome) {
    let body = body_of(vec![span]);
    let scan = scan(&body, limits, one_shard).unwrap();
    let outcome = scan.outcome().clone();
    (stored(scan).pop(), outcome)
}

fn small_limits(oversize: Oversize) -> IngestLimits {
    IngestLimits {
        attributes_max: 3,
        events_max: 3,
        links_max: 3,
        key_bytes_max: 10,
        value_bytes_max: 10,
        oversize,
        ..IngestLimits::default()
    }
}
