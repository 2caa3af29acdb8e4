//! Tests the limits of queries: response size, concurrency, timeouts and the length of the request line.

use std::sync::Arc;

use backend::querier::{MetricsAnswer, TraceAnswer};
use query::metrics::Series;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Notify;

use super::{PROTOBUF, SECOND};
use crate::strict;
use crate::test_server::open;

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
    let echo = "/api/echo?x=";
    let search = "/api/search?start=1&end=2&x=";
    for (path, length, status, reason) in [
        (echo, 65_533, 200, "echo"),
        (echo, 65_534, 200, "echo"),
        (echo, 65_535, 414, "the request line is longer than 65534 bytes"),
        (search, 1 << 20, 400, "limit"),
        (search, (1 << 20) + 1, 414, "1 MiB"),
        (echo, 2 << 20, 431, "the head of the request is too large"),
    ] {
        let last = "&limit=x";
        let head = format!(
            "GET {path}{}{last} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n",
            "a".repeat(length - path.len() - last.len())
        );
        let stream = tokio::net::TcpStream::connect(server.api).await.unwrap();
        let (mut reading, mut writing) = stream.into_split();
        // The server responds before it has read the whole request. It drops a request whose sender has closed its half.
        let writing = tokio::spawn(async move { (writing.write_all(head.as_bytes()).await, writing) });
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
