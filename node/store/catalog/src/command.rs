//! The catalog's commands, results and errors.

use model::{BlockId, LogIndex, TenantId};

use super::{BlockRecord, GroupKey, IndexRecord, ObjectId, ObjectRecord, Tombstones};

/// A change to the catalog. Encoded with [`Command::encode`].
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// A flush: entries (from, to] of a generation are in these blocks, all in one object.
    ///
    /// If the entries hold no span to keep, there is no object and no block, but the watermark still advances.
    AddBlock {
        group: GroupKey,
        /// Must equal the generation's watermark.
        from: LogIndex,
        /// The new watermark.
        to: LogIndex,
        /// The uploaded object, if any.
        object: Option<ObjectRecord>,
        /// One block per tenant.
        records: Vec<BlockRecord>,
    },
    /// A compaction: the new blocks hold the spans of the old ones.
    Replace {
        /// The blocks to replace; all must be in the catalog. Those of several tenants need feature level 4.
        old: Vec<BlockId>,
        /// The uploaded objects.
        objects: Vec<ObjectRecord>,
        /// The new blocks, of the same tenants as the old ones.
        records: Vec<BlockRecord>,
    },
    /// An import: a block whose spans were in no log. Needs feature level 1.
    Adopt {
        /// Revision of the catalog whose blocks were checked for duplicates; must be the current one.
        revision: u64,
        /// The uploaded object.
        object: ObjectRecord,
        /// The object's only block.
        record: Box<BlockRecord>,
    },
    /// Removes blocks. Ids that are not in the catalog are ignored.
    Delete {
        ids: Vec<BlockId>,
        /// Informational.
        reason: DeleteReason,
    },
    /// Adds a merged trace-id index and removes the indexes that it supersedes. Either part is optional.
    PutTraceIndex {
        tenant: TenantId,
        /// The indexes to remove; all must be in the catalog and belong to `tenant`.
        old: Vec<ObjectId>,
        /// The uploaded index.
        new: Option<IndexRecord>,
    },
    /// Declares that the object is about to be uploaded. If it never enters the catalog, the garbage collector may
    /// delete it.
    Announce {
        /// Must not be in the catalog yet.
        object: ObjectId,
    },
    /// Withdraws announcements of objects that are too old to be added and are not in the bucket. Other objects are
    /// ignored.
    Withdraw { objects: Vec<ObjectId> },
    /// Records that the object was deleted from the bucket.
    ForgetObject {
        /// Must be pending deletion.
        object: ObjectId,
    },
    /// [`Command::ForgetObject`] for many objects; those that it would refuse are ignored. Needs feature level 2.
    ForgetObjects { objects: Vec<ObjectId> },
    /// Adds tombstones. An empty list removes those of its tenant and cause.
    PutTombstones(Tombstones),
}

/// Why blocks are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeleteReason {
    /// The blocks are older than the tenant's retention period.
    Retention,
    /// The tenant was removed.
    TenantRemoved,
    /// An operator requested the deletion.
    Operator,
}

/// The effect of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Change {
    /// Blocks that became visible.
    pub added: usize,
    /// Blocks that were removed.
    pub removed: usize,
}

/// The reason why a command was refused. A refused command changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CatalogError {
    /// The generation is not open, or was retired.
    #[error("generation {group} is not covered by the catalog")]
    UnknownGroup { group: GroupKey },
    /// Another leader has flushed, or the command is a retry of an accepted flush. The caller should check the
    /// watermark.
    #[error("generation {group} is covered up to {watermark}, the flush starts at {from}")]
    NotContiguous {
        group: GroupKey,
        watermark: LogIndex,
        from: LogIndex,
    },
    #[error("empty range ({from}, {to}]")]
    EmptyRange { from: LogIndex, to: LogIndex },
    /// The generation still has entries that no block covers.
    #[error("generation {group} is covered up to {watermark}, its last entry is {last}")]
    NotCovered {
        group: GroupKey,
        watermark: LogIndex,
        last: LogIndex,
    },
    /// The upload took so long that the object may have been garbage-collected.
    #[error("object {} was named {age_nanos} ns ago", object.0)]
    NameTooOld { object: ObjectId, age_nanos: u64 },
    /// A block to be replaced was removed by another compaction or by retention.
    #[error("block {id} is not in the catalog")]
    NoSuchBlock { id: BlockId },
    /// The catalog has changed since an imported block was checked against it.
    #[error("the catalog has changed since revision {revision}")]
    Stale { revision: u64 },
    #[error("nothing to replace")]
    NothingToReplace,
    /// A replacement that would move spans between tenants.
    #[error("the old and the new blocks of a replacement have different tenants")]
    MixedTenants,
    /// A block id is already in the catalog, or occurs twice in the command.
    #[error("block id is in use")]
    DuplicateBlock,
    /// An object id is already in the catalog, or occurs twice in the command.
    #[error("object {} is known already", object.0)]
    DuplicateObject { object: ObjectId },
    /// A block's object is not part of the command.
    #[error("object {} is not part of the command", object.0)]
    UnknownObject { object: ObjectId },
    /// An object of the command contains no block.
    #[error("object {} has no blocks", object.0)]
    UnusedObject { object: ObjectId },
    /// The fields of the record contradict each other.
    #[error("the record of block {id} contradicts itself")]
    Implausible { id: BlockId },
    /// A trace-id index to be replaced was removed by a concurrent change.
    #[error("trace index {} is not in the catalog", object.0)]
    NoSuchIndex { object: ObjectId },
    /// The tenant of a trace-id index has no blocks.
    #[error("tenant {tenant} has no blocks to index")]
    NothingToIndex { tenant: TenantId },
    /// The fields of a trace-id index contradict each other or the command.
    #[error("the record of trace index {} contradicts itself", object.0)]
    ImplausibleIndex { object: ObjectId },
    /// The tenant has the maximum number of trace-id indexes.
    #[error("tenant {tenant} would have more than {indexes_max} trace indexes")]
    TooManyIndexes { tenant: TenantId, indexes_max: usize },
    /// The object is not pending deletion.
    #[error("object {} is not to be deleted", object.0)]
    NotPending { object: ObjectId },
    /// A query may still read the object.
    #[error("object {} must be kept until {not_before_unix_nanos}", object.0)]
    TooEarly {
        object: ObjectId,
        not_before_unix_nanos: u64,
    },
    /// The catalog would exceed its maximum number of blocks.
    #[error("catalog would hold {blocks} of {blocks_max} blocks")]
    Full { blocks: usize, blocks_max: usize },
}
