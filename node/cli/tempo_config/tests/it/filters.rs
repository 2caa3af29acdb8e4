//! Translated filter policies count the spans that Tempo's count, by a model of each system's rule.

use proptest::prelude::*;
use serde_json::json;
use settings::span_metrics::processors::{FilterPolicy, MatchType, PolicyAttribute, PolicyMatch, PolicyValue};
use tempo_config::KeyTranslation;

use crate::translated;

const ATTRIBUTES: u8 = 4;

/// Bit N of `span` says whether its attribute `span.N` is `a.b`. Otherwise it is `axb`.
fn matches(part: &PolicyMatch, span: u8) -> impl Iterator<Item = bool> {
    part.attributes.iter().map(move |attribute| {
        let bit: u8 = attribute.key.strip_prefix("span.").unwrap().parse().unwrap();
        let actual = if (span >> bit) & 1 == 1 { "a.b" } else { "axb" };
        let PolicyValue::Text(wanted) = &attribute.value else {
            panic!("{attribute:?}")
        };
        match part.match_type {
            MatchType::Strict => wanted == actual,
            MatchType::Regex => regex::Regex::new(wanted).unwrap().is_match(actual),
        }
    })
}

fn counts_in_tempo(policies: &[FilterPolicy], span: u8) -> bool {
    let all = |part: &PolicyMatch| matches(part, span).all(|holds| holds);
    let includes: Vec<bool> = policies
        .iter()
        .filter_map(|policy| policy.include.as_ref())
        .map(all)
        .collect();
    let additions: Vec<bool> = policies
        .iter()
        .filter_map(|policy| policy.include_any.as_ref())
        .map(all)
        .collect();
    let is_excluded = policies.iter().filter_map(|policy| policy.exclude.as_ref()).any(all);
    let is_included = if includes.is_empty() {
        additions.is_empty()
    } else {
        !includes.contains(&false)
    };
    !is_excluded && (is_included || additions.contains(&true))
}

fn counts_in_vivace(policies: &[FilterPolicy], span: u8) -> bool {
    let all = |part: &PolicyMatch| matches(part, span).all(|holds| holds);
    policies.iter().all(|policy| {
        policy.include.as_ref().is_none_or(all)
            && policy
                .include_any
                .as_ref()
                .is_none_or(|part| matches(part, span).any(|holds| holds))
            && !policy.exclude.as_ref().is_some_and(all)
    })
}

fn policy() -> impl Strategy<Value = FilterPolicy> {
    (0..3, any::<bool>(), prop::collection::vec(0..ATTRIBUTES, 1..3)).prop_map(|(kind, is_pattern, bits)| {
        let value = PolicyValue::Text(if is_pattern { "[.]" } else { "a.b" }.to_owned());
        let attributes = bits.iter().map(|bit| PolicyAttribute {
            key: format!("span.{bit}"),
            value: value.clone(),
        });
        let match_type = if is_pattern {
            MatchType::Regex
        } else {
            MatchType::Strict
        };
        let part = PolicyMatch {
            match_type,
            attributes: attributes.collect(),
        };
        FilterPolicy {
            include: (kind == 0).then(|| part.clone()),
            include_any: (kind == 1).then(|| part.clone()),
            exclude: (kind == 2).then_some(part),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn the_same_spans_are_counted(policies in prop::collection::vec(policy(), 1..5)) {
        let config = json!({"metrics_generator": {"processor": {"span_metrics": {"filter_policies": policies}}}});
        let result = translated(&config.to_string(), None);
        prop_assert_eq!(result.report.count(KeyTranslation::Translated), 1);
        let ours = result.settings.span_metrics.defaults.span_metrics.filter_policies;
        for span in 0..1 << ATTRIBUTES {
            prop_assert_eq!(counts_in_vivace(&ours, span), counts_in_tempo(&policies, span), "span {:04b}", span);
        }
    }
}
