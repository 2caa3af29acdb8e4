//! Keeps word indexes ([`block::word_index`]) over all blocks of a tenant. They take the path of trace-id indexes through jobs
//! and the catalog, but have no partitions, because a word may be in any trace.
//!
//! ```text
//! leader   directories ─► picker ─┐                                                  ┌► PutTraceIndex{old, new}
//! worker                          └► words of new blocks, pages of old indexes ─► upload
//! ```
//! Invariants:
//! - An index has all words of each block that it lists. A block that none lists is scanned ([`Pruning`]).
//! - A new index has no word of a block that had left the catalog when the index was named.
//! - The words of such blocks leave older indexes within a day. Erasure does not wait for that ([`rewrite`]).

mod builder;
mod deferral;
mod picker;
mod pruning;

use std::collections::VecDeque;
use std::sync::Arc;

use block::word_index::CoveredBlock;
use catalog::{CatalogError, CatalogView, Command, ObjectId};
use hashbrown::{HashMap, HashSet};
use model::{BlockId, TenantId};
use parking_lot::Mutex;

pub use self::deferral::without_deferred;
pub use self::picker::{ExistingWordIndex, WordIndexJob, plan};
pub use self::pruning::Pruning;
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::{Error, Result};
use crate::housekeeping::count;
use crate::indexes::trace_index::Indexer;
use crate::jobs::{JobFailure, JobOutput, JobRunner, JobSpec};

/// The leader's part: plans and commits word indexes.
#[derive(Debug, Clone)]
pub struct WordIndexer {
    pub indexer: Indexer,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// The blocks of each index, so that a directory is read once.
    covered: HashMap<ObjectId, Arc<[CoveredBlock]>>,
    /// Blocks that could not be read.
    damaged: HashSet<BlockId>,
    planned: VecDeque<(TenantId, WordIndexJob)>,
    /// The blocks and indexes of running jobs.
    busy: HashSet<BlockId>,
}

/// An exclusive reservation of a job's inputs within this node. Released on drop.
#[derive(Debug)]
pub struct WordReservation {
    pub tenant: TenantId,
    planned: WordIndexJob,
    state: Arc<Mutex<State>>,
}

impl Drop for WordReservation {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        self.planned.inputs().for_each(|id| _ = state.busy.remove(&id));
    }
}

impl WordIndexer {
    pub fn new(indexer: Indexer) -> Self {
        let state = Arc::default();
        Self { indexer, state }
    }

    /// Lists the jobs that are due, round-robin over tenants, in place of the last plan. Visits every block.
    ///
    /// Errors: the directory of an index cannot be read; the other tenants are planned.
    pub async fn plan(&self) -> Result<()> {
        // The reservations are read before the view, so that an index that is committed in between is not planned again.
        let busy = self.state.lock().busy.clone();
        let view = self.indexer.catalog.view();
        let (mut planned, mut outcome) = (Vec::new(), Ok(()));
        for (tenant, _) in view.tenants() {
            match self.plan_tenant(&view, tenant, &busy).await {
                Ok(jobs) => planned.extend(jobs.into_iter().map(|job| (tenant.clone(), job)).enumerate()),
                Err(error) => outcome = Err(error),
            }
            tokio::task::consume_budget().await;
        }
        planned.sort_by_key(|(turn, _)| *turn);
        let mut state = self.state.lock();
        state.damaged.retain(|id| view.block(*id).is_some());
        state
            .covered
            .retain(|id, _| view.knows_object(*id) && !view.is_pending(*id));
        state.planned = planned.into_iter().map(|(_, job)| job).collect();
        outcome
    }

    async fn plan_tenant(
        &self,
        view: &CatalogView,
        tenant: &TenantId,
        busy: &HashSet<BlockId>,
    ) -> Result<Vec<WordIndexJob>> {
        let Indexer { blocks, catalog, .. } = &self.indexer;
        let (mut existing, mut taken) = (Vec::new(), self.state.lock().damaged.clone());
        for object in Vec::from_iter(view.word_indexes_of(tenant).map(|record| &record.object)) {
            let known = self.state.lock().covered.get(&object.id).cloned();
            let covered = match known {
                // A damaged index covers nothing, so it is dropped and its blocks are indexed again.
                _ if blocks.damaged_word_indexes.lock().contains(&object.id) => Arc::default(),
                Some(known) => known,
                None => match blocks.open_word_index(tenant, object).await {
                    Err(error) if blocks.note_word_index_error(object.id, &error) => Arc::default(),
                    opened => opened?.complete_blocks(),
                },
            };
            taken.extend(covered.iter().map(|block| block.id));
            if !busy.contains(&object.id.0) {
                existing.push(ExistingWordIndex::new(object.id, object.bytes, &covered, |id| {
                    view.block(id).is_some()
                }));
            }
            self.state.lock().covered.insert(object.id, covered);
            tokio::task::consume_budget().await;
        }
        let (all, now) = (
            Vec::from_iter(view.blocks_of(tenant).map(|record| &**record)),
            catalog.now().unix_nanos,
        );
        let uncovered = all
            .iter()
            .filter(|record| !taken.contains(&record.id) && !busy.contains(&record.id));
        Ok(plan(
            without_deferred(uncovered.copied().collect(), &all, now),
            existing,
            now,
        ))
    }

    /// Discards the plan when this node loses the ring's leadership.
    pub fn on_leadership_lost(&self) {
        let mut state = self.state.lock();
        (state.planned, state.covered) = Default::default();
    }

    /// Whether the last plan has jobs left.
    pub fn has_planned(&self) -> bool {
        !self.state.lock().planned.is_empty()
    }

    /// Reserves the next job of the last plan.
    pub fn next_planned(&self) -> Option<WordReservation> {
        let mut state = self.state.lock();
        let (tenant, planned) = state.planned.pop_front()?;
        state.busy.extend(planned.inputs());
        let state = Arc::clone(&self.state);
        Some(WordReservation { tenant, planned, state })
    }

    /// Has `runner` build the reserved index, and commits it.
    ///
    /// Errors, cancel: nothing has changed; an orphan object may be left.
    pub async fn index(&self, reservation: WordReservation, runner: &dyn JobRunner) -> Result<()> {
        let Indexer { catalog, metrics, .. } = &self.indexer;
        let (is_written, damaged) = run(&**catalog, runner, &reservation.tenant, reservation.planned.clone()).await?;
        self.state.lock().damaged.extend(damaged);
        count(&metrics.trace_indexes_written, is_written.into());
        Ok(())
    }
}

/// Replaces an index by one without the blocks that have left the catalog. Does nothing if another job has replaced it.
pub async fn rewrite(
    catalog: &dyn CatalogClient,
    runner: &dyn JobRunner,
    tenant: &TenantId,
    index: ObjectId,
) -> Result<()> {
    let job = WordIndexJob::Write {
        old: vec![index],
        blocks: Vec::new(),
    };
    run(catalog, runner, tenant, job).await.map(drop)
}

/// Returns whether an index was added, and the blocks that proved damaged.
async fn run(
    catalog: &dyn CatalogClient,
    runner: &dyn JobRunner,
    tenant: &TenantId,
    job: WordIndexJob,
) -> Result<(bool, Vec<BlockId>)> {
    let tenant = tenant.clone();
    let output = match job {
        WordIndexJob::Drop(old) => JobOutput::change(Command::PutTraceIndex { tenant, old, new: None }),
        WordIndexJob::Write { old, blocks } => runner.run(JobSpec::IndexWords { tenant, old, blocks }).await?,
    };
    let (command, damaged) = match output {
        JobOutput::Change { command, damaged } => (*command, damaged),
        JobOutput::Obsolete => return Ok((false, Vec::new())),
        JobOutput::Held(_) | JobOutput::Thinned { .. } | JobOutput::Repaired(_) => return Err(JobFailure::unexpected()),
    };
    let is_new = match &command {
        Command::PutTraceIndex { old, new: None, .. } if old.is_empty() => return Ok((false, damaged)),
        Command::PutTraceIndex { new, .. } => new.is_some(),
        _ => return Err(JobFailure::unexpected()),
    };
    match catalog.change(command).await {
        Err(Error::Refused(CatalogError::NoSuchIndex { .. } | CatalogError::NothingToIndex { .. })) => {
            Ok((false, damaged))
        }
        changed => changed.map(|_| (is_new, damaged)),
    }
}
