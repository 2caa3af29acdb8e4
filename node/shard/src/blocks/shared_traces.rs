//! Traces that lie in more than one place: the list that a new block records, and the findings cached by queries.
//!
//! ```text
//! flush, merge   traces ─► blocks within an hour, by their records ─► their trace filters ─► the new record's list
//! query          lists of the blocks it needs ─► filters of pairs whose records say that they share ─► trace ids
//! ```
//! Invariants:
//! - Of two blocks that share a trace within an hour, the one made later lists it.
//! - A list may have false positives: it may name traces that are not shared, and costs a check of their ids then.
//!   Lists of releases that compared with every block, and had one filter, name many such.
//! - How many blocks are compared is bounded by the one-hour window, and by [`COMPARED_MAX`].

use std::sync::Arc;

use block::{TraceFilter, TraceHash};
use catalog::{BlockExtent, BlockRecord, CatalogView, GroupKey, SplitTraces};
use futures::stream::{self, StreamExt};
use hashbrown::{HashMap, HashSet};
use model::{BlockId, LogIndex, TenantId, TimeCoverage, TraceId};
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use twox_hash::XxHash3_128;

use super::Blocks;
use crate::error::Result;

/// Ids a catalog record lists; beyond, every trace of the block counts as split. 16 bytes each make 256 KiB.
pub const SPLIT_TRACES_MAX: usize = 16 * 1024;

/// Blocks that a new one is compared with, at most. An hour of one shard has some thirty flushes, which are merged by eights.
pub const COMPARED_MAX: usize = 1024;
/// Filters that are read for it, at most; those of this node's own flushes are in memory.
pub const FILTERS_READ_MAX: usize = 128;
/// Concurrent filter reads.
const READS_IN_FLIGHT: usize = 16;

/// Parts of tails remembered at most; a node has a few per shard and tenant.
const PARTS_MAX: usize = 4096;
/// Pairs of blocks remembered at most, about 100 bytes each.
const PAIRS_MAX: usize = 64 * 1024;
/// Memory for the united lists of the blocks that queries ask about.
const LISTED_BYTES_MAX: u64 = 16 << 20;

/// A block, and which traces it certainly does not hold.
#[derive(Debug, Clone)]
pub struct FilteredBlock {
    /// As the catalog knows it.
    pub record: Arc<BlockRecord>,
    pub filter: Arc<TraceFilter>,
}

impl FilteredBlock {
    /// Whether the trace may be in it.
    pub fn may_hold(&self, trace: &TraceId) -> bool {
        self.record.may_contain(trace) && self.filter.may_contain(trace.into())
    }
}

/// Traces that a new block shares with existing ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FoundShared {
    traces: HashSet<TraceId>,
    /// The times of the other blocks that hold these traces.
    times: TimeCoverage,
    /// Whether there were too many blocks to compare with.
    is_cut: bool,
}

impl FoundShared {
    /// Adds traces that may go on anywhere at these times.
    pub fn add(&mut self, traces: impl IntoIterator<Item = TraceId>, times: &TimeCoverage) {
        let mut traces = traces.into_iter().peekable();
        // Also for traces that are listed already: they may lie in several other blocks.
        if traces.peek().is_some() {
            self.times.add_all(times);
        }
        self.traces.extend(traces);
    }

    /// As the record of the new block says it.
    pub fn into_record(self, extent: BlockExtent) -> (SplitTraces, BlockExtent) {
        if self.is_cut || self.traces.len() > SPLIT_TRACES_MAX {
            let shared_times = None;
            return (SplitTraces::All, BlockExtent { shared_times, ..extent });
        }
        let mut listed: Vec<TraceId> = self.traces.into_iter().collect();
        listed.sort_unstable();
        let shared_times = Some(self.times);
        (
            SplitTraces::Listed(listed.into()),
            BlockExtent { shared_times, ..extent },
        )
    }
}

impl Blocks {
    /// Which of `traces` may also be in `others`. Reads a small part of each at most.
    ///
    /// A damaged block may hold anything in its range of ids: no flush waits until it is repaired. Errors: the store
    /// cannot be asked now; try again.
    pub async fn find_shared(
        &self,
        view: &CatalogView,
        mut others: Vec<Arc<BlockRecord>>,
        traces: &[TraceId],
    ) -> Result<FoundShared> {
        let mut found = FoundShared::default();
        if traces.is_empty() || others.is_empty() {
            return Ok(found);
        }
        let unread = others.iter().filter(|record| !self.has_trace_filter(record.id)).count();
        if others.len() > COMPARED_MAX || unread > FILTERS_READ_MAX {
            // The next ones find some of them in memory.
            others.sort_by_key(|record| std::cmp::Reverse(record.max_unix_nanos));
            others.truncate(FILTERS_READ_MAX);
            found.is_cut = true;
        }
        let hashes: Vec<TraceHash> = traces.iter().map(TraceHash::from).collect();
        let mut filters = stream::iter(others)
            .map(|record| async move { (self.trace_filter(view, &record).await, record) })
            .buffer_unordered(READS_IN_FLIGHT);
        while let Some((filter, record)) = filters.next().await {
            let filter = match filter {
                Ok(filter) => Some(filter),
                Err(error) if error.damaged_object().is_some() => {
                    self.count_unlistable();
                    tracing::error!(
                        error = &error as &dyn std::error::Error,
                        "a damaged block may hold parts of any trace"
                    );
                    None
                }
                Err(error) => return Err(error),
            };
            let may_hold = |(trace, hash): &(&TraceId, &TraceHash)| {
                record.may_contain(trace) && filter.as_ref().is_none_or(|filter| filter.may_contain(**hash))
            };
            let shared = traces.iter().zip(&hashes).filter(may_hold);
            found.add(shared.map(|(trace, _)| *trace), &record.times());
        }
        Ok(found)
    }
}

/// Blocks of a tenant that may share traces with a new one: those with spans within an hour of `times`, of the same range of
/// hashes. By their records alone.
pub fn neighbours(
    view: &CatalogView,
    tenant: &TenantId,
    times: &TimeCoverage,
    hashes: Option<(u64, u64)>,
) -> Vec<Arc<BlockRecord>> {
    let is_near = |record: &&Arc<BlockRecord>| record.may_hold_hashes(hashes) && record.is_joined_with(times);
    view.blocks_of(tenant).filter(is_near).map(Arc::clone).collect()
}

/// Identity of a part of a shard's tail: parts that have the same one list the same traces in the same order, but for some
/// more at the end.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PartKey {
    /// The generation whose log it is of.
    pub group: GroupKey,
    /// Above which entry it begins.
    pub from: LogIndex,
    /// Where a block ends that waits for its upload. It has its traces in the order of their ids; `None`: live spans, by arrival.
    pub to: Option<LogIndex>,
    /// The tenant of its spans.
    pub tenant: TenantId,
}

/// A live table or spooled block compared with blocks of the catalog: per block how many of its traces
/// were checked, and which of those may be in it too.
type Checked = HashMap<BlockId, (usize, Vec<TraceId>)>;

/// Two blocks, the smaller id first.
pub type Pair = (BlockId, BlockId);

#[derive(Debug, Clone)]
struct ListedByBytes;

impl Weighter<u128, Arc<HashSet<TraceId>>> for ListedByBytes {
    fn weight(&self, _: &u128, listed: &Arc<HashSet<TraceId>>) -> u64 {
        listed.allocation_size() as u64 + 128
    }
}

/// Results of comparisons that queries made. They follow from blocks, which never change, so nothing here goes stale.
#[derive(Debug)]
pub struct SharedTraces {
    /// United lists, by the blocks whose they are.
    listed: Cache<u128, Arc<HashSet<TraceId>>, ListedByBytes>,
    /// Per part of a tail.
    checked: Mutex<HashMap<PartKey, Checked>>,
    /// Traces that two blocks share.
    pairs: Mutex<HashMap<Pair, Arc<[TraceId]>>>,
    /// For block pairs compared span by span: the traces with a span in both blocks. Usually none.
    doubles: Mutex<HashMap<Pair, Arc<[TraceId]>>>,
}

impl Default for SharedTraces {
    fn default() -> Self {
        Self {
            listed: Cache::with_weighter(256, LISTED_BYTES_MAX, ListedByBytes),
            checked: Mutex::default(),
            pairs: Mutex::default(),
            doubles: Mutex::default(),
        }
    }
}

impl SharedTraces {
    /// All traces that these blocks list.
    pub fn listed(&self, records: &[Arc<BlockRecord>]) -> Arc<HashSet<TraceId>> {
        let lists = || {
            records.iter().filter_map(|record| match &record.split_traces {
                SplitTraces::Listed(traces) if !traces.is_empty() => Some((record.id, traces)),
                _ => None,
            })
        };
        let hash = |id: BlockId| XxHash3_128::oneshot(&id.0.to_le_bytes());
        let key = lists().fold(0u128, |key, (id, _)| key.wrapping_add(hash(id)));
        if lists().next().is_none() {
            return Arc::default();
        }
        if let Some(known) = self.listed.get(&key) {
            return known;
        }
        let listed: HashSet<TraceId> = lists().flat_map(|(_, traces)| traces.iter().copied()).collect();
        let listed = Arc::new(listed);
        self.listed.insert(key, Arc::clone(&listed));
        listed
    }

    /// Finds the traces of a part of the tail that may also be in blocks of the catalog, by block. `traces` are the part's,
    /// in the order they came, so that only new ones are checked again.
    pub fn check_part<'a>(
        &self,
        key: &PartKey,
        blocks: impl Iterator<Item = &'a FilteredBlock>,
        traces: &[TraceId],
        homes: &mut HashMap<BlockId, Vec<TraceId>>,
    ) {
        let mut parts = self.checked.lock();
        if parts.len() >= PARTS_MAX && !parts.contains_key(key) {
            parts.clear();
        }
        let checked = parts.entry(key.clone()).or_default();
        if checked.len() >= PARTS_MAX {
            // Blocks that were merged away, mostly.
            checked.clear();
        }
        for block in blocks {
            // A block that was checked before is checked only against traces added since.
            let (seen, found) = checked.entry(block.record.id).or_default();
            found.extend(traces.iter().skip(*seen).filter(|trace| block.may_hold(trace)));
            *seen = traces.len();
            if !found.is_empty() {
                homes.entry(block.record.id).or_default().extend(found.iter().copied());
            }
        }
    }

    /// Traces that two blocks may share; `None` when one of them could not list its own. Of two blocks that share a
    /// trace one lists it, so that each is asked for the traces that the other lists.
    pub fn of_pair(&self, one: &FilteredBlock, other: &FilteredBlock) -> Option<Arc<[TraceId]>> {
        let (SplitTraces::Listed(of_one), SplitTraces::Listed(of_other)) =
            (&one.record.split_traces, &other.record.split_traces)
        else {
            return None;
        };
        let key = pair(&one.record, &other.record);
        if let Some(known) = self.pairs.lock().get(&key) {
            return Some(Arc::clone(known));
        }
        let held_by = |block: &FilteredBlock, traces: &[TraceId]| -> Vec<TraceId> {
            traces.iter().filter(|trace| block.may_hold(trace)).copied().collect()
        };
        let mut shared = held_by(other, of_one);
        shared.extend(held_by(one, of_other));
        shared.sort_unstable();
        shared.dedup();
        let shared: Arc<[TraceId]> = shared.into();
        let mut pairs = self.pairs.lock();
        if pairs.len() >= PAIRS_MAX {
            pairs.clear();
        }
        pairs.insert(key, Arc::clone(&shared));
        Some(shared)
    }

    /// Traces of which two blocks have a span in common, if a query has compared them.
    pub fn doubles_of(&self, pair: Pair) -> Option<Arc<[TraceId]>> {
        self.doubles.lock().get(&pair).map(Arc::clone)
    }

    /// Remembers that the traces which these blocks share were compared span by span, and which may have a span in common.
    pub fn know_doubles(&self, pairs: &[Pair], has_double: impl Fn(&TraceId) -> bool) {
        let shared = self.pairs.lock();
        let mut known = self.doubles.lock();
        if known.len() + pairs.len() > PAIRS_MAX {
            known.clear();
        }
        for pair in pairs {
            if let Some(traces) = shared.get(pair) {
                let of_pair = traces.iter().copied().filter(&has_double);
                known.insert(*pair, of_pair.collect());
            }
        }
    }
}

/// The key of two blocks.
pub fn pair(one: &BlockRecord, other: &BlockRecord) -> Pair {
    (one.id.min(other.id), one.id.max(other.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::housekeeping::fixture::{Fixture, HOUR, START, tenant, trace};

    #[tokio::test]
    async fn a_new_block_is_compared_with_so_many_others() {
        let mut fixture = Fixture::new();
        let a = tenant("a");
        for n in 0..FILTERS_READ_MAX as u64 + 1 {
            fixture
                .flush(&[(&a, &[(1, (n % 200) as u8, START + n), (254, 1, START)])])
                .await;
        }
        // This block is from another day and is not compared.
        fixture.flush(&[(&a, &[(2, 1, START + 30 * HOUR)])]).await;
        let listed = async |fixture: &Fixture| {
            let id = fixture.flush(&[(&a, &[(1, 201, START), (3, 1, START)])]).await[0];
            fixture.view().block(id).unwrap().split_traces.clone()
        };
        fixture.close_blocks();
        assert_eq!(listed(&fixture).await, SplitTraces::All, "one filter too many to read");
        assert_eq!(
            listed(&fixture).await,
            SplitTraces::Listed([trace(1), trace(3)].into()),
            "the others are in memory by now"
        );
    }

    #[test]
    fn a_trace_in_two_other_blocks_is_listed_with_the_times_of_both() {
        let [first, second, unshared] = [1, 2, 3].map(|number: u64| number << 50);
        let mut found = FoundShared::default();
        found.add([TraceId([1; 16])], &TimeCoverage::of(first, first + 1));
        found.add([TraceId([1; 16])], &TimeCoverage::of(second, second + 1));
        found.add([], &TimeCoverage::of(unshared, unshared + 1));
        let covered = [first, second, unshared].map(|time| found.times.overlaps(time, time + 1));
        assert_eq!(covered, [true, true, false]);
    }
}
