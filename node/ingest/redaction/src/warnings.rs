//! Warnings of grants and rules that are valid, but may not protect what their authors meant. Those that surely do not are
//! [`crate::refusals()`]. No warning quotes a pattern, which may spell a secret.

use query::view::{SERVICE_KEY, WrittenKey};
use settings::{Grant, NodeSettings, Problem, RedactRule, Role};

use crate::refusals::is_among;

/// Words that other tools have for `drop` and `hash`.
const ACTIONS: [&str; 10] = [
    "delete", "remove", "omit", "discard", "dropped", "hashed", "hmac", "sha256", "sha1", "md5",
];

/// The warnings for valid settings.
pub fn warnings(settings: &NodeSettings) -> Vec<Problem> {
    let mut all = Vec::new();
    let mut add = |field: String, message: &str| {
        all.push(Problem {
            field,
            message: message.to_owned(),
        })
    };
    for (section, rules) in settings.limits.redact_lists() {
        for (at, rule) in rules.iter().enumerate() {
            let has_key = settings.limits.redact_key_file.is_some();
            of_rule(rule, has_key, |field, message| {
                add(format!("{section}.redact[{at}].{field}"), message)
            });
        }
    }
    if let Some(access) = &settings.access {
        let has_view = |grant: &Grant| grant.spans.is_some() || !grant.hide.is_empty();
        if !access.mode.protects_reads() && access.grants.iter().any(has_view) {
            add(
                "access.mode".to_owned(),
                "does not protect reads, so a request without a token escapes the views of grants",
            );
        }
        for (at, grant) in access.grants.iter().enumerate() {
            of_grant(grant, |field, message| {
                add(format!("access.grants.{at}.{field}"), message)
            });
        }
    }
    all
}

fn of_grant(grant: &Grant, mut warn: impl FnMut(&str, &str)) {
    for slip in grant.slips() {
        let verb = match slip.role {
            Some(Role::Read) => "reads",
            Some(_) => "writes",
            None => "grants",
        };
        warn(
            slip.field,
            &format!(
                "{}, so {:?} {verb} nothing: correct or remove the field",
                slip.problem, grant.name
            ),
        );
    }
    for key in grant.hide.iter().filter(|key| *key != settings::access::NO_VALUE) {
        let WrittenKey { patterns, warning } = WrittenKey::new(key);
        if let Some(warning) = warning {
            warn("hide", &format!("{key:?} {warning}"));
        } else if !key.contains('*') && patterns.iter().any(|pattern| pattern.matches(SERVICE_KEY.as_bytes())) {
            warn("hide", "service.name cannot be hidden");
        }
    }
}

fn of_rule(rule: &RedactRule, has_key: bool, mut warn: impl FnMut(&str, &str)) {
    if let Some(warning) = rule.attribute.as_deref().and_then(|key| WrittenKey::new(key).warning) {
        warn("attribute", &warning);
    }
    if let Some(warning) = rule.pattern.as_deref().and_then(of_pattern) {
        warn("pattern", warning);
    }
    if rule.hashes() && !has_key {
        warn(
            "with",
            "hash needs a key, and removes the value until limits.redact_key_file is set",
        );
    } else if is_among(&rule.with, &ACTIONS) || rule.with.contains("$1") || rule.with.contains("${") {
        warn(
            "with",
            "replaces the value as it is written: only drop and hash have a meaning",
        );
    }
}

fn of_pattern(pattern: &str) -> Option<&'static str> {
    let flags = pattern.strip_prefix('/').and_then(|rest| rest.rsplit_once('/'));
    Some(if pattern.contains(char::is_control) && !pattern.starts_with("(?x") {
        "has a line break or a control character, as YAML makes of a block or of \"\\b\": use one line in single quotes"
    } else if pattern.starts_with(' ') || pattern.ends_with(' ') {
        "begins or ends with a space: use [ ] if you intend that"
    } else if [r"\\d", r"\\w", r"\\s", r"\\S", r"\\b"]
        .iter()
        .any(|class| pattern.contains(class))
    {
        r"has a doubled backslash, which matches a backslash: write [\\] if that is meant"
    } else if flags.is_some_and(|(_, flags)| flags.chars().all(|flag| "gims".contains(flag))) {
        "is between slashes, which are matched too: use [/] if you intend that"
    } else {
        return None;
    })
}
