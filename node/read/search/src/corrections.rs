//! Corrects stored aggregates for split traces. It serves counts, error groups, TraceQL summaries and token counts alike.
//!
//! A block's tables count each piece of a trace as if it were the whole trace. For a block B and any way of counting f:
//!
//! ```text
//! correction(B) = f(earlier pieces and B's pieces together) − f(earlier pieces) − f(B's pieces)
//! answer        = stored tables + corrections
//! ```
//! The sum telescopes to f(whole trace) for any number of pieces. Live spans come last, and their leader corrects them.
//! `planning` finds the blocks that share traces, `long_traces` those that lie hours apart, `counting` reads their pieces, and
//! `measures` has each f. `seams` and `outdated` keep a correction in use while merges go on.
//!
//! Invariants:
//! - A query uses every cached correction. It computes the others only if the catalog shows that they are cheap enough.
//! - An answer that lacks a correction says from which time on it is provisional. The exception is a window that ends before the
//!   uncorrected spans start, if these are under five minutes old: the answer treats them as still on their way.
//! - Nothing is stored, so a mistake never becomes permanent.

mod counting;
mod long_traces;
pub(crate) mod measures;
mod outdated;
mod overlap;
mod planning;
mod seams;

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use catalog::BlockRecord;
use futures::StreamExt as _;
use model::{BlockId, TenantId, TraceId};
use query::budget::Limits;
use query::codec::{Codec, Malformed, decode};
use query::reason::{Code, Reason};
use query::source::TimeRange;
use shard::read::cache::{CatalogContents, Key, Kind, Pool};

use self::counting::Failure;
use self::long_traces::LongTraceIndex;
use self::measures::{CountsMeasure, DependenceMeasure, Measure, QUICK_COST_MAX};
use self::outdated::Outdated;
pub(crate) use self::overlap::Overlap;
use self::overlap::{cost_of, cost_of_finding_traces};
pub(crate) use self::planning::TailCounting;
use crate::caches::shared_traces::PartKey;
use crate::context::QueryContext;
use crate::distributed::live_scan::MALFORMED;
use crate::snapshot::{Snapshot, rfc3339};
use crate::stats::ScanStats;

/// The corrections that one query computes at the same time.
const CONCURRENT_CORRECTIONS: usize = 4;
/// Spans of the last five minutes may still be on their way, so an answer about earlier times does not wait for them.
const IN_FLIGHT_NANOS: u64 = 5 * 60 * SECOND_NANOS;
const SECOND_NANOS: u64 = 1_000_000_000;
/// Prepared corrections take at most one part in this many of their pool.
const PREPARED_POOL_PARTS: u64 = 4;

/// The difference between some traces counted whole and counted in pieces.
#[derive(Debug, Clone, Default)]
pub(crate) struct Correction<T> {
    pub(crate) added: T,
    pub(crate) removed: T,
}

/// The corrections of one answer, or a leader's part of them.
#[derive(Debug, Default)]
pub(crate) struct Corrections<T> {
    pub(crate) list: Vec<Correction<T>>,
    /// The time from which some are missing, in unix nanoseconds.
    pub(crate) provisional_from: Option<u64>,
    /// See [`Corrector::thinned_pieces_until`]. Only the coordinating node finds it.
    pub(crate) thinned_pieces_until: Option<u64>,
}

impl<T: Codec> Codec for Correction<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.added.write(out);
        self.removed.write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let (added, removed) = Codec::read(from)?;
        Ok(Self { added, removed })
    }
}

impl<T: Codec> Codec for Corrections<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.list.write(out);
        self.provisional_from.write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let (list, provisional_from) = Codec::read(from)?;
        Ok(Self {
            list,
            provisional_from,
            thinned_pieces_until: None,
        })
    }
}

impl<T: Codec> Corrections<T> {
    pub(crate) fn encode(&self) -> Bytes {
        query::codec::encode(self).into()
    }

    /// Adds the corrections that leaders have sent for their live spans.
    pub(crate) fn add_of_leaders(&mut self, snapshot: &Snapshot, stats: &mut ScanStats) {
        let results = snapshot.scanned.results.iter();
        for result in results.filter(|result| !result.corrections.is_empty()) {
            match decode::<Self>(&result.corrections) {
                Ok(of_leader) => self.add(of_leader),
                Err(Malformed) => stats.note_unavailable([MALFORMED.to_owned()]),
            }
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.list.extend(other.list);
        self.provisional_from = earlier(self.provisional_from, other.provisional_from);
        self.thinned_pieces_until = self.thinned_pieces_until.max(other.thinned_pieces_until);
    }
}

pub(crate) fn earlier(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

/// The mark of an answer that lacks corrections from this time on.
pub(crate) fn provisional_note(unix_nanos: u64) -> Reason {
    Code::Provisional.because(format!(
        "the numbers from {} on are provisional, because some traces are still counted in separate pieces",
        rfc3339(unix_nanos - unix_nanos % SECOND_NANOS)
    ))
}

/// The mark of an answer with long traces that thinning may have dropped before this time.
pub(crate) fn thinned_pieces_note(code: Code, unix_nanos: u64) -> Reason {
    code.because(format!(
        "before {} traces are thinned, so a dropped trace that lasted over an hour is counted in separate pieces",
        rfc3339(unix_nanos)
    ))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct CorrectionKey {
    tenant: TenantId,
    /// The entry leaves the cache with the first of these blocks, or when one of these parts of the tails is flushed.
    blocks: Vec<BlockId>,
    parts: Vec<PartKey>,
    /// A hash of the traces, and of the way in which their pieces are divided.
    pieces: u128,
    /// [`Measure::key`], which also determines the type of the value.
    measure: String,
}

#[derive(Clone)]
struct CachedCorrection {
    correction: Arc<dyn Any + Send + Sync>,
    bytes: usize,
}

impl CachedCorrection {
    fn of<M: Measure>(self) -> Arc<Correction<M::Sum>> {
        self.correction.downcast().expect("a measure's key determines its type")
    }
}

impl Key for CorrectionKey {
    type Value = CachedCorrection;
    const KIND: Kind = Kind::Correction;

    fn heap_bytes(&self, cached: &Self::Value) -> usize {
        cached.bytes + size_of_val(self.blocks.as_slice()) + size_of_val(self.parts.as_slice()) + self.measure.len()
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        self.blocks.iter().all(|id| stored.has_block(*id)) && self.parts.iter().all(|part| part.is_unflushed(stored))
    }
}

/// An overlap whose traces are known, and its correction.
pub(crate) type Corrected<T> = (Overlap, Arc<Correction<T>>);

/// Finds the corrections for one tenant's spans in one window.
pub(crate) struct Corrector<'a> {
    snapshot: &'a Snapshot,
    context: &'a QueryContext,
    window: TimeRange,
    /// Empty unless [`Corrector::include_long_traces`] was called.
    long: LongTraceIndex,
    /// The cost of the corrections of all flushed blocks that wait for their merge, whether they are cached or not.
    flushed_cost: u64,
    /// More spans are still to be expected for the time after this.
    in_flight_from: u64,
    /// The time from which corrections are missing, in unix nanoseconds.
    pub(crate) provisional_from: Option<u64>,
}

impl<'a> Corrector<'a> {
    pub(crate) fn new(snapshot: &'a Snapshot, window: TimeRange, context: &'a QueryContext) -> Self {
        let arrivals = snapshot.blocks().map(|record| record.arrived_unix_nanos());
        Self {
            snapshot,
            context,
            window,
            long: LongTraceIndex::default(),
            flushed_cost: cost_of(&planning::of_flushed_blocks(snapshot)),
            in_flight_from: arrivals.max().unwrap_or(0).saturating_sub(IN_FLIGHT_NANOS),
            provisional_from: None,
        }
    }

    fn limits(&self) -> &Limits {
        self.context.budget.limits()
    }

    /// The corrections of `overlaps` that are cached or affordable. The others move [`Corrector::provisional_from`].
    ///
    /// Errors: the query was cancelled.
    pub(crate) async fn correct<M: Measure>(
        &mut self,
        measure: &Arc<M>,
        overlaps: Vec<Overlap>,
    ) -> query::Result<Vec<Corrected<M::Sum>>> {
        let mut found = Vec::new();
        let mut of_merged = Vec::new();
        let mut of_unmerged = Vec::new();
        for overlap in overlaps {
            let overlap = self.with_cached_traces(overlap);
            if overlap.is_empty() {
                continue;
            }
            match self.cached(&**measure, &overlap) {
                Some(cached) => found.push((overlap, cached.of::<M>())),
                None if overlap.is_unmerged => of_unmerged.push(overlap),
                None => of_merged.push(overlap),
            }
        }
        let is_quick = cost_of(&of_merged) <= QUICK_COST_MAX.min(M::cost_max(self.limits()));
        if !is_quick && cost_of_finding_traces(&of_merged) <= M::merged_cost_max(self.limits()) {
            of_merged = Box::pin(self.use_former(&**measure, of_merged, &mut found)).await;
        }
        // Each group is computed entirely or not at all, because a part of it would take time and leave the answer provisional.
        let affords_merged = cost_of(&of_merged) <= M::merged_cost_max(self.limits());
        let affords_unmerged = cost_of(&of_unmerged).max(self.flushed_cost) <= M::cost_max(self.limits());
        for (group, is_affordable) in [(of_merged, affords_merged), (of_unmerged, affords_unmerged)] {
            if !is_affordable {
                for overlap in group {
                    match self.outdated(&**measure, &overlap) {
                        Some(outdated) => self.use_outdated::<M>(overlap, outdated, &mut found),
                        None => self.skip(&overlap),
                    }
                }
                continue;
            }
            let loading = Vec::from_iter(
                group
                    .iter()
                    .map(|overlap| Box::pin(self.load(measure, overlap.clone()))),
            );
            let loaded: Vec<_> = futures::stream::iter(loading)
                .buffered(CONCURRENT_CORRECTIONS)
                .collect()
                .await;
            self.context.budget.check()?;
            for (overlap, loaded) in group.iter().zip(loaded) {
                match loaded {
                    Ok(Some((overlap, cached))) => found.push((overlap, cached.of::<M>())),
                    Ok(None) => {}
                    Err(Failure(reason)) => {
                        tracing::debug!(reason, "split traces stay uncorrected");
                        self.mark_from(overlap.start_unix_nanos());
                    }
                }
            }
        }
        Ok(found)
    }

    fn cached<M: Measure>(&self, measure: &M, overlap: &Overlap) -> Option<CachedCorrection> {
        self.context
            .caches
            .get(&overlap.key(&self.snapshot.tenant, measure.key())?)
    }

    /// Adds the corrections that were computed before the last merges, if they still hold or lack only recent spans. Returns the
    /// overlaps that change older times, with their traces. The catalog alone cannot tell that a large block shares no trace with
    /// a large seam, so its estimate would often be far too high.
    async fn use_former<M: Measure>(
        &mut self,
        measure: &M,
        overlaps: Vec<Overlap>,
        found: &mut Vec<Corrected<M::Sum>>,
    ) -> Vec<Overlap> {
        let finding = Vec::from_iter(overlaps.into_iter().map(|overlap| {
            let corrector = &*self;
            Box::pin(async move { corrector.with_traces(overlap.clone()).await.unwrap_or(overlap) })
        }));
        let overlaps: Vec<_> = futures::stream::iter(finding)
            .buffered(CONCURRENT_CORRECTIONS)
            .collect()
            .await;
        let mut others = Vec::new();
        for overlap in overlaps.into_iter().filter(|overlap| !overlap.is_empty()) {
            if let Some(cached) = self.cached(measure, &overlap) {
                found.push((overlap, cached.of::<M>()));
                continue;
            }
            match self.outdated(measure, &overlap) {
                Some(outdated) if outdated.from_unix_nanos >= self.in_flight_from => {
                    self.use_outdated::<M>(overlap, outdated, found)
                }
                _ if self.is_in_flight(&overlap) => self.skip(&overlap),
                _ => others.push(overlap),
            }
        }
        others
    }

    fn use_outdated<M: Measure>(&mut self, overlap: Overlap, outdated: Outdated, found: &mut Vec<Corrected<M::Sum>>) {
        self.skip_spans_from(outdated.from_unix_nanos);
        found.extend(outdated.correction.map(|cached| (overlap, cached.of::<M>())));
    }

    /// Computes a correction, unless it is cached or another query is computing it. `None` if no trace is split after all.
    async fn load<M: Measure>(
        &self,
        measure: &Arc<M>,
        overlap: Overlap,
    ) -> Result<Option<(Overlap, CachedCorrection)>, Failure> {
        let overlap = Box::pin(self.with_traces(overlap)).await?;
        let key = overlap.key(&self.snapshot.tenant, measure.key());
        let Some(key) = key.filter(|_| !overlap.is_empty()) else {
            self.remember(&**measure, &overlap, None);
            return Ok(None);
        };
        let computing = async {
            let correction = counting::correction(Arc::clone(measure), &overlap, self.snapshot, self.context).await?;
            Ok::<_, Failure>(CachedCorrection {
                bytes: size_of_val(&correction) + M::heap_bytes(&correction.added) + M::heap_bytes(&correction.removed),
                correction: Arc::new(correction),
            })
        };
        let cached = self.context.caches.get_or_load(key, Box::pin(computing)).await?;
        self.remember(&**measure, &overlap, Some(cached.clone()));
        Ok(Some((overlap, cached)))
    }

    /// Whether all spans of the overlap's own block are so recent that more are to be expected.
    fn is_in_flight(&self, overlap: &Overlap) -> bool {
        let own = overlap.own.as_ref();
        own.is_some_and(|own| own.min_unix_nanos >= self.in_flight_from)
    }

    fn skip(&mut self, overlap: &Overlap) {
        match &overlap.own {
            _ if overlap.is_unmerged => self.skip_spans_from(overlap.start_unix_nanos()),
            Some(own) if self.is_in_flight(overlap) => self.skip_spans_from(own.min_unix_nanos),
            _ => self.mark_from(overlap.start_unix_nanos()),
        }
    }

    /// Leaves out the correction of new spans that start at or after this time. Earlier times are then counted as if those
    /// spans had not arrived yet, which needs no mark while late spans are still to be expected.
    fn skip_spans_from(&mut self, unix_nanos: u64) {
        if unix_nanos <= self.window.end_unix_nanos || unix_nanos < self.in_flight_from {
            self.mark_from(unix_nanos);
        }
    }

    fn mark_from(&mut self, unix_nanos: u64) {
        let from = unix_nanos
            .min(self.window.end_unix_nanos)
            .max(self.window.start_unix_nanos);
        self.provisional_from = earlier(self.provisional_from, Some(from));
    }
}

/// Fills the cache with the corrections of a tenant for which they are too costly for a query. The newest come first, and the work
/// stops when `goes_on` returns false.
///
/// A correction is due once it lacks a span that starts before `due_until`, in unix nanoseconds. Merges still move newer spans.
///
/// Cancel: the finished corrections stay cached.
#[boxed::future]
pub async fn prepare(snapshot: &Snapshot, due_until: u64, context: &QueryContext, goes_on: &(dyn Fn() -> bool + Sync)) {
    let mut corrector = Corrector::new(snapshot, TimeRange::ALWAYS, context);
    corrector.include_long_traces().await;
    let mut overlaps = corrector.overlaps_of_blocks(&BTreeSet::new());
    if cost_of(&overlaps) <= CountsMeasure::cost_max(corrector.limits()) {
        return;
    }
    overlaps.retain(|overlap| overlap.own.as_ref().is_none_or(|own| own.min_unix_nanos <= due_until));
    overlaps.sort_by_cached_key(|overlap| std::cmp::Reverse(overlap.arrived_unix_nanos()));
    let counts = Arc::new(CountsMeasure::new(&snapshot.tenant, context));
    let dependence = Arc::new(DependenceMeasure);
    let bytes_max = context.caches.capacity(Pool::Derived) / PREPARED_POOL_PARTS;
    let mut bytes = 0;
    for overlap in overlaps {
        if bytes > bytes_max || !goes_on() {
            return;
        }
        // After a failure the queries mark their answers, and the next round tries again.
        let Ok(overlap) = Box::pin(corrector.with_traces(overlap)).await else {
            continue;
        };
        let outdated = [
            corrector.outdated(&*counts, &overlap),
            corrector.outdated(&*dependence, &overlap),
        ];
        if outdated.iter().all(|outdated| {
            outdated
                .as_ref()
                .is_some_and(|outdated| outdated.from_unix_nanos > due_until)
        }) {
            continue;
        }
        if let Ok(Some((overlap, of_counts))) = Box::pin(corrector.load(&counts, overlap)).await
            && let Ok(Some((_, of_dependence))) = Box::pin(corrector.load(&dependence, overlap)).await
        {
            bytes += (of_counts.bytes + of_dependence.bytes) as u64;
        }
    }
}

/// The traces that two blocks of the snapshot may share, ascending and with false positives.
///
/// Errors: the reason why one of the blocks is unreadable.
#[boxed::future]
pub async fn traces_of_both(
    blocks: [&Arc<BlockRecord>; 2],
    snapshot: &Snapshot,
    context: &QueryContext,
) -> Result<Arc<[TraceId]>, String> {
    let corrector = Corrector::new(snapshot, TimeRange::ALWAYS, context);
    let found = corrector.with_traces(Overlap::of_pair(blocks)).await;
    Ok(found.map_err(|Failure(reason)| reason)?.traces.unwrap_or_default())
}
