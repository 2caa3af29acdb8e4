//! A job, the executor's unit of work: a live table, a row group, or traces to be joined.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::BlockRecord;
use hashbrown::{HashMap, HashSet};
use model::{BlockId, TraceId};
use query::source::Chunk as _;
use shard::blocks::OpenBlock;
use shard::head::HeadChunk;

use crate::chunk::row_group::{FetchContext, RowGroupChunk};

/// One piece of work.
#[derive(Debug)]
pub(crate) enum Job {
    /// A live table.
    Live(Arc<HeadChunk>),
    /// A row group of a block.
    RowGroup {
        block: Arc<OpenBlock>,
        group: usize,
        /// `None` for spooled ones.
        id: Option<BlockId>,
        /// Set for a block outside the window.
        outside: Option<Arc<OutsideParts>>,
    },
    /// A trace that is asked for by its id.
    Trace(TraceId),
    /// Traces that lie in several places.
    Whole {
        traces: Vec<TraceId>,
        /// Latest start, at most, of any of them.
        latest_start: u64,
        /// Where they may lie, beside the live spans.
        places: Arc<JoinedPlaces>,
    },
}

impl Job {
    /// No span in it starts later, and no trace.
    pub(crate) fn latest_start(&self) -> u64 {
        match self {
            Self::Live(chunk) => chunk.table().max_end_unix_nanos(),
            Self::RowGroup { block, group, .. } => block
                .index()
                .fences()
                .get(*group)
                .map_or(u64::MAX, |fence| fence.max_start),
            Self::Trace(_) => u64::MAX,
            Self::Whole { latest_start, .. } => *latest_start,
        }
    }

    /// The id of the block that holds the job's spans; `None` for data that has no catalog record.
    pub(crate) fn home(&self) -> Option<BlockId> {
        match self {
            Self::RowGroup { id, .. } => *id,
            Self::Live(_) | Self::Trace(_) | Self::Whole { .. } => None,
        }
    }

    /// Why it is scanned although it lies outside the window.
    pub(crate) fn outside(&self) -> Option<&OutsideParts> {
        match self {
            Self::RowGroup { outside, .. } => outside.as_deref(),
            Self::Live(_) | Self::Trace(_) | Self::Whole { .. } => None,
        }
    }

    /// Whether nothing of its traces is elsewhere.
    pub(crate) fn is_whole(&self) -> bool {
        matches!(self, Self::Trace(_) | Self::Whole { .. })
    }
}

/// These row groups of a block, as jobs.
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

/// Where parts of traces may lie that are to be joined, beside the live spans.
#[derive(Debug, Default)]
pub(crate) struct JoinedPlaces {
    pub(crate) records: Vec<Arc<BlockRecord>>,
    pub(crate) spooled: Vec<Arc<OpenBlock>>,
}

/// Traces of a block outside the window that may also stand inside.
#[derive(Debug, Default)]
pub(crate) struct OutsideParts {
    /// Trace ids of live spans inside the window.
    pub(crate) live: HashSet<TraceId>,
    /// As the records of both blocks list them.
    pub(crate) listed: HashSet<TraceId>,
    /// Whether one of them could not list its own, so that it may be any.
    pub(crate) is_unlisted: bool,
    /// The blocks inside the window that may share them.
    pub(crate) inside: Vec<Arc<OpenBlock>>,
}

impl OutsideParts {
    /// Whether a trace that was found outside may stand inside.
    pub(crate) fn may_be_inside(&self, trace: &TraceId) -> bool {
        let is_inside = || self.inside.iter().any(|block| block.may_contain_trace(trace));
        self.live.contains(trace) || self.listed.contains(trace) || (self.is_unlisted && is_inside())
    }

    /// The row groups that may hold such traces, ascending.
    pub(crate) fn groups(&self, block: &OpenBlock) -> Vec<usize> {
        if self.is_unlisted {
            return (0..block.index().fences().len()).collect();
        }
        let traces = self.live.iter().chain(&self.listed);
        let groups: BTreeSet<usize> = traces.flat_map(|trace| block.index().groups_of_trace(trace)).collect();
        groups.into_iter().collect()
    }

    /// Whether the row group really holds a trace that stands inside, by the ids on both sides. Filters and lists may be
    /// wrong about it; this look costs a column of ids and saves a scan.
    pub(crate) fn is_confirmed(&self, chunk: &RowGroupChunk, fetching: &FetchContext) -> query::Result<bool> {
        let mut groups: HashMap<(usize, usize), RowGroupChunk> = HashMap::new();
        for trace in chunk.traces()?.ids.iter().filter(|trace| self.may_be_inside(trace)) {
            if self.live.contains(trace) {
                return Ok(true);
            }
            for (at, block) in self
                .inside
                .iter()
                .enumerate()
                .filter(|(_, block)| block.may_contain_trace(trace))
            {
                for group in block.index().groups_of_trace(trace) {
                    let open = || RowGroupChunk::new(Arc::clone(block), group, fetching.clone());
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
