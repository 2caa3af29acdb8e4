//! Joins split traces, whose spans lie in several blocks or live tails, for a query.
//!
//! ```text
//! locate the pieces ─► traces whose bounds may match ─► a batch that fits in memory ─► one chunk ─► the query
//!                                                                ▲                                      │
//!                                                                └─────────────── next traces ◄─────────┘
//! ```
//! Each step reads all its row groups together, so the round trips of a batch do not depend on the number of its traces.
//! Traces of the same row groups are joined together, so each row group's columns are read about once, however many blocks
//! there are. Live spans are copied, so that no table stays borrowed during a read.
//!
//! Out of scope: how the rows of several sources become one chunk ([`crate::chunk::joined`]), and lookup by trace id
//! ([`crate::trace`]).

mod bounds;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use block::TraceHash;
use futures::StreamExt as _;
use hashbrown::HashMap;
use model::{SpanTable, TraceId};
use query::budget::Budget;
use query::source::{Chunk, TraceRows};
use shard::read::blocks::{OpenBlock, Probes};

pub(crate) use self::bounds::Demands;
use self::bounds::{Bounds, Extent, exact_extents, expected_times, rows_of};
use crate::chunk::TableChunk;
use crate::chunk::expansion::Expansion;
use crate::chunk::folded::with_folded;
use crate::chunk::joined::{InputChunk, JoinedChunk, Run, Source};
use crate::chunk::row_group::{FetchContext, RowGroupChunk, prefetch_all, read_together};
use crate::context::QueryContext;
use crate::error::{chain, is_unreadable, unreadable};
use crate::plan::job::JoinedPlaces;
use crate::plan::opening::{CONCURRENT_OPENS, IndexCharge, open_leading};
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;
use crate::trace::live_traces;

/// Maximum rows of a joined chunk, unless a single trace has more: the size of a few row groups.
const ROWS_MAX: usize = 256 << 10;
/// Estimated decoded size of the commonly queried columns of one row. Rows with long strings take more, both decoded
/// and stored.
const ROW_BYTES: u64 = 64;
/// Fixed memory overhead of a row group.
const GROUP_BYTES: u64 = 16 << 10;

/// An index into [`Joiner::blocks`], and a row group number.
type Group = (usize, usize);

pub(crate) struct Joiner<'a> {
    pub(crate) snapshot: &'a Snapshot,
    /// Every block that may hold a part of the traces.
    pub(crate) blocks: &'a [Arc<OpenBlock>],
    pub(crate) fetch_context: &'a FetchContext,
    /// The number of joiners that share the budget's memory. It only falls, and the last ones then fetch more at once.
    pub(crate) at_once: &'a dyn Fn() -> usize,
    pub(crate) demands: Demands<'a>,
}

/// A split trace, and where it lies.
struct Located {
    id: TraceId,
    /// Its rows in row groups, ascending by row group.
    pieces: Vec<(Group, Range<u32>)>,
    /// Of all its pieces, including the live ones.
    bounds: Bounds,
    live_extent: Extent,
}

impl Located {
    fn groups(&self) -> impl Iterator<Item = Group> {
        self.pieces.iter().map(|(group, _)| *group)
    }
}

/// The open blocks in which some traces are joined.
#[derive(Debug, Default)]
pub(crate) struct OpenPlaces {
    pub(crate) blocks: Vec<Arc<OpenBlock>>,
    /// Descriptions of the unreadable blocks.
    pub(crate) missing: Vec<String>,
    charges: Vec<IndexCharge>,
}

/// Opens the blocks that may hold any of `traces`. `None` if those of several traces do not fit into memory together.
///
/// Errors: budget errors.
pub(crate) async fn open_places(
    snapshot: &Snapshot,
    context: &QueryContext,
    places: &JoinedPlaces,
    traces: &[TraceId],
) -> query::Result<Option<OpenPlaces>> {
    let probes = Probes::Only(traces);
    let hashes: &[TraceHash] = &Vec::from_iter(traces.iter().map(TraceHash::from));
    let testing = futures::stream::iter(&places.records).map(|record| async move {
        let filter = context.blocks.trace_filter_for(&snapshot.view, record, probes).await;
        (
            record,
            filter.map(|filter| hashes.iter().any(|hash| filter.may_contain(*hash))),
        )
    });
    let mut open = OpenPlaces {
        blocks: places.spooled.clone(),
        ..OpenPlaces::default()
    };
    let mut holders = Vec::new();
    for (record, may_hold) in testing.buffered(CONCURRENT_OPENS).collect::<Vec<_>>().await {
        match may_hold {
            Ok(may_hold) => holders.extend(may_hold.then(|| Arc::clone(record))),
            Err(error) => open.missing.push(unreadable(record, &error)),
        }
    }
    let mut rest = holders.as_slice();
    while !rest.is_empty() {
        let leading = open_leading(snapshot, context, rest, probes.into(), &mut open.missing).await?;
        rest = &rest[leading.taken..];
        if !rest.is_empty() && traces.len() > 1 {
            return Ok(None);
        }
        open.blocks.extend(leading.blocks.into_iter().map(|(_, block)| block));
        open.charges.push(leading.charge);
    }
    Ok(Some(open))
}

/// The parts of traces by location: a row group, or `None` for live spans.
type Found = BTreeMap<Option<Group>, Vec<Run>>;

/// Row groups that are being scanned.
#[derive(Debug, Default)]
struct Groups {
    open: BTreeMap<Group, RowGroupChunk>,
    /// The charged columns of closed row groups. A query is not charged more because it has the memory for only a few at once.
    charged: BTreeMap<Group, BTreeSet<usize>>,
    unreadable: BTreeSet<Group>,
    cost: ScanStats,
}

impl Joiner<'_> {
    /// Passes each of `traces` to `visit` exactly once and complete, in batches that fit in memory. Unreadable data is
    /// reported and left out.
    ///
    /// Errors: errors of `visit`, and budget errors.
    pub(crate) fn run(
        &self,
        traces: &[TraceId],
        mut visit: impl FnMut(&dyn Chunk) -> query::Result<()>,
    ) -> query::Result<ScanStats> {
        let mut traces = traces.to_vec();
        traces.sort_unstable();
        let mut groups = Groups::default();
        let mut located = self.locate(&traces, &mut groups)?;
        located.retain(self.may_match());
        let held_bytes = located
            .iter()
            .map(|trace| size_of::<Located>() + size_of_val(&*trace.pieces));
        let _held = self.fetch_context.budget.reserve(held_bytes.sum())?;
        located.sort_by(|one, other| one.groups().cmp(other.groups()));
        let mut rest = located.as_mut_slice();
        while !rest.is_empty() {
            let count = self.batch_length(rest);
            let (batch, later) = rest.split_at_mut(count);
            batch.sort_unstable_by_key(|trace| trace.id);
            self.join_batch(batch, &mut groups, &mut visit)?;
            rest = later;
        }
        groups.open_only(&BTreeSet::new(), self);
        Ok(groups.cost)
    }

    fn may_match(&self) -> impl Fn(&Located) -> bool {
        let test = self.demands.test();
        move |trace| test(&trace.bounds)
    }

    fn open(&self, (block, number): Group) -> RowGroupChunk {
        RowGroupChunk::new(Arc::clone(&self.blocks[block]), number, self.fetch_context.clone())
    }

    /// Finds the pieces of the ascending `traces`, and their bounds. It compares trace ids, because the false positives of many Bloom
    /// filters would bring unrelated row groups into every batch.
    fn locate(&self, traces: &[TraceId], groups: &mut Groups) -> query::Result<Vec<Located>> {
        let budget = &self.fetch_context.budget;
        let mut located = Vec::from_iter(traces.iter().map(|id| Located {
            id: *id,
            pieces: Vec::new(),
            bounds: Bounds::default(),
            live_extent: Extent::default(),
        }));
        let mut candidates = BTreeSet::new();
        for (at, block) in self.blocks.iter().enumerate() {
            let numbers = traces.iter().flat_map(|trace| block.groups_of_trace(trace));
            candidates.extend(numbers.map(|number| (at, number)));
        }
        read_together(
            candidates.into_iter().map(|group| (group, self.open(group))),
            |_, chunk| self.demands.pieces_in_row_group(chunk, traces, budget),
            |group, mut chunk: RowGroupChunk, pieces| {
                chunk.count_reads(&mut groups.cost);
                groups.charged.insert(group, chunk.take_charged());
                for (run, bounds) in groups.cost.if_readable(pieces)?.unwrap_or_default() {
                    let trace = &mut located[run.trace as usize];
                    if self.blocks[group.0].is_spooled() || self.snapshot.shows_in_blocks(&trace.id) {
                        trace.pieces.push((group, run.rows));
                        trace.bounds.add(bounds);
                    }
                }
                Ok(())
            },
        )?;
        located
            .iter_mut()
            .for_each(|trace| trace.pieces.sort_unstable_by_key(|(group, _)| *group));
        // A borrowed table must not wait for a CPU slot.
        let budget = budget.without_pause();
        for live in self.snapshot.chunks() {
            for (run, bounds) in live.read(|table| self.demands.pieces_in_table(table, traces, &budget))? {
                let trace = &mut located[run.trace as usize];
                trace.bounds.add(bounds);
                trace.live_extent.add(bounds.extent);
            }
        }
        Ok(located)
    }

    /// How many of the leading traces have row groups that fit into memory together.
    fn batch_length(&self, traces: &[Located]) -> usize {
        let memory = self.fetch_context.budget.limits().memory_max / (2 * (self.at_once)().max(1) as u64);
        let cost = |(block, group): Group| {
            let fence = self.blocks[block].index().fences().get(group);
            GROUP_BYTES + fence.map_or(0, |fence| fence.length.max(u64::from(fence.rows) * ROW_BYTES))
        };
        let mut groups = BTreeSet::new();
        let mut taken = 0;
        for (count, trace) in traces.iter().enumerate() {
            let added: u64 = trace.groups().filter(|group| groups.insert(*group)).map(cost).sum();
            if count > 0 && added > 0 && taken + added > memory {
                return count;
            }
            taken += added;
        }
        traces.len()
    }

    /// Joins traces that ascend by id.
    fn join_batch(
        &self,
        batch: &mut [Located],
        groups: &mut Groups,
        visit: &mut impl FnMut(&dyn Chunk) -> query::Result<()>,
    ) -> query::Result<()> {
        let budget = &self.fetch_context.budget;
        // Earlier batches may have raised the demands.
        let may_match = self.may_match();
        let mut batch = Vec::from_iter(batch.iter_mut().filter(|trace| may_match(trace)));
        groups.open_only(&batch.iter().flat_map(|trace| trace.groups()).collect(), self);
        if self.demands.depend_on_duration() {
            groups.measure(&mut batch)?;
            batch.retain(|trace| may_match(trace));
        }
        let traces = Vec::from_iter(batch.iter().map(|trace| trace.id));
        let mut found = stored_runs(&batch);
        let live = live_traces(self.snapshot, &traces, u64::MAX);
        groups.cost.note_unavailable(live.missing);
        found.insert(None, runs_in_table(live.spans.traces(), live.spans.trace(), &traces));
        let _held = budget.reserve(live.spans.heap_bytes())?;
        let mut rows = vec![0; traces.len()];
        for run in found.values().flatten() {
            rows[run.trace as usize] += run.rows.len();
        }
        let mut parts = parts(rows).into_iter();
        parts.try_for_each(|part| groups.visit_part(part, &traces, &found, &live.spans, budget, visit))
    }
}

/// The pieces in row groups of traces that ascend by id, as the rows of a row group do.
fn stored_runs(batch: &[&mut Located]) -> Found {
    let mut found = Found::new();
    for (trace, located) in (0..).zip(batch) {
        for (group, rows) in &located.pieces {
            let rows = rows.clone();
            found.entry(Some(*group)).or_default().push(Run { trace, rows });
        }
    }
    found
}

impl Groups {
    /// Opens the `wanted` row groups and closes all others.
    fn open_only(&mut self, wanted: &BTreeSet<Group>, joiner: &Joiner<'_>) {
        self.open.retain(|group, chunk| {
            let stays = wanted.contains(group) && !self.unreadable.contains(group);
            if !stays {
                chunk.count_reads(&mut self.cost);
                self.charged.insert(*group, chunk.take_charged());
            }
            stays
        });
        for group in wanted.difference(&self.unreadable) {
            let open = || {
                joiner
                    .open(*group)
                    .continuing(self.charged.remove(group).unwrap_or_default())
            };
            self.open.entry(*group).or_insert_with(open);
        }
    }

    /// Narrows the extents of traces to the times of their spans, which have half the bytes of their ids. If those are unreadable,
    /// the extents stay, and the join reports it.
    fn measure(&self, batch: &mut [&mut Located]) -> query::Result<()> {
        let found = stored_runs(batch);
        let open = || {
            found
                .iter()
                .filter_map(|(group, runs)| Some((runs, self.open.get(group.as_ref()?)?)))
        };
        prefetch_all(open().map(|(runs, chunk)| (chunk, rows_of(runs))), &expected_times())?;
        let mut extents = Vec::from_iter(batch.iter().map(|trace| trace.live_extent));
        let reading = read_together(
            open(),
            |runs, chunk| exact_extents(chunk, runs),
            |runs, _, of_runs| {
                for (run, extent) in runs.iter().zip(of_runs?) {
                    extents[run.trace as usize].add(extent);
                }
                Ok(())
            },
        );
        match reading {
            Ok(()) => batch
                .iter_mut()
                .zip(extents)
                .for_each(|(trace, extent)| trace.bounds.extent = extent),
            Err(error) if is_unreadable(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Passes some of `traces` to `visit` as one chunk. If a row group proves unreadable, retries without it.
    fn visit_part(
        &mut self,
        part: Range<u32>,
        traces: &[TraceId],
        found: &Found,
        live: &SpanTable,
        budget: &Budget,
        visit: &mut impl FnMut(&dyn Chunk) -> query::Result<()>,
    ) -> query::Result<()> {
        let expansion = Expansion::new(budget);
        loop {
            let (mut places, mut sources) = (Vec::new(), Vec::new());
            for (group, runs) in found {
                let from = runs.iter().filter(|run| part.contains(&run.trace));
                let runs: Vec<Run> = from.cloned().collect();
                let input = match group {
                    _ if runs.is_empty() => continue,
                    Some(group) if self.unreadable.contains(group) => continue,
                    Some(group) => InputChunk::Group(&self.open[group]),
                    None => InputChunk::Table(TableChunk::new(live).expanding_into(&expansion)),
                };
                places.push(*group);
                sources.push(Source { input, runs });
            }
            if sources.is_empty() {
                return Ok(());
            }
            let ids = number_traces(&mut sources, traces);
            let chunk = JoinedChunk::new(sources, ids, budget);
            let stats = chunk
                .traces_with_copies()
                .and_then(|with_copies| with_folded(&chunk, &with_copies, budget, &mut *visit));
            let unreadable = chunk.unreadable().and_then(|source| places[source]);
            match (stats, unreadable) {
                (Err(error), Some(group)) if is_unreadable(&error) => {
                    self.cost.note_unavailable([chain(&error)]);
                    self.unreadable.insert(group);
                }
                (stats, _) => return stats,
            }
        }
    }
}

/// The traces of which `sources` hold parts. Renumbers the runs to index into the result.
fn number_traces(sources: &mut [Source<'_>], traces: &[TraceId]) -> Vec<TraceId> {
    let referenced: BTreeSet<u32> = sources
        .iter()
        .flat_map(|source| &source.runs)
        .map(|run| run.trace)
        .collect();
    let numbers: HashMap<u32, u32> = referenced.iter().copied().zip(0..).collect();
    for run in sources.iter_mut().flat_map(|source| &mut source.runs) {
        run.trace = numbers.get(&run.trace).copied().unwrap_or_default();
    }
    referenced.iter().map(|trace| traces[*trace as usize]).collect()
}

/// The rows of the sorted `traces` in a row group.
fn runs_in(chunk: &RowGroupChunk, traces: &[TraceId]) -> query::Result<Vec<Run>> {
    let TraceRows { ordinals, ids, .. } = chunk.traces()?;
    let mut runs = Vec::new();
    // A merge join that skips ahead on both sides, since either may be far longer than the other.
    let (mut trace, mut from) = (0, 0);
    while let (Some(wanted), Some(known)) = (traces.get(trace), ids.get(from)) {
        if wanted != known {
            trace += count_below(&traces[trace..], known);
            from += count_below(&ids[from..], wanted);
            continue;
        }
        let ordinal = from as u32;
        let start = ordinals.partition_point(|known| *known < ordinal);
        let end = start + ordinals[start..].partition_point(|known| *known == ordinal);
        runs.push(Run {
            trace: trace as u32,
            rows: start as u32..end as u32,
        });
        trace += 1;
    }
    Ok(runs)
}

/// The number of the ascending `ids` below `bound`. Uses exponential search, which is fast when that number is small.
fn count_below(ids: &[TraceId], bound: &TraceId) -> usize {
    let (bound, mut end) = (bound.to_u128(), 1);
    while end < ids.len() && ids[end - 1].to_u128() < bound {
        end *= 2;
    }
    end / 2 + ids[end / 2..end.min(ids.len())].partition_point(|id| id.to_u128() < bound)
}

/// The runs of `traces` among live spans, which are in arrival order.
fn runs_in_table(ids: &[TraceId], ordinals: &[u32], traces: &[TraceId]) -> Vec<Run> {
    let position = |id: &TraceId| traces.binary_search(id).ok().map(|at| at as u32);
    let places: Vec<Option<u32>> = ids.iter().map(position).collect();
    let mut runs: Vec<Run> = Vec::new();
    for (row, trace) in (0u32..).zip(ordinals) {
        let Some(trace) = places[*trace as usize] else { continue };
        match runs.last_mut() {
            Some(last) if last.trace == trace && last.rows.end == row => last.rows.end += 1,
            _ => runs.push(Run {
                trace,
                rows: row..row + 1,
            }),
        }
    }
    runs
}

/// Splits traces with these numbers of rows into ranges of at most [`ROWS_MAX`] rows.
fn parts(rows: Vec<usize>) -> Vec<Range<u32>> {
    let mut parts: Vec<Range<u32>> = Vec::new();
    let mut taken = 0;
    for (trace, rows) in (0..).zip(rows) {
        match parts.last_mut() {
            Some(last) if taken + rows <= ROWS_MAX => last.end = trace + 1,
            _ => {
                parts.push(trace..trace + 1);
                taken = 0;
            }
        }
        taken += rows;
    }
    parts
}
