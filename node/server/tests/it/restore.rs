//! Tests of recovery from the object store: a rebuild right after the first merge, a restore beside the running
//! source cluster, and one from a backup.

use std::path::Path;

use crate::single_node::start_with;

/// Settings that merge as early as possible. The retention interval is too long to trigger a catalog checkpoint.
fn settings(store: &Path, more: &str) -> String {
    format!(
        "storage: {{filesystem: {{path: '{}'}}{more}\nflush: {{tail_age: 1s}}\ncompaction: {{interval: 1s, window: 1m}}\n\
         retention: {{interval: 1h}}\nlimits: {{defaults: {{ingest_rate: 1GB, ingest_burst: 1GB}}}}\n",
        store.display()
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_can_be_rebuilt_right_after_its_first_merge() {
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
    assert!(merged.is_dir(), "no merge happened");
    let counted = node.span_count().await;
    node.stop().await;
    assert!(store.path().join("catalog/roots").is_dir());
    let node = start_with(second.path(), &settings(store.path(), "}\ncluster: {rebuild: true}")).await;
    assert_eq!(node.span_count().await, counted);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_has_its_own_copies_of_the_sources_blocks() {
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
    let counted = node.span_count().await;
    // The first cluster continues and receives spans that the second never sees.
    let drill = start_with(second.path(), &two).await;
    assert_eq!(drill.span_count().await, counted);
    node.load(2).await;
    assert!(node.span_count().await > counted);
    drill.load(3).await;
    let both = drill.span_count().await;
    assert!(both > counted);
    drill.stop().await;
    node.stop().await;
    std::fs::remove_dir_all(store.path().join("one")).unwrap();
    // The restored cluster has its own copies of the blocks.
    let drill = start_with(second.path(), &two).await;
    assert_eq!(drill.span_count().await, both);
    drill.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_restores_the_scheduled_backup_of_a_deleted_bucket_and_continues_it() {
    let [store, safe, first, second] = std::array::from_fn(|_| tempfile::tempdir().unwrap());
    let with_backup = |more: &str| {
        let backup = format!(
            "}}\nbackup: {{storage: {{filesystem: {{path: '{}'}}}}, interval: 1s{more}}}",
            safe.path().display()
        );
        settings(store.path(), &backup)
    };
    let backup = object_store_client::open_backup(&settings::parse(&with_backup("")).unwrap().backup.unwrap()).unwrap();
    let until_backed_up = async |spans: f64| {
        for _ in 0..600 {
            if backup
                .snapshots()
                .await
                .unwrap()
                .last()
                .is_some_and(|newest| newest.spans as f64 == spans)
            {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        panic!("no snapshot has {spans} spans: {:?}", backup.snapshots().await);
    };
    let node = start_with(first.path(), &with_backup("")).await;
    node.load(1).await;
    let counted = node.span_count().await;
    until_backed_up(counted).await;
    node.stop().await;
    std::fs::remove_dir_all(store.path()).unwrap();

    let node = start_with(second.path(), &with_backup(", restore: latest")).await;
    assert_eq!(node.span_count().await, counted);
    node.load(2).await;
    until_backed_up(node.span_count().await).await;
    node.stop().await;
}
