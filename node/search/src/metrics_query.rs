//! Executes TraceQL metrics queries over every chunk of a snapshot.
//!
//! Each thread aggregates its own chunks; the partial aggregates are merged at the end, in any order. If the plan needs
//! whole traces, split traces are left out of the chunks, joined and aggregated once. Otherwise their spans are
//! deduplicated by id, because a span that was resent after its first copy was flushed is stored twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hashbrown::HashSet;
use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::budget::Budget;
use query::codec::{WithComparisons, decode};
use query::metrics::{Elsewhere, MetricsPartial, MetricsPlan, SpanKey, metrics_chunk, metrics_chunk_joining};
use query::source::Chunk;

use crate::context::QueryContext;
use crate::error::Result;
use crate::executor::{self, ChunkOutcome, ProgressObserver, ScanOperator, ScanProgress};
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
    /// Spans that were counted and may have a duplicate in another chunk.
    seen: Mutex<Counted>,
    sums: Mutex<Sums>,
    observer: Option<MetricsObserver>,
    /// See [`measure_sample`]; empty in any other scan.
    weights: BTreeMap<BlockId, u64>,
}

/// A [`SpanKey`] as integers, which hash and compare four times as fast as bytes.
type Packed = (u128, u64, i64);

#[derive(Default)]
struct Counted {
    spans: HashSet<Packed>,
    /// Traces in which a duplicate span was found.
    duplicates: HashSet<TraceId>,
    /// Bytes charged to the budget.
    held: usize,
}

impl Counted {
    /// Returns for each span whether it is new.
    fn insert_all(&mut self, spans: &[SpanKey]) -> Vec<bool> {
        let mut is_new = |(trace, span, kind): &SpanKey| {
            let packed = (trace.to_u128(), u64::from_be_bytes(span.0), *kind);
            let is_new = self.spans.insert(packed);
            if !is_new {
                self.duplicates.insert(*trace);
            }
            is_new
        };
        spans.iter().map(&mut is_new).collect()
    }

    /// Bytes allocated since the last call.
    fn growth(&mut self) -> usize {
        let before = self.held;
        self.held = self.spans.allocation_size();
        self.held - before
    }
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
    let window = Some(plan.intervals().window());
    let joins = plan.needs_whole_trace()
        || !snapshot.scanned.claimed.is_empty()
        || (plan.reads_parts() && parts::may_be_apart(snapshot, window, context).await);
    scan_window(snapshot, plan, joins, context, observer).await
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

/// Scans the plan's window. With `joins`, split traces are joined; otherwise their spans are deduplicated.
pub(crate) async fn scan_window(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    joins: bool,
    context: &QueryContext,
    observer: Option<MetricsObserver>,
) -> Result<MetricsAnswer> {
    let split_handling = match joins {
        true => SplitTraceHandling::Join,
        false => SplitTraceHandling::Deduplicate,
    };
    let window = plan.intervals().window();
    let mut stats = ScanStats::default();
    let scan = Arc::new(MetricsScan::new(plan, split_handling, observer));
    let mut planner = ScanPlanner::new(snapshot, context, window, split_handling, &mut stats);
    // A leader that scans for another node reads blocks only to learn which live spans are copies.
    let counts_blocks = snapshot.only_in_blocks.is_none() || split_handling == SplitTraceHandling::Join;
    let mut tails = None;
    scan.merge_scanned(snapshot, context, &mut stats).await?;
    while let Some((mut jobs, stage)) = planner.next(&mut stats).await {
        if !counts_blocks && stage.number == 0 {
            let live: Vec<Job> = jobs.extract_if(.., |job| job.home().is_none()).collect();
            tails = Some((live, stage.split.clone()));
        }
        scan.stages.enter(stage);
        executor::run(snapshot, context, &scan, jobs, &mut stats).await?;
        planner.check_projected_bytes(&context.budget)?;
    }
    if let Some((jobs, split)) = tails {
        scan.discard_sums(&context.budget);
        stats.inspected = query::Inspected::default();
        scan.stages.enter(Stage {
            split,
            ..Stage::default()
        });
        executor::run(snapshot, context, &scan, jobs, &mut stats).await?;
    }
    let compared = std::mem::take(&mut planner.compared);
    let jobs = scan.joins(context.scheduler.at_once());
    if !jobs.is_empty() {
        executor::run(snapshot, context, &scan, jobs, &mut stats).await?;
    }
    let seen = std::mem::take(&mut *scan.seen.lock());
    context.budget.release(seen.held);
    let saw_all_rows = snapshot.hidden.is_empty() && snapshot.only_in_blocks.is_none();
    if stats.missing.is_empty() && stats.row_groups_skipped == 0 && saw_all_rows {
        context
            .caches
            .shared_traces
            .record_duplicates(&compared, |trace| seen.duplicates.contains(trace));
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
    let live = Arc::new(Snapshot {
        view: Arc::default(),
        ..snapshot.clone()
    });
    let local_context = QueryContext {
        scanners: None,
        ..context.clone()
    };
    let joins = plan.needs_whole_trace() || (plan.reads_parts() && parts::may_be_apart(&live, None, context).await);
    scan_window(&live, plan, joins, &local_context, None).await
}

/// Aggregates some row groups of each block, and counts their spans with the block's fixed-point weight. Each row group
/// is evaluated by itself.
pub(crate) async fn measure_sample(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    (jobs, weights): (Vec<Job>, BTreeMap<BlockId, u64>),
    context: &QueryContext,
    stats: &mut ScanStats,
) -> Result<MetricsPartial> {
    let scan = Arc::new(MetricsScan {
        weights,
        ..MetricsScan::new(plan, SplitTraceHandling::Ignore, None)
    });
    executor::run(snapshot, context, &scan, jobs, stats).await?;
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
    // Row groups with possible duplicates are never sent, so no deduplication is needed here.
    let split_handling = match plan.needs_whole_trace() || !split.is_empty() {
        true => SplitTraceHandling::Join,
        false => SplitTraceHandling::Ignore,
    };
    let scan = Arc::new(MetricsScan::new(plan, split_handling, None));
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
            seen: Mutex::default(),
            sums: Mutex::new(Sums {
                partial: MetricsPartial::new(plan),
                held: 0,
                joins: BTreeMap::new(),
            }),
            observer,
            weights: BTreeMap::new(),
        }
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

    fn discard_sums(&self, budget: &Budget) {
        let mut sums = self.sums.lock();
        sums.partial = MetricsPartial::new(&self.plan);
        budget.release(std::mem::take(&mut sums.held));
    }

    /// Whether the job's chunk may hold traces that have to be joined or deduplicated.
    fn has_split(&self, job: &Job) -> bool {
        let split = &self.stages.current().split;
        match (job, self.split_handling) {
            (Job::Trace(_) | Job::Join { .. }, _) | (_, SplitTraceHandling::Ignore) => false,
            (_, SplitTraceHandling::Join) => job.outside().is_some() || !split.is_empty(),
            (Job::RowGroup { block, group, id, .. }, SplitTraceHandling::Deduplicate) => {
                split.has_duplicate_candidates(*id, Some((block, *group)))
            }
            (Job::Live(_), SplitTraceHandling::Deduplicate) => split.has_duplicate_candidates(None, None),
        }
    }

    /// Jobs that join the split traces. Each gets a range of trace ids within a stage, so threads read different row
    /// groups.
    fn joins(&self, at_once: usize) -> Vec<Job> {
        let mut by_stage: BTreeMap<usize, Vec<(TraceId, StageRange)>> = BTreeMap::new();
        for (trace, stages) in std::mem::take(&mut self.sums.lock().joins) {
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
            is_split: &|trace| match self.split_handling {
                SplitTraceHandling::Join => stage.may_be_split(trace, job),
                SplitTraceHandling::Deduplicate | SplitTraceHandling::Ignore => {
                    stage.split.may_have_duplicates(trace, home)
                }
            },
            are_first: &|spans| self.seen.lock().insert_all(spans),
        };
        let measure = match self.split_handling {
            SplitTraceHandling::Join => metrics_chunk_joining,
            SplitTraceHandling::Deduplicate | SplitTraceHandling::Ignore => metrics_chunk,
        };
        let mut found = measure(&self.plan, chunk, has_split.then_some(&elsewhere), budget)?;
        if let Some(weight) = home.and_then(|block| self.weights.get(&block)) {
            found.partial.scale(*weight);
        }
        let grown = self.seen.lock().growth();
        budget.hold(grown)?;
        part.joins
            .extend(found.split.iter().map(|candidate| candidate.trace_id));
        part.add(found.partial, found.held_bytes, budget)?;
        if self.observer.is_some() {
            // Merge before the job counts as done, so that progress reports include its results.
            self.merge(part, budget)?;
        }
        Ok(ChunkOutcome::Inspected(found.inspected))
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
            && (self.split_handling != SplitTraceHandling::Join || self.stages.current().split.is_listed())
    }

    fn runs_on_earlier_releases(&self) -> bool {
        let joins_parts = self.split_handling == SplitTraceHandling::Join && !self.plan.needs_whole_trace();
        self.plan.may_travel() && self.plan.is_in_former_syntax() && !joins_parts
    }

    fn may_run_remotely(&self, job: &Job) -> bool {
        match (job, self.split_handling) {
            // A possibly duplicated span must be counted on the node that sees both copies.
            (Job::RowGroup { .. }, SplitTraceHandling::Deduplicate) => !self.has_split(job),
            _ => job.outside().is_none(),
        }
    }

    fn remote_query(&self, blocks: &[BlockId]) -> Option<RemoteQuery> {
        Some(RemoteQuery {
            plan: RemotePlan::Metrics(Arc::clone(&self.plan)),
            floor: None,
            split: match self.split_handling {
                SplitTraceHandling::Join => self.stages.current().split.listed_for(blocks)?,
                SplitTraceHandling::Deduplicate | SplitTraceHandling::Ignore => Vec::new(),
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

    fn report_progress(&self, _: &mut Part, _: &Budget, progress: &dyn Fn() -> ScanProgress) -> query::Result<()> {
        if let Some(observer) = &self.observer {
            let ScanProgress { stats, horizon } = progress();
            let partial = self.sums.lock().partial.clone();
            let unfinished_to = match self.split_handling {
                SplitTraceHandling::Deduplicate | SplitTraceHandling::Ignore => {
                    horizon.max(self.stages.current().later)
                }
                // Traces that are still to be joined may have any start time.
                SplitTraceHandling::Join => Some(u64::MAX),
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
