//! Estimates a metrics query over a long range from a stratified sample of row groups, if it has the hint `sample=true`.
//!
//! ```text
//! blocks in the window ─► strata: those inside one step ─► evenly spaced blocks ─► a sample of row groups   ─► weighted ─┬► sum
//! live and spooled spans ─► scanned in full ─────────────────────────────────────────────────────────────────────────────┘
//! ```
//! [`crate::plan::sampling`] chooses the row groups. A block that reaches into two steps is a stratum by itself, because no other block
//! divides its spans in the same way.
//!
//! A `compare()` reads every column, so it is sampled at any range and without the hint. If one side has few spans in the
//! sample, that side alone is read again from more row groups, as far as the limits allow: a rare error keeps its culprit.
//!
//! Invariants: every stratum is sampled, and its weights add up to its spans in the catalog. The same blocks give the same
//! sample. An estimate says that it is one.
//!
//! Out of scope: split traces, whose parts are evaluated separately; duplicates; scans on other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::BlockRecord;
use model::BlockId;
use model::weight::ONE;
use query::budget::{Budget, Limits};
use query::metrics::attributes::Side;
use query::metrics::{MetricsPartial, MetricsPlan};
use query::reason::Code;

use crate::context::QueryContext;
use crate::error::Result;
use crate::execute::block_aggregates::BlockAggregates;
use crate::plan::job::{Job, row_group_jobs};
use crate::plan::opening::{CONCURRENT_OPENS, open_leading};
use crate::plan::sampling::{ChunkTest, Draw, evenly, matching_groups, rows_of};
use crate::queries::metrics_query::{MetricsAnswer, measure_live, measure_sample};
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;
use shard::read::blocks::Probes;

/// The beginning of the note with which an estimate says that it is one.
const NOTE: &str = "estimated from a sample of";
/// The spans of a sample: a quarter of a second for a rate.
const SAMPLE_SPANS: u64 = 10_000_000;
/// A count of so many sampled traces is within a tenth of the truth in 19 of 20 samples: (1.96 / 0.1)².
const TRACES_FOR_A_TENTH: u64 = 384;
/// The spans of a sample for `compare()`, and the most that it reads in full.
const COMPARED_SPANS: u64 = 1_000_000;
const COMPARED_IN_FULL_MAX: u64 = 4 * COMPARED_SPANS;
/// The spans of each side that a comparison wants: if they are independent, a share has a standard error of 3.5 points.
const SIDE_SPANS: f64 = 200.0;
/// The part of a block's bytes that the filters of a query are assumed to read.
const FILTERED_BYTES: f64 = 1.0 / 16.0;
/// With at most this many blocks a comparison samples each, so that it misses no short incident.
const COMPARED_BLOCKS_MAX: usize = 128;
/// The spans that a block is assumed to add to a sample at least: one full row group.
const ROW_GROUP_SPANS: f64 = block::format::MERGED_ROW_GROUP_ROWS as f64;

/// The share of the stored spans that an estimate should read; `None` if the query is to be scanned in full.
pub fn share(snapshots: &[Arc<Snapshot>], plan: &MetricsPlan, limits: &Limits) -> Option<f64> {
    let is_hinted = plan.is_long_range() && plan.may_estimate();
    if !(is_hinted || plan.may_sample_sides()) {
        return None;
    }
    let blocks = snapshots
        .iter()
        .flat_map(|snapshot| snapshot.blocks_in(plan.intervals().window()));
    let (spans, bytes) = blocks.fold((0.0, 0.0), |(spans, bytes), record| {
        (spans + record.spans as f64, bytes + record.bytes as f64)
    });
    let sample_spans = match plan.is_comparison() && spans > COMPARED_IN_FULL_MAX as f64 {
        // Over a long range only the size of the sample spreads it over many blocks.
        true if !plan.is_long_range() => COMPARED_SPANS,
        false if !is_hinted => return None,
        _ => SAMPLE_SPANS,
    };
    // A span is charged once for each filter, and a query may read every column.
    let by_spans = sample_spans.min(limits.spans_max / 8) as f64 / spans;
    let share = by_spans.min(limits.bytes_max as f64 / 2.0 / bytes);
    (share < 1.0).then_some(share)
}

/// The share of the stored `spans` and `bytes` from which to read a side that has `of_side` spans. It leaves room in the budget,
/// because a refusal would lose the first sample too.
fn side_share(of_side: f64, spans: u64, bytes: u64, budget: &Budget) -> f64 {
    let limits = budget.limits();
    // Only row groups with a span of the side are read whole.
    let read = (FILTERED_BYTES + of_side * ROW_GROUP_SPANS / spans as f64).min(1.0) * bytes as f64;
    let by_bytes = limits.bytes_max.saturating_sub(budget.bytes_spent()) as f64 / 2.0 / read;
    let by_spans = (limits.spans_max / 8) as f64 / spans as f64;
    (SIDE_SPANS / of_side).min(by_bytes).min(by_spans).min(1.0)
}

/// A block of the sample.
#[derive(Debug)]
struct Pick {
    record: Arc<BlockRecord>,
    /// The number of its stratum's spans that each of its spans stands for.
    weight: f64,
}

fn pick_blocks(snapshot: &Snapshot, plan: &MetricsPlan, share: f64) -> Vec<Pick> {
    let intervals = plan.intervals();
    let are_few = snapshot
        .blocks_in(intervals.window())
        .nth(COMPARED_BLOCKS_MAX)
        .is_none();
    let takes_each = share >= 1.0 || (plan.is_comparison() && !plan.is_long_range() && are_few);
    let (mut by_step, mut strata) = (BTreeMap::<u32, Vec<&Arc<BlockRecord>>>::new(), Vec::new());
    for record in snapshot.blocks_in(intervals.window()).filter(|record| record.spans > 0) {
        match [record.min_unix_nanos, record.max_unix_nanos].map(|time| intervals.index(time)) {
            [Some(first), Some(last)] if first == last && !takes_each => by_step.entry(first).or_default().push(record),
            _ => strata.push(vec![record]),
        }
    }
    let mut picks = Vec::new();
    for mut stratum in strata.into_iter().chain(by_step.into_values()) {
        stratum.sort_by_key(|record| (record.min_unix_nanos, record.id));
        let spans: f64 = stratum.iter().map(|record| record.spans as f64).sum();
        // Blocks are picked by the position of a span, so that a small block does not stand for large ones.
        let per_block = ROW_GROUP_SPANS.min(spans / stratum.len() as f64);
        let count = ((spans * share / per_block) as usize).clamp(1, stratum.len());
        let mut positions = evenly(count, spans as usize, 0.5).peekable();
        let mut end = 0;
        for record in stratum {
            end += record.spans as usize;
            let hits = std::iter::from_fn(|| positions.next_if(|position| *position < end)).count();
            if hits > 0 {
                picks.push(Pick {
                    record: Arc::clone(record),
                    weight: spans * hits as f64 / count as f64 / record.spans as f64,
                });
            }
        }
    }
    picks
}

/// Estimates from about `share` of the stored spans. Leaders must have scanned for
/// [`crate::distributed::remote_plan::RemotePlan::LiveMetrics`].
///
/// Errors: budget errors, if even one row group of each stratum is too much.
#[boxed::future]
pub async fn answer(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    share: f64,
    context: &QueryContext,
) -> Result<MetricsAnswer> {
    let (intervals, budget) = (plan.intervals(), &context.budget);
    let mut answer = measure_live(snapshot.without_blocks(), plan, context).await?;
    let mut spans = 0;
    for record in snapshot.blocks_in(intervals.window()) {
        answer.stats.blocks += 1;
        answer.stats.block_bytes += record.bytes;
        spans += record.spans;
    }
    let Sample {
        mut sum,
        spans: sampled,
        weight_max,
        is_random,
    } = sample(snapshot, plan, share, context, &mut answer.stats).await?;
    let mut note = format!("{NOTE} {sampled} of {spans} stored spans");
    for (side, name) in [(Side::Selection, "selection"), (Side::Baseline, "baseline")] {
        let Some(leg) = sum.legs.first_mut().filter(|_| plan.is_comparison() && sampled < spans) else {
            break;
        };
        let all = leg.comparison.spans(side) as f64 / ONE as f64;
        let share = sampled as f64 / spans as f64;
        // A side that the sample has missed may have as many spans as half a sampled one stands for.
        let larger = side_share(all.max(0.5 / share), spans, answer.stats.block_bytes, budget);
        if larger > share {
            let of_side = Arc::new(plan.of_side(side));
            leg.comparison.clear(side);
            let again = sample(snapshot, &of_side, larger, context, &mut answer.stats).await?;
            sum.merge(again.sum, budget.limits().series_max);
            note = format!("{note}, and the {name} from {}", again.spans);
        }
    }
    answer.partial.merge(sum, budget.limits().series_max);
    crate::execute::exemplars::identify(&mut answer.partial, snapshot, context, &mut answer.stats).await;
    if sampled < spans || plan.needs_whole_trace() {
        if is_random && (1..spans).contains(&sampled) && !plan.is_comparison() {
            let traces = (TRACES_FOR_A_TENTH as f64 * (weight_max - 1.0)).ceil();
            note = format!("{note}, so a count of {traces} traces is within about 10 %");
        }
        // The numbers include foreign spans.
        if context.view.is_some() {
            note = format!("{NOTE} the stored spans");
        }
        let hint = if plan.may_estimate() {
            "sample=true"
        } else {
            "sample=false reads all"
        };
        answer
            .stats
            .missing
            .push(Code::Estimated.because(format!("{note} ({hint})")));
    }
    answer.stats.missing.extend(snapshot.thinned_note(intervals.window()));
    Ok(answer)
}

struct Sample {
    /// The weighted aggregates.
    sum: MetricsPartial,
    /// The stored spans that were drawn.
    spans: u64,
    /// The most spans that a drawn one stands for, which bounds the error.
    weight_max: f64,
    /// See [`Draw::is_random`].
    is_random: bool,
}

/// The draws that are scanned together: at most one of each block, because weights are by block.
#[derive(Default)]
struct Round {
    jobs: Vec<Job>,
    weights: BTreeMap<BlockId, u64>,
}

/// Samples about `share` of the stored spans.
async fn sample(
    snapshot: &Arc<Snapshot>,
    plan: &Arc<MetricsPlan>,
    share: f64,
    context: &QueryContext,
    stats: &mut ScanStats,
) -> Result<Sample> {
    let budget = &context.budget;
    let cache = BlockAggregates::new(snapshot, plan, context);
    let test = chunk_test(plan);
    let mut sample = Sample {
        sum: MetricsPartial::new(plan),
        spans: 0,
        weight_max: 1.0,
        is_random: true,
    };
    let mut held = 0;
    let picks = pick_blocks(snapshot, plan, share);
    let weights = BTreeMap::from_iter(picks.iter().map(|pick| (pick.record.id, pick.weight)));
    let records = Vec::from_iter(picks.into_iter().map(|pick| pick.record));
    let mut rest = records.as_slice();
    while !rest.is_empty() {
        let mut missing = Vec::new();
        let leading = &rest[..rest.len().min(CONCURRENT_OPENS)];
        let open = open_leading(snapshot, context, leading, Probes::NONE.into(), &mut missing).await?;
        stats.note_unavailable(missing);
        rest = &rest[open.taken..];
        let mut rounds = BTreeMap::<usize, Round>::new();
        for (record, block) in &open.blocks {
            let weight = weights[&record.id];
            let index = block.index();
            let draws = match index.is_clustered() {
                true => vec![Draw::of_clustered(
                    index,
                    &matching_groups(block, &test, context).await?,
                    share * weight,
                )],
                false => Draw::of_sorted(
                    index,
                    &plan.intervals(),
                    share * weight,
                    (record.id.0 % 64) as f64 / 64.0,
                ),
            };
            for (number, draw) in draws.into_iter().enumerate() {
                sample.spans += rows_of(index, &draw.groups);
                sample.weight_max = sample.weight_max.max(weight * draw.weight);
                sample.is_random &= draw.is_random;
                let round = rounds.entry(number).or_default();
                round
                    .weights
                    .insert(record.id, (weight * draw.weight * ONE as f64).round() as u64);
                round.jobs.extend(row_group_jobs(block, Some(record.id), draw.groups));
            }
        }
        for Round { jobs, weights } in rounds.into_values() {
            let partial = measure_sample(snapshot, plan, (jobs, weights), (context, cache.clone()), stats).await?;
            sample.sum.merge(partial, budget.limits().series_max);
            budget.release(std::mem::replace(&mut held, sample.sum.held_bytes()));
            budget.hold(held)?;
        }
    }
    Ok(sample)
}

pub(crate) fn chunk_test(plan: &Arc<MetricsPlan>) -> ChunkTest {
    let plan = Arc::clone(plan);
    Arc::new(move |chunk| plan.may_match(chunk, false))
}
