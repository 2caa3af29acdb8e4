//! Records the sampling rates that senders state in attributes in each span's `tracestate`, where all weights come from.

use memchr::memmem;
use model::ValueRef;
use model::otlp::edit::{Edit, edit_fields};
use model::otlp::{attributes, members, span_field};
use model::proto::{Malformed, write_bytes};
use model::weight::{JAEGER_RATE_KEY, Rates, of_threshold};

const JAEGER_SAMPLER_KEY: &str = "sampler.type";
/// The other samplers keep all traces or a number each second, and do not tell how many they have dropped.
const JAEGER_PROBABILISTIC: &[u8] = b"probabilistic";

/// Field numbers of OTLP.
const RESOURCE_SPANS: u32 = 1;
const RESOURCE: u32 = 1;
const RESOURCE_ATTRIBUTES: u32 = 1;
const SCOPE_SPANS: u32 = 2;
const SPANS: u32 = 2;

/// The OTLP request with its rates; `None` if it states none. `keys` are the tenant's attributes for the rate of one span.
pub(super) fn record(request: &[u8], keys: &[String]) -> Result<Option<Vec<u8>>, Malformed> {
    let mut all_keys = keys.iter().map(String::as_str).chain([JAEGER_RATE_KEY]);
    if !all_keys.any(|key| memmem::find(request, key.as_bytes()).is_some()) {
        return Ok(None);
    }
    edit_members(request, RESOURCE_SPANS, |resource_spans| {
        let resource = members(resource_spans, RESOURCE)
            .last()
            .transpose()?
            .unwrap_or_default();
        let of_resource = keys.iter().find_map(|key| number(resource, RESOURCE_ATTRIBUTES, key));
        edit_members(resource_spans, SCOPE_SPANS, |scope_spans| {
            edit_members(scope_spans, SPANS, |span| with_rates(span, keys, of_resource))
        })
    })
}

fn with_rates(span: &[u8], keys: &[String], of_resource: Option<f64>) -> Result<Option<Vec<u8>>, Malformed> {
    let sent = members(span, span_field::TRACE_STATE)
        .last()
        .transpose()?
        .unwrap_or_default();
    let of_span = keys.iter().find_map(|key| number(span, span_field::ATTRIBUTES, key));
    let sampler = attribute(span, span_field::ATTRIBUTES, JAEGER_SAMPLER_KEY);
    // A threshold reaches the children by itself.
    let is_of_trace = matches!(sampler, Some(ValueRef::String(JAEGER_PROBABILISTIC))) && of_threshold(sent).is_none();
    let rates = Rates {
        of_span: of_span.or(of_resource),
        of_trace: is_of_trace
            .then(|| number(span, span_field::ATTRIBUTES, JAEGER_RATE_KEY))
            .flatten(),
    };
    let Some(trace_state) = rates.added_to(sent) else {
        return Ok(None);
    };
    let without_state = edit_fields(span, |entry| match entry.number {
        span_field::TRACE_STATE => Ok(Edit::Remove),
        _ => Ok(Edit::Keep),
    })?;
    let mut edited = without_state.unwrap_or_else(|| span.to_vec());
    write_bytes(&mut edited, span_field::TRACE_STATE, &trace_state);
    Ok(Some(edited))
}

fn edit_members(
    message: &[u8],
    field: u32,
    mut edit: impl FnMut(&[u8]) -> Result<Option<Vec<u8>>, Malformed>,
) -> Result<Option<Vec<u8>>, Malformed> {
    edit_fields(message, |entry| match entry.number == field {
        true => edit(entry.bytes()?).map(Edit::from),
        false => Ok(Edit::Keep),
    })
}

fn attribute<'m>(message: &'m [u8], field: u32, wanted: &str) -> Option<ValueRef<'m>> {
    let mut pairs = attributes(message, field).map_while(Result::ok);
    let (_, value) = pairs.find(|(key, _)| *key == wanted.as_bytes())?;
    ValueRef::from_any_value(value).ok()
}

/// Zipkin's tags, and resource attributes from the environment, are always text.
fn number(message: &[u8], field: u32, key: &str) -> Option<f64> {
    match attribute(message, field, key)? {
        ValueRef::Double(number) => Some(number),
        ValueRef::Int(number) => Some(number as f64),
        ValueRef::String(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        ValueRef::Bool(_) | ValueRef::Raw(_) => None,
    }
}
