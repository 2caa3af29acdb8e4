//! The parts of a group that do not depend on its state machine, and the translation of openraft's errors.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use model::{LogIndex, NodeId};
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError};
use seeded_bugs::SeededBug;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use wal::Wal;

use super::proposal::Budget;
use super::{GroupStatus, LeadershipWatch, Raft, SNAPSHOT_RETRY};
use crate::error::{ConsensusError, Source};
use crate::log_store::LogStore;
use crate::payload::GroupId;
use crate::raft::{LogId, Types, index_of};
use crate::snapshot::SnapshotFile;

pub(crate) struct Core {
    pub(crate) id: GroupId,
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    /// Signalled by [`Core::observe`].
    pub(crate) leadership_changes: watch::Receiver<()>,
    /// Tracks the state machine, which reads the log, and its snapshot builders. They outlive openraft's core.
    pub(crate) machine: TaskTracker,
    pub(crate) machine_failure: Arc<OnceLock<String>>,
    pub(crate) log: LogStore,
    pub(crate) wal: Wal,
    pub(crate) snapshots: Arc<SnapshotFile>,
    /// Snapshots from leaders are received one at a time.
    pub(crate) receiving: tokio::sync::Mutex<()>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) node_budget: Arc<Budget>,
    /// Whether shutdown was requested; any other stop is a failure.
    pub(crate) closing: AtomicBool,
    /// This member never campaigns again.
    pub(crate) has_resigned: AtomicBool,
}

impl Core {
    /// Stops the group. When this returns, committed entries are applied and no task of the group reads the log or
    /// writes a snapshot.
    pub(crate) async fn shutdown(&self) {
        self.closing.store(true, Ordering::Release);
        if self.raft.shutdown().await.is_err() {
            tracing::warn!(group = %self.id, "the group's Raft task failed");
        }
        if !seeded_bugs::is(SeededBug::EndWhileApplying) {
            self.machine.close();
            self.machine.wait().await;
        }
    }

    /// Signals each change of leadership until the group stops, and returns its failure; `None` after a shutdown or a
    /// panic, which the panic hook reports. The future does not keep the group alive.
    ///
    /// A follower's server metrics change with every request of its leader, so only this task waits for them.
    pub(crate) fn observe(
        &self,
        leadership_changed: watch::Sender<()>,
    ) -> impl Future<Output = Option<String>> + use<> {
        let machine_failure = Arc::clone(&self.machine_failure);
        let (mut server, metrics) = (self.raft.server_metrics(), self.raft.metrics());
        async move {
            let mut known = None;
            // The metrics' sender is dropped with openraft's core.
            while server.changed().await.is_ok() {
                let server = server.borrow_watched();
                let now = Some((server.vote, server.state, server.current_leader));
                if std::mem::replace(&mut known, now) != now {
                    leadership_changed.send_replace(());
                }
            }
            let state = metrics.borrow_watched().running_state.clone();
            let fatal = state.err().filter(|fatal| !matches!(fatal, Fatal::Stopped));
            machine_failure.get().cloned().or(fatal.map(|fatal| fatal.to_string()))
        }
    }

    pub(crate) fn leadership(&self) -> LeadershipWatch {
        LeadershipWatch::new(self.node, self.raft.server_metrics(), self.leadership_changes.clone())
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        GroupStatus::new(&metrics)
    }

    /// Whether this node is the sole voter, read from Raft's state: right after opening, the metrics are not filled
    /// yet.
    pub(crate) async fn is_sole_voter(&self) -> Result<bool, ConsensusError> {
        let node = self.node.0;
        let is_only_voter = move |state: &openraft::RaftState<Types>| {
            state.membership_state.effective().membership().voter_ids().eq([node])
        };
        self.raft
            .with_raft_state(is_only_voter)
            .await
            .map_err(|fatal| self.fatal(fatal))
    }

    /// Returns the read index, once it is applied and a majority has confirmed this leader by requests that were sent
    /// after this call began.
    pub(crate) async fn read_index(&self) -> Result<LogIndex, ConsensusError> {
        let barrier = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
        let barrier = barrier.map_err(|error| match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => self.not_leader(&forward),
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => {
                ConsensusError::NoQuorum { group: self.id }
            }
            RaftError::Fatal(fatal) => self.fatal(fatal),
        })?;
        let ready = barrier.await_ready(&self.raft).await;
        let ready = ready.map_err(|fatal| self.fatal(fatal))?;
        Ok(LogIndex(ready.read_log_id().index() + 1))
    }

    pub(crate) fn may_campaign(&self) -> bool {
        !self.has_resigned.load(Ordering::Acquire)
    }

    /// Transfers leadership to the most up-to-date other voter, if any, and never campaigns again.
    pub(crate) async fn resign(&self, within: Duration) {
        let status = self.status();
        self.has_resigned.store(true, Ordering::Release);
        self.raft.runtime_config().elect(false);
        if !status.leadership.is_leader {
            return;
        }
        let others = status
            .matched
            .iter()
            .filter(|(node, _)| status.voters.contains(node) && **node != self.node);
        let Some((successor, _)) = others.max_by_key(|(_, matched)| **matched) else {
            return;
        };
        let mut leadership = self.leadership();
        if self.raft.trigger().transfer_leader(successor.0).await.is_ok()
            && tokio::time::timeout(within, leadership.wait_for(|now| !now.is_leader))
                .await
                .is_err()
        {
            tracing::warn!(group = %self.id, %successor, "leadership was not taken over in time");
        }
    }

    /// Starts an election without waiting for a timeout.
    pub(crate) async fn elect(&self) -> Result<(), ConsensusError> {
        self.raft
            .trigger()
            .elect(false)
            .await
            .map_err(|fatal| self.fatal(fatal))
    }

    pub(crate) async fn wait_for_snapshot(
        &self,
        offered: Option<LogId>,
        within: Duration,
    ) -> Result<(), ConsensusError> {
        let wanted = index_of(offered.as_ref());
        let reached = async {
            while self.status().snapshot < wanted {
                self.raft
                    .trigger()
                    .snapshot()
                    .await
                    .map_err(|fatal| self.fatal(fatal))?;
                let mut metrics = self.raft.metrics();
                let snapshot_taken = async {
                    while index_of(metrics.borrow_watched().snapshot.as_ref()) < wanted {
                        if metrics.changed().await.is_err() {
                            return Err(self.stopped());
                        }
                    }
                    Ok(())
                };
                if let Ok(snapshot_taken) = tokio::time::timeout(SNAPSHOT_RETRY, snapshot_taken).await {
                    snapshot_taken?;
                }
            }
            Ok(())
        };
        tokio::time::timeout(within, reached)
            .await
            .map_err(|_| self.timed_out("snapshot", within))?
    }

    pub(crate) fn timed_out(&self, awaited: &'static str, within: Duration) -> ConsensusError {
        let group = self.id;
        ConsensusError::TimedOut { group, awaited, within }
    }

    pub(crate) fn members_refused(&self, source: impl Into<Source>) -> ConsensusError {
        let (group, source) = (self.id, source.into());
        ConsensusError::Members { group, source }
    }

    pub(crate) fn change_error(&self, error: RaftError<Types, ClientWriteError<Types>>) -> ConsensusError {
        match error {
            RaftError::APIError(error) => self.write_error(error),
            RaftError::Fatal(fatal) => self.fatal(fatal),
        }
    }

    pub(crate) fn write_error(&self, error: ClientWriteError<Types>) -> ConsensusError {
        match error {
            ClientWriteError::ForwardToLeader(forward) => self.not_leader(&forward),
            ClientWriteError::LogEntryDiscarded(forward) => ConsensusError::OutcomeUnknown {
                group: self.id,
                leader: forward.leader_id.map(NodeId),
            },
            ClientWriteError::ChangeMembershipError(source) => self.members_refused(source),
            ClientWriteError::PreconditionFailed(source) => self.members_refused(source),
        }
    }

    pub(crate) fn not_leader(&self, forward: &ForwardToLeader<Types>) -> ConsensusError {
        match forward.reason {
            ForwardReason::LeaseExpired => ConsensusError::NoQuorum { group: self.id },
            ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => ConsensusError::NotLeader {
                group: self.id,
                leader: forward.leader_id.map(NodeId),
            },
        }
    }

    pub(crate) fn fatal(&self, fatal: Fatal<Types>) -> ConsensusError {
        match fatal {
            Fatal::Stopped => self.stopped(),
            fatal => stopped_by(self.id, &self.log, fatal),
        }
    }

    /// The error for a group that no longer runs: `Closed` after a shutdown, otherwise its failure.
    pub(crate) fn stopped(&self) -> ConsensusError {
        if self.closing.load(Ordering::Acquire) {
            return ConsensusError::Closed { group: self.id };
        }
        let state = self.raft.metrics().borrow_watched().running_state.clone();
        stopped_by(self.id, &self.log, state.err().unwrap_or(Fatal::Stopped))
    }
}

/// The error for a group that failed. openraft keeps only the text of a log error, so the typed error is taken from the
/// log store.
pub(crate) fn stopped_by(group: GroupId, log: &LogStore, fatal: Fatal<Types>) -> ConsensusError {
    match log.failure() {
        Some(source) => ConsensusError::Log { group, source },
        None => ConsensusError::Stopped {
            group,
            source: Box::new(fatal),
        },
    }
}
