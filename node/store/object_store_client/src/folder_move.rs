//! Moves a single node's objects from a folder into a bucket (`storage.move_from`).
//!
//! ```text
//! copy, beside the running node:  marker ─► objects
//! finish, before the node opens:  marker ─► the other objects ─► delete stale copies ─► owner.json ─► commit ─► clean up
//! ```
//! Invariants:
//! - The folder is the store until the commit, which renames its `owner.json`. Every step before it can be repeated or abandoned.
//! - The bucket is written only while it has this cluster's marker. The marker is put only on a vacant prefix, and is deleted
//!   after the commit, so an old copy of the folder never overwrites a bucket that is in use.
//! - A move stops when a rebuild has fenced the prefix.
//! - Every copy is read back and compared.

use std::collections::BTreeMap;
use std::path::Path as FilePath;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::buffered::BufWriter;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectStore, ObjectStoreExt as _};
use shard::store::{SAVED_INDEX, Store, claims};
use tokio::io::AsyncWriteExt as _;

/// The folders of blocks, trace-id indexes and catalog checkpoints.
pub const FOLDERS: [&str; 4] = ["l0", "blocks", "traces", "catalog"];
const OWNER: &str = "owner.json";
/// The folder in which each rebuild records that it has replaced an owner.
pub const FENCES: &str = "fences";
/// In the bucket: a copy of the folder's owner file, while the move is under way.
pub const MARKER: &str = "moving.json";
/// In the folder: the owner file after the commit, until the folder is emptied.
const MOVED: &str = "moved.json";
const PART_BYTES: usize = 8 << 20;
const OBJECTS_AT_ONCE: usize = 4;

/// The totals of one pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CopyTotals {
    pub objects: u64,
    pub bytes: u64,
}

#[derive(Debug)]
pub struct FolderMove<'a> {
    folder: &'a FilePath,
    /// The bucket below the prefix.
    bucket: Arc<dyn ObjectStore>,
    prefix: Path,
}

impl<'a> FolderMove<'a> {
    pub fn new(folder: &'a FilePath, bucket: Arc<dyn ObjectStore>, prefix: Path) -> Self {
        let bucket = Arc::new(PrefixStore::new(bucket, prefix.clone()));
        Self { folder, bucket, prefix }
    }

    /// Copies the objects that the bucket lacks. The node may be running on the folder.
    ///
    /// Errors: the folder is no store, the prefix is in use, or a request fails.
    #[boxed::future]
    pub async fn copy(&self) -> Result<CopyTotals> {
        let owner = self.owner()?;
        let owner = owner.with_context(|| format!("storage.move_from: {} has no {OWNER}", self.folder.display()))?;
        Ok(self.copy_for(&owner).await?.0)
    }

    /// Completes the move, unless that was done before. No node may be running on the folder.
    ///
    /// Errors: the prefix is in use, or a request fails; the folder is then still the store.
    #[boxed::future]
    pub async fn finish(&self) -> Result<()> {
        if let Some(owner) = self.owner()? {
            let (copied, stale) = self.copy_for(&owner).await?;
            for key in stale {
                self.ensure_not_fenced().await?;
                self.bucket.delete(&key).await?;
            }
            self.ensure_not_fenced().await?;
            self.claim(OWNER, &owner).await?;
            std::fs::rename(self.folder.join(OWNER), self.folder.join(MOVED))?;
            std::fs::File::open(self.folder)?.sync_all()?;
            tracing::info!(copied.objects, copied.bytes, "the blocks have moved into the bucket");
        }
        if self.folder.join(MOVED).exists()
            && let Err(error) = self.clean_up().await
        {
            tracing::warn!("the former folder of blocks is emptied at the next start: {error:#}");
        }
        Ok(())
    }

    /// Errors: the prefix has an owner or blocks, or cannot be listed.
    pub async fn ensure_vacant(&self) -> Result<()> {
        let owner = self.read(OWNER).await?.map(|_| OWNER.to_owned());
        self.refuse(owner.or(self.store().any_key_in(&FOLDERS).await?))?;
        self.ensure_not_fenced().await
    }

    /// A move copies no fence, so a fence in the bucket means that a rebuild has taken the prefix.
    async fn ensure_not_fenced(&self) -> Result<()> {
        self.refuse(self.store().any_key_in(&[FENCES]).await?)
    }

    fn store(&self) -> Store {
        Store::new(Arc::clone(&self.bucket), Path::default())
    }

    fn refuse(&self, found_key: Option<String>) -> Result<()> {
        match found_key {
            Some(key) => bail!(
                "the prefix \"{}\" is in use: it has {key}. Set another storage.prefix",
                self.prefix
            ),
            None => Ok(()),
        }
    }

    fn owner(&self) -> Result<Option<Vec<u8>>> {
        match std::fs::read(self.folder.join(OWNER)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            read => Ok(Some(
                read.with_context(|| format!("cannot read {}", self.folder.display()))?,
            )),
        }
    }

    async fn read(&self, key: &str) -> Result<Option<Vec<u8>>> {
        match self.bucket.get(&key.into()).await {
            Err(Error::NotFound { .. }) => Ok(None),
            found => Ok(Some(found?.bytes().await?.into())),
        }
    }

    /// Writes the owner's record under `key`, unless it is there already.
    async fn claim(&self, key: &str, owner: &[u8]) -> Result<()> {
        claims::create_once(&self.store(), key, owner.to_vec().into(), rand::random()).await?;
        self.ensure_not_foreign(key, owner).await
    }

    async fn ensure_not_foreign(&self, key: &str, owner: &[u8]) -> Result<()> {
        let (is_free, prefix) = (self.read(key).await?.is_none_or(|found| found == owner), &self.prefix);
        ensure!(
            is_free,
            "the prefix \"{prefix}\" has another cluster's {key}. Set another storage.prefix"
        );
        Ok(())
    }

    /// Also returns the keys that only the bucket has.
    async fn copy_for(&self, owner: &[u8]) -> Result<(CopyTotals, Vec<Path>)> {
        if self.read(MARKER).await?.is_none() {
            self.ensure_vacant().await?;
        }
        self.claim(MARKER, owner).await?;
        self.ensure_not_foreign(OWNER, owner).await?;
        self.ensure_not_fenced().await?;
        let source = LocalFileSystem::new_with_prefix(self.folder)?;
        let (mut missing, mut present) = (sizes(&source).await?, sizes(&*self.bucket).await?);
        let listed = present.keys().map(Path::to_string).collect();
        let deleted = self.store().absent(listed).await?;
        present.retain(|key, _| !deleted.contains(key.as_ref()));
        // An index of saved work may change and keep its size. Blocks never change.
        missing.retain(|key, size| present.remove(key) != Some(*size) || key.filename() == Some(SAVED_INDEX));
        let source = &source;
        let copies = stream::iter(missing).map(|(key, size)| async move {
            let is_copied = self.copy_one(source, &key, size).await;
            is_copied
                .with_context(|| format!("cannot copy {key}"))
                .map(|is_copied| is_copied.then_some(size))
        });
        let add = |sum: CopyTotals, size: Option<u64>| {
            std::future::ready(Ok(CopyTotals {
                objects: sum.objects + u64::from(size.is_some()),
                bytes: sum.bytes + size.unwrap_or(0),
            }))
        };
        let copied = copies
            .buffer_unordered(OBJECTS_AT_ONCE)
            .try_fold(CopyTotals::default(), add);
        Ok((copied.await?, present.into_keys().collect()))
    }

    /// False if the running node has deleted the object meanwhile.
    async fn copy_one(&self, source: &LocalFileSystem, key: &Path, size: u64) -> Result<bool> {
        let parts = || {
            (0..size)
                .step_by(PART_BYTES)
                .map(|at| at..size.min(at + PART_BYTES as u64))
        };
        let mut writer =
            BufWriter::with_capacity(Arc::clone(&self.bucket), key.clone(), PART_BYTES).with_max_concurrency(1);
        let copying = async {
            for part in parts() {
                if let Err(error) = async { writer.put(source.get_range(key, part).await?).await }.await {
                    // The first error is the one to report.
                    let _ = writer.abort().await;
                    return Err(error.into());
                }
            }
            writer.shutdown().await?;
            let mut is_equal = self.bucket.head(key).await?.size == size;
            for part in parts() {
                is_equal &= self.bucket.get_range(key, part.clone()).await? == source.get_range(key, part).await?;
            }
            ensure!(is_equal, "it reads back differently than it was written");
            Ok(())
        };
        let Err(error) = copying.await else {
            return Ok(true);
        };
        // A later pass would take an unverified copy for a verified one.
        match self.bucket.delete(key).await {
            Ok(()) | Err(Error::NotFound { .. }) if !source.path_to_filesystem(key)?.exists() => Ok(false),
            _ => Err(error),
        }
    }

    async fn clean_up(&self) -> Result<()> {
        match self.bucket.delete(&MARKER.into()).await {
            Ok(()) | Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        for folder in FOLDERS.map(|name| self.folder.join(name)) {
            if folder.exists() {
                std::fs::remove_dir_all(folder)?;
            }
        }
        Ok(std::fs::remove_file(self.folder.join(MOVED))?)
    }
}

async fn sizes(store: &dyn ObjectStore) -> Result<BTreeMap<Path, u64>> {
    let listed = stream::iter(FOLDERS).flat_map(|folder| store.list(Some(&folder.into())));
    Ok(listed
        .map_ok(|object| (object.location, object.size))
        .try_collect()
        .await?)
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    fn folder_with(files: &[(&str, &[u8])]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for (name, bytes) in files {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, bytes).unwrap();
        }
        folder
    }

    async fn keys(bucket: &dyn ObjectStore) -> Vec<String> {
        let keys = bucket.list(None).map_ok(|object| object.location.to_string());
        keys.try_collect().await.unwrap()
    }

    #[tokio::test]
    async fn the_bucket_ends_as_the_folder_was_at_the_finish() {
        let large = Vec::from_iter((0..2 * PART_BYTES + 1).map(|at| (at % 251) as u8));
        let files = [
            (OWNER, &b"7"[..]),
            ("l0/0/a", b"a"),
            ("blocks/b", &large),
            ("notes", b"mine"),
        ];
        let (folder, bucket) = (folder_with(&files), Arc::new(InMemory::new()));
        let moving = FolderMove::new(folder.path(), bucket.clone(), "p".into());
        assert_eq!(moving.copy().await.unwrap().bytes, large.len() as u64 + 1);
        assert_eq!(moving.copy().await.unwrap(), CopyTotals::default());
        std::fs::rename(folder.path().join("l0/0/a"), folder.path().join("blocks/c")).unwrap();
        for _ in 0..2 {
            moving.finish().await.unwrap();
            assert_eq!(keys(&*bucket).await, ["p/blocks/b", "p/blocks/c", "p/owner.json"]);
        }
        assert!(moving.read("blocks/b").await.unwrap() == Some(large));
        let left = std::fs::read_dir(folder.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        assert_eq!(Vec::from_iter(left), ["notes"]);
    }

    #[tokio::test]
    async fn a_prefix_in_use_is_left_alone_even_if_it_is_this_clusters() {
        for (key, text) in [
            (OWNER, "7"),
            (OWNER, "8"),
            (MARKER, "8"),
            ("blocks/x", ""),
            ("fences/7", ""),
        ] {
            let (folder, bucket) = (folder_with(&[(OWNER, b"7"), ("l0/a", b"a")]), Arc::new(InMemory::new()));
            bucket.put(&key.into(), text.into()).await.unwrap();
            let moving = FolderMove::new(folder.path(), bucket.clone(), Path::default());
            for error in [moving.copy().await.unwrap_err(), moving.finish().await.unwrap_err()] {
                assert!(error.to_string().contains("another storage.prefix"), "{key}: {error}");
            }
            assert_eq!(keys(&*bucket).await, [key]);
            assert!(folder.path().join(OWNER).exists());
        }
    }

    #[tokio::test]
    async fn a_move_deletes_nothing_of_a_cluster_that_was_rebuilt_from_its_copies() {
        let (folder, bucket) = (folder_with(&[(OWNER, b"7"), ("l0/a", b"a")]), Arc::new(InMemory::new()));
        let moving = FolderMove::new(folder.path(), bucket.clone(), Path::default());
        moving.copy().await.unwrap();
        for key in ["fences/7", "l0/new"] {
            bucket.put(&key.into(), "8".into()).await.unwrap();
        }
        assert!(moving.finish().await.unwrap_err().to_string().contains("fences/7"));
        assert_eq!(keys(&*bucket).await, ["fences/7", "l0/a", "l0/new", MARKER]);
    }

    #[tokio::test]
    async fn a_finish_that_was_killed_before_its_commit_is_repeated() {
        let (folder, bucket) = (folder_with(&[(OWNER, b"7"), ("l0/a", b"a")]), Arc::new(InMemory::new()));
        for key in [MARKER, OWNER] {
            bucket.put(&key.into(), "7".into()).await.unwrap();
        }
        let moving = FolderMove::new(folder.path(), bucket.clone(), Path::default());
        moving.finish().await.unwrap();
        assert_eq!(keys(&*bucket).await, ["l0/a", OWNER]);
    }
}
