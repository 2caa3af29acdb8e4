//! The k-way merge of trace hashes from blocks and from existing indexes, smallest first.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use model::ByteReader;
use model::casts::to_usize;

use super::{HASH_BITS, TraceIndex, hash_of, read_entry};
use crate::error::{Error, Result};
use crate::format::ROW_GROUPS_MAX;
use crate::page::crc32;
use crate::range::read_checked;
use crate::reader::Block;

/// Row groups of a block whose trace ids are read at once.
const READS_IN_FLIGHT: usize = 16;
/// The pages that all existing indexes of a merge hold in memory together, and one request at most: a megabyte.
const PAGES_HELD: usize = 512;
const PAGES_READ: usize = 64;

const GROUP_BITS: u32 = 16;
const _: () = assert!(ROW_GROUPS_MAX <= 1 << GROUP_BITS && HASH_BITS + GROUP_BITS <= 64);

pub(super) const ALL_HASHES: Range<u64> = 0..1 << HASH_BITS;

/// A sorted input of the merge.
#[derive(Debug)]
pub(super) enum Source {
    /// A block's entries, each a hash followed by a row group, in reverse order.
    Run { block: u32, entries: Vec<u64> },
    /// An existing index's entries.
    Existing {
        index: TraceIndex,
        /// The new number of each of the index's blocks; `None` for a dropped block.
        numbers: Vec<Option<u32>>,
        unread: Range<usize>,
        /// Entries that were read but not yet consumed, in reverse order.
        read: Vec<Entry>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) hash: u64,
    pub(super) block: u32,
    pub(super) group: u32,
}

/// The entries of a [`Source::Run`] with these `hashes`. Reads the block's trace ids, about 40 KB per row group.
pub(super) async fn run_of(block: &Block, hashes: &Range<u64>) -> Result<Vec<u64>> {
    let mut entries = Vec::new();
    let mut read = stream::iter(0..block.index().fences().len())
        .map(|group| async move { block.trace_ids(group).await.map(|traces| (group, traces)) })
        .buffer_unordered(READS_IN_FLIGHT);
    while let Some((group, traces)) = read.try_next().await? {
        let wanted = traces.iter().map(hash_of).filter(|hash| hashes.contains(hash));
        entries.extend(wanted.map(|hash| hash << GROUP_BITS | group as u64));
    }
    entries.sort_unstable_by_key(|entry| Reverse(*entry));
    entries.dedup();
    entries.shrink_to_fit();
    Ok(entries)
}

impl Source {
    /// The pages of `index` that may have these `hashes`.
    pub(super) fn existing(index: &TraceIndex, numbers: Vec<Option<u32>>, hashes: &Range<u64>) -> Self {
        let first = index.pages.partition_point(|(first, ..)| *first <= hashes.start);
        let end = index.pages.partition_point(|(first, ..)| *first < hashes.end);
        Self::Existing {
            index: index.clone(),
            numbers,
            unread: first.saturating_sub(1)..end,
            read: Vec::new(),
        }
    }

    async fn next(&mut self, pages_read: usize) -> Result<Option<Entry>> {
        match self {
            Self::Run { block, entries } => Ok(entries.pop().map(|entry| Entry {
                hash: entry >> GROUP_BITS,
                block: *block,
                group: (entry & ((1 << GROUP_BITS) - 1)) as u32,
            })),
            Self::Existing {
                index,
                numbers,
                unread,
                read,
            } => {
                while read.is_empty() && unread.start < unread.end {
                    let pages = unread.start..unread.end.min(unread.start + pages_read);
                    unread.start = pages.end;
                    *read = index.entries(pages, numbers).await?;
                    read.reverse();
                }
                Ok(read.pop())
            }
        }
    }
}

/// The entries of several sources, ascending.
pub(super) struct Merged {
    sources: Vec<Source>,
    heads: BinaryHeap<Reverse<(Entry, usize)>>,
    pages_read: usize,
}

impl Merged {
    pub(super) async fn new(mut sources: Vec<Source>) -> Result<Self> {
        let indexes = sources
            .iter()
            .filter(|source| matches!(source, Source::Existing { .. }));
        let pages_read = (PAGES_HELD / indexes.count().max(1)).clamp(1, PAGES_READ);
        let mut heads = BinaryHeap::with_capacity(sources.len());
        for (at, source) in sources.iter_mut().enumerate() {
            heads.extend(source.next(pages_read).await?.map(|entry| Reverse((entry, at))));
        }
        Ok(Self {
            sources,
            heads,
            pages_read,
        })
    }

    pub(super) async fn next(&mut self) -> Result<Option<Entry>> {
        let Some(Reverse((entry, at))) = self.heads.pop() else {
            return Ok(None);
        };
        let following = self.sources[at].next(self.pages_read).await?;
        self.heads.extend(following.map(|entry| Reverse((entry, at))));
        Ok(Some(entry))
    }
}

impl TraceIndex {
    /// The entries of some pages, with their blocks renumbered by `numbers`.
    async fn entries(&self, pages: Range<usize>, numbers: &[Option<u32>]) -> Result<Vec<Entry>> {
        let pages = &self.pages[pages];
        let (Some((_, first, _)), Some((_, last, _))) = (pages.first(), pages.last()) else {
            return Ok(Vec::new());
        };
        let start = first.start;
        let corrupt = || Error::corrupt(&self.object, start, "trace index page");
        read_checked(&self.reader, &self.object, start..last.end, |bytes| {
            let mut entries = Vec::new();
            for (first, range, crc) in pages {
                let page = bytes.get(to_usize(range.start - start)..to_usize(range.end - start));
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
