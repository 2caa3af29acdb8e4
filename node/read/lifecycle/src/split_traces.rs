//! Finds the blocks that share a trace with a block, before that block is thinned.
//!
//! Each summary counts its own piece of such a trace, and a resent span counts in both. Queries correct that from the trace's rows,
//! which thinning may drop. So the blocks are merged first, which leaves one trace and one count.

use std::sync::Arc;

use catalog::BlockRecord;
use search::corrections::traces_of_both;
use search::snapshot::Snapshot;
use shard::compaction::BLOCK_SPANS_MAX;
use shard::read::blocks::shared_traces::neighbours;

use crate::jobs::{Precision, held_traces};
use crate::{HOUR_NANOS, Host};

/// Any two blocks of ordinary size can be merged, but the result cannot grow without end.
const MERGED_SPANS_MAX: u64 = 2 * BLOCK_SPANS_MAX;
/// A span ages with its block, so this bounds how much later the merge lets it be thinned and deleted.
const DELAY_NANOS_MAX: u64 = 48 * HOUR_NANOS;

/// The smallest block that shares a trace with `record` and can be merged with it.
///
/// Errors: a block that may share traces with `record` is unreadable.
pub(crate) async fn block_to_merge_with(
    host: &dyn Host,
    record: &Arc<BlockRecord>,
) -> anyhow::Result<Option<Arc<BlockRecord>>> {
    let snapshot = Snapshot::of_blocks(host.catalog().view(), &record.tenant);
    let mut others = neighbours(&snapshot.view, &record.tenant, &record.times(), record.extent.hashes);
    others.retain(|other| other.id != record.id && !other.extent.is_thinned && record.may_share_traces(other));
    let can_be_merged = |other: &BlockRecord| {
        record.spans + other.spans <= MERGED_SPANS_MAX
            && other.ages_from_unix_nanos() <= record.min_unix_nanos.saturating_add(DELAY_NANOS_MAX)
    };
    others.sort_by_key(|other| (!can_be_merged(other), other.spans));
    for other in others {
        if !shares_a_trace(host, &snapshot, [record, &other]).await? {
            continue;
        }
        if can_be_merged(&other) {
            return Ok(Some(other));
        }
        tracing::warn!(
            tenant = %record.tenant,
            block = %record.id,
            "thinning: some traces may be counted in separate pieces from now on, because their blocks are too large or too far \
             apart to be merged"
        );
        break;
    }
    Ok(None)
}

/// The answer is exact, because a false positive of a filter would cost the merge of two large blocks.
async fn shares_a_trace(host: &dyn Host, snapshot: &Snapshot, blocks: [&Arc<BlockRecord>; 2]) -> anyhow::Result<bool> {
    let context = host.background_context();
    let mut traces = traces_of_both(blocks, snapshot, &context)
        .await
        .map_err(anyhow::Error::msg)?;
    for record in blocks {
        traces = held_traces(host, &snapshot.view, record, &traces, Precision::Exact)
            .await?
            .into();
    }
    Ok(!traces.is_empty())
}
