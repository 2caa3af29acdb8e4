//! Builders of the TraceQL that Zipkin and Jaeger searches are translated to.
//!
//! A caller's text enters a query only through [`string`] or a [`Field`], whose printers in `query` escape it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::Scope;
use query::field::{Field, Intrinsic};
use query::value::Static;

use crate::otlp::status_of;
use crate::stored::UNKNOWN_SERVICE;
use crate::{Error, Result};

/// The elements of a list by which it is searched for.
const LIST_ELEMENTS_MAX: usize = 16;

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

/// The condition for the service that is shown as `name`, given the condition on its attribute.
pub(crate) fn shown_service(name: &str, condition: String) -> String {
    match name {
        // The name is also shown for an attribute that is absent, empty or no text.
        UNKNOWN_SERVICE => any([condition, format!(r#"!({} > "")"#, service())]),
        _ => condition,
    }
}

/// The condition for a tag as the query APIs show it: an attribute in any of the scopes, or the span field that the tag
/// stands for. A string literal also matches the number or boolean that it spells.
pub(crate) fn tag(scopes: &[Scope], key: &str, value: &str) -> String {
    let text = string(value);
    let mut alternatives = Vec::from_iter(match (key, status_of(value.as_bytes())) {
        ("otel.status_code", Some(status)) => Some(format!("status = {}", status.word())),
        ("otel.status_description", _) => Some(format!("statusMessage = {text}")),
        ("otel.scope.name" | "otel.library.name", _) => Some(format!("instrumentation:name = {text}")),
        ("otel.scope.version" | "otel.library.version", _) => Some(format!("instrumentation:version = {text}")),
        _ => None,
    });
    // Bytes are shown in base64, and queries see them in hexadecimal.
    let bytes = STANDARD.decode(value).ok().filter(|bytes| !bytes.is_empty());
    let hex = bytes.map(|bytes| String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))));
    let elements = list_elements(value);
    for scope in scopes {
        let field = Field::attribute(Some(*scope), key);
        let equals = |value: &str| format!("{field} = {}", string(value));
        alternatives.push(equals(value));
        alternatives.extend(hex.as_deref().map(equals));
        alternatives.extend(non_finite(&field, value));
        if !elements.is_empty() {
            let each = Vec::from_iter(elements.iter().map(|element| equals(element)));
            alternatives.push(format!("({})", each.join(" && ")));
        }
    }
    any(alternatives)
}

/// The condition for a shown number that has no literal in TraceQL.
fn non_finite(field: &Field, shown: &str) -> Option<String> {
    match shown {
        "inf" => Some(format!("{field} > {}", Static::Float(f64::MAX))),
        "-inf" => Some(format!("{field} < {}", Static::Float(f64::MIN))),
        "NaN" => Some(format!("({field} != nil && !({field} = {field}))")),
        _ => None,
    }
}

/// The first elements of a list that is shown as JSON. TraceQL can only ask whether a list holds a value.
fn list_elements(shown: &str) -> Vec<String> {
    let Ok(serde_json::Value::Array(list)) = crate::json::parse(shown.as_bytes()) else {
        return Vec::new();
    };
    let text = |element: &serde_json::Value| element.as_str().map_or_else(|| element.to_string(), str::to_owned);
    list.iter().take(LIST_ELEMENTS_MAX).map(text).collect()
}
