//! Reads block bytes through the bytes pool of the [`Caches`]: the columns that queries read repeatedly.
//!
//! Wraps the object store's reader and caches by object and range. Hot data is requested in the same ranges each time,
//! column by column, so ranges are neither split nor merged here.
//!
//! Invariant: damaged bytes are replaced when they are reread.

use std::ops::Range;
use std::sync::Arc;

use block::RangeReader;
use bytes::Bytes;

use crate::read::cache::{Caches, CatalogContents, Key, Kind};
use crate::store::range_cache::{CACHED_RANGE_MAX, CachingReader, RangeStore};

#[derive(Debug, PartialEq, Eq, Hash)]
struct RangeKey {
    object: Arc<str>,
    range: Range<u64>,
}

impl Key for RangeKey {
    type Value = Bytes;
    const KIND: Kind = Kind::Range;

    fn heap_bytes(&self, bytes: &Self::Value) -> usize {
        bytes.len()
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.objects.has(&self.object)
    }
}

/// An in-memory cache in front of another reader.
pub type ColumnCache = CachingReader<RangesInMemory>;

/// The in-memory range store.
#[derive(Debug)]
pub struct RangesInMemory(Arc<Caches>);

impl ColumnCache {
    pub fn new(inner: Arc<dyn RangeReader>, caches: Arc<Caches>) -> Self {
        Self::with_store(inner, RangesInMemory(caches))
    }
}

fn key(object: &Arc<str>, range: &Range<u64>) -> RangeKey {
    RangeKey {
        object: Arc::clone(object),
        range: range.clone(),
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
        let cache = ColumnCache::new(Arc::clone(&source) as _, Caches::with_pools_of(1 << 20));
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
        let cache = ColumnCache::new(Arc::clone(&source) as _, Caches::with_pools_of(1 << 20));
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
        let cache = ColumnCache::new(Arc::clone(&source) as _, Caches::with_pools_of(1 << 20));
        ["a", "b", "a"]
            .iter()
            .zip([1..5, 1..5, 6..8])
            .for_each(|(object, range)| {
                read_one(&cache, object, range);
            });
        cache.ranges.0.keep_only(&CatalogContents {
            view: catalog::Catalog::new().view(),
            objects: &["a"].into_iter().collect(),
        });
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
        let cache = ColumnCache::new(Arc::clone(&source) as _, Caches::with_pools_of(capacity));
        for i in 0..2_000 {
            read_one(&cache, "a", i..i + 4096);
        }
        assert!(
            (capacity / 4..=capacity).contains(&cache.ranges.0.usage(Kind::Range).bytes),
            "{}",
            cache.ranges.0.usage(Kind::Range).bytes
        );
        source.take();
        let cache = ColumnCache::new(Arc::clone(&source) as _, Caches::with_pools_of(1 << 30));
        for long in [0..CACHED_RANGE_MAX, 0..CACHED_RANGE_MAX + 1] {
            read_one(&cache, "a", long.clone());
            read_one(&cache, "a", long.clone());
        }
        let requests: Vec<u64> = source.take().into_iter().map(|(range, _)| range.end).collect();
        assert_eq!(requests, [CACHED_RANGE_MAX, CACHED_RANGE_MAX + 1, CACHED_RANGE_MAX + 1]);
    }
}
