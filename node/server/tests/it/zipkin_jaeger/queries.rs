//! Zipkin's and Jaeger's query APIs.

use serde_json::{Value, json};

use super::{Node, SETTINGS, example, ids, send_datagram, start, status_and_text, until};
use crate::single_node::start_with_background;

/// The timestamp of the example spans, in microseconds.
const MICROS: u64 = 1_700_000_000_000_000;
const END_TS: &str = "endTs=1700000010000";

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
