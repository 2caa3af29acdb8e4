//! The header of a sub-batch, and the two bytes in front of every frame.

use model::{ByteReader, TenantId};

use super::{BatchHash, FORMAT};
use crate::error::FrameReason;

/// A sub-batch's metadata, readable without its body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubBatchHeader {
    pub tenant: TenantId,
    /// The key that deduplicates retries.
    pub hash: BatchHash,
    /// Spans in the body.
    pub span_count: u32,
    /// Earliest start as sent, which may be zero.
    pub start_min_unix_nanos: u64,
    /// Latest start as sent.
    pub start_max_unix_nanos: u64,
    /// Length of the body, uncompressed.
    pub body_bytes: u32,
}

impl SubBatchHeader {
    pub(super) fn encoded_len(&self) -> usize {
        1 + self.tenant.as_str().len() + 16 + 4 + 8 + 8 + 4
    }

    /// The uncompressed bytes of the header and its body.
    pub(super) fn entry_bytes(&self) -> usize {
        self.encoded_len() + self.body_bytes as usize
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let tenant = self.tenant.as_str().as_bytes();
        // A tenant name has at most 150 bytes: `TenantId` checked it.
        out.push(u8::try_from(tenant.len()).unwrap_or(u8::MAX));
        out.extend_from_slice(tenant);
        out.extend_from_slice(&self.hash.0.to_le_bytes());
        out.extend_from_slice(&self.span_count.to_le_bytes());
        out.extend_from_slice(&self.start_min_unix_nanos.to_le_bytes());
        out.extend_from_slice(&self.start_max_unix_nanos.to_le_bytes());
        out.extend_from_slice(&self.body_bytes.to_le_bytes());
    }

    pub(super) fn read(reader: &mut ByteReader<'_>) -> Result<Self, FrameReason> {
        let name = reader.u8().and_then(|length| reader.take(length.into()));
        let name = std::str::from_utf8(name.ok_or(FrameReason::Truncated)?).map_err(|_| FrameReason::Tenant)?;
        let tenant = TenantId::new(name).map_err(|_| FrameReason::Tenant)?;
        Self::read_numbers(tenant, reader).ok_or(FrameReason::Truncated)
    }

    fn read_numbers(tenant: TenantId, reader: &mut ByteReader<'_>) -> Option<Self> {
        Some(Self {
            tenant,
            hash: BatchHash(reader.u128()?),
            span_count: reader.u32()?,
            start_min_unix_nanos: reader.u64()?,
            start_max_unix_nanos: reader.u64()?,
            body_bytes: reader.u32()?,
        })
    }
}

/// Checks the tag and format bytes at the start of a frame.
pub(super) fn read_tag(reader: &mut ByteReader<'_>, tag: u8) -> Result<(), FrameReason> {
    let [found, format] = reader.array().ok_or(FrameReason::Truncated)?;
    if found != tag {
        return Err(FrameReason::Tag);
    }
    if format != FORMAT {
        return Err(FrameReason::Format(format));
    }
    Ok(())
}
