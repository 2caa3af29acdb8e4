//! The catalog's commands, results and errors.

use model::{BlockId, LogIndex, TenantId};

use super::{BlockRecord, GroupKey, ObjectId, ObjectRecord, TraceIndexRecord};

/// A change of the catalog. Encoded with [`Command::encode`].
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// A flush: entries (from, to] of a generation are in these blocks, all in one object.
    ///
    /// No object and no blocks when the entries hold no span that is to be kept; the watermark still moves.
    AddBlock {
        group: GroupKey,
        /// Must be the watermark.
        from: LogIndex,
        /// The new watermark.
        to: LogIndex,
        /// The uploaded object, if any.
        object: Option<ObjectRecord>,
        /// One per tenant.
        records: Vec<BlockRecord>,
    },
    /// A compaction: the new blocks hold the spans of the old ones.
    Replace {
        /// All must be there, of one tenant.
        old: Vec<BlockId>,
        /// The uploaded objects.
        objects: Vec<ObjectRecord>,
        /// The new blocks, of the same tenant as the old ones.
        records: Vec<BlockRecord>,
    },
    /// An import: a block whose spans were in no log. Needs feature level 1.
    Adopt {
        /// Revision of the catalog whose blocks were checked for duplicates; must be the current one.
        revision: u64,
        /// The uploaded object.
        object: ObjectRecord,
        /// Its only block.
        record: Box<BlockRecord>,
    },
    /// Removes blocks. Blocks that are already gone are ignored.
    Delete {
        ids: Vec<BlockId>,
        /// Informational.
        reason: DeleteReason,
    },
    /// A new merged trace-id index, and old ones that it makes superfluous. Either may be left out.
    PutTraceIndex {
        tenant: TenantId,
        /// All must be there, of this tenant.
        old: Vec<ObjectId>,
        /// The uploaded index.
        new: Option<TraceIndexRecord>,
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
}

/// Why blocks are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeleteReason {
    /// Older than the tenant wants to keep.
    Retention,
    /// The tenant is gone.
    TenantRemoved,
    /// An operator requested the deletion.
    Operator,
}

/// The effect of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Change {
    /// Blocks that became visible.
    pub added: usize,
    /// Blocks that are gone.
    pub removed: usize,
}

/// Why a command was refused. Nothing changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CatalogError {
    /// The generation is not open, or was retired.
    #[error("generation {group} is not covered by the catalog")]
    UnknownGroup { group: GroupKey },
    /// Another leader flushed, or this retries an accepted flush: check the watermark.
    #[error("generation {group} is covered up to {watermark}, the flush starts at {from}")]
    NotContiguous {
        group: GroupKey,
        watermark: LogIndex,
        from: LogIndex,
    },
    #[error("empty range ({from}, {to}]")]
    EmptyRange { from: LogIndex, to: LogIndex },
    /// The generation still has entries outside blocks.
    #[error("generation {group} is covered up to {watermark}, its last entry is {last}")]
    NotCovered {
        group: GroupKey,
        watermark: LogIndex,
        last: LogIndex,
    },
    /// The upload took so long that the object may have been collected.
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
    #[error("blocks of several tenants in one replacement")]
    MixedTenants,
    /// A block id that is in use, or used twice.
    #[error("block id is in use")]
    DuplicateBlock,
    /// An object id that is in use, or used twice.
    #[error("object {} is known already", object.0)]
    DuplicateObject { object: ObjectId },
    /// A block's object is not part of the command.
    #[error("object {} is not part of the command", object.0)]
    UnknownObject { object: ObjectId },
    /// An object that no block is in.
    #[error("object {} has no blocks", object.0)]
    UnusedObject { object: ObjectId },
    /// The fields of the record contradict each other.
    #[error("the record of block {id} contradicts itself")]
    Implausible { id: BlockId },
    /// A trace-id index to be replaced was removed by a concurrent change.
    #[error("trace index {} is not in the catalog", object.0)]
    NoSuchIndex { object: ObjectId },
    /// A trace-id index of a tenant that has no blocks.
    #[error("tenant {tenant} has no blocks to index")]
    NothingToIndex { tenant: TenantId },
    /// A trace-id index whose numbers contradict each other or its command.
    #[error("the record of trace index {} contradicts itself", object.0)]
    ImplausibleIndex { object: ObjectId },
    /// No room for more trace-id indexes of a tenant.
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
    /// No room for more blocks.
    #[error("catalog would hold {blocks} of {blocks_max} blocks")]
    Full { blocks: usize, blocks_max: usize },
}
