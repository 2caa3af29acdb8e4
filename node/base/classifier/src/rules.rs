//! A tenant's overrides of the built-in rules, and the id by which stored counts name the rules that made them.

use std::fmt;
use std::sync::Arc;

use conventions::StatusCode;
use model::TenantId;
use model::key_pattern::KeyPattern;
use model::proto::{write_sized, write_varint};

/// The version of the built-in rules.
const VERSION: u64 = 2;

/// Equal ids mean equal verdicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RulesId(pub u64);

impl RulesId {
    /// The rules of version 0.3, or a mixture of several.
    pub const OTHER: Self = Self(1);
}

/// Operations are patterns in which `*` stands for any text. Codes are read by [`StatusCode::parse`].
#[derive(Debug, Clone, Copy, Default)]
pub struct Overrides<'a> {
    pub health_checks: &'a [String],
    /// Takes precedence over `health_checks`.
    pub not_health_checks: &'a [String],
    /// Takes precedence over `success_codes`.
    pub failure_codes: &'a [String],
    pub success_codes: &'a [String],
}

#[derive(Debug)]
pub struct Rules {
    id: RulesId,
    health_checks: Vec<KeyPattern>,
    not_health_checks: Vec<KeyPattern>,
    failure_codes: Vec<StatusCode>,
    success_codes: Vec<StatusCode>,
}

impl Default for Rules {
    fn default() -> Self {
        Self::new(Overrides::default())
    }
}

impl Rules {
    pub fn new(overrides: Overrides<'_>) -> Self {
        let Overrides {
            health_checks,
            not_health_checks,
            failure_codes,
            success_codes,
        } = overrides;
        let mut hashed = Vec::new();
        for list in [health_checks, not_health_checks, failure_codes, success_codes] {
            let mut sorted = Vec::from_iter(list);
            sorted.sort_unstable();
            write_varint(&mut hashed, list.len() as u64);
            sorted.iter().for_each(|text| write_sized(&mut hashed, text.as_bytes()));
        }
        let patterns = |list: &[String]| list.iter().map(|pattern| KeyPattern::new(pattern)).collect();
        let codes = |list: &[String]| list.iter().filter_map(|code| StatusCode::parse(code)).collect();
        Self {
            id: RulesId(twox_hash::XxHash3_64::oneshot_with_seed(VERSION, &hashed)),
            health_checks: patterns(health_checks),
            not_health_checks: patterns(not_health_checks),
            failure_codes: codes(failure_codes),
            success_codes: codes(success_codes),
        }
    }

    pub fn id(&self) -> RulesId {
        self.id
    }

    /// `None`: the built-in rules decide.
    pub(crate) fn is_health_check(&self, operation: &str) -> Option<bool> {
        let is_in = |patterns: &[KeyPattern]| patterns.iter().any(|pattern| pattern.matches(operation.as_bytes()));
        if is_in(&self.not_health_checks) {
            return Some(false);
        }
        is_in(&self.health_checks).then_some(true)
    }

    /// `None`: the built-in rules decide.
    pub(crate) fn is_failure(&self, code: StatusCode) -> Option<bool> {
        if self.failure_codes.contains(&code) {
            return Some(true);
        }
        self.success_codes.contains(&code).then_some(false)
    }
}

type LookUp = dyn Fn(&TenantId) -> Rules + Send + Sync;

/// The rules of every tenant. The default has no overrides.
#[derive(Clone, Default)]
pub struct TenantRules(Option<Arc<LookUp>>);

impl TenantRules {
    pub fn new(look_up: impl Fn(&TenantId) -> Rules + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(look_up)))
    }

    pub fn of(&self, tenant: &TenantId) -> Arc<Rules> {
        Arc::new(self.0.as_ref().map_or_else(Rules::default, |look_up| look_up(tenant)))
    }
}

impl fmt::Debug for TenantRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TenantRules")
    }
}
