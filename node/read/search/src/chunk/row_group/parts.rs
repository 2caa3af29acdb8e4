//! Finds the rows of a row group that are parts or copies of spans ([`model::parts`]).

use std::sync::Arc;

use block::{Columns, Field, RowGroup};
use hashbrown::HashSet;
use model::TraceId;
use model::column::{Column, ColumnCow, FilterOutcome, RowValue};
use model::parts::{self, Completion};
use query::source::{Chunk as _, ColumnRead, ColumnRef, ColumnValues, ExpectedReads};

use super::{RowGroupChunk, read_error};
use crate::caches::row_groups::{CopiesPart, ResourceIdsPart};
use crate::chunk::folded::{Foldable, unfinished_column};

impl Foldable for RowGroupChunk {
    fn prefetch_members(&self, expected: &ExpectedReads, rows: &[u32]) -> query::Result<()> {
        let resources = (!self.is_cached(ResourceIdsPart)).then_some(Field::Resource.ordinal());
        self.prefetch(expected, rows, resources.as_slice())
    }

    fn resource_messages(&self, rows: &[u32]) -> query::Result<Vec<&[u8]>> {
        let ids = self.cached_or_decoded(ResourceIdsPart, || {
            let all = Vec::from_iter(0..self.row_count() as u32);
            self.fetch_fields(&[Field::Resource], |group| group.resource_ids(&all).map(Arc::from))
        })?;
        let message = |id| self.block.index().resource_message(id).map_err(read_error);
        rows.iter().map(|row| message(ids[*row as usize])).collect()
    }
}

impl RowGroupChunk {
    /// Prefetches the span ids of `rows`. The few stored parent ids lie right after them, and so cost no request now.
    pub(crate) fn prefetch_span_ids(&self, rows: &[u32]) -> query::Result<()> {
        let expected = ExpectedReads {
            columns: vec![ColumnRef::SpanId],
            ..ExpectedReads::default()
        };
        let is_fetched = !self.missing_columns(&expected, rows)?.is_empty();
        self.prefetch(
            &expected,
            rows,
            is_fetched.then_some(Field::ParentSpanId.ordinal()).as_slice(),
        )
    }

    /// Whether the block's writer has left each span one row.
    pub(crate) fn is_folded(&self) -> bool {
        self.block.index().copies_are_folded()
    }

    /// Whether the block's writer has folded the parts that it had.
    pub(crate) fn has_no_parts_to_fold(&self) -> bool {
        self.block.index().has_parts().is_some()
    }

    /// The traces that may have copies of a span, in a block without the flag `COPIES_ARE_FOLDED`. The ids of such a row
    /// group are read once, and are not charged.
    pub(crate) fn traces_with_copies(&self) -> query::Result<HashSet<TraceId>> {
        if self.is_folded() {
            return Ok(HashSet::new());
        }
        if let Some(known) = self.cached(CopiesPart)? {
            return Ok(HashSet::clone(&known));
        }
        let find = |rows: &RowGroup| {
            let (ordinals, traces) = rows.traces()?;
            let read = |field| rows.field(field).map(|column| [ColumnCow::Owned(Arc::new(column))]);
            let (ids, kinds) = (read(Field::SpanId)?, read(Field::Kind)?);
            let (mut found, mut sorted, mut end) = (HashSet::new(), Vec::new(), 0);
            for trace in ordinals.chunk_by(|a, b| a == b) {
                let rows = end..end + trace.len() as u32;
                end = rows.end;
                // Sorting a trace's ids rules out nearly all traces, faster than hashing them.
                sorted.clear();
                sorted.extend(rows.clone().map(|row| u64::from_le_bytes(RowValue::at(&ids, row).id())));
                sorted.sort_unstable();
                let keys = rows.map(|row| (RowValue::at(&ids, row).id(), RowValue::at(&kinds, row).int() as u8));
                if !sorted.is_sorted_by(|a, b| a < b) && !parts::repeated(keys).is_empty() {
                    found.insert(traces[trace[0] as usize]);
                }
            }
            Ok(found)
        };
        let columns = [Field::TraceId, Field::SpanId, Field::Kind].map(Field::ordinal);
        let reading = self
            .block
            .block()
            .read_row_group(self.group, Columns::Some(&columns), find);
        let found: HashSet<TraceId> = self.fetch_context.wait(reading).map_err(read_error)?;
        self.store_in_cache(CopiesPart, Arc::new(found.clone()), self.columns_used());
        Ok(found)
    }

    /// Whether the index rules out any part.
    pub(super) fn lacks_parts(&self) -> bool {
        self.block.index().has_parts() == Some(false)
    }

    /// The column [`ColumnRef::Unfinished`]. No part has a positive duration, so the small column of duration buckets leaves few
    /// rows to be read.
    pub(super) fn read_unfinished(&self) -> query::Result<Vec<Column>> {
        let lowest = |buckets: ColumnValues<'_>| match buckets {
            ColumnValues::Ranges(ranges) => {
                let verdict = |(first, _): &(i64, i64)| {
                    if *first <= 0 {
                        FilterOutcome::Unsure
                    } else {
                        FilterOutcome::No
                    }
                };
                ranges.iter().map(verdict).collect()
            }
            ColumnValues::Values(values) => vec![FilterOutcome::Unsure; values.len()],
        };
        let all = vec![u64::MAX; self.row_count().div_ceil(64)];
        let mut rows: Vec<u32> = (0..self.row_count() as u32).collect();
        if let Some(sorted) = self.sorted(&ColumnRef::Duration, &all, &lowest)? {
            rows.retain(|row| {
                sorted
                    .unsure
                    .get(*row as usize / 64)
                    .is_some_and(|word| word >> (row % 64) & 1 != 0)
            });
        }
        let durations = self.read_column(ColumnRead::at(&ColumnRef::Duration, &rows))?;
        rows.retain(|row| RowValue::at(&durations, *row).int() <= 0);
        let read = |column| self.read_column(ColumnRead::at(column, &rows));
        let (starts, kinds, names) = (
            read(&ColumnRef::Start)?,
            read(&ColumnRef::Kind)?,
            read(&ColumnRef::Name)?,
        );
        Ok(unfinished_column(rows.iter().copied().map(|row| {
            let [start, duration, kind] = [&starts, &durations, &kinds].map(|column| RowValue::at(column, row).int());
            let is_nameless = || RowValue::at(&names, row).bytes().is_empty();
            (
                row,
                Completion::of(start.cast_unsigned(), duration, kind as u8, is_nameless),
            )
        })))
    }
}
