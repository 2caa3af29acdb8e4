//! Finds the blocks that hold traces to be erased. The leader divides the blocks into jobs, so that all nodes read the
//! Bloom filters.

use std::sync::Arc;

use catalog::{BlockRecord, Catalog, CatalogView};
use futures::stream::{self, StreamExt as _};
use model::{TenantId, TraceId};
use shard::jobs::{JobOutput, JobRunner, JobSpec, TRACES_MAX};

/// Blocks of one job. Their records take at most 8 MiB of its message, and their filters about 100 MB of reads.
const BLOCKS_PER_JOB: usize = 32;
/// Trace ids of one job.
const TRACES_PER_JOB: usize = TRACES_MAX / 2;
/// Jobs that run or wait for a slot. Few enough that merges get their turn.
const JOBS_IN_FLIGHT: usize = 16;

/// The traces that a block may hold, ascending, or why that is unknown. Empty only if it holds none.
pub(crate) type HeldTraces = Result<Vec<TraceId>, String>;

/// Probes `records`, blocks of `tenant` in ascending order of their ids, for `traces`. The results are in that order.
pub(crate) async fn probe(
    runner: &dyn JobRunner,
    view: &CatalogView,
    tenant: &TenantId,
    records: &[Arc<BlockRecord>],
    traces: &Arc<[TraceId]>,
) -> Vec<HeldTraces> {
    let mut held: Vec<HeldTraces> = vec![Ok(Vec::new()); records.len()];
    if records.is_empty() {
        return held;
    }
    for traces in traces.chunks(TRACES_PER_JOB) {
        let mut hashes: Vec<u64> = traces.iter().map(|trace| tenant.placement_hash(trace)).collect();
        hashes.sort_unstable();
        let is_in_range = |at: &usize| {
            let (first, last) = records[*at].extent.hashes.unwrap_or((0, u64::MAX));
            let next = hashes.get(hashes.partition_point(|hash| *hash < first));
            next.is_some_and(|hash| *hash <= last)
        };
        let positions: Vec<usize> = (0..records.len()).filter(is_in_range).collect();
        let traces: Arc<[TraceId]> = traces.into();
        let jobs = positions.chunks(BLOCKS_PER_JOB).map(|batch| {
            let batch = batch.iter().map(|at| Arc::clone(&records[*at])).collect();
            probe_batch(runner, view, batch, Arc::clone(&traces))
        });
        let jobs: Vec<_> = jobs.collect();
        let found: Vec<HeldTraces> = stream::iter(jobs).buffered(JOBS_IN_FLIGHT).concat().await;
        for (at, found) in positions.into_iter().zip(found) {
            match (&mut held[at], found) {
                (Ok(known), Ok(more)) => known.extend(more),
                (known, Err(reason)) => *known = Err(reason),
                (Err(_), Ok(_)) => {}
            }
        }
    }
    held
}

/// One result for each of `records`.
async fn probe_batch(
    runner: &dyn JobRunner,
    view: &CatalogView,
    records: Vec<Arc<BlockRecord>>,
    traces: Arc<[TraceId]>,
) -> Vec<HeldTraces> {
    let mut held = Vec::with_capacity(records.len());
    while held.len() < records.len() {
        let job = JobSpec::Probe {
            blocks: Catalog::of(view.only(&records[held.len()..])),
            traces: Arc::clone(&traces),
        };
        match runner.run(job).await {
            Ok(JobOutput::Held(more)) if (1..=records.len() - held.len()).contains(&more.len()) => held.extend(more),
            Ok(_) => held.resize(records.len(), Err("a node gave no result for it".to_owned())),
            Err(error) => held.resize(records.len(), Err(error.to_string())),
        }
    }
    held
}
