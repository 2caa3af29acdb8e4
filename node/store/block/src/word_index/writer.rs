//! Builds a word index from new blocks and existing indexes, by an external merge sort.
//!
//! ```text
//! words of row groups ─► sorted runs, spilled when memory is full ─┐
//! pages of existing indexes, without the blocks that have gone ────┴► merge ─► pages ─► the sink
//! ```

use std::io::{Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::sync::Arc;

use model::TenantId;
use model::casts::{to_u32, to_usize};
use model::proto::{write_sized, write_varint};

use super::collect::Collector;
use super::{CoveredBlock, Posting, SKIPPABLE_FRAME, SLOT_BITS, SLOTS_MAX, VERSION, WordIndex, page};
use crate::error::{Error, Result, check_limit};
use crate::page::crc32;
use crate::range::RangeReader;
use crate::reader::{Block, RowGroup};
use crate::trace_index::ending;

/// A page ends with the word that brings it to this many postings.
const PAGE_POSTINGS: usize = 16 << 10;

/// After an error the writer has only some of a block's words, and must be dropped.
#[derive(Debug)]
pub struct WordIndexWriter<S> {
    tenant: TenantId,
    blocks: Vec<CoveredBlock>,
    slots: u64,
    unsorted: Vec<Posting>,
    postings_max: usize,
    spill: S,
    runs: Vec<Run>,
}

/// A sorted input of the merge.
#[derive(Debug)]
enum Run {
    /// The bytes of the spill file that are left.
    Spilled(Range<u64>),
    Existing {
        index: Arc<WordIndex>,
        /// The new number of each slot; `None` in a dropped block.
        slots: Vec<Option<u32>>,
        next_page: usize,
    },
}

impl Run {
    /// About `count` further postings; none at the end.
    async fn next(
        &mut self,
        count: usize,
        reader: &Arc<dyn RangeReader>,
        spill: &mut (impl Read + Seek),
    ) -> Result<Vec<Posting>> {
        match self {
            Self::Spilled(rest) => {
                let mut bytes = vec![0; to_usize((rest.end - rest.start).min(8 * count as u64))];
                spill.seek(SeekFrom::Start(rest.start))?;
                spill.read_exact(&mut bytes)?;
                rest.start += bytes.len() as u64;
                Ok(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
            }
            Self::Existing {
                index,
                slots,
                next_page,
            } => {
                let (mut postings, all) = (Vec::new(), index.directory.pages.len());
                while postings.is_empty() && *next_page < all {
                    let pages = *next_page..all.min(*next_page + count.div_ceil(PAGE_POSTINGS));
                    *next_page = pages.end;
                    postings = index.postings(reader, pages).await?;
                    postings.retain_mut(|posting| {
                        let slot = slots[(*posting % SLOTS_MAX) as usize];
                        *posting = *posting >> SLOT_BITS << SLOT_BITS | u64::from(slot.unwrap_or(0));
                        slot.is_some()
                    });
                }
                Ok(postings)
            }
        }
    }
}

impl<S: Read + Write + Seek> WordIndexWriter<S> {
    /// A writer that holds about `memory` bytes of postings beside those of one row group, and the others in `spill`.
    pub fn new(tenant: &TenantId, memory: usize, spill: S) -> Self {
        Self {
            tenant: tenant.clone(),
            blocks: Vec::new(),
            slots: 0,
            unsorted: Vec::new(),
            postings_max: memory / (2 * size_of::<Posting>()),
            spill,
            runs: Vec::new(),
        }
    }

    /// Returns the block's slots.
    fn list(&mut self, block: CoveredBlock) -> Result<Range<u64>> {
        let first = self.slots;
        self.slots += 1 + u64::from(block.row_groups);
        self.blocks.push(block);
        check_limit("row groups in a word index", self.slots, SLOTS_MAX)?;
        Ok(first..self.slots)
    }

    /// Begins a block. Each of its row groups has to be [added](Self::add_row_group) before the next block or index.
    pub fn add_block(&mut self, covered: CoveredBlock, block: &Block) -> Result<()> {
        let corrupt = |what| Error::corrupt(block.object(), 0, what);
        if block.index().fences().len() != covered.row_groups as usize {
            return Err(corrupt("number of row groups"));
        }
        let slot = self.list(covered)?.start;
        let collected = Collector::new(slot, &mut self.unsorted).owners(block.index().owners());
        collected.map_err(|_| corrupt("index resources"))
    }

    /// Adds a row group of the current block, with its columns from [`crate::Field::Name`] on.
    pub fn add_row_group(&mut self, group: &RowGroup) -> Result<()> {
        let slot = self.slots - (group.index().fences().len() - group.number()) as u64;
        Collector::new(slot, &mut self.unsorted).row_group(group)?;
        if self.unsorted.len() >= self.postings_max {
            self.spill_run()?;
        }
        Ok(())
    }

    /// Adds the blocks of an existing index that `is_kept` accepts. Their postings are read later.
    pub fn add_index(&mut self, index: Arc<WordIndex>, mut is_kept: impl FnMut(&CoveredBlock) -> bool) -> Result<()> {
        let mut slots = Vec::new();
        for block in index.complete_blocks().iter() {
            match is_kept(block) {
                true => slots.extend(self.list(*block)?.map(|slot| Some(to_u32(slot)))),
                false => slots.extend((0..=block.row_groups).map(|_| None)),
            }
        }
        if slots.iter().any(Option::is_some) {
            self.runs.push(Run::Existing {
                index,
                slots,
                next_page: 0,
            });
        }
        Ok(())
    }

    fn spill_run(&mut self) -> Result<()> {
        self.unsorted.sort_unstable();
        self.unsorted.dedup();
        let start = self.spill.stream_position()?;
        for some in self.unsorted.chunks(PAGE_POSTINGS) {
            let bytes = Vec::from_iter(some.iter().map(|posting| posting.to_le_bytes()));
            self.spill.write_all(bytes.as_flattened())?;
        }
        self.runs.push(Run::Spilled(start..self.spill.stream_position()?));
        self.unsorted.clear();
        Ok(())
    }

    /// Writes the index into `sink`. Returns the range that [`WordIndex::open`] needs, and the number of postings.
    pub async fn write(mut self, reader: &Arc<dyn RangeReader>, sink: &mut impl Write) -> Result<(Range<u64>, u64)> {
        self.spill_run()?;
        self.unsorted = Vec::new();
        let mut pages = Pages {
            slots: self.slots,
            ..Pages::default()
        };
        let share = (self.postings_max / (2 * self.runs.len())).max(1_024);
        // For each run: the postings that were read, and how many of them are merged.
        let (mut heads, mut merged) = (vec![(Vec::new(), 0); self.runs.len()], Vec::new());
        loop {
            for (run, (head, taken)) in self.runs.iter_mut().zip(&mut heads) {
                if *taken == head.len() {
                    (*head, *taken) = (run.next(share, reader, &mut self.spill).await?, 0);
                }
            }
            // No run has an unread posting up to this one.
            let Some(bound) = heads.iter().filter_map(|(head, _)| head.last().copied()).min() else {
                break;
            };
            for (head, taken) in &mut heads {
                let end = *taken + head[*taken..].partition_point(|posting| *posting <= bound);
                merged.extend_from_slice(&head[std::mem::replace(taken, end)..end]);
            }
            #[allow(clippy::stable_sort_primitive, reason = "the stable sort merges sorted runs")]
            merged.sort();
            let complete = merged.partition_point(|posting| posting >> SLOT_BITS < bound >> SLOT_BITS);
            let written = pages.write(&merged[..complete], PAGE_POSTINGS, sink)?;
            merged.drain(..written);
        }
        pages.write(&merged, 1, sink)?;
        let end = self.directory(&pages)?;
        sink.write_all(&end)?;
        Ok((pages.bytes..pages.bytes + end.len() as u64, pages.postings))
    }

    fn directory(&self, pages: &Pages) -> Result<Vec<u8>> {
        let mut directory = VERSION.to_le_bytes().to_vec();
        write_varint(&mut directory, self.blocks.len() as u64);
        for block in &self.blocks {
            directory.extend([block.id, block.object].iter().flat_map(|id| id.0.to_le_bytes()));
            for number in [block.created_unix_nanos, block.spans, block.row_groups.into()] {
                write_varint(&mut directory, number);
            }
        }
        directory.extend_from_slice(&pages.listed);
        let head = [SKIPPABLE_FRAME, to_u32(directory.len())].map(u32::to_le_bytes);
        let mut without_blocks = Vec::new();
        write_sized(&mut without_blocks, self.tenant.as_str().as_bytes());
        without_blocks.extend([0, 0]);
        ending([head.as_flattened(), &directory].concat(), &without_blocks, pages.bytes)
    }
}

/// The pages that were written.
#[derive(Default)]
struct Pages {
    slots: u64,
    /// Their part of the directory.
    listed: Vec<u8>,
    last_first_hash: u64,
    bytes: u64,
    postings: u64,
}

impl Pages {
    /// Writes pages while `postings_min` are left, and returns how many postings they took. A word stays in one page.
    fn write(&mut self, postings: &[Posting], postings_min: usize, sink: &mut impl Write) -> Result<usize> {
        let (mut rest, mut encoded) = (postings, Vec::new());
        while rest.len() >= postings_min {
            let (first, last) = (
                rest[0] >> SLOT_BITS,
                rest[rest.len().min(PAGE_POSTINGS) - 1] >> SLOT_BITS,
            );
            let count = rest.partition_point(|posting| posting >> SLOT_BITS <= last);
            encoded.clear();
            page::encode(&rest[..count], self.slots, &mut encoded);
            sink.write_all(&encoded)?;
            write_varint(
                &mut self.listed,
                first - std::mem::replace(&mut self.last_first_hash, first),
            );
            write_varint(&mut self.listed, encoded.len() as u64);
            self.listed.extend_from_slice(&crc32(&encoded).to_le_bytes());
            self.bytes += encoded.len() as u64;
            self.postings += count as u64;
            rest = &rest[count..];
        }
        Ok(postings.len() - rest.len())
    }
}
