//! Query statistics: what a scan cost, and which data it could not read.

use query::Inspected;

/// The cost of a query, and the parts that it could not scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScanStats {
    /// Spans and traces scanned.
    pub inspected: Inspected,
    /// Bytes read from blocks.
    pub bytes: u64,
    /// Read requests for those bytes.
    pub reads: u64,
    /// Blocks of the tenant inside the window.
    pub blocks: u32,
    /// Total size of those blocks.
    pub block_bytes: u64,
    /// Blocks outside the window that were not scanned.
    pub blocks_outside: u32,
    /// Blocks inside the window that were answered from their summaries.
    pub blocks_summarised: u32,
    /// Row groups that were read.
    pub row_groups: u32,
    /// Row groups pruned by their index and filters.
    pub row_groups_skipped: u32,
    /// Chunks that were to be scanned.
    pub jobs: u32,
    /// Chunks that were scanned or skipped.
    pub jobs_done: u32,
    /// Split traces that were joined.
    pub joined: u64,
    /// Peak memory.
    pub memory_bytes: u64,
    /// Human-readable descriptions of unreadable data; empty when the answer is complete.
    pub missing: Vec<String>,
}

impl ScanStats {
    /// Adds the statistics of another part of the query.
    pub fn add(&mut self, other: ScanStats) {
        self.count(other);
        self.missing.sort();
        self.missing.dedup();
    }

    /// Adds the cost of one job, and leaves [`ScanStats::missing`] unsorted.
    pub(crate) fn count(&mut self, other: ScanStats) {
        self.inspected.add(other.inspected);
        self.bytes += other.bytes;
        self.reads += other.reads;
        self.blocks += other.blocks;
        self.block_bytes += other.block_bytes;
        self.blocks_outside += other.blocks_outside;
        self.blocks_summarised += other.blocks_summarised;
        self.row_groups += other.row_groups;
        self.row_groups_skipped += other.row_groups_skipped;
        self.jobs += other.jobs;
        self.jobs_done += other.jobs_done;
        self.joined += other.joined;
        self.memory_bytes = self.memory_bytes.max(other.memory_bytes);
        self.missing.extend(other.missing);
    }
}
