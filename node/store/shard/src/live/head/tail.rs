//! A reader's snapshot of a head: the spans between the catalog's watermark and the last entry that was applied.
//!
//! Invariant: a [`Tail`] never changes. It is the only way from a query to a live table, and it shows neither later
//! entries nor a part of a sub-batch. It keeps its tables in memory, also after their flush.

use std::any::Any;
use std::sync::Arc;

use model::table::{Extent, Prefix};
use model::{LogIndex, SpanTable, TimeCoverage};
use seeded_bugs::SeededBug;

use super::HeadChunk;
use crate::live::spool::SpooledBlock;

/// The live spans of one tenant that a catalog snapshot does not cover.
#[derive(Debug, Clone, Default)]
pub struct Tail {
    /// Blocks on local disk, oldest first; blocks without spans of the tenant are omitted.
    pub spooled: Vec<Arc<SpooledBlock>>,
    /// Tables in memory, oldest first.
    pub chunks: Vec<LiveTable>,
}

/// A table's extent and times.
#[derive(Debug, Clone)]
pub(super) struct Filled {
    extent: Extent,
    times: TimeCoverage,
}

impl Filled {
    pub(super) fn of(table: &SpanTable) -> Self {
        Self {
            extent: table.extent(),
            times: table.times(),
        }
    }
}

/// The rows that a chunk had when its tail was taken.
#[derive(Debug, Clone)]
pub struct LiveTable {
    chunk: Arc<HeadChunk>,
    extent: Extent,
    times: TimeCoverage,
}

impl LiveTable {
    pub(super) fn new(chunk: &Arc<HeadChunk>) -> Self {
        let Filled { extent, times } = chunk.filled.lock().clone();
        Self {
            chunk: Arc::clone(chunk),
            extent,
            times,
        }
    }

    /// The log index after which the table starts; it identifies the table within its shard and tenant.
    pub fn from(&self) -> LogIndex {
        self.chunk.from()
    }

    /// A place for data that queries derive from the table, which is freed with it. All callers must name the same type.
    pub fn attachment<T: Any + Default + Send + Sync>(&self) -> &T {
        let attached = self.chunk.attachment.get_or_init(|| Box::<T>::default());
        attached
            .downcast_ref()
            .expect("a live table has one kind of attachment")
    }

    pub fn extent(&self) -> Extent {
        self.extent
    }

    /// The times at which its spans match a query window.
    pub fn times(&self) -> &TimeCoverage {
        &self.times
    }

    /// Borrows the rows. Appends to the chunk are deferred meanwhile, so `read` must neither wait nor borrow the same table.
    pub fn read<T>(&self, read: impl FnOnce(Prefix<'_>) -> T) -> T {
        read(self.chunk.table().prefix(self.extent))
    }

    /// This table; with its later rows if the simulation has seeded `bug`.
    pub fn grown_by(&self, bug: SeededBug) -> Self {
        match seeded_bugs::is(bug) {
            true => Self::new(&self.chunk),
            false => self.clone(),
        }
    }
}
