//! The rules `keep` and `erase`: how a tenant inherits them, and their extraction from a file for a dry run.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::problem::{Problem, SettingsError};

/// The body of `POST /api/retention/try`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct RetentionRules {
    pub keep: Vec<String>,
    pub keep_percent: f64,
    pub erase: Vec<String>,
}

/// Whether a query names one trace, as the line from `vivace retention keep` does.
pub fn is_pin(query: &str) -> bool {
    let query: String = query.split_whitespace().collect();
    let id = query
        .strip_prefix("{trace:id=\"")
        .and_then(|rest| rest.strip_suffix("\"}"));
    id.is_some_and(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// A tenant's effective `keep`. Its own list replaces the default one, but a pin neither replaces nor is replaced, so
/// that adding one to either list never deletes more.
pub fn inherit_keep(defaults: &[String], own: &[String]) -> Vec<String> {
    let only_pins = !own.is_empty() && own.iter().all(|query| is_pin(query));
    let inherited = defaults.iter().filter(|query| only_pins || is_pin(query));
    union(inherited, own)
}

/// A tenant's effective `erase`: both lists, so that no tenant escapes the cluster's.
pub fn inherit_erase(defaults: &[String], own: &[String]) -> Vec<String> {
    union(defaults.iter(), own)
}

fn union<'a>(inherited: impl Iterator<Item = &'a String>, own: &'a [String]) -> Vec<String> {
    let inherited = inherited.filter(|query| !own.contains(query));
    inherited.chain(own).cloned().collect()
}

/// Any YAML mapping that holds the rules or encloses them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Section {
    keep: Option<Vec<String>>,
    #[serde(alias = "keepPercent")]
    keep_percent: Option<f64>,
    erase: Option<Vec<String>>,
    spec: Option<Spec>,
    limits: Option<LimitSections>,
}

#[derive(Deserialize)]
struct Spec {
    retention: Option<Box<Section>>,
}

#[derive(Deserialize)]
struct LimitSections {
    defaults: Option<Box<Section>>,
    tenants: Option<BTreeMap<String, Option<Box<Section>>>>,
}

impl RetentionRules {
    /// Reads a node's settings (the defaults, and the section of `tenant`), one TracingCluster or TracingTenant, or a file with
    /// the three fields alone.
    pub fn read(path: &Path, tenant: &str) -> Result<Self, SettingsError> {
        Self::parse(&crate::file::read_text(path)?, tenant).map_err(|message| {
            let field = path.display().to_string();
            SettingsError::Invalid(vec![Problem { field, message }])
        })
    }

    fn parse(text: &str, tenant: &str) -> Result<Self, String> {
        let mut top: Box<Section> = crate::yaml::from_str(text)?;
        let mut sections = vec![top.spec.take().and_then(|spec| spec.retention)];
        if let Some(LimitSections { defaults, tenants }) = top.limits.take() {
            sections.extend([defaults, tenants.and_then(|mut tenants| tenants.remove(tenant)?)]);
        }
        let mut rules = Self::default();
        for section in sections.into_iter().flatten().chain([top]) {
            if let Some(own) = section.keep {
                rules.keep = inherit_keep(&rules.keep, &own);
            }
            rules.keep_percent = section.keep_percent.unwrap_or(rules.keep_percent);
            rules.erase = inherit_erase(&rules.erase, &section.erase.unwrap_or_default());
        }
        match rules == Self::default() {
            true => Err(format!("has no keep, keep_percent or erase for tenant {tenant}")),
            false => Ok(rules),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_found_in_settings_in_resources_and_alone() {
        let expected = RetentionRules {
            keep: vec!["{ }".to_owned()],
            keep_percent: 2.0,
            erase: Vec::new(),
        };
        for text in [
            "{keep: ['{ }'], keep_percent: 2}",
            "{kind: TracingTenant, spec: {retention: {thinAfter: 2d, keep: ['{ }'], keepPercent: 2}}}",
            "limits: {defaults: {retention: 9d, keep: [a], keep_percent: 2}, tenants: {shop: {keep: ['{ }']}, b: {erase: [c]}}}",
        ] {
            assert_eq!(RetentionRules::parse(text, "shop").as_ref(), Ok(&expected), "{text}");
        }
        assert!(
            RetentionRules::parse("kep: ['{ }']", "shop")
                .unwrap_err()
                .contains("no keep")
        );
    }

    #[test]
    fn a_tenant_has_both_lists_of_erase_and_a_pin_never_removes_a_rule_of_keep() {
        const PIN: &str = r#"{ trace:id = "4bf9" }"#;
        let of = |defaults: &str, own: &str| {
            let text = format!("limits: {{defaults: {{{defaults}}}, tenants: {{a: {{{own}}}}}}}");
            let limits = crate::parse(&text.replace("PIN", &format!("'{PIN}'"))).unwrap().limits;
            assert_eq!(limits.erase_rules("a"), limits.of("a").erase);
            limits.of("a")
        };
        assert_eq!(of("erase: [x, z]", "erase: [z, w]").erase, ["x", "z", "w"]);
        assert_eq!(of("erase: [x]", "erase: []").erase, ["x"]);
        assert_eq!(of("keep: [x]", "keep: [PIN]").keep, ["x", PIN]);
        assert_eq!(of("keep: [x, PIN]", "keep: [z]").keep, [PIN, "z"]);
        assert_eq!(of("keep: [x]", "keep: [z, PIN]").keep, ["z", PIN]);
        assert!(of("keep: [x]", "keep: []").keep.is_empty());
        assert!(!is_pin(r#"{ trace:id = "4b" && name = "f9" }"#));
    }

    #[test]
    fn rules_are_bounded_and_absent_rules_are_not_serialized() {
        let many = format!("erase: [{}]", ["a"; 33].join(","));
        for wrong in ["thin_after: 59m", "keep_percent: 101", &many] {
            let refusal = crate::parse(&format!("limits: {{defaults: {{{wrong}}}}}")).unwrap_err();
            assert!(refusal.problems()[0].field.ends_with(wrong.split(':').next().unwrap()));
        }
        let limits = crate::parse("limits: {tenants: {a: {keep: ['1', b]}}}").unwrap().limits;
        assert_eq!(
            limits.query_problems(str::parse::<u8>)[0].field,
            "limits.tenants.a.keep[1]"
        );
        let written = crate::NodeSettings::default().to_yaml();
        assert!(
            ["thin_after", " keep:", "keep_percent", "erase"]
                .iter()
                .all(|key| !written.contains(key))
        );
    }
}
