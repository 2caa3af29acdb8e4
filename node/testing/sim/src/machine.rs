//! One simulated machine: its disk, its clock, and a whole node on it, which starts, stops, crashes and restarts.
//!
//! The node is the real one, from [`Node::open_on`] on; only its platform is simulated. Its log and snapshots are on a
//! [`SimVfs`], which loses unsynced writes; its id, its spool and its caches are files in a folder of the real machine,
//! which lose nothing (the spool is emptied at every start, the id is synced before it is used).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backend::api_error::ApiError;
use backend::ingest::IngestOutcome;
use backend::querier::{CountsAnswer, CountsQuery, MetricsAnswer, MetricsQuery, Querier, TraceAnswer, TraceQuery};
use bytes::Bytes;
use context::NodeContext;
use context::sampler::Sampler;
use context::span_counters::SpanCounters;
use datastore::Node;
use datastore::admin_api::observer::Observer;
use datastore::platform::{Platform, WalDriver};
use model::{NodeId, TenantId};
use parking_lot::Mutex;
use process::cpu::CpuPool;
use settings::NodeSettings;
use tempfile::TempDir;
use tokio::sync::{mpsc, oneshot, watch};
use wal::sim_vfs::Crash;
use wal::{ErrorKind, SimVfs, Wal, WalError};

use crate::bucket::Bucket;
use crate::entropy::Rng;
use crate::host::Host;
use crate::net::{MachineId, Net};
use crate::world::{FOLDER, MachineClock, World};

/// Capacity of a node's request channel; more than the clients ever have in flight.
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
    Counts {
        query: CountsQuery,
        done: oneshot::Sender<Result<CountsAnswer, ApiError>>,
    },
    Question {
        question: oracle::Question,
        done: oneshot::Sender<crate::questions::Reply>,
    },
    /// An operator declares this node permanently lost.
    DeclareLost(NodeId),
    /// An operator sets the ring's time.
    ResetClock(u64),
    /// Shuts the node down gracefully.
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
    /// Draws the delays of scans; `None` while they have none.
    pub(crate) scan_delays: Arc<Mutex<Option<Rng>>>,
}

/// Replaces the log's writer thread, so that the simulation decides when the log is written.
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
struct NodeHandles {
    querier: Mutex<Option<std::sync::Weak<dyn Querier>>>,
    observer: Mutex<Option<Observer>>,
    /// The node failed to open because its disk is corrupt.
    is_damaged: AtomicBool,
    has_exited: AtomicBool,
}

/// A node's process, from its start to its end.
struct Process {
    host: Host,
    wal_driver: Arc<SimWalDriver>,
    handles: Arc<NodeHandles>,
    requests: mpsc::Sender<Request>,
}

pub(crate) struct Machine {
    pub(crate) place: MachineId,
    pub(crate) clock: Arc<MachineClock>,
    /// A change of its settings takes effect at the next start.
    pub(crate) environment: Environment,
    address: SocketAddr,
    disk: SimVfs,
    folder: TempDir,
    rng: Rng,
    process: Option<Process>,
    /// When the process was paused, as by SIGSTOP; `None` while it runs.
    paused_since: Option<u64>,
    next_write: u64,
    /// The number of writes to its log so far.
    pub(crate) log_writes: u64,
    /// How long a write and sync of the log takes.
    pub(crate) sync_millis: (u64, u64),
    /// Whether the machine's shards have paused applying committed entries.
    pub(crate) apply_paused: watch::Sender<bool>,
    /// Overrides `shards.count` from the next start on.
    pub(crate) shards: Option<u32>,
    /// The addresses that a node with an empty disk joins through.
    pub(crate) join: Vec<SocketAddr>,
    /// The disk is too corrupt for a node to start and must be wiped.
    pub(crate) is_damaged: bool,
    /// The span metrics counters of every process that has run here.
    counters: Vec<Arc<SpanCounters>>,
    /// Whether any of these processes ended without a graceful shutdown.
    pub(crate) was_killed: bool,
}

impl Machine {
    /// A machine with an empty disk, switched off.
    pub(crate) fn new(place: MachineId, environment: Environment) -> anyhow::Result<Self> {
        let mut rng = Rng::of(environment.seed, &format!("machine {place}"));
        Ok(Self {
            place,
            clock: Arc::new(MachineClock::new(Arc::clone(&environment.world))),
            address: address_of(place),
            disk: SimVfs::new(rng.next()),
            // The name includes the process id, because the random part is equal in every process that runs this seed.
            folder: tempfile::Builder::new()
                .prefix(&format!("{FOLDER}{}", std::process::id()))
                .tempdir()?,
            rng,
            process: None,
            paused_since: None,
            next_write: 0,
            log_writes: 0,
            sync_millis: (1, 4),
            apply_paused: watch::Sender::new(false),
            shards: None,
            join: Vec::new(),
            is_damaged: false,
            counters: Vec::new(),
            was_killed: false,
            environment,
        })
    }

    fn note(&self, what: &str) {
        self.environment.world.note(&format!("machine {}", self.place), what);
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// The node's view of the cluster, once it is open.
    pub(crate) fn observer(&self) -> Option<Observer> {
        self.process.as_ref()?.handles.observer.lock().clone()
    }

    /// Whether the node has nothing left to erase, and whether that covers the bucket. `None`: it is not open.
    pub(crate) fn erased(&self) -> Option<(bool, bool)> {
        let status = self
            .process
            .as_ref()?
            .handles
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

    /// Starts the node on the disk's current contents.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        if self.is_up() {
            return Ok(());
        }
        self.note("starts");
        self.disk.restart();
        let host = Host::new()?;
        let nic = self.environment.net.nic(self.place, self.address);
        self.environment.net.reset_streams_of(self.place);
        let (wal_driver, handles) = (Arc::<SimWalDriver>::default(), Arc::<NodeHandles>::default());
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let delays = Arc::clone(&self.environment.scan_delays);
        let platform = Platform {
            vfs: Arc::new(self.disk.clone()),
            network: Arc::new(nic),
            wal_driver: Some(Arc::clone(&wal_driver) as _),
            apply_paused: Some(self.apply_paused.subscribe()),
            scan_delay: Some(Arc::new(move || {
                delays.lock().as_mut().map_or(Duration::ZERO, scan_delay)
            })),
        };
        let mut settings = self.environment.settings.clone();
        settings.listen.peer = Some(self.address);
        settings.cluster.name = Some(format!("node-{}", self.place));
        settings.cluster.zone = format!("zone-{}", self.place % 3);
        settings.cluster.join = self.join.iter().map(ToString::to_string).collect();
        settings.shards.count = self.shards.unwrap_or(settings.shards.count);
        settings.node.data_dir = self.folder.path().to_owned();
        let mut context = NodeContext::new(settings, Arc::clone(&self.clock) as _);
        // A fixed size, because the real CPU count would make runs differ between machines.
        context.cpu = CpuPool::new(2);
        self.counters.push(Arc::clone(&context.span_counters));
        let task = run_node(
            platform,
            context,
            self.environment.bucket.clone(),
            requests,
            Arc::clone(&handles),
            Arc::clone(&self.environment.world),
            self.place,
        );
        host.spawn(task);
        self.process = Some(Process {
            host,
            wal_driver,
            handles,
            requests: sender,
        });
        Ok(())
    }

    /// Kills the process; `how` decides whether the machine loses power too.
    pub(crate) fn crash(&mut self, how: Crash) {
        let Some(process) = self.process.take() else { return };
        self.was_killed |= !process.handles.has_exited.load(Ordering::Relaxed);
        self.note(&format!("crashes, {how:?}"));
        self.paused_since = None;
        self.environment.net.disconnect(self.place, how == Crash::KeepAll);
        self.disk.crash(how);
        drop(process);
    }

    /// Loses power in the middle of one of the next writes.
    pub(crate) fn crash_while_writing(&mut self, how: Crash) {
        let nth = self.rng.between(1, 6);
        self.disk.crash_in(nth, how);
    }

    /// Replaces the disk with an empty one, so the machine restarts as a new node.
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

    /// Crashes the machine and flips one bit of its log.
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
        // The bit lies after the header, without which recovery would not read the file.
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

    /// Pauses the process, as SIGSTOP would.
    pub(crate) fn pause(&mut self) {
        if self.is_up() {
            self.note("is paused");
            self.paused_since.get_or_insert(self.environment.world.now_millis());
        }
    }

    /// Resumes a paused process, whose clock jumps by the length of the pause.
    pub(crate) fn resume(&mut self) {
        if let (Some(since), Some(process)) = (self.paused_since.take(), &self.process) {
            self.note("resumes");
            let missed = self.environment.world.now_millis() - since;
            process.host.skip_time(Duration::from_millis(missed));
        }
    }

    /// Sends a request to the node; returns false if no process accepts it.
    pub(crate) fn submit(&self, request: Request) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.requests.try_send(request).is_ok())
    }

    /// Advances the machine by one millisecond.
    pub(crate) fn tick(&mut self) {
        if self.paused_since.is_some() {
            return;
        }
        let Some(process) = &self.process else { return };
        let now = self.environment.world.now_millis();
        if now >= self.next_write {
            let wal = process.wal_driver.wal.lock().clone();
            if let Some(wal) = wal
                && wal.drive()
            {
                self.log_writes += 1;
                self.environment.world.count(b'w', self.place as u64, 0);
                self.next_write = now + self.rng.between(self.sync_millis.0, self.sync_millis.1);
            }
        }
        if self.disk.is_dead() {
            self.note("loses power while it writes");
            self.lose_power();
            return;
        }
        if process.wal_driver.has_failed.load(Ordering::Relaxed) {
            self.is_damaged = process.wal_driver.is_damaged.load(Ordering::Relaxed);
            self.note("cannot use its log and ends");
            self.crash(Crash::KeepAll);
            return;
        }
        process.host.run(Duration::from_millis(1));
        if process.host.was_stuck() {
            self.environment
                .world
                .record_violation("harness: runtime and threads waited for each other");
        }
        if process.handles.has_exited.load(Ordering::Relaxed) {
            self.is_damaged = process.handles.is_damaged.load(Ordering::Relaxed);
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
        self.environment.net.disconnect(self.place, false);
        self.process = None;
    }
}

/// Often long enough for a batch to arrive, and now and then for a flush and a merge.
fn scan_delay(rng: &mut Rng) -> Duration {
    Duration::from_millis(match rng.below(100) {
        0..55 => 0,
        55..97 => rng.between(10, 200),
        _ => rng.between(1_000, 4_000),
    })
}

/// A machine's peer address.
pub(crate) fn address_of(place: MachineId) -> SocketAddr {
    let last = u8::try_from(place + 1).unwrap_or(u8::MAX);
    SocketAddr::from(([127, 0, 0, last], 7946))
}

/// Opens a node and serves requests until it is stopped.
async fn run_node(
    platform: Platform,
    context: NodeContext,
    bucket: Bucket,
    mut requests: mpsc::Receiver<Request>,
    handles: Arc<NodeHandles>,
    world: Arc<World>,
    place: MachineId,
) {
    let sampler = Arc::clone(&context.sampler);
    let node = match Node::open_on(platform, context, Arc::new(bucket)).await {
        Ok(node) => node,
        Err(error) => {
            let why = format!("{error:#}");
            world.note(&format!("machine {place}"), &format!("cannot open: {why}"));
            handles
                .is_damaged
                .store(why.contains("is damaged on this disk"), Ordering::Relaxed);
            handles.has_exited.store(true, Ordering::Relaxed);
            return;
        }
    };
    let observer = node.observer();
    *handles.observer.lock() = Some(observer.clone());
    let backend = node.backend();
    *handles.querier.lock() = Some(Arc::downgrade(&backend.querier));
    world.note(&format!("machine {place}"), "is open");
    while let Some(request) = requests.recv().await {
        match request {
            Request::Ingest { tenant, body, done } => {
                let ingest = Arc::clone(&backend.ingest);
                let body = sampled(&sampler, &tenant, body);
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
            Request::Counts { query, done } => {
                let querier = Arc::clone(&backend.querier);
                tokio::spawn(async move {
                    let _ = done.send(querier.counts(query).await);
                });
            }
            Request::Question { question, done } => {
                let querier = Arc::clone(&backend.querier);
                tokio::spawn(async move {
                    let _ = done.send(crate::questions::ask(&*querier, &question).await);
                });
            }
            Request::DeclareLost(node) => {
                let observer = observer.clone();
                tokio::spawn(async move {
                    // The caller retries until it takes effect.
                    let _ = observer.declare_lost(node).await;
                });
            }
            Request::ResetClock(unix_nanos) => {
                let observer = observer.clone();
                tokio::spawn(async move { observer.reset_clock(unix_nanos).await });
            }
            Request::Stop => break,
        }
    }
    *handles.observer.lock() = None;
    drop(observer);
    (backend.close)().await;
    handles.has_exited.store(true, Ordering::Relaxed);
}

/// The request as a receiver passes it on.
fn sampled(sampler: &Sampler, tenant: &TenantId, body: Bytes) -> Bytes {
    let rates = sampler.rates_for(&access::Sender {
        tenant: tenant.clone(),
        resource: None,
        is_salvaging: false,
    });
    let kept = rates.sample(&body).ok().flatten().map_or(body, |(kept, _)| kept.into());
    rates.record(&kept, &[]).ok().flatten().map_or(kept, Bytes::from)
}
