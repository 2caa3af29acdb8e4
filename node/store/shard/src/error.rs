//! Errors of shard storage (head, spool, object store, catalog), classified by the caller's next step.

use std::io;
use std::path::PathBuf;

use catalog::CatalogError;
use model::proto::Malformed;

use crate::command::CommandError;
use crate::head::StaleCatalog;
use crate::jobs::JobFailure;
use crate::store::{CREATE, UPLOAD, refusals};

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
    /// See [`crate::retention::reserve`].
    #[error("the object store is full, and uploads wait until retention has freed space or the quota is raised")]
    UploadsPaused,
    /// So many uploads may have left orphans that the catalog has no room to announce another.
    #[error(
        "{failed} uploads have failed, so merges, indexes and imports wait until those are collected after retention.orphan_age"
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
