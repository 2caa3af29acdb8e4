//! Finds and corrects *crowded* shards: those with more replicas in one zone than the active nodes make necessary.
//!
//! Every placement spreads its replicas, so a shard becomes crowded only later: a node gets another zone, or the first
//! node of a zone joins.

use std::collections::{BTreeMap, BTreeSet};

use consensus::ring::{NodeRecord, RingState, ShardRecord};
use model::NodeId;

use super::{Load, active_nodes, free_moves, place, reopen, spread};

/// The most `members` that share a zone.
pub(super) fn largest_share(state: &RingState, members: &BTreeSet<NodeId>) -> usize {
    let mut by_zone: BTreeMap<&str, usize> = BTreeMap::new();
    for node in members.iter().filter_map(|id| state.nodes.get(id)) {
        *by_zone.entry(&node.zone).or_default() += 1;
    }
    by_zone.into_values().max().unwrap_or_default()
}

fn first_crowded<'a>(state: &'a RingState, active: &[&NodeRecord]) -> Option<&'a ShardRecord> {
    let mut best_shares: BTreeMap<usize, usize> = BTreeMap::new();
    state.map.shards.values().find(|record| {
        let count = record.members.len();
        let best = best_shares
            .entry(count)
            .or_insert_with(|| largest_share(state, &spread(active, count, |node| node.id)));
        count <= active.len() && largest_share(state, &record.members) > *best
    })
}

pub(crate) fn has_crowded_shard(state: &RingState) -> bool {
    first_crowded(state, &active_nodes(state)).is_some()
}

/// The map in which one crowded shard has moved; `None` if there is none, or enough shards are already moving.
pub(crate) fn spread_one(state: &RingState) -> Option<Vec<ShardRecord>> {
    free_moves(state)?;
    let active = active_nodes(state);
    let record = first_crowded(state, &active)?;
    let members = place(record, &active, record.members.len(), &Load::of(state, &active));
    let mut next = state.map.shards.clone();
    reopen(&mut next, record, members);
    Some(next.into_values().collect())
}

#[cfg(test)]
mod tests {
    use consensus::ring::{Body, NodeState, RingCommand};

    use super::super::repartition;
    use super::super::tests::{founded, node, put, settle};
    use super::*;

    #[test]
    fn shards_spread_over_zones_that_their_nodes_get_later() {
        for (zones, replicas, share) in [
            ("aabbcc", 3, 1),
            ("aaaaaaaaaabc", 3, 1),
            ("aaab", 3, 2),
            ("aaabbbccc", 5, 2),
        ] {
            let mut state = founded(16);
            for id in 1..=zones.len() as u64 {
                put(&mut state, node(id, "", NodeState::Active));
            }
            settle(&mut state, replicas);
            assert!(!has_crowded_shard(&state), "{zones}");
            for (id, zone) in (1..).zip(zones.chars()) {
                put(&mut state, node(id, &zone.to_string(), NodeState::Active));
            }
            assert!(has_crowded_shard(&state), "{zones}");

            let mut at_once = state.clone();
            let body = Body::SetShardMap {
                epoch: state.map.epoch,
                shards: repartition(&state, replicas).unwrap(),
            };
            at_once.apply(RingCommand::new(1, body)).unwrap();
            settle(&mut state, replicas);
            for state in [&state, &at_once] {
                let mut shards = state.map.shards.values();
                assert!(
                    shards.all(|record| largest_share(state, &record.members) == share),
                    "{zones}"
                );
                assert!(!has_crowded_shard(state), "{zones}");
            }
        }
    }
}
