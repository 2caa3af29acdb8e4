//! Jaeger's collector: `CollectorService` over gRPC and Thrift over HTTP. As in Jaeger, both ports also serve remote
//! sampling.
//!
//! The agent's UDP ports are in [`super::datagram`].

use http::{Request, Response};
use settings::receivers::Port;

use super::Receiver;
use super::converted::{Route, media_type};
use super::cors::Cors;
use super::sampling::{GET_STRATEGY, Sampling};
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::grpc::{self, Reply};

const POST_SPANS: &str = "/jaeger.api_v2.CollectorService/PostSpans";
const TRACES: &str = "/api/traces";

pub(crate) async fn serve(
    receiver: &Receiver,
    sampling: &Sampling,
    port: Port,
    request: Request<LingeringBody>,
) -> Response<Reply> {
    if [GET_STRATEGY, "/api/sampling"].contains(&request.uri().path()) {
        return sampling.serve(receiver, port, request).await;
    }
    let route = route(receiver, port, &request);
    receiver.serve_converted(port, route, &Cors::new(&[]), request).await
}

fn route(receiver: &Receiver, port: Port, request: &Request<LingeringBody>) -> Route {
    match (port, request.uri().path()) {
        (Port::JaegerGrpc, POST_SPANS) if grpc::is_call(request.headers()) => {
            Ok((POST_SPANS, compat::jaeger::from_protobuf))
        }
        (Port::JaegerGrpc, _) => Err(receiver.unknown_path(request, "Jaeger spans over gRPC")),
        (_, TRACES) => match &*media_type(request.headers()) {
            "application/x-thrift" | "application/vnd.apache.thrift.binary" => {
                Ok((TRACES, compat::jaeger::from_thrift))
            }
            _ => Err(ApiError::new(
                Kind::Rejected,
                "content type must be application/x-thrift or application/vnd.apache.thrift.binary",
            )),
        },
        _ => Err(receiver.unknown_path(request, "Jaeger spans as Thrift at /api/traces")),
    }
}
