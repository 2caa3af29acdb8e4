//! The access policy: grants indexed for lookup, and the authorization of requests. Pure.
//!
//! Secrets are never compared: the digest of the presented token is looked up in a map. An invalid credential does not
//! fall back to the anonymous grant.
//!
//! A grant means the same with and without multitenancy, so a policy never waits for the restart that changes it: one without
//! `tenants` covers `single-tenant`, which is the only tenant of a node without multitenancy.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use http::{HeaderName, HeaderValue};
use jiff::Timestamp;
use model::TenantId;
use quick_cache::sync::Cache;
use settings::access::{ANY_TENANT, CLAIM_PREFIX};
use settings::{AccessMode, AccessSettings, CertificateProof, JwtProof, Role};

use super::credential::{CredentialError, PresentedToken};
use super::denial::{Denial, UNKNOWN};
use super::identity::Identity;
use super::jwt::{self, Claims};
use super::keys::IssuerKeys;
use super::remote_clusters::RemoteGrant;
use super::verifier::Verifier;
use super::view::{FixedResource, GrantView, Restriction, ViewKeys};
use net::client_identity::{Client, ClientCertificate};
use telemetry::metrics::Count;

/// Capacity of the cache of certificate identities.
const CERTIFICATES_MAX: usize = 1_024;
/// Maximum number of values in a claim; further values are ignored.
const CLAIMED_MAX: usize = 256;

/// A grant's usage statistics, kept when the policy changes.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// Requests that the grant allowed.
    pub(super) allowed: Count,
    /// Unix seconds of the last allowed request; 0 before the first.
    pub(super) last_used: AtomicU64,
}

/// The tenants of a grant.
#[derive(Debug, Clone)]
enum Tenants {
    Any,
    /// Sorted.
    Named(Box<[TenantId]>),
}

/// A tenant, and its name as a value of `X-Scope-OrgID`.
type OnlyTenant = (TenantId, HeaderValue);

/// A grant in force.
#[derive(Debug, Clone)]
pub(crate) struct ActiveGrant {
    pub(super) name: String,
    pub(super) roles: Vec<Role>,
    pub(super) expires: Option<Timestamp>,
    pub(super) usage: Arc<Usage>,
    /// The usage of the other grants that were combined with this one.
    pub(super) others: Vec<Arc<Usage>>,
    tenants: Tenants,
    /// A claim names the tenants, not the settings, so the rules for new tenants apply.
    is_claimed: bool,
    /// For combined grants: the tenants that the settings name for any of them, sorted. These do not count as new
    /// tenants.
    configured: Box<[TenantId]>,
    /// The default tenant for requests that name none; `None` unless the grant has exactly one.
    only_tenant: Option<OnlyTenant>,
    restriction: Restriction,
    /// The grants that were combined into this one, if any of them has a restriction.
    members: Vec<Arc<ActiveGrant>>,
}

/// All grants in force.
#[derive(Debug)]
pub(super) struct Policy {
    pub(super) settings: AccessSettings,
    /// The hash of the settings.
    pub(super) hash: String,
    pub(super) grants: Vec<Arc<ActiveGrant>>,
    by_digest: HashMap<[u8; 32], Arc<ActiveGrant>>,
    anonymous: Option<Arc<ActiveGrant>>,
    /// Grants for JWTs, each with the optional claim that names its tenants.
    by_claims: Vec<(JwtProof, Option<String>, Arc<ActiveGrant>)>,
    pub(super) verifier: Verifier,
    by_certificate: Vec<(CertificateProof, Arc<ActiveGrant>)>,
    /// Cached identities, by the digest of the certificate.
    certificates: Cache<[u8; 32], Arc<Identity>>,
    /// Headers other than `Authorization` that carry tokens.
    pub(super) token_headers: Vec<HeaderName>,
    pub(super) view_keys: ViewKeys,
    /// Whether senders without a tenant and a grant write for `single-tenant`, as they did before multitenancy.
    pub(super) takes_unnamed_senders: bool,
}

impl Policy {
    /// `usage` gives a grant's statistics by its name; `issuers` are those of the settings.
    pub(super) fn new(
        settings: &AccessSettings,
        is_multitenant: bool,
        issuers: Vec<Arc<IssuerKeys>>,
        mut usage: impl FnMut(&str) -> Arc<Usage>,
    ) -> Self {
        let mut policy = Self {
            settings: settings.clone(),
            hash: settings.hash(),
            grants: Vec::with_capacity(settings.grants.len()),
            by_digest: HashMap::new(),
            anonymous: None,
            by_claims: Vec::new(),
            verifier: Verifier::new(issuers, &settings.grants),
            by_certificate: Vec::new(),
            certificates: Cache::new(CERTIFICATES_MAX),
            token_headers: Vec::new(),
            view_keys: ViewKeys::new(&settings.grants),
            takes_unnamed_senders: settings.mode != AccessMode::Open
                && settings.grants.iter().any(writes_for_single_tenant),
        };
        let headers = settings
            .issuers
            .values()
            .filter_map(|issuer| issuer.token_header.as_ref());
        policy.token_headers = headers.filter_map(|name| name.parse().ok()).collect();
        for grant in &settings.grants {
            let active = Arc::new(ActiveGrant::new(grant, is_multitenant, usage(&grant.name)));
            for digest in &grant.token_sha256 {
                policy.by_digest.insert(digest.0, Arc::clone(&active));
            }
            if grant.anonymous {
                policy.anonymous = Some(Arc::clone(&active));
            }
            if let Some(jwt) = &grant.jwt {
                let claim = grant
                    .tenants_from
                    .as_ref()
                    .and_then(|from| from.strip_prefix(CLAIM_PREFIX));
                let claim = claim.map(str::to_owned);
                policy.by_claims.push((jwt.clone(), claim, Arc::clone(&active)));
            }
            if let Some(certificate) = &grant.certificate {
                policy.by_certificate.push((certificate.clone(), Arc::clone(&active)));
            }
            policy.grants.push(active);
        }
        policy
    }

    /// The grant for the presented token, or for its absence.
    pub(super) fn grant(
        &self,
        presented: Result<Option<PresentedToken>, CredentialError>,
    ) -> Result<&Arc<ActiveGrant>, Denial> {
        match presented {
            Ok(Some(presented)) => self.by_digest.get(&presented.digest).ok_or(Denial::Invalid(UNKNOWN)),
            Ok(None) => self.anonymous.as_ref().ok_or(Denial::Missing),
            Err(CredentialError::Several) => Err(Denial::Several),
            Err(CredentialError::TooLong) => Err(Denial::TooLong),
            Err(CredentialError::Malformed) => Err(Denial::Invalid(UNKNOWN)),
        }
    }

    /// The connection's client certificate, if any grant is for certificates.
    pub(super) fn certificate<'c>(&self, client: &'c Client) -> Option<&'c ClientCertificate> {
        client.certificate.as_ref().filter(|_| !self.by_certificate.is_empty())
    }

    /// The identity and permissions of a client certificate.
    pub(super) fn certificate_identity(
        &self,
        certificate: &ClientCertificate,
        now: Timestamp,
    ) -> Result<Arc<Identity>, Denial> {
        let known = self.certificates.get(&certificate.digest);
        if let Some(identity) = known.filter(|identity| identity.is_valid(now)) {
            return Ok(identity);
        }
        let matching = self
            .by_certificate
            .iter()
            .filter(|(proof, _)| certificate.matches(proof));
        let matching = matching.map(|(_, grant)| Arc::clone(grant)).collect();
        let identity = Arc::new(Identity::new(certificate.name(), matching, Timestamp::MAX, now)?);
        self.certificates.insert(certificate.digest, Arc::clone(&identity));
        Ok(identity)
    }

    /// The grants that a verified JWT matches.
    pub(super) fn matching_grants(&self, issuer: &str, claims: &Claims) -> Vec<Arc<ActiveGrant>> {
        let matching = self
            .by_claims
            .iter()
            .filter(|(proof, ..)| jwt::matches(proof, issuer, claims));
        let with_tenants = matching.filter_map(|(_, claim, grant)| match claim {
            None => Some(Arc::clone(grant)),
            Some(claim) => grant.claimed(jwt::texts(claims, claim)).map(Arc::new),
        });
        let values_of = |name: &str| {
            let values = jwt::texts(claims, name).filter(|value| !value.is_empty());
            values.take(CLAIMED_MAX).map(str::to_owned).collect()
        };
        let with_values = with_tenants.filter_map(|mut grant| {
            if !grant.restriction.is_empty() {
                Arc::make_mut(&mut grant).restriction = grant.restriction.with_claims(values_of)?;
            }
            Some(grant)
        });
        with_values.collect()
    }
}

impl ActiveGrant {
    fn new(grant: &settings::Grant, is_multitenant: bool, usage: Arc<Usage>) -> Self {
        // With multitenancy, a scraper of `/metrics` needs no tenant and gets none.
        let has_spans = grant.roles.iter().any(|role| matches!(role, Role::Write | Role::Read));
        let tenants = if grant.tenants.is_empty() && grant.tenants_from.is_none() && (has_spans || !is_multitenant) {
            Tenants::Named([TenantId::single()].into())
        } else if grant.tenants.iter().any(|tenant| tenant == ANY_TENANT) {
            Tenants::Any
        } else {
            named(grant.tenants.iter().map(String::as_str))
        };
        Self {
            name: grant.name.clone(),
            roles: grant.roles_in_effect(),
            expires: grant.expires,
            usage,
            others: Vec::new(),
            only_tenant: tenants.only(),
            tenants,
            is_claimed: false,
            configured: Box::default(),
            restriction: Restriction::of(grant),
            members: Vec::new(),
        }
    }

    /// This grant for the tenants that a claim names; `None` if it names none.
    fn claimed<'c>(&self, names: impl Iterator<Item = &'c str>) -> Option<Self> {
        let tenants = named(names.take(CLAIMED_MAX));
        let names_any = matches!(&tenants, Tenants::Named(tenants) if !tenants.is_empty());
        names_any.then(|| Self {
            only_tenant: tenants.only(),
            tenants,
            is_claimed: true,
            ..self.clone()
        })
    }

    /// The union of several grants for one role; `None` without a grant. The default tenant is the first grant's, so
    /// that matching another grant never forces clients to change.
    pub(super) fn union(role: Role, grants: &[&Arc<Self>]) -> Option<Arc<Self>> {
        let (first, others) = grants.split_first()?;
        if others.is_empty() {
            return Some(Arc::clone(first));
        }
        let tenants = others
            .iter()
            .fold(first.tenants.clone(), |all, grant| all.with(&grant.tenants));
        let by_settings = grants.iter().filter(|grant| !grant.has_new_tenants());
        let mut configured: Vec<_> = by_settings.flat_map(|grant| grant.tenants.names()).cloned().collect();
        configured.sort();
        configured.dedup();
        Some(Arc::new(Self {
            roles: vec![role],
            // The caller tracks the earliest expiry of the combined grants.
            expires: None,
            others: others.iter().map(|grant| Arc::clone(&grant.usage)).collect(),
            only_tenant: first.only_tenant.clone().or_else(|| tenants.only()),
            tenants,
            is_claimed: grants.iter().any(|grant| grant.is_claimed),
            configured: configured.into(),
            members: match grants.iter().all(|grant| grant.restriction.is_empty()) {
                true => Vec::new(),
                false => grants.iter().copied().cloned().collect(),
            },
            ..ActiveGrant::clone(first)
        }))
    }

    pub(super) fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }

    /// Checks that the grant has not expired and has one of `roles`.
    pub(super) fn check(&self, roles: &[Role], now: Timestamp) -> Result<(), Denial> {
        if let Some(end) = self.expires.filter(|end| *end <= now) {
            return Err(Denial::Expired(end));
        }
        match roles.first() {
            Some(role) if !roles.iter().any(|role| self.roles.contains(role)) => Err(Denial::Role(*role)),
            _ => Ok(()),
        }
    }

    /// The tenant that a request writes for; `named` comes from its header.
    pub(super) fn write_tenant(&self, named: Option<&str>) -> Result<TenantId, Denial> {
        match (&self.tenants, named) {
            (Tenants::Any, Some(name)) => Ok(crate::tenant::parse(name)?),
            (Tenants::Named(tenants), Some(name)) => match find(tenants, name) {
                Some(tenant) => Ok(tenant.clone()),
                None => Err(Denial::Tenant),
            },
            (_, None) => match &self.only_tenant {
                Some((tenant, _)) => Ok(tenant.clone()),
                None => Err(Denial::NoTenant),
            },
        }
    }

    /// Whether the grant covers tenants that the settings do not name.
    pub(super) fn has_new_tenants(&self) -> bool {
        self.is_claimed || matches!(self.tenants, Tenants::Any)
    }

    /// Whether the rules for new tenants apply to `tenant`, because no grant in the settings names it.
    pub(super) fn is_new(&self, tenant: &TenantId) -> bool {
        self.has_new_tenants() && self.configured.binary_search(tenant).is_err()
    }

    /// Checks that the grant covers all `tenants` of a query.
    pub(super) fn check_readable(&self, tenants: &[TenantId]) -> Result<(), Denial> {
        match &self.tenants {
            Tenants::Any => Ok(()),
            Tenants::Named(known) if tenants.iter().all(|tenant| known.binary_search(tenant).is_ok()) => Ok(()),
            Tenants::Named(_) => Err(Denial::Tenant),
        }
    }

    /// Checks that the grant covers all spans of every tenant.
    pub(super) fn check_all_readable(&self) -> Result<(), Denial> {
        let is_unlimited = matches!(self.tenants, Tenants::Any) && !self.may_have_view();
        is_unlimited.then_some(()).ok_or(Denial::Tenant)
    }

    /// The restrictions of those of the combined grants that cover a tenant.
    fn restrictions<'g>(&'g self, tenant: &TenantId) -> impl Iterator<Item = &'g Restriction> {
        let covers = |grant: &&Arc<Self>| grant.check_readable(std::slice::from_ref(tenant)).is_ok();
        let of_members = self.members.iter().filter(covers).map(|grant| &grant.restriction);
        of_members.chain(self.members.is_empty().then_some(&self.restriction))
    }

    /// Whether [`ActiveGrant::view`] may be other than empty.
    pub(super) fn may_have_view(&self) -> bool {
        self.restriction.view.is_some() || self.members.iter().any(|grant| grant.may_have_view())
    }

    /// The view of a query whose tenants the grant covers; empty if it sees all their spans.
    pub(super) fn view(&self, tenants: &[TenantId]) -> Result<Vec<GrantView>, Denial> {
        let mut views = tenants.iter().map(|tenant| {
            let views = self.restrictions(tenant).map(|restriction| restriction.view.clone());
            views.collect::<Option<Vec<_>>>().unwrap_or_default()
        });
        let first = views.next().unwrap_or_default();
        views.all(|view| view == first).then_some(first).ok_or(Denial::Views)
    }

    /// The combined grants that name remote clusters. A query of several tenants has none.
    pub(super) fn remote_grants(&self, tenants: &[TenantId]) -> Vec<RemoteGrant> {
        let [tenant] = tenants else {
            return Vec::new();
        };
        let naming = self
            .restrictions(tenant)
            .filter(|restriction| !restriction.remote_clusters.is_empty());
        Vec::from_iter(naming.map(|restriction| RemoteGrant {
            clusters: restriction.remote_clusters.clone(),
            view: restriction.view.clone(),
        }))
    }

    /// The attributes that the first grant for a tenant fixes; `None` if any grant for it fixes none.
    pub(super) fn fixed_resource(&self, tenant: &TenantId) -> Option<FixedResource> {
        let mut fixed = self
            .restrictions(tenant)
            .map(|restriction| restriction.resource.as_ref());
        let first = fixed.next()??;
        fixed.all(|other| other.is_some()).then(|| Arc::clone(first))
    }

    /// The tenant of a query that names none, with multitenancy.
    pub(super) fn default_tenant(&self) -> Result<&OnlyTenant, Denial> {
        match (&self.tenants, &self.only_tenant) {
            (_, Some(only)) => Ok(only),
            (Tenants::Named(none), _) if none.is_empty() => Err(Denial::Tenant),
            _ => Err(Denial::NoTenant),
        }
    }

    /// The tenant of requests that name none.
    pub(super) fn only_tenant(&self) -> Option<&TenantId> {
        self.only_tenant.as_ref().map(|(tenant, _)| tenant)
    }

    /// The tenants that the grant or its claim names; none for `*`.
    pub(super) fn named_tenants(&self) -> &[TenantId] {
        self.tenants.names()
    }

    /// The tenants as configured, for display.
    pub(super) fn tenant_names(&self) -> Vec<&str> {
        match &self.tenants {
            Tenants::Any => vec![ANY_TENANT],
            Tenants::Named(tenants) => tenants.iter().map(TenantId::as_str).collect(),
        }
    }
}

impl Tenants {
    fn names(&self) -> &[TenantId] {
        match self {
            Self::Named(tenants) => tenants,
            Self::Any => &[],
        }
    }

    fn only(&self) -> Option<OnlyTenant> {
        match self {
            Self::Named(tenants) if tenants.len() == 1 => {
                let header = HeaderValue::from_str(tenants[0].as_str()).ok()?;
                Some((tenants[0].clone(), header))
            }
            _ => None,
        }
    }

    /// The union of both sets.
    fn with(self, other: &Self) -> Self {
        match (&self, other) {
            (Self::Named(some), Self::Named(more)) => named(some.iter().chain(more).map(TenantId::as_str)),
            (Self::Named(_), _) => other.clone(),
            _ => self,
        }
    }
}

fn writes_for_single_tenant(grant: &settings::Grant) -> bool {
    grant.tenants.iter().any(|tenant| tenant == TenantId::SINGLE) && grant.roles_in_effect().contains(&Role::Write)
}

fn named<'n>(names: impl Iterator<Item = &'n str>) -> Tenants {
    let mut tenants: Vec<_> = names.filter_map(|name| TenantId::new(name).ok()).collect();
    tenants.sort();
    tenants.dedup();
    Tenants::Named(tenants.into())
}

fn find<'a>(tenants: &'a [TenantId], name: &str) -> Option<&'a TenantId> {
    let at = tenants.binary_search_by(|tenant| tenant.as_str().cmp(name)).ok()?;
    tenants.get(at)
}
