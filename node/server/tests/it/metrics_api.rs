//! Tests the metrics query API: exact responses, and the queries that reach the querier.

use backend::querier::{MetricsAnswer, ScanStats};
use model::TraceId;
use prost::Message as _;
use query::InspectedCounts;
use query::metrics::{Series, SeriesExemplar};
use query::value::{Static, Status};
use serde_json::{Value, json};
use wire::tempopb;

use crate::test_server::{TestServer, open, unread};

const SECOND: u64 = 1_000_000_000;

fn found() -> MetricsAnswer {
    MetricsAnswer {
        step_nanos: 10 * SECOND,
        series: vec![
            Series {
                labels: vec![
                    ("resource.service.name".into(), Static::str("cart")),
                    ("span.http.status_code".into(), Static::Int(500)),
                    ("status".into(), Static::Status(Status::from_word("error").unwrap())),
                ],
                samples: vec![(10 * SECOND, 0.5), (20 * SECOND, 2.0)],
                exemplars: vec![SeriesExemplar {
                    trace_id: TraceId([7; 16]),
                    unix_nanos: 12 * SECOND,
                    value: 2.0,
                }],
            },
            Series {
                labels: vec![
                    ("__name__".into(), Static::str("rate")),
                    ("p".into(), Static::Float(0.9)),
                ],
                samples: vec![(20 * SECOND, 0.0)],
                exemplars: vec![],
            },
        ],
        stats: ScanStats {
            inspected: InspectedCounts { spans: 9, traces: 0 },
            bytes: 100,
            jobs: 4,
            jobs_done: 3,
            row_groups: 2,
            row_groups_skipped: 1,
            ..ScanStats::default()
        },
        ..MetricsAnswer::default()
    }
}

async fn json(server: &TestServer, path: &str) -> Value {
    let response = server.get(path, &[]).await;
    assert_eq!(response.status(), 200, "{path}");
    assert_eq!(response.headers()["content-type"], "application/json");
    response.json().await.unwrap()
}

const RANGE: &str = "/api/metrics/query_range?q=%7B%7D|rate()by(resource.service.name)";

#[tokio::test]
async fn a_range_response_has_tempos_format() {
    let server = open("").await;
    *server.script.metrics.lock() = found();
    let text = |text: &str| json!({"stringValue": text});
    let expected = json!({
        "series": [
            {
                "labels": [
                    {"key": "resource.service.name", "value": text("cart")},
                    {"key": "span.http.status_code", "value": {"intValue": "500"}},
                    {"key": "status", "value": text("error")},
                ],
                "samples": [{"value": 0.5, "timestampMs": "10000"}, {"value": 2, "timestampMs": "20000"}],
                "exemplars": [{
                    "labels": [
                        {"key": "resource.service.name", "value": text("cart")},
                        {"key": "span.http.status_code", "value": {"intValue": "500"}},
                        {"key": "status", "value": text("error")},
                        {"key": "trace:id", "value": text(&"07".repeat(16))},
                    ],
                    "value": 2, "timestampMs": "12000",
                }],
            },
            {
                "labels": [{"key": "__name__", "value": text("rate")}, {"key": "p", "value": {"doubleValue": 0.9}}],
                "samples": [{"timestampMs": "20000"}],
            },
        ],
        "metrics": {"inspectedBytes": "100", "completedJobs": 3, "totalJobs": 4, "inspectedSpans": "9"},
    });
    assert_eq!(json(&server, RANGE).await, expected);
    let binary = server.get(RANGE, &[("accept", "application/protobuf")]).await;
    let message = tempopb::QueryRangeResponse::decode(binary.bytes().await.unwrap()).unwrap();
    assert_eq!((message.series.len(), message.series[1].samples.len()), (2, 1));
}

#[tokio::test]
async fn an_instant_response_has_tempos_format() {
    let server = open("").await;
    *server.script.metrics.lock() = found();
    let response = json(&server, "/api/metrics/query?query=%7B%7D|rate()&start=10&end=20").await;
    let values: Vec<_> = response["series"]
        .as_array()
        .unwrap()
        .iter()
        .map(|series| &series["value"])
        .collect();
    assert_eq!(
        values,
        [&json!(2), &Value::Null],
        "the last sample, and zeros are left out"
    );
    assert!(!response.to_string().contains("exemplars"), "{response}");
    let received = server.script.metrics_queries.lock();
    let window = received[0].plan.intervals().window();
    assert_eq!(
        (window.start_unix_nanos, window.end_unix_nanos),
        (10 * SECOND, 20 * SECOND)
    );
}

#[tokio::test]
async fn a_partial_response_gives_its_reasons() {
    let server = open("").await;
    *server.script.metrics.lock() = MetricsAnswer {
        is_truncated: true,
        stats: unread("block 1: away"),
        ..found()
    };
    let response = server.get(&format!("{RANGE}&maxSeries=2"), &[]).await;
    assert_eq!(response.headers()["x-vivace-partial"], "block 1: away");
    assert_eq!(response.headers()["x-vivace-partial-code"], "series, unavailable");
    let response = response.json::<Value>().await.unwrap();
    assert_eq!(response["status"], "PARTIAL");
    assert_eq!(
        response["message"],
        "block 1: away; more than 2 series (metrics_series_max); the largest are returned, of the first 50000 by their labels"
    );
    assert_eq!(server.script.metrics_queries.lock()[0].limits.series_max, 2);
}

#[tokio::test]
async fn metrics_parameters_reach_the_querier_or_are_rejected() {
    let limits = "{query_bytes_max: 7MiB, query_memory_max: 8MiB, query_spans_max: 10, \
        query_join_steps_max: 11, query_samples_max: 12}";
    let server = open(&format!("limits: {{defaults: {limits}}}")).await;
    json(&server, &format!("{RANGE}&start=100&end=200&step=10")).await;
    {
        let received = server.script.metrics_queries.lock();
        assert_eq!(received[0].plan.text(), "{ } | rate() by(resource.service.name)");
        let intervals = received[0].plan.intervals();
        assert_eq!((intervals.count(), intervals.step_nanos()), (11, 10 * SECOND));
        let limits = received[0].limits;
        assert_eq!((limits.bytes_max, limits.memory_max), (7 << 20, 8 << 20));
        assert_eq!(
            (limits.spans_max, limits.join_steps_max, limits.samples_max),
            (10, 11, 12)
        );
    }
    for (path, expected_text) in [
        ("/api/metrics/query_range", "invalid q"),
        (
            "/api/metrics/query_range?q=%7B",
            "invalid TraceQL query: parse error at line 1, col 2",
        ),
        (
            "/api/metrics/query_range?q=%7B%7D",
            "invalid TraceQL query: not a metrics query",
        ),
        (
            "/api/metrics/query_range?q=%7B%7D|rate()&step=0.000001",
            "metrics_intervals_max",
        ),
        (
            "/api/metrics/query?q=%7B%7D|rate()&start=7&end=7",
            "start must be before end",
        ),
    ] {
        let (status, body) = server.page(path).await;
        assert!(status == 400 && body.contains(expected_text), "{path}: {status} {body}");
    }
}

#[tokio::test]
async fn explain_returns_the_plan_and_statistics_of_a_metrics_query() {
    let server = open("").await;
    *server.script.metrics.lock() = found();
    let (status, page) = server.page(&format!("{RANGE}&explain=1")).await;
    assert_eq!(status, 200);
    for expected_text in [
        "metrics { } | rate()",
        "found: 2 series, 3 samples",
        "row groups: 2 read, 1 skipped",
    ] {
        assert!(page.contains(expected_text), "{page}");
    }
}

#[tokio::test]
async fn a_metrics_query_has_a_deadline() {
    let server = open("query: {metrics_timeout: 50ms}").await;
    *server.script.gate.lock() = Some(std::sync::Arc::default());
    assert_eq!(
        server.page(RANGE).await,
        (504, "query exceeds query.metrics_timeout: 50ms".into())
    );
}

#[tokio::test]
async fn a_changed_metrics_range_max_refuses_what_needs_a_longer_scan() {
    let server = open("limits: {defaults: {metrics_range_max: 2d}}").await;
    for (query, refusal) in [
        (
            "%7Bkind=server%7D|quantile_over_time(duration,.99)by(resource.service.name)",
            None,
        ),
        ("(%7Bstatus=error%7D|rate())/(%7B%7D|rate())&step=1h", None),
        ("%7B%7D|rate()&step=7m", None),
        ("%7B%7D|rate()by(.a)", Some("exceeds metrics_range_max")),
        ("%7B%7D|rate()by(.a)with(sample=true)", None),
        ("%7B%7D|rat()", Some("invalid TraceQL query")),
    ] {
        let response = server
            .get(&format!("/api/metrics/query_range?since=720h&q={query}"), &[])
            .await;
        assert_eq!(response.status(), refusal.map_or(200, |_| 400), "{query}");
        let text = response.text().await.unwrap();
        assert!(text.contains(refusal.unwrap_or_default()), "{text}");
        let received = server.script.metrics_queries.lock().pop();
        assert_eq!(
            received.map(|received| received.plan.is_long_range()),
            refusal.is_none().then_some(true)
        );
    }
}

#[tokio::test]
async fn a_scraped_query_is_complete_or_fails() {
    const PAGE: &str = "/metrics/query?q=%7B%7D|count_over_time()&since=5m&name=errors";
    let server = open("").await;
    *server.script.metrics.lock() = found();
    let page = server.get(PAGE, &[]).await.text().await.unwrap();
    let expected = "# TYPE errors gauge\n\
        errors{resource_service_name=\"cart\",span_http_status_code=\"500\",status=\"error\"} 2\nerrors{p=\"0.9\"} 0\n# EOF\n";
    assert_eq!(page, expected);
    let window = || {
        server
            .script
            .metrics_queries
            .lock()
            .pop()
            .unwrap()
            .plan
            .intervals()
            .window()
    };
    let delayed = window();
    assert_eq!(delayed.end_unix_nanos - delayed.start_unix_nanos, 300 * SECOND);
    server.get(&format!("{PAGE}&delay=0s"), &[]).await;
    assert!(window().end_unix_nanos >= delayed.end_unix_nanos + 60 * SECOND);

    assert_eq!(server.get(&format!("{PAGE}%0Aup"), &[]).await.status(), 400);
    let mut same_labels = found();
    same_labels.series[1].labels = same_labels.series[0].labels.clone();
    same_labels.series[1].labels[1].1 = Static::str("500");
    let partial = MetricsAnswer {
        stats: unread("shard 0"),
        ..found()
    };
    let cut = MetricsAnswer {
        is_truncated: true,
        ..found()
    };
    for (result, status) in [(same_labels, 400), (partial, 503), (cut, 503)] {
        *server.script.metrics.lock() = result;
        assert_eq!(server.get(PAGE, &[]).await.status(), status);
    }
}

#[tokio::test]
async fn json_has_the_step_only_for_clients_that_take_the_field() {
    let server = open("").await;
    let mut answer = found();
    answer.step_nanos = 10_000_000_000;
    *server.script.metrics.lock() = answer;
    for (header, has_step) in [
        (("user-agent", "Grafana/13.4.1 (linux; amd64) tempo/13.5.1"), true),
        (("x-vivace-fields", "all"), true),
        (("user-agent", "Grafana/12.0.0"), false),
        (("user-agent", "Go-http-client/1.1"), false),
    ] {
        let body = server.get(RANGE, &[header]).await.json::<Value>().await.unwrap();
        assert_eq!(body["step"].as_str(), has_step.then_some("10000000000"), "{header:?}");
    }
}

#[tokio::test]
async fn grafana_shows_a_partial_answer_in_its_legend_and_its_alert_rules_fail() {
    let server = open("").await;
    let (panel, alert) = ([("user-agent", "Grafana/12.0.0")], [("fromalert", "true")]);
    *server.script.metrics.lock() = found();
    let complete = server.get(RANGE, &panel).await.text().await.unwrap();
    assert!(complete.contains("trace:id") && !complete.contains("warning"));
    let evaluated = server.get(RANGE, &alert).await.text().await.unwrap();
    assert!(evaluated.contains("samples") && !evaluated.contains("trace:id"));

    server.script.metrics.lock().stats = unread("block 1: away");
    let shown = server.get(RANGE, &panel).await.json::<Value>().await.unwrap();
    assert_eq!(
        shown["series"][2]["labels"][0]["value"]["stringValue"],
        "PARTIAL: block 1: away"
    );
    assert_eq!(server.get(RANGE, &alert).await.status(), 503);
    let without_from_alert = [("user-agent", "Go-http-client/1.1"), ("x-rule-uid", "errors")];
    assert_eq!(server.get(RANGE, &without_from_alert).await.status(), 503);
}
