//! The query executor: a query's threads scan its chunks in parallel, newest first, one job at a time.
//!
//! [`crate::execute::driver`] calls [`run`] for each batch of jobs.
//! Threads may block; a computing thread holds a [`crate::fair_scheduler::CpuSlot`]. A query starts
//! one thread per CPU slot, and another whenever a thread waits for the object store, up to a [`ThreadLimit`]. For cached
//! data, more threads would only produce more partial results to merge.
//!
//! Invariants: unreadable chunks and traces that exceed their cost limit are reported in [`ScanStats::missing`], and
//! the scan continues. Every other error ends the query, and the other threads stop at their next budget check.

mod pooled;
pub mod remote;
mod selectivity;
pub mod thread_limit;

use std::collections::BTreeSet;
use std::sync::Arc;

use model::TraceId;
use parking_lot::Mutex;
use query::Prefilter;
use query::budget::Budget;
use query::reason::Reason;
use query::source::Chunk;
use seeded_bugs::SeededBug;
use tokio::sync::Notify;

use self::remote::PendingJobs;
use self::thread_limit::ThreadLimit;
use crate::chunk::expansion::Expansion;
use crate::chunk::folded::split_traces_with_parts;
use crate::chunk::joined::InputChunk;
use crate::chunk::row_group::{FetchContext, RowGroupChunk, traces_in_row_group};
use crate::chunk::{TableChunk, hidden, viewed};
use crate::context::QueryContext;
use crate::error::Result;
pub use crate::execute::operator::ProgressObserver;
use crate::execute::operator::{ScanOperator, ScanProgress, Site};
use crate::execute::split_traces::{Demands, Joiner, open_places};
use crate::piece::Piece;
use crate::plan::job::{Job, JoinedPlaces, RemainingWork};
use crate::plan::stage::Stages;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;
use crate::trace::{TraceSources, whole_trace};

struct Shared {
    operator: Arc<dyn ScanOperator>,
    stages: Arc<Stages>,
    snapshot: Arc<Snapshot>,
    context: QueryContext,
    jobs: Vec<Job>,
    later: RemainingWork,
    state: Mutex<State>,
    /// Notified when a job ends or is assigned to another node, and when the query fails.
    job_events: Notify,
    threads: Mutex<Threads>,
}

struct Threads {
    /// Threads that were not joined yet.
    running: Vec<tokio::task::JoinHandle<()>>,
    active: usize,
    limit: ThreadLimit,
}

struct State {
    pending: PendingJobs,
    in_flight: BTreeSet<usize>,
    /// Jobs that are pending or in flight.
    unfinished: usize,
    /// The stored spans of those jobs.
    unfinished_spans: u64,
    stats: ScanStats,
    failure: Option<query::Error>,
}

/// Runs `jobs`, which are ordered newest first, and adds their cost to `stats`.
///
/// Cancel: dropping the future leaves the threads running until their next budget check; the caller that drops it
/// cancels the budget. Errors: those of the operator that are neither unavailable nor corrupt.
#[boxed::future]
pub(crate) async fn run(
    snapshot: &Arc<Snapshot>,
    context: &QueryContext,
    (operator, stages): (Arc<dyn ScanOperator>, &Arc<Stages>),
    (jobs, later): (Vec<Job>, RemainingWork),
    stats: &mut ScanStats,
) -> Result<()> {
    context.scheduler.before_scan().await;
    stats.jobs = stats.jobs.saturating_add(u32::try_from(jobs.len()).unwrap_or(u32::MAX));
    let count = context.threads.max(1).min(jobs.len());
    let largest = jobs
        .iter()
        .filter_map(|job| Some(job.fence()?.length))
        .max()
        .unwrap_or(0);
    let (pending, unfinished) = (PendingJobs::new(jobs.len()), jobs.len());
    let unfinished_spans = jobs.iter().map(Job::stored_spans).sum();
    let shared = Arc::new(Shared {
        operator,
        stages: Arc::clone(stages),
        snapshot: Arc::clone(snapshot),
        context: QueryContext {
            budget: context.budget.for_tenant(&snapshot.tenant),
            ..context.clone()
        },
        jobs,
        later,
        job_events: Notify::new(),
        state: Mutex::new(State {
            pending,
            in_flight: BTreeSet::new(),
            unfinished,
            unfinished_spans,
            stats: std::mem::take(stats),
            failure: None,
        }),
        threads: Mutex::new(Threads {
            running: Vec::new(),
            active: 0,
            limit: ThreadLimit::new(count, largest),
        }),
    });
    let start = || (0..context.scheduler.at_once().min(count)).for_each(|_| shared.start_thread());
    // With a sharing delay of zero, jobs are assigned to other nodes before local threads can take them.
    let mut distributing = std::pin::pin!(futures::future::maybe_done(shared.distribute()));
    let _ = futures::poll!(distributing.as_mut());
    start();
    futures::join!(distributing, shared.join_threads());
    // Wait for the threads that took over jobs returned by other nodes. The last such jobs may have arrived when all
    // threads were exiting.
    shared.join_threads().await;
    while shared.has_pending_jobs() {
        start();
        shared.join_threads().await;
    }
    let mut state = shared.state.lock();
    *stats = std::mem::take(&mut state.stats);
    let join_steps_max = context.budget.limits().join_steps_max;
    let left_out = context.budget.take_left_out().into_iter();
    stats.missing.extend(
        left_out
            .map(|trace| format!("trace {trace} needs more than query_join_steps_max: {join_steps_max} join steps"))
            .map(Reason::limit),
    );
    stats.note_unpriced(&context.budget);
    state.failure.take().map_or(Ok(()), |error| Err(error.into()))
}

impl Shared {
    fn has_pending_jobs(&self) -> bool {
        let state = self.state.lock();
        state.failure.is_none() && !state.pending.is_empty()
    }

    fn has_job_for_thread(&self) -> bool {
        let state = self.state.lock();
        state.failure.is_none() && state.pending.has_job_for_thread()
    }

    /// Joins all threads. A thread starts its replacements before it exits, so no thread starts after the list is
    /// empty.
    async fn join_threads(&self) {
        while let Some(thread) = { self.threads.lock().running.pop() } {
            thread.await.expect("scanning a chunk does not panic");
        }
    }

    /// Starts a thread if jobs are pending and the thread limit allows it.
    fn start_thread(self: &Arc<Self>) {
        let has_job = self.has_job_for_thread();
        // While threads queue for the CPU, more of them would only hold more memory.
        let is_cpu_short = self.context.scheduler.waiting() > 0;
        let mut threads = self.threads.lock();
        let limit = match is_cpu_short {
            true => threads.limit.initial(),
            false => threads.limit.current(&self.context.budget),
        };
        if has_job && threads.active < limit {
            threads.active += 1;
            let shared = Arc::clone(self);
            threads
                .running
                .push(self.context.scheduler.spawn(move || shared.work()));
        }
    }

    /// Whether a thread should exit because memory has become short. It has just read a chunk of this stored size.
    fn is_above_limit(&self, read_bytes: Option<u64>) -> bool {
        let mut threads = self.threads.lock();
        if let Some(bytes) = read_bytes {
            threads.limit.count_read(bytes);
        }
        threads.active > threads.limit.current(&self.context.budget)
    }

    fn work(self: &Arc<Self>) {
        let (shared, scheduler) = (Arc::clone(self), &self.context.scheduler);
        let start_replacement = Box::new(move || shared.start_thread());
        let account = self.context.account_for(&self.snapshot.tenant);
        let slot = scheduler.of_with_wait_hook(account, Some(start_replacement));
        let fetch_context = FetchContext {
            runtime: tokio::runtime::Handle::current(),
            slot: Arc::clone(&slot),
            caches: Arc::clone(&self.context.caches),
            budget: self.context.budget.pausing(Arc::new(move || slot.yield_if_due())),
        };
        if let Err(error) = self.run_jobs(&fetch_context) {
            self.fail(error);
        }
        self.threads.lock().active -= 1;
        // Jobs that other nodes returned while this thread was exiting have no thread yet. A remote scan is not
        // abandoned while local jobs remain, so a new thread must run them.
        self.start_thread();
    }

    fn run_jobs(self: &Arc<Self>, fetch_context: &FetchContext) -> query::Result<()> {
        while let Some(at) = self.take_job() {
            let job = &self.jobs[at];
            let outcome = self.run_job(job, fetch_context);
            fetch_context.slot.release();
            self.context.budget.count_cpu(fetch_context.slot.take_held_nanos());
            if outcome.as_ref().is_ok_and(|cost| cost.row_groups_skipped > 0) && self.operator.is_columnar() {
                self.threads.lock().limit.count_skipped();
            }
            let has_read = outcome.as_ref().is_ok_and(|cost| cost.row_groups > 0);
            let read_bytes = match job {
                Job::Live(_) => Some(0),
                _ => job.fence().filter(|_| has_read).map(|fence| fence.length),
            };
            if !self.end_job(at, outcome) || self.is_above_limit(read_bytes) {
                break;
            }
            // The limit has grown, and a machine with many cores may have idle ones.
            if self.threads.lock().active < self.context.scheduler.at_once() {
                self.start_thread();
            }
            if self.operator.wants_progress() {
                self.run_deferred(fetch_context)?;
                self.operator.report_progress(self.progress())?;
            }
        }
        self.run_deferred(fetch_context)
    }

    fn run_deferred(&self, fetch_context: &FetchContext) -> query::Result<()> {
        let mut cost = ScanStats::default();
        fetch_context.slot.take();
        let outcome = self.operator.run_deferred(fetch_context, &mut cost);
        fetch_context.slot.release();
        self.state.lock().stats.count(cost);
        outcome
    }

    fn take_job(&self) -> Option<usize> {
        let mut state = self.state.lock();
        if state.failure.is_some() {
            return None;
        }
        let at = state.pending.take()?;
        state.in_flight.insert(at);
        Some(at)
    }

    /// Returns whether the query continues.
    fn end_job(&self, at: usize, outcome: query::Result<ScanStats>) -> bool {
        if let (Some(block), Ok(cost)) = (self.jobs[at].home(), &outcome) {
            self.operator.record_cost(block, cost);
        }
        let mut state = self.state.lock();
        state.in_flight.remove(&at);
        state.unfinished -= 1;
        state.unfinished_spans -= self.jobs[at].stored_spans();
        state.stats.jobs_done += u32::from(outcome.is_ok());
        let cost = state.stats.if_readable(outcome);
        let counted = cost.map(|cost| state.stats.count(cost.unwrap_or_default()));
        drop(state);
        let continues = counted.map_err(|error| self.fail(error)).is_ok();
        self.job_events.notify_waiters();
        continues
    }

    fn fail(&self, error: query::Error) {
        self.state.lock().failure.get_or_insert(error);
        // The other threads can abandon their current jobs.
        self.context.budget.cancel();
        self.job_events.notify_waiters();
    }

    fn progress(&self) -> ScanProgress {
        let state = self.state.lock();
        let first = [state.in_flight.first().copied(), state.pending.first()];
        let first = first.into_iter().flatten();
        let remaining = first.min().map_or(&[][..], |first| &self.jobs[first..]);
        // With the jobs of later stages, the share that is done does not begin again in each stage.
        let jobs = (state.stats.jobs).saturating_add(u32::try_from(self.later.jobs).unwrap_or(u32::MAX));
        ScanProgress {
            stats: ScanStats {
                jobs,
                ..state.stats.clone()
            },
            horizon: remaining
                .iter()
                .map(Job::latest_start)
                .chain(self.stages.current().later)
                .chain(self.stages.latest_waiting())
                .max(),
        }
    }

    /// The only way from a chunk to the operator. False if the chunk's metadata has ruled it out.
    fn scan(&self, site: &Site<'_>, chunk: &dyn Chunk, budget: &Budget, cost: &mut ScanStats) -> query::Result<bool> {
        let (operator, mut split) = (&self.operator, Vec::new());
        if self.context.view.is_some() && site.has_split && chunk.may_add_to_spans() && operator.may_gain_from(chunk) {
            // The part may be foreign, and then is no bound for the start of the own spans.
            let traces = split_traces_with_parts(chunk, |trace| site.is_split(trace))?;
            split.extend(traces.into_iter().map(|trace| (trace, Piece::UNKNOWN)));
        }
        let scan = |chunk: &dyn Chunk| match operator.may_match(site, chunk) {
            true => operator.scan_chunk(site, chunk, budget).map(Some),
            false => Ok(None),
        };
        let mut outcome = match self.context.view.as_ref().filter(|_| !self.operator.ignores_view()) {
            None => scan(chunk)?,
            Some(view) if !view.has_outlines() && !operator.may_match(site, chunk) => None,
            Some(view) => viewed::with_view(view, chunk, budget, scan)?.flatten(),
        };
        split.extend(outcome.iter_mut().flat_map(|outcome| outcome.split.drain(..)));
        self.join_later(site.job, split)?;
        Ok(outcome
            .inspect(|outcome| cost.inspected.add(outcome.inspected))
            .is_some())
    }

    fn join_later(&self, job: &Job, split: Vec<(TraceId, Piece)>) -> query::Result<()> {
        if let Some(block) = job.home().filter(|_| !split.is_empty()) {
            self.operator.record_joins(block, &split);
        }
        self.stages.join_later(split, &self.context.budget)
    }

    /// The caller releases the CPU slot.
    fn run_job(self: &Arc<Self>, job: &Job, fetch_context: &FetchContext) -> query::Result<ScanStats> {
        if self.operator.can_skip(job) {
            return Ok(ScanStats::default());
        }
        let FetchContext { budget, slot, .. } = fetch_context;
        budget.check()?;
        let (site, mut cost) = (&Site::new(job, self.stages.current()), ScanStats::default());
        match job {
            Job::Live(chunk) => {
                slot.take();
                // Uses the budget that never yields the CPU slot, because later queries wait for the borrowed table.
                let budget = &self.context.budget;
                let visit = |chunk: &dyn Chunk| self.scan(site, chunk, budget, &mut cost);
                chunk.grown_by(SeededBug::ScansLaterSpans).read(|table| {
                    let expansion = Expansion::new(budget);
                    let input = InputChunk::Table(TableChunk::from(table).expanding_into(&expansion));
                    // A view selects a part by the resource of its span.
                    let folds =
                        self.operator.folds_parts() || (self.context.view.is_some() && !self.operator.ignores_view());
                    hidden::without(&self.snapshot.hidden, None, folds, input, budget, visit)
                })?;
            }
            Job::RowGroup { block, group, id, .. } => {
                let chunk = RowGroupChunk::new(Arc::clone(block), *group, fetch_context.clone());
                slot.take();
                let erased = traces_in_row_group(&self.snapshot.hidden, block, *group);
                let only = id.and(self.snapshot.only_in_blocks.as_deref());
                let only = only.map(|traces| traces_in_row_group(traces, block, *group));
                let is_wanted = match job.outside() {
                    _ if only.is_some_and(<[_]>::is_empty) => false,
                    None if erased.is_empty() && only.is_none() && chunk.is_folded() => true,
                    _ if !self.operator.may_match(site, &chunk) => false,
                    None => true,
                    Some(parts) => parts.is_confirmed(&chunk, fetch_context)?,
                };
                let input = InputChunk::Group(&chunk);
                let visit = |chunk: &dyn Chunk| self.scan(site, chunk, budget, &mut cost);
                match is_wanted && hidden::without(erased, only, self.operator.folds_parts(), input, budget, visit)? {
                    true => cost.row_groups = 1,
                    false => cost.row_groups_skipped = 1,
                }
                chunk.count_reads(&mut cost);
            }
            Job::Trace(trace) if self.snapshot.scanned.joined_by_leader.contains(trace) => {
                cost.note_unavailable(self.snapshot.missing.clone());
            }
            Job::Trace(trace) => {
                self.start_thread();
                // The lookup mostly decodes, so it holds the CPU slot while it is polled and releases it while it
                // waits.
                let (blocks, all) = (&self.context.blocks, TraceSources::ALL);
                let mut reading = std::pin::pin!(whole_trace(&self.snapshot, blocks, *trace, all, u64::MAX, budget));
                let whole = fetch_context.runtime.block_on(std::future::poll_fn(|context| {
                    slot.take();
                    let polled = reading.as_mut().poll(context);
                    slot.release();
                    polled
                }))?;
                (cost.bytes, cost.reads, cost.joined) = (whole.inspected_bytes, whole.reads, 1);
                cost.note_unavailable(whole.missing);
                budget.spend_bytes(usize::try_from(whole.inspected_bytes).unwrap_or(usize::MAX))?;
                let _held = budget.reserve(whole.spans.heap_bytes())?;
                slot.take();
                let expansion = Expansion::new(budget);
                let chunk = TableChunk::new(&whole.spans).expanding_into(&expansion);
                self.scan(site, &chunk, budget, &mut cost)?;
            }
            Job::Join { traces, places, .. } => {
                let Snapshot { scanned, hidden, .. } = &*self.snapshot;
                let is_own =
                    |trace: &TraceId| !scanned.joined_by_leader.contains(trace) && hidden.binary_search(trace).is_err();
                let traces = Vec::from_iter(traces.iter().copied().filter(is_own));
                self.join(site, &traces, places, fetch_context, &mut cost)?;
            }
        }
        Ok(cost)
    }

    /// Joins as many traces at once as have their blocks' indexes fit into memory.
    fn join(
        &self,
        site: &Site<'_>,
        traces: &[TraceId],
        places: &JoinedPlaces,
        fetch_context: &FetchContext,
        cost: &mut ScanStats,
    ) -> query::Result<()> {
        let FetchContext { budget, slot, .. } = fetch_context;
        let has_view = self.context.view.is_some();
        let mut rest = traces;
        let mut traces_at_once = traces.len();
        while !rest.is_empty() {
            slot.take();
            budget.check()?;
            let (batch, later) = rest.split_at(traces_at_once.min(rest.len()));
            let Some(open) = fetch_context.wait(open_places(&self.snapshot, &self.context, places, batch))? else {
                traces_at_once = batch.len().div_ceil(2);
                continue;
            };
            let threads = self.threads.lock().limit.initial();
            let joiner = Joiner {
                snapshot: &self.snapshot,
                blocks: &open.blocks,
                fetch_context,
                at_once: &|| threads.min(self.state.lock().unfinished),
                demands: Demands {
                    // Under a view, the cost of a join must not depend on hidden values.
                    prefilter: if has_view {
                        Prefilter::default()
                    } else {
                        self.operator.prefilter()
                    },
                    spans_min: self.operator.spans_min(),
                    // A view may hide the response code that makes an exception harmless.
                    needs_failure: self.operator.needs_failure() && !has_view,
                    window_end: self.operator.window_end(),
                    nanos_min: &|| self.operator.nanos_min().unwrap_or(0),
                },
            };
            let joined = joiner.run(batch, |chunk| self.scan(site, chunk, budget, cost).map(drop))?;
            cost.count(joined);
            cost.note_unavailable(open.missing);
            cost.joined += batch.len() as u64;
            rest = later;
        }
        Ok(())
    }
}
