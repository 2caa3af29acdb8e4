//! Replication lag: finds lagging shard replicas. Only a shard's leader knows its followers' progress, so all leaders
//! are queried.
//!
//! Out of scope: acting on the result (the operator, administrators).

use std::collections::BTreeMap;
use std::time::Duration;

use model::NodeId;

use crate::storage::shards::Shards;
use peer::PeerTransport;
use peer::call::GetLag;

/// Entries that a replica may lack and still count as caught up: an allowance for entries in flight.
const BEHIND_ENTRIES: u64 = 16;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// Lagging replicas by node, for generations led here and for local ones without a leader.
pub(crate) fn local_lag(shards: &Shards, me: NodeId) -> BTreeMap<NodeId, u32> {
    let mut behind = BTreeMap::new();
    for replica in shards.all() {
        let status = replica.group.status();
        if !status.leadership.is_leader {
            if status.leadership.leader.is_none() {
                *behind.entry(me).or_default() += 1;
            }
            continue;
        }
        let is_lagging = |node: &NodeId| {
            let matched = status.matched.get(node).map_or(0, |matched| matched.0);
            *node != me && matched + BEHIND_ENTRIES < status.last.0
        };
        for node in status.voters.iter().copied().filter(is_lagging) {
            *behind.entry(node).or_default() += 1;
        }
    }
    behind
}

/// Lagging replicas by node, according to all nodes that respond.
pub(crate) async fn cluster_lag(
    shards: &Shards,
    me: NodeId,
    peers: Option<&PeerTransport>,
    others: impl Iterator<Item = NodeId>,
) -> BTreeMap<NodeId, u32> {
    let mut behind = local_lag(shards, me);
    let Some(peers) = peers else { return behind };
    let reports = peers.ask_all(&Vec::from_iter(others), GetLag {}, REQUEST_TIMEOUT).await;
    for (node, count) in reports.into_iter().flat_map(|(_, lag)| lag) {
        *behind.entry(node).or_default() += count;
    }
    behind
}
