//! The API's error type: classified by the client's next step, and mapped to HTTP and gRPC status codes.
//!
//! Owns [`ApiError`] and [`Kind`]. Status codes, gRPC codes, metric labels and whether a client may retry are derived
//! from [`Kind`] here and nowhere else; each crate above converts its own errors to this type.

mod partial_success;

use std::borrow::Cow;
use std::fmt::Display;
use std::time::Duration;

use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use hyper::ext::ReasonPhrase;
use tonic::Code;

pub use partial_success::IngestOutcome;

/// How the client should handle the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Fix the request.
    Rejected,
    /// Fix the client: it violates the gRPC protocol.
    Protocol,
    /// Present a valid credential.
    Unauthenticated,
    /// Ask an administrator.
    Forbidden,
    /// The resource does not exist.
    NotFound,
    /// Read the resource again: somebody else has changed it.
    Conflict,
    /// Use another method.
    WrongMethod,
    /// Use another port of this node.
    Misdirected,
    /// Send faster.
    TooSlow,
    /// Send a smaller request; a retry cannot succeed.
    TooLarge,
    /// Use another encoding or content type.
    UnknownEncoding,
    /// Narrow the query; the response would exceed a limit.
    AnswerTooLarge,
    /// Back off and retry; nothing was accepted.
    Throttled,
    /// Retry; the request may or may not have taken effect.
    Unavailable,
    /// Narrow the query or retry; the deadline has passed.
    TimedOut,
    /// The client disconnected.
    Cancelled,
    /// Report a bug.
    Internal,
}

/// Why a request was not served.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub kind: Kind,
    /// The message for the client. Names the field or the limit, and never quotes a body.
    pub message: Cow<'static, str>,
    /// The retry delay; one second by default for [`Kind::Throttled`] and [`Kind::Unavailable`].
    pub retry_after: Option<Duration>,
    /// Values of `WWW-Authenticate`.
    pub challenges: &'static [&'static str],
}

impl Kind {
    pub const ALL: [Self; 17] = [
        Self::Rejected,
        Self::Protocol,
        Self::Unauthenticated,
        Self::Forbidden,
        Self::NotFound,
        Self::Conflict,
        Self::WrongMethod,
        Self::Misdirected,
        Self::TooSlow,
        Self::TooLarge,
        Self::UnknownEncoding,
        Self::AnswerTooLarge,
        Self::Throttled,
        Self::Unavailable,
        Self::TimedOut,
        Self::Cancelled,
        Self::Internal,
    ];

    /// The inverse of [`Kind::label`]; nodes send errors to each other by label.
    pub fn from_label(label: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.label() == label)
    }

    /// The HTTP status; the same as Tempo's where Tempo has the case.
    pub fn http_status(self) -> StatusCode {
        match self {
            Self::Rejected | Self::Protocol => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Conflict => StatusCode::CONFLICT,
            Self::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            Self::Misdirected => StatusCode::MISDIRECTED_REQUEST,
            Self::TooSlow => StatusCode::REQUEST_TIMEOUT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::UnknownEncoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::AnswerTooLarge => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Throttled => StatusCode::TOO_MANY_REQUESTS,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::TimedOut => StatusCode::GATEWAY_TIMEOUT,
            // 499, nginx's code, which Tempo uses too. The client has disconnected, so only the metrics record it.
            Self::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// HTTP status for OTLP exporters, which retry only on 429, 502, 503 or 504: a body that was delayed by a bad
    /// connection must not be lost.
    pub fn otlp_http_status(self) -> StatusCode {
        match self {
            Self::TooSlow => StatusCode::SERVICE_UNAVAILABLE,
            kind => kind.http_status(),
        }
    }

    /// gRPC status. RESOURCE_EXHAUSTED is retried by OTLP clients only when it carries RetryInfo, so a body that is too
    /// large may share it with a full queue.
    pub fn grpc_code(self) -> i32 {
        let code = match self {
            Self::Rejected => Code::InvalidArgument,
            Self::Unauthenticated => Code::Unauthenticated,
            Self::Forbidden => Code::PermissionDenied,
            Self::NotFound => Code::NotFound,
            Self::Conflict => Code::Aborted,
            Self::WrongMethod | Self::Misdirected | Self::UnknownEncoding => Code::Unimplemented,
            Self::TooSlow | Self::TimedOut => Code::DeadlineExceeded,
            Self::TooLarge | Self::AnswerTooLarge | Self::Throttled => Code::ResourceExhausted,
            Self::Unavailable => Code::Unavailable,
            Self::Cancelled => Code::Cancelled,
            // gRPC prescribes INTERNAL for a client's protocol violation too; the metric labels distinguish the two.
            Self::Internal | Self::Protocol => Code::Internal,
        };
        code as i32
    }

    /// Metric label; kept stable.
    pub fn label(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Protocol => "protocol",
            Self::Unauthenticated => "unauthenticated",
            Self::Forbidden => "forbidden",
            Self::NotFound => "not_found",
            Self::Conflict => "conflict",
            Self::WrongMethod => "wrong_method",
            Self::Misdirected => "misdirected",
            Self::TooSlow => "too_slow",
            Self::TooLarge => "too_large",
            Self::UnknownEncoding => "unknown_encoding",
            Self::AnswerTooLarge => "answer_too_large",
            Self::Throttled => "throttled",
            Self::Unavailable => "unavailable",
            Self::TimedOut => "timed_out",
            Self::Cancelled => "cancelled",
            Self::Internal => "internal",
        }
    }
}

impl ApiError {
    pub fn new(kind: Kind, message: impl Into<Cow<'static, str>>) -> Self {
        let retry_after = matches!(kind, Kind::Throttled | Kind::Unavailable).then_some(Duration::from_secs(1));
        Self {
            kind,
            message: message.into(),
            retry_after,
            challenges: &[],
        }
    }

    /// The error for a reached limit: names the cause, the setting and the remedy.
    pub fn over_limit(
        kind: Kind,
        cause: impl Display,
        (setting, limit): (impl Display, impl Display),
        remedy: &'static str,
    ) -> Self {
        Self::new(kind, format!("{cause}; {setting} is {limit}: {remedy}"))
    }

    pub fn throttled(message: impl Into<Cow<'static, str>>, retry_after: Duration) -> Self {
        Self {
            retry_after: Some(retry_after),
            ..Self::new(Kind::Throttled, message)
        }
    }

    /// The message as the HTTP/1.1 reason phrase, to be set as a response extension: Python's OTLP exporter prints the
    /// phrase, not the body. `None` if the message is not printable ASCII.
    pub fn reason_phrase(&self) -> Option<ReasonPhrase> {
        let is_plain = |byte: u8| byte == b' ' || byte.is_ascii_graphic();
        let text = Some(self.message.as_bytes()).filter(|text| text.iter().copied().all(is_plain));
        ReasonPhrase::try_from(text?).ok()
    }

    /// Adds `Retry-After` and `WWW-Authenticate`.
    pub fn write_headers(&self, headers: &mut HeaderMap) {
        if let Some(seconds) = self.retry_after_seconds() {
            headers.insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        for challenge in self.challenges {
            headers.append(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
    }

    /// `Retry-After` counts whole seconds, rounded up so that no client retries too early.
    pub fn retry_after_seconds(&self) -> Option<u64> {
        self.retry_after
            .map(|wait| wait.as_secs() + u64::from(wait.subsec_nanos() > 0))
            .map(|seconds| seconds.max(1))
    }
}

impl From<ApiError> for tonic::Status {
    fn from(refusal: ApiError) -> Self {
        Self::new(Code::from_i32(refusal.kind.grpc_code()), refusal.message)
    }
}
