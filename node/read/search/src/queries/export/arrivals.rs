//! Finds the times of the spans that have arrived since an earlier export, from the catalog and the tails. It reads no span.

use futures::StreamExt as _;

use crate::context::QueryContext;
use crate::plan::opening::CONCURRENT_OPENS;
use crate::plan::tail_parts::{TailPart, tail_parts};
use crate::snapshot::Snapshot;

/// The ascending time ranges of live spans and of blocks that arrived at the ring time `since` or later; then those among them
/// that may have parts of spans. Ranges are widened to multiples of `grain_nanos`.
#[boxed::future]
pub async fn arrivals(
    snapshot: &Snapshot,
    since: u64,
    grain_nanos: u64,
    context: &QueryContext,
) -> [Vec<(u64, u64)>; 2] {
    let records = Vec::from_iter(
        snapshot
            .blocks()
            .filter(|record| record.arrived_unix_nanos() >= since)
            .cloned(),
    );
    let opening = futures::stream::iter(records).map(|record| async move {
        let opened = context.blocks.open(&snapshot.view, &record).await;
        (
            record.times(),
            opened.ok().is_none_or(|block| block.index().may_add_to_spans()),
        )
    });
    let mut arrived: Vec<_> = opening.buffered(CONCURRENT_OPENS).collect().await;
    arrived.extend(tail_parts(snapshot).map(|(_, part)| match part {
        TailPart::Live(chunk) => (part.times(), chunk.read(|table| table.unfinished_rows().len() > 0)),
        TailPart::Spooled(..) => (part.times(), true),
    }));
    [false, true].map(|needs_parts| {
        let wanted = arrived.iter().filter(|(_, has_parts)| *has_parts || !needs_parts);
        let floor = |time: &u64| time - time % grain_nanos;
        let ranges = wanted.flat_map(|(times, _)| times.intervals());
        let mut ranges =
            Vec::from_iter(ranges.map(|(start, end)| (floor(start), floor(end).saturating_add(grain_nanos - 1))));
        ranges.sort_unstable();
        ranges.dedup_by(|next, last| {
            let touches = next.0 <= last.1.saturating_add(1);
            if touches {
                last.1 = last.1.max(next.1);
            }
            touches
        });
        ranges
    })
}
