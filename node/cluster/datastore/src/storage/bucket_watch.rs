//! The leader's care for the bucket as a whole: surveys, which compare it with the catalog, the catalog's checkpoints, and
//! the space that is reserved for them.
//!
//! Invariant: a checkpoint follows a survey, because a catalog that is older than the bucket must not be written to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use catalog::ObjectId;
use model::BlockId;
use object_store::ObjectStoreExt as _;
use object_store_client::watch::refused;
use shard::cataloging::catalog_checkpoint::{CatalogCheckpointer, Outcome as CheckpointOutcome, has_root};
use shard::deletion::garbage_collector::{Collector, CollectorRun};
use shard::deletion::retention::Safeguard;
use shard::deletion::retention::reserve::Reserve;
use shard::recovery::repair::Repairs;
use shard::store::transfer::marks::Mark;

use super::housekeeping::{IsLeader, cause};
use super::prefix_owner::found;
use context::NodeContext;
use telemetry::notice::Notices;

const SPOT_CHECK_EVERY: Duration = Duration::from_secs(30);

/// Polling interval for the cluster's first block, while the store has no catalog checkpoint.
const FIRST_CHECKPOINT_POLL: Duration = Duration::from_secs(1);
/// Retry delay after the store refused the first checkpoint.
const FIRST_CHECKPOINT_RETRY: Duration = Duration::from_secs(10);

const STORE_NOTICE: &str = "object store";
/// The part of [`STORE_NOTICE`] about objects that are gone.
const MISSING: u64 = 1;
pub(super) const CATALOG_NOTICE: &str = "catalog";
/// The reserve among the writers that report refusals of the store. The others are shards, whose generations begin at 1.
const RESERVE_PART: u64 = 0;

pub(super) struct BucketWatch {
    pub(super) context: NodeContext,
    pub(super) collector: Collector,
    pub(super) checkpointer: CatalogCheckpointer,
    pub(super) reserve: Reserve,
    pub(super) repairs: Arc<Repairs>,
    pub(super) new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
    /// Whether the store has a catalog checkpoint. The last one is never deleted.
    pub(super) has_checkpoint: Arc<AtomicBool>,
    /// Held during a survey or a checkpoint, which both retention and the backup ask for.
    pub(super) running: tokio::sync::Mutex<()>,
}

impl BucketWatch {
    pub(super) fn on_leadership_lost(&self) {
        self.collector.safeguards.on_leadership_lost();
        self.checkpointer.copy.on_leadership_lost();
        self.context.notices.set(STORE_NOTICE, None);
        self.context.notices.set(CATALOG_NOTICE, None);
        set_missing_objects(&self.context.notices, None);
        refused(&self.context.notices, RESERVE_PART, None);
    }

    /// Brings the checkpoint up to date, as far as the safeguards allow.
    pub(super) async fn refresh_checkpoint(&self) {
        let now = self.checkpointer.catalog.now();
        if self.collector.safeguards.check_store(now) == Err(Safeguard::NotSurveyed) {
            self.survey().await;
        }
        self.checkpoint().await;
    }

    /// Writes the first catalog checkpoint as soon as there is a block.
    /// Cancel: nothing is lost; the next call resumes.
    pub(super) async fn write_first_checkpoint(&self, is_leader: &IsLeader) {
        let mut pause = FIRST_CHECKPOINT_POLL;
        while !self.has_checkpoint.load(Ordering::Relaxed) {
            tokio::time::sleep(pause).await;
            if !is_leader() || self.checkpointer.catalog.view().block_count() == 0 {
                continue;
            }
            pause = FIRST_CHECKPOINT_RETRY;
            match has_root(&self.checkpointer.store).await {
                Ok(true) => self.has_checkpoint.store(true, Ordering::Relaxed),
                Ok(false) => {
                    if self.survey().await {
                        self.checkpoint().await;
                        self.refill_reserve().await;
                    }
                }
                Err(error) => tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "cannot check the object store for a catalog checkpoint"
                ),
            }
        }
    }

    /// Surveys the store whenever a few of the catalog's objects have vanished or are back. Never returns.
    pub(super) async fn spot_check(&self, is_leader: &IsLeader, has_missed: &mut bool) {
        loop {
            tokio::time::sleep(SPOT_CHECK_EVERY).await;
            if !is_leader() {
                *has_missed = false;
                set_missing_objects(&self.context.notices, None);
            } else if self.misses_a_sample().await.is_ok_and(|misses| misses != *has_missed) && self.survey().await {
                *has_missed = !*has_missed;
            }
        }
    }

    /// Asks for the oldest object, which a lifecycle rule takes first, for the newest, and for one between.
    async fn misses_a_sample(&self) -> object_store::Result<bool> {
        let view = self.collector.catalog.view();
        let store = &self.collector.store;
        let last = view.objects().count().saturating_sub(1);
        let sample = [0, last / 2, last].map(|at| view.objects().nth(at).map(|object| store.path(&object.path)));
        for path in sample.into_iter().flatten() {
            if found(store.inner().head(&path).await)?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Surveys the store and collects orphans; returns whether the run completed.
    pub(super) async fn survey(&self) -> bool {
        let _running = self.running.lock().await;
        match self.collector.run().await {
            Ok(mut run) => {
                if run.orphans_deleted > 0 {
                    tracing::info!(orphans = run.orphans_deleted, "deleted orphaned objects");
                }
                // With a backup, an object is missing only once its repair has failed.
                let is_repaired = self.repairs.has_backup();
                if is_repaired && std::mem::take(&mut run.lost) > 0 {
                    self.repairs.request_listing();
                }
                let advice = advice(&run);
                if let Some(advice) = &advice {
                    tracing::error!("{advice}");
                }
                if !is_repaired {
                    self.collector.metrics.lost_objects.store(run.lost, Ordering::Relaxed);
                    set_missing_objects(&self.context.notices, advice.clone().filter(|_| run.lost > 0));
                }
                self.context.notices.set(STORE_NOTICE, advice);
                true
            }
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "garbage collection failed");
                false
            }
        }
    }

    pub(super) async fn checkpoint(&self) {
        let _running = self.running.lock().await;
        let now = self.checkpointer.catalog.now();
        if self.collector.safeguards.check_store(now).is_err() {
            return;
        }
        let latest = &self.checkpointer.copy;
        let outcome = self.reserve.make_room_for(latest, || self.write_checkpoint()).await;
        if outcome.is_ok() {
            // A root exists now, regardless of the outcome.
            self.has_checkpoint.store(true, Ordering::Relaxed);
        }
        let notice = match outcome {
            Ok(CheckpointOutcome::Unchanged) => None,
            Ok(CheckpointOutcome::Written { manifests }) => {
                tracing::debug!(manifests, "wrote a catalog checkpoint");
                None
            }
            Ok(CheckpointOutcome::Newer { revision }) => Some(format!(
                "the object store holds a newer copy of the catalog, of revision {revision}, than this node has: its data \
                 directory seems to have been restored from an older copy. Nothing is deleted from the store. Stop the nodes \
                 and start them on the newest copies of their data directories"
            )),
            Err(error) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "writing the catalog checkpoint failed"
                );
                let notice = format!(
                    "updating its checkpoint fails, and deletions depend on that: {}",
                    cause(&error)
                );
                return self.context.notices.set(CATALOG_NOTICE, Some(notice));
            }
        };
        if let Some(notice) = &notice {
            tracing::error!("{notice}");
        }
        self.context.notices.set(CATALOG_NOTICE, notice);
    }

    pub(super) async fn refill_reserve(&self) {
        let _running = self.running.lock().await;
        let error = self.reserve.refill().await.err();
        if let Some(error) = &error {
            tracing::warn!(
                error = error as &dyn std::error::Error,
                "cannot reserve space in the object store"
            );
        }
        // Paused flushes do not reach the store, so they cannot report that it is full.
        let lack_of_space = error.filter(shard::Error::is_store_full).map(anyhow::Error::new);
        refused(&self.context.notices, RESERVE_PART, lack_of_space.as_ref());
    }

    /// Replaces a checkpoint that a backup has marked as unusable.
    async fn write_checkpoint(&self) -> shard::Result<CheckpointOutcome> {
        let store = &self.checkpointer.store;
        if !Mark::Checkpoint.is_set(store).await? {
            return self.checkpointer.run().await;
        }
        let outcome = self.checkpointer.repair(ObjectId((self.new_block_id)())).await?;
        Mark::Checkpoint.remove(store).await?;
        Ok(outcome)
    }
}

/// The leader's notice that objects of the catalog are not in the store.
pub(crate) fn missing_objects(notices: &Notices) -> Option<String> {
    notices.of(STORE_NOTICE, MISSING)
}

pub(super) fn set_missing_objects(notices: &Notices, notice: Option<String>) {
    notices.set_of(STORE_NOTICE, MISSING, notice);
}

/// Advice for an operator; `None` if the store matches the catalog.
fn advice(run: &CollectorRun) -> Option<String> {
    if let Some(key) = run.first_unknown_key.as_ref() {
        return Some(format!(
            "the object store holds {} objects of this cluster that were never announced in its catalog, for instance \
             {key}: the data directory seems to have been restored from an older copy, and they may hold the only \
             copy of acknowledged spans. Nothing is deleted from the store while they are there. Stop the nodes and \
             start them on the newest copies of their data directories; if these are lost for good, move the objects \
             away or delete them",
            run.unknown
        ));
    }
    (run.lost > 0).then(|| {
        format!(
            "the catalog names {} objects that are not in the object store: queries that need them get partial \
             answers. Another program or person has deleted them, or the data directory was restored from an older \
             copy. No orphans are collected until they are back or past their retention",
            run.lost
        )
    })
}
