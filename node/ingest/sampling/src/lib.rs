//! Sampling at ingestion, and the adaptive strategies of Jaeger's remote sampling. No I/O.
//!
//! ```text
//! reports of the nodes ─► target ───┬► records in the ring ─┬► request: drops traces, and records the rates of the others
//! counts of root spans ─► adaptive ─┘                       └► the strategies that SDKs fetch
//! ```
//! Invariants: a decision depends only on the trace id and on the rate at the span's own time. Every kept span carries the rate
//! that decided it, so counts stay unbiased even where two nodes disagree about the rate.
//!
//! Out of scope: weights (`model::weight`), and the tasks that feed the controllers (`datastore::sampling`).

pub mod adaptive;
pub mod records;
pub mod request;
pub mod target;

use model::TraceId;
use twox_hash::XxHash3_64;

/// The lowest rate that a controller chooses.
const RATE_MIN: f64 = 0.000_01;
const SECOND: u64 = 1_000_000_000;
/// Part of the stored format: a span that is sampled again relies on the same hash. No other selection of traces has this seed.
const SEED: u64 = u64::from_be_bytes(*b"ingested");

/// A number in [0, 1). A trace is kept at every rate above it.
///
/// Senders' samplers select by the bits of the id itself, and some ids are short or sequential. A hash is independent of both.
pub fn position(trace: &TraceId) -> f64 {
    (XxHash3_64::oneshot_with_seed(SEED, &trace.0) >> 11) as f64 / (1_u64 << 53) as f64
}

/// A rate as a percentage, without the noise of binary fractions.
pub fn percent_of(rate: f64) -> f64 {
    rounded(rate * 100.0, 6)
}

/// The rate of a percentage. It has few digits, so that it survives JSON and takes little room in each span.
pub fn rate_of(percent: f64) -> f64 {
    rounded(percent / 100.0, 6)
}

/// Rounds to this many significant digits.
fn rounded(value: f64, digits: usize) -> f64 {
    format!("{value:.*e}", digits - 1).parse().unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_never_changes() {
        assert_eq!(rounded(position(&TraceId([7; 16])), 6), 0.335_106);
    }

    #[test]
    fn a_tenth_is_kept_of_ids_that_are_short_sequential_or_chosen_by_another_sampler() {
        let random = |at: u64| u128::from(XxHash3_64::oneshot(&at.to_le_bytes()));
        let kinds: [(&str, &dyn Fn(u64) -> u128); 8] = [
            ("sequential", &|at| at.into()),
            ("sequential in the high bits", &|at| u128::from(at) << 96),
            ("multiples of 1000", &|at| u128::from(at) * 1_000),
            ("64 bits", &random),
            ("a time and a counter", &|at| (0x6789_abcd << 96) + u128::from(at)),
            ("a ratio sampler at 0.001", &|at| {
                (random(!at) << 64) + random(at) / 1_000
            }),
            ("a threshold at 0.001", &|at| {
                (random(!at) << 64) + (1 << 56) - 1 - (random(at) >> 8) / 1_000
            }),
            ("one shard's", &|at| {
                let is_first =
                    |id: &u128| model::TenantId::single().placement_hash(&TraceId(id.to_be_bytes())) >> 62 == 0;
                (u128::from(at) << 8..).find(is_first).unwrap()
            }),
        ];
        for (kind, id) in kinds {
            let kept = (1..=100_000).filter(|at| position(&TraceId(id(*at).to_be_bytes())) < 0.1);
            let kept = kept.count();
            // Four standard deviations.
            assert!(kept.abs_diff(10_000) < 380, "{kind}: {kept}");
        }
    }
}
