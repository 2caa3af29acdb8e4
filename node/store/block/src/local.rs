//! Reads single pages from an object that lies on this machine.
//!
//! A request to a bucket is slow, so it fetches whole columns, which are then cached. A read from the kernel's page cache takes
//! microseconds. A decoder therefore reads only the pages that it needs, into one small buffer that stays in the processor's cache.
//!
//! Invariant: a local read is only an attempt. If it fails for any reason, the caller fetches the columns through its
//! [`RangeReader`](crate::RangeReader), which waits for the disk, retries, and reports damage.

use std::fmt::Debug;
use std::ops::Range;

/// Adjacent pages are read with one system call up to this many bytes, which fit into the processor's second-level cache.
pub(crate) const READ_AHEAD_BYTES: usize = 128 << 10;

/// An open file with the bytes of an object.
pub trait LocalFile: Debug + Send + Sync {
    /// Fills `bytes` from `offset` on. False if the file is shorter, or if the read would wait for a disk.
    fn read_now(&self, offset: u64, bytes: &mut [u8]) -> bool;
}

/// The stored bytes of a column chunk.
#[derive(Debug, Clone, Copy)]
pub enum ChunkBytes<'a> {
    Fetched(&'a [u8]),
    /// The chunk begins at this offset of the file.
    InFile(&'a dyn LocalFile, u64),
}

/// The part of a chunk that was last read from its file.
#[derive(Debug, Default)]
pub(crate) struct ReadBuffer {
    range: Range<usize>,
    /// May be longer than the range, so that it is zeroed only once.
    bytes: Vec<u8>,
}

impl ReadBuffer {
    pub(crate) fn has(&self, range: &Range<usize>) -> bool {
        self.range.start <= range.start && range.end <= self.range.end
    }
}

impl<'a> ChunkBytes<'a> {
    /// A range of the chunk. `buffer` must not have been used with another chunk.
    pub(crate) fn get<'b>(self, range: Range<usize>, buffer: &'b mut ReadBuffer) -> Option<&'b [u8]>
    where
        'a: 'b,
    {
        let (file, offset) = match self {
            Self::Fetched(bytes) => return bytes.get(range),
            Self::InFile(file, offset) => (file, offset),
        };
        if !buffer.has(&range) {
            if buffer.bytes.len() < range.len() {
                buffer.bytes = vec![0; range.len()];
            }
            let is_read = file.read_now(offset + range.start as u64, &mut buffer.bytes[..range.len()]);
            buffer.range = if is_read { range.clone() } else { 0..0 };
            is_read.then_some(())?;
        }
        Some(&buffer.bytes[range.start - buffer.range.start..][..range.len()])
    }
}
