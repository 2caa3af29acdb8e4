//! Parameters of `/api/counts` and `/metrics/requests`.

use std::collections::BTreeSet;
use std::sync::Arc;

use counts::{Breakdown, ExactSteps, Plan};
use query::SearchPlan;

use super::time::instant;
use super::{NANOS, Params, Rules, nanos, refuse};
use backend::api_error::ApiError;

const DEFAULT_SINCE_NANOS: u64 = 3_600 * NANOS;
const STEPS_MAX: u64 = 1_500;
/// The windows of the usual burn-rate alerts.
const DEFAULT_WINDOWS: &str = "5m,30m,1h,6h";
const DEFAULT_THRESHOLDS: &str = "500ms";
const DURATIONS_MAX: usize = 8;

/// The plan, the steps as they were asked for, and the filter.
pub(crate) fn parse_counts(
    params: &Params,
    rules: &Rules<'_>,
) -> Result<(Plan, ExactSteps, Option<Arc<SearchPlan>>), ApiError> {
    super::compare::refuse_unknown(
        params,
        &[
            "by",
            "service",
            "namespace",
            "operation",
            "env",
            "q",
            "since",
            "start",
            "end",
            "step",
            "rows",
        ],
    )?;
    let breakdown = match params.get("by") {
        None | Some("service") => Breakdown::Services,
        Some("operation") => Breakdown::Operations,
        Some("pod") => Breakdown::Pods,
        Some("call") => Breakdown::Calls,
        Some(_) => return Err(refuse("invalid by: service, operation, pod or call is expected")),
    };
    if params.get_even_if_empty("operation").is_some() && breakdown != Breakdown::Operations {
        return Err(refuse("invalid operation: it needs by=operation"));
    }
    let since = params.duration_nanos("since")?.unwrap_or(DEFAULT_SINCE_NANOS);
    let end_unix_nanos = instant(params, "end")?.unwrap_or(rules.now_unix_nanos);
    let start_unix_nanos = instant(params, "start")?.unwrap_or(end_unix_nanos.saturating_sub(since));
    if end_unix_nanos <= start_unix_nanos {
        return Err(refuse("http parameter start must be before end"));
    }
    let length = end_unix_nanos - start_unix_nanos;
    let step_nanos = params.duration_nanos("step")?.unwrap_or(length).min(length);
    if step_nanos < length.div_ceil(STEPS_MAX) {
        return Err(refuse(format!(
            "invalid step: the range may have {STEPS_MAX} steps at most"
        )));
    }
    let filter = params
        .get("q")
        .map(|text| super::compare::search("q", text, rules))
        .transpose()?;
    let range_max = rules.limits.metrics_range_max;
    if filter.as_ref().is_some_and(|filter| filter.follows_links()) {
        return Err(refuse("invalid q: counts do not follow links"));
    }
    if filter.is_some() && length > nanos(range_max) {
        return Err(refuse(format!(
            "with q, the time range may not exceed metrics_range_max: {range_max}"
        )));
    }
    let asked = ExactSteps {
        start_unix_nanos,
        end_unix_nanos,
        step_nanos,
    };
    let plan = Plan {
        breakdowns: vec![breakdown],

        service: params.get_even_if_empty("service").map(str::to_owned),
        environment: params.get("env").map(str::to_owned),
        ..Plan::everything()
    };
    Ok((plan.covering(asked, 1), asked, filter))
}

/// A duration, and its text for a label.
pub(crate) struct NamedDuration {
    pub(crate) name: String,
    pub(crate) nanos: u64,
}

pub(crate) struct Window {
    pub(crate) name: String,
    pub(crate) plan: Plan,
}

pub(crate) struct RequestGauges {
    /// Tells how long requests take, and so how long before a window those may start that end in it.
    pub(crate) last_day: Plan,
    pub(crate) windows: Vec<Window>,
    pub(crate) thresholds: Vec<NamedDuration>,
}

pub(crate) fn parse_request_gauges(params: &Params, rules: &Rules<'_>) -> Result<RequestGauges, ApiError> {
    super::compare::refuse_unknown(params, &["by", "service", "env", "window", "threshold"])?;
    let breakdown = match params.get("by") {
        None | Some("service") => Breakdown::Services,
        Some("operation") => Breakdown::Operations,
        Some(_) => return Err(refuse("invalid by: service or operation is expected")),
    };
    let plan = Plan {
        breakdowns: vec![breakdown],
        service: params.get("service").map(str::to_owned),
        environment: params.get("env").map(str::to_owned),
        ..Plan::everything()
    };
    let latest = |nanos: u64| {
        let step_nanos = nanos.min(rules.now_unix_nanos);
        let steps = ExactSteps {
            start_unix_nanos: rules.now_unix_nanos - step_nanos,
            end_unix_nanos: rules.now_unix_nanos,
            step_nanos,
        };
        plan.clone().covering(steps, 1)
    };
    let window = |NamedDuration { name, nanos }| Window {
        name,
        plan: latest(nanos),
    };
    Ok(RequestGauges {
        last_day: Plan {
            breakdowns: vec![Breakdown::Services],
            exact: None,
            ..latest(86_400 * NANOS)
        },
        windows: durations(params, "window", DEFAULT_WINDOWS)?
            .into_iter()
            .map(window)
            .collect(),
        thresholds: durations(params, "threshold", DEFAULT_THRESHOLDS)?,
    })
}

/// The distinct values of a comma-separated list.
fn durations(params: &Params, name: &'static str, default: &str) -> Result<Vec<NamedDuration>, ApiError> {
    let texts = BTreeSet::from_iter(params.get(name).unwrap_or(default).split(','));
    if texts.len() > DURATIONS_MAX {
        return Err(refuse(format!("invalid {name}: at most {DURATIONS_MAX} are allowed")));
    }
    let parse = |text: &str| match Params::from_pairs(vec![(name, text.to_owned())]).duration_nanos(name)? {
        Some(nanos @ 1..) => Ok(NamedDuration {
            name: text.to_owned(),
            nanos,
        }),
        _ => Err(refuse(format!("invalid {name}: a duration such as 5m is expected"))),
    };
    texts.into_iter().map(parse).collect()
}
