//! Turns the setting `classification` into the classifier's rules, once for each reload.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use classifier::{Conditions, Effects, Overrides, PeerType, Rule, RuleRole, RuleText, Rules, TenantRules};
use model::TenantId;
use parking_lot::Mutex;
use settings::LimitSettings;
use settings::classification::{self as written, Classification, Patterns};

struct Compiled {
    /// The settings that `by_tenant` was made from.
    limits: Arc<LimitSettings>,
    /// `None` stands for all tenants without a section of their own, so the settings bound the entries.
    by_tenant: BTreeMap<Option<String>, Rules>,
}

/// The rules of every tenant, which follow `limits`.
pub fn tenant_rules(limits: Arc<ArcSwap<LimitSettings>>) -> TenantRules {
    let compiled = Mutex::new(Compiled {
        limits: limits.load_full(),
        by_tenant: BTreeMap::new(),
    });
    TenantRules::new(move |tenant| {
        let compiled = &mut *compiled.lock();
        let current = limits.load_full();
        if !Arc::ptr_eq(&current, &compiled.limits) {
            compiled.by_tenant.clear();
            compiled.limits = current;
        }
        let section = compiled.limits.classification(tenant.as_str());
        let is_default = std::ptr::eq(section, &compiled.limits.defaults.classification);
        let entry = compiled
            .by_tenant
            .entry((!is_default).then(|| tenant.as_str().to_owned()));
        entry.or_insert_with(|| Rules::new(&overrides(section))).clone()
    })
}

/// For spans that may be of any of `tenants`: the rules that all of them have, or else the default ones.
pub fn shared_rules(limits: &LimitSettings, tenants: &[TenantId]) -> TenantRules {
    let mut sections = tenants.iter().map(|tenant| limits.classification(tenant.as_str()));
    let shared = sections.next().filter(|first| sections.all(|other| other == *first));
    fixed_rules(shared.unwrap_or(&limits.defaults.classification))
}

/// The rules of one section, for every tenant.
pub fn fixed_rules(section: &Classification) -> TenantRules {
    let rules = Rules::new(&overrides(section));
    TenantRules::new(move |_| rules.clone())
}

pub fn overrides(section: &Classification) -> Overrides {
    Overrides {
        rules: section.rules.iter().map(rule).collect(),
        health_checks: section.health_checks.clone(),
        not_health_checks: section.not_health_checks.clone(),
        failure_codes: section.failure_codes.clone(),
        success_codes: section.success_codes.clone(),
    }
}

fn rule(rule: &written::Rule) -> Rule {
    let conditions = &rule.conditions;
    let effects = &rule.effects;
    let list = |patterns: &Option<Patterns>| patterns.clone().map_or_else(Vec::new, |Patterns(list)| list);
    let text = |fixed: &Option<String>, key: &Option<String>| {
        fixed
            .clone()
            .map(RuleText::Fixed)
            .or(key.clone().map(RuleText::Attribute))
    };
    Rule {
        name: rule.name.clone(),
        conditions: Conditions {
            services: list(&conditions.service),
            scopes: list(&conditions.scope),
            names: list(&conditions.name),
            kinds: Vec::from_iter(conditions.kind.map(|kind| kind as u8)),
            attributes: conditions
                .attributes
                .iter()
                .map(|(key, Patterns(list))| (key.clone(), list.clone()))
                .collect(),
            events: list(&conditions.event),
            errors: list(&conditions.error),
            groups: list(&conditions.group),
        },
        effects: Effects {
            role: effects.role.and_then(role),
            failed: effects.failed,
            operation: text(&effects.operation, &effects.operation_attribute),
            peer: text(&effects.peer, &effects.peer_attribute),
            peer_type: effects.peer_type.and_then(peer_type),
            records_escape_twice: false,
        },
    }
}

fn role(role: written::Role) -> Option<RuleRole> {
    match role {
        written::Role::Request => Some(RuleRole::Request),
        written::Role::Call => Some(RuleRole::Call),
        written::Role::HealthCheck => Some(RuleRole::HealthCheck),
        written::Role::Detail => Some(RuleRole::Detail),
        written::Role::Connection => Some(RuleRole::Connection),
        written::Role::Poll => Some(RuleRole::Poll),
        _ => None,
    }
}

fn peer_type(peer: written::PeerType) -> Option<PeerType> {
    match peer {
        written::PeerType::Host => Some(PeerType::Host),
        written::PeerType::Database => Some(PeerType::Database),
        written::PeerType::Queue => Some(PeerType::Queue),
        _ => None,
    }
}
