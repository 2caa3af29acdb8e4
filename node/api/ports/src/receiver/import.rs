//! `POST /v1/import` on the OTLP/HTTP port: takes uncompressed OTLP protobuf and returns a [`Receipt`] as JSON.

use admin_protocol::receipt::Receipt;
use http::header::CONTENT_ENCODING;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use model::ownership::OUTLINE_REASON;
use sampling::request::RequestRates;
use settings::Role;

use super::{JSON, Receiver, respond};
use access::{AccessRequest, Sender};
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::body::collect;
use net::client_identity::Client;
use net::grpc::Reply;
use net::otlp_response::{BodyFormat, body_format, failure};

pub(super) async fn serve(receiver: &Receiver, request: Request<LingeringBody>) -> Response<Reply> {
    match import(receiver, request).await {
        Ok(receipt) => respond(StatusCode::OK, JSON, serde_json::json!(receipt).to_string()),
        Err(error) => failure(&error, BodyFormat::Json),
    }
}

async fn import(receiver: &Receiver, request: Request<LingeringBody>) -> Result<Receipt, ApiError> {
    if request.method() != Method::POST {
        return Err(ApiError::new(Kind::WrongMethod, "use POST"));
    }
    let (head, body) = request.into_parts();
    let headers = &head.headers;
    if body_format(headers) != Ok(BodyFormat::Protobuf) || headers.contains_key(CONTENT_ENCODING) {
        return Err(ApiError::new(
            Kind::UnknownEncoding,
            "an import is uncompressed application/x-protobuf",
        ));
    }
    let sender = authorize(receiver, headers, &body.client()).await?;
    let mut permit = receiver.in_flight.permit();
    let body = collect(body, &receiver.body_limits, &mut permit).await?;
    let (body, outlines) = receiver
        .edit(&sender, body, RequestRates::default(), &mut permit)
        .await?;
    // The importer holds at most one request, so the in-flight budget is released for live traffic.
    drop(permit);
    let mut receipt = receiver.ingest.import(sender.tenant, body).await?;
    receipt
        .rejected
        .extend((outlines > 0).then(|| (OUTLINE_REASON.to_owned(), outlines)));
    Ok(receipt)
}

async fn authorize(receiver: &Receiver, headers: &HeaderMap, client: &Client) -> Result<Sender, ApiError> {
    let request = AccessRequest {
        roles: &[Role::Write],
        port: "otlp-http",
        client,
        headers,
    };
    let (sender, is_ambient) = receiver.access.authorize_import(&receiver.tenancy, request).await?;
    if is_ambient {
        receiver.cors.check_named(headers)?;
    }
    Ok(sender)
}
