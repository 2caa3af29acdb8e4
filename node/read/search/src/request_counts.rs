//! Counts of requests and calls ([`counts`]): adds up the tables of rollups and blocks, and scans the other spans.
//!
//! | a block that | is scanned while the query's allowance lasts, newest first; then it is |
//! |---|---|
//! | may hold a hidden trace | counted without names |
//! | has no tables, or damaged ones | counted by service from its older summary |
//! | has tables that the view cannot judge | left out |
//! | was counted by other rules | left out with all earlier steps, for [`Plan::needs_same_rules`] |
//!
//! Other plans scan such blocks only in a range with few spans, and otherwise take their tables.
//!
//! Invariants: the answer is that of a scan, except for traces that lie in several blocks; it reports each case of the last column.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use block::summary::{Detail, Grain, StoredCounts, StoredSummary};
use catalog::BlockRecord;

use counts::{Breakdown, Counts, Peer, Plan, RulesId, Service, Sum};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use query::budget::Budget;
use query::counting::{CountsPlan, window};
use query::reason::{Code, Reason};
use shard::rollups::{Need, Source};
use summaries::{CountSums, ServiceFilter};

use crate::chunk::{TableChunk, corrupt};
use crate::context::QueryContext;
use crate::error::{Result, unreadable};
use crate::remote_plan::RemotePlan;
use crate::scan_plan::SplitTraceHandling;
use crate::snapshot::{Snapshot, rfc3339};
use crate::stats::ScanStats;
use crate::summary::{ErasedServices, may_hold_hidden};
use crate::whole_traces::{Visitor, WholeTraces};

/// The spans of blocks that a query scans in place of their tables; a view that can use no table has five times as many.
const SCANNED_SPANS_MAX: u64 = 10_000_000;
/// Up to these spans in its range, any query counts the blocks of other rules again.
const RECOUNTED_SPANS_MAX: u64 = 2_000_000;
/// Up to these spans and blocks, a scan for [`Plan::exact`] takes a fraction of a second.
const EXACT_MAX: (u64, usize) = (500_000, 32);
const CONCURRENT_BLOCKS: usize = 128;
const CONCURRENT_ROLLUPS: usize = 48;

/// Whether the blocks are few enough for [`Plan::exact`], and have all their spans.
pub fn may_be_exact(stored: &[Arc<Snapshot>], plan: &Plan) -> bool {
    let records = Vec::from_iter(stored.iter().flat_map(|snapshot| snapshot.blocks_in(window(plan))));
    records.iter().map(|record| record.spans).sum::<u64>() <= EXACT_MAX.0
        && records.len() <= EXACT_MAX.1
        && !records.iter().any(|record| record.extent.is_thinned)
}

/// Whether the tables of some blocks have counted only pieces of a trace.
pub fn has_split_traces(stored: &[Arc<Snapshot>], plan: &Plan) -> bool {
    stored
        .iter()
        .flat_map(|snapshot| snapshot.blocks_in(window(plan)))
        .any(|record| record.lists_traces())
}

/// See [`summaries::quick_scan`].
pub fn quick_scan(stored: &[Arc<Snapshot>], plan: &Plan) -> Option<std::ops::Range<u64>> {
    let records = stored.iter().flat_map(|snapshot| snapshot.blocks_in(window(plan)));
    summaries::quick_scan(records.map(Arc::as_ref), plan.unix_nanos())
}

/// The sums of one query, and the scan that adds chunks to them.
pub(crate) fn sums(query: &CountsPlan, snapshot: &Snapshot, context: &QueryContext) -> (Arc<CountSums>, WholeTraces) {
    let view = context.view.clone().filter(|view| !view.has_all_spans());
    let (erased, has_view) = (ErasedServices::new(&snapshot.hidden_by), view.is_some());
    let is_filtered = has_view || !erased.is_empty();
    // The engine that scans evaluates the view, on a span with the service's resource.
    let filter: ServiceFilter = Box::new(move |service: &Service| {
        let spans = service.as_span().map_err(|error| corrupt("counts", error))?;
        let grants = view
            .as_ref()
            .map(|view| view.grants_by_row(&TableChunk::new(&spans), &Budget::default()));
        Ok(grants.transpose()?.is_none_or(|grants| grants[0] != 0) && !erased.contains(service.name().as_bytes()))
    });
    let filter = is_filtered.then_some(filter);
    let sums = Arc::new(CountSums::new(query.plan.clone(), filter, has_view));
    let into = Arc::clone(&sums);
    let pruned = query.clone();
    let query = query.clone();
    let visitor: Visitor = Box::new(move |chunk, is_split, budget| {
        let (counts, split) = query::counting::count(chunk, &query, is_split, budget)?;
        into.add_scanned(&counts, budget).map(|()| split)
    });
    (
        sums,
        WholeTraces::new(window(&pruned.plan), visitor).with_pruning(move |chunk| pruned.may_match(chunk)),
    )
}

/// The reason why a block's tables do not give the counts of a scan.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Unfit {
    Hidden,
    Absent,
    View,
    Rules,
}

type UnfitBlock = (Arc<BlockRecord>, Unfit);

enum Stored {
    Tables { counts: StoredCounts, shows_names: bool },
    Former(StoredSummary),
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
    let (sums, scan) = sums(query, snapshot, context);
    let plan = &query.plan;
    let reading = Reading {
        snapshot,
        context,
        plan,
        sums: &sums,
        stats: Mutex::default(),
        rules: context.budget.for_tenant(&snapshot.tenant).rules().id(),
        recounts: plan.needs_same_rules
            || snapshot.blocks_in(window(plan)).map(|record| record.spans).sum::<u64>() <= RECOUNTED_SPANS_MAX,
        other_rules_until: Mutex::default(),
    };
    let scanned = match plan.exact {
        Some(_) => Arc::clone(snapshot),
        None => {
            let unfit = Box::pin(reading.add_blocks()).await?;
            Arc::new(Snapshot {
                view: Arc::new(snapshot.view.only(&unfit)),
                ..Snapshot::clone(snapshot)
            })
        }
    };
    let (remote_plan, into) = (RemotePlan::Counts(query.clone()), Arc::clone(&sums));
    let merge = move |found: Counts, budget: &Budget| into.merge(&found, budget);
    let scan = scan.with_remote(move || remote_plan.clone(), merge);
    let (mut stats, join) = (reading.stats.into_inner(), SplitTraceHandling::Join);
    stats.add(scan.run(&scanned, join, None, context).await?);
    let other_rules_until = reading.other_rules_until.into_inner();
    let first_step = other_rules_until
        .filter(|_| plan.needs_same_rules)
        .map(|until| plan.first_step_after(until));
    let finishing = move |budget: &Budget| {
        let mut counts = sums.finish(budget)?;
        for (table, first) in counts.tables.iter_mut().filter_map(|table| Some((table, first_step?))) {
            let mut later = Sum::default();
            later.add_mapped(table, |key| Some(key.clone()), |step| (step >= first).then_some(step));
            *table = later.finish();
        }
        Ok(counts)
    };
    let counts = context.compute(&snapshot.tenant, finishing).await?;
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
    Ok((counts, stats))
}

fn summarised_before(unix_nanos: u64, reason: &str) -> Reason {
    Code::Summarised.because(format!("before {} {reason}", rfc3339(unix_nanos)))
}

/// Whether some requests or calls may have lost their operation, pod or peer.
fn lacks_names(counts: &Counts) -> bool {
    let mut requests = counts[Breakdown::Operations]
        .keys()
        .iter()
        .chain(counts[Breakdown::Pods].keys());
    let mut calls = counts[Breakdown::Calls]
        .keys()
        .iter()
        .filter(|call| call.other.is_none() || call.peer == Peer::Consumed);
    requests.any(|key| key.name.is_empty()) || calls.any(|key| key.name.is_empty())
}

struct Reading<'a> {
    snapshot: &'a Snapshot,
    context: &'a QueryContext,
    plan: &'a Plan,
    sums: &'a Arc<CountSums>,
    stats: Mutex<ScanStats>,
    rules: RulesId,
    /// Whether blocks that other rules have counted are scanned.
    recounts: bool,
    /// The end of the latest such block that is not.
    other_rules_until: Mutex<Option<u64>>,
}

impl Reading<'_> {
    /// Adds the tables of the blocks, and returns the blocks that are to be scanned instead.
    async fn add_blocks(&self) -> Result<Vec<Arc<BlockRecord>>> {
        let mut records = Vec::from_iter(self.snapshot.blocks_in(window(self.plan)).cloned());
        records.sort_by_key(|record| Reverse(record.max_unix_nanos));
        let (mut unfit, mut allowance, view) = (Vec::new(), SCANNED_SPANS_MAX, self.context.view.as_ref());
        let rules = self.context.budget.for_tenant(&self.snapshot.tenant).rules();
        if view.is_none_or(|view| view.can_judge_counts_by(&rules, &self.plan.breakdowns)) {
            let mut may_hold = may_hold_hidden(self.snapshot, self.context, &records).await.into_iter();
            let hidden = Vec::from_iter(records.extract_if(.., |_| may_hold.next() == Some(true)));
            unfit = Box::pin(self.add_tables(&records, true)).await?;
            unfit.extend(hidden.into_iter().map(|record| (record, Unfit::Hidden)));
            unfit.sort_by_key(|(record, _)| Reverse(record.max_unix_nanos));
        } else {
            unfit.extend(records.into_iter().map(|record| (record, Unfit::View)));
            allowance *= 5;
        }
        let (mut scanned, mut left) = (Vec::new(), BTreeMap::<Unfit, Vec<_>>::new());
        for (record, unfit) in unfit {
            if allowance > 0 && !record.extent.is_thinned {
                allowance = allowance.saturating_sub(record.spans);
                scanned.push(record);
            } else {
                left.entry(unfit).or_default().push(record);
            }
        }
        while let Some((unfit, records)) = left.pop_first() {
            let reason = match unfit {
                Unfit::Hidden => {
                    for (record, unfit) in Box::pin(self.add_tables(&records, false)).await? {
                        left.entry(unfit).or_default().push(record);
                    }
                    "traces that are being erased are counted, and some names are not shown"
                }
                Unfit::Absent => {
                    let adding = Vec::from_iter(records.iter().map(|record| Box::pin(self.add_former(record))));
                    let adding = futures::stream::iter(adding).buffer_unordered(CONCURRENT_BLOCKS);
                    adding.try_collect::<()>().await?;
                    "some blocks have an older summary, which counts requests only by service and status"
                }
                Unfit::Rules => {
                    self.note_other_rules(&records);
                    continue;
                }
                Unfit::View => {
                    "spans are not counted: the view selects or hides an attribute that summaries cannot tell apart"
                }
            };
            let until = records.iter().map(|record| record.max_unix_nanos).fold(0, u64::max);
            self.stats.lock().missing.push(summarised_before(until, reason));
        }
        Ok(scanned)
    }

    fn note_other_rules(&self, records: &[Arc<BlockRecord>]) {
        // A sender's wrong clock must not extend the time into the future.
        let ends = records
            .iter()
            .map(|record| record.max_unix_nanos.min(record.arrived_unix_nanos()));
        let mut until = self.other_rules_until.lock();
        *until = ends.max().max(*until);
    }

    /// Adds the tables of these blocks, from rollups as far as possible. Returns the blocks whose tables do not serve.
    async fn add_tables(&self, records: &[Arc<BlockRecord>], shows_names: bool) -> Result<Vec<UnfitBlock>> {
        let (plan, has_view, view) = (self.plan, self.sums.lacks_spans, &self.snapshot.view);
        let need = Need::Counts { plan, has_view };
        let (mut sources, mut unfit) = (self.context.blocks.cover(view, records, need).await, Vec::new());
        while let Some(is_rollup) = sources.first().map(Source::is_rollup) {
            let adding = Vec::from_iter(sources.iter().map(|one| Box::pin(self.add_source(one, shows_names))));
            let at_once = if is_rollup {
                CONCURRENT_ROLLUPS
            } else {
                CONCURRENT_BLOCKS
            };
            let outcomes: Vec<_> = futures::stream::iter(adding).buffered(at_once).try_collect().await?;
            for (source, outcome) in std::mem::take(&mut sources).into_iter().zip(outcomes) {
                match outcome {
                    Some(_) if source.is_rollup() => sources.extend(source.records.iter().map(Source::block)),
                    _ => unfit.extend(source.records.into_iter().zip(outcome)),
                }
            }
        }
        Ok(unfit)
    }

    async fn add_source(&self, source: &Source, shows_names: bool) -> Result<Option<Unfit>> {
        let record = &source.records[0];
        match self.context.blocks.counts(&self.snapshot.view, source, self.plan).await {
            Ok(None) => return Ok(Some(Unfit::Absent)),
            Ok(Some(counts)) if counts.is_lossy && self.sums.lacks_spans => return Ok(Some(Unfit::View)),
            Ok(Some(counts)) => {
                if counts.rules() != self.rules {
                    if self.recounts && !source.records.iter().any(|record| record.extent.is_thinned) {
                        return Ok(Some(Unfit::Rules));
                    }
                    self.note_other_rules(&source.records);
                }
                self.add(source, Stored::Tables { counts, shows_names }).await?;
            }
            Err(error) if source.is_rollup() || error.kind() == shard::Kind::Corrupt => return Ok(Some(Unfit::Absent)),
            Err(error) => self.stats.lock().note_unavailable([unreadable(record, &error)]),
        }
        Ok(None)
    }

    /// Adds as much as is known of a block without tables.
    async fn add_former(&self, record: &Arc<BlockRecord>) -> Result<()> {
        let (blocks, view, source) = (&self.context.blocks, &self.snapshot.view, &Source::block(record));
        if !self.sums.lacks_spans && self.plan.breakdowns.contains(&Breakdown::Services) {
            let reading = blocks.summary(view, source, Grain::FiveMinutes, Detail::Durations);
            match reading.await {
                Ok(Some(summary)) => self.add(source, Stored::Former(summary)).await?,
                Ok(None) => {}
                Err(error) => self.stats.lock().note_unavailable([unreadable(record, &error)]),
            }
        }
        Ok(())
    }

    async fn add(&self, source: &Source, stored: Stored) -> Result<()> {
        let (record, blocks) = (&source.records[0], source.records.len() as u32);
        let (bytes, reads) = match &stored {
            Stored::Tables { counts, .. } => (counts.stored_bytes(), counts.reads),
            Stored::Former(summary) => (summary.stored_bytes(), summary.reads),
        };
        self.context.budget.spend_bytes(bytes)?;
        self.context.budget.hold(bytes)?;
        let (sums, tenant) = (Arc::clone(self.sums), record.tenant.clone());
        // The budget that never yields the CPU slot, so that only as many tables are decoded at once as there are slots.
        let budget = self.context.budget.clone();
        let start_within_step = source
            .start_within_step(self.plan)
            .filter(|_| matches!(stored, Stored::Tables { .. }));
        let adding = self.context.compute(&record.tenant, move |_| {
            let (mut tables, shows_names) = match stored {
                Stored::Tables { counts, shows_names } => (counts.tables().collect(), shows_names),
                Stored::Former(summary) => (
                    summary
                        .decode(&tenant)
                        .map(|summary| vec![(Breakdown::Services, summary.requests())]),
                    true,
                ),
            };
            for (breakdown, table) in tables.iter_mut().flatten() {
                if let Some(minute) = start_within_step {
                    table.start_at(minute);
                }
                let unnamed = (!shows_names).then(|| table.regroup(|key| Some(key.unnamed())));
                sums.add_stored(*breakdown, unnamed.as_ref().unwrap_or(table), &budget)?;
            }
            budget.release(bytes);
            Ok(tables.err())
        });
        let missing = Vec::from_iter(
            adding
                .await?
                .map(|error| Reason::unavailable(unreadable(record, &error.into()))),
        );
        self.stats.lock().add(ScanStats {
            bytes: bytes as u64,
            reads,
            blocks,
            block_bytes: source.records.iter().map(|record| record.bytes).sum(),
            blocks_summarised: blocks,
            missing,
            ..ScanStats::default()
        });
        Ok(())
    }
}
