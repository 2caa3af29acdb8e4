//! The in-memory cache of block bytes: the columns that queries read repeatedly.
//!
//! Wraps the object store's reader and caches by object and range. Hot data is requested in the same ranges each time,
//! column by column, so ranges are neither split nor merged here.
//!
//! Invariants: objects are immutable, so no entry goes stale; the cache never exceeds its capacity; damaged bytes are
//! replaced when they are reread.
//!
//! Out of scope: decoded columns (`search::caches`), indexes and filters (`blocks`).

use std::ops::Range;
use std::sync::Arc;

use block::RangeReader;
use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::range_cache::{CACHED_RANGE_MAX, CachingReader, Objects, RangeStore, TYPICAL_BYTES};

/// Memory overhead per entry.
const ENTRY_BYTES: u64 = 160;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    object: Arc<str>,
    start: u64,
    end: u64,
}

#[derive(Debug, Clone)]
struct ByBytes;

impl Weighter<Key, Bytes> for ByBytes {
    fn weight(&self, _: &Key, bytes: &Bytes) -> u64 {
        bytes.len() as u64 + ENTRY_BYTES
    }
}

/// An in-memory cache in front of another reader.
pub type ColumnCache = CachingReader<RangesInMemory>;

/// The in-memory range store.
#[derive(Debug)]
pub struct RangesInMemory(Cache<Key, Bytes, ByBytes>);

impl ColumnCache {
    /// Keeps at most `capacity` bytes of the reads from `inner`.
    pub fn new(inner: Arc<dyn RangeReader>, capacity: u64) -> Self {
        let entries = usize::try_from(capacity / TYPICAL_BYTES).unwrap_or(usize::MAX).max(64);
        Self::with_store(inner, RangesInMemory(Cache::with_weighter(entries, capacity, ByBytes)))
    }

    pub fn kept_bytes(&self) -> u64 {
        self.ranges.0.weight()
    }

    /// Evicts the ranges of every object that is not in `objects`.
    pub fn keep_only(&self, objects: &Objects) {
        self.ranges.0.retain(|key, _| objects.has(&key.object));
    }
}

fn key(object: &Arc<str>, range: &Range<u64>) -> Key {
    Key {
        object: Arc::clone(object),
        start: range.start,
        end: range.end,
    }
}

impl RangeStore for RangesInMemory {
    async fn find(&self, object: &Arc<str>, ranges: &[Range<u64>]) -> Vec<Option<Bytes>> {
        ranges.iter().map(|range| self.0.get(&key(object, range))).collect()
    }

    fn keep(&self, object: &Arc<str>, ranges: &[Range<u64>], read: &[Bytes]) {
        for (range, bytes) in ranges.iter().zip(read) {
            if bytes.len() as u64 <= CACHED_RANGE_MAX {
                self.0.insert(key(object, range), bytes.clone());
            }
        }
    }

    fn remove(&self, object: &Arc<str>, range: &Range<u64>) {
        self.0.remove(&key(object, range));
    }
}

#[cfg(test)]
mod tests {
    use block::Error;
    use futures::FutureExt as _;
    use futures::future::BoxFuture;
    use parking_lot::Mutex;

    use super::*;

    /// A reader that fills each range with its start offset and records the requests.
    #[derive(Debug, Default)]
    struct Source {
        requests: Mutex<Vec<(Range<u64>, bool)>>,
    }

    impl Source {
        fn respond(&self, ranges: &[Range<u64>], is_reread: bool) -> Result<Vec<Bytes>, Error> {
            self.requests
                .lock()
                .extend(ranges.iter().map(|range| (range.clone(), is_reread)));
            let bytes = |range: &Range<u64>| vec![range.start as u8; (range.end - range.start) as usize].into();
            Ok(ranges.iter().map(bytes).collect())
        }

        fn take(&self) -> Vec<(Range<u64>, bool)> {
            std::mem::take(&mut self.requests.lock())
        }
    }

    impl RangeReader for Source {
        fn read<'a>(&'a self, _: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
            futures::future::ready(self.respond(ranges, false)).boxed()
        }

        fn read_again<'a>(
            &'a self,
            _: &'a Arc<str>,
            ranges: &'a [Range<u64>],
        ) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
            futures::future::ready(self.respond(ranges, true)).boxed()
        }
    }

    fn read_one(cache: &ColumnCache, object: &str, range: Range<u64>) -> Vec<u8> {
        read(cache, object, std::slice::from_ref(&range))
    }

    fn read(cache: &ColumnCache, object: &str, ranges: &[Range<u64>]) -> Vec<u8> {
        let read = cache.read(&object.into(), ranges).now_or_never().unwrap().unwrap();
        read.iter().map(|bytes| bytes[0]).collect()
    }

    #[test]
    fn only_missing_ranges_are_read_and_results_keep_their_order() {
        let source = Arc::new(Source::default());
        let cache = ColumnCache::new(Arc::clone(&source) as _, 1 << 20);
        assert_eq!(read(&cache, "a", &[1..5, 20..30]), [1, 20]);
        assert_eq!(source.take(), [(1..5, false), (20..30, false)]);
        assert_eq!(read(&cache, "a", &[20..30, 7..9, 1..5]), [20, 7, 1]);
        assert_eq!(source.take(), [(7..9, false)]);
        // Another object, or a different range over the same bytes, is a miss.
        assert_eq!(read_one(&cache, "b", 1..5), [1]);
        assert_eq!(read_one(&cache, "a", 1..4), [1]);
        assert_eq!(source.take(), [(1..5, false), (1..4, false)]);
        assert_eq!((cache.stats().hits(), cache.stats().misses()), (2, 5));
    }

    #[test]
    fn a_reread_bypasses_the_cache_and_replaces_its_entry() {
        let source = Arc::new(Source::default());
        let cache = ColumnCache::new(Arc::clone(&source) as _, 1 << 20);
        read_one(&cache, "a", 1..5);
        let object: Arc<str> = "a".into();
        let wanted = [1..5, 6..8];
        cache.read_again(&object, &wanted).now_or_never().unwrap().unwrap();
        assert_eq!(source.take(), [(1..5, false), (1..5, true), (6..8, true)]);
        read(&cache, "a", &wanted);
        assert_eq!(source.take(), []);
    }

    #[test]
    fn ranges_of_deleted_objects_are_evicted() {
        let source = Arc::new(Source::default());
        let cache = ColumnCache::new(Arc::clone(&source) as _, 1 << 20);
        ["a", "b", "a"]
            .iter()
            .zip([1..5, 1..5, 6..8])
            .for_each(|(object, range)| {
                read_one(&cache, object, range);
            });
        cache.keep_only(&["a"].into_iter().collect());
        source.take();
        read(&cache, "a", &[1..5, 6..8]);
        assert_eq!(source.take(), []);
        read_one(&cache, "b", 1..5);
        assert_eq!(source.take(), [(1..5, false)]);
    }

    #[test]
    fn the_cache_stays_within_its_capacity() {
        let source = Arc::new(Source::default());
        let capacity = 1 << 20;
        let cache = ColumnCache::new(Arc::clone(&source) as _, capacity);
        for i in 0..2_000 {
            read_one(&cache, "a", i..i + 4096);
        }
        assert!(
            (capacity / 4..=capacity).contains(&cache.kept_bytes()),
            "{}",
            cache.kept_bytes()
        );
        source.take();
        let cache = ColumnCache::new(Arc::clone(&source) as _, 1 << 30);
        for long in [0..CACHED_RANGE_MAX, 0..CACHED_RANGE_MAX + 1] {
            read_one(&cache, "a", long.clone());
            read_one(&cache, "a", long.clone());
        }
        let requests: Vec<u64> = source.take().into_iter().map(|(range, _)| range.end).collect();
        assert_eq!(requests, [CACHED_RANGE_MAX, CACHED_RANGE_MAX + 1, CACHED_RANGE_MAX + 1]);
    }
}
