//! Incomplete multipart uploads: neither completed nor aborted, because the uploader crashed.
//!
//! The store keeps their parts for ever, and bills them, and no listing of objects shows them. [`object_store`] can
//! abort an upload but not list them, so an implementation is handed in as [`Uploads`]. The collector aborts the old
//! ones ([`crate::garbage_collector`]); `vivace fsck` counts them.

use std::fmt;

use futures::future::BoxFuture;
use object_store::path::Path;

/// An upload that waits for more parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncompleteUpload {
    /// The full path of the object that it was to become.
    pub path: Path,
    /// The store's name for it.
    pub id: String,
    /// When it was begun, by the store's clock.
    pub begun_unix_nanos: u64,
}

/// Finds the unfinished uploads of a store.
pub trait Uploads: fmt::Debug + Send + Sync + 'static {
    /// Incomplete uploads of objects below this path, [`UNFINISHED_MAX`] at most.
    fn unfinished<'a>(&'a self, below: &'a Path) -> BoxFuture<'a, object_store::Result<Vec<IncompleteUpload>>>;

    /// Deletes the parts of an upload; that they are gone already is fine.
    fn give_up<'a>(&'a self, upload: &'a IncompleteUpload) -> BoxFuture<'a, object_store::Result<()>>;
}

/// Uploads in one answer. If there are more, the next run finds them.
pub const UNFINISHED_MAX: usize = 10_000;
