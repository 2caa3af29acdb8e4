//! Decides by word indexes which blocks a query opens, and which of their row groups it scans.
//!
//! A whole trace matches only in a row group that has the sought words. A split trace may have them in one piece, and in others
//! the spans that put it into the window or match the rest of the query. So these blocks are opened:
//!
//! | block | row groups that are scanned |
//! |---|---|
//! | without a readable index | all |
//! | an *anchor*: it may have a value that every match needs | those with the words, and those whose split traces may matter |
//! | one that may share traces with either, or with live spans | those whose split traces may matter |
//!
//! Invariant: the answer is the same as without indexes.

use std::sync::Arc;

use block::{BlockIndex, Columns};
use catalog::{BlockRecord, CatalogView, ObjectRecord};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use hashbrown::{HashMap, HashSet};
use model::words::{SoughtWords, Word, WordFilter};
use model::{BlockId, TenantId, TimeCoverage};

use crate::error::Result;
use crate::read::blocks::{Blocks, OpenBlock};

/// Indexes that are read at once, and words in each.
const INDEXES_IN_FLIGHT: usize = 64;
const WORDS_IN_FLIGHT: usize = 12;
/// An index that was named this long before a block entered the catalog is not asked for it.
const CLOCK_SKEW_MILLIS: u64 = 60_000;
/// A trace of many hours is followed from block to block, through at most this many bytes and blocks. A scan without indexes
/// follows it through one stage.
const FOLLOWED_BYTES_MAX: u64 = 256 << 20;
const FOLLOWED_BLOCKS_MAX: usize = 256;
/// The most row groups with the words that are fetched whole.
const PREFETCHED_MAX: usize = 2;

/// For each row group of a block, a bit for each sought word. Empty if the block has none.
type Masks = HashMap<BlockId, Vec<u64>>;

/// The places of a query's words.
#[derive(Debug)]
pub struct Pruning {
    sought: SoughtWords,
    words: Vec<Word>,
    /// Has only blocks with an index.
    masks: Masks,
    /// Whether the words are in very few row groups, and not in all.
    is_rare: bool,
}

impl Pruning {
    /// Looks the words up for `records`, which are of one tenant: two reads in sequence. `None` if none of them has an index.
    pub async fn look_up(
        blocks: &Blocks,
        view: &CatalogView,
        records: &[&BlockRecord],
        sought: SoughtWords,
    ) -> Option<Self> {
        let (tenant, words) = (&records.first()?.tenant, sought.trace.words());
        let wanted = HashSet::from_iter(records.iter().map(|record| record.id));
        let oldest_millis = records.iter().map(|record| record.created_unix_nanos).min()? / 1_000_000;
        let objects = view.word_indexes_of(tenant).map(|index| &index.object);
        let objects =
            Vec::from_iter(objects.filter(|object| object.id.0.unix_millis() + CLOCK_SKEW_MILLIS >= oldest_millis));
        let reading = Vec::from_iter(
            objects
                .iter()
                .map(|object| masks_in(blocks, tenant, object, &words, &wanted)),
        );
        let read: Vec<_> = stream::iter(reading).buffered(INDEXES_IN_FLIGHT).collect().await;
        let mut masks = Masks::new();
        for (object, read) in objects.iter().zip(read) {
            match read {
                Ok(found) => masks.extend(found),
                Err(error) => _ = blocks.note_word_index_error(object.id, &error),
            }
        }
        let indexed = records.iter().filter(|record| masks.contains_key(&record.id));
        let groups: usize = indexed.map(|record| record.row_groups.len()).sum();
        let mut pruning = Self {
            sought,
            words,
            masks,
            is_rare: false,
        };
        let hits = pruning
            .masks
            .values()
            .flatten()
            .filter(|mask| pruning.holds(&pruning.sought.trace, **mask));
        pruning.is_rare = hits.take(PREFETCHED_MAX + 1).count() < groups.min(PREFETCHED_MAX + 1);
        (groups > 0).then_some(pruning)
    }

    fn holds(&self, filter: &WordFilter, mask: u64) -> bool {
        filter.holds(&|word| self.words.binary_search(&word).map_or(true, |bit| mask >> bit & 1 == 1))
    }

    /// Indexed blocks of which one has a piece of each trace that satisfies `filter`, unless that piece has no index.
    fn anchors(&self, filter: &WordFilter) -> HashSet<BlockId> {
        let all = || self.masks.keys().copied().collect();
        match filter {
            WordFilter::Always => all(),
            WordFilter::Value(_) => {
                let holding = self
                    .masks
                    .iter()
                    .filter(|(_, masks)| masks.iter().any(|mask| self.holds(filter, *mask)));
                holding.map(|(id, _)| *id).collect()
            }
            WordFilter::And(parts) => parts
                .iter()
                .map(|part| self.anchors(part))
                .min_by_key(HashSet::len)
                .unwrap_or_else(all),
            WordFilter::Or(parts) => parts.iter().flat_map(|part| self.anchors(part)).collect(),
        }
    }

    /// The blocks to open among `records`. A query that joins split traces passes the times of the live spans.
    pub fn blocks(&self, records: &[&BlockRecord], live: Option<&TimeCoverage>) -> HashSet<BlockId> {
        let anchors = self.anchors(&self.sought.trace);
        let is_anchor = |record: &&BlockRecord| anchors.contains(&record.id) || !self.masks.contains_key(&record.id);
        let with_spans = records.iter().copied().filter(|record| record.spans > 0);
        let (mut last, mut rest): (Vec<_>, Vec<_>) = with_spans.partition(is_anchor);
        let mut opened = HashSet::from_iter(last.iter().map(|record| record.id));
        let Some(live) = live else { return opened };
        last = take_sharing(&mut rest, &last);
        last.extend(rest.extract_if(.., |record| record.is_joined_with(live)));
        let (mut bytes, mut count) = (0, 0);
        while !last.is_empty() && bytes <= FOLLOWED_BYTES_MAX && count <= FOLLOWED_BLOCKS_MAX {
            opened.extend(last.iter().map(|record| record.id));
            last = take_sharing(&mut rest, &last);
            bytes += last.iter().map(|record| record.bytes).sum::<u64>();
            count += last.len();
        }
        opened
    }

    /// `None` for a block without an index.
    fn mask(&self, block: BlockId, group: usize) -> Option<u64> {
        Some(self.masks.get(&block)?.get(group).copied().unwrap_or(0))
    }

    /// Whether the block may have the matching piece of a trace whose other words are elsewhere.
    pub fn may_have_piece(&self, record: &BlockRecord) -> bool {
        let mut masks = (0..record.row_groups.len()).map(|group| self.mask(record.id, group));
        masks.any(|mask| mask.is_none_or(|mask| self.holds(&self.sought.piece, mask)))
    }

    /// About how many spans of a block lie in row groups that may have the words.
    pub fn spans_left(&self, record: &BlockRecord) -> u64 {
        self.masks.get(&record.id).map_or(record.spans, |masks| {
            let hits = masks.iter().filter(|mask| self.holds(&self.sought.trace, **mask));
            record.spans * hits.count() as u64 / masks.len().max(1) as u64
        })
    }

    /// Whether a row group of an opened block has to be scanned.
    pub fn scans(&self, block: BlockId, index: &BlockIndex, group: usize, has_split: impl FnOnce() -> bool) -> bool {
        self.mask(block, group).is_none_or(|mask| {
            let has_parts = index.may_add_to_spans() || index.has_folded_parts();
            self.holds(&self.sought.trace, mask) || ((has_parts || self.holds(&self.sought.piece, mask)) && has_split())
        })
    }

    /// Fetches all columns of a row group into the cache if it has a rare word and is not on this machine. A search would otherwise
    /// wait in turn for the filter's columns, the trace ids and the columns of results. The scan reports any error.
    pub fn prefetch(
        &self,
        id: BlockId,
        block: &Arc<OpenBlock>,
        group: usize,
    ) -> Option<impl Future<Output = ()> + use<>> {
        self.mask(id, group)
            .filter(|mask| self.is_rare && self.holds(&self.sought.trace, *mask))
            .filter(|_| block.block().local_row_group(group).is_none())?;
        let (block, columns) = (Arc::clone(block), Vec::from_iter(0..block.index().schema().len()));
        Some(async move { _ = block.block().row_group(group, Columns::Some(&columns)).await })
    }
}

/// Takes the blocks out of `rest` that may share traces with one of `holders`.
fn take_sharing<'r>(rest: &mut Vec<&'r BlockRecord>, holders: &[&BlockRecord]) -> Vec<&'r BlockRecord> {
    // One of two such blocks lists traces, and settled blocks rarely do.
    let listing = Vec::from_iter(holders.iter().copied().filter(|record| record.lists_traces()));
    let shares = |record: &mut &BlockRecord| {
        let others = if record.lists_traces() { holders } else { &listing };
        others.iter().any(|other| other.may_share_traces(record))
    };
    rest.extract_if(.., shares).collect()
}

async fn masks_in(
    blocks: &Blocks,
    tenant: &TenantId,
    object: &ObjectRecord,
    words: &[Word],
    wanted: &HashSet<BlockId>,
) -> Result<Masks> {
    let index = blocks.open_word_index(tenant, object).await?;
    let complete = index.complete_blocks();
    let covered = complete.iter().filter(|block| wanted.contains(&block.id));
    let mut masks = Masks::from_iter(covered.map(|block| (block.id, Vec::new())));
    if masks.is_empty() {
        return Ok(masks);
    }
    let finding = Vec::from_iter(words.iter().map(|word| index.find(&blocks.reader, *word)));
    let (mut found, mut bit) = (stream::iter(finding).buffered(WORDS_IN_FLIGHT), 1);
    while let Some(places) = found.try_next().await? {
        for (block, groups) in places {
            if let Some(masks) = masks.get_mut(&block.id) {
                masks.resize(block.row_groups as usize, 0);
                masks[groups].iter_mut().for_each(|mask| *mask |= bit);
            }
        }
        bit <<= 1;
        // Cached pages would otherwise be decoded without ever yielding.
        tokio::task::yield_now().await;
    }
    Ok(masks)
}
