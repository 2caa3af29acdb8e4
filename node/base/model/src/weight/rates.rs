//! Vivace's own member of `tracestate`, such as `vivace=span:0.1;trace:0.25;ingest:0.5`. It comes first, so that its absence is cheap
//! to see.

use super::{HEAVIEST, ONE, of_probability};

/// The attribute in which Jaeger's clients put the sampling rate of a trace. Only its root has it.
pub const JAEGER_RATE_KEY: &str = "sampler.param";
/// The same attribute in OpenTelemetry's remote sampler for Go.
pub const REMOTE_SAMPLER_RATE_KEY: &str = "jaeger.sampler.param";
/// The attribute that Vivace adds to a root whose SDK has sampled by a served strategy, and has not stated the rate.
pub const ASSUMED_RATE_KEY: &str = "vivace.sampler.assumed_rate";
/// A span that weighs its whole trace has one of these attributes, so a block without them has no such span.
pub const TRACE_RATE_KEYS: [&str; 3] = [JAEGER_RATE_KEY, REMOTE_SAMPLER_RATE_KEY, ASSUMED_RATE_KEY];
const MEMBER: &str = "vivace=";
const OF_SPAN: &str = "span:";
const OF_TRACE: &str = "trace:";
const AT_INGEST: &str = "ingest:";

/// The probabilities with which a span was kept.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Rates {
    /// By the sender, for this span.
    pub of_span: Option<f64>,
    /// By the sender, for the span's whole trace.
    pub of_trace: Option<f64>,
    /// By sampling at ingestion, for this span.
    pub at_ingest: Option<f64>,
}

impl Rates {
    /// `None` if the `tracestate` lacks the member.
    pub fn read(trace_state: &[u8]) -> Option<Self> {
        let rest = trace_state.strip_prefix(MEMBER.as_bytes())?;
        let value = std::str::from_utf8(rest).ok()?.split(',').next()?;
        let rate = |name: &str| {
            let digits = value.split(';').find_map(|pair| pair.strip_prefix(name))?;
            digits.parse().ok().filter(|rate| of_probability(*rate).is_some())
        };
        Some(Self {
            of_span: rate(OF_SPAN),
            of_trace: rate(OF_TRACE),
            at_ingest: rate(AT_INGEST),
        })
    }

    /// Whether a `tracestate` weighs the other spans of its trace too.
    pub fn weigh_trace(trace_state: &[u8]) -> bool {
        Self::read(trace_state).is_some_and(|rates| rates.of_trace.is_some())
    }

    /// The `tracestate` with these rates; `None` if they add nothing to it.
    ///
    /// A span from an export has the member already, and keeps its sender's rates. Every cluster selects traces by the same hash, so
    /// a span that two of them have sampled was kept at the lower of their rates.
    pub fn added_to(self, trace_state: &[u8]) -> Option<Vec<u8>> {
        let known = Self::read(trace_state);
        let former = known.unwrap_or_default();
        let of_sender = match former.of_span.or(former.of_trace) {
            Some(_) => former,
            None => self,
        };
        let at_ingest = former.at_ingest.into_iter().chain(self.at_ingest).reduce(f64::min);
        let member = Self { at_ingest, ..of_sender }.member();
        if member == former.member() {
            return None;
        }
        let others = match known {
            Some(_) => trace_state.splitn(2, |byte| *byte == b',').nth(1).unwrap_or_default(),
            None => trace_state,
        };
        let separator: &[u8] = if others.is_empty() { b"" } else { b"," };
        Some([member.as_bytes(), separator, others].concat())
    }

    /// Has only the probabilities below 1.
    fn member(self) -> String {
        let rates = [
            (OF_SPAN, self.of_span),
            (OF_TRACE, self.of_trace),
            (AT_INGEST, self.at_ingest),
        ];
        let pairs = rates.into_iter().filter_map(|(name, rate)| {
            let rate = rate.filter(|rate| of_probability(*rate) > Some(ONE))?;
            // A smaller rate has the same weight, and may have hundreds of digits.
            Some(format!("{name}{}", rate.max(ONE as f64 / HEAVIEST as f64)))
        });
        format!("{MEMBER}{}", Vec::from_iter(pairs).join(";"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::weight::of_trace_state;

    proptest! {
        #[test]
        fn a_span_is_weighted_once_by_its_threshold_or_else_by_its_rate(
            rate in prop_oneof![1e-9..0.999, Just(1e-300)],
            is_of_trace: bool,
            (sent, threshold) in prop::sample::select(vec![
                ("", None), ("a=b", None), ("ot=th:c", Some(4 * ONE)), ("a=b,ot=rv:1", None), ("ot=th:c;rv:00000000000001", None),
            ]),
        ) {
            let rates = Rates {
                of_span: (!is_of_trace).then_some(rate),
                of_trace: is_of_trace.then_some(rate),
                at_ingest: None,
            };
            let stored = rates.added_to(sent.as_bytes()).unwrap();
            prop_assert!(stored.ends_with(sent.as_bytes()) && stored.len() < 80);
            prop_assert_eq!(of_trace_state(&stored), threshold.or(of_probability(rate)));
            prop_assert_eq!(Rates::weigh_trace(&stored), is_of_trace);
            prop_assert_eq!(rates.added_to(&stored), None);
        }

        #[test]
        fn any_member_gives_a_weight_within_bounds(text in "vivace=((span|trace|ingest):[0-9.e+NaInf-]{0,6}[;,]?){0,3}") {
            let weight = of_trace_state(text.as_bytes());
            prop_assert!(weight.is_none_or(|weight| (ONE..=HEAVIEST).contains(&weight)));
        }
    }

    #[test]
    fn a_span_that_is_sampled_again_has_the_lower_rate_and_keeps_the_rest() {
        let rates = Rates {
            at_ingest: Some(0.1),
            ..Rates::default()
        };
        for (sent, expected) in [
            ("", Some("vivace=ingest:0.1")),
            (
                "ot=th:8;rv:90000000000000",
                Some("vivace=ingest:0.1,ot=th:8;rv:90000000000000"),
            ),
            ("vivace=trace:0.5,a=b,c=d", Some("vivace=trace:0.5;ingest:0.1,a=b,c=d")),
            ("vivace=ingest:0.5", Some("vivace=ingest:0.1")),
            ("vivace=nonsense,a=b", Some("vivace=ingest:0.1,a=b")),
            ("vivace=ingest:0.1", None),
            ("vivace=ingest:0.01", None),
        ] {
            let stored = rates.added_to(sent.as_bytes());
            assert_eq!(stored.as_deref(), expected.map(str::as_bytes), "{sent}");
        }
    }

    #[test]
    fn only_a_probability_below_one_is_added() {
        for rate in [1.0, 0.0, -0.5, 2.0, f64::NAN] {
            let rates = Rates {
                of_span: Some(rate),
                of_trace: Some(rate),
                at_ingest: Some(rate),
            };
            assert_eq!(rates.added_to(b""), None, "{rate}");
        }
    }
}
