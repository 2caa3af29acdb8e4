//! The node's query caches: data derived from blocks, which only queries need.
//!
//! Blocks are immutable, so no entry goes stale. Out of scope: stored bytes, indexes and filters, which flushes and merges
//! also read (`shard`).

pub mod decoded_cache;
pub(crate) mod names;
pub(crate) mod shared_traces;

use self::decoded_cache::DecodedCache;
use self::names::NameLists;
use self::shared_traces::SharedTraces;

/// Shared by all queries of a node.
#[derive(Debug)]
pub struct QueryCaches {
    pub decoded: DecodedCache,
    pub(crate) names: NameLists,
    pub(crate) shared_traces: SharedTraces,
}

impl QueryCaches {
    /// Caches at most `decoded_bytes` of decoded columns. Attribute names may use an eighth of `block_cache_bytes`, in
    /// addition to the block cache.
    pub fn new(decoded_bytes: u64, block_cache_bytes: u64) -> Self {
        Self {
            decoded: DecodedCache::new(decoded_bytes),
            names: NameLists::new((block_cache_bytes / 8).max(1 << 20)),
            shared_traces: SharedTraces::default(),
        }
    }

    /// Memory taken by lists of attribute names.
    pub fn name_bytes(&self) -> u64 {
        self.names.bytes() as u64
    }
}
