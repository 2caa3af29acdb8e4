//! Translates the filter policies of span metrics, in which `include_any` has another meaning in Tempo.
//!
//! Tempo counts a span that matches all attributes of any one `include_any`, or else all of its `include` policies: a
//! disjunction of conjunctions. Vivace counts a span that passes every policy, and its `include_any` needs one attribute
//! to match: a conjunction of disjunctions. The distributive law turns the first form into the second.
//!
//! **Always holds:** the translated policies count the same spans, or the key is unsupported.

use serde_json::Value;
use settings::span_metrics::processors::{FilterPolicy, MatchType, PolicyAttribute, PolicyMatch, PolicyValue};

use crate::keys::Outcome;

/// The settings accept no more.
const POLICIES_MAX: usize = 50;

#[derive(Debug, Clone)]
struct Condition {
    match_type: MatchType,
    attribute: PolicyAttribute,
}

pub(crate) fn translate(value: &Value) -> Result<Value, Outcome> {
    let policies: Vec<FilterPolicy> =
        serde_json::from_value(value.clone()).map_err(|_| Outcome::unsupported("the value is not understood"))?;
    let mut alternatives: Vec<Vec<Condition>> = policies
        .iter()
        .filter_map(|policy| policy.include_any.as_ref())
        .map(conditions)
        .collect();
    if alternatives.is_empty() {
        return Ok(value.clone());
    }
    let includes: Vec<_> = policies.iter().filter_map(|policy| policy.include.as_ref()).collect();
    if !includes.is_empty() {
        alternatives.push(includes.into_iter().flat_map(conditions).collect());
    }
    let clauses = distribute(&alternatives)
        .ok_or_else(|| Outcome::unsupported(&format!("its include_any needs more than {POLICIES_MAX} policies")))?;
    let inclusions = clauses.into_iter().map(|clause| FilterPolicy {
        include_any: Some(any_of(clause)),
        ..FilterPolicy::default()
    });
    let exclusions = policies
        .into_iter()
        .filter(|policy| policy.exclude.is_some())
        .map(|policy| FilterPolicy {
            exclude: policy.exclude,
            ..FilterPolicy::default()
        });
    let translated: Vec<_> = inclusions.chain(exclusions).collect();
    Ok(serde_json::to_value(translated).expect("policies are plain data"))
}

fn conditions(part: &PolicyMatch) -> Vec<Condition> {
    let attributes = part.attributes.iter().cloned();
    attributes
        .map(|attribute| Condition {
            match_type: part.match_type,
            attribute,
        })
        .collect()
}

/// Every way to choose one condition from each alternative; `None` if there are too many.
fn distribute(alternatives: &[Vec<Condition>]) -> Option<Vec<Vec<Condition>>> {
    if alternatives.len() > POLICIES_MAX {
        return None;
    }
    let mut clauses = vec![Vec::new()];
    for alternative in alternatives {
        if clauses.len() * alternative.len() > POLICIES_MAX {
            return None;
        }
        let extended = clauses.iter().flat_map(|clause: &Vec<Condition>| {
            alternative
                .iter()
                .map(|condition| [clause.as_slice(), std::slice::from_ref(condition)].concat())
        });
        clauses = extended.collect();
    }
    Some(clauses)
}

/// A policy has one `match_type`, so strict conditions become patterns if they stand beside one.
fn any_of(clause: Vec<Condition>) -> PolicyMatch {
    let has_pattern = clause.iter().any(|condition| condition.match_type == MatchType::Regex);
    let attributes = clause.into_iter().map(|condition| match condition.match_type {
        MatchType::Strict if has_pattern => as_pattern(condition.attribute),
        MatchType::Strict | MatchType::Regex => condition.attribute,
    });
    PolicyMatch {
        match_type: if has_pattern {
            MatchType::Regex
        } else {
            MatchType::Strict
        },
        attributes: attributes.collect(),
    }
}

fn as_pattern(attribute: PolicyAttribute) -> PolicyAttribute {
    let text = match attribute.value {
        PolicyValue::Bool(value) => value.to_string(),
        PolicyValue::Int(value) => value.to_string(),
        PolicyValue::Double(value) => value.to_string(),
        PolicyValue::Text(value) => value,
    };
    PolicyAttribute {
        key: attribute.key,
        value: PolicyValue::Text(format!("^{}$", regex::escape(&text))),
    }
}
