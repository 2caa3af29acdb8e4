//! Catalog checkpoints in the object store, which make the bucket self-describing.
//!
//! ```text
//! catalog/roots/<revision>                 the newest is the catalog: watermarks, pending deletions, blocks of the
//!                                          last days, and which manifests name the older ones
//! catalog/manifests/<tenant>/<day>-<hash>  blocks of one tenant that were named on one day; named by its content
//! ```
//! The ring's leader writes a checkpoint as soon as there is a block, and then before it deletes anything from the
//! bucket ([`CatalogCheckpointer::run`]). Older days rarely change, so a checkpoint writes one root and at most a few
//! manifests, however many blocks there are.
//!
//! Invariants:
//! - **No object is deleted before the newest root lists it as unneeded.** So the objects that this root names, and the
//!   objects that were flushed after it, hold all flushed spans: [`crate::recovery::rebuild`] rebuilds the catalog from them when
//!   every disk is lost.
//! - **No blocks are merged before there is a root**, so without a root the flushed objects hold all flushed spans.
//! - A root is written after its manifests, and only if the bucket has no root of the same or a newer revision. So a
//!   restored older data directory never hides a newer catalog. A store that ignores the write's condition lets two leaders
//!   write one revision, with the same catalog. A rebuild skips revisions, so no fenced leader shares one with its successor.
//! - Manifests are content-addressed. A manifest is deleted only when no kept root references it and no running
//!   checkpoint can still reference it.
//!
//! The ring's state lists all blocks too; the checkpoint is the backup for losing that state. It omits trace-id
//! indexes, which are rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use catalog::{BlockRecord, Catalog, CatalogView, Command, ObjectId};
use futures::TryStreamExt as _;
use model::TenantId;
use model::proto::{write_bytes, write_fixed64, write_varint_field};
use model::versioned::{DecodeError, each_field, fields_of, get_text, get_u128, write_message};
use parking_lot::Mutex;
use seeded_bugs::SeededBug;
use twox_hash::{XxHash3_64, XxHash3_128};

use crate::cataloging::catalog_client::CatalogClient;
use crate::error::{Error, Result};
use crate::housekeeping::{HousekeepingMetrics, count, set_gauge};
use crate::store::Store;

pub const ROOTS: &str = "catalog/roots";
pub const MANIFESTS: &str = "catalog/manifests";
/// The number of roots kept: the newest, and older ones that a slow reader may still be reading.
pub const ROOTS_KEPT: usize = 3;
/// Blocks of this many recent days are listed in the root itself, because merges still change them.
const RECENT_DAYS: u64 = 2;
/// An unreferenced manifest is kept this long, because the checkpoint that wrote it may still be running.
const MANIFEST_AGE_MIN_NANOS: u64 = 24 * 3_600 * 1_000_000_000;
/// Maximum decompressed size of a root or manifest. The largest possible catalog takes a third of it.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;
const MILLIS_PER_DAY: u64 = 24 * 3_600 * 1_000;
const FORMAT: u8 = 1;
const ZSTD_LEVEL: i32 = 3;
const HASH_BYTES: usize = 8;

/// A root's reference to a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestRecord {
    /// The key in the bucket, relative to the cluster's prefix.
    pub path: Arc<str>,
    /// xxh3-128 of the manifest's bytes.
    pub hash: u128,
    /// The number of blocks in the manifest.
    pub blocks: u64,
}

/// The top-level object of a checkpoint.
#[derive(Debug, Clone, PartialEq)]
pub struct Root {
    /// The id of the cluster that owns the catalog.
    pub cluster: u128,
    /// Ring time at which the checkpoint was taken.
    pub taken_unix_nanos: u64,
    /// The catalog without the blocks of older days; it has the full catalog's revision.
    pub recent: Catalog,
    /// The manifests that list the remaining blocks.
    pub manifests: Vec<ManifestRecord>,
}

/// A catalog as a root and manifests, ready for upload.
#[derive(Debug)]
pub struct Checkpoint {
    pub root: Root,
    /// Every manifest with its bytes, in the root's order.
    pub manifests: Vec<Bytes>,
}

/// Splits a catalog into a root and manifests. Equal catalogs at equal times give equal bytes.
pub fn build_checkpoint(cluster: u128, view: &CatalogView, now_unix_nanos: u64) -> Checkpoint {
    let day_of = |record: &BlockRecord| record.id.unix_millis() / MILLIS_PER_DAY;
    let recent_from = (now_unix_nanos / 1_000_000 / MILLIS_PER_DAY).saturating_sub(RECENT_DAYS - 1);
    let mut older: BTreeMap<(&TenantId, u64), Vec<&Arc<BlockRecord>>> = BTreeMap::new();
    for record in view.blocks().filter(|record| day_of(record) < recent_from) {
        older.entry((&record.tenant, day_of(record))).or_default().push(record);
    }
    let (mut records, mut manifests) = (Vec::new(), Vec::new());
    for ((tenant, day), blocks) in older {
        // Without the revision, so that an unchanged day keeps its content address.
        let bytes = compress(&Catalog::of(view.only(blocks.iter().copied())).encode());
        let hash = XxHash3_128::oneshot(&bytes);
        records.push(ManifestRecord {
            path: format!("{MANIFESTS}/{}/{day}-{hash:032x}", tenant.path_segment()).into(),
            hash,
            blocks: blocks.len() as u64,
        });
        manifests.push(bytes);
    }
    let recent = view.blocks().filter(|record| day_of(record) >= recent_from);
    Checkpoint {
        root: Root {
            cluster,
            taken_unix_nanos: now_unix_nanos,
            recent: Catalog::of(view.with_only(recent)),
            manifests: records,
        },
        manifests,
    }
}

impl Root {
    pub fn encode(&self) -> Bytes {
        let mut compressed = Vec::from(compress(&self.encode_plain()));
        let hash = XxHash3_64::oneshot(&compressed);
        compressed.extend_from_slice(&hash.to_le_bytes());
        compressed.into()
    }

    /// The root's encoding before compression and checksum.
    pub fn encode_plain(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        write_bytes(&mut out, 1, &self.cluster.to_be_bytes());
        write_fixed64(&mut out, 2, self.taken_unix_nanos);
        write_bytes(&mut out, 3, &self.recent.encode());
        for manifest in &self.manifests {
            write_message(&mut out, 4, |out| {
                write_bytes(out, 1, manifest.path.as_bytes());
                write_bytes(out, 2, &manifest.hash.to_be_bytes());
                write_varint_field(out, 3, manifest.blocks);
            });
        }
        out
    }

    /// The reverse of [`Root::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let end = bytes.len().checked_sub(HASH_BYTES).ok_or(DecodeError::Empty)?;
        let (compressed, hash) = bytes.split_at(end);
        if XxHash3_64::oneshot(compressed).to_le_bytes() != hash {
            return Err(DecodeError::OutOfRange("checksum"));
        }
        Self::decode_plain(&decompress(compressed)?)
    }

    pub fn decode_plain(plain: &[u8]) -> Result<Self, DecodeError> {
        let (mut cluster, mut taken_unix_nanos, mut recent) = (None, 0, None);
        let mut manifests = Vec::new();
        each_field(fields_of(FORMAT, plain)?, |entry| {
            match entry.number {
                1 => cluster = Some(get_u128(entry, "id")?),
                2 => taken_unix_nanos = entry.fixed64()?,
                3 => recent = Some(Catalog::decode(entry.bytes()?)?),
                4 => manifests.push(get_manifest(entry.bytes()?)?),
                _ => {}
            }
            Ok(())
        })?;
        Ok(Self {
            cluster: cluster.ok_or(DecodeError::Missing("cluster"))?,
            taken_unix_nanos,
            recent: recent.ok_or(DecodeError::Missing("catalog"))?,
            manifests,
        })
    }

    /// The key of the root of a revision.
    pub fn key(revision: u64) -> String {
        format!("{ROOTS}/{revision:020}")
    }

    /// Parses the revision from a key of [`Root::key`].
    pub fn revision_of(key: &str) -> Option<u64> {
        let digits = key.strip_prefix(ROOTS)?.strip_prefix('/')?;
        let revision = digits.parse().ok()?;
        (Self::key(revision) == key).then_some(revision)
    }
}

impl ManifestRecord {
    /// Verifies and decodes the manifest's bytes.
    pub fn read(&self, bytes: &[u8]) -> Result<Catalog, DecodeError> {
        if XxHash3_128::oneshot(bytes) != self.hash {
            return Err(DecodeError::OutOfRange("checksum"));
        }
        Catalog::decode(&decompress(bytes)?)
    }
}

fn get_manifest(bytes: &[u8]) -> Result<ManifestRecord, DecodeError> {
    let (mut path, mut hash, mut blocks) = (None, None, 0);
    each_field(bytes, |entry| {
        match entry.number {
            1 => path = Some(get_text(entry)?),
            2 => hash = Some(get_u128(entry, "id")?),
            3 => blocks = entry.varint()?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(ManifestRecord {
        path: path.ok_or(DecodeError::Missing("path"))?,
        hash: hash.ok_or(DecodeError::Missing("hash"))?,
        blocks,
    })
}

fn compress(plain: &[u8]) -> Bytes {
    let compressed = zstd::bulk::compress(plain, ZSTD_LEVEL);
    compressed.expect("in-memory compression does not fail").into()
}

fn decompress(compressed: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let length = zstd::bulk::Decompressor::upper_bound(compressed).unwrap_or(usize::MAX);
    if length > DECOMPRESSED_BYTES_MAX {
        return Err(DecodeError::OutOfRange("length"));
    }
    zstd::bulk::decompress(compressed, length).map_err(|_| DecodeError::OutOfRange("compressed bytes"))
}

/// A bucket's newest root and the catalog that it describes.
#[derive(Debug)]
pub struct NewestCheckpoint {
    pub root: Root,
    /// The full catalog: the root merged with its manifests.
    pub catalog: Catalog,
}

/// Reads the newest root and its manifests; `None` if there is no root.
///
/// Errors: those of the object store, and [`Error::Checkpoint`] for a corrupt or foreign checkpoint.
pub async fn read_newest(store: &Store, cluster: u128) -> Result<Option<NewestCheckpoint>> {
    let Some(revision) = revisions(store).await?.last().copied() else {
        return Ok(None);
    };
    let key = Root::key(revision);
    let checkpoint_error = |key: &str, why: String| Error::Checkpoint {
        path: store.path(key).to_string(),
        why,
    };
    let root = Root::decode(&store.get(&key).await?).map_err(|error| checkpoint_error(&key, error.to_string()))?;
    if root.cluster != cluster {
        return Err(checkpoint_error(&key, format!("is of cluster {:032x}", root.cluster)));
    }
    let mut catalog = root.recent.clone();
    for manifest in &root.manifests {
        let bytes = store.get(&manifest.path).await?;
        let part = manifest.read(&bytes);
        let part = part.map_err(|error| checkpoint_error(&manifest.path, error.to_string()))?;
        catalog.absorb(part.view())?;
    }
    Ok(Some(NewestCheckpoint { root, catalog }))
}

/// The cluster that wrote the newest intact root, and the revision of that root.
pub async fn writer_of_newest(store: &Store) -> Result<Option<(u128, u64)>> {
    for revision in revisions(store).await?.into_iter().rev() {
        if let Ok(root) = Root::decode(&store.get(&Root::key(revision)).await?) {
            return Ok(Some((root.cluster, revision)));
        }
    }
    Ok(None)
}

/// Whether the bucket has a root of any revision.
pub async fn has_root(store: &Store) -> Result<bool> {
    Ok(!revisions(store).await?.is_empty())
}

/// Revisions of the roots in the bucket, oldest first.
pub async fn revisions(store: &Store) -> Result<Vec<u64>> {
    let listed = store.list(ROOTS);
    let found = listed.try_filter_map(|(key, _)| std::future::ready(Ok(Root::revision_of(&key))));
    let mut revisions: Vec<u64> = found.try_collect().await?;
    revisions.sort_unstable();
    Ok(revisions)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The newest root already equals this catalog.
    Unchanged,
    /// A root was written.
    Written {
        /// The number of manifests written with it.
        manifests: usize,
    },
    /// The bucket has a newer root, which this ring never had: it was written from a newer copy of the disks.
    Newer {
        /// The revision of that root.
        revision: u64,
    },
}

/// Writes catalog checkpoints. One run at a time per node; concurrent runs on several nodes are safe.
pub struct CatalogCheckpointer {
    pub store: Store,
    pub catalog: Arc<dyn CatalogClient>,
    /// The id of the cluster that owns the catalog.
    pub cluster: u128,
    pub metrics: Arc<HousekeepingMetrics>,
    /// The latest checkpoint.
    pub copy: Arc<LatestCheckpoint>,
}

impl std::fmt::Debug for CatalogCheckpointer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CatalogCheckpointer").finish_non_exhaustive()
    }
}

/// The latest checkpoint that this node knows of. Consulted before any object is deleted.
#[derive(Debug, Default)]
pub struct LatestCheckpoint(Mutex<Option<CheckpointedCatalog>>);

/// A checkpointed catalog and the keys of its root's manifests.
type CheckpointedCatalog = (Arc<CatalogView>, BTreeSet<Arc<str>>);

impl LatestCheckpoint {
    /// Whether the newest root lists this object as no longer needed. An object that the root does not mention may
    /// still be needed for a rebuild: it was flushed after the root and merged since. `false` before the first
    /// checkpoint.
    pub fn has_dropped(&self, object: ObjectId) -> bool {
        if seeded_bugs::is(SeededBug::DeletesWithoutCheckpoint) {
            return true;
        }
        let copy = self.0.lock();
        copy.as_ref().is_some_and(|(view, _)| view.is_pending(object))
    }

    /// Called when another node takes over checkpointing.
    pub fn on_leadership_lost(&self) {
        *self.0.lock() = None;
    }
}

impl CatalogCheckpointer {
    /// Writes manifests and a root unless the newest root already equals this catalog, then removes the manifests that
    /// no kept root names.
    ///
    /// Errors: those of the object store or the ring. Objects already written are harmless; the next run starts over. Cancel: the
    /// same.
    #[boxed::future]
    pub async fn run(&self) -> Result<Outcome> {
        let outcome = self.run_counted().await;
        match &outcome {
            Ok(Outcome::Written { .. }) => count(&self.metrics.checkpoints_written, 1),
            Ok(_) => {}
            Err(_) => count(&self.metrics.runs_failed, 1),
        }
        if let Ok(Outcome::Written { .. } | Outcome::Unchanged) = &outcome {
            let now = self.catalog.now().unix_nanos / 1_000_000_000;
            set_gauge(&self.metrics.checkpoint_current_unix, now);
        }
        outcome
    }

    /// [`CatalogCheckpointer::run`] after a reader has found the newest checkpoint unusable. If it is, a whole one is written
    /// under a new revision, for which `unused` is announced and withdrawn.
    #[boxed::future]
    pub async fn repair(&self, unused: ObjectId) -> Result<Outcome> {
        let is_unusable = match read_newest(&self.store, self.cluster).await {
            Ok(newest) => newest.is_none(),
            Err(error) if matches!(error, Error::Checkpoint { .. }) || error.missing_object().is_some() => true,
            Err(error) => return Err(error),
        };
        if is_unusable {
            tracing::warn!("the catalog's checkpoint in the object store is damaged or gone; writing it again");
            *self.copy.0.lock() = None;
            self.catalog.change(Command::Announce { object: unused }).await?;
            self.catalog.change(Command::Withdraw { objects: vec![unused] }).await?;
        }
        self.run().await
    }

    async fn run_counted(&self) -> Result<Outcome> {
        let (mut view, now) = (self.catalog.view(), self.catalog.now().unix_nanos);
        let known = self.copy.0.lock().clone();
        if known
            .as_ref()
            .is_some_and(|(copy, _)| copy.revision() == view.revision())
        {
            return Ok(Outcome::Unchanged);
        }
        let mut roots = revisions(&self.store).await?;
        if roots.last().is_some_and(|newest| *newest >= view.revision()) {
            if let Some(outcome) = self.compare_with_newest().await? {
                return Ok(outcome);
            }
            view = self.catalog.view();
        }
        let cluster = self.cluster;
        let checkpointed_view = Arc::clone(&view);
        let checkpoint = tokio::task::spawn_blocking(move || {
            let checkpoint = build_checkpoint(cluster, &checkpointed_view, now);
            (checkpoint.root.encode(), checkpoint)
        });
        let (root, checkpoint) = checkpoint.await.expect("encoding a checkpoint does not panic");
        let uploaded = known.map(|(_, manifests)| manifests).unwrap_or_default();
        let mut written = 0;
        for (manifest, bytes) in checkpoint.root.manifests.iter().zip(checkpoint.manifests) {
            if !uploaded.contains(&manifest.path) {
                self.store.upload(&manifest.path, bytes).await?;
                written += 1;
            }
        }
        let revision = view.revision();
        if !self.store.create(&Root::key(revision), root).await? {
            // Another leader has written this revision meanwhile. If the catalog has moved on, the next run writes it.
            return Ok(self.compare_with_newest().await?.unwrap_or(Outcome::Unchanged));
        }
        let manifests = checkpoint.root.manifests.iter();
        let manifests: BTreeSet<_> = manifests.map(|manifest| Arc::clone(&manifest.path)).collect();
        *self.copy.0.lock() = Some((view, manifests.clone()));
        roots.push(revision);
        self.prune(&roots, manifests, now).await?;
        Ok(Outcome::Written { manifests: written })
    }

    /// Compares the newest root with a view that is confirmed after the root was read, and which therefore includes
    /// whatever another leader of this ring has written. `None` if the catalog is newer than the root.
    async fn compare_with_newest(&self) -> Result<Option<Outcome>> {
        let Some(kept) = read_newest(&self.store, self.cluster).await? else {
            return Ok(None);
        };
        let (revision, view) = (kept.root.recent.view().revision(), self.catalog.confirmed_view().await?);
        if revision < view.revision() {
            return Ok(None);
        }
        if revision > view.revision() || !matches_view(&kept, &view) {
            return Ok(Some(Outcome::Newer { revision }));
        }
        let named = kept.root.manifests.iter().map(|manifest| Arc::clone(&manifest.path));
        *self.copy.0.lock() = Some((view, named.collect()));
        Ok(Some(Outcome::Unchanged))
    }

    /// Removes old roots, and the manifests that only they referenced.
    async fn prune(&self, roots: &[u64], mut named: BTreeSet<Arc<str>>, now: u64) -> Result<()> {
        let kept = roots.len().saturating_sub(ROOTS_KEPT);
        for revision in &roots[..kept] {
            self.store.delete(&Root::key(*revision)).await?;
        }
        for revision in &roots[kept..roots.len() - 1] {
            // A damaged root protects no manifests.
            if let Ok(root) = Root::decode(&self.store.get(&Root::key(*revision)).await?) {
                named.extend(root.manifests.into_iter().map(|manifest| manifest.path));
            }
        }
        let mut listed = self.store.list_unconfirmed(MANIFESTS);
        while let Some((key, meta)) = listed.try_next().await? {
            let written = u64::try_from(meta.last_modified.timestamp_nanos_opt().unwrap_or(i64::MAX));
            let age = now.saturating_sub(written.unwrap_or(u64::MAX));
            if age > MANIFEST_AGE_MIN_NANOS && !named.contains(key.as_str()) {
                self.store.delete(&key).await?;
            }
        }
        Ok(())
    }
}

/// Whether a root in the bucket matches `view`, apart from trace-id indexes.
fn matches_view(kept: &NewestCheckpoint, view: &CatalogView) -> bool {
    let (copied, expected) = (kept.catalog.view(), view.with_only(view.blocks()));
    (copied.block_count(), copied.watermarks().collect::<Vec<_>>())
        == (expected.block_count(), expected.watermarks().collect())
        && expected
            .objects()
            .all(|object| copied.object(object.id) == Some(object))
}

#[cfg(test)]
pub(crate) mod tests;
