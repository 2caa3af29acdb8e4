//! Non-blocking reads from the kernel's page cache, on the calling thread.
//!
//! A miss is left to a thread that may block. Handing a read to another thread and waiting for it costs more than
//! copying a column out of memory, and on a busy node the kernel may take milliseconds to let both run.

use std::fs::File;
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use block::{Error, LocalFile, RangeReader};
use bytes::Bytes;
use futures::future::BoxFuture;

/// A larger read would block the thread for longer than a handover takes.
const BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct PageCache {
    /// Set once the file system has refused a non-blocking read, so that it is not tried again.
    is_refused: AtomicBool,
}

impl PageCache {
    /// Whether the ranges are small enough to be read on the calling thread.
    pub(crate) fn may_read(&self, ranges: &[Range<u64>]) -> bool {
        let bytes = ranges
            .iter()
            .map(|range| range.end.saturating_sub(range.start))
            .sum::<u64>();
        bytes <= BYTES_MAX && !self.is_refused.load(Ordering::Relaxed)
    }

    /// `None` if any part of the range is not in the page cache, or the file is missing.
    pub(crate) fn read(&self, file: &Path, range: &Range<u64>) -> Option<Vec<u8>> {
        let length = range.end.checked_sub(range.start)?;
        let mut bytes = vec![0; usize::try_from(length).ok()?];
        match File::open(file).and_then(|file| read_now(&file, range.start, &mut bytes)) {
            Ok(true) => Some(bytes),
            Ok(false) => None,
            Err(error) => {
                let is_refused = error.kind() == std::io::ErrorKind::Unsupported;
                self.is_refused.fetch_or(is_refused, Ordering::Relaxed);
                None
            }
        }
    }

    /// Opens a file for a reader of single pages. `None` if it is missing.
    pub(crate) fn open(&self, file: &Path) -> Option<Arc<dyn LocalFile>> {
        let file = self.may_read(&[]).then(|| File::open(file).ok())??;
        Some(Arc::new(OpenFile(file)))
    }
}

#[derive(Debug)]
struct OpenFile(File);

impl LocalFile for OpenFile {
    fn read_now(&self, offset: u64, bytes: &mut [u8]) -> bool {
        read_now(&self.0, offset, bytes).unwrap_or(false)
    }
}

/// Reads without blocking; returns whether all of `bytes` were filled.
#[cfg(target_os = "linux")]
fn read_now(file: &File, start: u64, bytes: &mut [u8]) -> std::io::Result<bool> {
    use std::io::IoSliceMut;

    use rustix::io::{ReadWriteFlags, preadv2};

    let mut done = 0;
    while done < bytes.len() {
        let rest = &mut [IoSliceMut::new(&mut bytes[done..])];
        match preadv2(file, rest, start + done as u64, ReadWriteFlags::NOWAIT)? {
            0 => return Ok(false),
            read => done += read,
        }
    }
    Ok(true)
}

#[cfg(not(target_os = "linux"))]
fn read_now(_: &File, _: u64, _: &mut [u8]) -> std::io::Result<bool> {
    Err(std::io::ErrorKind::Unsupported.into())
}

/// Reads objects that are files below a directory; `inner` reads ranges that miss the page cache.
#[derive(Debug)]
pub struct CachedFileReader {
    inner: Arc<dyn RangeReader>,
    folder: PathBuf,
    page_cache: PageCache,
}

impl CachedFileReader {
    /// Object names are paths relative to `folder`.
    pub fn new(inner: Arc<dyn RangeReader>, folder: PathBuf) -> CachedFileReader {
        CachedFileReader {
            inner,
            folder,
            page_cache: PageCache::default(),
        }
    }

    /// `None` for a name that escapes the directory. It is passed to the store, which refuses it.
    fn file_of(&self, object: &str) -> Option<PathBuf> {
        let is_inside = Path::new(object)
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
        is_inside.then(|| self.folder.join(object))
    }
}

impl RangeReader for CachedFileReader {
    fn read<'a>(&'a self, object: &'a Arc<str>, ranges: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        Box::pin(async move {
            let file = self.file_of(object).filter(|_| self.page_cache.may_read(ranges));
            let read = |range| self.page_cache.read(file.as_ref()?, range).map(Bytes::from);
            match ranges.iter().map(read).collect() {
                Some(read) => Ok(read),
                None => self.inner.read(object, ranges).await,
            }
        })
    }

    fn read_again<'a>(
        &'a self,
        object: &'a Arc<str>,
        ranges: &'a [Range<u64>],
    ) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
        self.inner.read_again(object, ranges)
    }

    fn damaged(&self, error: &Error) {
        self.inner.damaged(error);
    }

    fn open_local(&self, object: &str) -> Option<Arc<dyn LocalFile>> {
        self.page_cache.open(&self.file_of(object)?)
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// A fallback reader that records whether it was called.
    #[derive(Debug, Default)]
    struct FallbackReader(AtomicBool);

    impl RangeReader for FallbackReader {
        fn read<'a>(&'a self, _: &'a Arc<str>, _: &'a [Range<u64>]) -> BoxFuture<'a, Result<Vec<Bytes>, Error>> {
            self.0.store(true, Ordering::Relaxed);
            futures::future::ready(Ok(Vec::new())).boxed()
        }
    }

    #[test]
    fn a_fresh_file_is_read_from_the_page_cache() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(folder.path().join("inside/a")).unwrap();
        std::fs::write(folder.path().join("inside/a/b"), b"0123456789").unwrap();
        std::fs::write(folder.path().join("outside"), b"0").unwrap();
        std::fs::write(folder.path().join("inside/large"), vec![0; BYTES_MAX as usize]).unwrap();
        let bytes = |part: &&'static str| Bytes::from_static(part.as_bytes());
        let parts = |parts: &[&'static str]| Some(parts.iter().map(bytes).collect::<Vec<_>>());
        let cases = [
            ("a/b", vec![(2, 4), (0, 1), (3, 3)], parts(&["23", "0", ""])),
            ("a/b", vec![(0, 10)], parts(&["0123456789"])),
            ("a/b", vec![(0, 2), (8, 11)], None),
            ("large", vec![(0, 1), (0, BYTES_MAX)], None),
            ("a/c", vec![(0, 1)], None),
            ("../outside", vec![(0, 1)], None),
        ];
        for (object, ranges, expected) in cases {
            let fallback = Arc::<FallbackReader>::default();
            let reader = CachedFileReader::new(Arc::clone(&fallback) as _, folder.path().join("inside"));
            let ranges: Vec<Range<u64>> = ranges.into_iter().map(|(start, end)| start..end).collect();
            let read = reader.read(&object.into(), &ranges).now_or_never().unwrap().unwrap();
            assert_eq!(
                fallback.0.load(Ordering::Relaxed),
                expected.is_none(),
                "{object} {ranges:?}"
            );
            assert_eq!(read, expected.unwrap_or_default(), "{object} {ranges:?}");
        }
    }
}
