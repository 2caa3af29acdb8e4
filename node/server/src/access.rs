//! Authentication and authorization (the token check): verifies the token, JWT or client certificate of each request
//! before its body is read.
//!
//! Owns [`Access`]. Credentials are parsed by [`credential`], the grants in force are a [`policy`], and error responses
//! are in [`denial`]; all three are pure. JWTs are verified by a [`verifier`] with the [`keys`] of their issuers. This
//! module keeps the policy that is in force, counts and logs.
//!
//! Invariants:
//! - identity belongs to the request, not to the connection: proxies and Grafana send those of many people over one;
//! - a running node opens only for a written `mode: open`: settings that cannot be read, or have lost the section, leave the
//!   former policy in force;
//! - neither logs, metrics nor answers hold a credential; of a token that begins as ours do, eight digits of its digest;
//! - a request that is covered costs one hash, one look-up and no allocation.
//!
//! Without `access` in the settings everything is open.

pub(crate) mod credential;
mod denial;
pub mod exposure;
mod identity;
pub(crate) mod jwks;
pub(crate) mod jwt;
pub mod keys;
mod policy;
pub mod tenant;
mod verifier;

use std::collections::BTreeMap;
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

use crate::access::tenant::{TENANT_HEADER, Tenancy};
use crate::api_error::ApiError;
use crate::net::client_identity::Client;
use crate::telemetry::metrics::{AccessLabels, Metrics};
use crate::telemetry::notice::Notices;
use credential::{CredentialError, PresentedToken};
use denial::Denial;
use identity::Identity;
use keys::IssuerKeys;
use policy::{ActiveGrant, Policy, Usage};

const NOTICE: &str = "access";
const ALLOWED: &str = "allowed";
const REFUSED: &str = "refused";
const WOULD_REFUSE: &str = "would_refuse";
/// Names in one log line.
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

/// The policy in force. One per node.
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
    /// From settings that were checked.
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
    pub(crate) fn is_open(&self) -> bool {
        self.mode() == AccessMode::Open
    }

    /// Whether a request for a tenant that it may not write for is refused.
    pub(crate) fn is_required(&self) -> bool {
        self.mode() == AccessMode::Required
    }

    /// Applies new settings and returns whether the policy changed.
    ///
    /// Errors: why the former policy stays in force.
    pub fn configure(&self, settings: &NodeSettings) -> Result<bool, &'static str> {
        let former = self.policy.load();
        match (&settings.access, former.as_ref()) {
            (None, None) => return Ok(false),
            (Some(new), Some(former)) if *new == former.settings => return Ok(false),
            (None, Some(former)) if former.settings.mode != AccessMode::Open => {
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
        let former = self.policy.load_full();
        let grants = former.iter().flat_map(|policy| &policy.grants);
        let mut left: BTreeMap<&str, &Arc<Usage>> = grants.map(|grant| (grant.name.as_str(), &grant.usage)).collect();
        let mut came = Vec::new();
        let known = self.issuers();
        let issuers = settings.issuers.iter().map(|(name, issuer)| {
            let same = known
                .iter()
                .find(|known| known.name == *name && known.settings == *issuer);
            same.map_or_else(|| Arc::new(IssuerKeys::new(name, issuer, self)), Arc::clone)
        });
        let policy = Policy::new(settings, self.is_multitenant, issuers.collect(), |name| {
            match left.remove(name) {
                Some(usage) => Arc::clone(usage),
                None => {
                    came.push(name.to_owned());
                    let allowed = self.metrics.access_requests.get_or_create(&labels(name, ALLOWED));
                    Arc::new(Usage {
                        allowed: allowed.clone(),
                        ..Usage::default()
                    })
                }
            }
        });
        for name in left.keys() {
            for outcome in [ALLOWED, REFUSED, WOULD_REFUSE] {
                self.metrics.access_requests.remove(&labels(name, outcome));
            }
        }
        tracing::info!(
            target: "access",
            mode = ?settings.mode,
            policy = policy.hash,
            grants = policy.grants.len(),
            came = listed(came.iter().map(String::as_str)),
            went = listed(left.keys().copied()),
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

    /// Supplies the cluster's time while this node's clock is known to be wrong; `None`: it is right.
    pub(crate) fn correct_clock(&self, unix_nanos: Option<u64>) {
        let error = unix_nanos.map_or(0, |right| i128::from(self.clock.unix_nanos()) - i128::from(right));
        let error = i64::try_from(error).unwrap_or_default();
        self.clock_error_nanos.store(error, Ordering::Relaxed);
    }

    fn update_open_gauge(&self) {
        let is_open = self.is_open() && !self.exposed.is_empty();
        self.metrics.access_open.set(i64::from(is_open));
    }

    /// The tenant that a request writes for, and whether it used an ambient credential (one that browsers send
    /// automatically).
    pub async fn writer(&self, tenancy: &Tenancy, asked: AccessRequest<'_>) -> Result<(TenantId, bool), ApiError> {
        let judged = self.authorize(asked, |grant| {
            let tenant = grant.writer(tenancy.named(asked.headers)?)?;
            if grant.is_new(&tenant) {
                tenancy.admit(&tenant)?;
            }
            Ok(tenant)
        });
        let judged = judged.await?;
        match judged {
            Some((is_ambient, tenant)) => Ok((tenant, is_ambient)),
            None => {
                let tenant = tenancy.of_write(asked.headers)?;
                tenancy.admit(&tenant)?;
                Ok((tenant, false))
            }
        }
    }

    /// Authorizes a request to the query port. A request that names no tenant gets the header that names its grant's
    /// only one, so that later code sees the tenant that was authorized here.
    ///
    /// Returns whether the request used an ambient credential (one that browsers send automatically).
    pub(crate) async fn enter(
        &self,
        port: &'static str,
        tenancy: &Tenancy,
        (roles, client): (&[Role], &Client),
        headers: &mut HeaderMap,
    ) -> Result<bool, ApiError> {
        let asked = AccessRequest {
            roles,
            port,
            client,
            headers,
        };
        let judged = self.authorize(asked, |grant| {
            if !roles.contains(&Role::Read) {
                return Ok(None);
            }
            if tenancy.named(asked.headers)?.is_none() {
                return grant.reader();
            }
            grant.check_readable(&tenancy.of_read(asked.headers)?)?;
            Ok(None)
        });
        let judged = judged.await?;
        let Some((is_ambient, only_tenant)) = judged else {
            return Ok(false);
        };
        if let Some(tenant) = only_tenant {
            headers.insert(TENANT_HEADER, tenant);
        }
        Ok(is_ambient)
    }

    /// Whether the request is authenticated, regardless of its roles.
    pub(crate) async fn is_authenticated(&self, headers: &HeaderMap) -> bool {
        let policy = self.policy.load_full();
        let Some(policy) = policy.filter(|policy| policy.settings.mode == AccessMode::Required) else {
            return true;
        };
        let (shown, now) = (credential::shown(headers, &policy.token_headers), self.now());
        let is_anonymous = matches!(shown, Ok(None));
        let client = Client::default();
        let grant = grant(&policy, (shown, headers, &client), &[], now).await;
        !is_anonymous && grant.is_ok_and(|(grant, _)| !grant.has_ended(now))
    }

    /// Applies `rest` to the request's grant; also returns whether the credential is ambient. `None`: nothing depends
    /// on it, because the node is open, or only observes and the request names its tenant.
    async fn authorize<T>(
        &self,
        asked: AccessRequest<'_>,
        rest: impl FnOnce(&ActiveGrant) -> Result<T, Denial> + Send,
    ) -> Result<Option<(bool, T)>, ApiError> {
        let policy = self.policy.load_full();
        let Some(policy) = policy.filter(|policy| policy.settings.mode != AccessMode::Open) else {
            return Ok(None);
        };
        let is_required = policy.settings.mode == AccessMode::Required;
        let (shown, now) = (credential::shown(asked.headers, &policy.token_headers), self.now());
        let found = grant(&policy, (shown, asked.headers, asked.client), asked.roles, now).await;
        let (judged, subject) = match &found {
            Err(denial) => (Err((None, denial.clone())), denial.subject()),
            Ok((grant, identity)) => {
                let judged = match grant.check(asked.roles, now).and_then(|()| rest(grant)) {
                    Ok(judged) => Ok((grant, judged)),
                    Err(denial) => Err((Some(grant), denial)),
                };
                (judged, identity.as_ref().map(|identity| identity.subject.as_str()))
            }
        };
        match judged {
            Ok((grant, judged)) => {
                note_use(grant, subject, asked, now);
                let is_ambient = match shown {
                    Ok(Some(shown)) => shown.is_basic,
                    _ => policy.certificate(asked.client).is_some(),
                };
                // A client that has got its token need not name the tenant any more, also before tokens are required.
                let names_tenant = asked.headers.get(TENANT_HEADER).is_some_and(|name| !name.is_empty());
                Ok((is_required || !names_tenant).then_some((is_required && is_ambient, judged)))
            }
            Err((grant, denial)) => {
                let outcome = if is_required { REFUSED } else { WOULD_REFUSE };
                let name = grant.map_or("", |grant| grant.name.as_str());
                self.metrics.access_requests.get_or_create(&labels(name, outcome)).inc();
                let tenant = tenant_of(asked, grant.and_then(|grant| grant.only_tenant()));
                log_denial(&denial, asked, (name, subject, tenant), shown, is_required);
                if is_required {
                    Err(denial.refusal(asked))
                } else {
                    Ok(None)
                }
            }
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        let error = self.clock_error_nanos.load(Ordering::Relaxed);
        let now = i128::from(self.clock.unix_nanos()) - i128::from(error);
        Timestamp::from_nanosecond(now).unwrap_or(Timestamp::MAX)
    }

    /// The current policy as YAML, for administrators.
    pub(crate) fn page(&self) -> String {
        let policy = self.policy.load();
        let Some(policy) = policy.as_ref() else {
            return "mode: open\n".to_owned();
        };
        let mode = match policy.settings.mode {
            AccessMode::Open => "open",
            AccessMode::Observe => "observe",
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
    pub(crate) fn summary(&self) -> &'static str {
        match self.mode() {
            AccessMode::Required => "access required",
            AccessMode::Observe => "access observed: requests without a grant are served and logged",
            AccessMode::Open if self.exposed.is_empty() => "access open, on this machine only",
            AccessMode::Open => "access open: any client that can connect may read and write all data",
        }
    }

    /// The hash of the active settings, by which their author can tell that they are in force.
    pub(crate) fn hash(&self) -> Option<String> {
        self.policy.load().as_ref().map(|policy| policy.hash.clone())
    }
}

/// The grant for a request, and the caller's identity if a JWT or certificate proves one.
type Found = (Arc<ActiveGrant>, Option<Arc<Identity>>);

/// Verifies a request's token or certificate and returns its grant. Only a JWT that was not seen before takes a
/// signature check, and perhaps a wait for its key.
async fn grant(
    policy: &Policy,
    (shown, headers, client): (Result<Option<PresentedToken>, CredentialError>, &HeaderMap, &Client),
    roles: &[Role],
    now: Timestamp,
) -> Result<Found, Denial> {
    let of = |identity: Arc<Identity>| (Arc::clone(identity.grant(roles)), Some(identity));
    if let (Ok(None), Some(certificate)) = (shown, policy.certificate(client)) {
        return policy.of_certificate(certificate, now).map(of);
    }
    let denial = match policy.grant(shown) {
        Ok(grant) => return Ok((Arc::clone(grant), None)),
        Err(denial) => denial,
    };
    let verifier = &policy.verifier;
    let Some(shown) = shown
        .ok()
        .flatten()
        .filter(|shown| shown.is_jwt && !verifier.issuers.is_empty())
    else {
        return Err(denial);
    };
    if let Some(identity) = verifier.remembered(&shown.digest, now) {
        return Ok(of(identity));
    }
    let token = credential::jwt(headers, &policy.token_headers).ok_or(denial)?;
    let verified = verifier.verify(&token, shown.digest, now, |issuer, claims| {
        policy.fitting(issuer, claims)
    });
    Box::pin(verified).await.map(of)
}

/// A request's tenant, for logs: the one that it names, else the `only` one of its grant.
fn tenant_of(asked: AccessRequest<'_>, only: Option<&TenantId>) -> Option<TenantId> {
    match asked.headers.get(TENANT_HEADER).filter(|name| !name.is_empty()) {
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

fn listed<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let rest = names.len().saturating_sub(NAMES_MAX);
    let mut names: Vec<_> = names.take(NAMES_MAX).map(str::to_owned).collect();
    if rest > 0 {
        names.push(format!("and {rest} more"));
    }
    names.join(", ")
}

fn note_use(grant: &ActiveGrant, subject: Option<&str>, asked: AccessRequest<'_>, now: Timestamp) {
    grant.usage.allowed.inc();
    let now = u64::try_from(now.as_second()).unwrap_or_default().max(1);
    let last_used = &grant.usage.last_used;
    for other in &grant.others {
        other.last_used.store(now, Ordering::Relaxed);
    }
    // Most requests find this second already stored, and so avoid writing to a cache line that all threads share.
    if last_used.load(Ordering::Relaxed) != now && last_used.swap(now, Ordering::Relaxed) == 0 {
        let (role, port, peer) = (asked.roles.first(), asked.port, asked.client.peer);
        let tenant = tenant_of(asked, grant.only_tenant());
        let (grant, tenant) = (grant.name.as_str(), tenant.as_ref().map(TenantId::as_str));
        tracing::info!(target: "access", grant, tenant, ?role, port, ?peer, subject, "a grant is used for the first time");
    }
}

fn log_denial(
    denial: &Denial,
    asked: AccessRequest<'_>,
    (grant, subject, tenant): (&str, Option<&str>, Option<TenantId>),
    shown: Result<Option<PresentedToken>, CredentialError>,
    is_required: bool,
) {
    // Other tokens may have too little entropy for their digest to be logged.
    let ours = shown.ok().flatten().filter(|shown| shown.is_ours);
    let token_sha256 = ours.map(|shown| TokenDigest(shown.digest).short());
    let (role, port, peer, reason) = (asked.roles.first(), asked.port, asked.client.peer, denial.reason());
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
