//! Test harness: nodes with a simulated disk that survives restarts, an in-memory network, and a state machine that
//! records its input.

mod network;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use model::{LogIndex, NodeId};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use wal::sim_vfs::Crash;
use wal::{SimVfs, Vfs, Wal, WalOptions, WriterMode};

pub(crate) use self::network::{Link, MemoryNetwork};
use crate::{
    AppliedPosition, ConsensusError, Group, GroupId, Groups, GroupsOptions, Machine, MachineError, MachineSnapshot,
    Payload, SnapshotPoint, Timing,
};

pub(crate) const WAL_DIR: &str = "/data/wal";
pub(crate) const SNAPSHOT_DIR: &str = "/data/snapshots";
/// Timeout for operations that should take milliseconds; only a failing test waits this long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// The record of one state machine's input. The test keeps a clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Journal(Arc<Mutex<JournalState>>);

#[derive(Debug, Default)]
struct JournalState {
    /// Payloads in log order, whether installed from a snapshot or applied.
    entries: Vec<(u64, Bytes)>,
    /// The number of entries that this state machine applied, excluding those from snapshots.
    applied: usize,
    with_hint: usize,
    /// Payloads that this node proposed since it opened the group.
    own: Vec<String>,
    published: LogIndex,
    installs: Vec<LogIndex>,
    snapshot_at: Option<LogIndex>,
}

impl Journal {
    pub(crate) fn texts(&self) -> Vec<String> {
        self.0
            .lock()
            .entries
            .iter()
            .map(|(_, data)| String::from_utf8_lossy(data).into_owned())
            .collect()
    }

    pub(crate) fn applied_here(&self) -> usize {
        self.0.lock().applied
    }

    pub(crate) fn with_hint(&self) -> usize {
        self.0.lock().with_hint
    }

    pub(crate) fn own(&self) -> Vec<String> {
        self.0.lock().own.clone()
    }

    pub(crate) fn published(&self) -> LogIndex {
        self.0.lock().published
    }

    pub(crate) fn installs(&self) -> Vec<LogIndex> {
        self.0.lock().installs.clone()
    }

    /// From now on snapshots are taken at this index instead of at the end.
    pub(crate) fn snapshot_at(&self, index: LogIndex) {
        self.0.lock().snapshot_at = Some(index);
    }
}

/// Records every entry and responds with their count. Fails on the entry "poison".
pub(crate) struct JournalMachine(pub(crate) Journal);

impl Machine for JournalMachine {
    type Response = usize;

    fn apply(&mut self, at: AppliedPosition, payload: Payload) -> Result<usize, MachineError> {
        if payload.data() == "poison" {
            return Err(MachineError("an entry of a newer program".into()));
        }
        let mut journal = self.0.0.lock();
        let last = journal.entries.last().map_or(0, |(index, _)| *index);
        assert!(at.index.0 > last, "entry {} applied after {last}", at.index);
        journal.with_hint += usize::from(payload.hint::<String>().is_some());
        journal.applied += 1;
        if at.is_own {
            journal.own.push(String::from_utf8_lossy(payload.data()).into_owned());
        }
        journal.entries.push((at.index.0, payload.data().clone()));
        Ok(journal.entries.len())
    }

    fn publish(&mut self, applied: LogIndex) {
        self.0.0.lock().published = applied;
    }

    fn snapshot(&self) -> MachineSnapshot {
        let journal = self.0.0.lock();
        let point = journal.snapshot_at.map_or(SnapshotPoint::Applied, SnapshotPoint::At);
        let mut state = Vec::new();
        for (index, data) in &journal.entries {
            if journal.snapshot_at.is_none_or(|at| *index <= at.0) {
                state.extend_from_slice(&index.to_le_bytes());
                state.extend_from_slice(&(data.len() as u64).to_le_bytes());
                state.extend_from_slice(data);
            }
        }
        MachineSnapshot {
            point,
            state: state.into(),
        }
    }

    fn install(&mut self, at: LogIndex, state: Bytes) -> Result<(), MachineError> {
        let mut entries = Vec::new();
        let mut rest = &state[..];
        while !rest.is_empty() {
            let index = u64::from_le_bytes(rest[..8].try_into().unwrap());
            let length = u64::from_le_bytes(rest[8..16].try_into().unwrap()) as usize;
            entries.push((index, Bytes::copy_from_slice(&rest[16..16 + length])));
            rest = &rest[16 + length..];
        }
        let mut journal = self.0.0.lock();
        journal.entries = entries;
        journal.installs.push(at);
        Ok(())
    }
}

/// One running node.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) vfs: SimVfs,
    pub(crate) wal: Wal,
    pub(crate) groups: Groups,
    /// Drives the WAL and leader failover in simulated time; `None` when the WAL has its own threads.
    driver: Option<JoinHandle<((), ())>>,
    /// While set, the driver writes nothing, which simulates a stalled disk.
    is_stalled: Arc<AtomicBool>,
}

/// Short timeouts that are still long enough for a loaded machine not to depose leaders.
pub(crate) fn fast_timing() -> Timing {
    Timing {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(400),
        election_max: Duration::from_millis(800),
    }
}

impl Node {
    pub(crate) fn options(id: NodeId) -> GroupsOptions {
        GroupsOptions {
            timing: fast_timing(),
            ..GroupsOptions::new(id, "test", SNAPSHOT_DIR)
        }
    }

    /// Starts a node on this disk.
    pub(crate) fn start(id: u64, vfs: SimVfs, network: &MemoryNetwork) -> Self {
        Self::start_with(Self::options(NodeId(id)), vfs, network)
    }

    pub(crate) fn start_with(options: GroupsOptions, vfs: SimVfs, network: &MemoryNetwork) -> Self {
        Self::start_driven(options, vfs, network, WriterMode::Threads)
    }

    /// Starts a node whose log is written by a task, once per simulated millisecond: with paused time, results do not
    /// depend on the machine's load.
    pub(crate) fn start_simulated(options: GroupsOptions, vfs: SimVfs, network: &MemoryNetwork) -> Self {
        let mut node = Self::start_driven(options, vfs, network, WriterMode::Manual);
        let (wal, groups, is_stalled) = (node.wal.clone(), node.groups.clone(), Arc::clone(&node.is_stalled));
        node.driver = Some(tokio::spawn(async move {
            let writing = async {
                loop {
                    while !is_stalled.load(Ordering::Relaxed) && wal.drive() {}
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            tokio::join!(writing, groups.run_timers())
        }));
        node
    }

    fn start_driven(options: GroupsOptions, vfs: SimVfs, network: &MemoryNetwork, writer_mode: WriterMode) -> Self {
        let id = options.node;
        let shared: Arc<dyn Vfs> = Arc::new(vfs.clone());
        let wal_options = WalOptions {
            segment_bytes: 1 << 20,
            quota_bytes: 64 << 20,
            writer_mode,
            ..WalOptions::new(id.0)
        };
        let (wal, _) = Wal::open(shared.clone(), Path::new(WAL_DIR), wal_options).unwrap();
        shared.create_dir(Path::new(SNAPSHOT_DIR)).unwrap();
        let groups = Groups::new(options, wal.clone(), shared, network.of(id)).unwrap();
        network.attach(id, &groups);
        Self {
            id,
            vfs,
            wal,
            groups,
            driver: None,
            is_stalled: Arc::default(),
        }
    }

    /// Stalls or resumes the disk of a simulated node.
    pub(crate) fn set_disk_stalled(&self, yes: bool) {
        self.is_stalled.store(yes, Ordering::Relaxed);
    }

    /// Opens the ring with a new state machine.
    pub(crate) async fn open(&self) -> (Group<JournalMachine>, Journal) {
        let journal = Journal::default();
        let group = self
            .groups
            .open(GroupId::Ring, JournalMachine(journal.clone()))
            .await
            .unwrap();
        (group, journal)
    }

    /// The disk's contents after a power failure now.
    pub(crate) fn disk_after(&self, crash: Crash) -> SimVfs {
        self.vfs.crashed_copy(1, crash)
    }

    /// Shuts the node down cleanly and returns its disk.
    pub(crate) async fn stop(self) -> SimVfs {
        self.groups.shutdown().await;
        if let Some(driver) = self.driver {
            driver.abort();
        }
        self.wal.close();
        self.vfs
    }
}

/// A single-voter node with a bootstrapped ring.
pub(crate) async fn single() -> (Node, Group<JournalMachine>, Journal) {
    let node = Node::start(1, SimVfs::new(1), &MemoryNetwork::new());
    let (group, journal) = node.open().await;
    group.found(&BTreeSet::from([node.id])).await.unwrap();
    (node, group, journal)
}

pub(crate) async fn propose(group: &Group<JournalMachine>, text: &str) -> Result<LogIndex, ConsensusError> {
    group
        .propose(Payload::new(text.to_owned()))
        .await
        .map(|(index, _)| index)
}

/// Polls until the condition holds; panics after the timeout.
pub(crate) async fn until(description: &str, mut is_true: impl FnMut() -> bool) {
    let waiting = async {
        while !is_true() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(
        tokio::time::timeout(TIMEOUT, waiting).await.is_ok(),
        "timed out waiting for {description}"
    );
}
