//! Validates query API responses as the strictest known clients do, and panics on anything that would break them.
//!
//! Grafana's Tempo data source rejects a JSON response with an unknown field, and dereferences a trace's resources,
//! scopes and statuses without checking that they are present. Tests query nodes through [`send`], so that every
//! response is validated. The server crate's tests include this file, so it must not depend on our crates.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use prost::Message as _;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, USER_AGENT};
use serde_json::Value;

/// The type that a client expects at one position in a JSON body.
enum Shape {
    Text,
    /// An integer as a JSON number or, for 64 bits, as a string.
    Integer,
    Number,
    Bool,
    /// `AnyValue` of OTLP.
    Any,
    List(&'static Shape),
    MapOf(&'static Shape),
    /// An object with these fields and no others. Each may be absent, unless it is [`Shape::Required`].
    Fields(&'static [(&'static str, Shape)]),
    /// A field that clients dereference without checking that it is present.
    Required(&'static Shape),
}

use Shape::{Any, Bool, Fields, Integer, List, MapOf, Number, Required, Text};

const ANY_VALUE: Shape = Fields(&[
    ("stringValue", Text),
    ("boolValue", Bool),
    ("intValue", Integer),
    ("doubleValue", Number),
    ("arrayValue", Fields(&[("values", List(&Any))])),
    ("kvlistValue", Fields(&[("values", ATTRIBUTES)])),
    ("bytesValue", Text),
]);
const ATTRIBUTES: Shape = List(&Fields(&[("key", Text), ("value", Any)]));
/// Attributes and labels that become table columns. An array value or an absent value breaks the data source.
const LABELS: Shape = List(&Fields(&[
    ("key", Text),
    (
        "value",
        Required(&Fields(&[
            ("stringValue", Text),
            ("boolValue", Bool),
            ("intValue", Integer),
            ("doubleValue", Number),
        ])),
    ),
]));
const SPAN: Shape = Fields(&[
    ("spanID", Text),
    ("name", Text),
    ("startTimeUnixNano", Integer),
    ("durationNanos", Integer),
    ("attributes", LABELS),
]);
const SPAN_SET: Shape = Fields(&[("spans", List(&SPAN)), ("matched", Integer), ("attributes", LABELS)]);
const SEARCH_METRICS: Shape = Fields(&[
    ("inspectedTraces", Integer),
    ("inspectedBytes", Integer),
    ("totalBlocks", Integer),
    ("completedJobs", Integer),
    ("totalJobs", Integer),
    ("totalBlockBytes", Integer),
    ("inspectedSpans", Integer),
]);
const SEARCH: Shape = Fields(&[
    (
        "traces",
        List(&Fields(&[
            ("traceID", Text),
            ("rootServiceName", Text),
            ("rootTraceName", Text),
            ("startTimeUnixNano", Integer),
            ("durationMs", Integer),
            ("spanSet", SPAN_SET),
            ("spanSets", List(&SPAN_SET)),
            (
                "serviceStats",
                MapOf(&Fields(&[("spanCount", Integer), ("errorCount", Integer)])),
            ),
        ])),
    ),
    ("metrics", SEARCH_METRICS),
]);
const INSTANT: Shape = Fields(&[
    (
        "series",
        List(&Fields(&[("labels", LABELS), ("value", Number), ("promLabels", Text)])),
    ),
    ("metrics", SEARCH_METRICS),
    ("status", Text),
    ("message", Text),
]);
const RANGE: Shape = Fields(&[
    (
        "series",
        List(&Fields(&[
            ("labels", LABELS),
            ("samples", List(&Fields(&[("timestampMs", Integer), ("value", Number)]))),
            ("promLabels", Text),
            (
                "exemplars",
                List(&Fields(&[
                    ("labels", LABELS),
                    ("value", Number),
                    ("timestampMs", Integer),
                ])),
            ),
        ])),
    ),
    ("metrics", SEARCH_METRICS),
    ("status", Text),
    ("message", Text),
]);
const METADATA_METRICS: Shape = Fields(&[
    ("inspectedBytes", Integer),
    ("totalJobs", Integer),
    ("completedJobs", Integer),
    ("totalBlocks", Integer),
    ("totalBlockBytes", Integer),
]);
const TAGS: Shape = Fields(&[("tagNames", List(&Text)), ("metrics", METADATA_METRICS)]);
const TAGS_V2: Shape = Fields(&[
    ("scopes", List(&Fields(&[("name", Text), ("tags", List(&Text))]))),
    ("metrics", METADATA_METRICS),
]);
const VALUES: Shape = Fields(&[("tagValues", List(&Text)), ("metrics", METADATA_METRICS)]);
const VALUES_V2: Shape = Fields(&[
    ("tagValues", List(&Fields(&[("type", Text), ("value", Text)]))),
    ("metrics", METADATA_METRICS),
]);
const EVENT: Shape = Fields(&[
    ("timeUnixNano", Integer),
    ("name", Text),
    ("attributes", ATTRIBUTES),
    ("droppedAttributesCount", Integer),
]);
const LINK: Shape = Fields(&[
    ("traceId", Text),
    ("spanId", Text),
    ("traceState", Text),
    ("attributes", ATTRIBUTES),
    ("droppedAttributesCount", Integer),
    ("flags", Integer),
]);
const OTLP_SPAN: Shape = Fields(&[
    ("traceId", Text),
    ("spanId", Text),
    ("traceState", Text),
    ("parentSpanId", Text),
    ("flags", Integer),
    ("name", Text),
    ("kind", Text),
    ("startTimeUnixNano", Integer),
    ("endTimeUnixNano", Integer),
    ("attributes", ATTRIBUTES),
    ("droppedAttributesCount", Integer),
    ("events", List(&EVENT)),
    ("droppedEventsCount", Integer),
    ("links", List(&LINK)),
    ("droppedLinksCount", Integer),
    ("status", Required(&Fields(&[("code", Text), ("message", Text)]))),
]);
// A data source shows no span of a resource without attributes.
const RESOURCE: Shape = Fields(&[
    ("attributes", Required(&ATTRIBUTES)),
    ("droppedAttributesCount", Integer),
]);
const SCOPE: Shape = Fields(&[
    ("name", Text),
    ("version", Text),
    ("attributes", ATTRIBUTES),
    ("droppedAttributesCount", Integer),
]);
const SCOPE_SPANS: Shape = Fields(&[
    ("scope", Required(&SCOPE)),
    ("spans", List(&OTLP_SPAN)),
    ("schemaUrl", Text),
]);
const RESOURCE_SPANS: Shape = Fields(&[
    ("resource", Required(&RESOURCE)),
    ("scopeSpans", List(&SCOPE_SPANS)),
    ("schemaUrl", Text),
]);
const TRACE_V1: Shape = Fields(&[("batches", List(&RESOURCE_SPANS))]);
const TRACE_V2: Shape = Fields(&[
    ("trace", Required(&Fields(&[("resourceSpans", List(&RESOURCE_SPANS))]))),
    ("metrics", Fields(&[("inspectedBytes", Integer)])),
    ("status", Text),
    ("message", Text),
]);

/// The expected shape of the response at a path; `None` for endpoints that do not return Tempo's messages.
fn shape_of(path: &str) -> Option<&'static Shape> {
    let path = path.get(path.find("/api/")?..)?;
    let is_values = path.ends_with("/values");
    Some(match path {
        "/api/search" => &SEARCH,
        "/api/metrics/query" => &INSTANT,
        "/api/metrics/query_range" => &RANGE,
        "/api/search/tags" => &TAGS,
        "/api/v2/search/tags" => &TAGS_V2,
        "/api/v2/traces/diff" => return None,
        _ if path.starts_with("/api/v2/traces/") => &TRACE_V2,
        _ if path.starts_with("/api/traces/") => &TRACE_V1,
        _ if path.starts_with("/api/search/tag/") && is_values => &VALUES,
        _ if path.starts_with("/api/v2/search/tag/") && is_values => &VALUES_V2,
        _ => return None,
    })
}

/// Sends a request, reads the whole response and validates it.
///
/// # Panics
/// If a strict client could not read the response.
pub async fn send(request: reqwest::RequestBuilder) -> reqwest::Result<reqwest::Response> {
    let (client, request) = request.build_split();
    let request = request?;
    let path = request.url().path().to_owned();
    // The shapes are those of the older data sources, which do not name themselves in their user agent.
    let agent = request.headers().get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    let takes_newer_fields =
        request.headers().contains_key("x-vivace-fields") || agent.is_some_and(|agent| agent.contains(" tempo/"));
    let response = client.execute(request).await?;
    let (status, headers) = (response.status(), response.headers().clone());
    let body = response.bytes().await?;
    let content_type = headers
        .get(CONTENT_TYPE)
        .and_then(|content_type| content_type.to_str().ok());
    let is_plain = !headers.contains_key(CONTENT_ENCODING) && !takes_newer_fields;
    if status.is_success() && is_plain {
        let found = faults(&path, content_type.unwrap_or_default(), &body);
        assert!(
            found.is_empty(),
            "Grafana's data source cannot read the response of {path}:\n{found}"
        );
    }
    let mut response = http::Response::new(body);
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    Ok(response.into())
}

/// As [`send`], for a plain GET.
///
/// # Panics
/// As [`send`].
pub async fn get(url: impl reqwest::IntoUrl) -> reqwest::Result<reqwest::Response> {
    // Reading the system's certificates would take longer than the request.
    let client = reqwest::Client::builder().tls_certs_only([]).build()?;
    send(client.get(url)).await
}

/// The defects that would break a strict client, one per line.
pub fn faults(path: &str, content_type: &str, body: &[u8]) -> String {
    let mut found = String::new();
    let Some(shape) = shape_of(path) else { return found };
    let read = match content_type {
        "application/json" => serde_json::from_slice(body)
            .map(|value: Value| {
                check(shape, &value, "", &mut found);
                check_columns(&value["traces"], &mut BTreeMap::new(), &mut found);
            })
            .map_err(|error| error.to_string()),
        "application/protobuf" if path.contains("/api/v2/traces/") => TraceByIdResponse::decode(body)
            .map(|response| match response.trace {
                Some(trace) => trace.check(&mut found),
                None => found.push_str("trace: absent\n"),
            })
            .map_err(|error| error.to_string()),
        "application/protobuf" if path.contains("/api/traces/") => Trace::decode(body)
            .map(|trace| trace.check(&mut found))
            .map_err(|error| error.to_string()),
        _ => Ok(()),
    };
    if let Err(error) = read {
        found.push_str(&error);
    }
    found
}

fn line(found: &mut String, text: std::fmt::Arguments<'_>) {
    let _ = writeln!(found, "{text}");
}

fn check(shape: &Shape, value: &Value, at: &str, found: &mut String) {
    let is_valid = match (shape, value) {
        (Required(inner), _) => return check(inner, value, at, found),
        (Any, _) => return check(&ANY_VALUE, value, at, found),
        (List(inner), Value::Array(items)) => {
            for (number, item) in items.iter().enumerate() {
                check(inner, item, &format!("{at}[{number}]"), found);
            }
            true
        }
        (MapOf(inner), Value::Object(members)) => {
            members
                .iter()
                .for_each(|(key, member)| check(inner, member, &format!("{at}[{key:?}]"), found));
            true
        }
        (Fields(fields), Value::Object(members)) => {
            for (name, member) in members {
                match fields.iter().find(|(known, _)| known == name) {
                    Some((_, shape)) => check(shape, member, &format!("{at}.{name}"), found),
                    None => line(found, format_args!("{at}.{name}: an unknown field")),
                }
            }
            for (name, shape) in *fields {
                if matches!(shape, Required(_)) && !members.contains_key(*name) {
                    line(found, format_args!("{at}.{name}: absent"));
                }
            }
            true
        }
        (Text, Value::String(_)) | (Bool, Value::Bool(_)) => true,
        (Integer, Value::String(text)) => text.parse::<i128>().is_ok(),
        (Integer, Value::Number(number)) => number.is_i64() || number.is_u64(),
        (Number, Value::Number(_)) => true,
        (Number, Value::String(text)) => matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity"),
        _ => false,
    };
    if !is_valid {
        line(found, format_args!("{at}: of another type: {value}"));
    }
}

/// The values of one attribute share a column, whose type is that of the first value. Integers and doubles count as one
/// type.
fn check_columns<'a>(traces: &'a Value, columns: &mut BTreeMap<&'a str, &'a str>, found: &mut String) {
    match traces {
        Value::Array(items) => items.iter().for_each(|item| check_columns(item, columns, found)),
        Value::Object(members) => {
            let kind = members
                .get("value")
                .and_then(Value::as_object)
                .and_then(|value| value.keys().next());
            if let (Some(Value::String(key)), Some(kind)) = (members.get("key"), kind) {
                let kind = if kind == "intValue" { "doubleValue" } else { kind };
                let known = *columns.entry(key).or_insert(kind);
                if known != kind {
                    line(found, format_args!("attribute {key}: {kind} in a column of {known}"));
                }
            }
            members
                .values()
                .for_each(|member| check_columns(member, columns, found));
        }
        _ => {}
    }
}

/// The checked fields of `tempopb.TraceByIDResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct TraceByIdResponse {
    #[prost(message, optional, tag = "1")]
    trace: Option<Trace>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Trace {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<OfResource>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct OfResource {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<OfScope>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Present>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct OfScope {
    #[prost(message, optional, tag = "1")]
    scope: Option<Present>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Span {
    #[prost(message, optional, tag = "15")]
    status: Option<Present>,
}

/// A message that is checked only for presence.
#[derive(Clone, PartialEq, prost::Message)]
struct Present {}

impl Trace {
    fn check(&self, found: &mut String) {
        for (number, group) in self.resource_spans.iter().enumerate() {
            let at = format!("resource_spans[{number}]");
            match &group.resource {
                None => line(found, format_args!("{at}.resource: absent")),
                Some(resource) if resource.attributes.is_empty() => {
                    line(
                        found,
                        format_args!("{at}.resource: no attributes: none of its spans is shown"),
                    );
                }
                Some(_) => {}
            }
            for scope in &group.scope_spans {
                if scope.scope.is_none() {
                    line(found, format_args!("{at}: a scope is absent"));
                }
                if scope.spans.iter().any(|span| span.status.is_none()) {
                    line(found, format_args!("{at}: the status of a span is absent"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json_faults(path: &str, body: &str) -> String {
        faults(path, "application/json", body.as_bytes())
    }

    #[test]
    fn unknown_fields_and_wrong_types_are_reported() {
        let valid = r#"{"traces":[{"traceID":"1","durationMs":3,"spanSets":[{"matched":1,"spans":[{"spanID":"a","attributes":[
            {"key":"k","value":{"intValue":"7"}},{"key":"n","value":{"boolValue":true}},{"key":"k","value":{"doubleValue":0.5}}]}]}],
            "serviceStats":{"shop":{"spanCount":1}}}],"metrics":{"inspectedBytes":"100"}}"#;
        for (path, body, fault) in [
            ("/api/search", valid, ""),
            ("/tempo/api/search", "{}", ""),
            (
                "/api/search",
                r#"{"metrics":{"backendReads":"1"}}"#,
                ".metrics.backendReads: an unknown field\n",
            ),
            (
                "/api/search",
                r#"{"traces":[{"traceID":1}]}"#,
                ".traces[0].traceID: of another type: 1\n",
            ),
            (
                "/api/search",
                r#"{"traces":[{"spanSet":{"attributes":[{"key":"k","value":{"intValue":"7"}},{"key":"k","value":{"stringValue":"7"}}]}}]}"#,
                "attribute k: stringValue in a column of doubleValue\n",
            ),
            (
                "/api/search",
                r#"{"traces":[{"spanSet":{"attributes":[{"key":"k"},{"key":"l","value":{"arrayValue":{}}}]}}]}"#,
                ".traces[0].spanSet.attributes[0].value: absent\n\
                 .traces[0].spanSet.attributes[1].value.arrayValue: an unknown field\n",
            ),
            ("/api/search", r#"{"status":"PARTIAL"}"#, ".status: an unknown field\n"),
            (
                "/api/metrics/query",
                r#"{"status":"PARTIAL","series":[{"value":"NaN"}]}"#,
                "",
            ),
            ("/api/v2/traces/1", "{}", ".trace: absent\n"),
            (
                "/api/traces/1",
                r#"{"batches":[{"resource":{},"scopeSpans":[{"scope":{},"spans":[{}]}]},{}]}"#,
                ".batches[0].resource.attributes: absent\n.batches[0].scopeSpans[0].spans[0].status: absent\n\
                 .batches[1].resource: absent\n",
            ),
            ("/status", "nothing to check", ""),
        ] {
            assert_eq!(json_faults(path, body), fault, "{path} {body}");
        }
        assert!(json_faults("/api/search", "{").contains("EOF"));
    }

    #[test]
    fn missing_required_messages_are_reported() {
        let span = |status| Span { status };
        let of = |resource, scope, status| Trace {
            resource_spans: vec![OfResource {
                resource,
                scope_spans: vec![OfScope {
                    scope,
                    spans: vec![span(status)],
                }],
            }],
        };
        let named = || Resource {
            attributes: vec![Present {}],
        };
        let present = || Some(Present {});
        for (trace, is_valid) in [
            (of(Some(named()), present(), present()), true),
            (of(None, present(), present()), false),
            (of(Some(Resource::default()), present(), present()), false),
            (of(Some(named()), None, present()), false),
            (of(Some(named()), present(), None), false),
        ] {
            let v1 = faults("/api/traces/1", "application/protobuf", &trace.encode_to_vec());
            let response = TraceByIdResponse { trace: Some(trace) };
            let v2 = faults("/api/v2/traces/1", "application/protobuf", &response.encode_to_vec());
            assert_eq!(
                (v1.is_empty(), v2.is_empty()),
                (is_valid, is_valid),
                "{response:?}: {v1}"
            );
        }
        assert!(!faults("/api/v2/traces/1", "application/protobuf", b"").is_empty());
    }
}
