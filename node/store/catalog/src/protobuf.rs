//! Reads and writes prost messages as the records of a [`model::versioned`] message, for the catalog and the ring around it.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use model::proto::write_bytes;
use model::versioned::{DecodeError, each_field};
use prost::Message;

type Result<T> = std::result::Result<T, DecodeError>;

pub fn parse<M: Message + Default>(bytes: &[u8]) -> Result<M> {
    M::decode(bytes).map_err(|_| DecodeError::Inconsistent("a record does not match its schema"))
}

/// Appends a record as the field `number`.
pub fn put(out: &mut Vec<u8>, number: u32, record: &impl Message) {
    write_bytes(out, number, &record.encode_to_vec());
}

pub fn required<T>(value: Option<T>, field: &'static str) -> Result<T> {
    value.ok_or(DecodeError::Missing(field))
}

pub fn narrow<T: TryFrom<u64>>(value: u64, field: &'static str) -> Result<T> {
    T::try_from(value).map_err(|_| DecodeError::OutOfRange(field))
}

/// The records of the repeated field `number`. Each passes `check` before the next is read.
pub fn get_each<M: Message + Default, T>(bytes: &[u8], number: u32, check: fn(M) -> Result<T>) -> Result<Vec<T>> {
    let mut records = Vec::new();
    each_field(bytes, |entry| {
        if entry.number == number {
            records.push(check(parse(entry.bytes()?)?)?);
        }
        Ok(())
    })?;
    Ok(records)
}
