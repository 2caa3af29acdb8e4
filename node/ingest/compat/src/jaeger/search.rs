//! The queries that all of Jaeger's query APIs share: services, operations and searches.

use query::field::PRECEDENCE;

use crate::otlp::{SpanKind, kind_of};
use crate::plan::{HOUR, Plan, Search, invalid, window};
use crate::traceql::{self, all, any, string};
use crate::{Error, Result};

/// Jaeger's defaults.
const LIMIT: u32 = 100;
const LOOKBACK: u64 = 48 * HOUR;
pub(super) const DEPENDENCIES_LOOKBACK: u64 = 24 * HOUR;
const TAGS_MAX: usize = 32;
/// Keys and values together. The query repeats a key up to 90 times, so one that is too long is not even written.
const TAGS_BYTES_MAX: usize = query::limits::QUERY_BYTES_MAX;

/// Search criteria, all of which must be met by a single span. Times are in nanoseconds. Empty text and zero mean
/// "any".
#[derive(Debug, Default)]
pub(super) struct Criteria {
    pub(super) service: String,
    pub(super) operation: String,
    pub(super) tags: Vec<(String, String)>,
    pub(super) start: Option<u64>,
    pub(super) end: Option<u64>,
    pub(super) duration_min: Option<u64>,
    pub(super) duration_max: Option<u64>,
    pub(super) limit: Option<u32>,
}

impl Criteria {
    pub(super) fn search(self, now_unix_nanos: u64) -> Result<Search> {
        traceql::check_tag_count(self.tags.len(), TAGS_MAX)?;
        let tags_bytes: usize = self.tags.iter().map(|(key, value)| key.len() + value.len()).sum();
        if tags_bytes > TAGS_BYTES_MAX {
            return Err(Error::Malformed(format!(
                "the tags of a search may have at most {TAGS_BYTES_MAX} bytes"
            )));
        }
        let given = |number: Option<u64>| number.filter(|number| *number != 0);
        let mut conditions = Vec::new();
        conditions.extend((!self.service.is_empty()).then(|| service_is(&self.service)));
        conditions.extend((!self.operation.is_empty()).then(|| format!("name = {}", string(&self.operation))));
        conditions.extend(traceql::durations(given(self.duration_min), given(self.duration_max))?);
        conditions.extend(self.tags.iter().map(|(key, value)| tag(key, value)));
        Ok(Search {
            query: all(conditions),
            window: window(self.start, given(self.end).unwrap_or(now_unix_nanos), LOOKBACK)?,
            limit: self.limit.filter(|limit| *limit != 0).unwrap_or(LIMIT),
        })
    }
}

pub(super) fn service_is(name: &str) -> String {
    traceql::shown_service(name, format!("{} = {}", traceql::service(), string(name)))
}

/// The condition for a tag, on the field or attribute that the receivers map the tag to.
fn tag(key: &str, value: &str) -> String {
    let attribute = traceql::tag(&PRECEDENCE, key, value);
    match (key, value, kind_of(value.as_bytes())) {
        ("error", "true", _) => any(["status = error".to_owned(), attribute]),
        ("error", "false", _) => format!("(status != error && !({}))", traceql::tag(&PRECEDENCE, key, "true")),
        ("span.kind", _, Some(kind)) => any([format!("kind = {}", kind.word()), attribute]),
        ("event", ..) => any([format!("event:name = {}", string(value)), attribute]),
        ("hostname", ..) => any([format!("resource.host.name = {}", string(value)), attribute]),
        _ => attribute,
    }
}

/// A JSON object of tags, as both HTTP APIs accept it.
pub(super) fn parse_tags(json: &str) -> Option<Vec<(String, String)>> {
    let Ok(serde_json::Value::Object(tags)) = crate::json::parse(json.as_bytes()) else {
        return None;
    };
    let text = |value: serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Some(tags.into_iter().map(|(key, value)| (key, text(value))).collect())
}

pub(super) fn services(encode: fn(Vec<String>) -> Vec<u8>) -> Plan {
    Plan::values(vec![(traceql::service(), all([]))], encode)
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Operation {
    pub(super) name: String,
    pub(super) span_kind: &'static str,
}

/// The operations of one kind, or of all if `kind` is empty. Spans without a kind are listed as `kindless`: Jaeger's storage
/// leaves their kind empty, and its v3 API calls it internal.
pub(super) fn operations(
    service: &str,
    kind: &str,
    kindless: &'static str,
    encode: fn(Vec<Operation>) -> Vec<u8>,
) -> Result<Plan> {
    let kinds = match (kind, kind_of(kind.as_bytes())) {
        ("", _) => SpanKind::ALL.to_vec(),
        (_, Some(SpanKind::Internal)) if kind == kindless => vec![SpanKind::Unspecified, SpanKind::Internal],
        (_, kind) => vec![kind.ok_or_else(|| invalid("spanKind"))?],
    };
    let lookup = |kind: &SpanKind| {
        let condition = format!("kind = {}", kind.word());
        (traceql::span_name(), all([service_is(service), condition]))
    };
    Ok(Plan::Values {
        lookups: kinds.iter().map(lookup).collect(),
        encode: Box::new(move |lists| {
            let mut operations = Vec::new();
            for (kind, names) in kinds.iter().zip(lists) {
                operations.extend(names.into_iter().map(|name| Operation {
                    name,
                    span_kind: if *kind == SpanKind::Unspecified {
                        kindless
                    } else {
                        kind.word()
                    },
                }));
            }
            operations.sort();
            operations.dedup();
            Ok(encode(operations))
        }),
    })
}
