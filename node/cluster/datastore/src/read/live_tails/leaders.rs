//! The generations that a query needs, and their leaders: guessed without a message, and found by asking the members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::GroupKey;
use consensus::ring::{HashRange, ShardMap};
use futures::FutureExt as _;
use model::{LogIndex, NodeId};
use parking_lot::Mutex;
use seeded_bugs::SeededBug;
use shard::live::shard_state::Shard;
use tokio::time::Instant;

use super::quorum_loss::{QUORUM_WAIT, QuorumOf};
use super::{CONFIRM_TIMEOUT, LiveTails, LogBound, PAUSE, ended, read_local};

/// A generation that may hold live spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LiveGeneration {
    pub(crate) key: GroupKey,
    pub(crate) range: HashRange,
    pub(crate) members: BTreeSet<NodeId>,
    /// The preferred leader, if no other generation overlaps this one: its leader then has all live spans of its traces.
    pub(crate) sole_leader: Option<NodeId>,
}

impl LiveGeneration {
    /// The current and the sealed generations of a map.
    pub(crate) fn all_of(map: &ShardMap) -> impl Iterator<Item = Self> {
        let current = map.shards.values().map(|shard| {
            let is_overlapped = map.sealed.values().any(|sealed| sealed.range.overlaps(shard.range));
            Self {
                key: shard.key(),
                range: shard.range,
                members: shard.members.clone(),
                sole_leader: (!is_overlapped).then_some(shard.preferred),
            }
        });
        current.chain(map.sealed.iter().map(|(key, sealed)| Self {
            key: *key,
            range: sealed.range,
            members: sealed.members.clone(),
            sole_leader: None,
        }))
    }
}

/// The leaders that queries have found, for generations without a replica on this node.
#[derive(Default)]
pub(crate) struct LeaderHints(Mutex<BTreeMap<GroupKey, NodeId>>);

impl LiveTails {
    /// The node that probably leads the generation, if this node knows of one.
    pub(crate) fn known_leader(&self, key: GroupKey) -> Option<NodeId> {
        let of_replica = self.shards.get(key).and_then(|replica| replica.group.leader());
        of_replica.or_else(|| self.leaders.0.lock().get(&key).copied())
    }

    /// Whether queries have stopped waiting for the generation's majority.
    pub(crate) fn has_no_quorum(&self, key: GroupKey) -> bool {
        self.losses.is_prolonged(QuorumOf::Shard(key))
    }

    /// Asks all members until a majority confirms one of them. `None`: the generation was retired, or nobody was
    /// confirmed within [`QUORUM_WAIT`] of `since`, which is recorded as a loss of its quorum.
    pub(crate) async fn find_leader(&self, generation: &LiveGeneration, since: Instant) -> Option<NodeId> {
        let key = generation.key;
        // Each member is polled on its own, so that a frozen one delays no other.
        let polls = generation.members.iter().map(|member| {
            let poll = async move {
                while !self.responds(*member, key, LogBound::Confirmed).await {
                    tokio::time::sleep(PAUSE).await;
                }
                *member
            };
            poll.boxed()
        });
        let polls = polls.chain([std::future::pending().boxed()]);
        let finding = tokio::time::timeout_at(since + QUORUM_WAIT, futures::future::select_all(polls));
        let Ok((leader, ..)) = ended::unless_ended(self.ring.views(), key, finding).await? else {
            self.losses.record(QuorumOf::Shard(key), since);
            return None;
        };
        self.losses.clear(QuorumOf::Shard(key));
        let (view, mut hints) = (self.ring.ring_view(), self.leaders.0.lock());
        hints.retain(|known, _| view.state.map.range_of(*known).is_some());
        hints.insert(key, leader);
        Some(leader)
    }

    /// Whether `member` would send its log up to `bound`. No entry follows the requested index, so none is sent.
    pub(crate) async fn responds(&self, member: NodeId, key: GroupKey, bound: LogBound) -> bool {
        self.fetch(member, key, LogIndex(u64::MAX), bound).await.is_ok()
    }

    /// A generation's tail and its head epoch, if this node leads it. Waits for a new leader's replay.
    pub(crate) async fn read_as_leader(
        &self,
        generation: &LiveGeneration,
        needs_majority: bool,
    ) -> Option<(Arc<Shard>, u64)> {
        let (replica, members) = (self.shards.get(generation.key)?, generation.members.len());
        if seeded_bugs::is(SeededBug::DeposedLeaderScans) {
            return Some((
                Arc::clone(&replica.shard),
                replica.shard.head_epoch().unwrap_or_default(),
            ));
        }
        if !needs_majority {
            return Some((Arc::clone(&replica.shard), replica.shard.head_epoch()?));
        }
        let reading = async {
            while members == 1 || replica.group.is_leader() {
                match read_local(&replica, members).await {
                    Ok(read) => return Some(read),
                    Err(_) => tokio::time::sleep(PAUSE).await,
                }
            }
            None
        };
        tokio::time::timeout(CONFIRM_TIMEOUT, reading).await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use consensus::ring::{SealedGeneration, ShardRecord};
    use model::{Generation, ShardId};

    use super::*;

    #[test]
    fn only_generations_that_no_sealed_one_overlaps_have_a_sole_leader() {
        let mut map = ShardMap::default();
        for index in 0..3 {
            let record = ShardRecord {
                id: ShardId(index),
                range: HashRange::of_shard(index, 3),
                generation: Generation(2),
                members: [NodeId(7)].into(),
                preferred: NodeId(7),
                inherits: false,
            };
            map.shards.insert(record.id, record);
        }
        // The second of two former shards overlaps the last two of three.
        let former = GroupKey {
            shard: ShardId(1),
            generation: Generation(1),
        };
        let sealed = SealedGeneration {
            range: HashRange::of_shard(1, 2),
            members: [NodeId(7)].into(),
            last: None,
        };
        map.sealed.insert(former, sealed);
        let leaders = Vec::from_iter(LiveGeneration::all_of(&map).map(|generation| generation.sole_leader));
        assert_eq!(leaders, [Some(NodeId(7)), None, None, None]);
    }
}
