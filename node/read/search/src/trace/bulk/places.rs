//! Finds the row groups that hold many traces, in all blocks of a snapshot.
//!
//! As in the lookup of one trace, filters name the candidates in open blocks, and the merged indexes those in the others. The trace
//! ids of each candidate then confirm it, so that no trace waits for a row group that lacks it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use catalog::{BlockRecord, IndexRecord};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use model::{BlockId, TraceId};
use shard::read::blocks::{Blocks, OpenBlock};

use crate::error::{chain, unreadable};
use crate::snapshot::Snapshot;
use crate::trace::lookup::{CONCURRENT_READS, warn_unreadable_index};

/// A row group, and the wanted traces that it holds, ascending.
#[derive(Debug)]
pub(super) struct Place {
    source: Source,
    pub(super) group: usize,
    pub(super) traces: Vec<TraceId>,
}

#[derive(Debug, Clone)]
enum Source {
    /// Opened again for each row group, so that the lookup holds no index beyond the cache.
    Stored(Arc<BlockRecord>),
    Spooled(Arc<OpenBlock>),
}

impl Place {
    pub(super) async fn open(&self, snapshot: &Snapshot, blocks: &Blocks) -> shard::Result<Arc<OpenBlock>> {
        match &self.source {
            Source::Stored(record) => blocks.open(&snapshot.view, record).await,
            Source::Spooled(block) => Ok(Arc::clone(block)),
        }
    }
}

/// The answers of the merged indexes about one block.
#[derive(Default)]
struct Indexed {
    /// The indexes that cover the block, each for its range of placement hashes.
    indexes: Vec<Arc<IndexRecord>>,
    groups: BTreeSet<usize>,
}

/// The places of the ascending `traces`, oldest block first, so that the pieces of a split trace follow each other closely.
///
/// Errors: the description of unreadable data.
pub(super) async fn locate(snapshot: &Snapshot, blocks: &Blocks, traces: &[TraceId]) -> Result<Vec<Place>, String> {
    let hashed = Vec::from_iter(
        traces
            .iter()
            .map(|trace| (*trace, snapshot.tenant.placement_hash(trace))),
    );
    let mut indexed = ask_indexes(snapshot, blocks, &hashed).await;
    let mut records = Vec::from_iter(snapshot.blocks().filter(|record| record.spans > 0));
    records.sort_by_key(|record| record.min_unix_nanos);
    let mut places = Vec::new();
    for record in records {
        let Indexed { indexes, mut groups } = indexed.remove(&record.id).unwrap_or_default();
        let may_hold = |(trace, hash): &(TraceId, u64)| {
            let is_open_question = record.may_contain(trace)
                && record.may_hold_hashes(Some((*hash, *hash)))
                && !indexes.iter().any(|index| index.may_hold_hash(*hash));
            is_open_question.then_some(*trace)
        };
        let probed: Vec<TraceId> = hashed.iter().filter_map(may_hold).collect();
        if !(probed.is_empty() && groups.is_empty()) {
            let confirming = async {
                let open = blocks.open(&snapshot.view, record).await?;
                groups.extend(probed.iter().flat_map(|trace| open.groups_of_trace(trace)));
                confirm(&open, Source::Stored(Arc::clone(record)), groups, traces).await
            };
            places.extend(confirming.await.map_err(|error| unreadable(record, &error))?);
        }
        // Cached blocks would otherwise be probed without ever yielding.
        tokio::task::yield_now().await;
    }
    for spooled in snapshot.spooled() {
        let Some(section) = spooled.section_of(&snapshot.tenant) else {
            continue;
        };
        let confirming = async {
            let open = blocks.open_spooled(spooled, section).await?;
            let groups = traces.iter().flat_map(|trace| open.groups_of_trace(trace)).collect();
            confirm(&open, Source::Spooled(Arc::clone(&open)), groups, traces).await
        };
        let describe = |error: shard::Error| format!("a block that waits for its upload: {}", chain(&error));
        places.extend(confirming.await.map_err(describe)?);
    }
    Ok(places)
}

/// Asks only about blocks that are not open. An unreadable index leaves its blocks to their filters.
async fn ask_indexes(snapshot: &Snapshot, blocks: &Blocks, traces: &[(TraceId, u64)]) -> HashMap<BlockId, Indexed> {
    let closed = Vec::from_iter(snapshot.blocks().filter(|record| blocks.cached(record.id).is_none()));
    let mut indexed = HashMap::<BlockId, Indexed>::new();
    for record in Vec::from_iter(snapshot.view.trace_indexes_of(&snapshot.tenant)) {
        let wanted = traces.iter().filter(|(_, hash)| record.may_hold_hash(*hash));
        let wanted: Vec<TraceId> = wanted.map(|(trace, _)| *trace).collect();
        if closed.is_empty() || wanted.is_empty() {
            continue;
        }
        let asking = async {
            let index = blocks.open_index(record).await?;
            let covered = closed
                .iter()
                .filter_map(|block| Some((index.number_of(block)?, block.id)));
            let covered: HashMap<u32, BlockId> = covered.collect();
            let mut found = HashSet::new();
            if !covered.is_empty() {
                let find = |trace: TraceId| {
                    let index = Arc::clone(&index);
                    async move { index.find(&trace).await }
                };
                let mut answers = stream::iter(wanted).map(find).buffered(CONCURRENT_READS);
                while let Some(places) = answers.try_next().await? {
                    found.extend(places.into_iter().map(|place| (place.block, place.row_group)));
                    tokio::task::coop::consume_budget().await;
                }
            }
            Ok::<_, shard::Error>((covered, found))
        };
        let Ok((covered, found)) = asking.await.inspect_err(warn_unreadable_index) else {
            continue;
        };
        for block in covered.values() {
            indexed.entry(*block).or_default().indexes.push(Arc::clone(record));
        }
        // The index may list a block that was removed from the catalog.
        for (block, group) in found
            .iter()
            .filter_map(|(number, group)| Some((covered.get(number)?, group)))
        {
            indexed.entry(*block).or_default().groups.insert(*group as usize);
        }
    }
    indexed
}

/// The `groups` that hold any of the ascending `traces`.
async fn confirm(
    open: &OpenBlock,
    source: Source,
    groups: BTreeSet<usize>,
    traces: &[TraceId],
) -> shard::Result<Vec<Place>> {
    let read = |group: usize| async move { open.block().trace_ids(group).await.map(|ids| (group, ids)) };
    let mut reading = stream::iter(groups).map(read).buffered(CONCURRENT_READS);
    let mut places = Vec::new();
    while let Some((group, mut ids)) = reading.try_next().await? {
        ids.retain(|trace| traces.binary_search(trace).is_ok());
        if !ids.is_empty() {
            ids.shrink_to_fit();
            places.push(Place {
                source: source.clone(),
                group,
                traces: ids,
            });
        }
        tokio::task::yield_now().await;
    }
    Ok(places)
}
