//! The summary of a trace that the search page of Jaeger's UI shows.

use std::collections::{BTreeMap, HashSet};

use model::TraceId;
use model::proto::{write_bytes, write_fixed64, write_varint_field};
use model::versioned::write_message;
use serde_json::json;

use crate::otlp::{Status, trace_id_of};
use crate::plan::to_bytes;
use crate::{Result, stored};

#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) trace_id: TraceId,
    root_service: String,
    root_operation: String,
    start_unix_nanos: u64,
    end_unix_nanos: u64,
    total: Counts,
    /// Spans whose parent is not in the trace.
    orphans: u64,
    services: BTreeMap<String, Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    spans: u64,
    errors: u64,
}

impl Summary {
    pub(super) fn of(trace: &[u8]) -> Result<Self> {
        let trace = stored::decode(trace)?;
        let spans = stored::spans(&trace);
        // The earliest span stands in for a root that has not arrived.
        let Some(root) = spans
            .iter()
            .min_by_key(|stored_span| (stored_span.has_parent(), stored_span.span.start_time_unix_nano))
        else {
            return Ok(Self::default());
        };
        let mut summary = Self {
            trace_id: trace_id_of(&root.span.trace_id),
            root_service: root.service.to_owned(),
            root_operation: root.span.name.clone(),
            start_unix_nanos: u64::MAX,
            ..Self::default()
        };
        let ids: HashSet<_> = spans.iter().map(|stored_span| &stored_span.span.span_id).collect();
        for group in spans.chunk_by(|stored_span, other| stored_span.resource_index == other.resource_index) {
            let service = summary.services.entry(group[0].service.to_owned()).or_default();
            for counts in [service, &mut summary.total] {
                counts.spans += group.len() as u64;
                counts.errors += group
                    .iter()
                    .filter(|stored_span| stored_span.status().0 == Status::Error)
                    .count() as u64;
            }
        }
        for stored_span in &spans {
            summary.start_unix_nanos = summary.start_unix_nanos.min(stored_span.span.start_time_unix_nano);
            let end = stored_span.span.start_time_unix_nano + stored_span.duration_nanos();
            summary.end_unix_nanos = summary.end_unix_nanos.max(end);
            summary.orphans += u64::from(stored_span.has_parent() && !ids.contains(&stored_span.span.parent_span_id));
        }
        Ok(summary)
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        let services = self.services.iter();
        let services =
            services.map(|(name, of)| json!({"name": name, "spanCount": of.spans, "errorSpanCount": of.errors}));
        to_bytes(&json!({
            "traceId": self.trace_id.to_string(),
            "rootServiceName": self.root_service,
            "rootOperationName": self.root_operation,
            "minStartTimeUnixNano": self.start_unix_nanos.to_string(),
            "maxEndTimeUnixNano": self.end_unix_nanos.to_string(),
            "spanCount": self.total.spans,
            "errorSpanCount": self.total.errors,
            "orphanSpanCount": self.orphans,
            "services": Vec::from_iter(services),
        }))
    }

    /// A `FindTraceSummariesResponse`. `api_v3` writes the trace id in hexadecimal, `storage.v2` as bytes.
    pub(super) fn to_protobuf(&self, trace_id: &[u8]) -> Vec<u8> {
        let mut response = Vec::new();
        write_message(&mut response, 1, |out| {
            write_bytes(out, 1, trace_id);
            write_bytes(out, 2, self.root_service.as_bytes());
            write_bytes(out, 3, self.root_operation.as_bytes());
            write_fixed64(out, 4, self.start_unix_nanos);
            write_fixed64(out, 5, self.end_unix_nanos);
            write_varint_field(out, 6, self.total.spans);
            write_varint_field(out, 7, self.total.errors);
            write_varint_field(out, 8, self.orphans);
            for (name, counts) in &self.services {
                write_message(out, 9, |out| {
                    write_bytes(out, 1, name.as_bytes());
                    write_varint_field(out, 2, counts.spans);
                    write_varint_field(out, 3, counts.errors);
                });
            }
        });
        response
    }
}
