//! The first step of reconciliation: reads the API server and polls the nodes. Nothing is written.
//!
//! [`observe`] reads the inputs of validation: referenced objects ([`lookup`]), certificates ([`certificates`],
//! [`client_tls`]), the token ledger ([`tokens`]), StatefulSets with their pods and volumes (`workload`), and the nodes'
//! status ([`nodes`]). [`complete`] adds the state that only a validated cluster can name: token Secrets, named
//! [`secrets`], egress destinations ([`store_pods`]), machines ([`placement`], [`room`]), [`scanners`] and [`rollouts`].
//! All of it ends up in [`ObservedCluster`].
//!
//! **Always holds:** a failed read fails the run and is never treated as absence. Nodes are the exception: a node that
//! does not answer after retries is absent from the result.

pub mod certificates;
pub mod client_tls;
pub(crate) mod grafana;
pub mod lookup;
pub(crate) mod monitoring;
pub mod nodes;
pub mod old_nodes;
pub mod placement;
pub mod prefix_conflict;
pub mod rollouts;
pub mod room;
pub mod scanners;
pub mod secrets;
pub mod service_accounts;
pub mod state;
pub mod store_pods;
pub mod tokens;
pub(crate) mod workload;
pub mod zones;

mod machines;
mod scheduler;
mod storage_class;
mod trust;

use crds::TracingCluster;
use crds::cluster::access::AccessMode;
use crds::cluster::client_tls::ClientTlsMode;
use jiff::Timestamp;

use crate::admin::limits_hash;
use crate::cluster::Cluster;
use crate::cluster::locator::Locator;
use crate::context::Context;
use crate::ledger::grants;
use crate::objects::kinds::DEPLOYMENT;
use crate::observe::nodes::Nodes;
use crate::observe::service_accounts::are_keys_needed;
use crate::observe::state::{ObservedCluster, SavedState, must_defer_client_tls};
use crate::ownership::{self, NameConflict};
use crate::version;

/// Why the observation failed.
#[derive(Debug, thiserror::Error)]
pub enum ObserveError {
    #[error(transparent)]
    Api(#[from] kube::Error),
    #[error("{}", ownership::advice(std::slice::from_ref(.0)))]
    Taken(NameConflict),
    // Omit the parser's message, which may quote the Secret.
    #[error("Secret {0} cannot be read: delete it, and the operator recovers the tokens from their Secrets")]
    DamagedLedger(String),
}

/// Reads the state of a cluster whose spec is not validated yet. [`complete`] fills in the rest.
pub async fn observe(
    context: &Context,
    resource: &TracingCluster,
    now: Timestamp,
) -> Result<ObservedCluster, ObserveError> {
    let (client, cluster) = (&context.client, Locator::of(resource));
    let mut lookups = lookup::read(client, resource).await?;
    lookups.now = now;
    let certificate_secrets = certificates::read(client, cluster).await?;
    let client_tls_secrets = Box::new(client_tls::read(client, cluster).await?);
    let token_secrets = tokens::read(client, cluster).await?;
    lookups.kept_tokens = tokens::kept(client, cluster, &token_secrets).await?;
    let workload = workload::read(client, cluster, now).await?;
    let mut observed = ObservedCluster {
        now,
        saved: SavedState::of(&resource.status.clone().unwrap_or_default()),
        is_spec_new: resource.metadata.generation
            > resource.status.as_ref().and_then(|status| status.observed_generation),
        feature_level: resource
            .status
            .as_ref()
            .and_then(|status| u32::try_from(status.format_version?).ok()),
        sets: workload.sets,
        pods: workload.pods,
        claims: workload.claims,
        expandable: workload.expandable,
        certificate_secrets,
        client_tls: client_tls_secrets.state(),
        client_tls_secrets,
        token_secrets,
        access: resource
            .status
            .as_ref()
            .and_then(|status| status.access.clone())
            .unwrap_or_default(),
        lookups,
        ..ObservedCluster::default()
    };
    let nodes = Nodes::of(cluster, context.nodes.clone(), &observed);
    let has_ring = !cluster.is_single && observed.saved.bootstrapped;
    (observed.nodes, observed.is_distrusted) = nodes::poll(cluster, &nodes, &observed.pods, has_ring).await;
    observed.lookups.smallest_volume = observed.smallest_volume();
    observed.lookups.stored_tenants = observed.stored_tenants();
    let former = Some(limits_hash(&observed.lookups.former_limits));
    let synced = observed.nodes.values().filter(|node| node.limits == former).count();
    observed.lookups.has_synced_limits = synced >= observed.pods.len().max(1);
    observed.lookups.old_nodes = old_nodes::find(resource, &observed, &context.environment.version);
    let saved = resource.status.as_ref().and_then(|status| status.version.as_deref());
    // Old nodes that have been stopped for good are forgotten, or their successors would count as old until they answer.
    let saved = saved.filter(|text| version::is_supported(text) || observed.lookups.old_nodes.is_some());
    let oldest = observed.versions().min_by_key(|text| version::order(text));
    observed.lookups.oldest_version = oldest.or(saved).map(str::to_owned);
    let is_key_awaited =
        observed.lookups.is_redact_key_missing && observed.lookups.former_limits.redact_key_file.is_none();
    observed.lookups.redact_key_waits = is_key_awaited || observed.pods.values().any(|pod| !pod.has_redact_key);
    if observed.saved.groups.is_empty() {
        let mut retained = observed
            .claims
            .values()
            .filter(|claim| claim.retired.is_none() && !claim.is_terminating);
        observed.lookups.retained_location = retained.find_map(|claim| claim.blocks_at.clone());
    }
    if !observed.saved.bootstrapped {
        observed.lookups.retained_claims = observed.claims_by_group(cluster.name);
    }
    observed.lookups.client_tls_waits =
        must_defer_client_tls(&observed) && !can_restart_with_client_tls(cluster, &observed);
    observed.lookups.client_ca_file = observed.client_tls_secrets.client_ca_file.clone();
    Ok(observed)
}

/// Reads the part of the state that a preview needs: no Secret, and no node.
pub async fn for_preview(client: &kube::Client, resource: &TracingCluster) -> Result<ObservedCluster, kube::Error> {
    let now = Timestamp::now();
    let workload = workload::read(client, Locator::of(resource), now).await?;
    let mut observed = ObservedCluster {
        now,
        saved: SavedState::of(&resource.status.clone().unwrap_or_default()),
        sets: workload.sets,
        pods: workload.pods,
        claims: workload.claims,
        ..ObservedCluster::default()
    };
    observed.lookups.former_limits = lookup::former_limits(client, resource).await?;
    Ok(observed)
}

/// Whether the only node can take client TLS with its next restart, which interrupts senders and so must not be repeated. A
/// standalone node that is to become clustered does not answer until then, and `apply` issues the certificate meanwhile.
fn can_restart_with_client_tls(cluster: Locator<'_>, observed: &ObservedCluster) -> bool {
    let spec = &cluster.spec.client_tls;
    let has_ca = spec.ca_secret_ref.is_none() || observed.client_tls.ca_not_after > Some(observed.now);
    let has_certificate = observed.client_tls.has_certificate || (spec.mode == ClientTlsMode::SelfSigned && has_ca);
    observed.pods.len() == 1 && has_certificate
}

/// Reads the state that depends on the validated cluster, above all on which tenants are accepted. Validation needs
/// none of it.
pub async fn complete(
    context: &Context,
    resource: &TracingCluster,
    cluster: &Cluster,
    observed: &mut ObservedCluster,
) -> Result<(), kube::Error> {
    let (client, candidates) = (&context.client, &observed.lookups.candidates);
    if cluster.spec.auth.access_mode() != AccessMode::Open {
        observed.token_secrets.secrets = tokens::read_secrets(client, cluster, &grants(cluster, candidates)).await?;
        if are_keys_needed(cluster, candidates) {
            observed.service_accounts = service_accounts::read(client).await?;
        }
    }
    observed.certificates = observed.certificate_secrets.state(cluster, observed.now);
    let served = context.served.read().await.clone();
    let status = resource.status.as_ref();
    observed.external_state = Box::pin(lookup::external_state(client, cluster, served, status, observed.now)).await?;
    observed.external_state.trusted_accounts = Box::pin(trust::accounts(client, cluster, &observed.access)).await?;
    observed.external_state.missing_secrets = Box::pin(secrets::missing(client, cluster)).await?;
    observed.external_state.placement = Box::pin(placement::read(client, cluster, observed)).await?;
    observed.external_state.room = Box::pin(room::find(client, cluster, observed)).await?;
    *observed.scanners = Box::pin(scanners::read(client, cluster)).await?;
    if observed.scanners.deployment.is_some() {
        observed
            .external_state
            .places
            .insert((DEPLOYMENT, cluster.namespace.clone()));
    }
    observed.rollouts = rollouts::read(context, resource, cluster, observed).await;
    Ok(())
}
