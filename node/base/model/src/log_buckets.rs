//! Histogram buckets whose edges grow by a constant factor (DDSketch's mapping), shared by queries and block summaries.
//!
//! Summaries store bucket codes, so the mapping is a part of the block format and never changes.

use std::sync::LazyLock;

/// The maximum relative error of a quantile.
pub const RELATIVE_ERROR: f64 = 0.01;
/// Smaller magnitudes count as zero: a thousandth of a nanosecond, in seconds.
pub const SMALLEST: f64 = 1e-12;

/// One over the logarithm of γ, the factor between bucket edges: `(1 + e) / (1 - e)` for a relative error `e` of 0.01.
const BUCKETS_PER_E_FOLD: f64 = 49.998_333_288_886_78;
const GAMMA: f64 = (1.0 + RELATIVE_ERROR) / (1.0 - RELATIVE_ERROR);
/// Added to bucket numbers, so that codes of positive values are positive: finite doubles reach ±37 300 buckets.
const CODE_OFFSET: i32 = 50_000;

/// The bucket of a value as a number that orders like the value. `None` for NaN and infinities.
#[inline]
pub fn code(value: f64) -> Option<i32> {
    if !value.is_finite() {
        return None;
    }
    let size = value.abs();
    if size < SMALLEST {
        return Some(0);
    }
    // Bucket `b` holds sizes in `(γ^(b-1), γ^b]`.
    let scaled = size.ln() * BUCKETS_PER_E_FOLD;
    // Rounds up by hand: on targets without a rounding instruction, `ceil` is a function call.
    let whole = scaled as i32;
    let bucket = whole + i32::from(scaled > f64::from(whole));
    Some(if value > 0.0 {
        CODE_OFFSET + bucket
    } else {
        -(CODE_OFFSET + bucket)
    })
}

/// Cells of the lookup table per doubling of the duration. A cell is narrower than a bucket, so it contains at most one
/// bucket edge. With more cells, those of common durations would not stay in the L1 cache.
const CELLS: usize = 64;
/// The number of low bits of a double that do not affect its cell.
const CELL_SHIFT: u32 = 52 - CELLS.ilog2();
/// The cell of one nanosecond.
const FIRST_CELL: usize = 1023 * CELLS;

/// Per cell: the longest duration that is still in the bucket of the cell's shortest duration, and that bucket.
static EDGES: LazyLock<Vec<(i64, i32)>> = LazyLock::new(|| {
    let of = |nanos: i64| code(nanos as f64 / 1e9).unwrap_or_default();
    let first_of = |cell: usize| f64::from_bits(((FIRST_CELL + cell) as u64) << CELL_SHIFT).ceil() as i64;
    let edge = |cell: usize| {
        let (first, mut beyond) = (first_of(cell), first_of(cell + 1));
        let bucket = of(first);
        if first >= beyond || of(beyond - 1) == bucket {
            return (i64::MAX, bucket);
        }
        let mut last = first;
        while beyond - last > 1 {
            let middle = last + (beyond - last) / 2;
            if of(middle) == bucket {
                last = middle;
            } else {
                beyond = middle;
            }
        }
        (last, bucket)
    };
    (0..63 * CELLS).map(edge).collect()
});

/// Computes the [`code`] of durations with a lookup table instead of a logarithm.
#[derive(Clone, Copy, Debug)]
pub struct NanosCodes {
    edges: &'static [(i64, i32)],
}

impl NanosCodes {
    /// The table of edges is built on first use.
    pub fn get() -> NanosCodes {
        NanosCodes { edges: &EDGES }
    }

    /// The code of a duration. Longer durations never have smaller codes.
    #[inline(always)]
    pub fn of(self, nanos: i64) -> i32 {
        if nanos <= 0 {
            return 0;
        }
        let cell = ((nanos as f64).to_bits() >> CELL_SHIFT) as usize - FIRST_CELL;
        // The largest numbers round up to 2^63, which is one cell past the end of the table.
        match self.edges.get(cell) {
            Some((last, bucket)) => bucket + i32::from(nanos > *last),
            None => code(nanos as f64 / 1e9).unwrap_or_default(),
        }
    }
}

/// The value with the smallest relative error for all values in a bucket.
pub fn representative(code: i32) -> f64 {
    let of = |bucket: i32| 2.0 * GAMMA.powi(bucket) / (GAMMA + 1.0);
    match code {
        0 => 0.0,
        code if code > 0 => of(code - CODE_OFFSET),
        code => -of(-code - CODE_OFFSET),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_constant_factor_matches_its_formula() {
        assert!(
            (BUCKETS_PER_E_FOLD * GAMMA.ln() - 1.0).abs() < 1e-14,
            "{:?}",
            1.0 / GAMMA.ln()
        );
        assert!(code(f64::MAX).unwrap() < 2 * CODE_OFFSET && code(SMALLEST).unwrap() > 0);
    }

    proptest! {
        #[test]
        fn table_lookup_equals_the_logarithmic_code(bits in 0..63u32, fraction in any::<u64>()) {
            let nanos = ((1u64 << bits) | (fraction & ((1 << bits) - 1))).cast_signed();
            for nanos in [nanos, nanos - 1, nanos.saturating_add(1), -nanos, 1 << bits] {
                prop_assert_eq!(Some(NanosCodes::get().of(nanos)), code(nanos.max(0) as f64 / 1e9), "{}", nanos);
            }
        }
    }
}
