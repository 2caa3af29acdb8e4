//! A tenant's overrides together with the built-in rules, and the id by which stored counts name the rules that made them.

use std::fmt;
use std::sync::{Arc, LazyLock};

use conventions::StatusCode;
use fingerprint::GroupingVersion;
use model::TenantId;
use model::key_pattern::KeyPattern;

use crate::libraries;
use crate::rule::{Rule, write_list};
use crate::rule_table::{RuleTable, matches_any, patterns};

/// The version of the built-in rules.
const VERSION: u64 = 4;
const GROUPING: u64 = GroupingVersion::NEWEST as u64;

static BUILT_IN: LazyLock<Rules> = LazyLock::new(|| Rules::new(&Overrides::default()));

/// Equal ids mean equal verdicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RulesId(pub u64);

impl RulesId {
    /// The rules of counts in format 1, or a mixture of several.
    pub const OTHER: Self = Self(1);

    /// The id that counts name: it also tells how errors were grouped. It is the rules' own id plus the version of the grouping.
    #[must_use]
    pub fn with_grouping(self) -> Self {
        Self(self.0.wrapping_add(GROUPING))
    }

    /// Whether counts with this id were made by `rules`, with today's grouping of errors or an earlier one.
    pub fn is_of_any_grouping(self, rules: Self) -> bool {
        self.0.wrapping_sub(rules.0) <= GROUPING
    }

    /// The id of the sum of two counts. Of two groupings it names the earlier.
    #[must_use]
    pub fn mixed_with(self, other: Self) -> Self {
        match [self, other] {
            [one, other] | [other, one] if other.is_of_any_grouping(one) => one,
            _ => Self::OTHER,
        }
    }
}

/// Operations are patterns in which `*` stands for any text. Codes are read by [`StatusCode::parse`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// Take precedence over the lists. Those beyond [`conventions::RULES_MAX`] or [`conventions::RULE_CONDITIONS_MAX`] are ignored.
    pub rules: Vec<Rule>,
    pub health_checks: Vec<String>,
    /// Takes precedence over `health_checks`.
    pub not_health_checks: Vec<String>,
    /// Takes precedence over `success_codes`.
    pub failure_codes: Vec<String>,
    pub success_codes: Vec<String>,
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Rules(Arc<Compiled>);

#[derive(Debug)]
struct Compiled {
    id: RulesId,
    table: RuleTable,
    health_checks: Vec<KeyPattern>,
    not_health_checks: Vec<KeyPattern>,
    failure_codes: Vec<StatusCode>,
    success_codes: Vec<StatusCode>,
}

impl Default for Rules {
    fn default() -> Self {
        BUILT_IN.clone()
    }
}

impl Rules {
    pub fn new(overrides: &Overrides) -> Self {
        let Overrides {
            rules,
            health_checks,
            not_health_checks,
            failure_codes,
            success_codes,
        } = overrides;
        let mut hashed = Vec::new();
        for list in [health_checks, not_health_checks, failure_codes, success_codes] {
            write_list(&mut hashed, list);
        }
        rules.iter().for_each(|rule| rule.write(&mut hashed));
        let codes = |list: &[String]| list.iter().filter_map(|code| StatusCode::parse(code)).collect();
        Self(Arc::new(Compiled {
            id: RulesId(twox_hash::XxHash3_64::oneshot_with_seed(VERSION, &hashed)),
            table: RuleTable::new(rules, libraries::rules()),
            health_checks: patterns(health_checks),
            not_health_checks: patterns(not_health_checks),
            failure_codes: codes(failure_codes),
            success_codes: codes(success_codes),
        }))
    }

    pub fn id(&self) -> RulesId {
        self.0.id
    }

    /// Whether a rule can fail a span that has no [sign of a failure](crate::Classifier::failure_signs).
    pub fn may_fail_any_span(&self) -> bool {
        self.0.table.sets_failed(true)
    }

    pub(crate) fn table(&self) -> &RuleTable {
        &self.0.table
    }

    /// `None`: the built-in rules decide.
    pub(crate) fn is_health_check(&self, operation: &str) -> Option<bool> {
        if matches_any(&self.0.not_health_checks, operation.as_bytes()) {
            return Some(false);
        }
        matches_any(&self.0.health_checks, operation.as_bytes()).then_some(true)
    }

    /// `None`: the built-in rules decide.
    pub(crate) fn is_failure(&self, code: StatusCode) -> Option<bool> {
        if self.0.failure_codes.contains(&code) {
            return Some(true);
        }
        self.0.success_codes.contains(&code).then_some(false)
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
