//! Fills in a missing `service.name` in query responses.
//!
//! Grafana groups the spans of a trace by `service.name` and hides the spans of a resource without attributes, so an
//! unnamed resource gets [`UNKNOWN_SERVICE`] in responses. Storage and queries see the resource as it was sent.

use bytes::Bytes;
use model::proto::{Field, Fields, Malformed, write_bytes};

/// OpenTelemetry's default name for an unnamed service.
pub(crate) const UNKNOWN_SERVICE: &str = "unknown_service";

const KEY: &[u8] = b"service.name";

// Field numbers of `Trace`, `ResourceSpans`, `Resource`, `KeyValue` and `AnyValue`.
const RESOURCE_SPANS: u32 = 1;
const RESOURCE: u32 = 1;
const ATTRIBUTES: u32 = 1;
const ATTRIBUTE_KEY: u32 = 1;
const ATTRIBUTE_VALUE: u32 = 2;
const STRING_VALUE: u32 = 1;

/// The service name to show: [`UNKNOWN_SERVICE`] if `service` is empty.
pub(crate) fn or_unknown(service: &str) -> &str {
    if service.is_empty() { UNKNOWN_SERVICE } else { service }
}

/// The `Trace` with a `service.name` in every resource. Copies the trace only if a resource lacks the name.
pub(crate) fn named(trace: Bytes) -> Result<Bytes, Malformed> {
    if all_named(&trace)? {
        return Ok(trace);
    }
    let mut out = Vec::with_capacity(trace.len() + 64);
    let mut groups = Fields::new(&trace);
    while let Some(group) = groups.next_field()? {
        match group.value {
            Field::Bytes(spans) if group.number == RESOURCE_SPANS && !is_named(spans)? => {
                write_bytes(&mut out, RESOURCE_SPANS, &with_name(spans)?);
            }
            _ => out.extend_from_slice(group.raw),
        }
    }
    Ok(out.into())
}

fn all_named(trace: &[u8]) -> Result<bool, Malformed> {
    let mut groups = Fields::new(trace);
    while let Some(group) = groups.next_field()? {
        if group.number == RESOURCE_SPANS && !is_named(group.bytes()?)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether the resource of these `ResourceSpans` has a non-empty `service.name`.
fn is_named(resource_spans: &[u8]) -> Result<bool, Malformed> {
    let mut fields = Fields::new(resource_spans);
    while let Some(field) = fields.next_field()? {
        if field.number != RESOURCE {
            continue;
        }
        let mut members = Fields::new(field.bytes()?);
        while let Some(member) = members.next_field()? {
            if member.number == ATTRIBUTES && name_of(member.bytes()?)? == Some(true) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether a `service.name` attribute has a usable value; `None` for other attributes.
fn name_of(attribute: &[u8]) -> Result<Option<bool>, Malformed> {
    let (mut key, mut value) = (&[][..], &[][..]);
    let mut fields = Fields::new(attribute);
    while let Some(field) = fields.next_field()? {
        match field.number {
            ATTRIBUTE_KEY => key = field.bytes()?,
            ATTRIBUTE_VALUE => value = field.bytes()?,
            _ => {}
        }
    }
    if key != KEY {
        return Ok(None);
    }
    let value = Fields::new(value).next_field()?;
    let is_empty = |entry: model::proto::Entry<'_>| entry.number == STRING_VALUE && entry.value == Field::Bytes(&[]);
    Ok(Some(value.is_some_and(|entry| !is_empty(entry))))
}

/// These `ResourceSpans` with one resource whose `service.name` is [`UNKNOWN_SERVICE`], replacing an empty name.
fn with_name(resource_spans: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut value = Vec::new();
    write_bytes(&mut value, STRING_VALUE, UNKNOWN_SERVICE.as_bytes());
    let mut attribute = Vec::new();
    write_bytes(&mut attribute, ATTRIBUTE_KEY, KEY);
    write_bytes(&mut attribute, ATTRIBUTE_VALUE, &value);
    let mut resource = Vec::new();
    write_bytes(&mut resource, ATTRIBUTES, &attribute);
    let mut rest = Vec::with_capacity(resource_spans.len());
    let mut fields = Fields::new(resource_spans);
    while let Some(field) = fields.next_field()? {
        if field.number != RESOURCE {
            rest.extend_from_slice(field.raw);
            continue;
        }
        let mut members = Fields::new(field.bytes()?);
        while let Some(member) = members.next_field()? {
            if member.number != ATTRIBUTES || name_of(member.bytes()?)?.is_none() {
                resource.extend_from_slice(member.raw);
            }
        }
    }
    let mut out = Vec::with_capacity(rest.len() + resource.len() + 8);
    write_bytes(&mut out, RESOURCE, &resource);
    out.extend_from_slice(&rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use wire::tempopb::Trace;
    use wire::tempopb::common::v1::any_value::Value;
    use wire::tempopb::common::v1::{AnyValue, KeyValue, Resource};
    use wire::tempopb::trace::v1::{ResourceSpans, ScopeSpans, Span};

    use super::*;

    fn attribute(key: &str, value: Option<Value>) -> KeyValue {
        KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue { value }),
        }
    }

    fn text(key: &str, value: &str) -> KeyValue {
        attribute(key, Some(Value::StringValue(value.to_owned())))
    }

    fn trace(resources: &[Option<Vec<KeyValue>>]) -> Trace {
        let group = |attributes: &Option<Vec<KeyValue>>| ResourceSpans {
            resource: attributes.clone().map(|attributes| Resource {
                attributes,
                dropped_attributes_count: 3,
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: vec![Span::default()],
                ..ScopeSpans::default()
            }],
            schema_url: "here".to_owned(),
        };
        Trace {
            resource_spans: resources.iter().map(group).collect(),
        }
    }

    #[test]
    fn every_resource_has_a_service_name() {
        let unknown = || text("service.name", UNKNOWN_SERVICE);
        let number = || attribute("service.name", Some(Value::IntValue(0)));
        for (sent, answered) in [
            (vec![], vec![unknown()]),
            (vec![text("host", "a")], vec![unknown(), text("host", "a")]),
            (vec![text("service.name", "")], vec![unknown()]),
            (vec![attribute("service.name", None)], vec![unknown()]),
            (vec![text("service.name", "shop")], vec![text("service.name", "shop")]),
            (vec![number()], vec![number()]),
        ] {
            // A second resource, which has a name, must stay unchanged.
            let other = Some(vec![text("a", "b"), text("service.name", "other")]);
            let sent = trace(&[Some(sent), other.clone()]).encode_to_vec();
            let found = Trace::decode(named(sent.into()).unwrap()).unwrap();
            assert_eq!(found, trace(&[Some(answered), other]));
        }
        let mut without = trace(&[None]);
        let found = Trace::decode(named(without.encode_to_vec().into()).unwrap()).unwrap();
        without.resource_spans[0].resource = Some(Resource {
            attributes: vec![unknown()],
            ..Resource::default()
        });
        assert_eq!(found, without);
    }

    #[test]
    fn a_trace_with_names_is_not_copied() {
        let sent: Bytes = trace(&[Some(vec![text("service.name", "shop")])])
            .encode_to_vec()
            .into();
        assert_eq!(named(sent.clone()).unwrap().as_ptr(), sent.as_ptr());
        assert!(named(Bytes::new()).unwrap().is_empty());
    }
}
