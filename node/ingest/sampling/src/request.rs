//! The two passes over an OTLP request. The first drops the spans that are sampled out, before any costly step. The second records
//! all sampling rates in each span's `tracestate`, where all weights come from. It runs after redaction, whose patterns could
//! otherwise change the digits of a rate.

use std::sync::Arc;

use memchr::memmem;
use model::otlp::edit::{Edit, edit_fields};
use model::otlp::{attributes, members, span_field};
use model::proto::{Fields, Malformed, write_bytes};
use model::weight::{ASSUMED_RATE_KEY, JAEGER_RATE_KEY, REMOTE_SAMPLER_RATE_KEY, Rates, Schedule, of_threshold};
use model::{TraceId, Value, ValueRef};

use crate::adaptive::{Service, ratio_position};
use crate::position;
use crate::records::Services;

/// The attributes with the type of a root's sampler, and with its parameter.
const SAMPLER_KEYS: [(&str, &str); 2] = [
    ("sampler.type", JAEGER_RATE_KEY),
    ("jaeger.sampler.type", REMOTE_SAMPLER_RATE_KEY),
];
/// The other samplers keep all traces or a number each second, and do not tell how many they have dropped.
const JAEGER_PROBABILISTIC: &[u8] = b"probabilistic";

/// Field numbers of OTLP.
const RESOURCE_SPANS: u32 = 1;
const RESOURCE: u32 = 1;
const RESOURCE_ATTRIBUTES: u32 = 1;
const SCOPE_SPANS: u32 = 2;
const SPANS: u32 = 2;

/// The cluster's rates for one request, which both passes must share. The default samples nothing and assumes nothing.
#[derive(Debug, Clone, Default)]
pub struct RequestRates {
    /// `None` if the request is not sampled.
    pub at_ingest: Option<Arc<Schedule>>,
    /// The strategies of the request's sender; `None` unless one of them has an assumed rate.
    pub strategies: Option<Arc<Services>>,
}

/// The fields of a span that sampling reads.
#[derive(Default)]
struct Head<'a> {
    /// `None` if it is invalid. Such a span is passed on, so that its sender learns of the fault.
    trace: Option<TraceId>,
    /// The span's start, or else its end. A span without a time gets the latest rate.
    unix_nanos: u64,
    trace_state: &'a [u8],
    name: &'a [u8],
    has_parent: bool,
}

impl<'a> Head<'a> {
    fn read(span: &'a [u8]) -> Result<Self, Malformed> {
        let mut head = Self::default();
        let mut fields = Fields::new(span);
        let (mut start, mut end) = (0, 0);
        while let Some(entry) = fields.next_field()? {
            match entry.number {
                span_field::TRACE_ID => head.trace = entry.bytes()?.try_into().ok().map(TraceId),
                span_field::TRACE_STATE => head.trace_state = entry.bytes()?,
                span_field::PARENT_SPAN_ID => head.has_parent = entry.bytes()?.iter().any(|byte| *byte != 0),
                span_field::NAME => head.name = entry.bytes()?,
                span_field::START => start = entry.fixed64()?,
                span_field::END => end = entry.fixed64()?,
                _ => {}
            }
        }
        head.trace = head.trace.filter(|trace| *trace != TraceId::default());
        head.unix_nanos = [start, end].into_iter().find(|time| *time != 0).unwrap_or(u64::MAX);
        Ok(head)
    }
}

impl RequestRates {
    /// The request without the spans that are sampled out, and their number; `None` if all spans stay.
    ///
    /// Errors: the request is malformed, and ingestion will refuse it.
    pub fn sample(&self, request: &[u8]) -> Result<Option<(Vec<u8>, u64)>, Malformed> {
        let Some(schedule) = &self.at_ingest else {
            return Ok(None);
        };
        let mut dropped = 0;
        let mut of_span = |span: &[u8]| {
            let head = Head::read(span)?;
            let is_dropped = head
                .trace
                .is_some_and(|trace| position(&trace) >= schedule.at(head.unix_nanos));
            dropped += u64::from(is_dropped);
            Ok(if is_dropped { Edit::Remove } else { Edit::Keep })
        };
        let kept = edit_members(request, RESOURCE_SPANS, |resource_spans| {
            let kept = edit_members(resource_spans, SCOPE_SPANS, |scope_spans| {
                Ok(unless_empty(edit_members(scope_spans, SPANS, &mut of_span)?, SPANS))
            })?;
            Ok(unless_empty(kept, SCOPE_SPANS))
        })?;
        Ok(kept.map(|kept| (kept, dropped)))
    }

    /// The request with the rates of its spans; `None` if they have none. `keys` are the tenant's attributes for the rate of one span.
    ///
    /// Errors: as [`RequestRates::sample`].
    pub fn record(&self, request: &[u8], keys: &[String]) -> Result<Option<Vec<u8>>, Malformed> {
        // This key is also the end of the remote sampler's.
        let mut all_keys = keys.iter().map(String::as_str).chain([JAEGER_RATE_KEY]);
        let may_state_rates = all_keys.any(|key| memmem::find(request, key.as_bytes()).is_some());
        if !may_state_rates && self.at_ingest.is_none() && self.strategies.is_none() {
            return Ok(None);
        }
        let mut latest = LatestState::default();
        edit_members(request, RESOURCE_SPANS, |resource_spans| {
            let resource = members(resource_spans, RESOURCE)
                .last()
                .transpose()?
                .unwrap_or_default();
            let of_resource = keys.iter().find_map(|key| number(resource, RESOURCE_ATTRIBUTES, key));
            let service = self.service_of(resource);
            let mut of_span = |span: &[u8]| {
                let head = Head::read(span)?;
                let stated = may_state_rates.then(|| stated_rates(span, head.trace_state, keys, of_resource));
                let stated = stated.unwrap_or_default();
                let assumed = service.and_then(|service| assumed_rate(service, &head, stated));
                let rates = Rates {
                    of_trace: stated.of_trace.or(assumed),
                    at_ingest: self.at_ingest.as_ref().map(|schedule| schedule.at(head.unix_nanos)),
                    ..stated
                };
                match latest.with_rates(head.trace_state, rates) {
                    Some(trace_state) => with_trace_state(span, &head, trace_state, assumed).map(Edit::Replace),
                    None => Ok(Edit::Keep),
                }
            };
            let of_scope = |scope_spans: &[u8]| edit_members(scope_spans, SPANS, &mut of_span).map(Edit::from);
            edit_members(resource_spans, SCOPE_SPANS, of_scope).map(Edit::from)
        })
    }

    fn service_of(&self, resource: &[u8]) -> Option<&Service> {
        let services = self.strategies.as_ref()?;
        match attribute(resource, RESOURCE_ATTRIBUTES, "service.name")? {
            ValueRef::String(name) => services.get(std::str::from_utf8(name).ok()?).map(Arc::as_ref),
            _ => None,
        }
    }
}

/// The last result of [`Rates::added_to`]. Neighbours mostly have the same rates, whose digits are then written once.
#[derive(Default)]
struct LatestState {
    sent: Vec<u8>,
    rates: Rates,
    stored: Option<Vec<u8>>,
}

impl LatestState {
    fn with_rates(&mut self, sent: &[u8], rates: Rates) -> Option<&[u8]> {
        if self.sent != sent || self.rates != rates {
            *self = Self {
                sent: sent.to_vec(),
                rates,
                stored: rates.added_to(sent),
            };
        }
        self.stored.as_deref()
    }
}

fn stated_rates(span: &[u8], trace_state: &[u8], keys: &[String], of_resource: Option<f64>) -> Rates {
    let of_span = keys.iter().find_map(|key| number(span, span_field::ATTRIBUTES, key));
    let of_trace = SAMPLER_KEYS.into_iter().find_map(|(type_key, rate_key)| {
        let sampler = attribute(span, span_field::ATTRIBUTES, type_key)?;
        matches!(sampler, ValueRef::String(JAEGER_PROBABILISTIC))
            .then(|| number(span, span_field::ATTRIBUTES, rate_key))?
    });
    Rates {
        of_span: of_span.or(of_resource),
        // A threshold reaches the children by itself.
        of_trace: of_trace.filter(|_| of_threshold(trace_state).is_none()),
        at_ingest: None,
    }
}

/// The rate of a root that states none, if its SDK is known to sample by the served strategy and would have kept its trace.
fn assumed_rate(service: &Service, head: &Head<'_>, stated: Rates) -> Option<f64> {
    if head.has_parent || stated != Rates::default() {
        return None;
    }
    let operation = service.operations.get(std::str::from_utf8(head.name).ok()?)?;
    let rate = operation.assumed.at(head.unix_nanos);
    let is_silent = of_threshold(head.trace_state).is_none() && Rates::read(head.trace_state).is_none();
    (rate < 1.0 && is_silent && ratio_position(&head.trace?) < rate).then_some(rate)
}

fn with_trace_state(span: &[u8], head: &Head<'_>, state: &[u8], assumed: Option<f64>) -> Result<Vec<u8>, Malformed> {
    // A later field overrides an empty one.
    let without_state = match head.trace_state {
        [] => None,
        _ => edit_members(span, span_field::TRACE_STATE, |_| Ok(Edit::Remove))?,
    };
    let mut edited = Vec::with_capacity(span.len() + state.len() + 4);
    edited.extend_from_slice(without_state.as_deref().unwrap_or(span));
    write_bytes(&mut edited, span_field::TRACE_STATE, state);
    if let Some(rate) = assumed {
        let pair = model::value::key_value(ASSUMED_RATE_KEY.as_bytes(), &Value::Double(rate));
        write_bytes(&mut edited, span_field::ATTRIBUTES, &pair);
    }
    Ok(edited)
}

/// Removes a message that has lost all its members in `field`.
fn unless_empty(edited: Option<Vec<u8>>, field: u32) -> Edit {
    match edited {
        Some(message) if members(&message, field).next().is_none() => Edit::Remove,
        edited => edited.into(),
    }
}

fn edit_members(
    message: &[u8],
    field: u32,
    mut edit: impl FnMut(&[u8]) -> Result<Edit, Malformed>,
) -> Result<Option<Vec<u8>>, Malformed> {
    edit_fields(message, |entry| match entry.number == field {
        true => edit(entry.bytes()?),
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

#[cfg(test)]
mod tests;
