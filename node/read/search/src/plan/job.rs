//! A job, the executor's unit of work: a live table, a row group, or traces to be joined.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::BlockRecord;
use hashbrown::{HashMap, HashSet};
use model::{BlockId, TraceId};
use query::source::{Chunk as _, TimeRange};
use shard::live::head::LiveTable;
use shard::read::blocks::OpenBlock;

use crate::chunk::row_group::{FetchContext, RowGroupChunk};

#[derive(Debug)]
pub(crate) enum Job {
    Live(LiveTable),
    RowGroup {
        block: Arc<OpenBlock>,
        group: usize,
        /// `None` for a spooled block.
        id: Option<BlockId>,
        /// Set for a block outside the window.
        outside: Option<Arc<OutsideParts>>,
    },
    /// A lookup by trace id.
    Trace(TraceId),
    /// Split traces to be joined.
    Join {
        traces: Vec<TraceId>,
        /// An upper bound on their start times.
        latest_start: u64,
        places: Arc<JoinedPlaces>,
    },
}

impl Job {
    /// An upper bound on the start times of the job's spans and traces.
    pub(crate) fn latest_start(&self) -> u64 {
        match self {
            Self::Live(chunk) => chunk.extent().max_end_unix_nanos,
            Self::RowGroup { .. } | Self::Trace(_) => self.fence().map_or(u64::MAX, |fence| fence.max_start),
            Self::Join { latest_start, .. } => *latest_start,
        }
    }

    /// An upper bound on the start times of the job's traces alone.
    pub(crate) fn latest_trace_start(&self) -> u64 {
        let known = match self {
            Self::RowGroup { block, group, .. } => block
                .index()
                .contents(*group)
                .and_then(|contents| contents.latest_trace_start),
            Self::Live(_) | Self::Trace(_) | Self::Join { .. } => None,
        };
        known.unwrap_or_else(|| self.latest_start())
    }

    /// The longest trace of a row group, as far as its block's index knows; otherwise the maximum.
    pub(crate) fn longest_trace(&self) -> u64 {
        let Self::RowGroup { block, group, .. } = self else {
            return u64::MAX;
        };
        block.index().longest_trace(*group).unwrap_or(u64::MAX)
    }

    /// `None` unless the job is a row group.
    pub(crate) fn fence(&self) -> Option<&block::Fence> {
        match self {
            Self::RowGroup { block, group, .. } => block.index().fences().get(*group),
            Self::Live(_) | Self::Trace(_) | Self::Join { .. } => None,
        }
    }

    /// The spans of a row group; 0 for any other job.
    pub(crate) fn stored_spans(&self) -> u64 {
        self.fence().map_or(0, |fence| fence.rows.into())
    }

    /// Whether spans of the job may start in `window`.
    pub(crate) fn may_start_in(&self, window: TimeRange) -> bool {
        let earliest = match self {
            Self::Live(chunk) => chunk.extent().min_start_unix_nanos,
            _ => self.fence().map_or(0, |fence| fence.min_start),
        };
        earliest <= window.end_unix_nanos && window.start_unix_nanos <= self.latest_start()
    }

    /// The id of the block that holds the job's spans; `None` for data that has no catalog record.
    pub(crate) fn home(&self) -> Option<BlockId> {
        match self {
            Self::RowGroup { id, .. } => *id,
            Self::Live(_) | Self::Trace(_) | Self::Join { .. } => None,
        }
    }

    /// For a row group outside the window: the traces for which it is scanned.
    pub(crate) fn outside(&self) -> Option<&OutsideParts> {
        match self {
            Self::RowGroup { outside, .. } => outside.as_deref(),
            Self::Live(_) | Self::Trace(_) | Self::Join { .. } => None,
        }
    }

    /// Whether the job reads all spans of its traces.
    pub(crate) fn is_whole(&self) -> bool {
        matches!(self, Self::Trace(_) | Self::Join { .. })
    }
}

pub(crate) fn row_group_jobs(
    block: &Arc<OpenBlock>,
    id: Option<BlockId>,
    groups: impl IntoIterator<Item = usize>,
) -> impl Iterator<Item = Job> {
    let block = Arc::clone(block);
    groups.into_iter().map(move |group| Job::RowGroup {
        block: Arc::clone(&block),
        group,
        id,
        outside: None,
    })
}

/// The work of a scan that comes after the jobs which are running.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RemainingWork {
    pub(crate) jobs: usize,
    pub(crate) spans: u64,
}

/// The blocks that may hold parts of the traces to be joined. Live spans are always searched too.
#[derive(Debug, Default)]
pub(crate) struct JoinedPlaces {
    pub(crate) records: Vec<Arc<BlockRecord>>,
    pub(crate) spooled: Vec<Arc<OpenBlock>>,
}

/// Traces of a block outside the window that may also have spans inside it.
#[derive(Debug, Default)]
pub(crate) struct OutsideParts {
    /// Trace ids of live spans inside the window.
    pub(crate) live: HashSet<TraceId>,
    /// Split traces listed in the records of this block and of those inside the window.
    pub(crate) listed: HashSet<TraceId>,
    /// Whether one of these records has no explicit list of split traces, so that any trace may be shared.
    pub(crate) is_unlisted: bool,
    /// The blocks inside the window that may share these traces.
    pub(crate) inside: Vec<Arc<OpenBlock>>,
}

impl OutsideParts {
    pub(crate) fn may_be_inside(&self, trace: &TraceId) -> bool {
        let is_inside = || self.inside.iter().any(|block| block.may_contain_trace(trace));
        self.live.contains(trace) || self.listed.contains(trace) || (self.is_unlisted && is_inside())
    }

    /// The row groups of `block` that may hold these traces, ascending.
    pub(crate) fn groups(&self, block: &OpenBlock) -> Vec<usize> {
        if self.is_unlisted {
            return (0..block.index().fences().len()).collect();
        }
        let traces = self.live.iter().chain(&self.listed);
        let groups: BTreeSet<usize> = traces.flat_map(|trace| block.groups_of_trace(trace)).collect();
        groups.into_iter().collect()
    }

    /// Whether the row group holds a trace with spans inside the window, determined by comparing trace ids. Filters and
    /// lists give false positives; this check reads one id column and may save a scan.
    pub(crate) fn is_confirmed(&self, chunk: &RowGroupChunk, fetch_context: &FetchContext) -> query::Result<bool> {
        let mut groups: HashMap<(usize, usize), RowGroupChunk> = HashMap::new();
        for trace in chunk.traces()?.ids.iter().filter(|trace| self.may_be_inside(trace)) {
            if self.live.contains(trace) {
                return Ok(true);
            }
            let blocks = self.inside.iter().enumerate();
            for (at, block) in blocks.filter(|(_, block)| block.may_contain_trace(trace)) {
                for group in block.groups_of_trace(trace) {
                    let open = || RowGroupChunk::new(Arc::clone(block), group, fetch_context.clone());
                    let inside = groups.entry((at, group)).or_insert_with(open);
                    if inside.traces()?.ids.binary_search(trace).is_ok() {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }
}
