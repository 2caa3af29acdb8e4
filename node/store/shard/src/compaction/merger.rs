//! A worker's part of a merge or a rewrite: reads the inputs, writes and uploads the result, and commits nothing.

use std::path::PathBuf;
use std::sync::Arc;

use block::{Block, BlockSummary, MERGE_READS_IN_FLIGHT, MergeOptions, SectionSummary};
use catalog::{BlockRecord, CatalogView, Command, DeleteReason, ObjectId, ObjectRecord};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use model::{BlockId, TraceId};
use tokio::sync::watch;

use super::CompactorOptions;
use super::picker::{Job, ROW_BYTES};
use super::splits;
use crate::blocks::{Blocks, OpenBlock};
use crate::catalog_client::CatalogClient;
use crate::error::{Error, Result};
use crate::flush::record_of_section;
use crate::housekeeping::{HousekeepingMetrics, count};
use crate::jobs::{JobFailure, JobOutput, JobRunner, JobSpec};
use crate::scratch::ScratchFile;
use crate::store::Store;

/// Selects the traces that a rewrite keeps.
pub type TracePredicate = Arc<dyn Fn(&TraceId) -> bool + Send + Sync>;

/// Selects services by name.
pub type ServicePredicate = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// The changes that a rewrite makes to a block.
#[derive(Clone)]
pub enum Rewrite {
    /// The result counts as thinned.
    Thin { keeps: TracePredicate },
    /// The summary no longer names the services of `forgets`.
    Erase {
        keeps: TracePredicate,
        forgets: ServicePredicate,
    },
}

impl std::fmt::Debug for Rewrite {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rewrite").finish_non_exhaustive()
    }
}

/// Writes merged blocks. Several jobs may run at once.
///
/// Errors, cancel: the catalog's blocks are unchanged, and the garbage collector deletes any upload. The merging thread
/// stops at its next read.
pub struct Merger {
    scratch_dir: PathBuf,
    store: Store,
    catalog: Arc<dyn CatalogClient>,
    blocks: Arc<Blocks>,
    new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
    metrics: Arc<HousekeepingMetrics>,
    options: MergeOptions,
}

impl std::fmt::Debug for Merger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Merger").finish_non_exhaustive()
    }
}

/// A merged block on local disk.
struct Merged {
    file: ScratchFile,
    checksum: u64,
    summary: BlockSummary,
}

/// Runs merges, and refuses other jobs.
impl JobRunner for Merger {
    fn run(&self, job: JobSpec) -> BoxFuture<'_, Result<JobOutput>> {
        Box::pin(async move {
            match job {
                JobSpec::Merge { inputs } => self.merge(&inputs).await,
                _ => Err(JobFailure::unexpected()),
            }
        })
    }
}

impl Merger {
    pub(super) fn new(options: &CompactorOptions) -> Self {
        let batch_rows = options.settings.job_memory_bytes() / 4 / ROW_BYTES;
        Self {
            scratch_dir: options.scratch_dir.clone(),
            store: options.store.clone(),
            catalog: Arc::clone(&options.catalog),
            blocks: Arc::clone(&options.blocks),
            new_block_id: Arc::clone(&options.new_block_id),
            metrics: Arc::clone(&options.metrics),
            options: MergeOptions {
                batch_rows: MergeOptions::default()
                    .batch_rows
                    .min(u32::try_from(batch_rows).unwrap_or(u32::MAX)),
            },
        }
    }

    /// Merges blocks of one tenant.
    pub async fn merge(&self, inputs: &[BlockId]) -> Result<JobOutput> {
        let view = self.catalog.view();
        let Some(job) = job_of(&view, inputs) else {
            return Ok(JobOutput::Obsolete);
        };
        let Some((record, merged)) = self.write(&view, &job, None).await? else {
            return Err(Error::Ring("a merge of blocks with spans has none".to_owned()));
        };
        count(&self.metrics.merged_bytes_in, job.bytes());
        count(&self.metrics.merged_bytes_out, record.bytes);
        self.upload(inputs, record, &merged).await
    }

    /// Writes a block again with some of its traces, and with its summary and times. Below feature level 2 a block must
    /// have spans: if none is kept, the output deletes the block.
    pub async fn rewrite(&self, block: BlockId, rewrite: Rewrite) -> Result<JobOutput> {
        let view = self.catalog.view();
        let Some(job) = job_of(&view, &[block]) else {
            return Ok(JobOutput::Obsolete);
        };
        let thins = matches!(rewrite, Rewrite::Thin { .. });
        let written = self.write(&view, &job, Some(rewrite)).await?;
        count(&self.metrics.rewritten_bytes_in, job.bytes());
        let Some((mut record, merged)) = written else {
            return Ok(JobOutput::change(Command::Delete {
                ids: vec![block],
                reason: DeleteReason::Operator,
            }));
        };
        record.extent.is_thinned |= thins;
        self.upload(&[block], record, &merged).await
    }

    /// Writes the result into a scratch file; `None` if the catalog cannot record it.
    async fn write(
        &self,
        view: &CatalogView,
        job: &Job,
        rewrite: Option<Rewrite>,
    ) -> Result<Option<(BlockRecord, Merged)>> {
        let opening: Vec<_> = job.inputs.iter().map(|record| self.blocks.open(view, record)).collect();
        let opening = stream::iter(opening).buffered(MERGE_READS_IN_FLIGHT);
        let inputs: Vec<_> = opening.try_collect().await?;
        let object = ObjectId((self.new_block_id)());
        let merged = self.merge_rows(object, &inputs, rewrite).await?;
        let record = self.record(job, object, &inputs, &merged.summary).await?;
        Ok(record.map(|record| (record, merged)))
    }

    async fn upload(&self, inputs: &[BlockId], record: BlockRecord, merged: &Merged) -> Result<JobOutput> {
        let id = record.object;
        self.catalog.change(Command::Announce { object: id }).await?;
        // The view now includes every change before the announcement. So spans of a block that was erased are never
        // uploaded under an announcement that erasure has not seen, however long this node was cut off.
        if job_of(&self.catalog.view(), inputs).is_none() {
            self.catalog.change(Command::Withdraw { objects: vec![id] }).await?;
            return Ok(JobOutput::Obsolete);
        }
        let (key, bytes) = (Store::merged_key(&record.tenant, id), merged.summary.bytes);
        let etag = self.store.upload_file(&key, merged.file.path(), bytes).await?;
        let object = ObjectRecord {
            id,
            path: Arc::from(key),
            bytes,
            // The footer follows the index section to the end of the object.
            footer: (record.index.range().end..bytes).into(),
            checksum: merged.checksum,
            etag,
        };
        Ok(JobOutput::change(Command::Replace {
            old: inputs.to_vec(),
            objects: vec![object],
            records: vec![record],
        }))
    }

    /// Merges into a scratch file, on a blocking thread.
    async fn merge_rows(
        &self,
        object: ObjectId,
        inputs: &[Arc<OpenBlock>],
        rewrite: Option<Rewrite>,
    ) -> Result<Merged> {
        let inputs: Vec<Block> = inputs.iter().map(|open| open.block().clone()).collect();
        let (dir, options) = (self.scratch_dir.clone(), self.options);
        // Dropping this future drops `cancel_guard`, which cancels the thread.
        let (cancel_guard, mut cancelled) = watch::channel(());
        let runtime = tokio::runtime::Handle::current();
        let thread = tokio::task::spawn_blocking(move || {
            let (file, sink) = ScratchFile::create(dir.join(format!("{}.parquet", object.0)))?;
            let writing = async {
                match rewrite {
                    Some(Rewrite::Thin { keeps }) => block::rewrite(&inputs[0], &*keeps, sink).await,
                    Some(Rewrite::Erase { keeps, forgets }) => {
                        block::rewrite_forgetting(&inputs[0], &*keeps, &*forgets, sink).await
                    }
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
        let is_recordable = |section: &&SectionSummary| section.traces.is_some() || self.catalog.is_scaled_out();
        let Some(mut section) = summary.sections.first().filter(is_recordable).cloned() else {
            return Ok(None);
        };
        if section.traces.is_none() {
            (section.traces, section.totals.min_start) = (Some(Default::default()), u64::MAX);
        }
        let view = self.catalog.view();
        let listed = splits::of_result(&self.blocks, &view, job, inputs, &section.split_traces).await?;
        let level = job.inputs.iter().map(|input| input.level).max().unwrap_or(0);
        let record = record_of_section(&section, (self.new_block_id)(), object, listed);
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
}

/// The job of these blocks; `None` if one has left the catalog.
fn job_of(view: &CatalogView, inputs: &[BlockId]) -> Option<Job> {
    let records = inputs.iter().map(|id| view.block(*id).map(Arc::clone));
    let inputs: Vec<_> = records.collect::<Option<_>>()?;
    let tenant = inputs.first()?.tenant.clone();
    Some(Job { tenant, inputs })
}
