//! Builds merged trace-id indexes when a lookup would have to read many blocks of a tenant one by one, or a full one.
//!
//! With them a lookup reads one small page per index instead of the index and filter of every block. Losing an index
//! only slows lookups, and a lookup still checks in the catalog that an indexed block exists (`search::trace`).
//!
//! [`plan`] picks the blocks: pure. The ring's leader plans and commits, and any node builds ([`crate::jobs`]):
//!
//! ```text
//! leader   coverage (directories) ─► plan ─┐                                                ┌► PutTraceIndex{old, new}
//! worker                                   └► ids of new blocks, pages of old indexes ─► Announce, upload
//! ```
//! Invariants:
//! - Indexes grow by doubling: a new index absorbs those that are not larger than itself. So a trace id is written
//!   about once per doubling. It is read from its block once.
//! - The indexes of a large tenant are divided by hash range ([`crate::compaction::hash_partition`]). A lookup reads only those of its
//!   trace's range, and the ranges are built concurrently.
//! - Memory holds only the trace ids of new blocks, however many traces the tenant has.
//! - Concurrent indexers need no coordination: [`Command::PutTraceIndex`] is all or nothing.
//! - A crash or an error between any two steps leaves at most an orphan object, which [`crate::deletion::garbage_collector`]
//!   deletes.
//!
//! Out of scope: the format of an index ([`block::trace_index`]), when the indexer runs (`datastore`).

mod builder;
mod picker;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use block::trace_index::ENTRIES_MAX;
use catalog::{CatalogError, CatalogView, Command, IndexRecord, ObjectId};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use hashbrown::{HashMap, HashSet};
use model::{BlockId, TenantId};
use parking_lot::Mutex;

pub use self::picker::{ExistingIndex, PlannedIndex, UNCOVERED_MAX, depth_of, entries, hashes_of, plan};
use crate::cataloging::catalog_client::CatalogClient;
use crate::compaction::hash_partition::HashPartition;
use crate::error::{Error, Result};
use crate::housekeeping::{HousekeepingMetrics, count};
use crate::jobs::{JobFailure, JobOutput, JobRunner, JobSpec, JobThreads};
use crate::read::blocks::Blocks;
use crate::store::Store;

/// Memory per trace of a new block while its index is built, including space for sorting.
const ENTRY_BYTES: u64 = 16;
/// Directories of indexes that a new leader reads at once.
const DIRECTORIES_IN_FLIGHT: usize = 8;

/// The result of one indexing run for a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// No index was needed.
    Nothing,
    /// A new index over `blocks` blocks replaced `replaced` others.
    Indexed { blocks: usize, replaced: usize },
    /// Indexes without any live block were dropped.
    Dropped(usize),
    /// A concurrent change of the catalog won.
    Lost,
}

/// Builds trace-id indexes.
#[derive(Clone)]
pub struct Indexer {
    pub store: Store,
    pub catalog: Arc<dyn CatalogClient>,
    pub blocks: Arc<Blocks>,
    /// Generates version 7 UUIDs.
    pub new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
    /// The directory for indexes before their upload.
    pub scratch_dir: PathBuf,
    /// Memory for trace ids while an index is built; exceeded only if a single block has more.
    pub memory: u64,
    pub metrics: Arc<HousekeepingMetrics>,
    pub threads: JobThreads,
    pub state: Arc<Mutex<IndexerState>>,
}

/// The leader's knowledge of the indexes.
#[derive(Debug, Default)]
pub struct IndexerState {
    /// Blocks whose traces could not be read. Lookups read them one by one.
    damaged: HashSet<BlockId>,
    /// The blocks of each index, as in [`crate::read::blocks::OpenIndex::sections`], so that a directory is read once. A
    /// damaged index has none.
    sections: HashMap<ObjectId, Vec<(ObjectId, u64)>>,
    /// The indexes of the last plan that have not been reserved.
    planned: VecDeque<(TenantId, HashPartition, PlannedIndex)>,
    busy: HashSet<(TenantId, HashPartition)>,
}

/// An exclusive reservation of one partition of a tenant within this node. Released on drop.
#[derive(Debug)]
pub struct IndexReservation {
    pub tenant: TenantId,
    partition: HashPartition,
    index: PlannedIndex,
    state: Arc<Mutex<IndexerState>>,
}

impl Drop for IndexReservation {
    fn drop(&mut self) {
        self.state.lock().busy.remove(&(self.tenant.clone(), self.partition));
    }
}

impl std::fmt::Debug for Indexer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Indexer").finish_non_exhaustive()
    }
}

impl Indexer {
    /// Lists the indexes that are needed, round-robin over tenants, in place of the last plan. Visits every block.
    ///
    /// Errors: the directory of an index cannot be read; the other tenants are planned.
    pub async fn plan(&self) -> Result<()> {
        // The reservations are read before the view, so that an index that is committed in between is not planned again.
        let busy = self.state.lock().busy.clone();
        let view = self.catalog.view();
        let (mut tenants, mut outcome) = (Vec::new(), Ok(()));
        for (tenant, _) in view.tenants() {
            match self.read_directories(&view, tenant).await {
                Ok(()) => tenants.push(tenant.clone()),
                Err(error) => outcome = Err(error),
            }
        }
        let indexer = self.clone();
        let planning = tokio::task::spawn_blocking(move || {
            let mut planned = Vec::new();
            for tenant in tenants {
                let partitions = indexer.plan_tenant(&view, &tenant).into_iter();
                let free = partitions.filter(|(partition, _)| !busy.contains(&(tenant.clone(), *partition)));
                planned.extend(
                    free.map(|(partition, index)| (tenant.clone(), partition, index))
                        .enumerate(),
                );
            }
            planned.sort_by_key(|(turn, _)| *turn);
            let mut state = indexer.state.lock();
            state.damaged.retain(|id| view.block(*id).is_some());
            state
                .sections
                .retain(|id, _| view.knows_object(*id) && !view.is_pending(*id));
            state.planned = planned.into_iter().map(|(_, index)| index).collect();
        });
        planning.await.expect("planning does not panic");
        outcome
    }

    /// Discards the plan when this node loses the ring's leadership.
    pub fn on_leadership_lost(&self) {
        let mut state = self.state.lock();
        state.planned.clear();
        state.sections = HashMap::new();
    }

    /// Whether the last plan has indexes left.
    pub fn has_planned(&self) -> bool {
        !self.state.lock().planned.is_empty()
    }

    /// Reserves the next index of the last plan.
    pub fn next_planned(&self) -> Option<IndexReservation> {
        let (tenant, partition, index) = self.state.lock().planned.pop_front()?;
        Some(self.reserve(tenant, partition, index))
    }

    /// Has `runner` build the reserved index, and commits it.
    ///
    /// Errors: nothing has changed; an orphan object may be left. Cancel: the same.
    pub async fn index(&self, reservation: IndexReservation, runner: &dyn JobRunner) -> Result<Outcome> {
        let job = JobSpec::Index {
            tenant: reservation.tenant.clone(),
            old: reservation.index.old.clone(),
            blocks: reservation.index.blocks.iter().map(|record| record.id).collect(),
        };
        let output = runner.run(job).await;
        self.commit(&reservation, output).await
    }

    /// Plans, builds and commits one index of a tenant, on this node and without a lease. For tools and tests.
    pub async fn run(&self, tenant: &TenantId) -> Result<Outcome> {
        let view = self.catalog.view();
        self.read_directories(&view, tenant).await?;
        let Some((partition, index)) = self.plan_tenant(&view, tenant).pop() else {
            return Ok(Outcome::Nothing);
        };
        let blocks: Vec<_> = index.blocks.iter().map(|record| record.id).collect();
        let reservation = self.reserve(tenant.clone(), partition, index);
        let output = self.build(tenant, reservation.index.old.clone(), &blocks).await;
        self.commit(&reservation, output).await
    }

    fn reserve(&self, tenant: TenantId, partition: HashPartition, index: PlannedIndex) -> IndexReservation {
        self.state.lock().busy.insert((tenant.clone(), partition));
        IndexReservation {
            tenant,
            partition,
            index,
            state: Arc::clone(&self.state),
        }
    }

    fn new_entries_max(&self) -> u64 {
        (self.memory / ENTRY_BYTES).min(ENTRIES_MAX as u64)
    }

    /// Learns the blocks of the tenant's indexes that are new to this node.
    async fn read_directories(&self, view: &CatalogView, tenant: &TenantId) -> Result<()> {
        let is_new = |record: &&Arc<IndexRecord>| !self.state.lock().sections.contains_key(&record.object.id);
        let new = view.trace_indexes_of(tenant).filter(is_new);
        let reading: Vec<_> = new.map(|record| self.read_directory(record)).collect();
        let reading = stream::iter(reading).buffer_unordered(DIRECTORIES_IN_FLIGHT);
        reading.try_collect().await
    }

    async fn read_directory(&self, record: &IndexRecord) -> Result<()> {
        match self.blocks.open_index(record).await {
            Ok(index) => {
                _ = self
                    .state
                    .lock()
                    .sections
                    .insert(record.object.id, index.sections().collect())
            }
            Err(error) if error.damaged_object().is_some() => self.mark_damaged(record, &error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// A damaged index covers nothing, so the next plan drops it and indexes its blocks again.
    fn mark_damaged(&self, record: &IndexRecord, error: &Error) {
        tracing::error!(
            error = error as &dyn std::error::Error,
            "a trace index is damaged; it is replaced"
        );
        self.state.lock().sections.insert(record.object.id, Vec::new());
    }

    fn plan_tenant(&self, view: &CatalogView, tenant: &TenantId) -> Vec<(HashPartition, PlannedIndex)> {
        let (mut indexes, mut position_of) = (Vec::new(), HashMap::new());
        for record in view.trace_indexes_of(tenant) {
            let (object, blocks) = (record.object.id, Vec::new());
            let state = self.state.lock();
            let sections = state.sections.get(&object).into_iter().flatten();
            position_of.extend(sections.map(|section| (*section, indexes.len())));
            indexes.push(ExistingIndex { object, blocks });
        }
        let mut uncovered = Vec::new();
        for record in view.blocks_of(tenant) {
            match position_of.get(&(record.object, record.index.offset)) {
                Some(position) => indexes[*position].blocks.push(Arc::clone(record)),
                None if self.state.lock().damaged.contains(&record.id) => {}
                None => uncovered.push(Arc::clone(record)),
            }
        }
        plan(uncovered, indexes, depth_of(view, tenant), self.new_entries_max())
    }

    async fn commit(&self, reservation: &IndexReservation, output: Result<JobOutput>) -> Result<Outcome> {
        let command = match output {
            Ok(JobOutput::Change { command, damaged }) => {
                self.state.lock().damaged.extend(damaged);
                *command
            }
            Ok(JobOutput::Obsolete) => return Ok(Outcome::Lost),
            Ok(JobOutput::Held(_) | JobOutput::Thinned { .. } | JobOutput::Repaired(_)) => {
                return Err(JobFailure::unexpected());
            }
            Err(error) => {
                let view = self.catalog.view();
                let is_damaged = |index: &&Arc<IndexRecord>| {
                    error.damaged_object() == Some(self.store.path(&index.object.path).as_ref())
                };
                if let Some(index) = view.trace_indexes_of(&reservation.tenant).find(is_damaged) {
                    self.mark_damaged(index, &error);
                }
                return Err(error);
            }
        };
        let Command::PutTraceIndex { old, new, .. } = &command else {
            return Err(JobFailure::unexpected());
        };
        let (replaced, object) = (old.len(), new.as_ref().map(|new| new.object.id));
        let outcome = match new {
            Some(new) => Outcome::Indexed {
                blocks: new.blocks() as usize,
                replaced,
            },
            None if replaced == 0 => return Ok(Outcome::Nothing),
            None => Outcome::Dropped(replaced),
        };
        match self.catalog.change(command).await {
            Ok(_) => {}
            // The reply may have been lost; the catalog shows whether the index was added.
            Err(_) if object.is_some_and(|object| self.catalog.view().knows_object(object)) => {}
            Err(Error::Refused(CatalogError::NoSuchIndex { .. } | CatalogError::NothingToIndex { .. })) => {
                return Ok(Outcome::Lost);
            }
            Err(error) => return Err(error),
        }
        count(&self.metrics.trace_indexes_written, object.is_some().into());
        Ok(outcome)
    }
}
