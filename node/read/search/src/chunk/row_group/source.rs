//! Implements the query engine's [`Chunk`] for a row group, with the readers of the other modules.

use std::borrow::Cow;
use std::sync::Arc;

use block::Field;
use model::Scope;
use model::column::{ColumnCow, FilterBitmaps, FilterOutcome, Seconds};
use query::source::{
    Chunk, ColumnRead, ColumnRef, ColumnValues, ExpectedReads, Note, Preorder, Resources, TimeRange, TraceRows,
    ValueTest,
};
use query::value::Static;

use super::{RowGroupChunk, owned};
use crate::caches::names::NameList;
use crate::caches::row_groups::{NotePart, SecondsPart, SizedNote};
use crate::chunk::VALUE_TYPES;

impl Chunk for RowGroupChunk {
    fn row_count(&self) -> usize {
        self.fence().map_or(0, |fence| fence.rows as usize)
    }

    fn time_range(&self) -> TimeRange {
        self.fence().map_or(TimeRange::ALWAYS, |fence| TimeRange {
            start_unix_nanos: fence.min_start,
            end_unix_nanos: fence.max_end,
        })
    }

    fn start_range(&self) -> TimeRange {
        self.fence().map_or(TimeRange::ALWAYS, |fence| TimeRange {
            start_unix_nanos: fence.min_start,
            end_unix_nanos: fence.max_start,
        })
    }

    fn expect(&self, expected: &ExpectedReads) -> query::Result<()> {
        // First, because looking up a column decodes its resource attribute alone.
        self.expect_resources(&expected.columns)?;
        self.expect_overflow(&expected.columns);
        // Prefetching a single column gains nothing.
        let uncharged = self.uncharged_columns(expected)?;
        if uncharged.len() <= 1 {
            return Ok(());
        }
        self.charge(&uncharged)?;
        if self.local().is_some() {
            return Ok(());
        }
        let columns = self.missing_columns(expected, &[])?;
        if columns.len() > 1 {
            let fetched = self.fetch_or_defer(&columns)?;
            self.keep_prefetched(columns, fetched)?;
        }
        Ok(())
    }

    fn traces(&self) -> query::Result<TraceRows<'_>> {
        let traces = self.loaded_traces()?;
        Ok(TraceRows {
            ordinals: &traces.ordinals,
            ids: &traces.ids,
            in_preorder: true,
        })
    }

    fn trace_count(&self) -> query::Result<usize> {
        Ok(self.fence().map_or(0, |fence| fence.traces as usize))
    }

    fn preorder(&self) -> query::Result<Option<Preorder<'_>>> {
        self.loaded_trees()
    }

    fn tops(&self) -> query::Result<Option<Vec<u64>>> {
        self.sorted_tops()
    }

    fn parent_distances_at(&self, rows: &[u32]) -> query::Result<Option<Vec<u32>>> {
        match rows {
            _ if self.trees.get().is_some() || !self.block.index().servers_stand_below_clients() => Ok(None),
            [] => Ok(Some(Vec::new())),
            _ => self.fetch_fields(&[Field::ParentDistance], |all| all.parent_distances(rows).map(Some)),
        }
    }

    fn longest_trace_nanos(&self) -> Option<u64> {
        // A running span lasts until now.
        self.block
            .index()
            .longest_trace(self.group)
            .filter(|_| self.lacks_parts())
    }

    fn trace_starts(&self) -> query::Result<Option<Cow<'_, [u64]>>> {
        self.read_trace_starts().map(Some)
    }

    fn start_seconds(&self) -> query::Result<Option<Arc<Seconds>>> {
        self.seconds()
    }

    fn start_seconds_at(&self, rows: &[u32]) -> query::Result<Option<Arc<Seconds>>> {
        if self.seconds.get().is_some() || self.is_cached(SecondsPart) {
            return Ok(self.seconds()?.map(|all| Arc::new(all.of_rows(rows))));
        }
        self.hold(size_of_val(rows))?;
        Ok(self
            .fetch_fields(&[Field::StartSeconds], |all| all.start_seconds_of(Some(rows)))?
            .map(Arc::new))
    }

    fn sort_rows(
        &self,
        column: &ColumnRef,
        wanted: &[u64],
        judge: &dyn Fn(ColumnValues<'_>) -> Vec<FilterOutcome>,
    ) -> query::Result<Option<FilterBitmaps>> {
        self.sorted(column, wanted, judge)
    }

    fn read_column(&self, read: ColumnRead<'_>) -> query::Result<Vec<ColumnCow<'_>>> {
        if *read.column == ColumnRef::Unfinished && self.lacks_parts() {
            return Ok(Vec::new());
        }
        if let Some(ids) = self.parent_ids(read.column) {
            return Ok(vec![ids]);
        }
        let columns = match self.decoded_column(read)? {
            Some(whole) => whole,
            None => self.decode_column(read)?,
        };
        Ok(owned(&columns))
    }

    fn may_contain(&self, column: &ColumnRef, value: &Static) -> bool {
        self.may_hold(column, value)
    }

    fn may_hold_any(&self, traces: &[model::TraceId]) -> bool {
        self.may_hold_traces(traces)
    }

    fn may_have_failures(&self) -> bool {
        self.block
            .index()
            .may_have_failures(self.group, self.fetch_context.budget.rules().id())
    }

    fn may_fail_without_status(&self) -> bool {
        self.block
            .index()
            .may_fail_without_status(self.group, self.fetch_context.budget.rules().id())
    }

    fn longest_span_nanos(&self) -> Option<u64> {
        let of_traces = self.longest_trace_nanos()?;
        Some(
            self.contents()
                .map_or(of_traces, |contents| contents.longest_span_nanos),
        )
    }

    fn has_large_columns(&self) -> bool {
        self.row_count() > block::PAGE_ROWS as usize
    }

    fn lists_resources(&self) -> bool {
        self.contents().is_some()
    }

    fn is_subset(&self) -> bool {
        false
    }

    fn may_add_to_spans(&self) -> bool {
        self.block.index().may_add_to_spans()
    }

    fn has_folded_parts(&self) -> bool {
        self.block.index().has_folded_parts()
    }

    fn may_satisfy(&self, column: &ColumnRef, accepts: &dyn Fn(ColumnValues<'_>) -> bool) -> bool {
        self.index_allows(column, accepts)
    }

    fn listed_values(&self, column: &ColumnRef) -> Option<Vec<Static>> {
        self.values_in_index(column)
    }

    fn resources(&self, keys: &[Arc<str>]) -> query::Result<Option<Resources>> {
        self.read_resources(keys, None)
    }

    fn resources_at(&self, keys: &[Arc<str>], rows: &[u32]) -> query::Result<Option<Resources>> {
        self.read_resources(keys, Some(rows))
    }

    fn recall(&self, name: &str) -> query::Result<Option<Note>> {
        Ok(self.cached(NotePart(name.into()))?.map(|sized| sized.note))
    }

    fn remember(&self, name: &str, note: Note, bytes: usize) {
        self.store_in_cache(NotePart(name.into()), SizedNote { note, bytes }, 0);
    }

    fn keys_with_value(&self, scope: Scope, test: &ValueTest<'_>) -> query::Result<NameList> {
        self.narrowed_keys(scope, test, None)
    }

    fn keys_with_value_at(&self, scope: Scope, test: &ValueTest<'_>, rows: &[u32]) -> query::Result<NameList> {
        self.narrowed_keys(scope, test, Some(rows))
    }

    fn key_frequency(&self, key: &Arc<str>) -> query::Result<u64> {
        let typed = VALUE_TYPES.map(|value_type| block::AttributeKey::new(key.as_bytes(), value_type));
        let entries = typed.iter().filter_map(|key| self.block.index().catalogue_entry(key));
        Ok(entries.map(|(_, entry)| entry.values).sum())
    }

    fn attribute_keys(&self, scope: Scope) -> query::Result<Vec<Arc<str>>> {
        Ok(self.attribute_key_list(scope)?.to_vec())
    }

    fn attribute_key_list(&self, scope: Scope) -> query::Result<NameList> {
        self.keys(scope)
    }
}
