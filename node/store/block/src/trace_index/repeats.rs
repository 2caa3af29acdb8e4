//! Finds the trace hashes that several blocks have, from their trace-id indexes or else from their ids.

use std::ops::Range;

use super::sources::{ALL_HASHES, Merged, Source, run_of};
use super::{Place, TraceIndex};
use crate::error::Result;
use crate::reader::Block;

/// One slice of the hashes. The caller numbers the blocks.
#[derive(Debug)]
pub struct Repeats {
    hashes: Range<u64>,
    sources: Vec<Source>,
}

impl Repeats {
    /// Slice `number` of `count` equal ones, which bound the memory for blocks without an index.
    pub fn of_slice(number: u64, count: u64) -> Self {
        let width = ALL_HASHES.end.div_ceil(count);
        Self {
            hashes: number * width..(number + 1) * width,
            sources: Vec::new(),
        }
    }

    /// Reads the block's trace ids, and holds 8 bytes for each in the slice.
    pub async fn add(&mut self, block: &Block, number: u32) -> Result<()> {
        let entries = run_of(block, &self.hashes).await?;
        self.sources.push(Source::Run { block: number, entries });
        Ok(())
    }

    /// Adds those blocks of an index that `numbers` has. Their entries are read later.
    pub fn add_index(&mut self, index: &TraceIndex, numbers: Vec<Option<u32>>) {
        self.sources.push(Source::existing(index, numbers, &self.hashes));
    }

    /// Calls `visit` with each hash that several blocks have and its places, until that returns false. Takes 50 ns for each entry.
    pub async fn find(self, mut visit: impl FnMut(u64, &[Place]) -> bool) -> Result<()> {
        let mut merged = Merged::new(self.sources).await?;
        let (mut hash, mut places) = (0, Vec::<Place>::new());
        loop {
            let next = merged.next().await?;
            if next.is_none_or(|entry| entry.hash != hash) {
                let is_repeated = places.iter().any(|place| place.block != places[0].block);
                if is_repeated && self.hashes.contains(&hash) && !visit(hash, &places) {
                    return Ok(());
                }
                places.clear();
            }
            let Some(entry) = next else { return Ok(()) };
            hash = entry.hash;
            places.push(Place {
                block: entry.block,
                row_group: entry.group,
            });
        }
    }
}
