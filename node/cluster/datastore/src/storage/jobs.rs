//! Connects [`shard::jobs`] to the cluster: the nodes that take jobs, and the leader's loop that keeps their slots
//! filled.
//!
//! An idle cluster sends no message for jobs.

use std::sync::Arc;
use std::time::Duration;

use consensus::ring::NodeState;
use futures::future::BoxFuture;
use model::NodeId;
use self_tracing::Span;
use shard::compaction::{Compactor, Merger, Outcome};
use shard::deletion::retention::deletion;
use shard::indexes::long_traces::LongTracePlanner;
use shard::indexes::rollups::RollupPlanner;
use shard::indexes::trace_index::{self, Indexer};
use shard::indexes::word_index::WordIndexer;
use shard::jobs::{
    JobFailure, JobOutput, JobRunner, JobSpec, LEASE, LeaseRequest, LeaseResponse, LeasedRunner, Scheduler, Slot,
    Worker, Workers,
};
use shard::recovery::repair::{self, Fallback};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::housekeeping::IsLeader;
use crate::membership::members::restarting_nodes;
use crate::membership::ring::RingClient;
use peer::PeerTransport;
use peer::call::Lease;
use process::sleep_unless_stopped;
use telemetry::notice::Notices;

const FAILURES_NOTICE: &str = "jobs";
const REVIEW_EVERY: Duration = Duration::from_secs(10);
/// Cloud providers return whole pages of text as their errors.
const NOTICE_CHARS: usize = 800;

/// A reserved job; resolves to whether its result may have made more jobs of its kind due.
pub(crate) type Running = BoxFuture<'static, bool>;

/// Thinning and erasure, which need queries and are therefore implemented above storage.
pub(crate) trait Rewrites: Send + Sync {
    /// A worker's part: runs a job of thinning or erasure.
    fn work<'a>(&'a self, merger: &'a Merger, job: JobSpec) -> BoxFuture<'a, shard::Result<JobOutput>>;

    /// The leader's part: lists the blocks to rewrite at its own interval. Never returns.
    fn keep_planning(self: Arc<Self>, runner: LeasedRunner) -> BoxFuture<'static, ()>;

    /// Whether listed blocks are left.
    fn has_planned(&self) -> bool;

    /// Reserves the next listed block.
    fn start_next(self: Arc<Self>, compactor: Arc<Compactor>, runner: LeasedRunner) -> Option<Running>;
}

/// This node's means to run every kind of job.
pub(super) struct LocalJobs {
    pub(super) compactor: Arc<Compactor>,
    pub(super) indexer: Indexer,
    pub(super) rewrites: Arc<dyn Rewrites>,
    /// `None` without a backup.
    pub(super) fallback: Option<Arc<Fallback>>,
}

impl JobRunner for LocalJobs {
    fn run(&self, job: JobSpec) -> BoxFuture<'_, shard::Result<JobOutput>> {
        let span = self.span_of(&job);
        Box::pin(async move { span.record(span.run(self.work(job)).await) })
    }
}

impl LocalJobs {
    /// Jobs that write an object are traced, unless their blocks have only the spans of self-tracing.
    fn span_of(&self, job: &JobSpec) -> Span {
        let (name, inputs) = match job {
            JobSpec::Merge { inputs } | JobSpec::Settle { inputs } => ("merge", &inputs[..]),
            JobSpec::Index { blocks, .. } => ("index traces", &blocks[..]),
            JobSpec::IndexWords { blocks, .. } => ("index words", &blocks[..]),
            JobSpec::Thin { block, .. } => ("thin", std::slice::from_ref(block)),
            JobSpec::Erase { block, .. } => ("erase", std::slice::from_ref(block)),
            JobSpec::RollUp { blocks, .. } => ("roll up", &blocks[..]),
            JobSpec::FindLongTraces { oldest, .. } => ("find long traces", std::slice::from_ref(oldest)),
            JobSpec::Probe { .. } | JobSpec::Delete { .. } | JobSpec::Repair { .. } => return Span::default(),
        };
        let catalog = self.indexer.catalog.view();
        let blocks = || inputs.iter().filter_map(|id| catalog.block(*id));
        if blocks().all(|block| block.spans == 0 || self_tracing::is_own(&block.min_trace.0, &block.max_trace.0)) {
            return Span::default();
        }
        let bytes: u64 = blocks().map(|block| block.bytes).sum();
        Span::root(name)
            .with("vivace.blocks", inputs.len())
            .with("vivace.bytes", bytes)
    }

    fn work(&self, job: JobSpec) -> BoxFuture<'_, shard::Result<JobOutput>> {
        let merger = self.compactor.merger();
        match job {
            JobSpec::Merge { .. } | JobSpec::Settle { .. } => merger.run(job),
            JobSpec::Index { tenant, old, blocks } => {
                Box::pin(async move { self.indexer.build(&tenant, old, &blocks).await })
            }
            JobSpec::IndexWords { tenant, old, blocks } => {
                Box::pin(async move { self.indexer.build_words(&tenant, old, &blocks).await })
            }
            JobSpec::RollUp {
                tenant,
                old,
                blocks,
                hours,
            } => Box::pin(async move { self.indexer.build_rollup(tenant, old, &blocks, hours).await }),
            JobSpec::FindLongTraces { tenant, hashes, .. } => Box::pin(self.indexer.find_long_traces(tenant, hashes)),
            JobSpec::Delete { objects } => {
                let Indexer { store, catalog, .. } = &self.indexer;
                Box::pin(async move { deletion::work(store, &catalog.view(), &objects).await })
            }
            JobSpec::Repair { objects } => Box::pin(async move {
                let Indexer { store, catalog, .. } = &self.indexer;
                let backup = self.fallback.as_ref().map(|fallback| fallback.backup());
                let backup = backup.unwrap_or_else(|| Err("this node has no backup in its settings".to_owned()));
                let backup = backup.map_err(|why| JobFailure::new(shard::Kind::Unavailable, why))?;
                repair::work(store, &backup.data(), &**catalog, &objects).await
            }),
            JobSpec::Thin { .. } | JobSpec::Erase { .. } | JobSpec::Probe { .. } => self.rewrites.work(merger, job),
        }
    }
}

/// The nodes that take jobs.
pub(super) struct ClusterWorkers {
    pub(super) ring: Arc<RingClient>,
    /// `None` on a standalone node.
    pub(super) peers: Option<PeerTransport>,
    pub(super) local: Arc<Worker>,
}

impl Workers for ClusterWorkers {
    fn available(&self) -> Vec<NodeId> {
        let mut nodes = Vec::new();
        if self.peers.is_some() {
            let view = self.ring.ring_view();
            let restarting = restarting_nodes(&view);
            let active = view.state.nodes.values().filter(|node| node.state == NodeState::Active);
            nodes.extend(active.map(|node| node.id).filter(|node| !restarting.contains(node)));
        }
        if nodes.is_empty() {
            nodes.push(self.ring.node());
        }
        nodes
    }

    fn send(&self, node: NodeId, request: LeaseRequest) -> BoxFuture<'_, Option<LeaseResponse>> {
        Box::pin(async move {
            if node == self.ring.node() {
                return Some(self.local.handle(request).await);
            }
            let lease = request.encode().into();
            let response = self.peers.as_ref()?.ask(node, Lease { lease }, LEASE).await.ok()?;
            LeaseResponse::decode(&response).ok()
        })
    }
}

/// The leader's part of one kind of job. Each kind has a loop of its own, and the loops take turns at free slots.
pub(super) trait Planner: Send + Sync + 'static {
    /// Lists the jobs that are due, in place of the last plan. A node that does not lead discards its plan.
    fn plan(&self, is_leader: bool) -> impl Future<Output = ()> + Send;

    /// Whether listed jobs are left.
    fn has_planned(&self) -> bool;

    /// Reserves the next listed job.
    fn start_next(&self, runner: LeasedRunner) -> Option<Running>;
}

/// The leader's loop for one kind of job.
#[derive(Clone)]
pub(super) struct Dispatcher {
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) is_leader: IsLeader,
    /// Whether jobs may start: this node leads and, for jobs that replace blocks, the store has a catalog checkpoint.
    pub(super) may_start: IsLeader,
    /// `compaction.interval`
    pub(super) interval: Duration,
}

impl Dispatcher {
    /// Plans once an interval, and at once when all jobs have ended and more may be due. A plan visits every
    /// block, so it is not made for each job. Jobs that are running when leadership is lost go on.
    pub(super) async fn run(self, planner: impl Planner, stop: CancellationToken) {
        let (mut reserving, mut running) = (JoinSet::new(), JoinSet::new());
        let rounds = async {
            loop {
                planner.plan((self.is_leader)()).await;
                let dispatching = self.dispatch(&planner, &mut reserving, &mut running);
                let _ = tokio::time::timeout(self.interval, dispatching).await;
            }
        };
        stop.run_until_cancelled(rounds).await;
        reserving.shutdown().await;
        running.shutdown().await;
    }

    /// Starts the planned jobs as slots become free. Returns when all have ended, if more may be due. The wait for a
    /// slot is a task, so that it keeps its turn from one plan to the next.
    async fn dispatch(&self, planner: &impl Planner, reserving: &mut JoinSet<Slot>, running: &mut JoinSet<bool>) {
        let has_planned = || planner.has_planned() && (self.may_start)();
        let mut may_be_due = false;
        while !may_be_due || !running.is_empty() || has_planned() {
            if reserving.is_empty() && has_planned() {
                let scheduler = Arc::clone(&self.scheduler);
                reserving.spawn(async move { scheduler.reserve().await });
            }
            tokio::select! {
                biased;
                Some(slot) = reserving.join_next() => {
                    let runner = self.scheduler.runner(slot.ok());
                    if has_planned() && let Some(job) = planner.start_next(runner) {
                        running.spawn(job);
                    }
                }
                Some(done) = running.join_next() => may_be_due |= done.unwrap_or(false),
                else => std::future::pending().await,
            }
        }
    }
}

/// Shows the jobs that have failed at `/status`.
pub(super) async fn report_failures(scheduler: Arc<Scheduler>, notices: Arc<Notices>, stop: CancellationToken) {
    while sleep_unless_stopped(REVIEW_EVERY, &stop).await {
        let notice = scheduler.review_failures();
        notices.set(
            FAILURES_NOTICE,
            notice.map(|text| text.chars().take(NOTICE_CHARS).collect()),
        );
    }
}

/// Thinning and erasure, which reserve their blocks at the compactor.
pub(super) struct RewritePlanner(pub(super) Arc<LocalJobs>);

impl Planner for RewritePlanner {
    /// See [`Rewrites::keep_planning`].
    async fn plan(&self, _: bool) {}

    fn has_planned(&self) -> bool {
        self.0.rewrites.has_planned()
    }

    fn start_next(&self, runner: LeasedRunner) -> Option<Running> {
        Arc::clone(&self.0.rewrites).start_next(Arc::clone(&self.0.compactor), runner)
    }
}

impl Planner for Arc<Compactor> {
    async fn plan(&self, is_leader: bool) {
        if !is_leader {
            return self.on_leadership_lost();
        }
        let compactor = Arc::clone(self);
        let planning = tokio::task::spawn_blocking(move || Compactor::plan(&compactor));
        planning.await.expect("planning does not panic");
    }

    fn has_planned(&self) -> bool {
        Compactor::has_planned(self)
    }

    fn start_next(&self, runner: LeasedRunner) -> Option<Running> {
        let compactor = Arc::clone(self);
        let reservation = compactor.next_planned()?;
        let (tenant, inputs) = (reservation.job().tenant.clone(), reservation.job().inputs.len());
        Some(Box::pin(async move {
            let outcome = compactor.merge(reservation, &runner).await;
            match &outcome {
                Ok(Outcome::Merged(block)) => tracing::info!(%tenant, inputs, %block, "merged blocks"),
                Ok(_) => tracing::info!(%tenant, inputs, "discarded a merge whose inputs had left the catalog"),
                Err(error) => {
                    tracing::warn!(%tenant, inputs, error = error as &dyn std::error::Error, "a merge failed")
                }
            }
            matches!(outcome, Ok(Outcome::Merged(_)))
        }))
    }
}

impl Planner for Indexer {
    async fn plan(&self, is_leader: bool) {
        if !is_leader {
            self.on_leadership_lost();
        } else if let Err(error) = Indexer::plan(self).await {
            indexing_failed(self, &error);
        }
    }

    fn has_planned(&self) -> bool {
        Indexer::has_planned(self)
    }

    fn start_next(&self, runner: LeasedRunner) -> Option<Running> {
        let indexer = self.clone();
        let reservation = indexer.next_planned()?;
        let tenant = reservation.tenant.clone();
        Some(Box::pin(async move {
            match indexer.index(reservation, &runner).await {
                Ok(trace_index::Outcome::Indexed { blocks, replaced }) => {
                    tracing::info!(%tenant, blocks, replaced, "indexed the traces of blocks");
                    return true;
                }
                Ok(_) => {}
                Err(error) => tracing::warn_span!("index", %tenant).in_scope(|| indexing_failed(&indexer, &error)),
            }
            false
        }))
    }
}

impl Planner for WordIndexer {
    async fn plan(&self, is_leader: bool) {
        if !is_leader {
            self.on_leadership_lost();
        } else if let Err(error) = WordIndexer::plan(self).await {
            indexing_failed(&self.indexer, &error);
        }
    }

    fn has_planned(&self) -> bool {
        WordIndexer::has_planned(self)
    }

    fn start_next(&self, runner: LeasedRunner) -> Option<Running> {
        let (words, reservation) = (self.clone(), self.next_planned()?);
        let tenant = reservation.tenant.clone();
        Some(Box::pin(async move {
            if let Err(error) = words.index(reservation, &runner).await {
                tracing::warn_span!("index", %tenant).in_scope(|| indexing_failed(&words.indexer, &error));
            }
            // A plan lists the whole backlog. Planning again at once would index flushes that are about to be merged.
            false
        }))
    }
}

impl Planner for RollupPlanner {
    async fn plan(&self, is_leader: bool) {
        if !is_leader {
            self.on_leadership_lost();
        } else if let Err(error) = RollupPlanner::plan(self, self.indexer.catalog.now().unix_nanos).await {
            indexing_failed(&self.indexer, &error);
        }
    }

    fn has_planned(&self) -> bool {
        RollupPlanner::has_planned(self)
    }

    fn start_next(&self, runner: LeasedRunner) -> Option<Running> {
        let (indexer, reservation) = (self.indexer.clone(), self.next_planned()?);
        Some(Box::pin(async move {
            if let Err(error) = reservation.run(&runner).await {
                tracing::warn_span!("rollup", tenant = %reservation.tenant())
                    .in_scope(|| indexing_failed(&indexer, &error));
            }
            false
        }))
    }
}

impl Planner for LongTracePlanner {
    async fn plan(&self, is_leader: bool) {
        if let Err(error) = self.discard_damaged().await {
            indexing_failed(&self.indexer, &error);
        }
        if !is_leader {
            return self.on_leadership_lost();
        }
        let planner = self.clone();
        let planning = tokio::task::spawn_blocking(move || LongTracePlanner::plan(&planner));
        planning.await.expect("planning does not panic");
    }

    fn has_planned(&self) -> bool {
        LongTracePlanner::has_planned(self)
    }

    fn start_next(&self, runner: LeasedRunner) -> Option<Running> {
        let (indexer, reservation) = (self.indexer.clone(), self.next_planned()?);
        Some(Box::pin(async move {
            if let Err(error) = reservation.run(&runner).await {
                let span = tracing::warn_span!("long traces", tenant = %reservation.tenant());
                span.in_scope(|| indexing_failed(&indexer, &error));
            }
            false
        }))
    }
}

fn indexing_failed(indexer: &Indexer, error: &shard::Error) {
    let failed = &indexer.metrics.runs_failed;
    failed.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    tracing::warn!(error = error as &dyn std::error::Error, "indexing failed");
}
