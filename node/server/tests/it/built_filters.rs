//! Seeded tests that the filters of counts, the call tree, and Jaeger's and Zipkin's searches find spans with any names, keys and values.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use test_spans::json::attribute;

use crate::any_text::{any_text, short_text};
use crate::live_limits::now_unix_nanos;
use crate::single_node::{Running, start_with};
use crate::test_server::new_client;

const SERVER: u8 = 2;
const CLIENT: u8 = 3;
const PRODUCER: u8 = 4;

/// The only span of an OTLP resource. Span 1 is the root, and each other span is a child of the one before.
#[derive(Debug, Clone)]
struct Span {
    resource: Vec<Value>,
    name: String,
    kind: u8,
    attributes: Vec<Value>,
}

/// Few services have plain names, which then occur in several namespaces.
fn any_resource() -> impl Strategy<Value = Vec<Value>> {
    let service = prop::option::weighted(0.9, prop_oneof![Just("shared".to_owned()), any_text()]);
    let namespace = || prop::option::of(any_text());
    (service, namespace(), namespace()).prop_map(|texts| {
        let keys = ["service.name", "k8s.namespace.name", "service.namespace"];
        let present = keys.into_iter().zip(<[_; 3]>::from(texts));
        present.filter_map(|(key, text)| Some(attribute(key, &text?))).collect()
    })
}

fn any_value() -> impl Strategy<Value = Value> {
    let doubles = ["NaN", "Infinity", "-Infinity", "1e300", "-0.0"];
    prop_oneof![
        3 => any_text().prop_map(|text| json!({"stringValue": text})),
        1 => select(vec![i64::MIN, i64::MAX]).prop_map(|number| json!({"intValue": number.to_string()})),
        2 => select(doubles.to_vec()).prop_map(|number| json!({"doubleValue": number})),
    ]
}

prop_compose! {
    fn any_trace()(
        caller in any_resource(),
        callee in prop::option::of(any_resource()),
        names in [any_text(), any_text(), any_text()],
        key in short_text(),
        value in any_value(),
        peer_key in select(vec!["server.address", "db.system", "messaging.destination.name", "other"]),
        peer in any_text(),
    ) -> Vec<Span> {
        let [root_name, call_name, callee_name] = names;
        let kind = if peer_key.starts_with("messaging") { PRODUCER } else { CLIENT };
        let tag = json!({"key": format!("tag{key}"), "value": value});
        let root = Span { resource: caller.clone(), name: root_name, kind: SERVER, attributes: vec![tag] };
        let call = Span { resource: caller, name: call_name, kind, attributes: vec![attribute(peer_key, &peer)] };
        let answer = callee.map(|resource| Span { resource, name: callee_name, kind: SERVER, attributes: Vec::new() });
        [root, call].into_iter().chain(answer).collect()
    }
}

/// A call of `service` that `users` answers, and the same one unanswered.
fn answered_and_lost(service: &str, name: &str, attributes: &[Value]) -> [Vec<Span>; 2] {
    let span = |service: &str, kind, name: &str, attributes: &[Value]| Span {
        resource: vec![attribute("service.name", service)],
        name: name.to_owned(),
        kind,
        attributes: attributes.to_vec(),
    };
    let lost = vec![
        span(service, SERVER, "list", &[]),
        span(service, CLIENT, name, attributes),
    ];
    let answered = [lost.clone(), vec![span("users", SERVER, "get", &[])]].concat();
    [answered, lost]
}

fn trace_id(index: usize) -> String {
    format!("{:032x}", u128::MAX - index as u128)
}

async fn send(node: &Running, traces: &[Vec<Span>]) {
    let start = now_unix_nanos() - 120_000_000_000;
    let mut resources = Vec::new();
    for (index, spans) in traces.iter().enumerate() {
        for (span, id) in spans.iter().zip(1_u64..) {
            let parent = if id == 1 {
                String::new()
            } else {
                format!("{:016x}", id - 1)
            };
            let encoded = json!({
                "traceId": trace_id(index), "spanId": format!("{id:016x}"), "parentSpanId": parent,
                "name": span.name, "kind": span.kind, "attributes": span.attributes,
                "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (start + 1_000_000).to_string(),
            });
            resources.push(json!({"resource": {"attributes": span.resource}, "scopeSpans": [{"spans": [encoded]}]}));
        }
    }
    let request = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
    let response = request.json(&json!({"resourceSpans": resources})).send().await.unwrap();
    assert!(response.status().is_success(), "{:?}", response.text().await);
}

async fn get(node: &Running, path: &str, parameters: &[(&str, &str)]) -> Value {
    let url = reqwest::Url::parse_with_params(&format!("http://{}{path}", node.http), parameters).unwrap();
    let response = new_client().get(url).send().await.unwrap();
    let status = response.status();
    let text = response.text().await.unwrap();
    assert!(status.is_success(), "{path} {parameters:?}: {text}");
    serde_json::from_str(&text).unwrap()
}

/// The node refuses parameters with NUL. Only TraceQL has an escape for it.
fn can_ask(parameters: &[(&str, &str)]) -> bool {
    parameters.iter().all(|(_, value)| !value.contains('\0'))
}

/// Whether a search can be asked, and does not list the trace.
async fn is_missed(node: &Running, path: &str, parameters: &[(&str, &str)], id: &str) -> bool {
    can_ask(parameters) && !get(node, path, parameters).await.to_string().contains(id)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Descriptions of the filters of counts, and of the call trees, that miss their spans.
async fn misses_of_counts(node: &Running) -> Vec<String> {
    let counts = async |by| get(node, "/api/counts", &[("by", by), ("since", "1h")]).await;
    let mut misses = Vec::new();
    let calls = counts("call").await;
    let services = counts("service").await;
    for row in calls["rows"].as_array().unwrap().iter().chain([&services["roots"]]) {
        let query = format!("{{ {} }} | count_over_time()", text(&row["filter"]));
        let found = get(node, "/api/metrics/query", &[("q", &query), ("since", "1h")]).await;
        if found["series"][0]["value"].as_f64() < row["count"].as_f64() {
            misses.push(format!(
                "{query} finds {} of {}",
                found["series"][0]["value"], row["count"]
            ));
        }
    }
    for row in counts("operation").await["rows"].as_array().unwrap() {
        let named = [
            ("service", text(&row["service"])),
            ("operation", text(&row["operation"])),
        ];
        if can_ask(&named) && named.iter().any(|(_, name)| !name.is_empty()) {
            let tree = get(node, "/api/calltree", &named).await;
            if tree["groups"][0]["requests"].as_f64() < row["count"].as_f64() {
                misses.push(format!("the call tree of {named:?}"));
            }
        }
    }
    misses
}

/// The searches that miss the root of a trace, by its names and its tag as each API shows them.
async fn misses_of_searches(node: &Running, id: &str) -> Vec<String> {
    let is_root = |span: &&Value| [&span["spanID"], &span["id"]].contains(&&json!("0000000000000001"));
    let shown = &get(node, &format!("/jaeger/api/traces/{id}"), &[]).await["data"][0];
    let root = shown["spans"].as_array().unwrap().iter().find(is_root).unwrap();
    let tags = root["tags"].as_array().unwrap();
    let tag = tags.iter().find(|tag| text(&tag["key"]).starts_with("tag")).unwrap();
    let tags = json!({text(&tag["key"]): tag["value"]}).to_string();
    let service = text(&shown["processes"][text(&root["processID"])]["serviceName"]);
    let jaeger = [
        ("service", service),
        ("operation", text(&root["operationName"])),
        ("tags", &tags),
    ];
    let mut misses = Vec::new();
    // Jaeger's search needs a service.
    if !service.is_empty() && is_missed(node, "/jaeger/api/traces", &jaeger, id).await {
        misses.push(format!("Jaeger: {jaeger:?}"));
    }

    let shown = get(node, &format!("/zipkin/api/v2/trace/{id}"), &[]).await;
    let root = shown.as_array().unwrap().iter().find(is_root).unwrap();
    let service = text(&root["localEndpoint"]["serviceName"]);
    let zipkin = [
        ("serviceName", service),
        ("spanName", text(&root["name"])),
        ("limit", "100"),
    ];
    if is_missed(node, "/zipkin/api/v2/traces", &zipkin, id).await {
        misses.push(format!("Zipkin: {zipkin:?}"));
    }
    misses
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_filter_finds_the_spans_that_it_was_built_from() {
    let strategy = prop::collection::vec(any_trace(), 80);
    let traces = strategy.new_tree(&mut TestRunner::default()).unwrap().current();
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "query: {zipkin: {}, jaeger: {address: 0}}").await;
    send(&node, &traces).await;
    let mut misses = misses_of_counts(&node).await;
    for index in 0..traces.len() {
        misses.extend(misses_of_searches(&node, &trace_id(index)).await);
    }
    assert!(misses.is_empty(), "{misses:#?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_finds_unanswered_calls_with_many_addresses_or_folded_names() {
    let by_address =
        (0..30).flat_map(|at| answered_and_lost("web", "GET", &[attribute("server.address", &format!("host{at}"))]));
    let by_name = (0..210).flat_map(|at| answered_and_lost("batch", &format!("GET /users/{at}"), &[]));
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    send(&node, &Vec::from_iter(by_address.chain(by_name))).await;
    let calls = get(&node, "/api/counts", &[("by", "call"), ("since", "1h")]).await;
    let counts = calls["rows"]
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row["count"].as_f64());
    assert_eq!(Vec::from_iter(counts), [Some(420.0), Some(60.0)]);
    assert_eq!(misses_of_counts(&node).await, [""; 0]);
    node.stop().await;
}
