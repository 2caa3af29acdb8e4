//! Converts the errors of the other crates to [`ApiError`], and [`ApiError`] to a gRPC status.

use consensus::ConsensusError;
use settings::ByteSize;
use tonic::Status;
use wal::WalError;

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

impl From<ConsensusError> for ApiError {
    fn from(error: ConsensusError) -> Self {
        let kind = match error.kind() {
            consensus::Kind::Rejected => Kind::TooLarge,
            consensus::Kind::Throttled => Kind::Throttled,
            consensus::Kind::NotLeader | consensus::Kind::Unavailable | consensus::Kind::Fenced => Kind::Unavailable,
            consensus::Kind::Corrupt | consensus::Kind::Internal => Kind::Internal,
        };
        // Worded for the client that sends spans, with the names of the settings.
        match &error {
            ConsensusError::EntryTooLarge { bytes, bytes_max } => {
                let most = ByteSize(*bytes_max as u64);
                let message = format!(
                    "a part of the request has {bytes} bytes in the log, where an entry has at most {most}: send smaller batches"
                );
                Self::new(Kind::TooLarge, message)
            }
            ConsensusError::GroupThrottled {
                in_flight_bytes,
                bytes_max,
                ..
            } => Self::over_limit(
                Kind::Throttled,
                format_args!("a shard has {in_flight_bytes} bytes under way"),
                ("memory.in_flight_per_shard", ByteSize(*bytes_max as u64)),
                "send it again",
            ),
            ConsensusError::NodeThrottled {
                in_flight_bytes,
                bytes_max,
            } => Self::over_limit(
                Kind::Throttled,
                format_args!("shards have {in_flight_bytes} bytes under way"),
                ("memory.in_flight", ByteSize(*bytes_max as u64)),
                "send it again",
            ),
            // The cause is a full log, not a fast client: a retry helps only after blocks are written.
            ConsensusError::LogThrottled {
                source: WalError::Full { used, quota, disk_full },
            } if !disk_full => Self::over_limit(
                Kind::Unavailable,
                format_args!("the log has {used} bytes"),
                ("wal.quota_bytes", ByteSize(*quota)),
                "send it again when blocks are written",
            ),
            ConsensusError::LogThrottled { source } => Self::new(Kind::Unavailable, format!("{error}: {source}")),
            _ => Self::new(kind, error.to_string()),
        }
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

impl From<search::Error> for ApiError {
    fn from(error: search::Error) -> Self {
        match error {
            search::Error::Query(error) => error.into(),
            search::Error::Storage(error) => error.into(),
        }
    }
}

impl From<shard::Error> for ApiError {
    fn from(error: shard::Error) -> Self {
        let kind = match error.kind() {
            shard::Kind::Unavailable | shard::Kind::Fenced => Kind::Unavailable,
            shard::Kind::Corrupt | shard::Kind::Internal => Kind::Internal,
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
