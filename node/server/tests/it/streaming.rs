//! Tests streaming queries over gRPC: previews, final messages, trailers and cancellation.

use std::sync::Arc;

use backend::querier::{MetricsAnswer, ScanStats, SearchAnswer};
use model::TraceId;
use prost::Message as _;
use query::answer::TraceMatch;
use query::metrics::Series;
use query::value::Static;
use tokio::sync::Notify;
use wire::tempopb;

use crate::test_server::{GrpcResponse, TestServer, compressed, framed, grpc_call, open};

const SECOND: u64 = 1_000_000_000;

async fn call(server: &TestServer, method: &str, request: &impl prost::Message) -> GrpcResponse {
    let path = format!("/tempopb.StreamingQuerier/{method}");
    grpc_call(server.api, &path, &[], framed(false, &request.encode_to_vec())).await
}

fn search_answer(traces: &[u8], jobs_done: u32) -> SearchAnswer {
    let found = |id: &u8| TraceMatch {
        trace_id: TraceId([*id; 16]),
        start_unix_nanos: u64::from(*id) * SECOND,
        duration_nanos: 1,
        root: None,
        spansets: vec![],
        services: Default::default(),
    };
    SearchAnswer {
        traces: traces.iter().map(found).collect(),
        stats: ScanStats {
            jobs: 9,
            jobs_done,
            ..ScanStats::default()
        },
        ..SearchAnswer::default()
    }
}

#[tokio::test]
async fn a_search_streams_only_new_traces() {
    let server = open("").await;
    *server.script.search_previews.lock() = vec![
        search_answer(&[9, 8], 3),
        search_answer(&[9, 8], 5),
        search_answer(&[9, 8, 7], 6),
    ];
    *server.script.search.lock() = search_answer(&[9, 8, 7, 5], 9);
    let response = call(&server, "Search", &tempopb::SearchRequest::default()).await;
    assert_eq!(response.code, "0");
    let streamed: Vec<_> = response
        .messages
        .iter()
        .map(|message| {
            let message = tempopb::SearchResponse::decode(&message[..]).unwrap();
            let ids: Vec<_> = message
                .traces
                .iter()
                .map(|trace| trace.trace_id[..2].to_owned())
                .collect();
            (ids, message.metrics.unwrap().completed_jobs)
        })
        .collect();
    let ids = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>();
    assert_eq!(
        streamed,
        [
            (ids(&["09", "08"]), 3),
            (ids(&[]), 5),
            (ids(&["07"]), 6),
            (ids(&["05"]), 9)
        ]
    );
}

fn metrics_answer(samples: &[u64], unfinished_to: Option<u64>) -> MetricsAnswer {
    MetricsAnswer {
        series: vec![Series {
            labels: vec![("__name__".into(), Static::str("rate"))],
            samples: samples.iter().map(|at| (at * SECOND, *at as f64)).collect(),
            exemplars: vec![],
        }],
        unfinished_to: unfinished_to.map(|at| at * SECOND),
        ..MetricsAnswer::default()
    }
}

#[tokio::test]
async fn samples_are_streamed_when_final_and_repeated_at_the_end() {
    let server = open("").await;
    let all = [110, 120, 130, 140, 150];
    *server.script.metrics_previews.lock() = vec![
        metrics_answer(&all, Some(u64::MAX / SECOND)),
        metrics_answer(&all, Some(135)),
        metrics_answer(&all, Some(110)),
    ];
    *server.script.metrics.lock() = metrics_answer(&all, None);
    let request = tempopb::QueryRangeRequest {
        query: "{ } | rate()".into(),
        start: 100 * SECOND,
        end: 150 * SECOND,
        step: 10 * SECOND,
        ..Default::default()
    };
    let response = call(&server, "MetricsQueryRange", &request).await;
    assert_eq!(response.code, "0", "{}", response.message);
    let streamed: Vec<Vec<i64>> = response
        .messages
        .iter()
        .map(|message| {
            let message = tempopb::QueryRangeResponse::decode(&message[..]).unwrap();
            let samples = message.series.iter().flat_map(|series| &series.samples);
            samples.map(|sample| sample.timestamp_ms / 1000).collect()
        })
        .collect();
    assert_eq!(
        streamed,
        [vec![], vec![150], vec![120, 130, 140], vec![110, 120, 130, 140, 150]]
    );
    let received = server.script.metrics_queries.lock();
    assert_eq!(
        (
            received[0].plan.intervals().count(),
            received[0].plan.intervals().step_nanos()
        ),
        (6, 10 * SECOND)
    );
}

#[tokio::test]
async fn an_instant_query_streams_its_progress_and_then_its_values() {
    let server = open("").await;
    *server.script.metrics_previews.lock() = vec![metrics_answer(&[150], Some(0))];
    *server.script.metrics.lock() = metrics_answer(&[150], None);
    let request = tempopb::QueryInstantRequest {
        query: "{ } | rate()".into(),
        start: 100 * SECOND,
        end: 150 * SECOND,
    };
    let response = call(&server, "MetricsQueryInstant", &request).await;
    let streamed: Vec<usize> = response
        .messages
        .iter()
        .map(|message| {
            tempopb::QueryInstantResponse::decode(&message[..])
                .unwrap()
                .series
                .len()
        })
        .collect();
    assert_eq!(streamed, [0, 1]);
    // A query that is not a metrics query is refused before anything is streamed.
    let request = tempopb::QueryInstantRequest {
        query: "{ }".into(),
        ..request
    };
    assert_eq!(call(&server, "MetricsQueryInstant", &request).await.code, "3");
}

#[tokio::test]
async fn large_results_are_split_into_messages() {
    let server = open("").await;
    let mut result = search_answer(&[9], 9);
    result.traces[0].root = Some(query::answer::Root {
        service: "x".repeat(400_000),
        name: String::new(),
    });
    let with_id = |id| TraceMatch {
        trace_id: TraceId([id; 16]),
        ..result.traces[0].clone()
    };
    result.traces = (1..=9).map(with_id).collect();
    *server.script.search.lock() = result;
    let response = call(&server, "Search", &tempopb::SearchRequest::default()).await;
    let traces: Vec<_> = response
        .messages
        .iter()
        .map(|message| tempopb::SearchResponse::decode(&message[..]).unwrap().traces.len())
        .collect();
    assert_eq!(traces, [2, 2, 2, 2, 1]);
}

/// Over HTTP these are headers.
#[tokio::test]
async fn missing_data_and_the_cursor_are_in_the_trailers() {
    let server = open("").await;
    let trailers = |response: &GrpcResponse| {
        assert_eq!(response.code, "0", "{response:?}");
        ["x-vivace-partial", "x-vivace-cursor"].map(|name| {
            let value = response.headers.get(name)?;
            Some(value.to_str().unwrap().to_owned())
        })
    };
    let search = |limit| tempopb::SearchRequest {
        limit,
        ..Default::default()
    };
    let tags = tempopb::SearchTagsRequest::default();
    let values = tempopb::SearchTagValuesRequest {
        tag_name: "span.a".into(),
        ..Default::default()
    };
    *server.script.search.lock() = search_answer(&[9, 8], 9);
    assert_eq!(trailers(&call(&server, "Search", &search(3)).await), [None, None]);
    server.script.search.lock().next = Some(search_answer(&[8], 9).traces[0].place());
    let cursor = format!("8000000000-{}", "08".repeat(16));
    assert_eq!(
        trailers(&call(&server, "Search", &search(2)).await),
        [None, Some(cursor.clone())]
    );
    assert_eq!(trailers(&call(&server, "SearchTags", &tags).await), [None, None]);
    assert_eq!(trailers(&call(&server, "SearchTagValues", &values).await), [None, None]);

    let missing = vec![backend::querier::Reason::unavailable("block 7")];
    server.script.search.lock().stats.missing = missing.clone();
    server.script.metrics.lock().stats.missing = missing.clone();
    server.script.tag_names.lock().stats.missing = missing;
    server.script.tag_values.lock().is_truncated = true;
    let partial = |reason: &str| [Some(reason.to_owned()), None];
    assert_eq!(
        trailers(&call(&server, "Search", &search(2)).await),
        [Some("block 7".to_owned()), Some(cursor)]
    );
    for method in ["SearchTags", "SearchTagsV2"] {
        assert_eq!(
            trailers(&call(&server, method, &tags).await),
            partial("block 7"),
            "{method}"
        );
    }
    for method in ["SearchTagValues", "SearchTagValuesV2"] {
        let expected = partial("there are more values than fit in `limit`, tag_values_bytes_max and query.tag_timeout");
        assert_eq!(trailers(&call(&server, method, &values).await), expected, "{method}");
    }
    let request = tempopb::QueryRangeRequest {
        query: "{ } | rate()".into(),
        start: 100 * SECOND,
        end: 150 * SECOND,
        ..Default::default()
    };
    assert_eq!(
        trailers(&call(&server, "MetricsQueryRange", &request).await),
        partial("block 7")
    );
}

#[tokio::test]
async fn a_client_that_disconnects_from_a_stream_releases_its_query_permit() {
    let server = open("limits: {defaults: {queries_concurrent_max: 1, queries_queued_max: 0}}").await;
    *server.script.gate.lock() = Some(Arc::new(Notify::new()));
    let api = server.api;
    let listening = tokio::spawn(async move {
        let path = "/tempopb.StreamingQuerier/Search";
        grpc_call(api, path, &[], framed(false, &[])).await
    });
    while server.script.searches.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    let refused = call(&server, "Search", &tempopb::SearchRequest::default()).await;
    assert_eq!(refused.code, "8", "the only permit is held");
    listening.abort();
    *server.script.gate.lock() = None;
    // The permit is held until the server notices the disconnect.
    while call(&server, "Search", &tempopb::SearchRequest::default()).await.code == "8" {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn malformed_calls_are_refused() {
    let server = open("").await;
    let search = tempopb::SearchRequest {
        query: "{ }".into(),
        ..Default::default()
    };
    let search = search.encode_to_vec();
    let call = async |method: &str, headers: &[(&str, &str)], body: bytes::Bytes| {
        let path = format!("/tempopb.StreamingQuerier/{method}");
        grpc_call(server.api, &path, headers, body).await
    };
    for method in [
        "Search",
        "SearchTags",
        "SearchTagsV2",
        "SearchTagValues",
        "SearchTagValuesV2",
        "MetricsQueryRange",
        "MetricsQueryInstant",
    ] {
        let response = call(method, &[], framed(false, b"garbage")).await;
        assert_eq!(response.code, "3", "{method} {response:?}");
        assert!(
            response.message.starts_with("not a message of this method"),
            "{}",
            response.message
        );
    }
    let long = format!("/tempopb.StreamingQuerier/{}", "M".repeat(4_000));
    for (path, expected) in [
        (
            "/tempopb.StreamingQuerier/SearchBlock",
            "tempopb.StreamingQuerier/SearchBlock;",
        ),
        ("/tempopb.StreamingQuerier/Search/", "tempopb.StreamingQuerier/Search/;"),
        ("/tempopb.StreamingQuerier/", "tempopb.StreamingQuerier/;"),
        ("/tempopb.StreamingQuerier/100%25", "tempopb.StreamingQuerier/100%2525;"),
        ("/tempopb.Querier/FindTraceByID", "tempopb.Querier/FindTraceByID;"),
        (&long, "MMM;"),
    ] {
        let response = grpc_call(server.api, path, &[], framed(false, &search)).await;
        assert_eq!((response.status, response.code.as_str()), (200, "12"), "{path}");
        let message = &response.message;
        assert!(
            message.starts_with("unknown method ") && message.contains(expected),
            "{path}: {message}"
        );
        assert!(message.len() < 400, "{message}");
        assert!(response.messages.is_empty());
    }
    for (headers, body, code) in [
        (&[][..], framed(true, &search), "13"),
        (&[("grpc-encoding", "identity")][..], framed(true, &search), "13"),
        (&[("grpc-encoding", "br")][..], framed(true, &search), "12"),
        (&[("grpc-encoding", "gzip")][..], framed(true, b"not gzip"), "3"),
        (&[][..], bytes::Bytes::new(), "3"),
        (&[][..], framed(false, &vec![0; 1 << 20]), "8"),
        (
            &[("grpc-encoding", "gzip")][..],
            framed(true, &compressed("gzip", &vec![0; (1 << 20) + 1])),
            "8",
        ),
    ] {
        let response = call("Search", headers, body).await;
        assert_eq!(response.code, code, "{headers:?} {response:?}");
        assert!(!response.message.is_empty());
        if code == "12" {
            assert_eq!(
                response.headers["grpc-accept-encoding"],
                "identity,gzip,zstd,deflate,snappy"
            );
        }
    }
    assert_eq!(call("Nothing", &[], framed(false, b"")).await.code, "12");
    assert!(server.script.searches.lock().is_empty());
    for encoding in ["gzip", "zstd", "snappy", "deflate"] {
        let body = framed(true, &compressed(encoding, &search));
        assert_eq!(
            call("Search", &[("grpc-encoding", encoding)], body).await.code,
            "0",
            "{encoding}"
        );
    }
    assert_eq!(
        call("Search", &[("grpc-encoding", "gzip")], framed(false, &search))
            .await
            .code,
        "0"
    );
    assert_eq!(server.script.searches.lock().len(), 5);
}

#[tokio::test]
async fn a_call_is_in_the_request_durations_once_with_its_final_status() {
    let server = open("").await;
    let invalid = tempopb::SearchRequest {
        query: "{".to_owned(),
        ..tempopb::SearchRequest::default()
    };
    assert_eq!(
        call(&server, "Search", &tempopb::SearchRequest::default()).await.code,
        "0"
    );
    assert_eq!(call(&server, "Search", &invalid).await.code, "3");
    let metrics = server.page("/metrics").await.1;
    for code in [0, 3] {
        let labels = format!(r#"route="/tempopb.StreamingQuerier/Search",method="gRPC",status_code="{code}""#);
        assert!(
            metrics.contains(&format!("vivace_request_duration_seconds_count{{{labels}}} 1\n")),
            "{metrics}"
        );
    }
}

const WANTS_PREVIEWS: [(&str, &str); 1] = [("accept", "application/json, application/vnd.vivace.previews")];

#[tokio::test]
async fn over_http_previews_precede_the_usual_response_of_a_long_query() {
    let server = open("").await;
    *server.script.search.lock() = search_answer(&[9, 8], 9);
    let quick = server.get("/api/search?q={}", &WANTS_PREVIEWS).await;
    assert_eq!(quick.headers()["content-type"], "application/json");
    let usual = quick.text().await.unwrap();
    let refusal = backend::api_error::ApiError::new(backend::api_error::Kind::TimedOut, "too slow");
    for (refusal, status, body) in [(None, 200, &*usual), (Some(refusal), 504, "too slow")] {
        *server.script.search_previews.lock() = vec![search_answer(&[9], 3)];
        *server.script.refusal.lock() = refusal;
        let request = crate::parts_and_links::get(server.api, "/api/search?q={}");
        let response = request.header(WANTS_PREVIEWS[0].0, WANTS_PREVIEWS[0].1).send().await;
        let text = response.unwrap().text().await.unwrap();
        let [preview, head, rest] = Vec::from_iter(text.splitn(3, '\n'))[..] else {
            panic!("{text}")
        };
        let [preview, head] = [preview, head].map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        assert_eq!(preview["preview"]["traces"].as_array().unwrap().len(), 1);
        assert_eq!(preview["preview"]["metrics"]["completedJobs"], 3);
        assert_eq!((&head["status"], rest), (&status.into(), body));
    }
}

#[tokio::test]
async fn a_client_that_leaves_a_stream_of_previews_ends_its_query() {
    let server = open("").await;
    let gate = Arc::new(Notify::new());
    *server.script.gate.lock() = Some(Arc::clone(&gate));
    *server.script.metrics_previews.lock() = vec![MetricsAnswer::default()];
    let request = crate::parts_and_links::get(server.api, "/api/metrics/query?q={}|rate()");
    let response = request.header(WANTS_PREVIEWS[0].0, WANTS_PREVIEWS[0].1).send().await;
    // The script and this test hold the gate too.
    crate::cluster::until("the query waits", async || Arc::strong_count(&gate) == 3).await;
    drop(response.unwrap());
    crate::cluster::until("the query has ended", async || Arc::strong_count(&gate) == 2).await;
}
