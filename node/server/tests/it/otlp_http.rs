//! OTLP over HTTP: accepted requests and the form of refusals.

use std::sync::atomic::Ordering;
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::ingest::IngestOutcome;
use bytes::Bytes;
use prost::Message as _;
use serde_json::{Value, json};

use crate::test_server::{RpcStatus, compressed, new_client, noise, open};

const PROTOBUF: (&str, &str) = ("content-type", "application/x-protobuf");
const JSON: (&str, &str) = ("content-type", "application/json");

#[tokio::test]
async fn every_encoding_arrives_as_the_same_bytes() {
    let server = open("").await;
    let data = noise(5000);
    for encoding in ["gzip", "zstd", "snappy", "x-snappy-framed", "deflate", "lz4"] {
        let response = server
            .post(&[PROTOBUF, ("content-encoding", encoding)], compressed(encoding, &data))
            .await;
        assert_eq!(response.status(), 200, "{encoding}");
        assert_eq!(response.headers()["content-type"], "application/x-protobuf");
        assert_eq!(
            response.bytes().await.unwrap(),
            "",
            "{encoding}: an empty message is no bytes"
        );
        assert_eq!(server.taken().last().unwrap().1, data, "{encoding}");
    }
    assert_eq!(server.post(&[PROTOBUF], data.clone()).await.status(), 200);
    assert_eq!(
        server
            .post(&[PROTOBUF, ("content-encoding", "identity")], data.clone())
            .await
            .status(),
        200
    );
    assert_eq!(server.taken().len(), 8);
    assert!(
        server
            .taken()
            .iter()
            .all(|(tenant, body)| tenant == "single-tenant" && *body == data)
    );
}

#[tokio::test]
async fn an_empty_request_is_a_success_without_effect() {
    let server = open("").await;
    assert_eq!(server.post(&[PROTOBUF], "").await.status(), 200);
    assert_eq!(server.post(&[JSON], "{}").await.status(), 200);
    assert_eq!(
        server
            .post(&[PROTOBUF, ("content-encoding", "gzip")], compressed("gzip", b""))
            .await
            .status(),
        200
    );
    assert!(server.taken().is_empty());
}

#[tokio::test]
async fn partial_success_is_reported_in_the_encoding_of_the_request() {
    let server = open("").await;
    server.answer(Ok(IngestOutcome {
        explanations: Vec::new(),
        accepted_spans: 5,
        rejected_spans: 2,
        message: "span id is zero".into(),
        reasons: vec![("invalid_span_id", 2)],
        cut: vec![("values", 3)],
        ..IngestOutcome::default()
    }));
    let response = server.post(&[PROTOBUF], "x").await;
    assert_eq!(response.status(), 200);
    let expected = [&[0x0a, 19, 0x08, 2, 0x12, 15][..], b"span id is zero"].concat();
    assert_eq!(response.bytes().await.unwrap(), expected);
    let response = server.post(&[JSON], r#"{"resourceSpans":[{"schemaUrl":"u"}]}"#).await;
    assert_eq!(
        response.json::<Value>().await.unwrap(),
        json!({"partialSuccess": {"rejectedSpans": "2", "errorMessage": "span id is zero"}})
    );
    let metrics = server.metrics.encode();
    let labels = r#"{transport="otlp_http",tenant="single-tenant"}"#;
    assert!(
        metrics.contains(&format!("vivace_receiver_accepted_spans_total{labels} 10")),
        "{metrics}"
    );
    for line in [
        r#"vivace_discarded_spans_total{reason="invalid_span_id",tenant="single-tenant"} 4"#,
        r#"vivace_receiver_cut_total{reason="values",tenant="single-tenant"} 6"#,
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
}

/// Success with a warning, because OTLP forbids retrying a refused request.
#[tokio::test]
async fn json_of_another_system_is_refused() {
    let server = open("").await;
    for (body, hint) in [
        (r#"{"data":[{"traceID":"1","spans":[{}]}]}"#, "Jaeger"),
        (r#"[{"traceId":"1","id":"2"}]"#, "Zipkin"),
        (
            r#"{"resourceSpans":[{"instrumentationLibrarySpans":[{"spans":[{}]}]}]}"#,
            "instrumentationLibrarySpans",
        ),
    ] {
        let response = server.post(&[JSON], body).await;
        assert_eq!(response.status(), 400, "{body}");
        let message = response.text().await.unwrap();
        assert!(message.contains(hint) && message.contains("resourceSpans"), "{message}");
    }
}

#[tokio::test]
async fn requests_that_are_not_otlp_are_refused() {
    let server = open("").await;
    for (headers, status) in [
        (&[][..], 415),
        (&[("content-type", "text/plain")][..], 415),
        (&[PROTOBUF, ("content-encoding", "br")][..], 415),
        (&[PROTOBUF, ("content-encoding", "gzip, gzip")][..], 415),
        (
            &[PROTOBUF, ("content-encoding", "gzip"), ("content-encoding", "gzip")][..],
            415,
        ),
        (&[PROTOBUF, ("content-encoding", "gzip")][..], 400),
        (&[PROTOBUF, ("content-encoding", "zstd")][..], 400),
        (&[PROTOBUF, ("content-encoding", "snappy")][..], 400),
        (&[PROTOBUF, ("content-encoding", "lz4")][..], 400),
    ] {
        let response = server.post(headers, "not compressed").await;
        assert_eq!(response.status(), status, "{headers:?}");
    }
    let client = new_client();
    let elsewhere = client
        .post(format!("http://{}/v1/metrics", server.http))
        .send()
        .await
        .unwrap();
    assert_eq!(elsewhere.status(), 404);
    let get = client
        .get(format!("http://{}/v1/traces", server.http))
        .send()
        .await
        .unwrap();
    assert_eq!(
        (get.status().as_u16(), get.headers()["allow"].as_bytes()),
        (405, &b"POST"[..])
    );
    assert!(server.taken().is_empty());
}

#[tokio::test]
async fn bytes_after_the_compressed_stream_are_refused() {
    let server = open("").await;
    for encoding in ["gzip", "deflate", "zstd", "lz4"] {
        let mut body = compressed(encoding, b"abc");
        body.extend_from_slice(b"garbage");
        assert_eq!(
            server
                .post(&[PROTOBUF, ("content-encoding", encoding)], body)
                .await
                .status(),
            400,
            "{encoding}"
        );
    }
}

#[tokio::test]
async fn wire_sizes_around_the_limit() {
    let server = open("listen: {request_wire_bytes_max: 64KiB, request_bytes_max: 64KiB}").await;
    for (length, status) in [(65_535, 200), (65_536, 200), (65_537, 413)] {
        let response = server.post(&[PROTOBUF], noise(length)).await;
        assert_eq!(response.status(), status, "{length}");
        if status == 413 {
            let status = RpcStatus::decode(response.bytes().await.unwrap()).unwrap();
            assert_eq!(
                (status.code, status.details.len()),
                (8, 0),
                "no retry info: a retry cannot succeed"
            );
        }
    }
    // The same without a declared length.
    for (length, status) in [(65_536, 200), (65_537, 413)] {
        let chunks = futures::stream::iter([Ok::<_, std::io::Error>(Bytes::from(noise(length)))]);
        let body = reqwest::Body::wrap_stream(chunks);
        assert_eq!(
            server.post(&[PROTOBUF], body).await.status(),
            status,
            "chunked {length}"
        );
    }
}

#[tokio::test]
async fn decompressed_sizes_around_the_limit() {
    let server = open("listen: {request_wire_bytes_max: 32KiB, request_bytes_max: 64KiB}").await;
    for encoding in ["gzip", "zstd", "snappy", "x-snappy-framed", "deflate", "lz4"] {
        for (length, status) in [(65_535, 200), (65_536, 200), (65_537, 413)] {
            let body = compressed(encoding, &vec![b'a'; length]);
            let response = server.post(&[PROTOBUF, ("content-encoding", encoding)], body).await;
            assert_eq!(response.status(), status, "{encoding} {length}");
        }
    }
}

#[tokio::test]
async fn a_decompression_bomb_is_413_and_costs_no_memory() {
    let server = open("").await;
    for encoding in ["gzip", "zstd", "deflate"] {
        let body = compressed(encoding, &vec![0; 60 << 20]);
        assert!(body.len() < 1 << 20);
        let response = server.post(&[PROTOBUF, ("content-encoding", encoding)], body).await;
        assert_eq!(response.status(), 413, "{encoding}");
    }
    assert_eq!(server.receiver.in_flight_bytes(), 0);
}

#[tokio::test]
async fn the_in_flight_budget_counts_decompressed_bytes() {
    let server = open("memory: {in_flight: 1MiB, in_flight_per_shard: 1MiB}").await;
    // A request that can never fit gets a non-retryable error.
    for (length, status) in [((1 << 20) - 1, 200), (1 << 20, 200), ((1 << 20) + 1, 413)] {
        assert_eq!(
            server.post(&[PROTOBUF], noise(length)).await.status(),
            status,
            "{length} as sent"
        );
        let data = [noise(500_000), vec![b'a'; length - 500_000]].concat();
        let response = server
            .post(&[PROTOBUF, ("content-encoding", "zstd")], compressed("zstd", &data))
            .await;
        assert_eq!(response.status(), status, "{length} decompressed");
        assert!(!response.headers().contains_key("retry-after"));
    }
    assert_eq!(server.receiver.in_flight_bytes(), 0);
}

#[tokio::test]
async fn a_tenant_above_its_rate_gets_429_with_retry_after() {
    let server = open(
        "{tenancy: {multitenancy_enabled: true}, limits: {defaults: {ingest_rate: 1000B, ingest_burst: 5000B}, \
         tenants: {big: {ingest_burst: 9000B}}}}",
    )
    .await;
    let small = [PROTOBUF, ("x-scope-orgid", "small")];
    for (length, status) in [(5001, 413), (4999, 200), (1, 200), (1, 429), (2500, 429)] {
        let response = server.post(&small, noise(length)).await;
        assert_eq!(response.status(), status, "{length}");
        if length == 2500 {
            assert_eq!(response.headers()["retry-after"], "3");
        }
    }
    server.clock.advance(Duration::from_millis(2500));
    assert_eq!(server.post(&small, noise(2500)).await.status(), 200);
    assert_eq!(
        server
            .post(&[PROTOBUF, ("x-scope-orgid", "big")], noise(9000))
            .await
            .status(),
        200
    );
}

/// Three nodes share one rate, and each allows the full burst.
#[tokio::test]
async fn the_rate_of_a_tenant_is_shared_by_the_nodes() {
    let server = open("limits: {defaults: {ingest_rate: 3000B, ingest_burst: 5000B}}").await;
    server.recorder.other_gateways.store(2, Ordering::Relaxed);
    assert_eq!(server.post(&[PROTOBUF], noise(5000)).await.status(), 200);
    server.clock.advance(Duration::from_secs(2));
    assert_eq!(server.post(&[PROTOBUF], noise(2001)).await.status(), 429);
    assert_eq!(server.post(&[PROTOBUF], noise(2000)).await.status(), 200);
}

#[tokio::test]
async fn the_tenant_comes_from_the_header() {
    let server = open("tenancy: {multitenancy_enabled: true, tenants_auto_max: 2}").await;
    let long = "x".repeat(151);
    for (header, status) in [
        (Some("team-a"), 200),
        (None, 401),
        (Some(""), 401),
        (Some("a/b"), 401),
        (Some(".."), 401),
        (Some("a|b"), 401),
        (Some(long.as_str()), 401),
        (Some(&long[..150]), 200),
        (Some("third"), 403),
        (Some("team-a"), 200),
    ] {
        let headers: Vec<_> = [PROTOBUF]
            .into_iter()
            .chain(header.map(|value| ("x-scope-orgid", value)))
            .collect();
        assert_eq!(server.post(&headers, "x").await.status(), status, "{header:?}");
    }
    for (second, status) in [("team-a", 200), ("team-b", 401)] {
        let twice = [PROTOBUF, ("x-scope-orgid", "team-a"), ("x-scope-orgid", second)];
        assert_eq!(server.post(&twice, "x").await.status(), status);
    }
    let tenants: Vec<_> = server.taken().into_iter().map(|(tenant, _)| tenant).collect();
    assert_eq!(tenants, ["team-a", &long[..150], "team-a", "team-a"]);
}

#[tokio::test]
async fn backend_errors_reach_the_client() {
    let server = open("").await;
    for (kind, status, code) in [
        (Kind::Rejected, 400, 3),
        (Kind::Throttled, 429, 8),
        (Kind::Unavailable, 503, 14),
        (Kind::Internal, 500, 13),
    ] {
        server.answer(Err(ApiError {
            kind,
            message: "why \u{e4}".into(),
            retry_after: Some(Duration::from_millis(1500)),
            challenges: &[],
        }));
        let response = server.post(&[PROTOBUF], "x").await;
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()["retry-after"], "2");
        let body = RpcStatus::decode(response.bytes().await.unwrap()).unwrap();
        assert_eq!((body.code, body.message.as_str()), (code, "why \u{e4}"));
        let response = server.post(&[JSON], r#"{"resourceSpans":[{"schemaUrl":"u"}]}"#).await;
        assert_eq!(
            response.json::<Value>().await.unwrap(),
            json!({"code": code, "message": "why \u{e4}", "details": [
                {"@type": "type.googleapis.com/google.rpc.RetryInfo", "retryDelay": "1.5s"}]})
        );
    }
}
