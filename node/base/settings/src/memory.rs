//! Memory budgets: how a node divides the memory limit of its process.
//!
//! Owns the table of shares and [`Budgets`], which every component is given. A budget in the settings is used as written; any
//! other is a share of the memory above the program's own. The shares leave headroom for untracked memory: the allocator's
//! free lists, blocks under construction, log buffers and responses in flight.
//!
//! Invariants: the default budgets, [`PROCESS_BYTES`] and [`UNCOUNTED_PERCENT`] together fit into any limit from
//! [`MEMORY_LEAST`] on, and each budget is enough for one useful job.
//!
//! Out of scope: detecting the limit, which `process` does, because nothing here reads the machine.

use crate::NodeSettings;
use crate::lifecycle::CompactionSettings;
use crate::node::MemorySettings;
use crate::quantity::ByteSize;

/// Baseline memory of an empty node: code, threads, the catalog, connections. Measured: 75 MB, of which 31 MB are not code.
pub const PROCESS_BYTES: ByteSize = ByteSize::mib(64);
/// Headroom, as a share of the memory above [`PROCESS_BYTES`].
pub const UNCOUNTED_PERCENT: u64 = 12;
/// The least memory in which every budget is enough for one useful job.
pub const MEMORY_LEAST: ByteSize = ByteSize::mib(256);

/// The rule that sizes one budget.
struct Share {
    /// Share of the memory above [`PROCESS_BYTES`].
    percent: u64,
    /// The bytes that one useful job needs.
    least: ByteSize,
    /// The upper bound, beyond which more memory is of little use.
    most: ByteSize,
    /// Actual memory per counted byte, in percent.
    taken_percent: u64,
}

/// 218 bytes a span. Shards cut when half of it is full, so that the other half accepts spans while a block is built.
const HEADS: Share = Share {
    percent: 25,
    least: ByteSize::mib(32),
    most: ByteSize::gib(2),
    taken_percent: 100,
};
/// Counted where a request is received, and again where its spans wait for the log.
const IN_FLIGHT: Share = Share {
    percent: 4,
    // Two of the largest batches that collectors send by default.
    least: ByteSize::mib(8),
    most: ByteSize::mib(256),
    taken_percent: 200,
};
/// The metadata pool. An open block takes about 300 KB per million spans, and 1 KB per pod.
const BLOCK_CACHE: Share = Share {
    percent: 7,
    least: ByteSize::mib(12),
    most: ByteSize::mib(1536),
    taken_percent: 100,
};
const COLUMN_CACHE: Share = Share {
    percent: 6,
    least: ByteSize::mib(8),
    most: ByteSize::mib(512),
    taken_percent: 100,
};
/// A query also holds the encoded bytes of the column that it decodes, which are not counted.
const QUERIES: Share = Share {
    percent: 14,
    // Eight row groups at once, four columns of each.
    least: ByteSize::mib(24),
    most: ByteSize::gib(2),
    taken_percent: 125,
};
const SPAN_METRICS: Share = Share {
    percent: 3,
    least: ByteSize::mib(4),
    most: ByteSize::mib(128),
    taken_percent: 100,
};
/// A panel of percentiles of 40 services over 30 days takes some 8 MB.
const SUMMARIES: Share = Share {
    percent: 6,
    least: ByteSize::mib(2),
    most: ByteSize::mib(512),
    taken_percent: 100,
};
/// All merges that run at once.
const MERGES: Share = Share {
    percent: 13,
    least: ByteSize::mib(32),
    most: ByteSize::gib(64),
    taken_percent: 100,
};

/// With less than this per merge, fewer merges run: they would write small row groups.
const MERGE_USEFUL: ByteSize = ByteSize::mib(64);
/// A merge gains nothing from more memory.
const MERGE_MOST: ByteSize = ByteSize::mib(512);
/// One shard gains no throughput from a larger part of [`Budgets::in_flight`].
const PER_SHARD_MOST: ByteSize = ByteSize::mib(32);

impl Share {
    fn of(&self, available: ByteSize) -> ByteSize {
        let above = available.0.saturating_sub(PROCESS_BYTES.0);
        let bytes = (above / 100 * self.percent).clamp(self.least.0, self.most.0);
        whole_mib(bytes)
    }

    fn taken(&self, budget: ByteSize) -> u64 {
        budget.0.saturating_mul(self.taken_percent) / 100
    }
}

/// Rounds down to whole MiB, because error messages quote the budget.
fn whole_mib(bytes: u64) -> ByteSize {
    ByteSize(bytes >> 20 << 20)
}

/// Bytes that each part of a node may hold. The names are those of the settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budgets {
    /// `memory.heads`
    pub heads: ByteSize,
    /// `memory.in_flight`
    pub in_flight: ByteSize,
    /// `memory.in_flight_per_shard`
    pub in_flight_per_shard: ByteSize,
    /// `memory.block_cache`
    pub block_cache: ByteSize,
    /// `memory.column_cache`
    pub column_cache: ByteSize,
    /// `memory.queries`
    pub queries: ByteSize,
    /// `memory.span_metrics`
    pub span_metrics: ByteSize,
    /// `memory.summaries`
    pub summaries: ByteSize,
    /// `compaction.job_memory`
    pub job_memory: ByteSize,
    /// `compaction.jobs_max`, or fewer where memory is short and [`Budgets::job_memory`] is not set.
    pub jobs_max: u32,
}

impl Budgets {
    /// The budgets of a node whose process may have `available` bytes.
    pub fn of(settings: &NodeSettings, available: ByteSize) -> Self {
        let memory = &settings.memory;
        let in_flight = memory.in_flight.unwrap_or_else(|| {
            // If only the budget per shard is set, the total is at least that large.
            IN_FLIGHT
                .of(available)
                .max(memory.in_flight_per_shard.unwrap_or(ByteSize(0)))
        });
        let jobs_max = settings.compaction.jobs_max;
        let merges = MERGES.of(available);
        let (job_memory, jobs_max) = match settings.compaction.job_memory {
            Some(written) => (written, jobs_max),
            None => {
                let jobs = u64::from(jobs_max).min(merges.0 / MERGE_USEFUL.0).max(1);
                let each = whole_mib(merges.0 / jobs).min(MERGE_MOST);
                (each, u32::try_from(jobs).unwrap_or(jobs_max))
            }
        };
        Self {
            heads: memory.heads.unwrap_or_else(|| HEADS.of(available)),
            in_flight,
            in_flight_per_shard: memory
                .in_flight_per_shard
                .unwrap_or(whole_mib(in_flight.0 / 2).clamp(ByteSize::mib(1).min(in_flight), PER_SHARD_MOST)),
            block_cache: memory.block_cache.unwrap_or_else(|| BLOCK_CACHE.of(available)),
            column_cache: memory.column_cache.unwrap_or_else(|| COLUMN_CACHE.of(available)),
            queries: memory.queries.unwrap_or_else(|| QUERIES.of(available)),
            span_metrics: memory.span_metrics.unwrap_or_else(|| SPAN_METRICS.of(available)),
            summaries: memory.summaries.unwrap_or_else(|| SUMMARIES.of(available)),
            job_memory,
            jobs_max,
        }
    }

    /// The budgets of a scanner. It has neither live spans nor merges, so queries and their caches get that memory.
    pub fn of_scanner(settings: &NodeSettings, available: ByteSize) -> Self {
        let (node, memory) = (Self::of(settings, available), &settings.memory);
        let above = available.0.saturating_sub(PROCESS_BYTES.0);
        let share = |percent: u64, least: ByteSize| whole_mib(above / 100 * percent).max(least);
        Self {
            block_cache: memory.block_cache.unwrap_or(share(15, node.block_cache)),
            column_cache: memory.column_cache.unwrap_or(share(35, node.column_cache)),
            queries: memory.queries.unwrap_or(share(25, node.queries)),
            ..node
        }
    }

    /// The effective settings, with these budgets filled in.
    pub fn written_into(&self, settings: &NodeSettings) -> NodeSettings {
        let mut settings = settings.clone();
        settings.memory = MemorySettings {
            heads: Some(self.heads),
            in_flight: Some(self.in_flight),
            in_flight_per_shard: Some(self.in_flight_per_shard),
            block_cache: Some(self.block_cache),
            column_cache: Some(self.column_cache),
            queries: Some(self.queries),
            span_metrics: Some(self.span_metrics),
            summaries: Some(self.summaries),
        };
        settings.compaction = self.compaction(&settings);
        settings
    }

    /// How blocks are merged within these budgets.
    pub fn compaction(&self, settings: &NodeSettings) -> CompactionSettings {
        CompactionSettings {
            job_memory: Some(self.job_memory),
            jobs_max: self.jobs_max,
            ..settings.compaction.clone()
        }
    }

    /// The memory of the process when every budget is full, excluding untracked memory.
    pub fn taken(&self) -> ByteSize {
        let merges = ByteSize(self.job_memory.0.saturating_mul(u64::from(self.jobs_max)));
        let parts = [
            HEADS.taken(self.heads),
            IN_FLIGHT.taken(self.in_flight),
            BLOCK_CACHE.taken(self.block_cache),
            COLUMN_CACHE.taken(self.column_cache),
            QUERIES.taken(self.queries),
            SPAN_METRICS.taken(self.span_metrics),
            SUMMARIES.taken(self.summaries),
            MERGES.taken(merges),
        ];
        ByteSize(parts.into_iter().fold(PROCESS_BYTES.0, u64::saturating_add))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    fn budgets(text: &str, available: ByteSize) -> Budgets {
        Budgets::of(&parse(text).unwrap(), available)
    }

    #[test]
    fn default_budgets_fit_into_any_memory_limit() {
        let sizes = [512, 768, 1 << 10, 4 << 10, 64 << 10].map(ByteSize::mib);
        for available in [MEMORY_LEAST].into_iter().chain(sizes) {
            let uncounted = (available.0 - PROCESS_BYTES.0) / 100 * UNCOUNTED_PERCENT;
            let taken = budgets("", available).taken().0 + uncounted;
            assert!(taken <= available.0, "{} MiB of {available}", taken >> 20);
        }
    }

    #[test]
    fn budgets_for_common_memory_limits() {
        let row = |mib: u64| {
            let all = budgets("", ByteSize::mib(mib));
            let mib = |size: ByteSize| size.0 >> 20;
            [
                mib(all.heads),
                mib(all.in_flight),
                mib(all.in_flight_per_shard),
                mib(all.block_cache),
                mib(all.column_cache),
                mib(all.queries),
                mib(all.span_metrics),
                mib(all.job_memory),
                u64::from(all.jobs_max),
            ]
        };
        assert_eq!(row(512), [111, 17, 8, 31, 26, 62, 13, 58, 1]);
        assert_eq!(row(1 << 10), [239, 38, 19, 67, 57, 134, 28, 124, 1]);
        assert_eq!(row(4 << 10), [1007, 161, 32, 282, 241, 564, 120, 262, 2]);
        assert_eq!(row(64 << 10), [2048, 256, 32, 1536, 512, 2048, 128, 512, 2]);
    }

    #[test]
    fn a_budget_is_never_below_one_useful_job() {
        // Even below the supported minimum, no budget is zero.
        for available in [ByteSize(0), ByteSize::mib(64), MEMORY_LEAST] {
            let all = budgets("", available);
            for (budget, least) in [
                (all.heads, HEADS.least),
                (all.in_flight, IN_FLIGHT.least),
                (all.block_cache, BLOCK_CACHE.least),
                (all.column_cache, COLUMN_CACHE.least),
                (all.queries, QUERIES.least),
                (all.span_metrics, SPAN_METRICS.least),
                (all.job_memory, MERGES.least),
            ] {
                assert!(budget >= least, "{available}: {budget} of {least}");
            }
            assert_eq!(all.jobs_max, 1);
        }
    }

    #[test]
    fn a_configured_budget_overrides_its_share() {
        let text = "memory: {heads: 300MiB, in_flight: 20MiB, in_flight_per_shard: 3MiB, block_cache: 4MiB, \
                    column_cache: 5MiB, queries: 6MiB, span_metrics: 7MiB, summaries: 8MiB}\ncompaction: {job_memory: 99MiB, jobs_max: 5}";
        for available in [MEMORY_LEAST, ByteSize::gib(64)] {
            let expected = Budgets {
                heads: ByteSize::mib(300),
                in_flight: ByteSize::mib(20),
                in_flight_per_shard: ByteSize::mib(3),
                block_cache: ByteSize::mib(4),
                column_cache: ByteSize::mib(5),
                queries: ByteSize::mib(6),
                span_metrics: ByteSize::mib(7),
                summaries: ByteSize::mib(8),
                job_memory: ByteSize::mib(99),
                jobs_max: 5,
            };
            assert_eq!(budgets(text, available), expected);
        }
        let settings = parse(text).unwrap();
        let all = Budgets::of(&settings, MEMORY_LEAST);
        assert_eq!(all.written_into(&settings), settings);
        let one = budgets("memory: {in_flight_per_shard: 100MiB}", ByteSize::gib(1));
        assert_eq!(
            one.in_flight,
            ByteSize::mib(100),
            "the total is at least the budget of one shard"
        );
    }
}
