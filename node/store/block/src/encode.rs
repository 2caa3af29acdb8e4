//! Dictionary encoding: turns the values of one column in one row group into a chunk. Builds the row group's dictionary
//! and chooses the encoding.
//!
//! Input ids are numbered for the whole batch and are renumbered in order of appearance, so a row group's dictionary
//! holds only its own values. Dictionary encoding is also tried for strings that were not interned: rows are sorted by
//! trace, so a value that looked unique in arrival order may repeat here. The choice between dictionary and PLAIN
//! depends only on the row group's own values.

use std::io;

use bytes::Bytes;

use crate::clustered::cluster;
use crate::format::{should_use_dictionary, should_use_number_dictionary};
use crate::order::NONE;
use crate::page::{ChunkEncoder, ChunkMeta, Compress, Data, Extent};
use crate::rows::SparseView;
use crate::schema::Form;

/// Dictionaries up to this many bytes are not worth a decompression call.
const SMALL_DICTIONARY_BYTES: usize = 256;
/// The number of values sampled before a text dictionary may be abandoned.
const TEXT_SAMPLE: usize = 2048;
/// Numbers within a range of this size are looked up in an array instead of a hash table.
const DIRECT_RANGE: u64 = 1 << 16;

/// Encodes the chunks of one writer. Keeps every scratch buffer between chunks.
#[derive(Debug)]
pub struct Chunker {
    encoder: ChunkEncoder,
    ids: Vec<u32>,
    dictionary: Vec<u8>,
    local: Vec<u32>,
    touched: Vec<u32>,
    direct: Vec<u32>,
    table: Vec<u32>,
    distinct_numbers: Vec<u64>,
    ends: Vec<u32>,
    bytes: Vec<u8>,
    entry_starts: Vec<(u32, u32)>,
    chunk: Vec<u8>,
}

/// How often scans read a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Heat {
    /// Scanned often: ids stay uncompressed.
    Hot,
    /// Scanned rarely.
    Cold,
}

/// One column's chunks, one per row group of the batch.
pub(crate) type EncodedColumn = Vec<EncodedChunk>;

/// A finished chunk. Its buffer has no spare capacity, because thousands of chunks wait to be written.
#[derive(Debug)]
pub struct EncodedChunk {
    pub bytes: Bytes,
    pub compress: Compress,
    pub meta: ChunkMeta,
}

impl Chunker {
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            encoder: ChunkEncoder::new()?,
            ids: Vec::new(),
            dictionary: Vec::new(),
            local: Vec::new(),
            touched: Vec::new(),
            direct: vec![NONE; DIRECT_RANGE as usize],
            table: Vec::new(),
            distinct_numbers: Vec::new(),
            ends: Vec::new(),
            bytes: Vec::new(),
            entry_starts: Vec::new(),
            chunk: Vec::new(),
        })
    }

    fn finish(&mut self, extent: Extent<'_>, input: Encoded<'_>, compress: Compress) -> io::Result<EncodedChunk> {
        self.chunk.clear();
        let data = match input {
            Encoded::Ids(distinct) => Data::Dict {
                ids: &self.ids,
                distinct,
                dictionary: &self.dictionary,
            },
            Encoded::Bytes => Data::Bytes {
                ends: &self.ends,
                bytes: &self.bytes,
            },
            Encoded::Given(data) => data,
        };
        let meta = self.encoder.encode(extent, &data, compress, &mut self.chunk)?;
        let bytes = Bytes::copy_from_slice(&self.chunk);
        Ok(EncodedChunk { bytes, compress, meta })
    }

    /// Encodes the ids and the dictionary in the scratch buffers.
    fn dictionary_chunk(&mut self, extent: Extent<'_>, distinct: usize, heat: Heat) -> io::Result<EncodedChunk> {
        let compress = match heat {
            Heat::Hot if self.dictionary.len() <= SMALL_DICTIONARY_BYTES => Compress::Nothing,
            Heat::Hot => Compress::Dictionary,
            Heat::Cold => Compress::Everything,
        };
        self.finish(extent, Encoded::Ids(distinct as u32), compress)
    }

    /// Encodes text given as ids into `values`. Also returns the chunk's number of distinct values.
    pub(crate) fn interned(
        &mut self,
        extent: Extent<'_>,
        ids: &[u32],
        values: &[&[u8]],
        heat: Heat,
    ) -> io::Result<(EncodedChunk, usize)> {
        if self.local.len() < values.len() {
            self.local.resize(values.len(), NONE);
        }
        self.touched.clear();
        self.ids.clear();
        self.ids.reserve(ids.len());
        for &id in ids {
            let slot = &mut self.local[id as usize];
            if *slot == NONE {
                *slot = self.touched.len() as u32;
                self.touched.push(id);
            }
            self.ids.push(*slot);
        }
        let distinct = self.touched.len();
        self.dictionary.clear();
        for &id in &self.touched {
            self.local[id as usize] = NONE;
            let value = values[id as usize];
            self.dictionary.extend_from_slice(&(value.len() as u32).to_le_bytes());
            self.dictionary.extend_from_slice(value);
        }
        let chunk = if distinct > 0 && should_use_dictionary(ids.len(), distinct) {
            self.dictionary_chunk(extent, distinct, heat)?
        } else {
            self.blobs(extent, ids, values)?
        };
        Ok((chunk, distinct))
    }

    /// Encodes strings that were not interned; `indexes` point into `values`. Also returns the chunk's number of
    /// distinct values, or of all values if the dictionary was abandoned.
    pub(crate) fn text(
        &mut self,
        extent: Extent<'_>,
        indexes: &[u32],
        values: &[&[u8]],
        heat: Heat,
    ) -> io::Result<(EncodedChunk, usize)> {
        let Some(distinct) = self.build_text_dictionary(indexes, values) else {
            return Ok((self.blobs(extent, indexes, values)?, indexes.len()));
        };
        Ok((self.dictionary_chunk(extent, distinct, heat)?, distinct))
    }

    /// Encodes byte strings without a dictionary: events, links, nested values, and strings that do not repeat enough.
    pub(crate) fn blobs(&mut self, extent: Extent<'_>, indexes: &[u32], values: &[&[u8]]) -> io::Result<EncodedChunk> {
        self.ends.clear();
        self.bytes.clear();
        for &index in indexes {
            self.bytes.extend_from_slice(values[index as usize]);
            self.ends.push(self.bytes.len() as u32);
        }
        self.finish(extent, Encoded::Bytes, Compress::Everything)
    }

    /// Encodes an overflow without LLM messages: [clustered](crate::clustered) if that pays, else PLAIN.
    pub fn overflow(&mut self, rows: u32, overflow: SparseView<'_>) -> io::Result<EncodedChunk> {
        let (extent, ends, bytes) = (
            Extent::optional(rows, overflow.rows),
            &overflow.text.offsets[1..],
            overflow.text.bytes,
        );
        match cluster(overflow, &mut self.encoder.zstd)? {
            Some(clustered) => self.given(extent, Data::Clustered(&clustered), Compress::Dictionary),
            None => self.given(extent, Data::Bytes { ends, bytes }, Compress::Everything),
        }
    }

    /// Builds ids and a dictionary for strings by hashing; `None` if too many values are distinct.
    fn build_text_dictionary(&mut self, indexes: &[u32], values: &[&[u8]]) -> Option<usize> {
        self.ids.clear();
        self.dictionary.clear();
        self.entry_starts.clear();
        self.clear_table(indexes.len());
        let mask = self.table.len() - 1;
        for (done, &index) in indexes.iter().enumerate() {
            let value = values[index as usize];
            let mut at = twox_hash::XxHash3_64::oneshot(value) as usize & mask;
            let id = loop {
                let slot = self.table[at];
                if slot == NONE {
                    let id = self.entry_starts.len() as u32;
                    self.table[at] = id;
                    self.dictionary.extend_from_slice(&(value.len() as u32).to_le_bytes());
                    let start = self.dictionary.len() as u32;
                    self.dictionary.extend_from_slice(value);
                    self.entry_starts.push((start, self.dictionary.len() as u32));
                    break id;
                }
                let (from, to) = self.entry_starts[slot as usize];
                if self.dictionary[from as usize..to as usize] == *value {
                    break slot;
                }
                at = (at + 1) & mask;
            };
            self.ids.push(id);
            if done == TEXT_SAMPLE && !should_use_dictionary(done, self.entry_starts.len()) {
                return None;
            }
        }
        // A chunk without any value is PLAIN: no dictionary page to write.
        let distinct = self.entry_starts.len();
        (distinct > 0 && should_use_dictionary(indexes.len(), distinct)).then_some(distinct)
    }

    fn clear_table(&mut self, entries: usize) {
        let slots = (entries * 2).next_power_of_two().max(64);
        self.table.clear();
        self.table.resize(slots, NONE);
    }

    /// Encodes integers: with a dictionary if few are distinct, else as BYTE_STREAM_SPLIT (eight bytes) or PLAIN
    /// (four).
    pub(crate) fn numbers(
        &mut self,
        extent: Extent<'_>,
        values: &[u64],
        form: Form,
        heat: Heat,
    ) -> io::Result<EncodedChunk> {
        let width = form.width();
        if let Some(distinct) = self.build_number_dictionary(values) {
            self.dictionary.clear();
            for v in &self.distinct_numbers {
                self.dictionary.extend_from_slice(&v.to_le_bytes()[..width]);
            }
            return self.dictionary_chunk(extent, distinct, heat);
        }
        if width == 8 {
            return self.given(extent, Data::Split(values), Compress::Everything);
        }
        let bytes: Vec<u8> = values.iter().flat_map(|v| (*v as u32).to_le_bytes()).collect();
        self.given(extent, Data::Fixed { bytes: &bytes, width }, Compress::Everything)
    }

    /// Builds ids and a dictionary for numbers; `None` if too many values are distinct.
    fn build_number_dictionary(&mut self, values: &[u64]) -> Option<usize> {
        self.ids.clear();
        self.ids.reserve(values.len());
        self.distinct_numbers.clear();
        let (low, high) = values.iter().fold((i64::MAX, i64::MIN), |(low, high), v| {
            (low.min(v.cast_signed()), high.max(v.cast_signed()))
        });
        if !values.is_empty() && high.wrapping_sub(low).cast_unsigned() < DIRECT_RANGE {
            for v in values {
                let slot = &mut self.direct[v.wrapping_sub(low.cast_unsigned()) as usize];
                if *slot == NONE {
                    *slot = self.distinct_numbers.len() as u32;
                    self.distinct_numbers.push(*v);
                }
                self.ids.push(*slot);
            }
            for v in &self.distinct_numbers {
                self.direct[v.wrapping_sub(low.cast_unsigned()) as usize] = NONE;
            }
        } else {
            self.clear_table(values.len());
            let mask = self.table.len() - 1;
            for (done, v) in values.iter().enumerate() {
                let mut at = (v.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20) as usize & mask;
                let id = loop {
                    let slot = self.table[at];
                    if slot == NONE {
                        let id = self.distinct_numbers.len() as u32;
                        self.table[at] = id;
                        self.distinct_numbers.push(*v);
                        break id;
                    }
                    if self.distinct_numbers[slot as usize] == *v {
                        break slot;
                    }
                    at = (at + 1) & mask;
                };
                self.ids.push(id);
                if done == TEXT_SAMPLE && !should_use_dictionary(done, self.distinct_numbers.len()) {
                    return None;
                }
            }
        }
        let distinct = self.distinct_numbers.len();
        (distinct > 0 && should_use_number_dictionary(values.len(), distinct)).then_some(distinct)
    }

    /// Encodes values in the encoding that the caller chose.
    pub(crate) fn given(&mut self, extent: Extent<'_>, data: Data<'_>, compress: Compress) -> io::Result<EncodedChunk> {
        self.finish(extent, Encoded::Given(data), compress)
    }
}

/// The input of [`Chunker::finish`]: its scratch buffers, or data passed in.
enum Encoded<'a> {
    Ids(u32),
    Bytes,
    Given(Data<'a>),
}
