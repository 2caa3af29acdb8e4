//! Parameters of `/api/counts`, `/api/errors` and `/metrics/requests`.

use std::collections::BTreeSet;
use std::sync::Arc;

use counts::{Breakdown, ExactSteps, Plan, ScanPolicy};
use error_groups::{PeerChoice, PeerKind, Selection, Status};
use query::SearchPlan;

use super::time::instant;
use super::{NANOS, Params, Rules, flag, nanos, refuse};
use backend::api_error::ApiError;

const DEFAULT_SINCE_NANOS: u64 = 3_600 * NANOS;
const STEPS_MAX: u64 = 1_500;
/// The windows of the usual burn-rate alerts.
const DEFAULT_WINDOWS: &str = "5m,30m,1h,6h";
const DEFAULT_THRESHOLDS: &str = "500ms";
const DURATIONS_MAX: usize = 8;

const LIMIT_MAX: u32 = 1_000;
/// The text that filters error groups is compared with each of them.
const TEXT_BYTES_MAX: usize = 4_096;
/// The parameters of [`CountedRange`].
const COUNTED: [&str; 13] = [
    "service",
    "namespace",
    "operation",
    "peer",
    "type",
    "system",
    "env",
    "since",
    "start",
    "end",
    "step",
    "prefer",
    "limit",
];

/// The spans and steps of a request for counts or errors.
#[derive(Debug, Clone)]
pub(crate) struct CountedRange {
    pub(crate) plan: Plan,
    /// As they were asked for.
    pub(crate) steps: ExactSteps,
    pub(crate) namespace: Option<String>,
    pub(crate) operation: Option<String>,
    pub(crate) peer: Option<PeerChoice>,
    /// The most rows or groups.
    pub(crate) limit: usize,
}

#[derive(Debug)]
pub(crate) struct CountsParams {
    pub(crate) counted: CountedRange,
    pub(crate) filter: Option<Arc<SearchPlan>>,
    pub(crate) wants_rows: bool,
}

#[derive(Debug)]
pub(crate) struct ErrorsParams {
    pub(crate) counted: CountedRange,
    /// `None` if the request names none.
    pub(crate) selection: Option<Selection>,
    pub(crate) statuses: Vec<Status>,
    pub(crate) text: Option<String>,
}

pub(crate) fn parse_counts(params: &Params, rules: &Rules<'_>) -> Result<CountsParams, ApiError> {
    super::compare::refuse_unknown(params, &[&["by", "q", "rows"], &COUNTED[..]].concat())?;
    let breakdown = match params.get("by") {
        None | Some("service") => Breakdown::Services,
        Some("operation") => Breakdown::Operations,
        Some("pod") => Breakdown::Pods,
        Some("call") => Breakdown::Calls,
        Some("statement") => Breakdown::Statements,
        Some("slowest") => Breakdown::Slowest,
        Some(_) => {
            return Err(refuse(
                "invalid by: service, operation, pod, call, statement or slowest is expected",
            ));
        }
    };
    let counted = parse_counted(params, rules, breakdown)?;
    if counted.operation.is_some() && !matches!(breakdown, Breakdown::Operations | Breakdown::Slowest) {
        return Err(refuse("invalid operation: it needs by=operation or by=slowest"));
    }
    if counted.peer.is_some() && !matches!(breakdown, Breakdown::Calls | Breakdown::Statements) {
        return Err(refuse("invalid peer: it needs by=call or by=statement"));
    }
    if params.get("limit").is_some() && !breakdown.is_detailed() {
        return Err(refuse("invalid limit: it needs by=statement or by=slowest"));
    }
    let filter = params
        .get("q")
        .map(|text| super::compare::search("q", text, rules))
        .transpose()?;
    let range_max = rules.limits.metrics_range_max;
    if filter.as_ref().is_some_and(|filter| filter.follows_links()) {
        return Err(refuse("invalid q: counts do not follow links"));
    }
    if filter.is_some() && counted.steps.end_unix_nanos - counted.steps.start_unix_nanos > nanos(range_max) {
        return Err(refuse(format!(
            "with q, the time range may not exceed metrics_range_max: {range_max}"
        )));
    }
    Ok(CountsParams {
        counted,
        filter,
        wants_rows: flag(params, "rows")?.unwrap_or(true),
    })
}

pub(crate) fn parse_errors(params: &Params, rules: &Rules<'_>) -> Result<ErrorsParams, ApiError> {
    super::compare::refuse_unknown(params, &[&["origin", "status", "text"], &COUNTED[..]].concat())?;
    let counted = parse_counted(params, rules, Breakdown::Errors)?;
    let selection = match (params.get("origin"), &counted.operation, &counted.peer) {
        (None, None, None) => None,
        (Some("trace"), None, None) => Some(Selection::OriginInTrace),
        (Some("service"), None, None) => Some(Selection::OriginInService),
        (Some(_), None, None) => return Err(refuse("invalid origin: trace or service is expected")),
        (None, Some(operation), None) => Some(Selection::Operation(operation.clone())),
        (None, None, Some(peer)) => Some(Selection::Peer(peer.clone())),
        _ => return Err(refuse("only one of origin, operation and peer may be given")),
    };
    let status = |word: &str| {
        let known = Status::ALL.into_iter().find(|status| status.word() == word);
        known.ok_or_else(|| refuse("invalid status: new, regressed, ongoing or unknown is expected"))
    };
    let statuses = match params.get("status") {
        Some(words) => words.split(',').map(status).collect::<Result<_, _>>()?,
        None => Status::ALL.into(),
    };
    let text = params.get("text");
    if text.is_some_and(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(refuse(format!(
            "invalid text: it may have {TEXT_BYTES_MAX} bytes at most"
        )));
    }
    Ok(ErrorsParams {
        counted,
        selection,
        statuses,
        text: text.map(str::to_owned),
    })
}

fn parse_counted(params: &Params, rules: &Rules<'_>, breakdown: Breakdown) -> Result<CountedRange, ApiError> {
    let steps = parse_steps(params, rules.now_unix_nanos)?;
    let peer = parse_peer(params)?;
    let default_limit = if breakdown == Breakdown::Statements { 500 } else { 100 };
    let limit = params.positive("limit")?.unwrap_or(default_limit);
    if limit > LIMIT_MAX {
        return Err(refuse(format!("invalid limit: it may be {LIMIT_MAX} at most")));
    }
    let plan = Plan {
        breakdowns: vec![breakdown],
        service: params.get_even_if_empty("service").map(str::to_owned),
        peers: peer.as_ref().map(|peer| vec![peer.name.clone()]),
        environment: params.environment().map(str::to_owned),
        scanning: match params.get("prefer") {
            None | Some("precision") => ScanPolicy::Usual,
            Some("summaries") => ScanPolicy::Sparing,
            Some(_) => return Err(refuse("invalid prefer: precision or summaries is expected")),
        },
        ..Plan::everything()
    };
    Ok(CountedRange {
        plan: plan.covering(steps, 1),
        steps,
        namespace: params.get_even_if_empty("namespace").map(str::to_owned),
        operation: params.get_even_if_empty("operation").map(str::to_owned),
        peer,
        limit: limit as usize,
    })
}

fn parse_steps(params: &Params, now_unix_nanos: u64) -> Result<ExactSteps, ApiError> {
    let since = params.duration_nanos("since")?.unwrap_or(DEFAULT_SINCE_NANOS);
    // A search takes whole seconds, and can then cover the same range.
    let whole_second = now_unix_nanos.next_multiple_of(NANOS);
    let end_unix_nanos = instant(params, "end")?.unwrap_or(whole_second);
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
    Ok(ExactSteps {
        start_unix_nanos,
        end_unix_nanos,
        step_nanos,
    })
}

fn parse_peer(params: &Params) -> Result<Option<PeerChoice>, ApiError> {
    let kind = match params.get("type") {
        None => None,
        Some("database") => Some(PeerKind::Database),
        Some("host") => Some(PeerKind::Host),
        Some("queue") => Some(PeerKind::Queue),
        Some(_) => return Err(refuse("invalid type: database, host or queue is expected")),
    };
    let system = params.get_even_if_empty("system").map(str::to_owned);
    match params.get_even_if_empty("peer") {
        None if kind.is_some() || system.is_some() => Err(refuse("type and system need a peer")),
        name => Ok(name.map(|name| PeerChoice {
            name: name.to_owned(),
            kind,
            system,
        })),
    }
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
        environment: params.environment().map(str::to_owned),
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
