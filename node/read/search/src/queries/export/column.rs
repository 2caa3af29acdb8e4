//! Encodes one column of an exported row group.
//!
//! The library's writer takes each text as a shared buffer and hashes it, and a span has about sixty. Here a text is a range of one
//! buffer, in which each entry of a stored dictionary lies once, so most texts are recognized by their ranges alone.

use std::iter::repeat_n;
use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use parquet::basic::{Compression, Encoding, ZstdLevel};
use parquet::column::page::{CompressedPage, Page, PageWriter as _};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::Result;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::statistics::Statistics;
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::ColumnDescPtr;
use query::flat::Text;
use zstd::bulk::Compressor;

/// A page ends with the row that takes it to this many bytes or levels.
const PAGE_SIZE: usize = 256 << 10;
/// Once the dictionary is this long, the following pages hold their texts themselves.
const DICTIONARY_BYTES_MAX: usize = 4 << 20;

/// The values of a column with their definition and repetition levels.
pub(super) struct ColumnEncoder<'a> {
    column: ColumnDescPtr,
    text: &'a [u8],
    compressor: &'a mut Compressor<'static>,
    dictionary: Dictionary<'a>,
    /// The dictionary ids of each [shared list](Self::shared_list).
    shared_lists: HashMap<usize, Vec<u32>>,
    page: OpenPage,
    pages: Vec<CompressedPage>,
    rows: u64,
}

#[derive(Default)]
struct Dictionary<'a> {
    by_range: HashMap<Text, u32>,
    by_content: HashMap<&'a [u8], u32>,
    /// In the PLAIN encoding.
    entries: Vec<u8>,
}

#[derive(Default)]
struct OpenPage {
    has_ids: bool,
    definitions: Vec<u32>,
    repetitions: Vec<u32>,
    ids: Vec<u32>,
    plain: Vec<u8>,
}

impl<'a> Dictionary<'a> {
    fn id(&mut self, range: Text, text: &'a [u8]) -> u32 {
        *self.by_range.entry(range).or_insert_with(|| {
            let (value, next) = (range.of(text), self.by_content.len() as u32);
            *self.by_content.entry(value).or_insert_with(|| {
                push_plain(&mut self.entries, value);
                next
            })
        })
    }
}

fn push_plain(out: &mut Vec<u8>, value: &[u8]) {
    out.extend_from_slice(&(value.len() as u32).to_le_bytes());
    out.extend_from_slice(value);
}

/// Appends levels as a page of the first version holds them.
fn push_levels(out: &mut Vec<u8>, levels: &[u32], max: i16) {
    if max > 0 {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        block::rle::encode(levels, max.ilog2() as u8 + 1, out);
        let length = (out.len() - start - 4) as u32;
        out[start..][..4].copy_from_slice(&length.to_le_bytes());
    }
}

impl<'a> ColumnEncoder<'a> {
    /// Only a column of texts may have a dictionary.
    pub(super) fn new(
        column: ColumnDescPtr,
        has_dictionary: bool,
        text: &'a [u8],
        compressor: &'a mut Compressor<'static>,
    ) -> Self {
        Self {
            column,
            text,
            compressor,
            dictionary: Dictionary::default(),
            shared_lists: HashMap::new(),
            page: OpenPage {
                has_ids: has_dictionary,
                ..OpenPage::default()
            },
            pages: Vec::new(),
            rows: 0,
        }
    }

    /// Adds a position without a value.
    pub(super) fn levels(&mut self, definition: u32, repetition: u32) {
        self.page.definitions.push(definition);
        self.page.repetitions.push(repetition);
    }

    pub(super) fn text(&mut self, text: Text, repetition: u32) {
        match self.page.has_ids {
            true => self.page.ids.push(self.dictionary.id(text, self.text)),
            false => push_plain(&mut self.page.plain, text.of(self.text)),
        }
        self.levels(self.column.max_def_level() as u32, repetition);
    }

    /// Adds a row whose texts are those of every row with the same `number`. Their ids are looked up only once.
    pub(super) fn shared_list(&mut self, number: usize, texts: impl ExactSizeIterator<Item = Text>) {
        let length = texts.len();
        if length == 0 {
            return self.levels(0, 0);
        }
        let page = &mut self.page;
        if page.has_ids {
            let ids = self.shared_lists.entry(number);
            let ids = ids.or_insert_with(|| texts.map(|text| self.dictionary.id(text, self.text)).collect());
            page.ids.extend_from_slice(ids);
        } else {
            texts.for_each(|text| push_plain(&mut page.plain, text.of(self.text)));
        }
        page.definitions
            .extend(repeat_n(self.column.max_def_level() as u32, length));
        page.repetitions.push(0);
        page.repetitions.extend(repeat_n(1, length - 1));
    }

    pub(super) fn int(&mut self, value: i64, repetition: u32) {
        self.page.plain.extend_from_slice(&value.to_le_bytes());
        self.levels(self.column.max_def_level() as u32, repetition);
    }

    pub(super) fn end_row(&mut self) -> Result<()> {
        self.rows += 1;
        let is_full = self.page.has_ids && self.dictionary.entries.len() >= DICTIONARY_BYTES_MAX;
        if is_full || self.page.plain.len().max(self.page.definitions.len()) >= PAGE_SIZE {
            self.end_page()?;
            self.page.has_ids &= !is_full;
        }
        Ok(())
    }

    fn end_page(&mut self) -> Result<()> {
        let (page, mut bytes) = (&mut self.page, Vec::new());
        push_levels(&mut bytes, &page.repetitions, self.column.max_rep_level());
        push_levels(&mut bytes, &page.definitions, self.column.max_def_level());
        let encoding = match page.ids.iter().max() {
            None => Encoding::PLAIN,
            Some(max) => {
                // Whole bytes let the compressor find the lists that recur, such as the keys of a resource.
                let width = (max.max(&1).ilog2() as u8 + 1).next_multiple_of(8);
                bytes.push(width);
                block::rle::encode(&page.ids, width, &mut bytes);
                Encoding::RLE_DICTIONARY
            }
        };
        bytes.append(&mut page.plain);
        let data = Page::DataPage {
            buf: self.compressor.compress(&bytes)?.into(),
            num_values: page.definitions.len() as u32,
            encoding,
            def_level_encoding: Encoding::RLE,
            rep_level_encoding: Encoding::RLE,
            statistics: None,
        };
        self.pages.push(CompressedPage::new(data, bytes.len()));
        page.definitions.clear();
        page.repetitions.clear();
        page.ids.clear();
        Ok(())
    }

    /// The column's bytes and their description.
    pub(super) fn finish(mut self, statistics: Option<Statistics>) -> Result<(Bytes, ColumnCloseResult)> {
        if !self.page.definitions.is_empty() {
            self.end_page()?;
        }
        let (mut sink, mut encodings) = (TrackedWrite::new(Vec::new()), vec![Encoding::PLAIN, Encoding::RLE]);
        let mut writer = SerializedPageWriter::new(&mut sink);
        let mut metadata = ColumnChunkMetaData::builder(Arc::clone(&self.column));
        let (mut values, mut uncompressed) = (0, 0);
        if !self.dictionary.by_content.is_empty() {
            let entries = &self.dictionary.entries;
            let page = Page::DictionaryPage {
                buf: self.compressor.compress(entries)?.into(),
                num_values: self.dictionary.by_content.len() as u32,
                encoding: Encoding::PLAIN,
                is_sorted: false,
            };
            let written = writer.write_page(CompressedPage::new(page, entries.len()))?;
            uncompressed += written.uncompressed_size;
            encodings.push(Encoding::RLE_DICTIONARY);
            metadata = metadata
                .set_dictionary_page_offset(Some(0))
                .set_data_page_offset(written.bytes_written as i64);
        }
        for page in self.pages {
            let written = writer.write_page(page)?;
            values += i64::from(written.num_values);
            uncompressed += written.uncompressed_size;
        }
        let bytes = Bytes::from(sink.into_inner()?);
        if let Some(statistics) = statistics {
            metadata = metadata.set_statistics(statistics);
        }
        let metadata = metadata
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_encodings(encodings)
            .set_num_values(values)
            .set_total_compressed_size(bytes.len() as i64)
            .set_total_uncompressed_size(uncompressed as i64);
        let closed = ColumnCloseResult {
            bytes_written: bytes.len() as u64,
            rows_written: self.rows,
            metadata: metadata.build()?,
            bloom_filter: None,
            column_index: None,
            offset_index: None,
        };
        Ok((bytes, closed))
    }
}
