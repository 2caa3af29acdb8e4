//! Tests what each client gets when the traces of a range lie in two blocks.

use serde_json::{Value, json};

use crate::live_limits::now_unix_nanos;
use crate::single_node::{Running, start_with};
use crate::test_server::new_client;

const TRACES: u64 = 1_000;
const SECOND: u64 = 1_000_000_000;
const COUNT: &str = "{ } | count_over_time()";

/// A node with two blocks that have the same spans, because each was sent again after its flush.
async fn with_resent_spans(folder: &std::path::Path, query_bytes_max: &str) -> Running {
    let settings = format!(
        "flush: {{tail_age: 1s}}\ncompaction: {{enabled: false}}\nlimits: {{defaults: {{query_bytes_max: {query_bytes_max}}}}}"
    );
    let node = start_with(folder, &settings).await;
    let start = now_unix_nanos() as u64 - 120 * SECOND;
    // The node would recognise a batch that is sent again unchanged, so the second one has another order.
    let mut spans = Vec::from_iter((1..=TRACES).map(|trace| {
        json!({
            "traceId": format!("{trace:032x}"), "spanId": format!("{trace:016x}"), "name": "GET /", "kind": 2,
            "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (start + 1_000).to_string(),
        })
    }));
    for _ in 0..2 {
        let body = json!({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]});
        let post = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
        assert_eq!(post.json(&body).send().await.unwrap().status(), 200);
        node.wait_until_flushed().await;
        spans.reverse();
    }
    node
}

/// The answer to a count over two days, which summaries give.
async fn count(node: &Running, is_alert_rule: bool) -> reqwest::Response {
    let url = format!("http://{}/api/metrics/query_range", node.http);
    let url = reqwest::Url::parse_with_params(&url, [("q", COUNT), ("since", "48h")]).unwrap();
    let request = new_client().get(url).header("FromAlert", is_alert_rule.to_string());
    request.send().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resent_spans_count_once() {
    let folder = tempfile::tempdir().unwrap();
    let node = with_resent_spans(folder.path(), "1GiB").await;
    let response = count(&node, false).await;
    assert_eq!(response.headers().get("X-Vivace-Partial"), None);
    let answer: Value = response.json().await.unwrap();
    let samples = answer["series"][0]["samples"].as_array().unwrap();
    let total: f64 = samples.iter().filter_map(|sample| sample["value"].as_f64()).sum();
    assert_eq!(total as u64, TRACES);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn provisional_numbers_are_marked_and_fail_no_alert_rule_scrape_or_command() {
    let folder = tempfile::tempdir().unwrap();
    let node = with_resent_spans(folder.path(), "1MiB").await;
    assert_eq!(
        count(&node, false).await.headers()["X-Vivace-Partial-Code"],
        "provisional"
    );
    assert_eq!(count(&node, true).await.status(), 200);
    let url = format!("http://{}", node.http);
    let scrape = new_client().get(format!("{url}/metrics/requests")).send().await;
    assert_eq!(scrape.unwrap().status(), 200);
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_vivace"));
    command.args(["query", "--url", &url, "--since", "48h", COUNT]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(printed.contains("are provisional"), "{printed}");
    node.stop().await;
}
