//! Adds [`query::advice`] to responses.
//!
//! The header always has it. A body has it only where no client takes it for a fault: Go clients refuse an unknown field of a
//! search, and the `message` of a range stands for a partial answer.

use http::{HeaderName, HeaderValue};
use query::SearchPlan;
use serde_json::Value;

use super::answer::EncodedAnswer;
use super::partial::Audience;
use backend::querier::SearchAnswer;

const ADVICE_HEADER: HeaderName = HeaderName::from_static("x-vivace-advice");

pub(super) fn for_search(plan: &SearchPlan, answer: &SearchAnswer) -> Option<&'static str> {
    if !answer.traces.is_empty() {
        return None;
    }
    query::advice::for_empty_search(&query::parse(plan.text()).ok()?)
}

pub(super) fn add_header(encoded: &mut EncodedAnswer, advice: &str) {
    let value = HeaderValue::from_str(advice).ok();
    encoded.headers.extend(value.map(|value| (ADVICE_HEADER, value)));
}

/// Adds the header, and the field `message` to the JSON of a search without traces.
pub(super) fn add_to_search(encoded: &mut EncodedAnswer, advice: &str, audience: Audience) {
    add_header(encoded, advice);
    let accepts_new_fields = matches!(audience, Audience::Program | Audience::Page);
    if accepts_new_fields && let Ok(Value::Object(mut fields)) = serde_json::from_slice(&encoded.body) {
        fields.insert("message".to_owned(), advice.into());
        encoded.body = Value::Object(fields).to_string().into_bytes();
    }
}
