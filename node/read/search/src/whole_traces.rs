//! Scans every trace of a window with a visitor function, complete and exactly once.
//!
//! The visitor skips traces that may have parts in other chunks, and returns the ids of those that it needs. These
//! traces are joined after all chunks have been scanned, and passed to the visitor as further chunks. Other nodes take
//! part only if the visitor has a [`Remote`] counterpart.

use std::sync::Arc;

use comparison::scan::Stride;
use model::{BlockId, TraceId};
use query::answer::Place;
use query::budget::Budget;
use query::source::{Chunk, TimeRange};

use crate::context::QueryContext;
use crate::driver::{Assignment, Driver};
use crate::error::Result;
use crate::job::Job;
use crate::operator::{ChunkOutcome, ScanOperator, Site};
use crate::remote_plan::RemotePlan;
use crate::scan_plan::SplitTraceHandling;
use crate::snapshot::Snapshot;
use crate::stage::Piece;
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

struct WholeTraces {
    visitor: Visitor,
    remote: Option<Remote>,
    window: TimeRange,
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
    let mut driver = Driver::new(
        snapshot,
        context,
        WholeTraces {
            visitor,
            remote,
            window,
        },
    );
    if split_handling == SplitTraceHandling::Join {
        driver.stats.missing.extend(snapshot.thinned_note(window));
    }
    if driver.operator.remote.is_some() {
        driver.merge_live().await?;
    }
    driver.plan(window, split_handling);
    let mut seen = [0; 2];
    let mut is_in_stride = |job: &Job| {
        let part = stride.part_of(job.latest_start());
        job.outside().is_none() && job.may_start_in(window) && {
            seen[part] += 1;
            (seen[part] - 1) % stride.steps[part].max(1) == 0
        }
    };
    driver
        .run_planned(|job| !stride.skips_chunks() || job.is_whole() || is_in_stride(job))
        .await?;
    Ok(driver.stats)
}

/// Visits row groups for the coordinating node. Returns the traces that it has to join.
pub(crate) async fn serve(
    snapshot: &Arc<Snapshot>,
    (window, visitor): (TimeRange, Visitor),
    assignment: Assignment,
    context: &QueryContext,
) -> Result<(Vec<(TraceId, Piece)>, ScanStats)> {
    let mut driver = Driver::new(
        snapshot,
        context,
        WholeTraces {
            visitor,
            remote: None,
            window,
        },
    );
    Ok((driver.serve(assignment).await?, driver.stats))
}

impl ScanOperator for WholeTraces {
    type Part = ();

    fn may_match(&self, _: &Site<'_>, chunk: &dyn Chunk) -> bool {
        chunk.row_count() > 0 && chunk.time_range().overlaps(&self.window)
    }

    fn scan_chunk(
        &self,
        site: &Site<'_>,
        chunk: &dyn Chunk,
        (): &mut (),
        budget: &Budget,
    ) -> query::Result<ChunkOutcome> {
        let split = (self.visitor)(chunk, &|trace| site.is_split(trace), budget)?;
        Ok(ChunkOutcome::joining(
            split,
            Piece::starting(chunk.start_range().end_unix_nanos),
        ))
    }

    fn merge_encoded(&self, found: &[u8], _: Option<BlockId>, budget: &Budget) -> query::Result<bool> {
        self.remote
            .as_ref()
            .map_or(Ok(false), |remote| (remote.merge)(found, budget))
    }

    fn remote_plan(&self) -> Option<(RemotePlan, Option<Place>)> {
        Some(((self.remote.as_ref()?.plan)(), None))
    }
}
