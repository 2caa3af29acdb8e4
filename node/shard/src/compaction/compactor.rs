//! Runs compaction jobs. Each claim is one merge, and several may run at once.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use block::{Block, BlockSummary, MergeOptions};
use catalog::{BlockRecord, CatalogView, Command, DeleteReason, ObjectId, ObjectRecord, TenantBlocks};
use model::{BlockId, Clock, TenantId, TraceId};
use parking_lot::Mutex;
use settings::CompactionSettings;
use tokio::sync::watch;

use super::backoff::{self, Backoff};
use super::picker::{Job, ROW_BYTES, Rules, choose, outstanding};
use super::splits;
use crate::blocks::{Blocks, OpenBlock};
use crate::catalog_client::CatalogClient;
use crate::error::{Error, Kind, Result};
use crate::flush::record_of_section;
use crate::housekeeping::{HousekeepingMetrics, count, set_gauge};
use crate::scratch::ScratchFile;
use crate::spool;
use crate::store::Store;

#[derive(Clone)]
pub struct CompactorOptions {
    pub settings: CompactionSettings,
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
}

impl std::fmt::Debug for CompactorOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CompactorOptions")
            .field("settings", &self.settings)
            .field("scratch_dir", &self.scratch_dir)
            .finish_non_exhaustive()
    }
}

/// Picks and runs merges. May be shared: [`Compactor::next`] never claims a block twice.
#[derive(Debug)]
pub struct Compactor {
    options: CompactorOptions,
    rules: Rules,
    merge: MergeOptions,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    busy: HashSet<BlockId>,
    /// Outstanding claims.
    claims: u32,
    backoff: Backoff,
    /// For round-robin over tenants.
    last_tenant: Option<TenantId>,
}

/// An exclusive claim on a job within this node. Released on drop.
#[derive(Debug)]
pub struct Claim {
    job: Job,
    state: Arc<Mutex<State>>,
}

impl Claim {
    pub fn job(&self) -> &Job {
        &self.job
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.claims -= 1;
        for input in &self.job.inputs {
            state.busy.remove(&input.id);
        }
    }
}

/// Selects the traces that a rewrite of one block keeps.
pub struct Rewrite<'a> {
    pub keeps: TracePredicate,
    /// Whether the result counts as thinned.
    pub thins: bool,
    /// Checked right before the catalog changes, because rules and safeguards may have changed since the rewrite began.
    pub is_allowed: &'a (dyn Fn() -> bool + Sync),
}

type TracePredicate = Arc<dyn Fn(&TraceId) -> bool + Send + Sync>;

impl std::fmt::Debug for Rewrite<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rewrite")
            .field("thins", &self.thins)
            .finish_non_exhaustive()
    }
}

/// The outcome of a merge that did not fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The block with this id has replaced the inputs.
    Merged(BlockId),
    /// Another merge or retention removed an input first; the result was discarded.
    Lost,
    /// Cancelled. An orphan object may be left.
    Stopped,
}

/// A merged block on local disk.
struct Merged {
    file: ScratchFile,
    checksum: u64,
    summary: BlockSummary,
}

impl Compactor {
    /// Empties the scratch directory.
    pub fn new(options: CompactorOptions) -> Result<Self> {
        spool::clear(&options.scratch_dir).map_err(|source| Error::Spool {
            path: options.scratch_dir.clone(),
            source,
        })?;
        let rules = Rules::new(&options.settings);
        let batch_rows = options.settings.job_memory_bytes() / 4 / ROW_BYTES;
        let merge = MergeOptions {
            batch_rows: MergeOptions::default()
                .batch_rows
                .min(u32::try_from(batch_rows).unwrap_or(u32::MAX)),
        };
        Ok(Self {
            options,
            rules,
            merge,
            state: Arc::default(),
        })
    }

    /// Claims the next merge, round-robin over tenants. At most `jobs_max` claims exist at once, because each holds
    /// memory and disk until it is dropped.
    pub fn next(&self) -> Option<Claim> {
        if !self.options.settings.enabled {
            return None;
        }
        let view = self.options.catalog.view();
        let now = self.options.clock.monotonic();
        let ring_now = self.options.catalog.now().unix_nanos;
        let mut state = self.state.lock();
        if state.claims >= self.options.settings.jobs_max {
            return None;
        }
        state.backoff.retain(|id| view.block(id).is_some());
        let tenants: Vec<_> = view.tenants().collect();
        let after = state.last_tenant.as_ref();
        let first_tenant = after.map_or(0, |last| tenants.partition_point(|(tenant, _)| *tenant <= last));
        for (tenant, blocks) in tenants[first_tenant..].iter().chain(&tenants[..first_tenant]) {
            let is_free = |record: &&Arc<BlockRecord>| {
                !state.busy.contains(&record.id) && !state.backoff.contains(record.id, now)
            };
            let rules = self.rules_of(tenant, blocks);
            let Some(job) = choose(blocks.iter().filter(is_free), &rules, ring_now) else {
                continue;
            };
            state.busy.extend(job.inputs.iter().map(|record| record.id));
            state.last_tenant = Some((*tenant).clone());
            state.claims += 1;
            let state = Arc::clone(&self.state);
            return Some(Claim { job, state });
        }
        None
    }

    /// Claims one block for [`Compactor::rewrite`]. `None` if the block is no longer in the catalog or is being merged.
    pub fn claim(&self, block: BlockId) -> Option<Claim> {
        let record = Arc::clone(self.options.catalog.view().block(block)?);
        let mut state = self.state.lock();
        if !state.busy.insert(block) {
            return None;
        }
        state.claims += 1;
        let job = Job {
            tenant: record.tenant.clone(),
            inputs: vec![record],
        };
        Some(Claim {
            job,
            state: Arc::clone(&self.state),
        })
    }

    /// Rewrites the claimed block with the kept traces, or deletes it if there are none. The result keeps the block's
    /// summary and times. Returns the number of removed traces; `None` if nothing changed.
    ///
    /// Errors, cancel: the block is unchanged. The garbage collector deletes any upload.
    pub async fn rewrite(&self, claim: Claim, rewrite: Rewrite<'_>) -> Result<Option<u64>> {
        let (job, input) = (&claim.job, &claim.job.inputs[0]);
        let Some(inputs) = self.open(job).await? else {
            return Ok(None);
        };
        let object = ObjectId((self.options.new_block_id)());
        let merged = self.merge(object, &inputs, Some(rewrite.keeps)).await?;
        let mut removed = input.traces;
        let is_done = match self.record(job, object, &inputs, &merged.summary).await? {
            None => {
                let delete = Command::Delete {
                    ids: vec![input.id],
                    reason: DeleteReason::Operator,
                };
                (rewrite.is_allowed)() && self.options.catalog.change(delete).await?.removed > 0
            }
            Some(mut record) => {
                removed = removed.saturating_sub(record.traces);
                record.extent.is_thinned |= rewrite.thins;
                let object = self.upload(&record, &merged).await?;
                (rewrite.is_allowed)() && self.replace(job, object, record).await? != Outcome::Lost
            }
        };
        count(&self.options.metrics.blocks_rewritten, is_done.into());
        Ok(is_done.then_some(removed))
    }

    fn rules_of(&self, tenant: &TenantId, blocks: &TenantBlocks) -> Rules {
        self.rules
            .for_tenant(blocks.iter(), (self.options.retention_of)(tenant))
    }

    /// Counts the compaction backlog and publishes it as a metric.
    pub fn measure_outstanding(&self) -> u64 {
        let view = self.options.catalog.view();
        let now = self.options.catalog.now().unix_nanos;
        let backlog = view
            .tenants()
            .map(|(tenant, blocks)| outstanding(blocks.iter(), &self.rules_of(tenant, blocks), now));
        let backlog = backlog.sum();
        set_gauge(&self.options.metrics.outstanding_blocks, backlog);
        backlog
    }

    /// Runs a merge. It ends early when `stop` becomes true or its sender is dropped.
    ///
    /// Errors: the inputs back off, and [`Compactor::next`] picks them again later. The garbage collector deletes any
    /// upload. Cancel: as after an error; the merging thread stops at its next read.
    pub async fn run(&self, claim: Claim, mut stop: watch::Receiver<bool>) -> Result<Outcome> {
        let done = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return Ok(Outcome::Stopped),
            done = Box::pin(self.work(&claim.job)) => done,
        };
        let metrics = &self.options.metrics;
        match &done {
            Ok(Outcome::Merged(_)) => count(&metrics.merges_done, 1),
            Ok(Outcome::Lost) => count(&metrics.merges_lost, 1),
            Ok(Outcome::Stopped) => {}
            Err(error) => {
                count(&metrics.merges_failed, 1);
                self.back_off(&claim.job, error);
            }
        }
        done
    }

    async fn work(&self, job: &Job) -> Result<Outcome> {
        let Some(inputs) = self.open(job).await? else {
            return Ok(Outcome::Lost);
        };
        let object = ObjectId((self.options.new_block_id)());
        let merged = self.merge(object, &inputs, None).await?;
        let Some(record) = self.record(job, object, &inputs, &merged.summary).await? else {
            return Err(Error::Ring("a merge of blocks with spans has none".to_owned()));
        };
        let (id, written) = (record.id, record.bytes);
        let object = self.upload(&record, &merged).await?;
        let outcome = self.replace(job, object, record).await?;
        if outcome == Outcome::Merged(id) {
            let metrics = &self.options.metrics;
            count(&metrics.merged_blocks_in, job.inputs.len() as u64);
            count(&metrics.merged_blocks_out, 1);
            count(
                &metrics.merged_bytes_in,
                job.inputs.iter().map(|input| input.bytes).sum(),
            );
            count(&metrics.merged_bytes_out, written);
        }
        Ok(outcome)
    }

    async fn upload(&self, record: &BlockRecord, merged: &Merged) -> Result<ObjectRecord> {
        let id = record.object;
        self.options.catalog.change(Command::Announce { object: id }).await?;
        let (key, bytes) = (Store::merged_key(&record.tenant, id), merged.summary.bytes);
        let etag = self.options.store.upload_file(&key, merged.file.path(), bytes).await?;
        Ok(ObjectRecord {
            id,
            path: Arc::from(key),
            bytes,
            // The footer follows the index section to the end of the object.
            footer: (record.index.range().end..bytes).into(),
            checksum: merged.checksum,
            etag,
        })
    }

    /// Opens the inputs; `None` if one has left the catalog.
    async fn open(&self, job: &Job) -> Result<Option<Vec<Arc<OpenBlock>>>> {
        let view = self.options.catalog.view();
        let mut inputs = Vec::with_capacity(job.inputs.len());
        for record in &job.inputs {
            if view.block(record.id).is_none() {
                return Ok(None);
            }
            inputs.push(self.options.blocks.open(&view, record).await?);
        }
        Ok(Some(inputs))
    }

    /// Merges into a scratch file, on a blocking thread.
    async fn merge(
        &self,
        object: ObjectId,
        inputs: &[Arc<OpenBlock>],
        keeps: Option<TracePredicate>,
    ) -> Result<Merged> {
        let inputs: Vec<Block> = inputs.iter().map(|open| open.block().clone()).collect();
        let (dir, options) = (self.options.scratch_dir.clone(), self.merge);
        // Dropping this future drops `cancel_guard`, which cancels the thread.
        let (cancel_guard, mut cancelled) = watch::channel(());
        let runtime = tokio::runtime::Handle::current();
        let thread = tokio::task::spawn_blocking(move || {
            let (file, sink) = ScratchFile::create(dir.join(format!("{}.parquet", object.0)))?;
            let writing = async {
                match keeps {
                    Some(keeps) => block::rewrite(&inputs[0], &*keeps, sink).await,
                    None => block::merge(&inputs, sink, options).await,
                }
            };
            let merged = runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = cancelled.changed() => None,
                    merged = writing => Some(merged),
                }
            });
            let Some(merged) = merged else { return Ok(None) };
            let (sink, summary) = merged?;
            let checksum = file.finish(sink)?;
            Ok::<_, Error>(Some(Merged {
                file,
                checksum,
                summary,
            }))
        });
        let merged = thread.await.expect("a merge does not panic")?;
        drop(cancel_guard);
        Ok(merged.expect("a merge ends early only when its future is dropped"))
    }

    async fn record(
        &self,
        job: &Job,
        object: ObjectId,
        inputs: &[Arc<OpenBlock>],
        summary: &BlockSummary,
    ) -> Result<Option<BlockRecord>> {
        let Some(section) = summary.sections.first().filter(|section| section.traces.is_some()) else {
            return Ok(None);
        };
        let view = self.options.catalog.view();
        let listed = splits::of_result(&self.options.blocks, &view, job, inputs, &section.split_traces).await?;
        let level = job.inputs.iter().map(|input| input.level).max().unwrap_or(0);
        let record = record_of_section(section, (self.options.new_block_id)(), object, listed);
        Ok(record.map(|mut record| {
            record.level = level.saturating_add(1);
            // The block's summary still counts removed spans, so queries and retention need the inputs' time range.
            for input in &job.inputs {
                record.min_unix_nanos = record.min_unix_nanos.min(input.min_unix_nanos);
                record.max_unix_nanos = record.max_unix_nanos.max(input.max_unix_nanos);
            }
            record
        }))
    }

    async fn replace(&self, job: &Job, object: ObjectRecord, record: BlockRecord) -> Result<Outcome> {
        let (id, object_id, key) = (record.id, object.id, Arc::clone(&object.path));
        let command = Command::Replace {
            old: job.inputs.iter().map(|input| input.id).collect(),
            objects: vec![object],
            records: vec![record],
        };
        let outcome = self.options.catalog.change(command).await;
        let view = self.options.catalog.view();
        if outcome.is_ok() || view.knows_object(object_id) {
            return Ok(Outcome::Merged(id));
        }
        if is_certainly_lost(&view, job, object_id) {
            // Best effort: the garbage collector would delete the object a day later.
            if let Err(error) = self.options.store.delete(&key).await {
                tracing::debug!(%key, %error, "cannot delete the result of a merge that lost to a concurrent change");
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
