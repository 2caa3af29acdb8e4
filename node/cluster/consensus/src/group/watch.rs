//! Leadership and replication progress, without openraft's types.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use model::{LogIndex, NodeId};
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;

use crate::raft::{Types, index_of};

/// A group's leadership, as one node sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// `None` during an election, or before this node has heard from the leader.
    pub leader: Option<NodeId>,
    /// The term of this information. With `leader` it identifies one period of leadership.
    pub term: u64,
    /// Whether the leader is this node.
    pub is_leader: bool,
}

/// A view of [`Leadership`] that can be awaited.
#[derive(Clone)]
pub struct LeadershipWatch {
    node: NodeId,
    metrics: WatchReceiverOf<Types, RaftServerMetrics<Types>>,
    changes: watch::Receiver<()>,
}

impl LeadershipWatch {
    pub(crate) fn new(
        node: NodeId,
        metrics: WatchReceiverOf<Types, RaftServerMetrics<Types>>,
        changes: watch::Receiver<()>,
    ) -> Self {
        Self { node, metrics, changes }
    }

    /// The latest known leadership.
    pub fn current(&self) -> Leadership {
        let metrics = self.metrics.borrow_watched();
        let leader = metrics.current_leader.map(NodeId);
        let is_leader = metrics.state == ServerState::Leader && leader == Some(self.node);
        Leadership {
            leader,
            term: metrics.vote.leader_id.term,
            is_leader,
        }
    }

    /// Waits until `wanted` holds, which may be at once; `None` when the group is shut down.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(Leadership) -> bool) -> Option<Leadership> {
        loop {
            let now = self.current();
            if wanted(now) {
                return Some(now);
            }
            self.changes.changed().await.ok()?;
        }
    }

    /// Waits until the leadership differs from `known`; `None` when the group is shut down.
    pub async fn changed_from(&mut self, known: Leadership) -> Option<Leadership> {
        self.wait_for(|now| now != known).await
    }
}

impl fmt::Debug for LeadershipWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeadershipWatch")
            .field("current", &self.current())
            .finish()
    }
}

/// The state of a group on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    pub leadership: Leadership,
    /// The last entry in this node's log.
    pub last: LogIndex,
    /// The commit index, as far as this node knows.
    pub committed: LogIndex,
    /// The last applied entry.
    pub applied: LogIndex,
    /// The last entry that the snapshot on disk covers.
    pub snapshot: LogIndex,
    /// The last purged entry.
    pub purged: LogIndex,
    /// The voters, of both configurations during joint consensus.
    pub voters: BTreeSet<NodeId>,
    /// Non-voting members.
    pub learners: BTreeSet<NodeId>,
    /// The match index of each other member; only on the leader.
    pub matched: BTreeMap<NodeId, LogIndex>,
    /// The time since each member last responded; only on the leader.
    pub silent: BTreeMap<NodeId, Duration>,
    /// Whether the group is running; it stops when its storage fails.
    pub is_running: bool,
}

impl GroupStatus {
    pub(crate) fn new(metrics: &RaftMetrics<Types>) -> Self {
        let leader = metrics.current_leader.map(NodeId);
        let is_leader = metrics.state == ServerState::Leader && leader == Some(NodeId(metrics.id));
        let membership = metrics.membership_config.membership();
        let replication = metrics.replication.iter().flatten();
        let heartbeats = metrics.heartbeat.iter().flatten();
        Self {
            leadership: Leadership {
                leader,
                term: metrics.current_term,
                is_leader,
            },
            last: LogIndex(metrics.last_log_index.map_or(0, |index| index + 1)),
            committed: index_of(metrics.cluster_committed.as_ref().max(metrics.local_committed.as_ref())),
            applied: index_of(metrics.last_applied.as_ref()),
            snapshot: index_of(metrics.snapshot.as_ref()),
            purged: index_of(metrics.purged.as_ref()),
            voters: membership.voter_ids().map(NodeId).collect(),
            learners: membership.non_write_voter_ids().map(NodeId).collect(),
            matched: replication
                .map(|(node, matched)| (NodeId(*node), index_of(matched.as_ref())))
                .collect(),
            silent: heartbeats
                .map(|(node, at)| (NodeId(*node), at.as_ref().map_or(Duration::MAX, |at| at.elapsed())))
                .collect(),
            is_running: metrics.running_state.is_ok(),
        }
    }
}
