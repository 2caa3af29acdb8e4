//! The record of an incident, as it is stored and as `/api/incidents` returns it. Instants are unix seconds.

use comparison::changes::{Cause, Chart, Incident};
use model::TenantId;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;
use wire::tempopb::Trace;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::trace::v1::status::StatusCode;
use wire::tempopb::trace::v1::{ResourceSpans, Span};

const CHART_STEPS_MAX: usize = 180;
const EXAMPLE_SPANS_MAX: usize = 25;
const NAME_CHARS_MAX: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    /// The start, a hyphen and a hash.
    pub id: String,
    pub start: u64,
    /// `None` while it is open.
    pub end: Option<u64>,
    pub cause: Cause,
    pub impact: Impact,
    pub chart: Chart,
    pub examples: Vec<Example>,
}

/// The requests to the affected operations, from the start to the end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Impact {
    pub requests: u64,
    pub affected: u64,
}

/// The outline of a trace, which stays when thinning deletes the trace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Example {
    pub trace_id: String,
    /// False for a trace of the baseline.
    pub is_affected: bool,
    pub span_count: usize,
    /// The failed and the longest spans, by their start.
    pub spans: Vec<ExampleSpan>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExampleSpan {
    pub service: String,
    pub name: String,
    /// After the start of the trace.
    pub offset_micros: u64,
    pub duration_micros: u64,
    pub is_error: bool,
}

impl Record {
    /// Depends only on the parts of a cause that [`Cause::scrub`] keeps.
    pub(crate) fn id_of(tenant: &TenantId, cause: &Cause) -> String {
        let identity = [
            tenant.as_str(),
            &cause.environment,
            &cause.namespace,
            &cause.service,
            cause.kind.word(),
        ];
        format!(
            "{}-{:08x}",
            cause.since,
            XxHash3_64::oneshot(identity.join("\0").as_bytes()) as u32
        )
    }

    pub(crate) fn update(&mut self, incident: &Incident) {
        let chart = &incident.chart;
        self.start = incident.cause.since;
        self.end = (!incident.is_open).then(|| incident.seen.max(self.start));
        self.cause.clone_from(&incident.cause);
        self.cause.until = self.end;
        self.chart = chart.coarsened(CHART_STEPS_MAX);
        let first = self.start.saturating_sub(chart.start) / 60;
        let end = incident.seen.saturating_sub(chart.start).div_ceil(60);
        let total = |minutes: &[u64]| minutes.iter().take(end as usize).skip(first as usize).sum();
        self.impact = Impact {
            requests: total(&chart.requests),
            affected: total(&chart.affected),
        };
    }

    pub(crate) fn close(&mut self, now: u64) {
        self.end = self.end.or(Some(now.max(self.start)));
        self.cause.until = self.end;
    }

    pub(crate) fn scrub(&mut self) {
        self.cause.scrub();
        self.examples.clear();
    }
}

impl Example {
    /// `None` if the encoded trace has no spans.
    pub(crate) fn of(trace_id: &str, is_affected: bool, encoded: &[u8]) -> Option<Self> {
        let trace = Trace::decode(encoded).ok()?;
        let start = trace
            .resource_spans
            .iter()
            .flat_map(spans_of)
            .map(|span| span.start_time_unix_nano)
            .min()?;
        let clipped = |text: &str| text.chars().take(NAME_CHARS_MAX).collect();
        let mut spans = Vec::new();
        for batch in &trace.resource_spans {
            let service = service_of(batch).unwrap_or_default();
            spans.extend(spans_of(batch).map(|span| {
                ExampleSpan {
                    service: clipped(service),
                    name: clipped(&span.name),
                    offset_micros: (span.start_time_unix_nano - start) / 1_000,
                    duration_micros: span.end_time_unix_nano.saturating_sub(span.start_time_unix_nano) / 1_000,
                    is_error: span
                        .status
                        .as_ref()
                        .is_some_and(|status| status.code == StatusCode::Error as i32),
                }
            }));
        }
        let span_count = spans.len();
        spans.sort_by_key(|span| std::cmp::Reverse((span.is_error, span.duration_micros)));
        spans.truncate(EXAMPLE_SPANS_MAX);
        spans.sort_by_key(|span| span.offset_micros);
        Some(Self {
            trace_id: trace_id.to_owned(),
            is_affected,
            span_count,
            spans,
        })
    }
}

fn spans_of(batch: &ResourceSpans) -> impl Iterator<Item = &Span> {
    batch.scope_spans.iter().flat_map(|scope| &scope.spans)
}

fn service_of(batch: &ResourceSpans) -> Option<&str> {
    let attribute = batch
        .resource
        .as_ref()?
        .attributes
        .iter()
        .find(|pair| pair.key == "service.name")?;
    match attribute.value.as_ref()?.value.as_ref()? {
        Value::StringValue(name) => Some(name),
        _ => None,
    }
}
