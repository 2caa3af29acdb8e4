//! The disk cache of objects' bytes; it survives restarts.
//!
//! Sits between the memory cache and the object store's reader. It has whole [`copies`] of the newest objects that this node
//! has written, and of other objects the ranges that were read, one file each:
//!
//! ```text
//! <dir>/<xxh3-64 of the object><xxh3-64 of object and range>   the bytes, then their xxh3-64
//! ```
//! The file names identify their object, so its files are deleted with it ([`DiskCache::keep_only`]): data deleted by
//! retention must not linger here until eviction.
//!
//! Invariants: objects are immutable, so no entry goes stale. A short, damaged or missing file is a miss, so nothing
//! has to be synced. The files never take more than the capacity plus the writes in progress. The log and merges share
//! the disk, so [`DiskCache::make_room`] deletes files until [`FREE_MIN`] is free, and none is written below that.
//!
//! Out of scope: whether to use the cache. A local filesystem store gets none.

mod copies;

use std::collections::HashMap;
use std::fs;
use std::io::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use block::{LocalFile, RangeReader};
use bytes::Bytes;
use catalog::{CatalogView, ObjectId};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use quick_cache::{DefaultHashBuilder, Lifecycle, Weighter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use twox_hash::XxHash3_64;

use self::copies::Copies;
use crate::disk::page_cache::PageCache;
use crate::disk::permissions;
use crate::store::Store;
use crate::store::range_cache::{self, CACHED_RANGE_MAX, CachingReader, Objects, RangeStore, TYPICAL_BYTES};

/// Free space reserved for the log and other users of the disk.
pub const FREE_MIN: u64 = 1 << 30;
/// Concurrent cache writes.
const WRITES_MAX: usize = 4;
/// Bytes that may wait for their write, since a scan's reads end in bursts. Further reads are not cached.
const QUEUE_BYTES_MAX: u32 = 48 << 20;
/// Files occupy whole disk pages.
const PAGE_BYTES: u64 = 4 << 10;
const CHECKSUM_BYTES: u64 = 8;

/// Returns the free bytes of the cache's disk.
pub type FreeBytes = Arc<dyn Fn() -> std::io::Result<u64> + Send + Sync>;

/// The length of a file's content, excluding the checksum.
#[derive(Debug, Clone, Copy)]
struct Length(u64);

#[derive(Debug, Clone)]
struct ByPages;

impl Weighter<u128, Length> for ByPages {
    fn weight(&self, _: &u128, length: &Length) -> u64 {
        (length.0 + CHECKSUM_BYTES).next_multiple_of(PAGE_BYTES)
    }
}

/// Deletes the file of an evicted entry.
#[derive(Debug, Clone)]
struct DeleteOnEvict {
    dir: Arc<Path>,
}

/// Evicted files, deleted once the cache has released its locks.
#[derive(Debug, Default)]
struct EvictedFiles(Vec<PathBuf>);

impl Drop for EvictedFiles {
    fn drop(&mut self) {
        for file in &self.0 {
            let _ = fs::remove_file(file);
        }
    }
}

impl Lifecycle<u128, Length> for DeleteOnEvict {
    type RequestState = EvictedFiles;

    fn on_evict(&self, state: &mut EvictedFiles, key: u128, _: Length) {
        state.0.push(file_of(&self.dir, key));
    }
}

type CachedFiles = Cache<u128, Length, ByPages, DefaultHashBuilder, DeleteOnEvict>;

type QueuedRanges = Arc<Mutex<HashMap<u128, Bytes>>>;

/// A range's place in the queue. Dropping it frees the bytes, also if the write is cancelled.
struct QueuedWrite {
    key: u128,
    ranges: QueuedRanges,
    _place: OwnedSemaphorePermit,
}

impl Drop for QueuedWrite {
    fn drop(&mut self) {
        self.ranges.lock().remove(&self.key);
    }
}

/// A disk cache in front of another reader.
pub type DiskCache = CachingReader<RangesOnDisk>;

/// The cached files, and the space that they may take.
struct Files {
    dir: Arc<Path>,
    ranges: CachedFiles,
    copies: Copies,
    capacity: u64,
    free: FreeBytes,
    /// Held while room is made, so that two callers do not both delete for one shortage.
    making_room: Mutex<()>,
}

impl Files {
    fn bytes(&self) -> u64 {
        self.ranges.weight() + self.copies.bytes()
    }

    /// The bytes that all files may take now.
    fn room(&self) -> u64 {
        let free = (self.free)().unwrap_or(0);
        self.capacity
            .min(free.saturating_add(self.bytes()).saturating_sub(FREE_MIN))
    }

    /// A quarter of the room is left to the ranges of older objects.
    fn room_for_copies(room: u64) -> u64 {
        room - room / 4
    }

    fn make_room(&self) {
        let _making_room = self.making_room.lock();
        let room = self.room();
        self.copies.trim(Self::room_for_copies(room));
        let for_ranges = room.saturating_sub(self.copies.bytes());
        if for_ranges != self.ranges.capacity() {
            self.ranges.set_capacity(for_ranges);
        }
    }

    fn evict(&self, key: u128) {
        self.ranges.remove(&key);
        let _ = fs::remove_file(file_of(&self.dir, key));
    }
}

/// The on-disk range store.
pub struct RangesOnDisk {
    files: Arc<Files>,
    writes: Arc<Semaphore>,
    queue: Arc<Semaphore>,
    /// The ranges that wait for their write. They are hits, because a full memory cache evicts new ranges first.
    queued: QueuedRanges,
    page_cache: PageCache,
}

impl std::fmt::Debug for RangesOnDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RangesOnDisk")
            .field("dir", &self.files.dir)
            .finish_non_exhaustive()
    }
}

fn file_of(dir: &Path, key: u128) -> PathBuf {
    dir.join(format!("{key:032x}"))
}

fn key_of(object: &str, range: &Range<u64>) -> u128 {
    let bytes = [&range.start.to_le_bytes(), &range.end.to_le_bytes(), object.as_bytes()].concat();
    (u128::from(range_cache::hash(object)) << 64) | u128::from(XxHash3_64::oneshot(&bytes))
}

/// The hash of the object that a file belongs to.
fn object_of(key: u128) -> u64 {
    (key >> 64) as u64
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES as usize] {
    XxHash3_64::oneshot(bytes).to_le_bytes()
}

/// Deletes the files that a cache has left in `dir`, for a node whose cache is switched off.
///
/// **Errors**: a file is left.
pub fn clear(dir: &Path) -> std::io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let file = entry?.path();
        let stem = file.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        if stem.len() == 32 && stem.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            fs::remove_file(file)?;
        }
    }
    Ok(())
}

impl DiskCache {
    /// Keeps at most `capacity` bytes of the reads from `inner` below `dir`, beginning with the files that an earlier
    /// process left there.
    ///
    /// **Errors**: the directory cannot be created or listed.
    pub fn open(inner: Arc<dyn RangeReader>, dir: &Path, capacity: u64, free: FreeBytes) -> std::io::Result<Self> {
        permissions::folder(dir)?;
        let dir: Arc<Path> = dir.into();
        let entries = usize::try_from(capacity / TYPICAL_BYTES).unwrap_or(usize::MAX).max(64);
        let deletes = DeleteOnEvict { dir: Arc::clone(&dir) };
        let index = Cache::with(entries, capacity, ByPages, DefaultHashBuilder::default(), deletes);
        let copies = Copies::new(Arc::clone(&dir));
        for entry in fs::read_dir(&dir)?.flatten() {
            let name = entry.file_name();
            let key = name.to_str().filter(|name| name.len() == 32);
            let key = key.and_then(|name| u128::from_str_radix(name, 16).ok());
            let length = entry
                .metadata()
                .ok()
                .and_then(|meta| meta.len().checked_sub(CHECKSUM_BYTES));
            match (key, length) {
                (Some(key), Some(length)) => index.insert(key, Length(length)),
                _ if copies.load(&entry.path()) => {}
                // A partial file, left by a process that ended while writing it.
                _ => {
                    let _ = fs::remove_file(entry.path());
                }
            }
        }
        let files = Files {
            dir,
            ranges: index,
            copies,
            capacity,
            free,
            making_room: Mutex::default(),
        };
        files.make_room();
        let ranges = RangesOnDisk {
            files: Arc::new(files),
            writes: Arc::new(Semaphore::new(WRITES_MAX)),
            queue: Arc::new(Semaphore::new(QUEUE_BYTES_MAX as usize)),
            queued: Arc::default(),
            page_cache: PageCache::default(),
        };
        Ok(Self::with_store(inner, ranges))
    }

    /// The disk space that the cached files occupy.
    pub fn kept_bytes(&self) -> u64 {
        self.ranges.files.bytes()
    }

    /// Keeps an uploaded file as the copy of its object, if there is room. The file must not change afterwards.
    pub(crate) async fn adopt(&self, id: ObjectId, file: &Path, bytes: u64) {
        let file = file.to_owned();
        let adopting = self.ranges.blocking(move |files| {
            if bytes <= Files::room_for_copies(files.room()) {
                files.copies.adopt(id, &file)?;
                files.make_room();
            }
            std::io::Result::Ok(())
        });
        if let Some(Err(error)) = adopting.await {
            tracing::warn!(
                error = &error as &dyn std::error::Error,
                "cannot keep a copy in the disk cache"
            );
        }
    }

    /// The ranges of an object from its copy; `None` if this node has no intact one.
    pub async fn read_copy(&self, id: ObjectId, ranges: &[Range<u64>]) -> Option<Vec<Bytes>> {
        self.ranges.read_copy(id, ranges).await
    }

    /// Deletes files until they fit the capacity, and leave [`FREE_MIN`] of the disk.
    pub async fn make_room(&self) {
        self.ranges.blocking(Files::make_room).await;
    }

    /// Deletes the copies of objects that have left the catalog. `view` must show this node's own announcements.
    pub async fn keep_only_copies_in(&self, view: impl FnOnce() -> Arc<CatalogView>) {
        // A view from before the listing could lack the announcement of a new copy.
        let (mut ids, view) = (self.ranges.files.copies.ids(), view());
        ids.retain(|id| !view.is_announced(*id) && (!view.knows_object(*id) || view.is_pending(*id)));
        if !ids.is_empty() {
            let delete = move |files: &Files| ids.into_iter().for_each(|id| files.copies.remove(id));
            self.ranges.blocking(delete).await;
        }
    }

    /// Deletes the files and queued ranges of every object that is not in `objects`; returns the number of deleted files.
    ///
    /// A concurrent write may add a file of a removed object; the next call deletes it.
    pub async fn keep_only(&self, objects: Objects) -> usize {
        self.ranges
            .queued
            .lock()
            .retain(|key, _| objects.has_hash(object_of(*key)));
        let deleting = self.ranges.blocking(move |files| {
            let keys = files.ranges.iter().map(|(key, _)| key);
            let others: Vec<u128> = keys.filter(|key| !objects.has_hash(object_of(*key))).collect();
            others.iter().for_each(|key| files.evict(*key));
            others.len()
        });
        deleting.await.unwrap_or(0)
    }

    /// The memory of the index of the cached files.
    pub fn index_bytes(&self) -> u64 {
        let files = &self.ranges.files;
        files.ranges.memory_used().total() as u64 + files.copies.memory_bytes()
    }

    /// Waits until all pending cache writes are finished and indexed.
    #[cfg(test)]
    pub(crate) async fn written(&self) {
        drop(self.ranges.queue.acquire_many(QUEUE_BYTES_MAX).await);
    }
}

impl RangesOnDisk {
    /// `None` if the runtime is shutting down.
    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&Files) -> T + Send + 'static) -> Option<T> {
        let files = Arc::clone(&self.files);
        tokio::task::spawn_blocking(move || work(&files)).await.ok()
    }

    async fn read_copy(&self, id: ObjectId, ranges: &[Range<u64>]) -> Option<Vec<Bytes>> {
        let copy = self.files.copies.get(id)?;
        if let Some(read) = copy.read_now(&self.page_cache, ranges) {
            return Some(read);
        }
        let ranges = ranges.to_vec();
        let reading = self.blocking(move |files| {
            let read = copy.read(&ranges);
            if read.is_none() {
                files.copies.remove(id);
            }
            read
        });
        reading.await?
    }
}

impl RangeStore for RangesOnDisk {
    async fn find(&self, object: &Arc<str>, ranges: &[Range<u64>]) -> Vec<Option<Bytes>> {
        if let Some(id) = Store::object_of_key(object)
            && let Some(read) = self.read_copy(id, ranges).await
        {
            return read.into_iter().map(Some).collect();
        }
        let keys: Vec<Option<u128>> = ranges
            .iter()
            .map(|range| {
                let key = key_of(object, range);
                let length = self.files.ranges.get(&key)?;
                (length.0 == range.end - range.start).then_some(key)
            })
            .collect();
        let may_read = self.page_cache.may_read(ranges);
        let mut found: Vec<Option<Bytes>> = keys
            .iter()
            .zip(ranges)
            .map(|(key, range)| {
                if let Some(queued) = self.queued.lock().get(&key_of(object, range)) {
                    return Some(queued.clone());
                }
                let file = file_of(&self.files.dir, key.filter(|_| may_read)?);
                let content = 0..range.end - range.start + CHECKSUM_BYTES;
                self.page_cache.read(&file, &content).and_then(verify_checksum)
            })
            .collect();
        let unread = (0..keys.len()).filter(|at| found[*at].is_none());
        let (positions, keys): (Vec<usize>, Vec<u128>) = unread.filter_map(|at| Some((at, keys[at]?))).unzip();
        if keys.is_empty() {
            return found;
        }
        let reading = self.blocking(move |files| {
            let read = keys.into_iter().map(|key| {
                let bytes = fs::read(file_of(&files.dir, key)).ok().and_then(verify_checksum);
                if bytes.is_none() {
                    files.evict(key);
                }
                bytes
            });
            read.collect::<Vec<_>>()
        });
        for (at, bytes) in positions.into_iter().zip(reading.await.unwrap_or_default()) {
            found[at] = bytes;
        }
        found
    }

    /// Writes the ranges worth caching in the background.
    fn keep(&self, object: &Arc<str>, ranges: &[Range<u64>], read: &[Bytes]) {
        let worth_caching = ranges
            .iter()
            .zip(read)
            .filter(|(_, bytes)| bytes.len() as u64 <= CACHED_RANGE_MAX);
        let writes: Vec<_> = worth_caching
            .filter_map(|(range, bytes)| {
                let place = Arc::clone(&self.queue)
                    .try_acquire_many_owned((bytes.len() as u64 + PAGE_BYTES) as u32)
                    .ok()?;
                let key = key_of(object, range);
                self.queued.lock().insert(key, bytes.clone());
                Some(QueuedWrite {
                    key,
                    ranges: Arc::clone(&self.queued),
                    _place: place,
                })
            })
            .collect();
        if writes.is_empty() {
            return;
        }
        let files = Arc::clone(&self.files);
        let write = move || {
            for queued in writes {
                let key = queued.key;
                let Some(content) = queued.ranges.lock().get(&key).cloned() else {
                    continue;
                };
                let length = content.len() as u64;
                let has_room = (files.free)().is_ok_and(|free| free >= FREE_MIN + length);
                if has_room && write_file(&files.dir, key, &content).is_ok() {
                    files.ranges.insert(key, Length(length));
                }
            }
        };
        let turn = Arc::clone(&self.writes).acquire_owned();
        // Not awaited: a lost write only costs a cache miss.
        drop(tokio::spawn(async move {
            let _turn = turn.await;
            tokio::task::spawn_blocking(write).await
        }));
    }

    fn remove(&self, object: &Arc<str>, range: &Range<u64>) {
        let key = key_of(object, range);
        self.queued.lock().remove(&key);
        self.files.evict(key);
        // The file may have been damaged before its sums were taken.
        if let Some(id) = Store::object_of_key(object) {
            self.files.copies.remove(id);
        }
    }

    fn open(&self, object: &str) -> Option<Arc<dyn LocalFile>> {
        let copy = self.files.copies.get(Store::object_of_key(object)?)?;
        copy.open(&self.page_cache)
    }
}

/// Verifies and strips a file's checksum.
fn verify_checksum(mut bytes: Vec<u8>) -> Option<Bytes> {
    let length = bytes.len().checked_sub(CHECKSUM_BYTES as usize)?;
    let stored = bytes.split_off(length);
    (stored == checksum(&bytes)).then(|| bytes.into())
}

/// Writes under a temporary name and renames, so that no partial file has a final name.
fn write_file(dir: &Path, key: u128, content: &[u8]) -> std::io::Result<()> {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let unfinished = dir.join(format!("{key:032x}.{number}"));
    let written = permissions::write(&unfinished, content).and_then(|mut file| {
        file.write_all(&checksum(content))?;
        crate::disk::writeback::start(&file);
        fs::rename(&unfinished, file_of(dir, key))
    });
    if written.is_err() {
        let _ = fs::remove_file(&unfinished);
    }
    written
}

#[cfg(test)]
mod tests;
