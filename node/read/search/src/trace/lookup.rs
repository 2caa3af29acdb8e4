//! Locates traces by id in the blocks of a snapshot and reads their spans.
//!
//! However many blocks there are, a lookup takes at most two dependent reads. Open blocks are checked with their
//! filters in memory. Other blocks are found through the merged trace-id indexes, whose directories are kept in memory:
//!
//! ```text
//! covered by an index   a page of the index ─► the row group, beside the block's own index
//! not covered           the block's index and filter ─► the row group
//! ```
//! An unreadable index only slows the lookup: its blocks are then read one by one.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use block::{Columns, RowGroup, SpanRows};
use catalog::BlockRecord;
use futures::future::BoxFuture;
use futures::stream::{self, Stream, StreamExt as _};
use model::TraceId;
use parking_lot::Mutex;
use query::budget::Budget;
use shard::Result;
use shard::read::blocks::{Blocks, OpenBlock, OpenIndex};

use super::TraceSources;
use crate::error::{chain, unreadable};
use crate::snapshot::Snapshot;

/// Maximum concurrent block reads. Row groups found through indexes have a separate limit of the same size.
pub(super) const CONCURRENT_READS: usize = 16;

/// The spans read from one block, and the read cost.
#[derive(Debug, Default)]
pub(super) struct BlockSpans {
    pub(super) rows: Vec<SpanRows>,
    pub(super) bytes: u64,
    pub(super) reads: u64,
}

/// A block's spans, or a human-readable description of the read failure.
pub(super) type Found = Result<BlockSpans, String>;

type Reading<'a> = BoxFuture<'a, Found>;

/// An index, and the blocks that this lookup resolves through it, by their numbers in the index.
struct IndexLookup {
    index: Arc<OpenIndex>,
    covered: HashMap<u32, Arc<BlockRecord>>,
}

/// Looks up a trace in blocks, as opposed to the heads. Reads are lazy.
#[derive(Clone, Copy)]
pub(super) struct Lookup<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) blocks: &'a Arc<Blocks>,
    pub(super) trace: TraceId,
    pub(super) budget: &'a Budget,
    /// Set once a row group did not fit into the budget. Unlike an unreadable one, it fails the lookup.
    pub(super) refusal: &'a Mutex<Option<query::Error>>,
}

impl<'a> Lookup<'a> {
    /// Pieces of the trace, in no particular order.
    pub(super) async fn pieces(self, places: TraceSources) -> impl Stream<Item = Found> + 'a {
        let mut readings = Vec::new();
        let mut indexes = Vec::new();
        if places.recent {
            self.read_spooled_blocks(&mut readings);
        }
        if places.blocks {
            let closed = self.read_open_blocks(places, &mut readings);
            let closed = self.assign_to_indexes(closed, &mut indexes).await;
            readings.extend(closed.into_iter().map(|record| self.read_closed(record)));
        }
        let directly = stream::iter(readings).buffered(CONCURRENT_READS);
        let through_indexes = stream::iter(indexes)
            .map(move |lookup| self.find(lookup))
            .buffered(CONCURRENT_READS)
            .flat_map(stream::iter)
            .buffered(CONCURRENT_READS);
        stream::select(directly, through_indexes)
    }

    fn read_spooled_blocks(self, readings: &mut Vec<Reading<'a>>) {
        let tenant = &self.snapshot.tenant;
        for spooled in self.snapshot.spooled() {
            let Some(section) = spooled.section_of(tenant) else {
                continue;
            };
            if !spooled.holds_trace(tenant, &self.trace) {
                continue;
            }
            readings.push(Box::pin(async move {
                let read = async {
                    let open = self.blocks.open_spooled(spooled, section).await?;
                    self.read_open(&open).await
                };
                read.await
                    .map_err(|error| format!("a block that waits for its upload: {}", chain(&error)))
            }));
        }
    }

    /// Adds reads for the open blocks that may hold the trace. Returns the blocks that are not open.
    fn read_open_blocks(self, places: TraceSources, readings: &mut Vec<Reading<'a>>) -> Vec<Arc<BlockRecord>> {
        let mut closed = Vec::new();
        let records = self.snapshot.blocks_in(places.window);
        let hash = self.snapshot.tenant.placement_hash(&self.trace);
        let may_hold =
            |record: &&Arc<BlockRecord>| record.may_contain(&self.trace) && record.may_hold_hashes(Some((hash, hash)));
        for record in records.filter(may_hold).map(Arc::clone) {
            match self.blocks.cached(record.id) {
                Some(open) if open.may_contain_trace(&self.trace) => {
                    readings.push(Box::pin(async move { found_in(&record, self.read_open(&open).await) }));
                }
                Some(_) => {}
                None => closed.push(record),
            }
        }
        closed
    }

    /// Assigns the `closed` blocks to the indexes that cover them, and returns the blocks that no index covers. Reads
    /// only index directories that are not in memory.
    async fn assign_to_indexes(
        self,
        mut closed: Vec<Arc<BlockRecord>>,
        lookups: &mut Vec<IndexLookup>,
    ) -> Vec<Arc<BlockRecord>> {
        if closed.is_empty() {
            return closed;
        }
        let records = self.snapshot.view.trace_indexes_of(&self.snapshot.tenant);
        let hash = self.snapshot.tenant.placement_hash(&self.trace);
        let records: Vec<_> = records
            .filter(|index| index.may_hold_hash(hash))
            .map(Arc::clone)
            .collect();
        let opened = records.iter().map(|record| self.blocks.open_index(record));
        for index in futures::future::join_all(opened).await {
            let index = match index {
                Ok(index) => index,
                Err(error) => {
                    warn_unreadable_index(&error);
                    continue;
                }
            };
            let mut covered = HashMap::new();
            closed.retain(|record| match index.number_of(record) {
                Some(number) => covered.insert(number, Arc::clone(record)).is_some(),
                None => true,
            });
            if !covered.is_empty() {
                lookups.push(IndexLookup { index, covered });
            }
        }
        closed
    }

    /// Looks the trace up in an index, and returns the reads of the row groups that it names.
    async fn find(self, lookup: IndexLookup) -> Vec<Reading<'a>> {
        let places = match lookup.index.find(&self.trace).await {
            Ok(places) => BTreeSet::from_iter(places),
            Err(error) => {
                warn_unreadable_index(&error);
                return lookup
                    .covered
                    .into_values()
                    .map(|record| self.read_closed(record))
                    .collect();
            }
        };
        let mut readings: Vec<Reading<'a>> = Vec::new();
        for place in places {
            // The index may list a block that was removed from the catalog.
            let Some(record) = lookup.covered.get(&place.block).map(Arc::clone) else {
                continue;
            };
            readings.push(match lookup.index.row_group(place) {
                Some(range) => Box::pin(async move {
                    let read = self.read_place(&record, place.row_group as usize, range);
                    found_in(&record, read.await)
                }),
                None => self.read_closed(record),
            });
        }
        readings
    }

    /// Reads one row group, concurrently with opening its block.
    async fn read_place(self, record: &Arc<BlockRecord>, group: usize, range: Range<u64>) -> Result<BlockSpans> {
        let (view, bytes) = (&self.snapshot.view, range.end - range.start);
        let opening = self.blocks.open(view, record);
        let (open, fetched) = futures::join!(opening, self.blocks.read_raw(view, record, range));
        let (open, (object, fetched)) = (open?, fetched?);
        let first = RowGroup::from_bytes(&object, Arc::clone(open.index()), group, fetched);
        let rows = match first.and_then(|row_group| self.spans(&row_group)) {
            // A bit may have flipped in transit, so read again.
            Err(error) if error.kind() == block::Kind::Corrupt => self.read_group(&open, group).await?,
            read => read?,
        };
        let rows = Vec::from_iter(rows);
        Ok(BlockSpans { rows, bytes, reads: 1 })
    }

    /// Reads a block without the help of an index.
    fn read_closed(self, record: Arc<BlockRecord>) -> Reading<'a> {
        Box::pin(async move {
            let read = async {
                let open = self.blocks.open(&self.snapshot.view, &record).await?;
                self.read_open(&open).await
            };
            found_in(&record, read.await)
        })
    }

    /// Reads the trace's row groups of an open block concurrently.
    async fn read_open(self, open: &OpenBlock) -> Result<BlockSpans> {
        let mut piece = BlockSpans::default();
        if !open.may_contain_trace(&self.trace) {
            return Ok(piece);
        }
        let reading = open.groups_of_trace(&self.trace).map(|group| async move {
            let bytes = open.index().fences().get(group).map_or(0, |fence| fence.length);
            let rows = self.read_group(open, group).await?;
            // Decoding a row group takes milliseconds; cached row groups would otherwise be decoded without ever
            // yielding.
            tokio::task::yield_now().await;
            Ok::<_, block::Error>((rows, bytes))
        });
        let mut read = std::pin::pin!(stream::iter(reading).buffered(CONCURRENT_READS));
        while let Some(group) = read.next().await {
            let (rows, bytes) = group?;
            piece.rows.extend(rows);
            piece.bytes += bytes;
            piece.reads += 1;
        }
        Ok(piece)
    }

    async fn read_group(self, open: &OpenBlock, group: usize) -> block::Result<Option<SpanRows>> {
        let read = |row_group: &RowGroup| self.spans(row_group);
        match open.block().local_row_group(group).map(|local| read(&local)) {
            Some(Ok(spans)) => Ok(spans),
            Some(Err(_)) | None => open.block().read_row_group(group, Columns::All, read).await,
        }
    }

    fn spans(self, row_group: &RowGroup) -> block::Result<Option<SpanRows>> {
        let rows = row_group.trace_rows(&self.trace)?;
        let Some(rows) = rows else { return Ok(None) };
        match self
            .budget
            .reserve(row_group.bytes() + row_group.decoding_bytes(Columns::All))
        {
            Ok(_decoding) => row_group.spans(rows).map(Some),
            Err(refusal) => {
                *self.refusal.lock() = Some(refusal);
                Ok(None)
            }
        }
    }
}

fn found_in(record: &BlockRecord, read: Result<BlockSpans>) -> Found {
    read.map_err(|error| unreadable(record, &error))
}

pub(super) fn warn_unreadable_index(error: &shard::Error) {
    tracing::warn!(
        error = error as &dyn std::error::Error,
        "a trace index cannot be read; the lookup reads its blocks one by one"
    );
}
