//! The handle of one Raft group: propose, linearizable read (ReadIndex), watch leadership, compact the log.
//!
//! Owned by the caller that opened it through [`crate::Groups`]; clones share it. Invariants:
//! - [`Group::propose`] returns after the entry is synced on a majority and applied locally.
//! - After a timeout, a change of leader or a stop, the entry may be committed anyway, so the caller must deduplicate
//!   its retries.
//! - No bytes are accepted without a share of the budgets of the group and the node.
//! - Entries leave the log only in [`Group::snapshot_and_purge`], and only below a snapshot that is on disk.
//!
//! Out of scope: how peers are reached ([`crate::network`]), the meaning of entries ([`crate::Machine`]), leader
//! placement.

mod core;
mod inbound;
mod members;
pub(crate) mod proposal;
mod watch;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use model::{LogIndex, NodeId};
use openraft::EntryPayload;
use openraft::metrics::WaitError;
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;

pub(crate) use self::core::{Core, stopped_by};
use self::proposal::{Permit, ProposalResponder};
pub use self::watch::{GroupStatus, Leadership, LeadershipWatch};
use crate::error::ConsensusError;
use crate::log_store::first_above;
use crate::payload::{AppliedPosition, GroupId, Payload};
use crate::raft::{Types, index_of, raft_index};
use crate::state_machine::{Machine, StateMachine};

/// Maximum entry size. The proposer splits larger requests.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;
/// Maximum bytes of proposals in flight per group.
pub const GROUP_IN_FLIGHT_BYTES_MAX: usize = 32 << 20;
/// Maximum bytes of proposals in flight in all groups of a node.
pub const NODE_IN_FLIGHT_BYTES_MAX: usize = 256 << 20;
/// An entry's overhead beyond its data: headers in memory, log and messages. Keeps a flood of empty entries bounded.
const ENTRY_OVERHEAD_BYTES: usize = 512;
/// How long to wait for a snapshot before triggering it again; openraft ignores a trigger while it builds a snapshot.
const SNAPSHOT_RETRY: Duration = Duration::from_millis(200);

pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

/// A handle of one Raft group with the state machine `M`.
pub struct Group<M> {
    pub(crate) core: Arc<Core>,
    machine: PhantomData<fn() -> M>,
}

impl<M> Clone for Group<M> {
    fn clone(&self) -> Self {
        Self {
            core: self.core.clone(),
            machine: PhantomData,
        }
    }
}

impl<M> fmt::Debug for Group<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("id", &self.core.id)
            .field("node", &self.core.node)
            .finish()
    }
}

/// A submitted proposal whose outcome is not known yet.
///
/// Cancel: dropping this value discards the outcome but does not withdraw the entry.
#[derive(Debug)]
pub struct PendingProposal<M> {
    group: Group<M>,
    outcome: oneshot::Receiver<ClientWriteResult<Types>>,
}

impl<M: Machine> PendingProposal<M> {
    /// Waits until the entry is committed and applied locally.
    ///
    /// Errors: see [`Group::propose`]. It may wait for as long as there is no majority: set a deadline.
    pub async fn outcome(self) -> Result<(LogIndex, M::Response), ConsensusError> {
        let core = &self.group.core;
        let written = self.outcome.await.map_err(|_| core.stopped())?;
        let written = written.map_err(|error| core.write_error(error))?;
        let typed = written.data.0.and_then(|erased| erased.downcast::<M::Response>().ok());
        let response = typed.expect("a normal entry has a response of this group's state machine");
        Ok((index_of(Some(&written.log_id)), *response))
    }
}

impl<M> Group<M> {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self {
            core,
            machine: PhantomData,
        }
    }

    pub fn id(&self) -> GroupId {
        self.core.id
    }

    /// This member's node.
    pub fn node(&self) -> NodeId {
        self.core.node
    }
}

impl<M: Machine> Group<M> {
    /// Commits an entry; returns its index and the state machine's response.
    ///
    /// Errors: `Rejected` (larger than [`ENTRY_BYTES_MAX`]), `Throttled` (a budget or the log is full), `NotLeader`,
    /// `Unavailable` (no majority, also on a leader that was just elected and has not heard from one yet; or the leader
    /// changed while the entry was in flight), `Fenced` (closed).
    ///
    /// Cancel: the entry may be committed anyway.
    pub async fn propose(&self, payload: Payload) -> Result<(LogIndex, M::Response), ConsensusError> {
        self.submit(payload).await?.outcome().await
    }

    /// Submits an entry without waiting for its commit. Entries enter the log in the order of submission.
    pub async fn submit(&self, payload: Payload) -> Result<PendingProposal<M>, ConsensusError> {
        let core = &self.core;
        let bytes = payload.data().len();
        if bytes > ENTRY_BYTES_MAX {
            return Err(ConsensusError::EntryTooLarge {
                bytes,
                bytes_max: ENTRY_BYTES_MAX,
            });
        }
        let cost = bytes + ENTRY_OVERHEAD_BYTES;
        let permit = Permit::take(core.id, &core.budget, &core.node_budget, cost)?;
        if !payload.is_control() {
            core.wal
                .admit_with_in_flight(cost, core.node_budget.in_flight_bytes())
                .map_err(|source| ConsensusError::LogThrottled { source })?;
        }
        let (responder, outcome) = ProposalResponder::new(permit);
        core.raft
            .client_write_ff(payload, Some(responder))
            .await
            .map_err(|fatal| core.fatal(fatal))?;
        Ok(PendingProposal {
            group: self.clone(),
            outcome,
        })
    }

    /// Waits until everything acknowledged before this call is applied locally, and returns that read index.
    ///
    /// Takes one round trip to a majority, shared by all waiting calls. A newly elected leader also waits for the
    /// entries of its predecessors.
    pub async fn read_index(&self) -> Result<LogIndex, ConsensusError> {
        self.core.read_index().await
    }

    /// Returns the committed entries in `(after, upto]`, oldest first and up to about `bytes_max`, and the last index
    /// that was read. Entries without payload are skipped but advance that index.
    ///
    /// `upto` must not exceed the applied index; any index passed to [`Machine::publish`] is safe.
    ///
    /// Errors: `Rejected` when entries above `after` were purged.
    pub fn committed_entries(
        &self,
        after: LogIndex,
        upto: LogIndex,
        bytes_max: usize,
    ) -> Result<(Vec<(AppliedPosition, Payload)>, LogIndex), ConsensusError> {
        let core = &self.core;
        let status = core.status();
        if after < status.purged {
            return Err(ConsensusError::Purged {
                group: core.id,
                purged: status.purged,
            });
        }
        let read = core.log.read(first_above(after), first_above(upto), bytes_max);
        let entries = read.map_err(|source| match core.log.failure() {
            Some(source) => ConsensusError::Log { group: core.id, source },
            None => ConsensusError::Stopped {
                group: core.id,
                source: Box::new(source),
            },
        })?;
        let starts_at_requested_index = entries
            .first()
            .is_some_and(|entry| entry.log_id.index == first_above(after));
        if !starts_at_requested_index && after < upto {
            // The entries were purged between the two reads, or the group was dropped with its log: without an error
            // the caller would retry for ever.
            return Err(ConsensusError::Purged {
                group: core.id,
                purged: core.status().purged,
            });
        }
        let reached = entries.last().map_or(after, |entry| index_of(Some(&entry.log_id)));
        let own = core.log.own_entries(core.node);
        let with_payload = entries.into_iter().filter_map(|entry| match entry.payload {
            EntryPayload::Normal(payload) => {
                let at = AppliedPosition {
                    index: index_of(Some(&entry.log_id)),
                    term: entry.log_id.leader_id.term,
                    is_own: own.has(&entry.log_id),
                };
                Some((at, payload))
            }
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        Ok((with_payload.collect(), reached))
    }

    /// Takes a snapshot if the state machine has newer state, and purges the log up to `upto`, as far as the snapshot
    /// covers it. Returns the snapshot's index.
    ///
    /// Every member compacts its own log. Entries above `upto` but below the snapshot stay readable.
    pub async fn snapshot_and_purge(&self, upto: LogIndex, within: Duration) -> Result<LogIndex, ConsensusError> {
        let core = &self.core;
        let offered = core
            .raft
            .with_state_machine(|machine| {
                let offered = machine.offered_snapshot();
                Box::pin(async move { offered })
            })
            .await
            .map_err(|fatal| core.fatal(fatal))?;
        core.wait_for_snapshot(offered, within).await?;
        if let Some(upto) = raft_index(upto) {
            core.raft
                .trigger()
                .purge_log(upto)
                .await
                .map_err(|fatal| core.fatal(fatal))?;
        }
        Ok(core.status().snapshot)
    }

    /// Takes a snapshot and purges the whole log if more than `entries_max` entries were applied since the last
    /// snapshot, or if they keep the WAL from reusing its space; returns whether it did. Call it periodically for a group whose
    /// log is not read, such as the ring.
    pub async fn compact_log(&self, entries_max: u64, within: Duration) -> Result<bool, ConsensusError> {
        let status = self.status();
        let entries = status.applied.0.saturating_sub(status.snapshot.0);
        if entries <= entries_max && !self.core.log.pins_the_wal() {
            return Ok(false);
        }
        self.snapshot_and_purge(status.applied, within).await?;
        Ok(true)
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.leadership().current().leader
    }

    /// Whether this node leads. A leader that lost its majority finds out within an election timeout; only
    /// [`Group::read_index`] and [`Group::propose`] prove leadership.
    pub fn is_leader(&self) -> bool {
        self.leadership().current().is_leader
    }

    /// The log that this group shares with the node's others.
    pub fn wal(&self) -> &wal::Wal {
        &self.core.wal
    }

    /// A watch on leadership changes.
    pub fn leadership(&self) -> LeadershipWatch {
        self.core.leadership()
    }

    /// The group's log positions and members on this node.
    pub fn status(&self) -> GroupStatus {
        self.core.status()
    }

    /// Waits until the state machine has caught up with every entry that this node may have applied before its restart.
    /// Await it once before serving. Needs a leader, hence a majority.
    pub async fn wait_recovered(&self, within: Duration) -> Result<(), ConsensusError> {
        let core = &self.core;
        match core.raft.wait_for_recovery(Some(within)).await {
            Ok(_) => Ok(()),
            Err(WaitError::Timeout(..)) => Err(core.timed_out("recovery", within)),
            Err(WaitError::ShuttingDown) => Err(core.stopped()),
        }
    }

    /// Transfers leadership to `to`, which must be a voter, and waits until `to` is the leader.
    pub async fn transfer_leader(&self, to: NodeId, within: Duration) -> Result<(), ConsensusError> {
        let core = &self.core;
        let now = self.leadership().current();
        if now.leader == Some(to) {
            return Ok(());
        }
        if !now.is_leader {
            return Err(ConsensusError::NotLeader {
                group: core.id,
                leader: now.leader,
            });
        }
        core.raft
            .trigger()
            .transfer_leader(to.0)
            .await
            .map_err(|fatal| core.fatal(fatal))?;
        let mut leadership = self.leadership();
        let changed = tokio::time::timeout(within, leadership.wait_for(|now| now.leader == Some(to))).await;
        match changed {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(core.stopped()),
            Err(_) => Err(core.timed_out("transfer of leadership", within)),
        }
    }

    /// The corruption in this member's copy of the log; `None` while every read succeeded. The group may continue: a
    /// follower rarely reads, and the entry may be purged before it is needed.
    pub fn damage(&self) -> Option<ConsensusError> {
        let source = self.core.log.failure()?;
        let group = self.core.id;
        (source.kind() == wal::ErrorKind::Corrupt).then_some(ConsensusError::Log { group, source })
    }

    /// Transfers leadership if another voter can take it, and never campaigns again. The member still votes and keeps
    /// the log.
    pub async fn step_down(&self, within: Duration) {
        self.core.resign(within).await;
    }
}

#[cfg(test)]
mod tests;
