//! Caches which traces two blocks, or a block and a part of a live tail, have in common.
//!
//! Out of scope: the list of shared traces that a flush or merge records for a new block ([`shard::blocks::shared_traces`]).

use std::sync::Arc;

use block::TraceFilter;
use catalog::{BlockRecord, CatalogView, GroupKey, SplitTraces};
use hashbrown::{HashMap, HashSet};
use model::{BlockId, LogIndex, TenantId, TraceId};
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use twox_hash::XxHash3_128;

use super::TracesByBytes;

/// Maximum number of cached tail parts; a node has a few per shard and tenant.
const PARTS_MAX: usize = 4096;
/// Memory limit of each cache by pair.
const PAIR_LIST_BYTES_MAX: u64 = 16 << 20;
/// Memory limit of [`SharedTraces::listed`].
const LISTED_BYTES_MAX: u64 = 16 << 20;

/// A block's record with its Bloom filter of trace ids.
#[derive(Debug, Clone)]
pub(crate) struct FilteredBlock {
    pub(crate) record: Arc<BlockRecord>,
    pub(crate) filter: Arc<TraceFilter>,
}

impl FilteredBlock {
    /// May give false positives.
    pub(crate) fn may_hold(&self, trace: &TraceId) -> bool {
        self.record.may_contain(trace) && self.filter.may_contain(trace.into())
    }
}

/// Identifies a part of a shard's tail. A part's list of traces only grows at its end while its key stays the same.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PartKey {
    /// The generation whose log holds the part.
    pub(crate) group: GroupKey,
    /// The part begins after this log entry.
    pub(crate) from: LogIndex,
    /// The last entry of a spooled block, whose traces are sorted by id. `None` for live spans, whose traces are in
    /// arrival order.
    pub(crate) to: Option<LogIndex>,
    pub(crate) tenant: TenantId,
}

/// For one tail part, per block: how many of the part's traces were checked, and the positions of those that the
/// block may hold.
type Checked = HashMap<BlockId, (usize, Vec<usize>)>;

/// Two blocks, the smaller id first.
pub(crate) type Pair = (BlockId, BlockId);

impl Weighter<u128, Arc<HashSet<TraceId>>> for TracesByBytes {
    fn weight(&self, _: &u128, listed: &Arc<HashSet<TraceId>>) -> u64 {
        listed.allocation_size() as u64 + 128
    }
}

/// Cached results of the block comparisons of earlier queries.
#[derive(Debug)]
pub(crate) struct SharedTraces {
    /// Unions of split-trace lists, keyed by a hash of the blocks' ids.
    listed: Cache<u128, Arc<HashSet<TraceId>>, TracesByBytes>,
    checked: Mutex<HashMap<PartKey, Checked>>,
    /// Traces that two blocks share.
    pairs: Cache<Pair, Arc<[TraceId]>, TracesByBytes>,
    /// For block pairs compared span by span: the traces with a span in both blocks. Usually none.
    pub(crate) duplicates: Cache<Pair, Arc<[TraceId]>, TracesByBytes>,
}

impl Default for SharedTraces {
    fn default() -> Self {
        Self {
            listed: Cache::with_weighter(256, LISTED_BYTES_MAX, TracesByBytes),
            checked: Mutex::default(),
            pairs: Cache::with_weighter(256, PAIR_LIST_BYTES_MAX, TracesByBytes),
            duplicates: Cache::with_weighter(256, PAIR_LIST_BYTES_MAX, TracesByBytes),
        }
    }
}

impl SharedTraces {
    /// Evicts the entries of blocks that are not in the catalog, and of tail parts that are.
    pub(super) fn keep_only(&self, view: &CatalogView) {
        // A union's key does not name its blocks. One that is still in use is cheap to build again.
        self.listed.clear();
        let is_live = |id: &BlockId| view.block(*id).is_some();
        self.checked.lock().retain(|part, checked| {
            checked.retain(|id, _| is_live(id));
            view.watermark(part.group).is_some_and(|flushed| part.from >= flushed)
        });
        for cache in [&self.pairs, &self.duplicates] {
            cache.retain(|(one, other), _| is_live(one) && is_live(other));
        }
    }

    pub(super) fn heap_bytes(&self) -> u64 {
        let of_part = |checked: &Checked| {
            let found: usize = checked.values().map(|(_, found)| found.capacity()).sum();
            checked.allocation_size() + found * size_of::<usize>()
        };
        let parts = self.checked.lock();
        let checked = parts.allocation_size() + parts.values().map(of_part).sum::<usize>();
        self.listed.weight() + self.pairs.weight() + self.duplicates.weight() + checked as u64
    }

    /// The union of the split traces that these blocks list.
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

    /// Adds to `by_block`, per block, the traces of a tail part that the block may also hold. `traces` must be in a
    /// stable order, because only the traces appended since the last call are checked.
    pub(crate) fn check_part<'a>(
        &self,
        key: &PartKey,
        blocks: impl Iterator<Item = &'a FilteredBlock>,
        traces: &[TraceId],
        by_block: &mut HashMap<BlockId, Vec<TraceId>>,
    ) {
        let mut parts = self.checked.lock();
        if parts.len() >= PARTS_MAX && !parts.contains_key(key) {
            parts.clear();
        }
        let checked = parts.entry(key.clone()).or_default();
        if checked.len() >= PARTS_MAX {
            // Most entries are for blocks that were merged away.
            checked.clear();
        }
        for block in blocks {
            let (seen, found) = checked.entry(block.record.id).or_default();
            found.extend((*seen..traces.len()).filter(|at| block.may_hold(&traces[*at])));
            *seen = traces.len().max(*seen);
            // A query with a later snapshot may have checked more traces than this one sees.
            let mut shared = found.iter().map_while(|at| traces.get(*at)).peekable();
            if shared.peek().is_some() {
                by_block.entry(block.record.id).or_default().extend(shared);
            }
        }
    }

    /// Traces that two blocks may share; `None` if either record has no explicit list. One of the two always lists a
    /// shared trace, so each block's filter is probed with the other's list.
    pub(crate) fn of_pair(&self, one: &FilteredBlock, other: &FilteredBlock) -> Option<Arc<[TraceId]>> {
        let (SplitTraces::Listed(of_one), SplitTraces::Listed(of_other)) =
            (&one.record.split_traces, &other.record.split_traces)
        else {
            return None;
        };
        let key = pair(&one.record, &other.record);
        if let Some(known) = self.pairs.get(&key) {
            return Some(known);
        }
        let held_by = |block: &FilteredBlock, traces: &[TraceId]| -> Vec<TraceId> {
            traces.iter().filter(|trace| block.may_hold(trace)).copied().collect()
        };
        let mut shared = held_by(other, of_one);
        shared.extend(held_by(one, of_other));
        shared.sort_unstable();
        shared.dedup();
        let shared: Arc<[TraceId]> = shared.into();
        self.pairs.insert(key, Arc::clone(&shared));
        Some(shared)
    }
}

pub(crate) fn pair(one: &BlockRecord, other: &BlockRecord) -> Pair {
    (one.id.min(other.id), one.id.max(other.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traces(count: usize) -> Arc<[TraceId]> {
        vec![TraceId([1; 16]); count].into()
    }

    #[test]
    fn long_lists_of_few_pairs_stay_within_the_limit() {
        let known = SharedTraces::default();
        for n in 0..100 {
            known.pairs.insert((BlockId(n), BlockId(n + 1)), traces(1 << 16));
            assert!((1..=PAIR_LIST_BYTES_MAX).contains(&known.pairs.weight()));
        }
    }

    #[test]
    fn entries_of_merged_blocks_and_retired_tails_are_evicted() {
        let part = |generation| PartKey {
            group: GroupKey {
                shard: model::ShardId(1),
                generation: model::Generation(generation),
            },
            from: LogIndex(0),
            to: None,
            tenant: TenantId::new("a").unwrap(),
        };
        let (known, merged) = (SharedTraces::default(), (BlockId(1), BlockId(2)));
        known.pairs.insert(merged, traces(3));
        known.duplicates.insert(merged, traces(1));
        for generation in [1, 2] {
            let checked = Checked::from_iter([(merged.0, (1, vec![0]))]);
            known.checked.lock().insert(part(generation), checked);
        }
        let mut catalog = catalog::Catalog::new();
        catalog.open_group(part(2).group);
        known.keep_only(catalog.view());
        assert!(known.pairs.is_empty() && known.duplicates.is_empty());
        assert_eq!(*known.checked.lock(), HashMap::from_iter([(part(2), Checked::new())]));
    }
}
