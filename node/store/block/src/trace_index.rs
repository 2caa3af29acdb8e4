//! A trace-id index over many blocks: which blocks, and which row group of each, hold a trace.
//!
//! Trace ids are random, so min/max ranges exclude no block; without this index a lookup probes the Bloom filter of
//! every block. With it, a lookup reads one page of about 16 KB and then the row groups that hold the trace.
//! [`TraceIndexWriter`] builds it from blocks of one tenant and from existing indexes; a lost index can be rebuilt.
//!
//! ```text
//! file ── page 0 … n   entries sorted by hash: delta of the 40-bit hash, block ordinal, row group (LEB128 each)
//!       │ directory    zstd of: blocks (object, index range, bloom range, row-group ranges), pages (first hash, end, crc)
//!       └ trailer      directory offset:u64 stored:u32 plain:u32 crc:u32 version:u16 reserved:u16 "VTIX"
//! ```
//! The key is a hash and not a prefix of the id, because 64-bit ids padded with zeros share their first half. With 74
//! million indexed traces, forty bits give a false positive for one absent trace in fifteen thousand, which costs one
//! unnecessary row group read.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

mod repeats;
mod sources;
mod writer;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use model::casts::to_usize;
use model::{ByteReader, TenantId, TraceId};
use twox_hash::XxHash3_64;

pub use self::repeats::Repeats;
pub use self::writer::TraceIndexWriter;
pub(crate) use self::writer::{ending, ending_without_blocks};
use crate::error::{Error, Result};
use crate::format::{ROW_GROUPS_MAX, part_is_sane};
use crate::page::crc32;
use crate::range::{RangeReader, read_checked};
use crate::reader::SectionLocation;

/// Maximum entries taken from new blocks (as opposed to existing indexes), unless a single block has more. Each takes 8
/// bytes while the index is built, 64 MiB in total.
pub const ENTRIES_MAX: usize = 8 << 20;
/// Maximum entries of one index: about 1.3 GB.
pub const INDEX_ENTRIES_MAX: u64 = 256 << 20;
/// Maximum blocks of one index.
pub const BLOCKS_MAX: usize = 4_096;

/// Approximate bytes of a page: one cheap request, far smaller than a row group.
const PAGE_BYTES: usize = 16 << 10;
/// Maximum pages of one index.
const PAGES_MAX: usize = 8 << 20;
const VERSION: u16 = 1;
const MAGIC: [u8; 4] = *b"VTIX";
pub(crate) const TRAILER_BYTES: u64 = 28;
const HASH_BITS: u32 = 40;

/// The key of a trace in an index.
pub fn hash_of(trace: &TraceId) -> u64 {
    XxHash3_64::oneshot(&trace.0) >> (64 - HASH_BITS)
}

/// A block that the index covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexedBlock {
    /// The object's path.
    pub object: Arc<str>,
    /// The location of the block's section.
    pub location: SectionLocation,
    /// The byte ranges of the row groups, so that one can be fetched concurrently with the block's index.
    pub row_groups: Vec<Range<u64>>,
}

/// A row group that may hold a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// Number of the block in [`TraceIndex::blocks`].
    pub block: u32,
    /// Row group of its section.
    pub row_group: u32,
}

/// An opened trace-id index. Holds the directory (about 12 bytes per page of three thousand traces), and should be
/// cached.
#[derive(Debug, Clone)]
pub struct TraceIndex {
    reader: Arc<dyn RangeReader>,
    object: Arc<str>,
    blocks: Vec<IndexedBlock>,
    /// First hash, byte range, crc; ascending.
    pages: Vec<(u64, Range<u64>, u32)>,
}

impl TraceIndex {
    /// Opens the index in `object` with one request. `range` extends from the start of the directory to the end of the
    /// index.
    pub async fn open(
        reader: Arc<dyn RangeReader>,
        object: &str,
        range: Range<u64>,
        tenant: &TenantId,
    ) -> Result<Self> {
        let object: Arc<str> = object.into();
        let offset = range.start;
        let (owner, blocks, pages) =
            read_checked(&reader, &object, range, |bytes| open_directory(&object, offset, &bytes)).await?;
        if owner != *tenant {
            return Err(Error::WrongTenant { object, offset });
        }
        Ok(Self {
            reader,
            object,
            blocks,
            pages,
        })
    }

    /// Approximate heap bytes.
    pub fn memory_bytes(&self) -> usize {
        let of_block = |block: &IndexedBlock| 96 + block.object.len() + 16 * block.row_groups.len();
        self.blocks.iter().map(of_block).sum::<usize>() + 40 * self.pages.len()
    }

    /// The blocks that the index covers.
    pub fn blocks(&self) -> &[IndexedBlock] {
        &self.blocks
    }

    /// The row groups that may hold a trace; empty if none of the blocks does. Takes one request of about 16 KB.
    pub async fn find(&self, trace: &TraceId) -> Result<Vec<Place>> {
        let hash = hash_of(trace);
        let Some(at) = self.pages.partition_point(|(first, ..)| *first <= hash).checked_sub(1) else {
            return Ok(Vec::new());
        };
        let (first, range, crc) = &self.pages[at];
        let corrupt = || Error::corrupt(&self.object, range.start, "trace index page");
        let checked = |bytes: Bytes| (crc32(&bytes) == *crc).then_some(bytes).ok_or_else(corrupt);
        let bytes = read_checked(&self.reader, &self.object, range.clone(), checked).await?;
        let mut places = Vec::new();
        let mut c = ByteReader::new(&bytes);
        let mut current = *first;
        while !c.is_empty() && current <= hash {
            let (delta, place) = read_entry(&mut c).ok_or_else(corrupt)?;
            current = current.checked_add(delta).ok_or_else(corrupt)?;
            if current == hash {
                let block = self.blocks.get(place.block as usize).ok_or_else(corrupt)?;
                if place.row_group as usize >= block.row_groups.len() {
                    return Err(corrupt());
                }
                places.push(place);
            }
        }
        Ok(places)
    }
}

/// Reads one entry of a page: the delta from the previous entry's hash, and its row group.
#[inline]
fn read_entry(c: &mut ByteReader<'_>) -> Option<(u64, Place)> {
    let (delta, block, row_group) = (c.varint()?, c.varint32()?, c.varint32()?);
    Some((delta, Place { block, row_group }))
}

/// Parses the bytes from the directory's start at `offset` to the end of the index.
pub fn open_directory(object: &Arc<str>, offset: u64, bytes: &[u8]) -> Result<Directory> {
    let corrupt = |at: usize, what| Error::corrupt(object, offset + at as u64, what);
    let start = bytes.len().saturating_sub(to_usize(TRAILER_BYTES));
    let (packed, trailer) = bytes.split_at(start);
    let mut c = ByteReader::new(trailer);
    let mut fields = || Some((c.u64()?, c.u32()?, c.u32()?, c.u32()?, c.u16()?, c.u16()?, c.take(4)?));
    let (directory, stored, plain, crc, version, _, magic) =
        fields().ok_or_else(|| corrupt(start, "trace index tail"))?;
    if magic == MAGIC && version > VERSION {
        return Err(Error::TooNew {
            object: object.clone(),
            found: version,
            known: VERSION,
        });
    }
    let is_sane = magic == MAGIC
        && version != 0
        && directory == offset
        && stored as usize == packed.len()
        && part_is_sane(stored as usize, plain);
    if !is_sane {
        return Err(corrupt(start, "trace index tail"));
    }
    let directory = if crc32(packed) == crc {
        zstd::bulk::decompress(packed, plain as usize).ok()
    } else {
        None
    };
    let opened = directory.as_deref().and_then(|d| read_directory(d, offset));
    opened.ok_or_else(|| corrupt(0, "trace index directory"))
}

type Directory = (TenantId, Vec<IndexedBlock>, Vec<(u64, Range<u64>, u32)>);

fn read_directory(bytes: &[u8], pages_end: u64) -> Option<Directory> {
    let mut c = ByteReader::new(bytes);
    let tenant = TenantId::new(std::str::from_utf8(c.bytes()?).ok()?).ok()?;
    let mut blocks = Vec::new();
    for _ in 0..c.count(BLOCKS_MAX)? {
        let object: Arc<str> = std::str::from_utf8(c.bytes()?).ok()?.into();
        let location = SectionLocation {
            index: c.varint()?..c.varint()?,
            bloom: c.varint()?..c.varint()?,
        };
        let groups = c.count(ROW_GROUPS_MAX)?;
        let row_groups = (0..groups)
            .map(|_| {
                let (offset, length) = (c.varint()?, c.varint()?);
                Some(offset..offset.checked_add(length)?)
            })
            .collect::<Option<Vec<_>>>()?;
        blocks.push(IndexedBlock {
            object,
            location,
            row_groups,
        });
    }
    let mut pages: Vec<(u64, Range<u64>, u32)> = Vec::new();
    let mut at = 0u64;
    for _ in 0..c.count(PAGES_MAX)? {
        let (first, length, crc) = (c.varint()?, c.varint()?, c.u32()?);
        let end = at.checked_add(length)?;
        if end > pages_end || pages.last().is_some_and(|(before, ..)| *before >= first) {
            return None;
        }
        pages.push((first, at..end, crc));
        at = end;
    }
    c.is_empty().then_some((tenant, blocks, pages))
}
