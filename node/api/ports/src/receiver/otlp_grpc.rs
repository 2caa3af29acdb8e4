//! The OTLP/gRPC receiver: `TraceService/Export` and `LogsService/Export`, implemented directly on HTTP/2.
//!
//! The service is handwritten because the message must stay bytes: a generated service decodes every span into structs, which
//! costs more than all the rest of ingest. A unary call is simple: a five-byte prefix, a message, and a status in the
//! trailers. This also provides Snappy, which tonic lacks.
//!
//! Non-gRPC requests, including HTTP/1.1, get an error that names the right port. It is encoded as OTLP/HTTP, which
//! most such clients use.

use std::sync::Arc;
use std::time::Instant;

use http::{Request, Response, Version};
use model::TenantId;
use prost::Message as _;

use super::health::Probe;
use super::{Receiver, signals};
use crate::api::server::ports::Purpose;
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::grpc::{Reply, failure, framing, is_call, is_protobuf, reply};
use net::otlp_response::{self, BodyFormat};
use net::rpc_status::ExportResponse;
use telemetry::metrics::RequestLabels;

const PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const LOGS_PATH: &str = "/opentelemetry.proto.collector.logs.v1.LogsService/Export";

/// Serves one request of the OTLP/gRPC port.
pub async fn serve(receiver: Arc<Receiver>, request: Request<LingeringBody>) -> Response<Reply> {
    if let Some(probe) = Probe::of(&request) {
        return Box::pin(probe.answer(&receiver.readiness, request)).await;
    }
    let started = Instant::now();
    let route = receiver.route_of(request.uri().path(), [PATH, LOGS_PATH]);
    let format = (!is_call(request.headers()))
        .then(|| otlp_response::body_format(request.headers()).unwrap_or(BodyFormat::Json));
    let mut tenant = receiver.unverified_tenant(request.headers());
    let result = export(&receiver, route, request, &mut tenant).await;
    let code = result.as_ref().map_or_else(|refusal| refusal.kind.grpc_code(), |_| 0);
    let response = match result {
        Ok(response) => reply(&response.encode_to_vec()),
        Err(refusal) => {
            receiver.note_refused(tenant.as_ref(), &refusal);
            match format {
                // A client that does not speak gRPC would take status 200 with a gRPC error for success.
                Some(format) => otlp_response::failure(&refusal, format),
                None => failure(&refusal),
            }
        }
    };
    let labels = RequestLabels {
        route: route.unwrap_or("other"),
        method: "gRPC",
        status_code: u16::try_from(code).unwrap_or_default(),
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
    authorized_tenant: &mut Option<TenantId>,
) -> Result<ExportResponse, ApiError> {
    let headers = request.headers();
    let path = request.uri().path();
    if !is_call(headers) {
        let wanted = Purpose::of_request(path).unwrap_or(Purpose::OtlpHttp);
        return Err(receiver.ports.refuse(Purpose::OtlpGrpc, wanted));
    }
    if request.version() != Version::HTTP_2 {
        return Err(ApiError::new(
            Kind::Misdirected,
            "gRPC needs HTTP/2, and this call came over HTTP/1.1: a proxy before this port must pass HTTP/2 on",
        ));
    }
    if Purpose::of_call(path) == Some(Purpose::Queries) {
        return Err(receiver.ports.refuse(Purpose::OtlpGrpc, Purpose::Queries));
    }
    if route.is_none() {
        let other = || ApiError::new(Kind::UnknownEncoding, "only the OTLP trace service is here");
        return Err(signals::refusal(path).unwrap_or_else(other));
    }
    if !is_protobuf(headers) {
        return Err(ApiError::new(
            Kind::UnknownEncoding,
            "content type must be application/grpc or application/grpc+proto",
        ));
    }
    let sender = receiver.sender("otlp-grpc", headers, &request.body().client()).await?;
    *authorized_tenant = Some(sender.tenant.clone());
    let declared = framing::declared(headers)?;
    let mut permit = receiver.in_flight.permit();
    let mut body = receiver.read_body(request.into_body(), &mut permit).await?;
    let encoding = framing::open(&mut body, declared)?;
    if body.is_empty() {
        return Ok(ExportResponse::default());
    }
    if route == Some(LOGS_PATH) {
        let stored = receiver.ingest_logs(&sender, encoding, BodyFormat::Protobuf, body, &mut permit);
        return Ok(Box::pin(stored).await?.into());
    }
    let outcome = receiver
        .ingest_otlp("otlp_grpc", &sender, encoding, BodyFormat::Protobuf, body, &mut permit)
        .await?;
    Ok(outcome.into())
}
