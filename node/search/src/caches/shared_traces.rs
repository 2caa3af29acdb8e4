//! Caches which traces two blocks, or a block and a part of a live tail, have in common.
//!
//! Out of scope: the list of shared traces that a flush or merge records for a new block ([`shard::blocks::shared_traces`]).

use std::sync::Arc;

use block::TraceFilter;
use catalog::{BlockRecord, GroupKey, SplitTraces};
use hashbrown::{HashMap, HashSet};
use model::{BlockId, LogIndex, TenantId, TraceId};
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use twox_hash::XxHash3_128;

/// Parts of tails remembered at most; a node has a few per shard and tenant.
const PARTS_MAX: usize = 4096;
/// Pairs of blocks remembered at most, about 100 bytes each.
const PAIRS_MAX: usize = 64 * 1024;
/// Memory for the united lists of the blocks that queries ask about.
const LISTED_BYTES_MAX: u64 = 16 << 20;

/// A block, and which traces it certainly does not hold.
#[derive(Debug, Clone)]
pub(crate) struct FilteredBlock {
    /// As the catalog knows it.
    pub(crate) record: Arc<BlockRecord>,
    pub(crate) filter: Arc<TraceFilter>,
}

impl FilteredBlock {
    /// Whether the trace may be in it.
    pub(crate) fn may_hold(&self, trace: &TraceId) -> bool {
        self.record.may_contain(trace) && self.filter.may_contain(trace.into())
    }
}

/// Identity of a part of a shard's tail: parts that have the same one list the same traces in the same order, but for some
/// more at the end.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PartKey {
    /// The generation whose log it is of.
    pub(crate) group: GroupKey,
    /// Above which entry it begins.
    pub(crate) from: LogIndex,
    /// Where a block ends that waits for its upload. It has its traces in the order of their ids; `None`: live spans, by arrival.
    pub(crate) to: Option<LogIndex>,
    /// The tenant of its spans.
    pub(crate) tenant: TenantId,
}

/// A live table or spooled block compared with blocks of the catalog: per block how many of its traces
/// were checked, and which of those may be in it too.
type Checked = HashMap<BlockId, (usize, Vec<TraceId>)>;

/// Two blocks, the smaller id first.
pub(crate) type Pair = (BlockId, BlockId);

#[derive(Debug, Clone)]
struct ListedByBytes;

impl Weighter<u128, Arc<HashSet<TraceId>>> for ListedByBytes {
    fn weight(&self, _: &u128, listed: &Arc<HashSet<TraceId>>) -> u64 {
        listed.allocation_size() as u64 + 128
    }
}

/// Results of comparisons that queries made. They follow from blocks, which never change, so nothing here goes stale.
#[derive(Debug)]
pub(crate) struct SharedTraces {
    /// United lists, by the blocks whose they are.
    listed: Cache<u128, Arc<HashSet<TraceId>>, ListedByBytes>,
    /// Per part of a tail.
    checked: Mutex<HashMap<PartKey, Checked>>,
    /// Traces that two blocks share.
    pairs: Mutex<HashMap<Pair, Arc<[TraceId]>>>,
    /// For block pairs compared span by span: the traces with a span in both blocks. Usually none.
    duplicates: Mutex<HashMap<Pair, Arc<[TraceId]>>>,
}

impl Default for SharedTraces {
    fn default() -> Self {
        Self {
            listed: Cache::with_weighter(256, LISTED_BYTES_MAX, ListedByBytes),
            checked: Mutex::default(),
            pairs: Mutex::default(),
            duplicates: Mutex::default(),
        }
    }
}

impl SharedTraces {
    /// All traces that these blocks list.
    pub(crate) fn listed(&self, records: &[Arc<BlockRecord>]) -> Arc<HashSet<TraceId>> {
        let lists = || {
            records.iter().filter_map(|record| match &record.split_traces {
                SplitTraces::Listed(traces) if !traces.is_empty() => Some((record.id, traces)),
                _ => None,
            })
        };
        let hash = |id: BlockId| XxHash3_128::oneshot(&id.0.to_le_bytes());
        let key = lists().fold(0u128, |key, (id, _)| key.wrapping_add(hash(id)));
        if lists().next().is_none() {
            return Arc::default();
        }
        if let Some(known) = self.listed.get(&key) {
            return known;
        }
        let listed: HashSet<TraceId> = lists().flat_map(|(_, traces)| traces.iter().copied()).collect();
        let listed = Arc::new(listed);
        self.listed.insert(key, Arc::clone(&listed));
        listed
    }

    /// Finds the traces of a part of the tail that may also be in blocks of the catalog, by block. `traces` are the part's,
    /// in the order they came, so that only new ones are checked again.
    pub(crate) fn check_part<'a>(
        &self,
        key: &PartKey,
        blocks: impl Iterator<Item = &'a FilteredBlock>,
        traces: &[TraceId],
        homes: &mut HashMap<BlockId, Vec<TraceId>>,
    ) {
        let mut parts = self.checked.lock();
        if parts.len() >= PARTS_MAX && !parts.contains_key(key) {
            parts.clear();
        }
        let checked = parts.entry(key.clone()).or_default();
        if checked.len() >= PARTS_MAX {
            // Blocks that were merged away, mostly.
            checked.clear();
        }
        for block in blocks {
            // A block that was checked before is checked only against traces added since.
            let (seen, found) = checked.entry(block.record.id).or_default();
            found.extend(traces.iter().skip(*seen).filter(|trace| block.may_hold(trace)));
            *seen = traces.len();
            if !found.is_empty() {
                homes.entry(block.record.id).or_default().extend(found.iter().copied());
            }
        }
    }

    /// Traces that two blocks may share; `None` when one of them could not list its own. Of two blocks that share a
    /// trace one lists it, so that each is asked for the traces that the other lists.
    pub(crate) fn of_pair(&self, one: &FilteredBlock, other: &FilteredBlock) -> Option<Arc<[TraceId]>> {
        let (SplitTraces::Listed(of_one), SplitTraces::Listed(of_other)) =
            (&one.record.split_traces, &other.record.split_traces)
        else {
            return None;
        };
        let key = pair(&one.record, &other.record);
        if let Some(known) = self.pairs.lock().get(&key) {
            return Some(Arc::clone(known));
        }
        let held_by = |block: &FilteredBlock, traces: &[TraceId]| -> Vec<TraceId> {
            traces.iter().filter(|trace| block.may_hold(trace)).copied().collect()
        };
        let mut shared = held_by(other, of_one);
        shared.extend(held_by(one, of_other));
        shared.sort_unstable();
        shared.dedup();
        let shared: Arc<[TraceId]> = shared.into();
        let mut pairs = self.pairs.lock();
        if pairs.len() >= PAIRS_MAX {
            pairs.clear();
        }
        pairs.insert(key, Arc::clone(&shared));
        Some(shared)
    }

    /// Traces of which two blocks have a span in common, if a query has compared them.
    pub(crate) fn duplicates_of(&self, pair: Pair) -> Option<Arc<[TraceId]>> {
        self.duplicates.lock().get(&pair).map(Arc::clone)
    }

    /// Remembers that the traces which these blocks share were compared span by span, and which may have a span in common.
    pub(crate) fn record_duplicates(&self, pairs: &[Pair], has_duplicate: impl Fn(&TraceId) -> bool) {
        let shared = self.pairs.lock();
        let mut known = self.duplicates.lock();
        if known.len() + pairs.len() > PAIRS_MAX {
            known.clear();
        }
        for pair in pairs {
            if let Some(traces) = shared.get(pair) {
                let of_pair = traces.iter().copied().filter(&has_duplicate);
                known.insert(*pair, of_pair.collect());
            }
        }
    }
}

/// The key of two blocks.
pub(crate) fn pair(one: &BlockRecord, other: &BlockRecord) -> Pair {
    (one.id.min(other.id), one.id.max(other.id))
}
