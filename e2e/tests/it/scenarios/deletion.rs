//! Scenarios that delete a cluster under each deletion policy, and recover it from the retained volumes or bucket.

use std::time::Instant;

use serde_json::json;
use vivace_e2e::kube::condition;
use vivace_e2e::ledger::Ledger;

use super::lifecycle::manifests;
use super::load::{Load, read_all};
use super::{CLAIMS, LONG_TIMEOUT, PODS, ScenarioContext};

async fn reapply(context: &ScenarioContext<'_>) {
    for object in manifests(context) {
        context.kube.apply(&object).await.unwrap();
    }
}

/// Retain: the same manifest adopts the retained volumes, with all acknowledged spans.
pub(super) async fn volumes_outlive_the_resource(context: &ScenarioContext<'_>, load: &Load) {
    context.delete("Retain").await;
    assert!(context.kube.items(CLAIMS).await.unwrap().len() >= 3);
    reapply(context).await;
    context.ready().await;
    load.update_endpoints(context.endpoints().await);
    load.check("the resource is deleted with Retain and recreated").await;
}

/// DeletePVCs: flushed spans are recovered once the user approves a rebuild.
pub(super) async fn the_bucket_outlives_the_volumes(context: &ScenarioContext<'_>, ledger: &Ledger) {
    wait_until_all_is_uploaded(context).await;
    context.delete("DeletePVCs").await;
    let began = Instant::now();
    reapply(context).await;
    let stalled = context
        .wait("the advice for lost volumes", |cluster| {
            condition(cluster, "Stalled").1 == "VolumesLost"
        })
        .await;
    let (_, _, message) = condition(&stalled, "Stalled");
    let (_, advice) = message.split_once("kubectl annotate trc main ").unwrap();
    let (key, value) = advice.split_once('=').unwrap();
    context.change(json!({"metadata": {"annotations": {key: value}}})).await;
    context.ready().await;
    let read = read_all(&context.endpoints().await, ledger).await;
    println!(
        "{read} traces are back from the bucket alone after {:?}",
        began.elapsed()
    );
}

/// DeleteAll; the caller can then check that the bucket is empty.
pub(super) async fn delete_all(context: &ScenarioContext<'_>) {
    context.delete("DeleteAll").await;
}

/// Waits until all spans and catalog records are in the bucket, not only on the nodes' disks.
async fn wait_until_all_is_uploaded(context: &ScenarioContext<'_>) {
    let mut nodes = Vec::new();
    for pod in context.kube.items(PODS).await.unwrap() {
        nodes.push(context.node(&pod, "metrics").await);
    }
    let waited = context.kube.until(LONG_TIMEOUT, "everything in the bucket", async || {
        let (mut is_stored, mut folds) = (true, 0.0);
        for node in &nodes {
            is_stored &= node.has_stored_all().await?;
            folds += node.metric("vivace_catalog_folds_total").await?.unwrap_or_default();
        }
        Ok(is_stored && folds > 0.0)
    });
    waited.await.unwrap();
}
