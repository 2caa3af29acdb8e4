//! Rules in a form that is cheap to match: sets of rules and of conditions are bits.
//!
//! A service, a scope and a name are matched once for each distinct text, which gives a span its *candidates* by three `&`. Only
//! the conditions of candidates are read.

use conventions::{ERROR_MESSAGE, ERROR_TYPE, RULE_CONDITIONS_MAX, RULES_MAX};
use model::key_pattern::KeyPattern;

use crate::attributes::Source;
use crate::rule::{Conditions, Rule, RuleText};
use crate::span::{CONSUMER, INTERNAL};

/// A bit for each rule. The tenant's come first.
pub(crate) type RuleSet = u128;
/// A bit for each condition on an attribute, an event or an error.
pub(crate) type ConditionSet = u128;

/// Patterns are matched against so much of a value.
const VALUE_BYTES_MAX: usize = 1024;

pub(crate) fn patterns(list: &[String]) -> Vec<KeyPattern> {
    list.iter().map(|pattern| KeyPattern::new(pattern)).collect()
}

pub(crate) fn matches_any(patterns: &[KeyPattern], text: &[u8]) -> bool {
    patterns.iter().any(|pattern| pattern.matches(text))
}

/// The positions of the rules in a set, ascending.
pub(crate) fn members(set: RuleSet) -> impl Iterator<Item = usize> {
    let rests = std::iter::successors(Some(set), |rest| Some(rest & rest.wrapping_sub(1)));
    rests
        .take_while(|rest| *rest != 0)
        .map(|rest| rest.trailing_zeros() as usize)
}

/// The rules' patterns for one of a span's texts.
#[derive(Debug, Default)]
pub(crate) struct TextPatterns {
    /// The rules without a pattern.
    pub(crate) indifferent: RuleSet,
    patterns: Vec<(RuleSet, Vec<KeyPattern>)>,
}

impl TextPatterns {
    fn add(&mut self, rule: RuleSet, list: &[String]) {
        match list {
            [] => self.indifferent |= rule,
            _ => self.patterns.push((rule, patterns(list))),
        }
    }

    /// The rules that a span with this text may match. Only the patterns of the rules `among` are tried.
    pub(crate) fn accepting(&self, text: &[u8], among: RuleSet) -> RuleSet {
        let tried = self.patterns.iter().filter(|(rule, _)| rule & among != 0);
        let matching = tried.filter(|(_, patterns)| matches_any(patterns, text));
        matching.fold(self.indifferent, |rules, (rule, _)| rules | rule)
    }
}

/// A [`Source`] that owns its key.
#[derive(Debug, PartialEq, Eq)]
enum Place {
    Span(String),
    Fixed(Source<'static>),
}

/// The conditions on the values at one place.
#[derive(Debug)]
pub(crate) struct Tests {
    place: Place,
    /// The rules that have one of them.
    pub(crate) rules: RuleSet,
    conditions: Vec<(ConditionSet, Vec<KeyPattern>)>,
}

impl Tests {
    pub(crate) fn source(&self) -> Source<'_> {
        match &self.place {
            Place::Span(key) => Source::Span(key),
            Place::Fixed(source) => *source,
        }
    }

    pub(crate) fn met_by(&self, value: &[u8]) -> ConditionSet {
        let value = &value[..value.len().min(VALUE_BYTES_MAX)];
        let met = self
            .conditions
            .iter()
            .filter(|(_, patterns)| matches_any(patterns, value));
        met.fold(0, |all, (condition, _)| all | condition)
    }
}

#[derive(Debug, Default)]
pub(crate) struct RuleTable {
    pub(crate) rules: Vec<Rule>,
    pub(crate) built_in: RuleSet,
    pub(crate) services: TextPatterns,
    pub(crate) scopes: TextPatterns,
    pub(crate) names: TextPatterns,
    by_kind: [RuleSet; CONSUMER as usize + 1],
    pub(crate) tests: Vec<Tests>,
    /// By rule.
    required: Vec<ConditionSet>,
    /// The rules that require any condition.
    pub(crate) conditional: RuleSet,
    /// The rules that name error groups. They are no span's candidates.
    pub(crate) of_groups: RuleSet,
    condition_count: usize,
    /// The distinct attributes from which rules take an operation or a peer.
    pub(crate) copied_keys: Vec<String>,
}

fn condition_count(conditions: &Conditions) -> usize {
    conditions.attributes.len()
        + usize::from(!conditions.events.is_empty())
        + usize::from(!conditions.errors.is_empty())
}

impl RuleTable {
    pub(crate) fn new(own: &[Rule], built_in: Vec<Rule>) -> Self {
        let mut table = Self::default();
        for rule in own.iter().take(RULES_MAX) {
            if table.condition_count + condition_count(&rule.conditions) <= RULE_CONDITIONS_MAX {
                table.add(rule.clone());
            }
        }
        table.built_in = RuleSet::MAX << table.rules.len();
        built_in.into_iter().for_each(|rule| table.add(rule));
        table
    }

    fn add(&mut self, rule: Rule) {
        let bit: RuleSet = 1 << self.rules.len();
        let conditions = &rule.conditions;
        self.services.add(bit, &conditions.services);
        self.scopes.add(bit, &conditions.scopes);
        self.names.add(bit, &conditions.names);
        if !conditions.groups.is_empty() {
            self.of_groups |= bit;
        }
        for (kind, rules) in (0..).zip(&mut self.by_kind).filter(|_| conditions.groups.is_empty()) {
            if conditions.kinds.is_empty() || conditions.kinds.contains(&INTERNAL.max(kind)) {
                *rules |= bit;
            }
        }
        let mut required = 0;
        for (key, list) in &conditions.attributes {
            required |= self.add_condition(bit, [Place::Span(key.clone())], list);
        }
        if !conditions.events.is_empty() {
            required |= self.add_condition(bit, [Place::Fixed(Source::EventName)], &conditions.events);
        }
        if !conditions.errors.is_empty() {
            let of_span = ERROR_TYPE
                .iter()
                .chain(&ERROR_MESSAGE)
                .map(|key| Place::Span((*key).to_owned()));
            let others = [
                Source::StatusMessage,
                Source::Event("exception.type"),
                Source::Event("exception.message"),
            ];
            required |= self.add_condition(bit, of_span.chain(others.map(Place::Fixed)), &conditions.errors);
        }
        self.required.push(required);
        if required != 0 {
            self.conditional |= bit;
        }
        for text in [&rule.effects.operation, &rule.effects.peer] {
            if let Some(RuleText::Attribute(key)) = text
                && !self.copied_keys.contains(key)
            {
                self.copied_keys.push(key.clone());
            }
        }
        self.rules.push(rule);
    }

    /// Adds a condition that a value at any of the places meets, and returns its bit.
    fn add_condition(
        &mut self,
        rule: RuleSet,
        places: impl IntoIterator<Item = Place>,
        list: &[String],
    ) -> ConditionSet {
        let condition = 1 << self.condition_count;
        self.condition_count += 1;
        for place in places {
            let at = self
                .tests
                .iter()
                .position(|tests| tests.place == place)
                .unwrap_or_else(|| {
                    self.tests.push(Tests {
                        place,
                        rules: 0,
                        conditions: Vec::new(),
                    });
                    self.tests.len() - 1
                });
            self.tests[at].rules |= rule;
            self.tests[at].conditions.push((condition, patterns(list)));
        }
        condition
    }

    #[inline]
    pub(crate) fn of_kind(&self, kind: u8) -> RuleSet {
        *self
            .by_kind
            .get(usize::from(kind))
            .unwrap_or(&self.by_kind[usize::from(INTERNAL)])
    }

    /// The candidates whose conditions are all met.
    pub(crate) fn matching(&self, candidates: RuleSet, met: ConditionSet) -> RuleSet {
        let unmet = members(candidates & self.conditional).filter(|rule| self.required[*rule] & !met != 0);
        unmet.fold(candidates, |rules, rule| rules & !(1 << rule))
    }

    pub(crate) fn is_built_in(&self, rule: usize) -> bool {
        self.built_in & 1 << rule != 0
    }

    pub(crate) fn sets_failed(&self, failed: bool) -> bool {
        self.rules.iter().any(|rule| rule.effects.failed == Some(failed))
    }
}
