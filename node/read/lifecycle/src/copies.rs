//! Finds the spans that were sent again and lie in two blocks, before one of these is thinned.
//!
//! Both summaries count such a span, and queries correct that from its two rows. Thinning may drop the rows, so the blocks
//! are merged first, which leaves one row and one count.

use std::sync::Arc;

use anyhow::bail;
use catalog::BlockRecord;
use search::execute::copies::blocks_with_copies;
use search::snapshot::Snapshot;
use search::stats::ScanStats;
use shard::compaction::BLOCK_SPANS_MAX;

use crate::{HOUR_NANOS, Host};

/// Any two blocks of ordinary size can be merged, but the result cannot grow without end.
const MERGED_SPANS_MAX: u64 = 2 * BLOCK_SPANS_MAX;
/// A span ages with its block, so this bounds how much later the merge lets it be thinned and deleted.
const DELAY_NANOS_MAX: u64 = 48 * HOUR_NANOS;

/// A block with copies of spans of `record`, if there is one with which it can be merged.
///
/// Errors: a block that shares traces with `record` is unreadable.
pub(crate) async fn block_to_merge_with(
    host: &dyn Host,
    record: &Arc<BlockRecord>,
) -> anyhow::Result<Option<Arc<BlockRecord>>> {
    let view = host.catalog().view();
    let later = view.blocks_ending_from(&record.tenant, record.min_unix_nanos);
    let unthinned = later.filter(|other| !other.extent.is_thinned).cloned().collect();
    let snapshot = Snapshot::of_blocks(view, &record.tenant);
    let context = host.background_context();
    let mut stats = ScanStats::default();
    let holders = blocks_with_copies(&snapshot, record, unthinned, &context, &mut stats).await?;
    if let Some(missing) = stats.missing.first() {
        bail!("{missing}");
    }
    let can_be_merged = |other: &&Arc<BlockRecord>| {
        record.spans + other.spans <= MERGED_SPANS_MAX
            && other.ages_from_unix_nanos() <= record.min_unix_nanos.saturating_add(DELAY_NANOS_MAX)
    };
    let smallest = holders.iter().filter(can_be_merged).min_by_key(|other| other.spans);
    if smallest.is_none() && !holders.is_empty() {
        tracing::warn!(
            tenant = %record.tenant,
            block = %record.id,
            "thinning: some spans were sent twice and may count twice from now on, because their blocks are too large or too far \
             apart to be merged"
        );
    }
    Ok(smallest.cloned())
}
