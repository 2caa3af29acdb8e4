//! Secrets that outlive their resource together with its volumes: the CAs, the tokens and the token ledger.
//!
//! Clients hold copies of their contents, so a resource that is recreated after a deletion or a loss must find the same
//! Secrets. **Always holds:** no such Secret has a TracingCluster as owner, or the garbage collector would delete it
//! regardless of `spec.deletionPolicy`; [`delete`] removes it when the volumes are deleted. The next resource of the
//! same name adopts it by its labels ([`Owner::owns`]). A cluster's other Secrets are regenerated and carry the label
//! of applied objects.

use crds::cluster::metadata::CommonMetadata;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, PartialObjectMeta, Patch, PatchParams};
use kube::{Client, Error, ResourceExt as _};
use serde_json::json;

use crate::cluster::Cluster;
use crate::names;
use crate::objects::missing_entries;
use crate::observe::state::ObservedCluster;
use crate::ownership::{self, Owner};
use crate::refusal::tolerate;

/// Status codes for a Secret that was deleted or replaced; the next run reads it again.
const GONE: [u16; 2] = [404, 409];

/// The label selector of a cluster's kept Secrets.
fn selector(cluster: &str) -> String {
    format!(
        "{}={cluster},{}={cluster},{}!={}",
        names::CLUSTER,
        names::INSTANCE,
        names::MANAGED_BY,
        names::MANAGER
    )
}

/// Removes any owner reference to the cluster from the Secrets read in this run, and gives them `spec.commonMetadata`.
/// Token Secrets are reconciled anyway.
pub(super) async fn keep(client: &Client, cluster: &Cluster, observed: &ObservedCluster) -> Result<(), Error> {
    let owner = Owner::from(cluster.locator());
    let (between_nodes, for_clients) = (&observed.certificate_secrets, &observed.client_tls_secrets);
    let ledger = observed.token_secrets.stored.as_ref();
    let read = [
        &between_nodes.ca,
        &between_nodes.leaf,
        &for_clients.ca,
        &for_clients.certificate,
    ];
    for secret in read.into_iter().flatten().chain(ledger) {
        release(client, &owner, &secret.metadata, &cluster.spec.common_metadata).await?;
    }
    Ok(())
}

/// Removes the owner reference from all kept Secrets, before a resource is deleted with its volumes retained.
pub(crate) async fn keep_all(client: &Client, owner: &Owner) -> Result<(), Error> {
    for secret in list(client, owner).await? {
        release(client, owner, &secret.metadata, &CommonMetadata::default()).await?;
    }
    Ok(())
}

/// Deletes the kept Secrets, together with the volumes.
pub(crate) async fn delete(client: &Client, owner: &Owner) -> Result<(), Error> {
    for secret in list(client, owner).await? {
        // A Secret that a TracingTenant owns is left to the garbage collector.
        if !owner.owns(&secret.metadata) {
            continue;
        }
        let api = Api::<Secret>::namespaced(client.clone(), &secret.namespace().unwrap_or_default());
        tolerate(&GONE, api.delete(&secret.name_any(), &DeleteParams::default()).await)?;
    }
    Ok(())
}

/// The kept Secrets in the cluster's namespace, and tenants' token Secrets in other namespaces.
async fn list(client: &Client, owner: &Owner) -> Result<Vec<PartialObjectMeta<Secret>>, Error> {
    let own = ListParams::default().labels(&selector(&owner.name));
    let mut found = Api::<Secret>::namespaced(client.clone(), &owner.namespace)
        .list_metadata(&own)
        .await?
        .items;
    let elsewhere = format!("{},{}={}", selector(&owner.name), names::NAMESPACE, owner.namespace);
    let elsewhere = ListParams::default().labels(&elsewhere);
    let others = Api::<Secret>::all(client.clone()).list_metadata(&elsewhere).await;
    // An operator that may read only some namespaces has issued no tokens in the others.
    let others = tolerate(&[403], others)?.into_iter().flatten();
    found.extend(others.filter(|secret| secret.namespace().as_ref() != Some(&owner.namespace)));
    Ok(found)
}

/// Removes the owner reference to this cluster, or to an earlier resource of the same name, and protects the Secret from
/// pruning.
async fn release(client: &Client, owner: &Owner, secret: &ObjectMeta, common: &CommonMetadata) -> Result<(), Error> {
    let owners = secret.owner_references.iter().flatten();
    let others: Vec<_> = owners.clone().filter(|owner| !ownership::is_cluster(owner)).collect();
    let labels = missing_entries(&common.labels, secret.labels.as_ref());
    let mut annotations = names::missing_unpruned(secret.annotations.as_ref());
    annotations.extend(missing_entries(&common.annotations, secret.annotations.as_ref()));
    let is_current = others.len() == owners.count() && labels.is_empty() && annotations.is_empty();
    if is_current || !owner.owns(secret) {
        return Ok(());
    }
    let api = Api::<Secret>::namespaced(client.clone(), secret.namespace.as_deref().unwrap_or_default());
    let rest = (!others.is_empty()).then_some(others);
    let patch =
        json!({"metadata": {"ownerReferences": rest, "labels": labels, "annotations": annotations, "uid": secret.uid}});
    let patched = api
        .patch_metadata(
            secret.name.as_deref().unwrap_or_default(),
            &PatchParams::default(),
            &Patch::Merge(&patch),
        )
        .await;
    tolerate(&GONE, patched).map(drop)
}
