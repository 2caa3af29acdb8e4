//! OTLP over HTTP: `POST /v1/traces`, protobuf or JSON, also from web pages ([`super::cors`]).
//!
//! Answers and errors come in the encoding of the request, errors as `google.rpc.Status`, as the OTLP specification
//! says. A request whose content type we do not know gets its error as JSON, which a person can read.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_ENCODING, CONTENT_TYPE, ORIGIN};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use model::TenantId;
use prost::Message as _;
use wire::inflate::Encoding;

use super::rpc_status::{ExportResponse, Status};
use super::{BodyFormat, Receiver, grpc, signals};
use crate::api_error::{ApiError, Kind};
use crate::body::collect;
use crate::metrics::RequestLabels;
use crate::net::Received;
use crate::ports::Purpose;

const PATH: &str = "/v1/traces";
const PROTOBUF: &str = "application/x-protobuf";
const JSON: &str = "application/json";

/// Serves one request of the OTLP/HTTP port.
pub async fn serve(receiver: Arc<Receiver>, request: Request<Received>) -> Response<Full<Bytes>> {
    if request.uri().path() == migrate::receipt::PATH {
        return Box::pin(super::import::serve(&receiver, request)).await;
    }
    let begun = Instant::now();
    let is_known = request.uri().path() == PATH;
    let is_call = grpc::is_call(request.headers());
    let form = form(request.headers());
    let origin = request.headers().get(ORIGIN).cloned();
    let mut tenant = receiver.named(request.headers());
    let preflight = receiver.cors.preflight(request.method(), request.headers());
    let method = if preflight.is_some() { "OPTIONS" } else { "POST" };
    let result = match preflight {
        Some(answer) => answer,
        None => {
            let exported = export(&receiver, request, &form, &mut tenant).await;
            exported.map(|response| success(&response, form.clone().unwrap_or(BodyFormat::Json)))
        }
    };
    let mut answer = result.unwrap_or_else(|refusal| {
        receiver.note_refused(tenant.as_ref(), &refusal);
        if is_call {
            // All of it is in the head.
            return grpc::failure(&refusal).map(|_| Full::default());
        }
        failure(&refusal, form.unwrap_or(BodyFormat::Json))
    });
    receiver.cors.open(origin, answer.headers_mut());
    let labels = RequestLabels {
        route: if is_known { PATH } else { "other" },
        method,
        status_code: answer.status().as_u16(),
    };
    receiver
        .metrics
        .request_duration
        .get_or_create(&labels)
        .observe(begun.elapsed().as_secs_f64());
    answer
}

/// Leaves in `whose` the tenant that the request is judged to be of.
async fn export(
    receiver: &Receiver,
    request: Request<Received>,
    form: &Result<BodyFormat, ApiError>,
    whose: &mut Option<TenantId>,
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
    if path != PATH {
        let other = || ApiError::new(Kind::NotFound, "only /v1/traces is here");
        return Err(signals::refusal(path).unwrap_or_else(other));
    }
    if request.method() != Method::POST {
        return Err(ApiError::new(Kind::WrongMethod, "use POST"));
    }
    let form = form.clone()?;
    let tenant = receiver
        .tenant("otlp-http", request.headers(), &request.body().client())
        .await?;
    *whose = Some(tenant.clone());
    let encoding = encoding(request.headers())?;
    let mut permit = receiver.in_flight.permit();
    let body = collect(request.into_body(), &receiver.body_limits, &mut permit).await?;
    if body.is_empty() && encoding == Encoding::Identity {
        return Ok(ExportResponse::default());
    }
    let outcome = receiver
        .take("otlp_http", tenant, encoding, form, body, &mut permit)
        .await?;
    Ok(outcome.into())
}

/// How the body is written, and with it the answer.
pub(crate) fn form(headers: &HeaderMap) -> Result<BodyFormat, ApiError> {
    let refuse = || {
        ApiError::new(
            Kind::UnknownEncoding,
            "content type must be application/x-protobuf or application/json",
        )
    };
    let value = headers
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok())
        .ok_or_else(refuse)?;
    let essence = value.split(';').next().unwrap_or_default().trim();
    match essence.to_ascii_lowercase().as_str() {
        PROTOBUF | "application/protobuf" => Ok(BodyFormat::Protobuf),
        JSON => Ok(BodyFormat::Json),
        _ => Err(refuse()),
    }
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

fn success(response: &ExportResponse, form: BodyFormat) -> Response<Full<Bytes>> {
    let body = match form {
        BodyFormat::Protobuf => response.encode_to_vec(),
        BodyFormat::Json => response.to_json().to_string().into_bytes(),
    };
    answer(StatusCode::OK, form, body)
}

pub(crate) fn failure<B: From<Bytes>>(refusal: &ApiError, form: BodyFormat) -> Response<B> {
    let status = Status::from(refusal);
    let body = match form {
        BodyFormat::Protobuf => status.encode_to_vec(),
        BodyFormat::Json => status.to_json().to_string().into_bytes(),
    };
    let mut answer = answer(refusal.kind.otlp_http_status(), form, body);
    if let Some(reason) = refusal.reason_phrase() {
        answer.extensions_mut().insert(reason);
    }
    refusal.write_headers(answer.headers_mut());
    if refusal.kind == Kind::WrongMethod {
        answer.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
    }
    answer
}

fn answer<B: From<Bytes>>(status: StatusCode, form: BodyFormat, body: Vec<u8>) -> Response<B> {
    let mut answer = Response::new(B::from(Bytes::from(body)));
    *answer.status_mut() = status;
    let content_type = HeaderValue::from_static(if form == BodyFormat::Json { JSON } else { PROTOBUF });
    answer.headers_mut().insert(CONTENT_TYPE, content_type);
    answer
}
