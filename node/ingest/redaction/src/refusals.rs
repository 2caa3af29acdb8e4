//! Written rules and grants that are meant to protect data and cannot apply. A node refuses them in its settings.
//!
//! These checks are apart from [`crate::problems`], because stored policies and the specs of running clusters may hold such
//! rules and must stay valid. Possible slips are only [`crate::warnings()`]. No message quotes a pattern, which may spell a secret.

use query::view::{SERVICE_KEY, WrittenKey};
use settings::listen::SINGLE_TENANT;
use settings::redaction::{DEFAULT_RULES, NamedRule};
use settings::{NodeSettings, Problem, RedactRule};

/// The rules, tenants' entries and keys of `hide` in valid settings that cannot apply.
pub fn refusals(settings: &NodeSettings) -> Vec<Problem> {
    let mut all = Vec::new();
    let mut add = |field, message: String| all.push(Problem { field, message });
    for (tenant, own) in &settings.limits.tenants {
        let has_rules = own.redact.as_ref().is_some_and(|rules| !rules.is_empty());
        let erases = own.erase.as_ref().is_some_and(|queries| !queries.is_empty());
        if tenant.contains('*') {
            for (field, _) in [("redact", has_rules), ("erase", erases)]
                .iter()
                .filter(|(_, is_set)| *is_set)
            {
                let message = format!("applies to no tenant, because * is no wildcard: set limits.defaults.{field}");
                add(format!("limits.tenants.{tenant}.{field}"), message);
            }
        } else if has_rules && tenant != SINGLE_TENANT && !settings.tenancy.multitenancy_enabled {
            let message = "cannot apply without tenancy.multitenancy_enabled: set that, or use limits.defaults.redact";
            add(format!("limits.tenants.{tenant}.redact"), message.to_owned());
        }
    }
    for (section, rules) in settings.limits.redact_lists() {
        for (at, rule) in rules.iter().enumerate() {
            if let Some((field, message)) = ineffective(rule) {
                add(format!("{section}.redact[{at}].{field}"), message);
            }
        }
    }
    for (at, grant) in settings.access.iter().flat_map(|access| &access.grants).enumerate() {
        for message in grant.hide.iter().filter_map(|key| ineffective_hide(key)) {
            add(format!("access.grants.{at}.hide"), message);
        }
    }
    all
}

/// The field that keeps a rule from applying, and the reason; `None` if the rule can apply.
pub fn ineffective(rule: &RedactRule) -> Option<(&'static str, String)> {
    let of_key = |key: &str| match key {
        _ if key.trim().is_empty() => Some("is blank"),
        _ if is_named_rule(key) => Some("is read as a key: a built-in rule belongs in the field named"),
        _ => WrittenKey::refusal(key),
    };
    let is_name = |pattern: &&str| {
        let intrinsic = pattern.trim().strip_prefix("llm:").unwrap_or_default();
        is_named_rule(pattern) || (!intrinsic.is_empty() && intrinsic.bytes().all(|byte| byte.is_ascii_alphabetic()))
    };
    if let Some(message) = rule.attribute.as_deref().and_then(of_key) {
        return Some(("attribute", message.to_owned()));
    }
    rule.pattern.as_deref().filter(is_name).map(|_| {
        let message = "is read as a regular expression: a name belongs in the field named or attribute";
        ("pattern", message.to_owned())
    })
}

/// Why a key of a grant's `hide` cannot apply; `None` if it can.
pub fn ineffective_hide(key: &str) -> Option<String> {
    let is_service = ["", ".", "resource."]
        .iter()
        .any(|scope| is_among(key, &[&format!("{scope}{SERVICE_KEY}")]));
    let reason = match key {
        _ if is_service => "cannot be hidden",
        _ if is_named_rule(key) => "is read as a key: only redact has named rules",
        _ => WrittenKey::refusal(key)?,
    };
    Some(format!("{key:?} {reason}"))
}

fn is_named_rule(text: &str) -> bool {
    let mut rules = DEFAULT_RULES.into_iter().chain([NamedRule::CardNumbers]);
    rules.any(|rule| is_among(text, &[rule.name()]))
}

pub(crate) fn is_among(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| text.trim().eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(text: &str) -> Vec<String> {
        let settings = settings::parse(text).unwrap();
        assert_eq!(crate::problems(&settings), [], "{text}");
        refusals(&settings).into_iter().map(|problem| problem.field).collect()
    }

    #[test]
    fn a_rule_that_cannot_apply_is_refused_and_a_possible_slip_is_not() {
        for (rule, field) in [
            ("attribute: 'span:name'", Some("attribute")),
            ("attribute: '.*password.*'", Some("attribute")),
            ("attribute: ' '", Some("attribute")),
            ("attribute: card-numbers", Some("attribute")),
            ("pattern: card-numbers", Some("pattern")),
            ("pattern: 'llm:messages'", Some("pattern")),
            ("attribute: first name", None),
            ("pattern: '/token/'", None),
            (r"pattern: 'llm:\w+'", None),
        ] {
            let expected = Vec::from_iter(field.map(|field| format!("limits.defaults.redact[0].{field}")));
            assert_eq!(
                fields(&format!("limits: {{defaults: {{redact: [{{{rule}}}]}}}}")),
                expected,
                "{rule}"
            );
        }
    }

    #[test]
    fn the_rules_of_a_tenant_that_no_span_can_have_are_refused() {
        let (redact, erase) = ("redact: [{attribute: a}]", "erase: ['{ .a = 1 }']");
        for (is_multitenant, tenant, entry, expected) in [
            (false, "shop", redact, &["limits.tenants.shop.redact"][..]),
            (true, "*", redact, &["limits.tenants.*.redact"]),
            (true, "team-*", erase, &["limits.tenants.team-*.erase"]),
            (true, "shop", redact, &[]),
            (false, "single-tenant", redact, &[]),
            // The tenant may have spans from a time with multitenancy.
            (false, "shop", erase, &[]),
        ] {
            let text = format!(
                "{{tenancy: {{multitenancy_enabled: {is_multitenant}}},
                  limits: {{suspended_tenants: [bank], tenants: {{'{tenant}': {{{entry}}}}}}}}}"
            );
            assert_eq!(fields(&text), expected, "{text}");
        }
    }

    #[test]
    fn a_key_that_cannot_be_hidden_is_refused() {
        let hide = "['span:name', resource.service.name, url-credentials, user.id]";
        let text = format!("access: {{grants: [{{name: a, anonymous: true, roles: [read], hide: {hide}}}]}}");
        assert_eq!(fields(&text), ["access.grants.0.hide"; 3]);
    }
}
