//! The cache of decoded block columns.
//!
//! Decoding dominates the cost of a scan: checksums, decompression, unpacking and allocation. Decoded columns are
//! therefore cached by object and row group. If a query read only a few rows of a column, only those rows are cached,
//! because refreshing a list of traces reads the same rows again.
//!
//! Invariants: objects never change and only data that passed its checksum is decoded, so nothing here goes stale; the
//! cache never exceeds the capacity.
//!
//! A row group's entries also include notes: results that queries derived from all its rows, such as an attribute's
//! sorted values.
//!
//! A quarter of the capacity is set aside for extracts: aggregates, few rows and small notes. They save far more time for
//! each byte than whole columns do, and the columns of the scan that makes them would evict them before their first use.
//! For the same reason, a twelfth is set aside for the attributes of resources, which nearly every query needs.
//!
//! Out of scope: stored bytes ([`shard::column_cache`]), indexes and filters ([`shard::blocks`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use model::TraceId;
use model::column::{Column, ColumnRef, Dict, Note, Seconds};
use quick_cache::sync::Cache;
use quick_cache::{OptionsBuilder, Weighter};
use shard::range_cache::Objects;

/// Memory overhead per entry: its slot in the cache, and the headers of its allocations.
const ENTRY_BYTES: usize = 320;
/// Memory overhead per column: its own fields and those of its dictionary. It exceeds the rows of a small block.
const COLUMN_BYTES: usize = 192;
/// The size of a column of 64k rows, used to estimate the number of entries.
const TYPICAL_BYTES: u64 = 256 << 10;
/// The size of an extract, likewise.
const TYPICAL_EXTRACT_BYTES: u64 = 4 << 10;
/// The most rows of a column that count as an extract.
const EXTRACT_ROWS_MAX: usize = 1024;
/// The extracts have room for this many notes at least. Larger ones are cached with the columns.
const EXTRACTS_MIN: u64 = 64;
/// The share of the extracts that have been used repeatedly. The rest holds new ones until the next query of the same screen.
const HOT_EXTRACTS: f64 = 0.5;
/// Few, because an entry has to fit into one shard, and a block's aggregates may take megabytes.
const EXTRACT_SHARDS: usize = 4;

/// The trace of each row of a row group, and each trace's id and start time.
#[derive(Debug)]
pub struct Traces {
    pub ordinals: Vec<u32>,
    pub ids: Vec<TraceId>,
    pub starts: Vec<u64>,
}

/// The trees of a row group.
#[derive(Debug)]
pub enum Trees {
    /// The rows are stored in preorder.
    Preorder {
        descendants: Vec<u32>,
        parent_distance: Vec<u32>,
    },
    /// The block has an earlier row order, so trees are built from each row's parent id (zero for none).
    ParentIds(Vec<[u8; 8]>),
}

impl Traces {
    pub fn heap_bytes(&self) -> usize {
        self.ordinals.len() * 4 + self.ids.len() * 16 + self.starts.len() * 8
    }
}

impl Trees {
    pub fn heap_bytes(&self) -> usize {
        match self {
            Self::Preorder {
                descendants,
                parent_distance,
            } => descendants.len() * 4 + parent_distance.len() * 4,
            Self::ParentIds(ids) => ids.len() * 8,
        }
    }
}

/// A decoded part of a row group. Clones share the data.
#[derive(Debug, Clone)]
pub enum Decoded {
    Columns(Arc<[Arc<Column>]>),
    Traces(Arc<Traces>),
    Trees(Arc<Trees>),
    Seconds(Arc<Seconds>),
    Dictionary(Arc<Dict>),
    Note { note: Note, bytes: usize },
}

impl Decoded {
    pub fn heap_bytes(&self) -> usize {
        match self {
            Decoded::Columns(columns) => columns.iter().map(|column| column.heap_bytes()).sum(),
            Decoded::Traces(traces) => traces.heap_bytes(),
            Decoded::Trees(trees) => trees.heap_bytes(),
            Decoded::Seconds(seconds) => seconds.rows.len() * 4 + seconds.bounds.len() * 16,
            Decoded::Dictionary(dict) => dict.heap_bytes(),
            Decoded::Note { bytes, .. } => *bytes,
        }
    }
}

/// A cached value and the file's columns that were read to produce it. A cache hit is charged for them, so that a query's limits do not
/// depend on earlier queries.
#[derive(Debug, Clone)]
pub struct CachedItem {
    pub decoded: Decoded,
    pub read_columns: Arc<[usize]>,
}

/// The part of a row group that an entry holds.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Part {
    Column(ColumnRef),
    /// Selected rows of a column, for a query that read only a few.
    Rows(ColumnRef, Arc<[u32]>),
    Traces,
    Trees,
    Seconds,
    /// The dictionary of strings of a column of the file.
    Dictionary(usize),
    Note(Arc<str>),
    /// The values of an attribute of a block's resources or scopes. The key has the offset of its first row group.
    OwnerValues(ColumnRef),
    /// The traces with copies of a span, in a block of an earlier release.
    Copies,
    /// See `block_aggregates`: the query, and the inputs that differ by block. The key has the offset of the block's first row group.
    Aggregates(Arc<str>, String),
}

/// Identifies the row group by its object and offset.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Key {
    pub object: Arc<str>,
    pub offset: u64,
    pub part: Part,
}

#[derive(Debug, Clone)]
struct ByBytes;

impl Weighter<Key, CachedItem> for ByBytes {
    fn weight(&self, key: &Key, item: &CachedItem) -> u64 {
        let of_key = match &key.part {
            Part::Rows(_, rows) => size_of_val(&**rows),
            Part::Aggregates(query, inputs) => query.len() + inputs.len(),
            _ => 0,
        };
        let columns = match &item.decoded {
            Decoded::Columns(columns) => columns.len() * COLUMN_BYTES,
            _ => 0,
        };
        (item.decoded.heap_bytes() + of_key + columns + size_of_val(&*item.read_columns) + ENTRY_BYTES) as u64
    }
}

type Partition = Cache<Key, CachedItem, ByBytes>;

fn small_partition(capacity: u64) -> Partition {
    let entries = usize::try_from(capacity / TYPICAL_EXTRACT_BYTES)
        .unwrap_or(usize::MAX)
        .max(64);
    let options = OptionsBuilder::new()
        .shards(EXTRACT_SHARDS)
        .weight_capacity(capacity)
        .hot_allocation(HOT_EXTRACTS)
        .estimated_items_capacity(entries)
        .build()
        .expect("both capacities are set");
    Cache::with_options(options, ByBytes, Default::default(), Default::default())
}

#[derive(Debug)]
pub struct DecodedCache {
    entries: Partition,
    extracts: Partition,
    owner_values: Partition,
    hits: AtomicU64,
    misses: AtomicU64,
}

impl DecodedCache {
    /// Keeps at most `capacity` bytes.
    pub fn new(capacity: u64) -> Self {
        let entries = usize::try_from(capacity / TYPICAL_BYTES).unwrap_or(usize::MAX).max(64);
        Self {
            entries: Cache::with_weighter(entries, capacity - capacity / 4 - capacity / 12, ByBytes),
            extracts: small_partition(capacity / 4),
            owner_values: small_partition(capacity / 12),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    pub fn kept_bytes(&self) -> u64 {
        self.partitions().map(Cache::weight).sum()
    }

    fn partitions(&self) -> impl Iterator<Item = &Partition> {
        [&self.entries, &self.extracts, &self.owner_values].into_iter()
    }

    fn partition_for(&self, key: &Key, item: &CachedItem) -> &Partition {
        let is_small = ByBytes.weight(key, item) <= self.extracts.capacity() / EXTRACTS_MIN;
        match &key.part {
            Part::OwnerValues(_) => &self.owner_values,
            Part::Copies | Part::Aggregates(..) => &self.extracts,
            Part::Rows(_, rows) if rows.len() <= EXTRACT_ROWS_MAX => &self.extracts,
            Part::Note(_) if is_small => &self.extracts,
            _ => &self.entries,
        }
    }

    /// Evicts the entries of every object that is not in `objects`.
    pub(super) fn keep_only(&self, objects: &Objects) {
        self.partitions()
            .for_each(|partition| partition.retain(|key, _| objects.has(&key.object)));
    }

    /// Parts of row groups that were found in the cache.
    pub fn hits(&self) -> u64 {
        self.hits.load(Ordering::Relaxed)
    }

    /// Parts of row groups that had to be decoded.
    pub fn misses(&self) -> u64 {
        self.misses.load(Ordering::Relaxed)
    }

    /// Looks up `key`. A miss is counted only when the decoded value is inserted.
    pub fn get(&self, key: &Key) -> Option<CachedItem> {
        let item = self.partitions().find_map(|partition| partition.get(key));
        self.hits.fetch_add(u64::from(item.is_some()), Ordering::Relaxed);
        item
    }

    /// Whether `key` is cached. Counts no hit and does not affect eviction.
    pub fn has(&self, key: &Key) -> bool {
        self.partitions().any(|partition| partition.contains_key(key))
    }

    /// Inserts a freshly decoded value and counts the miss.
    pub fn keep(&self, key: Key, decoded: Decoded, read_columns: Arc<[usize]>) {
        self.misses.fetch_add(1, Ordering::Relaxed);
        let item = CachedItem { decoded, read_columns };
        let home = self.partition_for(&key, &item);
        // A note may replace one of another size.
        if matches!(key.part, Part::Note(_)) {
            let others = self.partitions().filter(|other| !std::ptr::eq(*other, home));
            others.for_each(|other| drop(other.remove(&key)));
        }
        home.insert(key, item);
    }
}

#[cfg(test)]
mod tests {
    use model::column::OwnedValues;

    use super::*;

    fn key(object: &str, offset: u64, part: Part) -> Key {
        Key {
            object: object.into(),
            offset,
            part,
        }
    }

    fn column(rows: usize) -> Decoded {
        let column = Column {
            rows: None,
            values: OwnedValues::Int(vec![7; rows]),
        };
        Decoded::Columns([Arc::new(column)].into())
    }

    #[test]
    fn entries_are_keyed_by_object_row_group_and_part() {
        let cache = DecodedCache::new(1 << 20);
        cache.keep(key("a", 4, Part::Column(ColumnRef::Start)), column(10), [33].into());
        let item = cache.get(&key("a", 4, Part::Column(ColumnRef::Start))).unwrap();
        assert_eq!(*item.read_columns, [33]);
        for other in [
            key("b", 4, Part::Column(ColumnRef::Start)),
            key("a", 5, Part::Column(ColumnRef::Start)),
            key("a", 4, Part::Column(ColumnRef::Duration)),
            key("a", 4, Part::Traces),
            key("a", 4, Part::Trees),
            key("a", 4, Part::Seconds),
            key("a", 4, Part::Rows(ColumnRef::Start, [0].into())),
            key("a", 4, Part::Note("Start".into())),
        ] {
            assert!(cache.get(&other).is_none(), "{other:?}");
        }
        assert_eq!((cache.hits(), cache.misses()), (1, 1));
    }

    #[test]
    fn the_cache_stays_within_its_capacity() {
        let capacity = 1 << 20;
        let cache = DecodedCache::new(capacity);
        let extracts = [
            Part::Copies,
            Part::Aggregates("rate".into(), String::new()),
            Part::OwnerValues(ColumnRef::InstrumentationName),
        ]
        .map(|part| key("a", 0, part));
        for offset in 0..2_000 {
            for extract in extracts.iter().filter(|_| offset == 1_000) {
                cache.keep(extract.clone(), column(10), Arc::default());
            }
            cache.keep(
                key("a", offset, Part::Column(ColumnRef::Start)),
                column(1_000),
                Arc::default(),
            );
        }
        assert!(
            (capacity / 4..=capacity).contains(&cache.kept_bytes()),
            "{}",
            cache.kept_bytes()
        );
        assert!(
            extracts.iter().all(|extract| cache.has(extract)),
            "columns evict no extract"
        );
        // Larger than the whole cache.
        cache.keep(key("b", 0, Part::Traces), column(1 << 20), Arc::default());
        assert!(cache.kept_bytes() <= capacity);
    }

    #[test]
    fn a_note_replaces_one_of_any_size() {
        let cache = DecodedCache::new(16 << 20);
        let note = key("a", 0, Part::Note("verdicts".into()));
        for rows in [10, 20_000, 20] {
            cache.keep(note.clone(), column(rows), Arc::default());
            assert_eq!(
                cache.get(&note).unwrap().decoded.heap_bytes(),
                column(rows).heap_bytes()
            );
            assert_eq!(cache.extracts.contains_key(&note), rows < 100);
        }
    }

    #[test]
    fn entries_of_deleted_objects_are_evicted() {
        let cache = DecodedCache::new(1 << 20);
        let keys = ["a", "b"].map(|object| key(object, 0, Part::Traces));
        for key in &keys {
            cache.keep(key.clone(), column(10), Arc::new([]));
        }
        cache.keep_only(&["a"].into_iter().collect());
        assert_eq!(keys.map(|key| cache.has(&key)), [true, false]);
    }
}
