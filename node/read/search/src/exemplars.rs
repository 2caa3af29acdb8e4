//! Late materialization of exemplars: a scan keeps only their rows, and the few that remain are looked up at its end.
//!
//! The first row groups of a block that is clustered, or sorted by random ids, are a random sample of it. They get the smallest
//! hashes, so that the lookups of a block go to few row groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use block::{Block, BlockIndex, Fence, PAGE_ROWS};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::metrics::exemplars::{Origin, RowAddress};
use query::metrics::{MetricsPartial, MetricsPlan};
use shard::blocks::OpenBlock;
use tokio::task::JoinSet;

use crate::context::QueryContext;
use crate::opening::CONCURRENT_OPENS;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// With more blocks, each has too few exemplars to read whole columns for them.
const PREFETCHED_BLOCKS_MAX: usize = 24;
/// Half the exemplars that a query gets by default.
const SUFFICIENT_MIN: usize = 50;

/// Reads the ids and starts of the leading row groups during the scan. A scan of one service takes a single round of requests, which
/// the lookup would double. Every service has spans in those row groups, so the next query finds them cached.
#[derive(Default)]
pub(crate) struct Prefetcher {
    /// Dropping the set cancels its reads.
    reads: Mutex<JoinSet<()>>,
}

impl Prefetcher {
    /// `None` if prefetching would not pay.
    pub(crate) fn for_plan(plan: &MetricsPlan, snapshot: &Snapshot) -> Option<Self> {
        let mut blocks = snapshot.blocks_in(plan.intervals().window());
        (plan.has_exemplars_of_resources() && blocks.nth(PREFETCHED_BLOCKS_MAX).is_none()).then(Self::default)
    }

    pub(crate) fn before_scan(&self, block: &Block, group: usize) {
        if is_leading(block.index(), group) {
            let block = block.clone();
            self.reads
                .lock()
                .spawn(async move { block.prefetch_identities(group).await });
        }
    }
}

fn is_leading(index: &BlockIndex, group: usize) -> bool {
    group == 0 || index.sample_groups().contains(&group)
}

/// `None` for a row group of one page, whose ids cost less than a later request.
pub(crate) fn origin(block: BlockId, index: &BlockIndex, group: usize) -> Option<Origin> {
    origin_among(block, index.fences(), index.is_clustered(), group)
}

fn origin_among(block: BlockId, fences: &[Fence], is_clustered: bool, group: usize) -> Option<Origin> {
    let fence = fences.get(group).filter(|fence| fence.rows > PAGE_ROWS)?;
    let rows = |fences: &[Fence]| fences.iter().map(|fence| u64::from(fence.rows)).sum::<u64>();
    let bound = |group: usize| u64::MAX / rows(fences) * rows(&fences[..group]);
    Some(Origin {
        block,
        group: group as u32,
        hashes: if leads_with_sample(fences, is_clustered) {
            bound(group)..=bound(group + 1)
        } else {
            0..=u64::MAX
        },
        seed: block::bloom::hash(0, &fence.first_trace.0),
    })
}

/// Whether a block's leading row groups are a random sample of it.
fn leads_with_sample(fences: &[Fence], is_clustered: bool) -> bool {
    is_clustered || has_random_ids(fences)
}

/// False if trace ids follow the time, as X-Ray's do, or if some senders' ids are shorter than others'.
pub(crate) fn has_random_ids(fences: &[Fence]) -> bool {
    let [first, .., last] = fences else { return false };
    let traces: f64 = fences.iter().map(|fence| f64::from(fence.traces)).sum();
    let share_of_ids = first.last_trace.to_u128() as f64 / last.last_trace.to_u128() as f64;
    (0.8..1.25).contains(&(share_of_ids * traces / f64::from(first.traces)))
        && last.min_start <= first.min_start.midpoint(first.max_start)
}

/// The exemplars of one row group.
struct Lookup {
    block: BlockId,
    open: Arc<OpenBlock>,
    group: u32,
    rows: Vec<u32>,
    is_prefetched: bool,
}

struct Identified {
    /// The trace and the start of each row.
    rows: BTreeMap<RowAddress, (TraceId, u64)>,
    bytes: u64,
}

impl Lookup {
    async fn read(self) -> Option<Identified> {
        let block = self.open.block();
        let (found, bytes) = match self.is_prefetched {
            true => block.identify_prefetched(self.group as usize, &self.rows).await.ok()?,
            false => block.identify(self.group as usize, &self.rows).await.ok()?,
        };
        let addresses = self.rows.iter().map(|row| (self.block, self.group, *row));
        Some(Identified {
            rows: addresses.zip(found).collect(),
            bytes,
        })
    }
}

/// Opens the blocks only as the stream is read.
fn plan_lookups<'a>(
    partial: &MetricsPartial,
    snapshot: &'a Snapshot,
    context: &'a QueryContext,
    has_prefetched: bool,
) -> BoxStream<'a, Lookup> {
    let mut by_group = BTreeMap::<_, Vec<u32>>::new();
    for (block, group, row) in partial.exemplar_rows() {
        by_group.entry((block, group)).or_default().push(row);
    }
    let opening = futures::stream::iter(by_group).map(move |((block, group), rows)| async move {
        let record = snapshot
            .view
            .block(block)
            .filter(|record| record.tenant == snapshot.tenant)?;
        let open = context.blocks.open_for_scan(&snapshot.view, record).await.ok()?;
        Some(Lookup {
            is_prefetched: has_prefetched && is_leading(open.index(), group as usize),
            block,
            open,
            group,
            rows,
        })
    });
    opening
        .buffered(CONCURRENT_OPENS)
        .filter_map(std::future::ready)
        .boxed()
}

/// Whether the prefetched exemplars are many, and a fair sample of all. The others are then not worth a round of requests.
fn prefetched_suffice(lookups: &[Lookup]) -> bool {
    let count = |is_prefetched: bool| -> usize {
        let counted = lookups.iter().filter(|lookup| lookup.is_prefetched == is_prefetched);
        counted.map(|lookup| lookup.rows.len()).sum()
    };
    let is_fair = lookups.iter().all(|lookup| {
        let index = lookup.open.index();
        lookup.is_prefetched || leads_with_sample(index.fences(), index.is_clustered())
    });
    is_fair && count(true) >= count(false).max(SUFFICIENT_MIN)
}

/// Looks up the rows that the exemplars of `partial` name. An unreadable row costs only its exemplar. The bytes are bounded by the
/// number of exemplars, and not charged, so that they cannot cost a finished scan its answer.
pub(crate) async fn identify(
    partial: &mut MetricsPartial,
    snapshot: &Snapshot,
    context: &QueryContext,
    prefetcher: Option<&Prefetcher>,
    stats: &mut ScanStats,
) {
    let mut lookups = plan_lookups(partial, snapshot, context, prefetcher.is_some());
    // A query with a prefetcher has few blocks, which may all be open at once.
    if prefetcher.is_some() {
        let mut all: Vec<_> = lookups.collect().await;
        if prefetched_suffice(&all) {
            all.retain(|lookup| lookup.is_prefetched);
        }
        lookups = futures::stream::iter(all).boxed();
    }
    let reading = lookups.map(|lookup| async move {
        // Each row group has a task, so that they are decoded in parallel. Dropping the set cancels it.
        let mut task = JoinSet::new();
        let span = self_tracing::Span::child("exemplars");
        task.spawn(async move { span.run(lookup.read()).await });
        task.join_next().await?.ok()?
    });
    let mut known = BTreeMap::new();
    let read: Vec<_> = reading.buffered(CONCURRENT_OPENS).collect().await;
    for Identified { rows, bytes } in read.into_iter().flatten() {
        known.extend(rows);
        stats.bytes += bytes;
        stats.reads += 1;
    }
    partial.identify_exemplars(&known);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes of four row groups, each with the given last id and first start.
    fn hashes(of: impl Fn(u128) -> (u128, u64)) -> Vec<[u64; 2]> {
        let fence = |(id, min_start): (u128, u64)| Fence {
            first_trace: TraceId::default(),
            last_trace: TraceId(id.to_be_bytes()),
            offset: 0,
            length: 0,
            rows: 2 * PAGE_ROWS,
            traces: 1_000,
            min_start,
            max_start: min_start + 100,
            max_end: min_start + 100,
            tail_keys: Vec::new(),
            tail_is_open: false,
        };
        let fences: Vec<_> = (1..=4).map(of).map(fence).collect();
        let ranges = (0..4).map(|group| origin_among(BlockId(1), &fences, false, group).unwrap().hashes);
        ranges
            .map(|range| [range.start(), range.end()].map(|hash| hash.div_ceil(1 << 62)))
            .collect()
    }

    #[test]
    fn only_random_samples_divide_the_hashes() {
        assert_eq!(hashes(|at| (at << 120, 5)), [[0, 1], [1, 2], [2, 3], [3, 4]]);
        assert_eq!(hashes(|at| (at, 100 * at as u64)), [[0, 4]; 4], "ids follow the time");
        assert_eq!(
            hashes(|at| (at << if at == 1 { 60 } else { 120 }, 5)),
            [[0, 4]; 4],
            "some ids are short"
        );
    }
}
