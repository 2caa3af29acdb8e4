//! The response encoders' view of a stored trace: a flat list of spans, and attribute values as text or JSON.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use query::value::Static;
use serde::{Serialize, Serializer};
use wire::tempopb::Trace;
use wire::tempopb::common::v1::any_value::Value;
use wire::tempopb::common::v1::{InstrumentationScope, KeyValue};
use wire::tempopb::trace::v1::Span;

use crate::otlp::{SpanKind, Status, span_id_of, trace_id_of};
use crate::{Error, Result, check_size};

/// Attributes that name the remote service, by precedence.
pub(crate) const PEER_SERVICE: [&str; 2] = ["peer.service", "service.peer.name"];
/// The service that is shown for a resource without `service.name`.
pub(crate) const UNKNOWN_SERVICE: &str = "unknown_service";

#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredSpan<'a> {
    /// The position of its resource in the trace.
    pub(crate) resource_index: usize,
    /// The position of its scope among those of all resources.
    pub(crate) scope_index: usize,
    pub(crate) service: &'a str,
    resource: &'a [KeyValue],
    scope: Option<&'a InstrumentationScope>,
    pub(crate) span: &'a Span,
}

pub(crate) fn decode(trace: &[u8]) -> Result<Trace> {
    Trace::decode(trace).map_err(|error| Error::Malformed(format!("cannot read the trace: {error}")))
}

pub(crate) fn spans(trace: &Trace) -> Vec<StoredSpan<'_>> {
    let mut all = Vec::new();
    let mut scope_index = 0;
    for (resource_index, group) in trace.resource_spans.iter().enumerate() {
        let resource = group.resource.as_ref().map_or(&[][..], |resource| &resource.attributes);
        let service = find_string(resource, "service.name").unwrap_or(UNKNOWN_SERVICE);
        for scoped in &group.scope_spans {
            let scope = scoped.scope.as_ref();
            all.extend(scoped.spans.iter().map(|span| StoredSpan {
                resource_index,
                scope_index,
                service,
                resource,
                scope,
                span,
            }));
            scope_index += 1;
        }
    }
    all
}

impl<'a> StoredSpan<'a> {
    pub(crate) fn kind(&self) -> SpanKind {
        SpanKind::from_code(self.span.kind.into())
    }

    pub(crate) fn status(&self) -> (Status, &'a str) {
        let status = self.span.status.as_ref();
        status.map_or((Status::Unset, ""), |status| {
            (Status::from_code(status.code.into()), &status.message)
        })
    }

    pub(crate) fn has_end(&self) -> bool {
        self.span.end_time_unix_nano != 0
    }

    /// 0 for a span without an end.
    pub(crate) fn duration_nanos(&self) -> u64 {
        self.span
            .end_time_unix_nano
            .saturating_sub(self.span.start_time_unix_nano)
    }

    pub(crate) fn has_parent(&self) -> bool {
        !span_id_of(&self.span.parent_span_id).is_zero()
    }

    /// The resource's attributes without `service.name`.
    pub(crate) fn resource_attributes(&self) -> impl Iterator<Item = &'a KeyValue> + use<'a> {
        self.resource.iter().filter(|attribute| attribute.key != "service.name")
    }

    pub(crate) fn scope_attributes(&self) -> &'a [KeyValue] {
        self.scope.map_or(&[], |scope| &scope.attributes)
    }

    /// Name and version of the scope; either may be empty.
    pub(crate) fn scope_tags(&self) -> [(&'static str, &'a str); 2] {
        let (name, version) = self.scope.map_or(("", ""), |scope| (&scope.name, &scope.version));
        [("otel.scope.name", name), ("otel.scope.version", version)]
    }
}

pub(crate) fn value(attribute: &KeyValue) -> Option<&Value> {
    attribute.value.as_ref()?.value.as_ref()
}

pub(crate) fn find_string<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a str> {
    match value(attributes.iter().find(|attribute| attribute.key == key)?)? {
        Value::StringValue(text) => Some(text),
        _ => None,
    }
}

/// Strings as they are, bytes in base64, arrays and maps as JSON.
pub(crate) fn text(attribute: &KeyValue) -> Cow<'_, str> {
    match value(attribute) {
        None => "".into(),
        Some(Value::StringValue(text)) => text.into(),
        Some(Value::DoubleValue(double)) => double.to_string().into(),
        Some(Value::BytesValue(bytes)) => STANDARD.encode(bytes).into(),
        other => nested_text(other).into(),
    }
}

/// JSON as queries spell it, with members in the order sent, so that the text that is shown can be searched for.
fn nested_text(nested: Option<&Value>) -> String {
    match nested {
        Some(Value::StringValue(text)) => Static::str(text).to_string(),
        Some(Value::DoubleValue(double)) if double.is_finite() => double.to_string(),
        Some(Value::ArrayValue(list)) => {
            let items = list.values.iter().map(|item| nested_text(item.value.as_ref()));
            format!("[{}]", Vec::from_iter(items).join(","))
        }
        Some(Value::KvlistValue(map)) => {
            let member = |pair: &KeyValue| format!("{}:{}", Static::str(&pair.key), nested_text(value(pair)));
            format!("{{{}}}", Vec::from_iter(map.values.iter().map(member)).join(","))
        }
        scalar => json_text(&Json(scalar)),
    }
}

/// The attributes as the text of a JSON object, sorted by key.
pub(crate) fn json_object(attributes: &[KeyValue]) -> String {
    json_text(&members(attributes))
}

fn json_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are strings")
}

fn members(attributes: &[KeyValue]) -> BTreeMap<&str, Json<'_>> {
    attributes
        .iter()
        .map(|pair| (pair.key.as_str(), Json(value(pair))))
        .collect()
}

/// Writes a value without building a `serde_json::Value`, which takes a hundred times the bytes of a small map.
struct Json<'a>(Option<&'a Value>);

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            None => serializer.serialize_unit(),
            Some(Value::StringValue(text)) => text.serialize(serializer),
            Some(Value::BoolValue(flag)) => flag.serialize(serializer),
            Some(Value::IntValue(int)) => int.serialize(serializer),
            Some(Value::DoubleValue(double)) => double.serialize(serializer),
            Some(Value::BytesValue(bytes)) => STANDARD.encode(bytes).serialize(serializer),
            Some(Value::ArrayValue(list)) => {
                serializer.collect_seq(list.values.iter().map(|item| Json(item.value.as_ref())))
            }
            Some(Value::KvlistValue(map)) => members(&map.values).serialize(serializer),
        }
    }
}

/// Formats a trace id as Jaeger and Zipkin do: 16 digits if the upper half is zero, else 32.
pub(crate) fn trace_id_text(id: &[u8]) -> String {
    match trace_id_of(id).to_u128() {
        short if short >> 64 == 0 => format!("{short:016x}"),
        long => format!("{long:032x}"),
    }
}

pub(crate) fn span_id_text(id: &[u8]) -> String {
    span_id_of(id).to_string()
}

/// Appends a JSON array. The size is checked after each element, because resources and scopes are repeated in every span.
pub(crate) fn write_array(
    out: &mut Vec<u8>,
    elements: impl Iterator<Item = impl Serialize>,
    bytes_max: usize,
) -> Result<()> {
    out.push(b'[');
    for (at, element) in elements.enumerate() {
        out.extend((at > 0).then_some(b','));
        serde_json::to_writer(&mut *out, &element)?;
        check_size(out.len(), bytes_max)?;
    }
    out.push(b']');
    Ok(())
}
