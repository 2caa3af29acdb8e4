//! The encoding of a series' buckets. They are most of what a node receives from scanners, and one node decodes them all.
//!
//! So a sketch travels in the form that it has, and neither side sorts it.

use model::weight::ONE;

use super::{Codec, Malformed, Read, read_bytes};
use crate::metrics::distinct::DistinctValues;
use crate::metrics::partial::{Bucket, MeasuredValues, Timeline};
use crate::metrics::sketch::{Form, Sketch, VALUES_MAX};

/// The codes of single values follow, with two bytes each.
const VALUES: u8 = 0;
/// Ascending codes follow, each as its distance from the one before, and with its number of spans.
const COUNTS_OF_SPANS: u8 = 1;
/// The same follows with weighted counts.
const COUNTS_IN_FIXED_POINT: u8 = 2;

impl Codec for Sketch {
    fn write(&self, out: &mut Vec<u8>) {
        if let Form::Values(codes) = &self.form {
            (VALUES, size_of_val(codes.as_slice())).write(out);
            return out.extend(codes.iter().flat_map(|code| code.to_le_bytes()));
        }
        let counts = Vec::from_iter(self.codes().filter(|(_, count)| *count > 0));
        let (form, unit) = match counts.iter().all(|(_, count)| count.is_multiple_of(ONE)) {
            true => (COUNTS_OF_SPANS, ONE),
            false => (COUNTS_IN_FIXED_POINT, 1),
        };
        (form, counts.len()).write(out);
        let mut previous = i32::MIN;
        for (code, count) in counts {
            (code.abs_diff(previous), count / unit).write(out);
            previous = code;
        }
    }

    fn read(from: &mut &[u8]) -> Read<Self> {
        match u8::read(from)? {
            VALUES => match read_bytes(from)?.as_chunks() {
                (codes, []) if codes.len() <= VALUES_MAX => {
                    Ok(Self::of_values(codes.iter().copied().map(u16::from_le_bytes).collect()))
                }
                _ => Err(Malformed),
            },
            COUNTS_OF_SPANS => read_counts(from, ONE).ok_or(Malformed),
            COUNTS_IN_FIXED_POINT => read_counts(from, 1).ok_or(Malformed),
            _ => Err(Malformed),
        }
    }
}

fn read_counts(from: &mut &[u8], unit: u64) -> Option<Sketch> {
    let length = usize::read(from).ok()?;
    let mut counts = Vec::with_capacity(length.min(from.len() / 2));
    let mut code = i32::MIN;
    let mut zeros = 0;
    let mut total = 0_u64;
    for at in 0..length {
        let (distance, units) = <(u32, u64)>::read(from).ok()?;
        if units == 0 || (distance == 0 && at > 0) {
            return None;
        }
        let count = units.checked_mul(unit)?;
        total = total.checked_add(count)?;
        code = code.checked_add_unsigned(distance)?;
        match code {
            0 => zeros = count,
            _ => counts.push((code, count)),
        }
    }
    Some(Sketch::of_codes(zeros, counts))
}

impl Codec for DistinctValues {
    fn write(&self, out: &mut Vec<u8>) {
        (self.hashes().count() * size_of::<u64>()).write(out);
        out.extend(self.hashes().flat_map(u64::to_le_bytes));
        self.registers().len().write(out);
        out.extend_from_slice(self.registers());
        self.is_of_sample.write(out);
    }

    fn read(from: &mut &[u8]) -> Read<Self> {
        let (hashes, []) = read_bytes(from)?.as_chunks() else {
            return Err(Malformed);
        };
        let hashes = hashes.iter().copied().map(u64::from_le_bytes).collect();
        let registers = read_bytes(from)?;
        Self::from_parts(hashes, registers, bool::read(from)?).ok_or(Malformed)
    }
}

/// The sums take 40 bytes, and a percentile has none.
impl Codec for MeasuredValues {
    fn write(&self, out: &mut Vec<u8>) {
        let Self {
            min,
            max,
            sum_ints,
            sum_nanos,
            sum_floats,
            sketch,
            powers,
            distinct,
        } = self;
        [*min, *max].write(out);
        [*sum_ints, *sum_nanos].map(|sum| (sum != 0).then_some(sum)).write(out);
        (*sum_floats != 0.0).then_some(*sum_floats).write(out);
        sketch.write(out);
        powers.write(out);
        distinct.write(out);
    }

    fn read(from: &mut &[u8]) -> Read<Self> {
        Ok(Self {
            min: Codec::read(from)?,
            max: Codec::read(from)?,
            sum_ints: Option::read(from)?.unwrap_or(0),
            sum_nanos: Option::read(from)?.unwrap_or(0),
            sum_floats: Option::read(from)?.unwrap_or(0.0),
            sketch: Codec::read(from)?,
            powers: Codec::read(from)?,
            distinct: Codec::read(from)?,
        })
    }
}

impl Codec for Timeline {
    fn write(&self, out: &mut Vec<u8>) {
        self.iter().len().write(out);
        for (index, bucket) in self.iter() {
            index.write(out);
            bucket.write(out);
        }
    }

    fn read(from: &mut &[u8]) -> Read<Self> {
        let buckets = Vec::<(u32, Bucket)>::read(from)?;
        // A repeated interval would be added up, which could overflow.
        let ascends = buckets.is_sorted_by(|(one, _), (next, _)| one < next);
        ascends.then(|| buckets.into_iter().collect()).ok_or(Malformed)
    }
}
