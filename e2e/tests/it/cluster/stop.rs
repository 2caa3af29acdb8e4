//! Orderly stops: nodes that stop together leave every acknowledged span in the bucket, and a node that stops alone waits for
//! nothing.
//!
//! No flush is due by age or size here, and the writers send until the last node has gone.

use std::time::Duration;

use serde_json::json;
use vivace_e2e::s3::{Availability, S3Options, S3Server};
use vivace_e2e::stores::Settings;

use super::SETTLE_SECONDS;
use super::load::Load;
use super::members::Cluster;
use crate::fixture::eventually;

const FLUSHING: &str = "stopping: flushing";
const NOT_FLUSHED: &str = "stopping without a last flush";

struct Scenario {
    cluster: Cluster,
    store: S3Server,
    load: Load,
}

impl Scenario {
    async fn start(test: &str, nodes: usize, copies: u64, stop_timeout: &str) -> Self {
        let store = S3Server::start(S3Options::default()).await.unwrap();
        let mut cluster = Cluster::new(&format!("cluster::stop::{test}"));
        let secrets = cluster.scratch.path().join("secrets");
        cluster.storage = Settings::of(&store).for_node(&secrets).unwrap();
        cluster.copies = copies;
        let flush = json!({"tail_bytes": "64MiB", "tail_age": "1h", "stop_timeout": stop_timeout});
        cluster.sections = vec![("flush", flush)];
        for _ in 0..nodes {
            cluster.grow().await;
        }
        cluster.settled(nodes, copies).await;
        let load = Load::start(&cluster);
        load.slow_down();
        load.wait_for_acks(20).await;
        Self { cluster, store, load }
    }

    async fn set_bucket(&self, availability: Availability) {
        self.store.toxics().set_availability(availability);
        self.store.reachable(availability == Availability::Up).await;
    }

    /// Sends SIGTERM to the nodes at once, and waits for their exits.
    async fn stop_together(&mut self, numbers: &[usize]) {
        numbers.iter().for_each(|number| self.cluster.terminate(*number));
        for number in numbers {
            self.cluster.wait_for_exit(*number).await;
        }
    }

    /// Deletes every disk, rebuilds one node from the bucket, and reads every acknowledged span from it.
    async fn assert_all_in_bucket(mut self) {
        self.load.end().await;
        for number in 0..self.cluster.members.len() {
            std::fs::remove_dir_all(self.cluster.data_dir(number)).unwrap();
        }
        self.cluster.vivace(0, &["catalog", "rebuild"]);
        self.cluster.start(0).await;
        let verdict = self.cluster.read_once(&self.load, "after the rebuild").await;
        assert!(verdict.is_clean(), "{verdict}");
        println!("from the bucket alone: {verdict}");
    }

    fn blocks(&self) -> usize {
        let objects = self.store.memory().objects(self.store.bucket(), "");
        objects.iter().filter(|(key, _)| key.contains("/l0/")).count()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nodes_that_stop_at_once_flush() {
    for (nodes, copies) in [(1, 1), (3, 3), (3, 1), (5, 3)] {
        let mut scenario = Scenario::start(&format!("at-once-{nodes}-{copies}"), nodes, copies, "2m").await;
        scenario.stop_together(&Vec::from_iter(0..nodes)).await;
        scenario.assert_all_in_bucket().await;
    }
}

/// Each node has gone before the next one gets its signal, and writes arrive in between.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nodes_that_stop_one_after_the_other_flush() {
    // With one copy, the first node is the ring's only voter.
    for (copies, order) in [
        (3, &[1, 0, 2][..]),
        (3, &[0, 1, 2, 3, 4]),
        (1, &[0, 1]),
        (1, &[2, 1, 0]),
    ] {
        let test = format!("staggered-{}-{copies}", order.len());
        let mut scenario = Scenario::start(&test, order.len(), copies, "2m").await;
        for number in order {
            let log = scenario.cluster.node(*number).process.log().to_owned();
            scenario.stop_together(&[*number]).await;
            assert!(
                !std::fs::read_to_string(log).unwrap().contains(NOT_FLUSHED),
                "{test}: node {number}"
            );
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        scenario.assert_all_in_bucket().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_rolling_restart_waits_for_no_flush() {
    // Nodes with the only copies are drained first, as the operator does.
    for (copies, is_drained) in [(3, false), (1, true)] {
        let mut scenario = Scenario::start(&format!("rolling-{copies}"), 3, copies, "1h").await;
        let blocks = scenario.blocks();
        // A node that waited for a flush would not exit.
        scenario.set_bucket(Availability::Refusing).await;
        for number in 0..3 {
            let cluster = &mut scenario.cluster;
            let member = cluster.member_of(number).await.unwrap();
            if is_drained {
                let drain = json!({"command": "drain", "member": member, "mode": "restart"});
                assert_eq!(cluster.admin_command(number, drain).await.0, 200);
            }
            let log = cluster.node(number).process.log().to_owned();
            cluster.stop(number).await;
            assert!(!std::fs::read_to_string(log).unwrap().contains(FLUSHING));
            cluster.start(number).await;
            cluster.settled(3, copies).await;
            let undrain = json!({"command": "undrain", "member": member});
            assert_eq!(cluster.admin_command(number, undrain).await.0, 200);
            scenario.load.wait_for_acks(5).await;
        }
        scenario.set_bucket(Availability::Up).await;
        scenario.load.end().await;
        assert_eq!(scenario.blocks(), blocks);
        let verdict = scenario.cluster.read_once(&scenario.load, "after the restarts").await;
        assert!(verdict.is_clean(), "{verdict}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn writes_resume_when_a_majority_is_back() {
    let mut scenario = Scenario::start("resume", 3, 3, "1h").await;
    scenario.stop_together(&[0]).await;
    scenario.stop_together(&[1]).await;
    // The node that has asked for the pause of an hour stays away.
    scenario.cluster.start(0).await;
    for _ in 0..3 {
        scenario.load.wait_for_acks(10).await;
        scenario.stop_together(&[0]).await;
        scenario.cluster.start(0).await;
    }
    scenario.load.wait_for_acks(10).await;
    scenario.stop_together(&[0, 2]).await;
    scenario.assert_all_in_bucket().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn stopping_nodes_wait_for_a_bucket_that_returns() {
    let mut scenario = Scenario::start("bucket-returns", 3, 3, "2m").await;
    scenario.set_bucket(Availability::Refusing).await;
    let logs = Vec::from_iter((0..3).map(|number| scenario.cluster.node(number).process.log().to_owned()));
    (0..3).for_each(|number| scenario.cluster.terminate(number));
    eventually("a node waits for a flush", SETTLE_SECONDS, async || {
        logs.iter()
            .any(|log| std::fs::read_to_string(log).unwrap().contains(FLUSHING))
    })
    .await;
    // The outage is longer than the rest of a shutdown may take.
    tokio::time::sleep(Duration::from_secs(15)).await;
    scenario.set_bucket(Availability::Up).await;
    for number in 0..3 {
        scenario.cluster.wait_for_exit(number).await;
    }
    scenario.assert_all_in_bucket().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn without_the_bucket_nodes_stop_with_a_warning_and_keep_their_spans() {
    let mut scenario = Scenario::start("bucket-down", 3, 3, "3s").await;
    scenario.set_bucket(Availability::Refusing).await;
    let logs = Vec::from_iter((0..3).map(|number| scenario.cluster.node(number).process.log().to_owned()));
    scenario.stop_together(&[0, 1, 2]).await;
    scenario.load.end().await;
    let warnings = logs
        .iter()
        .filter(|log| std::fs::read_to_string(log).unwrap().contains(NOT_FLUSHED));
    assert!(warnings.count() >= 2, "a majority has waited");
    scenario.set_bucket(Availability::Up).await;
    for number in 0..3 {
        scenario.cluster.start(number).await;
    }
    let verdict = scenario.cluster.read_once(&scenario.load, "from the logs").await;
    assert!(verdict.is_clean(), "{verdict}");
}
