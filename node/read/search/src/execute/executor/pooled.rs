//! Runs a large scan on the scanners of the query pool.
//!
//! ```text
//! pending jobs ─► a turn at a scanner ─► its own blocks first, or else those of another ─► response ─► merged once
//!      ▲                                                                                       │
//!      └───────────────────────────── died, stalled or refused ────────────────────────────────┘
//! ```
//! While scanners take part, the jobs that may travel are reserved for them, so the nodes keep their CPU for writes. The nodes
//! scan as they do without a pool whenever no scanner is usable, and beside the scanners whenever the query is late.
//!
//! Invariants:
//! - A job is pending or has one owner. A scan is dropped before its jobs are pending again, so no result is merged twice.
//! - A request lists every hidden and split trace of its blocks. A block with too many of them stays on the nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use hashbrown::HashMap;
use model::{BlockId, TraceId};
use parking_lot::Mutex;
use seeded_bugs::SeededBug;
use tokio::time::Instant;

use super::Shared;
use super::remote::{Origin, RemoteOutcome, stays_local};
use crate::distributed::remote_plan::HiddenTraceList;
use crate::distributed::remote_scan::RemoteScanners;
use crate::distributed::scan_request::{RowGroups, ScanRequest};
use crate::distributed::scanner_pool::{Order, PoolUse, Scanner, TURNS};
use crate::execute::operator::JoinOrder;
use crate::plan::job::Job;
use crate::stats::ScanStats;

/// Attempts of one query at one scanner: those that have a turn, and one whose response is being merged.
const LANES: usize = TURNS + 1;
/// How often a scan looks for new scanners and for its cancellation while no job ends.
const POLL: Duration = Duration::from_millis(100);
/// The intended duration of one scan. A response has a fixed cost for each series, and a failure wastes the whole scan.
const SCAN_NANOS: f64 = 250e6;
const GROUPS_MAX: usize = 1024;
/// Blocks of one scan, which the scanner opens at once.
const BLOCKS_MAX: usize = 16;
/// Hidden traces that a request lists for one block. They take 16 bytes each.
const HIDDEN_MAX: usize = 20_000;

/// The traces that a request names for one block.
struct Listed {
    split: Vec<TraceId>,
    hidden: Vec<TraceId>,
}

/// The scanners' part of one batch of jobs.
struct Dispatch<'a> {
    shared: &'a Arc<Shared>,
    pool: &'a PoolUse,
    /// For each job, whether a scanner may take it.
    travels: Vec<AtomicBool>,
    listed: Mutex<HashMap<BlockId, Arc<Listed>>>,
    /// Attempts that own jobs.
    outstanding: AtomicUsize,
}

impl Shared {
    /// Resolves when no job is left that a scanner could take, and no remote scan is outstanding.
    pub(super) async fn use_pool(self: &Arc<Self>, nodes: &dyn RemoteScanners, pool: &PoolUse, is_selective: bool) {
        let stage = self.stages.current();
        let is_listed = |job: &Job| job.home().is_some_and(|id| !stage.split.unlisted.contains_key(&id));
        let travels = |job| AtomicBool::new(!stays_local(job, is_selective) && is_listed(job));
        let dispatch = Dispatch {
            shared: self,
            pool,
            travels: self.jobs.iter().map(travels).collect(),
            listed: Mutex::default(),
            outstanding: AtomicUsize::new(0),
        };
        let (mut attempts, mut on_nodes) = (FuturesUnordered::new(), FuturesUnordered::new());
        let (mut lanes, mut nodes_scan) = (HashMap::<u64, usize>::new(), false);
        // The jobs that have ended before now tell the cost of the others.
        dispatch.note_progress(self.jobs.iter().map(Job::stored_spans).sum());
        loop {
            let job_events = self.job_events.notified();
            dispatch.end_needless_jobs();
            let unfinished_spans = self.state.lock().unfinished_spans;
            dispatch.note_progress(unfinished_spans);
            if dispatch.has_jobs() {
                let scanners = pool.scanners();
                let needs_nodes = scanners.is_empty() || pool.is_late();
                if needs_nodes {
                    let reserved = std::mem::take(&mut self.state.lock().pending.reserved);
                    self.requeue(&Vec::from_iter(reserved));
                } else {
                    self.state.lock().pending.reserve(|at| dispatch.travels(at));
                }
                if needs_nodes && !nodes_scan {
                    on_nodes.push(self.use_nodes(nodes, is_selective));
                }
                nodes_scan = needs_nodes;
                // The first scans go to different scanners.
                for lane in 1..=LANES {
                    for scanner in &scanners {
                        let running = lanes.entry(scanner.id).or_default();
                        if *running < lane {
                            *running += 1;
                            attempts.push(dispatch.attempt(Arc::clone(scanner)));
                        }
                    }
                }
            } else if dispatch.outstanding.load(Ordering::Relaxed) == 0 && on_nodes.is_empty() {
                return;
            }
            tokio::select! {
                Some(scanner) = attempts.next() => *lanes.entry(scanner).or_insert(1) -= 1,
                Some(()) = on_nodes.next() => {}
                () = job_events => {}
                () = tokio::time::sleep(POLL) => {}
            }
        }
    }
}

impl Dispatch<'_> {
    fn travels(&self, at: usize) -> bool {
        self.travels[at].load(Ordering::Relaxed)
    }

    fn has_jobs(&self) -> bool {
        let state = self.shared.state.lock();
        state.failure.is_none() && state.pending.all().any(|at| self.travels(at))
    }

    fn goes_newest_first(&self) -> bool {
        self.shared.operator.join_order() == JoinOrder::Newest
    }

    fn note_progress(&self, unfinished_spans: u64) {
        let Shared { context, later, .. } = &**self.shared;
        let may_end_early = self.goes_newest_first() || self.shared.operator.may_end_early(false);
        let (spans_left, cpu_nanos) = (unfinished_spans + later.spans, context.budget.cpu_nanos());
        self.pool.note_progress(spans_left, cpu_nanos, may_end_early);
    }

    /// No local thread runs to notice a cancellation, and a search that has its matches must not wait for a turn to learn it.
    fn end_needless_jobs(&self) {
        let shared = self.shared;
        let has_failed = shared.state.lock().failure.is_some();
        if let (false, Err(cancelled)) = (has_failed, shared.context.budget.check()) {
            shared.fail(cancelled);
        }
        while let Some(at) = { shared.state.lock().pending.reserved.first().copied() }
            && shared.can_skip(at)
        {
            if shared.state.lock().pending.remove(at) {
                shared.end_job(at, Ok(ScanStats::default()));
            }
        }
    }

    /// Waits for a turn at the scanner, and has it scan some jobs. Returns its id.
    ///
    /// Cancel: safe unless it is [outstanding](Self::outstanding).
    async fn attempt(&self, scanner: Arc<Scanner>) -> u64 {
        let shared = self.shared;
        let turn = scanner.turn(&shared.snapshot.tenant).await;
        let taken = self.take(&scanner);
        if taken.is_empty() {
            return scanner.id;
        }
        let taken = shared.end_skipped(taken);
        let Some(order) = self.order(&taken) else {
            self.give_back(&taken);
            return scanner.id;
        };
        self.outstanding.fetch_add(1, Ordering::Relaxed);
        let outcome = self.exchange(&scanner, order, &taken).await;
        drop(turn);
        let returned = match outcome {
            // Without memory for the response, the pause lowers the number of responses that arrive at once.
            RemoteOutcome::Responded(answer) => match shared.context.budget.reserve(answer.len()) {
                Ok(_held) => shared.merge(answer, taken.clone(), Origin::Scanner).await,
                Err(_) => None,
            },
            RemoteOutcome::Failed if !seeded_bugs::is(SeededBug::LosesFailedScan) => None,
            RemoteOutcome::Abandoned | RemoteOutcome::Failed => {
                for at in &taken {
                    shared.end_job(*at, Ok(ScanStats::default()));
                }
                Some(Vec::new())
            }
        };
        let returned = returned.as_ref().unwrap_or(&taken);
        if returned.len() == taken.len() {
            self.pool.note_failure(&scanner);
        }
        self.give_back(returned);
        self.outstanding.fetch_sub(1, Ordering::Relaxed);
        scanner.id
    }

    /// Assigns the scanner's next jobs. Empty if none is pending, or if the scanner has failed while this attempt waited.
    fn take(&self, scanner: &Scanner) -> Vec<usize> {
        let (scanners, jobs) = (self.pool.scanners(), &self.shared.jobs);
        let groups_max = self.pool.groups_max(scanner).min(GROUPS_MAX);
        let (span_nanos, state) = (self.pool.span_nanos(), &mut *self.shared.state.lock());
        if state.failure.is_some() || scanners.iter().all(|other| other.id != scanner.id) {
            return Vec::new();
        }
        let mut homes = HashMap::new();
        let pending = state.pending.all().filter(|at| self.travels(*at)).filter_map(|at| {
            let block = jobs[at].home()?;
            Some((at, block, *homes.entry(block).or_insert_with(|| home(&scanners, block))))
        });
        let mut pending = Vec::from_iter(pending);
        pending.sort_unstable();
        // Scans shrink, so that all scanners end together.
        let cores: usize = scanners.iter().map(|scanner| scanner.cores).sum();
        let share = (pending.len() * scanner.cores).div_ceil(TURNS * cores);
        let has_own = pending.iter().any(|(.., home)| *home == scanner.id);
        // A thief begins at the far end, so that a repeated query finds the same row groups in the same caches.
        if !has_own && !self.goes_newest_first() {
            pending.reverse();
        }
        let owner = pending
            .first()
            .filter(|_| !has_own)
            .map_or(scanner.id, |(.., home)| *home);
        let blocks_max = if self.shared.operator.records_blocks() {
            1
        } else {
            BLOCKS_MAX
        };
        let (mut taken, mut blocks, mut nanos) = (Vec::new(), BTreeSet::new(), 0.0);
        for (at, block, _) in pending.into_iter().filter(|(.., home)| *home == owner) {
            let is_full = taken.len() >= share.min(groups_max) || nanos >= SCAN_NANOS * scanner.cores as f64;
            if is_full && taken.len() >= scanner.cores {
                break;
            }
            if blocks.len() < blocks_max || blocks.contains(&block) {
                blocks.insert(block);
                nanos += jobs[at].stored_spans() as f64 * span_nanos;
                state.pending.remove(at);
                state.in_flight.insert(at);
                taken.push(at);
            }
        }
        taken
    }

    /// Makes jobs pending again, for scanners if they may still travel.
    fn give_back(&self, jobs: &[usize]) {
        let (travelling, local): (Vec<_>, Vec<_>) = jobs.iter().copied().partition(|at| self.travels(*at));
        self.shared.requeue(&local);
        let state = &mut *self.shared.state.lock();
        for at in travelling {
            state.in_flight.remove(&at);
            state.pending.reserved.insert(at);
        }
    }

    /// `None` if there are no jobs, or if one of their blocks cannot travel.
    fn order(&self, taken: &[usize]) -> Option<Order> {
        let (shared, groups) = (self.shared, self.shared.groups_of(taken));
        let (mut split, mut hidden) = (Vec::new(), Vec::new());
        for block in groups.keys() {
            let listed = self.listed(*block)?;
            split.extend(&listed.split);
            hidden.extend(&listed.hidden);
        }
        for traces in [&mut split, &mut hidden] {
            traces.sort_unstable();
            traces.dedup();
        }
        let Some((plan, floor)) = shared.operator.remote_plan().filter(|_| !taken.is_empty()) else {
            self.keep_on_nodes(|at| taken.contains(&at));
            return None;
        };
        let blocks = shared.snapshot.view.encode_for_scan(groups.keys().copied());
        let (query, groups) = (
            shared.scan_query(plan, HiddenTraceList::Listed(hidden)),
            Vec::from_iter(groups),
        );
        Some(Order {
            tenant: query.tenant.clone(),
            blocks: blocks.into(),
            scan: ScanRequest::RowGroups(query, RowGroups { groups, split, floor }).encode(),
        })
    }

    /// `None` if the block has too many split or hidden traces. Its jobs then no longer travel.
    fn listed(&self, id: BlockId) -> Option<Arc<Listed>> {
        if let Some(listed) = self.listed.lock().get(&id) {
            return Some(Arc::clone(listed));
        }
        let Shared {
            jobs, snapshot, stages, ..
        } = &**self.shared;
        let block = jobs.iter().find_map(|job| match job {
            Job::RowGroup { block, .. } if job.home() == Some(id) => Some(block),
            _ => None,
        });
        let may_hold = |trace: &TraceId| block.is_none_or(|block| block.may_contain_trace(trace));
        let hidden = Vec::from_iter(snapshot.hidden.iter().copied().filter(may_hold).take(HIDDEN_MAX + 1));
        let split = stages.current().split.listed_for(&[id]);
        let Some(split) = split.filter(|_| hidden.len() <= HIDDEN_MAX) else {
            self.keep_on_nodes(|at| jobs[at].home() == Some(id));
            return None;
        };
        let listed = Arc::new(Listed { split, hidden });
        self.listed.lock().insert(id, Arc::clone(&listed));
        Some(listed)
    }

    fn keep_on_nodes(&self, stays: impl Fn(usize) -> bool) {
        for (_, travels) in self.travels.iter().enumerate().filter(|(at, _)| stays(*at)) {
            travels.store(false, Ordering::Relaxed);
        }
        let released = {
            let reserved = &mut self.shared.state.lock().pending.reserved;
            Vec::from_iter(reserved.extract_if(.., |at| stays(*at)))
        };
        self.shared.requeue(&released);
    }

    async fn exchange(&self, scanner: &Scanner, order: Order, taken: &[usize]) -> RemoteOutcome {
        let (sent, mut response) = (Instant::now(), std::pin::pin!(scanner.send(order)));
        loop {
            let job_events = self.shared.job_events.notified();
            if self.shared.may_abandon(taken) {
                return RemoteOutcome::Abandoned;
            }
            // While other jobs are pending, a slow scan does not delay the query.
            let patience = (!self.has_jobs()).then(|| self.pool.patience(scanner)).flatten();
            let timeout = OptionFuture::from(patience.map(|patience| tokio::time::sleep_until(sent + patience)));
            tokio::select! {
                biased;
                answer = &mut response => {
                    let Some(answer) = answer else { return RemoteOutcome::Failed };
                    self.pool.note_answer(scanner, taken.len(), sent.elapsed());
                    return RemoteOutcome::Responded(answer);
                }
                Some(()) = timeout => return RemoteOutcome::Failed,
                () = job_events => {}
            }
        }
    }
}

/// The id of the scanner that caches the block, by rendezvous hashing.
fn home(scanners: &[Arc<Scanner>], block: BlockId) -> u64 {
    let weight = |id: &u64| twox_hash::XxHash3_64::oneshot_with_seed(*id, &block.0.to_le_bytes());
    scanners
        .iter()
        .map(|scanner| scanner.id)
        .max_by_key(weight)
        .unwrap_or(0)
}
