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
//! In [`Order::Slowest`] times give no bound: every stage is scanned, every split candidate is joined, and no result is final
//! before the end.

mod cross_tenant;
mod cutoff;
mod deferred;
mod part_sizes;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::answer::{Order, Place, TopTraces, TraceMatch};
use query::budget::Budget;
use query::codec::decode;
use query::source::Chunk;
use query::{ChunkFinds, Find, Finds, Marks, SearchPlan, SplitCandidate};
use shard::blocks::OpenBlock;

pub use self::cross_tenant::{RankedPage, SearchPage};
use self::cutoff::Cutoff;
use self::deferred::{DeferredFinds, RowGroupFinds};
use self::part_sizes::PartSizes;
use crate::chunk::folded::split_traces_with_parts;
use crate::chunk::row_group::{RowGroupChunk, prefetch_all};
use crate::context::QueryContext;
use crate::error::{Result, is_unreadable};
use crate::executor::{self, ChunkOutcome, DeferredReads, ProgressObserver, ScanOperator, ScanProgress};
use crate::job::Job;
use crate::parts::with_parts;
use crate::remote_plan::RemotePlan;
use crate::remote_scan::{self, RemoteQuery};
use crate::scan_plan::{ScanPlanner, SplitTraceHandling};
use crate::snapshot::Snapshot;
use crate::split_set::SplitSet;
use crate::stage::{Stage, StageRange, Stages};
use crate::stats::ScanStats;

/// Traces joined by the first job: few, because newer matches often make the rest unnecessary. Each further job joins
/// three times as many as all earlier jobs together, which bounds how often a row group is reread.
const JOINED_FIRST: usize = 16;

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
    stages: Stages,
    /// In a remote scan: the floor of the coordinating node. See [`Search::floor`].
    floor: Option<Place>,
    found: Mutex<Found>,
    observer: Option<SearchObserver>,
    /// Whether the result fields of a match are read immediately instead of deferred.
    reads_eagerly: bool,
    /// Set if the search stops at its budget.
    cutoff: Option<Cutoff>,
}

struct Found {
    top: TopTraces,
    deferred: DeferredFinds,
    /// Whether a deferred match proved unreadable. It may have displaced readable matches.
    has_unreadable: bool,
    /// Split traces that may have to be joined.
    split: BTreeMap<TraceId, Candidate>,
}

/// A split trace of which parts were scanned.
struct Candidate {
    /// The earliest start among the scanned parts.
    start_unix_nanos: u64,
    marks: Marks,
    /// An upper bound on the matching spans of the scanned parts.
    spans_max: usize,
    stages: StageRange,
}

/// Searches a snapshot.
///
/// Errors: budget errors. Unreadable data is reported in the result instead.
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
    let mut stats = ScanStats::default();
    let search = Arc::new(Search {
        reads_eagerly,
        cutoff: plan
            .stops_within()
            .map(|time_max| Cutoff::new(&context.budget, time_max)),
        ..Search::new(plan, context, None, observer)
    });
    search.merge_scanned(snapshot, context, &mut stats).await?;
    if let Some(trace) = plan.only_trace() {
        executor::run(snapshot, context, &search, vec![Job::Trace(trace)], &mut stats).await?;
    } else {
        let window = plan.window();
        let mut planner = ScanPlanner::new(snapshot, context, window, SplitTraceHandling::Join, &mut stats);
        if plan.needs_running() && snapshot.only_in_blocks.is_none() {
            let (records, asked) = (snapshot.blocks_in(window).cloned(), plan.request().window);
            let (start, end) = (asked.start_unix_nanos, asked.end_unix_nanos);
            // Blocks inside a range stay, so that an unreadable one is reported.
            let (inside, before): (Vec<_>, _) = records.partition(|record| start < end && record.overlaps(start, end));
            let mut blocks: Vec<BlockId> = Box::pin(with_parts(snapshot, before, context).collect()).await;
            blocks.extend(inside.iter().map(|record| record.id));
            planner.only(&blocks);
        }
        let mut tails = planner.tails_first(&mut stats).await;
        while let Some((jobs, stage)) = match tails.take() {
            None => planner.next(&mut stats).await,
            tails => tails,
        } {
            let later = stage.later;
            search.stages.enter(stage);
            executor::run(snapshot, context, &search, jobs, &mut stats).await?;
            if later.is_some_and(|later| search.is_below_floor(later) || search.is_cut_off(later, false)) {
                break;
            }
            // A search with matches may end early, so its bytes are not extrapolated.
            if search.cutoff.is_none() && (plan.order() == Order::Slowest || !search.has_matches()) {
                planner.check_projected_bytes(&context.budget)?;
            }
        }
    }
    {
        let found = search.found.lock();
        context.budget.release(found.split.len() * search.candidate_bytes());
        if found.has_unreadable {
            context.budget.release(found.top.held_bytes());
            return Ok(None);
        }
    }
    let joins = search.joins();
    if !joins.is_empty() {
        executor::run(snapshot, context, &search, joins, &mut stats).await?;
    }
    stats.missing.extend(search.cutoff.as_ref().and_then(Cutoff::note));
    let traces = search.found.lock().top.iter().cloned().collect();
    Ok(Some(SearchAnswer { traces, stats }))
}

/// Searches only `traces`. Leaders must have scanned for [`RemotePlan::Lookup`].
///
/// Errors: budget errors. Unreadable data is reported in the result instead.
pub async fn look_up(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<SearchPlan>,
    traces: &[TraceId],
    context: &QueryContext,
) -> Result<SearchAnswer> {
    let (search, mut stats) = (Arc::new(Search::new(plan, context, None, None)), ScanStats::default());
    search.merge_scanned(snapshot, context, &mut stats).await?;
    let jobs = traces.iter().copied().map(Job::Trace).collect();
    executor::run(snapshot, context, &search, jobs, &mut stats).await?;
    let traces = search.found.lock().top.iter().cloned().collect();
    Ok(SearchAnswer { traces, stats })
}

/// Searches row groups for the coordinating node, which joins the traces in `split` itself and needs no matches ranked
/// after `floor`.
pub(crate) async fn search_row_groups(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<SearchPlan>,
    split: SplitSet,
    floor: Option<Place>,
    jobs: Vec<Job>,
    context: &QueryContext,
    stats: &mut ScanStats,
) -> Result<remote_scan::RemoteMatches> {
    let search = Arc::new(Search::new(plan, context, floor, None));
    search.stages.enter(Stage {
        split,
        ..Stage::default()
    });
    executor::run(snapshot, context, &search, jobs, stats).await?;
    let mut found = search.found.lock();
    let split = std::mem::take(&mut found.split).into_iter();
    let split = split.map(|(trace_id, candidate)| SplitCandidate {
        trace_id,
        start_unix_nanos: candidate.start_unix_nanos,
        marks: candidate.marks,
    });
    Ok(remote_scan::RemoteMatches::Search(
        found.top.iter().cloned().collect(),
        split.collect(),
    ))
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
            stages: Stages::default(),
            floor,
            found: Mutex::new(Found {
                top: TopTraces::in_order(plan.request().limit, plan.order()),
                deferred: DeferredFinds::new(),
                has_unreadable: false,
                split: BTreeMap::new(),
            }),
            observer,
            reads_eagerly: false,
            cutoff: None,
        }
    }

    /// Begins with the leaders' matches, whose floor spares most blocks.
    async fn merge_scanned(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        context: &QueryContext,
        stats: &mut ScanStats,
    ) -> query::Result<()> {
        let search = Arc::clone(self);
        let merge = move |found: &[u8], budget: &Budget| match decode(found) {
            Ok(traces) => search.merge_remote(remote_scan::RemoteMatches::Search(traces, Vec::new()), budget),
            Err(_) => Ok(false),
        };
        snapshot.scanned.merge(&snapshot.tenant, context, stats, merge).await
    }

    /// The top-N threshold: traces ranked after this position cannot be in the result.
    fn floor(&self) -> Option<Place> {
        let here = self.found.lock().floor(&self.plan);
        [here, self.floor].into_iter().flatten().min()
    }

    fn has_matches(&self) -> bool {
        let found = self.found.lock();
        !found.top.is_empty() || !found.split.is_empty() || found.deferred.places().next().is_some()
    }

    /// Whether traces that start at or before this time can no longer be in the result.
    fn is_below_floor(&self, latest_start: u64) -> bool {
        self.plan.order() == Order::Newest
            && self
                .floor()
                .is_some_and(|floor| latest_start < floor.start_unix_nanos())
    }

    /// See [`Cutoff::leaves_out`].
    fn is_cut_off(&self, latest_start: u64, is_join: bool) -> bool {
        self.cutoff
            .as_ref()
            .is_some_and(|cutoff| cutoff.leaves_out(latest_start.min(self.plan.window().end_unix_nanos), is_join))
    }

    /// Memory charged per split candidate. No floor limits their number in [`Order::Slowest`], so the budget has to.
    fn candidate_bytes(&self) -> usize {
        match self.plan.order() {
            Order::Newest => 0,
            Order::Slowest => 2 * size_of::<(TraceId, Candidate)>(),
        }
    }

    /// Jobs that join the split traces, newest first by their scanned parts. A joined trace starts no later than its
    /// parts.
    fn joins(&self) -> Vec<Job> {
        let (mut found, spans_min) = (self.found.lock(), self.plan.spans_min());
        let mut candidates: Vec<(Place, StageRange)> = std::mem::take(&mut found.split)
            .into_iter()
            .filter(|(_, candidate)| self.plan.may_join(candidate.marks) && candidate.spans_max >= spans_min)
            .map(|(trace, candidate)| (Place::new(candidate.start_unix_nanos, trace), candidate.stages))
            .collect();
        candidates.sort_unstable_by_key(|(place, stages)| {
            (std::cmp::Reverse(place.start_unix_nanos()), stages.first(), *place)
        });
        let mut jobs = Vec::new();
        let (mut rest, mut before) = (candidates.as_slice(), 0);
        while let Some((first, stages)) = rest.first() {
            // Traces of one stage lie in the same few blocks.
            let batch = rest.iter().take(JOINED_FIRST.max(3 * before));
            let batch = batch.take_while(|(_, others)| others.first() == stages.first()).count();
            let (next, later) = rest.split_at(batch);
            jobs.push(Job::Join {
                traces: next.iter().map(|(place, _)| place.trace_id()).collect(),
                latest_start: first.start_unix_nanos(),
                places: self.stages.places(next.iter().map(|(_, stages)| *stages)),
            });
            before += next.len();
            rest = later;
        }
        jobs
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
    fn read(&self, batch: Vec<RowGroupFinds>, reads: &mut DeferredReads) -> query::Result<()> {
        let open = |of: &RowGroupFinds| reads.row_group(&of.block, of.group);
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
            let traces = query::show_finds(&self.plan, chunk, finds, reads.budget());
            let traces = reads.done(chunk, traces)?;
            reads.budget().release(held);
            if traces.is_none() {
                self.found.lock().has_unreadable = true;
            }
            let traces = traces.unwrap_or_default();
            let finds = ChunkFinds {
                held_bytes: traces.iter().map(TraceMatch::held_bytes).sum(),
                traces,
                ..ChunkFinds::default()
            };
            self.merge_read(&places, finds, &PartSizes::default(), reads.budget())?;
        }
        Ok(())
    }

    /// Merges the matches of `chunk`, or without one those of another node.
    fn merge(&self, finds: ChunkFinds, chunk: Option<&dyn Chunk>, budget: &Budget) -> query::Result<()> {
        // A search for running spans skips the parts without one.
        let counts_spans = self.plan.spans_min() > 1 && !self.plan.needs_running();
        let sizes = match chunk.filter(|_| counts_spans) {
            Some(chunk) => PartSizes::of(chunk, &finds.split)?,
            None => PartSizes::default(),
        };
        self.merge_read(&[], finds, &sizes, budget)
    }

    /// Merges matches into the result, and removes their deferred entries at `places`.
    fn merge_read(&self, places: &[Place], finds: ChunkFinds, sizes: &PartSizes, budget: &Budget) -> query::Result<()> {
        let mut found = self.found.lock();
        budget.release(found.deferred.read(places));
        let held = |found: &Found| found.top.held_bytes() + found.split.len() * self.candidate_bytes();
        let before = held(&found);
        for trace in finds.traces {
            found.top.push(trace);
        }
        let stage = StageRange::of(self.stages.current().number);
        for part in finds.split {
            let known = found.split.entry(part.trace_id).or_insert(Candidate {
                start_unix_nanos: part.start_unix_nanos,
                marks: Marks::default(),
                spans_max: 0,
                stages: stage,
            });
            known.start_unix_nanos = known.start_unix_nanos.min(part.start_unix_nanos);
            known.marks.add(part.marks);
            known.spans_max = known.spans_max.saturating_add(sizes.spans_max(&part.trace_id));
            known.stages.add(stage);
        }
        // Moves the charge from the chunk to the search. Under the lock, so that no thread releases bytes that another
        // has yet to charge.
        let (before, after) = (before + finds.held_bytes, held(&found));
        budget.release(before.saturating_sub(after));
        budget.hold(after.saturating_sub(before))
    }

    /// The matches whose rank can no longer change.
    fn final_results(&self, progress: ScanProgress) -> SearchAnswer {
        let found = self.found.lock();
        // A trace that is still to be joined starts no later than its scanned part.
        let joined_later = found.split.values().map(|candidate| candidate.start_unix_nanos).max();
        let read_later = found.deferred.places().next().map(|place| place.start_unix_nanos());
        let scanned_later = progress.horizon.max(self.stages.current().later);
        let horizon = scanned_later.max(joined_later).max(read_later);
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
    type Part = ();

    fn spans_min(&self) -> usize {
        self.plan.spans_min()
    }

    fn can_skip(&self, job: &Job) -> bool {
        let (latest_start, is_stored) = (
            job.latest_start(),
            matches!(job, Job::RowGroup { .. } | Job::Join { .. }),
        );
        self.is_below_floor(latest_start) || (is_stored && self.is_cut_off(latest_start, job.is_whole()))
    }

    fn may_match(&self, job: &Job, chunk: &dyn Chunk) -> bool {
        let has_split = !job.is_whole() && (job.outside().is_some() || !self.stages.current().split.is_empty());
        self.plan.may_match(chunk, has_split)
    }

    fn scan_chunk(&self, job: &Job, chunk: &dyn Chunk, (): &mut (), budget: &Budget) -> query::Result<ChunkOutcome> {
        let floor = self.floor();
        if !self.may_match(job, chunk) {
            return Ok(ChunkOutcome::Skipped);
        }
        let stage = self.stages.current();
        let is_split = |trace: &TraceId| stage.may_be_split(trace, job);
        let (block, group) = match job {
            Job::RowGroup { block, group, .. } if !self.reads_eagerly && !chunk.is_subset() => (block, *group),
            _ => {
                let finds = query::search_chunk(&self.plan, chunk, &is_split, floor, budget)?;
                let inspected = finds.inspected;
                self.merge(finds, Some(chunk), budget)?;
                return Ok(ChunkOutcome::Inspected(inspected));
            }
        };
        let Finds {
            whole,
            split,
            inspected,
        } = query::find_traces(&self.plan, chunk, &is_split, floor, budget)?;
        let finds = ChunkFinds {
            split,
            ..ChunkFinds::default()
        };
        self.merge(finds, Some(chunk), budget)?;
        self.defer(block, group, whole, budget)?;
        Ok(ChunkOutcome::Inspected(inspected))
    }

    fn join_parts(&self, job: &Job, stored: &dyn Chunk, (): &mut (), budget: &Budget) -> query::Result<()> {
        if !self.plan.may_gain_from(stored) {
            return Ok(());
        }
        let stage = self.stages.current();
        let traces = split_traces_with_parts(stored, |trace| stage.may_be_split(trace, job))?;
        let split = traces.into_iter().map(|trace_id| SplitCandidate {
            trace_id,
            // The part may be foreign, and then is no bound for the start of the own spans.
            start_unix_nanos: u64::MAX,
            marks: Marks::ALL,
        });
        self.merge(
            ChunkFinds {
                split: split.collect(),
                ..ChunkFinds::default()
            },
            None,
            budget,
        )
    }

    fn wants_progress(&self) -> bool {
        self.observer.as_ref().is_some_and(|observer| observer.wants_progress())
    }

    fn read_deferred(&self, reads: &mut DeferredReads) -> query::Result<()> {
        loop {
            reads.budget().check()?;
            let batch = self.found.lock().deferred.take(CONCURRENT_READS);
            if batch.is_empty() {
                return Ok(());
            }
            self.read(batch, reads)?;
        }
    }

    fn merge_part(&self, (): (), _: &Budget) -> query::Result<()> {
        Ok(())
    }

    fn runs_remotely(&self) -> bool {
        self.stages.current().split.is_listed() && self.plan.listed_spans() <= remote_scan::LISTED_SPANS_MAX
    }

    fn runs_on_earlier_releases(&self) -> bool {
        self.plan.is_in_former_syntax()
    }

    fn may_run_remotely(&self, job: &Job) -> bool {
        job.outside().is_none()
    }

    fn remote_query(&self, blocks: &[BlockId]) -> Option<RemoteQuery> {
        Some(RemoteQuery {
            plan: RemotePlan::Search(Arc::clone(&self.plan)),
            floor: self.floor(),
            split: self.stages.current().split.listed_for(blocks)?,
        })
    }

    fn merge_remote(&self, found: remote_scan::RemoteMatches, budget: &Budget) -> query::Result<bool> {
        let remote_scan::RemoteMatches::Search(traces, split) = found else {
            return Ok(false);
        };
        let held_bytes = traces.iter().map(TraceMatch::held_bytes).sum();
        budget.hold(held_bytes)?;
        let finds = ChunkFinds {
            traces,
            split,
            held_bytes,
            ..ChunkFinds::default()
        };
        self.merge(finds, None, budget).map(|()| true)
    }

    fn report_progress(&self, (): &mut (), _: &Budget, progress: &dyn Fn() -> ScanProgress) -> query::Result<()> {
        if let Some(observer) = &self.observer {
            observer.show(self.final_results(progress()));
        }
        Ok(())
    }
}
