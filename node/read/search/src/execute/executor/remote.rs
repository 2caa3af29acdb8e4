//! Distributed query execution: assigns row groups to other nodes, with work stealing.
//!
//! A query begins on local threads, and most queries end there. A longer one is distributed: each block is scanned on
//! its home node, in batches of row groups, newest first, while local threads continue with their own jobs. Idle local
//! threads steal jobs assigned to other nodes, and failed remote jobs run locally. Other nodes therefore affect only
//! latency, never the result. The clustered blocks of a [selective](super::selectivity) scan stay local.
//!
//! A block of which another node has a copy is the exception: it goes to that node at once, and no local thread steals it.
//! In a cluster with scanners, a large scan goes to them instead ([`super::pooled`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use hashbrown::HashMap;
use model::{BlockId, NodeId};
use query::codec::decode;
use query::reason::{Code, Reason};

use super::Shared;
use super::selectivity::is_clustered;
use crate::distributed::remote_plan::{HiddenTraceList, RemotePlan};
use crate::distributed::remote_scan::{RemoteScanResponse, RemoteScanners};
use crate::distributed::scan_request::{RowGroups, ScanQuery, ScanRequest};
use crate::distributed::scanner_pool::PoolUse;
use crate::plan::job::Job;
use crate::stats::ScanStats;

/// With fewer remote jobs than this, a query finishes locally before other nodes could help.
const JOBS_MIN: usize = 4;
/// Maximum number of row groups per remote scan: small, so that results arrive steadily and a failure wastes little
/// work.
const GROUPS_MAX: usize = 16;
/// Concurrent remote scans per query and node: one runs while the next is in transit.
const CONCURRENT_SCANS: usize = 2;

/// The kind of process that has answered a scan.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    Node,
    Scanner,
}

pub(super) enum RemoteOutcome {
    /// An encoded [`RemoteScanResponse`].
    Responded(Bytes),
    /// Enough newer matches were found, or the query ended.
    Abandoned,
    /// The jobs must run elsewhere.
    Failed,
}

/// The positions of unassigned jobs.
#[derive(Debug, Default)]
pub struct PendingJobs {
    local: BTreeSet<usize>,
    /// Jobs assigned to other nodes, by node.
    pub remote: BTreeMap<NodeId, BTreeSet<usize>>,
    /// Likewise, for blocks of which that node has a copy.
    pub at_copies: BTreeMap<NodeId, BTreeSet<usize>>,
    /// Jobs that only scanners take.
    pub(super) reserved: BTreeSet<usize>,
}

impl PendingJobs {
    pub fn new(count: usize) -> Self {
        Self {
            local: (0..count).collect(),
            ..Self::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.first().is_none()
    }

    /// The newest pending job.
    pub fn first(&self) -> Option<usize> {
        self.queues().filter_map(BTreeSet::first).min().copied()
    }

    fn queues(&self) -> impl Iterator<Item = &BTreeSet<usize>> {
        let assigned = self.remote.values().chain(self.at_copies.values());
        [&self.reserved, &self.local].into_iter().chain(assigned)
    }

    fn queues_of_nodes(&mut self) -> impl Iterator<Item = &mut BTreeSet<usize>> {
        let assigned = self.remote.values_mut().chain(self.at_copies.values_mut());
        std::iter::once(&mut self.local).chain(assigned)
    }

    /// All pending jobs, in no order.
    pub(super) fn all(&self) -> impl Iterator<Item = usize> {
        self.queues().flatten().copied()
    }

    /// Takes one job, wherever it waits; false if it is not pending.
    pub(super) fn remove(&mut self, at: usize) -> bool {
        self.reserved.remove(&at) || self.queues_of_nodes().any(|queue| queue.remove(&at))
    }

    /// Takes the `wanted` jobs from all nodes, and keeps them for scanners.
    pub(super) fn reserve(&mut self, wanted: impl Fn(usize) -> bool) {
        let mut taken = Vec::new();
        for queue in self.queues_of_nodes() {
            taken.extend(queue.extract_if(.., |at| wanted(*at)));
        }
        self.reserved.extend(taken);
    }

    pub fn has_job_for_thread(&self) -> bool {
        !self.local.is_empty() || self.remote.values().any(|pending| !pending.is_empty())
    }

    /// The next job for a local thread: local jobs first, then one stolen from another node.
    pub fn take(&mut self) -> Option<usize> {
        let own = self.local.pop_first();
        own.or_else(|| {
            let newest = self
                .remote
                .values_mut()
                .min_by_key(|pending| pending.first().copied().unwrap_or(usize::MAX));
            newest?.pop_first()
        })
    }

    /// The node's newest job, and further ones that `fit` it.
    pub fn take_for(&mut self, node: NodeId, fit: impl Fn(usize, usize) -> bool) -> Vec<usize> {
        let (pending, batches) = match (self.at_copies.get_mut(&node), self.remote.get_mut(&node)) {
            (Some(pending), _) if !pending.is_empty() => (pending, 1),
            // Batches shrink, so that jobs remain for the first worker that becomes idle.
            (_, Some(pending)) => (pending, 2 * CONCURRENT_SCANS),
            _ => return Vec::new(),
        };
        let count = pending.len().div_ceil(batches).min(GROUPS_MAX);
        let first = pending.first().copied().unwrap_or_default();
        pending.extract_if(.., |at| fit(first, *at)).take(count).collect()
    }
}

/// Only this node can confirm the parts of traces outside the window, and only it has the spooled blocks.
pub(super) fn stays_local(job: &Job, is_selective: bool) -> bool {
    job.home().is_none() || job.outside().is_some() || (is_selective && is_clustered(job))
}

impl Shared {
    /// Sends jobs to other nodes or to scanners. Resolves when no remote scan is outstanding.
    pub(super) async fn distribute(self: &Arc<Self>) {
        let may_travel = || self.operator.remote_plan().is_some();
        let Some(scanners) = self.context.scanners.as_deref().filter(|_| may_travel()) else {
            return;
        };
        if let Some(pool) = self.context.pool().filter(|pool| pool.is_large(0)) {
            return self.use_pool(scanners, pool, false).await;
        }
        let holders = match self.may_use_nodes() {
            true => self.assign_to_holders(scanners),
            false if self.context.pool().is_none() => return,
            false => Vec::new(),
        };
        futures::join!(self.send_to(scanners, holders), self.share(scanners));
    }

    fn may_use_nodes(&self) -> bool {
        self.stages.current().split.is_listed()
    }

    /// Returns the nodes that received any job.
    fn assign_to_holders(&self, scanners: &dyn RemoteScanners) -> Vec<NodeId> {
        let (mut holders, mut state) = (HashMap::new(), self.state.lock());
        for (at, job) in self.jobs.iter().enumerate().filter(|(_, job)| job.outside().is_none()) {
            let holder = |block| *holders.entry(block).or_insert_with(|| scanners.holder_of(block));
            if let Some(node) = job.home().and_then(holder)
                && state.pending.local.remove(&at)
            {
                state.pending.at_copies.entry(node).or_default().insert(at);
            }
        }
        state.pending.at_copies.keys().copied().collect()
    }

    async fn send_to(self: &Arc<Self>, scanners: &dyn RemoteScanners, nodes: Vec<NodeId>) {
        let senders = nodes.iter().flat_map(|node| [*node; CONCURRENT_SCANS]);
        futures::future::join_all(senders.map(|node| self.send_scans(scanners, node))).await;
    }

    /// Sends the other jobs to scanners or to their home nodes, once the query has run long enough.
    async fn share(self: &Arc<Self>, scanners: &dyn RemoteScanners) {
        let (read_before, pool) = (self.state.lock().stats.row_groups as usize, self.context.pool());
        let mut share_delay = scanners.share_delay();
        while !pool.is_some_and(PoolUse::has_run_long) {
            let job_events = self.job_events.notified();
            // Scanners also take the jobs that wait for a node with a copy.
            if !(self.has_job_for_thread() || (pool.is_some() && self.has_pending_jobs())) {
                return;
            }
            tokio::select! {
                () = &mut share_delay => break,
                () = job_events => {}
            }
        }
        let is_selective = self.is_selective(read_before).await;
        match pool.filter(|pool| pool.is_large(self.pending_spans(is_selective))) {
            Some(pool) => self.use_pool(scanners, pool, is_selective).await,
            None => self.use_nodes(scanners, is_selective).await,
        }
    }

    /// The stored spans of the pending jobs that another process could scan.
    fn pending_spans(&self, is_selective: bool) -> u64 {
        let state = self.state.lock();
        let jobs = state.pending.all().map(|at| &self.jobs[at]);
        jobs.filter(|job| !stays_local(job, is_selective))
            .map(Job::stored_spans)
            .sum()
    }

    /// Shares the local jobs with their home nodes. Resolves when no scan is outstanding there.
    pub(super) async fn use_nodes(self: &Arc<Self>, scanners: &dyn RemoteScanners, is_selective: bool) {
        if self.may_use_nodes() {
            let nodes = self.assign_to_home_nodes(scanners, |job| stays_local(job, is_selective));
            self.send_to(scanners, nodes).await;
        }
    }

    /// Assigns the pending jobs to their home nodes. Returns the nodes that received any.
    fn assign_to_home_nodes(&self, scanners: &dyn RemoteScanners, stays_local: impl Fn(&Job) -> bool) -> Vec<NodeId> {
        let pending: Vec<usize> = self.state.lock().pending.local.iter().copied().collect();
        let mut homes: HashMap<BlockId, Option<NodeId>> = HashMap::new();
        let mut assignments: Vec<(usize, NodeId)> = Vec::new();
        for at in pending.into_iter().filter(|at| !stays_local(&self.jobs[*at])) {
            let Some(block) = self.jobs[at].home() else { continue };
            let home = *homes.entry(block).or_insert_with(|| scanners.home_of(block));
            assignments.extend(home.map(|node| (at, node)));
        }
        if assignments.len() < JOBS_MIN {
            return Vec::new();
        }
        let mut state = self.state.lock();
        for (at, node) in assignments {
            // A local thread may have taken the job meanwhile.
            if state.pending.local.remove(&at) {
                state.pending.remote.entry(node).or_default().insert(at);
            }
        }
        state.pending.remote.keys().copied().collect()
    }

    /// Sends remote scans to a node one after another, until none is left or one fails.
    async fn send_scans(self: &Arc<Self>, scanners: &dyn RemoteScanners, node: NodeId) {
        while let Some(taken) = self.take_remote_scan(node) {
            let outcome = self.run_remote_scan(scanners, node, &taken).await;
            let continues = match outcome {
                RemoteOutcome::Responded(answer) => {
                    let returned = self.merge(answer, taken.clone(), Origin::Node).await;
                    self.requeue(returned.as_ref().unwrap_or(&taken));
                    returned.is_some()
                }
                RemoteOutcome::Abandoned => taken.iter().all(|at| self.end_job(*at, Ok(ScanStats::default()))),
                RemoteOutcome::Failed => {
                    self.requeue(&taken);
                    false
                }
            };
            if !continues {
                break;
            }
        }
        // The node's remaining jobs run locally.
        let rest = {
            let pending = &mut self.state.lock().pending;
            [pending.remote.remove(&node), pending.at_copies.remove(&node)]
        };
        self.requeue(&Vec::from_iter(rest.into_iter().flatten().flatten()));
    }

    /// The node's next jobs that are still needed.
    fn take_remote_scan(&self, node: NodeId) -> Option<Vec<usize>> {
        loop {
            let taken = {
                let mut state = self.state.lock();
                let taken = match state.failure {
                    Some(_) => Vec::new(),
                    None => state.pending.take_for(node, |one, other| {
                        !self.operator.records_blocks() || self.jobs[one].home() == self.jobs[other].home()
                    }),
                };
                state.in_flight.extend(taken.iter().copied());
                taken
            };
            if taken.is_empty() {
                return None;
            }
            let wanted = self.end_skipped(taken);
            if !wanted.is_empty() {
                return Some(wanted);
            }
        }
    }

    /// Ends those of the jobs just taken that can no longer change the result, and returns the others.
    pub(super) fn end_skipped(&self, taken: Vec<usize>) -> Vec<usize> {
        // If these were the last pending jobs, the other senders switch to the shorter timeout.
        self.job_events.notify_waiters();
        let (skipped, wanted): (Vec<_>, Vec<_>) = taken.into_iter().partition(|at| self.can_skip(*at));
        for at in skipped {
            self.end_job(at, Ok(ScanStats::default()));
        }
        wanted
    }

    pub(super) fn can_skip(&self, at: usize) -> bool {
        self.operator.can_skip(&self.jobs[at])
    }

    /// Whether the query no longer needs the result of these jobs.
    pub(super) fn may_abandon(&self, taken: &[usize]) -> bool {
        let has_failed = self.state.lock().failure.is_some();
        has_failed || taken.iter().all(|at| self.can_skip(*at))
    }

    /// The row group numbers of these jobs, by block.
    pub(super) fn groups_of(&self, taken: &[usize]) -> BTreeMap<BlockId, Vec<usize>> {
        let mut groups: BTreeMap<BlockId, Vec<usize>> = BTreeMap::new();
        for at in taken {
            if let Job::RowGroup {
                group, id: Some(id), ..
            } = self.jobs[*at]
            {
                groups.entry(id).or_default().push(group);
            }
        }
        groups
    }

    /// The query for another process, with the bytes and spans that it has not spent.
    pub(super) fn scan_query(&self, plan: RemotePlan, hidden: HiddenTraceList) -> ScanQuery {
        ScanQuery {
            tenant: self.snapshot.tenant.clone(),
            plan,
            view: self.context.view.clone(),
            limits: self.context.budget.limits_left(),
            hidden,
        }
    }

    async fn run_remote_scan(&self, scanners: &dyn RemoteScanners, node: NodeId, taken: &[usize]) -> RemoteOutcome {
        let groups = self.groups_of(taken);
        let blocks: Vec<BlockId> = groups.keys().copied().collect();
        let split = self.stages.current().split.listed_for(&blocks);
        let Some(((plan, floor), split)) = self.operator.remote_plan().zip(split) else {
            return RemoteOutcome::Failed;
        };
        let hidden = HiddenTraceList::of(&self.snapshot.hidden, &self.snapshot.hidden_by, |trace| {
            let may_hold = |job: &Job| matches!(job, Job::RowGroup { block, .. } if block.may_contain_trace(trace));
            taken.iter().filter_map(|at| self.jobs.get(*at)).any(may_hold)
        });
        let groups = groups.into_iter().collect();
        let request = ScanRequest::RowGroups(self.scan_query(plan, hidden), RowGroups { groups, split, floor });
        let mut sending = scanners.send(node, request.encode());
        // While local work remains, this scan does not delay the query.
        let mut timeout = futures::future::pending().boxed();
        let mut is_straggling = false;
        loop {
            let job_events = self.job_events.notified();
            if self.may_abandon(taken) {
                return RemoteOutcome::Abandoned;
            }
            if !is_straggling && !self.has_pending_jobs() {
                is_straggling = true;
                timeout = scanners.straggler_timeout(node);
            }
            tokio::select! {
                () = &mut timeout => return RemoteOutcome::Failed,
                answer = &mut sending => return answer.map_or(RemoteOutcome::Failed, RemoteOutcome::Responded),
                () = job_events => {}
            }
        }
    }

    /// Merges a response, and returns the jobs that it lacks. `None`: nothing was merged, and all jobs are still to be done.
    pub(super) async fn merge(
        self: &Arc<Self>,
        answer: Bytes,
        taken: Vec<usize>,
        origin: Origin,
    ) -> Option<Vec<usize>> {
        let shared = Arc::clone(self);
        // Merging thousands of series under a contended lock and notifying the observer is too slow for the async runtime,
        // which also serves peers.
        let merging = self
            .context
            .scheduler
            .spawn(move || shared.merge_response(&answer, &taken, origin));
        merging.await.expect("merging a remote response does not panic")
    }

    fn merge_response(&self, answer: &[u8], taken: &[usize], origin: Origin) -> Option<Vec<usize>> {
        // Data that the remote node could not read may be readable locally. The whole response is discarded, so that
        // nothing is counted twice.
        let is_unpriced = |reason: &Reason| reason.code == Code::Unpriced;
        let is_whole = |response: &RemoteScanResponse| response.stats.missing.iter().all(is_unpriced);
        let response = decode(answer).ok().filter(is_whole)?;
        let is_unknown = |at: &usize| {
            let home = self.jobs[*at].home();
            home.is_some_and(|block| response.unknown_blocks.contains(&block))
        };
        let (returned, done): (Vec<usize>, Vec<usize>) = taken.iter().copied().partition(is_unknown);
        let block = done.first().and_then(|at| self.jobs[*at].home());
        let block = block.filter(|_| self.operator.records_blocks());
        let (budget, stats) = (&self.context.budget, response.stats);
        budget.count_cpu(response.cpu_nanos);
        // A node is charged each span once. Scanners bring no limits of their own, so their further filters count too.
        let filtered_again = match origin {
            Origin::Node => 0,
            Origin::Scanner => response.spans_spent.saturating_sub(stats.inspected.spans),
        };
        let merged = stats
            .charge(budget)
            .and_then(|()| budget.spend_spans(usize::try_from(filtered_again).unwrap_or(usize::MAX)))
            .and_then(|()| self.join_later(&self.jobs[taken[0]], response.split))
            .and_then(|()| self.operator.merge_encoded(&response.found, block, budget));
        if merged.map_err(|error| self.fail(error)) != Ok(true) {
            return None;
        }
        // `end_job` counts the jobs, so the remote node's job counts are dropped.
        let mut cost = Some(ScanStats {
            jobs: 0,
            jobs_done: 0,
            ..stats
        });
        for at in done {
            self.end_job(at, Ok(cost.take().unwrap_or_default()));
        }
        if self.operator.wants_progress()
            && let Err(error) = self.operator.report_progress(self.progress())
        {
            self.fail(error);
        }
        Some(returned)
    }

    /// Returns jobs to the local queue, and starts threads in case all have exited.
    pub(super) fn requeue(self: &Arc<Self>, jobs: &[usize]) {
        if jobs.is_empty() {
            return;
        }
        {
            let mut state = self.state.lock();
            for at in jobs {
                state.in_flight.remove(at);
                state.pending.local.insert(*at);
            }
        }
        for _ in 0..self.context.scheduler.at_once().min(jobs.len()) {
            self.start_thread();
        }
    }
}
