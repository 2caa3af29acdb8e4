//! The payload of a proposal, and its position in the log.
//!
//! A [`Payload`] is the bytes that are replicated and stored, plus an optional in-memory hint: the object that they
//! were encoded from. The leader gets the same object back when its entry is applied a few milliseconds later, so it
//! need not decompress and decode the bytes again. The hint is only an optimization: it is absent after a restart, on a
//! follower, and after eviction from the entry cache.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use model::{Generation, LogIndex, ShardId};

/// Identifies one Raft group of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GroupId {
    /// Membership, shard map, block catalog, leases. One per cluster.
    Ring,
    /// The log of one shard for one generation.
    Shard(ShardId, Generation),
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ring => f.write_str("ring"),
            Self::Shard(shard, generation) => write!(f, "shard-{shard}-{generation}"),
        }
    }
}

/// An entry's position in the log of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AppliedPosition {
    /// The entry's index, counted from 1.
    pub index: LogIndex,
    /// The term of the leader that proposed it.
    pub term: u64,
    /// Whether this node proposed the entry since it opened the group. True for at most one application of an entry,
    /// and never for one replayed after a restart.
    pub is_own: bool,
}

/// The bytes of one entry, with an optional object that stays in memory.
#[derive(Clone)]
pub struct Payload {
    data: Bytes,
    hint: Option<Arc<dyn Any + Send + Sync>>,
    control: bool,
    /// The bytes and the hint were left in the log.
    is_deferred: bool,
}

impl Payload {
    /// A payload without a hint.
    pub fn new(data: impl Into<Bytes>) -> Self {
        Self {
            data: data.into(),
            hint: None,
            control: false,
            is_deferred: false,
        }
    }

    /// A payload that carries the object it was encoded from.
    pub fn with_hint<T: Any + Send + Sync>(data: impl Into<Bytes>, hint: Arc<T>) -> Self {
        Self {
            data: data.into(),
            hint: Some(hint),
            control: false,
            is_deferred: false,
        }
    }

    /// A small control payload that the node needs in order to free space, such as a seal or a flush record. On every
    /// member it may use the log's reserved segments.
    pub fn control(data: impl Into<Bytes>) -> Self {
        Self {
            data: data.into(),
            hint: None,
            control: true,
            is_deferred: false,
        }
    }

    /// The bytes that are stored and replicated.
    pub fn data(&self) -> &Bytes {
        &self.data
    }

    /// The object handed to [`Payload::with_hint`], if it is still in memory and of this type.
    pub fn hint<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.hint.clone()?.downcast().ok()
    }

    /// The same hint with equal bytes in another buffer, so that log and cache share one copy.
    pub(crate) fn with_buffer(&self, data: Bytes) -> Self {
        debug_assert_eq!(self.data, data, "the new buffer must hold the same bytes");
        Self {
            data,
            hint: self.hint.clone(),
            control: self.control,
            is_deferred: false,
        }
    }

    /// A placeholder for a payload that [`crate::log_store::LogStore::load`] reads when it is applied.
    pub(crate) fn deferred() -> Self {
        Self {
            is_deferred: true,
            ..Self::new(Bytes::new())
        }
    }

    pub(crate) fn is_deferred(&self) -> bool {
        self.is_deferred
    }

    pub(crate) fn is_control(&self) -> bool {
        self.control
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Payload")
            .field("bytes", &self.data.len())
            .field("hint", &self.hint.is_some())
            .finish()
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.data.len())
    }
}
