//! Cluster membership: the nodes, the ring's voters, and shard placement.
//!
//! Owns [`Membership`]: this node's Raft groups, its view of the ring, and its connections to the other nodes.

pub(crate) mod clocks;
pub(crate) mod feature_level;
pub(crate) mod identity;
pub(crate) mod member_versions;
pub(crate) mod members;
pub(crate) mod peer_backoff;
pub(crate) mod placement;
pub(crate) mod reports;
pub(crate) mod ring;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use consensus::Groups;
use peer::PeerTransport;

use self::ring::RingClient;

/// Startup fails if replaying a log takes longer.
pub(crate) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

/// This node as a member of its cluster.
pub(crate) struct Membership {
    pub(crate) groups: Groups,
    pub(crate) ring: Arc<RingClient>,
    /// `None` on a standalone node.
    pub(crate) transport: Option<PeerTransport>,
}

impl Membership {
    /// The connections to the other nodes; `None` on a standalone node.
    pub(crate) fn transport(&self) -> Option<PeerTransport> {
        self.transport.clone()
    }
}

/// The directory of the Raft groups' snapshots.
pub(crate) fn snapshot_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("snapshots")
}
