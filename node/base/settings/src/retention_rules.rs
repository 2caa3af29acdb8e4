//! The rules `keep` and `erase`: how a tenant inherits them, and their extraction from a file for a dry run.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::classification::Classification;
use crate::problem::{Problem, SettingsError};
use crate::{LimitSettings, Limits, LimitsPatch, Period};

/// The body of `POST /api/retention/try`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct RetentionRules {
    pub keep: Option<Vec<String>>,
    pub keep_percent: Option<f64>,
    pub erase: Vec<String>,
    pub thin_after: Option<Period>,
    pub retention: Option<Period>,
    /// `None`: the tenant's classification in effect, whatever `inherit` says.
    pub classification: Option<Classification>,
    pub inherit: Inheritance,
}

/// The limits from which [`RetentionRules`] take the values that they lack.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Inheritance {
    /// The tenant's limits in effect, for a file that has only rules.
    #[default]
    Tenant,
    /// The cluster's default limits, for a TracingTenant.
    Cluster,
    /// The built-in defaults, for a node's settings or a TracingCluster.
    BuiltIn,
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

/// The rules of the defaults, of a tenant, or of `spec.retention`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Section {
    keep: Option<Vec<String>>,
    #[serde(alias = "keepPercent")]
    keep_percent: Option<f64>,
    erase: Option<Vec<String>>,
    #[serde(alias = "thinAfter")]
    thin_after: Option<Period>,
    #[serde(alias = "default")]
    retention: Option<Period>,
    classification: Option<Classification>,
}

/// A resource or a node's settings. A file with only rules has none of these fields.
#[derive(Deserialize)]
struct File {
    kind: Option<String>,
    spec: Option<Spec>,
    limits: Option<LimitSections>,
}

#[derive(Deserialize)]
struct Spec {
    retention: Option<Section>,
    limits: Option<Section>,
}

#[derive(Deserialize)]
struct LimitSections {
    defaults: Option<Section>,
    tenants: Option<BTreeMap<String, Option<Section>>>,
}

impl RetentionRules {
    /// Reads a node's settings (the defaults, and the section of `tenant`), one TracingCluster or TracingTenant, or a file with
    /// the rules alone.
    pub fn read(path: &Path, tenant: &str) -> Result<Self, SettingsError> {
        Self::parse(&crate::file::read_text(path)?, tenant).map_err(|message| {
            let field = path.display().to_string();
            SettingsError::Invalid(vec![Problem { field, message }])
        })
    }

    /// [`RetentionRules::read`] for the text of a file.
    pub fn parse(text: &str, tenant: &str) -> Result<Self, String> {
        let file: File = crate::yaml::from_str(text)?;
        let (inherit, sections) = match (file.spec, file.limits) {
            (Some(spec), _) if file.kind.as_deref() == Some("TracingCluster") => {
                (Inheritance::BuiltIn, [spec.retention, spec.limits])
            }
            (Some(spec), _) => (Inheritance::Cluster, [spec.retention, spec.limits]),
            (None, Some(LimitSections { defaults, tenants })) => {
                let own = tenants.and_then(|mut tenants| tenants.remove(tenant)?);
                (Inheritance::BuiltIn, [defaults, own])
            }
            (None, None) => {
                let rules = crate::yaml::from_str(text)?;
                (Inheritance::Tenant, [rules, None])
            }
        };
        let mut rules = Self {
            inherit,
            ..Self::default()
        };
        for section in sections.into_iter().flatten() {
            if let Some(own) = section.keep {
                rules.keep = Some(inherit_keep(&rules.keep.unwrap_or_default(), &own));
            }
            rules.keep_percent = section.keep_percent.or(rules.keep_percent);
            rules.erase = inherit_erase(&rules.erase, &section.erase.unwrap_or_default());
            rules.thin_after = section.thin_after.or(rules.thin_after);
            rules.retention = section.retention.or(rules.retention);
            rules.classification = section.classification.or(rules.classification);
        }
        let has_thinning = rules.keep.is_some() || rules.keep_percent.is_some() || rules.thin_after.is_some();
        match has_thinning || !rules.erase.is_empty() {
            true => Ok(rules),
            false => Err(format!(
                "has no keep, keep_percent, thin_after or erase for tenant {tenant}"
            )),
        }
    }

    /// The limits that `tenant` would have with these rules, if `in_effect` are the node's. They have no inherited `erase`,
    /// because its matches are hidden already.
    pub fn applied_to(&self, in_effect: &LimitSettings, tenant: &str) -> Limits {
        let inherited = match self.inherit {
            Inheritance::Tenant => in_effect.of(tenant),
            Inheritance::Cluster => in_effect.defaults.clone(),
            Inheritance::BuiltIn => Limits::default(),
        };
        let classification = self.classification.as_ref();
        let own = LimitsPatch {
            keep: self.keep.clone(),
            keep_percent: self.keep_percent.map(Some),
            thin_after: self.thin_after.map(Some),
            retention: self.retention,
            classification: Some(
                classification
                    .unwrap_or_else(|| in_effect.classification(tenant))
                    .clone(),
            ),
            ..LimitsPatch::default()
        };
        Limits {
            erase: self.erase.clone(),
            ..inherited.of_tenant(&own)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_found_in_settings_in_resources_and_alone() {
        let in_effect = "limits: {defaults: {keep: [cluster], keep_percent: 7, thin_after: 3d, retention: 30d}, \
                         tenants: {shop: {keep: [own], retention: 90d}}}";
        let in_effect = crate::parse(in_effect).unwrap().limits;
        for (text, expected) in [
            ("{keep: [a], keep_percent: 2}", "a 2 3d 90d"),
            ("{thin_after: 2d, retention: 9d}", "own 7 2d 9d"),
            (
                "{kind: TracingTenant, spec: {retention: {thinAfter: 2d, keepPercent: 2}}}",
                "cluster 2 2d 30d",
            ),
            (
                "{kind: TracingCluster, spec: {retention: {default: 9d, thinAfter: 2d, keep: [a]}}}",
                "a 0 2d 9d",
            ),
            (
                "{retention: {interval: 1m}, limits: {defaults: {retention: 9d, keep: [a], keep_percent: 2}, \
                 tenants: {shop: {keep: [b]}, other: {thin_after: 2d}}}}",
                "b 2 never 9d",
            ),
        ] {
            let limits = RetentionRules::parse(text, "shop")
                .unwrap()
                .applied_to(&in_effect, "shop");
            let after = limits
                .thin_after
                .map_or_else(|| "never".to_owned(), |after| after.to_string());
            let found = format!(
                "{} {} {after} {}",
                limits.keep.join(","),
                limits.sample_percent(),
                limits.retention
            );
            assert_eq!(found, expected, "{text}");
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
