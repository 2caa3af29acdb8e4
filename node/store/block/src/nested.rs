//! Collects the attribute keys of a section's events and links.
//!
//! Events and links are stored as received, so listing their attribute keys would otherwise require reading all of
//! them. A list that grows too long is omitted, and readers then scan the columns.

use model::proto::{Fields, Malformed, write_varint};
use model::{ByteReader, otlp};

use crate::attribute_stats::DistinctTexts;
use crate::format::{OTHER_KEYS_BYTES_MAX, OTHER_KEYS_MAX};
use crate::index::{put_list, read_list};

/// Field numbers of `attributes` in the messages `Event` and `Link`.
const ATTRIBUTES_OF: [u32; 2] = [3, 4];

/// The parts of a span that have their own attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Nested {
    Events,
    Links,
}

/// The keys collected while a section is written.
#[derive(Debug)]
pub(crate) struct NestedKeys([Option<DistinctTexts>; 2]);

impl Default for NestedKeys {
    fn default() -> Self {
        Self([Some(DistinctTexts::default()), Some(DistinctTexts::default())])
    }
}

impl NestedKeys {
    /// Records the keys in raw events or links, tags included. Malformed input discards the list but does not fail the
    /// block.
    pub(crate) fn add(&mut self, nested: Nested, raw: &[u8]) {
        let list = &mut self.0[nested as usize];
        if let Some(listed) = list
            && !matches!(add_all(listed, ATTRIBUTES_OF[nested as usize], raw), Ok(true))
        {
            *list = None;
        }
    }

    /// Encodes the lists as a part of the index; a discarded list is only a flag.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for listed in &self.0 {
            write_varint(&mut out, u64::from(listed.is_some()));
            if let Some(listed) = listed {
                put_list(&mut out, &listed.iter().collect::<Vec<_>>());
            }
        }
        out
    }
}

/// Adds the attribute keys of raw events or links; false if the list became too long.
fn add_all(listed: &mut DistinctTexts, number: u32, raw: &[u8]) -> Result<bool, Malformed> {
    let mut messages = Fields::new(raw);
    while let Some(message) = messages.next_field()? {
        for pair in otlp::attributes(message.bytes()?, number) {
            if !listed.add(std::iter::once(pair?.0), OTHER_KEYS_MAX, OTHER_KEYS_BYTES_MAX) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Ascending keys, indexed by [`Nested`]; `None` if there were too many or the block has no list.
pub(crate) type Keys = [Option<Vec<Box<[u8]>>>; 2];

/// Reads the output of [`NestedKeys::encode`].
pub(crate) fn read(bytes: &[u8]) -> Option<Keys> {
    let mut c = ByteReader::new(bytes);
    let mut keys = Keys::default();
    for list in &mut keys {
        if c.varint()? != 0 {
            *list = Some(read_list(&mut c)?);
        }
    }
    Some(keys)
}
