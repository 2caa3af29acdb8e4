//! Spans in parts and span links at the ports of a real node: Zipkin's late tags, log events, queues and tenants.

use serde_json::{Value, json};
use test_spans::json::{attribute, merged, traces};

use crate::single_node::{Running, start_with};
use crate::strict;
use crate::test_server::{framed, grpc_call, new_client, open};

const SECOND: u64 = 1_000_000_000;
const PRODUCER: u8 = 4;
const CONSUMER: u8 = 5;

pub(crate) fn now_unix_nanos() -> u64 {
    crate::live_limits::now_unix_nanos().try_into().unwrap()
}

pub(crate) fn ids(trace: u64) -> Value {
    json!({"traceId": format!("{trace:032x}"), "spanId": format!("{:016x}", 1)})
}

/// The root of a trace, which lasts a second.
pub(crate) fn root(trace: u64, kind: u8, start: u64) -> Value {
    let span = json!({"name": "work", "kind": kind, "startTimeUnixNano": start, "endTimeUnixNano": start + SECOND,
        "attributes": [attribute("messaging.destination.name", "orders")]});
    merged(span, &ids(trace))
}

pub(crate) fn logs(records: &[Value]) -> Value {
    let resource = json!({"attributes": [attribute("service.name", "shop")]});
    json!({"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": records}]}]})
}

pub(crate) async fn send(request: reqwest::RequestBuilder) -> Value {
    let response = strict::send(request).await.unwrap();
    let (status, text) = (response.status(), response.text().await.unwrap());
    assert!(status.is_success(), "{status} {text}");
    serde_json::from_str(&text).unwrap_or(Value::String(text))
}

pub(crate) fn post(address: std::net::SocketAddr, path: &str, body: &Value) -> reqwest::RequestBuilder {
    new_client().post(format!("http://{address}{path}")).json(body)
}

pub(crate) fn get(address: std::net::SocketAddr, path: &str) -> reqwest::RequestBuilder {
    new_client().get(format!("http://{address}{path}"))
}

pub(crate) fn search(node: &Running, query: &str) -> reqwest::RequestBuilder {
    let query: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    get(node.http, &format!("/api/search?q={query}"))
}

pub(crate) fn found(answer: &Value) -> usize {
    answer["traces"].as_array().map_or(0, Vec::len)
}

/// The only span of a trace.
fn only_span(answer: &Value) -> &Value {
    let resources = answer["trace"]["resourceSpans"].as_array().unwrap().iter();
    let scopes = resources.flat_map(|resource| resource["scopeSpans"].as_array().unwrap());
    let spans = Vec::from_iter(scopes.flat_map(|scope| scope["spans"].as_array().unwrap()));
    assert_eq!(spans.len(), 1, "{answer}");
    spans[0]
}

#[tokio::test]
async fn a_zipkin_span_runs_until_its_duration_arrives_and_takes_late_tags() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "receivers: {zipkin: {address: 0}}\nquery: {zipkin: {}, jaeger: {address: 0}}";
    let node = start_with(folder.path(), settings).await;
    let late = json!({"traceId": "7", "id": "1", "localEndpoint": {"serviceName": "shop"}});
    let micros = now_unix_nanos() / 1000 - 5_000_000;
    let running = merged(
        late.clone(),
        &json!({"name": "get", "kind": "CLIENT", "timestamp": micros}),
    );
    let report = async |span: Value| send(post(node.addresses["zipkin"], "/api/v2/spans", &json!([span]))).await;
    report(running.clone()).await;

    assert_eq!(found(&send(search(&node, "{ span:running = true }")).await), 1);
    assert_eq!(node.json("/zipkin/api/v2/trace/7").await[0].get("duration"), None);
    let jaeger = get(node.http, "/jaeger/api/traces/7").send().await.unwrap();
    let jaeger = &jaeger.json::<Value>().await.unwrap()["data"][0]["spans"][0];
    assert_eq!(
        (&jaeger["duration"], &jaeger["warnings"]),
        (&json!(0), &json!(["the span has not ended"]))
    );
    assert_eq!(
        only_span(&node.json("/api/v2/traces/7").await).get("endTimeUnixNano"),
        None
    );
    let llm = send(get(node.http, "/api/v2/traces/7").header("accept", "application/vnd.grafana.llm")).await;
    assert_eq!(
        (&llm["spans"][0]["running"], llm["spans"][0].get("durationMs")),
        (&json!(true), None)
    );
    let grafana = send(get(node.http, "/api/v2/traces/7").header("user-agent", "Grafana/13.0.0")).await;
    let end: u64 = only_span(&grafana)["endTimeUnixNano"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    assert!((micros * 1000 + 5 * SECOND..=now_unix_nanos()).contains(&end), "{end}");

    report(merged(running, &json!({"duration": 1500}))).await;
    report(merged(late, &json!({"tags": {"error": "timeout"}}))).await;
    let spans = node.json("/zipkin/api/v2/trace/7").await;
    let summary = spans
        .as_array()
        .unwrap()
        .iter()
        .map(|span| json!([span["duration"], span["tags"]["error"]]));
    assert_eq!(Value::from_iter(summary), json!([[1500, "timeout"]]));
    assert_eq!(found(&send(search(&node, "{ span:running = true }")).await), 0);
    assert_eq!(node.span_count().await, 1.0);
    node.stop().await;
}

#[tokio::test]
async fn an_exception_in_a_log_record_is_an_event_of_its_span() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "receivers: {log_events: true}").await;
    let start = now_unix_nanos() - 5 * SECOND;
    let exception = json!({"timeUnixNano": start + 9, "attributes": [attribute("exception.type", "KeyError")]});
    let line = json!({"body": {"stringValue": "a secret"}});
    let records = logs(&[merged(exception, &ids(7)), merged(line.clone(), &ids(7)), line]);
    let answer = &send(post(node.otlp_http, "/v1/logs", &records)).await["partialSuccess"];
    assert_eq!(answer["rejectedLogRecords"], "2");
    assert!(
        answer["errorMessage"]
            .as_str()
            .unwrap()
            .starts_with("dropped 2 of 3 log records")
    );
    send(post(
        node.otlp_http,
        "/v1/traces",
        &traces("shop", &[root(7, 2, start)]),
    ))
    .await;

    let query = r#"{ name = "work" && event.exception.type = "KeyError" }"#;
    assert_eq!(found(&send(search(&node, query)).await), 1);
    let trace = node.json("/api/v2/traces/7").await;
    assert_eq!(only_span(&trace)["events"][0]["name"], "exception");
    assert!(!trace.to_string().contains("a secret"));
    assert_eq!(node.span_count().await, 1.0);
    let metrics = send(get(node.http, "/metrics")).await;
    let dropped = metrics.as_str().unwrap().lines();
    let dropped = dropped.filter(|line| line.starts_with("vivace_receiver_dropped_log_records_total{"));
    assert_eq!(dropped.filter(|line| line.ends_with(" 1")).count(), 2);
    node.stop().await;
}

#[tokio::test]
async fn log_records_arrive_as_protobuf_over_both_transports() {
    let server = open("receivers: {log_events: true}").await;
    let records = logs(&[merged(json!({"eventName": "paid", "timeUnixNano": 5}), &ids(7))]).to_string();
    let request = wire::json::logs_request(records.as_bytes()).unwrap();
    let path = "/opentelemetry.proto.collector.logs.v1.LogsService/Export";
    let response = grpc_call(server.grpc, path, &[], framed(false, &request)).await;
    assert_eq!((response.code.as_str(), response.body.len()), ("0", 0));
    assert_eq!(
        grpc_call(server.grpc, path, &[], framed(false, b"\x0a\x09")).await.code,
        "3"
    );
    let post = new_client().post(format!("http://{}/v1/logs", server.http));
    send(
        post.header("content-type", "application/x-protobuf")
            .body(request.clone()),
    )
    .await;
    let addition = compat::logs::from_protobuf(&request, 1 << 20, 0).unwrap().request;
    let taken = Vec::from_iter(server.taken().into_iter().map(|(_, body)| body));
    assert_eq!(taken, [&addition[..]; 2]);
}

#[tokio::test]
async fn ten_thousand_parts_are_one_span_with_a_bounded_number_of_events() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "receivers: {log_events: true}").await;
    let start = now_unix_nanos() - 5 * SECOND;
    send(post(
        node.otlp_http,
        "/v1/traces",
        &traces("shop", &[root(7, 2, start)]),
    ))
    .await;
    for request in 0..10 {
        let record = |at: u64| {
            merged(
                json!({"timeUnixNano": start + request * 1000 + at, "eventName": "tick"}),
                &ids(7),
            )
        };
        let records = logs(&Vec::from_iter((0..1000).map(record)));
        assert_eq!(send(post(node.otlp_http, "/v1/logs", &records)).await, json!({}));
    }
    let trace = node.json("/api/v2/traces/7").await;
    let (span, kept) = (only_span(&trace), model::parts::MESSAGES_MAX);
    assert_eq!(span["events"].as_array().unwrap().len(), kept);
    assert_eq!(span["droppedEventsCount"], 10_000 - kept);
    assert_eq!(node.span_count().await, 1.0);
    node.stop().await;
}

/// A producer of `shop` in trace `number`, and a consumer of `mailer` in the next trace that waited two seconds for it.
fn message(number: u64) -> [Value; 2] {
    let start = now_unix_nanos() - 9 * SECOND;
    let consumer = merged(
        root(number + 1, CONSUMER, start + 3 * SECOND),
        &json!({"links": [ids(number)]}),
    );
    [
        traces("shop", &[root(number, PRODUCER, start)]),
        traces("mailer", &[consumer]),
    ]
}

#[tokio::test]
async fn a_link_to_another_tenants_trace_is_never_followed() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "tenancy: {multitenancy_enabled: true}\nspan_metrics: {defaults: {processors: [service-graphs]}}";
    let node = start_with(folder.path(), settings).await;
    let [producer, consumer] = message(7);
    for (tenant, body) in [("a", &producer), ("b", &consumer), ("c", &producer), ("c", &consumer)] {
        send(post(node.otlp_http, "/v1/traces", body).header("x-scope-orgid", tenant)).await;
    }
    for (tenant, is_linked) in [("a", false), ("b", false), ("c", true)] {
        for query in ["{ } ->> { }", "{ } <<- { }", "{ link:wait = 2s }"] {
            let answer = send(search(&node, query).header("x-scope-orgid", tenant)).await;
            assert_eq!(found(&answer), usize::from(is_linked), "{tenant} {query}");
        }
        let page = send(get(node.http, "/metrics/spans").header("x-scope-orgid", tenant)).await;
        assert_eq!(
            page.as_str().unwrap().contains("messaging_system_seconds"),
            is_linked,
            "{tenant}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn both_dependency_apis_have_the_queue() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "receivers: {zipkin: {address: 0}}\nquery: {zipkin: {}, jaeger: {address: 0}}";
    let node = start_with(folder.path(), settings).await;
    // The consumer of `audit` is its producer's child, which is a direct call.
    let start = now_unix_nanos() - 9 * SECOND;
    let child = json!({"spanId": format!("{:016x}", 2), "parentSpanId": ids(9)["spanId"], "links": [ids(9)]});
    let direct = [
        traces("shop", &[root(9, PRODUCER, start)]),
        traces("audit", &[merged(root(9, CONSUMER, start), &child)]),
    ];
    for body in message(7).iter().chain(&direct) {
        send(post(node.otlp_http, "/v1/traces", body)).await;
    }
    let call = |parent, child| json!({"parent": parent, "child": child, "callCount": 1});
    let expected = json!([call("orders", "mailer"), call("shop", "audit"), call("shop", "orders")]);
    let range = format!("endTs={}&lookback=600000", now_unix_nanos() / 1_000_000);
    assert_eq!(
        node.json(&format!("/zipkin/api/v2/dependencies?{range}")).await,
        expected
    );
    assert_eq!(
        node.json(&format!("/jaeger/api/dependencies?{range}")).await["data"],
        expected
    );
    node.stop().await;
}
