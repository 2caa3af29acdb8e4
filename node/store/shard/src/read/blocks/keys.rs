//! The cache keys of indexes and filters.

use std::sync::Arc;

use block::TraceFilter;
use block::word_index::WordIndex;
use catalog::ObjectId;
use model::BlockId;

use super::{OpenBlock, OpenIndex};
use crate::read::cache::{CatalogContents, Key, Kind};

/// About 300 KB per million spans, and 1 KB per pod.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct OpenBlockKey(pub(super) BlockId);

impl Key for OpenBlockKey {
    type Value = Arc<OpenBlock>;
    const KIND: Kind = Kind::BlockIndex;

    fn heap_bytes(&self, block: &Self::Value) -> usize {
        block.memory_bytes
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.0)
    }
}

/// 4 bytes per trace. Flushes are compared with up to two hours of their shard: 144 MB at 50,000 spans a second.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct TraceFilterKey(pub(super) BlockId);

impl Key for TraceFilterKey {
    type Value = Arc<TraceFilter>;
    const KIND: Kind = Kind::TraceFilter;

    fn heap_bytes(&self, filter: &Self::Value) -> usize {
        filter.memory_bytes()
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_block(self.0)
    }
}

/// About 40 KB per million traces.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct TraceIndexKey(pub(super) ObjectId);

impl Key for TraceIndexKey {
    type Value = Arc<OpenIndex>;
    const KIND: Kind = Kind::TraceIndex;

    fn heap_bytes(&self, open: &Self::Value) -> usize {
        open.index.memory_bytes() + 48 * open.numbers.len() + 1024
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_object(self.0)
    }
}

/// About 1 MB per billion spans.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct WordIndexKey(pub(super) ObjectId);

impl Key for WordIndexKey {
    type Value = Arc<WordIndex>;
    const KIND: Kind = Kind::WordIndex;

    fn heap_bytes(&self, index: &Self::Value) -> usize {
        index.memory_bytes() + 512
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.has_object(self.0)
    }
}
