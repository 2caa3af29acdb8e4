//! The node's reports about itself: logs, Prometheus metrics, notices at `/status` and ingest statistics.
//!
//! Metrics that are computed from the clients' spans are in [`crate::span_metrics`].

pub mod ingest_stats;
pub mod logging;
pub mod metrics;
pub mod notice;
pub mod refusals;

/// An error with its causes on one line, truncated because cloud providers return whole pages of XML.
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        cause = inner.source();
    }
    let line: Vec<_> = text.split_whitespace().collect();
    line.join(" ").chars().take(600).collect()
}

/// An HTTP client's error with its causes, without the URL: a query string may hold a key.
pub(crate) fn request_error(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return "no answer in time".to_owned();
    }
    format!("{:#}", anyhow::Error::new(error.without_url()))
}
