//! An immutable snapshot of the catalog, identified by its revision.
//!
//! The maps are persistent: a change copies the paths to the entries that it touches, and shares everything else with
//! the snapshots that readers still hold.

use std::sync::Arc;

use model::{BlockId, LogIndex, TenantId};
use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};

use super::{
    ANNOUNCED_MAX, BlockRecord, GroupKey, IndexKind, IndexRecord, ObjectId, ObjectRecord, SplitTraces, Tombstones,
};

/// Encoded size of a block's and its object's records, without lists.
const RECORD_BYTES: usize = 400;

/// The catalog at one revision.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CatalogView {
    pub(super) revision: u64,
    pub(super) watermarks: Map<GroupKey, LogIndex>,
    pub(super) tenants: Map<TenantId, TenantBlocks>,
    pub(super) objects: Map<ObjectId, LiveObject>,
    pub(super) pending: Map<ObjectId, PendingObject>,
    /// Objects that are about to be uploaded, or were uploaded and never added.
    pub(super) announced: Set<ObjectId>,
    /// The tenant of each block.
    pub(super) tenant_of: Map<BlockId, TenantId>,
    /// The tenant of each trace-id index.
    pub(super) index_tenants: Map<ObjectId, TenantId>,
    pub(super) tombstones: Arc<[Arc<Tombstones>]>,
}

/// An object that contains at least one live block.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct LiveObject {
    pub(super) record: Arc<ObjectRecord>,
    /// The number of live blocks in the object.
    pub(super) blocks: usize,
}

/// The blocks of one tenant.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TenantBlocks {
    pub(super) blocks: Map<BlockId, Arc<BlockRecord>>,
    /// The same blocks by [`end_key`].
    by_end: Map<(u64, BlockId), Arc<BlockRecord>>,
    pub(super) indexes: Map<ObjectId, Arc<IndexRecord>>,
}

/// An unreferenced object that may be deleted after its grace period.
#[derive(Debug, Clone, PartialEq)]
pub struct PendingObject {
    pub object: Arc<ObjectRecord>,
    /// Ring time before which a query may still read the object.
    pub not_before_unix_nanos: u64,
}

impl CatalogView {
    /// Whether the catalog knows of any object that is, or may still be, in the object store.
    pub fn names_objects(&self) -> bool {
        !(self.objects.is_empty() && self.pending.is_empty() && self.index_tenants.is_empty())
    }

    /// The revision, which increases with every change but one of tombstones.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The index up to which blocks cover the generation's log; `None` if the generation is not open or was retired.
    pub fn watermark(&self, group: GroupKey) -> Option<LogIndex> {
        self.watermarks.get(&group).copied()
    }

    /// All open generations, with their watermarks.
    pub fn watermarks(&self) -> impl Iterator<Item = (GroupKey, LogIndex)> {
        self.watermarks.iter().map(|(group, watermark)| (*group, *watermark))
    }

    /// Tenants that have blocks.
    pub fn tenants(&self) -> impl Iterator<Item = (&TenantId, &TenantBlocks)> {
        self.tenants.iter()
    }

    /// All blocks, by tenant and then oldest id first.
    pub fn blocks(&self) -> impl Iterator<Item = &Arc<BlockRecord>> {
        self.tenants.values().flat_map(|blocks| blocks.iter())
    }

    /// The blocks of a tenant, oldest id first.
    pub fn blocks_of<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Arc<BlockRecord>> + use<'a> {
        self.tenants.get(tenant).into_iter().flat_map(|blocks| blocks.iter())
    }

    /// The blocks of a tenant that cover `unix_nanos` or a later time, earliest end first. Visits no other block.
    pub fn blocks_ending_from<'a>(
        &'a self,
        tenant: &TenantId,
        unix_nanos: u64,
    ) -> impl Iterator<Item = &'a Arc<BlockRecord>> + use<'a> {
        let blocks = self.tenants.get(tenant).into_iter();
        let later = blocks.flat_map(move |blocks| blocks.by_end.range((unix_nanos, BlockId(0))..));
        later.map(|(_, record)| record)
    }

    pub fn block(&self, id: BlockId) -> Option<&Arc<BlockRecord>> {
        self.tenants.get(self.tenant_of.get(&id)?)?.blocks.get(&id)
    }

    pub fn block_count(&self) -> usize {
        self.tenant_of.size()
    }

    /// The record of an object that contains live blocks.
    pub fn object(&self, id: ObjectId) -> Option<&Arc<ObjectRecord>> {
        self.objects.get(&id).map(|live| &live.record)
    }

    /// Whether the object is live, a trace-id index or pending deletion. Any other object is an orphan if it was
    /// announced, and does not belong to this catalog otherwise.
    pub fn knows_object(&self, id: ObjectId) -> bool {
        self.objects.contains_key(&id) || self.pending.contains_key(&id) || self.index_tenants.contains_key(&id)
    }

    /// Whether the object was announced and has not been added since.
    pub fn is_announced(&self, id: ObjectId) -> bool {
        self.announced.contains(&id)
    }

    /// Objects that were announced and not added, oldest id first.
    pub fn announced(&self) -> impl Iterator<Item = ObjectId> {
        self.announced.iter().copied()
    }

    pub fn announced_count(&self) -> usize {
        self.announced.size()
    }

    /// The merged trace-id indexes of a tenant, oldest id first.
    pub fn trace_indexes_of<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Arc<IndexRecord>> + use<'a> {
        self.indexes_of(tenant)
            .filter(|index| matches!(index.kind, IndexKind::TraceIds { .. }))
    }

    /// The word indexes of a tenant, oldest id first.
    pub fn word_indexes_of<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Arc<IndexRecord>> + use<'a> {
        self.indexes_of(tenant)
            .filter(|index| matches!(index.kind, IndexKind::Words { .. }))
    }

    /// The rollups of a tenant, oldest id first.
    pub fn rollups_of<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Arc<IndexRecord>> + use<'a> {
        self.indexes_of(tenant)
            .filter(|index| matches!(index.kind, IndexKind::Rollup { .. }))
    }

    /// A tenant's lists of long traces, oldest id first.
    pub fn long_traces_of<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Arc<IndexRecord>> + use<'a> {
        self.indexes_of(tenant)
            .filter(|index| matches!(index.kind, IndexKind::LongTraces { .. }))
    }

    /// The indexes of all kinds.
    pub fn indexes_of<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Arc<IndexRecord>> + use<'a> {
        let blocks = self.tenants.get(tenant);
        blocks.into_iter().flat_map(|blocks| blocks.indexes.values())
    }

    pub fn trace_index_count(&self) -> usize {
        self.index_tenants.size()
    }

    /// Objects that contain live blocks.
    pub fn objects(&self) -> impl Iterator<Item = &Arc<ObjectRecord>> {
        self.objects.values().map(|live| &live.record)
    }

    /// Keys of all live objects, of both blocks and trace-id indexes.
    pub fn object_keys(&self) -> impl Iterator<Item = &str> {
        let indexes = self.tenants.values().flat_map(|blocks| blocks.indexes.values());
        let indexes = indexes.map(|index| &*index.object.path);
        self.objects().map(|object| &*object.path).chain(indexes)
    }

    /// An estimate of the heap bytes. Visits every block.
    pub fn heap_bytes(&self) -> usize {
        // A node of a persistent map, with its key and value in a second allocation.
        const NODE_BYTES: usize = 128;
        // With its path and its entity tag.
        const OBJECT_BYTES: usize = NODE_BYTES + size_of::<ObjectRecord>() + 192;
        let blocks = self.blocks().map(|record| {
            let times = [Some(&record.extent.times), record.extent.shared_times.as_ref()];
            let times: usize = times.iter().flatten().map(|times| size_of_val(times.intervals())).sum();
            let split = match &record.split_traces {
                SplitTraces::Listed(traces) => size_of_val(&**traces),
                SplitTraces::All => 0,
            };
            3 * NODE_BYTES + size_of::<BlockRecord>() + times + split + size_of_val(record.extent.spread.points())
        });
        let tombstones = self.tombstones.iter().map(|list| size_of_val(&*list.traces));
        let objects = self.objects.size() + self.pending.size() + self.index_tenants.size();
        blocks.chain(tombstones).sum::<usize>() + objects * OBJECT_BYTES + self.announced.size() * NODE_BYTES
    }

    /// Whether the object is pending deletion.
    pub fn is_pending(&self, id: ObjectId) -> bool {
        self.pending.contains_key(&id)
    }

    /// Objects that are pending deletion.
    pub fn pending(&self) -> impl Iterator<Item = &PendingObject> {
        self.pending.values()
    }

    /// The object, if it is listed for deletion.
    pub fn pending_object(&self, id: ObjectId) -> Option<&PendingObject> {
        self.pending.get(&id)
    }

    pub fn pending_count(&self) -> usize {
        self.pending.size()
    }

    /// A view of only these blocks and their objects, without revision and trace-id indexes.
    pub fn only<'a>(&self, records: impl IntoIterator<Item = &'a Arc<BlockRecord>>) -> Self {
        let mut part = Self::default();
        for record in records {
            part.add_object(Arc::clone(&self.objects[&record.object].record));
            part.add(Arc::clone(record));
        }
        part
    }

    /// Encodes some blocks and their objects for a process that only scans them; [`super::Catalog::decode`] reads that. The
    /// lists of split traces are left out, because they may be long.
    pub fn encode_for_scan(&self, blocks: impl IntoIterator<Item = BlockId>) -> Vec<u8> {
        let records = blocks.into_iter().filter_map(|id| self.block(id)).map(|record| {
            Arc::new(BlockRecord {
                split_traces: SplitTraces::All,
                ..BlockRecord::clone(record)
            })
        });
        super::encoding::encode_view(&self.only(&Vec::from_iter(records)))
    }

    /// A view of the blocks of all `parts`, and of their objects.
    pub fn union<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut whole = Self::default();
        for part in parts {
            for record in part.blocks() {
                if whole.block(record.id).is_none() {
                    whole.add_object(Arc::clone(&part.objects[&record.object].record));
                    whole.add(Arc::clone(record));
                }
            }
        }
        whole
    }

    /// The part that holds in a copy of the live objects: the blocks and the tombstones.
    pub fn for_copy(&self) -> Self {
        Self {
            tombstones: Arc::clone(&self.tombstones),
            ..self.only(self.blocks())
        }
    }

    /// [`CatalogView::only`] for blocks of one tenant, with its word indexes and lists of long traces.
    pub fn only_with_indexes(&self, records: &[Arc<BlockRecord>]) -> Self {
        let mut part = self.only(records);
        for index in records.iter().take(1).flat_map(|record| {
            self.word_indexes_of(&record.tenant)
                .chain(self.long_traces_of(&record.tenant))
        }) {
            part.add_index((**index).clone());
        }
        part
    }

    /// A catalog of one object and its blocks. Records of other objects are ignored; without a block the catalog is empty.
    pub fn of_object(object: ObjectRecord, records: Vec<BlockRecord>) -> Self {
        let mut part = Self::default();
        let id = object.id;
        let mut records = records.into_iter().filter(|record| record.object == id).peekable();
        if records.peek().is_some() {
            part.add_object(Arc::new(object));
        }
        records.for_each(|record| part.add(Arc::new(record)));
        part
    }

    /// An empty catalog, which raises the revision of one that absorbs it.
    pub fn at_revision(revision: u64) -> Self {
        Self {
            revision,
            ..Self::default()
        }
    }

    /// A catalog that holds only announcements of these objects.
    pub fn of_announced(objects: impl IntoIterator<Item = ObjectId>) -> Self {
        Self {
            announced: objects.into_iter().collect(),
            ..Self::default()
        }
    }

    /// A catalog that holds only pending deletions of these objects.
    pub fn of_pending(objects: impl IntoIterator<Item = ObjectRecord>, not_before_unix_nanos: u64) -> Self {
        let mut part = Self::default();
        for object in objects {
            part.schedule_deletion(Arc::new(object), not_before_unix_nanos);
        }
        part
    }

    /// A copy without watermarks.
    pub fn without_watermarks(&self) -> Self {
        Self {
            watermarks: Map::default(),
            ..self.clone()
        }
    }

    /// Splits the catalog, without its trace-id indexes, into parts for [`super::Catalog::absorb`]. Each part encodes
    /// to about `bytes`.
    pub fn parts(&self, bytes: usize) -> Vec<Self> {
        let of_tombstones = |lists: &[Arc<Tombstones>], rest| Self {
            tombstones: lists.into(),
            ..rest
        };
        let mut parts = vec![of_tombstones(&[], self.with_only([]))];
        let lists = self.tombstones.chunks(1);
        parts.extend(lists.map(|list| of_tombstones(list, Self::default())));
        let (mut records, mut size) = (Vec::new(), 0);
        for record in self.blocks() {
            records.push(record);
            size += match &record.split_traces {
                SplitTraces::Listed(traces) => RECORD_BYTES + size_of_val(&**traces),
                SplitTraces::All => RECORD_BYTES,
            };
            if size >= bytes {
                parts.push(self.only(records.drain(..)));
                size = 0;
            }
        }
        parts.push(self.only(records));
        parts
    }

    /// A copy with only these blocks and without trace-id indexes.
    pub fn with_only<'a>(&self, records: impl IntoIterator<Item = &'a Arc<BlockRecord>>) -> Self {
        Self {
            revision: self.revision,
            watermarks: self.watermarks.clone(),
            pending: self.pending.clone(),
            announced: self.announced.clone(),
            tombstones: Arc::clone(&self.tombstones),
            ..self.only(records)
        }
    }

    /// Adds a trace-id index; its tenant must have blocks.
    pub(super) fn add_index(&mut self, index: IndexRecord) {
        let id = index.object.id;
        self.announced.remove_mut(&id);
        self.index_tenants.insert_mut(id, index.tenant.clone());
        self.tenant_mut(&index.tenant).indexes.insert_mut(id, Arc::new(index));
    }

    /// Adds an object, unless it is live already. Its blocks must be added next.
    pub(super) fn add_object(&mut self, record: Arc<ObjectRecord>) {
        if !self.objects.contains_key(&record.id) {
            self.objects.insert_mut(record.id, LiveObject { record, blocks: 0 });
        }
    }

    /// Adds a block; its object must have been added.
    pub(super) fn add(&mut self, record: Arc<BlockRecord>) {
        let object = self
            .objects
            .get_mut(&record.object)
            .expect("a block is added after its object");
        object.blocks += 1;
        self.tenant_of.insert_mut(record.id, record.tenant.clone());
        let blocks = self.tenant_mut(&record.tenant);
        blocks.by_end.insert_mut(end_key(&record), Arc::clone(&record));
        blocks.blocks.insert_mut(record.id, record);
    }

    /// Removes a block, and returns whether it existed. An object that loses its last block, and the indexes of a
    /// tenant that does, become pending deletions.
    pub(super) fn remove(&mut self, id: BlockId, not_before_unix_nanos: u64) -> bool {
        let Some(record) = self.block(id).map(Arc::clone) else {
            return false;
        };
        self.tenant_of.remove_mut(&id);
        let blocks = self.tenant_mut(&record.tenant);
        blocks.blocks.remove_mut(&id);
        blocks.by_end.remove_mut(&end_key(&record));
        if blocks.is_empty() {
            for index in blocks.indexes.clone().values() {
                self.remove_index(index, not_before_unix_nanos);
            }
            self.tenants.remove_mut(&record.tenant);
        }
        let live = self.objects.get_mut(&record.object);
        let live = live.expect("every block is in an object");
        live.blocks -= 1;
        if live.blocks == 0 {
            let object = Arc::clone(&live.record);
            self.objects.remove_mut(&record.object);
            self.schedule_deletion(object, not_before_unix_nanos);
        }
        true
    }

    /// Turns a trace-id index of this catalog into a pending deletion.
    pub(super) fn remove_index(&mut self, index: &IndexRecord, not_before_unix_nanos: u64) {
        self.index_tenants.remove_mut(&index.object.id);
        self.tenant_mut(&index.tenant).indexes.remove_mut(&index.object.id);
        self.schedule_deletion(Arc::new(index.object.clone()), not_before_unix_nanos);
    }

    pub(super) fn schedule_deletion(&mut self, object: Arc<ObjectRecord>, not_before_unix_nanos: u64) {
        let pending = PendingObject {
            object,
            not_before_unix_nanos,
        };
        self.pending.insert_mut(pending.object.id, pending);
    }

    /// Adds an announcement, and drops the oldest one beyond [`ANNOUNCED_MAX`].
    pub(super) fn announce(&mut self, object: ObjectId) {
        self.announced.insert_mut(object);
        if self.announced.size() > ANNOUNCED_MAX
            && let Some(oldest) = self.announced.first().copied()
        {
            self.announced.remove_mut(&oldest);
        }
    }

    fn tenant_mut(&mut self, tenant: &TenantId) -> &mut TenantBlocks {
        if !self.tenants.contains_key(tenant) {
            self.tenants.insert_mut(tenant.clone(), TenantBlocks::default());
        }
        self.tenants.get_mut(tenant).expect("the tenant was just added")
    }
}

/// The latest time that a block covers, and its id to make the key unique.
fn end_key(record: &BlockRecord) -> (u64, BlockId) {
    let covered = record.extent.times.intervals().last().map_or(0, |(_, end)| *end);
    (record.max_unix_nanos.max(covered), record.id)
}

impl TenantBlocks {
    /// The blocks, oldest id first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<BlockRecord>> {
        self.blocks.values()
    }

    pub fn len(&self) -> usize {
        self.blocks.size()
    }

    /// Always false in a view, which lists no tenant without blocks.
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }
}
