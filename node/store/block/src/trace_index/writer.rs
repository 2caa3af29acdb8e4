//! Builds a trace-id index from new blocks and from the entries of existing indexes.
//!
//! ```text
//! trace ids of a block ─► a sorted run in memory ─┐
//! pages of an existing index, some at a time ─────┴► the smallest hash first ─► pages ─► the sink
//! ```
//! Regardless of the index's size, memory holds only the sorted runs of new blocks, a few pages of each existing index,
//! and 13 bytes per written page.

use std::io::Write;

use futures::FutureExt as _;
use model::TenantId;
use model::casts::to_u32;
use model::proto::{write_sized, write_varint};

use super::sources::{ALL_HASHES, Merged, Source, run_of};
use super::{
    BLOCKS_MAX, ENTRIES_MAX, INDEX_ENTRIES_MAX, IndexedBlock, MAGIC, PAGE_BYTES, TRAILER_BYTES, TraceIndex, VERSION,
};
use crate::error::{Error, Result, check_limit};
use crate::format::ZSTD_LEVEL;
use crate::page::crc32;
use crate::reader::{Block, SectionLocation};

#[derive(Debug)]
pub struct TraceIndexWriter {
    tenant: TenantId,
    blocks: Vec<u8>,
    block_count: u32,
    /// Entries of new blocks.
    new_entries: usize,
    sources: Vec<Source>,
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
        let entries = run_of(block, &ALL_HASHES).await?;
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
        self.check_capacity((0..to_u32(index.blocks.len())).filter(kept).count())?;
        let numbers = (0..).zip(&index.blocks);
        let numbers = numbers.map(|(number, block)| kept(&number).then(|| self.list(block)));
        let numbers = numbers.collect();
        self.sources.push(Source::existing(index, numbers, &ALL_HASHES));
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
            sources,
            ..
        } = self;
        let mut merged = Merged::new(sources).await?;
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
        while let Some(entry) = merged.next().await? {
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

/// Appends the compressed directory and the trailer to `end`, which begins at `offset` and may have skippable zstd frames.
pub(crate) fn ending(mut end: Vec<u8>, directory: &[u8], offset: u64) -> Result<Vec<u8>> {
    end.extend(zstd::bulk::compress(directory, ZSTD_LEVEL)?);
    let head = [to_u32(end.len()), to_u32(directory.len()), crc32(&end)];
    end.extend_from_slice(&offset.to_le_bytes());
    head.iter().for_each(|n| end.extend_from_slice(&n.to_le_bytes()));
    end.extend_from_slice(&VERSION.to_le_bytes());
    end.extend_from_slice(&0u16.to_le_bytes());
    end.extend_from_slice(&MAGIC);
    debug_assert!(end.len() as u64 > TRAILER_BYTES);
    Ok(end)
}

/// The [`ending`] of an object that has no trace ids.
pub(crate) fn ending_without_blocks(end: Vec<u8>, tenant: &TenantId, offset: u64) -> Result<Vec<u8>> {
    let mut directory = Vec::new();
    write_sized(&mut directory, tenant.as_str().as_bytes());
    directory.extend([0, 0]);
    ending(end, &directory, offset)
}
