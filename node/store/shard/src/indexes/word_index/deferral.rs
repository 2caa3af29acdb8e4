//! Defers the indexing of blocks that merges are about to replace, because each merged block is tokenized again. Pure.
//!
//! While a tenant flushes steadily, its large flushes wait for their first merge, and searches scan them like live spans. While it
//! sends a backlog, merges follow each other within minutes, so all blocks that are not full wait.

use catalog::BlockRecord;

use crate::compaction::BLOCK_SPANS_MAX;

const SECOND: u64 = 1_000_000_000;
/// A tenant flushes steadily if large blocks have arrived in each of the last two periods of this length.
const PERIOD_NANOS: u64 = 50 * SECOND;
/// Smaller blocks are cheap to index.
const LARGE_SPANS: u64 = 32 << 10;
/// The longest wait. A flush waits half of it for late spans before it is merged.
const WAIT_NANOS_MAX: u64 = 600 * SECOND;
/// The most spans of flushes that wait: a search for any value scans them in under a CPU-second.
const WAITING_SPANS_MAX: u64 = 5_000_000;
/// Spans that arrive this late are a backlog.
const BACKLOG_NANOS: u64 = 300 * SECOND;

/// The `uncovered` blocks that should be indexed now. `all` are the blocks of their tenant.
pub fn without_deferred<'r>(
    mut uncovered: Vec<&'r BlockRecord>,
    all: &[&BlockRecord],
    now_unix_nanos: u64,
) -> Vec<&'r BlockRecord> {
    let age = |time: u64| now_unix_nanos.saturating_sub(time);
    let latest_span_in = |period: u64| {
        let large = all.iter().filter(|record| record.spans >= LARGE_SPANS);
        let arrived = large.filter(|record| age(record.arrived_unix_nanos()) / PERIOD_NANOS == period);
        arrived.map(|record| record.max_unix_nanos).max()
    };
    let (Some(latest), Some(_)) = (latest_span_in(0), latest_span_in(1)) else {
        return uncovered;
    };
    let (is_backlog, mut waiting_spans) = (age(latest) > BACKLOG_NANOS, 0);
    // The oldest are merged first.
    uncovered.sort_by_key(|record| (record.created_unix_nanos, record.id));
    uncovered.retain(|record| {
        let waits = (LARGE_SPANS..BLOCK_SPANS_MAX / 2).contains(&record.spans)
            && age(record.arrived_unix_nanos()) < WAIT_NANOS_MAX
            && (is_backlog || (record.level == 0 && waiting_spans + record.spans <= WAITING_SPANS_MAX));
        waiting_spans += if waits { record.spans } else { 0 };
        !waits
    });
    uncovered
}
