//! gRPC responses written by hand: a status in the trailers, after messages that are already encoded.
//!
//! All gRPC ports use this for errors. Requests are unframed by [`framing`].

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

pub mod framing;

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use futures::stream::{BoxStream, Stream, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::{Body, Frame, SizeHint};
use prost::Message as _;

use super::rpc_status::Status;
use api_error::{ApiError, Kind};
use framing::ACCEPTED;

const GRPC: &str = "application/grpc";
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const GRPC_DETAILS: HeaderName = HeaderName::from_static("grpc-status-details-bin");
const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// Whether the request is gRPC, in any encoding. Browsers' gRPC-Web is another protocol.
pub fn is_call(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| {
        let rest = value.as_bytes().strip_prefix(GRPC.as_bytes());
        rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
    })
}

pub fn is_protobuf(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| {
        let value = value.as_bytes();
        value == GRPC.as_bytes()
            || value.starts_with(b"application/grpc+proto")
            || value.starts_with(b"application/grpc;")
    })
}

/// The successful response of a unary call.
pub fn reply(message: &[u8]) -> Response<Reply> {
    stream(wire::grpc::frame(message).into())
}

/// A successful response of any number of messages, each with its prefix.
pub fn stream(messages: Bytes) -> Response<Reply> {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
    let mut response = Response::new(Reply {
        message: Some(messages),
        later: None,
        trailers: Some(trailers),
    });
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
    response
}

/// A successful response whose messages are sent as they come.
pub fn live_stream(messages: impl Stream<Item = Vec<u8>> + Send + 'static) -> Response<Reply> {
    let framed = messages.map(|message| wire::grpc::frame(&message).into());
    stream(Bytes::new()).map(|reply| Reply {
        message: None,
        later: Some(framed.boxed()),
        ..reply
    })
}

/// A Trailers-Only response: the error is entirely in the headers.
pub fn failure(refusal: &ApiError) -> Response<Reply> {
    let mut response = Response::new(Reply::default());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(GRPC));
    headers.insert(GRPC_STATUS, HeaderValue::from(refusal.kind.grpc_code()));
    if let Ok(message) = HeaderValue::from_str(&percent_encode(&refusal.message)) {
        headers.insert(GRPC_MESSAGE, message);
    }
    if refusal.retry_after.is_some() {
        // gRPC sends binary metadata as base64 without padding.
        let details = STANDARD_NO_PAD.encode(Status::from(refusal).encode_to_vec());
        if let Ok(details) = HeaderValue::from_str(&details) {
            headers.insert(GRPC_DETAILS, details);
        }
    }
    if refusal.kind == Kind::UnknownEncoding {
        headers.insert(GRPC_ACCEPT_ENCODING, ACCEPTED);
    }
    response
}

/// `grpc-message` is percent-encoded: printable ASCII except `%` as it is, all else as `%XX`.
pub(crate) fn percent_encode(text: &str) -> String {
    const ESCAPED: percent_encoding::AsciiSet = percent_encoding::CONTROLS.add(b'%');
    percent_encoding::utf8_percent_encode(text, &ESCAPED).to_string()
}

/// The body of a response: data frames, then trailers. Without trailers it is an ordinary HTTP body.
#[derive(Default)]
pub struct Reply {
    message: Option<Bytes>,
    /// The frames of a [`live_stream`].
    later: Option<BoxStream<'static, Bytes>>,
    trailers: Option<HeaderMap>,
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reply")
            .field("trailers", &self.trailers)
            .finish_non_exhaustive()
    }
}

impl From<Bytes> for Reply {
    fn from(body: Bytes) -> Self {
        Self {
            message: Some(body),
            later: None,
            trailers: None,
        }
    }
}

impl Body for Reply {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if let Some(later) = &mut self.later {
            match ready!(later.poll_next_unpin(cx)) {
                Some(message) => self.message = Some(message),
                None => self.later = None,
            }
        }
        let frame = match self.message.take() {
            Some(message) => Some(Frame::data(message)),
            None => self.trailers.take().map(Frame::trailers),
        };
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.message.is_none() && self.trailers.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        if self.later.is_some() {
            return SizeHint::default();
        }
        SizeHint::with_exact(self.message.as_ref().map_or(0, |message| message.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    //! Tests the encoding of `grpc-message`.

    use super::*;

    #[test]
    fn messages_are_percent_encoded() {
        assert_eq!(percent_encode("a b%\n\u{e4}"), "a b%25%0A%C3%A4");
    }
}
