//! How a node divides the memory that its process may have.
//!
//! Owns the table of shares and [`Budgets`], which is what every component is given. A budget that the settings name is
//! taken as it is written; any other is its share of what the program itself leaves. The shares leave room for what nobody
//! counts: what the allocator keeps for later, blocks while they are built, buffers of the log, answers on their way.
//!
//! Invariants: without written budgets, all of them together with [`PROCESS_BYTES`] and [`UNCOUNTED_PERCENT`] fit into any
//! memory from [`MEMORY_LEAST`] on, and each is enough for one useful job.
//!
//! Out of scope: how much memory there is. The server finds that out, because nothing here reads the machine.

use crate::NodeSettings;
use crate::lifecycle::CompactionSettings;
use crate::node::MemorySettings;
use crate::quantity::ByteSize;

/// Taken by the program before there is a span: code, threads, the catalog, connections. Measured: 75 MB with nothing stored, of
/// which 31 MB are not code.
pub const PROCESS_BYTES: ByteSize = ByteSize::mib(64);
/// Left free of what is above [`PROCESS_BYTES`].
pub const UNCOUNTED_PERCENT: u64 = 12;
/// The least memory in which every budget does one useful job.
pub const MEMORY_LEAST: ByteSize = ByteSize::mib(256);

/// One row of the table.
struct Share {
    /// Of the memory above [`PROCESS_BYTES`].
    percent: u64,
    /// What one useful job needs.
    least: ByteSize,
    /// More is of little use.
    most: ByteSize,
    /// What a counted byte takes in fact, in percent.
    taken_percent: u64,
}

/// 218 bytes a span. Shards cut when half of it is full, so that the other half takes spans while a block is built.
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
/// Beside it merged trace-id indexes and filters of traces have another quarter each, and names of attributes an eighth.
const BLOCK_CACHE: Share = Share {
    percent: 6,
    least: ByteSize::mib(8),
    most: ByteSize::gib(1),
    taken_percent: 163,
};
const COLUMN_CACHE: Share = Share {
    percent: 8,
    least: ByteSize::mib(8),
    most: ByteSize::mib(512),
    taken_percent: 100,
};
/// Beside what a query counts stand the bytes from which a column is decoded.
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
    percent: 2,
    least: ByteSize::mib(2),
    most: ByteSize::mib(128),
    taken_percent: 100,
};
/// All merges that run at once.
const MERGES: Share = Share {
    percent: 13,
    least: ByteSize::mib(32),
    most: ByteSize::gib(64),
    taken_percent: 100,
};

/// Rather one merge than several with less than this each: they would write small row groups.
const MERGE_USEFUL: ByteSize = ByteSize::mib(64);
/// More does not make a merge better.
const MERGE_MOST: ByteSize = ByteSize::mib(512);
/// More than this of [`Budgets::in_flight`] does not make one shard quicker.
const PER_SHARD_MOST: ByteSize = ByteSize::mib(32);

impl Share {
    fn of(&self, available: ByteSize) -> ByteSize {
        let above = available.0.saturating_sub(PROCESS_BYTES.0);
        let bytes = (above / 100 * self.percent).clamp(self.least.0, self.most.0);
        whole(bytes)
    }

    fn taken(&self, budget: ByteSize) -> u64 {
        budget.0.saturating_mul(self.taken_percent) / 100
    }
}

/// In whole MiB, because refusals name it.
fn whole(bytes: u64) -> ByteSize {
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
    /// `compaction.jobs_max`, or fewer where memory is short and [`Budgets::job_memory`] is not written.
    pub jobs_max: u32,
}

impl Budgets {
    /// The budgets of a node whose process may have `available` bytes.
    pub fn of(settings: &NodeSettings, available: ByteSize) -> Self {
        let memory = &settings.memory;
        let in_flight = memory.in_flight.unwrap_or_else(|| {
            // Whoever names only the part of a shard means that there is at least as much in all.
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
                let each = whole(merges.0 / jobs).min(MERGE_MOST);
                (each, u32::try_from(jobs).unwrap_or(jobs_max))
            }
        };
        Self {
            heads: memory.heads.unwrap_or_else(|| HEADS.of(available)),
            in_flight,
            in_flight_per_shard: memory
                .in_flight_per_shard
                .unwrap_or(whole(in_flight.0 / 2).clamp(ByteSize::mib(1).min(in_flight), PER_SHARD_MOST)),
            block_cache: memory.block_cache.unwrap_or_else(|| BLOCK_CACHE.of(available)),
            column_cache: memory.column_cache.unwrap_or_else(|| COLUMN_CACHE.of(available)),
            queries: memory.queries.unwrap_or_else(|| QUERIES.of(available)),
            span_metrics: memory.span_metrics.unwrap_or_else(|| SPAN_METRICS.of(available)),
            summaries: memory.summaries.unwrap_or_else(|| SUMMARIES.of(available)),
            job_memory,
            jobs_max,
        }
    }

    /// The settings with these budgets written down: what is in effect.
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

    /// What the process takes when every budget is full, without what nobody counts.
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
    fn everything_fits_into_any_memory() {
        let sizes = [512, 768, 1 << 10, 4 << 10, 64 << 10].map(ByteSize::mib);
        for available in [MEMORY_LEAST].into_iter().chain(sizes) {
            let uncounted = (available.0 - PROCESS_BYTES.0) / 100 * UNCOUNTED_PERCENT;
            let taken = budgets("", available).taken().0 + uncounted;
            assert!(taken <= available.0, "{} MiB of {available}", taken >> 20);
        }
    }

    #[test]
    fn the_table_for_the_usual_sizes() {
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
        assert_eq!(row(512), [111, 17, 8, 26, 35, 62, 13, 58, 1]);
        assert_eq!(row(1 << 10), [239, 38, 19, 57, 76, 134, 28, 124, 1]);
        assert_eq!(row(4 << 10), [1007, 161, 32, 241, 322, 564, 120, 262, 2]);
        assert_eq!(row(64 << 10), [2048, 256, 32, 1024, 512, 2048, 128, 512, 2]);
    }

    #[test]
    fn a_budget_is_never_below_one_useful_job() {
        // Less memory than a node is made for: refusals name the budgets, and nothing is zero.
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
    fn what_is_written_wins() {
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
        assert_eq!(one.in_flight, ByteSize::mib(100), "a shard has no more than all");
    }
}
