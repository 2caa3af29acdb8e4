//! Histogram tables for durations: counts by slot and quantile bucket, and by slot and power of two.
//!
//! A slot is the number that [`super::tally`] assigns to a group and interval. Counts that do not fit into a table go
//! into a map, with the same results.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use model::weight::ONE;

use super::partial::Log2Bucket;
use super::sketch::{NanosCodes, Sketch, VALUES_MAX};
use super::tally::{Batch, LANES};
use super::weight::mix;
use crate::rowset::RowSet;

/// A cheap integer hash. The keys are internal, so clients cannot force collisions.
#[derive(Default)]
pub(super) struct IntHasher(u64);

impl Hasher for IntHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    #[inline]
    fn write_u64(&mut self, number: u64) {
        self.0 = mix(self.0 ^ number);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Weights by slot and bucket.
#[derive(Default)]
pub(super) struct Codes(HashMap<u64, u64, BuildHasherDefault<IntHasher>>);

impl Codes {
    pub(super) fn add(&mut self, slot: u32, code: i32, weight: u64) {
        let key = u64::from(slot) << 32 | u64::from(code.cast_unsigned() ^ 1 << 31);
        *self.0.entry(key).or_default() += weight;
    }

    /// Slot, bucket, weight; ascending.
    pub(super) fn all(&self) -> impl Iterator<Item = (u32, i32, u64)> {
        let mut all: Vec<(u64, u64)> = self.0.iter().map(|(key, weight)| (*key, *weight)).collect();
        all.sort_unstable();
        let of = |(key, weight): (u64, u64)| ((key >> 32) as u32, (key as u32 ^ 1 << 31).cast_signed(), weight);
        all.into_iter().map(of)
    }
}

/// Durations of a chunk's rows by slot and bucket.
pub(super) enum BucketCounts {
    /// Counted directly, if a table of all slots fits into the CPU caches.
    Table {
        first: i32,
        width: usize,
        /// By slot, then by bucket relative to `first`, with a last entry for zeros.
        counts: Vec<u32>,
    },
    /// Otherwise rows are sorted by slot at the end, and each slot is counted separately.
    Rows {
        first: i32,
        /// The rows' bucket numbers from [`Buckets`], relative to its first.
        buckets: Vec<u16>,
        /// The slot of each entry of `buckets`.
        slots: Vec<u32>,
    },
}

/// The maximum number of counts in a table of all slots: 1 MiB.
const TABLE_MAX: usize = 1 << 18;

impl BucketCounts {
    /// `slots` is an exclusive upper bound of the slot numbers; `usize::MAX` if unknown.
    pub(super) fn new(buckets: &Buckets, slots: usize) -> BucketCounts {
        // One extra bucket for zeros.
        let width = buckets.count + 1;
        match slots.saturating_mul(width) <= TABLE_MAX {
            true => BucketCounts::Table {
                first: buckets.first,
                width,
                counts: vec![0; slots * width],
            },
            false => BucketCounts::Rows {
                first: buckets.first,
                buckets: Vec::new(),
                slots: Vec::new(),
            },
        }
    }

    pub(super) fn add(&mut self, batch: &Batch, durations: &[i64]) {
        let (BucketCounts::Table { first, .. } | BucketCounts::Rows { first, .. }) = *self;
        let codes = NanosCodes::get();
        // The cast cannot overflow: all possible durations span about two thousand buckets.
        let buckets_of = batch.rows.iter().map(|row| match durations[*row as usize] {
            nanos @ 1.. => (codes.of(nanos) - first) as u16,
            _ => ZERO_DURATION,
        });
        match self {
            BucketCounts::Table { width, counts, .. } => {
                for (slot, bucket) in batch.slots.iter().zip(buckets_of) {
                    let at = usize::from(bucket).min(*width - 1);
                    if let Some(count) = counts.get_mut(*slot as usize * *width + at) {
                        *count = count.wrapping_add(1);
                    }
                }
            }
            BucketCounts::Rows { buckets, slots, .. } => {
                slots.extend_from_slice(&batch.slots);
                buckets.extend(buckets_of);
            }
        }
    }

    /// Groups the counts by slot. All slots are below `count`.
    pub(super) fn by_slot(self, count: usize) -> Sketches {
        let (first, buckets, slots) = match self {
            BucketCounts::Table { first, width, counts } => return Sketches::Counted { first, width, counts },
            BucketCounts::Rows { first, buckets, slots } => (first, buckets, slots),
        };
        // A counting sort. Adjacent rows usually share a slot, and incrementing a just-written counter stalls on that
        // write, so each slot has several segments, filled round-robin. The array holds first their lengths, then
        // their start offsets, and finally their end offsets.
        let mut segments = vec![[0u32; LANES]; count];
        for slots in slots.chunks(LANES) {
            for (lane, slot) in slots.iter().enumerate() {
                segments[*slot as usize][lane] += 1;
            }
        }
        let mut next = 0;
        for segment in segments.iter_mut().flatten() {
            next += std::mem::replace(segment, next);
        }
        let mut sorted = vec![0; buckets.len()];
        for (slots, buckets) in slots.chunks(LANES).zip(buckets.chunks(LANES)) {
            for (lane, (slot, bucket)) in slots.iter().zip(buckets).enumerate() {
                let next = &mut segments[*slot as usize][lane];
                sorted[*next as usize] = *bucket;
                *next += 1;
            }
        }
        Sketches::Sorted {
            first,
            buckets: sorted,
            ends: segments.iter().map(|[.., last]| *last).collect(),
            counts: vec![0; BUCKETS],
            used: Box::new([0; BUCKETS / 64]),
        }
    }
}

/// An upper bound on the number of buckets for any duration.
const BUCKETS: usize = 1 << 12;

/// Builds the sketch of each slot on demand.
pub(super) enum Sketches {
    /// See [`BucketCounts::Table`].
    Counted { first: i32, width: usize, counts: Vec<u32> },
    Sorted {
        first: i32,
        buckets: Vec<u16>,
        /// By slot, where its buckets end.
        ends: Vec<u32>,
        /// Scratch counts by bucket; reset to zero after each slot.
        counts: Vec<u32>,
        /// A bit for each bucket with a nonzero count.
        used: Box<[u64; BUCKETS / 64]>,
    },
}

impl Sketches {
    /// `None` if the slot has no durations.
    pub(super) fn of(&mut self, slot: usize) -> Option<Sketch> {
        let (zeros, counts) = match self {
            Sketches::Counted { first, width, counts } => {
                let (zeros, counts) = counts.get(slot * *width..(slot + 1) * *width)?.split_last()?;
                // Branchless, because the used buckets are unpredictable: each is written, and overwritten by the next
                // if it was empty.
                let mut used = vec![(0, 0); counts.len() + 1];
                let mut len = 0;
                for (code, count) in (*first..).zip(counts) {
                    used[len] = (code, u64::from(*count) * ONE);
                    len += usize::from(*count > 0);
                }
                (u64::from(*zeros), used[..len].to_vec())
            }
            Sketches::Sorted {
                first,
                buckets,
                ends,
                counts,
                used,
            } => {
                let start = slot.checked_sub(1).map_or(0, |before| ends[before]);
                let own = buckets.get(start as usize..ends[slot] as usize)?;
                if (1..=VALUES_MAX).contains(&own.len()) {
                    let code = |bucket: &u16| {
                        if *bucket == ZERO_DURATION {
                            0
                        } else {
                            *first as u16 + bucket
                        }
                    };
                    return Some(Sketch::of_values(own.iter().map(code).collect()));
                }
                let mut zeros = 0;
                for bucket in own {
                    let at = usize::from(*bucket);
                    match counts.get_mut(at) {
                        Some(count) => {
                            *count += 1;
                            used[at / 64] |= 1 << (at % 64);
                        }
                        None => zeros += 1,
                    }
                }
                let distinct: u32 = used.iter().map(|word| word.count_ones()).sum();
                let mut found = Vec::with_capacity(distinct as usize);
                for (at, word) in used.iter_mut().enumerate() {
                    while *word != 0 {
                        let bucket = at * 64 + word.trailing_zeros() as usize;
                        let count = std::mem::take(&mut counts[bucket]);
                        found.push((*first + bucket as i32, u64::from(count) * ONE));
                        *word &= *word - 1;
                    }
                }
                (zeros, found)
            }
        };
        (zeros > 0 || !counts.is_empty()).then(|| Sketch::of_codes(zeros * ONE, counts))
    }
}

/// The range of the buckets of some durations.
pub(super) struct Buckets {
    /// The code of the shortest duration above zero.
    first: i32,
    /// The number of buckets from `first` up to that of the longest duration.
    count: usize,
}

/// In place of an offset from [`Buckets::first`], for durations of zero or less.
const ZERO_DURATION: u16 = u16::MAX;

impl Buckets {
    pub(super) fn of(durations: &[i64], rows: &RowSet) -> Buckets {
        // Zeros have a bucket far from all others.
        let above = rows
            .iter()
            .map(|row| durations[row as usize])
            .filter(|nanos| *nanos > 0);
        let (shortest, longest) = above.fold((i64::MAX, 0), |(low, high), nanos| (nanos.min(low), nanos.max(high)));
        let codes = NanosCodes::get();
        let first = codes.of(shortest);
        let count = usize::try_from(codes.of(longest) - first + 1).unwrap_or(0);
        Buckets { first, count }
    }
}

/// Weights of durations by slot and power of two.
#[derive(Default)]
pub(super) struct Log2Counts {
    /// By slot, then zeros, then by exponent.
    table: Vec<u64>,
}

/// Zeros, and the exponents 0 to 63.
const OCTAVES: usize = 65;
/// The maximum number of slots in the table: 2 MiB.
const OCTAVE_SLOTS_MAX: usize = 4096;

impl Log2Counts {
    /// Returns false if the slot is beyond the table's capacity.
    #[inline]
    pub(super) fn add(&mut self, slot: u32, nanos: i64, weight: u64) -> bool {
        let bits = (nanos as f64).to_bits();
        // Rounded up to the next power of two, as a double.
        let exponent = (bits >> 52) as usize + usize::from(bits << 12 != 0);
        let octave = match nanos {
            0 => 0,
            _ => exponent - 1023 + 1,
        };
        let at = slot as usize * OCTAVES + octave;
        if at >= self.table.len() {
            if slot as usize >= OCTAVE_SLOTS_MAX {
                return false;
            }
            self.table.resize((slot as usize + 1) * OCTAVES, 0);
        }
        self.table[at] += weight;
        true
    }

    pub(super) fn of_slot(&self, slot: usize) -> impl Iterator<Item = (Log2Bucket, u64)> {
        let weights = self.table.get(slot * OCTAVES..(slot + 1) * OCTAVES);
        let weights = weights.unwrap_or_default().iter().enumerate();
        weights.filter(|(_, weight)| **weight > 0).map(|(octave, weight)| {
            let power = Log2Bucket {
                is_duration: true,
                exponent: octave.checked_sub(1).map(|exponent| exponent as i32),
            };
            (power, *weight)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Static;

    #[test]
    fn log2_counts_agree_with_log2_bucket() {
        let mut all = vec![0, 1, 2, 3, i64::MAX, i64::MAX - 1];
        for bit in 1..63 {
            all.extend([(1 << bit) - 1, 1 << bit, (1 << bit) + 1]);
        }
        for nanos in all {
            let mut log2_counts = Log2Counts::default();
            assert!(log2_counts.add(3, nanos, 7));
            let found: Vec<(Log2Bucket, u64)> = log2_counts.of_slot(3).collect();
            assert_eq!(
                found,
                [(Log2Bucket::of(&Static::Duration(nanos)).unwrap(), 7)],
                "{nanos}"
            );
        }
        assert!(!Log2Counts::default().add(OCTAVE_SLOTS_MAX as u32, 1, 1));
    }

    #[test]
    fn bucket_counts_agree_with_a_map() {
        let check = |durations: &[i64], count: usize| {
            let slot = |row: usize| row * row % 11 % count;
            let codes = NanosCodes::get();
            let buckets = Buckets::of(durations, &RowSet::full(durations.len()));
            let (mut map, mut bucket_counts) = (Codes::default(), BucketCounts::new(&buckets, count));
            for (row, nanos) in durations.iter().enumerate() {
                map.add(slot(row) as u32, codes.of(*nanos), ONE);
                let batch = Batch {
                    rows: vec![row as u32],
                    slots: vec![slot(row) as u32],
                };
                bucket_counts.add(&batch, durations);
            }
            let mut expected: Vec<Option<Sketch>> = vec![None; count];
            for (slot, code, weight) in map.all() {
                expected[slot as usize].get_or_insert_default().add_code(code, weight);
            }
            let is_table = matches!(bucket_counts, BucketCounts::Table { .. });
            let mut sketches = bucket_counts.by_slot(count);
            assert_eq!((0..count).map(|slot| sketches.of(slot)).collect::<Vec<_>>(), expected);
            is_table
        };
        let durations = [5, 0, 7_000_000, 7_000_001, i64::MAX, 1, 5, -3, 900_000, 5, 0, 12];
        assert!(check(&durations, 7));
        assert!(!check(&durations, 1_000));
        assert!(check(&[0, 0, -1], 3));
    }
}
