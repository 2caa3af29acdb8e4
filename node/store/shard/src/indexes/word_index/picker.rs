//! The policy for word indexes: which blocks get one, which indexes are merged, and when one loses the words of deleted blocks.
//! Pure.
//!
//! An index is merged once the smaller ones together are as large. So a word is written once for each doubling, and a tenant has
//! its full indexes and about one more for every other doubling.

use block::word_index::{CoveredBlock, SLOTS_MAX};
use catalog::{BlockRecord, ObjectId};
use model::BlockId;

use crate::indexes::trace_index::UNCOVERED_MAX;

/// Blocks get an index once they have this many spans or bytes, or are [`UNCOVERED_MAX`]. Less is scanned as fast.
const UNCOVERED_SPANS_MAX: u64 = 8 << 10;
const UNCOVERED_BYTES_MAX: u64 = 1 << 20;
/// A job ends with the new block that brings it to these bytes, or to this number, so that all nodes share a backlog.
const JOB_BYTES: u64 = 1 << 30;
const JOB_BLOCKS: usize = 1_024;
/// The largest merged index, which has about 700 million spans. From half of it, an index is full.
const INDEX_BYTES_MAX: u64 = 1 << 30;
/// The most indexes of one merge.
const INPUTS_MAX: usize = 64;
/// An index with deleted blocks is rewritten at the age of a second for so many of its bytes, which bounds that work.
const REWRITTEN_BYTES_PER_SECOND: u64 = 16 << 10;
const STALE_SECONDS_MAX: u64 = 24 * 3_600;

/// An index, counted without the blocks that have left the catalog.
#[derive(Debug, Clone)]
pub struct ExistingWordIndex {
    object: ObjectId,
    spans: u64,
    bytes: u64,
    slots: u64,
    is_stale: bool,
}

impl ExistingWordIndex {
    pub fn new(object: ObjectId, bytes: u64, blocks: &[CoveredBlock], is_live: impl Fn(BlockId) -> bool) -> Self {
        let live = Vec::from_iter(blocks.iter().filter(|block| is_live(block.id)));
        let spans: u64 = live.iter().map(|block| block.spans).sum();
        let all: u128 = blocks.iter().map(|block| u128::from(block.spans)).sum();
        Self {
            object,
            spans,
            bytes: (u128::from(bytes) * u128::from(spans) / all.max(1)) as u64,
            slots: live.iter().map(|block| 1 + u64::from(block.row_groups)).sum(),
            is_stale: live.len() < blocks.len(),
        }
    }

    /// The bytes, or the same share of the largest index by slots.
    fn fill(&self) -> u64 {
        self.bytes.max(self.slots * (INDEX_BYTES_MAX / SLOTS_MAX))
    }

    fn is_overdue(&self, now_unix_nanos: u64) -> bool {
        let seconds = (now_unix_nanos / 1_000_000).saturating_sub(self.object.0.unix_millis()) / 1_000;
        self.is_stale && seconds >= STALE_SECONDS_MAX.min(self.bytes / REWRITTEN_BYTES_PER_SECOND)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WordIndexJob {
    /// Indexes that cover no block.
    Drop(Vec<ObjectId>),
    /// An index of new `blocks` and of those that the indexes `old` still cover, which it replaces.
    Write { old: Vec<ObjectId>, blocks: Vec<BlockId> },
}

impl WordIndexJob {
    pub(super) fn inputs(&self) -> impl Iterator<Item = BlockId> {
        let (old, blocks) = match self {
            Self::Drop(old) => (old, &[][..]),
            Self::Write { old, blocks } => (old, &blocks[..]),
        };
        old.iter().map(|object| object.0).chain(blocks.iter().copied())
    }
}

/// The jobs of one tenant, which share no input. The newest blocks come first.
pub fn plan(
    mut uncovered: Vec<&BlockRecord>,
    mut indexes: Vec<ExistingWordIndex>,
    now_unix_nanos: u64,
) -> Vec<WordIndexJob> {
    let empty = Vec::from_iter(
        indexes
            .extract_if(.., |index| index.spans == 0)
            .map(|index| index.object),
    );
    let mut jobs = Vec::from_iter((!empty.is_empty()).then_some(WordIndexJob::Drop(empty)));
    indexes.sort_by_key(|index| (index.fill() > INDEX_BYTES_MAX / 2, index.spans, index.object));
    uncovered.retain(|record| record.spans > 0);
    uncovered.sort_by_key(|record| (record.max_unix_nanos, record.id));
    let sum = |of: fn(&BlockRecord) -> u64| uncovered.iter().map(|record| of(record)).sum::<u64>();
    let is_due = uncovered.len() >= UNCOVERED_MAX
        || sum(|record| record.spans) >= UNCOVERED_SPANS_MAX
        || sum(|record| record.bytes) >= UNCOVERED_BYTES_MAX;
    let mut batches = Vec::new();
    while is_due && !uncovered.is_empty() {
        let (mut blocks, mut spans, mut bytes) = (Vec::new(), 0, 0);
        while let Some(record) = uncovered.pop_if(|_| bytes < JOB_BYTES && blocks.len() < JOB_BLOCKS) {
            blocks.push(record.id);
            (spans, bytes) = (spans + record.spans, bytes + record.bytes);
        }
        // Taking small indexes along saves a job. Large ones would keep the new blocks waiting.
        let old = take_mergeable(&mut indexes, spans, INDEX_BYTES_MAX / 64);
        batches.push(WordIndexJob::Write { old, blocks });
    }
    // A backlog of blocks must not hold up the merges, or lookups would read ever more indexes.
    let mut batches = batches.into_iter();
    jobs.extend(batches.next());
    let of_old = |old| WordIndexJob::Write {
        old,
        blocks: Vec::new(),
    };
    while !indexes.is_empty() {
        let old = take_mergeable(&mut indexes, 0, INDEX_BYTES_MAX);
        if !old.is_empty() {
            jobs.push(of_old(old));
        } else if let Some(index) = Some(indexes.remove(0)).filter(|index| index.is_overdue(now_unix_nanos)) {
            jobs.push(of_old(vec![index.object]));
        }
    }
    jobs.extend(batches);
    jobs
}

/// Takes the longest run of the first indexes whose last is no larger than the others and `spans` together.
fn take_mergeable(indexes: &mut Vec<ExistingWordIndex>, mut spans: u64, fill_max: u64) -> Vec<ObjectId> {
    let (mut count, mut fill) = (0, 0);
    for (at, index) in indexes.iter().enumerate().take(INPUTS_MAX) {
        fill += index.fill();
        if fill > fill_max {
            break;
        }
        // The margin lets two indexes of about one size merge.
        if index.spans <= spans + spans / 2 {
            count = at + 1;
        }
        spans += index.spans;
    }
    indexes.drain(..count).map(|index| index.object).collect()
}
