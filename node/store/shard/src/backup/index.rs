//! A backup's index: its snapshots, and the objects that only older snapshots need.
//!
//! A run reads one index and no former catalog, however many snapshots are kept.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use serde::{Deserialize, Serialize};

use super::damaged;
use crate::error::Result;
use crate::store::Store;

const FOLDER: &str = "backup-index";
const FORMAT: u32 = 1;
/// The newest index, and those that a reader may just have listed.
const FILES_KEPT: u64 = 3;

/// A state of the source that can be restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Counts from 1.
    pub number: u64,
    /// When its run began.
    pub taken_unix_nanos: u64,
    pub spans: u64,
    /// The size of all its blocks, most of which other snapshots share.
    pub bytes: u64,
    pub(super) cluster: String,
    /// The revision of the source's root; 0 without one.
    pub(super) revision: u64,
    pub(super) next_generation: u64,
    /// The folder with its catalog and policies.
    pub(super) folder: String,
}

impl Snapshot {
    /// Whether the source has gone back since `former`. Under one root, spans are only added.
    pub(super) fn is_behind(&self, former: &Self) -> bool {
        self.cluster == former.cluster && (self.revision, self.spans) < (former.revision, former.spans)
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Index {
    format: u32,
    /// Oldest first.
    pub(super) snapshots: Vec<Snapshot>,
    /// For each object that the newest snapshot lacks, the number from which on all snapshots do.
    unneeded_from: BTreeMap<String, u64>,
    /// Keys that the source has lost, and that a user has given up.
    pub(super) accepted_losses: BTreeSet<Arc<str>>,
}

fn key(number: u64) -> String {
    format!("{FOLDER}/{number:020}.json")
}

async fn numbers(store: &Store) -> Result<BTreeSet<u64>> {
    let number_of = |key: &str| {
        key.strip_prefix(FOLDER)?
            .strip_prefix('/')?
            .strip_suffix(".json")?
            .parse::<u64>()
            .ok()
    };
    store
        .list(FOLDER)
        .try_filter_map(|(key, _)| ready(Ok(number_of(&key))))
        .try_collect()
        .await
}

impl Index {
    /// An empty index if there is no backup yet.
    pub(super) async fn read(store: &Store) -> Result<Self> {
        let Some(key) = numbers(store).await?.pop_last().map(key) else {
            return Ok(Self::default());
        };
        let index: Self =
            serde_json::from_slice(&store.get(&key).await?).map_err(|error| damaged(store, &key, &error))?;
        match index.format {
            FORMAT => Ok(index),
            other => Err(damaged(store, &key, &format!("has the unknown format {other}"))),
        }
    }

    pub(super) fn newest(&self) -> Option<&Snapshot> {
        self.snapshots.last()
    }

    /// The next index. `unneeded` are the backup's objects that `snapshot` lacks.
    pub(super) fn with(self, snapshot: Snapshot, unneeded: Vec<String>, retention: Duration) -> Self {
        let number = snapshot.number;
        let now = snapshot.taken_unix_nanos;
        let mut snapshots = self.snapshots;
        snapshots.push(snapshot);
        let is_old =
            |successor: &&Snapshot| Duration::from_nanos(now.saturating_sub(successor.taken_unix_nanos)) >= retention;
        let expired = snapshots[1..].iter().take_while(is_old).count();
        snapshots.drain(..expired);
        let with_number = |key: String| {
            let from = self.unneeded_from.get(&key).copied().unwrap_or(number);
            (key, from)
        };
        Self {
            format: FORMAT,
            snapshots,
            unneeded_from: unneeded.into_iter().map(with_number).collect(),
            accepted_losses: self.accepted_losses,
        }
    }

    /// The objects that no kept snapshot needs.
    pub(super) fn expired_keys(&self) -> Vec<String> {
        let oldest = self.snapshots.first().map_or(0, |oldest| oldest.number);
        let expired = self.unneeded_from.iter().filter(|(_, from)| **from <= oldest);
        expired.map(|(key, _)| key.clone()).collect()
    }

    /// The lowest revision of a kept snapshot; 0 while one is of a catalog that the source no longer continues.
    pub(super) fn oldest_revision(&self) -> u64 {
        let is_one_history = self
            .snapshots
            .is_sorted_by(|former, next| former.cluster == next.cluster && former.revision <= next.revision);
        self.snapshots
            .first()
            .filter(|_| is_one_history)
            .map_or(0, |oldest| oldest.revision)
    }

    /// Returns false if another run has committed since the former index was read.
    pub(super) async fn commit(&self, store: &Store) -> Result<bool> {
        let number = self.newest().map_or(0, |newest| newest.number);
        // The condition alone misses a number that was taken and deleted again, and some stores ignore it.
        let existing = numbers(store).await?;
        let is_taken = existing.last().is_some_and(|last| *last >= number);
        let body = serde_json::to_vec(self).expect("an index has only text keys");
        if is_taken || !store.create(&key(number), body.into()).await? {
            return Ok(false);
        }
        for old in existing.into_iter().filter(|old| old + FILES_KEPT <= number) {
            store.delete(&key(old)).await?;
        }
        Ok(true)
    }
}
