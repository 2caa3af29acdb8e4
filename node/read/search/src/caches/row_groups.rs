//! The cache keys of the decoded parts of row groups, and of results that queries derive from whole row groups.
//!
//! Decoding dominates the cost of a scan: checksums, decompression, unpacking and allocation. If a query read only a few rows of a
//! column, only those rows are cached, because refreshing a list of traces reads the same rows again.
//!
//! Invariant: only data that has passed its checksum is decoded.

use std::hash::Hash;
use std::sync::Arc;

use hashbrown::HashSet;
use model::TraceId;
use model::column::{Column, ColumnRef, Dict, Note, Seconds};
use shard::read::cache::{CatalogContents, Key, Kind};

/// Memory overhead per column: its own fields and those of its dictionary. It exceeds the rows of a small block.
const COLUMN_BYTES: usize = 192;

/// Something that is decoded or derived from one row group.
pub(crate) trait Part: Clone + Hash + Eq + Send + Sync + 'static {
    type Value: Clone + Send + Sync + 'static;
    const KIND: Kind;

    fn heap_bytes(&self, value: &Self::Value) -> usize;
}

/// Identifies the row group by its object and offset.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct RowGroupKey<P> {
    pub(crate) object: Arc<str>,
    pub(crate) offset: u64,
    pub(crate) part: P,
}

/// A value and the file's columns that were read to produce it. A hit is charged for them, so that a query's limits do not depend on
/// earlier queries.
#[derive(Debug, Clone)]
pub(crate) struct Cached<V> {
    pub(crate) value: V,
    pub(crate) read_columns: Arc<[usize]>,
}

impl<P: Part> Key for RowGroupKey<P> {
    type Value = Cached<P::Value>;
    const KIND: Kind = P::KIND;

    fn heap_bytes(&self, cached: &Self::Value) -> usize {
        self.part.heap_bytes(&cached.value) + size_of_val(&*cached.read_columns)
    }

    fn is_current(&self, _: &Self::Value, stored: &CatalogContents<'_>) -> bool {
        stored.objects.has(&self.object)
    }
}

/// The trace of each row of a row group, and each trace's id and start time.
#[derive(Debug)]
pub(crate) struct Traces {
    pub(crate) ordinals: Vec<u32>,
    pub(crate) ids: Vec<TraceId>,
    pub(crate) starts: Vec<u64>,
}

/// The trees of a row group.
#[derive(Debug)]
pub(crate) enum Trees {
    /// The rows are stored in preorder.
    Preorder {
        descendants: Vec<u32>,
        parent_distance: Vec<u32>,
    },
    /// The block has an earlier row order, so trees are built from each row's parent id (zero for none).
    ParentIds(Vec<[u8; 8]>),
}

impl Traces {
    pub(crate) fn heap_bytes(&self) -> usize {
        self.ordinals.len() * 4 + self.ids.len() * 16 + self.starts.len() * 8
    }
}

impl Trees {
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Preorder {
                descendants,
                parent_distance,
            } => descendants.len() * 4 + parent_distance.len() * 4,
            Self::ParentIds(ids) => ids.len() * 8,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct SizedNote {
    pub(crate) note: Note,
    pub(crate) bytes: usize,
}

fn bytes_of(columns: &[Arc<Column>]) -> usize {
    columns.iter().map(|column| column.heap_bytes() + COLUMN_BYTES).sum()
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ColumnPart(pub(crate) ColumnRef);

impl Part for ColumnPart {
    type Value = Arc<[Arc<Column>]>;
    const KIND: Kind = Kind::Column;

    fn heap_bytes(&self, columns: &Self::Value) -> usize {
        bytes_of(columns)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct RowsPart {
    pub(crate) column: ColumnRef,
    pub(crate) rows: Arc<[u32]>,
}

impl Part for RowsPart {
    type Value = Arc<[Arc<Column>]>;
    const KIND: Kind = Kind::ColumnRows;

    fn heap_bytes(&self, columns: &Self::Value) -> usize {
        bytes_of(columns) + size_of_val(&*self.rows)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct TracesPart;

impl Part for TracesPart {
    type Value = Arc<Traces>;
    const KIND: Kind = Kind::Traces;

    fn heap_bytes(&self, traces: &Self::Value) -> usize {
        traces.heap_bytes()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct TreesPart;

impl Part for TreesPart {
    type Value = Arc<Trees>;
    const KIND: Kind = Kind::Traces;

    fn heap_bytes(&self, trees: &Self::Value) -> usize {
        trees.heap_bytes()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct SecondsPart;

impl Part for SecondsPart {
    type Value = Arc<Seconds>;
    const KIND: Kind = Kind::Column;

    fn heap_bytes(&self, seconds: &Self::Value) -> usize {
        seconds.rows.len() * 4 + seconds.bounds.len() * 16
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ResourceIdsPart;

impl Part for ResourceIdsPart {
    type Value = Arc<[u32]>;
    const KIND: Kind = Kind::Column;

    fn heap_bytes(&self, ids: &Self::Value) -> usize {
        size_of_val(&**ids)
    }
}

/// The strings of the file's column with this number.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct DictionaryPart(pub(crate) usize);

impl Part for DictionaryPart {
    type Value = Arc<Dict>;
    const KIND: Kind = Kind::Dictionary;

    fn heap_bytes(&self, texts: &Self::Value) -> usize {
        texts.heap_bytes()
    }
}

/// The traces with copies of a span, in a block without the flag `COPIES_ARE_FOLDED`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct CopiesPart;

impl Part for CopiesPart {
    type Value = Arc<HashSet<TraceId>>;
    const KIND: Kind = Kind::RowGroupResult;

    fn heap_bytes(&self, traces: &Self::Value) -> usize {
        traces.allocation_size()
    }
}

/// See [`query::source::Chunk::remember`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct NotePart(pub(crate) Arc<str>);

impl Part for NotePart {
    type Value = SizedNote;
    const KIND: Kind = Kind::RowGroupResult;

    fn heap_bytes(&self, note: &Self::Value) -> usize {
        note.bytes
    }
}
