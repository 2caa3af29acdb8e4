//! Executes TraceQL metrics queries over every chunk of a snapshot.
//!
//! Threads add their chunks to one [`Accumulator`]. Split traces are left
//! out of the chunks, joined and aggregated once: all of them if the plan needs whole traces or a span may gain from another chunk,
//! and otherwise only those with copies of a span ([`crate::execute::copies`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{BlockId, TraceId};
use query::answer::Place;
use query::budget::Budget;
use query::codec::{WithComparisons, decode};
use query::metrics::{Accumulator, MetricsPartial, MetricsPlan, SplitTraceTest, metrics_chunk_at};
use query::source::{Chunk, TimeRange};

use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::distributed::remote_scan::LISTED_SPANS_MAX;
use crate::error::Result;
use crate::execute::block_aggregates::{Aggregates, BlockAggregates};
use crate::execute::copies::CopyFinder;
use crate::execute::driver::{Assignment, Driver, RemoteResult};
use crate::execute::exemplars;
use crate::execute::operator::{ChunkOutcome, ProgressObserver, ScanOperator, ScanProgress, Site};
use crate::piece::Piece;
use crate::plan::job::Job;
use crate::plan::long_traces::Reach;
use crate::plan::scan_plan::SplitTraceHandling;
use crate::plan::{parts, trace_rates};
use crate::snapshot::Snapshot;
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
    /// Whether traces of any time may be joined at the end.
    joins: bool,
    sum: Accumulator,
    observer: Option<MetricsObserver>,
    /// See [`measure_sample`].
    is_sample: bool,
    cache: Option<Arc<BlockAggregates>>,
    /// See [`exemplars`]. Not under a view: hidden spans would affect the choice.
    defers_exemplars: bool,
}

/// Runs a metrics query on a snapshot.
///
/// Errors: budget errors. Unreadable data is reported in the result instead.
#[boxed::future]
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
            traces.retain(|trace| !snapshot.scanned.joined_by_leader.contains(trace));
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
    plan.needs_whole_trace()
        || (plan.reads_parts() && parts::may_be_apart(snapshot, window, context).await)
        || (plan.extrapolates() && trace_rates::may_be_apart(snapshot, window, context).await)
}

/// Evaluates only `traces`, which are looked up by id.
pub(crate) async fn look_up(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    traces: &[TraceId],
    context: &QueryContext,
) -> Result<MetricsAnswer> {
    let mut driver = Driver::new(snapshot, context, MetricsScan::new(plan, context));
    driver.look_up(traces).await?;
    answer(driver, snapshot, context).await
}

/// Scans the plan's window, and adds its cost to `stats`.
pub(crate) async fn scan_window(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    split_handling: SplitTraceHandling,
    stats: ScanStats,
    context: &QueryContext,
    observer: Option<MetricsObserver>,
) -> Result<MetricsAnswer> {
    let window = plan.intervals().window();
    let scan = MetricsScan {
        joins: !matches!(&split_handling, SplitTraceHandling::JoinOnly(traces) if traces.is_empty()),
        // A report follows a job, and so would confirm a word that the view hides.
        observer: observer.filter(|_| context.view.is_none() || plan.sought().is_none()),
        ..MetricsScan::by_block(
            plan,
            context,
            BTreeMap::new(),
            BlockAggregates::new(snapshot, plan, context),
        )
    };
    let mut driver = Driver::new(snapshot, context, scan);
    driver.stats = stats;
    if split_handling == SplitTraceHandling::Join {
        let judges_whole_traces = plan.needs_whole_trace();
        driver
            .join_long_traces(Reach {
                window,
                judges_whole_traces,
            })
            .await;
    }
    driver.plan(window, split_handling).prune(plan.sought()).await;
    driver.merge_live().await?;
    while let Some(jobs) = driver.next().await? {
        run_uncached(&mut driver, jobs, snapshot, context).await?;
    }
    driver
        .stats
        .missing
        .extend(snapshot.thinned_note(window).filter(|_| !plan.collects()));
    answer(driver, snapshot, context).await
}

/// [`measure`] on this node, for a snapshot without blocks. Leaders must have scanned for [`RemotePlan::LiveMetrics`].
pub(crate) async fn measure_live(
    live: Snapshot,
    plan: &Arc<MetricsPlan>,
    context: &QueryContext,
) -> Result<MetricsAnswer> {
    let local_context = QueryContext {
        scanners: None,
        ..context.clone()
    };
    measure(&Arc::new(live), plan, &local_context, None).await
}

/// Aggregates some row groups of each block, and counts their spans with the block's fixed-point weight. Each row group
/// is evaluated by itself. The caller identifies the exemplars.
pub(crate) async fn measure_sample(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    (jobs, weights): (Vec<Job>, BTreeMap<BlockId, u64>),
    (context, cache): (&QueryContext, Option<Arc<BlockAggregates>>),
    stats: &mut ScanStats,
) -> Result<MetricsPartial> {
    let mut driver = Driver::new(snapshot, context, MetricsScan::by_block(plan, context, weights, cache));
    run_uncached(&mut driver, jobs, snapshot, context).await?;
    let (partial, held) = take_sum(&driver.operator, snapshot, context).await?;
    context.budget.release(held);
    stats.add(driver.stats);
    Ok(partial)
}

/// Aggregates row groups for the coordinating node.
pub(crate) async fn serve(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    assignment: Assignment,
    context: &QueryContext,
) -> Result<RemoteResult<WithComparisons>> {
    let mut driver = Driver::new(snapshot, context, MetricsScan::new(plan, context));
    let split = driver.serve(assignment).await?;
    let MetricsAnswer { partial, stats, .. } = answer(driver, snapshot, context).await?;
    Ok((WithComparisons(partial), split, stats))
}

/// Runs those jobs of the current stage whose results are not cached.
async fn run_uncached(
    driver: &mut Driver<'_, MetricsScan>,
    mut jobs: Vec<Job>,
    snapshot: &Snapshot,
    context: &QueryContext,
) -> Result<()> {
    let Some(cache) = driver.operator.cache.clone() else {
        return driver.run(jobs).await;
    };
    let (scan, stages) = (Arc::clone(&driver.operator), Arc::clone(&driver.stages));
    let looking_up = context.compute(&snapshot.tenant, move |budget| {
        let add = |block, Aggregates { partial, joins }| {
            stages.join_later(joins.into_iter().map(|trace| (trace, Piece::UNKNOWN)), budget)?;
            budget.spend_weight(partial.weight())?;
            scan.sum.merge(Some(block), partial, 0)
        };
        Ok((cache.look_up(&mut jobs, &stages.current(), budget, add)?, jobs, cache))
    });
    let (cost, jobs, cache) = looking_up.await?;
    driver.stats.count(cost);
    driver.run(jobs).await?;
    let scan = Arc::clone(&driver.operator);
    context.compute(&snapshot.tenant, move |_| scan.sum.flush_all()).await?;
    cache.finish(&driver.stats);
    Ok(())
}

/// The aggregates, and their bytes that are charged to the budget.
async fn take_sum(
    scan: &Arc<MetricsScan>,
    snapshot: &Snapshot,
    context: &QueryContext,
) -> query::Result<(MetricsPartial, usize)> {
    let scan = Arc::clone(scan);
    context.compute(&snapshot.tenant, move |_| scan.sum.finish()).await
}

async fn answer(driver: Driver<'_, MetricsScan>, snapshot: &Snapshot, context: &QueryContext) -> Result<MetricsAnswer> {
    let ((mut partial, held), mut stats) = (take_sum(&driver.operator, snapshot, context).await?, driver.stats);
    exemplars::identify(&mut partial, snapshot, context, &mut stats).await;
    context.budget.release(held.saturating_sub(partial.held_bytes()));
    Ok(MetricsAnswer {
        partial,
        stats,
        unfinished_to: None,
    })
}

impl MetricsScan {
    fn new(plan: &Arc<MetricsPlan>, context: &QueryContext) -> Self {
        Self::by_block(plan, context, BTreeMap::new(), None)
    }

    fn by_block(
        plan: &Arc<MetricsPlan>,
        context: &QueryContext,
        weights: BTreeMap<BlockId, u64>,
        cache: Option<Arc<BlockAggregates>>,
    ) -> Self {
        let (is_sample, recorder) = (!weights.is_empty(), cache.clone());
        let hook = Box::new(move |block, partial: &mut MetricsPartial| {
            recorder.as_ref().inspect(|cache| cache.record(block, partial, &[]));
            weights.get(&block).inspect(|weight| partial.scale(**weight));
        });
        Self {
            plan: Arc::clone(plan),
            joins: false,
            sum: Accumulator::new(plan, context.scheduler.at_once(), &context.budget, hook),
            observer: None,
            is_sample,
            cache,
            defers_exemplars: context.view.is_none(),
        }
    }
}

impl ScanOperator for MetricsScan {
    fn is_columnar(&self) -> bool {
        !self.plan.needs_whole_trace()
    }

    fn may_match(&self, site: &Site<'_>, chunk: &dyn Chunk) -> bool {
        self.plan.may_match(chunk, site.has_split)
    }

    fn scan_chunk(&self, site: &Site<'_>, chunk: &dyn Chunk, budget: &Budget) -> query::Result<ChunkOutcome> {
        let elsewhere = SplitTraceTest {
            is_split: &|trace| site.is_split(trace),
            // Never called: split traces are joined.
            are_first: &|_| Vec::new(),
        };
        let origin = match site.job {
            Job::RowGroup {
                block,
                group,
                id: Some(id),
                ..
            } if self.defers_exemplars && !chunk.is_subset() => exemplars::origin(*id, block.index(), *group),
            _ => None,
        };
        let is_recorded = |block| self.cache.as_ref().is_some_and(|cache| cache.records(block));
        let apart = site.job.home().filter(|block| self.is_sample || is_recorded(*block));
        let (elsewhere, sum) = (site.has_split.then_some(&elsewhere), Some((&self.sum, apart)));
        let found = metrics_chunk_at(&self.plan, chunk, elsewhere, origin.as_ref(), sum, budget)?;
        self.sum.merge(apart, found.partial, found.held_bytes)?;
        Ok(ChunkOutcome {
            inspected: found.inspected,
            split: found
                .split
                .iter()
                .map(|candidate| (candidate.trace_id, Piece::UNKNOWN))
                .collect(),
        })
    }

    fn prefilter(&self) -> query::Prefilter {
        self.plan.prefilter()
    }

    fn needs_failure(&self) -> bool {
        self.plan.needs_failure()
    }

    fn may_gain_from(&self, stored: &dyn Chunk) -> bool {
        self.plan.may_gain_from(stored)
    }

    fn wants_progress(&self) -> bool {
        self.observer.as_ref().is_some_and(|observer| observer.wants_progress())
    }

    fn merge_encoded(&self, found: &[u8], block: Option<BlockId>, budget: &Budget) -> query::Result<bool> {
        decode(found).map_or(Ok(false), |WithComparisons(partial)| {
            budget.spend_weight(partial.weight())?;
            self.sum.merge(block, partial, 0).map(|()| true)
        })
    }

    fn remote_plan(&self) -> Option<(RemotePlan, Option<Place>)> {
        let may_travel = !self.is_sample && self.plan.listed_spans() <= LISTED_SPANS_MAX;
        may_travel.then(|| (RemotePlan::Metrics(Arc::clone(&self.plan)), None))
    }

    fn records_blocks(&self) -> bool {
        self.cache.is_some()
    }

    fn record_joins(&self, block: BlockId, split: &[(TraceId, Piece)]) {
        if let Some(cache) = &self.cache {
            let joins: Vec<_> = split.iter().map(|(trace, _)| *trace).collect();
            cache.record(block, &MetricsPartial::default(), &joins);
        }
    }

    fn record_cost(&self, block: BlockId, cost: &ScanStats) {
        if let Some(cache) = &self.cache {
            cache.record_cost(block, cost);
        }
    }

    fn report_progress(&self, ScanProgress { stats, horizon }: ScanProgress) -> query::Result<()> {
        if let Some(observer) = &self.observer {
            let partial = self.sum.so_far()?;
            let unfinished_to = if self.joins { Some(u64::MAX) } else { horizon };
            observer.show(MetricsAnswer {
                partial,
                stats,
                unfinished_to,
            });
        }
        Ok(())
    }
}
