//! Selects the long traces of a query ([`shard::indexes::long_traces`]): those with a stored part in its window, or with live spans.
//!
//! They count as split wherever they may lie. One that has a piece which may match is joined with all its parts.

use std::sync::Arc;
use std::time::Duration;

use block::long_traces::LongTraceList;
use catalog::BlockRecord;
use hashbrown::HashSet;
use query::source::TimeRange;
use shard::indexes::long_traces::{LongTraces, OVERDUE, oldest_unjoined};

use crate::context::QueryContext;
use crate::error::chain;
use crate::plan::tail_parts::tail_parts;
use crate::snapshot::{Snapshot, rfc3339};

/// The spans through which a query may meet a long trace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reach {
    pub(crate) window: TimeRange,
    /// Whether a part that is left out can change if a trace matches. Only then is the answer marked for it.
    pub(crate) judges_whole_traces: bool,
}

/// A scan with more long traces than this in its window may take all that are listed.
const SELECTED_MAX: usize = 1024;

/// Adds to `missing` why other traces may be long too.
pub(crate) async fn select(
    snapshot: &Snapshot,
    reach: Reach,
    context: &QueryContext,
    missing: &mut Vec<String>,
) -> LongTraces {
    let lists = read_lists(snapshot, reach, context, missing).await;
    select_from(&lists, snapshot, reach.window)
}

/// Like [`select`], but takes all listed traces if a large part of them is in the window. It does no harm to count a trace as split,
/// and queries then share one set and all that is derived from it.
pub(crate) async fn select_for_scan(
    snapshot: &Snapshot,
    reach: Reach,
    context: &QueryContext,
    missing: &mut Vec<String>,
) -> Arc<LongTraces> {
    let lists = read_lists(snapshot, reach, context, missing).await;
    let (start, end) = (reach.window.start_unix_nanos, reach.window.end_unix_nanos);
    let enough = SELECTED_MAX.max(lists.iter().map(|list| list.traces.len()).sum::<usize>() / 4);
    let listed = lists.iter().flat_map(|list| &list.traces);
    let mut inside = listed.filter(|trace| trace.times.overlaps(start, end));
    match snapshot.only_in_blocks.is_none() && inside.nth(enough).is_some() {
        true => context
            .blocks
            .all_long_traces(&snapshot.view, &snapshot.tenant, start, &lists),
        false => Arc::new(select_from(&lists, snapshot, reach.window)),
    }
}

async fn read_lists(
    snapshot: &Snapshot,
    reach: Reach,
    context: &QueryContext,
    missing: &mut Vec<String>,
) -> Vec<Arc<LongTraceList>> {
    missing.extend(reach.judges_whole_traces.then(|| overdue_note(snapshot)).flatten());
    let reading = context
        .blocks
        .long_traces(&snapshot.view, &snapshot.tenant, reach.window.start_unix_nanos);
    Box::pin(reading).await.unwrap_or_else(|error| {
        let note = format!("the list of long traces: {}", chain(&error));
        missing.extend(reach.judges_whole_traces.then_some(note));
        Vec::new()
    })
}

fn select_from(lists: &[Arc<LongTraceList>], snapshot: &Snapshot, window: TimeRange) -> LongTraces {
    let (start, end) = (window.start_unix_nanos, window.end_unix_nanos);
    let mut live = HashSet::new();
    for (_, part) in tail_parts(snapshot).take_while(|_| !lists.is_empty()) {
        let listed = lists.iter().flat_map(|list| &list.traces).map(|trace| trace.id);
        live.extend(part.held_of(&snapshot.tenant, listed));
    }
    // A leader evaluates only the traces that have live spans.
    let is_leader = snapshot.only_in_blocks.is_some();
    LongTraces::of(lists, |trace| {
        live.contains(&trace.id) || (!is_leader && trace.times.overlaps(start, end))
    })
}

/// The blocks that may hold a part of these traces.
pub(crate) fn holders_of(long: &LongTraces, snapshot: &Snapshot) -> Vec<Arc<BlockRecord>> {
    let Some((start, end)) = long.extent() else {
        return Vec::new();
    };
    let near = snapshot.blocks().filter(|record| record.overlaps(start, end));
    near.filter(|record| record.spans > 0 && long.may_be_in(record))
        .cloned()
        .collect()
}

/// The arrival of the oldest spans that were not searched for distant parts, if the job is overdue.
pub(crate) fn overdue_since(snapshot: &Snapshot) -> Option<u64> {
    let now = snapshot.judged_at?;
    let since = oldest_unjoined(&snapshot.view, &snapshot.tenant, now)?;
    (Duration::from_nanos(now - since) >= OVERDUE).then_some(since)
}

fn overdue_note(snapshot: &Snapshot) -> Option<String> {
    Some(format!(
        "spans that arrived since {} are not joined with parts of their traces that lie over an hour away; see /status",
        rfc3339(overdue_since(snapshot)?)
    ))
}
