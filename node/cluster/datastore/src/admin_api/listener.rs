//! The admin port's HTTP server.
//!
//! With `cluster.tls` a caller must present a node's certificate, signed by one of the cluster's authorities for the
//! name `cluster.tls.peer_name`. Without TLS the port is on loopback and its callers are not authenticated, so it refuses web
//! pages: by their `Origin`, and by a foreign host name.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use admin_protocol::{COMMAND_PATH, Command, SCANNERS_PATH, STATUS_PATH};
use bytes::Bytes;
use http::header::ORIGIN;
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{Admin, CommandError};
use backend::admin::AdminService as _;
use net::plaintext::{has_own_name, refuse_foreign_name};
use net::{response, text_response};
use peer::tls::PeerTls;

const JSON: &str = "application/json";
const CONNECTIONS_MAX: usize = 64;
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Longest text in an error response or log line about a command; both may echo client input.
const ECHO_CHARS_MAX: usize = 400;

/// Serves until stopped. Requests in flight are then dropped, which is safe because commands are idempotent.
pub(super) async fn serve(
    admin: Arc<Admin>,
    listener: TcpListener,
    tls: Option<Arc<PeerTls>>,
    stop: CancellationToken,
) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let socket = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => match accepted {
                Ok((socket, _)) => socket,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an admin connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            },
        };
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else {
            continue;
        };
        let (admin, tls, stop) = (Arc::clone(&admin), tls.clone(), stop.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = connection(admin, socket, tls) => {}
            }
            drop(slot);
        });
    }
}

async fn connection(admin: Arc<Admin>, socket: TcpStream, tls: Option<Arc<PeerTls>>) {
    let is_plaintext = tls.is_none();
    let service = service_fn(move |request| {
        let admin = Arc::clone(&admin);
        async move {
            if is_plaintext && !has_own_name(&request, &admin.context.settings.listen.allowed_hosts) {
                return Ok(refuse_foreign_name(&request).map(Full::new));
            }
            Ok::<_, Infallible>(handle(&admin, request).await)
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    // Connection errors are the client's concern.
    match tls {
        None => drop(http.serve_connection(TokioIo::new(socket), service).await),
        Some(tls) => match tokio::time::timeout(HEADER_TIMEOUT, tls.accept_admin(socket)).await {
            Ok(Ok(stream)) => drop(http.serve_connection(TokioIo::new(stream), service).await),
            Ok(Err(error)) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "refused an admin connection");
            }
            Err(_) => {}
        },
    }
}

async fn handle(admin: &Admin, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    // Browsers post text to any host without a preflight.
    if head.headers.contains_key(ORIGIN) {
        return text_response(StatusCode::FORBIDDEN, "this port is not for browsers");
    }
    match (head.uri.path(), &head.method) {
        (STATUS_PATH, &Method::GET) => {
            let status = serde_json::to_string(&admin.status(head.uri.query()).await);
            response(StatusCode::OK, JSON, status.expect("a status has only strings as keys"))
        }
        (SCANNERS_PATH, &Method::GET) => {
            let view = serde_json::to_string(&admin.reader.scanners_view().unwrap_or_default());
            response(StatusCode::OK, JSON, view.expect("the view has only numbers"))
        }
        ("/admin/v1/join", &Method::GET) => match admin.join_settings() {
            Ok(settings) => text_response(StatusCode::OK, settings),
            Err(why) => text_response(StatusCode::CONFLICT, why),
        },
        (COMMAND_PATH, &Method::POST) => {
            let body = match net::small_body::read_json(body).await {
                Ok(body) => body,
                Err(refusal) => return text_response(refusal.kind.http_status(), refusal.message.into_owned()),
            };
            match serde_json::from_slice::<Command>(&body) {
                Ok(command) => run_command(admin, command).await,
                Err(error) => text_response(StatusCode::BAD_REQUEST, truncated(&error.to_string())),
            }
        }
        (STATUS_PATH | COMMAND_PATH, _) => {
            text_response(StatusCode::METHOD_NOT_ALLOWED, "status is GET, command is POST")
        }
        _ => text_response(StatusCode::NOT_FOUND, "no such path"),
    }
}

async fn run_command(admin: &Admin, command: Command) -> Response<Full<Bytes>> {
    match admin.execute(command).await {
        Ok(()) => response(StatusCode::OK, JSON, "{}"),
        Err(CommandError::Refused(message)) => text_response(StatusCode::CONFLICT, message),
        Err(CommandError::Unknown(message)) => text_response(StatusCode::SERVICE_UNAVAILABLE, message),
        Err(CommandError::NotLeader(leader)) => {
            let leader = leader.map(|leader| format!("send the command to {}", admin.name_of(leader)));
            let advice = leader.as_deref().unwrap_or("it has none at the moment");
            let message = format!("only the leader of the ring can do this: {advice}");
            text_response(StatusCode::MISDIRECTED_REQUEST, message)
        }
    }
}

pub(super) fn truncated(text: &str) -> String {
    text.chars().take(ECHO_CHARS_MAX).collect()
}
