//! Former versions of objects, in a bucket with versioning.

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
