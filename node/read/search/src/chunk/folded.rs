//! Presents a chunk with the parts and copies of each span folded into one row ([`model::parts`]), column by column.
//!
//! Only the columns that a query reads are folded, so a trace with parts costs no more reads than one without. The result equals
//! that of `block::parts`, which folds whole rows.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use model::column::{Column, ColumnCow, OwnedValues, RowValue, Rows};
use model::parts::{self, Completion, Group, Member};
use model::{Scope, TraceId};
use query::budget::{Budget, Reservation};
use query::source::{Chunk, ColumnRead, ColumnRef, ExpectedReads, Resources, Reuse, TimeRange, TraceRows};
use query::value::Static;

use super::gather::{ColumnGather, RowRun, runs_of};
use super::{corrupt, nested, owned};

/// `STATUS_CODE_ERROR`
pub(crate) const ERROR: i64 = 2;

/// A chunk whose rows can be folded.
pub(crate) trait Foldable: Chunk {
    /// [`Chunk::expect`] for some ascending rows only, and for their [`Foldable::resource_messages`] too.
    fn prefetch_members(&self, _expected: &ExpectedReads, _rows: &[u32]) -> query::Result<()> {
        Ok(())
    }

    /// The `Resource` messages of ascending rows, which name their owners.
    fn resource_messages(&self, rows: &[u32]) -> query::Result<Vec<&[u8]>>;
}

/// The column [`ColumnRef::Unfinished`] for those of the ascending `rows` that are parts.
pub(super) fn unfinished_column(rows: impl Iterator<Item = (u32, Completion)>) -> Vec<Column> {
    let parts = rows.filter(|(_, completion)| completion.is_part());
    let (rows, is_running): (Vec<u32>, _) = parts.map(|(row, part)| (row, part == Completion::Running)).unzip();
    let column = Column {
        values: OwnedValues::Bool(is_running),
        rows: Some(rows),
    };
    Vec::from_iter(Some(column).filter(|column| !column.view().values.is_empty()))
}

fn part_rows(chunk: &dyn Chunk, unfinished: &[ColumnCow<'_>]) -> Vec<u32> {
    let rows = unfinished.iter().flat_map(|column| match column.view().rows {
        Rows::All => (0..chunk.row_count() as u32).collect(),
        Rows::Sparse(rows) => rows.to_vec(),
    });
    rows.collect()
}

/// The distinct traces that have a part of a span in `chunk`, among those that `is_split` accepts.
pub(crate) fn split_traces_with_parts(
    chunk: &dyn Chunk,
    is_split: impl Fn(&TraceId) -> bool,
) -> query::Result<Vec<TraceId>> {
    let rows = part_rows(chunk, &chunk.read_column(ColumnRead::all(&ColumnRef::Unfinished))?);
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let TraceRows { ordinals, ids, .. } = chunk.traces()?;
    let mut traces = Vec::from_iter(rows.iter().map(|row| ids[ordinals[*row as usize] as usize]));
    traces.sort_unstable();
    traces.dedup();
    traces.retain(is_split);
    Ok(traces)
}

/// The spans of `chunk` that have several rows. Copies are looked for in the traces `with_copies`.
pub(super) fn groups(chunk: &dyn Foldable, with_copies: &HashSet<TraceId>) -> query::Result<Vec<Group>> {
    let unfinished = chunk.read_column(ColumnRead::all(&ColumnRef::Unfinished))?;
    let part_rows = part_rows(chunk, &unfinished);
    if part_rows.is_empty() && with_copies.is_empty() {
        return Ok(Vec::new());
    }
    let TraceRows { ordinals, ids, .. } = chunk.traces()?;
    let mut is_suspect: Vec<bool> = ids.iter().map(|trace| with_copies.contains(trace)).collect();
    for row in part_rows {
        is_suspect[ordinals[row as usize] as usize] = true;
    }
    let mut rows =
        Vec::from_iter((0..ordinals.len() as u32).filter(|row| is_suspect[ordinals[*row as usize] as usize]));
    let span_ids = chunk.read_column(ColumnRead::at(&ColumnRef::SpanId, &rows))?;
    let key = |row: u32| (ordinals[row as usize], RowValue::at(&span_ids, row).id());
    let mut counts: HashMap<_, u32> = HashMap::with_capacity(rows.len());
    rows.iter().for_each(|row| *counts.entry(key(*row)).or_default() += 1);
    rows.retain(|row| counts[&key(*row)] > 1);
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let wanted = [
        ColumnRef::Kind,
        ColumnRef::Start,
        ColumnRef::Duration,
        ColumnRef::Name,
        ColumnRef::Attribute(Scope::Resource, "service.name".into()),
        ColumnRef::Attribute(Scope::Span, parts::ADDRESS_KEY.into()),
    ];
    let expected = ExpectedReads {
        columns: wanted.to_vec(),
        ..ExpectedReads::default()
    };
    chunk.prefetch_members(&expected, &rows)?;
    let [kinds, starts, durations, names, services, addresses] =
        wanted.map(|column| chunk.read_column(ColumnRead::at(&column, &rows)));
    let (kinds, starts, durations, names, services, addresses) =
        (kinds?, starts?, durations?, names?, services?, addresses?);
    let members = rows.iter().copied().map(|row| Member {
        row,
        trace: key(row).0.into(),
        id: key(row).1,
        completion: match RowValue::at(&unfinished, row) {
            RowValue::Int(1) => Completion::Running,
            RowValue::Int(_) => Completion::Addition,
            _ => Completion::Finished,
        },
        kind: RowValue::at(&kinds, row).int() as u8,
        start_unix_nanos: RowValue::at(&starts, row).int().cast_unsigned(),
        duration_nanos: RowValue::at(&durations, row).int(),
        name: RowValue::at(&names, row).bytes(),
        service: RowValue::at(&services, row).bytes(),
        address: RowValue::at(&addresses, row).bytes(),
    });
    let resources = chunk.resource_messages(&rows)?;
    let resource = |row| resources[rows.partition_point(|other| *other < row)];
    Ok(parts::groups_by_owner(members.collect(), resource))
}

/// Calls `visit` with `chunk`, folded. `chunk` must not be in preorder.
pub(crate) fn with_folded<T>(
    chunk: &dyn Foldable,
    with_copies: &HashSet<TraceId>,
    budget: &Budget,
    visit: impl FnOnce(&dyn Chunk) -> query::Result<T>,
) -> query::Result<T> {
    let groups = groups(chunk, with_copies)?;
    if groups.is_empty() {
        return visit(chunk);
    }
    let mut is_kept = vec![true; chunk.row_count()];
    groups
        .iter()
        .flat_map(|group| &group.parts)
        .for_each(|row| is_kept[*row as usize] = false);
    let kept = Vec::from_iter((0..is_kept.len() as u32).filter(|row| is_kept[*row as usize]));
    let traces = chunk.traces()?;
    visit(&FoldedChunk {
        inner: chunk,
        ordinals: kept.iter().map(|row| traces.ordinals[*row as usize]).collect(),
        ids: traces.ids,
        runs: runs_of((0..).zip(kept.iter().copied())),
        kept,
        groups,
        held: Reservation::new(budget),
    })
}

struct FoldedChunk<'a> {
    inner: &'a dyn Chunk,
    /// For each row: its row in `inner`, ascending.
    kept: Vec<u32>,
    /// The same as runs, so that a sparse column costs its values and not the rows.
    runs: Vec<RowRun>,
    ordinals: Vec<u32>,
    ids: &'a [TraceId],
    /// In rows of `inner`.
    groups: Vec<Group>,
    held: Reservation,
}

impl FoldedChunk<'_> {
    fn fold(&self, column: &ColumnRef) -> query::Result<Vec<Column>> {
        match nested::messages_of(column) {
            Some(messages) => self.nested_values(&messages, column),
            None => self.single_values(column),
        }
    }

    /// The main rows whose value in `column` comes from a part, with that part.
    fn donors(&self, column: &ColumnRef, stored: &[ColumnCow<'_>]) -> query::Result<Vec<(u32, u32)>> {
        let statuses = match column {
            ColumnRef::Status | ColumnRef::StatusMessage => {
                self.inner.read_column(ColumnRead::all(&ColumnRef::Status))?
            }
            ColumnRef::Attribute(Scope::Span, _) | ColumnRef::Name | ColumnRef::Kind | ColumnRef::ParentSpanId => {
                Vec::new()
            }
            _ => return Ok(Vec::new()),
        };
        let has_value = |row: &u32| match (column, RowValue::at(stored, *row)) {
            (ColumnRef::Status | ColumnRef::StatusMessage, _) => RowValue::at(&statuses, *row).int() == ERROR,
            (ColumnRef::Attribute(..), cell) => cell != RowValue::Absent,
            (_, cell) => cell.int() != 0 || cell.bytes().iter().any(|byte| *byte != 0),
        };
        let lacking = self.groups.iter().filter(|group| !has_value(&group.main));
        let donor = |group: &Group| Some((group.main, group.parts.iter().copied().find(has_value)?));
        Ok(lacking.filter_map(donor).collect())
    }

    /// [`FoldedChunk::runs`] without some ascending rows of `inner`.
    fn runs_without(&self, rows: impl Iterator<Item = u32>) -> Vec<RowRun> {
        let mut rows = rows.peekable();
        let mut runs = Vec::with_capacity(self.runs.len());
        for run in &self.runs {
            let part = |rows: std::ops::Range<u32>| {
                (!rows.is_empty()).then(|| RowRun {
                    at: run.at + (rows.start - run.rows.start),
                    rows,
                })
            };
            let mut from = run.rows.start;
            while let Some(row) = rows.next_if(|row| *row < run.rows.end) {
                runs.extend(part(from..row));
                from = row + 1;
            }
            runs.extend(part(from..run.rows.end));
        }
        runs
    }

    /// A column with at most one value a row.
    fn single_values(&self, column: &ColumnRef) -> query::Result<Vec<Column>> {
        let stored = self.inner.read_column(ColumnRead::all(column))?;
        let donors = self.donors(column, &stored)?;
        let own = self.runs_without(donors.iter().map(|(main, _)| *main));
        let mut gather = ColumnGather::default();
        stored.iter().for_each(|column| gather.add(&column.view(), &own));
        for (main, part) in &donors {
            let run = RowRun {
                rows: *part..part + 1,
                at: self.kept.partition_point(|row| row < main) as u32,
            };
            stored
                .iter()
                .for_each(|column| gather.add(&column.view(), std::slice::from_ref(&run)));
        }
        Ok(gather.finish(self.kept.len()).collect())
    }

    /// A column that is decoded from `messages`: the events or the links.
    fn nested_values(&self, messages: &ColumnRef, column: &ColumnRef) -> query::Result<Vec<Column>> {
        let (stored, damaged) = (self.inner.read_column(ColumnRead::all(messages))?, |error| {
            corrupt("events or links", error)
        });
        let (mut rows, mut offsets, mut bytes) = (Vec::new(), vec![0], Vec::new());
        let (of, mut groups) = (
            |row: &u32| RowValue::at(&stored, *row).bytes(),
            self.groups.iter().peekable(),
        );
        for (at, row) in (0..).zip(&self.kept) {
            let before = bytes.len();
            match groups.next_if(|group| group.main == *row) {
                Some(group) => {
                    parts::fold_messages(of(row), group.parts.iter().map(of), &mut bytes).map_err(damaged)?;
                }
                None => bytes.extend_from_slice(of(row)),
            }
            if bytes.len() > before {
                rows.push(at);
                offsets.push(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
            }
        }
        let starts = match column {
            ColumnRef::EventTimeSinceStart => self.inner.read_column(ColumnRead::all(&ColumnRef::Start))?,
            _ => Vec::new(),
        };
        let start = |row: u32| RowValue::at(&starts, self.kept[row as usize]).int().cast_unsigned();
        nested::Messages { rows, offsets, bytes }
            .into_columns(column, start)
            .map_err(damaged)
    }
}

impl Chunk for FoldedChunk<'_> {
    fn row_count(&self) -> usize {
        self.kept.len()
    }

    fn time_range(&self) -> TimeRange {
        self.inner.time_range()
    }

    fn start_range(&self) -> TimeRange {
        self.inner.start_range()
    }

    fn expect(&self, expected: &ExpectedReads) -> query::Result<()> {
        self.inner.expect(expected)
    }

    fn traces(&self) -> query::Result<TraceRows<'_>> {
        Ok(TraceRows {
            ordinals: &self.ordinals,
            ids: self.ids,
            in_preorder: false,
        })
    }

    fn read_column(&self, read: ColumnRead<'_>) -> query::Result<Vec<ColumnCow<'_>>> {
        let columns = self.fold(read.column)?;
        if read.reuse != Reuse::Once {
            self.held.grow(columns.iter().map(Column::heap_bytes).sum())?;
        }
        Ok(owned(columns))
    }

    fn resources(&self, keys: &[Arc<str>]) -> query::Result<Option<Resources>> {
        self.inner.resources_at(keys, &self.kept)
    }

    fn resources_at(&self, keys: &[Arc<str>], rows: &[u32]) -> query::Result<Option<Resources>> {
        self.inner
            .resources_at(keys, &Vec::from_iter(rows.iter().map(|row| self.kept[*row as usize])))
    }

    fn may_contain(&self, column: &ColumnRef, value: &Static) -> bool {
        self.inner.may_contain(column, value)
    }

    fn may_hold_any(&self, traces: &[TraceId]) -> bool {
        self.inner.may_hold_any(traces)
    }

    fn may_add_to_spans(&self) -> bool {
        self.inner.may_add_to_spans()
    }

    fn keys_with_value(&self, scope: Scope, test: &query::source::ValueTest<'_>) -> query::Result<Arc<[Arc<str>]>> {
        self.inner.keys_with_value(scope, test)
    }

    fn key_frequency(&self, key: &Arc<str>) -> query::Result<u64> {
        self.inner.key_frequency(key)
    }

    fn attribute_keys(&self, scope: Scope) -> query::Result<Vec<Arc<str>>> {
        self.inner.attribute_keys(scope)
    }
}
