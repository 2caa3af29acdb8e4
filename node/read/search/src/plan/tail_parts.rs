//! The parts of the live tails of a snapshot, and the traces that they share with each other and with blocks.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use model::{BlockId, TenantId, TimeCoverage, TraceId};
use shard::live::head::LiveTable;
use shard::live::spool::SpooledBlock;

use crate::caches::Caches;
use crate::caches::shared_traces::{FilteredBlock, PartKey, check_part};
use crate::snapshot::Snapshot;

/// A live table, or a section of a spooled block.
pub(crate) enum TailPart<'a> {
    Live(&'a LiveTable),
    Spooled(&'a Arc<SpooledBlock>, usize),
}

impl TailPart<'_> {
    /// The times that the part's spans cover.
    pub(crate) fn times(&self) -> TimeCoverage {
        match self {
            Self::Live(chunk) => chunk.times().clone(),
            Self::Spooled(block, section) => {
                let traces = block.section_traces(*section);
                traces.map_or_else(TimeCoverage::default, |traces| traces.times.clone())
            }
        }
    }

    /// Those of `traces` that the part holds.
    pub(crate) fn held_of(&self, tenant: &TenantId, traces: impl Iterator<Item = TraceId>) -> Vec<TraceId> {
        match self {
            Self::Live(live) => live.read(|table| traces.filter(|id| table.find_trace(id).is_some()).collect()),
            Self::Spooled(block, _) => traces.filter(|id| block.holds_trace(tenant, id)).collect(),
        }
    }

    /// The part's trace ids, in a stable order. Defers appends to a live table during the call.
    fn with_traces(&self, visit: impl FnOnce(&[TraceId])) {
        match self {
            Self::Live(chunk) => chunk.read(|table| visit(table.traces())),
            Self::Spooled(block, section) => visit(block.traces(*section)),
        }
    }
}

/// All parts of a snapshot's tails that hold spans of the tenant, with their cache keys.
pub(crate) fn tail_parts(snapshot: &Snapshot) -> impl Iterator<Item = (PartKey, TailPart<'_>)> {
    snapshot.tails.iter().flat_map(move |(shard, tail)| {
        let key = move |from, to| PartKey {
            group: shard.group(),
            from,
            to,
            tenant: snapshot.tenant.clone(),
        };
        let spooled = tail.spooled.iter().filter_map(move |block| {
            let section = block.section_of(&snapshot.tenant)?;
            let key = key(block.range().from, Some(block.range().to));
            Some((key, TailPart::Spooled(block, section)))
        });
        let live = tail.chunks.iter();
        let live = live.map(move |chunk| (key(chunk.from(), None), TailPart::Live(chunk)));
        spooled.chain(live)
    })
}

/// The times that the spans of all tails cover.
pub(crate) fn live_times(snapshot: &Snapshot) -> TimeCoverage {
    let mut live = TimeCoverage::default();
    tail_parts(snapshot).for_each(|(_, part)| live.add_all(&part.times()));
    live
}

/// Per block: the tail traces that the block may also hold. Only tail parts close to the block in time are checked.
pub(crate) fn shared_with_blocks(
    snapshot: &Snapshot,
    blocks: &[FilteredBlock],
    caches: &Caches,
) -> HashMap<BlockId, Vec<TraceId>> {
    let mut by_block = HashMap::new();
    if blocks.is_empty() {
        return by_block;
    }
    for (key, part) in tail_parts(snapshot) {
        let times = part.times();
        let near = blocks.iter().filter(|block| block.record.is_joined_with(&times));
        part.with_traces(|traces| check_part(caches, &key, near, traces, &mut by_block));
    }
    by_block
}

/// Traces that lie in several parts of the tails.
pub(crate) fn shared_by_parts(snapshot: &Snapshot) -> HashSet<TraceId> {
    let (parts, mut split) = (Vec::from_iter(tail_parts(snapshot)), HashSet::new());
    for (at, (key, part)) in parts.iter().enumerate() {
        if let TailPart::Spooled(block, section) = part {
            // A trace too long for one row group lies in several row groups of the same block.
            let summary = block.summary().sections.get(*section);
            split.extend(summary.into_iter().flat_map(|section| &section.split_traces));
        }
        let ((first, last), mut traces) = (snapshot.range_of(key.group), Vec::new());
        for (other_key, other) in &parts[at + 1..] {
            // While a sealed generation waits for its last flush, its traces continue in the generations that took over its
            // hash range. Other tails share no trace, and comparing them pairwise takes longer than most queries.
            let (other_first, other_last) = snapshot.range_of(other_key.group);
            if first > other_last || other_first > last {
                continue;
            }
            if traces.is_empty() {
                // Borrow one table at a time, because a borrow defers appends.
                part.with_traces(|ids| traces.extend_from_slice(ids));
            }
            split.extend(other.held_of(&snapshot.tenant, traces.iter().copied()));
        }
    }
    split
}
