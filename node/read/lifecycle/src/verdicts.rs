//! The last word on suspects before they are deleted: the leader evaluates each with its parts in all blocks that hold
//! it, however far apart.

use std::sync::Arc;

use anyhow::bail;
use catalog::BlockRecord;
use model::{TenantId, TraceId};
use search::queries::select::Target;

use crate::{Host, sorted, tenant_rules};

/// A block, and the traces to be erased that it may hold, ascending.
pub(crate) type Holder = (Arc<BlockRecord>, Vec<TraceId>);

#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    /// Ascending, each with the position of a query that matches it.
    pub(crate) matching: Vec<(TraceId, usize)>,
    /// Traces that match no query as a whole.
    pub(crate) spared: Vec<TraceId>,
}

/// Judges the traces of `holders` that `is_suspect` accepts. One with live spans on another node gets no verdict.
///
/// Errors: a part of a trace may be unreadable.
pub(crate) async fn judge(
    host: &dyn Host,
    tenant: &TenantId,
    queries: &[String],
    holders: &[Holder],
    is_suspect: impl Fn(&TraceId) -> bool,
) -> anyhow::Result<Verdicts> {
    let mut places: Vec<(TraceId, usize)> = Vec::new();
    for (holder, (_, held)) in holders.iter().enumerate() {
        places.extend(
            held.iter()
                .filter(|trace| is_suspect(trace))
                .map(|trace| (*trace, holder)),
        );
    }
    places.sort_unstable();
    // Each trace is judged with the others of its first holder.
    let mut groups = vec![(Vec::new(), std::collections::BTreeSet::new()); holders.len()];
    for of_trace in places.chunk_by(|one, next| one.0 == next.0) {
        let (traces, blocks) = &mut groups[of_trace[0].1];
        traces.push(of_trace[0].0);
        blocks.extend(of_trace.iter().map(|(_, holder)| *holder));
    }
    let (rules, mut verdicts) = (tenant_rules(host, tenant, queries, None)?, Verdicts::default());
    for (traces, blocks) in groups.into_iter().filter(|(traces, _)| !traces.is_empty()) {
        let records: Vec<_> = blocks
            .into_iter()
            .map(|holder| Arc::clone(&holders[holder].0))
            .collect();
        let ids: Vec<_> = records.iter().map(|record| record.id).collect();
        let snapshot = Arc::new(host.unfiltered_snapshot(tenant, Target::Blocks(&ids), &rules).await?);
        // The next round has the result of a merge since the probe.
        if ids.iter().any(|block| snapshot.view.block(*block).is_none()) {
            continue;
        }
        let context = host.background_context();
        let selection = search::queries::select::judge(&snapshot, traces.clone(), records, &rules, &context).await?;
        if let Some(missing) = selection.missing.first() {
            bail!("{missing}");
        }
        let found: Vec<TraceId> = selection.found.iter().map(|(trace, _)| *trace).collect();
        let unmatched = sorted::difference(&traces, &found);
        verdicts.spared.extend(sorted::difference(&unmatched, &selection.split));
        let first_query = |(trace, bits): (TraceId, u64)| (trace, bits.trailing_zeros() as usize);
        verdicts.matching.extend(selection.found.into_iter().map(first_query));
    }
    verdicts.matching.sort_unstable();
    verdicts.spared.sort_unstable();
    Ok(verdicts)
}
