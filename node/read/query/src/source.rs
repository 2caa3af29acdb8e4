//! The interface that storage implements for queries: spans in chunks of rows, seen as columns.
//!
//! A [`Chunk`] is one head table or one row group of a block. The search crate implements it, so this crate and the
//! block crate do not depend on each other. A chunk borrows or decodes columns on demand, so the engine reads as few as
//! it can: predicate columns first, and result columns last and only for the returned rows.
//!
//! Invariants:
//! - a chunk does not change while it is borrowed, and repeated reads return the same data;
//! - a chunk holds one tenant, and no two rows are copies or parts of one span ([`model::parts`]);
//! - every view has [`Chunk::row_count`] values, or ascending rows below it.

use std::borrow::Cow;
use std::sync::Arc;

use model::column::{ColumnCow, Dict, DictView, FilterBitmaps, FilterOutcome, Seconds};
pub use model::column::{ColumnRef, Note};
use model::weight::RowWeights;
use model::{Scope, TraceId};

use crate::error::Result;
use crate::value::Static;

/// An inclusive time range in nanoseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    pub start_unix_nanos: u64,
    pub end_unix_nanos: u64,
}

impl TimeRange {
    /// All of time.
    pub const ALWAYS: TimeRange = TimeRange {
        start_unix_nanos: 0,
        end_unix_nanos: u64::MAX,
    };

    /// Whether the two share an instant.
    pub fn overlaps(&self, other: &TimeRange) -> bool {
        self.start_unix_nanos <= other.end_unix_nanos && other.start_unix_nanos <= self.end_unix_nanos
    }

    /// The range with `nanos` more at both ends.
    pub fn widened(&self, nanos: u64) -> TimeRange {
        TimeRange {
            start_unix_nanos: self.start_unix_nanos.saturating_sub(nanos),
            end_unix_nanos: self.end_unix_nanos.saturating_add(nanos),
        }
    }

    /// Whether all of `other` lies inside.
    pub fn covers(&self, other: &TimeRange) -> bool {
        self.start_unix_nanos <= other.start_unix_nanos && other.end_unix_nanos <= self.end_unix_nanos
    }
}

/// Which trace each row belongs to.
#[derive(Clone, Copy, Debug)]
pub struct TraceRows<'a> {
    /// Per row: index into `ids`.
    pub ordinals: &'a [u32],
    /// Trace id by ordinal; each id once.
    pub ids: &'a [TraceId],
    /// Whether the rows of a trace are contiguous and ordinals ascend with the rows. The chunk then usually has a
    /// [`Chunk::preorder`].
    pub in_preorder: bool,
}

/// The tree structure of a chunk whose rows are in depth-first order.
///
/// [`model::tree`] assigns the parents. Spans whose parent is not in the trace, and the earliest span of every cycle, have
/// distance 0. Siblings, roots and orphans are sorted by start, then span id, as by the block writer.
/// In a chunk that [`Chunk::is_subset`], roots and orphans may be in any order.
#[derive(Clone, Copy, Debug)]
pub struct Preorder<'a> {
    /// Per row: the number of its descendants, which directly follow it.
    pub descendants: &'a [u32],
    /// Per row: the distance in rows back to its parent; 0 for roots and orphans.
    pub parent_distance: &'a [u32],
}

/// A column's distinct values.
#[derive(Clone, Copy, Debug)]
pub enum ColumnValues<'a> {
    Values(DictView<'a>),
    /// Inclusive ranges that contain the values.
    Ranges(&'a [(i64, i64)]),
}

/// The parts of a chunk that a query is about to read.
#[derive(Clone, Debug, Default)]
pub struct ExpectedReads {
    /// The columns to be read; may contain duplicates.
    pub columns: Vec<ColumnRef>,
    /// Whether a filter will classify the durations with [`Chunk::sort_rows`].
    pub filters_durations: bool,
    /// Whether [`Chunk::traces`] or [`Chunk::trace_starts`] will be read.
    pub traces: bool,
    /// Whether [`Chunk::preorder`] will be read.
    pub structure: bool,
    /// Whether [`Chunk::start_seconds`] will be read.
    pub seconds: bool,
}

/// A request for [`Chunk::read_column`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ColumnRead<'a> {
    pub column: &'a ColumnRef,
    /// The rows whose values will be used, ascending and without repeats; those of other rows may be arbitrary. `None`: all rows.
    pub rows: Option<&'a [u32]>,
    pub reuse: Reuse,
}

/// Tells storage where a column is worth keeping. It does not change the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reuse {
    /// This query and later ones may read the column again.
    Likely,
    /// The caller visits many columns once each, so storage neither retains this one nor charges it to the query's memory.
    Once,
    /// The caller caches a derived result instead ([`Chunk::remember`]), so storage does not cache the column.
    Uncached,
}

impl<'a> ColumnRead<'a> {
    /// Reads all rows of a column.
    pub fn all(column: &'a ColumnRef) -> Self {
        Self {
            column,
            rows: None,
            reuse: Reuse::Likely,
        }
    }

    /// Reads at least these [`ColumnRead::rows`].
    pub fn at(column: &'a ColumnRef, rows: &'a [u32]) -> Self {
        Self {
            rows: Some(rows),
            ..Self::all(column)
        }
    }

    #[must_use]
    pub fn with_reuse(self, reuse: Reuse) -> Self {
        Self { reuse, ..self }
    }
}

/// Some attributes of a chunk's resources.
#[derive(Clone, Debug)]
pub struct Resources {
    /// Per row: the id of its resource, which indexes each dictionary.
    pub ids: Vec<u32>,
    /// Per key: the value of each resource; `None` if no resource has the key.
    pub values: Vec<Option<Arc<Dict>>>,
}

/// A condition on any attribute, for [`Chunk::keys_with_value`].
#[derive(Clone, Copy)]
pub struct ValueTest<'a> {
    /// False only if the chunk's metadata rules the key out.
    pub may_match: &'a dyn Fn(&Arc<str>) -> bool,
    /// False only if the value does not match.
    pub may_accept: &'a dyn Fn(model::ValueRef<'_>) -> bool,
    /// A substring of every string that matches.
    pub needle: &'a [u8],
    /// Whether only strings and nested values can match.
    pub wants_text: bool,
}

impl std::fmt::Debug for ValueTest<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ValueTest").finish_non_exhaustive()
    }
}

/// One head table or one row group. Every default is right for any chunk; an override only saves work.
///
/// Errors of all methods: [`crate::Error::Source`] when bytes are unavailable or corrupt.
pub trait Chunk: Send + Sync {
    /// Number of spans.
    fn row_count(&self) -> usize;

    /// First start and last end of its spans; may be wider.
    fn time_range(&self) -> TimeRange;

    /// First and last start of its spans; may be wider.
    fn start_range(&self) -> TimeRange {
        self.time_range()
    }

    /// Whether the chunk hides some rows, so that its dictionaries and key lists may hold entries that no visible row
    /// has.
    fn is_subset(&self) -> bool {
        true
    }

    /// A prefetch hint: announces the next reads, so that remote storage can fetch them in one round. Storage may ignore it,
    /// and the actual reads may differ.
    fn expect(&self, expected: &ExpectedReads) -> Result<()> {
        let _ = expected;
        Ok(())
    }

    /// Which trace each row belongs to.
    fn traces(&self) -> Result<TraceRows<'_>>;

    /// The number of traces. Storage that knows it without reading [`Chunk::traces`] overrides this.
    fn trace_count(&self) -> Result<usize> {
        Ok(self.traces()?.ids.len())
    }

    /// The tree structure; None unless [`TraceRows::in_preorder`], and for rows ordered by an earlier rule. Trees are then
    /// built from ids.
    fn preorder(&self) -> Result<Option<Preorder<'_>>> {
        Ok(None)
    }

    /// A bitmap of the rows whose [`Preorder::parent_distance`] is 0, if that is cheaper to read than the trees.
    fn tops(&self) -> Result<Option<Vec<u64>>> {
        Ok(None)
    }

    /// [`Preorder::parent_distance`] of some ascending rows, if that is cheaper to read than the trees. `Some` implies that
    /// [`Chunk::preorder`] is `Some`.
    fn parent_distances_at(&self, rows: &[u32]) -> Result<Option<Vec<u32>>> {
        let _ = rows;
        Ok(None)
    }

    /// An upper bound on the duration of the chunk's spans, and of its traces as far as it holds them. Must be cheap.
    fn longest_trace_nanos(&self) -> Option<u64> {
        None
    }

    /// An upper bound on the duration of the chunk's spans. Must be cheap.
    fn longest_span_nanos(&self) -> Option<u64> {
        self.longest_trace_nanos()
    }

    /// False only if no span of the chunk's whole traces counts as failed. Must be cheap.
    fn may_have_failures(&self) -> bool {
        true
    }

    /// False only if each whole trace with a failed span also has a span with an error status. Must be cheap.
    fn may_fail_without_status(&self) -> bool {
        true
    }

    /// Whether [`Chunk::may_contain`] knows the chunk's own resources, so that a filter on them that passes will match.
    fn lists_resources(&self) -> bool {
        false
    }

    /// Whether a few values cost the fetch of many pages, so that optional ones should be left out.
    fn has_large_columns(&self) -> bool {
        false
    }

    /// By trace ordinal: the earliest start of the trace's spans in this chunk or, for a split trace, possibly an
    /// earlier one from another chunk. `None` if storage does not know; the engine then computes it from the starts.
    fn trace_starts(&self) -> Result<Option<Cow<'_, [u64]>>> {
        Ok(None)
    }

    /// The spans' starts at a resolution of one second, if that is cheaper to read than [`ColumnRef::Start`].
    fn start_seconds(&self) -> Result<Option<Arc<Seconds>>> {
        Ok(None)
    }

    /// [`Chunk::start_seconds`] with one entry for each of the ascending `rows`.
    fn start_seconds_at(&self, rows: &[u32]) -> Result<Option<Arc<Seconds>>> {
        Ok(self.start_seconds()?.map(|all| Arc::new(all.of_rows(rows))))
    }

    /// Predicate pushdown: classifies all rows by the verdicts that `judge` returns for the column's distinct values,
    /// one per value. Rows without a value are neither kept nor unsure. Only the rows in `wanted` matter; it is a
    /// bitmap like those of the result.
    ///
    /// `None` if storage has the column in memory or has to decode it anyway, or if a row may have several values.
    fn sort_rows(
        &self,
        column: &ColumnRef,
        wanted: &[u64],
        judge: &dyn Fn(ColumnValues<'_>) -> Vec<FilterOutcome>,
    ) -> Result<Option<FilterBitmaps>> {
        let _ = (column, wanted, judge);
        Ok(None)
    }

    /// The physical columns of a column; empty when no row has it.
    fn read_column(&self, read: ColumnRead<'_>) -> Result<Vec<ColumnCow<'_>>>;

    /// The sampling weight of each row. A span may have it from the root of its trace, so a chunk that hides rows overrides this.
    fn weights(&self, reuse: Reuse) -> Result<RowWeights> {
        crate::chunk_weights::read(self, reuse)
    }

    /// False only if no row has this value in this column (Bloom filters, dictionaries, min and max). Must be cheap: it
    /// is called before anything is read. Trace ids and span ids are hex text. A row also has the number or boolean that
    /// its text spells.
    fn may_contain(&self, column: &ColumnRef, value: &Static) -> bool {
        let _ = (column, value);
        true
    }

    /// False only if `accepts` refuses sets that together hold every value of the column. Must be cheap, like
    /// [`Chunk::may_contain`], which it complements for patterns and comparisons.
    fn may_satisfy(&self, column: &ColumnRef, accepts: &dyn Fn(ColumnValues<'_>) -> bool) -> bool {
        let _ = (column, accepts);
        true
    }

    /// False only if the chunk has no span of these ascending traces. Must be cheap.
    fn may_hold_any(&self, traces: &[TraceId]) -> bool {
        !traces.is_empty()
    }

    /// False only if no row adds to a span in another chunk ([`model::parts`]). Must be cheap.
    fn may_add_to_spans(&self) -> bool {
        true
    }

    /// False only if no span has values from parts that were folded into it. Its copy in another chunk may have those of
    /// other parts. Must be cheap.
    fn has_folded_parts(&self) -> bool {
        true
    }

    /// The column's distinct values, possibly with a few extra, if they are known without reading it. `None` if the
    /// column has to be read.
    fn listed_values(&self, column: &ColumnRef) -> Option<Vec<Static>> {
        let _ = column;
        None
    }

    /// Reads many resource attributes at the cost of one column. If it returns `None`, the caller reads them as
    /// columns.
    fn resources(&self, keys: &[Arc<str>]) -> Result<Option<Resources>> {
        let _ = keys;
        Ok(None)
    }

    /// [`Chunk::resources`] with an id for each of the ascending `rows`. The dictionaries may lack the resources of other rows.
    fn resources_at(&self, keys: &[Arc<str>], rows: &[u32]) -> Result<Option<Resources>> {
        Ok(self.resources(keys)?.and_then(|all| {
            let ids = rows
                .iter()
                .map(|row| all.ids.get(*row as usize).copied())
                .collect::<Option<_>>()?;
            Some(Resources { ids, ..all })
        }))
    }

    /// The derived result that is cached under this name, if any.
    fn recall(&self, name: &str) -> Result<Option<Note>> {
        let _ = name;
        Ok(None)
    }

    /// Caches a result derived from this whole chunk and nothing else; it may be evicted before [`Chunk::recall`] is
    /// called. `bytes` is its memory use. Storage whose spans never change overrides both methods.
    fn remember(&self, name: &str, note: Note, bytes: usize) {
        let _ = (name, note, bytes);
    }

    /// All attribute keys that occur in this scope, each once, in any order. Must not read the columns of single
    /// attributes.
    fn attribute_keys(&self, scope: Scope) -> Result<Vec<Arc<str>>>;

    /// A number that is larger for a span attribute that more spans have. Storage may answer from the statistics of a whole block.
    fn key_frequency(&self, key: &Arc<str>) -> Result<u64> {
        let column = ColumnRef::Attribute(Scope::Span, Arc::clone(key));
        let columns = self.read_column(ColumnRead::all(&column).with_reuse(Reuse::Once))?;
        Ok(columns.iter().map(|column| column.view().values.len() as u64).sum())
    }

    /// [`Chunk::attribute_keys`], ascending. Storage that caches the list returns the same `Arc` for all chunks with the same keys.
    fn attribute_key_list(&self, scope: Scope) -> Result<Arc<[Arc<str>]>> {
        let mut keys = self.attribute_keys(scope)?;
        keys.sort_unstable();
        keys.dedup();
        Ok(keys.into())
    }

    /// [`Chunk::attribute_key_list`] for a caller that shows no key without a value of it. A chunk that hides rows may list their
    /// keys too, which is cheaper.
    fn possible_attribute_keys(&self, scope: Scope) -> Result<Arc<[Arc<str>]>> {
        self.attribute_key_list(scope)
    }

    /// [`Chunk::possible_attribute_keys`], perhaps without some keys of which no value passes the test. Storage that keeps many
    /// keys in one column overrides this.
    fn keys_with_value(&self, scope: Scope, test: &ValueTest<'_>) -> Result<Arc<[Arc<str>]>> {
        let _ = test;
        self.possible_attribute_keys(scope)
    }

    /// [`Chunk::keys_with_value`] for a caller that tests only `rows` (ascending).
    fn keys_with_value_at(&self, scope: Scope, test: &ValueTest<'_>, rows: &[u32]) -> Result<Arc<[Arc<str>]>> {
        let _ = rows;
        self.keys_with_value(scope, test)
    }
}
