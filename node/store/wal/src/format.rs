//! The log's on-disk format and checksums, version 1. Everything is little-endian.
//!
//! ```text
//! segment   [header block 4096][record][record]...                    file size = capacity, always
//! header    two copies, at 0 and 2048, so that one bad bit cannot lose a segment:
//!           0 magic 8 | 8 version u32 | 12 crc u32 | 16 incarnation u64 | 24 sequence u64 | 32 oldest u64
//!           40 previous_end u32 | 44 capacity u32 | zeros to 64          crc over the 64 bytes with crc = 0
//! record    [header 64][payload][zeros to a multiple of 8]
//! header    0 header_crc u32 | 4 payload_crc u32 | 8 segment u64 | 16 group u64 | 24 index u64 | 32 term u64
//!           40 mark.segment u64 | 48 mark.offset u32 | 52 len u32 | 56 group_seq u32 | 60 kind u8 | 61 flags u8 | 0 u16
//! ```
//!
//! - `header_crc` is CRC-32C over the incarnation followed by bytes 4..64, so a record copied from another node, or one
//!   forged inside a payload without knowledge of the incarnation, fails the check.
//! - `segment` invalidates the old records in a recycled segment.
//! - `mark` is the position below which everything was durable when the record was written.
//! - `group_seq` counts the records of one group, so that recovery can tell which groups lost records in a hole.
//! - `sequence` 0 in a segment header means a spare that was never used; `oldest` and `previous_end` describe the data
//!   that must precede this segment, see [`crate::recovery`].

use std::fmt;

/// Newest version this program reads and the one it writes.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// Bytes reserved for the segment header; the first record follows.
pub(crate) const SEGMENT_HEADER_BYTES: u32 = 4096;
/// Offsets of the two copies of the segment header.
pub(crate) const SEGMENT_HEADER_COPIES: [usize; 2] = [0, 2048];
const SEGMENT_HEADER_LEN: usize = 64;
const MAGIC: [u8; 8] = *b"VIVACEWL";
/// Size of a record header.
pub(crate) const RECORD_HEADER_BYTES: usize = 64;
/// Records start at multiples of this.
pub(crate) const RECORD_ALIGN: usize = 8;

/// A position in the log. Positions compare in log order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Position {
    pub(crate) segment: u64,
    pub(crate) offset: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.segment, self.offset)
    }
}

/// The record type. The numbers are part of the on-disk format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// One Raft entry.
    Entry = 1,
    /// The group's vote; the newest record wins.
    Vote = 2,
    /// The group's commit position; best effort.
    Committed = 3,
    /// Truncates the entries above `index`, or all of them with [`FLAG_ALL`].
    TruncateAfter = 4,
    /// Entries up to `index` are no longer needed.
    PurgeTo = 5,
    /// Deletes the group and all its earlier records.
    GroupDrop = 6,
    /// The group lost a durable record. Applies until the group is dropped.
    LostPromise = 7,
    /// An empty record whose mark covers the records before it.
    Mark = 8,
}

impl Kind {
    fn from_u8(value: u8) -> Option<Self> {
        Some(match value {
            1 => Self::Entry,
            2 => Self::Vote,
            3 => Self::Committed,
            4 => Self::TruncateAfter,
            5 => Self::PurgeTo,
            6 => Self::GroupDrop,
            7 => Self::LostPromise,
            8 => Self::Mark,
            _ => return None,
        })
    }

    /// Whether the newest record of this kind must be kept for as long as the group exists.
    pub(crate) fn is_state(self) -> bool {
        matches!(self, Self::Vote | Self::Committed | Self::PurgeTo | Self::LostPromise)
    }
}

/// The record was copied here from an older segment that is being freed; only its position changes.
pub(crate) const FLAG_MOVED: u8 = 1;
/// On [`Kind::TruncateAfter`]: truncates all entries.
pub(crate) const FLAG_ALL: u8 = 2;

/// The first 64 bytes of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    pub(crate) kind: Kind,
    pub(crate) flags: u8,
    pub(crate) segment: u64,
    pub(crate) group: u64,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) mark: Position,
    pub(crate) len: u32,
    pub(crate) group_seq: u32,
    pub(crate) payload_crc: u32,
}

impl RecordHeader {
    pub(crate) fn encode(&self, incarnation: u64) -> [u8; RECORD_HEADER_BYTES] {
        let mut bytes = [0; RECORD_HEADER_BYTES];
        bytes[4..8].copy_from_slice(&self.payload_crc.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.segment.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.group.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.index.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.term.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.mark.segment.to_le_bytes());
        bytes[48..52].copy_from_slice(&self.mark.offset.to_le_bytes());
        bytes[52..56].copy_from_slice(&self.len.to_le_bytes());
        bytes[56..60].copy_from_slice(&self.group_seq.to_le_bytes());
        bytes[60] = self.kind as u8;
        bytes[61] = self.flags;
        let crc = record_header_crc(&bytes, incarnation);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Returns the header if `bytes` starts with an intact one of this incarnation.
    pub(crate) fn decode(bytes: &[u8], incarnation: u64) -> Option<Self> {
        let bytes: &[u8; RECORD_HEADER_BYTES] = bytes.first_chunk()?;
        if record_header_crc(bytes, incarnation) != u32_at(bytes, 0) {
            return None;
        }
        Some(Self {
            kind: Kind::from_u8(bytes[60])?,
            flags: bytes[61],
            segment: u64_at(bytes, 8),
            group: u64_at(bytes, 16),
            index: u64_at(bytes, 24),
            term: u64_at(bytes, 32),
            mark: Position {
                segment: u64_at(bytes, 40),
                offset: u32_at(bytes, 48),
            },
            len: u32_at(bytes, 52),
            group_seq: u32_at(bytes, 56),
            payload_crc: u32_at(bytes, 4),
        })
    }

    /// Returns how many bytes the record takes in its segment.
    pub(crate) fn size(&self) -> u64 {
        record_size(self.len as usize)
    }
}

/// Returns how many bytes a record with a payload of `len` takes in its segment.
pub(crate) fn record_size(len: usize) -> u64 {
    ((RECORD_HEADER_BYTES + len).next_multiple_of(RECORD_ALIGN)) as u64
}

/// CRC-32C.
pub(crate) fn crc(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

fn record_header_crc(bytes: &[u8; RECORD_HEADER_BYTES], incarnation: u64) -> u32 {
    let mut covered = [0; 8 + RECORD_HEADER_BYTES - 4];
    covered[..8].copy_from_slice(&incarnation.to_le_bytes());
    covered[8..].copy_from_slice(&bytes[4..]);
    crc(&covered)
}

/// Describes a segment and the segments that precede it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) incarnation: u64,
    pub(crate) sequence: u64,
    pub(crate) oldest: u64,
    pub(crate) previous_end: u32,
    pub(crate) capacity: u32,
}

/// The result of parsing a file's first 4096 bytes, or one of the two copies of the header in them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeaderBlock {
    Ours(SegmentHeader),
    /// Intact, but written by a newer program.
    Newer(u32),
    /// No copy is intact, but part of the block looks like a header; or it is all zeros or short.
    Damaged,
    /// The file is not a segment.
    Foreign,
}

impl SegmentHeader {
    /// Returns the complete header block, with both copies.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut copy = [0; SEGMENT_HEADER_LEN];
        copy[..8].copy_from_slice(&MAGIC);
        copy[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
        copy[16..24].copy_from_slice(&self.incarnation.to_le_bytes());
        copy[24..32].copy_from_slice(&self.sequence.to_le_bytes());
        copy[32..40].copy_from_slice(&self.oldest.to_le_bytes());
        copy[40..44].copy_from_slice(&self.previous_end.to_le_bytes());
        copy[44..48].copy_from_slice(&self.capacity.to_le_bytes());
        let crc = crc(&copy);
        copy[12..16].copy_from_slice(&crc.to_le_bytes());
        let mut block = vec![0; SEGMENT_HEADER_BYTES as usize];
        for at in SEGMENT_HEADER_COPIES {
            block[at..at + SEGMENT_HEADER_LEN].copy_from_slice(&copy);
        }
        block
    }

    /// Reads a header block. If both copies are intact and differ (power failed while a spare was being reused), the
    /// newer one wins: the segment's old records are obsolete by then.
    pub(crate) fn decode(block: &[u8]) -> HeaderBlock {
        let mut best: Option<Self> = None;
        let mut resembles_header = block.len() < SEGMENT_HEADER_BYTES as usize || block.iter().all(|byte| *byte == 0);
        for at in SEGMENT_HEADER_COPIES {
            match Self::copy_at(block, at) {
                HeaderBlock::Ours(header) if best.is_none_or(|best| best.sequence < header.sequence) => {
                    best = Some(header)
                }
                HeaderBlock::Ours(_) => {}
                HeaderBlock::Newer(version) => return HeaderBlock::Newer(version),
                HeaderBlock::Damaged => resembles_header = true,
                HeaderBlock::Foreign => {}
            }
        }
        match best {
            Some(header) => HeaderBlock::Ours(header),
            None if resembles_header => HeaderBlock::Damaged,
            None => HeaderBlock::Foreign,
        }
    }

    /// Parses both copies; `None` for one that is not intact.
    pub(crate) fn copies(block: &[u8]) -> [Option<Self>; 2] {
        SEGMENT_HEADER_COPIES.map(|at| match Self::copy_at(block, at) {
            HeaderBlock::Ours(header) => Some(header),
            _ => None,
        })
    }

    fn copy_at(block: &[u8], at: usize) -> HeaderBlock {
        let copy = block
            .get(at..)
            .and_then(|rest| rest.first_chunk::<SEGMENT_HEADER_LEN>());
        let Some(copy) = copy.filter(|copy| copy[..8] == MAGIC) else {
            return HeaderBlock::Foreign;
        };
        let mut covered = *copy;
        covered[12..16].fill(0);
        if crc(&covered) != u32_at(copy, 12) {
            return HeaderBlock::Damaged;
        }
        let version = u32_at(copy, 8);
        if version > FORMAT_VERSION {
            return HeaderBlock::Newer(version);
        }
        HeaderBlock::Ours(Self {
            incarnation: u64_at(copy, 16),
            sequence: u64_at(copy, 24),
            oldest: u64_at(copy, 32),
            previous_end: u32_at(copy, 40),
            capacity: u32_at(copy, 44),
        })
    }
}

fn u32_at(bytes: &[u8; 64], at: usize) -> u32 {
    let mut value = [0; 4];
    value.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(value)
}

fn u64_at(bytes: &[u8; 64], at: usize) -> u64 {
    let mut value = [0; 8];
    value.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(value)
}
