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

#[cfg(test)]
mod tests {
    use super::*;

    fn p((x, old): (usize, usize), (y, new): (usize, usize)) -> f64 {
        fisher(Count { hits: x, of: old }, Count { hits: y, of: new })
    }

    #[test]
    fn known_p_values() {
        for (old, new, expected) in [
            ((0, 10), (3, 10), "1.1e-1"),
            ((3, 3087), (9, 189), "1.1e-9"),
            ((2, 2520), (1, 567), "4.6e-1"),
            ((90_000, 100_000), (5, 100_000), "1.0e0"),
            ((0, 0), (5, 5), "1.0e0"),
        ] {
            assert_eq!(format!("{:.1e}", p(old, new)), expected, "{old:?} {new:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn fisher_equals_the_sum_in_integers(x in 0..25_usize, a in 0..25_usize, y in 0..25_usize, b in 0..25_usize) {
            let choose = |n: usize, k: usize| (0..k).fold(1_u128, |c, i| c * n.saturating_sub(i) as u128 / (i as u128 + 1));
            let (old, new, k) = (x + a, y + b, x + y);
            let ways: u128 = (y..=k).map(|i| choose(new, i) * choose(old, k - i)).sum();
            let exact = ways as f64 / choose(old + new, k) as f64;
            proptest::prop_assert!((p((x, old), (y, new)) / exact - 1.0).abs() < 1e-6);
        }
    }
}
