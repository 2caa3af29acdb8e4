//! Query errors, classified by the client's next step.
//!
//! Every client shows the messages of [`Error::Parse`] to users verbatim, so they state the position and the expected
//! input.

use thiserror::Error as ThisError;

use crate::limits;

/// How the caller should handle an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Fix the query: a retry will fail the same way.
    Rejected,
    /// Query less data: a shorter window, a narrower filter. The results so far may be used and marked partial.
    TooExpensive,
    /// The query was abandoned, or its deadline has passed. The results so far may be marked partial.
    Cancelled,
    /// The data could not be read; retry elsewhere or mark the result partial.
    Unavailable,
    /// The stored data is corrupt; repair it from another copy.
    Corrupt,
}

/// A rejected or failed query.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum Error {
    /// The text is not TraceQL. `line` and `col` count from 1, columns in characters.
    #[error("parse error at line {line}, col {col}: {message}")]
    Parse {
        /// Line of the offending token, from 1.
        line: u32,
        /// Column of the offending token in characters, from 1.
        col: u32,
        /// The problem and the expected input.
        message: String,
    },
    /// The query parses but is semantically invalid: a type mismatch, or a wrong argument.
    #[error("{message}")]
    Invalid {
        /// The problem, quoting the offending part.
        message: String,
    },
    /// A request parameter other than the query text is out of bounds.
    #[error("{parameter}: {message}")]
    Parameter {
        /// The parameter's name as the caller knows it.
        parameter: &'static str,
        /// Describes the valid values.
        message: String,
    },
    /// A budget ran out.
    #[error("query exceeds {name}: {limit} {what}{}", advice(name))]
    Exhausted {
        /// The exhausted resource, as a plural noun.
        what: &'static str,
        limit: u64,
        /// The limit's name in the settings.
        name: &'static str,
    },
    /// A budget would run out, extrapolating from a part of the query.
    #[error(
        "query would exceed {name}: it needs about {expected} {what}, of {limit}{}",
        advice(name)
    )]
    Foreseen {
        /// The resource that would run out, as a plural noun.
        what: &'static str,
        /// The estimate for the whole query.
        expected: u64,
        limit: u64,
        /// The limit's name in the settings.
        name: &'static str,
    },
    /// The cancel flag was raised or the deadline passed.
    #[error("query was cancelled")]
    Cancelled,
    /// A chunk could not be read.
    #[error("reading {what}")]
    Source {
        /// The data that was being read.
        what: String,
        /// Whether the bytes are corrupt (`true`) or unavailable (`false`).
        corrupt: bool,
        /// The storage side's own error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A chunk's columns contradict each other (lengths, order).
    #[error("chunk is inconsistent: {what}")]
    Inconsistent {
        /// Which invariant of [`crate::source::Chunk`] does not hold.
        what: &'static str,
    },
}

impl Error {
    /// Classifies the error for the caller.
    pub fn kind(&self) -> Kind {
        match self {
            Error::Parse { .. } | Error::Invalid { .. } | Error::Parameter { .. } => Kind::Rejected,
            Error::Exhausted { .. } | Error::Foreseen { .. } => Kind::TooExpensive,
            Error::Cancelled => Kind::Cancelled,
            Error::Source { corrupt: false, .. } => Kind::Unavailable,
            Error::Source { corrupt: true, .. } | Error::Inconsistent { .. } => Kind::Corrupt,
        }
    }

    pub(crate) const fn inconsistent(what: &'static str) -> Error {
        Error::Inconsistent { what }
    }

    pub(crate) fn parameter(parameter: &'static str, message: impl Into<String>) -> Error {
        let message = message.into();
        Error::Parameter { parameter, message }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Error {
        Error::Invalid {
            message: message.into(),
        }
    }
}

/// Advice for a query that reached the named limit.
fn advice(name: &str) -> &'static str {
    match name {
        "query_bytes_max" | "query_spans_max" => ". A shorter time range or a filter on a rare value makes it smaller",
        "query_memory_max" | "queries_memory_max" | "memory.queries" => {
            ". A shorter time range, fewer traces or fewer series make it smaller"
        }
        _ => "",
    }
}

/// Truncates an overlong message.
pub(crate) fn shortened(mut message: String) -> String {
    if let Some((at, _)) = message.char_indices().nth(limits::REFUSAL_CHARS_MAX) {
        message.truncate(at);
        message.push('…');
    }
    message
}

/// Result with this crate's [`enum@Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl From<Error> for api_error::ApiError {
    fn from(error: Error) -> Self {
        let kind = match error.kind() {
            Kind::Rejected => api_error::Kind::Rejected,
            Kind::TooExpensive => api_error::Kind::AnswerTooLarge,
            Kind::Cancelled => api_error::Kind::TimedOut,
            Kind::Unavailable => api_error::Kind::Unavailable,
            Kind::Corrupt => api_error::Kind::Internal,
        };
        Self::new(kind, error.to_string())
    }
}
