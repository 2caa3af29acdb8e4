//! How the bytes of a block are distributed over the times of its spans. Only usage reports read it. Pure.
//!
//! A merge may join a few old spans with many new ones. Without this distribution, the old time would be charged as much per second
//! as the new one, and the tenant's growth would seem much lower than it is.

use model::TimeCoverage;

/// Bounds the size of a block's record.
const POINTS_MAX: usize = 16;
/// No further point is stored once all shares are this exact.
const TOLERANCE: f64 = 0.002;
/// Most blocks come this close to an even distribution, and store no points.
const EVEN_TOLERANCE: f64 = 0.02;
/// Reports have no use for the distribution within a shorter time.
const LENGTH_MIN_NANOS: u64 = 300 * 1_000_000_000;
/// A flush looks at the starts of about this many spans.
const SAMPLES_MAX: usize = 2_048;

/// A cumulative distribution: times in unix nanoseconds, each with the share of the bytes before it, of `u64::MAX`. The share grows
/// linearly between two points. Without points, the bytes are spread evenly over the times that the block covers.
///
/// Invariant: times ascend strictly, and shares do not fall.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Spread(Box<[(u64, u64)]>);

impl Spread {
    /// Points that break the invariant give an even distribution.
    pub(crate) fn from_points(points: Vec<(u64, u64)>) -> Self {
        match points.is_sorted_by(|earlier, later| earlier.0 < later.0 && earlier.1 <= later.1) {
            true => Self(points.into()),
            false => Self::default(),
        }
    }

    pub(crate) fn points(&self) -> &[(u64, u64)] {
        &self.0
    }

    /// The distribution of spans that cover `times`. `starts` has their starts in any number of lists.
    pub fn of_spans(starts: &[&[u64]], times: &TimeCoverage) -> Self {
        if is_short(times) {
            return Self::default();
        }
        let stride = starts
            .iter()
            .map(|list| list.len())
            .sum::<usize>()
            .div_ceil(SAMPLES_MAX);
        let sampled = starts.iter().copied().flatten().copied().step_by(stride.max(1));
        let mut sample = Vec::from_iter(sampled.filter(|start| *start > 0));
        if sample.is_empty() {
            return Self::default();
        }
        sample.sort_unstable();
        let share_before = |time: u64| sample.partition_point(|start| *start < time) as f64 / sample.len() as f64;
        let corners = sample.iter().flat_map(|start| [*start, start.saturating_add(1)]);
        Self::fitted(corners.collect(), share_before, times)
    }

    /// The distribution of a merge that covers `times`. Each input has its bytes, its distribution and its times.
    pub(crate) fn merged(inputs: &[(u64, &Self, TimeCoverage)], times: &TimeCoverage) -> Self {
        let total: f64 = inputs.iter().map(|(bytes, ..)| *bytes as f64).sum();
        if is_short(times) || total == 0.0 {
            return Self::default();
        }
        let mut corners = Vec::new();
        for (_, spread, own_times) in inputs {
            corners.extend(spread.0.iter().map(|(time, _)| *time).chain(edges(own_times)));
        }
        let share_before = |time: u64| {
            let parts = inputs.iter();
            let parts = parts.map(|(bytes, spread, own_times)| *bytes as f64 * spread.share_before(time, own_times));
            parts.sum::<f64>() / total
        };
        Self::fitted(corners, share_before, times)
    }

    /// The share of the bytes before a time, from 0 to 1, of a block that covers `times`.
    pub fn share_before(&self, time: u64, times: &TimeCoverage) -> f64 {
        match self.0.is_empty() {
            true => even_share_before(time, times),
            false => self.interpolated(time),
        }
    }

    fn interpolated(&self, time: u64) -> f64 {
        let (earlier, later) = self.0.split_at(self.0.partition_point(|(known, _)| *known <= time));
        match (earlier.last(), later.first()) {
            (None, _) => 0.0,
            (_, None) => 1.0,
            (Some((from, low)), Some((to, high))) => {
                let progress = (time - from) as f64 / (to - from) as f64;
                (*low as f64 + progress * (high - low) as f64) / u64::MAX as f64
            }
        }
    }

    /// Approximates a distribution that is linear between `corners`. Each round adds the corner with the largest error.
    fn fitted(mut corners: Vec<u64>, share_before: impl Fn(u64) -> f64, times: &TimeCoverage) -> Self {
        corners.extend(edges(times));
        corners.sort_unstable();
        corners.dedup();
        let exact = Vec::from_iter(corners.into_iter().map(|time| (time, share_before(time))));
        let worst_of = |spread: &Self| {
            let errors = exact
                .iter()
                .map(|point| ((spread.share_before(point.0, times) - point.1).abs(), point));
            errors.max_by(|one, other| one.0.total_cmp(&other.0))
        };
        let [(first, _), .., (last, _)] = exact[..] else {
            return Self::default();
        };
        if worst_of(&Self::default()).is_none_or(|(error, _)| error <= EVEN_TOLERANCE) {
            return Self::default();
        }
        let mut points = vec![(first, 0), (last, u64::MAX)];
        loop {
            let spread = Self::from_points(points.clone());
            let worst = worst_of(&spread).filter(|(error, _)| *error > TOLERANCE && points.len() < POINTS_MAX);
            let Some((_, &(time, share))) = worst else {
                return spread;
            };
            let Err(at) = points.binary_search_by_key(&time, |(known, _)| *known) else {
                return spread;
            };
            // The clamp undoes the rounding errors of sums.
            let share = ((share * u64::MAX as f64) as u64).clamp(points[at - 1].1, points[at].1);
            points.insert(at, (time, share));
        }
    }
}

/// The start of each interval, and the first time after it.
fn edges(times: &TimeCoverage) -> impl Iterator<Item = u64> {
    let intervals = times.intervals().iter();
    intervals.flat_map(|(start, last)| [*start, last.saturating_add(1)])
}

fn is_short(times: &TimeCoverage) -> bool {
    let ends = times.intervals().first().zip(times.intervals().last());
    ends.is_none_or(|((start, _), (_, last))| last - start < LENGTH_MIN_NANOS)
}

fn even_share_before(time: u64, times: &TimeCoverage) -> f64 {
    let (mut before, mut all) = (0.0, 0.0);
    for (start, last) in times.intervals() {
        let end = last.saturating_add(1);
        before += end.min(time).saturating_sub(*start) as f64;
        all += (end - start) as f64;
    }
    before / f64::max(all, 1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: u64 = 60 * 1_000_000_000;

    /// The starts of spans that come evenly within these minutes.
    fn starts(from: u64, to: u64, spans: u64) -> Vec<u64> {
        Vec::from_iter((0..spans).map(|at| from * MINUTE + (to - from) * MINUTE / spans * at))
    }

    fn covered(starts: &[&[u64]]) -> TimeCoverage {
        starts.iter().copied().flatten().map(|start| (*start, *start)).collect()
    }

    #[test]
    fn a_few_old_spans_keep_their_share_in_a_flush_and_in_a_merge() {
        let new = starts(200, 215, 29_400);
        // The old spans lie apart from the new ones, reach up to them, or come at one moment.
        for old in [starts(20, 80, 600), starts(20, 200, 600), starts(20, 20, 600)] {
            let times = covered(&[&old, &new]);
            let even = Spread::default();
            let inputs = [(600, &even, covered(&[&old])), (29_400, &even, covered(&[&new]))];
            for spread in [Spread::of_spans(&[&old, &new], &times), Spread::merged(&inputs, &times)] {
                let shares = [0, 200, 205, 216].map(|minute| spread.share_before(minute * MINUTE, &times));
                for (found, expected) in shares.into_iter().zip([0.0, 0.02, 0.3467, 1.0]) {
                    assert!((found - expected).abs() <= EVEN_TOLERANCE, "{shares:?}");
                }
            }
        }
    }

    #[test]
    fn steady_traffic_stores_no_points() {
        let steady = starts(20, 80, 30_000);
        assert_eq!(Spread::of_spans(&[&steady], &covered(&[&steady])), Spread::default());
    }

    #[test]
    fn damaged_points_give_an_even_distribution() {
        assert_eq!(Spread::from_points(vec![(5, 9), (5, 10)]), Spread::default());
        assert_eq!(Spread::from_points(vec![(5, 9), (6, 8)]), Spread::default());
    }
}
