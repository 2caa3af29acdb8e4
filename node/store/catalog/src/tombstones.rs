//! Tombstones: the ids of traces that a rewrite removes, so that the verdict outlives the spans that it was made on.
//!
//! Invariants:
//! - Tombstones do not advance the revision, and their command reads as an empty [`crate::Command::Withdraw`] to a
//!   release that does not know them. So they need no feature level; such a release only forgets them.
//! - Each kind of [`Cause`] has at most [`TOMBSTONES_MAX`] ids over all tenants; the oldest are dropped first.

use std::mem::discriminant;
use std::sync::Arc;

use model::{BlockId, TenantId, TraceId};

use super::{Catalog, CatalogView};

/// Maximum number of ids of one kind of cause: 8 MB of the ring's state.
pub const TOMBSTONES_MAX: usize = 500_000;
/// Maximum number of ids in one command: a quarter of the largest log entry.
pub const TOMBSTONES_PER_COMMAND: usize = 65_536;
/// The memory of a list besides its ids, in ids.
const LIST_OVERHEAD: usize = 16;

/// The reason why traces were removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The query of `erase` with this hash matched them.
    Erased { rule: u64 },
    /// Thinning dropped them from a block, and other blocks within an hour of these times hold further parts of them.
    Thinned {
        block: BlockId,
        min_unix_nanos: u64,
        max_unix_nanos: u64,
    },
}

/// Traces of one tenant that were removed for one cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tombstones {
    pub tenant: TenantId,
    pub cause: Cause,
    pub traces: Vec<TraceId>,
}

impl CatalogView {
    /// All tombstones, oldest first. The pointer changes with every change of them.
    pub fn tombstones(&self) -> &Arc<[Arc<Tombstones>]> {
        &self.tombstones
    }

    pub(super) fn put_tombstones(&mut self, new: Arc<Tombstones>) {
        let mut lists = self.tombstones.to_vec();
        if new.traces.is_empty() {
            lists.retain(|list| (&list.tenant, list.cause) != (&new.tenant, new.cause));
        } else {
            let kind = discriminant(&new.cause);
            lists.push(new);
            let size = |list: &Arc<Tombstones>| match discriminant(&list.cause) == kind {
                true => list.traces.len() + LIST_OVERHEAD,
                false => 0,
            };
            let mut total: usize = lists.iter().map(size).sum();
            lists.retain(|list| {
                let is_evicted = total > TOMBSTONES_MAX && size(list) > 0;
                total -= if is_evicted { size(list) } else { 0 };
                !is_evicted
            });
        }
        self.tombstones = lists.into();
    }
}

impl Catalog {
    pub(super) fn put_tombstones(&mut self, new: Tombstones) {
        Arc::make_mut(&mut self.view).put_tombstones(Arc::new(new));
    }
}
