//! The record types of the log's public API.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::fmt;

use bytes::Bytes;

use crate::WalError;

/// Identifies one Raft group of this node. The number is opaque to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupKey(pub u64);

impl fmt::Display for GroupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// One Raft entry: its position and an opaque payload.
///
/// `payload` is kept as it is while the entry is in the queue or the cache. A small slice of a large buffer keeps the
/// whole buffer alive: pass a buffer of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryRecord {
    pub index: u64,
    pub term: u64,
    pub payload: Bytes,
}

/// The position up to which a group's entries are purged, with opaque metadata from the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PurgeMark {
    pub index: u64,
    pub term: u64,
    pub payload: Bytes,
}

/// One group's state, including records that are accepted but not yet durable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupState {
    /// `None` until the group voted.
    pub vote: Option<Bytes>,
    /// `None` until saved; may be older than the last saved value, since it is best effort.
    pub committed: Option<Bytes>,
    /// `None` until the first purge.
    pub purged: Option<PurgeMark>,
    /// Index of the first entry; `None` when there is none.
    pub first: Option<u64>,
    /// Index and term of the last entry; `None` when there is none.
    pub last: Option<(u64, u64)>,
    /// The group must neither vote nor acknowledge, see [`crate::LostPromise`].
    pub lost_promise: bool,
}

/// The intact entries of a possibly damaged group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SalvagedEntries {
    /// The intact entries, in order; there may be gaps between them.
    pub entries: Vec<EntryRecord>,
    /// The last entry that was examined; `None` if none was left.
    pub reached: Option<u64>,
    /// The number of examined entries that were damaged.
    pub damaged: u64,
}

/// The disk space that an entry may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    /// Data entries, which may not use the reserved segments.
    Ordinary,
    /// Small records without which Raft cannot make progress or space cannot be freed (membership, seals, flush
    /// records).
    Reserved,
}

/// Called once, on the writer thread, in the order of the calls: `Ok` after the sync, an error when the log is
/// poisoned. Dropped uncalled when the call that took it returned an error. It must not block.
pub type Completion = Box<dyn FnOnce(Result<(), WalError>) + Send>;
