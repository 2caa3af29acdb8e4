//! Errors of a Raft group, classified by the caller's next step.

use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use model::{LogIndex, NodeId};
use wal::WalError;

use crate::codec::CodecError;
use crate::payload::GroupId;

/// A boxed error from another crate.
pub type Source = Box<dyn Error + Send + Sync + 'static>;

/// How to handle a [`ConsensusError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Fix the request; it would fail again.
    Rejected,
    /// Slow down; nothing was accepted.
    Throttled,
    /// Send the request to the named leader; nothing was accepted.
    NotLeader,
    /// Retry later; a proposal may have been committed anyway.
    Unavailable,
    /// Repair from a peer: data that was durable is corrupt or missing.
    Corrupt,
    /// Stop: the group is closed on this node, and another owner took over.
    Fenced,
    /// A bug, or a disk that failed; the group has stopped.
    Internal,
}

/// An error of a Raft group.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    /// The entry exceeds the maximum size.
    #[error("entry of {bytes} bytes exceeds the maximum of {bytes_max}")]
    EntryTooLarge { bytes: usize, bytes_max: usize },
    /// The group's budget of uncommitted bytes is used up.
    #[error("group {group} has {in_flight_bytes} of {bytes_max} bytes in flight")]
    GroupThrottled {
        group: GroupId,
        in_flight_bytes: usize,
        bytes_max: usize,
    },
    /// The node's budget of uncommitted bytes is used up.
    #[error("node has {in_flight_bytes} of {bytes_max} bytes in flight")]
    NodeThrottled { in_flight_bytes: usize, bytes_max: usize },
    /// The WAL or its queue is full.
    #[error("the log takes no more entries now")]
    LogThrottled { source: WalError },
    /// Another member leads, or the leader is unknown (`None`).
    #[error("group {group} is led by {leader:?}")]
    NotLeader { group: GroupId, leader: Option<NodeId> },
    /// The leader changed while the entry was in flight; it may or may not be committed.
    #[error("group {group} changed its leader while the entry was in flight")]
    OutcomeUnknown { group: GroupId, leader: Option<NodeId> },
    /// No majority could be reached.
    #[error("group {group} has no majority")]
    NoQuorum { group: GroupId },
    #[error("group {group}: {awaited} did not happen within {within:?}")]
    TimedOut {
        group: GroupId,
        awaited: &'static str,
        within: Duration,
    },
    /// The group is not open on this node.
    #[error("group {group} is not open here")]
    NotOpen { group: GroupId },
    #[error("group {group} is open already")]
    AlreadyOpen { group: GroupId },
    /// The group was shut down.
    #[error("group {group} is closed")]
    Closed { group: GroupId },
    /// The shard number or generation does not fit the log's group key.
    #[error("group {group} has a number out of range")]
    GroupOutOfRange { group: GroupId },
    /// The membership change was refused.
    #[error("change of members of group {group} was refused")]
    Members { group: GroupId, source: Source },
    /// The change would remove the leader from the voters.
    #[error("the leader of group {group} must transfer leadership before it is removed from the voters")]
    OwnVote { group: GroupId },
    /// The requested entries were purged.
    #[error("group {group} has purged entries up to {purged}")]
    Purged { group: GroupId, purged: LogIndex },
    /// The heartbeat and election timeouts contradict each other.
    #[error("bad timing")]
    Timing { source: Source },
    /// A snapshot file could not be read or written.
    #[error("snapshot {path}")]
    Snapshot { path: PathBuf, source: io::Error },
    /// The log was purged up to a snapshot that is missing.
    #[error("group {group} was purged up to {purged}, its snapshot reaches only {snapshot}")]
    SnapshotMissing {
        group: GroupId,
        purged: LogIndex,
        snapshot: LogIndex,
    },
    /// Stored bytes cannot be decoded.
    #[error("group {group}: stored bytes do not decode")]
    Codec { group: GroupId, source: CodecError },
    /// The group's log is damaged, so a vote or an acknowledged entry may be lost. This member must not take part in
    /// Raft.
    #[error("group {group} lost durable records: its part of the log is damaged")]
    LostPromise { group: GroupId },
    /// The log failed, and the group stopped.
    #[error("log of group {group} failed")]
    Log { group: GroupId, source: WalError },
    /// The group stopped because its storage failed or its state machine could not decode a committed entry.
    #[error("group {group} has stopped")]
    Stopped { group: GroupId, source: Source },
}

impl ConsensusError {
    /// Classifies the error for the caller.
    pub fn kind(&self) -> Kind {
        match self {
            Self::EntryTooLarge { .. }
            | Self::Members { .. }
            | Self::OwnVote { .. }
            | Self::Timing { .. }
            | Self::GroupOutOfRange { .. }
            | Self::Purged { .. }
            | Self::AlreadyOpen { .. } => Kind::Rejected,
            Self::GroupThrottled { .. } | Self::NodeThrottled { .. } | Self::LogThrottled { .. } => Kind::Throttled,
            Self::NotLeader { .. } => Kind::NotLeader,
            Self::OutcomeUnknown { .. } | Self::NoQuorum { .. } | Self::TimedOut { .. } | Self::NotOpen { .. } => {
                Kind::Unavailable
            }
            Self::Closed { .. } => Kind::Fenced,
            Self::Codec { .. } | Self::LostPromise { .. } | Self::SnapshotMissing { .. } => Kind::Corrupt,
            Self::Log { source, .. } => match source.kind() {
                wal::ErrorKind::Corrupt => Kind::Corrupt,
                // Includes a full log, on which openraft stops the group. `propose` refuses long before that.
                _ => Kind::Internal,
            },
            Self::Snapshot { source, .. } if source.kind() == io::ErrorKind::InvalidData => Kind::Corrupt,
            Self::Snapshot { .. } | Self::Stopped { .. } => Kind::Internal,
        }
    }
}
