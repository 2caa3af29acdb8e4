//! Entry streams: small log entries that are compressed with the history of the entries before them.
//!
//! ```text
//! 'E' 2 previous:u64 link:u64 count header… zstd chunk of the bodies
//! ```
//! `link` is the xxh3 of the bodies, seeded with `previous`, which is the link of the preceding entry. The first entry
//! of a stream has its top bit of `previous` set and a salt in the others; links never have that bit.
//!
//! Invariants:
//! - whether an entry continues a stream is decided from the headers alone, so every replica decides alike;
//! - a stream holds at most [`STREAM_BYTES_MAX`], which bounds the work and memory of opening any of its entries;
//! - an entry of format 1 ends the stream.

use bytes::Bytes;
use twox_hash::XxHash3_64;

use super::entry::{Entry, EntryBody, EntryBuilder};
use crate::error::{Error, FrameReason};
use crate::zstd_stream::{StreamCompressor, StreamDecompressor};

/// Uncompressed bytes of one stream, headers included: some 2,000 spans.
pub const STREAM_BYTES_MAX: usize = 1 << 20;
pub(super) const FORMAT: u8 = 2;
const FIRST: u64 = 1 << 63;

/// An entry's place in its stream.
#[derive(Debug, Clone, Copy)]
pub(super) struct Links {
    pub(super) previous: u64,
    pub(super) link: u64,
}

impl Links {
    pub(super) fn is_first(self) -> bool {
        self.previous & FIRST != 0
    }
}

fn link(previous: u64, bodies: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(previous, bodies) & !FIRST
}

/// Writes one stream. Its entries must enter the log in the order in which they were written.
#[derive(Debug)]
pub struct EntryStream {
    compressor: StreamCompressor,
    link: u64,
    bytes: usize,
}

impl EntryStream {
    /// `salt` distinguishes this stream from others that begin with the same spans.
    pub fn new(salt: u64) -> Self {
        Self {
            compressor: StreamCompressor::default(),
            link: salt | FIRST,
            bytes: 0,
        }
    }

    /// Ends this stream and begins another in its memory.
    pub fn restart(&mut self, salt: u64) {
        self.compressor.restart();
        (self.link, self.bytes) = (salt | FIRST, 0);
    }

    /// The stream's next entry; `None` if it does not fit.
    pub fn push(&mut self, builder: &EntryBuilder) -> Option<Bytes> {
        let bytes = self.bytes + builder.headers().map(super::SubBatchHeader::entry_bytes).sum::<usize>();
        if bytes > STREAM_BYTES_MAX {
            return None;
        }
        let bodies = builder.bodies();
        let links = Links {
            previous: self.link,
            link: link(self.link, &bodies),
        };
        let mut frame = builder.head(Some(links));
        self.compressor.compress(&bodies, &mut frame);
        (self.link, self.bytes) = (links.link, bytes);
        Some(frame.into())
    }
}

/// Follows the entries of a log, in order, and decompresses only those that are asked for and their predecessors.
#[derive(Debug, Default)]
pub struct EntryReader {
    /// The link of the last entry and the bytes so far; `None` outside a stream.
    end: Option<(u64, usize)>,
    /// Entries of the stream that the decompressor has not seen.
    skipped: Vec<Entry>,
    decompressor: Option<StreamDecompressor>,
}

impl EntryReader {
    /// Moves to the next entry. Returns false, and changes nothing, if the entry continues another stream than the
    /// current one: its bodies cannot be read.
    pub fn advance(&mut self, entry: &Entry) -> bool {
        let Some(links) = entry.links() else {
            *self = Self::default();
            return true;
        };
        let before = match self.end {
            _ if links.is_first() => 0,
            Some((link, bytes)) if link == links.previous => bytes,
            _ => return false,
        };
        let own: usize = entry.headers().iter().map(super::SubBatchHeader::entry_bytes).sum();
        if own == 0 || before + own > STREAM_BYTES_MAX {
            return false;
        }
        if links.is_first() {
            *self = Self::default();
        }
        self.end = Some((links.link, before + own));
        self.skipped.push(entry.clone());
        true
    }

    /// Decompresses `entry`, which must be the one that the reader has just advanced to; at most once.
    pub fn open<'e>(&mut self, entry: &'e Entry) -> Result<EntryBody<'e>, Error> {
        let Some(links) = entry.links() else {
            return entry.open();
        };
        if self.skipped.is_empty() || self.end.is_none_or(|(link, _)| link != links.link) {
            return Err(FrameReason::Payload.into());
        }
        let decompressor = self.decompressor.get_or_insert_default();
        let mut bodies = Vec::new();
        for skipped in self.skipped.drain(..) {
            bodies = decompressor.decompress(skipped.payload(), skipped.body_bytes())?;
        }
        if link(links.previous, &bodies) != links.link {
            return Err(FrameReason::Payload.into());
        }
        Ok(EntryBody::new(entry.headers(), bodies))
    }
}
