//! Settings of flush, compaction and retention.
//!
//! Owns [`FlushSettings`], [`CompactionSettings`] and [`RetentionSettings`]. How long a tenant's spans are kept is a
//! limit of the tenant ([`crate::limits::Limits`]); the safeguards here apply to all tenants.

use crate::problem::Problems;
use crate::quantity::{ByteSize, Period};
use crate::section::section;

section! {
    /// When live spans become a block.
    pub struct FlushSettings {
        /// Compressed log bytes of a shard that are not in a block yet. 16 MiB are about 260,000 spans and 50 MB of
        /// memory. Small flushes cost little, because their blocks are merged later and the memory is reused sooner.
        tail_bytes: ByteSize = ByteSize::mib(16),
        /// Age of the oldest span that is not in a block yet.
        tail_age: Period = Period::minutes(2),
        /// How long a stopping node waits for a last flush, if the remaining nodes could not flush without it. With 0s it never
        /// waits. A change needs no restart.
        #[serde(skip_serializing_if = "is_default_stop_timeout")]
        stop_timeout: Period = STOP_TIMEOUT,
    }
}

/// Half of the 30 s after which Kubernetes kills a pod by default.
const STOP_TIMEOUT: Period = Period::secs(15);

fn is_default_stop_timeout(timeout: &Period) -> bool {
    *timeout == STOP_TIMEOUT
}

section! {
    /// Merging small blocks into large ones.
    pub struct CompactionSettings {
        /// If false, blocks stay as they were flushed; queries stay correct but become slower.
        enabled: bool = true,
        /// Merges, indexes and rewrites that run at once on a node. Fewer run if memory is short and `job_memory` is absent.
        jobs_max: u32 = 2,
        /// Memory of one merge. Absent: a share of the memory that the process may have.
        #[serde(skip_serializing_if = "Option::is_none")]
        job_memory: Option<ByteSize> = None,
        /// Spans in a row group of a block that is clustered by service; a merge clusters from eight times as many. With fewer, a
        /// query about one service reads fewer bytes, and a query about all makes more requests. Absent: as many as `job_memory`
        /// allows, up to 131,072.
        #[serde(skip_serializing_if = "Option::is_none")]
        row_group_spans: Option<u32> = None,
        /// Blocks that one merge reads.
        input_blocks_max: u32 = 100,
        /// Size of an object that is not merged further.
        block_bytes_max: ByteSize = ByteSize::gib(1),
        /// Blocks are merged with neighbours in time, which are the blocks that end in the same window. It is at least
        /// this long, and longer for tenants that send little, up to a seventh of the time that they keep their spans.
        window: Period = Period::hours(1),
        /// How often the node checks for blocks to merge.
        interval: Period = Period::secs(30),
    }
}

section! {
    /// Deletion, and its safeguards.
    pub struct RetentionSettings {
        /// How long a replaced or expired block stays in the object store. It must be longer than the longest query.
        /// A value below 1h acts as 1h, and `/status` says so.
        delete_grace: Period = Period::hours(1),
        /// How often the node checks for expired blocks.
        interval: Period = Period::minutes(10),
        /// Largest tolerated clock error. A larger jump of the wall clock against the monotonic clock stops deletion for
        /// `large_drop_wait`, and one of over four days until it is corrected or the node restarts. A larger offset from the
        /// cluster's time stops it until the offset is gone.
        clock_jump_max: Period = Period::minutes(10),
        /// Blocks that one run may drop, or a fifth of all if that is more; the rest waits for the next run.
        drops_per_run_max: u32 = 1_000,
        /// Grace period after a retention was shortened, and the delay before more than a fifth of a tenant's blocks is
        /// deleted at once; `/status` reports both. 0: no delay. It does not apply to `limits.delete_tenants`.
        large_drop_wait: Period = Period::hours(24),
        /// An object that no catalog record names is deleted when it is older than this. A value below 13h acts as
        /// 13h, and `/status` says so.
        orphan_age: Period = Period::hours(24),
    }
}

impl FlushSettings {
    pub(crate) fn check(&self, problems: &mut Problems, wal_quota: ByteSize) {
        problems.at_least("tail_bytes", self.tail_bytes, ByteSize::kib(64));
        problems.between("tail_age", self.tail_age, Period::secs(1), Period::hours(1));
        problems.at_most("stop_timeout", self.stop_timeout, Period::hours(1));
        if self.tail_bytes.0 > wal_quota.0 / 2 {
            problems.add(
                "tail_bytes",
                "must be at most half of wal.quota_bytes, or the log fills before it is flushed",
            );
        }
    }
}

impl CompactionSettings {
    pub(crate) fn check(&self, problems: &mut Problems) {
        if self.jobs_max == 0 {
            problems.add("jobs_max", "must be at least 1; to stop merging set enabled: false");
        }
        if let Some(spans) = self.row_group_spans {
            problems.at_least_one("row_group_spans", spans);
        }
        if self.input_blocks_max < 2 {
            problems.add("input_blocks_max", "must be at least 2");
        }
        if let Some(job_memory) = self.job_memory {
            problems.at_least("job_memory", job_memory, ByteSize::mib(32));
        }
        problems.at_least("block_bytes_max", self.block_bytes_max, ByteSize::mib(1));
        problems.between("window", self.window, Period::minutes(1), Period::days(7));
        problems.between("interval", self.interval, Period::secs(1), Period::hours(1));
    }

    /// Memory for one merge, with a default for when the machine's memory has not been determined.
    pub fn job_memory_bytes(&self) -> u64 {
        self.job_memory.unwrap_or(ByteSize::mib(512)).bytes()
    }
}

impl RetentionSettings {
    pub(crate) fn check(&self, problems: &mut Problems, longest_query: Period) {
        problems.between("interval", self.interval, Period::secs(1), Period::days(1));
        problems.at_least("clock_jump_max", self.clock_jump_max, Period::secs(10));
        problems.at_least("orphan_age", self.orphan_age, Period::minutes(1));
        problems.at_least_one("drops_per_run_max", self.drops_per_run_max);
        if self.delete_grace < longest_query {
            problems.add(
                "delete_grace",
                format!("must not be below the longest query, {longest_query}"),
            );
        }
    }
}
