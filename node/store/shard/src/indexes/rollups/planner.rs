//! The leader's part: drops the rollups that are no longer valid, and plans and commits new ones.

use std::collections::VecDeque;
use std::sync::Arc;

use block::summary::rollup::Directory;
use catalog::{CatalogError, CatalogView, Command, ObjectId};
use counts::RollupLength;
use hashbrown::{HashMap, HashSet};
use model::{BlockId, TenantId};
use parking_lot::Mutex;

use super::Period;
use super::picker::{Candidate, plan};
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::{Error, Result};
use crate::indexes::trace_index::Indexer;
use crate::jobs::{JobFailure, JobOutput, JobRunner, JobSpec};

type Target = (TenantId, Period);

#[derive(Debug, Clone)]
pub struct RollupPlanner {
    pub indexer: Indexer,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// Of all rollups, so that each is read once.
    directories: HashMap<ObjectId, Arc<Directory>>,
    /// Blocks without readable counts.
    unfit: HashSet<BlockId>,
    planned: VecDeque<(Target, JobSpec)>,
    busy: HashSet<Target>,
}

/// An exclusive reservation of a period of a tenant within this node. Released on drop.
#[derive(Debug)]
pub struct RollupReservation {
    target: Target,
    job: JobSpec,
    planner: RollupPlanner,
}

impl Drop for RollupReservation {
    fn drop(&mut self) {
        self.planner.state.lock().busy.remove(&self.target);
    }
}

impl RollupReservation {
    pub fn tenant(&self) -> &TenantId {
        &self.target.0
    }

    /// Has `runner` build the rollup, and commits it.
    ///
    /// Errors, cancel: nothing has changed; an orphan object may be left.
    pub async fn run(&self, runner: &dyn JobRunner) -> Result<()> {
        match runner.run(self.job.clone()).await? {
            JobOutput::Change { command, damaged } => {
                self.planner.state.lock().unfit.extend(damaged);
                commit(&*self.planner.indexer.catalog, *command).await
            }
            JobOutput::Obsolete => Ok(()),
            JobOutput::Held(_) | JobOutput::Thinned { .. } | JobOutput::Repaired(_) => Err(JobFailure::unexpected()),
        }
    }
}

impl RollupPlanner {
    pub fn new(indexer: Indexer) -> Self {
        let state = Arc::default();
        Self { indexer, state }
    }

    /// Lists the jobs that are due, round-robin over tenants, in place of the last plan. Visits every block.
    ///
    /// Errors: a directory cannot be read or a rollup not dropped; the other tenants are planned.
    pub async fn plan(&self, now_unix_nanos: u64) -> Result<()> {
        // The reservations are read before the view, so that a rollup that is committed in between is not planned again.
        let busy = self.state.lock().busy.clone();
        let view = self.indexer.catalog.view();
        let (mut planned, mut outcome) = (Vec::new(), Ok(()));
        for (tenant, _) in view.tenants() {
            match self.plan_tenant(&view, tenant, now_unix_nanos).await {
                Ok(jobs) => planned.extend(
                    jobs.into_iter()
                        .filter(|(target, _)| !busy.contains(target))
                        .enumerate(),
                ),
                Err(error) => outcome = Err(error),
            }
            tokio::task::consume_budget().await;
        }
        planned.sort_by_key(|(turn, _)| *turn);
        let mut state = self.state.lock();
        state.unfit.retain(|id| view.block(*id).is_some());
        state
            .directories
            .retain(|id, _| view.knows_object(*id) && !view.is_pending(*id));
        state.planned = planned.into_iter().map(|(_, job)| job).collect();
        outcome
    }

    async fn plan_tenant(
        &self,
        view: &CatalogView,
        tenant: &TenantId,
        now_unix_nanos: u64,
    ) -> Result<Vec<(Target, JobSpec)>> {
        let Indexer { blocks, catalog, .. } = &self.indexer;
        let (mut valid, mut stale, mut listed) = (HashMap::new(), Vec::new(), HashSet::new());
        for rollup in Vec::from_iter(view.rollups_of(tenant)) {
            let (id, period) = (rollup.object.id, Period::of_rollup(rollup));
            let known = self.state.lock().directories.get(&id).cloned();
            let directory = match known {
                Some(known) => known,
                None => match blocks.rollup_directory(tenant, &rollup.object).await {
                    Err(_) if blocks.damaged_rollups.is_damaged(rollup) => Arc::default(),
                    read => read?,
                },
            };
            let is_live = directory.blocks.iter().all(|block| view.block(block.id).is_some());
            // Two leaders may each have committed one for a period.
            if is_live && !blocks.damaged_rollups.is_damaged(rollup) && valid.try_insert(period, id).is_ok() {
                listed.extend(directory.blocks.iter().map(|block| (block.id, period)));
            } else {
                stale.push(id);
            }
            self.state.lock().directories.insert(id, directory);
            tokio::task::consume_budget().await;
        }
        discard(&**catalog, tenant, stale).await?;
        let state = self.state.lock();
        let records = Vec::from_iter(
            view.blocks_of(tenant)
                .filter(|record| !state.unfit.contains(&record.id)),
        );
        drop(state);
        let candidates = Vec::from_iter(records.iter().map(|record| {
            let [hour, day] = [RollupLength::Hour, RollupLength::Day].map(|rolled| Period::of_block(record, rolled));
            let [is_in_hour, is_in_day] = [hour, day].map(|period| listed.contains(&(record.id, period)));
            Candidate {
                hour,
                day,
                created_unix_nanos: record.created_unix_nanos,
                is_in_hour,
                is_in_day,
            }
        }));
        let jobs = plan(&candidates, now_unix_nanos)
            .into_iter()
            .map(|(period, positions)| {
                let job = JobSpec::RollUp {
                    tenant: tenant.clone(),
                    old: Vec::from_iter(valid.get(&period).copied()),
                    blocks: positions.into_iter().map(|at| records[at].id).collect(),
                    hours: period.hours,
                };
                ((tenant.clone(), period), job)
            });
        Ok(jobs.collect())
    }

    /// Discards the plan when this node loses the ring's leadership.
    pub fn on_leadership_lost(&self) {
        let mut state = self.state.lock();
        (state.planned, state.directories) = Default::default();
    }

    /// Whether the last plan has jobs left.
    pub fn has_planned(&self) -> bool {
        !self.state.lock().planned.is_empty()
    }

    /// Reserves the next job of the last plan.
    pub fn next_planned(&self) -> Option<RollupReservation> {
        let mut state = self.state.lock();
        let (target, job) = state.planned.pop_front()?;
        state.busy.insert(target.clone());
        let planner = self.clone();
        Some(RollupReservation { target, job, planner })
    }
}

/// Takes indexes of any kind out of the catalog. Does nothing if one of them has gone already.
pub async fn discard(catalog: &dyn CatalogClient, tenant: &TenantId, old: Vec<ObjectId>) -> Result<()> {
    let tenant = tenant.clone();
    commit(catalog, Command::PutTraceIndex { tenant, old, new: None }).await
}

/// Commits a change of indexes, unless another one has won.
pub(crate) async fn commit(catalog: &dyn CatalogClient, command: Command) -> Result<()> {
    match &command {
        Command::PutTraceIndex { old, new: None, .. } if old.is_empty() => return Ok(()),
        Command::PutTraceIndex { .. } => {}
        _ => return Err(JobFailure::unexpected()),
    }
    match catalog.change(command).await {
        Err(Error::Refused(CatalogError::NoSuchIndex { .. } | CatalogError::NothingToIndex { .. })) => Ok(()),
        changed => changed.map(drop),
    }
}
