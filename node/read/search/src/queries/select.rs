//! Trace selection for thinning and erasure: lists every trace that the rules match, in given blocks or in the live
//! spans. It is a search without a limit.
//!
//! A split trace is evaluated as a whole, even if its part in these blocks matches nothing. All blocks that hold parts
//! of it therefore get the same verdict, the distant ones once it is listed as long ([`shard::indexes::long_traces`]).

use std::sync::Arc;

use catalog::{BlockRecord, CatalogView};
use model::{BlockId, TimeCoverage, TraceId};
use parking_lot::Mutex;
use query::TraceSelector;
use query::budget::Budget;
use query::codec::{Codec, Malformed, decode};
use query::reason::Reason;
use query::source::{Chunk, TimeRange};

use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
pub use crate::distributed::remote_plan::Rules;
use crate::error::Result;
use crate::execute::driver::Driver;
use crate::execute::operator::{ChunkOutcome, ScanOperator, Site};
use crate::piece::Piece;
use crate::plan::job::{Job, JoinedPlaces};
use crate::plan::long_traces::Reach;
use crate::plan::scan_plan::{SplitTraceHandling, tail_jobs};
use crate::snapshot::Snapshot;

/// The bit in [`Selection::found`] of traces in the sample.
pub const SAMPLED: u64 = 1 << 63;

/// The spans to select from.
#[derive(Debug, Clone, Copy)]
pub enum Target<'a> {
    Blocks(&'a [BlockId]),
    /// Live and spooled spans.
    Live,
}

impl Rules {
    /// Whether split traces have to be joined.
    pub(crate) fn joins(&self) -> bool {
        self.sample.is_some() || self.selectors.iter().any(TraceSelector::needs_whole_trace)
    }

    /// The plan for which leaders must scan their tails before a [`select`]; `None` if live spans do not matter.
    pub fn remote_plan(&self, target: Target<'_>, view: &CatalogView) -> Option<RemotePlan> {
        let blocks = match target {
            Target::Live => None,
            Target::Blocks(_) if !self.joins() => return None,
            Target::Blocks(blocks) => {
                let records = || blocks.iter().filter_map(|block| view.block(*block));
                // A lagging node may not know a block yet, and so not its times.
                let is_known = records().count() == blocks.len();
                let known = || records().filter(|_| is_known);
                Some(TimeRange {
                    start_unix_nanos: known().map(|record| record.min_unix_nanos).min().unwrap_or(0),
                    end_unix_nanos: known().map(|record| record.max_unix_nanos).max().unwrap_or(u64::MAX),
                })
            }
        };
        Some(RemotePlan::Select(self.clone(), blocks))
    }
}

/// The result of [`select`].
#[derive(Debug, Default)]
pub struct Selection {
    /// Ascending, with a bit for each selector that matched the trace.
    pub found: Vec<(TraceId, u64)>,
    /// Covers the chunks in which the traces were found.
    pub times: TimeCoverage,
    /// The number of traces that got a verdict, if there is a sample.
    pub traces: u64,
    /// Traces of the target that may have parts elsewhere, ascending. Not sent to other nodes.
    pub split: Vec<TraceId>,
    /// Parts that could not be read; the selection may lack traces unless this is empty.
    pub missing: Vec<String>,
}

impl Selection {
    fn add(&mut self, other: Self) {
        self.found.extend(other.found);
        self.times.add_all(&other.times);
        self.traces += other.traces;
    }

    /// Adds the matches of another selection from the same spans.
    pub fn add_matches(&mut self, other: Self) {
        self.found.extend(other.found);
        combine(&mut self.found);
        self.times.add_all(&other.times);
        self.missing.extend(other.missing);
    }

    /// The verdicts on `traces`, which are split.
    fn of(&self, traces: &[TraceId]) -> Self {
        let position = |trace: &TraceId| self.found.binary_search_by_key(trace, |(known, _)| *known).ok();
        let found: Vec<_> = traces.iter().filter_map(position).map(|at| self.found[at]).collect();
        Self {
            times: if found.is_empty() {
                TimeCoverage::default()
            } else {
                self.times.clone()
            },
            found,
            traces: traces.len() as u64,
            ..Self::default()
        }
    }
}

/// Without `missing`, which travels with the statistics.
impl Codec for Selection {
    fn write(&self, out: &mut Vec<u8>) {
        self.found.write(out);
        self.times.intervals().to_vec().write(out);
        self.traces.write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let (found, mut times) = (Codec::read(from)?, TimeCoverage::default());
        for (start, end) in Vec::<(u64, u64)>::read(from)? {
            times.add(start, end.max(start));
        }
        Ok(Self {
            found,
            times,
            traces: Codec::read(from)?,
            ..Self::default()
        })
    }
}

/// Whether a trace is in a sample of the fraction `share`. Every release must give the same result, or only some parts
/// of a trace would be kept.
pub fn is_sampled(trace: &TraceId, share: f64) -> bool {
    (sample_hash(trace) as f64) < share * (1_u64 << 53) as f64
}

/// Returns 53 bits, which an `f64` holds exactly.
fn sample_hash(trace: &TraceId) -> u64 {
    block::bloom::hash(u64::from_le_bytes(*b"sampling"), &trace.0) >> 11
}

/// Selects the traces of `target` that match `rules`. Leaders must have scanned for [`Rules::remote_plan`].
///
/// Errors: budget errors.
#[boxed::future]
pub async fn select<'a>(
    snapshot: &'a Arc<Snapshot>,
    target: Target<'a>,
    rules: &Arc<Rules>,
    context: &QueryContext,
) -> Result<Selection> {
    let split_handling = if rules.joins() {
        SplitTraceHandling::Join
    } else {
        SplitTraceHandling::Ignore
    };
    let (mut driver, mut verdicts) = SelectionScan::begin(snapshot, rules, context).await?;
    let blocks = match target {
        // The leaders do not know which of their traces are in these blocks.
        Target::Blocks(blocks) => blocks,
        Target::Live => {
            driver.operator.selection.lock().add(std::mem::take(&mut verdicts));
            &[]
        }
    };
    if rules.joins() {
        let records = || blocks.iter().filter_map(|block| snapshot.view.block(*block));
        let window = TimeRange {
            start_unix_nanos: records().map(|record| record.min_unix_nanos).min().unwrap_or(0),
            end_unix_nanos: records().map(|record| record.max_unix_nanos).max().unwrap_or(0),
        };
        driver
            .join_long_traces(Reach {
                window,
                judges_whole_traces: true,
            })
            .await;
    }
    let planner = driver.plan(TimeRange::ALWAYS, split_handling);
    planner.only(blocks);
    planner
        .prune(TraceSelector::sought(&rules.selectors).filter(|_| !rules.joins()))
        .await;
    let mut split = Vec::new();
    let is_wanted = |job: &Job| {
        if let Job::Join { traces, .. } = job {
            split.extend(traces);
        }
        job.is_whole() || job.home().is_some() == matches!(target, Target::Blocks(_))
    };
    driver.run_planned(is_wanted).await?;
    split.sort_unstable();
    let joined_by_leader: Vec<TraceId> = split
        .iter()
        .copied()
        .filter(|trace| snapshot.scanned.joined_by_leader.contains(trace))
        .collect();
    driver.operator.selection.lock().add(verdicts.of(&joined_by_leader));
    Ok(SelectionScan::finish(driver, split))
}

/// Evaluates each of `traces` as a whole: its parts in `records`, however far apart, and its live spans. A trace with
/// live spans on another node gets no verdict, and is listed in [`Selection::split`]. Leaders must have scanned for
/// the [`Rules::remote_plan`] of these blocks.
///
/// Errors: budget errors.
pub async fn judge(
    snapshot: &Arc<Snapshot>,
    mut traces: Vec<TraceId>,
    records: Vec<Arc<BlockRecord>>,
    rules: &Arc<Rules>,
    context: &QueryContext,
) -> Result<Selection> {
    let (mut driver, _) = SelectionScan::begin(snapshot, rules, context).await?;
    driver.stats.note_unavailable(snapshot.missing.iter().cloned());
    let split = traces
        .extract_if(.., |trace| snapshot.scanned.joined_by_leader.contains(trace))
        .collect();
    let (always, mut missing) = ((TimeRange::ALWAYS, 0), Vec::new());
    let spooled = tail_jobs(snapshot, &context.blocks, always, &mut Vec::new(), &mut missing).await;
    driver.stats.note_unavailable(missing);
    let whole = Job::Join {
        traces,
        latest_start: u64::MAX,
        places: Arc::new(JoinedPlaces { records, spooled }),
    };
    driver.run(vec![whole]).await?;
    Ok(SelectionScan::finish(driver, split))
}

/// Sorts `found` and merges the entries of each trace into one.
fn combine(found: &mut Vec<(TraceId, u64)>) {
    found.sort_unstable();
    found.dedup_by(|next, kept| {
        let is_same = next.0 == kept.0;
        kept.1 |= if is_same { next.1 } else { 0 };
        is_same
    });
}

struct SelectionScan {
    rules: Arc<Rules>,
    selection: Mutex<Selection>,
}

impl SelectionScan {
    /// A scan that has found nothing yet, and the verdicts of the leaders.
    async fn begin<'a>(
        snapshot: &'a Arc<Snapshot>,
        rules: &Arc<Rules>,
        context: &'a QueryContext,
    ) -> Result<(Driver<'a, Self>, Selection)> {
        let (rules, selection) = (Arc::clone(rules), Mutex::default());
        let mut driver = Driver::new(snapshot, context, Self { rules, selection });
        driver.merge_live().await?;
        let verdicts = driver.operator.take();
        Ok((driver, verdicts))
    }

    fn take(&self) -> Selection {
        let mut selection = std::mem::take(&mut *self.selection.lock());
        combine(&mut selection.found);
        selection
    }

    fn finish(driver: Driver<'_, Self>, split: Vec<TraceId>) -> Selection {
        Selection {
            split,
            missing: Reason::texts(&driver.stats.missing),
            ..driver.operator.take()
        }
    }
}

impl ScanOperator for SelectionScan {
    fn scan_chunk(&self, site: &Site<'_>, chunk: &dyn Chunk, budget: &Budget) -> query::Result<ChunkOutcome> {
        let is_split = |trace: &TraceId| site.is_split(trace);
        let mut found = Vec::new();
        for (number, selector) in self.rules.selectors.iter().enumerate() {
            found.extend(
                selector
                    .select(chunk, &is_split, budget)?
                    .into_iter()
                    .map(|trace| (trace, 1 << number)),
            );
        }
        let needs_ids = self.rules.sample.is_some() || site.has_split;
        let ids = if needs_ids { chunk.traces()?.ids } else { &[] };
        let (split, whole): (Vec<TraceId>, Vec<TraceId>) = ids.iter().partition(|trace| is_split(trace));
        let share = self.rules.sample.unwrap_or_default();
        found.extend(
            whole
                .iter()
                .filter(|trace| is_sampled(trace, share))
                .map(|trace| (*trace, SAMPLED)),
        );
        combine(&mut found);
        budget.hold(size_of_val(found.as_slice()))?;
        let mut selection = self.selection.lock();
        selection.traces += whole.len() as u64;
        if !found.is_empty() {
            let range = chunk.time_range();
            selection.times.add(range.start_unix_nanos, range.end_unix_nanos);
            selection.found.extend(found);
        }
        Ok(ChunkOutcome::joining(split, Piece::UNKNOWN))
    }

    fn merge_encoded(&self, found: &[u8], _: Option<BlockId>, _: &Budget) -> query::Result<bool> {
        Ok(decode(found).map(|part| self.selection.lock().add(part)).is_ok())
    }
}
