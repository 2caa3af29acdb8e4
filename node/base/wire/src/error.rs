//! Errors in incoming bytes, classified by the action that the sender should take.
//!
//! `api_error` derives HTTP status, gRPC code and metric label from [`Kind`], in one place.

use model::limit::GroupedDigits;
use model::proto::Malformed;

use crate::ingest::{DISTINCT_MAX, NODES_MAX};

/// How the caller should handle an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Fix the request; sending it again cannot help. HTTP 400, INVALID_ARGUMENT.
    Rejected,
    /// Send a smaller request. HTTP 413, RESOURCE_EXHAUSTED without retry info.
    TooLarge,
    /// Use another content encoding. HTTP 415, UNIMPLEMENTED.
    UnknownEncoding,
    /// Data written by Vivace itself cannot be decoded: repair it from a peer.
    Corrupt,
}

/// Why bytes were refused.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An unsupported `Content-Encoding` or `grpc-encoding`.
    #[error("unsupported content encoding {0:?}")]
    UnknownEncoding(String),
    /// The body is larger than accepted once decompressed.
    #[error("request body exceeds {limit} bytes after decompression")]
    BodyTooLarge {
        /// The accepted size.
        limit: usize,
    },
    /// A decompression bomb: the body expands by more than the accepted ratio.
    #[error("request body decompresses to more than {ratio} times its size")]
    Bomb {
        /// The accepted ratio.
        ratio: usize,
    },
    /// The request's resources and scopes are too large to be copied for each shard that has spans of them.
    #[error(
        "the request's resources and scopes exceed {limit} bytes when repeated for each shard: send smaller batches"
    )]
    Repeated {
        /// The accepted size.
        limit: usize,
    },
    /// The compressed stream is broken.
    #[error("cannot decompress {encoding} body")]
    Decompress {
        /// The encoding that was declared.
        encoding: &'static str,
        /// The decompressor's error.
        #[source]
        source: std::io::Error,
    },
    /// Bytes follow the end of the compressed stream.
    #[error("bytes follow the end of the {encoding} stream")]
    TrailingBytes {
        /// The encoding that was declared.
        encoding: &'static str,
    },
    /// The body is not a trace export request.
    #[error("malformed OTLP request at byte {position}")]
    Otlp {
        /// Offset in the decompressed body of the message that could not be read.
        position: usize,
        #[source]
        source: Malformed,
    },
    /// The body is not OTLP/JSON.
    #[error("malformed OTLP/JSON at byte {position}: {reason}")]
    Json {
        /// Offset in the decompressed body.
        position: usize,
        reason: JsonReason,
    },
    /// An internal frame cannot be decoded.
    #[error("corrupt frame: {0}")]
    Frame(#[from] FrameReason),
    /// A message that should have been checked at ingest cannot be decoded.
    #[error("stored message is malformed")]
    Stored(#[from] Malformed),
}

/// Why a JSON text is invalid, as reported to the client. Never quotes the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JsonReason {
    /// The text ends too early.
    #[error("unexpected end")]
    End,
    /// An unexpected byte.
    #[error("unexpected character")]
    Character,
    /// Bytes after the end of the request.
    #[error("trailing characters")]
    Trailing,
    /// Not UTF-8.
    #[error("invalid UTF-8")]
    Utf8,
    /// JSON that is not OTLP's, with a sentence on what it is.
    #[error(r#"no span was found: {0}; expected OTLP/JSON: {{"resourceSpans":[{{"scopeSpans":[{{"spans":[…]}}]}}]}}"#)]
    Foreign(&'static str),
    /// Zero bytes alternate with others.
    #[error("the text is UTF-16 without a byte order mark: encode it as UTF-8")]
    Utf16,
    /// A bad `\` escape, or half of a surrogate pair.
    #[error("invalid escape in string")]
    Escape,
    /// A control character inside a string.
    #[error("control character in string")]
    Control,
    /// An invalid JSON number.
    #[error("invalid number")]
    Number,
    /// The value does not have the field's type.
    #[error("field {0} wants {1}")]
    Type(&'static str, &'static str),
    /// An integer that does not fit its field.
    #[error("field {0}: integer out of range")]
    Range(&'static str),
    /// An id that is not hexadecimal.
    #[error("field {0}: not hexadecimal")]
    Hex(&'static str),
    /// Bytes that are not base64.
    #[error("field {0}: not base64")]
    Base64(&'static str),
    /// An unknown enumeration name.
    #[error("field {0}: unknown enumeration name")]
    Enum(&'static str),
    /// The same field twice in one object, or two members of a value.
    #[error("field {0} is given twice")]
    Duplicate(&'static str),
    /// Nested deeper than accepted.
    #[error("nested deeper than {}", crate::json::DEPTH_MAX)]
    TooDeep,
}

/// Why a frame is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameReason {
    /// The frame ends too early.
    #[error("it ends too early")]
    Truncated,
    /// The tag is not that of the expected frame type.
    #[error("it starts with another tag")]
    Tag,
    /// The format is newer than this program.
    #[error("its format {0} is not known")]
    Format(u8),
    /// The tenant id is invalid.
    #[error("its tenant name is not valid")]
    Tenant,
    /// A length, count or index that contradicts the rest.
    #[error("its counts contradict each other")]
    Count,
    /// The decompressed payload does not match the header.
    #[error("its payload does not decompress")]
    Payload,
}

impl Error {
    /// Classifies the error for the caller.
    pub fn kind(&self) -> Kind {
        match self {
            Self::UnknownEncoding(_) => Kind::UnknownEncoding,
            Self::BodyTooLarge { .. } | Self::Repeated { .. } | Self::Bomb { .. } => Kind::TooLarge,
            Self::Decompress { .. } | Self::TrailingBytes { .. } | Self::Otlp { .. } | Self::Json { .. } => {
                Kind::Rejected
            }
            Self::Frame(_) | Self::Stored(_) => Kind::Corrupt,
        }
    }

    /// The message and those of its causes in one line, for the client.
    pub fn to_client_text(&self) -> String {
        // The variant cannot say which of the two counts was exceeded.
        if let Self::Otlp {
            source: Malformed::TooMany,
            ..
        } = self
        {
            return format!(
                "the request has more than {} attributes and list members, or more than {} different resources or scopes: \
                 send smaller batches",
                GroupedDigits(NODES_MAX as u64),
                GroupedDigits(DISTINCT_MAX as u64)
            );
        }
        let mut text = self.to_string();
        let mut cause = std::error::Error::source(self);
        while let Some(inner) = cause {
            text.push_str(": ");
            text.push_str(&inner.to_string());
            cause = inner.source();
        }
        text
    }
}

impl From<Error> for api_error::ApiError {
    fn from(error: Error) -> Self {
        let kind = match error.kind() {
            Kind::Rejected => api_error::Kind::Rejected,
            Kind::TooLarge => api_error::Kind::TooLarge,
            Kind::UnknownEncoding => api_error::Kind::UnknownEncoding,
            Kind::Corrupt => api_error::Kind::Internal,
        };
        Self::new(kind, error.to_client_text())
    }
}
