//! A tenant's corrections of the classification of spans: rules, and lists of health checks and status codes.

mod rule;

use std::collections::BTreeMap;
use std::path::Path;

use conventions::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

pub use self::rule::{Conditions, Effects, Kind, Patterns, PeerType, Role, Rule};
use crate::problem::{Problem, Problems, SettingsError};

/// Every distinct span name is compared with each pattern.
const ENTRIES_MAX: usize = 64;

/// In operations, `*` stands for any text. Codes are HTTP's numbers or gRPC's names.
///
/// Fields are also read under their names in the custom resources, for a dry run of those.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Classification {
    /// For each of a span's role, failure, operation and peer, the first matching rule that sets it decides.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    /// Operations that are health checks, besides the built-in ones.
    #[serde(
        alias = "healthChecks",
        deserialize_with = "texts",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(schema_with = "crate::schema::texts")]
    pub health_checks: Vec<String>,
    /// Operations that are requests, although they look like health checks.
    #[serde(
        alias = "notHealthChecks",
        deserialize_with = "texts",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(schema_with = "crate::schema::texts")]
    pub not_health_checks: Vec<String>,
    /// Status codes that are always failures.
    #[serde(
        alias = "failureCodes",
        deserialize_with = "texts",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(schema_with = "crate::schema::texts")]
    pub failure_codes: Vec<String>,
    /// Status codes that never are.
    #[serde(
        alias = "successCodes",
        deserialize_with = "texts",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(schema_with = "crate::schema::texts")]
    pub success_codes: Vec<String>,
}

/// A list in which numbers need no quotes. A key without a value is an empty list.
fn texts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "a text or a number is expected")]
    enum Entry {
        Number(u64),
        Text(String),
    }

    let entries = Option::<Vec<Entry>>::deserialize(deserializer)?.into_iter().flatten();
    Ok(Vec::from_iter(entries.map(|entry| match entry {
        Entry::Number(number) => number.to_string(),
        Entry::Text(text) => text,
    })))
}

/// Any YAML mapping that holds a classification or encloses one.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Section {
    classification: Option<Classification>,
    spec: Option<Box<Section>>,
    limits: Option<Box<Section>>,
    defaults: Option<Box<Section>>,
    tenants: Option<BTreeMap<String, Option<Section>>>,
}

impl Section {
    fn into_classification(self, tenant: &str) -> Option<Classification> {
        let own = self
            .tenants
            .and_then(|mut tenants| tenants.remove(tenant)?)
            .map(Box::new);
        let mut inner = [own, self.defaults, self.limits, self.spec].into_iter().flatten();
        inner
            .find_map(|section| section.into_classification(tenant))
            .or(self.classification)
    }

    fn is_empty(&self) -> bool {
        self.classification.is_none() && self.spec.is_none() && self.limits.is_none()
    }
}

impl Classification {
    /// Reads a node's settings (the section of `tenant`, or else the default one), one TracingCluster or TracingTenant, or a file
    /// with the section alone.
    pub fn read(path: &Path, tenant: &str) -> Result<Self, SettingsError> {
        Self::parse(&crate::file::read_text(path)?, tenant).map_err(|message| {
            let field = path.display().to_string();
            SettingsError::Invalid(vec![Problem { field, message }])
        })
    }

    fn parse(text: &str, tenant: &str) -> Result<Self, String> {
        let top: Section = crate::yaml::from_str(text)?;
        if top.is_empty() {
            return crate::yaml::from_str(text);
        }
        top.into_classification(tenant)
            .ok_or_else(|| format!("has no classification for tenant {tenant}"))
    }

    /// Errors: the problems that the section would have in a node's settings.
    pub fn validate(&self) -> Result<(), SettingsError> {
        let mut problems = Problems::default();
        self.check(&mut problems);
        problems.into_result()
    }

    pub(crate) fn check(&self, problems: &mut Problems) {
        rule::check(&self.rules, problems);
        let operations = [
            ("health_checks", &self.health_checks),
            ("not_health_checks", &self.not_health_checks),
        ];
        let codes = [
            ("failure_codes", &self.failure_codes),
            ("success_codes", &self.success_codes),
        ];
        for (field, list) in operations.into_iter().chain(codes) {
            if list.len() > ENTRIES_MAX {
                problems.add(
                    &format!("classification.{field}"),
                    format!("has more than {ENTRIES_MAX} entries"),
                );
            }
        }
        for (field, list) in codes {
            for (at, _) in list
                .iter()
                .enumerate()
                .filter(|(_, code)| StatusCode::parse(code).is_none())
            {
                problems.add(
                    &format!("classification.{field}[{at}]"),
                    "must be an HTTP status such as 429, or a gRPC status such as NOT_FOUND",
                );
            }
        }
        let failures = Vec::from_iter(self.failure_codes.iter().filter_map(|code| StatusCode::parse(code)));
        let successes = self.success_codes.iter().filter_map(|code| StatusCode::parse(code));
        for code in successes.filter(|code| failures.contains(code)) {
            problems.add(
                "classification.success_codes",
                format!("{code} is also among failure_codes"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_finds_the_section_in_any_file() {
        let rules = "rules: [{name: a, match: {attributes: {n: 7, ok: [true, 'x*']}}, set: {peer_attribute: to}}]";
        let expected = Classification::parse(rules, "shop").unwrap();
        assert_eq!(expected.rules[0].conditions.attributes["ok"].0, ["true", "x*"]);
        let in_resource = rules.replace("peer_attribute", "peerAttribute");
        for text in [
            format!("classification: {{{rules}}}"),
            format!(
                "limits: {{defaults: {{classification: {{}}}}, tenants: {{shop: {{classification: {{{rules}}}}}}}}}"
            ),
            format!("limits: {{defaults: {{classification: {{{rules}}}}}, tenants: {{shop: {{retention: 1d}}}}}}"),
            format!("kind: TracingTenant\nspec: {{limits: {{classification: {{{in_resource}}}}}}}"),
        ] {
            assert_eq!(Classification::parse(&text, "shop").as_ref(), Ok(&expected), "{text}");
        }
        assert!(Classification::parse("rule: []", "shop").unwrap_err().contains("rule"));
        assert!(
            Classification::parse("limits: {}", "shop")
                .unwrap_err()
                .contains("no classification")
        );
    }

    #[test]
    fn each_mistake_in_a_rule_is_named() {
        let many = |count: usize, rule: &str| {
            Vec::from_iter((0..count).map(|at| format!("{{name: r{at}, {rule}}}"))).join(",")
        };
        for (rules, expected) in [
            (
                many(1, "match: {}, set: {role: call}"),
                "rules[0].match: needs a condition",
            ),
            (
                many(1, "match: {group: a}, set: {failed: false}"),
                "rules[0].match.group: must be ids",
            ),
            (
                many(1, "match: {group: bbcf1ed3e98ba28f}, set: {role: call}"),
                "rules[0].match.group: goes only",
            ),
            (many(1, "match: {name: a}, set: {}"), "rules[0].set: needs"),
            (
                many(1, "match: {name: ''}, set: {role: call}"),
                "rules[0].match.name: must have 1 to 16 patterns",
            ),
            (
                many(1, "match: {attributes: {a: []}}, set: {role: call}"),
                "rules[0].match.attributes.a: must have",
            ),
            (
                many(1, "match: {name: a}, set: {peer: a, peer_attribute: b}"),
                "rules[0].set.peer: excludes",
            ),
            (
                many(2, "match: {name: a}, set: {failed: true}").replace("r1", "r0"),
                "rules[1].name: is the name of an earlier",
            ),
            (
                many(65, "match: {name: a}, set: {failed: true}"),
                "rules: has more than 64",
            ),
            (
                many(51, "match: {error: a, event: b}, set: {failed: true}"),
                "rules: has more than 100",
            ),
        ] {
            let section = Classification::parse(&format!("rules: [{rules}]"), "").unwrap();
            let problems = section.validate().unwrap_err().to_string();
            assert!(
                problems.starts_with(&format!("classification.{expected}")),
                "{problems}"
            );
        }
    }
}
