//! Zipkin's receiver: chooses the converter by path and content type, and handles CORS.

use bytes::Bytes;
use compat::zipkin;
use http::header::ORIGIN;
use http::{Request, Response};
use settings::receivers::Port;

use super::Receiver;
use super::converted::{Route, failure, media_type};
use super::cors::Cors;
use net::LingeringBody;
use net::grpc::{self, Reply};

const V1: &str = "/api/v1/spans";
const V2: &str = "/api/v2/spans";
const REPORT: &str = "/zipkin.proto3.SpanService/Report";

pub(crate) async fn serve(receiver: &Receiver, cors: &Cors, request: Request<LingeringBody>) -> Response<Reply> {
    let origin = request.headers().get(ORIGIN).cloned();
    let mut response = match cors.preflight(request.method(), request.headers()) {
        Some(Ok(allowed)) => allowed.map(|_| Bytes::new().into()),
        Some(Err(refusal)) => failure(&refusal, false),
        None => {
            let route = route(receiver, cors, &request);
            receiver.serve_converted(Port::Zipkin, route, cors, request).await
        }
    };
    cors.add_headers(origin, response.headers_mut());
    response
}

fn route(receiver: &Receiver, cors: &Cors, request: &Request<LingeringBody>) -> Route {
    let (path, headers) = (request.uri().path(), request.headers());
    if path == REPORT && grpc::is_call(headers) {
        return Ok((REPORT, zipkin::from_protobuf));
    }
    let media_type = media_type(headers);
    // Any content type is taken as JSON, and browsers post text and forms to any host without a preflight.
    if !["application/json", "application/x-protobuf", "application/x-thrift"].contains(&&*media_type) {
        cors.check_allowed(headers)?;
    }
    match (path.strip_prefix("/zipkin").unwrap_or(path), &*media_type) {
        (V2, "application/x-protobuf" | "application/protobuf") => Ok((V2, zipkin::from_protobuf)),
        (V2, _) => Ok((V2, zipkin::from_json)),
        (V1, "application/x-thrift") => Ok((V1, zipkin::from_thrift_v1)),
        (V1, _) => Ok((V1, zipkin::from_json_v1)),
        _ => Err(receiver.unknown_path(request, "Zipkin spans at /api/v2/spans and /api/v1/spans")),
    }
}
