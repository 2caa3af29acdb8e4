//! The steps that Zipkin's and Jaeger's receivers share, over HTTP and gRPC: authorize, read, convert to OTLP, store,
//! respond.
//!
//! These protocols have no partial success. A request succeeds if any span was stored or it held none; spans rejected
//! from a successful request appear only in the metrics and at `/api/status/ingest`.

use std::time::Instant;

use compat::{ConvertedRequest, Converter};
use http::header::{ALLOW, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use settings::receivers::Port;
use wire::inflate::{Encoding, inflate};

use super::cors::Cors;
use super::{INLINE_BYTES_MAX, Receiver, TEXT, refuse, respond};
use crate::api::server::ports::Purpose;
use access::Sender;
use backend::api_error::{ApiError, Kind};
use net::LingeringBody;
use net::grpc::framing;
use net::grpc::{self, Reply};

/// The path pattern of a request, for metrics, and the converter of its body.
pub(super) type Route = Result<(&'static str, Converter), ApiError>;

impl Receiver {
    /// Serves a request that carries spans.
    pub(super) async fn serve_converted(
        &self,
        port: Port,
        route: Route,
        cors: &Cors,
        request: Request<LingeringBody>,
    ) -> Response<Reply> {
        let (started, is_call) = (Instant::now(), grpc::is_call(request.headers()));
        let pattern = route.as_ref().map_or("other", |(pattern, _)| *pattern);
        let mut tenant = self.unverified_tenant(request.headers());
        let result = async {
            let (_, convert) = route?;
            if request.method() != Method::POST {
                return Err(ApiError::new(Kind::WrongMethod, "use POST"));
            }
            let authorized = self
                .sender_with_cors(cors, port.name(), request.headers(), &request.body().client())
                .await?;
            tenant = Some(authorized.tenant.clone());
            self.receive(port, convert, &authorized, request).await
        };
        let response = match result.await {
            Ok(()) if is_call => grpc::reply(&[]),
            Ok(()) => respond(StatusCode::ACCEPTED, TEXT, String::new()),
            Err(refusal) => {
                self.note_refused(tenant.as_ref(), &refusal);
                failure(&refusal, is_call)
            }
        };
        net::observe_request(&self.metrics, pattern, "POST", &response, started);
        response
    }

    async fn receive(
        &self,
        port: Port,
        convert: Converter,
        sender: &Sender,
        request: Request<LingeringBody>,
    ) -> Result<(), ApiError> {
        let is_call = grpc::is_call(request.headers());
        let mut encoding = match is_call {
            true => framing::declared(request.headers())?,
            false => super::otlp_http::encoding(request.headers())?,
        };
        let mut permit = self.in_flight.permit();
        let mut body = self.read_body(request.into_body(), &mut permit).await?;
        if is_call {
            encoding = framing::open(&mut body, encoding)?;
        }
        if body.is_empty() {
            return Ok(());
        }
        let is_small = encoding == Encoding::Identity && body.len() <= INLINE_BYTES_MAX;
        let limits = self.inflate_limits;
        let work = move || -> Result<ConvertedRequest, ApiError> {
            match &*inflate(encoding, body, &limits).map_err(refuse)? {
                [] => Ok(ConvertedRequest::default()),
                body => Ok(convert(body, limits.bytes_max)?),
            }
        };
        let converted = if is_small { work()? } else { self.cpu.run(work).await?? };
        // The original body has been dropped, so a new permit covers the converted bytes.
        permit = self.in_flight.permit();
        let transport = port.transport().unwrap_or_default();
        let outcome = self.ingest_converted(transport, sender, converted, &mut permit).await?;
        if outcome.accepted_spans == 0 && outcome.rejected_spans > 0 {
            return Err(ApiError::new(Kind::Rejected, outcome.message));
        }
        Ok(())
    }

    /// The error for a path that this port does not serve. OTLP exporters are told the right port.
    pub(super) fn unknown_path(&self, request: &Request<LingeringBody>, here: &str) -> ApiError {
        let path = request.uri().path();
        let (wanted, kind) = match grpc::is_call(request.headers()) {
            true => (Purpose::of_call(path), Kind::WrongMethod),
            false => (Purpose::of_request(path), Kind::NotFound),
        };
        match wanted {
            Some(wanted) => self.ports.refuse_at(here, wanted),
            None => ApiError::new(kind, format!("this port is for {here}")),
        }
    }
}

/// The content type in lower case, without parameters.
pub(super) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let essence = value.and_then(|value| value.split(';').next());
    essence.unwrap_or_default().trim().to_ascii_lowercase()
}

/// An error response: one line of text, or a gRPC status.
pub(super) fn failure(refusal: &ApiError, is_call: bool) -> Response<Reply> {
    if is_call {
        return grpc::failure(refusal);
    }
    let mut response = respond(refusal.kind.otlp_http_status(), TEXT, format!("{}\n", refusal.message));
    refusal.write_headers(response.headers_mut());
    if refusal.kind == Kind::WrongMethod {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
    }
    response
}
