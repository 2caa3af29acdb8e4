//! Accessors for single fields of small protobuf messages. Each call scans the message, which is slower than one loop
//! over all fields but needs less code.

use model::proto::{Entry, Fields};

use crate::Result;

fn last(message: &[u8], number: u32) -> Result<Option<Entry<'_>>> {
    let (mut found, mut fields) = (None, Fields::new(message));
    while let Some(field) = fields.next_field()? {
        if field.number == number {
            found = Some(field);
        }
    }
    Ok(found)
}

/// A length-delimited field; empty when absent.
pub(crate) fn bytes(message: &[u8], number: u32) -> Result<&[u8]> {
    Ok(last(message, number)?.map_or(Ok(&[][..]), |field| field.bytes())?)
}

pub(crate) fn text(message: &[u8], number: u32) -> Result<String> {
    Ok(String::from_utf8_lossy(bytes(message, number)?).into_owned())
}

pub(crate) fn varint(message: &[u8], number: u32) -> Result<u64> {
    Ok(last(message, number)?.map_or(Ok(0), |field| field.varint())?)
}

pub(crate) fn fixed64(message: &[u8], number: u32) -> Result<u64> {
    Ok(last(message, number)?.map_or(Ok(0), |field| field.fixed64())?)
}

/// Visits the members of a repeated message field.
pub(crate) fn for_each<'a>(
    message: &'a [u8],
    number: u32,
    mut visit: impl FnMut(&'a [u8]) -> Result<()>,
) -> Result<()> {
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next_field()? {
        if field.number == number {
            visit(field.bytes()?)?;
        }
    }
    Ok(())
}

/// A `Timestamp` or `Duration`. A negative one, such as Go's zero time, is 0.
#[expect(
    clippy::cast_possible_truncation,
    reason = "protobuf takes the low bits of a varint for a 32-bit field"
)]
pub(crate) fn nanos(message: &[u8]) -> Result<u64> {
    let (seconds, nanos) = (varint(message, 1)?.cast_signed(), varint(message, 2)? as i32);
    let total = i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
    Ok(u64::try_from(total.max(0)).unwrap_or(u64::MAX))
}
