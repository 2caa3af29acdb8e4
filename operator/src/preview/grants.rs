//! Finds the tokens and grants that an edit ends, narrows or widens. A new grant is no finding.

use std::collections::HashMap;

use crds::TracingCluster;
use crds::cluster::access::AccessMode;
use kube::ResourceExt as _;
use settings::access::ANY_TENANT;
use settings::listen::SINGLE_TENANT;
use settings::remote_clusters::ALL_CLUSTERS;
use settings::{AccessSettings, Grant, JwtProof, Role};

use super::Effect::{AccessEnds, ProtectionEnds, Unjudged};
use super::{Effect, Finding, Version, wildcard};
use crate::cluster::privacy::restricted;
use crate::ledger::{self, ALL_TENANTS, READ, WRITE};
use crate::names;
use crate::observe::service_accounts::ServiceAccountIssuer;
use crate::plan::jwt;

/// The cluster's own tokens, which stay when it gets several tenants.
pub(super) fn kept_tokens(resource: &TracingCluster) -> Vec<&'static str> {
    let access = resource.status.as_ref().and_then(|status| status.access.as_ref());
    let exists = |name: &&str| {
        access.is_some_and(|access| {
            access
                .secrets
                .contains(&names::cluster_token(&resource.name_any(), name))
        })
    };
    [WRITE, READ].into_iter().filter(exists).collect()
}

pub(super) fn compare(before: Version<'_>, after: Version<'_>) -> Vec<Finding> {
    // An open cluster has issued no tokens, and asks for none.
    let is_open = |version: Version<'_>| version.cluster.spec.auth.access_mode() == AccessMode::Open;
    if is_open(before) || is_open(after) {
        return Vec::new();
    }
    let mut findings = of_tokens(before, after);
    let kept = identities(after);
    for old in identities(before) {
        let successors = kept.iter().filter(|new| admits_holders(new, &old));
        let fewest = successors.map(|new| changes(&old, new)).min_by_key(Vec::len);
        let changes = fewest.unwrap_or_else(|| vec![(AccessEnds, "ends, or admits fewer clients")]);
        let sentence = |(effect, change): (Effect, &str)| effect.of(format!("the grant {} {change}", old.name));
        findings.extend(changes.into_iter().map(sentence));
    }
    findings
}

fn of_tokens(before: Version<'_>, after: Version<'_>) -> Vec<Finding> {
    let kept = ledger::grants(after.cluster, &after.resources.tenants).into_iter();
    let kept = HashMap::<_, _>::from_iter(kept.map(|grant| (grant.secret_id(), grant)));
    let is_requested = |old: &Option<String>, new: &Option<String>| new.is_some() && new != old;
    let mut findings = Vec::new();
    // The operator gives Prometheus other tokens in place of that for all tenants.
    let issued = ledger::grants(before.cluster, &before.resources.tenants).into_iter();
    for old in issued.filter(|grant| grant.name != ALL_TENANTS) {
        let secret = old.secret_id();
        let changes = match kept.get(&secret) {
            None => vec![(AccessEnds, "ends")],
            Some(new) if is_requested(&old.revoke, &new.revoke) => vec![(AccessEnds, "is revoked")],
            Some(new) if is_requested(&old.renew, &new.renew) => vec![(AccessEnds, "is replaced, and ends in a week")],
            Some(new) => changes(&rights(&old), &rights(new)),
        };
        let sentence = |(effect, change): (Effect, &str)| effect.of(format!("the token of Secret {secret} {change}"));
        findings.extend(changes.into_iter().map(sentence));
    }
    findings
}

fn rights(token: &ledger::Grant) -> Grant {
    let grant = Grant {
        roles: token.roles.clone(),
        tenants: token.tenants.clone(),
        ..Grant::default()
    };
    restricted(grant, &token.restriction)
}

/// The grants for JWTs and certificates, each with the URL of its issuer.
fn identities(version: Version<'_>) -> Vec<Grant> {
    let api_server = ServiceAccountIssuer {
        issuer: names::KUBERNETES.to_owned(),
        keys: String::new(),
    };
    let mut settings = AccessSettings::default();
    let tenants = &version.resources.tenants;
    jwt::add(&mut settings, version.cluster, tenants, Some(&api_server));
    for proof in settings.grants.iter_mut().flat_map(|grant| &mut grant.jwt) {
        proof.issuer = settings.issuers[&proof.issuer].issuer.clone();
    }
    settings.grants
}

/// Whether every client that proves its identity for `old` also does for `new`.
fn admits_holders(new: &Grant, old: &Grant) -> bool {
    let admits = |new: &JwtProof, old: &JwtProof| {
        let [wider, subject] = [new, old].map(|proof| proof.subject.as_deref().unwrap_or("*"));
        let has_claims = new
            .claims
            .iter()
            .all(|(name, value)| old.claims.get(name) == Some(value));
        new.issuer == old.issuer && wildcard::covers(wider, subject) && has_claims
    };
    match (&new.jwt, &old.jwt) {
        (Some(new), Some(old)) => admits(new, old),
        _ => (&new.jwt, &new.certificate) == (&old.jwt, &old.certificate),
    }
}

/// The ways in which the holders of a grant lose rights, or get to see or forge more.
fn changes(old: &Grant, new: &Grant) -> Vec<(Effect, &'static str)> {
    let covers_all = |grant: &Grant| grant.tenants.iter().any(|tenant| tenant == ANY_TENANT);
    let [former_tenants, tenants] = [old, new].map(named_tenants);
    let has_named = new.tenants_from == old.tenants_from && includes(&tenants, &former_tenants);
    let loses_rights = !includes(&new.roles, &old.roles) || !(covers_all(new) || has_named);
    // A request without X-Scope-OrgID belongs to the tenant of its grant only if that has exactly one.
    let needs_header = former_tenants.len() == 1 && !covers_all(old) && (tenants.len() > 1 || covers_all(new));
    let gains = |role: Role| new.roles.contains(&role) && !old.roles.contains(&role);
    let keeps = |role: Role| new.roles.contains(&role) && old.roles.contains(&role);
    let is_hidden = |key: &String| new.hide.iter().any(|wider| wildcard::covers(wider, key));
    let is_fixed = |(key, value): (&String, &String)| new.resource.get(key) == Some(value);

    let mut changes = Vec::new();
    let mut add = |applies: bool, effect, change| changes.extend(applies.then_some((effect, change)));
    add(loses_rights, AccessEnds, "loses a role or a tenant");
    add(
        needs_header,
        Unjudged,
        "gets several tenants, so its clients have to send X-Scope-OrgID",
    );
    add(gains(Role::Read), ProtectionEnds, "may read spans");
    add(gains(Role::Admin), ProtectionEnds, "may read the nodes' status");
    if keeps(Role::Read) {
        add(covers_all(new) && !covers_all(old), ProtectionEnds, "reads all tenants");
        add(new.jwt != old.jwt, ProtectionEnds, "admits more readers");
        let reads_clusters_of = |one: &Grant, other: &Grant| {
            one.remote_clusters.iter().any(|name| name == ALL_CLUSTERS)
                || includes(&one.remote_clusters, &other.remote_clusters)
        };
        add(
            !reads_clusters_of(old, new),
            ProtectionEnds,
            "reads more remote clusters",
        );
        add(!reads_clusters_of(new, old), AccessEnds, "loses a remote cluster");
        add(
            !old.hide.iter().all(is_hidden),
            ProtectionEnds,
            "shows hidden attributes",
        );
        match (&old.spans, &new.spans) {
            (Some(_), None) => add(true, ProtectionEnds, "shows all spans"),
            (None, Some(_)) => add(true, AccessEnds, "shows only some spans"),
            (old, new) => add(old != new, Unjudged, "shows other spans"),
        }
    }
    let frees_attribute = keeps(Role::Write) && !old.resource.iter().all(is_fixed);
    add(
        frees_attribute,
        ProtectionEnds,
        "no longer sets the same resource attributes",
    );
    changes
}

/// The grants of a cluster with one tenant name none.
fn named_tenants(grant: &Grant) -> Vec<&str> {
    match grant.tenants.is_empty() && grant.tenants_from.is_none() {
        true => vec![SINGLE_TENANT],
        false => grant.tenants.iter().map(String::as_str).collect(),
    }
}

fn includes<T: PartialEq>(all: &[T], some: &[T]) -> bool {
    some.iter().all(|one| all.contains(one))
}
