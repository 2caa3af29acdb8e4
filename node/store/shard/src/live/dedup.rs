//! Deduplication of retried batches, for idempotent writes: a client that lost the response sends the same bytes again.
//!
//! The set is part of the shard's replicated state: it is changed only by applying log entries, and its clock is the
//! time stamped into them, so every replica evicts the same hashes at the same entry.
//!
//! A snapshot describes the set at an earlier entry than the last applied one. Batches that expired since then are
//! therefore kept until no snapshot can need them ([`Dedup::trim_evicted`]).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hashbrown::HashSet;
use model::LogIndex;

/// How long a batch stays in the set: the OpenTelemetry Collector stops retrying after five minutes by default.
pub const WINDOW: Duration = Duration::from_secs(300);

/// Maximum number of batches in the set. Beyond it the oldest are evicted early. At 64 bytes each they take 16 MiB per
/// shard, and the window fits 900 batches per second.
pub const BATCHES_MAX: usize = 256 * 1024;

/// Maximum number of evicted batches kept for snapshots, 48 bytes each. More accumulate only while nothing can be
/// flushed for longer than the window. The oldest are then dropped, and a replica that starts from a snapshot of that
/// time may store a resent batch twice.
const EVICTED_MAX: usize = BATCHES_MAX;

/// One batch in the deduplication set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeenBatch {
    /// Hash of tenant and decompressed request.
    pub hash: u128,
    /// The timestamp of the entry that stored the batch.
    pub stamped_unix_nanos: u64,
    /// The index of the entry that stored the batch.
    pub index: LogIndex,
}

/// A batch that was evicted from the set.
#[derive(Debug, Clone, Copy)]
struct Evicted {
    seen: SeenBatch,
    /// The index of the entry that evicted it.
    at: LogIndex,
}

static HEAP_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The memory of all sets in this process. Reading it takes no shard's lock.
pub fn heap_bytes() -> usize {
    HEAP_BYTES.load(Ordering::Relaxed)
}

/// One set's share of [`heap_bytes`].
#[derive(Debug, Default)]
struct Share(usize);

impl Drop for Share {
    fn drop(&mut self) {
        HEAP_BYTES.fetch_sub(self.0, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub struct Dedup {
    share: Share,
    set: HashSet<u128>,
    order: VecDeque<SeenBatch>,
    /// Evicted batches in order of insertion and eviction; all are older than those in `order`.
    evicted: VecDeque<Evicted>,
}

impl Dedup {
    /// Rebuilds the set from a snapshot.
    pub fn from_seen(seen: impl IntoIterator<Item = SeenBatch>) -> Self {
        let order: VecDeque<_> = seen.into_iter().collect();
        let mut dedup = Self {
            set: order.iter().map(|seen| seen.hash).collect(),
            order,
            ..Self::default()
        };
        dedup.account();
        dedup
    }

    fn account(&mut self) {
        let bytes = self.set.allocation_size()
            + self.order.capacity() * size_of::<SeenBatch>()
            + self.evicted.capacity() * size_of::<Evicted>();
        if bytes != self.share.0 {
            HEAP_BYTES.fetch_add(bytes, Ordering::Relaxed);
            self.share = Share(bytes);
        }
    }

    /// Adds a batch; returns whether it is new.
    pub fn insert(&mut self, batch: SeenBatch) -> bool {
        let window = u64::try_from(WINDOW.as_nanos()).unwrap_or(u64::MAX);
        let oldest = batch.stamped_unix_nanos.saturating_sub(window);
        while self.order.front().is_some_and(|seen| seen.stamped_unix_nanos < oldest) {
            self.evict_oldest(batch.index);
        }
        if !self.set.insert(batch.hash) {
            return false;
        }
        self.order.push_back(batch);
        if self.order.len() > BATCHES_MAX {
            self.evict_oldest(batch.index);
        }
        self.account();
        true
    }

    /// Whether a batch with this hash is in the set.
    pub fn contains(&self, hash: u128) -> bool {
        self.set.contains(&hash)
    }

    fn evict_oldest(&mut self, at: LogIndex) {
        if let Some(seen) = self.order.pop_front() {
            self.set.remove(&seen.hash);
            if self.evicted.len() == EVICTED_MAX {
                self.evicted.pop_front();
            }
            self.evicted.push_back(Evicted { seen, at });
        }
    }

    /// The set as it was after entry `index`, for a snapshot at that index.
    pub fn up_to(&self, index: LogIndex) -> impl Iterator<Item = SeenBatch> + '_ {
        let since = self.evicted.partition_point(|evicted| evicted.at <= index);
        let evicted_since = self.evicted.range(since..).map(|evicted| evicted.seen);
        evicted_since
            .chain(self.order.iter().copied())
            .take_while(move |seen| seen.index <= index)
    }

    /// Drops the evicted batches that no snapshot at or after entry `index` needs.
    pub fn trim_evicted(&mut self, index: LogIndex) {
        let unneeded = self.evicted.partition_point(|evicted| evicted.at <= index);
        self.evicted.drain(..unneeded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(hash: u128, seconds: u64, index: u64) -> SeenBatch {
        SeenBatch {
            hash,
            stamped_unix_nanos: seconds * 1_000_000_000,
            index: LogIndex(index),
        }
    }

    #[test]
    fn a_batch_is_deduplicated_for_five_minutes_of_log_time() {
        let mut dedup = Dedup::default();
        assert!(dedup.insert(seen(1, 1000, 1)));
        assert!(!dedup.insert(seen(1, 1299, 2)));
        assert!(!dedup.insert(seen(1, 1300, 3)));
        assert!(dedup.insert(seen(1, 1301, 4)));
    }

    #[test]
    fn the_number_of_batches_is_bounded() {
        let mut dedup = Dedup::default();
        for n in 0..=BATCHES_MAX as u64 {
            assert!(dedup.insert(seen(u128::from(n), 1000, n)));
        }
        assert_eq!(dedup.order.len(), BATCHES_MAX);
        assert!(!dedup.insert(seen(1, 1000, 0)) && dedup.insert(seen(0, 1000, 0)));
    }

    #[test]
    fn a_snapshot_may_describe_an_older_state() {
        let mut dedup = Dedup::default();
        for n in 1..=5 {
            dedup.insert(seen(u128::from(n), 1000, n));
        }
        let mut restored = Dedup::from_seen(dedup.up_to(LogIndex(3)));
        assert!(!restored.insert(seen(3, 1001, 6)));
        assert!(restored.insert(seen(4, 1001, 7)));
    }

    proptest::proptest! {
        /// Uses few distinct batches, so that they repeat, and times that span several windows and may run backwards.
        #[test]
        fn a_replica_restored_at_any_index_deduplicates_like_the_original(
            batches in proptest::collection::vec((0u8..6, 0u64..900), 1..60),
            at in 0usize..60,
            flushed in 0usize..60,
        ) {
            let at = at.min(batches.len());
            let batches: Vec<SeenBatch> = (1..)
                .zip(&batches)
                .map(|(index, (hash, seconds))| seen(u128::from(*hash), 1000 + seconds, index))
                .collect();
            let mut original = Dedup::default();
            let expected: Vec<bool> = batches.iter().map(|batch| original.insert(*batch)).collect();
            original.trim_evicted(LogIndex(flushed.min(at) as u64));
            let mut restored = Dedup::from_seen(original.up_to(LogIndex(at as u64)));
            let found: Vec<bool> = batches[at..].iter().map(|batch| restored.insert(*batch)).collect();
            assert_eq!(found, expected[at..]);
        }
    }
}
