//! Scans every trace of a window with a visitor function, complete and exactly once.
//!
//! The visitor skips traces that may have parts in other chunks, and returns the ids of those that it needs. These
//! traces are joined after all chunks have been scanned, and passed to the visitor as further chunks. That includes the
//! parts of long traces that lie hours away. Other nodes take part only if the visitor has a counterpart there.

use std::sync::Arc;

use model::{BlockId, TraceId};
use query::answer::Place;
use query::budget::Budget;
use query::codec::{Codec, decode};
use query::source::{Chunk, TimeRange};

use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::error::Result;
use crate::execute::driver::Driver;
use crate::execute::operator::{ChunkOutcome, ScanOperator, Site};
use crate::piece::Piece;
use crate::plan::long_traces::Reach;
use crate::plan::sampling::{ChunkTest, StrideSampler};
use crate::plan::scan_plan::SplitTraceHandling;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// Receives a chunk and a predicate for split traces; returns the split traces to be joined. Called from several
/// threads at once.
pub type Visitor =
    Box<dyn Fn(&dyn Chunk, &dyn Fn(&TraceId) -> bool, &Budget) -> query::Result<Vec<TraceId>> + Send + Sync>;

/// Merges an encoded result; false if it cannot be decoded.
type Merge = Box<dyn Fn(&[u8], &Budget) -> query::Result<bool> + Send + Sync>;

pub(crate) struct WholeTraces {
    visitor: Visitor,
    may_match: ChunkTest,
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
    scan.run(snapshot, join, None, context).await
}

impl WholeTraces {
    pub(crate) fn new(window: TimeRange, visitor: Visitor) -> Self {
        Self {
            visitor,
            remote: None,
            may_match: Arc::new(|_| true),
            window,
        }
    }

    /// Skips the chunks without split traces that `may_match` rules out.
    pub(crate) fn with_pruning(self, may_match: impl Fn(&dyn Chunk) -> bool + Send + Sync + 'static) -> Self {
        Self {
            may_match: Arc::new(may_match),
            ..self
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

    /// See [`scan`]. With [`SplitTraceHandling::Ignore`] no trace counts as split.
    pub(crate) async fn run(
        self,
        snapshot: &Arc<Snapshot>,
        split_handling: SplitTraceHandling,
        mut sampler: Option<&mut StrideSampler>,
        context: &QueryContext,
    ) -> Result<ScanStats> {
        let (window, mut driver) = (self.window, Driver::new(snapshot, context, self));
        if split_handling == SplitTraceHandling::Join {
            driver.stats.missing.extend(snapshot.thinned_note(window));
            let reach = Reach {
                window,
                judges_whole_traces: true,
            };
            driver.join_long_traces(reach).await;
        }
        if driver.operator.remote.is_some() {
            driver.merge_live().await?;
        }
        driver.plan(window, split_handling);
        while let Some(mut jobs) = driver.next().await? {
            if let Some(sampler) = &mut sampler {
                jobs = sampler.select(jobs, &driver.operator.may_match, context).await?;
            }
            driver.run(jobs).await?;
        }
        Ok(driver.stats)
    }
}

impl ScanOperator for WholeTraces {
    fn may_match(&self, site: &Site<'_>, chunk: &dyn Chunk) -> bool {
        chunk.row_count() > 0
            && chunk.time_range().overlaps(&self.window)
            && (site.has_split || (self.may_match)(chunk))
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
