//! Opens the blocks of a scan concurrently, with as much of their trace-id filters as it needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{BlockRecord, SplitTraces};
use futures::StreamExt as _;
use model::{BlockId, TraceId};
use shard::blocks::{Blocks, OpenBlock, Probes};

use crate::caches::shared_traces::FilteredBlock;
use crate::error::unreadable;
use crate::snapshot::Snapshot;

/// Blocks opened concurrently. Each takes two small reads.
pub(crate) const CONCURRENT_OPENS: usize = 32;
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

/// Opens these blocks. Unreadable blocks are added to `missing`.
pub(crate) async fn open_blocks<'a>(
    snapshot: &Snapshot,
    blocks: &Blocks,
    records: Vec<Arc<BlockRecord>>,
    probes_of: &(dyn Fn(BlockId) -> Probes<'a> + Sync),
    missing: &mut Vec<String>,
) -> Vec<Opened> {
    let opening = futures::stream::iter(records).map(|record| async move {
        let opened = blocks.open_for(&snapshot.view, &record, probes_of(record.id)).await;
        (record, opened)
    });
    readable(opening.buffered(CONCURRENT_OPENS).collect().await, missing).collect()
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
    let read = readable(reading.buffered(CONCURRENT_OPENS).collect().await, missing);
    read.map(|(record, filter)| FilteredBlock { record, filter }).collect()
}

/// The blocks whose read succeeded. The others are added to `missing`.
fn readable<T>(
    reads: Vec<(Arc<BlockRecord>, shard::Result<T>)>,
    missing: &mut Vec<String>,
) -> impl Iterator<Item = (Arc<BlockRecord>, T)> {
    reads.into_iter().filter_map(|(record, read)| {
        let read = read.map_err(|error| missing.push(unreadable(&record, &error)));
        Some((record, read.ok()?))
    })
}
