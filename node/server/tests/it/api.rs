//! The query API: answers byte for byte, errors word for word, queries as they reach the querier.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use model::{Scope, SpanId, TraceId};
use prost::Message as _;
use query::Inspected;
use query::answer::{Root, ServiceStats, SpanMatch, SpansetMatch, TraceMatch};
use query::metrics::Series;
use query::source::TimeRange;
use query::value::{Static, Status};
use serde_json::{Value, json};
use server::api_error::{ApiError, Kind};
use server::backend::querier::{
    Consistency, MetricsAnswer, ScanStats, SearchAnswer, TagsAnswer, TraceAnswer, TraceSources, ValuesAnswer,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Notify;
use wire::tempopb;
use wire::tempopb::common::v1::{AnyValue, KeyValue, Resource, any_value};
use wire::tempopb::trace::v1::{ResourceSpans, ScopeSpans, Span};

use crate::strict;
use crate::test_server::{TestServer, framed, grpc_call, open, unread};

const SECOND: u64 = 1_000_000_000;
const PROTOBUF: &[(&str, &str)] = &[("accept", "application/protobuf")];

fn text(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(any_value::Value::StringValue(value.to_owned())),
        }),
    }
}

/// A trace with spans of one scope, in the form that trace assembly returns: with every field that clients rely on.
fn trace_of(resource: Vec<KeyValue>, spans: impl IntoIterator<Item = Span>) -> Bytes {
    let with_status = |span: Span| Span {
        status: Some(Default::default()),
        ..span
    };
    let scope_spans = ScopeSpans {
        scope: Some(Default::default()),
        spans: spans.into_iter().map(with_status).collect(),
        ..ScopeSpans::default()
    };
    let resource = Resource {
        attributes: resource,
        ..Resource::default()
    };
    let resource_spans = ResourceSpans {
        resource: Some(resource),
        scope_spans: vec![scope_spans],
        ..ResourceSpans::default()
    };
    let trace = tempopb::Trace {
        resource_spans: vec![resource_spans],
    };
    trace.encode_to_vec().into()
}

fn trace() -> Bytes {
    let span = Span {
        span_id: (1..9).collect(),
        name: "n".to_owned(),
        ..Span::default()
    };
    trace_of(vec![text("service.name", "shop")], [span])
}

fn found() -> SearchAnswer {
    let span = SpanMatch {
        span_id: SpanId([0, 0, 0, 0, 0, 0, 0, 9]),
        name: "GET /".into(),
        start_unix_nanos: 5 * SECOND,
        duration_nanos: 1_500_000_000,
        attributes: vec![
            ("a".into(), Static::str("x")),
            ("n".into(), Static::Int(7)),
            ("f".into(), Static::Float(0.5)),
            ("b".into(), Static::Bool(true)),
            ("d".into(), Static::Duration(1_500_000_000)),
            ("s".into(), Static::Status(Status::from_word("error").unwrap())),
            ("l".into(), Static::List(Arc::from([Static::Int(1), Static::str("y")]))),
        ],
    };
    let trace = TraceMatch {
        trace_id: TraceId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0x0a, 0xbc]),
        start_unix_nanos: 5 * SECOND,
        duration_nanos: 2_345_678_901,
        root: Some(Root {
            service: "cart".into(),
            name: "GET /".into(),
        }),
        spansets: vec![SpansetMatch {
            matched: 3,
            spans: vec![span],
            attributes: vec![("count()".into(), Static::Int(3))],
        }],
        services: BTreeMap::from([(
            "cart".into(),
            ServiceStats {
                span_count: 3,
                error_count: 1,
            },
        )]),
    };
    let rootless = TraceMatch {
        root: None,
        spansets: vec![],
        services: BTreeMap::new(),
        ..trace.clone()
    };
    let stats = ScanStats {
        inspected: Inspected { spans: 9, traces: 2 },
        bytes: 100,
        jobs: 4,
        jobs_done: 3,
        ..ScanStats::default()
    };
    SearchAnswer {
        traces: vec![trace, rootless],
        stats,
        ..SearchAnswer::default()
    }
}

async fn planned_search(server: &TestServer, path: &str) -> (TimeRange, usize, usize, String) {
    let response = server.get(path, &[]).await;
    assert_eq!(response.status(), 200, "{path}: {}", response.text().await.unwrap());
    let query = server.script.searches.lock().pop().unwrap();
    let request = query.plan.request();
    (
        request.window,
        request.limit,
        request.spans_per_spanset,
        query.plan.text().to_owned(),
    )
}

#[tokio::test]
async fn health_and_status_endpoints_respond() {
    let server = open("").await;
    assert_eq!(server.page("/api/echo").await, (200, "echo".into()));
    let build = server
        .get("/api/status/buildinfo", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    // The version of Tempo's API, from which clients detect features.
    assert_eq!(build["version"], "3.1.0");
    assert_eq!(build["branch"], format!("vivace-{}", server::VERSION));
    assert_eq!(server.page("/ready").await, (503, "not ready".into()));
    server.readiness.set(true);
    assert_eq!(server.page("/ready").await, (200, "ready\n".into()));
    let (status, metrics) = server.page("/metrics").await;
    assert_eq!(status, 200);
    assert!(
        metrics.contains(r#"vivace_request_duration_seconds_count{route="/ready",method="GET",status_code="503"} 1"#),
        "{metrics}"
    );
    assert!(metrics.ends_with("# EOF\n"));
    assert!(server.page("/status/config").await.1.contains("tail_age: 2m"));
    assert!(server.page("/status/endpoints").await.1.contains("/api/v2/search/tags"));
    for path in [
        "/status",
        "/status/version",
        "/status/services",
        "/status/overrides",
        "/status/overrides/acme",
        "/status/access",
        "/status/tenants",
    ] {
        assert_eq!(server.page(path).await.0, 200, "{path}");
    }
    assert_eq!(server.page("/nowhere").await, (404, "404 page not found".into()));
    let delete = reqwest::Client::new()
        .delete(format!("http://{}/api/search", server.api))
        .send()
        .await
        .unwrap();
    assert_eq!(delete.status(), 405);
}

#[tokio::test]
async fn a_trace_is_returned_by_v1_and_v2_as_json_and_protobuf() {
    let server = open("").await;
    *server.script.trace.lock() = TraceAnswer {
        trace: trace(),
        stats: ScanStats {
            bytes: 7,
            ..ScanStats::default()
        },
        ..TraceAnswer::default()
    };
    let spans = json!([{
        "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]},
        "scopeSpans": [{"scope": {}, "spans": [{"spanId": "AQIDBAUGBwg=", "name": "n", "status": {}}]}],
    }]);
    let v1 = server.get("/api/traces/ABC", &[]).await;
    assert_eq!(
        (v1.status().as_u16(), v1.headers()["content-type"].as_bytes()),
        (200, &b"application/json"[..])
    );
    assert_eq!(v1.json::<Value>().await.unwrap(), json!({"batches": spans}));
    let v1 = server.get("/api/traces/abc", PROTOBUF).await;
    assert_eq!(v1.headers()["content-type"], "application/protobuf");
    assert_eq!(v1.bytes().await.unwrap(), trace());
    let v2 = server.get("/api/v2/traces/abc?start=5&end=6&mode=recent", &[]).await;
    assert_eq!(
        v2.json::<Value>().await.unwrap(),
        json!({"trace": {"resourceSpans": spans}, "metrics": {"inspectedBytes": "7"}})
    );
    let v2 =
        tempopb::TraceByIdResponse::decode(server.get("/api/v2/traces/abc", PROTOBUF).await.bytes().await.unwrap())
            .unwrap();
    assert_eq!(v2.trace.unwrap().encode_to_vec(), trace());

    let received = server.script.traces.lock().clone();
    assert_eq!(received[0].trace_id.to_u128(), 0xabc);
    assert_eq!(
        (received[0].window, received[0].sources, received[0].bytes_max),
        (None, TraceSources::All, 10_000_000)
    );
    let window = TimeRange {
        start_unix_nanos: 5 * SECOND,
        end_unix_nanos: 6 * SECOND,
    };
    assert_eq!(
        (received[2].window, received[2].sources),
        (Some(window), TraceSources::Recent)
    );
}

#[tokio::test]
async fn missing_oversized_and_partial_traces_are_reported() {
    let server = open("").await;
    assert_eq!(server.page("/api/traces/abc").await, (404, String::new()));
    let empty = server.get("/api/v2/traces/abc", &[]).await;
    assert_eq!(empty.status(), 200);
    assert_eq!(
        empty.json::<Value>().await.unwrap(),
        json!({"trace": {}, "metrics": {}})
    );

    *server.script.trace.lock() = TraceAnswer {
        trace: trace(),
        is_cut: true,
        ..TraceAnswer::default()
    };
    assert_eq!(
        server.page("/api/traces/abc").await,
        (
            422,
            "trace exceeds max size (max bytes: 10000000), limit trace_bytes_max 10,000,000".into()
        )
    );
    let cut = server
        .get("/api/v2/traces/abc", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(
        (cut["status"].as_str(), cut["message"].as_str()),
        (
            Some("PARTIAL"),
            Some("trace exceeds max size (max bytes: 10000000), limit trace_bytes_max 10,000,000")
        )
    );

    *server.script.trace.lock() = TraceAnswer {
        trace: trace(),
        stats: unread("block 1: \u{e4}rger"),
        ..TraceAnswer::default()
    };
    let v1 = server.get("/api/traces/abc", &[]).await;
    assert_eq!(
        (v1.status().as_u16(), v1.headers()["x-vivace-partial"].as_bytes()),
        (200, &b"block 1: ?rger"[..])
    );
    let v2 = server
        .get("/api/v2/traces/abc", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(
        (v2["status"].as_str(), v2["message"].as_str()),
        (Some("PARTIAL"), Some("block 1: \u{e4}rger"))
    );

    // The trace was not found, but some data could not be read.
    *server.script.trace.lock() = TraceAnswer {
        stats: unread("shard 1"),
        ..TraceAnswer::default()
    };
    let unread = server.get("/api/traces/abc", &[]).await;
    let partial = unread.headers().get("x-vivace-partial").map(|text| text.as_bytes());
    assert_eq!((unread.status().as_u16(), partial), (404, Some(&b"shard 1"[..])));
}

/// Grafana shows no span of a resource without attributes.
#[tokio::test]
async fn an_unnamed_service_is_returned_as_unknown_service() {
    let server = open("").await;
    *server.script.trace.lock() = TraceAnswer {
        trace: trace_of(vec![], [Span::default()]),
        ..TraceAnswer::default()
    };
    let unknown = json!([{"key": "service.name", "value": {"stringValue": "unknown_service"}}]);
    let v1 = server.get("/api/traces/abc", &[]).await.json::<Value>().await.unwrap();
    assert_eq!(v1["batches"][0]["resource"]["attributes"], unknown);
    let v2 = server
        .get("/api/v2/traces/abc", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(v2["trace"]["resourceSpans"][0]["resource"]["attributes"], unknown);

    let mut result = found();
    result.traces.truncate(1);
    let named = result.traces[0].services["cart"];
    result.traces[0].root.as_mut().unwrap().service.clear();
    result.traces[0].services = BTreeMap::from([(String::new(), named), ("unknown_service".into(), named)]);
    *server.script.search.lock() = result;
    let found = server.get("/api/search", &[]).await.json::<Value>().await.unwrap();
    assert_eq!(found["traces"][0]["rootServiceName"], "unknown_service");
    let stats = json!({"unknown_service": {"spanCount": 6, "errorCount": 2}});
    assert_eq!(found["traces"][0]["serviceStats"], stats);
}

#[tokio::test]
async fn ids_are_hex_of_any_case_and_length_up_to_32() {
    let server = open("").await;
    for (id, status) in [
        ("1".to_owned(), 404),
        ("a".repeat(31), 404),
        ("A".repeat(32), 404),
        ("a".repeat(33), 400),
        ("xyz".to_owned(), 400),
        ("%00".to_owned(), 400),
        ("a%2Fb".to_owned(), 400),
    ] {
        assert_eq!(server.page(&format!("/api/traces/{id}")).await.0, status, "{id}");
    }
    assert_eq!(server.page("/api/traces/1?start=6&end=5").await.0, 400);
}

#[tokio::test]
async fn a_search_response_has_tempos_format() {
    let server = open("").await;
    *server.script.search.lock() = found();
    let set = json!({
        "spans": [{
            "spanID": "0000000000000009", "name": "GET /",
            "startTimeUnixNano": "5000000000", "durationNanos": "1500000000",
            "attributes": [
                {"key": "a", "value": {"stringValue": "x"}},
                {"key": "n", "value": {"intValue": "7"}},
                {"key": "f", "value": {"doubleValue": 0.5}},
                {"key": "b", "value": {"boolValue": true}},
                {"key": "d", "value": {"stringValue": "1.5s"}},
                {"key": "s", "value": {"stringValue": "error"}},
                {"key": "l", "value": {"stringValue": "[1,\"y\"]"}},
            ],
        }],
        "matched": 3,
        "attributes": [{"key": "count()", "value": {"intValue": "3"}}],
    });
    let expected = json!({
        "traces": [
            {
                "traceID": "00000000000000000000000000000abc", "rootServiceName": "cart", "rootTraceName": "GET /",
                "startTimeUnixNano": "5000000000", "durationMs": 2345,
                "spanSet": set, "spanSets": [set],
                "serviceStats": {"cart": {"spanCount": 3, "errorCount": 1}},
            },
            {
                "traceID": "00000000000000000000000000000abc", "rootServiceName": "<root span not yet received>",
                "startTimeUnixNano": "5000000000", "durationMs": 2345,
            },
        ],
        "metrics": {"inspectedTraces": 2, "inspectedBytes": "100", "completedJobs": 3, "totalJobs": 4, "inspectedSpans": "9"},
    });
    let response = server.get("/api/search?q=%7B%7D", &[]).await;
    assert_eq!(response.json::<Value>().await.unwrap(), expected);
    let response = server
        .get("/api/search?q=%7B%7D", PROTOBUF)
        .await
        .bytes()
        .await
        .unwrap();
    assert_eq!(tempopb::SearchResponse::decode(response).unwrap().traces.len(), 2);
    let trimmed = open("limits: {defaults: {trim_trace_ids: true}}").await;
    *trimmed.script.search.lock() = found();
    let response = trimmed
        .get("/api/search?q=%7B%7D", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(response["traces"][0]["traceID"], "abc");
    server.script.search.lock().stats.missing.push("shard 3 is away".into());
    assert_eq!(
        server.get("/api/search?q=%7B%7D", &[]).await.headers()["x-vivace-partial"],
        "shard 3 is away"
    );
}

/// Versions of Grafana's data source and tempo-cli from before June 2026 reject a JSON response with the newest fields.
#[tokio::test]
async fn the_newest_json_fields_are_sent_only_on_request() {
    let server = open("").await;
    let stats = ScanStats {
        reads: 2,
        bytes: 3,
        row_groups: 4,
        ..ScanStats::default()
    };
    server.script.search.lock().stats = stats.clone();
    server.script.metrics.lock().stats = stats.clone();
    server.script.tag_names.lock().stats = stats.clone();
    server.script.tag_values.lock().stats = stats.clone();
    server.script.trace.lock().stats = stats;
    for path in [
        "/api/search",
        "/api/metrics/query?q=%7B%7D|rate()",
        "/api/metrics/query_range?q=%7B%7D|rate()",
        "/api/search/tags",
        "/api/v2/search/tags",
        "/api/search/tag/a/values",
        "/api/v2/search/tag/.a/values",
        "/api/v2/traces/abc",
    ] {
        let metrics = async |headers| {
            let response = server.get(path, headers).await.json::<Value>().await.unwrap();
            response["metrics"].clone()
        };
        assert_eq!(metrics(&[]).await, json!({"inspectedBytes": "3"}), "{path}");
        let mut all = json!({"inspectedBytes": "3", "backendReads": "2", "backendBytes": "3"});
        if !path.contains("/traces/") {
            all["additionalMetrics"] = json!({"rowGroupsInspected": "4"});
        }
        assert_eq!(metrics(&[("x-vivace-fields", "all")]).await, all, "{path}");
    }
    let response = server.get("/api/search", PROTOBUF).await.bytes().await.unwrap();
    let metrics = tempopb::SearchResponse::decode(response).unwrap().metrics.unwrap();
    assert_eq!(metrics.backend_reads, 2);
    *server.script.search.lock() = found();
    let response = server.get("/api/search", &[("x-vivace-fields", "all")]).await;
    let list = json!({"arrayValue": {"values": [{"intValue": "1"}, {"stringValue": "y"}]}});
    let shown = &response.json::<Value>().await.unwrap()["traces"][0]["spanSet"]["spans"][0]["attributes"][6];
    assert_eq!(shown["value"], list);
}

/// A data source whose URL ends in a slash requests `//api/…`.
#[tokio::test]
async fn a_doubled_slash_redirects_to_the_clean_path() {
    let server = open("").await;
    let client = reqwest::Client::builder()
        .redirect(reqwest::redirect::Policy::none())
        .build()
        .unwrap();
    let url = format!("http://{}//api/v2/traces/abc?start=1&end=2", server.api);
    for (method, status) in [(reqwest::Method::GET, 301), (reqwest::Method::POST, 308)] {
        let response = client.request(method, &url).send().await.unwrap();
        let location = response.headers()["location"].to_str().unwrap();
        assert_eq!(
            (response.status().as_u16(), location),
            (status, "/api/v2/traces/abc?start=1&end=2")
        );
    }
    assert_eq!(server.page("//api/v2/traces/abc?start=1&end=2").await.0, 200);
    assert_eq!(server.page("//nowhere.example/api/echo").await.0, 404);
}

#[tokio::test]
async fn search_parameters_reach_the_querier_or_are_rejected() {
    let server = open("").await;
    let now = 1_700_000_000 * SECOND;
    let recent = TimeRange {
        start_unix_nanos: now - 3600 * SECOND,
        end_unix_nanos: u64::MAX,
    };
    assert_eq!(
        planned_search(&server, "/api/search").await,
        (recent, 20, 3, "{ }".into())
    );
    let window = TimeRange {
        start_unix_nanos: 100 * SECOND,
        end_unix_nanos: 200 * SECOND,
    };
    let received = planned_search(&server, "/api/search?q=%7B+.a%3D1+%7D&start=100&end=200&limit=5&spss=7").await;
    assert_eq!(received, (window, 5, 7, "{ .a = 1 }".into()));
    let received = planned_search(&server, "/api/search?tags=service.name%3Dcart&minDuration=100ms").await;
    assert!(
        received.3.contains("service.name") && received.3.contains("100ms"),
        "{}",
        received.3
    );
    for (path, text) in [
        (
            "/api/search?q=%7B",
            "invalid TraceQL query: parse error at line 1, col 2: ",
        ),
        (
            "/api/search?q=%7B+foo+%3D+1+%7D",
            "invalid TraceQL query: parse error at line 1, col 3: unknown identifier: foo",
        ),
        ("/api/search?limit=0", "invalid limit: must be a positive number"),
        (
            "/api/search?start=1",
            "please provide both http parameters start and end",
        ),
        ("/api/search?q=%7B%7D&q=%7B%7D", "invalid q: given twice"),
    ] {
        let (status, body) = server.page(path).await;
        assert!(status == 400 && body.starts_with(text), "{path}: {status} {body}");
    }
}

#[tokio::test]
async fn a_search_is_paginated_by_cursor() {
    let server = open("").await;
    *server.script.search.lock() = found();
    let all = server.get("/api/search?limit=3", &[]).await;
    assert!(!all.headers().contains_key("x-vivace-cursor"));
    server.script.search.lock().next = Some(found().traces[1].place());
    let page = server.get("/api/search?limit=2", &[]).await;
    let cursor = page.headers()["x-vivace-cursor"].to_str().unwrap().to_owned();
    assert_eq!(cursor, "5000000000-00000000000000000000000000000abc");
    server.get(&format!("/api/search?limit=2&cursor={cursor}"), &[]).await;
    let after = server.script.searches.lock().last().unwrap().plan.request().after;
    assert_eq!(after, Some(found().traces[1].place()));
    for bad in [
        "x",
        "5",
        "5-abc",
        "-00000000000000000000000000000abc",
        "x-00000000000000000000000000000abc",
    ] {
        let (status, body) = server.page(&format!("/api/search?cursor={bad}")).await;
        assert!(
            status == 400 && body.starts_with("invalid cursor"),
            "{bad}: {status} {body}"
        );
    }
}

#[tokio::test]
async fn explain_returns_the_plan_and_statistics_of_a_search() {
    let server = open("").await;
    *server.script.search.lock() = found();
    let (status, page) = server.page("/api/search?q=%7B+.a%3D1+%7D&explain=true").await;
    assert_eq!(status, 200);
    for expected_text in [
        "search { .a = 1 }",
        "found: 2 traces",
        "jobs: 3 of 4",
        "spans inspected: 9",
        "read: 100 bytes",
    ] {
        assert!(page.contains(expected_text), "{page}");
    }
    assert_eq!(server.page("/api/search?explain=maybe").await.0, 400);
}

#[tokio::test]
async fn span_pruning_folds_similar_spans_on_request() {
    let span = |id: u8, parent: u8| Span {
        trace_id: vec![1; 16],
        span_id: vec![id; 8],
        parent_span_id: if parent == 0 { Vec::new() } else { vec![parent; 8] },
        name: "n".to_owned(),
        ..Span::default()
    };
    let spans = [span(1, 0)].into_iter().chain((2..8).map(|id| span(id, 1)));
    let server = open("").await;
    *server.script.trace.lock() = TraceAnswer {
        trace: trace_of(vec![text("service.name", "shop")], spans),
        ..TraceAnswer::default()
    };
    let reason = "similar spans are folded into summaries: without span_pruning all spans are returned";
    for (path, spans, message) in [
        ("/api/v2/traces/abc", 7, None),
        ("/api/v2/traces/abc?span_pruning=false", 7, None),
        ("/api/v2/traces/abc?span_pruning_min_spans=2", 7, None),
        ("/api/v2/traces/abc?span_pruning=true", 2, Some(reason)),
        ("/api/v2/traces/abc?span_pruning=1&span_pruning_min_spans=7", 7, None),
        (
            "/api/v2/traces/abc?span_pruning=1&span_pruning_group_by=db.*,x",
            2,
            Some(reason),
        ),
        (
            "/api/v2/traces/abc?span_pruning=1&span_pruning_max_parent_depth=-1",
            2,
            Some(reason),
        ),
    ] {
        let response = server.get(path, &[]).await.json::<Value>().await.unwrap();
        let listed = response["trace"]["resourceSpans"][0]["scopeSpans"][0]["spans"].as_array();
        assert_eq!(listed.map(Vec::len), Some(spans), "{path}: {response}");
        assert_eq!(response["message"].as_str(), message, "{path}");
        assert_eq!(response["status"].as_str(), message.map(|_| "PARTIAL"), "{path}");
    }
    for (parameters, expected_text) in [
        ("span_pruning=maybe", "invalid span_pruning"),
        ("span_pruning_group_by=%5B", "invalid span_pruning_group_by"),
        (
            "span_pruning_min_spans=1",
            "invalid span_pruning_min_spans: must be 2 or more",
        ),
        ("span_pruning_min_spans=x", "invalid span_pruning_min_spans"),
        (
            "span_pruning_max_parent_depth=-2",
            "invalid span_pruning_max_parent_depth: must be -1 or more",
        ),
    ] {
        let (status, body) = server.page(&format!("/api/v2/traces/abc?{parameters}")).await;
        assert!(
            status == 400 && body.contains(expected_text),
            "{parameters}: {status} {body}"
        );
    }
    // The v1 API ignores the pruning parameters.
    let (status, body) = server.page("/api/traces/abc?span_pruning=maybe").await;
    assert!(status == 200 && body.matches("spanId").count() == 7, "{status} {body}");
}

#[tokio::test]
async fn spans_of_a_trace_are_picked_by_a_filter() {
    let server = open("").await;
    *server.script.trace.lock() = TraceAnswer {
        trace: trace(),
        is_picked: true,
        ..TraceAnswer::default()
    };
    let path = "/api/v2/traces/abc?q=%7Bstatus%3Derror%7D&keep_hierarchy=true&match_depth=2&ancestor_depth=1";
    let response = server.get(path, &[]).await.json::<Value>().await.unwrap();
    assert_eq!(
        (response["status"].as_str(), response["message"].as_str()),
        (Some("PARTIAL"), Some("only the spans that q asks for are returned"))
    );
    let pick = |q: &str, above, below| query::SpanPick::new(&query::parse(q).unwrap(), above, below).unwrap();
    use query::Levels::{All, UpTo};
    for (parameters, expected) in [
        ("", None),
        ("q=+&keep_hierarchy=1", None),
        ("q=%7Bstatus%3Derror%7D", Some((UpTo(0), UpTo(0)))),
        ("q=%7Bstatus%3Derror%7D&ancestor_depth=9", Some((UpTo(0), UpTo(0)))),
        ("q=%7Bstatus%3Derror%7D&keep_hierarchy=1", Some((All, UpTo(0)))),
        ("q=%7Bstatus%3Derror%7D&match_depth=-1", Some((UpTo(0), All))),
        (
            "q=%7Bstatus%3Derror%7D&keep_hierarchy=t&match_depth=2&ancestor_depth=1",
            Some((UpTo(1), UpTo(2))),
        ),
    ] {
        assert_eq!(
            server.page(&format!("/api/v2/traces/abc?{parameters}")).await.0,
            200,
            "{parameters}"
        );
        let expected = expected.map(|(above, below)| pick("{ status = error }", above, below));
        assert_eq!(
            server.script.traces.lock().last().unwrap().pick,
            expected,
            "{parameters}"
        );
    }
    for (parameters, expected_text) in [
        ("q=%7Bstatus%3Derror%7D&match_depth=-2", "invalid match_depth"),
        ("q=%7Bstatus%3Derror%7D&match_depth=x", "invalid match_depth"),
        (
            "q=%7Bstatus%3Derror%7D&keep_hierarchy=1&ancestor_depth=-2",
            "invalid ancestor_depth",
        ),
        ("q=%7Bstatus%3Derror%7D&keep_hierarchy=x", "invalid keep_hierarchy"),
        ("q=%7B", "invalid TraceQL query"),
        ("q=%7B%7D|rate()", "single filter"),
        ("q=%7B%7D>>%7B%7D", "single filter"),
    ] {
        let (status, body) = server.page(&format!("/api/v2/traces/abc?{parameters}")).await;
        assert!(
            status == 400 && body.contains(expected_text),
            "{parameters}: {status} {body}"
        );
    }
    server.get("/api/traces/abc?q=%7B", &[]).await;
    assert_eq!(
        server.script.traces.lock().last().unwrap().pick,
        None,
        "the v1 API ignores q"
    );
}

#[tokio::test]
async fn tags_by_scope() {
    let server = open("").await;
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    *server.script.tag_names.lock() = TagsAnswer {
        scopes: vec![
            (Scope::Span, names(&["b", "a"])),
            (Scope::Resource, names(&["a"])),
            (Scope::Event, vec![]),
        ],
        ..TagsAnswer::default()
    };
    let v1 = server.get("/api/search/tags", &[]).await.json::<Value>().await.unwrap();
    assert_eq!(v1, json!({"tagNames": ["a", "b"], "metrics": {}}));
    let v2 = server
        .get("/api/v2/search/tags?limit=5000", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    let scopes: Vec<_> = v2["scopes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|scope| scope["name"].as_str().unwrap())
        .collect();
    assert_eq!(scopes, ["span", "resource", "intrinsic"]);
    assert!(
        v2["scopes"][2]["tags"]
            .as_array()
            .unwrap()
            .contains(&json!("traceDuration"))
    );
    let v2 = server
        .get("/api/v2/search/tags?scope=span", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert!(!v2.to_string().contains("intrinsic"));
    assert_eq!(server.script.tags.lock().last().unwrap().scope, Some(Scope::Span));
    let received = server.script.tags.lock().len();
    let v2 = server
        .get("/api/v2/search/tags?scope=intrinsic", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(v2["scopes"].as_array().unwrap().len(), 1);
    assert_eq!(server.script.tags.lock().len(), received, "intrinsics need no query");
    assert_eq!(
        server.page("/api/v2/search/tags?scope=x").await,
        (400, "invalid scope: x".into())
    );
    server.script.tag_names.lock().is_cut = true;
    assert_eq!(
        server.get("/api/search/tags", &[]).await.headers()["x-vivace-partial"],
        "there are more names than fit"
    );
}

#[tokio::test]
async fn tag_values_by_type() {
    let server = open("").await;
    *server.script.tag_values.lock() = ValuesAnswer {
        values: [Static::str("x"), Static::Int(7), Static::Float(0.5), Static::Bool(true)]
            .into_iter()
            .collect(),
        ..ValuesAnswer::default()
    };
    let v1 = server
        .get("/api/search/tag/service.name/values", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(v1["tagValues"].as_array().unwrap().len(), 4);
    let v2 = server
        .get(
            "/api/v2/search/tag/resource.service.name/values?q=%7B+.a%3D&limit=9",
            &[],
        )
        .await;
    let expected = json!({"metrics": {}, "tagValues": [
        {"type": "string", "value": "x"}, {"type": "int", "value": "7"},
        {"type": "float", "value": "0.5"}, {"type": "bool", "value": "true"}]});
    assert_eq!(v2.json::<Value>().await.unwrap(), expected);
    {
        let received = server.script.values.lock();
        assert_eq!(received[0].field, query::field::Field::attribute(None, "service.name"));
        assert_eq!(received[1].field, query::parse_field("resource.service.name").unwrap());
        assert_eq!((received[1].values_max, received[1].bytes_max), (9, 1_000_000));
    }
    // Encoded twice, once, and not at all.
    for path in ["span.a%252Fb", "span.a%2Fb", "span.a/b"] {
        assert_eq!(server.page(&format!("/api/v2/search/tag/{path}/values")).await.0, 200);
        assert_eq!(
            server.script.values.lock().last().unwrap().field,
            query::parse_field("span.a/b").unwrap()
        );
    }
    // Keys as the tags response lists them, without the quotes that TraceQL would need.
    for (path, scope, key) in [
        ("span.http status", Some(Scope::Span), "http status"),
        ("span.a%20b}%20%7C%7C%20{", Some(Scope::Span), "a b} || {"),
        ("resource.k8s%2520pod", Some(Scope::Resource), "k8s pod"),
        (".a b", None, "a b"),
        ("span.", Some(Scope::Span), ""),
    ] {
        assert_eq!(
            server.page(&format!("/api/v2/search/tag/{path}/values")).await.0,
            200,
            "{path}"
        );
        let received = server.script.values.lock().last().unwrap().field.clone();
        assert_eq!(received, query::field::Field::attribute(scope, key));
    }
    for wrong in ["http status", "nothing.a b"] {
        let (status, _) = server.page(&format!("/api/v2/search/tag/{wrong}/values")).await;
        assert_eq!(status, 400, "{wrong}");
    }
    let (status, body) = server.page("/api/v2/search/tag/nonsense/values").await;
    assert!(
        status == 400 && body.starts_with("tag name is not valid"),
        "{status} {body}"
    );
    let received = server.script.values.lock().len();
    let status = server
        .get("/api/v2/search/tag/status/values", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(status["tagValues"][0], json!({"type": "keyword", "value": "error"}));
    let kind = server
        .get("/api/v2/search/tag/kind/values", &[])
        .await
        .json::<Value>()
        .await
        .unwrap();
    assert_eq!(kind["tagValues"].as_array().unwrap().len(), 6);
    assert_eq!(
        server.page("/api/v2/search/tag/duration/values").await,
        (200, r#"{"metrics":{}}"#.into())
    );
    assert_eq!(
        server.script.values.lock().len(),
        received,
        "fixed values need no query"
    );
}

#[tokio::test]
async fn refusals_are_plain_text() {
    let server = open("").await;
    for (kind, status) in [
        (Kind::Throttled, 429),
        (Kind::Unavailable, 503),
        (Kind::TimedOut, 504),
        (Kind::AnswerTooLarge, 422),
        (Kind::Internal, 500),
    ] {
        *server.script.refusal.lock() = Some(ApiError::new(kind, "<b>why</b>"));
        let response = server.get("/api/search", &[]).await;
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()["content-type"], "text/plain; charset=utf-8");
        let is_retryable = matches!(kind, Kind::Throttled | Kind::Unavailable);
        assert_eq!(response.headers().contains_key("retry-after"), is_retryable);
        assert_eq!(response.text().await.unwrap(), "<b>why</b>");
    }
}

#[tokio::test]
async fn reads_are_for_the_tenants_of_the_header() {
    let server =
        open("{tenancy: {multitenancy_enabled: true}, limits: {tenants: {small: {trace_bytes_max: 9B}}}}").await;
    assert_eq!(server.page("/api/search").await, (401, "no org id".into()));
    for (tenant, status) in [("a", 200), ("b|a|b", 200), ("a/b", 401), ("", 401), ("a|", 401)] {
        assert_eq!(
            server.get("/api/search", &[("x-scope-orgid", tenant)]).await.status(),
            status,
            "{tenant}"
        );
    }
    let tenants: Vec<_> = server
        .script
        .searches
        .lock()
        .last()
        .unwrap()
        .tenants
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(tenants, ["a", "b"]);
    server.get("/api/traces/1", &[("x-scope-orgid", "small")]).await;
    assert_eq!(server.script.traces.lock().last().unwrap().bytes_max, 9);
    assert_eq!(server.get("/ready", &[]).await.status(), 503, "pages need no tenant");
}

#[tokio::test]
async fn large_responses_are_compressed_if_the_client_accepts_gzip() {
    let server = open("").await;
    let traces = found().traces;
    *server.script.search.lock() = SearchAnswer {
        traces: traces.iter().cycle().take(400).cloned().collect(),
        ..SearchAnswer::default()
    };
    let plain = server.get("/api/search", &[]).await;
    assert!(!plain.headers().contains_key("content-encoding"));
    let plain = plain.bytes().await.unwrap();
    for accept in ["gzip", "deflate, gzip;q=0.5", "GZIP"] {
        let zipped = server.get("/api/search", &[("accept-encoding", accept)]).await;
        assert_eq!(zipped.headers()["content-encoding"], "gzip", "{accept}");
        let mut out = Vec::new();
        let zipped = zipped.bytes().await.unwrap();
        std::io::Read::read_to_end(&mut flate2::read::GzDecoder::new(&zipped[..]), &mut out).unwrap();
        assert!(out == plain && zipped.len() < plain.len() / 4);
    }
    for accept in ["gzip;q=0", "br", "identity"] {
        let response = server.get("/api/search", &[("accept-encoding", accept)]).await;
        assert!(!response.headers().contains_key("content-encoding"), "{accept}");
    }
    assert!(
        !server
            .get("/api/echo", &[("accept-encoding", "gzip")])
            .await
            .headers()
            .contains_key("content-encoding")
    );
}

#[tokio::test]
async fn response_sizes_around_the_limit() {
    let server = open("query: {response_bytes_max: 64KiB}").await;
    for (length, status) in [(65_535, 200), (65_536, 200), (65_537, 422)] {
        // One unknown field, whose tag and length take four bytes.
        let mut unknown = Vec::new();
        model::proto::write_bytes(&mut unknown, 2, &vec![0; length - 4]);
        *server.script.trace.lock() = TraceAnswer {
            trace: unknown.into(),
            ..TraceAnswer::default()
        };
        assert_eq!(server.get("/api/traces/1", PROTOBUF).await.status(), status, "{length}");
    }
    let refused = "answer exceeds query.response_bytes_max: 64KiB; ask for less";

    // A result above the limit is refused before it is encoded; a large result within it is encoded on another thread.
    for (samples, status) in [(500, 200), (8_000, 422), (1_000_000, 422)] {
        *server.script.metrics.lock() = MetricsAnswer {
            series: vec![Series {
                labels: vec![],
                samples: (0..samples).map(|at| (at * SECOND, 0.5)).collect(),
                exemplars: vec![],
            }],
            ..MetricsAnswer::default()
        };
        let (found, body) = server.page("/api/metrics/query_range?q=%7B%7D%7Crate()").await;
        assert_eq!(found, status, "{samples}");
        assert!(status == 200 || body == refused, "{body}");
    }
}

#[tokio::test]
async fn concurrent_and_queued_queries_of_a_tenant_are_limited() {
    let server = open("limits: {defaults: {queries_concurrent_max: 2, queries_queued_max: 1}}").await;
    let gate = Arc::new(Notify::new());
    *server.script.gate.lock() = Some(gate.clone());
    let url = format!("http://{}/api/search", server.api);
    let spawn_query = || tokio::spawn(strict::get(url.clone()));
    let running = [spawn_query(), spawn_query()];
    while server.script.searches.lock().len() < 2 {
        tokio::task::yield_now().await;
    }
    // Of two more queries, in either order, one is queued and the other throttled.
    let more = [spawn_query(), spawn_query()];
    let (first, _, rest) = futures::future::select_all(more).await;
    let refused = first.unwrap().unwrap();
    assert_eq!(
        (refused.status().as_u16(), refused.headers()["retry-after"].as_bytes()),
        (429, &b"1"[..])
    );
    *server.script.gate.lock() = None;
    gate.notify_waiters();
    for response in running.into_iter().chain(rest) {
        assert_eq!(response.await.unwrap().unwrap().status(), 200);
    }
}

#[tokio::test]
async fn a_query_has_a_deadline() {
    // The shorter of the node's and the tenant's timeout applies.
    let server = open("{query: {search_timeout: 50ms}, limits: {defaults: {query_time_max: 60ms}}}").await;
    *server.script.gate.lock() = Some(Arc::new(Notify::new()));
    assert_eq!(
        server.page("/api/search").await,
        (504, "query exceeds query.search_timeout: 50ms".into())
    );
    assert_eq!(
        server.page("/api/traces/1").await,
        (504, "query exceeds query_time_max: 60ms".into())
    );
}

#[tokio::test]
async fn a_client_that_disconnects_releases_its_query_permit() {
    let server = open("limits: {defaults: {queries_concurrent_max: 1, queries_queued_max: 0}}").await;
    *server.script.gate.lock() = Some(Arc::new(Notify::new()));
    let request = tokio::spawn(strict::get(format!("http://{}/api/search", server.api)));
    while server.script.searches.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    request.abort();
    *server.script.gate.lock() = None;
    // The permit is held until the server notices the disconnect.
    while server.page("/api/search").await.0 == 429 {
        tokio::task::yield_now().await;
    }
    assert_eq!(server.page("/api/search").await.0, 200);
}

#[tokio::test]
async fn request_lines_that_are_too_long_are_refused() {
    let server = open("").await;
    for (length, status, reason) in [
        (65_533, 200, "echo"),
        (65_534, 200, "echo"),
        (65_535, 414, "the request line is longer than 65534 bytes"),
        (1 << 20, 431, "the head of the request is too large"),
    ] {
        let path = "/api/echo?x=";
        let head = format!(
            "GET {path}{} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
            "a".repeat(length - path.len())
        );
        let stream = tokio::net::TcpStream::connect(server.api).await.unwrap();
        let (mut reading, mut writing) = stream.into_split();
        // The server responds before it has read the whole request.
        let writing = tokio::spawn(async move { writing.write_all(head.as_bytes()).await });
        let mut response = Vec::new();
        let _ = reading.read_to_end(&mut response).await;
        writing.abort();
        let response = String::from_utf8_lossy(&response);
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{length}: {response}"
        );
        assert!(response.contains(reason), "{length}: {response}");
    }
}

#[tokio::test]
async fn a_header_selects_the_consistency_level() {
    let server = open("").await;
    let search = tempopb::SearchRequest {
        query: "{ }".into(),
        ..Default::default()
    };
    for (word, expected) in [
        (None, Consistency::Strict),
        (Some("strict"), Consistency::Strict),
        (Some("recent"), Consistency::Recent),
        (Some("stale"), Consistency::Stale),
    ] {
        let headers: Vec<_> = word.map(|word| ("x-vivace-consistency", word)).into_iter().collect();
        let http = server.get("/api/search", &headers).await;
        let method = "/tempopb.StreamingQuerier/Search";
        let grpc = grpc_call(server.api, method, &headers, framed(false, &search.encode_to_vec())).await;
        assert_eq!((http.status().as_u16(), grpc.code.as_str()), (200, "0"));
        let received: Vec<_> = server
            .script
            .searches
            .lock()
            .drain(..)
            .map(|received| received.consistency)
            .collect();
        assert_eq!(received, [expected; 2]);
        for response_headers in [http.headers(), &grpc.headers] {
            let mark = response_headers
                .get("x-vivace-consistency")
                .map(|mark| mark.to_str().unwrap());
            assert_eq!(
                mark,
                word.filter(|word| *word != "strict"),
                "only levels weaker than strict are marked"
            );
        }
    }
    let refused = server.get("/api/search", &[("x-vivace-consistency", "exact")]).await;
    assert_eq!(refused.status(), 400);
    assert!(refused.text().await.unwrap().contains("strict, recent and stale"));
}

#[tokio::test]
async fn queries_are_also_served_over_grpc() {
    let server = open("{tenancy: {multitenancy_enabled: true}}").await;
    *server.script.search.lock() = found();
    let tenant = ("x-scope-orgid", "t");
    let search = tempopb::SearchRequest {
        query: "{ .a = 1 }".into(),
        start: 100,
        end: 200,
        limit: 5,
        ..Default::default()
    };
    let call = async |method: &str, headers: &[(&str, &str)], body: Vec<u8>| {
        grpc_call(
            server.api,
            &format!("/tempopb.StreamingQuerier/{method}"),
            headers,
            framed(false, &body),
        )
        .await
    };
    let response = call("Search", &[tenant], search.encode_to_vec()).await;
    assert_eq!(response.code, "0");
    let message = tempopb::SearchResponse::decode(response.body).unwrap();
    assert_eq!((message.traces.len(), message.metrics.unwrap().total_jobs), (2, 4));
    {
        let received = server.script.searches.lock();
        let request = received[0].plan.request();
        assert_eq!(
            (
                request.window.start_unix_nanos,
                request.limit,
                request.spans_per_spanset
            ),
            (100 * SECOND, 5, 3)
        );
    }
    let bad = tempopb::SearchRequest {
        query: "{".into(),
        ..Default::default()
    };
    let response = call("Search", &[tenant], bad.encode_to_vec()).await;
    assert!(
        response.code == "3" && response.message.starts_with("invalid%20TraceQL%20query"),
        "{response:?}"
    );
    assert_eq!(call("Search", &[], search.encode_to_vec()).await.code, "16");
    *server.script.tag_values.lock() = ValuesAnswer {
        values: [Static::str("x")].into_iter().collect(),
        ..ValuesAnswer::default()
    };
    let values = tempopb::SearchTagValuesRequest {
        tag_name: ".a".into(),
        ..Default::default()
    };
    let response = call("SearchTagValuesV2", &[tenant], values.encode_to_vec()).await;
    assert_eq!(
        tempopb::SearchTagValuesV2Response::decode(response.body)
            .unwrap()
            .tag_values[0]
            .value,
        "x"
    );
    let response = call("SearchTagsV2", &[tenant], vec![]).await;
    assert_eq!(
        tempopb::SearchTagsV2Response::decode(response.body).unwrap().scopes[0].name,
        "intrinsic"
    );
    assert_eq!(call("Nothing", &[tenant], vec![]).await.code, "12");
    assert_eq!(
        server.get("/api/echo", &[]).await.status(),
        200,
        "HTTP is on the same port"
    );
}
