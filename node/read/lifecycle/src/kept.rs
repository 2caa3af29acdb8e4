//! The verdict of thinning on the traces of one block.
//!
//! A trace is judged once, with its first block to be thinned, while all its parts are there. Its other blocks follow
//! that verdict: a thinned block that holds the trace has kept it, and a tombstone shows that one has dropped it.

use std::sync::Arc;

use anyhow::bail;
use catalog::BlockRecord;
use model::TraceId;
use model::times::SPAN_REACH_NANOS;
use search::queries::select::Target;
use search::snapshot::Snapshot;
use settings::retention_rules::is_pin;
use shard::read::blocks::shared_traces::neighbours;

use crate::jobs::{Precision, held_traces};
use crate::{Host, linked, long_traces_among, select, sorted, tenant_rules, tombstones};

/// A trace that is under way has no verdict yet, and stays. After a day it is given up.
const RUNNING: &str = "{ span:running = true }";

#[derive(Debug)]
pub(crate) struct Kept {
    /// Ascending.
    pub(crate) traces: Vec<TraceId>,
    /// The dropped traces that need a tombstone, ascending.
    pub(crate) dropped_split: Vec<TraceId>,
    /// The position of a query that matches no trace of the block, and is not a pin.
    pub(crate) unmatched_query: Option<usize>,
}

/// Errors: a part of a trace may be unreadable.
pub(crate) async fn judge(
    host: &dyn Host,
    record: &BlockRecord,
    keep: &[String],
    keep_percent: f64,
) -> anyhow::Result<Kept> {
    // The leader may be of a version that does not know.
    if keep.iter().any(|query| host.is_paused(query)) {
        bail!(crate::PAUSED);
    }
    let (own_rules, mut keep) = (keep.len(), keep.to_vec());
    if host.catalog().now().unix_nanos < record.max_unix_nanos.saturating_add(SPAN_REACH_NANOS) {
        keep.push(RUNNING.to_owned());
    }
    let keep = keep.as_slice();
    let (rules, target) = (
        tenant_rules(host, &record.tenant, keep, Some(keep_percent))?,
        Target::Blocks(&[record.id]),
    );
    let snapshot = Arc::new(host.unfiltered_snapshot(&record.tenant, target, &rules).await?);
    let selection = select(host, &snapshot, target, &rules).await;
    if let Some(missing) = selection.missing.first() {
        bail!("{missing}");
    }
    if selection.traces < record.traces {
        bail!(
            "only {} of its {} traces were evaluated",
            selection.traces,
            record.traces
        );
    }
    let dropped_before = tombstones::thinned(&snapshot.view, &record.tenant);
    let found: Vec<TraceId> = selection.found.iter().map(|(trace, _)| *trace).collect();
    let linked = linked::to_block(host, &snapshot, record, &rules, (keep, keep_percent.to_bits())).await?;
    let linked: Arc<[TraceId]> = sorted::difference(&linked, &found).into();
    let linked = held_traces(host, &snapshot.view, record, &linked, Precision::Exact).await?;
    let found = sorted::union([&found[..], &linked]);
    let unmatched_split = sorted::difference(&selection.split, &found);
    let kept_before = held_by_thinned(host, &snapshot, record, &unmatched_split).await?;
    let traces = sorted::difference(&sorted::union([&found[..], &kept_before]), &dropped_before);
    let all_bits = selection.found.iter().fold(0, |all, (_, bits)| all | bits);
    // A part of a trace matches a query on single spans only if the whole does, but a span seems to run without its end.
    let may_match_alone = keep.len() > own_rules || rules.selectors.iter().any(query::TraceSelector::needs_whole_trace);
    Ok(Kept {
        dropped_split: match may_match_alone {
            true => sorted::difference(&unmatched_split, &sorted::union([&traces[..], &dropped_before])),
            false => Vec::new(),
        },
        unmatched_query: (0..own_rules).find(|number| all_bits & 1 << number == 0 && !is_pin(&keep[*number])),
        traces,
    })
}

/// The `traces` of `record` that a thinned block holds.
async fn held_by_thinned(
    host: &dyn Host,
    snapshot: &Snapshot,
    record: &BlockRecord,
    traces: &[TraceId],
) -> anyhow::Result<Vec<TraceId>> {
    let (mut held, traces): (Vec<TraceId>, Arc<[TraceId]>) = (Vec::new(), traces.into());
    if traces.is_empty() {
        return Ok(held);
    }
    let long = long_traces_among(host, &snapshot.view, record, &traces).await?;
    let mut others = neighbours(&snapshot.view, &record.tenant, &record.times(), record.extent.hashes);
    let is_distant_holder = |other: &&Arc<BlockRecord>| {
        long.may_be_in(other) && other.may_hold_hashes(record.extent.hashes) && !other.is_joined_with(&record.times())
    };
    others.extend(snapshot.blocks().filter(is_distant_holder).cloned());
    for other in others {
        if other.extent.is_thinned {
            held.extend(held_traces(host, &snapshot.view, &other, &traces, Precision::Exact).await?);
        }
    }
    Ok(sorted::union([held.as_slice()]))
}
