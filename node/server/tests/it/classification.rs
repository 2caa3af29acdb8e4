//! Tests that counts, TraceQL, gauges and traces agree on the traffic of `vivace load --frameworks`, live and in blocks.

use serde_json::{Value, json};

use crate::live_limits::now_unix_nanos;
use crate::single_node::{Running, start_with};
use crate::test_server::new_client;

const SECOND: u64 = 1_000_000_000;

/// Sends 20 requests to each service. Returns a range of whole minutes around them, which stored counts answer.
async fn send(node: &Running) -> String {
    let start = (now_unix_nanos() as u64 / SECOND / 60 - 3) * 60;
    node.send_templates(traffic::frameworks::record(1, start * SECOND, 0..20 * SECOND).unwrap())
        .await;
    format!("start={}&end={}", start - 60, start + 60)
}

fn encoded(query: &str) -> String {
    query.replace('&', "%26")
}

/// The rows as text. Each number is checked against the spans that its filter finds.
async fn rows(node: &Running, by: &str, range: &str) -> Vec<String> {
    let answer = node.json(&format!("/api/counts?by={by}&{range}")).await;
    let mut rows = Vec::new();
    for row in answer["rows"].as_array().unwrap() {
        let of_requests = format!(
            r#"resource.service.name = {} && span:role = "request" && span:operation = {}"#,
            row["service"], row["operation"]
        );
        assert_finds(node, row["filter"].as_str().unwrap_or(&of_requests), row).await;
        let labels = ["service", "operation", "type", "peer"].map(|label| row[label].as_str());
        rows.push(format!(
            "{}: {} of {}",
            Vec::from_iter(labels.into_iter().flatten()).join(" ").trim(),
            row["failed"],
            row["count"]
        ));
    }
    rows.sort();
    rows
}

async fn assert_finds(node: &Running, filter: &str, row: &Value) {
    for (column, condition) in [("count", "true"), ("failed", "span:failed = true")] {
        let query = format!("{{ {filter} && {condition} }} | count_over_time()");
        let found = node
            .json(&format!("/api/metrics/query?since=1h&q={}", encoded(&query)))
            .await;
        assert_eq!(
            found["series"][0]["value"].as_f64().or(Some(0.0)),
            row[column].as_f64(),
            "{query}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_and_call_counts_once_and_links_to_its_spans() {
    for is_flushed in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let node = start_with(folder.path(), if is_flushed { "flush: {tail_age: 1s}" } else { "" }).await;
        let range = send(&node).await;
        if is_flushed {
            node.wait_until_flushed().await;
        }
        let requests = [
            "billing process invoices: 2 of 20",
            "portal GET /offers/{id}: 2 of 20",
            "pricing shop.Pricing/Quote: 2 of 20",
            "reports Digest.send: 2 of 20",
            "reviews query Reviews: 2 of 20",
        ];
        assert_eq!(rows(&node, "operation", &range).await, requests);
        let calls = [
            "billing consumes events:paid: 2 of 20",
            "portal database: 0 of 20",
            "portal produces events:paid: 0 of 20",
            "portal service pricing: 2 of 20",
            "portal service reviews: 2 of 20",
        ];
        assert_eq!(rows(&node, "call", &range).await, calls);

        // The portal's callers export no spans, and the job begins its own traces.
        let roots = &node.json(&format!("/api/counts?{range}")).await["roots"];
        assert_eq!(roots["count"], 40);
        assert_finds(&node, roots["filter"].as_str().unwrap(), roots).await;

        let gauges = node.page("/metrics/requests?window=1h").await;
        for line in [
            r#"vivace_service_requests{service="billing",window="1h"} 20"#,
            r#"vivace_service_failed_requests{service="billing",window="1h"} 2"#,
            r#"vivace_service_slow_requests{service="reports",threshold="500ms",window="1h"} 20"#,
        ] {
            assert!(
                gauges.lines().any(|found| found.trim_end_matches(".0") == line),
                "{line} in {gauges}"
            );
        }

        let found = node
            .json(r#"/api/search?since=1h&q={ span:failure = "gRPC INTERNAL" }"#)
            .await;
        let trace = node
            .page(&format!(
                "/api/v2/traces/{}?classify=true",
                found["traces"][0]["traceID"].as_str().unwrap()
            ))
            .await;
        assert_eq!(
            ["gRPC INTERNAL", "inner span failed", "callee failed"].map(|reason| trace.matches(reason).count()),
            [1; 3]
        );
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overrides_reach_blocks_and_queries() {
    let folder = tempfile::tempdir().unwrap();
    let settings = "flush: {tail_age: 1s}
limits: {defaults: {classification: {health_checks: ['Digest.*', 'query *'], failure_codes: [404], success_codes: [INTERNAL]}}}";
    let node = start_with(folder.path(), settings).await;
    let range = send(&node).await;
    node.wait_until_flushed().await;
    let requests = [
        "billing process invoices: 2 of 20",
        "portal GET /offers/{id}: 4 of 20",
        "pricing shop.Pricing/Quote: 0 of 20",
    ];
    assert_eq!(rows(&node, "operation", &range).await, requests);
    assert_ne!(
        node.json(&format!("/api/counts?{range}")).await["metrics"]["summaries"],
        0
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespaces_tell_services_apart_and_an_environment_keeps_its_shared_callers() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    let start = now_unix_nanos() as u64 - 60 * SECOND;
    let span = |id: u8, namespace, environment| {
        let labels = [
            ("service.name", "api"),
            ("service.namespace", namespace),
            ("deployment.environment", environment),
        ];
        let span = json!({
            "traceId": format!("{:032x}", 1), "spanId": format!("{id:016x}"), "parentSpanId": format!("{:016x}", id - 1),
            "name": "Buy", "kind": 2, "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (start + 9).to_string(),
        });
        let attributes = labels.map(|(key, value)| json!({"key": key, "value": {"stringValue": value}}));
        json!({"resource": {"attributes": attributes}, "scopeSpans": [{"spans": [span]}]})
    };
    let post = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
    let spans = json!({"resourceSpans": [span(1, "edge", ""), span(2, "shop", "prod")]});
    assert_eq!(post.json(&spans).send().await.unwrap().status(), 200);
    assert_eq!(node.json("/api/counts").await["rows"].as_array().unwrap().len(), 2);
    assert_eq!(node.json("/api/counts?namespace=shop").await["all"]["count"], 1);
    assert_eq!(rows(&node, "call", "env=prod").await, ["api service api: 0 of 1"]);
    assert_eq!(rows(&node, "call", "env=staging").await, [""; 0]);
    node.stop().await;
}

const RULES: &str = "rules:
  - {name: expected, match: {service: billing, error: '*'}, set: {failed: false}}
  - {name: renamed, match: {name: 'GET /offers/*', kind: server}, set: {operation: '/offers/{id}'}}
  - {name: broken, match: {name: 'Digest.*'}, set: {failed: true}}
  - {name: unused, match: {scope: nothing}, set: {role: detail}}";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_reach_blocks_queries_and_details() {
    let folder = tempfile::tempdir().unwrap();
    let indented = RULES.replace('\n', "\n      ");
    let settings = format!("flush: {{tail_age: 1s}}\nlimits:\n  defaults:\n    classification:\n      {indented}");
    let node = start_with(folder.path(), &settings).await;
    let range = send(&node).await;
    node.wait_until_flushed().await;
    let requests = [
        "billing process invoices: 0 of 20",
        "portal /offers/{id}: 2 of 20",
        "pricing shop.Pricing/Quote: 2 of 20",
        "reports Digest.send: 20 of 20",
        "reviews query Reviews: 2 of 20",
    ];
    assert_eq!(rows(&node, "operation", &range).await, requests);
    let found = node
        .json(r#"/api/search?since=1h&q={ span:failure = "matches a rule" }"#)
        .await;
    let id = found["traces"][0]["traceID"].as_str().unwrap();
    let trace = node.page(&format!("/api/v2/traces/{id}?classify=true")).await;
    assert!(trace.contains("broken, job (built-in)"), "{trace}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_has_the_counts_before_and_after_and_refuses_a_bad_rule() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    send(&node).await;
    let file = folder.path().join("rules.yaml");
    std::fs::write(&file, RULES).unwrap();
    let section = settings::classification::Classification::read(&file, "").unwrap();
    let post = || new_client().post(format!("http://{}/api/classification/try", node.http));
    let report: Value = post().json(&section).send().await.unwrap().json().await.unwrap();
    let listed =
        |field: &str, line: fn(&Value) -> String| Vec::from_iter(report[field].as_array().unwrap().iter().map(line));
    let is_used = listed("rules", |rule| {
        format!("{} {}", rule["name"], rule["example"].is_object())
    });
    assert_eq!(
        is_used,
        [
            r#""expected" true"#,
            r#""renamed" true"#,
            r#""broken" true"#,
            r#""unused" false"#
        ]
    );
    let changes = listed("changes", |row| {
        let counts = ["before", "after"].map(|when| format!("{} of {}", row[when]["failed"], row[when]["count"]));
        format!("{}: {}", row["name"].as_str().unwrap(), counts.join(", then "))
    });
    let expected = [
        "consumes events:paid: 2 of 20, then 0 of 20",
        "process invoices: 2 of 20, then 0 of 20",
        "/offers/{id}: 0 of 0, then 2 of 20",
        "GET /offers/{id}: 2 of 20, then 0 of 0",
        "Digest.send: 2 of 20, then 20 of 20",
    ];
    assert_eq!(changes, expected);

    let without_condition = json!({"rules": [{"name": "a", "match": {}, "set": {"failed": true}}]});
    let refusal = post().json(&without_condition).send().await.unwrap();
    assert_eq!(refusal.status(), 400);
    assert!(refusal.text().await.unwrap().contains("rules[0].match"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_shows_the_error_of_its_handler_and_a_call_the_statement_that_was_prepared() {
    let folder = tempfile::tempdir().unwrap();
    let node = start_with(folder.path(), "").await;
    let start = now_unix_nanos() as u64 - 60 * SECOND;
    let span = |id: u64, name: &str, kind: u8, mut more: Value| {
        let own = json!({
            "traceId": format!("{:032x}", 1), "spanId": format!("{id:016x}"), "parentSpanId": format!("{:016x}", u8::from(id > 1)),
            "name": name, "kind": kind, "startTimeUnixNano": (start + 10 * id).to_string(), "endTimeUnixNano": (start + 10 * id + 9).to_string(),
        });
        more.as_object_mut().unwrap().extend(own.as_object().unwrap().clone());
        more
    };
    let spans = [
        span(1, "POST /a", 2, json!({"status": {"code": 2}})),
        span(
            2,
            "PDO::prepare",
            3,
            json!({"attributes": [{"key": "db.query.text", "value": {"stringValue": "SELECT 7"}}]}),
        ),
        span(3, "PDOStatement::execute", 3, json!({})),
        span(
            4,
            "handler",
            1,
            json!({"status": {"code": 2, "message": "no coupon for ann@example.com"}}),
        ),
    ];
    let body = json!({"resourceSpans": [{"scopeSpans": [{"scope": {"name": "io.opentelemetry.contrib.php.pdo"}, "spans": spans}]}]});
    let post = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
    assert_eq!(post.json(&body).send().await.unwrap().status(), 200);
    for (role, field, expected) in [
        ("request", "error", "no coupon for #"),
        ("call", "statement", "SELECT ?"),
    ] {
        let query = format!(r#"{{ span:role = "{role}" }} | count_over_time() by (span:{field})"#);
        let found = node.json(&format!("/api/metrics/query?since=1h&q={query}")).await;
        assert_eq!(found["series"][0]["labels"][0]["value"]["stringValue"], expected);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_failures_among_quick_successes_are_in_the_window_in_which_they_end() {
    for is_flushed in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let node = start_with(folder.path(), if is_flushed { "flush: {tail_age: 1s}" } else { "" }).await;
        let now = now_unix_nanos() as u64;
        // In each second one request ends. Every fifth fails after ten minutes.
        let spans = (1..=2_400_u64).map(|ago| {
            let fails = ago % 5 == 0;
            let end = now - ago * SECOND;
            let start = end - if fails { 600 * SECOND } else { SECOND / 100 };
            json!({
                "traceId": format!("{ago:032x}"), "spanId": format!("{ago:016x}"), "name": "export", "kind": 2,
                "startTimeUnixNano": start.to_string(), "endTimeUnixNano": end.to_string(),
                "status": {"code": if fails { 2 } else { 0 }},
            })
        });
        let request = json!({"resourceSpans": [{"scopeSpans": [{"spans": Vec::from_iter(spans)}]}]});
        let sending = new_client().post(format!("http://{}/v1/traces", node.otlp_http));
        sending.json(&request).send().await.unwrap().error_for_status().unwrap();
        if is_flushed {
            node.wait_until_flushed().await;
        }
        let gauges = node.page("/metrics/requests?window=5m").await;
        let [all, failed] = ["vivace_service_requests{", "vivace_service_failed_requests{"].map(|name| {
            let line = gauges.lines().find(|line| line.starts_with(name)).unwrap();
            line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()
        });
        assert!((0.17..0.23).contains(&(failed / all)), "{gauges}");
        let by_start = node.json("/api/counts?since=5m").await;
        assert_eq!(by_start["all"]["failed"], 0, "{by_start}");
        node.stop().await;
    }
}
