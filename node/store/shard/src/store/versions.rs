//! The copies that a bucket keeps of deleted objects: former versions, and softly deleted objects.

use std::fmt;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use object_store::path::Path;

/// Lists and deletes versions, which [`object_store`] cannot.
pub trait Versions: fmt::Debug + Send + Sync + 'static {
    /// Each version below a path that is not its object's current one, as path and version id.
    fn former(&self, below: Path) -> BoxStream<'static, object_store::Result<(Path, String)>>;

    /// Succeeds if the version no longer exists.
    fn delete<'a>(&'a self, path: &'a Path, version: &'a str) -> BoxFuture<'a, object_store::Result<()>>;
}

/// A deleted or overwritten object that can still be restored, and that nobody can delete sooner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SoftDeleted {
    pub path: Path,
    pub deleted_unix_nanos: u64,
    pub kept_until_unix_nanos: u64,
}

/// Lists softly deleted objects, which [`object_store`] cannot.
pub trait SoftDeletes: fmt::Debug + Send + Sync + 'static {
    /// The stream is empty if the bucket has no soft delete, or refuses the listing.
    fn list(&self, below: Path) -> BoxStream<'static, object_store::Result<SoftDeleted>>;
}
