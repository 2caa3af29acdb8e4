//! Incomplete multipart uploads: neither completed nor aborted, because the uploader crashed.
//!
//! The store keeps and bills their parts indefinitely, and object listings do not show them. [`object_store`] can abort
//! an upload but not list them, so an implementation is passed in as [`Uploads`]. The collector aborts the old ones
//! ([`crate::deletion::garbage_collector`]); `vivace fsck` counts them.

use std::fmt;

use futures::future::BoxFuture;
use object_store::path::Path;

/// A multipart upload that was started and not completed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncompleteUpload {
    /// The full path of the upload's target object.
    pub path: Path,
    /// The store's upload id.
    pub id: String,
    /// The upload's start time, by the store's clock.
    pub begun_unix_nanos: u64,
}

/// Lists and aborts the incomplete uploads of a store.
pub trait Uploads: fmt::Debug + Send + Sync + 'static {
    /// Incomplete uploads of objects below this path, [`UNFINISHED_MAX`] at most.
    fn unfinished<'a>(&'a self, below: &'a Path) -> BoxFuture<'a, object_store::Result<Vec<IncompleteUpload>>>;

    /// Aborts an upload; succeeds if it no longer exists.
    fn abort_upload<'a>(&'a self, upload: &'a IncompleteUpload) -> BoxFuture<'a, object_store::Result<()>>;
}

/// Maximum number of uploads per listing. The next run finds the others.
pub const UNFINISHED_MAX: usize = 10_000;
