//! One machine of a run: its disk, its clock, and a whole node on it, which starts, stops, crashes and comes back.
//!
//! The node is the real one, from [`Node::open_on`] on; only its platform is simulated. Its log and snapshots are on a
//! [`SimVfs`], which loses unsynced writes; its id, its spool and its caches are files in a folder of the real machine,
//! which lose nothing (the spool is emptied at every start, the id is synced before it is used).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use model::{NodeId, TenantId};
use parking_lot::Mutex;
use server::api_error::ApiError;
use server::backend::ingest::IngestOutcome;
use server::backend::querier::{MetricsAnswer, MetricsQuery, Querier, TraceAnswer, TraceQuery};
use server::context::NodeContext;
use server::node::Node;
use server::node::admin_api::observer::Observer;
use server::node::platform::{Platform, WalDriver};
use server::process::cpu::CpuPool;
use server::span_metrics::counters::SpanCounters;
use settings::NodeSettings;
use tempfile::TempDir;
use tokio::sync::{mpsc, oneshot, watch};
use wal::sim_vfs::Crash;
use wal::{ErrorKind, SimVfs, Wal, WalError};

use crate::bucket::Bucket;
use crate::entropy::Rng;
use crate::host::Host;
use crate::net::{Net, Place};
use crate::world::{FOLDER, MachineClock, World};

/// Requests on their way into a node; more than clients ever have.
const REQUESTS_MAX: usize = 1024;

/// Size of a log segment's header.
const HEADER_BYTES: usize = 4096;

/// A client's or operator's request to a node.
#[derive(Debug)]
pub(crate) enum Request {
    Ingest {
        tenant: TenantId,
        body: Bytes,
        done: oneshot::Sender<Result<IngestOutcome, ApiError>>,
    },
    Trace {
        query: TraceQuery,
        done: oneshot::Sender<Result<TraceAnswer, ApiError>>,
    },
    Metrics {
        query: MetricsQuery,
        done: oneshot::Sender<Result<MetricsAnswer, ApiError>>,
    },
    /// An operator says that this node is lost for good.
    GiveUp(NodeId),
    /// Ends the node in an orderly way.
    Stop,
}

/// The environment shared by all machines of a run.
#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) world: Arc<World>,
    pub(crate) net: Net,
    pub(crate) bucket: Bucket,
    pub(crate) settings: NodeSettings,
    pub(crate) seed: u64,
}

/// How the log of a node is written: when the simulation says so.
#[derive(Default)]
struct SimWalDriver {
    wal: Mutex<Option<Wal>>,
    has_failed: AtomicBool,
    /// The failure was caused by corruption on the disk, which persists.
    is_damaged: AtomicBool,
}

impl WalDriver for SimWalDriver {
    fn keep(&self, wal: Wal) {
        *self.wal.lock() = Some(wal);
    }

    fn failed(&self, error: &WalError) {
        self.is_damaged
            .store(error.kind() == ErrorKind::Corrupt, Ordering::Relaxed);
        self.has_failed.store(true, Ordering::Relaxed);
    }
}

/// The observable state of a running node.
#[derive(Default)]
struct Shown {
    querier: Mutex<Option<std::sync::Weak<dyn Querier>>>,
    observer: Mutex<Option<Observer>>,
    /// The node failed to open because its disk is corrupt.
    is_damaged: AtomicBool,
    is_over: AtomicBool,
}

/// A node's process, from its start to its end.
struct Process {
    host: Host,
    wal_driver: Arc<SimWalDriver>,
    shown: Arc<Shown>,
    door: mpsc::Sender<Request>,
}

pub(crate) struct Machine {
    pub(crate) place: Place,
    pub(crate) clock: Arc<MachineClock>,
    /// Its settings hold from the next start on.
    pub(crate) around: Environment,
    address: SocketAddr,
    disk: SimVfs,
    folder: TempDir,
    rng: Rng,
    life: Option<Process>,
    /// While it stands still, as by SIGSTOP.
    stopped_since: Option<u64>,
    next_write: u64,
    /// How long a write and sync of the log takes.
    pub(crate) sync_millis: (u64, u64),
    /// Whether the machine's shards have paused applying committed entries.
    pub(crate) applying_waits: watch::Sender<bool>,
    /// Shards that its node asks for; `None`: as the run began.
    pub(crate) shards: Option<u32>,
    /// The addresses that a node with an empty disk joins through.
    pub(crate) join: Vec<SocketAddr>,
    /// The disk is too corrupt for a node to start and must be wiped.
    pub(crate) is_damaged: bool,
    /// The span metrics counters of every process that has run here.
    counters: Vec<Arc<SpanCounters>>,
    /// Whether one of them ended otherwise than in order.
    pub(crate) was_killed: bool,
}

impl Machine {
    /// A machine with an empty disk, switched off.
    pub(crate) fn new(place: Place, around: Environment) -> anyhow::Result<Self> {
        let mut rng = Rng::of(around.seed, &format!("machine {place}"));
        Ok(Self {
            place,
            clock: Arc::new(MachineClock::new(Arc::clone(&around.world))),
            address: address_of(place),
            disk: SimVfs::new(rng.next()),
            // Names are drawn by the clock, which is the same in another process that runs this seed.
            folder: tempfile::Builder::new()
                .prefix(&format!("{FOLDER}{}", std::process::id()))
                .tempdir()?,
            rng,
            life: None,
            stopped_since: None,
            next_write: 0,
            sync_millis: (1, 4),
            applying_waits: watch::Sender::new(false),
            shards: None,
            join: Vec::new(),
            is_damaged: false,
            counters: Vec::new(),
            was_killed: false,
            around,
        })
    }

    fn note(&self, what: &str) {
        self.around.world.note(&format!("machine {}", self.place), what);
    }

    pub(crate) fn is_up(&self) -> bool {
        self.life.is_some()
    }

    /// The node's view of the cluster, once it is open.
    pub(crate) fn observer(&self) -> Option<Observer> {
        self.life.as_ref()?.shown.observer.lock().clone()
    }

    /// Whether the node has nothing left to erase, and whether that covers the bucket. `None`: it is not open.
    pub(crate) fn erased(&self) -> Option<(bool, bool)> {
        let status = self
            .life
            .as_ref()?
            .shown
            .querier
            .lock()
            .as_ref()?
            .upgrade()?
            .erasure_status();
        Some((status.pending.is_empty(), status.checks_bucket))
    }

    /// The bytes of each file of its log.
    pub(crate) fn log_files(&self) -> std::io::Result<Vec<Vec<u8>>> {
        use wal::Vfs as _;
        let read = |path: PathBuf| {
            let file = self.disk.open(&path)?;
            let mut bytes = vec![0; file.len()? as usize];
            file.read_at(&mut bytes, 0).map(|_| bytes)
        };
        self.disk
            .list(&self.folder.path().join("wal"))?
            .into_iter()
            .map(read)
            .collect()
    }

    /// Starts the node on what is on the disk.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        if self.is_up() {
            return Ok(());
        }
        self.note("starts");
        self.disk.restart();
        let host = Host::new()?;
        let nic = self.around.net.nic(self.place, self.address);
        self.around.net.forget_former(self.place);
        let (wal_driver, shown) = (Arc::<SimWalDriver>::default(), Arc::<Shown>::default());
        let (door, requests) = mpsc::channel(REQUESTS_MAX);
        let platform = Platform {
            vfs: Arc::new(self.disk.clone()),
            network: Arc::new(nic),
            wal_driver: Some(Arc::clone(&wal_driver) as _),
            applying_waits: Some(self.applying_waits.subscribe()),
        };
        let mut settings = self.around.settings.clone();
        settings.listen.peer = Some(self.address);
        settings.cluster.name = Some(format!("node-{}", self.place));
        settings.cluster.zone = format!("zone-{}", self.place % 3);
        settings.cluster.join = self.join.iter().map(ToString::to_string).collect();
        settings.shards.count = self.shards.unwrap_or(settings.shards.count);
        settings.node.data_dir = self.folder.path().to_owned();
        let mut context = NodeContext::new(settings, Arc::clone(&self.clock) as _);
        // As many as the machine has would make runs differ between machines.
        context.cpu = CpuPool::new(2);
        self.counters.push(Arc::clone(&context.span_counters));
        let life = live(
            platform,
            context,
            self.around.bucket.clone(),
            requests,
            Arc::clone(&shown),
            Arc::clone(&self.around.world),
            self.place,
        );
        host.spawn(life);
        self.life = Some(Process {
            host,
            wal_driver,
            shown,
            door,
        });
        Ok(())
    }

    /// Ends the process at once. With `how` the power may go too.
    pub(crate) fn crash(&mut self, how: Crash) {
        let Some(life) = self.life.take() else { return };
        self.was_killed |= !life.shown.is_over.load(Ordering::Relaxed);
        self.note(&format!("crashes, {how:?}"));
        self.stopped_since = None;
        self.around.net.vanish(self.place, how == Crash::KeepAll);
        self.disk.crash(how);
        drop(life);
    }

    /// Loses power in the middle of one of the next writes.
    pub(crate) fn crash_while_writing(&mut self, how: Crash) {
        let nth = self.rng.between(1, 6);
        self.disk.crash_in(nth, how);
    }

    /// The disk comes back empty: another node.
    pub(crate) fn wipe(&mut self) -> anyhow::Result<()> {
        self.crash(Crash::DropUnsynced);
        self.note("has an empty disk");
        self.is_damaged = false;
        self.disk = SimVfs::new(self.rng.next());
        // Keep the path and remove its contents.
        for entry in std::fs::read_dir(self.folder.path())? {
            let path = entry?.path();
            if path.is_dir() {
                std::fs::remove_dir_all(path)?
            } else {
                std::fs::remove_file(path)?
            }
        }
        Ok(())
    }

    /// Crashes, and a bit of its log is another one from then on.
    pub(crate) fn flip_log_bit(&mut self) {
        self.crash(Crash::DropUnsynced);
        self.disk.restart();
        let logs = self
            .disk
            .files()
            .into_iter()
            .filter(|path| path.extension().is_some_and(|end| end == "wal"));
        let used = |path: &PathBuf| {
            let bytes = self.disk.contents(path).unwrap_or_default();
            bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0)
        };
        // Behind the header, without which recovery would not read the file.
        let logs: Vec<(PathBuf, usize)> = logs.map(|path| (path.clone(), used(&path))).collect();
        let logs: Vec<_> = logs.into_iter().filter(|(_, used)| *used > HEADER_BYTES).collect();
        let at = self.rng.below(logs.len().max(1) as u64);
        if let Some((path, used)) = logs.get(usize::try_from(at).unwrap_or(0)) {
            let bit = self.rng.between(8 * HEADER_BYTES as u64, 8 * *used as u64);
            self.note(&format!("bit {bit} of {} has changed", path.display()));
            self.disk.flip_bit(path, bit);
        }
    }

    /// Fails one of the next syncs.
    pub(crate) fn fail_sync(&mut self) {
        let nth = self.rng.between(1, 3);
        self.disk.fail_sync(nth);
    }

    /// Stands still from now on.
    pub(crate) fn stop_clock(&mut self) {
        if self.is_up() {
            self.note("stands still");
            self.stopped_since.get_or_insert(self.around.world.now_millis());
        }
    }

    /// Goes on, with all the time that has passed.
    pub(crate) fn resume(&mut self) {
        if let (Some(since), Some(life)) = (self.stopped_since.take(), &self.life) {
            self.note("goes on");
            let missed = self.around.world.now_millis() - since;
            life.host.skip_time(Duration::from_millis(missed));
        }
    }

    /// Hands a request to the node; says whether there is one to take it.
    pub(crate) fn ask(&self, request: Request) -> bool {
        let life = self.life.as_ref();
        life.is_some_and(|life| life.door.try_send(request).is_ok())
    }

    /// One millisecond of its life.
    pub(crate) fn tick(&mut self) {
        if self.stopped_since.is_some() {
            return;
        }
        let Some(life) = &self.life else { return };
        let now = self.around.world.now_millis();
        if now >= self.next_write {
            let wal = life.wal_driver.wal.lock().clone();
            if let Some(wal) = wal
                && wal.drive()
            {
                self.around.world.count(b'w', self.place as u64, 0);
                self.next_write = now + self.rng.between(self.sync_millis.0, self.sync_millis.1);
            }
        }
        if self.disk.is_dead() {
            self.note("loses power while it writes");
            self.lose_power();
            return;
        }
        if life.wal_driver.has_failed.load(Ordering::Relaxed) {
            self.is_damaged = life.wal_driver.is_damaged.load(Ordering::Relaxed);
            self.note("cannot use its log and ends");
            self.crash(Crash::KeepAll);
            return;
        }
        life.host.run(Duration::from_millis(1));
        if life.host.was_stuck() {
            self.around
                .world
                .broken("harness: runtime and threads waited for each other");
        }
        if life.shown.is_over.load(Ordering::Relaxed) {
            self.is_damaged = life.shown.is_damaged.load(Ordering::Relaxed);
            self.note("process ends");
            self.crash(Crash::KeepAll);
        }
    }

    /// Spans that metrics from spans counted here.
    pub(crate) fn counted_spans(&self) -> u64 {
        self.counters.iter().map(|counters| counters.counted_spans()).sum()
    }

    fn lose_power(&mut self) {
        self.was_killed = true;
        self.around.net.vanish(self.place, false);
        self.life = None;
    }
}

/// Where a machine is.
pub(crate) fn address_of(place: Place) -> SocketAddr {
    let last = u8::try_from(place + 1).unwrap_or(u8::MAX);
    SocketAddr::from(([127, 0, 0, last], 7946))
}

/// A node from its start to its end.
async fn live(
    platform: Platform,
    context: NodeContext,
    bucket: Bucket,
    mut requests: mpsc::Receiver<Request>,
    shown: Arc<Shown>,
    world: Arc<World>,
    place: Place,
) {
    let node = match Node::open_on(platform, context, Arc::new(bucket)).await {
        Ok(node) => node,
        Err(error) => {
            let why = format!("{error:#}");
            world.note(&format!("machine {place}"), &format!("cannot open: {why}"));
            shown
                .is_damaged
                .store(why.contains("is damaged on this disk"), Ordering::Relaxed);
            shown.is_over.store(true, Ordering::Relaxed);
            return;
        }
    };
    let observer = node.observer();
    *shown.observer.lock() = Some(observer.clone());
    let backend = node.backend();
    *shown.querier.lock() = Some(Arc::downgrade(&backend.querier));
    world.note(&format!("machine {place}"), "is open");
    while let Some(request) = requests.recv().await {
        match request {
            Request::Ingest { tenant, body, done } => {
                let ingest = Arc::clone(&backend.ingest);
                tokio::spawn(async move {
                    let _ = done.send(ingest.ingest(tenant, body).await);
                });
            }
            Request::Trace { query, done } => {
                let querier = Arc::clone(&backend.querier);
                tokio::spawn(async move {
                    let _ = done.send(querier.trace_by_id(query).await);
                });
            }
            Request::Metrics { query, done } => {
                let querier = Arc::clone(&backend.querier);
                tokio::spawn(async move {
                    let _ = done.send(querier.metrics(query, None).await);
                });
            }
            Request::GiveUp(node) => {
                let observer = observer.clone();
                tokio::spawn(async move {
                    // The caller retries until it takes effect.
                    let _ = observer.give_up(node).await;
                });
            }
            Request::Stop => break,
        }
    }
    *shown.observer.lock() = None;
    drop(observer);
    (backend.close)().await;
    shown.is_over.store(true, Ordering::Relaxed);
}
