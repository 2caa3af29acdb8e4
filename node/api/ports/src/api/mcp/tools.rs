//! The MCP tools. Names and arguments match Tempo's MCP server, so that its clients work unchanged.

use std::sync::Arc;

use ::http::HeaderMap;
use query::ast::Body;
use query::reason::Reason;
use serde_json::{Map, Value, json};
use surveys::{Answer, Subject};
use wire::tempopb::to_json;

use super::{page, size};
use crate::api::answer::{self, ResponseFormat, ids, llm, series};
use crate::api::params::{self, Params, Shape, refuse};
use crate::api::run::Api;
use crate::api::run::clusters::CLUSTERS_HEADER;
use crate::api::run::partial::{Mark, admit_lookup};
use crate::api::tempo::tags::field_v2;
use backend::api_error::ApiError;
use backend::saved::{ListingFilter, QueryDraft};

/// A call of a known tool, with its arguments.
pub(super) struct Arguments<'a> {
    tool: &'static str,
    given: Option<&'a Map<String, Value>>,
}

/// Name, description, and arguments as (name, required, description).
type Tool = (
    &'static str,
    &'static str,
    &'static [(&'static str, bool, &'static str)],
);

const START: (&str, bool, &str) = (
    "start",
    false,
    "Start of the time range: RFC 3339 or unix seconds. An hour before the end if not given.",
);
const END: (&str, bool, &str) = (
    "end",
    false,
    "End of the time range: RFC 3339 or unix seconds. Now if not given.",
);

/// The arguments of `compare-requests`, named like the parameters of `/api/compare`. Tempo has no such tool.
const COMPARE: &[(&str, bool, &str)] = &[
    ("service", false, "The service whose rollout is judged"),
    (
        "new",
        false,
        "A version, image tag, pod-template hash or Deployment; the newest pods if not given",
    ),
    (
        "old",
        false,
        "The baseline, in the same forms as new; all other pods if not given",
    ),
    (
        "env",
        false,
        "Only this environment; each one that has a rollout if not given",
    ),
    ("ago", false, "Compare with the same service this long ago, such as 7d"),
    (
        "q",
        false,
        "Instead of all these, a TraceQL search whose traces are compared with the others",
    ),
    START,
    END,
];

/// The arguments of `what-changed`, named like the parameters of `/api/changes`.
const CHANGES: &[(&str, bool, &str)] = &[
    (
        "start",
        false,
        "Start of the window: RFC 3339 or unix seconds. If not given, the moment of the change is found in the last hour.",
    ),
    END,
    ("q", false, "A TraceQL search; only its traces are compared"),
    ("ago", false, "Compare with the same time this long ago, such as 1d"),
];

/// The arguments of `request-counts`, named like the parameters of `/api/counts`.
const COUNTS: &[(&str, bool, &str)] = &[
    (
        "by",
        false,
        "service (the default), operation, pod, call, statement or slowest",
    ),
    ("service", false, "Only this service"),
    ("env", false, "Only this environment"),
    START,
    END,
];

/// The arguments of `list-errors`, named like the parameters of `/api/errors`.
const ERRORS: &[(&str, bool, &str)] = &[
    (
        "id",
        false,
        "Only this group, with its stack trace, endpoints and examples",
    ),
    ("service", false, "Only this service"),
    ("env", false, "Only this environment"),
    (
        "status",
        false,
        "new, regressed, ongoing or unknown, or several with commas",
    ),
    (
        "text",
        false,
        "Only the groups with these words, or of this error message",
    ),
    ("since", false, "A time before now, such as 24h"),
    START,
    END,
];

/// The arguments of `list-incidents`, named like the parameters of `/api/incidents`.
const INCIDENTS: &[(&str, bool, &str)] = &[
    ("env", false, "A deployment environment"),
    ("service", false, "Only incidents that lie in this service or affect it"),
    (
        "pending",
        false,
        "true: also the changes that are too young to open an incident",
    ),
    ("since", false, "A time before now, such as 24h"),
    START,
    END,
];

/// The arguments of `call-tree` and `check-instrumentation`, named like the parameters of `/api/calltree`.
const SURVEY: &[(&str, bool, &str)] = &[
    ("service", false, "A service's name"),
    ("operation", false, "One of its endpoints, as request-counts names it"),
    ("env", false, "Only this environment"),
    ("q", false, "Instead of these three, a TraceQL filter"),
    START,
    END,
];

/// The argument of the tools that are in [`OF_SEVERAL_CLUSTERS`].
const CLUSTERS: (&str, bool, &str) = (
    "clusters",
    false,
    "all, or names from list-clusters with commas. Only this cluster if not given. resource.vivace.source then names a span's cluster.",
);
const OF_SEVERAL_CLUSTERS: [&str; 10] = [
    "traceql-search",
    "traceql-metrics-instant",
    "traceql-metrics-range",
    "get-trace",
    "trace-diff",
    "list-incidents",
    "request-counts",
    "list-errors",
    "get-attribute-names",
    "get-attribute-values",
];

const TOOLS: [Tool; 20] = [
    (
        "traceql-search",
        "Finds traces by a TraceQL query, newest first (slowest first if it ends in `with(slowest=true)`), and shows the spans that match.",
        &[("query", true, "TraceQL without a metrics function"), START, END],
    ),
    (
        "traceql-metrics-instant",
        "One number per series over the whole time range, by a TraceQL metrics query.",
        &[("query", true, "TraceQL that ends in a metrics function"), START, END],
    ),
    (
        "traceql-metrics-range",
        "Series over time by a TraceQL metrics query.",
        &[
            ("query", true, "TraceQL that ends in a metrics function"),
            START,
            END,
            (
                "step",
                false,
                "Time between points, such as 1m. About 24 points if not given.",
            ),
        ],
    ),
    (
        "get-trace",
        "All spans of one trace.",
        &[("trace_id", true, "Up to 32 hexadecimal digits")],
    ),
    (
        "trace-diff",
        "What differs between two traces: a summary, and every change if that is not too much.",
        &[
            ("base_trace_id", true, "The trace to compare with"),
            ("compare_trace_id", true, "The trace that is compared"),
            ("base_start", false, "RFC 3339; only together with base_end"),
            ("base_end", false, "RFC 3339"),
            ("compare_start", false, "RFC 3339; only together with compare_end"),
            ("compare_end", false, "RFC 3339"),
            (
                "format",
                false,
                "trace-summary-v0-composed (the default), trace-summary-v0-native or trace-patch-v0",
            ),
        ],
    ),
    (
        "compare-requests",
        "Whether a service's new version fails more, calls more or waits longer than the old one; or what is different in the traces of a search. Gives a verdict, and findings with an example trace of each side.",
        COMPARE,
    ),
    (
        "what-changed",
        "Start here in an incident. Compares a window with the time before it and ranks the services that cause added time or errors, each with since when, its pod or version, and an example trace of each side.",
        CHANGES,
    ),
    (
        "list-incidents",
        "The 20 latest recorded incidents, open and past, each with its state, root cause, impact, timeline, stack trace and example traces.",
        INCIDENTS,
    ),
    (
        "request-counts",
        "Requests, failures and latency percentiles in seconds, the calls between services, database statements or the slowest requests, as the web UI and the alert count them. Their spans have span:role and span:failed.",
        COUNTS,
    ),
    (
        "list-errors",
        "Errors grouped where they began, those that have failed the most requests first. Each is new, regressed or ongoing, and has its first and last occurrence in the whole retention, its first release, endpoints, example traces and a TraceQL filter.",
        ERRORS,
    ),
    (
        "call-tree",
        "Explains the latency of a service or endpoint: its requests merged into one tree, with each span's share of the critical path, calls per request and errors. Compares typical with slow requests, and releases. Marks N+1 queries.",
        SURVEY,
    ),
    (
        "check-instrumentation",
        "Lists missing parents, unnamed services, ids in span names, endpoints without a route and duplicate spans, each with an example trace and the fix.",
        SURVEY,
    ),
    (
        "get-attribute-names",
        "Names of attributes, to be used in queries.",
        &[(
            "scope",
            false,
            "span, resource, event, link or instrumentation; all if not given",
        )],
    ),
    (
        "get-attribute-values",
        "Values of one attribute.",
        &[
            (
                "name",
                true,
                "With its scope: resource.service.name, span.http.route, name",
            ),
            (
                "filter-query",
                false,
                "Only values of spans that satisfy this filter: { status = error }",
            ),
        ],
    ),
    (
        "list-saved-queries",
        "The searches and metrics queries that the team has saved, each with its name, TraceQL and time range.",
        &[],
    ),
    (
        "run-saved-query",
        "Runs a saved search or metrics query over its saved time range.",
        &[
            ("name", true, "A name or an id from list-saved-queries"),
            ("start", false, "Start of another time range: RFC 3339 or unix seconds"),
            END,
        ],
    ),
    (
        "list-archived-traces",
        "The traces that the team keeps beyond the retention, with who archived each and why. get-trace opens them; searches do not find them.",
        &[],
    ),
    (
        "list-clusters",
        "The clusters that can be queried from here, such as those of other regions. If a trace lacks its root or its callees, ask again with clusters=all.",
        &[],
    ),
    (
        "docs-traceql",
        "How TraceQL is written.",
        &[("name", true, "basic, aggregates, structural or metrics")],
    ),
    (
        "docs-config",
        "How the server is configured.",
        &[("name", true, "overview or reference")],
    ),
];

pub(super) fn list() -> Vec<Value> {
    let tool = |(name, description, arguments): &Tool| {
        let properties: Map<String, Value> = arguments
            .iter()
            .chain(OF_SEVERAL_CLUSTERS.contains(name).then_some(&CLUSTERS))
            .map(|(name, _, what)| ((*name).to_owned(), json!({"type": "string", "description": what})))
            .collect();
        let required: Vec<&str> = arguments
            .iter()
            .filter(|(_, must, _)| *must)
            .map(|(name, ..)| *name)
            .collect();
        json!({
            "name": name,
            "description": description,
            "inputSchema": {"type": "object", "properties": properties, "required": required},
            "annotations": {"readOnlyHint": true, "openWorldHint": false},
        })
    };
    TOOLS.iter().map(tool).collect()
}

impl<'a> Arguments<'a> {
    /// `None`: there is no such tool.
    pub(super) fn of(name: &str, given: &'a Value) -> Option<Self> {
        let (tool, ..) = TOOLS.iter().find(|(known, ..)| *known == name)?;
        Some(Self {
            tool,
            given: given.as_object(),
        })
    }

    /// An empty string counts as absent.
    fn get(&self, name: &str) -> Option<String> {
        match self.given?.get(name)? {
            Value::String(text) if !text.is_empty() => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            Value::Bool(flag) => Some(flag.to_string()),
            _ => None,
        }
    }

    /// The given arguments among `names`, as query parameters.
    fn params(&self, names: &[(&'static str, bool, &str)]) -> Params {
        let given = names.iter().filter_map(|(name, ..)| Some((*name, self.get(name)?)));
        Params::from_pairs(given.collect())
    }

    fn required(&self, name: &str) -> Result<String, ApiError> {
        self.get(name).ok_or_else(|| refuse(format!("{name} is missing")))
    }
}

impl Api {
    pub(super) async fn run_tool(&self, headers: &HeaderMap, arguments: Arguments<'_>) -> Result<String, ApiError> {
        let mut headers = headers.clone();
        if let Some(names) = arguments.get(CLUSTERS.0) {
            let names = names
                .parse()
                .map_err(|_| refuse("invalid clusters: all or names are expected"))?;
            headers.insert(CLUSTERS_HEADER, names);
        }
        let headers = &headers;
        match arguments.tool {
            "list-clusters" => Ok(self.cluster_list(headers)?.to_string()),
            "list-saved-queries" => Ok(json!(self.saved_queries(&self.local_caller(headers)?).await?).to_string()),
            "run-saved-query" => Box::pin(self.tool_saved_query(headers, &arguments)).await,
            "list-archived-traces" => {
                let caller = self.local_caller(headers)?;
                Ok(json!(self.archived_traces(&caller, ListingFilter::Traces).await?).to_string())
            }
            "traceql-search" => self.tool_search(headers, &arguments).await,
            "traceql-metrics-instant" => self.tool_metrics(headers, &arguments, Shape::Instant).await,
            "traceql-metrics-range" => self.tool_metrics(headers, &arguments, Shape::Range).await,
            "get-trace" => self.tool_trace(headers, &arguments).await,
            "trace-diff" => self.tool_diff(headers, &arguments).await,
            "compare-requests" => text(self.compare(headers, &arguments.params(COMPARE), &[]).await?.body, &[]),
            "what-changed" => text(self.changes(headers, &arguments.params(CHANGES)).await?.body, &[]),
            "request-counts" => text(
                Box::pin(self.counts(headers, &arguments.params(COUNTS))).await?.body,
                &[],
            ),
            "list-incidents" => text(
                self.latest_incidents(headers, &arguments.params(INCIDENTS)).await?.body,
                &[],
            ),
            "list-errors" => {
                let params = arguments.params(&ERRORS[1..]);
                let answer = match arguments.get("id") {
                    Some(id) => Box::pin(self.error_group(&id, headers, &params)).await?,
                    None => Box::pin(self.errors(headers, &params)).await?,
                };
                text(answer.body, &[])
            }
            "call-tree" => self.tool_survey(Subject::CallTree, headers, &arguments).await,
            "check-instrumentation" => self.tool_survey(Subject::Instrumentation, headers, &arguments).await,
            "get-attribute-names" => self.tool_names(headers, &arguments).await,
            "get-attribute-values" => self.tool_values(headers, &arguments).await,
            _ => {
                let (folder, pages) = match arguments.tool {
                    "docs-traceql" => ("traceql", "basic, aggregates, structural or metrics"),
                    _ => ("config", "overview or reference"),
                };
                let name = arguments.required("name")?;
                page(&format!("docs://{folder}/{name}"))
                    .map(str::to_owned)
                    .ok_or_else(|| refuse(format!("no page {}; there is {pages}", params::excerpt(&name))))
            }
        }
    }

    async fn tool_saved_query(&self, headers: &HeaderMap, arguments: &Arguments<'_>) -> Result<String, ApiError> {
        let saved = self
            .saved_query(&self.local_caller(headers)?, &arguments.required("name")?)
            .await?;
        let saved: QueryDraft = serde_json::from_value(saved).expect("a listed query has the fields of its draft");
        let end = arguments.get("end");
        let end_seconds = match &end {
            Some(end) => params::unix_seconds(end).ok_or_else(|| refuse("end is not a valid time"))?,
            None => self.clock.unix_nanos() / 1_000_000_000,
        };
        let start = end_seconds.saturating_sub(saved.since.duration().as_secs());
        let given =
            json!({"query": saved.query, "start": arguments.get("start").unwrap_or(start.to_string()), "end": end});
        let arguments = Arguments {
            tool: arguments.tool,
            given: given.as_object(),
        };
        let mut headers = headers.clone();
        if let Some(clusters) = saved.clusters.and_then(|names| names.parse().ok()) {
            headers.entry(CLUSTERS_HEADER).or_insert(clusters);
        }
        match query::parse_unchecked(&saved.query).is_ok_and(|query| matches!(query.body, Body::Metrics(_))) {
            true => self.tool_metrics(&headers, &arguments, Shape::Range).await,
            false => self.tool_search(&headers, &arguments).await,
        }
    }

    async fn tool_search(&self, headers: &HeaderMap, arguments: &Arguments<'_>) -> Result<String, ApiError> {
        let query = arguments.required("query")?;
        if query::parse_unchecked(&query).is_ok_and(|query| matches!(query.body, Body::Metrics(_))) {
            return Err(refuse(
                "this is a metrics query; use traceql-metrics-range or traceql-metrics-instant",
            ));
        }
        let caller = self.caller_of_clusters(headers)?;
        let rules = self.rules(&caller);
        let (start, end) = (arguments.get("start"), arguments.get("end"));
        let (start, end) = params::window_of(start.as_deref(), end.as_deref(), &rules)?;
        let pairs = Params::from_pairs(vec![("q", query), ("start", start), ("end", end)]);
        let plan = params::parse_search(&pairs, &rules)?.plan()?;
        let found = self.run_search(&caller, Arc::clone(&plan), None).await?;
        let advice = self.empty_search_advice(&caller, &plan, &found);
        let bytes_max = self.settings.query.response_bytes_max;
        let encoded = answer::search(&found, ids(&caller.limits), ResponseFormat::JsonAllFields, bytes_max)?;
        text(encoded.body, &found.stats.missing).map(|text| with_advice(text, advice.as_deref()))
    }

    async fn tool_metrics(
        &self,
        headers: &HeaderMap,
        arguments: &Arguments<'_>,
        shape: Shape,
    ) -> Result<String, ApiError> {
        let mut pairs = vec![("q", arguments.required("query")?)];
        pairs.extend(arguments.get("start").map(|start| ("start", start)));
        pairs.extend(arguments.get("end").map(|end| ("end", end)));
        let caller = self.caller_of_clusters(headers)?;
        let parse = |pairs| params::parse_metrics(&Params::from_pairs(pairs), shape, &self.rules(&caller));
        pairs.push(("exemplars", "false".to_owned()));
        if shape == Shape::Range {
            let window = parse(pairs.clone())?.request.intervals.window();
            let seconds = ((window.end_unix_nanos - window.start_unix_nanos) / size::STEPS).div_ceil(1_000_000_000);
            // Summaries answer steps of whole minutes.
            let seconds = if seconds > 30 {
                seconds.next_multiple_of(60)
            } else {
                seconds
            };
            pairs.push(("step", arguments.get("step").unwrap_or(format!("{seconds}s"))));
        }
        let params = parse(pairs)?;
        let series_max = params.series_max;
        let mut found = self.run_metrics(&caller, params.plan()?, series_max, None).await?;
        // A copy of the series, their message, its protobuf and its JSON.
        let _encoding = found.held.reserve(4 * series::message_bytes(&found.series))?;
        let (body, note) = size::fit_series(std::mem::take(&mut found.series), |kept| {
            found.series = kept.to_vec();
            match shape {
                Shape::Range => to_json(&series::range_message(&found, series_max)),
                Shape::Instant => to_json(&series::instant_message(&found, series_max)),
            }
        });
        // The message of an instant query has its advice.
        let advice = found.advice.as_deref().filter(|_| shape == Shape::Range);
        text(body, note.as_slice()).map(|text| with_advice(text, advice))
    }

    async fn tool_survey(
        &self,
        subject: Subject,
        headers: &HeaderMap,
        arguments: &Arguments<'_>,
    ) -> Result<String, ApiError> {
        let answer = self.run_survey(subject, headers, &arguments.params(SURVEY)).await?;
        let lines = match answer.found {
            Answer::CallTree(tree) => tree.lines(),
            Answer::Instrumentation(report) => report.lines(),
            Answer::RuleTrial(report) => report.lines(),
        };
        let lines = Vec::from_iter(lines.iter().map(|line| quoting::terminal::line(line)));
        text(lines.join("\n").into_bytes(), &answer.stats.missing)
    }

    async fn tool_trace(&self, headers: &HeaderMap, arguments: &Arguments<'_>) -> Result<String, ApiError> {
        let id = arguments.required("trace_id")?;
        let trace_id =
            query::shorthand::trace_id_in(&id).ok_or_else(|| refuse("trace_id: up to 32 hexadecimal digits"))?;
        let caller = self.caller_of_clusters(headers)?;
        let found = self
            .run_trace(&caller, trace_id, params::TraceParams::anywhere(), Mark::Status)
            .await?;
        admit_lookup(&found)?;
        if found.trace.is_empty() {
            let reasons = found.stats.missing.iter().map(|reason| format!(": {reason}"));
            return Err(refuse(format!(
                "there is no trace {trace_id}{}",
                String::from_iter(reasons)
            )));
        }
        let found = self.classified(&caller, found).await?;
        let bytes_max = self.settings.query.response_bytes_max;
        let encode = move || text(llm::trace(&found, bytes_max)?.body, &found.stats.missing);
        self.encoding_pool.run(encode).await?
    }

    async fn tool_diff(&self, headers: &HeaderMap, arguments: &Arguments<'_>) -> Result<String, ApiError> {
        let side = |id: &str, start: &str, end: &str| {
            let seconds = |name: &str| {
                let text = arguments.get(name);
                text.map(|text| {
                    params::unix_seconds(&text).ok_or_else(|| refuse(format!("{name} is not a valid time")))
                })
                .transpose()
            };
            Ok::<_, ApiError>(json!({
                "traceId": arguments.required(id)?, "start": seconds(start)?, "end": seconds(end)?,
            }))
        };
        let format = arguments
            .get("format")
            .unwrap_or_else(|| "trace-summary-v0-composed".to_owned());
        let body = json!({
            "base": side("base_trace_id", "base_start", "base_end")?,
            "compare": side("compare_trace_id", "compare_start", "compare_end")?,
            "format": format,
        });
        let document = self.trace_diff(headers, body.to_string().as_bytes()).await?;
        text(document.body, &[])
    }

    async fn tool_names(&self, headers: &HeaderMap, arguments: &Arguments<'_>) -> Result<String, ApiError> {
        let caller = self.caller_of_clusters(headers)?;
        let scope = arguments.get("scope").unwrap_or_default();
        let params = params::parse_tags(&Params::from_pairs(vec![("scope", scope)]), &self.rules(&caller))?;
        let with_intrinsics = !matches!(params.scope, params::TagScope::Only(_));
        let found = self.run_tags(&caller, params, None).await?;
        text(llm::names(&found, with_intrinsics), &found.stats.missing)
    }

    async fn tool_values(&self, headers: &HeaderMap, arguments: &Arguments<'_>) -> Result<String, ApiError> {
        let field = field_v2(&arguments.required("name")?)?;
        let caller = self.caller_of_clusters(headers)?;
        let filter = arguments.get("filter-query").unwrap_or_default();
        let params = params::parse_values(&Params::from_pairs(vec![("q", filter)]), &self.rules(&caller))?;
        let found = self.run_values(&caller, field, params, None).await?;
        let encoded = answer::values_v2(&found, ResponseFormat::Llm)?;
        text(encoded.body, &found.stats.missing)
    }
}

/// A body as text, with a note on missing data.
fn text(body: Vec<u8>, missing: &[Reason]) -> Result<String, ApiError> {
    let mut text = String::from_utf8(body).map_err(|_| refuse("the answer is not text"))?;
    if !missing.is_empty() {
        text.push_str(&format!("\nincomplete: {}", missing.join("; ")));
    }
    Ok(text)
}

fn with_advice(text: String, advice: Option<&str>) -> String {
    match advice {
        Some(advice) => format!("{text}\nhint: {advice}"),
        None => text,
    }
}
