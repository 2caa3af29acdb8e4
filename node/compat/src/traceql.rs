//! Builders of the TraceQL that Zipkin and Jaeger searches are translated to.
//!
//! A caller's text enters a query only through [`string`] or a [`Field`], whose printers in `query` escape it.

use model::Scope;
use query::field::{Field, Intrinsic};
use query::value::Static;

use crate::otlp::status_of;
use crate::{Error, Result};

pub(crate) fn service() -> Field {
    Field::attribute(Some(Scope::Resource), "service.name")
}

pub(crate) fn span_name() -> Field {
    Field::intrinsic(Intrinsic::Name)
}

/// A string literal.
pub(crate) fn string(text: &str) -> Static {
    Static::Str(text.into())
}

/// The filter for spans that meet all conditions.
pub(crate) fn all(conditions: impl IntoIterator<Item = String>) -> String {
    format!("{{ {} }}", Vec::from_iter(conditions).join(" && "))
}

pub(crate) fn any(conditions: impl IntoIterator<Item = String>) -> String {
    format!("({})", Vec::from_iter(conditions).join(" || "))
}

pub(crate) fn check_tag_count(count: usize, count_max: usize) -> Result<()> {
    match count > count_max {
        true => Err(Error::Malformed(format!("a search may name at most {count_max} tags"))),
        false => Ok(()),
    }
}

pub(crate) fn durations(min_nanos: Option<u64>, max_nanos: Option<u64>) -> Result<Vec<String>> {
    if min_nanos.zip(max_nanos).is_some_and(|(min, max)| max < min) {
        return Err(Error::malformed("'maxDuration' should be greater than 'minDuration'"));
    }
    let bound = |(operator, nanos): (&str, Option<u64>)| {
        let duration = Static::Duration(nanos?.try_into().unwrap_or(i64::MAX));
        Some(format!("duration {operator} {duration}"))
    };
    Ok([(">=", min_nanos), ("<=", max_nanos)]
        .into_iter()
        .filter_map(bound)
        .collect())
}

/// The condition for a tag: the span field that the tag stands for, or an attribute in any of the scopes. Jaeger and
/// Zipkin compare text, so `200` matches the string and the number.
pub(crate) fn tag(scopes: &[Scope], key: &str, value: &str) -> String {
    let text = string(value);
    match (key, status_of(value.as_bytes())) {
        ("otel.status_code", Some(status)) => return format!("status = {}", status.word()),
        ("otel.status_description", _) => return format!("statusMessage = {text}"),
        ("otel.scope.name" | "otel.library.name", _) => return format!("instrumentation:name = {text}"),
        ("otel.scope.version" | "otel.library.version", _) => return format!("instrumentation:version = {text}"),
        _ => {}
    }
    let float = value.parse().ok().filter(|float: &f64| float.is_finite());
    let number = value.parse().ok().map(Static::Int).or(float.map(Static::Float));
    let typed = number.or(value.parse().ok().map(Static::Bool));
    let mut alternatives = Vec::new();
    for scope in scopes {
        let field = Field::attribute(Some(*scope), key);
        alternatives.extend(
            [&text]
                .into_iter()
                .chain(&typed)
                .map(|value| format!("{field} = {value}")),
        );
    }
    any(alternatives)
}
