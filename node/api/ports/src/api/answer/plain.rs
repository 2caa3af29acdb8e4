//! Answers that are not Tempo's messages: text, any JSON, and pages for scrapers.

use http::HeaderMap;
use http::header::CONTENT_TYPE;

use super::EncodedAnswer;

/// A status page as JSON.
pub(crate) fn json_page(body: &serde_json::Value) -> EncodedAnswer {
    EncodedAnswer::json(body.to_string())
}

pub(crate) fn text(body: &str) -> EncodedAnswer {
    EncodedAnswer::new(body, "text/plain; charset=utf-8")
}

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

pub(crate) fn open_metrics(text: String) -> EncodedAnswer {
    EncodedAnswer::new(text, OPEN_METRICS)
}

/// Whether a response is a page for scrapers. Such pages have their own limits instead of `query.response_bytes_max`,
/// because a refused scrape loses every series.
pub(crate) fn is_open_metrics(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value == OPEN_METRICS)
}
