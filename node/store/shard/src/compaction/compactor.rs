//! The leader's part of compaction: plans merges, reserves their inputs, and commits their results.

use std::collections::{HashSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use catalog::{BlockRecord, CatalogView, Command, ObjectId};
use model::{BlockId, Clock, TenantId};
use parking_lot::Mutex;
use settings::CompactionSettings;

use super::backoff::{self, Backoff};
use super::batching::batches;
use super::merger::Merger;
use super::picker::{Job, Rules, due_except};
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::{Error, Kind, Result};
use crate::housekeeping::{HousekeepingMetrics, count, set_gauge};
use crate::jobs::{JobFailure, JobOutput, JobRunner, JobThreads};
use crate::live::spool;
use crate::read::blocks::Blocks;
use crate::store::Store;

/// A ring that works has ticked by then.
const RING_IDLE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct CompactorOptions {
    pub settings: CompactionSettings,
    /// `flush.tail_age`
    pub tail_age: Duration,
    /// The directory for results before their upload. Used only by the compactor, and emptied at startup.
    pub scratch_dir: PathBuf,
    pub store: Store,
    pub catalog: Arc<dyn CatalogClient>,
    pub blocks: Arc<Blocks>,
    /// Generates version 7 UUIDs.
    pub new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
    /// The clock for the backoff after failures.
    pub clock: Arc<dyn Clock>,
    /// Returns a tenant's retention period.
    pub retention_of: Arc<dyn Fn(&TenantId) -> Duration + Send + Sync>,
    pub metrics: Arc<HousekeepingMetrics>,
    pub threads: JobThreads,
}

impl std::fmt::Debug for CompactorOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CompactorOptions")
            .field("settings", &self.settings)
            .field("scratch_dir", &self.scratch_dir)
            .finish_non_exhaustive()
    }
}

/// Plans and commits merges. May be shared: a block is never reserved twice.
#[derive(Debug)]
pub struct Compactor {
    options: CompactorOptions,
    rules: Rules,
    merger: Merger,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// The merges of the last plan that have not been reserved.
    planned: VecDeque<Job>,
    busy: HashSet<BlockId>,
    backoff: Backoff,
    /// The inputs of failed batches, which are merged by tenant so that one bad block holds up no other tenant.
    unbatched: HashSet<BlockId>,
    /// For round-robin over tenants.
    last_tenant: Option<TenantId>,
    /// The ring's time at the last plan, and the monotonic time of the first plan that saw it.
    ring_time: (u64, Duration),
}

impl State {
    /// The ring's time, which stands still between two ticks of an idle ring, continued by the monotonic clock.
    fn now(&mut self, ring_unix_nanos: u64, monotonic: Duration) -> u64 {
        if self.ring_time.0 != ring_unix_nanos {
            self.ring_time = (ring_unix_nanos, monotonic);
        }
        let since = monotonic.saturating_sub(self.ring_time.1).min(RING_IDLE_MAX);
        ring_unix_nanos.saturating_add(since.as_nanos() as u64)
    }
}

/// An exclusive reservation of a job within this node. Released on drop.
#[derive(Debug)]
pub struct MergeReservation {
    job: Job,
    state: Arc<Mutex<State>>,
}

impl MergeReservation {
    pub fn job(&self) -> &Job {
        &self.job
    }
}

impl Drop for MergeReservation {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        for input in &self.job.inputs {
            state.busy.remove(&input.id);
        }
    }
}

/// The outcome of a merge that did not fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The block with this id has replaced the inputs, perhaps together with a seam.
    Merged(BlockId),
    /// Another merge or retention removed an input first; the result was discarded.
    Lost,
}

impl Compactor {
    /// Empties the scratch directory.
    pub fn new(options: CompactorOptions) -> Result<Self> {
        spool::clear(&options.scratch_dir).map_err(|source| Error::Spool {
            path: options.scratch_dir.clone(),
            source,
        })?;
        Ok(Self {
            rules: Rules::new(&options.settings).with_tail_age(options.tail_age),
            merger: Merger::new(&options),
            options,
            state: Arc::default(),
        })
    }

    /// This node's merger, for the jobs that are leased to it.
    pub fn merger(&self) -> &Merger {
        &self.merger
    }

    /// Lists the merges that are due, round-robin over tenants, in place of the last plan. Visits every block. Returns
    /// the backlog, which is also a metric: the blocks that are planned, postponed, reserved or backing off.
    pub fn plan(&self) -> u64 {
        let (catalog, now) = (&self.options.catalog, self.options.clock.monotonic());
        // The reservations are read before the view, so that a merge that ends in between is not planned again.
        let mut state = self.state.lock();
        let (mut taken, last_tenant) = (state.busy.clone(), state.last_tenant.clone());
        let (view, ring_now) = (catalog.view(), state.now(catalog.now().unix_nanos, now));
        state.backoff.retain(|id| view.block(id).is_some());
        taken.extend(state.backoff.waiting(now));
        state.unbatched.retain(|id| view.block(*id).is_some());
        let unbatched = state.unbatched.clone();
        drop(state);

        let mut tenants = self.rules.by_tenant(&view, &*self.options.retention_of, ring_now);
        let first = tenants.partition_point(|(tenant, _)| Some(*tenant) <= last_tenant.as_ref());
        tenants.rotate_left(first);
        let mut jobs = Vec::new();
        let mut postponed = 0;
        for (tenant, rules) in tenants {
            let due = due_except(view.blocks_of(tenant), &taken, &rules, ring_now);
            jobs.extend(due.jobs.into_iter().enumerate());
            postponed += due.postponed;
        }
        let small = jobs.extract_if(.., |(_, job)| {
            job.may_join_batch() && !job.inputs.iter().any(|input| unbatched.contains(&input.id))
        });
        let small = Vec::from_iter(small);
        let (batches, single): (Vec<_>, Vec<_>) = batches(small.iter().map(|(_, job)| job.clone()).collect())
            .into_iter()
            .partition(Job::is_batch);
        let single: HashSet<BlockId> = single.iter().map(|job| job.inputs[0].id).collect();
        jobs.extend(small.into_iter().filter(|(_, job)| single.contains(&job.inputs[0].id)));
        jobs.extend(batches.into_iter().map(|batch| (0, batch)));
        jobs.sort_by_key(|(turn, _)| *turn);
        let backlog = jobs.iter().map(|(_, job)| job.inputs.len()).sum::<usize>() + taken.len() + postponed;
        set_gauge(&self.options.metrics.outstanding_blocks, backlog as u64);
        if self.options.settings.enabled {
            self.state.lock().planned = jobs.into_iter().map(|(_, job)| job).collect();
        }
        backlog as u64
    }

    /// Discards the plan when this node loses the ring's leadership.
    pub fn on_leadership_lost(&self) {
        self.state.lock().planned.clear();
        set_gauge(&self.options.metrics.outstanding_blocks, 0);
    }

    /// Whether the last plan has merges left.
    pub fn has_planned(&self) -> bool {
        !self.state.lock().planned.is_empty()
    }

    /// Reserves the next merge of the last plan whose inputs are still free.
    pub fn next_planned(&self) -> Option<MergeReservation> {
        loop {
            let job = self.state.lock().planned.pop_front()?;
            if let Some(reservation) = self.reserve_job(job) {
                self.state.lock().last_tenant = Some(reservation.job.tenant.clone());
                return Some(reservation);
            }
        }
    }

    /// Plans and reserves the most urgent merge. For tools and tests; a node reserves many merges from one plan.
    pub fn next(&self) -> Option<MergeReservation> {
        self.plan();
        self.next_planned()
    }

    /// Reserves one block for a rewrite. `None` if the block is no longer in the catalog or is being merged.
    pub fn reserve(&self, block: BlockId) -> Option<MergeReservation> {
        let record = Arc::clone(self.options.catalog.view().block(block)?);
        self.reserve_job(Job {
            tenant: record.tenant.clone(),
            inputs: vec![record],
            settles: false,
        })
    }

    /// Reserves two blocks of one tenant for a merge that no plan has. The traces that they share with other blocks go into a seam,
    /// so that joining those later does not rewrite these blocks again. `None` if one has left the catalog or is being merged.
    pub fn reserve_merge(&self, mut inputs: [Arc<BlockRecord>; 2]) -> Option<MergeReservation> {
        inputs.sort_by_key(|record| record.id);
        self.reserve_job(Job {
            tenant: inputs[0].tenant.clone(),
            inputs: inputs.into(),
            settles: true,
        })
    }

    fn reserve_job(&self, job: Job) -> Option<MergeReservation> {
        let mut state = self.state.lock();
        let view = self.options.catalog.view();
        let is_free = |record: &Arc<BlockRecord>| view.block(record.id).is_some() && !state.busy.contains(&record.id);
        if !job.inputs.iter().all(is_free) {
            return None;
        }
        state.busy.extend(job.inputs.iter().map(|record| record.id));
        let state = Arc::clone(&self.state);
        Some(MergeReservation { job, state })
    }

    /// Has `runner` merge the reserved blocks, and commits the result.
    ///
    /// Errors: the inputs back off, and a later plan has them again. The garbage collector deletes any upload. Cancel:
    /// the same, without the backoff.
    pub async fn merge(&self, reservation: MergeReservation, runner: &dyn JobRunner) -> Result<Outcome> {
        let job = &reservation.job;
        let mut results = 0;
        let done = match runner.run(job.spec()).await {
            Ok(JobOutput::Obsolete) => Ok(Outcome::Lost),
            Ok(JobOutput::Change { command, .. }) => {
                if let Command::Replace { records, .. } = &*command {
                    results = records.len() as u64;
                }
                self.replace(job, *command).await
            }
            Ok(JobOutput::Held(_) | JobOutput::Thinned { .. } | JobOutput::Repaired(_)) => {
                Err(JobFailure::unexpected())
            }
            Err(error) => Err(error),
        };
        let metrics = &self.options.metrics;
        match &done {
            Ok(Outcome::Merged(_)) => {
                count(&metrics.merges_done, 1);
                count(&metrics.merged_blocks_in, job.inputs.len() as u64);
                count(&metrics.merged_blocks_out, results);
            }
            Ok(_) => count(&metrics.merges_lost, 1),
            Err(error) => {
                count(&metrics.merges_failed, 1);
                self.back_off(job, error);
            }
        }
        done
    }

    /// Commits the `output` of a rewrite of the reserved block. Returns the number of removed traces; `None` if nothing
    /// changed. The caller checks its rules and safeguards first, because they may have changed since the job began.
    ///
    /// Errors, cancel: the garbage collector deletes the upload, unless the change was committed.
    pub async fn commit_rewrite(&self, reservation: MergeReservation, output: JobOutput) -> Result<Option<u64>> {
        let command = match output {
            JobOutput::Obsolete => return Ok(None),
            JobOutput::Change { command, .. } | JobOutput::Thinned { command, .. } => *command,
            JobOutput::Held(_) | JobOutput::Repaired(_) => return Err(JobFailure::unexpected()),
        };
        let (kept, is_done) = match &command {
            Command::Delete { .. } => (0, self.options.catalog.change(command).await?.removed > 0),
            Command::Replace { records, .. } => {
                let kept = records.iter().map(|record| record.traces).sum();
                (kept, self.replace(&reservation.job, command).await? != Outcome::Lost)
            }
            _ => return Err(JobFailure::unexpected()),
        };
        count(&self.options.metrics.blocks_rewritten, is_done.into());
        Ok(is_done.then_some(reservation.job.inputs[0].traces.saturating_sub(kept)))
    }

    async fn replace(&self, job: &Job, command: Command) -> Result<Outcome> {
        let Command::Replace { objects, records, .. } = &command else {
            return Err(JobFailure::unexpected());
        };
        let ([object, ..], [record, ..]) = (&objects[..], &records[..]) else {
            return Err(JobFailure::unexpected());
        };
        let (id, object_id) = (record.id, object.id);
        let keys: Vec<_> = objects.iter().map(|object| Arc::clone(&object.path)).collect();
        let outcome = self.options.catalog.change(command).await;
        let view = self.options.catalog.view();
        if outcome.is_ok() || view.knows_object(object_id) {
            return Ok(Outcome::Merged(id));
        }
        if is_certainly_lost(&view, job, object_id) {
            // Best effort: the garbage collector would delete the object a day later.
            for key in keys {
                if let Err(error) = self.options.store.delete(&key).await {
                    tracing::debug!(%key, %error, "cannot delete the result of a merge that lost to a concurrent change");
                }
            }
            return Ok(Outcome::Lost);
        }
        outcome.map(|_| Outcome::Merged(id))
    }

    fn back_off(&self, job: &Job, error: &Error) {
        let now = self.options.clock.monotonic();
        let view = self.options.catalog.view();
        let damaged_path = error.damaged_object();
        let path = |record: &BlockRecord| {
            view.object(record.object)
                .map(|object| self.options.store.path(&object.path))
        };
        let is_damaged = |record: &BlockRecord| {
            damaged_path.is_some_and(|damaged_path| path(record).is_some_and(|path| path.as_ref() == damaged_path))
        };
        let mut state = self.state.lock();
        if job.is_batch() && error.kind() != Kind::Unavailable {
            return state.unbatched.extend(job.inputs.iter().map(|input| input.id));
        }
        if let Some(damaged) = job.inputs.iter().find(|record| is_damaged(record)) {
            state.backoff.add_damaged(damaged.id, now);
            return;
        }
        let longest = match error.kind() {
            Kind::Unavailable => backoff::TRANSIENT_BACKOFF_MAX,
            _ => backoff::BACKOFF_MAX,
        };
        for input in &job.inputs {
            state.backoff.add(input.id, longest, now);
        }
    }

    /// The directory for results before their upload.
    pub fn scratch_dir(&self) -> &Path {
        &self.options.scratch_dir
    }
}

/// Whether this view proves that the catalog will never accept the result: an input was removed and the result is
/// unknown. Committing the result would have changed both in one step, so another change removed the input.
fn is_certainly_lost(view: &CatalogView, job: &Job, object: ObjectId) -> bool {
    let is_input_removed = job.inputs.iter().any(|input| view.block(input.id).is_none());
    is_input_removed && !view.knows_object(object)
}
