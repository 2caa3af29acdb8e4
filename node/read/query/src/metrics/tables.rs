//! Histogram tables for durations: counts by slot and quantile bucket, and by slot and power of two.
//!
//! A slot is the number that [`super::tally`] assigns to a group and interval. Counts that do not fit into a table go
//! into a map, with the same results.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use model::weight::ONE;

use super::partial::Log2Bucket;
use super::sketch::{NanosCodes, Sketch, VALUES_MAX};
use super::tally::Batch;
use super::weight::mix;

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
#[derive(Debug, Default)]
pub struct Codes(HashMap<u64, u64, BuildHasherDefault<IntHasher>>);

impl Codes {
    pub fn add(&mut self, slot: u32, code: i32, weight: u64) {
        let key = u64::from(slot) << 32 | u64::from(code.cast_unsigned() ^ 1 << 31);
        *self.0.entry(key).or_default() += weight;
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.0.len() * 24
    }

    /// Slot, bucket, weight; ascending.
    pub fn all(&self) -> impl Iterator<Item = (u32, i32, u64)> {
        let mut all: Vec<(u64, u64)> = self.0.iter().map(|(key, weight)| (*key, *weight)).collect();
        all.sort_unstable();
        let of = |(key, weight): (u64, u64)| ((key >> 32) as u32, (key as u32 ^ 1 << 31).cast_signed(), weight);
        all.into_iter().map(of)
    }
}

/// The bucket and the slot of each duration. A table of all slots and buckets would not fit the processor's caches, so they are
/// sorted by slot at the end.
#[derive(Debug, Default)]
pub struct DurationCodes {
    codes: Vec<u16>,
    slots: Vec<u32>,
}

impl DurationCodes {
    pub fn add(&mut self, batch: &Batch, durations: &[i64]) {
        let codes = NanosCodes::get();
        self.slots.extend_from_slice(&batch.slots);
        // The code of the longest duration is about 51,000.
        self.codes.extend(durations.iter().map(|nanos| codes.of(*nanos) as u16));
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.codes.len() * 8
    }

    /// A counting sort. All slots are below `count`. `None` if there are no durations.
    pub fn by_slot(self, count: usize) -> Option<Sketches> {
        self.slots.first()?;
        // First the lengths, then the starts, and finally the ends.
        let mut ends = vec![0_u32; count];
        self.slots.iter().for_each(|slot| ends[*slot as usize] += 1);
        let mut next = 0;
        ends.iter_mut().for_each(|end| next += std::mem::replace(end, next));
        let mut codes = vec![0; self.codes.len()];
        for (slot, code) in self.slots.iter().zip(&self.codes) {
            let next = &mut ends[*slot as usize];
            codes[*next as usize] = *code;
            *next += 1;
        }
        Some(Sketches { codes, ends })
    }
}

/// Builds the sketch of each slot on demand.
#[derive(Debug)]
pub struct Sketches {
    codes: Vec<u16>,
    /// By slot, where its codes end.
    ends: Vec<u32>,
}

impl Sketches {
    /// `None` if the slot has no durations.
    pub fn of(&self, slot: usize) -> Option<Sketch> {
        let start = slot.checked_sub(1).map_or(0, |before| self.ends[before]);
        let own = &self.codes[start as usize..self.ends[slot] as usize];
        if own.len() <= VALUES_MAX {
            return (!own.is_empty()).then(|| Sketch::of_values(own.to_vec()));
        }
        // The code 0 lies far below all others, and is counted just before them.
        let before = own.iter().map(|code| code.wrapping_sub(1)).min()?;
        let mut counts = vec![0_u32; usize::from(own.iter().copied().max()?.saturating_sub(before)) + 1];
        own.iter()
            .for_each(|code| counts[usize::from(code.saturating_sub(before))] += 1);
        let mut counts = (i32::from(before)..).zip(counts.into_iter().map(|count| u64::from(count) * ONE));
        Some(Sketch::of_codes(
            counts.next()?.1,
            counts.filter(|(_, count)| *count > 0).collect(),
        ))
    }
}

/// Weights of durations by slot and power of two.
#[derive(Debug, Default)]
pub struct Log2Counts {
    /// By slot, then zeros, then by exponent.
    table: Vec<u64>,
}

/// Zeros, and the exponents 0 to 63.
const OCTAVES: usize = 65;
/// The maximum number of slots in the table: 2 MiB.
pub const OCTAVE_SLOTS_MAX: usize = 4096;

impl Log2Counts {
    /// Returns false if the slot is beyond the table's capacity.
    #[inline]
    pub fn add(&mut self, slot: u32, nanos: i64, weight: u64) -> bool {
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

    pub(super) fn held_bytes(&self) -> usize {
        self.table.len() * 8
    }

    pub fn of_slot(&self, slot: usize) -> impl Iterator<Item = (Log2Bucket, u64)> {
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
