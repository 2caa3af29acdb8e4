//! The encoding of peer messages inside gRPC messages.
//!
//! ```text
//! format:u8 group: kind u8, shard u32, generation u64   head: length u32   parts: count u32, lengths u32…
//! bytes of the head, bytes of the parts   crc32c:u32 of everything before
//! ```
//! Invariants: lengths are checked against the received bytes before anything is allocated; entries above
//! [`ENTRY_BYTES_MAX`] are rejected; a message that is inconsistent or has a wrong checksum ends the call and is never
//! delivered. Decoding does not copy: head and parts are slices of one buffer.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use consensus::{ENTRY_BYTES_MAX, GroupId, PeerMessage};
use crc_fast::{CrcAlgorithm, checksum};
use model::casts::to_u32;
use model::{Generation, ShardId};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Status};

const FORMAT: u8 = 1;
const FIXED_BYTES: usize = 1 + 1 + 4 + 8 + 4 + 4;
const CRC_BYTES: usize = 4;
/// openraft sends at most 300 entries at once.
const PARTS_MAX: usize = 4_096;

/// A Raft message and its destination group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Envelope {
    pub(super) group: GroupId,
    pub(super) message: PeerMessage,
}

/// Why an envelope cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum EnvelopeError {
    #[error("message has format {0}, this program reads {FORMAT}")]
    Format(u8),
    #[error("message is malformed")]
    Malformed,
    #[error("message has a wrong checksum")]
    Checksum,
    #[error("entry of {bytes} bytes exceeds the maximum of {ENTRY_BYTES_MAX}")]
    EntryTooLarge { bytes: usize },
}

/// The size limit for each part of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PartLimit {
    /// Parts are log entries, limited to [`ENTRY_BYTES_MAX`].
    Entries,
    /// A part may be a snapshot; only the whole message is limited.
    Whole,
}

impl Envelope {
    fn encoded_len(&self) -> usize {
        FIXED_BYTES + 4 * self.message.parts.len() + self.message.bytes() + CRC_BYTES
    }

    #[expect(clippy::cast_possible_truncation, reason = "the checksum has 32 bits")]
    fn encode(&self, out: &mut BytesMut) {
        let begin = out.len();
        out.reserve(self.encoded_len());
        out.put_u8(FORMAT);
        match self.group {
            GroupId::Ring => {
                out.put_u8(0);
                out.put_bytes(0, 12);
            }
            GroupId::Shard(shard, generation) => {
                out.put_u8(1);
                out.put_u32_le(shard.0);
                out.put_u64_le(generation.0);
            }
        }
        let PeerMessage { head, parts } = &self.message;
        // Messages are far below 4 GiB: the transport bounds them.
        out.put_u32_le(to_u32(head.len()));
        out.put_u32_le(to_u32(parts.len()));
        for part in parts {
            out.put_u32_le(to_u32(part.len()));
        }
        out.put_slice(head);
        for part in parts {
            out.put_slice(part);
        }
        let crc = checksum(CrcAlgorithm::Crc32Iscsi, &out[begin..]);
        out.put_u32_le(crc as u32);
    }

    pub(super) fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        self.encode(&mut bytes);
        bytes.freeze()
    }

    pub(super) fn decode(mut bytes: Bytes, limit: PartLimit) -> Result<Self, EnvelopeError> {
        let length = bytes.len().checked_sub(CRC_BYTES).ok_or(EnvelopeError::Malformed)?;
        if length < FIXED_BYTES {
            return Err(EnvelopeError::Malformed);
        }
        if bytes[0] != FORMAT {
            return Err(EnvelopeError::Format(bytes[0]));
        }
        let mut crc = bytes.split_off(length);
        if checksum(CrcAlgorithm::Crc32Iscsi, &bytes) != u64::from(crc.get_u32_le()) {
            return Err(EnvelopeError::Checksum);
        }
        bytes.advance(1);
        let (kind, shard, generation) = (bytes.get_u8(), bytes.get_u32_le(), bytes.get_u64_le());
        let group = match (kind, shard, generation) {
            (0, 0, 0) => GroupId::Ring,
            (1, shard, generation) => GroupId::Shard(ShardId(shard), Generation(generation)),
            _ => return Err(EnvelopeError::Malformed),
        };
        let (head, parts) = (bytes.get_u32_le() as usize, bytes.get_u32_le() as usize);
        if parts > PARTS_MAX || bytes.len() < parts * 4 {
            return Err(EnvelopeError::Malformed);
        }
        let lengths: Vec<usize> = (0..parts).map(|_| bytes.get_u32_le() as usize).collect();
        let total = lengths.iter().try_fold(head, |sum, length| sum.checked_add(*length));
        if total != Some(bytes.len()) {
            return Err(EnvelopeError::Malformed);
        }
        if limit == PartLimit::Entries
            && let Some(bytes) = lengths.iter().copied().find(|length| *length > ENTRY_BYTES_MAX)
        {
            return Err(EnvelopeError::EntryTooLarge { bytes });
        }
        let head = bytes.split_to(head);
        let parts = lengths.into_iter().map(|length| bytes.split_to(length)).collect();
        Ok(Self {
            group,
            message: PeerMessage { head, parts },
        })
    }
}

impl From<EnvelopeError> for Status {
    fn from(error: EnvelopeError) -> Self {
        let code = match error {
            EnvelopeError::Checksum => Code::DataLoss,
            EnvelopeError::Format(_) | EnvelopeError::Malformed => Code::InvalidArgument,
            EnvelopeError::EntryTooLarge { .. } => Code::OutOfRange,
        };
        Self::new(code, error.to_string())
    }
}

/// The gRPC codec of Raft messages.
#[derive(Debug, Clone, Copy)]
pub(super) struct EnvelopeCodec(pub(super) PartLimit);

impl Codec for EnvelopeCodec {
    type Encode = Envelope;
    type Decode = Envelope;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for EnvelopeCodec {
    type Item = Envelope;
    type Error = Status;

    fn encode(&mut self, envelope: Envelope, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(envelope.to_bytes());
        Ok(())
    }
}

impl Decoder for EnvelopeCodec {
    type Item = Envelope;
    type Error = Status;

    fn decode(&mut self, src: &mut DecodeBuf<'_>) -> Result<Option<Envelope>, Status> {
        let bytes = src.copy_to_bytes(src.remaining());
        Ok(Some(Envelope::decode(bytes, self.0)?))
    }
}

/// A gRPC codec that passes bytes through, for requests that the transport does not interpret.
#[derive(Debug, Clone, Copy)]
pub(super) struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, bytes: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(bytes);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, src: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(src.copy_to_bytes(src.remaining())))
    }
}

#[cfg(test)]
mod tests {
    //! Tests of envelope round trips and of malformed input.

    use super::*;

    fn envelope(parts: Vec<Bytes>) -> Envelope {
        Envelope {
            group: GroupId::Shard(ShardId(3), Generation(9)),
            message: PeerMessage {
                head: Bytes::from_static(b"head"),
                parts,
            },
        }
    }

    fn bytes_of(envelope: &Envelope) -> Bytes {
        let mut out = BytesMut::new();
        envelope.encode(&mut out);
        assert_eq!(out.len(), envelope.encoded_len());
        out.freeze()
    }

    #[test]
    fn envelopes_round_trip() {
        let ring = Envelope {
            group: GroupId::Ring,
            message: PeerMessage {
                head: Bytes::new(),
                parts: Vec::new(),
            },
        };
        for envelope in [ring, envelope(vec![Bytes::from_static(b"one"), Bytes::new()])] {
            assert_eq!(Envelope::decode(bytes_of(&envelope), PartLimit::Entries), Ok(envelope));
        }
    }

    #[test]
    fn entries_above_the_logs_size_limit_are_rejected() {
        let of = |bytes| bytes_of(&envelope(vec![Bytes::from(vec![7; bytes])]));
        for (bytes, is_accepted) in [
            (ENTRY_BYTES_MAX - 1, true),
            (ENTRY_BYTES_MAX, true),
            (ENTRY_BYTES_MAX + 1, false),
        ] {
            let decoded = Envelope::decode(of(bytes), PartLimit::Entries);
            assert_eq!(decoded.is_ok(), is_accepted, "{bytes}");
        }
        assert!(Envelope::decode(of(ENTRY_BYTES_MAX + 1), PartLimit::Whole).is_ok());
    }

    #[test]
    fn every_bit_flip_and_truncation_is_detected() {
        let intact = bytes_of(&envelope(vec![Bytes::from_static(b"entry")]));
        for bit in 0..intact.len() * 8 {
            let mut bad = intact.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(Envelope::decode(bad.into(), PartLimit::Entries).is_err(), "bit {bit}");
        }
        for length in 0..intact.len() {
            assert!(
                Envelope::decode(intact.slice(..length), PartLimit::Entries).is_err(),
                "{length}"
            );
        }
    }
}
