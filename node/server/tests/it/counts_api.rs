//! Tests `/api/counts`, and the choice of an environment, against a complete node.

use serde_json::{Value, json};
use test_spans::json::{attributes, merged, span};

use crate::live_limits::now_unix_nanos;
use crate::single_node::start_with;
use crate::test_server::new_client;

/// A resource with one sampled span of the trace and minute `trace`. Span `id` is the child of span `id - 1`.
fn sampled(start: u64, trace: u64, (service, id, kind): (&str, u8, u8), pair: (&str, &str)) -> Value {
    let nanos = (start + 60 * trace) * 1_000_000_000;
    let members = json!({"name": "Buy", "kind": kind, "traceState": "ot=th:8", "attributes": attributes(&[pair])});
    let span = merged(span((trace + 1).into(), id.into(), nanos.into()), &members);
    let resource = attributes(&[
        ("service.name", service),
        ("service.version", "1"),
        ("deployment.environment", "prod"),
    ]);
    json!({"resource": {"attributes": resource}, "scopeSpans": [{"spans": [span]}]})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_weighted_and_a_dead_service_keeps_its_edge() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    let start = (now_unix_nanos() as u64 / 60_000_000_000 - 10) * 60;
    let mut spans = [
        sampled(start, 0, ("web", 1, 2), ("http.status_code", "200")),
        sampled(start, 0, ("web", 2, 3), ("server.address", "pay.svc")),
        sampled(start, 0, ("pay", 3, 2), ("http.status_code", "200")),
        sampled(start, 2, ("web", 1, 2), ("http.status_code", "502")),
        sampled(start, 2, ("web", 2, 3), ("server.address", "pay.svc")),
    ];
    spans[4]["scopeSpans"][0]["spans"][0]["status"] = json!({"code": 2});
    let post = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
    assert_eq!(
        post.json(&json!({"resourceSpans": spans}))
            .send()
            .await
            .unwrap()
            .status(),
        200
    );

    for (from, query, pointer, expected) in [
        (0, "step=1m", "/all/counts", json!([4, 0, 2])),
        (0, "step=45s", "/roots/failures", json!([0, 0, 2, 0])),
        (0, "env=prod", "/rows/0/spans", json!(2)),
        (0, "env=staging", "/rows", json!([])),
        (0, "by=operation&service=pay", "/rows/0/operation", json!("Buy")),
        (0, "by=pod", "/rows/1/release", json!("1")),
        (0, "by=call&service=pay", "/rows/0/count", json!(4)),
        (
            0,
            "by=call&q={resource.service.name=\"pay\"}",
            "/rows/0/count",
            json!(2),
        ),
        (0, "by=call&rows=false", "/rows", json!([])),
        (0, "by=call&rows=false", "/callers/0/count", json!(4)),
        (60, "by=call", "/rows/0/peer", json!("pay")),
        (60, "by=call", "/rows/0/unanswered/peer", json!("pay.svc")),
    ] {
        let answer = node
            .json(&format!(
                "/api/counts?start={}&end={}&{query}",
                start + from,
                start + 180
            ))
            .await;
        assert_eq!(answer.pointer(pointer), Some(&expected), "{query}: {answer}");
    }
    for query in [
        "by=x",
        "step=0s",
        "step=1s",
        "since=0s",
        "servce=a",
        "q={",
        "q={}&since=2d",
    ] {
        let answer = crate::strict::get(format!("http://{}/api/counts?{query}", node.http))
            .await
            .unwrap();
        assert_eq!(answer.status(), 400, "{query}");
    }
    for (environment, versions) in [("prod", 1), ("staging", 0)] {
        let answer = node.json(&format!("/api/compare?service=web&env={environment}")).await;
        assert_eq!(answer["versions"].as_array().unwrap().len(), versions);
    }
    node.stop().await;
}
