//! A set of groups of three characters, which rules out most names and prefixes with one lookup.

/// Only the low five bits of a character count. So both cases of a letter are the same, and some other characters are too.
pub(super) struct Trigrams([u32; 1024]);

impl Trigrams {
    pub(super) const EMPTY: Self = Self([0; _]);

    pub(super) const fn insert(&mut self, [first, second, third]: [u8; 3]) {
        self.0[Self::row(second, third)] |= 1 << (first & 31);
    }

    /// Inserts two characters after any first one.
    pub(super) const fn insert_pair(&mut self, [second, third]: [u8; 2]) {
        self.0[Self::row(second, third)] = u32::MAX;
    }

    #[inline]
    pub(super) fn may_contain(&self, [first, second, third]: [u8; 3]) -> bool {
        (self.0[Self::row(second, third)] >> (first & 31)) & 1 == 1
    }

    #[inline]
    const fn row(second: u8, third: u8) -> usize {
        ((second as usize & 31) << 5) | (third as usize & 31)
    }
}
