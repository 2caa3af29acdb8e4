//! An immutable snapshot of the catalog, identified by its revision.
//!
//! A change copies the outer maps and the blocks of the tenants it touches, not those of others; records are shared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{BlockId, LogIndex, TenantId};

use super::{BlockRecord, GroupKey, ObjectId, ObjectRecord, SplitTraces, TraceIndexRecord};

/// Encoded size of a block's and its object's records, without lists.
const RECORD_BYTES: usize = 400;

/// The catalog at one revision.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CatalogView {
    pub(super) revision: u64,
    pub(super) watermarks: BTreeMap<GroupKey, LogIndex>,
    pub(super) tenants: BTreeMap<TenantId, Arc<TenantBlocks>>,
    pub(super) objects: BTreeMap<ObjectId, LiveObject>,
    pub(super) pending: BTreeMap<ObjectId, PendingObject>,
    /// Objects that are about to be uploaded, or were uploaded and never added.
    pub(super) announced: BTreeSet<ObjectId>,
    /// The tenant of each block.
    pub(super) tenant_of: BTreeMap<BlockId, TenantId>,
    /// The tenant of each trace-id index.
    pub(super) index_tenants: BTreeMap<ObjectId, TenantId>,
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
    pub(super) blocks: BTreeMap<BlockId, Arc<BlockRecord>>,
    pub(super) indexes: BTreeMap<ObjectId, Arc<TraceIndexRecord>>,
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

    /// The revision, which increases with every change.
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
        self.tenants.iter().map(|(tenant, blocks)| (tenant, &**blocks))
    }

    /// All blocks, by tenant and then oldest id first.
    pub fn blocks(&self) -> impl Iterator<Item = &Arc<BlockRecord>> {
        self.tenants.values().flat_map(|blocks| blocks.iter())
    }

    /// The blocks of a tenant, oldest id first.
    pub fn blocks_of<'a>(&'a self, tenant: &TenantId) -> impl Iterator<Item = &'a Arc<BlockRecord>> + use<'a> {
        self.tenants.get(tenant).into_iter().flat_map(|blocks| blocks.iter())
    }

    pub fn block(&self, id: BlockId) -> Option<&Arc<BlockRecord>> {
        self.tenants.get(self.tenant_of.get(&id)?)?.blocks.get(&id)
    }

    pub fn block_count(&self) -> usize {
        self.tenant_of.len()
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

    /// The merged trace-id indexes of a tenant, oldest id first.
    pub fn trace_indexes_of<'a>(
        &'a self,
        tenant: &TenantId,
    ) -> impl Iterator<Item = &'a Arc<TraceIndexRecord>> + use<'a> {
        let blocks = self.tenants.get(tenant);
        blocks.into_iter().flat_map(|blocks| blocks.indexes.values())
    }

    pub fn trace_index_count(&self) -> usize {
        self.index_tenants.len()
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

    /// Whether the object is pending deletion.
    pub fn is_pending(&self, id: ObjectId) -> bool {
        self.pending.contains_key(&id)
    }

    /// Objects that are pending deletion.
    pub fn pending(&self) -> impl Iterator<Item = &PendingObject> {
        self.pending.values()
    }

    /// A view of only these blocks and their objects, without revision and trace-id indexes.
    pub fn only<'a>(&self, records: impl IntoIterator<Item = &'a Arc<BlockRecord>>) -> Self {
        let mut part = Self::default();
        for record in records {
            let object = part.objects.entry(record.object);
            object.or_insert_with(|| LiveObject {
                record: Arc::clone(&self.objects[&record.object].record),
                blocks: 0,
            });
            part.add((**record).clone());
        }
        part
    }

    /// A catalog of one object and its blocks. Records of other objects are ignored; without a block the catalog is empty.
    pub fn of_object(object: ObjectRecord, records: Vec<BlockRecord>) -> Self {
        let mut part = Self::default();
        let id = object.id;
        let mut records = records.into_iter().filter(|record| record.object == id).peekable();
        if records.peek().is_some() {
            let record = Arc::new(object);
            part.objects.insert(id, LiveObject { record, blocks: 0 });
        }
        records.for_each(|record| part.add(record));
        part
    }

    /// A catalog that holds only announcements of these objects.
    pub fn of_announced(objects: impl IntoIterator<Item = ObjectId>) -> Self {
        Self {
            announced: objects.into_iter().collect(),
            ..Self::default()
        }
    }

    /// A copy without watermarks.
    pub fn without_watermarks(&self) -> Self {
        Self {
            watermarks: BTreeMap::new(),
            ..self.clone()
        }
    }

    /// Splits the catalog, without its trace-id indexes, into parts for [`super::Catalog::absorb`]. Each part encodes
    /// to about `bytes`.
    pub fn parts(&self, bytes: usize) -> Vec<Self> {
        let mut parts = vec![self.with_only([])];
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
            ..self.only(records)
        }
    }

    /// Adds a trace-id index; its tenant must have blocks.
    pub(super) fn add_index(&mut self, index: TraceIndexRecord) {
        self.announced.remove(&index.object.id);
        self.index_tenants.insert(index.object.id, index.tenant.clone());
        let blocks = self.tenants.entry(index.tenant.clone()).or_default();
        Arc::make_mut(blocks).indexes.insert(index.object.id, Arc::new(index));
    }

    /// Adds a block; its object must have been added.
    pub(super) fn add(&mut self, record: BlockRecord) {
        let object = self
            .objects
            .get_mut(&record.object)
            .expect("a block is added after its object");
        object.blocks += 1;
        self.tenant_of.insert(record.id, record.tenant.clone());
        let blocks = self.tenants.entry(record.tenant.clone()).or_default();
        Arc::make_mut(blocks).blocks.insert(record.id, Arc::new(record));
    }
}

impl TenantBlocks {
    /// The blocks, oldest id first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<BlockRecord>> {
        self.blocks.values()
    }

    pub fn len(&self) -> usize {
        self.blocks.len()
    }

    /// Always false in a view, which lists no tenant without blocks.
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }
}
