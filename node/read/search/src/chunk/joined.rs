//! Presents rows of several chunks as one chunk, to join the spans of split traces.
//!
//! ```text
//! row group   .....aaa...bb..   ┐
//! row group   ..aa......cc...   ├─►  aaabb aacc bc   (only the requested columns)
//! live table  bc                ┘
//! ```
//! Columns are read lazily, from all sources at once. Invariants: rows are ordered by source and keep their order within it, so the rows of every
//! gathered column ascend. A span that two sources hold appears twice, until [`super::folded`] has folded its copies.
//!
//! Out of scope: choosing the traces and locating their rows ([`crate::execute::split_traces`]).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use model::column::{Column, ColumnCow, Dict, OwnedValues, RowValue};
use model::{Scope, TraceId};
use parking_lot::Mutex;
use query::budget::{BATCH, Budget, Reservation};
use query::source::{Chunk, ColumnRead, ColumnRef, ExpectedReads, Resources, Reuse, TimeRange, TraceRows};
use query::value::Static;

use super::folded::Foldable;
use super::gather::{ColumnGather, RowRun, runs_of};
use super::row_group::{RowGroupChunk, prefetch_all, read_together};
use super::{TableChunk, owned};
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
            InputChunk::Table(chunk) => Ok(chunk.table.traces_with_copies().collect()),
        }
    }

    /// The parent ids of ascending rows. A row group stores only those that its trees do not imply; the others are span ids of its rows.
    fn parent_ids(&self, rows: &[u32]) -> query::Result<Vec<[u8; 8]>> {
        let chunk = self.chunk();
        let distances = match self {
            InputChunk::Group(group) => group.parent_distances(rows)?,
            InputChunk::Table(_) => None,
        };
        let stored_parents = chunk.read_column(ColumnRead::at(&ColumnRef::ParentSpanId, rows))?;
        let Some(distances) = distances else {
            return Ok(rows
                .iter()
                .map(|row| RowValue::at(&stored_parents, *row).id())
                .collect());
        };
        let distances = || std::iter::zip(rows, &distances).map(|(row, up)| (*row, *up.min(row)));
        let mut parent_rows: Vec<u32> = distances().map(|(row, distance)| row - distance).collect();
        parent_rows.sort_unstable();
        parent_rows.dedup();
        // Parents are among the rows of whole traces, whose ids were cached by the search for duplicates.
        let ids = chunk.read_column(match parent_rows.iter().all(|row| rows.binary_search(row).is_ok()) {
            true => ColumnRead::at(&ColumnRef::SpanId, rows).with_reuse(Reuse::Once),
            false => ColumnRead::at(&ColumnRef::SpanId, &parent_rows),
        })?;
        let parents = distances().map(|(row, distance)| match RowValue::at(&stored_parents, row) {
            RowValue::Absent if distance > 0 => RowValue::at(&ids, row - distance).id(),
            stored => stored.id(),
        });
        Ok(parents.collect())
    }
}

/// The result of a read from one source, with the positions of its wanted rows.
struct SourceRead<T> {
    runs: Vec<RowRun>,
    value: T,
}

#[derive(Debug)]
pub(crate) struct JoinedChunk<'a> {
    sources: Vec<Source<'a>>,
    /// For each source: its selected rows, and their positions in this chunk.
    runs: Vec<Vec<RowRun>>,
    ids: Vec<TraceId>,
    ordinals: Vec<u32>,
    held: Reservation,
    unreadable: Mutex<Option<usize>>,
}

impl<'a> JoinedChunk<'a> {
    /// The runs of `sources` index into `ids`.
    pub(crate) fn new(sources: Vec<Source<'a>>, ids: Vec<TraceId>, budget: &Budget) -> Self {
        let (mut ordinals, mut runs) = (Vec::new(), vec![Vec::<RowRun>::new(); sources.len()]);
        for (source, runs) in sources.iter().zip(&mut runs) {
            for Run { trace, rows } in &source.runs {
                let at = ordinals.len() as u32;
                ordinals.resize(ordinals.len() + rows.len(), *trace);
                match runs.last_mut() {
                    Some(last) if last.rows.end == rows.start => last.rows.end = rows.end,
                    _ => runs.push(RowRun { rows: rows.clone(), at }),
                }
            }
        }
        Self {
            sources,
            runs,
            ids,
            ordinals,
            held: Reservation::new(budget),
            unreadable: Mutex::new(None),
        }
    }

    /// The source whose read failed, if any.
    pub(crate) fn unreadable(&self) -> Option<usize> {
        *self.unreadable.lock()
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
        let columns = self.gather(ColumnRead::at(&ColumnRef::SpanId, rows).with_reuse(Reuse::Once))?;
        let ids = match columns.first().map(|column| &column.values) {
            Some(OwnedValues::Fixed8(ids)) if ids.len() == rows.len() => ids,
            _ => {
                return Err(query::Error::Inconsistent {
                    what: "a span without an id",
                });
            }
        };
        let (mut source_by_span, mut source) = (HashMap::with_capacity(ids.len()), 0);
        for (at, (id, row)) in ids.iter().zip(rows).enumerate() {
            if at % BATCH == 0 {
                self.held.budget().check()?;
            }
            while self.rows_of(source).end <= *row {
                source += 1;
            }
            let trace = self.ordinals[*row as usize];
            if *source_by_span.entry((trace, *id)).or_insert(source) != source {
                repeated.insert(self.ids[trace as usize]);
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

    /// The rows of this chunk that come from a source.
    fn rows_of(&self, number: usize) -> Range<u32> {
        match self.runs.get(number).map(Vec::as_slice) {
            Some([first, .., last]) => first.at..last.at + last.rows.len() as u32,
            Some([only]) => only.at..only.at + only.rows.len() as u32,
            // An empty source precedes every row.
            _ => 0..0,
        }
    }

    /// The runs of `wanted` rows in a source; `None` selects all rows.
    fn runs(&self, number: usize, wanted: Option<&[u32]>) -> Vec<RowRun> {
        let all = &self.runs[number];
        let Some(wanted) = wanted else { return all.clone() };
        let (first, mut runs) = (self.rows_of(number).start, all.iter().peekable());
        let wanted = &wanted[wanted.partition_point(|row| *row < first)..];
        runs_of(wanted.iter().map_while(|row| {
            while runs.next_if(|next| next.at + next.rows.len() as u32 <= *row).is_some() {}
            runs.peek().map(|run| (*row, run.rows.start + (row - run.at)))
        }))
    }

    /// Calls `read` with each source that has wanted rows, and those rows. Returns the results in the order of the sources. This is
    /// the only way to their stored bytes, which it fetches [together](read_together).
    fn read_sources<'s, T>(
        &'s self,
        wanted: Option<&[u32]>,
        read: impl Fn(&'s InputChunk<'a>, &[u32]) -> query::Result<T>,
    ) -> query::Result<Vec<SourceRead<T>>> {
        let mut results = BTreeMap::new();
        let mut done = |number: usize, runs: Vec<RowRun>, outcome: query::Result<T>| {
            let value = self.reading(number, outcome)?;
            results.insert(number, SourceRead { runs, value });
            query::Result::Ok(())
        };
        let read_runs = |number: usize, runs: &[RowRun]| {
            let rows = Vec::from_iter(runs.iter().flat_map(|run| run.rows.clone()));
            read(&self.sources[number].input, &rows)
        };
        let mut groups = Vec::new();
        for (number, source) in self.sources.iter().enumerate() {
            let runs = self.runs(number, wanted);
            match source.input {
                _ if runs.is_empty() => {}
                InputChunk::Group(group) => groups.push(((number, runs), group)),
                InputChunk::Table(_) => {
                    let outcome = read_runs(number, &runs);
                    done(number, runs, outcome)?;
                }
            }
        }
        read_together(
            groups,
            |(number, runs), _| read_runs(*number, runs),
            |(number, runs), _, outcome| done(number, runs, outcome),
        )?;
        Ok(results.into_values().collect())
    }

    /// Prefetches from the row groups that have wanted rows, unless those rows are cached.
    fn prefetch(&self, expected: &ExpectedReads, wanted: Option<&[u32]>) -> query::Result<()> {
        let groups = self.sources.iter().enumerate().filter_map(|(number, source)| {
            let InputChunk::Group(group) = source.input else {
                return None;
            };
            let rows = Vec::from_iter(self.runs(number, wanted).into_iter().flat_map(|run| run.rows));
            (!rows.is_empty()).then_some((group, rows))
        });
        prefetch_all(groups, expected)
    }

    fn gather(&self, read: ColumnRead<'_>) -> query::Result<Vec<Column>> {
        // This chunk remembers no derived result, so its sources cache their columns.
        let reuse = match read.reuse {
            Reuse::Likely => Reuse::Likely,
            _ => Reuse::Once,
        };
        let sources = self.read_sources(read.rows, |input, rows| {
            if let (InputChunk::Group(group), ColumnRef::SpanId) = (input, read.column) {
                group.prefetch_span_ids(rows)?;
            }
            input
                .chunk()
                .read_column(ColumnRead::at(read.column, rows).with_reuse(reuse))
        })?;
        let mut gather = ColumnGather::default();
        for SourceRead { runs, value: columns } in sources {
            columns.iter().for_each(|column| gather.add(&column.view(), &runs));
        }
        Ok(gather.finish(self.ordinals.len()).collect())
    }

    fn parent_ids(&self, wanted: Option<&[u32]>) -> query::Result<Vec<Column>> {
        let expected = ExpectedReads {
            columns: vec![ColumnRef::SpanId, ColumnRef::ParentSpanId, ColumnRef::ParentDistance],
            ..ExpectedReads::default()
        };
        self.prefetch(&expected, wanted)?;
        let (mut rows, mut parents) = (Vec::new(), Vec::new());
        for SourceRead { runs, value } in self.read_sources(wanted, InputChunk::parent_ids)? {
            rows.extend(runs.iter().flat_map(|run| (run.at..).take(run.rows.len())));
            parents.extend(value);
        }
        let rows = (rows.len() < self.ordinals.len()).then_some(rows);
        let values = OwnedValues::Fixed8(parents);
        Ok(vec![Column { rows, values }])
    }

    fn any(&self, test: impl Fn(&dyn Chunk) -> bool) -> bool {
        self.sources.iter().any(|source| test(source.input.chunk()))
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

impl Foldable for JoinedChunk<'_> {
    fn prefetch_members(&self, expected: &ExpectedReads, rows: &[u32]) -> query::Result<()> {
        self.read_sources(Some(rows), |input, rows| input.chunk().prefetch_members(expected, rows))
            .map(drop)
    }

    fn resource_messages(&self, rows: &[u32]) -> query::Result<Vec<&[u8]>> {
        let sources = self.read_sources(Some(rows), |input, rows| input.chunk().resource_messages(rows))?;
        Ok(sources.into_iter().flat_map(|source| source.value).collect())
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

    fn expect(&self, expected: &ExpectedReads) -> query::Result<()> {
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

    fn read_column(&self, read: ColumnRead<'_>) -> query::Result<Vec<ColumnCow<'_>>> {
        let columns = match read.column {
            ColumnRef::ParentSpanId => self.parent_ids(read.rows)?,
            ColumnRef::Unfinished if !self.may_contain(read.column, &Static::Bool(true)) => Vec::new(),
            _ => self.gather(read)?,
        };
        let bytes = columns.iter().map(Column::heap_bytes).sum();
        match read.reuse {
            Reuse::Likely => self.held.grow(bytes)?,
            // The column only has to fit the budget: it is dropped before the next is read.
            _ => drop(self.held.budget().reserve(bytes)?),
        }
        Ok(owned(columns))
    }

    fn resources(&self, keys: &[Arc<str>]) -> query::Result<Option<Resources>> {
        self.resources_at(keys, &Vec::from_iter(0..self.ordinals.len() as u32))
    }

    fn resources_at(&self, keys: &[Arc<str>], wanted: &[u32]) -> query::Result<Option<Resources>> {
        let mut ids = Vec::with_capacity(wanted.len());
        let mut values = vec![Vec::new(); keys.len()];
        let mut count = 0;
        let sources = self.read_sources(Some(wanted), |input, rows| input.chunk().resources_at(keys, rows))?;
        for source_values in sources.into_iter().filter_map(|source| source.value) {
            let mut numbers = HashMap::new();
            for id in &source_values.ids {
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
        }
        let values = values.into_iter().map(|values| Some(Arc::new(Dict::Values(values))));
        let values = values.collect();
        Ok((ids.len() == wanted.len()).then_some(Resources { ids, values }))
    }

    fn may_contain(&self, column: &ColumnRef, value: &Static) -> bool {
        self.any(|chunk| chunk.may_contain(column, value))
    }

    fn may_add_to_spans(&self) -> bool {
        self.any(|chunk| chunk.may_add_to_spans())
    }

    fn has_folded_parts(&self) -> bool {
        self.any(|chunk| chunk.has_folded_parts())
    }

    fn keys_with_value(&self, scope: Scope, test: &query::source::ValueTest<'_>) -> query::Result<Arc<[Arc<str>]>> {
        let sources = self.read_sources(None, |input, _| input.chunk().keys_with_value(scope, test))?;
        let keys = BTreeSet::from_iter(sources.iter().flat_map(|source| source.value.iter().cloned()));
        Ok(keys.into_iter().collect())
    }

    fn key_frequency(&self, key: &Arc<str>) -> query::Result<u64> {
        let chunks = self.sources.iter().map(|source| source.input.chunk());
        let largest = chunks.max_by_key(|chunk| chunk.row_count());
        largest.map_or(Ok(0), |chunk| chunk.key_frequency(key))
    }

    fn attribute_keys(&self, scope: Scope) -> query::Result<Vec<Arc<str>>> {
        let mut keys = HashSet::new();
        // The row groups of a block share one list of thousands of keys.
        let mut former = Arc::default();
        for SourceRead { value: list, .. } in
            self.read_sources(None, |input, _| input.chunk().attribute_key_list(scope))?
        {
            if !Arc::ptr_eq(&list, &former) {
                keys.extend(list.iter().cloned());
            }
            former = list;
        }
        let mut sorted = Vec::from_iter(keys);
        sorted.sort_unstable();
        Ok(sorted)
    }
}
