//! Plans a cluster's access control: the nodes' settings, the token ledger, and the Secrets that publish tokens. Pure;
//! random tokens are passed in.
//!
//! The lifecycle of a token is in [`crate::ledger`]. **Always holds:** a Secret publishes a new token only after every
//! node accepts it; objects refer only to Secrets that already hold a token; an open cluster asks for tokens only once Grafana and
//! Prometheus have theirs.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::access::AccessMode;
use k8s_openapi::api::core::v1::Secret;
use settings::AccessSettings;

use crate::admin::AccessView;
use crate::cluster::Cluster;
use crate::ledger::{ExistingSecret, Grant, Ledger, METRICS, OPERATOR, TokenProblem, WRITE, grants};
use crate::objects::token::{self, SecretData};
use crate::observe::state::ObservedCluster;
use crate::plan::jwt;
use crate::token::Token;

/// The rollout progress of a cluster's access control.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessState {
    /// The mode in the nodes' settings.
    pub mode: AccessMode,
    /// Whether the spec's mode waits until the clients that the operator configures have their tokens.
    pub is_delivering_tokens: bool,
    /// Nodes that enforce the current policy.
    pub have: usize,
    /// Desired number of nodes.
    pub of: usize,
    /// Secrets whose token the nodes accept.
    pub issued: BTreeSet<String>,
    /// The Secrets of clients whose token the user has not supplied.
    pub generated: Vec<String>,
    /// Token problems, by `namespace/name` of the Secret.
    pub problems: BTreeMap<String, TokenProblem>,
    /// Number of Secrets whose new token is not accepted by every node yet.
    pub waiting: usize,
    /// Configured JWT grants that cannot work.
    pub jwt: jwt::AccessProblems,
}

/// The planned changes to access control.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessPlan {
    /// The `access` section of the nodes' settings.
    pub settings: AccessSettings,
    /// Published tokens, by `namespace/name` of their Secrets.
    pub tokens: BTreeMap<String, Token>,
    /// The Secrets with the cluster's write token by name, as the namespaces of senders get them.
    pub for_senders: BTreeMap<String, SecretData>,
    /// The state before this plan is applied.
    pub state: AccessState,
    /// The Secrets to write; `None` if no tokens are required.
    pub writes: Option<TokenWrites>,
}

/// The desired ledger and Secrets.
#[derive(Clone, Default, PartialEq)]
pub struct TokenWrites {
    pub ledger: Ledger,
    /// By `namespace/name`.
    pub secrets: BTreeMap<String, Secret>,
    /// Every node has the policy, so the Secrets carry the new tokens. The ledger records a token as published after
    /// its Secret is written.
    pub is_in_force: bool,
}

impl std::fmt::Debug for TokenWrites {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenWrites")
            .field("secrets", &self.secrets.keys())
            .field("is_in_force", &self.is_in_force)
            .finish_non_exhaustive()
    }
}

/// Plans access control from the nodes' status and the Secrets.
pub fn plan(cluster: &Cluster, observed: &ObservedCluster, fresh: &mut dyn FnMut() -> Token) -> AccessPlan {
    let read = &observed.token_secrets;
    let mode = mode_of_nodes(cluster, observed);
    if mode == AccessMode::Open {
        // Tokens are kept in case access control is enabled again.
        let settings = Ledger::default().settings(mode, &[]);
        let (have, of) = in_force(&settings, observed);
        return AccessPlan {
            state: AccessState {
                mode,
                have,
                of,
                ..AccessState::default()
            },
            settings,
            ..AccessPlan::default()
        };
    }
    let grants = grants(cluster, &observed.lookups.candidates);
    let found = read.found(cluster, &grants);
    let mut ledger = read.ledger.clone();
    let problems = ledger.update(&grants, &found, observed.now, fresh);
    let mut settings = ledger.settings(mode, &grants);
    let issuer = observed.service_accounts.as_ref();
    let jwt = jwt::add(&mut settings, cluster, &observed.lookups.candidates, issuer);
    if !cluster.runs_0_7 {
        // Nodes of 0.6 refuse a grant with this field.
        settings
            .grants
            .iter_mut()
            .for_each(|grant| grant.remote_clusters.clear());
        crate::cluster::saved::without_role_save(&mut settings);
    }
    let (have, of) = in_force(&settings, observed);
    let is_in_force = of > 0 && have == of;
    let of_clients = grants
        .iter()
        .filter(|grant| grant.tenant().is_some() || ![OPERATOR, METRICS].contains(&grant.name.as_str()));
    let is_generated = |secret_id: &String| !matches!(found.get(secret_id), Some(ExistingSecret::Foreign(_)));
    let mut state = AccessState {
        generated: of_clients.map(|grant| grant.secret_id()).filter(is_generated).collect(),
        mode,
        is_delivering_tokens: mode != cluster.spec.auth.access_mode(),
        have,
        of,
        problems,
        jwt,
        ..AccessState::default()
    };
    state.count(&ledger);
    let for_sdks = sdk_secrets(cluster, observed, &grants, &mut state.problems, |secret_id| {
        ledger.token_for_secret(secret_id, is_in_force)
    });
    let published = grants.iter().filter_map(|grant| {
        let secret_id = grant.secret_id();
        let (ExistingSecret::Own(Some(token)) | ExistingSecret::Foreign(Some(token))) = found.get(&secret_id)? else {
            return None;
        };
        let is_published =
            ledger.token_for_secret(&secret_id, false) == Some(token) && !state.problems.contains_key(&secret_id);
        is_published.then(|| (secret_id, token.clone()))
    });
    let ca = observed.client_ca();
    let secrets = grants.iter().filter_map(|grant| {
        let secret_id = grant.secret_id();
        let token = ledger.token_for_secret(&secret_id, is_in_force)?;
        let secret = match found.get(&secret_id) {
            Some(ExistingSecret::Foreign(Some(own))) if own == token => {
                token::with_headers_of(read.secrets.get(&secret_id)?, own)?
            }
            Some(ExistingSecret::Foreign(_) | ExistingSecret::Taken) => return None,
            _ => token::secret(cluster, grant, token, ca.as_ref()),
        };
        Some((secret_id, secret))
    });
    // A revoked token is copied until its successor is published, because a pod cannot start without its Secret.
    let write_id = cluster.secret_id(WRITE);
    let write_grant = grants.iter().find(|grant| grant.secret_id() == write_id);
    let for_senders = match (write_grant, found.get(&write_id)) {
        (Some(grant), Some(ExistingSecret::Own(Some(token)) | ExistingSecret::Foreign(Some(token))))
            if !state.problems.contains_key(&write_id) =>
        {
            let for_sdks = grant
                .sdk_secret()
                .map(|name| (name, token::sdk_data(cluster, token, ca.as_ref())));
            let with_token = (grant.secret.clone(), token::data(cluster, grant, token, ca.as_ref()));
            for_sdks.into_iter().chain([with_token]).collect()
        }
        _ => BTreeMap::new(),
    };
    AccessPlan {
        for_senders,
        tokens: published.collect(),
        writes: Some(TokenWrites {
            secrets: secrets.chain(for_sdks).collect(),
            ledger,
            is_in_force,
        }),
        state,
        settings,
    }
}

/// The Secrets for SDKs by `namespace/name`, with the token that `token_of` gives each grant's Secret. A foreign Secret under such
/// a name is left alone, and added to `problems`.
fn sdk_secrets<'a>(
    cluster: &Cluster,
    observed: &ObservedCluster,
    grants: &[Grant],
    problems: &mut BTreeMap<String, TokenProblem>,
    token_of: impl Fn(&str) -> Option<&'a Token>,
) -> BTreeMap<String, Secret> {
    let ca = observed.client_ca();
    let of_grants = BTreeSet::from_iter(grants.iter().map(Grant::secret_id));
    let mut secrets = BTreeMap::new();
    for grant in grants {
        let secret_id = grant.secret_id();
        let token = token_of(&secret_id).filter(|_| !problems.contains_key(&secret_id));
        let (Some(name), Some(token)) = (grant.sdk_secret(), token) else {
            continue;
        };
        let sdk_id = format!("{}/{name}", grant.namespace);
        // A grant may have the same name, and keeps its Secret.
        if of_grants.contains(&sdk_id) {
            continue;
        }
        let existing = observed.token_secrets.secrets.get(&sdk_id);
        if existing.is_some_and(|secret| !token::is_sdk_secret(cluster, grant, secret)) {
            problems.insert(sdk_id, TokenProblem::NotOurs);
        } else {
            secrets.insert(sdk_id, token::sdk_secret(cluster, grant, name, token, ca.as_ref()));
        }
    }
    secrets
}

/// The mode for the nodes' settings. An open cluster passes through `Observe`; one that is new, or protected already, does not.
fn mode_of_nodes(cluster: &Cluster, observed: &ObservedCluster) -> AccessMode {
    let wanted = cluster.spec.auth.access_mode();
    let current = observed.lookups.former_access.as_ref().map(|access| access.mode);
    let is_stopped = cluster.spec.hibernated && observed.pods.is_empty();
    if !wanted.protects_reads() || current.is_none_or(settings::AccessMode::protects_reads) || is_stopped {
        return wanted;
    }
    match &observed.access.tokens_delivered_by {
        Some(time) if time.0 <= observed.now => wanted,
        _ => AccessMode::Observe,
    }
}

impl AccessState {
    /// Recomputes `issued` and `waiting` from the ledger.
    pub(crate) fn count(&mut self, ledger: &Ledger) {
        let without_problems = ledger
            .secret_ids()
            .filter(|secret_id| !self.problems.contains_key(*secret_id));
        let (issued, waiting): (Vec<&String>, Vec<&String>) =
            without_problems.partition(|secret_id| ledger.is_settled(secret_id));
        self.waiting = waiting.len();
        self.issued = issued.into_iter().cloned().collect();
    }
}

/// The number of nodes that enforce `policy`, and the desired number of nodes.
fn in_force(policy: &AccessSettings, observed: &ObservedCluster) -> (usize, usize) {
    let wanted = AccessView::Policy(policy.hash());
    let have = observed.nodes.values().filter(|node| node.access == wanted).count();
    (have, observed.saved.pods() as usize)
}
