//! Adapts our state machine trait to openraft's.
//!
//! A [`Machine`] is a synchronous object that applies committed entries in order, once each. This adapter feeds it runs
//! (batches) of entries and yields to the runtime between them. Proposals complete only after the machine has published
//! a run to its readers, so that a proposer can read its own writes.
//!
//! A snapshot may describe an older state than the one applied ([`SnapshotPoint::At`]): a shard's snapshot is taken at
//! its flush watermark and the log keeps the live tail above it. To label such a snapshot, [`History`] records which
//! leader wrote which range since the last snapshot, and which membership was in force.

use std::any::Any;
use std::error::Error;
use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use model::{LogIndex, NodeId};
use openraft::EntryPayload;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::log_store::{EntryCache, LogStore, OwnEntries};
use crate::payload::{AppliedPosition, GroupId, Payload};
use crate::raft::{Entry, LeaderId, LogId, Snapshot, SnapshotMeta, StoredMembership, Types, index_of};
use crate::snapshot::SnapshotFile;

/// A run ends after this many bytes, on which a decoding state machine spends about 2 ms.
const RUN_BYTES: usize = 512 << 10;
/// A run also ends after this many entries.
const RUN_ENTRIES: usize = 64;

/// The replicated state machine of a group.
///
/// Called from one task at a time, always in log order. After a restart the machine is new: it gets
/// [`Machine::install`] with the last snapshot if there is one, then every committed entry above it again.
pub trait Machine: Send + 'static {
    /// The result type of [`crate::Group::propose`].
    type Response: Send + Sync + 'static;

    /// Applies one committed entry. Must depend only on the state and the arguments.
    ///
    /// An error stops the group permanently on every member, so it is only for entries that cannot be decoded, such as
    /// those of a newer version. A command that is decoded but refused yields a response.
    fn apply(&mut self, at: AppliedPosition, payload: Payload) -> Result<Self::Response, MachineError>;

    /// Makes everything up to `applied` visible to readers; called after every run of entries, before their proposals
    /// complete, and after [`Machine::install`]. `applied` also counts entries that carry no payload.
    fn publish(&mut self, applied: LogIndex) {
        let _ = applied;
    }

    /// The state to persist. The log may then be purged up to its point.
    fn snapshot(&self) -> MachineSnapshot;

    /// Replaces the state with a snapshot that was taken at `at`.
    fn install(&mut self, at: LogIndex, state: Bytes) -> Result<(), MachineError>;
}

/// A state machine's snapshot at some index of its log.
#[derive(Debug, Clone)]
pub struct MachineSnapshot {
    /// The entries that the snapshot covers.
    pub point: SnapshotPoint,
    /// The state, in the state machine's own versioned encoding.
    pub state: Bytes,
}

/// Which entries a snapshot contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotPoint {
    /// All applied entries.
    Applied,
    /// The entries up to this index and none above; must not exceed the applied index. Index 0 means that there is
    /// nothing to keep yet.
    At(LogIndex),
}

/// A committed entry or a snapshot that the state machine cannot decode.
#[derive(Debug, thiserror::Error)]
#[error("the state machine failed")]
pub struct MachineError(#[source] pub Box<dyn Error + Send + Sync + 'static>);

/// A response whose type only the group's handle knows. `None` for entries without payload.
#[derive(Debug)]
pub(crate) struct ErasedResponse(pub(crate) Option<Box<dyn Any + Send + Sync>>);

/// A state machine whose response type is erased, so that openraft is compiled once for all groups.
pub(crate) trait ErasedMachine: Send {
    fn apply(&mut self, at: AppliedPosition, payload: Payload) -> Result<ErasedResponse, MachineError>;
    fn publish(&mut self, applied: LogIndex);
    fn snapshot(&self) -> MachineSnapshot;
    fn install(&mut self, at: LogIndex, state: Bytes) -> Result<(), MachineError>;
}

impl<M: Machine> ErasedMachine for M {
    fn apply(&mut self, at: AppliedPosition, payload: Payload) -> Result<ErasedResponse, MachineError> {
        let response = Machine::apply(self, at, payload)?;
        Ok(ErasedResponse(Some(Box::new(response))))
    }

    fn publish(&mut self, applied: LogIndex) {
        Machine::publish(self, applied);
    }

    fn snapshot(&self) -> MachineSnapshot {
        Machine::snapshot(self)
    }

    fn install(&mut self, at: LogIndex, state: Bytes) -> Result<(), MachineError> {
        Machine::install(self, at, state)
    }
}

/// The leaders and memberships by log index, from the last snapshot to the last applied entry.
#[derive(Debug, Default)]
struct History {
    /// (first openraft index, leader), ascending. Grows by one per change of leader.
    leaders: Vec<(u64, LeaderId)>,
    /// Memberships in force, ascending by their own position. The first may be older than the snapshot.
    memberships: Vec<StoredMembership>,
}

impl History {
    fn note(&mut self, entry: &Entry) {
        if self
            .leaders
            .last()
            .is_none_or(|(_, leader)| *leader != entry.log_id.leader_id)
        {
            self.leaders.push((entry.log_id.index, entry.log_id.leader_id));
        }
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.memberships
                .push(StoredMembership::new(Some(entry.log_id), membership.clone()));
        }
    }

    fn restart(&mut self, meta: &SnapshotMeta) {
        self.leaders = meta.last_log_id.iter().map(|id| (id.index, id.leader_id)).collect();
        self.memberships = vec![meta.last_membership.clone()];
    }

    /// The position in `leaders` of the leader that wrote this entry.
    fn leader_at(&self, raft_index: u64) -> Option<usize> {
        self.leaders
            .partition_point(|(first, _)| *first <= raft_index)
            .checked_sub(1)
    }

    /// The position in `memberships` of the membership in force at this entry.
    fn membership_at(&self, raft_index: u64) -> Option<usize> {
        let has_begun = |membership: &&StoredMembership| membership.log_id().is_none_or(|id| id.index <= raft_index);
        self.memberships.iter().take_while(has_begun).count().checked_sub(1)
    }

    fn log_id(&self, raft_index: u64) -> Option<LogId> {
        let (_, leader) = self.leaders[self.leader_at(raft_index)?];
        Some(LogId::new(leader, raft_index))
    }

    fn membership(&self, raft_index: u64) -> StoredMembership {
        let in_force = self.membership_at(raft_index).map(|at| self.memberships[at].clone());
        in_force.unwrap_or_default()
    }

    /// Drops the history below a snapshot.
    fn trim(&mut self, raft_index: u64) {
        self.leaders.drain(..self.leader_at(raft_index).unwrap_or(0));
        self.memberships.drain(..self.membership_at(raft_index).unwrap_or(0));
    }
}

/// The adapter: one per group, owned by openraft's worker task.
pub(crate) struct StateMachine {
    group: GroupId,
    /// A mutex only because openraft requires `Sync`; it is never contended.
    machine: Mutex<Box<dyn ErasedMachine>>,
    applied: Option<LogId>,
    history: History,
    file: Arc<SnapshotFile>,
    cache: Arc<EntryCache>,
    /// Makes the group's shutdown wait for this state machine and its snapshots.
    alive: Option<TaskTrackerToken>,
    /// See [`crate::GroupsOptions::apply_paused`].
    paused: Option<watch::Receiver<bool>>,
    own: Option<OwnEntries>,
    log: Option<LogStore>,
    failure: Arc<OnceLock<String>>,
}

impl StateMachine {
    pub(crate) fn new(
        group: GroupId,
        machine: Box<dyn ErasedMachine>,
        file: Arc<SnapshotFile>,
        cache: Arc<EntryCache>,
    ) -> Self {
        Self {
            group,
            machine: Mutex::new(machine),
            applied: None,
            history: History::default(),
            file,
            cache,
            alive: None,
            paused: None,
            own: None,
            log: None,
            failure: Arc::default(),
        }
    }

    /// The machine's error, once it has failed. openraft loses it if its core sees the worker's end before the worker's report.
    pub(crate) fn failure(&self) -> Arc<OnceLock<String>> {
        Arc::clone(&self.failure)
    }

    /// Loads deferred payloads from `log`, and enables [`AppliedPosition::is_own`] for the entries that `node` proposed.
    pub(crate) fn with_log(mut self, log: &LogStore, node: NodeId) -> Self {
        self.own = Some(log.own_entries(node));
        self.log = Some(log.clone());
        self
    }

    /// Makes `tasks` wait for this state machine, and pauses applying while `paused` is true.
    pub(crate) fn tracked_by(mut self, tasks: &TaskTracker, paused: Option<watch::Receiver<bool>>) -> Self {
        self.alive = Some(tasks.token());
        self.paused = paused;
        self
    }

    fn apply_entry(&mut self, entry: Entry) -> io::Result<ErasedResponse> {
        self.history.note(&entry);
        let log_id = entry.log_id;
        let response = match entry.payload {
            EntryPayload::Blank | EntryPayload::Membership(_) => ErasedResponse(None),
            EntryPayload::Normal(payload) => {
                let at = AppliedPosition {
                    index: index_of(Some(&log_id)),
                    term: log_id.leader_id.term,
                    is_own: self.own.is_some_and(|own| own.has(&log_id)),
                };
                self.machine
                    .get_mut()
                    .apply(at, payload)
                    .map_err(|error| self.stop(at.index, error))?
            }
        };
        self.applied = Some(log_id);
        Ok(response)
    }

    fn stop(&self, index: LogIndex, error: MachineError) -> io::Error {
        tracing::error!(group = %self.group, %index, error = ?error, "the group stops because its state machine failed");
        self.failure.get_or_init(|| format!("{error}: {}", error.0));
        io::Error::other(error)
    }

    fn finish_run(&mut self, run: &mut Vec<(ApplyResponder<Types>, ErasedResponse)>) {
        let applied = index_of(self.applied.as_ref());
        self.machine.get_mut().publish(applied);
        self.cache.release(applied);
        run.drain(..).for_each(|(responder, response)| responder.send(response));
    }

    /// The last entry that a snapshot taken now, or the current one, covers.
    pub(crate) fn offered_snapshot(&mut self) -> Option<LogId> {
        let next = self.next_snapshot().and_then(|(meta, _)| meta.last_log_id);
        next.or_else(|| self.file.current().and_then(|meta| meta.last_log_id))
    }

    /// Takes a snapshot; `None` if it would not be newer than the current one.
    fn next_snapshot(&mut self) -> Option<(SnapshotMeta, Bytes)> {
        let taken = self.machine.get_mut().snapshot();
        let applied = self.applied?;
        let last_log_id = match taken.point {
            SnapshotPoint::Applied => applied,
            SnapshotPoint::At(index) => {
                let raft_index = crate::raft::raft_index(index)?;
                assert!(
                    raft_index <= applied.index,
                    "a snapshot must not be ahead of what was applied"
                );
                self.history.log_id(raft_index)?
            }
        };
        if let Some(current) = self.file.current().and_then(|meta| meta.last_log_id) {
            if current.index >= last_log_id.index {
                return None;
            }
            self.history.trim(current.index);
        }
        let last_membership = self.history.membership(last_log_id.index);
        Some((
            SnapshotMeta {
                last_log_id: Some(last_log_id),
                last_membership,
            },
            taken.state,
        ))
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let membership = self.history.memberships.last().cloned().unwrap_or_default();
        Ok((self.applied, membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + Send,
    {
        if let Some(paused) = &mut self.paused {
            // An error means that the sender was dropped, which also ends the wait.
            let _ = paused.wait_for(|paused| !paused).await;
        }
        let mut run = Vec::new();
        let (mut entries_in_run, mut bytes_in_run) = (0, 0);
        while let Some(next) = entries.next().await {
            let (mut entry, responder) = next?;
            if let Some(log) = &self.log {
                entry = log.load(entry)?;
            }
            entries_in_run += 1;
            if let EntryPayload::Normal(payload) = &entry.payload {
                bytes_in_run += payload.data().len();
            }
            let response = self.apply_entry(entry)?;
            run.extend(responder.map(|responder| (responder, response)));
            if entries_in_run >= RUN_ENTRIES || bytes_in_run >= RUN_BYTES {
                self.finish_run(&mut run);
                (entries_in_run, bytes_in_run) = (0, 0);
                tokio::task::yield_now().await;
            }
        }
        self.finish_run(&mut run);
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let builder = self.get_snapshot_builder().await;
        (force || builder.next.is_some()).then_some(builder)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let next = self.next_snapshot();
        SnapshotBuilder {
            file: self.file.clone(),
            next,
            _alive: self.alive.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, state: Bytes) -> io::Result<()> {
        let at = index_of(meta.last_log_id.as_ref());
        self.file.install(meta, &state)?;
        self.machine
            .get_mut()
            .install(at, state)
            .map_err(|error| self.stop(at, error))?;
        self.applied = meta.last_log_id;
        self.history.restart(meta);
        self.machine.get_mut().publish(at);
        self.cache.release(at);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.file.read()?.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a snapshot whose content was captured when the builder was created.
pub(crate) struct SnapshotBuilder {
    file: Arc<SnapshotFile>,
    /// `None` when there is nothing newer than the stored snapshot.
    next: Option<(SnapshotMeta, Bytes)>,
    /// A snapshot that is written after its group was removed would stay for ever.
    _alive: Option<TaskTrackerToken>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Bytes;

    /// Writes on a blocking thread, because a few megabytes and a sync would hold up one of the runtime's few workers.
    ///
    /// A failed write is not returned as an error, on which openraft would stop the group; the log just stays longer. A
    /// caller that waits for the snapshot triggers it again.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (file, next) = (self.file.clone(), self.next.take());
        let write = move || {
            if let Some((meta, snapshot)) = next {
                match file.store(&meta, &snapshot) {
                    Ok(stored) if stored == meta => return Ok(Snapshot { meta, snapshot }),
                    Ok(_) => {}
                    Err(error) => {
                        tracing::error!(%error, file = ?file, "cannot write a snapshot; keeping the previous one")
                    }
                }
            }
            // Without a snapshot, returns an empty one. openraft requests a snapshot when it opens a purged log, and
            // `Groups::open` refuses a purged log that has none.
            let (meta, snapshot) = file.read()?.unwrap_or_else(|| (SnapshotMeta::default(), Bytes::new()));
            Ok(Snapshot { meta, snapshot })
        };
        tokio::task::spawn_blocking(write).await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests;
