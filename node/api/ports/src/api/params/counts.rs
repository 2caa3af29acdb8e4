//! Parameters of `/api/counts`.

use std::sync::Arc;

use counts::{Breakdown, ExactSteps, Plan};
use query::SearchPlan;

use super::time::instant;
use super::{NANOS, Params, Rules, nanos, refuse};
use backend::api_error::ApiError;

const DEFAULT_SINCE_NANOS: u64 = 3_600 * NANOS;
const STEPS_MAX: u64 = 1_500;

/// The plan, the steps as they were asked for, and the filter.
pub(crate) fn parse_counts(
    params: &Params,
    rules: &Rules<'_>,
) -> Result<(Plan, ExactSteps, Option<Arc<SearchPlan>>), ApiError> {
    super::compare::refuse_unknown(params, &["by", "service", "env", "q", "since", "start", "end", "step"])?;
    let breakdown = match params.get("by") {
        None | Some("service") => Breakdown::Services,
        Some("operation") => Breakdown::Operations,
        Some("pod") => Breakdown::Pods,
        Some("call") => Breakdown::Calls,
        Some(_) => return Err(refuse("invalid by: service, operation, pod or call is expected")),
    };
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
        // An empty name selects the spans without one.
        service: params
            .pairs
            .iter()
            .find(|(name, _)| name == "service")
            .map(|(_, value)| value.clone()),
        environment: params.get("env").map(str::to_owned),
        ..Plan::everything()
    };
    Ok((plan.covering(asked, 1), asked, filter))
}
