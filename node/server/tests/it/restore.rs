//! Tests of recovery from the object store: a rebuild right after the first merge, and a restore beside the running
//! source cluster.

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
async fn an_interrupted_restore_resumes_on_an_empty_data_directory() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let source = start_with(&folder.path().join("source"), &settings(&store, ", prefix: one}")).await;
    source.load(1).await;
    let counted = source.span_count().await;
    source.wait_until_flushed().await;
    source.stop().await;
    // The first attempt has claimed the prefix, or has only got as far as a claim that still wins.
    let claim = format!("owner.json.claims/1-{:032x}.accept", 9);
    for (prefix, written) in [("claimed", "owner.json"), ("claiming", &claim)] {
        let file = store.join(prefix).join(written);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, format!(r#"{{"cluster": "{:032x}", "fenceable": true}}"#, 7)).unwrap();
        let copy = settings(&store, &format!(", prefix: {prefix}}}\ncluster: {{restore_from: one}}"));
        let node = start_with(&folder.path().join(prefix), &copy).await;
        assert_eq!(node.span_count().await, counted);
        node.stop().await;
    }
}
