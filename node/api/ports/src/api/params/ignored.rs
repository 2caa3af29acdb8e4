//! Known parameters that have no effect on a request. Clients send them, so they are accepted, and named in a header.

use http::{HeaderName, HeaderValue};

use super::{Params, flag};

/// The queries of Tempo's API, as far as they differ in the parameters that they ignore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TempoQuery {
    TraceV1,
    TraceV2,
    Search,
    /// Tag names or values.
    Tags,
    MetricsRange,
    MetricsInstant,
}

const PRUNING: [&str; 3] = [
    "span_pruning_group_by",
    "span_pruning_min_spans",
    "span_pruning_max_parent_depth",
];

/// The header `X-Vivace-Ignored`, if the query string has such parameters.
pub(crate) fn ignored_header(kind: TempoQuery, query: Option<&str>) -> Option<(HeaderName, HeaderValue)> {
    let names = ignored(kind, &Params::parse(query).ok()?).join(", ");
    let value = HeaderValue::try_from(names).ok().filter(|value| !value.is_empty())?;
    Some((HeaderName::from_static("x-vivace-ignored"), value))
}

fn ignored(kind: TempoQuery, params: &Params) -> Vec<&'static str> {
    let has = |name| params.get(name).is_some();
    let is_on = |name| matches!(flag(params, name), Ok(Some(true)));
    let is_trace = matches!(kind, TempoQuery::TraceV1 | TempoQuery::TraceV2);
    let is_v2 = kind == TempoQuery::TraceV2;
    let is_tags = kind == TempoQuery::Tags;
    let is_instant = kind == TempoQuery::MetricsInstant || (kind == TempoQuery::MetricsRange && is_on("instant"));
    let has_window = is_trace || is_tags || is_instant || matches!(kind, TempoQuery::Search | TempoQuery::MetricsRange);
    let picks = is_v2 && has("q");
    let rules: [(bool, &[&'static str]); 9] = [
        (has_window && (has("start") || (is_trace && has("end"))), &["since"]),
        (is_instant, &["step", "exemplars"]),
        // Tempo ends a list early to save work; Vivace's is complete.
        (is_tags, &["maxStaleValues"]),
        (is_trace, &["blockStart", "blockEnd"]),
        (is_trace && !is_v2, &["q", "span_pruning", "classify"]),
        (is_trace && !picks, &["keep_hierarchy", "match_depth"]),
        (is_trace && !(picks && is_on("keep_hierarchy")), &["ancestor_depth"]),
        (is_trace && !(is_v2 && is_on("span_pruning")), &PRUNING),
        (
            is_instant || kind == TempoQuery::MetricsRange,
            &["limit", "spss", "minDuration", "maxDuration"],
        ),
    ];
    let names = rules
        .iter()
        .filter(|(applies, _)| *applies)
        .flat_map(|(_, names)| *names);
    names.copied().filter(|name| has(name)).collect()
}
