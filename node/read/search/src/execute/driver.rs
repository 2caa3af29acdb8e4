//! The scan driver: every kind of query reads a snapshot through it, and differs only in its [`ScanOperator`].
//!
//! ```text
//! leaders' results ─► stage ─► stage … ─► joins of the split traces that the operator has asked for
//!                       └──────┴─► executor: local threads, other nodes, scanners
//! ```
//! Invariants: a split trace is joined once, after the last stage, and is charged to the query's memory while it waits. A scan whose
//! first stages show that it will far exceed its bytes fails at once.

use std::cmp::Reverse;
use std::sync::Arc;

use model::TraceId;
use query::source::TimeRange;
use self_tracing::Span;
use shard::indexes::long_traces::LongTraces;

use crate::context::QueryContext;
use crate::distributed::live_scan::MALFORMED;
use crate::error::Result;
use crate::execute::executor;
use crate::execute::operator::{JoinOrder, ScanOperator};
use crate::piece::Piece;
use crate::plan::job::{Job, JoinedPlaces};
use crate::plan::long_traces::{self, Reach};
use crate::plan::scan_plan::{ScanPlanner, SplitTraceHandling, report};
use crate::plan::split_set::SplitSet;
use crate::plan::stage::{Stage, Stages, Waiting};
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// Traces of the first job in [`JoinOrder::Newest`]. Each further job joins three times as many as all earlier jobs together, which
/// bounds how often a row group is reread.
const JOINED_FIRST: usize = 16;
/// In [`JoinOrder::Newest`], a job with more long traces looks in the blocks of all long traces. Most such jobs are skipped, and
/// finding their own blocks would cost more than the search.
const NARROWED_MAX: usize = 1024;

/// Row groups that the coordinating node has sent, and the traces in them that it joins itself.
pub(crate) type Assignment = (Vec<Job>, SplitSet);

/// A result for the coordinating node, the traces that it has to join, and the cost.
pub(crate) type RemoteResult<T> = (T, Vec<(TraceId, Piece)>, ScanStats);

/// One scan. Errors of all methods: budget errors. Unreadable data is reported in the statistics instead.
pub(crate) struct Driver<'a, W> {
    snapshot: &'a Arc<Snapshot>,
    context: &'a QueryContext,
    /// `None` before [`Driver::plan`] and after the last stage.
    planner: Option<ScanPlanner<'a>>,
    pub(crate) long: Arc<LongTraces>,
    has_begun: bool,
    pub(crate) operator: Arc<W>,
    pub(crate) stages: Arc<Stages>,
    pub(crate) stats: ScanStats,
}

impl<'a, W: ScanOperator> Driver<'a, W> {
    pub(crate) fn new(snapshot: &'a Arc<Snapshot>, context: &'a QueryContext, operator: W) -> Self {
        Self {
            snapshot,
            context,
            planner: None,
            long: Arc::default(),
            has_begun: false,
            operator: Arc::new(operator),
            stages: Arc::default(),
            stats: ScanStats::default(),
        }
    }

    /// Merges the results of the tails that their leaders have scanned, and charges their cost. A result that cannot be decoded
    /// makes the answer partial.
    pub(crate) async fn merge_live(&mut self) -> Result<()> {
        let (operator, scanned) = (Arc::clone(&self.operator), Arc::clone(&self.snapshot.scanned));
        if scanned.is_empty() {
            return Ok(());
        }
        // The budget that never yields the CPU slot, because merges take locks.
        let budget = self.context.budget.clone();
        let merging = self.context.compute(&self.snapshot.tenant, move |_| {
            let mut cost = ScanStats::default();
            for result in &scanned.results {
                result.stats.charge(&budget)?;
                cost.add(result.stats.clone());
                if !operator.merge_encoded(&result.found, None, &budget)? {
                    report(vec![MALFORMED.to_owned()], &mut cost);
                }
            }
            Ok(cost)
        });
        self.stats.add(merging.await?);
        Ok(())
    }

    /// Has a scan with [`SplitTraceHandling::Join`] join long traces too; call it before [`Driver::plan`].
    pub(crate) async fn join_long_traces(&mut self, reach: Reach) {
        let mut missing = Vec::new();
        self.long = long_traces::select_for_scan(self.snapshot, reach, self.context, &mut missing).await;
        report(missing, &mut self.stats);
    }

    /// Selects the chunks that [`Driver::next`] lists.
    pub(crate) fn plan(&mut self, window: TimeRange, split_handling: SplitTraceHandling) -> &mut ScanPlanner<'a> {
        let mut planner = ScanPlanner::new(self.snapshot, self.context, window, split_handling, &mut self.stats);
        planner.long = Arc::clone(&self.long);
        self.planner.insert(planner)
    }

    /// The jobs of the next stage, and at last the joins. The caller [runs](Driver::run) those that it needs before it asks again.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Job>>> {
        let Some(planner) = &mut self.planner else {
            return Ok(None);
        };
        let mut next = None;
        if !std::mem::replace(&mut self.has_begun, true) && self.operator.join_order() == JoinOrder::Newest {
            next = planner.tails_first(&mut self.stats).await;
        }
        let later = self.stages.current().later;
        if next.is_none() && !later.is_some_and(|later| self.operator.is_done_before(later)) {
            if !self.operator.may_end_early(self.stages.latest_waiting().is_some()) {
                planner.check_projected_bytes(&self.context.budget)?;
            }
            next = Span::child("plan").run(planner.next(&mut self.stats)).await?;
        }
        if let Some((jobs, stage)) = next {
            self.stages.enter(stage);
            return Ok(Some(jobs));
        }
        let mut waiting = self.stages.take_waiting(&self.context.budget);
        if let Some(SplitTraceHandling::JoinOnly(traces)) = self.planner.take().map(|planner| planner.split_handling) {
            // Two copies may match together where neither does alone, so no filter selects among these traces.
            waiting = traces
                .iter()
                .map(|trace| (*trace, (Piece::UNKNOWN, 0..=usize::MAX)))
                .collect();
        }
        let long = waiting.extract_if(.., |(trace, _)| self.long.contains(trace)).collect();
        let mut jobs = join_jobs(&*self.operator, &self.stages, self.context.scheduler.at_once(), waiting);
        jobs.extend(self.long_join_jobs(long));
        if self.operator.join_order() == JoinOrder::Newest && !self.long.is_empty() {
            jobs.sort_by_key(|job| Reverse(job.latest_start()));
        }
        Ok(Some(jobs).filter(|jobs| !jobs.is_empty()))
    }

    /// The scan has not seen all pieces of these traces, so it bounds only their starts, and does not know all their blocks.
    pub(crate) fn long_join_jobs(&self, mut waiting: Vec<Waiting>) -> Vec<Job> {
        for (_, (piece, _)) in &mut waiting {
            *piece = Piece::starting(piece.start_unix_nanos);
        }
        let mut jobs = join_jobs(&*self.operator, &self.stages, self.context.scheduler.at_once(), waiting);
        for job in &mut jobs {
            let Job::Join { traces, places, .. } = job else {
                continue;
            };
            let is_narrowed = self.operator.join_order() != JoinOrder::Newest || traces.len() <= NARROWED_MAX;
            let own = is_narrowed.then(|| self.long.among(traces));
            let long = own.as_ref().unwrap_or(&self.long);
            let mut records = places.records.clone();
            records.extend(self.snapshot.blocks().filter(|record| long.may_be_in(record)).cloned());
            records.sort_by_key(|record| record.id);
            records.dedup_by_key(|record| record.id);
            let spooled = places.spooled.clone();
            *places = Arc::new(JoinedPlaces { records, spooled });
        }
        jobs
    }

    pub(crate) async fn run(&mut self, jobs: Vec<Job>) -> Result<()> {
        self.run_before(jobs, &[]).await
    }

    /// Runs a part of a stage. The caller runs the jobs of `rest` later.
    pub(crate) async fn run_before(&mut self, jobs: Vec<Job>, rest: &[Job]) -> Result<()> {
        let mut later = self.planner.as_ref().map(ScanPlanner::later).unwrap_or_default();
        later.jobs += rest.len();
        later.spans += rest.iter().map(Job::stored_spans).sum::<u64>();
        let is_join = matches!(jobs.first(), Some(Job::Join { .. }));
        let span = Span::child(if is_join { "join" } else { "scan" }).with("vivace.jobs", jobs.len());
        let shared = (Arc::clone(&self.operator) as Arc<dyn ScanOperator>, &self.stages);
        span.run(executor::run(
            self.snapshot,
            self.context,
            shared,
            (jobs, later),
            &mut self.stats,
        ))
        .await
    }

    /// Runs the planned jobs that `is_wanted` accepts.
    pub(crate) async fn run_planned(&mut self, mut is_wanted: impl FnMut(&Job) -> bool) -> Result<()> {
        while let Some(mut jobs) = self.next().await? {
            jobs.retain(&mut is_wanted);
            self.run(jobs).await?;
        }
        Ok(())
    }

    /// Evaluates only `traces`, which are looked up by id here and at the leaders.
    pub(crate) async fn look_up(&mut self, traces: &[TraceId]) -> Result<()> {
        self.merge_live().await?;
        self.run(traces.iter().copied().map(Job::Trace).collect()).await
    }

    /// Scans for the coordinating node, and returns the traces that it has to join.
    pub(crate) async fn serve(&mut self, (jobs, split): Assignment) -> Result<Vec<(TraceId, Piece)>> {
        self.stages.enter(Stage {
            split,
            ..Stage::default()
        });
        self.run(jobs).await?;
        let mut waiting = self.stages.take_waiting(&self.context.budget);
        waiting.sort_unstable_by_key(|(trace, _)| *trace);
        Ok(Vec::from_iter(
            waiting.into_iter().map(|(trace, (pieces, _))| (trace, pieces)),
        ))
    }
}

/// Traces of one stage and time lie in the same few blocks, and neighbouring ids in the same row groups.
fn join_jobs(operator: &dyn ScanOperator, stages: &Stages, threads: usize, mut waiting: Vec<Waiting>) -> Vec<Job> {
    waiting.retain(|(_, (pieces, _))| pieces.spans_max >= operator.spans_min() && operator.may_join(pieces));
    let order = operator
        .nanos_min()
        .map_or(operator.join_order(), |_| JoinOrder::Bulk(usize::MAX));
    let stage = |(_, (_, stages)): &Waiting| *stages.start();
    waiting.sort_unstable_by_key(|one @ (trace, (pieces, _))| {
        let leading = (order != JoinOrder::Newest).then(|| stage(one));
        (leading, Reverse(pieces.start_unix_nanos), stage(one), *trace)
    });
    let (mut jobs, mut before) = (Vec::new(), 0);
    for mut rest in waiting.chunk_by(|one, next| stage(one) == stage(next)) {
        let share = rest.len().div_ceil(threads);
        while !rest.is_empty() {
            let count = rest.len().min(match order {
                JoinOrder::Newest => JOINED_FIRST.max(3 * before),
                JoinOrder::Bulk(traces_max) => share.min(traces_max),
            });
            jobs.push(stages.join_job(&rest[..count]));
            (rest, before) = (&rest[count..], before + count);
        }
    }
    jobs
}
