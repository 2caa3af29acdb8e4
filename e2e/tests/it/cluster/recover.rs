//! Disaster recovery after two of three disks are lost, following the advice of `vivace admin recover` step by step.

use std::process::Command;

use serde_json::json;
use vivace_e2e::client::Tempo;

use super::SETTLE_SECONDS;
use super::load::{Load, WRITE_TIMEOUT};
use super::members::Cluster;
use crate::fixture::eventually;

/// The steps that the advice must name, in order.
const ADVICE: [&str; 5] = [
    "stop all nodes",
    "`vivace catalog rebuild`",
    "start one node on it",
    "others with empty ones",
    "`vivace salvage` on each remaining old data directory",
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_advice_of_recover_restores_spans_after_two_lost_disks() {
    let mut cluster = Cluster::new("cluster::recover");
    let mut flushed = cluster.three_under_load().await;
    flushed.end().await;
    eventually("everything in blocks", SETTLE_SECONDS, async || {
        live_spans(&cluster).await == 0.0
    })
    .await;
    // Spans sent from now on stay in the logs.
    for number in 0..3 {
        cluster.stop(number).await;
        cluster.set(number, "flush", json!({"tail_bytes": "64MiB", "tail_age": "1h"}));
        cluster.start(number).await;
        cluster.settled(3, 3).await;
    }
    let mut unflushed = Load::of(&cluster, 20_261_219, WRITE_TIMEOUT);
    unflushed.wait_for_acks(30).await;
    unflushed.end().await;
    // Once the cluster has settled, every replica has all spans.
    cluster.settled(3, 3).await;
    assert!(live_spans(&cluster).await > 0.0, "the test needs unflushed spans");
    for number in 0..3 {
        cluster.kill(number).await;
    }
    for lost in [0, 1] {
        std::fs::remove_dir_all(cluster.data_dir(lost)).unwrap();
    }

    cluster.start(2).await;
    let (code, message) = cluster
        .admin_command(2, json!({"command": "recover", "member": 0, "cluster": ""}))
        .await;
    let positions: Vec<Option<usize>> = ADVICE.iter().map(|step| message.find(step)).collect();
    assert!(
        code == 409 && positions[0].is_some() && positions.is_sorted(),
        "{code} {message}"
    );

    cluster.stop(2).await;
    let old = cluster.data_dir(2).with_file_name("old");
    std::fs::rename(cluster.data_dir(2), &old).unwrap();
    let rebuilt = cluster.vivace(0, &["catalog", "rebuild"]);
    println!("{rebuilt}");
    for number in 0..3 {
        cluster.start(number).await;
    }
    cluster.settled(3, 3).await;
    let to = cluster.node(0).otlp_http_url();
    let salvaged = cluster.vivace(2, &["salvage", "--data-dir", old.to_str().unwrap(), "--to", &to]);
    println!("{salvaged}");
    cluster.assert_everything(&flushed, "flushed spans").await;
    cluster
        .assert_everything(&unflushed, "spans salvaged from the remaining disk")
        .await;
}

/// The number of unflushed spans, summed over the shard leaders.
async fn live_spans(cluster: &Cluster) -> f64 {
    let mut sum = 0.0;
    for url in cluster.query_urls() {
        let tempo = Tempo::new(&url, None).unwrap();
        sum += tempo.metric("vivace_live_spans").await.unwrap().unwrap_or_default();
    }
    sum
}

impl Cluster {
    /// Runs a `vivace` subcommand with a node's settings, and asserts that it succeeds.
    pub(super) fn vivace(&self, number: usize, args: &[&str]) -> String {
        let config = self.data_dir(number).with_file_name("vivace.yaml");
        let mut command = Command::new(self.bin());
        command.args(args).arg("--config").arg(config);
        if !args.contains(&"--data-dir") {
            command.arg("--data-dir").arg(self.data_dir(number));
        }
        let output = command.output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}
