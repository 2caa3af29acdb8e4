//! Finds the overlaps of a window: between blocks, and between live spans and blocks.
//!
//! Blocks have an order, and each one is corrected against those before it. Seams come early and flushed blocks last, so that a
//! new flush or a new seam changes few corrections of large blocks. Long traces are left out of those overlaps, and have their
//! own ([`super::long_traces`]).
//!
//! Invariant: an overlap does not depend on the window, so that all queries share its correction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::BlockRecord;
use model::times::JOINED_WITHIN_NANOS;
use model::{BlockId, TraceId};
use query::source::TimeRange;
use shard::live::head::Tail;
use shard::read::blocks::Probes;
use shard::read::cache::{CatalogContents, Key, Kind};

use super::Corrector;
use super::counting::{self, Failure};
use super::measures::Measure;
use super::overlap::{LivePart, Overlap, Side};
use super::seams::{self, SeamSpans};
use crate::caches::shared_traces::{FilteredBlock, of_pair, sharing_pairs};
use crate::plan::long_traces::holders_of;
use crate::plan::opening::{few_listed, read_filters};
use crate::plan::tail_parts::{TailPart, live_times, shared_by_parts, shared_with_blocks, tail_parts};
use crate::snapshot::Snapshot;

/// How the uncorrected answer has counted the live tables and spooled blocks of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TailCounting {
    Together,
    EachAlone,
}

/// The traces that a block shares with some earlier blocks.
#[derive(Debug)]
struct Sharing {
    /// Ascending, and with false positives.
    traces: Arc<[TraceId]>,
    /// The earlier blocks that may hold any of them.
    holders: Vec<BlockId>,
    /// See [`Overlap::seam_spans`].
    seam_spans: Option<Arc<[SeamSpans]>>,
}

/// The earlier blocks, and then the block itself.
#[derive(Debug, PartialEq, Eq, Hash)]
struct SharingKey(Vec<BlockId>);

impl SharingKey {
    fn of(overlap: &Overlap) -> Self {
        Self(overlap.blocks().map(|record| record.id).collect())
    }
}

impl Key for SharingKey {
    type Value = Arc<Sharing>;
    const KIND: Kind = Kind::SharedTraces;

    fn heap_bytes(&self, sharing: &Self::Value) -> usize {
        let of_seams = sharing.seam_spans.as_deref().map_or(0, size_of_val);
        size_of::<Sharing>() + size_of_val(&*sharing.traces) + of_seams + 2 * size_of_val(self.0.as_slice())
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        self.0.iter().all(|id| stored.has_block(*id))
    }
}

fn is_flushed(record: &BlockRecord) -> bool {
    record.level == 0
}

fn is_inside(record: &BlockRecord, window: TimeRange) -> bool {
    record.overlaps(window.start_unix_nanos, window.end_unix_nanos)
}

/// The overlaps of all flushed blocks that wait for their merge.
pub(super) fn of_flushed_blocks(snapshot: &Snapshot) -> Vec<Overlap> {
    with_earlier_blocks(snapshot, is_flushed, &BTreeSet::new())
}

/// The overlap of each block that `is_wanted` accepts. The blocks `joined` come before all others, and need no correction.
fn with_earlier_blocks(
    snapshot: &Snapshot,
    is_wanted: impl Fn(&BlockRecord) -> bool,
    joined: &BTreeSet<BlockId>,
) -> Vec<Overlap> {
    let mut reach = TimeRange {
        start_unix_nanos: u64::MAX,
        end_unix_nanos: 0,
    };
    for record in snapshot.blocks().filter(|record| is_wanted(record)) {
        reach.start_unix_nanos = reach.start_unix_nanos.min(record.min_unix_nanos);
        reach.end_unix_nanos = reach.end_unix_nanos.max(record.max_unix_nanos);
    }
    if reach.start_unix_nanos > reach.end_unix_nanos {
        return Vec::new();
    }
    let near = snapshot.blocks_in(reach.widened(JOINED_WITHIN_NANOS));
    let near = Vec::from_iter(near.filter(|record| record.spans > 0));
    let rank = |record: &BlockRecord| {
        (
            !joined.contains(&record.id),
            !record.is_seam(),
            is_flushed(record),
            record.id,
        )
    };
    let mut by_block = BTreeMap::new();
    for mut pair in sharing_pairs(near, JOINED_WITHIN_NANOS) {
        pair.sort_by_key(|record| rank(record));
        let [earlier, own] = pair;
        if is_wanted(own) && !joined.contains(&own.id) {
            let (_, all_earlier) = by_block.entry(own.id).or_insert_with(|| (own, Vec::new()));
            all_earlier.push(Arc::clone(earlier));
        }
    }
    let mut overlaps = Vec::new();
    for (own, mut earlier) in by_block.into_values() {
        earlier.sort_by_key(|record| record.id);
        overlaps.push(Overlap {
            sides: vec![Side::of_blocks(earlier), Side::of_blocks(vec![Arc::clone(own)])],
            traces: None,
            seam_spans: None,
            is_unmerged: is_flushed(own),
            own: Some(Arc::clone(own)),
        });
    }
    overlaps
}

impl Corrector<'_> {
    /// The overlaps between blocks that can change the window. A scan has already joined the traces of the blocks `joined`.
    pub(crate) fn overlaps_of_blocks(&self, joined: &BTreeSet<BlockId>) -> Vec<Overlap> {
        let near = self.window.widened(JOINED_WITHIN_NANOS);
        let mut overlaps = with_earlier_blocks(self.snapshot, |record| is_inside(record, near), joined);
        overlaps.retain(|overlap| overlap.blocks().any(|record| is_inside(record, self.window)));
        overlaps.extend(self.overlaps_of_long_traces(joined));
        overlaps
    }

    /// The overlap of the snapshot's live spans with all blocks, if it can change the window and `M` may be able to afford it.
    pub(crate) async fn overlap_of_tails<M: Measure>(&mut self, counting: TailCounting) -> Option<Overlap> {
        let snapshot = self.snapshot;
        let window = self.window;
        let live = live_times(snapshot);
        let &(live_start, _) = live.intervals().first()?;
        let is_live_inside = live.overlaps(window.start_unix_nanos, window.end_unix_nanos);
        let mut near = Vec::new();
        for record in snapshot.blocks() {
            if record.spans > 0 && snapshot.overlaps_ranges(record) && record.is_joined_with(&live) {
                near.push(Arc::clone(record));
            }
        }
        let long = self.live_long_traces();
        let mut holders = holders_of(&long, snapshot);
        if !is_live_inside && !near.iter().chain(&holders).any(|record| is_inside(record, window)) {
            return None;
        }
        if self.flushed_cost > M::cost_max(self.limits()) {
            self.skip_spans_from(live_start);
            return None;
        }
        let mut missing = Vec::new();
        let near = read_filters(snapshot, &self.context.blocks, near, Probes::Any, &mut missing).await;
        if !missing.is_empty() {
            self.mark_from(live_start);
            return None;
        }
        let by_block = shared_with_blocks(snapshot, &near, &self.context.caches);
        let sharing = near.into_iter().filter(|block| by_block.contains_key(&block.record.id));
        holders.extend(sharing.map(|block| block.record));
        holders.sort_by_key(|record| record.id);
        holders.dedup_by_key(|record| record.id);
        if !is_live_inside && !holders.iter().any(|record| is_inside(record, window)) {
            return None;
        }
        let mut traces = Vec::from_iter(by_block.values().flatten().chain(long.ids()).copied());
        if counting == TailCounting::EachAlone {
            traces.extend(shared_by_parts(snapshot));
        }
        traces.retain(|trace| !self.is_hidden(trace));
        traces.sort_unstable();
        traces.dedup();
        Some(of_tails(snapshot, holders, traces, counting))
    }

    pub(super) fn is_hidden(&self, trace: &TraceId) -> bool {
        self.snapshot.hidden.binary_search(trace).is_ok()
    }

    /// The overlap with its traces, if an earlier query has found them.
    pub(super) fn with_cached_traces(&self, overlap: Overlap) -> Overlap {
        if overlap.traces.is_some() {
            return overlap;
        }
        match self.context.caches.get(&SharingKey::of(&overlap)) {
            Some(sharing) => self.narrowed(overlap, &sharing),
            None => overlap,
        }
    }

    /// The overlap with its traces.
    pub(super) async fn with_traces(&self, overlap: Overlap) -> Result<Overlap, Failure> {
        if overlap.traces.is_some() {
            return Ok(overlap);
        }
        let finding = Box::pin(self.find_sharing(&overlap));
        let sharing = self
            .context
            .caches
            .get_or_load(SharingKey::of(&overlap), finding)
            .await?;
        Ok(self.narrowed(overlap, &sharing))
    }

    fn narrowed(&self, mut overlap: Overlap, sharing: &Sharing) -> Overlap {
        overlap.sides[0]
            .blocks
            .retain(|record| sharing.holders.contains(&record.id));
        let is_left_out = |trace: &TraceId| self.is_hidden(trace) || self.long.contains(trace);
        overlap.seam_spans.clone_from(&sharing.seam_spans);
        let traces = sharing.traces.iter().copied().filter(|trace| !is_left_out(trace));
        overlap.with_only(traces.collect())
    }

    async fn find_sharing(&self, overlap: &Overlap) -> Result<Arc<Sharing>, Failure> {
        let records = Vec::from_iter(overlap.blocks().cloned());
        let few = few_listed(records.iter());
        let probes = few.as_deref().map_or(Probes::Any, Probes::Only);
        let mut missing = Vec::new();
        let mut earlier = read_filters(self.snapshot, &self.context.blocks, records, probes, &mut missing).await;
        Failure::unless_empty(missing)?;
        let own = earlier.pop().expect("the last block of an overlap is its own");
        let mut traces = Vec::new();
        for other in &earlier {
            match of_pair(&self.context.caches, &own, other) {
                Some(listed) => traces.extend_from_slice(&listed),
                None => traces.extend(self.shared_without_lists(&own, other).await?),
            }
        }
        traces.sort_unstable();
        traces.dedup();
        earlier.retain(|block| traces.iter().any(|trace| block.may_hold(trace)));
        let holders = Vec::from_iter(earlier.into_iter().map(|block| block.record));
        let seams = Vec::from_iter(holders.iter().filter(|record| record.is_seam()).cloned());
        let traces = Arc::<[TraceId]>::from(traces);
        let seam_spans = seams::spans_of(&seams, &traces, self.snapshot, self.context).await?;
        Ok(Arc::new(Sharing {
            traces,
            holders: holders.iter().map(|record| record.id).collect(),
            seam_spans,
        }))
    }

    /// The traces of the smaller block that the filter of the larger one accepts.
    async fn shared_without_lists(&self, one: &FilteredBlock, other: &FilteredBlock) -> Result<Vec<TraceId>, Failure> {
        let mut pair = [one, other];
        pair.sort_by_key(|block| block.record.traces);
        let [smaller, larger] = pair;
        counting::trace_ids(
            &smaller.record,
            |trace| larger.may_hold(trace),
            self.snapshot,
            self.context,
        )
        .await
    }
}

/// The overlap of these blocks with the parts of the tails that hold any of the ascending `traces`.
fn of_tails(
    snapshot: &Snapshot,
    holders: Vec<Arc<BlockRecord>>,
    traces: Vec<TraceId>,
    counting: TailCounting,
) -> Overlap {
    let mut parts = Vec::new();
    for (key, part) in tail_parts(snapshot).take_while(|_| !traces.is_empty()) {
        let rows = rows_of(&part, snapshot, &traces);
        let shard = snapshot.tails.iter().find(|(shard, _)| shard.group() == key.group);
        if let Some((shard, _)) = shard.filter(|_| rows > 0) {
            let mut tail = Tail::default();
            match part {
                TailPart::Live(table) => tail.chunks.push(table.clone()),
                TailPart::Spooled(block, _) => tail.spooled.push(Arc::clone(block)),
            }
            parts.push(LivePart {
                key,
                shard: Arc::clone(shard),
                tail,
                rows,
                start_unix_nanos: part.times().intervals().first().map_or(0, |(start, _)| *start),
            });
        }
    }
    let side_of = |parts| Side {
        blocks: Vec::new(),
        parts,
    };
    let mut sides = vec![Side::of_blocks(holders)];
    match counting {
        TailCounting::Together => sides.push(side_of(parts)),
        TailCounting::EachAlone => sides.extend(parts.into_iter().map(|part| side_of(vec![part]))),
    }
    Overlap {
        sides,
        traces: Some(traces.into()),
        seam_spans: None,
        is_unmerged: true,
        own: None,
    }
}

/// The part's rows of these traces. A spooled block never changes, so one row for each of its traces serves as well.
fn rows_of(part: &TailPart<'_>, snapshot: &Snapshot, traces: &[TraceId]) -> u64 {
    let TailPart::Live(live) = part else {
        return part.held_of(&snapshot.tenant, traces.iter().copied()).len() as u64;
    };
    live.read(|table| {
        let mut is_wanted = vec![false; table.traces().len()];
        for ordinal in traces.iter().filter_map(|trace| table.find_trace(trace)) {
            is_wanted[ordinal as usize] = true;
        }
        table
            .trace()
            .iter()
            .filter(|ordinal| is_wanted[**ordinal as usize])
            .count() as u64
    })
}
