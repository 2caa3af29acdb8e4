//! Filter policies, which select the spans that are counted.

use std::sync::Arc;

use conventions::go_regex::Pattern;
use regex::Regex;
use settings::span_metrics::processors::{FilterPolicy, MatchType, PolicyMatch, PolicyValue};

use crate::attributes::{Attribute, Sources};
use crate::label_cache::SpanValues;
use crate::names::{KINDS, STATUSES};

/// Filter policies, compiled for matching spans.
#[derive(Debug, Default)]
pub(crate) struct Filter(Vec<Policy>);

#[derive(Debug)]
struct Policy {
    include: Option<Vec<Condition>>,
    include_any: Option<Vec<Condition>>,
    exclude: Option<Vec<Condition>>,
}

#[derive(Debug)]
struct Condition {
    field: Field,
    matcher: Matcher,
}

#[derive(Debug)]
enum Field {
    Resource(Box<str>),
    Span(Attribute),
    Name,
    Kind,
    Status,
}

#[derive(Debug)]
enum Matcher {
    Text(Box<str>),
    Pattern(Regex),
    /// An invalid pattern, which the validation of settings rejects.
    Invalid,
}

impl Filter {
    pub(crate) fn new(policies: &[FilterPolicy], sources: &mut Sources) -> Self {
        let mut conditions = |part: &Option<PolicyMatch>| part.as_ref().map(|part| compile(part, sources));
        let policy = |policy: &FilterPolicy| Policy {
            include: conditions(&policy.include),
            include_any: conditions(&policy.include_any),
            exclude: conditions(&policy.exclude),
        };
        Self(policies.iter().map(policy).collect())
    }

    /// Whether a span is counted: it must pass every policy.
    pub(crate) fn admits(&self, span_values: &SpanValues<'_>) -> bool {
        let holds = |condition: &Condition| condition.holds(span_values);
        self.0.iter().all(|policy| {
            policy.include.as_ref().is_none_or(|all| all.iter().all(holds))
                && policy.include_any.as_ref().is_none_or(|any| any.iter().any(holds))
                && !policy.exclude.as_ref().is_some_and(|all| all.iter().all(holds))
        })
    }
}

fn compile(part: &PolicyMatch, sources: &mut Sources) -> Vec<Condition> {
    let conditions = part.attributes.iter().map(|attribute| {
        let field = match attribute.key.as_str() {
            "name" => Field::Name,
            "kind" => Field::Kind,
            "status" => Field::Status,
            key => match key.strip_prefix("resource.") {
                Some(key) => Field::Resource(key.into()),
                None => Field::Span(sources.attribute(key.strip_prefix("span.").unwrap_or(key))),
            },
        };
        let text = match &attribute.value {
            PolicyValue::Bool(value) => value.to_string(),
            PolicyValue::Int(value) => value.to_string(),
            PolicyValue::Double(value) => value.to_string(),
            PolicyValue::Text(value) => value.clone(),
        };
        let matcher = match part.match_type {
            MatchType::Strict => Matcher::Text(text.into()),
            MatchType::Regex => Regex::new(Pattern::new(&text).text()).map_or(Matcher::Invalid, Matcher::Pattern),
        };
        Condition { field, matcher }
    });
    conditions.collect()
}

impl Condition {
    fn holds(&self, span_values: &SpanValues<'_>) -> bool {
        let text = |text: Option<&Arc<str>>| text.is_some_and(|text| self.matcher.matches(text));
        let named = |names: &[&str], number: u8| {
            names
                .get(usize::from(number))
                .is_some_and(|name| self.matcher.matches(name))
        };
        match &self.field {
            Field::Resource(key) => text(span_values.resource.get(key)),
            Field::Span(attribute) => text(attribute.of_span(span_values).as_ref()),
            Field::Name => self.matcher.matches(span_values.name),
            Field::Kind => named(&KINDS, span_values.kind),
            Field::Status => named(&STATUSES, span_values.status),
        }
    }
}

impl Matcher {
    fn matches(&self, text: &str) -> bool {
        match self {
            Self::Text(matcher) => **matcher == *text,
            Self::Pattern(pattern) => pattern.is_match(text),
            Self::Invalid => false,
        }
    }
}
