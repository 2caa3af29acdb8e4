//! Column prefetching: which columns are read ahead, and how long their stored bytes are kept.

use block::{Field, RowGroup};
use model::Scope;
use query::source::{Chunk as _, ColumnRef, ExpectedReads};

use super::trees::SHARED_ID_HINTS;
use super::{RowGroupChunk, Stored, read_together};
use crate::caches::row_groups::{ColumnPart, RowsPart, SecondsPart, TracesPart, TreesPart};
use crate::error::is_unreadable;

/// Prefetches the expected columns of chunks that one thread scans together, each with the rows that will be read, if they are
/// known. A read error is reported later, when the column is used.
pub(crate) fn prefetch_all<'c>(
    chunks: impl Iterator<Item = (&'c RowGroupChunk, Vec<u32>)>,
    expected: &ExpectedReads,
) -> query::Result<()> {
    read_together(
        chunks.map(|(chunk, rows)| (rows, chunk)),
        |rows, chunk| chunk.prefetch(expected, rows, &[]),
        |_, _, outcome| outcome.or_else(|error| if is_unreadable(&error) { Ok(()) } else { Err(error) }),
    )
}

impl RowGroupChunk {
    /// Fetches with one round trip the file's `others` columns, and those that are missing for `expected` at `rows`.
    pub(super) fn prefetch(&self, expected: &ExpectedReads, rows: &[u32], others: &[usize]) -> query::Result<()> {
        self.charge(&self.uncharged_columns(expected)?)?;
        if self.local().is_some() {
            return Ok(());
        }
        let mut columns = self.missing_columns(expected, rows)?;
        columns.extend(others.iter().filter(|column| !self.is_prefetched(**column)));
        if columns.is_empty() {
            return Ok(());
        }
        columns.sort_unstable();
        columns.dedup();
        let fetched = self.fetch_or_defer(&columns)?;
        self.keep_prefetched(columns, fetched)
    }

    fn is_prefetched(&self, column: usize) -> bool {
        self.prefetched.lock().iter().any(|(_, fetched)| fetched.has(&[column]))
    }

    /// Keeps prefetched columns and charges them to the budget.
    pub(super) fn keep_prefetched(&self, columns: Vec<usize>, fetched: RowGroup) -> query::Result<()> {
        self.hold(fetched.bytes())?;
        self.prefetched.lock().push((columns, fetched));
        Ok(())
    }

    /// Releases the prefetched bytes of a span attribute. Resource and scope attributes share one column, which is kept
    /// for the next attribute.
    pub(super) fn drop_prefetched(&self, column: &ColumnRef) -> query::Result<()> {
        if !matches!(column, ColumnRef::Attribute(Scope::Span, _)) {
            return Ok(());
        }
        let mut own_columns = Vec::new();
        self.stored_columns(column, &mut own_columns)?;
        let mut bytes = 0;
        self.prefetched.lock().retain(|(columns, fetched)| {
            let is_own = columns.iter().all(|column| own_columns.contains(column));
            bytes += if is_own { fetched.bytes() } else { 0 };
            !is_own
        });
        self.held.shrink(bytes);
        Ok(())
    }

    /// The file's columns that are still to be charged for `expected`, cached or not.
    pub(super) fn uncharged_columns(&self, expected: &ExpectedReads) -> query::Result<Vec<usize>> {
        let mut columns = self.expected_columns(expected)?;
        let charged = self.charged.lock();
        columns.retain(|column| !charged.contains(column));
        Ok(columns)
    }

    /// The file's columns that are still to be fetched for `expected`, at `rows` if any are given.
    pub(super) fn missing_columns(&self, expected: &ExpectedReads, rows: &[u32]) -> query::Result<Vec<usize>> {
        let are_few = !rows.is_empty() && 2 * rows.len() <= self.row_count();
        let is_cached = |column: &ColumnRef| {
            let of_rows = || RowsPart {
                column: column.clone(),
                rows: rows.into(),
            };
            self.is_cached(ColumnPart(column.clone())) || (are_few && self.is_cached(of_rows()))
        };
        let uncached = ExpectedReads {
            columns: expected
                .columns
                .iter()
                .filter(|column| !is_cached(column))
                .cloned()
                .collect(),
            traces: expected.traces && !self.is_cached(TracesPart),
            structure: expected.structure && !self.is_cached(TreesPart),
            seconds: expected.seconds && !self.is_cached(SecondsPart),
            filters_durations: expected.filters_durations,
        };
        let mut columns = self.expected_columns(&uncached)?;
        columns.retain(|column| !self.is_prefetched(*column));
        Ok(columns)
    }

    /// The file's columns for the expected parts that this chunk lacks.
    fn expected_columns(&self, expected: &ExpectedReads) -> query::Result<Vec<usize>> {
        let mut columns = Vec::new();
        if expected.traces && self.traces.get().is_none() {
            columns.extend([Field::TraceId.ordinal(), Field::TraceStart.ordinal()]);
        }
        if expected.structure && self.trees.get().is_none() {
            columns.extend([Field::Descendants.ordinal(), Field::ParentDistance.ordinal()]);
            if !self.block.index().servers_stand_below_clients() {
                columns.extend(SHARED_ID_HINTS.map(Field::ordinal));
            }
        }
        if expected.seconds && self.seconds.get().is_none() {
            columns.push(Field::StartSeconds.ordinal());
        }
        for column in &expected.columns {
            let is_known = self.columns.lock().contains_key(column);
            if !is_known {
                self.stored_columns(column, &mut columns)?;
            }
        }
        // Together with other attributes, even absent ones, the service is read by the ids of the resources.
        let is_other_of_resource = |column: &ColumnRef| matches!(column, ColumnRef::Attribute(Scope::Resource, key) if &**key != "service.name");
        if columns.contains(&Field::Service.ordinal()) && expected.columns.iter().any(is_other_of_resource) {
            columns.push(Field::Resource.ordinal());
        }
        columns.sort_unstable();
        columns.dedup();
        // The buckets lie beside the durations, so they cost no request now and one later. A lone filter on durations
        // is not prefetched: its buckets often decide every row.
        if expected.filters_durations && columns.len() > 1 && columns.contains(&Field::Duration.ordinal()) {
            columns.push(Field::DurationBucket.ordinal());
        }
        Ok(columns)
    }

    /// Adds the file columns that `column` is certain to need. The overflow, events and links are left out: they are large
    /// and may not have to be read.
    pub(super) fn stored_columns(&self, column: &ColumnRef, out: &mut Vec<usize>) -> query::Result<()> {
        match self.stored(column)? {
            Stored::Field(field) | Stored::Owner(field, _) => out.push(field.ordinal()),
            Stored::Start => out.extend([Field::TraceStart, Field::Start].map(Field::ordinal)),
            Stored::Attribute(_, columns) => {
                out.extend(columns.iter().filter(|column| **column != Field::Overflow.ordinal()))
            }
            Stored::ScopeText(_) => out.push(Field::Scope.ordinal()),
            Stored::Nested(_) | Stored::Unfinished | Stored::Absent | Stored::TraceId => {}
        }
        Ok(())
    }
}
