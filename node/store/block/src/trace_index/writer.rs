//! Builds a trace-id index from new blocks and from the entries of existing indexes.
//!
//! ```text
//! trace ids of a block ─► a sorted run in memory ─┐
//! pages of an existing index, some at a time ─────┴► the smallest hash first ─► pages ─► the sink
//! ```
//! Regardless of the index's size, memory holds only the sorted runs of new blocks, a few pages of each existing index,
//! and 13 bytes per written page.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::Write;

use futures::FutureExt as _;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use model::ByteReader;
use model::proto::{write_sized, write_varint};

use super::{
    BLOCKS_MAX, ENTRIES_MAX, HASH_BITS, INDEX_ENTRIES_MAX, IndexedBlock, MAGIC, PAGE_BYTES, TAIL_BYTES, TraceIndex,
    VERSION, hash_of, read_entry,
};
use crate::error::{Error, Result, check_limit};
use crate::format::{ROW_GROUPS_MAX, ZSTD_LEVEL};
use crate::page::crc32;
use crate::range::read_checked;
use crate::reader::{Block, SectionLocation};
use model::TenantId;

/// Pages of an existing index that are read per request: one megabyte.
const PAGES_READ: usize = 64;

/// Row groups of a block whose trace ids are read at once.
const READS_IN_FLIGHT: usize = 16;

const GROUP_BITS: u32 = 16;
const _: () = assert!(ROW_GROUPS_MAX <= 1 << GROUP_BITS && HASH_BITS + GROUP_BITS <= 64);

#[derive(Debug)]
pub struct TraceIndexWriter {
    tenant: TenantId,
    blocks: Vec<u8>,
    block_count: u32,
    /// Entries of new blocks.
    new_entries: usize,
    sources: Vec<Source>,
}

/// A sorted input of the k-way merge.
#[derive(Debug)]
enum Source {
    /// A new block's entries, each a hash followed by a row group, in reverse order.
    Run { block: u32, entries: Vec<u64> },
    /// An existing index's entries.
    Existing {
        index: TraceIndex,
        /// The new number of each of the index's blocks; `None` for a dropped block.
        numbers: Vec<Option<u32>>,
        next_page: usize,
        /// Entries that were read but not yet consumed, in reverse order.
        read: Vec<Entry>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    hash: u64,
    block: u32,
    group: u32,
}

impl Source {
    async fn next(&mut self) -> Result<Option<Entry>> {
        match self {
            Self::Run { block, entries } => Ok(entries.pop().map(|entry| Entry {
                hash: entry >> GROUP_BITS,
                block: *block,
                group: (entry & ((1 << GROUP_BITS) - 1)) as u32,
            })),
            Self::Existing {
                index,
                numbers,
                next_page,
                read,
            } => {
                while read.is_empty() && *next_page < index.pages.len() {
                    let pages = *next_page..index.pages.len().min(*next_page + PAGES_READ);
                    *next_page = pages.end;
                    *read = index.entries(pages, numbers).await?;
                    read.reverse();
                }
                Ok(read.pop())
            }
        }
    }
}

impl TraceIndex {
    /// The entries of some pages, with their blocks renumbered by `numbers`.
    async fn entries(&self, pages: std::ops::Range<usize>, numbers: &[Option<u32>]) -> Result<Vec<Entry>> {
        let pages = &self.pages[pages];
        let (Some((_, first, _)), Some((_, last, _))) = (pages.first(), pages.last()) else {
            return Ok(Vec::new());
        };
        let start = first.start;
        let corrupt = || Error::corrupt(&self.object, start, "trace index page");
        read_checked(&self.reader, &self.object, start..last.end, |bytes| {
            let mut entries = Vec::new();
            for (first, range, crc) in pages {
                let page = bytes.get((range.start - start) as usize..(range.end - start) as usize);
                let page = page.filter(|page| crc32(page) == *crc).ok_or_else(corrupt)?;
                let (mut c, mut hash) = (ByteReader::new(page), *first);
                while !c.is_empty() {
                    let (delta, place) = read_entry(&mut c).ok_or_else(corrupt)?;
                    hash = hash.checked_add(delta).ok_or_else(corrupt)?;
                    let number = numbers.get(place.block as usize).ok_or_else(corrupt)?;
                    let group = place.row_group;
                    entries.extend(number.map(|block| Entry { hash, block, group }));
                }
            }
            Ok(entries)
        })
        .await
    }
}

impl TraceIndexWriter {
    /// An index of `tenant`'s blocks.
    pub fn new(tenant: &TenantId) -> Self {
        Self {
            tenant: tenant.clone(),
            blocks: Vec::new(),
            block_count: 0,
            new_entries: 0,
            sources: Vec::new(),
        }
    }

    /// Adds a block: reads the trace ids of its row groups, which is about 40 KB per row group.
    ///
    /// Errors: `Rejected` if the index would exceed its limits; the block is then not added.
    pub async fn add(&mut self, block: &Block, location: &SectionLocation) -> Result<()> {
        if *block.index().tenant() != self.tenant {
            return Err(Error::WrongTenant {
                object: block.object().clone(),
                offset: location.index.start,
            });
        }
        self.check_capacity(1)?;
        let traces: usize = block.index().fences().iter().map(|fence| fence.traces as usize).sum();
        if self.new_entries > 0 {
            let found = (self.new_entries + traces) as u64;
            check_limit("traces of new blocks in a trace index", found, ENTRIES_MAX as u64)?;
        }
        let mut entries = Vec::with_capacity(traces);
        let groups = 0..block.index().fences().len();
        let mut read = stream::iter(groups)
            .map(|group| async move { block.trace_ids(group).await.map(|traces| (group, traces)) })
            .buffer_unordered(READS_IN_FLIGHT);
        while let Some((group, traces)) = read.try_next().await? {
            entries.extend(traces.iter().map(|trace| hash_of(trace) << GROUP_BITS | group as u64));
        }
        entries.sort_unstable_by_key(|entry| Reverse(*entry));
        entries.dedup();
        self.new_entries += entries.len();
        let fences = block.index().fences().iter();
        let block = self.list(&IndexedBlock {
            object: block.object().clone(),
            location: location.clone(),
            row_groups: fences.map(|fence| fence.offset..fence.offset + fence.length).collect(),
        });
        self.sources.push(Source::Run { block, entries });
        Ok(())
    }

    /// Adds the blocks of an existing index whose numbers `is_kept` accepts. Their entries are read later.
    ///
    /// Errors: the same as for [`TraceIndexWriter::add`].
    pub fn add_index(&mut self, index: &TraceIndex, is_kept: impl Fn(u32) -> bool) -> Result<()> {
        let kept = |number: &u32| is_kept(*number);
        self.check_capacity((0..index.blocks.len() as u32).filter(kept).count())?;
        let numbers = (0..).zip(&index.blocks);
        let numbers = numbers.map(|(number, block)| kept(&number).then(|| self.list(block)));
        let numbers = numbers.collect();
        self.sources.push(Source::Existing {
            index: index.clone(),
            numbers,
            next_page: 0,
            read: Vec::new(),
        });
        Ok(())
    }

    fn check_capacity(&self, more_blocks: usize) -> Result<()> {
        let found = u64::from(self.block_count) + more_blocks as u64;
        check_limit("blocks in a trace index", found, BLOCKS_MAX as u64)
    }

    /// Appends a block to the directory and returns its number.
    fn list(&mut self, block: &IndexedBlock) -> u32 {
        let IndexedBlock {
            object,
            location: SectionLocation { index, bloom },
            row_groups,
        } = block;
        write_sized(&mut self.blocks, object.as_bytes());
        for n in [index.start, index.end, bloom.start, bloom.end] {
            write_varint(&mut self.blocks, n);
        }
        write_varint(&mut self.blocks, row_groups.len() as u64);
        for range in row_groups {
            write_varint(&mut self.blocks, range.start);
            write_varint(&mut self.blocks, range.end - range.start);
        }
        self.block_count += 1;
        self.block_count - 1
    }

    /// Writes the index into `sink`. Returns the offset of its directory and its length, which [`TraceIndex::open`]
    /// needs. Takes 50 ns of CPU per entry.
    pub async fn write<W: Write>(self, mut sink: W) -> Result<(W, u64, u64)> {
        let Self {
            tenant,
            blocks,
            block_count,
            mut sources,
            ..
        } = self;
        let mut next = BinaryHeap::with_capacity(sources.len());
        for (at, source) in sources.iter_mut().enumerate() {
            next.extend(source.next().await?.map(|entry| Reverse((entry, at))));
        }
        let (mut pages, mut page_count, mut length) = (Vec::new(), 0u64, 0u64);
        let mut page = Vec::with_capacity(PAGE_BYTES + 64);
        let (mut first, mut last, mut entries) = (0, 0, 0u64);
        let mut end_page = |page: &mut Vec<u8>, first: u64| -> Result<()> {
            write_varint(&mut pages, first);
            write_varint(&mut pages, page.len() as u64);
            pages.extend_from_slice(&crc32(page).to_le_bytes());
            (page_count, length) = (page_count + 1, length + page.len() as u64);
            sink.write_all(page)?;
            page.clear();
            Ok(())
        };
        while let Some(Reverse((entry, at))) = next.pop() {
            next.extend(sources[at].next().await?.map(|entry| Reverse((entry, at))));
            // Equal hashes stay in one page, so that a lookup never needs a second page.
            if page.len() >= PAGE_BYTES && entry.hash != last {
                end_page(&mut page, first)?;
            }
            if page.is_empty() {
                (first, last) = (entry.hash, entry.hash);
            }
            for n in [entry.hash - last, entry.block.into(), entry.group.into()] {
                write_varint(&mut page, n);
            }
            (last, entries) = (entry.hash, entries + 1);
            check_limit("traces in a trace index", entries, INDEX_ENTRIES_MAX)?;
        }
        if !page.is_empty() {
            end_page(&mut page, first)?;
        }
        let mut directory = Vec::new();
        write_sized(&mut directory, tenant.as_str().as_bytes());
        write_varint(&mut directory, block_count.into());
        directory.extend_from_slice(&blocks);
        write_varint(&mut directory, page_count);
        directory.extend_from_slice(&pages);
        let end = ending(Vec::new(), &directory, length)?;
        sink.write_all(&end)?;
        Ok((sink, length, length + end.len() as u64))
    }

    /// Writes an index to which only blocks were added. Returns its bytes and the offset of its directory.
    pub fn finish(self) -> Result<(Vec<u8>, u64)> {
        let written = self.write(Vec::new()).now_or_never();
        let (bytes, directory, _) = written.expect("only existing indexes have to be waited for")?;
        Ok((bytes, directory))
    }
}

/// Appends the compressed directory and the tail to `end`, which begins at `offset` and may have skippable zstd frames.
pub(crate) fn ending(mut end: Vec<u8>, directory: &[u8], offset: u64) -> Result<Vec<u8>> {
    end.extend(zstd::bulk::compress(directory, ZSTD_LEVEL)?);
    let head = [end.len() as u32, directory.len() as u32, crc32(&end)];
    end.extend_from_slice(&offset.to_le_bytes());
    head.iter().for_each(|n| end.extend_from_slice(&n.to_le_bytes()));
    end.extend_from_slice(&VERSION.to_le_bytes());
    end.extend_from_slice(&0u16.to_le_bytes());
    end.extend_from_slice(&MAGIC);
    debug_assert!(end.len() as u64 > TAIL_BYTES);
    Ok(end)
}
