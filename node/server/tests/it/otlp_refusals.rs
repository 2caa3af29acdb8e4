//! Tests the exact messages of refusals, over HTTP and gRPC: which quantity was exceeded, by how much, and the setting
//! that limits it.

use std::time::Duration;

use backend::api_error::ApiError;
use bytes::Bytes;
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::test_server::{RpcStatus, TestServer, compressed, framed, noise, open};

/// Sends `body` over both transports. Returns the HTTP status and message, and the gRPC code and message. With
/// multitenancy the tenant is `team`.
async fn refusals(server: &TestServer, encoding: &str, body: &[u8]) -> ((u16, String), (String, String)) {
    let headers = [
        ("content-type", "application/x-protobuf"),
        ("content-encoding", encoding),
        ("x-scope-orgid", "team"),
    ];
    let response = server.post(&headers, Bytes::copy_from_slice(body)).await;
    let status = response.status().as_u16();
    let message = RpcStatus::decode(response.bytes().await.unwrap()).unwrap().message;
    let headers = [("grpc-encoding", encoding), ("x-scope-orgid", "team")];
    let call = server.call(&headers, framed(encoding != "identity", body)).await;
    ((status, message), (call.code, call.message))
}

#[tokio::test]
async fn sizes_are_named_with_their_limits() {
    let zeros = compressed("gzip", &vec![0; 60 << 20]);
    let many = compressed("gzip", &vec![b'a'; 70_000]);
    // Each row: settings, encoding, body, expected message.
    for (settings, encoding, body, expected) in [
        (
            "listen: {request_wire_bytes_max: 32KiB}",
            "identity",
            noise(40_000),
            "the request body has 40000 bytes as sent; listen.request_wire_bytes_max is 32KiB: send smaller batches",
        ),
        (
            // Only the decompressed limit is set, below the default of the wire limit.
            "listen: {request_bytes_max: 32KiB}",
            "identity",
            noise(40_000),
            "the request body has 40000 bytes as sent; listen.request_bytes_max is 32KiB: send smaller batches",
        ),
        (
            "listen: {request_bytes_max: 64KiB}",
            "gzip",
            many,
            "the request body has over 65536 bytes after decompression; listen.request_bytes_max is 64KiB: send smaller batches",
        ),
        (
            "",
            "gzip",
            zeros,
            "the request body has over 100 times its bytes after decompression; listen.inflate_ratio_max is 100: send it \
             uncompressed",
        ),
        (
            "memory: {in_flight: 1MiB, in_flight_per_shard: 1MiB}",
            "identity",
            noise(2_000_000),
            "the request has 2000000 bytes; memory.in_flight is 1MiB: send smaller batches",
        ),
        (
            "{tenancy: {multitenancy_enabled: true}, limits: {defaults: {ingest_burst: 5KB}}}",
            "identity",
            noise(6000),
            "the request has 6000 bytes after decompression; ingest_burst of tenant team is 5KB: send smaller batches",
        ),
    ] {
        let server = open(settings).await;
        let (over_http, over_grpc) = refusals(&server, encoding, &body).await;
        assert_eq!(over_http, (413, expected.to_owned()));
        // A call has a prefix of five bytes.
        let (code, message) = over_grpc;
        let message = message.replace("40005", "40000").replace("2000005", "2000000");
        assert_eq!((code.as_str(), message.as_str()), ("8", expected));
        assert_eq!(server.receiver.in_flight_bytes(), 0);
    }
}

#[tokio::test]
async fn a_body_of_unknown_length_gets_the_same_message() {
    let server = open("listen: {request_wire_bytes_max: 32KiB}").await;
    let chunks = futures::stream::iter([Ok::<_, std::io::Error>(Bytes::from(noise(40_000)))]);
    let body = reqwest::Body::wrap_stream(chunks);
    let response = server.post(&[("content-type", "application/json")], body).await;
    assert_eq!(response.status(), 413);
    assert_eq!(
        response.json::<serde_json::Value>().await.unwrap()["message"],
        "the request body has over 32768 bytes as sent; listen.request_wire_bytes_max is 32KiB: send smaller batches"
    );
}

#[tokio::test]
async fn rates_are_named_with_their_limits() {
    let server = open("limits: {defaults: {ingest_rate: 1000B, ingest_burst: 3000B}}").await;
    let full = server
        .post(&[("content-type", "application/x-protobuf")], noise(3000))
        .await;
    assert_eq!(full.status(), 200);
    let expected = "the request has 2500 bytes after decompression; the part of ingest_rate that tenant single-tenant has at this \
                 node is 1000 bytes per second: send it again";
    let (over_http, over_grpc) = refusals(&server, "identity", &noise(2500)).await;
    assert_eq!(over_http, (429, expected.to_owned()));
    assert_eq!(over_grpc, ("8".to_owned(), expected.to_owned()));
}

#[tokio::test]
async fn the_in_flight_budget_is_named_in_its_refusal() {
    let server = open("memory: {in_flight: 1MiB, in_flight_per_shard: 1MiB}").await;
    let gate = std::sync::Arc::new(Notify::new());
    *server.recorder.gate.lock() = Some(gate.clone());
    let headers = [("content-type", "application/x-protobuf")];
    let first = server.post(&headers, noise(600_000));
    let second = async {
        while server.taken().is_empty() {
            tokio::task::yield_now().await;
        }
        let both = refusals(&server, "identity", &noise(600_000)).await;
        gate.notify_one();
        both
    };
    let (first, (over_http, (code, message))) = tokio::join!(first, second);
    assert_eq!(first.status(), 200);
    let expected = "requests in flight on this node total 1200000 bytes, including this one; memory.in_flight is 1MiB: send it again";
    assert_eq!(over_http, (429, expected.to_owned()));
    assert_eq!(
        (code.as_str(), message.replace("1200005", "1200000").as_str()),
        ("8", expected)
    );
}

/// OTLP forbids retrying after 408 and allows it after 503.
#[tokio::test]
async fn a_body_that_stalls_may_be_sent_again() {
    let server = open("listen: {body_rate_grace: 200ms}").await;
    let stalls = || {
        let first = futures::stream::iter([Ok::<_, std::io::Error>(Bytes::from_static(b"ab"))]);
        reqwest::Body::wrap_stream(futures::StreamExt::chain(first, futures::stream::pending()))
    };
    let expected =
        "the request body delivered 2 bytes in 200ms; listen.body_rate_min is 1KiB per second: send it again";
    let response = server
        .post(&[("content-type", "application/x-protobuf")], stalls())
        .await;
    assert_eq!(response.status(), 503);
    let status = RpcStatus::decode(response.bytes().await.unwrap()).unwrap();
    assert_eq!(status.message, expected);
    let client = reqwest::Client::builder().http2_prior_knowledge().build().unwrap();
    let path = "opentelemetry.proto.collector.trace.v1.TraceService/Export";
    let call = client
        .post(format!("http://{}/{path}", server.grpc))
        .header("content-type", "application/grpc")
        .body(stalls());
    let response = call.send().await.unwrap();
    // DEADLINE_EXCEEDED, which is retryable too.
    assert_eq!(
        (&response.headers()["grpc-status"], &response.headers()["grpc-message"]),
        (&"4".parse().unwrap(), &expected.parse().unwrap())
    );
}

#[tokio::test]
async fn a_throttled_request_gets_retry_after() {
    let server = open("").await;
    server.answer(Err(ApiError::throttled("later", Duration::from_millis(1500))));
    let response = server.post(&[("content-type", "application/x-protobuf")], "x").await;
    assert_eq!(
        (response.status().as_u16(), &response.headers()["retry-after"]),
        (429, &"2".parse().unwrap())
    );
}

/// Python's exporter prints the reason phrase, not the body.
#[tokio::test]
async fn the_message_is_also_the_reason_phrase() {
    let server = open("listen: {request_wire_bytes_max: 1KiB}").await;
    let big = "the request body has 2000 bytes as sent; listen.request_wire_bytes_max is 1KiB: send smaller batches";
    let wrong_port = format!(
        "this port is for queries: send OTLP over HTTP to port {}",
        server.http.port()
    );
    for (address, status, expected) in [(server.http, 413, big), (server.api, 421, &wrong_port)] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let head =
            "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\nconnection: close\r\n";
        let request = format!("{head}content-length: 2000\r\n\r\n{}", " ".repeat(2000));
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(
            response.lines().next(),
            Some(format!("HTTP/1.1 {status} {expected}").as_str())
        );
    }
}
