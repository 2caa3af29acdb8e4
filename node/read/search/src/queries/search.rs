//! Executes TraceQL searches: one plan over every chunk of a snapshot, then over the traces that lie in several of
//! them.
//!
//! ```text
//! snapshot ─► stage by stage, newest first: jobs (row group, live table) ─► threads ─┐
//!                                               split candidates ◄───────────────────┤
//!                               whole traces, newest first ─► the same plan ─► top N ◄┘
//! ```
//! A stage is skipped if the result is already full of newer traces.
//!
//! Threads share the top-N list: a chunk whose spans all start before its last entry is skipped. Result columns are
//! read last, when most matches have been displaced. An observer receives only final results (traces that start later
//! than anything still to be scanned), so a streamed result never changes its rank.
//!
//! In [`Order::Slowest`] the bound is a row group's longest trace. Every stage is opened, and no result is final before the end.

mod cross_tenant;
mod cutoff;
pub mod deferred;
mod long_pieces;
mod long_ranking;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use futures::StreamExt as _;
use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::answer::{Order, Place, TopTraces, TraceMatch};
use query::budget::Budget;
use query::codec::decode;
use query::rowset::RowSet;
use query::source::Chunk;
use query::{Find, SearchPlan, SplitCandidate};
use shard::read::blocks::OpenBlock;

pub use self::cross_tenant::{RankedPage, SearchPage};
use self::cutoff::Cutoff;
use self::deferred::{DeferredFinds, RowGroupFinds};
use self::long_pieces::LongPieces;
use self::long_ranking::StoredGroup;
use crate::chunk::row_group::{FetchContext, RowGroupChunk, prefetch_all};
use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::distributed::remote_scan::LISTED_SPANS_MAX;
use crate::error::{Result, is_unreadable};
use crate::execute::driver::{Assignment, Driver, RemoteResult};
use crate::execute::operator::{ChunkOutcome, JoinOrder, ProgressObserver, ScanOperator, ScanProgress, Site};
use crate::piece::Piece;
use crate::plan::job::Job;
use crate::plan::long_traces::Reach;
use crate::plan::parts::{HasPartsKey, with_parts};
use crate::plan::scan_plan::SplitTraceHandling;
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// One tenant's search results.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SearchAnswer {
    /// In the plan's order.
    pub traces: Vec<TraceMatch>,
    pub stats: ScanStats,
}

/// Receives the final results of a running search.
pub type SearchObserver = Arc<dyn ProgressObserver<SearchAnswer>>;

/// State shared by the threads of one search.
struct Search {
    plan: Arc<SearchPlan>,
    /// In a remote scan: the floor of the coordinating node. See [`Search::floor`].
    floor: Option<Place>,
    found: Mutex<Found>,
    observer: Option<SearchObserver>,
    /// Whether the result fields of a match are read immediately instead of deferred.
    reads_eagerly: bool,
    /// False under a view, in which a trace starts with its first visible span.
    knows_trace_starts: bool,
    /// Set if the search stops at its budget.
    cutoff: Option<Cutoff>,
    /// Set if the search orders long traces by their starts.
    long: OnceLock<LongPieces>,
}

struct Found {
    top: TopTraces,
    deferred: DeferredFinds,
    /// Whether a deferred match proved unreadable. It may have displaced readable matches.
    has_unreadable: bool,
}

/// Searches a snapshot.
///
/// Errors: budget errors. Unreadable data is reported in the result instead.
#[boxed::future]
pub async fn search(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<SearchPlan>,
    context: &QueryContext,
    observer: Option<SearchObserver>,
) -> Result<SearchAnswer> {
    if let Some(answer) = search_once(snapshot, plan, context, observer.clone(), false).await? {
        return Ok(answer);
    }
    // Rare: unreadable matches displaced readable ones. Repeat the search without deferring reads.
    let answer = search_once(snapshot, plan, context, observer, true).await?;
    Ok(answer.unwrap_or_default())
}

/// Returns `None` if unreadable matches may have displaced readable ones.
async fn search_once(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<SearchPlan>,
    context: &QueryContext,
    observer: Option<SearchObserver>,
    reads_eagerly: bool,
) -> Result<Option<SearchAnswer>> {
    let sought = plan.sought();
    // A report follows a job, and so would confirm a word that the view hides.
    let observer = observer.filter(|_| sought.is_none() || context.view.is_none());
    let search = Search {
        reads_eagerly,
        cutoff: plan
            .stops_within()
            .map(|time_max| Cutoff::new(&context.budget, time_max)),
        ..Search::new(plan, context, None, observer)
    };
    let mut driver = Driver::new(snapshot, context, search);
    if let Some(trace) = plan.only_trace() {
        driver.look_up(&[trace]).await?;
    } else {
        // The floor of the leaders' matches spares most blocks.
        driver.merge_live().await?;
        let (window, judges_whole_traces) = (plan.window(), plan.needs_whole_trace());
        driver
            .join_long_traces(Reach {
                window,
                judges_whole_traces,
            })
            .await;
        let search = Arc::clone(&driver.operator);
        if plan.order() == Order::Newest && search.knows_trace_starts && !driver.long.is_empty() {
            let long = || LongPieces::new(snapshot, context, &driver.long, plan);
            search.long.get_or_init(long);
        }
        let planner = driver.plan(window, SplitTraceHandling::Join);
        planner.prune(sought).await;
        if plan.needs_running() && snapshot.only_in_blocks.is_none() {
            let (records, asked) = (planner.blocks().to_vec(), plan.request().window);
            let (start, end) = (asked.start_unix_nanos, asked.end_unix_nanos);
            let mut blocks: Vec<BlockId> = Box::pin(with_parts(snapshot, records.clone(), context).collect()).await;
            // Unreadable blocks inside a range stay, so that they are reported.
            let inside = records.iter().filter(|one| start < end && one.overlaps(start, end));
            let is_unknown = |id: &BlockId| context.caches.peek(&HasPartsKey(*id)).is_none();
            blocks.extend(inside.map(|one| one.id).filter(is_unknown));
            planner.only(&blocks);
        }
        while let Some(mut jobs) = driver.next().await? {
            jobs.retain(|job| !job.is_whole() || !search.found.lock().has_unreadable);
            if plan.order() == Order::Slowest && search.cutoff.is_none() {
                jobs.sort_by_key(|job| std::cmp::Reverse(job.longest_trace()));
            } else if search.knows_trace_starts && !jobs.iter().any(Job::is_whole) {
                jobs.sort_by_cached_key(|job| std::cmp::Reverse(job.latest_trace_start()));
            }
            match search.long.get() {
                Some(long) => long.run(&mut driver, jobs).await?,
                None => driver.run(jobs).await?,
            }
        }
        if let Some(long) = search.long.get() {
            long.finish(&mut driver).await?;
        }
        let found = search.found.lock();
        if found.has_unreadable {
            context.budget.release(found.top.held_bytes());
            return Ok(None);
        }
    }
    Ok(Some(answer(driver)))
}

fn answer(driver: Driver<'_, Search>) -> SearchAnswer {
    let (operator, mut stats) = (driver.operator, driver.stats);
    stats.missing.extend(operator.cutoff.as_ref().and_then(Cutoff::note));
    let top = std::mem::replace(&mut operator.found.lock().top, TopTraces::new(0));
    SearchAnswer {
        traces: top.into_vec(),
        stats,
    }
}

/// Searches only `traces`. Leaders must have scanned for [`RemotePlan::Lookup`].
///
/// Errors: budget errors. Unreadable data is reported in the result instead.
#[boxed::future]
pub async fn look_up(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<SearchPlan>,
    traces: &[TraceId],
    context: &QueryContext,
) -> Result<SearchAnswer> {
    let mut driver = Driver::new(snapshot, context, Search::new(plan, context, None, None));
    driver.look_up(traces).await?;
    Ok(answer(driver))
}

/// Searches row groups for the coordinating node, which needs no matches ranked after `floor`.
pub(crate) async fn serve(
    snapshot: &Arc<Snapshot>,
    (plan, floor): (&SearchPlan, Option<Place>),
    assignment: Assignment,
    context: &QueryContext,
) -> Result<RemoteResult<Vec<TraceMatch>>> {
    let mut driver = Driver::new(snapshot, context, Search::new(plan, context, floor, None));
    let split = driver.serve(assignment).await?;
    let SearchAnswer { traces, stats } = answer(driver);
    Ok((traces, split, stats))
}

impl Found {
    /// The position of the last match within the limit; `None` while there are fewer matches.
    fn floor(&self, plan: &SearchPlan) -> Option<Place> {
        let mut read = self.top.iter().map(|found| plan.order().place(found)).peekable();
        let mut deferred = self.deferred.places().peekable();
        let mut last = None;
        for _ in 0..plan.request().limit {
            last = match (read.peek(), deferred.peek()) {
                (Some(one), Some(other)) if one < other => read.next(),
                (_, Some(_)) => deferred.next(),
                (_, None) => read.next(),
            };
            last?;
        }
        last
    }
}

impl Search {
    fn new(plan: &SearchPlan, context: &QueryContext, floor: Option<Place>, observer: Option<SearchObserver>) -> Self {
        Self {
            plan: Arc::new(plan.clone().at(context.scheduler.unix_nanos())),
            floor,
            found: Mutex::new(Found {
                top: TopTraces::in_order(plan.request().limit, plan.order()),
                deferred: DeferredFinds::default(),
                has_unreadable: false,
            }),
            observer,
            reads_eagerly: false,
            knows_trace_starts: context.view.is_none(),
            cutoff: None,
            long: OnceLock::new(),
        }
    }

    /// The top-N threshold: traces ranked after this position cannot be in the result.
    fn floor(&self) -> Option<Place> {
        let here = self.found.lock().floor(&self.plan);
        [here, self.floor].into_iter().flatten().min()
    }

    /// Whether traces that start at or before this time can no longer be in the result.
    fn is_below_floor(&self, latest_start: u64) -> bool {
        self.plan.order() == Order::Newest
            && self
                .floor()
                .is_some_and(|floor| latest_start < floor.start_unix_nanos())
    }

    /// False only if no trace of the chunk starts between the floor and the window's end. If the window ends inside a block, all
    /// its row groups reach above the floor, so that their statistics rule out none.
    fn may_beat_floor(&self, site: &Site<'_>, chunk: &dyn Chunk) -> query::Result<bool> {
        let end = self.window_end();
        let starts_decide = self.plan.order() == Order::Newest && self.knows_trace_starts && !site.has_split;
        if starts_decide
            && site.job.latest_trace_start() > end
            && let Some(floor) = self.floor()
            && let Some(starts) = chunk.trace_starts()?
        {
            let useful = floor.start_unix_nanos()..=end;
            return Ok(starts.iter().any(|start| useful.contains(start)));
        }
        Ok(true)
    }

    /// See [`Cutoff::leaves_out`].
    fn is_cut_off(&self, latest_start: u64, is_join: bool) -> bool {
        self.cutoff
            .as_ref()
            .is_some_and(|cutoff| cutoff.leaves_out(latest_start.min(self.plan.window().end_unix_nanos), is_join))
    }

    /// Stores the matches of a row group, whose result fields are read later unless better matches displace them.
    fn defer(&self, block: &Arc<OpenBlock>, group: usize, finds: Vec<Find>, budget: &Budget) -> query::Result<()> {
        budget.hold(finds.iter().map(Find::held_bytes).sum())?;
        let mut found = self.found.lock();
        budget.release(found.deferred.add(block, group, finds));
        if let Some(floor) = found.floor(&self.plan) {
            budget.release(found.deferred.drop_behind(floor));
        }
        Ok(())
    }

    /// Reads the deferred matches of several row groups concurrently.
    fn read(&self, batch: Vec<RowGroupFinds>, fetch_context: &FetchContext, cost: &mut ScanStats) -> query::Result<()> {
        let open = |of: &RowGroupFinds| RowGroupChunk::new(Arc::clone(&of.block), of.group, fetch_context.clone());
        let chunks: Vec<RowGroupChunk> = batch.iter().map(open).collect();
        if chunks.len() > 1 {
            match prefetch_all(
                chunks.iter().map(|chunk| (chunk, Vec::new())),
                &query::expected_of_finds(),
            ) {
                // Read errors are reported when the data is used.
                Err(error) if !is_unreadable(&error) => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        for (chunk, RowGroupFinds { finds, .. }) in chunks.iter().zip(batch) {
            let places: Vec<Place> = finds.iter().map(Find::place).collect();
            let held = finds.iter().map(Find::held_bytes).sum();
            let traces = query::show_finds(&self.plan, chunk, finds, &fetch_context.budget);
            chunk.count_reads(cost);
            let traces = cost.if_readable(traces)?;
            fetch_context.budget.release(held);
            if traces.is_none() {
                self.found.lock().has_unreadable = true;
            }
            self.merge(&places, traces.unwrap_or_default(), &fetch_context.budget)?;
        }
        Ok(())
    }

    /// Merges matches that are charged to the budget, and removes their deferred entries at `places`.
    fn merge(&self, places: &[Place], traces: Vec<TraceMatch>, budget: &Budget) -> query::Result<()> {
        let mut found = self.found.lock();
        budget.release(found.deferred.read(places));
        let before = found.top.held_bytes() + traces.iter().map(TraceMatch::held_bytes).sum::<usize>();
        for trace in traces {
            found.top.push(trace);
        }
        // Under the lock, so that no thread releases bytes that another has yet to charge.
        let after = found.top.held_bytes();
        budget.release(before.saturating_sub(after));
        budget.hold(after.saturating_sub(before))
    }

    /// A span matches by a row that matches or adds to it, and a piece with such a row is a candidate. So the candidates' rows bound
    /// the spans that `count()` can find, except in a search for running spans, which skips the pieces without one.
    fn pieces(&self, chunk: &dyn Chunk, split: &[SplitCandidate]) -> query::Result<Vec<(TraceId, Piece)>> {
        if split.is_empty() || self.plan.spans_min() <= 1 || self.plan.needs_running() {
            return Ok(split.iter().map(Piece::of).collect());
        }
        let mut pieces: BTreeMap<_, _> = split.iter().map(Piece::of).collect();
        pieces.values_mut().for_each(|piece| piece.spans_max = 0);
        let traces = chunk.traces()?;
        for run in traces.ordinals.chunk_by(|one, next| one == next) {
            pieces
                .entry(traces.ids[run[0] as usize])
                .and_modify(|piece| piece.spans_max += run.len());
        }
        Ok(pieces.into_iter().collect())
    }

    /// The matches whose rank can no longer change.
    fn final_results(&self, progress: ScanProgress) -> SearchAnswer {
        let found = self.found.lock();
        let read_later = found.deferred.places().next().map(|place| place.start_unix_nanos());
        let postponed = self.long.get().and_then(LongPieces::latest_postponed);
        let horizon = progress.horizon.max(read_later).max(postponed);
        let is_final = |trace: &&TraceMatch| {
            self.plan.order() == Order::Newest && horizon.is_none_or(|horizon| trace.start_unix_nanos > horizon)
        };
        SearchAnswer {
            traces: found.top.iter().take_while(is_final).cloned().collect(),
            stats: progress.stats,
        }
    }
}

/// Row groups whose deferred matches one thread reads concurrently, since each may wait for the object store.
const CONCURRENT_READS: usize = 8;

impl ScanOperator for Search {
    fn is_columnar(&self) -> bool {
        !self.plan.needs_whole_trace()
    }

    fn join_order(&self) -> JoinOrder {
        JoinOrder::Newest
    }

    fn may_join(&self, pieces: &Piece) -> bool {
        self.plan.may_join(pieces.marks)
    }

    fn may_end_early(&self, has_split_matches: bool) -> bool {
        let found = self.found.lock();
        let has_matches = has_split_matches || !found.top.is_empty() || found.deferred.places().next().is_some();
        self.cutoff.is_some() || (self.plan.order() == Order::Newest && has_matches)
    }

    fn is_done_before(&self, latest_start: u64) -> bool {
        self.is_below_floor(latest_start) || self.is_cut_off(latest_start, false)
    }

    fn prefilter(&self) -> query::Prefilter {
        self.plan.prefilter()
    }

    fn needs_failure(&self) -> bool {
        self.plan.needs_failure()
    }

    fn spans_min(&self) -> usize {
        self.plan.spans_min()
    }

    fn window_end(&self) -> u64 {
        self.plan.window().end_unix_nanos
    }

    fn nanos_min(&self) -> Option<u64> {
        (self.plan.order() == Order::Slowest).then(|| self.floor().map_or(0, |floor| floor.key()))
    }

    fn can_skip(&self, job: &Job) -> bool {
        let is_stored = matches!(job, Job::RowGroup { .. } | Job::Join { .. });
        let latest_start = if self.knows_trace_starts {
            job.latest_trace_start()
        } else {
            job.latest_start()
        };
        self.is_below_floor(latest_start) || (is_stored && self.is_cut_off(latest_start, job.is_whole()))
    }

    fn may_match(&self, site: &Site<'_>, chunk: &dyn Chunk) -> bool {
        let bounds = chunk.longest_trace_nanos().zip(self.nanos_min());
        (site.has_split || bounds.is_none_or(|(longest, least)| longest >= least))
            && self.plan.may_match(chunk, site.has_split)
    }

    fn scan_chunk(&self, site: &Site<'_>, chunk: &dyn Chunk, budget: &Budget) -> query::Result<ChunkOutcome> {
        if !self.may_beat_floor(site, chunk)? {
            return Ok(ChunkOutcome::default());
        }
        let is_split = |trace: &TraceId| site.is_split(trace);
        let (inspected, split) = match site.job {
            Job::RowGroup { block, group, .. } if !self.reads_eagerly && !chunk.is_subset() => {
                let find = |among: Option<&RowSet>, budget: &Budget| {
                    query::find_traces_among(&self.plan, chunk, &is_split, self.floor(), among, budget)
                };
                let finds = match self
                    .long
                    .get()
                    .filter(|_| site.has_split)
                    .zip(StoredGroup::of(site.job))
                {
                    Some((long, stored)) => long.scan(stored, self.floor(), budget, find)?,
                    None => find(None, budget)?,
                };
                self.defer(block, *group, finds.whole, budget)?;
                (finds.inspected, finds.split)
            }
            _ => {
                let finds = query::search_chunk(&self.plan, chunk, &is_split, self.floor(), budget)?;
                self.merge(&[], finds.traces, budget)?;
                (finds.inspected, finds.split)
            }
        };
        let split = self.pieces(chunk, &split)?;
        Ok(ChunkOutcome { inspected, split })
    }

    fn may_gain_from(&self, stored: &dyn Chunk) -> bool {
        self.plan.may_gain_from(stored)
    }

    fn wants_progress(&self) -> bool {
        self.observer.as_ref().is_some_and(|observer| observer.wants_progress())
    }

    fn run_deferred(&self, fetch_context: &FetchContext, cost: &mut ScanStats) -> query::Result<()> {
        loop {
            fetch_context.budget.check()?;
            let batch = self.found.lock().deferred.take(CONCURRENT_READS);
            if batch.is_empty() {
                return Ok(());
            }
            self.read(batch, fetch_context, cost)?;
        }
    }

    fn merge_encoded(&self, found: &[u8], _: Option<BlockId>, budget: &Budget) -> query::Result<bool> {
        decode(found).map_or(Ok(false), |traces: Vec<_>| {
            budget.hold(traces.iter().map(TraceMatch::held_bytes).sum())?;
            self.merge(&[], traces, budget).map(|()| true)
        })
    }

    fn remote_plan(&self) -> Option<(RemotePlan, Option<Place>)> {
        (self.plan.listed_spans() <= LISTED_SPANS_MAX)
            .then(|| (RemotePlan::Search(Arc::clone(&self.plan)), self.floor()))
    }

    fn report_progress(&self, progress: ScanProgress) -> query::Result<()> {
        if let Some(observer) = &self.observer {
            observer.show(self.final_results(progress));
        }
        Ok(())
    }
}
