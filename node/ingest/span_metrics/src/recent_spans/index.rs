//! A hash index from trace id and span id to a position, with linear probing.
//!
//! The index is larger than the CPU's caches. Unlike a general hash table it takes one cache miss for a key, and the misses of a
//! batch of keys overlap ([`Index::prefetch`]).

use std::hash::BuildHasher as _;

use hashbrown::DefaultHashBuilder;
use model::TraceId;

/// Keys whose slots are loaded together.
pub(super) const BATCH: usize = 64;
const EMPTY: u32 = 0;

type Key = (TraceId, [u8; 8]);

pub(super) struct Index {
    /// A position plus one in the bits of `position_mask`, and bits of the hash in the others. At most half are in use.
    slots: Vec<u32>,
    position_mask: u32,
    hasher: DefaultHashBuilder,
}

impl Index {
    /// For positions below `count`.
    pub(super) fn with_capacity(count: usize) -> Self {
        let positions = (count + 1).next_power_of_two();
        Self {
            slots: vec![EMPTY; 2 * positions],
            position_mask: (positions - 1) as u32,
            hasher: DefaultHashBuilder::default(),
        }
    }

    /// Hashes the ids as numbers, because byte strings take longer.
    #[inline]
    pub(super) fn hash(&self, (trace, span): Key) -> u64 {
        let numbers = (u128::from_ne_bytes(trace.0), u64::from_ne_bytes(span));
        self.hasher.hash_one(numbers)
    }

    /// Hashes the first [`BATCH`] keys, and loads their slots into the CPU's cache.
    #[inline]
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = Key>) -> [u64; BATCH] {
        let mut hashes = [0; BATCH];
        for (hash, key) in hashes.iter_mut().zip(keys) {
            *hash = self.hash(key);
        }
        let slots = hashes
            .iter()
            .map(|hash| self.slots[*hash as usize & (self.slots.len() - 1)]);
        std::hint::black_box(slots.fold(0, |bits, slot| bits | slot));
        hashes
    }

    #[inline]
    fn tag(&self, hash: u64) -> u32 {
        (hash >> 32) as u32 & !self.position_mask
    }

    /// The position that `is_key` accepts, or else the empty slot for this hash.
    #[inline]
    fn probe(&self, hash: u64, is_key: impl Fn(usize) -> bool) -> Result<usize, usize> {
        let (tag, mut at) = (self.tag(hash), hash as usize);
        loop {
            at &= self.slots.len() - 1;
            let slot = self.slots[at];
            if slot == EMPTY {
                return Err(at);
            }
            let position = (slot & self.position_mask) as usize - 1;
            if slot & !self.position_mask == tag && is_key(position) {
                return Ok(position);
            }
            at += 1;
        }
    }

    #[inline]
    pub(super) fn find(&self, hash: u64, is_key: impl Fn(usize) -> bool) -> Option<usize> {
        self.probe(hash, is_key).ok()
    }

    /// If the key is already present, returns its position and inserts nothing.
    #[inline]
    pub(super) fn insert(&mut self, hash: u64, position: usize, is_key: impl Fn(usize) -> bool) -> Option<usize> {
        let probed = self.probe(hash, is_key);
        if let Err(empty) = probed {
            self.slots[empty] = self.tag(hash) | (position as u32 + 1);
        }
        probed.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colliding_keys_are_distinguished_and_probing_wraps_around() {
        let mut index = Index::with_capacity(7);
        for position in 0..7 {
            assert_eq!(index.insert(u64::MAX, position, |known| known == position), None);
        }
        assert_eq!(index.insert(u64::MAX, 0, |known| known == 3), Some(3));
        for position in 0..8 {
            let found = index.find(u64::MAX, |known| known == position);
            assert_eq!(found, Some(position).filter(|position| *position < 7));
        }
    }
}
