//! Extracts the rules `keep` and `erase` from a settings file or a resource, for a dry run.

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
        let mut top: Box<Section> = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
        let mut sections = vec![top.spec.take().and_then(|spec| spec.retention)];
        if let Some(LimitSections { defaults, tenants }) = top.limits.take() {
            sections.extend([defaults, tenants.and_then(|mut tenants| tenants.remove(tenant)?)]);
        }
        let mut rules = Self::default();
        for section in sections.into_iter().flatten().chain([top]) {
            rules.keep = section.keep.unwrap_or(rules.keep);
            rules.keep_percent = section.keep_percent.unwrap_or(rules.keep_percent);
            rules.erase = section.erase.unwrap_or(rules.erase);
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
