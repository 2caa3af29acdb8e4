//! Health checks of load balancers on both OTLP ports: `/ready`, and the service `grpc.health.v1.Health`.
//!
//! A check needs no credential and no share of the in-flight budget, and counts in no metric of requests.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt as _};
use http::{Method, Request, Response, StatusCode};
use prost::Message as _;

use crate::readiness::{Phase, Readiness};
use backend::api_error::{ApiError, Kind};
use net::grpc::{self, Reply, framing};
use net::{LingeringBody, small_body, text_response};
use wire::inflate::{InflateLimits, inflate};

/// The empty name stands for the whole server.
const SERVICES: [&str; 2] = ["", "opentelemetry.proto.collector.trace.v1.TraceService"];
/// A request holds only a service's name.
const REQUEST_BYTES_MAX: usize = 1 << 10;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ServingStatus {
    Serving = 1,
    NotServing = 2,
    ServiceUnknown = 3,
}

impl ServingStatus {
    fn encode(self) -> Vec<u8> {
        HealthCheckResponse { status: self as i32 }.encode_to_vec()
    }
}

/// The kinds of health checks.
#[derive(Debug, Clone, Copy)]
pub(super) enum Probe {
    Ready,
    Check,
    Watch,
}

impl Probe {
    /// `None` for any other request.
    pub(super) fn of<B>(request: &Request<B>) -> Option<Self> {
        match (request.uri().path(), request.method()) {
            // HAProxy checks with OPTIONS by default.
            ("/ready", &Method::GET | &Method::HEAD | &Method::OPTIONS) => Some(Self::Ready),
            ("/grpc.health.v1.Health/Check", &Method::POST) if grpc::is_call(request.headers()) => Some(Self::Check),
            ("/grpc.health.v1.Health/Watch", &Method::POST) if grpc::is_call(request.headers()) => Some(Self::Watch),
            _ => None,
        }
    }

    pub(super) async fn answer(self, readiness: &Readiness, request: Request<LingeringBody>) -> Response<Reply> {
        let answer = match self {
            Self::Ready => Ok(ready(readiness)),
            Self::Check => check(readiness, request).await,
            Self::Watch => watch(readiness, request).await,
        };
        answer.unwrap_or_else(|refusal| grpc::failure(&refusal))
    }
}

fn ready(readiness: &Readiness) -> Response<Reply> {
    match readiness.check() {
        Ok(text) => text_response(StatusCode::OK, text),
        Err(refusal) => text_response(refusal.kind.http_status(), refusal.message.into_owned()),
    }
}

async fn check(readiness: &Readiness, request: Request<LingeringBody>) -> Result<Response<Reply>, ApiError> {
    if !names_known_service(request).await? {
        return Err(ApiError::new(Kind::NotFound, "unknown service"));
    }
    let status = match readiness.is_ready() {
        true => ServingStatus::Serving,
        false => ServingStatus::NotServing,
    };
    Ok(grpc::reply(&status.encode()))
}

async fn watch(readiness: &Readiness, request: Request<LingeringBody>) -> Result<Response<Reply>, ApiError> {
    let is_known = names_known_service(request).await?;
    let mut last = None;
    let changes = phases(readiness).filter_map(move |phase| {
        let status = match phase {
            _ if !is_known => ServingStatus::ServiceUnknown,
            Phase::Serving => ServingStatus::Serving,
            Phase::Starting | Phase::Stopping => ServingStatus::NotServing,
        };
        let has_changed = last.replace(status) != Some(status);
        std::future::ready(has_changed.then(|| status.encode()))
    });
    Ok(grpc::live_stream(changes))
}

/// The present phase and the later ones. Ends after [`Phase::Stopping`], so that a watcher does not hold up the shutdown.
fn phases(readiness: &Readiness) -> impl Stream<Item = Phase> + use<> {
    let mut receiver = readiness.subscribe();
    receiver.mark_changed();
    stream::unfold(Some(receiver), async |receiver| {
        let mut receiver = receiver?;
        receiver.changed().await.ok()?;
        let phase = *receiver.borrow_and_update();
        Some((phase, (phase != Phase::Stopping).then_some(receiver)))
    })
}

async fn names_known_service(request: Request<LingeringBody>) -> Result<bool, ApiError> {
    let declared = framing::declared(request.headers())?;
    let mut body = small_body::read_bounded(request.into_body(), REQUEST_BYTES_MAX, REQUEST_TIME_MAX).await?;
    let encoding = framing::open(&mut body, declared)?;
    let limits = InflateLimits {
        bytes_max: REQUEST_BYTES_MAX,
        ..InflateLimits::default()
    };
    let request = HealthCheckRequest::decode(inflate(encoding, body, &limits)?);
    let request = request.map_err(|_| ApiError::new(Kind::Rejected, "the message is no HealthCheckRequest"))?;
    Ok(SERVICES.contains(&request.service.as_str()))
}
