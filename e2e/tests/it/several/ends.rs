//! Deleting a cluster under each deletion policy, and recovering from the remains.

use std::time::Instant;

use serde_json::json;
use vivace_e2e::client::Tempo;
use vivace_e2e::kube::condition;
use vivace_e2e::ledger::Ledger;

use super::load::{Load, read_all};
use super::stories::manifests;
use super::{CLAIMS, LONG, PODS, Scene};

async fn again(scene: &Scene<'_>) {
    for object in manifests(scene) {
        scene.kube.apply(&object).await.unwrap();
    }
}

/// Retain: the same manifest adopts the retained volumes, with everything that was acknowledged.
pub(super) async fn volumes_outlive_the_resource(scene: &Scene<'_>, load: &Load) {
    scene.delete("Retain").await;
    assert!(scene.kube.items(CLAIMS).await.unwrap().len() >= 3);
    again(scene).await;
    scene.ready().await;
    load.finds(scene.both().await);
    load.met("the resource is deleted with Retain and made anew").await;
}

/// DeletePVCs: flushed spans come back once the user approves a rebuild.
pub(super) async fn the_bucket_outlives_the_volumes(scene: &Scene<'_>, ledger: &Ledger) {
    everything_is_in_the_bucket(scene).await;
    scene.delete("DeletePVCs").await;
    let began = Instant::now();
    again(scene).await;
    let stalled = scene
        .wait("what is to be done where all volumes are lost", |cluster| {
            condition(cluster, "Stalled").1 == "VolumesLost"
        })
        .await;
    let (_, _, message) = condition(&stalled, "Stalled");
    let (_, advice) = message.split_once("kubectl annotate trc main ").unwrap();
    let (key, value) = advice.split_once('=').unwrap();
    scene.change(json!({"metadata": {"annotations": {key: value}}})).await;
    scene.ready().await;
    let read = read_all(&scene.queries().await, ledger).await;
    println!(
        "{read} traces are back from the bucket alone after {:?}",
        began.elapsed()
    );
}

/// DeleteAll; the caller can then check that the bucket is empty.
pub(super) async fn everything_goes(scene: &Scene<'_>) {
    scene.delete("DeleteAll").await;
}

/// Waits until nothing is only on the nodes' disks: neither spans nor catalog records.
async fn everything_is_in_the_bucket(scene: &Scene<'_>) {
    let mut nodes = Vec::new();
    for pod in scene.kube.items(PODS).await.unwrap() {
        let url = format!("http://{}:3200", pod["status"]["podIP"].as_str().unwrap());
        nodes.push(Tempo::new(&url, None).unwrap());
    }
    let waited = scene.kube.until(LONG, "everything in the bucket", async || {
        let (mut is_stored, mut folds) = (true, 0.0);
        for node in &nodes {
            is_stored &= node.has_stored_all().await?;
            folds += node.metric("vivace_catalog_folds_total").await?.unwrap_or_default();
        }
        Ok(is_stored && folds > 0.0)
    });
    waited.await.unwrap();
}
