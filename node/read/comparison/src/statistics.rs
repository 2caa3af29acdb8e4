//! Fisher's exact test, and quantiles.

/// `hits` out of `of` requests reach a limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    pub hits: usize,
    pub of: usize,
}

impl Count {
    pub fn reaching(values: &[f32], limit: f32) -> Self {
        // Without overflow checks, which would keep the loop from being vectorized.
        let hits = values
            .iter()
            .fold(0_u32, |hits, value| hits.wrapping_add(u32::from(*value >= limit))) as usize;
        Self { hits, of: values.len() }
    }

    pub fn add(&mut self, is_hit: bool) {
        self.hits += usize::from(is_hit);
        self.of += 1;
    }

    pub fn share(self) -> f64 {
        self.hits as f64 / self.of.max(1) as f64
    }
}

/// The one-sided p-value: the probability that at least `new.hits` of all hits fall on the new side by chance.
pub fn fisher(mut old: Count, mut new: Count) -> f64 {
    if new.hits == 0 || old.hits == old.of {
        return 1.0;
    }
    if new.share() >= old.share() {
        return upper_tail(old, new);
    }
    // Below the mean the first term may underflow, so the other tail is summed.
    new.hits -= 1;
    old.hits += 1;
    1.0 - upper_tail(new, old)
}

fn upper_tail(old: Count, new: Count) -> f64 {
    let hits = old.hits + new.hits;
    let mut term = (ln_choose(new.of, new.hits) + ln_choose(old.of, old.hits) - ln_choose(old.of + new.of, hits)).exp();
    let mut sum = term;
    for at in new.hits..hits.min(new.of) {
        if term <= sum * 1e-12 {
            break;
        }
        term *= (new.of - at) as f64 * (hits - at) as f64 / ((at + 1) as f64 * (old.of + at + 1 - hits) as f64);
        sum += term;
    }
    sum.min(1.0)
}

fn ln_choose(n: usize, k: usize) -> f64 {
    ln_factorial(n) - ln_factorial(k) - ln_factorial(n - k)
}

/// Uses Stirling's series from 20 on, where its error is below 1e-9.
fn ln_factorial(n: usize) -> f64 {
    if n < 20 {
        return ((1..=n as u64).product::<u64>() as f64).ln();
    }
    let n = n as f64;
    n * n.ln() - n + 0.5 * (std::f64::consts::TAU * n).ln() + 1.0 / (12.0 * n) - 1.0 / (360.0 * n.powi(3))
}

/// The position of a quantile among `length` ascending values.
pub fn rank(length: usize, quantile: f64) -> usize {
    (length.saturating_sub(1) as f64 * quantile) as usize
}

/// One of the values, never an interpolation; 0 if there are none.
pub fn quantile(values: &[f32], quantile: f64) -> f32 {
    nth(values, rank(values.len(), quantile))
}

/// The value at this position in ascending order; 0 if there is none.
pub(crate) fn nth(values: &[f32], position: usize) -> f32 {
    match position < values.len() {
        true => *values.to_vec().select_nth_unstable_by(position, f32::total_cmp).1,
        false => 0.0,
    }
}
