//! Tests that merges, indexes and erasure are spread over the nodes of a cluster, by counting bytes.

use std::path::Path;
use std::sync::Arc;

use commands::load::template::Templates;

use crate::cluster::{LIVE, Member, Shape, start_with, until, write};
use crate::strict;

pub(crate) async fn start_cluster(nodes: usize, bucket: &Path, shape: Shape) -> Vec<Member> {
    let (mut members, mut seeds) = (Vec::new(), Vec::new());
    for _ in 0..nodes {
        let member = start_with(tempfile::tempdir().unwrap(), bucket, &seeds, "127.0.0.1:0", shape).await;
        seeds = vec![Arc::clone(&member.peer)];
        members.push(member);
    }
    until("three copies of every shard", async || {
        members.iter().all(|member| member.observer.is_settled(3))
    })
    .await;
    members
}

/// A metric of each member.
async fn metric(members: &[Member], name: &str) -> Vec<u64> {
    let mut values = Vec::new();
    for member in members {
        let page = strict::get(format!("http://{}/metrics", member.http)).await.unwrap();
        let page = page.text().await.unwrap();
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        values.push(value.unwrap().parse().unwrap());
    }
    values
}

/// Writes spans and waits until they are in blocks, `rounds` times.
pub(crate) async fn flush_rounds(members: &[Member], rounds: u64) {
    for round in 0..rounds {
        write(&members[0], &Arc::new(Templates::new(round)), 1).await;
        until("all spans are in blocks", async || {
            metric(members, "vivace_live_spans").await.iter().sum::<u64>() == 0
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_node_of_six_does_more_than_a_third_of_one_tenants_merges() {
    let bucket = tempfile::tempdir().unwrap();
    let shape = Shape {
        tail_age: "1s",
        shards: 8,
        compaction: "{interval: 1s, input_blocks_max: 2}",
        ..LIVE
    };
    let members = start_cluster(6, bucket.path(), shape).await;
    flush_rounds(&members, 6).await;
    until("24 merges are committed", async || {
        metric(&members, "vivace_compaction_merges_total")
            .await
            .iter()
            .sum::<u64>()
            >= 24
    })
    .await;
    let merged = metric(&members, "vivace_compaction_bytes_in_total").await;
    let all: u64 = merged.iter().sum();
    assert!(merged.iter().all(|bytes| (1..=all / 3).contains(bytes)), "{merged:?}");
    for member in members {
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_node_rewrites_blocks_for_erasure() {
    let bucket = tempfile::tempdir().unwrap();
    let shape = Shape {
        tail_age: "1s",
        shards: 4,
        retention_interval: "1s",
        compaction: "{interval: 1s, enabled: false}",
        limits: ", erase: ['{ status = error }']",
        ..LIVE
    };
    let members = start_cluster(3, bucket.path(), shape).await;
    flush_rounds(&members, 6).await;
    until("every node has rewritten a block", async || {
        !metric(&members, "vivace_compaction_rewritten_bytes_total")
            .await
            .contains(&0)
    })
    .await;
    until("the leader finds no match in any block", async || {
        let mut pages = String::new();
        for member in &members {
            let page = strict::get(format!("http://{}/status/erasure", member.http)).await;
            pages += &page.unwrap().text().await.unwrap();
        }
        pages.contains("replaced objects are deleted after")
    })
    .await;
    assert!(metric(&members, "vivace_trace_indexes").await[0] > 0);
    for member in members {
        member.stop().await;
    }
}
