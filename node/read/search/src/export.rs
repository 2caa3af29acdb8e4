//! Writes the spans that start in a window as one Parquet file, chunk by chunk.
//!
//! ```text
//! a few chunks ─► threads: flatten, encode ─► row groups ─► the file's next bytes ─► sink ─► the next chunks … ─► split traces
//! ```
//! Invariants:
//! - Each span is written once: split traces are left out of their chunks, and joined after them.
//! - No thread waits for the sink, and memory is that of a few chunks, however slowly the file is read.
//! - The footer is written only if nothing was unreadable, so a file that can be opened is complete.

mod file;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use model::TraceId;
use parking_lot::Mutex;
use query::budget::Budget;
use query::flat::{FlatSpans, flatten};
use query::source::{Chunk, TimeRange};
use query::{Inspected, TraceSelector};

use self::file::{EncodedRowGroup, SpanFile};
use crate::context::QueryContext;
use crate::error::Result;
use crate::executor::{self, ChunkOutcome, ScanOperator};
use crate::job::Job;
use crate::scan_plan::{ScanPlanner, SplitTraceHandling};
use crate::snapshot::Snapshot;
use crate::stage::{StageRange, Stages};
use crate::stats::ScanStats;

/// Chunks that are held at once.
const CHUNKS_MAX: usize = 4;
/// Split traces that one job joins, which makes a row group of about a chunk's size.
const JOINED_AT_ONCE: usize = 4096;
/// Memory charged per trace that is waiting to be joined.
const JOIN_BYTES: usize = 96;

struct Export {
    selector: Option<TraceSelector>,
    window: TimeRange,
    stages: Stages,
    /// Traces to be joined, with their stages and the latest start in a chunk that holds them.
    joins: Mutex<BTreeMap<TraceId, (StageRange, u64)>>,
    encoded: Mutex<Vec<EncodedRowGroup>>,
}

/// Passes the file to `sink` in pieces, and nothing if it has no spans. The snapshot must have all tails. If the statistics
/// report missing data, or `sink` has returned false, the file was left unfinished.
///
/// Errors: budget errors.
pub async fn write<F: Future<Output = bool>>(
    snapshot: &Arc<Snapshot>,
    (selector, window): (Option<TraceSelector>, TimeRange),
    context: &QueryContext,
    sink: impl Fn(Bytes) -> F,
) -> Result<ScanStats> {
    let export = Arc::new(Export {
        selector,
        window,
        stages: Stages::default(),
        joins: Mutex::default(),
        encoded: Mutex::default(),
    });
    let (mut stats, mut file) = (ScanStats::default(), SpanFile::new()?);
    let mut planner = ScanPlanner::new(snapshot, context, window, SplitTraceHandling::Join, &mut stats);
    loop {
        let mut jobs = match planner.next(&mut stats).await {
            Some((mut jobs, stage)) => {
                export.stages.enter(stage);
                jobs.retain(|job| job.outside().is_none() && job.may_start_in(window));
                jobs
            }
            None if export.joins.lock().is_empty() => break,
            None => export.take_joins(&context.budget),
        };
        while !jobs.is_empty() && stats.missing.is_empty() {
            let batch = jobs.split_off(jobs.len().saturating_sub(context.scheduler.at_once().min(CHUNKS_MAX)));
            executor::run(snapshot, context, &export, batch, &mut stats).await?;
            let encoded = std::mem::take(&mut *export.encoded.lock());
            for group in encoded {
                if !stats.missing.is_empty() || !sink(file.append(group)?).await {
                    return Ok(stats);
                }
            }
        }
        if !stats.missing.is_empty() {
            return Ok(stats);
        }
    }
    if let Some(footer) = file.finish()? {
        sink(footer).await;
    }
    Ok(stats)
}

impl Export {
    /// Jobs for the split traces; those of neighbouring chunks share one.
    fn take_joins(&self, budget: &Budget) -> Vec<Job> {
        let mut joins = Vec::from_iter(std::mem::take(&mut *self.joins.lock()));
        budget.release(joins.len() * JOIN_BYTES);
        joins.sort_by_key(|(_, (stages, latest_start))| (stages.first(), *latest_start));
        let job = |traces: &[(TraceId, (StageRange, u64))]| Job::Join {
            traces: traces.iter().map(|(trace, _)| *trace).collect(),
            latest_start: u64::MAX,
            places: self.stages.places(traces.iter().map(|(_, (stages, _))| *stages)),
        };
        joins.chunks(JOINED_AT_ONCE).map(job).collect()
    }
}

impl ScanOperator for Export {
    /// Live spans, which are encoded after the scan, because their table takes no spans while it is read.
    type Part = Vec<FlatSpans>;

    fn may_match(&self, _: &Job, chunk: &dyn Chunk) -> bool {
        chunk.row_count() > 0 && chunk.start_range().overlaps(&self.window)
    }

    fn scan_chunk(
        &self,
        job: &Job,
        chunk: &dyn Chunk,
        part: &mut Self::Part,
        budget: &Budget,
    ) -> query::Result<ChunkOutcome> {
        if !self.may_match(job, chunk) {
            return Ok(ChunkOutcome::Skipped);
        }
        let stage = self.stages.current();
        let is_split = |trace: &TraceId| stage.may_be_split(trace, job);
        let flat = flatten(chunk, (self.selector.as_ref(), self.window), &is_split, budget)?;
        let (seen_in, latest_start) = (StageRange::of(stage.number), chunk.start_range().end_unix_nanos);
        let mut joins = self.joins.lock();
        let before = joins.len();
        for trace in &flat.split {
            joins.entry(*trace).or_insert((seen_in, latest_start)).0.add(seen_in);
        }
        budget.hold((joins.len() - before) * JOIN_BYTES + flat.held_bytes())?;
        drop(joins);
        let spans = flat.spans.len() as u64;
        part.push(flat);
        if !matches!(job, Job::Live(_)) {
            self.merge_part(std::mem::take(part), budget)?;
        }
        Ok(ChunkOutcome::Inspected(Inspected { spans, traces: 0 }))
    }

    fn merge_part(&self, part: Self::Part, budget: &Budget) -> query::Result<()> {
        for flat in part {
            let held = flat.held_bytes();
            if !flat.spans.is_empty() {
                let encoded = EncodedRowGroup::new(flat, budget)?;
                self.encoded.lock().push(encoded);
            }
            budget.release(held);
        }
        Ok(())
    }
}
