//! The counts and the histogram of one cell, and their packed form.
//!
//! ```text
//! failed << 1 | is weighted; if weighted: spans, failed weight, unit; per bucket: delta << 3 | min(units - 1, 7), [units - 8]
//! if there are long failures or details: an entry beyond the last bucket; per bucket of long failures: bucket, weight
//! if there are details: a bucket beyond the last; the details
//! ```
//! All numbers are LEB128. The unit divides the weights of all buckets, so that a sampled cell is as small as any other. Version
//! 0.4 stops reading at the entry beyond the last bucket.

use model::ByteReader;
use model::log_buckets::{NanosCodes, representative};
use model::proto::write_varint;
use model::weight::ONE;

use crate::Details;

/// Bucket 0 holds durations of zero. Each other bucket is two of [`model::log_buckets`], counted from this code.
const CODE_BASE: i32 = 48_962;
/// Durations up to `i64::MAX` nanoseconds need 1,094 buckets.
const BUCKETS: usize = 18 * 64;
/// A span of this duration tends to end in a later minute than it starts.
pub const LONG_NANOS: u64 = 30_000_000_000;

fn is_long(bucket: u16) -> bool {
    bucket >= bucket_of(NanosCodes::get(), LONG_NANOS.cast_signed())
}

#[inline]
pub(crate) fn bucket_of(codes: NanosCodes, nanos: i64) -> u16 {
    ((codes.of(nanos) - CODE_BASE).max(0) / 2) as u16
}

/// A duration within 2 % of all those in a bucket.
pub fn bucket_nanos(bucket: u16) -> f64 {
    let code = CODE_BASE + 2 * i32::from(bucket);
    match bucket {
        0 => 0.0,
        _ => (representative(code) * representative(code + 1)).sqrt() * 1e9,
    }
}

/// The shortest duration whose bucket has a [`bucket_nanos`] of at least `nanos`.
pub fn first_nanos_reaching(nanos: f64) -> u64 {
    let codes = NanosCodes::get();
    let mut range = 0..i64::MAX;
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        match bucket_nanos(bucket_of(codes, middle)) >= nanos {
            true => range.end = middle,
            false => range.start = middle + 1,
        }
    }
    range.start.cast_unsigned()
}

/// Some spans. Weights are in the fixed point of [`model::weight`]; sums saturate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SpanTally {
    pub spans: u64,
    pub failed: u64,
    pub weight: u64,
    pub failed_weight: u64,
    /// Ascending buckets ([`bucket_nanos`]), whose weights add up to `weight`.
    pub histogram: Vec<(u16, u64)>,
    /// The part of `histogram` that has failed after [`LONG_NANOS`] or more. Empty in cells without this extension.
    pub long_failures: Vec<(u16, u64)>,
    /// Only in the [`crate::Breakdown::DETAILED`] tables.
    pub details: Option<Box<Details>>,
}

impl SpanTally {
    /// One span.
    pub fn of(nanos: i64, has_failed: bool, weight: u64) -> Self {
        Self::of_many(1, nanos, has_failed, weight)
    }

    /// Spans that each have this duration, outcome and weight.
    pub fn of_many(spans: u64, nanos: i64, has_failed: bool, weight: u64) -> Self {
        Self::of_durations([(nanos, spans)], has_failed, weight)
    }

    /// Spans of one outcome and weight, from pairs of a duration and its number of spans.
    pub fn of_durations(durations: impl IntoIterator<Item = (i64, u64)>, has_failed: bool, weight: u64) -> Self {
        let (mut tally, codes) = (Self::default(), NanosCodes::get());
        for (nanos, spans) in durations {
            let weight = weight.saturating_mul(spans);
            tally.add_counts(spans, 0, weight, 0);
            tally.histogram.push((bucket_of(codes, nanos), weight));
        }
        sort_buckets(&mut tally.histogram);
        if has_failed { tally.all_failed() } else { tally }
    }

    /// The same spans, if each had failed.
    pub(crate) fn all_failed(self) -> Self {
        Self {
            failed: self.spans,
            failed_weight: self.weight,
            long_failures: self.long_spans().to_vec(),
            ..self
        }
    }

    /// The part of the histogram from [`LONG_NANOS`] on.
    pub fn long_spans(&self) -> &[(u16, u64)] {
        &self.histogram[self.histogram.partition_point(|(bucket, _)| !is_long(*bucket))..]
    }

    pub fn add(&mut self, other: &SpanTally) {
        self.add_counts(other.spans, other.failed, other.weight, other.failed_weight);
        self.histogram.extend(&other.histogram);
        self.long_failures.extend(&other.long_failures);
        sort_buckets(&mut self.histogram);
        sort_buckets(&mut self.long_failures);
        if let Some(details) = &other.details {
            self.add_details(details);
        }
    }

    fn add_details(&mut self, details: &Details) {
        self.details.get_or_insert_default().add(details);
    }

    #[inline]
    fn add_counts(&mut self, spans: u64, failed: u64, weight: u64, failed_weight: u64) {
        self.spans = self.spans.saturating_add(spans);
        self.failed = self.failed.saturating_add(failed);
        self.weight = self.weight.saturating_add(weight);
        self.failed_weight = self.failed_weight.saturating_add(failed_weight);
    }

    /// The number of spans before sampling.
    pub fn weighted(&self) -> f64 {
        self.weight as f64 / ONE as f64
    }

    pub fn weighted_failed(&self) -> f64 {
        self.failed_weight as f64 / ONE as f64
    }

    /// The nearest-rank quantile; `None` without spans.
    pub fn quantile_nanos(&self, quantile: f64) -> Option<f64> {
        let mut left = quantile * self.weight as f64;
        let found = self.histogram.iter().find(|(_, weight)| {
            left -= *weight as f64;
            left <= 0.0
        });
        found.or(self.histogram.last()).map(|(bucket, _)| bucket_nanos(*bucket))
    }

    pub(crate) fn pack(&self, out: &mut Vec<u8>) {
        let is_weighted = self.spans.checked_mul(ONE) != Some(self.weight)
            || self.failed.checked_mul(ONE) != Some(self.failed_weight)
            || self.histogram.iter().any(|(_, weight)| !weight.is_multiple_of(ONE));
        write_varint(out, self.failed << 1 | u64::from(is_weighted));
        let unit = is_weighted.then(|| {
            self.histogram
                .iter()
                .fold(0, |unit, (_, weight)| gcd(*weight, unit))
                .max(1)
        });
        for number in unit.into_iter().flat_map(|unit| [self.spans, self.failed_weight, unit]) {
            write_varint(out, number);
        }
        let mut before = 0;
        for &(bucket, weight) in self.histogram.iter().filter(|(_, weight)| *weight > 0) {
            let units = unit.map_or(weight / ONE, |unit| weight / unit);
            write_varint(out, u64::from(bucket - before) << 3 | (units - 1).min(7));
            if units >= 8 {
                write_varint(out, units - 8);
            }
            before = bucket;
        }
        if !self.long_failures.is_empty() || self.details.is_some() {
            write_varint(out, (BUCKETS as u64) << 3);
        }
        for &(bucket, weight) in &self.long_failures {
            write_varint(out, bucket.into());
            write_varint(out, weight);
        }
        if let Some(details) = &self.details {
            write_varint(out, BUCKETS as u64);
            details.pack(out);
        }
    }

    pub(crate) fn unpack(packed: &[u8]) -> Self {
        let (mut tally, mut histogram) = (Self::default(), Vec::with_capacity(packed.len()));
        tally.add_packed(packed, |bucket, weight| histogram.push((bucket, weight)));
        Self { histogram, ..tally }
    }

    /// Adds the counts as far as they are valid, and passes the buckets to `each`.
    #[inline]
    fn add_packed(&mut self, packed: &[u8], mut each: impl FnMut(u16, u64)) {
        let mut from = ByteReader::new(packed);
        let head = from.varint().unwrap_or(0);
        let weighted = (head & 1 == 1).then(|| [(); 3].map(|()| from.varint().unwrap_or(0)));
        let (unit, mut bucket, mut all) = (weighted.map_or(ONE, |[.., unit]| unit), 0, 0_u64);
        while let Some(entry) = from.varint().filter(|entry| bucket + (entry >> 3) < BUCKETS as u64) {
            bucket += entry >> 3;
            let units = match entry & 7 {
                7 => from.varint().unwrap_or(0).saturating_add(8),
                few => few + 1,
            };
            all = all.saturating_add(units);
            each(bucket as u16, units.saturating_mul(unit));
        }
        while let Some(bucket) = from.varint().filter(|bucket| *bucket < BUCKETS as u64) {
            self.long_failures.push((bucket as u16, from.varint().unwrap_or(0)));
        }
        if let Some(details) = Details::unpack(&mut from) {
            self.add_details(&details);
        }
        let [spans, failed_weight, _] = weighted.unwrap_or([all, (head >> 1).saturating_mul(ONE), ONE]);
        self.add_counts(spans, head >> 1, all.saturating_mul(unit), failed_weight);
    }
}

fn sort_buckets(histogram: &mut Vec<(u16, u64)>) {
    // The stable sort merges two ascending runs in linear time.
    histogram.sort_by_key(|(bucket, _)| *bucket);
    histogram.dedup_by(|next, kept| {
        if next.0 == kept.0 {
            kept.1 = kept.1.saturating_add(next.1);
        }
        next.0 == kept.0
    });
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// A tally with a slot for every bucket, which adds in constant time.
#[derive(Debug)]
pub(crate) struct Accumulator {
    tally: SpanTally,
    weights: Vec<u64>,
    /// A bit for each bucket with a weight.
    used: [u64; BUCKETS / 64],
}

impl Accumulator {
    pub(crate) fn new() -> Self {
        Self {
            tally: SpanTally::default(),
            weights: vec![0; BUCKETS],
            used: Default::default(),
        }
    }

    #[inline]
    pub(crate) fn add_span(&mut self, bucket: u16, has_failed: bool, weight: u64) {
        self.tally
            .add_counts(1, has_failed.into(), weight, u64::from(has_failed) * weight);
        add_to_bucket(&mut self.weights, &mut self.used, bucket, weight);
        if has_failed && is_long(bucket) {
            self.tally.long_failures.push((bucket, weight));
        }
    }

    pub(crate) fn add_details(&mut self, details: &Details) {
        self.tally.add_details(details);
    }

    pub(crate) fn weight(&self) -> u64 {
        self.tally.weight
    }

    pub(crate) fn add_packed(&mut self, packed: &[u8]) {
        self.tally.add_packed(packed, |bucket, weight| {
            add_to_bucket(&mut self.weights, &mut self.used, bucket, weight)
        });
    }

    /// Passes the sum to `read`, and begins a new one.
    pub(crate) fn drain<T>(&mut self, read: impl FnOnce(&SpanTally) -> T) -> T {
        let mut tally = std::mem::take(&mut self.tally);
        for (at, word) in self.used.iter_mut().enumerate() {
            while *word != 0 {
                let bucket = 64 * at + word.trailing_zeros() as usize;
                tally
                    .histogram
                    .push((bucket as u16, std::mem::take(&mut self.weights[bucket])));
                *word &= *word - 1;
            }
        }
        sort_buckets(&mut tally.long_failures);
        let result = read(&tally);
        tally.histogram.clear();
        self.tally.histogram = tally.histogram;
        result
    }
}

#[inline]
fn add_to_bucket(weights: &mut [u64], used: &mut [u64], bucket: u16, weight: u64) {
    let bucket = usize::from(bucket);
    weights[bucket] = weights[bucket].saturating_add(weight);
    used[bucket / 64] |= 1 << (bucket % 64);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_duration_is_kept_within_two_per_cent(nanos in any::<i64>(), shift in 0..64_u32) {
            let (kept, nanos) = (SpanTally::of(nanos >> shift, false, ONE).quantile_nanos(0.5).unwrap(), (nanos >> shift).max(0) as f64);
            prop_assert!((kept - nanos).abs() <= 0.0202 * nanos, "{kept} {nanos}");
        }

        #[test]
        fn a_limit_on_buckets_is_one_on_durations(limit in 1.0..1e13_f64) {
            let first = first_nanos_reaching(limit).cast_signed();
            let reaches = |nanos| bucket_nanos(bucket_of(NanosCodes::get(), nanos)) >= limit;
            prop_assert!(reaches(first) && !reaches(first - 1));
        }

        #[test]
        fn packed_tallies_add_up_like_unpacked_ones(
            spans in prop::collection::vec((1..20_u64, prop_oneof![0..200_i64, 0..99_000_000_000_i64], any::<bool>(), prop_oneof![9 => Just(ONE), 1 => ONE..9 * ONE]), 0..20),
            mut details in prop::collection::vec(crate::details::tests::any_details(), 0..3),
        ) {
            let (mut expected, mut sum) = (SpanTally::default(), Accumulator::new());
            for (count, nanos, has_failed, weight) in spans {
                let one = SpanTally {
                    details: details.pop().map(Box::new),
                    ..SpanTally::of_many(count, nanos, has_failed, weight)
                };
                let mut packed = Vec::new();
                expected.add(&one);
                one.pack(&mut packed);
                sum.add_packed(&packed);
            }
            let mut packed = Vec::new();
            sum.drain(|tally| tally.pack(&mut packed));
            prop_assert_eq!(SpanTally::unpack(&packed), expected);
        }
    }
}
