//! Issuing, rotation and revocation of access tokens, and the nodes' settings for them. Pure.
//!
//! Owns [`Grant`], a token's intended holder, and [`Ledger`], the record of all tokens. It is kept in a Secret, since a
//! token exists before it is published:
//!
//! ```text
//! generated ─► next ── every node has its digest ─► token ── replaced ─► former, valid for a week
//!           ─► ended, for a month: refused, and nodes name its grant
//! ```
//!
//! Invariants:
//! - no token is published before every node accepts it: exporters drop spans that are refused;
//! - a digest belongs to the first grant that had it: a tenant cannot reach a neighbour's spans by copying the
//!   neighbour's token into its own Secret;
//! - a user-supplied token is never overwritten.
//!
//! Not here: the writes of one reconciliation ([`crate::plan::access`]), reading and writing Secrets
//! ([`crate::observe::tokens`], [`crate::apply::tokens`]).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use crds::cluster::access::{AccessMode, Restriction};
use crds::cluster::security::AuthMode;
use crds::tenant::TenantDeletionPolicy;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use settings::listen::SINGLE_TENANT;
use settings::{AccessSettings, Role, TokenDigest};

use crate::cluster::tenants::{Candidate, oldest_first};
use crate::cluster::{Cluster, owner, privacy};
use crate::names;
use crate::token::Token;

/// How long a replaced token stays valid: pods read their environment once, when they start.
const OVERLAP: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How long nodes recognise an expired token, so that they can name its grant when they refuse it.
const REMEMBERED: Duration = Duration::from_secs(30 * 24 * 3_600);
/// A grant may have 16 digests; two are reserved for the current and the next token.
const FORMER_MAX: usize = 14;
/// Maximum number of grants, so that the ledger and the nodes' settings each fit into an object of 1 MiB.
const GRANTS_MAX: usize = 2_500;
/// Longest name of a grant in the nodes' settings.
const NAME_MAX: usize = 150;

/// Names of a cluster's own tokens.
pub const WRITE: &str = names::WRITE_TOKEN;
pub const READ: &str = names::READ_TOKEN;
pub const METRICS: &str = "metrics";
pub const OPERATOR: &str = "operator";
/// The token with which Prometheus reads the incidents of all tenants. No grant of the spec can have a dot in its name.
pub const ALL_TENANTS: &str = "all.tenants";
/// The token with which Grafana reads one tenant in all clusters. The token [`READ`] never gains remote clusters.
pub const ALL_CLUSTERS: &str = "all.clusters";
/// Up to this many tenants are scraped one by one, each with its own token.
const SCRAPED_TENANTS_MAX: usize = 50;

/// Whether one scrape reads the incidents of all tenants.
pub(crate) fn shares_incident_scrape(cluster: &Cluster) -> bool {
    let has_many = cluster.spec.auth.mode == AuthMode::Header && cluster.tenants.active().count() > SCRAPED_TENANTS_MAX;
    has_many && cluster.settings.incidents.enabled
}

/// The intended holder of a token, with its rights.
#[derive(Debug, Clone, PartialEq)]
pub struct Grant {
    pub namespace: String,
    /// The Secret with the token.
    pub secret: String,
    /// `write`, `read`, or the grant's name in `spec.auth.access.grants`.
    pub name: String,
    /// The resource that the token is for.
    pub owner: OwnerReference,
    /// Whether a recreated resource of the same name keeps the token. True if its spans are retained, so that clients
    /// keep working.
    pub is_kept: bool,
    pub tenants: Vec<String>,
    pub roles: Vec<Role>,
    pub restriction: Restriction,
    /// Values of the `renew-token` and `revoke-token` annotations.
    pub renew: Option<String>,
    pub revoke: Option<String>,
}

impl Grant {
    /// `namespace/name` of the grant's Secret, which identifies the grant.
    pub fn secret_id(&self) -> String {
        format!("{}/{}", self.namespace, self.secret)
    }

    /// The name of the Secret with the settings of an SDK; `None` unless the grant may send.
    pub fn sdk_secret(&self) -> Option<String> {
        let name = names::sdk_settings(&self.name);
        self.roles.contains(&Role::Write).then(|| match self.tenant() {
            Some(_) => names::tenant_token(&self.owner.name, &name),
            None => names::cluster_token(&self.owner.name, &name),
        })
    }

    /// The tenant id, if the grant belongs to a TracingTenant.
    pub(crate) fn tenant(&self) -> Option<&str> {
        let is_of_tenant = self.owner.kind == "TracingTenant";
        self.tenants.first().filter(|_| is_of_tenant).map(String::as_str)
    }
}

/// A grant's name in the nodes' settings: its Secret or its holder, shortened to the nodes' limit.
pub(crate) fn settings_name(secret_id: String) -> String {
    if secret_id.len() <= NAME_MAX {
        return secret_id;
    }
    let kept = secret_id.get(..NAME_MAX - 17).unwrap_or_default();
    format!("{kept}-{}", names::hash(&secret_id))
}

/// The cluster's own grants, then those of each accepted tenant, oldest first. Beyond [`GRANTS_MAX`] the newest tenants
/// get no token.
pub fn grants(cluster: &Cluster, candidates: &[Candidate]) -> Vec<Grant> {
    let annotation = |annotations: &BTreeMap<String, String>, key: &str| {
        annotations.get(key).filter(|value| !value.is_empty()).cloned()
    };
    let own = |name: &str, tenants: &[String], roles: &[Role]| Grant {
        namespace: cluster.namespace.clone(),
        secret: names::cluster_token(&cluster.name, name),
        name: name.to_owned(),
        owner: owner(cluster),
        is_kept: true,
        tenants: tenants.to_vec(),
        roles: roles.to_vec(),
        restriction: Restriction::default(),
        renew: annotation(&cluster.annotations, names::RENEW_TOKEN),
        revoke: annotation(&cluster.annotations, names::REVOKE_TOKEN),
    };
    let mut grants = vec![own(OPERATOR, &[], &[Role::Admin]), own(METRICS, &[], &[Role::Metrics])];
    // The grants of a single-tenant cluster name no tenant.
    let single = Vec::from_iter((cluster.spec.auth.mode == AuthMode::Header).then(|| SINGLE_TENANT.to_owned()));
    for (name, role) in [(WRITE, Role::Write), (READ, Role::Read)] {
        grants.extend(
            cluster
                .client_tokens
                .contains(&name)
                .then(|| own(name, &single, &[role])),
        );
    }
    let for_all_clusters = |tenant: &str, grant: Grant| {
        let restriction = Restriction {
            remote_clusters: vec![settings::remote_clusters::ALL_CLUSTERS.to_owned()],
            ..Restriction::default()
        };
        cluster
            .has_remote_clusters(tenant)
            .then_some(Grant { restriction, ..grant })
    };
    if cluster.client_tokens.contains(&READ) {
        grants.extend(for_all_clusters(
            SINGLE_TENANT,
            own(ALL_CLUSTERS, &single, &[Role::Read]),
        ));
    }
    if shares_incident_scrape(cluster) {
        grants.push(own(
            ALL_TENANTS,
            &[settings::access::ANY_TENANT.to_owned()],
            &[Role::Read],
        ));
    }
    let written = cluster.spec.auth.grants().iter();
    for written in written.filter(|grant| grant.jwt.is_none() && grant.certificate.is_none()) {
        let roles: Vec<Role> = written.roles.iter().copied().map(privacy::role).collect();
        grants.push(Grant {
            restriction: written.restriction.clone(),
            ..own(&written.name, &written.tenants, &roles)
        });
    }
    let tenants = cluster.serves_tenants.then(|| oldest_first(cluster, candidates));
    for (verdict, tenant) in tenants.into_iter().flatten() {
        let annotations = tenant.annotations();
        let of_tenant = |name: &str, role: Role| Grant {
            namespace: verdict.namespace.clone(),
            secret: names::tenant_token(&verdict.name, name),
            name: name.to_owned(),
            owner: OwnerReference {
                api_version: format!("{}/v1alpha1", crds::GROUP),
                kind: "TracingTenant".to_owned(),
                name: verdict.name.clone(),
                uid: tenant.uid().unwrap_or_default(),
                controller: Some(true),
                block_owner_deletion: None,
            },
            is_kept: tenant.spec.deletion_policy == TenantDeletionPolicy::Retain,
            tenants: vec![verdict.tenant_id.clone()],
            roles: vec![role],
            restriction: Restriction::default(),
            renew: annotation(annotations, names::RENEW_TOKEN),
            revoke: annotation(annotations, names::REVOKE_TOKEN),
        };
        grants.extend([of_tenant(WRITE, Role::Write), of_tenant(READ, Role::Read)]);
        grants.extend(for_all_clusters(
            &verdict.tenant_id,
            of_tenant(ALL_CLUSTERS, Role::Read),
        ));
        grants.extend(
            verdict
                .grants
                .iter()
                .filter(|grant| grant.jwt.is_none())
                .map(|grant| Grant {
                    roles: grant.roles.iter().copied().map(privacy::role).collect(),
                    restriction: grant.restriction.clone(),
                    ..of_tenant(&grant.name, Role::Read)
                }),
        );
    }
    grants
}

/// The Secret found under a grant's Secret name, if any.
#[derive(Debug, Clone, PartialEq)]
pub enum ExistingSecret {
    /// Created by the operator for the same resource.
    Own(Option<Token>),
    /// Created by the operator for a tenant that no longer exists.
    Left,
    /// Supplied by the user; `None` if it holds no valid token.
    Foreign(Option<Token>),
    /// Owned by another cluster.
    Taken,
}

/// Why a grant has no token, or not the one in its Secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenProblem {
    #[error("needs a key `token` with 32 random characters or more, and no spaces")]
    Unusable,
    #[error("has a token that is in use already: put another one there")]
    Duplicate,
    #[error("belongs to another cluster: rename the grant")]
    Taken,
    #[error("exists already, and is not the operator's: rename or delete it")]
    NotOurs,
    #[error("is not created: a cluster is limited to {GRANTS_MAX} tokens")]
    TooMany,
    #[error("is refused by the API server: {0}")]
    Refused(String),
}

impl TokenProblem {
    /// The condition's reason.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unusable => "TokenUnusable",
            Self::Duplicate => "TokenNotUnique",
            Self::Taken | Self::NotOurs => "NameTaken",
            Self::TooMany => "TooManyTokens",
            Self::Refused(_) => "SecretRefused",
        }
    }
}

/// The record of all tokens, keyed by the location of their Secrets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Ledger(BTreeMap<String, Entry>);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Entry {
    /// Uid of the resource that the tokens are for. A recreated TracingTenant of the same name inherits at most the
    /// token in its Secret, if that Secret was retained.
    owner: String,
    /// The published token.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<Token>,
    /// The new token, unpublished until every node accepts it.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<Token>,
    /// Replaced tokens that are still accepted, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    former: Vec<Former>,
    /// Expired tokens, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ended: Vec<Former>,
    /// The annotation values that were last acted on.
    #[serde(skip_serializing_if = "Option::is_none")]
    renewed_for: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revoked_for: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Former {
    sha256: TokenDigest,
    until: Timestamp,
}

impl Entry {
    /// The digests of the valid tokens. Publishing the next token keeps their order, and thus the policy's hash.
    fn digests(&self) -> Vec<TokenDigest> {
        let tokens = self.next.iter().chain(&self.token).map(Token::digest);
        tokens.chain(self.former.iter().map(|former| former.sha256)).collect()
    }

    /// The digests of the valid and the expired tokens.
    fn known(&self) -> Vec<TokenDigest> {
        let ended = self.ended.iter().map(|ended| ended.sha256);
        self.digests().into_iter().chain(ended).collect()
    }

    /// Makes a token current; the previous one stays valid for [`OVERLAP`].
    fn make_current(&mut self, token: Option<Token>, now: Timestamp) {
        if self.token == token {
            return;
        }
        // A user may return to a replaced token, and nodes accept each digest only once.
        if let Some(digest) = token.as_ref().map(Token::digest) {
            self.former.retain(|former| former.sha256 != digest);
            self.ended.retain(|ended| ended.sha256 != digest);
        }
        if let Some(former) = std::mem::replace(&mut self.token, token) {
            let until = now + OVERLAP;
            let sha256 = former.digest();
            self.former.insert(0, Former { sha256, until });
            self.former.truncate(FORMER_MAX);
        }
    }

    /// Expires replaced tokens after [`OVERLAP`], and drops them after [`REMEMBERED`].
    fn expire_former(&mut self, now: Timestamp) {
        let former = std::mem::take(&mut self.former).into_iter();
        let (former, mut ended): (Vec<_>, Vec<_>) = former.partition(|former| former.until > now);
        ended.append(&mut self.ended);
        ended.truncate(FORMER_MAX);
        ended.retain(|ended| ended.until + REMEMBERED > now);
        (self.former, self.ended) = (former, ended);
    }

    /// Applies the renew and revoke annotations, once for each value.
    fn apply_annotations(&mut self, grant: &Grant, is_foreign: bool, fresh: &mut dyn FnMut() -> Token) {
        if grant.renew.is_some() && self.renewed_for != grant.renew {
            self.renewed_for.clone_from(&grant.renew);
            self.next = (!is_foreign).then(&mut *fresh);
        }
        if grant.revoke.is_some() && self.revoked_for != grant.revoke {
            self.revoked_for.clone_from(&grant.revoke);
            self.former.clear();
            self.ended.clear();
            if self.next.is_some() {
                self.token = None;
            }
        }
        if !is_foreign && self.token.is_none() && self.next.is_none() {
            self.next = Some(fresh());
        }
    }
}

impl Ledger {
    /// Reconciles the ledger with the grants and their Secrets. Returns the problems by Secret.
    pub fn update(
        &mut self,
        grants: &[Grant],
        found: &BTreeMap<String, ExistingSecret>,
        now: Timestamp,
        fresh: &mut dyn FnMut() -> Token,
    ) -> BTreeMap<String, TokenProblem> {
        let wanted: BTreeSet<String> = grants.iter().take(GRANTS_MAX).map(Grant::secret_id).collect();
        self.0.retain(|secret_id, _| wanted.contains(secret_id));
        let holders = self.0.iter();
        let mut holders: HashMap<TokenDigest, String> = holders
            .flat_map(|(secret_id, entry)| entry.known().into_iter().map(|digest| (digest, secret_id.clone())))
            .collect();
        let mut problems: BTreeMap<String, TokenProblem> = grants
            .iter()
            .skip(GRANTS_MAX)
            .map(|grant| (grant.secret_id(), TokenProblem::TooMany))
            .collect();
        for grant in grants.iter().take(GRANTS_MAX) {
            let secret_id = grant.secret_id();
            let entry = self.0.entry(secret_id.clone()).or_default();
            // The ledger is deleted with the cluster's volumes, so an existing entry belongs to this cluster even if
            // the resource was recreated.
            if grant.tenant().is_none() && !entry.owner.is_empty() {
                entry.owner.clone_from(&grant.owner.uid);
            }
            if entry.owner != grant.owner.uid {
                *entry = Entry {
                    owner: grant.owner.uid.clone(),
                    renewed_for: grant.renew.clone(),
                    revoked_for: grant.revoke.clone(),
                    ..Entry::default()
                };
            }
            entry.expire_former(now);
            let mut is_free =
                |token: &Token| *holders.entry(token.digest()).or_insert_with(|| secret_id.clone()) == secret_id;
            let is_new = entry.token.is_none() && entry.next.is_none();
            let found = found.get(&secret_id);
            let problem = match found {
                Some(ExistingSecret::Taken) => Some(TokenProblem::Taken),
                Some(ExistingSecret::Foreign(None)) => Some(TokenProblem::Unusable),
                Some(ExistingSecret::Foreign(Some(token))) if !is_free(token) => Some(TokenProblem::Duplicate),
                // The Secret's author already has the token.
                Some(ExistingSecret::Foreign(Some(token))) => {
                    entry.next = None;
                    entry.make_current(Some(token.clone()), now);
                    None
                }
                // The ledger was lost: adopt the token that clients already have.
                Some(ExistingSecret::Own(Some(token))) if is_new && is_free(token) => {
                    entry.token = Some(token.clone());
                    None
                }
                Some(ExistingSecret::Own(_)) => None,
                // Deleting a Secret requests a new token.
                Some(ExistingSecret::Left) | None => {
                    entry.make_current(None, now);
                    None
                }
            };
            let is_foreign = matches!(found, Some(ExistingSecret::Foreign(_) | ExistingSecret::Taken));
            entry.apply_annotations(grant, is_foreign, fresh);
            problems.extend(problem.map(|problem| (secret_id, problem)));
        }
        self.drop_oldest_expired(GRANTS_MAX.saturating_sub(grants.len()));
        problems
    }

    /// Drops the oldest expired tokens beyond `capacity`. Each can take as much space as a grant.
    fn drop_oldest_expired(&mut self, capacity: usize) {
        let ended = self.0.values().flat_map(|entry| &entry.ended);
        let mut ends: Vec<Timestamp> = ended.map(|ended| ended.until).collect();
        ends.sort_unstable_by_key(|end| Reverse(*end));
        if let Some(first_without) = ends.get(capacity) {
            let entries = self.0.values_mut();
            entries.for_each(|entry| entry.ended.retain(|ended| ended.until > *first_without));
        }
    }

    /// The nodes' access settings.
    pub fn settings(&self, mode: AccessMode, grants: &[Grant]) -> AccessSettings {
        let in_settings = |grant: &Grant, name: String, token_sha256: Vec<TokenDigest>, expires: Option<Timestamp>| {
            (!token_sha256.is_empty()).then(|| settings::Grant {
                name: settings_name(name),
                token_sha256,
                expires,
                tenants: grant.tenants.clone(),
                roles: grant.roles.clone(),
                ..privacy::restricted(settings::Grant::default(), &grant.restriction)
            })
        };
        let in_force = grants.iter().filter_map(|grant| {
            let entry = self.0.get(&grant.secret_id())?;
            in_settings(grant, grant.secret_id(), entry.digests(), None)
        });
        let ended = grants.iter().filter_map(|grant| {
            let ended = &self.0.get(&grant.secret_id())?.ended;
            let digests = ended.iter().map(|ended| ended.sha256).collect();
            let end = ended.iter().map(|ended| ended.until).max()?;
            // In whole seconds, for readability.
            let end = Timestamp::from_second(end.as_second()).unwrap_or(end);
            in_settings(grant, format!("{}:former", grant.secret_id()), digests, Some(end))
        });
        AccessSettings {
            mode: match mode {
                AccessMode::Open => settings::AccessMode::Open,
                AccessMode::Observe => settings::AccessMode::Observe,
                AccessMode::ProtectReads => settings::AccessMode::ProtectReads,
                AccessMode::Required => settings::AccessMode::Required,
            },
            grants: in_force.chain(ended).collect(),
            ..AccessSettings::default()
        }
    }

    /// The token that the Secret should hold.
    pub fn token_for_secret(&self, secret_id: &str, is_in_force: bool) -> Option<&Token> {
        let entry = self.0.get(secret_id)?;
        entry.next.as_ref().filter(|_| is_in_force).or(entry.token.as_ref())
    }

    /// Records that the next token was published.
    pub fn mark_published(&mut self, secret_id: &str, now: Timestamp) {
        if let Some(entry) = self.0.get_mut(secret_id)
            && let Some(next) = entry.next.take()
        {
            entry.make_current(Some(next), now);
        }
    }

    /// The token that nodes most likely accept now.
    pub fn usable(&self, secret_id: &str) -> Option<&Token> {
        let entry = self.0.get(secret_id)?;
        entry.token.as_ref().or(entry.next.as_ref())
    }

    /// `namespace/name` of every Secret in the ledger.
    pub fn secret_ids(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Whether this Secret has a published token.
    pub fn was_published(&self, secret_id: &str) -> bool {
        self.0.get(secret_id).is_some_and(|entry| entry.token.is_some())
    }

    /// Whether the current token is published and no rotation is pending.
    pub fn is_settled(&self, secret_id: &str) -> bool {
        let entry = self.0.get(secret_id);
        entry.is_some_and(|entry| entry.token.is_some() && entry.next.is_none())
    }
}

#[cfg(test)]
mod tests;
