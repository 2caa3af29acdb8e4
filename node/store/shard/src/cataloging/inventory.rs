//! The size of every block in the bucket, from one pass over the catalog.
//!
//! A block is charged its object's filters, indexes and footer too. The tenants of a flushed object share those in
//! proportion to their row groups, and a tenant's share hardly changes when the others' blocks are merged away.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{BlockRecord, CatalogView, ObjectId};
use hashbrown::HashMap;
use model::TenantId;

/// The magic bytes before an object's first row group.
const HEAD_BYTES: u64 = 4;

#[derive(Debug, Clone)]
pub struct SizedBlock {
    pub record: Arc<BlockRecord>,
    /// The block's share of its object.
    pub bytes: u64,
}

#[derive(Debug, Clone, Default)]
pub struct TenantInventory {
    /// In the order in which they expire.
    pub blocks: Vec<SizedBlock>,
    /// Bytes of the tenant's trace-id indexes.
    pub index_bytes: u64,
}

/// The stored data of one revision of the catalog.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    pub tenants: BTreeMap<TenantId, TenantInventory>,
    /// Bytes of all live objects. More than the tenants' sum while flushed objects hold blocks that were replaced.
    pub live_bytes: u64,
    /// Bytes of the objects that wait for their deletion.
    pub deleting_bytes: u64,
}

impl Inventory {
    pub fn new(view: &CatalogView) -> Self {
        // The first Bloom section follows the last row group.
        let data_before_bloom = |record: &BlockRecord| record.bloom.offset.saturating_sub(HEAD_BYTES);
        let mut shared_data: HashMap<ObjectId, u64> = HashMap::new();
        for record in view
            .blocks()
            .filter(|record| (1..data_before_bloom(record)).contains(&record.bytes))
        {
            let data = shared_data.entry(record.object).or_insert(u64::MAX);
            *data = data_before_bloom(record).min(*data);
        }
        let sized = |record: &Arc<BlockRecord>| {
            let object = view.object(record.object).map_or(record.bytes, |object| object.bytes);
            let bytes = match shared_data.get(&record.object) {
                Some(data) => (u128::from(object) * u128::from(record.bytes) / u128::from(*data)) as u64,
                None => object,
            };
            let record = Arc::clone(record);
            SizedBlock { record, bytes }
        };
        let mut inventory = Self {
            tenants: BTreeMap::new(),
            live_bytes: view.objects().map(|object| object.bytes).sum(),
            deleting_bytes: view.pending().map(|pending| pending.object.bytes).sum(),
        };
        for (tenant, blocks) in view.tenants() {
            let mut blocks: Vec<SizedBlock> = blocks.iter().map(sized).collect();
            blocks.sort_by_cached_key(|block| block.record.ages_from_unix_nanos());
            let index_bytes = view.indexes_of(tenant).map(|index| index.object.bytes).sum();
            inventory.live_bytes += index_bytes;
            inventory
                .tenants
                .insert(tenant.clone(), TenantInventory { blocks, index_bytes });
        }
        inventory
    }
}

impl TenantInventory {
    /// Bytes of blocks and trace-id indexes.
    pub fn bytes(&self) -> u64 {
        self.block_bytes() + self.index_bytes
    }

    pub(crate) fn block_bytes(&self) -> u64 {
        self.blocks.iter().map(|block| block.bytes).sum()
    }

    pub(crate) fn spans(&self) -> u64 {
        self.blocks.iter().map(|block| block.record.spans).sum()
    }

    pub(crate) fn oldest_unix_nanos(&self) -> Option<u64> {
        // A block without spans holds only a summary.
        let with_spans = self.blocks.iter().filter(|block| block.record.spans > 0);
        with_spans.map(SizedBlock::start).min()
    }
}

impl SizedBlock {
    /// The earliest time that the block covers. Unlike `min_unix_nanos`, it is not 0 for a span without a start.
    pub(crate) fn start(&self) -> u64 {
        let covered = self.record.extent.times.intervals().first();
        covered.map_or(self.record.min_unix_nanos, |(start, _)| *start)
    }

    /// The bytes of the spans between two times.
    pub(crate) fn bytes_within(&self, from: u64, to: u64) -> f64 {
        let times = self.record.times();
        let [before_start, before_end] = [from, to].map(|time| self.record.extent.spread.share_before(time, &times));
        self.bytes as f64 * (before_end - before_start).max(0.0)
    }
}
