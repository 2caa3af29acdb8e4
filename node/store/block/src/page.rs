//! Encodes the pages of one Parquet column chunk from values that are already interned.
//!
//! The `parquet` crate's writers would hash every value to build a dictionary, which the span table has already done.
//! So this module writes the pages itself: DataPage V2, 8,192 rows, CRC-32 on every page.
//! `SerializedRowGroupWriter::append_column` splices the finished bytes into the file. A chunk uses one of three
//! encodings: dictionary ids, PLAIN, or BYTE_STREAM_SPLIT for eight-byte numbers; pyarrow, DuckDB and Spark read all
//! three.
//!
//! Page headers are Thrift compact structs, written with literal field tags, because there are only three shapes of a
//! dozen bytes each. This crate's reader does not parse them. It uses [`ChunkMeta`], which is stored in the checksummed
//! index section, so a flipped bit in a header affects only third-party readers (which have the page CRC).

use std::io::Write as _;

use model::proto::write_varint;
use model::table::DeduplicatedBytes;
use zstd::zstd_safe::CParameter;

use crate::clustered::Clustered;
use crate::format::{
    LONG_RANGE_MATCH_BYTES_MIN, LONG_RANGE_WINDOW_LOG, LONG_RANGE_ZSTD_LEVEL, PAGE_ROWS, ZSTD_LEVEL, page_stored_min,
};
use crate::{rle, split};

/// How a chunk's values are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// A dictionary page, then ids.
    Dict,
    /// PLAIN: consecutive values; byte arrays have a four-byte length prefix.
    Plain,
    /// BYTE_STREAM_SPLIT.
    Split,
}

/// One page's location and decoding parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PageMeta {
    /// Bytes of the Thrift header before the page.
    pub header: u32,
    /// Bytes of the page after the header.
    pub stored: u32,
    /// Bytes of definition levels at the page's front, never compressed.
    pub levels: u32,
    /// Bytes of the values once decompressed.
    pub plain: u32,
    /// Values that are not null.
    pub values: u32,
    /// Whether the values are compressed.
    pub zstd: bool,
    /// CRC-32 (zlib's, as Parquet specifies) of the `stored` bytes.
    pub crc: u32,
}

impl PageMeta {
    /// Bytes of the page, header included.
    pub fn len(&self) -> u32 {
        self.header + self.stored
    }
}

/// The metadata that the reader needs for one column chunk. Only [`Encoding::Dict`] has a dictionary page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkMeta {
    pub encoding: Encoding,
    pub dictionary: Option<PageMeta>,
    pub pages: Vec<PageMeta>,
}

impl ChunkMeta {
    /// Bytes of the whole chunk, headers included.
    pub(crate) fn len(&self) -> u64 {
        self.dictionary
            .iter()
            .chain(&self.pages)
            .map(|p| u64::from(p.header) + u64::from(p.stored))
            .sum()
    }

    /// Values that are not null.
    pub(crate) fn values(&self) -> u64 {
        self.pages.iter().map(|p| u64::from(p.values)).sum()
    }
}

/// The CRC of a page or of an index part.
pub(crate) fn crc32(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, bytes) as u32
}

/// The rows of a chunk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Extent<'a> {
    pub rows: u32,
    /// The rows that hold a value, ascending. `None` for a required column, which has no definition levels.
    pub present: Option<&'a [u32]>,
}

impl<'a> Extent<'a> {
    /// All rows hold a value.
    pub(crate) fn required(rows: u32) -> Self {
        Self { rows, present: None }
    }

    /// The rows `present` hold a value.
    pub(crate) fn optional(rows: u32, present: &'a [u32]) -> Self {
        Self {
            rows,
            present: Some(present),
        }
    }
}

/// The values of a chunk, one per present row.
pub(crate) enum Data<'a> {
    /// Ids below `distinct` and the dictionary page's bytes in PLAIN encoding.
    Dict {
        ids: &'a [u32],
        distinct: u32,
        dictionary: &'a [u8],
    },
    /// Ids, and a dictionary page that is compressed already.
    Clustered(&'a Clustered),
    /// Byte strings by their end offsets in `bytes`; written with lengths.
    Bytes { ends: &'a [u32], bytes: &'a [u8] },
    /// Byte strings among which are LLM messages; always compressed.
    Fields(&'a [RawFields<'a>]),
    /// Fixed-size values of `width` bytes, back to back.
    Fixed { bytes: &'a [u8], width: usize },
    /// Eight-byte numbers for BYTE_STREAM_SPLIT.
    Split(&'a [u64]),
    /// Booleans, one bit each.
    Bits(&'a [bool]),
}

/// One row of the overflow or the events.
pub(crate) struct RawFields<'a> {
    pub ordinary: &'a [u8],
    /// The column and row of the LLM messages that follow.
    pub messages: Option<(&'a DeduplicatedBytes, u32)>,
}

impl RawFields<'_> {
    fn len(&self) -> usize {
        self.ordinary.len() + self.messages.map_or(0, |(column, row)| column.len_of(row))
    }

    fn write_plain(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.len() as u32).to_le_bytes());
        out.extend_from_slice(self.ordinary);
        if let Some((column, row)) = self.messages {
            column.write(row, out);
        }
    }
}

/// Where zstd is used in a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compress {
    /// No compression, for hot columns.
    Nothing,
    /// Only the dictionary page; ids stay uncompressed (DataPage V2 has a compression flag per page).
    Dictionary,
    /// Every page that compression shrinks enough.
    Everything,
}

/// Encodes chunks, reusing its scratch buffers.
pub(crate) struct ChunkEncoder {
    pub zstd: zstd::bulk::Compressor<'static>,
    values: Vec<u8>,
    packed: Vec<u8>,
    page: Vec<u8>,
    levels_rows: Vec<u32>,
}

impl std::fmt::Debug for ChunkEncoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ChunkEncoder").finish_non_exhaustive()
    }
}

impl ChunkEncoder {
    pub(crate) fn new() -> std::io::Result<Self> {
        Ok(Self {
            zstd: zstd::bulk::Compressor::new(ZSTD_LEVEL)?,
            values: Vec::new(),
            packed: Vec::new(),
            page: Vec::new(),
            levels_rows: Vec::new(),
        })
    }

    /// Appends the chunk of a column with `rows` rows to `out` and returns its metadata.
    pub(crate) fn encode(
        &mut self,
        extent: Extent<'_>,
        data: &Data<'_>,
        compress: Compress,
        out: &mut Vec<u8>,
    ) -> std::io::Result<ChunkMeta> {
        let Extent { rows, present } = extent;
        let (encoding, dictionary) = match data {
            Data::Dict {
                distinct, dictionary, ..
            } => {
                let page = self.dictionary_page(*distinct, dictionary, compress != Compress::Nothing, out)?;
                (Encoding::Dict, Some(page))
            }
            Data::Clustered(overflow) => {
                let page = put_dictionary(&overflow.page, overflow.plain_bytes, overflow.distinct, true, out);
                (Encoding::Dict, Some(page))
            }
            Data::Bytes { .. } | Data::Fields(_) | Data::Fixed { .. } | Data::Bits(_) => (Encoding::Plain, None),
            Data::Split(_) => (Encoding::Split, None),
        };
        let mut meta = ChunkMeta {
            encoding,
            dictionary,
            pages: Vec::new(),
        };
        let (mut first_row, mut first_value) = (0u32, 0usize);
        loop {
            let end_row = (first_row + PAGE_ROWS).min(rows);
            let page_rows = end_row - first_row;
            self.page.clear();
            let end_value = match present {
                None => end_row as usize,
                Some(present) => {
                    let end_value = first_value + present[first_value..].partition_point(|r| *r < end_row);
                    self.levels_rows.clear();
                    self.levels_rows
                        .extend(present[first_value..end_value].iter().map(|r| r - first_row));
                    rle::encode_rows(&self.levels_rows, page_rows as usize, &mut self.page);
                    end_value
                }
            };
            let levels = self.page.len();
            self.values.clear();
            let (plain, zstd) = match data {
                Data::Fields(rows) if first_value < end_value => {
                    (self.pack_long_range(&rows[first_value..end_value])?, true)
                }
                _ => {
                    gather(data, first_value, end_value, &mut self.values);
                    (self.values.len(), compress == Compress::Everything && self.pack()?)
                }
            };
            let mut page = PageMeta {
                levels: levels as u32,
                plain: plain as u32,
                values: (end_value - first_value) as u32,
                zstd,
                ..PageMeta::default()
            };
            if zstd {
                pad(&mut self.packed, page_stored_min(plain));
                self.page.extend_from_slice(&self.packed);
            } else {
                self.page.extend_from_slice(&self.values);
            }
            page.stored = self.page.len() as u32;
            page.crc = crc32(&self.page);
            let before = out.len();
            data_header(&page, page_rows, encoding, out);
            page.header = (out.len() - before) as u32;
            out.extend_from_slice(&self.page);
            meta.pages.push(page);
            (first_row, first_value) = (end_row, end_value);
            if first_row >= rows {
                return Ok(meta);
            }
        }
    }

    /// Compresses `values` into `packed`; false when that would not save at least a sixteenth.
    fn pack(&mut self) -> std::io::Result<bool> {
        if self.values.len() < 32 {
            return Ok(false);
        }
        self.packed.clear();
        self.packed.reserve(zstd::zstd_safe::compress_bound(self.values.len()));
        self.zstd.compress_to_buffer(&self.values, &mut self.packed)?;
        Ok(self.packed.len() + self.values.len() / 16 < self.values.len())
    }

    /// Compresses rows into `packed`, expanding one at a time, and returns their PLAIN size. Long-distance matching
    /// finds a history in the row before, which may begin megabytes earlier.
    fn pack_long_range(&mut self, rows: &[RawFields<'_>]) -> std::io::Result<usize> {
        let plain: usize = rows.iter().map(|row| 4 + row.len()).sum();
        self.packed.clear();
        let mut encoder = zstd::Encoder::new(&mut self.packed, LONG_RANGE_ZSTD_LEVEL)?;
        encoder.long_distance_matching(true)?;
        encoder.set_parameter(CParameter::LdmMinMatch(LONG_RANGE_MATCH_BYTES_MIN))?;
        encoder.window_log(LONG_RANGE_WINDOW_LOG)?;
        encoder.set_pledged_src_size(Some(plain as u64))?;
        for row in rows {
            self.values.clear();
            row.write_plain(&mut self.values);
            encoder.write_all(&self.values)?;
        }
        encoder.finish()?;
        Ok(plain)
    }

    fn dictionary_page(
        &mut self,
        distinct: u32,
        dictionary: &[u8],
        compress: bool,
        out: &mut Vec<u8>,
    ) -> std::io::Result<PageMeta> {
        // A dictionary page has no compression flag: if the chunk's codec is zstd, it must be compressed.
        let stored: &[u8] = if compress {
            self.packed.clear();
            self.packed.reserve(zstd::zstd_safe::compress_bound(dictionary.len()));
            self.zstd.compress_to_buffer(dictionary, &mut self.packed)?;
            pad(&mut self.packed, page_stored_min(dictionary.len()));
            &self.packed
        } else {
            dictionary
        };
        Ok(put_dictionary(stored, dictionary.len(), distinct, compress, out))
    }
}

/// Appends a dictionary page with its header.
fn put_dictionary(stored: &[u8], plain_bytes: usize, distinct: u32, zstd: bool, out: &mut Vec<u8>) -> PageMeta {
    let mut page = PageMeta {
        header: 0,
        stored: stored.len() as u32,
        levels: 0,
        plain: plain_bytes as u32,
        values: distinct,
        zstd,
        crc: crc32(stored),
    };
    let before = out.len();
    dictionary_header(&page, out);
    page.header = (out.len() - before) as u32;
    out.extend_from_slice(stored);
    page
}

fn put_ids(ids: &[u32], distinct: u32, out: &mut Vec<u8>) {
    let width = rle::bit_width(distinct.saturating_sub(1));
    out.push(width);
    rle::encode(ids, width, out);
}

/// Pads zstd data to at least `bytes_min` with a skippable frame (RFC 8878, 3.1.2). Readers take data that is compressed
/// too well for a decompression bomb.
pub(crate) fn pad(packed: &mut Vec<u8>, bytes_min: usize) {
    if let missing @ 1.. = bytes_min.saturating_sub(packed.len()) {
        packed.extend(zstd::zstd_safe::MAGIC_SKIPPABLE_START.to_le_bytes());
        packed.extend((missing as u32).to_le_bytes());
        packed.resize(packed.len() + missing, 0);
    }
}

/// Appends the encoded values `from..to` of `data`.
fn gather(data: &Data<'_>, from: usize, to: usize, out: &mut Vec<u8>) {
    match data {
        Data::Dict { ids, distinct, .. } => put_ids(&ids[from..to], *distinct, out),
        Data::Clustered(overflow) => put_ids(&overflow.ids[from..to], overflow.distinct, out),
        Data::Bytes { ends, bytes } => {
            let mut start = if from == 0 { 0 } else { ends[from - 1] as usize };
            out.reserve(ends[from..to].last().map_or(0, |e| *e as usize - start) + 4 * (to - from));
            for &end in &ends[from..to] {
                let value = &bytes[start..end as usize];
                out.extend_from_slice(&(value.len() as u32).to_le_bytes());
                out.extend_from_slice(value);
                start = end as usize;
            }
        }
        Data::Fields(rows) => rows[from..to].iter().for_each(|row| row.write_plain(out)),
        Data::Fixed { bytes, width } => out.extend_from_slice(&bytes[from * width..to * width]),
        Data::Split(values) => split::encode(&values[from..to], out),
        Data::Bits(values) => out.extend(values[from..to].chunks(8).map(|eight| {
            eight
                .iter()
                .enumerate()
                .fold(0u8, |byte, (bit, value)| byte | u8::from(*value) << bit)
        })),
    }
}

// Thrift compact protocol: a field is one byte (distance to the previous field number << 4 | type) and its value.
const I32: u8 = 5;
const STRUCT: u8 = 12;
const TRUE: u8 = 1;
const FALSE: u8 = 2;
const STOP: u8 = 0;

fn field(distance: u8, kind: u8, out: &mut Vec<u8>) {
    out.push(distance << 4 | kind);
}

fn i32_field(distance: u8, value: i32, out: &mut Vec<u8>) {
    field(distance, I32, out);
    let zigzag = ((value << 1) ^ (value >> 31)).cast_unsigned();
    write_varint(out, zigzag.into());
}

/// `PageHeader` fields 1 to 4: type, uncompressed size, compressed size, crc.
fn page_header(page_type: i32, page: &PageMeta, out: &mut Vec<u8>) {
    i32_field(1, page_type, out);
    i32_field(1, (page.levels + page.plain).cast_signed(), out);
    i32_field(1, page.stored.cast_signed(), out);
    i32_field(1, page.crc.cast_signed(), out);
}

fn dictionary_header(page: &PageMeta, out: &mut Vec<u8>) {
    page_header(2, page, out);
    field(3, STRUCT, out); // 7: dictionary_page_header
    i32_field(1, page.values.cast_signed(), out);
    i32_field(1, 0, out); // PLAIN
    out.extend([STOP, STOP]);
}

fn data_header(page: &PageMeta, rows: u32, encoding: Encoding, out: &mut Vec<u8>) {
    page_header(3, page, out);
    field(4, STRUCT, out); // 8: data_page_header_v2
    i32_field(1, rows.cast_signed(), out);
    i32_field(1, (rows - page.values).cast_signed(), out);
    i32_field(1, rows.cast_signed(), out);
    let code = match encoding {
        Encoding::Plain => 0,
        Encoding::Dict => 8,
        Encoding::Split => 9,
    };
    i32_field(1, code, out);
    i32_field(1, page.levels.cast_signed(), out);
    i32_field(1, 0, out); // repetition levels
    field(1, if page.zstd { TRUE } else { FALSE }, out);
    out.extend([STOP, STOP]);
}
