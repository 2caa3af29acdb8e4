//! Errors of shard storage (head, spool, object store, catalog), classified by the caller's next step.

pub mod refusals;

use std::io;
use std::path::PathBuf;

use catalog::CatalogError;
use model::LogIndex;
use model::proto::Malformed;

/// The operation in the error of a request that sends an object or a part of it.
pub(crate) const UPLOAD: &str = "upload";
/// The operation in the error of a conditional write.
pub(crate) const CREATE: &str = "write";

/// How the caller should handle the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Retry: the store, the disk or the ring is unavailable.
    Unavailable,
    /// Repair from another copy: bytes are corrupt.
    Corrupt,
    /// Stop: another node did the work, or owns it now.
    Fenced,
    /// A bug.
    Internal,
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A log entry cannot be read.
    #[error("reading a log entry")]
    Command(#[from] CommandError),
    /// The frame inside a log entry cannot be read.
    #[error("reading the spans of a log entry")]
    Frame(#[from] wire::Error),
    /// A span that passed ingest cannot be read.
    #[error("reading a span of a log entry")]
    Span(#[from] Malformed),
    /// A block cannot be built or read.
    #[error("block")]
    Block(#[from] block::Error),
    /// A local file of the spool or scratch directory cannot be written or read.
    #[error("spool file {path}")]
    Spool { path: PathBuf, source: io::Error },
    /// An object store request failed.
    #[error("object store: {operation} {path}")]
    Store {
        /// The operation that failed.
        operation: &'static str,
        path: String,
        source: object_store::Error,
    },
    /// The stored object differs from the upload.
    #[error("object {path} has {found} bytes after its upload, expected {expected}")]
    Verify {
        path: String,
        /// The size that the store reports.
        found: u64,
        /// The size of the uploaded data.
        expected: u64,
    },
    /// A catalog checkpoint in the object store is unusable.
    #[error("catalog object {path}: {why}")]
    Checkpoint { path: String, why: String },
    /// See [`crate::store::claims`].
    #[error("object store: cannot create {path}: {why}")]
    Claim { path: String, why: &'static str },
    /// The catalog refused a command.
    #[error("catalog")]
    Refused(#[from] CatalogError),
    /// See [`crate::deletion::retention::reserve`].
    #[error("the object store is full, and uploads wait until retention has freed space or the quota is raised")]
    UploadsPaused,
    /// So many uploads may have left orphans that the catalog has no room to announce another.
    #[error(
        "{failed} uploads have failed, so merges, indexes and imports wait until the failed uploads are cleaned up after retention.orphan_age"
    )]
    TooManyFailedUploads { failed: usize },
    /// The ring is unavailable.
    #[error("ring is unavailable: {0}")]
    Ring(String),
    /// The reader must retry with a newer catalog view.
    #[error(transparent)]
    Stale(#[from] StaleCatalog),
    /// A leased job failed, or its lease was lost.
    #[error(transparent)]
    Job(#[from] JobFailure),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// For `map_err`: names the failed request in an error of the object store.
    pub(crate) fn store(
        operation: &'static str,
        path: &(impl ToString + ?Sized),
    ) -> impl Fn(object_store::Error) -> Self + Copy {
        move |source| Self::Store {
            operation,
            path: path.to_string(),
            source,
        }
    }

    /// The path of the object that the store did not find, if that is the error.
    pub fn missing_object(&self) -> Option<&str> {
        match self {
            Self::Store {
                path,
                source: object_store::Error::NotFound { .. },
                ..
            } => Some(path),
            _ => None,
        }
    }

    /// Whether the store has refused the request by a rule, such as a missing permission or an object's immutability.
    pub(crate) fn is_refusal(&self) -> bool {
        use object_store::Error::{AlreadyExists, PermissionDenied};
        // Azure refuses to change an immutable blob with 409, which the client takes for an object that exists.
        matches!(self, Self::Store { source, .. } if matches!(source, PermissionDenied { .. } | AlreadyExists { .. }) || refusals::is_in_batch(source))
    }

    /// Whether the store has refused a write in a way that a lack of space would explain.
    pub(crate) fn may_lack_space(&self) -> bool {
        matches!(self, Self::Store { operation: UPLOAD | CREATE, source, .. } if refusals::is_lasting(source))
    }

    /// Whether the store says that it has refused a write for lack of space.
    pub fn is_store_full(&self) -> bool {
        matches!(self, Self::Store { source, .. } if refusals::is_full(source))
    }

    /// Whether this is the error of an upload whose object certainly never appears in the store.
    pub(crate) fn is_refused_upload(&self) -> bool {
        matches!(self, Self::Store { operation: UPLOAD, source, .. } if refusals::has_no_effect(source))
    }

    /// Whether a read has failed because the object is in an archive class of S3 or Azure.
    pub(crate) fn is_archived(&self) -> bool {
        let text = self.with_causes();
        ["<Code>InvalidObjectState</Code>", "<Code>BlobArchived</Code>"]
            .iter()
            .any(|code| text.contains(code))
    }

    /// Classifies the error for the caller.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Command(_) | Self::Frame(_) | Self::Span(_) | Self::Checkpoint { .. } => Kind::Corrupt,
            Self::Block(error) => match error.kind() {
                block::Kind::Corrupt => Kind::Corrupt,
                block::Kind::Unavailable => Kind::Unavailable,
                _ => Kind::Internal,
            },
            Self::Spool { .. } | Self::Store { .. } | Self::Verify { .. } | Self::Ring(_) | Self::Stale(_) => {
                Kind::Unavailable
            }
            Self::UploadsPaused | Self::TooManyFailedUploads { .. } | Self::Claim { .. } => Kind::Unavailable,
            Self::Refused(_) => Kind::Fenced,
            Self::Job(failure) => failure.kind,
        }
    }

    /// The error and its causes on one line.
    pub(crate) fn with_causes(&self) -> String {
        let causes = std::iter::successors(std::error::Error::source(self), |&cause| cause.source());
        causes.fold(self.to_string(), |text, cause| format!("{text}: {cause}"))
    }

    /// The damaged object, if the error is permanent.
    pub fn damaged_object(&self) -> Option<&str> {
        let error = match self {
            Self::Block(error) => error,
            Self::Job(failure) => return failure.damaged_object.as_deref(),
            _ => return None,
        };
        match error {
            block::Error::Corrupt { object, .. }
            | block::Error::TooNew { object, .. }
            | block::Error::WrongTenant { object, .. } => Some(object),
            block::Error::Store { object, .. } if error.kind() == block::Kind::Missing => Some(object),
            _ => None,
        }
    }
}

/// The reason why a log entry cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// Written by a newer version.
    #[error("log entry has format {found}, this version reads {supported}")]
    Format { found: u8, supported: u8 },
    /// The bytes are not a valid shard command.
    #[error("log entry is malformed")]
    Malformed,
}

/// The reader's catalog snapshot is older than the head's oldest data; the reader needs one that covers `dropped_to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("live spans up to log index {dropped_to} have become blocks that this catalog snapshot does not name")]
pub struct StaleCatalog {
    /// The catalog covers the log up to this index.
    pub dropped_to: LogIndex,
}

/// A job's error, in a form that travels between nodes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct JobFailure {
    pub message: String,
    pub kind: Kind,
    /// See [`Error::damaged_object`].
    pub damaged_object: Option<String>,
}

impl JobFailure {
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            kind,
            damaged_object: None,
        }
    }

    /// The error for a job or an output of the wrong kind.
    pub fn unexpected() -> Error {
        Self::new(Kind::Internal, "a job and its handler do not match").into()
    }

    pub(crate) fn of(error: &Error) -> Self {
        Self {
            message: error.with_causes(),
            kind: error.kind(),
            damaged_object: error.damaged_object().map(str::to_owned),
        }
    }
}
