//! Adjusted counts: how many spans a span stands for after sampling.
//!
//! Senders that sample by OpenTelemetry's rules write the rejection threshold into `tracestate`
//! (<https://opentelemetry.io/docs/specs/otel/trace/tracestate-probability-sampling/>). A rate that a sender states in an
//! attribute is added to `tracestate` at ingestion, as [`Rates`]. So a stored span's weight does not depend on any setting.
//! Sampling at ingestion adds its rate there too. It is independent of the sender's sampling, so the two weights multiply.
//!
//! Weights are fixed-point integers, so that sums do not depend on their order.

mod rates;
mod rows;
mod schedule;

pub use self::rates::{ASSUMED_RATE_KEY, JAEGER_RATE_KEY, REMOTE_SAMPLER_RATE_KEY, Rates, TRACE_RATE_KEYS};
pub use self::rows::RowWeights;
pub use self::schedule::Schedule;

/// The fixed-point weight of an unsampled span.
pub const ONE: u64 = 1 << 14;
/// The maximum weight, 2^18 spans, which exceeds any real sampling ratio. A sender may write any threshold, and the
/// weights of a block must add up within 64 bits. A query limits the sum of the weights that it counts.
pub const HEAVIEST: u64 = ONE << 18;
const _: () = assert!(HEAVIEST.checked_mul(u32::MAX as u64).is_some());
/// Hex digits of a rejection threshold; a shorter one omits trailing zeros.
const THRESHOLD_DIGITS: usize = 14;

/// The weight that a `tracestate` gives to its own span.
pub fn of_trace_state(trace_state: &[u8]) -> Option<u64> {
    with_ingest_rate(of_sender(trace_state), trace_state)
}

/// Multiplies a weight from the sender's sampling by that of sampling at ingestion. `None` if the span has neither.
pub fn with_ingest_rate(of_sender: Option<u64>, trace_state: &[u8]) -> Option<u64> {
    match of_ingest(trace_state) {
        Some(of_ingest) => Some(product(of_sender.unwrap_or(ONE), of_ingest)),
        None => of_sender,
    }
}

fn of_ingest(trace_state: &[u8]) -> Option<u64> {
    of_probability(Rates::read(trace_state)?.at_ingest?)
}

fn product(one: u64, other: u64) -> u64 {
    let parts = (u128::from(one) * u128::from(other) + u128::from(ONE / 2)) / u128::from(ONE);
    u64::try_from(parts).unwrap_or(HEAVIEST).min(HEAVIEST)
}

/// A span that states its sender's sampling in several ways is weighted once.
fn of_sender(trace_state: &[u8]) -> Option<u64> {
    of_threshold(trace_state).or_else(|| {
        let rates = Rates::read(trace_state)?;
        of_probability(rates.of_span.or(rates.of_trace)?)
    })
}

/// The weight by the sender's threshold. `None` if the `tracestate` has no valid one, or if its explicit randomness (`rv`) lies below
/// the threshold: that sampler would have dropped the span, so the threshold was copied from another trace or is made up.
pub fn of_threshold(trace_state: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(trace_state).ok()?;
    let ot_value = text.split(',').find_map(|member| member.trim().strip_prefix("ot="))?;
    let field = |name: &str| ot_value.split(';').find_map(|pair| pair.strip_prefix(name));
    let rejected = fraction(field("th:")?)?;
    // Samplers ignore a randomness that lacks some digits.
    let randomness = field("rv:").filter(|digits| digits.len() == THRESHOLD_DIGITS);
    if randomness
        .and_then(fraction)
        .is_some_and(|randomness| randomness < rejected)
    {
        return None;
    }
    let all = 1u64 << (4 * THRESHOLD_DIGITS);
    let kept = u128::from(all - rejected);
    let parts = (u128::from(ONE) * u128::from(all) + kept / 2) / kept;
    Some(u64::try_from(parts).unwrap_or(HEAVIEST).min(HEAVIEST))
}

/// The 56-bit number whose leading hexadecimal digits these are.
fn fraction(digits: &str) -> Option<u64> {
    let is_valid = digits.len() <= THRESHOLD_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let number = u64::from_str_radix(digits, 16).ok().filter(|_| is_valid)?;
    Some(number << (4 * (THRESHOLD_DIGITS - digits.len())))
}

/// The weight of a span that was kept with this probability; `None` unless it is a valid probability.
pub fn of_probability(probability: f64) -> Option<u64> {
    if !(probability > 0.0 && probability <= 1.0) {
        return None;
    }
    let parts = (ONE as f64 / probability).round();
    // Far above `HEAVIEST` the conversion saturates.
    Some((parts as u64).min(HEAVIEST))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn thresholds_are_parsed_as_specified() {
        for (text, expected) in [
            ("ot=th:8", Some(2.0)),
            ("vivace=ingest:0.1", Some(10.0)),
            ("vivace=ingest:0.1,ot=th:8", Some(20.0)),
            ("vivace=span:0.001;ingest:0.1", Some(10_000.0)),
            ("vivace=ingest:0.1,ot=th:c;rv:bfffffffffffff", Some(10.0)),
            ("vivace=ingest:0.1,ot=th:ffffffffffffff", Some(262_144.0)),
            ("ot=th:c;rv:d29d6a7215ced0", Some(4.0)),
            ("ot=th:c;rv:c0000000000000", Some(4.0)),
            ("ot=th:c;rv:bfffffffffffff", None),
            ("ot=rv:1234567890ABCD;th:fffff", None),
            ("ot=th:0;rv:00000000000000", Some(1.0)),
            ("ot=th:c;rv:123", Some(4.0)),
            ("ot=th:c;rv:1234567890abcx", Some(4.0)),
            ("ot=th:c,other=rv:00000000000000", Some(4.0)),
            ("vendor=x, ot=rv:1;th:0,other=y", Some(1.0)),
            ("ot=th:fd70a3d70a3d71", Some(100.0)),
            ("ot=th:ffffffffffffff", Some(262_144.0)),
            ("ot=th:fffffffffffffff", None),
            ("ot=th:", None),
            ("ot=th:x", None),
            ("ot=th:+8", None),
            ("ot=rv:8", None),
            ("th:8", None),
            ("", None),
        ] {
            let weight = of_trace_state(text.as_bytes()).map(|parts| (parts as f64 / ONE as f64 * 1e6).round() / 1e6);
            assert_eq!(weight, expected, "{text}");
        }
        assert_eq!(of_trace_state(&[0xff]), None);
    }

    #[test]
    fn only_probabilities_have_a_weight() {
        for (probability, expected) in [
            (1.0, Some(ONE)),
            (0.1, Some(10 * ONE)),
            (1e-300, Some(HEAVIEST)),
            (0.0, None),
            (-0.5, None),
            (1.5, None),
            (f64::NAN, None),
            (f64::INFINITY, None),
        ] {
            assert_eq!(of_probability(probability), expected, "{probability}");
        }
    }

    proptest! {
        #[test]
        fn any_text_gives_a_weight_within_bounds(text in "(ot=)?(th:)?[0-9a-fx+;,: ]{0,20}") {
            let weight = of_trace_state(text.as_bytes());
            prop_assert!(weight.is_none_or(|weight| (ONE..=HEAVIEST).contains(&weight)));
        }
    }
}
