//! Kills the operator once for every step that it records.
//!
//! A step stands in the status before anything is done, so that the next leader has to go on from there, whether it was
//! done or not.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;

use super::{CLUSTERS, Stage};

const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/tracing-system/leases/vivace-operator";

/// Goes on until it is dropped; notes where it struck.
pub(super) async fn goes_about(stage: &mut Stage, struck: &mut BTreeSet<String>) {
    loop {
        // A server that ends the watch is asked again.
        if lurk(stage, struck).await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn lurk(stage: &mut Stage, struck: &mut BTreeSet<String>) -> anyhow::Result<()> {
    let mut changes = stage.kube.watch(&format!("{CLUSTERS}/main")).await?;
    while let Some(cluster) = changes.next().await? {
        let operation = &cluster["status"]["operation"];
        let (Some(kind), Some(step)) = (operation["kind"].as_str(), operation["step"].as_str()) else {
            continue;
        };
        if struck.insert(format!("{kind}/{step}")) {
            if let Some(operator) = &mut stage.operator {
                operator.kill().await?;
            }
            // The lease of the dead one would have to run out first.
            stage.kube.delete(LEASE, json!({})).await?;
            // An eviction that is broken off counts for two minutes, in which nothing else may be evicted. The next operator
            // would wait for it; a test need not.
            let budget = "/apis/policy/v1/namespaces/default/poddisruptionbudgets/main/status";
            let _ = stage
                .kube
                .merge(budget, json!({"status": {"disruptedPods": null}}))
                .await;
            stage.operate().await;
        }
    }
    Ok(())
}
