//! The feature levels, by what they enable. A cluster uses no format or message above its level, so it can roll back to
//! any program that knows that level.

/// Blocks that no flush has made: imported and thinned ones.
pub const IMPORTS_AND_THINNING: u32 = 1;
/// A cluster divides its work: shards that follow the nodes, scans at the leaders, and background jobs on every node.
pub const SCALE_OUT: u32 = 2;
/// Leaders keep one snapshot for all steps of a query, comparisons have facts about peers and queues, and nodes scan for views.
pub const PINNED_SNAPSHOTS: u32 = 3;
/// A forwarded write says whether its request is small, so that the leader may hold it for others.
pub const SMALL_WRITES: u32 = PINNED_SNAPSHOTS;
/// Large merges write clustered blocks, of format 2.
pub const CLUSTERED_BLOCKS: u32 = 4;
/// The level that a peer's program must know, whatever the level of the cluster and of its stored data.
pub const OLDEST_PEER: u32 = SCALE_OUT;
/// The newest level that this program knows.
pub const NEWEST: u32 = CLUSTERED_BLOCKS;

#[cfg(test)]
mod tests {
    /// The highest level of each released minor version. A release adds its row.
    const RELEASED: [(&str, u32); 5] = [("0.1.", 1), ("0.2.", 3), ("0.3.", 3), ("0.4.", 4), ("0.5.", 4)];

    /// The operator refuses a rollback by the minor version, so a released one must keep its level.
    #[test]
    fn a_new_level_has_a_new_minor_version() {
        for (version, level) in RELEASED {
            if env!("CARGO_PKG_VERSION").starts_with(version) {
                assert_eq!(super::NEWEST, level, "raise the minor version in Cargo.toml");
            }
            assert!(super::NEWEST >= level);
        }
    }
}
