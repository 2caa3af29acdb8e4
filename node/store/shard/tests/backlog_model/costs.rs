//! The unit costs that the model charges, and the shape of its data.
//!
//! CPU times and sizes are measured on nodes that receive `vivace load`. The bucket's latency and bandwidth are
//! assumed.

use std::ops::AddAssign;

use block::MERGE_READS_IN_FLIGHT;
use catalog::BlockRecord;
use vivace_shard::compaction::Job;
use vivace_shard::store::PART_BYTES;

/// Spans of a block that is cut by size, at 16 MiB of log.
pub(crate) const FLUSH_SPANS: u64 = 260_000;
/// A block is cut after this time at the latest.
pub(crate) const FLUSH_SECONDS: u64 = 120;
pub(crate) const SPAN_BYTES: u64 = 46;
pub(crate) const SPANS_PER_TRACE: u64 = 10;
pub(crate) const FILTER_BYTES_PER_TRACE: u64 = 4;
/// Bytes of a large trace-id index for each entry.
pub(crate) const ENTRY_BYTES: u64 = 5;
pub(crate) const REQUEST_SECONDS: f64 = 0.025;
const MERGE_SECONDS_PER_SPAN: f64 = 2e-6;
const INDEX_SECONDS_PER_ENTRY: f64 = 50e-9;
/// Of one connection.
const BUCKET_BYTES_PER_SECOND: f64 = 80e6;
/// Reads that open a block: its index and its filters.
const OPENING_READS: u64 = 2;
/// Reads of a merge for a block's summary.
const SUMMARY_READS: u64 = 2;
/// Filters read for a merged block: those of its two neighbours by the merge, and its own by the next flush.
const FILTER_READS: u64 = 3;

/// Requests to the bucket. A check of an upload's size counts as a read.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Requests {
    pub(crate) writes: u64,
    pub(crate) reads: u64,
    pub(crate) lists: u64,
    pub(crate) deletes: u64,
}

impl AddAssign for Requests {
    fn add_assign(&mut self, other: Self) {
        self.writes += other.writes;
        self.reads += other.reads;
        self.lists += other.lists;
        self.deletes += other.deletes;
    }
}

/// The requests of a job, and the time for which it holds its slot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) requests: Requests,
    pub(crate) seconds: f64,
}

impl Cost {
    pub(crate) fn of_upload(bytes: u64) -> Self {
        let parts = bytes.div_ceil(PART_BYTES as u64);
        let writes = if parts > 1 { parts + 2 } else { 1 };
        Self {
            requests: Requests {
                writes,
                reads: 1,
                ..Requests::default()
            },
            seconds: (writes + 1) as f64 * REQUEST_SECONDS + bytes as f64 / BUCKET_BYTES_PER_SECOND,
        }
    }

    /// Only the first row groups of the inputs are read together; computing and reading do not overlap.
    pub(crate) fn of_merge(job: &Job) -> Self {
        let inputs = job.inputs.len() as u64;
        let groups: u64 = job.inputs.iter().map(|input| row_groups(input)).sum();
        let spans: u64 = job.inputs.iter().map(|input| input.spans).sum();
        let batches = inputs.div_ceil(MERGE_READS_IN_FLIGHT as u64);
        Self::of_upload(job.bytes()).after_reading(
            inputs * (OPENING_READS + SUMMARY_READS) + groups + FILTER_READS,
            batches * (2 + SUMMARY_READS) + groups - inputs + 1,
            job.bytes(),
            spans as f64 * MERGE_SECONDS_PER_SPAN,
        )
    }

    /// An index of `entries`, of which `absorbed` come from other indexes and the others from the blocks `new`.
    pub(crate) fn of_index(new: &[&BlockRecord], entries: u64, absorbed: u64) -> Self {
        let megabytes = (absorbed * ENTRY_BYTES) >> 20;
        let reads = new.iter().map(|record| OPENING_READS + row_groups(record));
        let round_trips = new.iter().map(|record| 1 + row_groups(record).div_ceil(16));
        Self::of_upload(entries * ENTRY_BYTES).after_reading(
            // The leader reads the directory.
            reads.sum::<u64>() + megabytes + 1,
            round_trips.sum::<u64>() + megabytes,
            absorbed * ENTRY_BYTES + (entries - absorbed) * 16,
            entries as f64 * INDEX_SECONDS_PER_ENTRY,
        )
    }

    fn after_reading(mut self, reads: u64, round_trips: u64, bytes: u64, cpu_seconds: f64) -> Self {
        self.requests.reads += reads;
        self.seconds += round_trips as f64 * REQUEST_SECONDS + bytes as f64 / BUCKET_BYTES_PER_SECOND + cpu_seconds;
        self
    }
}

fn row_groups(record: &BlockRecord) -> u64 {
    record.row_groups.len() as u64
}
