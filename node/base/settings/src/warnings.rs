//! Finds valid settings that do nothing, or not what they seem to do. They are not refused.
//!
//! Invariant: a warning names the field and never quotes its value, which may hold a password.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use crate::listen::SINGLE_TENANT;
use crate::problem::Problem;
use crate::restart::child_path;
use crate::{LimitSettings, Limits, NodeSettings};

/// `${NAME}` and `${NAME:-default}`. Lower-case names are left out, because patterns and other tools' links have those.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\$\{[A-Z][A-Z0-9_]*[:}]").expect("a valid pattern"));

const UNUSED_KEEP: &str =
    "keeps no trace beyond the retention: set thin_after to the present retention, and raise retention";
const UNUSED_PINS: &str = "keeps no trace beyond the retention: to keep one trace, archive it in the web UI or with \
    `vivace archive add`";
const LONE_THIN_AFTER: &str = "thins nothing, so all traces stay for the whole retention: set keep_percent: 0 to keep only \
    summaries and the traces that keep names, or add a search to keep";

impl NodeSettings {
    /// The warnings for valid settings.
    pub fn warnings(&self) -> Vec<Problem> {
        let mut warnings = self.listen.unusable_hosts();
        let mut warn = |field: String, message: &str| {
            let message = message.to_owned();
            warnings.push(Problem { field, message });
        };
        for_each_text("", &self.to_tree(), &mut |field, text| {
            if let Some(message) = for_text(field, text) {
                warn(field.to_owned(), message);
            }
        });
        let overrides = [
            ("limits.tenants", Vec::from_iter(self.limits.tenants.keys())),
            ("span_metrics.tenants", Vec::from_iter(self.span_metrics.tenants.keys())),
            ("links.tenants", Vec::from_iter(self.links.tenants.keys())),
            ("incidents.tenants", Vec::from_iter(self.incidents.tenants.keys())),
            (
                "limits.suspended_tenants",
                Vec::from_iter(&self.limits.suspended_tenants),
            ),
        ];
        for (section, tenants) in overrides {
            for tenant in tenants {
                if let Some(message) = self.for_tenant(section, tenant) {
                    warn(child_path(section, tenant), &message);
                }
            }
        }
        for (index, grant) in self.access.iter().flat_map(|access| &access.grants).enumerate() {
            if grant.proof_count() == 0 {
                warn(
                    format!("access.grants.{index}"),
                    "applies to no client, because it has no token_sha256, jwt, certificate or anonymous: true",
                );
            }
        }
        for field in self.span_metrics.without_effect() {
            warn(
                field,
                "is accepted for compatibility with Tempo, and has no effect: memory.span_metrics bounds the work",
            );
        }
        warnings
    }

    fn for_tenant(&self, section: &str, tenant: &str) -> Option<String> {
        let instead = match section {
            "limits.tenants" => "put its values into limits.defaults",
            "span_metrics.tenants" => "put its values into span_metrics.defaults",
            _ => "name each tenant",
        };
        if tenant.contains('*') {
            return Some(format!(
                "* is no wildcard, so this applies to no other tenant: {instead}"
            ));
        }
        // A suspension holds for senders that name the tenant.
        let is_unused =
            !self.tenancy.multitenancy_enabled && tenant != SINGLE_TENANT && section != "limits.suspended_tenants";
        is_unused.then(|| {
            format!(
                "applies to no new span, because without tenancy.multitenancy_enabled their tenant is {SINGLE_TENANT}"
            )
        })
    }
}

impl LimitSettings {
    /// The rules of `keep` that no thinning uses, and each [lone](Limits::has_lone_thin_after) `thin_after`.
    pub fn thinning_warnings(&self) -> Vec<Problem> {
        let thins = |limits: &Limits| limits.thins_after().is_some();
        let is_default_used = || thins(&self.defaults) || self.tenants.keys().any(|tenant| thins(&self.of(tenant)));
        let mut warnings = Vec::new();
        let mut check = |section: &str, limits: &Limits, has_unused_keep: bool, has_own_thin_after: bool| {
            let (field, message) = match limits.has_lone_thin_after() {
                true if has_own_thin_after => ("thin_after", LONE_THIN_AFTER),
                true if has_unused_keep => ("keep", LONE_THIN_AFTER),
                false if has_unused_keep && limits.says_what_stays() => ("keep", UNUSED_KEEP),
                false if has_unused_keep => ("keep", UNUSED_PINS),
                _ => return,
            };
            let (field, message) = (format!("limits.{section}.{field}"), message.to_owned());
            warnings.push(Problem { field, message });
        };
        let has_unused_keep = !self.defaults.keep.is_empty() && !is_default_used();
        check("defaults", &self.defaults, has_unused_keep, true);
        for (tenant, own) in &self.tenants {
            let limits = self.of(tenant);
            let has_unused_keep = own.keep.iter().any(|rules| !rules.is_empty()) && !thins(&limits);
            check(
                &format!("tenants.{tenant}"),
                &limits,
                has_unused_keep,
                own.thin_after.is_some(),
            );
        }
        warnings
    }
}

fn for_text(field: &str, text: &str) -> Option<&'static str> {
    let is_path = ["data_dir", "filesystem.path", "move_from", "_file"]
        .iter()
        .any(|ending| field.ends_with(ending));
    let is_path_with_variable = is_path && (text.starts_with('$') || text.contains("${"));
    if is_path_with_variable || VARIABLE.is_match(text) {
        Some("environment variables are not expanded, so the text is used as it is written: set the value itself")
    } else if is_path && text.contains("://") {
        Some("is a path on this machine, and cannot be a URL")
    } else if is_path && (text == "~" || text.starts_with("~/")) {
        Some("~ is not expanded, so this names a folder ~ in the working directory: use the full path")
    } else {
        None
    }
}

/// Calls `visit` with the path and the value of each string in a tree.
fn for_each_text(path: &str, tree: &Value, visit: &mut dyn FnMut(&str, &str)) {
    match tree {
        Value::String(text) => visit(path, text),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                for_each_text(&child_path(path, &index.to_string()), item, visit);
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                for_each_text(&child_path(path, key), field, visit);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    const MULTI: &str = "tenancy: {multitenancy_enabled: true}";
    const RECEIVER: &str = "remote_write: [{url: 'http://prometheus/write'}]";

    fn warnings(text: &str) -> String {
        let warnings = crate::parse(text).unwrap().warnings();
        warnings.iter().map(|warning| format!("{warning}\n")).collect()
    }

    #[test]
    fn a_setting_that_does_not_do_what_it_seems_gets_one_warning() {
        for (text, expected) in [
            (
                &*format!("{MULTI}\nlimits: {{tenants: {{'*': {{retention: 90d}}}}}}"),
                "limits.tenants.*: * is no wildcard",
            ),
            (
                &format!("{MULTI}\nspan_metrics: {{tenants: {{team-*: }}}}"),
                "span_metrics.tenants.team-*: * is no",
            ),
            (
                "limits: {tenants: {shop: {retention: 90d}}}",
                "limits.tenants.shop: applies to no new span",
            ),
            (
                "limits: {redact_key_file: 's3://key:hunter2@keys'}",
                "limits.redact_key_file: is a path",
            ),
            (
                "node: {data_dir: '${dir}/data'}",
                "node.data_dir: environment variables",
            ),
            ("node: {data_dir: $HOME/data}", "node.data_dir: environment variables"),
            ("node: {data_dir: ~/data}", "node.data_dir: ~ is not expanded"),
            (
                "span_metrics: {external_labels: {zone: '${ZONE:-a}'}}",
                "span_metrics.external_labels.zone: environment",
            ),
        ] {
            let found = warnings(text);
            assert!(
                found.starts_with(expected) && found.lines().count() == 1,
                "{text}: {found}"
            );
            assert!(!found.contains("hunter2"), "{found}");
        }
    }

    #[test]
    fn a_rule_for_one_trace_gets_advice_until_it_keeps_that_trace() {
        let advice = |more: &str| {
            let text = format!(r#"limits: {{defaults: {{keep: ['{{ trace:id = "4bf9" }}'], {more}}}}}"#);
            let warnings = crate::parse(&text).unwrap().limits.thinning_warnings();
            Vec::from_iter(warnings.into_iter().map(|warning| warning.message))
        };
        assert_eq!(advice(""), [super::UNUSED_PINS]);
        assert_eq!(advice("keep_percent: 0"), [super::UNUSED_KEEP]);
        assert_eq!(advice("thin_after: 14d, retention: 400d"), [super::LONE_THIN_AFTER]);
        assert_eq!(advice("thin_after: 14d, retention: 400d, keep_percent: 0"), [""; 0]);
    }

    #[test]
    fn settings_that_work_get_none() {
        for text in [
            include_str!("../example.yaml"),
            "limits: {tenants: {single-tenant: {retention: 90d}}}",
            "links: {grafana_url: 'https://grafana.example'}",
            &format!("span_metrics: {{{RECEIVER}}}"),
            &format!("{MULTI}\nspan_metrics: {{tenant_label: tenant, {RECEIVER}}}\nlimits: {{tenants: {{shop: }}}}"),
        ] {
            assert_eq!(warnings(text), "", "{text}");
        }
    }
}
