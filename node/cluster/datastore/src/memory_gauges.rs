//! The owners of a node's memory, for `vivace_memory_bytes`.
//!
//! Invariant: no byte has two owners, so that the rest of the heap can be computed. A new structure that lives as long
//! as the node, and may take megabytes, gets a row here and in the manual's page on sizing.

use std::sync::{Arc, Weak};

use context::NodeContext;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::read::cache::{Kind, Pool};
use wal::Wal;

use crate::read::ReadPath;
use crate::read::live_tails::LiveTails;
use crate::read::reader::Reader;
use crate::storage::Storage;
use crate::storage::stored_blocks::StoredBlocks;

struct MemoryGauges {
    /// Weak, as the next, because it holds the registry that holds this collector.
    reader: Weak<Reader>,
    tails: Weak<LiveTails>,
    stored: StoredBlocks,
    wal: Wal,
}

pub(crate) fn register(context: &NodeContext, storage: &Storage, read: &ReadPath) {
    let gauges = Box::new(MemoryGauges {
        reader: Arc::downgrade(&read.reader),
        tails: Arc::downgrade(&read.tails),
        stored: storage.stored.clone(),
        wal: storage.wal.clone(),
    });
    context.metrics.register(|registry| registry.register_collector(gauges));
}

impl std::fmt::Debug for MemoryGauges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemoryGauges").finish_non_exhaustive()
    }
}

impl Collector for MemoryGauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let (Some(reader), Some(tails)) = (self.reader.upgrade(), self.tails.upgrade()) else {
            return Ok(());
        };
        let context = &reader.node_context;
        let owners = [
            ("live_spans", tails.shards.heap_bytes() as u64),
            ("mirrors", tails.bytes() as u64),
            ("requests", context.metrics.in_flight_bytes.get().unsigned_abs()),
            ("queries", reader.memory.held()),
            ("span_metrics", context.span_counters.heap_bytes() as u64),
            ("log", self.wal.heap_bytes() as u64),
            ("dedup", shard::live::dedup::heap_bytes() as u64),
            ("catalog", reader.ring.view().heap_bytes() as u64),
        ];
        let owners = [&owners[..], &cache_owners(&self.stored)].concat();
        let anonymous = process::memory::resident_anonymous_bytes().unwrap_or(0);
        telemetry::memory::encode(&mut encoder, &owners, anonymous)
    }
}

/// The owners that grow with what queries have read, not with the present load, and their bytes.
pub(crate) fn cache_owners(stored: &StoredBlocks) -> [(&'static str, u64); 6] {
    let bytes_of = |pool| stored.caches.pool_usage(pool).bytes;
    let shared_traces = stored.caches.usage(Kind::SharedTraces).bytes;
    let disk_index = stored.on_disk.as_ref().map_or(0, |cache| cache.index_bytes());
    [
        ("block_cache", bytes_of(Pool::Metadata).saturating_sub(shared_traces)),
        ("column_cache", bytes_of(Pool::Bytes)),
        ("decoded_cache", bytes_of(Pool::Columns)),
        ("summaries", bytes_of(Pool::Derived)),
        ("shared_traces", shared_traces),
        ("read_cache_index", disk_index),
    ]
}
