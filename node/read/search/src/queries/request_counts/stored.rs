//! Adds up the tables of rollups and blocks, and chooses the blocks that are scanned instead.
//!
//! | a block that | is scanned while the query's allowance lasts, newest first; then it is |
//! |---|---|
//! | may hold a hidden trace | counted without names |
//! | lacks the tables, or has damaged ones | counted by service from its older summary, or left out of the detailed tables |
//! | has tables that the view cannot judge | left out |
//! | was counted by other rules | left out with all earlier steps, for [`Plan::needs_same_rules`] |
//!
//! Other plans scan the last kind only in a range with few spans, and otherwise take its tables.
//!
//! The rollups and the single blocks make one cached sum each, so that a flush costs the next reader only the latter.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use block::summary::{Detail, Grain, StoredCounts, StoredSummary};
use catalog::BlockRecord;
use counts::{Breakdown, Counts, Plan, RulesId, ScanPolicy, Table};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use query::counting::window;
use shard::indexes::rollups::{Need, Source};
use summaries::CountSums;

use super::sum_key::{SumKey, view_key};
use super::{can_judge_tables, empty_sums, summarised_before};
use crate::context::QueryContext;
use crate::error::{Result, unreadable};
use crate::queries::summary::may_hold_hidden;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// The spans of blocks that a query scans in place of their tables; a view that can use no table has five times as many.
const SCANNED_SPANS_MAX: u64 = 10_000_000;
/// Up to these spans in its range, any query counts the blocks of other rules again. A screen asks for several detailed tables, so
/// this is also their allowance.
const RECOUNTED_SPANS_MAX: u64 = 2_000_000;
/// Replaces both for [`ScanPolicy::Least`].
const LEAST_SPANS_MAX: u64 = 200_000;
const CONCURRENT_BLOCKS: usize = 128;
const CONCURRENT_ROLLUPS: usize = 48;

/// The reason why a block's tables do not give the counts of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Unfit {
    Hidden,
    Absent,
    View,
    Rules,
}

#[derive(Debug, Clone)]
struct UnfitBlock {
    record: Arc<BlockRecord>,
    reason: Unfit,
}

/// The sum of some sources' tables.
#[derive(Debug, Default)]
pub(crate) struct StoredSum {
    /// By step.
    pub(super) counts: Counts,
    /// The blocks that are not in it.
    unfit: Vec<UnfitBlock>,
    /// The end of the latest block in it that other rules have counted.
    other_rules_until: Option<u64>,
    stats: ScanStats,
    /// A read has failed, so the next query tries again.
    has_met_error: bool,
}

impl StoredSum {
    pub(crate) fn heap_bytes(&self) -> usize {
        self.counts.heap_bytes() + size_of_val(self.unfit.as_slice())
    }
}

/// A query's counts of the catalog's blocks.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Their tables are charged to the budget.
    pub(super) sums: Vec<Arc<StoredSum>>,
    /// The blocks that are to be scanned.
    pub(super) scanned: Vec<Arc<BlockRecord>>,
    /// The end of the latest block that other rules have counted, and that is not scanned.
    pub(super) other_rules_until: Option<u64>,
    /// The end of the latest block that is left out, or lacks its names.
    pub(super) left_out_until: Option<u64>,
    pub(super) stats: ScanStats,
}

impl Outcome {
    /// Returns the blocks that the sum lacks.
    fn add(&mut self, sum: Arc<StoredSum>) -> Vec<UnfitBlock> {
        self.stats.add(sum.stats.clone());
        self.other_rules_until = self.other_rules_until.max(sum.other_rules_until);
        let unfit = sum.unfit.clone();
        self.sums.push(sum);
        unfit
    }
}

/// The end of the latest block. A sender's wrong clock must not extend it into the future.
fn end_of(records: &[Arc<BlockRecord>]) -> Option<u64> {
    let end = |record: &Arc<BlockRecord>| record.max_unix_nanos.min(record.arrived_unix_nanos());
    records.iter().map(end).max()
}

fn unfit_all(records: Vec<Arc<BlockRecord>>, reason: Unfit) -> impl Iterator<Item = UnfitBlock> {
    records.into_iter().map(move |record| UnfitBlock { record, reason })
}

/// Errors: budget errors.
pub(super) async fn read(snapshot: &Snapshot, plan: &Plan, context: &QueryContext) -> Result<Outcome> {
    let mut records = Vec::from_iter(snapshot.blocks_in(window(plan)).cloned());
    records.sort_by_key(|record| Reverse(record.max_unix_nanos));
    let can_judge = can_judge_tables(plan, snapshot, context);
    let mut allowance = match plan.scanning {
        ScanPolicy::Least => LEAST_SPANS_MAX,
        _ if !can_judge => 5 * SCANNED_SPANS_MAX,
        _ if plan.needs_details() => RECOUNTED_SPANS_MAX,
        _ => SCANNED_SPANS_MAX,
    };
    let spans: u64 = records.iter().map(|record| record.spans).sum();
    let reading = Reading {
        snapshot,
        context,
        plan,
        rules: context.budget.for_tenant(&snapshot.tenant).rules().id(),
        recounts: plan.needs_same_rules || spans <= RECOUNTED_SPANS_MAX.min(allowance),
    };
    let mut outcome = Outcome::default();
    let mut unfit = Vec::new();
    if can_judge {
        let mut may_hold = may_hold_hidden(snapshot, context, &records).await.into_iter();
        let hidden = Vec::from_iter(records.extract_if(.., |_| may_hold.next() == Some(true)));
        unfit = Box::pin(reading.add_tables(&records, true, &mut outcome)).await?;
        unfit.extend(unfit_all(hidden, Unfit::Hidden));
        unfit.sort_by_key(|block| Reverse(block.record.max_unix_nanos));
    } else {
        unfit.extend(unfit_all(records, Unfit::View));
    }
    let mut left = BTreeMap::<Unfit, Vec<_>>::new();
    for UnfitBlock { record, reason } in unfit {
        // The last block may exceed an allowance that is meant to cover several.
        let fits = match plan.scanning {
            ScanPolicy::Least => record.spans <= allowance,
            ScanPolicy::Usual | ScanPolicy::Sparing => allowance > 0,
        };
        if fits && !record.extent.is_thinned {
            allowance = allowance.saturating_sub(record.spans);
            outcome.scanned.push(record);
        } else {
            left.entry(reason).or_default().push(record);
        }
    }
    Box::pin(reading.add_unscanned(left, &mut outcome)).await?;
    Ok(outcome)
}

struct Reading<'a> {
    snapshot: &'a Snapshot,
    context: &'a QueryContext,
    plan: &'a Plan,
    rules: RulesId,
    /// Whether blocks that other rules have counted are scanned.
    recounts: bool,
}

impl Reading<'_> {
    /// Adds as much as is known of blocks that are neither fit nor scanned, and reports them.
    async fn add_unscanned(
        &self,
        mut left: BTreeMap<Unfit, Vec<Arc<BlockRecord>>>,
        outcome: &mut Outcome,
    ) -> Result<()> {
        while let Some((unfit, records)) = left.pop_first() {
            let reason = match unfit {
                Unfit::Hidden => {
                    for block in Box::pin(self.add_tables(&records, false, outcome)).await? {
                        left.entry(block.reason).or_default().push(block.record);
                    }
                    "traces that are being erased are counted, and some names are not shown"
                }
                Unfit::Absent if self.plan.needs_details() => {
                    "spans are not counted: their blocks have no readable tables of errors, statements and slowest requests"
                }
                Unfit::Absent => {
                    outcome.add(Arc::new(Box::pin(Summing::new(self, true).of_former(&records)).await?));
                    "some blocks have an older summary, which counts requests only by service and status"
                }
                Unfit::Rules => {
                    outcome.other_rules_until = outcome.other_rules_until.max(end_of(&records));
                    continue;
                }
                Unfit::View => {
                    "spans are not counted: the view selects or hides an attribute that summaries cannot tell apart"
                }
            };
            outcome.left_out_until = outcome.left_out_until.max(end_of(&records));
            let until = records.iter().map(|record| record.max_unix_nanos).fold(0, u64::max);
            outcome.stats.missing.push(summarised_before(until, reason));
        }
        Ok(())
    }

    /// Adds the tables of these blocks, from rollups as far as possible. Returns the blocks whose tables do not serve.
    async fn add_tables(
        &self,
        records: &[Arc<BlockRecord>],
        shows_names: bool,
        outcome: &mut Outcome,
    ) -> Result<Vec<UnfitBlock>> {
        let need = Need::Counts {
            plan: self.plan,
            has_view: view_key(self.context).is_some(),
        };
        let mut blocks = self.context.blocks.cover(&self.snapshot.view, records, need).await;
        let rollups = Vec::from_iter(blocks.extract_if(.., |source| source.is_rollup()));
        let groups = [rollups, blocks].into_iter().filter(|sources| !sources.is_empty());
        let summing = groups.map(|sources| Box::pin(self.shared_sum(sources, shows_names)));
        let sums = futures::future::try_join_all(Vec::from_iter(summing)).await?;
        Ok(sums.into_iter().flat_map(|sum| outcome.add(sum)).collect())
    }

    /// The sum from the cache, or from a query that is adding it up. Otherwise this query does so.
    async fn shared_sum(&self, sources: Vec<Source>, shows_names: bool) -> Result<Arc<StoredSum>> {
        let records = sources.iter().flat_map(|source| &source.records);
        let key = SumKey {
            tenant: self.snapshot.tenant.clone(),
            blocks: records.map(|record| record.id).collect(),
            plan: self.plan.clone(),
            view: view_key(self.context),
            hidden_by: self.snapshot.hidden_by.clone(),
            rules: self.rules,
            recounts: self.recounts,
            shows_names,
        };
        match self.context.caches.get_or_vacancy(key).await {
            Ok(sum) => {
                // A query's limits do not depend on earlier queries.
                self.context.budget.spend_bytes(sum.stats.bytes as usize)?;
                self.context.budget.hold(sum.counts.heap_bytes())?;
                Ok(sum)
            }
            Err(vacancy) => {
                let sum = Arc::new(Summing::new(self, shows_names).of_sources(sources).await?);
                if !sum.has_met_error {
                    vacancy.insert(Arc::clone(&sum));
                }
                Ok(sum)
            }
        }
    }
}

enum Stored {
    Tables(StoredCounts),
    Former(StoredSummary),
}

/// The work on one [`StoredSum`].
struct Summing<'a> {
    reading: &'a Reading<'a>,
    shows_names: bool,
    sums: Arc<CountSums>,
    /// All but the counts.
    sum: Mutex<StoredSum>,
}

impl<'a> Summing<'a> {
    fn new(reading: &'a Reading<'a>, shows_names: bool) -> Self {
        Self {
            reading,
            shows_names,
            sums: empty_sums(reading.plan, reading.snapshot, reading.context),
            sum: Mutex::default(),
        }
    }

    /// A rollup whose tables do not serve gives way to its blocks.
    async fn of_sources(self, mut sources: Vec<Source>) -> Result<StoredSum> {
        while let Some(is_rollup) = sources.first().map(Source::is_rollup) {
            let adding = Vec::from_iter(sources.iter().map(|one| Box::pin(self.add_source(one))));
            let at_once = if is_rollup {
                CONCURRENT_ROLLUPS
            } else {
                CONCURRENT_BLOCKS
            };
            let outcomes: Vec<_> = futures::stream::iter(adding).buffered(at_once).try_collect().await?;
            for (source, outcome) in std::mem::take(&mut sources).into_iter().zip(outcomes) {
                match outcome {
                    Some(_) if source.is_rollup() => sources.extend(source.records.iter().map(Source::block)),
                    Some(reason) => self.sum.lock().unfit.extend(unfit_all(source.records, reason)),
                    None => {}
                }
            }
        }
        self.finish().await
    }

    /// The requests by service of blocks without tables.
    async fn of_former(self, records: &[Arc<BlockRecord>]) -> Result<StoredSum> {
        if !self.sums.lacks_spans && self.reading.plan.breakdowns.contains(&Breakdown::Services) {
            let adding = Vec::from_iter(records.iter().map(|record| Box::pin(self.add_former(record))));
            let adding = futures::stream::iter(adding).buffer_unordered(CONCURRENT_BLOCKS);
            adding.try_collect::<()>().await?;
        }
        self.finish().await
    }

    async fn finish(self) -> Result<StoredSum> {
        let Reading { snapshot, context, .. } = self.reading;
        let sums = self.sums;
        Ok(StoredSum {
            counts: context
                .compute(&snapshot.tenant, move |budget| sums.finish(budget))
                .await?,
            ..self.sum.into_inner()
        })
    }

    fn note_unreadable(&self, record: &BlockRecord, error: &shard::Error) {
        let mut sum = self.sum.lock();
        sum.has_met_error = true;
        sum.stats.note_unavailable([unreadable(record, error)]);
    }

    async fn add_source(&self, source: &Source) -> Result<Option<Unfit>> {
        let Reading {
            snapshot,
            context,
            plan,
            rules,
            recounts,
        } = *self.reading;
        match context.blocks.counts(&snapshot.view, source, plan).await {
            Ok(None) => return Ok(Some(Unfit::Absent)),
            Ok(Some(counts)) if counts.lacks_details() => return Ok(Some(Unfit::Absent)),
            Ok(Some(counts)) if counts.is_lossy && self.sums.lacks_spans => return Ok(Some(Unfit::View)),
            Ok(Some(counts)) => {
                if !plan.accepts(counts.rules(), rules) {
                    if recounts && !source.records.iter().any(|record| record.extent.is_thinned) {
                        return Ok(Some(Unfit::Rules));
                    }
                    let mut sum = self.sum.lock();
                    sum.other_rules_until = sum.other_rules_until.max(end_of(&source.records));
                }
                self.add(source, Stored::Tables(counts)).await?;
            }
            Err(error) if source.is_rollup() || error.kind() == shard::Kind::Corrupt => {
                self.sum.lock().has_met_error = true;
                return Ok(Some(Unfit::Absent));
            }
            Err(error) => self.note_unreadable(&source.records[0], &error),
        }
        Ok(None)
    }

    async fn add_former(&self, record: &Arc<BlockRecord>) -> Result<()> {
        let Reading { snapshot, context, .. } = self.reading;
        let source = &Source::block(record);
        let reading = context
            .blocks
            .summary(&snapshot.view, source, Grain::FiveMinutes, Detail::Durations);
        match reading.await {
            Ok(Some(summary)) => self.add(source, Stored::Former(summary)).await?,
            Ok(None) => {}
            Err(error) => self.note_unreadable(record, &error),
        }
        Ok(())
    }

    async fn add(&self, source: &Source, stored: Stored) -> Result<()> {
        let Reading { context, plan, .. } = *self.reading;
        let record = &source.records[0];
        let blocks = source.records.len() as u32;
        let (bytes, reads) = match &stored {
            Stored::Tables(counts) => (counts.stored_bytes(), counts.reads),
            Stored::Former(summary) => (summary.stored_bytes(), summary.reads),
        };
        context.budget.spend_bytes(bytes)?;
        context.budget.hold(bytes)?;
        let sums = Arc::clone(&self.sums);
        let tenant = record.tenant.clone();
        // The budget that never yields the CPU slot, so that only as many tables are decoded at once as there are slots.
        let budget = context.budget.clone();
        let start_within_step = source
            .start_within_step(plan)
            .filter(|_| matches!(stored, Stored::Tables(_)));
        let plan = plan.clone();
        let shows_names = self.shows_names;
        let adding = context.compute(&record.tenant, move |_| {
            let mut tables = match stored {
                Stored::Tables(counts) => counts
                    .tables_where(|breakdown, labels| plan.selects(breakdown, labels))
                    .collect(),
                Stored::Former(summary) => summary
                    .decode(&tenant)
                    .map(|summary| vec![(Breakdown::Services, summary.requests())]),
            };
            for (breakdown, table) in tables.iter_mut().flatten() {
                if let Some(minute) = start_within_step {
                    table.start_at(minute);
                }
                let anonymous = (!shows_names).then(|| Table::anonymous(table));
                sums.add_stored(*breakdown, anonymous.as_ref().unwrap_or(table), &budget)?;
            }
            budget.release(bytes);
            Ok(tables.err())
        });
        if let Some(error) = adding.await? {
            self.note_unreadable(record, &error.into());
        }
        self.sum.lock().stats.add(ScanStats {
            bytes: bytes as u64,
            reads,
            blocks,
            block_bytes: source.records.iter().map(|record| record.bytes).sum(),
            blocks_summarised: blocks,
            ..ScanStats::default()
        });
        Ok(())
    }
}
