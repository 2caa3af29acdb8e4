//! Partitions of the hash space, within which blocks are merged and indexed.
//!
//! A flush and a trace lookup concern one shard, so they skip the blocks and indexes of other hash ranges. That holds
//! only while merges and indexes keep the ranges apart. Partitions come from halving the hash space, and a block is placed
//! by its own extent. So they need no shard map, and blocks from before a split or a merge of shards have a place too.

use std::collections::BTreeSet;

use catalog::CatalogView;

/// One of the `2^depth` equal parts of the hash space.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HashPartition {
    depth: u32,
    number: u64,
}

impl HashPartition {
    /// The partition of a block with these `hashes`: the widest that is no wider than they are, but at most `depth_max` deep.
    /// So blocks of different shards have different partitions, also where shards are not aligned with partitions. Unknown hashes
    /// take the whole space.
    pub fn of(hashes: Option<(u64, u64)>, depth_max: u32) -> Self {
        let (first, last) = hashes.unwrap_or((0, u64::MAX));
        let width = last.saturating_sub(first);
        // A block's hashes fall slightly short of its shard's range.
        let depth = width
            .checked_add(width / 256)
            .map_or(0, |width| width.leading_zeros() + 1);
        let depth = depth.min(depth_max).min(u64::BITS);
        // The golden section, because a shard's middle is often the border of two partitions, and its blocks would alternate.
        let point = first + width / 1_000 * 382;
        let number = point.checked_shr(u64::BITS - depth).unwrap_or(0);
        Self { depth, number }
    }

    /// The first and last hash of each partition of this depth.
    pub(crate) fn ranges(depth: u32) -> impl Iterator<Item = (u64, u64)> {
        let last = u64::MAX >> depth;
        (0..1_u64 << depth).map(move |number| (number * last + number, number * last + number + last))
    }
}

/// The greatest depth at which each partition gets `per_partition` of `amount`.
pub(crate) fn depth_for(amount: u64, per_partition: u64) -> u32 {
    (amount / per_partition).checked_ilog2().unwrap_or(0)
}

/// The depth at which no partition is wider than an average shard. Deeper partitions would only separate sparse blocks.
pub fn depth_of_shards(view: &CatalogView) -> u32 {
    let shards: BTreeSet<_> = view.watermarks().map(|(group, _)| group.shard).collect();
    shards.len().next_power_of_two().ilog2()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes of a block of shard `shard` of `shards` equal ones; `slack` ten-thousandths are missing at each end.
    fn block_of(shard: u64, shards: u64, slack: (u64, u64)) -> Option<(u64, u64)> {
        let width = u64::MAX / shards;
        let part = width / 10_000;
        Some((shard * width + slack.0 * part, (shard + 1) * width - slack.1 * part))
    }

    #[test]
    fn each_shard_has_one_partition_of_its_own() {
        for shards in [2u64, 3, 6, 12, 16, 100, 128] {
            let depth = shards.next_power_of_two().ilog2();
            let partitions =
                |slack| (0..shards).map(move |shard| HashPartition::of(block_of(shard, shards, slack), depth));
            assert!(partitions((1, 3)).eq(partitions((3, 1))), "{shards}");
            let wider = [None, block_of(0, shards / 2, (1, 1))].map(|hashes| HashPartition::of(hashes, depth));
            assert!(
                partitions((1, 1)).all(|partition| !wider.contains(&partition)),
                "{shards}"
            );
            assert_eq!(partitions((1, 1)).collect::<BTreeSet<_>>().len() as u64, shards);
        }
    }

    #[test]
    fn shallow_partitions_join_neighbouring_shards() {
        let numbers = |depth| (0..6).map(move |shard| HashPartition::of(block_of(shard, 6, (1, 1)), depth).number);
        assert!(numbers(0).eq([0; 6]) && numbers(1).eq([0, 0, 0, 1, 1, 1]));
    }
}
