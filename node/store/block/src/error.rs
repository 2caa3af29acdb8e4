//! Errors of reading and writing blocks, classified by the caller's next step.
//!
//! Every variant about stored bytes carries the object and the offset. [`Kind`] tells the caller whether a retry would
//! help.

use std::sync::Arc;

/// How the caller should handle the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The input cannot be written as a block, or the request is invalid: fix the caller.
    Rejected,
    /// The object store is unavailable: retry later.
    Unavailable,
    /// The object no longer exists, because it was compacted or deleted: refresh the catalog.
    Missing,
    /// The bytes are corrupt: repair them from another copy, and never use them in a result.
    Corrupt,
    /// Written by a newer version: upgrade this node.
    TooNew,
    /// A broken invariant: a bug.
    Internal,
}

/// A failure to write, open or read a block.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// Stored bytes failed a checksum or a structural check.
    #[error("block {object}: {what} at byte {offset} is corrupt")]
    Corrupt {
        object: Arc<str>,
        /// The byte offset in the object.
        offset: u64,
        what: &'static str,
    },
    /// The format version is newer than this code supports.
    #[error("block {object}: format version {found} is newer than {known}")]
    TooNew {
        object: Arc<str>,
        found: u16,
        /// The newest supported version.
        known: u16,
    },
    /// The section belongs to a different tenant than the catalog records.
    #[error("block {object}: section at byte {offset} belongs to another tenant")]
    WrongTenant {
        object: Arc<str>,
        /// Where the section's index starts.
        offset: u64,
    },
    /// The object store failed.
    #[error("block {object}: reading bytes {start}..{end}")]
    Store {
        object: Arc<str>,
        /// The first requested byte.
        start: u64,
        /// One past the last requested byte.
        end: u64,
        #[source]
        source: Arc<object_store::Error>,
    },
    /// The Parquet writer rejected its input.
    #[error("writing parquet")]
    Parquet(#[source] Arc<parquet::errors::ParquetError>),
    /// Writing to the sink failed.
    #[error("writing the block's bytes")]
    Sink(#[source] Arc<std::io::Error>),
    /// The spans exceed a limit of the format.
    #[error("{what} is {found}, above the limit of {limit}")]
    TooLarge { what: &'static str, found: u64, limit: u64 },
    /// The requested column, row group or section does not exist in the block.
    #[error("{what} {number} does not exist in this block")]
    NoSuch { what: &'static str, number: u64 },
    /// The span table rejected data decoded by this crate.
    #[error("rebuilding a span table")]
    Model(#[from] model::proto::Malformed),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn corrupt(object: &Arc<str>, offset: u64, what: &'static str) -> Self {
        let object = Arc::clone(object);
        Self::Corrupt { object, offset, what }
    }

    pub(crate) fn no_such(what: &'static str, number: usize) -> Self {
        let number = number as u64;
        Self::NoSuch { what, number }
    }

    /// Classifies the error for the caller.
    pub fn kind(&self) -> Kind {
        match self {
            Error::Corrupt { .. } | Error::WrongTenant { .. } => Kind::Corrupt,
            Error::TooNew { .. } => Kind::TooNew,
            Error::Store { source, .. } => match source.as_ref() {
                object_store::Error::NotFound { .. } => Kind::Missing,
                _ => Kind::Unavailable,
            },
            Error::Sink(_) => Kind::Unavailable,
            Error::Parquet(_) => Kind::Internal,
            Error::Model(_) => Kind::Corrupt,
            Error::TooLarge { .. } | Error::NoSuch { .. } => Kind::Rejected,
        }
    }
}

/// Returns [`Error::TooLarge`] if `found` exceeds `limit`.
pub(crate) fn check_limit(what: &'static str, found: u64, limit: u64) -> Result<()> {
    if found > limit {
        return Err(Error::TooLarge { what, found, limit });
    }
    Ok(())
}

impl From<parquet::errors::ParquetError> for Error {
    fn from(e: parquet::errors::ParquetError) -> Self {
        Error::Parquet(Arc::new(e))
    }
}

impl From<std::io::Error> for Error {
    fn from(e: std::io::Error) -> Self {
        Error::Sink(Arc::new(e))
    }
}
