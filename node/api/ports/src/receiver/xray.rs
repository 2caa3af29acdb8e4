//! The X-Ray receiver's TCP port: the calls that the daemon would forward to AWS, served in AWS's JSON protocol.
//!
//! The sampling calls need no credential: SDKs cannot send one, and the responses hold only two numbers from the
//! settings. Segments are authorized as on every other port. AWS signatures are not verified.

use std::time::Instant;

use compat::xray::{self, Sampling};
use http::header::ORIGIN;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use model::TenantId;
use serde_json::{Value, json};
use settings::receivers::{Port, XraySettings};
use wire::inflate::inflate;

use super::{JSON, Receiver, refuse, respond};
use access::tenant::TENANT_HEADER;
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::grpc::Reply;

const SEGMENTS: &str = "/TraceSegments";
const RULES: &str = "/GetSamplingRules";
const TARGETS: &str = "/SamplingTargets";
const TELEMETRY: &str = "/TelemetryRecords";

pub(crate) async fn serve(
    receiver: &Receiver,
    settings: &XraySettings,
    mut request: Request<LingeringBody>,
) -> Response<Reply> {
    let started = Instant::now();
    if let Some(name) = settings.tenant.as_ref().and_then(|name| name.parse().ok()) {
        request.headers_mut().entry(TENANT_HEADER).or_insert(name);
    }
    let mut tenant = receiver.unverified_tenant(request.headers());
    let sampling = Sampling {
        rate: settings.rate,
        reservoir: settings.reservoir,
    };
    let route = [SEGMENTS, RULES, TARGETS, TELEMETRY]
        .into_iter()
        .find(|path| *path == request.uri().path());
    let result = match route {
        None => Err(receiver.unknown_path(&request, "X-Ray's segments and sampling rules")),
        Some(_) if request.method() != Method::POST => Err(ApiError::new(Kind::WrongMethod, "use POST")),
        // Any content type is accepted here, and browsers post text to any host without a preflight.
        Some(_) if request.headers().contains_key(ORIGIN) => {
            Err(ApiError::new(Kind::Forbidden, "this port is not for browsers"))
        }
        Some(SEGMENTS) => put_segments(receiver, request, &mut tenant).await,
        Some(RULES) => Ok(sampling.rules()),
        Some(TARGETS) => Ok(sampling.targets(receiver.unix_ms() / 1_000)),
        Some(_) => Ok(json!({})),
    };
    let response = match result {
        Ok(body) => respond(StatusCode::OK, JSON, body.to_string()),
        Err(error) => {
            receiver.note_refused(tenant.as_ref(), &error);
            failure(&error)
        }
    };
    net::observe_request(&receiver.metrics, route.unwrap_or("other"), "POST", &response, started);
    response
}

/// Sets `authorized_tenant` as soon as the request's tenant is known.
async fn put_segments(
    receiver: &Receiver,
    request: Request<LingeringBody>,
    authorized_tenant: &mut Option<TenantId>,
) -> Result<Value, ApiError> {
    let port = Port::XrayTcp;
    let sender = receiver
        .sender(port.name(), request.headers(), &request.body().client())
        .await?;
    *authorized_tenant = Some(sender.tenant.clone());
    let (encoding, limits) = (super::otlp_http::encoding(request.headers())?, receiver.inflate_limits);
    let mut permit = receiver.in_flight.permit();
    let body = receiver.read_body(request.into_body(), &mut permit).await?;
    let convert = move || -> Result<_, ApiError> {
        let body = inflate(encoding, body, &limits).map_err(refuse)?;
        Ok(xray::from_request(&body, limits.bytes_max)?)
    };
    let (converted, mut unprocessed) = receiver.cpu.run(convert).await??;
    let outcome = receiver
        .ingest_converted(port.transport().unwrap_or_default(), &sender, converted, &mut permit)
        .await?;
    if outcome.rejected_spans > 0 {
        // Ingest counts rejected spans and does not keep their ids.
        unprocessed.push(json!({"ErrorCode": "Rejected", "Message": outcome.message}));
    }
    Ok(json!({"UnprocessedTraceSegments": unprocessed}))
}

fn failure(error: &ApiError) -> Response<Reply> {
    let status = error.kind.otlp_http_status();
    let name = match status.as_u16() {
        401 | 403 => "AccessDeniedException",
        429 => "ThrottledException",
        500.. => "ServiceUnavailable",
        _ => "InvalidRequestException",
    };
    let mut response = respond(status, JSON, json!({"message": error.message}).to_string());
    error.write_headers(response.headers_mut());
    response
        .headers_mut()
        .insert("x-amzn-errortype", HeaderValue::from_static(name));
    response
}
