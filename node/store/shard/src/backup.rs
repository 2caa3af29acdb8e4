//! Backups: incremental, consistent copies of a cluster's blocks and policies in another bucket.
//!
//! ```text
//! read the index ─► list the backup ─► read the source's catalog ([`crate::rebuild`]) ─► copy the new objects
//!                ─► commit the next index ─► delete what no kept snapshot needs ─► update the source's [`Registration`]
//!
//! <backup>/backup-index/<number>.json         the snapshots that are kept; the newest file counts
//! <backup>/backup-data/snapshots/<uuid>/…     one snapshot's catalog and policies
//! <backup>/backup-data/l0/…, blocks/…         objects under the source's keys, shared between snapshots
//! ```
//! Invariants:
//! - A snapshot exists only once its index is written, which is after all its objects. Nothing is deleted before that.
//! - An index is written on the condition that its number is free, so of concurrent runs one commits.
//! - A run deletes only objects that it listed before it read the source's catalog, and that this catalog lacks. No later
//!   catalog names those, so no concurrent run needs them.
//! - A source that has lost objects, has gone back in time or belongs to another cluster makes no snapshot.
//! - A snapshot is kept for the retention after its successor was made. The newest is kept for ever.
//!
//! Trace-id indexes, word indexes and rollups are left out, because a restored cluster builds them again.

mod index;
mod registration;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::Catalog;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use model::{BlockId, Generation};

use self::index::Index;
pub use self::index::Snapshot;
pub use self::registration::Registration;
use crate::catalog_checkpoint::Root;
use crate::rebuild::{RebuildOptions, Rebuilt, Report, rebuild};
use crate::restore::ROUNDS_MAX;
use crate::store::{POLICIES_KEY, Store};
use crate::transfer;
pub use crate::transfer::Transferred;

const DATA: &str = "backup-data";
/// The key of the catalog in a snapshot's folder.
const CATALOG: &str = "catalog/root";
const DELETES_IN_FLIGHT: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Store(#[from] crate::Error),
    #[error("the backup's prefix is that of a cluster: set another backup.storage")]
    PrefixOfCluster,
    #[error("the backup belongs to cluster {0}: restore from it, or set another backup.storage.prefix")]
    OtherCluster(String),
    #[error(
        "the bucket has an older catalog than snapshot {0}, so it has lost data: restore from the backup, or accept the loss with `vivace backup --force`"
    )]
    SourceIsOlder(u64),
    #[error(
        "{count} objects are missing or damaged in the bucket, such as {first}: restore from the backup, or accept the loss with `vivace backup --force`"
    )]
    SourceIsDamaged { count: usize, first: Arc<str> },
    #[error("another run has made a snapshot meanwhile")]
    Overtaken,
    #[error("there is no such snapshot: `vivace backup --list` shows those below backup.storage")]
    NoSnapshot,
}

impl BackupError {
    /// Whether the cause may be that the source or the backup has changed during the run.
    fn is_transient(&self) -> bool {
        match self {
            Self::Store(error) => error.missing_object().is_some(),
            other => matches!(other, Self::SourceIsDamaged { .. } | Self::Overtaken),
        }
    }
}

type Result<T> = std::result::Result<T, BackupError>;

/// The backup below one prefix of a bucket.
#[derive(Debug, Clone)]
pub struct Backup {
    pub store: Store,
    /// Identifies the backup in the source and in messages, such as `s3://bucket/prefix`.
    pub location: String,
}

/// The inputs of [`Backup::run`].
#[derive(Debug, Clone, Copy)]
pub struct Run<'a> {
    pub source: &'a Store,
    /// The owner of the source.
    pub cluster: u128,
    pub now_unix_nanos: u64,
    /// How long a snapshot is kept after its successor was made.
    pub retention: Duration,
    /// Makes a snapshot although the source has lost data.
    pub accepts_loss: bool,
}

/// The result of [`Backup::run`].
#[derive(Debug)]
pub struct Completed {
    pub snapshot: Snapshot,
    pub transferred: Transferred,
    pub objects_deleted: usize,
}

/// The result of [`Backup::restore`].
#[derive(Debug)]
pub struct Restored {
    pub rebuilt: Rebuilt,
    /// The snapshot's folder, which has the policies under [`POLICIES_KEY`].
    pub folder: Store,
}

impl Backup {
    fn data(&self) -> Store {
        self.store.below(DATA)
    }

    /// The snapshots that can be restored, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>> {
        Ok(Index::read(&self.store).await?.snapshots)
    }

    /// Makes a snapshot of everything that the source had flushed or imported when the run began.
    ///
    /// Errors, cancel: the kept snapshots are intact, and the next run reuses the copies.
    pub async fn run(&self, run: Run<'_>, new_block_id: &(dyn Fn() -> BlockId + Sync)) -> Result<Completed> {
        if self.store.get_optional("owner.json").await?.is_some() {
            return Err(BackupError::PrefixOfCluster);
        }
        let mut round = 1;
        loop {
            // An object that a merge has just replaced is no loss, so only the last round accepts any.
            let accepts_missing = run.accepts_loss && round == ROUNDS_MAX;
            match Box::pin(self.run_once(run, accepts_missing, new_block_id)).await {
                Err(error) if error.is_transient() && round < ROUNDS_MAX => round += 1,
                outcome => return outcome,
            }
        }
    }

    async fn run_once(
        &self,
        run: Run<'_>,
        accepts_missing: bool,
        new_block_id: &(dyn Fn() -> BlockId + Sync),
    ) -> Result<Completed> {
        let data = self.data();
        let former = Index::read(&self.store).await?;
        self.register(run, former.newest()).await?;
        let present = transfer::sizes(&data).await?;
        let rebuilt = rebuild(run.source, run.cluster, RebuildOptions::default(), new_block_id).await?;
        let catalog = Catalog::of(rebuilt.catalog.view().for_copy());
        let snapshot = Snapshot {
            number: former.newest().map_or(1, |newest| newest.number + 1),
            taken_unix_nanos: run.now_unix_nanos,
            spans: rebuilt.report.spans,
            bytes: catalog.view().objects().map(|object| object.bytes).sum(),
            cluster: cluster_id(run.cluster),
            revision: rebuilt.report.root.map_or(0, |(revision, _)| revision),
            next_generation: rebuilt.next_generation.0,
            folder: format!("snapshots/{}", new_block_id()),
        };
        if let Some(newer) = former
            .newest()
            .filter(|newest| snapshot.is_behind(newest) && !run.accepts_loss)
        {
            return Err(BackupError::SourceIsOlder(newer.number));
        }

        let mut transferred = transfer::copy_absent(run.source, &data, catalog.view(), &present).await?;
        transferred
            .unavailable
            .extend(rebuilt.report.unreadable.iter().map(|(key, _)| Arc::from(key.as_str())));
        let newly_lost = Vec::from_iter(transferred.unavailable.difference(&former.accepted_losses).cloned());
        if let Some(first) = newly_lost.first().filter(|_| !accepts_missing) {
            return Err(BackupError::SourceIsDamaged {
                count: newly_lost.len(),
                first: Arc::clone(first),
            });
        }
        self.write_folder(run, &snapshot, catalog.clone(), former.newest())
            .await?;

        let needed: BTreeSet<&str> = catalog.view().object_keys().collect();
        let unneeded = Vec::from_iter(present.into_keys().filter(|key| !needed.contains(key.as_str())));
        let mut index = former.with(snapshot.clone(), unneeded, run.retention);
        index.accepted_losses.clone_from(&transferred.unavailable);
        if !index.commit(&self.store).await? {
            return Err(BackupError::Overtaken);
        }
        let expired = index.expired_keys();
        let objects_deleted = expired.len();
        let data = &data;
        let deletions = stream::iter(expired).map(|key| async move { data.delete(&key).await });
        deletions
            .buffer_unordered(DELETES_IN_FLIGHT)
            .try_collect::<()>()
            .await?;

        let registration = Registration {
            last_success_unix_nanos: Some(snapshot.taken_unix_nanos),
            oldest_revision: index.oldest_revision(),
            ..Registration::new(&self.location)
        };
        registration.write(run.source).await?;
        Ok(Completed {
            snapshot,
            transferred,
            objects_deleted,
        })
    }

    /// Checks that the source may continue this backup, and records it there before any span is copied.
    async fn register(&self, run: Run<'_>, newest: Option<&Snapshot>) -> Result<()> {
        let known = Registration::read(run.source, &self.location).await?;
        let registration = known.unwrap_or_else(|| Registration::new(&self.location));
        if let Some(newest) = newest {
            let is_successor = registration.restored_at == Some(newest.number);
            if newest.cluster != cluster_id(run.cluster) && !is_successor {
                return Err(BackupError::OtherCluster(newest.cluster.clone()));
            }
        }
        // The store of a fenced cluster refuses this write.
        Ok(registration.write(run.source).await?)
    }

    /// Uploads a snapshot's catalog and policies. If the source has lost its policies, the former ones are kept.
    async fn write_folder(
        &self,
        run: Run<'_>,
        snapshot: &Snapshot,
        catalog: Catalog,
        former: Option<&Snapshot>,
    ) -> Result<()> {
        let folder = self.data().below(&snapshot.folder);
        let root = Root {
            cluster: run.cluster,
            taken_unix_nanos: run.now_unix_nanos,
            recent: catalog,
            manifests: Vec::new(),
        };
        let encoded = tokio::task::spawn_blocking(move || root.encode()).await;
        folder
            .upload(CATALOG, encoded.expect("encoding a catalog does not panic"))
            .await?;
        let policies = match (run.source.get_optional(POLICIES_KEY).await?, former) {
            (None, Some(former)) => self.data().below(&former.folder).get_optional(POLICIES_KEY).await?,
            (current, _) => current,
        };
        if let Some(policies) = policies {
            folder.upload(POLICIES_KEY, policies).await?;
        }
        Ok(())
    }

    async fn catalog_of(&self, snapshot: &Snapshot) -> Result<Catalog> {
        let folder = self.data().below(&snapshot.folder);
        let root = Root::decode(&folder.get(CATALOG).await?);
        Ok(root.map_err(|error| damaged(&folder, CATALOG, &error))?.recent)
    }

    /// Reads every object of the newest snapshot, and returns the keys of those that are missing or damaged.
    #[boxed::future]
    pub async fn verify(&self) -> Result<Vec<String>> {
        let index = Index::read(&self.store).await?;
        let catalog = self.catalog_of(index.newest().ok_or(BackupError::NoSnapshot)?).await?;
        let mut damaged = Vec::new();
        for object in Vec::from_iter(catalog.view().objects().cloned()) {
            if !transfer::is_intact(&self.data(), &object).await? {
                damaged.push(format!("{DATA}/{}", object.path));
            }
        }
        Ok(damaged)
    }

    /// Copies a snapshot, or the newest, below the prefix of a new cluster. Nothing is written to the backup. Blocks that it
    /// has lost stay in the catalog, so that queries report them.
    ///
    /// Errors, cancel: the next call resumes.
    #[boxed::future]
    pub async fn restore(&self, number: Option<u64>, target: &Store) -> Result<Restored> {
        let index = Index::read(&self.store).await?;
        let newest = index.newest().ok_or(BackupError::NoSnapshot)?;
        let wanted = number.unwrap_or(newest.number);
        let snapshot = index
            .snapshots
            .iter()
            .find(|snapshot| snapshot.number == wanted)
            .ok_or(BackupError::NoSnapshot)?;
        let mut catalog = self.catalog_of(snapshot).await?;
        let present = transfer::sizes(target).await?;
        let transferred = transfer::copy_absent(&self.data(), target, catalog.view(), &present).await?;
        // An interrupted call may have copied objects of another snapshot. Announced, they are collected as orphans.
        let leftovers = present.keys().filter_map(|key| crate::store::object_of(key));
        catalog
            .absorb(&catalog::CatalogView::of_announced(leftovers))
            .map_err(crate::Error::from)?;
        let registration = Registration {
            last_success_unix_nanos: Some(newest.taken_unix_nanos),
            restored_at: Some(newest.number),
            ..Registration::new(&self.location)
        };
        registration.write(target).await?;
        let report = Report {
            root: Some((snapshot.revision, snapshot.taken_unix_nanos)),
            blocks_of_root: catalog.view().block_count(),
            spans: snapshot.spans,
            lost: transferred.unavailable.into_iter().collect(),
            ..Report::default()
        };
        Ok(Restored {
            rebuilt: Rebuilt {
                catalog,
                next_generation: Generation(snapshot.next_generation),
                report,
            },
            folder: self.data().below(&snapshot.folder),
        })
    }
}

fn cluster_id(cluster: u128) -> String {
    format!("{cluster:032x}")
}

fn damaged(store: &Store, key: &str, why: &dyn ToString) -> crate::Error {
    crate::Error::Checkpoint {
        path: store.path(key).to_string(),
        why: why.to_string(),
    }
}

#[cfg(test)]
mod tests;
