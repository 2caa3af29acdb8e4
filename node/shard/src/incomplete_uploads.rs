//! Incomplete multipart uploads: neither completed nor aborted, because the uploader crashed.
//!
//! The store keeps and bills their parts indefinitely, and object listings do not show them. [`object_store`] can abort
//! an upload but not list them, so an implementation is passed in as [`Uploads`]. The collector aborts the old ones
//! ([`crate::garbage_collector`]); `vivace fsck` counts them.

use std::fmt;

use futures::future::BoxFuture;
use object_store::path::Path;

/// An upload that waits for more parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncompleteUpload {
    /// The full path of the object that it was to become.
    pub path: Path,
    /// The store's upload id.
    pub id: String,
    /// When it was begun, by the store's clock.
    pub begun_unix_nanos: u64,
}

/// Finds the unfinished uploads of a store.
pub trait Uploads: fmt::Debug + Send + Sync + 'static {
    /// Incomplete uploads of objects below this path, [`UNFINISHED_MAX`] at most.
    fn unfinished<'a>(&'a self, below: &'a Path) -> BoxFuture<'a, object_store::Result<Vec<IncompleteUpload>>>;

    /// Aborts an upload; succeeds if it is gone already.
    fn give_up<'a>(&'a self, upload: &'a IncompleteUpload) -> BoxFuture<'a, object_store::Result<()>>;
}

/// Most uploads per listing. The next run finds the others.
pub const UNFINISHED_MAX: usize = 10_000;
