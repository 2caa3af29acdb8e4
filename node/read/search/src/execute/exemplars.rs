//! Late materialization of exemplars: a scan keeps only their rows, and the few that remain are looked up at its end.
//!
//! The first row groups of a block that is clustered, or sorted by random ids, are a random sample of it. They get the smallest
//! hashes, so that the lookups of a block go to few row groups.

use std::collections::BTreeMap;

use block::{BlockIndex, Fence, PAGE_ROWS};
use futures::StreamExt as _;
use model::{BlockId, TraceId};
use query::metrics::MetricsPartial;
use query::metrics::exemplars::{Origin, RowAddress};
use tokio::task::JoinSet;

use crate::context::QueryContext;
use crate::plan::opening::CONCURRENT_OPENS;
use crate::plan::sampling::has_random_ids;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// `None` for a row group of one page, whose ids cost less than a later request.
pub(crate) fn origin(block: BlockId, index: &BlockIndex, group: usize) -> Option<Origin> {
    origin_among(block, index.fences(), index.is_clustered(), group)
}

pub fn origin_among(block: BlockId, fences: &[Fence], is_clustered: bool, group: usize) -> Option<Origin> {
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

struct Identified {
    /// The trace and the start of each row.
    rows: BTreeMap<RowAddress, (TraceId, u64)>,
    bytes: u64,
}

/// Looks up the ascending `rows` of one row group. `None` if they are unreadable.
async fn look_up(
    snapshot: &Snapshot,
    context: &QueryContext,
    block: BlockId,
    group: u32,
    rows: Vec<u32>,
) -> Option<Identified> {
    let record = snapshot
        .view
        .block(block)
        .filter(|record| record.tenant == snapshot.tenant)?;
    let open = context.blocks.open_for_scan(&snapshot.view, record).await.ok()?;
    let reading = async move {
        let (found, bytes) = open.block().identify(group as usize, &rows).await.ok()?;
        let addresses = rows.iter().map(|row| (block, group, *row));
        Some(Identified {
            rows: addresses.zip(found).collect(),
            bytes,
        })
    };
    // Each row group has a task, so that they are decoded in parallel. Dropping the set cancels it.
    let mut task = JoinSet::new();
    let span = self_tracing::Span::child("exemplars");
    task.spawn(async move { span.run(reading).await });
    task.join_next().await?.ok()?
}

/// Looks up the rows that the exemplars of `partial` name. An unreadable row costs only its exemplar. The bytes are bounded by the
/// number of exemplars, and not charged, so that they cannot cost a finished scan its answer.
pub(crate) async fn identify(
    partial: &mut MetricsPartial,
    snapshot: &Snapshot,
    context: &QueryContext,
    stats: &mut ScanStats,
) {
    let mut by_group = BTreeMap::<_, Vec<u32>>::new();
    for (block, group, row) in partial.exemplar_rows() {
        by_group.entry((block, group)).or_default().push(row);
    }
    let lookups =
        futures::stream::iter(by_group).map(|((block, group), rows)| look_up(snapshot, context, block, group, rows));
    let read: Vec<_> = lookups.buffer_unordered(CONCURRENT_OPENS).collect().await;
    let mut known = BTreeMap::new();
    for Identified { rows, bytes } in read.into_iter().flatten() {
        known.extend(rows);
        stats.bytes += bytes;
        stats.reads += 1;
    }
    partial.identify_exemplars(&known);
}
