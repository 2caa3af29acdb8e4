//! The encoding of spans between gateway and leader, and in the log: sub-batches and entries.
//!
//! ```text
//! sub-batch   'S' 1 header body                 spans of one tenant, one shard, one request
//! entry       'E' 1 count header… zstd(body…)   the payload of one log entry: several sub-batches
//!             'E' 2 …                           the same within a compressed stream of entries ([`EntryStream`])
//! header      tenant, batch hash, span count, min and max start, bytes of the body
//! body        resources, scopes, spans sorted by trace id as (resource, scope, raw OTLP span)
//! ```
//! Headers can be read without decompressing. Followers and a new leader's duplicate check need only the headers.
//!
//! Invariants: the byte after the tag is the format; every released format stays readable (`testdata/v1`). Decoding
//! borrows, never panics, and allocates a small multiple of its input; decompressing allocates the size that the
//! headers declare, at most [`ENTRY_BODY_BYTES_MAX`].

use bytes::Bytes;
use model::{ByteReader, TenantId};
use twox_hash::{XxHash3_64, XxHash3_128};

use crate::error::{Error, FrameReason};

mod body;
mod entry;
mod header;
mod stream;

pub use body::{Blob, Contents, FrameSpan, Spans};
pub(crate) use body::{BodyWriter, SharedTable};
pub use entry::{Entry, EntryBody, EntryBuilder};
pub use header::SubBatchHeader;
pub use stream::{EntryReader, EntryStream, STREAM_BYTES_MAX};

/// A single span, resource or scope is never larger than this, regardless of the tenant's limits, so that every part of
/// a request fits an entry: one window of [`PART_BYTES`], one span, one resource and one scope that overlap it.
pub const SPAN_BYTES_CEILING: usize = 4 << 20;

/// A request is split into parts at multiples of this offset in its body, so that a part fits into a log entry of 4 MiB even
/// if it is incompressible. The split depends on the body alone: a retry yields the same parts with the same hashes.
pub const PART_BYTES: usize = 2 << 20;

/// Decompressed bytes in one entry.
pub const ENTRY_BODY_BYTES_MAX: usize = 32 << 20;

// An invalid UTF-8 byte becomes U+FFFD, which takes three.
const _: () = assert!(3 * PART_BYTES + 3 * SPAN_BYTES_CEILING + (1 << 20) <= ENTRY_BODY_BYTES_MAX);

/// The deduplication key of a retried batch. Equal for equal (tenant, decompressed body, part).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BatchHash(pub u128);

impl BatchHash {
    /// The hash of a whole request: xxh3-128 of the decompressed body, seeded by the tenant.
    pub fn of_request(tenant: &TenantId, body: &[u8]) -> Self {
        let seed = XxHash3_64::oneshot(tenant.as_str().as_bytes());
        Self(XxHash3_128::oneshot_with_seed(seed, body))
    }

    /// The hash of the request without some of its spans; `rows` is a hash of the dropped ones. A retry may store spans that
    /// were dropped because of the store's state, so it must count as a different batch.
    pub(crate) fn without(self, rows: u64) -> Self {
        Self(XxHash3_128::oneshot_with_seed(rows, &self.0.to_le_bytes()))
    }

    /// The hash of one part of the request; part 0 has the request's own.
    pub fn of_part(self, part: u32) -> Self {
        if part == 0 {
            return self;
        }
        Self(XxHash3_128::oneshot_with_seed(u64::from(part), &self.0.to_le_bytes()))
    }
}

const SUB_BATCH_TAG: u8 = b'S';
const ENTRY_TAG: u8 = b'E';
const FORMAT: u8 = 1;

/// A sub-batch as it is sent to the leader. Only the header has been decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubBatch {
    header: SubBatchHeader,
    frame: Bytes,
    body_start: usize,
}

impl SubBatch {
    /// Reads the header of a frame and checks that the body has the declared length.
    pub fn decode(frame: Bytes) -> Result<Self, Error> {
        let mut reader = ByteReader::new(&frame);
        header::read_tag(&mut reader, SUB_BATCH_TAG)?;
        let header = SubBatchHeader::read(&mut reader)?;
        let body_start = frame.len() - reader.len();
        if reader.len() != header.body_bytes as usize {
            return Err(FrameReason::Count.into());
        }
        Ok(Self {
            header,
            frame,
            body_start,
        })
    }

    /// Frames a body that was written by [`BodyWriter`].
    pub(crate) fn from_body(header: SubBatchHeader, body: &[u8]) -> Self {
        let mut frame = Vec::with_capacity(header.encoded_len() + 2 + body.len());
        frame.extend_from_slice(&[SUB_BATCH_TAG, FORMAT]);
        header.write(&mut frame);
        let body_start = frame.len();
        frame.extend_from_slice(body);
        Self {
            header,
            frame: frame.into(),
            body_start,
        }
    }

    pub fn header(&self) -> &SubBatchHeader {
        &self.header
    }

    /// The whole frame, as it is sent.
    pub fn frame(&self) -> &Bytes {
        &self.frame
    }

    /// The body, not decoded.
    pub fn body(&self) -> &[u8] {
        &self.frame[self.body_start..]
    }

    /// Opens the body for reading.
    pub fn contents(&self) -> Result<Contents<'_>, Error> {
        Contents::open(self.body(), self.header.span_count)
    }
}

#[cfg(test)]
mod tests;
