//! Maintenance of stored blocks, each task at its own interval: compaction, retention, garbage collection.
//!
//! | task | interval | ends |
//! |---|---|---|
//! | planning and leasing of merges, trace-id indexes and rewrites ([`super::jobs`]) | `compaction.interval`, and at once when a plan is done | stop token |
//! | the jobs themselves and deletions of many objects, on every node | when leased | their lease; stop token |
//! | planning and leasing of repairs and of a restore's copies ([`super::repairs`]) | 5 seconds | stop token |
//! | retention, by age and by size | `retention.interval` | stop token |
//! | deletion of tenants ([`super::tenant_deletion`]) | 1 second | stop token |
//! | eviction of deleted objects from the caches, on every node | `retention.interval`, and 10 minutes at most | stop token |
//! | orphans, and the comparison of store and catalog | the first retention interval as leader, then [`COLLECT_EVERY`] | stop token |
//! | a spot check of the catalog's objects, which starts that comparison early | 30 seconds | stop token |
//! | the machine's clock against the ring's time, on every node ([`super::clock_watch`]) | 10 seconds | stop token |
//! | catalog checkpoint | within seconds of the cluster's first block, then each interval of retention, before anything is deleted | stop token |
//! | the reserve of space in the bucket | after each run of retention; all of them every [`FULL_BUCKET_RETRY`] while it lacks space | stop token |
//!
//! Merges wait for the first catalog checkpoint: without one it is unknown which flushed blocks a merged one replaces,
//! so a cluster that lost every disk could not be rebuilt ([`shard::recovery::rebuild`]).
//!
//! Except where the table says every node, only the ring's leader runs these tasks. They move no spans, and their
//! safeguards are in its memory, except the waits ([`super::stored_waits`]).
//!
//! Every task may be stopped between any two steps: the next run collects the leftovers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::TenantId;
use settings::storage::StorageType;
use settings::{Period, RetentionSettings};
use shard::cataloging::catalog_checkpoint::CatalogCheckpointer;
use shard::cataloging::catalog_client::CatalogClient;
use shard::compaction::{Compactor, CompactorOptions};
use shard::deletion::garbage_collector::{Collector, NAME_MARGIN_NANOS};
use shard::deletion::retention::large_deletions::LargeDrop;
use shard::deletion::retention::reserve::{Limit, Reserve};
use shard::deletion::retention::{Retention, Safeguard, budget};
use shard::housekeeping::HousekeepingMetrics;
use shard::indexes::trace_index::Indexer;
use shard::jobs::{JobThreads, Scheduler, Worker};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::Storage;
use super::backups;
use super::bucket_watch::BucketWatch;
use super::clock_watch::{ClockWatch, ObservedRingTime};
use super::jobs::{ClusterWorkers, Dispatcher, LocalJobs, RewritePlanner, Rewrites, report_failures};
use super::policies::EnforcedRetentions;
use super::repairs::RepairPlanner;
use super::retention_grace::Retentions;
use super::retention_schedule::RetentionSchedule;
use super::stored_blocks::StoredBlocks;
use super::tenant_deletion;
use crate::background::Background;
use crate::membership::Membership;
use crate::membership::feature_level::has_oldest_level;
use crate::membership::ring::RingClient;
use crate::storage::usage::Usage;
use context::NodeContext;
use process::sleep_unless_stopped;
use telemetry::notice::Notices;

/// Retention intervals between two surveys of the bucket. Listing costs a request per thousand objects, so it runs less
/// often than retention, which reads only the catalog.
const COLLECT_EVERY: u32 = 6;

/// The longest pause between two runs while uploads wait for space. Each run renews their pause, or ends it.
const FULL_BUCKET_RETRY: Duration = Duration::from_secs(30);

pub(crate) const RETENTION_NOTICE: &str = "retention";
pub(super) const DELETION_NOTICE: &str = "deletion";
const MINIMUM_NOTICE: &str = "minimum wait";
const BUDGET_NOTICE: &str = "size budget";

/// Whether this node leads the ring, and all members understand its commands; checked before each job.
pub(super) type IsLeader = Arc<dyn Fn() -> bool + Send + Sync>;

/// Starts all maintenance tasks. Returns the worker for the jobs that other nodes lease to this one.
pub(super) fn start(
    context: &NodeContext,
    storage: &Storage,
    membership: &Membership,
    metrics: Arc<HousekeepingMetrics>,
    rewrites: Arc<dyn Rewrites>,
    usage: &Arc<Usage>,
    background: &Background,
) -> anyhow::Result<Arc<Worker>> {
    let (settings, stored, ring) = (&context.settings, &storage.stored, &membership.ring);
    for (part, notice) in (0..).zip(raised_settings(&settings.retention)) {
        tracing::warn!("{notice}");
        context.notices.set_of(MINIMUM_NOTICE, part, Some(notice));
    }
    let catalog = Arc::clone(ring) as Arc<dyn CatalogClient>;
    let is_leader: IsLeader = {
        let ring = Arc::clone(ring);
        Arc::new(move || ring.group().is_leader() && has_oldest_level(&ring.ring_view().state))
    };
    let clock_watch = ClockWatch {
        context: context.clone(),
        catalog: Arc::clone(&catalog),
        safeguards: Arc::clone(&storage.safeguards),
        metrics: Arc::clone(&metrics),
        seen: ObservedRingTime::default(),
    };
    background.spawn(|stop| clock_watch.run(stop));
    let deleting_tenants = tenant_deletion::keep_deleting(context.clone(), Arc::clone(ring), Arc::clone(&is_leader));
    background.spawn(|stop| stop.run_until_cancelled_owned(deleting_tenants));
    let (limits, accounts) = (Arc::clone(&context.limits), Arc::clone(usage));
    let compactor = Arc::new(Compactor::new(CompactorOptions {
        // A block is thinned by its latest span, as it expires by it.
        retention_of: Arc::new(move |tenant| {
            let limits = limits.load().of(tenant.as_str());
            let kept = limits.thins_after().unwrap_or(limits.retention).duration();
            // Windows must also be short against the time that a budget holds, which drops whole blocks.
            accounts.kept_by_budget(tenant).map_or(kept, |held| held.min(kept))
        }),
        settings: context.budgets.compaction(settings),
        tail_age: settings.flush.tail_age.duration(),
        scratch_dir: settings.node.data_dir.join("merge"),
        threads: JobThreads(context.job_runtime.clone()),
        store: stored.store.clone(),
        catalog: Arc::clone(&catalog),
        blocks: Arc::clone(&stored.blocks),
        new_block_id: Arc::clone(&storage.new_block_id),
        clock: Arc::clone(&context.clock),
        metrics: Arc::clone(&metrics),
    })?);
    let interval = settings.compaction.interval.duration();
    let has_checkpoint = Arc::new(AtomicBool::new(false));
    let may_merge: IsLeader = {
        let (is_leader, has_checkpoint) = (Arc::clone(&is_leader), Arc::clone(&has_checkpoint));
        Arc::new(move || is_leader() && has_checkpoint.load(Ordering::Relaxed))
    };
    let indexer = Indexer {
        store: stored.store.clone(),
        catalog: Arc::clone(&catalog),
        blocks: Arc::clone(&stored.blocks),
        new_block_id: Arc::clone(&storage.new_block_id),
        scratch_dir: compactor.scratch_dir().to_owned(),
        threads: JobThreads(context.job_runtime.clone()),
        memory: context.budgets.job_memory.bytes() / 4,
        metrics: Arc::clone(&metrics),
        state: Arc::default(),
    };
    let jobs = Arc::new(LocalJobs {
        compactor,
        indexer,
        rewrites: Arc::clone(&rewrites),
        fallback: stored.fallback.clone(),
    });
    let jobs_max = context.budgets.jobs_max;
    let worker = Worker::new(Arc::clone(&jobs) as _, Arc::clone(&catalog), jobs_max);
    let closing = Arc::clone(&worker);
    background.spawn(|stop| async move {
        stop.cancelled().await;
        closing.close().await;
    });
    let workers = Arc::new(ClusterWorkers {
        ring: Arc::clone(ring),
        peers: membership.transport(),
        local: Arc::clone(&worker),
    });
    let new_id = Arc::clone(&storage.new_block_id);
    let scheduler = Scheduler::new(workers, Arc::clone(&catalog), new_id, jobs_max);
    background.spawn(|stop| stop.run_until_cancelled_owned(rewrites.keep_planning(scheduler.runner(None))));
    background.spawn(|stop| report_failures(Arc::clone(&scheduler), Arc::clone(&context.notices), stop));
    let deleting = membership.transport().map(|_| Arc::clone(&scheduler));
    let replacing = Dispatcher {
        scheduler,
        is_leader: Arc::clone(&is_leader),
        may_start: may_merge,
        interval,
    };
    let repair_planner = RepairPlanner::new(context, storage, ring, Arc::clone(&metrics));
    let repairs = Arc::clone(&repair_planner.repairs);
    let repairing = Dispatcher {
        may_start: Arc::clone(&is_leader),
        interval: interval.min(RepairPlanner::INTERVAL_MAX),
        ..replacing.clone()
    };
    background.spawn(|stop| repairing.run(repair_planner, stop));
    // Indexes of a restore's blocks would read them from the backup a second time, and take the slots of their copies.
    let may_index: IsLeader = {
        let is_leader = Arc::clone(&is_leader);
        let repairs = Arc::clone(&repairs);
        Arc::new(move || is_leader() && !repairs.is_restore_waiting())
    };
    let indexing = Dispatcher {
        may_start: may_index,
        ..replacing.clone()
    };
    background.spawn(|stop| replacing.clone().run(Arc::clone(&jobs.compactor), stop));
    let words = shard::indexes::word_index::WordIndexer::new(jobs.indexer.clone());
    background.spawn(|stop| indexing.clone().run(words, stop));
    let rollups = shard::indexes::rollups::RollupPlanner::new(jobs.indexer.clone());
    background.spawn(|stop| indexing.clone().run(rollups, stop));
    let long_traces = shard::indexes::long_traces::LongTracePlanner::new(jobs.indexer.clone());
    background.spawn(|stop| indexing.clone().run(long_traces, stop));
    background.spawn(|stop| indexing.run(jobs.indexer.clone(), stop));
    background.spawn(|stop| replacing.run(RewritePlanner(jobs), stop));
    let evict_every = settings.retention.interval.duration();
    background.spawn(|stop| evict(stored.clone(), Arc::clone(&catalog), evict_every, stop));
    let checkpointer = CatalogCheckpointer {
        store: stored.store.clone(),
        catalog: Arc::clone(&catalog),
        cluster: ring.ring_view().state.cluster,
        metrics: Arc::clone(&metrics),
        copy: Arc::default(),
    };
    let copy = Arc::clone(&checkpointer.copy);
    let retention = Retention {
        settings: settings.retention.clone(),
        store: stored.store.clone(),
        catalog: Arc::clone(&catalog),
        safeguards: Arc::clone(&storage.safeguards),
        scheduler: deleting,
        is_dropped: Arc::new(move |object| copy.has_dropped(object)),
        metrics: Arc::clone(&metrics),
    };
    // AWS, Google and Azure have no quotas of buckets.
    let s3 = settings
        .storage
        .s3
        .as_ref()
        .filter(|_| settings.storage.r#type == StorageType::S3);
    let may_have_quota = s3.is_some_and(|s3| s3.endpoint.is_some());
    let reserve = Reserve {
        settings: settings.retention.clone(),
        store: stored.store.clone(),
        catalog: Arc::clone(&catalog),
        limit: if may_have_quota {
            Limit::Overshoots
        } else {
            Limit::Exact
        },
    };
    let collector = Collector {
        settings: settings.retention.clone(),
        store: stored.store.clone(),
        catalog,
        safeguards: Arc::clone(&storage.safeguards),
        metrics,
    };
    let bucket = Arc::new(BucketWatch {
        context: context.clone(),
        collector,
        checkpointer,
        reserve,
        repairs,
        new_block_id: Arc::clone(&storage.new_block_id),
        has_checkpoint,
        running: Default::default(),
    });
    backups::start(context, storage, ring, Arc::clone(&bucket), background);
    let deleters = Deleters {
        context: context.clone(),
        ring: Arc::clone(ring),
        retention,
        retentions: Arc::clone(&storage.retentions),
        usage: Arc::clone(usage),
        bucket,
    };
    background.spawn(|stop| deleters.run(is_leader, stop));
    Ok(worker)
}

/// A notice for each wait that is set below the minimum that the catalog's rules need.
fn raised_settings(settings: &RetentionSettings) -> Vec<String> {
    let waits = [
        (
            "delete_grace",
            settings.delete_grace,
            catalog::DELETE_GRACE_NANOS,
            "queries and merges on any node may read a replaced object for that long",
        ),
        (
            "orphan_age",
            settings.orphan_age,
            catalog::NAME_AGE_MAX_NANOS + NAME_MARGIN_NANOS,
            "a slow upload may still enter the catalog until an hour before that",
        ),
    ];
    let notices = waits.into_iter().filter_map(|(name, written, minimum_nanos, why)| {
        let minimum = Period(Duration::from_nanos(minimum_nanos));
        (written < minimum).then(|| format!("retention.{name} is {written}, but {minimum} is in effect: {why}"))
    });
    notices.collect()
}

async fn evict(stored: StoredBlocks, catalog: Arc<dyn CatalogClient>, interval: Duration, stop: CancellationToken) {
    // Erasure counts on every node's eviction within one of the leader's pauses, however recently the leader has started.
    let pause = RetentionSchedule::new(interval).shortest_pause();
    while sleep_unless_stopped(pause, &stop).await {
        stored.evict(catalog.view()).await;
    }
}

/// Retention and garbage collection, with the catalog checkpoint that must precede them.
struct Deleters {
    context: NodeContext,
    ring: Arc<RingClient>,
    retention: Retention,
    retentions: Arc<EnforcedRetentions>,
    usage: Arc<Usage>,
    bucket: Arc<BucketWatch>,
}

impl Deleters {
    async fn run(self, is_leader: IsLeader, stop: CancellationToken) {
        let interval = self.context.settings.retention.interval.duration();
        // A survey precedes any deletion.
        let mut next_survey = Instant::now();
        let mut has_missed = false;
        let schedule = RetentionSchedule::new(interval);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = async {
                    self.bucket.write_first_checkpoint(&is_leader).await;
                    self.bucket.spot_check(&is_leader, &mut has_missed).await;
                } => {}
                () = self.wait_for_next_run(schedule.pause()) => {}
            }
            if !is_leader() {
                next_survey = Instant::now();
                self.bucket.on_leadership_lost();
                self.context.notices.set(RETENTION_NOTICE, None);
                self.context.notices.set(BUDGET_NOTICE, None);
                self.context.notices.set(DELETION_NOTICE, None);
                // The next leader reports for itself; a gauge left at 1 here would keep its alert firing.
                self.retention.metrics.is_held.store(0, Ordering::Relaxed);
                continue;
            }
            let now = Instant::now();
            if now >= next_survey && self.bucket.survey().await {
                next_survey = now + COLLECT_EVERY * schedule.pause();
            }
            self.bucket.checkpoint().await;
            stop.run_until_cancelled(self.expire()).await;
            stop.run_until_cancelled(self.enforce_budgets()).await;
            stop.run_until_cancelled(self.bucket.refill_reserve()).await;
        }
    }

    async fn wait_for_next_run(&self, pause: Duration) {
        let due = Instant::now() + pause;
        loop {
            sleep_until(due.min(Instant::now() + FULL_BUCKET_RETRY)).await;
            if Instant::now() >= due || self.ring.are_uploads_paused() {
                return;
            }
        }
    }

    async fn enforce_budgets(&self) {
        match budget::enforce(&self.retention, &self.context.limits.load_full()).await {
            Ok(0) => {}
            Ok(blocks) => tracing::info!(blocks, "deleted blocks beyond a size budget"),
            Err(error) => {
                self.retention.metrics.runs_failed.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(error = &error as &dyn std::error::Error, "retention by size failed");
            }
        }
        set_notice(&self.context.notices, BUDGET_NOTICE, self.usage.budget_notice());
    }

    async fn expire(&self) {
        let limits = self.context.limits.load_full();
        let retentions = self.retentions.under(&limits);
        let retention_of = |tenant: &TenantId| limits.of(tenant.as_str()).retention.duration();
        let enforced_of = |tenant: &TenantId| {
            let recorded = retentions.of(&Some(tenant.to_string()));
            recorded.map_or(Duration::MAX, |recorded| recorded.enforced().duration())
        };
        let run = self.retention.run_with_grace(&retention_of, &enforced_of).await;
        if let Ok(run) = &run {
            let wait = self.retention.settings.large_drop_wait;
            let mut unexplained = run.waiting.clone();
            unexplained.retain(|drop| !run.in_grace.contains(&drop.tenant));
            let notices = [
                grace_notice(&run.in_grace, &retentions, wait),
                large_drop_notice(&unexplained, wait),
            ];
            let notice = notices
                .into_iter()
                .flatten()
                .reduce(|first, second| format!("{first}. {second}"));
            set_notice(&self.context.notices, RETENTION_NOTICE, notice);
        }
        let obstacle = match &run {
            // The other safeguards end by themselves, or have the notice about the clock.
            Ok(run) => run
                .held
                .filter(|held| matches!(held, Safeguard::NotSurveyed | Safeguard::OlderCopy { .. }))
                .map(|held| held.to_string()),
            Err(error) => Some(cause(error)),
        };
        let notice = obstacle.map(|why| format!("expired data cannot be deleted from the object store: {why}"));
        self.context.notices.set(DELETION_NOTICE, notice);
        match run {
            Ok(run) if run.held.is_some() => {
                tracing::warn!(safeguard = ?run.held, "a safeguard is blocking deletions");
            }
            Ok(run) if run.blocks_expired + run.objects_deleted > 0 => tracing::info!(
                blocks = run.blocks_expired,
                objects = run.objects_deleted,
                left = run.blocks_left,
                "deleted expired blocks and objects"
            ),
            Ok(_) => {}
            Err(error) => tracing::warn!(error = &error as &dyn std::error::Error, "retention failed"),
        }
    }
}

/// The cause of a failure in words that stay the same from one attempt to the next. The log has the details.
pub(super) fn cause(error: &shard::Error) -> String {
    match error {
        shard::Error::Store { operation, source, .. } => {
            format!(
                "the request to {operation} an object fails: {}",
                object_store_client::remedy(source)
            )
        }
        other => other.to_string(),
    }
}

/// Sets or clears a notice at `/status`, and logs it when it first appears.
pub(crate) fn set_notice(notices: &Notices, subject: &'static str, notice: Option<String>) {
    if let Some(notice) = &notice
        && notices.of(subject, 0).is_none()
    {
        tracing::error!("{subject}: {notice}");
    }
    notices.set(subject, notice);
}

/// The warning about the grace period of `tenants` that ends first.
fn grace_notice(tenants: &[TenantId], retentions: &Retentions, wait: Period) -> Option<String> {
    let scopes = tenants.iter().map(|tenant| Some(tenant.to_string()));
    let running = scopes.filter_map(|scope| retentions.of(&scope)?.shortened(&scope, wait));
    let first = running.min_by_key(|shortened| shortened.until)?;
    let (tenant, end) = (first.tenant?, first.until);
    let others = match tenants.len() - 1 {
        0 => String::new(),
        others => format!(". {others} more tenants have a grace period too"),
    };
    Some(format!(
        "the retention of tenant {tenant} was shortened from {} to {}. Its older spans are kept until {end} \
         (`retention.large_drop_wait`): if that was a mistake, restore the retention before then{others}",
        first.former, first.current
    ))
}

/// The warning that precedes a mass deletion.
fn large_drop_notice(waiting: &[LargeDrop], wait: Period) -> Option<String> {
    let largest = waiting.iter().max_by_key(|drop| drop.due)?;
    let others = match waiting.len() - 1 {
        0 => String::new(),
        others => format!(" and many of {others} other tenants"),
    };
    Some(format!(
        "{} of {} blocks of tenant {}{others} have expired at once. That is expected after a retention was shortened, \
         but a wrong clock has the same effect, so they are kept until the cluster has run for {wait} since this was first found \
         (`retention.large_drop_wait`)",
        largest.due, largest.blocks, largest.tenant
    ))
}
