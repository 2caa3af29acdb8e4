//! Suspects: traces that match a query on the whole trace, such as one on `rootName`. A span that arrives later can
//! undo such a match, so they are hidden at once and evaluated again.
//!
//! Invariants:
//! - A trace stops being a suspect only when a search of everything new, the blocks that had the match included, has
//!   not found it.
//! - A suspect is unsettled until [`SETTLE_NANOS`] after the last of its spans was seen to arrive.
//! - A block is searched again after as long as it was old at the last search: nine times in its first hour.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{BlockRecord, CatalogView};
use model::times::JOINED_WITHIN_NANOS;
use model::{BlockId, TraceId};

use crate::sorted;

/// A trace is settled when no span of it has arrived for this long.
pub(crate) const SETTLE_NANOS: u64 = JOINED_WITHIN_NANOS;
const SEARCH_AGAIN_NANOS_MIN: u64 = 10 * 1_000_000_000;

#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// The matches among the live spans in the latest pass, ascending.
    live: Vec<TraceId>,
    batches: Vec<Batch>,
    /// Matches that are being evaluated again, ascending.
    superseded: Vec<TraceId>,
    /// The ring time at which each unsettled suspect settles.
    unsettled: BTreeMap<TraceId, u64>,
    has_changed: bool,
}

/// The matches in blocks that were searched together.
#[derive(Debug)]
struct Batch {
    blocks: Vec<BlockId>,
    traces: Vec<TraceId>,
    search_again_at: u64,
}

impl Suspects {
    /// Takes from `seen` the blocks that are due to be searched again.
    pub(crate) fn begin_pass(&mut self, view: &CatalogView, seen: &mut BTreeSet<BlockId>, now: u64) {
        let is_due = |batch: &mut Batch| {
            batch.search_again_at <= now || batch.blocks.iter().all(|block| view.block(*block).is_none())
        };
        let due: Vec<Batch> = self.batches.extract_if(.., is_due).collect();
        for block in due.iter().flat_map(|batch| &batch.blocks) {
            seen.remove(block);
        }
        self.supersede(&due);
    }

    /// Called when all blocks are to be searched again, for other queries.
    pub(crate) fn start_over(&mut self) {
        let all = std::mem::take(&mut self.batches);
        self.supersede(&all);
    }

    fn supersede(&mut self, batches: &[Batch]) {
        let live = std::mem::take(&mut self.live);
        if !(batches.is_empty() && live.is_empty()) {
            let sets = batches.iter().map(|batch| batch.traces.as_slice());
            self.superseded = sorted::union(sets.chain([live.as_slice(), self.superseded.as_slice()]));
        }
    }

    pub(crate) fn add_live(&mut self, traces: Vec<TraceId>, now: u64) {
        self.unsettle(traces.iter(), now);
        self.has_changed |= !traces.is_empty();
        self.live = traces;
    }

    /// Adds the matches in `records`. `hidden` are the traces that were known before.
    pub(crate) fn add_blocks(
        &mut self,
        records: &[Arc<BlockRecord>],
        traces: Vec<TraceId>,
        hidden: &[TraceId],
        now: u64,
    ) {
        let arrived = records.iter().map(|record| record.arrived_unix_nanos()).max();
        let Some(arrived) = arrived.filter(|_| !traces.is_empty()) else {
            return;
        };
        if arrived + SETTLE_NANOS > now {
            // The newest spans of a merged block may be those of other traces.
            let is_merged = records.iter().all(|record| record.level > 0);
            let may_be_new = |trace: &&TraceId| !(is_merged && sorted::contains(hidden, trace));
            self.unsettle(traces.iter().filter(may_be_new), arrived);
        }
        self.has_changed = true;
        self.batches.push(Batch {
            blocks: records.iter().map(|record| record.id).collect(),
            traces,
            search_again_at: now + now.saturating_sub(arrived).max(SEARCH_AGAIN_NANOS_MIN),
        });
    }

    fn unsettle<'t>(&mut self, traces: impl Iterator<Item = &'t TraceId>, arrived: u64) {
        for trace in traces {
            let settles_at = self.unsettled.entry(*trace).or_default();
            *settles_at = (arrived + SETTLE_NANOS).max(*settles_at);
        }
    }

    /// Called when the live spans and every block have been searched: releases the traces that no longer match.
    pub(crate) fn release(&mut self) {
        let superseded = std::mem::take(&mut self.superseded);
        self.has_changed |= !superseded.is_empty();
        for trace in superseded {
            if self.unsettled.contains_key(&trace) && !self.sets().any(|set| sorted::contains(set, &trace)) {
                self.unsettled.remove(&trace);
            }
        }
    }

    /// Whether [`Suspects::sets`] may have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// All suspects, as several ascending sets.
    pub(crate) fn sets(&self) -> impl Iterator<Item = &[TraceId]> {
        let of_blocks = self.batches.iter().map(|batch| batch.traces.as_slice());
        of_blocks.chain([self.live.as_slice(), self.superseded.as_slice()])
    }

    /// The suspects that are not settled at `now`, ascending.
    pub(crate) fn unsettled(&mut self, now: u64) -> Arc<[TraceId]> {
        self.unsettled.retain(|_, settles_at| *settles_at > now);
        self.unsettled.keys().copied().collect()
    }
}
