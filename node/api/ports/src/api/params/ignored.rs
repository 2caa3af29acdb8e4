//! Known parameters that have no effect on a request. Clients send them, so they are accepted, and named in a header.

use http::{HeaderName, HeaderValue};

use super::{Params, flag};
use crate::api::route::Route;

const PRUNING: [&str; 3] = [
    "span_pruning_group_by",
    "span_pruning_min_spans",
    "span_pruning_max_parent_depth",
];

/// The header `X-Vivace-Ignored`, if the query string has such parameters.
pub(crate) fn ignored_header(route: &Route, query: Option<&str>) -> Option<(HeaderName, HeaderValue)> {
    let names = ignored(route, &Params::parse(query).ok()?).join(", ");
    let value = HeaderValue::try_from(names).ok().filter(|value| !value.is_empty())?;
    Some((HeaderName::from_static("x-vivace-ignored"), value))
}

fn ignored(route: &Route, params: &Params) -> Vec<&'static str> {
    let has = |name| params.get(name).is_some();
    let is_on = |name| matches!(flag(params, name), Ok(Some(true)));
    let is_trace = matches!(route, Route::TraceV1(_) | Route::TraceV2(_));
    let is_v2 = matches!(route, Route::TraceV2(_));
    let is_tags = matches!(
        route,
        Route::Tags | Route::TagsV2 | Route::TagValues(_) | Route::TagValuesV2(_)
    );
    let is_instant = matches!(route, Route::MetricsInstant | Route::QueryScrape)
        || (*route == Route::MetricsRange && is_on("instant"));
    let has_window = is_trace || is_tags || is_instant || matches!(route, Route::Search | Route::MetricsRange);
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
            is_instant || *route == Route::MetricsRange,
            &["limit", "spss", "minDuration", "maxDuration"],
        ),
    ];
    let names = rules
        .iter()
        .filter(|(applies, _)| *applies)
        .flat_map(|(_, names)| *names);
    names.copied().filter(|name| has(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::route::route;

    #[test]
    fn parameters_without_effect_are_named() {
        for (path, query, expected) in [
            ("/api/search", "since=1h&minDuration=1s&unknown=1", ""),
            ("/api/search", "since=1h&start=1&end=2", "since"),
            ("/api/v2/search/tags", "maxStaleValues=5&limit=1", "maxStaleValues"),
            ("/api/metrics/query_range", "since=1h&end=2&step=1", ""),
            ("/api/metrics/query_range", "instant=true&step=1", "step"),
            ("/api/metrics/query", "since=1h&start=1&step=1", "since, step"),
            ("/api/traces/1", "q={}", "q"),
            (
                "/api/v2/traces/1",
                "q={}&match_depth=1&ancestor_depth=1",
                "ancestor_depth",
            ),
        ] {
            let names = ignored(&route(path).unwrap(), &Params::parse(Some(query)).unwrap());
            assert_eq!(names.join(", "), expected, "{path}?{query}");
        }
    }
}
