//! The node's storage: replicas of shards, their flushes, and the maintenance of stored blocks.

mod backup_client;
pub(crate) mod backups;
pub(crate) mod bucket_watch;
pub(crate) mod clock_watch;
pub(crate) mod disk;
pub(crate) mod disk_watchdog;
pub(crate) mod flusher;
pub(crate) mod gauges;
pub(crate) mod housekeeping;
pub(crate) mod jobs;
pub(crate) mod leaderships;
pub(crate) mod overdue;
pub(crate) mod peer_copies;
pub(crate) mod policies;
pub(crate) mod prefix_owner;
pub(crate) mod purge;
pub(crate) mod repairs;
pub(crate) mod replica_lag;
mod retention_grace;
pub(crate) mod retention_schedule;
pub(crate) mod scrub;
pub(crate) mod shards;
mod stored_access;
pub(crate) mod stored_blocks;
mod stored_waits;
pub(crate) mod tenant_deletion;
pub(crate) mod usage;

use std::path::PathBuf;
use std::sync::Arc;

use model::{BlockId, Clock};
use object_store::ObjectStore;
use shard::cataloging::catalog_client::CatalogClient;
use shard::deletion::retention::Safeguards;
use shard::housekeeping::HousekeepingMetrics;
use shard::jobs::Worker;
use tokio::sync::Semaphore;
use wal::Wal;

use self::jobs::Rewrites;
use self::overdue::OverdueWatch;
use self::scrub::DamagedLog;
use self::shards::{ReplicaContext, Shards};
use self::stored_blocks::StoredBlocks;
use super::membership::Membership;
use super::platform::Platform;
use crate::background::Background;
use crate::membership::RECOVERY_TIMEOUT;
use crate::storage::gauges::Gauges;
use crate::storage::usage::Usage;
use context::NodeContext;

/// The node's log, the shards that are replicated here, and the blocks of the cluster.
pub(crate) struct Storage {
    pub(crate) wal: Wal,
    pub(crate) damaged_log: Arc<DamagedLog>,
    pub(crate) stored: StoredBlocks,
    pub(crate) backup: backups::BackupStatus,
    pub(crate) repairs: repairs::RepairStatus,
    pub(crate) shards: Arc<Shards>,
    /// The memory limit of all heads, in bytes.
    pub(crate) heads_max: usize,
    pub(crate) spool_dir: PathBuf,
    pub(crate) safeguards: Arc<Safeguards>,
    pub(crate) retentions: Arc<policies::EnforcedRetentions>,
    pub(crate) new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
}

impl Storage {
    /// Returns once the node's shards have replayed their logs.
    pub(crate) async fn open(
        context: &NodeContext,
        membership: &Membership,
        wal: Wal,
        objects: Arc<dyn ObjectStore>,
        background: &Background,
    ) -> anyhow::Result<Self> {
        let (settings, ring) = (&context.settings, &membership.ring);
        let spool_dir = disk::spool_dir(&settings.node.data_dir);
        policies::follow(context, ring, background).await;
        stored_access::keep(context, ring, background);
        let stored = StoredBlocks::open(context, ring, membership.transport(), objects, &spool_dir).await?;
        let owning = stored.clone().keep_owning(context.clone(), Arc::clone(ring));
        let safeguards = Arc::new(Safeguards::new(Arc::clone(&context.clock), &settings.retention));
        safeguards.waits.load(None);
        let retentions = Arc::new(policies::EnforcedRetentions::new(context, ring, &safeguards));
        let recording = policies::record(context.clone(), Arc::clone(ring), Arc::clone(&retentions));
        let backing_up = policies::back_up(Arc::clone(ring), stored.store.clone());
        let tidying = stored.clone().keep_disk_cache_tidy(Arc::clone(ring));
        background.spawn(|stop| stop.run_until_cancelled_owned(owning));
        background.spawn(|stop| stop.run_until_cancelled_owned(tidying));
        background.spawn(|stop| stop.run_until_cancelled_owned(recording));
        background.spawn(|stop| stop.run_until_cancelled_owned(backing_up));
        let heads_max = context.budgets.heads.as_usize();
        let mut new_block_id = crate::platform::block_ids(Arc::clone(ring) as Arc<dyn Clock>);
        if stored.on_disk.is_some() {
            let (unmarked, me) = (new_block_id, ring.node());
            new_block_id = Arc::new(move || peer_copies::marked(unmarked(), me));
        }
        let threads = process::cores();
        let damaged_log = Arc::<DamagedLog>::default();
        let shards = Arc::new(Shards::new(ReplicaContext {
            context: context.clone(),
            groups: membership.groups.clone(),
            wal: wal.clone(),
            damaged_log: Arc::clone(&damaged_log),
            ring: Arc::clone(ring),
            stored: stored.clone(),
            new_block_id: Arc::clone(&new_block_id),
            spool_dir: spool_dir.clone(),
            rules: context.classification_rules(),
            heads_max,
            builds: Arc::new(Semaphore::new((threads / 2).max(1))),
        }));
        shards.reconcile().await;
        shards.wait_for_single_member_shards(RECOVERY_TIMEOUT).await?;
        background.spawn(|stop| Arc::clone(&shards).run(stop));
        background.spawn(|stop| Arc::clone(&shards).run_repair(stop));
        let wait = settings.retention.large_drop_wait.duration();
        let keeping = stored_waits::keep(Arc::clone(ring), Arc::clone(&safeguards), wait);
        background.spawn(|stop| stop.run_until_cancelled_owned(keeping));
        Ok(Self {
            backup: Default::default(),
            repairs: Default::default(),
            wal,
            damaged_log,
            stored,
            shards,
            heads_max,
            spool_dir,
            safeguards,
            retentions,
            new_block_id,
        })
    }

    /// Starts the maintenance tasks for the log and the stored blocks, and registers their metrics.
    pub(crate) fn maintain(
        &self,
        context: &NodeContext,
        platform: &Platform,
        membership: &Membership,
        rewrites: Arc<dyn Rewrites>,
        usage: &Arc<Usage>,
        background: &Background,
    ) -> anyhow::Result<Arc<Worker>> {
        // A simulated node has no threads of its own.
        if platform.wal_driver.is_none() {
            let damaged_log = Arc::clone(&self.damaged_log);
            background.spawn(|stop| scrub::run(context.clone(), self.wal.clone(), damaged_log, stop));
        }
        let ring = &membership.ring;
        let metrics = Arc::new(HousekeepingMetrics::default());
        context.metrics.register(|registry| {
            registry.register_collector(Box::new(Gauges {
                shards: Arc::clone(&self.shards),
                overdue: OverdueWatch::new(context, ring),
                catalog: Arc::clone(ring) as Arc<dyn CatalogClient>,
                stored: self.stored.clone(),
                wal: self.wal.clone(),
                damaged_log: Arc::clone(&self.damaged_log),
                housekeeping: Arc::clone(&metrics),
            }));
        });
        housekeeping::start(context, self, membership, metrics, rewrites, usage, background)
    }
}
