//! Turns an answer into a response: where it is encoded, its size limit, and its compression.

use http::header::{CACHE_CONTROL, CONTENT_ENCODING, VARY};
use http::{HeaderValue, Response};
use http_body_util::BodyExt as _;

use super::Api;
use crate::api::answer::response::{ApiBody, NO_STORE, failure, full};
use crate::api::answer::{self, EncodedAnswer, compression, plain};
use backend::api_error::ApiError;

/// Results larger than this are encoded on a separate thread pool.
const ENCODE_INLINE_BYTES_MAX: usize = 256 << 10;

impl Api {
    /// Runs an encoder, on the encoding pool if the answer is large: that takes hundreds of milliseconds, during which
    /// an I/O thread would serve no other request.
    pub(crate) async fn run_encoder(
        &self,
        held_bytes: usize,
        encoder: impl FnOnce() -> Result<EncodedAnswer, ApiError> + Send + 'static,
    ) -> Result<EncodedAnswer, ApiError> {
        if held_bytes <= ENCODE_INLINE_BYTES_MAX {
            encoder()
        } else {
            self.encoding_pool.run(encoder).await?
        }
    }

    /// Enforces `query.response_bytes_max`, and compresses a large body if the client accepts gzip.
    pub(crate) fn encode(&self, answer: EncodedAnswer, wants_gzip: bool) -> Response<ApiBody> {
        let EncodedAnswer {
            status,
            body,
            mut headers,
            held,
            is_trace,
        } = answer;
        let bytes_max = self.settings.query.response_bytes_max;
        // The default is too small for the long run of an agent.
        let is_exempt = || is_trace && bytes_max == settings::query::QuerySettings::default().response_bytes_max;
        if body.len() as u64 > bytes_max.bytes() && !is_exempt() && !plain::is_open_metrics(&headers) {
            return failure(&answer::too_large(bytes_max));
        }
        headers.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
        headers.entry(CACHE_CONTROL).or_insert(NO_STORE);
        let body = if wants_gzip && body.len() >= compression::BYTES_MIN {
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            compression::gzip(body, &self.encoding_pool)
        } else {
            full(body)
        };
        let body = match held.bytes() {
            0 => body,
            // The memory is released when the body has been sent or dropped.
            _ => body
                .map_frame(move |frame| {
                    let _counted = &held;
                    frame
                })
                .boxed_unsync(),
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        response
    }
}
