//! Code shared by the caches of block bytes: a read-through reader that combines cached and missing ranges, the limit
//! on cached ranges, and the set of objects that still exist.
//!
//! The bytes are kept by a [`RangeStore`]: [`crate::read::column_cache`] in memory, [`crate::store::disk_cache`] on the node's disk.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use block::{Error, LocalFile, RangeReader};
use bytes::Bytes;
use catalog::CatalogView;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hashbrown::HashSet;
use twox_hash::XxHash3_64;

use crate::store::Store;

/// Longer ranges are not cached: they are unusually large row groups, which merges and trace lookups read once.
pub const CACHED_RANGE_MAX: u64 = 8 << 20;
/// The typical size of a range, used to estimate the number of cache entries.
pub(crate) const TYPICAL_BYTES: u64 = 64 << 10;

/// Hit and miss counters.
#[derive(Debug, Default)]
pub struct CacheStats {
    hits: AtomicU64,
    misses: AtomicU64,
}

impl CacheStats {
    /// Ranges that were found in the cache.
    pub fn hits(&self) -> u64 {
        self.hits.load(Ordering::Relaxed)
    }

    /// Ranges that had to be read.
    pub fn misses(&self) -> u64 {
        self.misses.load(Ordering::Relaxed)
    }

    fn count(&self, found: &[Option<Bytes>]) {
        let hits = found.iter().flatten().count();
        self.hits.fetch_add(hits as u64, Ordering::Relaxed);
        self.misses.fetch_add((found.len() - hits) as u64, Ordering::Relaxed);
    }
}

/// A set of objects, by the hashes of their full paths. After a hash collision, bytes of a deleted object stay cached
/// as long as the other object exists.
#[derive(Debug, Clone, Default)]
pub struct Objects(HashSet<u64>);

impl Objects {
    /// The objects that the catalog names and a query may read.
    pub fn named(view: &CatalogView, store: &Store) -> Self {
        view.object_keys().map(|key| store.path(key)).collect()
    }

    /// Whether the object with this full path is in the set.
    pub fn has(&self, path: &str) -> bool {
        self.has_hash(hash(path))
    }

    pub(crate) fn has_hash(&self, hash: u64) -> bool {
        self.0.contains(&hash)
    }
}

impl<P: AsRef<str>> FromIterator<P> for Objects {
    fn from_iter<I: IntoIterator<Item = P>>(paths: I) -> Self {
        Self(paths.into_iter().map(|path| hash(path.as_ref())).collect())
    }
}

pub(crate) fn hash(path: &str) -> u64 {
    XxHash3_64::oneshot(path.as_bytes())
}

/// The storage behind a cache of ranges.
pub trait RangeStore: Debug + Send + Sync {
    /// The cached bytes for each of `ranges`, in order.
    fn find(&self, object: &Arc<str>, ranges: &[Range<u64>]) -> impl Future<Output = Vec<Option<Bytes>>> + Send;

    /// Caches the ranges that were read; an implementation may skip some, such as those above [`CACHED_RANGE_MAX`].
    /// The bytes count by their length, so they must not be slices of larger buffers; [`block::JoiningReader`] sees to that.
    fn keep(&self, object: &Arc<str>, ranges: &[Range<u64>], read: &[Bytes]);

    /// Removes a range whose bytes turned out to be damaged.
    fn remove(&self, object: &Arc<str>, range: &Range<u64>);

    /// Opens the whole object, if the store has it as a file.
    fn open(&self, object: &str) -> Option<Arc<dyn LocalFile>> {
        let _ = object;
        None
    }
}

/// A read-through cache: misses in `S` are read from another reader and stored in `S`.
#[derive(Debug)]
pub struct CachingReader<S> {
    inner: Arc<dyn RangeReader>,
    pub(crate) ranges: S,
    stats: CacheStats,
}

impl<S: RangeStore> CachingReader<S> {
    pub(crate) fn with_store(inner: Arc<dyn RangeReader>, ranges: S) -> Self {
        Self {
            inner,
            ranges,
            stats: CacheStats::default(),
        }
    }

    pub fn stats(&self) -> &CacheStats {
        &self.stats
    }

    /// Reads the missing ranges in one request and returns all ranges in the requested order.
    async fn complete(&self, object: &Arc<str>, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, Error> {
        let mut found = self.ranges.find(object, ranges).await;
        self.stats.count(&found);
        let slots = ranges.iter().zip(&found);
        let missing: Vec<Range<u64>> = slots
            .filter(|(_, found)| found.is_none())
            .map(|(range, _)| range.clone())
            .collect();
        if !missing.is_empty() {
            let read = self.inner.read(object, &missing).await?;
            self.ranges.keep(object, &missing, &read);
            for (slot, bytes) in found.iter_mut().filter(|slot| slot.is_none()).zip(read) {
                *slot = Some(bytes);
            }
        }
        Ok(found.into_iter().flatten().collect())
    }
}

impl<S: RangeStore> RangeReader for CachingReader<S> {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        self.complete(object, ranges).boxed()
    }

    fn read_again<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [Range<u64>],
    ) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        async move {
            // Evict first: the cached bytes are corrupt even if the reread fails.
            ranges.iter().for_each(|range| self.ranges.remove(object, range));
            let read = self.inner.read_again(object, ranges).await?;
            self.ranges.keep(object, ranges, &read);
            Ok(read)
        }
        .boxed()
    }

    fn damaged(&self, error: &Error) {
        self.inner.damaged(error);
    }

    fn open_local(&self, object: &str) -> Option<Arc<dyn LocalFile>> {
        let own = self.ranges.open(object);
        self.stats.hits.fetch_add(own.is_some().into(), Ordering::Relaxed);
        own.or_else(|| self.inner.open_local(object))
    }
}
