//! Versioned encoding of Vivace's stored and peer messages: a format byte, then protobuf fields without a schema file.
//!
//! Fields are only ever added, with new numbers, and a reader ignores unknown fields. Equal values have equal bytes as
//! long as the writer puts fields in order and sorts its maps.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::sync::Arc;

use crate::InvalidTenant;
use crate::proto::{Entry, Fields, Malformed, write_bytes};

/// Why a versioned message could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not valid protobuf.
    #[error("malformed")]
    Malformed(#[from] Malformed),
    /// Written by a newer program.
    #[error("format {found} is newer than {known}")]
    Format {
        /// The format byte.
        found: u8,
        /// The newest format that this program reads.
        known: u8,
    },
    /// No bytes at all.
    #[error("empty")]
    Empty,
    /// A required field is absent, or is of a kind that this version does not know.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A field holds a value that no version wrote.
    #[error("{0} is out of range")]
    OutOfRange(&'static str),
    /// A tenant name that ingest would have refused.
    #[error("bad tenant name")]
    Tenant(#[from] InvalidTenant),
    /// Parts that contradict each other.
    #[error("inconsistent: {0}")]
    Inconsistent(&'static str),
}

type Result<T> = std::result::Result<T, DecodeError>;

/// The fields of a message after its format byte, which must be `known`.
pub fn fields_of(known: u8, message: &[u8]) -> Result<&[u8]> {
    match message {
        [] => Err(DecodeError::Empty),
        [found, fields @ ..] if *found == known => Ok(fields),
        [found, ..] => Err(DecodeError::Format { found: *found, known }),
    }
}

/// Calls `take` for every field, in wire order.
pub fn each_field(fields: &[u8], mut take: impl FnMut(&Entry<'_>) -> Result<()>) -> Result<()> {
    let mut fields = Fields::new(fields);
    while let Some(entry) = fields.next_field()? {
        take(&entry)?;
    }
    Ok(())
}

/// The last field with this number. Each call scans the message, which is cheap if it is small.
pub fn find_field(fields: &[u8], number: u32) -> Result<Option<Entry<'_>>> {
    let mut fields = Fields::new(fields);
    let mut found = None;
    while let Some(entry) = fields.next_field()? {
        if entry.number == number {
            found = Some(entry);
        }
    }
    Ok(found)
}

/// A varint of at most 32 bits; `what` is named in the error.
pub fn get_u32(entry: &Entry<'_>, what: &'static str) -> Result<u32> {
    u32::try_from(entry.varint()?).map_err(|_| DecodeError::OutOfRange(what))
}

/// Sixteen bytes, big-endian.
pub fn get_u128(entry: &Entry<'_>, what: &'static str) -> Result<u128> {
    let bytes = entry.bytes()?.try_into().map_err(|_| DecodeError::OutOfRange(what))?;
    Ok(u128::from_be_bytes(bytes))
}

/// UTF-8 text.
pub fn get_text(entry: &Entry<'_>) -> Result<Arc<str>> {
    let text = std::str::from_utf8(entry.bytes()?).map_err(|_| Malformed::Utf8(entry.number))?;
    Ok(Arc::from(text))
}

/// Appends a nested message field.
pub fn write_message(out: &mut Vec<u8>, number: u32, write: impl FnOnce(&mut Vec<u8>)) {
    let mut inner = Vec::new();
    write(&mut inner);
    write_bytes(out, number, &inner);
}
