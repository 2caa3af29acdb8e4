//! Shard placement, rebalancing and the choice of ring voters: pure functions of the ring's state.
//!
//! Invariants:
//! - the same state gives the same plan, so a new leader of the ring continues where the old one stopped;
//! - once a plan is carried out the next one is empty, so replicas never oscillate;
//! - a node that is draining, lost or removed gets no replicas, and its replicas move elsewhere;
//! - the replicas of a shard are spread over as many zones as possible, also after a node has changed its zone;
//! - with too few nodes for the replication factor, a group that has lost a member is left unchanged while it has a
//!   majority, unless fewer replicas would tolerate more losses: two replicas that are both needed are safer than one;
//! - no shard moves while [`MOVES_MAX`] generations are being retired, not counting those that have permanently lost
//!   their majority.
//!
//! Out of scope: executing a plan ([`super::members`]).

mod repartition;
mod zones;

use std::collections::{BTreeMap, BTreeSet};

use catalog::GroupKey;
use consensus::ring::{HashRange, NodeRecord, NodeState, RingState, ShardMap, ShardRecord};
use model::{Generation, NodeId, ShardId};

pub(crate) use self::repartition::{follows_nodes, repartition};
pub(crate) use self::zones::{has_crowded_shard, spread_one};

/// No further shard is moved while this many generations wait for their last flush: each move forces an early flush.
const MOVES_MAX: usize = 2;
/// The ring has five voters if there are at least this many nodes.
const FIVE_VOTERS_FROM: usize = 9;

/// The largest odd replica count that exceeds neither `wanted` nor `nodes`: an even count tolerates no more losses than
/// the odd one below it.
fn odd_replica_count(wanted: usize, nodes: usize) -> usize {
    [7, 5, 3, 1]
        .into_iter()
        .find(|n| *n <= wanted && *n <= nodes)
        .unwrap_or(0)
}

/// Whether a group of `members`, of which `left` remain, is safer than a new one of `count`: it has more copies and
/// tolerates at least as many further losses.
fn is_safer_to_keep(members: usize, left: usize, count: usize) -> bool {
    let majority = members / 2 + 1;
    left > count
        && left
            .checked_sub(majority)
            .is_some_and(|tolerated| tolerated >= count.saturating_sub(1) / 2)
}

/// The voters that the ring should have: `configured` many, or a number derived from the cluster's size. `ready` are
/// the members whose log is close to the leader's.
pub(crate) fn ring_voters(
    state: &RingState,
    voters: &BTreeSet<NodeId>,
    ready: &BTreeSet<NodeId>,
    configured: Option<u32>,
) -> BTreeSet<NodeId> {
    let is_candidate =
        |node: &&NodeRecord| node.state == NodeState::Active && (voters.contains(&node.id) || ready.contains(&node.id));
    let candidates: Vec<&NodeRecord> = state.nodes.values().filter(is_candidate).collect();
    let by_size = if candidates.len() >= FIVE_VOTERS_FROM { 5 } else { 3 };
    let wanted = configured.map_or(by_size, |configured| configured as usize);
    let count = odd_replica_count(wanted, candidates.len());
    let has_left = |node: &&NodeId| state.nodes.get(*node).is_none_or(|node| node.state == NodeState::Lost);
    let lost = voters.iter().filter(has_left).count();
    let active = candidates.iter().filter(|node| voters.contains(&node.id)).count();
    // A draining voter is always removed, because an administrator asked for it.
    let is_merely_lost = lost > 0 && lost + active == voters.len();
    if is_merely_lost && count < odd_replica_count(wanted, usize::MAX) && is_safer_to_keep(voters.len(), active, count)
    {
        return voters.clone();
    }
    // Current voters stay if zones allow.
    spread(&candidates, count, |node| (!voters.contains(&node.id), node.id.0, 0))
}

/// The ring leader's next step in changing the voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum VotersStep {
    /// Make these nodes the voters.
    Set(BTreeSet<NodeId>),
    /// The leader is to lose its vote: transfer leadership to one of these nodes, which continues the change.
    TransferTo(BTreeSet<NodeId>),
}

/// The next step from the current voters to the `wanted` ones. A leader never demotes itself.
pub(crate) fn voters_step(now: &BTreeSet<NodeId>, wanted: &BTreeSet<NodeId>, leader: NodeId) -> VotersStep {
    if wanted.contains(&leader) {
        return VotersStep::Set(wanted.clone());
    }
    let successors: BTreeSet<NodeId> = now.intersection(wanted).copied().collect();
    if successors.is_empty() {
        return VotersStep::Set(now.union(wanted).copied().collect());
    }
    VotersStep::TransferTo(successors)
}

fn active_nodes(state: &RingState) -> Vec<&NodeRecord> {
    let nodes = state.nodes.values();
    nodes.filter(|node| node.state == NodeState::Active).collect()
}

/// The number of `members` that are not lost.
fn remaining(state: &RingState, members: &BTreeSet<NodeId>) -> usize {
    let is_not_lost = |node: &&NodeId| state.nodes.get(*node).is_some_and(|node| node.state != NodeState::Lost);
    members.iter().filter(is_not_lost).count()
}

/// How many more shards may move now; `None` for none. Generations without a majority do not count as moving: only an
/// operator can end them, and they would block all other moves.
fn free_moves(state: &RingState) -> Option<usize> {
    let sealed = state.map.sealed.values();
    let moving = sealed.filter(|sealed| 2 * remaining(state, &sealed.members) > sealed.members.len());
    MOVES_MAX.checked_sub(moving.count()).filter(|moves| *moves > 0)
}

/// The next shard map; `None` if no change is needed or enough shards are already moving.
pub(crate) fn shard_map(state: &RingState, replicas: u32) -> Option<Vec<ShardRecord>> {
    let active = active_nodes(state);
    let count = odd_replica_count(replicas as usize, active.len());
    let are_too_few = count < odd_replica_count(replicas as usize, usize::MAX);
    let mut moves = free_moves(state)?;
    if count == 0 {
        return None;
    }
    let is_active = |node: &NodeId| active.iter().any(|active| active.id == *node);
    let mut load = Load::of(state, &active);
    let mut next: BTreeMap<ShardId, ShardRecord> = state.map.shards.clone();
    let mut has_changed = false;
    // Repair under-replicated shards first, then rebalance the load.
    for record in state.map.shards.values() {
        let kept = record.members.iter().filter(|member| is_active(member)).count();
        // A shard loses replicas only when nodes have left; a lowered replication factor takes effect at its next move.
        let is_under_replicated = kept < record.members.len() || kept < count;
        let waits = are_too_few && is_safer_to_keep(record.members.len(), remaining(state, &record.members), count);
        if is_under_replicated && !waits && moves > 0 {
            let members = place(record, &active, count, &load);
            if members != record.members {
                load.moved(&record.members, &members);
                reopen(&mut next, record, members);
                (moves, has_changed) = (moves - 1, true);
            }
        }
    }
    if !has_changed && let Some((record, members)) = rebalance_one(state, &active, &load) {
        load.moved(&record.members, &members);
        reopen(&mut next, record, members);
        has_changed = true;
    }
    has_changed |= balance_preferred_leaders(&mut next, &is_active);
    has_changed.then(|| next.into_values().collect())
}

/// The map after one split, if there are fewer than `count` shards: the widest range is halved, and both halves start
/// new generations with the same members. `None` if there are enough shards or a shard is moving.
pub(crate) fn split(state: &RingState, count: u32) -> Option<Vec<ShardRecord>> {
    let (map, width) = (&state.map, |range: HashRange| range.last - range.first);
    if map.shards.len() >= count as usize || !map.sealed.is_empty() {
        return None;
    }
    let widest = map.shards.values().rev().max_by_key(|record| width(record.range))?;
    let (last, _) = map.shards.last_key_value()?;
    let HashRange { first, last: end } = widest.range;
    let middle = first + width(widest.range) / 2;
    let half = |id, first, last| ShardRecord {
        id,
        range: HashRange { first, last },
        // Both halves get a generation above the split shard's: see [`GroupKey::may_follow`].
        generation: Generation(widest.generation.0 + 1),
        inherits: false,
        ..widest.clone()
    };
    let mut next = map.shards.clone();
    next.insert(widest.id, half(widest.id, first, middle));
    let new = ShardId(last.0 + 1);
    next.insert(
        new,
        half(new, middle.checked_add(1).filter(|second| *second <= end)?, end),
    );
    Some(next.into_values().collect())
}

/// The map in which every shard whose current generation is `damaged` has a new generation with the same members;
/// `None` if there is no such shard.
pub(crate) fn reopened(map: &ShardMap, damaged: &BTreeSet<GroupKey>) -> Option<Vec<ShardRecord>> {
    if !map.shards.values().any(|record| damaged.contains(&record.key())) {
        return None;
    }
    let next = map
        .shards
        .values()
        .cloned()
        .map(|record| match damaged.contains(&record.key()) {
            false => record,
            true => ShardRecord {
                generation: Generation(record.generation.0 + 1),
                inherits: false,
                ..record
            },
        });
    Some(next.collect())
}

/// The number of replicas on each node.
#[derive(Debug, Clone)]
struct Load {
    copies: BTreeMap<NodeId, usize>,
}

impl Load {
    fn of(state: &RingState, active: &[&NodeRecord]) -> Self {
        let mut copies: BTreeMap<NodeId, usize> = active.iter().map(|node| (node.id, 0)).collect();
        for member in state.map.shards.values().flat_map(|record| &record.members) {
            *copies.entry(*member).or_default() += 1;
        }
        Self { copies }
    }

    fn on(&self, node: NodeId) -> usize {
        self.copies.get(&node).copied().unwrap_or_default()
    }

    fn moved(&mut self, from: &BTreeSet<NodeId>, to: &BTreeSet<NodeId>) {
        for node in from.difference(to) {
            let copies = self.copies.entry(*node).or_default();
            *copies = copies.saturating_sub(1);
        }
        for node in to.difference(from) {
            *self.copies.entry(*node).or_default() += 1;
        }
    }
}

/// Chooses a shard's members: current ones first, then the least loaded nodes; ties by rendezvous hashing.
fn place(record: &ShardRecord, active: &[&NodeRecord], count: usize, load: &Load) -> BTreeSet<NodeId> {
    spread(active, count, |node| {
        let is_new = !record.members.contains(&node.id);
        let load = if is_new { load.on(node.id) as u64 } else { 0 };
        (is_new, load, rendezvous(record.id, node.id))
    })
}

/// Takes `count` nodes in the order of `rank`, preferring the zones with the fewest chosen nodes.
fn spread<K: Ord>(nodes: &[&NodeRecord], count: usize, rank: impl Fn(&NodeRecord) -> K) -> BTreeSet<NodeId> {
    let mut left: Vec<&NodeRecord> = nodes.to_vec();
    let mut chosen_by_zone: BTreeMap<&str, usize> = BTreeMap::new();
    let mut chosen = BTreeSet::new();
    while chosen.len() < count {
        let best = left.iter().enumerate().min_by_key(|(_, node)| {
            let zone = chosen_by_zone.get(&*node.zone).copied().unwrap_or_default();
            (zone, rank(node))
        });
        let Some((at, _)) = best else { break };
        let node = left.swap_remove(at);
        *chosen_by_zone.entry(&*node.zone).or_default() += 1;
        chosen.insert(node.id);
    }
    chosen
}

/// Moves one replica to the least loaded node, from the most loaded one that can give one: their loads differ by two or
/// more, and the shard stays as well spread over the zones.
fn rebalance_one<'a>(
    state: &'a RingState,
    active: &[&NodeRecord],
    load: &Load,
) -> Option<(&'a ShardRecord, BTreeSet<NodeId>)> {
    let fewest = active
        .iter()
        .map(|node| node.id)
        .min_by_key(|node| (load.on(*node), *node))?;
    let mut sources = Vec::from_iter(active.iter().map(|node| (load.on(node.id), node.id)));
    sources.retain(|(copies, _)| *copies >= load.on(fewest) + 2);
    sources.sort_unstable();
    let is_fully_active = |record: &ShardRecord| {
        let is_active = |node: &NodeId| active.iter().any(|active| active.id == *node);
        record.members.iter().all(is_active)
    };
    let pairs =
        (sources.iter().rev()).flat_map(|(_, source)| state.map.shards.values().map(|record| (record, *source)));
    pairs
        .filter(|(record, source)| {
            record.members.contains(source) && !record.members.contains(&fewest) && is_fully_active(record)
        })
        .map(|(record, source)| {
            let mut members = record.members.clone();
            members.remove(&source);
            members.insert(fewest);
            (record, members)
        })
        .find(|(record, members)| zones::largest_share(state, members) <= zones::largest_share(state, &record.members))
}

fn reopen(next: &mut BTreeMap<ShardId, ShardRecord>, old: &ShardRecord, members: BTreeSet<NodeId>) {
    // The leader stays, or its replacement leads, so that every node goes on leading as many shards.
    let preferred = members
        .iter()
        .copied()
        .min_by_key(|node| {
            (
                *node != old.preferred,
                old.members.contains(node),
                rendezvous(old.id, *node),
            )
        })
        .unwrap_or(old.preferred);
    let record = ShardRecord {
        generation: Generation(old.generation.0 + 1),
        members,
        preferred,
        inherits: false,
        ..old.clone()
    };
    next.insert(old.id, record);
}

/// Balances preferred leaders: a shard's preference moves to its member with the fewest, if that evens them out. This
/// costs a leadership transfer but no new generation.
fn balance_preferred_leaders(next: &mut BTreeMap<ShardId, ShardRecord>, is_active: &impl Fn(&NodeId) -> bool) -> bool {
    let mut leader_counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for record in next.values() {
        for member in &record.members {
            leader_counts.entry(*member).or_default();
        }
        *leader_counts.entry(record.preferred).or_default() += 1;
    }
    let mut has_changed = false;
    for record in next.values_mut() {
        let now = leader_counts.get(&record.preferred).copied().unwrap_or_default();
        let best = record
            .members
            .iter()
            .filter(|member| is_active(member))
            .min_by_key(|member| {
                (
                    leader_counts.get(member).copied().unwrap_or_default(),
                    rendezvous(record.id, **member),
                )
            });
        let Some(best) = best.copied() else { continue };
        let least = leader_counts.get(&best).copied().unwrap_or_default();
        if !is_active(&record.preferred) || now > least + 1 {
            *leader_counts.entry(record.preferred).or_default() -= 1;
            *leader_counts.entry(best).or_default() += 1;
            record.preferred = best;
            has_changed = true;
        }
    }
    has_changed
}

/// The rendezvous hashing weight of a node for a shard.
fn rendezvous(shard: ShardId, node: NodeId) -> u64 {
    // The finaliser of splitmix64.
    let mut mixed = node.0 ^ (u64::from(shard.0).wrapping_add(1)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    //! Tests placement for given nodes and shards.

    use std::sync::Arc;

    use consensus::ring::{Body, RingCommand};

    use super::*;

    pub(super) fn node(id: u64, zone: &str, state: NodeState) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            pod: format!("node-{id}").into(),
            zone: Arc::from(zone),
            address: format!("node-{id}:1").into(),
            state,
            feature_level: 0,
            joined_unix_nanos: 0,
        }
    }

    pub(super) fn founded(count: u32) -> RingState {
        let mut state = RingState::default();
        let shard = |index| ShardRecord {
            id: ShardId(index),
            range: HashRange::of_shard(index, count),
            generation: Generation(1),
            members: BTreeSet::from([NodeId(1)]),
            preferred: NodeId(1),
            inherits: false,
        };
        let body = Body::Bootstrap {
            cluster: 1,
            nodes: vec![node(1, "a", NodeState::Active)],
            shards: (0..count).map(shard).collect(),
        };
        state.apply(RingCommand::new(1, body)).unwrap();
        state
    }

    /// A settled ring with `shards` shards, three replicas each, on nodes 1 to `nodes`.
    fn spread(shards: u32, nodes: u64) -> RingState {
        let mut state = founded(shards);
        for id in 2..=nodes {
            put(&mut state, node(id, "", NodeState::Active));
        }
        settle(&mut state, 3);
        state
    }

    #[test]
    fn a_leader_never_demotes_itself() {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let step = |now: &[u64], wanted: &[u64]| voters_step(&ids(now), &ids(wanted), NodeId(1));
        assert_eq!(step(&[1], &[1, 2, 3]), VotersStep::Set(ids(&[1, 2, 3])));
        assert_eq!(step(&[1, 2, 3], &[2, 3, 4]), VotersStep::TransferTo(ids(&[2, 3])));
        // No remaining node votes yet, so the new one is added first.
        assert_eq!(step(&[1], &[2]), VotersStep::Set(ids(&[1, 2])));
        assert_eq!(step(&[1, 2], &[2]), VotersStep::TransferTo(ids(&[2])));
    }

    pub(super) fn put(state: &mut RingState, record: NodeRecord) {
        state.apply(RingCommand::new(1, Body::PutNode(record))).unwrap();
    }

    /// Applies plans until none is left, retiring every sealed generation at once; returns the number of plans.
    pub(super) fn settle(state: &mut RingState, replicas: u32) -> usize {
        for round in 0..200 {
            let Some(shards) = shard_map(state, replicas).or_else(|| spread_one(state)) else {
                return round;
            };
            let epoch = state.map.epoch;
            state
                .apply(RingCommand::new(1, Body::SetShardMap { epoch, shards }))
                .unwrap();
            let sealed: Vec<_> = state.map.sealed.keys().copied().collect();
            assert!(sealed.len() <= MOVES_MAX);
            for key in sealed {
                state.apply(RingCommand::new(1, Body::Abandon(key))).unwrap();
            }
        }
        panic!("placement does not converge");
    }

    pub(super) fn copies(state: &RingState) -> BTreeMap<u64, usize> {
        let mut copies = BTreeMap::new();
        for member in state.map.shards.values().flat_map(|record| &record.members) {
            *copies.entry(member.0).or_default() += 1;
        }
        copies
    }

    fn leaders(state: &RingState) -> Vec<usize> {
        let mut leader_counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for record in state.map.shards.values() {
            *leader_counts.entry(record.preferred).or_default() += 1;
        }
        leader_counts.into_values().collect()
    }

    #[test]
    fn a_new_node_relieves_its_own_zone_while_another_has_as_many_replicas() {
        let mut state = founded(4);
        put(&mut state, node(2, "b", NodeState::Active));
        put(&mut state, node(3, "c", NodeState::Active));
        settle(&mut state, 3);
        put(&mut state, node(4, "b", NodeState::Active));
        settle(&mut state, 3);
        assert_eq!(copies(&state), BTreeMap::from([(1, 4), (2, 2), (3, 4), (4, 2)]));
    }

    #[test]
    fn placement_converges_evenly_as_a_cluster_grows_and_shrinks() {
        let mut state = founded(16);
        assert_eq!(settle(&mut state, 3), 0, "one node has nothing to plan");
        put(&mut state, node(2, "b", NodeState::Active));
        settle(&mut state, 3);
        assert_eq!(
            copies(&state),
            BTreeMap::from([(1, 8), (2, 8)]),
            "two nodes split the shards, without replication"
        );
        put(&mut state, node(3, "c", NodeState::Active));
        settle(&mut state, 3);
        assert_eq!(copies(&state), BTreeMap::from([(1, 16), (2, 16), (3, 16)]));
        assert!(
            leaders(&state)
                .iter()
                .all(|leader_counts| (5..=6).contains(leader_counts)),
            "{:?}",
            leaders(&state)
        );
        put(&mut state, node(4, "a", NodeState::Active));
        put(&mut state, node(5, "b", NodeState::Active));
        settle(&mut state, 3);
        assert!(
            copies(&state).values().all(|copies| (7..=16).contains(copies)),
            "{:?}",
            copies(&state)
        );
        for id in [4, 5] {
            put(
                &mut state,
                node(id, if id == 4 { "a" } else { "b" }, NodeState::Draining),
            );
        }
        settle(&mut state, 3);
        assert_eq!(copies(&state), BTreeMap::from([(1, 16), (2, 16), (3, 16)]));
        for id in [4, 5] {
            assert!(!state.map.uses(NodeId(id)));
        }
    }

    #[test]
    fn shards_are_split_one_by_one_into_equal_parts() {
        let mut state = founded(2);
        let mut splits = 0;
        while let Some(shards) = split(&state, 8) {
            let epoch = state.map.epoch;
            let former = state.map.clone();
            state
                .apply(RingCommand::new(1, Body::SetShardMap { epoch, shards }))
                .unwrap();
            assert!(split(&state, 8).is_none(), "one at a time");
            let sealed: Vec<_> = state.map.sealed.keys().copied().collect();
            assert_eq!(sealed.len(), 1);
            let new = state
                .map
                .shards
                .values()
                .filter(|record| !former.shards.values().any(|old| old == *record));
            assert!(new.clone().all(|record| record.key().may_follow(sealed[0])));
            assert_eq!(new.count(), 2);
            state.apply(RingCommand::new(1, Body::Abandon(sealed[0]))).unwrap();
            splits += 1;
        }
        assert_eq!(splits, 6);
        let mut ranges: Vec<_> = state.map.shards.values().map(|record| record.range).collect();
        ranges.sort_unstable_by_key(|range| range.first);
        let equal: Vec<_> = (0..8).map(|index| HashRange::of_shard(index, 8)).collect();
        assert_eq!(ranges, equal);
        assert!(split(&state, 4).is_none(), "splitting never merges");
    }

    #[test]
    fn replicas_are_spread_over_zones() {
        let mut state = founded(8);
        for (id, zone) in [(2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")] {
            put(&mut state, node(id, zone, NodeState::Active));
        }
        settle(&mut state, 3);
        for record in state.map.shards.values() {
            let zones: BTreeSet<_> = record.members.iter().map(|id| &*state.nodes[id].zone).collect();
            assert_eq!(zones.len(), 3, "{record:?}");
        }
        assert!(
            copies(&state).values().all(|copies| (3..=5).contains(copies)),
            "{:?}",
            copies(&state)
        );
    }

    #[test]
    fn a_node_is_replaced_only_once_it_is_marked_lost() {
        let mut state = spread(4, 4);
        assert!(shard_map(&state, 3).is_none());
        put(&mut state, node(2, "", NodeState::Lost));
        settle(&mut state, 3);
        assert!(state.map.shards.values().all(|record| record.members.len() == 3));
        assert!(!state.map.uses(NodeId(2)));
    }

    #[test]
    fn two_copies_that_are_both_needed_are_better_than_one() {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        for leaving in [NodeState::Lost, NodeState::Draining] {
            let mut state = spread(8, 3);
            put(&mut state, node(3, "", leaving));
            settle(&mut state, 3);
            assert_eq!(copies(&state), BTreeMap::from([(1, 8), (2, 8), (3, 8)]), "{leaving:?}");
            assert!(state.map.shards.values().all(|record| record.preferred != NodeId(3)));
            // A lower replica count is honoured, and a joining node fills the vacancy.
            let mut fewer = state.clone();
            settle(&mut fewer, 1);
            assert!(!fewer.map.uses(NodeId(3)), "{leaving:?}");
            put(&mut state, node(4, "", NodeState::Active));
            settle(&mut state, 3);
            assert_eq!(copies(&state), BTreeMap::from([(1, 8), (2, 8), (4, 8)]), "{leaving:?}");
        }
        // A lost voter keeps its seat; a draining voter gives it up.
        let mut state = spread(1, 3);
        let voters = |state: &RingState, now: &[u64]| ring_voters(state, &ids(now), &ids(&[1, 2, 3, 4]), None);
        put(&mut state, node(3, "", NodeState::Draining));
        assert_eq!(voters(&state, &[1, 2, 3]), ids(&[1]));
        put(&mut state, node(3, "", NodeState::Lost));
        assert_eq!(voters(&state, &[1, 2, 3]), ids(&[1, 2, 3]));
        put(&mut state, node(4, "", NodeState::Active));
        assert_eq!(voters(&state, &[1, 2, 3]), ids(&[1, 2, 4]));
    }

    #[test]
    fn three_nodes_become_one_when_one_copy_is_enough() {
        let mut state = spread(8, 3);
        assert_eq!(settle(&mut state, 1), 0, "existing replicas are kept");
        let mut voters = BTreeSet::from([1, 2, 3].map(NodeId));
        for drained in [1, 2] {
            put(&mut state, node(drained, "", NodeState::Draining));
            settle(&mut state, 1);
            assert!(!state.map.uses(NodeId(drained)));
            let ready = state.nodes.keys().copied().collect();
            voters = ring_voters(&state, &voters, &ready, None);
        }
        assert_eq!(copies(&state), BTreeMap::from([(3, 8)]));
        assert_eq!(voters, BTreeSet::from([NodeId(3)]));
    }

    /// With three of five replicas left, all three are needed; a new group of three tolerates one loss.
    #[test]
    fn fewer_copies_are_chosen_if_they_tolerate_more_losses() {
        let mut state = founded(4);
        for id in 2..=5 {
            put(&mut state, node(id, "", NodeState::Active));
        }
        settle(&mut state, 5);
        put(&mut state, node(5, "", NodeState::Lost));
        settle(&mut state, 5);
        assert!(state.map.shards.values().all(|record| record.members.len() == 5));
        put(&mut state, node(4, "", NodeState::Lost));
        settle(&mut state, 5);
        assert_eq!(copies(&state), BTreeMap::from([(1, 4), (2, 4), (3, 4)]));
    }

    #[test]
    fn generations_without_a_majority_do_not_block_moves() {
        let mut state = spread(8, 3);
        for (id, now) in [
            (4, NodeState::Active),
            (5, NodeState::Active),
            (2, NodeState::Lost),
            (3, NodeState::Lost),
        ] {
            put(&mut state, node(id, "", now));
        }
        // A generation with one remaining member stays sealed.
        while let Some(shards) = shard_map(&state, 3) {
            let epoch = state.map.epoch;
            let command = RingCommand::new(1, Body::SetShardMap { epoch, shards });
            state.apply(command).unwrap();
        }
        assert_eq!(state.map.sealed.len(), 8);
        assert_eq!(copies(&state), BTreeMap::from([(1, 8), (4, 8), (5, 8)]));
    }

    #[test]
    fn a_damaged_copy_is_replaced_by_a_new_generation_with_the_same_members() {
        let mut state = spread(2, 3);
        let keys: Vec<GroupKey> = state.map.shards.values().map(ShardRecord::key).collect();
        let shards = reopened(&state.map, &BTreeSet::from([keys[0]])).unwrap();
        let before = state.map.shards.clone();
        let epoch = state.map.epoch;
        let command = RingCommand::new(1, Body::SetShardMap { epoch, shards });
        state.apply(command).unwrap();
        let sealed: Vec<GroupKey> = state.map.sealed.keys().copied().collect();
        assert_eq!(sealed, [keys[0]]);
        for (id, record) in state.map.shards.iter() {
            assert_eq!(record.members, before[id].members);
            assert_eq!(record.key() == before[id].key(), record.key() == keys[1]);
        }
        assert_eq!(
            reopened(&state.map, &BTreeSet::from([keys[0]])),
            None,
            "a generation is replaced only once"
        );
        assert!(shard_map(&state, 3).is_none(), "no replica moves afterwards");
    }

    #[test]
    fn the_ring_has_one_three_or_five_voters_in_different_zones() {
        let mut state = founded(1);
        let ids = |range: std::ops::RangeInclusive<u64>| range.map(NodeId).collect::<BTreeSet<_>>();
        let voters = ids(1..=1);
        assert_eq!(ring_voters(&state, &voters, &ids(1..=9), None), voters);
        put(&mut state, node(2, "a", NodeState::Active));
        assert_eq!(
            ring_voters(&state, &voters, &ids(1..=9), None),
            voters,
            "two would be worse than one"
        );
        put(&mut state, node(3, "b", NodeState::Active));
        put(&mut state, node(4, "c", NodeState::Active));
        let three = BTreeSet::from([1, 3, 4].map(NodeId));
        assert_eq!(ring_voters(&state, &voters, &ids(1..=9), None), three);
        assert_eq!(
            ring_voters(&state, &three, &ids(1..=9), None),
            three,
            "the voters are stable"
        );
        // A node that is not ready gets no vote yet.
        assert_eq!(ring_voters(&state, &voters, &ids(1..=2), None), voters);
        for id in 5..=9 {
            put(&mut state, node(id, "c", NodeState::Active));
        }
        assert_eq!(ring_voters(&state, &three, &ids(1..=9), None).len(), 5);
        for (configured, wanted) in [(1, 1), (3, 3), (7, 7)] {
            assert_eq!(ring_voters(&state, &three, &ids(1..=9), Some(configured)).len(), wanted);
        }
        put(&mut state, node(3, "b", NodeState::Draining));
        assert!(!ring_voters(&state, &three, &ids(1..=9), None).contains(&NodeId(3)));
    }
}
