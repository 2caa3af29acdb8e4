//! Backups: incremental, consistent copies of a cluster's blocks, policies, incidents and saved work in another bucket.
//!
//! ```text
//! <backup>/backup-index/<number>.json         the snapshots that are kept; the newest intact file counts
//! <backup>/backup-holds/<name>                a snapshot that is being restored
//! <backup>/backup-data/snapshots/<uuid>/…     one snapshot's catalog, policies, incidents and record
//! <backup>/backup-data/l0/…, blocks/…         objects under the source's keys, shared between snapshots
//! ```
//! [`Backup::run`] makes a snapshot, [`Backup::verify`] reads one, and [`Backup::restore`] gives its catalog to a new cluster,
//! which then copies the objects by [`crate::recovery::repair`].
//!
//! Invariants:
//! - A snapshot's record is written after its objects, and its index after that. Nothing is deleted before the index.
//! - An index is [created once](crate::store::claims), so of concurrent runs one commits, and only that one deletes.
//! - A run deletes only objects that it listed before it read the source's catalog, and that this catalog lacks. No later
//!   catalog names those, so no concurrent run needs them.
//! - The caller of a run passes stores that refuse writes and deletions once the source is fenced
//!   (`datastore::storage::prefix_owner`).
//! - A snapshot is kept for the retention after its successor was made. The newest is kept for ever, and the objects of one that
//!   is [held](Hold) until the hold ends.
//! - A source that has gone back in time or belongs to another cluster makes no snapshot. One that has lost objects does, and
//!   the snapshot says so. No snapshot expires while it may have the only copy of those spans.
//!
//! Trace-id indexes, word indexes and rollups are left out, because a restored cluster builds them again.

mod expiry;
mod holds;
pub(crate) mod incident_files;
mod index;
mod registration;
mod run;
pub(crate) mod saved_files;
pub mod sealed_json;
mod snapshot;
mod verification;

use std::sync::Arc;

use block::RangeReader;
use catalog::{Catalog, CatalogView};
use model::Generation;

pub use self::expiry::trusted_expiry_time;
pub use self::holds::Hold;
use self::index::Index;
pub use self::registration::Registration;
pub use self::run::{CompletedBackup, Run, Source};
pub use self::snapshot::{Contents, Snapshot};
pub use self::verification::{Defect, Verification};
use crate::cataloging::catalog_checkpoint::Root;
use crate::recovery::rebuild::{Rebuilt, Report};
use crate::recovery::restore::RestoreRecord;
use crate::store::transfer;
use crate::store::{POLICIES_KEY, Store};

const DATA: &str = "backup-data";

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Store(#[from] crate::Error),
    #[error("the backup's prefix belongs to a cluster: set another backup.storage")]
    PrefixOfCluster,
    #[error(
        "the backup belongs to cluster {0}, so this one does not write to it. If that cluster is gone for good, continue its \
         backup with `backup.take_over: {0}` or `vivace backup --take-over {0}`; otherwise set another backup.storage.prefix"
    )]
    OtherCluster(String),
    #[error(
        "the backup has had snapshots, but its index is lost: put backup-index/ back, set another backup.storage.prefix, or \
         replace them with `vivace backup --force`"
    )]
    NoIndex,
    #[error(
        "the bucket has an older catalog than snapshot {0}, so it has lost data: restore from the backup, or accept the loss with `vivace backup --force`"
    )]
    SourceIsOlder(u64),
    #[error(
        "the bucket has blocks that the snapshot lacks, such as {0}, and a restore would delete them: rebuild the cluster from \
         them, or restore into an empty prefix"
    )]
    TargetHasBlocks(String),
    #[error("many objects cannot be copied: {0}")]
    Unreadable(Defect),
    #[error("the bucket has changed during each attempt")]
    SourceHasChanged,
    #[error("another run has made a snapshot meanwhile")]
    Overtaken,
    #[error("there is no such snapshot: `vivace backup --list` lists the snapshots in backup.storage")]
    NoSnapshot,
    #[error("snapshot-{number} cannot be restored, because its {defect}: choose another from `vivace backup --list`")]
    UnusableSnapshot { number: u64, defect: Defect },
}

type Result<T> = std::result::Result<T, BackupError>;

/// The backup below one prefix of a bucket.
#[derive(Debug, Clone)]
pub struct Backup {
    pub store: Store,
    /// Reads ranges of `store` with the short retries that queries need.
    pub reader: Arc<dyn RangeReader>,
    /// Identifies the backup in the source and in messages, such as `s3://bucket/prefix`.
    pub location: String,
}

/// The inputs of [`Backup::restore`].
#[derive(Debug, Clone, Copy)]
pub struct Restore<'a> {
    /// `None` for the newest snapshot.
    pub number: Option<u64>,
    pub target: &'a Store,
    /// The new owner of `target`.
    pub cluster: u128,
    pub now_unix_nanos: u64,
    /// Goes on without the policies if no copy of them is intact.
    pub accepts_lost_policies: bool,
}

impl Backup {
    /// The objects of the snapshots, under the keys that they have in a cluster's bucket.
    pub fn data(&self) -> Store {
        self.store.below(DATA)
    }

    /// Whether the store has a backup, or the start of one.
    pub async fn is_in(store: &Store) -> crate::Result<bool> {
        Ok(store.any_key_in(&[index::FOLDER, DATA]).await?.is_some())
    }

    /// The snapshots that can be restored, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>> {
        Ok(self.index().await?.snapshots)
    }

    async fn index(&self) -> Result<Index> {
        if self.store.get_optional("owner.json").await?.is_some() {
            return Err(BackupError::PrefixOfCluster);
        }
        Ok(Index::read(&self.store).await?)
    }

    /// Reads the catalog and the policies of a snapshot, or of the newest. Writes nothing.
    #[boxed::future]
    pub async fn open(&self, number: Option<u64>) -> Result<Contents> {
        let index = self.index().await?;
        let snapshot = index.find(number)?;
        let mut contents = snapshot.read(&self.data(), &index.snapshots).await?;
        contents.newest = index.newest().cloned();
        contents.passed_over = index.lost_number().filter(|_| number.is_none());
        Ok(contents)
    }

    /// [`Backup::open`] with a hold on the snapshot's objects, if the backup can be written.
    pub async fn open_held(&self, number: Option<u64>, holder: u128, now_unix_nanos: u64) -> Result<Contents> {
        let contents = self.open(number).await?;
        let snapshot = contents.snapshot.number;
        Hold { snapshot, holder }.renew(self, now_unix_nanos).await;
        // A run that missed the hold has committed its index by now.
        self.index().await?.find(Some(snapshot))?;
        Ok(contents)
    }

    /// Makes `target` the bucket of a cluster with a snapshot's catalog and none of its objects yet. From then on that cluster
    /// can be rebuilt from `target`.
    ///
    /// Errors, cancel: the next call resumes, with the same snapshot.
    pub async fn restore(&self, restore: Restore<'_>) -> Result<Rebuilt> {
        let target = restore.target;
        let begun = RestoreRecord::read(target).await?;
        let is_resumed = begun.as_ref().is_some_and(RestoreRecord::is_under_way);
        let begun = begun.filter(|begun| begun.source == self.location);
        let number = restore.number.or(begun.as_ref().and_then(|begun| begun.snapshot));
        let contents = self.open_held(number, restore.cluster, restore.now_unix_nanos).await?;
        let snapshot = contents.snapshot;
        let policies = match contents.policies {
            Ok(policies) => policies,
            // An empty file is a damaged one, whereas a missing one would say that there were no policies.
            Err(_) if restore.accepts_lost_policies => Some(bytes::Bytes::new()),
            Err(defect) => {
                let number = snapshot.number;
                return Err(BackupError::UnusableSnapshot { number, defect });
            }
        };
        let mut catalog = contents.catalog;
        // An interrupted restore may have copied objects of another snapshot. Announced, they are collected as orphans.
        let present = transfer::sizes(target).await?;
        let leftovers = present.keys().filter_map(|key| crate::store::object_of(key));
        let is_unknown = |key: &&String| {
            let is_block = key.ends_with(".parquet");
            is_block && crate::store::object_of(key).is_some_and(|object| catalog.view().object(object).is_none())
        };
        if let Some(key) = present.keys().find(is_unknown).filter(|_| !is_resumed) {
            return Err(BackupError::TargetHasBlocks(key.clone()));
        }
        catalog
            .absorb(&CatalogView::of_announced(leftovers))
            .map_err(crate::Error::from)?;

        let incident_files = incident_files::copy(&self.data().below(&snapshot.folder), target).await?;
        let lost_incidents = snapshot.lost_incidents(incident_files);
        let saved_files = saved_files::copy(&self.data().below(&snapshot.folder), target).await?;
        let lost_files = lost_incidents.into_iter().chain(snapshot.lost_saved_files(saved_files));

        let resumed = begun.filter(|_| restore.number.is_none());
        let record = RestoreRecord {
            source: self.location.clone(),
            snapshot: Some(snapshot.number),
            passed_over: contents.passed_over.or(resumed.and_then(|begun| begun.passed_over)),
            missing: snapshot.unlisted_losses.iter().cloned().chain(lost_files).collect(),
            bytes: snapshot.bytes,
            ..RestoreRecord::default()
        };
        record.write(target).await?;
        let newest = contents.newest.as_ref().unwrap_or(&snapshot);
        let registration = Registration {
            last_success_unix_nanos: Some(newest.taken_unix_nanos),
            restored_at: Some(newest.number),
            ..Registration::new(&self.location)
        };
        registration.write(target).await?;
        if let Some(policies) = policies {
            target.upload(POLICIES_KEY, policies).await?;
        }
        // Revision 0 precedes every revision of the new ring.
        let root = encode_root(restore.cluster, restore.now_unix_nanos, &catalog).await;
        target.upload(&Root::key(0), root).await?;

        let report = Report {
            root: Some((snapshot.revision, snapshot.taken_unix_nanos)),
            blocks_of_root: catalog.view().block_count(),
            spans: snapshot.spans,
            ..Report::default()
        };
        Ok(Rebuilt {
            catalog,
            next_generation: Generation(snapshot.next_generation),
            report,
        })
    }
}

/// A root of revision 0 that lists all blocks itself.
async fn encode_root(cluster: u128, taken_unix_nanos: u64, catalog: &Catalog) -> bytes::Bytes {
    let catalog = catalog.clone();
    let encode = move || {
        let root = Root {
            cluster,
            taken_unix_nanos,
            recent: Catalog::of(catalog.view().for_copy()),
            manifests: Vec::new(),
        };
        root.encode()
    };
    let encoded = tokio::task::spawn_blocking(encode).await;
    encoded.expect("encoding a catalog does not panic")
}

fn damaged(store: &Store, key: &str, why: &dyn ToString) -> crate::Error {
    crate::Error::Checkpoint {
        path: store.path(key).to_string(),
        why: why.to_string(),
    }
}

#[cfg(test)]
pub(crate) mod tests;
