//! Clients of a bucket that write and delete only while an [`OwnedStore`] confirms the ownership. Reads are not checked.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt as _};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use shard::store::Store;
use shard::store::incomplete_uploads::{IncompleteUpload, Uploads};
use shard::store::versions::Versions;

use super::OwnedStore;

#[derive(Debug)]
pub(super) struct Guarded<Client: ?Sized> {
    pub(super) owned: Arc<OwnedStore>,
    pub(super) client: Arc<Client>,
}

impl OwnedStore {
    /// Returns `store` with all its writes and deletions tied to this ownership. It may be another bucket, such as the backup.
    pub(crate) fn guard(self: &Arc<Self>, store: &Store) -> Store {
        let uploads = store.uploads().map(|uploads| self.guarded(uploads) as Arc<dyn Uploads>);
        let versions = store
            .versions()
            .map(|versions| self.guarded(versions) as Arc<dyn Versions>);
        let guarded = store.clone().with_inner(self.guarded(store.inner()));
        guarded.with_uploads(uploads).with_versions(versions)
    }

    fn guarded<Client: ?Sized>(self: &Arc<Self>, client: &Arc<Client>) -> Arc<Guarded<Client>> {
        Arc::new(Guarded {
            owned: Arc::clone(self),
            client: Arc::clone(client),
        })
    }
}

impl Uploads for Guarded<dyn Uploads> {
    fn unfinished<'a>(&'a self, below: &'a Path) -> BoxFuture<'a, Result<Vec<IncompleteUpload>>> {
        self.client.unfinished(below)
    }

    fn abort_upload<'a>(&'a self, upload: &'a IncompleteUpload) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.owned.confirm().await?;
            self.client.abort_upload(upload).await
        })
    }
}

impl Versions for Guarded<dyn Versions> {
    fn former(&self, below: Path) -> BoxStream<'static, Result<(Path, String)>> {
        self.client.former(below)
    }

    fn delete<'a>(&'a self, path: &'a Path, version: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.owned.confirm().await?;
            self.client.delete(path, version).await
        })
    }
}

impl fmt::Display for Guarded<dyn ObjectStore> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.client, f)
    }
}

/// A multipart upload that checks ownership when it completes.
#[derive(Debug)]
struct GuardedUpload {
    parts: Box<dyn MultipartUpload>,
    owned: Arc<OwnedStore>,
}

#[async_trait::async_trait]
impl MultipartUpload for GuardedUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        self.parts.put_part(data)
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.owned.while_owned(self.parts.complete()).await
    }

    async fn abort(&mut self) -> Result<()> {
        self.parts.abort().await
    }
}

#[async_trait::async_trait]
impl ObjectStore for Guarded<dyn ObjectStore> {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        let write = self.client.put_opts(location, payload, opts);
        self.owned.while_owned(write).await
    }

    async fn put_multipart_opts(&self, location: &Path, opts: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.owned.confirm().await?;
        let parts = self.client.put_multipart_opts(location, opts).await?;
        let owned = Arc::clone(&self.owned);
        Ok(Box::new(GuardedUpload { parts, owned }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.client.get_opts(location, options).await
    }

    async fn get_ranges(&self, location: &Path, ranges: &[std::ops::Range<u64>]) -> Result<Vec<bytes::Bytes>> {
        self.client.get_ranges(location, ranges).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let (owned, client) = (Arc::clone(&self.owned), Arc::clone(&self.client));
        let confirmed = async move {
            match owned.confirm().await {
                Ok(()) => client.delete_stream(locations),
                Err(error) => stream::iter([Err(error)]).boxed(),
            }
        };
        stream::once(confirmed).flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.client.list(prefix)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.client.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.client.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let write = self.client.copy_opts(from, to, options);
        self.owned.while_owned(write).await
    }
}
