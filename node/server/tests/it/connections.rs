//! Tests connection handling: slow and misbehaving clients, connection and stream limits, and graceful shutdown.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::test_server::{TestServer, framed, open};

/// Reads until the peer closes; returns the text and how long it took.
async fn read_to_end(stream: &mut TcpStream) -> (String, Duration) {
    let started = Instant::now();
    let mut text = Vec::new();
    let read = stream.read_to_end(&mut text);
    // A reset counts as a close.
    let _ = tokio::time::timeout(Duration::from_secs(20), read)
        .await
        .expect("the peer closes");
    (String::from_utf8_lossy(&text).into_owned(), started.elapsed())
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_connection_without_a_complete_head_is_closed() {
    let server = open("listen: {header_timeout: 200ms}").await;
    for address in [server.http, server.grpc] {
        for sent_text in [
            "",
            "P",
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\nx-slow: ",
        ] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(sent_text.as_bytes()).await.unwrap();
            let (_, took) = read_to_end(&mut stream).await;
            assert!(took < Duration::from_secs(5), "{sent_text:?} took {took:?}");
        }
    }
    until("the connection slots are released", || server.limits.open() == 0).await;
}

#[tokio::test]
async fn a_slow_body_times_out() {
    let server = open("listen: {body_rate_grace: 200ms}").await;
    let mut stream = TcpStream::connect(server.http).await.unwrap();
    let head = "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-protobuf\r\ncontent-length: 100\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(b"ab").await.unwrap();
    let (response, _) = read_to_end(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
    assert_eq!(server.receiver.in_flight_bytes(), 0);
    assert!(server.taken().is_empty());
}

/// A client that reads only after sending its whole body, as Python's does, still gets the response.
#[tokio::test]
async fn a_refusal_reaches_a_client_that_is_still_sending() {
    let server = open("{listen: {request_wire_bytes_max: 1MiB}, tenancy: {multitenancy_enabled: true}}").await;
    for (content_type, tenant, status) in [
        ("application/x-protobuf", "a", "413"),
        ("text/plain", "a", "415"),
        ("application/x-protobuf", "", "401"),
    ] {
        let mut stream = TcpStream::connect(server.http).await.unwrap();
        let head = format!(
            "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\ncontent-type: {content_type}\r\nx-scope-orgid: {tenant}\r\n\
             content-length: {}\r\n\r\n",
            20 << 20
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        for _ in 0..20 {
            stream.write_all(&[0; 1 << 20]).await.expect(status);
        }
        let (response, _) = read_to_end(&mut stream).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{status}: {response}"
        );
        assert!(response.contains("\r\nconnection: close\r\n"), "{response}");
    }
    until("the connection slots are released", || server.limits.open() == 0).await;
}

/// Proxies send requests of several clients over one connection.
#[tokio::test]
async fn a_refusal_does_not_break_the_next_request_of_the_connection() {
    let server = open("").await;
    let head = |content_type: &str, length: usize| {
        format!(
            "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\ncontent-type: {content_type}\r\ncontent-length: {length}\r\n\r\n"
        )
    };
    let mut stream = TcpStream::connect(server.http).await.unwrap();
    stream.write_all(head("text/plain", 60_000).as_bytes()).await.unwrap();
    for part in 0..6 {
        if part == 3 {
            // The rest of the body has not arrived when the request is refused.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        stream.write_all(&[0; 10_000]).await.unwrap();
    }
    let good = head("application/x-protobuf", 0).replace("host: localhost", "host: localhost\r\nconnection: close");
    stream.write_all(good.as_bytes()).await.unwrap();
    let (responses, _) = read_to_end(&mut stream).await;
    assert!(
        responses.starts_with("HTTP/1.1 415 ") && responses.contains("HTTP/1.1 200 "),
        "{responses}"
    );
}

/// Some HTTP/2 clients treat a stream that ends before they have sent everything as a failure, and show no response.
#[tokio::test]
async fn a_normal_http2_batch_is_drained_before_the_refusal() {
    let server = open("").await;
    let client = reqwest::Client::builder().http2_prior_knowledge().no_proxy();
    let (sent, body) = (Arc::new(AtomicUsize::new(0)), vec![0; 64 << 10]);
    let counted = Arc::clone(&sent);
    let parts = futures::stream::iter(0..48).map(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        Ok::<_, std::convert::Infallible>(body.clone())
    });
    let request = client
        .build()
        .unwrap()
        .post(format!("http://{}/v1/traces", server.http));
    let request = request
        .header("content-type", "text/plain")
        .body(reqwest::Body::wrap_stream(parts));
    assert_eq!(request.send().await.unwrap().status(), 415);
    assert_eq!(sent.load(Ordering::Relaxed), 48);
}

#[tokio::test]
async fn a_body_cut_short_has_no_effect() {
    let server = open("").await;
    let mut stream = TcpStream::connect(server.http).await.unwrap();
    let head = "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-protobuf\r\ncontent-length: 100\r\n\r\nab";
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
    read_to_end(&mut stream).await;
    until("the in-flight budget is released", || {
        server.receiver.in_flight_bytes() == 0
    })
    .await;
    assert!(server.taken().is_empty());
}

#[tokio::test]
async fn connections_at_the_limit_and_one_beyond_it() {
    let server = open("listen: {connections_max: 3}").await;
    let mut held = Vec::new();
    for _ in 0..2 {
        held.push(TcpStream::connect(server.http).await.unwrap());
    }
    held.push(TcpStream::connect(server.grpc).await.unwrap());
    until("three connections are open", || server.limits.open() == 3).await;
    let mut beyond = TcpStream::connect(server.http).await.unwrap();
    read_to_end(&mut beyond).await;
    assert_eq!(server.metrics.refused_connections.get(), 1);
    held.pop();
    until("one slot is released", || server.limits.open() == 2).await;
    assert_eq!(
        server
            .post(&[("content-type", "application/x-protobuf")], "x")
            .await
            .status(),
        200
    );
}

#[tokio::test]
async fn heads_that_are_too_large_are_refused() {
    let server = open("").await;
    // With the four fixed headers of the request, these are 127, 128 and 129 headers.
    for (count, status) in [(123, "200"), (124, "200"), (125, "431"), (1_000, "431")] {
        let mut stream = TcpStream::connect(server.http).await.unwrap();
        let headers: String = (0..count).map(|number| format!("x-{number}: y\r\n")).collect();
        let head = format!(
            "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-type: application/x-protobuf\r\n\
             content-length: 1\r\n{headers}\r\nx"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let (response, _) = read_to_end(&mut stream).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{count}: {response}"
        );
        assert_eq!(
            response.ends_with("more than 128 headers, or more than 408 KiB"),
            status == "431",
            "{response}"
        );
    }
}

#[tokio::test]
async fn oversized_http2_heads_are_refused() {
    let server = open("").await;
    let client = reqwest::Client::builder().http2_prior_knowledge().build().unwrap();
    // The last size exceeds even the limit for reading a head.
    for (kib, status, text) in [
        (60, 200, "echo"),
        (70, 431, "the head of the request is too large: more than 65536 bytes"),
        (200, 431, ""),
    ] {
        let pad = "y".repeat(kib << 10);
        let request = client
            .get(format!("http://{}/api/echo", server.api))
            .header("x-pad", pad);
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), status, "{kib} KiB");
        assert_eq!(response.text().await.unwrap().trim_end(), text, "{kib} KiB");
    }
    let path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
    for (kib, code) in [(60, "0"), (70, "8")] {
        let pad = "y".repeat(kib << 10);
        let response = crate::test_server::grpc_call(server.grpc, path, &[("x-pad", &pad)], framed(false, b"x")).await;
        assert_eq!(
            (response.status, response.code.as_str()),
            (200, code),
            "{kib} KiB: {}",
            response.message
        );
    }
    assert_eq!(server.taken().len(), 1);
}

/// Starts a call that blocks in the fake store. Returns the gate that releases it, and its gRPC code.
async fn start_blocked_call(server: &TestServer) -> (Arc<Notify>, impl Future<Output = String> + use<>) {
    let gate = Arc::new(Notify::new());
    *server.recorder.gate.lock() = Some(gate.clone());
    let grpc = server.grpc;
    let path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
    let call = tokio::spawn(async move {
        crate::test_server::grpc_call(grpc, path, &[], framed(false, b"x"))
            .await
            .code
    });
    until("the call has reached the store", || !server.taken().is_empty()).await;
    (gate, async move { call.await.unwrap() })
}

#[tokio::test]
async fn shutdown_completes_requests_and_refuses_new_connections() {
    let server = open("").await;
    let mut idle = TcpStream::connect(server.http).await.unwrap();
    let (gate, call) = start_blocked_call(&server).await;
    server.stop.cancel();
    server.tasks.close();
    read_to_end(&mut idle).await;
    until("the listener is closed", || {
        std::net::TcpStream::connect(server.http).is_err()
    })
    .await;
    gate.notify_one();
    assert_eq!(call.await, "0");
    tokio::time::timeout(Duration::from_secs(10), server.tasks.wait())
        .await
        .expect("all connections end");
}

#[tokio::test]
async fn a_client_that_disconnects_releases_its_in_flight_bytes() {
    let server = open("").await;
    let (_gate, call) = start_blocked_call(&server).await;
    assert_eq!(server.receiver.in_flight_bytes(), 6);
    let task = tokio::spawn(call);
    task.abort();
    let _ = task.await;
    // The first call keeps running in its own task until the runtime stops, so a second client does the disconnecting.
    let mut sender = TcpStream::connect(server.http).await.unwrap();
    let head = "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-protobuf\r\ncontent-length: 3\r\n\r\nabc";
    sender.write_all(head.as_bytes()).await.unwrap();
    until("the second request has reached the store", || {
        server.receiver.in_flight_bytes() == 9
    })
    .await;
    drop(sender);
    until("the second request's bytes are released", || {
        server.receiver.in_flight_bytes() == 6
    })
    .await;
}

/// Handwritten HTTP/2 frames, because a conforming library cannot play a misbehaving client.
mod h2 {
    pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    pub(super) const DATA: u8 = 0;
    pub(super) const HEADERS: u8 = 1;
    pub(super) const END_STREAM: u8 = 1;
    pub(super) const RST_STREAM: u8 = 3;
    pub(super) const SETTINGS: u8 = 4;
    pub(super) const PING: u8 = 6;
    pub(super) const GOAWAY: u8 = 7;
    pub(super) const REFUSED_STREAM: u8 = 7;
    pub(super) const ENHANCE_YOUR_CALM: u8 = 11;

    pub(super) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    }

    /// The HEADERS frame of a call whose body has not been sent.
    pub(super) fn call(stream: u32) -> Vec<u8> {
        let path = b"/opentelemetry.proto.collector.trace.v1.TraceService/Export";
        // POST and http from the static table; then :path, :authority and content-type as literals without indexing.
        let mut block = vec![0x83, 0x86, 0x04, path.len() as u8];
        block.extend_from_slice(path);
        block.extend_from_slice(b"\x01\x01x");
        block.extend_from_slice(b"\x0f\x10\x10application/grpc");
        frame(HEADERS, 0x4, stream, &block)
    }

    /// Removes the complete frames from the front of `bytes` and returns their kind, flags, stream and payload.
    pub(super) fn take(bytes: &mut Vec<u8>) -> Vec<(u8, u8, u32, Vec<u8>)> {
        let mut frames = Vec::new();
        while bytes.len() >= 9 {
            let length = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]) as usize;
            if bytes.len() < 9 + length {
                break;
            }
            let stream = u32::from_be_bytes([bytes[5], bytes[6], bytes[7], bytes[8]]);
            frames.push((bytes[3], bytes[4], stream, bytes[9..9 + length].to_vec()));
            bytes.drain(..9 + length);
        }
        frames
    }
}

/// Opens an HTTP/2 connection. Also returns the server's SETTINGS_MAX_CONCURRENT_STREAMS (number 3).
async fn connect_http2(address: std::net::SocketAddr) -> (TcpStream, Option<u32>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(h2::PREFACE).await.unwrap();
    stream.write_all(&h2::frame(h2::SETTINGS, 0, 0, &[])).await.unwrap();
    let settings = until_frame(&mut stream, |kind, flags, _, _| kind == h2::SETTINGS && flags == 0).await;
    let settings = settings.unwrap();
    let streams = settings.chunks(6).find(|setting| setting[..2] == [0, 3]);
    let streams = streams.map(|setting| u32::from_be_bytes(setting[2..].try_into().unwrap()));
    stream.write_all(&h2::frame(h2::SETTINGS, 1, 0, &[])).await.unwrap();
    (stream, streams)
}

/// Reads frames until one matches, and returns its payload; `None` if the peer closed first.
async fn until_frame(stream: &mut TcpStream, mut wanted: impl FnMut(u8, u8, u32, &[u8]) -> bool) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        for (kind, flags, number, payload) in h2::take(&mut bytes) {
            if wanted(kind, flags, number, &payload) {
                return Some(payload);
            }
        }
        let read = tokio::time::timeout(Duration::from_secs(20), stream.read_buf(&mut bytes));
        match read.await.expect("the peer sends a frame or closes") {
            Ok(0) | Err(_) => return None,
            Ok(_) => {}
        }
    }
}

#[tokio::test]
async fn streams_at_the_limit_and_one_beyond_it() {
    let server = open("listen: {http2_streams_max: 3}").await;
    for address in [server.grpc, server.http] {
        let (mut stream, streams_max) = connect_http2(address).await;
        assert_eq!(streams_max, Some(3));
        for number in [1, 3, 5, 7] {
            stream.write_all(&h2::call(number)).await.unwrap();
        }
        let mut refused = 0;
        let reset = until_frame(&mut stream, |kind, _, number, _| {
            refused = number;
            kind == h2::RST_STREAM
        })
        .await;
        assert_eq!((refused, reset), (7, Some(vec![0, 0, 0, h2::REFUSED_STREAM])));
    }
    assert!(server.taken().is_empty());
}

/// The response ends first, and then the stream is reset with NO_ERROR, because only the call's size was wrong.
#[tokio::test]
async fn a_refusal_over_http2_is_followed_by_a_reset_without_error() {
    let server = open("listen: {request_wire_bytes_max: 1KiB}").await;
    let (mut stream, _) = connect_http2(server.grpc).await;
    stream.write_all(&h2::call(1)).await.unwrap();
    stream.write_all(&h2::frame(h2::DATA, 0, 1, &[0; 2048])).await.unwrap();
    let mut is_answered = false;
    let reset = until_frame(&mut stream, |kind, flags, _, _| {
        is_answered |= kind == h2::HEADERS && flags & h2::END_STREAM != 0;
        kind == h2::RST_STREAM
    });
    assert_eq!(reset.await, Some(vec![0; 4]));
    assert!(is_answered);
    // The connection stays usable.
    stream.write_all(&h2::frame(h2::PING, 0, 0, b"you well")).await.unwrap();
    let pong = until_frame(&mut stream, |kind, flags, _, _| kind == h2::PING && flags == 1);
    assert_eq!(pong.await.as_deref(), Some(&b"you well"[..]));
}

#[tokio::test]
async fn the_default_stream_limit_is_128() {
    let server = open("").await;
    for (streams, refused) in [(127, 0), (128, 0), (129, 1)] {
        let (mut stream, streams_max) = connect_http2(server.grpc).await;
        assert_eq!(streams_max, Some(128));
        for number in 0..streams {
            stream.write_all(&h2::call(2 * number + 1)).await.unwrap();
        }
        stream.write_all(&h2::frame(h2::PING, 0, 0, b"you well")).await.unwrap();
        let mut reset = Vec::new();
        until_frame(&mut stream, |kind, flags, number, _| {
            if kind == h2::RST_STREAM {
                reset.push(number);
            }
            kind == h2::PING && flags == 1
        })
        .await
        .expect("the connection stays open");
        // Only the last stream is refused.
        assert_eq!(reset, vec![2 * 128 + 1; refused], "{streams}");
    }
}

#[tokio::test]
async fn a_flood_of_streams_that_are_reset_closes_the_connection() {
    let server = open("").await;
    for (streams, survives) in [(20, true), (20_000, false)] {
        let (mut stream, _) = connect_http2(server.grpc).await;
        let mut flood = Vec::new();
        for number in 0..streams {
            let number = 2 * number + 1;
            flood.extend(h2::call(number));
            flood.extend(h2::frame(h2::RST_STREAM, 0, number, &[0, 0, 0, 8]));
        }
        flood.extend(h2::frame(h2::PING, 0, 0, b"you well"));
        // The server may close before it has read everything.
        let _ = stream.write_all(&flood).await;
        let response = until_frame(&mut stream, |kind, flags, _, _| {
            kind == h2::GOAWAY || (kind == h2::PING && flags == 1)
        });
        let response = response.await;
        if survives {
            assert_eq!(response.as_deref(), Some(&b"you well"[..]));
        } else if let Some(goaway) = response {
            // A TCP reset may overtake the GOAWAY.
            assert_eq!(goaway[4..8], [0, 0, 0, h2::ENHANCE_YOUR_CALM]);
        }
    }
    until("the flood is over", || server.limits.open() <= 1).await;
    assert_eq!(server.receiver.in_flight_bytes(), 0);
    assert_eq!(server.call(&[], framed(false, b"x")).await.code, "0");
}
