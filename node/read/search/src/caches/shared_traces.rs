//! Caches which traces two blocks, or a block and a part of a live tail, have in common.
//!
//! Out of scope: the list of shared traces that a flush or merge records for a new block ([`shard::read::blocks::shared_traces`]).

use std::sync::Arc;

use block::TraceFilter;
use catalog::{BlockRecord, GroupKey, SplitTraces};
use hashbrown::{HashMap, HashSet};
use model::{BlockId, LogIndex, TenantId, TraceId};
use shard::indexes::long_traces::LongTraces;
use shard::read::cache::{Caches, CatalogContents, Key, Kind};
use twox_hash::XxHash3_128;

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
pub struct PartKey {
    /// The generation whose log holds the part.
    pub group: GroupKey,
    /// The part begins after this log entry.
    pub from: LogIndex,
    /// The last entry of a spooled block, whose traces are sorted by id. `None` for live spans, whose traces are in
    /// arrival order.
    pub to: Option<LogIndex>,
    pub tenant: TenantId,
}

impl PartKey {
    /// Whether no block of the catalog has the part's spans yet.
    pub(crate) fn is_unflushed(&self, stored: &CatalogContents<'_>) -> bool {
        let flushed = stored.view.watermark(self.group);
        flushed.is_some_and(|flushed| self.from >= flushed)
    }
}

/// Two blocks, the smaller id first.
pub(crate) type Pair = (BlockId, BlockId);

pub(crate) fn pair(one: &BlockRecord, other: &BlockRecord) -> Pair {
    (one.id.min(other.id), one.id.max(other.id))
}

pub(crate) type BlockPair<'r> = [&'r Arc<BlockRecord>; 2];

/// The pairs among `all` that may share traces and lie at most `reach_nanos` apart, by the catalog alone.
pub(crate) fn sharing_pairs(mut all: Vec<&Arc<BlockRecord>>, reach_nanos: u64) -> Vec<BlockPair<'_>> {
    all.sort_by_key(|record| record.min_unix_nanos);
    // One block of a pair lists traces, and most blocks list none.
    let listing = Vec::from_iter(all.iter().copied().filter(|record| record.lists_traces()));
    let mut later_listing = listing.as_slice();
    let mut pairs = Vec::new();
    for (at, one) in all.iter().copied().enumerate() {
        let mut later = later_listing;
        if one.lists_traces() {
            (later, later_listing) = (&all[at + 1..], &later_listing[1..]);
        }
        let until = one.max_unix_nanos.saturating_add(reach_nanos);
        let near = later.iter().take_while(|other| other.min_unix_nanos <= until);
        let sharing = near.filter(|other| one.may_share_traces(other));
        pairs.extend(sharing.map(|other| [one, *other]));
    }
    pairs
}

/// The result of probing a block's filter with the first traces of a tail part.
#[derive(Debug, Clone, Default)]
pub struct FilterProbe {
    traces: usize,
    /// The positions of those that the block may hold.
    found: Arc<[usize]>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct ProbedKey {
    pub part: PartKey,
    pub block: BlockId,
}

impl Key for ProbedKey {
    type Value = FilterProbe;
    const KIND: Kind = Kind::SharedTraces;

    fn heap_bytes(&self, probed: &Self::Value) -> usize {
        size_of_val(&*probed.found)
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.block) && self.part.is_unflushed(stored)
    }
}

/// The traces that two blocks may share.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct SharedKey(pub Pair);

impl Key for SharedKey {
    type Value = Arc<[TraceId]>;
    const KIND: Kind = Kind::SharedTraces;

    fn heap_bytes(&self, traces: &Self::Value) -> usize {
        size_of_val(&**traces)
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.0.0) && stored.has_block(self.0.1)
    }
}

/// The traces with a span in both of two blocks. Usually there are none.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct CopiesKey(pub Pair);

impl Key for CopiesKey {
    type Value = Arc<[TraceId]>;
    const KIND: Kind = Kind::SharedTraces;

    fn heap_bytes(&self, traces: &Self::Value) -> usize {
        size_of_val(&**traces)
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.0.0) && stored.has_block(self.0.1)
    }
}

/// The union of some lists of split or long traces, by a hash of the ids of their objects.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct UnionKey(pub u128);

impl Key for UnionKey {
    type Value = Arc<HashSet<TraceId>>;
    const KIND: Kind = Kind::SharedTraces;

    fn heap_bytes(&self, traces: &Self::Value) -> usize {
        traces.allocation_size()
    }

    fn is_current(&self, _: &Self::Value, _: &CatalogContents<'_>) -> bool {
        // The key does not name its blocks. A union that is still in use is cheap to build again.
        false
    }
}

/// The union of the `long` traces and the split traces that these blocks list.
pub(crate) fn listed(caches: &Caches, records: &[Arc<BlockRecord>], long: &LongTraces) -> Arc<HashSet<TraceId>> {
    let lists = || {
        records.iter().filter_map(|record| match &record.split_traces {
            SplitTraces::Listed(traces) if !traces.is_empty() => Some((record.id, traces)),
            _ => None,
        })
    };
    let hash = |id: BlockId| XxHash3_128::oneshot(&id.0.to_le_bytes());
    let ids = || {
        lists()
            .map(|(id, _)| id)
            .chain(long.whole_lists().iter().map(|list| list.0))
    };
    let key = UnionKey(ids().fold(0, |key: u128, id| key.wrapping_add(hash(id))));
    let (whole, selected) = match long.whole_lists() {
        [] => (None, Some(long).filter(|long| !long.is_empty())),
        _ => (Some(long), None),
    };
    let union = || {
        let of_blocks = lists().flat_map(|(_, traces)| traces.iter());
        let all = of_blocks.chain(whole.into_iter().flat_map(LongTraces::ids));
        let union: Arc<HashSet<TraceId>> = Arc::new(all.copied().collect());
        caches.insert(UnionKey(key.0), Arc::clone(&union));
        union
    };
    let mut listed = ids()
        .next()
        .map_or_else(Arc::default, |_| caches.get(&key).unwrap_or_else(union));
    if let Some(selected) = selected {
        Arc::make_mut(&mut listed).extend(selected.ids());
    }
    listed
}

/// Adds to `by_block`, per block, the traces of a tail part that the block may also hold. `traces` must be in a
/// stable order, because only the traces appended since the last call are checked.
pub(crate) fn check_part<'a>(
    caches: &Caches,
    part: &PartKey,
    blocks: impl Iterator<Item = &'a FilteredBlock>,
    traces: &[TraceId],
    by_block: &mut HashMap<BlockId, Vec<TraceId>>,
) {
    for block in blocks {
        let key = ProbedKey {
            part: part.clone(),
            block: block.record.id,
        };
        let mut probed = caches.get(&key).unwrap_or_default();
        if probed.traces < traces.len() {
            let added = (probed.traces..traces.len()).filter(|at| block.may_hold(&traces[*at]));
            probed = FilterProbe {
                found: probed.found.iter().copied().chain(added).collect(),
                traces: traces.len(),
            };
            caches.insert(key, probed.clone());
        }
        // A query with a later snapshot may have checked more traces than this one sees.
        let mut shared = probed.found.iter().map_while(|at| traces.get(*at)).peekable();
        if shared.peek().is_some() {
            by_block.entry(block.record.id).or_default().extend(shared);
        }
    }
}

/// Traces that two blocks may share; `None` if either record has no explicit list. One of the two always lists a
/// shared trace, so each block's filter is probed with the other's list.
pub(crate) fn of_pair(caches: &Caches, one: &FilteredBlock, other: &FilteredBlock) -> Option<Arc<[TraceId]>> {
    let (SplitTraces::Listed(of_one), SplitTraces::Listed(of_other)) =
        (&one.record.split_traces, &other.record.split_traces)
    else {
        return None;
    };
    let key = SharedKey(pair(&one.record, &other.record));
    if let Some(known) = caches.get(&key) {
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
    caches.insert(key, Arc::clone(&shared));
    Some(shared)
}
