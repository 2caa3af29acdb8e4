//! Orders the long traces of a row group by the starts of the whole traces, so that a search for the newest can leave out the rest.
//!
//! A piece only shows that its trace started no later. The list of long traces names an earlier time, but retention, thinning or a
//! repair may have deleted that part. So the start is read from the block that holds the part, and that block is the *witness*.
//!
//! Invariant: while its witnesses are in the catalog, no trace of a ranking starts later than the ranking says. New blocks can only
//! make a trace start earlier.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Weak};

use catalog::BlockRecord;
use hashbrown::HashMap;
use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::rowset::RowSet;
use query::source::Chunk as _;
use shard::indexes::long_traces::LongTraces;
use shard::read::blocks::{OpenBlock, Probes};
use shard::read::cache::{CatalogContents, Key, Kind};

use crate::chunk::row_group::{FetchContext, RowGroupChunk, read_together};
use crate::context::QueryContext;
use crate::error::is_unreadable;
use crate::plan::job::Job;
use crate::plan::opening::open_leading;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// A row group of a block in the catalog.
#[derive(Debug, Clone)]
pub(super) struct StoredGroup {
    pub(super) block: Arc<OpenBlock>,
    pub(super) key: RankingKey,
}

impl StoredGroup {
    /// `None` unless the job is such a row group, in the window.
    pub(super) fn of(job: &Job) -> Option<Self> {
        let Job::RowGroup { block, group, .. } = job else {
            return None;
        };
        let id = job.home().filter(|_| job.outside().is_none())?;
        Some(Self {
            block: Arc::clone(block),
            key: RankingKey { id, group: *group },
        })
    }

    pub(super) fn open(&self, fetch_context: &FetchContext) -> RowGroupChunk {
        RowGroupChunk::new(Arc::clone(&self.block), self.key.group, fetch_context.clone())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct RankingKey {
    id: BlockId,
    group: usize,
}

impl Key for RankingKey {
    type Value = Arc<Ranking>;
    const KIND: Kind = Kind::SharedTraces;

    fn heap_bytes(&self, ranking: &Self::Value) -> usize {
        size_of_val(&*ranking.traces) + ranking.trace_count / 8 + size_of_val(&*ranking.witnesses)
    }

    fn is_current(&self, ranking: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.id) && ranking.witnesses.iter().all(|block| stored.has_block(*block))
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct RankedTrace {
    pub(super) id: TraceId,
    /// The whole trace starts no later.
    pub(super) start_unix_nanos: u64,
    ordinal: u32,
}

/// The long traces of a row group.
#[derive(Debug)]
pub(super) struct Ranking {
    /// Newest first.
    pub(super) traces: Vec<RankedTrace>,
    /// The ordinals of `traces`.
    ranked: RowSet,
    /// Of the row group, with those that are not long.
    trace_count: usize,
    witnesses: Vec<BlockId>,
    /// A set that is known to have all of `traces`. Queries share large sets, so most need not look each trace up.
    subset_of: Mutex<Weak<LongTraces>>,
}

impl Ranking {
    fn new(traces: Vec<RankedTrace>, trace_count: usize, long: &Arc<LongTraces>) -> Self {
        Self {
            ranked: ordinals_of(&traces, trace_count),
            traces,
            trace_count,
            witnesses: Vec::new(),
            subset_of: Mutex::new(Arc::downgrade(long)),
        }
    }

    /// The ranking of those traces that are in `long`. `None` if a witness is gone.
    pub(super) fn valid_for(self: Arc<Self>, snapshot: &Snapshot, long: &Arc<LongTraces>) -> Option<Arc<Self>> {
        if self.witnesses.iter().any(|block| snapshot.view.block(*block).is_none()) {
            return None;
        }
        if std::ptr::eq(self.subset_of.lock().as_ptr(), Arc::as_ptr(long)) {
            return Some(self);
        }
        let traces = Vec::from_iter(self.traces.iter().copied().filter(|trace| long.contains(&trace.id)));
        if traces.len() == self.traces.len() {
            *self.subset_of.lock() = Arc::downgrade(long);
            return Some(self);
        }
        Some(Arc::new(Self::new(traces, self.trace_count, long)))
    }

    /// The number of leading traces that may start at this time or later.
    pub(super) fn count_from(&self, unix_nanos: u64) -> usize {
        self.traces
            .partition_point(|trace| trace.start_unix_nanos >= unix_nanos)
    }

    /// The ordinals of the traces with these ranks.
    pub(super) fn ordinals(&self, ranks: Range<usize>) -> RowSet {
        ordinals_of(&self.traces[ranks], self.trace_count)
    }

    /// The ordinals of all traces of the row group, except those from this rank on.
    pub(super) fn ordinals_before(&self, rank: usize) -> RowSet {
        let mut later = self.ranked.clone();
        later.remove_all(&self.ordinals(0..rank));
        let mut ordinals = RowSet::full(self.trace_count);
        ordinals.remove_all(&later);
        ordinals
    }
}

fn ordinals_of(traces: &[RankedTrace], trace_count: usize) -> RowSet {
    let mut is_chosen = vec![false; trace_count];
    for trace in traces {
        is_chosen[trace.ordinal as usize] = true;
    }
    RowSet::from_values(&is_chosen, |is_chosen| is_chosen)
}

/// The first part of a trace, which lies outside the row groups that are ranked.
struct FirstPart {
    /// The part's start according to the list.
    listed_unix_nanos: u64,
    /// The earliest start that was read, and its block.
    witnessed: Option<(u64, BlockId)>,
}

/// Ranks row groups together, so that it reads each row group of the witnesses once. An unreadable row group gets no ranking, and
/// an unreadable witness leaves the starts of the pieces: the joins report both.
pub(super) struct Ranker<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) context: &'a QueryContext,
    pub(super) fetch_context: &'a FetchContext,
    pub(super) long: &'a Arc<LongTraces>,
    pub(super) cost: ScanStats,
}

impl Ranker<'_> {
    /// Caches the rankings, and returns them in any order.
    ///
    /// Errors: budget errors.
    pub(super) fn rank(&mut self, groups: &[StoredGroup]) -> query::Result<Vec<(RankingKey, Arc<Ranking>)>> {
        let held = self.fetch_context.budget.reserve(0)?;
        let mut first_parts = HashMap::new();
        let mut rankings = Vec::new();
        let chunks = groups.iter().map(|group| (group.key, group.open(self.fetch_context)));
        read_together(
            chunks,
            |_, chunk| starts_in(chunk),
            |key, chunk: RowGroupChunk, starts| {
                chunk.count_reads(&mut self.cost);
                let Some((starts, record)) = if_readable(starts)?.zip(self.snapshot.view.block(key.id)) else {
                    return Ok(());
                };
                let ranking = pieces_of(starts, record, self.long, &mut first_parts);
                held.grow(ranking.traces.len() * (size_of::<RankedTrace>() + 3 * size_of::<(TraceId, FirstPart)>()))?;
                rankings.push((key, ranking));
                Ok(())
            },
        )?;
        let is_complete = self.witness(&mut first_parts)?;
        let finish = |(key, mut ranking): (RankingKey, Ranking)| {
            let mut witnesses = BTreeSet::new();
            for trace in &mut ranking.traces {
                let witnessed = first_parts.get(&trace.id).and_then(|part| part.witnessed);
                if let Some((start, block)) = witnessed.filter(|(start, _)| *start < trace.start_unix_nanos) {
                    trace.start_unix_nanos = start;
                    witnesses.insert(block);
                }
            }
            ranking.witnesses.extend(witnesses);
            ranking
                .traces
                .sort_unstable_by_key(|trace| Reverse(trace.start_unix_nanos));
            let ranking = Arc::new(ranking);
            if is_complete {
                self.context.caches.insert(key, Arc::clone(&ranking));
            }
            (key, ranking)
        };
        Ok(rankings.into_iter().map(finish).collect())
    }

    /// Reads the starts of the first parts from the blocks of their listed times. Returns whether all of those were readable.
    fn witness(&mut self, parts: &mut HashMap<TraceId, FirstPart>) -> query::Result<bool> {
        let mut by_time = Vec::from_iter(parts.iter().map(|(trace, part)| (part.listed_unix_nanos, *trace)));
        by_time.sort_unstable_by_key(|(time, _)| *time);
        let listed_in = |record: &BlockRecord| {
            let from = by_time.partition_point(|(time, _)| *time < record.min_unix_nanos);
            let until = by_time.partition_point(|(time, _)| *time <= record.max_unix_nanos);
            let times = record.times();
            let inside = by_time[from..until.max(from)].iter();
            inside.filter(move |(time, _)| times.overlaps(*time, *time))
        };
        let holders = self.snapshot.blocks().filter(|record| record.spans > 0);
        let holders = Vec::from_iter(holders.filter(|record| listed_in(record).next().is_some()).cloned());
        let mut rest = holders.as_slice();
        let mut missing = Vec::new();
        let mut is_readable = true;
        while !rest.is_empty() {
            let opening = open_leading(self.snapshot, self.context, rest, Probes::Any.into(), &mut missing);
            let open = self.fetch_context.wait(opening)?;
            rest = &rest[open.taken..];
            let chunks = open.blocks.iter().flat_map(|(record, block)| {
                let groups = listed_in(record).flat_map(|(_, trace)| block.groups_of_trace(trace));
                let open = |group| RowGroupChunk::new(Arc::clone(block), group, self.fetch_context.clone());
                Vec::from_iter(
                    BTreeSet::from_iter(groups)
                        .into_iter()
                        .map(|group| (record, open(group))),
                )
            });
            read_together(
                chunks,
                |_, chunk| starts_in(chunk),
                |record, chunk: RowGroupChunk, starts| {
                    chunk.count_reads(&mut self.cost);
                    match if_readable(starts)? {
                        Some(starts) => add_witness(parts, record, &starts),
                        None => is_readable = false,
                    }
                    Ok(())
                },
            )?;
        }
        Ok(is_readable && missing.is_empty())
    }
}

fn if_readable<T>(outcome: query::Result<T>) -> query::Result<Option<T>> {
    match outcome {
        Err(error) if is_unreadable(&error) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// By ordinal: each trace of a row group with its start there.
fn starts_in(chunk: &RowGroupChunk) -> query::Result<Vec<(TraceId, u64)>> {
    let ids = chunk.traces()?.ids;
    let starts = chunk.trace_starts()?.unwrap_or_default();
    Ok(ids.iter().copied().zip(starts.iter().copied()).collect())
}

/// The long traces of a row group with the starts of their pieces, unsorted. Adds those that were listed with an earlier start to
/// `first_parts`.
///
/// A piece that the list does not know yet is left out, because a scan does not always count it as split.
fn pieces_of(
    starts: Vec<(TraceId, u64)>,
    record: &BlockRecord,
    long: &Arc<LongTraces>,
    first_parts: &mut HashMap<TraceId, FirstPart>,
) -> Ranking {
    let trace_count = starts.len();
    let of_block = record.times();
    let mut traces = Vec::new();
    for (ordinal, (id, start_unix_nanos)) in (0..).zip(starts) {
        let Some(times) = long.times_of(&id).filter(|times| times.is_near(&of_block, 0)) else {
            continue;
        };
        if let Some(&(listed_unix_nanos, _)) = times.intervals().first()
            && listed_unix_nanos < start_unix_nanos
        {
            let part = FirstPart {
                listed_unix_nanos,
                witnessed: None,
            };
            first_parts.insert(id, part);
        }
        traces.push(RankedTrace {
            id,
            start_unix_nanos,
            ordinal,
        });
    }
    traces.shrink_to_fit();
    Ranking::new(traces, trace_count, long)
}

/// Only a block of the listed time counts, because a join may not look in any other.
fn add_witness(parts: &mut HashMap<TraceId, FirstPart>, record: &BlockRecord, starts: &[(TraceId, u64)]) {
    let times = record.times();
    // A span without a start is placed at its end.
    for (trace, start) in starts.iter().filter(|(_, start)| *start > 0) {
        if let Some(part) = parts.get_mut(trace)
            && times.overlaps(part.listed_unix_nanos, part.listed_unix_nanos)
            && part.witnessed.is_none_or(|(known, _)| *start < known)
        {
            part.witnessed = Some((*start, record.id));
        }
    }
}
