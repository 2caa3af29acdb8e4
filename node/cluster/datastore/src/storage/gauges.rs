//! The node's Prometheus gauges on `/metrics`, read from its components at scrape time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};
use shard::cataloging::catalog_client::CatalogClient;
use shard::housekeeping::HousekeepingMetrics;
use shard::read::cache::{Caches, Kind, Pool};
use wal::{Wal, WalError};

use crate::storage::overdue::OverdueWatch;
use crate::storage::scrub::DamagedLog;
use crate::storage::shards::Shards;
use crate::storage::stored_blocks::StoredBlocks;
use telemetry::metrics::encode_values;

/// A log without room for this counts as full. A log that refuses every write may stay just below its own threshold.
const LARGE_WRITE_BYTES: usize = 1 << 20;

pub(crate) struct Gauges {
    pub(crate) shards: Arc<Shards>,
    pub(crate) overdue: OverdueWatch,
    pub(crate) catalog: Arc<dyn CatalogClient>,
    pub(crate) stored: StoredBlocks,
    pub(crate) wal: Wal,
    pub(crate) damaged_log: Arc<DamagedLog>,
    pub(crate) housekeeping: Arc<HousekeepingMetrics>,
}

impl std::fmt::Debug for Gauges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gauges").finish_non_exhaustive()
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let live = self.shards.live();
        let heads = || live.iter().map(|shard| shard.head());
        let sum = |values: &mut dyn Iterator<Item = usize>| values.sum::<usize>() as u64;
        let view = self.catalog.view();
        let (stored, usage) = (&self.stored, self.wal.usage());
        let decoded = stored.caches.pool_usage(Pool::Columns);
        let housekeeping = &self.housekeeping;
        let load = |value: &AtomicU64| value.load(Ordering::Relaxed);
        let gauges = [
            (
                "live_spans",
                "Spans in memory, not in a block yet",
                sum(&mut heads().map(|head| head.spans())),
            ),
            (
                "live_bytes",
                "Heap bytes of live spans",
                sum(&mut heads().map(|head| head.heap_bytes())),
            ),
            (
                "spooled_blocks",
                "Blocks built and waiting for their upload",
                sum(&mut heads().map(|head| head.spooled_blocks())),
            ),
            ("blocks", "Blocks in the catalog", view.block_count() as u64),
            (
                "trace_indexes",
                "Trace-id and word indexes in the catalog",
                view.trace_index_count() as u64,
            ),
            (
                "object_store_away",
                "1 while the object store does not answer and reads fail at once",
                stored.reads.is_open().into(),
            ),
            (
                "tenants_with_blocks",
                "Tenants that have blocks",
                view.tenants().count() as u64,
            ),
            (
                "objects_to_delete",
                "Objects that wait for their deletion",
                view.pending_count() as u64,
            ),
            ("catalog_revision", "Changes of the block catalog", view.revision()),
            (
                "block_cache_bytes",
                "Indexes and filters of blocks in memory",
                stored.caches.pool_usage(Pool::Metadata).bytes,
            ),
            (
                "column_cache_bytes",
                "Columns of blocks in memory",
                stored.caches.pool_usage(Pool::Bytes).bytes,
            ),
            (
                "decoded_cache_bytes",
                "Decoded columns of blocks in memory",
                decoded.bytes,
            ),
            (
                "read_cache_bytes",
                "Blocks and parts of blocks on this node's disk",
                stored.on_disk.as_ref().map_or(0, |cache| cache.kept_bytes()),
            ),
            ("wal_used_bytes", "Bytes of the log that are in use", usage.used),
            ("wal_quota_bytes", "Bytes the log may use", usage.quota),
            (
                "wal_full",
                "1 while the log refuses spans, because its quota or its disk is used up",
                matches!(
                    self.wal.admit_with_in_flight(0, LARGE_WRITE_BYTES),
                    Err(WalError::Full { .. })
                )
                .into(),
            ),
            (
                "wal_disk_full",
                "1 while the disk has no room for another log segment",
                usage.disk_full.into(),
            ),
            (
                "wal_damaged_places",
                "Damaged places in the log, as of the last scrub",
                self.damaged_log.places() as u64,
            ),
            (
                "compaction_outstanding_blocks",
                "Blocks that are due for compaction; 0 on all nodes but the ring's leader",
                load(&housekeeping.outstanding_blocks),
            ),
            (
                "retention_blocks_left",
                "Expired blocks left for the next retention run",
                load(&housekeeping.expired_blocks_left),
            ),
            (
                "retention_held",
                "1 while a safeguard blocks deletion by age",
                load(&housekeeping.is_held),
            ),
            (
                "retention_overdue_seconds",
                "How long the oldest overdue block or object has been due for deletion; 0 if there is none, and on all nodes \
                 but the ring's leader",
                self.overdue.find().map_or(0, |overdue| overdue.longest.as_secs()),
            ),
            (
                "clock_fault",
                "1 while this node's wall clock has jumped or is not the cluster's time",
                load(&housekeeping.has_clock_fault),
            ),
            (
                "catalog_copied_timestamp_seconds",
                "When the catalog checkpoint in the object store was last known to be complete; 0 on nodes that write \
                 none",
                load(&housekeeping.checkpoint_current_unix),
            ),
            (
                "foreign_objects",
                "Objects below the cluster's prefix that Vivace did not write",
                load(&housekeeping.foreign_objects),
            ),
            (
                "unknown_objects",
                "Objects of this cluster that were never announced in the catalog; while there are any, nothing is \
                 deleted from the store",
                load(&housekeeping.unknown_objects),
            ),
            (
                "lost_objects",
                "Objects that the catalog names and that are not in the store",
                load(&housekeeping.lost_objects),
            ),
            (
                "restore_remaining_bytes",
                "Bytes that a restore has yet to copy from the backup; 0 on a node that does not lead",
                load(&housekeeping.restore_bytes_left),
            ),
        ];
        let counters = [
            (
                "objects_repaired",
                "Lost or damaged objects that were copied back from the backup",
                load(&housekeeping.objects_repaired),
            ),
            ("wal_syncs", "Syncs of the log", load(&self.wal.metrics().syncs)),
            (
                "compaction_merges",
                "Merges committed to the catalog",
                load(&housekeeping.merges_done),
            ),
            (
                "compaction_merges_lost",
                "Merges discarded because their inputs had left the catalog",
                load(&housekeeping.merges_lost),
            ),
            (
                "compaction_blocks_rewritten",
                "Blocks that were written again for thinning or erasure",
                load(&housekeeping.blocks_rewritten),
            ),
            (
                "compaction_merges_failed",
                "Merges that failed and are tried again",
                load(&housekeeping.merges_failed),
            ),
            (
                "compaction_blocks_in",
                "Blocks that merges replaced",
                load(&housekeeping.merged_blocks_in),
            ),
            (
                "compaction_blocks_out",
                "Blocks that merges made",
                load(&housekeeping.merged_blocks_out),
            ),
            (
                "compaction_bytes_in",
                "Bytes that merges read on this node",
                load(&housekeeping.merged_bytes_in),
            ),
            (
                "compaction_bytes_out",
                "Bytes that merges wrote on this node",
                load(&housekeeping.merged_bytes_out),
            ),
            (
                "compaction_rewritten_bytes",
                "Bytes that thinning and erasure rewrote on this node",
                load(&housekeeping.rewritten_bytes_in),
            ),
            (
                "retention_blocks",
                "Blocks that left the catalog because of their age",
                load(&housekeeping.blocks_expired),
            ),
            (
                "retention_blocks_over_budget",
                "Blocks that left the catalog because of a size budget",
                load(&housekeeping.blocks_over_budget),
            ),
            (
                "retention_runs_held",
                "Retention runs that a safeguard blocked",
                load(&housekeeping.runs_held),
            ),
            (
                "objects_deleted",
                "Objects without blocks deleted from the store",
                load(&housekeeping.objects_deleted),
            ),
            (
                "orphans_deleted",
                "Orphaned objects deleted from the store",
                load(&housekeeping.orphans_deleted),
            ),
            (
                "catalog_folds",
                "Catalog checkpoints written to the object store",
                load(&housekeeping.checkpoints_written),
            ),
            (
                "housekeeping_runs_failed",
                "Runs of retention, garbage collection, indexing or checkpointing that stopped at an error",
                load(&housekeeping.runs_failed),
            ),
            (
                "trace_indexes_written",
                "Trace-id and word indexes made",
                load(&housekeeping.trace_indexes_written),
            ),
            (
                "blocks_unlistable",
                "Times a flush had to assume that a damaged block may hold any trace",
                stored.blocks.damaged_filters(),
            ),
            (
                "column_cache_hits",
                "Ranges of blocks that were in memory",
                stored.columns.stats().hits(),
            ),
            (
                "column_cache_misses",
                "Ranges of blocks that were not in memory",
                stored.columns.stats().misses(),
            ),
            (
                "decoded_cache_hits",
                "Columns of row groups that were decoded before",
                decoded.hits,
            ),
            (
                "decoded_cache_misses",
                "Columns of row groups that had to be decoded",
                decoded.misses,
            ),
            (
                "read_cache_hits",
                "Ranges of blocks that were on this node's disk",
                stored.on_disk.as_ref().map_or(0, |cache| cache.stats().hits()),
            ),
            (
                "read_cache_misses",
                "Ranges of blocks that had to be fetched from the store",
                stored.on_disk.as_ref().map_or(0, |cache| cache.stats().misses()),
            ),
            (
                "store_reads",
                "Ranges of blocks and indexes read from the object store, a request each",
                stored.reads.ranges(),
            ),
            (
                "store_read_bytes",
                "Bytes of blocks and indexes read from the object store",
                stored.reads.bytes(),
            ),
            (
                "block_reads_again",
                "Reads of blocks retried after a checksum mismatch",
                stored.reads.rereads(),
            ),
            (
                "block_reads_damaged",
                "Reads of blocks whose bytes did not match their checksums twice",
                stored.reads.damaged_count(),
            ),
            (
                "block_reads_refused",
                "Reads of blocks that failed at once because the object store does not answer",
                stored.reads.refused(),
            ),
        ];
        encode_values(&mut encoder, &gauges, &counters)?;
        encode_caches(&mut encoder, &stored.caches)
    }
}

fn encode_caches(encoder: &mut DescriptorEncoder<'_>, caches: &Caches) -> std::fmt::Result {
    let gauge = |bytes: u64| ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
    let help = "Bytes that a pool of the cache in memory may hold";
    let mut capacities = encoder.encode_descriptor("cache_capacity_bytes", help, None, MetricType::Gauge)?;
    for pool in Pool::ALL {
        gauge(caches.capacity(pool)).encode(capacities.encode_family(&[("pool", pool.name())])?)?;
    }
    let help = "Bytes in the cache in memory, by pool and kind";
    encode_by_kind(encoder, "cache_bytes", help, |kind| gauge(caches.usage(kind).bytes))?;
    let help = "Entries that were found in the cache in memory, by pool and kind";
    encode_by_kind(encoder, "cache_hits", help, |kind| {
        ConstCounter::new(caches.usage(kind).hits)
    })?;
    let help = "Entries of the cache in memory that had to be read or computed, by pool and kind";
    encode_by_kind(encoder, "cache_misses", help, |kind| {
        ConstCounter::new(caches.usage(kind).misses)
    })
}

fn encode_by_kind<M: EncodeMetric + TypedMetric>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    metric_of: impl Fn(Kind) -> M,
) -> std::fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, M::TYPE)?;
    for kind in Kind::ALL {
        let labels = [("pool", kind.pool().name()), ("kind", kind.name())];
        metric_of(*kind).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}
