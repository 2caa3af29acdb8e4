//! Opens blocks, their Bloom filters and the indexes over them, through the metadata pool of the [`Caches`].
//!
//! Invariants: entries are keyed by the id of an immutable block or index, so none goes stale; a section is checked to
//! belong to the tenant that opens it.

mod damaged_rollups;
mod keys;
pub mod shared_traces;

use std::any::Any;
use std::path::Path as FilePath;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use block::trace_index::{Place, TraceIndex};
use block::word_index::WordIndex;
use block::{Block, BlockIndex, RangeReader, SectionLocation, SectionSummary, TraceFilter};
use catalog::{BlockRecord, CatalogView, IndexRecord, ObjectId, ObjectRecord};
use counts::TenantRules;
use hashbrown::{HashMap, HashSet};
use model::{BlockId, TenantId, TraceId};
use parking_lot::Mutex;

use self::damaged_rollups::DamagedRollups;
use self::keys::{OpenBlockKey, TraceFilterKey, TraceIndexKey, WordIndexKey};
use crate::error::{Error, Result};
use crate::live::spool::{SpoolReader, SpooledBlock};
use crate::read::aligned_reader::AlignedReader;
use crate::read::cache::{Caches, CatalogContents};
use crate::store::Store;
use crate::store::range_cache::Objects;

/// The traces that a reader will look for in a block's filter.
#[derive(Debug, Clone, Copy)]
pub enum Probes<'a> {
    Any,
    /// The filter may accept every other trace, in every row group.
    Only(&'a [TraceId]),
}

impl<'a> Probes<'a> {
    pub const NONE: Self = Self::Only(&[]);

    /// The traces, if they need only a small part of the block's filter.
    fn if_few(self, record: &BlockRecord) -> Option<&'a [TraceId]> {
        match self {
            Self::Only(traces) if traces.len() <= TraceFilter::probes_max(record.traces) => Some(traces),
            _ => None,
        }
    }
}

/// One tenant's section of a block, ready to be searched.
#[derive(Debug, Clone)]
pub struct OpenBlock {
    block: Block,
    /// Empty after [`Blocks::open_for_scan`], until a reader needs it.
    trace_filter: Arc<tokio::sync::OnceCell<Arc<TraceFilter>>>,
    /// Stands in for the filter, and knows the traces of [`Blocks::open_for`].
    partial_filter: Arc<TraceFilter>,
    /// The cache's entry, if this is a copy of it with a partial filter. It keeps that entry in use.
    _original: Option<Arc<OpenBlock>>,
    location: SectionLocation,
    reader: Arc<dyn RangeReader>,
    attachment: Arc<OnceLock<Box<dyn Any + Send + Sync>>>,
    memory_bytes: usize,
    charge: Arc<Mutex<Option<Weak<dyn Any + Send + Sync>>>>,
    /// Keeps the file of a spooled block from being deleted.
    spooled: Option<Arc<SpooledBlock>>,
}

impl OpenBlock {
    pub fn block(&self) -> &Block {
        &self.block
    }

    pub fn index(&self) -> &Arc<BlockIndex> {
        self.block.index()
    }

    /// The Bloom filter of trace ids, if it has been read.
    pub fn trace_filter(&self) -> Option<&Arc<TraceFilter>> {
        self.trace_filter.get()
    }

    /// As much of the filter as has been read.
    pub fn known_filter(&self) -> &Arc<TraceFilter> {
        self.trace_filter().unwrap_or(&self.partial_filter)
    }

    /// Reads the Bloom filter of trace ids, once.
    pub async fn load_trace_filter(&self) -> Result<&Arc<TraceFilter>> {
        let read = || async {
            let traces = self.index().totals().traces;
            Ok(Arc::new(
                TraceFilter::read(&self.reader, self.block.object(), self.location.bloom.clone(), traces).await?,
            ))
        };
        self.trace_filter.get_or_try_init(read).await
    }

    /// The row groups that may hold a trace. Without the filter, that may be all of them.
    pub fn groups_of_trace(&self, trace: &TraceId) -> std::ops::Range<usize> {
        self.known_filter().groups_of_trace(self.index(), trace)
    }

    /// Whether the block is still in the spool; after its upload it is read under another name.
    pub fn is_spooled(&self) -> bool {
        self.spooled.is_some()
    }

    /// State that a reader derives from this block, evicted together with it. The reader bounds its size.
    ///
    /// Panics: if the block has an attachment of another type.
    pub fn attachment<T: Any + Default + Send + Sync>(&self) -> &T {
        let attachment = self.attachment.get_or_init(|| Box::new(T::default()));
        attachment.downcast_ref().expect("a block has one type of attachment")
    }

    /// The memory of the index and of the whole filter, as far as they may ever be decoded.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The charge for this block's memory, which all its readers share: the one that a reader holds already, or else a new one.
    pub fn shared_charge<T: Any + Send + Sync, E>(
        &self,
        new: impl FnOnce() -> std::result::Result<T, E>,
    ) -> std::result::Result<Arc<dyn Any + Send + Sync>, E> {
        let mut shared = self.charge.lock();
        if let Some(charge) = shared.as_ref().and_then(Weak::upgrade) {
            return Ok(charge);
        }
        let charge: Arc<dyn Any + Send + Sync> = Arc::new(new()?);
        *shared = Some(Arc::downgrade(&charge));
        Ok(charge)
    }

    /// Whether the block may contain the trace.
    pub fn may_contain_trace(&self, trace: &TraceId) -> bool {
        !self.groups_of_trace(trace).is_empty()
    }
}

fn section_reader(reader: &Arc<dyn RangeReader>, view: &CatalogView, record: &BlockRecord) -> Arc<dyn RangeReader> {
    let object_bytes = view.object(record.object).map_or(0, |object| object.bytes);
    AlignedReader::for_section(reader, record.bytes + record.index.length, object_bytes)
}

fn memory_bytes_of(index: &BlockIndex) -> usize {
    // The index's own estimate leaves out its fixed part and its attribute columns, each of which it names twice.
    let columns = index.schema().attributes().len() * 160;
    index.memory_bytes() + TraceFilter::bytes_for(index.totals().traces) + columns + 2048
}

/// An open merged trace-id index.
#[derive(Debug)]
pub struct OpenIndex {
    index: TraceIndex,
    /// The index's number for each block, keyed by the block's object and the offset of its index section.
    numbers: HashMap<(ObjectId, u64), u32>,
}

impl OpenIndex {
    /// The underlying index, for merging into a new one.
    pub(crate) fn index(&self) -> &TraceIndex {
        &self.index
    }

    /// The block's number in the results of [`OpenIndex::find`]; `None` if the index does not cover the block.
    pub fn number_of(&self, record: &BlockRecord) -> Option<u32> {
        self.numbers.get(&(record.object, record.index.offset)).copied()
    }

    /// The object and the offset of the index section of each block that the index was built from.
    pub(crate) fn sections(&self) -> impl Iterator<Item = (ObjectId, u64)> {
        self.numbers.keys().copied()
    }

    /// The row groups that may hold a trace; takes one small read. Some of their blocks may have left the catalog.
    pub async fn find(&self, trace: &TraceId) -> Result<Vec<Place>> {
        Ok(self.index.find(trace).await?)
    }

    /// The byte range of a row group, so that it can be fetched before its block is open.
    pub fn row_group(&self, place: Place) -> Option<std::ops::Range<u64>> {
        let block = self.index.blocks().get(place.block as usize)?;
        block.row_groups.get(place.row_group as usize).cloned()
    }
}

#[derive(Debug)]
pub struct Blocks {
    store: Store,
    pub(crate) reader: Arc<dyn RangeReader>,
    /// Reads the inputs of merges.
    bulk_reader: Arc<dyn RangeReader>,
    spool: Arc<dyn RangeReader>,
    pub(crate) caches: Arc<Caches>,
    /// Finds an evicted block that a query holds, and is charged for. Otherwise each query of a screen would open its own copy.
    in_use: Mutex<HashMap<BlockId, Weak<OpenBlock>>>,
    /// If this node leads the ring, it replaces these indexes.
    pub(crate) damaged_word_indexes: Mutex<HashSet<ObjectId>>,
    pub(crate) damaged_rollups: DamagedRollups,
    /// Any node takes these out of the catalog.
    pub(crate) damaged_long_traces: Mutex<HashSet<ObjectId>>,
    damaged_filters: AtomicU64,
    pub(crate) rules: TenantRules,
}

impl Blocks {
    /// Opens the blocks in `store` and in the spool directory.
    pub fn new(store: Store, reader: Arc<dyn RangeReader>, spool_dir: &FilePath, caches: Arc<Caches>) -> Self {
        Self {
            store,
            bulk_reader: Arc::clone(&reader),
            reader,
            spool: Arc::new(SpoolReader::new(spool_dir)),
            caches,
            in_use: Mutex::default(),
            damaged_word_indexes: Mutex::default(),
            damaged_rollups: DamagedRollups::default(),
            damaged_long_traces: Mutex::default(),
            damaged_filters: AtomicU64::new(0),
            rules: TenantRules::default(),
        }
    }

    /// Merges and rewrites count requests and calls by these rules.
    #[must_use]
    pub fn with_rules(self, rules: TenantRules) -> Self {
        Self { rules, ..self }
    }

    /// Merges read their inputs through this reader.
    #[must_use]
    pub fn with_bulk_reader(self, bulk_reader: Arc<dyn RangeReader>) -> Self {
        Self { bulk_reader, ..self }
    }

    /// [`Blocks::open`] for a reader of all row groups.
    pub(crate) async fn open_for_merge(&self, view: &CatalogView, record: &BlockRecord) -> Result<Arc<OpenBlock>> {
        let mut open = OpenBlock::clone(&*self.open(view, record).await?);
        open.block = open.block.with_reader(section_reader(&self.bulk_reader, view, record));
        Ok(Arc::new(open))
    }

    /// The block, if it is already open with its filter.
    pub fn cached(&self, id: BlockId) -> Option<Arc<OpenBlock>> {
        self.caches
            .get(&OpenBlockKey(id))
            .filter(|open| open.trace_filter().is_some())
    }

    /// Opens a trace-id index from the catalog: one read, or none if it is cached.
    pub async fn open_index(&self, record: &IndexRecord) -> Result<Arc<OpenIndex>> {
        let load = async {
            let path = self.store.path(&record.object.path);
            let footer = record.object.footer;
            let range = footer.offset..footer.end().unwrap_or(record.object.bytes);
            let reader = Arc::clone(&self.reader);
            let index = TraceIndex::open(reader, path.as_ref(), range, &record.tenant).await?;
            let numbers = (0..).zip(index.blocks()).filter_map(|(number, block)| {
                let object = Store::object_of_key(&block.object)?;
                Some(((object, block.location.index.start), number))
            });
            let numbers = numbers.collect();
            Ok(Arc::new(OpenIndex { index, numbers }))
        };
        self.caches.get_or_load(TraceIndexKey(record.object.id), load).await
    }

    /// Opens a tenant's word index: one read, or none if it is cached.
    pub async fn open_word_index(&self, tenant: &TenantId, object: &ObjectRecord) -> Result<Arc<WordIndex>> {
        let load = async {
            let (path, offset) = (self.store.path(&object.path), object.footer.offset);
            let index = WordIndex::open(&self.reader, path.as_ref(), offset..object.bytes).await?;
            if index.tenant() != tenant {
                let object = path.as_ref().into();
                return Err(block::Error::WrongTenant { object, offset }.into());
            }
            Ok(Arc::new(index))
        };
        self.caches.get_or_load(WordIndexKey(object.id), load).await
    }

    /// Records a failed read of a word index, and returns whether the index is damaged.
    pub(crate) fn note_word_index_error(&self, index: ObjectId, error: &Error) -> bool {
        let is_damaged = error.damaged_object().is_some();
        if is_damaged && self.damaged_word_indexes.lock().insert(index) {
            let error = error as &dyn std::error::Error;
            tracing::error!(
                error,
                "a word index is damaged; its blocks are scanned until it is replaced"
            );
        }
        is_damaged
    }

    /// Reads a byte range of a block's object, without verifying checksums.
    pub async fn read_raw(
        &self,
        view: &CatalogView,
        record: &BlockRecord,
        range: std::ops::Range<u64>,
    ) -> Result<(Arc<str>, bytes::Bytes)> {
        let path: Arc<str> = self.path_of(view, record)?.as_ref().into();
        let mut parts = self.reader.read(&path, std::slice::from_ref(&range)).await?;
        let bytes = parts.pop().unwrap_or_default();
        Ok((path, bytes))
    }

    pub(crate) fn reader_of(&self, view: &CatalogView, record: &BlockRecord) -> Arc<dyn RangeReader> {
        section_reader(&self.reader, view, record)
    }

    pub(crate) fn path_of(&self, view: &CatalogView, record: &BlockRecord) -> Result<object_store::path::Path> {
        let object = view.object(record.object);
        let object = object.ok_or_else(|| Error::Ring("block without object".to_owned()))?;
        Ok(self.store.path(&object.path))
    }

    /// Opens a block from the catalog: two small concurrent reads, or none if it is cached.
    pub async fn open(&self, view: &CatalogView, record: &BlockRecord) -> Result<Arc<OpenBlock>> {
        let open = self.open_record(view, record, true).await?;
        open.load_trace_filter().await?;
        Ok(open)
    }

    /// [`Blocks::open`] for a reader that may not need the filter of trace ids, which has several times the bytes of the index.
    pub async fn open_for_scan(&self, view: &CatalogView, record: &BlockRecord) -> Result<Arc<OpenBlock>> {
        self.open_record(view, record, false).await
    }

    /// [`Blocks::open`] with at least the part of the filter that these probes need.
    pub async fn open_for(
        &self,
        view: &CatalogView,
        record: &BlockRecord,
        probes: Probes<'_>,
    ) -> Result<Arc<OpenBlock>> {
        match probes.if_few(record) {
            None => self.open(view, record).await,
            Some([]) => self.open_for_scan(view, record).await,
            Some(_) => {
                let (open, partial_filter) = futures::try_join!(
                    self.open_for_scan(view, record),
                    self.trace_filter_for(view, record, probes)
                )?;
                Ok(Arc::new(OpenBlock {
                    partial_filter,
                    _original: Some(Arc::clone(&open)),
                    ..OpenBlock::clone(&open)
                }))
            }
        }
    }

    async fn open_record(
        &self,
        view: &CatalogView,
        record: &BlockRecord,
        needs_filter: bool,
    ) -> Result<Arc<OpenBlock>> {
        let load = async {
            if let Some(open) = self.in_use.lock().get(&record.id).and_then(Weak::upgrade) {
                return Ok(open);
            }
            let path = self.path_of(view, record)?;
            let filtered_traces = needs_filter.then_some(record.traces);
            let open = self
                .open_at(
                    &self.reader_of(view, record),
                    path.as_ref(),
                    (&location_of(record), filtered_traces),
                    &record.tenant,
                    None,
                )
                .await?;
            self.in_use.lock().insert(record.id, Arc::downgrade(&open));
            Ok(open)
        };
        self.caches.get_or_load(OpenBlockKey(record.id), load).await
    }

    /// Opens a block for one use: one read, or none if it is open. Neither reads its filters nor caches it.
    pub(crate) async fn open_without_filters(&self, view: &CatalogView, record: &BlockRecord) -> Result<Block> {
        if let Some(open) = self.caches.peek(&OpenBlockKey(record.id)) {
            return Ok(open.block.clone());
        }
        let path = self.path_of(view, record)?;
        let reader = self.reader_of(view, record);
        Ok(Block::open(reader, path.as_ref(), &location_of(record), &record.tenant).await?)
    }

    /// Opens a tenant's section of a spooled block.
    pub async fn open_spooled(&self, spooled: &Arc<SpooledBlock>, section: usize) -> Result<Arc<OpenBlock>> {
        let section = spooled.summary().sections.get(section);
        let section = section.ok_or_else(|| Error::Ring("spooled block without section".to_owned()))?;
        let location = SectionLocation::from(section);
        self.open_at(
            &self.spool,
            spooled.file_name(),
            (&location, Some(section.totals.traces)),
            &section.tenant,
            Some(Arc::clone(spooled)),
        )
        .await
    }

    /// Fetches the counts that `plan` needs of a tenant's section of a spooled block.
    pub async fn spooled_counts(
        &self,
        spooled: &SpooledBlock,
        tenant: &TenantId,
        plan: &counts::Plan,
    ) -> Result<Option<block::summary::StoredCounts>> {
        let Some(section) = spooled.summary().sections.iter().find(|one| one.tenant == *tenant) else {
            return Ok(None);
        };
        let name = spooled.file_name().into();
        Ok(block::summary::StoredCounts::read(&self.spool, &name, section.index.start, tenant, plan).await?)
    }

    /// Reads the filter too if its number of `traces` is given.
    async fn open_at(
        &self,
        reader: &Arc<dyn RangeReader>,
        path: &str,
        (location, traces): (&SectionLocation, Option<u64>),
        tenant: &TenantId,
        spooled: Option<Arc<SpooledBlock>>,
    ) -> Result<Arc<OpenBlock>> {
        let block = Block::open(Arc::clone(reader), path, location, tenant);
        let reading = traces.map(|traces| TraceFilter::read(reader, path, location.bloom.clone(), traces));
        let filters = async { futures::future::OptionFuture::from(reading).await.transpose() };
        let (block, trace_filter) = futures::try_join!(block, filters)?;
        Ok(Arc::new(OpenBlock {
            memory_bytes: memory_bytes_of(block.index()),
            charge: Arc::default(),
            block,
            trace_filter: Arc::new(tokio::sync::OnceCell::new_with(trace_filter.map(Arc::new))),
            partial_filter: Arc::default(),
            _original: None,
            location: location.clone(),
            reader: Arc::clone(reader),
            attachment: Arc::default(),
            spooled,
        }))
    }

    /// A block's Bloom filter of trace ids: one read, or none if cached. Does not open the block, whose index and other
    /// filters can take megabytes.
    pub async fn trace_filter(&self, view: &CatalogView, record: &BlockRecord) -> Result<Arc<TraceFilter>> {
        self.trace_filter_by(&self.reader_of(view, record), view, record).await
    }

    /// At least the part of [`Blocks::trace_filter`] that these probes need. Its pages are left to the caches of the reader.
    pub async fn trace_filter_for(
        &self,
        view: &CatalogView,
        record: &BlockRecord,
        probes: Probes<'_>,
    ) -> Result<Arc<TraceFilter>> {
        if let Some(wanted) = probes.if_few(record).filter(|_| !self.has_trace_filter(record.id)) {
            let path = self.path_of(view, record)?;
            let reading =
                TraceFilter::read_for(&self.reader, path.as_ref(), record.bloom.range(), record.traces, wanted);
            if let Some(partial) = Box::pin(reading).await? {
                return Ok(Arc::new(partial));
            }
        }
        self.trace_filter(view, record).await
    }

    async fn trace_filter_by(
        &self,
        reader: &Arc<dyn RangeReader>,
        view: &CatalogView,
        record: &BlockRecord,
    ) -> Result<Arc<TraceFilter>> {
        if let Some(filter) = self.cached(record.id).and_then(|open| open.trace_filter().cloned()) {
            return Ok(filter);
        }
        let load = async {
            let path = self.path_of(view, record)?;
            let filter = TraceFilter::read(reader, path.as_ref(), record.bloom.range(), record.traces).await?;
            Ok(Arc::new(filter))
        };
        self.caches.get_or_load(TraceFilterKey(record.id), load).await
    }

    /// Whether [`Blocks::trace_filter`] would be served from the cache.
    pub(crate) fn has_trace_filter(&self, id: BlockId) -> bool {
        let open = self.caches.peek(&OpenBlockKey(id));
        open.is_some_and(|open| open.trace_filter().is_some()) || self.caches.peek(&TraceFilterKey(id)).is_some()
    }

    /// Caches the filter of a block that this node has just uploaded, reading it from the spooled copy.
    pub(crate) async fn cache_trace_filter(&self, id: BlockId, spooled: &SpooledBlock, section: &SectionSummary) {
        let read = TraceFilter::read(
            &self.spool,
            spooled.file_name(),
            section.bloom.clone(),
            section.totals.traces,
        );
        if let Ok(filter) = read.await {
            self.caches.insert(TraceFilterKey(id), Arc::new(filter));
        }
    }

    /// How often a damaged block had to be assumed to hold any trace.
    pub fn damaged_filters(&self) -> u64 {
        self.damaged_filters.load(Ordering::Relaxed)
    }

    pub(crate) fn count_damaged_filter(&self) {
        self.damaged_filters.fetch_add(1, Ordering::Relaxed);
    }

    /// Evicts from all pools what was derived from blocks and objects that are not in the catalog. Returns the objects that are.
    pub fn keep_only(&self, view: &CatalogView) -> Objects {
        let objects = Objects::named(view, &self.store);
        let stored = CatalogContents {
            view,
            objects: &objects,
        };
        self.caches.keep_only(&stored);
        self.in_use.lock().retain(|_, open| open.strong_count() > 0);
        self.damaged_rollups.keep_only(&stored);
        self.damaged_word_indexes.lock().retain(|id| stored.has_object(*id));
        objects
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Bytes in the metadata pool.
    #[cfg(test)]
    pub(crate) fn cached_bytes(&self) -> u64 {
        self.caches.pool_usage(crate::read::cache::Pool::Metadata).bytes
    }
}

/// The byte ranges of a block's index and filters in its object.
pub(crate) fn location_of(record: &BlockRecord) -> SectionLocation {
    SectionLocation {
        index: record.index.range(),
        bloom: record.bloom.range(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, START, tenant};

    #[tokio::test]
    async fn readers_share_a_block_that_does_not_fit_into_the_cache() {
        let fixture = Fixture::new();
        fixture.flush(&[(&tenant("a"), &[(1, 1, START)])]).await;
        let blocks = Blocks::new(
            fixture.store.clone(),
            Arc::clone(&fixture.blocks.reader),
            fixture.dir.path(),
            Caches::with_pools_of(8),
        );
        let view = fixture.view();
        let record = view.blocks().next().unwrap();

        let first = blocks.open_for_scan(&view, record).await.unwrap();
        blocks.keep_only(&view);
        let second = blocks.open(&view, record).await.unwrap();
        assert_eq!(blocks.cached_bytes(), 0);
        assert!(Arc::ptr_eq(first.index(), second.index()));

        drop([first, second]);
        blocks.keep_only(&view);
        assert!(blocks.in_use.lock().is_empty());
    }
}
