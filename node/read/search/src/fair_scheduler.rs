//! Fair CPU scheduling between tenants: one computing thread per CPU, the tenant with the least CPU time first.
//!
//! Owns [`FairScheduler`]. A thread that scans a chunk holds a [`CpuSlot`]. It gives its CPU slot up while it waits for
//! the object store ([`CpuSlot::while_released`]), and yields when it has held the slot for [`QUANTUM`] and a tenant
//! with less CPU time is waiting ([`CpuSlot::yield_if_due`]). So a storm of queries of one tenant leaves another
//! tenant's query half of the CPUs, however many threads the storm uses.
//!
//! Decoding a column or merging aggregates cannot be preempted for tens of milliseconds. A tenant without a running
//! thread does not wait for such work: it gets an extra CPU slot at once, and the kernel shares the CPUs
//! until a thread of a tenant with several CPU slots yields.
//!
//! Invariants: no CPU slot is free while a thread waits; among waiters, the tenant that has computed least goes next,
//! and within a tenant the earliest waiter; at most twice as many threads compute as there are CPUs, and an extra slot
//! is granted only to a tenant that holds none. A tenant that was idle starts with the least CPU
//! time of the active tenants, so its past neither helps nor harms it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Duration;

use hashbrown::HashMap;
use model::{Clock, TenantId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// How long a thread runs before it yields. Far above the cost of a handover (some 10 µs), far below
/// a noticeable delay.
pub const QUANTUM: Duration = Duration::from_millis(2);

/// Grants the node's CPU slots to the threads of queries.
pub struct FairScheduler {
    /// `None`: all threads run on the caller's runtime.
    background: Option<Background>,
    /// Every spawned thread holds a clone, so the reference count is one more than their number.
    spawned: Arc<()>,
    clock: Arc<dyn Clock>,
    at_once: usize,
    pub state: Mutex<State>,
    scan_delay: OnceLock<ScanDelay>,
}

/// The runtime of lower OS priority, and when writes need queries to use it.
pub struct Background {
    pub threads: Handle,
    pub is_receiving: Box<dyn Fn() -> bool + Send + Sync>,
}

impl std::fmt::Debug for Background {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Background").finish_non_exhaustive()
    }
}

/// Draws the time that a query waits before a scan. The simulation, in which computing takes no time, lets spans arrive,
/// flush and merge between the scans of a query that way.
pub type ScanDelay = Arc<dyn Fn() -> Duration + Send + Sync>;

impl std::fmt::Debug for FairScheduler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FairScheduler").finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
pub struct State {
    /// Threads that hold a CPU slot.
    pub computing: usize,
    /// Only tenants that hold or wait for a CPU slot, so the map stays small.
    pub tenants: HashMap<TenantId, TenantState>,
    /// CPU time of the most recently served tenant at the moment it was served.
    virtual_time: u64,
}

#[derive(Debug, Default)]
pub struct TenantState {
    /// Nanoseconds computed, on the scale of [`State::virtual_time`].
    cpu_nanos: u64,
    computing: usize,
    waiting: VecDeque<Arc<Waiter>>,
}

#[derive(Debug)]
struct Waiter {
    thread: Thread,
    granted: AtomicBool,
}

impl Waiter {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            thread: std::thread::current(),
            granted: AtomicBool::new(false),
        })
    }

    fn wait(&self) {
        while !self.granted.load(Ordering::Acquire) {
            std::thread::park();
        }
    }

    fn grant(&self) {
        self.granted.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

impl State {
    fn tenant_mut(&mut self, tenant: &TenantId) -> &mut TenantState {
        if !self.tenants.contains_key(tenant) {
            let least = self.tenants.values().map(|entry| entry.cpu_nanos).min();
            let new = TenantState {
                cpu_nanos: self.virtual_time.max(least.unwrap_or(0)),
                ..TenantState::default()
            };
            self.tenants.insert(tenant.clone(), new);
        }
        self.tenants.entry(tenant.clone()).or_default()
    }

    /// Whether a tenant that holds `computing` CPU slots may get one more.
    fn can_grant(&self, computing: usize, at_once: usize) -> bool {
        self.computing < at_once || (computing == 0 && self.computing < 2 * at_once)
    }

    /// The tenant that gets the next CPU slot, if one can be granted.
    fn next(&self, at_once: usize) -> Option<TenantId> {
        let waiting = self.tenants.iter().filter(|(_, tenant)| !tenant.waiting.is_empty());
        let may = waiting.filter(|(_, tenant)| self.can_grant(tenant.computing, at_once));
        may.min_by_key(|(id, tenant)| (tenant.cpu_nanos, *id))
            .map(|(id, _)| id.clone())
    }

    /// Whether another tenant has had less CPU time than `mine` and is held up while `tenant` continues.
    fn should_yield(&self, tenant: &TenantId, mine: &TenantState, at_once: usize) -> bool {
        // A tenant that yielded its only CPU slot would at once be granted one beyond the CPUs.
        let is_oversubscribed = self.computing > at_once && mine.computing > 1;
        let mut others = self.tenants.iter().filter(|(id, _)| *id != tenant);
        others.any(|(_, other)| other.cpu_nanos < mine.cpu_nanos && (is_oversubscribed || !other.waiting.is_empty()))
    }

    /// Releases a CPU slot and wakes the next waiter.
    fn hand_over(&mut self, tenant: &TenantId, nanos: u64, at_once: usize) {
        self.computing -= 1;
        if let Some(entry) = self.tenants.get_mut(tenant) {
            entry.cpu_nanos = entry.cpu_nanos.saturating_add(nanos);
            entry.computing -= 1;
            if entry.computing == 0 && entry.waiting.is_empty() {
                self.tenants.remove(tenant);
            }
        }
        while let Some(next) = self.next(at_once) {
            let entry = self.tenants.get_mut(&next).expect("the next tenant is known");
            let waiter = entry.waiting.pop_front().expect("the next tenant waits");
            entry.computing += 1;
            self.computing += 1;
            self.virtual_time = self.virtual_time.max(entry.cpu_nanos);
            waiter.grant();
        }
    }
}

impl FairScheduler {
    pub fn delay_scans(&self, delay: ScanDelay) {
        self.scan_delay.get_or_init(|| delay);
    }

    /// Returns at once outside the simulation.
    pub(crate) async fn before_scan(&self) {
        if let Some(delay) = self
            .scan_delay
            .get()
            .map(|draw| draw())
            .filter(|delay| !delay.is_zero())
        {
            tokio::time::sleep(delay).await;
        }
    }

    /// A scheduler with `at_once` CPU slots, at least one.
    pub fn new(at_once: usize, clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::on(None, at_once, clock)
    }

    /// A scheduler that starts threads in the `background` while the node receives, or once there is one for each CPU. So writes
    /// go first, and on a quiet node a single query gets an equal share beside other programs.
    pub fn on(background: Option<Background>, at_once: usize, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            background,
            spawned: Arc::new(()),
            clock,
            at_once: at_once.max(1),
            state: Mutex::default(),
            scan_delay: OnceLock::new(),
        })
    }

    /// The wall clock, in nanoseconds since the epoch.
    pub(crate) fn unix_nanos(&self) -> u64 {
        self.clock.unix_nanos()
    }

    /// Runs `work`, which takes CPU slots itself, on a blocking thread.
    pub fn spawn<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        // Threads of both priorities count. Otherwise a storm would always keep a thread of normal priority on every CPU.
        let is_busy = Arc::strong_count(&self.spawned) > self.at_once;
        let spawned = Arc::clone(&self.spawned);
        let work = self_tracing::propagate(move || {
            let _spawned = spawned;
            work()
        });
        match &self.background {
            Some(background) if is_busy || (background.is_receiving)() => background.threads.spawn_blocking(work),
            _ => tokio::task::spawn_blocking(work),
        }
    }

    /// The runtime for the asynchronous part of queries, if not the caller's. Opening blocks and merging results would hold up
    /// the tasks of senders for tens of milliseconds.
    pub fn runtime(&self) -> Option<Handle> {
        let background = self.background.as_ref()?;
        (background.is_receiving)().then(|| background.threads.clone())
    }

    /// The number of regular CPU slots.
    pub fn at_once(&self) -> usize {
        self.at_once
    }

    /// A CPU slot handle for one thread of `tenant`, not yet acquired.
    pub fn of(self: &Arc<Self>, tenant: &TenantId) -> Arc<CpuSlot> {
        self.of_with_wait_hook(tenant, None)
    }

    /// A CPU slot handle that calls `before_wait` whenever the thread is about to wait for anything but the slot.
    pub fn of_with_wait_hook(self: &Arc<Self>, tenant: &TenantId, before_wait: Option<WaitHook>) -> Arc<CpuSlot> {
        Arc::new(CpuSlot {
            scheduler: Arc::clone(self),
            tenant: tenant.clone(),
            since: AtomicU64::new(0),
            held_nanos: AtomicU64::new(0),
            is_held: AtomicBool::new(false),
            before_wait,
        })
    }

    fn now(&self) -> u64 {
        u64::try_from(self.clock.monotonic().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Threads that wait for a CPU slot.
    pub fn waiting(&self) -> usize {
        self.state
            .lock()
            .tenants
            .values()
            .map(|tenant| tenant.waiting.len())
            .sum()
    }
}

type WaitHook = Box<dyn Fn() + Send + Sync>;

/// One thread's CPU slot. Shared with the chunk the thread scans, which gives it up while it fetches.
pub struct CpuSlot {
    scheduler: Arc<FairScheduler>,
    tenant: TenantId,
    /// Start of the current quantum, in monotonic nanoseconds.
    since: AtomicU64,
    held_nanos: AtomicU64,
    is_held: AtomicBool,
    before_wait: Option<WaitHook>,
}

impl std::fmt::Debug for CpuSlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CpuSlot")
            .field("tenant", &self.tenant)
            .finish_non_exhaustive()
    }
}

impl CpuSlot {
    /// Waits for the CPU slot. Blocks the thread. Without effect when it is held.
    pub fn take(&self) {
        if self.is_held.swap(true, Ordering::Relaxed) {
            return;
        }
        let mut state = self.scheduler.state.lock();
        let computing = state.tenant_mut(&self.tenant).computing;
        if state.can_grant(computing, self.scheduler.at_once) {
            state.computing += 1;
            state.tenant_mut(&self.tenant).computing += 1;
        } else {
            let waiter = Waiter::new();
            state.tenant_mut(&self.tenant).waiting.push_back(Arc::clone(&waiter));
            drop(state);
            waiter.wait();
        }
        self.since.store(self.scheduler.now(), Ordering::Relaxed);
    }

    /// Releases the CPU slot. Without effect when it is not held.
    pub fn release(&self) {
        if self.is_held.swap(false, Ordering::Relaxed) {
            let nanos = self.scheduler.now().saturating_sub(self.since.load(Ordering::Relaxed));
            self.held_nanos.fetch_add(nanos, Ordering::Relaxed);
            self.scheduler
                .state
                .lock()
                .hand_over(&self.tenant, nanos, self.scheduler.at_once);
        }
    }

    /// How long the slot was held between the previous call and its last release.
    pub(crate) fn take_held_nanos(&self) -> u64 {
        self.held_nanos.swap(0, Ordering::Relaxed)
    }

    /// Does `work` without holding the CPU slot, and takes it again if it was held.
    pub fn while_released<T>(&self, work: impl FnOnce() -> T) -> T {
        if let Some(call) = &self.before_wait {
            call();
        }
        if !self.is_held.load(Ordering::Relaxed) {
            return work();
        }
        self.release();
        let done = work();
        self.take();
        done
    }

    /// Yields to waiting threads once the quantum is used up.
    pub fn yield_if_due(&self) {
        let (now, since) = (self.scheduler.now(), self.since.load(Ordering::Relaxed));
        let used = now.saturating_sub(since);
        if u128::from(used) < QUANTUM.as_nanos() || !self.is_held.load(Ordering::Relaxed) {
            return;
        }
        self.held_nanos.fetch_add(used, Ordering::Relaxed);
        let mut state = self.scheduler.state.lock();
        let mine = state.tenant_mut(&self.tenant);
        mine.cpu_nanos = mine.cpu_nanos.saturating_add(used);
        if state.should_yield(&self.tenant, &state.tenants[&self.tenant], self.scheduler.at_once) {
            let waiter = Waiter::new();
            // Ahead of the tenant's other threads, because this one is in the middle of a job.
            state.tenant_mut(&self.tenant).waiting.push_front(Arc::clone(&waiter));
            state.hand_over(&self.tenant, 0, self.scheduler.at_once);
            drop(state);
            waiter.wait();
        }
        self.since.store(self.scheduler.now(), Ordering::Relaxed);
    }
}

impl Drop for CpuSlot {
    fn drop(&mut self) {
        self.release();
    }
}
