//! The head (memtable): live, unflushed spans of one shard, searchable the moment they are acknowledged.
//!
//! Each tenant has a sequence of chunks, each a [`SpanTable`] over a range of the shard's log. The last chunk is open
//! and accepts appends until the next cut; the others are immutable. All live spans of a trace are therefore in one
//! table, or in two while a cut is being flushed. Tenants never share a chunk, so no scan can show one tenant another's
//! spans.
//!
//! A cut becomes a block on local disk first, the spool; from then on its spans are read from there and their memory is
//! free. Once the catalog names the uploaded block, the spooled file is deleted. The tail of a shard is therefore,
//! oldest first: spooled blocks, then closed chunks of a cut that is being built, then open chunks.
//!
//! Invariants:
//! - ranges `(from, to]` of the parts of the tail ascend and do not overlap;
//! - a cut closes every open chunk, so each part lies wholly below or wholly above any watermark of the catalog;
//! - parts at or below [`Head::dropped_to`] are dropped; a reader with an older catalog view gets [`StaleCatalog`]
//!   instead of a gap;
//! - an append does not wait for a scan ([`deferred`]), and a chunk is closed only when it has all its spans;
//! - a chunk leaves the head only after its rows were counted for span metrics ([`crate::live::span_counter`]).
//!
//! Out of scope: driving the appends (`crate::live::shard_state`), querying a chunk (`search::chunk`).

mod deferred;
mod tail;

use std::any::Any;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hashbrown::HashMap;
use model::table::TraceSize;
use model::{LogIndex, SpanTable, TenantId, TraceId};
use parking_lot::{Mutex, RwLock};

pub(crate) use self::deferred::DeferredAppend;
use self::deferred::{BRIEF_WAIT, Queue, off_runtime};
use self::tail::Filled;
pub use self::tail::{LiveTable, Tail};
use crate::error::StaleCatalog;
use crate::live::span_counter::{SpanCounter, UncountedRows};
use crate::live::spool::SpooledBlock;

/// Heap bytes after which a chunk closes without a cut. Offsets into a column are 32 bits wide, so no column may reach
/// 4 GiB; one request adds at most 64 MiB. Reached only if the settings flush too rarely.
pub const CHUNK_BYTES_MAX: usize = 1 << 30;

/// Spans of one tenant from the log range `(from, to]`.
#[derive(Debug)]
pub struct HeadChunk {
    from: LogIndex,
    to: AtomicU64,
    heap_bytes: AtomicUsize,
    /// The expanded size of its LLM messages.
    message_bytes: AtomicU64,
    traces: AtomicUsize,
    largest_trace_bytes: AtomicU64,
    largest_trace_spans: AtomicU32,
    table: RwLock<SpanTable>,
    /// The size of `table` after its last append. Taking a tail blocks appends, so it must not wait for the table.
    filled: Mutex<Filled>,
    deferred: Queue,
    uncounted: Mutex<UncountedRows>,
    attachment: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl HeadChunk {
    fn new(from: LogIndex) -> Self {
        let table = SpanTable::new();
        Self {
            from,
            to: AtomicU64::new(from.0),
            heap_bytes: AtomicUsize::new(0),
            message_bytes: AtomicU64::new(0),
            traces: AtomicUsize::new(0),
            largest_trace_bytes: AtomicU64::new(0),
            largest_trace_spans: AtomicU32::new(0),
            filled: Mutex::new(Filled::of(&table)),
            table: RwLock::new(table),
            deferred: Queue::default(),
            uncounted: Mutex::default(),
            attachment: OnceLock::new(),
        }
    }

    /// A chunk outside any head, for a sub-batch whose spans are counted but not stored.
    pub(crate) fn detached(table: SpanTable) -> Self {
        Self {
            filled: Mutex::new(Filled::of(&table)),
            table: RwLock::new(table),
            ..Self::new(LogIndex(0))
        }
    }

    fn count_spans(&self, tenant: &TenantId, counter: &dyn SpanCounter) {
        let uncounted = self.uncounted.lock().take();
        if !uncounted.is_empty() {
            counter.count(tenant, self, &uncounted);
        }
    }

    /// The spans. Hold the guard no longer than one scan: later queries wait for it, to see the spans that have come meanwhile.
    pub fn table(&self) -> parking_lot::RwLockReadGuard<'_, SpanTable> {
        let table = self.table.try_read_for(BRIEF_WAIT);
        table.unwrap_or_else(|| off_runtime(|| self.table.read()))
    }

    /// The log index after which the chunk starts; it identifies the chunk within its shard and tenant.
    pub fn from(&self) -> LogIndex {
        self.from
    }

    /// The index of the last entry with spans in this chunk.
    pub fn to(&self) -> LogIndex {
        LogIndex(self.to.load(Ordering::Acquire))
    }
}

/// The chunks of one tenant, oldest first.
pub type Chunks = Vec<Arc<HeadChunk>>;

#[derive(Debug, Default)]
struct TenantHead {
    chunks: Chunks,
    /// Whether the last chunk accepts appends.
    open: bool,
}

#[derive(Debug, Default)]
struct State {
    tenants: HashMap<TenantId, TenantHead>,
    /// Oldest first.
    spooled: Vec<Arc<SpooledBlock>>,
    /// Every entry up to this index is in `spooled` or was dropped.
    spooled_to: LogIndex,
    dropped_to: LogIndex,
}

impl State {
    /// Whether every part lies wholly above or wholly below the watermark. A chunk that is open has no end yet.
    fn fits(&self, watermark: LogIndex) -> bool {
        let spooled = self.spooled.iter().map(|block| block.range());
        let mut closed = spooled
            .map(|range| (range.from, range.to))
            .chain(self.closed_chunks().map(|chunk| (chunk.from, chunk.to())));
        closed.all(|(from, to)| to <= watermark || watermark <= from)
            && self.open_chunks().all(|chunk| watermark <= chunk.from)
    }

    fn open_chunks(&self) -> impl Iterator<Item = &Arc<HeadChunk>> {
        let open = self.tenants.values().filter(|head| head.open);
        open.filter_map(|head| head.chunks.last())
    }

    fn closed_chunks(&self) -> impl Iterator<Item = &Arc<HeadChunk>> {
        self.tenants
            .values()
            .flat_map(|head| &head.chunks[..head.chunks.len() - usize::from(head.open)])
    }
}

/// A tenant's traces in memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LiveTraces {
    /// The number of traces; a trace that spans a cut counts twice.
    pub count: usize,
    /// Upper bounds on the bytes and the spans of any trace.
    pub largest: TraceSize,
}

#[derive(Debug, Default)]
pub struct Head {
    state: RwLock<State>,
    counter: Option<Arc<dyn SpanCounter>>,
    /// Serializes passes that count spans.
    counting: Mutex<()>,
    heap_bytes: AtomicUsize,
    spans: AtomicUsize,
}

/// Live spans cut from the log range `(from, to]`, per tenant. Still readable in the head until dropped.
#[derive(Debug, Clone)]
pub struct Cut {
    /// Exclusive.
    pub from: LogIndex,
    /// Inclusive.
    pub to: LogIndex,
    /// In tenant order, so that the same log gives the same block.
    pub tenants: Vec<(TenantId, Chunks)>,
}

impl Head {
    /// Sets the counter for the rows that [`Head::append`] marks.
    pub(crate) fn counted_by(mut self, counter: Arc<dyn SpanCounter>) -> Self {
        self.counter = Some(counter);
        self
    }

    /// Appends spans of log entry `index` to the tenant's open chunk. `arrived` marks them for span metrics, with their
    /// arrival time on the monotonic clock.
    ///
    /// `fill` appends to the table it is given and must not fail half-way through a span. Calls come from one thread at a
    /// time, in log order.
    pub(crate) fn append<T, E>(
        &self,
        index: LogIndex,
        tenant: &TenantId,
        arrived: Option<Duration>,
        fill: impl FnOnce(&mut SpanTable) -> Result<T, E>,
    ) -> Result<T, E> {
        let chunk = self.open_chunk(index, tenant);
        let mut table = self.complete_table(&chunk);
        let filled = self.fill(&chunk, &mut table, arrived, fill);
        let bytes = (chunk.heap_bytes.load(Ordering::Relaxed) as u64).max(chunk.message_bytes.load(Ordering::Relaxed));
        chunk.to.store(index.0, Ordering::Release);
        drop(table);
        if bytes >= CHUNK_BYTES_MAX as u64
            && let Some(head) = self.state.write().tenants.get_mut(tenant)
        {
            head.open = false;
        }
        filled
    }

    /// Takes the place of [`Head::append`] if that would have to wait; otherwise returns false.
    pub(crate) fn defer(&self, index: LogIndex, tenant: &TenantId, append: impl FnOnce() -> DeferredAppend) -> bool {
        let chunk = self.open_chunk(index, tenant);
        let is_deferred =
            chunk.table.is_locked() && chunk.traces.load(Ordering::Relaxed) > 0 && chunk.deferred.push(append());
        if is_deferred {
            chunk.to.store(index.0, Ordering::Release);
        }
        is_deferred
    }

    /// Appends the deferred spans of one tenant, or of all. Waits for the scans that they wait for.
    pub(crate) fn catch_up(&self, tenant: Option<&TenantId>) {
        let chunks = match tenant {
            Some(tenant) => self.chunks_of(tenant),
            None => Vec::from_iter(self.state.read().open_chunks().cloned()),
        };
        for chunk in chunks.iter().filter(|chunk| chunk.deferred.size().bytes > 0) {
            drop(self.complete_table(chunk));
        }
    }

    /// Locks a chunk's table for writing, and appends its deferred spans.
    fn complete_table<'c>(&self, chunk: &'c HeadChunk) -> parking_lot::RwLockWriteGuard<'c, SpanTable> {
        let table = chunk.table.try_write();
        let mut table = table.unwrap_or_else(|| off_runtime(|| chunk.table.write()));
        chunk
            .deferred
            .drain(|append| self.fill(chunk, &mut table, append.arrived, append.fill));
        table
    }

    /// Lets `fill` append to the chunk's `table`, and counts the added spans.
    fn fill<T>(
        &self,
        chunk: &HeadChunk,
        table: &mut SpanTable,
        arrived: Option<Duration>,
        fill: impl FnOnce(&mut SpanTable) -> T,
    ) -> T {
        let rows_before = table.len();
        let filled = fill(table);
        let (rows, bytes) = (table.len(), table.heap_bytes());
        if let Some(arrived) = arrived {
            chunk.uncounted.lock().push(rows_before as u32..rows as u32, arrived);
        }
        *chunk.filled.lock() = Filled::of(table);
        let message_bytes = table.llm_messages().expanded_bytes();
        chunk.message_bytes.store(message_bytes, Ordering::Relaxed);
        let largest = table.largest_trace();
        chunk.traces.store(table.traces().len(), Ordering::Relaxed);
        chunk.largest_trace_bytes.store(largest.bytes, Ordering::Relaxed);
        chunk.largest_trace_spans.store(largest.spans, Ordering::Relaxed);
        self.spans.fetch_add(rows - rows_before, Ordering::Relaxed);
        let bytes_before = chunk.heap_bytes.swap(bytes, Ordering::Relaxed);
        // Tables only grow while they are open.
        self.heap_bytes
            .fetch_add(bytes.saturating_sub(bytes_before), Ordering::Relaxed);
        filled
    }

    fn open_chunk(&self, index: LogIndex, tenant: &TenantId) -> Arc<HeadChunk> {
        if let Some(head) = self.state.read().tenants.get(tenant)
            && head.open
            && let Some(chunk) = head.chunks.last()
        {
            return Arc::clone(chunk);
        }
        let mut state = self.state.write();
        let head = state.tenants.entry(tenant.clone()).or_default();
        let chunk = Arc::new(HeadChunk::new(LogIndex(index.0.saturating_sub(1))));
        head.chunks.push(Arc::clone(&chunk));
        head.open = true;
        chunk
    }

    /// The tenant's spans above `watermark`, without the deferred ones. The caller blocks appends meanwhile.
    pub(crate) fn tail(&self, tenant: &TenantId, watermark: LogIndex) -> Result<Tail, StaleCatalog> {
        let state = self.state.read();
        let dropped_to = state.dropped_to;
        if watermark < dropped_to || !state.fits(watermark) {
            return Err(StaleCatalog { dropped_to });
        }
        let chunks = state.tenants.get(tenant).into_iter().flat_map(|head| &head.chunks);
        // An open chunk may have been opened for an entry that is not appended yet.
        let chunks = chunks
            .filter(|chunk| chunk.from >= watermark)
            .map(LiveTable::new)
            .collect();
        let spooled = state
            .spooled
            .iter()
            .filter(|block| block.range().from >= watermark && block.holds(tenant));
        Ok(Tail {
            spooled: spooled.map(Arc::clone).collect(),
            chunks,
        })
    }

    /// Closes every open chunk and returns the chunks of the log range `(watermark, applied]`. The caller blocks
    /// appends meanwhile.
    pub fn cut(&self, applied: LogIndex) -> Cut {
        self.catch_up(None);
        let mut state = self.state.write();
        let from = state.spooled_to;
        let mut tenants: Vec<_> = state
            .tenants
            .iter_mut()
            .map(|(tenant, head)| {
                head.open = false;
                (tenant.clone(), head.chunks.clone())
            })
            .collect();
        tenants.sort_by(|a, b| a.0.cmp(&b.0));
        Cut {
            from,
            to: applied.max(from),
            tenants,
        }
    }

    /// Replaces a cut's chunks with the block built from them.
    pub fn spool(&self, block: Arc<SpooledBlock>) {
        let to = block.range().to;
        let mut state = self.state.write();
        state.spooled.push(block);
        state.spooled_to = state.spooled_to.max(to);
        self.drop_chunks(state, to);
    }

    /// The oldest spooled block: the next to be uploaded.
    pub fn oldest_spooled(&self) -> Option<Arc<SpooledBlock>> {
        self.state.read().spooled.first().map(Arc::clone)
    }

    /// Number of spooled blocks that await upload.
    pub fn spooled_blocks(&self) -> usize {
        self.state.read().spooled.len()
    }

    /// Drops everything up to `watermark`, which blocks in the catalog cover.
    pub fn drop_to(&self, watermark: LogIndex) {
        let mut state = self.state.write();
        state.dropped_to = state.dropped_to.max(watermark);
        state.spooled_to = state.spooled_to.max(watermark);
        state.spooled.retain(|block| block.range().to > watermark);
        self.drop_chunks(state, watermark);
    }

    fn drop_chunks(&self, mut state: parking_lot::RwLockWriteGuard<'_, State>, to: LogIndex) {
        let mut dropped = Vec::new();
        state.tenants.retain(|tenant, head| {
            // An open chunk may be receiving an entry that its end does not show yet. A cut closes the chunks that it
            // covers, so an open chunk is above the watermark, or was covered by another node's block and will be
            // replayed from the log.
            let open = if head.open { head.chunks.pop() } else { None };
            head.chunks.retain(|chunk| {
                let keep = chunk.to() > to;
                if !keep {
                    dropped.push((tenant.clone(), Arc::clone(chunk)));
                }
                keep
            });
            head.chunks.extend(open);
            !head.chunks.is_empty()
        });
        drop(state);
        // A query may still hold the chunk; its memory counts as freed anyway.
        for (tenant, chunk) in dropped {
            if let Some(counter) = &self.counter {
                chunk.count_spans(&tenant, &**counter);
            }
            self.heap_bytes
                .fetch_sub(chunk.heap_bytes.load(Ordering::Relaxed), Ordering::Relaxed);
            self.spans.fetch_sub(chunk.table().len(), Ordering::Relaxed);
        }
    }

    /// The span metrics counter, if enabled.
    pub(crate) fn counter(&self) -> Option<&dyn SpanCounter> {
        self.counter.as_deref()
    }

    /// Counts the pending rows for span metrics. Waits for concurrent passes, because the next reader of the series
    /// relies on all earlier rows being counted.
    pub(crate) fn count_spans(&self) {
        let Some(counter) = &self.counter else { return };
        let _counting = self.counting.lock();
        self.catch_up(None);
        let state = self.state.read();
        let chunks = state.tenants.iter().flat_map(|(tenant, head)| {
            let chunks = head.chunks.iter().map(Arc::clone);
            chunks.map(move |chunk| (tenant.clone(), chunk))
        });
        let chunks: Vec<_> = chunks.collect();
        drop(state);
        for (tenant, chunk) in chunks {
            chunk.count_spans(&tenant, &**counter);
        }
    }

    /// Whether every part of the tail lies wholly above or wholly below the watermark. False if a former leader's flush
    /// ended inside a replayed chunk; the tail must then be replayed from the watermark.
    pub fn fits(&self, watermark: LogIndex) -> bool {
        self.state.read().fits(watermark)
    }

    /// Clears the head and restarts it after `watermark`, or after the last dropped index if that is later. Called when
    /// another node leads the shard, or before the log is replayed. The caller blocks appends meanwhile.
    pub fn restart(&self, watermark: LogIndex) {
        self.catch_up(None);
        let mut state = self.state.write();
        state.spooled.clear();
        for head in state.tenants.values_mut() {
            head.open = false;
        }
        state.dropped_to = state.dropped_to.max(watermark);
        state.spooled_to = state.dropped_to;
        self.drop_chunks(state, LogIndex(u64::MAX));
    }

    /// Whether the next cut starts at a boundary of the tail's parts. False if another node's block covers only some of
    /// a part.
    pub fn can_be_cut(&self) -> bool {
        let state = self.state.read();
        state.fits(state.spooled_to)
    }

    /// The index up to which the log is covered by the catalog and was dropped from the tail.
    pub fn dropped_to(&self) -> LogIndex {
        self.state.read().dropped_to
    }

    /// The heap bytes of the live spans.
    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes.load(Ordering::Relaxed)
    }

    /// The bytes to which the LLM messages of the open chunks expand.
    pub fn message_bytes(&self) -> u64 {
        let state = self.state.read();
        state
            .open_chunks()
            .map(|chunk| chunk.message_bytes.load(Ordering::Relaxed))
            .sum()
    }

    /// The size of each of these traces, in their order, as `trace_bytes_max` counts it. Waits for running and deferred appends.
    pub fn live_sizes(&self, tenant: &TenantId, traces: &[TraceId], trace_bytes_max: u64) -> Vec<TraceSize> {
        self.catch_up(Some(tenant));
        let mut sizes = vec![TraceSize::default(); traces.len()];
        for chunk in self.chunks_of(tenant) {
            let table = chunk.table();
            for (size, trace) in sizes.iter_mut().zip(traces) {
                if let Some(found) = table.find_trace(trace) {
                    let part = table.trace_size(found);
                    size.bytes += part.bytes;
                    if model::llm_messages::count_once(trace_bytes_max) {
                        size.bytes -= table.repeated_bytes(found);
                    }
                    size.spans += part.spans;
                }
            }
        }
        sizes
    }

    /// The number of the tenant's traces in memory, and an upper bound on their size. Takes no table lock.
    pub fn live_traces(&self, tenant: &TenantId) -> LiveTraces {
        let mut live = LiveTraces::default();
        for chunk in self.chunks_of(tenant) {
            // Read first, because its spans may move into the table meanwhile.
            let deferred = chunk.deferred.size();
            live.count += chunk.traces.load(Ordering::Relaxed);
            live.largest.bytes += chunk.largest_trace_bytes.load(Ordering::Relaxed) + deferred.bytes;
            live.largest.spans += chunk.largest_trace_spans.load(Ordering::Relaxed) + deferred.spans;
        }
        live
    }

    fn chunks_of(&self, tenant: &TenantId) -> Chunks {
        let state = self.state.read();
        let head = state.tenants.get(tenant);
        head.map(|head| head.chunks.clone()).unwrap_or_default()
    }

    /// Number of live spans.
    pub fn spans(&self) -> usize {
        self.spans.load(Ordering::Relaxed)
    }

    /// Tenants that have live spans, in memory or in a spooled block. May contain duplicates.
    pub fn tenants(&self) -> Vec<TenantId> {
        let state = self.state.read();
        let sections = state.spooled.iter().flat_map(|block| &block.summary().sections);
        let spooled = sections.map(|section| &section.tenant);
        state.tenants.keys().chain(spooled).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Barrier;
    use std::sync::atomic::AtomicBool;

    use test_spans::otlp::encoded_span;

    use super::*;
    use crate::live::span_counter::RowsToCount;

    fn append(head: &Head, index: u64, tenant: &str, ids: &[u8]) {
        let tenant = TenantId::new(tenant).unwrap();
        head.append(LogIndex(index), &tenant, None, |table| {
            for id in ids {
                table.append(0, 0, &encoded_span(*id, "")).unwrap();
            }
            Ok::<_, Infallible>(())
        })
        .unwrap();
    }

    fn live(head: &Head, tenant: &str, watermark: u64) -> Result<Vec<u8>, StaleCatalog> {
        let chunks = head.tail(&TenantId::new(tenant).unwrap(), LogIndex(watermark))?.chunks;
        Ok(chunks
            .iter()
            .flat_map(|chunk| chunk.read(|table| table.span_id().to_vec()))
            .map(|id| id[0])
            .collect())
    }

    #[test]
    fn a_cut_partitions_the_log_for_every_reader() {
        let head = Head::default();
        append(&head, 1, "a", &[1, 2]);
        append(&head, 2, "b", &[3]);
        let cut = head.cut(LogIndex(2));
        append(&head, 3, "a", &[4]);
        assert_eq!((cut.from, cut.to, cut.tenants.len()), (LogIndex(0), LogIndex(2), 2));

        // The block is not in the catalog yet, so all spans are live.
        assert_eq!(live(&head, "a", 0), Ok(vec![1, 2, 4]));
        // The block is in the catalog, but the head has not dropped the chunks yet: only spans above the watermark are
        // live.
        assert_eq!(live(&head, "a", 2), Ok(vec![4]));
        head.drop_to(LogIndex(2));
        assert_eq!(live(&head, "a", 2), Ok(vec![4]));
        assert_eq!(live(&head, "b", 2), Ok(vec![]));
        // A reader with the old catalog gets an error, not a gap.
        assert_eq!(
            live(&head, "a", 0),
            Err(StaleCatalog {
                dropped_to: LogIndex(2)
            })
        );
        assert_eq!(head.spans(), 1);
    }

    #[test]
    fn a_tail_never_shows_later_spans() {
        let head = Head::default();
        append(&head, 1, "a", &[1, 2]);
        let tail = head.tail(&TenantId::new("a").unwrap(), LogIndex(0)).unwrap();
        append(&head, 2, "a", &[3]);
        assert_eq!(tail.chunks[0].read(|table| table.span_id().to_vec()), [[1; 8], [2; 8]]);
    }

    #[test]
    fn tenants_do_not_share_chunks() {
        let head = Head::default();
        append(&head, 1, "a", &[1]);
        append(&head, 1, "b", &[2]);
        assert_eq!(live(&head, "a", 0), Ok(vec![1]));
        assert_eq!(live(&head, "b", 0), Ok(vec![2]));
        assert_eq!(live(&head, "c", 0), Ok(vec![]));
    }

    #[test]
    fn dropping_chunks_keeps_a_concurrently_appended_entry() {
        let head = Head::default();
        append(&head, 1, "a", &[1]);
        head.cut(LogIndex(1));
        std::thread::scope(|scope| {
            let tenant = TenantId::new("a").unwrap();
            let appended = head.append(LogIndex(2), &tenant, None, |table| {
                // The cut's block is committed during this append.
                scope.spawn(|| head.drop_to(LogIndex(1)));
                while head.dropped_to() < LogIndex(1) {
                    std::thread::yield_now();
                }
                table.append(0, 0, &encoded_span(2, ""))
            });
            appended.unwrap();
        });
        assert_eq!(live(&head, "a", 1), Ok(vec![2]));
        assert_eq!(head.cut(LogIndex(2)).tenants.len(), 1);
        assert_eq!(head.spans(), 1);
    }

    #[derive(Debug)]
    struct SlowCounter {
        begun: Barrier,
        is_done: AtomicBool,
    }

    impl SpanCounter for SlowCounter {
        fn is_on(&self, _: &TenantId) -> bool {
            true
        }

        fn count(&self, _: &TenantId, _: &HeadChunk, _: &[RowsToCount]) {
            self.begun.wait();
            for _ in 0..1000 {
                std::thread::yield_now();
            }
            self.is_done.store(true, Ordering::SeqCst);
        }

        fn on_leadership_lost(&self) {}
    }

    #[test]
    fn counting_spans_waits_for_concurrent_passes() {
        let counter = Arc::new(SlowCounter {
            begun: Barrier::new(2),
            is_done: AtomicBool::new(false),
        });
        let shared_counter: Arc<dyn SpanCounter> = Arc::<SlowCounter>::clone(&counter);
        let head = Head::default().counted_by(shared_counter);
        let tenant = TenantId::new("a").unwrap();
        let fill = |table: &mut SpanTable| table.append(0, 0, &encoded_span(1, ""));
        head.append(LogIndex(1), &tenant, Some(Duration::ZERO), fill).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| head.count_spans());
            counter.begun.wait();
            head.count_spans();
            assert!(counter.is_done.load(Ordering::SeqCst));
        });
    }

    #[test]
    fn memory_is_counted_down_to_zero() {
        let head = Head::default();
        for index in 1..50 {
            append(&head, index, "a", &[index as u8]);
        }
        assert!(head.heap_bytes() > 0);
        head.cut(LogIndex(49));
        head.drop_to(LogIndex(49));
        assert_eq!((head.heap_bytes(), head.spans()), (0, 0));
    }
}
