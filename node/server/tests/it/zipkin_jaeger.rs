//! Tests Zipkin's and Jaeger's ports on a complete node: every ingest protocol, every query API, and their access
//! control.

use std::sync::Arc;
use std::time::Duration;

use access::exposure::Exposure;
use ports::receiver::datagram::{self, UdpListener};
use ports::receiver::sampling::Sampling;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use settings::receivers::SamplingSettings;
use tokio::sync::Notify;

use crate::access::{READ, READ_SHA256, WRITE, WRITE_SHA256, basic};
use crate::single_node::{Running, start_with, start_with_background};
use crate::test_server::{GrpcResponse, compressed, framed, grpc_call, open};

const JSON: &str = "application/json";
const THRIFT: &str = "application/x-thrift";
const POST_SPANS: &str = "/jaeger.api_v2.CollectorService/PostSpans";
const REPORT: &str = "/zipkin.proto3.SpanService/Report";
const STRATEGY: &str = "/jaeger.api_v2.SamplingManager/GetSamplingStrategy";
/// The timestamp of the example spans, in microseconds.
const MICROS: u64 = 1_700_000_000_000_000;
const END_TS: &str = "endTs=1700000010000";

const SETTINGS: &str = "
receivers:
  zipkin: {address: 0, allowed_origins: ['https://shop.example']}
  jaeger: {grpc: 0, http: 0, udp_compact: 0, udp_binary: 0, tenant: agents, sampling: {http: 0, rate: 0.5}}
query: {jaeger: {address: 0, grpc: 0}, zipkin: {autocomplete_keys: [code]}, response_bytes_max: 64KiB}
limits: {defaults: {retention: 36500d, search_range_max: 7d}}
";

fn example(name: &str) -> Vec<u8> {
    std::fs::read(format!(
        "{}/../ingest/compat/fuzz/corpus/{name}",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap()
}

struct Node {
    running: Running,
    client: reqwest::Client,
    _data: tempfile::TempDir,
}

async fn start(settings: &str) -> Node {
    let data = tempfile::tempdir().unwrap();
    Node {
        running: start_with(&data.path().join("data"), settings).await,
        client: reqwest::Client::builder().tls_certs_only([]).build().unwrap(),
        _data: data,
    }
}

async fn status_and_text(request: RequestBuilder) -> (u16, String) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.unwrap();
}

fn send_datagram(address: std::net::SocketAddr, datagram: &[u8]) {
    std::net::UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .send_to(datagram, address)
        .unwrap();
}

/// The ids at a JSON pointer in each element of a list, without leading zeros.
fn ids(list: &Value, pointer: &str) -> String {
    let ids = list
        .as_array()
        .unwrap()
        .iter()
        .map(|item| item.pointer(pointer).unwrap().as_str().unwrap());
    Vec::from_iter(ids.map(|id| id.trim_start_matches('0'))).join(" ")
}

impl Node {
    /// `url` starts with the name of a port.
    fn request(&self, method: Method, url: &str) -> RequestBuilder {
        let (port, path) = url.split_once('/').unwrap();
        self.client
            .request(method, format!("http://{}/{path}", self.running.addresses[port]))
    }

    fn get(&self, url: &str) -> RequestBuilder {
        self.request(Method::GET, url)
    }

    fn post(&self, url: &str, content_type: &str, body: impl Into<Vec<u8>>) -> RequestBuilder {
        self.request(Method::POST, url)
            .header("content-type", content_type)
            .body(body.into())
    }

    async fn json(&self, url: &str) -> Value {
        let (status, text) = status_and_text(self.get(url)).await;
        assert_eq!(status, 200, "{url}: {text}");
        serde_json::from_str(&text).unwrap()
    }

    async fn call(&self, port: &str, path: &str, message: &[u8]) -> GrpcResponse {
        grpc_call(self.running.addresses[port], path, &[], framed(false, message)).await
    }

    async fn send(&self, spans: impl Into<Vec<u8>>) {
        assert_eq!(
            status_and_text(self.post("zipkin/api/v2/spans", JSON, spans)).await,
            (202, String::new())
        );
    }
}

#[tokio::test]
async fn every_receiver_stores_its_example() {
    let node = start(SETTINGS).await;
    for (url, content_type, name) in [
        ("zipkin/api/v2/spans", "text/plain", "zipkin_json/v2"),
        ("zipkin/api/v1/spans", JSON, "zipkin_json/v1"),
        ("zipkin/api/v1/spans", THRIFT, "zipkin_thrift/seed-0"),
        (
            "zipkin/zipkin/api/v2/spans",
            "application/x-protobuf",
            "zipkin_protobuf/seed-0",
        ),
        (
            "jaeger-http/api/traces?format=jaeger.thrift",
            "application/x-thrift; charset=utf-8",
            "jaeger_thrift/batch",
        ),
    ] {
        let request = node.post(url, content_type, compressed("gzip", &example(name)));
        assert_eq!(
            status_and_text(request.header("content-encoding", "gzip")).await,
            (202, String::new()),
            "{name}"
        );
    }
    assert_eq!(
        node.call("zipkin", REPORT, &example("zipkin_protobuf/seed-0"))
            .await
            .code,
        "0"
    );
    assert_eq!(
        node.call("jaeger-grpc", POST_SPANS, &example("jaeger_protobuf/post-spans"))
            .await
            .code,
        "0"
    );
    for protocol in ["compact", "binary"] {
        let datagram = example(&format!("jaeger_thrift/{protocol}-datagram"));
        for sent in [&datagram[..40], &datagram] {
            send_datagram(node.running.addresses[&*format!("jaeger-{protocol}")], sent);
        }
    }
    until(async || node.json("http/api/status/ingest").await["received"]["spans"] == 10).await;
    let (_, metrics) = status_and_text(node.get("http/metrics")).await;
    assert!(metrics.contains("dropped_datagrams_total{transport=\"jaeger_udp_binary\",reason=\"malformed\"} 1\n"));
    let found = node
        .running
        .json("/api/search?q={}&start=1699999999&end=1700000010")
        .await;
    assert!(
        ids(&found["traces"], "/traceID").starts_with("a 11 a1 1111 "),
        "{found}"
    );

    let mut sent: Value = serde_json::from_slice(&example("zipkin_json/v2")).unwrap();
    (sent[0]["traceId"], sent[0]["id"]) = (json!("00000000000000a1"), json!("00000000000000b2"));
    assert_eq!(node.json("zipkin/api/v2/trace/a1").await, sent);
    assert_eq!(
        node.json("jaeger-sampling/?service=a").await["probabilisticSampling"]["samplingRate"],
        0.5
    );
    assert!(
        node.call("jaeger-grpc", STRATEGY, b"")
            .await
            .body
            .ends_with(&0.5f64.to_le_bytes())
    );
    assert!(
        node.running
            .stop()
            .await
            .contains("listening jaeger-compact 127.0.0.1:")
    );
}

#[tokio::test]
async fn shared_ids_are_separated_for_jaeger_and_kept_for_zipkin() {
    let node = start(SETTINGS).await;
    node.send(example("zipkin_json/v2-shared")).await;
    for (query, id) in [
        (r#"{resource.service.name="front"} > {kind=server}"#, "2"),
        ("{kind=server} > {}", "3"),
    ] {
        let found = node
            .running
            .json(&format!("/api/search?q={query}&start=1699999999&end=1700000010"))
            .await;
        assert_eq!(ids(&found["traces"][0]["spanSets"][0]["spans"], "/spanID"), id);
    }
    let zipkin = node.json("http/zipkin/api/v2/trace/a").await;
    assert_eq!([ids(&zipkin, "/id"), ids(&zipkin, "/parentId")], ["2 2 3", "1 1 2"]);
    assert_eq!(
        (&zipkin[0]["shared"], &zipkin[1]["shared"]),
        (&json!(null), &json!(true))
    );
    let jaeger = &node.json("http/jaeger/api/traces/a").await["data"][0]["spans"];
    let derived = jaeger[1]["spanID"].as_str().unwrap().trim_start_matches('0');
    assert_ne!(derived, "2");
    assert_eq!(ids(jaeger, "/references/0/spanID"), format!("1 2 {derived}"));
    node.running.stop().await;
}

#[tokio::test]
async fn bad_requests_get_errors_in_their_own_protocol() {
    let node = start(SETTINGS).await;
    let v2 = |body: &str| node.post("zipkin/api/v2/spans", JSON, body);
    let page = |origin: &str| {
        node.post("zipkin/api/v2/spans", "text/plain", "[]")
            .header("origin", origin)
    };
    let preflight = |origin: &str| {
        let request = node
            .request(Method::OPTIONS, "zipkin/api/v2/spans")
            .header("origin", origin);
        request.header("access-control-request-method", "POST")
    };
    for (request, status, expected) in [
        (
            node.post(
                "jaeger-http/api/traces",
                THRIFT,
                b"\x0c\0\x01\x0b\0\x01\x7f\xff\xff\xff",
            ),
            400,
            "length",
        ),
        (node.post("jaeger-http/api/traces", JSON, "{}"), 400, THRIFT),
        (
            node.post("jaeger-http/v1/traces", JSON, "{}"),
            421,
            "send OTLP over HTTP to port",
        ),
        (
            node.get("jaeger-http/api/traces").header("content-type", THRIFT),
            405,
            "POST",
        ),
        (v2(r#"[{"traceId":"0","id":"1"}]"#), 400, "trace id"),
        (v2(r#"[{"traceId":"x","id":"1"},{"traceId":"7","id":"1"}]"#), 202, ""),
        (node.get("zipkin/api/v2/trace/7"), 200, "0007"),
        (v2("[]"), 202, ""),
        (v2(""), 202, ""),
        (v2(r#"[{"binaryAnnotations":[]}]"#), 400, "/api/v1/spans"),
        (page("https://shop.example"), 202, ""),
        (page("https://other.example"), 403, "receivers.zipkin.allowed_origins"),
        (preflight("https://shop.example"), 204, ""),
        (
            preflight("https://other.example"),
            403,
            "receivers.zipkin.allowed_origins",
        ),
        (
            node.get("jaeger-sampling/sampling"),
            400,
            "'service' parameter must be provided once",
        ),
        (node.get("jaeger-sampling/sampling?service=a&service=b"), 400, "once"),
        (
            node.get("jaeger-query/api/traces/ff"),
            404,
            r#""msg":"trace not found""#,
        ),
        (node.get("jaeger-query/api/v3/traces/ff"), 404, r#""httpCode":404"#),
        (
            node.get("jaeger-query/api/traces?service=a&start=1"),
            400,
            "search_range_max",
        ),
        (node.post("jaeger-query/api/archive/7", JSON, ""), 501, "not supported"),
        (node.get("zipkin/api/v2/trace/ff"), 404, "00000000000000ff not found"),
    ] {
        let got = status_and_text(request).await;
        assert!(
            got.0 == status && got.1.contains(expected),
            "{status} {expected}: {got:?}"
        );
    }
    // The Arrow exporter falls back to OTLP on UNIMPLEMENTED.
    let arrow = "/opentelemetry.proto.experimental.arrow.v1.ArrowTracesService/ArrowTraces";
    for (port, path, message, code) in [
        ("jaeger-grpc", POST_SPANS, &b"\x0a\x7f"[..], "3"),
        ("jaeger-grpc", REPORT, b"", "12"),
        ("otlp-grpc", arrow, b"", "12"),
        ("jaeger-query", "/jaeger.api_v2.QueryService/ArchiveTrace", b"", "12"),
        (
            "jaeger-api-grpc",
            "/jaeger.api_v3.QueryService/GetTrace",
            b"\x0a\x02ff",
            "5",
        ),
        (
            "http",
            "/jaeger.storage.v2.TraceReader/GetTraces",
            b"\x0a\x0a\x0a\x08absent..",
            "0",
        ),
    ] {
        let got = node.call(port, path, message).await;
        assert_eq!((&*got.code, got.messages.len()), (code, 0), "{path}: {}", got.message);
    }
    node.running.stop().await;
}

/// Trace `n` starts `n` seconds after [`MICROS`]. In trace 1 `Front` calls `back`, whose query to `db` fails.
async fn shop() -> Node {
    let node = start(SETTINGS).await;
    let span = |trace: u64, id: u64, service: &str, kind: &str, name: &str, tags: Value| {
        json!({"traceId": trace, "id": id, "parentId": id - 1, "kind": kind, "name": name, "tags": tags,
            "timestamp": MICROS + trace * 1_000_000 + id, "duration": trace * 1000, "localEndpoint": {"serviceName": service}})
    };
    let spans = json!([
        span(1, 1, "Front", "SERVER", "GET /a.b", json!({"code": "200"})),
        span(1, 2, "Front", "CLIENT", "call", json!({"peer.service": "back"})),
        span(1, 3, "back", "SERVER", "serve", json!({})),
        span(
            1,
            4,
            "back",
            "CLIENT",
            "query",
            json!({"peer.service": "db", "error": "boom"})
        ),
        span(2, 1, "Front", "SERVER", "GET /a-b", json!({"code": "500", "error": ""})),
        span(2, 5, "Front", "", "orphan", json!({})),
    ]);
    node.send(spans.to_string()).await;
    node
}

#[tokio::test]
async fn zipkin_queries() {
    let node = shop().await;
    let links = json!([
        {"parent": "back", "child": "db", "callCount": 1, "errorCount": 1},
        {"parent": "front", "child": "back", "callCount": 1},
    ]);
    for (path, expected) in [
        ("services", json!(["back", "front"])),
        (
            "spans?serviceName=front",
            json!(["call", "get /a-b", "get /a.b", "orphan"]),
        ),
        ("remoteServices?serviceName=back", json!(["db"])),
        ("autocompleteValues?key=code", json!(["200", "500"])),
        ("autocompleteValues?key=peer.service", json!([])),
        (&format!("dependencies?{END_TS}"), links),
    ] {
        assert_eq!(
            node.json(&format!("zipkin/zipkin/api/v2/{path}")).await,
            expected,
            "{path}"
        );
    }
    for (query, expected) in [
        ("serviceName=all", "2 1"),
        ("limit=1", "2"),
        ("lookback=8500", "2"),
        ("serviceName=front&spanName=get /a.b", "1"),
        ("serviceName=front&spanName=call&annotationQuery=code=200", "1"),
        ("serviceName=front&annotationQuery=error and code", "2"),
        ("annotationQuery=error=boom", "1"),
        ("serviceName=front&remoteServiceName=db", ""),
        ("remoteServiceName=DB", "1"),
        ("minDuration=1000&maxDuration=1999", "1"),
    ] {
        let found = node.json(&format!("zipkin/api/v2/traces?{END_TS}&{query}")).await;
        assert_eq!(ids(&found, "/0/traceId"), expected, "{query}");
    }
    assert_eq!(
        ids(&node.json("zipkin/api/v2/traceMany?traceIds=1,f,2").await, "/0/traceId"),
        "1 2"
    );
    node.running.stop().await;
}

#[tokio::test]
async fn jaeger_queries() {
    let node = shop().await;
    send_datagram(
        node.running.addresses["jaeger-compact"],
        &example("jaeger_thrift/compact-datagram"),
    );
    until(async || status_and_text(node.get("jaeger-query/api/traces/1111")).await.0 == 200).await;
    for (query, expected) in [
        ("Front", "2 1"),
        ("Front&minDuration=1.5ms", "2"),
        ("Front&tag=error:true", "2"),
        ("Front&tag=code:200&tag=span.kind:server", "1"),
        ("Front&tag=code:200&operation=call", ""),
        (
            r#"shop&tags={"http.status_code":"500","n":"1.5","event":"retry","hostname":"h1","jaeger.debug":"true"}"#,
            "1111",
        ),
        (r#"" || name != ""#, ""),
    ] {
        let found = node
            .json(&format!("jaeger-query/api/traces?end=1700000010000000&service={query}"))
            .await;
        assert_eq!(ids(&found["data"], "/traceID"), expected, "{query}");
    }
    let v3 =
        "query.service_name=Front&query.startTimeMin=2023-11-14T22:13:22Z&query.startTimeMax=2023-11-15T01:00:00+02:00";
    let summary = json!([{"traceId": format!("{:032}", 2), "rootServiceName": "Front", "rootOperationName": "GET /a-b",
        "minStartTimeUnixNano": "1700000002000001000", "maxEndTimeUnixNano": "1700000002002005000", "spanCount": 2,
        "errorSpanCount": 1, "orphanSpanCount": 1, "services": [{"name": "Front", "spanCount": 2, "errorSpanCount": 1}]}]);
    let metrics = |name: &str| format!("metrics/{name}&{END_TS}&lookback=10000&step=10000");
    let point = "/metrics/0/metricPoints/0/gaugeValue/doubleValue";
    for (path, pointer, expected) in [
        ("services", "/data", json!(["Front", "back", "shop"])),
        ("services/back/operations", "/data", json!(["query", "serve"])),
        (
            "operations?service=back&spanKind=client",
            "/data",
            json!([{"name": "query", "spanKind": "client"}]),
        ),
        (
            "operations?service=Front",
            "/data/3",
            json!({"name": "orphan", "spanKind": ""}),
        ),
        (
            "v3/operations?service=Front",
            "/operations/3",
            json!({"name": "orphan", "spanKind": "internal"}),
        ),
        (
            "traces?traceID=1&traceID=f",
            "/errors/0/traceID",
            json!("000000000000000f"),
        ),
        // The call is three slices before the end.
        (
            "dependencies?endTs=1700300000000&lookback=604800000",
            "/data",
            json!([{"parent": "Front", "child": "back", "callCount": 1}]),
        ),
        (&format!("v3/trace-summaries?{v3}"), "/summaries", summary),
        (
            &format!("v3/traces?{v3}"),
            "/result/resourceSpans/0/scopeSpans/0/spans/0/kind",
            json!(2),
        ),
        (
            &metrics("calls?service=Front"),
            "/metrics/0/metricPoints/1/gaugeValue/doubleValue",
            json!(0.2),
        ),
        (&metrics("errors?service=Front"), point, json!(0.5)),
        (&metrics("errors?service=back"), point, json!(0.0)),
        (
            &metrics("latencies?service=back&quantile=0.5&groupByOperation=true"),
            point,
            json!(1.0),
        ),
    ] {
        let got = node.json(&format!("jaeger-query/api/{path}")).await;
        assert_eq!(got.pointer(pointer), Some(&expected), "{path}: {got}");
    }
    // Service "Front" until second 1,700,000,010.
    let query = b"\x0a\x0f\x0a\x05Front\x2a\x06\x08\x8a\xe2\xcf\xaa\x06";
    let traces = node
        .call("jaeger-api-grpc", "/jaeger.storage.v2.TraceReader/FindTraces", query)
        .await;
    assert_eq!(
        Vec::from_iter(traces.messages.iter().map(|trace| model::otlp::spans(trace).count())),
        [2, 4]
    );
    node.running.stop().await;
}

#[tokio::test]
async fn an_oversized_response_drops_traces_and_is_marked_partial() {
    let node = start(SETTINGS).await;
    let span = |(trace, bytes)| json!({"traceId": trace, "id": 1, "tags": {"text": "x".repeat(bytes)}});
    node.send(json!([(1, 20_000), (2, 20_000), (3, 20_000), (4, 70_000)].map(span)).to_string())
        .await;
    let response = node
        .get("jaeger-query/api/traces?traceID=1&traceID=2&traceID=3")
        .send()
        .await
        .unwrap();
    assert!(response.headers().contains_key("x-vivace-partial"));
    let found: Value = response.json().await.unwrap();
    assert_eq!(ids(&found["data"], "/traceID"), "1 2");
    assert!(found["errors"][0]["msg"].as_str().unwrap().starts_with("2 of 3 traces"));
    assert_eq!(status_and_text(node.get("zipkin/api/v2/trace/4")).await.0, 422);
    node.running.stop().await;
}

fn protected(settings: &str) -> String {
    format!(
        "{settings}tenancy: {{multitenancy_enabled: true}}\naccess: {{mode: required, grants: [
            {{name: app, token_sha256: [{WRITE_SHA256}], tenants: [shop], roles: [write]}},
            {{name: people, token_sha256: [{READ_SHA256}], tenants: [shop, agents], roles: [read]}}]}}"
    )
}

#[tokio::test]
async fn every_port_checks_credential_role_and_tenant() {
    let node = start(&protected(SETTINGS)).await;
    // Authorization, tenant, and the HTTP and gRPC status of a refusal.
    let callers = |token: &str| {
        let other_role = if token == READ { WRITE } else { READ };
        [
            (String::new(), "shop", Some((401, "16"))),
            (basic(other_role), "shop", Some((403, "7"))),
            (basic(token), "shop", None),
            (format!("Bearer {token}"), "shop", None),
            (basic(token), "bank", Some((403, "7"))),
        ]
    };
    // Sampling strategies belong to no tenant, so the last caller does not apply.
    for (request, token, count) in [
        (
            node.post("zipkin/api/v2/spans", JSON, example("zipkin_json/v2")),
            WRITE,
            5,
        ),
        (node.post("zipkin/api/v1/spans", JSON, "[]"), WRITE, 5),
        (node.post("jaeger-http/api/traces", THRIFT, [0]), WRITE, 5),
        (node.get("jaeger-http/api/sampling?service=a"), WRITE, 4),
        (node.get("jaeger-sampling/?service=a"), WRITE, 4),
        (node.get("zipkin/api/v2/trace/a1"), READ, 5),
        (node.get("http/zipkin/api/v2/services"), READ, 5),
        (node.get("jaeger-query/api/traces/a1"), READ, 5),
        (node.get("http/jaeger/api/v3/services"), READ, 5),
        (node.post("jaeger-query/api/transform", JSON, "{}"), READ, 5),
    ] {
        for (credential, tenant, refusal) in &callers(token)[..count] {
            let sent = request.try_clone().unwrap().header("authorization", credential);
            let (status, text) = status_and_text(sent.header("x-scope-orgid", *tenant)).await;
            assert_eq!(
                (status > 299).then_some(status),
                refusal.map(|(status, _)| status),
                "{request:?}: {text}"
            );
        }
    }
    for (port, path, token, count) in [
        ("zipkin", REPORT, WRITE, 5),
        ("jaeger-grpc", POST_SPANS, WRITE, 5),
        ("jaeger-grpc", STRATEGY, WRITE, 4),
        ("jaeger-query", "/jaeger.api_v2.QueryService/GetServices", READ, 5),
        ("jaeger-api-grpc", "/jaeger.api_v3.QueryService/GetServices", READ, 5),
        ("http", "/jaeger.storage.v2.TraceReader/GetServices", READ, 5),
    ] {
        for (credential, tenant, refusal) in &callers(token)[..count] {
            let headers = [("authorization", &**credential), ("x-scope-orgid", tenant)];
            let got = grpc_call(node.running.addresses[port], path, &headers, framed(false, b"")).await;
            assert_eq!(
                got.code,
                refusal.map_or("0", |(_, code)| code),
                "{path}: {}",
                got.message
            );
        }
    }
    send_datagram(
        node.running.addresses["jaeger-binary"],
        &example("jaeger_thrift/binary-datagram"),
    );
    let services = |tenant| {
        status_and_text(
            node.get("zipkin/api/v2/services")
                .bearer_auth(READ)
                .header("x-scope-orgid", tenant),
        )
    };
    until(async || services("agents").await.1 == r#"["shop"]"#).await;
    assert_eq!(services("shop").await.1, r#"["front"]"#);
    until(async || status_and_text(node.get("zipkin/health")).await.0 == 200).await;
    node.running.stop().await;
}

#[tokio::test]
async fn every_query_port_leaves_the_senders_runtime_free() {
    // Nothing drives this runtime, so its tasks stay alive.
    let stalled = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (background, data) = (stalled.handle().clone(), tempfile::tempdir().unwrap());
    let _stalled = std::mem::ManuallyDrop::new(stalled);
    let node = Node {
        running: start_with_background(&data.path().join("data"), SETTINGS, Some(background.clone())).await,
        client: reqwest::Client::builder().tls_certs_only([]).build().unwrap(),
        _data: data,
    };
    // Queries stand back only while the node has live spans.
    let span = json!([{"traceId": "a".repeat(16), "id": "b".repeat(16), "timestamp": MICROS}]).to_string();
    node.send(span.clone()).await;
    // These requests would be refused without a scan, which has a way of its own to that runtime.
    for url in [
        "http/api/search?q=}",
        "zipkin/api/v2/trace/x",
        "jaeger-query/api/traces/x",
    ] {
        let before = background.metrics().num_alive_tasks();
        let request = tokio::spawn(node.get(url).send());
        until(async || background.metrics().num_alive_tasks() > before || request.is_finished()).await;
        assert_eq!(status_and_text(node.get("http/metrics")).await.0, 200);
        node.send(span.clone()).await;
        assert!(!request.is_finished(), "{url}");
    }
}

#[tokio::test]
async fn query_apis_are_off_unless_configured_and_sampling_may_be_anonymous() {
    let node = start(&protected(
        "receivers: {zipkin: {address: 0}, jaeger: {sampling: {http: 0, anonymous: true}}}\n",
    ))
    .await;
    for url in [
        "zipkin/api/v2/services",
        "http/zipkin/api/v2/services",
        "http/jaeger/api/services",
    ] {
        assert_eq!(
            status_and_text(node.get(url).bearer_auth(READ).header("x-scope-orgid", "shop"))
                .await
                .0,
            404,
            "{url}"
        );
    }
    assert_eq!(
        node.json("jaeger-sampling/?service=a").await["probabilisticSampling"]["samplingRate"],
        0.001
    );
    node.running.stop().await;
}

#[test]
fn udp_beyond_this_machine_is_warned_of() {
    let settings = settings::parse(&protected(
        "receivers: {jaeger: {udp_compact: '0.0.0.0:6831', tenant: a}}\n",
    ))
    .unwrap();
    let warning = Exposure::of(&settings, settings.access.as_ref()).unwrap().to_string();
    assert!(
        warning.starts_with("0.0.0.0:6831") && warning.contains("without a token"),
        "{warning}"
    );
}

#[tokio::test]
async fn the_datagram_queue_is_bounded_and_drained_on_shutdown() {
    const BYTES: usize = 1 << 20;
    let (server, gate) = (open("").await, Arc::new(Notify::new()));
    *server.recorder.gate.lock() = Some(Arc::clone(&gate));
    let listener = UdpListener::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
    (0..20).for_each(|_| send_datagram(listener.address(), b"x"));
    let convert = |_: &[u8], _| {
        Ok(compat::Converted {
            request: vec![0; BYTES],
            ..Default::default()
        })
    };
    let (receiver, tenant) = (Arc::clone(&server.receiver), model::TenantId::single());
    let serving = tokio::spawn(datagram::serve(
        receiver,
        listener,
        "udp",
        tenant,
        convert,
        server.stop.clone(),
    ));
    until(async || server.metrics.encode().contains("reason=\"queue_full\"} 13\n")).await;
    server.stop.cancel();
    *server.recorder.gate.lock() = None;
    gate.notify_one();
    serving.await.unwrap();
    assert_eq!(
        Vec::from_iter(server.taken().iter().map(|(_, body)| body.len())),
        [BYTES; 7]
    );
}

#[tokio::test(start_paused = true)]
async fn strategies_are_reloaded_and_survive_a_bad_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let settings = SamplingSettings {
        strategies_file: Some(file.path().into()),
        ..Default::default()
    };
    assert!(Sampling::load(settings.clone()).is_err());
    std::fs::write(&file, "{}").unwrap();
    let (sampling, notices) = (Arc::new(Sampling::load(settings).unwrap()), Arc::default());
    tokio::spawn(Arc::clone(&sampling).watch(Arc::clone(&notices), Default::default()));
    std::fs::write(&file, example("jaeger_strategies/strategies")).unwrap();
    until(async || sampling.strategies().to_json("shop").contains("0.8")).await;
    std::fs::write(&file, "{").unwrap();
    until(async || notices.lines().contains("invalid JSON")).await;
    assert!(sampling.strategies().to_json("shop").contains("0.8"));
}
