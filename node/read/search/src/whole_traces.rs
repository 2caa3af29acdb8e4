//! Scans every trace of a window with a visitor function, complete and exactly once.
//!
//! The visitor skips traces that may have parts in other chunks, and returns the ids of those that it needs. These
//! traces are joined after all chunks have been scanned, and passed to the visitor as further chunks. Other nodes take
//! part only if the visitor has a counterpart there.

use std::sync::Arc;

use comparison::scan::Stride;
use model::{BlockId, TraceId};
use query::answer::Place;
use query::budget::Budget;
use query::codec::{Codec, decode};
use query::source::{Chunk, TimeRange};

use crate::context::QueryContext;
use crate::driver::Driver;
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
type Merge = Box<dyn Fn(&[u8], &Budget) -> query::Result<bool> + Send + Sync>;

pub(crate) struct WholeTraces {
    visitor: Visitor,
    remote: Option<(Box<dyn Fn() -> RemotePlan + Send + Sync>, Merge)>,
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
    let (scan, join) = (WholeTraces::new(window, visitor), SplitTraceHandling::Join);
    scan.run(snapshot, join, Stride::NONE, context).await
}

impl WholeTraces {
    pub(crate) fn new(window: TimeRange, visitor: Visitor) -> Self {
        Self {
            visitor,
            remote: None,
            window,
        }
    }

    /// Lets other nodes take part: `plan` is called for each remote scan, and `merge` gets their results.
    pub(crate) fn with_remote<T: Codec>(
        mut self,
        plan: impl Fn() -> RemotePlan + Send + Sync + 'static,
        merge: impl Fn(T, &Budget) -> query::Result<()> + Send + Sync + 'static,
    ) -> Self {
        let merge = move |found: &[u8], budget: &Budget| {
            decode(found).map_or(Ok(false), |found| merge(found, budget).map(|()| true))
        };
        self.remote = Some((Box::new(plan), Box::new(merge)));
        self
    }

    /// See [`scan`]. With [`SplitTraceHandling::Ignore`] no trace counts as split. A stride visits chunks evenly over time, and none
    /// outside the window.
    pub(crate) async fn run(
        self,
        snapshot: &Arc<Snapshot>,
        split_handling: SplitTraceHandling,
        stride: Stride,
        context: &QueryContext,
    ) -> Result<ScanStats> {
        let (window, mut driver) = (self.window, Driver::new(snapshot, context, self));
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
}

impl ScanOperator for WholeTraces {
    fn may_match(&self, _: &Site<'_>, chunk: &dyn Chunk) -> bool {
        chunk.row_count() > 0 && chunk.time_range().overlaps(&self.window)
    }

    fn scan_chunk(&self, site: &Site<'_>, chunk: &dyn Chunk, budget: &Budget) -> query::Result<ChunkOutcome> {
        let split = (self.visitor)(chunk, &|trace| site.is_split(trace), budget)?;
        Ok(ChunkOutcome::joining(
            split,
            Piece::starting(chunk.start_range().end_unix_nanos),
        ))
    }

    fn merge_encoded(&self, found: &[u8], _: Option<BlockId>, budget: &Budget) -> query::Result<bool> {
        self.remote
            .as_ref()
            .map_or(Ok(false), |(_, merge)| merge(found, budget))
    }

    fn remote_plan(&self) -> Option<(RemotePlan, Option<Place>)> {
        self.remote.as_ref().map(|(plan, _)| (plan(), None))
    }
}
