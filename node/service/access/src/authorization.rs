//! Authorizes one request under the active policy: checks its token, roles and tenants, and counts and logs the outcome.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::HeaderMap;
use jiff::Timestamp;
use model::TenantId;
use settings::{AccessMode, Role, TokenDigest};

use crate::credential::{self, CredentialError, PresentedToken};
use crate::denial::{Denial, UNTRUSTED_EMAIL_TEXT, unavailable};
use crate::identity::Identity;
use crate::policy::{ActiveGrant, Policy};
use crate::remote_clusters::REMOTE_GRANTS_HEADER;
use crate::tenant::{TENANT_HEADER, Tenancy};
use crate::{Access, AccessRequest, LOCKED, REFUSED, SALVAGE_HEADER, Sender, WOULD_REFUSE, labels, view};
use api_error::{ApiError, Kind};
use net::client_identity::Client;

const AUTHOR_CHARS_MAX: usize = 200;

/// Whether a request only sends spans, and so learns nothing about stored ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Intent {
    Send,
    Other,
}

impl Intent {
    fn of(roles: &[Role]) -> Self {
        if roles == [Role::Write] {
            Self::Send
        } else {
            Self::Other
        }
    }

    /// Whether a request without a grant is refused.
    fn needs_grant(self, mode: AccessMode) -> bool {
        match self {
            Self::Send => mode == AccessMode::Required,
            Self::Other => mode.protects_reads(),
        }
    }
}

impl Access {
    /// Authorizes a write. Returns its sender, and whether it used an ambient credential (one that browsers send
    /// automatically).
    pub async fn authorize_write(
        &self,
        tenancy: &Tenancy,
        request: AccessRequest<'_>,
    ) -> Result<(Sender, bool), ApiError> {
        self.authorize_sender(tenancy, request, Intent::Send).await
    }

    /// As [`Access::authorize_write`], but `protect_reads` requires a grant too: an import's receipt tells which of its spans
    /// are stored or erased.
    pub async fn authorize_import(
        &self,
        tenancy: &Tenancy,
        request: AccessRequest<'_>,
    ) -> Result<(Sender, bool), ApiError> {
        self.authorize_sender(tenancy, request, Intent::Other).await
    }

    /// The sender that may get its tenant's sampling strategies. These reveal names and traffic, so the caller needs a credential
    /// wherever readers do, even if an anonymous grant may write.
    pub async fn authorize_strategies(&self, tenancy: &Tenancy, request: AccessRequest<'_>) -> Option<Sender> {
        let lacks_credential = self.policy.load().as_ref().is_some_and(|policy| {
            let presented = credential::presented_token(request.headers, &policy.token_headers);
            let is_anonymous = matches!(presented, Ok(None)) && policy.certificate(request.client).is_none();
            is_anonymous && policy.settings.mode.protects_reads()
        });
        if lacks_credential {
            return None;
        }
        let authorized = self.authorize_sender(tenancy, request, Intent::Other).await;
        authorized.ok().map(|(sender, _)| sender)
    }

    async fn authorize_sender(
        &self,
        tenancy: &Tenancy,
        request: AccessRequest<'_>,
        intent: Intent,
    ) -> Result<(Sender, bool), ApiError> {
        // Set in mode `observe` too.
        let mut resource = None;
        let decision = self.authorize(request, intent, |grant| {
            let tenant = write_tenant(grant, tenancy, request.headers)?;
            resource = grant.fixed_resource(&tenant);
            Ok(tenant)
        });
        let (is_ambient, tenant) = match decision.await? {
            Some(decision) => decision,
            None => (false, self.tenant_without_grant(tenancy, request.headers)?),
        };
        tenancy.check_ignored_header(request.headers)?;
        let sender = Sender {
            tenant,
            resource,
            is_salvaging: request.headers.contains_key(SALVAGE_HEADER),
        };
        Ok((sender, is_ambient))
    }

    /// The tenant of a sender that is accepted although no grant decides it.
    fn tenant_without_grant(&self, tenancy: &Tenancy, headers: &HeaderMap) -> Result<TenantId, ApiError> {
        let has_default = self.policy.load().as_ref().is_some_and(|policy| {
            // Such a token may be a tenant's revoked or expired one, and its spans must not reach another tenant.
            let presented = credential::presented_token(headers, &policy.token_headers);
            policy.takes_unnamed_senders && !matches!(presented, Ok(Some(token)) if token.is_ours || token.is_jwt)
        });
        if has_default && tenancy.named(headers)?.is_none() {
            return Ok(tenancy.single().clone());
        }
        let tenant = tenancy.of_write(headers)?;
        tenancy.admit(&tenant)?;
        Ok(tenant)
    }

    /// The tenant that a sender names, unless credentials are required. It lets a refusal before authorization appear on that
    /// tenant's page.
    pub fn unverified_tenant(&self, tenancy: &Tenancy, headers: &HeaderMap) -> Option<TenantId> {
        tenancy.of_write(headers).ok().filter(|_| !self.is_required())
    }

    /// Whether every request that needs one of `roles` is refused unless it has a credential.
    pub fn needs_credential(&self, roles: &[Role]) -> bool {
        self.policy.load().as_ref().is_some_and(|policy| {
            let anonymous = policy.grant(Ok(None)).map_or(&[][..], |grant| &grant.roles);
            let is_closed =
                |role: &Role| Intent::of(&[*role]).needs_grant(policy.settings.mode) && !anonymous.contains(role);
            roles.iter().all(is_closed)
        })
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
        headers.remove(REMOTE_GRANTS_HEADER);
        let request = AccessRequest {
            roles,
            port,
            client,
            headers,
        };
        // Set in mode `observe` too.
        let mut viewed = Vec::new();
        let mut remote_grants = Vec::new();
        let decision = self.authorize(request, Intent::of(roles), |grant| {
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
                remote_grants = grant.remote_grants(&tenants);
                return Ok(None);
            }
            // Samplers have the role `write`, and name no tenant: the static strategies are the same for all.
            if !is_read {
                return Ok(None);
            }
            let (tenant, header) = match tenancy.is_multitenant() {
                true => grant
                    .default_tenant()
                    .map(|(tenant, header)| (tenant, Some(header.clone())))?,
                false => (tenancy.single(), None),
            };
            let tenants = std::slice::from_ref(tenant);
            grant.check_readable(tenants)?;
            if grant.may_have_view() {
                viewed = grant.view(tenants)?;
            }
            remote_grants = grant.remote_grants(tenants);
            Ok(header)
        });
        let decision = decision.await?;
        view::note(view::VIEW_HEADER, &viewed, headers)?;
        view::note(REMOTE_GRANTS_HEADER, &remote_grants, headers)?;
        let Some((is_ambient, only_tenant)) = decision else {
            return Ok(false);
        };
        if let Some(tenant) = only_tenant {
            headers.insert(TENANT_HEADER, tenant);
        }
        Ok(is_ambient)
    }

    /// Checks the role `save` of a request that [`Access::authorize_request`] has authorized for reading. So a reader saves
    /// under the view of all grants with the role `read`, whichever grant has the role `save`.
    pub async fn authorize_save(
        &self,
        tenancy: &Tenancy,
        client: &Client,
        headers: &HeaderMap,
    ) -> Result<(), ApiError> {
        let request = AccessRequest {
            roles: &[Role::Save],
            port: "http",
            client,
            headers,
        };
        let check_tenant = |grant: &ActiveGrant| grant.check_readable(&tenancy.of_read(headers)?);
        self.authorize(request, Intent::Other, check_tenant).await.map(drop)
    }

    /// The name under which an authorized reader saves, if [`Access::authorize_save`] would let them. Logs no refusal.
    pub async fn author(&self, tenant: &TenantId, client: &Client, headers: &HeaderMap) -> Option<String> {
        let anonymous = (!self.protects_reads()).then(|| "anonymous".to_owned());
        let Some(policy) = self.policy.load_full() else {
            return anonymous;
        };
        let (presented, now) = (credential::presented_token(headers, &policy.token_headers), self.now());
        let Ok((grant, identity)) = verify_token(&policy, (presented, headers, client), &[Role::Save], now).await
        else {
            return anonymous;
        };
        let may_save =
            grant.check(&[Role::Save], now).is_ok() && grant.check_readable(std::slice::from_ref(tenant)).is_ok();
        let user = identity.map(|identity| identity.user_name.clone().unwrap_or_else(|| identity.subject.clone()));
        let name = user
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| grant.name.clone());
        (may_save || anonymous.is_some()).then(|| name.chars().take(AUTHOR_CHARS_MAX).collect())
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
        self.authorize(request, Intent::Other, ActiveGrant::check_all_readable)
            .await
            .map(drop)
    }

    /// Whether the request is authenticated, regardless of its roles.
    pub async fn is_authenticated(&self, headers: &HeaderMap) -> bool {
        let policy = self.policy.load_full();
        let Some(policy) = policy.filter(|policy| policy.settings.mode.protects_reads()) else {
            return !self.is_locked();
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
    /// is `open`, or it serves the request although `required` would not, or it is `observe` and the request names its tenant.
    async fn authorize<T>(
        &self,
        request: AccessRequest<'_>,
        intent: Intent,
        check_tenant: impl FnOnce(&ActiveGrant) -> Result<T, Denial> + Send,
    ) -> Result<Option<(bool, T)>, ApiError> {
        let policy = self.policy.load_full();
        if policy.is_none() && self.store_requires_tokens.load(Ordering::Relaxed) {
            return Err(unavailable(LOCKED));
        }
        let Some(policy) = policy.filter(|policy| policy.settings.mode != AccessMode::Open) else {
            return Ok(None);
        };
        let mode = policy.settings.mode;
        let is_required = intent.needs_grant(mode);
        let names_tenant = request.headers.get(TENANT_HEADER).is_some_and(|name| !name.is_empty());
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
                Ok((mode.protects_reads() || !names_tenant).then_some((is_required && is_ambient, decision)))
            }
            Err((grant, denial)) => {
                // In any mode, a sender retries rather than have its spans stored for the wrong tenant.
                let is_refused = is_required
                    || match denial {
                        Denial::NeedsMultitenancy => true,
                        Denial::Unverifiable(_) => intent == Intent::Send && self.is_multitenant && !names_tenant,
                        _ => false,
                    };
                let outcome = if is_refused { REFUSED } else { WOULD_REFUSE };
                let name = grant.map_or("", |grant| grant.name.as_str());
                self.metrics.access_requests.get_or_create(&labels(name, outcome)).inc();
                let tenant = tenant_of(request, grant.and_then(|grant| grant.only_tenant()));
                log_denial(&denial, request, (name, subject, tenant), presented, is_refused);
                if !is_refused {
                    return Ok(None);
                }
                let mut refusal = denial.refusal(request);
                if refusal.kind == Kind::Forbidden
                    && let Ok((_, Some(identity))) = &found
                    && identity.has_untrusted_email
                {
                    refusal.message = format!("{}: {UNTRUSTED_EMAIL_TEXT}", refusal.message).into();
                }
                Err(refusal)
            }
        }
    }
}

/// The tenant that a sender with this grant writes for.
fn write_tenant(grant: &ActiveGrant, tenancy: &Tenancy, headers: &HeaderMap) -> Result<TenantId, Denial> {
    if tenancy.is_multitenant() {
        let tenant = grant.write_tenant(tenancy.named(headers)?)?;
        if grant.is_new(&tenant) {
            tenancy.admit(&tenant)?;
        }
        return Ok(tenant);
    }
    let single = tenancy.single();
    let names_single = || headers.get(TENANT_HEADER).is_some_and(|name| name == single.as_str());
    let has_other_rules = grant
        .named_tenants()
        .iter()
        .any(|tenant| tenancy.lacks_rules_of(tenant.as_str()));
    if grant.check_readable(std::slice::from_ref(single)).is_err() || (has_other_rules && !names_single()) {
        return Err(Denial::NeedsMultitenancy);
    }
    Ok(single.clone())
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
    is_refused: bool,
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
    match (is_refused, denial) {
        (true, Denial::Missing) => warn!("a request was refused"),
        (true, Denial::Invalid(_) | Denial::Several) => warn!("a request was refused"),
        (true, _) => warn!("a request was refused"),
        (false, Denial::Missing) => warn!("a request would be refused"),
        (false, Denial::Invalid(_) | Denial::Several) => warn!("a request would be refused"),
        (false, _) => warn!("a request would be refused"),
    }
}
