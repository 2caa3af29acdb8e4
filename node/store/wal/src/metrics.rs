//! Counters and gauges of the log, for tests and the benchmark. They do not affect the log's behaviour.

use std::sync::atomic::AtomicU64;

/// Counters since the log was opened, and gauges.
#[derive(Debug, Default)]
pub struct WalMetrics {
    /// Syncs of segments in use: one for each batch, and two more for each rotation.
    pub syncs: AtomicU64,
    /// Gauge: bytes accepted and not yet durable.
    pub queue_bytes: AtomicU64,
    /// Gauge: segments that hold records.
    pub segments_live: AtomicU64,
    /// Gauge: spare segments that are ready for use.
    pub segments_pool: AtomicU64,
    /// Bytes copied forward so that an idle group does not pin a segment.
    pub moved_bytes: AtomicU64,
    /// Reads that found corrupt bytes.
    pub corrupt_reads: AtomicU64,
    /// Bytes of sealed segments that were read again to find damage.
    pub scrubbed_bytes: AtomicU64,
}
