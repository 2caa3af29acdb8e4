//! Builds OTLP/JSON, which the tests of whole nodes send.

use serde_json::{Value, json};

/// An attribute whose value is a string.
pub fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

/// A list of such attributes.
pub fn attributes(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(key, value)| attribute(key, value)).collect()
}

/// A span that lasts a microsecond. Span `id` is named after its id, and is the child of span `id - 1`.
pub fn span(trace: u128, id: u128, start: u128) -> Value {
    json!({"traceId": format!("{trace:032x}"), "spanId": format!("{id:016x}"), "parentSpanId": format!("{:016x}", id - 1),
        "name": format!("s{id}"), "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (start + 1_000).to_string()})
}

/// Sets these members of an object, such as a span.
pub fn merged(mut object: Value, members: &Value) -> Value {
    for (name, value) in members.as_object().expect("the members are an object") {
        object[name] = value.clone();
    }
    object
}

/// A request with the spans of one service.
pub fn traces(service: &str, spans: &[Value]) -> Value {
    let resource = json!({"attributes": [attribute("service.name", service)]});
    json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]})
}
