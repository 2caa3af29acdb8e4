//! The background tasks for thinning (`keep`) and erasure (`erase`); see [`lifecycle`]. Without such rules they only
//! poll the settings.
//!
//! | task | where | when |
//! |---|---|---|
//! | search for traces to be erased | every node | every [`SEARCH_EVERY`], and when the limits change |
//! | wipe of the log and the caches | every node | see [`lifecycle::Erasures::is_wipe_due`] |
//! | planning of the blocks to rewrite | the ring's leader | `retention.interval` |
//! | the rewrites themselves | every node, under the leader's leases | in turns with merges, erasure first |

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use lifecycle::{Eraser, RuleJobs, Scanner, Thinner};
use model::backoff::Backoff;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::compaction::{Compactor, Merger};
use shard::jobs::{JobOutput, JobRunner as _, JobSpec, LeasedRunner};
use wal::Wal;

use super::read::ReadPath;
use super::read::reader::Reader;
use super::storage::Storage;
use super::storage::housekeeping::set_notice;
use super::storage::jobs::{Rewrites, Running};
use super::storage::retention_schedule::RetentionSchedule;
use super::storage::shards::Shards;
use super::storage::stored_blocks::StoredBlocks;
use crate::background::Background;

const SEARCH_EVERY: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_secs(1);
/// The longest pause between two steps of a wipe that makes no progress.
const WIPE_PAUSE_MAX: Duration = Duration::from_secs(300);
/// Maximum of hidden traces per tenant: 64 MB, and no more than a quarter of `memory.queries`.
const HIDDEN_MAX: usize = 4_000_000;

const THINNING_NOTICE: &str = "thinning";
const ERASURE_NOTICE: &str = "erasure";

pub(crate) struct RuleTasks {
    reader: Arc<Reader>,
    shards: Arc<Shards>,
    wal: Wal,
    stored: StoredBlocks,
    thinner: Thinner,
    eraser: Eraser,
}

impl RuleTasks {
    pub(crate) fn start(storage: &Storage, read: &ReadPath, background: &Background) -> Arc<Self> {
        let tasks = Arc::new(Self {
            reader: Arc::clone(&read.reader),
            shards: Arc::clone(&storage.shards),
            wal: storage.wal.clone(),
            stored: storage.stored.clone(),
            thinner: Thinner::new(Arc::clone(&storage.safeguards), &*read.reader),
            eraser: Eraser::new(Arc::clone(&read.reader.erasures), Arc::clone(&storage.safeguards)),
        });
        background.spawn(|stop| stop.run_until_cancelled_owned(Arc::clone(&tasks).search()));
        background.spawn(|stop| stop.run_until_cancelled_owned(Arc::clone(&tasks).wipe()));
        tasks
    }

    async fn search(self: Arc<Self>) {
        let (reader, context) = (&*self.reader, &self.reader.node_context);
        let traces_max = HIDDEN_MAX.min(context.budgets.queries.as_usize() / 4 / size_of::<model::TraceId>());
        let mut scanner = Scanner::new(Arc::clone(&reader.erasures), traces_max);
        loop {
            let (limits, next) = (context.limits.load_full(), tokio::time::Instant::now() + SEARCH_EVERY);
            let has_more = scanner.pass(reader, &reader.erasing_tenants(&limits)).await;
            let pending = reader.erasure().pending;
            let notice = pending
                .first_key_value()
                .map(|(tenant, reason)| match pending.len() - 1 {
                    0 => format!("tenant {tenant}: {reason}"),
                    others => format!("tenant {tenant}: {reason}. {others} other tenants are at /status/erasure"),
                });
            context.notices.set(ERASURE_NOTICE, notice);
            while !has_more && tokio::time::Instant::now() < next && Arc::ptr_eq(&limits, &context.limits.load()) {
                tokio::time::sleep(POLL).await;
                // Queries may be waiting.
                if reader.erasures.has_new_tenant() {
                    break;
                }
            }
        }
    }

    async fn wipe(self: Arc<Self>) {
        let (erasures, context) = (&self.reader.erasures, &self.reader.node_context);
        loop {
            tokio::time::sleep(SEARCH_EVERY).await;
            let begun = context.clock.monotonic();
            if erasures.is_wipe_due(
                begun,
                context.settings.retention.interval.duration().max(SEARCH_EVERY + POLL),
            ) {
                let wiped = self.wipe_once().await;
                erasures.note_wipe(
                    wiped
                        .map(|()| begun)
                        .map_err(|error| format!("the log cannot be wiped: {error:#}")),
                );
            }
        }
    }

    /// Removes from this node's disk every entry that blocks cover now, and every cached copy of a deleted object.
    async fn wipe_once(&self) -> anyhow::Result<()> {
        self.stored.evict_deleted(&self.reader.ring).await?;
        let (view, erasures) = (self.reader.ring.view(), &self.reader.erasures);
        for key in self
            .shards
            .all()
            .into_iter()
            .map(|replica| replica.key)
            .collect::<Vec<_>>()
        {
            // If the catalog has retired the generation, wait until its replica is deleted.
            let is_behind = |purged| {
                view.watermark(key)
                    .or_else(|| self.reader.ring.view().watermark(key))
                    .is_none_or(|covered| purged < covered)
            };
            while self
                .shards
                .get(key)
                .is_some_and(|replica| is_behind(replica.group.status().purged))
            {
                erasures.note_wipe(Err(format!("this node's log of shard {key} is not purged yet")));
                tokio::time::sleep(POLL).await;
            }
        }
        self.wal.begin_wipe()?;
        let mut backoff = Backoff::new(POLL, WIPE_PAUSE_MAX);
        loop {
            let wal = self.wal.clone();
            let left = tokio::task::spawn_blocking(move || wal.wipe()).await??;
            let Some(file) = left.first() else { return Ok(()) };
            erasures.note_wipe(Err(format!("the log file {} is not removed yet", file.display())));
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    async fn plan(self: Arc<Self>, runner: LeasedRunner) {
        let (reader, context) = (&*self.reader, &self.reader.node_context);
        let schedule = RetentionSchedule::new(context.settings.retention.interval.duration());
        loop {
            tokio::time::sleep(schedule.pause()).await;
            let mut notice = None;
            if reader.ring.group().is_leader() {
                self.eraser.plan(reader, &runner).await;
                notice = self.thinner.plan(reader).await;
            } else {
                self.eraser.on_leadership_lost();
                self.thinner.on_leadership_lost(reader);
            }
            set_notice(&context.notices, THINNING_NOTICE, notice);
        }
    }
}

impl Rewrites for RuleTasks {
    fn work<'a>(&'a self, merger: &'a Merger, job: JobSpec) -> BoxFuture<'a, shard::Result<JobOutput>> {
        let host = &*self.reader;
        Box::pin(async move { RuleJobs { host, merger }.run(job).await })
    }

    fn keep_planning(self: Arc<Self>, runner: LeasedRunner) -> BoxFuture<'static, ()> {
        Box::pin(self.plan(runner))
    }

    fn has_planned(&self) -> bool {
        self.eraser.has_planned() || self.thinner.has_planned()
    }

    fn start_next(self: Arc<Self>, compactor: Arc<Compactor>, runner: LeasedRunner) -> Option<Running> {
        if let Some(erasure) = self.eraser.next_planned(&compactor) {
            return Some(Box::pin(async move {
                self.eraser.erase(&*self.reader, &compactor, &runner, erasure).await;
                false
            }));
        }
        let reservation = self.thinner.next_planned(&compactor)?;
        Some(Box::pin(async move {
            self.thinner.thin(&*self.reader, &compactor, &runner, reservation).await;
            false
        }))
    }
}
