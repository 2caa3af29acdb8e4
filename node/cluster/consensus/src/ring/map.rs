//! Hash sharding by explicit ranges, in place of consistent hashing. The shard map has each shard's hash range and
//! members, and the sealed generations that are not yet retired.

use std::collections::{BTreeMap, BTreeSet};

use catalog::GroupKey;
use model::{Generation, LogIndex, NodeId, ShardId};

use super::command::RingCommandError;

/// Maximum number of shards. 512 shards suffice for 50 million spans per second.
pub const SHARDS_MAX: usize = 4_096;
/// Maximum number of members of one shard.
pub const MEMBERS_MAX: usize = 7;

/// Placement hashes from `first` to `last`, both included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashRange {
    pub first: u64,
    pub last: u64,
}

impl HashRange {
    pub fn contains(self, hash: u64) -> bool {
        self.first <= hash && hash <= self.last
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// The share of shard `index` when the space is split into `count` equal ranges, as [`ShardId::of`] does.
    pub fn of_shard(index: u32, count: u32) -> Self {
        let bound = |index: u32| (u128::from(index) << 64).div_ceil(u128::from(count));
        let last = bound(index + 1) - 1;
        Self {
            first: u64::try_from(bound(index)).unwrap_or(u64::MAX),
            last: u64::try_from(last).unwrap_or(u64::MAX),
        }
    }
}

/// A shard and its current generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardRecord {
    pub id: ShardId,
    /// The hashes that the shard owns.
    pub range: HashRange,
    /// The current generation.
    pub generation: Generation,
    /// The voters of the current generation; fixed for its lifetime.
    pub members: BTreeSet<NodeId>,
    /// The preferred leader; one of the members.
    pub preferred: NodeId,
    /// Always false: no generation takes over its predecessor's deduplication set. Part of format version 1.
    pub inherits: bool,
}

impl ShardRecord {
    /// The shard with its generation.
    pub fn key(&self) -> GroupKey {
        GroupKey {
            shard: self.id,
            generation: self.generation,
        }
    }
}

/// A generation that was replaced in the map but may still hold entries that no block covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedGeneration {
    /// The hashes that the generation owned.
    pub range: HashRange,
    /// The nodes that hold its log.
    pub members: BTreeSet<NodeId>,
    /// The final entry; `None` until its seal is known to be committed.
    pub last: Option<LogIndex>,
}

/// The shard map. Its epoch increases with every change, so that a stale copy is detected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardMap {
    /// 0 before the ring is bootstrapped.
    pub epoch: u64,
    /// The current generations.
    pub shards: BTreeMap<ShardId, ShardRecord>,
    /// Former generations that queries must still read.
    pub sealed: BTreeMap<GroupKey, SealedGeneration>,
    /// The highest generation number used by each shard, including shards that no longer exist.
    pub(crate) newest: BTreeMap<ShardId, Generation>,
}

impl ShardMap {
    /// The shard that owns a placement hash; `None` before the ring is bootstrapped.
    pub fn shard_of(&self, hash: u64) -> Option<&ShardRecord> {
        self.shards.values().find(|shard| shard.range.contains(hash))
    }

    /// The hash range that a generation owns, or owned before it was sealed; `None` when the map does not name it.
    pub fn range_of(&self, key: GroupKey) -> Option<HashRange> {
        let current = self.shards.get(&key.shard).filter(|shard| shard.key() == key);
        let sealed = || self.sealed.get(&key).map(|sealed| sealed.range);
        current.map(|shard| shard.range).or_else(sealed)
    }

    /// Every generation that may hold entries outside blocks: the current ones and the sealed ones.
    pub fn live_generations(&self) -> impl Iterator<Item = (GroupKey, &BTreeSet<NodeId>)> {
        let current = self.shards.values().map(|shard| (shard.key(), &shard.members));
        current.chain(self.sealed.iter().map(|(key, sealed)| (*key, &sealed.members)))
    }

    /// Whether the generation has existed and is neither current nor sealed any more. False for a generation that is
    /// newer than this map.
    pub fn has_retired(&self, key: GroupKey) -> bool {
        self.has_replaced(key) && !self.sealed.contains_key(&key)
    }

    /// Whether the generation has existed and is no longer current.
    pub fn has_replaced(&self, key: GroupKey) -> bool {
        self.newest
            .get(&key.shard)
            .is_some_and(|newest| *newest >= key.generation)
            && self.shards.get(&key.shard).is_none_or(|shard| shard.key() != key)
    }

    /// A generation number that is higher than any that a shard has used.
    pub fn unused_generation(&self) -> Generation {
        Generation(self.newest.values().max().map_or(0, |newest| newest.0) + 1)
    }

    /// Whether the node is a member of a current or sealed generation.
    pub fn uses(&self, node: NodeId) -> bool {
        self.live_generations().any(|(_, members)| members.contains(&node))
    }

    /// Replaces the entire map and returns the new generations. Unchanged shards keep their generation; all others need
    /// a generation number that was never used.
    pub(crate) fn replace(
        &mut self,
        shards: Vec<ShardRecord>,
        is_node: impl Fn(NodeId) -> bool,
    ) -> Result<Vec<GroupKey>, RingCommandError> {
        check_partition(&shards)?;
        let mut next = BTreeMap::new();
        let mut opened = Vec::new();
        for shard in shards {
            let members_ok = !shard.members.is_empty()
                && shard.members.len() <= MEMBERS_MAX
                && shard.members.contains(&shard.preferred)
                && shard.members.iter().all(|member| is_node(*member));
            if !members_ok {
                return Err(RingCommandError::BadMembers { shard: shard.id });
            }
            let is_unchanged = self.shards.get(&shard.id).is_some_and(|now| {
                (now.range, now.generation, &now.members) == (shard.range, shard.generation, &shard.members)
            });
            if !is_unchanged {
                let newest = self.newest.get(&shard.id).copied().unwrap_or_default();
                if shard.generation <= newest {
                    return Err(RingCommandError::GenerationUsed {
                        shard: shard.id,
                        newest,
                    });
                }
                opened.push(shard.key());
            }
            if next.insert(shard.id, shard.clone()).is_some() {
                return Err(RingCommandError::BadPartition);
            }
        }
        for (id, old) in &self.shards {
            if next.get(id).is_none_or(|new| new.generation != old.generation) {
                let sealed = SealedGeneration {
                    range: old.range,
                    members: old.members.clone(),
                    last: None,
                };
                self.sealed.insert(old.key(), sealed);
            }
        }
        for key in &opened {
            self.newest.insert(key.shard, key.generation);
        }
        self.shards = next;
        self.epoch += 1;
        Ok(opened)
    }

    /// Records `last` as the final entry of a former generation.
    pub(crate) fn seal(&mut self, key: GroupKey, last: LogIndex) -> Result<(), RingCommandError> {
        let sealed = self.sealed.get_mut(&key).ok_or(RingCommandError::NotSealed { key })?;
        match sealed.last {
            Some(known) if known != last => Err(RingCommandError::SealedElsewhere { key, last: known }),
            _ => {
                sealed.last = Some(last);
                Ok(())
            }
        }
    }
}

/// Checks that the ranges cover every hash exactly once.
fn check_partition(shards: &[ShardRecord]) -> Result<(), RingCommandError> {
    if shards.is_empty() || shards.len() > SHARDS_MAX {
        return Err(RingCommandError::BadPartition);
    }
    let mut ranges: Vec<HashRange> = shards.iter().map(|shard| shard.range).collect();
    ranges.sort_unstable_by_key(|range| range.first);
    let mut next = Some(0);
    for range in ranges {
        if next != Some(range.first) || range.last < range.first {
            return Err(RingCommandError::BadPartition);
        }
        next = range.last.checked_add(1);
    }
    if next.is_some() {
        Err(RingCommandError::BadPartition)
    } else {
        Ok(())
    }
}
