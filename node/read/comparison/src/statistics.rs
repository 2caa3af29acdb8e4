//! Fisher's exact test, shares and quantiles, for requests with sampling weights.
//!
//! Invariant: shares and quantiles follow the weights, but no test counts more requests than were stored. Equal weights change
//! no result.

/// Weights are about equal if their effective weight is at most this many times their mean.
const UNIFORM: f64 = 1.1;

/// `hits` out of `of` stored requests reach a limit.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Count {
    pub hits: usize,
    pub of: usize,
    hit_weights: Moments,
    miss_weights: Moments,
}

/// The sums of some sampling weights and of their squares.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Moments {
    sum: f64,
    squares: f64,
}

impl Moments {
    fn equal(requests: usize, weight: f32) -> Self {
        let sum = requests as f64 * f64::from(weight);
        Self {
            sum,
            squares: sum * f64::from(weight),
        }
    }

    pub fn add(&mut self, weight: f32) {
        self.merge(Self::equal(1, weight));
    }

    pub fn merge(&mut self, other: Self) {
        self.sum += other.sum;
        self.squares += other.squares;
    }

    /// The weight at which equal requests would give as uncertain a sum (Kish's effective sample size). A few heavy
    /// requests dominate it. `None` without requests.
    pub fn effective_weight(self) -> Option<f64> {
        (self.sum > 0.0).then(|| self.squares / self.sum)
    }
}

impl Count {
    pub fn unweighted(hits: usize, of: usize) -> Self {
        Self::equally_weighted(hits, of, 1.0)
    }

    pub(crate) fn equally_weighted(hits: usize, of: usize, weight: f32) -> Self {
        Self {
            hits,
            of,
            hit_weights: Moments::equal(hits, weight),
            miss_weights: Moments::equal(of - hits, weight),
        }
    }

    /// From each request's outcome and weight.
    pub fn weighted(requests: impl IntoIterator<Item = (bool, f32)>) -> Self {
        let mut count = Self::default();
        for (is_hit, weight) in requests {
            count.add_weighted(is_hit, weight);
        }
        count
    }

    pub fn add(&mut self, is_hit: bool) {
        self.add_weighted(is_hit, 1.0);
    }

    pub fn add_weighted(&mut self, is_hit: bool, weight: f32) {
        self.add_all(is_hit, Self::equally_weighted(0, 1, weight));
    }

    /// Adds all requests of `other` with one outcome.
    pub(crate) fn add_all(&mut self, is_hit: bool, other: Self) {
        self.hits += if is_hit { other.of } else { 0 };
        self.of += other.of;
        let weights = if is_hit {
            &mut self.hit_weights
        } else {
            &mut self.miss_weights
        };
        weights.merge(other.hit_weights);
        weights.merge(other.miss_weights);
    }

    /// The requests of both.
    #[must_use]
    pub fn merged(mut self, other: Self) -> Self {
        self.hits += other.hits;
        self.of += other.of;
        self.hit_weights.merge(other.hit_weights);
        self.miss_weights.merge(other.miss_weights);
        self
    }

    /// The requests that all stored ones stand for.
    pub fn weight(self) -> f64 {
        self.hit_weights.sum + self.miss_weights.sum
    }

    /// The requests that the hits stand for.
    pub fn hit_weight(self) -> f64 {
        self.hit_weights.sum
    }

    /// The share of hits before sampling.
    pub fn share(self) -> f64 {
        self.hit_weight() / self.weight().max(f64::MIN_POSITIVE)
    }

    /// The hits among as many equally weighted requests. With equal weights it is exactly `hits`.
    pub(crate) fn reweighted_hits(self) -> f64 {
        self.hit_weight() / (self.weight() / self.of.max(1) as f64).max(f64::MIN_POSITIVE)
    }

    /// Whether both outcomes were stored, each at about one rate.
    fn has_known_rates(self) -> bool {
        let outcomes = [(self.hit_weights, self.hits), (self.miss_weights, self.of - self.hits)];
        outcomes.into_iter().all(|(weights, stored)| {
            let effective = weights.effective_weight();
            effective.is_some_and(|effective| effective <= UNIFORM * weights.sum / stored as f64)
        })
    }

    /// Counts each `length` requests as one.
    pub(crate) fn in_runs(self, length: usize) -> Self {
        let (hits, of) = (self.hits.div_ceil(length), self.of.div_ceil(length));
        let scaled = |weights: Moments, from: usize, to: usize| {
            let factor = to as f64 / from.max(1) as f64;
            Moments {
                sum: weights.sum * factor,
                squares: weights.squares * factor,
            }
        };
        Self {
            hits,
            of,
            hit_weights: scaled(self.hit_weights, self.hits, hits),
            miss_weights: scaled(self.miss_weights, self.of - self.hits, of - hits),
        }
    }

    /// The requests that a sampler would have stored with these weights for hits and for the others.
    fn thinned(self, hit_weight: f64, miss_weight: f64) -> Self {
        let hits = (self.hit_weights.sum / hit_weight).round() as usize;
        Self::unweighted(hits, hits + (self.miss_weights.sum / miss_weight).round() as usize)
    }
}

/// The one-sided p-value: the probability that at least `new.hits` of all hits fall on the new side by chance.
///
/// A sampler that prefers hits, or one side, leaves the odds ratio as it is, so the stored requests can be tested. If it prefers
/// hits more on one side, hits and the others are each thinned to the lower rate of the two sides.
pub fn fisher(old: Count, new: Count) -> f64 {
    let p = fisher_thinned(old, new);
    // Among mixed weights, the heavy hits may be missing by chance. Thinning may then only weaken the evidence.
    match old.has_known_rates() && new.has_known_rates() {
        true => p,
        false => p.max(fisher_unweighted(old, new)),
    }
}

/// [`fisher`] by the weights alone. It suits sides whose stored requests stand for different numbers of requests by design.
pub(crate) fn fisher_thinned(old: Count, new: Count) -> f64 {
    let (Some(new_hits), Some(old_misses)) = (new.hit_weights.effective_weight(), old.miss_weights.effective_weight())
    else {
        return 1.0;
    };
    // The rate of an outcome that was not stored is a guess: samplers prefer hits.
    let old_hits = old.hit_weights.effective_weight().unwrap_or(new_hits.min(old_misses));
    let new_misses = new.miss_weights.effective_weight().unwrap_or(new_hits.max(old_misses));
    let (hit_ratio, miss_ratio) = (new_hits / old_hits, new_misses / old_misses);
    let side_ratio = 1.0_f64.max(hit_ratio.min(miss_ratio)).min(hit_ratio.max(miss_ratio));
    let hit_weight = old_hits.max(new_hits / side_ratio);
    let miss_weight = old_misses.max(new_misses / side_ratio);
    fisher_unweighted(
        old.thinned(hit_weight, miss_weight),
        new.thinned(hit_weight * side_ratio, miss_weight * side_ratio),
    )
}

fn fisher_unweighted(mut old: Count, mut new: Count) -> f64 {
    if new.hits == 0 || old.hits == old.of {
        return 1.0;
    }
    if new.hits as f64 / new.of as f64 >= old.hits as f64 / old.of as f64 {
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
pub(crate) fn rank(length: usize, quantile: f64) -> f64 {
    length.saturating_sub(1) as f64 * quantile
}

/// One of the values, never an interpolation; 0 if there are none.
pub fn quantile(values: &[f32], quantile: f64) -> f32 {
    nth(values.to_vec(), rank(values.len(), quantile) as usize)
}

/// [`quantile`] for pairs of a value and its weight.
pub fn weighted_quantile(values: impl IntoIterator<Item = (f32, f32)>, quantile: f64) -> f32 {
    let mut values = Vec::from_iter(values);
    let position = rank(values.len(), quantile);
    weighted_nth(&mut values, position)
}

/// [`nth`] for pairs of a value and its weight. A value of the mean weight takes up one position.
pub(crate) fn weighted_nth(mut values: &mut [(f32, f32)], position: f64) -> f32 {
    let weight = |values: &[(f32, f32)]| values.iter().map(|(_, weight)| f64::from(*weight)).sum::<f64>();
    let (mean, mut below) = (weight(values) / values.len() as f64, 0.0);
    while values.len() > 1 {
        let middle = values.len() / 2;
        values.select_nth_unstable_by(middle, |a, b| a.0.total_cmp(&b.0));
        let (lower, upper) = values.split_at_mut(middle);
        let below_upper = below + weight(lower);
        match below_upper / mean > position {
            true => values = lower,
            false => (values, below) = (upper, below_upper),
        }
    }
    values.first().map_or(0.0, |(value, _)| *value)
}

/// The value at this position in ascending order; 0 if there is none.
pub(crate) fn nth(mut values: Vec<f32>, position: usize) -> f32 {
    match position < values.len() {
        true => *values.select_nth_unstable_by(position, f32::total_cmp).1,
        false => 0.0,
    }
}
