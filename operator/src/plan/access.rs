//! Plans a cluster's access control in one run: the nodes' settings, the ledger of tokens, and the Secrets that show
//! them. Pure; random tokens are handed in.
//!
//! Owns [`plan`]. The rules for one token are in [`super::tokens`]. **Always holds:** a Secret shows a new token only after every
//! node takes it; objects name only Secrets that show a token already.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::access::AccessMode;
use k8s_openapi::api::core::v1::Secret;
use settings::AccessSettings;

use crate::admin::AccessView;
use crate::cluster::Cluster;
use crate::ledger::{ExistingSecret, Ledger, OPERATOR, TokenProblem, grants};
use crate::names;
use crate::objects::token;
use crate::observe::state::{Observed, is_understood};
use crate::observe::tokens::TokenSecrets;
use crate::plan::jwt;
use crate::token::Token;

/// The rollout progress of a cluster's access control.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessState {
    /// Whether the nodes' settings include access control; false while any node is too old to parse it.
    pub is_told: bool,
    /// Nodes that have the policy in force.
    pub have: usize,
    /// Nodes that there are.
    pub of: usize,
    /// Secrets that show a token that nodes take.
    pub issued: BTreeSet<String>,
    /// Secrets with something wrong.
    pub troubles: BTreeMap<String, TokenProblem>,
    /// Secrets that wait for the nodes.
    pub waiting: usize,
    /// Configured JWT grants that cannot work.
    pub jwt: jwt::AccessProblems,
}

/// The planned changes to access control.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessPlan {
    /// For the nodes' settings; none without access control, and while a node could not read it.
    pub settings: Option<AccessSettings>,
    /// Tokens that Secrets show already, by the place of these.
    pub tokens: BTreeMap<String, Token>,
    /// How things are before anything is written.
    pub state: AccessState,
    /// The Secrets to write; `None` if no tokens are required.
    pub writes: Option<TokenWrites>,
}

/// The desired ledger and Secrets.
#[derive(Clone, Default, PartialEq)]
pub struct TokenWrites {
    pub ledger: Ledger,
    /// By place.
    pub secrets: BTreeMap<String, Secret>,
    /// Whether the Secrets show new tokens, which the ledger notes once that is done.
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
pub fn plan(cluster: &Cluster, observed: &Observed, fresh: &mut dyn FnMut() -> Token) -> AccessPlan {
    let (Some(access), Some(read)) = (&cluster.spec.auth.access, &observed.token_secrets) else {
        return AccessPlan::default();
    };
    let is_told = read.is_in_settings || is_understood(observed);
    if access.mode == AccessMode::Open {
        // Tokens are kept in case access control is enabled again.
        let settings = Ledger::default().settings(AccessMode::Open, &[]);
        let (have, of) = in_force(&settings, observed);
        return AccessPlan {
            state: AccessState {
                is_told,
                have,
                of,
                ..AccessState::default()
            },
            settings: is_told.then_some(settings),
            ..AccessPlan::default()
        };
    }
    let grants = grants(cluster, &observed.lookups.candidates);
    let found = read.found(cluster, &grants);
    let is_told = is_told || had_policy(cluster, read, &found);
    let mut ledger = read.ledger.clone();
    let troubles = ledger.update(&grants, &found, observed.now, fresh);
    let mut settings = ledger.settings(access.mode, &grants);
    let issuer = observed.service_accounts.as_ref();
    let jwt = jwt::add(&mut settings, cluster, &observed.lookups.candidates, issuer);
    let (have, of) = in_force(&settings, observed);
    let is_in_force = of > 0 && have == of;
    let mut state = AccessState {
        is_told,
        have,
        of,
        troubles,
        jwt,
        ..AccessState::default()
    };
    state.count(&ledger);
    let shown = grants.iter().filter_map(|grant| {
        let place = grant.place();
        let (ExistingSecret::Own(Some(token)) | ExistingSecret::Foreign(Some(token))) = found.get(&place)? else {
            return None;
        };
        let is_good = ledger.shown(&place, false) == Some(token) && !state.troubles.contains_key(&place);
        is_good.then(|| (place, token.clone()))
    });
    let ca = observed.client_ca();
    let secrets = grants.iter().filter_map(|grant| {
        let place = grant.place();
        let is_ours = !matches!(
            found.get(&place),
            Some(ExistingSecret::Foreign(_) | ExistingSecret::Taken)
        );
        let token = ledger.shown(&place, is_in_force).filter(|_| is_ours)?;
        Some((place, token::secret(cluster, grant, token, ca.as_ref())))
    });
    AccessPlan {
        tokens: shown.collect(),
        writes: Some(TokenWrites {
            secrets: secrets.collect(),
            ledger,
            is_in_force,
        }),
        state,
        settings: is_told.then_some(settings),
    }
}

/// Whether nodes have had a policy, which a deleted ConfigMap must not take from them: a token that the operator makes is handed
/// out only after every node takes it.
fn had_policy(cluster: &Cluster, read: &TokenSecrets, found: &BTreeMap<String, ExistingSecret>) -> bool {
    let secret = names::cluster_token(&cluster.name, OPERATOR);
    let place = format!("{}/{secret}", cluster.namespace);
    match found.get(&place) {
        Some(ExistingSecret::Own(Some(_))) => true,
        Some(ExistingSecret::Foreign(_) | ExistingSecret::Taken) => false,
        _ => read.ledger.was_handed_out(&place),
    }
}

impl AccessState {
    /// Counts by the ledger which Secrets show their token and which wait.
    pub(crate) fn count(&mut self, ledger: &Ledger) {
        let sound = ledger.places().filter(|place| !self.troubles.contains_key(*place));
        let (issued, waiting): (Vec<&String>, Vec<&String>) = sound.partition(|place| ledger.is_settled(place));
        self.waiting = waiting.len();
        self.issued = issued.into_iter().cloned().collect();
    }
}

/// Nodes that have a policy in force, of how many.
fn in_force(policy: &AccessSettings, observed: &Observed) -> (usize, usize) {
    let wanted = AccessView::Policy(policy.hash());
    let have = observed.nodes.values().filter(|node| node.access == wanted).count();
    (have, observed.memory.pods() as usize)
}
