//! The HTTP and gRPC transport of all client ports: sockets, TLS, connection limits, request bodies, backpressure
//! ([`admission`]) and error responses. This file binds, accepts and drains connections.
//!
//! Owns [`Listener`] and [`serve`]. There is one accept loop per address, and all addresses share one connection limit.
//! Each connection is a task of the tracker that `serve` was given, so it is always awaited.
//!
//! Invariants:
//! - a connection is closed if its first request head has not arrived within the header timeout (slowloris, half-open
//!   peers, port scanners), or if a later head takes longer than that from its first byte ([`heads`]);
//! - an idle HTTP/1 connection is kept for [`IDLE_TIMEOUT`], an idle HTTP/2 connection as long as it answers pings;
//! - an error response reaches a client that is still sending, and does not break the next request ([`lingering`]);
//! - on a TLS port, plaintext is detected by the first byte, and served or refused ([`tls`]);
//! - a request in plain text is counted, and its host name checked, before any service sees it ([`plaintext`]);
//! - a client that presented a certificate must reconnect after [`CERTIFICATE_AGE`] and when the trusted CAs change, so
//!   that an expired or distrusted certificate stops working;
//! - a connection past its maximum age ends with its next request, never while it is idle, when the client might just be
//!   sending one: HTTP/1 says `Connection: close` in the response, HTTP/2 sends GOAWAY and serves the requests in flight;
//! - HTTP/2 resets are capped, so that a flood of opened and reset streams (CVE-2023-44487) closes the connection;
//! - on shutdown no new connection is accepted, requests in flight complete, and idle connections close.

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

pub mod admission;
mod bind;
pub mod body;
pub mod certificates;
pub mod client_identity;
mod connection_limits;
pub mod grpc;
mod heads;
mod lingering;
mod long_query;
pub mod otlp_response;
pub mod plaintext;
pub mod rpc_status;
pub mod small_body;
pub mod tls;

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONNECTION, CONTENT_TYPE};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use http_body::Body;
use http_body_util::{Either as EitherBody, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use bind::{bind, bind_udp};
use connection_limits::Timeouts;
pub use connection_limits::{ConnectionLimits, RESERVED_CONNECTIONS};
use heads::{HeaderTimeoutSocket, Requests, ResponseBody, too_large};
pub use lingering::LingeringBody;
use lingering::{UnreadBody, drain_body};
pub use long_query::LongQuery;
use plaintext::PlaintextGate;
use tls::{Accepted, ClientTls};

use crate::client_identity::Client;
use telemetry::metrics::{Metrics, RequestLabels};

/// How long an HTTP/1 connection may be idle between requests. Longer than the one-minute idle timeout of load
/// balancers, so that the server does not close a connection while a request is in transit.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// How long a client certificate is trusted after the handshake that verified it.
const CERTIFICATE_AGE: Duration = Duration::from_secs(3_600);
/// How long a client with a certificate may take to close after a graceful shutdown; longer than any request.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(600);
/// An HTTP/2 peer is pinged after this much silence, and disconnected if it does not respond in time.
const PING_AFTER: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of headers in an HTTP/1 request. The request line has the limits of [`long_query`].
const HEADERS_MAX: usize = 128;
/// The buffer that an HTTP/1 head must fit in. It is hyper's default, set here because the refusal names it.
const HTTP1_BUFFER_BYTES: usize = 408 << 10;
/// Maximum header size of an HTTP/2 request, as RFC 9113 (6.5.2) counts it: names, values, and 32 bytes per field.
const HEADER_BYTES_MAX: usize = 64 << 10;
/// The header limit given to h2. Beyond it h2 sends a bare 431; up to it the response gives a reason.
const HEADER_BYTES_READ_MAX: u32 = 2 * HEADER_BYTES_MAX as u32;
/// HTTP/2 receive windows: a batch of 300 spans fits in a stream's window, and eight batches in a connection's.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 8 << 20;
/// Larger than h2's 16 KiB so that a batch arrives in one or few frames, which saves copying them together.
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// Streams that a client may reset before they are accepted.
const RESETS_MAX: usize = 64;
/// After `accept` has failed for lack of file descriptors it fails again at once, so wait for connections to close.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A bound socket and its actual address. Clones share the socket, and the port stays open while any clone exists.
#[derive(Debug, Clone)]
pub struct Listener {
    socket: Arc<TcpListener>,
    address: SocketAddr,
    /// `None`: plaintext only.
    tls: Option<Arc<ClientTls>>,
    gate: Option<PlaintextGate>,
}

impl Listener {
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = bind(address).await?;
        let address = socket.local_addr()?;
        Ok(Self {
            socket: Arc::new(socket),
            address,
            tls: None,
            gate: None,
        })
    }

    pub fn with_tls(self, tls: Option<Arc<ClientTls>>) -> Self {
        Self { tls, ..self }
    }

    pub fn with_gate(self, gate: PlaintextGate) -> Self {
        Self {
            gate: Some(gate),
            ..self
        }
    }

    /// The address with the port that was actually bound.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Accepts connections until `stop` is cancelled. Every port serves HTTP/1.1 and HTTP/2 with prior knowledge, detected
/// by the first bytes, so a client on the wrong port gets a response in its own protocol. Open connections continue as
/// tasks of `tasks` until their requests are served.
pub async fn serve<S, F, B>(
    listener: Listener,
    limits: ConnectionLimits,
    service: S,
    stop: CancellationToken,
    tasks: TaskTracker,
) where
    S: Fn(Request<LingeringBody>) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let http = builder(&limits);
    loop {
        let (stream, peer) = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            accepted = listener.socket.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(address = %listener.address, %error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            },
        };
        let Some(slot) = limits.admit() else {
            continue;
        };
        // Acks are small and latency-sensitive.
        let _ = stream.set_nodelay(true);
        let (http, tls, service) = (http.clone(), listener.tls.clone(), service.clone());
        let (gate, timeouts, stop) = (listener.gate.clone(), limits.timeouts, stop.clone());
        tasks.spawn(async move {
            let accepted = match tls {
                None => Some(Accepted::plain(Either::Left(stream))),
                Some(tls) => {
                    let accepted = stop.run_until_cancelled(tls.accept(stream, timeouts.header)).await;
                    accepted.and_then(Result::ok)
                }
            };
            if let Some(mut accepted) = accepted {
                accepted.gate = gate.filter(|_| matches!(accepted.socket, Either::Left(_)));
                connection(http, accepted, peer, timeouts, service, stop).await;
            }
            drop(slot);
        });
    }
}

/// Serves one connection. A client's errors end it and are not logged.
async fn connection<I, S, F, B>(
    http: auto::Builder<TokioExecutor>,
    accepted: Accepted<I>,
    peer: SocketAddr,
    timeouts: Timeouts,
    service: S,
    stop: CancellationToken,
) where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    S: Fn(Request<LingeringBody>) -> F,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let Accepted {
        socket,
        is_refused,
        gate,
        certificate,
        mut authorities,
    } = accepted;
    let certificate_age = certificate.is_some().then_some(CERTIFICATE_AGE);
    let requests = Arc::new(Requests::of(Client {
        peer: Some(peer),
        certificate,
    }));
    // The jitter keeps clients that connected together from reconnecting together.
    let jittered = |age: Duration| Instant::now() + age.mul_f64(rand::random_range(0.75..1.25));
    let (expires, goes_away) = (timeouts.age_max.map(jittered), Notify::new());
    let service = service_fn(|mut request: Request<Incoming>| {
        let open = requests.begin();
        let excess = std::mem::take(&mut *requests.excess.lock());
        let at_gate = match &gate {
            Some(gate) => gate.pass(&request, is_refused),
            None => is_refused.then(|| plaintext::refusal(&request, &tls::plaintext_error(&request))),
        };
        let refused = at_gate
            .or_else(|| too_large(&request))
            .or_else(|| long_query::restore(&mut request, &excess));
        let is_http2 = request.version() == Version::HTTP_2;
        let mut is_last = expires.is_some_and(|expires| Instant::now() >= expires);
        if is_last && is_http2 {
            goes_away.notify_one();
        }
        let unread = UnreadBody::default();
        let request = request.map(|body| LingeringBody::new(body, Arc::clone(&requests), Arc::clone(&unread)));
        let response = refused.is_none().then(|| service(request));
        let requests = Arc::clone(&requests);
        async move {
            let mut response = match response {
                Some(response) => response.await.map(EitherBody::Left),
                None => refused
                    .unwrap_or_default()
                    .map(|text| EitherBody::Right(Full::from(text))),
            };
            let rest = unread.lock().take();
            if let Some(rest) = rest {
                if drain_body(rest, is_http2).await {
                    requests.leave_unread(false);
                } else {
                    is_last = true;
                }
            }
            if is_last && !is_http2 {
                response
                    .headers_mut()
                    .insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| ResponseBody { body, _request: open }))
        }
    });
    let stream = HeaderTimeoutSocket::new(socket, Arc::clone(&requests), timeouts.header);
    let mut served = pin!(http.serve_connection(TokioIo::new(stream), service));
    let is_silent_or_stale = async {
        tokio::time::sleep(timeouts.header).await;
        if requests.heads() == 0 {
            return true;
        }
        match (certificate_age, &mut authorities) {
            (Some(age), Some(authorities)) => drop(tokio::time::timeout(age, authorities.changed()).await),
            _ => std::future::pending().await,
        }
        false
    };
    tokio::select! {
        _ = served.as_mut() => return,
        is_silent = is_silent_or_stale => if is_silent { return },
        () = stop.cancelled() => {}
        () = goes_away.notified() => {}
    }
    served.as_mut().graceful_shutdown();
    match certificate_age {
        // An HTTP/2 client may start requests until it acknowledges the ping that follows GOAWAY.
        Some(_) => drop(tokio::time::timeout(CLOSE_TIMEOUT, served).await),
        None => drop(served.await),
    }
}

fn builder(limits: &ConnectionLimits) -> auto::Builder<TokioExecutor> {
    let mut http = auto::Builder::new(TokioExecutor::new());
    http.http1()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(HTTP1_BUFFER_BYTES)
        .max_headers(HEADERS_MAX);
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams_max)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(RESETS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_header_list_size(HEADER_BYTES_READ_MAX)
        .keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_TIMEOUT);
    http
}

/// A response with a body of this content type.
pub fn response<B: From<Bytes>>(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<B> {
    let mut response = Response::new(B::from(body.into()));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub fn text_response<B: From<Bytes>>(status: StatusCode, text: impl Into<Bytes>) -> Response<B> {
    response(status, "text/plain; charset=utf-8", text)
}

/// Records the duration of a request. A gRPC response is labelled as such, with the status in its headers or else 0.
pub fn observe_request<B>(
    metrics: &Metrics,
    route: &'static str,
    method: &'static str,
    response: &Response<B>,
    started: std::time::Instant,
) {
    let (method, status_code) = match grpc::is_call(response.headers()) {
        true => ("gRPC", grpc_status(response.headers()).unwrap_or(0)),
        false => (method, response.status().as_u16()),
    };
    let labels = RequestLabels {
        route,
        method,
        status_code,
    };
    let histogram = metrics.request_duration.get_or_create(&labels);
    histogram.observe(started.elapsed().as_secs_f64());
}

/// Records the duration of a streaming gRPC call, if these headers or trailers end it.
pub fn observe_call(metrics: &Metrics, route: &'static str, headers: &http::HeaderMap, started: std::time::Instant) {
    let Some(status_code) = grpc_status(headers) else {
        return;
    };
    let labels = RequestLabels {
        route,
        method: "gRPC",
        status_code,
    };
    let histogram = metrics.request_duration.get_or_create(&labels);
    histogram.observe(started.elapsed().as_secs_f64());
}

fn grpc_status(headers: &http::HeaderMap) -> Option<u16> {
    headers.get("grpc-status")?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests;
