//! Two of three disks are lost for good, and an operator follows the advice of `vivace admin recover`, word for word.

use std::process::Command;

use serde_json::json;
use vivace_e2e::client::Tempo;

use super::SOON;
use super::load::{Load, WITHIN};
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
async fn what_two_lost_disks_leave_is_brought_back_as_recover_says() {
    let Some(mut cluster) = Cluster::new("cluster::recover") else {
        return;
    };
    let mut flushed = cluster.three_under_load().await;
    flushed.end().await;
    eventually("everything in blocks", SOON, async || live_spans(&cluster).await == 0.0).await;
    // Spans sent from now on stay in the logs.
    for number in 0..3 {
        cluster.stop(number).await;
        cluster.set(number, "flush", json!({"tail_bytes": "64MiB", "tail_age": "1h"}));
        cluster.start(number).await;
        cluster.settled(3, 3).await;
    }
    let mut unflushed = Load::of(&cluster, 20_261_219, WITHIN);
    unflushed.goes_on(30).await;
    unflushed.end().await;
    // Then every copy has all of it.
    cluster.settled(3, 3).await;
    assert!(
        live_spans(&cluster).await > 0.0,
        "nothing is left for the disks to lose"
    );
    for number in 0..3 {
        cluster.kill(number).await;
    }
    for lost in [0, 1] {
        std::fs::remove_dir_all(cluster.data_dir(lost)).unwrap();
    }

    cluster.start(2).await;
    let (code, said) = cluster
        .tell(2, json!({"command": "recover", "member": 0, "cluster": ""}))
        .await;
    let places: Vec<Option<usize>> = ADVICE.iter().map(|step| said.find(step)).collect();
    assert!(
        code == 409 && places[0].is_some() && places.is_sorted(),
        "{code} {said}"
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
    let brought = cluster.vivace(2, &["salvage", "--data-dir", old.to_str().unwrap(), "--to", &to]);
    println!("{brought}");
    cluster.assert_everything(&flushed, "what was flushed").await;
    cluster.assert_everything(&unflushed, "what one disk had").await;
}

/// Spans in no block, as the leaders of their shards count them.
async fn live_spans(cluster: &Cluster) -> f64 {
    let mut sum = 0.0;
    for url in cluster.queries() {
        let tempo = Tempo::new(&url, None).unwrap();
        sum += tempo.metric("vivace_live_spans").await.unwrap().unwrap_or_default();
    }
    sum
}

impl Cluster {
    /// Runs a command of the program on a node's settings; it has to succeed.
    fn vivace(&self, number: usize, words: &[&str]) -> String {
        let config = self.data_dir(number).with_file_name("vivace.yaml");
        let mut command = Command::new(self.bin());
        command.args(words).arg("--config").arg(config);
        if !words.contains(&"--data-dir") {
            command.arg("--data-dir").arg(self.data_dir(number));
        }
        let output = command.output().unwrap();
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}
