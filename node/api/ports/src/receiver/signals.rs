//! Rejects OTLP metrics, and logs unless [`super::logs`] takes them. SDKs that are given only an address export them too, and log the error every minute,
//! so the error explains how to turn these exporters off.

use super::{ApiError, Kind};

/// The error for this HTTP or gRPC path; `None` if it is for neither metrics nor logs.
pub(super) fn refusal(path: &str) -> Option<ApiError> {
    let is = |signal: &str, service: &str| {
        let call = path.strip_prefix("/opentelemetry.proto.collector.");
        path == signal || call.is_some_and(|call| call.starts_with(service))
    };
    let signal = if is("/v1/metrics", "metrics.") {
        "metrics"
    } else if is("/v1/logs", "logs.") {
        "logs"
    } else {
        return None;
    };
    let or_else = match signal {
        "logs" => ", or set receivers.log_events on the node to add events and exceptions to their spans",
        _ => "",
    };
    let message = format!(
        "no {signal} are accepted here, only traces: set OTEL_METRICS_EXPORTER=none and OTEL_LOGS_EXPORTER=none in the \
         environment of the sending program{or_else}"
    );
    let kind = if path.starts_with("/v1/") {
        Kind::NotFound
    } else {
        Kind::UnknownEncoding
    };
    Some(ApiError::new(kind, message))
}
