//! Tests trace lookups by id (v1 and v2): formats, partial results, span filters and span pruning.

use std::collections::BTreeMap;

use backend::querier::{ScanStats, TraceAnswer, TraceSources};
use bytes::Bytes;
use prost::Message as _;
use query::source::TimeRange;
use serde_json::{Value, json};
use test_spans::tempo::text;
use wire::tempopb;
use wire::tempopb::common::v1::{KeyValue, Resource};
use wire::tempopb::trace::v1::{ResourceSpans, ScopeSpans, Span};

use super::{PROTOBUF, SECOND, found};
use crate::test_server::{open, unread};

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
        is_truncated: true,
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
    assert_eq!(unread.status(), 503);
    assert!(unread.text().await.unwrap().contains("shard 1"));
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
