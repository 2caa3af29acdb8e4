//! Replication tests with three members on an in-memory network, in simulated time: leaders change, and no acknowledged
//! entry is lost.

mod cluster;

use std::collections::BTreeSet;
use std::time::Duration;

use model::{Generation, LogIndex, NodeId, ShardId};
use openraft::raft::TransferLeaderRequest;
use tokio::sync::watch;
use tokio::time::Instant;
use wal::SimVfs;
use wal::sim_vfs::Crash;

use self::cluster::{Cluster, Member};
use crate::harness::{Journal, JournalMachine, Link, MemoryNetwork, TIMEOUT, fast_timing, propose, until};
use crate::raft::Vote;
use crate::{ConsensusError, Group, GroupId, Kind, Payload, Timing};

#[tokio::test(start_paused = true)]
async fn t10_three_members_apply_the_same_entries() {
    let mut cluster = Cluster::of(3).await;
    cluster.write_many("a", 30).await;
    cluster.converge().await;
    let leader = cluster.leader().await;
    let follower = cluster.members.iter().find(|member| member.node.id != leader).unwrap();
    let error = propose(&follower.ring, "elsewhere").await.unwrap_err();
    let ConsensusError::NotLeader { leader: hint, .. } = error else {
        panic!("{error:?}")
    };
    assert_eq!(hint, Some(leader));
    let error = follower.ring.read_index().await.unwrap_err();
    assert_eq!(error.kind(), Kind::NotLeader);
    let status = cluster.member(leader).ring.status();
    assert_eq!(status.voters.len(), 3);
    assert_eq!(status.matched.len(), 3);
    cluster.stop().await;
}

/// Several members may found a group if they name the same voters.
#[tokio::test(start_paused = true)]
async fn t10_all_members_may_found_at_once() {
    let mut cluster = Cluster {
        apply_paused: watch::Sender::new(false),
        network: MemoryNetwork::new(),
        timing: fast_timing(),
        members: Vec::new(),
        acknowledged: Vec::new(),
    };
    for id in 1..=3 {
        cluster.start(id, SimVfs::new(id)).await;
    }
    let voters: BTreeSet<NodeId> = (1..=3).map(NodeId).collect();
    let founding = cluster.members.iter().map(|member| member.ring.found(&voters));
    futures::future::try_join_all(founding).await.unwrap();
    cluster.write_many("a", 5).await;
    cluster.converge().await;
    cluster.stop().await;
}

/// A generation's founder sees the map first; the others open theirs a moment later. Queries wait for its leader.
#[tokio::test(start_paused = true)]
async fn t10_a_founder_leads_soon_after_the_others_have_opened_the_group() {
    let mut cluster = Cluster {
        apply_paused: watch::Sender::new(false),
        network: MemoryNetwork::new(),
        timing: Timing::default(),
        members: Vec::new(),
        acknowledged: Vec::new(),
    };
    cluster.start(1, SimVfs::new(1)).await;
    let (founder, voters) = (cluster.members[0].ring.clone(), (1..=3).map(NodeId).collect());
    let founding = tokio::spawn(async move { founder.found(&voters).await });
    tokio::time::sleep(Duration::from_millis(150)).await;
    cluster.start(2, SimVfs::new(2)).await;
    cluster.start(3, SimVfs::new(3)).await;
    let opened = Instant::now();
    cluster.write("first").await;
    let elapsed = opened.elapsed();
    assert!(elapsed < Duration::from_millis(500), "{elapsed:?} without a leader");
    founding.await.unwrap().unwrap();
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn t20_a_crashed_leader_is_replaced_and_rejoins() {
    let mut cluster = Cluster::of(3).await;
    cluster.write_many("before", 10).await;
    let first = cluster.leader().await;
    let disk = cluster.lose_power(first).await;
    cluster.write_many("without", 10).await;
    assert_ne!(cluster.leader().await, first);
    cluster.start(first.0, disk).await;
    cluster.member(first).ring.wait_recovered(TIMEOUT).await.unwrap();
    cluster.write_many("after", 5).await;
    cluster.converge().await;
    cluster.stop().await;
}

/// Across leadership transfers, crashes and restarts, each entry has `is_own` set on exactly one node.
#[tokio::test(start_paused = true)]
async fn t20_is_own_is_set_on_exactly_one_node_per_entry() {
    let mut cluster = Cluster::of(3).await;
    let mut journals: Vec<Journal> = cluster.members.iter().map(|member| member.journal.clone()).collect();
    for round in 0..4 {
        cluster.write_many(&format!("a{round}-"), 5).await;
        let leader = cluster.leader().await;
        let successor = cluster
            .members
            .iter()
            .map(|member| member.node.id)
            .find(|id| *id != leader);
        let ring = &cluster.member(leader).ring;
        ring.transfer_leader(successor.unwrap(), TIMEOUT).await.unwrap();
        cluster.write_many(&format!("b{round}-"), 5).await;
        let leader = cluster.leader().await;
        let disk = cluster.lose_power(leader).await;
        cluster.write_many(&format!("c{round}-"), 5).await;
        cluster.start(leader.0, disk).await;
        let member = cluster.member(leader);
        member.ring.wait_recovered(TIMEOUT).await.unwrap();
        journals.push(member.journal.clone());
    }
    cluster.converge().await;
    let mut own: Vec<String> = journals.iter().flat_map(Journal::own).collect();
    own.sort();
    cluster.acknowledged.sort();
    assert_eq!(own, cluster.acknowledged);
    cluster.stop().await;
}

/// Clients wait for the failover, and are promised five seconds in total. Uses simulated time and production timeouts.
#[tokio::test(start_paused = true)]
async fn t20_a_dead_leader_is_replaced_when_its_lease_expires() {
    let mut cluster = Cluster::with_timing(Timing::default(), 3).await;
    cluster.write_many("before", 5).await;
    for _ in 0..5 {
        let first = cluster.leader().await;
        let died = Instant::now();
        let disk = cluster.lose_power(first).await;
        cluster.write("without").await;
        let elapsed = died.elapsed();
        assert!(elapsed < Duration::from_millis(3_600), "{elapsed:?} without a leader");
        cluster.start(first.0, disk).await;
        cluster.member(first).ring.wait_recovered(TIMEOUT).await.unwrap();
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn t20_entries_survive_a_power_failure_of_all_members() {
    let mut cluster = Cluster::of(3).await;
    cluster.write_many("before", 20).await;
    let disks: Vec<_> = cluster
        .members
        .iter()
        .map(|member| (member.node.id, member.node.disk_after(Crash::DropUnsynced)))
        .collect();
    for member in cluster.members.drain(..) {
        cluster.network.detach(member.node.id);
        member.node.stop().await;
    }
    for (id, disk) in disks {
        cluster.start(id.0, disk).await;
    }
    for member in &cluster.members {
        member.ring.wait_recovered(TIMEOUT).await.unwrap();
    }
    cluster.write_many("after", 3).await;
    cluster.converge().await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn t20_leadership_is_transferred() {
    let mut cluster = Cluster::of(3).await;
    cluster.write_many("a", 5).await;
    let first = cluster.leader().await;
    let successor = cluster
        .members
        .iter()
        .map(|member| member.node.id)
        .find(|id| *id != first)
        .unwrap();
    cluster
        .member(first)
        .ring
        .transfer_leader(successor, TIMEOUT)
        .await
        .unwrap();
    assert_eq!(cluster.leader().await, successor);
    cluster
        .member(successor)
        .ring
        .transfer_leader(successor, TIMEOUT)
        .await
        .unwrap();
    let refused = cluster
        .member(first)
        .ring
        .transfer_leader(first, TIMEOUT)
        .await
        .unwrap_err();
    assert_eq!(refused.kind(), Kind::NotLeader);
    cluster.write_many("b", 5).await;
    // Before a planned stop, the most up-to-date member takes over and the former leader does not campaign again.
    cluster.member(successor).node.groups.resign(TIMEOUT).await;
    assert!(!cluster.member(successor).ring.is_leader());
    cluster.write_many("c", 5).await;
    assert_ne!(cluster.leader().await, successor);
    cluster.converge().await;
    cluster.stop().await;
}

/// The successor needs the vote of the leader, whose lease is valid. It is granted only if the request names that leader.
#[tokio::test(start_paused = true)]
async fn t20_leadership_is_transferred_while_a_member_is_down() {
    let mut cluster = Cluster::with_timing(Timing::default(), 3).await;
    cluster.write("before").await;
    let old = cluster.member(cluster.leader().await);
    let others = Vec::from_iter(
        cluster
            .members
            .iter()
            .map(|it| it.node.id)
            .filter(|id| *id != old.node.id),
    );
    cluster.network.set_all_links(others[1], Link::Cut);
    old.ring
        .transfer_leader(others[0], Duration::from_millis(500))
        .await
        .unwrap();
    cluster.stop().await;
}

/// A leader with a stalled disk can request a transfer, although it can neither persist a vote nor record the new
/// leader.
#[tokio::test(start_paused = true)]
async fn t50_a_leader_with_a_stalled_disk_is_replaced() {
    let mut cluster = Cluster::of(3).await;
    cluster.write_many("before", 5).await;
    let first = cluster.leader().await;
    let successor = cluster
        .members
        .iter()
        .map(|member| member.node.id)
        .find(|id| *id != first);
    cluster.member(first).node.set_disk_stalled(true);
    let transfer = cluster
        .member(first)
        .ring
        .transfer_leader(successor.unwrap(), Duration::from_secs(3));
    let _ = transfer.await;
    cluster.write_many("without", 5).await;
    assert_ne!(cluster.leader().await, first);
    cluster.member(first).node.set_disk_stalled(false);
    cluster.write_many("after", 5).await;
    cluster.converge().await;
    cluster.stop().await;
}

/// A partitioned leader can neither acknowledge writes nor confirm reads; proposals made during the partition are
/// discarded.
#[tokio::test(start_paused = true)]
async fn t50_a_partitioned_leader_serves_neither_reads_nor_writes() {
    let mut cluster = Cluster::of(3).await;
    cluster.write_many("before", 5).await;
    let isolated = cluster.leader().await;
    cluster.network.set_all_links(isolated, Link::Cut);
    let old = cluster.member(isolated).ring.clone();
    let lost = old.submit(Payload::new("lost")).await.unwrap();
    let refused = old.read_index().await.unwrap_err();
    assert!(
        matches!(refused.kind(), Kind::Unavailable | Kind::NotLeader),
        "{refused:?}"
    );
    let others: Vec<NodeId> = cluster
        .members
        .iter()
        .map(|m| m.node.id)
        .filter(|id| *id != isolated)
        .collect();
    until("another leader", || {
        others.iter().any(|id| cluster.member(*id).ring.is_leader())
    })
    .await;
    let leader = *others.iter().find(|id| cluster.member(**id).ring.is_leader()).unwrap();
    // A new leader returns `NoQuorum` until it has heard from a majority.
    while let Err(error) = cluster.member(leader).ring.read_index().await {
        assert!(matches!(error, ConsensusError::NoQuorum { .. }), "{error:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for n in 0..5 {
        propose(&cluster.member(leader).ring, &format!("without{n}"))
            .await
            .unwrap();
        cluster.acknowledged.push(format!("without{n}"));
    }
    let refused = old.propose(Payload::new("refused")).await.unwrap_err();
    assert!(
        matches!(refused.kind(), Kind::Unavailable | Kind::NotLeader),
        "{refused:?}"
    );
    cluster.network.set_all_links(isolated, Link::Up);
    let outcome = lost.outcome().await.unwrap_err();
    assert_eq!(
        outcome.kind(),
        Kind::Unavailable,
        "the old leader cannot know the outcome: {outcome:?}"
    );
    cluster.write_many("after", 3).await;
    cluster.converge().await;
    assert!(!cluster.members[0].journal.texts().contains(&String::from("lost")));
    cluster.stop().await;
}

/// An asymmetric partition in either direction of the leader's links leads to a new leader, and writes resume.
#[tokio::test(start_paused = true)]
async fn t50_asymmetric_partitions_do_not_stop_writes() {
    for towards_leader in [true, false] {
        let mut cluster = Cluster::of(3).await;
        cluster.write("before").await;
        let leader = cluster.leader().await;
        for id in (1..=3).map(NodeId).filter(|id| *id != leader) {
            let (from, to) = if towards_leader { (id, leader) } else { (leader, id) };
            cluster.network.set_link(from, to, Link::Cut);
        }
        until("another leader", || {
            cluster
                .members
                .iter()
                .any(|member| member.node.id != leader && member.ring.is_leader())
        })
        .await;
        cluster.network.set_all_links(leader, Link::Up);
        cluster.write_many("after", 3).await;
        cluster.converge().await;
        cluster.stop().await;
    }
}

/// Returns the cluster, the id and disk of a stopped member whose missing entries were purged, and the snapshot's
/// index.
async fn cluster_with_a_member_behind_the_purge() -> (Cluster, NodeId, SimVfs, LogIndex) {
    let mut cluster = Cluster::of(3).await;
    cluster.write_many("a", 10).await;
    cluster.converge().await;
    let leader = cluster.leader().await;
    let lagging = cluster
        .members
        .iter()
        .map(|member| member.node.id)
        .find(|id| *id != leader)
        .unwrap();
    let disk = cluster.lose_power(lagging).await;
    cluster.write_many("b", 20).await;
    let mut reached = LogIndex(0);
    for member in &cluster.members {
        until("all entries to be applied", || member.journal.texts().len() == 30).await;
        let upto = LogIndex(member.ring.status().applied.0 - 5);
        member.journal.snapshot_at(upto);
        reached = member.ring.snapshot_and_purge(upto, TIMEOUT).await.unwrap();
        assert_eq!(reached, upto);
    }
    until("purge", || {
        cluster
            .members
            .iter()
            .all(|member| member.ring.status().purged == reached)
    })
    .await;
    (cluster, lagging, disk, reached)
}

/// A member whose missing entries were purged receives the snapshot, which is older than the applied index, and then
/// the log tail.
#[tokio::test(start_paused = true)]
async fn t30_a_member_behind_the_purge_gets_snapshot_and_tail() {
    let (mut cluster, lagging, disk, reached) = cluster_with_a_member_behind_the_purge().await;
    cluster.start(lagging.0, disk).await;
    cluster.converge().await;
    let journal = &cluster.member(lagging).journal;
    assert_eq!(journal.installs().last(), Some(&reached));
    cluster.write_many("c", 3).await;
    cluster.converge().await;
    cluster.stop().await;
}

/// A member with a full disk refuses the leader's snapshot without stopping its group, and installs it once space is
/// available.
#[tokio::test(start_paused = true)]
async fn t30_a_snapshot_refused_by_a_full_disk_is_resent() {
    let (mut cluster, lagging, disk, reached) = cluster_with_a_member_behind_the_purge().await;
    cluster.start(lagging.0, disk).await;
    let full = &cluster.member(lagging).node.vfs;
    full.set_capacity(Some(full.used_bytes()));
    tokio::time::sleep(Duration::from_secs(20)).await;
    let ring = &cluster.member(lagging).ring;
    assert!(ring.status().is_running, "a full disk stopped the group");
    assert!(
        ring.status().applied < reached,
        "the snapshot was installed on a full disk"
    );
    full.set_capacity(None);
    cluster.converge().await;
    assert_eq!(cluster.member(lagging).journal.installs().last(), Some(&reached));
    let disk = cluster.lose_power(lagging).await;
    cluster.start(lagging.0, disk).await;
    cluster.write_many("c", 3).await;
    cluster.converge().await;
    cluster.stop().await;
}

/// The ring grows from one voter to three by joint consensus, then replaces a voter.
#[tokio::test(start_paused = true)]
async fn t30_the_ring_adds_and_replaces_voters() {
    let mut cluster = Cluster::of(1).await;
    cluster.write_many("alone", 10).await;
    for id in 2..=4 {
        cluster.start(id, SimVfs::new(id)).await;
        cluster.members[0].ring.add_learner(NodeId(id), TIMEOUT).await.unwrap();
    }
    let first = cluster.members[0].ring.clone();
    assert_eq!(first.status().learners, BTreeSet::from([2, 3, 4].map(NodeId)));
    let refused = first.set_voters(&BTreeSet::from([1, 9].map(NodeId))).await.unwrap_err();
    assert_eq!(refused.kind(), Kind::Rejected, "{refused:?}");
    first.set_voters(&BTreeSet::from([1, 2, 3].map(NodeId))).await.unwrap();
    cluster.write_many("three", 5).await;
    let others = BTreeSet::from([2, 3, 4].map(NodeId));
    let own = first.set_voters(&others).await.unwrap_err();
    assert_eq!(own.kind(), Kind::Rejected, "{own:?}");
    first.transfer_leader(NodeId(2), TIMEOUT).await.unwrap();
    let second = cluster.member(NodeId(2)).ring.clone();
    second.set_voters(&others).await.unwrap();
    assert_eq!(second.status().learners, BTreeSet::from([NodeId(1)]));
    second.remove_learner(NodeId(1)).await.unwrap();
    cluster.members.remove(0).node.stop().await;
    cluster.network.detach(NodeId(1));
    cluster.write_many("moved", 5).await;
    cluster.converge().await;
    let leader = cluster.leader().await;
    assert_eq!(
        cluster.member(leader).ring.status().voters,
        BTreeSet::from([2, 3, 4].map(NodeId))
    );
    cluster.stop().await;
}

/// Appends are pipelined: a hundred entries over a slow link take a few round trips, not a hundred.
#[tokio::test(start_paused = true)]
async fn t40_a_slow_link_costs_latency_not_throughput() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let one_way = Duration::from_millis(20);
    cluster.network.set_all_links(leader, Link::Slow(one_way));
    let ring = cluster.member(leader).ring.clone();
    propose(&ring, "warm").await.unwrap();
    let started = Instant::now();
    let mut outcomes = Vec::new();
    for n in 0..100 {
        outcomes.push(ring.submit(Payload::new(n.to_string())).await.unwrap());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for outcome in outcomes {
        outcome.outcome().await.unwrap();
    }
    let elapsed = started.elapsed();
    assert!(
        elapsed < Duration::from_millis(100) + 6 * one_way,
        "100 entries, one per millisecond, took {elapsed:?}"
    );
    cluster.stop().await;
}

/// Data is neither lost nor duplicated while leadership moves under load.
#[tokio::test(start_paused = true)]
async fn t50_transfers_under_load() {
    let mut cluster = Cluster::of(3).await;
    for round in 0..6u64 {
        cluster.write_many(&format!("round{round}-"), 5).await;
        let leader = cluster.leader().await;
        let ring = cluster.member(leader).ring.clone();
        let mut waiting = Vec::new();
        for n in 0..10 {
            let text = format!("burst{round}-{n}");
            if let Ok(submitted) = ring.submit(Payload::new(text.clone())).await {
                waiting.push((text, submitted));
            }
        }
        let successor = NodeId(1 + (leader.0 + round) % 3);
        let _ = ring.transfer_leader(successor, TIMEOUT).await;
        for (text, submitted) in waiting {
            match submitted.outcome().await {
                Ok(_) => cluster.acknowledged.push(text),
                Err(error) => assert!(matches!(error.kind(), Kind::NotLeader | Kind::Unavailable), "{error:?}"),
            }
        }
    }
    cluster.write("end").await;
    for member in &cluster.members {
        until("the last entry", || {
            member.journal.texts().last().is_some_and(|text| text == "end")
        })
        .await;
    }
    cluster.converge().await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn t50_writes_succeed_while_one_member_has_closed_the_group() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let closed = cluster.members.iter().find(|member| member.node.id != leader).unwrap();
    closed.node.groups.close(GroupId::Ring).await;
    propose(&cluster.member(leader).ring, "two of three").await.unwrap();
    cluster.stop().await;
}

/// Opening the connection before there is a request to send would bypass openraft's backoff, and retry a peer that is
/// down in a tight loop.
#[tokio::test(start_paused = true)]
async fn t90_a_peer_that_is_down_is_retried_with_backoff() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let down = cluster
        .members
        .iter()
        .map(|member| member.node.id)
        .find(|id| *id != leader)
        .unwrap();
    cluster.lose_power(down).await;
    cluster.write_many("a", 5).await;
    let before = cluster.network.attempts();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let attempts = cluster.network.attempts() - before;
    // Expect heartbeats to both followers every 100 ms, and at most about one attempt per second to send entries.
    assert!(attempts < 300, "{attempts} attempts in ten idle seconds");
    cluster.stop().await;
}

/// A follower with a full log refuses appends without stopping its group, and catches up once space is available.
#[tokio::test(start_paused = true)]
async fn t50_a_follower_with_a_full_log_catches_up_later() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let full = cluster
        .members
        .iter()
        .map(|member| member.node.id)
        .find(|id| *id != leader)
        .unwrap();
    // Another group of that node fills the log.
    let key = wal::GroupKey(99);
    let wal = cluster.member(full).node.wal.clone();
    let mut index = 1;
    while wal.level() < wal::Level::ReservedOnly {
        let entry = wal::EntryRecord {
            index,
            term: 1,
            payload: vec![7; 200_000].into(),
        };
        if wal.append(key, vec![entry], Box::new(|_| ())).is_err() {
            break;
        }
        index += 1;
    }
    while wal.drive() {}
    cluster.write_many("while full", 20).await;
    assert!(cluster.member(full).ring.status().is_running);
    let behind = cluster.member(full).journal.texts().len();
    assert!(behind < 20, "the full log accepted entries: {behind}");
    wal.drop_group(key, Box::new(|_| ())).unwrap();
    cluster.write_many("after", 3).await;
    cluster.converge().await;
    cluster.stop().await;
}

/// An idle leader keeps its lease by heartbeats alone, even if it never proposed anything.
#[tokio::test(start_paused = true)]
async fn t50_an_idle_leader_keeps_its_lease() {
    for seconds in [2, 30] {
        let cluster = Cluster::of(3).await;
        let leader = cluster.leader().await;
        let ring = &cluster.member(leader).ring;
        let term = ring.status().leadership.term;
        for text in ["first", "second"] {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            propose(ring, text).await.unwrap();
        }
        assert_eq!(ring.status().leadership.term, term, "a follower started an election");
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn t50_a_live_node_does_not_vouch_for_its_dead_group() {
    let cluster = Cluster::with_timing(Timing::default(), 3).await;
    let (kept, orphaned, deserted) = tokio::join!(cluster.open_shard(0), cluster.open_shard(1), cluster.open_shard(2));
    tokio::time::sleep(Duration::from_secs(10)).await;
    let term = kept[0].status().leadership.term;
    cluster.members[0].node.groups.close(orphaned[0].id()).await;
    for follower in &cluster.members[1..] {
        follower.node.groups.close(deserted[0].id()).await;
    }
    tokio::time::sleep(Duration::from_millis(3_500)).await;
    assert!(orphaned[1..].iter().any(Group::is_leader), "followers missed the death");
    assert!(deserted[0].read_index().await.is_err(), "a leader was confirmed");
    assert_eq!((kept[0].is_leader(), kept[0].status().leadership.term), (true, term));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn t40_an_entry_of_a_shard_is_one_request_to_each_follower() {
    let cluster = Cluster::with_timing(Timing::default(), 3).await;
    let shard = cluster.open_shard(0).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (before, mut last) = (cluster.network.appends(), LogIndex(0));
    for _ in 0..50 {
        last = propose(&shard[0], "spans").await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(cluster.network.appends() - before, 2 * 50);
    until("the last commit", || {
        shard.iter().all(|group| group.status().applied == last)
    })
    .await;
    cluster.stop().await;
}

/// The first acknowledgement commits the entry, for which openraft queues an empty request to the other follower. That
/// follower's acknowledgement must not be credited with the empty request's time, which is after the start of the read.
#[tokio::test(start_paused = true)]
async fn t50_a_delayed_acknowledgement_does_not_confirm_a_deposed_leader() {
    let mut cluster = Cluster::with_timing(Timing::default(), 3).await;
    cluster.write_many("before", 3).await;
    let old = cluster.member(cluster.leader().await);
    let others: Vec<&Member> = cluster.members.iter().filter(|it| it.node.id != old.node.id).collect();
    for (follower, millis) in others.iter().zip([300, 600]) {
        let link = Link::Slow(Duration::from_millis(millis));
        cluster.network.set_link(follower.node.id, old.node.id, link);
    }
    old.ring.submit(Payload::new("delayed")).await.unwrap();
    tokio::time::sleep(Duration::from_millis(20)).await;
    cluster.network.set_all_links(old.node.id, Link::Cut);
    // The followers elect at once, as they would after the lease of a frozen leader.
    let vote = Vote::new_committed(old.ring.status().leadership.term, old.node.id.0);
    for follower in others.iter().rev() {
        let request = TransferLeaderRequest::new(vote, others[0].node.id.0, None);
        let raft = &follower.ring.core.raft;
        raft.handle_transfer_leader(request).await.unwrap().unwrap();
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    propose(&others[0].ring, "acknowledged by the successor").await.unwrap();

    assert!(old.ring.is_leader());
    let read = old.ring.read_index().await;
    assert!(matches!(read, Err(ConsensusError::NoQuorum { .. })), "{read:?}");
    assert_eq!(old.journal.texts().last().unwrap(), "delayed");
    cluster.stop().await;
}

/// Each retry of the entry reaches the followers, and would renew their leases.
#[tokio::test(start_paused = true)]
async fn t50_a_leader_that_gets_no_responses_stops_retrying_and_is_replaced() {
    let mut cluster = Cluster::with_timing(Timing::default(), 3).await;
    cluster.write("before").await;
    let old = cluster.member(cluster.leader().await);
    let others = || cluster.members.iter().filter(|it| it.node.id != old.node.id);
    for follower in others() {
        cluster.network.set_link(follower.node.id, old.node.id, Link::Cut);
    }
    old.ring.submit(Payload::new("retried")).await.unwrap();
    until("another leader", || others().any(|member| member.ring.is_leader())).await;
    cluster.stop().await;
}

/// The leader refuses writes until the next election, and its vote to a member that lacks entries.
#[tokio::test(start_paused = true)]
async fn t50_after_a_transfer_to_a_dead_member_a_lagging_one_catches_up_and_writes_resume() {
    let mut cluster = Cluster::with_timing(Timing::default(), 3).await;
    cluster.write("before").await;
    let old = cluster.member(cluster.leader().await);
    let others: Vec<&Member> = cluster.members.iter().filter(|it| it.node.id != old.node.id).collect();
    let (lagging, dead) = (others[0], others[1].node.id);
    cluster.network.set_all_links(lagging.node.id, Link::Cut);
    propose(&old.ring, "missed").await.unwrap();
    cluster.network.set_all_links(dead, Link::Cut);
    assert!(old.ring.transfer_leader(dead, Duration::from_secs(5)).await.is_err());
    for (from, to) in [(lagging.node.id, old.node.id), (old.node.id, lagging.node.id)] {
        cluster.network.set_link(from, to, Link::Up);
    }
    let lagging = lagging.node.id;
    cluster.write("after").await;
    until("the lagging member has both entries", || {
        cluster
            .member(lagging)
            .journal
            .texts()
            .ends_with(&["missed".into(), "after".into()])
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn t50_a_blocked_group_does_not_delay_the_election_of_another() {
    let mut cluster = Cluster::with_timing(Timing::default(), 3).await;
    let mut blocked = Vec::new();
    for (member, shard) in cluster.members.iter().zip(0..) {
        let id = GroupId::Shard(ShardId(shard), Generation(1));
        let group = member.node.groups.open(id, JournalMachine(Journal::default()));
        let group = group.await.unwrap();
        group.found(&BTreeSet::from([member.node.id])).await.unwrap();
        propose(&group, "first").await.unwrap();
        blocked.push(group);
    }
    cluster.apply_paused.send_replace(true);
    // Each commit takes one of the 1,024 places in the state machine's queue, or of as many that are read ahead.
    for _ in 0..2_200 {
        for group in &blocked {
            group.submit(Payload::new("entry")).await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
    for group in &blocked {
        let state = tokio::time::timeout(Duration::from_secs(3), group.core.is_sole_voter()).await;
        assert!(state.is_err(), "the group is not blocked");
    }
    let leader = cluster.leader().await;
    cluster.network.set_all_links(leader, Link::Cut);
    until("another leader", || {
        let mut others = cluster.members.iter().filter(|it| it.node.id != leader);
        others.any(|member| member.ring.is_leader())
    })
    .await;
    cluster.apply_paused.send_replace(false);
    cluster.network.set_all_links(leader, Link::Up);
    cluster.write("after").await;
    cluster.stop().await;
}
