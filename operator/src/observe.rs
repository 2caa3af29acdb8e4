//! The first step: reading everything that a run needs, from the API server and from the nodes; [`validate`] runs in between, because
//! the resource says where to look. Nothing is written.
//!
//! Owns [`observe`]. Each part has its file: referenced objects ([`lookup`]), names that others have
//! ([`name_conflicts`]), the Secrets of certificates ([`certificates`], [`client_tls`]) and tokens ([`tokens`]), the
//! ServiceAccount token issuer (`service_accounts`), StatefulSets with their pods and volumes (`workload`), and the
//! nodes' status ([`nodes`]). All of it ends up in [`Observed`].
//!
//! **Always holds:** a failed read fails the run and is never treated as absence. Nodes are the exception: one that
//! does not answer, asked again, is not in the result.

pub mod certificates;
pub mod client_tls;
pub mod lookup;
pub mod nodes;
pub mod prefix_conflict;
pub mod rollouts;
pub mod service_accounts;
pub mod state;
pub mod store_pods;
pub mod tokens;

mod workload;

use crds::TracingCluster;
use jiff::Timestamp;

use crate::cluster::{Lookups, Problem};
use crate::context::Context;
use crate::name_conflicts;
use crate::objects::client_tls::ClientCa;
use crate::observe::nodes::{Nodes, ask};
use crate::observe::service_accounts::are_keys_needed;
use crate::observe::state::{Observed, SavedState, is_too_early};
use crate::observe::workload::Workload;
use crate::ownership::{self, NameConflict};
use crate::validate::validate;

/// Why a run ends before anything is decided.
#[derive(Debug, thiserror::Error)]
pub enum ObserveError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The resource is wrong, or others have the names that it wants.
    #[error("the resource cannot be acted upon")]
    Invalid(Vec<Problem>),
    #[error("{}", ownership::advice(std::slice::from_ref(.0)))]
    Taken(NameConflict),
    // Omit the parser's message, which may quote the Secret.
    #[error("Secret {0} cannot be read: delete it, and tokens are taken over from the Secrets that show them")]
    DamagedLedger(String),
}

/// Everything that can be seen of a cluster now.
pub async fn observe(context: &Context, resource: &TracingCluster, now: Timestamp) -> Result<Observed, ObserveError> {
    let client = &context.client;
    let mut lookups = lookup::read(client, resource).await?;
    // Where to look follows from the resource. It is validated again with all observations, and that result is
    // authoritative.
    let cluster = validate(resource, &lookups, &context.environment).map_err(ObserveError::Invalid)?;
    let served = context.served.read().await.clone();
    let memory = SavedState::of(&resource.status.clone().unwrap_or_default());
    if memory.groups.is_empty() {
        // Name conflicts are detected before anything is created.
        let taken = name_conflicts::find(client, resource, &cluster, &served, &context.environment).await?;
        if !taken.is_empty() {
            return Err(ObserveError::Invalid(vec![ownership::problem(&taken)]));
        }
    }
    let certificate_secrets = certificates::read(client, &cluster).await?;
    let client_tls_secrets = Box::new(client_tls::read(client, &cluster).await?);
    let token_secrets = tokens::read(client, &cluster, &lookups).await?;
    let service_accounts = if token_secrets.is_some() && are_keys_needed(&cluster, &lookups.candidates) {
        service_accounts::read(client).await?
    } else {
        None
    };
    let Workload {
        sets,
        pods,
        claims,
        expandable,
    } = workload::read(client, &cluster, now).await?;
    let http = context.nodes.clone();
    let client_tls = client_tls_secrets.state();
    let ca = ClientCa(client_tls.ca.clone());
    let nodes = Nodes::of(&cluster, http, &certificate_secrets, token_secrets.as_ref(), ca);
    let has_ring = !cluster.is_single && memory.bootstrapped;
    let mut observed = Observed {
        now,
        memory,
        sets,
        nodes: ask(&cluster, &nodes, &pods, has_ring).await,
        pods,
        claims,
        expandable,
        certificates: certificate_secrets.state(&cluster, now),
        external_state: lookup::external_state(client, &cluster, served).await?,
        certificate_secrets,
        client_tls,
        client_tls_secrets,
        token_secrets,
        service_accounts,
        lookups: Lookups::default(),
        rollouts: Vec::new(),
    };
    lookups.smallest_volume = observed.smallest_volume();
    lookups.stored_tenants = observed.stored_tenants();
    lookups.client_tls_waits = is_too_early(&observed);
    lookups
        .client_ca_file
        .clone_from(&observed.client_tls_secrets.client_ca_file);
    observed.lookups = lookups;
    Ok(observed)
}
