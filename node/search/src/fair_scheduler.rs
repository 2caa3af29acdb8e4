//! Fair CPU scheduling between tenants: one computing thread per CPU, the tenant with the least CPU time first.
//!
//! Owns [`FairScheduler`]. A thread that scans a chunk holds a [`CpuSlot`]. It gives its CPU slot up while it waits for
//! the object store ([`CpuSlot::outside`]), and lets others go first when it has had one for [`QUANTUM`] and a tenant
//! with less CPU time is waiting ([`CpuSlot::yield_if_due`]). So a storm of queries of one tenant leaves another
//! tenant's query half of the CPUs, however many threads the storm brings.
//!
//! Some work cannot pause for tens of milliseconds: a column is decoded, sums are merged. A tenant none of whose
//! threads computes does not wait for that: it is given a CPU slot beyond the CPUs at once, and the kernel shares them
//! until a thread of a tenant with several CPU slots yields.
//!
//! Invariants: no CPU slot is free while a thread waits; among waiters, the tenant that has computed least goes next,
//! and within a tenant the earliest waiter; at most twice as many threads compute as there are CPUs, and those beyond
//! are the only ones of their tenants or were when they began. A tenant that was idle starts with the least CPU
//! time of the active tenants, so its past neither helps nor harms it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Thread;
use std::time::Duration;

use hashbrown::HashMap;
use model::{Clock, TenantId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

/// How long a thread computes before it lets others go first. Far above the cost of a handover (some 10 µs), far below
/// a noticeable delay.
pub const QUANTUM: Duration = Duration::from_millis(2);

/// Grants the node's CPU slots to the threads of queries.
pub struct FairScheduler {
    /// The runtime for threads beyond `foreground`; `None`: the caller's runtime.
    threads: Option<Handle>,
    /// One permit for each CPU: threads that run on the caller's runtime, at its priority.
    foreground: Arc<Semaphore>,
    clock: Arc<dyn Clock>,
    at_once: usize,
    state: Mutex<State>,
}

impl std::fmt::Debug for FairScheduler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FairScheduler").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct State {
    /// Threads that compute.
    computing: usize,
    /// Tenants that compute or wait. Small: only tenants with running queries.
    present: HashMap<TenantId, Present>,
    /// CPU time of the most recently served tenant at the moment it was served.
    level: u64,
}

#[derive(Default)]
struct Present {
    /// Nanoseconds computed, on the scale of [`State::level`].
    cpu_nanos: u64,
    computing: usize,
    waiting: VecDeque<Arc<Waiter>>,
}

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
    fn present(&mut self, tenant: &TenantId) -> &mut Present {
        if !self.present.contains_key(tenant) {
            let least = self.present.values().map(|present| present.cpu_nanos).min();
            let new = Present {
                cpu_nanos: self.level.max(least.unwrap_or(0)),
                ..Present::default()
            };
            self.present.insert(tenant.clone(), new);
        }
        self.present.entry(tenant.clone()).or_default()
    }

    /// Whether a tenant that holds `computing` CPU slots may get one more.
    fn has_room_for(&self, computing: usize, at_once: usize) -> bool {
        self.computing < at_once || (computing == 0 && self.computing < 2 * at_once)
    }

    /// The tenant that gets the next CPU slot, if one can be granted.
    fn next(&self, at_once: usize) -> Option<TenantId> {
        let waiting = self.present.iter().filter(|(_, tenant)| !tenant.waiting.is_empty());
        let may = waiting.filter(|(_, tenant)| self.has_room_for(tenant.computing, at_once));
        may.min_by_key(|(id, tenant)| (tenant.cpu_nanos, *id))
            .map(|(id, _)| id.clone())
    }

    /// Whether another tenant has had less CPU time than `mine` and is held up while `tenant` continues.
    fn should_yield(&self, tenant: &TenantId, mine: &Present, at_once: usize) -> bool {
        // A tenant that yielded its only CPU slot would at once be granted one beyond the CPUs.
        let is_crowded = self.computing > at_once && mine.computing > 1;
        let mut others = self.present.iter().filter(|(id, _)| *id != tenant);
        others.any(|(_, other)| other.cpu_nanos < mine.cpu_nanos && (is_crowded || !other.waiting.is_empty()))
    }

    /// Releases a CPU slot and wakes the next waiter.
    fn hand_over(&mut self, tenant: &TenantId, nanos: u64, at_once: usize) {
        self.computing -= 1;
        if let Some(present) = self.present.get_mut(tenant) {
            present.cpu_nanos = present.cpu_nanos.saturating_add(nanos);
            present.computing -= 1;
            if present.computing == 0 && present.waiting.is_empty() {
                self.present.remove(tenant);
            }
        }
        while let Some(next) = self.next(at_once) {
            let Some(present) = self.present.get_mut(&next) else {
                break;
            };
            let Some(waiter) = present.waiting.pop_front() else {
                break;
            };
            present.computing += 1;
            self.computing += 1;
            self.level = self.level.max(present.cpu_nanos);
            waiter.grant();
        }
    }
}

impl FairScheduler {
    /// A scheduler with `at_once` CPU slots, at least one.
    pub fn new(at_once: usize, clock: Arc<dyn Clock>) -> Arc<Self> {
        Self::on(None, at_once, clock)
    }

    /// A scheduler that starts threads on a runtime of lower OS priority once there is one for each CPU. So a single query gets
    /// an equal share beside other programs, and writes go first in a storm of queries.
    pub fn on(threads: Option<Handle>, at_once: usize, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            threads,
            foreground: Arc::new(Semaphore::new(at_once.clamp(1, Semaphore::MAX_PERMITS))),
            clock,
            at_once: at_once.max(1),
            state: Mutex::default(),
        })
    }

    /// Runs on a thread that will take CPU slots.
    pub fn spawn<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        match (&self.threads, Arc::clone(&self.foreground).try_acquire_owned()) {
            (Some(threads), Err(_)) => threads.spawn_blocking(work),
            (_, permit) => tokio::task::spawn_blocking(move || {
                let _permit = permit;
                work()
            }),
        }
    }

    /// Threads that compute at once.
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
            .present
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
    /// When it was last taken or confirmed.
    since: AtomicU64,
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
        let waiter = {
            let mut state = self.scheduler.state.lock();
            let computing = state.present(&self.tenant).computing;
            if state.has_room_for(computing, self.scheduler.at_once) {
                state.computing += 1;
                state.present(&self.tenant).computing += 1;
                None
            } else {
                let waiter = Waiter::new();
                state.present(&self.tenant).waiting.push_back(Arc::clone(&waiter));
                Some(waiter)
            }
        };
        if let Some(waiter) = waiter {
            waiter.wait();
        }
        self.since.store(self.scheduler.now(), Ordering::Relaxed);
    }

    /// Gives the CPU slot back. Without effect when it is not held.
    pub fn give_back(&self) {
        if self.is_held.swap(false, Ordering::Relaxed) {
            let nanos = self.scheduler.now().saturating_sub(self.since.load(Ordering::Relaxed));
            self.scheduler
                .state
                .lock()
                .hand_over(&self.tenant, nanos, self.scheduler.at_once);
        }
    }

    /// Does `work` without holding the CPU slot, and takes it again if it was held.
    pub fn outside<T>(&self, work: impl FnOnce() -> T) -> T {
        if let Some(call) = &self.before_wait {
            call();
        }
        if !self.is_held.load(Ordering::Relaxed) {
            return work();
        }
        self.give_back();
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
        let waiter = {
            let mut state = self.scheduler.state.lock();
            let mine = state.present(&self.tenant);
            mine.cpu_nanos = mine.cpu_nanos.saturating_add(used);
            let should_yield = state
                .present
                .get(&self.tenant)
                .is_some_and(|mine| state.should_yield(&self.tenant, mine, self.scheduler.at_once));
            if !should_yield {
                drop(state);
                self.since.store(now, Ordering::Relaxed);
                return;
            }
            let waiter = Waiter::new();
            // Ahead of the tenant's other threads, because this one is in the middle of a job.
            state.present(&self.tenant).waiting.push_front(Arc::clone(&waiter));
            state.hand_over(&self.tenant, 0, self.scheduler.at_once);
            waiter
        };
        waiter.wait();
        self.since.store(self.scheduler.now(), Ordering::Relaxed);
    }
}

impl Drop for CpuSlot {
    fn drop(&mut self) {
        self.give_back();
    }
}

#[cfg(test)]
mod tests;
