//! The pages of a word index: postings in Golomb-Rice codes.
//!
//! ```text
//! page ── words:LEB128  parameter:u8  then, lowest bit first, for each word:
//!         the gap to the last hash (Rice), its number of slots less one (unary), and its only slot (binary) or their gaps (Rice)
//! ```
//! A rare word takes about three bytes, and a word that most row groups have takes two or three bits for each.

use model::ByteReader;
use model::proto::write_varint;

use super::{HASH_BITS, Posting, SLOT_BITS, SLOTS_MAX};

struct BitWriter<'a> {
    out: &'a mut Vec<u8>,
    pending: u128,
    count: u32,
}

impl BitWriter<'_> {
    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "the low bits are wanted")]
    fn binary(&mut self, value: u64, bits: u32) {
        self.pending |= u128::from(value) << self.count;
        self.count += bits;
        if self.count >= 64 {
            self.out.extend_from_slice(&(self.pending as u64).to_le_bytes());
            (self.pending, self.count) = (self.pending >> 64, self.count - 64);
        }
    }

    #[inline]
    fn rice(&mut self, value: u64, bits: u32) {
        let zeros = value >> bits;
        (0..zeros / 64).for_each(|_| self.binary(0, 64));
        self.binary(1 << (zeros % 64), (zeros % 64) as u32 + 1);
        self.binary(value & ((1 << bits) - 1), bits);
    }
}

struct BitReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl BitReader<'_> {
    /// At least the next 56 bits. The writer's padding keeps this within a page.
    #[inline]
    fn peek(&self) -> Option<u64> {
        Some(u64::from_le_bytes(*self.bytes.get(self.at / 8..)?.first_chunk()?) >> (self.at % 8))
    }

    #[inline]
    fn binary(&mut self, bits: u32) -> Option<u64> {
        let value = self.peek()? & ((1 << bits) - 1);
        self.at += bits as usize;
        Some(value)
    }

    #[inline]
    fn rice(&mut self, bits: u32) -> Option<u64> {
        let start = self.at;
        while self.peek()? == 0 {
            self.at += 56;
        }
        self.at += self.peek()?.trailing_zeros() as usize + 1;
        Some(((self.at - start - 1) as u64).checked_mul(1 << bits)? | self.binary(bits)?)
    }
}

/// The Rice parameter for `count` gaps that add up to `sum`.
fn parameter(sum: u64, count: u64) -> u32 {
    (sum / count).max(1).ilog2()
}

/// Appends a page of distinct, ascending postings; there must be one.
pub fn encode(postings: &[Posting], slots: u64, out: &mut Vec<u8>) {
    let words = || postings.chunk_by(|one, next| one >> SLOT_BITS == next >> SLOT_BITS);
    let (count, mut hash) = (words().count() as u64, postings[0] >> SLOT_BITS);
    let hash_bits = parameter((postings[postings.len() - 1] >> SLOT_BITS) - hash, count);
    write_varint(out, count);
    out.push(u8::try_from(hash_bits).unwrap_or(u8::MAX));
    let mut writer = BitWriter {
        out,
        pending: 0,
        count: 0,
    };
    for word in words() {
        writer.rice((word[0] >> SLOT_BITS) - hash, hash_bits);
        hash = word[0] >> SLOT_BITS;
        writer.rice(word.len() as u64 - 1, 0);
        if let [only] = word {
            writer.binary(only % SLOTS_MAX, slots.next_power_of_two().ilog2());
            continue;
        }
        let (bits, mut next) = (parameter(slots, word.len() as u64), 0);
        for slot in word.iter().map(|posting| posting % SLOTS_MAX) {
            writer.rice(slot - next, bits);
            next = slot + 1;
        }
    }
    writer.out.extend_from_slice(&writer.pending.to_le_bytes());
}

/// Appends the postings of a page whose first hash is `hash`; `None` if it is malformed. All their slots are below `slots`.
pub fn decode(page: &[u8], mut hash: u64, slots: u64, out: &mut Vec<Posting>) -> Option<()> {
    let mut c = ByteReader::new(page);
    let (words, hash_bits) = (c.varint()?, Some(u32::from(c.u8()?)).filter(|bits| *bits <= HASH_BITS)?);
    let mut reader = BitReader {
        bytes: c.take(c.len())?,
        at: 0,
    };
    for _ in 0..words {
        hash = hash
            .checked_add(reader.rice(hash_bits)?)
            .filter(|hash| hash >> HASH_BITS == 0)?;
        let mut push = |slot| (slot < slots).then(|| out.push(hash << SLOT_BITS | slot));
        let count = reader.rice(0)? + 1;
        if count == 1 {
            push(reader.binary(slots.next_power_of_two().ilog2())?)?;
            continue;
        }
        let (bits, mut next) = (parameter(slots, count), 0);
        for _ in 0..count {
            next += reader.rice(bits)? + 1;
            push(next - 1)?;
        }
    }
    Some(())
}
