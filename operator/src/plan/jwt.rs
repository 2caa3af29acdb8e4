//! Plans the nodes' settings for authentication without operator-issued tokens: ServiceAccount JWTs, OIDC single
//! sign-on, client certificates. Pure.
//!
//! Pods present a projected token whose audience is this cluster. Nodes never call the API server: its public keys are
//! in the ConfigMap with their settings.
//!
//! **Always holds:** a tenant's invalid spec affects only that tenant: grants that nodes would reject are omitted and
//! reported in the status, and the rest are applied.

use std::collections::BTreeMap;

use crds::TracingTenant;
use crds::cluster::access;
use crds::cluster::security::AuthMode;
use crds::protective::slips;
use settings::{AccessSettings, CertificateProof, Grant, IssuerSettings, JwtProof, Role, SignInSettings};

use crate::cluster::Cluster;
use crate::cluster::privacy::{has_slip, restricted, role};
use crate::cluster::tenants::{Candidate, TenantValidation, namespaced_name, oldest_first};
use crate::ledger::settings_name;
use crate::names;
use crate::names::KUBERNETES;
use crate::objects::{client_secret_file, issuer_ca_file, service_account_keys};
use crate::observe::service_accounts::ServiceAccountIssuer;

/// Size limits of one tenant's grants and of all grants, as JSON. They share one ConfigMap of at most 1 MiB with all
/// token digests.
const TENANT_BYTES_MAX: usize = 16 << 10;
const TENANTS_BYTES_MAX: usize = 256 << 10;

/// The token audience. Unique per cluster, so that a token for one is useless at another.
pub fn audience(namespace: &str, cluster: &str) -> String {
    format!("{}/{namespace}/{cluster}", crds::GROUP)
}

/// Why a configured identity cannot authenticate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessProblem {
    #[error(
        "the operator cannot read the issuer of ServiceAccount tokens: bind ClusterRole system:service-account-issuer-discovery to its ServiceAccount"
    )]
    NoKeys,
    /// The API server is also listed in `auth.access.issuers`, under this name.
    #[error(
        "{0:?} in auth.access.issuers of the TracingCluster is the API server, which is known as {KUBERNETES:?} already: \
         remove that entry"
    )]
    IssuerTwice(String),
    #[error("{0:?} is not an issuer in auth.access.issuers of the TracingCluster")]
    UnknownIssuer(String),
    #[error("a claim of a JWT has no name, or is too long")]
    Unusable,
    #[error(
        "grants are limited to {} KiB per tenant and {} KiB for all tenants: use \"*\" for all ServiceAccounts of a \
         namespace, or use the tokens in Secrets",
        TENANT_BYTES_MAX >> 10,
        TENANTS_BYTES_MAX >> 10
    )]
    TooMany,
    #[error(
        "nodes do not ask clients for certificates yet: create the ConfigMap that spec.clientTls.clientCaRef of the TracingCluster \
         names, and wait for the restart"
    )]
    CertificatesNotAsked,
}

impl AccessProblem {
    /// The condition's reason.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NoKeys => "KeysNotReadable",
            Self::IssuerTwice(_) => "IssuerNotUnique",
            Self::UnknownIssuer(_) => "IssuerUnknown",
            Self::Unusable => "ClaimsUnusable",
            Self::TooMany => "TooManyGrants",
            Self::CertificatesNotAsked => "CertificatesNotAsked",
        }
    }
}

/// The grants and tenants whose identities cannot authenticate.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessProblems {
    /// By the name in `auth.access.grants`.
    pub grants: BTreeMap<String, AccessProblem>,
    /// The first problem of each TracingTenant, by `namespace/name`.
    pub tenants: BTreeMap<String, AccessProblem>,
}

/// Adds the issuers and the JWT and certificate grants to the settings.
pub(crate) fn add(
    settings: &mut AccessSettings,
    cluster: &Cluster,
    candidates: &[Candidate],
    service_accounts: Option<&ServiceAccountIssuer>,
) -> AccessProblems {
    let mut problems = AccessProblems::default();
    let configured = cluster.spec.auth.access.clone().unwrap_or_default();
    let issuers = configured.issuers.iter();
    settings
        .issuers
        .extend(issuers.map(|issuer| (issuer.name.clone(), in_settings(cluster, issuer))));
    let without_kubernetes = match kubernetes(cluster, &configured.issuers, service_accounts) {
        Ok(issuer) => {
            settings.issuers.insert(KUBERNETES.to_owned(), issuer);
            None
        }
        Err(problem) => Some(problem),
    };
    let known: Vec<String> = settings.issuers.keys().cloned().collect();
    let check = |jwt: &JwtProof| match &without_kubernetes {
        _ if !jwt.is_sound() => Err(AccessProblem::Unusable),
        _ if known.contains(&jwt.issuer) => Ok(()),
        Some(problem) if jwt.issuer == KUBERNETES => Err(problem.clone()),
        _ => Err(AccessProblem::UnknownIssuer(jwt.issuer.clone())),
    };

    let tls = cluster.settings.listen.tls.as_ref();
    let requests_certificates = tls.is_some_and(|tls| tls.client_ca_file.is_some());
    for grant in &configured.grants {
        let jwt = grant.jwt.as_ref().map(proof);
        let certificate = grant.certificate.as_ref().map(|configured| CertificateProof {
            dns: configured.dns.clone(),
            uri: configured.uri.clone(),
        });
        let checked = match &jwt {
            Some(jwt) => check(jwt),
            // This grant uses an operator-issued token.
            None if certificate.is_none() => continue,
            None if requests_certificates => Ok(()),
            None => Err(AccessProblem::CertificatesNotAsked),
        };
        if let Err(problem) = checked {
            problems.grants.insert(grant.name.clone(), problem);
            continue;
        }
        let secret = names::cluster_token(&cluster.name, &grant.name);
        settings.grants.push(Grant {
            name: settings_name(format!("{}/{secret}", cluster.namespace)),
            jwt,
            certificate,
            tenants: grant.tenants.clone(),
            tenants_from: grant.tenants_from.clone(),
            roles: grant.roles.iter().copied().map(role).collect(),
            ..restricted(Grant::default(), &grant.restriction)
        });
    }

    let is_multitenant = cluster.spec.auth.mode == AuthMode::Header;
    let mut bytes_left = TENANTS_BYTES_MAX;
    for (verdict, tenant) in oldest_first(cluster, candidates) {
        let mut tenant_bytes_left = bytes_left.min(TENANT_BYTES_MAX);
        for (name, jwt, rights) in tenant_identities(verdict, tenant) {
            let checked = check(&jwt);
            // Object names cannot contain `@`, so this name collides with no other grant.
            let grant = Grant {
                name: settings_name(format!("{}@{name}", namespaced_name(verdict))),
                jwt: Some(jwt),
                // Grants of a single-tenant cluster name no tenant.
                tenants: is_multitenant.then(|| verdict.tenant_id.clone()).into_iter().collect(),
                ..rights
            };
            let bytes = serde_json::to_string(&grant).map_or(usize::MAX, |text| text.len());
            let rest = tenant_bytes_left.checked_sub(bytes).ok_or(AccessProblem::TooMany);
            match checked.and(rest) {
                Ok(rest) => {
                    tenant_bytes_left = rest;
                    bytes_left -= bytes;
                    settings.grants.push(grant);
                }
                Err(problem) => {
                    problems.tenants.entry(namespaced_name(verdict)).or_insert(problem);
                }
            }
        }
    }
    problems
}

fn in_settings(cluster: &Cluster, issuer: &access::AccessIssuer) -> IssuerSettings {
    let mut audiences = issuer.audiences.clone();
    let sign_in = issuer.sign_in.as_ref().map(|sign_in| {
        if !audiences.contains(&sign_in.client_id) {
            audiences.push(sign_in.client_id.clone());
        }
        let mut settings = SignInSettings {
            client_id: sign_in.client_id.clone(),
            client_secret_file: client_secret_file(issuer),
            token_url: sign_in.token_url.clone(),
            ..SignInSettings::default()
        };
        if !sign_in.scopes.is_empty() {
            let others = sign_in.scopes.iter().filter(|scope| *scope != "openid").cloned();
            settings.scopes = std::iter::once("openid".to_owned()).chain(others).collect();
        }
        settings
    });
    IssuerSettings {
        issuer: issuer.issuer.clone(),
        audiences,
        sign_in,
        jwks_url: issuer.jwks_url.clone(),
        ca_file: issuer_ca_file(issuer),
        token_header: issuer.token_header.clone(),
        // Nodes of 0.6 trust such addresses anyway.
        trust_emails: issuer.trust_emails && cluster.runs_0_7,
        ..IssuerSettings::default()
    }
}

/// The issuer settings for ServiceAccount tokens.
fn kubernetes(
    cluster: &Cluster,
    configured: &[access::AccessIssuer],
    service_accounts: Option<&ServiceAccountIssuer>,
) -> Result<IssuerSettings, AccessProblem> {
    let found = service_accounts.ok_or(AccessProblem::NoKeys)?;
    // Nodes reject an issuer that is listed twice.
    if let Some(same) = configured.iter().find(|issuer| issuer.issuer == found.issuer) {
        return Err(AccessProblem::IssuerTwice(same.name.clone()));
    }
    Ok(IssuerSettings {
        issuer: found.issuer.clone(),
        audiences: vec![audience(&cluster.namespace, &cluster.name)],
        jwks_file: Some(service_account_keys()),
        ..IssuerSettings::default()
    })
}

/// The identities in a tenant's `spec.access`, each with a name for its grant: ServiceAccounts of the tenant's
/// namespace get the write role, `readers` the read role, and `grants` their own rights.
fn tenant_identities(verdict: &TenantValidation, tenant: &TracingTenant) -> Vec<(String, JwtProof, Grant)> {
    let (access, slips) = (&tenant.spec.access, slips(tenant));
    let with_roles = |roles| Grant {
        roles,
        ..Grant::default()
    };
    let accounts = access.service_accounts.iter().map(|account| {
        let jwt = JwtProof {
            issuer: KUBERNETES.to_owned(),
            subject: Some(format!("system:serviceaccount:{}:{account}", verdict.namespace)),
            ..JwtProof::default()
        };
        // The empty name stands for all accounts, because grant names cannot contain `*`.
        (
            account.trim_start_matches('*').to_owned(),
            jwt,
            with_roles(vec![Role::Write]),
        )
    });
    let readers = access.readers.iter().enumerate();
    let readers = readers.filter(|(at, _)| !has_slip(&slips, &format!("spec.access.readers[{at}]")));
    let readers =
        readers.map(|(index, reader)| (format!("reader:{index}"), proof(reader), with_roles(vec![Role::Read])));
    let teams = verdict.grants.iter().filter_map(|grant| {
        let rights = restricted(
            with_roles(grant.roles.iter().copied().map(role).collect()),
            &grant.restriction,
        );
        Some((format!("grant:{}", grant.name), proof(grant.jwt.as_ref()?), rights))
    });
    accounts.chain(readers).chain(teams).collect()
}

fn proof(configured: &access::JwtProof) -> JwtProof {
    JwtProof {
        issuer: configured.issuer.clone(),
        subject: configured.subject.clone(),
        claims: configured.claims.clone(),
    }
}
