//! Reads little-endian numbers, varints and length-prefixed bytes. The writing side is [`crate::proto::write_varint`] and
//! `to_le_bytes`.
//!
//! Every read is bounds-checked and returns `None` if the input is truncated or a number overflows, so a decoder is a
//! straight line of `?`. The caller maps `None` to its format's error.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use crate::proto::take_varint;

/// A cursor over untrusted bytes.
#[derive(Debug, Clone)]
pub struct ByteReader<'a> {
    rest: &'a [u8],
}

impl<'a> ByteReader<'a> {
    /// Starts at the first byte.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// The unread bytes.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// How many bytes have not been read yet.
    #[inline]
    pub fn len(&self) -> usize {
        self.rest.len()
    }

    /// Whether everything has been read.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next `length` bytes.
    #[inline]
    pub fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(head)
    }

    /// The next `N` bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*head)
    }

    #[inline]
    pub fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    #[inline]
    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    #[inline]
    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    #[inline]
    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    #[inline]
    pub fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }

    /// A varint of at most 64 bits.
    #[inline]
    pub fn varint(&mut self) -> Option<u64> {
        take_varint(&mut self.rest).ok()
    }

    /// A varint of at most 32 bits.
    #[inline]
    pub fn varint32(&mut self) -> Option<u32> {
        self.varint()?.try_into().ok()
    }

    /// A varint count of items of at least one byte each; `None` if it exceeds `limit` or the number of remaining
    /// bytes.
    #[inline]
    pub fn count(&mut self, limit: usize) -> Option<usize> {
        let count = usize::try_from(self.varint()?).ok()?;
        (count <= limit && count <= self.rest.len()).then_some(count)
    }

    /// Bytes with a varint length prefix.
    #[inline]
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.varint()?).ok()?;
        self.take(length)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::proto::write_varint;

    #[test]
    fn a_read_past_the_end_is_none_and_consumes_nothing() {
        let mut reader = ByteReader::new(&[1, 2, 3]);
        assert_eq!((reader.u32(), reader.take(4), reader.len()), (None, None, 3));
        assert_eq!((reader.u16(), reader.u8(), reader.u8()), (Some(0x0201), Some(3), None));
        // A length that goes beyond the end, a count that the rest cannot hold, and a number of more than 32 bits.
        assert_eq!(ByteReader::new(&[2, 0]).bytes(), None);
        assert_eq!(ByteReader::new(&[2, 0]).count(9), None);
        assert_eq!(ByteReader::new(&[2, 0, 0]).count(1), None);
        assert_eq!(ByteReader::new(&[0xff, 0xff, 0xff, 0xff, 0x1f]).varint32(), None);
    }

    proptest! {
        #[test]
        fn values_round_trip(number: u64, small: u32, wide: u128, text: Vec<u8>) {
            let mut out = Vec::new();
            write_varint(&mut out, number);
            write_varint(&mut out, small.into());
            write_varint(&mut out, text.len() as u64);
            out.extend_from_slice(&text);
            out.extend_from_slice(&number.to_le_bytes());
            out.extend_from_slice(&wide.to_le_bytes());
            let mut reader = ByteReader::new(&out);
            prop_assert_eq!(reader.varint(), Some(number));
            prop_assert_eq!(reader.varint32(), Some(small));
            prop_assert_eq!(reader.bytes(), Some(&text[..]));
            prop_assert_eq!(reader.u64(), Some(number));
            prop_assert_eq!(reader.u128(), Some(wide));
            prop_assert!(reader.is_empty());
        }
    }
}
