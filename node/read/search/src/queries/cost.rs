//! Predicts the cost of a large metrics scan before it begins, from a pilot of a few row groups.
//!
//! The sizes of columns alone cannot tell it, because a scan reads further columns only where its filters have matched. The same
//! blocks give the same pilot, and its bytes do not depend on the caches, so neither does the verdict.

use std::sync::Arc;

use query::metrics::MetricsPlan;
use shard::indexes::word_index::Pruning;

use crate::context::QueryContext;
use crate::plan::job::row_group_jobs;
use crate::plan::sampling::matching_groups;
use crate::queries::estimate::chunk_test;
use crate::queries::metrics_query::measure_sample;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

const PILOT_ROW_GROUPS: u64 = 12;
/// With fewer spans the pilot would be more than a twentieth of the scan.
pub(crate) const SPANS_MIN: u64 = 20 * PILOT_ROW_GROUPS * block::format::MERGED_ROW_GROUP_ROWS as u64;

/// Whether word indexes leave so little of a large window that it needs neither a pilot nor a sample, which would miss an id.
#[boxed::future]
pub async fn is_pruned(stored: &[Arc<Snapshot>], plan: &MetricsPlan, context: &QueryContext) -> bool {
    let Some(sought) = plan.sought().filter(|_| !plan.is_comparison()) else {
        return false;
    };
    let (mut all, mut left) = (0, 0);
    for snapshot in stored {
        let records = Vec::from_iter(snapshot.blocks_in(plan.intervals().window()).map(Arc::as_ref));
        let pruning = Pruning::look_up(&context.blocks, &snapshot.view, &records, sought.clone()).await;
        for record in records {
            all += record.spans;
            left += pruning
                .as_ref()
                .map_or(record.spans, |pruning| pruning.spans_left(record));
        }
    }
    left < all / PILOT_ROW_GROUPS && left < context.budget.scan_limits().spans_max / 8
}

/// Fails if the plan's window has at least `spans_min` spans, and scanning them would clearly exceed a limit.
#[boxed::future]
pub async fn check(
    stored: &[Arc<Snapshot>],
    plan: &Arc<MetricsPlan>,
    spans_min: u64,
    context: &QueryContext,
) -> query::Result<()> {
    let (mut blocks, mut spans, mut bytes) = (Vec::new(), 0, 0);
    for snapshot in stored {
        for record in snapshot.blocks_in(plan.intervals().window()) {
            (spans, bytes) = (spans + record.spans, bytes + record.bytes);
            blocks.push((spans, snapshot, record));
        }
    }
    let (limits, blocks) = (context.budget.scan_limits(), &blocks);
    if spans < spans_min || (bytes <= limits.bytes_max && spans <= limits.spans_max) {
        return Ok(());
    }
    // The cost of the spans around one position. A row group that fails counts as free, and the scan reports it.
    let around = |at: u64| async move {
        let position = (2 * at + 1) * spans / (2 * PILOT_ROW_GROUPS);
        let (_, snapshot, record) = blocks.get(blocks.partition_point(|(end, ..)| *end <= position))?;
        let block = context.blocks.open_for_scan(&snapshot.view, record).await.ok()?;
        // Only the row groups that may match cost anything, and in a clustered block they are few.
        let matching = matching_groups(&block, &chunk_test(plan), context).await.ok()?;
        let group = *matching.get((2 * at + 1) as usize * matching.len() / (2 * PILOT_ROW_GROUPS as usize))?;
        let rows = (record.spans / matching.len() as u64).max(1);
        let context = QueryContext {
            budget: context.budget.afresh(),
            scanners: None,
            cpu_account: None,
            ..context.clone()
        };
        let sample = (
            row_group_jobs(&block, Some(record.id), [group]).collect(),
            Default::default(),
        );
        measure_sample(snapshot, plan, sample, (&context, None), &mut ScanStats::default())
            .await
            .ok()?;
        let spent = [context.budget.bytes_spent(), context.budget.spans_spent()];
        Some(spent.map(|spent| spent.saturating_mul(spans / PILOT_ROW_GROUPS) / rows))
    };
    let costs = futures::future::join_all((0..PILOT_ROW_GROUPS).map(around)).await;
    // The dearest row group is left out, because it may be the only one with a match.
    let sum = |of: usize| {
        let costs = || costs.iter().flatten().map(|cost| cost[of]);
        costs().fold(0, u64::saturating_add) - costs().max().unwrap_or(0)
    };
    context.budget.foresee(sum(0), sum(1))
}
