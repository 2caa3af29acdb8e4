//! Rewrites a span that an SDK has printed as JSON into OTLP/JSON: Python's `ConsoleSpanExporter` and Go's `stdouttrace`.
//!
//! Ids, kinds and status codes keep their spelling, which [`super::otlp_json`] understands.

use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

/// Maximum JSON values of a span, which is parsed into a tree. Go prints five for each attribute.
pub(super) const VALUES_MAX: usize = 65_536;

/// Python prints `NaN` and `Infinity` bare. Each is parsed as an object with this key.
const NOT_FINITE: &str = "$notFinite";

/// The JSON of one `ResourceSpans` with the span; `None` if `text` is no such span.
pub(super) fn to_resource_spans(text: &str) -> Option<String> {
    let text = wire::json::repaired_with(text.as_bytes(), [&format!("{{\"{NOT_FINITE}\":\""), "\"}"]);
    let printed = compat::json::parse(text.as_bytes()).ok()?;
    let converted = if printed["SpanContext"].is_object() {
        of_go(&printed)?
    } else {
        of_python(&printed)?
    };
    let span = serde_json::to_string(&converted.span).ok()?;
    let attributes = serde_json::to_string(&converted.resource).ok()?;
    let scope = converted.scope;
    Some(format!(
        r#"{{"resource":{{"attributes":{attributes}}},"scopeSpans":[{{"scope":{scope},"spans":[{span}]}}]}}"#
    ))
}

struct Converted<'a> {
    resource: Attributes<'a>,
    scope: Value,
    span: Span<'a>,
}

#[derive(Serialize)]
struct Span<'a> {
    #[serde(flatten)]
    own: Message<'a>,
    events: Vec<Message<'a>>,
    links: Vec<Message<'a>>,
}

/// A span, an event or a link. Its attributes are converted while they are written, because in OTLP's form a tree of
/// them would be several times as large.
#[derive(Serialize)]
struct Message<'a> {
    #[serde(flatten)]
    fields: Value,
    attributes: Attributes<'a>,
}

fn of_python(span: &Value) -> Option<Converted<'_>> {
    let id = |id: &Value| id.as_str().map(|id| id.trim_start_matches("0x").to_owned());
    let events = items(&span["events"]).map(|event| Message {
        fields: json!({"name": event["name"], "timeUnixNano": nanos(&event["timestamp"])}),
        attributes: Attributes(&event["attributes"]),
    });
    let links = items(&span["links"]).map(|link| Message {
        fields: json!({"traceId": id(&link["context"]["trace_id"]), "spanId": id(&link["context"]["span_id"])}),
        attributes: Attributes(&link["attributes"]),
    });
    let fields = json!({
        "traceId": id(&span["context"]["trace_id"])?,
        "spanId": id(&span["context"]["span_id"])?,
        "parentSpanId": id(&span["parent_id"]),
        "name": span["name"],
        "kind": span["kind"].as_str().map(|kind| kind.trim_start_matches("SpanKind.")),
        "startTimeUnixNano": nanos(&span["start_time"])?,
        "endTimeUnixNano": nanos(&span["end_time"]),
        "status": {"code": span["status"]["status_code"], "message": span["status"]["description"]},
    });
    Some(Converted {
        // Versions before 1.12 print the resource's attributes alone.
        resource: Attributes(span["resource"].get("attributes").unwrap_or(&span["resource"])),
        scope: Value::Null,
        span: Span {
            own: Message {
                fields,
                attributes: Attributes(&span["attributes"]),
            },
            events: events.collect(),
            links: links.collect(),
        },
    })
}

fn of_go(span: &Value) -> Option<Converted<'_>> {
    let events = items(&span["Events"]).map(|event| Message {
        fields: json!({"name": event["Name"], "timeUnixNano": nanos(&event["Time"])}),
        attributes: Attributes(&event["Attributes"]),
    });
    let links = items(&span["Links"]).map(|link| Message {
        fields: json!({"traceId": link["SpanContext"]["TraceID"], "spanId": link["SpanContext"]["SpanID"]}),
        attributes: Attributes(&link["Attributes"]),
    });
    let fields = json!({
        "traceId": span["SpanContext"]["TraceID"].as_str()?,
        "spanId": span["SpanContext"]["SpanID"].as_str()?,
        "traceState": span["SpanContext"]["TraceState"],
        "parentSpanId": span["Parent"]["SpanID"].as_str().filter(|id| id.bytes().any(|digit| digit != b'0')),
        "name": span["Name"],
        "kind": span["SpanKind"],
        "startTimeUnixNano": nanos(&span["StartTime"])?,
        "endTimeUnixNano": nanos(&span["EndTime"]),
        "status": {"code": span["Status"]["Code"], "message": span["Status"]["Description"]},
    });
    let scope = span
        .get("InstrumentationScope")
        .unwrap_or(&span["InstrumentationLibrary"]);
    Some(Converted {
        resource: Attributes(&span["Resource"]),
        scope: json!({"name": scope["Name"], "version": scope["Version"]}),
        span: Span {
            own: Message {
                fields,
                attributes: Attributes(&span["Attributes"]),
            },
            events: events.collect(),
            links: links.collect(),
        },
    })
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn nanos(time: &Value) -> Option<String> {
    Some(crate::window::unix_nanos(time.as_str()?.parse().ok()?).to_string())
}

/// Python prints an object, and Go a list of keys with typed values.
struct Attributes<'a>(&'a Value);

#[derive(Serialize)]
struct KeyValue<'a> {
    key: Value,
    value: AnyValue<'a>,
}

struct AnyValue<'a> {
    printed: &'a Value,
    is_float: bool,
}

/// An `ArrayValue` or a `KeyValueList`.
#[derive(Serialize)]
struct List<T> {
    values: T,
}

impl Serialize for Attributes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let of_python = self.0.as_object().into_iter().flatten().map(|(key, printed)| KeyValue {
            key: key.as_str().into(),
            value: AnyValue {
                printed,
                is_float: false,
            },
        });
        let of_go = items(self.0).map(|pair| KeyValue {
            key: pair["Key"].clone(),
            value: AnyValue {
                printed: &pair["Value"]["Value"],
                is_float: pair["Value"]["Type"]
                    .as_str()
                    .is_some_and(|kind| kind.starts_with("FLOAT")),
            },
        });
        serializer.collect_seq(of_python.chain(of_go))
    }
}

impl Serialize for AnyValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { printed, is_float } = *self;
        let mut object = serializer.serialize_map(None)?;
        match printed {
            Value::Null => {}
            Value::Bool(flag) => object.serialize_entry("boolValue", flag)?,
            Value::Number(number) if number.is_i64() && !is_float => {
                object.serialize_entry("intValue", &number.to_string())?
            }
            Value::Number(number) => object.serialize_entry("doubleValue", number)?,
            Value::String(text) => object.serialize_entry("stringValue", text)?,
            Value::Array(items) => {
                let values = Vec::from_iter(items.iter().map(|printed| AnyValue { printed, is_float }));
                object.serialize_entry("arrayValue", &List { values })?;
            }
            Value::Object(members) if members.contains_key(NOT_FINITE) => {
                object.serialize_entry("doubleValue", &printed[NOT_FINITE])?
            }
            Value::Object(_) => object.serialize_entry(
                "kvlistValue",
                &List {
                    values: Attributes(printed),
                },
            )?,
        }
        object.end()
    }
}
