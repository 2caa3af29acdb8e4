//! Builds merged trace-id indexes when a lookup would have to read many blocks of a tenant one by one.
//!
//! With them a lookup reads one small page per index instead of the index and filter of every block. Losing an index
//! only slows lookups, and a lookup still checks in the catalog that an indexed block exists (`search::trace`).
//!
//! [`choose`] picks the blocks: pure. [`Indexer`] builds the index:
//!
//! ```text
//! coverage (directories) ─► choose ─► trace ids of new blocks, pages of old indexes ─► a scratch file
//!                                             PutTraceIndex{old, new} ◄─ Announce, upload ◄─┘
//! ```
//!
//! Invariants:
//! - Indexes grow by doubling: a new index absorbs those that are not larger than itself. So a tenant has few, and a
//!   trace id is written about once per doubling. It is read from its block once.
//! - Memory holds only the trace ids of new blocks, however many traces the tenant has. [`TRACE_INDEXES_MAX`] indexes
//!   of [`INDEX_ENTRIES_MAX`] entries hold seventeen billion traces.
//! - Concurrent indexers need no coordination: [`Command::PutTraceIndex`] is all or nothing.
//! - A crash or an error between any two steps leaves at most an orphan object, which [`crate::garbage_collector`]
//!   deletes.
//!
//! Out of scope: the format of an index ([`block::trace_index`]), when the indexer runs (`server`).

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use block::trace_index::{BLOCKS_MAX, ENTRIES_MAX, INDEX_ENTRIES_MAX, TraceIndexWriter};
use catalog::{
    BlockRecord, CatalogError, CatalogView, Command, ObjectId, ObjectRecord, TRACE_INDEXES_MAX, TraceIndexRecord,
};
use model::{BlockId, TenantId};
use parking_lot::Mutex;

use crate::blocks::{Blocks, location_of};
use crate::catalog_client::CatalogClient;
use crate::error::{Error, Result};
use crate::housekeeping::{HousekeepingMetrics, count};
use crate::scratch::ScratchFile;
use crate::store::Store;

/// The number of unindexed blocks that triggers an index. Fewer are read concurrently: two small reads each, or none if
/// cached, as this node's own flushes are.
pub const UNCOVERED_MAX: usize = 16;

/// Memory per trace of a new block while its index is built, including space for sorting.
const ENTRY_BYTES: u64 = 16;

/// An existing index and its live blocks.
#[derive(Debug, Clone)]
pub struct ExistingIndex {
    pub object: ObjectId,
    /// The blocks of the catalog that the index covers.
    pub blocks: Vec<Arc<BlockRecord>>,
}

/// An index to be built, and the indexes that it replaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlannedIndex {
    /// The indexes that it replaces.
    pub old: Vec<ObjectId>,
    /// The blocks to cover; empty if old indexes are only dropped.
    pub blocks: Vec<Arc<BlockRecord>>,
}

/// Chooses the blocks of a tenant that get an index; `None` if no work is needed. Takes at most `new_entries_max`
/// traces of unindexed blocks, which must fit in memory.
pub fn choose(blocks: &[Arc<BlockRecord>], indexes: &[ExistingIndex], new_entries_max: u64) -> Option<PlannedIndex> {
    let covered: HashSet<BlockId> = indexes
        .iter()
        .flat_map(|index| &index.blocks)
        .map(|record| record.id)
        .collect();
    let mut uncovered: Vec<_> = blocks.iter().filter(|record| !covered.contains(&record.id)).collect();
    let mut choice = PlannedIndex {
        old: indexes
            .iter()
            .filter(|index| index.blocks.is_empty())
            .map(|index| index.object)
            .collect(),
        blocks: Vec::new(),
    };
    if uncovered.len() < UNCOVERED_MAX {
        return (!choice.old.is_empty()).then_some(choice);
    }
    // Small blocks first, because each block saves a lookup the same reads.
    // Blocks that do not fit into memory wait for the next index.
    uncovered.sort_by_key(|record| (entries(record), record.id));
    let mut planned = IndexSize::default();
    for record in uncovered {
        if (planned.blocks == 0 || planned.entries + entries(record) <= new_entries_max)
            && planned.take(1, entries(record))
        {
            choice.blocks.push(Arc::clone(record));
        }
    }
    let size = |index: &ExistingIndex| index.blocks.iter().map(|record| entries(record)).sum::<u64>();
    let mut smaller: Vec<_> = indexes.iter().filter(|index| !index.blocks.is_empty()).collect();
    smaller.sort_by_key(|index| (size(index), index.object));
    for index in smaller {
        if size(index) > planned.entries || !planned.take(index.blocks.len(), size(index)) {
            break;
        }
        choice.old.push(index.object);
        choice.blocks.extend(index.blocks.iter().map(Arc::clone));
    }
    choice.blocks.sort_by_key(|record| record.id);
    // Checked before the work is done, because the catalog would refuse one more index.
    let is_within_limit = indexes.len() - choice.old.len() < TRACE_INDEXES_MAX;
    is_within_limit.then_some(choice)
}

/// The blocks and entries assigned to the planned index.
#[derive(Debug, Default)]
struct IndexSize {
    blocks: usize,
    entries: u64,
}

impl IndexSize {
    fn take(&mut self, blocks: usize, entries: u64) -> bool {
        let fits = self.blocks + blocks <= BLOCKS_MAX && self.entries + entries <= INDEX_ENTRIES_MAX;
        if fits {
            self.blocks += blocks;
            self.entries += entries;
        }
        fits
    }
}

/// The index entries of a block. A trace that covers several row groups has one in each.
fn entries(record: &BlockRecord) -> u64 {
    record.traces + u64::from(record.row_groups.end.saturating_sub(record.row_groups.start))
}

/// The result of one indexing run for a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// No index was needed.
    Nothing,
    /// A new index over `blocks` blocks replaced `replaced` others.
    Indexed { blocks: usize, replaced: usize },
    /// Indexes without any live block were dropped.
    Dropped(usize),
    /// A concurrent change of the catalog won.
    Lost,
}

/// Builds trace-id indexes.
#[derive(Clone)]
pub struct Indexer {
    pub store: Store,
    pub catalog: Arc<dyn CatalogClient>,
    pub blocks: Arc<Blocks>,
    /// Generates version 7 UUIDs.
    pub new_block_id: Arc<dyn Fn() -> BlockId + Send + Sync>,
    /// The directory for indexes before their upload.
    pub scratch_dir: PathBuf,
    /// Memory for trace ids while an index is built; exceeded only if a single block has more.
    pub memory: u64,
    pub metrics: Arc<HousekeepingMetrics>,
    /// Blocks whose traces could not be read. Lookups read them one by one.
    pub damaged: Arc<Mutex<HashSet<BlockId>>>,
}

impl std::fmt::Debug for Indexer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Indexer").finish_non_exhaustive()
    }
}

impl Indexer {
    /// Builds an index for the tenant if one is needed. Also loads the directories of its indexes into the cache that
    /// lookups use.
    ///
    /// Errors: nothing has changed; an orphan object may be left. Cancel: the same.
    pub async fn run(&self, tenant: &TenantId) -> Result<Outcome> {
        let view = self.catalog.view();
        let indexes = self.coverage(&view, tenant).await?;
        let blocks: Vec<_> = {
            let mut damaged = self.damaged.lock();
            damaged.retain(|id| view.block(*id).is_some());
            let is_intact = |record: &&Arc<BlockRecord>| !damaged.contains(&record.id);
            view.blocks_of(tenant).filter(is_intact).map(Arc::clone).collect()
        };
        let entries_max = (self.memory / ENTRY_BYTES).min(ENTRIES_MAX as u64);
        let Some(plan) = choose(&blocks, &indexes, entries_max) else {
            return Ok(Outcome::Nothing);
        };
        let new = self.write_index(&view, tenant, &plan).await?;
        let PlannedIndex { old, .. } = plan;
        let replaced = old.len();
        let outcome = match &new {
            Some(new) => Outcome::Indexed {
                blocks: new.blocks as usize,
                replaced,
            },
            None => Outcome::Dropped(replaced),
        };
        if new.is_none() && old.is_empty() {
            return Ok(Outcome::Nothing);
        }
        let object = new.as_ref().map(|new| new.object.id);
        let tenant = tenant.clone();
        match self.catalog.change(Command::PutTraceIndex { tenant, old, new }).await {
            Ok(_) => {}
            // The reply may have been lost; the catalog shows whether the index was added.
            Err(_) if object.is_some_and(|object| self.catalog.view().knows_object(object)) => {}
            Err(Error::Refused(CatalogError::NoSuchIndex { .. } | CatalogError::NothingToIndex { .. })) => {
                return Ok(Outcome::Lost);
            }
            Err(error) => return Err(error),
        }
        if object.is_some() {
            count(&self.metrics.trace_indexes_written, 1);
        }
        Ok(outcome)
    }

    /// The tenant's indexes, with their blocks that are still in the catalog. A damaged index covers nothing.
    async fn coverage(&self, view: &CatalogView, tenant: &TenantId) -> Result<Vec<ExistingIndex>> {
        let mut indexes = Vec::new();
        for record in view.trace_indexes_of(tenant) {
            let blocks = match self.blocks.open_index(record).await {
                Ok(index) => {
                    let covered = view.blocks_of(tenant).filter(|block| index.number_of(block).is_some());
                    covered.map(Arc::clone).collect()
                }
                Err(error) if error.damaged_object().is_some() => {
                    tracing::error!(
                        error = &error as &dyn std::error::Error,
                        "a trace index is damaged; it is replaced"
                    );
                    Vec::new()
                }
                Err(error) => return Err(error),
            };
            let object = record.object.id;
            indexes.push(ExistingIndex { object, blocks });
        }
        Ok(indexes)
    }

    /// Writes and uploads an index; `None` if no block is left to cover. Blocks that an old index covers are not read.
    pub async fn write_index(
        &self,
        view: &CatalogView,
        tenant: &TenantId,
        plan: &PlannedIndex,
    ) -> Result<Option<TraceIndexRecord>> {
        let mut writer = TraceIndexWriter::new(tenant);
        let mut entries_by_block = BTreeMap::new();
        let mut new: Vec<&Arc<BlockRecord>> = plan.blocks.iter().collect();
        for record in view
            .trace_indexes_of(tenant)
            .filter(|index| plan.old.contains(&index.object.id))
        {
            // A damaged index covers nothing, so its blocks are read.
            let Ok(index) = self.blocks.open_index(record).await else {
                continue;
            };
            let mut kept = HashSet::new();
            new.retain(|block| match index.number_of(block) {
                Some(number) => {
                    kept.insert(number);
                    entries_by_block.insert(block.id, entries(block));
                    false
                }
                None => true,
            });
            if !kept.is_empty() {
                writer.add_index(index.index(), |number| kept.contains(&number))?;
            }
        }
        for record in new {
            match self.add(view, record, &mut writer).await {
                Ok(()) => {
                    entries_by_block.insert(record.id, entries(record));
                }
                Err(error) if error.damaged_object().is_some() => {
                    tracing::error!(
                        error = &error as &dyn std::error::Error,
                        block = %record.id,
                        "the traces of a damaged block cannot be indexed"
                    );
                    self.damaged.lock().insert(record.id);
                }
                Err(error) => return Err(error),
            }
        }
        if entries_by_block.is_empty() {
            return Ok(None);
        }
        let id = ObjectId((self.new_block_id)());
        let (file, sink) = ScratchFile::create(self.scratch_dir.join(format!("{}.parquet", id.0)))?;
        let runtime = tokio::runtime::Handle::current();
        let writing = tokio::task::spawn_blocking(move || runtime.block_on(writer.write(sink)));
        let (sink, directory, bytes) = writing.await.expect("writing an index does not panic")?;
        let checksum = file.finish(sink)?;
        self.catalog.change(Command::Announce { object: id }).await?;
        let key = Store::trace_index_key(tenant, id.0);
        let etag = self.store.upload_file(&key, file.path(), bytes).await?;
        Ok(Some(TraceIndexRecord {
            tenant: tenant.clone(),
            object: ObjectRecord {
                id,
                path: Arc::from(key),
                bytes,
                footer: (directory..bytes).into(),
                checksum,
                etag,
            },
            blocks: u32::try_from(entries_by_block.len()).unwrap_or(u32::MAX),
            entries: entries_by_block.values().sum(),
            hashes: None,
        }))
    }

    async fn add(&self, view: &CatalogView, record: &BlockRecord, writer: &mut TraceIndexWriter) -> Result<()> {
        let open = self.blocks.open(view, record).await?;
        Ok(writer.add(open.block(), &location_of(record)).await?)
    }
}
