//! This cluster's objects in the object store: key layout, verified uploads, deletes.
//!
//! ```text
//! <prefix>/owner.json                                        the cluster that owns this prefix
//! <prefix>/fences/<owner id>                                 the rebuild that has succeeded that owner
//! <prefix>/<key>.claims/…                                    bids to create one of those ([`claims`])
//! <prefix>/ping                                              asks whether that cluster is alive
//! <prefix>/cluster.json                                      the operator's marker
//! <prefix>/l0/<shard>-<generation>/<from>-<to>-<uuid>.parquet   as flushed, all tenants of a cut
//! <prefix>/blocks/<tenant>/<uuid>.parquet                    merged, one tenant
//! <prefix>/blocks/tenants=several/<uuid>.parquet             merged, a block for each of some small tenants
//! <prefix>/blocks/imported=<tenant>/<uuid>.parquet           one request of an import
//! <prefix>/traces/<tenant>/<uuid>.index                      merged trace-id index
//! <prefix>/catalog/…                                         the catalog itself ([`crate::cataloging::catalog_checkpoint`])
//! <prefix>/catalog/backups/<hash>.json                       a backup of this cluster ([`crate::recovery::backup`])
//! <prefix>/catalog/damaged/…                                 marks of damage ([`crate::store::transfer::marks`])
//! <prefix>/catalog/reserve/<number>                          reserved space ([`crate::deletion::retention::reserve`])
//! <prefix>/catalog/restore.json                              the origin of a restored cluster ([`crate::recovery::restore`])
//! <prefix>/catalog/policies.json                             the tenants' last retention and redaction
//! <prefix>/catalog/saved/<tenant>/…                          saved queries and archived traces (`datastore::saved`)
//! ```
//! Keys of data are never reused and their objects are immutable, so an upload needs no precondition and may be repeated.

pub mod circuit_breaker;
pub mod claims;
pub mod disk_cache;
pub mod hedged_reads;
pub mod incomplete_uploads;
pub mod listing;
pub mod range_cache;
pub mod single_flight;
pub mod transfer;
pub mod versions;

use std::path::Path as FilePath;
use std::sync::Arc;

use block::{RangeReader, StoreReader};
use bytes::Bytes;
use catalog::{GroupKey, LogRange, ObjectId};
use model::{BlockId, Generation, LogIndex, ShardId, TenantId};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload, WriteMultipart};
use tokio::io::AsyncReadExt as _;

use crate::error::{CREATE, Error, Result, UPLOAD};
use crate::store::disk_cache::DiskCache;
use crate::store::incomplete_uploads::{IncompleteUpload, Uploads};
use crate::store::versions::{SoftDeletes, Versions};

/// Objects up to this size are uploaded in one request; larger ones in parts of this size. S3 requires parts of at
/// least 5 MiB.
pub const PART_BYTES: usize = 16 << 20;
/// Parts of one upload in flight.
const PARTS_IN_FLIGHT: usize = 2;

/// The start of the keys of imported blocks. No tenant's name has a `=`, and every release takes such a key for a block's.
pub(crate) const IMPORTED_PREFIX: &str = "blocks/imported=";

/// The key of the tenants' stored policies.
pub const POLICIES_KEY: &str = "catalog/policies.json";
/// Holds the files of the crate `incidents`.
pub const INCIDENTS_FOLDER: &str = "incidents";
/// Has a folder for each tenant with saved queries or archived traces.
pub const SAVED_FOLDER: &str = "catalog/saved";
/// The name of the index in a tenant's folder below [`SAVED_FOLDER`].
pub const SAVED_INDEX: &str = "index.json";

/// The object's ETag, if the store returns one.
pub type Tag = Option<Arc<str>>;

/// A second source for the objects that the bucket lacks.
pub trait ReadFallback: std::fmt::Debug + Send + Sync {
    /// `bucket` reads the objects below `prefix`.
    fn behind(self: Arc<Self>, bucket: Arc<dyn RangeReader>, prefix: Path) -> Arc<dyn RangeReader>;
}

/// The object store, scoped to the cluster's prefix.
#[derive(Debug, Clone)]
pub struct Store {
    inner: Arc<dyn ObjectStore>,
    prefix: Path,
    /// `None` if the store cannot list incomplete uploads.
    uploads: Option<Arc<dyn Uploads>>,
    /// `None` if the store cannot list former versions.
    versions: Option<Arc<dyn Versions>>,
    /// `None` if the store has no soft delete.
    soft_deletes: Option<Arc<dyn SoftDeletes>>,
    /// `None` without a backup.
    fallback: Option<Arc<dyn ReadFallback>>,
    /// Keeps the uploaded files.
    cache: Option<Arc<DiskCache>>,
}

impl Store {
    /// Objects below `prefix` of `inner`.
    pub fn new(inner: Arc<dyn ObjectStore>, prefix: Path) -> Self {
        Self {
            inner,
            prefix,
            uploads: None,
            versions: None,
            soft_deletes: None,
            fallback: None,
            cache: None,
        }
    }

    /// Replaces the client with another one for the same bucket.
    pub fn with_inner(self, inner: Arc<dyn ObjectStore>) -> Self {
        Self { inner, ..self }
    }

    /// Enables listing of incomplete multipart uploads.
    pub fn with_uploads(mut self, uploads: Option<Arc<dyn Uploads>>) -> Self {
        self.uploads = uploads;
        self
    }

    /// Enables [`crate::deletion::former_versions`].
    pub fn with_versions(self, versions: Option<Arc<dyn Versions>>) -> Self {
        Self { versions, ..self }
    }

    pub fn uploads(&self) -> Option<&Arc<dyn Uploads>> {
        self.uploads.as_ref()
    }

    pub fn versions(&self) -> Option<&Arc<dyn Versions>> {
        self.versions.as_ref()
    }

    /// Enables [`crate::deletion::former_versions::soft_deleted_until`].
    pub fn with_soft_deletes(self, soft_deletes: Option<Arc<dyn SoftDeletes>>) -> Self {
        Self { soft_deletes, ..self }
    }

    pub fn soft_deletes(&self) -> Option<&dyn SoftDeletes> {
        self.soft_deletes.as_deref()
    }

    /// Lets [`Store::reader`] read from a backup.
    pub fn with_fallback(self, fallback: Option<Arc<dyn ReadFallback>>) -> Self {
        Self { fallback, ..self }
    }

    /// Lets [`Store::upload_file`] leave a copy in the cache. No method of the store reads from there.
    pub fn with_cache(self, cache: Option<Arc<DiskCache>>) -> Self {
        Self { cache, ..self }
    }

    /// The objects in one folder below the prefix.
    pub(crate) fn below(&self, folder: &str) -> Self {
        Self::new(Arc::clone(&self.inner), self.path(folder)).with_uploads(self.uploads.clone())
    }

    /// A reader of blocks for background jobs, which bypasses the caches.
    pub(crate) fn reader(&self) -> Arc<dyn RangeReader> {
        self.falling_back(Arc::new(StoreReader::new(Arc::clone(&self.inner))))
    }

    /// `reader` with the [`ReadFallback`] behind it, if there is one.
    pub fn falling_back(&self, reader: Arc<dyn RangeReader>) -> Arc<dyn RangeReader> {
        match &self.fallback {
            Some(fallback) => Arc::clone(fallback).behind(reader, self.prefix.clone()),
            None => reader,
        }
    }

    /// The underlying store, for readers that take a full path.
    pub fn inner(&self) -> &Arc<dyn ObjectStore> {
        &self.inner
    }

    /// The full path of a key relative to the prefix.
    pub fn path(&self, key: &str) -> Path {
        // Parse instead of converting: a conversion would encode the percent signs of a tenant's segment again, and a
        // listing would then return a different key.
        let key = Path::parse(key).unwrap_or_else(|_| Path::from(key));
        Path::from_iter(self.prefix.parts().chain(key.parts()))
    }

    /// The key of a flushed object.
    pub fn flushed_key(range: LogRange, object: ObjectId) -> String {
        format!(
            "l0/{}/{:020}-{:020}-{}.parquet",
            range.group, range.from.0, range.to.0, object.0
        )
    }

    /// The key of a merged block's object.
    pub fn merged_key(tenant: &TenantId, object: ObjectId) -> String {
        format!("blocks/{}/{}.parquet", tenant.path_segment(), object.0)
    }

    /// The key of an object with the merged blocks of several tenants.
    pub(crate) fn batch_key(object: ObjectId) -> String {
        format!("blocks/tenants=several/{}.parquet", object.0)
    }

    /// The key of an imported block's object.
    pub fn imported_key(tenant: &TenantId, object: ObjectId) -> String {
        format!("{IMPORTED_PREFIX}{}/{}.parquet", tenant.path_segment(), object.0)
    }

    /// The key of a merged trace-id index.
    pub fn trace_index_key(tenant: &TenantId, id: BlockId) -> String {
        format!("traces/{}/{id}.index", tenant.path_segment())
    }

    /// The key of a word index. No tenant's name has a `=`.
    pub fn word_index_key(tenant: &TenantId, id: BlockId) -> String {
        format!("{}{}/{id}.index", catalog::WORD_INDEX_PREFIX, tenant.path_segment())
    }

    pub fn rollup_key(tenant: &TenantId, id: BlockId) -> String {
        format!("{}{}/{id}.index", catalog::ROLLUP_PREFIX, tenant.path_segment())
    }

    pub fn long_traces_key(tenant: &TenantId, id: BlockId) -> String {
        format!("{}{}/{id}.index", catalog::LONG_TRACES_PREFIX, tenant.path_segment())
    }

    /// The object id in a key of ours; `None` for foreign objects.
    pub fn object_of_key(key: &str) -> Option<ObjectId> {
        let name = key.rsplit('/').next()?;
        let stem = name.strip_suffix(".parquet").or_else(|| name.strip_suffix(".index"))?;
        let hex = stem.get(stem.len().checked_sub(36)?..)?.replace('-', "");
        let id = u128::from_str_radix(&hex, 16).ok().filter(|_| hex.len() == 32)?;
        Some(ObjectId(BlockId(id)))
    }

    /// Uploads a file and verifies its size in the store. Returns its ETag.
    ///
    /// Cancel: uploaded parts stay until the garbage collector aborts the upload.
    pub async fn upload_file(&self, key: &str, file: &FilePath, bytes: u64) -> Result<Tag> {
        let span = self_tracing::Span::client("upload").with("vivace.bytes", bytes);
        let tag = span.record(self.send_file(key, file, bytes).await)?;
        if let Some((cache, id)) = self.cache.as_ref().zip(Self::object_of_key(key)) {
            cache.adopt(id, file, bytes).await;
        }
        Ok(tag)
    }

    async fn send_file(&self, key: &str, file: &FilePath, bytes: u64) -> Result<Tag> {
        let io = |source| Error::Spool {
            path: file.to_owned(),
            source,
        };
        let mut reader = tokio::fs::File::open(file).await.map_err(io)?;
        if bytes <= PART_BYTES as u64 {
            let mut body = Vec::with_capacity(usize::try_from(bytes).unwrap_or(0));
            reader.read_to_end(&mut body).await.map_err(io)?;
            return self.upload(key, body.into()).await;
        }
        let path = self.path(key);
        let fail = Error::store(UPLOAD, &path);
        let upload = self.inner.put_multipart(&path).await.map_err(fail)?;
        let mut parts = WriteMultipart::new_with_chunk_size(upload, PART_BYTES);
        let sending = async {
            loop {
                // One buffer per part: the part keeps it until it is sent.
                let mut part = Vec::with_capacity(PART_BYTES);
                let mut limited = (&mut reader).take(PART_BYTES as u64);
                if limited.read_to_end(&mut part).await.map_err(io)? == 0 {
                    return Ok(());
                }
                parts.wait_for_capacity(PARTS_IN_FLIGHT).await.map_err(fail)?;
                parts.put(Bytes::from(part));
            }
        };
        if let Err(error) = sending.await {
            // If the abort fails too, the garbage collector aborts the upload later.
            let _ = parts.abort().await;
            return Err(error);
        }
        // Aborts the upload on failure.
        parts.finish().await.map_err(fail)?;
        self.verify(key, bytes).await
    }

    /// Lists the incomplete uploads below the prefix, with their keys; empty if the store cannot list them.
    pub async fn unfinished(&self) -> Result<Vec<(String, IncompleteUpload)>> {
        let Some(uploads) = &self.uploads else {
            return Ok(Vec::new());
        };
        let found = uploads.unfinished(&self.prefix).await;
        let found = found.map_err(Error::store("list unfinished uploads", &self.prefix))?;
        let depth = self.prefix.parts().count();
        let with_key = |upload: IncompleteUpload| {
            let key = Path::from_iter(upload.path.parts().skip(depth)).to_string();
            (key, upload)
        };
        Ok(found.into_iter().map(with_key).collect())
    }

    /// Aborts an incomplete upload.
    pub async fn abort_upload(&self, upload: &IncompleteUpload) -> Result<()> {
        let Some(uploads) = &self.uploads else { return Ok(()) };
        let aborted = uploads.abort_upload(upload).await;
        aborted.map_err(Error::store("abort the upload of", &upload.path))
    }

    /// Uploads bytes and verifies their size in the store.
    pub async fn upload(&self, key: &str, body: Bytes) -> Result<Tag> {
        let path = self.path(key);
        let length = body.len() as u64;
        let put = self.inner.put(&path, PutPayload::from(body)).await;
        put.map_err(Error::store(UPLOAD, &path))?;
        self.verify(key, length).await
    }

    /// The ETag of an object that exists with this size; `None` otherwise.
    pub async fn find(&self, key: &str, bytes: u64) -> Result<Option<Tag>> {
        match self.verify(key, bytes).await {
            Ok(tag) => Ok(Some(tag)),
            Err(Error::Verify { .. }) => Ok(None),
            Err(error) if error.missing_object().is_some() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn verify(&self, key: &str, expected: u64) -> Result<Tag> {
        let path = self.path(key);
        let head = self.inner.head(&path).await.map_err(Error::store("verify", &path))?;
        if head.size != expected {
            return Err(Error::Verify {
                path: path.to_string(),
                found: head.size,
                expected,
            });
        }
        Ok(head.e_tag.map(Arc::from))
    }

    /// Writes a small object unless the key exists (a conditional put). Returns whether it was written.
    ///
    /// A store may ignore the condition. Where writers with different contents can race, use [`claims::create_once`].
    pub async fn create(&self, key: &str, body: Bytes) -> Result<bool> {
        let path = self.path(key);
        let options = PutOptions::from(PutMode::Create);
        match self.inner.put_opts(&path, PutPayload::from(body), options).await {
            Ok(_) => Ok(true),
            // A store may answer a used-up quota with the status of a conflict.
            Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. })
                if self.inner.head(&path).await.is_ok() =>
            {
                Ok(false)
            }
            Err(source) => Err(Error::store(CREATE, &path)(source)),
        }
    }

    /// Reads an object that changes, with its ETag; `None` if it does not exist.
    pub async fn get_tagged(&self, key: &str) -> Result<Option<(Bytes, Tag)>> {
        let path = self.path(key);
        let read = async {
            let found = self.inner.get(&path).await?;
            let tag = found.meta.e_tag.as_deref().map(Arc::from);
            Ok((found.bytes().await?, tag))
        };
        match read.await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            read => read.map(Some).map_err(Error::store("read", &path)),
        }
    }

    /// Replaces what [`Store::get_tagged`] has read, unless the object has changed since. Returns whether it was written.
    ///
    /// A store may ignore or refuse the condition, so there must be one writer. The condition only stops a late request of the
    /// former one.
    pub async fn replace(&self, key: &str, read: Option<&(Bytes, Tag)>, body: Bytes) -> Result<bool> {
        let mode = read.map_or(PutMode::Create, |(_, tag)| {
            PutMode::Update(object_store::UpdateVersion {
                e_tag: tag.as_deref().map(str::to_owned),
                version: None,
            })
        });
        let path = self.path(key);
        let conditional = self.inner.put_opts(&path, body.clone().into(), mode.into());
        if conditional.await.is_ok() {
            return Ok(true);
        }
        let current = self.get_optional(key).await?;
        if current.as_ref() != read.map(|(bytes, _)| bytes) {
            // The request may have succeeded before the client repeated it.
            return Ok(current == Some(body));
        }
        self.upload(key, body).await.map(|_| true)
    }

    /// Reads an entire object.
    pub async fn get(&self, key: &str) -> Result<Bytes> {
        let path = self.path(key);
        let read = async { self.inner.get(&path).await?.bytes().await };
        read.await.map_err(Error::store("read", &path))
    }

    /// [`Store::get`] for an object that may not exist.
    pub async fn get_optional(&self, key: &str) -> Result<Option<Bytes>> {
        match self.get(key).await {
            Err(error) if error.missing_object().is_some() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Deletes an object; succeeds if it does not exist.
    pub async fn delete(&self, key: &str) -> Result<()> {
        let path = self.path(key);
        match self.inner.delete(&path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(source) => Err(Error::store("delete", &path)(source)),
        }
    }
}

/// The object id in a key; `None` unless the key is exactly one that [`Store`] generates.
pub(crate) fn object_of(key: &str) -> Option<ObjectId> {
    let object = Store::object_of_key(key)?;
    let is_version_7 = (object.0.0 >> 76) & 0xf == 7 && (object.0.0 >> 62) & 0b11 == 0b10;
    let is_ours = match key.split('/').collect::<Vec<_>>()[..] {
        ["l0", _, _] => key == Store::flushed_key(flushed_range(key)?, object),
        ["blocks", _, name] => name == format!("{}.parquet", object.0),
        ["traces", _, name] => name == format!("{}.index", object.0),
        _ => false,
    };
    (is_version_7 && is_ours).then_some(object)
}

/// Whether the key is that of a merged block.
pub(crate) fn is_merged(key: &str) -> bool {
    key.starts_with("blocks/") && !key.starts_with(IMPORTED_PREFIX)
}

/// Parses the log range from the key of a flushed object.
pub(crate) fn flushed_range(key: &str) -> Option<LogRange> {
    let mut parts = key.strip_prefix("l0/")?.split('/');
    let (shard, generation) = parts.next()?.split_once('-')?;
    let name = parts.next()?;
    Some(LogRange {
        group: GroupKey {
            shard: ShardId(shard.parse().ok()?),
            generation: Generation(generation.parse().ok()?),
        },
        from: LogIndex(name.get(..20)?.parse().ok()?),
        to: LogIndex(name.get(21..41)?.parse().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn keys_round_trip_through_a_listing() {
        let dir = tempfile::tempdir().unwrap();
        let disk = object_store::local::LocalFileSystem::new_with_prefix(dir.path()).unwrap();
        let stores: [Arc<dyn ObjectStore>; 2] = [Arc::new(object_store::memory::InMemory::new()), Arc::new(disk)];
        for inner in stores {
            let store = Store::new(inner, Path::from("some/prefix"));
            let tenant = TenantId::new("!a*'(b).c_d-").unwrap();
            let key = Store::merged_key(&tenant, ObjectId(BlockId::from_parts(1_700_000_000_000, 5)));
            store.upload(&key, Bytes::from_static(b"x")).await.unwrap();
            let listed: Vec<_> = store.list("blocks").map(|listed| listed.unwrap().0).collect().await;
            assert_eq!(listed, std::slice::from_ref(&key));
            let path: Arc<str> = store.path(&key).to_string().into();
            let reader = StoreReader::new(Arc::clone(store.inner()));
            let first = 0..1;
            let read = RangeReader::read(&reader, &path, std::slice::from_ref(&first));
            assert!(read.await.is_ok());
            store.delete(&key).await.unwrap();
            assert_eq!(store.list("blocks").count().await, 0);
        }
    }

    #[test]
    fn the_object_id_is_parsed_from_its_key() {
        let object = ObjectId(BlockId::from_parts(1_700_000_000_000, 5));
        let key = Store::merged_key(&TenantId::new("a*b").unwrap(), object);
        assert_eq!(key, format!("blocks/a%2Ab/{}.parquet", object.0));
        assert_eq!(Store::object_of_key(&key), Some(object));
        assert_eq!(Store::object_of_key("l0/0-1/readme.txt"), None);
        assert_eq!(Store::object_of_key("l0/0-1/x.parquet"), None);
        assert_eq!(
            Store::object_of_key("blocks/é/0123456789012345678901234567890é.parquet"),
            None
        );
    }
}
