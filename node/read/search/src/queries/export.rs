//! Writes the spans that start in a window as one Parquet file, chunk by chunk.
//!
//! ```text
//! a few chunks ─► threads: flatten, encode ─► row groups ─► the file's next bytes ─► sink ─► the next chunks … ─► split traces
//! ```
//! Invariants:
//! - Each span is written once: split traces are left out of their chunks, and joined after them. Traces with LLM messages or
//!   long spans are left out too, and written in slices ([`sliced`]).
//! - Scanners encode the row groups of a large export, and this node appends their bytes unchanged.
//! - No thread waits for the sink, and memory is that of a few chunks, however slowly the file is read.
//! - The footer is written only if nothing was unreadable, so a file that can be opened is complete.

mod arrivals;
mod column;
pub mod file;
mod sliced;

use std::sync::Arc;

use bytes::Bytes;
use model::times::JOINED_WITHIN_NANOS;
use model::{BlockId, TraceId};
use parking_lot::Mutex;
use query::TraceSelector;
use query::answer::Place;
use query::budget::Budget;
use query::codec::decode;
use query::flat::{Extent, FlatSpans, flatten_part, may_have_messages};
use query::source::{Chunk, TimeRange};
use shard::indexes::long_traces::LongTraces;

pub use self::arrivals::arrivals;
use self::file::{EncodedRowGroup, SpanFile};
use self::sliced::Slicer;
use crate::chunk::row_group::FetchContext;
use crate::context::QueryContext;
use crate::distributed::remote_plan::RemotePlan;
use crate::distributed::scanner_pool::{PoolUse, TURNS};
use crate::error::Result;
use crate::execute::driver::{Assignment, Driver, RemoteResult};
use crate::execute::operator::{ChunkOutcome, JoinOrder, ScanOperator, Site};
use crate::piece::Piece;
use crate::plan::job::{Job, JoinedPlaces};
use crate::plan::long_traces::Reach;
use crate::plan::scan_plan::{SplitTraceHandling, tail_jobs};
use crate::snapshot::Snapshot;
use crate::stats::ScanStats;

/// Chunks that are held at once.
const CHUNKS_MAX: usize = 4;
/// The same while scanners encode them, so that only their encoded bytes are held here.
const POOLED_CHUNKS_MAX: usize = 16;
/// Split traces that one job joins, which makes a row group of about a chunk's size.
const JOINED_AT_ONCE: usize = 4096;

struct Export {
    snapshot: Arc<Snapshot>,
    selector: Option<TraceSelector>,
    window: TimeRange,
    /// Live spans, which are encoded after the scan, because their table takes no spans while it is read.
    live: Mutex<Vec<FlatSpans>>,
    encoded: Mutex<Vec<EncodedRowGroup>>,
    /// Traces to be written in slices, with the blocks that have their rows.
    deferred: Mutex<Vec<(Vec<TraceId>, Arc<JoinedPlaces>)>>,
    /// Traces with long spans, and their ends.
    long: Mutex<Vec<(TraceId, u64)>>,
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
    let reach = Reach {
        window,
        judges_whole_traces: selector.is_some(),
    };
    let export = Export::new(snapshot, (selector, window));
    // An export never ends early, so its size is known before it begins.
    let spans = snapshot.blocks_in(window).map(|record| record.spans).sum();
    let pool = context.pool().filter(|pool| pool.is_large(spans));
    let (mut driver, mut file) = (Driver::new(snapshot, context, export), SpanFile::new()?);
    let export = Arc::clone(&driver.operator);
    driver.join_long_traces(reach).await;
    driver.plan(window, SplitTraceHandling::Join);
    while let Some(mut jobs) = driver.next().await? {
        jobs.retain(|job| job.is_whole() || (job.outside().is_none() && job.may_start_in(window)));
        while !jobs.is_empty() && driver.stats.missing.is_empty() {
            let scanners = pool.map(PoolUse::scanners).unwrap_or_default();
            let pooled: usize = scanners.iter().map(|scanner| scanner.cores * TURNS).sum();
            let count = context
                .scheduler
                .at_once()
                .min(CHUNKS_MAX)
                .max(pooled.min(POOLED_CHUNKS_MAX));
            let last = jobs.split_off(jobs.len().saturating_sub(count));
            driver.run_before(last, &jobs).await?;
            if !export
                .drain(snapshot, context, (&mut file, &sink), &mut driver.stats)
                .await?
            {
                return Ok(driver.stats);
            }
        }
        if !driver.stats.missing.is_empty() {
            return Ok(driver.stats);
        }
    }
    let mut stats = driver.stats;
    export.defer_long(snapshot, &driver.long, context, &mut stats).await;
    if export.drain(snapshot, context, (&mut file, &sink), &mut stats).await?
        && let Some(footer) = file.finish()?
    {
        sink(footer).await;
    }
    Ok(stats)
}

/// A scanner's part of an export.
pub(crate) struct Part {
    pub(crate) groups: Vec<EncodedRowGroup>,
    /// Traces of the block that are to be written in slices.
    deferred: Vec<TraceId>,
    long: Vec<(TraceId, u64)>,
}

query::impl_codec! { Part { groups, deferred, long } }

/// Encodes row groups of one block for the exporting node.
pub(crate) async fn serve(
    snapshot: &Arc<Snapshot>,
    spans: (Option<TraceSelector>, TimeRange),
    assignment: Assignment,
    context: &QueryContext,
) -> Result<RemoteResult<Vec<u8>>> {
    let mut driver = Driver::new(snapshot, context, Export::new(snapshot, spans));
    let split = driver.serve(assignment).await?;
    let export = &driver.operator;
    let part = Part {
        groups: std::mem::take(&mut *export.encoded.lock()),
        deferred: export
            .deferred
            .lock()
            .drain(..)
            .flat_map(|(traces, _)| traces)
            .collect(),
        long: std::mem::take(&mut *export.long.lock()),
    };
    Ok((context.encode(&snapshot.tenant, part).await?, split, driver.stats))
}

impl Export {
    fn new(snapshot: &Arc<Snapshot>, (selector, window): (Option<TraceSelector>, TimeRange)) -> Self {
        Self {
            snapshot: Arc::clone(snapshot),
            selector,
            window,
            live: Mutex::default(),
            encoded: Mutex::default(),
            deferred: Mutex::default(),
            long: Mutex::default(),
        }
    }

    fn encode(&self, flat: FlatSpans, budget: &Budget) -> query::Result<()> {
        let held = flat.held_bytes();
        if !flat.spans.is_empty() {
            let encoded = EncodedRowGroup::new(flat, budget)?;
            self.encoded.lock().push(encoded);
        }
        budget.release(held);
        Ok(())
    }

    /// Writes the encoded row groups and the deferred traces. Returns whether the export goes on.
    async fn drain<F: Future<Output = bool>>(
        self: &Arc<Self>,
        snapshot: &Arc<Snapshot>,
        context: &QueryContext,
        (file, sink): (&mut SpanFile, &impl Fn(Bytes) -> F),
        stats: &mut ScanStats,
    ) -> Result<bool> {
        let encoded = std::mem::take(&mut *self.encoded.lock());
        for group in encoded {
            if !stats.missing.is_empty() || !sink(file.append(group)?).await {
                return Ok(false);
            }
        }
        let (deferred, mut missing) = (std::mem::take(&mut *self.deferred.lock()), Vec::new());
        for traces in deferred {
            let mut slicer = Slicer::new(snapshot, context, self, traces);
            while stats.missing.is_empty()
                && let Some(group) = slicer.next(&mut missing).await?
            {
                if !sink(file.append(group)?).await {
                    return Ok(false);
                }
            }
        }
        stats.note_unavailable(missing);
        Ok(stats.missing.is_empty())
    }

    /// Defers the traces with long spans, with every block up to an hour after their ends, and the blocks of their distant parts.
    async fn defer_long(&self, snapshot: &Snapshot, long: &LongTraces, context: &QueryContext, stats: &mut ScanStats) {
        let (traces, ends): (Vec<_>, Vec<_>) = std::mem::take(&mut *self.long.lock()).into_iter().unzip();
        let Some(end) = ends.into_iter().max() else { return };
        let reach = TimeRange {
            start_unix_nanos: self.window.start_unix_nanos.saturating_sub(JOINED_WITHIN_NANOS),
            end_unix_nanos: end.saturating_add(JOINED_WITHIN_NANOS),
        };
        let mut missing = Vec::new();
        let spooled = tail_jobs(snapshot, &context.blocks, (reach, 0), &mut Vec::new(), &mut missing).await;
        stats.note_unavailable(missing);
        let long = long.among(&traces);
        let places = snapshot
            .blocks()
            .filter(|record| record.overlaps(reach.start_unix_nanos, reach.end_unix_nanos) || long.may_be_in(record));
        let records = places.cloned().collect();
        self.deferred
            .lock()
            .push((traces, Arc::new(JoinedPlaces { records, spooled })));
    }
}

/// The blocks that a job reads. One that is open already is passed as a spooled one is.
fn places_of(job: &Job) -> Arc<JoinedPlaces> {
    match job {
        Job::Join { places, .. } => Arc::clone(places),
        Job::RowGroup { block, .. } => Arc::new(JoinedPlaces {
            records: Vec::new(),
            spooled: vec![Arc::clone(block)],
        }),
        Job::Live(_) | Job::Trace(_) => Arc::default(),
    }
}

impl ScanOperator for Export {
    fn join_order(&self) -> JoinOrder {
        JoinOrder::Bulk(JOINED_AT_ONCE)
    }

    fn may_match(&self, _: &Site<'_>, chunk: &dyn Chunk) -> bool {
        chunk.row_count() > 0 && chunk.start_range().overlaps(&self.window)
    }

    fn scan_chunk(&self, site: &Site<'_>, chunk: &dyn Chunk, budget: &Budget) -> query::Result<ChunkOutcome> {
        let (job, is_split) = (site.job, |trace: &TraceId| site.is_split(trace));
        let flatten = |extent| {
            let flat = flatten_part(chunk, (self.selector.as_ref(), self.window), extent, &is_split, budget)?;
            budget.hold(flat.held_bytes() + size_of_val(&*flat.long)).map(|()| flat)
        };
        let mut flat = match (!may_have_messages(chunk)?).then(|| flatten(Extent::Short)) {
            None | Some(Err(query::Error::Exhausted { .. })) => flatten(Extent::Nothing)?,
            Some(flat) => flat?,
        };
        self.long.lock().append(&mut flat.long);
        if !flat.deferred.is_empty() {
            self.deferred
                .lock()
                .push((std::mem::take(&mut flat.deferred), places_of(job)));
        }
        let mut outcome =
            ChunkOutcome::joining(flat.split.clone(), Piece::starting(chunk.start_range().end_unix_nanos));
        outcome.inspected.spans = flat.spans.len() as u64;
        match job {
            Job::Live(_) => self.live.lock().push(flat),
            _ => self.encode(flat, budget)?,
        }
        Ok(outcome)
    }

    fn remote_plan(&self) -> Option<(RemotePlan, Option<Place>)> {
        Some((RemotePlan::Export(self.selector.clone(), self.window), None))
    }

    /// Deferred traces are read again from their block.
    fn records_blocks(&self) -> bool {
        true
    }

    fn merge_encoded(&self, found: &[u8], block: Option<BlockId>, budget: &Budget) -> query::Result<bool> {
        let record = block.and_then(|id| self.snapshot.view.block(id));
        let (Some(record), Ok(mut part)) = (record, decode::<Part>(found)) else {
            return Ok(false);
        };
        budget.hold(size_of_val(&*part.long))?;
        self.long.lock().append(&mut part.long);
        self.encoded.lock().append(&mut part.groups);
        if !part.deferred.is_empty() {
            let places = JoinedPlaces {
                records: vec![Arc::clone(record)],
                spooled: Vec::new(),
            };
            self.deferred.lock().push((part.deferred, Arc::new(places)));
        }
        Ok(true)
    }

    fn run_deferred(&self, FetchContext { budget, .. }: &FetchContext, _: &mut ScanStats) -> query::Result<()> {
        std::iter::from_fn(|| self.live.lock().pop()).try_for_each(|flat| self.encode(flat, budget))
    }
}
