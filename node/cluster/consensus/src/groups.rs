//! Multi-Raft: all groups of one node share one log, one directory of snapshots, one budget, one entry point for peers.
//!
//! After a restart [`Groups::on_disk`] lists the groups that this node was a member of; each is opened with a new state
//! machine and recovers from its local state. A group whose log is damaged fails to open with [`crate::Kind::Corrupt`]:
//! it may have lost a vote, so it must not participate again, see [`Groups::delete`].

mod heartbeats;
mod leadership_transfer;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::BoxStream;
use model::NodeId;
use openraft::errors::RaftError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use wal::{Vfs, Wal};

use crate::error::ConsensusError;
use crate::group::proposal::Budget;
use crate::group::{Core, GROUP_IN_FLIGHT_BYTES_MAX, Group, NODE_IN_FLIGHT_BYTES_MAX, Raft, stopped_by};
use crate::log_store::{EntryCache, LogStore, awaited_completion, group_key, group_of};
use crate::network::{PeerError, PeerMessage, PeerNetwork, Peers, StreamLimits};
use crate::payload::GroupId;
use crate::raft::{Timing, index_of};
use crate::snapshot::SnapshotFile;
use crate::state_machine::{ErasedMachine, Machine, StateMachine};

/// Maximum bytes of decoded entries cached per group until they are applied. Equals the budget of proposals in flight.
const ENTRY_CACHE_BYTES_MAX: usize = GROUP_IN_FLIGHT_BYTES_MAX;
/// The timeout of a snapshot transfer: the largest ring at 2 MB/s.
const SNAPSHOT_TRANSFER_MAX: Duration = Duration::from_secs(30);

/// Options shared by all groups of a node.
#[derive(Debug, Clone)]
pub struct GroupsOptions {
    pub node: NodeId,
    /// The cluster's name, for telemetry.
    pub cluster: String,
    /// The directory of snapshots, on the same disk as the log. Must exist.
    pub snapshot_dir: PathBuf,
    /// Heartbeat and election timeouts.
    pub timing: Timing,
    /// Maximum bytes of proposals in flight in one group.
    pub group_in_flight_bytes_max: usize,
    /// Maximum bytes of proposals in flight in all groups.
    pub node_in_flight_bytes_max: usize,
    /// While this is true, this node's shards apply no committed entries, as on an overloaded machine. For simulations;
    /// `None` in production.
    pub apply_paused: Option<watch::Receiver<bool>>,
}

impl GroupsOptions {
    /// The defaults for a node.
    pub fn new(node: NodeId, cluster: impl Into<String>, snapshot_dir: impl Into<PathBuf>) -> Self {
        Self {
            node,
            cluster: cluster.into(),
            snapshot_dir: snapshot_dir.into(),
            timing: Timing::default(),
            group_in_flight_bytes_max: GROUP_IN_FLIGHT_BYTES_MAX,
            node_in_flight_bytes_max: NODE_IN_FLIGHT_BYTES_MAX,
            apply_paused: None,
        }
    }
}

/// The groups of one node. Clones share them.
#[derive(Clone)]
pub struct Groups {
    inner: Arc<Inner>,
}

struct Inner {
    options: GroupsOptions,
    config: Arc<openraft::Config>,
    wal: Wal,
    vfs: Arc<dyn Vfs>,
    network: Arc<dyn PeerNetwork>,
    budget: Arc<Budget>,
    /// `None` while a group is being opened, so that it is opened only once.
    open: Mutex<BTreeMap<GroupId, Option<Arc<Core>>>>,
}

impl Groups {
    /// Creates the node's groups on this WAL; none is open yet.
    pub fn new(
        options: GroupsOptions,
        wal: Wal,
        vfs: Arc<dyn Vfs>,
        network: Arc<dyn PeerNetwork>,
    ) -> Result<Self, ConsensusError> {
        let config = options.timing.config(options.cluster.clone());
        let config = config.map_err(|source| ConsensusError::Timing {
            source: Box::new(source),
        })?;
        let budget = Budget::new(options.node_in_flight_bytes_max);
        let open = Mutex::new(BTreeMap::new());
        Ok(Self {
            inner: Arc::new(Inner {
                options,
                config,
                wal,
                vfs,
                network,
                budget,
                open,
            }),
        })
    }

    /// The groups that have records in this node's WAL, open or not.
    pub fn on_disk(&self) -> Vec<GroupId> {
        self.inner.wal.groups().into_iter().filter_map(group_of).collect()
    }

    /// Bytes of proposals in flight in all groups.
    pub fn in_flight_bytes(&self) -> usize {
        self.inner.budget.in_flight_bytes()
    }

    /// Opens a group: installs its snapshot into `machine`, applies the entries known to be committed, and starts to
    /// participate in Raft.
    ///
    /// A new group is empty and waits for [`Group::found`] or for a leader. A group of one voter leads, with everything
    /// applied, within milliseconds; await [`Group::wait_recovered`] before serving from any group.
    ///
    /// Errors: `Corrupt` when its log or snapshot was damaged.
    ///
    /// Cancel: not safe; the group would stay half open until the node restarts.
    pub async fn open<M: Machine>(&self, id: GroupId, machine: M) -> Result<Group<M>, ConsensusError> {
        match self.inner.open.lock().entry(id) {
            Entry::Occupied(_) => return Err(ConsensusError::AlreadyOpen { group: id }),
            Entry::Vacant(vacant) => vacant.insert(None),
        };
        let built = self.build(id, Box::new(machine)).await;
        let mut open = self.inner.open.lock();
        match built {
            Ok(core) => {
                open.insert(id, Some(core.clone()));
                Ok(Group::new(core))
            }
            Err(error) => {
                open.remove(&id);
                Err(error)
            }
        }
    }

    /// Neither generic nor an `async fn`: either would have openraft compiled again in each crate that opens groups.
    fn build(&self, id: GroupId, machine: Box<dyn ErasedMachine>) -> BoxFuture<'_, Result<Arc<Core>, ConsensusError>> {
        Box::pin(self.build_core(id, machine))
    }

    async fn build_core(&self, id: GroupId, machine: Box<dyn ErasedMachine>) -> Result<Arc<Core>, ConsensusError> {
        let inner = &*self.inner;
        let cache = Arc::new(EntryCache::new(ENTRY_CACHE_BYTES_MAX));
        let log = LogStore::open(inner.wal.clone(), id, cache.clone())?;
        let file = Arc::new(SnapshotFile::open(inner.vfs.clone(), &inner.options.snapshot_dir, id)?);
        let snapshot = index_of(file.current().and_then(|meta| meta.last_log_id).as_ref());
        let purged = log.purged();
        if snapshot < purged {
            return Err(ConsensusError::SnapshotMissing {
                group: id,
                purged,
                snapshot,
            });
        }
        let tasks = TaskTracker::new();
        let paused = inner.options.apply_paused.clone().filter(|_| id != GroupId::Ring);
        let machine = StateMachine::new(id, machine, file.clone(), cache)
            .tracked_by(&tasks, paused)
            .with_log(&log, inner.options.node);
        let machine_failure = machine.failure();
        let limits = StreamLimits {
            stall_max: inner.options.timing.election_max,
            snapshot_max: SNAPSHOT_TRANSFER_MAX,
        };
        let peers = Peers {
            network: inner.network.clone(),
            group: id,
            limits,
        };
        let node = inner.options.node;
        let raft = Raft::new(node.0, inner.config.clone(), peers, log.clone(), machine).await;
        let raft = raft.map_err(|error| match error {
            RaftError::Fatal(fatal) => stopped_by(id, &log, fatal),
            RaftError::APIError(source) => ConsensusError::Timing {
                source: Box::new(source),
            },
        })?;
        let (leadership_changed, leadership_changes) = watch::channel(());
        let core = Arc::new(Core {
            id,
            node,
            raft,
            leadership_changes,
            machine: tasks,
            machine_failure,
            log,
            wal: inner.wal.clone(),
            snapshots: file,
            receiving: tokio::sync::Mutex::new(()),
            budget: Budget::new(inner.options.group_in_flight_bytes_max),
            node_budget: inner.budget.clone(),
            closing: AtomicBool::new(false),
            has_resigned: AtomicBool::new(false),
        });
        let failure = core.observe(leadership_changed);
        // Ends with the group.
        tokio::spawn(async move {
            if let Some(error) = failure.await {
                tracing::error!(group = %id, %error, "a Raft group has failed and stopped on this node");
            }
        });
        if core.is_sole_voter().await? {
            core.elect().await?;
        }
        Ok(core)
    }

    /// Handles one RPC from a peer.
    pub async fn handle_rpc(&self, to: GroupId, message: PeerMessage) -> Result<PeerMessage, PeerError> {
        self.open_core(to)?.handle_rpc(message).await
    }

    /// Handles a stream of appends from a peer, in order; the responses end when the requests end.
    pub fn handle_append_stream(
        &self,
        to: GroupId,
        messages: BoxStream<'static, PeerMessage>,
    ) -> Result<BoxStream<'static, Result<PeerMessage, PeerError>>, PeerError> {
        Ok(self.open_core(to)?.handle_append_stream(messages))
    }

    fn open_core(&self, to: GroupId) -> Result<Arc<Core>, PeerError> {
        let core = self.inner.open.lock().get(&to).cloned().flatten();
        core.ok_or_else(|| PeerError::Refused(ConsensusError::NotOpen { group: to }.into()))
    }

    /// Before a planned stop, transfers the leadership of every group that has another voter. Groups without a
    /// successor, such as those of one voter, keep their leader.
    pub async fn resign(&self, within: Duration) {
        let cores = self.cores();
        join_all(cores.iter().map(|core| core.resign(within))).await;
    }

    /// Closes one group; its data stays. Pending proposals have an unknown outcome.
    pub async fn close(&self, id: GroupId) {
        let core = self.inner.open.lock().remove(&id).flatten();
        if let Some(core) = core {
            core.shutdown().await;
        }
    }

    /// Closes a group and deletes its data from this node; for a generation that was retired or whose log is damaged.
    /// The group's committed entries are applied first, because its state machine must not find the log empty.
    pub async fn delete(&self, id: GroupId) -> Result<(), ConsensusError> {
        self.close(id).await;
        let inner = &*self.inner;
        let key = group_key(id)?;
        // Drop the log first: a retry removes a leftover snapshot, but a log without its snapshot could not be opened.
        let (completion, durable) = awaited_completion();
        let log_error = |source| ConsensusError::Log { group: id, source };
        inner.wal.drop_group(key, completion).map_err(log_error)?;
        durable.await.map_err(log_error)?;
        SnapshotFile::remove(&*inner.vfs, &inner.options.snapshot_dir, id)
    }

    /// Closes all groups. The log stays open: it belongs to the caller.
    pub async fn shutdown(&self) {
        let open = std::mem::take(&mut *self.inner.open.lock());
        let cores = open.into_values().flatten();
        join_all(cores.map(|core| async move { core.shutdown().await })).await;
    }

    fn cores(&self) -> Vec<Arc<Core>> {
        self.inner.open.lock().values().flatten().cloned().collect()
    }

    /// A handle that does not keep the groups alive.
    #[cfg(test)]
    pub(crate) fn downgrade(&self) -> WeakGroups {
        WeakGroups {
            inner: Arc::downgrade(&self.inner),
        }
    }
}

impl fmt::Debug for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Groups")
            .field("node", &self.inner.options.node)
            .field("open", &self.inner.open.lock().keys())
            .finish()
    }
}

/// See [`Groups::downgrade`].
#[cfg(test)]
pub(crate) struct WeakGroups {
    inner: std::sync::Weak<Inner>,
}

#[cfg(test)]
impl WeakGroups {
    pub(crate) fn upgrade(&self) -> Option<Groups> {
        Some(Groups {
            inner: self.inner.upgrade()?,
        })
    }
}

#[cfg(test)]
mod tests;
