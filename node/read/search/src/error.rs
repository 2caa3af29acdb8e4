//! Query execution errors, and how read errors are described to clients.

use std::sync::Arc;

use catalog::BlockRecord;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The catalog, live spans or blocks cannot be read.
    #[error(transparent)]
    Storage(#[from] shard::Error),
    /// The query was refused, cancelled or too expensive.
    #[error(transparent)]
    Query(#[from] query::Error),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Whether stored data could not be read. Such an error makes the answer partial; any other ends the query.
pub(crate) fn is_unreadable(error: &query::Error) -> bool {
    matches!(error.kind(), query::Kind::Unavailable | query::Kind::Corrupt)
}

/// The reason that a partial answer gives for a block that could not be read.
pub(crate) fn unreadable(record: &BlockRecord, error: &shard::Error) -> String {
    format!("block {}: {}", record.id, chain(error))
}

/// Formats an error and its causes on one line for clients. Objects are named by key; local paths are left out.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        if let Some(reason) = filesystem_reason(cause) {
            return format!("{text}: {reason}");
        }
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// The message of a filesystem store's error, without its paths; `None` for every other error.
fn filesystem_reason(cause: &(dyn std::error::Error + 'static)) -> Option<String> {
    use object_store::Error::{AlreadyExists, Generic, NotFound};
    let shared = cause.downcast_ref::<Arc<object_store::Error>>().map(|error| &**error);
    let error = shared.or_else(|| cause.downcast_ref())?;
    let is_filesystem = match error {
        Generic { store, .. } => *store == "LocalFileSystem",
        // Keys never begin with a slash.
        NotFound { path, .. } | AlreadyExists { path, .. } => path.starts_with('/'),
        _ => false,
    };
    if !is_filesystem {
        return None;
    }
    let mut causes = std::iter::successors(std::error::Error::source(error), |&cause| cause.source());
    let reason = causes.find_map(|cause| cause.downcast_ref::<std::io::Error>());
    Some(reason.map_or_else(|| "the file is truncated or unreadable".to_owned(), ToString::to_string))
}

impl From<Error> for api_error::ApiError {
    fn from(error: Error) -> Self {
        match error {
            Error::Query(error) => error.into(),
            Error::Storage(error) => {
                let kind = match error.kind() {
                    shard::Kind::Unavailable | shard::Kind::Fenced => api_error::Kind::Unavailable,
                    shard::Kind::Corrupt | shard::Kind::Internal => api_error::Kind::Internal,
                };
                Self::new(kind, chain(&error))
            }
        }
    }
}
