//! Tests of a multi-node cluster: real processes on loopback, with mutual TLS and a shared bucket.
//!
//! Writers send to any node that responds, and retry an unacknowledged batch on another node. At the end, every node
//! must return every acknowledged span exactly once and unaltered, in complete responses.
//!
//! The partition test needs root: each node has its own network namespace, and blackhole routes cut the links.

pub(crate) mod authority;
mod chaos;
mod copies;
mod load;
mod members;
mod metrics;
mod namespaces;
pub(crate) mod oracle;
mod reader;
mod recover;
mod stop;
pub(crate) mod upgrade;

use std::time::Duration;

use serde_json::json;
use vivace_e2e::process::Process;

use crate::fixture::{eventually, fixture};
use load::Load;
use members::Cluster;
use namespaces::Namespaces;
use reader::Reader;

/// The timeout for an election, a replica's catch-up or a shard move.
const SETTLE_SECONDS: u64 = 240;
/// The longest that a client may wait for an acknowledgement or a complete response when a node dies or restarts, or
/// shards move.
const GAP_MAX: Duration = Duration::from_secs(5);
/// The same bound when a node hangs or is partly partitioned: failure detection takes longer, and the test's clients
/// wait five seconds before they try another node.
const GAP_MAX_SLOW_DETECTION: Duration = Duration::from_secs(10);
/// Slack added to each bound, because nodes, store, clients and other tests may share two cores. A flaky test is worse
/// than a loose bound.
const GAP_SLACK: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nodes_are_killed_singly_and_together_without_loss() {
    let mut cluster = Cluster::new("cluster::killed");
    let mut load = cluster.three_under_load().await;
    for round in 0..2 {
        let (leader, _) = cluster.leader().await.unwrap();
        cluster.kill(leader).await;
        load.update_endpoints(&cluster);
        load.wait_for_acks(20).await;
        let gap = load.gap();
        println!("round {round}: the ring's leader was killed, longest gap {gap:?}");
        assert!(gap < GAP_MAX + GAP_SLACK, "{gap:?} without an acknowledgement");
        cluster.start(leader).await;
        load.update_endpoints(&cluster);
        cluster.settled(3, 3).await;
        load.wait_for_acks(10).await;
    }
    for number in 0..3 {
        cluster.kill(number).await;
    }
    for number in 0..3 {
        cluster.start(number).await;
    }
    load.update_endpoints(&cluster);
    cluster.settled(3, 3).await;
    load.wait_for_acks(20).await;
    load.end().await;
    cluster.assert_everything(&load, "after all were killed").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_cluster_scales_up_and_down_under_load() {
    let mut cluster = Cluster::new("cluster::grows");
    cluster.grow().await;
    cluster.settled(1, 1).await;
    let mut load = Load::start(&cluster);
    load.wait_for_acks(20).await;
    let reader = Reader::start(&cluster, &load);
    let assert_short_gaps = |load: &Load, when: &str| {
        let gaps = (load.gap(), reader.gap());
        println!("{when}: longest gap of writes {:?}, of reads {:?}", gaps.0, gaps.1);
        assert!(gaps.0.max(gaps.1) < GAP_MAX + GAP_SLACK, "{when}: {gaps:?}");
    };
    for nodes in [3, 5] {
        while cluster.members.len() < nodes {
            cluster.grow().await;
        }
        load.update_endpoints(&cluster);
        reader.update_endpoints(&cluster);
        cluster.settled(nodes, 3).await;
        load.wait_for_acks(20).await;
        assert_short_gaps(&load, &format!("growing to {nodes} nodes"));
    }
    let (leader, status) = cluster.leader().await.unwrap();
    let id = |name: &str| {
        let members = status["view"]["members"].as_array().unwrap();
        let member = members.iter().find(|member| member["pod"] == name).unwrap();
        member["raftId"].as_u64().unwrap()
    };
    // A command that would lose data is refused with an alternative.
    let early = cluster.admin_command(
        leader,
        json!({"command": "remove", "member": id("node-3"), "lost": false}),
    );
    let (code, message) = early.await;
    assert!(code == 409 && message.contains("drain it"), "{code} {message}");
    if leader != 3 {
        let (code, message) = cluster
            .admin_command(
                leader,
                json!({"command": "remove", "member": id("node-3"), "lost": true}),
            )
            .await;
        assert!(code == 409 && message.contains("still answers"), "{code} {message}");
    }
    // Remove the two oldest nodes, so that leaderships move too.
    for removed in [0, 1] {
        let member = id(&format!("node-{removed}"));
        let via_node = 4;
        let drain = json!({"command": "drain", "member": member, "mode": "remove"});
        assert_eq!(cluster.admin_command(via_node, drain).await, (200, String::new()));
        eventually("the node is drained", SETTLE_SECONDS, async || {
            let Some((_, status)) = cluster.leader().await else {
                return false;
            };
            let members = status["view"]["members"].as_array().unwrap();
            let leaving = members.iter().find(|known| known["raftId"] == member);
            leaving.is_some_and(|leaving| leaving["shards"] == 0 && leaving["role"] == "Learner")
        })
        .await;
        let remove = json!({"command": "remove", "member": member, "lost": false});
        assert_eq!(cluster.admin_command(via_node, remove).await, (200, String::new()));
        cluster.stop(removed).await;
        load.update_endpoints(&cluster);
        reader.update_endpoints(&cluster);
        load.wait_for_acks(20).await;
        assert_short_gaps(&load, &format!("removing node {removed}"));
    }
    cluster.settled(3, 3).await;
    load.end().await;
    assert_eq!(reader.end().await, Vec::<String>::new());
    cluster.assert_everything(&load, "after 1, 3, 5 and 3 nodes").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn five_replicas_survive_the_loss_of_two_nodes() {
    let mut cluster = Cluster::new("cluster::five");
    cluster.copies = 5;
    for _ in 0..5 {
        cluster.grow().await;
    }
    cluster.settled(5, 5).await;
    let mut load = Load::start(&cluster);
    load.wait_for_acks(20).await;
    load.gap();
    let (leader, _) = cluster.leader().await.unwrap();
    let killed = [leader, (leader + 1) % 5];
    for number in killed {
        cluster.kill(number).await;
    }
    load.update_endpoints(&cluster);
    load.wait_for_acks(20).await;
    let gap = load.gap();
    println!("two of five were killed, longest gap {gap:?}");
    assert!(gap < GAP_MAX + GAP_SLACK, "{gap:?} without an acknowledgement");
    for number in killed {
        cluster.start(number).await;
    }
    load.update_endpoints(&cluster);
    cluster.settled(5, 5).await;
    load.wait_for_acks(10).await;
    load.end().await;
    cluster.assert_everything(&load, "after two of five were killed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trace_of_a_search_continues_at_the_peers() {
    let receiving = fixture("cluster::traces", json!({}));
    let receiver = receiving.start().await;
    let mut cluster = Cluster::new("cluster::traced");
    cluster.sections = vec![("self_tracing", json!({"endpoint": receiver.otlp_http_url()}))];
    for _ in 0..3 {
        cluster.grow().await;
    }
    cluster.settled(3, 3).await;
    let (leader, _) = cluster.leader().await.unwrap();
    let follower = cluster.node((leader + 1) % 3);
    let spans = crate::self_tracing::traced_search(follower, &receiver, &["search", "answer"]).await;
    let resource_of = |name: &str| {
        spans
            .iter()
            .find(|full| full.span.name == name)
            .unwrap()
            .resource
            .clone()
    };
    let instance_of = |name: &str| {
        resource_of(name)
            .attributes
            .into_iter()
            .find(|pair| pair.key == "service.instance.id")
    };
    assert_ne!(instance_of("search"), instance_of("answer"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_waiting_to_join_stops_on_shutdown() {
    let settings = json!({
        "listen": {"peer": "127.0.0.1:0"},
        "cluster": {"plaintext": true, "join": ["127.0.0.1:1"]},
    });
    let fixture = fixture("cluster::waits", settings);
    let mut command = std::process::Command::new(&fixture.options.bin);
    let config = fixture.scratch.path().join("waits.yaml");
    std::fs::write(&config, fixture.options.settings.to_string()).unwrap();
    command.arg("serve").arg("--config").arg(&config);
    command.arg("--data-dir").arg(&fixture.options.data_dir);
    for flag in ["--otlp-grpc-listen", "--otlp-http-listen", "--http-listen"] {
        command.arg(flag).arg("127.0.0.1:0");
    }
    let mut node = Process::start("waits", command, fixture.scratch.path()).await.unwrap();
    let waits = |line: &str| line.contains("cannot join yet").then_some(());
    node.line(Duration::from_secs(SETTLE_SECONDS), waits).await.unwrap();
    let status = node.terminate(Duration::from_secs(SETTLE_SECONDS)).await.unwrap();
    assert!(status.success(), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn partitions_lose_nothing() {
    let mut cluster = Cluster::new("cluster::partitions");
    cluster.namespaces = Some(Namespaces::create(3));
    let mut load = cluster.three_under_load().await;
    // Three partitions: the ring's leader is isolated; the two followers cannot reach each other; one-way loss.
    let (leader, _) = cluster.leader().await.unwrap();
    let others: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
    let both = |a: usize, b: usize| vec![(a, b), (b, a)];
    let faults = [
        (
            "the leader is isolated",
            [both(leader, others[0]), both(leader, others[1])].concat(),
        ),
        ("the followers cannot reach each other", both(others[0], others[1])),
        (
            "one follower's outgoing traffic is dropped",
            vec![(others[0], leader), (others[0], others[1])],
        ),
    ];
    for (what, cuts) in faults {
        let namespaces = cluster.namespaces.as_ref().unwrap();
        cuts.iter().for_each(|(from, to)| namespaces.cut(*from, *to));
        load.wait_for_acks(15).await;
        let gap = load.gap();
        println!("{what}: longest gap {gap:?}");
        cuts.iter().for_each(|(from, to)| namespaces.heal(*from, *to));
        cluster.settled(3, 3).await;
        load.wait_for_acks(10).await;
        // These writers wait for a response until their node times out.
        assert!(
            gap < 2 * GAP_MAX_SLOW_DETECTION + GAP_SLACK,
            "{what}: {gap:?} without an acknowledgement"
        );
    }
    load.end().await;
    cluster.assert_everything(&load, "after partitions").await;
}
