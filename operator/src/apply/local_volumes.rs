//! Keeps Karpenter from consolidating a machine that has a node's volume.
//!
//! Running pods are annotated, not their template: the volume's kind is known only once it is bound, no pod restarts for it, and
//! a pod with a network volume stays free to move.

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, Patch};
use serde_json::json;

use crate::api::patch_params;
use crate::names;
use crate::observe::state::ObservedCluster;
use crate::refusal::{message, tolerate};

pub(super) async fn protect(client: &Client, namespace: &str, observed: &ObservedCluster) {
    let api = Api::<Pod>::namespaced(client.clone(), namespace);
    for (name, is_local) in &observed.external_state.placement.local_volumes {
        let pod = &observed.pods[name];
        let mut annotations = json!({names::VOLUME_SCOPE: if *is_local { "local" } else { "network" }});
        // A value from the spec stays.
        if *is_local && !pod.has_disruption_choice {
            annotations[names::DO_NOT_DISRUPT] = json!("true");
        }
        let patch = json!({"metadata": {"uid": pod.uid, "annotations": annotations}});
        let patched = api.patch(name, &patch_params(), &Patch::Merge(patch)).await;
        // The API server refuses another uid as invalid.
        if let Err(error) = tolerate(&[404, 409, 422], patched) {
            tracing::warn!(pod = name, error = message(&error), "cannot annotate a pod");
        }
    }
}
