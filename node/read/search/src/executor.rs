//! The query executor: a query's threads scan its chunks in parallel, newest first, one job at a time.
//!
//! [`crate::driver`] calls [`run`] for each batch of jobs.
//! Threads may block; a computing thread holds a [`crate::fair_scheduler::CpuSlot`]. A query starts
//! one thread per CPU slot, and another whenever a thread waits for the object store, up to a [`ThreadLimit`]. For cached
//! data, more threads would only produce more partial results to merge.
//!
//! Invariants: unreadable chunks and traces that exceed their cost limit are reported in [`ScanStats::missing`], and
//! the scan continues. Every other error ends the query, and the other threads stop at their next budget check.

mod remote;
mod thread_limit;

use std::collections::BTreeSet;
use std::sync::Arc;

use model::TraceId;
use parking_lot::Mutex;
use query::Inspected;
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
use crate::error::{Result, chain, is_unreadable};
use crate::fair_scheduler::CpuSlot;
use crate::job::Job;
pub use crate::operator::ProgressObserver;
use crate::operator::{DeferredReads, ScanOperator, ScanProgress, Site};
use crate::snapshot::Snapshot;
use crate::split_traces::{Joiner, open_places};
use crate::stage::{Piece, Stages};
use crate::stats::ScanStats;
use crate::trace::{TraceSources, whole_trace};

struct Shared<W> {
    operator: Arc<W>,
    stages: Arc<Stages>,
    snapshot: Arc<Snapshot>,
    context: QueryContext,
    jobs: Vec<Job>,
    state: Mutex<State>,
    /// Notified when a job ends or is claimed for another node, and when the query fails.
    job_events: Notify,
    runtime: tokio::runtime::Handle,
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
    stats: ScanStats,
    failure: Option<query::Error>,
}

/// Runs `jobs`, which are ordered newest first, and adds their cost to `stats`.
///
/// Cancel: dropping the future leaves the threads running until their next budget check; the caller that drops it
/// cancels the budget. Errors: those of the operator that are neither unavailable nor corrupt.
pub(crate) async fn run<W: ScanOperator>(
    snapshot: &Arc<Snapshot>,
    context: &QueryContext,
    (operator, stages): (&Arc<W>, &Arc<Stages>),
    jobs: Vec<Job>,
    stats: &mut ScanStats,
) -> Result<()> {
    context.scheduler.before_scan().await;
    stats.jobs = stats.jobs.saturating_add(u32::try_from(jobs.len()).unwrap_or(u32::MAX));
    let count = context.threads.max(1).min(jobs.len());
    let largest = jobs.iter().filter_map(Job::row_group_bytes).max().unwrap_or(0);
    let (pending, unfinished) = (PendingJobs::new(jobs.len()), jobs.len());
    let shared = Arc::new(Shared {
        operator: Arc::clone(operator),
        stages: Arc::clone(stages),
        snapshot: Arc::clone(snapshot),
        context: QueryContext {
            budget: context.budget.for_tenant(&snapshot.tenant),
            ..context.clone()
        },
        jobs,
        job_events: Notify::new(),
        state: Mutex::new(State {
            pending,
            in_flight: BTreeSet::new(),
            unfinished,
            stats: std::mem::take(stats),
            failure: None,
        }),
        runtime: tokio::runtime::Handle::current(),
        threads: Mutex::new(Threads {
            running: Vec::new(),
            active: 0,
            limit: ThreadLimit::new(context.scheduler.at_once(), count, largest),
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
    stats.missing.sort();
    stats.missing.dedup();
    match state.failure.take() {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}

impl<W: ScanOperator> Shared<W> {
    fn has_pending_jobs(&self) -> bool {
        let state = self.state.lock();
        state.failure.is_none() && !state.pending.is_empty()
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
        let has_pending_jobs = self.has_pending_jobs();
        // While threads queue for the CPU, more of them would only hold more memory.
        let is_cpu_short = self.context.scheduler.waiting() > 0;
        let mut threads = self.threads.lock();
        let limit = match is_cpu_short {
            true => threads.limit.initial(),
            false => threads.limit.current(&self.context.budget),
        };
        if has_pending_jobs && threads.active < limit {
            threads.active += 1;
            let shared = Arc::clone(self);
            threads
                .running
                .push(self.context.scheduler.spawn(move || shared.work()));
        }
    }

    /// Whether a thread should exit because memory has become short. It has just read a row group of `read_bytes`.
    fn is_above_limit(&self, read_bytes: Option<u64>) -> bool {
        let mut threads = self.threads.lock();
        if let Some(bytes) = read_bytes {
            threads.limit.count_read(bytes);
        }
        threads.active > threads.limit.current(&self.context.budget)
    }

    fn work(self: &Arc<Self>) {
        let start_replacement = {
            let shared = Arc::clone(self);
            Box::new(move || shared.start_thread())
        };
        let slot = self
            .context
            .scheduler
            .of_with_wait_hook(&self.snapshot.tenant, Some(start_replacement));
        let budget = {
            let slot = Arc::clone(&slot);
            self.context.budget.pausing(Arc::new(move || slot.yield_if_due()))
        };
        let mut part = W::Part::default();
        while let Some(at) = self.take_job() {
            let job = &self.jobs[at];
            let outcome = if self.operator.can_skip(job) {
                Ok(ScanStats::default())
            } else {
                self.run_job(job, &mut part, &budget, &slot)
            };
            let has_read = outcome.as_ref().is_ok_and(|cost| cost.row_groups > 0);
            if !self.end_job(at, outcome) || self.is_above_limit(job.row_group_bytes().filter(|_| has_read)) {
                break;
            }
            if self.operator.wants_progress() {
                let read = self.read_deferred(&budget, &slot);
                let reported =
                    read.and_then(|()| self.operator.report_progress(&mut part, &budget, &|| self.progress()));
                if let Err(error) = reported {
                    self.fail(error);
                    break;
                }
            }
        }
        if let Err(error) = self.read_deferred(&budget, &slot) {
            self.fail(error);
        }
        slot.take();
        // No yielding here: the merge holds a lock for which other threads may be waiting.
        let merged = self.operator.merge_part(part, &self.context.budget);
        slot.release();
        if let Err(error) = merged {
            self.fail(error);
        }
        self.threads.lock().active -= 1;
        // Jobs that other nodes returned while this thread was exiting have no thread yet. A remote scan is not
        // abandoned while local jobs remain, so a new thread must run them.
        self.start_thread();
    }

    fn read_deferred(&self, budget: &Budget, slot: &Arc<CpuSlot>) -> query::Result<()> {
        let mut deferred = DeferredReads {
            fetch_context: self.fetch_context(budget, slot),
            cost: ScanStats::default(),
        };
        slot.take();
        let read = self.operator.read_deferred(&mut deferred);
        slot.release();
        self.state.lock().stats.count(deferred.cost);
        read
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
        let continues = self.count_job(at, outcome);
        self.job_events.notify_waiters();
        continues
    }

    fn count_job(&self, at: usize, outcome: query::Result<ScanStats>) -> bool {
        let mut state = self.state.lock();
        state.in_flight.remove(&at);
        state.unfinished -= 1;
        match outcome {
            Ok(cost) => {
                state.stats.jobs_done += 1;
                state.stats.count(cost);
                true
            }
            Err(error) if is_unreadable(&error) => {
                state.stats.note_unavailable([chain(&error)]);
                true
            }
            Err(error) => {
                drop(state);
                self.fail(error);
                false
            }
        }
    }

    fn fail(&self, error: query::Error) {
        self.state.lock().failure.get_or_insert(error);
        // The other threads can abandon their current jobs.
        self.context.budget.cancel();
        self.job_events.notify_waiters();
    }

    fn progress(&self) -> ScanProgress {
        let state = self.state.lock();
        let first = state
            .in_flight
            .first()
            .copied()
            .into_iter()
            .chain(state.pending.first());
        let remaining = first.min().map_or(&[][..], |first| &self.jobs[first..]);
        ScanProgress {
            stats: state.stats.clone(),
            horizon: remaining
                .iter()
                .map(Job::latest_start)
                .chain(self.stages.current().later)
                .chain(self.stages.latest_waiting())
                .max(),
        }
    }

    fn fetch_context(&self, budget: &Budget, slot: &Arc<CpuSlot>) -> FetchContext {
        FetchContext {
            runtime: self.runtime.clone(),
            slot: Arc::clone(slot),
            caches: Arc::clone(&self.context.caches),
            budget: budget.clone(),
        }
    }

    /// The only way from a chunk to the operator. `None` if the chunk's metadata has ruled it out.
    fn scan_chunk(
        &self,
        site: &Site<'_>,
        chunk: &dyn Chunk,
        part: &mut W::Part,
        budget: &Budget,
    ) -> query::Result<Option<Inspected>> {
        let (operator, mut split) = (&self.operator, Vec::new());
        if self.context.view.is_some() && site.has_split && chunk.may_add_to_spans() && operator.may_gain_from(chunk) {
            // The part may be foreign, and then is no bound for the start of the own spans.
            let traces = split_traces_with_parts(chunk, |trace| site.is_split(trace))?;
            split.extend(traces.into_iter().map(|trace| (trace, Piece::UNKNOWN)));
        }
        let mut scan = |chunk: &dyn Chunk| {
            operator
                .may_match(site, chunk)
                .then(|| operator.scan_chunk(site, chunk, part, budget))
                .transpose()
        };
        let mut outcome = match self.context.view.as_ref().filter(|_| !W::IGNORES_VIEW) {
            None => scan(chunk)?,
            Some(view) if !view.has_outlines() && !operator.may_match(site, chunk) => None,
            Some(view) => viewed::with_view(view, chunk, budget, scan)?.flatten(),
        };
        split.extend(outcome.iter_mut().flat_map(|outcome| outcome.split.drain(..)));
        self.join_later(site.job, split)?;
        Ok(outcome.map(|outcome| outcome.inspected))
    }

    fn join_later(&self, job: &Job, split: Vec<(TraceId, Piece)>) -> query::Result<()> {
        if let Some(block) = job.home().filter(|_| !split.is_empty()) {
            self.operator.record_joins(block, &split);
        }
        self.stages.join_later(split, &self.context.budget)
    }

    fn run_job(
        self: &Arc<Self>,
        job: &Job,
        part: &mut W::Part,
        budget: &Budget,
        slot: &Arc<CpuSlot>,
    ) -> query::Result<ScanStats> {
        budget.check()?;
        let (site, mut cost) = (&Site::new(job, self.stages.current()), ScanStats::default());
        match job {
            Job::Live(chunk) => {
                slot.take();
                // Uses the budget that never yields the CPU slot, because borrowing the table blocks appends.
                let budget = &self.context.budget;
                let visit = |chunk: &dyn Chunk| self.scan_chunk(site, chunk, part, budget);
                let outcome = chunk.grown_by(SeededBug::ScansLaterSpans).read(|table| {
                    let expansion = Expansion::new(budget);
                    let input = InputChunk::Table(TableChunk::from(table).expanding_into(&expansion));
                    // A view selects a part by the resource of its span.
                    let folds = W::FOLDS_PARTS || (self.context.view.is_some() && !W::IGNORES_VIEW);
                    hidden::without(&self.snapshot.hidden, None, folds, input, budget, visit)
                });
                slot.release();
                if let Some(inspected) = outcome? {
                    cost.inspected = inspected;
                }
            }
            Job::RowGroup { block, group, id, .. } => {
                let fetch_context = self.fetch_context(budget, slot);
                let chunk = RowGroupChunk::new(Arc::clone(block), *group, fetch_context.clone());
                slot.take();
                let erased = traces_in_row_group(&self.snapshot.hidden, block, *group);
                let only = id.and(self.snapshot.only_in_blocks.as_deref());
                let only = only.map(|traces| traces_in_row_group(traces, block, *group));
                let is_wanted = match job.outside() {
                    _ if only.is_some_and(<[_]>::is_empty) => Ok(false),
                    None => Ok((erased.is_empty() && only.is_none() && chunk.is_folded())
                        || self.operator.may_match(site, &chunk)),
                    Some(_) if !self.operator.may_match(site, &chunk) => Ok(false),
                    Some(parts) => parts.is_confirmed(&chunk, &fetch_context),
                };
                let outcome = is_wanted.and_then(|is_wanted| match is_wanted {
                    true => hidden::without(
                        erased,
                        only,
                        W::FOLDS_PARTS,
                        InputChunk::Group(&chunk),
                        budget,
                        |chunk| self.scan_chunk(site, chunk, part, budget),
                    ),
                    false => Ok(None),
                });
                slot.release();
                chunk.count_reads(&mut cost);
                match outcome? {
                    None => cost.row_groups_skipped = 1,
                    Some(inspected) => (cost.row_groups, cost.inspected) = (1, inspected),
                }
            }
            Job::Trace(trace) if self.snapshot.scanned.claimed.contains(trace) => {
                cost.note_unavailable(self.snapshot.missing.clone());
            }
            Job::Trace(trace) => {
                self.start_thread();
                // The lookup mostly decodes, so it holds the CPU slot while it is polled and releases it while it
                // waits.
                let (blocks, all) = (&self.context.blocks, TraceSources::ALL);
                let mut reading = std::pin::pin!(whole_trace(&self.snapshot, blocks, *trace, all, u64::MAX));
                let whole = self.runtime.block_on(std::future::poll_fn(|context| {
                    slot.take();
                    let polled = reading.as_mut().poll(context);
                    slot.release();
                    polled
                }));
                (cost.bytes, cost.reads, cost.joined) = (whole.inspected_bytes, whole.reads, 1);
                cost.note_unavailable(whole.missing);
                budget.spend_bytes(usize::try_from(whole.inspected_bytes).unwrap_or(usize::MAX))?;
                let held = whole.spans.heap_bytes();
                budget.hold(held)?;
                slot.take();
                let expansion = Expansion::new(budget);
                let chunk = TableChunk::new(&whole.spans).expanding_into(&expansion);
                let outcome = self.scan_chunk(site, &chunk, part, budget);
                slot.release();
                budget.release(held);
                if let Some(inspected) = outcome? {
                    cost.inspected = inspected;
                }
            }
            Job::Join { traces, places, .. } => {
                let Snapshot { scanned, hidden, .. } = &*self.snapshot;
                let is_own = |trace: &TraceId| !scanned.claimed.contains(trace) && hidden.binary_search(trace).is_err();
                let traces: &Vec<TraceId> = &traces.iter().copied().filter(is_own).collect();
                if traces.is_empty() {
                    return Ok(cost);
                }
                let fetch_context = self.fetch_context(budget, slot);
                slot.take();
                let (blocks, missing) =
                    open_places(&self.snapshot, &self.context.blocks, places, traces, &fetch_context);
                let threads = self.threads.lock().limit.initial();
                let joiner = Joiner {
                    snapshot: &self.snapshot,
                    blocks: &blocks,
                    fetch_context: &fetch_context,
                    at_once: &|| threads.min(self.state.lock().unfinished),
                    spans_min: self.operator.spans_min(),
                };
                let joined = joiner.run(traces, |chunk| {
                    if let Some(inspected) = self.scan_chunk(site, chunk, part, budget)? {
                        cost.inspected.add(inspected);
                    }
                    Ok(())
                });
                slot.release();
                cost.count(joined?);
                cost.note_unavailable(missing);
                cost.joined = traces.len() as u64;
            }
        }
        Ok(cost)
    }
}
