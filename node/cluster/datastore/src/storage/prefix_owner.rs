//! Ownership of the bucket prefix: `<prefix>/owner.json` names the cluster whose catalog lists the blocks below it.
//!
//! Garbage collection deletes objects that are not in the catalog. A second catalog over the same objects, from another
//! cluster or from a node that restarted with an empty disk, would therefore delete the first catalog's blocks. So:
//! - A cluster is bootstrapped only on a prefix without an owner and without blocks ([`ensure_vacant`]).
//! - Nothing is written or deleted below a prefix until its owner is confirmed to be this cluster ([`OwnedStore`]). The
//!   first cluster claims the prefix with a conditional write.
//! - A cluster does not claim an unowned prefix if its catalog lists objects there, or if it owned the prefix earlier
//!   in this run: a volume is not mounted, or the bucket was emptied. Data written there would disappear when the
//!   volume is mounted again, so it stays in the log. An administrator who knows that the objects are permanently lost
//!   overrides this by writing the file.
//! - A directory's volume can be unmounted without an error while the node runs, so in a file system store the owner is
//!   read before and after each write.
//! - The owner's name (`node.cluster`) is fixed: a node configured with another name neither joins nor starts.
//! - An unreachable store does not prevent startup: acknowledged spans wait in the log.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::stream::{self, BoxStream, StreamExt as _};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use object_store_client::folder_move::FOLDERS;
use serde::{Deserialize, Serialize};

/// Ten times the size of the file that we write.
const OWNER_BYTES_MAX: u64 = 4 << 10;
/// How long startup waits to learn the prefix's owner.
const OWNER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Owner {
    /// The cluster's id, generated at bootstrap.
    cluster: String,
    /// The configured name (`node.cluster`). `None` in clusters bootstrapped before names were recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

impl Owner {
    /// The cluster id as a number; `key` is the owner file's path, for the error message.
    fn id(&self, key: &Path) -> anyhow::Result<u128> {
        u128::from_str_radix(&self.cluster, 16).with_context(|| format!("{key} does not name a cluster"))
    }

    /// Refuses a `name` that is not the owner's.
    fn check_name(&self, name: &str) -> anyhow::Result<()> {
        match &self.name {
            Some(known) if known != name => bail!(
                "this prefix of the object store belongs to the cluster named {known}, and node.cluster is {name}: set it to \
                 {known}, or use another storage.prefix and data directory"
            ),
            _ => Ok(()),
        }
    }
}

/// Checks that a new cluster may be bootstrapped on `prefix`.
///
/// Errors: the prefix is in use (with the remedy), or the store is unreachable.
pub(crate) async fn ensure_vacant(objects: &dyn ObjectStore, prefix: &Path) -> anyhow::Result<()> {
    const ADVICE: &str = "start with the data directory of that cluster, or set another storage.prefix; if all its \
        data directories are lost, `vivace catalog rebuild` makes a new one from the object store";
    if let Some(owner) = read(objects, &key(prefix)).await.context("object store")? {
        bail!(
            "the prefix \"{prefix}\" of the object store belongs to cluster {}, and this data directory is new: {ADVICE}",
            owner.cluster
        );
    }
    for folder in FOLDERS {
        let mut listed = objects.list(Some(&prefix.clone().join(folder)));
        if let Some(found) = listed.next().await {
            let found = found
                .with_context(|| format!("object store: cannot list {folder}"))?
                .location;
            bail!("the object store holds blocks ({found}) that this new data directory does not know: {ADVICE}");
        }
    }
    Ok(())
}

/// The id of the cluster that owns `prefix`.
///
/// Errors: the prefix has no owner, the owner has another name, or the store is unreachable.
pub(crate) async fn of(objects: &dyn ObjectStore, prefix: &Path, name: &str) -> anyhow::Result<u128> {
    let key = key(prefix);
    let owner = read_existing(objects, &key).await?;
    owner.check_name(name)?;
    owner.id(&key)
}

/// The id of the cluster that owns `prefix`, without checking its name; for read-only use.
///
/// Errors: the prefix has no owner, or the store is unreachable.
pub(crate) async fn of_any_name(objects: &dyn ObjectStore, prefix: &Path) -> anyhow::Result<u128> {
    let key = key(prefix);
    read_existing(objects, &key).await?.id(&key)
}

/// Claims a vacant prefix for `cluster` before it is bootstrapped, and returns whether it is now the owner. If it is not,
/// the node must join the owning cluster.
///
/// Errors: those of [`ensure_vacant`], or the owner has another name.
pub(crate) async fn take(
    objects: &Arc<dyn ObjectStore>,
    prefix: &Path,
    cluster: u128,
    name: &str,
) -> anyhow::Result<bool> {
    let found = read(&**objects, &key(prefix)).await.context("object store")?;
    let owner = match found {
        Some(owner) => owner,
        None => {
            ensure_vacant(&**objects, prefix).await?;
            let claim = PrefixClaim {
                cluster,
                name: name.to_owned(),
                has_objects: Box::new(|| false),
                may_vanish: false,
            };
            let owned = OwnedStore::new(Arc::clone(objects), prefix, claim);
            owned.claim().await.context("object store")?
        }
    };
    owner.check_name(name)?;
    Ok(owner.cluster == format!("{cluster:032x}"))
}

/// Fails if the prefix's owner has another name than `name`. If the store does not respond, the name is checked again
/// after startup.
pub(crate) async fn check_name(objects: &dyn ObjectStore, prefix: &Path, name: &str) -> anyhow::Result<()> {
    match tokio::time::timeout(OWNER_TIMEOUT, read(objects, &key(prefix))).await {
        Ok(Ok(Some(owner))) => owner.check_name(name),
        _ => Ok(()),
    }
}

/// Fails if another cluster owns the prefix. If the store does not respond, ownership is checked again before the first
/// write.
pub(crate) async fn confirm_at_start(owned: &OwnedStore) -> anyhow::Result<()> {
    match tokio::time::timeout(OWNER_TIMEOUT, owned.confirm()).await {
        Ok(Err(error)) if owned.is_foreign() => Err(error.into()),
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "cannot read the owner of the object store prefix yet");
            Ok(())
        }
        Err(_) => {
            tracing::warn!("the object store does not answer; blocks wait until it does");
            Ok(())
        }
    }
}

fn key(prefix: &Path) -> Path {
    prefix.clone().join("owner.json")
}

async fn read_existing(objects: &dyn ObjectStore, key: &Path) -> anyhow::Result<Owner> {
    let owner = read(objects, key).await.context("object store")?;
    owner.with_context(|| format!("there is no {key}: no cluster has written to this prefix"))
}

async fn read(objects: &dyn ObjectStore, key: &Path) -> Result<Option<Owner>> {
    let found = match objects.get(key).await {
        Err(Error::NotFound { .. }) => return Ok(None),
        found => found?,
    };
    if found.meta.size > OWNER_BYTES_MAX {
        return Err(unusable("the file is too large to be an owner record"));
    }
    let owner = serde_json::from_slice(&found.bytes().await?).map_err(unusable)?;
    Ok(Some(owner))
}

fn unusable(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic {
        store: "owner.json",
        source: why.into(),
    }
}

/// The cluster that claims a prefix.
pub(crate) struct PrefixClaim {
    /// The cluster's id, generated at bootstrap.
    pub(crate) cluster: u128,
    /// The configured name (`node.cluster`).
    pub(crate) name: String,
    /// Whether the cluster's catalog lists any object; called when the prefix has no owner.
    pub(crate) has_objects: Box<dyn Fn() -> bool + Send + Sync>,
    /// Whether the store can change between two writes, as a folder does when its volume is unmounted.
    pub(crate) may_vanish: bool,
}

/// A store that allows writes and deletions only while this cluster owns the prefix. Reads are not checked.
pub(crate) struct OwnedStore {
    objects: Arc<dyn ObjectStore>,
    key: Path,
    cluster: String,
    claim: PrefixClaim,
    is_owner: AtomicBool,
    is_foreign: AtomicBool,
}

impl OwnedStore {
    pub(crate) fn new(objects: Arc<dyn ObjectStore>, prefix: &Path, claim: PrefixClaim) -> Arc<Self> {
        Arc::new(Self {
            objects,
            key: key(prefix),
            cluster: format!("{:032x}", claim.cluster),
            claim,
            is_owner: AtomicBool::new(false),
            is_foreign: AtomicBool::new(false),
        })
    }

    /// Reads the prefix's owner, and claims the prefix if it has none and was never ours. Checked once, or every time
    /// for a store that may vanish.
    ///
    /// Errors: another cluster owns the prefix ([`OwnedStore::is_foreign`]); our owner file is missing; or the store is
    /// unreachable. The last two are transient.
    pub(crate) async fn confirm(&self) -> Result<()> {
        let was_owner = self.is_owner.load(Ordering::Acquire);
        if was_owner && !self.claim.may_vanish {
            return Ok(());
        }
        let owner = match read(&*self.objects, &self.key).await? {
            Some(owner) => owner,
            None if was_owner || (self.claim.has_objects)() => return Err(self.missing_owner_error()),
            None => self.claim().await?,
        };
        let refusal = if owner.cluster == self.cluster {
            owner.check_name(&self.claim.name).err().map(|error| error.to_string())
        } else {
            Some(format!(
                "this prefix of the object store belongs to cluster {}, this node to {}: two clusters need two prefixes",
                owner.cluster, self.cluster
            ))
        };
        if let Some(refusal) = refusal {
            self.is_foreign.store(true, Ordering::Release);
            return Err(Error::PermissionDenied {
                path: self.key.to_string(),
                source: refusal.into(),
            });
        }
        self.is_owner.store(true, Ordering::Release);
        Ok(())
    }

    /// Whether a check has found that the prefix's owner has another cluster id or name.
    pub(crate) fn is_foreign(&self) -> bool {
        self.is_foreign.load(Ordering::Acquire)
    }

    /// Checks ownership before a write or removal. If the volume can be unmounted, the write succeeds only after a
    /// second check.
    async fn while_owned<T>(&self, write: impl Future<Output = Result<T>>) -> Result<T> {
        self.confirm().await?;
        let written = write.await?;
        if self.claim.may_vanish {
            self.confirm().await?;
        }
        Ok(written)
    }

    fn missing_owner_error(&self) -> Error {
        let text = serde_json::to_string(&self.as_owner()).unwrap_or_default();
        let why = format!(
            "{} is gone, and with it the objects that the catalog names: is the volume not mounted, or was the bucket emptied? \
             Nothing is written or deleted there until it is back. If it is lost for good, write {text} there",
            self.key
        );
        Error::NotFound {
            path: self.key.to_string(),
            source: why.into(),
        }
    }

    fn as_owner(&self) -> Owner {
        Owner {
            cluster: self.cluster.clone(),
            name: Some(self.claim.name.clone()),
        }
    }

    /// Tries to claim the prefix and returns its owner afterwards.
    async fn claim(&self) -> Result<Owner> {
        let owner = self.as_owner();
        let text = serde_json::to_vec(&owner).map_err(unusable)?;
        let options = PutOptions::from(PutMode::Create);
        match self.objects.put_opts(&self.key, PutPayload::from(text), options).await {
            Ok(_) => Ok(owner),
            // Another node claimed it first, or our own claim succeeded and the response was lost.
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => {
                let owner = read(&*self.objects, &self.key).await?;
                owner.ok_or_else(|| unusable("the file was deleted while it was being claimed"))
            }
            Err(error) => Err(error),
        }
    }
}

impl fmt::Debug for OwnedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnedStore")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for OwnedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.objects, f)
    }
}

/// A shared handle to the store, for streams that must own it.
#[derive(Debug)]
pub(crate) struct Owned(pub(crate) Arc<OwnedStore>);

impl fmt::Display for Owned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// A multipart upload that checks ownership when it completes.
#[derive(Debug)]
struct OwnedUpload {
    parts: Box<dyn MultipartUpload>,
    owned: Arc<OwnedStore>,
}

#[async_trait::async_trait]
impl MultipartUpload for OwnedUpload {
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
impl ObjectStore for Owned {
    async fn put_opts(&self, location: &Path, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        let write = self.0.objects.put_opts(location, payload, opts);
        self.0.while_owned(write).await
    }

    async fn put_multipart_opts(&self, location: &Path, opts: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.0.confirm().await?;
        let parts = self.0.objects.put_multipart_opts(location, opts).await?;
        let owned = Arc::clone(&self.0);
        Ok(Box::new(OwnedUpload { parts, owned }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.objects.get_opts(location, options).await
    }

    async fn get_ranges(&self, location: &Path, ranges: &[std::ops::Range<u64>]) -> Result<Vec<bytes::Bytes>> {
        self.0.objects.get_ranges(location, ranges).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = Arc::clone(&self.0);
        let confirmed = async move {
            match store.confirm().await {
                Ok(()) => store.objects.delete_stream(locations),
                Err(error) => stream::iter([Err(error)]).boxed(),
            }
        };
        stream::once(confirmed).flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.objects.list(prefix)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.objects.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let write = self.0.objects.copy_opts(from, to, options);
        self.0.while_owned(write).await
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    const BLOCK: &str = "t/l0/0-1/a.parquet";

    fn prefix() -> Path {
        Path::from("t")
    }

    /// A store for the cluster `id` named `name`, with an empty catalog and a volume that cannot be unmounted.
    fn owned(objects: &Arc<dyn ObjectStore>, prefix: &Path, id: u128, name: &str) -> Arc<OwnedStore> {
        let claim = PrefixClaim {
            cluster: id,
            name: name.to_owned(),
            has_objects: Box::new(|| false),
            may_vanish: false,
        };
        OwnedStore::new(Arc::clone(objects), prefix, claim)
    }

    async fn put(store: &dyn ObjectStore, key: &str) -> Result<()> {
        store.put(&Path::from(key), "x".into()).await.map(drop)
    }

    #[tokio::test]
    async fn the_first_cluster_owns_the_prefix_permanently() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let first = Owned(owned(&objects, &prefix(), 7, "c"));
        put(&first, BLOCK).await.unwrap();
        // Another node of the same cluster, or the same node after a restart.
        Owned(owned(&objects, &prefix(), 7, "c")).0.confirm().await.unwrap();
        let second = Owned(owned(&objects, &prefix(), 8, "c"));
        let refused = put(&second, "t/l0/0-1/b.parquet").await.unwrap_err();
        assert!(second.0.is_foreign() && !first.0.is_foreign());
        assert!(
            format!("{refused:?}").contains("belongs to cluster 0000000000000000000000000000000"),
            "{refused:?}"
        );
        assert!(second.delete(&Path::from(BLOCK)).await.is_err());
        assert!(second.copy(&Path::from(BLOCK), &Path::from("t/c")).await.is_err());
        assert!(second.put_multipart(&Path::from("t/c")).await.is_err());
        // Reads are allowed, and the refused writes changed nothing.
        assert!(second.get(&Path::from(BLOCK)).await.is_ok());
        assert_eq!(objects.list(None).count().await, 2);
        first.delete(&Path::from(BLOCK)).await.unwrap();
        // The second cluster can own a different prefix.
        let elsewhere = Owned(owned(&objects, &Path::from("u"), 8, "c"));
        put(&elsewhere, "u/l0/0-1/b.parquet").await.unwrap();
    }

    #[tokio::test]
    async fn a_cluster_with_objects_does_not_claim_an_unowned_prefix() {
        let (has_objects, objects) = (Arc::new(AtomicBool::new(false)), Arc::new(InMemory::new()));
        let start = |may_vanish| {
            let has_objects = Arc::clone(&has_objects);
            let claim = PrefixClaim {
                cluster: 7,
                name: "c".to_owned(),
                has_objects: Box::new(move || has_objects.load(Ordering::Relaxed)),
                may_vanish,
            };
            Owned(OwnedStore::new(
                Arc::clone(&objects) as Arc<dyn ObjectStore>,
                &prefix(),
                claim,
            ))
        };
        let (folder, bucket) = (start(true), start(false));
        for store in [&folder, &bucket] {
            put(store, BLOCK).await.unwrap();
        }
        let text = objects.get(&key(&prefix())).await.unwrap().bytes().await.unwrap();
        for location in [key(&prefix()), Path::from(BLOCK)] {
            objects.delete(&location).await.unwrap();
        }
        // The owner of a directory is checked on each write; a bucket cannot be unmounted, so it is checked once.
        let refused = put(&folder, BLOCK).await.unwrap_err();
        let expected = format!(
            "t/owner.json is gone, and with it the objects that the catalog names: is the volume not mounted, or was the \
             bucket emptied? Nothing is written or deleted there until it is back. If it is lost for good, write {} there",
            std::str::from_utf8(&text).unwrap()
        );
        assert!(refused.to_string().contains(&expected), "{refused}");
        assert!(folder.delete(&Path::from(BLOCK)).await.is_err());
        assert!(folder.copy(&Path::from(BLOCK), &Path::from("t/c")).await.is_err());
        assert_eq!(objects.list(None).count().await, 0, "the prefix is not claimed again");
        // After a restart, only the catalog shows that the prefix was in use.
        has_objects.store(true, Ordering::Relaxed);
        for store in [start(true), start(false)] {
            let refused = put(&store, BLOCK).await.unwrap_err().to_string();
            assert!(refused.contains(&expected), "{refused}");
            assert!(
                confirm_at_start(&store.0).await.is_ok(),
                "the node starts, and its log keeps new spans"
            );
        }
        // Apply the remedy from the error message.
        objects.put(&key(&prefix()), text.into()).await.unwrap();
        for store in [start(true), start(false), folder] {
            put(&store, BLOCK).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_write_fails_if_its_volume_is_unmounted_meanwhile() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let claim = PrefixClaim {
            cluster: 7,
            name: "c".to_owned(),
            has_objects: Box::new(|| false),
            may_vanish: true,
        };
        let store = OwnedStore::new(Arc::clone(&objects), &prefix(), claim);
        let write = async { objects.delete(&key(&prefix())).await };
        let refused = store.while_owned(write).await.unwrap_err().to_string();
        assert!(refused.contains("owner.json is gone"), "{refused}");
        let text = serde_json::to_string(&store.as_owner()).unwrap();
        objects.put(&key(&prefix()), text.into()).await.unwrap();
        let mut parts = Owned(store).put_multipart(&Path::from(BLOCK)).await.unwrap();
        parts.put_part("x".into()).await.unwrap();
        objects.delete(&key(&prefix())).await.unwrap();
        let refused = parts.complete().await.unwrap_err().to_string();
        assert!(refused.contains("owner.json is gone"), "{refused}");
    }

    #[tokio::test]
    async fn a_founder_claims_a_vacant_prefix_or_joins_its_owner() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        assert!(take(&objects, &prefix(), 7, "c").await.unwrap());
        // A retry of the same claim, then the same node with an empty disk and so a new cluster id.
        assert!(take(&objects, &prefix(), 7, "c").await.unwrap());
        assert!(!take(&objects, &prefix(), 8, "c").await.unwrap());
        assert!(take(&objects, &prefix(), 8, "d").await.is_err());
        // A prefix with blocks is in use even without an owner file.
        put(&*objects, "u/l0/0-1/b.parquet").await.unwrap();
        assert!(take(&objects, &Path::from("u"), 9, "c").await.is_err());
    }

    #[tokio::test]
    async fn one_of_two_concurrent_claims_wins() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let all: Vec<_> = (1..=8).map(|n| owned(&objects, &prefix(), n, "c")).collect();
        let outcomes = futures::future::join_all(all.iter().map(|store| store.claim())).await;
        let owners: std::collections::BTreeSet<String> =
            outcomes.into_iter().map(|owner| owner.unwrap().cluster).collect();
        assert_eq!(owners.len(), 1);
    }

    #[tokio::test]
    async fn a_cluster_is_founded_on_a_prefix_without_owner_and_blocks() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        for foreign in ["t/readme", "t/cluster.json", "t/l0x/a", "u/l0/a", "u/owner.json"] {
            put(&*objects, foreign).await.unwrap();
        }
        ensure_vacant(&*objects, &prefix()).await.unwrap();
        for block in [BLOCK, "t/blocks/a.parquet", "t/traces/a.index"] {
            put(&*objects, block).await.unwrap();
            let refused = ensure_vacant(&*objects, &prefix()).await.unwrap_err().to_string();
            assert!(
                refused.contains(block) && refused.contains("storage.prefix"),
                "{refused}"
            );
            objects.delete(&Path::from(block)).await.unwrap();
        }
        owned(&objects, &prefix(), 7, "c").confirm().await.unwrap();
        let refused = ensure_vacant(&*objects, &prefix()).await.unwrap_err().to_string();
        assert!(refused.contains("belongs to cluster 0000"), "{refused}");
    }

    #[tokio::test]
    async fn a_cluster_keeps_its_name() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let named = |name: &str| owned(&objects, &prefix(), 7, name);
        check_name(&*objects, &prefix(), "b").await.unwrap();
        named("a").confirm().await.unwrap();
        named("a").confirm().await.unwrap();
        check_name(&*objects, &prefix(), "a").await.unwrap();
        let other = named("b");
        let refused = confirm_at_start(&other).await.unwrap_err();
        let joining = check_name(&*objects, &prefix(), "b").await.unwrap_err();
        for message in [format!("{refused:#}"), format!("{joining:#}")] {
            let expected = "belongs to the cluster named a, and node.cluster is b: set it to a";
            assert!(message.contains(expected), "{message}");
        }
        assert!(put(&Owned(other), BLOCK).await.is_err());
        // An owner file from before names were recorded accepts any name.
        let text = format!("{{\"cluster\":\"{:032x}\"}}", 7);
        objects.put(&key(&prefix()), text.into()).await.unwrap();
        named("b").confirm().await.unwrap();
        check_name(&*objects, &prefix(), "b").await.unwrap();
    }

    #[tokio::test]
    async fn an_unreadable_owner_file_is_an_error() {
        let objects: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let long = "9".repeat(OWNER_BYTES_MAX as usize + 1);
        for text in ["", "{}", "nonsense", &long] {
            let payload = PutPayload::from(text.to_owned());
            objects.put(&key(&prefix()), payload).await.unwrap();
            let store = Owned(owned(&objects, &prefix(), 7, "c"));
            assert!(put(&store, BLOCK).await.is_err(), "{text}");
            assert!(ensure_vacant(&*objects, &prefix()).await.is_err(), "{text}");
        }
    }
}
