//! Parameters of `/api/compare` and `/api/changes`. Unknown parameters are rejected: a misspelt `ok` would let every
//! rollout pass.

use std::sync::Arc;

use comparison::answer::{ComparisonVerdict, Split};
use comparison::differences::Thresholds;
use comparison::selection::Selection;
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use rollouts::plan::{Question, Selector};
use serde::Deserialize;

use super::time::instant;
use super::{NANOS, Params, Rules, excerpt, for_stored_values, nanos, refuse};
use backend::api_error::ApiError;
use backend::querier::ComparedSides;

const COMMON_PARAMS: [&str; 7] = ["q", "since", "start", "end", "errors", "times", "ok"];
const ROLLOUT_PARAMS: [&str; 7] = ["service", "namespace", "env", "old", "new", "ago", "ignore"];
const CHANGES_PARAMS: [&str; 7] = ["q", "since", "start", "end", "ago", "errors", "times"];
/// Longer than an hour, so that the window still holds the start of the rollout when the last verdict is due.
const DEFAULT_SINCE_NANOS: u64 = 70 * 60 * NANOS;

/// The fields of Flagger's webhook payload that are used.
#[derive(Debug, Deserialize)]
pub(crate) struct Canary {
    name: String,
    namespace: String,
}

#[derive(Debug)]
pub(crate) struct CompareParams {
    pub(crate) compared: ComparedSides,
    pub(crate) thresholds: Thresholds,
    /// The verdicts that get status 200.
    pub(crate) ok: Vec<ComparisonVerdict>,
}

pub(crate) fn parse_compare(
    params: &Params,
    canary: Option<Canary>,
    rules: &Rules<'_>,
) -> Result<CompareParams, ApiError> {
    let is_webhook = canary.is_some();
    let mut known = COMMON_PARAMS.to_vec();
    match params.get("q") {
        None => known.extend(ROLLOUT_PARAMS),
        Some(_) => known.push("selection"),
    }
    refuse_unknown(params, &known)?;
    let window = window(params, rules)?;
    let compared = match params.get("q") {
        Some(text) => ComparedSides::Selection(Selection {
            search: search("q", text, rules)?,
            window,
            split: match params.get("selection") {
                None => None,
                Some("window") => Some(Split::Window),
                Some("widened") => Some(Split::Widened),
                Some("slowest") => Some(Split::Slowest),
                Some(_) => return Err(refuse("invalid selection: window, widened or slowest is expected")),
            },
            now_unix_nanos: rules.now_unix_nanos,
        }),
        None => ComparedSides::Rollout(question(params, canary, window, rules)?),
    };
    let verdict = |word: &str| {
        let verdict = ComparisonVerdict::ALL
            .into_iter()
            .find(|verdict| verdict.word() == word.trim());
        verdict.ok_or_else(|| refuse("invalid ok: verdicts such as pass,inconclusive are expected"))
    };
    let ok = match params.get("ok") {
        Some(words) => words.split(',').map(verdict).collect::<Result<_, _>>()?,
        // Flagger reads only the status.
        None if is_webhook => vec![ComparisonVerdict::Pass, ComparisonVerdict::Inconclusive],
        None => ComparisonVerdict::ALL.into(),
    };
    Ok(CompareParams {
        compared,
        thresholds: thresholds(params)?,
        ok,
    })
}

/// `query` is `NAMESPACE/NAME` of a Canary's target, and after a `?` any parameters of `/api/compare`.
pub(crate) fn parse_canary_metric(query: &str, rules: &Rules<'_>) -> Result<CompareParams, ApiError> {
    let (target, params) = query.split_once('?').unwrap_or((query, ""));
    let (namespace, name) = target
        .split_once('/')
        .filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty())
        .ok_or_else(|| refuse("invalid query: NAMESPACE/NAME of a Deployment is expected"))?;
    let canary = Canary {
        name: name.to_owned(),
        namespace: namespace.to_owned(),
    };
    let params = Params::parse(Some(params))?;
    let mut parsed = parse_compare(&params, Some(canary), rules)?;
    // Only a failed check keeps Flagger from promoting, so an inconclusive verdict has to be one.
    if params.get("ok").is_none() {
        parsed.ok = vec![ComparisonVerdict::Pass];
    }
    Ok(parsed)
}

pub(crate) fn parse_changes(
    params: &Params,
    rules: &Rules<'_>,
) -> Result<(root_causes::Question, Thresholds), ApiError> {
    refuse_unknown(params, &CHANGES_PARAMS)?;
    let window = window(params, rules)?;
    let has_start = params.get("start").or(params.get("since")).is_some();
    let earliest_end = if has_start { window.start_unix_nanos + 1 } else { 0 };
    let question = root_causes::Question {
        search: params.get("q").map(|text| search("q", text, rules)).transpose()?,
        start_unix_nanos: has_start.then_some(window.start_unix_nanos),
        // The future has no requests yet, which would look like an outage.
        end_unix_nanos: window.end_unix_nanos.min(rules.now_unix_nanos.max(earliest_end)),
        ago: params.duration_nanos("ago")?.filter(|ago| *ago > 0),
        now_unix_nanos: rules.now_unix_nanos,
    };
    Ok((question, thresholds(params)?))
}

pub(super) fn refuse_unknown(params: &Params, known: &[&str]) -> Result<(), ApiError> {
    match params.pairs.iter().find(|(name, _)| !known.contains(&name.as_str())) {
        Some((name, _)) => Err(refuse(format!(
            "invalid {}: the parameters are {}",
            excerpt(name),
            known.join(", ")
        ))),
        None => Ok(()),
    }
}

fn question(
    params: &Params,
    canary: Option<Canary>,
    window: TimeRange,
    rules: &Rules<'_>,
) -> Result<Question, ApiError> {
    let selector = |name, suffix: &str| match (params.get(name), &canary) {
        (Some(text), _) if text.trim_start().starts_with('{') => search(name, text, rules).map(Selector::Filter),
        (Some(text), _) => Ok(Selector::Name(text.to_owned())),
        (None, Some(canary)) => Ok(Selector::Name(format!("{}{suffix}", canary.name))),
        (None, None) => Ok(Selector::Default),
    };
    let question = Question {
        service: params.get("service").map(str::to_owned),
        old: selector("old", "-primary")?,
        new: selector("new", "")?,
        window,
        ago: params.duration_nanos("ago")?.filter(|ago| *ago > 0),
        environment: params.environment().map(str::to_owned),
        only_running: canary.is_some(),
        namespace: params
            .get("namespace")
            .map(str::to_owned)
            .or(canary.map(|canary| canary.namespace)),
        now_unix_nanos: rules.now_unix_nanos,
    };
    if question.service.is_none() && matches!(question.new, Selector::Default) {
        return Err(refuse("please provide one of the parameters service, new and q"));
    }
    Ok(question)
}

pub(super) fn window(params: &Params, rules: &Rules<'_>) -> Result<TimeRange, ApiError> {
    let range_max = rules.limits.metrics_range_max;
    let nanos_max = nanos(range_max);
    let since = params
        .duration_nanos("since")?
        .unwrap_or(DEFAULT_SINCE_NANOS.min(nanos_max));
    let end_unix_nanos = instant(params, "end")?.unwrap_or(rules.now_unix_nanos);
    let start_unix_nanos = instant(params, "start")?.unwrap_or(end_unix_nanos.saturating_sub(since));
    if end_unix_nanos <= start_unix_nanos {
        return Err(refuse("http parameter start must be before end"));
    }
    if end_unix_nanos - start_unix_nanos > nanos_max {
        return Err(refuse(format!("the time range exceeds metrics_range_max: {range_max}")));
    }
    Ok(TimeRange {
        start_unix_nanos,
        end_unix_nanos,
    })
}

pub(super) fn search(name: &str, text: &str, rules: &Rules<'_>) -> Result<Arc<SearchPlan>, ApiError> {
    let text = &for_stored_values(text, rules)?;
    let request = SearchRequest {
        window: TimeRange::ALWAYS,
        limit: 1,
        spans_per_spanset: 0,
        after: None,
    };
    let plan = query::parse(text).and_then(|query| SearchPlan::new(&query, request));
    plan.map(Arc::new)
        .map_err(|error| refuse(format!("invalid TraceQL query in {name}: {error}")))
}

fn thresholds(params: &Params) -> Result<Thresholds, ApiError> {
    let mut thresholds = Thresholds::default();
    if let Some(text) = params.get("errors") {
        let (number, scale) = text.strip_suffix('%').map_or((text, 1.0), |number| (number, 0.01));
        let share = number.parse::<f64>().ok().map(|number| number * scale);
        // `errors=1` is more likely meant as 1 % than as all requests.
        let share = share.filter(|share| (0.0..1.0).contains(share));
        thresholds.errors =
            share.ok_or_else(|| refuse("invalid errors: a share below 1 such as 0.01 or 1% is expected"))?;
    }
    thresholds.times = params.number("times")?.unwrap_or(thresholds.times);
    if !(1.1..=1000.0).contains(&thresholds.times) {
        return Err(refuse("invalid times: a factor from 1.1 to 1000 is expected"));
    }
    let ignored = params.get("ignore").unwrap_or_default().split(',').map(str::trim);
    thresholds.ignore = ignored.filter(|text| !text.is_empty()).map(str::to_owned).collect();
    Ok(thresholds)
}
