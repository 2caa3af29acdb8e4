//! The interface between the scan driver and a kind of query, which supplies only its work on one chunk and its merges.

use std::sync::Arc;

use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::answer::Place;
use query::budget::Budget;
use query::source::Chunk;
use query::{InspectedCounts, Prefilter};

use crate::chunk::row_group::FetchContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::piece::Piece;
use crate::plan::job::Job;
use crate::plan::stage::Stage;
use crate::stats::ScanStats;

/// Receives partial results while a query runs.
pub trait ProgressObserver<T>: Send + Sync {
    /// Whether to report a partial result now. Called after every job, so it must be cheap.
    fn wants_progress(&self) -> bool;
    /// Receives the partial result.
    fn show(&self, so_far: T);
}

/// The progress of a running query.
pub(crate) struct ScanProgress {
    pub(crate) stats: ScanStats,
    /// An upper bound on the span start times in unscanned chunks, and on the starts of traces that are not joined yet.
    /// `None`: the scan is complete.
    pub(crate) horizon: Option<u64>,
}

/// The job that a chunk belongs to, with its split traces.
pub(crate) struct Site<'a> {
    pub(crate) job: &'a Job,
    /// False only if [`Site::is_split`] is false for every trace of the chunk, whose ids then need not be read.
    pub(crate) has_split: bool,
    stage: Arc<Stage>,
}

impl<'a> Site<'a> {
    pub(crate) fn new(job: &'a Job, stage: Arc<Stage>) -> Self {
        let has_split = match job {
            Job::Trace(_) | Job::Join { .. } => false,
            Job::Live(_) => !stage.split.is_empty(),
            Job::RowGroup { block, group, id, .. } => {
                job.outside().is_some() || stage.split.may_be_in(block, *id, *group)
            }
        };
        Self { job, has_split, stage }
    }

    /// Whether the trace may also have spans in another chunk.
    pub(crate) fn is_split(&self, trace: &TraceId) -> bool {
        match self.job.outside() {
            Some(parts) => parts.may_be_inside(trace),
            None => self.has_split && self.stage.split.contains(trace, self.job.home()),
        }
    }
}

/// The result of scanning one chunk, besides that which the operator keeps.
#[derive(Default)]
pub(crate) struct ChunkOutcome {
    pub(crate) inspected: InspectedCounts,
    /// The split traces that the operator wants to see whole.
    pub(crate) split: Vec<(TraceId, Piece)>,
}

impl ChunkOutcome {
    pub(crate) fn joining(traces: Vec<TraceId>, piece: Piece) -> Self {
        let split = traces.into_iter().map(|trace| (trace, piece)).collect();
        Self {
            split,
            ..Self::default()
        }
    }
}

/// How split traces are divided into jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JoinOrder {
    /// Newest first and few at first, because newer matches often make the rest unnecessary.
    Newest,
    /// Evenly among the threads, at most so many in a job.
    Bulk(usize),
}

/// The logic of one kind of query. Called from several threads at once.
pub(crate) trait ScanOperator: Send + Sync + 'static {
    /// Whether the parts and copies of a span have to be one row.
    fn folds_parts(&self) -> bool {
        true
    }

    /// Whether a chunk takes little more memory than the few columns that it reads, so that many may be in flight at once.
    fn is_columnar(&self) -> bool {
        false
    }

    /// Whether the operator reads the rows that the query's view hides. Its result must then reach no answer.
    fn ignores_view(&self) -> bool {
        false
    }

    fn join_order(&self) -> JoinOrder {
        JoinOrder::Bulk(usize::MAX)
    }

    /// False only if a split trace with these pieces cannot contribute.
    fn may_join(&self, _pieces: &Piece) -> bool {
        true
    }

    /// Whether the scan may end before it has read all stages, so that their bytes cannot be extrapolated.
    fn may_end_early(&self, _has_split_matches: bool) -> bool {
        false
    }

    /// Whether traces that start at or before this time can no longer change the result.
    fn is_done_before(&self, _latest_start: u64) -> bool {
        false
    }

    /// A trace that fails this test cannot match, and need not be joined.
    fn prefilter(&self) -> Prefilter {
        Prefilter::default()
    }

    /// A trace with fewer spans cannot match, and need not be joined.
    fn spans_min(&self) -> usize {
        0
    }

    /// Whether a trace without a failed span cannot match, and need not be joined.
    fn needs_failure(&self) -> bool {
        false
    }

    /// A trace that starts after this time need not be joined.
    fn window_end(&self) -> u64 {
        u64::MAX
    }

    /// `Some` if the result is the slowest traces: one that lasts fewer nanoseconds need not be joined. It only rises.
    fn nanos_min(&self) -> Option<u64> {
        None
    }

    /// Whether the job can no longer change the result.
    fn can_skip(&self, _job: &Job) -> bool {
        false
    }

    /// False only if the chunk's metadata rules out any match.
    fn may_match(&self, _site: &Site<'_>, _chunk: &dyn Chunk) -> bool {
        true
    }

    /// Gets only chunks that [may match](Self::may_match).
    fn scan_chunk(&self, site: &Site<'_>, chunk: &dyn Chunk, budget: &Budget) -> query::Result<ChunkOutcome>;

    /// Whether parts of spans in a chunk may make a span match. Only the join tells whose span a part belongs to, so under a view
    /// this gets the chunk as it is stored, and the split traces with such parts are joined.
    fn may_gain_from(&self, _stored: &dyn Chunk) -> bool {
        false
    }

    /// Whether to report a partial result now. Called once after every job.
    fn wants_progress(&self) -> bool {
        false
    }

    /// Called after a thread's last chunk, and before each progress report.
    fn run_deferred(&self, _fetch_context: &FetchContext, _cost: &mut ScanStats) -> query::Result<()> {
        Ok(())
    }

    /// Merges another node's encoded result; false if it cannot be decoded. `block` is set if the result is of row groups
    /// and the operator [records blocks](Self::records_blocks).
    fn merge_encoded(&self, _found: &[u8], _block: Option<BlockId>, _budget: &Budget) -> query::Result<bool> {
        Ok(false)
    }

    /// The plan by which other nodes may scan row groups, and the rank after which matches are not needed.
    fn remote_plan(&self) -> Option<(RemotePlan, Option<Place>)> {
        None
    }

    /// Whether the operator records results by block. A remote scan then has row groups of one block only.
    fn records_blocks(&self) -> bool {
        false
    }

    /// Called with the split traces that a scan of the block has asked for, here or on another node.
    fn record_joins(&self, _block: BlockId, _split: &[(TraceId, Piece)]) {}

    /// Called once for each job of a block that has succeeded.
    fn record_cost(&self, _block: BlockId, _cost: &ScanStats) {}

    /// Sends the partial result to the query's observer.
    fn report_progress(&self, _progress: ScanProgress) -> query::Result<()> {
        Ok(())
    }
}

/// Partial results. A thread takes one out while it adds to it, so there are at most as many as threads.
#[derive(Default)]
pub(crate) struct Pool<T>(Mutex<Vec<T>>);

impl<T: Default> Pool<T> {
    pub(crate) fn with(&self, add: impl FnOnce(&mut T) -> query::Result<()>) -> query::Result<()> {
        let mut part = self.0.lock().pop().unwrap_or_default();
        let added = add(&mut part);
        self.push(part);
        added
    }

    pub(crate) fn push(&self, part: T) {
        self.0.lock().push(part);
    }

    /// The parts that no thread is adding to.
    pub(crate) fn take(&self) -> Vec<T> {
        std::mem::take(&mut *self.0.lock())
    }
}
