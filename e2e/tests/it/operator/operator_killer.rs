//! A fault injector that kills the operator once at every operation step.
//!
//! The operator records a step in the status before it executes it, so the next leader must resume from that step,
//! whether it was executed or not.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;

use super::{CLUSTERS, Harness};

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/tracing-system/leases/vivace-operator";

/// Runs until dropped, and records in `killed_at` the steps at which it killed the operator.
pub(super) async fn run(harness: &mut Harness, killed_at: &mut BTreeSet<String>) {
    loop {
        // The watch is restarted whenever the API server ends it.
        if watch_and_kill(harness, killed_at).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn watch_and_kill(harness: &mut Harness, killed_at: &mut BTreeSet<String>) -> anyhow::Result<()> {
    let mut changes = harness.kube.watch(&format!("{CLUSTERS}/main")).await?;
    while let Some(cluster) = changes.next().await? {
        let operation = &cluster["status"]["operation"];
        let (Some(kind), Some(step)) = (operation["kind"].as_str(), operation["step"].as_str()) else {
            continue;
        };
        if killed_at.insert(format!("{kind}/{step}")) {
            if let Some(operator) = &mut harness.operator {
                operator.kill().await?;
            }
            // Delete the Lease instead of waiting for it to expire.
            harness.kube.delete(LEASE, json!({})).await?;
            // An interrupted eviction counts against the PodDisruptionBudget for two minutes and blocks other
            // evictions. Clear it, so that the test need not wait.
            let budget = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/main/status";
            let _ = harness
                .kube
                .merge(budget, json!({"status": {"disruptedPods": null}}))
                .await;
            harness.start_operator().await;
        }
    }
    Ok(())
}
