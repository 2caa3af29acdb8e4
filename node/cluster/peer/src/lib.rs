//! The peer transport: RPC between nodes and its connection pool, for Raft messages, forwarded writes and reads of live
//! spans.
//!
//! Owns [`PeerTransport`], which implements `consensus`' [`PeerNetwork`], and [`accept::PeerListener`], the server
//! side. Each purpose has connections of its own, so that no large message delays a heartbeat:
//!
//! ```text
//! TCP ─► TLS 1.3, mutual authentication ([`tls`]) ─► hello: kind, cluster, from, to ([`hello`]) ─┬► frames
//!   calls     votes, heartbeats, transfers of all groups ([`multiplex`])                         │
//!   forwards  writes for all shards, compressed ([`multiplex`]); large ones on a second          │
//!   appends   entries, a connection for each group                                               │
//!   data      Call: snapshots; Ask: all other requests ([`request`])                             └► gRPC
//!   scanner   opened by a scanner; the node sends the requests ([`scanners`])
//! ```
//!
//! Invariants:
//! - a message reaches the intended node or fails; a node that restarts with an empty disk is a different node;
//! - connections are opened on demand and reopened after they break, never in a tight loop: openraft and the other
//!   callers back off between attempts;
//! - a message that is too large, damaged or not understood is refused and has no effect.
//!
//! Out of scope: membership and leadership (ring and groups), handling requests (`datastore`).

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]
#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

pub mod accept;
pub mod address;
pub mod call;
mod codec;
mod frames;
pub mod hello;
pub mod multiplex;
pub mod request;
pub mod scanners;
pub mod stream_network;
#[cfg(test)]
mod tests;
pub mod tls;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use consensus::{Peer, PeerError, PeerMessage, PeerNetwork, TrafficClass};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use model::NodeId;
use parking_lot::{Mutex, RwLock};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use self::address::AddressBook;
use self::codec::{Envelope, EnvelopeCodec, PartLimit, Raw};
use self::hello::{ConnectionKind, Hello, HelloError, HelloResponder};
use self::multiplex::{Mode, Multiplexer};
use self::stream_network::StreamNetwork;
use self::tls::PeerTls;
use net::certificates::TlsError;
use telemetry::error_chain;

const CALL: &str = "/vivace.peer.v1.Peer/Call";
const ASK: &str = "/vivace.peer.v1.Peer/Ask";

/// Maximum size of a message of entries: the log reader caps a run of entries at 2 MiB or one entry.
const APPEND_BYTES_MAX: usize = consensus::ENTRY_BYTES_MAX + (2 << 20);
/// Maximum size of a [`CALL`] message on the data connection; a snapshot of the ring takes 430 bytes a block.
const SNAPSHOT_BYTES_MAX: usize = 1 << 30;
/// Maximum size of a message on the control connection.
const CONTROL_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a request or response: the largest sub-batch plus its envelope.
pub const ASK_BYTES_MAX: usize = wire::frame::ENTRY_BODY_BYTES_MAX + (1 << 20);
/// One group's stream must not fill a connection that others share.
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 32 << 20;
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// Keep-alive: a connection whose peer does not acknowledge a ping is closed, even if it is idle.
const PING_AFTER: Duration = Duration::from_secs(5);
/// The callee pings only to free the connections of vanished callers.
const CALLEE_PING_AFTER: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// How peers are authenticated.
#[derive(Debug, Clone)]
pub enum Security {
    /// No authentication; for nodes on one machine only.
    Plaintext,
    /// Mutual TLS.
    Tls(Arc<PeerTls>),
}

/// This node's identity toward its peers.
#[derive(Debug, Clone)]
pub struct PeerIdentity {
    pub node: NodeId,
    /// The address that peers connect to.
    pub address: Arc<str>,
    /// The newest feature level this program understands.
    pub feature_level: u32,
}

/// Calls other nodes. Clones share connections.
#[derive(Debug, Clone)]
pub struct PeerTransport {
    inner: Arc<Inner>,
}

struct Inner {
    identity: PeerIdentity,
    security: Security,
    network: Arc<dyn StreamNetwork>,
    connect_timeout: Duration,
    /// Drives the shared connections, even if a task of lower priority is the first to need one.
    runtime: tokio::runtime::Handle,
    /// The cluster id; 0 until this node has joined or bootstrapped a cluster.
    cluster: RwLock<u128>,
    /// The cluster's feature level.
    feature_level: AtomicU32,
    address_book: AddressBook,
    links: Mutex<HashMap<NodeId, Arc<Link>>>,
    /// Control calls wait for each other until then; see [`PeerNetwork::gather_calls`].
    gather_until: Mutex<Instant>,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerTransport")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// The connections to one node that all groups share, each opened on first use.
struct Link {
    data: Channel,
    calls: Multiplexer,
    writes: Multiplexer,
    /// Small writes do not wait behind these, and keep their compression history.
    large_writes: Multiplexer,
}

/// Why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("the address of node {0} is not known")]
    NoAddress(NodeId),
    #[error("cannot reach {address}")]
    Io { address: Arc<str>, source: std::io::Error },
    #[error("{address}: {source}")]
    Tls { address: Arc<str>, source: TlsError },
    #[error("{address}: {source}")]
    Hello { address: Arc<str>, source: HelloError },
    #[error("{address} did not answer in time")]
    TimedOut { address: Arc<str> },
}

impl PeerTransport {
    /// Connections are opened on first use.
    pub fn new(
        network: Arc<dyn StreamNetwork>,
        identity: PeerIdentity,
        cluster: u128,
        security: Security,
        connect_timeout: Duration,
    ) -> Self {
        Self {
            inner: Arc::new(Inner {
                identity,
                security,
                network,
                connect_timeout,
                runtime: tokio::runtime::Handle::current(),
                cluster: RwLock::new(cluster),
                feature_level: AtomicU32::new(0),
                address_book: AddressBook::default(),
                links: Mutex::default(),
                gather_until: Mutex::new(Instant::now()),
            }),
        }
    }

    pub fn address_book(&self) -> &AddressBook {
        &self.inner.address_book
    }

    pub fn identity(&self) -> &PeerIdentity {
        &self.inner.identity
    }

    /// The certificates in effect; `None` without TLS.
    pub fn tls(&self) -> Option<Arc<PeerTls>> {
        match &self.inner.security {
            Security::Plaintext => None,
            Security::Tls(tls) => Some(Arc::clone(tls)),
        }
    }

    /// The cluster this node belongs to; 0 for none.
    pub fn cluster(&self) -> u128 {
        *self.inner.cluster.read()
    }

    /// Records the cluster that this node has bootstrapped or joined. Panics if a different cluster is already recorded.
    pub fn set_cluster(&self, cluster: u128) {
        let mut known = self.inner.cluster.write();
        assert!(
            *known == 0 || *known == cluster,
            "a disk belongs to one cluster for life"
        );
        *known = cluster;
    }

    /// Sets the cluster's feature level; connections from programs with a lower level are refused.
    pub fn set_feature_level(&self, feature_level: u32) {
        self.inner.feature_level.store(feature_level, Ordering::Relaxed);
    }

    fn responder(&self) -> HelloResponder {
        HelloResponder {
            cluster: self.cluster(),
            node: self.inner.identity.node,
            feature_level: self.inner.feature_level.load(Ordering::Relaxed),
        }
    }

    fn link(&self, node: NodeId) -> Arc<Link> {
        let mut links = self.inner.links.lock();
        let link = links.entry(node).or_insert_with(|| {
            Arc::new(Link {
                calls: Multiplexer::new(self.clone(), node, Mode::Control),
                writes: Multiplexer::new(self.clone(), node, Mode::Forward),
                large_writes: Multiplexer::new(self.clone(), node, Mode::Forward),
                data: self.channel(node, ConnectionKind::Data),
            })
        });
        Arc::clone(link)
    }

    /// Closes the connections to the nodes that `keep` rejects.
    pub fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        self.inner.links.lock().retain(|node, _| keep(*node));
        self.inner.address_book.retain(keep);
    }

    /// Drops the addresses of former members, which `is_member` rejects, and the connections to nodes without an address.
    pub fn forget_removed(&self, is_member: impl Fn(NodeId) -> bool) {
        let address_book = &self.inner.address_book;
        address_book.retain(is_member);
        self.inner
            .links
            .lock()
            .retain(|node, _| address_book.address_of(*node).is_some());
    }

    fn channel(&self, node: NodeId, kind: ConnectionKind) -> Channel {
        let this = self.clone();
        let connector = tower::service_fn(move |_: Uri| {
            let this = this.clone();
            async move { this.connect(node, kind).await.map(TokioIo::new) }
        });
        let _entered = self.inner.runtime.enter();
        endpoint().connect_with_connector_lazy(connector)
    }

    async fn connect(&self, node: NodeId, kind: ConnectionKind) -> Result<Box<dyn Duplex>, ConnectError> {
        let address = self.inner.address_book.address_of(node);
        let address = address.ok_or(ConnectError::NoAddress(node))?;
        Ok(self.dial(&address, node, kind).await?.0)
    }

    /// Opens a framed stream that sends `requests`, and returns its responses.
    async fn exchange(
        &self,
        node: NodeId,
        kind: ConnectionKind,
        requests: BoxStream<'static, Bytes>,
        bytes_max: usize,
    ) -> Result<frames::Messages, Status> {
        let connection = self.connect(node, kind).await;
        let connection = connection.map_err(|error| Status::unavailable(error_chain(&error)))?;
        Ok(frames::exchange(connection, requests, bytes_max))
    }

    /// Connects to `address`, requiring the node there to be `to` unless `to` is 0.
    async fn dial(
        &self,
        address: &Arc<str>,
        to: NodeId,
        kind: ConnectionKind,
    ) -> Result<(Box<dyn Duplex>, HelloResponder), ConnectError> {
        let inner = &*self.inner;
        let owned_address = || Arc::clone(address);
        let hello = Hello {
            kind,
            cluster: self.cluster(),
            from: inner.identity.node,
            to,
            feature_level: inner.identity.feature_level,
            address: Arc::clone(&inner.identity.address),
        };
        let connecting = async {
            let socket = inner.network.connect(owned_address()).await;
            let socket = socket.map_err(|source| ConnectError::Io {
                address: owned_address(),
                source,
            })?;
            let mut stream: Box<dyn Duplex> = match &inner.security {
                Security::Plaintext => socket,
                Security::Tls(tls) => tls.connect(socket).await.map_err(|source| ConnectError::Tls {
                    address: owned_address(),
                    source,
                })?,
            };
            let responder = hello::call(&mut stream, &hello).await;
            let responder = responder.map_err(|source| ConnectError::Hello {
                address: owned_address(),
                source,
            })?;
            Ok((stream, responder))
        };
        let connected = tokio::time::timeout(inner.connect_timeout, connecting).await;
        connected.map_err(|_| ConnectError::TimedOut {
            address: owned_address(),
        })?
    }

    /// Identifies the node at `address`; for joining, when no node is known by id yet.
    pub async fn identify(&self, address: &Arc<str>) -> Result<HelloResponder, ConnectError> {
        let (_, responder) = self.dial(address, NodeId(0), ConnectionKind::Data).await?;
        if responder.node != self.inner.identity.node {
            self.inner.address_book.observe(responder.node, address);
        }
        Ok(responder)
    }

    /// Sends a request and waits at most `timeout` for its response.
    ///
    /// Cancel: the peer may still execute the request.
    async fn round_trip(&self, to: NodeId, request: Bytes, timeout: Duration) -> Result<Bytes, PeerError> {
        let channel = self.link(to).data.clone();
        let calling = async move {
            let mut client = client(channel, ASK_BYTES_MAX).await?;
            let mut request = Request::new(request);
            if let Some(parent) = self_tracing::traceparent().and_then(|parent| parent.parse().ok()) {
                request.metadata_mut().insert(self_tracing::TRACEPARENT, parent);
            }
            let response = client.unary(request, PathAndQuery::from_static(ASK), Raw).await?;
            Ok(response.into_inner())
        };
        with_timeout(calling, timeout).await
    }

    /// As [`Self::round_trip`], for a request with spans and a small response. It is compressed, and waits until `due` for
    /// others to the same peer.
    async fn round_trip_compressed(
        &self,
        to: NodeId,
        request: Bytes,
        due: Instant,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let link = self.link(to);
        let is_large = request.len() > multiplex::BATCH_BYTES_MAX;
        let stream = if is_large { &link.large_writes } else { &link.writes };
        with_timeout(stream.call(request, due), timeout).await
    }
}

fn endpoint() -> Endpoint {
    // The connector resolves the address; this name only fills the `:authority` header.
    Endpoint::from_static("http://peer")
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(PING_AFTER)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        // No limit: a late response to a cancelled call counts as such a reset, and h2 counts them over the
        // connection's whole life. A node that is occasionally slow would lose its connection after a thousand.
        .http2_max_local_error_reset_streams(None)
}

async fn client(channel: Channel, bytes_max: usize) -> Result<Grpc<Channel>, Status> {
    let mut client = Grpc::new(channel)
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(bytes_max);
    client
        .ready()
        .await
        .map_err(|error| Status::from_error(Box::new(error)))?;
    Ok(client)
}

async fn with_timeout<T>(work: impl Future<Output = Result<T, Status>>, timeout: Duration) -> Result<T, PeerError> {
    match tokio::time::timeout(timeout, work).await {
        Ok(done) => done.map_err(peer_error),
        Err(_) => Err(PeerError::Unreachable("no answer in time".into())),
    }
}

/// Maps a gRPC status to the caller's error.
fn peer_error(status: Status) -> PeerError {
    match status.code() {
        // No connection; tonic also returns this code if the connection broke before the request was sent.
        Code::Unavailable | Code::DeadlineExceeded => PeerError::Unreachable(Box::new(status)),
        Code::FailedPrecondition
        | Code::InvalidArgument
        | Code::OutOfRange
        | Code::DataLoss
        | Code::NotFound
        | Code::Unimplemented
        | Code::PermissionDenied
        | Code::ResourceExhausted => PeerError::Refused(Box::new(status)),
        _ => PeerError::Broken(Box::new(status)),
    }
}

impl PeerNetwork for PeerTransport {
    fn call(
        &self,
        to: Peer,
        class: TrafficClass,
        request: PeerMessage,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<PeerMessage, PeerError>> {
        let link = self.link(to.node);
        let envelope = Envelope {
            group: to.group,
            message: request,
        };
        if class == TrafficClass::Control {
            let due = Instant::now().max(*self.inner.gather_until.lock());
            let response = link.calls.call(envelope.to_bytes(), due);
            let calling = async move { Ok(Envelope::decode(response.await?, PartLimit::Whole)?.message) };
            return with_timeout(calling, timeout).boxed();
        }
        let channel = link.data.clone();
        let calling = async move {
            let mut client = client(channel, SNAPSHOT_BYTES_MAX).await?;
            let path = PathAndQuery::from_static(CALL);
            let response = client
                .unary(Request::new(envelope), path, EnvelopeCodec(PartLimit::Whole))
                .await?;
            Ok(response.into_inner().message)
        };
        with_timeout(calling, timeout).boxed()
    }

    fn gather_calls(&self, within: Duration) {
        *self.inner.gather_until.lock() = Instant::now() + within;
    }

    fn stream(
        &self,
        to: Peer,
        requests: BoxStream<'static, PeerMessage>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<PeerMessage, PeerError>>, PeerError>> {
        let envelopes = requests.map(move |message| Envelope {
            group: to.group,
            message,
        });
        let (this, requests) = (self.clone(), envelopes.map(|envelope| envelope.to_bytes()).boxed());
        let decode = |response: Result<Bytes, Status>| Ok(Envelope::decode(response?, PartLimit::Entries)?.message);
        Box::pin(async move {
            let responses = this.exchange(to.node, ConnectionKind::Appends, requests, APPEND_BYTES_MAX);
            let responses = responses.await.map_err(peer_error)?;
            Ok(responses.map(decode).map_err(peer_error).boxed())
        })
    }
}
