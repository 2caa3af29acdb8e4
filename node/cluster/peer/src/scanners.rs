//! Connections between scanners and nodes: the scanner dials, and the node asks.
//!
//! After the [hello](super::hello) the roles turn around. The node is the HTTP/2 client and the scanner the server, so a scanner
//! cannot send a request of any kind, and needs no port of its own. A request is a POST with an opaque body; dropping it resets
//! its stream, which drops the scanner's handler.
//!
//! Out of scope: the contents of requests (`datastore::scanner`).

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use model::NodeId;

use super::hello::ConnectionKind;
use super::{
    CONNECTION_WINDOW, ConnectError, Duplex, FRAME_BYTES_MAX, PING_AFTER, PING_TIMEOUT, PeerTransport, STREAM_WINDOW,
};

/// Largest request or response: a few encoded row groups of an export.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// A node sends two scans at once for each tenant with a running query.
const STREAMS_MAX: u32 = 4_096;
/// A scanner that was frozen finds all scans that were cancelled meanwhile.
const PENDING_RESETS_MAX: usize = 2 * STREAMS_MAX as usize;

/// Why a scanner has not answered a request.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    #[error("the connection broke")]
    Broken(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("{0}")]
    Refused(String),
}

/// A node's end of a scanner's connection. Clones share it.
#[derive(Debug, Clone)]
pub struct ScannerLink {
    /// The id that the scanner has drawn at its start.
    pub id: u64,
    requests: SendRequest<Full<Bytes>>,
}

impl ScannerLink {
    /// Has no timeout. Cancel: the scanner drops its work.
    pub async fn ask(mut self, request: Bytes) -> Result<Bytes, AskError> {
        let request = Request::post("http://scanner/").body(Full::new(request));
        let sending = self.requests.send_request(request.expect("the address is valid"));
        let response = sending.await.map_err(|error| AskError::Broken(error.into()))?;
        let is_answer = response.status() == StatusCode::OK;
        let body = read(response.into_body()).await?;
        match is_answer {
            true => Ok(body),
            false => Err(AskError::Refused(String::from_utf8_lossy(&body).into_owned())),
        }
    }
}

async fn read(body: Incoming) -> Result<Bytes, AskError> {
    let collected = Limited::new(body, MESSAGE_BYTES_MAX).collect().await;
    Ok(collected.map_err(AskError::Broken)?.to_bytes())
}

/// The node's side: runs `using` until it ends or the connection does.
pub(super) async fn use_connection(
    stream: Box<dyn Duplex>,
    id: u64,
    using: impl FnOnce(ScannerLink) -> BoxFuture<'static, ()>,
) {
    let mut http = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(FRAME_BYTES_MAX)
        // Late responses to cancelled scans count as such resets, over the connection's whole life.
        .max_local_error_reset_streams(None);
    let Ok((requests, connection)) = http.handshake(TokioIo::new(stream)).await else {
        return;
    };
    tokio::select! {
        _ = connection => {}
        () = using(ScannerLink { id, requests }) => {}
    }
}

/// A scanner's connection to one node.
pub struct NodeConnection {
    pub node: NodeId,
    stream: Box<dyn Duplex>,
}

impl std::fmt::Debug for NodeConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeConnection")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl PeerTransport {
    /// Connects to the node at `address` as a scanner.
    pub async fn offer_scans(&self, address: &Arc<str>) -> Result<NodeConnection, ConnectError> {
        let (stream, responder) = self.dial(address, NodeId(0), ConnectionKind::Scanner).await?;
        Ok(NodeConnection {
            node: responder.node,
            stream,
        })
    }
}

impl NodeConnection {
    /// Answers the node's requests until the connection ends. An error of `answer` reaches the node as [`AskError::Refused`].
    pub async fn serve(
        self,
        answer: impl Fn(Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync + 'static,
    ) {
        let answer = Arc::new(answer);
        let service = service_fn(move |request: Request<Incoming>| {
            let answer = Arc::clone(&answer);
            async move {
                let outcome = match read(request.into_body()).await {
                    Ok(request) => answer(request).await,
                    Err(error) => Err(error.to_string()),
                };
                Ok::<Response<Full<Bytes>>, Infallible>(match outcome {
                    Ok(response) => Response::new(Full::new(response)),
                    Err(refusal) => net::text_response(StatusCode::UNPROCESSABLE_ENTITY, refusal),
                })
            }
        });
        let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_pending_accept_reset_streams(PENDING_RESETS_MAX)
            .max_local_error_reset_streams(None)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(FRAME_BYTES_MAX)
            .keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT);
        // However the connection ends, the scanner dials again.
        let _ = http.serve_connection(TokioIo::new(self.stream), service).await;
    }
}
