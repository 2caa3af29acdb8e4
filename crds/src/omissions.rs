//! CEL transition rules against losing a [protective field](crate::protective) by omission, which is all that a merge patch
//! leaves of a null or a misspelt name.
//!
//! Each rule lies on the spec, so that it also applies when a whole section is lost. Its message says how to make the
//! change on purpose.

use kube::core::Rule;

use crate::rule::{FORBIDDEN, present, rule, seconds, value};

pub(crate) fn of_cluster() -> Vec<Rule> {
    let is_multitenant = |spec| format!("{} == 'Header'", value(spec, "auth.mode", "'None'"));
    // A tenant may have a thinAfter of its own, and inherit the rest.
    let may_thin = format!(
        "({} || {})",
        present("self", "retention.thinAfter"),
        is_multitenant("self")
    );
    let mut rules = of_both("auth.access.grants", &may_thin);
    rules.extend([
        stays(
            "retention.default",
            "omitting it would shorten the retention, and could be a mistake: if you intend that, set default: 14d",
            |old| format!("({}) > 14 * 86400", seconds(old)),
        ),
        stays(
            "auth",
            "omitting it would merge the tenants, and could be a mistake: if you intend that, set auth.mode: None",
            |_| is_multitenant("oldSelf"),
        ),
        selector_stays("auth.tenancy.namespaceSelector"),
        selector_stays("auth.access.senderNamespaceSelector"),
    ]);
    rules
}

pub(crate) fn of_tenant() -> Vec<Rule> {
    let inherited =
        "omitting it could delete more, and could be a mistake: if you intend that, set it to the cluster's value";
    let mut rules = of_both("access.grants", "true");
    rules
        .extend(["retention.default", "retention.thinAfter"].map(|path| stays(path, inherited, |_| "true".to_owned())));
    rules.push(readers_stay());
    rules
}

/// `may_thin` is CEL for whether traces may be thinned after the change.
fn of_both(grants: &str, may_thin: &str) -> Vec<Rule> {
    let has_entries = |old: &str| format!("size({old}) > 0");
    vec![
        stays(
            "limits.redact",
            "omitting the rules would store secrets, and could be a mistake: set redact: [] to remove them",
            has_entries,
        ),
        stays(
            "retention.erase",
            "omitting the rules would end their erasure, and could be a mistake: set erase: [] to remove them",
            has_entries,
        ),
        stays(
            "retention.keep",
            "omitting the rules could delete their traces, and could be a mistake: set keep: [] to remove them",
            |old| format!("size({old}) > 0 && {may_thin}"),
        ),
        stays(
            "retention.keepPercent",
            "omitting it could delete the sampled traces, and could be a mistake: if you intend that, set keepPercent: 0",
            |old| format!("double({old}) > 0.0 && {may_thin}"),
        ),
        // Without a view, Grafana gets a data source for all spans.
        stays(
            grants,
            "omitting the grants would end their views, and could be a mistake: set grants: [] to remove them",
            |old| format!("{old}.exists(grant, has(grant.spans) || {} > 0)", size("grant", "hide")),
        ),
        each_grant(
            grants,
            "a grant would lose spans or hide, which could be a mistake: set hide: [] to hide nothing, and rename a grant to show all spans",
            "(has(grant.spans) || !has(old.spans)) && (has(grant.hide) || !has(old.hide) || size(old.hide) == 0)",
        ),
        each_grant(
            grants,
            "a grant would fix fewer attributes of resource, which could be a mistake: if you intend that, rename the grant",
            &format!("{} >= {}", size("grant", "resource"), size("old", "resource")),
        ),
        each_grant(
            grants,
            "a grant's jwt would lose its subject or a claim, which could be a mistake: if you intend that, rename the grant",
            &format!(
                "!has(grant.jwt) || !has(old.jwt) || {} >= {}",
                claim_count("grant.jwt"),
                claim_count("old.jwt")
            ),
        ),
    ]
}

/// The field at `path` may not be omitted while `is_needed` holds, which gives the CEL for its stored value.
fn stays(path: &str, message: &str, is_needed: impl Fn(&str) -> String) -> Rule {
    let (is_written, was_written) = (present("self", path), present("oldSelf", path));
    let is_needed = is_needed(&format!("oldSelf.{path}"));
    rule(
        FORBIDDEN,
        &format!(".{path}"),
        message,
        format!("({is_written}) || !({was_written} && {is_needed})"),
    )
}

/// `holds` compares the values at `path`, if both specs have one.
fn compared(path: &str, message: &str, holds: impl Fn(&str, &str) -> String) -> Rule {
    let (is_written, was_written) = (present("self", path), present("oldSelf", path));
    let holds = holds(&format!("self.{path}"), &format!("oldSelf.{path}"));
    rule(
        FORBIDDEN,
        &format!(".{path}"),
        message,
        format!("!({is_written} && {was_written}) || ({holds})"),
    )
}

/// `holds` compares each `grant` with the stored one of its name, `old`.
fn each_grant(path: &str, message: &str, holds: &str) -> Rule {
    compared(path, message, |new, old| {
        format!("{old}.all(old, {new}.all(grant, grant.name != old.name || ({holds})))")
    })
}

/// Readers have no names, so each one that is removed is compared with each one that the same change adds.
fn readers_stay() -> Rule {
    let message = "a reader would lose its subject or a claim, which could be a mistake: add the new reader first, and remove the old one in a later change";
    compared("access.readers", message, |new, old| {
        format!(
            "{old}.all(old, old in {new} || {new}.all(reader, reader in {old} || reader.issuer != old.issuer || {} >= {}))",
            claim_count("reader"),
            claim_count("old")
        )
    })
}

/// An emptied label leaves `matchLabels: {}`, which selects all namespaces. So only a requirement that every namespace meets
/// may be dropped.
fn selector_stays(path: &str) -> Rule {
    let message = "would lose a requirement and select more namespaces, which could be a mistake: if you intend that, replace it with the expression {key: kubernetes.io/metadata.name, operator: Exists}";
    compared(path, message, |new, old| {
        format!(
            "{} + {} >= {} + (has({old}.matchExpressions) ? size({old}.matchExpressions.filter(one, \
             one.key != 'kubernetes.io/metadata.name' || one.operator != 'Exists')) : 0)",
            size(new, "matchLabels"),
            size(new, "matchExpressions"),
            size(old, "matchLabels"),
        )
    })
}

/// CEL for the number of claims that a JWT must have, with its subject.
fn claim_count(jwt: &str) -> String {
    format!("(has({jwt}.subject) ? 1 : 0) + {}", size(jwt, "claims"))
}

/// CEL for the size of a list or map that may be absent.
fn size(object: &str, field: &str) -> String {
    format!("(has({object}.{field}) ? size({object}.{field}) : 0)")
}
