//! The query pool as one node sees it: its connected scanners, each query's use of them, and the demand for more.
//!
//! Owns [`ScannerPool`], [`Scanner`] and [`PoolUse`]. `executor::pooled` decides which jobs go to which scanner.
//!
//! Invariants:
//! - A tenant has at most [`TURNS`] scans of this node at a scanner, so a storm queues here, where its jobs can still go
//!   elsewhere, and takes no turn from another tenant.
//! - A scanner that is busy keeps answering, so only one that answers nothing counts as stalled.
//!
//! Out of scope: connections and their keep-alive (`datastore`, `peer`).

mod demand;

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use hashbrown::HashMap;
use model::TenantId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use self::demand::Demand;

/// Concurrent scans of one tenant from one node to one scanner: one runs while the next is in transit.
pub(crate) const TURNS: usize = 2;
/// A scanner that has work and answers none of it for this long has stalled. A scan is sized for a twentieth of this.
const STALL: Duration = Duration::from_secs(5);
/// Row groups for each core in a query's first scan at a scanner, whose speed is not known yet.
const FIRST_GROUPS: usize = 8;
/// A scan has at most the row groups that its scanner has lately answered in this time, so a slow one does not seem to stall.
const PACE: Duration = Duration::from_millis(1_500);
/// How long a stalled scanner gets no scans.
const REST: Duration = Duration::from_secs(30);
/// How long a query sends nothing to a scanner after its first failure. Each further failure quadruples the time.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The least time that a query waits for its last scans before it sends them elsewhere.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
/// The cost of a span until a query has measured its own; that of a percentile by route.
const ASSUMED_SPAN_NANOS: f64 = 50.0;
/// A scan that may end early is expected to need at most this many times the CPU that it has used.
const EARLY_END_FACTOR: u64 = 20;

/// A scan for a process that has no catalog.
#[derive(Debug, Clone)]
pub struct Order {
    pub tenant: TenantId,
    /// An encoded [`catalog::Catalog`] with the blocks of the scan.
    pub blocks: Bytes,
    /// An encoded [`crate::distributed::scan_request::ScanRequest`].
    pub scan: Bytes,
}

/// Sends an order and returns the response; `None` on any failure. Dropping the future stops the scan.
pub type Transport = Box<dyn Fn(Order) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// One connection to a scanner.
pub struct Scanner {
    /// Drawn by the scanner when it starts, so all nodes send a block to the same scanner.
    pub(crate) id: u64,
    pub(crate) cores: usize,
    transport: Transport,
    turns: Mutex<HashMap<TenantId, Weak<Semaphore>>>,
    answered_at: Mutex<Instant>,
    rests_until: Mutex<Instant>,
}

impl fmt::Debug for Scanner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scanner").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Scanner {
    pub fn new(id: u64, cores: usize, transport: Transport) -> Arc<Self> {
        Arc::new(Self {
            id,
            cores: cores.max(1),
            transport,
            turns: Mutex::default(),
            answered_at: Mutex::new(Instant::now()),
            rests_until: Mutex::new(Instant::now()),
        })
    }

    /// Waits until the tenant may send a scan. Its queries take turns in the order in which they have asked.
    pub(crate) async fn turn(&self, tenant: &TenantId) -> OwnedSemaphorePermit {
        let turns = {
            let mut by_tenant = self.turns.lock();
            by_tenant.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
                let turns = Arc::new(Semaphore::new(TURNS));
                by_tenant.retain(|_, turns| turns.strong_count() > 0);
                by_tenant.insert(tenant.clone(), Arc::downgrade(&turns));
                turns
            })
        };
        turns.acquire_owned().await.expect("the semaphore is never closed")
    }

    /// `None` if the scanner has failed, refused or stalled.
    pub(crate) async fn send(&self, order: Order) -> Option<Bytes> {
        let (sent, mut response) = (Instant::now(), (self.transport)(order));
        let deadline = || sent.max(*self.answered_at.lock()) + STALL;
        while Instant::now() < deadline() {
            if let Ok(response) = tokio::time::timeout_at(deadline(), &mut response).await {
                return response.inspect(|_| *self.answered_at.lock() = Instant::now());
            }
        }
        tracing::warn!(
            scanner = format_args!("{:016x}", self.id),
            "a scanner has stalled; its scans run elsewhere"
        );
        *self.rests_until.lock() = Instant::now() + REST;
        None
    }
}

/// The scanners that are connected to this node.
#[derive(Debug, Default)]
pub struct ScannerPool {
    scanners: Mutex<Vec<Arc<Scanner>>>,
    demand: Mutex<Demand>,
}

impl ScannerPool {
    /// Replaces an earlier connection of the same scanner.
    pub fn add(&self, scanner: &Arc<Scanner>) {
        let mut scanners = self.scanners.lock();
        scanners.retain(|other| other.id != scanner.id);
        scanners.push(Arc::clone(scanner));
    }

    pub fn remove(&self, scanner: &Arc<Scanner>) {
        self.scanners.lock().retain(|other| !Arc::ptr_eq(other, scanner));
    }

    /// The number of scanners, and their cores together.
    pub fn size(&self) -> (usize, usize) {
        let scanners = self.scanners.lock();
        (scanners.len(), scanners.iter().map(|scanner| scanner.cores).sum())
    }

    /// The cores that the large scans of this node could use, at their recent peak.
    pub fn cores_wanted(&self) -> f64 {
        self.demand.lock().cores_wanted(Instant::now())
    }
}

/// When a query turns to the pool.
#[derive(Debug, Clone, Copy)]
pub struct PoolRules {
    /// A query that ends sooner stays on the nodes.
    pub share_after: Duration,
    /// So does one that has fewer stored spans left to scan by then.
    pub spans_min: u64,
    /// `None`: the query has no time limit.
    pub time_max: Option<Duration>,
}

/// One query's use of the pool. Its waiting work counts as demand until this is dropped.
#[derive(Debug)]
pub struct PoolUse {
    pool: Arc<ScannerPool>,
    rules: PoolRules,
    began: Instant,
    state: Mutex<UseState>,
}

#[derive(Debug, Default)]
struct UseState {
    is_large: bool,
    spans_done: u64,
    spans_left: u64,
    /// The CPU time and the backlog that the pool's demand includes.
    cpu_nanos: u64,
    backlog_nanos: u64,
    /// The longest that a scanner has taken to answer.
    slowest: Option<Duration>,
    /// By scanner: the most row groups of its next scan.
    groups_max: HashMap<u64, usize>,
    /// By scanner: the end of its pause after a failure, and the length of that pause.
    pauses: HashMap<u64, (Instant, Duration)>,
}

impl UseState {
    fn span_nanos(&self) -> f64 {
        match self.spans_done > 0 && self.cpu_nanos > 0 {
            true => self.cpu_nanos as f64 / self.spans_done as f64,
            false => ASSUMED_SPAN_NANOS,
        }
    }
}

impl PoolUse {
    pub fn new(pool: Arc<ScannerPool>, rules: PoolRules) -> Self {
        Self {
            pool,
            rules,
            began: Instant::now(),
            state: Mutex::default(),
        }
    }

    /// Whether the query has run long enough to be worth distributing.
    pub(crate) fn has_run_long(&self) -> bool {
        self.began.elapsed() >= self.rules.share_after
    }

    /// Whether the query is large, given that it has `spans` to scan now. A query that was large once stays so.
    pub(crate) fn is_large(&self, spans: u64) -> bool {
        let mut state = self.state.lock();
        state.is_large |= spans > 0 && spans >= self.rules.spans_min;
        state.is_large
    }

    /// The scanners that take scans of this query now.
    pub(crate) fn scanners(&self) -> Vec<Arc<Scanner>> {
        let (now, mut scanners) = (Instant::now(), self.pool.scanners.lock().clone());
        let pauses = &self.state.lock().pauses;
        scanners.retain(|scanner| {
            *scanner.rests_until.lock() <= now && pauses.get(&scanner.id).is_none_or(|(until, _)| *until <= now)
        });
        scanners
    }

    /// The most row groups of the next scan at `scanner`. It follows the wall time of its answers, which the CPU time of a span
    /// does not predict if the scanner is throttled, busy or waiting for the bucket.
    pub(crate) fn groups_max(&self, scanner: &Scanner) -> usize {
        let known = self.state.lock().groups_max.get(&scanner.id).copied();
        known.unwrap_or(FIRST_GROUPS * scanner.cores)
    }

    pub(crate) fn note_answer(&self, scanner: &Scanner, groups: usize, took: Duration) {
        let at_pace = (groups as f64 * PACE.div_duration_f64(took)) as usize;
        let next = at_pace.min(self.groups_max(scanner).saturating_mul(4));
        let mut state = self.state.lock();
        state.groups_max.insert(scanner.id, next.max(scanner.cores));
        state.slowest = state.slowest.max(Some(took));
    }

    /// Pauses the query's scans at this scanner. Concurrent scans that fail together count once.
    pub(crate) fn note_failure(&self, scanner: &Scanner) {
        let (now, pauses) = (Instant::now(), &mut self.state.lock().pauses);
        let (until, pause) = pauses.entry(scanner.id).or_insert((now, FIRST_PAUSE / 4));
        if *until <= now {
            *pause = (*pause * 4).min(REST * 4);
            *until = now + *pause;
        }
    }

    /// How long a scan that the query waits for may take at `scanner`. `None`: no other scanner is known to be faster.
    pub(crate) fn patience(&self, scanner: &Scanner) -> Option<Duration> {
        let slowest = self.state.lock().slowest?;
        let has_other = self.scanners().iter().any(|other| other.id != scanner.id);
        has_other.then(|| PATIENCE_MIN.max(4 * slowest))
    }

    /// Records that `spans_left` stored spans remain to be scanned, after `cpu_nanos` in all processes.
    pub(crate) fn note_progress(&self, spans_left: u64, cpu_nanos: u64, may_end_early: bool) {
        let mut state = self.state.lock();
        // A further step of the query raises the spans that are left.
        state.spans_done += state.spans_left.saturating_sub(spans_left);
        state.spans_left = spans_left;
        let used = cpu_nanos.saturating_sub(state.cpu_nanos);
        state.cpu_nanos += used;
        let mut backlog = (spans_left as f64 * state.span_nanos()) as u64;
        if may_end_early {
            backlog = backlog.min(state.cpu_nanos.saturating_mul(EARLY_END_FACTOR));
        }
        let before = std::mem::replace(&mut state.backlog_nanos, backlog);
        self.pool.demand.lock().note(Instant::now(), used, (before, backlog));
    }

    /// The CPU time of one stored span in this query.
    pub(crate) fn span_nanos(&self) -> f64 {
        self.state.lock().span_nanos()
    }

    /// Whether the query is behind a steady pace that begins after a twentieth of its time limit, and ends at three quarters.
    pub(crate) fn is_late(&self) -> bool {
        let state = self.state.lock();
        let done = state.spans_done as f64 / (state.spans_done + state.spans_left).max(1) as f64;
        let time_used = |time_max| self.began.elapsed().div_duration_f64(time_max);
        self.rules
            .time_max
            .is_some_and(|time_max| time_used(time_max) > 0.05 + 0.7 * done)
    }
}

impl Drop for PoolUse {
    fn drop(&mut self) {
        let backlog = self.state.get_mut().backlog_nanos;
        if backlog > 0 {
            self.pool.demand.lock().note(Instant::now(), 0, (backlog, 0));
        }
    }
}
