//! The rolling upgrade from the last release, which `VIVACE_FORMER_BIN` names: three nodes are upgraded
//! one by one under load, one is rolled back and upgraded again, and the cluster is finalized.
//!
//! A reader looks up traces throughout. After each step, every node counts all spans with a metrics query, which reads
//! the other nodes' live spans too. A response that is not marked partial must hold all that was acknowledged before it.

use std::time::SystemTime;

use serde_json::{Value, json};
use vivace_e2e::client::Tempo;
use vivace_e2e::process::former_bin;

use super::load::Load;
use super::members::Cluster;
use super::reader::Reader;
use super::{GAP_MAX, GAP_SLACK, SETTLE_SECONDS};
use crate::fixture::eventually;

/// The feature levels of the last release and of this program.
pub(crate) const FORMER_LEVEL: u64 = 4;
pub(crate) const LEVEL: u64 = 5;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release's binary"]
async fn the_last_release_is_upgraded_rolled_back_and_finalized_under_load() {
    let former = former_bin().unwrap();
    let mut cluster = Cluster::new("cluster::upgrade");
    cluster.second = Some(former.clone());
    cluster.sections = vec![("flush", json!({"tail_bytes": "1MiB", "tail_age": "20s"}))];
    let mut load = cluster.three_under_load().await;
    load.slow_down();
    let reader = Reader::start(&cluster, &load);
    let (_, status) = cluster.leader().await.unwrap();
    let first_level = status["view"]["format"].as_u64().unwrap();
    assert!(first_level <= FORMER_LEVEL, "VIVACE_FORMER_BIN is not the last release");

    for (number, is_rollback) in [(0, false), (1, false), (2, false), (1, true), (1, false)] {
        let step = format!(
            "node {number} runs the {} program",
            if is_rollback { "former" } else { "new" }
        );
        cluster.stop(number).await;
        load.update_endpoints(&cluster);
        reader.update_endpoints(&cluster);
        load.wait_for_acks(10).await;
        cluster.second = is_rollback.then(|| former.clone());
        cluster.start(number).await;
        load.update_endpoints(&cluster);
        reader.update_endpoints(&cluster);
        assert_serves(&cluster, &load, &step).await;
        let supported = cluster.status(number).await.unwrap()["formats"].clone();
        assert_eq!(supported, if is_rollback { FORMER_LEVEL } else { LEVEL }, "{step}");
        let (_, status) = cluster.leader().await.unwrap();
        assert_eq!(status["view"]["format"], first_level, "{step}");
    }

    let (leader, _) = cluster.leader().await.unwrap();
    cluster.run_admin(leader, &["finalize", &LEVEL.to_string()]).await;
    eventually(
        "the finalized cluster has a shard per node",
        SETTLE_SECONDS,
        async || {
            assert_counts(&cluster, &load, "after the finalize").await;
            let status = cluster.leader().await.unwrap_or_default().1;
            status["view"]["format"] == LEVEL && status["view"]["shards"]["total"] == 3
        },
    )
    .await;
    assert_serves(&cluster, &load, "the cluster is finalized").await;
    load.end().await;
    assert_eq!(reader.end().await, Vec::<String>::new());
    cluster.assert_everything(&load, "after the upgrade").await;
}

/// Waits until the cluster has settled and every node has counted the spans completely.
async fn assert_serves(cluster: &Cluster, load: &Load, step: &str) {
    assert_counts(cluster, load, step).await;
    cluster.settled(3, 3).await;
    load.wait_for_acks(20).await;
    let what = format!("{step}: a complete count from every node");
    eventually(&what, SETTLE_SECONDS / 4, async || {
        assert_counts(cluster, load, step).await
    })
    .await;
    let gap = load.gap();
    println!("{step}: longest gap of writes {gap:?}");
    assert!(gap < GAP_MAX + GAP_SLACK, "{step}: {gap:?} without an acknowledgement");
}

/// Asserts that no complete count lacks an acknowledged span. Returns whether all nodes' counts were complete.
async fn assert_counts(cluster: &Cluster, load: &Load, step: &str) -> bool {
    let mut are_complete = true;
    for (number, node) in cluster.running() {
        let acknowledged = load.ledger.acknowledged();
        match count(&node.http_url()).await {
            Ok(counted) => assert!(
                counted >= acknowledged as f64,
                "{step}: node {number} counts {counted} of {acknowledged} spans, and does not mark that as partial"
            ),
            Err(error) => {
                println!("{step}: node {number}: {error:#}");
                are_complete = false;
            }
        }
    }
    are_complete
}

/// The number of spans of the hour around now. A partial response is an error.
async fn count(url: &str) -> anyhow::Result<f64> {
    let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
    let (start, end) = ((now - 1800).to_string(), (now + 1800).to_string());
    let parameters = [("q", "{} | count_over_time()"), ("start", &start), ("end", &end)];
    let response: Value = Tempo::new(url, None)?.json("/api/metrics/query", &parameters).await?;
    anyhow::ensure!(response["status"] != "PARTIAL", "partial: {}", response["message"]);
    Ok(response["series"][0]["value"].as_f64().unwrap_or_default())
}
