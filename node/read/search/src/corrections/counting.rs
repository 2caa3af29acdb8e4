//! Reads the pieces of an overlap's traces and measures them, once together and once for each side.
//!
//! The work fills a cache for all queries. It therefore has a budget of its own, and no failure of it ends a query.

use std::sync::Arc;

use catalog::BlockRecord;
use model::TraceId;
use query::Prefilter;
use query::source::Chunk;
use shard::read::blocks::OpenBlock;

use super::measures::Measure;
use super::overlap::{Overlap, Side};
use super::{CONCURRENT_CORRECTIONS, Correction};
use crate::chunk::row_group::FetchContext;
use crate::context::QueryContext;
use crate::error::{chain, unreadable};
use crate::execute::split_traces::{Demands, Joiner, open_places};
use crate::plan::job::JoinedPlaces;
use crate::snapshot::Snapshot;

/// The reason why a correction could not be computed: unreadable data, too little memory, or a cancelled query.
#[derive(Debug)]
pub(super) struct Failure(pub(super) String);

impl Failure {
    pub(super) fn unless_empty(missing: Vec<impl ToString>) -> Result<(), Self> {
        missing.first().map_or(Ok(()), |reason| Err(Self(reason.to_string())))
    }
}

impl From<query::Error> for Failure {
    fn from(error: query::Error) -> Self {
        Self(chain(&error))
    }
}

/// The correction of an overlap whose traces are known.
pub(super) async fn correction<M: Measure>(
    measure: Arc<M>,
    overlap: &Overlap,
    snapshot: &Snapshot,
    context: &QueryContext,
) -> Result<Correction<M::Sum>, Failure> {
    let sides = overlap.sides.clone();
    let traces = overlap.traces.clone().unwrap_or_default();
    on_query_thread(snapshot, context, move |reader| {
        let budget = &reader.fetch_context.budget;
        let mut held = budget.reserve(0)?;
        let mut correction = Correction::<M::Sum>::default();
        let whole = Side {
            blocks: sides.iter().flat_map(|side| &side.blocks).cloned().collect(),
            parts: sides.iter().flat_map(|side| &side.parts).cloned().collect(),
        };
        reader.visit(&whole, &traces, &mut |chunk| {
            measure.add(&mut correction.added, chunk, budget)?;
            held.resize(M::heap_bytes(&correction.added))
        })?;
        let added_bytes = held.bytes();
        for side in &sides {
            reader.visit(side, &traces, &mut |chunk| {
                measure.add(&mut correction.removed, chunk, budget)?;
                held.resize(added_bytes + M::heap_bytes(&correction.removed))
            })?;
        }
        M::cancel_out(&mut correction);
        Ok(correction)
    })
    .await
}

pub(super) async fn open(
    record: &Arc<BlockRecord>,
    snapshot: &Snapshot,
    context: &QueryContext,
) -> Result<Arc<OpenBlock>, Failure> {
    let opening = context.blocks.open_for_scan(&snapshot.view, record);
    let opened = Box::pin(opening).await;
    opened.map_err(|error| Failure(unreadable(record, &error)))
}

/// The ids of a block's traces that `is_wanted` accepts. They are in no order, and may repeat.
pub(super) async fn trace_ids(
    record: &Arc<BlockRecord>,
    is_wanted: impl Fn(&TraceId) -> bool,
    snapshot: &Snapshot,
    context: &QueryContext,
) -> Result<Vec<TraceId>, Failure> {
    let open = open(record, snapshot, context).await?;
    let mut wanted = Vec::new();
    for group in 0..open.index().fences().len() {
        let ids = open.block().trace_ids(group).await;
        let ids = ids.map_err(|error| Failure(unreadable(record, &error.into())))?;
        wanted.extend(ids.into_iter().filter(&is_wanted));
    }
    Ok(wanted)
}

/// Reads pieces of traces on a thread that may block.
pub(super) struct PieceReader {
    /// Has only blocks.
    snapshot: Snapshot,
    context: QueryContext,
    fetch_context: FetchContext,
}

pub(super) async fn on_query_thread<T: Send + 'static>(
    snapshot: &Snapshot,
    context: &QueryContext,
    work: impl FnOnce(&PieceReader) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let of_blocks = Snapshot::of_blocks(Arc::clone(&snapshot.view), &snapshot.tenant);
    let of_query = context.budget.without_pause();
    let own_context = QueryContext {
        budget: of_query.afresh().unmetered().for_tenant(&snapshot.tenant),
        ..context.clone()
    };
    let reading = context.inspect(&snapshot.tenant, move |fetch_context| {
        let slot = Arc::clone(&fetch_context.slot);
        let own = own_context.budget.clone();
        let budget = own_context.budget.pausing(Arc::new(move || {
            if of_query.check().is_err() {
                own.cancel();
            }
            slot.yield_if_due();
        }));
        work(&PieceReader {
            snapshot: of_blocks,
            context: own_context,
            fetch_context: FetchContext {
                budget,
                ..fetch_context.clone()
            },
        })
    });
    reading.await?
}

impl PieceReader {
    /// Passes the side's pieces of the ascending `traces` to `visit`, joined and folded.
    pub(super) fn visit(
        &self,
        side: &Side,
        traces: &[TraceId],
        visit: &mut dyn FnMut(&dyn Chunk) -> query::Result<()>,
    ) -> Result<(), Failure> {
        let Self {
            context, fetch_context, ..
        } = self;
        let tails = side
            .parts
            .iter()
            .map(|part| (Arc::clone(&part.shard), part.tail.clone()));
        let snapshot = Snapshot {
            tails: tails.collect(),
            ..self.snapshot.clone()
        };
        let mut places = JoinedPlaces {
            records: side.blocks.clone(),
            spooled: Vec::new(),
        };
        for block in snapshot.spooled() {
            if let Some(section) = block.section_of(&snapshot.tenant) {
                let opened = fetch_context.wait(context.blocks.open_spooled(block, section));
                places.spooled.push(opened.map_err(|error| Failure(chain(&error)))?);
            }
        }
        let mut open = fetch_context
            .wait(open_places(&snapshot, context, &places, traces))?
            .ok_or_else(|| Failure("the indexes of the blocks do not fit into memory together".to_owned()))?;
        Failure::unless_empty(std::mem::take(&mut open.missing))?;
        let joiner = Joiner {
            snapshot: &snapshot,
            blocks: &open.blocks,
            fetch_context,
            at_once: &|| CONCURRENT_CORRECTIONS,
            demands: Demands {
                prefilter: Prefilter::default(),
                spans_min: 0,
                needs_failure: false,
                window_end: u64::MAX,
                nanos_min: &|| 0,
            },
        };
        let stats = joiner.run(traces, visit)?;
        Failure::unless_empty(stats.missing)
    }
}
