//! Answers a query for [`counts`] from tables, and scans only the spans whose tables do not serve it.
//!
//! ```text
//! rollups, blocks ─► sums that readers share (`stored`) ─┐
//! live tables ─► their shared counters (`live`) ─────────┤
//! spooled blocks ─► their tables ────────────────────────┼─► counts by step
//! all other spans ─► a scan ─────────────────────────────┤
//! split traces ─► their corrections (`corrected`) ───────┘
//! ```
//! Invariant: the numbers are those of a scan, or the answer says why they are not.

mod corrected;
mod correction_sums;
mod live;
mod stored;
mod sum_key;

use std::collections::BTreeSet;
use std::sync::Arc;

use counts::{Breakdown, Counts, Peer, Plan, ScanPolicy, Service, Sum, Table};
use query::budget::Budget;
use query::counting::{CountsPlan, window};
use query::reason::{Code, Reason};
use shard::live::head::{LiveTable, Tail};
use shard::live::spool::SpooledBlock;
use summaries::{CountSums, ServiceFilter};

pub(crate) use self::corrected::corrections;
pub(crate) use self::stored::StoredSum;
use crate::chunk::{TableChunk, corrupt};
use crate::context::QueryContext;
use crate::corrections::{Corrections, provisional_note, thinned_pieces_note};
use crate::distributed::remote_plan::RemotePlan;
use crate::error::Result;
use crate::execute::whole_traces::{Visitor, WholeTraces};
use crate::plan::scan_plan::SplitTraceHandling;
use crate::queries::summary::ErasedServices;
use crate::snapshot::{Snapshot, rfc3339};
use crate::stats::ScanStats;

/// Up to these spans, a scan takes a fraction of a second.
const EXACT_SPANS_MAX: u64 = 500_000;
/// Up to these spans, a scan costs about as much as the tables of a large store.
const FEW_SPANS_MAX: u64 = 50_000;
const EXACT_BLOCKS_MAX: usize = 32;

/// Whether the blocks are few enough to be scanned for steps that are no whole minutes ([`Plan::exact`]), and have all their spans.
pub fn may_be_exact(stored: &[Arc<Snapshot>], plan: &Plan) -> bool {
    match plan.scanning {
        ScanPolicy::Usual => has_at_most(EXACT_SPANS_MAX, stored, plan),
        ScanPolicy::Sparing => has_few_spans(stored, plan),
        ScanPolicy::Least => false,
    }
}

/// Whether any scan of the plan's range is cheap.
pub fn has_few_spans(stored: &[Arc<Snapshot>], plan: &Plan) -> bool {
    has_at_most(FEW_SPANS_MAX, stored, plan)
}

fn has_at_most(spans_max: u64, stored: &[Arc<Snapshot>], plan: &Plan) -> bool {
    let records = Vec::from_iter(stored.iter().flat_map(|snapshot| snapshot.blocks_in(window(plan))));
    records.iter().map(|record| record.spans).sum::<u64>() <= spans_max
        && records.len() <= EXACT_BLOCKS_MAX
        && !records.iter().any(|record| record.extent.is_thinned)
}

/// See [`summaries::quick_scan`].
pub fn quick_scan(stored: &[Arc<Snapshot>], plan: &Plan) -> Option<std::ops::Range<u64>> {
    let records = stored.iter().flat_map(|snapshot| snapshot.blocks_in(window(plan)));
    summaries::quick_scan(records.map(Arc::as_ref), plan.unix_nanos())
}

/// Empty sums that take only the series which the reader may see.
fn empty_sums(plan: &Plan, snapshot: &Snapshot, context: &QueryContext) -> Arc<CountSums> {
    let view = context.view.clone().filter(|view| !view.has_all_spans());
    let erased = ErasedServices::new(&snapshot.hidden_by);
    let has_view = view.is_some();
    let is_filtered = has_view || !erased.is_empty();
    // The engine that scans evaluates the view, on a span with the service's resource.
    let filter: ServiceFilter = Box::new(move |service: &Service| {
        let spans = service.as_span().map_err(|error| corrupt("counts", error))?;
        let grants = view
            .as_ref()
            .map(|view| view.grants_by_row(&TableChunk::new(&spans), &Budget::default()));
        Ok(grants.transpose()?.is_none_or(|grants| grants[0] != 0) && !erased.contains(service.name().as_bytes()))
    });
    Arc::new(CountSums::new(plan.clone(), is_filtered.then_some(filter), has_view))
}

/// The sums of one query, and the scan that adds chunks to them.
pub(crate) fn sums(query: &CountsPlan, snapshot: &Snapshot, context: &QueryContext) -> (Arc<CountSums>, WholeTraces) {
    let sums = empty_sums(&query.plan, snapshot, context);
    let scan = scan_into(&sums, query);
    (sums, scan)
}

fn scan_into(sums: &Arc<CountSums>, query: &CountsPlan) -> WholeTraces {
    let into = Arc::clone(sums);
    let pruned = query.clone();
    let query = query.clone();
    let visitor: Visitor = Box::new(move |chunk, is_split, budget| {
        let (counts, split) = query::counting::count(chunk, &query, is_split, budget)?;
        into.add_scanned(&counts, budget).map(|()| split)
    });
    WholeTraces::new(window(&pruned.plan), visitor).with_pruning(move |chunk| pruned.may_match(chunk))
}

/// Whether the plan adds up tables and corrections. Otherwise one scan counts all spans, and joins the split traces.
pub(crate) fn reads_tables(plan: &Plan, snapshot: &Snapshot, context: &QueryContext) -> bool {
    plan.exact.is_none() && can_judge_tables(plan, snapshot, context)
}

/// Whether tables give the counts of the spans that the reader sees.
fn can_judge_tables(plan: &Plan, snapshot: &Snapshot, context: &QueryContext) -> bool {
    let rules = context.budget.for_tenant(&snapshot.tenant).rules();
    let mut view = context.view.iter();
    view.all(|view| view.can_judge_counts_by(&rules, &plan.breakdowns))
}

/// Counts one tenant's spans. Leaders must have scanned for [`RemotePlan::Counts`].
///
/// Errors: budget errors. Unreadable data is reported in the statistics instead.
#[boxed::future]
pub async fn answer(
    snapshot: &Arc<Snapshot>,
    query: &CountsPlan,
    context: &QueryContext,
) -> Result<(Counts, ScanStats)> {
    let mut uncorrected = gather(snapshot, query, context).await?;
    let mut all = Corrections::default();
    if reads_tables(&query.plan, snapshot, context) {
        let scanned = BTreeSet::from_iter(uncorrected.of_blocks.scanned.iter().map(|record| record.id));
        all = corrections(snapshot, &query.plan, Some(&scanned), context).await?;
    }
    all.add_of_leaders(snapshot, &mut uncorrected.stats);
    complete(uncorrected, all, snapshot, &query.plan, context).await
}

/// [`answer`] for a leader's snapshot. Its corrections go to the coordinating node separately, because they subtract from blocks.
#[boxed::future]
pub(crate) async fn answer_as_leader(
    snapshot: &Arc<Snapshot>,
    query: &CountsPlan,
    context: &QueryContext,
) -> Result<(Counts, ScanStats)> {
    let uncorrected = gather(snapshot, query, context).await?;
    complete(uncorrected, Corrections::default(), snapshot, &query.plan, context).await
}

/// The counts of all blocks and live spans, before their corrections.
struct Uncorrected {
    /// Has the live and the scanned spans.
    sums: Arc<CountSums>,
    of_blocks: stored::Outcome,
    stats: ScanStats,
}

#[boxed::future]
async fn gather(snapshot: &Arc<Snapshot>, query: &CountsPlan, context: &QueryContext) -> Result<Uncorrected> {
    let (sums, scan) = sums(query, snapshot, context);
    let plan = &query.plan;
    let reads_tables = reads_tables(plan, snapshot, context);
    let mut scanned = Snapshot::clone(snapshot);
    let mut stats = ScanStats::default();
    if reads_tables {
        let tails = TailReading {
            snapshot,
            query,
            sums: &sums,
            context,
        };
        // The tails come first, while the counters are close to this snapshot.
        stats = Box::pin(tails.add_all()).await?;
        scanned.tails.clear();
    }
    let mut of_blocks = stored::Outcome::default();
    // A leader that joins its traces scans all blocks that hold them.
    if plan.exact.is_none() && snapshot.only_in_blocks.is_none() {
        of_blocks = Box::pin(stored::read(snapshot, plan, context)).await?;
        if reads_tables || of_blocks.left_out_until.is_some() {
            scanned.view = Arc::new(snapshot.view.only_with_indexes(&of_blocks.scanned));
            scanned.judged_at = None;
        }
    }
    let remote_plan = RemotePlan::Counts(query.clone());
    let into = Arc::clone(&sums);
    let merge = move |found: Counts, budget: &Budget| into.merge(&found, budget);
    let scan = scan.with_remote(move || remote_plan.clone(), merge);
    stats.add(std::mem::take(&mut of_blocks.stats));
    stats.add(Box::pin(scan.run(&Arc::new(scanned), SplitTraceHandling::Join, None, context)).await?);
    Ok(Uncorrected { sums, of_blocks, stats })
}

/// Adds everything up, and reports what the result lacks.
#[boxed::future]
async fn complete(
    uncorrected: Uncorrected,
    corrections: Corrections<Counts>,
    snapshot: &Snapshot,
    plan: &Plan,
    context: &QueryContext,
) -> Result<(Counts, ScanStats)> {
    let Uncorrected {
        sums,
        of_blocks,
        mut stats,
    } = uncorrected;
    let other_rules_until = of_blocks.other_rules_until;
    let first_step = other_rules_until
        .filter(|_| plan.needs_same_rules)
        .map(|until| plan.first_step_after(until));
    let stored_sums = of_blocks.sums;
    let thinned_pieces = corrections.thinned_pieces_until;
    stats
        .missing
        .extend(thinned_pieces.map(|until| thinned_pieces_note(Code::Summarised, until)));
    let own_plan = plan.clone();
    let finishing = move |budget: &Budget| finish(&sums, stored_sums, corrections, &own_plan, first_step, budget);
    let (mut counts, provisional_from) = context.compute(&snapshot.tenant, finishing).await?;
    counts.complete_from_unix_nanos = of_blocks.left_out_until.max(other_rules_until).unwrap_or(0);
    stats.missing.extend(other_rules_until.map(|until| {
        summarised_before(
            until,
            "requests and failures were counted by the rules of an earlier version or setting",
        )
    }));
    let thinned_until = snapshot.thinned_until(window(plan)).filter(|_| lacks_names(&counts));
    stats.missing.extend(thinned_until.map(|until| {
        summarised_before(
            until,
            "traces are thinned, so a row lacks the hours in which none of its traces was kept",
        )
    }));
    stats.missing.extend(provisional_from.map(provisional_note));
    Ok((counts, stats))
}

/// The sum of all parts without the steps before `first_step`, and the time from which it is provisional. Only the result stays
/// charged to the budget.
fn finish(
    sums: &CountSums,
    stored_sums: Vec<Arc<StoredSum>>,
    corrections: Corrections<Counts>,
    plan: &Plan,
    first_step: Option<u32>,
    budget: &Budget,
) -> query::Result<(Counts, Option<u64>)> {
    let mut counts = sums.finish(budget)?;
    let held = counts.heap_bytes() + stored_sums.iter().map(|sum| sum.counts.heap_bytes()).sum::<usize>();
    for stored in stored_sums {
        let _copy = budget.reserve(stored.counts.heap_bytes())?;
        for (table, added) in counts.tables.iter_mut().zip(&stored.counts.tables) {
            table.add(added.clone());
        }
    }
    let largest_table = counts.tables.iter().map(Table::heap_bytes).max().unwrap_or(0);
    let copy = budget.reserve(if corrections.list.is_empty() { 0 } else { largest_table })?;
    let provisional_from = corrected::apply(corrections, &mut counts, plan);
    drop(copy);
    counts.fold_names();
    for (table, first) in counts.tables.iter_mut().filter_map(|table| Some((table, first_step?))) {
        let mut later = Sum::default();
        later.add_mapped(table, |key| Some(key.clone()), |step| (step >= first).then_some(step));
        *table = later.finish();
    }
    budget.release(held);
    budget.hold(counts.heap_bytes())?;
    Ok((counts, provisional_from))
}

fn summarised_before(unix_nanos: u64, reason: &str) -> Reason {
    Code::Summarised.because(format!("before {} {reason}", rfc3339(unix_nanos)))
}

/// Whether some requests or calls may have lost their operation, pod, peer, error or statement.
fn lacks_names(counts: &Counts) -> bool {
    let mut requests = counts[Breakdown::Operations]
        .keys()
        .iter()
        .chain(counts[Breakdown::Pods].keys());
    let mut calls = counts[Breakdown::Calls]
        .keys()
        .iter()
        .filter(|call| call.other.is_none() || call.peer == Peer::Consumed);
    let mut subjects = [Breakdown::Errors, Breakdown::Statements]
        .into_iter()
        .flat_map(|breakdown| counts[breakdown].keys())
        .flat_map(|key| &key.subject);
    requests.any(|key| key.name.is_empty())
        || calls.any(|key| key.name.is_empty())
        || subjects.any(|subject| subject.is_unlisted)
}

/// Adds the counts of the tails. Each live table and spooled block counts by itself, as it will once it is a block.
struct TailReading<'a> {
    snapshot: &'a Snapshot,
    query: &'a CountsPlan,
    sums: &'a Arc<CountSums>,
    context: &'a QueryContext,
}

impl TailReading<'_> {
    async fn add_all(&self) -> Result<ScanStats> {
        let mut stats = ScanStats::default();
        for (shard, tail) in &self.snapshot.tails {
            for part in Box::pin(self.add_tables(tail)).await? {
                let alone = Arc::new(Snapshot {
                    tails: vec![(Arc::clone(shard), part)],
                    hidden: Arc::clone(&self.snapshot.hidden),
                    ..Snapshot::of_blocks(Arc::default(), &self.snapshot.tenant)
                });
                let scan = scan_into(self.sums, self.query);
                stats.add(Box::pin(scan.run(&alone, SplitTraceHandling::Join, None, self.context)).await?);
            }
        }
        Ok(stats)
    }

    /// Returns the parts that have to be scanned instead.
    async fn add_tables(&self, tail: &Tail) -> Result<Vec<Tail>> {
        // Tables cannot leave out a hidden trace.
        let has_hidden = !self.snapshot.hidden.is_empty();
        let range = window(&self.query.plan);
        let mut scanned = Vec::new();
        for table in &tail.chunks {
            let extent = table.extent();
            let is_in_range = extent.min_start_unix_nanos <= range.end_unix_nanos
                && range.start_unix_nanos <= extent.max_end_unix_nanos;
            if is_in_range && (has_hidden || !self.add_live(table.clone()).await?) {
                scanned.push(Tail {
                    chunks: vec![table.clone()],
                    ..Tail::default()
                });
            }
        }
        for block in &tail.spooled {
            if has_hidden || !self.add_spooled(block).await? {
                scanned.push(Tail {
                    spooled: vec![Arc::clone(block)],
                    ..Tail::default()
                });
            }
        }
        Ok(scanned)
    }

    /// False if nothing was added.
    async fn add_live(&self, table: LiveTable) -> query::Result<bool> {
        let sums = Arc::clone(self.sums);
        let plan = self.query.plan.clone();
        let caches = Arc::clone(&self.context.caches);
        let adding = self.context.compute(&self.snapshot.tenant, move |budget| {
            let budget = &budget.without_pause();
            // After an error the scan takes over. It needs less memory, and reports damage without ending the query.
            let Ok(Some(tables)) = live::tables(&table, &plan, sums.lacks_spans, &caches, budget) else {
                return Ok(false);
            };
            for (breakdown, table) in plan.breakdowns.iter().zip(&tables) {
                sums.add_stored(*breakdown, table, budget)?;
            }
            Ok(true)
        });
        adding.await
    }

    /// As [`TailReading::add_live`].
    async fn add_spooled(&self, block: &SpooledBlock) -> query::Result<bool> {
        let tenant = &self.snapshot.tenant;
        let Ok(Some(stored)) = self
            .context
            .blocks
            .spooled_counts(block, tenant, &self.query.plan)
            .await
        else {
            return Ok(false);
        };
        let sums = Arc::clone(self.sums);
        let plan = self.query.plan.clone();
        let adding = self.context.compute(tenant, move |budget| {
            let is_judged = !(stored.is_lossy && sums.lacks_spans);
            if !plan.accepts(stored.rules(), budget.rules().id()) || stored.lacks_details() || !is_judged {
                return Ok(false);
            }
            let tables = stored.tables_where(|breakdown, labels| plan.selects(breakdown, labels));
            let Ok(tables) = tables.collect::<block::Result<Vec<_>>>() else {
                return Ok(false);
            };
            for (breakdown, table) in &tables {
                sums.add_stored(*breakdown, table, &budget.without_pause())?;
            }
            Ok(true)
        });
        adding.await
    }
}
