//! Makes each kind of gap on a real node, and asks every read route as each client: the reader must see the gap.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};
use test_spans::json::{merged, traces};
use wire::tempopb;

use crate::parts_and_links::{get, now_unix_nanos, post, root, send};
use crate::single_node::{Running, start_with};

const SECOND: u64 = 1_000_000_000;
const SETTINGS: &str = "storage: {read_cache: 0B}\ncompaction: {enabled: false}\nincidents: {enabled: false}\n\
                        query: {threads: 1, mcp_enabled: true, jaeger: {address: 0}, zipkin: {}}\n";
/// Trace 1 is in a block and live, and trace 2 only in a block.
const SPLIT: &str = "00000000000000000000000000000001";
const STORED: &str = "00000000000000000000000000000002";

/// The routes that read no spans, or only those of their request.
#[rustfmt::skip]
const WITHOUT_SPANS: &[&str] = &[
    "/", "/admin/v1/command", "/admin/v1/status", "/api/echo", "/api/file", "/api/incidents", "/api/openapi.json", "/api/sign-in",
    "/api/sign-in/token", "/api/status/buildinfo", "/api/status/ingest", "/api/status/ui", "/api/usage", "/metrics",
    "/metrics/incidents", "/metrics/spans", "/ready", "/status", "/status/access", "/status/config", "/status/endpoints",
    "/status/erasure", "/status/overrides", "/status/overrides/{tenant}", "/status/runtime_config", "/status/services",
    "/status/tenants", "/status/usage", "/status/version", "/ui/{revision}/{file}",
    // Only another cluster calls the second, and the end-to-end tests check that its gaps arrive there.
    "/api/clusters", "/api/remote/v1/query",
    // A change is refused if the trace to archive has a gap.
    "/api/saved", "/api/saved/change",
    // It reports the stored incidents while detection fails.
    "/metrics/changes",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Client {
    Program,
    GoProgram,
    Page,
    Grafana,
    AlertRule,
    /// Jaeger's or Zipkin's UI.
    Browser,
}

impl Client {
    const ALL: [Self; 6] = [
        Self::Program,
        Self::GoProgram,
        Self::Page,
        Self::Grafana,
        Self::AlertRule,
        Self::Browser,
    ];

    fn headers(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Program => &[],
            Self::GoProgram => &[
                ("user-agent", "Go-http-client/1.1"),
                ("x-vivace-accept-partial", "true"),
            ],
            Self::Page => &[("user-agent", "Mozilla/5.0"), ("x-requested-with", "fetch")],
            Self::Grafana => &[("user-agent", "Go-http-client/1.1")],
            Self::AlertRule => &[("user-agent", "Grafana/12.1.0"), ("fromalert", "true")],
            Self::Browser => &[("user-agent", "Mozilla/5.0")],
        }
    }

    fn reads_headers(self, path: &str) -> bool {
        let is_of_other_system = path.starts_with("/jaeger") || path.starts_with("/zipkin");
        matches!(self, Self::Program | Self::GoProgram | Self::Page) || (self == Self::Browser && !is_of_other_system)
    }
}

/// How an answer with a gap may look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// 200 for a program. Others get an error, unless this part of the body has the mark.
    Partial(Option<&'static str>),
    /// 200 for all, with this text in the body.
    Says(&'static str),
    Error,
}

struct Question {
    route: &'static str,
    path: String,
    body: Option<Value>,
    form: Form,
}

fn questions() -> Vec<Question> {
    let (plain, list) = (Form::Partial(None), |part| Form::Partial(Some(part)));
    let [count, histogram] =
        ["count_over_time()", "histogram_over_time(duration)"].map(|function| format!("?since=1h&q={{}}|{function}"));
    let (count, histogram, now) = (&*count, &*histogram, now_unix_nanos() / SECOND);
    let (export, jaeger) = (
        format!("?start={}&end={now}", now - 3_600),
        format!("?endTs={now}000&lookback=3600000"),
    );
    let ask = |route: &'static str, rest: &str, form| Question {
        route,
        path: route
            .replace("{tagName}", "name")
            .replace("{traceID}", "")
            .replace("{id}", "")
            + rest,
        body: None,
        form,
    };
    let posted = |route, rest, body, form| Question {
        body: Some(body),
        ..ask(route, rest, form)
    };
    let tool = |name: &str, arguments: Value, form| {
        let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": name, "arguments": arguments}});
        posted("/api/mcp", "", call, form)
    };
    vec![
        ask("/api/traces/{traceID}", SPLIT, plain),
        ask("/api/traces/{traceID}", STORED, Form::Error),
        ask("/api/v2/traces/{traceID}", SPLIT, list("/status")),
        ask("/api/v2/traces/{traceID}", STORED, Form::Error),
        ask("/api/search", "?since=1h&limit=100&q={}", plain),
        ask("/api/search", "?since=1h&limit=1&q={}with(slowest=true)", plain),
        ask("/api/search/tags", "", list("/tagNames")),
        ask("/api/v2/search/tags", "", list("/scopes")),
        ask("/api/search/tag/{tagName}/values", "", list("/tagValues")),
        ask("/api/v2/search/tag/{tagName}/values", "", list("/tagValues")),
        ask("/api/metrics/query_range", count, list("/series")),
        ask("/api/metrics/query_range", histogram, plain),
        ask(
            "/api/metrics/query_range",
            "?since=1h&q={}|compare({status=error})",
            plain,
        ),
        ask("/api/metrics/query", count, plain),
        ask(
            "/metrics/query",
            "?q={}|count_over_time()&window=1h&name=spans",
            Form::Error,
        ),
        ask("/metrics/requests", "", Form::Error),
        ask("/api/counts", "?since=1h", plain),
        ask("/api/errors", "?since=1h", plain),
        ask("/api/errors/{id}", "0000000000000001?since=1h", Form::Error),
        ask("/api/calltree", "?since=1h&q={}", plain),
        ask("/api/instrumentation", "?since=1h", plain),
        ask("/api/compare", "?since=1h&service=shop", Form::Says("inconclusive")),
        ask(
            "/api/compare/api/v1/query",
            "?query=shop/shop?ok=inconclusive",
            Form::Says("not all traces could be read"),
        ),
        ask("/api/changes", "?since=1h", Form::Says("inconclusive")),
        ask("/api/export", &export, Form::Error),
        posted(
            "/api/export/traces",
            "",
            json!({"traceIds": [SPLIT, STORED]}),
            Form::Error,
        ),
        posted(
            "/api/v2/traces/diff",
            "",
            json!({"base": {"traceId": SPLIT}, "compare": {"traceId": STORED}}),
            Form::Error,
        ),
        posted("/api/retention/try", "", json!({"erase": ["{ true }"]}), Form::Error),
        posted("/api/classification/try", "?since=1h", json!({"rules": []}), plain),
        tool(
            "traceql-search",
            json!({"query": "{}"}),
            Form::Says("incomplete: block"),
        ),
        tool(
            "traceql-metrics-instant",
            json!({"query": "{} | rate()"}),
            Form::Says("PARTIAL"),
        ),
        tool(
            "get-trace",
            json!({"trace_id": STORED}),
            Form::Says("may be in data that cannot be read"),
        ),
        ask("/jaeger/api/services", "", list("/data")),
        ask("/jaeger/api/traces", "?service=shop&limit=100", plain),
        ask("/jaeger/api/traces/", SPLIT, plain),
        ask("/jaeger/api/traces/", STORED, Form::Error),
        ask("/jaeger/api/dependencies", &jaeger, plain),
        ask("/zipkin/api/v2/services", "", list("")),
        ask("/zipkin/api/v2/traces", "?limit=100", plain),
        ask("/zipkin/api/v2/trace/", SPLIT, plain),
        ask("/zipkin/api/v2/trace/", STORED, Form::Error),
        ask("/zipkin/api/v2/dependencies", &jaeger, plain),
    ]
}

impl Question {
    /// Errors: what is wrong with the answer.
    async fn check(&self, node: &Running, client: Client) -> Result<(), String> {
        let mut request = match &self.body {
            Some(body) => post(node.http, &self.path, body),
            None => get(node.http, &self.path),
        };
        for (name, value) in client.headers() {
            request = request.header(*name, *value);
        }
        // An export breaks off.
        let Ok(response) = request.send().await else {
            return (self.form == Form::Error).then_some(()).ok_or("no response".to_owned());
        };
        let (status, has_header) = (response.status(), response.headers().contains_key("x-vivace-partial"));
        let body = response.text().await;
        let is_error = status.is_server_error() || status == 422 || body.is_err();
        let body = body.unwrap_or_default();
        let json: Value = serde_json::from_str(&body).unwrap_or_default();
        let shows = |part| {
            json.pointer(part)
                .is_some_and(|part| part.to_string().to_uppercase().contains("PARTIAL"))
        };
        let is_right = match self.form {
            Form::Error => is_error,
            Form::Says(text) => status == 200 && body.contains(text),
            Form::Partial(_) if client.reads_headers(&self.path) => status == 200 && (has_header || shows("/status")),
            Form::Partial(Some(part)) if client != Client::AlertRule => status == 200 && shows(part),
            Form::Partial(_) => is_error && body.contains("partial"),
        };
        let body: String = body.chars().take(300).collect();
        is_right
            .then_some(())
            .ok_or(format!("{client:?} {}: {status} {body}", self.path))
    }
}

async fn wrong_answers(node: &Running, questions: &[Question]) -> Vec<String> {
    let mut wrong = Vec::new();
    for question in questions {
        for client in Client::ALL {
            wrong.extend(question.check(node, client).await.err());
        }
    }
    wrong
}

/// The status with which a stream of Grafana ends.
async fn streamed(node: &Running, method: &str, request: impl prost::Message + 'static) -> tonic::Code {
    let channel = tonic::transport::Endpoint::try_from(format!("http://{}", node.http)).unwrap();
    let channel = channel.user_agent("grpc-go/1.70").unwrap().connect().await.unwrap();
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.unwrap();
    let path = format!("/tempopb.StreamingQuerier/{method}").try_into().unwrap();
    let codec = tonic_prost::ProstCodec::<_, ()>::default();
    let ended = async {
        let mut messages = client
            .server_streaming(tonic::Request::new(request), path, codec)
            .await?
            .into_inner();
        while messages.message().await?.is_some() {}
        Ok(())
    };
    ended
        .await
        .map_or_else(|status: tonic::Status| status.code(), |()| tonic::Code::Ok)
}

/// Stores three blocks of failed requests, the newest of five minutes ago.
async fn store_blocks(folder: &Path) {
    let node = start_with(folder, &format!("{SETTINGS}flush: {{tail_age: 1s}}")).await;
    for block in 0..3 {
        let start = now_unix_nanos() - (300 + 60 * block) * SECOND;
        let failed = |trace| merged(root(20 * block + trace, 2, start), &json!({"status": {"code": 2}}));
        send(post(
            node.otlp_http,
            "/v1/traces",
            &traces("shop", &Vec::from_iter((1..=20).map(failed))),
        ))
        .await;
        node.wait_until_flushed().await;
    }
    node.stop().await;
}

fn damage_blocks(path: &Path) {
    if path.extension().is_some_and(|extension| extension == "parquet") {
        std::fs::write(path, vec![0; path.metadata().unwrap().len() as usize]).unwrap();
    }
    for entry in std::fs::read_dir(path).into_iter().flatten() {
        damage_blocks(&entry.unwrap().path());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_sees_every_gap_on_every_route() {
    let folder = tempfile::tempdir().unwrap();
    store_blocks(folder.path()).await;
    let (questions, now) = (questions(), now_unix_nanos());
    let search = |seconds: u64, limit| tempopb::SearchRequest {
        query: "{}".to_owned(),
        start: (now / SECOND - seconds) as u32,
        end: (now / SECOND + 60) as u32,
        limit,
        ..Default::default()
    };

    // A budget that ends a long search early. A second thread would begin a block that exceeds it.
    let node = start_with(
        folder.path(),
        &format!("{SETTINGS}limits: {{defaults: {{query_spans_max: 30}}}}"),
    )
    .await;
    let routes = node.page("/status/endpoints").await;
    let asked = questions.iter().map(|question| question.route);
    let listed = BTreeSet::from_iter(asked.chain(WITHOUT_SPANS.iter().copied()));
    assert_eq!(
        Vec::from_iter(routes.lines().filter(|route| !listed.contains(route))),
        [""; 0]
    );
    let long = [
        "/api/search?since=8d&limit=100&q={}",
        "/zipkin/api/v2/traces?limit=100&lookback=691200000",
    ]
    .map(|path| Question {
        route: "",
        path: path.to_owned(),
        body: None,
        form: Form::Partial(None),
    });
    assert_eq!(wrong_answers(&node, &long).await, [""; 0]);
    let ended = streamed(&node, "Search", search(8 * 86_400, 100)).await;
    assert_eq!(ended, tonic::Code::ResourceExhausted);
    node.stop().await;

    // Blocks that cannot be read.
    damage_blocks(folder.path());
    let node = start_with(folder.path(), SETTINGS).await;
    let live = merged(root(1, 2, now - 400 * SECOND), &json!({"spanId": "00000000000000ff"}));
    send(post(node.otlp_http, "/v1/traces", &traces("shop", &[live]))).await;
    let wrong = wrong_answers(&node, &questions).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let instant = tempopb::QueryInstantRequest {
        query: "{} | rate()".to_owned(),
        start: now - 3_600 * SECOND,
        end: now,
    };
    assert_eq!(
        streamed(&node, "MetricsQueryInstant", instant).await,
        tonic::Code::Unavailable
    );
    assert_eq!(
        streamed(&node, "Search", search(3_600, 100)).await,
        tonic::Code::Unavailable
    );

    // No gap: a search that reaches its limit, and a range without blocks.
    assert_eq!(streamed(&node, "Search", search(3_600, 1)).await, tonic::Code::Ok);
    let recent = get(node.http, "/api/metrics/query?since=1m&q={}|rate()");
    send(recent.header("user-agent", "Grafana/12.1.0")).await;
    node.stop().await;
}
