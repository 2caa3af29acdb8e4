//! Finds the clients that an edit cuts off.

use crds::TracingCluster;
use crds::cluster::access::AccessMode;
use kube::ResourceExt as _;
use settings::{AccessSettings, Grant};

use crate::cluster::Cluster;
use crate::cluster::tenants::Candidate;
use crate::ledger::{self, READ, WRITE};
use crate::names;
use crate::observe::service_accounts::ServiceAccountIssuer;
use crate::plan::jwt;

type Version<'a> = (&'a Cluster, &'a [Candidate]);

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

/// One sentence for each loss.
pub(super) fn ended(before: Version<'_>, after: Version<'_>) -> Vec<String> {
    let [was, is] = [before, after].map(|(cluster, _)| cluster.spec.auth.access_mode());
    let mut ended = Vec::new();
    if is.protects_reads() && !was.protects_reads() {
        ended.push("queries without a token are refused".to_owned());
    }
    if is == AccessMode::Required && was != AccessMode::Required {
        ended.push("spans without a token are refused".to_owned());
    }
    // An open cluster has issued no tokens, and asks for none.
    if was != AccessMode::Open && is != AccessMode::Open {
        ended.extend(of_tokens(before, after));
        let kept = identities(after);
        let lost = identities(before)
            .into_iter()
            .filter(|old| !kept.iter().any(|new| covers(new, old)));
        ended.extend(lost.map(|old| format!("the grant {} ends, or admits less", old.name)));
    }
    ended
}

fn of_tokens((before, former_tenants): Version<'_>, (after, tenants): Version<'_>) -> Vec<String> {
    let kept = ledger::grants(after, tenants);
    let ends = ledger::grants(before, former_tenants).into_iter().filter_map(|old| {
        let is_changed = |old: &Option<String>, new: &Option<String>| new.is_some() && new != old;
        let effect = match kept
            .iter()
            .find(|new| new.namespace == old.namespace && new.secret == old.secret)
        {
            None => "ends",
            Some(new) if is_changed(&old.revoke, &new.revoke) => "is revoked",
            Some(new) if is_changed(&old.renew, &new.renew) => "is replaced, and ends in a week",
            Some(new) if !includes(&new.roles, &old.roles) || !has_tenants(&new.tenants, &old.tenants) => {
                "loses a role or a tenant"
            }
            Some(_) => return None,
        };
        Some(format!("the token of Secret {} {effect}", old.secret_id()))
    });
    ends.collect()
}

/// The grants for JWTs and certificates, each with the URL of its issuer.
fn identities((cluster, tenants): Version<'_>) -> Vec<Grant> {
    let api_server = ServiceAccountIssuer {
        issuer: names::KUBERNETES.to_owned(),
        keys: String::new(),
    };
    let mut settings = AccessSettings::default();
    jwt::add(&mut settings, cluster, tenants, Some(&api_server));
    for proof in settings.grants.iter_mut().flat_map(|grant| &mut grant.jwt) {
        proof.issuer = settings.issuers[&proof.issuer].issuer.clone();
    }
    settings.grants
}

fn covers(new: &Grant, old: &Grant) -> bool {
    (&new.jwt, &new.certificate, &new.tenants_from) == (&old.jwt, &old.certificate, &old.tenants_from)
        && includes(&new.roles, &old.roles)
        && has_tenants(&new.tenants, &old.tenants)
}

/// The grants of a cluster with one tenant name none.
fn has_tenants(new: &[String], old: &[String]) -> bool {
    new.is_empty() || new.iter().any(|tenant| tenant == settings::access::ANY_TENANT) || includes(new, old)
}

fn includes<T: PartialEq>(all: &[T], some: &[T]) -> bool {
    some.iter().all(|one| all.contains(one))
}
