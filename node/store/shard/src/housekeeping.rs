//! Metrics of the block maintenance tasks: [`crate::compaction`], [`crate::deletion::retention`], [`crate::deletion::garbage_collector`].
//!
//! Plain atomics; `datastore` exports them under their metric names. Block counts per tenant come from the catalog.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters since startup, and gauges as of the last run.
#[derive(Debug, Default)]
pub struct HousekeepingMetrics {
    /// Merges whose result was committed to the catalog.
    pub merges_done: AtomicU64,
    /// Merges that were discarded because another merge or retention removed an input first.
    pub merges_lost: AtomicU64,
    /// Merges that failed and will be retried.
    pub merges_failed: AtomicU64,
    /// Blocks that were rewritten, or deleted, for thinning or erasure.
    pub blocks_rewritten: AtomicU64,
    /// Input blocks of finished merges.
    pub merged_blocks_in: AtomicU64,
    /// Output blocks of finished merges.
    pub merged_blocks_out: AtomicU64,
    /// Bytes of row groups that merges read on this node.
    pub merged_bytes_in: AtomicU64,
    /// Bytes of row groups that merges wrote on this node.
    pub merged_bytes_out: AtomicU64,
    /// Bytes of row groups that thinning and erasure rewrote on this node.
    pub rewritten_bytes_in: AtomicU64,
    /// Gauge: blocks that are due for a merge. Grows without bound if compaction is slower than ingest.
    pub outstanding_blocks: AtomicU64,
    /// Blocks that left the catalog because of their age.
    pub blocks_expired: AtomicU64,
    /// Blocks that left the catalog because of a size budget.
    pub blocks_over_budget: AtomicU64,
    /// Gauge: expired blocks that the last run left to the next one.
    pub expired_blocks_left: AtomicU64,
    /// Runs that were held back from deleting some or all expired data.
    pub runs_held: AtomicU64,
    /// Gauge: 1 while runs are held back.
    pub is_held: AtomicU64,
    /// Gauge: 1 while this node's wall clock or ring time is unreliable.
    pub has_clock_fault: AtomicU64,
    /// Objects deleted after their last block left the catalog.
    pub objects_deleted: AtomicU64,
    /// Orphans deleted from the store: objects that never entered the catalog.
    pub orphans_deleted: AtomicU64,
    /// Gauge: objects below our prefix that are not ours. They are never touched.
    pub foreign_objects: AtomicU64,
    /// Gauge: objects with keys in our format that the catalog neither named nor announced. While there are any,
    /// nothing is deleted.
    pub unknown_objects: AtomicU64,
    /// Gauge: objects that the catalog names and that are not in the store.
    pub lost_objects: AtomicU64,
    /// Lost or damaged objects that were copied back from the backup, apart from those of a restore.
    pub objects_repaired: AtomicU64,
    /// Gauge: bytes that a restore has yet to copy.
    pub restore_bytes_left: AtomicU64,
    /// Runs of retention, collection, indexing or checkpointing that stopped at an error.
    pub runs_failed: AtomicU64,
    /// Catalog checkpoints written.
    pub checkpoints_written: AtomicU64,
    /// Gauge: when the newest root was last known to equal this catalog, in Unix seconds of ring time; 0 if this node
    /// has never written a checkpoint.
    pub checkpoint_current_unix: AtomicU64,
    /// Merged trace-id indexes committed to the catalog.
    pub trace_indexes_written: AtomicU64,
}

pub(crate) fn count(counter: &AtomicU64, more: u64) {
    counter.fetch_add(more, Ordering::Relaxed);
}

pub(crate) fn set_gauge(gauge: &AtomicU64, value: u64) {
    gauge.store(value, Ordering::Relaxed);
}
