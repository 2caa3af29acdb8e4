//! Finds the rules that match a span, and the effects that they have together: its *ruling*.

use hashbrown::HashMap;
use model::ValueRef;

use crate::Classifier;
use crate::rule::{Effects, PeerType, RuleRole, RuleText};
use crate::rule_table::{RuleSet, members};
use crate::span::{Name, Span};
use crate::verdict::SpanClassification;

/// The part of a ruling that the general rules read.
#[derive(Debug, Clone, Copy, Default)]
pub struct RulingFacts {
    /// An index into [`Rulings::all`]; 0 if no rule matches.
    pub(crate) ruling: u32,
    pub(crate) role: Option<RuleRole>,
    pub(crate) failed: Option<bool>,
    pub(crate) peer_type: Option<PeerType>,
    pub(crate) records_escape_twice: bool,
    /// A matching rule sets `failed: true`, even if an earlier one decides otherwise.
    pub(crate) may_fail: bool,
    pub(crate) has_operation: bool,
    pub(crate) has_peer: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Ruling {
    ruled: RulingFacts,
    /// The rules that have an effect.
    deciding: RuleSet,
    /// The tenant's rule says whether the span is a health check.
    is_health_check: Option<bool>,
    operation: Option<Name>,
    peer: Option<u32>,
    /// Indexes into the table's `copied_keys`.
    pub(crate) operation_key: Option<usize>,
    pub(crate) peer_key: Option<usize>,
}

/// The rules that accept each service, scope and name, and the distinct rulings so far.
#[derive(Debug)]
pub(crate) struct Rulings {
    /// By the numbers of services and of texts. Only those that were used as such are filled in.
    pub(crate) by_service: Vec<RuleSet>,
    pub(crate) by_scope: Vec<RuleSet>,
    pub(crate) by_name: Vec<RuleSet>,
    pub(crate) all: Vec<Ruling>,
    numbers: HashMap<RuleSet, u32>,
}

impl Rulings {
    pub(crate) fn new() -> Self {
        Self {
            by_service: Vec::new(),
            by_scope: Vec::new(),
            by_name: Vec::new(),
            all: vec![Ruling::default()],
            numbers: HashMap::new(),
        }
    }
}

pub(crate) fn set_at(list: &mut Vec<RuleSet>, number: u32, rules: RuleSet) {
    let at = number as usize;
    if list.len() <= at {
        list.resize(at + 1, 0);
    }
    list[at] = rules;
}

impl Classifier {
    /// The rules whose service, scope, name and kind the span has.
    #[inline]
    pub(crate) fn candidates(&self, span: &Span) -> RuleSet {
        let table = self.rules.table();
        let at = |list: &[RuleSet], number: u32| list.get(number as usize).copied();
        table.of_kind(span.kind)
            & at(&self.rulings.by_name, span.name.text).unwrap_or(table.names.indifferent)
            & at(&self.rulings.by_scope, span.library.text).unwrap_or(table.scopes.indifferent)
            & at(&self.rulings.by_service, span.service).unwrap_or(table.services.indifferent)
    }

    pub(crate) fn ruling_of(&self, span: &Span) -> &Ruling {
        &self.rulings.all[span.ruled.ruling as usize]
    }

    /// Gives the span the effects of the rules that it matches.
    pub(crate) fn apply(&mut self, matching: RuleSet, span: &mut Span) {
        let ruling = self.ruling(matching);
        span.ruled = ruling.ruled;
        if let Some(operation) = ruling.operation {
            span.set_ruled_operation(operation);
        }
        if let Some(peer) = ruling.peer {
            span.set_ruled_peer(peer);
        }
        span.is_health_check = ruling.is_health_check;
    }

    /// Adds a rule that sets only `failed` to those that the span matches.
    pub(crate) fn apply_failed(&mut self, rule: usize, span: &mut Span) {
        let ruled = self.ruling(self.ruling_of(span).deciding | 1 << rule).ruled;
        span.ruled.ruling = ruled.ruling;
        span.ruled.failed = ruled.failed;
    }

    fn ruling(&mut self, matching: RuleSet) -> &Ruling {
        let number = match self.rulings.numbers.get(&matching) {
            Some(known) => *known,
            None => self.add_ruling(matching),
        };
        &self.rulings.all[number as usize]
    }

    fn add_ruling(&mut self, matching: RuleSet) -> u32 {
        let rules = std::sync::Arc::clone(&self.rules);
        let table = rules.table();
        let effects_of = |rule: usize| &table.rules[rule].effects;
        let mut deciding = 0;
        let mut first_with = |is_set: fn(&Effects) -> bool| {
            let rule = members(matching).find(|rule| is_set(effects_of(*rule)))?;
            deciding |= 1 << rule;
            Some(rule)
        };
        let role_rule = first_with(|effects| effects.role.is_some());
        let role = role_rule.and_then(|rule| effects_of(rule).role);
        let operation =
            first_with(|effects| effects.operation.is_some()).and_then(|rule| effects_of(rule).operation.as_ref());
        let peer = first_with(|effects| effects.peer.is_some()).and_then(|rule| effects_of(rule).peer.as_ref());
        let number = self.rulings.all.len() as u32;
        let ruled = RulingFacts {
            ruling: number,
            role,
            failed: first_with(|effects| effects.failed.is_some()).and_then(|rule| effects_of(rule).failed),
            peer_type: first_with(|effects| effects.peer_type.is_some()).and_then(|rule| effects_of(rule).peer_type),
            records_escape_twice: first_with(|effects| effects.records_escape_twice).is_some(),
            may_fail: members(matching).any(|rule| effects_of(rule).failed == Some(true)),
            ..RulingFacts::default()
        };
        let key_of = |text: Option<&RuleText>| match text? {
            RuleText::Attribute(key) => table.copied_keys.iter().position(|known| known == key),
            RuleText::Fixed(_) => None,
        };
        let ruling = Ruling {
            ruled,
            deciding,
            is_health_check: match role {
                Some(RuleRole::HealthCheck) => Some(true),
                Some(RuleRole::Request) if role_rule.is_some_and(|rule| !table.is_built_in(rule)) => Some(false),
                _ => None,
            },
            operation: fixed(operation).map(|text| self.name(text)),
            peer: fixed(peer).map(|text| self.number(ValueRef::String(text))),
            operation_key: key_of(operation),
            peer_key: key_of(peer),
        };
        self.rulings.all.push(ruling);
        self.rulings.numbers.insert(matching, number);
        number
    }

    /// The positions of the tenant's rules that have an effect on the span.
    pub fn own_rules(&self, verdict: &SpanClassification) -> impl Iterator<Item = usize> {
        members(self.rulings.all[verdict.ruling as usize].deciding & !self.rules.table().built_in)
    }

    /// The rules that have decided the verdict: the tenant's by their names, and then the built-in ones.
    pub fn rule_names(&self, verdict: &SpanClassification) -> Vec<String> {
        let table = self.rules.table();
        let built_in = |name: &str| format!("{name} (built-in)");
        let name_of = |rule: usize| match table.is_built_in(rule) {
            true => built_in(&table.rules[rule].name),
            false => table.rules[rule].name.clone(),
        };
        let ruling = &self.rulings.all[verdict.ruling as usize];
        let mut names = Vec::from_iter(members(ruling.deciding).map(name_of));
        let listed_as_probe = verdict
            .operation
            .is_health_check
            .filter(|_| verdict.is_served() && ruling.is_health_check.is_none());
        let lists = [
            listed_as_probe.map(|is_listed| {
                if is_listed {
                    "health_checks"
                } else {
                    "not_health_checks"
                }
            }),
            verdict
                .fails_by_list
                .map(|fails| if fails { "failure_codes" } else { "success_codes" }),
        ];
        names.extend(lists.into_iter().flatten().map(str::to_owned));
        names.extend(verdict.basis.map(|basis| built_in(basis.word())));
        names.extend(verdict.has_expected_error.then(|| built_in("expected-error")));
        names
    }
}

fn fixed(text: Option<&RuleText>) -> Option<&[u8]> {
    match text? {
        RuleText::Fixed(text) => Some(text.as_bytes()),
        RuleText::Attribute(_) => None,
    }
}
