//! Opens the blocks of a scan concurrently, with as much of their trace-id filters as it needs, and as many as fit into memory.
//!
//! The size of an index does not follow from that of its block: a small block with many keys and pods has more index than data.
//! So it is measured. Concurrent queries share an open block, and with it one charge to the memory of their tenant and node.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{BlockRecord, SplitTraces};
use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use hashbrown::HashSet;
use model::{BlockId, TraceId};
use query::budget::Budget;
use shard::read::blocks::{Blocks, OpenBlock, Probes};

use crate::caches::shared_traces::FilteredBlock;
use crate::context::QueryContext;
use crate::error::unreadable;
use crate::snapshot::Snapshot;

/// Blocks opened concurrently. Each takes two small reads.
pub(crate) const CONCURRENT_OPENS: usize = 32;
/// A set of open blocks takes at most one part in this many of the memory that is free for its query.
const MEMORY_PARTS: u64 = 4;
/// This many blocks are opened even if that part is too small: the pieces of a split trace lie in several.
const OPEN_MIN: usize = 8;
/// The memory of an index for each stored byte, as assumed while it is being read.
const INDEX_EXPANSION: u64 = 8;
/// More traces need the whole filter even of a large block.
const FEW_TRACES: usize = 64;

pub(crate) type Opened = (Arc<BlockRecord>, Arc<OpenBlock>);

/// The distinct traces, for [`Probes::Only`]; `None` if they are many.
pub(crate) fn if_few<'a>(traces: impl Iterator<Item = &'a TraceId>) -> Option<Vec<TraceId>> {
    let mut distinct = BTreeSet::new();
    for trace in traces {
        distinct.insert(*trace);
        if distinct.len() > FEW_TRACES {
            return None;
        }
    }
    Some(Vec::from_iter(distinct))
}

/// [`if_few`] of the split traces that these blocks list.
pub(crate) fn few_listed<'a>(mut records: impl Iterator<Item = &'a Arc<BlockRecord>>) -> Option<Vec<TraceId>> {
    records.try_fold(Vec::new(), |known, record| match &record.split_traces {
        SplitTraces::Listed(traces) => if_few(known.iter().chain(traces.iter())),
        SplitTraces::All => None,
    })
}

/// The memory of open blocks, which stays charged until this is dropped.
#[derive(Debug, Default)]
pub(crate) struct IndexCharge {
    shares: Vec<Arc<dyn Any + Send + Sync>>,
    /// The bytes that no other query had charged.
    own_bytes: u64,
}

impl IndexCharge {
    /// Errors: the memory of the tenant's or of the node's queries is used up.
    pub(crate) fn add(&mut self, block: &OpenBlock, budget: &Budget) -> query::Result<()> {
        let share = block.shared_charge(|| {
            self.own_bytes += block.memory_bytes() as u64;
            // Another query may hold the charge for longer than this one runs.
            budget.afresh().reserve(block.memory_bytes())
        })?;
        self.shares.push(share);
        Ok(())
    }
}

/// The leading blocks of a list, opened.
#[derive(Debug, Default)]
pub(crate) struct OpenBlocks {
    pub(crate) blocks: Vec<Opened>,
    /// The records that were used up, including those of unreadable blocks. Not 0 unless the list is empty.
    pub(crate) taken: usize,
    pub(crate) charge: IndexCharge,
}

/// Opens the leading blocks of `records` that fit into a part of the query's free memory. Unreadable ones are added to `missing`.
///
/// Errors: budget errors.
pub(crate) async fn open_leading(
    snapshot: &Snapshot,
    context: &QueryContext,
    records: &[Arc<BlockRecord>],
    probes: StageProbes<'_>,
    missing: &mut Vec<String>,
) -> query::Result<OpenBlocks> {
    let bytes_max = context.budget.memory_free() / MEMORY_PARTS;
    let expected_bytes = |record: &BlockRecord| record.index.length * INDEX_EXPANSION + record.bloom.length;
    let mut open = OpenBlocks::default();
    let mut opening = FuturesOrdered::new();
    let mut started = 0;
    let mut bytes_in_flight = 0;
    // If the indexes are larger than expected, the reads in flight are dropped.
    while open.charge.own_bytes <= bytes_max || open.taken < OPEN_MIN {
        while let Some(record) = records.get(started).filter(|_| opening.len() < CONCURRENT_OPENS) {
            let fits = open.charge.own_bytes + bytes_in_flight + expected_bytes(record) <= bytes_max;
            if !fits && started >= OPEN_MIN {
                break;
            }
            let reading = context.blocks.open_for(&snapshot.view, record, probes.of(record.id));
            opening.push_back(async move { (record, reading.await) });
            bytes_in_flight += expected_bytes(record);
            started += 1;
        }
        let Some((record, opened)) = opening.next().await else {
            break;
        };
        bytes_in_flight -= expected_bytes(record);
        open.taken += 1;
        match opened {
            Ok(block) => {
                open.charge.add(&block, &context.budget)?;
                open.blocks.push((Arc::clone(record), block));
            }
            Err(error) => missing.push(unreadable(record, &error)),
        }
    }
    Ok(open)
}

/// The traces that a scan looks for in the filters of its blocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StageProbes<'a> {
    pub(crate) traces: Probes<'a>,
    /// The blocks whose filters it does not need.
    pub(crate) isolated: Option<&'a HashSet<BlockId>>,
}

impl<'a> StageProbes<'a> {
    fn of(self, block: BlockId) -> Probes<'a> {
        match self.isolated.is_some_and(|isolated| isolated.contains(&block)) {
            true => Probes::NONE,
            false => self.traces,
        }
    }
}

impl<'a> From<Probes<'a>> for StageProbes<'a> {
    fn from(traces: Probes<'a>) -> Self {
        Self { traces, isolated: None }
    }
}

/// Reads the trace filters of these blocks. Blocks whose filter is unreadable are added to `missing`.
pub(crate) async fn read_filters(
    snapshot: &Snapshot,
    blocks: &Blocks,
    records: Vec<Arc<BlockRecord>>,
    probes: Probes<'_>,
    missing: &mut Vec<String>,
) -> Vec<FilteredBlock> {
    let reading = futures::stream::iter(records).map(|record| async move {
        let filter = blocks.trace_filter_for(&snapshot.view, &record, probes).await;
        (record, filter)
    });
    let mut filters = Vec::new();
    let mut reading = reading.buffered(CONCURRENT_OPENS);
    while let Some((record, read)) = reading.next().await {
        match read {
            Ok(filter) => filters.push(FilteredBlock { record, filter }),
            Err(error) => missing.push(unreadable(&record, &error)),
        }
    }
    filters
}
