//! Flush: uploads a spooled block to the object store and commits it to the catalog.
//!
//! ```text
//! 1 cut, build        Shard::build_cut             a crash leaves nothing
//! 2 Announce          the ring                     a crash leaves an announcement: withdrawn later
//! 3 upload, verify    Flusher::flush_oldest        a crash leaves an orphan: collected later
//! 4 AddBlock          the ring                     committed or not; a lost reply is looked up in the catalog
//! 5 drop, purge       the tail, then the log       a crash only delays freeing space
//! ```
//! One flush of a shard at a time, oldest first: the catalog accepts ranges only in order.

use std::sync::Arc;

use block::SectionSummary;
use catalog::{
    BlockExtent, BlockRecord, CatalogError, CatalogView, Command, LogRange, ObjectId, ObjectRecord, SplitTraces,
};
use model::{BlockId, LogIndex, TimeCoverage};
use seeded_bugs::SeededBug;

use crate::cataloging::announcements::announce_flush;
use crate::cataloging::catalog_client::CatalogClient;
use crate::error::{Error, Result};
use crate::live::shard_state::{CutOutcome, Shard};
use crate::live::spool::{SectionTraces, SpooledBlock};
use crate::read::blocks::Blocks;
use crate::read::blocks::shared_traces::{FILTERS_READ_MAX, neighbours};
use crate::store::Store;
use crate::store::circuit_breaker::CircuitBreakerReader;

/// Uploads one shard's spooled blocks.
#[derive(Clone)]
pub struct Flusher {
    pub shard: Arc<Shard>,
    pub store: Store,
    /// The catalog that records the uploaded blocks.
    pub catalog: Arc<dyn CatalogClient>,
    /// For finding traces that the new block shares with existing ones.
    pub blocks: Arc<Blocks>,
    /// The reader whose circuit breaker is notified of each successful upload.
    pub reads: Arc<CircuitBreakerReader>,
    /// Generates block ids.
    pub new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
}

impl std::fmt::Debug for Flusher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Flusher")
            .field("group", &self.shard.group())
            .finish_non_exhaustive()
    }
}

impl Flusher {
    /// Cuts the head and builds its block, off the async runtime. Returns whether there was anything to cut. A range
    /// without spans is covered at once, unless earlier blocks wait for their upload; then the next cut includes it.
    pub async fn cut(&self) -> Result<bool> {
        let shard = Arc::clone(&self.shard);
        let outcome = tokio::task::spawn_blocking(move || shard.build_cut());
        match outcome.await.expect("building a block does not panic")? {
            CutOutcome::Nothing => Ok(false),
            CutOutcome::Built(_) => Ok(true),
            CutOutcome::Empty(range) => {
                if self.shard.head().spooled_blocks() == 0 {
                    self.add(range, None, Vec::new()).await?;
                }
                Ok(true)
            }
        }
    }

    /// The catalog's watermark, if it is ahead of the log's flushed mark. The caller proposes it, so that the log can
    /// be purged.
    pub fn purgeable_to(&self) -> Option<LogIndex> {
        let covered = match self.shard.head().oldest_spooled() {
            Some(block) if seeded_bugs::is(SeededBug::PurgeBeforeCatalog) => block.range().to,
            _ => self.catalog.view().watermark(self.shard.group())?,
        };
        (covered > self.shard.covered()).then_some(covered)
    }

    /// Uploads the oldest spooled block and adds it to the catalog. Returns the new watermark; `None` if no block was
    /// waiting.
    ///
    /// Errors leave everything as it was, except perhaps for an orphan object; call again. Cancel: the same.
    #[boxed::future]
    pub async fn flush_oldest(&self) -> Result<Option<LogIndex>> {
        let Some(block) = self.shard.head().oldest_spooled() else {
            return Ok(None);
        };
        let range = block.range();
        if let Some(watermark) = self.catalog.view().watermark(range.group)
            && watermark >= range.to
        {
            // An earlier attempt was committed, but its reply was lost.
            self.shard.covered_to(watermark);
            return Ok(Some(watermark));
        }
        let id = self.announce(&block).await?;
        let key = Store::flushed_key(range, id);
        let bytes = block.summary().bytes;
        // A retry after a finished upload, even one whose reply was lost, does not upload again.
        let found = match block.mark_sent() {
            true => self.store.find(&key, bytes).await?,
            false => None,
        };
        let etag = match found {
            Some(etag) => etag,
            None => self.store.upload_file(&key, block.path(), bytes).await?,
        };
        self.reads.record_response();
        let sections = &block.summary().sections;
        let index_end = sections.iter().map(|section| section.index.end).max();
        let object = ObjectRecord {
            id,
            path: Arc::from(key),
            bytes,
            // The footer follows the last index section to the end of the object.
            footer: (index_end.unwrap_or(0)..bytes).into(),
            checksum: block.checksum(),
            etag,
        };
        let records = self.records(&block, id).await?;
        self.add(range, Some(object), records).await?;
        Ok(Some(range.to))
    }

    /// Advances the watermark of a sealed log to `last` when its remaining entries hold no spans. Does nothing while a
    /// block awaits upload, or once another node leads.
    pub async fn cover_remainder(&self, last: LogIndex) -> Result<()> {
        let group = self.shard.group();
        let from = self.catalog.view().watermark(group).unwrap_or(last);
        if from >= last || !self.shard.is_fully_flushed() {
            return Ok(());
        }
        let to = last;
        self.add(LogRange { group, from, to }, None, Vec::new()).await
    }

    /// Announces the name under which the block will be uploaded. A block that waited for half a day is renamed,
    /// because the catalog refuses old names.
    async fn announce(&self, block: &SpooledBlock) -> Result<ObjectId> {
        let object = block.object();
        match announce_flush(&*self.catalog, object).await {
            Err(Error::Refused(CatalogError::NameTooOld { .. })) => {}
            announced => return announced.map(|()| object),
        }
        let object = ObjectId((self.new_block_id)());
        announce_flush(&*self.catalog, object).await?;
        block.rename(object);
        Ok(object)
    }

    async fn records(&self, block: &SpooledBlock, object: ObjectId) -> Result<Vec<BlockRecord>> {
        let view = self.catalog.view();
        let sections = &block.summary().sections;
        if sections.len() > 1 {
            let near = sections.iter().enumerate().filter_map(|(position, section)| {
                let traces = block.section_traces(position)?;
                Some(neighbours(&view, &section.tenant, &traces.joined_times, traces.hashes))
                    .filter(|near| near.len() <= FILTERS_READ_MAX)
            });
            let near = near.flatten().collect();
            self.blocks.prefetch_trace_filters(&view, near).await;
        }
        let mut records = Vec::new();
        for (position, section) in block.summary().sections.iter().enumerate() {
            let Some(traces) = block.section_traces(position).filter(|_| section.traces.is_some()) else {
                continue;
            };
            let listed = split_traces_of_section(&self.blocks, &view, section, traces).await?;
            let id = (self.new_block_id)();
            self.blocks.cache_trace_filter(id, block, section).await;
            records.extend(record_of_section(section, id, object, listed));
        }
        Ok(records)
    }

    async fn add(&self, range: LogRange, object: Option<ObjectRecord>, records: Vec<BlockRecord>) -> Result<()> {
        let command = Command::AddBlock {
            group: range.group,
            from: range.from,
            to: range.to,
            object,
            records,
        };
        let outcome = self.catalog.change(command).await;
        let covered = self.catalog.view().watermark(range.group).unwrap_or_default();
        if covered >= range.to || seeded_bugs::is(SeededBug::FlushUnconfirmed) {
            self.shard.covered_to(covered.max(range.to));
            return Ok(());
        }
        // Committed but not visible, although the catalog client guarantees that its view includes its own changes.
        outcome.and_then(|_| Err(Error::Ring("a committed catalog change is not visible".to_owned())))
    }
}

/// Finds the traces of a new block that may also be elsewhere: in blocks within an hour, in another row group, or
/// anywhere if a span lasts long enough. Also returns the block's extent.
pub async fn split_traces_of_section(
    blocks: &Blocks,
    view: &CatalogView,
    section: &SectionSummary,
    traces: &SectionTraces,
) -> Result<(SplitTraces, BlockExtent)> {
    let others = neighbours(view, &section.tenant, &traces.joined_times, traces.hashes);
    let mut shared = blocks.find_shared(view, others, &traces.ids).await?;
    shared.add(section.split_traces.iter().copied(), &TimeCoverage::default());
    shared.add(traces.long.iter().copied(), &traces.times);
    Ok(shared.into_record(traces.extent()))
}

/// The catalog's record of one tenant's section of a block; `None` if the section is empty.
pub fn record_of_section(
    section: &SectionSummary,
    id: BlockId,
    object: ObjectId,
    (split_traces, extent): (SplitTraces, BlockExtent),
) -> Option<BlockRecord> {
    let (min_trace, max_trace) = section.traces?;
    Some(BlockRecord {
        id,
        tenant: section.tenant.clone(),
        object,
        row_groups: section.row_groups.clone(),
        bloom: section.bloom.clone().into(),
        index: section.index.clone().into(),
        bytes: section.data.end - section.data.start,
        spans: section.totals.spans,
        traces: section.totals.traces,
        min_unix_nanos: section.totals.min_start,
        max_unix_nanos: section.totals.max_end.max(section.totals.max_start),
        min_trace,
        max_trace,
        level: 0,
        split_traces,
        extent,
        source: None,
        created_unix_nanos: 0,
    })
}
