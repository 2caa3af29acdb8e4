//! The file that a cut, a merge or a new trace-id index is written to before it is uploaded. It is deleted on drop, or
//! at the next start after a crash.

use std::fs::{self, File};
use std::hash::Hasher as _;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use twox_hash::XxHash3_64;

use crate::disk::permissions;
use crate::error::{Error, Result};

/// The size of the write buffer.
const BUFFER_BYTES: usize = 1 << 20;
/// Writeback starts whenever this much was written. A smaller file is usually deleted before it reaches the disk.
const DIRTY_BYTES_MAX: usize = 4 << 20;

/// Writes to a scratch file, and hashes the bytes written.
pub(crate) struct Sink {
    inner: BufWriter<File>,
    hash: XxHash3_64,
    dirty_bytes: usize,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.hash.write(&bytes[..written]);
        self.dirty_bytes += written;
        if self.dirty_bytes >= DIRTY_BYTES_MAX {
            self.dirty_bytes = 0;
            crate::disk::writeback::start(self.inner.get_ref());
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// A scratch file for the partitions of a merge. It is written back early, so that it does not delay the log's syncs.
#[derive(Debug)]
pub(crate) struct SpillFile {
    file: File,
    dirty_bytes: usize,
    _removal: ScratchFile,
}

impl SpillFile {
    pub(crate) fn create(path: PathBuf) -> Result<Self> {
        let (removal, file) = ScratchFile::create_readable(path)?;
        Ok(Self {
            file,
            dirty_bytes: 0,
            _removal: removal,
        })
    }
}

impl Write for SpillFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.dirty_bytes += written;
        if self.dirty_bytes >= DIRTY_BYTES_MAX {
            self.dirty_bytes = 0;
            crate::disk::writeback::start(&self.file);
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Read for SpillFile {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.file.read(bytes)
    }
}

impl Seek for SpillFile {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}

#[derive(Debug)]
pub(crate) struct ScratchFile {
    path: PathBuf,
}

impl ScratchFile {
    /// Creates the file, and a writer for it.
    pub(crate) fn create(path: PathBuf) -> Result<(Self, Sink)> {
        let scratch = Self { path };
        let file = permissions::new_file(&scratch.path).map_err(|source| scratch.error(source))?;
        let sink = Sink {
            inner: BufWriter::with_capacity(BUFFER_BYTES, file),
            hash: XxHash3_64::new(),
            dirty_bytes: 0,
        };
        Ok((scratch, sink))
    }

    /// Creates a file that is read back instead of uploaded.
    pub(crate) fn create_readable(path: PathBuf) -> Result<(Self, File)> {
        let (scratch, _) = Self::create(path)?;
        let file = File::options().read(true).write(true).open(&scratch.path);
        let file = file.map_err(|source| scratch.error(source))?;
        Ok((scratch, file))
    }

    /// Flushes the buffer and returns the xxh3-64 of all bytes.
    pub(crate) fn finish(&self, mut sink: Sink) -> Result<u64> {
        sink.inner.flush().map_err(|source| self.error(source))?;
        Ok(sink.hash.finish())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn error(&self, source: io::Error) -> Error {
        Error::Spool {
            path: self.path.clone(),
            source,
        }
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a scratch file; it is removed at the next start");
        }
    }
}
