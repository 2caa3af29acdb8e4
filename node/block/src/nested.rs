//! Keys of the attributes that events and links have, collected for a whole section.
//!
//! Events and links are kept as they arrived, so without this list every one of them would have to be read to say which
//! attributes there are. Bounded: a list that grows too long is left out, and a reader looks at the columns.

use model::proto::{Fields, Malformed, write_varint};
use model::{ByteReader, otlp};

use crate::attribute_stats::DistinctTexts;
use crate::format::{OTHER_KEYS_BYTES_MAX, OTHER_KEYS_MAX};
use crate::index::{put_list, read_list};
use crate::rows::SparseView;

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
    pub(crate) fn add(&mut self, nested: Nested, raw: SparseView<'_>) {
        let place = &mut self.0[nested as usize];
        if let Some(listed) = place
            && !matches!(add_all(listed, ATTRIBUTES_OF[nested as usize], raw), Ok(true))
        {
            *place = None;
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
fn add_all(listed: &mut DistinctTexts, number: u32, raw: SparseView<'_>) -> Result<bool, Malformed> {
    for row in 0..raw.rows.len() {
        let mut messages = Fields::new(raw.text.get(row));
        while let Some(message) = messages.next_field()? {
            for pair in otlp::attributes(message.bytes()?, number) {
                if !listed.add(std::iter::once(pair?.0), OTHER_KEYS_MAX, OTHER_KEYS_BYTES_MAX) {
                    return Ok(false);
                }
            }
        }
    }
    Ok(true)
}

/// Keys by [`Nested`], ascending; `None` where there were too many, or none were collected.
pub(crate) type Keys = [Option<Vec<Box<[u8]>>>; 2];

/// Reads the output of [`NestedKeys::encode`].
pub(crate) fn read(bytes: &[u8]) -> Option<Keys> {
    let mut c = ByteReader::new(bytes);
    let mut keys = Keys::default();
    for place in &mut keys {
        if c.varint()? != 0 {
            *place = Some(read_list(&mut c)?);
        }
    }
    Some(keys)
}
