//! The Parquet reader: opens a section, fetches column chunks by range, and decodes columns and traces.
//!
//! A [`Block`] holds a cached [`BlockIndex`] and no bytes of the object, so it is cheap. [`Block::row_group`] fetches
//! the requested columns, one range each, and returns a [`RowGroup`], which decodes columns on demand without further
//! I/O. A trace costs one request, for its whole row group ([`Block::trace`]).
//!
//! All returned data was CRC-checked when it was decoded. Nothing is cached beyond the life of a [`RowGroup`].

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod assemble;
mod attribute;
mod former;
mod identity;
mod overflow;
mod pages;
pub mod sizes;
pub(crate) mod slices;
mod streamed;

use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use counts::TenantRules;
use model::casts::{to_u32, to_usize};
use model::column::{Column, Dict, OwnedValues, Seconds};
use model::{TenantId, TraceId, Value};

use crate::clustered::OpenFrames;
use crate::decode::{Chunk, CorruptPage, DecodedRows, Dictionary, PlainValues};
use crate::error::{Error, Result};
use crate::filter::Filters;
use crate::format::PAGE_ROWS;
use crate::index::BlockIndex;
use crate::local::{ChunkBytes, LocalFile};
use crate::page::ChunkMeta;
use crate::range::{RangeReader, ReadAttempt, read_checked};
use crate::rows::{SpanRows, Text};
use crate::schema::Field;
use crate::writer::SectionSummary;

/// One tenant's part of a block, ready to be read.
#[derive(Debug, Clone)]
pub struct Block {
    pub(crate) reader: Arc<dyn RangeReader>,
    object: Arc<str>,
    index: Arc<BlockIndex>,
    pub(crate) rules: TenantRules,
}

/// The location of a section in its object, as the catalog records it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SectionLocation {
    /// Bytes of the index section.
    pub index: Range<u64>,
    /// Bytes of the bloom section.
    pub bloom: Range<u64>,
}

impl From<&SectionSummary> for SectionLocation {
    fn from(section: &SectionSummary) -> Self {
        Self {
            index: section.index.clone(),
            bloom: section.bloom.clone(),
        }
    }
}

/// Columns of a row group to fetch.
#[derive(Debug, Clone, Copy)]
pub enum Columns<'a> {
    /// The whole row group, one request.
    All,
    /// These file columns ([`Field::ordinal`], [`BlockIndex::attribute_column`]).
    Some(&'a [usize]),
}

impl Block {
    /// The same block, with its row groups read through another reader.
    #[must_use]
    pub fn with_reader(self, reader: Arc<dyn RangeReader>) -> Self {
        Self { reader, ..self }
    }

    /// Reads the index of `tenant`'s section of `object`: one request.
    pub async fn open(
        reader: Arc<dyn RangeReader>,
        object: &str,
        location: &SectionLocation,
        tenant: &TenantId,
    ) -> Result<Self> {
        let object: Arc<str> = object.into();
        let index = read_checked(&reader, &object, location.index.clone(), |bytes| {
            BlockIndex::open(&object, location.index.start, &bytes, tenant)
        })
        .await?;
        Ok(Self {
            reader,
            object,
            index: Arc::new(index),
            rules: TenantRules::default(),
        })
    }

    /// A merge or rewrite whose first input is this block counts requests and calls by these rules.
    #[must_use]
    pub fn with_rules(self, rules: TenantRules) -> Self {
        Self { rules, ..self }
    }

    /// The section's index; callers should cache it.
    pub fn index(&self) -> &Arc<BlockIndex> {
        &self.index
    }

    /// The object's path.
    pub fn object(&self) -> &Arc<str> {
        &self.object
    }

    /// Reads the filters with one request; callers should cache them.
    pub async fn filters(&self, location: &SectionLocation) -> Result<Filters> {
        Filters::read(&self.reader, &self.object, location.bloom.clone()).await
    }

    /// The object ranges that [`Block::row_group`] requests, ascending: one per column, so that caches hold columns and
    /// not the bytes between them. [`crate::JoiningReader`] coalesces them into fewer reads.
    pub fn ranges(&self, group: usize, columns: Columns<'_>) -> Result<Vec<Range<u64>>> {
        let fence = self
            .index
            .fences()
            .get(group)
            .ok_or(Error::no_such("row group", group))?;
        let whole = fence.offset..fence.offset + fence.length;
        let Columns::Some(columns) = columns else {
            return Ok(vec![whole]);
        };
        let mut wanted = Vec::with_capacity(columns.len());
        for &column in columns {
            let range = self.index.chunk_range(group, column);
            let range = range.ok_or(Error::no_such("column", column))?;
            wanted.push(fence.offset + u64::from(range.start)..fence.offset + u64::from(range.end));
        }
        wanted.sort_by_key(|r| r.start);
        wanted.dedup();
        Ok(wanted)
    }

    /// Fetches columns of a row group and passes them to `read`. Retries once if they are corrupt.
    pub async fn read_row_group<T>(
        &self,
        group: usize,
        columns: Columns<'_>,
        mut read: impl FnMut(&RowGroup) -> Result<T>,
    ) -> Result<T> {
        let first = self.fetch(group, columns, ReadAttempt::First).await;
        let first = first.and_then(|rows| read(&rows));
        if !ReadAttempt::First.should_retry(&self.reader, &first) {
            return first;
        }
        let again = self.fetch(group, columns, ReadAttempt::Again).await;
        let again = again.and_then(|rows| read(&rows));
        ReadAttempt::Again.should_retry(&self.reader, &again);
        again
    }

    /// Fetches columns of a row group. They are checked only when decoded; [`Block::read_row_group`] retries corrupt
    /// reads.
    pub async fn row_group(&self, group: usize, columns: Columns<'_>) -> Result<RowGroup> {
        self.fetch(group, columns, ReadAttempt::First).await
    }

    /// Reads a row group again, bypassing caches, after the first read proved corrupt.
    pub async fn row_group_again(&self, group: usize, columns: Columns<'_>) -> Result<RowGroup> {
        self.fetch(group, columns, ReadAttempt::Again).await
    }

    /// Reports that the second read was corrupt too; for callers that decode the result of [`Block::row_group_again`].
    pub fn report<T>(&self, retried: &Result<T>) {
        ReadAttempt::Again.should_retry(&self.reader, retried);
    }

    async fn fetch(&self, group: usize, columns: Columns<'_>, attempt: ReadAttempt) -> Result<RowGroup> {
        let ranges = self.ranges(group, columns)?;
        let parts = attempt.read(&self.reader, &self.object, &ranges).await?;
        let base = self.index.fences()[group].offset;
        let parts = ranges.iter().map(|r| r.start - base).zip(parts).collect();
        Ok(self.row_group_of(group, Source::Fetched(parts)))
    }

    /// A row group with all its columns, which reads each page from the object's file when it decodes it. `None` if this machine has
    /// no such file. After any error, [fetch](Self::row_group) the columns instead ([`crate::local`]).
    pub fn local_row_group(&self, group: usize) -> Option<RowGroup> {
        self.index.fences().get(group)?;
        let file = self.reader.open_local(&self.object)?;
        Some(self.row_group_of(group, Source::Local(file)))
    }

    fn row_group_of(&self, group: usize, source: Source) -> RowGroup {
        RowGroup {
            object: self.object.clone(),
            index: self.index.clone(),
            group,
            source,
            overflow_frames: Arc::default(),
        }
    }

    /// The ids of the traces in a row group, ascending: one request for the dictionary page of the trace ids.
    pub async fn trace_ids(&self, group: usize) -> Result<Vec<TraceId>> {
        let chunk = self.index.chunk(group, Field::TraceId.ordinal());
        let found = self.index.fences().get(group).zip(chunk);
        let (fence, (start, meta)) = found.ok_or(Error::no_such("row group", group))?;
        let at = fence.offset + u64::from(start);
        let corrupt = || Error::corrupt(&self.object, at, "dictionary page");
        let page = meta.dictionary.as_ref().ok_or_else(corrupt)?;
        let range = at..at + u64::from(page.header) + u64::from(page.stored);
        let ids = |bytes: Bytes| {
            let chunk = Chunk {
                meta: &meta,
                bytes: ChunkBytes::Fetched(&bytes),
                form: Field::TraceId.form(),
                optional: false,
                rows: fence.rows,
            };
            match chunk.dictionary() {
                Ok(Some(Dictionary::Fixed16(ids))) => Ok(ids.into_iter().map(TraceId).collect()),
                _ => Err(corrupt()),
            }
        };
        read_checked(&self.reader, &self.object, range, ids).await
    }

    /// All spans of a trace, in preorder; empty if the block does not hold it. Takes one request per row group of the
    /// trace. Check [`Block::filters`] first. Of a clustered section it reads all trace ids, which
    /// [`crate::TraceFilter::groups_of_trace`] and [`Block::trace_in`] avoid.
    pub async fn trace(&self, trace: &TraceId) -> Result<Vec<SpanRows>> {
        let mut found = Vec::new();
        for group in self.index.groups_of_trace(trace) {
            if !self.index.is_clustered() || self.trace_ids(group).await?.binary_search(trace).is_ok() {
                found.extend(self.trace_in(group, trace).await?);
            }
        }
        Ok(found)
    }

    /// The spans of a trace in one row group, in preorder; `None` if the row group does not hold it. Takes one request.
    pub async fn trace_in(&self, group: usize, trace: &TraceId) -> Result<Option<SpanRows>> {
        let read = |row_group: &RowGroup| {
            let rows = row_group.trace_rows(trace)?;
            rows.map(|rows| row_group.spans(rows)).transpose()
        };
        match self.local_row_group(group).map(|local| read(&local)) {
            Some(Ok(spans)) => Ok(spans),
            Some(Err(_)) | None => self.read_row_group(group, Columns::All, read).await,
        }
    }
}

/// Where the stored bytes of a [`RowGroup`] are.
#[derive(Debug, Clone)]
enum Source {
    /// Offset in the row group and bytes, ascending.
    Fetched(Vec<(u64, Bytes)>),
    Local(Arc<dyn LocalFile>),
}

/// Fetched columns of one row group. Cloning shares the bytes.
#[derive(Debug, Clone)]
pub struct RowGroup {
    object: Arc<str>,
    index: Arc<BlockIndex>,
    group: usize,
    source: Source,
    /// Kept between the slices that a merge reads.
    overflow_frames: Arc<Mutex<OpenFrames>>,
}

impl RowGroup {
    /// Builds a row group from the bytes of its whole range, which the caller fetched concurrently with the index.
    pub fn from_bytes(object: &Arc<str>, index: Arc<BlockIndex>, group: usize, bytes: Bytes) -> Result<Self> {
        let fence = index.fences().get(group).ok_or(Error::no_such("row group", group))?;
        if bytes.len() as u64 != fence.length {
            let offset = fence.offset + bytes.len() as u64;
            return Err(Error::corrupt(object, offset, "end of row group"));
        }
        Ok(Self {
            object: object.clone(),
            index,
            group,
            source: Source::Fetched(vec![(0, bytes)]),
            overflow_frames: Arc::default(),
        })
    }

    pub fn index(&self) -> &Arc<BlockIndex> {
        &self.index
    }

    /// The row group's number in the section.
    pub fn number(&self) -> usize {
        self.group
    }

    pub fn len(&self) -> usize {
        self.index.fences()[self.group].rows as usize
    }

    /// Always false: a row group holds at least one span.
    pub fn is_empty(&self) -> bool {
        false
    }

    /// Whether all of `columns` were fetched.
    pub fn has(&self, columns: &[usize]) -> bool {
        columns.iter().all(|column| self.chunk_bytes(*column).is_some())
    }

    fn chunk_bytes(&self, column: usize) -> Option<ChunkBytes<'_>> {
        let range = self.index.chunk_range(self.group, column)?;
        let start = u64::from(range.start);
        Some(match &self.source {
            Source::Local(file) => ChunkBytes::InFile(&**file, self.index.fences()[self.group].offset + start),
            Source::Fetched(parts) => {
                let (at, bytes) = parts[..parts.partition_point(|(at, _)| *at <= start)].last()?;
                ChunkBytes::Fetched(bytes.get(to_usize(start - at)..)?.get(..range.len())?)
            }
        })
    }

    /// Bytes fetched.
    pub fn bytes(&self) -> usize {
        match &self.source {
            Source::Fetched(parts) => parts.iter().map(|(_, part)| part.len()).sum(),
            Source::Local(_) => 0,
        }
    }

    /// The bytes of all fetched columns once they are decompressed.
    pub fn plain_bytes(&self) -> usize {
        let chunks = (0..self.index.schema().len()).filter_map(|column| self.fetched_chunk(column));
        let pages = chunks.flat_map(|chunk| chunk.dictionary.into_iter().chain(chunk.pages));
        pages.map(|page| page.plain as usize).sum()
    }

    /// The memory that decoding these columns takes for a moment, however few rows are wanted: a dictionary and a page.
    /// A [streamed](RowGroup::is_streamed) column holds no whole page.
    pub fn decoding_bytes(&self, columns: Columns<'_>) -> usize {
        let is_streamed = |column: usize| {
            let raw_fields = [Field::Overflow, Field::Events].into_iter();
            raw_fields
                .filter(|field| field.ordinal() == column)
                .any(|field| self.is_streamed(field))
        };
        let bytes = |column: usize| {
            let chunk = self.fetched_chunk(column).filter(|_| !is_streamed(column))?;
            let largest_page = chunk.pages.iter().map(|page| page.plain as usize).max()?;
            Some(largest_page + chunk.dictionary.map_or(0, |page| page.plain as usize))
        };
        let most = match columns {
            Columns::All => (0..self.index.schema().len()).filter_map(bytes).max(),
            Columns::Some(columns) => columns.iter().copied().filter_map(bytes).max(),
        };
        most.unwrap_or(0)
    }

    fn fetched_chunk(&self, column: usize) -> Option<ChunkMeta> {
        let (_, chunk) = self.index.chunk(self.group, column)?;
        self.has(&[column]).then_some(chunk)
    }

    /// The error for corrupt bytes at offset `at` of a column's chunk.
    fn corrupt(&self, column: usize, at: u32, what: &'static str) -> Error {
        let base = self.index.fences()[self.group].offset;
        let chunk = self.index.chunk_range(self.group, column).map_or(0, |r| r.start);
        Error::corrupt(&self.object, base + u64::from(chunk) + u64::from(at), what)
    }

    fn corrupt_field(&self, field: Field, what: &'static str) -> Error {
        self.corrupt(field.ordinal(), 0, what)
    }

    /// Runs `read` on a column's chunk.
    pub(crate) fn chunk<T>(&self, column: usize, read: impl FnOnce(&Chunk<'_>) -> Result<T, CorruptPage>) -> Result<T> {
        let located = self.index.chunk(self.group, column);
        let (_, meta) = located.ok_or_else(|| self.corrupt(column, 0, "page list"))?;
        let bytes = self
            .chunk_bytes(column)
            .ok_or(Error::no_such("fetched column", column))?;
        let schema = self.index.schema();
        let chunk = Chunk {
            meta: &meta,
            bytes,
            form: schema.form(column),
            optional: schema.is_optional(column),
            rows: to_u32(self.len()),
        };
        read(&chunk).map_err(|bad| self.corrupt(column, bad.at, bad.what))
    }

    /// Verifies every page of the fetched columns. Decoding verifies only the pages that it reads.
    pub fn verify(&self) -> Result<()> {
        for column in 0..self.index.schema().len() {
            match self.chunk(column, |chunk| chunk.verify()) {
                // The column was not fetched.
                Err(Error::NoSuch { .. }) => {}
                checked => checked?,
            }
        }
        Ok(())
    }

    fn decode(&self, column: usize) -> Result<DecodedRows> {
        self.chunk(column, |chunk| chunk.decode(0, chunk.meta.pages.len()))
    }

    /// Decodes `rows` of a column, renumbered from zero. Reads only the pages that hold them.
    fn decode_rows(&self, column: usize, rows: &Range<u32>) -> Result<DecodedRows> {
        if rows.start == 0 && rows.end as usize == self.len() {
            return self.decode(column);
        }
        if let Some(decoded) = self.chunk(column, |chunk| streamed::long_texts(chunk, rows))? {
            return Ok(decoded);
        }
        let (from, to) = (rows.start / PAGE_ROWS, rows.end.div_ceil(PAGE_ROWS));
        let first = from * PAGE_ROWS;
        let decoded = self.chunk(column, |chunk| chunk.decode(from as usize, to as usize))?;
        Ok(decoded.trim(rows.start - first, rows.end - first))
    }

    /// A file column as it is stored. The column must have been fetched.
    pub fn column(&self, column: usize) -> Result<Column> {
        Ok(self.decode(column)?.into_column(self.index.schema().form(column)))
    }

    /// The values that a file column has in `rows` (ascending). Decodes only the pages that hold them.
    pub fn column_at(&self, column: usize, rows: &[u32]) -> Result<Column> {
        Ok(self
            .decode_at(column, rows)?
            .into_column(self.index.schema().form(column)))
    }

    /// [`RowGroup::column_at`] for a caller that has kept the dictionary of this row group's column.
    pub fn column_with(&self, column: usize, dict: &Arc<Dict>, rows: &[u32]) -> Result<Column> {
        let skipped = Dictionary::Skipped(dict.view().len());
        match self.chunk(column, |chunk| chunk.decode_with(Some(skipped), rows))? {
            DecodedRows {
                rows,
                values: PlainValues::Ids { ids, .. },
            } => {
                let dict = Arc::clone(dict);
                let values = OwnedValues::Dict { ids, dict };
                Ok(Column { rows, values })
            }
            DecodedRows { .. } => Err(self.corrupt(column, 0, "dictionary page")),
        }
    }

    fn decode_at(&self, column: usize, rows: &[u32]) -> Result<DecodedRows> {
        self.chunk(column, |chunk| chunk.decode_at(rows))
    }

    /// The distinct values of a dictionary-encoded string column. Decodes only the dictionary page: one page instead of
    /// nine. `None` if the chunk has no string dictionary. A value that is not in the result occurs in no row.
    pub fn distinct_texts(&self, column: usize) -> Result<Option<Dict>> {
        Ok(match self.chunk(column, |chunk| chunk.dictionary())? {
            Some(Dictionary::Text(Text { offsets, bytes })) => Some(Dict::Bytes { offsets, bytes }),
            _ => None,
        })
    }

    /// A fixed column as queries use it: [`Field::Start`] as absolute times (also needs [`Field::TraceStart`]),
    /// [`Field::Status`] with no value for spans without a status, and all others as stored.
    pub fn field(&self, field: Field) -> Result<Column> {
        match field {
            Field::Start => {
                let starts = self.starts(&(0..to_u32(self.len())))?;
                let values = starts.into_iter().map(u64::cast_signed).collect();
                Ok(Column {
                    rows: None,
                    values: OwnedValues::Int(values),
                })
            }
            Field::Status => Ok(with_absent_status_left_out(self.column(field.ordinal())?)),
            _ => self.column(field.ordinal()),
        }
    }

    /// Like [`RowGroup::field`], but only for the ascending `rows`.
    pub fn field_at(&self, field: Field, rows: &[u32]) -> Result<Column> {
        match field {
            Field::Start => {
                let mut starts = self.numbers_at(field, rows)?;
                let bases = self.numbers_at(Field::TraceStart, rows)?;
                for (start, base) in starts.iter_mut().zip(bases) {
                    *start = start.wrapping_add(base);
                }
                Ok(Column {
                    rows: Some(rows.to_vec()),
                    values: OwnedValues::Int(starts.into_iter().map(u64::cast_signed).collect()),
                })
            }
            Field::Status => self.column_at(field.ordinal(), rows).map(with_absent_status_left_out),
            _ => self.column_at(field.ordinal(), rows),
        }
    }

    /// A required column's numbers in `rows`.
    fn numbers_at(&self, field: Field, rows: &[u32]) -> Result<Vec<u64>> {
        let numbers = self.decode_at(field.ordinal(), rows)?.values.into_numbers();
        let numbers = numbers.filter(|numbers| numbers.len() == rows.len());
        numbers.ok_or_else(|| self.corrupt_field(field, "numbers"))
    }

    /// The index of each row's trace, and the ascending trace ids that these indexes refer to.
    pub fn traces(&self) -> Result<(Vec<u32>, Vec<TraceId>)> {
        self.traces_in(&(0..to_u32(self.len())))
    }

    fn traces_in(&self, rows: &Range<u32>) -> Result<(Vec<u32>, Vec<TraceId>)> {
        let column = Field::TraceId.ordinal();
        match self.decode_rows(column, rows)?.values {
            PlainValues::Ids {
                ids,
                dictionary: Dictionary::Fixed16(values),
            } => Ok((ids, values.into_iter().map(TraceId).collect())),
            _ => Err(self.corrupt(column, 0, "trace ids")),
        }
    }

    /// Earliest start of each trace of [`RowGroup::traces`], by index. Needs [`Field::TraceStart`].
    ///
    /// For a trace that is split over row groups, the earliest start of all its pieces.
    pub fn trace_starts(&self) -> Result<Vec<u64>> {
        let column = Field::TraceStart.ordinal();
        match self.chunk(column, |chunk| chunk.dictionary())? {
            Some(Dictionary::Numbers(starts)) => Ok(starts),
            _ => Err(self.corrupt(column, 0, "starts of traces")),
        }
    }

    /// Span start times, to the second; `None` for old blocks, which rounded them down. Needs [`Field::StartSeconds`].
    pub fn start_seconds(&self) -> Result<Option<Seconds>> {
        self.start_seconds_of(None)
    }

    /// [`RowGroup::start_seconds`], perhaps only of some ascending rows.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the column has 32 bits, which the decoder has extended"
    )]
    pub fn start_seconds_of(&self, rows: Option<&[u32]>) -> Result<Option<Seconds>> {
        if !self.index.seconds_are_rounded_up() {
            return Ok(None);
        }
        let column = Field::StartSeconds.ordinal();
        let decoded = rows.map_or_else(|| self.decode(column), |rows| self.decode_at(column, rows))?;
        Ok(match decoded.values {
            PlainValues::Ids {
                ids,
                dictionary: Dictionary::Numbers(seconds),
            } => {
                let bounds = |second: &u64| crate::format::second::bounds(*second as u32);
                Some(Seconds {
                    rows: ids,
                    bounds: seconds.iter().map(bounds).collect(),
                })
            }
            _ => None,
        })
    }

    /// Per row: the number of descendants, and the distance back to the parent (0 for roots and orphans).
    pub fn structure(&self) -> Result<(Vec<u32>, Vec<u32>)> {
        let rows = 0..to_u32(self.len());
        Ok((
            self.numbers32(Field::Descendants, &rows)?,
            self.numbers32(Field::ParentDistance, &rows)?,
        ))
    }

    /// The second half of [`RowGroup::structure`] for some ascending rows. Needs only [`Field::ParentDistance`].
    pub fn parent_distances(&self, rows: &[u32]) -> Result<Vec<u32>> {
        let distances = self
            .decode_at(Field::ParentDistance.ordinal(), rows)?
            .values
            .into_numbers32();
        distances.ok_or_else(|| self.corrupt_field(Field::ParentDistance, "numbers"))
    }

    /// A required integer column, with any dictionary expanded.
    pub(crate) fn numbers(&self, field: Field, rows: &Range<u32>) -> Result<Vec<u64>> {
        let decoded = self.decode_rows(field.ordinal(), rows)?;
        let complete = decoded.values.into_numbers().filter(|n| n.len() == rows.len());
        complete.ok_or_else(|| self.corrupt_field(field, "numbers"))
    }

    pub(crate) fn numbers32(&self, field: Field, rows: &Range<u32>) -> Result<Vec<u32>> {
        let decoded = self.decode_rows(field.ordinal(), rows)?;
        let complete = decoded.values.into_numbers32().filter(|n| n.len() == rows.len());
        complete.ok_or_else(|| self.corrupt_field(field, "numbers"))
    }

    fn starts(&self, rows: &Range<u32>) -> Result<Vec<u64>> {
        let mut starts = self.numbers(Field::Start, rows)?;
        let column = Field::TraceStart.ordinal();
        let bases = self.decode_rows(column, rows)?.values;
        let corrupt = || self.corrupt(column, 0, "numbers");
        if let PlainValues::Ids {
            ids,
            dictionary: Dictionary::Numbers(bases),
        } = &bases
        {
            // The inverse of the writer's encoding. Looks bases up in the dictionary, to avoid a second vector with one
            // entry per row.
            if ids.len() != starts.len() {
                return Err(corrupt());
            }
            for (start, id) in starts.iter_mut().zip(ids) {
                *start = start.wrapping_add(bases[*id as usize]);
            }
            return Ok(starts);
        }
        let bases = bases.into_numbers().filter(|bases| bases.len() == starts.len());
        for (start, base) in starts.iter_mut().zip(bases.ok_or_else(corrupt)?) {
            *start = start.wrapping_add(base);
        }
        Ok(starts)
    }

    /// The rows of a trace; `None` when it is not in this row group. Needs [`Field::TraceId`].
    pub fn trace_rows(&self, trace: &TraceId) -> Result<Option<Range<u32>>> {
        let (ordinals, ids) = self.traces()?;
        let Ok(ordinal) = ids.binary_search(trace) else {
            return Ok(None);
        };
        let ordinal = to_u32(ordinal);
        let start = to_u32(ordinals.partition_point(|o| *o < ordinal));
        let end = to_u32(ordinals.partition_point(|o| *o <= ordinal));
        Ok((start < end).then_some(start..end))
    }
}

/// Turns the stored -1 into "no value".
pub(crate) fn without_absent_status(mut dict: Dict) -> Dict {
    if let Dict::Values(values) = &mut dict {
        let absent = values.iter_mut().filter(|v| matches!(v, Some(Value::Int(-1))));
        absent.for_each(|v| *v = None);
    }
    dict
}

fn with_absent_status_left_out(mut column: Column) -> Column {
    match &mut column.values {
        OwnedValues::Dict { dict, .. } => *dict = Arc::new(without_absent_status((**dict).clone())),
        OwnedValues::Int(values) => {
            // The writer always uses a dictionary for so few distinct values, but the format allows plain values.
            values.iter_mut().filter(|v| **v == -1).for_each(|v| *v = 0);
        }
        _ => {}
    }
    column
}
