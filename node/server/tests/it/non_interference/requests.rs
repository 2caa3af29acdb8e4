//! Requests for every door of the query port, with random queries and with queries that probe for the secret.

use std::collections::BTreeSet;

use model::proto::{write_bytes, write_varint_field};
use proptest::test_runner::TestRunner;
use prost::Message as _;
use remote_clusters::Question;
use remote_clusters::protocol::{PATH as FORWARDED, question};
use serde_json::{Value, json};
use test_spans::json::traces;
use wire::tempopb;

use super::draw;
use super::spans::{FIRST_REQUEST, FOREIGN_TRACE, RANDOM_TRACES, SECRET, SLOW_SINCE};
use crate::random::{any_filter, any_metrics, any_query};

pub(super) const MCP: &str = "/api/mcp";
/// The doors whose answer is the same for both stores even with all rights.
pub(super) const WITHOUT_SPANS: [&str; 13] = [
    "/api/clusters",
    "/api/echo",
    "/api/file",
    "/api/mcp",
    "/api/openapi.json",
    "/api/saved",
    "/api/status/buildinfo",
    "/api/status/ui",
    "docs-config",
    "docs-traceql",
    "list-archived-traces",
    "list-clusters",
    "list-saved-queries",
];
/// The doors whose answers differ between the stores only at some times, because a timer writes them.
pub(super) const FROM_TIMER: [&str; 2] = ["/api/incidents", "list-incidents"];
const ROUNDS: u64 = 16;
/// A filter for each round; `S` stands for the secret.
const PROBES: [&str; 8] = [
    r#"{ .* =~ ".*S.*" }"#,
    r#"{ .user =~ ".*S.*" || resource.user =~ ".*S.*" || event.user =~ ".*S.*" || instrumentation.user =~ ".*S.*" }"#,
    r#"{ .gen_ai.S = "S" || link.gen_ai.S != nil || .z != nil }"#,
    r#"{ name =~ ".*S" || rootName =~ ".*S" || statusMessage =~ ".*S" || event:name =~ ".*S" }"#,
    r#"{ parent.span.S = "S" || parent.resource.team != "shop" || span:childCount > 0 }"#,
    r#"{ resource.service.name = "S" || resource.team =~ "bank.*" || status = ok }"#,
    "{ }",
    "{ kind = server }",
];
const FIELDS: [&str; 8] = [
    ".z",
    "resource.team",
    "name",
    "span.user",
    "resource.service.name",
    "event.x",
    "statusMessage",
    "rootName",
];

#[derive(Debug)]
pub(super) enum Body {
    None,
    Json(Value),
    /// The message of a gRPC call.
    Call(Vec<u8>),
    /// The question of another cluster.
    Forwarded(Vec<u8>),
}

#[derive(Debug)]
pub(super) struct Ask {
    /// The pattern of a route, a gRPC method, or an MCP tool.
    pub(super) door: String,
    pub(super) path: String,
    pub(super) body: Body,
}

impl Ask {
    fn new(path: &str, body: Body) -> Self {
        let (door, path) = (path.to_owned(), path.to_owned());
        Self { door, path, body }
    }

    pub(super) fn get(path: &str, parameters: &[(&str, &str)]) -> Self {
        let url = reqwest::Url::parse_with_params("http://node", parameters).unwrap();
        Self {
            path: format!("{path}?{}", url.query().unwrap_or_default()),
            ..Self::new(path, Body::None)
        }
    }

    pub(super) fn post(path: &str, body: Value) -> Self {
        Self::new(path, Body::Json(body))
    }

    pub(super) fn call(path: &str, message: Vec<u8>) -> Self {
        Self::new(path, Body::Call(message))
    }

    fn tool(name: &str, arguments: Value) -> Self {
        let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": name, "arguments": arguments}});
        Self {
            door: name.to_owned(),
            ..Self::post(MCP, call)
        }
    }
}

pub(super) fn changes(now: u64) -> Ask {
    Ask::get(
        "/api/changes",
        &[
            ("start", &(now - SLOW_SINCE).to_string()),
            ("end", &(now - 60).to_string()),
        ],
    )
}

/// The request for one error group, or for the list of those in the last hour.
pub(super) fn errors(id: Option<&str>, now: u64) -> Ask {
    let [start, end] = [now - 3_600, now].map(|seconds| seconds.to_string());
    let range = [("start", start.as_str()), ("end", end.as_str())];
    match id {
        None => Ask::get("/api/errors", &range),
        Some(id) => Ask {
            door: "/api/errors/{id}".to_owned(),
            ..Ask::get(&format!("/api/errors/{id}"), &range)
        },
    }
}

fn message(fields: &[(u32, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    fields
        .iter()
        .for_each(|(number, bytes)| write_bytes(&mut out, *number, bytes));
    out
}

/// The variables of one round of requests. Times are in seconds.
struct Round {
    filter: String,
    search: String,
    metrics: String,
    field: &'static str,
    service: &'static str,
    trace: u64,
    start: u64,
    end: u64,
}

pub(super) fn all(runner: &mut TestRunner, now: u64) -> Vec<Ask> {
    let pages = [
        "/api/clusters",
        "/api/echo",
        "/api/status/buildinfo",
        "/api/openapi.json",
        "/api/status/ui",
        "/api/status/ingest",
        "/api/usage",
        "/metrics/spans",
        "/metrics/changes",
        "/metrics/incidents",
        "/api/incidents",
        "/api/saved",
    ];
    let mut all = Vec::from(pages.map(|path| Ask::get(path, &[])));
    let span = crate::parts_and_links::root(1, 2, 1_000_000_000_000_000_000);
    all.extend([
        changes(now),
        Ask::get("/api/search", &[("q", "{ }"), ("explain", "true")]),
        Ask::post("/api/file", traces("a", &[span])),
        Ask::post(
            "/api/retention/try",
            json!({"erase": [format!("{{ .{SECRET} != nil }}")]}),
        ),
        Ask::post("/api/classification/try", json!({"success_codes": [500]})),
        Ask::post(MCP, json!({"jsonrpc": "2.0", "id": 1, "method": "ping"})),
        Ask::tool("list-clusters", json!({})),
        Ask::tool("list-saved-queries", json!({})),
        Ask::tool("list-archived-traces", json!({})),
        Ask::tool(
            "run-saved-query",
            json!({"name": "all", "start": now - 3_600, "end": now}),
        ),
        Ask::tool("docs-traceql", json!({"name": "basic"})),
        Ask::tool("docs-config", json!({"name": "overview"})),
    ]);
    for at in 0..ROUNDS {
        let probe = PROBES.get(at as usize).map(|probe| probe.replace('S', SECRET));
        let linked = [
            "{ } ->> { }",
            "{ } <<- { }",
            "{ link:wait >= 0s }",
            "{ } !>> { } | select(.z, rootName, traceDuration)",
        ];
        let round = Round {
            search: linked
                .get(at as usize % 12)
                .filter(|_| at >= 12)
                .map(|query| (*query).to_owned())
                .or(probe.clone())
                .unwrap_or_else(|| draw(runner, any_query())),
            metrics: match (&probe, at % 2) {
                (Some(probe), 0) => format!("{{ }} | compare({probe})"),
                (Some(probe), _) => format!("{probe} | count_over_time() by (name, resource.team, .z)"),
                (None, _) => draw(runner, any_metrics()),
            },
            filter: probe.unwrap_or_else(|| draw(runner, any_filter())),
            field: FIELDS[(at + at / 8) as usize % FIELDS.len()],
            service: ["b", "pay", "front", SECRET, "c"][at as usize % 5],
            trace: match at {
                0 => FOREIGN_TRACE,
                1 | 6 => FIRST_REQUEST,
                _ => draw(runner, 1..=RANDOM_TRACES),
            },
            start: now - 3_000,
            end: now - 60,
        };
        all.extend(
            [
                round.tempo(),
                round.streams(),
                round.tools(),
                round.forwarded(),
                round.jaeger(),
                round.zipkin(),
            ]
            .into_iter()
            .flatten(),
        );
    }
    let mut known = BTreeSet::new();
    all.retain(|ask| known.insert(format!("{ask:?}")));
    all
}

impl Round {
    /// A request whose `{…}` are filled in.
    fn get(&self, pattern: &str, parameters: &[(&str, &str)]) -> Ask {
        let path = pattern.replace("{traceID}", &format!("{:032x}", self.trace));
        let path = path.replace("{id}", "0123456789abcdef");
        Ask {
            door: pattern.to_owned(),
            ..Ask::get(
                &path.replace("{tagName}", self.field).replace("{service}", self.service),
                parameters,
            )
        }
    }

    fn tempo(&self) -> Vec<Ask> {
        let (start, end, slow) = (
            self.start.to_string(),
            self.end.to_string(),
            (self.end + 60 - SLOW_SINCE).to_string(),
        );
        let within =
            |pattern, more: &[(&str, &str)]| self.get(pattern, &[more, &[("start", &start), ("end", &end)]].concat());
        let (filter, metrics) = (
            [("q", self.filter.as_str())],
            [("q", self.metrics.as_str()), ("step", "600s")],
        );
        let counted = format!("{} | count_over_time() by (name)", self.filter);
        let sides = [self.trace, FIRST_REQUEST + 1].map(|trace| json!({"traceId": format!("{trace:x}")}));
        let minutes = [self.start, self.end].map(|seconds| (seconds - seconds % 60).to_string());
        let summarised = |by| {
            self.get(
                "/api/counts",
                &[("by", by), ("start", &minutes[0]), ("end", &minutes[1])],
            )
        };
        vec![
            self.get("/api/traces/{traceID}", &[]),
            self.get("/api/v2/traces/{traceID}", &[]),
            self.get(
                "/api/v2/traces/{traceID}",
                &[filter[0], ("keep_hierarchy", "true"), ("span_pruning", "true")],
            ),
            Ask::post("/api/v2/traces/diff", json!({"base": sides[0], "compare": sides[1]})),
            Ask::post("/api/export/traces", json!({"traceIds": [sides[0]["traceId"]]})),
            within("/api/search", &[("q", &self.search), ("limit", "300")]),
            within("/api/search", &[("q", &self.search), ("limit", "2")]),
            within("/api/search/tags", &[]),
            within("/api/v2/search/tags", &filter),
            Ask {
                door: "/api/search/tag/{tagName}/values".to_owned(),
                ..within(
                    &format!("/api/search/tag/{}/values", self.field.rsplit('.').next().unwrap()),
                    &[],
                )
            },
            within("/api/v2/search/tag/{tagName}/values", &[]),
            within("/api/v2/search/tag/{tagName}/values", &filter),
            within("/api/metrics/query_range", &metrics),
            within("/api/metrics/query", &metrics[..1]),
            self.get("/metrics/query", &[("name", "spans"), ("q", &counted), ("since", "2h")]),
            within("/api/counts", &[("step", "7m")]),
            summarised("statement"),
            summarised("slowest"),
            self.get("/api/errors", &[("start", &minutes[0]), ("end", &minutes[1])]),
            within("/api/errors", &[("origin", "service")]),
            within("/api/errors/{id}", &[]),
            within("/api/counts", &[("by", "call"), filter[0]]),
            self.get("/metrics/requests", &[("by", "operation"), ("window", "6h")]),
            self.get("/api/v2/traces/{traceID}", &[("classify", "true")]),
            within(
                "/api/metrics/query",
                &[(
                    "q",
                    "{ } | count_over_time() by (span:role, span:failure, span:entry, span:peer)",
                )],
            ),
            summarised("service"),
            summarised("operation"),
            summarised("pod"),
            summarised("call"),
            within("/api/export", &filter),
            within("/api/calltree", &filter),
            within("/api/instrumentation", &[]),
            within(
                "/api/metrics/query",
                &[(
                    "q",
                    "{ } | count_over_time() by (span:errorOrigin, span:error, span:statementID)",
                )],
            ),
            within("/api/compare", &filter),
            within("/api/compare", &[("service", self.service), ("new", "2"), ("old", "1")]),
            {
                let parameters = [
                    filter[0],
                    ("start", &start),
                    ("end", &end),
                    ("ok", "different,same,inconclusive"),
                ];
                let query = Ask::get("shop/pay", &parameters).path;
                self.get("/api/compare/api/v1/query", &[("query", &query)])
            },
            self.get("/api/changes", &[filter[0], ("start", &slow), ("end", &end)]),
        ]
    }

    fn streams(&self) -> Vec<Ask> {
        let (start, end, second) = (self.start as u32, self.end as u32, 1_000_000_000);
        let (query, filter) = (self.metrics.clone(), self.filter.clone());
        let search = tempopb::SearchRequest {
            query: self.search.clone(),
            start,
            end,
            ..Default::default()
        };
        let tags = tempopb::SearchTagsRequest {
            query: filter.clone(),
            start,
            end,
            ..Default::default()
        };
        let values = tempopb::SearchTagValuesRequest {
            tag_name: self.field.to_owned(),
            query: filter,
            start,
            end,
            ..Default::default()
        };
        let (start, end) = (self.start * second, self.end * second);
        let range = tempopb::QueryRangeRequest {
            query: query.clone(),
            start,
            end,
            step: 600 * second,
            ..Default::default()
        };
        let instant = tempopb::QueryInstantRequest { query, start, end };
        let calls = [
            ("Search", search.encode_to_vec()),
            ("SearchTags", tags.encode_to_vec()),
            ("SearchTagsV2", tags.encode_to_vec()),
            ("SearchTagValues", values.encode_to_vec()),
            ("SearchTagValuesV2", values.encode_to_vec()),
            ("MetricsQueryRange", range.encode_to_vec()),
            ("MetricsQueryInstant", instant.encode_to_vec()),
        ];
        calls
            .map(|(method, message)| Ask::call(&format!("/tempopb.StreamingQuerier/{method}"), message))
            .into()
    }

    fn forwarded(&self) -> Vec<Ask> {
        let second = 1_000_000_000;
        let window = Some(question::Window {
            start_unix_nanos: self.start * second,
            end_unix_nanos: self.end * second,
        });
        let questions = [
            Question::Trace(question::Trace {
                id: u128::from(self.trace).to_be_bytes().into(),
                bytes_max: u64::MAX,
                ..Default::default()
            }),
            Question::Search(question::Search {
                query: self.search.clone(),
                window,
                limit: 300,
                spans_per_spanset: 3,
                ..Default::default()
            }),
            Question::TagValues(question::Tags {
                subject: self.field.to_owned(),
                filter: Some(self.filter.clone()),
                window,
                count_max: 1_000,
            }),
        ];
        let asks = questions.map(|question| {
            let request = question::Request {
                question: Some(question),
                ..Default::default()
            };
            Ask::new(FORWARDED, Body::Forwarded(request.encode_to_vec()))
        });
        asks.into()
    }

    fn tools(&self) -> Vec<Ask> {
        let (start, end, trace) = (
            self.start.to_string(),
            self.end.to_string(),
            format!("{:x}", self.trace),
        );
        let within = |tool, name: &str, query: &str| Ask::tool(tool, json!({name: query, "start": start, "end": end}));
        vec![
            within("traceql-search", "query", &self.search),
            within("traceql-metrics-instant", "query", &self.metrics),
            within("traceql-metrics-range", "query", &self.metrics),
            within("compare-requests", "q", &self.filter),
            within("request-counts", "by", "service"),
            Ask::tool("list-incidents", json!({})),
            within("list-errors", "service", self.service),
            within("call-tree", "service", self.service),
            within("check-instrumentation", "q", &self.filter),
            Ask::tool(
                "what-changed",
                json!({"start": (self.end + 60 - SLOW_SINCE).to_string(), "end": end}),
            ),
            Ask::tool("get-trace", json!({"trace_id": trace})),
            Ask::tool(
                "trace-diff",
                json!({"base_trace_id": trace, "compare_trace_id": format!("{FIRST_REQUEST:x}")}),
            ),
            within("get-attribute-values", "name", self.field),
            within("get-attribute-names", "scope", "span"),
        ]
    }

    fn jaeger(&self) -> Vec<Ask> {
        let [start, end] = [self.start, self.end].map(|seconds| (seconds * 1_000_000).to_string());
        let [first, last] =
            [self.start, self.end].map(|seconds| jiff::Timestamp::from_second(seconds as i64).unwrap().to_string());
        let (service, end_ms) = (("service", self.service), (self.end * 1_000).to_string());
        let (lookback, tags) = (
            [("endTs", end_ms.as_str()), ("lookback", "3000000")],
            json!({SECRET: SECRET}).to_string(),
        );
        let v3 = [
            ("query.serviceName", self.service),
            ("query.startTimeMin", &first),
            ("query.startTimeMax", &last),
        ];
        let mut asks = vec![
            self.get("/jaeger/api/services", &[]),
            self.get("/jaeger/api/services/{service}/operations", &[]),
            self.get("/jaeger/api/operations", &[service]),
            self.get("/jaeger/api/traces", &[service, ("start", &start), ("end", &end)]),
            self.get(
                "/jaeger/api/traces",
                &[service, ("start", &start), ("end", &end), ("tags", &tags)],
            ),
            self.get("/jaeger/api/traces/{traceID}", &[]),
            self.get("/jaeger/api/dependencies", &lookback),
            self.get(
                "/jaeger/api/metrics/calls",
                &[
                    service,
                    lookback[0],
                    lookback[1],
                    ("step", "600000"),
                    ("groupByOperation", "true"),
                ],
            ),
            self.get("/jaeger/api/v3/services", &[]),
            self.get("/jaeger/api/v3/operations", &[service]),
            self.get("/jaeger/api/v3/traces/{traceID}", &[]),
            self.get("/jaeger/api/v3/traces", &v3),
            self.get("/jaeger/api/v3/trace-summaries", &v3),
        ];
        let [start, end] = [self.start, self.end].map(|seconds| {
            let mut timestamp = Vec::new();
            write_varint_field(&mut timestamp, 1, seconds);
            timestamp
        });
        let (service, id) = (
            message(&[(1, self.service.as_bytes())]),
            message(&[(1, &u128::from(self.trace).to_be_bytes())]),
        );
        let search = message(&[(1, &[service.clone(), message(&[(4, &start), (5, &end)])].concat())]);
        let times = message(&[(1, &start), (2, &end)]);
        let mut call = |service: &str, method: &str, message: &[u8]| {
            asks.push(Ask::call(&format!("/jaeger.{service}/{method}"), message.to_vec()))
        };
        let [v2, v3, storage] = ["api_v2.QueryService", "api_v3.QueryService", "storage.v2.TraceReader"];
        for package in [v2, v3, storage] {
            call(package, "GetServices", &[]);
            call(package, "GetOperations", &service);
            call(package, "FindTraces", &search);
        }
        call(v2, "GetTrace", &id);
        call(v2, "GetDependencies", &times);
        call(
            v3,
            "GetTrace",
            &message(&[(1, format!("{:032x}", self.trace).as_bytes())]),
        );
        call(v3, "FindTraceSummaries", &search);
        call(storage, "GetTraces", &message(&[(1, &id)]));
        call(storage, "FindTraceIDs", &search);
        call(storage, "FindTraceSummaries", &search);
        call("storage.v2.DependencyReader", "GetDependencies", &times);
        asks
    }

    fn zipkin(&self) -> Vec<Ask> {
        let (service, end_ms) = (("serviceName", self.service), (self.end * 1_000).to_string());
        let lookback = [("endTs", end_ms.as_str()), ("lookback", "3000000")];
        vec![
            self.get("/zipkin/api/v2/services", &[]),
            self.get("/zipkin/api/v2/spans", &[service]),
            self.get("/zipkin/api/v2/remoteServices", &[service]),
            self.get("/zipkin/api/v2/traces", &[service, lookback[0], lookback[1]]),
            self.get(
                "/zipkin/api/v2/traces",
                &[("annotationQuery", SECRET), lookback[0], lookback[1]],
            ),
            self.get("/zipkin/api/v2/trace/{traceID}", &[]),
            self.get(
                "/zipkin/api/v2/traceMany",
                &[("traceIds", &format!("{:032x},{:032x}", self.trace, FIRST_REQUEST + 1))],
            ),
            self.get("/zipkin/api/v2/dependencies", &lookback),
            self.get("/zipkin/api/v2/autocompleteValues", &[("key", "z")]),
        ]
    }
}
