//! The leader's part: decides when a hash partition is searched for long traces, and commits the list.

use std::collections::VecDeque;
use std::sync::Arc;

use catalog::CatalogView;
use hashbrown::HashSet;
use model::TenantId;
use parking_lot::Mutex;

use super::progress::{Watermarks, is_unjoined, may_have_long_traces};
use crate::compaction::hash_partition::HashPartition;
use crate::error::Result;
use crate::indexes::rollups::{commit, discard};
use crate::indexes::trace_index::{Indexer, depth_of};
use crate::jobs::{JobFailure, JobOutput, JobRunner, JobSpec};

/// A search reads the index entries of all traces of its partition, so the next one waits this long for each: a minute for a million.
const WAIT_NANOS_PER_TRACE: u64 = 60_000;
const WAIT_NANOS_MAX: u64 = 4 * 3_600 * 1_000_000_000;
/// Searches of one plan that have waited less than [`WAIT_NANOS_MAX`], so that many small tenants cost few requests.
const EARLY_JOBS_MAX: usize = 8;

type Target = (TenantId, (u64, u64));

#[derive(Debug, Clone)]
pub struct LongTracePlanner {
    pub indexer: Indexer,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    planned: VecDeque<(Target, JobSpec)>,
    busy: HashSet<Target>,
}

/// An exclusive reservation of a partition of a tenant within this node. Released on drop.
#[derive(Debug)]
pub struct LongTraceReservation {
    target: Target,
    job: JobSpec,
    planner: LongTracePlanner,
}

impl Drop for LongTraceReservation {
    fn drop(&mut self) {
        self.planner.state.lock().busy.remove(&self.target);
    }
}

impl LongTraceReservation {
    pub fn tenant(&self) -> &TenantId {
        &self.target.0
    }

    /// Has `runner` search the partition, and commits its list.
    ///
    /// Errors, cancel: nothing has changed; an orphan object may be left.
    pub async fn run(&self, runner: &dyn JobRunner) -> Result<()> {
        match runner.run(self.job.clone()).await? {
            JobOutput::Change { command, .. } => commit(&*self.planner.indexer.catalog, *command).await,
            JobOutput::Obsolete => Ok(()),
            JobOutput::Held(_) | JobOutput::Thinned { .. } | JobOutput::Repaired(_) => Err(JobFailure::unexpected()),
        }
    }
}

impl LongTracePlanner {
    pub fn new(indexer: Indexer) -> Self {
        let state = Arc::default();
        Self { indexer, state }
    }

    /// Drops all lists of each tenant of which this node has found one damaged, so that its search begins again.
    pub async fn discard_damaged(&self) -> Result<()> {
        let Indexer { blocks, catalog, .. } = &self.indexer;
        let damaged = std::mem::take(&mut *blocks.damaged_long_traces.lock());
        let view = catalog.view();
        for (tenant, _) in view.tenants().take_while(|_| !damaged.is_empty()) {
            let lists = Vec::from_iter(view.long_traces_of(tenant).map(|list| list.object.id));
            if lists.iter().any(|list| damaged.contains(list)) {
                discard(&**catalog, tenant, lists).await?;
            }
        }
        Ok(())
    }

    /// Lists the jobs that are due, the longest waiting first, in place of the last plan. Visits every block for each partition.
    pub fn plan(&self) {
        // The reservations are read before the view, so that a list that is committed in between is not planned again.
        let busy = self.state.lock().busy.clone();
        let (view, now) = (self.indexer.catalog.view(), self.indexer.catalog.now().unix_nanos);
        let mut due = Vec::from_iter(
            view.tenants()
                .flat_map(|(tenant, _)| due_partitions(&view, tenant, now)),
        );
        due.retain(|(_, target, _)| !busy.contains(target));
        due.sort_by_key(|(waited, ..)| std::cmp::Reverse(*waited));
        due.truncate(due.partition_point(|(waited, ..)| *waited >= WAIT_NANOS_MAX) + EARLY_JOBS_MAX);
        self.state.lock().planned = due.into_iter().map(|(_, target, job)| (target, job)).collect();
    }

    /// Discards the plan when this node loses the ring's leadership.
    pub fn on_leadership_lost(&self) {
        self.state.lock().planned.clear();
    }

    /// Whether the last plan has jobs left.
    pub fn has_planned(&self) -> bool {
        !self.state.lock().planned.is_empty()
    }

    /// Reserves the next job of the last plan.
    pub fn next_planned(&self) -> Option<LongTraceReservation> {
        let mut state = self.state.lock();
        let (target, job) = state.planned.pop_front()?;
        state.busy.insert(target.clone());
        let planner = self.clone();
        Some(LongTraceReservation { target, job, planner })
    }
}

/// The partitions of a tenant that are due, each with the nanoseconds that it has waited.
fn due_partitions(view: &CatalogView, tenant: &TenantId, now: u64) -> Vec<(u64, Target, JobSpec)> {
    if !may_have_long_traces(view, tenant) {
        return Vec::new();
    }
    let watermarks = Watermarks::of(view, tenant, now);
    let if_due = |hashes: (u64, u64)| {
        let watermark = watermarks.at(hashes);
        let blocks = || {
            view.blocks_of(tenant)
                .filter(|record| record.may_hold_hashes(Some(hashes)))
        };
        let unjoined = blocks().filter(|record| is_unjoined(record, watermark, now));
        let oldest = unjoined.min_by_key(|record| record.arrived_unix_nanos())?;
        let traces: u64 = blocks().map(|record| record.traces).sum();
        let wait = traces.saturating_mul(WAIT_NANOS_PER_TRACE).min(WAIT_NANOS_MAX);
        let is_due = watermark < now && now - watermark >= wait;
        let job = JobSpec::FindLongTraces {
            tenant: tenant.clone(),
            hashes,
            oldest: oldest.id,
        };
        is_due.then(|| (now - oldest.arrived_unix_nanos(), (tenant.clone(), hashes), job))
    };
    HashPartition::ranges(depth_of(view, tenant))
        .filter_map(if_due)
        .collect()
}
