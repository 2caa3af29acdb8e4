//! A cluster that comes back from its object store: right after its first blocks, and beside the one that it comes from.

use std::path::Path;

use crate::whole::start_with;

/// Merges as soon as there is anything to merge; nobody comes to copy the catalog for reasons of retention.
fn settings(store: &Path, more: &str) -> String {
    format!(
        "storage: {{filesystem: {{path: '{}'}}{more}\nflush: {{tail_age: 1s}}\ncompaction: {{interval: 1s, window: 1m}}\n\
         retention: {{interval: 1h}}\nlimits: {{defaults: {{ingest_rate: 1GB, ingest_burst: 1GB}}}}\n",
        store.display()
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_has_just_merged_its_first_blocks_can_be_made_again() {
    let (store, first, second) = (
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let node = start_with(first.path(), &settings(store.path(), "}")).await;
    let merged = store.path().join("blocks");
    for seed in 0..40 {
        if merged.is_dir() {
            break;
        }
        node.load(seed).await;
    }
    assert!(merged.is_dir(), "so many blocks are merged");
    let counted = node.counted().await;
    node.stop().await;
    assert!(store.path().join("catalog/roots").is_dir());
    let node = start_with(second.path(), &settings(store.path(), "}\ncluster: {rebuild: true}")).await;
    assert_eq!(node.counted().await, counted);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_cluster_begins_with_the_blocks_of_the_first_and_leaves_them_alone() {
    let (store, first, second) = (
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let one = settings(store.path(), ", prefix: one}");
    let two = settings(
        store.path(),
        ", prefix: two}\ncluster: {restore_from: one}\nnode: {cluster: drill}",
    );
    let node = start_with(first.path(), &one).await;
    node.load(1).await;
    let counted = node.counted().await;
    // The first cluster continues and receives spans that the second never sees.
    let drill = start_with(second.path(), &two).await;
    assert_eq!(drill.counted().await, counted);
    node.load(2).await;
    assert!(node.counted().await > counted);
    drill.load(3).await;
    let both = drill.counted().await;
    assert!(both > counted);
    drill.stop().await;
    node.stop().await;
    std::fs::remove_dir_all(store.path().join("one")).unwrap();
    // The restored cluster has its own copies of the blocks.
    let drill = start_with(second.path(), &two).await;
    assert_eq!(drill.counted().await, both);
    drill.stop().await;
}
