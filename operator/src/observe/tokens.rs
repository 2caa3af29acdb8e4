//! Reads the token Secrets and the ledger.
//!
//! Owns [`TokenSecrets`]. Not here: planning changes ([`crate::plan::access`]), writing them
//! ([`crate::apply::tokens`]).

use std::collections::BTreeMap;

use crds::cluster::security::AuthMode;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use crate::cluster::Cluster;
use crate::cluster::locator::Locator;
use crate::ledger::{ExistingSecret, Grant, Ledger, OPERATOR, READ, WRITE};
use crate::names;
use crate::objects::token;
use crate::observe::ObserveError;
use crate::observe::certificates::own;
use crate::refusal::tolerate;
use crate::token::Token;

/// Key of the ledger in its Secret.
pub(crate) const LEDGER: &str = "tokens.json";
/// Concurrent reads of Secrets.
const CALLS_MAX: usize = 8;

/// The observed ledger and token Secrets of a cluster.
#[derive(Clone, Default, PartialEq)]
pub struct TokenSecrets {
    pub ledger: Ledger,
    /// The Secret with the ledger.
    pub stored: Option<Secret>,
    /// The grants' Secrets, including those for SDKs, by `namespace/name`.
    pub secrets: BTreeMap<String, Secret>,
}

impl std::fmt::Debug for TokenSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenSecrets")
            .field("secrets", &self.secrets.keys())
            .finish_non_exhaustive()
    }
}

/// Reads the ledger. The grants' Secrets follow after validation ([`read_secrets`]).
pub async fn read(client: &Client, cluster: Locator<'_>) -> Result<TokenSecrets, ObserveError> {
    let name = names::access(cluster.name);
    let api = Api::<Secret>::namespaced(client.clone(), cluster.namespace);
    let stored = own(&api, cluster, &name).await?;
    let ledger = match &stored {
        None => Ledger::default(),
        Some(secret) => {
            let ledger = secret.data.as_ref().and_then(|data| data.get(LEDGER));
            let ledger = ledger.and_then(|ledger| serde_json::from_slice(&ledger.0).ok());
            ledger.ok_or(ObserveError::DamagedLedger(name))?
        }
    };
    Ok(TokenSecrets {
        secrets: BTreeMap::new(),
        ledger,
        stored,
    })
}

/// The cluster's own tokens that stay with several tenants: each for as long as its Secret exists.
pub(super) async fn kept(
    client: &Client,
    cluster: Locator<'_>,
    read: &TokenSecrets,
) -> Result<Vec<&'static str>, kube::Error> {
    let api = Api::<Secret>::namespaced(client.clone(), cluster.namespace);
    let mut kept = Vec::new();
    for token in [WRITE, READ]
        .into_iter()
        .filter(|_| cluster.spec.auth.mode == AuthMode::Header)
    {
        let name = names::cluster_token(cluster.name, token);
        let secret_id = format!("{}/{name}", cluster.namespace);
        let is_known = read.stored.is_none() || read.ledger.secret_ids().any(|known| *known == secret_id);
        // A generated token that has left the ledger is dead, and must not come back.
        let is_alive = |secret: Secret| is_known || !secret.labels().contains_key(names::TOKEN);
        kept.extend(api.get_opt(&name).await?.is_some_and(is_alive).then_some(token));
    }
    Ok(kept)
}

/// Reads the grants' Secrets: ours with one list call, the rest one by one.
pub(super) async fn read_secrets(
    client: &Client,
    cluster: &Cluster,
    grants: &[Grant],
) -> Result<BTreeMap<String, Secret>, kube::Error> {
    let ours = ListParams::default().labels(&format!(
        "{},{}={},{}={}",
        names::TOKEN,
        names::CLUSTER,
        cluster.name,
        names::NAMESPACE,
        cluster.namespace
    ));
    let list = tolerate(&[403], Api::<Secret>::all(client.clone()).list(&ours).await)?;
    let secret_id = |secret: &Secret| format!("{}/{}", secret.namespace().unwrap_or_default(), secret.name_any());
    let list = list.into_iter().flat_map(|list| list.items);
    let mut found: BTreeMap<String, Secret> = list.map(|secret| (secret_id(&secret), secret)).collect();
    let mut others = Vec::new();
    for grant in grants {
        let names = grant.sdk_secret().into_iter().chain([grant.secret.clone()]);
        let unlisted = names.filter(|name| !found.contains_key(&format!("{}/{name}", grant.namespace)));
        others.extend(unlisted.map(|name| (grant.namespace.clone(), name)));
    }
    let reads = others.into_iter().map(|(namespace, name)| {
        let secrets = Api::<Secret>::namespaced(client.clone(), &namespace);
        async move { secrets.get_opt(&name).await }
    });
    let reads: Vec<_> = futures::stream::iter(reads).buffered(CALLS_MAX).collect().await;
    for secret in reads {
        found.extend(secret?.map(|secret| (secret_id(&secret), secret)));
    }
    Ok(found)
}

/// Classifies the Secret found under a grant's name.
fn found(cluster: &Cluster, grant: &Grant, secret: &Secret) -> ExistingSecret {
    let read = || {
        let bytes = secret.data.as_ref()?.get(token::KEY)?;
        Token::of(std::str::from_utf8(&bytes.0).ok()?)
    };
    let label = |key: &str| secret.labels().get(key).map(String::as_str);
    let controller = secret
        .owner_references()
        .iter()
        .find(|owner| owner.controller == Some(true));
    let is_made_by_operator = label(names::TOKEN).is_some()
        && controller.is_none_or(|owner| owner.api_version.split('/').next() == Some(crds::GROUP));
    let is_of_cluster =
        label(names::CLUSTER) == Some(&cluster.name) && label(names::NAMESPACE) == Some(&cluster.namespace);
    match controller {
        _ if !is_made_by_operator => ExistingSecret::Foreign(read()),
        _ if !is_of_cluster => ExistingSecret::Taken,
        _ if token::is_replaced(secret, read().as_ref()) => ExistingSecret::Foreign(read()),
        // The Secret outlived a cluster that was lost and has been recreated.
        Some(owner) if owner.kind == "TracingCluster" && grant.tenant().is_none() => ExistingSecret::Own(read()),
        Some(owner) if owner.uid != grant.owner.uid => ExistingSecret::Left,
        // The token gave access to another tenant's spans.
        _ if label(names::TENANT) != grant.tenant().map(names::label).as_deref() && label(names::TENANT).is_some() => {
            ExistingSecret::Left
        }
        _ => ExistingSecret::Own(read()),
    }
}

impl TokenSecrets {
    /// The operator's own token, for polling a standalone node.
    pub fn of_operator(&self, cluster: Locator<'_>) -> Option<Token> {
        let secret_id = format!("{}/{}", cluster.namespace, names::cluster_token(cluster.name, OPERATOR));
        self.ledger.usable(&secret_id).cloned()
    }

    /// Classifies the existing Secret of each grant.
    pub fn found(&self, cluster: &Cluster, grants: &[Grant]) -> BTreeMap<String, ExistingSecret> {
        let found = grants.iter().filter_map(|grant| {
            let secret_id = grant.secret_id();
            let secret = self.secrets.get(&secret_id)?;
            // The ledger forgets a grant that is refused or invalid, and would adopt a token that was revoked meanwhile.
            let is_revoked = grant.renew.is_some()
                && !self.ledger.was_published(&secret_id)
                && secret
                    .annotations()
                    .get(names::REVOKED_FOR)
                    .zip(grant.revoke.as_ref())
                    .is_some_and(|(then, now)| then != now);
            match found(cluster, grant, secret) {
                ExistingSecret::Own(_) if is_revoked => Some((secret_id, ExistingSecret::Own(None))),
                found => Some((secret_id, found)),
            }
        });
        found.collect()
    }
}
