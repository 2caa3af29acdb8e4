//! Caches each block's aggregates for a repeated metrics query, so that a dashboard's refresh scans only new blocks and the edges
//! of its window.
//!
//! The first run of a query only leaves its key, so one that is never repeated costs nothing. Later runs record a copy of the
//! results of the blocks that they scan. Entries leave with their block.
//!
//! Invariants:
//! - An entry equals a scan. Its key has every input: the row groups, the query, the view, the limits that cut a result, the
//!   boundaries of intervals within the block, and those of the block's traces that are split and left to a join.
//! - Nothing is cached from a scan that missed data, followed links or hid traces.
//! - A hit is charged the bytes of its scan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::budget::Budget;
use query::metrics::{Intervals, MetricsPartial, MetricsPlan};
use shard::read::blocks::OpenBlock;
use shard::read::cache::{CatalogContents, Key, Kind};

use crate::context::QueryContext;
use crate::plan::job::Job;
use crate::plan::stage::Stage;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// Recorded results take at most this fraction of a query's memory. The blocks beyond are recorded by a later run.
const MEMORY_SHARE: u64 = 8;
/// Probing a block's filter with a trace costs about as much as scanning this many of its rows.
const ROWS_PER_PROBE: usize = 4;
/// Probes that cost less than opening a row group.
const FREE_PROBES: usize = 1024;

/// The result of scanning row groups of one block.
#[derive(Debug, Default, Clone)]
pub(crate) struct Aggregates {
    pub(crate) partial: MetricsPartial,
    /// The split traces that have to be joined.
    pub(crate) joins: Vec<TraceId>,
}

/// A cached value. Its intervals count from the block's first.
#[derive(Default)]
struct Entry {
    aggregates: Aggregates,
    cost: ScanStats,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AggregatesKey {
    block: BlockId,
    query: Arc<str>,
    /// The inputs that differ by block.
    inputs: String,
}

impl Key for AggregatesKey {
    type Value = Arc<Entry>;
    const KIND: Kind = Kind::BlockAggregates;

    fn heap_bytes(&self, entry: &Self::Value) -> usize {
        let Aggregates { partial, joins } = &entry.aggregates;
        self.query.len() + self.inputs.len() + size_of::<Entry>() + partial.heap_bytes() + size_of_val(&**joins)
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.block)
    }
}

/// The hash of a query that has run, with its tenant. Only such a query's results are admitted.
#[derive(Debug, PartialEq, Eq, Hash)]
struct RecentQueryKey(u64);

impl Key for RecentQueryKey {
    type Value = ();
    const KIND: Kind = Kind::RecentQuery;

    fn heap_bytes(&self, _: &Self::Value) -> usize {
        0
    }

    fn is_current(&self, _: &Self::Value, _: &CatalogContents<'_>) -> bool {
        true
    }
}

/// An entry that the scan of the current stage fills. Its intervals count from the query's first.
struct Recording {
    key: AggregatesKey,
    first_interval: u32,
    jobs: u32,
    entry: Entry,
    /// Bytes charged to the budget.
    held: usize,
}

/// One query's use of the cache.
pub(crate) struct BlockAggregates {
    context: QueryContext,
    intervals: Intervals,
    query: Arc<str>,
    recordings: Mutex<BTreeMap<BlockId, Recording>>,
}

impl BlockAggregates {
    /// `None` for a query that is new, or whose results are not those of blocks alone.
    pub(crate) fn new(snapshot: &Snapshot, plan: &MetricsPlan, context: &QueryContext) -> Option<Arc<Self>> {
        // Other nodes may hide erased traces by lists of their own, which no key can name.
        let hides_traces = !snapshot.hidden.is_empty() || snapshot.only_in_blocks.is_some();
        if hides_traces || snapshot.blocks().next().is_none() {
            return None;
        }
        let (limits, view) = (
            context.budget.limits(),
            context.view.as_ref().map(|view| view.cache_key()),
        );
        let query = format!(
            "{:?}",
            (
                &snapshot.tenant,
                view,
                limits.series_max,
                limits.join_steps_max,
                plan.cache_key()?
            )
        );
        // Recording slows a scan down, and a zoom changes the step and repeats nothing.
        let step = (plan.intervals().count() > 1).then(|| plan.intervals().step_nanos());
        let recent = RecentQueryKey(twox_hash::XxHash3_64::oneshot(format!("{step:?} {query}").as_bytes()));
        let is_repeated = context.caches.get(&recent).is_some();
        if !is_repeated {
            context.caches.insert(recent, ());
        }
        is_repeated.then(|| {
            Arc::new(Self {
                context: context.clone(),
                intervals: plan.intervals(),
                query: query.into(),
                recordings: Mutex::default(),
            })
        })
    }

    /// Passes the cached aggregates of a stage to `add`, removes their jobs and returns their cost. The results of the other jobs
    /// are to be [recorded](Self::record).
    pub(crate) fn look_up(
        &self,
        jobs: &mut Vec<Job>,
        stage: &Stage,
        budget: &Budget,
        add: impl Fn(BlockId, Aggregates) -> query::Result<()>,
    ) -> query::Result<ScanStats> {
        let mut groups: BTreeMap<BlockId, (&Arc<OpenBlock>, BTreeSet<usize>)> = BTreeMap::new();
        for job in &*jobs {
            if let Job::RowGroup {
                block,
                group,
                id: Some(id),
                outside: None,
            } = job
                && !stage.split.unlisted.contains_key(id)
            {
                groups.entry(*id).or_insert((block, BTreeSet::new())).1.insert(*group);
            }
        }
        let (mut hits, mut cost) = (BTreeSet::new(), ScanStats::default());
        for (id, (block, groups)) in groups {
            budget.check()?;
            let Some(recording) = self.recording(id, block, &groups, stage) else {
                continue;
            };
            let Some(entry) = self.context.caches.get(&recording.key) else {
                self.recordings.lock().insert(id, recording);
                continue;
            };
            budget.spend_bytes(usize::try_from(entry.cost.bytes).unwrap_or(usize::MAX))?;
            let mut aggregates = entry.aggregates.clone();
            aggregates.partial.shift(0, recording.first_interval);
            add(id, aggregates)?;
            cost.count(entry.cost.clone());
            hits.insert(id);
        }
        jobs.retain(|job| job.home().is_none_or(|id| !hits.contains(&id)));
        cost.blocks_cached = hits.len() as u32;
        Ok(cost)
    }

    /// An empty recording; `None` if the block's aggregates cannot be cached.
    fn recording(&self, id: BlockId, block: &OpenBlock, groups: &BTreeSet<usize>, stage: &Stage) -> Option<Recording> {
        let fences = block.index().fences();
        let split = match stage.split.isolated.contains(&id) {
            true => Vec::new(),
            false => vec![&*stage.split.listed, &*stage.split.joined_by_leader, &stage.split.tail],
        };
        let probes = split.iter().map(|traces| traces.len()).sum::<usize>();
        let rows: usize = groups.iter().map(|group| fences[*group].rows as usize).sum();
        if probes > FREE_PROBES + rows / ROWS_PER_PROBE {
            return None;
        }
        let (intervals, window) = (self.intervals, self.intervals.window());
        let from = fences
            .iter()
            .map(|fence| fence.min_start)
            .min()?
            .max(window.start_unix_nanos);
        let to = fences
            .iter()
            .map(|fence| fence.max_end.max(fence.max_start))
            .max()?
            .min(window.end_unix_nanos);
        let first_interval = intervals.index(from)?;
        let boundaries = (intervals.index(to)? != first_interval)
            .then(|| (intervals.timestamp_unix_nanos(first_interval), intervals.step_nanos()));
        // A trace that passes the filter by chance, as one in a million does, only causes a scan.
        let split = split
            .into_iter()
            .flatten()
            .filter(|trace| block.may_contain_trace(trace));
        let split = Vec::from_iter(BTreeSet::from_iter(split).into_iter().flat_map(|trace| trace.0));
        let split = twox_hash::XxHash3_128::oneshot(&split);
        let inputs = format!("{groups:?} {from} {to} {boundaries:?} {split}");
        Some(Recording {
            key: AggregatesKey {
                block: id,
                query: Arc::clone(&self.query),
                inputs,
            },
            first_interval,
            jobs: groups.len() as u32,
            entry: Entry::default(),
            held: 0,
        })
    }

    pub(crate) fn records(&self, block: BlockId) -> bool {
        self.recordings.lock().contains_key(&block)
    }

    /// Records a copy of the result of some of a block's jobs.
    pub(crate) fn record(&self, block: BlockId, partial: &MetricsPartial, joins: &[TraceId]) {
        let budget = &self.context.budget;
        if !self.records(block) {
            return;
        }
        let partial = partial.clone();
        let mut recordings = self.recordings.lock();
        let Some(mut recording) = recordings.remove(&block) else {
            return;
        };
        let sum = &mut recording.entry.aggregates;
        let growth = sum.partial.merge_counting(partial, budget.limits().series_max);
        sum.joins.extend(joins);
        budget.release(recording.held);
        recording.held = recording.held.saturating_add_signed(growth) + size_of_val(joins);
        let held = recording.held + recordings.values().map(|other| other.held).sum::<usize>();
        if held as u64 <= budget.limits().memory_max / MEMORY_SHARE && budget.hold(recording.held).is_ok() {
            recordings.insert(block, recording);
        }
    }

    /// Records the cost of one job.
    pub(crate) fn record_cost(&self, block: BlockId, cost: &ScanStats) {
        if let Some(recording) = self.recordings.lock().get_mut(&block) {
            recording.entry.cost.count(ScanStats {
                jobs: 1,
                jobs_done: 1,
                reads: 0,
                ..cost.clone()
            });
        }
    }

    /// Ends a stage, and caches its recordings unless the query has missed anything.
    pub(crate) fn finish(&self, stats: &ScanStats) {
        for mut recording in std::mem::take(&mut *self.recordings.lock()).into_values() {
            self.context.budget.release(recording.held);
            if stats.missing.is_empty() && recording.entry.cost.jobs_done == recording.jobs {
                recording.entry.aggregates.partial.shift(recording.first_interval, 0);
                self.context.caches.insert(recording.key, Arc::new(recording.entry));
            }
        }
    }
}
