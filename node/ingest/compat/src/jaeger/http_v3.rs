//! Jaeger's `/api/v3`, whose traces are OTLP JSON. Parameters are named in camelCase or in snake_case.

use serde_json::json;
use wire::json::Dialect;
use wire::tempopb::table::RESOURCE_SPANS;

use super::search::{self, Criteria};
use super::summary::Summary;
use crate::plan::{FoundTraces, Plan, Request, Selection, missing, no_route, parse_ids, to_bytes};
use crate::{Error, Result, protobuf};

pub fn plan(request: &Request) -> Result<Plan> {
    let mut request = request.clone();
    for (name, _) in &mut request.parameters {
        *name = camel_case(name);
    }
    let result = |found: FoundTraces| {
        Ok(found
            .or_not_found("No traces found")?
            .json(r#"{"result":{"resourceSpans":["#, "]}}"))
    };
    Ok(match request.segments()[..] {
        ["api", "v3", "services"] => search::services(|names| to_bytes(&json!({"services": names}))),
        ["api", "v3", "operations"] => {
            let (service, kind) = (
                request.required("service")?,
                request.get("spanKind").unwrap_or_default(),
            );
            search::operations(service, kind, "internal", |operations| {
                to_bytes(&json!({"operations": operations}))
            })?
        }
        ["api", "v3", "traces", id] => Plan::traces(Selection::Ids(parse_ids([id])?), resource_spans, result),
        ["api", "v3", "traces"] => Plan::traces(selection(&request)?, resource_spans, result),
        ["api", "v3", "trace-summaries"] => Plan::traces(
            selection(&request)?,
            |trace, _| Ok(Summary::of(trace)?.to_json()),
            |found| Ok(found.json(r#"{"summaries":["#, "]}")),
        ),
        _ => return Err(no_route()),
    })
}

/// The body of an error response.
pub fn error(status: u16, message: &str) -> Vec<u8> {
    to_bytes(&json!({"error": {"httpCode": status, "message": message}}))
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut out = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        out.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        out.extend(letters);
    }
    out
}

/// A trace's `ResourceSpans`, separated by commas.
fn resource_spans(trace: &[u8], _: usize) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    protobuf::for_each(trace, 1, |group| {
        if !out.is_empty() {
            out.push(b',');
        }
        Ok(wire::json::write(&RESOURCE_SPANS, group, Dialect::Otlp, &mut out)?)
    })?;
    Ok(out)
}

fn selection(request: &Request) -> Result<Selection> {
    if request.get("query.filter").is_some() {
        return Err(Error::malformed("query.filter is not supported: use query.attributes"));
    }
    let time = |name| request.parse_with(name, unix_nanos)?.ok_or_else(|| missing(name));
    let criteria = Criteria {
        service: request.get("query.serviceName").unwrap_or_default().to_owned(),
        operation: request.get("query.operationName").unwrap_or_default().to_owned(),
        tags: request
            .parse_with("query.attributes", search::parse_tags)?
            .unwrap_or_default(),
        start: Some(time("query.startTimeMin")?),
        end: Some(time("query.startTimeMax")?),
        duration_min: request.duration("query.durationMin")?,
        duration_max: request.duration("query.durationMax")?,
        limit: request
            .parse("query.searchDepth")?
            .or(request.parse("query.numTraces")?),
    };
    criteria.search(request.now_unix_nanos).map(Selection::Search)
}

/// RFC 3339. Grafana does not escape the `+` of an offset, which therefore arrives as a space.
fn unix_nanos(text: &str) -> Option<u64> {
    let time: jiff::Timestamp = text.replace(' ', "+").parse().ok()?;
    time.as_nanosecond().max(0).try_into().ok()
}
