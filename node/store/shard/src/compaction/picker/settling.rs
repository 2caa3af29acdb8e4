//! The policy by which merges make split traces whole, so that queries need not join them.
//!
//! ```text
//! flushes ─► wait for late spans ─► merge ─┬► whole traces
//!                                          └► seam ─► merged with the seams of its neighbours ─┬► whole traces
//!                                                                                              └► seam …
//! ```
//! Most blocks are settled by a merge that is due anyway. Any other block is rewritten if it lists traces and was never settled,
//! or if a seam names it as a holder. Busy flushes wait for late spans between their first and second merge instead.
//!
//! Invariant: without new flushes the jobs end. A settled block lists the shared traces that it keeps, and no seam then asks
//! for them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use catalog::{BlockRecord, Settlement};
use model::BlockId;
use model::times::JOINED_WITHIN_NANOS;

use super::{BLOCK_SPANS_MAX, BlockWithSize, CLOSING_NANOS, FAN_IN, Inputs, Rules, SMALL_SPANS};
use crate::compaction::hash_partition::HashPartition;

/// The most by which seams of one merge differ in age, and by which a trace may be older than the seam that takes it. A span
/// ages with its block, so this bounds how much later it expires.
pub(crate) const SEAM_REACH_NANOS: u64 = 2 * JOINED_WITHIN_NANOS;
/// How long a block waits for late and resent spans of its traces.
const WAIT_NANOS: u64 = CLOSING_NANOS;
/// SDKs export every five seconds, so a block that ends this much later than a flush has the rest of the requests that it cut.
const EXPORT_NANOS: u64 = 10 * 1_000_000_000;
/// A partition that receives this many spans during [`WAIT_NANOS`] has a full block to merge in half an hour.
const BUSY_SPANS: u64 = BLOCK_SPANS_MAX / 6;
/// The most blocks of a partition that wait, because flushes and queries compare each with the others.
const WAITING_MAX: usize = 3 * FAN_IN;
/// The most rewrites of one plan, so that a backlog of old blocks is settled piece by piece and looks like no overload.
const REWRITES_MAX: usize = 8;

pub(super) struct SettlementPlanner<'r> {
    rules: &'r Rules,
    now: u64,
    /// The time up to which spans have arrived. It lags while a backlog or history is being sent.
    watermark: u64,
    has_split_traces: bool,
    waiting: HashSet<BlockId>,
    /// The end of the next block that stops waiting.
    next_end: u64,
    /// The existing blocks that seams name.
    holders: HashSet<BlockId>,
}

/// The end of a block's spans, which a wrong clock cannot put into the future.
fn end(record: &BlockRecord) -> u64 {
    record.ages_from_unix_nanos().min(record.arrived_unix_nanos())
}

fn holders(record: &BlockRecord) -> &[BlockId] {
    match &record.extent.settlement {
        Settlement::Seam { holders } if !record.extent.is_thinned => holders,
        _ => &[],
    }
}

/// The recent blocks of a partition that wait. Flushes cost queries far more than merged blocks do. So flushes of busy, live traffic
/// wait only for their successors, and the second merge takes in their late spans.
fn waiting_in_partition<'a>(mut recent: Vec<&'a BlockRecord>, rules: &Rules, now: u64) -> Vec<&'a BlockRecord> {
    let is_busy = recent.iter().map(|record| rules.size(record)).sum::<u64>() >= BUSY_SPANS;
    recent.sort_unstable_by_key(|record| Reverse((end(record), record.id)));
    recent.truncate(WAITING_MAX);
    let is_ready = |record: &BlockRecord| {
        let is_live = now.saturating_sub(end(record)) < WAIT_NANOS;
        let is_merged_twice = !rules.is_full(rules.size(record).saturating_mul(FAN_IN as u64));
        let is_successor = |next: &&BlockRecord| {
            end(next).saturating_sub(end(record)) >= EXPORT_NANOS && next.may_hold_hashes(record.extent.hashes)
        };
        is_busy && is_live && is_merged_twice && recent.iter().any(is_successor)
    };
    recent.iter().copied().filter(|record| !is_ready(record)).collect()
}

impl<'r> SettlementPlanner<'r> {
    pub(super) fn new(blocks: &[&Arc<BlockRecord>], rules: &'r Rules, now: u64) -> Self {
        let latest = |time: fn(&BlockRecord) -> u64| blocks.iter().map(|record| time(record)).fold(0, u64::max);
        let is_sending = now.saturating_sub(latest(BlockRecord::arrived_unix_nanos)) < rules.sending_nanos;
        let watermark = if is_sending { latest(end) } else { now };
        let is_recent = |record: &BlockRecord| watermark.saturating_sub(end(record)) < WAIT_NANOS;
        let recent: Vec<_> = blocks
            .iter()
            .filter(|record| is_recent(record) && !record.is_seam())
            .collect();
        // A small block is cheap to write again, and senders of whole traces have no late spans.
        let has_late_spans = recent.iter().any(|record| record.lists_traces());
        let mut by_partition = BTreeMap::<HashPartition, Vec<_>>::new();
        for record in recent
            .into_iter()
            .filter(|record| has_late_spans && rules.size(record) >= SMALL_SPANS)
        {
            let partition = rules.partition_of(record, rules.window_of(record), now);
            by_partition.entry(partition).or_default().push(record.as_ref());
        }
        let waiting = Vec::from_iter(
            by_partition
                .into_values()
                .flat_map(|recent| waiting_in_partition(recent, rules, now)),
        );
        let named: HashSet<_> = blocks.iter().flat_map(|record| holders(record)).collect();
        Self {
            rules,
            now,
            watermark,
            has_split_traces: blocks.iter().any(|record| record.lists_traces()),
            next_end: waiting.iter().copied().map(end).fold(watermark, u64::min),
            waiting: waiting.iter().map(|record| record.id).collect(),
            holders: blocks
                .iter()
                .map(|record| record.id)
                .filter(|id| named.contains(id))
                .collect(),
        }
    }

    pub(super) fn waits(&self, record: &BlockRecord) -> bool {
        self.waiting.contains(&record.id)
    }

    /// Whether the block waits only because the watermark lags behind the clock.
    pub(super) fn is_postponed(&self, record: &BlockRecord) -> bool {
        self.waits(record) && self.now.saturating_sub(end(record)) >= WAIT_NANOS
    }

    /// Whether the block's neighbours have arrived. The window of a quiet tenant stays open for days.
    fn is_closed(&self, record: &BlockRecord) -> bool {
        self.rules.is_closed(self.rules.window_of(record), self.now)
            || self.now.saturating_sub(end(record)) >= JOINED_WITHIN_NANOS
    }

    fn sized<'a>(&self, record: &'a Arc<BlockRecord>) -> BlockWithSize<'a> {
        BlockWithSize {
            size: self.rules.size(record),
            record,
        }
    }

    /// Whether a merge of these blocks settles them. Small, recent blocks are merged again soon.
    pub(super) fn applies_to(&self, inputs: &[BlockWithSize<'_>]) -> bool {
        let is_worth_a_seam = |input: &BlockWithSize<'_>| {
            input.size >= SMALL_SPANS || input.record.is_seam() || self.is_closed(input.record)
        };
        self.has_split_traces
            && inputs
                .iter()
                .any(|input| !input.record.extent.is_thinned && is_worth_a_seam(input))
    }

    /// Takes the seams out of `blocks`, and groups those that may share traces. One whose holder has gone without leaving a seam
    /// is written again, which finds the block that has its traces now.
    pub(super) fn jobs_of_seams<'a>(&self, blocks: &mut Vec<&'a Arc<BlockRecord>>) -> Vec<Vec<BlockWithSize<'a>>> {
        let mut seams: Vec<_> = blocks
            .extract_if(.., |record| record.is_seam() && !record.extent.is_thinned)
            .collect();
        seams.sort_unstable_by_key(|record| Reverse((record.ages_from_unix_nanos(), record.id)));
        let mut jobs = Vec::new();
        while let Some(first) = seams.pop() {
            let mut gathered = Inputs::of(self.sized(first), self.rules);
            let until = first.ages_from_unix_nanos().saturating_add(SEAM_REACH_NANOS);
            for at in (seams.partition_point(|seam| seam.ages_from_unix_nanos() > until)..seams.len()).rev() {
                let shares = gathered
                    .blocks
                    .iter()
                    .any(|input| input.record.may_share_traces(seams[at]));
                if shares && gathered.take(self.sized(seams[at])) {
                    seams.remove(at);
                }
            }
            if gathered.blocks.len() > 1 || holders(first).iter().any(|id| !self.holders.contains(id)) {
                jobs.push(gathered.blocks);
            }
        }
        jobs
    }

    fn is_unsettled(&self, record: &BlockRecord) -> bool {
        let (is_holder, is_small) = (self.holders.contains(&record.id), self.rules.size(record) < SMALL_SPANS);
        let is_wanted = match record.extent.settlement {
            Settlement::Pending => is_holder || record.lists_traces(),
            // Stragglers may keep coming, and must not each cost a rewrite.
            _ => is_holder && (is_small || self.watermark.saturating_sub(end(record)) >= JOINED_WITHIN_NANOS),
        };
        is_wanted && !record.extent.is_thinned && (!is_small || self.is_closed(record))
    }

    /// The jobs for unsettled blocks that no other merge will take soon, newest first.
    pub(super) fn jobs_of_unsettled<'a>(&self, blocks: &[&'a Arc<BlockRecord>]) -> Vec<Vec<BlockWithSize<'a>>> {
        let place = |record: &BlockRecord| {
            let window = self.rules.window_of(record);
            (window, self.rules.partition_of(record, window, self.now))
        };
        let mut unsettled: Vec<_> = blocks
            .iter()
            .copied()
            .filter(|record| self.is_unsettled(record))
            .collect();
        unsettled.sort_by_cached_key(|record| (place(record), end(record), record.id));
        let (mut rest, mut jobs) = (unsettled.into_iter().peekable(), Vec::new());
        while let Some(first) = rest.next() {
            let mut gathered = Inputs::of(self.sized(first), self.rules);
            while rest
                .next_if(|next| place(next) == place(first) && gathered.take(self.sized(next)))
                .is_some()
            {}
            if gathered.size < SMALL_SPANS || self.next_end.saturating_sub(end(first)) >= WAIT_NANOS {
                jobs.push(gathered.blocks);
            }
        }
        jobs.into_iter().rev().take(REWRITES_MAX).collect()
    }
}
