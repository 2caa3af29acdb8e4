//! A backup's index: its snapshots, and the objects that only older snapshots need.
//!
//! A run reads one index and no former catalog, however many snapshots are kept. If the newest index is damaged or gone, an older
//! one is used, together with the records of the snapshots that were made since.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;

use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};

use super::snapshot::{Snapshot, newer_folders};
use super::verification::Cursor;
use super::{BackupError, DATA, damaged, sealed_json};
use crate::error::Result;
use crate::store::{Store, claims};

pub(super) const FOLDER: &str = "backup-index";
const FORMAT: u32 = 1;
/// The newest index, and those to fall back on.
const FILES_KEPT: u64 = 3;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Index {
    format: u32,
    /// Oldest first.
    pub(super) snapshots: Vec<Snapshot>,
    /// The snapshots before those, as far as a hold or the bucket's immutability has kept their objects.
    #[serde(default)]
    expired: Vec<Snapshot>,
    /// For each object that the newest snapshot lacks, the number from which on all snapshots do.
    unneeded_from: BTreeMap<String, u64>,
    /// Keys that the source has lost, and that a user has given up.
    pub(super) accepted_losses: BTreeSet<Arc<str>>,
    /// The other keys of which the newest snapshot has no intact copy.
    #[serde(default)]
    pub(super) losses: BTreeSet<Arc<str>>,
    #[serde(default)]
    pub(super) verified: Cursor,
    /// The numbers of the newer files that are damaged, descending.
    #[serde(skip)]
    pub(super) damaged_files: Vec<u64>,
    /// Whether there are folders of snapshots that neither an index nor a record describes.
    #[serde(skip)]
    has_unknown_folders: bool,
}

#[derive(Deserialize)]
struct Versioned {
    format: u32,
}

pub(super) fn key(number: u64) -> String {
    format!("{FOLDER}/{number:020}.json")
}

fn number_of(key: &str) -> Option<u64> {
    let name = key.strip_prefix(FOLDER)?.strip_prefix('/')?;
    name.strip_suffix(".json")?.parse().ok()
}

async fn numbers(store: &Store) -> Result<BTreeSet<u64>> {
    store
        .list(FOLDER)
        .try_filter_map(|(key, _)| ready(Ok(number_of(&key))))
        .try_collect()
        .await
}

impl Index {
    /// An empty index if there is no backup yet.
    pub(super) async fn read(store: &Store) -> Result<Self> {
        let mut index = Self::default();
        let mut damaged_files = Vec::new();
        for number in numbers(store).await?.into_iter().rev() {
            let json = store.get(&key(number)).await?;
            if let Some(Versioned { format }) = sealed_json::decode(&json)
                && format != FORMAT
            {
                return Err(damaged(
                    store,
                    &key(number),
                    &format!("has the unknown format {format}"),
                ));
            }
            match sealed_json::decode(&json) {
                Some(intact) => {
                    index = intact;
                    break;
                }
                None => damaged_files.push(number),
            }
        }
        let newer = newer_folders(&store.below(DATA), index.newest()).await?;
        index.snapshots.extend(newer.snapshots.into_values());
        index.has_unknown_folders = newer.is_any_without_record;
        index.damaged_files = damaged_files;
        Ok(index)
    }

    pub(super) fn newest(&self) -> Option<&Snapshot> {
        self.snapshots.last()
    }

    /// Whether the backup has had snapshots, and nothing says which.
    pub(super) fn is_lost(&self) -> bool {
        self.snapshots.is_empty() && (self.has_unknown_folders || !self.damaged_files.is_empty())
    }

    /// The newest snapshot that only a damaged file describes.
    pub(super) fn lost_number(&self) -> Option<u64> {
        let known = self.newest().map_or(0, |newest| newest.number);
        self.damaged_files.first().copied().filter(|number| *number > known)
    }

    pub(super) fn next_number(&self) -> u64 {
        let newest = self.newest().map(|newest| newest.number);
        self.lost_number().or(newest).unwrap_or(0) + 1
    }

    /// Whether the object with this key may have been deleted on purpose: a run has given it up, or the backup was emptied.
    pub(super) fn may_have_deleted(&self, key: &str) -> bool {
        self.snapshots.is_empty() || self.unneeded_from.contains_key(key)
    }

    /// The snapshot of a number, or the newest.
    pub(super) fn find(&self, number: Option<u64>) -> super::Result<&Snapshot> {
        let is_wanted = |snapshot: &&Snapshot| number.is_none_or(|number| number == snapshot.number);
        self.snapshots.iter().rfind(is_wanted).ok_or(match self.is_lost() {
            true => BackupError::NoIndex,
            false => BackupError::NoSnapshot,
        })
    }

    /// The next index. `unneeded` are the backup's objects that `snapshot` lacks; `expired` counts the oldest snapshots that go.
    pub(super) fn with(
        mut self,
        snapshot: Snapshot,
        unneeded: Vec<String>,
        expired: impl Fn(&[Snapshot]) -> usize,
    ) -> Self {
        let number = snapshot.number;
        self.snapshots.push(snapshot);
        let expired = expired(&self.snapshots);
        self.expired.extend(self.snapshots.drain(..expired));
        let with_number = |key: String| {
            let from = self.unneeded_from.get(&key).copied().unwrap_or(number);
            (key, from)
        };
        self.unneeded_from = unneeded.into_iter().map(with_number).collect();
        let oldest_from = self.unneeded_from.values().copied().min().unwrap_or(number);
        let are_older = self.expired.partition_point(|expired| expired.number < oldest_from);
        self.expired.drain(..are_older.saturating_sub(1));
        Self { format: FORMAT, ..self }
    }

    /// The objects that no kept snapshot needs, each with the number from which on none does. That number ascends.
    pub(super) fn expired_objects(&self) -> Vec<Expired> {
        let oldest = self.snapshots.first().map_or(0, |oldest| oldest.number);
        let expired = self.unneeded_from.iter().filter(|(_, from)| **from <= oldest);
        let mut expired = Vec::from_iter(expired.map(|(key, from)| Expired {
            key: key.clone(),
            unneeded_from: *from,
        }));
        expired.sort_by_key(|object| object.unneeded_from);
        expired
    }

    /// The revision of the oldest snapshot whose objects are left; 0 while one is of a catalog that the source no longer
    /// continues. `left_from` is the lowest [`Expired::unneeded_from`] of an object that was not deleted.
    pub(super) fn oldest_revision(&self, left_from: Option<u64>) -> u64 {
        let history = Vec::from_iter(self.expired.iter().chain(&self.snapshots));
        let oldest = match left_from {
            Some(from) => history.iter().rposition(|snapshot| snapshot.number < from),
            None => Some(self.expired.len()),
        };
        let left = oldest.map_or(&[][..], |oldest| &history[oldest..]);
        let is_one_history =
            left.is_sorted_by(|former, next| former.cluster == next.cluster && former.revision <= next.revision);
        left.first()
            .filter(|_| is_one_history)
            .map_or(0, |oldest| oldest.revision)
    }

    /// Returns false if another run has committed since the former index was read. `claimant` is random.
    pub(super) async fn commit(&self, store: &Store, claimant: u128) -> Result<bool> {
        let (number, ours) = (
            self.newest().map_or(0, |newest| newest.number),
            sealed_json::encode(self),
        );
        let is_taken = numbers(store).await?.last().is_some_and(|last| *last >= number);
        if is_taken || claims::create_once(store, &key(number), ours.clone(), claimant).await? != ours {
            return Ok(false);
        }
        let files: BTreeSet<String> = store.list(FOLDER).map_ok(|(key, _)| key).try_collect().await?;
        // A later run may have deleted this number's index or claims, so that a second run could take it.
        if files.iter().any(|file| number_of(file) > Some(number)) {
            return Ok(false);
        }
        let is_old = |file: &&String| match claims::claimed_key(file) {
            Some(claimed) => number_of(claimed).is_some_and(|old| old < number),
            None => number_of(file).is_some_and(|old| old + FILES_KEPT <= number),
        };
        for old in Vec::from_iter(files.iter().filter(is_old)) {
            match store.delete(old).await {
                // An immutable bucket refuses the younger files too.
                Err(error) if error.is_refusal() => break,
                deleted => deleted?,
            }
        }
        Ok(true)
    }
}

/// An object that only expired snapshots need.
#[derive(Debug)]
pub(super) struct Expired {
    pub(super) key: String,
    /// The number of the first snapshot that lacks it.
    pub(super) unneeded_from: u64,
}
