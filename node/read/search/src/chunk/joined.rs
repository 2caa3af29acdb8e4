//! Presents rows of several chunks as one chunk, to join the spans of split traces.
//!
//! ```text
//! row group   .....aaa...bb..   ┐
//! row group   ..aa......cc...   ├─►  aaabb aacc bc   (only the requested columns)
//! live table  bc                ┘
//! ```
//! Columns are read lazily. Invariants: rows are ordered by source and keep their order within it, so the rows of every
//! gathered column ascend. A span that two sources hold appears twice, until [`super::folded`] has folded its copies.
//!
//! Out of scope: choosing the traces and locating their rows ([`crate::split_traces`]).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hashbrown::{HashMap, HashSet};
use model::column::{Column, ColumnCow, Dict, OwnedValues, Rows, Values};
use model::{Scope, TraceId};
use parking_lot::Mutex;
use query::budget::{BATCH, Budget};
use query::source::{Chunk, ColumnRef, Expected, Resources, TimeRange, TraceRows};
use query::value::Static;

use super::TableChunk;
use super::folded::Foldable;
use super::gather::{ColumnGather, RowRun};
use super::row_group::{RowGroupChunk, prefetch_all};
use crate::error::is_unreadable;

/// The chunk that holds a source's rows.
#[derive(Debug)]
pub(crate) enum InputChunk<'a> {
    Group(&'a RowGroupChunk),
    Table(TableChunk<'a>),
}

/// Consecutive rows of one trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    /// An index into the joined chunk's trace ids.
    pub(crate) trace: u32,
    /// Row numbers in the source.
    pub(crate) rows: Range<u32>,
}

/// A chunk and the selected rows of it, ascending.
#[derive(Debug)]
pub(crate) struct Source<'a> {
    pub(crate) input: InputChunk<'a>,
    pub(crate) runs: Vec<Run>,
}

impl InputChunk<'_> {
    pub(crate) fn chunk(&self) -> &dyn Foldable {
        match self {
            InputChunk::Group(chunk) => *chunk,
            InputChunk::Table(chunk) => chunk,
        }
    }

    /// The traces that may have copies of a span within this chunk.
    pub(crate) fn traces_with_copies(&self) -> query::Result<HashSet<TraceId>> {
        match self {
            InputChunk::Group(chunk) => chunk.traces_with_copies(),
            InputChunk::Table(chunk) => Ok(chunk.traces_with_copies().collect()),
        }
    }

    fn columns_once_at(&self, column: &ColumnRef, rows: &[u32]) -> query::Result<Vec<ColumnCow<'_>>> {
        match self {
            InputChunk::Group(chunk) => chunk.columns_once_at(column, rows),
            InputChunk::Table(chunk) => chunk.columns(column),
        }
    }
}

/// Whether a column may be requested again, and so is worth caching.
#[derive(Debug, Clone, Copy)]
enum Use {
    Once,
    Again,
}

#[derive(Debug)]
pub(crate) struct JoinedChunk<'a> {
    sources: Vec<Source<'a>>,
    /// For each source: its selected rows, and their positions in this chunk.
    runs: Vec<Vec<RowRun>>,
    ids: Vec<TraceId>,
    ordinals: Vec<u32>,
    budget: &'a Budget,
    /// Bytes charged to the budget.
    held: AtomicUsize,
    unreadable: Mutex<Option<usize>>,
}

impl Drop for JoinedChunk<'_> {
    fn drop(&mut self) {
        self.budget.release(*self.held.get_mut());
    }
}

/// A span's trace and id.
type SpanIdentity = (u32, [u8; 8]);

impl<'a> JoinedChunk<'a> {
    /// The runs of `sources` index into `ids`.
    pub(crate) fn new(sources: Vec<Source<'a>>, ids: Vec<TraceId>, budget: &'a Budget) -> Self {
        let mut joined = Self {
            sources,
            runs: Vec::new(),
            ids,
            ordinals: Vec::new(),
            budget,
            held: AtomicUsize::new(0),
            unreadable: Mutex::new(None),
        };
        joined.number_rows();
        joined
    }

    /// The source whose read failed, if any.
    pub(crate) fn unreadable(&self) -> Option<usize> {
        *self.unreadable.lock()
    }

    fn number_rows(&mut self) {
        self.ordinals.clear();
        self.runs.clear();
        for source in &self.sources {
            let mut runs: Vec<RowRun> = Vec::new();
            for Run { trace, rows } in &source.runs {
                let at = self.ordinals.len() as u32;
                self.ordinals.resize(self.ordinals.len() + rows.len(), *trace);
                match runs.last_mut() {
                    Some(last) if last.rows.end == rows.start => last.rows.end = rows.end,
                    _ => runs.push(RowRun { rows: rows.clone(), at }),
                }
            }
            self.runs.push(runs);
        }
    }

    /// The traces that may have copies of a span: an id occurs in two sources, or twice in one that is not folded.
    pub(crate) fn traces_with_copies(&self) -> query::Result<HashSet<TraceId>> {
        let mut source_by_trace: Vec<Option<usize>> = vec![None; self.ids.len()];
        let mut is_split = vec![false; self.ids.len()];
        for (number, source) in self.sources.iter().enumerate() {
            for run in &source.runs {
                let last_source = &mut source_by_trace[run.trace as usize];
                is_split[run.trace as usize] |= last_source.is_some_and(|source| source != number);
                *last_source = Some(number);
            }
        }
        let split_rows = (0u32..).zip(&self.ordinals);
        let split_rows: Vec<u32> = split_rows
            .filter_map(|(row, ordinal)| is_split[*ordinal as usize].then_some(row))
            .collect();
        let mut traces = self.with_repeated_ids(&split_rows)?;
        for (number, source) in self.sources.iter().enumerate() {
            traces.extend(self.reading(number, source.input.traces_with_copies())?);
        }
        Ok(traces)
    }

    /// The traces of those `rows` whose ids also occur in another source; usually none.
    fn with_repeated_ids(&self, rows: &[u32]) -> query::Result<HashSet<TraceId>> {
        let mut repeated = HashSet::new();
        if rows.is_empty() {
            return Ok(repeated);
        }
        let names: Vec<SpanIdentity> = self.span_ids(rows)?;
        let mut source_by_key: HashMap<SpanIdentity, usize> = HashMap::with_capacity(names.len());
        let mut source = 0;
        for (at, (name, row)) in names.iter().zip(rows).enumerate() {
            if at % BATCH == 0 {
                self.budget.check()?;
            }
            source = self.source_of(*row, source);
            if *source_by_key.entry(*name).or_insert(source) != source {
                repeated.insert(self.ids[name.0 as usize]);
            }
        }
        Ok(repeated)
    }

    /// Passes on the outcome of a read from a source, and notes the source if it is unreadable.
    fn reading<T>(&self, source: usize, outcome: query::Result<T>) -> query::Result<T> {
        if outcome.as_ref().is_err_and(is_unreadable) {
            *self.unreadable.lock() = Some(source);
        }
        outcome
    }

    /// The source of a row, searching from source `from` on.
    fn source_of(&self, row: u32, from: usize) -> usize {
        let is_before = |number: &usize| self.rows_of(*number).end <= row;
        (from..self.sources.len()).take_while(is_before).count() + from
    }

    /// The rows of this chunk that come from a source.
    fn rows_of(&self, number: usize) -> Range<u32> {
        match self.runs.get(number).map(Vec::as_slice) {
            Some([first, .., last]) => first.at..last.at + last.rows.len() as u32,
            Some([only]) => only.at..only.at + only.rows.len() as u32,
            // An empty source precedes every row.
            _ => 0..0,
        }
    }

    fn span_ids(&self, rows: &[u32]) -> query::Result<Vec<SpanIdentity>> {
        let columns = self.gather(&ColumnRef::SpanId, Some(rows), Use::Once)?;
        match columns.first().map(|column| &column.values) {
            Some(OwnedValues::Fixed8(ids)) if ids.len() == rows.len() => {
                let name = |(row, id): (&u32, &[u8; 8])| (self.ordinals[*row as usize], *id);
                Ok(rows.iter().zip(ids).map(name).collect())
            }
            _ => Err(query::Error::Inconsistent {
                what: "a span without an id",
            }),
        }
    }

    /// The runs of `wanted` rows in a source; `None` selects all rows.
    fn runs(&self, number: usize, wanted: Option<&[u32]>) -> Vec<RowRun> {
        let all = &self.runs[number];
        let Some(wanted) = wanted else { return all.clone() };
        let here = self.rows_of(number);
        let from = wanted.partition_point(|row| *row < here.start);
        let mut some: Vec<RowRun> = Vec::new();
        let mut runs = all.iter().peekable();
        for row in wanted[from..].iter().take_while(|row| **row < here.end) {
            while runs.next_if(|next| next.at + next.rows.len() as u32 <= *row).is_some() {}
            let Some(run) = runs.peek() else { break };
            let source_row = run.rows.start + (row - run.at);
            match some.last_mut() {
                Some(last) if last.rows.end == source_row && last.at + last.rows.len() as u32 == *row => {
                    last.rows.end += 1
                }
                _ => some.push(RowRun {
                    rows: source_row..source_row + 1,
                    at: *row,
                }),
            }
        }
        some
    }

    /// Calls `visit` with each source that has wanted rows, and their positions.
    fn each_source(
        &self,
        wanted: Option<&[u32]>,
        mut visit: impl FnMut(&InputChunk<'_>, &[RowRun], &[u32]) -> query::Result<()>,
    ) -> query::Result<()> {
        for (number, source) in self.sources.iter().enumerate() {
            let runs = self.runs(number, wanted);
            if runs.is_empty() {
                continue;
            }
            let rows: Vec<u32> = runs.iter().flat_map(|run| run.rows.clone()).collect();
            self.reading(number, visit(&source.input, &runs, &rows))?;
        }
        Ok(())
    }

    /// Prefetches from the row groups that have wanted rows, unless those rows are cached.
    fn prefetch(&self, expected: &Expected, wanted: Option<&[u32]>) -> query::Result<()> {
        let groups = self.sources.iter().enumerate().filter_map(|(number, source)| {
            let InputChunk::Group(group) = source.input else {
                return None;
            };
            let rows = Vec::from_iter(self.runs(number, wanted).into_iter().flat_map(|run| run.rows));
            (!rows.is_empty()).then_some((group, rows))
        });
        prefetch_all(groups, expected)
    }

    fn gather(&self, column: &ColumnRef, wanted: Option<&[u32]>, reuse: Use) -> query::Result<Vec<Column>> {
        let expected = Expected {
            columns: vec![column.clone()],
            ..Expected::default()
        };
        self.prefetch(&expected, wanted)?;
        let mut gather = ColumnGather::default();
        self.each_source(wanted, |input, runs, rows| {
            let columns = match reuse {
                Use::Once => input.columns_once_at(column, rows)?,
                Use::Again => input.chunk().columns_at(column, rows)?,
            };
            columns.iter().for_each(|column| gather.add(&column.view(), runs));
            Ok(())
        })?;
        Ok(gather.finish(self.ordinals.len()).collect())
    }

    /// Parent ids. A row group stores only those that its trees do not imply; the others are span ids of its rows.
    fn parent_ids(&self, wanted: Option<&[u32]>) -> query::Result<Vec<Column>> {
        let expected = Expected {
            columns: vec![ColumnRef::SpanId, ColumnRef::ParentSpanId, ColumnRef::ParentDistance],
            ..Expected::default()
        };
        self.prefetch(&expected, wanted)?;
        let (mut rows, mut parents) = (Vec::new(), Vec::new());
        self.each_source(wanted, |input, runs, source_rows| {
            let chunk = input.chunk();
            rows.extend(runs.iter().flat_map(|run| (run.at..).take(run.rows.len())));
            let distances = match input {
                InputChunk::Group(group) => group.parent_distances(source_rows)?,
                InputChunk::Table(_) => None,
            };
            let Some(distances) = distances else {
                let stored_parents = chunk.columns_at(&ColumnRef::ParentSpanId, source_rows)?;
                parents.extend(
                    source_rows
                        .iter()
                        .map(|row| id_at(&stored_parents, *row).unwrap_or_default()),
                );
                return Ok(());
            };
            let distances = || {
                source_rows
                    .iter()
                    .zip(&distances)
                    .map(|(row, distance)| (row, *distance.min(row)))
            };
            let mut parent_rows: Vec<u32> = distances().map(|(row, distance)| row - distance).collect();
            parent_rows.sort_unstable();
            parent_rows.dedup();
            // Parents are among the rows of whole traces, whose ids were cached by the search for duplicates.
            let ids = match parent_rows.iter().all(|row| source_rows.binary_search(row).is_ok()) {
                true => input.columns_once_at(&ColumnRef::SpanId, source_rows)?,
                false => chunk.columns_at(&ColumnRef::SpanId, &parent_rows)?,
            };
            let stored_parents = chunk.columns_at(&ColumnRef::ParentSpanId, source_rows)?;
            let parent = |row: &u32, distance| {
                id_at(&stored_parents, *row).or_else(|| match distance {
                    0 => None,
                    distance => id_at(&ids, row - distance),
                })
            };
            parents.extend(distances().map(|(row, distance)| parent(row, distance).unwrap_or_default()));
            Ok(())
        })?;
        let rows = (rows.len() < self.ordinals.len()).then_some(rows);
        let values = OwnedValues::Fixed8(parents);
        Ok(vec![Column { rows, values }])
    }

    fn read(&self, column: &ColumnRef, wanted: Option<&[u32]>) -> query::Result<Vec<ColumnCow<'_>>> {
        let columns = match column {
            ColumnRef::ParentSpanId => self.parent_ids(wanted)?,
            ColumnRef::Unfinished if !self.may_contain(column, &Static::Bool(true)) => Vec::new(),
            _ => self.gather(column, wanted, Use::Again)?,
        };
        let bytes = columns.iter().map(Column::heap_bytes).sum();
        self.budget.hold(bytes)?;
        self.held.fetch_add(bytes, Ordering::Relaxed);
        Ok(owned(columns))
    }

    /// The union of the time ranges that `of` returns for the sources.
    fn range(&self, of: impl Fn(&dyn Chunk) -> TimeRange) -> TimeRange {
        let ranges = self.sources.iter().map(|source| of(source.input.chunk()));
        let both = |a: TimeRange, b: TimeRange| TimeRange {
            start_unix_nanos: a.start_unix_nanos.min(b.start_unix_nanos),
            end_unix_nanos: a.end_unix_nanos.max(b.end_unix_nanos),
        };
        ranges.reduce(both).unwrap_or(TimeRange::ALWAYS)
    }
}

fn owned(columns: Vec<Column>) -> Vec<ColumnCow<'static>> {
    let owned = |column| ColumnCow::Owned(Arc::new(column));
    columns.into_iter().map(owned).collect()
}

fn position(rows: Rows<'_>, row: u32) -> Option<usize> {
    match rows {
        Rows::All => Some(row as usize),
        Rows::Sparse(rows) => rows.binary_search(&row).ok(),
    }
}

/// The value of `row` in a span id column.
fn id_at(columns: &[ColumnCow<'_>], row: u32) -> Option<[u8; 8]> {
    let mut views = columns.iter().map(ColumnCow::view);
    views.find_map(|column| match column.values {
        Values::Fixed8(ids) => ids.get(position(column.rows, row)?).copied(),
        _ => None,
    })
}

impl Foldable for JoinedChunk<'_> {
    fn resource_messages(&self, rows: &[u32]) -> query::Result<Vec<&[u8]>> {
        let (mut messages, mut rows) = (Vec::with_capacity(rows.len()), rows.iter().peekable());
        for (number, (source, runs)) in self.sources.iter().zip(&self.runs).enumerate() {
            let mut stored = Vec::new();
            for run in runs {
                while let Some(row) = rows.next_if(|row| **row < run.at + run.rows.len() as u32) {
                    stored.push(run.rows.start + (row - run.at));
                }
            }
            if !stored.is_empty() {
                messages.extend(self.reading(number, source.input.chunk().resource_messages(&stored))?);
            }
        }
        Ok(messages)
    }
}

impl Chunk for JoinedChunk<'_> {
    fn row_count(&self) -> usize {
        self.ordinals.len()
    }

    fn time_range(&self) -> TimeRange {
        self.range(|chunk| chunk.time_range())
    }

    fn start_range(&self) -> TimeRange {
        self.range(|chunk| chunk.start_range())
    }

    fn is_subset(&self) -> bool {
        true
    }

    fn expect(&self, expected: &Expected) -> query::Result<()> {
        // This chunk builds its trees from ids, and has no starts by the second.
        let mut expected = expected.clone();
        if std::mem::take(&mut expected.structure) {
            expected.columns.push(ColumnRef::ParentDistance);
        }
        if std::mem::take(&mut expected.seconds) {
            expected.columns.push(ColumnRef::Start);
        }
        self.prefetch(&expected, None)
    }

    fn traces(&self) -> query::Result<TraceRows<'_>> {
        Ok(TraceRows {
            ordinals: &self.ordinals,
            ids: &self.ids,
            in_preorder: false,
        })
    }

    fn columns(&self, column: &ColumnRef) -> query::Result<Vec<ColumnCow<'_>>> {
        self.read(column, None)
    }

    fn columns_once(&self, column: &ColumnRef) -> query::Result<Vec<ColumnCow<'_>>> {
        let columns = self.gather(column, None, Use::Once)?;
        // Only check that the column fits the budget: it is dropped before the next is read.
        let bytes = columns.iter().map(Column::heap_bytes).sum();
        self.budget.hold(bytes)?;
        self.budget.release(bytes);
        Ok(owned(columns))
    }

    fn columns_uncached(&self, column: &ColumnRef) -> query::Result<Vec<ColumnCow<'_>>> {
        match column {
            ColumnRef::ParentSpanId => self.columns(column),
            _ => self.columns_once(column),
        }
    }

    fn resources(&self, keys: &[Arc<str>]) -> query::Result<Option<Resources>> {
        let (mut ids, mut values) = (Vec::with_capacity(self.ordinals.len()), vec![Vec::new(); keys.len()]);
        let mut count = 0;
        self.each_source(None, |input, _, rows| {
            let Some(source_values) = input.chunk().resources(keys)? else {
                return Ok(());
            };
            let mut numbers = HashMap::new();
            for id in rows.iter().filter_map(|row| source_values.ids.get(*row as usize)) {
                ids.push(*numbers.entry(*id).or_insert_with(|| {
                    for (values, dict) in values.iter_mut().zip(&source_values.values) {
                        values.push(match dict.as_deref() {
                            Some(Dict::Values(source_values)) => source_values.get(*id as usize).cloned().flatten(),
                            _ => None,
                        });
                    }
                    count += 1;
                    count - 1
                }));
            }
            Ok(())
        })?;
        let values = values.into_iter().map(|values| Some(Arc::new(Dict::Values(values))));
        let values = values.collect();
        Ok((ids.len() == self.ordinals.len()).then_some(Resources { ids, values }))
    }

    fn columns_at(&self, column: &ColumnRef, rows: &[u32]) -> query::Result<Vec<ColumnCow<'_>>> {
        self.read(column, Some(rows))
    }

    fn may_contain(&self, column: &ColumnRef, value: &Static) -> bool {
        self.sources
            .iter()
            .any(|source| source.input.chunk().may_contain(column, value))
    }

    fn may_add_to_spans(&self) -> bool {
        self.sources
            .iter()
            .any(|source| source.input.chunk().may_add_to_spans())
    }

    fn has_folded_parts(&self) -> bool {
        let mut sources = self.sources.iter();
        sources.any(|source| source.input.chunk().has_folded_parts())
    }

    fn keys_with_value(&self, scope: Scope, test: &query::source::ValueTest<'_>) -> query::Result<Arc<[Arc<str>]>> {
        let mut keys = BTreeSet::new();
        self.each_source(None, |input, _, _| {
            keys.extend(input.chunk().keys_with_value(scope, test)?.iter().cloned());
            Ok(())
        })?;
        Ok(keys.into_iter().collect())
    }

    fn attribute_keys(&self, scope: Scope) -> query::Result<Vec<Arc<str>>> {
        let mut keys = BTreeSet::new();
        self.each_source(None, |input, _, _| {
            keys.extend(input.chunk().attribute_keys(scope)?);
            Ok(())
        })?;
        Ok(keys.into_iter().collect())
    }
}
