//! Finds the traces that have copies of a span in two chunks, because it was sent again after a flush.
//!
//! A metrics query that needs no whole traces joins only these, and counts all other spans where they lie.
//!
//! ```text
//! blocks that overlap in time, tails ─► the traces that they share ─► those traces' span ids ─► ids that repeat
//! ```
//! Invariant: the comparison depends on no query. It reads every row of the shared traces, hidden or not, so its result for
//! two blocks holds for ever and is cached. Only the first query would pay for it, so none is charged its bytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::BlockRecord;
use hashbrown::{HashMap, HashSet};
use model::column::RowValue;
use model::parts::kinds_agree;
use model::{BlockId, TimeCoverage, TraceId};
use parking_lot::Mutex;
use query::budget::Budget;
use query::source::{Chunk, ColumnRead, ColumnRef, ExpectedReads, TimeRange};
use seeded_bugs::SeededBug;
use shard::read::blocks::{OpenBlock, Probes};

use crate::caches::shared_traces::{BlockPair, CopiesKey, FilteredBlock, Pair, of_pair, pair, sharing_pairs};
use crate::context::QueryContext;
use crate::error::Result;
use crate::execute::driver::Driver;
use crate::execute::operator::{ChunkOutcome, ScanOperator, Site};
use crate::plan::job::{Job, row_group_jobs};
use crate::plan::opening::{few_listed, open_leading, read_filters};
use crate::plan::scan_plan::{report, tail_jobs};
use crate::plan::tail_parts::{live_times, shared_by_parts, shared_with_blocks};
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// Pairs of blocks whose span ids are in memory at once.
const PAIRS_AT_ONCE: usize = 64;

/// The traces of a chunk that another chunk may hold too.
#[derive(Debug, Default)]
struct Shared {
    listed: HashSet<TraceId>,
    /// Any trace that passes one of these blocks' filters counts too.
    unlisted: Vec<FilteredBlock>,
}

impl Shared {
    fn contains(&self, trace: &TraceId) -> bool {
        self.listed.contains(trace) || self.unlisted.iter().any(|other| other.may_hold(trace))
    }
}

/// The shared traces by block; `None` stands for the tails.
type SharedByHome = HashMap<Option<BlockId>, Shared>;

/// A row's trace, span id and kind, and the position of its block in [`SpanIds::homes`].
type Row = (u128, u64, u8, u32);

/// Lists the rows of shared traces.
struct SpanIds {
    homes: Vec<(Option<BlockId>, Shared)>,
    rows: Mutex<Vec<Row>>,
}

/// Looks for copies among the spans of one snapshot and window.
pub(crate) struct CopyFinder<'a> {
    /// The query's snapshot with every trace visible.
    snapshot: Arc<Snapshot>,
    window: TimeRange,
    context: &'a QueryContext,
}

impl<'a> CopyFinder<'a> {
    pub(crate) fn new(snapshot: &Snapshot, window: TimeRange, context: &'a QueryContext) -> Self {
        let snapshot = Arc::new(Snapshot {
            only_in_blocks: None,
            hidden: Arc::default(),
            ..snapshot.clone()
        });
        Self {
            snapshot,
            window,
            context,
        }
    }

    /// The traces of which a live span may have a copy in another part of the tails or in a block.
    ///
    /// Errors: budget errors. Unreadable data is reported in `stats`.
    pub(crate) async fn of_tails(&self, stats: &mut ScanStats) -> Result<HashSet<TraceId>> {
        let snapshot = &*self.snapshot;
        let live = live_times(snapshot);
        if !live.overlaps(self.window.start_unix_nanos, self.window.end_unix_nanos) {
            return Ok(HashSet::new());
        }
        let mut missing = Vec::new();
        let is_compared = |record: &&Arc<BlockRecord>| overlaps(record, &live) && snapshot.overlaps_ranges(record);
        let near = Vec::from_iter(snapshot.blocks_in(self.window).filter(is_compared).cloned());
        let blocks = &self.context.blocks;
        let near = read_filters(snapshot, blocks, near, Probes::Any, &mut missing).await;
        let (mut shared, mut in_tails) = (SharedByHome::new(), shared_by_parts(snapshot));
        for (block, traces) in shared_with_blocks(snapshot, &near, &self.context.caches) {
            in_tails.extend(&traces);
            shared.entry(Some(block)).or_default().listed.extend(traces);
        }
        let mut jobs = Vec::new();
        if !in_tails.is_empty() {
            shared.entry(None).or_default().listed = in_tails;
            tail_jobs(snapshot, blocks, (self.window, 0), &mut jobs, &mut missing).await;
        }
        report(missing, stats);
        let repeated = self.compare(shared, &near, Probes::Any, jobs, stats).await?.into_iter();
        let of_tails = repeated.filter(|([one, _], _)| one.is_none());
        Ok(of_tails.flat_map(|(_, traces)| traces).collect())
    }

    /// The traces of which a span may have copies in two blocks. `is_narrow` matters only to a seeded bug.
    ///
    /// Errors: budget errors. Unreadable data is reported in `stats`.
    pub(crate) async fn of_blocks(&self, is_narrow: bool, stats: &mut ScanStats) -> Result<HashSet<TraceId>> {
        let mut pairs = sharing_pairs(self.snapshot.blocks_in(self.window).collect(), 0);
        pairs.retain(|[one, other]| overlaps(other, &one.times()));
        let by_pair = self.of_pairs(&pairs, is_narrow, stats).await?;
        Ok(by_pair.iter().flat_map(|(_, traces)| traces.iter().copied()).collect())
    }

    /// The pairs that have rows of one span in both blocks, each with those traces. `is_narrow` matters only to a seeded bug.
    ///
    /// Errors: budget errors. Unreadable data is reported in `stats`.
    async fn of_pairs(
        &self,
        pairs: &[BlockPair<'_>],
        is_narrow: bool,
        stats: &mut ScanStats,
    ) -> Result<Vec<(Pair, Arc<[TraceId]>)>> {
        let caches = &self.context.caches;
        let (mut found, mut unknown) = (Vec::new(), Vec::new());
        for &[one, other] in pairs {
            match caches.get(&CopiesKey(pair(one, other))) {
                Some(traces) => found.push((pair(one, other), traces)),
                None => unknown.push([one, other]),
            }
        }
        for pairs in unknown.chunks(PAIRS_AT_ONCE) {
            let mut cost = ScanStats::default();
            let mut repeated = self.compare_pairs(pairs, &mut cost).await?;
            for key in pairs.iter().map(|[one, other]| pair(one, other)) {
                let mut traces = repeated.remove(&key).unwrap_or_default();
                found.push((key, traces.as_slice().into()));
                if is_narrow && seeded_bugs::is(SeededBug::CachesNarrowedScan) {
                    traces.clear();
                }
                if cost.missing.is_empty() {
                    caches.insert(CopiesKey(key), traces.into());
                }
            }
            stats.add(cost);
        }
        found.retain(|(_, traces)| !traces.is_empty());
        Ok(found)
    }

    async fn compare_pairs(
        &self,
        pairs: &[BlockPair<'_>],
        stats: &mut ScanStats,
    ) -> Result<HashMap<Pair, Vec<TraceId>>> {
        let records = BTreeMap::from_iter(pairs.iter().flatten().map(|record| (record.id, Arc::clone(record))));
        let few = few_listed(records.values());
        let probes = few.as_deref().map_or(Probes::Any, Probes::Only);
        let records = records.into_values().collect();
        let mut missing = Vec::new();
        let blocks = read_filters(&self.snapshot, &self.context.blocks, records, probes, &mut missing).await;
        report(missing, stats);
        let filtered = |record: &BlockRecord| blocks.iter().find(|block| block.record.id == record.id);
        let mut shared = SharedByHome::new();
        for (one, other) in pairs
            .iter()
            .filter_map(|[one, other]| filtered(one).zip(filtered(other)))
        {
            let listed = of_pair(&self.context.caches, one, other);
            if listed.as_ref().is_some_and(|traces| traces.is_empty()) {
                continue;
            }
            for (own, peer) in [(one, other), (other, one)] {
                let shared = shared.entry(Some(own.record.id)).or_default();
                match &listed {
                    Some(traces) => shared.listed.extend(traces.iter()),
                    None => shared.unlisted.push(peer.clone()),
                }
            }
        }
        let repeated = self
            .compare(shared, &blocks, probes, Vec::new(), stats)
            .await?
            .into_iter();
        Ok(repeated
            .filter_map(|([one, other], traces)| Some((one.zip(other)?, traces)))
            .collect())
    }

    /// Reads the span ids of the `shared` traces in `blocks` and by the `jobs` of the tails. Returns for each two homes,
    /// the smaller first, the traces with an id in both.
    async fn compare(
        &self,
        shared: SharedByHome,
        blocks: &[FilteredBlock],
        probes: Probes<'_>,
        mut jobs: Vec<Job>,
        stats: &mut ScanStats,
    ) -> Result<HashMap<[Option<BlockId>; 2], Vec<TraceId>>> {
        let context = self.context;
        let holders = blocks
            .iter()
            .filter(|block| shared.contains_key(&Some(block.record.id)));
        let holders = Vec::from_iter(holders.map(|block| Arc::clone(&block.record)));
        if holders.is_empty() && jobs.is_empty() {
            return Ok(HashMap::new());
        }
        let mut homes = Vec::from_iter(shared);
        homes.sort_by_key(|(home, _)| *home);
        let rows = Mutex::default();
        let unmetered = QueryContext {
            budget: context.budget.unmetered(),
            ..context.clone()
        };
        let mut driver = Driver::new(&self.snapshot, &unmetered, SpanIds { homes, rows });
        let mut rest = holders.as_slice();
        while !(rest.is_empty() && jobs.is_empty()) {
            let mut missing = Vec::new();
            let open = open_leading(&self.snapshot, context, rest, probes.into(), &mut missing).await?;
            report(missing, stats);
            rest = &rest[open.taken..];
            for (record, block) in &open.blocks {
                let groups = driver.operator.row_groups_of(record.id, block);
                jobs.extend(row_group_jobs(block, Some(record.id), groups));
            }
            if !jobs.is_empty() {
                driver.run(std::mem::take(&mut jobs)).await?;
            }
        }
        let (ids, cost) = (driver.operator, driver.stats);
        // The query's own scan counts these row groups.
        stats.add(ScanStats {
            row_groups: 0,
            bytes: 0,
            ..cost
        });
        Ok(context
            .compute(&self.snapshot.tenant, move |budget| Ok(ids.repeated(budget)))
            .await?)
    }
}

/// Whether the block has spans at any of these times, as it must to hold a copy of a span at one of them.
fn overlaps(record: &BlockRecord, times: &TimeCoverage) -> bool {
    times
        .intervals()
        .iter()
        .any(|(start, end)| record.overlaps(*start, *end))
}

impl SpanIds {
    /// The row groups that may hold the block's shared traces, ascending.
    fn row_groups_of(&self, id: BlockId, block: &OpenBlock) -> Vec<usize> {
        let Ok(at) = self.homes.binary_search_by_key(&Some(id), |(home, _)| *home) else {
            return Vec::new();
        };
        let Shared { listed, unlisted } = &self.homes[at].1;
        let mut is_wanted = vec![!unlisted.is_empty(); block.index().fences().len()];
        let groups = listed.iter().flat_map(|trace| block.groups_of_trace(trace));
        groups.for_each(|group| is_wanted[group] = true);
        Vec::from_iter((0..is_wanted.len()).filter(|at| is_wanted[*at]))
    }

    fn repeated(&self, budget: &Budget) -> HashMap<[Option<BlockId>; 2], Vec<TraceId>> {
        let mut rows = std::mem::take(&mut *self.rows.lock());
        rows.sort_unstable();
        let mut repeated: HashMap<_, Vec<TraceId>> = HashMap::new();
        for same_id in rows
            .chunk_by(|a, b| (a.0, a.1) == (b.0, b.1))
            .filter(|same| same.len() > 1)
        {
            let trace = TraceId(same_id[0].0.to_be_bytes());
            // Two of each kind and home show all that more would.
            let few = Vec::from_iter(same_id.chunk_by(|a, b| a == b).flat_map(|equal| equal.iter().take(2)));
            for (at, one) in few.iter().enumerate() {
                for other in few[at + 1..].iter().filter(|other| kinds_agree(one.2, other.2)) {
                    let homes = [one.3.min(other.3), one.3.max(other.3)].map(|home| self.homes[home as usize].0);
                    let traces = repeated.entry(homes).or_default();
                    if traces.last() != Some(&trace) {
                        traces.push(trace);
                    }
                }
            }
        }
        budget.release(size_of_val(rows.as_slice()));
        repeated
    }
}

impl ScanOperator for SpanIds {
    fn folds_parts(&self) -> bool {
        false
    }

    fn ignores_view(&self) -> bool {
        true
    }

    fn scan_chunk(&self, site: &Site<'_>, chunk: &dyn Chunk, budget: &Budget) -> query::Result<ChunkOutcome> {
        let Ok(home) = self.homes.binary_search_by_key(&site.job.home(), |(home, _)| *home) else {
            return Ok(ChunkOutcome::default());
        };
        chunk.expect(&ExpectedReads {
            columns: vec![ColumnRef::SpanId, ColumnRef::Kind],
            traces: true,
            ..ExpectedReads::default()
        })?;
        let traces = chunk.traces()?;
        let is_shared = Vec::from_iter(traces.ids.iter().map(|trace| self.homes[home].1.contains(trace)));
        let rows = (0u32..)
            .zip(traces.ordinals)
            .filter(|(_, trace)| is_shared[**trace as usize]);
        let rows: Vec<u32> = rows.map(|(row, _)| row).collect();
        if !rows.is_empty() {
            budget.hold(rows.len() * size_of::<Row>())?;
            let ids = chunk.read_column(ColumnRead::at(&ColumnRef::SpanId, &rows))?;
            let kinds = chunk.read_column(ColumnRead::at(&ColumnRef::Kind, &rows))?;
            self.rows.lock().extend(rows.iter().map(|row| {
                let trace = traces.ids[traces.ordinals[*row as usize] as usize];
                let id = u64::from_be_bytes(RowValue::at(&ids, *row).id());
                (trace.to_u128(), id, RowValue::at(&kinds, *row).int() as u8, home as u32)
            }));
        }
        Ok(ChunkOutcome::default())
    }
}
