//! Counts of requests and calls ([`counts`]): adds up the tables in the blocks' summaries, and scans the other spans.
//!
//! | a block that | is scanned while the query's allowance lasts, newest first; then it is |
//! |---|---|
//! | may hold a hidden trace | counted without names |
//! | has no tables, or damaged ones | counted by service from its older summary |
//! | has tables that the view cannot judge | left out |
//!
//! Invariants: the answer is that of a scan, except for traces that lie in several blocks; it reports each case of the last column.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use block::TraceHash;
use block::summary::{Detail, Grain, StoredCounts, StoredSummary};
use catalog::BlockRecord;
use comparison::scan::Stride;
use counts::{Breakdown, Counts, Plan, Service, Sum, Table, Visibility};
use futures::{StreamExt as _, TryStreamExt as _};
use hashbrown::HashMap;
use parking_lot::Mutex;
use query::budget::Budget;
use query::counting::{CountsPlan, window};
use query::reason::{Code, Reason};
use query::view::View;

use crate::chunk::{TableChunk, corrupt};
use crate::context::QueryContext;
use crate::error::{Result, unreadable};
use crate::remote_plan::RemotePlan;
use crate::scan_plan::SplitTraceHandling;
use crate::snapshot::{Snapshot, rfc3339};
use crate::stats::ScanStats;
use crate::summary::ErasedServices;
use crate::whole_traces::{self, Remote, Visitor};

/// The spans of blocks that a query scans in place of their tables; a view that can use no table has five times as many.
const SCANNED_SPANS_MAX: u64 = 10_000_000;
/// Up to these spans and blocks, a scan for [`Plan::exact`] takes a fraction of a second.
const EXACT_MAX: (u64, usize) = (500_000, 32);
/// Trace-id filters that one query reads to find hidden traces. The next query goes on where it has stopped.
const FILTERS_MAX: usize = 64;
const CONCURRENT_BLOCKS: usize = 128;
/// A thread's larger sum moves into the total, so that a query's memory does not grow with the number of cores.
const PART_BYTES_MAX: usize = 4 << 20;

/// Whether the blocks are few enough for [`Plan::exact`], and have all their spans.
pub fn may_be_exact(stored: &[Arc<Snapshot>], plan: &Plan) -> bool {
    let records = Vec::from_iter(stored.iter().flat_map(|snapshot| snapshot.blocks_in(window(plan))));
    records.iter().map(|record| record.spans).sum::<u64>() <= EXACT_MAX.0
        && records.len() <= EXACT_MAX.1
        && !records.iter().any(|record| record.extent.is_thinned)
}

/// The sums of one query.
pub(crate) struct Sums {
    query: CountsPlan,
    view: Option<Arc<View>>,
    erased: ErasedServices,
    /// A thread takes one out while it adds to it.
    parts: Mutex<Vec<[Sum; 4]>>,
    total: Mutex<[Sum; 4]>,
    is_shown: Mutex<HashMap<Service, bool>>,
}

impl Sums {
    pub(crate) fn new(query: &CountsPlan, snapshot: &Snapshot, context: &QueryContext) -> Arc<Self> {
        Arc::new(Self {
            query: query.clone(),
            view: context.view.clone().filter(|view| !view.has_all_spans()),
            erased: ErasedServices::new(&snapshot.hidden_by),
            parts: Mutex::default(),
            total: Mutex::default(),
            is_shown: Mutex::default(),
        })
    }

    fn with(&self, breakdown: Breakdown, budget: &Budget, add: impl FnOnce(&mut Sum)) -> query::Result<()> {
        let mut part = self.parts.lock().pop().unwrap_or_default();
        let sum = &mut part[breakdown as usize];
        charged(sum, budget, add)?;
        if sum.heap_bytes() > PART_BYTES_MAX {
            let (bytes, table) = (sum.heap_bytes(), std::mem::take(sum).finish());
            let total = &mut self.total.lock()[breakdown as usize];
            charged(total, budget, |total| total.add(&table))?;
            budget.release(bytes);
        }
        self.parts.lock().push(part);
        budget.check()
    }

    pub(crate) fn visitor(self: &Arc<Self>) -> Visitor {
        let sums = Arc::clone(self);
        Box::new(move |chunk, is_split, budget| {
            let (counts, split) = query::counting::count(chunk, &sums.query, is_split, budget)?;
            let visibility = Visibility {
                shows: &|_| true,
                lacks_spans: sums.view.is_some(),
            };
            for one in Breakdown::ALL {
                sums.with(one, budget, |sum| {
                    sums.query.plan.add_steps(sum, one, &counts[one], visibility)
                })?;
            }
            Ok(split)
        })
    }

    fn add_stored(&self, breakdown: Breakdown, table: &Table, budget: &Budget) -> query::Result<()> {
        let shows_all = self.view.is_none() && self.erased.is_empty();
        if !shows_all {
            self.judge_services(table)?;
        }
        let shows = |service: &Service| shows_all || self.is_shown.lock().get(service) == Some(&true);
        let visibility = Visibility {
            shows: &shows,
            lacks_spans: self.view.is_some(),
        };
        self.with(breakdown, budget, |sum| {
            self.query.plan.add_minutes(sum, breakdown, table, visibility)
        })
    }

    /// Evaluates the view for each new service with the engine that scans, on a span with that resource.
    fn judge_services(&self, table: &Table) -> query::Result<()> {
        let mut is_shown = self.is_shown.lock();
        for service in table.keys().iter().flat_map(counts::Key::services) {
            if is_shown.contains_key(service) {
                continue;
            }
            let spans = service
                .as_span()
                .map_err(|error| corrupt("counts of a summary", error))?;
            let grants = self
                .view
                .as_ref()
                .map(|view| view.grants_by_row(&TableChunk::new(&spans), &Budget::default()));
            let is_own = grants.transpose()?.is_none_or(|grants| grants[0] != 0);
            is_shown.insert(
                service.clone(),
                is_own && !self.erased.contains(service.name().as_bytes()),
            );
        }
        Ok(())
    }

    /// Only the result stays charged to the budget.
    pub(crate) fn finish(&self, budget: &Budget) -> query::Result<Counts> {
        let mut counts = Counts::default();
        let total = std::mem::take(&mut *self.total.lock());
        for part in std::mem::take(&mut *self.parts.lock()).into_iter().chain([total]) {
            budget.release(part.iter().map(Sum::heap_bytes).sum());
            counts
                .tables
                .iter_mut()
                .zip(part)
                .for_each(|(table, sum)| table.add(sum.finish()));
        }
        budget.hold(counts.tables.iter().map(Table::heap_bytes).sum())?;
        Ok(counts)
    }
}

fn charged(sum: &mut Sum, budget: &Budget, add: impl FnOnce(&mut Sum)) -> query::Result<()> {
    let before = sum.heap_bytes();
    add(sum);
    budget.release(before.saturating_sub(sum.heap_bytes()));
    budget.hold(sum.heap_bytes().saturating_sub(before))
}

/// The reason why a block's tables do not give the counts of a scan.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Unfit {
    Hidden,
    Absent,
    View,
}

enum Stored {
    Tables { counts: StoredCounts, shows_names: bool },
    Former(StoredSummary),
}

/// Counts one tenant's spans. Leaders must have scanned for [`RemotePlan::Counts`].
///
/// Errors: budget errors. Unreadable data is reported in the statistics instead.
pub async fn answer(
    snapshot: &Arc<Snapshot>,
    query: &CountsPlan,
    context: &QueryContext,
) -> Result<(Counts, ScanStats)> {
    let (sums, plan) = (Sums::new(query, snapshot, context), &query.plan);
    let reading = Reading {
        snapshot,
        context,
        sums: &sums,
        stats: Mutex::default(),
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
    let remote = Remote {
        plan: Box::new(move || remote_plan.clone()),
        merge: Arc::new(move |found: &[u8], budget: &Budget| {
            let Ok(found) = query::codec::decode::<Counts>(found) else {
                return Ok(false);
            };
            Breakdown::ALL
                .into_iter()
                .try_for_each(|one| into.with(one, budget, |sum| sum.add(&found[one])))?;
            Ok(true)
        }),
    };
    let (mut stats, join) = (reading.stats.into_inner(), SplitTraceHandling::Join);
    stats.add(
        whole_traces::scan_with(
            &scanned,
            window(plan),
            join,
            Stride::NONE,
            context,
            sums.visitor(),
            Some(remote),
        )
        .await?,
    );
    Ok((
        context
            .compute(&snapshot.tenant, move |budget| sums.finish(budget))
            .await?,
        stats,
    ))
}

struct Reading<'a> {
    snapshot: &'a Snapshot,
    context: &'a QueryContext,
    sums: &'a Arc<Sums>,
    stats: Mutex<ScanStats>,
}

impl Reading<'_> {
    /// Adds the tables of the blocks, and returns the blocks that are to be scanned instead.
    async fn add_blocks(&self) -> Result<Vec<Arc<BlockRecord>>> {
        let mut records = Vec::from_iter(self.snapshot.blocks_in(window(&self.sums.query.plan)).cloned());
        records.sort_by_key(|record| Reverse(record.max_unix_nanos));
        let (mut unfit, mut allowance) = (vec![Some(Unfit::View); records.len()], 5 * SCANNED_SPANS_MAX);
        if self
            .context
            .view
            .as_ref()
            .is_none_or(|view| view.can_judge_counts(&self.sums.query.plan.breakdowns))
        {
            let with_hidden = records.iter().zip(self.may_hold_hidden(&records).await);
            let adding = Vec::from_iter(with_hidden.map(|(record, may_hold)| async move {
                if may_hold {
                    Ok(Some(Unfit::Hidden))
                } else {
                    Box::pin(self.add_tables(record, true)).await
                }
            }));
            unfit = futures::stream::iter(adding)
                .buffered(CONCURRENT_BLOCKS)
                .try_collect()
                .await?;
            allowance = SCANNED_SPANS_MAX;
        }
        let (mut scanned, mut adding, mut latest) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (record, unfit) in records.iter().zip(unfit) {
            match unfit {
                None => {}
                Some(_) if allowance > 0 && !record.extent.is_thinned => {
                    allowance = allowance.saturating_sub(record.spans);
                    scanned.push(Arc::clone(record));
                }
                Some(unfit) => {
                    latest.entry(unfit).or_insert(record.max_unix_nanos);
                    adding.push(self.add_unfit(record, unfit));
                }
            }
        }
        futures::stream::iter(adding)
            .buffer_unordered(CONCURRENT_BLOCKS)
            .try_collect::<()>()
            .await?;
        self.stats
            .lock()
            .missing
            .extend(latest.into_iter().map(|(unfit, until)| {
                let reason = match unfit {
                    Unfit::Hidden => "traces that are being erased are counted, and some names are not shown",
                    Unfit::Absent => {
                        "some blocks have an older summary, which counts requests only by service and status"
                    }
                    Unfit::View => {
                        "spans are not counted: the view selects or hides an attribute that summaries cannot tell apart"
                    }
                };
                Code::Summarised.because(format!("before {} {reason}", rfc3339(until)))
            }));
        Ok(scanned)
    }

    /// For each block: false only if it has no hidden trace.
    async fn may_hold_hidden(&self, records: &[Arc<BlockRecord>]) -> Vec<bool> {
        let (Snapshot { hidden, view, .. }, cache) = (self.snapshot, &self.context.caches.blocks_with_hidden);
        if hidden.is_empty() {
            return vec![false; records.len()];
        }
        let list = hidden.iter().fold(0, |seed, trace| {
            twox_hash::XxHash3_64::oneshot_with_seed(seed, &trace.0)
        });
        let unknown = records.iter().filter(|record| cache.get(&(record.id, list)).is_none());
        let checking = Vec::from_iter(unknown.take(FILTERS_MAX).map(|record| async move {
            if let Ok(filter) = self.context.blocks.trace_filter(view, record).await {
                let may_hold = |trace| record.may_contain(trace) && filter.may_contain(TraceHash::from(trace));
                cache.insert((record.id, list), hidden.iter().any(may_hold));
            }
        }));
        futures::stream::iter(checking)
            .buffer_unordered(crate::scan_plan::CONCURRENT_OPENS)
            .count()
            .await;
        records
            .iter()
            .map(|record| cache.get(&(record.id, list)) != Some(false))
            .collect()
    }

    async fn add_tables(&self, record: &BlockRecord, shows_names: bool) -> Result<Option<Unfit>> {
        match self
            .context
            .blocks
            .counts(&self.snapshot.view, record, &self.sums.query.plan)
            .await
        {
            Ok(None) => return Ok(Some(Unfit::Absent)),
            Ok(Some(counts)) if counts.is_lossy && self.sums.view.is_some() => return Ok(Some(Unfit::View)),
            Ok(Some(counts)) => self.add(record, Stored::Tables { counts, shows_names }).await?,
            Err(error) if error.kind() == shard::Kind::Corrupt => return Ok(Some(Unfit::Absent)),
            Err(error) => self.stats.lock().note_unavailable([unreadable(record, &error)]),
        }
        Ok(None)
    }

    /// Adds as much as is known of a block that is not scanned.
    async fn add_unfit(&self, record: &BlockRecord, unfit: Unfit) -> Result<()> {
        let unfit = if unfit == Unfit::Hidden {
            Box::pin(self.add_tables(record, false)).await?
        } else {
            Some(unfit)
        };
        let plan = &self.sums.query.plan;
        if unfit == Some(Unfit::Absent) && self.sums.view.is_none() && plan.breakdowns.contains(&Breakdown::Services) {
            let reading =
                self.context
                    .blocks
                    .summary(&self.snapshot.view, record, Grain::FiveMinutes, Detail::Durations);
            match Box::pin(reading).await {
                Ok(Some(summary)) => self.add(record, Stored::Former(summary)).await?,
                Ok(None) => {}
                Err(error) => self.stats.lock().note_unavailable([unreadable(record, &error)]),
            }
        }
        Ok(())
    }

    async fn add(&self, record: &BlockRecord, stored: Stored) -> Result<()> {
        let (bytes, reads) = match &stored {
            Stored::Tables { counts, .. } => (counts.stored_bytes(), counts.reads),
            Stored::Former(summary) => (summary.stored_bytes(), summary.reads),
        };
        self.context.budget.spend_bytes(bytes)?;
        self.context.budget.hold(bytes)?;
        let (sums, tenant) = (Arc::clone(self.sums), record.tenant.clone());
        // The budget that never yields the CPU slot, so that only as many tables are decoded at once as there are slots.
        let budget = self.context.budget.clone();
        let adding = self.context.compute(&record.tenant, move |_| {
            let (tables, shows_names) = match stored {
                Stored::Tables { counts, shows_names } => (counts.tables().collect(), shows_names),
                Stored::Former(summary) => (
                    summary
                        .decode(&tenant)
                        .map(|summary| vec![(Breakdown::Services, summary.requests())]),
                    true,
                ),
            };
            for (breakdown, table) in tables.iter().flatten() {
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
            blocks: 1,
            block_bytes: record.bytes,
            blocks_summarised: 1,
            missing,
            ..ScanStats::default()
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use counts::{Key, Tally};

    use super::*;

    #[test]
    fn eight_threads_do_not_hold_eight_large_sums() {
        let table_of = |spans| {
            let tally = Tally::of_many(spans, 5, false, model::weight::ONE);
            Table::from_iter((0..180_000).map(|step| (Key::default(), step, tally.clone())))
        };
        let (plan, table, budget) = (Plan::everything(), table_of(1), Budget::default());
        let sums = Sums {
            query: CountsPlan { plan, filter: None },
            view: None,
            erased: ErasedServices::new(&[]),
            parts: Mutex::new((0..8).map(|_| Default::default()).collect()),
            total: Mutex::default(),
            is_shown: Mutex::default(),
        };
        for _ in 0..8 {
            sums.with(Breakdown::Pods, &budget, |sum| sum.add(&table)).unwrap();
            sums.parts.lock().rotate_left(1);
            assert!(budget.held() < 5 * table.heap_bytes() as u64);
        }
        let found = &sums.finish(&budget).unwrap()[Breakdown::Pods];
        assert!(*found == table_of(8));
        assert_eq!(budget.held(), found.heap_bytes() as u64);
    }
}
