//! The JSON API of Jaeger's UI, which Grafana's Jaeger data source and Kiali call too.
//!
//! A lookup by id always returns the complete, unadjusted trace, so the `start`, `end` and `raw` parameters are
//! ignored.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::json;

use super::search::{self, Criteria, DEPENDENCIES_LOOKBACK};
use super::{encode, metrics};
use crate::plan::{FoundTraces, MICROSECOND, Plan, Request, Selection, invalid, no_route, parse_ids, to_bytes};
use crate::{Error, Result, dependencies, stored, traceql};

const NOT_FOUND: &str = "trace not found";

pub fn plan(request: &Request) -> Result<Plan> {
    Ok(match request.segments()[..] {
        ["api", "services"] => search::services(envelope),
        // Some proxies decode an escaped slash in the service name.
        ["api", "services", ref service @ .., "operations"] => {
            let filter = traceql::all([search::service_is(&service.join("/"))]);
            Plan::values(vec![(traceql::span_name(), filter)], envelope)
        }
        ["api", "operations"] => search::operations(
            request.required("service")?,
            request.get("spanKind").unwrap_or_default(),
            "",
            envelope,
        )?,
        ["api", "traces"] => Plan::traces(selection(request)?, encode::to_json, |found| Ok(traces(&found))),
        // Never an empty 200, on which Grafana's data source panics.
        ["api", "traces", id] => Plan::traces(Selection::Ids(parse_ids([id])?), encode::to_json, |found| {
            Ok(traces(&found.or_not_found(NOT_FOUND)?))
        }),
        ["api", "dependencies"] => dependencies::jaeger(request.lookback(DEPENDENCIES_LOOKBACK)?, envelope),
        ["api", "metrics", name] => metrics::plan(name, request)?,
        ["api", "archive", _] => return Err(Error::Unsupported("archiving traces is not supported")),
        _ => return Err(no_route()),
    })
}

/// Handles `POST /api/transform`, by which the UI opens a file of OTLP JSON.
pub fn transform(body: &[u8], bytes_max: usize) -> Result<Vec<u8>> {
    let request = wire::json::export_request(body).map_err(|error| Error::malformed(error.to_client_text()))?;
    let request = stored::decode(&request)?;
    let mut by_trace = BTreeMap::<_, Vec<_>>::new();
    for span in stored::spans(&request) {
        by_trace.entry(&span.span.trace_id).or_default().push(span);
    }
    let (mut found, mut bytes_left) = (FoundTraces::default(), bytes_max);
    for spans in by_trace.values() {
        let trace = encode::spans_to_json(spans, bytes_left)?;
        bytes_left = bytes_left.saturating_sub(trace.len());
        found.traces.push(trace);
    }
    Ok(traces(&found))
}

/// The body of an error response.
pub fn error(status: u16, message: &str) -> Vec<u8> {
    to_bytes(&json!({"data": null, "total": 0, "limit": 0, "offset": 0, "errors": [{"code": status, "msg": message}]}))
}

fn envelope<T: Serialize>(data: Vec<T>) -> Vec<u8> {
    to_bytes(&json!({"data": data, "total": data.len(), "limit": 0, "offset": 0, "errors": null}))
}

fn traces(found: &FoundTraces) -> Vec<u8> {
    let absent = found.absent.iter();
    let absent = absent.map(|id| json!({"code": 404, "msg": NOT_FOUND, "traceID": stored::trace_id_text(&id.0)}));
    let errors: Vec<_> = absent
        .chain(found.warnings.iter().map(|warning| json!({"msg": warning})))
        .collect();
    let (total, errors) = (found.traces.len(), json!((!errors.is_empty()).then_some(&errors)));
    found.json(
        r#"{"data":["#,
        &format!(r#"],"total":{total},"limit":0,"offset":0,"errors":{errors}}}"#),
    )
}

fn selection(request: &Request) -> Result<Selection> {
    let ids = parse_ids(request.all("traceID"))?;
    if !ids.is_empty() {
        return Ok(Selection::Ids(ids));
    }
    let mut tags = Vec::new();
    for tag in request.all("tag") {
        let (key, value) = tag.split_once(':').ok_or_else(|| invalid("tag"))?;
        tags.push((key.to_owned(), value.to_owned()));
    }
    for json in request.all("tags") {
        tags.extend(search::parse_tags(json).ok_or_else(|| invalid("tags"))?);
    }
    let criteria = Criteria {
        service: request.required("service")?.to_owned(),
        operation: request.get("operation").unwrap_or_default().to_owned(),
        tags,
        start: request.nanos("start", MICROSECOND)?,
        end: request.nanos("end", MICROSECOND)?,
        duration_min: request.duration("minDuration")?,
        duration_max: request.duration("maxDuration")?,
        limit: request.parse("limit")?,
    };
    criteria.search(request.now_unix_nanos).map(Selection::Search)
}
