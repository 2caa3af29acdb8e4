//! Tests the endpoints that take their query in a body: the Model Context Protocol (MCP) and the trace diff.

use backend::querier::{MetricsAnswer, SearchAnswer, TagsAnswer, TraceAnswer, ValuesAnswer};
use query::metrics::Series;
use query::value::Static;
use serde_json::{Value, json};

use crate::test_server::{self, TestServer, new_client, open};

const SECOND: u64 = 1_000_000_000;

async fn mcp() -> TestServer {
    open("query: {mcp_enabled: true}").await
}

async fn call(server: &TestServer, method: &str, params: Value) -> Value {
    let message = json!({"jsonrpc": "2.0", "id": 7, "method": method, "params": params});
    let response = server.post_json("/api/mcp", &message).await;
    assert_eq!(response.status(), 200);
    let response = response.json::<Value>().await.unwrap();
    assert_eq!((&response["jsonrpc"], &response["id"]), (&json!("2.0"), &json!(7)));
    response
}

/// A tool's output, and whether it is an error.
async fn tool(server: &TestServer, name: &str, arguments: Value) -> (String, bool) {
    let response = call(server, "tools/call", json!({"name": name, "arguments": arguments})).await;
    let content = &response["result"]["content"][0];
    assert_eq!(content["type"], "text", "{response}");
    (
        content["text"].as_str().unwrap().to_owned(),
        response["result"]["isError"].as_bool().unwrap(),
    )
}

/// A lookup that found nothing but could not read all data.
fn unread() -> TraceAnswer {
    TraceAnswer {
        stats: test_server::unread("shard 1: away"),
        ..TraceAnswer::default()
    }
}

/// A trace of one span of service "cart".
fn trace() -> bytes::Bytes {
    use prost::Message as _;
    use wire::tempopb::common::v1::any_value::Value::StringValue;
    use wire::tempopb::common::v1::{AnyValue, KeyValue, Resource};
    use wire::tempopb::trace::v1::{ResourceSpans, ScopeSpans, Span};
    let name = KeyValue {
        key: "service.name".into(),
        value: Some(AnyValue {
            value: Some(StringValue("cart".into())),
        }),
    };
    let span = Span {
        trace_id: vec![0xab; 16],
        span_id: vec![1; 8],
        name: "GET /".into(),
        kind: 2,
        start_time_unix_nano: 5 * SECOND,
        end_time_unix_nano: 5 * SECOND + 1_500_000,
        status: Some(Default::default()),
        ..Default::default()
    };
    let spans = ResourceSpans {
        resource: Some(Resource {
            attributes: vec![name],
            ..Default::default()
        }),
        scope_spans: vec![ScopeSpans {
            scope: Some(Default::default()),
            spans: vec![span],
            ..Default::default()
        }],
        ..Default::default()
    };
    wire::tempopb::Trace {
        resource_spans: vec![spans],
    }
    .encode_to_vec()
    .into()
}

#[tokio::test]
async fn mcp_is_disabled_by_default() {
    let server = open("").await;
    let ping = json!({"jsonrpc": "2.0", "id": 1, "method": "ping"});
    assert_eq!(server.post_json("/api/mcp", &ping).await.status(), 404);
    let server = mcp().await;
    assert_eq!(server.post_json("/api/mcp", &ping).await.status(), 200);
    assert_eq!(server.page("/api/mcp").await.0, 405, "there is no stream to listen to");
}

#[tokio::test]
async fn requests_without_a_handshake_are_served_and_unknown_revisions_refused() {
    let (server, current) = (mcp().await, "2026-07-28");
    for (version, method, name, status, pointer, expected) in [
        (
            current,
            "server/discover",
            "",
            200,
            "/result/supportedVersions/0",
            json!(current),
        ),
        (current, "tools/list", "", 200, "/result/cacheScope", json!("private")),
        (
            current,
            "tools/call",
            "docs-traceql",
            200,
            "/result/resultType",
            json!("complete"),
        ),
        (current, "tools/call", "get-trace", 400, "/error/code", json!(-32_020)),
        (
            current,
            "resources/read",
            "=?base64?w6k=?=",
            200,
            "/error/code",
            json!(-32_602),
        ),
        (current, "ping", "", 404, "/error/code", json!(-32_601)),
        ("2025-06-18", "ping", "", 200, "/result", json!({})),
        (
            "2099-01-01",
            "tools/list",
            "",
            400,
            "/error/data/supported/0",
            json!(current),
        ),
    ] {
        let meta = json!({"io.modelcontextprotocol/protocolVersion": version, "io.modelcontextprotocol/clientCapabilities": {}});
        let params = json!({"_meta": meta, "name": "docs-traceql", "arguments": {"name": "basic"}, "uri": "é"});
        let request = new_client()
            .post(format!("http://{}/api/mcp", server.api))
            .header("mcp-protocol-version", version)
            .header("mcp-method", method)
            .header("mcp-name", name)
            .json(&json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}));
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), status, "{method}");
        assert_eq!(
            response.json::<Value>().await.unwrap().pointer(pointer),
            Some(&expected)
        );
    }
}

#[tokio::test]
async fn pages_of_other_origins_are_refused() {
    let ping = json!({"jsonrpc": "2.0", "id": 1, "method": "ping"}).to_string();
    let post_ping = async |server: &TestServer, path: &str, headers: &[(&str, &str)]| {
        let mut request = new_client().post(format!("http://{}{path}", server.api));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = request.body(ping.clone()).send().await.unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };
    let server = mcp().await;
    let own = format!("http://{}", server.api);
    assert_eq!(post_ping(&server, "/api/mcp", &[("origin", &own)]).await.0, 200);
    let (status, text) = post_ping(&server, "/api/mcp", &[("origin", "https://tools.example")]).await;
    assert_eq!(status, 403);
    assert!(text.contains("query.mcp_origins"), "{text}");
    // DNS rebinding: the browser treats the page and the node as the same host.
    let rebound = [("origin", "http://evil.example:3200"), ("host", "evil.example:3200")];
    assert_eq!(post_ping(&server, "/api/mcp", &rebound).await.0, 403);

    let server = open("query: {mcp_enabled: true, mcp_origins: ['https://tools.example']}").await;
    assert_eq!(
        post_ping(&server, "/api/mcp", &[("origin", "https://tools.example")])
            .await
            .0,
        200
    );
    assert_eq!(post_ping(&server, "/api/mcp", &rebound).await.0, 403);

    let server = open("").await;
    assert_eq!(
        post_ping(&server, "/api/mcp", &[("origin", "https://tools.example")])
            .await
            .0,
        404,
        "disabled MCP is 404 for every origin"
    );
}

#[tokio::test]
async fn initialization_listings_and_errors_follow_the_protocol() {
    let server = mcp().await;
    let hello = call(&server, "initialize", json!({"protocolVersion": "2025-03-26"})).await;
    assert_eq!(hello["result"]["protocolVersion"], "2025-03-26");
    assert_eq!(hello["result"]["serverInfo"]["name"], "vivace");
    let hello = call(&server, "initialize", json!({"protocolVersion": "1999-01-01"})).await;
    assert_eq!(hello["result"]["protocolVersion"], "2025-11-25");
    let notification = json!({"jsonrpc": "2.0", "method": "notifications/initialized"});
    let accepted = server.post_json("/api/mcp", &notification).await;
    assert_eq!(
        (accepted.status().as_u16(), accepted.text().await.unwrap()),
        (202, String::new())
    );
    let tools = call(&server, "tools/list", json!({})).await;
    let names: Vec<_> = tools["result"]["tools"]
        .as_array()
        .unwrap()
        .iter()
        .map(|tool| &tool["name"])
        .collect();
    assert_eq!(
        names,
        [
            "traceql-search",
            "traceql-metrics-instant",
            "traceql-metrics-range",
            "get-trace",
            "trace-diff",
            "compare-requests",
            "what-changed",
            "list-incidents",
            "request-counts",
            "list-errors",
            "call-tree",
            "check-instrumentation",
            "get-attribute-names",
            "get-attribute-values",
            "list-saved-queries",
            "run-saved-query",
            "list-archived-traces",
            "list-clusters",
            "docs-traceql",
            "docs-config"
        ]
    );
    assert_eq!(tools["result"]["tools"][0]["inputSchema"]["required"], json!(["query"]));
    let resources = call(&server, "resources/list", json!({})).await;
    for resource in resources["result"]["resources"].as_array().unwrap() {
        let read = call(&server, "resources/read", json!({"uri": resource["uri"]})).await;
        assert_eq!(read["result"]["contents"][0]["mimeType"], resource["mimeType"]);
        assert!(
            read["result"]["contents"][0]["text"].as_str().unwrap().len() > 100,
            "{resource}"
        );
    }
    for (body, code) in [
        (json!([1]), -32600),
        (json!({"jsonrpc": "1.0", "id": 1, "method": "ping"}), -32600),
        (json!({"jsonrpc": "2.0", "id": 1, "method": "x/y"}), -32601),
        (
            json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "rm"}}),
            -32602,
        ),
        (
            json!({"jsonrpc": "2.0", "id": 1, "method": "resources/read", "params": {"uri": "file:///"}}),
            -32002,
        ),
    ] {
        let response = server.post_json("/api/mcp", &body).await.json::<Value>().await.unwrap();
        assert_eq!(response["error"]["code"], code, "{body}");
    }
    let url = format!("http://{}/api/mcp", server.api);
    let broken = new_client().post(url).body("{").send().await.unwrap();
    assert_eq!(broken.json::<Value>().await.unwrap()["error"]["code"], -32700);
    let large = json!({"jsonrpc": "2.0", "id": vec![0; 4_096], "method": "ping"});
    let response = server
        .post_json("/api/mcp", &large)
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(response["error"]["message"], "the JSON has more than 4096 values");
}

#[tokio::test]
async fn tool_arguments_reach_the_querier() {
    let server = mcp().await;
    *server.script.search.lock() = SearchAnswer {
        stats: test_server::unread("block 1: away"),
        ..SearchAnswer::default()
    };
    let window = json!({"query": "{ status = error }", "start": "1970-01-01T00:01:40Z", "end": "200"});
    let (found, failed) = tool(&server, "traceql-search", window).await;
    let hint = "hint: searched the 1m40s from 1970-01-01T00:01:40Z to 1970-01-01T00:03:20Z";
    assert_eq!(
        (found, failed),
        (
            format!("{{\"metrics\":{{}}}}\nincomplete: block 1: away\n{hint}"),
            false
        )
    );
    {
        let received = server.script.searches.lock();
        let window = received[0].plan.request().window;
        assert_eq!(
            (window.start_unix_nanos, window.end_unix_nanos),
            (100 * SECOND, 200 * SECOND)
        );
    }
    let (why, failed) = tool(&server, "traceql-search", json!({"query": "{ } | rate()"})).await;
    assert!(failed && why.contains("traceql-metrics-range"), "{why}");
    let (why, failed) = tool(&server, "traceql-search", json!({"query": "{"})).await;
    assert!(failed && why.contains("parse error at line 1"), "{why}");
    let (why, failed) = tool(&server, "traceql-search", json!({})).await;
    assert!(failed && why == "query is missing", "{why}");

    *server.script.metrics.lock() = MetricsAnswer {
        series: vec![Series {
            labels: vec![("__name__".into(), Static::str("rate"))],
            samples: vec![(7 * SECOND, 0.5)],
            exemplars: vec![],
        }],
        ..MetricsAnswer::default()
    };
    for name in ["traceql-metrics-range", "traceql-metrics-instant"] {
        let (found, failed) = tool(&server, name, json!({"query": "{ } | rate()"})).await;
        assert!(!failed && found.contains("0.5"), "{found}");
    }
    *server.script.tag_names.lock() = TagsAnswer {
        scopes: vec![(model::Scope::Span, vec!["http.route".into()])],
        ..TagsAnswer::default()
    };
    let (found, _) = tool(&server, "get-attribute-names", json!({"scope": "span"})).await;
    assert_eq!(found, r#"{"span":["http.route"]}"#);
    *server.script.tag_values.lock() = ValuesAnswer {
        values: [Static::str("/cart"), Static::Int(7)].into_iter().collect(),
        ..ValuesAnswer::default()
    };
    let arguments = json!({"name": "span.http.route", "filter-query": "{ status = error }"});
    let (found, _) = tool(&server, "get-attribute-values", arguments).await;
    assert_eq!(found, r#"{"int":["7"],"string":["/cart"]}"#);
    assert!(server.script.values.lock()[0].filter.is_some());
    let (page, failed) = tool(&server, "docs-traceql", json!({"name": "metrics"})).await;
    assert!(!failed && page.contains("quantile_over_time"));
    let (page, failed) = tool(&server, "docs-config", json!({"name": "reference"})).await;
    assert!(!failed && page.contains("mcp_enabled"));
    assert!(tool(&server, "docs-traceql", json!({"name": "x"})).await.1);
}

#[tokio::test]
async fn get_trace_returns_the_compact_format() {
    let server = mcp().await;
    let (why, failed) = tool(&server, "get-trace", json!({"trace_id": "abc"})).await;
    assert!(failed && why.contains("there is no trace"), "{why}");
    *server.script.trace.lock() = unread();
    let (why, failed) = tool(&server, "get-trace", json!({"trace_id": "abc"})).await;
    assert!(
        failed && why.contains("may be in data that cannot be read: shard 1: away"),
        "{why}"
    );
    *server.script.trace.lock() = TraceAnswer {
        trace: trace(),
        ..TraceAnswer::default()
    };
    let expected = json!({
        "traceId": "ab".repeat(16),
        "startTimeUnixNano": "5000000000",
        "services": {"cart": {"service.name": "cart"}},
        "spans": [{"spanId": "01".repeat(8), "service": "cart", "name": "GET /", "kind": "server",
            "startMs": 0.0, "durationMs": 1.5,
            "attributes": {"span:role": "request", "span:rules": "server-span (built-in)", "span:criticalPath": [0, 1_500_000]}}],
    });
    let (found, _) = tool(&server, "get-trace", json!({"trace_id": "abc"})).await;
    assert_eq!(serde_json::from_str::<Value>(&found).unwrap(), expected);
    // The same format is available over HTTP by content negotiation.
    let response = server
        .get(
            "/api/v2/traces/abc?classify=true",
            &[("accept", "application/vnd.grafana.llm")],
        )
        .await;
    assert_eq!(response.headers()["content-type"], "application/vnd.grafana.llm+json");
    assert_eq!(response.json::<Value>().await.unwrap(), expected);
}

#[tokio::test]
async fn two_traces_are_compared() {
    let server = mcp().await;
    let body = json!({"base": {"traceId": "a", "start": 1, "end": 2}, "compare": {"traceId": "b"}});
    assert_eq!(server.post_json("/api/v2/traces/diff", &body).await.status(), 404);
    assert_eq!(server.page("/api/v2/traces/diff").await.0, 405);
    server.script.traces.lock().clear();
    *server.script.trace.lock() = TraceAnswer {
        trace: trace(),
        ..TraceAnswer::default()
    };
    let patch = server
        .post_json("/api/v2/traces/diff", &body)
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(
        (&patch["version"], &patch["stats"]["matchedSpans"]),
        (&json!("trace-patch-v0"), &json!(1))
    );
    {
        let received = server.script.traces.lock();
        let windows: Vec<_> = received.iter().map(|query| query.window.is_some()).collect();
        assert_eq!(windows, [true, false]);
    }
    let arguments = json!({"base_trace_id": "a", "compare_trace_id": "b"});
    let (composed, failed) = tool(&server, "trace-diff", arguments).await;
    assert!(!failed && composed.contains("trace-summary-v0-composed"), "{composed}");
    for (body, expected_text) in [
        (json!({"base": {"traceId": "a"}}), "missing field `compare`"),
        (
            json!({"base": {"traceId": "x!"}, "compare": {"traceId": "b"}}),
            "base.traceId",
        ),
        (
            json!({"base": {"traceId": "a"}, "compare": {"traceId": "b", "start": 5, "end": 5}}),
            "compare: start and end",
        ),
        (
            json!({"base": {"traceId": "a"}, "compare": {"traceId": "b"}, "format": "x"}),
            "invalid format",
        ),
    ] {
        let response = server.post_json("/api/v2/traces/diff", &body).await;
        assert_eq!(response.status(), 400);
        let text = response.text().await.unwrap();
        assert!(text.contains(expected_text), "{text}");
    }
    server.script.trace.lock().stats = test_server::unread("block 1: away");
    let partial = server.post_json("/api/v2/traces/diff", &body).await;
    assert_eq!(partial.status(), 503);
    assert!(partial.text().await.unwrap().contains("block 1: away"));
    *server.script.trace.lock() = unread();
    let absent = server.post_json("/api/v2/traces/diff", &body).await;
    assert_eq!(absent.status(), 503, "the trace may be in the unread data");
    let small = open("limits: {defaults: {trace_bytes_max: 100B}}").await;
    *small.script.trace.lock() = TraceAnswer {
        trace: trace(),
        ..TraceAnswer::default()
    };
    let refused = small.post_json("/api/v2/traces/diff", &body).await;
    assert_eq!(refused.status(), 422);
    assert!(refused.text().await.unwrap().contains("max bytes: 100"));
    let large = json!({"base": "x".repeat(1 << 20)});
    assert_eq!(server.post_json("/api/v2/traces/diff", &large).await.status(), 413);
}
