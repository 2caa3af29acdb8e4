//! Tests `/api/search`: parameters, the response format, pagination and `explain`.

use prost::Message as _;
use query::source::TimeRange;
use serde_json::{Value, json};
use wire::tempopb;

use super::{PROTOBUF, SECOND, found};
use crate::test_server::{TestServer, open};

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
async fn an_empty_search_names_its_range() {
    let server = open("").await;
    let advice = async |path: &str| {
        let response = server.get(path, &[]).await;
        let advice = response.headers().get("x-vivace-advice");
        advice.map(|advice| advice.to_str().unwrap().to_owned())
    };
    assert_eq!(
        advice("/api/search?q={}&start=1600000000&end=1600007200")
            .await
            .unwrap(),
        "searched the 2h from 2020-09-13T12:26:40Z to 2020-09-13T14:26:40Z"
    );
    let relative = advice("/api/search?q={}&since=3d").await.unwrap();
    assert!(relative.starts_with("searched the 3d from"), "{relative}");
    *server.script.search.lock() = found();
    assert_eq!(advice("/api/search?q={}").await, None);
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
    server
        .script
        .search
        .lock()
        .stats
        .missing
        .push(backend::querier::Reason::unavailable("shard 3 is away"));
    assert_eq!(
        server.get("/api/search?q=%7B%7D", &[]).await.headers()["x-vivace-partial"],
        "shard 3 is away"
    );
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
