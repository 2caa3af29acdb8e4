//! An inverted index over many blocks: which row groups have a word ([`model::words`]) in any value, whatever its key.
//!
//! ```text
//! file ── page 0 … n   postings by the word's 36-bit hash, see `page`
//!       │ directory    a skippable zstd frame: version, blocks, pages (first hash, length, crc)
//!       └ the directory and trailer of a trace-id index without blocks
//! ```
//! A posting names a *slot*. A block has one slot for the words of its resources and scopes, and then one for each row group.
//!
//! Invariant: no false negatives. Among ten billion spans, one absent word in fifteen costs a row group's read.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

pub mod collect;
pub mod page;
mod writer;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use model::casts::to_usize;
use model::words::Word;
use model::{BlockId, ByteReader, TenantId};

pub use self::writer::WordIndexWriter;
use crate::error::{Error, Result};
use crate::page::crc32;
use crate::range::{RangeReader, read_checked};
use crate::trace_index::{TRAILER_BYTES, open_directory};

/// Maximum slots of one index.
pub const SLOTS_MAX: u64 = 1 << SLOT_BITS;
pub const SLOT_BITS: u32 = 20;
pub const HASH_BITS: u32 = 36;
/// Version 1 lacks the words of [whole texts](model::words::of_whole_text).
const VERSION: u16 = 2;
const SKIPPABLE_FRAME: u32 = 0x184d_2a50;

/// A hash followed by a slot.
type Posting = u64;

pub fn hash_of(word: Word) -> u64 {
    word.0 >> (64 - HASH_BITS)
}

/// A block whose words are in the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CoveredBlock {
    pub id: BlockId,
    /// The id of the block's object.
    pub object: BlockId,
    /// Ring time at which the block entered the catalog.
    pub created_unix_nanos: u64,
    pub spans: u64,
    pub row_groups: u32,
}

#[derive(Debug, Clone)]
struct Page {
    first_hash: u64,
    offset: u64,
    length: u32,
    crc: u32,
}

impl Page {
    fn end(&self) -> u64 {
        self.offset + u64::from(self.length)
    }
}

#[derive(Debug)]
pub(crate) struct Directory {
    version: u16,
    blocks: Arc<[CoveredBlock]>,
    /// The first slot of each block, and then the number of slots.
    first_slots: Vec<u64>,
    pages: Vec<Page>,
}

/// An opened word index, which should be cached: its directory takes a two-thousandth of the file.
#[derive(Debug)]
pub struct WordIndex {
    object: Arc<str>,
    tenant: TenantId,
    directory: Directory,
}

impl WordIndex {
    /// Opens the index with one request. `range` extends from the start of the directory to the end of the object.
    pub async fn open(reader: &Arc<dyn RangeReader>, object: &str, range: Range<u64>) -> Result<Self> {
        let (object, offset): (Arc<str>, _) = (object.into(), range.start);
        let open = |bytes: Bytes| {
            // The checksum of that directory covers the frame before it.
            let (tenant, ..) = open_directory(&object, offset, &bytes)?;
            let directory = read_directory(&bytes).filter(|found| found.pages.last().map_or(0, Page::end) == offset);
            Ok(Self {
                directory: directory.ok_or_else(|| Error::corrupt(&object, offset, "word index directory"))?,
                object: Arc::clone(&object),
                tenant,
            })
        };
        read_checked(reader, &object, range, open).await
    }

    /// Opens an object of `bytes` without its record in the catalog: two requests.
    pub async fn open_unlisted(reader: &Arc<dyn RangeReader>, object: &str, bytes: u64) -> Result<Self> {
        let (object, start): (Arc<str>, _) = (object.into(), bytes.saturating_sub(TRAILER_BYTES));
        let offset = |trailer: Bytes| {
            let offset = ByteReader::new(&trailer).u64().filter(|offset| *offset < start);
            offset.ok_or_else(|| Error::corrupt(&object, start, "word index tail"))
        };
        let offset = read_checked(reader, &object, start..bytes, offset).await?;
        Self::open(reader, &object, offset..bytes).await
    }

    pub fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    pub fn blocks(&self) -> &Arc<[CoveredBlock]> {
        &self.directory.blocks
    }

    /// The blocks of which the index has every word that a query may seek: none in format 1.
    pub fn complete_blocks(&self) -> Arc<[CoveredBlock]> {
        match self.directory.version {
            VERSION => Arc::clone(self.blocks()),
            _ => Arc::default(),
        }
    }

    /// Approximate heap bytes.
    pub fn memory_bytes(&self) -> usize {
        let Directory {
            blocks,
            first_slots,
            pages,
            ..
        } = &self.directory;
        size_of_val(&**blocks) + size_of_val(&**first_slots) + size_of_val(&**pages)
    }

    /// The row groups that may have the word. Takes one request of about 50 KB.
    pub async fn find(&self, reader: &Arc<dyn RangeReader>, word: Word) -> Result<Vec<(CoveredBlock, Range<usize>)>> {
        let (
            hash,
            Directory {
                blocks,
                first_slots,
                pages,
                ..
            },
        ) = (hash_of(word), &self.directory);
        let end = pages.partition_point(|page| page.first_hash <= hash);
        let postings = self.postings(reader, end.saturating_sub(1)..end).await?;
        let place = |posting: Posting| {
            let slot = posting % SLOTS_MAX;
            let number = first_slots.partition_point(|first| *first <= slot) - 1;
            let groups = match to_usize(slot - first_slots[number]) {
                0 => 0..blocks[number].row_groups as usize,
                after => after - 1..after,
            };
            (blocks[number], groups)
        };
        Ok(postings
            .into_iter()
            .filter(|posting| posting >> SLOT_BITS == hash)
            .map(place)
            .collect())
    }

    /// The postings of some pages, ascending.
    async fn postings(&self, reader: &Arc<dyn RangeReader>, pages: Range<usize>) -> Result<Vec<Posting>> {
        let pages = &self.directory.pages[pages];
        let (Some(first), Some(last), Some(slots)) = (pages.first(), pages.last(), self.directory.first_slots.last())
        else {
            return Ok(Vec::new());
        };
        let decode = |bytes: Bytes| {
            let (mut postings, mut c) = (Vec::new(), ByteReader::new(&bytes));
            for page in pages {
                let stored = c.take(page.length as usize).filter(|stored| crc32(stored) == page.crc);
                let decoded = stored.and_then(|stored| page::decode(stored, page.first_hash, *slots, &mut postings));
                decoded.ok_or_else(|| Error::corrupt(&self.object, page.offset, "word index page"))?;
            }
            Ok(postings)
        };
        read_checked(reader, &self.object, first.offset..last.end(), decode).await
    }
}

/// An index of a later version counts as damaged, and is replaced.
pub(crate) fn read_directory(bytes: &[u8]) -> Option<Directory> {
    let mut c = ByteReader::new(bytes);
    let (magic, length) = (c.u32()?, c.u32()?);
    let mut c = ByteReader::new(c.take(length as usize)?);
    let version = c.u16()?;
    if magic != SKIPPABLE_FRAME || !(1..=VERSION).contains(&version) {
        return None;
    }
    let (mut blocks, mut first_slots, mut pages) = (Vec::new(), vec![0], Vec::<Page>::new());
    for _ in 0..c.count(to_usize(SLOTS_MAX))? {
        let block = CoveredBlock {
            id: BlockId(u128::from_le_bytes(c.array()?)),
            object: BlockId(u128::from_le_bytes(c.array()?)),
            created_unix_nanos: c.varint()?,
            spans: c.varint()?,
            row_groups: c.varint32()?,
        };
        first_slots.push(Some(first_slots.last()? + 1 + u64::from(block.row_groups)).filter(|end| *end <= SLOTS_MAX)?);
        blocks.push(block);
    }
    while !c.is_empty() {
        let (before, offset) = pages.last().map_or((0, 0), |page| (page.first_hash, page.end()));
        pages.push(Page {
            first_hash: before.checked_add(c.varint()?)?,
            offset,
            length: c.varint32()?,
            crc: c.u32()?,
        });
    }
    pages.shrink_to_fit();
    let blocks = blocks.into();
    Some(Directory {
        version,
        blocks,
        first_slots,
        pages,
    })
}
