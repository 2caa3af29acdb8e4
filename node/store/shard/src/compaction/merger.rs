//! A worker's part of a merge or a rewrite: reads the inputs, writes and uploads the result, and commits nothing.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use block::{Block, BlockSummary, Clustering, MERGE_READS_IN_FLIGHT, Merge, MergeOptions, SeparatedSeam, Separation};
use catalog::{BlockExtent, BlockRecord, CatalogView, Command, ObjectId, ObjectRecord, Settlement, Spread};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use model::{BlockId, TimeCoverage, TraceId};
use tokio::sync::watch;

use super::CompactorOptions;
use super::picker::{Job, ROW_BYTES};
use super::splits;
use crate::cataloging::announcements::{announce, withdraw_if_refused};
use crate::cataloging::catalog_client::CatalogClient;
use crate::disk::scratch::{ScratchFile, SpillFile};
use crate::error::{Error, Result};
use crate::flush::record_of_section;
use crate::housekeeping::{HousekeepingMetrics, count};
use crate::jobs::{JobFailure, JobOutput, JobRunner, JobSpec, JobThreads};
use crate::read::aligned_reader::AlignedReader;
use crate::read::blocks::shared_traces::FoundShared;
use crate::read::blocks::{Blocks, OpenBlock};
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
    threads: JobThreads,
    options: MergeOptions,
    row_group_spans: u32,
}

impl std::fmt::Debug for Merger {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Merger").finish_non_exhaustive()
    }
}

/// A merged block on local disk.
struct Merged {
    object: ObjectId,
    file: ScratchFile,
    checksum: u64,
    summary: BlockSummary,
    /// See [`SeparatedSeam::traces`].
    traces: BTreeSet<TraceId>,
}

/// Runs merges, and refuses other jobs.
impl JobRunner for Merger {
    fn run(&self, job: JobSpec) -> BoxFuture<'_, Result<JobOutput>> {
        Box::pin(async move {
            match job {
                JobSpec::Merge { inputs } => self.merge(&inputs, false).await,
                JobSpec::Settle { inputs } => self.merge(&inputs, true).await,
                _ => Err(JobFailure::unexpected()),
            }
        })
    }
}

impl Merger {
    pub(super) fn new(options: &CompactorOptions) -> Self {
        let batch_rows = u32::try_from(options.settings.job_memory_bytes() / 4 / ROW_BYTES).unwrap_or(u32::MAX);
        Self {
            scratch_dir: options.scratch_dir.clone(),
            store: options.store.clone(),
            catalog: Arc::clone(&options.catalog),
            blocks: Arc::clone(&options.blocks),
            new_block_id: Arc::clone(&options.new_block_id),
            metrics: Arc::clone(&options.metrics),
            threads: options.threads.clone(),
            options: MergeOptions {
                batch_rows: MergeOptions::default().batch_rows.min(batch_rows),
            },
            row_group_spans: batch_rows.min(options.settings.row_group_spans.unwrap_or(u32::MAX)),
        }
    }

    /// See [`Job::settles`].
    async fn merge(&self, inputs: &[BlockId], settles: bool) -> Result<JobOutput> {
        let view = self.catalog.view();
        let Some(job) = job_of(&view, inputs).map(|job| Job { settles, ..job }) else {
            return Ok(JobOutput::Obsolete);
        };
        let results = match job.is_batch() {
            true => vec![Box::pin(self.write_batch(&view, &job)).await?],
            false => Vec::from_iter(
                self.write(&view, &job, None)
                    .await?
                    .into_iter()
                    .map(|(record, merged)| (vec![record], merged)),
            ),
        };
        if results.is_empty() {
            return Err(Error::Ring("a merge of blocks with spans has none".to_owned()));
        }
        count(&self.metrics.merged_bytes_in, job.bytes());
        count(
            &self.metrics.merged_bytes_out,
            results
                .iter()
                .flat_map(|(records, _)| records)
                .map(|record| record.bytes)
                .sum(),
        );
        self.upload(inputs, results).await
    }

    /// Writes a block again with some of its traces, and with its times. If none is kept, the block remains for its summary.
    #[boxed::future]
    pub async fn rewrite(&self, block: BlockId, rewrite: Rewrite) -> Result<JobOutput> {
        let view = self.catalog.view();
        let Some(job) = job_of(&view, &[block]) else {
            return Ok(JobOutput::Obsolete);
        };
        let thins = matches!(rewrite, Rewrite::Thin { .. });
        let written = self.write(&view, &job, Some(rewrite)).await?.pop();
        count(&self.metrics.rewritten_bytes_in, job.bytes());
        let (mut record, merged) = written.ok_or_else(JobFailure::unexpected)?;
        record.extent.is_thinned |= thins;
        record.extent.settlement.clone_from(&job.inputs[0].extent.settlement);
        self.upload(&[block], vec![(vec![record], merged)]).await
    }

    /// Writes the results into scratch files: the main block and the seam, as far as the catalog needs and can record them.
    async fn write(
        &self,
        view: &CatalogView,
        job: &Job,
        rewrite: Option<Rewrite>,
    ) -> Result<Vec<(BlockRecord, Merged)>> {
        let inputs = open_inputs(&self.blocks, view, job).await?;
        let shared = splits::find(&self.blocks, view, job, &inputs).await?;
        let separation = Arc::new(splits::separation(job, &shared));
        let is_thinned = job.inputs.iter().any(|input| input.extent.is_thinned);
        let written = self
            .merge_rows(&inputs, rewrite, is_thinned, Arc::clone(&separation))
            .await?;
        let has_spans = |at: usize| {
            written
                .get(at)
                .is_some_and(|merged| merged.summary.sections.iter().any(|section| section.traces.is_some()))
        };
        let (has_main_spans, has_seam) = (has_spans(0), has_spans(1));
        let has_main = has_main_spans || !has_seam;
        let mut results = Vec::new();
        for (merged, is_seam) in written.into_iter().zip([false, true]) {
            let mut shared = shared.clone();
            shared.holders.retain_mut(|(_, traces)| {
                traces.retain(|trace| {
                    merged.traces.contains(trace) || (!is_seam && separation.traces.binary_search(trace).is_err())
                });
                !traces.is_empty()
            });
            let role = match (is_seam, has_main, has_seam) {
                (false, true, _) => Role::Main,
                (true, true, true) => Role::Seam,
                (true, false, true) => Role::SeamWithSummary,
                _ => continue,
            };
            let record = self.record(job, &merged, shared, role);
            results.push((record.ok_or_else(JobFailure::unexpected)?, merged));
        }
        Ok(results)
    }

    /// Writes a block for each tenant of a batch into one scratch file.
    async fn write_batch(&self, view: &CatalogView, batch: &Job) -> Result<(Vec<BlockRecord>, Merged)> {
        let blocks = Blocks::new(
            self.store.clone(),
            AlignedReader::for_task(&self.store, view),
            &self.scratch_dir,
            crate::read::cache::Caches::with_pools_of(1 << 20),
        );
        let jobs = batch.by_tenant();
        let mut inputs = Vec::new();
        let mut shared = Vec::new();
        for job in &jobs {
            let opened = open_inputs(&blocks, view, job).await?;
            shared.push(splits::find(&blocks, view, job, &opened).await?);
            inputs.extend(
                opened
                    .iter()
                    .map(|open| open.block().clone().with_rules(self.blocks.rules.clone())),
            );
            // The reads are mostly served from memory, and would never yield.
            tokio::task::yield_now().await;
        }
        let object = ObjectId((self.new_block_id)());
        let path = self.scratch_dir.join(format!("{}.parquet", object.0));
        let options = self.options;
        let merged = self
            .on_job_thread(async move {
                let (file, sink) = ScratchFile::create(path)?;
                let (sink, summary) = block::merge_by_tenant(&inputs, sink, options).await?;
                Ok(Merged {
                    object,
                    checksum: file.finish(sink)?,
                    file,
                    summary,
                    traces: BTreeSet::new(),
                })
            })
            .await?;
        let records = jobs
            .iter()
            .zip(shared)
            .map(|(job, shared)| self.record(job, &merged, shared, Role::Main));
        Ok((
            records.collect::<Option<_>>().ok_or_else(JobFailure::unexpected)?,
            merged,
        ))
    }

    async fn upload(&self, inputs: &[BlockId], results: Vec<(Vec<BlockRecord>, Merged)>) -> Result<JobOutput> {
        let ids: Vec<_> = results.iter().map(|(_, merged)| merged.object).collect();
        for &object in &ids {
            announce(&*self.catalog, object).await?;
        }
        // The view now includes every change before the announcement. So spans of a block that was erased are never
        // uploaded under an announcement that erasure has not seen, however long this node was cut off.
        if job_of(&self.catalog.view(), inputs).is_none() {
            self.catalog.change(Command::Withdraw { objects: ids }).await?;
            return Ok(JobOutput::Obsolete);
        }
        let (mut objects, mut records) = (Vec::new(), Vec::new());
        for (blocks, merged) in results {
            let record = blocks.last().ok_or_else(JobFailure::unexpected)?;
            let key = if blocks.len() > 1 {
                Store::batch_key(record.object)
            } else {
                Store::merged_key(&record.tenant, record.object)
            };
            let bytes = merged.summary.bytes;
            let upload = self.store.upload_file(&key, merged.file.path(), bytes).await;
            let etag = withdraw_if_refused(&*self.catalog, &ids[objects.len()..], upload).await?;
            objects.push(ObjectRecord {
                id: record.object,
                path: Arc::from(key),
                bytes,
                // The footer follows the last index section to the end of the object.
                footer: (record.index.range().end..bytes).into(),
                checksum: merged.checksum,
                etag,
            });
            records.extend(blocks);
        }
        let old = inputs.to_vec();
        Ok(JobOutput::change(Command::Replace { old, objects, records }))
    }

    /// Merges into scratch files, on a blocking thread. A seam is the second result.
    async fn merge_rows(
        &self,
        inputs: &[Arc<OpenBlock>],
        rewrite: Option<Rewrite>,
        is_thinned: bool,
        separation: Arc<Separation>,
    ) -> Result<Vec<Merged>> {
        let inputs: Vec<Block> = inputs
            .iter()
            .map(|open| open.block().clone().with_rules(self.blocks.rules.clone()))
            .collect();
        let (dir, options, new_id) = (self.scratch_dir.clone(), self.options, Arc::clone(&self.new_block_id));
        let row_group_spans = self.row_group_spans;
        let writing = async move {
            let mut merge = Merge::new(&inputs, options);
            if rewrite.is_none() {
                let spill = SpillFile::create(dir.join(format!("{}.spill", new_id())))?;
                merge = merge.with_clustering(Clustering::new(row_group_spans, spill));
            }
            let mut files = Vec::new();
            let mut create = || {
                let object = ObjectId(new_id());
                let (file, sink) = ScratchFile::create(dir.join(format!("{}.parquet", object.0)))?;
                // A merge that begins again discards its files.
                if files.len() == 2 {
                    files.clear();
                }
                files.push((object, file));
                Ok::<_, Error>(sink)
            };
            let alone = |(sink, summary)| {
                vec![SeparatedSeam {
                    sink,
                    summary,
                    traces: BTreeSet::new(),
                }]
            };
            let written = match rewrite {
                Some(Rewrite::Thin { keeps }) => alone(block::rewrite(&inputs[0], &*keeps, create()?).await?),
                Some(Rewrite::Erase { keeps, .. }) if !is_thinned => {
                    alone(block::rewrite_recounting(&inputs[0], &*keeps, create()?).await?)
                }
                Some(Rewrite::Erase { keeps, forgets }) => {
                    alone(block::rewrite_forgetting(&inputs[0], &*keeps, &*forgets, create()?).await?)
                }
                None if is_thinned => alone(merge.adding_summaries(create()?).await?),
                None if separation.traces.is_empty() => alone(merge.recounting(create()?).await?),
                None => {
                    let sinks = || {
                        create()
                            .and_then(|main| Ok([main, create()?]))
                            .map_err(std::io::Error::other)
                    };
                    merge.separating(sinks, &separation).await?.into()
                }
            };
            let finished =
                files
                    .into_iter()
                    .zip(written)
                    .map(|((object, file), SeparatedSeam { sink, summary, traces })| {
                        let checksum = file.finish(sink)?;
                        Ok(Merged {
                            object,
                            file,
                            checksum,
                            summary,
                            traces,
                        })
                    });
            finished.collect::<Result<Vec<_>>>()
        };
        self.on_job_thread(writing).await
    }

    async fn on_job_thread<T: Send + 'static>(
        &self,
        writing: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        // Dropping this future drops `cancel_guard`, which cancels the thread.
        let (cancel_guard, mut cancelled) = watch::channel(());
        let writing = self_tracing::Span::child("write").run(Box::pin(writing));
        let thread = self.threads.block_on(async move {
            tokio::select! {
                biased;
                _ = cancelled.changed() => None,
                merged = writing => Some(merged),
            }
        });
        let merged = thread.await.expect("a merge does not panic");
        drop(cancel_guard);
        merged.expect("a merge ends early only when its future is dropped")
    }

    fn record(&self, job: &Job, merged: &Merged, mut shared: FoundShared, role: Role) -> Option<BlockRecord> {
        let mut section = merged
            .summary
            .sections
            .iter()
            .find(|section| section.tenant == job.tenant)?
            .clone();
        if section.traces.is_none() {
            (section.traces, section.totals.min_start) = (Some(Default::default()), u64::MAX);
        }
        let mut extent = BlockExtent::merged(job.inputs.iter().map(|input| &**input));
        // Another seam may be in a merge that has not seen these inputs. A seam that is made of seams names no further one, or two would
        // have each other written again for ever.
        let is_first = !job.inputs.iter().any(|input| input.is_seam());
        let is_inherited = |holder: &BlockRecord| {
            let mut settlements = job.inputs.iter().map(|input| &input.extent.settlement);
            settlements
                .any(|settlement| matches!(settlement, Settlement::Seam { holders } if holders.contains(&holder.id)))
        };
        let holders = shared
            .holders
            .iter()
            .filter(|(holder, _)| is_first || !holder.is_seam() || is_inherited(holder));
        extent.settlement = match role {
            Role::Main if !job.settles => Settlement::Pending,
            Role::Main => Settlement::Settled,
            Role::Seam | Role::SeamWithSummary => Settlement::Seam {
                holders: holders.map(|(holder, _)| holder.id).collect(),
            },
        };
        // A summary may still count removed spans, so queries and retention need the inputs' time range. Each seam is made from an
        // earlier one, and would cover all times if it kept their beginning.
        let from = if role == Role::Seam {
            section.totals.min_start
        } else {
            0
        };
        let later = extent.times.intervals().iter().filter(|(_, end)| from <= *end);
        extent.times = later.map(|(start, end)| (from.max(*start), *end)).collect();
        if role == Role::Seam {
            extent.spread = Spread::default();
        }
        shared.add(section.split_traces.iter().copied(), &TimeCoverage::default());
        let mut record = record_of_section(
            &section,
            (self.new_block_id)(),
            merged.object,
            shared.into_record(extent),
        )?;
        for input in &job.inputs {
            record.level = record.level.max(input.level.saturating_add(1));
            record.min_unix_nanos = record.min_unix_nanos.min(input.min_unix_nanos.max(from));
            record.max_unix_nanos = record.max_unix_nanos.max(input.max_unix_nanos);
        }
        Some(record)
    }
}

/// Which of a job's results a block is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Main,
    Seam,
    SeamWithSummary,
}

async fn open_inputs(blocks: &Blocks, view: &CatalogView, job: &Job) -> Result<Vec<Arc<OpenBlock>>> {
    let opening = Vec::from_iter(job.inputs.iter().map(|record| blocks.open_for_merge(view, record)));
    stream::iter(opening)
        .buffered(MERGE_READS_IN_FLIGHT)
        .try_collect()
        .await
}

/// The job of these blocks; `None` if one has left the catalog.
fn job_of(view: &CatalogView, inputs: &[BlockId]) -> Option<Job> {
    let records = inputs.iter().map(|id| view.block(*id).map(Arc::clone));
    let inputs: Vec<_> = records.collect::<Option<_>>()?;
    let tenant = inputs.first()?.tenant.clone();
    Some(Job {
        tenant,
        inputs,
        settles: false,
    })
}
