//! The HTTP response: its body, its errors, and its labels in metrics.

use std::convert::Infallible;

use bytes::Bytes;
use http::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};

use backend::api_error::{ApiError, Kind};

/// A response depends on the caller's credential, so proxies must not cache it.
pub(crate) const NO_STORE: HeaderValue = HeaderValue::from_static("private, no-store");

/// Body of every response on this port.
pub type ApiBody = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

pub(crate) fn failure(refusal: &ApiError) -> Response<ApiBody> {
    let mut response = Response::new(full(refusal.message.to_string().into_bytes()));
    *response.status_mut() = refusal.kind.http_status();
    // Exporters print the reason phrase; query clients read the body.
    if let Some(reason) = refusal.reason_phrase().filter(|_| refusal.kind == Kind::Misdirected) {
        response.extensions_mut().insert(reason);
    }
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    headers.insert(CACHE_CONTROL, NO_STORE);
    refusal.write_headers(headers);
    if refusal.kind == Kind::WrongMethod {
        headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD, POST"));
    }
    response
}

pub(crate) fn full(body: impl Into<Bytes>) -> ApiBody {
    Full::new(body.into())
        .map_err(|never: Infallible| match never {})
        .boxed_unsync()
}

/// The method as a label of metrics, which has few values whatever clients send.
pub(crate) fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::POST => "POST",
        Method::HEAD => "HEAD",
        _ => "other",
    }
}
