//! `/api/metrics`, the backend of the Monitor tab of Jaeger's UI: calls, errors and latencies, computed from the stored
//! spans.
//!
//! Each point covers the `ratePer` up to it, and at least one `step`.

use std::collections::HashMap;

use query::metrics::Series;
use query::value::Static;
use serde::Serialize;
use serde_json::json;

use super::search::service_is;
use crate::Result;
use crate::otlp::kind_of;
use crate::plan::{HOUR, MILLISECOND, Plan, Request, invalid, missing, no_route, to_bytes};
use crate::traceql::{self, any};

const STEP: u64 = 5_000 * MILLISECOND;

/// Turns the results of a metric's queries into its series.
type Derive = fn(Vec<Series>, Vec<Series>) -> Vec<Series>;

pub(super) fn plan(name: &str, request: &Request) -> Result<Plan> {
    if name == "minstep" {
        return Ok(Plan::Ready(to_bytes(
            &json!({"data": 1, "total": 0, "limit": 0, "offset": 0, "errors": null}),
        )));
    }
    let is_grouped = request.parse("groupByOperation")?.unwrap_or(false);
    let (prefix, labels) = if is_grouped {
        ("service_operation", ", name")
    } else {
        ("service", "")
    };
    let (spans, by) = (span_condition(request)?, format!("by ({}{labels})", traceql::service()));
    let calls = format!("{{ {spans} }} | rate() {by}");
    let (suffix, help, queries, derive): (_, _, _, Derive) = match name {
        "calls" => ("call_rate", "calls per second", vec![calls], |calls, _| calls),
        "errors" => {
            let errors = format!("{{ {spans} && status = error }} | rate() {by}");
            (
                "error_rate",
                "errors as a fraction of calls",
                vec![calls, errors],
                error_fractions,
            )
        }
        "latencies" => {
            let quantile =
                request.parse_with("quantile", |text| text.parse().ok().filter(|q| (0.0..=1.0).contains(q)))?;
            let quantile = Static::Float(quantile.map(f64::abs).ok_or_else(|| missing("quantile"))?);
            let query = format!("{{ {spans} }} | quantile_over_time(duration, {quantile}) {by}");
            (
                "latencies",
                "latency quantile in milliseconds",
                vec![query],
                milliseconds,
            )
        }
        _ => return Err(no_route()),
    };
    let encode = move |results: Vec<Vec<Series>>| {
        let mut results = results.into_iter();
        let series = derive(results.next().unwrap_or_default(), results.next().unwrap_or_default());
        let mut out = format!(r#"{{"name":"{prefix}_{suffix}","type":"GAUGE","help":"{help}","metrics":"#).into_bytes();
        crate::stored::write_array(&mut out, series.iter().map(metric), usize::MAX)?;
        out.push(b'}');
        Ok(out)
    };
    Ok(Plan::Series {
        queries,
        window: request.lookback(HOUR)?,
        step_nanos: request.nanos("step", MILLISECOND)?.unwrap_or(STEP),
        sliding_nanos: request.nanos("ratePer", MILLISECOND)?.unwrap_or(0),
        encode: Box::new(encode),
    })
}

fn span_condition(request: &Request) -> Result<String> {
    request.required("service")?;
    let mut kinds = Vec::new();
    for name in request.all("spanKind") {
        let kind = kind_of(name.as_bytes()).ok_or_else(|| invalid("spanKind"))?;
        kinds.push(format!("kind = {}", kind.word()));
    }
    let kinds = if kinds.is_empty() {
        "kind = server".to_owned()
    } else {
        any(kinds)
    };
    Ok(format!(
        "{} && {kinds}",
        any(request.all("service").into_iter().map(service_is))
    ))
}

/// The service and, if grouped by it, the operation.
fn names(series: &Series) -> Vec<&str> {
    let texts = series.labels.iter().filter_map(|(_, value)| match value {
        Static::Str(text) => Some(&**text),
        _ => None,
    });
    texts.collect()
}

/// A step without calls has no point.
fn error_fractions(mut calls: Vec<Series>, errors: Vec<Series>) -> Vec<Series> {
    let errors: HashMap<_, _> = errors
        .iter()
        .map(|series| (names(series).join("\0"), &series.samples[..]))
        .collect();
    for series in &mut calls {
        let errors = errors.get(&names(series).join("\0")).copied().unwrap_or_default();
        series.samples.retain(|(_, rate)| *rate > 0.0);
        for (time, rate) in &mut series.samples {
            let found = errors.binary_search_by_key(time, |(time, _)| *time);
            // Spans may arrive between the two queries.
            *rate = found.map_or(0.0, |at| (errors[at].1 / *rate).min(1.0));
        }
    }
    calls
}

/// Converts seconds to milliseconds, and drops the 0 that TraceQL returns for a step without spans.
fn milliseconds(mut quantiles: Vec<Series>, _: Vec<Series>) -> Vec<Series> {
    for series in &mut quantiles {
        series.samples.retain(|(_, seconds)| *seconds > 0.0);
        series.samples.iter_mut().for_each(|(_, value)| *value *= 1000.0);
    }
    quantiles
}

fn metric(series: &Series) -> impl Serialize {
    let labels = ["service_name", "operation"].into_iter().zip(names(series));
    let points = series.samples.iter().map(|(unix_nanos, value)| {
        let time = jiff::Timestamp::from_nanosecond((*unix_nanos).into()).unwrap_or_default();
        json!({"timestamp": time, "gaugeValue": {"doubleValue": value}})
    });
    json!({
        "labels": Vec::from_iter(labels.map(|(name, value)| json!({"name": name, "value": value}))),
        "metricPoints": Vec::from_iter(points),
    })
}
