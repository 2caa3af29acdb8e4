//! Adds a hint about a query, such as [`query::advice`], to its response.

use http::{HeaderName, HeaderValue};

use crate::api::answer::EncodedAnswer;

const ADVICE_HEADER: HeaderName = HeaderName::from_static("x-vivace-advice");

pub(super) fn add_header(encoded: &mut EncodedAnswer, advice: &str) {
    let value = HeaderValue::from_str(advice).ok();
    encoded.headers.extend(value.map(|value| (ADVICE_HEADER, value)));
}
