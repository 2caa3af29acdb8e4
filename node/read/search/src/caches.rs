//! The node's query caches: data derived from blocks, which only queries need.
//!
//! Blocks are immutable, so no entry goes stale, but merges soon replace most of them: [`QueryCaches::keep_only`] evicts
//! their entries. Out of scope: stored bytes, indexes and filters, which flushes and merges also read (`shard`).

pub mod counts;
pub mod decoded_cache;
pub(crate) mod names;
pub(crate) mod shared_traces;

use std::sync::Arc;

use catalog::CatalogView;
use model::{BlockId, TraceId};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use shard::range_cache::Objects;

use self::counts::CountsCache;
use self::decoded_cache::DecodedCache;
use self::names::NameLists;
use self::shared_traces::SharedTraces;

const BLOCKS_MAX: usize = 16 << 10;
const QUERIES_MAX: usize = 16 << 10;
const LINKED_BYTES_MAX: u64 = 32 << 20;

/// Shared by all queries of a node.
#[derive(Debug)]
pub struct QueryCaches {
    pub decoded: DecodedCache,
    pub counts: CountsCache,
    pub(crate) names: NameLists,
    pub(crate) shared_traces: SharedTraces,
    /// [`block::BlockIndex::may_add_to_spans`], which outlives the index here.
    pub(crate) blocks_with_parts: Cache<BlockId, bool>,
    /// For a block and the hash of a list of hidden traces: whether it may hold one.
    pub(crate) blocks_with_hidden: Cache<(BlockId, u64), bool>,
    /// For a block and the hash of a tenant's `keep` rules: the traces that the kept traces link to.
    pub linked_traces: Cache<(BlockId, u64), Arc<[TraceId]>, TracesByBytes>,
    /// Hashes of recent metrics queries: the admission policy of `block_aggregates`.
    recent_queries: Cache<u64, ()>,
}

/// Weighs a cached list of traces.
#[derive(Debug, Clone)]
pub struct TracesByBytes;

impl<K> Weighter<K, Arc<[TraceId]>> for TracesByBytes {
    fn weight(&self, _: &K, traces: &Arc<[TraceId]>) -> u64 {
        size_of_val(&**traces) as u64 + 128
    }
}

impl QueryCaches {
    /// Caches at most `decoded_bytes` of decoded columns. Attribute names may use an eighth of `block_cache_bytes`, in
    /// addition to the block cache. Counts take as much as decoded columns, unless [`QueryCaches::counts`] is replaced.
    pub fn new(decoded_bytes: u64, block_cache_bytes: u64) -> Self {
        Self {
            decoded: DecodedCache::new(decoded_bytes),
            counts: CountsCache::new(decoded_bytes),
            names: NameLists::new((block_cache_bytes / 8).max(1 << 20)),
            shared_traces: SharedTraces::default(),
            blocks_with_parts: Cache::new(BLOCKS_MAX),
            blocks_with_hidden: Cache::new(BLOCKS_MAX),
            linked_traces: Cache::with_weighter(256, LINKED_BYTES_MAX, TracesByBytes),
            recent_queries: Cache::new(QUERIES_MAX),
        }
    }

    /// Notes a query, and returns whether it was noted before.
    pub(crate) fn is_repeated(&self, query: &str) -> bool {
        let hash = twox_hash::XxHash3_64::oneshot(query.as_bytes());
        let is_known = self.recent_queries.get(&hash).is_some();
        self.recent_queries.insert(hash, ());
        is_known
    }

    /// Evicts what was derived from blocks that are not in the catalog, whose objects are `objects`.
    pub fn keep_only(&self, view: &CatalogView, objects: &Objects) {
        self.decoded.keep_only(objects);
        self.counts.keep_only(view);
        self.shared_traces.keep_only(view);
        self.blocks_with_parts.retain(|id, _| view.block(*id).is_some());
        self.linked_traces.retain(|(id, _), _| view.block(*id).is_some());
    }

    /// Memory taken by the lists of shared and linked traces.
    pub fn trace_list_bytes(&self) -> u64 {
        self.shared_traces.heap_bytes() + self.linked_traces.weight()
    }

    /// Memory taken by lists of attribute names.
    pub fn name_bytes(&self) -> u64 {
        self.names.bytes() as u64
    }
}
