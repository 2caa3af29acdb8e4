//! The block catalog: which blocks exist and which parts of which logs they cover. Pure: commands in, state out, no IO,
//! no clock.
//!
//! The ring replicates it; every node has an identical copy. Readers hold a [`CatalogView`], which never changes.
//!
//! Invariants:
//! - **Contiguity.** A flush covers (from, to] of one generation's log and is accepted only if `from` is that
//!   generation's watermark, which then becomes `to`. So no entry is in two blocks and none is skipped, whichever node
//!   flushed: a deposed leader, or one that lost the reply and retries, is refused. This one rule gives fencing against
//!   split brain, crash safety and exactly-once visibility.
//! - **All or nothing.** [`Command::Replace`] is accepted only if every old block is still in the catalog and no new
//!   block is; otherwise nothing changes.
//! - **Nothing is deleted while it may be read.** An object leaves the catalog when its last block is removed. It is
//!   then a pending deletion, whose record is kept for at least [`DELETE_GRACE_NANOS`].
//! - **A change costs its own size**, times the logarithm of the catalog's, however many views readers hold.
//! - **Indexes do not affect visibility.** Trace-id indexes, word indexes, rollups and lists of long traces are objects of a tenant beside its blocks. Adding,
//!   replacing or removing one changes no block. They are removed with the tenant's last block.
//! - **Object names expire.** A flush whose object id was generated more than [`NAME_AGE_MAX_NANOS`] ago is refused.
//!   The garbage collector deletes only orphans of twice that age, so it never races a slow upload.
//! - **Announced before uploaded.** Every object is announced here first, after its content was complete. So an object
//!   in the bucket that was never announced was not uploaded under this catalog, but perhaps under a newer copy of it,
//!   and the collector leaves it alone (`shard::deletion::garbage_collector`).
//!
//! Out of scope: generations and their seals (the ring, which calls [`Catalog::open_group`] and
//! [`Catalog::retire_group`]), a block's contents (`block`), which blocks to merge or to delete (compaction,
//! retention).

mod adopt;
mod command;
mod encoding;
pub mod protobuf;
mod record;
mod spread;
mod tombstones;
mod view;

pub use self::command::{CatalogError, Change, Command, DeleteReason};
pub use self::record::{
    AHEAD_NANOS, BlockExtent, BlockRecord, ByteRange, IndexKind, IndexRecord, LONG_TRACES_PREFIX, LogRange, ObjectId,
    ObjectRecord, ROLLUP_PREFIX, Settlement, SplitTraces, WORD_INDEX_PREFIX,
};
pub use self::spread::Spread;
pub use self::tombstones::{Cause, TOMBSTONES_MAX, TOMBSTONES_PER_COMMAND, Tombstones};
pub use self::view::{CatalogView, PendingObject, TenantBlocks};

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use model::versioned::DecodeError;
use model::{BlockId, Generation, LogIndex, ShardId, TenantId};
use seeded_bugs::SeededBug;

/// The grace period for which an object is kept after its last block is removed: twice the longest query.
pub const DELETE_GRACE_NANOS: u64 = 3_600 * NANOS_PER_SECOND;
/// Maximum age of an uploaded object's name. Half of the garbage collector's grace period.
pub const NAME_AGE_MAX_NANOS: u64 = 12 * 3_600 * NANOS_PER_SECOND;
/// Maximum number of blocks in a catalog: about 300 MB of state, far more than compaction should leave.
pub const BLOCKS_MAX: usize = 1_000_000;
/// Maximum number of trace-id indexes of a tenant when one without a hash range is added: each adds one small read to
/// every lookup.
pub const TRACE_INDEXES_MAX: usize = 64;
/// The same when an index with a hash range is added. A full index covers more than a hundred blocks, so a catalog
/// reaches [`BLOCKS_MAX`] first.
pub const RANGED_INDEXES_MAX: usize = 65_536;
/// Maximum number of announced objects that are not in the catalog. Successful flushes leave none, so these are a day's
/// failed uploads. Beyond the limit the oldest announcement is dropped. Its object, if it exists, then counts as
/// unknown, which stops deletions until an operator has checked. So uploaders stay below the limit (`shard::cataloging::announcements`).
pub const ANNOUNCED_MAX: usize = 10_000;
const NANOS_PER_SECOND: u64 = 1_000_000_000;
const NANOS_PER_MILLI: u64 = 1_000_000;

/// One generation of one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupKey {
    pub shard: ShardId,
    pub generation: Generation,
}

impl GroupKey {
    /// The part number under which this generation has its notices.
    pub fn notice_part(self) -> u64 {
        (u64::from(self.shard.0) << 32) | self.generation.0
    }

    /// Whether traces of the generation `former` may continue in this one. A generation has a higher number than every
    /// generation whose hashes it takes over, whatever their shards. Gives false positives for other hash ranges.
    pub fn may_follow(self, former: GroupKey) -> bool {
        self.generation > former.generation
    }
}

impl fmt::Display for GroupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.shard, self.generation)
    }
}

/// The ring's time when a command is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RingTime {
    /// Nanoseconds since the Unix epoch, never going backwards.
    pub unix_nanos: u64,
    /// `false` after a clock jump: nothing may then be deleted for its age, and the age of object names is not checked.
    pub is_trusted: bool,
}

/// The mutable catalog, owned by the ring's state machine.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Catalog {
    view: Arc<CatalogView>,
}

impl Catalog {
    pub fn new() -> Self {
        Self::default()
    }

    /// An immutable snapshot for readers; cheap to clone.
    pub fn view(&self) -> &Arc<CatalogView> {
        &self.view
    }

    /// Starts to cover a generation's log from its beginning. Returns whether the generation was new.
    pub fn open_group(&mut self, group: GroupKey) -> bool {
        if self.view.watermarks.contains_key(&group) {
            return false;
        }
        let view = self.edit();
        view.watermarks.insert_mut(group, LogIndex(0));
        true
    }

    /// Stops tracking a generation. Blocks must cover its log up to `last`, its final entry.
    pub fn retire_group(&mut self, group: GroupKey, last: LogIndex) -> Result<(), CatalogError> {
        let watermark = self.view.watermark(group).ok_or(CatalogError::UnknownGroup { group })?;
        if watermark != last {
            return Err(CatalogError::NotCovered { group, watermark, last });
        }
        self.edit().watermarks.remove_mut(&group);
        Ok(())
    }

    /// Applies a command, or refuses it and changes nothing.
    pub fn apply(&mut self, command: Command, now: RingTime) -> Result<Change, CatalogError> {
        match command {
            Command::AddBlock {
                group,
                from,
                to,
                object,
                records,
            } => self.add_block(LogRange { group, from, to }, object, records, now),
            Command::Replace { old, objects, records } => self.replace(&old, objects, records, now),
            Command::Adopt {
                revision,
                object,
                record,
            } => self.adopt(revision, object, *record, now),
            Command::Delete { ids, reason: _ } => Ok(self.delete(&ids, now)),
            Command::PutTraceIndex { tenant, old, new } => self.put_trace_index(&tenant, &old, new, now),
            Command::Announce { object } => self.announce(object, now),
            Command::Withdraw { objects } => Ok(self.withdraw(&objects)),
            Command::ForgetObject { object } => self.forget(object, now),
            Command::ForgetObjects { objects } => Ok(self.forget_all(&objects, now)),
            Command::PutTombstones(tombstones) => {
                self.put_tombstones(tombstones);
                Ok(Change::default())
            }
        }
    }

    fn add_block(
        &mut self,
        range: LogRange,
        object: Option<ObjectRecord>,
        records: Vec<BlockRecord>,
        now: RingTime,
    ) -> Result<Change, CatalogError> {
        let LogRange { group, from, to } = range;
        let watermark = self.view.watermark(group).ok_or(CatalogError::UnknownGroup { group })?;
        if to <= from {
            return Err(CatalogError::EmptyRange { from, to });
        }
        if from != watermark && !seeded_bugs::is(SeededBug::SkipContiguity) {
            return Err(CatalogError::NotContiguous { group, watermark, from });
        }
        let objects: Vec<ObjectRecord> = object.into_iter().collect();
        if let Some(object) = objects.first() {
            check_name_age(object.id, now)?;
        }
        self.check_new(&objects, &records, 0)?;
        let view = self.edit();
        view.watermarks.insert_mut(group, to);
        let added = insert(view, objects, records, now, Some(range));
        Ok(Change { added, removed: 0 })
    }

    fn replace(
        &mut self,
        old: &[BlockId],
        objects: Vec<ObjectRecord>,
        records: Vec<BlockRecord>,
        now: RingTime,
    ) -> Result<Change, CatalogError> {
        if seeded_bugs::is(SeededBug::MergeUnderLostLease) && old.iter().any(|id| self.view.block(*id).is_none()) {
            let added = insert(self.edit(), objects, records, now, None);
            return Ok(Change { added, removed: 0 });
        }
        let tenants = old
            .iter()
            .map(|id| self.view.tenant_of.get(id).ok_or(CatalogError::NoSuchBlock { id: *id }));
        let tenants: BTreeSet<_> = tenants.collect::<Result<_, _>>()?;
        if tenants.is_empty() {
            return Err(CatalogError::NothingToReplace);
        }
        let is_deletion = records.is_empty() && tenants.len() == 1;
        if !is_deletion && tenants != records.iter().map(|record| &record.tenant).collect() {
            return Err(CatalogError::MixedTenants);
        }
        let mut distinct = old.to_vec();
        distinct.sort_unstable();
        distinct.dedup();
        if distinct.len() != old.len() {
            return Err(CatalogError::DuplicateBlock);
        }
        objects.iter().try_for_each(|object| check_name_age(object.id, now))?;
        self.check_new(&objects, &records, old.len())?;
        let view = self.edit();
        let obsolete = if seeded_bugs::is(SeededBug::MergeKeepsOld) {
            &[]
        } else {
            old
        };
        let removed = remove(view, obsolete, now);
        let added = insert(view, objects, records, now, None);
        Ok(Change { added, removed })
    }

    fn delete(&mut self, ids: &[BlockId], now: RingTime) -> Change {
        let existing: Vec<BlockId> = ids
            .iter()
            .copied()
            .filter(|id| self.view.tenant_of.contains_key(id))
            .collect();
        if existing.is_empty() {
            return Change::default();
        }
        let removed = remove(self.edit(), &existing, now);
        Change { added: 0, removed }
    }

    fn put_trace_index(
        &mut self,
        tenant: &TenantId,
        old: &[ObjectId],
        new: Option<IndexRecord>,
        now: RingTime,
    ) -> Result<Change, CatalogError> {
        if old.is_empty() && new.is_none() {
            return Err(CatalogError::NothingToReplace);
        }
        let Some(blocks) = self.view.tenants.get(tenant) else {
            let tenant = tenant.clone();
            return Err(CatalogError::NothingToIndex { tenant });
        };
        let mut obsolete = BTreeMap::new();
        for object in old {
            let index = blocks.indexes.get(object);
            if index.is_none_or(|index| obsolete.insert(*object, Arc::clone(index)).is_some()) {
                return Err(CatalogError::NoSuchIndex { object: *object });
            }
        }
        if let Some(new) = &new {
            let object = new.object.id;
            check_name_age(object, now)?;
            if self.view.knows_object(object) {
                return Err(CatalogError::DuplicateObject { object });
            }
            if new.tenant != *tenant || !new.is_plausible() {
                return Err(CatalogError::ImplausibleIndex { object });
            }
            let indexes_max = new.hashes.map_or(TRACE_INDEXES_MAX, |_| RANGED_INDEXES_MAX);
            if blocks.indexes.size() - obsolete.len() >= indexes_max {
                return Err(CatalogError::TooManyIndexes {
                    tenant: tenant.clone(),
                    indexes_max,
                });
            }
        }
        let view = self.edit();
        for index in obsolete.values() {
            view.remove_index(index, grace_period_end(now));
        }
        if let Some(new) = new {
            view.add_index(new);
        }
        Ok(Change::default())
    }

    fn announce(&mut self, object: ObjectId, now: RingTime) -> Result<Change, CatalogError> {
        check_name_age(object, now)?;
        if self.view.knows_object(object) {
            return Err(CatalogError::DuplicateObject { object });
        }
        if !self.view.is_announced(object) {
            self.edit().announce(object);
        }
        Ok(Change::default())
    }

    fn withdraw(&mut self, objects: &[ObjectId]) -> Change {
        if objects.iter().any(|object| self.view.is_announced(*object)) {
            let view = self.edit();
            for object in objects {
                view.announced.remove_mut(object);
            }
        }
        Change::default()
    }

    fn forget(&mut self, object: ObjectId, now: RingTime) -> Result<Change, CatalogError> {
        let pending = self
            .view
            .pending
            .get(&object)
            .ok_or(CatalogError::NotPending { object })?;
        if now.unix_nanos < pending.not_before_unix_nanos {
            return Err(CatalogError::TooEarly {
                object,
                not_before_unix_nanos: pending.not_before_unix_nanos,
            });
        }
        self.edit().pending.remove_mut(&object);
        Ok(Change::default())
    }

    fn forget_all(&mut self, objects: &[ObjectId], now: RingTime) -> Change {
        // Another leader may have forgotten an object, or its grace period may have restarted.
        let is_due = |object: &&ObjectId| {
            let pending = self.view.pending.get(*object);
            pending.is_some_and(|pending| pending.not_before_unix_nanos <= now.unix_nanos)
        };
        let due: Vec<_> = objects.iter().filter(is_due).collect();
        if !due.is_empty() {
            let view = self.edit();
            for object in due {
                view.pending.remove_mut(object);
            }
        }
        Change::default()
    }

    /// Validates blocks that are to be added. The `replaced` blocks do not count towards the limit.
    fn check_new(
        &self,
        objects: &[ObjectRecord],
        records: &[BlockRecord],
        replaced: usize,
    ) -> Result<(), CatalogError> {
        let view = &*self.view;
        check_capacity(view.block_count() - replaced, records.len())?;
        let mut named = BTreeMap::new();
        for object in objects {
            if view.knows_object(object.id) || named.insert(object.id, false).is_some() {
                return Err(CatalogError::DuplicateObject { object: object.id });
            }
        }
        let mut ids = BTreeSet::new();
        for record in records {
            if view.tenant_of.contains_key(&record.id) || !ids.insert(record.id) {
                return Err(CatalogError::DuplicateBlock);
            }
            let Some(used) = named.get_mut(&record.object) else {
                return Err(CatalogError::UnknownObject { object: record.object });
            };
            *used = true;
            if !record.is_plausible() {
                return Err(CatalogError::Implausible { id: record.id });
            }
        }
        // An object without a block would never be deleted.
        match named.into_iter().find(|(_, used)| !used) {
            Some((object, _)) => Err(CatalogError::UnusedObject { object }),
            None => Ok(()),
        }
    }

    /// Merges in the records of another catalog, or of a part of one; existing records are unchanged. Used to rebuild a
    /// catalog from the object store before it is in use. Returns the number of new blocks.
    ///
    /// Errors: [`CatalogError::Full`], which leaves the catalog unchanged.
    pub fn absorb(&mut self, part: &CatalogView) -> Result<usize, CatalogError> {
        let is_new = |id: &&BlockId| !self.view.tenant_of.contains_key(id);
        let new = part.tenant_of.keys().filter(is_new).count();
        check_capacity(self.view.block_count(), new)?;
        let revision = self.view.revision.max(part.revision);
        let view = self.edit();
        view.revision = revision + 1;
        for (group, watermark) in &part.watermarks {
            let known = view.watermark(*group).unwrap_or_default();
            view.watermarks.insert_mut(*group, known.max(*watermark));
        }
        for record in part.blocks() {
            if view.tenant_of.contains_key(&record.id) {
                continue;
            }
            view.add_object(Arc::clone(&part.objects[&record.object].record));
            view.add(Arc::clone(record));
            view.pending.remove_mut(&record.object);
            view.announced.remove_mut(&record.object);
        }
        for index in part.tenants.values().flat_map(|blocks| blocks.indexes.values()) {
            if !view.index_tenants.contains_key(&index.object.id) && view.tenants.contains_key(&index.tenant) {
                view.add_index((**index).clone());
            }
        }
        for (object, pending) in &part.pending {
            if !view.pending.contains_key(object) && !view.objects.contains_key(object) {
                view.pending.insert_mut(*object, pending.clone());
                view.announced.remove_mut(object);
            }
        }
        for object in part.announced() {
            if !view.knows_object(object) {
                view.announce(object);
            }
        }
        let known = Arc::clone(&view.tombstones);
        for list in part.tombstones.iter().filter(|list| !known.contains(list)) {
            view.put_tombstones(Arc::clone(list));
        }
        Ok(new)
    }

    /// Copy-on-write access that advances the revision. Readers keep their snapshots; only the maps' roots are copied.
    fn edit(&mut self) -> &mut CatalogView {
        let view = Arc::make_mut(&mut self.view);
        view.revision += 1;
        view
    }

    /// A catalog that starts from `view`.
    pub fn of(view: CatalogView) -> Self {
        Self { view: Arc::new(view) }
    }

    /// Called after ring time was reset to `now`: no pending deletion waits longer than if it had begun now.
    pub fn restart_grace_periods(&mut self, now: RingTime) {
        let latest = grace_period_end(now);
        let late = self
            .view
            .pending()
            .filter(|pending| pending.not_before_unix_nanos > latest);
        let late: Vec<_> = late.map(|pending| Arc::clone(&pending.object)).collect();
        if late.is_empty() {
            return;
        }
        let view = self.edit();
        for object in late {
            view.schedule_deletion(object, latest);
        }
    }

    /// Encodes the catalog; equal catalogs yield equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        encoding::encode_view(&self.view)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        Ok(Self {
            view: Arc::new(encoding::decode_view(bytes)?),
        })
    }
}

fn check_name_age(object: ObjectId, now: RingTime) -> Result<(), CatalogError> {
    let named_unix_nanos = object.0.unix_millis().saturating_mul(NANOS_PER_MILLI);
    let age_nanos = now.unix_nanos.saturating_sub(named_unix_nanos);
    if now.is_trusted && age_nanos > NAME_AGE_MAX_NANOS {
        return Err(CatalogError::NameTooOld { object, age_nanos });
    }
    Ok(())
}

/// Refuses a change that would exceed the maximum number of blocks.
fn check_capacity(kept: usize, added_blocks: usize) -> Result<(), CatalogError> {
    let (blocks, blocks_max) = (kept + added_blocks, BLOCKS_MAX);
    if blocks > blocks_max {
        return Err(CatalogError::Full { blocks, blocks_max });
    }
    Ok(())
}

fn insert(
    view: &mut CatalogView,
    objects: Vec<ObjectRecord>,
    records: Vec<BlockRecord>,
    now: RingTime,
    source: Option<LogRange>,
) -> usize {
    let added = records.len();
    for object in objects {
        view.announced.remove_mut(&object.id);
        view.add_object(Arc::new(object));
    }
    for mut record in records {
        record.source = source;
        record.created_unix_nanos = now.unix_nanos;
        view.add(Arc::new(record));
    }
    added
}

/// Removes the blocks of `ids` that exist, and returns their number.
fn remove(view: &mut CatalogView, ids: &[BlockId], now: RingTime) -> usize {
    ids.iter().filter(|id| view.remove(**id, grace_period_end(now))).count()
}

/// The time before which a query may still read an object that leaves the catalog now.
fn grace_period_end(now: RingTime) -> u64 {
    now.unix_nanos.saturating_add(DELETE_GRACE_NANOS)
}

#[cfg(test)]
mod tests;
