//! Whole copies of the objects that this node has written. A copy is a second name of the uploaded file, so it costs no write.
//!
//! ```text
//! <dir>/<object id>.copy   the object's bytes
//! <dir>/<object id>.sums   32 bits of the xxh3-64 of each page of them
//! ```
//! Invariants: no range is returned unless its pages match their sums, so neither file has to be synced. A reader of the open file
//! checks the block's own checksums instead, and asks for the range if they fail. A copy that fails once is deleted. The oldest
//! objects are evicted first.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use catalog::ObjectId;
use model::BlockId;
use parking_lot::Mutex;
use twox_hash::XxHash3_64;

use crate::disk::page_cache::PageCache;
use crate::disk::permissions;

/// A read takes whole pages, and each page has four bytes in memory.
const PAGE_BYTES: u64 = 16 << 10;
const COPY: &str = "copy";
const SUMS: &str = "sums";

#[derive(Debug)]
pub(super) struct Copies {
    dir: Arc<Path>,
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    /// Ids sort by time.
    by_id: BTreeMap<ObjectId, Arc<ObjectCopy>>,
    bytes: u64,
}

#[derive(Debug)]
pub(super) struct ObjectCopy {
    file: PathBuf,
    bytes: u64,
    sums: Box<[u32]>,
}

fn sum(page: &[u8]) -> u32 {
    XxHash3_64::oneshot(page) as u32
}

impl Copies {
    pub(super) fn new(dir: Arc<Path>) -> Self {
        Self {
            dir,
            kept: Mutex::default(),
        }
    }

    /// Takes up a file that an earlier process has left. Returns whether it is part of a complete copy.
    pub(super) fn load(&self, file: &Path) -> bool {
        let load = || {
            let id = ObjectId(BlockId(u128::from_str_radix(file.file_stem()?.to_str()?, 16).ok()?));
            let (kind, file) = (file.extension()?, file.with_extension(COPY));
            let bytes = file.metadata().ok()?.len();
            if kind != COPY {
                return (kind == SUMS).then_some(());
            }
            let sums = fs::read(file.with_extension(SUMS)).ok()?;
            let sums: Box<[u32]> = sums.as_chunks().0.iter().map(|sum| u32::from_le_bytes(*sum)).collect();
            (sums.len() as u64 == bytes.div_ceil(PAGE_BYTES)).then(|| self.insert(id, ObjectCopy { file, bytes, sums }))
        };
        load().is_some()
    }

    /// Keeps `source`, which must not change any more, and lie on the same file system. Blocks.
    pub(super) fn adopt(&self, id: ObjectId, source: &Path) -> io::Result<()> {
        let file = self.dir.join(format!("{:032x}.{COPY}", id.0.0));
        let (mut reader, mut page, mut sums) = (File::open(source)?, Vec::new(), Vec::new());
        while (&mut reader).take(PAGE_BYTES).read_to_end(&mut page)? > 0 {
            sums.push(sum(&page));
            page.clear();
        }
        let copy = ObjectCopy {
            file,
            bytes: reader.metadata()?.len(),
            sums: sums.into(),
        };
        // An upload may be repeated.
        self.remove(id);
        let encoded = Vec::from_iter(copy.sums.iter().flat_map(|sum| sum.to_le_bytes()));
        let written = permissions::write(&copy.file.with_extension(SUMS), &encoded);
        if let Err(error) = written.and_then(|_| fs::hard_link(source, &copy.file)) {
            copy.delete();
            return Err(error);
        }
        crate::disk::writeback::start(&reader);
        self.insert(id, copy);
        Ok(())
    }

    fn insert(&self, id: ObjectId, copy: ObjectCopy) {
        let mut kept = self.kept.lock();
        kept.bytes += copy.bytes;
        let former = kept.by_id.insert(id, Arc::new(copy));
        kept.bytes -= former.map_or(0, |former| former.bytes);
    }

    pub(super) fn get(&self, id: ObjectId) -> Option<Arc<ObjectCopy>> {
        self.kept.lock().by_id.get(&id).cloned()
    }

    pub(super) fn ids(&self) -> Vec<ObjectId> {
        self.kept.lock().by_id.keys().copied().collect()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.kept.lock().bytes
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        const ENTRY_BYTES: u64 = 256;
        let kept = self.kept.lock();
        kept.bytes / PAGE_BYTES * size_of::<u32>() as u64 + kept.by_id.len() as u64 * ENTRY_BYTES
    }

    /// Deletes a copy. Blocks.
    pub(super) fn remove(&self, id: ObjectId) {
        let mut kept = self.kept.lock();
        let Some(copy) = kept.by_id.remove(&id) else { return };
        kept.bytes -= copy.bytes;
        drop(kept);
        copy.delete();
    }

    /// Deletes the oldest copies beyond `bytes_max`. Blocks.
    pub(super) fn trim(&self, bytes_max: u64) {
        let oldest_surplus = || {
            let kept = self.kept.lock();
            kept.by_id.keys().next().copied().filter(|_| kept.bytes > bytes_max)
        };
        while let Some(id) = oldest_surplus() {
            self.remove(id);
        }
    }
}

impl ObjectCopy {
    pub(super) fn open(&self, page_cache: &PageCache) -> Option<Arc<dyn block::LocalFile>> {
        page_cache.open(&self.file)
    }

    /// The ranges, if all their pages are in the kernel's cache and intact.
    pub(super) fn read_now(&self, page_cache: &PageCache, ranges: &[Range<u64>]) -> Option<Vec<Bytes>> {
        let read = |range| self.verified(range, |pages| page_cache.read(&self.file, pages));
        page_cache.may_read(ranges).then(|| ranges.iter().map(read).collect())?
    }

    /// The ranges; `None` if the copy is damaged. Blocks.
    pub(super) fn read(&self, ranges: &[Range<u64>]) -> Option<Vec<Bytes>> {
        let file = File::open(&self.file).ok()?;
        let read = |pages: &Range<u64>| {
            let mut bytes = vec![0; usize::try_from(pages.end - pages.start).ok()?];
            file.read_exact_at(&mut bytes, pages.start).ok().map(|()| bytes)
        };
        ranges.iter().map(|range| self.verified(range, read)).collect()
    }

    fn verified(&self, range: &Range<u64>, read: impl FnOnce(&Range<u64>) -> Option<Vec<u8>>) -> Option<Bytes> {
        if range.start > range.end || range.end > self.bytes {
            return None;
        }
        let first = range.start / PAGE_BYTES;
        let pages = first * PAGE_BYTES..range.end.next_multiple_of(PAGE_BYTES).min(self.bytes);
        let bytes = read(&pages)?;
        let mut sums = bytes.chunks(PAGE_BYTES as usize).zip(&self.sums[first as usize..]);
        if !sums.all(|(page, expected)| sum(page) == *expected) {
            return None;
        }
        let part = (range.start - pages.start) as usize..(range.end - pages.start) as usize;
        // The memory cache charges a range by its length, so a slice may hide only a small part of its buffer.
        Some(match part.len() >= bytes.len() - bytes.len() / 16 {
            true => Bytes::from(bytes).slice(part),
            false => Bytes::copy_from_slice(&bytes[part]),
        })
    }

    fn delete(&self) {
        for kind in [COPY, SUMS] {
            let _ = fs::remove_file(self.file.with_extension(kind));
        }
    }
}
