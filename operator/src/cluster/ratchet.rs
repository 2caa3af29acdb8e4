//! Validation ratcheting: checks that refuse a new fault, and tolerate one that is running already. Pure.
//!
//! **Always holds:** such a check never invalidates the spec that runs, so its cluster still scales and takes other edits. A
//! tolerated rule reaches the nodes unchanged, because it may match a little. The schema has the same kind of rule, in `crds`.

use std::collections::BTreeSet;

use crds::cluster::security::AuthMode;
use crds::{TracingClusterSpec, TracingTenant};
use serde_json::json;
use settings::{AccessSettings, RedactRule};

use super::{Problem, privacy};

/// The faults of a spec.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    pub(crate) refused: Vec<Problem>,
    pub(crate) tolerated: Vec<Problem>,
}

impl Faults {
    fn add(&mut self, is_running: bool, field: String, message: impl Into<String>) {
        let list = if is_running {
            &mut self.tolerated
        } else {
            &mut self.refused
        };
        list.push(Problem::new(field, message));
    }

    fn check_rules(&mut self, place: &str, rules: &[RedactRule], running: &[RedactRule]) {
        for (at, rule) in rules.iter().enumerate() {
            if let Some((field, message)) = redaction::ineffective(rule) {
                self.add(running.contains(rule), format!("{place}[{at}].{field}"), message);
            }
        }
    }

    fn check_hidden(&mut self, place: &str, keys: &[String], running: &HiddenKeys<'_>) {
        for key in keys {
            if let Some(message) = redaction::ineffective_hide(key) {
                self.add(running.contains(key.as_str()), format!("{place}.hide"), message);
            }
        }
    }
}

/// The keys in `hide` of any grant.
pub(crate) type HiddenKeys<'a> = BTreeSet<&'a str>;

pub(crate) fn hidden_keys(access: Option<&AccessSettings>) -> HiddenKeys<'_> {
    let grants = access.into_iter().flat_map(|access| &access.grants);
    grants.flat_map(|grant| &grant.hide).map(String::as_str).collect()
}

/// `running` is the cluster's last valid spec.
pub(crate) fn of_cluster(spec: &TracingClusterSpec, running: Option<&TracingClusterSpec>) -> Faults {
    let mut faults = Faults::default();
    let has_tenants = (spec.auth.mode == AuthMode::Header).then_some("auth.mode Header");
    if let Some(reason) = has_tenants.or(spec.exposure.entry_point())
        && spec.auth.written_access_mode().is_none()
    {
        let message =
            format!("must be set with {reason}: use Required, or ProtectReads to keep accepting every sender");
        // The API server refuses a new spec with this fault.
        faults.add(true, "spec.auth.access.mode".to_owned(), message);
    }
    let running_rules = Vec::from_iter(running.into_iter().flat_map(rule_lists).flat_map(|(_, rules)| rules));
    for (place, rules) in rule_lists(spec) {
        faults.check_rules(place, &rules, &running_rules);
    }
    let running_grants = running.into_iter().flat_map(|spec| spec.auth.grants());
    let running_keys = running_grants.flat_map(|grant| &grant.restriction.hide);
    let running_keys = running_keys.map(String::as_str).collect();
    for (at, grant) in spec.auth.grants().iter().enumerate() {
        let place = format!("spec.auth.access.grants[{at}]");
        faults.check_hidden(&place, &grant.restriction.hide, &running_keys);
    }
    faults
}

/// A cluster's lists of redaction rules, each with its path. An unreadable overlay is reported by validation.
fn rule_lists(spec: &TracingClusterSpec) -> [(&'static str, Vec<RedactRule>); 2] {
    let overlaid = json!(spec.config)["limits"]["defaults"]["redact"].take();
    [
        ("spec.limits.redact", privacy::in_settings(&spec.limits.redact)),
        (
            "spec.config.limits.defaults.redact",
            serde_json::from_value(overlaid).unwrap_or_default(),
        ),
    ]
}

/// The faults of rules for a tenant, whose status has the ones that run.
pub(crate) fn of_tenant_rules(tenant: &TracingTenant, rules: &[crds::cluster::redaction::RedactRule]) -> Faults {
    let running = tenant.status.as_ref().and_then(|status| status.redact.as_deref());
    let running = privacy::in_settings(running.unwrap_or_default());
    let mut faults = Faults::default();
    faults.check_rules("spec.limits.redact", &privacy::in_settings(rules), &running);
    faults
}

/// The faults of a tenant's grant; `running` comes from the nodes' settings.
pub(crate) fn of_tenant_grant(tenant: &TracingTenant, at: usize, running: &HiddenKeys<'_>) -> Faults {
    let mut faults = Faults::default();
    let keys = &tenant.spec.access.grants[at].restriction.hide;
    faults.check_hidden(&format!("spec.access.grants[{at}]"), keys, running);
    faults
}

pub(crate) fn tolerated_in_tenant(tenant: &TracingTenant, running: &HiddenKeys<'_>) -> Vec<Problem> {
    let of_grants = (0..tenant.spec.access.grants.len()).map(|at| of_tenant_grant(tenant, at, running));
    let all = std::iter::once(of_tenant_rules(tenant, &tenant.spec.limits.redact)).chain(of_grants);
    all.flat_map(|faults| faults.tolerated).collect()
}
