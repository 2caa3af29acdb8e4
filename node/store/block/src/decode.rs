//! Decodes the pages of one column chunk into plain vectors.
//!
//! The index describes every page, so page headers are not parsed. A page is used only after its CRC is verified; ids
//! are checked against the dictionary's size, and string lengths against the page's end. A decoded column keeps its
//! dictionary: the decoder never builds one string per row.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use model::casts::to_u32;
use model::column::{Column, Dict, OwnedValues};
use model::{ByteReader, Value};

use crate::format::{PAGE_ROWS, page_stored_min};
use crate::local::{ChunkBytes, READ_AHEAD_BYTES, ReadBuffer};
use crate::page::{ChunkMeta, Encoding, PageMeta, crc32};
use crate::rows::Text;
use crate::schema::Form;
use crate::{rle, split};

/// The location and description of corrupt bytes in a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CorruptPage {
    /// Offset in the chunk.
    pub at: u32,
    pub what: &'static str,
}

impl CorruptPage {
    pub(crate) fn new(at: u32, what: &'static str) -> Self {
        Self { at, what }
    }
}

/// Values of some rows of a chunk.
#[derive(Debug, Clone)]
pub struct DecodedRows {
    /// The rows that have a value, relative to the first decoded row; `None` if every row has one.
    pub rows: Option<Vec<u32>>,
    pub values: PlainValues,
}

/// Decoded values in their physical type.
#[derive(Debug, Clone)]
pub enum PlainValues {
    Ids { ids: Vec<u32>, dictionary: Dictionary },
    Text(Text),
    Numbers(Vec<u64>),
    Fixed8(Vec<[u8; 8]>),
    Fixed16(Vec<[u8; 16]>),
    Bits(Vec<bool>),
}

/// A decoded dictionary page.
#[derive(Debug, Clone)]
pub enum Dictionary {
    Text(Text),
    Numbers(Vec<u64>),
    Fixed16(Vec<[u8; 16]>),
    /// The caller has the entries already; this is their number.
    Skipped(usize),
}

impl Dictionary {
    /// Converts to a [`model::column`] dictionary; `None` for trace ids.
    pub(crate) fn into_dict(self) -> Option<Dict> {
        match self {
            Dictionary::Text(Text { offsets, bytes }) => Some(Dict::Bytes { offsets, bytes }),
            Dictionary::Numbers(numbers) => {
                let values = numbers.into_iter().map(|n| Some(Value::Int(n.cast_signed())));
                Some(Dict::Values(values.collect()))
            }
            Dictionary::Fixed16(_) | Dictionary::Skipped(_) => None,
        }
    }

    fn len(&self) -> usize {
        match self {
            Dictionary::Text(text) => text.view().len(),
            Dictionary::Numbers(n) => n.len(),
            Dictionary::Fixed16(f) => f.len(),
            Dictionary::Skipped(entries) => *entries,
        }
    }
}

/// A verified, decompressed data page.
#[derive(Debug)]
pub(crate) struct DataPage<'a> {
    /// Counted from the start of the row group.
    pub first_row: u32,
    pub rows: u32,
    /// Definition levels; empty if every row has a value.
    pub levels: &'a [u8],
    /// Decompressed, but still encoded.
    pub values: &'a [u8],
    pub count: usize,
}

/// A verified [`DataPage`] whose values may still be compressed.
struct StoredPage<'a> {
    meta: &'a PageMeta,
    first_row: u32,
    rows: u32,
    levels: &'a [u8],
    bytes: &'a [u8],
}

/// The wanted rows of a page that have a value.
#[derive(Debug, Default)]
pub(crate) struct Selected {
    rows: Vec<u32>,
    /// The position of each row's value in the page.
    indexes: Vec<usize>,
}

impl StoredPage<'_> {
    fn select(&self, wanted: &[u32], Selected { rows, indexes }: &mut Selected) -> Option<()> {
        rows.clear();
        indexes.clear();
        if self.meta.values == self.rows {
            rows.extend_from_slice(wanted);
            indexes.extend(wanted.iter().map(|row| (row - self.first_row) as usize));
            return Some(());
        }
        let values = rle::rank_rows(self.levels, self.rows as usize, self.first_row, wanted, |row, index| {
            rows.push(row);
            indexes.push(index);
        })?;
        (values == self.meta.values as usize).then_some(())
    }

    fn decompress<'s>(&'s self, scratch: &'s mut Vec<u8>) -> Option<DataPage<'s>> {
        Some(DataPage {
            first_row: self.first_row,
            rows: self.rows,
            levels: self.levels,
            values: values_of(self.meta, self.bytes, scratch)?,
            count: self.meta.values as usize,
        })
    }
}

/// One column chunk: its bytes and their metadata.
#[derive(Debug)]
pub struct Chunk<'a> {
    pub meta: &'a ChunkMeta,
    pub bytes: ChunkBytes<'a>,
    pub form: Form,
    pub optional: bool,
    /// Rows of the row group.
    pub rows: u32,
}

impl Chunk<'_> {
    /// Decodes only the dictionary; `None` if the chunk has none.
    pub(crate) fn dictionary(&self) -> Result<Option<Dictionary>, CorruptPage> {
        self.with_dictionary_page(|bytes, n| {
            Some(match self.form {
                Form::Text | Form::Bytes => Dictionary::Text(read_text(bytes, n)?),
                Form::Fixed16 => Dictionary::Fixed16(read_fixed(bytes, n)?),
                form => Dictionary::Numbers(read_numbers(bytes, form, n)?),
            })
        })
    }

    /// Passes the dictionary's PLAIN entries and their number to `read`; `None` if the chunk has no dictionary.
    pub(crate) fn with_dictionary_page<T>(
        &self,
        read: impl FnOnce(&[u8], usize) -> Option<T>,
    ) -> Result<Option<T>, CorruptPage> {
        let Some(page) = &self.meta.dictionary else {
            return Ok(None);
        };
        let (mut buffer, mut plain) = (ReadBuffer::default(), Vec::new());
        self.stored(0, page, &mut buffer)
            .and_then(|stored| values_of(page, stored, &mut plain))
            .and_then(|bytes| read(bytes, page.values as usize))
            .map(Some)
            .ok_or(CorruptPage::new(0, "dictionary page"))
    }

    /// Verifies the checksum of every page.
    pub(crate) fn verify(&self) -> Result<(), CorruptPage> {
        let (mut at, mut buffer) = (0, ReadBuffer::default());
        for page in self.meta.dictionary.iter().chain(&self.meta.pages) {
            self.stored(at, page, &mut buffer).ok_or(CorruptPage::new(at, "page"))?;
            at += page.len();
        }
        Ok(())
    }

    /// Decodes the pages `from..to`. Rows are numbered from the start of page `from`, and are listed only if some are
    /// null.
    pub fn decode(&self, from: usize, to: usize) -> Result<DecodedRows, CorruptPage> {
        let first_row = to_u32(from) * PAGE_ROWS;
        let mut rows: Option<Vec<u32>> = None;
        let dictionary = self.dictionary()?;
        let known = self.meta.pages.as_slice();
        let values = known.get(from..to).unwrap_or_default();
        let values: usize = values.iter().map(|p| p.values as usize).sum();
        let mut sink = PlainValues::new(self.form, dictionary, values);
        self.each_page(from..to, |page| {
            let base = page.first_row - first_row;
            if page.count < page.rows as usize {
                let list = rows.get_or_insert_with(|| {
                    let mut list = Vec::with_capacity(values);
                    list.extend(0..base);
                    list
                });
                let present = rle::decode_rows(page.levels, page.rows as usize, base, list)?;
                if present != page.count {
                    return None;
                }
            } else if let Some(list) = &mut rows {
                list.extend(base..base + page.rows);
            }
            sink.push(self, &page)
        })?;
        Ok(DecodedRows {
            rows,
            values: sink.checked()?,
        })
    }

    /// Decodes the non-null values of the ascending rows `wanted`. The result lists its rows, numbered from the start
    /// of the chunk.
    pub(crate) fn decode_at(&self, wanted: &[u32]) -> Result<DecodedRows, CorruptPage> {
        self.decode_with(self.dictionary()?, wanted)
    }

    /// [`Chunk::decode_at`] with the chunk's dictionary, or one that was [skipped](Dictionary::Skipped).
    pub(crate) fn decode_with(
        &self,
        dictionary: Option<Dictionary>,
        wanted: &[u32],
    ) -> Result<DecodedRows, CorruptPage> {
        let mut sink = PlainValues::new(self.form, dictionary, wanted.len());
        let mut found = Vec::with_capacity(wanted.len());
        self.each_page_at(wanted, |page, selected| {
            found.extend_from_slice(&selected.rows);
            sink.push_selected(self, &page, &selected.indexes)
        })?;
        Ok(DecodedRows {
            rows: Some(found),
            values: sink.checked()?,
        })
    }

    /// [`Chunk::each_page`] for the pages in which some of the ascending rows `wanted` have a value.
    pub(crate) fn each_page_at(
        &self,
        wanted: &[u32],
        mut visit: impl FnMut(DataPage<'_>, &Selected) -> Option<()>,
    ) -> Result<(), CorruptPage> {
        let mut scratch = Vec::new();
        self.each_stored_page_at(wanted, |page, selected| visit(page.decompress(&mut scratch)?, selected))
    }

    /// Whether any of the ascending rows `wanted` has a value. Decompresses nothing.
    pub(crate) fn has_value_at(&self, wanted: &[u32]) -> Result<bool, CorruptPage> {
        let mut has_value = false;
        self.each_stored_page_at(wanted, |_, _| {
            has_value = true;
            Some(())
        })?;
        Ok(has_value)
    }

    fn each_stored_page_at(
        &self,
        wanted: &[u32],
        mut visit: impl FnMut(StoredPage<'_>, &Selected) -> Option<()>,
    ) -> Result<(), CorruptPage> {
        let mut by_page = wanted.chunk_by(|a, b| a / PAGE_ROWS == b / PAGE_ROWS);
        let pages = by_page.clone().map(|rows| (rows[0] / PAGE_ROWS) as usize);
        let mut selected = Selected::default();
        self.each_stored_page(pages, |page| {
            page.select(by_page.next()?, &mut selected)?;
            if !selected.rows.is_empty() {
                visit(page, &selected)?;
            }
            Some(())
        })
    }

    /// Verifies and decompresses each of the ascending `pages`, and passes it to `visit`.
    pub(crate) fn each_page(
        &self,
        pages: impl Iterator<Item = usize>,
        mut visit: impl FnMut(DataPage<'_>) -> Option<()>,
    ) -> Result<(), CorruptPage> {
        let mut scratch = Vec::new();
        self.each_stored_page(pages, |page| visit(page.decompress(&mut scratch)?))
    }

    fn each_stored_page(
        &self,
        pages: impl Iterator<Item = usize>,
        mut visit: impl FnMut(StoredPage<'_>) -> Option<()>,
    ) -> Result<(), CorruptPage> {
        let known = self.meta.pages.as_slice();
        let bad = CorruptPage::new(0, "page list");
        if to_u32(known.len()) != self.rows.div_ceil(PAGE_ROWS) {
            return Err(bad);
        }
        let mut at: u32 = self.meta.dictionary.iter().map(PageMeta::len).sum();
        let (pages, mut passed, mut buffer) = (Vec::from_iter(pages), 0, ReadBuffer::default());
        for (position, &i) in pages.iter().enumerate() {
            let page = known.get(i).ok_or(bad)?;
            at += known.get(passed..i).ok_or(bad)?.iter().map(PageMeta::len).sum::<u32>();
            passed = i + 1;
            let bad = CorruptPage::new(at, "data page");
            let first_row = to_u32(i) * PAGE_ROWS;
            let rows = PAGE_ROWS.min(self.rows - first_row);
            self.read_ahead(at, &pages[position..], &mut buffer).ok_or(bad)?;
            let stored = self.stored(at, page, &mut buffer).ok_or(bad)?;
            let (levels, _) = stored.split_at_checked(page.levels as usize).ok_or(bad)?;
            if page.values > rows || (!self.optional && (page.values != rows || !levels.is_empty())) {
                return Err(bad);
            }
            let stored_page = StoredPage {
                meta: page,
                first_row,
                rows,
                levels,
                bytes: stored,
            };
            visit(stored_page).ok_or(bad)?;
            at += page.len();
        }
        Ok(())
    }

    /// Reads the first of `pages`, which starts at `at`, from a file, together with those that directly follow it.
    fn read_ahead(&self, at: u32, pages: &[usize], buffer: &mut ReadBuffer) -> Option<()> {
        let adjacent = pages
            .iter()
            .zip(*pages.first()?..)
            .take_while(|(page, next)| *page == next);
        let mut lengths = adjacent.map_while(|(page, _)| Some(self.meta.pages.get(*page)?.len() as usize));
        let mut range = at as usize..at as usize + lengths.next()?;
        if matches!(self.bytes, ChunkBytes::Fetched(_)) || buffer.has(&range) {
            return Some(());
        }
        while let Some(length) = lengths.next().filter(|length| range.len() + length <= READ_AHEAD_BYTES) {
            range.end += length;
        }
        self.bytes.get(range, buffer).map(drop)
    }

    /// The bytes of the page whose header starts at `at`; `None` unless they match their CRC.
    pub(crate) fn stored<'s>(&'s self, at: u32, page: &PageMeta, buffer: &'s mut ReadBuffer) -> Option<&'s [u8]> {
        let start = at as usize + page.header as usize;
        let stored = self.bytes.get(start..start + page.stored as usize, buffer)?;
        (crc32(stored) == page.crc).then_some(stored)
    }
}

/// The values of a page, which follow its definition levels, decompressed if necessary.
fn values_of<'a>(page: &PageMeta, stored: &'a [u8], scratch: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let packed = stored.get(page.levels as usize..)?;
    if !page.zstd {
        return (packed.len() == page.plain as usize).then_some(packed);
    }
    if (page.stored as usize) < page_stored_min(page.plain as usize) {
        return None;
    }
    decompress_into(packed, page.plain as usize, scratch)?;
    Some(scratch)
}

/// Replaces the contents of `out`; `None` unless `packed` is a zstd frame of exactly `length` bytes.
pub(crate) fn decompress_into(packed: &[u8], length: usize, out: &mut Vec<u8>) -> Option<()> {
    out.clear();
    out.reserve(length);
    DECOMPRESSOR.with_borrow_mut(|d| d.as_mut()?.decompress_to_buffer(packed, out).ok())?;
    (out.len() == length).then_some(())
}

thread_local! {
    // A decompression context takes 150 KiB, so each thread reuses one for all pages.
    static DECOMPRESSOR: std::cell::RefCell<Option<zstd::bulk::Decompressor<'static>>> =
        std::cell::RefCell::new(zstd::bulk::Decompressor::new().ok());
}

fn read_text(bytes: &[u8], n: usize) -> Option<Text> {
    let mut text = Text {
        offsets: Vec::with_capacity(n + 1),
        bytes: Vec::with_capacity(bytes.len()),
    };
    text.offsets.push(0);
    push_text(bytes, n, &mut text)?;
    Some(text)
}

fn push_text(bytes: &[u8], n: usize, text: &mut Text) -> Option<()> {
    let mut c = ByteReader::new(bytes);
    text.bytes.reserve(bytes.len());
    for _ in 0..n {
        let length = c.u32()? as usize;
        text.bytes.extend_from_slice(c.take(length)?);
        text.offsets.push(u32::try_from(text.bytes.len()).ok()?);
    }
    c.is_empty().then_some(())
}

fn read_fixed<const N: usize>(bytes: &[u8], n: usize) -> Option<Vec<[u8; N]>> {
    let (values, rest) = bytes.as_chunks::<N>();
    (values.len() == n && rest.is_empty()).then(|| values.to_vec())
}

/// PLAIN numbers, sign-extended where the form is signed.
fn read_numbers(bytes: &[u8], form: Form, n: usize) -> Option<Vec<u64>> {
    let signed = |v| i64::from(i32::from_le_bytes(v)).cast_unsigned();
    let unsigned = |v| u64::from(u32::from_le_bytes(v));
    Some(match form {
        Form::Int32 => read_fixed(bytes, n)?.into_iter().map(signed).collect(),
        Form::Unsigned32 => read_fixed(bytes, n)?.into_iter().map(unsigned).collect(),
        Form::Int64 | Form::Time | Form::Double => read_fixed(bytes, n)?.into_iter().map(u64::from_le_bytes).collect(),
        Form::Fixed8 | Form::Fixed16 | Form::Bool | Form::Text | Form::Bytes => return None,
    })
}

impl PlainValues {
    /// An empty vector with capacity for `values` values.
    fn new(form: Form, dictionary: Option<Dictionary>, values: usize) -> Self {
        if let Some(dictionary) = dictionary {
            return Self::Ids {
                ids: Vec::with_capacity(values),
                dictionary,
            };
        }
        match form {
            Form::Text | Form::Bytes => Self::Text(Text::default()),
            Form::Fixed8 => Self::Fixed8(Vec::with_capacity(values)),
            Form::Fixed16 => Self::Fixed16(Vec::with_capacity(values)),
            Form::Bool => Self::Bits(Vec::with_capacity(values)),
            _ => Self::Numbers(Vec::with_capacity(values)),
        }
    }

    /// Appends the values of a page of `chunk`.
    fn push(&mut self, chunk: &Chunk<'_>, page: &DataPage<'_>) -> Option<()> {
        let (bytes, n) = (page.values, page.count);
        match self {
            Self::Ids { ids, .. } => {
                let (width, packed) = bytes.split_first()?;
                if n == 0 {
                    return packed.is_empty().then_some(());
                }
                let before = ids.len();
                ids.resize(before + n, 0);
                rle::decode(packed, *width, &mut ids[before..])
            }
            Self::Text(text) => push_text(bytes, n, text),
            Self::Numbers(values) => {
                if chunk.meta.encoding == Encoding::Split {
                    let before = values.len();
                    return (split::decode(bytes, values) && values.len() - before == n).then_some(());
                }
                values.extend(read_numbers(bytes, chunk.form, n)?);
                Some(())
            }
            Self::Fixed8(values) => {
                values.extend(read_fixed::<8>(bytes, n)?);
                Some(())
            }
            Self::Fixed16(values) => {
                values.extend(read_fixed::<16>(bytes, n)?);
                Some(())
            }
            Self::Bits(values) => {
                values.extend((0..n).map_while(|i| Some(bytes.get(i / 8)? >> (i % 8) & 1 != 0)));
                (bytes.len() == n.div_ceil(8)).then_some(())
            }
        }
    }

    /// Appends only the values at the ascending `indexes` of a page.
    fn push_selected(&mut self, chunk: &Chunk<'_>, page: &DataPage<'_>, indexes: &[usize]) -> Option<()> {
        let bytes = page.values;
        match self {
            Self::Ids { ids, .. } => {
                let Some((width, packed)) = bytes.split_first() else {
                    return indexes.is_empty().then_some(());
                };
                rle::select(packed, *width, page.count, indexes, ids)
            }
            Self::Text(text) => {
                let (mut c, mut wanted) = (ByteReader::new(bytes), indexes.iter().peekable());
                for at in 0..page.count {
                    let value = c.u32().and_then(|length| c.take(length as usize))?;
                    while wanted.next_if_eq(&&at).is_some() {
                        text.push(value);
                    }
                }
                (c.is_empty() && wanted.peek().is_none()).then_some(())
            }
            Self::Numbers(values) if chunk.meta.encoding == Encoding::Split => {
                split::pick(bytes, page.count, indexes, values)
            }
            Self::Numbers(values) => pick(&read_numbers(bytes, chunk.form, page.count)?, indexes, values),
            Self::Fixed8(values) => pick(bytes.as_chunks::<8>().0, indexes, values),
            Self::Fixed16(values) => pick(bytes.as_chunks::<16>().0, indexes, values),
            Self::Bits(values) => {
                for at in indexes {
                    values.push(bytes.get(at / 8)? >> (at % 8) & 1 != 0);
                }
                Some(())
            }
        }
    }

    /// Rejects ids outside the dictionary.
    fn checked(self) -> Result<Self, CorruptPage> {
        if let Self::Ids { ids, dictionary } = &self {
            let bad = CorruptPage::new(0, "data page");
            let len = u32::try_from(dictionary.len()).map_err(|_| bad)?;
            // An id outside the dictionary sets the sign bit. Unlike a comparison, this is vectorized.
            let last = len.wrapping_sub(1);
            if ids.iter().fold(0, |signs, id| signs | id | last.wrapping_sub(*id)) >> 31 == 1 {
                return Err(bad);
            }
        }
        Ok(self)
    }
}

impl DecodedRows {
    /// Keeps the rows `from..to` and renumbers them from zero.
    pub(crate) fn trim(mut self, from: u32, to: u32) -> Self {
        let (start, end) = match &mut self.rows {
            None => (from as usize, to as usize),
            Some(rows) => {
                let start = rows.partition_point(|r| *r < from);
                let end = rows.partition_point(|r| *r < to);
                *rows = rows[start..end].iter().map(|r| r - from).collect();
                (start, end)
            }
        };
        match &mut self.values {
            PlainValues::Ids { ids, .. } => cut(ids, start, end),
            PlainValues::Numbers(values) => cut(values, start, end),
            PlainValues::Fixed8(values) => cut(values, start, end),
            PlainValues::Fixed16(values) => cut(values, start, end),
            PlainValues::Bits(values) => cut(values, start, end),
            PlainValues::Text(text) => {
                let view = text.view();
                let mut kept = Text::default();
                (start..end).for_each(|i| kept.push(view.get(i)));
                *text = kept;
            }
        }
        self
    }

    /// Converts to a [`model::column`] column.
    pub(crate) fn into_column(self, form: Form) -> Column {
        let signed = |values: Vec<u64>| values.into_iter().map(u64::cast_signed).collect();
        let values = match self.values {
            PlainValues::Ids {
                ids,
                dictionary: Dictionary::Fixed16(values),
            } => OwnedValues::Fixed16(ids.into_iter().map(|id| values[id as usize]).collect()),
            PlainValues::Ids { ids, dictionary } => OwnedValues::Dict {
                ids,
                dict: dictionary.into_dict().unwrap_or(Dict::Values(Vec::new())).into(),
            },
            PlainValues::Text(Text { offsets, bytes }) if form == Form::Text => OwnedValues::Bytes { offsets, bytes },
            PlainValues::Text(Text { offsets, bytes }) => OwnedValues::Raw { offsets, bytes },
            PlainValues::Numbers(values) if form == Form::Double => {
                OwnedValues::Double(values.into_iter().map(f64::from_bits).collect())
            }
            PlainValues::Numbers(values) => OwnedValues::Int(signed(values)),
            PlainValues::Fixed8(values) => OwnedValues::Fixed8(values),
            PlainValues::Fixed16(values) => OwnedValues::Fixed16(values),
            PlainValues::Bits(values) => OwnedValues::Bool(values),
        };
        Column {
            rows: self.rows,
            values,
        }
    }
}

impl PlainValues {
    /// The numbers, with any dictionary expanded. `None` if the values are not numbers.
    pub(crate) fn into_numbers(self) -> Option<Vec<u64>> {
        match self {
            PlainValues::Numbers(values) => Some(values),
            PlainValues::Ids {
                ids,
                dictionary: Dictionary::Numbers(numbers),
            } => Some(ids.iter().map(|id| numbers[*id as usize]).collect()),
            _ => None,
        }
    }

    /// The values as 32-bit numbers; `None` if one does not fit.
    pub(crate) fn into_numbers32(self) -> Option<Vec<u32>> {
        let narrow = |wide: Vec<u64>| -> Option<Vec<u32>> { wide.into_iter().map(|n| n.try_into().ok()).collect() };
        match self {
            PlainValues::Numbers(values) => narrow(values),
            PlainValues::Ids {
                mut ids,
                dictionary: Dictionary::Numbers(numbers),
            } => {
                let numbers = narrow(numbers)?;
                ids.iter_mut().for_each(|id| *id = numbers[*id as usize]);
                Some(ids)
            }
            _ => None,
        }
    }
}

fn pick<T: Copy>(values: &[T], indexes: &[usize], out: &mut Vec<T>) -> Option<()> {
    for at in indexes {
        out.push(*values.get(*at)?);
    }
    Some(())
}

fn cut<T>(values: &mut Vec<T>, start: usize, end: usize) {
    values.truncate(end);
    values.drain(..start.min(values.len()));
}
