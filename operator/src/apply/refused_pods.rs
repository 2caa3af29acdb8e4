//! Has Kubernetes retry a pod that it was refused, such as by a quota.
//!
//! Its own backoff grows to 16 minutes, for which the status would blame a cause that is gone. Any change of the StatefulSet
//! ends that wait.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::Client;
use kube::api::{Api, Patch};
use serde_json::json;

use crate::api::patch_params;
use crate::names;
use crate::observe::state::ObservedCluster;
use crate::refusal::message;

/// The annotation changes only this often, because each change also causes a reconciliation.
const RETRY_SECONDS: i64 = 20;

pub(super) async fn retry(client: &Client, namespace: &str, observed: &ObservedCluster) {
    let api = Api::<StatefulSet>::namespaced(client.clone(), namespace);
    let second = observed.now.as_second() / RETRY_SECONDS * RETRY_SECONDS;
    for (name, set) in observed.sets.iter().filter(|(_, set)| set.refusal.is_some()) {
        let patch = json!({"metadata": {"uid": set.uid, "annotations": {names::RETRIED_AT: second.to_string()}}});
        if let Err(error) = api.patch(name, &patch_params(), &Patch::Merge(patch)).await {
            tracing::warn!(set = name, error = message(&error), "cannot annotate a StatefulSet");
        }
    }
}
