//! Finds the overlaps of the traces whose pieces lie over an hour apart, from the lists that a background job writes.
//!
//! The long traces that end in one hour have one overlap, in which each block is a side. Two kinds of long traces cannot be
//! corrected, so the answer is marked: those that the job has not listed yet, and those that thinning has dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::long_traces::{LongTrace, LongTraceList};
use futures::StreamExt as _;
use model::times::JOINED_WITHIN_NANOS;
use model::{BlockId, TraceId};
use query::source::TimeRange;
use shard::indexes::long_traces::{LongTraces, oldest_unjoined};

use super::overlap::{Overlap, Side};
use super::{Corrector, SECOND_NANOS};
use crate::plan::long_traces::{holders_of, overdue_since};
use crate::plan::tail_parts::tail_parts;
use crate::plan::{parts, trace_rates};

/// A tenant is expected to send more long traces for this long after one was found. That covers weekly jobs.
const EXPECTED_NANOS: u64 = 8 * 24 * 3_600 * SECOND_NANOS;

/// A tenant's long traces.
#[derive(Debug, Default)]
pub(super) struct LongTraceIndex {
    lists: Vec<Arc<LongTraceList>>,
    /// Ascending.
    ids: Vec<TraceId>,
}

impl LongTraceIndex {
    pub(super) fn contains(&self, trace: &TraceId) -> bool {
        self.ids.binary_search(trace).is_ok()
    }

    fn traces(&self) -> impl Iterator<Item = &LongTrace> {
        self.lists.iter().flat_map(|list| &list.traces)
    }

    /// The traces by the hour in which they end, without the hours that have no trace with a part in `window`.
    fn by_hour(&self, window: TimeRange) -> Vec<LongTraces> {
        let mut all = Vec::from_iter(self.traces());
        all.sort_by_key(|trace| trace.id);
        let mut hours = BTreeMap::<u64, Vec<&LongTrace>>::new();
        // Several lists may have parts of one trace.
        for entries in all.chunk_by(|one, next| one.id == next.id) {
            let ends = entries.iter().filter_map(|entry| entry.times.latest_until(u64::MAX));
            let hour = ends.max().unwrap_or(0) / JOINED_WITHIN_NANOS;
            hours.entry(hour).or_default().extend(entries.iter().copied());
        }
        let mut groups = Vec::new();
        for traces in hours.into_values() {
            let mut times = traces.iter().map(|trace| &trace.times);
            if times.any(|times| times.overlaps(window.start_unix_nanos, window.end_unix_nanos)) {
                groups.push(LongTraces::from_iter(
                    traces.iter().map(|trace| (trace.id, &trace.times)),
                ));
            }
        }
        groups
    }
}

impl Corrector<'_> {
    /// Also corrects the traces whose pieces lie over an hour apart. Call it before the overlaps are listed.
    pub(crate) async fn include_long_traces(&mut self) {
        let snapshot = self.snapshot;
        let reading = self.context.blocks.long_traces(&snapshot.view, &snapshot.tenant, 0);
        let lists = Box::pin(reading).await;
        if lists.is_err() || overdue_since(snapshot).is_some() {
            self.mark_from(0);
        }
        self.long.lists = lists.unwrap_or_default();
        self.long.ids = self.long.traces().map(|trace| trace.id).collect();
        self.long.ids.sort();
        self.long.ids.dedup();
        if let Some(start) = self.start_of_unlisted() {
            self.mark_from(start);
        }
    }

    /// The start of the window's earliest block that the job has yet to search, if the tenant is known to send long traces and
    /// the job lags more than late spans do.
    fn start_of_unlisted(&self) -> Option<u64> {
        let snapshot = self.snapshot;
        let is_recent = |trace: &LongTrace| self.in_flight_from.saturating_sub(trace.found_unix_nanos) < EXPECTED_NANOS;
        if !self.long.traces().any(is_recent) {
            return None;
        }
        let since = oldest_unjoined(&snapshot.view, &snapshot.tenant, u64::MAX)?;
        let inside = snapshot.blocks_in(self.window);
        let unsearched = inside.filter(|record| record.spans > 0 && record.arrived_unix_nanos() >= since);
        let start = unsearched.map(|record| record.min_unix_nanos).min();
        start.filter(|_| since < self.in_flight_from)
    }

    /// [`Corrector::include_long_traces`] for an answer that counts each span by itself. Copies of a span have the same time, so
    /// only a part of a span, or the sampling rate of a root, can change such an answer from over an hour away.
    pub(crate) async fn include_distant_parts(&mut self) {
        let provisional_from = self.provisional_from;
        self.include_long_traces().await;
        if self.long.ids.is_empty() || !self.may_have_distant_parts().await {
            self.long = LongTraceIndex::default();
            self.provisional_from = provisional_from;
        }
    }

    async fn may_have_distant_parts(&self) -> bool {
        let (start, end) = (self.window.start_unix_nanos, self.window.end_unix_nanos);
        let inside = LongTraces::of(&self.long.lists, |trace| trace.times.overlaps(start, end));
        let holders = holders_of(&inside, self.snapshot);
        let with_parts = parts::with_parts(self.snapshot, holders.clone(), self.context);
        with_parts.boxed().next().await.is_some()
            || parts::tails_have_parts(self.snapshot, self.context).await
            || trace_rates::may_be_in_tails_or(holders, self.snapshot, self.context).await
    }

    /// The end of the latest thinned block that may have lost a piece of the window's long traces. Each block's tables still count
    /// its piece, and the spans from which a correction is computed are gone.
    pub(crate) fn thinned_pieces_until(&self) -> Option<u64> {
        if self.long.ids.is_empty() || !self.snapshot.blocks().any(|record| record.extent.is_thinned) {
            return None;
        }
        let groups = self.long.by_hour(self.window);
        let thinned_end = |long: &LongTraces| {
            let (start, end) = long.extent()?;
            let near = self.snapshot.blocks().filter(|record| record.overlaps(start, end));
            let holders = Vec::from_iter(near.filter(|record| long.may_be_in(record)));
            let thinned = holders.iter().filter(|record| record.extent.is_thinned);
            thinned
                .map(|record| record.max_unix_nanos)
                .max()
                .filter(|_| holders.len() > 1)
        };
        groups.iter().filter_map(thinned_end).max()
    }

    /// A scan has already joined the traces of the blocks `joined`.
    pub(super) fn overlaps_of_long_traces(&self, joined: &BTreeSet<BlockId>) -> Vec<Overlap> {
        let mut overlaps = Vec::new();
        for long in self.long.by_hour(self.window) {
            let mut alone = holders_of(&long, self.snapshot);
            let together = Vec::from_iter(alone.extract_if(.., |record| joined.contains(&record.id)));
            let mut sides = Vec::from_iter(alone.into_iter().map(|record| Side::of_blocks(vec![record])));
            if !together.is_empty() {
                sides.push(Side::of_blocks(together));
            }
            let mut traces = Vec::from_iter(long.ids().copied().filter(|trace| !self.is_hidden(trace)));
            traces.sort_unstable();
            overlaps.push(Overlap {
                sides,
                traces: Some(traces.into()),
                seam_spans: None,
                is_unmerged: false,
                own: None,
            });
        }
        overlaps
    }

    pub(super) fn live_long_traces(&self) -> LongTraces {
        let mut live = BTreeSet::new();
        for (_, part) in tail_parts(self.snapshot).take_while(|_| !self.long.ids.is_empty()) {
            live.extend(part.held_of(&self.snapshot.tenant, self.long.ids.iter().copied()));
        }
        LongTraces::of(&self.long.lists, |trace| live.contains(&trace.id))
    }
}
