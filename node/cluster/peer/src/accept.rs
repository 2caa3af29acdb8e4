//! The listener for peers: accepts, authenticates and serves connections.
//!
//! | task | owns | starts | ends |
//! |---|---|---|---|
//! | accept loop | the listener | [`PeerListener::serve`] | stop token |
//! | one per connection | its socket | accept | peer closes; after stop, when its calls have ended |
//!
//! Invariants: nothing beyond the hello is read from a connection until its certificate, cluster and node id are
//! verified; a refused connection is closed at once and logged; no request is read from a scanner ([`super::scanners`]).

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Groups, PeerError, PeerMessage};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, Stream, StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use http::Response;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use self_tracing::Span;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Code, Request, Status};

use super::codec::{Envelope, EnvelopeCodec, PartLimit, Raw};
use super::frames;
use super::hello::{self, ConnectionKind, Hello, HelloError};
use super::multiplex::{self, Mode};
use super::scanners::{self, ScannerLink};
use super::stream_network::StreamListener;
use super::{
    APPEND_BYTES_MAX, ASK, ASK_BYTES_MAX, CALL, CALLEE_PING_AFTER, CONNECTION_WINDOW, Duplex, FRAME_BYTES_MAX,
    PING_TIMEOUT, PeerTransport, SNAPSHOT_BYTES_MAX, STREAM_WINDOW, Security,
};
use net::certificates::TlsError;

/// Four connections from each of a thousand nodes and one for each of a thousand groups, doubled to allow for reconnects.
const CONNECTIONS_MAX: usize = 10_000;
/// Concurrent calls per connection: every group of a node may have a stream open, in addition to other requests.
const STREAMS_MAX: u32 = 4_096;
/// Limit on calls that their callers cancelled before this node accepted them. A node that stalls for just under the
/// keep-alive timeout finds all calls that its peers made meanwhile, and must not lose the connection over them. Sized
/// for a thousand groups with two cancelled heartbeats a second for ten seconds, times three. Their memory is bounded
/// by the flow-control window and by [`HEADERS_BYTES_MAX`].
const PENDING_RESETS_MAX: usize = 65_536;
/// Header limit per call. Peers send only a path, `traceparent` and gRPC's required headers.
const HEADERS_BYTES_MAX: u32 = 4 << 10;
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long a connection outlives a stop, for the calls in flight, and its last frame: closing it with unread requests
/// resets it, which can discard that frame.
const LINGER: Duration = Duration::from_secs(1);

/// Handles all peer requests other than Raft messages.
pub trait RequestHandler: Send + Sync + 'static {
    /// Handles a request from `caller`. Request and response are encoded as in [`super::request`].
    ///
    /// Errors: a status that the caller's transport turns into a refusal.
    fn answer(&self, caller: Arc<Hello>, request: Bytes) -> BoxFuture<'static, Result<Bytes, Status>>;

    /// The DNS name of scanners' certificates; `None` while this node takes no scanners.
    fn scanner_name(&self) -> Option<String> {
        None
    }

    /// Uses a scanner that has connected. The connection is closed when the future ends, and the future is dropped when the
    /// connection ends.
    fn use_scanner(&self, _link: ScannerLink) -> BoxFuture<'static, ()> {
        std::future::ready(()).boxed()
    }
}

/// The server side of the peer protocol, on one port.
#[derive(Clone)]
pub struct PeerListener {
    transport: PeerTransport,
    groups: Groups,
    handler: Arc<dyn RequestHandler>,
}

impl std::fmt::Debug for PeerListener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerListener")
            .field("transport", &self.transport)
            .finish_non_exhaustive()
    }
}

/// Why a connection was refused.
#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Hello(#[from] HelloError),
    #[error("the handshake timed out")]
    TimedOut,
}

impl PeerListener {
    pub fn new(transport: PeerTransport, groups: Groups, handler: Arc<dyn RequestHandler>) -> Self {
        Self {
            transport,
            groups,
            handler,
        }
    }

    /// Accepts connections until `stop` is cancelled, and spawns a task on `tasks` for each.
    #[boxed::future]
    pub async fn serve(self, mut listener: Box<dyn StreamListener>, stop: CancellationToken, tasks: TaskTracker) {
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let (socket, from) = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                accepted = listener.accept() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a peer's connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                        continue;
                    }
                },
            };
            let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else {
                tracing::warn!("too many connections of peers; one was closed");
                continue;
            };
            let (this, stop) = (self.clone(), stop.clone());
            tasks.spawn(async move {
                this.connection(socket, from, stop).await;
                drop(slot);
            });
        }
    }

    async fn connection(self, socket: Box<dyn Duplex>, from: Option<SocketAddr>, stop: CancellationToken) {
        let limit = self.transport.inner.connect_timeout;
        let handshake = tokio::time::timeout(limit, self.handshake(socket)).await;
        let (stream, caller) = match handshake.unwrap_or(Err(HandshakeError::TimedOut)) {
            Ok(accepted) => accepted,
            Err(HandshakeError::Hello(HelloError::Io(_))) => return,
            Err(error) => {
                tracing::warn!(?from, reason = %error, "refused a peer connection");
                return;
            }
        };
        if caller.kind == ConnectionKind::Scanner {
            let using = scanners::use_connection(stream, caller.from.0, |link| self.handler.use_scanner(link));
            stop.run_until_cancelled(using).await;
            return;
        }
        self.transport.address_book().observe(caller.from, &caller.address);
        let caller = Arc::new(caller);
        if caller.kind == ConnectionKind::Data {
            return self.serve_grpc(caller, stream, stop).await;
        }
        let stopped = async {
            stop.cancelled().await;
            tokio::time::sleep(LINGER).await;
        };
        tokio::select! {
            () = self.serve_frames(caller, stream) => {}
            () = stopped => {}
        }
    }

    async fn serve_frames(self, caller: Arc<Hello>, stream: Box<dyn Duplex>) {
        let (reader, mut writer) = tokio::io::split(stream);
        let Self { groups, handler, .. } = self;
        let responses = match caller.kind {
            ConnectionKind::Calls => {
                let handle = move |envelope| {
                    let groups = groups.clone();
                    let envelope = Envelope::decode(envelope, PartLimit::Whole);
                    async move { Ok(call(&groups, envelope?).await?.to_bytes()) }.boxed()
                };
                let requests = frames::read_all(reader, Mode::Control.message_bytes_max());
                multiplex::serve(Mode::Control, requests, handle)
            }
            ConnectionKind::Forwards => {
                let handle = move |request| handler.answer(Arc::clone(&caller), request);
                let requests = frames::read_all(reader, Mode::Forward.message_bytes_max());
                multiplex::serve(Mode::Forward, requests, handle)
            }
            _ => {
                let decode = |request: Result<Bytes, Status>| Ok(Envelope::decode(request?, PartLimit::Entries)?);
                let responses = append(groups, frames::read_all(reader, APPEND_BYTES_MAX).map(decode));
                let responses = responses.try_flatten_stream();
                responses.map_ok(|envelope| envelope.to_bytes()).boxed()
            }
        };
        if frames::write_all(&mut writer, responses).await.is_ok() {
            tokio::time::sleep(LINGER).await;
        }
    }

    async fn serve_grpc(self, caller: Arc<Hello>, stream: Box<dyn Duplex>, stop: CancellationToken) {
        let service = service_fn(move |request| {
            let (this, caller) = (self.clone(), Arc::clone(&caller));
            async move { Ok::<_, Infallible>(this.route(caller, request).await) }
        });
        let mut http = http2::Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
            .max_header_list_size(HEADERS_BYTES_MAX)
            // No limit: h2 counts these resets over the connection's whole life, and frames that arrive after a call
            // has ended are not a peer's fault.
            .max_local_error_reset_streams(None)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(FRAME_BYTES_MAX)
            .keep_alive_interval(CALLEE_PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT);
        let mut served = std::pin::pin!(http.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            _ = served.as_mut() => return,
            () = stop.cancelled() => {}
        }
        served.as_mut().graceful_shutdown();
        let _ = tokio::time::timeout(LINGER, served).await;
    }

    async fn handshake(&self, socket: Box<dyn Duplex>) -> Result<(Box<dyn Duplex>, Hello), HandshakeError> {
        let (mut stream, role) = match &self.transport.inner.security {
            Security::Plaintext => (socket, None),
            Security::Tls(tls) => {
                let (stream, role) = tls.accept(socket, self.handler.scanner_name().as_deref()).await?;
                (stream, Some(role))
            }
        };
        let caller = hello::answer(&mut stream, role, self.transport.responder()).await?;
        Ok((stream, caller))
    }

    async fn route(self, caller: Arc<Hello>, request: http::Request<Incoming>) -> Response<Body> {
        match request.uri().path() {
            CALL => {
                let groups = self.groups;
                let service = tower::service_fn(move |request: Request<Envelope>| {
                    let (groups, envelope) = (groups.clone(), request.into_inner());
                    async move { call(&groups, envelope).await.map(tonic::Response::new) }
                });
                let mut grpc = Grpc::new(EnvelopeCodec(PartLimit::Whole))
                    .max_decoding_message_size(SNAPSHOT_BYTES_MAX)
                    .max_encoding_message_size(SNAPSHOT_BYTES_MAX);
                grpc.unary(service, request).await
            }
            ASK => {
                let handler = self.handler;
                let ask = tower::service_fn(move |request: Request<Bytes>| {
                    let parent = request.metadata().get(self_tracing::TRACEPARENT);
                    let span =
                        parent.map_or_else(Span::default, |parent| Span::server("answer", Some(parent.as_bytes())));
                    let answer = span.run(handler.answer(Arc::clone(&caller), request.into_inner()));
                    async move { Ok::<_, Status>(tonic::Response::new(answer.await?)) }
                });
                let mut grpc = Grpc::new(Raw)
                    .max_decoding_message_size(ASK_BYTES_MAX)
                    .max_encoding_message_size(ASK_BYTES_MAX);
                grpc.unary(ask, request).await
            }
            _ => Status::unimplemented("no such call between nodes").into_http(),
        }
    }
}

/// Passes one Raft message to its group.
async fn call(groups: &Groups, Envelope { group, message }: Envelope) -> Result<Envelope, Status> {
    let message = groups.handle_rpc(group, message).await.map_err(status_of)?;
    Ok(Envelope { group, message })
}

/// Serves a stream of appends to one group. An undecodable message ends the stream, with the error as its last
/// response.
async fn append(
    groups: Groups,
    mut envelopes: impl Stream<Item = Result<Envelope, Status>> + Send + Unpin + 'static,
) -> Result<BoxStream<'static, Result<Envelope, Status>>, Status> {
    let Some(Envelope { group, message }) = envelopes.try_next().await? else {
        return Ok(stream::empty().boxed());
    };
    let failure = Arc::new(Mutex::new(None));
    let failure_slot = Arc::clone(&failure);
    let rest = envelopes
        .map(move |envelope| match envelope {
            Ok(envelope) if envelope.group == group => Some(envelope.message),
            Ok(_) => {
                *failure_slot.lock() = Some(Status::invalid_argument("a stream is for one group"));
                None
            }
            Err(status) => {
                *failure_slot.lock() = Some(status);
                None
            }
        })
        .take_while(|message| futures::future::ready(message.is_some()))
        .filter_map(futures::future::ready);
    let messages: BoxStream<'static, PeerMessage> = stream::iter([message]).chain(rest).boxed();
    let responses = groups.handle_append_stream(group, messages).map_err(status_of)?;
    let responses = responses.map(move |answer| match answer {
        Ok(message) => Ok(Envelope { group, message }),
        Err(error) => Err(status_of(error)),
    });
    let last = stream::once(async move { failure.lock().take() })
        .filter_map(|failure| futures::future::ready(failure.map(Err)));
    Ok(responses.chain(last).boxed())
}

fn status_of(error: PeerError) -> Status {
    let (code, source) = match &error {
        PeerError::Unreachable(source) => (Code::Unavailable, source),
        PeerError::Broken(source) => (Code::Aborted, source),
        PeerError::Refused(source) => (Code::FailedPrecondition, source),
    };
    Status::new(code, format!("{error}: {source}"))
}
