//! Redaction rules and the restrictions of grants, as the nodes' settings. Pure.
//!
//! The API server can parse neither patterns nor TraceQL, and nodes reject all settings if one is invalid. **Always holds:** a
//! tenant's mistake affects no other tenant, and neither lets a secret in nor shows more: its former rules stay, and an invalid
//! grant grants nothing.

use crds::TracingClusterSpec;
use crds::cluster::access::{AccessRole, Restriction};
use crds::cluster::redaction::{DefaultRule, NamedRule, RedactRule};
use crds::protective::{Slip, slips};
use crds::tenant::{TenantGrant, TracingTenant};
use settings::redaction::{self as written, HASH};
use settings::{AccessSettings, Grant, JwtProof, NodeSettings, Role};

use super::Problem;
use super::ratchet::{self, HiddenKeys};
use crate::names::{READ_TOKEN, WRITE_TOKEN};

pub(crate) fn role(role: AccessRole) -> Role {
    match role {
        AccessRole::Write => Role::Write,
        AccessRole::Read => Role::Read,
        AccessRole::Metrics => Role::Metrics,
        AccessRole::Admin => Role::Admin,
        AccessRole::Save => Role::Save,
    }
}

pub(crate) fn in_settings(rules: &[RedactRule]) -> Vec<settings::RedactRule> {
    let convert = |rule: &RedactRule| settings::RedactRule {
        name: rule.name.clone(),
        attribute: rule.attribute.clone(),
        pattern: rule.pattern.clone(),
        named: rule.named.map(|named| match named {
            NamedRule::HeaderCredentials => written::NamedRule::HeaderCredentials,
            NamedRule::UrlCredentials => written::NamedRule::UrlCredentials,
            NamedRule::AttributeCredentials => written::NamedRule::AttributeCredentials,
            NamedRule::CommandCredentials => written::NamedRule::CommandCredentials,
            NamedRule::KnownTokens => written::NamedRule::KnownTokens,
            NamedRule::CardNumbers => written::NamedRule::CardNumbers,
        }),
        with: rule
            .with
            .clone()
            .unwrap_or_else(|| settings::RedactRule::default().with),
    };
    rules.iter().map(convert).collect()
}

pub(super) fn disabled_in_settings(rules: &[DefaultRule]) -> Vec<written::NamedRule> {
    let convert = |rule: &DefaultRule| match rule {
        DefaultRule::HeaderCredentials => written::NamedRule::HeaderCredentials,
        DefaultRule::UrlCredentials => written::NamedRule::UrlCredentials,
        DefaultRule::AttributeCredentials => written::NamedRule::AttributeCredentials,
        DefaultRule::CommandCredentials => written::NamedRule::CommandCredentials,
        DefaultRule::KnownTokens => written::NamedRule::KnownTokens,
    };
    rules.iter().map(convert).collect()
}

/// The first problem that nodes would find in the settings, with its field after `section`.
pub(super) fn first_problem(settings: &NodeSettings, section: &str) -> Option<(String, String)> {
    let general = settings.validate().err().map(|error| error.problems().to_vec());
    let queries = settings.limits.query_problems(query::TraceSelector::parse);
    let mut problems = general
        .into_iter()
        .flatten()
        .chain(redaction::problems(settings))
        .chain(queries)
        .chain(settings.limits.saved_query_problems(query::parse));
    problems.find_map(|problem| Some((problem.field.strip_prefix(section)?.to_owned(), problem.message)))
}

fn rule_problem(rules: &[RedactRule]) -> Option<Problem> {
    let mut settings = NodeSettings::default();
    (settings.limits.defaults.redact, settings.limits.redact_key_file) = (in_settings(rules), Some("key".into()));
    let (field, message) = (!rules.is_empty()).then(|| first_problem(&settings, "limits.defaults."))??;
    Some(Problem::new(format!("spec.limits.{field}"), message))
}

pub(super) fn tenant_rule_problem(tenant: &TracingTenant, rules: &[RedactRule]) -> Option<Problem> {
    rule_problem(rules).or_else(|| ratchet::of_tenant_rules(tenant, rules).refused.into_iter().next())
}

fn key_problem(rules: &[RedactRule], spec: &TracingClusterSpec) -> Option<Problem> {
    let at = rules.iter().position(|rule| {
        rule.with
            .as_ref()
            .is_some_and(|with| with.trim().eq_ignore_ascii_case(HASH))
    })?;
    let message = "hash needs a key: set spec.limits.redactKeySecretName in the TracingCluster";
    spec.limits
        .redact_key_secret_name
        .is_none()
        .then(|| Problem::new(format!("spec.limits.redact[{at}].with"), message))
}

impl From<Slip> for Problem {
    fn from(slip: Slip) -> Self {
        Self::new(slip.field, slip.message)
    }
}

/// Whether a slip lies at or below `place`.
pub(crate) fn has_slip(slips: &[Slip], place: &str) -> bool {
    slips.iter().any(|slip| slip.field.starts_with(place))
}

/// The first slip that may have cost a tenant its retention or a rule.
pub(super) fn policy_slip(tenant: &TracingTenant) -> Option<Problem> {
    let mut slips = slips(tenant).into_iter();
    slips
        .find(|slip| !slip.field.starts_with("spec.access."))
        .map(Problem::from)
}

/// A tenant's rules in effect: those of its spec, or else the last valid ones and the valid ones of its spec. Empty if it
/// has never had a valid list.
pub fn valid_rules(tenant: &TracingTenant) -> Vec<RedactRule> {
    let written = &tenant.spec.limits.redact;
    let is_valid = |rules: &[RedactRule]| tenant_rule_problem(tenant, rules).is_none();
    let former = tenant.status.as_ref().and_then(|status| status.redact.as_ref());
    if is_valid(written) && (former.is_none() || policy_slip(tenant).is_none()) {
        return written.clone();
    }
    let Some(former) = former else { return Vec::new() };
    let added = written
        .iter()
        .filter(|rule| !former.contains(rule) && is_valid(std::slice::from_ref(rule)));
    let lists = [former.iter().chain(added).cloned().collect(), former.clone()];
    lists.into_iter().find(|rules| is_valid(rules)).unwrap_or_default()
}

/// Leaves out the built-in rules that nodes of 0.6 would refuse. They are all default rules, so upgraded nodes still apply them.
pub(crate) fn without_rules_of_0_7(limits: &mut settings::LimitSettings) {
    let is_known = |rule: &settings::RedactRule| rule.named.is_none_or(written::NamedRule::is_known_to_0_6);
    limits.defaults.redact.retain(is_known);
    limits.defaults.redact_disabled.retain(|rule| rule.is_known_to_0_6());
    for patch in limits.tenants.values_mut() {
        if let Some(rules) = &mut patch.redact {
            rules.retain(is_known);
        }
        if let Some(disabled) = &mut patch.redact_disabled {
            disabled.retain(|rule| rule.is_known_to_0_6());
        }
    }
}

/// Makes the rules replace the values that they would hash, for nodes without a key.
pub(crate) fn without_hashes(limits: &mut settings::LimitSettings) {
    let own = limits
        .tenants
        .values_mut()
        .flat_map(|patch| patch.redact.iter_mut().flatten());
    for rule in own.chain(&mut limits.defaults.redact).filter(|rule| rule.hashes()) {
        rule.with = settings::RedactRule::default().with;
    }
}

/// The grant with a restriction.
pub(crate) fn restricted(grant: Grant, restriction: &Restriction) -> Grant {
    Grant {
        spans: restriction.spans.clone(),
        hide: restriction.hide.clone(),
        resource: restriction.resource.clone(),
        remote_clusters: restriction.remote_clusters.clone(),
        ..grant
    }
}

/// The problem of a grant's restriction; `place` is the grant's path in its resource.
fn restriction_problem(place: &str, roles: &[AccessRole], has_jwt: bool, restriction: &Restriction) -> Option<Problem> {
    let grant = Grant {
        roles: roles.iter().copied().map(role).collect(),
        jwt: has_jwt.then(JwtProof::default),
        ..Grant::default()
    };
    let grants = vec![restricted(grant, restriction)];
    let settings = NodeSettings {
        access: Some(AccessSettings {
            grants,
            ..AccessSettings::default()
        }),
        ..NodeSettings::default()
    };
    let fields = [
        ("spans", "spans"),
        ("hide", "hide"),
        ("resource", "resource"),
        ("remoteClusters", "remote_clusters"),
    ]
    .into_iter()
    .filter(|_| *restriction != Restriction::default());
    let mut problems = fields.filter_map(|(field, setting)| {
        Some((
            field,
            first_problem(&settings, &format!("access.grants.0.{setting}"))?.1,
        ))
    });
    problems
        .next()
        .map(|(field, message)| Problem::new(format!("{place}.{field}"), message))
}

fn grant_problem(tenant: &TracingTenant, at: usize, hidden: &HiddenKeys<'_>) -> Option<Problem> {
    let grant = &tenant.spec.access.grants[at];
    let place = format!("spec.access.grants[{at}]");
    if [READ_TOKEN, WRITE_TOKEN, "ca"].contains(&grant.name.as_str()) {
        return Some(Problem::new(
            format!("{place}.name"),
            "names an object that every tenant has: choose another",
        ));
    }
    if grant
        .roles
        .iter()
        .any(|role| !matches!(role, AccessRole::Read | AccessRole::Write | AccessRole::Save))
    {
        return Some(Problem::new(
            format!("{place}.roles"),
            "a tenant may grant only Read, Write and Save",
        ));
    }
    restriction_problem(&place, &grant.roles, grant.jwt.is_some(), &grant.restriction)
        .or_else(|| ratchet::of_tenant_grant(tenant, at, hidden).refused.into_iter().next())
}

/// The grants of a tenant that nodes accept; `hidden` comes from their settings.
pub(crate) fn valid_grants(tenant: &TracingTenant, hidden: &HiddenKeys<'_>) -> Vec<TenantGrant> {
    let slips = slips(tenant);
    let grants = tenant.spec.access.grants.iter().enumerate();
    grants
        .filter(|(at, _)| !has_slip(&slips, &format!("spec.access.grants[{at}]")))
        .filter(|(at, _)| grant_problem(tenant, *at, hidden).is_none())
        .map(|(_, grant)| grant.clone())
        .collect()
}

/// The first rule or grant of a tenant that is not in effect as written.
pub(super) fn tenant_problem(
    tenant: &TracingTenant,
    spec: &TracingClusterSpec,
    hidden: &HiddenKeys<'_>,
) -> Option<Problem> {
    let rules = &tenant.spec.limits.redact;
    let of_rules = tenant_rule_problem(tenant, rules).or_else(|| key_problem(rules, spec));
    let slip = slips(tenant).into_iter().next().map(Problem::from);
    slip.or(of_rules)
        .or_else(|| (0..tenant.spec.access.grants.len()).find_map(|at| grant_problem(tenant, at, hidden)))
}

/// The invalid rules and grants of a cluster.
pub(crate) fn cluster_problems(spec: &TracingClusterSpec) -> impl Iterator<Item = Problem> {
    let grants = spec.auth.grants().iter().enumerate();
    let of_grants = grants.filter_map(|(at, grant)| {
        restriction_problem(
            &format!("spec.auth.access.grants[{at}]"),
            &grant.roles,
            grant.jwt.is_some(),
            &grant.restriction,
        )
    });
    let rules = &spec.limits.redact;
    rule_problem(rules)
        .into_iter()
        .chain(key_problem(rules, spec))
        .chain(of_grants)
}
