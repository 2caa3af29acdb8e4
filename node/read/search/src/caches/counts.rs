//! The memory for counts that readers share: sums of stored tables, and the counters of live tables.
//!
//! A sum is a fact about its blocks, and its key has all else that it depends on. Queries that need the same sum at once compute it
//! once. A live table's counter is attached to the table ([`crate::request_counts`]), and is only charged here.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use catalog::CatalogView;
use counts::{Plan, RulesId};
use model::{BlockId, TenantId};
use quick_cache::sync::Cache;
use quick_cache::{OptionsBuilder, Weighter};

use crate::request_counts::StoredSum;

/// Memory overhead per sum: its slot, its plan and its empty tables.
const ENTRY_BYTES: usize = 2 << 10;
const TYPICAL_SUM_BYTES: u64 = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct SumKey {
    pub(crate) tenant: TenantId,
    pub(crate) blocks: Vec<BlockId>,
    pub(crate) plan: Plan,
    /// [`query::view::View::cache_key`], if the view lacks spans.
    pub(crate) view: Option<String>,
    /// The `erase` rules in effect, which may hide services.
    pub(crate) hidden_by: Vec<String>,
    pub(crate) rules: RulesId,
    pub(crate) recounts: bool,
    pub(crate) shows_names: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct ByBytes;

impl Weighter<SumKey, Arc<StoredSum>> for ByBytes {
    fn weight(&self, key: &SumKey, sum: &Arc<StoredSum>) -> u64 {
        let peers = key.plan.peers.iter().flatten();
        let texts: usize = peers.chain(&key.view).chain(&key.hidden_by).map(String::len).sum();
        (sum.heap_bytes() + size_of_val(key.blocks.as_slice()) + texts + ENTRY_BYTES) as u64
    }
}

#[derive(Debug)]
pub struct CountsCache {
    pub(crate) sums: Cache<SumKey, Arc<StoredSum>, ByBytes>,
    live_bytes: Arc<AtomicU64>,
    live_bytes_max: u64,
}

impl CountsCache {
    /// Two thirds of `capacity` are for live tables.
    pub fn new(capacity: u64) -> Self {
        let sum_bytes_max = capacity / 3;
        let options = OptionsBuilder::new()
            // The sum for all services may take a good part of the capacity, and has to fit into one shard.
            .shards(1)
            .weight_capacity(sum_bytes_max)
            .estimated_items_capacity((sum_bytes_max / TYPICAL_SUM_BYTES).max(64) as usize)
            .build()
            .expect("both capacities are set");
        Self {
            sums: Cache::with_options(options, ByBytes, Default::default(), Default::default()),
            live_bytes: Arc::default(),
            live_bytes_max: capacity - sum_bytes_max,
        }
    }

    pub fn kept_bytes(&self) -> u64 {
        self.sums.weight() + self.live_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn keep_only(&self, view: &CatalogView) {
        self.sums
            .retain(|key, _| key.blocks.iter().all(|id| view.block(*id).is_some()));
    }

    /// A charge of no bytes.
    pub(crate) fn live_charge(&self) -> LiveCharge {
        LiveCharge {
            total: Arc::clone(&self.live_bytes),
            total_max: self.live_bytes_max,
            bytes: 0,
        }
    }
}

/// The memory of one live table's counter. Dropping it frees the share.
#[derive(Debug)]
pub(crate) struct LiveCharge {
    total: Arc<AtomicU64>,
    total_max: u64,
    bytes: u64,
}

impl LiveCharge {
    /// False, and without effect, if all counters together would exceed their share.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let resized = |total: u64| Some(total - self.bytes + bytes).filter(|total| *total <= self.total_max);
        let fits = self
            .total
            .try_update(Ordering::Relaxed, Ordering::Relaxed, resized)
            .is_ok();
        if fits {
            self.bytes = bytes;
        }
        fits
    }
}

impl Drop for LiveCharge {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
