//! Rewrites a span that an SDK has printed as JSON into OTLP/JSON: Python's `ConsoleSpanExporter` and Go's `stdouttrace`.
//!
//! Ids, kinds and status codes keep their spelling, which [`super::otlp_json`] understands.

use serde_json::{Value, json};

/// Python prints `NaN` and `Infinity` bare. Each is parsed as an object with this key.
const NOT_FINITE: &str = "$notFinite";

/// One `ResourceSpans` with the span; `None` if `text` is no such span.
pub(super) fn to_resource_spans(text: &str) -> Option<Value> {
    let text = wire::json::repaired_with(text.as_bytes(), [&format!("{{\"{NOT_FINITE}\":\""), "\"}"]);
    let span: Value = serde_json::from_str(&text).ok()?;
    if span["SpanContext"].is_object() {
        of_go(&span)
    } else {
        of_python(&span)
    }
}

fn of_python(span: &Value) -> Option<Value> {
    let id = |id: &Value| id.as_str().map(|id| id.trim_start_matches("0x").to_owned());
    let event = |event: &Value| json!({"name": event["name"], "timeUnixNano": nanos(&event["timestamp"]), "attributes": attributes(&event["attributes"])});
    let link = |link: &Value| {
        let (trace, span) = (id(&link["context"]["trace_id"]), id(&link["context"]["span_id"]));
        json!({"traceId": trace, "spanId": span, "attributes": attributes(&link["attributes"])})
    };
    let converted = json!({
        "traceId": id(&span["context"]["trace_id"])?,
        "spanId": id(&span["context"]["span_id"])?,
        "parentSpanId": id(&span["parent_id"]),
        "name": span["name"],
        "kind": span["kind"].as_str().map(|kind| kind.trim_start_matches("SpanKind.")),
        "startTimeUnixNano": nanos(&span["start_time"])?,
        "endTimeUnixNano": nanos(&span["end_time"]),
        "status": {"code": span["status"]["status_code"], "message": span["status"]["description"]},
        "attributes": attributes(&span["attributes"]),
        "events": Vec::from_iter(items(&span["events"]).map(event)),
        "links": Vec::from_iter(items(&span["links"]).map(link)),
    });
    // Versions before 1.12 print the resource's attributes alone.
    let resource = span["resource"].get("attributes").unwrap_or(&span["resource"]);
    Some(json!({"resource": {"attributes": attributes(resource)}, "scopeSpans": [{"spans": [converted]}]}))
}

fn of_go(span: &Value) -> Option<Value> {
    let event = |event: &Value| json!({"name": event["Name"], "timeUnixNano": nanos(&event["Time"]), "attributes": attributes(&event["Attributes"])});
    let link = |link: &Value| {
        let context = &link["SpanContext"];
        json!({"traceId": context["TraceID"], "spanId": context["SpanID"], "attributes": attributes(&link["Attributes"])})
    };
    let converted = json!({
        "traceId": span["SpanContext"]["TraceID"].as_str()?,
        "spanId": span["SpanContext"]["SpanID"].as_str()?,
        "traceState": span["SpanContext"]["TraceState"],
        "parentSpanId": span["Parent"]["SpanID"].as_str().filter(|id| id.bytes().any(|digit| digit != b'0')),
        "name": span["Name"],
        "kind": span["SpanKind"],
        "startTimeUnixNano": nanos(&span["StartTime"])?,
        "endTimeUnixNano": nanos(&span["EndTime"]),
        "status": {"code": span["Status"]["Code"], "message": span["Status"]["Description"]},
        "attributes": attributes(&span["Attributes"]),
        "events": Vec::from_iter(items(&span["Events"]).map(event)),
        "links": Vec::from_iter(items(&span["Links"]).map(link)),
    });
    let scope = span
        .get("InstrumentationScope")
        .unwrap_or(&span["InstrumentationLibrary"]);
    Some(json!({
        "resource": {"attributes": attributes(&span["Resource"])},
        "scopeSpans": [{"scope": {"name": scope["Name"], "version": scope["Version"]}, "spans": [converted]}],
    }))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn nanos(time: &Value) -> Option<String> {
    Some(crate::window::unix_nanos(time.as_str()?.parse().ok()?).to_string())
}

/// Python prints an object, and Go a list of keys with typed values.
fn attributes(printed: &Value) -> Vec<Value> {
    let of_python = printed.as_object().into_iter().flatten();
    let of_python = of_python.map(|(key, value)| json!({"key": key, "value": any_value(value, false)}));
    let of_go = items(printed).map(|pair| {
        let is_float = pair["Value"]["Type"]
            .as_str()
            .is_some_and(|kind| kind.starts_with("FLOAT"));
        json!({"key": pair["Key"], "value": any_value(&pair["Value"]["Value"], is_float)})
    });
    of_python.chain(of_go).collect()
}

fn any_value(value: &Value, is_float: bool) -> Value {
    match value {
        Value::Null => json!({}),
        Value::Bool(_) => json!({"boolValue": value}),
        Value::Number(number) if number.is_i64() && !is_float => json!({"intValue": number.to_string()}),
        Value::Number(_) => json!({"doubleValue": value}),
        Value::String(_) => json!({"stringValue": value}),
        Value::Array(items) => {
            json!({"arrayValue": {"values": Vec::from_iter(items.iter().map(|item| any_value(item, is_float)))}})
        }
        Value::Object(members) if members.contains_key(NOT_FINITE) => json!({"doubleValue": value[NOT_FINITE]}),
        Value::Object(_) => json!({"kvlistValue": {"values": attributes(value)}}),
    }
}
