//! Keys that occur twice in a list of attributes. The SDKs of C++ and Rust append a value that is set again, and the last one
//! counts. Ingest drops the others, so that queries, summaries, metrics and exports all see one value.

use std::borrow::Cow;
use std::collections::HashMap;

use model::otlp::edit::{Edit, edit_fields};
use model::otlp::{self, read_key_value};
use model::proto::Malformed;

/// Counts the attributes of one message. A Bloom filter of their keys spares nearly all messages a second pass.
#[derive(Debug, Default)]
pub(super) struct KeyCount {
    pub(super) attributes: usize,
    filter: [u64; 16],
    may_repeat: bool,
}

impl KeyCount {
    #[inline]
    pub(super) fn add(&mut self, key: &[u8]) {
        let hash = fingerprint(key);
        let bits = 1 << (hash >> 54 & 63) | 1 << (hash >> 48 & 63) | 1 << (hash >> 42 & 63);
        let word = &mut self.filter[(hash >> 60) as usize];
        self.may_repeat |= *word & bits == bits;
        *word |= bits;
        self.attributes += 1;
    }

    /// The number of distinct keys, once all attributes in field `number` of `message` are added.
    #[inline]
    pub(super) fn distinct(&self, message: &[u8], number: u32) -> Result<usize, Malformed> {
        match self.may_repeat {
            true => Ok(last_positions(message, number)?.len()),
            false => Ok(self.attributes),
        }
    }
}

/// Hashes the start, the middle and the end of a key, which needs no loop.
#[inline]
fn fingerprint(key: &[u8]) -> u64 {
    let word = |at: usize| key[at..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    let mixed = match key.len().checked_sub(8) {
        Some(last) => word(0) ^ word(last / 2).rotate_left(21) ^ word(last).rotate_left(43),
        None => key.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    (mixed ^ mixed >> 32)
        .wrapping_add(key.len() as u64)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cold]
fn last_positions(message: &[u8], number: u32) -> Result<HashMap<&[u8], usize>, Malformed> {
    otlp::attributes(message, number)
        .zip(1..)
        .map(|(pair, position)| Ok((pair?.0, position)))
        .collect()
}

/// The message with only the last attribute of each key in field `number`.
pub(super) fn with_last_values(message: &[u8], number: u32) -> Result<Cow<'_, [u8]>, Malformed> {
    let (last, mut position) = (last_positions(message, number)?, 0);
    let edited = edit_fields(message, |entry| {
        position += usize::from(entry.number == number);
        match entry.number == number && last.get(read_key_value(entry.bytes()?)?.key) != Some(&position) {
            true => Ok(Edit::Remove),
            false => Ok(Edit::Keep),
        }
    })?;
    Ok(edited.map_or(message.into(), Cow::Owned))
}
