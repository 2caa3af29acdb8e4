//! Tests that a sampling rate in an attribute weighs spans on every route, wherever the spans of the trace are stored.

use serde_json::{Value, json};
use test_spans::json::span;

use crate::live_limits::now_unix_nanos;
use crate::migration::post;
use crate::single_node::{Running, start_with};

const SETTINGS: &str = "flush: {tail_age: 1s}\ncompaction: {enabled: false}\n\
    span_metrics: {defaults: {span_metrics: {span_multiplier_key: rate}}}";

fn jaeger(sampler: &str, parameter: Value) -> Value {
    json!([{"key": "sampler.type", "value": {"stringValue": sampler}}, {"key": "sampler.param", "value": parameter}])
}

/// The count of the spans with this name, by a scan and from summaries.
async fn counted(node: &Running, name: &str) -> [f64; 2] {
    let mut counts = [0.0; 2];
    for (count, since) in counts.iter_mut().zip(["1h", "48h"]) {
        let query = format!("%7Bname%3D%22{name}%22%7D%7Ccount_over_time()");
        let page = node
            .page(&format!("/api/metrics/query_range?since={since}&q={query}"))
            .await;
        assert!(!page.contains("PARTIAL"), "{page}");
        let answer: Value = serde_json::from_str(&page).unwrap();
        let samples = answer["series"][0]["samples"].as_array().unwrap();
        *count = samples.iter().filter_map(|sample| sample["value"].as_f64()).sum();
    }
    counts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_weighs_its_span_once_and_that_of_jaeger_weighs_the_whole_trace() {
    let rate = |value: Value| json!([{"key": "rate", "value": value}]);
    let cases = [
        (jaeger("probabilistic", json!({"doubleValue": 0.0625})), "", 16.0, 16.0),
        (jaeger("probabilistic", json!({"stringValue": "0.25"})), "a=b", 4.0, 4.0),
        (
            jaeger("probabilistic", json!({"stringValue": "1.0E-3"})),
            "",
            1000.0,
            1000.0,
        ),
        (
            jaeger("probabilistic", json!({"doubleValue": 0.0625})),
            "ot=th:8",
            2.0,
            1.0,
        ),
        (jaeger("probabilistic", json!({"intValue": "1"})), "", 1.0, 1.0),
        (jaeger("probabilistic", json!({"doubleValue": 0.0})), "", 1.0, 1.0),
        (jaeger("ratelimiting", json!({"doubleValue": 0.5})), "", 1.0, 1.0),
        (jaeger("lowerbound", json!({"doubleValue": 0.01})), "", 1.0, 1.0),
        (jaeger("const", json!({"boolValue": true})), "", 1.0, 1.0),
        (rate(json!({"doubleValue": 0.2})), "", 5.0, 1.0),
        (rate(json!({"doubleValue": 0.2})), "ot=th:c", 4.0, 1.0),
        (rate(json!({"doubleValue": 0.2})), "vivace=span:0.2", 5.0, 1.0),
        (rate(json!({"stringValue": "often"})), "", 1.0, 1.0),
    ];
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), SETTINGS).await;
    let start = now_unix_nanos() - 120_000_000_000;
    let (mut roots, mut children) = (Vec::new(), Vec::new());
    for (trace, (attributes, state, ..)) in (1..).zip(&cases) {
        let (mut root, mut child) = (span(trace, 1, start), span(trace, 2, start));
        root["name"] = json!(format!("root{trace}"));
        root["attributes"] = attributes.clone();
        root["traceState"] = json!(state);
        child["name"] = json!(format!("child{trace}"));
        roots.push(root);
        children.push(child);
    }
    post(&node, "/v1/traces", &children).await;
    node.wait_until_flushed().await;
    post(&node, "/v1/traces", &roots).await;
    node.wait_until_flushed().await;
    for (trace, (attributes, state, of_root, of_child)) in (1..).zip(cases) {
        for (name, weight) in [(format!("root{trace}"), of_root), (format!("child{trace}"), of_child)] {
            assert_eq!(counted(&node, &name).await, [weight; 2], "{name}: {attributes} {state}");
        }
    }
    node.stop().await;
}
