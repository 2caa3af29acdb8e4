//! Chooses the row groups that stand for a block. That depends on its order:
//!
//! | the block is | a fair sample is |
//! |---|---|
//! | sorted by random ids | any of its row groups |
//! | sorted by other ids, such as X-Ray's, which begin with the time | some row groups of each period |
//! | clustered | its sample groups, or all the row groups that may match |

use std::collections::BTreeMap;
use std::sync::Arc;

use block::BlockIndex;
use block::Fence;
use comparison::scan::{Density, Stride};
use query::metrics::Intervals;
use query::source::{Chunk, TimeRange};
use shard::read::blocks::OpenBlock;

use crate::chunk::row_group::RowGroupChunk;
use crate::context::QueryContext;
use crate::plan::job::Job;

/// The matching row groups of a clustered block are read if they are at most this many times as many as were asked for.
const SLACK: f64 = 2.0;
/// Clustered blocks without sample groups are left out while they have at most the rows of the sampled blocks divided by this.
const NEGLIGIBLE_DIVISOR: u64 = 16;

/// False only if a chunk's metadata rules it out.
pub(crate) type ChunkTest = Arc<dyn Fn(&dyn Chunk) -> bool + Send + Sync>;

/// Row groups of one block that stand for a stratum of its rows.
#[derive(Debug)]
pub(crate) struct Draw {
    pub(crate) groups: Vec<usize>,
    /// The stratum's rows for each row of `groups`.
    pub(crate) weight: f64,
    /// Whether traces were drawn independently of each other, so that the error of a count is known.
    pub(crate) is_random: bool,
}

impl Draw {
    /// About `rows` rows of the `candidates`, which stand for `stratum_rows`.
    fn evenly(index: &BlockIndex, candidates: &[usize], rows: f64, stratum_rows: u64, phase: f64) -> Self {
        let count = (candidates.len() as f64 * rows / rows_of(index, candidates) as f64).round() as usize;
        let groups = Vec::from_iter(
            evenly(count.max(1).min(candidates.len()), candidates.len(), phase).map(|at| candidates[at]),
        );
        Self {
            weight: stratum_rows as f64 / rows_of(index, &groups).max(1) as f64,
            groups,
            is_random: true,
        }
    }

    /// About `share` of a clustered block, of whose row groups only the `matching` ones matter.
    pub(crate) fn of_clustered(index: &BlockIndex, matching: &[usize], share: f64) -> Self {
        let sample = Vec::from_iter(index.sample_groups());
        let rows = share * index.totals().spans as f64;
        if sample.is_empty() || rows_of(index, matching) as f64 <= SLACK * rows {
            return Self {
                groups: Vec::from_iter(0..index.fences().len()),
                weight: 1.0,
                is_random: true,
            };
        }
        Self::evenly(index, &sample, rows, index.totals().spans, 0.0)
    }

    /// About `share` of a sorted block, in one draw for each stratum.
    pub(crate) fn of_sorted(index: &BlockIndex, intervals: &Intervals, share: f64, phase: f64) -> Vec<Self> {
        let has_random_ids = has_random_ids(index.fences());
        let step_of = |time: u64| intervals.index(time).ok_or(time > intervals.window().end_unix_nanos);
        let mut strata = BTreeMap::<_, Vec<usize>>::new();
        for (group, fence) in index.fences().iter().enumerate() {
            let period = (!has_random_ids).then(|| [fence.min_start, fence.max_start].map(step_of));
            strata.entry(period).or_default().push(group);
        }
        let draws = strata.values().map(|stratum| {
            let rows = rows_of(index, stratum);
            let draw = Self::evenly(index, stratum, share * rows as f64, rows, phase);
            Self {
                is_random: has_random_ids || draw.groups == *stratum,
                ..draw
            }
        });
        draws.collect()
    }
}

/// `count` of the numbers below `all`, evenly spaced. `phase` shifts them, within `0.0..1.0`.
pub(crate) fn evenly(count: usize, all: usize, phase: f64) -> impl Iterator<Item = usize> {
    (0..count).map(move |at| (((at as f64 + phase) * all as f64 / count as f64) as usize).min(all - 1))
}

pub(crate) fn rows_of(index: &BlockIndex, groups: &[usize]) -> u64 {
    groups.iter().map(|group| u64::from(index.fences()[*group].rows)).sum()
}

/// The row groups that pass `test`. Under a view the test is the view's own, so that a sample depends on no hidden value.
pub(crate) async fn matching_groups(
    block: &Arc<OpenBlock>,
    test: &ChunkTest,
    context: &QueryContext,
) -> query::Result<Vec<usize>> {
    let test: ChunkTest = match context.view.clone() {
        Some(view) => Arc::new(move |chunk| view.may_show(chunk)),
        None => Arc::clone(test),
    };
    let tenant = block.index().tenant();
    let block = Arc::clone(block);
    let testing = context.inspect(tenant, move |fetch_context| {
        let passes = |group: &usize| test(&RowGroupChunk::new(Arc::clone(&block), *group, fetch_context.clone()));
        (0..block.index().fences().len()).filter(passes).collect()
    });
    testing.await
}

/// Applies the stride of a scan: takes chunks evenly over time, and none outside the window.
pub(crate) struct StrideSampler {
    window: TimeRange,
    stride: Stride,
    /// Whether the scan is about a few known traces, which filters find wherever they are in a clustered block.
    pub(crate) is_lookup: bool,
    /// The chunks so far, in each part of the stride.
    seen: [usize; 2],
    /// The clustered blocks, whose samples have sizes of their own.
    pub(crate) densities: Vec<Density>,
}

impl StrideSampler {
    pub(crate) fn new(window: TimeRange, stride: Stride) -> Self {
        Self {
            window,
            stride,
            is_lookup: false,
            seen: [0; 2],
            densities: Vec::new(),
        }
    }

    pub(crate) async fn select(
        &mut self,
        mut jobs: Vec<Job>,
        test: &ChunkTest,
        context: &QueryContext,
    ) -> query::Result<Vec<Job>> {
        jobs.retain(|job| job.is_whole() || (job.outside().is_none() && job.may_start_in(self.window)));
        let clustered = BTreeMap::from_iter(jobs.iter().filter_map(|job| match job {
            Job::RowGroup { block, id, .. } if block.index().is_clustered() => Some((*id, block)),
            _ => None,
        }));
        let (large, small): (Vec<_>, Vec<_>) = clustered
            .into_iter()
            .rev()
            .partition(|(_, block)| block.index().sample_groups().count() > 0);
        let small_rows: u64 = small.iter().map(|(_, block)| block.index().totals().spans).sum();
        let mut sampled_rows = 0;
        let mut sampled_until = 0;
        let mut chosen = BTreeMap::new();
        for (id, block) in large {
            let draw = self.draw(block.index(), &matching_groups(block, test, context).await?);
            if draw.weight > 1.0 {
                sampled_rows += block.index().totals().spans;
                sampled_until = sampled_until.max(block.index().totals().max_start);
            }
            chosen.insert(id, draw.groups);
        }
        for (id, block) in small {
            // A small block, such as one of late spans, can only be read whole. It would outweigh the samples of its time.
            let is_negligible =
                small_rows * NEGLIGIBLE_DIVISOR <= sampled_rows && block.index().totals().max_start <= sampled_until;
            chosen.insert(
                id,
                if is_negligible {
                    Vec::new()
                } else {
                    self.draw(block.index(), &[]).groups
                },
            );
        }
        jobs.retain(|job| match job {
            Job::RowGroup { id, group, .. } if let Some(groups) = chosen.get(id) => groups.contains(group),
            _ => job.is_whole() || self.is_due(job),
        });
        Ok(jobs)
    }

    fn step_at(&self, latest_start: u64) -> usize {
        self.stride.steps[self.stride.part_of(latest_start)].max(1)
    }

    fn draw(&mut self, index: &BlockIndex, matching: &[usize]) -> Draw {
        let totals = index.totals();
        let step = if self.is_lookup {
            1
        } else {
            self.step_at(totals.max_start)
        };
        let mut draw = Draw::of_clustered(index, matching, 1.0 / step as f64);
        // One row group may be many times a block's share. It then stands for as many blocks, so that a long window reads no more.
        let blocks = if draw.weight > 1.0 {
            ((step as f64 / draw.weight) as usize).max(1)
        } else {
            1
        };
        if !self.densities.len().is_multiple_of(blocks) {
            draw.groups.clear();
        }
        draw.weight *= blocks as f64;
        self.densities.push(Density {
            window: TimeRange {
                start_unix_nanos: totals.min_start.max(self.window.start_unix_nanos),
                end_unix_nanos: totals.max_start.min(self.window.end_unix_nanos),
            },
            factor: step as f64 / draw.weight,
        });
        draw
    }

    fn is_due(&mut self, job: &Job) -> bool {
        let part = self.stride.part_of(job.latest_start());
        self.seen[part] += 1;
        (self.seen[part] - 1).is_multiple_of(self.step_at(job.latest_start()))
    }
}

/// False if trace ids follow the time, as X-Ray's do, or if some senders' ids are shorter than others'.
pub(crate) fn has_random_ids(fences: &[Fence]) -> bool {
    let [first, .., last] = fences else { return false };
    let traces: f64 = fences.iter().map(|fence| f64::from(fence.traces)).sum();
    let share_of_ids = first.last_trace.to_u128() as f64 / last.last_trace.to_u128() as f64;
    (0.8..1.25).contains(&(share_of_ids * traces / f64::from(first.traces)))
        && last.min_start <= first.min_start.midpoint(first.max_start)
}
