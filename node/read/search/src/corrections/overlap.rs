//! An overlap is the input of one correction: some traces, and the places that count their pieces separately. Pure.

use std::sync::Arc;

use catalog::{BlockRecord, SplitTraces};
use hashbrown::HashMap;
use model::{BlockId, TenantId, TraceId};
use shard::live::head::Tail;
use shard::live::shard_state::Shard;
use twox_hash::XxHash3_128;

use super::CorrectionKey;
use super::seams::SeamSpans;
use crate::caches::shared_traces::PartKey;

/// Costs are counted in rows whose columns have to be decoded. Opening a block costs about as much as this many rows.
const BLOCK_COST: u64 = 4_096;
/// Counting a span twice, whole and in its piece, costs about as much as this many rows.
const SPAN_COST: u64 = 20;

/// Blocks and live spans whose pieces of a trace the uncorrected answer has counted together.
#[derive(Debug, Clone, Default)]
pub(super) struct Side {
    pub(super) blocks: Vec<Arc<BlockRecord>>,
    pub(super) parts: Vec<LivePart>,
}

impl Side {
    pub(super) fn of_blocks(blocks: Vec<Arc<BlockRecord>>) -> Self {
        Self {
            blocks,
            parts: Vec::new(),
        }
    }
}

/// A live table or a spooled block.
#[derive(Debug, Clone)]
pub(super) struct LivePart {
    pub(super) key: PartKey,
    pub(super) shard: Arc<Shard>,
    /// Has only this part.
    pub(super) tail: Tail,
    /// Its rows of the overlap's traces. A table only grows, so their number identifies them.
    pub(super) rows: u64,
    pub(super) start_unix_nanos: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct Overlap {
    pub(super) sides: Vec<Side>,
    /// Ascending, and with false positives. `None` until the blocks' filters have been read: the overlap then has the traces that
    /// the block of its last side shares with the first side.
    pub(super) traces: Option<Arc<[TraceId]>>,
    /// The traces' spans in the seams of the first side. Merges pass those spans from one seam to the next unchanged, so their
    /// hash replaces the seams' ids in the cache key.
    pub(super) seam_spans: Option<Arc<[SeamSpans]>>,
    /// The block of the last side, if the overlap has all traces that it shares with the first side.
    pub(super) own: Option<Arc<BlockRecord>>,
    /// Whether the last sides are live spans or a flushed block, which a merge will soon replace.
    pub(super) is_unmerged: bool,
}

impl Overlap {
    pub(super) fn of_pair(blocks: [&Arc<BlockRecord>; 2]) -> Self {
        Self {
            sides: blocks.map(|record| Side::of_blocks(vec![Arc::clone(record)])).into(),
            traces: None,
            seam_spans: None,
            own: None,
            is_unmerged: false,
        }
    }

    pub(super) fn blocks(&self) -> impl Iterator<Item = &Arc<BlockRecord>> {
        self.sides.iter().flat_map(|side| &side.blocks)
    }

    fn parts(&self) -> impl Iterator<Item = &LivePart> {
        self.sides.iter().flat_map(|side| &side.parts)
    }

    pub(crate) fn has_live_spans(&self) -> bool {
        self.parts().next().is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sides.len() < 2 || self.traces.as_ref().is_some_and(|traces| traces.is_empty())
    }

    /// The same overlap for some of its traces, which ascend.
    pub(crate) fn only(self, traces: Vec<TraceId>) -> Self {
        Self {
            own: None,
            ..self.with_only(traces)
        }
    }

    pub(super) fn with_only(mut self, traces: Vec<TraceId>) -> Self {
        let is_kept = |spans: &&SeamSpans| traces.binary_search(&spans.trace).is_ok();
        self.seam_spans = self.seam_spans.map(|all| all.iter().filter(is_kept).copied().collect());
        self.traces = Some(traces.into());
        self
    }

    /// The start of the earliest span that is counted wrongly without the correction. For unmerged spans it is their own start,
    /// because the blocks before them are then counted as if those spans had not arrived yet.
    pub(super) fn start_unix_nanos(&self) -> u64 {
        let sides = self.sides.iter().skip(usize::from(self.is_unmerged));
        let of_blocks = sides.flat_map(|side| &side.blocks).map(|record| record.min_unix_nanos);
        let of_parts = self.parts().map(|part| part.start_unix_nanos);
        of_blocks.chain(of_parts).min().unwrap_or(0)
    }

    /// The ring time at which the last spans of its blocks arrived.
    pub(super) fn arrived_unix_nanos(&self) -> u64 {
        let arrivals = self.blocks().map(|record| record.arrived_unix_nanos());
        arrivals.max().unwrap_or(0)
    }

    /// `None` while the traces are not known.
    pub(super) fn key(&self, tenant: &TenantId, measure: String) -> Option<CorrectionKey> {
        let traces = self.traces.as_ref()?;
        let of_seams = self.seam_spans.iter().flat_map(|all| all.iter());
        let seam_hash = of_seams.fold(0_u64, |sum, spans| sum.wrapping_add(spans.hash));
        let mut numbers = vec![seam_hash.into(), self.sides.len() as u128];
        let mut blocks = Vec::new();
        for (at, side) in self.sides.iter().enumerate() {
            let is_hashed = |record: &BlockRecord| at == 0 && self.seam_spans.is_some() && record.is_seam();
            let named = side.blocks.iter().filter(|record| !is_hashed(record));
            blocks.extend(named.map(|record| record.id));
            numbers.extend([blocks.len() as u128, side.parts.len() as u128]);
            numbers.extend(side.parts.iter().map(|part| u128::from(part.rows)));
        }
        numbers.extend(traces.iter().map(|trace| trace.to_u128()));
        let bytes = Vec::from_iter(numbers.into_iter().flat_map(u128::to_le_bytes));
        Some(CorrectionKey {
            tenant: tenant.clone(),
            blocks,
            parts: self.parts().map(|part| part.key.clone()).collect(),
            pieces: XxHash3_128::oneshot(&bytes),
            measure,
        })
    }

    /// An upper bound, while the traces are not known.
    fn trace_count(&self) -> u64 {
        if let Some(traces) = &self.traces {
            return traces.len() as u64;
        }
        let listed = self.blocks().map(|record| match &record.split_traces {
            SplitTraces::Listed(traces) => traces.len() as u64,
            SplitTraces::All => record.traces,
        });
        let of_side = |side: &Side| side.blocks.iter().map(|record| record.traces).sum::<u64>();
        self.sides.iter().map(of_side).fold(listed.sum(), u64::min)
    }
}

/// Estimates the work for these corrections from the catalog, in decoded rows. Each trace may need a row group of each block.
pub(super) fn cost_of(overlaps: &[Overlap]) -> u64 {
    let mut rows_by_block = HashMap::<BlockId, u64>::new();
    let mut split_spans = 0;
    for overlap in overlaps {
        let traces = overlap.trace_count();
        let mut stored_spans = 0;
        let mut spans_per_trace = 0;
        for record in overlap.blocks() {
            let group_rows = record.spans.div_ceil(record.row_groups.len().max(1) as u64);
            let rows = rows_by_block.entry(record.id).or_default();
            *rows = record.spans.min(*rows + traces * group_rows);
            stored_spans += record.spans;
            spans_per_trace = spans_per_trace.max(record.spans.div_ceil(record.traces.max(1)));
        }
        // A split trace has at least two pieces.
        split_spans += stored_spans.min(2 * traces * spans_per_trace);
        split_spans += overlap.parts().map(|part| part.rows).sum::<u64>();
    }
    rows_by_block.values().map(|rows| BLOCK_COST + rows).sum::<u64>() + SPAN_COST * split_spans
}

/// Estimates the work for finding the traces of these overlaps, in the same unit. It reads a filter or the trace ids of each block,
/// and all rows of the seams.
pub(super) fn cost_of_finding_traces(overlaps: &[Overlap]) -> u64 {
    let unknown = overlaps.iter().filter(|overlap| overlap.traces.is_none());
    let blocks = HashMap::<BlockId, _>::from_iter(unknown.flat_map(Overlap::blocks).map(|record| (record.id, record)));
    let rows_of = |record: &BlockRecord| if record.is_seam() { record.spans } else { record.traces };
    blocks.values().map(|record| BLOCK_COST + rows_of(record)).sum()
}
