//! Executes TraceQL metrics queries over every chunk of a snapshot.
//!
//! Each thread aggregates its own chunks; the partial aggregates are merged at the end, in any order. Split traces are left
//! out of the chunks, joined and aggregated once: all of them if the plan needs whole traces or spans lie in parts, and
//! otherwise only those with copies of a span ([`crate::copies`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::budget::Budget;
use query::codec::{WithComparisons, decode};
use query::metrics::{Elsewhere, MetricsPartial, MetricsPlan, metrics_chunk_sampling};
use query::source::{Chunk, TimeRange};

use crate::block_aggregates::{Aggregates, BlockAggregates};
use crate::chunk::folded::split_traces_with_parts;
use crate::context::QueryContext;
use crate::copies::CopyFinder;
use crate::error::Result;
use crate::executor::{self, ChunkOutcome, ProgressObserver, ScanOperator, ScanProgress};
use crate::exemplar_sample;
use crate::job::Job;
use crate::parts;
use crate::remote_plan::RemotePlan;
use crate::remote_scan::{self, RemoteQuery};
use crate::scan_plan::{ScanPlanner, SplitTraceHandling};
use crate::snapshot::Snapshot;
use crate::split_set::SplitSet;
use crate::stage::{Stage, StageRange, Stages};
use crate::stats::ScanStats;

/// The aggregates of a metrics query and its scan statistics.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MetricsAnswer {
    /// The caller finishes it after merging the partial results of all tenants.
    pub partial: MetricsPartial,
    pub stats: ScanStats,
    /// Spans that start at or before this time may still be added. `None`: the answer is final.
    pub unfinished_to: Option<u64>,
}

/// Receives a running metrics query's aggregates over the chunks scanned so far.
pub type MetricsObserver = Arc<dyn ProgressObserver<MetricsAnswer>>;

struct MetricsScan {
    plan: Arc<MetricsPlan>,
    split_handling: SplitTraceHandling,
    stages: Stages,
    sums: Mutex<Sums>,
    observer: Option<MetricsObserver>,
    /// See [`measure_sample`]; empty in any other scan.
    weights: BTreeMap<BlockId, u64>,
    cache: Option<Arc<BlockAggregates>>,
    /// See [`exemplar_sample`]. Not for an estimate, which skips row groups, nor under a view: hidden spans would affect the choice.
    samples_exemplars: bool,
}

struct Sums {
    partial: MetricsPartial,
    /// Bytes charged to the budget.
    held: usize,
    /// Split traces to be joined, with the stages in which they were seen.
    joins: BTreeMap<TraceId, StageRange>,
}

/// One thread's partial aggregates.
#[derive(Default)]
struct Part {
    partial: MetricsPartial,
    /// Bytes charged to the budget. An overestimate, because merging combines equal series; it is measured again
    /// whenever it has doubled.
    held: usize,
    held_measured: usize,
    joins: BTreeSet<TraceId>,
}

/// Runs a metrics query on a snapshot.
///
/// Errors: budget errors. Unreadable data is reported in the result instead.
pub async fn measure(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    context: &QueryContext,
    observer: Option<MetricsObserver>,
) -> Result<MetricsAnswer> {
    if let Some(traces) = plan.only_traces() {
        return look_up(snapshot, plan, traces, context).await;
    }
    let (window, mut stats) = (plan.intervals().window(), ScanStats::default());
    let split_handling = match joins_all(snapshot, plan, Some(window), context).await {
        true => SplitTraceHandling::Join,
        false => {
            let copies = CopyFinder::new(snapshot, window, context);
            let mut traces = copies.of_tails(&mut stats).await?;
            traces.extend(copies.of_blocks(plan.collects(), &mut stats).await?);
            traces.retain(|trace| !snapshot.scanned.claimed.contains(trace));
            SplitTraceHandling::JoinOnly(Arc::new(traces))
        }
    };
    scan_window(snapshot, plan, split_handling, stats, context, observer).await
}

/// Whether the plan has to join every split trace. A leader passes no window.
pub(crate) async fn joins_all(
    snapshot: &Snapshot,
    plan: &MetricsPlan,
    window: Option<TimeRange>,
    context: &QueryContext,
) -> bool {
    plan.needs_whole_trace() || (plan.reads_parts() && parts::may_be_apart(snapshot, window, context).await)
}

/// Evaluates only `traces`, which are looked up by id.
pub(crate) async fn look_up(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    traces: &[TraceId],
    context: &QueryContext,
) -> Result<MetricsAnswer> {
    let (scan, mut stats) = (
        Arc::new(MetricsScan::new(plan, SplitTraceHandling::Join, None)),
        ScanStats::default(),
    );
    scan.merge_scanned(snapshot, context, &mut stats).await?;
    let jobs = traces.iter().copied().map(Job::Trace).collect();
    executor::run(snapshot, context, &scan, jobs, &mut stats).await?;
    Ok(scan.answer(stats))
}

/// Scans the plan's window, and adds its cost to `stats`.
pub(crate) async fn scan_window(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    split_handling: SplitTraceHandling,
    mut stats: ScanStats,
    context: &QueryContext,
    observer: Option<MetricsObserver>,
) -> Result<MetricsAnswer> {
    let window = plan.intervals().window();
    let scan = Arc::new(MetricsScan {
        cache: BlockAggregates::new(snapshot, plan, context),
        samples_exemplars: context.view.is_none(),
        ..MetricsScan::new(plan, split_handling.clone(), observer)
    });
    let mut planner = ScanPlanner::new(snapshot, context, window, split_handling, &mut stats);
    scan.merge_scanned(snapshot, context, &mut stats).await?;
    while let Some((jobs, stage)) = planner.next(&mut stats).await {
        scan.stages.enter(stage);
        scan.run_stage(snapshot, context, jobs, &mut stats).await?;
        planner.check_projected_bytes(&context.budget)?;
    }
    let jobs = scan.joins(context.scheduler.at_once());
    if !jobs.is_empty() {
        executor::run(snapshot, context, &scan, jobs, &mut stats).await?;
    }
    stats
        .missing
        .extend(snapshot.thinned_note(window).filter(|_| !plan.collects()));
    Ok(scan.answer(stats))
}

/// [`measure`] without the blocks. Leaders must have scanned for [`RemotePlan::LiveMetrics`].
pub(crate) async fn measure_live(
    snapshot: &Snapshot,
    plan: &Arc<MetricsPlan>,
    context: &QueryContext,
) -> Result<MetricsAnswer> {
    let live = Arc::new(snapshot.without_blocks());
    let local_context = QueryContext {
        scanners: None,
        ..context.clone()
    };
    measure(&live, plan, &local_context, None).await
}

/// Aggregates some row groups of each block, and counts their spans with the block's fixed-point weight. Each row group
/// is evaluated by itself.
pub(crate) async fn measure_sample(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    (jobs, weights): (Vec<Job>, BTreeMap<BlockId, u64>),
    (context, cache): (&QueryContext, Option<Arc<BlockAggregates>>),
    stats: &mut ScanStats,
) -> Result<MetricsPartial> {
    let scan = Arc::new(MetricsScan {
        weights,
        cache,
        ..MetricsScan::new(plan, SplitTraceHandling::Ignore, None)
    });
    scan.run_stage(snapshot, context, jobs, stats).await?;
    let mut sums = scan.sums.lock();
    context.budget.release(std::mem::take(&mut sums.held));
    Ok(std::mem::take(&mut sums.partial))
}

/// Aggregates row groups for the coordinating node, which joins the traces in `split` itself.
pub(crate) async fn measure_row_groups(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    split: SplitSet,
    jobs: Vec<Job>,
    context: &QueryContext,
    stats: &mut ScanStats,
) -> Result<remote_scan::RemoteMatches> {
    let split_handling = match plan.needs_whole_trace() || !split.is_empty() {
        true => SplitTraceHandling::Join,
        false => SplitTraceHandling::Ignore,
    };
    let scan = Arc::new(MetricsScan {
        samples_exemplars: context.view.is_none(),
        ..MetricsScan::new(plan, split_handling, None)
    });
    scan.stages.enter(Stage {
        split,
        ..Stage::default()
    });
    executor::run(snapshot, context, &scan, jobs, stats).await?;
    let mut sums = scan.sums.lock();
    let joins = std::mem::take(&mut sums.joins).into_keys().collect();
    Ok(remote_scan::RemoteMatches::Metrics(
        std::mem::take(&mut sums.partial),
        joins,
    ))
}

impl Part {
    fn add(&mut self, other: MetricsPartial, held: usize, budget: &Budget) -> query::Result<()> {
        self.partial.merge(other, budget.limits().series_max);
        self.held += held;
        if self.held > 2 * self.held_measured.max(64 << 10) {
            self.held_measured = self.partial.held_bytes();
            // The exact size is usually smaller, as equal series were combined, but a grown series may use another
            // representation.
            budget.release(self.held.saturating_sub(self.held_measured));
            budget.hold(self.held_measured.saturating_sub(self.held))?;
            self.held = self.held_measured;
        }
        Ok(())
    }
}

impl MetricsScan {
    fn new(plan: &Arc<MetricsPlan>, split_handling: SplitTraceHandling, observer: Option<MetricsObserver>) -> Self {
        Self {
            plan: Arc::clone(plan),
            split_handling,
            stages: Stages::default(),
            sums: Mutex::new(Sums {
                partial: MetricsPartial::new(plan),
                held: 0,
                joins: BTreeMap::new(),
            }),
            observer,
            weights: BTreeMap::new(),
            cache: None,
            samples_exemplars: false,
        }
    }

    /// Runs those jobs of the current stage whose results are not cached.
    async fn run_stage(
        self: &Arc<Self>,
        snapshot: &Arc<Snapshot>,
        context: &QueryContext,
        mut jobs: Vec<Job>,
        stats: &mut ScanStats,
    ) -> Result<()> {
        if let Some(cache) = self.cache.clone() {
            let scan = Arc::clone(self);
            let looking_up = context.compute(&snapshot.tenant, move |budget| {
                let add = |block, Aggregates { mut partial, joins }| {
                    partial.scale(scan.weights.get(&block).copied().unwrap_or(model::weight::ONE));
                    scan.merge_remote(remote_scan::RemoteMatches::Metrics(partial, joins), budget)
                        .map(drop)
                };
                Ok((cache.look_up(&mut jobs, &scan.stages.current(), budget, add)?, jobs))
            });
            let cost;
            (cost, jobs) = looking_up.await?;
            stats.count(cost);
        }
        executor::run(snapshot, context, self, jobs, stats).await?;
        if let Some(cache) = &self.cache {
            cache.finish(stats);
        }
        Ok(())
    }

    /// Begins with the leaders' aggregates.
    async fn merge_scanned(
        self: &Arc<Self>,
        snapshot: &Snapshot,
        context: &QueryContext,
        stats: &mut ScanStats,
    ) -> query::Result<()> {
        let into = Arc::clone(self);
        let merge = move |found: &[u8], budget: &Budget| match decode(found) {
            Ok(WithComparisons(partial)) => {
                into.merge_remote(remote_scan::RemoteMatches::Metrics(partial, Vec::new()), budget)
            }
            Err(_) => Ok(false),
        };
        snapshot.scanned.merge(&snapshot.tenant, context, stats, merge).await
    }

    fn answer(&self, stats: ScanStats) -> MetricsAnswer {
        MetricsAnswer {
            partial: std::mem::take(&mut self.sums.lock().partial),
            stats,
            unfinished_to: None,
        }
    }

    /// Whether the job's chunk may hold traces that have to be joined.
    fn has_split(&self, job: &Job) -> bool {
        let split = &self.stages.current().split;
        match (job, &self.split_handling) {
            (Job::Trace(_) | Job::Join { .. }, _) | (_, SplitTraceHandling::Ignore) => false,
            (Job::RowGroup { block, group, .. }, SplitTraceHandling::JoinOnly(_)) => split.may_be_in(block, *group),
            _ => job.outside().is_some() || !split.is_empty(),
        }
    }

    /// Jobs that join the split traces. Each gets a range of trace ids within a stage, so threads read different row
    /// groups.
    fn joins(&self, at_once: usize) -> Vec<Job> {
        let mut by_stage: BTreeMap<usize, Vec<(TraceId, StageRange)>> = BTreeMap::new();
        let mut joins = std::mem::take(&mut self.sums.lock().joins);
        if let SplitTraceHandling::JoinOnly(traces) = &self.split_handling {
            // Two copies may match together where neither does alone, so no filter selects among these traces.
            let mut all = StageRange::of(0);
            all.add(StageRange::of(self.stages.current().number));
            joins = traces.iter().map(|trace| (*trace, all)).collect();
        }
        for (trace, stages) in joins {
            by_stage.entry(stages.first()).or_default().push((trace, stages));
        }
        let jobs = by_stage.into_values().flat_map(|traces| {
            let job = |traces: &[(TraceId, StageRange)]| Job::Join {
                traces: traces.iter().map(|(trace, _)| *trace).collect(),
                latest_start: u64::MAX,
                places: self.stages.places(traces.iter().map(|(_, stages)| *stages)),
            };
            traces
                .chunks(traces.len().div_ceil(at_once))
                .map(job)
                .collect::<Vec<_>>()
        });
        jobs.collect()
    }

    fn merge(&self, part: &mut Part, budget: &Budget) -> query::Result<()> {
        let part = std::mem::take(part);
        let mut sums = self.sums.lock();
        sums.partial.merge(part.partial, budget.limits().series_max);
        let stage = StageRange::of(self.stages.current().number);
        for trace in part.joins {
            sums.joins.entry(trace).or_insert(stage).add(stage);
        }
        let (before, now) = (sums.held + part.held, sums.partial.held_bytes());
        sums.held = now;
        // Under the lock, so that no thread releases bytes that another has yet to charge.
        budget.release(before.saturating_sub(now));
        budget.hold(now.saturating_sub(before))
    }
}

impl ScanOperator for MetricsScan {
    type Part = Part;

    fn may_match(&self, job: &Job, chunk: &dyn Chunk) -> bool {
        self.plan.may_match(chunk, self.has_split(job))
    }

    fn scan_chunk(
        &self,
        job: &Job,
        chunk: &dyn Chunk,
        part: &mut Part,
        budget: &Budget,
    ) -> query::Result<ChunkOutcome> {
        let (home, has_split) = (job.home(), self.has_split(job));
        if !self.plan.may_match(chunk, has_split) {
            return Ok(ChunkOutcome::Skipped);
        }
        let stage = self.stages.current();
        let elsewhere = Elsewhere {
            is_split: &|trace| stage.may_be_split(trace, job),
            // Never called: split traces are joined.
            are_first: &|_| Vec::new(),
        };
        let exemplar_weight = match job {
            Job::RowGroup { block, group, .. } if self.samples_exemplars => {
                exemplar_sample::weight(block.index().fences(), *group)
            }
            _ => 1,
        };
        let elsewhere = has_split.then_some(&elsewhere);
        let mut found = metrics_chunk_sampling(&self.plan, chunk, elsewhere, exemplar_weight, budget)?;
        let joins = Vec::from_iter(found.split.iter().map(|candidate| candidate.trace_id));
        if let Some((cache, block)) = self.cache.as_ref().zip(home) {
            cache.record(block, &found.partial, &joins);
        }
        if let Some(weight) = home.and_then(|block| self.weights.get(&block)) {
            found.partial.scale(*weight);
        }
        part.joins.extend(joins);
        part.add(found.partial, found.held_bytes, budget)?;
        if self.observer.is_some() {
            // Merge before the job counts as done, so that progress reports include its results.
            self.merge(part, budget)?;
        }
        Ok(ChunkOutcome::Inspected(found.inspected))
    }

    fn join_parts(&self, job: &Job, stored: &dyn Chunk, part: &mut Part, _: &Budget) -> query::Result<()> {
        if self.has_split(job) && self.plan.may_gain_from(stored) {
            let stage = self.stages.current();
            let joins = split_traces_with_parts(stored, |trace| stage.may_be_split(trace, job))?;
            if let Some((cache, block)) = self.cache.as_ref().zip(job.home()) {
                cache.record(block, &MetricsPartial::new(&self.plan), &joins);
            }
            part.joins.extend(joins);
        }
        Ok(())
    }

    fn wants_progress(&self) -> bool {
        self.observer.as_ref().is_some_and(|observer| observer.wants_progress())
    }

    fn merge_part(&self, mut part: Part, budget: &Budget) -> query::Result<()> {
        self.merge(&mut part, budget)
    }

    fn runs_remotely(&self) -> bool {
        self.weights.is_empty()
            && self.plan.listed_spans() <= remote_scan::LISTED_SPANS_MAX
            && self.stages.current().split.is_listed()
    }

    fn runs_on_earlier_releases(&self) -> bool {
        let joins_parts = self.split_handling == SplitTraceHandling::Join && !self.plan.needs_whole_trace();
        self.plan.may_travel() && self.plan.is_in_former_syntax() && !joins_parts
    }

    fn may_run_remotely(&self, job: &Job) -> bool {
        match self.split_handling {
            // Version 0.1 would count the split traces of such a plan.
            SplitTraceHandling::JoinOnly(_) => !self.has_split(job),
            SplitTraceHandling::Join | SplitTraceHandling::Ignore => job.outside().is_none(),
        }
    }

    fn remote_query(&self, blocks: &[BlockId]) -> Option<RemoteQuery> {
        Some(RemoteQuery {
            plan: RemotePlan::Metrics(Arc::clone(&self.plan)),
            floor: None,
            split: match self.split_handling {
                SplitTraceHandling::Join => self.stages.current().split.listed_for(blocks)?,
                SplitTraceHandling::JoinOnly(_) | SplitTraceHandling::Ignore => Vec::new(),
            },
        })
    }

    fn merge_remote(&self, found: remote_scan::RemoteMatches, budget: &Budget) -> query::Result<bool> {
        let remote_scan::RemoteMatches::Metrics(partial, joins) = found else {
            return Ok(false);
        };
        let held = partial.held_bytes();
        budget.hold(held)?;
        let mut part = Part {
            partial,
            held,
            held_measured: held,
            joins: joins.into_iter().collect(),
        };
        self.merge(&mut part, budget).map(|()| true)
    }

    fn records_blocks(&self) -> bool {
        self.cache.is_some()
    }

    fn record_remote(&self, block: BlockId, found: &remote_scan::RemoteMatches) {
        if let (Some(cache), remote_scan::RemoteMatches::Metrics(partial, joins)) = (&self.cache, found) {
            cache.record(block, partial, joins);
        }
    }

    fn record_cost(&self, block: BlockId, cost: &ScanStats) {
        if let Some(cache) = &self.cache {
            cache.record_cost(block, cost);
        }
    }

    fn report_progress(&self, _: &mut Part, _: &Budget, progress: &dyn Fn() -> ScanProgress) -> query::Result<()> {
        if let Some(observer) = &self.observer {
            let ScanProgress { stats, horizon } = progress();
            let partial = self.sums.lock().partial.clone();
            let unfinished_to = match &self.split_handling {
                // Traces that are still to be joined may have any start time.
                SplitTraceHandling::Join => Some(u64::MAX),
                SplitTraceHandling::JoinOnly(traces) if !traces.is_empty() => Some(u64::MAX),
                SplitTraceHandling::JoinOnly(_) | SplitTraceHandling::Ignore => {
                    horizon.max(self.stages.current().later)
                }
            };
            observer.show(MetricsAnswer {
                partial,
                stats,
                unfinished_to,
            });
        }
        Ok(())
    }
}
