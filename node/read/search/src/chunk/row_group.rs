//! Reads one row group of a block for a query: fetches and decodes its columns.
//!
//! A column is fetched on first use, so a filter that matches nothing costs only its own column. Columns that the query
//! announces ([`Chunk::expect`]) are prefetched together. Decoded columns are kept while the chunk lives, and in the
//! [`Caches`] for other queries. If the block lies on this machine, nothing is fetched: the decoders read its pages ([`block::local`]).
//!
//! A chunk charges each of the file's columns once, wherever its bytes or values come from, so that a query costs the
//! same however warm the caches are.
//!
//! Fetching blocks the thread, so a chunk must not be used on the async runtime's threads.

mod attributes;
mod dictionaries;
mod messages;
mod owners;
mod parts;
mod prefetch;
mod pruning;
mod sorted;
mod source;
mod stored;
mod streamed;
mod together;
mod trees;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use block::{Columns, Fence, Field, RowGroup};
use futures::FutureExt as _;
use hashbrown::HashMap;
use model::Value;
use model::column::{Column, ColumnCow, Dict, OwnedValues, Seconds};
use parking_lot::Mutex;
use query::budget::{Budget, Reservation};
use query::source::{Chunk, ColumnRead, ColumnRef, Reuse};
use shard::read::blocks::OpenBlock;

pub(crate) use self::prefetch::prefetch_all;
pub(crate) use self::pruning::{is_among_groups_of, traces_in_row_group};
use self::stored::Stored;
use self::together::Fetching;
pub(crate) use self::together::read_together;
use super::gather::{last_values, only_rows};
use crate::caches::Caches;
use crate::caches::row_groups::{Cached, ColumnPart, Part, RowGroupKey, RowsPart, Traces, Trees};
use crate::fair_scheduler::CpuSlot;
use crate::stats::ScanStats;

/// If a query reads at most one in this many rows of a column, only those rows are decoded. Otherwise the whole column
/// is decoded and cached.
pub(super) const FEW_ROWS: usize = 16;

/// Attributes without a column of their own, by their keys.
type OverflowAttributes = HashMap<Vec<u8>, Vec<Column>>;

/// The resources that a scanning thread needs to read row groups.
#[derive(Debug, Clone)]
pub struct FetchContext {
    /// The thread's own runtime, so that the threads that its fetches start have its priority.
    pub runtime: tokio::runtime::Handle,
    /// Released while the thread waits for a fetch.
    pub slot: Arc<CpuSlot>,
    /// Charged for fetched bytes and for the memory of decoded columns.
    pub budget: Budget,
    pub caches: Arc<Caches>,
}

impl FetchContext {
    /// Waits for a read, releasing the CPU slot unless the data is cached.
    pub(crate) fn wait<T>(&self, reading: impl Future<Output = T>) -> T {
        let mut reading = std::pin::pin!(reading);
        let ready = {
            // Poll once first: a cache hit should not give up the CPU slot.
            let _guard = self.runtime.enter();
            reading.as_mut().now_or_never()
        };
        match ready {
            Some(read) => read,
            None => self.slot.while_released(|| self.runtime.block_on(reading)),
        }
    }
}

#[derive(Debug)]
pub struct RowGroupChunk {
    block: Arc<OpenBlock>,
    group: usize,
    fetch_context: FetchContext,
    traces: OnceLock<Arc<Traces>>,
    trees: OnceLock<Arc<Trees>>,
    seconds: OnceLock<Option<Arc<Seconds>>>,
    columns: Mutex<BTreeMap<ColumnRef, Arc<[Arc<Column>]>>>,
    overflow: OnceLock<OverflowAttributes>,
    /// How many overflow attributes were requested.
    overflow_requests: AtomicUsize,
    /// Prefetched, undecoded columns: their numbers in the file, and their bytes.
    prefetched: Mutex<Vec<(Vec<usize>, RowGroup)>>,
    fetching: Mutex<Fetching>,
    /// Set once the block has proved to have no local file, or a read of that file has failed.
    is_remote: AtomicBool,
    fetched: AtomicU64,
    fetches: AtomicU64,
    /// The file's columns in the order of their use, with repetitions: a cached part remembers those that it came from.
    used: Mutex<Vec<usize>>,
    /// The file's columns whose bytes were charged.
    charged: Mutex<BTreeSet<usize>>,
    held: Reservation,
    /// The part of `held` that no retained column uses: see [`streamed`].
    reserved: Mutex<usize>,
}

impl RowGroupChunk {
    /// Row group `group` of a block's section.
    pub fn new(block: Arc<OpenBlock>, group: usize, fetch_context: FetchContext) -> Self {
        Self {
            block,
            group,
            held: Reservation::new(&fetch_context.budget),
            fetch_context,
            traces: OnceLock::new(),
            trees: OnceLock::new(),
            seconds: OnceLock::new(),
            columns: Mutex::default(),
            overflow: OnceLock::new(),
            overflow_requests: AtomicUsize::new(0),
            prefetched: Mutex::default(),
            fetching: Mutex::default(),
            is_remote: AtomicBool::new(false),
            fetched: AtomicU64::new(0),
            fetches: AtomicU64::new(0),
            used: Mutex::default(),
            charged: Mutex::default(),
            reserved: Mutex::default(),
        }
    }

    /// Takes the columns that were charged, for a later chunk of this row group to [continue](Self::continuing) with.
    pub(crate) fn take_charged(&mut self) -> BTreeSet<usize> {
        std::mem::take(self.charged.get_mut())
    }

    /// Does not charge these columns again.
    pub(crate) fn continuing(mut self, charged: BTreeSet<usize>) -> Self {
        *self.charged.get_mut() = charged;
        self
    }

    /// Adds the bytes and requests of the reads so far to `stats`.
    pub(crate) fn count_reads(&self, stats: &mut ScanStats) {
        stats.bytes += self.fetched.load(Ordering::Relaxed);
        stats.reads += self.fetches.load(Ordering::Relaxed);
    }

    fn wait(&self, reading: impl Future<Output = block::Result<RowGroup>>) -> query::Result<RowGroup> {
        self.take_fetched(self.fetch_context.wait(reading))
    }

    fn take_fetched(&self, fetched: block::Result<RowGroup>) -> query::Result<RowGroup> {
        let row_group = fetched.map_err(read_error)?;
        self.fetches.fetch_add(1, Ordering::Relaxed);
        Ok(row_group)
    }

    fn stored_bytes(&self, columns: &[usize]) -> query::Result<u64> {
        let ranges = self.block.block().ranges(self.group, Columns::Some(columns));
        Ok(ranges
            .map_err(read_error)?
            .iter()
            .map(|range| range.end - range.start)
            .sum())
    }

    /// Charges the stored bytes of those of the file's columns that this chunk has not charged yet.
    fn charge(&self, columns: &[usize]) -> query::Result<()> {
        let mut charged = self.charged.lock();
        let new: Vec<usize> = columns
            .iter()
            .copied()
            .filter(|column| charged.insert(*column))
            .collect();
        drop(charged);
        let bytes = self.stored_bytes(&new)?;
        self.fetched.fetch_add(bytes, Ordering::Relaxed);
        self.fetch_context
            .budget
            .spend_bytes(usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Charges columns from which the part that is being decoded is made.
    fn use_columns(&self, columns: &[usize]) -> query::Result<()> {
        self.used.lock().extend_from_slice(columns);
        self.charge(columns)
    }

    /// Looks up a part in the cache, and charges a hit as if it had been read.
    fn cached<P: Part>(&self, part: P) -> query::Result<Option<P::Value>> {
        let Some(cached) = self.cache_key(part).and_then(|key| self.fetch_context.caches.get(&key)) else {
            return Ok(None);
        };
        self.use_columns(&cached.read_columns)?;
        Ok(Some(cached.value))
    }

    /// Caches a part. `before` is the value of [`RowGroupChunk::columns_used`] before the part was decoded.
    fn store_in_cache<P: Part>(&self, part: P, value: P::Value, before: usize) {
        if let Some(key) = self.cache_key(part) {
            let columns: BTreeSet<usize> = self.used.lock()[before..].iter().copied().collect();
            let read_columns = columns.into_iter().collect();
            self.fetch_context.caches.insert(key, Cached { value, read_columns });
        }
    }

    fn cached_or_decoded<P: Part>(
        &self,
        part: P,
        decode: impl FnOnce() -> query::Result<P::Value>,
    ) -> query::Result<P::Value> {
        if let Some(cached) = self.cached(part.clone())? {
            return Ok(cached);
        }
        let before = self.columns_used();
        decode().inspect(|value| self.store_in_cache(part, value.clone(), before))
    }

    fn columns_used(&self) -> usize {
        self.used.lock().len()
    }

    fn fence(&self) -> Option<&Fence> {
        self.block.index().fences().get(self.group)
    }

    /// `None` for a spooled block, whose object name changes when it is uploaded.
    fn cache_key<P: Part>(&self, part: P) -> Option<RowGroupKey<P>> {
        let fence = self.fence().filter(|_| !self.block.is_spooled())?;
        Some(RowGroupKey {
            object: Arc::clone(self.block.block().object()),
            offset: fence.offset,
            part,
        })
    }

    /// Fetches and decodes columns. Retries the fetch once if they are corrupt.
    fn fetch<T>(&self, columns: &[usize], decode: impl Fn(&RowGroup) -> block::Result<T>) -> query::Result<T> {
        self.use_columns(columns)?;
        if let Some(local) = self.local() {
            let _decoding = self.reserve_decoding(&local, columns)?;
            if let Ok(decoded) = decode(&local) {
                self.fetches.fetch_add(1, Ordering::Relaxed);
                return Ok(decoded);
            }
            self.is_remote.store(true, Ordering::Relaxed);
        }
        let fetched = self.fetch_bytes(columns)?;
        let _decoding = self.reserve_decoding(&fetched, columns)?;
        match decode(&fetched) {
            Err(error) if error.kind() == block::Kind::Corrupt => {
                let again = decode(&self.fetch_bytes_again(columns)?);
                self.block.block().report(&again);
                again.map_err(read_error)
            }
            decoded => decoded.map_err(read_error),
        }
    }

    /// The row group in the block's local file. It is opened for each use, because a join holds thousands of chunks.
    fn local(&self) -> Option<RowGroup> {
        if self.is_remote.load(Ordering::Relaxed) {
            return None;
        }
        let local = self.block.block().local_row_group(self.group);
        self.is_remote.store(local.is_none(), Ordering::Relaxed);
        local
    }

    fn reserve_decoding(&self, row_group: &RowGroup, columns: &[usize]) -> query::Result<Reservation> {
        let bytes = row_group.decoding_bytes(Columns::Some(columns));
        self.fetch_context.budget.reserve(bytes)
    }

    /// Apart from the generic [`Self::fetch`], so that the read is compiled once.
    fn fetch_bytes(&self, columns: &[usize]) -> query::Result<RowGroup> {
        let is_prefetched = |(_, prefetched): &&(Vec<usize>, RowGroup)| prefetched.has(columns);
        let prefetched = self.prefetched.lock().iter().find(is_prefetched).cloned();
        match prefetched {
            Some((_, prefetched)) => Ok(prefetched),
            None => self.fetch_or_defer(columns),
        }
    }

    fn fetch_bytes_again(&self, columns: &[usize]) -> query::Result<RowGroup> {
        self.wait(self.block.block().row_group_again(self.group, Columns::Some(columns)))
    }

    fn hold(&self, bytes: usize) -> query::Result<()> {
        self.held.grow(bytes)
    }

    fn fetch_fields<T>(&self, fields: &[Field], decode: impl Fn(&RowGroup) -> block::Result<T>) -> query::Result<T> {
        let ordinals: Vec<usize> = fields.iter().map(|field| field.ordinal()).collect();
        self.fetch(&ordinals, decode)
    }

    fn read(&self, column: &ColumnRef) -> query::Result<Vec<Column>> {
        let read = |fields: &[Field], field| self.fetch_fields(fields, |row_group| row_group.field(field));
        match self.stored(column)? {
            Stored::Field(field @ Field::Duration) => Ok(vec![plain_ints(read(&[field], field)?)]),
            Stored::Field(field) => Ok(vec![read(&[field], field)?]),
            Stored::Start => Ok(vec![read(&[Field::TraceStart, Field::Start], Field::Start)?]),
            Stored::Attribute(key, columns) => match columns.strip_suffix(&[Field::Overflow.ordinal()]) {
                Some(others) if self.wants_whole_overflow(key) => {
                    let mut found = match others {
                        [] => Vec::new(),
                        others => self.fetch(others, |row_group| row_group.attribute_outside_overflow(key))?,
                    };
                    found.extend(self.overflow()?.get(key).into_iter().flatten().cloned());
                    Ok(last_values(found, self.row_count()))
                }
                _ => self.read_attribute(key, &columns, None),
            },
            Stored::Owner(field, owners) => self.owner_column(field, &owners, None),
            Stored::ScopeText(number) => self.scope_text(column, number, None),
            Stored::Nested(field) => self.read_nested(field, column, None),
            Stored::Unfinished => self.read_unfinished(),
            Stored::Absent | Stored::TraceId => Ok(Vec::new()),
        }
    }

    /// The whole column, if this chunk or another chunk of the same row group has decoded it.
    fn decoded_column(&self, read: ColumnRead<'_>) -> query::Result<Option<Arc<[Arc<Column>]>>> {
        if let Some(known) = self.columns.lock().get(read.column) {
            return Ok(Some(Arc::clone(known)));
        }
        let Some(columns) = self.cached(ColumnPart(read.column.clone()))? else {
            return Ok(None);
        };
        if read.reuse != Reuse::Once {
            self.retain(read.column, &columns)?;
        }
        Ok(Some(columns))
    }

    fn retain(&self, column: &ColumnRef, columns: &Arc<[Arc<Column>]>) -> query::Result<()> {
        self.hold_reserved(columns.iter().map(|column| column.heap_bytes()).sum())?;
        self.columns.lock().insert(column.clone(), Arc::clone(columns));
        Ok(())
    }

    /// Decodes the wanted rows if they are few, and otherwise the whole column.
    fn decode_column(&self, read: ColumnRead<'_>) -> query::Result<Arc<[Arc<Column>]>> {
        let few_rows = read.rows.filter(|rows| 2 * rows.len() <= self.row_count());
        let of_rows = few_rows.map(|rows| self.decode_rows(read, rows)).transpose()?;
        let columns = match of_rows.flatten() {
            Some(columns) => columns,
            None => self.decode_whole(read)?,
        };
        if read.reuse == Reuse::Once {
            // The chunk does not keep the column, but its reader holds it until the next read.
            self.reserve(columns.iter().map(|column| column.heap_bytes()).sum())?;
            self.drop_prefetched(read.column)?;
        }
        Ok(columns)
    }

    fn decode_whole(&self, read: ColumnRead<'_>) -> query::Result<Arc<[Arc<Column>]>> {
        let before = self.columns_used();
        let columns: Arc<[Arc<Column>]> = self.read(read.column)?.into_iter().map(Arc::new).collect();
        if read.reuse != Reuse::Uncached {
            self.store_in_cache(ColumnPart(read.column.clone()), Arc::clone(&columns), before);
        }
        if read.reuse != Reuse::Once {
            self.retain(read.column, &columns)?;
        }
        Ok(columns)
    }

    /// Only `rows` of a column, from the cache or from their pages. `None` if the whole column has to be decoded, and is worth keeping.
    fn decode_rows(&self, read: ColumnRead<'_>, rows: &[u32]) -> query::Result<Option<Arc<[Arc<Column>]>>> {
        let part = RowsPart {
            column: read.column.clone(),
            rows: rows.into(),
        };
        if let Some(columns) = self.cached(part.clone())? {
            return Ok(Some(columns));
        }
        let before = self.columns_used();
        let decoded = match self.read_at(read.column, rows)? {
            Some(decoded) => decoded,
            None if read.reuse == Reuse::Once => self.read(read.column)?,
            None => return Ok(None),
        };
        if read.reuse == Reuse::Uncached {
            return Ok(Some(decoded.into_iter().map(Arc::new).collect()));
        }
        // With its whole dictionary, an entry of a few rows would displace hundreds of others.
        let compacted = only_rows(&decoded, rows, self.row_count());
        self.store_in_cache(part, Arc::clone(&compacted), before);
        Ok(Some(compacted))
    }

    fn is_cached(&self, part: impl Part) -> bool {
        self.cache_key(part)
            .is_some_and(|key| self.fetch_context.caches.peek(&key).is_some())
    }

    /// Whether this chunk or the cache has the whole column.
    fn is_decoded(&self, column: &ColumnRef) -> bool {
        self.columns.lock().contains_key(column) || self.is_cached(ColumnPart(column.clone()))
    }

    /// Decodes only the pages that hold `rows`. `None` if there are too many rows for that to be faster, or the column
    /// has no pages of its own.
    fn read_at(&self, column: &ColumnRef, rows: &[u32]) -> query::Result<Option<Vec<Column>>> {
        if rows.is_empty() {
            return Ok(Some(Vec::new()));
        }
        if rows.len() * FEW_ROWS > self.row_count() {
            return Ok(None);
        }
        let read = |fields: &[Field]| self.fetch_fields(fields, |row_group| row_group.field_at(fields[0], rows));
        Ok(Some(match self.stored(column)? {
            Stored::Field(Field::StatusMessage | Field::TraceState) => return Ok(None),
            Stored::Field(field @ Field::Duration) => vec![plain_ints(read(&[field])?)],
            Stored::Field(Field::Name) => vec![self.texts_at(Field::Name.ordinal(), rows)?],
            Stored::Field(field) => vec![read(&[field])?],
            Stored::Start => vec![read(&[Field::Start, Field::TraceStart])?],
            Stored::Attribute(key, columns) if self.is_one_text_column(key, &columns) => {
                Vec::from_iter(Some(self.texts_at(columns[0], rows)?).filter(|column| !column.view().values.is_empty()))
            }
            Stored::Attribute(key, columns) => {
                if columns.contains(&Field::Overflow.ordinal()) && self.wants_whole_overflow(key) {
                    return Ok(None);
                }
                self.read_attribute(key, &columns, Some(rows))?
            }
            Stored::Owner(field, owners) => self.owner_column(field, &owners, Some(rows))?,
            Stored::ScopeText(number) => self.scope_text(column, number, Some(rows))?,
            Stored::Nested(field) => self.read_nested(field, column, Some(rows))?,
            Stored::Absent => Vec::new(),
            Stored::Unfinished | Stored::TraceId => return Ok(None),
        }))
    }
}

fn owned(columns: &[Arc<Column>]) -> Vec<ColumnCow<'static>> {
    columns
        .iter()
        .map(|column| ColumnCow::Owned(Arc::clone(column)))
        .collect()
}

/// Expands a dictionary-encoded integer column. The writer uses a dictionary if a column has few distinct values.
fn plain_ints(column: Column) -> Column {
    let OwnedValues::Dict { ids, dict } = &column.values else {
        return column;
    };
    let Dict::Values(values) = &**dict else { return column };
    let value = |id: &u32| match values.get(*id as usize) {
        Some(Some(Value::Int(value))) => *value,
        _ => 0,
    };
    let values = OwnedValues::Int(ids.iter().map(value).collect());
    Column {
        rows: column.rows,
        values,
    }
}

fn read_error(error: block::Error) -> query::Error {
    let is_corrupt = matches!(
        error.kind(),
        block::Kind::Corrupt | block::Kind::TooNew | block::Kind::Internal
    );
    query::Error::Source {
        what: "a block".to_owned(),
        corrupt: is_corrupt,
        source: Box::new(error),
    }
}
