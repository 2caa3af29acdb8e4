//! The split traces of a query: those that may have spans in more than one chunk.
//!
//! The set may have false positives, so its users first confirm a trace by its id ([`crate::execute::split_traces`],
//! [`crate::plan::job::OutsideParts`]).

use std::sync::{Arc, OnceLock};

use hashbrown::{HashMap, HashSet};
use model::{BlockId, TraceId};
use parking_lot::Mutex;
use shard::read::blocks::OpenBlock;

use crate::caches::shared_traces::FilteredBlock;
use crate::chunk::row_group::{is_among_groups_of, traces_in_row_group};

/// Maximum number of split traces sent with a remote scan. They take 16 bytes each; the scan reads megabytes of
/// columns.
const SENT_TRACES_MAX: usize = 20_000;

/// Traces of which a chunk may hold only a part.
#[derive(Debug, Clone, Default)]
pub(crate) struct SplitSet {
    /// The split traces that the blocks' catalog records list.
    pub(crate) listed: Arc<HashSet<TraceId>>,
    /// Traces that the leaders of their shards have evaluated whole. They count as split and are never joined.
    pub(crate) joined_by_leader: Arc<HashSet<TraceId>>,
    /// Split traces among live and spooled spans.
    pub(crate) tail: HashSet<TraceId>,
    /// Per block: the tail traces that it may also hold.
    pub(crate) tail_by_block: HashMap<BlockId, Vec<TraceId>>,
    /// Per block: other blocks with which it may share unlisted traces. Each trace is checked against their filters.
    pub(crate) unlisted: HashMap<BlockId, Vec<FilteredBlock>>,
    /// The blocks that are scanned, for [`SplitSet::listed_for`].
    pub(crate) scanned: HashMap<BlockId, FilteredBlock>,
    /// The scanned blocks that share no trace with any other chunk. They are not in `scanned`.
    pub(crate) isolated: HashSet<BlockId>,
    /// By clustered block: the row groups that may hold any of `sorted`.
    pub(crate) groups: Arc<Mutex<HashMap<BlockId, HashSet<usize>>>>,
    /// `joined_by_leader` and `tail` together, ascending.
    pub(crate) sorted: OnceLock<Vec<TraceId>>,
    /// `listed`, ascending.
    pub(crate) sorted_listed: OnceLock<Vec<TraceId>>,
}

impl SplitSet {
    /// Whether the trace may also have spans in another chunk. `block` is where it was found; `None` for live spans.
    pub(crate) fn contains(&self, trace: &TraceId, block: Option<BlockId>) -> bool {
        if block.is_some_and(|block| self.isolated.contains(&block)) {
            return false;
        }
        let others = || block.and_then(|block| self.unlisted.get(&block));
        self.listed.contains(trace)
            || self.tail.contains(trace)
            || self.joined_by_leader.contains(trace)
            || others().is_some_and(|others| others.iter().any(|other| other.may_hold(trace)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.tail.is_empty() && self.joined_by_leader.is_empty() && self.unlisted.is_empty()
    }

    /// A set of exactly these traces, in any block.
    pub(crate) fn of(traces: Vec<TraceId>) -> Self {
        Self {
            listed: Arc::new(traces.into_iter().collect()),
            ..Self::default()
        }
    }

    /// Whether the set is an explicit list, which can be sent to other nodes.
    pub(crate) fn is_listed(&self) -> bool {
        self.unlisted.is_empty()
    }

    /// The traces that count as split in these blocks, if [`SplitSet::is_listed`]; `None` if they are too many to send.
    pub(crate) fn listed_for(&self, blocks: &[BlockId]) -> Option<Vec<TraceId>> {
        let scanned = || blocks.iter().filter_map(|block| self.scanned.get(block));
        let is_there = |trace: &&TraceId| scanned().any(|block| block.may_hold(trace));
        let of_tails = blocks.iter().filter_map(|block| self.tail_by_block.get(block));
        let traces = self.listed.iter().chain(&*self.joined_by_leader).filter(is_there);
        let traces = traces.chain(of_tails.flatten());
        let traces: Vec<TraceId> = traces.copied().take(SENT_TRACES_MAX + 1).collect();
        (traces.len() <= SENT_TRACES_MAX).then_some(traces)
    }

    /// False only if the row group holds no split trace. `id` is `None` for a spooled block.
    pub(crate) fn may_be_in(&self, block: &OpenBlock, id: Option<BlockId>, group: usize) -> bool {
        let sorted = self
            .sorted
            .get_or_init(|| ascending(self.joined_by_leader.iter().chain(&self.tail)));
        match id {
            Some(id) if self.isolated.contains(&id) => false,
            Some(id) if self.unlisted.contains_key(&id) => true,
            _ if self.listed_may_be_in(block, group) => true,
            // Every row group spans all ids, so each trace is located once for the block.
            Some(id) if block.index().is_clustered() => {
                let locate = || sorted.iter().flat_map(|trace| block.groups_of_trace(trace)).collect();
                self.groups.lock().entry(id).or_insert_with(locate).contains(&group)
            }
            _ => !traces_in_row_group(sorted, block, group).is_empty(),
        }
    }

    fn listed_may_be_in(&self, block: &OpenBlock, group: usize) -> bool {
        let locate = || {
            if block.index().is_clustered() {
                return self
                    .listed
                    .iter()
                    .flat_map(|trace| block.groups_of_trace(trace))
                    .collect();
            }
            let sorted = self.sorted_listed.get_or_init(|| ascending(self.listed.iter()));
            let holds_any = |group: &usize| !traces_in_row_group(sorted, block, *group).is_empty();
            (0..block.index().fences().len()).filter(holds_any).collect()
        };
        !self.listed.is_empty() && is_among_groups_of(&self.listed, (block, group), locate)
    }
}

fn ascending<'a>(traces: impl Iterator<Item = &'a TraceId>) -> Vec<TraceId> {
    let mut all = Vec::from_iter(traces.copied());
    all.sort_unstable_by_key(|trace| trace.to_u128());
    all
}
