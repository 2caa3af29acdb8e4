//! The feature levels, by what they enable. A cluster uses no format or message above its level, so it can roll back to
//! any program that knows that level.

/// Blocks that no flush has made: imported and thinned ones.
pub const IMPORTS_AND_THINNING: u32 = 1;
/// A cluster divides its work: multiplexed peer connections, shards that follow the nodes, scans at the leaders, and
/// background jobs on every node.
pub const SCALE_OUT: u32 = 2;
/// Leaders keep one snapshot for all steps of a query, comparisons have facts about peers and queues, and nodes scan for views.
pub const PINNED_SNAPSHOTS: u32 = 3;
/// A forwarded write says whether its request is small, so that the leader may hold it for others.
pub const SMALL_WRITES: u32 = PINNED_SNAPSHOTS;
/// The newest level that this program knows.
pub const NEWEST: u32 = PINNED_SNAPSHOTS;
