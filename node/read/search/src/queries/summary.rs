//! Metrics over long ranges: the summaries of blocks are added up, and only live spans are scanned.
//!
//! ```text
//! blocks in the window ─► by day, from rollups and blocks ─► sum of the day, cached ─┬► MetricsPartial
//! live and spooled spans ─► scan ────────────────────────────────────────────────────┤
//! the edges of an instant query, which are no whole cells ─► scan ───────────────────┤
//! split traces whose pieces do not add up ─► corrections ────────────────────────────┘
//! ```
//! A cached sum lists its blocks. Newer blocks are added to it, and it is recomputed if one of its blocks was removed,
//! so merges and deletions need not invalidate anything.
//!
//! Invariant: the series equal those of a scan, or the answer says why they do not.

mod corrected;
pub mod edges;
mod erased_services;
mod hidden_traces;

use std::collections::BTreeMap;
use std::sync::Arc;

use block::summary::model_usage::Caveats;
use block::summary::{Detail, Grain, OPERATIONS_MAX, SERVICES_MAX};
use catalog::BlockRecord;
use futures::{StreamExt as _, TryStreamExt as _};
use model::BlockId;
use query::metrics::partial::LegPartial;
use query::metrics::summary::SummaryPipeline;
use query::metrics::{Intervals, MetricsPartial, MetricsPlan};
use query::reason::Code;
use shard::indexes::rollups::{Need, Source};
use shard::read::cache::{CatalogContents, Key, Kind};
use summaries::{Binning, DayKey, DaySum, Decoder, Flaws};

pub(crate) use self::corrected::of_tails as corrections_of_tails;
use self::edges::Division;
pub use self::erased_services::ErasedServices;
pub(crate) use self::hidden_traces::may_hold_hidden;
use crate::chunk::TableChunk;
use crate::context::QueryContext;
use crate::error::{Result, unreadable};
use crate::queries::metrics_query::{MetricsAnswer, measure, measure_live};
use crate::snapshot::{Snapshot, rfc3339};
use crate::stats::ScanStats;

const HOUR_NANOS: u64 = 3_600 * 1_000_000_000;
/// A short range with at most this many spans is scanned: that takes a quarter of a second, and gives exemplars.
const SCANNED_SPANS_MAX: u64 = 10_000_000;
/// From this many cells on, the edges of an instant query are a small part of it.
const INSTANT_CELLS_MIN: u64 = 240;
/// Days summed concurrently, and summaries fetched concurrently per day: 64 reads in flight.
const CONCURRENT_DAYS: usize = 4;
const CONCURRENT_SUMMARIES: usize = 16;
/// The histograms of a rollup take the memory of several blocks'.
const CONCURRENT_HISTOGRAM_ROLLUPS: usize = 4;

/// The plan with the intervals that [`answer`] would use; `None` if the snapshots' blocks are to be scanned.
///
/// Errors: the intervals cannot be widened to whole cells.
pub fn widened(snapshots: &[Arc<Snapshot>], plan: &MetricsPlan) -> Result<Option<Arc<MetricsPlan>>> {
    if plan.summary_pipelines().is_none() || (may_scan(snapshots, plan) && !prefers_summaries(snapshots, plan)) {
        return Ok(None);
    }
    // Longer steps begin earlier, so the first ones may reach expired spans.
    Ok(plan.at_whole_cells()?.since(plan.since_unix_nanos()).map(Arc::new))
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
    let until = thinned_until(snapshots, requested).filter(|_| !requested.is_at_whole_cells() && !used.is_instant())?;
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
/// be scanned. Leaders must have scanned for the [`widened`] plan, as [`crate::distributed::remote_plan::RemotePlan::LiveMetrics`].
///
/// Errors: budget errors.
#[boxed::future]
pub async fn answer(
    snapshots: &[Arc<Snapshot>],
    plan: &MetricsPlan,
    context: &QueryContext,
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
        let division = Division::of(snapshot, &plan, context.budget.limits());
        stats.missing.extend(division.note());
        let (mut uncounted, erased) = (0, ErasedServices::new(&snapshot.hidden_by));
        let needs_names = pipelines.iter().any(|pipeline| pipeline.needs_names);
        let named = Vec::from_iter(
            snapshot
                .blocks_in(plan.intervals().window())
                .filter(|_| needs_names)
                .cloned(),
        );
        let has_hidden = may_hold_hidden(snapshot, context, &named).await.contains(&true);
        let is_thinned = thinned_until(snapshots, &plan).is_some();
        for pipeline in &pipelines {
            let Some(intervals) = division.summed else {
                legs.push(LegPartial::default());
                continue;
            };
            let summing = Summing {
                snapshot,
                erased: &erased,
                pipeline,
                intervals,
                decoder: Decoder {
                    tenant: snapshot.tenant.clone(),
                    usage: pipeline.usage.clone(),
                    hides_names: pipeline.needs_names && has_hidden,
                    refused: Caveats {
                        // Of thinned blocks, the former counts are the best that is left.
                        has_former_counts: pipeline.usage.is_some() && !is_thinned,
                        crosses_services: context.view.as_ref().is_some_and(|view| !view.has_all_spans()),
                    },
                    refuses_sampled_calls: pipeline.needs_weights && !is_thinned,
                },
                context,
            };
            let sum = summing.run().await?;
            let is_incomplete = (sum.flaws.lacks_names && !plan.is_long_range())
                || (sum.flaws.lacks_details
                    && (!plan.is_long_range() || plan.may_estimate() || pipeline.needs_deployments));
            // A scan for model calls skips the blocks without any, so it is affordable over long ranges too.
            let lacks_usage = pipeline.usage.is_some() && sum.scan_is_better && !is_thinned;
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

        let mut parts = vec![measure_live(snapshot.without_blocks(), &plan, context).await?];
        for edge in division.edges {
            let blocks = Arc::new(Snapshot::clone(snapshot).without_tails());
            parts.push(measure(&blocks, &Arc::new(plan.over(edge)), context, None).await?);
        }
        for mut part in parts {
            (part.stats.blocks, part.stats.block_bytes, part.stats.blocks_outside) = (0, 0, 0);
            answer.partial.merge(part.partial, series_max);
            answer.stats.add(part.stats);
        }
        let summed = division.summed.map(|intervals| intervals.window());
        corrected::apply(&mut answer, snapshot, &plan, summed, context).await?;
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
        || (requested.is_instant() && requested.step_nanos() >= INSTANT_CELLS_MIN * plan.cell_nanos());
    let blocks = snapshots
        .iter()
        .flat_map(|snapshot| snapshot.blocks_in(requested.window()));
    fits && blocks.map(|record| record.spans).sum::<u64>() > SCANNED_SPANS_MAX
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct DaySumKey(DayKey);

impl Key for DaySumKey {
    type Value = Arc<DaySum>;
    const KIND: Kind = Kind::DaySum;

    fn heap_bytes(&self, sum: &Self::Value) -> usize {
        self.0.pipeline.len() + size_of::<DaySum>() + sum.heap_bytes()
    }

    fn is_current(&self, sum: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        sum.blocks.keys().all(|id| stored.has_block(*id))
    }
}

/// Evaluates one pipeline over the summaries of one tenant's blocks.
struct Summing<'a> {
    snapshot: &'a Snapshot,
    erased: &'a ErasedServices,
    pipeline: &'a Arc<SummaryPipeline>,
    intervals: Intervals,
    decoder: Decoder,
    context: &'a QueryContext,
}

#[derive(Default)]
struct PipelineSum {
    partial: LegPartial,
    stats: ScanStats,
    /// Blocks of the window that are not in the sum.
    uncounted: u32,
    /// Whether a scan would find data that the summaries lack.
    scan_is_better: bool,
    flaws: Flaws,
}

/// The sum of a day, with the cost and the failures of reading its new blocks' summaries.
#[derive(Default)]
struct Day {
    sum: Arc<DaySum>,
    records: Vec<Arc<BlockRecord>>,
    stats: ScanStats,
    failures: Vec<(Arc<BlockRecord>, shard::Error)>,
}

impl Day {
    fn unsummed(&self) -> Vec<Arc<BlockRecord>> {
        let is_new = |record: &&Arc<BlockRecord>| !self.sum.blocks.contains_key(&record.id);
        self.records.iter().filter(is_new).cloned().collect()
    }
}

impl Summing<'_> {
    async fn run(&self) -> Result<PipelineSum> {
        let mut by_day: BTreeMap<(u64, Binning), Vec<Arc<BlockRecord>>> = BTreeMap::new();
        for record in self.snapshot.blocks_in(self.intervals.window()) {
            let key = (
                record.ages_from_unix_nanos() / (24 * HOUR_NANOS),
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
            let legs = vec![summaries::series(&sums, &pipeline, &intervals, budget)?];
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
        for day in days {
            total.stats.add(day.stats.clone());
            for (record, error) in &day.failures {
                total.stats.note_unavailable([unreadable(record, error)]);
                total.scan_is_better |= error.kind() == shard::Kind::Corrupt;
                total.uncounted += 1;
            }
        }
        let blocks: usize = days.iter().map(|day| day.records.len()).sum();
        // Each note is completed by the number of blocks with its flaw, and the end of the latest.
        let mut note = |has: fn(&Flaws) -> bool, text: &dyn Fn(String, jiff::Timestamp) -> String| {
            let mut ends = Vec::new();
            for Day { records, sum, .. } in days {
                let flawed = records.iter().filter(|one| sum.blocks.get(&one.id).is_some_and(has));
                ends.extend(flawed.map(|record| record.max_unix_nanos));
            }
            if let Some(latest) = ends.iter().max() {
                let text = text(format!("{} of {blocks} blocks", ends.len()), rfc3339(*latest));
                total.stats.missing.push(Code::Summarised.because(text));
            }
            ends.len() as u32
        };
        let absent = note(|flaws| flaws.is_absent, &|some, latest| {
            format!("{some} have no summary, the latest ends at {latest}")
        });
        let overflowing = note(|flaws| flaws.lacks_services, &|some, _| {
            format!(
                "{some} have more than {SERVICES_MAX} services: those with the fewest spans are counted together, without a name"
            )
        });
        let lacking = note(|flaws| flaws.lacks_details, &|some, latest| {
            format!("{some} have spans whose summary lacks a field of this query, the latest ends at {latest}")
        });
        let unnamed = note(|flaws| flaws.lacks_names, &|some, _| match self.decoder.hides_names {
            true => "while traces are being erased, the spans of blocks are counted without their names".to_owned(),
            false => format!(
                "{some} count some spans together, without a name or under a pattern: they list {OPERATIONS_MAX} operations at most, \
                 fold the excess names of a service, and list none \
                 whose spans were all removed"
            ),
        });
        let unweighted = note(|flaws| flaws.lacks_weights, &|some, latest| {
            format!(
                "{some} have spans that count once, because their summary lacks their sampling weight, the latest ends at {latest}"
            )
        });
        (total.flaws.lacks_details, total.flaws.lacks_names) = (lacking > 0, unnamed > 0);
        total.uncounted += absent;
        total.scan_is_better |= absent + overflowing + unweighted > 0;
        total
    }

    /// The sum of `records`, which ascend by id. Its memory is charged to the budget.
    async fn day(&self, day: u64, binning: Binning, records: Vec<Arc<BlockRecord>>) -> Result<Day> {
        let pipeline = format!("{} {}", self.pipeline.cache_key, self.decoder.refused.has_former_counts);
        let key = DayKey {
            tenant: self.snapshot.tenant.clone(),
            pipeline: match (self.erased.is_empty(), self.decoder.hides_names) {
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
        let cached = self
            .context
            .caches
            .get(&DaySumKey(key.clone()))
            .filter(|sum| sum.blocks.keys().all(is_still_valid));
        let sum = cached.unwrap_or_default();
        self.context.budget.hold(sum.heap_bytes())?;
        let mut day = Day {
            sum,
            records,
            ..Day::default()
        };
        if binning.grain(self.pipeline) == Grain::Hour && self.pipeline.usage.is_none() {
            let (blocks, view) = (&self.context.blocks, &self.snapshot.view);
            let mut rollups = Box::pin(blocks.cover(view, &day.unsummed(), Need::Spans)).await;
            rollups.retain(Source::is_rollup);
            let at_once = match self.pipeline.needs_durations {
                true => CONCURRENT_HISTOGRAM_ROLLUPS,
                false => CONCURRENT_SUMMARIES,
            };
            for batch in rollups.chunks(at_once) {
                self.add(&mut day, batch, &key).await?;
            }
            // The blocks of an unreadable rollup follow one by one.
            day.failures.clear();
        }
        let blocks = Vec::from_iter(day.unsummed().iter().map(Source::block));
        for batch in blocks.chunks(CONCURRENT_SUMMARIES) {
            self.add(&mut day, batch, &key).await?;
        }
        Ok(day)
    }

    async fn add(&self, day: &mut Day, sources: &[Source], key: &DayKey) -> Result<()> {
        let (binning, grain) = (key.binning, key.binning.grain(self.pipeline));
        let (blocks, view, budget) = (&self.context.blocks, &self.snapshot.view, &self.context.budget);
        let detail = if self.pipeline.needs_durations {
            Detail::Durations
        } else {
            Detail::Counts
        };
        let reads = Vec::from_iter(sources.iter().map(|source| blocks.summary(view, source, grain, detail)));
        let fetched = futures::future::join_all(reads).await;
        let mut bytes = 0;
        for stored in fetched.iter().flatten().flatten() {
            bytes += stored.stored_bytes();
            day.stats.reads += stored.reads;
        }
        day.stats.bytes += bytes as u64;
        budget.spend_bytes(bytes)?;
        budget.hold(bytes)?;
        let (before, pipeline, sources) = (Arc::clone(&day.sum), Arc::clone(self.pipeline), sources.to_vec());
        let (erased, decoder) = (self.erased.clone(), self.decoder.clone());
        let added = self.context.compute(&self.snapshot.tenant, move |budget| {
            let (mut summaries, mut failures, mut held) = (Vec::new(), Vec::new(), bytes + before.heap_bytes());
            let is_erased = (!erased.is_empty()).then_some(|name: &[u8]| erased.contains(name));
            for (Source { records, .. }, stored) in sources.into_iter().zip(fetched) {
                budget.check()?;
                match stored.and_then(|found| Ok(found.map_or(Ok(None), |one| decoder.decode(&one, grain, is_erased))?))
                {
                    Ok(summary) => {
                        // Charged twice, because sorting the cells lists them a second time.
                        let bytes = summary.as_ref().map_or(0, |summary| {
                            2 * summary.cells.heap_bytes() + summary.totals.heap_bytes()
                        });
                        budget.hold(bytes)?;
                        held += bytes;
                        summaries.push((Vec::from_iter(records.iter().map(|record| record.id)), summary));
                    }
                    Err(error) => failures.push((Arc::clone(&records[0]), error)),
                }
            }
            let sum = before.with(&summaries, &pipeline, binning, &|pipeline, groups| {
                pipeline.series_of(&TableChunk::new(groups), budget)
            })?;
            budget.release(held);
            budget.hold(sum.heap_bytes())?;
            Ok((sum, failures))
        });
        let (sum, failures) = added.await?;
        day.sum = Arc::new(sum);
        // Cached after each batch, so that the next query resumes the work of one that timed out.
        self.context.caches.insert(DaySumKey(key.clone()), Arc::clone(&day.sum));
        day.failures.extend(failures);
        Ok(())
    }
}
