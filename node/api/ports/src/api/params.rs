//! Parses query strings into validated queries, compatibly with Tempo. Pure.
//!
//! Owns [`Params`] (the decoded pairs) and one `parse_*` per endpoint. Every error is a 400 that names the parameter.
//!
//! Deliberate differences from Tempo:
//! - the end of the window has no cutoff: a span is found as soon as it is acknowledged;
//! - a search `limit` above the maximum is clamped to the maximum;
//! - a search without `start` and `end` covers live spans and the last [`QuerySettings::recent_window`];
//! - a repeated parameter, an invalid percent escape or a NUL is rejected.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod compare;
mod counts;
mod ignored;
mod incidents;
mod metrics;
mod pick;
pub(super) mod price_list;
mod survey;
mod tag_search;
mod time;
mod view_roots;

use std::sync::Arc;

use model::TraceId;
use query::answer::Place;
use query::ast::Body;
use query::source::TimeRange;
use query::{SearchPlan, SearchRequest};
use redaction::Redactor;
use settings::query::QuerySettings;
use settings::{Limits, Period};

use backend::api_error::{ApiError, Kind};
use backend::querier::TraceSources;

pub(crate) use self::counts::{
    CountedRange, CountsParams, ErrorsParams, NamedDuration, parse_counts, parse_errors, parse_request_gauges,
};
pub(crate) use self::incidents::parse_incidents;
pub(crate) use compare::{Canary, CompareParams, parse_canary_metric, parse_changes, parse_compare};
pub(crate) use ignored::{TempoQuery, ignored_header};
pub(crate) use metrics::{Shape, bounds, flag, long_scan_advice, parse_metrics, parse_scrape, window_of};
pub(crate) use pick::{parse_classify, parse_pick};
pub(crate) use survey::parse_survey;
use tag_search::legacy_query;
use time::instant;
pub(crate) use time::{text_of_nanos, unix_nanos, unix_seconds};

const NANOS: u64 = 1_000_000_000;
/// The maximum number of parameters in one request.
const PARAMS_MAX: usize = 64;
/// The `limit` of a tags or tag values request that gives none, or 0.
pub(crate) const NAMES_UNLIMITED: usize = usize::MAX;

/// The pairs of a query string, decoded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Params {
    pairs: Vec<(String, String)>,
    /// The tags of a gRPC request, which arrive as a map rather than as the parameter `tags`.
    tags: Option<Vec<(String, String)>>,
}

/// A validated search, before its query is planned.
#[derive(Debug, PartialEq)]
pub(crate) struct SearchParams {
    /// TraceQL, from `q` or generated from `tags`.
    pub(crate) query: String,
    pub(crate) window: TimeRange,
    pub(crate) limit: u32,
    pub(crate) spans_per_spanset: u32,
    /// Where the previous page ended.
    pub(crate) after: Option<Place>,
}

impl SearchParams {
    pub(crate) fn plan(&self) -> Result<Arc<SearchPlan>, ApiError> {
        let request = SearchRequest {
            window: self.window,
            limit: self.limit as usize,
            spans_per_spanset: self.spans_per_spanset as usize,
            after: self.after,
        };
        let plan = SearchPlan::new(&parse_query(&self.query)?, request);
        plan.map(Arc::new).map_err(invalid_query)
    }
}

/// Errors: the query is invalid, or asks for what no trace can have.
fn parse_query(text: &str) -> Result<query::ast::Query, ApiError> {
    let query = query::parse(text).map_err(invalid_query)?;
    query::advice::for_impossible_count(&query).map_or(Ok(query), |why| Err(refuse(why)))
}

/// A validated trace lookup.
#[derive(Debug, PartialEq)]
pub(crate) struct TraceParams {
    pub(crate) window: Option<TimeRange>,
    pub(crate) sources: TraceSources,
    /// The filter on the spans of the trace; only the v2 API has one.
    pub(crate) pick: Option<query::SpanPick>,
}

impl TraceParams {
    /// A lookup of the complete trace, in all sources and without a time window.
    pub(crate) fn anywhere() -> Self {
        Self {
            window: None,
            sources: TraceSources::All,
            pick: None,
        }
    }
}

/// Which scopes a tags request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TagScope {
    All,
    Intrinsic,
    Only(model::Scope),
}

/// A validated tags request.
#[derive(Debug, PartialEq)]
pub(crate) struct TagsParams {
    pub(crate) scope: TagScope,
    pub(crate) query: String,
    pub(crate) window: Option<TimeRange>,
    pub(crate) names_max: usize,
}

/// A validated tag values request.
#[derive(Debug, PartialEq)]
pub(crate) struct ValuesParams {
    pub(crate) query: String,
    pub(crate) window: Option<TimeRange>,
    pub(crate) values_max: usize,
}

/// The settings and limits that parsing depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) query: &'a QuerySettings,
    pub(crate) limits: &'a Limits,
    pub(crate) prices: &'a price_list::PriceList,
    /// The redactors whose hashes a query has to find.
    pub(crate) redactors: &'a [Arc<Redactor>],
    /// Whether the reader's view leaves out spans, so that its topmost spans count as roots.
    pub(crate) lacks_spans: bool,
    pub(crate) now_unix_nanos: u64,
}

pub(crate) fn refuse(message: impl Into<String>) -> ApiError {
    ApiError::new(Kind::Rejected, message.into())
}

pub(super) fn invalid_query(error: impl std::fmt::Display) -> ApiError {
    refuse(format!("invalid TraceQL query: {error}"))
}

impl Params {
    /// Decodes `a=1&b=2`.
    pub(crate) fn parse(query: Option<&str>) -> Result<Self, ApiError> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name).ok_or_else(|| refuse("invalid URL escape in a parameter name"))?;
            let value =
                decode(value).ok_or_else(|| refuse(format!("invalid {}: invalid URL escape", excerpt(&name))))?;
            if name.contains('\0') || value.contains('\0') {
                return Err(refuse(format!("invalid {}: NUL character", excerpt(&name))));
            }
            if pairs.iter().any(|(known, _)| *known == name) {
                return Err(refuse(format!("invalid {}: given twice", excerpt(&name))));
            }
            if pairs.len() == PARAMS_MAX {
                return Err(refuse(format!("more than {PARAMS_MAX} parameters")));
            }
            pairs.push((name, value));
        }
        Ok(Self { pairs, tags: None })
    }

    /// Builds parameters from pairs, so that gRPC requests are validated by the same rules as query strings.
    pub(crate) fn from_pairs(pairs: Vec<(&'static str, String)>) -> Self {
        Self {
            pairs: pairs
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            tags: None,
        }
    }

    /// For a parameter whose empty value selects the spans without one.
    pub(crate) fn get_even_if_empty(&self, name: &str) -> Option<&str> {
        self.pairs
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.as_str())
    }

    /// Adds the tags of a gRPC request, which may hold any text.
    pub(crate) fn with_tags(self, tags: Vec<(String, String)>) -> Self {
        Self {
            tags: Some(tags),
            ..self
        }
    }

    /// The value of a parameter. As in Tempo, an empty value counts as absent.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.pairs
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.as_str())
            .filter(|value| !value.is_empty())
    }

    /// The parameter `env`. An empty one means any environment, so `(none)` stands for the spans without one.
    fn environment(&self) -> Option<&str> {
        self.get("env").map(|name| if name == "(none)" { "" } else { name })
    }

    pub(super) fn number<T: std::str::FromStr>(&self, name: &'static str) -> Result<Option<T>, ApiError> {
        let parse = |text: &str| {
            text.parse()
                .map_err(|_| refuse(format!("invalid {name}: {:?} is not a number that fits", excerpt(text))))
        };
        self.get(name).map(parse).transpose()
    }

    /// A count for which zero, like absence, selects the default.
    fn positive(&self, name: &'static str) -> Result<Option<u32>, ApiError> {
        Ok(self.number::<u32>(name)?.filter(|count| *count > 0))
    }

    fn duration_nanos(&self, name: &'static str) -> Result<Option<u64>, ApiError> {
        let parse = |text: &str| {
            let nanos = query::value::parse_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
            nanos.ok_or_else(|| {
                let flaw = match text.parse::<f64>() {
                    Ok(0.0..) => "has no unit; use",
                    _ => "is not",
                };
                refuse(format!(
                    "invalid {name}: {:?} {flaw} a duration such as 100ms or 1h30m",
                    excerpt(text)
                ))
            })
        };
        self.get(name).map(parse).transpose()
    }

    /// Validates and ignores a block bound: a UUID by which Tempo's frontend assigns blocks to its queriers. Vivace's
    /// nodes distribute the work themselves, and the complete trace is a valid response for any range of blocks.
    fn block_bound(&self, name: &'static str) -> Result<(), ApiError> {
        let is_uuid = |text: &str| {
            let digits = text.bytes().filter(u8::is_ascii_hexdigit).count();
            let dashes = text.match_indices('-').map(|(at, _)| at);
            digits == 32 && (text.len() == 32 || (text.len() == 36 && dashes.eq([8, 13, 18, 23])))
        };
        match self.get(name) {
            Some(text) if !is_uuid(text) => Err(refuse(format!("invalid {name}: {:?} is not a UUID", excerpt(text)))),
            _ => Ok(()),
        }
    }

    /// `start` and `end`, or `since`; `None` when none is given.
    fn window(&self, now_unix_nanos: u64) -> Result<Option<TimeRange>, ApiError> {
        let (start, end) = (instant(self, "start")?, instant(self, "end")?);
        let since = self.duration_nanos("since")?;
        let (start_unix_nanos, end_unix_nanos) = match (start, end, since) {
            (None, None, None) => return Ok(None),
            (None, None, Some(since)) => {
                let now = now_unix_nanos.div_ceil(NANOS) * NANOS;
                (now.saturating_sub(since.div_ceil(NANOS) * NANOS), now)
            }
            (Some(start), Some(end), _) => (start, end),
            _ => return Err(refuse("please provide both http parameters start and end")),
        };
        // Some clients send zero for both to mean "no window".
        if start_unix_nanos == 0 && end_unix_nanos == 0 {
            return Ok(None);
        }
        if start_unix_nanos >= end_unix_nanos {
            return Err(refuse(format!(
                "http parameter start must be before end. received {}",
                self.received_window()
            )));
        }
        Ok(Some(TimeRange {
            start_unix_nanos,
            end_unix_nanos,
        }))
    }

    /// `start` and `end` as received, for error messages.
    fn received_window(&self) -> String {
        let text = |name| excerpt(self.get(name).unwrap_or_default());
        format!("start={} end={}", text("start"), text("end"))
    }

    /// The window of a trace lookup, which may be open at either end.
    fn open_window(&self, now_unix_nanos: u64) -> Result<Option<TimeRange>, ApiError> {
        Ok(match (instant(self, "start")?, instant(self, "end")?) {
            // As in [`Self::window`].
            (Some(0), None) | (None, Some(0)) => None,
            (Some(start_unix_nanos), None) => Some(TimeRange {
                start_unix_nanos,
                ..TimeRange::ALWAYS
            }),
            (None, Some(end_unix_nanos)) => Some(TimeRange {
                end_unix_nanos,
                ..TimeRange::ALWAYS
            }),
            (Some(_), Some(_)) | (None, None) => self.window(now_unix_nanos)?,
        })
    }
}

/// A period in nanoseconds, saturating.
pub(super) fn nanos(period: Period) -> u64 {
    period.duration().as_nanos().try_into().unwrap_or(u64::MAX)
}

fn duration_text(nanos: u64) -> String {
    query::value::duration_text(i64::try_from(nanos).unwrap_or(i64::MAX))
}

/// Truncates client input for an error message.
pub(super) fn excerpt(text: &str) -> String {
    text.chars().take(64).collect()
}

/// Decodes percent escapes and `+`. `None` for an invalid escape or invalid UTF-8.
pub(crate) fn decode(text: &str) -> Option<String> {
    percent_decode(&text.replace('+', " "))
}

/// Decodes only percent escapes, as in a path.
pub(crate) fn percent_decode(text: &str) -> Option<String> {
    // The library keeps an invalid escape as text.
    let is_valid = |escape: &str| escape.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8().ok()?;
    text.split('%').skip(1).all(is_valid).then(|| decoded.into_owned())
}

pub(crate) fn parse_trace(params: &Params, now_unix_nanos: u64) -> Result<TraceParams, ApiError> {
    let sources = match params.get("mode").unwrap_or("all") {
        "all" | "external" => TraceSources::All,
        "ingesters" | "recent" => TraceSources::Recent,
        "blocks" => TraceSources::Blocks,
        other => return Err(refuse(format!("invalid value for mode {}", excerpt(other)))),
    };
    for name in ["blockStart", "blockEnd"] {
        params.block_bound(name)?;
    }
    Ok(TraceParams {
        window: params.open_window(now_unix_nanos)?,
        sources,
        pick: None,
    })
}

/// Whether a search adds the exact duration of each trace.
pub(crate) fn wants_nanos(params: &Params) -> Result<bool, ApiError> {
    Ok(flag(params, "nanos")?.unwrap_or(false))
}

pub(crate) fn parse_search(params: &Params, rules: &Rules<'_>) -> Result<SearchParams, ApiError> {
    let durations = durations(params)?;
    let query = match (params.get("q"), params.get("tags")) {
        (Some(_), tags) if tags.is_some() || params.tags.as_ref().is_some_and(|tags| !tags.is_empty()) => {
            return Err(refuse("invalid request: can't specify tags and q in the same query"));
        }
        (Some(query), _) => {
            check_cost(query, rules.query)?;
            with_durations(query, durations)?
        }
        (None, tags) => legacy_query(params, tags, durations)?,
    };
    let query = for_stored_values(&query, rules)?;
    let limit = match params.number::<u32>("limit")? {
        Some(0) => return Err(refuse("invalid limit: must be a positive number")),
        // Clamped, so that a client can request all results with a large number.
        Some(limit) => limit.min(rules.limits.search_limit_max),
        None => rules.query.search_limit.min(rules.limits.search_limit_max),
    };
    let spans_max = rules.limits.spans_per_spanset_max;
    let spans_per_spanset = match params.number::<u32>("spss")? {
        Some(spans) if spans > spans_max => {
            return Err(refuse(format!(
                "spans per span set exceeds {spans_max} (spans_per_spanset_max). received {spans}"
            )));
        }
        Some(spans) => spans,
        None => rules.query.spans_per_spanset.min(spans_max),
    };
    let window = match params.window(rules.now_unix_nanos)? {
        Some(window) => {
            let range_max = nanos(rules.limits.search_range_max);
            if window.end_unix_nanos - window.start_unix_nanos > range_max {
                let text = duration_text(range_max);
                return Err(refuse(format!(
                    "range specified by start and end exceeds {text} (search_range_max). received {}",
                    params.received_window()
                )));
            }
            window
        }
        None => recent(rules),
    };
    Ok(SearchParams {
        query,
        window,
        limit,
        spans_per_spanset,
        after: params.get("cursor").map(parse_cursor).transpose()?,
    })
}

/// The pagination cursor for the last trace of a page: its sort key in nanoseconds and its trace id.
pub(crate) fn cursor_text(place: Place) -> String {
    format!("{}-{}", place.key(), place.trace_id())
}

fn parse_cursor(text: &str) -> Result<Place, ApiError> {
    let place = text.split_once('-').and_then(|(start, trace)| {
        let trace = (trace.len() == 32).then(|| TraceId::parse_hex(trace)).flatten()?;
        Some(Place::new(start.parse().ok()?, trace))
    });
    place.ok_or_else(|| {
        refuse(format!(
            "invalid cursor: {:?} did not come from a header of a search answer",
            excerpt(text)
        ))
    })
}

/// The default window: from `recent_window` ago, with an open end, because senders' clocks may run ahead.
fn recent(rules: &Rules<'_>) -> TimeRange {
    TimeRange {
        start_unix_nanos: rules.now_unix_nanos.saturating_sub(nanos(rules.query.recent_window)),
        end_unix_nanos: u64::MAX,
    }
}

/// Refuses a query that is too long, or whose regular expressions are too costly to compile. Nothing may parse it before.
pub(crate) fn check_cost(query: &str, settings: &QuerySettings) -> Result<(), ApiError> {
    let max = settings.expression_bytes_max.as_usize();
    // The default is too small for a dashboard variable with all its values.
    let is_default = max == query::limits::QUERY_BYTES_MAX;
    if query.len() > max && !(is_default && query::counted_bytes(query) <= max) {
        return Err(refuse(format!(
            "invalid q: query expression is {} bytes long, more than {max} (query.expression_bytes_max)",
            query.len()
        )));
    }
    query::check_patterns(&[query]).map_err(invalid_query)
}

/// Checks a query's cost, has it also find the values that redaction has hashed and the roots of a view, and gives it
/// the tenants' prices.
pub(super) fn for_stored_values(query: &str, rules: &Rules<'_>) -> Result<String, ApiError> {
    check_cost(query, rules.query)?;
    let query = for_stored_spans(query, rules.redactors, rules.lacks_spans)?;
    Ok(price_list::append(query, rules.prices))
}

/// The part of [`for_stored_values`] that depends on the cluster which stores the spans.
pub(crate) fn for_stored_spans(
    query: &str,
    redactors: &[Arc<Redactor>],
    lacks_spans: bool,
) -> Result<String, ApiError> {
    let query = context::redactors::with_hashes(redactors, query)?;
    Ok(if lacks_spans { view_roots::rewrite(query) } else { query })
}

/// The filter of suggestions, from a query that may be unfinished.
pub(crate) fn suggestion_filter(query: &str, redactors: &[Arc<Redactor>]) -> Option<query::ast::Expr> {
    let mut filter = query::parse_lenient(query)?;
    redactors.iter().for_each(|redactor| redactor.filter(&mut filter));
    Some(filter)
}

pub(crate) fn parse_tags(params: &Params, rules: &Rules<'_>) -> Result<TagsParams, ApiError> {
    let scope = match params.get("scope").unwrap_or("none") {
        "none" => TagScope::All,
        "intrinsic" => TagScope::Intrinsic,
        word => match query::field::scope_from_word(word) {
            Some(scope) => TagScope::Only(scope),
            None => return Err(refuse(format!("invalid scope: {}", excerpt(word)))),
        },
    };
    let common = parse_values(params, rules)?;
    Ok(TagsParams {
        scope,
        query: common.query,
        window: common.window,
        names_max: common.values_max.min(rules.limits.tag_names_max as usize),
    })
}

pub(crate) fn parse_values(params: &Params, rules: &Rules<'_>) -> Result<ValuesParams, ApiError> {
    let query = params.get("q").unwrap_or_default().to_owned();
    check_cost(&query, rules.query)?;
    let window = params.window(rules.now_unix_nanos)?;
    // Grafana and tempo-cli send this parameter. It has no meaning in Vivace, so it is validated and ignored.
    params.number::<u32>("maxStaleValues")?;
    let values_max = params
        .positive("limit")?
        .map_or(NAMES_UNLIMITED, |limit| limit as usize);
    Ok(ValuesParams {
        query,
        window,
        values_max,
    })
}

/// `minDuration` and `maxDuration` in nanoseconds.
fn durations(params: &Params) -> Result<(Option<u64>, Option<u64>), ApiError> {
    let (min, max) = (
        params.duration_nanos("minDuration")?,
        params.duration_nanos("maxDuration")?,
    );
    if let (Some(min), Some(max)) = (min, max)
        && min > max
    {
        return Err(refuse("invalid maxDuration: must be greater than minDuration"));
    }
    Ok((min, max))
}

/// Restricts a query to the traces within `minDuration` and `maxDuration`, by a last stage.
fn with_durations(text: &str, (min, max): (Option<u64>, Option<u64>)) -> Result<String, ApiError> {
    let bounds = [(">=", min), ("<=", max)].into_iter();
    let bounds = bounds.filter_map(|(operator, nanos)| Some(format!("traceDuration {operator} {}ns", nanos?)));
    let bounds = Vec::from_iter(bounds).join(" && ");
    if bounds.is_empty() {
        return Ok(text.to_owned());
    }
    let mut query = query::parse(text).map_err(invalid_query)?;
    let filter = query::parse(&format!("{{ {bounds} }}")).map_err(invalid_query)?;
    let spans = match &query.body {
        Body::Search(pipeline) => Some(pipeline),
        Body::Metrics(metrics) => metrics.single_pipeline(),
    };
    if let (Some(mut pipeline), Body::Search(filter)) = (spans.cloned(), filter.body) {
        pipeline.stages.extend(filter.stages);
        query.body = Body::Search(pipeline);
    }
    Ok(query.to_string())
}

#[cfg(test)]
mod tests;
