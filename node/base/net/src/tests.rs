//! Tests the timeouts of one connection over an in-memory pipe, with tokio's paused clock.

use http_body_util::{BodyExt as _, Full};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::{Instant, sleep};

use settings::listen::ListenSettings;

use super::*;
use crate::client_identity::ClientCertificate;

const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection that answers everything with `ok`.
fn connected() -> DuplexStream {
    connected_as(Accepted::plain)
}

fn connected_as(accept: impl FnOnce(DuplexStream) -> Accepted<DuplexStream>) -> DuplexStream {
    connected_with(&ListenSettings::default(), accept)
}

fn connected_with(
    listen: &ListenSettings,
    accept: impl FnOnce(DuplexStream) -> Accepted<DuplexStream>,
) -> DuplexStream {
    let (client, server) = tokio::io::duplex(1 << 16);
    let limits = ConnectionLimits::new(listen, Metrics::new().refused_connections.clone());
    assert_eq!(limits.timeouts.header, HEADER_TIMEOUT);
    let service = |_: Request<LingeringBody>| async { Response::new(Full::new(Bytes::from_static(b"ok"))) };
    let http = builder(&limits);
    tokio::spawn(connection(
        http,
        accept(server),
        SocketAddr::from(([127, 0, 0, 1], 1)),
        limits.timeouts,
        service,
        CancellationToken::new(),
    ));
    client
}

/// Reads until the input ends with `end`.
async fn read_until(client: &mut DuplexStream, end: &[u8]) {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end) {
        assert_ne!(
            client.read_buf(&mut bytes).await.unwrap(),
            0,
            "{}",
            String::from_utf8_lossy(&bytes)
        );
    }
}

/// Sends `bytes` one at a time at intervals of `every`, then stays silent. Returns the seconds until the peer closes.
async fn send_slowly(client: DuplexStream, bytes: &[u8], every: Duration) -> u64 {
    let started = Instant::now();
    let (mut reading, mut writing) = tokio::io::split(client);
    let sending = async {
        for byte in bytes {
            if writing.write_all(&[*byte]).await.is_err() {
                break;
            }
            sleep(every).await;
        }
        std::future::pending::<()>().await
    };
    let mut rest = Vec::new();
    tokio::select! {
        _ = reading.read_to_end(&mut rest) => {}
        () = sending => {}
    }
    started.elapsed().as_secs()
}

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n";

#[tokio::test(start_paused = true)]
async fn every_http1_head_has_ten_seconds_from_its_first_byte() {
    let half = &REQUEST[..REQUEST.len() - 2];
    let mut client = connected();
    client.write_all(REQUEST).await.unwrap();
    read_until(&mut client, b"ok").await;
    // The connection is idle for longer than the header timeout, and then a head arrives in time.
    sleep(Duration::from_secs(60)).await;
    client.write_all(half).await.unwrap();
    sleep(Duration::from_secs(9)).await;
    client.write_all(b"\r\n").await.unwrap();
    read_until(&mut client, b"ok").await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(send_slowly(client, half, Duration::from_secs(1)).await, 10);
}

#[tokio::test(start_paused = true)]
async fn an_idle_http1_connection_is_closed_after_the_idle_timeout() {
    let mut client = connected();
    client.write_all(REQUEST).await.unwrap();
    read_until(&mut client, b"ok").await;
    assert_eq!(send_slowly(client, b"", Duration::ZERO).await, IDLE_TIMEOUT.as_secs());
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_http2_head_closes_the_connection() {
    // One request is served. The head of the next continues in CONTINUATION frames that trickle in.
    let get = [0x82, 0x86, 0x84, 0x01, 0x01, b'x'];
    let served = [&[0, 0, 6, 1, 5, 0, 0, 0, 1][..], &get].concat();
    let started = [&[0, 0, 6, 1, 1, 0, 0, 0, 3][..], &get].concat();
    let mut client = connected();
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    client.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
    client.write_all(&served).await.unwrap();
    read_until(&mut client, b"ok").await;
    sleep(Duration::from_secs(20)).await;
    client.write_all(&started).await.unwrap();
    let continuation = [0, 0, 0, 9, 0, 0, 0, 0, 3].repeat(4);
    assert_eq!(send_slowly(client, &continuation, Duration::from_secs(1)).await, 10);
}

fn connected_in_a_cluster() -> TokioIo<DuplexStream> {
    let listen = ListenSettings {
        peer: Some(SocketAddr::from(([127, 0, 0, 1], 7946))),
        ..ListenSettings::default()
    };
    TokioIo::new(connected_with(&listen, Accepted::plain))
}

fn get() -> Request<Full<Bytes>> {
    Request::get("http://x/").body(Full::default()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_old_http1_connection_ends_with_its_next_response() {
    let (mut client, driver) = hyper::client::conn::http1::handshake(connected_in_a_cluster())
        .await
        .unwrap();
    tokio::spawn(driver);
    // At 0, 22 and 62 seconds.
    for (pause, is_last) in [(0, false), (22, false), (40, true)] {
        sleep(Duration::from_secs(pause)).await;
        client.ready().await.unwrap();
        let response = client.send_request(get()).await.unwrap();
        assert_eq!(response.headers().contains_key(CONNECTION), is_last);
        response.into_body().collect().await.unwrap();
    }
    assert!(client.ready().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn an_old_http2_connection_ends_after_its_next_requests() {
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), connected_in_a_cluster());
    let (client, driver) = handshake.await.unwrap();
    tokio::spawn(driver);
    for pause in [0, 22, 40] {
        sleep(Duration::from_secs(pause)).await;
        assert!(!client.is_closed());
        let responses: Vec<_> = (0..8).map(|_| client.clone().send_request(get())).collect();
        for response in responses {
            let body = response.await.unwrap().into_body().collect().await.unwrap();
            assert_eq!(body.to_bytes(), "ok");
        }
    }
    sleep(Duration::from_secs(1)).await;
    assert!(client.is_closed());
}

/// A client with a certificate must reconnect after an hour, or when the trusted CAs change.
#[tokio::test(start_paused = true)]
async fn a_client_certificate_is_trusted_for_an_hour() {
    let certificate = rcgen::generate_simple_self_signed(vec!["gateway.example.com".to_owned()]).unwrap();
    for (change_after, expected) in [(None, 61), (Some(5), 6)] {
        let (authorities, changed) = tokio::sync::watch::channel(());
        let mut client = connected_as(|server| Accepted {
            certificate: ClientCertificate::read(certificate.cert.der()),
            authorities: Some(changed),
            ..Accepted::plain(server)
        });
        let mut requests = 0;
        while client.write_all(REQUEST).await.is_ok() && requests < 100 {
            requests += 1;
            read_until(&mut client, b"ok").await;
            if Some(requests) == change_after {
                authorities.send_replace(());
            }
            sleep(Duration::from_secs(60)).await;
        }
        assert!(
            (expected - 1..=expected).contains(&requests),
            "{requests} requests, one a minute"
        );
    }
}

/// An HTTP/2 client that receives GOAWAY, does not acknowledge the ping, and keeps sending requests.
#[tokio::test(start_paused = true)]
async fn a_client_with_a_certificate_that_ignores_shutdown_is_disconnected() {
    let certificate = rcgen::generate_simple_self_signed(vec!["gateway.example.com".to_owned()]).unwrap();
    let (_authorities, changed) = tokio::sync::watch::channel(());
    let mut client = connected_as(|server| Accepted {
        certificate: ClientCertificate::read(certificate.cert.der()),
        authorities: Some(changed),
        ..Accepted::plain(server)
    });
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    client.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
    let get = [0x82, 0x86, 0x84, 0x01, 0x01, b'x'];
    let (started, pause) = (Instant::now(), Duration::from_secs(20));
    for stream in (1_u32..).step_by(2) {
        let request = [&[0, 0, 6, 1, 5][..], &stream.to_be_bytes(), &get].concat();
        if client.write_all(&request).await.is_err() {
            break;
        }
        sleep(pause).await;
    }
    let (connected_for, limit) = (started.elapsed(), HEADER_TIMEOUT + CERTIFICATE_AGE + CLOSE_TIMEOUT);
    assert!((limit..=limit + pause).contains(&connected_for), "{connected_for:?}");
}

/// A client that is answered before its body was read may keep sending for a while.
#[tokio::test(start_paused = true)]
async fn lingering_close_is_bounded_by_silence_and_total_time() {
    let head = b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 1000000\r\n\r\n";
    for (pause, times, survives) in [(4, 1, true), (6, 1, false), (1, 29, true), (1, 32, false)] {
        let mut client = connected();
        client.write_all(head).await.unwrap();
        read_until(&mut client, b"ok").await;
        let mut is_open = true;
        for _ in 0..times {
            sleep(Duration::from_secs(pause)).await;
            is_open = client.write_all(b"x").await.is_ok();
        }
        assert_eq!(is_open, survives, "{times} times every {pause} s");
    }
}
