//! Converts the errors of the parsers and of queries to [`ApiError`], and [`ApiError`] to a gRPC status.

use settings::ByteSize;
use tonic::Status;

use super::{ApiError, Kind};

impl From<compat::Error> for ApiError {
    fn from(error: compat::Error) -> Self {
        let kind = match error {
            compat::Error::Malformed(_) => Kind::Rejected,
            compat::Error::Unsupported(_) => Kind::UnknownEncoding,
            compat::Error::NotFound(_) => Kind::NotFound,
            compat::Error::TooManyItems => Kind::TooLarge,
            compat::Error::TooLarge { limit } => {
                let setting = ("listen.request_bytes_max", ByteSize(limit as u64));
                return Self::over_limit(Kind::TooLarge, error, setting, "send smaller batches");
            }
        };
        Self::new(kind, error.to_string())
    }
}

impl From<query::Error> for ApiError {
    fn from(error: query::Error) -> Self {
        let kind = match error.kind() {
            query::Kind::Rejected => Kind::Rejected,
            query::Kind::TooExpensive => Kind::AnswerTooLarge,
            query::Kind::Cancelled => Kind::TimedOut,
            query::Kind::Unavailable => Kind::Unavailable,
            query::Kind::Corrupt => Kind::Internal,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<wire::Error> for ApiError {
    fn from(error: wire::Error) -> Self {
        let kind = match error.kind() {
            wire::Kind::Rejected => Kind::Rejected,
            wire::Kind::TooLarge => Kind::TooLarge,
            wire::Kind::UnknownEncoding => Kind::UnknownEncoding,
            wire::Kind::Corrupt => Kind::Internal,
        };
        Self::new(kind, error.to_client_text())
    }
}

impl From<ApiError> for Status {
    fn from(refusal: ApiError) -> Self {
        Self::new(tonic::Code::from_i32(refusal.kind.grpc_code()), refusal.message)
    }
}
