//! Tests that shards follow the nodes in both directions while spans arrive.

use std::collections::HashMap;
use std::sync::Arc;

use commands::admin::{Action, Mode};
use commands::load::template::{Layout, Sender, Templates};

use crate::cluster::{LIVE, Member, Shape, check, check_search, expected, start_with, until, write};

async fn followed(members: &[Member]) {
    until(&format!("{} shards", members.len()), async || {
        members.iter().all(|member| {
            let shards = &member.observer.ring().state.map.shards;
            let leads = shards.values().any(|shard| shard.preferred == member.observer.node());
            shards.len() == members.len() && leads && member.observer.is_settled(3)
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn shards_follow_the_nodes_and_no_span_is_lost_or_counted_twice() {
    let bucket = tempfile::tempdir().unwrap();
    let shape = Shape {
        tail_age: "2s",
        shards: 8,
        follow_nodes: true,
        ..LIVE
    };
    let start = |seeds: Vec<Arc<str>>| {
        let (folder, bucket) = (tempfile::tempdir().unwrap(), bucket.path());
        async move { start_with(folder, bucket, &seeds, "127.0.0.1:0", shape).await }
    };
    let mut members = vec![start(Vec::new()).await];
    let seeds = vec![Arc::clone(&members[0].peer)];
    let (mut all, mut seed) = (HashMap::new(), 0);
    for nodes in [3, 4, 3] {
        while members.len() < nodes {
            members.push(start(seeds.clone()).await);
        }
        if let Some(leaving) = members.get(nodes) {
            let node = leaving.observer.node().0.to_string();
            let mode = Mode::Remove;
            members[0].admin(Action::Drain { node, mode }).await.unwrap();
        }
        let mut following = std::pin::pin!(followed(&members[..nodes]));
        while futures::poll!(&mut following).is_pending() {
            seed += 1;
            let layout = Layout {
                spans: 300,
                sender: Some([Sender::Sdk, Sender::Collector][seed % 2]),
                ..Layout::default()
            };
            let templates = Arc::new(Templates::with_layout(seed as u64, layout));
            write(&members[seed % nodes], &templates, templates.spans()).await;
            all.extend(expected(&templates));
        }
    }
    check(&members[..3], &all).await;
    check_search(&members[..3], &all).await;
    until("the replicas of former shards are deleted", async || {
        let held: Vec<usize> = members.iter().map(|member| member.observer.replicas().len()).collect();
        held == [3, 3, 3, 0]
    })
    .await;
    for member in members {
        member.stop().await;
    }
}
