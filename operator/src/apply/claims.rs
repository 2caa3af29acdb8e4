//! The writes to volume claims that disrupt nothing: growth, the location of the blocks, `spec.commonMetadata`, and the
//! annotations against pruning, which a StatefulSet's immutable claim template cannot bring.
//!
//! **Always holds:** a refusal does not keep other objects from being written.

use crds::cluster::storage::Recovery;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Client;
use kube::api::{Api, Patch};
use serde_json::json;

use crate::api::patch_params;
use crate::cluster::{Cluster, location};
use crate::names;
use crate::observe::state::ObservedCluster;
use crate::plan::growth;
use crate::quantity;
use crate::refusal::{message, tolerate};

/// Returns why a claim may not grow, if the API server refuses that.
pub(super) async fn write(client: &Client, cluster: &Cluster, observed: &ObservedCluster) -> Option<String> {
    let api = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &cluster.namespace);
    // A claim that has changed or vanished is seen by the next run.
    let patch = async |name: &str, patch: serde_json::Value| {
        tolerate(
            &[404, 409],
            api.patch(name, &patch_params(), &Patch::Merge(patch)).await,
        )
    };
    let mut refusal = None;
    for (name, (claim, bytes)) in growth::due(cluster, observed) {
        let size = quantity::written(bytes);
        let grown = json!({
            "metadata": {"resourceVersion": claim.version, "annotations": {names::GROWN_AT: observed.now.to_string()}},
            "spec": {"resources": {"requests": {"storage": size}}},
        });
        match patch(&name, grown).await {
            Ok(_) => tracing::info!(
                cluster = cluster.name,
                namespace = cluster.namespace,
                claim = name,
                size,
                "grows"
            ),
            Err(error) => refusal = Some(format!("{name} may not grow to {size}: {}", message(&error))),
        }
    }
    // An unbound claim holds nothing, and may be recreated on the condition that it has not changed.
    let bound = observed
        .claims
        .iter()
        .filter(|(_, claim)| claim.has_volume && !claim.is_terminating);
    // The location marks a claim as used, which stops an automatic recovery. While no node answers, all claims may be new.
    let may_be_empty = cluster.spec.storage.recovery == Recovery::Automatic && observed.nodes.is_empty();
    for (name, claim) in bound {
        let (mut annotations, here) = (claim.missing_annotations.clone(), location(cluster.locator()));
        let is_used = claim.blocks_at.is_some() || !may_be_empty;
        if observed.saved.bootstrapped && is_used && claim.blocks_at.as_ref() != Some(&here) {
            annotations.insert(names::BLOCKS_AT.to_owned(), here);
        }
        if observed.saved.bootstrapped && !observed.nodes.is_empty() && claim.used_as.as_ref() != Some(&claim.uid) {
            annotations.insert(names::USED_AS.to_owned(), claim.uid.clone());
        }
        if annotations.is_empty() && claim.missing_labels.is_empty() {
            continue;
        }
        let annotated =
            json!({"metadata": {"uid": claim.uid, "labels": claim.missing_labels, "annotations": annotations}});
        if let Err(error) = patch(name, annotated).await {
            tracing::warn!(claim = name, error = message(&error), "cannot annotate a volume claim");
        }
    }
    refusal
}
