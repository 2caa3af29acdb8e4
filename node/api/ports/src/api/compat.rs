//! Zipkin's and Jaeger's query APIs, on their own ports and on the query port below `/zipkin` and `/jaeger`.
//!
//! A request is authorized like a request to Tempo's API, turned into a plan by the `compat` crate, and run by
//! [`executor`]. A partial response has the header `X-Vivace-Partial`; the systems' UIs get what [`crate::api::run::partial`] decides.

mod executor;

use std::sync::Arc;
use std::time::Instant;

use compat::jaeger::{grpc as jaeger_grpc, http_v1, http_v3};
use compat::plan::Plan;
use futures::future::BoxFuture;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, request};
use http_body_util::BodyExt as _;
use process::cpu::run_on;
use serde_json::json;
use settings::Role;
use settings::query::QuerySettings;

use crate::api::answer::response::{ApiBody, failure, full, method_label};
use crate::api::answer::{self, EncodedAnswer, compression};
use crate::api::params::{decode, nanos, percent_decode, refuse};
use crate::api::run::{Api, consistency};
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::grpc;
use net::small_body::{read_message, read_posted};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum System {
    Zipkin,
    Jaeger,
}

impl System {
    /// The enabled API that a path on the query port belongs to.
    pub(super) fn of(path: &str, settings: &QuerySettings) -> Option<Self> {
        let is_jaeger = path.starts_with("/jaeger.") || Self::Jaeger.strip_prefix(path, settings).is_some();
        if is_jaeger && settings.jaeger.is_some() {
            return Some(Self::Jaeger);
        }
        Self::Zipkin
            .strip_prefix(path, settings)
            .and(settings.zipkin.as_ref())
            .map(|_| Self::Zipkin)
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Zipkin => "/zipkin/",
            Self::Jaeger => "/jaeger/",
        }
    }

    fn strip_prefix<'a>(self, path: &'a str, settings: &QuerySettings) -> Option<&'a str> {
        let behind_proxy = || path.strip_prefix(&settings.path_prefix)?.strip_prefix(self.prefix());
        behind_proxy().or(path.strip_prefix(self.prefix()))
    }
}

/// [`serve`] on the runtime of queries, for a port of the system's own.
pub(crate) async fn serve_own_port(
    api: Arc<Api>,
    system: System,
    port: &'static str,
    request: Request<LingeringBody>,
) -> Response<ApiBody> {
    let runtime = api.querier.runtime();
    run_on(runtime, async move { serve(&api, system, port, request).await }).await
}

/// Serves one request. The future is boxed, so that it does not enlarge the future of every request to the query port.
pub(crate) fn serve<'a>(
    api: &'a Api,
    system: System,
    port: &'static str,
    request: Request<LingeringBody>,
) -> BoxFuture<'a, Response<ApiBody>> {
    Box::pin(async move {
        let started = Instant::now();
        let (mut head, body) = request.into_parts();
        let is_call = system == System::Jaeger && grpc::is_call(&head.headers);
        let mut missing = Vec::new();
        let planned = match is_call {
            true => plan_call(api, port, &mut head, body).await,
            false => plan_request(api, system, port, &mut head, body).await,
        };
        let result = match planned {
            Ok(plan) => executor::run(api, &head, plan, &mut missing).await,
            Err(refusal) => Err(refusal),
        };
        let mut response = match result {
            result if is_call => grpc_response(result),
            Ok(encoded) => api.encode(encoded, compression::wants_gzip(&head.headers)),
            Err(refusal) if system == System::Zipkin => failure(&refusal),
            Err(refusal) => jaeger_failure(head.uri.path(), &refusal),
        };
        response.headers_mut().extend(answer::partial(&missing));
        response.headers_mut().extend(consistency::mark(&head.headers));
        let method = method_label(&head.method);
        net::observe_request(&api.metrics, system.prefix(), method, &response, started);
        response
    })
}

async fn plan_call(
    api: &Api,
    port: &'static str,
    head: &mut request::Parts,
    body: LingeringBody,
) -> Result<Plan, ApiError> {
    api.authorize(port, &[Role::Read], head, &body.client()).await?;
    let message = read_message(&head.headers, body).await?;
    Ok(jaeger_grpc::plan(head.uri.path(), &message, api.clock.unix_nanos())?)
}

async fn plan_request(
    api: &Api,
    system: System,
    port: &'static str,
    head: &mut request::Parts,
    body: LingeringBody,
) -> Result<Plan, ApiError> {
    let settings = &api.settings.query;
    let path = system
        .strip_prefix(head.uri.path(), settings)
        .unwrap_or(head.uri.path());
    let segments = path
        .split('/')
        .filter(|segment| !segment.is_empty())
        .map(percent_decode);
    let request = compat::plan::Request {
        path: segments
            .collect::<Option<_>>()
            .ok_or_else(|| refuse("invalid URL escape in the path"))?,
        parameters: parameters(&head.uri)?,
        now_unix_nanos: api.clock.unix_nanos(),
    };
    let segments = request.segments();
    // Health probes send no credential.
    if let (System::Zipkin, ["health" | "info"]) = (system, &segments[..]) {
        api.readiness.check()?;
        return Ok(Plan::Ready(
            json!({"status": "UP", "zipkin": {"status": "UP"}}).to_string().into(),
        ));
    }
    api.authorize(port, &[Role::Read], head, &body.client()).await?;
    let is_get = matches!(head.method, Method::GET | Method::HEAD);
    Ok(match (system, &segments[..]) {
        (System::Jaeger, ["api", "transform"]) if head.method == Method::POST => {
            let (body, bytes_max) = (read_posted(body).await?, settings.response_bytes_max.as_usize());
            Plan::Ready(executor::encode(api, move || http_v1::transform(&body, bytes_max)).await?)
        }
        (System::Jaeger, ["api", "archive", _]) => http_v1::plan(&request)?,
        _ if !is_get => {
            return Err(ApiError::new(
                Kind::WrongMethod,
                "use GET; spans go to the receiver's port",
            ));
        }
        (System::Jaeger, ["api", "v3", ..]) => http_v3::plan(&request)?,
        (System::Jaeger, _) => http_v1::plan(&request)?,
        (System::Zipkin, _) => {
            let off = || ApiError::new(Kind::NotFound, "Zipkin's query API is off: set `query: {zipkin: {}}`");
            let zipkin = settings.zipkin.as_ref().ok_or_else(off)?;
            compat::zipkin::api::plan(&request, nanos(zipkin.lookback), &zipkin.autocomplete_keys)?
        }
    })
}

/// The decoded query string. Unlike in Tempo's API, a name may repeat.
pub(crate) fn parameters(uri: &Uri) -> Result<Vec<(String, String)>, ApiError> {
    let pairs = uri
        .query()
        .unwrap_or_default()
        .split('&')
        .filter_map(|pair| pair.split_once('='));
    let pairs: Option<_> = pairs.map(|(name, value)| decode(name).zip(decode(value))).collect();
    pairs.ok_or_else(|| refuse("invalid URL escape in a parameter"))
}

fn grpc_response(result: Result<EncodedAnswer, ApiError>) -> Response<ApiBody> {
    let (response, held) = match result {
        Ok(EncodedAnswer { body, held, .. }) => (grpc::stream(body.into()), Some(held)),
        Err(refusal) => (grpc::failure(&refusal), None),
    };
    // The memory stays counted until the body is dropped.
    let counted = move |frame| {
        let _held = &held;
        frame
    };
    response.map(|body| body.map_frame(counted).map_err(|never| match never {}).boxed_unsync())
}

fn jaeger_failure(path: &str, refusal: &ApiError) -> Response<ApiBody> {
    let mut response = failure(refusal);
    if refusal.kind == Kind::UnknownEncoding {
        *response.status_mut() = StatusCode::NOT_IMPLEMENTED;
    }
    let error = if path.contains("/api/v3/") {
        http_v3::error
    } else {
        http_v1::error
    };
    *response.body_mut() = full(error(response.status().as_u16(), &refusal.message));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
