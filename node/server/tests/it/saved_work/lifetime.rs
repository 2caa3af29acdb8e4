//! Tests of what saved work outlives, and of what deletes it.

use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::{EXPIRED, among, archiving, change, new_query, open, protected, read, send_trace};
use crate::cluster::until;
use crate::single_node::{Running, start_with};

fn saved_files(bucket: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(bucket.join("catalog/saved/single-tenant"))
        .into_iter()
        .flatten();
    entries.map(|entry| entry.unwrap().path()).collect()
}

fn in_bucket(bucket: &Path, settings: &str) -> String {
    format!("storage: {{filesystem: {{path: '{}'}}}}\n{settings}", bucket.display())
}

/// Saves a query, and archives the traces 1 and 2 as `reader`.
async fn fill(node: &Running, reader: &str) {
    assert_eq!(change(node.http, reader, &new_query("morning")).await.0, 200);
    for trace in [1, 2] {
        send_trace(node.otlp_http, trace).await;
        let (status, text) = change(node.http, reader, &archiving(trace, &format!("note-{trace}"))).await;
        assert_eq!(status, 200, "{text}");
    }
}

/// The parts of [`fill`] that the node shows.
async fn shown(node: &Running) -> Vec<&'static str> {
    let mut text = String::new();
    for path in [
        "/api/saved",
        "/api/saved?kind=traces",
        "/api/v2/traces/1",
        "/api/v2/traces/2",
    ] {
        text += &read(node.http, "all", path).await;
    }
    among(&text, &ALL)
}

const ALL: [&str; 5] = ["morning", "note-1", "note-2", "cart-card-1", "cart-card-2"];

async fn wait_until_shown(node: &Running, expected: &[&str]) {
    until(&format!("the node shows {expected:?}"), async || {
        shown(node).await == expected
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saved_work_outlives_the_retention_a_rebuild_and_a_restore_and_no_search_finds_it() {
    let site = tempfile::tempdir().unwrap();
    let folder = |name: &str| site.path().join(name);
    let settings = |limits: &str, restore: &str| {
        let backup = folder("backup");
        let backup = format!(
            "backup: {{storage: {{filesystem: {{path: '{}'}}}}, interval: 1s{restore}}}",
            backup.display()
        );
        in_bucket(&folder("bucket"), &format!("{backup}\n{}", open(limits)))
    };
    let node = start_with(&folder("first"), &settings("", "")).await;
    fill(&node, "all").await;
    node.stop().await;

    let node = start_with(&folder("first"), &settings(EXPIRED, "")).await;
    assert_eq!(shown(&node).await, ALL);
    for path in [
        "/api/search?since=6h&q={}",
        r#"/api/search?since=6h&q={trace:id="1"}"#,
        "/api/counts?since=6h",
        "/api/v2/search/tag/resource.service.name/values",
    ] {
        assert!(!read(node.http, "all", path).await.contains("cart"), "{path}");
    }
    assert_eq!(change(node.http, "all", &archiving(1, "")).await.0, 404);
    node.stop().await;

    let rebuilding = format!("{}\ncluster: {{rebuild: true}}", settings(EXPIRED, ""));
    let node = start_with(&folder("second"), &rebuilding).await;
    wait_until_shown(&node, &ALL).await;
    let backup = settings::parse(&rebuilding).unwrap().backup.unwrap();
    let backup = object_store_client::open_backup(&backup).unwrap();
    let newest = async || {
        backup
            .snapshots()
            .await
            .unwrap_or_default()
            .pop()
            .map(|snapshot| snapshot.number)
    };
    let before = newest().await;
    until("another snapshot is taken", async || newest().await > before).await;
    node.stop().await;

    std::fs::remove_dir_all(folder("bucket")).unwrap();
    let node = start_with(&folder("third"), &settings(EXPIRED, ", restore: automatic")).await;
    wait_until_shown(&node, &ALL).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_a_maximum_age_and_a_tenants_deletion_each_delete_their_part() {
    let (data, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let start = async |settings: String| start_with(data.path(), &in_bucket(bucket.path(), &settings)).await;
    let has_files = async |count| {
        until("the files are deleted", async || {
            saved_files(bucket.path()).len() == count
        })
        .await
    };
    let node = start(open("")).await;
    fill(&node, "all").await;
    node.stop().await;

    // Only the archive has the trace by the time of the rule.
    let node = start(open(EXPIRED)).await;
    until("the blocks are deleted", async || {
        node.json("/api/usage").await["cluster"]["storedSpans"] == 0
    })
    .await;
    node.stop().await;
    let erasing = open(&format!(r#"{EXPIRED}, erase: ['{{ span.card = "ledger-card-1" }}']"#));
    let node = start(erasing.replace("interval: 1s", "interval: 1h")).await;
    assert_eq!(shown(&node).await, ["morning", "note-1", "note-2", "cart-card-2"]);
    assert!(
        !read(node.http, "all", "/api/saved?kind=traces")
            .await
            .contains("cart-work")
    );
    node.stop().await;
    let node = start(erasing).await;
    node.wait_for_text("/status/erasure", "1 archived traces are hidden")
        .await;
    has_files(2).await;
    node.wait_for_text("/status/erasure", "replaced objects").await;
    assert_eq!(shown(&node).await, ["morning", "note-2", "cart-card-2"]);
    assert!(
        read(node.http, "all", "/api/saved?kind=traces")
            .await
            .contains("cart-work")
    );
    node.stop().await;

    let node = start(open(&format!("{EXPIRED}, erase: [], archive_age_max: 1s"))).await;
    wait_until_shown(&node, &["morning"]).await;
    has_files(1).await;
    node.stop().await;

    let deleting = format!("limits: {{delete_tenants: {{single-tenant: {:.0}}}}}", Timestamp::now());
    let node = start(deleting).await;
    assert_eq!(shown(&node).await, [""; 0]);
    has_files(0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_match_among_the_stored_spans_erases_the_copy_of_a_view_that_lacks_it() {
    let (data, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let start = async |limits| start_with(data.path(), &in_bucket(bucket.path(), &protected(limits))).await;
    let node = start("archive_enabled: true").await;
    fill(&node, "shop").await;
    node.stop().await;

    let node = start(r#"archive_enabled: true, erase: ['{ span.card = "ledger-card-1" }']"#).await;
    assert!(!read(node.http, "all", "/api/v2/traces/1").await.contains("cart-work"));
    assert_eq!(change(node.http, "all", &archiving(1, "")).await.0, 404);
    until("the copy is deleted", async || saved_files(bucket.path()).len() == 2).await;
    assert_eq!(shown(&node).await, ["morning", "note-2", "cart-card-2"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_index_is_not_replaced_and_keeps_an_erasure_pending() {
    let (data, bucket) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let node = start_with(
        data.path(),
        &in_bucket(bucket.path(), &open("erase: ['{ span.none != nil }']")),
    )
    .await;
    node.wait_for_text("/status/erasure", "after the last match").await;
    fill(&node, "all").await;
    let index = bucket.path().join("catalog/saved/single-tenant/index.json");
    let intact = std::fs::read_to_string(&index).unwrap();
    std::fs::write(&index, intact.replace("morning", "evening")).unwrap();
    assert_eq!(change(node.http, "all", &new_query("other")).await.0, 500);
    node.wait_for_text("/status", "index.json in the bucket is damaged")
        .await;
    node.wait_for_text("/status/erasure", "cannot be searched").await;
    assert_eq!(saved_files(bucket.path()).len(), 3);
    std::fs::write(&index, intact).unwrap();
    assert_eq!(shown(&node).await, ALL);
    node.stop().await;
}
