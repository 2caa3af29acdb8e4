//! Moves the leaderships of shards to their preferred nodes, and away from a node that restarts or whose disk fails.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consensus::{Group, Machine};
use model::{LogIndex, NodeId};
use process::sleep_unless_stopped;
use tokio_util::sync::CancellationToken;
use wal::{Level, Wal};

use super::shards::Shards;
use crate::membership::members::{TRANSFER_TIMEOUT, restarting_nodes, stalled_nodes};
use crate::membership::ring::RingClient;

/// How long a leader waits before it transfers leadership to the preferred node.
const TRANSFER_DELAY: Duration = Duration::from_secs(10);
pub(crate) const CAUGHT_UP_ENTRIES: u64 = 16;
/// How long the disk may be full before leaderships move away: a flush or a merge may free space sooner.
const DISK_FULL_GRACE: Duration = Duration::from_secs(2);
/// A node that is about to be restarted transfers its leaderships as fast as others accept them.
const TRANSFER_EVERY: Duration = Duration::from_millis(500);

/// Transfers leaderships to their preferred nodes once those have caught up, one at a time. A node whose disk is full
/// transfers all of them, because it can neither accept nor flush spans.
pub(crate) async fn balance_leaderships(ring: Arc<RingClient>, shards: Arc<Shards>, wal: Wal, stop: CancellationToken) {
    let (mut idle_rounds, mut full_rounds) = (0, 0);
    while sleep_unless_stopped(TRANSFER_EVERY, &stop).await {
        let view = ring.ring_view();
        let me = ring.node();
        let restarts = restarting_nodes(&view);
        if restarts.contains(&me) {
            transfer_all_leaderships(&ring, &shards, u64::MAX).await;
            continue;
        }
        let usage = wal.usage();
        full_rounds = if usage.disk_full && usage.level >= Level::RejectWrites {
            full_rounds + 1
        } else {
            0
        };
        if TRANSFER_EVERY * full_rounds >= DISK_FULL_GRACE {
            tracing::warn!("the disk is full; transferring this node's leaderships");
            transfer_all_leaderships(&ring, &shards, u64::MAX).await;
            // Other nodes' disks may be full too; the pause limits how fast leaderships circulate.
            full_rounds = 0;
            idle_rounds = 0;
            if !sleep_unless_stopped(TRANSFER_DELAY, &stop).await {
                return;
            }
            continue;
        }
        idle_rounds += 1;
        if TRANSFER_EVERY * idle_rounds < TRANSFER_DELAY {
            continue;
        }
        idle_rounds = 0;
        let stalled_disks = stalled_nodes(&view);
        for replica in shards.all() {
            let Some(record) = view.state.map.shards.get(&replica.key.shard) else {
                continue;
            };
            let status = replica.group.status();
            let is_wanted = record.key() == replica.key && record.preferred != me && status.leadership.is_leader;
            let matched = status.matched.get(&record.preferred).map_or(0, |matched| matched.0);
            let is_excluded = restarts.contains(&record.preferred) || stalled_disks.contains(&record.preferred);
            if !is_wanted || is_excluded || matched == 0 || matched + CAUGHT_UP_ENTRIES < status.last.0 {
                continue;
            }
            match replica.group.transfer_leader(record.preferred, TRANSFER_TIMEOUT).await {
                Ok(()) => tracing::info!(shard = %replica.key, to = %record.preferred, "transferred leadership"),
                Err(error) => tracing::warn!(shard = %replica.key, %error, "cannot transfer leadership"),
            }
            break;
        }
    }
}

/// Transfers every leadership to the most up-to-date follower that lags by at most `lag_max` entries.
pub(crate) async fn transfer_all_leaderships(ring: &RingClient, shards: &Shards, lag_max: u64) {
    let stalled_disks = stalled_nodes(&ring.ring_view());
    let replicas = shards.all();
    let transfers = replicas
        .iter()
        .map(|replica| transfer_leadership(&replica.group, &stalled_disks, lag_max));
    // Concurrently, because each transfer may take its full timeout.
    futures::future::join_all(transfers).await;
    transfer_leadership(ring.group(), &stalled_disks, lag_max).await;
}

async fn transfer_leadership<M: Machine>(group: &Group<M>, stalled_disks: &BTreeSet<NodeId>, lag_max: u64) {
    let status = group.status();
    if !status.leadership.is_leader {
        return;
    }
    let is_eligible = |node: NodeId, matched: LogIndex| {
        let is_other_voter = status.voters.contains(&node) && node != group.node();
        is_other_voter && !stalled_disks.contains(&node) && status.last.0.saturating_sub(matched.0) <= lag_max
    };
    let successors = status
        .matched
        .iter()
        .filter(|(node, matched)| is_eligible(**node, **matched));
    let Some((successor, _)) = successors.max_by_key(|(_, matched)| **matched) else {
        return;
    };
    if let Err(error) = group.transfer_leader(*successor, TRANSFER_TIMEOUT).await {
        tracing::warn!(group = %group.id(), %successor, %error, "cannot transfer leadership");
    }
}
