//! A seeded pseudo-random number generator.
//!
//! Owns [`SeededRng`]. Durations are drawn with integers only, so that the same seed gives the same traces on every machine.

use crate::piece::mix;

#[derive(Debug)]
pub(crate) struct SeededRng(u64);

impl SeededRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(mix(seed))
    }

    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// A uniform integer in `0..bound`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound.max(1)
    }

    /// A uniform number in `0.0..1.0`.
    pub(crate) fn fraction(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }

    pub(crate) fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or(0)
    }

    /// True with a probability of `per_mille` in 1000.
    pub(crate) fn happens(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.index(from.len())]
    }

    /// A duration around `median`, from a quarter of it to four times as long; roughly log-normal, like real latencies.
    pub(crate) fn log_normal(&mut self, median: u64) -> u64 {
        // The sum of four uniform distributions is close to normal: octaves above a quarter, with 16 bits of fraction.
        let octaves: u64 = (0..4).map(|_| self.below(1 << 16)).sum();
        let (whole, fraction) = (octaves >> 16, octaves & 0xffff);
        // Linear interpolation between two powers of two is accurate enough.
        (median * (((1 << 16) + fraction) << whole)) >> 18
    }
}
