//! The records in the ring's map of tenants, and their names.
//!
//! Invariants:
//! - A record of a known kind is never skipped. If it cannot be read, it counts as the most protective one that it could be.
//! - A record of an unknown kind is neither applied nor changed.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use consensus::ring::{Body, RingState};
use context::policies::PolicyRecords;
use context::redactors::HashingRules;
use model::TenantId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use settings::policy::{FOREVER, Policy, Scope};
use twox_hash::XxHash3_128;

use super::former_rules::FormerRules;
use crate::storage::retention_grace::{RecordedRetention, Retentions};
use crate::storage::stored_waits;

/// Names of records. A tenant's policy has the tenant's id.
pub(super) const EPOCH: &str = "(epoch)";
pub(super) const ACCESS: &str = "(access)";
pub(super) const FORMER_RULES: &str = "(former-rules)";
const DEFAULTS: &str = "(defaults)";
const HASHING: &str = "(hashing)";
const RETENTION: &str = "(retention)";
/// For a record of an unknown kind that has come without a name.
const OTHER: &str = "(other)";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Record {
    Epoch(u64),
    Policy {
        tenant: Scope,
        policy: Policy,
    },
    /// Spans that arrived before `until_unix_nanos` may have these hashes.
    Hashing {
        of: HashingRules,
        until_unix_nanos: u64,
    },
    Retention {
        tenant: Scope,
        retention: RecordedRetention,
    },
    /// Whether the last mode of `access` that a node has applied protects reads.
    RequiresTokens(bool),
    FormerRules(FormerRules),
}

impl Record {
    pub(super) fn name(&self) -> anyhow::Result<TenantId> {
        name_of(&serde_json::to_value(self)?)
    }

    pub(super) fn put(&self) -> anyhow::Result<Body> {
        Ok(Body::PutTenant {
            tenant: self.name()?,
            settings: serde_json::to_vec(self)?.into(),
        })
    }
}

/// The name of a record, which need not be readable. Errors: it is a policy or a retention, and its tenant is no text.
pub(super) fn name_of(record: &Value) -> anyhow::Result<TenantId> {
    let digest = |of: &Value| format!("{:x}", XxHash3_128::oneshot(of.to_string().as_bytes()));
    let name = match Kind::of(record) {
        Some((Kind::Epoch, _)) => EPOCH.to_owned(),
        Some((Kind::RequiresTokens, _)) => ACCESS.to_owned(),
        Some((Kind::FormerRules, _)) => FORMER_RULES.to_owned(),
        Some((Kind::Policy, fields)) => match scope_in(fields)? {
            None => DEFAULTS.to_owned(),
            // Such an id could be the name of another record.
            Some(id) if id.starts_with('(') => format!("({})", digest(&id.into())),
            Some(id) => id,
        },
        Some((Kind::Hashing, fields)) => format!("{HASHING}{}", digest(&fields["of"])),
        Some((Kind::Retention, fields)) => format!("{RETENTION}{}", digest(&scope_in(fields)?.into())),
        None => format!("{OTHER}{}", digest(record)),
    };
    Ok(TenantId::new(&name)?)
}

fn scope_in(fields: &Value) -> anyhow::Result<Scope> {
    let tenant = fields.get("tenant").context("a record names no tenant")?;
    Ok(Scope::deserialize(tenant)?)
}

/// The variants of [`Record`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Epoch,
    Policy,
    Hashing,
    Retention,
    RequiresTokens,
    FormerRules,
}

impl Kind {
    /// A record's kind and fields; `None` if the kind is unknown.
    pub(super) fn of(record: &Value) -> Option<(Self, &Value)> {
        let mut members = record.as_object()?.iter();
        members.find_map(|(key, fields)| Some((Self::deserialize(Value::from(&**key)).ok()?, fields)))
    }
}

/// A policy that cannot be read, in place of one that is lost.
pub(super) fn lost_policy(tenant: Option<&str>) -> Value {
    json!({"policy": {"tenant": tenant, "policy": "lost"}})
}

/// The JSON of each record but those of waits and of sampling.
pub(super) fn stored_json(state: &RingState) -> impl Iterator<Item = (&TenantId, Value)> {
    let all = state.tenants.iter();
    let others = [stored_waits::PREFIX, sampling::records::RECORD_PREFIX];
    let ours = all.filter(move |(name, _)| !others.iter().any(|prefix| name.as_str().starts_with(prefix)));
    ours.map(|(name, record)| (name, json_of(name.as_str(), &record.settings)))
}

/// Bytes that are no JSON object count as a lost policy: that of the tenant which `name` is, or else the defaults'.
fn json_of(name: &str, bytes: &[u8]) -> Value {
    let object = serde_json::from_slice(bytes).ok().filter(Value::is_object);
    object.unwrap_or_else(|| lost_policy(Some(name).filter(|name| !name.starts_with('('))))
}

/// The records of known kinds, by name.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) readable: BTreeMap<TenantId, Record>,
    /// The scopes of the policies and retentions that cannot be read.
    pub(super) unreadable: BTreeMap<TenantId, Scope>,
}

impl Records {
    pub(super) fn of(state: &RingState) -> Self {
        Self::read(stored_json(state))
    }

    pub(super) fn read<'n>(all: impl Iterator<Item = (&'n TenantId, Value)>) -> Self {
        let mut records = Self::default();
        for (name, json) in all {
            let record = match (Record::deserialize(&json), Kind::of(&json)) {
                (Ok(record), _) => record,
                (Err(_), Some((Kind::Policy | Kind::Retention, fields))) => {
                    let scope = scope_in(fields).unwrap_or_default();
                    records.unreadable.insert(name.clone(), scope);
                    continue;
                }
                (Err(_), Some((Kind::Hashing, fields))) => Record::Hashing {
                    of: HashingRules::of_unknown_rules(
                        scope_in(&fields["of"]).unwrap_or_default(),
                        fields["of"]["key"].as_str().unwrap_or("unknown"),
                    ),
                    until_unix_nanos: fields["until_unix_nanos"].as_u64().unwrap_or(u64::MAX),
                },
                // Their modules read these records themselves.
                (Err(_), Some((Kind::Epoch | Kind::RequiresTokens | Kind::FormerRules, _)) | None) => continue,
            };
            records.readable.insert(name.clone(), record);
        }
        records
    }

    pub(super) fn stored(&self) -> PolicyRecords {
        let mut stored = PolicyRecords {
            unreadable: BTreeSet::from_iter(self.unreadable.values().cloned()),
            ..PolicyRecords::default()
        };
        for record in self.readable.values().cloned() {
            match record {
                Record::Policy { tenant, policy } => drop(stored.policies.insert(tenant, policy)),
                Record::Hashing { of, .. } => stored.hashing.push(of),
                Record::Epoch(_) | Record::Retention { .. } | Record::RequiresTokens(_) | Record::FormerRules(_) => {}
            }
        }
        stored
    }

    pub(super) fn retentions(&self) -> Retentions {
        let mut recorded = BTreeMap::new();
        let mut of_policies = BTreeMap::new();
        for record in self.readable.values() {
            match record {
                Record::Retention { tenant, retention } => drop(recorded.insert(tenant.clone(), *retention)),
                Record::Policy { tenant, policy } => {
                    let retention = policy.retention.map(RecordedRetention::settled);
                    of_policies.extend(retention.map(|retention| (tenant.clone(), retention)));
                }
                Record::Epoch(_) | Record::Hashing { .. } | Record::RequiresTokens(_) | Record::FormerRules(_) => {}
            }
        }
        // A ring may have policies and no retentions yet, and its next settings may shorten one.
        let mut retentions = if recorded.is_empty() { of_policies } else { recorded };
        // So the settings that replace an unreadable record begin with a grace period.
        let unknown = self.unreadable.values().cloned();
        retentions.extend(unknown.map(|scope| (scope, RecordedRetention::settled(FOREVER))));
        Retentions(retentions)
    }
}

#[cfg(test)]
mod tests {
    use settings::Period;

    use super::*;

    fn read(texts: &[(&str, &str)]) -> Records {
        let names = Vec::from_iter(texts.iter().map(|(name, _)| TenantId::new(name).unwrap()));
        let all = texts.iter().map(|(name, text)| json_of(name, text.as_bytes()));
        Records::read(names.iter().zip(all))
    }

    #[test]
    fn an_unreadable_policy_or_retention_keeps_its_scope_for_ever() {
        for (name, text, scope) in [
            (
                "shop",
                r#"{"policy":{"tenant":"shop","policy":{"retention":"90 days"}}}"#,
                Some("shop"),
            ),
            (
                "shop",
                r#"{"policy":{"tenant":"shop","policy":{"redact":[{"new":1}]}}}"#,
                Some("shop"),
            ),
            ("shop", r#"{"policy":{"tena"#, Some("shop")),
            (DEFAULTS, "", None),
            (
                "(retention)1",
                r#"{"retention":{"tenant":"shop","retention":7}}"#,
                Some("shop"),
            ),
        ] {
            let (records, scope) = (read(&[(name, text)]), scope.map(str::to_owned));
            assert_eq!(records.retentions().of(&scope).unwrap().enforced(), FOREVER, "{text}");
            assert_eq!(records.stored().unreadable, [scope].into(), "{text}");
        }
    }

    #[test]
    fn an_unreadable_hashing_may_have_hashed_anything() {
        let text = r#"{"hashing":{"of":{"tenant":"shop","rules":7,"key":"00"},"until_unix_nanos":1}}"#;
        let expected = HashingRules::of_unknown_rules(Some("shop".to_owned()), "00");
        assert_eq!(read(&[("(hashing)1", text)]).stored().hashing, [expected]);
    }

    #[test]
    fn an_unknown_kind_has_no_effect() {
        let records = read(&[("(later)", r#"{"later":{"tenant":"shop"}}"#)]);
        assert!(records.readable.is_empty() && records.unreadable.is_empty());
    }

    #[test]
    fn retentions_begin_with_the_policies() {
        let records = read(&[("a", r#"{"policy":{"tenant":"a","policy":{"retention":"90d"}}}"#)]);
        let retention = records.retentions().of(&Some("a".to_owned()));
        assert_eq!(retention, Some(RecordedRetention::settled(Period::days(90))));
    }
}
