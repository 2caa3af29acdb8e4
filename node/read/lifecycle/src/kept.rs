//! The verdict of thinning on the traces of blocks. A [trial](crate::trial) gets its prediction from the same code.
//!
//! A trace is judged once, with its first block to be thinned, while all its parts are there. Its other blocks follow
//! that verdict: a thinned block that holds the trace has kept it, and a tombstone shows that one has dropped it.

use std::sync::Arc;

use anyhow::{bail, ensure};
use catalog::BlockRecord;
use model::times::SPAN_REACH_NANOS;
use model::{TenantId, TraceId};
use search::queries::select::{Rules, SAMPLED, Selection, Target, select};
use search::snapshot::Snapshot;
use settings::retention_rules::is_pin;
use shard::read::blocks::shared_traces::neighbours;

use crate::jobs::{Precision, held_traces};
use crate::{Host, classification_of, linked, long_traces_among, pause, sorted, tenant_rules, tombstones};

/// A trace that is under way has no verdict yet, and stays. After a day it is given up.
const RUNNING: &str = "{ span:running = true }";

/// The rules by which one tenant's blocks are thinned at one time.
#[derive(Debug)]
pub(crate) struct KeepRules {
    pub(crate) tenant: TenantId,
    /// Those of `keep`, and then perhaps [`RUNNING`].
    pub(crate) queries: Vec<String>,
    pub(crate) percent: f64,
    /// See [`classification_of`].
    pub(crate) classification: Option<u64>,
    pub(crate) selecting: Arc<Rules>,
}

impl KeepRules {
    /// The rules for blocks that end at `end_unix_nanos` and are thinned at `at_unix_nanos`.
    ///
    /// Errors: a query is invalid, or there are too many.
    pub(crate) fn new(
        host: &dyn Host,
        tenant: &TenantId,
        keep: &[String],
        percent: f64,
        end_unix_nanos: u64,
        at_unix_nanos: u64,
    ) -> anyhow::Result<Self> {
        let mut queries = keep.to_vec();
        if at_unix_nanos < end_unix_nanos.saturating_add(SPAN_REACH_NANOS) {
            queries.push(RUNNING.to_owned());
        }
        let queries_max = SAMPLED.trailing_zeros() as usize;
        ensure!(
            queries.len() <= queries_max,
            "keep has more than {} queries, with the inherited ones",
            queries_max - 1
        );
        Ok(Self {
            tenant: tenant.clone(),
            percent,
            classification: classification_of(host, tenant, &queries),
            selecting: tenant_rules(host, tenant, &queries, Some(percent))?,
            queries,
        })
    }

    /// The traces that match by the tenant's classification or by the built-in one, so that no correction of the built-in rules
    /// makes thinning delete a trace that it would otherwise keep.
    ///
    /// Errors: budget errors.
    pub(crate) async fn select(
        &self,
        host: &dyn Host,
        snapshot: &Arc<Snapshot>,
        target: Target<'_>,
    ) -> search::Result<Selection> {
        let mut context = host.background_context();
        let mut selection = select(snapshot, target, &self.selecting, &context).await?;
        if self.classification.is_some() {
            context.budget = context.budget.with_rules(Default::default());
            selection.add_matches(select(snapshot, target, &self.selecting, &context).await?);
        }
        Ok(selection)
    }
}

/// The result of [`decide`]. All lists ascend.
#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) selection: Selection,
    /// The traces that stay.
    pub(crate) traces: Vec<TraceId>,
    /// The traces that go now, and have parts in other blocks.
    dropped_split: Vec<TraceId>,
    /// Whether the catalog still had all the blocks.
    pub(crate) has_all_blocks: bool,
}

/// Chooses the traces of `records` that stay. The selection reports the parts that could not be read.
///
/// Errors: budget errors, or the links or the neighbours of a block cannot be read.
pub(crate) async fn decide(host: &dyn Host, records: &[&BlockRecord], rules: &KeepRules) -> anyhow::Result<Decision> {
    let ids = Vec::from_iter(records.iter().map(|record| record.id));
    let target = Target::Blocks(&ids);
    let snapshot = Arc::new(
        host.unfiltered_snapshot(&rules.tenant, target, &rules.selecting)
            .await?,
    );
    let selection = rules.select(host, &snapshot, target).await?;
    let is_listed = |record: &&&BlockRecord| snapshot.view.block(record.id).is_some();
    let listed = Vec::from_iter(records.iter().filter(is_listed).copied());
    let matched = Vec::from_iter(selection.found.iter().map(|(trace, _)| *trace));
    let unmatched_split = sorted::difference(&selection.split, &matched);
    let mut others = Vec::new();
    for record in listed.iter().filter(|_| selection.missing.is_empty()) {
        let linked = linked::to_block(host, &snapshot, record, rules).await?;
        let linked: Arc<[TraceId]> = sorted::difference(&linked, &matched).into();
        others.extend(held_traces(host, &snapshot.view, record, &linked, Precision::Exact).await?);
        others.extend(held_by_thinned(host, &snapshot, record, &unmatched_split).await?);
    }
    let dropped_before = tombstones::thinned(&snapshot.view, &rules.tenant);
    let gone = sorted::union([&dropped_before[..], &snapshot.hidden]);
    let traces = sorted::difference(&sorted::union([&matched[..], &others]), &gone);
    Ok(Decision {
        dropped_split: sorted::difference(&unmatched_split, &sorted::union([&traces[..], &gone])),
        has_all_blocks: listed.len() == records.len(),
        selection,
        traces,
    })
}

#[derive(Debug)]
pub(crate) struct Kept {
    /// Ascending.
    pub(crate) traces: Vec<TraceId>,
    /// The dropped traces that need a tombstone, ascending.
    pub(crate) dropped_split: Vec<TraceId>,
    /// The position of a query that matches no trace of the block, and is not a pin.
    pub(crate) unmatched_query: Option<usize>,
}

/// The verdict on a block that is thinned now.
///
/// Errors: a part of a trace may be unreadable.
pub(crate) async fn judge(
    host: &dyn Host,
    record: &BlockRecord,
    keep: &[String],
    keep_percent: f64,
) -> anyhow::Result<Kept> {
    // The leader may be of a version that does not know.
    if let Some(reason) = keep.iter().find_map(|query| pause(host, &record.tenant, query)) {
        bail!(reason);
    }
    let now = host.catalog().now().unix_nanos;
    let rules = KeepRules::new(host, &record.tenant, keep, keep_percent, record.max_unix_nanos, now)?;
    let Decision {
        selection,
        traces,
        dropped_split,
        ..
    } = decide(host, &[record], &rules).await?;
    if let Some(missing) = selection.missing.first() {
        bail!("{missing}");
    }
    ensure!(
        selection.traces >= record.traces,
        "only {} of its {} traces were evaluated",
        selection.traces,
        record.traces
    );
    let all_bits = selection.found.iter().fold(0, |all, (_, bits)| all | bits);
    // A part of a trace matches a query on single spans only if the whole does, but a span seems to run without its end.
    let mut selectors = rules.selecting.selectors.iter();
    let may_match_alone = rules.queries.len() > keep.len() || selectors.any(query::TraceSelector::needs_whole_trace);
    Ok(Kept {
        traces,
        dropped_split: if may_match_alone { dropped_split } else { Vec::new() },
        unmatched_query: (0..keep.len()).find(|number| all_bits & 1 << number == 0 && !is_pin(&keep[*number])),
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
