//! Looks up many traces by their ids, and decodes each row group once.
//!
//! ```text
//! ids ─► the row groups that hold them (`places`) ─► oldest first, slice by slice ─► a trace, once its last piece is read
//! ```
//! Invariants:
//! - A trace that is returned has the spans that [`super::whole_trace`] finds. After unreadable data, no further trace is returned.
//! - Traces that wait for a further piece take a bounded part of the query's memory. Beyond it they are left out, and so is a trace
//!   that reaches its size limit.

mod places;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use block::{Columns, RowGroup, SpanRows};
use hashbrown::HashMap;
use model::{SpanTable, TraceId};
use query::budget::{Budget, Reservation};

use self::places::{Place, locate};
use super::{WholeTrace, copy_live, copy_spans};
use crate::context::QueryContext;
use crate::error::{Result, chain};
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// The rows that are decoded together, unless one trace has more: a page of most columns.
const SLICE_ROWS_MAX: u32 = 8 << 10;
/// The traces that wait for a further piece take at most one part in this many of the query's memory, and so do those of one step.
const MEMORY_PARTS: u64 = 8;
/// The memory for each requested trace: its id, and its entries in the lists of places and of progress.
const TRACE_BYTES: usize = 96;

/// A trace's rows in a row group.
type Piece = (TraceId, Range<u32>);

#[derive(Debug)]
pub struct BulkLookup<'a> {
    snapshot: &'a Arc<Snapshot>,
    context: &'a QueryContext,
    /// The row groups that are still to be read.
    places: VecDeque<Place>,
    /// `None` while a query thread has it.
    collector: Option<Collector>,
    /// The row groups and bytes that were read, and the data that could not be.
    pub stats: ScanStats,
}

/// Copies pieces into their traces.
#[derive(Debug)]
struct Collector {
    snapshot: Arc<Snapshot>,
    bytes_max: u64,
    /// The number of unread pieces of each trace that is neither finished nor left out.
    unread: HashMap<TraceId, usize>,
    /// The traces that only the live tables may have.
    unstored: Vec<TraceId>,
    waiting: HashMap<TraceId, WholeTrace>,
    waiting_held: Reservation,
    finished: VecDeque<(TraceId, WholeTrace)>,
    finished_held: Reservation,
    reading: Option<Reading>,
    _lists_held: Reservation,
}

/// The row group that is being read.
#[derive(Debug)]
struct Reading {
    stored: RowGroup,
    /// The pieces that are still to be copied, ascending.
    pieces: VecDeque<Piece>,
    /// Decoded rows, and their numbers in the row group.
    slice: Option<(SpanRows, Range<u32>)>,
    held: Reservation,
}

impl<'a> BulkLookup<'a> {
    /// Locates the ascending `traces`. The snapshot must have all tails.
    ///
    /// Errors: budget errors. Unreadable data is reported in [`BulkLookup::stats`] instead.
    #[boxed::future]
    pub async fn new(
        snapshot: &'a Arc<Snapshot>,
        context: &'a QueryContext,
        mut traces: Vec<TraceId>,
        bytes_max: u64,
    ) -> Result<Self> {
        let lists_held = context.budget.reserve(traces.len() * TRACE_BYTES)?;
        traces.retain(|trace| snapshot.hidden.binary_search(trace).is_err());
        let mut stats = ScanStats::default();
        stats.note_unavailable(snapshot.missing.iter().cloned());
        let located = locate(snapshot, &context.blocks, &traces).await;
        let places = located
            .map_err(|reason| stats.note_unavailable([reason]))
            .unwrap_or_default();
        let mut unread = HashMap::<TraceId, usize>::new();
        for trace in places.iter().flat_map(|place| &place.traces) {
            *unread.entry(*trace).or_default() += 1;
        }
        traces.retain(|trace| !unread.contains_key(trace));
        let collector = Collector {
            snapshot: Arc::clone(snapshot),
            bytes_max,
            unread,
            unstored: traces,
            waiting: HashMap::new(),
            waiting_held: Reservation::new(&context.budget),
            finished: VecDeque::new(),
            finished_held: Reservation::new(&context.budget),
            reading: None,
            _lists_held: lists_held,
        };
        Ok(Self {
            snapshot,
            context,
            places: places.into(),
            collector: Some(collector),
            stats,
        })
    }

    /// The next trace that has spans, in no particular order. The caller charges it.
    ///
    /// Errors, cancel: budget errors. The lookup has then ended.
    #[boxed::future]
    pub async fn next(&mut self) -> Result<Option<(TraceId, WholeTrace)>> {
        while let Some(mut collector) = self.collector.take().filter(|_| self.stats.missing.is_empty()) {
            if let Some((trace, whole)) = collector.finished.pop_front() {
                collector.finished_held.shrink(whole.spans.heap_bytes());
                self.collector = Some(collector);
                return Ok(Some((trace, whole)));
            }
            let mut fetched = None;
            if collector.reading.is_none() {
                match self.places.pop_front() {
                    Some(place) => fetched = self.fetch(place).await,
                    None if collector.unstored.is_empty() => break,
                    None => {}
                }
            }
            let advancing = self.context.compute(&self.snapshot.tenant, move |budget| {
                let problem = match collector.advance(fetched, budget) {
                    Ok(()) => None,
                    Err(Failure::Unreadable(error)) => Some(chain(&error)),
                    Err(Failure::Budget(error)) => return Err(error),
                };
                Ok((collector, problem))
            });
            let (collector, problem) = advancing.await?;
            self.stats.note_unavailable(problem);
            self.collector = Some(collector);
        }
        Ok(None)
    }

    /// A row group, with the traces to be taken from it. Reports it if it is unreadable.
    async fn fetch(&mut self, place: Place) -> Option<(RowGroup, Vec<TraceId>)> {
        let reading = async {
            let open = place.open(self.snapshot, &self.context.blocks).await?;
            let checked = |stored: &RowGroup| stored.verify().map(|()| stored.clone());
            Ok::<_, shard::Error>(match open.block().local_row_group(place.group) {
                Some(local) => local,
                None => open.block().read_row_group(place.group, Columns::All, checked).await?,
            })
        };
        let stored = reading
            .await
            .map_err(|error| self.stats.note_unavailable([chain(&error)]));
        let stored = stored.ok()?;
        self.stats.row_groups += 1;
        self.stats.bytes += stored.bytes() as u64;
        Some((stored, place.traces))
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Unreadable(#[from] shard::Error),
    #[error(transparent)]
    Budget(#[from] query::Error),
}

fn memory_part(budget: &Budget) -> usize {
    usize::try_from(budget.limits().memory_max / MEMORY_PARTS)
        .unwrap_or(usize::MAX)
        .min(32 << 20)
}

impl Collector {
    /// Finishes some traces: of the `fetched` row group, of the one that is being read, or else of the live tables.
    fn advance(&mut self, fetched: Option<(RowGroup, Vec<TraceId>)>, budget: &Budget) -> Result<(), Failure> {
        if let Some((stored, traces)) = fetched {
            self.reading = Some(Reading::new(stored, &traces, budget)?);
        }
        let Some(mut reading) = self.reading.take() else {
            while self.finished_held.bytes() < memory_part(budget)
                && let Some(trace) = self.unstored.pop()
            {
                budget.check()?;
                self.finish(trace, empty_trace())?;
            }
            return Ok(());
        };
        reading.pieces.retain(|(trace, _)| self.unread.contains_key(trace));
        if let Some((rows, numbers)) = reading.next_slice()? {
            let writer = rows.writer();
            while self.finished_held.bytes() < memory_part(budget)
                && let Some((trace, piece)) = reading.pieces.pop_front_if(|(_, piece)| piece.end <= numbers.end)
            {
                budget.check()?;
                let mut whole = self.take_waiting(trace);
                let piece = piece.start - numbers.start..piece.end - numbers.start;
                copy_spans(&writer, piece, &mut whole, self.bytes_max)?;
                self.put(trace, whole, budget)?;
            }
            drop(writer);
            reading.slice = Some((rows, numbers));
        }
        self.reading = Some(reading).filter(|reading| !reading.pieces.is_empty());
        Ok(())
    }

    fn take_waiting(&mut self, trace: TraceId) -> WholeTrace {
        let Some(whole) = self.waiting.remove(&trace) else {
            return empty_trace();
        };
        self.waiting_held.shrink(whole.spans.heap_bytes());
        whole
    }

    /// Takes a trace to which one more piece was added.
    fn put(&mut self, trace: TraceId, whole: WholeTrace, budget: &Budget) -> Result<(), Failure> {
        let unread = self.unread.remove(&trace).unwrap_or(1) - 1;
        if unread == 0 {
            return self.finish(trace, whole);
        }
        let bytes = whole.spans.heap_bytes();
        if !whole.is_truncated && self.waiting_held.bytes() + bytes <= memory_part(budget) {
            self.waiting_held.grow(bytes)?;
            self.waiting.insert(trace, whole);
            self.unread.insert(trace, unread);
        }
        Ok(())
    }

    fn finish(&mut self, trace: TraceId, mut whole: WholeTrace) -> Result<(), Failure> {
        for live in self.snapshot.chunks() {
            live.read(|table| copy_live(table, &[trace], &mut whole, self.bytes_max))?;
        }
        if !whole.is_truncated && !whole.spans.is_empty() {
            whole.fold();
            self.finished_held.grow(whole.spans.heap_bytes())?;
            self.finished.push_back((trace, whole));
        }
        Ok(())
    }
}

fn empty_trace() -> WholeTrace {
    WholeTrace {
        spans: SpanTable::new(),
        ..WholeTrace::default()
    }
}

impl Reading {
    fn new(stored: RowGroup, traces: &[TraceId], budget: &Budget) -> Result<Self, Failure> {
        let held = budget.reserve(stored.bytes())?;
        let (ordinals, ids) = stored.traces().map_err(shard::Error::from)?;
        let mut pieces = VecDeque::new();
        let mut start = 0;
        for run in ordinals.chunk_by(|one, next| one == next) {
            let trace = ids[run[0] as usize];
            let end = start + run.len() as u32;
            pieces.extend(traces.binary_search(&trace).is_ok().then_some((trace, start..end)));
            start = end;
        }
        Ok(Self {
            stored,
            pieces,
            slice: None,
            held,
        })
    }

    /// Takes the decoded rows that have the next piece, and those after it that are near; `None` after the last.
    fn next_slice(&mut self) -> Result<Option<(SpanRows, Range<u32>)>, Failure> {
        let Some((_, first)) = self.pieces.front() else {
            return Ok(None);
        };
        if let Some(slice) = self.slice.take().filter(|(_, numbers)| first.end <= numbers.end) {
            return Ok(Some(slice));
        }
        let ends = self.pieces.iter().map(|(_, piece)| piece.end);
        let end = ends.take_while(|end| end - first.start <= SLICE_ROWS_MAX).last();
        let numbers = first.start..end.unwrap_or(first.end);
        // Decoded values take more than their encoded pages.
        let decoded = 2 * self.stored.plain_bytes() * numbers.len() / self.stored.len();
        self.held
            .resize(self.stored.bytes() + self.stored.decoding_bytes(Columns::All) + decoded)?;
        let rows = self.stored.spans(numbers.clone()).map_err(shard::Error::from)?;
        Ok(Some((rows, numbers)))
    }
}
