//! Chooses the blocks that a query scans in place of their summaries, because a trace in several pieces counts otherwise than its
//! pieces do: a span was sent twice, has a late part, or describes the same model call as another.
//!
//! | pieces | are compared |
//! |---|---|
//! | of spans, in the tails or in a block that a merge will settle | always. If their blocks are too large to scan, the answer says so |
//! | of spans in settled blocks, and all of model calls | as far as their blocks fit into the scan. A busy tenant always has some |
//!
//! Invariant: a thinned block is never chosen, because its rows lack spans that its summary has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{BlockRecord, Settlement};
use model::{BlockId, TraceId};
use query::metrics::MetricsPlan;
use query::metrics::summary::SummaryPipeline;
use query::reason::Code;
use shard::read::blocks::Probes;

use super::SCANNED_SPANS_MAX;
use crate::context::QueryContext;
use crate::error::Result;
use crate::execute::copies::{BlockPair, CopyFinder, Sought};
use crate::plan::opening::read_filters;
use crate::plan::scan_plan::report;
use crate::plan::tail_parts::{live_times, tail_parts};
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// The pairs of blocks that a query compares beyond those that it must.
const OPTIONAL_PAIRS_MAX: usize = 256;

pub(crate) struct ScannedBlocks<'a> {
    snapshot: &'a Snapshot,
    plan: &'a MetricsPlan,
    context: &'a QueryContext,
    sought: BTreeSet<Sought>,
    chosen: BTreeSet<BlockId>,
}

impl<'a> ScannedBlocks<'a> {
    pub(crate) fn new(snapshot: &'a Snapshot, plan: &'a MetricsPlan, context: &'a QueryContext) -> Self {
        let sought_by = |pipeline: &SummaryPipeline| match pipeline.usage {
            Some(_) => Sought::Ties,
            None if plan.reads_parts() => Sought::Parts,
            None => Sought::Copies,
        };
        // Leaders also scan their tails for an estimate, which has no pipelines.
        let sought = plan.summary_pipelines().map_or_else(
            || BTreeSet::from([Sought::Copies]),
            |pipelines| pipelines.iter().map(sought_by).collect(),
        );
        Self {
            snapshot,
            plan,
            context,
            sought,
            chosen: BTreeSet::new(),
        }
    }

    /// Whether a block is chosen for a live span. A leader then joins its traces with their spans in blocks, and claims them.
    ///
    /// Errors: budget errors. Unreadable data is reported in `stats`.
    pub(crate) async fn any_for_tails(mut self, stats: &mut ScanStats) -> Result<bool> {
        self.add_for_tails(stats).await?;
        if !self.chosen.is_empty() || !self.sought.contains(&Sought::Ties) {
            return Ok(!self.chosen.is_empty());
        }
        // A live call may lie below one that is cut between two blocks.
        let near = self.snapshot.with_blocks(&self.near_tails());
        let finder = CopyFinder::new(&near, self.plan.intervals().window(), self.context).seeking(Sought::Ties);
        let pairs = self.affordable(finder.pairs());
        let traces = self.add_for_pairs(&finder, &pairs, stats).await?;
        let mut parts = tail_parts(self.snapshot);
        Ok(parts.any(|(_, part)| !part.held_of(&near.tenant, traces.iter().copied()).is_empty()))
    }

    /// The blocks may lie outside the plan's window.
    ///
    /// Errors: budget errors. Unreadable data is reported in `stats`.
    pub(super) async fn choose(mut self, stats: &mut ScanStats) -> Result<BTreeSet<BlockId>> {
        self.add_for_claims(stats).await;
        self.add_for_tails(stats).await?;
        for sought in self.sought.clone() {
            let finder = self.finder(sought);
            let mut pairs = finder.pairs();
            pairs.retain(|pair| !pair.iter().any(|record| record.extent.is_thinned));
            let required = Vec::from_iter(pairs.extract_if(.., |pair| sought != Sought::Ties && !is_settled(pair)));
            self.add_for_pairs(&finder, &required, stats).await?;
            if self.chosen_spans() > SCANNED_SPANS_MAX {
                let note = format!(
                    "spans that were sent twice count twice, and late parts are missing, until {} blocks are merged",
                    self.chosen.len()
                );
                stats.missing.push(Code::Summarised.because(note));
                return Ok(BTreeSet::new());
            }
            let optional = self.affordable(pairs);
            let traces = self.add_for_pairs(&finder, &optional, stats).await?;
            if sought == Sought::Ties {
                let compared = optional.into_iter().flatten().map(|record| (record.id, record));
                let compared = BTreeMap::from_iter(compared).into_values().cloned().collect();
                // A span between two calls may lie in a third block.
                self.add_holders(compared, &traces, stats).await;
            }
        }
        Ok(self.chosen)
    }

    fn finder(&self, sought: Sought) -> CopyFinder<'a> {
        CopyFinder::new(self.snapshot, self.plan.intervals().window(), self.context).seeking(sought)
    }

    fn chosen_spans(&self) -> u64 {
        let records = self.chosen.iter().filter_map(|id| self.snapshot.view.block(*id));
        records.map(|record| record.spans).sum()
    }

    /// The spans of the blocks that may still be chosen without need.
    fn spare_spans(&self) -> u64 {
        let spans_max = SCANNED_SPANS_MAX.min(self.context.budget.limits().spans_max / 4);
        spans_max.saturating_sub(self.chosen_spans())
    }

    /// The blocks with spans of the traces that leaders have evaluated whole.
    async fn add_for_claims(&mut self, stats: &mut ScanStats) {
        let snapshot = self.snapshot;
        let claimed = Vec::from_iter(snapshot.scanned.claimed.iter().copied());
        let inside = snapshot.blocks_in(self.plan.intervals().window());
        let recent = inside.filter(|record| record.max_unix_nanos >= snapshot.scanned.claimed_from_unix_nanos);
        self.add_holders(recent.cloned().collect(), &claimed, stats).await;
    }

    /// The blocks that may have spans of live traces; none if they are too large to scan.
    fn near_tails(&self) -> Vec<Arc<BlockRecord>> {
        let live = live_times(self.snapshot);
        let near = Vec::from_iter(self.snapshot.blocks().filter(|record| record.is_joined_with(&live)));
        // The blocks of all shards count, because the claims of all leaders have to fit.
        let fits = near.iter().map(|record| record.spans).sum::<u64>() <= self.spare_spans();
        let is_taken =
            |record: &&Arc<BlockRecord>| fits && !record.extent.is_thinned && self.snapshot.overlaps_ranges(record);
        near.into_iter().filter(is_taken).cloned().collect()
    }

    async fn add_for_tails(&mut self, stats: &mut ScanStats) -> Result<()> {
        let snapshot = self.snapshot;
        for sought in self.sought.clone() {
            let mut near = Vec::new();
            if sought == Sought::Ties {
                near = self.near_tails();
                if near.is_empty() {
                    continue;
                }
            }
            let found = self.finder(sought).of_tails_by_block(stats).await?;
            let holders = found.iter().filter_map(|(block, _)| snapshot.view.block((*block)?));
            let unthinned = holders.filter(|record| !record.extent.is_thinned);
            self.chosen.extend(unthinned.map(|record| record.id));
            let traces = Vec::from_iter(found.into_iter().flat_map(|(_, traces)| traces));
            self.add_holders(near, &traces, stats).await;
        }
        Ok(())
    }

    /// Returns the traces for which blocks were chosen.
    async fn add_for_pairs(
        &mut self,
        finder: &CopyFinder<'_>,
        pairs: &[BlockPair<'_>],
        stats: &mut ScanStats,
    ) -> Result<Vec<TraceId>> {
        let mut all = Vec::new();
        for ((one, other), traces) in finder.of_pairs(pairs, false, stats).await? {
            self.chosen.extend([one, other]);
            all.extend_from_slice(&traces);
        }
        Ok(all)
    }

    /// Chooses those of `records` that may hold one of `traces`.
    async fn add_holders(&mut self, mut records: Vec<Arc<BlockRecord>>, traces: &[TraceId], stats: &mut ScanStats) {
        records.retain(|record| !(traces.is_empty() || record.extent.is_thinned || self.chosen.contains(&record.id)));
        let mut missing = Vec::new();
        let blocks = read_filters(self.snapshot, &self.context.blocks, records, Probes::Any, &mut missing).await;
        report(missing, stats);
        let holders = blocks
            .iter()
            .filter(|block| traces.iter().any(|trace| block.may_hold(trace)));
        self.chosen.extend(holders.map(|block| block.record.id));
    }

    /// As many of `pairs` as could be scanned: the unsettled ones first, and then the small ones.
    fn affordable<'r>(&self, mut pairs: Vec<BlockPair<'r>>) -> Vec<BlockPair<'r>> {
        pairs.sort_by_key(|pair| (is_settled(pair), pair[0].spans + pair[1].spans));
        let (mut counted, mut spare) = (self.chosen.clone(), self.spare_spans());
        pairs.retain(|pair| {
            let new = pair.iter().filter(|record| !counted.contains(&record.id));
            let Some(left) = spare.checked_sub(new.map(|record| record.spans).sum()) else {
                return false;
            };
            counted.extend(pair.map(|record| record.id));
            spare = left;
            true
        });
        pairs.truncate(OPTIONAL_PAIRS_MAX);
        pairs
    }
}

/// Whether no merge will join the pieces in these blocks.
fn is_settled(pair: &BlockPair<'_>) -> bool {
    pair.iter()
        .all(|record| record.extent.settlement == Settlement::Settled)
}
