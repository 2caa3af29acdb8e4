//! Byte range reads of a block's object, with coalescing of nearby ranges.
//!
//! [`RangeReader`] abstracts the object store, so that a cache or a circuit breaker can be put in front of it. It
//! returns whole ranges or an error, never fewer bytes.
//!
//! A read that fails its checksum is retried once before the error is reported: bits flip in transit more often than at
//! rest.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

use crate::error::{Error, Kind, Result};
use crate::local::LocalFile;
use model::casts::to_usize;

/// Two ranges closer than this are coalesced into one read. Ranges are read concurrently, so a gap saves only a request's
/// price. It is less than a column with a byte for each row of a merged block, which a scan would otherwise read for nothing.
pub const GAP_BYTES_MAX: u64 = 80 << 10;
/// A response that arrives in one piece is a slice of its connection's read buffer, of up to 408 KiB. Ranges up to this
/// length are copied, because a slice in a cache would keep that buffer alive.
const COPIED_BYTES_MAX: usize = 512 << 10;

/// Reads byte ranges of objects.
pub trait RangeReader: Debug + Send + Sync {
    /// The bytes of `ranges`, in order, each of exactly the requested length.
    ///
    /// Cancel: safe; no state is left behind.
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>>;

    /// Rereads ranges whose bytes failed their checksums, bypassing any cache.
    fn read_again<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        self.read(object, ranges)
    }

    /// Reports bytes that failed their checksums twice.
    fn damaged(&self, error: &Error) {
        let _ = error;
    }

    /// Opens the object's file, if this machine has one ([`crate::local`]).
    fn open_local(&self, object: &str) -> Option<Arc<dyn LocalFile>> {
        let _ = object;
        None
    }
}

/// Whether bytes are read for the first time, or again after a checksum failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadAttempt {
    /// May be served from a cache.
    First,
    /// Bypasses caches.
    Again,
}

impl ReadAttempt {
    pub(crate) async fn read(
        self,
        reader: &Arc<dyn RangeReader>,
        object: &Arc<str>,
        ranges: &[Range<u64>],
    ) -> Result<Vec<Bytes>> {
        match self {
            Self::First => reader.read(object, ranges).await,
            Self::Again => reader.read_again(object, ranges).await,
        }
    }

    /// Whether this outcome needs a retry. If the retry was corrupt too, reports that to the reader.
    pub(crate) fn should_retry<T>(self, reader: &Arc<dyn RangeReader>, outcome: &Result<T>) -> bool {
        match outcome {
            Err(error) if error.kind() == Kind::Corrupt => {
                if self == Self::Again {
                    reader.damaged(error);
                }
                self == Self::First
            }
            _ => false,
        }
    }
}

/// Reads and parses one range, with one retry if it is corrupt.
pub(crate) async fn read_checked<T>(
    reader: &Arc<dyn RangeReader>,
    object: &Arc<str>,
    range: Range<u64>,
    parse: impl Fn(Bytes) -> Result<T>,
) -> Result<T> {
    let ranges = std::slice::from_ref(&range);
    let one = |parts: Vec<Bytes>| match parts.into_iter().next() {
        Some(bytes) => parse(bytes),
        None => Err(Error::corrupt(object, range.start, "answer to a range")),
    };
    let first = ReadAttempt::First.read(reader, object, ranges).await.and_then(one);
    if !ReadAttempt::First.should_retry(reader, &first) {
        return first;
    }
    let again = ReadAttempt::Again.read(reader, object, ranges).await.and_then(one);
    ReadAttempt::Again.should_retry(reader, &again);
    again
}

/// Reads directly from the object store, with one concurrent request per range.
#[derive(Debug, Clone)]
pub struct StoreReader {
    store: Arc<dyn ObjectStore>,
}

impl StoreReader {
    pub fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self { store }
    }

    async fn one(&self, object: &Arc<str>, range: Range<u64>) -> Result<Bytes> {
        let failed = |source| Error::Store {
            object: object.clone(),
            start: range.start,
            end: range.end,
            source: Arc::new(source),
        };
        // Parse the path instead of converting it, which would percent-encode it a second time.
        let path = Path::parse(&**object).map_err(|source| failed(source.into()))?;
        let truncated = |at| Error::corrupt(object, at, "end of object");
        match self.store.get_range(&path, range.clone()).await {
            Ok(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
            Ok(bytes) => Err(truncated(range.start + bytes.len() as u64)),
            Err(source) => {
                // Some stores report a range beyond the end only in the error's text, so check the object's length.
                if !matches!(source, object_store::Error::NotFound { .. })
                    && !is_throttling(&source)
                    && let Ok(meta) = self.store.head(&path).await
                    && meta.size < range.end
                {
                    return Err(truncated(meta.size));
                }
                Err(failed(source))
            }
        }
    }
}

/// Whether the store has asked for fewer requests. Its client reveals the HTTP status only in the error's text.
fn is_throttling(error: &object_store::Error) -> bool {
    let text = error.to_string();
    text.contains("status code: 429") || text.contains("status code: 503")
}

impl RangeReader for StoreReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        Box::pin(async move {
            let requests: FuturesOrdered<_> = ranges.iter().map(|range| self.one(object, range.clone())).collect();
            requests.try_collect().await
        })
    }
}

/// Coalesces nearby ranges into one read and splits the result again: a few extra bytes cost less than another request.
#[derive(Debug, Clone)]
pub struct JoiningReader {
    inner: Arc<dyn RangeReader>,
}

impl JoiningReader {
    /// Reads from `inner`, which must not be a cache.
    pub fn new(inner: Arc<dyn RangeReader>) -> Self {
        Self { inner }
    }

    async fn read_joined(&self, attempt: ReadAttempt, object: &Arc<str>, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        let joined = joined(ranges);
        let read = attempt.read(&self.inner, object, &joined).await?;
        Ok(split_ranges(ranges, &joined, &read))
    }
}

/// Coalesces `ranges` into ascending ranges that are more than [`GAP_BYTES_MAX`] apart.
fn joined(ranges: &[Range<u64>]) -> Vec<Range<u64>> {
    let mut sorted = ranges.to_vec();
    sorted.sort_by_key(|range| range.start);
    let mut joined: Vec<Range<u64>> = Vec::with_capacity(sorted.len());
    for range in sorted {
        match joined.last_mut() {
            Some(last) if range.start <= last.end.saturating_add(GAP_BYTES_MAX) => last.end = last.end.max(range.end),
            _ => joined.push(range),
        }
    }
    joined
}

/// Extracts the requested `ranges` from `read`, the bytes of the coalesced ranges `joined`.
pub fn split_ranges(ranges: &[Range<u64>], joined: &[Range<u64>], read: &[Bytes]) -> Vec<Bytes> {
    let part = |range: &Range<u64>| {
        let at = joined
            .partition_point(|whole| whole.start <= range.start)
            .checked_sub(1)?;
        let (whole, bytes) = (joined.get(at)?, read.get(at)?);
        if whole == range && bytes.len() > COPIED_BYTES_MAX {
            return Some(bytes.clone());
        }
        let (from, to) = (range.start - whole.start, range.end - whole.start);
        // Copied, because a slice would keep the whole read buffer alive.
        bytes.get(to_usize(from)..to_usize(to)).map(Bytes::copy_from_slice)
    };
    ranges.iter().filter_map(part).collect()
}

impl RangeReader for JoiningReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        Box::pin(self.read_joined(ReadAttempt::First, object, ranges))
    }

    fn read_again<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        Box::pin(self.read_joined(ReadAttempt::Again, object, ranges))
    }

    fn damaged(&self, error: &Error) {
        self.inner.damaged(error);
    }

    fn open_local(&self, object: &str) -> Option<Arc<dyn LocalFile>> {
        self.inner.open_local(object)
    }
}

/// A block in memory, for tests and for verifying a new block before its upload.
#[derive(Debug, Clone)]
pub struct MemoryReader {
    bytes: Bytes,
}

impl MemoryReader {
    pub fn new(bytes: Bytes) -> Self {
        Self { bytes }
    }
}

impl RangeReader for MemoryReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>>> {
        let slices = ranges.iter().map(|range| {
            if range.start > range.end || range.end > self.bytes.len() as u64 {
                return Err(Error::corrupt(object, self.bytes.len() as u64, "end of object"));
            }
            Ok(self.bytes.slice(to_usize(range.start)..to_usize(range.end)))
        });
        let answer = slices.collect();
        Box::pin(async move { answer })
    }
}
