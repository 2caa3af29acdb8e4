//! Metrics over long ranges: the summaries of blocks are added up, and only live spans are scanned.
//!
//! ```text
//! blocks in the window ─► by the day of their latest span ─► sum of the day, cached ─┬► MetricsPartial
//! live and spooled spans ─► scan ────────────────────────────────────────────────────┘
//! ```
//! A cached sum lists its blocks. Newer blocks are added to it, and it is recomputed if one of its blocks was removed,
//! so merges and deletions need not invalidate anything.
//!
//! Invariants: the series equal those of a scan unless a span is in two blocks, or a model call has spans that no flush saw
//! together ([`scans_model_calls`]); every block that is not counted is
//! reported.

mod day_sum;
mod erased_services;
mod model_usage;

use std::collections::BTreeMap;
use std::sync::Arc;

use block::summary::model_usage::Caveats;
use block::summary::{Detail, OPERATIONS_MAX, SERVICES_MAX};
use catalog::{BlockRecord, SplitTraces};
use futures::{StreamExt as _, TryStreamExt as _};
use model::BlockId;
use query::metrics::partial::LegPartial;
use query::metrics::summary::SummaryPipeline;
use query::metrics::{Intervals, MetricsPartial, MetricsPlan};
use query::reason::Code;

pub use self::day_sum::DaySums;
use self::day_sum::{Binning, DayKey, DaySum};
pub use self::erased_services::ErasedServices;
use crate::context::QueryContext;
use crate::error::{Result, unreadable};
use crate::metrics_query::{MetricsAnswer, measure_live};
use crate::snapshot::{Snapshot, rfc3339};
use crate::stats::ScanStats;

const HOUR_NANOS: u64 = 3_600 * 1_000_000_000;
/// A short range with at most this many spans is scanned: that takes a quarter of a second, and gives exemplars.
const SCANNED_SPANS_MAX: u64 = 10_000_000;
/// The blocks and spans up to which [`scans_model_calls`] holds: one round of opening blocks, and a few row groups.
const FEW_BLOCKS: usize = 32;
const FEW_SPANS: u64 = 1_000_000;
/// From this many cells on, widening an instant query to whole cells changes it by less than one per cent.
const WIDENED_CELLS_MIN: u64 = 240;
/// Days summed concurrently, and summaries fetched concurrently per day: 64 reads in flight.
const CONCURRENT_DAYS: usize = 4;
const CONCURRENT_SUMMARIES: usize = 16;

/// The plan with the intervals that [`answer`] would use; `None` if the snapshots' blocks are to be scanned.
///
/// Errors: the intervals cannot be widened to whole cells.
pub fn widened(snapshots: &[Arc<Snapshot>], plan: &MetricsPlan) -> Result<Option<Arc<MetricsPlan>>> {
    if plan.summary_pipelines().is_none() || (may_scan(snapshots, plan) && !prefers_summaries(snapshots, plan)) {
        return Ok(None);
    }
    Ok(Some(Arc::new(plan.at_whole_cells()?)))
}

/// Whether model calls are scanned although summaries have them. Those count a call twice while one of its spans is live and the
/// other flushed, or if the leader changed between the two. That shows only in small totals, whose scan is cheap.
pub(crate) fn scans_model_calls(snapshots: &[Arc<Snapshot>], plan: &MetricsPlan) -> bool {
    let blocks = || {
        snapshots
            .iter()
            .flat_map(|snapshot| snapshot.blocks_in(plan.intervals().window()))
    };
    let is_live = |snapshot: &Arc<Snapshot>| !snapshot.without_blocks().is_empty();
    plan.summary_pipelines()
        .iter()
        .flatten()
        .any(|pipeline| pipeline.usage.is_some())
        && blocks().nth(FEW_BLOCKS).is_none()
        && (1..=FEW_SPANS).contains(&blocks().map(|record| record.spans).sum())
        && thinned_until(snapshots, plan).is_none()
        && (snapshots.iter().any(is_live) || blocks().any(|record| record.split_traces != SplitTraces::default()))
}

fn may_scan(snapshots: &[Arc<Snapshot>], plan: &MetricsPlan) -> bool {
    !plan.is_long_range() && thinned_until(snapshots, plan).is_none()
}

fn thinned_until(snapshots: &[Arc<Snapshot>], plan: &MetricsPlan) -> Option<u64> {
    let window = plan.intervals().window();
    snapshots
        .iter()
        .filter_map(|snapshot| snapshot.thinned_until(window))
        .max()
}

/// The reason that marks an answer as partial if thinning forces longer intervals than the query has.
fn widening_note(snapshots: &[Arc<Snapshot>], requested: &MetricsPlan, used: &Intervals) -> Option<String> {
    let until = thinned_until(snapshots, requested).filter(|_| !requested.is_at_whole_cells())?;
    let (until, minutes) = (rfc3339(until), used.step_nanos().div_ceil(60 * 1_000_000_000));
    let cells = if requested.cell_nanos() == HOUR_NANOS {
        "hours"
    } else {
        "five minutes"
    };
    Some(format!(
        "before {until} spans are counted by whole {cells}, so each value covers {minutes} minutes"
    ))
}

/// Answers a query from summaries. Also returns the plan with the intervals actually used. `None`: the snapshots must
/// be scanned. Leaders must have scanned for the [`widened`] plan, as [`crate::remote_plan::RemotePlan::LiveMetrics`].
///
/// Errors: budget errors.
pub async fn answer(
    snapshots: &[Arc<Snapshot>],
    plan: &MetricsPlan,
    context: &QueryContext,
    cache: &DaySums,
) -> Result<Option<(Arc<MetricsPlan>, MetricsAnswer)>> {
    let (may_scan, requested) = (may_scan(snapshots, plan), plan);
    let Some((plan, pipelines)) = widened(snapshots, plan)?.zip(plan.summary_pipelines()) else {
        return Ok(None);
    };
    let pipelines: Vec<_> = pipelines.into_iter().map(Arc::new).collect();
    let (series_max, held_before) = (context.budget.limits().series_max, context.budget.held());
    let mut answer = MetricsAnswer::default();
    for snapshot in snapshots {
        let (mut legs, mut stats) = (Vec::new(), ScanStats::default());
        let (mut uncounted, erased) = (0, ErasedServices::new(&snapshot.hidden_by));
        for pipeline in &pipelines {
            let summing = Summing {
                snapshot,
                erased: &erased,
                pipeline,
                intervals: plan.intervals(),
                refused: Caveats {
                    // Of thinned blocks, the former counts are the best that is left.
                    has_former_counts: pipeline.usage.is_some() && thinned_until(snapshots, &plan).is_none(),
                    crosses_services: context.view.as_ref().is_some_and(|view| !view.has_all_spans()),
                },
                context,
                cache,
            };
            let sum = summing.run().await?;
            let is_incomplete = (sum.lacks_names && !plan.is_long_range())
                || (sum.lacks_details && (!plan.is_long_range() || plan.may_estimate() || pipeline.needs_deployments));
            // A scan for model calls skips the blocks without any, so it is affordable over long ranges too.
            let lacks_usage =
                pipeline.usage.is_some() && sum.scan_is_better && thinned_until(snapshots, &plan).is_none();
            if (may_scan && sum.scan_is_better) || is_incomplete || lacks_usage {
                context
                    .budget
                    .release(context.budget.held().saturating_sub(held_before) as usize);
                return Ok(None);
            }
            legs.push(sum.partial);
            stats.add(sum.stats);
            uncounted = sum.uncounted.max(uncounted);
        }
        for record in snapshot.blocks_in(plan.intervals().window()) {
            stats.blocks += 1;
            stats.block_bytes += record.bytes;
        }
        stats.blocks_outside = snapshot.blocks().count() as u32 - stats.blocks;
        stats.blocks_summarised = stats.blocks - uncounted;
        (stats.jobs, stats.jobs_done) = (stats.blocks, stats.blocks_summarised);
        answer.partial.merge(MetricsPartial { legs }, series_max);
        answer.stats.add(stats);

        let live = measure_live(snapshot, &plan, context).await?;
        answer.partial.merge(live.partial, series_max);
        answer.stats.add(live.stats);
    }
    let note = widening_note(snapshots, requested, &plan.intervals());
    answer
        .stats
        .missing
        .extend(note.map(|note| Code::Summarised.because(note)));
    Ok(Some((plan, answer)))
}

/// Whether a query that could be scanned is large enough to use summaries, and its intervals align with their cells.
fn prefers_summaries(snapshots: &[Arc<Snapshot>], plan: &MetricsPlan) -> bool {
    let requested = plan.intervals();
    let fits = plan.is_at_whole_cells()
        || (requested.is_instant() && requested.step_nanos() >= WIDENED_CELLS_MIN * plan.cell_nanos());
    let blocks = snapshots
        .iter()
        .flat_map(|snapshot| snapshot.blocks_in(requested.window()));
    fits && blocks.map(|record| record.spans).sum::<u64>() > SCANNED_SPANS_MAX
}

/// Evaluates one pipeline over the summaries of one tenant's blocks.
struct Summing<'a> {
    snapshot: &'a Snapshot,
    erased: &'a ErasedServices,
    pipeline: &'a Arc<SummaryPipeline>,
    intervals: Intervals,
    /// Model calls with one of these caveats count as absent from their summary.
    refused: Caveats,
    context: &'a QueryContext,
    cache: &'a DaySums,
}

#[derive(Default)]
struct PipelineSum {
    partial: LegPartial,
    stats: ScanStats,
    /// Blocks of the window that are not in the sum.
    uncounted: u32,
    /// Whether a scan would find data that the summaries lack.
    scan_is_better: bool,
    /// Whether spans are not counted because of [`DaySum::lacking`].
    lacks_details: bool,
    /// Whether spans are counted without the name that the query asks for.
    lacks_names: bool,
}

/// The sum of a day, with the cost and the failures of reading its new blocks' summaries.
#[derive(Default)]
struct Day {
    sum: Arc<DaySum>,
    records: Vec<Arc<BlockRecord>>,
    stats: ScanStats,
    failures: Vec<(Arc<BlockRecord>, shard::Error)>,
}

impl Summing<'_> {
    async fn run(&self) -> Result<PipelineSum> {
        let mut by_day: BTreeMap<(u64, Binning), Vec<Arc<BlockRecord>>> = BTreeMap::new();
        for record in self.snapshot.blocks_in(self.intervals.window()) {
            let key = (
                record.max_unix_nanos / (24 * HOUR_NANOS),
                Binning::of(&self.intervals, record),
            );
            by_day.entry(key).or_default().push(Arc::clone(record));
        }
        let days: Vec<_> = by_day
            .into_iter()
            .map(|((day, binning), records)| self.day(day, binning, records))
            .collect();
        let days: Vec<Day> = futures::stream::iter(days)
            .buffer_unordered(CONCURRENT_DAYS)
            .try_collect()
            .await?;
        let mut total = self.report(&days);
        let (sums, intervals): (Vec<_>, _) = (days.into_iter().map(|day| day.sum).collect(), self.intervals);
        let pipeline = Arc::clone(self.pipeline);
        let series = self.context.compute(&self.snapshot.tenant, move |budget| {
            let legs = vec![day_sum::series(&sums, &pipeline, &intervals, budget)?];
            budget.release(sums.iter().map(|sum| sum.heap_bytes()).sum());
            let mut partial = MetricsPartial { legs };
            budget.hold(partial.held_bytes())?;
            Ok(partial.legs.remove(0))
        });
        total.partial = series.await?;
        total.stats.note_unpriced(&self.context.budget);
        Ok(total)
    }

    /// Reports every block and service that the sums lack.
    fn report(&self, days: &[Day]) -> PipelineSum {
        let mut total = PipelineSum::default();
        let (mut blocks, mut absent, mut overflowing) = (0, Vec::new(), 0);
        let (mut lacking, mut unnamed) = (Vec::new(), 0);
        for day in days {
            total.stats.add(day.stats.clone());
            for (record, error) in &day.failures {
                total.stats.note_unavailable([unreadable(record, error)]);
                total.scan_is_better |= error.kind() == shard::Kind::Corrupt;
                total.uncounted += 1;
            }
            blocks += day.records.len();
            for record in &day.records {
                if day.sum.without_summary.contains(&record.id) {
                    absent.push(record.max_unix_nanos);
                }
                lacking.extend(day.sum.lacking.contains(&record.id).then_some(record.max_unix_nanos));
                unnamed += usize::from(day.sum.unnamed.contains(&record.id));
                overflowing += usize::from(self.pipeline.needs_services && day.sum.overflowing.contains(&record.id));
            }
        }
        let mut note = |text: String| total.stats.missing.push(Code::Summarised.because(text));
        if let Some(latest) = absent.iter().max() {
            let (count, latest) = (absent.len(), rfc3339(*latest));
            let reason = format!("{count} of {blocks} blocks have no summary, the latest ends at {latest}");
            note(reason);
        }
        if overflowing > 0 {
            note(format!(
                "{overflowing} of {blocks} blocks have more than {SERVICES_MAX} services: those with the fewest spans are \
                 counted together, without a name"
            ));
        }
        if let Some(latest) = lacking.iter().max() {
            let (count, latest) = (lacking.len(), rfc3339(*latest));
            note(format!(
                "{count} of {blocks} blocks have spans whose summary lacks a field of this query, the latest ends at {latest}"
            ));
        }
        if unnamed > 0 {
            note(match self.hides_names() {
                true => "while traces are being erased, the spans of blocks are counted without their names".to_owned(),
                false => format!(
                    "{unnamed} of {blocks} blocks count some spans together, without a name: they list {OPERATIONS_MAX} \
                     operations at most, and none whose spans were all removed"
                ),
            });
        }
        (total.lacks_details, total.lacks_names) = (!lacking.is_empty(), unnamed > 0);
        total.uncounted += absent.len() as u32;
        total.scan_is_better |= !absent.is_empty() || overflowing > 0;
        total
    }

    /// A name in a summary may be that of a hidden trace alone, until its block is rewritten.
    fn hides_names(&self) -> bool {
        self.pipeline.needs_names && !self.snapshot.hidden.is_empty()
    }

    /// The sum of `records`, which ascend by id. Its memory is charged to the budget.
    async fn day(&self, day: u64, binning: Binning, records: Vec<Arc<BlockRecord>>) -> Result<Day> {
        let pipeline = format!("{} {}", self.pipeline.cache_key, self.refused.has_former_counts);
        let key = DayKey {
            tenant: self.snapshot.tenant.clone(),
            pipeline: match (self.erased.is_empty(), self.hides_names()) {
                (true, false) => pipeline,
                (_, hides_names) => format!("{pipeline} {hides_names} {:?}", self.snapshot.hidden_by),
            },
            day,
            binning,
        };
        let is_still_valid = |id: &BlockId| match binning {
            // Steps outside the window are skipped later, so a sliding window can reuse the cached sum of its first
            // day.
            Binning::Steps(_) => self.snapshot.view.block(*id).is_some(),
            Binning::All | Binning::Within(..) => records.binary_search_by_key(id, |record| record.id).is_ok(),
        };
        let cached = self.cache.get(&key).filter(|sum| sum.blocks.iter().all(is_still_valid));
        let sum = cached.unwrap_or_default();
        self.context.budget.hold(sum.heap_bytes())?;
        let new: Vec<_> = records
            .iter()
            .filter(|record| !sum.blocks.contains(&record.id))
            .cloned()
            .collect();
        let mut day = Day {
            sum,
            records,
            ..Day::default()
        };
        for batch in new.chunks(CONCURRENT_SUMMARIES) {
            self.add(&mut day, batch, binning).await?;
            // Cache after each batch, so that the next query resumes the work of one that timed out.
            self.cache.insert(key.clone(), Arc::clone(&day.sum));
        }
        Ok(day)
    }

    async fn add(&self, day: &mut Day, records: &[Arc<BlockRecord>], binning: Binning) -> Result<()> {
        let (blocks, view, budget) = (&self.context.blocks, &self.snapshot.view, &self.context.budget);
        let detail = if self.pipeline.needs_durations {
            Detail::Durations
        } else {
            Detail::Counts
        };
        let reads: Vec<_> = records
            .iter()
            .map(|record| blocks.summary(view, record, binning.grain(self.pipeline), detail))
            .collect();
        let fetched = futures::future::join_all(reads).await;
        let mut bytes = 0;
        for stored in fetched.iter().flatten().flatten() {
            bytes += stored.stored_bytes();
            day.stats.reads += stored.reads;
        }
        day.stats.bytes += bytes as u64;
        budget.spend_bytes(bytes)?;
        budget.hold(bytes)?;
        let (before, pipeline, records) = (Arc::clone(&day.sum), Arc::clone(self.pipeline), records.to_vec());
        let (erased, hides_names, coarsest) = (self.erased.clone(), self.hides_names(), binning.grain(&pipeline));
        let refused = self.refused;
        let added = self.context.compute(&self.snapshot.tenant, move |budget| {
            let (mut summaries, mut failures, mut held) = (Vec::new(), Vec::new(), bytes + before.heap_bytes());
            for (record, stored) in records.into_iter().zip(fetched) {
                budget.check()?;
                let decoded = stored.and_then(|stored| {
                    if let Some((stored, measure)) = stored.as_ref().zip(pipeline.usage.as_ref()) {
                        let (_, mut usage, caveats) = stored.decode_with_caveats(&record.tenant)?;
                        usage.take_if(|_| {
                            (caveats.has_former_counts && refused.has_former_counts)
                                || (caveats.crosses_services && refused.crosses_services)
                        });
                        usage
                            .iter_mut()
                            .for_each(|usage| usage.forget_services(&|name| erased.contains(name)));
                        return Ok(usage.map(|usage| model_usage::as_summary(usage, measure, &record.tenant)));
                    }
                    let usable = stored.filter(|stored| stored.grain().is_some_and(|grain| grain <= coarsest));
                    Ok(usable.map(|stored| stored.decode(&record.tenant)).transpose()?)
                });
                match decoded {
                    Ok(mut summary) => {
                        if let Some(summary) = summary.as_mut().filter(|_| !erased.is_empty()) {
                            summary.forget_services(&|name| erased.contains(name));
                        }
                        if let Some(summary) = summary.as_mut().filter(|_| hides_names) {
                            summary.forget_names();
                        }
                        // Charged twice, because sorting the cells lists them a second time.
                        let bytes = summary.as_ref().map_or(0, |summary| {
                            2 * summary.cells.heap_bytes() + summary.totals.heap_bytes()
                        });
                        budget.hold(bytes)?;
                        held += bytes;
                        summaries.push((record.id, summary));
                    }
                    Err(error) => failures.push((record, error)),
                }
            }
            let sum = before.with(&summaries, &pipeline, binning, budget)?;
            budget.release(held);
            budget.hold(sum.heap_bytes())?;
            Ok((sum, failures))
        });
        let (sum, failures) = added.await?;
        day.sum = Arc::new(sum);
        day.failures.extend(failures);
        Ok(())
    }
}
