//! Scans every trace of a window with a visitor function, complete and exactly once.
//!
//! The visitor skips traces that may have parts in other chunks, and returns the ids of those that it needs. These
//! traces are joined after all chunks have been scanned, and passed to the visitor as further chunks. The scan is never
//! distributed.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TraceId;
use parking_lot::Mutex;
use query::Inspected;
use query::budget::Budget;
use query::source::{Chunk, TimeRange};

use crate::context::QueryContext;
use crate::error::Result;
use crate::executor::{self, ChunkOutcome, ScanOperator};
use crate::job::Job;
use crate::scan_plan::{ScanPlanner, SplitTraceHandling};
use crate::snapshot::Snapshot;
use crate::stage::{StageRange, Stages};
use crate::stats::ScanStats;

/// Receives a chunk and a predicate for split traces; returns the split traces to be joined. Called from several
/// threads at once.
pub type Visitor =
    Box<dyn Fn(&dyn Chunk, &dyn Fn(&TraceId) -> bool, &Budget) -> query::Result<Vec<TraceId>> + Send + Sync>;

/// Memory charged per trace that is waiting to be joined.
const JOIN_BYTES: usize = 160;

struct WholeTraces {
    visitor: Visitor,
    window: TimeRange,
    stages: Stages,
    /// Traces to be joined, with their stages and the latest start time of any chunk that holds them. Sorting by that
    /// time assigns the traces of neighbouring blocks to one thread.
    joins: Mutex<BTreeMap<TraceId, (StageRange, u64)>>,
}

/// Calls `visitor` for every chunk that overlaps `window`, and then for the split traces that it returned.
///
/// Errors: budget errors. Unreadable chunks are reported in the result instead.
pub async fn scan(
    snapshot: &Arc<Snapshot>,
    window: TimeRange,
    context: &QueryContext,
    visitor: Visitor,
) -> Result<ScanStats> {
    let mut stats = ScanStats::default();
    stats.missing.extend(snapshot.thinned_note(window));
    let scan = Arc::new(WholeTraces {
        visitor,
        window,
        stages: Stages::default(),
        joins: Mutex::default(),
    });
    let mut planner = ScanPlanner::new(snapshot, context, window, SplitTraceHandling::Join, &mut stats);
    while let Some((jobs, stage)) = planner.next(&mut stats).await {
        scan.stages.enter(stage);
        executor::run(snapshot, context, &scan, jobs, &mut stats).await?;
        planner.check_projected_bytes(&context.budget)?;
    }
    let mut joins: Vec<_> = std::mem::take(&mut *scan.joins.lock()).into_iter().collect();
    joins.sort_by_key(|(_, (stages, latest_start))| (stages.first(), *latest_start));
    let by_stage = joins.chunk_by(|(_, (one, _)), (_, (next, _))| one.first() == next.first());
    let by_thread = by_stage.flat_map(|traces| traces.chunks(traces.len().div_ceil(context.scheduler.at_once())));
    let jobs = by_thread.map(|traces| Job::Join {
        traces: traces.iter().map(|(trace, _)| *trace).collect(),
        latest_start: u64::MAX,
        places: scan.stages.places(traces.iter().map(|(_, (stages, _))| *stages)),
    });
    let jobs: Vec<Job> = jobs.collect();
    if !jobs.is_empty() {
        executor::run(snapshot, context, &scan, jobs, &mut stats).await?;
    }
    context.budget.release(joins.len() * JOIN_BYTES);
    Ok(stats)
}

impl ScanOperator for WholeTraces {
    type Part = ();

    fn may_match(&self, _: &Job, chunk: &dyn Chunk) -> bool {
        chunk.row_count() > 0 && chunk.time_range().overlaps(&self.window)
    }

    fn scan_chunk(&self, job: &Job, chunk: &dyn Chunk, (): &mut (), budget: &Budget) -> query::Result<ChunkOutcome> {
        if !self.may_match(job, chunk) {
            return Ok(ChunkOutcome::Skipped);
        }
        let stage = self.stages.current();
        let split = (self.visitor)(chunk, &|trace| stage.may_be_split(trace, job), budget)?;
        let (seen_in, latest_start) = (StageRange::of(stage.number), chunk.start_range().end_unix_nanos);
        let mut joins = self.joins.lock();
        let before = joins.len();
        for trace in split {
            let (stages, latest) = joins.entry(trace).or_insert((seen_in, 0));
            stages.add(seen_in);
            *latest = latest_start.max(*latest);
        }
        let added = joins.len() - before;
        drop(joins);
        budget.hold(added * JOIN_BYTES)?;
        Ok(ChunkOutcome::Inspected(Inspected::default()))
    }

    fn merge_part(&self, (): (), _: &Budget) -> query::Result<()> {
        Ok(())
    }
}
