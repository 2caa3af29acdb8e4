//! Vivace's own member of `tracestate`, such as `vivace=span:0.1;trace:0.25`. It comes first, so that its absence is cheap to see.

use super::{HEAVIEST, ONE, of_probability};

/// The attribute in which Jaeger's clients put the sampling rate of a trace. Only its root has it.
pub const JAEGER_RATE_KEY: &str = "sampler.param";
const MEMBER: &str = "vivace=";
const OF_SPAN: &str = "span:";
const OF_TRACE: &str = "trace:";

/// The probabilities with which a sender says that it has kept a span, and the span's whole trace.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Rates {
    pub of_span: Option<f64>,
    pub of_trace: Option<f64>,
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
        })
    }

    /// Whether a `tracestate` weighs the other spans of its trace too.
    pub fn weigh_trace(trace_state: &[u8]) -> bool {
        Self::read(trace_state).is_some_and(|rates| rates.of_trace.is_some())
    }

    /// The `tracestate` with these rates. `None` if no rate is a probability below 1, or if it has the member already, as a span
    /// from an export does.
    pub fn added_to(self, trace_state: &[u8]) -> Option<Vec<u8>> {
        let mut pairs = Vec::new();
        for (name, rate) in [(OF_SPAN, self.of_span), (OF_TRACE, self.of_trace)] {
            if let Some(rate) = rate.filter(|rate| of_probability(*rate) > Some(ONE)) {
                // A smaller rate has the same weight, and may have hundreds of digits.
                pairs.push(format!("{name}{}", rate.max(ONE as f64 / HEAVIEST as f64)));
            }
        }
        if pairs.is_empty() || Self::read(trace_state).is_some() {
            return None;
        }
        let separator = if trace_state.is_empty() { "" } else { "," };
        Some(
            [
                format!("{MEMBER}{}{separator}", pairs.join(";")).as_bytes(),
                trace_state,
            ]
            .concat(),
        )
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
            };
            let stored = rates.added_to(sent.as_bytes()).unwrap();
            prop_assert!(stored.ends_with(sent.as_bytes()) && stored.len() < 80);
            prop_assert_eq!(of_trace_state(&stored), threshold.or(of_probability(rate)));
            prop_assert_eq!(Rates::weigh_trace(&stored), is_of_trace);
            prop_assert_eq!(rates.added_to(&stored), None);
        }

        #[test]
        fn any_member_gives_a_weight_within_bounds(text in "vivace=((span|trace):[0-9.e+NaInf-]{0,6}[;,]?){0,3}") {
            let weight = of_trace_state(text.as_bytes());
            prop_assert!(weight.is_none_or(|weight| (ONE..=HEAVIEST).contains(&weight)));
        }
    }

    #[test]
    fn only_a_probability_below_one_is_added() {
        for rate in [1.0, 0.0, -0.5, 2.0, f64::NAN] {
            let rates = Rates {
                of_span: Some(rate),
                of_trace: Some(rate),
            };
            assert_eq!(rates.added_to(b""), None, "{rate}");
        }
    }
}
