//! A sparse column of byte strings that holds repeated text once, for the histories that an agent sends with every call.
//!
//! A value is split by content-defined chunking (FastCDC), so equal text gives equal chunks at any offset. The chunks are
//! interned, and the value is a list of ranges of their bytes. A range never changes, so snapshots need only a row count.
//!
//! A column may be a thousand times smaller than its values. Readers therefore expand one row at a time.

use std::ops::Range;

use fastcdc::v2020::{AVERAGE_MIN, FastCDC, MAXIMUM_MIN, MINIMUM_MIN};

use super::Interner;
use crate::proto::Fields;

/// The tag, length and time with which a raw event begins, at most.
const EVENT_HEAD_BYTES: usize = 14;

/// A row appears once; rows ascend.
#[derive(Debug, Clone, Default)]
pub struct DeduplicatedBytes {
    rows: Vec<u32>,
    /// Parallel to `rows`: the index of the value's first range.
    starts: Vec<usize>,
    ranges: Vec<Range<u32>>,
    chunks: Interner,
    expanded_bytes: u64,
}

impl DeduplicatedBytes {
    /// Sets the value of `row`, which must be above the last row that has one. Returns the bytes that deduplication saved.
    pub fn push(&mut self, row: u32, value: &[u8]) -> usize {
        self.push_pieces(row, [value])
    }

    /// [`DeduplicatedBytes::push`] for raw events. A repeated event has another time, which gets a chunk of its own.
    pub fn push_events(&mut self, row: u32, events: &[u8]) -> usize {
        let mut rest = events;
        let pieces = std::iter::from_fn(|| {
            let first = Fields::new(rest).next_field().ok().flatten();
            let event = rest.split_off(..first.map_or(rest.len(), |entry| entry.raw.len()))?;
            (!event.is_empty()).then(|| <[_; 2]>::from(event.split_at(event.len().min(EVENT_HEAD_BYTES))))
        });
        self.push_pieces(row, pieces.flatten())
    }

    fn push_pieces<'a>(&mut self, row: u32, pieces: impl IntoIterator<Item = &'a [u8]>) -> usize {
        debug_assert!(self.rows.last().is_none_or(|last| *last < row));
        let (start, bytes_before) = (self.ranges.len(), self.chunks.bytes().len());
        for chunk in pieces.into_iter().flat_map(chunks_of) {
            let id = self.chunks.intern(chunk) as usize;
            let range = self.chunks.offsets()[id]..self.chunks.offsets()[id + 1];
            match self.ranges[start..].last_mut() {
                Some(last) if last.end == range.start => last.end = range.end,
                _ => self.ranges.push(range),
            }
        }
        self.rows.push(row);
        self.starts.push(start);
        let bytes = self.len_of(row);
        self.expanded_bytes += bytes as u64;
        let added = self.chunks.bytes().len() - bytes_before + size_of_val(&self.ranges[start..]);
        bytes.saturating_sub(added)
    }

    /// Rows that have a value, ascending.
    pub fn rows(&self) -> &[u32] {
        &self.rows
    }

    /// Appends the value of `row`, if it has one.
    #[inline]
    pub fn write(&self, row: u32, out: &mut Vec<u8>) {
        for range in self.ranges_of(row) {
            out.extend_from_slice(&self.chunks.bytes()[range.start as usize..range.end as usize]);
        }
    }

    /// The length of the value of `row`.
    pub fn len_of(&self, row: u32) -> usize {
        self.ranges_of(row).iter().map(Range::len).sum()
    }

    /// The length of all values.
    pub fn expanded_bytes(&self) -> u64 {
        self.expanded_bytes
    }

    pub fn heap_bytes(&self) -> usize {
        4 * self.rows.capacity() + 8 * (self.starts.capacity() + self.ranges.capacity()) + self.chunks.heap_bytes()
    }

    #[inline]
    fn ranges_of(&self, row: u32) -> &[Range<u32>] {
        let Ok(at) = self.rows.binary_search(&row) else {
            return &[];
        };
        &self.ranges[self.starts[at]..self.starts.get(at + 1).copied().unwrap_or(self.ranges.len())]
    }

    /// Removes the value of `row` if it is the last one.
    pub(super) fn roll_back(&mut self, row: u32) {
        if self.rows.last() == Some(&row) {
            self.expanded_bytes -= self.len_of(row) as u64;
            self.rows.pop();
            self.ranges.truncate(self.starts.pop().unwrap_or_default());
        }
    }
}

/// Chunks of the smallest size, 256 bytes on average: every new message also makes the chunks at its edges new.
fn chunks_of(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    FastCDC::new(text, MINIMUM_MIN, AVERAGE_MIN, MAXIMUM_MIN).map(|chunk| &text[chunk.offset..][..chunk.length])
}

/// The raw fields, tags included, that have the messages of LLM applications ([`crate::llm_messages`]).
#[derive(Debug, Clone, Default)]
pub struct LlmMessages {
    pub attributes: DeduplicatedBytes,
    /// All events of each row that has an event with messages, so that they keep their order.
    pub events: DeduplicatedBytes,
}

impl LlmMessages {
    /// Appends the fields of `row`.
    pub fn write(&self, row: u32, out: &mut Vec<u8>) {
        self.attributes.write(row, out);
        self.events.write(row, out);
    }

    pub fn expanded_bytes(&self) -> u64 {
        self.attributes.expanded_bytes() + self.events.expanded_bytes()
    }

    pub fn heap_bytes(&self) -> usize {
        self.attributes.heap_bytes() + self.events.heap_bytes()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn values_come_back_whatever_they_share(
            text in prop::collection::vec(any::<u8>(), 8_000),
            values in prop::collection::vec((0..4_000_usize, 0..4_000_usize, any::<[bool; 2]>()), 0..12),
        ) {
            let (mut column, mut expected) = (DeduplicatedBytes::default(), Vec::new());
            for (row, (from, length, [is_events, is_kept])) in (0..).zip(values) {
                let value = text[from..from + length].repeat(2);
                match is_events {
                    true => column.push_events(row, &value),
                    false => column.push(row, &value),
                };
                if !is_kept {
                    column.roll_back(row);
                }
                expected.push(if is_kept { value } else { Vec::new() });
            }
            prop_assert_eq!(column.expanded_bytes(), expected.concat().len() as u64);
            for (row, value) in (0..).zip(expected) {
                let mut read = Vec::new();
                column.write(row, &mut read);
                prop_assert_eq!(read, value);
            }
        }
    }
}
