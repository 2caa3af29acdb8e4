//! Finds the split traces of a new block: those that it shares with existing blocks, which its catalog record lists.
//!
//! ```text
//! traces ─► blocks within an hour, by their records ─► their trace filters ─► the new record's list
//! ```
//! Invariants:
//! - Of two blocks that share a trace within an hour, the newer block lists the trace.
//! - A list may have false positives, which cost a query a check of trace ids. Those of blocks with one trace-id filter
//!   have many.
//! - The number of compared blocks is bounded by the one-hour window and by [`COMPARED_MAX`].

use std::sync::Arc;

use block::TraceHash;
use catalog::{BlockExtent, BlockRecord, CatalogView, SplitTraces};
use futures::stream::{self, StreamExt, TryStreamExt as _};
use hashbrown::HashSet;
use model::times::JOINED_WITHIN_NANOS;
use model::{TenantId, TimeCoverage, TraceId};

use super::Blocks;
use crate::error::Result;
use crate::read::aligned_reader::AlignedReader;

/// Maximum number of trace ids that a catalog record lists (256 KiB). With more, every trace of the block counts as
/// split.
pub const SPLIT_TRACES_MAX: usize = 16 * 1024;

/// Maximum number of blocks that a new block is compared with. At high rates blocks are merged within a shard's hash
/// range ([`crate::compaction::hash_partition`]), so an hour has a few dozen of them.
pub const COMPARED_MAX: usize = 1024;
/// Maximum number of filters read for one new block. The filters of this node's own flushes are in memory.
pub const FILTERS_READ_MAX: usize = 128;
/// Larger filters are read only when their tenant needs them.
const PREFETCHED_BYTES_MAX: u64 = 64 << 10;
/// Concurrent filter reads.
const READS_IN_FLIGHT: usize = 16;

/// Traces that a new block shares with existing ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FoundShared {
    traces: HashSet<TraceId>,
    /// The times of the other blocks that hold these traces.
    times: TimeCoverage,
    /// Further traces, by the block whose filter accepted them.
    pub(crate) holders: Vec<(Arc<BlockRecord>, Vec<TraceId>)>,
    /// Whether there were too many blocks to compare with.
    pub(crate) is_truncated: bool,
}

impl FoundShared {
    /// Adds traces that may continue in any block that covers `times`.
    pub fn add(&mut self, traces: impl IntoIterator<Item = TraceId>, times: &TimeCoverage) {
        let mut traces = traces.into_iter().peekable();
        // Add the times even for traces that are already listed, because a trace may be in several other blocks.
        if traces.peek().is_some() {
            self.times.add_all(times);
        }
        self.traces.extend(traces);
    }

    /// The fields for the new block's catalog record.
    pub fn into_record(mut self, extent: BlockExtent) -> (SplitTraces, BlockExtent) {
        for (record, traces) in std::mem::take(&mut self.holders) {
            self.add(traces, &record.times());
        }
        if self.is_truncated || self.traces.len() > SPLIT_TRACES_MAX {
            let shared_times = None;
            return (SplitTraces::All, BlockExtent { shared_times, ..extent });
        }
        let mut listed: Vec<TraceId> = self.traces.into_iter().collect();
        listed.sort_unstable();
        let shared_times = Some(self.times);
        (
            SplitTraces::Listed(listed.into()),
            BlockExtent { shared_times, ..extent },
        )
    }
}

impl Blocks {
    /// Caches the trace filters of many tenants' small blocks at once, with few reads of each object that they share. Errors are left
    /// to [`Blocks::find_shared`].
    pub(crate) async fn prefetch_trace_filters(&self, view: &CatalogView, mut records: Vec<Arc<BlockRecord>>) {
        records.retain(|record| record.bloom.length <= PREFETCHED_BYTES_MAX && !self.has_trace_filter(record.id));
        records.sort_by_key(|record| (record.object, record.bloom.offset));
        let read_ahead = &AlignedReader::for_task(self.store(), view);
        let reading = Vec::from_iter(
            records
                .chunk_by(|a, b| a.object == b.object)
                .map(|of_object| async move {
                    let reader = if of_object.len() > 1 { read_ahead } else { &self.reader };
                    for record in of_object {
                        self.trace_filter_by(reader, view, record).await?;
                    }
                    Ok::<_, crate::Error>(())
                }),
        );
        let _ = stream::iter(reading)
            .buffer_unordered(2 * READS_IN_FLIGHT)
            .try_collect::<()>()
            .await;
    }

    /// Finds the `traces` that may also be in the blocks `others`. Reads at most the trace-id filter of each block.
    ///
    /// A damaged block is assumed to hold every trace in its id range, so that no flush waits for its repair. Errors:
    /// the store is unavailable; retry.
    pub async fn find_shared(
        &self,
        view: &CatalogView,
        mut others: Vec<Arc<BlockRecord>>,
        traces: &[TraceId],
    ) -> Result<FoundShared> {
        let mut found = FoundShared::default();
        if traces.is_empty() || others.is_empty() {
            return Ok(found);
        }
        let unread = others.iter().filter(|record| !self.has_trace_filter(record.id)).count();
        if others.len() > COMPARED_MAX || unread > FILTERS_READ_MAX {
            // Read the newest filters anyway, so that later flushes find them cached.
            others.sort_by_key(|record| std::cmp::Reverse(record.max_unix_nanos));
            others.truncate(FILTERS_READ_MAX);
            found.is_truncated = true;
        }
        let hashes: Vec<TraceHash> = traces.iter().map(TraceHash::from).collect();
        let mut filters = stream::iter(others)
            .map(|record| async move { (self.trace_filter(view, &record).await, record) })
            .buffer_unordered(READS_IN_FLIGHT);
        while let Some((filter, record)) = filters.next().await {
            let filter = match filter {
                Ok(filter) => Some(filter),
                Err(error) if error.damaged_object().is_some() => {
                    self.count_damaged_filter();
                    tracing::error!(
                        error = &error as &dyn std::error::Error,
                        "a damaged block may hold parts of any trace"
                    );
                    None
                }
                Err(error) => return Err(error),
            };
            let may_hold = |(trace, hash): &(&TraceId, &TraceHash)| {
                record.may_contain(trace) && filter.as_ref().is_none_or(|filter| filter.may_contain(**hash))
            };
            let shared = traces.iter().zip(&hashes).filter(may_hold);
            let shared: Vec<_> = shared.map(|(trace, _)| *trace).collect();
            if !shared.is_empty() {
                found.holders.push((record, shared));
            }
        }
        found.holders.sort_by_key(|(record, _)| record.id);
        Ok(found)
    }
}

/// The blocks of a tenant that may share traces with a new block, judged by their records: those with spans within an
/// hour of `times` and an overlapping hash range.
pub fn neighbours(
    view: &CatalogView,
    tenant: &TenantId,
    times: &TimeCoverage,
    hashes: Option<(u64, u64)>,
) -> Vec<Arc<BlockRecord>> {
    let is_near = |record: &&Arc<BlockRecord>| record.may_hold_hashes(hashes) && record.is_joined_with(times);
    blocks_from(view, tenant, times)
        .filter(is_near)
        .map(Arc::clone)
        .collect()
}

/// The blocks of a tenant that do not end more than an hour before `times` begin. For recent times these are few,
/// however many blocks the tenant has.
pub(crate) fn blocks_from<'a>(
    view: &'a CatalogView,
    tenant: &TenantId,
    times: &TimeCoverage,
) -> impl Iterator<Item = &'a Arc<BlockRecord>> + use<'a> {
    let start = times.intervals().first().map_or(0, |(start, _)| *start);
    view.blocks_ending_from(tenant, start.saturating_sub(JOINED_WITHIN_NANOS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, HOUR, START, tenant, trace};

    #[tokio::test]
    async fn filter_reads_for_a_new_block_are_bounded() {
        let mut fixture = Fixture::new();
        let a = tenant("a");
        for n in 0..FILTERS_READ_MAX as u64 + 1 {
            fixture
                .flush(&[(&a, &[(1, (n % 200) as u8, START + n), (254, 1, START)])])
                .await;
        }
        // This block is from another day and is not compared.
        fixture.flush(&[(&a, &[(2, 1, START + 30 * HOUR)])]).await;
        let listed = async |fixture: &Fixture| {
            let id = fixture.flush(&[(&a, &[(1, 201, START), (3, 1, START)])]).await[0];
            fixture.view().block(id).unwrap().split_traces.clone()
        };
        fixture.close_blocks();
        assert_eq!(
            listed(&fixture).await,
            SplitTraces::All,
            "the limit on filter reads is exceeded by one"
        );
        assert_eq!(
            listed(&fixture).await,
            SplitTraces::Listed([trace(1), trace(3)].into()),
            "the first flush cached the filters"
        );
    }

    #[test]
    fn a_trace_in_two_other_blocks_is_listed_with_the_times_of_both() {
        let [first, second, unshared] = [1, 2, 3].map(|number: u64| number << 50);
        let mut found = FoundShared::default();
        found.add([TraceId([1; 16])], &TimeCoverage::of(first, first + 1));
        found.add([TraceId([1; 16])], &TimeCoverage::of(second, second + 1));
        found.add([], &TimeCoverage::of(unshared, unshared + 1));
        let covered = [first, second, unshared].map(|time| found.times.overlaps(time, time + 1));
        assert_eq!(covered, [true, true, false]);
    }
}
