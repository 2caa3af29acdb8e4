//! The cache key of a sum of stored tables, which readers share. It leaves with the first of its blocks.

use std::sync::Arc;

use counts::{Plan, RulesId};
use model::{BlockId, TenantId};
use shard::read::cache::{CatalogContents, Key, Kind};

use super::stored::StoredSum;
use crate::context::QueryContext;

/// The memory of a sum's plan and of its empty tables.
pub(super) const EMPTY_SUM_BYTES: usize = 2 << 10;

/// [`query::view::View::cache_key`], if the reader's view lacks spans.
pub(super) fn view_key(context: &QueryContext) -> Option<String> {
    let view = context.view.as_ref().filter(|view| !view.has_all_spans());
    view.map(|view| view.cache_key())
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct SumKey {
    pub(super) tenant: TenantId,
    pub(super) blocks: Vec<BlockId>,
    pub(super) plan: Plan,
    /// See [`view_key`].
    pub(super) view: Option<String>,
    /// The `erase` rules in effect, which may hide services.
    pub(super) hidden_by: Vec<String>,
    pub(super) rules: RulesId,
    pub(super) recounts: bool,
    pub(super) shows_names: bool,
}

impl Key for SumKey {
    type Value = Arc<StoredSum>;
    const KIND: Kind = Kind::CountSum;

    fn heap_bytes(&self, sum: &Self::Value) -> usize {
        let peers = self.plan.peers.iter().flatten();
        let texts: usize = peers.chain(&self.view).chain(&self.hidden_by).map(String::len).sum();
        sum.heap_bytes() + size_of_val(self.blocks.as_slice()) + texts + EMPTY_SUM_BYTES
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        self.blocks.iter().all(|id| stored.has_block(*id))
    }
}
