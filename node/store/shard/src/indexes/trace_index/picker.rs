//! The policy for trace-id indexes: which blocks get one, and which indexes it absorbs. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use block::trace_index::{BLOCKS_MAX, INDEX_ENTRIES_MAX};
use catalog::{BlockRecord, CatalogView, ObjectId};
use model::TenantId;

use crate::compaction::BLOCK_SPANS_MAX;
use crate::compaction::hash_partition::{HashPartition, depth_for, depth_of_shards};

/// The number of unindexed blocks of a partition that triggers an index. Fewer are read concurrently: two small reads each,
/// or none if cached, as this node's own flushes are.
pub const UNCOVERED_MAX: usize = 16;
/// A tenant's indexes are divided into partitions that each have at least this many traces.
const PARTITION_TRACES: u64 = INDEX_ENTRIES_MAX / 8;

/// An existing index and its live blocks.
#[derive(Debug, Clone)]
pub struct ExistingIndex {
    pub object: ObjectId,
    /// The blocks of the catalog that the index covers.
    pub blocks: Vec<Arc<BlockRecord>>,
}

/// An index to be built, and the indexes that it replaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlannedIndex {
    /// The indexes that it replaces.
    pub old: Vec<ObjectId>,
    /// The blocks to cover; empty if old indexes are only dropped.
    pub blocks: Vec<Arc<BlockRecord>>,
}

/// The depth of the partitions into which a tenant's indexes are divided.
pub fn depth_of(view: &CatalogView, tenant: &TenantId) -> u32 {
    let traces = view.blocks_of(tenant).map(|record| record.traces).sum();
    depth_for(traces, PARTITION_TRACES).min(depth_of_shards(view))
}

/// The indexes that a tenant needs, at most one for each partition. `uncovered` are its blocks that no index covers.
pub fn plan(
    uncovered: Vec<Arc<BlockRecord>>,
    indexes: Vec<ExistingIndex>,
    depth: u32,
    new_entries_max: u64,
) -> Vec<(HashPartition, PlannedIndex)> {
    let mut partitions = BTreeMap::<HashPartition, (Vec<_>, Vec<_>)>::new();
    for record in uncovered {
        let partition = HashPartition::of(record.extent.hashes, depth);
        partitions.entry(partition).or_default().0.push(record);
    }
    for index in indexes {
        let partition = HashPartition::of(hashes_of(&index.blocks), depth);
        partitions.entry(partition).or_default().1.push(index);
    }
    let planned = partitions
        .into_iter()
        .filter_map(|(partition, (blocks, indexes))| Some((partition, choose(&blocks, &indexes, new_entries_max)?)));
    planned.collect()
}

/// A range that includes the placement hashes of these blocks; `None` without blocks.
pub fn hashes_of<'a>(blocks: impl IntoIterator<Item = &'a Arc<BlockRecord>>) -> Option<(u64, u64)> {
    let ranges = blocks
        .into_iter()
        .map(|record| record.extent.hashes.unwrap_or((0, u64::MAX)));
    ranges.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))
}

/// Chooses the blocks of one partition that get an index; `None` if no work is needed. Takes at most `new_entries_max`
/// traces of unindexed blocks, which must fit in memory.
fn choose(uncovered: &[Arc<BlockRecord>], indexes: &[ExistingIndex], new_entries_max: u64) -> Option<PlannedIndex> {
    let mut uncovered: Vec<_> = uncovered.iter().filter(|record| record.traces > 0).collect();
    let mut choice = PlannedIndex {
        old: indexes
            .iter()
            .filter(|index| index.blocks.is_empty())
            .map(|index| index.object)
            .collect(),
        blocks: Vec::new(),
    };
    // A full block is not merged again, and without an index every cold lookup reads megabytes of its metadata.
    let has_full_block = uncovered.iter().any(|record| record.spans >= BLOCK_SPANS_MAX / 2);
    if uncovered.len() < UNCOVERED_MAX && !has_full_block {
        return (!choice.old.is_empty()).then_some(choice);
    }
    // Small blocks first, because each block saves a lookup the same reads.
    // Blocks that do not fit into memory wait for the next index.
    uncovered.sort_by_key(|record| (entries(record), record.id));
    let mut planned = IndexSize::default();
    for record in uncovered {
        if (planned.blocks == 0 || planned.entries + entries(record) <= new_entries_max)
            && planned.take(1, entries(record))
        {
            choice.blocks.push(Arc::clone(record));
        }
    }
    let size = |index: &ExistingIndex| index.blocks.iter().map(|record| entries(record)).sum::<u64>();
    let mut smaller: Vec<_> = indexes.iter().filter(|index| !index.blocks.is_empty()).collect();
    smaller.sort_by_key(|index| (size(index), index.object));
    for index in smaller {
        if size(index) > planned.entries || !planned.take(index.blocks.len(), size(index)) {
            break;
        }
        choice.old.push(index.object);
        choice.blocks.extend(index.blocks.iter().map(Arc::clone));
    }
    choice.blocks.sort_by_key(|record| record.id);
    Some(choice)
}

/// The blocks and entries assigned to the planned index.
#[derive(Debug, Default)]
struct IndexSize {
    blocks: usize,
    entries: u64,
}

impl IndexSize {
    fn take(&mut self, blocks: usize, entries: u64) -> bool {
        let fits = self.blocks + blocks <= BLOCKS_MAX && self.entries + entries <= INDEX_ENTRIES_MAX;
        if fits {
            self.blocks += blocks;
            self.entries += entries;
        }
        fits
    }
}

/// The index entries of a block. A trace that covers several row groups has one in each.
pub fn entries(record: &BlockRecord) -> u64 {
    record.traces + u64::from(record.row_groups.end.saturating_sub(record.row_groups.start))
}
