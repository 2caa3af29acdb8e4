//! Authentication and authorization of each request by bearer token, JWT or client certificate, before its body is
//! read. [`verify_token`] is the token check, and [`Access::authorize`] checks roles and tenants.
//!
//! Owns [`Access`]. [`credential`] parses credentials, [`policy`] holds the active grants, and [`denial`] builds error
//! responses; all three are pure. A [`verifier`] verifies JWTs with the [`keys`] of their issuers, and [`sign_in`]
//! gets one for a user of the web UI. This module holds the active policy, updates metrics and logs.
//!
//! Invariants:
//! - identity belongs to the request, not to the connection: proxies and Grafana send many users' requests over one
//!   connection;
//! - only an explicit `mode: open` turns access control off on a running node: settings that are unreadable or lack the
//!   `access` section leave the previous policy in force;
//! - logs, metrics and responses never contain a credential; for a token with Vivace's prefix, eight hex digits of its
//!   digest are logged;
//! - an authorized request without a view costs one hash, one lookup and no allocation.
//!
//! Without `access` in the settings every request is allowed.

#![allow(
    clippy::disallowed_methods,
    reason = "the server reads clocks and random numbers and passes them to the other crates"
)]

pub mod credential;
mod denial;
pub mod exposure;
mod identity;
pub mod jwks;
pub mod jwt;
pub mod keys;
mod policy;
pub mod sign_in;
pub mod tenant;
mod verifier;
pub mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use arc_swap::ArcSwapOption;
use http::HeaderMap;
use jiff::Timestamp;
use model::{Clock, TenantId};
use settings::{AccessMode, AccessSettings, NodeSettings, Role, TokenDigest};
use tokio::sync::Notify;

use crate::tenant::{TENANT_HEADER, Tenancy};
use api_error::ApiError;
use credential::{CredentialError, PresentedToken};
use denial::Denial;
use identity::Identity;
use keys::IssuerKeys;
use net::client_identity::Client;
use policy::{ActiveGrant, Policy, Usage};
use telemetry::metrics::{AccessLabels, Metrics};
use telemetry::notice::Notices;

const NOTICE: &str = "access";
const ALLOWED: &str = "allowed";
const REFUSED: &str = "refused";
const WOULD_REFUSE: &str = "would_refuse";
/// Maximum number of grant names in one log line.
const NAMES_MAX: usize = 20;

/// The parts of a request that authorization needs.
#[derive(Clone, Copy)]
pub struct AccessRequest<'a> {
    /// Any one of these roles permits the request.
    pub roles: &'a [Role],
    /// The name of the port, for logs.
    pub port: &'static str,
    pub client: &'a Client,
    pub headers: &'a HeaderMap,
}

impl std::fmt::Debug for AccessRequest<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Without the headers, which may hold a credential.
        f.debug_struct("AccessRequest")
            .field("roles", &self.roles)
            .field("port", &self.port)
            .finish_non_exhaustive()
    }
}

/// The tenant for which spans are sent, and the attributes that the sender's grant fixes.
#[derive(Debug, Clone)]
pub struct Sender {
    pub tenant: TenantId,
    pub resource: Option<view::FixedResource>,
}

/// A node's access control: its active policy.
pub struct Access {
    /// `None`: the settings have no section `access`.
    policy: ArcSwapOption<Policy>,
    is_multitenant: bool,
    /// The client ports that other machines can reach.
    exposed: Vec<SocketAddr>,
    /// Holds the cached keys of issuers.
    data_dir: PathBuf,
    clock: Arc<dyn Clock>,
    /// The known error of this node's clock.
    clock_error_nanos: AtomicI64,
    /// Wakes the task that fetches issuers' keys.
    wake: Arc<Notify>,
    metrics: Arc<Metrics>,
    notices: Arc<Notices>,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Access")
            .field("mode", &self.mode())
            .finish_non_exhaustive()
    }
}

impl Access {
    /// `settings` must have been validated.
    pub fn new(settings: &NodeSettings, clock: Arc<dyn Clock>, metrics: Arc<Metrics>, notices: Arc<Notices>) -> Self {
        let access = Self {
            policy: ArcSwapOption::empty(),
            is_multitenant: settings.tenancy.multitenancy_enabled,
            exposed: exposure::exposed(settings).map(|(address, _)| address).collect(),
            data_dir: settings.node.data_dir.clone(),
            clock,
            clock_error_nanos: AtomicI64::new(0),
            wake: Arc::default(),
            metrics,
            notices,
        };
        if let Some(settings) = &settings.access {
            access.apply_policy(settings);
        }
        access.update_open_gauge();
        access
    }

    fn mode(&self) -> AccessMode {
        let policy = self.policy.load();
        policy.as_ref().map_or(AccessMode::Open, |policy| policy.settings.mode)
    }

    /// Whether access control is off.
    pub fn is_open(&self) -> bool {
        self.mode() == AccessMode::Open
    }

    /// Whether unauthorized requests are refused, rather than served.
    pub fn is_required(&self) -> bool {
        self.mode() == AccessMode::Required
    }

    /// Applies new settings and returns whether the policy changed.
    ///
    /// Errors: the reason why the previous policy stays in force.
    pub fn configure(&self, settings: &NodeSettings) -> Result<bool, &'static str> {
        let previous = self.policy.load();
        match (&settings.access, previous.as_ref()) {
            (None, None) => return Ok(false),
            (Some(new), Some(previous)) if *new == previous.settings => return Ok(false),
            (None, Some(previous)) if previous.settings.mode != AccessMode::Open => {
                return Err(
                    "the settings have lost the section `access`: to open this node, write `access: {mode: open}`",
                );
            }
            (Some(_), _) if settings.tenancy.multitenancy_enabled != self.is_multitenant => {
                return Err(
                    "`tenancy.multitenancy_enabled` has changed, which takes a restart, and `access` depends on it",
                );
            }
            (None, Some(_)) => self.policy.store(None),
            (Some(new), _) => self.apply_policy(new),
        }
        self.update_open_gauge();
        Ok(true)
    }

    /// The section `access` that is in effect.
    pub fn settings(&self) -> Option<AccessSettings> {
        self.policy.load().as_ref().map(|policy| policy.settings.clone())
    }

    /// Reports why the settings could not be applied; `None` clears the report.
    pub fn set_stale(&self, problem: Option<&str>) {
        let problem = problem.filter(|_| !self.is_open());
        self.metrics.access_stale.set(i64::from(problem.is_some()));
        let notice = problem.map(|problem| {
            let first = problem.lines().next().unwrap_or_default();
            format!("the former policy is in force and still grants its access: {first}")
        });
        self.notices.set(NOTICE, notice);
    }

    fn apply_policy(&self, settings: &AccessSettings) {
        let previous = self.policy.load_full();
        let grants = previous.iter().flat_map(|policy| &policy.grants);
        let mut removed: BTreeMap<&str, &Arc<Usage>> =
            grants.map(|grant| (grant.name.as_str(), &grant.usage)).collect();
        let mut added = Vec::new();
        let known = self.issuers();
        let issuers = settings.issuers.iter().map(|(name, issuer)| {
            let same = known
                .iter()
                .find(|known| known.name == *name && known.settings == *issuer);
            same.map_or_else(|| Arc::new(IssuerKeys::new(name, issuer, self)), Arc::clone)
        });
        let policy = Policy::new(settings, self.is_multitenant, issuers.collect(), |name| {
            match removed.remove(name) {
                Some(usage) => Arc::clone(usage),
                None => {
                    added.push(name.to_owned());
                    let allowed = self.metrics.access_requests.get_or_create(&labels(name, ALLOWED));
                    Arc::new(Usage {
                        allowed: allowed.clone(),
                        ..Usage::default()
                    })
                }
            }
        });
        for name in removed.keys() {
            for outcome in [ALLOWED, REFUSED, WOULD_REFUSE] {
                self.metrics.access_requests.remove(&labels(name, outcome));
            }
        }
        tracing::info!(
            target: "access",
            mode = ?settings.mode,
            policy = policy.hash,
            grants = policy.grants.len(),
            came = join_names(added.iter().map(String::as_str)),
            went = join_names(removed.keys().copied()),
            "a policy is in force"
        );
        self.policy.store(Some(Arc::new(policy)));
        self.wake.notify_one();
    }

    /// The issuers of the current policy.
    fn issuers(&self) -> Vec<Arc<IssuerKeys>> {
        let policy = self.policy.load();
        policy
            .as_ref()
            .map(|policy| policy.verifier.issuers.clone())
            .unwrap_or_default()
    }

    /// Supplies the cluster's time while this node's clock is known to be wrong; `None` means that the clock is right.
    pub fn correct_clock(&self, unix_nanos: Option<u64>) {
        let error = unix_nanos.map_or(0, |right| i128::from(self.clock.unix_nanos()) - i128::from(right));
        let error = i64::try_from(error).unwrap_or_default();
        self.clock_error_nanos.store(error, Ordering::Relaxed);
    }

    fn update_open_gauge(&self) {
        let is_open = self.is_open() && !self.exposed.is_empty();
        self.metrics.access_open.set(i64::from(is_open));
    }

    /// The keys of the resource attributes by which a tenant's views select; `None` if there are none.
    pub fn view_keys(&self, tenant: &TenantId) -> Option<Arc<[String]>> {
        self.policy.load().as_ref()?.view_keys.of(tenant.as_str())
    }

    /// The CA files of the issuers in force.
    pub fn issuer_ca_files(&self) -> Vec<PathBuf> {
        let policy = self.policy.load();
        let issuers = policy.iter().flat_map(|policy| policy.settings.issuers.values());
        issuers.filter_map(|issuer| issuer.ca_file.clone()).collect()
    }

    /// The tenants that a grant for writing names. With that grant they need no entry in `limits.tenants`.
    pub fn tenants_of_writers(&self) -> BTreeSet<String> {
        let policy = self.policy.load();
        let grants = policy.iter().flat_map(|policy| &policy.settings.grants);
        let writers = grants.filter(|grant| grant.roles_in_effect().contains(&Role::Write));
        writers.flat_map(|grant| grant.tenants.iter().cloned()).collect()
    }

    /// Authorizes a write. Returns its sender, and whether it used an ambient credential (one that browsers send
    /// automatically).
    pub async fn authorize_write(
        &self,
        tenancy: &Tenancy,
        request: AccessRequest<'_>,
    ) -> Result<(Sender, bool), ApiError> {
        // Set in mode `observe` too.
        let mut resource = None;
        let decision = self.authorize(request, |grant| {
            let tenant = grant.write_tenant(tenancy.named(request.headers)?)?;
            if grant.is_new(&tenant) {
                tenancy.admit(&tenant)?;
            }
            resource = grant.fixed_resource(&tenant);
            Ok(tenant)
        });
        let (is_ambient, tenant) = match decision.await? {
            Some(decision) => decision,
            None => {
                let tenant = tenancy.of_write(request.headers)?;
                tenancy.admit(&tenant)?;
                (false, tenant)
            }
        };
        Ok((Sender { tenant, resource }, is_ambient))
    }

    /// Authorizes a request to the query port. If the request names no tenant, the tenant header is set to its grant's
    /// only tenant, so that later code sees the tenant that was authorized here. Its view is noted for [`view::of`].
    ///
    /// Returns whether the request used an ambient credential (one that browsers send automatically).
    pub async fn authorize_request(
        &self,
        port: &'static str,
        tenancy: &Tenancy,
        (roles, client): (&[Role], &Client),
        headers: &mut HeaderMap,
    ) -> Result<bool, ApiError> {
        headers.remove(view::VIEW_HEADER);
        let request = AccessRequest {
            roles,
            port,
            client,
            headers,
        };
        // Set in mode `observe` too.
        let mut viewed = Vec::new();
        let decision = self.authorize(request, |grant| {
            if roles.iter().all(|role| matches!(role, Role::Admin | Role::Metrics)) {
                return Ok(None);
            }
            let is_read = roles.contains(&Role::Read);
            if tenancy.named(request.headers)?.is_some() {
                let tenants = tenancy.of_read(request.headers)?;
                grant.check_readable(&tenants)?;
                if is_read && grant.may_have_view() {
                    viewed = grant.view(&tenants)?;
                }
                return Ok(None);
            }
            // Samplers have the role `write`, and name no tenant: strategies are the same for all.
            if !is_read {
                return Ok(None);
            }
            let header = grant.default_tenant_header()?;
            if grant.may_have_view() {
                viewed = grant.view(&[grant.only_tenant().cloned().unwrap_or_else(TenantId::single)])?;
            }
            Ok(header)
        });
        let decision = decision.await?;
        if !viewed.is_empty() {
            view::note(&viewed, headers)?;
        }
        let Some((is_ambient, only_tenant)) = decision else {
            return Ok(false);
        };
        if let Some(tenant) = only_tenant {
            headers.insert(TENANT_HEADER, tenant);
        }
        Ok(is_ambient)
    }

    /// Authorizes a request for the data of all tenants at once.
    pub async fn authorize_all_tenants(
        &self,
        port: &'static str,
        client: &Client,
        headers: &HeaderMap,
    ) -> Result<(), ApiError> {
        let request = AccessRequest {
            roles: &[Role::Read],
            port,
            client,
            headers,
        };
        self.authorize(request, ActiveGrant::check_all_readable).await.map(drop)
    }

    /// Whether the request is authenticated, regardless of its roles.
    pub async fn is_authenticated(&self, headers: &HeaderMap) -> bool {
        let policy = self.policy.load_full();
        let Some(policy) = policy.filter(|policy| policy.settings.mode == AccessMode::Required) else {
            return true;
        };
        let (presented, now) = (credential::presented_token(headers, &policy.token_headers), self.now());
        let is_anonymous = matches!(presented, Ok(None));
        let client = Client::default();
        let grant = verify_token(&policy, (presented, headers, &client), &[], now).await;
        !is_anonymous && grant.is_ok_and(|(grant, _)| !grant.has_expired(now))
    }

    /// The grant that a request's credential has for `roles`, and the subject of a JWT or certificate.
    pub async fn identify(
        &self,
        roles: &[Role],
        headers: &HeaderMap,
        client: &Client,
    ) -> Option<(String, Option<String>)> {
        let policy = self.policy.load_full()?;
        let presented = credential::presented_token(headers, &policy.token_headers);
        let found = verify_token(&policy, (presented, headers, client), roles, self.now()).await;
        let (grant, identity) = found.ok()?;
        Some((grant.name.clone(), identity.map(|identity| identity.subject.clone())))
    }

    /// Authenticates the request, checks its roles and applies `check_tenant` to its grant. Returns whether the
    /// credential is ambient, and the result of `check_tenant`. Returns `None` if the grant does not matter: the mode
    /// is `open`, or the mode is `observe` and the request names its tenant or would be denied.
    async fn authorize<T>(
        &self,
        request: AccessRequest<'_>,
        check_tenant: impl FnOnce(&ActiveGrant) -> Result<T, Denial> + Send,
    ) -> Result<Option<(bool, T)>, ApiError> {
        let policy = self.policy.load_full();
        let Some(policy) = policy.filter(|policy| policy.settings.mode != AccessMode::Open) else {
            return Ok(None);
        };
        let is_required = policy.settings.mode == AccessMode::Required;
        let (presented, now) = (
            credential::presented_token(request.headers, &policy.token_headers),
            self.now(),
        );
        let found = verify_token(
            &policy,
            (presented, request.headers, request.client),
            request.roles,
            now,
        )
        .await;
        let (decision, subject) = match &found {
            Err(denial) => (Err((None, denial.clone())), denial.subject()),
            Ok((grant, identity)) => {
                let decision = match grant.check(request.roles, now).and_then(|()| check_tenant(grant)) {
                    Ok(decision) => Ok((grant, decision)),
                    Err(denial) => Err((Some(grant), denial)),
                };
                (decision, identity.as_ref().map(|identity| identity.subject.as_str()))
            }
        };
        match decision {
            Ok((grant, decision)) => {
                record_use(grant, subject, request, now);
                let is_ambient = match presented {
                    Ok(Some(presented)) => presented.is_basic,
                    _ => policy.certificate(request.client).is_some(),
                };
                // A client with a token may omit the tenant header, even in mode `observe`.
                let names_tenant = request.headers.get(TENANT_HEADER).is_some_and(|name| !name.is_empty());
                Ok((is_required || !names_tenant).then_some((is_required && is_ambient, decision)))
            }
            Err((grant, denial)) => {
                let outcome = if is_required { REFUSED } else { WOULD_REFUSE };
                let name = grant.map_or("", |grant| grant.name.as_str());
                self.metrics.access_requests.get_or_create(&labels(name, outcome)).inc();
                let tenant = tenant_of(request, grant.and_then(|grant| grant.only_tenant()));
                log_denial(&denial, request, (name, subject, tenant), presented, is_required);
                if is_required {
                    Err(denial.refusal(request))
                } else {
                    Ok(None)
                }
            }
        }
    }

    pub fn now(&self) -> Timestamp {
        let error = self.clock_error_nanos.load(Ordering::Relaxed);
        let now = i128::from(self.clock.unix_nanos()) - i128::from(error);
        Timestamp::from_nanosecond(now).unwrap_or(Timestamp::MAX)
    }

    /// The current policy as YAML, for administrators.
    pub fn page(&self) -> String {
        let policy = self.policy.load();
        let Some(policy) = policy.as_ref() else {
            return "mode: open\n".to_owned();
        };
        let mode = match policy.settings.mode {
            AccessMode::Open => "open",
            AccessMode::Observe => "observe",
            AccessMode::ProtectReads => "protect_reads",
            AccessMode::Required => "required",
        };
        let mut page = format!("mode: {mode}\npolicy: {:?}\ngrants:\n", policy.hash);
        for grant in &policy.grants {
            let roles: Vec<_> = grant
                .roles
                .iter()
                .map(|role| format!("{role:?}").to_lowercase())
                .collect();
            let last_used = i64::try_from(grant.usage.last_used.load(Ordering::Relaxed)).unwrap_or_default();
            let last_used = Timestamp::from_second(last_used).ok().filter(|_| last_used > 0);
            let last_used = last_used.map_or_else(|| "never".to_owned(), |at| at.to_string());
            let expires = grant
                .expires
                .map_or_else(String::new, |end| format!(", expires: {end:?}"));
            page += &format!(
                "  {:?}: {{roles: {roles:?}, tenants: {:?}, last_used: {last_used:?}{expires}}}\n",
                grant.name,
                grant.tenant_names()
            );
        }
        if !policy.verifier.issuers.is_empty() {
            page += "issuers:\n";
        }
        for issuer in &policy.verifier.issuers {
            let keys_of = issuer.as_of().map_or_else(|| "never".to_owned(), |at| at.to_string());
            page += &format!("  {:?}: {{keys_of: {keys_of:?}}}\n", issuer.name);
        }
        page
    }

    /// One line for the overview.
    pub fn summary(&self) -> &'static str {
        match self.mode() {
            AccessMode::Required => "access required",
            AccessMode::ProtectReads => "access required for reading: senders without a grant are accepted and logged",
            AccessMode::Observe => "access observed: requests without a grant are served and logged",
            AccessMode::Open if self.exposed.is_empty() => "access open, on this machine only",
            AccessMode::Open => "access open: any client that can connect may read and write all data",
        }
    }

    /// The hash of the active access settings, by which their author can confirm that they were applied.
    pub fn hash(&self) -> Option<String> {
        self.policy.load().as_ref().map(|policy| policy.hash.clone())
    }
}

/// The grant for a request, and the caller's identity if a JWT or certificate proves one.
type Authenticated = (Arc<ActiveGrant>, Option<Arc<Identity>>);

/// Checks a request's bearer token, basic auth password or client certificate, and returns the matching grant. Only an
/// uncached JWT needs a signature check, and possibly a wait for its issuer's key.
async fn verify_token(
    policy: &Policy,
    (presented, headers, client): (Result<Option<PresentedToken>, CredentialError>, &HeaderMap, &Client),
    roles: &[Role],
    now: Timestamp,
) -> Result<Authenticated, Denial> {
    let with_grant = |identity: Arc<Identity>| (Arc::clone(identity.grant(roles)), Some(identity));
    if let (Ok(None), Some(certificate)) = (presented, policy.certificate(client)) {
        return policy.certificate_identity(certificate, now).map(with_grant);
    }
    let denial = match policy.grant(presented) {
        Ok(grant) => return Ok((Arc::clone(grant), None)),
        Err(denial) => denial,
    };
    let verifier = &policy.verifier;
    let Some(presented) = presented
        .ok()
        .flatten()
        .filter(|presented| presented.is_jwt && !verifier.issuers.is_empty())
    else {
        return Err(denial);
    };
    if let Some(identity) = verifier.cached(&presented.digest, now) {
        return Ok(with_grant(identity));
    }
    let token = credential::jwt(headers, &policy.token_headers).ok_or(denial)?;
    let verified = verifier.verify(&token, presented.digest, now, |issuer, claims| {
        policy.matching_grants(issuer, claims)
    });
    Box::pin(verified).await.map(with_grant)
}

/// A request's tenant, for logs: the tenant in its header, or else `only`, its grant's only tenant.
fn tenant_of(request: AccessRequest<'_>, only: Option<&TenantId>) -> Option<TenantId> {
    match request.headers.get(TENANT_HEADER).filter(|name| !name.is_empty()) {
        Some(name) => TenantId::new(name.to_str().ok()?).ok(),
        None => only.cloned(),
    }
}

fn labels(grant: &str, outcome: &'static str) -> AccessLabels {
    AccessLabels {
        grant: grant.to_owned(),
        outcome,
    }
}

fn join_names<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let rest = names.len().saturating_sub(NAMES_MAX);
    let mut names: Vec<_> = names.take(NAMES_MAX).map(str::to_owned).collect();
    if rest > 0 {
        names.push(format!("and {rest} more"));
    }
    names.join(", ")
}

fn record_use(grant: &ActiveGrant, subject: Option<&str>, request: AccessRequest<'_>, now: Timestamp) {
    grant.usage.allowed.inc();
    let now = u64::try_from(now.as_second()).unwrap_or_default().max(1);
    let last_used = &grant.usage.last_used;
    for other in &grant.others {
        other.last_used.store(now, Ordering::Relaxed);
    }
    // Most requests find this second already stored, and so avoid writing to a cache line that all threads share.
    if last_used.load(Ordering::Relaxed) != now && last_used.swap(now, Ordering::Relaxed) == 0 {
        let (role, port, peer) = (request.roles.first(), request.port, request.client.peer);
        let tenant = tenant_of(request, grant.only_tenant());
        let (grant, tenant) = (grant.name.as_str(), tenant.as_ref().map(TenantId::as_str));
        tracing::info!(target: "access", grant, tenant, ?role, port, ?peer, subject, "a grant is used for the first time");
    }
}

fn log_denial(
    denial: &Denial,
    request: AccessRequest<'_>,
    (grant, subject, tenant): (&str, Option<&str>, Option<TenantId>),
    presented: Result<Option<PresentedToken>, CredentialError>,
    is_required: bool,
) {
    // Other tokens may have too little entropy for their digest to be logged.
    let ours = presented.ok().flatten().filter(|presented| presented.is_ours);
    let token_sha256 = ours.map(|presented| TokenDigest(presented.digest).short());
    let (role, port, peer, reason) = (
        request.roles.first(),
        request.port,
        request.client.peer,
        denial.reason(),
    );
    let tenant = tenant.as_ref().map(TenantId::as_str);
    // Logging is rate-limited per call site, so that anonymous requests cannot drown out invalid credentials.
    macro_rules! warn {
        ($message:literal) => {
            tracing::warn!(target: "access", grant, tenant, ?role, port, ?peer, reason, subject, token_sha256, $message)
        };
    }
    match (is_required, denial) {
        (true, Denial::Missing) => warn!("a request was refused"),
        (true, Denial::Invalid(_) | Denial::Several) => warn!("a request was refused"),
        (true, _) => warn!("a request was refused"),
        (false, Denial::Missing) => warn!("a request would be refused"),
        (false, Denial::Invalid(_) | Denial::Several) => warn!("a request would be refused"),
        (false, _) => warn!("a request would be refused"),
    }
}

#[cfg(test)]
mod tests;
