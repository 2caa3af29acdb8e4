//! The Zipkin, Jaeger and AWS X-Ray protocols and OTLP's log events, as pure functions.
//!
//! ```text
//! spans:    request body ─► Converter ─► OTLP bytes ─► ingest, as if OTLP had been sent
//! queries:  request ─► plan::Plan (TraceQL and an encoder) ─► `ports` runs it ─► response in the caller's format
//! ```
//!
//! Invariants:
//! - A converter is deterministic: resources are in order of first appearance, attributes in the order sent. A repeated
//!   request is recognised by the hash of the converted bytes.
//! - A converter holds one decoded span at a time, of at most [`ITEMS_MAX`] list items, and stops when its output exceeds the
//!   size it was given. Nothing is allocated because of a length that the input claims.
//!
//! Out of scope: invalid ids, invalid UTF-8, missing start times and tenants' limits (`wire::ingest` handles them for all
//! protocols); sockets, credentials and status codes (`ports`).

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod dependencies;
#[doc(hidden)]
pub mod fuzzing;
pub mod jaeger;
pub mod json;
pub mod logs;
pub mod otlp;
pub mod plan;
mod protobuf;
mod stored;
mod thrift;
mod traceql;
pub mod xray;
pub mod zipkin;

use model::proto::Malformed;

/// Maximum number of tags, logs, log fields, references or annotations of one span. An item of one byte decodes to
/// about a hundred bytes.
pub const ITEMS_MAX: usize = 65_536;

/// Converts a request body to at most the given number of OTLP bytes.
pub type Converter = fn(&[u8], usize) -> Result<ConvertedRequest>;

/// The spans of one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConvertedRequest {
    /// An `ExportTraceServiceRequest`; empty when there are no spans.
    pub request: Vec<u8>,
    /// Parts of spans that were left out, by metric label.
    pub cut: Vec<(&'static str, u64)>,
    /// Spans that were skipped as incomplete or invalid, by metric label.
    pub skipped: Vec<(&'static str, u64)>,
}

/// Why a request is refused as a whole.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Malformed(String),
    /// A valid part of the protocol that Vivace does not implement.
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("{0}")]
    NotFound(String),
    #[error("the spans have over {limit} bytes after conversion")]
    TooLarge { limit: usize },
    #[error("a span has over {ITEMS_MAX} tags, logs, references or annotations")]
    TooManyItems,
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::Malformed(message.into())
    }
}

impl From<Malformed> for Error {
    fn from(error: Malformed) -> Self {
        Self::Malformed(format!("invalid protobuf: {error}"))
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        let text = error.to_string();
        if text.starts_with("recursion limit exceeded") {
            return Self::Malformed(format!("the JSON is nested deeper than {}", json::DEPTH_MAX));
        }
        // The part before "expected" quotes the input, which may be large or private.
        let start = text.rfind(", expected ").map_or(0, |at| at + 2);
        Self::Malformed(format!("invalid JSON: {}", &text[start..]))
    }
}

pub(crate) fn check_size(bytes: usize, bytes_max: usize) -> Result<()> {
    match bytes > bytes_max {
        true => Err(Error::TooLarge { limit: bytes_max }),
        false => Ok(()),
    }
}

/// Counts the list items of one span against [`ITEMS_MAX`].
#[derive(Debug, Default)]
pub(crate) struct ItemCount(usize);

impl ItemCount {
    pub(crate) fn push<T>(&mut self, list: &mut Vec<T>, item: T) -> Result<()> {
        if self.0 == ITEMS_MAX {
            return Err(Error::TooManyItems);
        }
        self.0 += 1;
        list.push(item);
        Ok(())
    }
}

impl From<Error> for api_error::ApiError {
    fn from(error: Error) -> Self {
        let kind = match error {
            Error::Malformed(_) => api_error::Kind::Rejected,
            Error::Unsupported(_) => api_error::Kind::UnknownEncoding,
            Error::NotFound(_) => api_error::Kind::NotFound,
            Error::TooManyItems => api_error::Kind::TooLarge,
            Error::TooLarge { limit } => {
                let setting = ("listen.request_bytes_max", settings::ByteSize(limit as u64));
                return Self::over_limit(api_error::Kind::TooLarge, error, setting, "send smaller batches");
            }
        };
        Self::new(kind, error.to_string())
    }
}
