//! The rules of `redact` as they are written, and their extraction from a file for a dry run. The crate `redaction` applies them.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::problem::{Problem, Problems, SettingsError};
use crate::section::{named, section};

/// Most rules in one list.
pub const RULES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 1_024;
/// The values of `with` that are not a replacement text.
pub const DROP: &str = "drop";
pub const HASH: &str = "hash";
/// The rules that apply unless `redact_disabled` names them. Card numbers are a choice, because ordinary ids look like them.
pub const DEFAULT_RULES: [NamedRule; 5] = [
    NamedRule::HeaderCredentials,
    NamedRule::UrlCredentials,
    NamedRule::AttributeCredentials,
    NamedRule::CommandCredentials,
    NamedRule::KnownTokens,
];

/// The built-in rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum NamedRule {
    HeaderCredentials,
    UrlCredentials,
    AttributeCredentials,
    CommandCredentials,
    KnownTokens,
    CardNumbers,
}

named! {
    NamedRule {
        HeaderCredentials = "header-credentials",
        UrlCredentials = "url-credentials",
        AttributeCredentials = "attribute-credentials",
        CommandCredentials = "command-credentials",
        KnownTokens = "known-tokens",
        CardNumbers = "card-numbers",
    }
}

impl NamedRule {
    /// The rule's name in the settings, which is also its label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::HeaderCredentials => "header-credentials",
            Self::UrlCredentials => "url-credentials",
            Self::AttributeCredentials => "attribute-credentials",
            Self::CommandCredentials => "command-credentials",
            Self::KnownTokens => "known-tokens",
            Self::CardNumbers => "card-numbers",
        }
    }

    /// Whether nodes of 0.6 know the rule. They refuse settings that name any other.
    pub fn is_known_to_0_6(self) -> bool {
        matches!(self, Self::HeaderCredentials | Self::UrlCredentials | Self::CardNumbers)
    }
}

section! {
    /// One rule of redaction. It has one of `attribute`, `pattern` and `named`.
    pub struct RedactRule {
        /// The rule's label in metrics. Absent: its `attribute` or `named`, or `pattern-` and its position.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String> = None,
        /// The key of the attributes whose whole value is redacted, at any depth. `*` stands for any text.
        #[serde(skip_serializing_if = "Option::is_none")]
        attribute: Option<String> = None,
        /// A regular expression whose matches are redacted in every text. With a group `(?P<secret>…)`, only that part is.
        #[serde(skip_serializing_if = "Option::is_none")]
        pattern: Option<String> = None,
        /// A built-in rule. All but `card-numbers` apply by default: name one here to give it another `with`.
        #[serde(skip_serializing_if = "Option::is_none")]
        named: Option<NamedRule> = None,
        /// `drop`, `hash`, or the text that replaces the value.
        with: String = "[redacted]".to_owned(),
    }
}

impl RedactRule {
    /// Whether `with` is [`HASH`], in any letter case.
    pub fn hashes(&self) -> bool {
        self.with.trim().eq_ignore_ascii_case(HASH)
    }

    /// Whether `with` is [`DROP`], in any letter case.
    pub fn drops(&self) -> bool {
        self.with.trim().eq_ignore_ascii_case(DROP)
    }
}

/// A tenant's effective `redact`: both lists, so that no tenant escapes the cluster's.
pub fn inherit(defaults: &[RedactRule], own: &[RedactRule]) -> Vec<RedactRule> {
    let own = own.iter().filter(|rule| !defaults.contains(rule));
    defaults.iter().chain(own).cloned().collect()
}

/// `written`, followed by the [`DEFAULT_RULES`] that are neither among them nor `disabled`.
pub fn with_defaults(written: &[RedactRule], disabled: &[NamedRule]) -> Vec<RedactRule> {
    let is_written = |named: &NamedRule| written.iter().any(|rule| rule.named == Some(*named));
    let defaults = DEFAULT_RULES.into_iter();
    let defaults = defaults.filter(|named| !disabled.contains(named) && !is_written(named));
    let defaults = defaults.map(|named| RedactRule {
        named: Some(named),
        ..RedactRule::default()
    });
    written.iter().cloned().chain(defaults).collect()
}

pub(crate) fn check(rules: &[RedactRule], has_key: bool, problems: &mut Problems) {
    if rules.len() > RULES_MAX {
        problems.add("redact", format!("has more than {RULES_MAX} rules"));
    }
    for (at, rule) in rules.iter().enumerate() {
        let mut refuse = |field: &str, message: &str| problems.add(&format!("redact[{at}]{field}"), message);
        let kinds = [rule.attribute.is_some(), rule.pattern.is_some(), rule.named.is_some()];
        if kinds.into_iter().filter(|is_set| *is_set).count() != 1 {
            refuse("", "needs one of attribute, pattern and named");
        }
        let with = Some(rule.with.clone());
        for (field, text) in [
            (".name", &rule.name),
            (".attribute", &rule.attribute),
            (".pattern", &rule.pattern),
            (".with", &with),
        ] {
            if text
                .as_ref()
                .is_some_and(|text| !(1..=TEXT_BYTES_MAX).contains(&text.len()))
            {
                refuse(field, "must be 1 to 1024 bytes");
            }
        }
        // Other spellings without a key only get a warning.
        if rule.with == HASH && !has_key {
            refuse(".with", "hash needs a key: set limits.redact_key_file");
        }
    }
}

/// Any YAML mapping that holds the rules or encloses them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Section {
    redact: Option<Vec<RedactRule>>,
    spec: Option<Box<Section>>,
    limits: Option<Box<Section>>,
    defaults: Option<Box<Section>>,
    tenants: Option<BTreeMap<String, Option<Box<Section>>>>,
}

impl Section {
    fn rules(self, tenant: &str) -> Vec<RedactRule> {
        let own = self.tenants.and_then(|mut tenants| tenants.remove(tenant)?);
        let inner = [self.spec, self.limits, self.defaults, own].into_iter().flatten();
        inner.fold(self.redact.unwrap_or_default(), |rules, section| {
            inherit(&rules, &section.rules(tenant))
        })
    }
}

/// Reads the rules for `tenant` from a node's settings, a TracingCluster or TracingTenant, or a file with `redact` alone.
pub fn read(path: &Path, tenant: &str) -> Result<Vec<RedactRule>, SettingsError> {
    let invalid = |message| {
        let field = path.display().to_string();
        SettingsError::Invalid(vec![Problem { field, message }])
    };
    let top: Section = crate::yaml::from_str(&crate::file::read_text(path)?).map_err(invalid)?;
    let (rules, mut problems) = (top.rules(tenant), Problems::default());
    if rules.is_empty() {
        return Err(invalid(format!("has no rule of redact for tenant {tenant}")));
    }
    check(&rules, true, &mut problems);
    problems.into_result().map(|()| rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_found_in_settings_in_resources_and_alone() {
        for text in [
            "redact: [{attribute: a}, {attribute: b}]",
            "{kind: TracingTenant, spec: {limits: {redact: [{attribute: a}, {attribute: b}]}}}",
            "limits: {defaults: {redact: [{attribute: a}]}, tenants: {shop: {redact: [{attribute: b}, {attribute: a}]}, x: {redact: [{attribute: c}]}}}",
        ] {
            let rules = serde_saphyr::from_str::<Section>(text).unwrap().rules("shop");
            let keys = Vec::from_iter(rules.iter().filter_map(|rule| rule.attribute.as_deref()));
            assert_eq!(keys, ["a", "b"], "{text}");
        }
    }

    /// Nodes of 0.6 read the stored policies during a rolling upgrade, and cannot read a name that they do not know.
    #[test]
    fn a_stored_policy_names_no_default_rule_that_is_not_written() {
        let text = "limits: {defaults: {redact: [{named: card-numbers}], redact_disabled: [known-tokens]}}";
        let written = crate::policy::WrittenLimits {
            limits: crate::parse(text).unwrap().limits,
            ..Default::default()
        };
        let policies = written.policies(&BTreeMap::new(), |_| true);
        let names = Vec::from_iter(policies[&None].redact.iter().map(|rule| rule.named));
        assert_eq!(names, [Some(NamedRule::CardNumbers)]);
    }

    #[test]
    fn a_wrong_rule_is_refused_with_its_place() {
        for (rule, field) in [
            ("with: drop", "redact[1]"),
            ("attribute: a, pattern: b", "redact[1]"),
            ("attribute: ''", "redact[1].attribute"),
            ("attribute: a, with: hash", "redact[1].with"),
        ] {
            let text = format!("limits: {{tenants: {{a: {{redact: [{{named: card-numbers}}, {{{rule}}}]}}}}}}");
            assert_eq!(
                crate::parse(&text).unwrap_err().problems()[0].field,
                format!("limits.tenants.a.{field}")
            );
        }
        assert!(!crate::NodeSettings::default().to_yaml().contains("redact"));
    }
}
