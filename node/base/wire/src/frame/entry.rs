//! The payload of one log entry: the headers of several sub-batches, and their bodies compressed together.

use std::cell::RefCell;
use std::io::Read;

use bytes::Bytes;
use model::ByteReader;
use model::casts::to_u32;
use zstd::bulk::Compressor;

use super::header::read_tag;
use super::stream::{self, Links};
use super::{Contents, ENTRY_BODY_BYTES_MAX, ENTRY_TAG, FORMAT, SubBatch, SubBatchHeader};
use crate::error::{Error, FrameReason};
use crate::zstd_stream::LEVEL;

/// Shortest header: a tenant of one byte.
const HEADER_BYTES_MIN: usize = 1 + 1 + 16 + 4 + 8 + 8 + 4;

/// Collects sub-batches for one entry.
#[derive(Debug, Default)]
pub struct EntryBuilder {
    sub_batches: Vec<SubBatch>,
    body_bytes: usize,
}

impl EntryBuilder {
    /// Whether `sub_batch` still fits. An empty builder accepts any sub-batch that `ingest` produces.
    pub fn fits(&self, sub_batch: &SubBatch) -> bool {
        self.body_bytes + sub_batch.body().len() <= ENTRY_BODY_BYTES_MAX
    }

    /// Adds a sub-batch; returns it if it does not fit.
    pub fn push(&mut self, sub_batch: SubBatch) -> Result<(), SubBatch> {
        if !self.fits(&sub_batch) {
            return Err(sub_batch);
        }
        self.body_bytes += sub_batch.body().len();
        self.sub_batches.push(sub_batch);
        Ok(())
    }

    /// Uncompressed bytes so far.
    pub fn body_bytes(&self) -> usize {
        self.body_bytes
    }

    /// Sub-batches so far.
    pub fn len(&self) -> usize {
        self.sub_batches.len()
    }

    pub fn is_empty(&self) -> bool {
        self.sub_batches.is_empty()
    }

    /// Compresses and frames the collected sub-batches: about 1 ns per byte of CPU, so it belongs on the CPU pool.
    pub fn finish(&self) -> Bytes {
        let mut frame = self.head(None);
        compress(&self.sub_batches, &mut frame).expect("the buffer has the size of zstd's compress bound");
        frame.into()
    }

    /// The entry up to its compressed bodies.
    pub(super) fn head(&self, links: Option<Links>) -> Vec<u8> {
        let mut frame = Vec::with_capacity(self.body_bytes / 6 + 64 * self.len() + 64);
        match links {
            None => frame.extend_from_slice(&[ENTRY_TAG, FORMAT]),
            Some(Links { previous, link }) => {
                frame.extend_from_slice(&[ENTRY_TAG, stream::FORMAT]);
                frame.extend_from_slice(&previous.to_le_bytes());
                frame.extend_from_slice(&link.to_le_bytes());
            }
        }
        frame.extend_from_slice(&to_u32(self.sub_batches.len()).to_le_bytes());
        self.headers().for_each(|header| header.write(&mut frame));
        frame
    }

    pub(super) fn headers(&self) -> impl Iterator<Item = &SubBatchHeader> {
        self.sub_batches.iter().map(SubBatch::header)
    }

    pub(super) fn bodies(&self) -> Vec<u8> {
        self.sub_batches.iter().map(SubBatch::body).collect::<Vec<_>>().concat()
    }
}

/// Compression state and buffers, reused across entries: clearing half a megabyte of tables and asking the kernel for
/// fresh pages costs as much as compressing does.
struct Scratch {
    compressor: Compressor<'static>,
    bodies: Vec<u8>,
    payload: Vec<u8>,
}

/// Beyond this, a scratch buffer is freed after use.
const SCRATCH_BYTES_MAX: usize = 4 << 20;

thread_local! {
    static SCRATCH: RefCell<Option<Scratch>> = const { RefCell::new(None) };
}

impl Scratch {
    fn new() -> std::io::Result<Self> {
        let mut compressor = Compressor::new(LEVEL)?;
        compressor.include_contentsize(true)?;
        // The log has its own checksum; this one also covers corruption in memory and on the network.
        compressor.include_checksum(true)?;
        Ok(Self {
            compressor,
            bodies: Vec::new(),
            payload: Vec::new(),
        })
    }

    /// Appends the bodies to `frame`, compressed in one piece: zstd then finds its matches in place.
    fn compress(&mut self, sub_batches: &[SubBatch], frame: &mut Vec<u8>) -> std::io::Result<()> {
        let bodies = match sub_batches {
            [only] => only.body(),
            several => {
                self.bodies.clear();
                several
                    .iter()
                    .for_each(|part| self.bodies.extend_from_slice(part.body()));
                &self.bodies
            }
        };
        let bound = zstd::zstd_safe::compress_bound(bodies.len());
        if self.payload.len() < bound {
            self.payload.resize(bound, 0);
        }
        let written = self.compressor.compress_to_buffer(bodies, &mut self.payload[..])?;
        frame.extend_from_slice(self.payload.get(..written).unwrap_or_default());
        for buffer in [&mut self.bodies, &mut self.payload] {
            if buffer.capacity() > SCRATCH_BYTES_MAX {
                *buffer = Vec::new();
            }
        }
        Ok(())
    }
}

fn compress(sub_batches: &[SubBatch], frame: &mut Vec<u8>) -> std::io::Result<()> {
    SCRATCH.with_borrow_mut(|slot| {
        let scratch = match slot {
            Some(scratch) => scratch,
            None => slot.insert(Scratch::new()?),
        };
        scratch.compress(sub_batches, frame)
    })
}

/// An entry whose headers have been read and whose bodies are still compressed.
#[derive(Debug, Clone)]
pub struct Entry {
    headers: Vec<SubBatchHeader>,
    payload: Bytes,
    /// `None` for an entry that is compressed alone.
    links: Option<Links>,
}

impl Entry {
    /// Reads the headers. Nothing is decompressed.
    pub fn decode(frame: &Bytes) -> Result<Self, Error> {
        let mut reader = ByteReader::new(frame);
        let links = match read_tag(&mut reader, ENTRY_TAG) {
            Ok(()) => None,
            Err(FrameReason::Format(stream::FORMAT)) => {
                let (previous, link) = reader.u64().zip(reader.u64()).ok_or(FrameReason::Truncated)?;
                Some(Links { previous, link })
            }
            Err(reason) => return Err(reason.into()),
        };
        let count = reader.u32().ok_or(FrameReason::Truncated)? as usize;
        if count.saturating_mul(HEADER_BYTES_MIN) > reader.len() {
            return Err(FrameReason::Count.into());
        }
        let mut headers = Vec::with_capacity(count);
        let mut body_bytes = 0;
        for _ in 0..count {
            let header = SubBatchHeader::read(&mut reader)?;
            body_bytes += u64::from(header.body_bytes);
            headers.push(header);
        }
        if body_bytes > ENTRY_BODY_BYTES_MAX as u64 {
            return Err(FrameReason::Count.into());
        }
        Ok(Self {
            headers,
            payload: frame.slice(frame.len() - reader.len()..),
            links,
        })
    }

    /// The headers, in the order the sub-batches were added.
    pub fn headers(&self) -> &[SubBatchHeader] {
        &self.headers
    }

    /// Compressed bytes of the bodies.
    pub fn payload_bytes(&self) -> usize {
        self.payload.len()
    }

    /// Whether the entry can be read only after the entry before it.
    pub fn continues_stream(&self) -> bool {
        self.links.is_some_and(|links| !links.is_first())
    }

    pub(super) fn links(&self) -> Option<Links> {
        self.links
    }

    pub(super) fn payload(&self) -> &[u8] {
        &self.payload
    }

    pub(super) fn body_bytes(&self) -> usize {
        self.headers.iter().map(|header| header.body_bytes as usize).sum()
    }

    /// Decompresses the bodies of an entry that is compressed alone. [`super::EntryReader`] opens every kind.
    pub fn open(&self) -> Result<EntryBody<'_>, Error> {
        if self.links.is_some() {
            return Err(FrameReason::Format(stream::FORMAT).into());
        }
        let length = self.body_bytes();
        let mut bodies = Vec::with_capacity(length);
        let stream = zstd::stream::read::Decoder::with_buffer(&self.payload[..]);
        let mut stream = stream.map_err(|_| FrameReason::Payload)?;
        // Caps the window at the largest body, because a corrupt frame could otherwise request a huge allocation.
        stream
            .window_log_max(ENTRY_BODY_BYTES_MAX.ilog2())
            .map_err(|_| FrameReason::Payload)?;
        let mut bounded = stream.take(length as u64 + 1);
        bounded.read_to_end(&mut bodies).map_err(|_| FrameReason::Payload)?;
        if bodies.len() != length {
            return Err(FrameReason::Payload.into());
        }
        Ok(EntryBody::new(&self.headers, bodies))
    }
}

/// An entry's bodies, decompressed.
#[derive(Debug)]
pub struct EntryBody<'e> {
    headers: &'e [SubBatchHeader],
    bodies: Vec<u8>,
}

impl<'e> EntryBody<'e> {
    pub(super) fn new(headers: &'e [SubBatchHeader], bodies: Vec<u8>) -> Self {
        Self { headers, bodies }
    }

    /// Each sub-batch with its header, in the order they were added.
    pub fn sub_batches(&self) -> impl Iterator<Item = Result<(&SubBatchHeader, Contents<'_>), Error>> {
        let mut rest = &self.bodies[..];
        self.headers.iter().map(move |header| {
            let (body, after) = rest
                .split_at_checked(header.body_bytes as usize)
                .ok_or(FrameReason::Truncated)?;
            rest = after;
            Ok((header, Contents::open(body, header.span_count)?))
        })
    }
}
