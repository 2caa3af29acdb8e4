//! Tests that no answer holds spans beyond the retention while their deletion waits.

use serde_json::json;
use test_spans::json::{merged, traces};

use crate::parts_and_links::{get, now_unix_nanos, post, root, send};
use crate::single_node::{Running, start_with};

const MINUTE: u64 = 60_000_000_000;

/// Deletion does not run within the test.
fn settings(retention: &str, large_drop_wait: &str) -> String {
    format!(
        "flush: {{tail_age: 1s}}\nquery: {{jaeger: {{address: 0}}}}\nretention: {{large_drop_wait: {large_drop_wait}}}\n\
         limits: {{defaults: {{retention: {retention}}}}}"
    )
}

async fn body(node: &Running, path: &str) -> String {
    let response = get(node.http, path).send().await.unwrap();
    assert!(!response.headers().contains_key("x-vivace-partial"), "{path}");
    String::from_utf8_lossy(&response.bytes().await.unwrap()).into_owned()
}

/// Checks that every route shows the young service, and the old one only if `shows_old`.
async fn check(node: &Running, shows_old: bool) {
    let by_service = "q={}|count_over_time()by(resource.service.name)";
    for path in [
        "/api/search?since=6h&q={}",
        "/api/search?since=6h&q={}with(slowest=true)",
        "/api/v2/search/tags",
        "/api/v2/search/tag/resource.service.name/values",
        &format!("/api/metrics/query?since=6h&{by_service}"),
        &format!("/api/metrics/query_range?since=6h&step=7m&{by_service}"),
        "/api/counts?since=6h",
        "/api/counts?since=6h&step=6h",
        "/api/errors?since=6h",
        "/api/calltree?since=6h&q={}",
        "/jaeger/api/services",
    ] {
        let body = body(node, path).await;
        assert_eq!(
            (body.contains("youngster"), body.contains("oldster")),
            (true, shows_old),
            "{path}: {body}"
        );
    }
    // A step may take the young span with it.
    for (since, step) in [("7d", "2h"), ("7d", "3h"), ("7d", "1d"), ("30d", "7d"), ("2d", "90m")] {
        for route in [
            &format!("/api/metrics/query_range?{by_service}&"),
            "/api/counts?",
            "/api/errors?",
        ] {
            let body = body(node, &format!("{route}since={since}&step={step}")).await;
            assert_eq!(body.contains("oldster"), shows_old, "{route} {since} {step}: {body}");
        }
    }
    let lookup = body(node, &format!("/api/v2/traces/{:032x}", 1)).await;
    assert_eq!(lookup.contains("oldster"), shows_old, "{lookup}");
    let now = now_unix_nanos() / 1_000_000_000;
    let export = body(
        node,
        &format!("/api/export?start={}&end={}", now - 210 * 60, now - 150 * 60),
    )
    .await;
    assert_eq!(export.starts_with("PAR1"), shows_old, "{export}");
    let usage = send(get(node.http, "/api/usage")).await;
    assert_eq!(usage["cluster"]["storedSpans"], 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_spans_are_hidden_until_the_retention_is_raised() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), &settings("14d", "1d")).await;
    for (trace, service, minutes) in [(1, "oldster", 180), (2, "youngster", 20)] {
        let span = merged(
            root(trace, 2, now_unix_nanos() - minutes * MINUTE),
            &json!({"status": {"code": 2}, "attributes": [{"key": service, "value": {"boolValue": true}}]}),
        );
        send(post(node.otlp_http, "/v1/traces", &traces(service, &[span]))).await;
    }
    node.wait_until_flushed().await;
    node.stop().await;
    // In the grace period, without one, and raised again.
    for (retention, wait, shows_old) in [("2h", "1d", true), ("2h", "0s", false), ("14d", "0s", true)] {
        let node = start_with(folder.path(), &settings(retention, wait)).await;
        check(&node, shows_old).await;
        node.stop().await;
    }
}
