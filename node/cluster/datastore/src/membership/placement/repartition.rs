//! Shards follow the nodes (resharding): one shard for each active node, all of the same width.
//!
//! Halving and merging neighbours would leave some nodes twice the load of others at most cluster sizes. So the whole
//! map is replaced instead. That is cheap, because a new generation starts empty: each node flushes early once.
//!
//! Invariants: every active node leads one shard; the replicas of a shard lie in as many zones as possible; where zones
//! are equal, the same few nodes share all their shards, and with them syncs and heartbeats.

use std::collections::BTreeMap;

use consensus::ring::{HashRange, NodeRecord, NodeState, RingState, ShardRecord};
use model::{NodeId, ShardId};

use super::{active_nodes, free_moves, odd_replica_count, spread};

/// A single node builds one block while the other shard goes on.
const SHARDS_MIN: usize = 2;

/// Whether the map has the layout for the active nodes, with all replicas.
pub(crate) fn follows_nodes(state: &RingState, replicas: u32) -> bool {
    let (active, shards) = (active_nodes(state), &state.map.shards);
    let (count, copies) = (
        active.len().max(SHARDS_MIN),
        odd_replica_count(replicas as usize, active.len()),
    );
    let is_active = |node: &NodeId| {
        state
            .nodes
            .get(node)
            .is_some_and(|node| node.state == NodeState::Active)
    };
    let is_placed = |record: &ShardRecord| {
        record.range == HashRange::of_shard(record.id.0, count as u32)
            && record.members.len() >= copies
            && record.members.iter().all(is_active)
    };
    let leads = |node: &&NodeRecord| shards.values().any(|record| record.preferred == node.id);
    shards.len() == count && shards.values().all(is_placed) && active.iter().all(leads)
}

/// A new map for the active nodes; `None` while shards are moving, or if a shard would lose replicas for want of nodes.
pub(crate) fn repartition(state: &RingState, replicas: u32) -> Option<Vec<ShardRecord>> {
    free_moves(state)?;
    let active = active_nodes(state);
    let copies = odd_replica_count(replicas as usize, active.len());
    let are_too_few = copies < odd_replica_count(replicas as usize, usize::MAX);
    if copies == 0 || are_too_few && state.map.shards.values().any(|record| record.members.len() > copies) {
        return None;
    }
    let (count, generation) = (active.len().max(SHARDS_MIN) as u32, state.map.unused_generation());
    let positions = positions_in_zone(&active);
    let mut followed: BTreeMap<NodeId, usize> = BTreeMap::new();
    let place = |(index, leader): (u32, &&NodeRecord)| {
        let members = spread(&active, copies, |node| {
            let load = followed.get(&node.id).copied().unwrap_or_default();
            let apart = positions[&node.id].wrapping_sub(positions[&leader.id]);
            let excess = load.saturating_sub(copies.saturating_sub(2));
            (node.id != leader.id, excess, apart.min(apart.wrapping_neg()), load)
        });
        for follower in members.iter().filter(|member| **member != leader.id) {
            *followed.entry(*follower).or_default() += 1;
        }
        ShardRecord {
            id: ShardId(index),
            range: HashRange::of_shard(index, count),
            generation,
            members,
            preferred: leader.id,
            inherits: false,
        }
    };
    Some((0..count).zip(active.iter().cycle()).map(place).collect())
}

/// Spaces the nodes of each zone evenly around a circle of all `u32`. Nodes that are close on it share shards.
fn positions_in_zone(nodes: &[&NodeRecord]) -> BTreeMap<NodeId, u32> {
    let mut zones: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for node in nodes {
        zones.entry(&node.zone).or_default().push(node.id);
    }
    let positions = zones.values().flat_map(|zone| {
        let position = |rank: u64| ((rank << 32) / zone.len() as u64) as u32;
        zone.iter().copied().zip((0..).map(position))
    });
    positions.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use consensus::ring::{Body, RingCommand};

    use super::super::tests::{copies, founded, node, put};
    use super::*;

    fn cluster(shards: u32, nodes: u64, zones: u64) -> RingState {
        let mut state = founded(shards);
        for id in 1..=nodes {
            put(&mut state, node(id, &format!("zone-{}", id % zones), NodeState::Active));
        }
        state
    }

    /// Replaces the map, and retires the former generations.
    fn follow(state: &mut RingState) {
        let (epoch, shards) = (state.map.epoch, repartition(state, 3).unwrap());
        let former: Vec<_> = state.map.shards.values().map(ShardRecord::key).collect();
        assert!(
            shards
                .iter()
                .all(|new| former.iter().all(|old| new.key().may_follow(*old)))
        );
        let command = RingCommand::new(1, Body::SetShardMap { epoch, shards });
        state.apply(command).unwrap();
        assert!(follows_nodes(state, 3));
        assert!(repartition(state, 3).is_none(), "one change at a time");
        for key in former {
            assert!(state.map.has_replaced(key) && !state.map.has_retired(key));
            state.apply(RingCommand::new(1, Body::Abandon(key))).unwrap();
            assert!(state.map.has_retired(key));
        }
    }

    #[test]
    fn every_node_leads_one_shard_and_holds_about_three() {
        for (nodes, zones) in (3..=100).flat_map(|nodes| [1, 2, 3, 5].map(|zones| (nodes, zones))) {
            let mut state = cluster(128, nodes, zones);
            assert!(!follows_nodes(&state, 3));
            follow(&mut state);
            assert_eq!(state.map.shards.len() as u64, nodes);
            for record in state.map.shards.values() {
                let found: BTreeSet<_> = record.members.iter().map(|id| &state.nodes[id].zone).collect();
                assert_eq!((record.members.len(), found.len() as u64), (3, zones.min(3)));
            }
            let most = copies(&state).into_values().max().unwrap();
            // The only node of a zone holds every shard.
            assert!(most <= 4 || nodes == 5, "{most} with {nodes} nodes in {zones} zones");
        }
    }

    #[test]
    fn nodes_of_equal_zones_share_all_their_shards() {
        let mut state = cluster(2, 12, 3);
        follow(&mut state);
        let sets: BTreeSet<_> = state.map.shards.values().map(|record| &record.members).collect();
        assert_eq!(sets.len(), 4);
    }

    #[test]
    fn shards_follow_in_both_directions_but_never_give_up_replicas() {
        let mut state = cluster(2, 6, 3);
        follow(&mut state);
        for id in [6, 5, 4] {
            put(&mut state, node(id, "", NodeState::Draining));
            assert!(!follows_nodes(&state, 3));
            follow(&mut state);
            assert_eq!(
                (state.map.shards.len() as u64, state.map.uses(NodeId(id))),
                (id - 1, false)
            );
        }
        put(&mut state, node(3, "", NodeState::Lost));
        assert_eq!(repartition(&state, 3), None);
        assert!(follows_nodes(&founded(2), 3), "one node keeps its two shards");
    }
}
