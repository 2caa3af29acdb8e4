//! Parameters of metrics queries.

use std::sync::Arc;

use model::cells::INTERVAL_NANOS;
use query::ast::{Body, Function, MetricsExpr};
use query::metrics::{Intervals, MetricsPlan, MetricsRequest};
use settings::Limits;

use super::time::instant;
use super::{NANOS, Params, Rules, duration_text, excerpt, for_stored_values, invalid_query, nanos, refuse};
use backend::api_error::ApiError;

/// The default range of a metrics query, as in Tempo.
const DEFAULT_SINCE_NANOS: u64 = 3600 * NANOS;
/// Time for spans to arrive before a scrape counts them.
const SCRAPE_DELAY_NANOS: u64 = 60 * NANOS;
/// Bounded because the scrape page repeats the name for each series.
const METRIC_NAME_BYTES_MAX: usize = 200;

/// A validated metrics query, before it is planned.
#[derive(Debug, PartialEq)]
pub(crate) struct MetricsParams {
    pub(crate) query: String,
    pub(crate) request: MetricsRequest,
    pub(crate) series_max: u32,
    /// Longer than `metrics_range_max`, so that summaries or a sample answer it if they can.
    is_long_range: bool,
    now_unix_nanos: u64,
}

/// Whether a metrics query is a range query or an instant query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Range,
    Instant,
}

pub(crate) fn parse_metrics(params: &Params, shape: Shape, rules: &Rules<'_>) -> Result<MetricsParams, ApiError> {
    // Older versions of Grafana send `query`.
    let query = params.get("q").or(params.get("query")).unwrap_or_default().to_owned();
    if query.is_empty() {
        return Err(refuse("invalid q: a metrics query is expected"));
    }
    let query = for_stored_values(&query, rules)?;
    let (start, end) = bounds(params, rules)?;
    if end <= start {
        return Err(refuse("http parameter start must be before end"));
    }
    let is_long_range = end - start > nanos(rules.limits.metrics_range_max);
    let is_instant = flag(params, "instant")?.unwrap_or(false) || shape == Shape::Instant;
    let step = step(params)?;
    // Drilldown asks for one step as long as its range. Aligned steps would count spans on both sides of it.
    let is_one_step = step.is_some_and(|step| step.saturating_add(NANOS) >= end - start);
    let intervals = if is_instant || (is_one_step && is_comparison(&query)) {
        Intervals::instant(start, end)
    } else {
        let mut step = match step {
            None | Some(0) => Intervals::auto_step_nanos(start, end),
            Some(step) => step,
        };
        let count_max = u64::from(rules.query.metrics_intervals_max);
        if is_long_range {
            // Aligning the range adds up to two intervals.
            let shortest = (end - start).div_ceil(count_max.saturating_sub(2).max(1));
            step = step
                .max(shortest)
                .checked_next_multiple_of(INTERVAL_NANOS)
                .unwrap_or(u64::MAX);
        } else if (end - start).div_ceil(step) > count_max {
            return Err(refuse(format!(
                "invalid step: too small, more than {count_max} intervals (metrics_intervals_max)"
            )));
        }
        Intervals::range(start, end, step)
    };
    let capped = |name, max: u32| params.positive(name).map(|count| count.unwrap_or(max).min(max));
    let exemplars_max = rules.limits.exemplars_max;
    let exemplars = match params.get("exemplars") {
        None | Some("true") => exemplars_max,
        Some("false") => 0,
        // Zero means the default; `false` and the hint `exemplars=false` turn exemplars off.
        Some(_) => capped("exemplars", exemplars_max)?,
    };
    let series_max = capped("maxSeries", rules.limits.metrics_series_max)?;
    let params = MetricsParams {
        query,
        request: MetricsRequest {
            intervals: intervals.map_err(|error| refuse(error.to_string()))?,
            exemplars: exemplars as usize,
        },
        series_max,
        is_long_range,
        now_unix_nanos: rules.now_unix_nanos,
    };
    if is_long_range {
        check_long_range(&*params.plan()?, end - start, rules)?;
    }
    Ok(params)
}

fn is_comparison(text: &str) -> bool {
    matches!(query::parse(text).map(|query| query.body), Ok(Body::Metrics(MetricsExpr::Pipeline { first, .. }))
        if matches!(first.function, Function::Compare { .. }))
}

impl MetricsParams {
    pub(crate) fn plan(&self) -> Result<Arc<MetricsPlan>, ApiError> {
        let plan = MetricsPlan::new(&super::parse_query(&self.query)?, self.request);
        let plan = plan.map_err(invalid_query)?.at(self.now_unix_nanos);
        let plan = if self.is_long_range {
            plan.into_long_range()
        } else {
            plan
        };
        Ok(Arc::new(plan))
    }
}

/// The way out for a query over a long range that only a scan can answer; `None` for any other query.
pub(crate) fn long_scan_advice(plan: &MetricsPlan) -> Option<&'static str> {
    let advice = "Any range is answered for rates, counts and functions of duration whose filter and by() name only \
                  resource.service.name, name, kind, status and nestedSetParent < 0. Other queries are estimated if they \
                  end in with(sample=true)";
    (plan.is_long_range() && plan.summary_pipelines().is_none() && !plan.may_estimate()).then_some(advice)
}

/// Refuses a scan beyond a `metrics_range_max` that was changed. The default leaves it to the query's budget, because
/// Drilldown's breakdowns and comparisons cannot be given a hint.
fn check_long_range(plan: &MetricsPlan, range_nanos: u64, rules: &Rules<'_>) -> Result<(), ApiError> {
    let is_changed = rules.limits.metrics_range_max != Limits::default().metrics_range_max;
    let Some(advice) = long_scan_advice(plan).filter(|_| is_changed) else {
        return Ok(());
    };
    Err(refuse(format!(
        "metrics query time range exceeds metrics_range_max: {} is longer than {}. {advice}",
        duration_text(range_nanos),
        duration_text(nanos(rules.limits.metrics_range_max))
    )))
}

/// Parses `/metrics/query`: the gauge's name, and an instant query over a window of `since` that ended `delay` ago.
pub(crate) fn parse_scrape(params: &Params, rules: &Rules<'_>) -> Result<(String, MetricsParams), ApiError> {
    let name = params.get("name").unwrap_or_default();
    let is_letter = |letter: char| letter.is_ascii_alphabetic() || letter == '_' || letter == ':';
    let is_valid =
        name.starts_with(is_letter) && name.chars().all(|letter| is_letter(letter) || letter.is_ascii_digit());
    if !is_valid || name.len() > METRIC_NAME_BYTES_MAX {
        let name = excerpt(name);
        return Err(refuse(format!(
            "invalid name: {name:?} is not a metric name such as checkout_seconds, of at most {METRIC_NAME_BYTES_MAX} bytes"
        )));
    }
    let delay = params.duration_nanos("delay")?.unwrap_or(SCRAPE_DELAY_NANOS);
    let earlier = Rules {
        now_unix_nanos: rules.now_unix_nanos.saturating_sub(delay),
        ..*rules
    };
    Ok((name.to_owned(), parse_metrics(params, Shape::Instant, &earlier)?))
}

/// `start` and `end`, each with a default: the end is now, the start `since` before the end.
pub(crate) fn bounds(params: &Params, rules: &Rules<'_>) -> Result<(u64, u64), ApiError> {
    let now = rules.now_unix_nanos;
    let since = params.duration_nanos("since")?.unwrap_or(DEFAULT_SINCE_NANOS);
    let end = instant(params, "end")?.unwrap_or(now);
    let start = instant(params, "start")?.unwrap_or(end.min(now).saturating_sub(since));
    Ok((start, end))
}

/// A window in unix seconds. By default it ends now and is an hour long.
pub(crate) fn window_of(
    start: Option<&str>,
    end: Option<&str>,
    rules: &Rules<'_>,
) -> Result<(String, String), ApiError> {
    let pair = |name, text: Option<&str>| (name, text.unwrap_or_default().to_owned());
    let (start, end) = bounds(&Params::from_pairs(vec![pair("start", start), pair("end", end)]), rules)?;
    Ok(((start / NANOS).to_string(), end.div_ceil(NANOS).to_string()))
}

/// Seconds with or without a fraction, or a duration.
#[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
fn step(params: &Params) -> Result<Option<u64>, ApiError> {
    let Some(text) = params.get("step") else {
        return Ok(None);
    };
    if let Ok(seconds) = text.parse::<f64>() {
        let nanos = seconds * 1e9;
        if !(0.0..9.2e18).contains(&nanos) {
            return Err(refuse(format!("invalid step: {:?} must be positive", excerpt(text))));
        }
        return Ok(Some(nanos.round() as u64));
    }
    params.duration_nanos("step")
}

/// A boolean, in the forms of Go's `strconv.ParseBool`.
pub(crate) fn flag(params: &Params, name: &'static str) -> Result<Option<bool>, ApiError> {
    Ok(match params.get(name) {
        None => None,
        Some("true" | "1" | "t" | "T" | "TRUE" | "True") => Some(true),
        Some("false" | "0" | "f" | "F" | "FALSE" | "False") => Some(false),
        Some(other) => {
            return Err(refuse(format!(
                "invalid {name}: {:?} is neither true nor false",
                excerpt(other)
            )));
        }
    })
}

#[cfg(test)]
mod tests;
