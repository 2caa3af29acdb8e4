//! The memory limit of a query (its memory bound), its other limits (spans, bytes read, series), and cancellation.
//!
//! One budget is shared by all threads that work on one query on this node. Loops over rows call
//! [`Budget::spend_spans`] once per batch, so that cancelling takes effect within [`BATCH`] rows. The caller enforces
//! timeouts by cancelling. The same check lets a thread yield to other tenants ([`Budget::pausing`]).
//!
//! A single trace that is too expensive does not fail the query: it is left out, and the budget records its id
//! ([`Budget::take_left_out`]).
//!
//! Invariant: every error for an exceeded limit names the limit's setting, so that the user knows what to change.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use classifier::{Rules, TenantRules};
use model::TraceId;
use model::shared_memory::SharedMemory;

use crate::error::{Error, Result};
use crate::limits;

/// Rows between two checks of the budget: about 10 µs of work.
pub const BATCH: usize = 4096;
const UNPRICED_MAX: usize = 10;
/// The most that the sampling weights of one query may add up to, in fixed point: 2^49 spans. Every count is a part of that sum,
/// so none overflows. The other half of 64 bits is for unsampled spans, of which no time limit allows as many.
const WEIGHT_MAX: u64 = 1 << 63;

/// Limits, usage counters and the cancel flag of one query. Clones share all three.
#[derive(Clone, Debug)]
pub struct Budget {
    limits: Limits,
    /// The limits on bytes and spans in all processes together; see [`Budget::extended_to`].
    totals: ScanLimits,
    spent: Arc<Spent>,
    pause: Option<Pause>,
    tenant: Option<model::TenantId>,
    rules: TenantRules,
    counts_bytes: bool,
    counts_spans: bool,
}

#[derive(Debug, Default)]
struct Spent {
    spans: AtomicU64,
    bytes: AtomicU64,
    cpu_nanos: AtomicU64,
    weight: AtomicU64,
    held: AtomicU64,
    held_most: AtomicU64,
    cancelled: AtomicBool,
    /// Traces that were left out and not yet reported. `left_out_count` also counts the reported ones.
    left_out: Mutex<BTreeSet<TraceId>>,
    left_out_count: AtomicU64,
    /// Models without a price whose cost was needed, and that were not yet reported.
    unpriced: Mutex<BTreeSet<Arc<str>>>,
    /// Memory pools shared with other queries: per tenant and per node.
    shared: Vec<Arc<SharedMemory>>,
}

impl Drop for Spent {
    fn drop(&mut self) {
        // Return any memory that a stopped query still holds to the shared pools.
        for shared in &self.shared {
            shared.release(*self.held.get_mut());
        }
    }
}

/// Called at every budget check.
#[derive(Clone)]
struct Pause(Arc<dyn Fn() + Send + Sync>);

impl fmt::Debug for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pause")
    }
}

/// The limits of a [`Budget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Spans scanned, counted once per chunk and filter stage.
    pub spans_max: u64,
    /// Bytes read by storage.
    pub bytes_max: u64,
    /// Bytes of memory held at once: columns, joined traces, results.
    pub memory_max: u64,
    /// Steps of structural operators in one trace; a trace that takes more is left out. Each operator takes one step
    /// per span of the trace.
    pub join_steps_max: u64,
    /// Samples of a metrics query before second stages.
    pub samples_max: u64,
    /// Series of a metrics query before second stages.
    pub series_max: usize,
}

/// How much a query may scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanLimits {
    pub bytes_max: u64,
    pub spans_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        // Defaults. Bytes: 2 GiB per sub-query. Join steps: 10 M per trace. Spans: two billion is a minute of scanning at the
        // measured 30 ns per span of the most expensive filters. Samples: 160 MB of doubles. Series: 50 times as many as a
        // browser can draw. Memory: a row group of 64 k spans with all its columns decoded takes some 60 MiB, and a query
        // scans several at once.
        Limits {
            spans_max: 2_000_000_000,
            bytes_max: 2 << 30,
            memory_max: 512 << 20,
            join_steps_max: 10_000_000,
            samples_max: 20_000_000,
            series_max: 50_000,
        }
    }
}

/// Memory that is charged to a budget until this guard is dropped.
#[derive(Debug)]
#[must_use = "dropping a reservation releases it"]
pub struct Reservation {
    budget: Budget,
    bytes: AtomicUsize,
}

impl Reservation {
    /// A reservation of no bytes.
    pub fn new(budget: &Budget) -> Self {
        Self {
            budget: budget.clone(),
            bytes: AtomicUsize::new(0),
        }
    }

    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Errors: as [`Budget::hold`]; the reservation then stays as it was.
    pub fn grow(&self, bytes: usize) -> Result<()> {
        self.budget.hold(bytes)?;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Releases some of the reserved bytes.
    pub fn shrink(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.budget.release(bytes);
    }

    /// Errors: as [`Reservation::grow`].
    pub fn resize(&mut self, bytes: usize) -> Result<()> {
        if bytes > self.bytes() {
            return self.grow(bytes - self.bytes());
        }
        self.shrink(self.bytes() - bytes);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(*self.bytes.get_mut());
    }
}

impl Budget {
    pub fn new(limits: Limits) -> Budget {
        Budget::sharing(limits, Vec::new())
    }

    /// A fresh budget whose memory is also charged to each of `shared`.
    pub fn sharing(limits: Limits, shared: Vec<Arc<SharedMemory>>) -> Budget {
        let mut spent = Spent::default();
        spent.shared = shared;
        Budget {
            limits,
            totals: ScanLimits {
                bytes_max: limits.bytes_max,
                spans_max: limits.spans_max,
            },
            spent: Arc::new(spent),
            pause: None,
            tenant: None,
            rules: TenantRules::default(),
            counts_bytes: true,
            counts_spans: true,
        }
    }

    /// A budget with the same limits and memory pools, of which nothing is spent.
    pub fn afresh(&self) -> Budget {
        let fresh = Budget::sharing(self.limits, self.spent.shared.clone());
        fresh.extended_to(self.totals).with_rules(self.rules.clone())
    }

    /// This budget with at least these limits, for a query that many cores serve. [`Budget::limits`] stays as it is, because
    /// it also sizes the steps that run on one node, such as samples and corrections.
    pub fn extended_to(self, wanted: ScanLimits) -> Budget {
        let totals = ScanLimits {
            bytes_max: wanted.bytes_max.max(self.totals.bytes_max),
            spans_max: wanted.spans_max.max(self.totals.spans_max),
        };
        Budget { totals, ..self }
    }

    /// A handle to this budget for one thread, which calls `pause` at every check.
    pub fn pausing(&self, pause: Arc<dyn Fn() + Send + Sync>) -> Budget {
        Budget {
            pause: Some(Pause(pause)),
            ..self.clone()
        }
    }

    /// A handle to this budget for reads that fill a cache for all queries, and do not count towards this one's bytes.
    pub fn unmetered(&self) -> Budget {
        Budget {
            counts_bytes: false,
            ..self.clone()
        }
    }

    /// A handle to this budget for filters on spans that the query has counted already, or will count.
    pub fn without_counting_spans(&self) -> Budget {
        Budget {
            counts_spans: false,
            ..self.clone()
        }
    }

    /// A handle to this budget for a thread that holds a lock.
    pub fn without_pause(&self) -> Budget {
        Budget {
            pause: None,
            ..self.clone()
        }
    }

    /// A handle to this budget for reading one tenant's spans, whose [prices](crate::prices) then apply.
    pub fn for_tenant(&self, tenant: &model::TenantId) -> Budget {
        Budget {
            tenant: Some(tenant.clone()),
            ..self.clone()
        }
    }

    /// A handle to this budget whose queries classify spans by these rules.
    pub fn with_rules(&self, rules: TenantRules) -> Budget {
        Budget { rules, ..self.clone() }
    }

    /// The rules of the tenant of [`Budget::for_tenant`], or else the built-in ones.
    pub fn rules(&self) -> Arc<Rules> {
        self.tenant().map_or_else(Arc::default, |tenant| self.rules.of(tenant))
    }

    pub(crate) fn tenant(&self) -> Option<&model::TenantId> {
        self.tenant.as_ref()
    }

    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The limits on bytes and spans at which the query fails.
    pub fn scan_limits(&self) -> ScanLimits {
        self.totals
    }

    /// The limits for a part of this query that another process runs now.
    pub fn limits_left(&self) -> Limits {
        Limits {
            bytes_max: self.totals.bytes_max.saturating_sub(self.bytes_spent()),
            spans_max: self.totals.spans_max.saturating_sub(self.spans_spent()),
            ..self.limits
        }
    }

    /// Counts time for which a thread of the query has had a CPU, in any process. It has no limit.
    pub fn count_cpu(&self, nanos: u64) {
        self.spent.cpu_nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    pub fn cpu_nanos(&self) -> u64 {
        self.spent.cpu_nanos.load(Ordering::Relaxed)
    }

    /// Makes every further budget check fail with [`Error::Cancelled`].
    pub fn cancel(&self) {
        self.spent.cancelled.store(true, Ordering::Relaxed);
    }

    /// Fails if cancelled.
    pub fn check(&self) -> Result<()> {
        if self.spent.cancelled.load(Ordering::Relaxed) {
            return Err(Error::Cancelled);
        }
        if let Some(Pause(pause)) = &self.pause {
            pause();
        }
        Ok(())
    }

    /// Counts spans scanned.
    pub fn spend_spans(&self, count: usize) -> Result<()> {
        self.check()?;
        if !self.counts_spans {
            return Ok(());
        }
        spend(
            &self.spent.spans,
            count as u64,
            self.totals.spans_max,
            "spans",
            "query_spans_max",
        )
    }

    /// Counts the fixed-point weights of sampled spans, or of a partial result, before they are added to the query's counts.
    pub fn spend_weight(&self, weight: u128) -> Result<()> {
        let add = |spent: u64| {
            u64::try_from(u128::from(spent) + weight)
                .ok()
                .filter(|sum| *sum <= WEIGHT_MAX)
        };
        let added = self.spent.weight.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        added.map(drop).map_err(|_| Error::Exhausted {
            what: "spans, after their sampling rates are applied",
            limit: WEIGHT_MAX / model::weight::ONE,
            name: "the range of counts",
        })
    }

    /// Counts bytes read.
    pub fn spend_bytes(&self, count: usize) -> Result<()> {
        self.check()?;
        spend(
            &self.spent.bytes,
            if self.counts_bytes { count as u64 } else { 0 },
            self.totals.bytes_max,
            "bytes read",
            "query_bytes_max",
        )
    }

    /// Leaves a trace out of the result, because it takes more than [`Limits::join_steps_max`].
    ///
    /// Errors: [`Error::Exhausted`] once more than [`limits::LEFT_OUT_MAX`] traces are left out.
    pub(crate) fn leave_out(&self, trace: TraceId) -> Result<()> {
        let before = self.spent.left_out_count.fetch_add(1, Ordering::Relaxed);
        if before >= limits::LEFT_OUT_MAX {
            return Err(self.too_many_joins());
        }
        // No code panics while it holds this lock.
        let mut left_out = self.spent.left_out.lock().unwrap_or_else(PoisonError::into_inner);
        left_out.insert(trace);
        Ok(())
    }

    /// The traces left out of the result since the previous call, ascending.
    pub fn take_left_out(&self) -> BTreeSet<TraceId> {
        let mut left_out = self.spent.left_out.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut *left_out)
    }

    /// Records a model that has no price. The first few by name are kept.
    pub fn note_unpriced(&self, model: &Arc<str>) {
        let mut models = self.spent.unpriced.lock().unwrap_or_else(PoisonError::into_inner);
        if models.insert(Arc::clone(model)) && models.len() > UNPRICED_MAX {
            models.pop_last();
        }
    }

    /// The models of [`Budget::note_unpriced`] since the last call.
    pub fn take_unpriced(&self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut *self.spent.unpriced.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn too_many_joins(&self) -> Error {
        Error::Exhausted {
            what: "join steps in each of too many traces",
            limit: self.limits.join_steps_max,
            name: "query_join_steps_max",
        }
    }

    /// Charges memory to the budget until [`Budget::release`]. Nothing is charged if a limit is exceeded.
    pub fn hold(&self, bytes: usize) -> Result<()> {
        let bytes = bytes as u64;
        let held = &self.spent.held;
        let now = held.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        if now > self.limits.memory_max {
            held.fetch_sub(bytes, Ordering::Relaxed);
            return Err(Error::Exhausted {
                what: "bytes of memory",
                limit: self.limits.memory_max,
                name: "query_memory_max",
            });
        }
        for (at, shared) in self.spent.shared.iter().enumerate() {
            if let Err(limit) = shared.hold(bytes) {
                held.fetch_sub(bytes, Ordering::Relaxed);
                for earlier in &self.spent.shared[..at] {
                    earlier.release(bytes);
                }
                return Err(Error::Exhausted {
                    what: "bytes of memory together with other queries",
                    limit,
                    name: shared.name(),
                });
            }
        }
        self.spent.held_most.fetch_max(now, Ordering::Relaxed);
        Ok(())
    }

    /// [`Budget::hold`] until the result is dropped.
    pub fn reserve(&self, bytes: usize) -> Result<Reservation> {
        let reservation = Reservation::new(self);
        reservation.grow(bytes).map(|()| reservation)
    }

    /// Releases bytes charged by [`Budget::hold`].
    pub fn release(&self, bytes: usize) {
        self.spent.held.fetch_sub(bytes as u64, Ordering::Relaxed);
        for shared in &self.spent.shared {
            shared.release(bytes as u64);
        }
    }

    /// Spans scanned so far.
    pub fn spans_spent(&self) -> u64 {
        self.spent.spans.load(Ordering::Relaxed)
    }

    /// Fails if a query is expected to need a tenth more `bytes` or `spans` than it may.
    pub fn foresee(&self, bytes: u64, spans: u64) -> Result<()> {
        for (expected, limit, what, name) in [
            (bytes, self.totals.bytes_max, "bytes read", "query_bytes_max"),
            (spans, self.totals.spans_max, "spans", "query_spans_max"),
        ] {
            if expected - expected / 11 > limit {
                return Err(Error::Foreseen {
                    what,
                    expected,
                    limit,
                    name,
                });
            }
        }
        Ok(())
    }

    /// Fails if a query that must scan all of its data would read more than twice its limit, extrapolating from the
    /// part scanned so far. `done` and `all` measure that part and the total, in the same unit.
    pub fn foresee_bytes(&self, done: u64, all: u64) -> Result<()> {
        let expected = u128::from(self.bytes_spent()) * u128::from(all) / u128::from(done.max(1));
        match u64::try_from(expected).unwrap_or(u64::MAX) {
            expected if expected / 2 > self.totals.bytes_max => self.foresee(expected, 0),
            _ => Ok(()),
        }
    }

    /// Bytes read so far.
    pub fn bytes_spent(&self) -> u64 {
        self.spent.bytes.load(Ordering::Relaxed)
    }

    /// Peak memory so far.
    pub fn held_most(&self) -> u64 {
        self.spent.held_most.load(Ordering::Relaxed)
    }

    /// Memory held now.
    pub fn held(&self) -> u64 {
        self.spent.held.load(Ordering::Relaxed)
    }

    /// Memory that could be held in addition now, within the query's limit and the shared pools.
    pub fn memory_free(&self) -> u64 {
        let free = |pool: &Arc<SharedMemory>| pool.free();
        let own = self.limits.memory_max.saturating_sub(self.held());
        self.spent.shared.iter().map(free).fold(own, u64::min)
    }
}

impl Default for Budget {
    fn default() -> Self {
        Budget::new(Limits::default())
    }
}

pub fn spend(spent: &AtomicU64, count: u64, limit: u64, what: &'static str, name: &'static str) -> Result<()> {
    let before = spent.fetch_add(count, Ordering::Relaxed);
    if before.saturating_add(count) > limit {
        return Err(Error::Exhausted { what, limit, name });
    }
    Ok(())
}
