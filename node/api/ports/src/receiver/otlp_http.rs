//! OTLP over HTTP: `POST /v1/traces` and `/v1/logs`, protobuf or JSON, also from web pages ([`super::cors`]).
//!
//! As the OTLP specification requires, responses have the encoding of the request, and errors are a
//! `google.rpc.Status`. A request with an unknown content type gets its error as JSON, which is human-readable.

use std::sync::Arc;
use std::time::Instant;

use http::header::{CONTENT_ENCODING, ORIGIN};
use http::{HeaderMap, Method, Request, Response};
use model::TenantId;
use wire::inflate::Encoding;

use super::health::Probe;
use super::{Receiver, signals};
use crate::api::server::ports::Purpose;
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::grpc::{self, Reply};
use net::otlp_response::{BodyFormat, body_format, failure, success};
use net::rpc_status::ExportResponse;
use telemetry::metrics::RequestLabels;

const PATH: &str = "/v1/traces";
const LOGS_PATH: &str = "/v1/logs";

/// Serves one request of the OTLP/HTTP port.
pub async fn serve(receiver: Arc<Receiver>, request: Request<LingeringBody>) -> Response<Reply> {
    if let Some(probe) = Probe::of(&request) {
        return Box::pin(probe.answer(&receiver.readiness, request)).await;
    }
    if request.uri().path() == admin_protocol::receipt::PATH {
        return Box::pin(super::import::serve(&receiver, request)).await;
    }
    let started = Instant::now();
    let route = receiver.route_of(request.uri().path(), [PATH, LOGS_PATH]);
    let is_call = grpc::is_call(request.headers());
    let format = body_format(request.headers());
    let origin = request.headers().get(ORIGIN).cloned();
    let mut tenant = receiver.unverified_tenant(request.headers());
    let preflight = receiver.cors.preflight(request.method(), request.headers());
    let method = if preflight.is_some() { "OPTIONS" } else { "POST" };
    let result = match preflight {
        Some(response) => response.map(|response| response.map(|_| Reply::default())),
        None => {
            let exported = export(&receiver, route, request, &format, &mut tenant).await;
            let counted = match route {
                Some(LOGS_PATH) => "rejectedLogRecords",
                _ => "rejectedSpans",
            };
            exported.map(|response| success(&response, counted, format.clone().unwrap_or(BodyFormat::Json)))
        }
    };
    let mut response = result.unwrap_or_else(|refusal| {
        receiver.note_refused(tenant.as_ref(), &refusal);
        if is_call {
            return grpc::failure(&refusal);
        }
        failure(&refusal, format.unwrap_or(BodyFormat::Json))
    });
    receiver.cors.add_headers(origin, response.headers_mut());
    let labels = RequestLabels {
        route: route.unwrap_or("other"),
        method,
        status_code: response.status().as_u16(),
    };
    receiver
        .metrics
        .request_duration
        .get_or_create(&labels)
        .observe(started.elapsed().as_secs_f64());
    response
}

/// Sets `authorized_tenant` as soon as the request's tenant is known.
async fn export(
    receiver: &Receiver,
    route: Option<&str>,
    request: Request<LingeringBody>,
    format: &Result<BodyFormat, ApiError>,
    authorized_tenant: &mut Option<TenantId>,
) -> Result<ExportResponse, ApiError> {
    let path = request.uri().path();
    let elsewhere = if grpc::is_call(request.headers()) {
        Some(Purpose::of_call(path).unwrap_or(Purpose::OtlpGrpc))
    } else {
        Purpose::of_request(path).filter(|purpose| *purpose != Purpose::OtlpHttp)
    };
    if let Some(wanted) = elsewhere {
        return Err(receiver.ports.refuse(Purpose::OtlpHttp, wanted));
    }
    if route.is_none() {
        let other = || {
            ApiError::new(
                Kind::NotFound,
                "only /v1/traces is here: OTEL_EXPORTER_OTLP_ENDPOINT takes the address without a path",
            )
        };
        return Err(signals::refusal(path).unwrap_or_else(other));
    }
    if request.method() != Method::POST {
        return Err(ApiError::new(Kind::WrongMethod, "use POST"));
    }
    let format = format.clone()?;
    let sender = receiver
        .sender("otlp-http", request.headers(), &request.body().client())
        .await?;
    *authorized_tenant = Some(sender.tenant.clone());
    let encoding = encoding(request.headers())?;
    let mut permit = receiver.in_flight.permit();
    let body = receiver.read_body(request.into_body(), &mut permit).await?;
    if body.is_empty() && encoding == Encoding::Identity {
        return Ok(ExportResponse::default());
    }
    if route == Some(LOGS_PATH) {
        let stored = receiver.ingest_logs(&sender, encoding, format, body, &mut permit);
        return Ok(Box::pin(stored).await?.into());
    }
    let outcome = receiver
        .ingest_otlp("otlp_http", &sender, encoding, format, body, &mut permit)
        .await?;
    Ok(outcome.into())
}

pub(super) fn encoding(headers: &HeaderMap) -> Result<Encoding, ApiError> {
    let mut values = headers.get_all(CONTENT_ENCODING).iter();
    let value = values.next();
    if values.next().is_some() {
        return Err(ApiError::new(Kind::UnknownEncoding, "several Content-Encoding headers"));
    }
    let text = value.map(|value| value.to_str()).transpose();
    let text = text.map_err(|_| ApiError::new(Kind::UnknownEncoding, "Content-Encoding is not plain text"))?;
    Ok(Encoding::from_header(text)?)
}
