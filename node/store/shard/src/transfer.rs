//! Copies the objects of a catalog from one store to another.
//!
//! Within a bucket the copies are server-side. Between buckets they pass through this process, a part at a time.
//!
//! Invariant: a copy between buckets appears under its key only after it has matched the catalog's checksum. So an object
//! that the target has with its full length needs no second copy.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher as _;
use std::sync::Arc;

use bytes::Bytes;
use catalog::{CatalogView, ObjectRecord};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{MultipartUpload, ObjectStoreExt as _};
use twox_hash::XxHash3_64;

use crate::error::{Error, Result};
use crate::store::Store;

/// S3 requires parts of at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
/// Concurrent copies between buckets, each of which holds one part in memory.
const STREAMS: usize = 4;
/// Concurrent server-side copies, which cost this process neither memory nor bandwidth.
const SERVER_SIDE_COPIES: usize = 16;

/// The sizes of a store's objects, by key.
pub(crate) type Sizes = BTreeMap<String, u64>;

/// The result of [`copy_absent`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transferred {
    pub objects: u64,
    pub bytes: u64,
    /// The keys that the target still lacks, because they are missing or damaged in the source.
    pub unavailable: BTreeSet<Arc<str>>,
}

pub(crate) async fn sizes(store: &Store) -> Result<Sizes> {
    store
        .list("")
        .map_ok(|(key, meta)| (key, meta.size))
        .try_collect()
        .await
}

/// Copies the objects of `view` that are not among those `present` at the target.
///
/// Errors, cancel: finished copies stay.
pub(crate) async fn copy_absent(
    source: &Store,
    target: &Store,
    view: &CatalogView,
    present: &Sizes,
) -> Result<Transferred> {
    let is_absent = |object: &&Arc<ObjectRecord>| present.get(&*object.path) != Some(&object.bytes);
    let absent: Vec<Arc<ObjectRecord>> = view.objects().filter(is_absent).cloned().collect();
    tracing::info!(objects = absent.len(), there = present.len(), "copying blocks");
    let is_server_side = Arc::ptr_eq(source.inner(), target.inner());
    let copies = stream::iter(absent).map(|object| async move {
        let outcome = match is_server_side {
            true => copy_server_side(source, target, &object.path).await.map(|()| true),
            false => copy_verified(source, target, &object).await,
        };
        (object, outcome)
    });
    let mut copies = copies.buffer_unordered(if is_server_side { SERVER_SIDE_COPIES } else { STREAMS });
    let mut transferred = Transferred::default();
    while let Some((object, outcome)) = copies.next().await {
        let is_copied = match outcome {
            Err(error) if error.missing_object() == Some(source.path(&object.path).as_ref()) => false,
            outcome => outcome?,
        };
        if is_copied {
            transferred.objects += 1;
            transferred.bytes += object.bytes;
        } else {
            transferred.unavailable.insert(Arc::clone(&object.path));
        }
    }
    Ok(transferred)
}

async fn copy_server_side(source: &Store, target: &Store, key: &str) -> Result<()> {
    let from = source.path(key);
    source
        .inner()
        .copy(&from, &target.path(key))
        .await
        .map_err(Error::store("copy", &from))
}

/// Returns false, and writes nothing, if the source's object is damaged.
async fn copy_verified(source: &Store, target: &Store, object: &ObjectRecord) -> Result<bool> {
    if object.bytes <= PART_BYTES {
        let whole = source.get(&object.path).await?;
        let is_intact = XxHash3_64::oneshot(&whole) == object.checksum;
        if is_intact {
            target.upload(&object.path, whole).await?;
        }
        return Ok(is_intact);
    }
    if source.find(&object.path, object.bytes).await?.is_none() {
        return Ok(false);
    }
    let path = target.path(&object.path);
    let fail = Error::store("upload", &path);
    let mut upload: Box<dyn MultipartUpload> = target.inner().put_multipart(&path).await.map_err(fail)?;
    let mut parts = Parts::of(source, object);
    let sending = async {
        while let Some(part) = parts.next().await? {
            upload.put_part(part.into()).await.map_err(fail)?;
        }
        if parts.match_checksum() {
            upload.complete().await.map_err(fail)?;
        }
        Ok(parts.match_checksum())
    };
    let outcome = sending.await;
    if !matches!(outcome, Ok(true)) {
        // The first failure is the one to report.
        let _ = upload.abort().await;
    }
    outcome
}

/// Whether the store has the object with the catalog's checksum. Reads all of it.
pub(crate) async fn is_intact(store: &Store, object: &ObjectRecord) -> Result<bool> {
    if store.find(&object.path, object.bytes).await?.is_none() {
        return Ok(false);
    }
    let mut parts = Parts::of(store, object);
    while parts.next().await?.is_some() {}
    Ok(parts.match_checksum())
}

/// Reads an object by ranges, so that the timeout of a request does not limit its size.
struct Parts<'a> {
    store: &'a Store,
    object: &'a ObjectRecord,
    offset: u64,
    hash: XxHash3_64,
}

impl<'a> Parts<'a> {
    fn of(store: &'a Store, object: &'a ObjectRecord) -> Self {
        Self {
            store,
            object,
            offset: 0,
            hash: XxHash3_64::new(),
        }
    }

    async fn next(&mut self) -> Result<Option<Bytes>> {
        let range = self.offset..self.object.bytes.min(self.offset + PART_BYTES);
        if range.is_empty() {
            return Ok(None);
        }
        self.offset = range.end;
        let path = self.store.path(&self.object.path);
        let part = self
            .store
            .inner()
            .get_range(&path, range)
            .await
            .map_err(Error::store("read", &path))?;
        self.hash.write(&part);
        Ok(Some(part))
    }

    fn match_checksum(&self) -> bool {
        self.hash.finish() == self.object.checksum
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_copy_of_any_size_appears_only_if_it_has_the_checksum() {
        for bytes in [1, PART_BYTES, PART_BYTES + 1] {
            let [source, target] = ["a", "b"].map(|prefix| Store::new(Arc::new(InMemory::new()), prefix.into()));
            let content = Bytes::from(vec![7; usize::try_from(bytes).unwrap()]);
            source.upload("key", content.clone()).await.unwrap();
            let mut object = ObjectRecord {
                id: catalog::ObjectId(model::BlockId(1)),
                path: "key".into(),
                bytes,
                footer: catalog::ByteRange::default(),
                checksum: 0,
                etag: None,
            };
            assert!(!copy_verified(&source, &target, &object).await.unwrap());
            assert_eq!(sizes(&target).await.unwrap(), Sizes::new());

            object.checksum = XxHash3_64::oneshot(&content);
            assert!(copy_verified(&source, &target, &object).await.unwrap());
            assert!(target.get("key").await.unwrap() == content);
        }
    }
}
