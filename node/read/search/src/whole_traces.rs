//! Scans every trace of a window with a visitor function, complete and exactly once.
//!
//! The visitor skips traces that may have parts in other chunks, and returns the ids of those that it needs. These
//! traces are joined after all chunks have been scanned, and passed to the visitor as further chunks. Other nodes take
//! part only if the visitor has a [`Remote`] counterpart.

use std::collections::BTreeMap;
use std::sync::Arc;

use comparison::scan::Stride;
use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::Inspected;
use query::budget::Budget;
use query::source::{Chunk, TimeRange};

use crate::context::QueryContext;
use crate::error::Result;
use crate::executor::{self, ChunkOutcome, ScanOperator};
use crate::job::Job;
use crate::remote_plan::RemotePlan;
use crate::remote_scan::{RemoteMatches, RemoteQuery};
use crate::scan_plan::{ScanPlanner, SplitTraceHandling};
use crate::snapshot::Snapshot;
use crate::split_set::SplitSet;
use crate::stage::{Stage, StageRange, Stages};
use crate::stats::ScanStats;

/// Receives a chunk and a predicate for split traces; returns the split traces to be joined. Called from several
/// threads at once.
pub type Visitor =
    Box<dyn Fn(&dyn Chunk, &dyn Fn(&TraceId) -> bool, &Budget) -> query::Result<Vec<TraceId>> + Send + Sync>;

/// Merges an encoded result; false if it cannot be decoded.
type Merge = Arc<dyn Fn(&[u8], &Budget) -> query::Result<bool> + Send + Sync>;

/// A visitor's counterpart on other nodes.
pub(crate) struct Remote {
    /// The plan for the next remote scan.
    pub(crate) plan: Box<dyn Fn() -> RemotePlan + Send + Sync>,
    pub(crate) merge: Merge,
}

/// Memory charged per trace that is waiting to be joined.
const JOIN_BYTES: usize = 160;

struct WholeTraces {
    visitor: Visitor,
    remote: Option<Remote>,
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
    scan_with(
        snapshot,
        window,
        SplitTraceHandling::Join,
        Stride::NONE,
        context,
        visitor,
        None,
    )
    .await
}

/// [`scan`], with other nodes. With [`SplitTraceHandling::Ignore`] no trace counts as split. A stride visits
/// chunks evenly over time, and none outside the window.
pub(crate) async fn scan_with(
    snapshot: &Arc<Snapshot>,
    window: TimeRange,
    split_handling: SplitTraceHandling,
    stride: Stride,
    context: &QueryContext,
    visitor: Visitor,
    remote: Option<Remote>,
) -> Result<ScanStats> {
    let mut stats = ScanStats::default();
    if split_handling == SplitTraceHandling::Join {
        stats.missing.extend(snapshot.thinned_note(window));
    }
    if let Some(merge) = remote.as_ref().map(|remote| Arc::clone(&remote.merge)) {
        let merge = move |found: &[u8], budget: &Budget| merge(found, budget);
        let (leaders, tenant) = (&snapshot.scanned, &snapshot.tenant);
        leaders.merge(tenant, context, &mut stats, merge).await?;
    }
    let scan = WholeTraces::new(window, visitor, remote);
    let mut planner = ScanPlanner::new(snapshot, context, window, split_handling, &mut stats);
    let mut seen = [0; 2];
    while let Some((mut jobs, stage)) = planner.next(&mut stats).await {
        if stride.skips_chunks() {
            jobs.retain(|job| {
                let part = stride.part_of(job.latest_start());
                job.outside().is_none() && job.may_start_in(window) && {
                    seen[part] += 1;
                    (seen[part] - 1) % stride.steps[part].max(1) == 0
                }
            });
        }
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

/// Visits row groups for the coordinating node. Returns the traces in `split` that it has to join, each with the latest
/// start in its chunks.
pub(crate) async fn scan_row_groups(
    snapshot: &Arc<Snapshot>,
    window: TimeRange,
    split: SplitSet,
    jobs: Vec<Job>,
    context: &QueryContext,
    visitor: Visitor,
    stats: &mut ScanStats,
) -> Result<Vec<(TraceId, u64)>> {
    let scan = WholeTraces::new(window, visitor, None);
    scan.stages.enter(Stage {
        split,
        ..Stage::default()
    });
    executor::run(snapshot, context, &scan, jobs, stats).await?;
    let joins = std::mem::take(&mut *scan.joins.lock()).into_iter();
    Ok(joins.map(|(trace, (_, latest_start))| (trace, latest_start)).collect())
}

impl WholeTraces {
    fn new(window: TimeRange, visitor: Visitor, remote: Option<Remote>) -> Arc<Self> {
        Arc::new(Self {
            visitor,
            remote,
            window,
            stages: Stages::default(),
            joins: Mutex::default(),
        })
    }

    fn add_joins(&self, split: impl IntoIterator<Item = (TraceId, u64)>, budget: &Budget) -> query::Result<()> {
        let seen_in = StageRange::of(self.stages.current().number);
        let mut joins = self.joins.lock();
        let before = joins.len();
        for (trace, latest_start) in split {
            let (stages, latest) = joins.entry(trace).or_insert((seen_in, 0));
            stages.add(seen_in);
            *latest = latest_start.max(*latest);
        }
        let added = joins.len() - before;
        drop(joins);
        budget.hold(added * JOIN_BYTES)
    }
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
        let latest_start = chunk.start_range().end_unix_nanos;
        self.add_joins(split.into_iter().map(|trace| (trace, latest_start)), budget)?;
        Ok(ChunkOutcome::Inspected(Inspected::default()))
    }

    fn merge_part(&self, (): (), _: &Budget) -> query::Result<()> {
        Ok(())
    }

    fn runs_remotely(&self) -> bool {
        self.remote.is_some() && self.stages.current().split.is_listed()
    }

    fn may_run_remotely(&self, job: &Job) -> bool {
        job.outside().is_none()
    }

    fn remote_query(&self, blocks: &[BlockId]) -> Option<RemoteQuery> {
        Some(RemoteQuery {
            plan: (self.remote.as_ref()?.plan)(),
            floor: None,
            split: self.stages.current().split.listed_for(blocks)?,
        })
    }

    fn merge_remote(&self, found: RemoteMatches, budget: &Budget) -> query::Result<bool> {
        match (found, &self.remote) {
            (RemoteMatches::Compared(found, joins), Some(remote)) if (remote.merge)(&found, budget)? => {
                self.add_joins(joins, budget).map(|()| true)
            }
            _ => Ok(false),
        }
    }
}
