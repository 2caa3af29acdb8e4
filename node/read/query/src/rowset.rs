//! A bitmap (selection vector) over the rows of one chunk.
//!
//! Invariants: bits at or above `rows` are zero; sets that are combined have the same number of rows.

use std::ops::Range;

use crate::budget::BATCH;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowSet {
    words: Vec<u64>,
    rows: usize,
}

impl RowSet {
    pub(crate) fn empty(rows: usize) -> RowSet {
        RowSet {
            words: vec![0; rows.div_ceil(64)],
            rows,
        }
    }

    pub fn full(rows: usize) -> RowSet {
        let mut set = RowSet {
            words: vec![u64::MAX; rows.div_ceil(64)],
            rows,
        };
        set.trim();
        set
    }

    /// Row `r` is in the set if bit `r % 64` of word `r / 64` is set. `None` if the number of words does not match
    /// `rows`.
    pub(crate) fn from_words(rows: usize, words: Vec<u64>) -> Option<RowSet> {
        let mut set = RowSet { words, rows };
        let fits = set.words.len() == rows.div_ceil(64);
        set.trim();
        fits.then_some(set)
    }

    /// See [`RowSet::from_words`].
    pub(crate) fn words(&self) -> &[u64] {
        &self.words
    }

    /// Rows for which `keep` returns true, 64 at a time.
    pub fn from_fn(rows: usize, keep: impl Fn(usize) -> bool) -> RowSet {
        let mut set = RowSet::empty(rows);
        for (w, word) in set.words.iter_mut().enumerate() {
            let base = w * 64;
            let mut bits = 0u64;
            for bit in 0..64.min(rows - base) {
                bits |= u64::from(keep(base + bit)) << bit;
            }
            *word = bits;
        }
        set
    }

    /// Rows of `within` for which `keep` returns true; it is called only for those rows.
    pub(crate) fn from_fn_within(within: &RowSet, keep: impl Fn(usize) -> bool) -> RowSet {
        let mut set = RowSet::empty(within.rows);
        let rows = within.iter().filter(|row| keep(*row as usize));
        rows.for_each(|row| set.insert(row));
        set
    }

    /// Rows whose value is accepted; one value per row.
    pub fn from_values<T: Copy>(values: &[T], keep: impl Fn(T) -> bool) -> RowSet {
        let mut set = RowSet::empty(values.len());
        for (word, chunk) in set.words.iter_mut().zip(values.chunks(64)) {
            let mut bits = 0u64;
            for (bit, value) in chunk.iter().enumerate() {
                bits |= u64::from(keep(*value)) << bit;
            }
            *word = bits;
        }
        set
    }

    /// The positions of those `ascending` values that are in this set. Where values repeat, most words are empty or full, and
    /// are decided by their first and last value.
    pub fn positions_in(&self, ascending: &[u32]) -> RowSet {
        let mut set = RowSet::empty(ascending.len());
        for (word, chunk) in set.words.iter_mut().zip(ascending.chunks(64)) {
            let (first, span) = (chunk[0], chunk[chunk.len() - 1].wrapping_sub(chunk[0]));
            let two_words =
                |at: usize| u128::from(self.words[at]) | u128::from(*self.words.get(at + 1).unwrap_or(&0)) << 64;
            let members = (two_words(first as usize / 64) >> (first % 64)) as u64;
            let all = u64::MAX >> 63u32.saturating_sub(span);
            *word = match members & all {
                _ if span > 63 => chunk
                    .iter()
                    .rfold(0, |bits, value| bits << 1 | u64::from(self.contains(*value))),
                0 => 0,
                some if some == all => u64::MAX >> (64 - chunk.len()),
                some => chunk.iter().rfold(0, |bits, value| {
                    bits << 1 | some.wrapping_shr(value.wrapping_sub(first)) & 1
                }),
            };
        }
        set
    }

    /// Rows of `within` whose value is accepted; one value per row. Skips every 64-row word that is empty in `within`.
    pub fn from_values_within<T: Copy>(values: &[T], within: &RowSet, keep: impl Fn(T) -> bool) -> RowSet {
        let mut set = RowSet::empty(values.len());
        let words = set.words.iter_mut().zip(&within.words);
        for ((word, wanted), chunk) in words.zip(values.chunks(64)) {
            if *wanted == 0 {
                continue;
            }
            let mut bits = 0u64;
            for (bit, value) in chunk.iter().enumerate() {
                bits |= u64::from(keep(*value)) << bit;
            }
            *word = bits & wanted;
        }
        set
    }

    fn trim(&mut self) {
        let used = self.rows % 64;
        if used != 0
            && let Some(last) = self.words.last_mut()
        {
            *last &= (1u64 << used) - 1;
        }
    }

    #[inline]
    pub(crate) fn insert(&mut self, row: u32) {
        self.words[row as usize / 64] |= 1 << (row % 64);
    }

    /// Adds the rows `from..to`.
    pub(crate) fn insert_range(&mut self, from: u32, to: u32) {
        (from..to).for_each(|row| self.insert(row));
    }

    #[inline]
    pub fn contains(&self, row: u32) -> bool {
        self.words[row as usize / 64] >> (row % 64) & 1 == 1
    }

    /// How many rows the chunk has.
    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    pub fn len(&self) -> usize {
        self.words.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// The rows as a list, if they are at most one in `one_in`.
    pub(crate) fn few(&self, one_in: usize) -> Option<Vec<u32>> {
        let mut rows = Vec::with_capacity(Some(self.len()).filter(|count| count * one_in <= self.rows)?);
        for (at, mut bits) in self.words.iter().copied().enumerate() {
            while bits != 0 {
                rows.push(at as u32 * 64 + bits.trailing_zeros());
                bits &= bits - 1;
            }
        }
        Some(rows)
    }

    pub fn intersect_with(&mut self, other: &RowSet) {
        self.words.iter_mut().zip(&other.words).for_each(|(a, b)| *a &= b);
    }

    pub(crate) fn add_all(&mut self, other: &RowSet) {
        self.words.iter_mut().zip(&other.words).for_each(|(a, b)| *a |= b);
    }

    pub fn remove_all(&mut self, other: &RowSet) {
        self.words.iter_mut().zip(&other.words).for_each(|(a, b)| *a &= !b);
    }

    /// The rows in parts of [`BATCH`], so that the caller can check its budget in between.
    pub fn batches(&self) -> impl Iterator<Item = RowBatch<'_>> {
        let words = self.words.chunks(BATCH / 64);
        words
            .zip((0u32..).step_by(BATCH))
            .map(|(words, first)| RowBatch { first, words })
    }

    /// The first row of the set that is not below `from`.
    #[inline]
    pub(crate) fn first_from(&self, from: u32) -> Option<u32> {
        let mut at = from as usize / 64;
        let mut word = self.words.get(at)? & (u64::MAX << (from % 64));
        while word == 0 {
            at += 1;
            word = *self.words.get(at)?;
        }
        Some(at as u32 * 64 + word.trailing_zeros())
    }

    /// Ascending.
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.words.iter().enumerate().flat_map(|(w, word)| {
            let mut bits = *word;
            std::iter::from_fn(move || {
                if bits == 0 {
                    return None;
                }
                let bit = bits.trailing_zeros();
                bits &= bits - 1;
                Some(w as u32 * 64 + bit)
            })
        })
    }
}

/// Up to [`BATCH`] rows of a set.
#[derive(Debug)]
pub struct RowBatch<'s> {
    first: u32,
    words: &'s [u64],
}

impl RowBatch<'_> {
    /// Replaces the content of `rows` by the batch's rows, ascending.
    pub(crate) fn list(&self, rows: &mut Vec<u32>) {
        rows.clear();
        for (word, base) in self.words.iter().zip((self.first..).step_by(64)) {
            let mut bits = *word;
            match bits {
                0 => {}
                u64::MAX => rows.extend(base..base + 64),
                _ => rows.extend((0..bits.count_ones()).map(|_| {
                    let row = base | bits.trailing_zeros();
                    bits &= bits.wrapping_sub(1);
                    row
                })),
            }
        }
    }

    /// The rows as ascending contiguous ranges; usually one range, because usually all rows are in the set.
    pub fn runs(&self) -> impl Iterator<Item = Range<u32>> {
        let (mut words, mut bits, mut base) = (self.words.iter(), 0, self.first.wrapping_sub(64));
        std::iter::from_fn(move || {
            while bits == 0 {
                bits = *words.next()?;
                base = base.wrapping_add(64);
            }
            let start = base + bits.trailing_zeros();
            // Find the next zero bit, in this word or a later one.
            loop {
                let from = bits.trailing_zeros();
                let ones = (bits >> from).trailing_ones();
                if from + ones < 64 {
                    bits &= u64::MAX << (from + ones);
                    return Some(start..base + from + ones);
                }
                let end = base.wrapping_add(64);
                bits = words.next().copied().unwrap_or(0);
                base = end;
                if bits & 1 == 0 {
                    return Some(start..end);
                }
            }
        })
    }
}
