//! A request for every route that reads spans, and the routes that the node declares.

use std::collections::BTreeSet;

use model::proto::{write_bytes, write_varint_field};
use prost::Message as _;
use remote_clusters::protocol::{PATH as FORWARDED, question};
use serde_json::{Value, json};
use wire::tempopb;

use crate::client::Client;
use crate::stores::now_seconds;

/// The routes that read no stored span.
pub(crate) const WITHOUT_SPANS: [&str; 42] = [
    "/",
    "/ui/{revision}/{file}",
    "/admin/v1/command",
    "/admin/v1/status",
    "/api/clusters",
    "/api/echo",
    "/api/file",
    "/api/mcp",
    "/api/openapi.json",
    "/api/saved",
    "/api/sign-in",
    "/api/sign-in/token",
    "/api/status/buildinfo",
    "/api/status/ingest",
    "/api/status/ui",
    "/metrics",
    "/metrics/incidents",
    "/metrics/spans",
    "/ready",
    "/status",
    "/status/access",
    "/status/config",
    "/status/endpoints",
    "/status/erasure",
    "/status/overrides",
    "/status/overrides/{tenant}",
    "/status/runtime_config",
    "/status/services",
    "/status/tenants",
    "/status/usage",
    "/status/version",
    "/jaeger/api/archive/_",
    "/zipkin/api/v2/autocompleteKeys",
    "/zipkin/config.json",
    "GetCapabilities",
    "docs-config",
    "docs-traceql",
    "list-clusters",
    "list-archived-traces",
    "list-saved-queries",
    // These two run a trace lookup and another tool, which are measured.
    "/api/saved/change",
    "run-saved-query",
];
const TRACE: &str = "00000000000000000000000000000001";
const OTHER_TRACE: &str = "00000000000000000000000000000002";
const NANOS: u64 = 1_000_000_000;

pub(crate) enum Body {
    None,
    Json(Value),
    /// The message of a gRPC call.
    Call(Vec<u8>),
    /// The question of another cluster.
    Forwarded(Vec<u8>),
}

pub(crate) struct Request {
    /// The pattern of a path, a gRPC method, or an MCP tool.
    pub(crate) route: String,
    pub(crate) path: String,
    pub(crate) header: Option<[&'static str; 2]>,
    pub(crate) body: Body,
}

impl Request {
    fn new(route: &str, path: &str, body: Body) -> Self {
        Self {
            route: route.to_owned(),
            path: path.to_owned(),
            header: None,
            body,
        }
    }

    fn get(route: &str, path: &str, parameters: &[(&str, &str)]) -> Self {
        let url = reqwest::Url::parse_with_params("http://node", parameters).unwrap();
        Self::new(route, &format!("{path}?{}", url.query().unwrap()), Body::None)
    }

    fn post(path: &str, body: Value) -> Self {
        Self::new(path, path, Body::Json(body))
    }

    fn call(service: &str, method: &str, message: Vec<u8>) -> Self {
        Self::new(method, &format!("/{service}/{method}"), Body::Call(message))
    }

    fn mcp(route: &str, method: &str, params: Value) -> Self {
        let message = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
        Self::new(route, "/api/mcp", Body::Json(message))
    }

    fn tool(name: &str, arguments: Value) -> Self {
        Self::mcp(name, "tools/call", json!({"name": name, "arguments": arguments}))
    }

    fn with(self, name: &'static str, value: &'static str) -> Self {
        Self {
            header: Some([name, value]),
            ..self
        }
    }

    pub(crate) fn mentions(&self, text: &str) -> bool {
        match &self.body {
            Body::None => self.path.contains(text),
            Body::Json(json) => json.to_string().contains(text),
            Body::Call(message) | Body::Forwarded(message) => String::from_utf8_lossy(message).contains(text),
        }
    }

    pub(crate) fn label(&self) -> String {
        let header = self.header.map(|[_, value]| value).unwrap_or_default();
        let place = if self.path == "/api/mcp" {
            &self.route
        } else {
            &self.path
        };
        format!("{place:.100} {header}")
    }
}

/// The subject of all requests.
pub(crate) struct Question {
    service: String,
    filter: String,
    start: u64,
    end: u64,
}

impl Question {
    pub(crate) fn about(service: &str, filter: &str) -> Self {
        let end = now_seconds();
        Self {
            service: service.to_owned(),
            filter: filter.to_owned(),
            start: end - 1_800,
            end,
        }
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        let protocols = [
            self.traces(),
            self.queries(),
            self.streams(),
            self.tools(),
            self.forwarded(),
            self.jaeger(),
            self.jaeger_calls(),
            self.zipkin(),
        ];
        protocols.into_iter().flatten().collect()
    }

    fn search(&self) -> String {
        format!("{} | select(span.text, span.list, statusMessage)", self.filter)
    }

    fn metrics(&self) -> String {
        format!(
            "{} | count_over_time() by (span.text, resource.service.name)",
            self.filter
        )
    }

    fn within(&self, path: &str, parameters: &[(&str, &str)]) -> Request {
        let [start, end] = [self.start, self.end].map(|seconds| seconds.to_string());
        Request::get(path, path, &[parameters, &[("start", &start), ("end", &end)]].concat())
    }

    fn traces(&self) -> Vec<Request> {
        let v1 = || Request::get("/api/traces/{traceID}", "/api/traces/1", &[]);
        let v2 = |parameters: &[_]| Request::get("/api/v2/traces/{traceID}", "/api/v2/traces/1", parameters);
        let diff = |format| json!({"base": {"traceId": "1"}, "compare": {"traceId": "2"}, "format": format});
        vec![
            v1(),
            v1().with("accept", "application/protobuf"),
            v2(&[]),
            v2(&[]).with("accept", "application/protobuf"),
            v2(&[]).with("accept", "application/vnd.grafana.llm"),
            v2(&[]).with("accept-encoding", "gzip"),
            v2(&[]).with("user-agent", "Grafana/12.0.0"),
            v2(&[("classify", "true")]),
            v2(&[("span_pruning", "true")]),
            v2(&[("q", &self.filter)]),
            Request::post("/api/v2/traces/diff", diff("trace-patch-v0")),
            Request::post("/api/v2/traces/diff", diff("trace-summary-v0-composed")),
            Request::post("/api/export/traces", json!({"traceIds": ["1", "2"]})),
        ]
    }

    fn queries(&self) -> Vec<Request> {
        let filter = ("q", &*self.filter);
        let search = |q: &str, spans| self.within("/api/search", &[("q", q), ("limit", "40"), ("spss", spans)]);
        let metrics = |path, function: &str| self.within(path, &[("q", &format!("{} | {function}", self.filter))]);
        let tag_values = |route, path| Request {
            route,
            ..self.within(path, &[filter])
        };
        let long_label = format!("by(span:id) | by(.{})", "key".repeat(300));
        vec![
            search(&self.search(), "100"),
            search(&self.search(), "100").with("accept", "application/protobuf"),
            search(&format!("{} | {long_label}", self.filter), "1"),
            search(
                &format!("{} | by(resource.process.command_line) | count() > 0", self.filter),
                "1",
            ),
            search(r#"{ .* =~ ".*g.*" }"#, "10"),
            search("{ } >> { }", "10"),
            self.within("/api/search/tags", &[filter]),
            self.within("/api/v2/search/tags", &[filter]),
            tag_values("/api/search/tag/{tagName}/values".into(), "/api/search/tag/text/values"),
            tag_values(
                "/api/v2/search/tag/{tagName}/values".into(),
                "/api/v2/search/tag/span.text/values",
            ),
            self.within("/api/metrics/query_range", &[("q", &self.metrics()), ("step", "30m")]),
            self.within("/api/metrics/query", &[("q", &self.metrics())]),
            metrics(
                "/api/metrics/query_range",
                "quantile_over_time(duration, .5, .99) by (name)",
            ),
            metrics("/api/metrics/query", "rate() by (span.list, span:id)"),
            metrics("/api/metrics/query", "compare({ status = error })"),
            Request::get(
                "/metrics/query",
                "/metrics/query",
                &[("name", "spans"), ("q", &self.metrics()), ("since", "30m")],
            ),
            Request::get(
                "/metrics/requests",
                "/metrics/requests",
                &[("by", "operation"), ("window", "1h")],
            ),
            Request::get("/metrics/changes", "/metrics/changes", &[]),
            Request::get("/api/incidents", "/api/incidents", &[]),
            Request::get("/api/usage", "/api/usage", &[]),
            self.within("/api/counts", &[("by", "operation")]),
            self.within("/api/counts", &[("by", "pod")]),
            self.within("/api/counts", &[("by", "statement")]),
            self.within("/api/counts", &[("by", "slowest")]),
            self.within("/api/errors", &[]),
            Request::get("/api/errors/{id}", "/api/errors/0123456789abcdef", &[]),
            self.within("/api/counts", &[("by", "call"), filter]),
            self.within("/api/compare", &[filter]),
            self.within(
                "/api/compare",
                &[("service", &self.service), ("new", "2"), ("old", "1")],
            ),
            Request::get(
                "/api/compare/api/v1/query",
                "/api/compare/api/v1/query",
                &[("query", "shop/cart?ok=pass,fail,inconclusive")],
            ),
            self.within("/api/changes", &[filter]),
            self.within("/api/calltree", &[filter]),
            self.within("/api/instrumentation", &[filter]),
            self.within("/api/export", &[filter]),
            Request::post(
                "/api/classification/try",
                json!({"rules": [{"name": "all", "match": {"name": "*"}, "set": {"role": "request"}}]}),
            ),
            Request::post(
                "/api/retention/try",
                json!({"keep": [format!("{} && {{ status = error }}", self.filter)]}),
            ),
        ]
    }

    fn streams(&self) -> Vec<Request> {
        let [start, end] = [self.start, self.end].map(|seconds| u32::try_from(seconds).unwrap());
        let search = tempopb::SearchRequest {
            query: self.search(),
            limit: 40,
            spans_per_span_set: 100,
            start,
            end,
            ..Default::default()
        };
        let tags = tempopb::SearchTagsRequest {
            query: self.filter.clone(),
            start,
            end,
            ..Default::default()
        };
        let values = |name: &str| tempopb::SearchTagValuesRequest {
            tag_name: name.to_owned(),
            query: self.filter.clone(),
            start,
            end,
            ..Default::default()
        };
        let [start, end] = [self.start, self.end].map(|seconds| seconds * NANOS);
        let range = tempopb::QueryRangeRequest {
            query: self.metrics(),
            start,
            end,
            step: 1_800 * NANOS,
            ..Default::default()
        };
        let query = self.metrics();
        let call = |method, message| Request::call("tempopb.StreamingQuerier", method, message);
        vec![
            call("Search", search.encode_to_vec()),
            call("SearchTags", tags.encode_to_vec()),
            call("SearchTagsV2", tags.encode_to_vec()),
            call("SearchTagValues", values("text").encode_to_vec()),
            call("SearchTagValuesV2", values("span.text").encode_to_vec()),
            call("MetricsQueryRange", range.encode_to_vec()),
            call(
                "MetricsQueryInstant",
                tempopb::QueryInstantRequest { query, start, end }.encode_to_vec(),
            ),
        ]
    }

    fn forwarded(&self) -> Vec<Request> {
        let search = question::Search {
            query: self.search(),
            window: Some(question::Window {
                start_unix_nanos: self.start * NANOS,
                end_unix_nanos: self.end * NANOS,
            }),
            limit: 40,
            spans_per_spanset: 3,
            ..Default::default()
        };
        let metrics = question::Metrics {
            query: self.metrics(),
            steps: Some(question::Steps {
                first_unix_nanos: self.end * NANOS,
                step_nanos: (self.end - self.start) * NANOS,
                count: 1,
                is_instant: true,
            }),
            series_max: u32::MAX,
            ..Default::default()
        };
        let trace = question::Trace {
            id: 1_u128.to_be_bytes().into(),
            bytes_max: u64::MAX,
            ..Default::default()
        };
        let questions = [
            question::Question::Search(search),
            question::Question::Metrics(metrics),
            question::Question::Trace(trace),
        ];
        let requests = questions.map(|question| {
            let request = question::Request {
                question: Some(question),
                ..Default::default()
            };
            Request::new(FORWARDED, FORWARDED, Body::Forwarded(request.encode_to_vec()))
        });
        let of_all_clusters = [
            Request::get("/api/v2/traces/{traceID}", "/api/v2/traces/1", &[]),
            self.within("/api/search", &[("q", &self.search()), ("limit", "40")]),
            self.within("/api/metrics/query", &[("q", &self.metrics())]),
        ];
        let merged = of_all_clusters.map(|request| request.with("x-vivace-clusters", "all"));
        requests.into_iter().chain(merged).collect()
    }

    fn tools(&self) -> Vec<Request> {
        let filter = json!({"q": self.filter});
        vec![
            Request::tool("traceql-search", json!({"query": self.search()})),
            Request::tool("traceql-metrics-instant", json!({"query": self.metrics()})),
            Request::tool("traceql-metrics-range", json!({"query": self.metrics()})),
            Request::tool("get-trace", json!({"trace_id": "1"})),
            Request::tool("trace-diff", json!({"base_trace_id": "1", "compare_trace_id": "2"})),
            Request::tool("compare-requests", filter.clone()),
            Request::tool("what-changed", filter.clone()),
            Request::tool("call-tree", filter.clone()),
            Request::tool("check-instrumentation", filter),
            Request::tool("list-incidents", json!({})),
            Request::tool("request-counts", json!({"by": "operation"})),
            Request::tool("list-errors", json!({})),
            Request::tool("get-attribute-names", json!({})),
            Request::tool(
                "get-attribute-values",
                json!({"name": "span.text", "filter-query": self.filter}),
            ),
        ]
    }

    fn jaeger(&self) -> Vec<Request> {
        let service = ("service", &*self.service);
        let [first, last] = [self.start, self.end]
            .map(|seconds| jiff::Timestamp::from_second(seconds.cast_signed()).unwrap().to_string());
        let v3 = [
            ("query.serviceName", &*self.service),
            ("query.startTimeMin", &first),
            ("query.startTimeMax", &last),
        ];
        let get = |route: &str, value: &str, parameters: &[_]| compat_request("/jaeger/api", route, value, parameters);
        vec![
            get("services", "", &[]),
            get("services/_/operations", &self.service, &[]),
            get("operations", "", &[service]),
            get("traces", "", &[service, ("limit", "20")]),
            get("traces/_", TRACE, &[]),
            get("dependencies", "", &[]),
            get("metrics/_", "calls", &[service, ("groupByOperation", "true")]),
            get("v3/services", "", &[]),
            get("v3/operations", "", &[service]),
            get("v3/traces/_", TRACE, &[]),
            get("v3/traces", "", &v3),
            get("v3/trace-summaries", "", &v3),
        ]
    }

    fn jaeger_calls(&self) -> Vec<Request> {
        let [start, end] = [self.start, self.end].map(|seconds| {
            let mut timestamp = Vec::new();
            write_varint_field(&mut timestamp, 1, seconds);
            timestamp
        });
        let service = field(1, self.service.as_bytes());
        let id = field(1, &1_u128.to_be_bytes());
        let search = field(1, &[service.clone(), field(4, &start), field(5, &end)].concat());
        let v2 = |method, message| Request::call("jaeger.api_v2.QueryService", method, message);
        let v3 = |method, message| Request::call("jaeger.api_v3.QueryService", method, message);
        let storage = |method, message| Request::call("jaeger.storage.v2.TraceReader", method, message);
        vec![
            v2("GetServices", Vec::new()),
            v2("GetOperations", service.clone()),
            v3("GetOperations", service),
            v2("GetDependencies", [field(1, &start), field(2, &end)].concat()),
            v2("GetTrace", id.clone()),
            v3("GetTrace", field(1, TRACE.as_bytes())),
            storage("GetTraces", field(1, &id)),
            v2("FindTraces", search.clone()),
            v3("FindTraces", search.clone()),
            v3("FindTraceSummaries", search.clone()),
            storage("FindTraceSummaries", search.clone()),
            storage("FindTraceIDs", search),
        ]
    }

    fn zipkin(&self) -> Vec<Request> {
        let service = ("serviceName", &*self.service);
        let end = (self.end * 1_000).to_string();
        let get =
            |route: &str, value: &str, parameters: &[_]| compat_request("/zipkin/api/v2", route, value, parameters);
        vec![
            get("services", "", &[]),
            get("spans", "", &[service]),
            get("remoteServices", "", &[service]),
            get("traces", "", &[service]),
            get("trace/_", TRACE, &[]),
            get("traceMany", "", &[("traceIds", &format!("{TRACE},{OTHER_TRACE}"))]),
            get("dependencies", "", &[("endTs", &end)]),
            get("autocompleteValues", "", &[("key", "text")]),
        ]
    }
}

/// `_` in the route stands for `value`.
fn compat_request(prefix: &str, route: &str, value: &str, parameters: &[(&str, &str)]) -> Request {
    let path = format!("{prefix}/{}", route.replace('_', value));
    Request::get(&format!("{prefix}/{route}"), &path, parameters)
}

fn field(number: u32, value: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    write_bytes(&mut message, number, value);
    message
}

/// The node lists its own paths and tools. The other routes are read from the source that matches them.
pub(crate) async fn declared_routes(client: &Client) -> BTreeSet<String> {
    let endpoints = client.text(&Request::get("", "/status/endpoints", &[])).await;
    let paths = endpoints.split_whitespace().filter(|word| word.starts_with('/'));
    let mut routes = BTreeSet::from_iter(paths.map(str::to_owned));
    let tools: Value = serde_json::from_str(&client.text(&Request::mcp("", "tools/list", json!({}))).await).unwrap();
    let tools = tools["result"]["tools"].as_array().unwrap().iter();
    routes.extend(tools.map(|tool| tool["name"].as_str().unwrap().to_owned()));
    let methods = include_str!("../../../base/wire/proto/tempo.proto")
        .split(" rpc ")
        .skip(1);
    routes.extend(methods.map(|rest| rest.split('(').next().unwrap().to_owned()));
    let arms = include_str!("../../../ingest/compat/src/jaeger/grpc.rs")
        .lines()
        .map(str::trim);
    let arms = arms.filter_map(|line| line.strip_prefix('(')?.split_once("\") =>")?.0.split_once('"'));
    routes.extend(arms.map(|(_, method)| method.to_owned()));
    for (prefix, source) in [
        ("/jaeger", include_str!("../../../ingest/compat/src/jaeger/http_v1.rs")),
        ("/jaeger", include_str!("../../../ingest/compat/src/jaeger/http_v3.rs")),
        ("/zipkin", include_str!("../../../ingest/compat/src/zipkin/api.rs")),
    ] {
        let arms = source
            .lines()
            .filter_map(|line| line.trim().strip_prefix('[')?.split_once("] =>"));
        routes.extend(arms.map(|(segments, _)| format!("{prefix}/{}", path_of(segments))));
    }
    routes
}

/// The path of a slice pattern, such as `"traces", id`.
fn path_of(segments: &str) -> String {
    let literals = segments.split(", ").map(|segment| match segment.starts_with('"') {
        true => segment.trim_matches('"'),
        false => "_",
    });
    Vec::from_iter(literals).join("/")
}
