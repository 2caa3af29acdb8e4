//! OTLP over gRPC: accepted requests and the form of refusals.

use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::ingest::IngestOutcome;
use bytes::Bytes;

use crate::test_server::{compressed, framed, grpc_call, noise, open};

#[tokio::test]
async fn every_encoding_arrives_as_the_same_bytes() {
    let server = open("").await;
    let data = noise(5000);
    assert_eq!(server.call(&[], framed(false, &data)).await.code, "0");
    for encoding in ["gzip", "zstd", "snappy", "x-snappy-framed", "deflate"] {
        let response = server
            .call(
                &[("grpc-encoding", encoding)],
                framed(true, &compressed(encoding, &data)),
            )
            .await;
        assert_eq!((response.code.as_str(), response.body.len()), ("0", 0), "{encoding}");
    }
    // A client may declare an encoding and still send a message as it is.
    assert_eq!(
        server
            .call(&[("grpc-encoding", "gzip")], framed(false, &data))
            .await
            .code,
        "0"
    );
    assert_eq!(server.taken().len(), 7);
    assert!(server.taken().iter().all(|(_, body)| *body == data));
}

#[tokio::test]
async fn an_empty_request_is_a_success_without_effect() {
    let server = open("").await;
    assert_eq!(server.call(&[], framed(false, b"")).await.code, "0");
    assert!(server.taken().is_empty());
}

#[tokio::test]
async fn partial_success_is_reported() {
    let server = open("").await;
    server.answer(Ok(IngestOutcome {
        accepted_spans: 5,
        rejected_spans: 2,
        message: "span id is zero".into(),
        ..IngestOutcome::default()
    }));
    let response = server.call(&[], framed(false, b"x")).await;
    assert_eq!(response.code, "0");
    assert_eq!(
        response.body,
        [&[0x0a, 19, 0x08, 2, 0x12, 15][..], b"span id is zero"].concat()
    );
}

#[tokio::test]
async fn malformed_calls_are_refused() {
    let server = open("").await;
    for (headers, body, code) in [
        (&[][..], Bytes::new(), "3"),
        (&[][..], Bytes::from_static(&[0, 0, 0, 0]), "3"),
        (&[][..], Bytes::from_static(&[0, 0, 0, 0, 9, 1]), "3"),
        (&[][..], Bytes::from_static(&[7, 0, 0, 0, 0]), "3"),
        (&[][..], [framed(false, b"a"), framed(false, b"b")].concat().into(), "3"),
        (&[("grpc-encoding", "br")][..], framed(true, b"a"), "12"),
        // Flagged as compressed without a declared compression: INTERNAL, as gRPC prescribes.
        (&[][..], framed(true, b"a"), "13"),
        (&[("grpc-encoding", "identity")][..], framed(true, b"a"), "13"),
        (&[("grpc-encoding", "gzip")][..], framed(true, b"not gzip"), "3"),
        (
            &[("content-type", "application/grpc+json")][..],
            framed(false, b"a"),
            "12",
        ),
    ] {
        let response = server.call(headers, body).await;
        assert_eq!(response.code, code, "{headers:?} {response:?}");
        assert!(!response.message.is_empty());
        assert_eq!(response.status, 200, "{headers:?}");
    }
    let response = server.call(&[("grpc-encoding", "br")], framed(true, b"a")).await;
    assert_eq!(
        response.headers["grpc-accept-encoding"],
        "identity,gzip,zstd,deflate,snappy"
    );
    let other = "/opentelemetry.proto.collector.logs.v1.LogsService/Export";
    assert_eq!(grpc_call(server.grpc, other, &[], framed(false, b"")).await.code, "12");
    assert!(server.taken().is_empty());
    assert_eq!(server.receiver.in_flight_bytes(), 0);
}

#[tokio::test]
async fn request_sizes_around_the_limits() {
    let server = open("listen: {request_wire_bytes_max: 32KiB, request_bytes_max: 64KiB}").await;
    for (length, code) in [(32_762, "0"), (32_763, "0"), (32_764, "8")] {
        let response = server.call(&[], framed(false, &noise(length))).await;
        assert_eq!(response.code, code, "{length}");
        assert!(
            !response.headers.contains_key("grpc-status-details-bin"),
            "a retry cannot succeed"
        );
    }
    for encoding in ["gzip", "zstd", "snappy", "deflate"] {
        for (length, code) in [(65_535, "0"), (65_536, "0"), (65_537, "8")] {
            let body = framed(true, &compressed(encoding, &vec![b'a'; length]));
            assert_eq!(
                server.call(&[("grpc-encoding", encoding)], body).await.code,
                code,
                "{encoding} {length}"
            );
        }
    }
}

#[tokio::test]
async fn the_tenant_comes_from_the_metadata() {
    let server = open("tenancy: {multitenancy_enabled: true, tenants_auto_max: 1}").await;
    for (tenant, code) in [("a", "0"), ("", "16"), ("a/b", "16"), ("b", "7"), ("a", "0")] {
        assert_eq!(
            server
                .call(&[("x-scope-orgid", tenant)], framed(false, b"x"))
                .await
                .code,
            code,
            "{tenant}"
        );
    }
    let response = server.call(&[], framed(false, b"x")).await;
    assert_eq!((response.code.as_str(), response.message.as_str()), ("16", "no org id"));
    assert_eq!(server.taken().len(), 2);
}

#[tokio::test]
async fn throttling_carries_retry_info() {
    let server = open("").await;
    server.answer(Err(ApiError::throttled("slow down, 100% full", Duration::from_secs(5))));
    let response = server.call(&[], framed(false, b"x")).await;
    assert_eq!(
        (response.code.as_str(), response.message.as_str()),
        ("8", "slow down, 100%25 full")
    );
    // google.rpc.Status {8, text, [Any {RetryInfo {5 s}}]}, encoded by another program.
    assert_eq!(
        response.headers["grpc-status-details-bin"],
        "CAgSFHNsb3cgZG93biwgMTAwJSBmdWxsGjAKKHR5cGUuZ29vZ2xlYXBpcy5jb20vZ29vZ2xlLnJwYy5SZXRyeUluZm8SBAoCCAU"
    );
}

#[tokio::test]
async fn backend_errors_reach_the_client() {
    let server = open("").await;
    for (kind, code) in [
        (Kind::Rejected, "3"),
        (Kind::Unavailable, "14"),
        (Kind::TimedOut, "4"),
        (Kind::Forbidden, "7"),
        (Kind::Internal, "13"),
    ] {
        server.answer(Err(ApiError::new(kind, "why")));
        assert_eq!(server.call(&[], framed(false, b"x")).await.code, code);
    }
}
