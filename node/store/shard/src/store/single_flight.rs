//! Lets concurrent reads of the same range share one request. The panels of a page or dashboard ask for the same columns at once,
//! before any cache has them.
//!
//! Invariants: every waiting reader drives the request, so none depends on another being polled; a request ends when its last
//! reader is dropped; a reread after a checksum failure shares nothing.

use std::ops::Range;
use std::sync::Arc;

use block::{RangeReader, Result};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, WeakShared, try_join_all};
use hashbrown::HashMap;
use parking_lot::Mutex;

type Request = BoxFuture<'static, Result<Arc<[Bytes]>>>;

#[derive(Debug, PartialEq, Eq, Hash)]
struct Key {
    object: Arc<str>,
    range: Range<u64>,
}

/// One range of a request.
#[derive(Debug)]
struct Part<R> {
    request: R,
    index: usize,
}

#[derive(Debug)]
pub struct SingleFlightReader {
    inner: Arc<dyn RangeReader>,
    in_flight: Mutex<HashMap<Key, Part<WeakShared<Request>>>>,
}

impl Part<WeakShared<Request>> {
    /// `None` once the request has ended.
    fn join(&self) -> Option<Part<Shared<Request>>> {
        let request = self.request.upgrade().filter(|request| request.peek().is_none())?;
        Some(Part {
            request,
            index: self.index,
        })
    }
}

impl SingleFlightReader {
    pub fn new(inner: Arc<dyn RangeReader>) -> Self {
        Self {
            inner,
            in_flight: Mutex::default(),
        }
    }

    /// A part for each range. The ranges that nobody is reading make one new request.
    fn parts(&self, object: &Arc<str>, ranges: &[Range<u64>]) -> Vec<Part<Shared<Request>>> {
        let key = |range: &Range<u64>| Key {
            object: Arc::clone(object),
            range: range.clone(),
        };
        let mut in_flight = self.in_flight.lock();
        // Ended requests are removed before the map would grow.
        if in_flight.len() + ranges.len() > in_flight.capacity() {
            in_flight.retain(|_, part| part.join().is_some());
        }
        let mut parts = Vec::from_iter(ranges.iter().map(|range| in_flight.get(&key(range))?.join()));
        let missing = Vec::from_iter((0..ranges.len()).filter(|at| parts[*at].is_none()));
        let request = self.request(
            Arc::clone(object),
            missing.iter().map(|at| ranges[*at].clone()).collect(),
        );
        for (index, at) in missing.into_iter().enumerate() {
            in_flight.extend(
                request
                    .downgrade()
                    .map(|request| (key(&ranges[at]), Part { request, index })),
            );
            parts[at] = Some(Part {
                request: request.clone(),
                index,
            });
        }
        parts.into_iter().flatten().collect()
    }

    fn request(&self, object: Arc<str>, ranges: Vec<Range<u64>>) -> Shared<Request> {
        let inner = Arc::clone(&self.inner);
        async move { inner.read(&object, &ranges).await.map(Arc::from) }
            .boxed()
            .shared()
    }
}

impl RangeReader for SingleFlightReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        let parts = self.parts(object, ranges).into_iter();
        try_join_all(parts.map(|part| part.request.map(move |read| Ok(read?[part.index].clone())))).boxed()
    }

    fn read_again<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        self.inner.read_again(object, ranges)
    }

    fn damaged(&self, error: &block::Error) {
        self.inner.damaged(error);
    }

    fn open_local(&self, object: &str) -> Option<Arc<dyn block::LocalFile>> {
        self.inner.open_local(object)
    }
}

#[cfg(test)]
mod tests {
    use block::MemoryReader;

    use super::*;
    use crate::read::column_cache::ColumnCache;

    /// A cache without room counts the ranges that are read.
    fn readers() -> (SingleFlightReader, Arc<ColumnCache>) {
        let counter = Arc::new(ColumnCache::new(
            Arc::new(MemoryReader::new("abcdef".into())),
            crate::read::cache::Caches::with_pools_of(0),
        ));
        (SingleFlightReader::new(Arc::clone(&counter) as _), counter)
    }

    #[tokio::test]
    async fn concurrent_readers_share_a_range_although_the_first_is_cancelled() {
        let (reader, counter) = readers();
        let object = "one".into();
        let first = reader.read(&object, &[0..1, 1..3]);
        let second = reader.read(&object, &[1..3, 4..6]);
        let third = reader.read(&object, &[4..6, 0..1]);
        drop(first);
        reader.read(&"other".into(), &[0..1, 1..3]).await.unwrap();
        assert_eq!(third.await.unwrap(), ["ef", "a"]);
        assert_eq!(second.await.unwrap(), ["bc", "ef"]);
        assert_eq!(counter.stats().misses(), 3 + 2);
    }

    #[tokio::test]
    async fn ended_requests_are_forgotten() {
        let (reader, counter) = readers();
        for number in 0..1000 {
            reader
                .read(&(number / 2).to_string().into(), &[0..1, 5..9])
                .await
                .unwrap_err();
        }
        assert_eq!(counter.stats().misses(), 2000);
        assert!(reader.in_flight.lock().len() < 10);
    }
}
