//! Presents a chunk as a [`View`] shows it: without foreign rows, and without hidden attributes.
//!
//! ```text
//! stored   a B c d E      a, c, d: own; B, E: foreign
//! viewed   a d c          c was below B, and is an orphan now
//! ```
//! Columns are copied, with dictionaries of their own, so no operator has a foreign or hidden value in reach. Copies of a row
//! group's columns are cached under the view's key, and so is whatever operators derive from them.
//!
//! Invariant: only the prefetch, the pruning by metadata and the choice of traces to join see the stored chunk. No result
//! depends on its foreign rows, except for the sampling rate that a root states for its whole trace.

pub mod selection;
mod values;

use std::any::Any;
use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;
use model::column::{Column, ColumnCow, Dict, OwnedValues, RowValue, Seconds};
use model::weight::RowWeights;
use model::{Scope, TraceId};
use parking_lot::Mutex;
use query::budget::{Budget, Reservation};
use query::source::{
    Chunk, ColumnRead, ColumnRef, ColumnValues, ExpectedReads, Note, Preorder, Resources, Reuse, TimeRange, TraceRows,
    ValueTest,
};
use query::value::Static;
use query::view::{Grants, View};

use self::selection::Selection;
use super::gather::{ColumnGather, runs_of};
use super::row_group::FEW_ROWS;

/// Calls `visit` with the rows of `chunk` that `view` shows; `None` if there are none.
pub fn with_view<T>(
    view: &View,
    chunk: &dyn Chunk,
    budget: &Budget,
    visit: impl FnOnce(&dyn Chunk) -> query::Result<T>,
) -> query::Result<Option<T>> {
    if chunk.row_count() == 0 || !view.may_show(chunk) {
        return Ok(None);
    }
    let notes = Notes {
        chunk,
        key: view.cache_key(),
        known: Mutex::default(),
        held: Reservation::new(budget),
    };
    let selection = notes.get("rows", Selection::heap_bytes, || Selection::of(view, chunk, budget))?;
    let viewed = ViewedChunk {
        inner: chunk,
        view,
        selection,
        notes,
        traces: OnceLock::new(),
    };
    (viewed.row_count() > 0).then(|| visit(&viewed)).transpose()
}

/// The results derived from one chunk for one view. They are kept and charged while the chunk is read, and cached by it.
struct Notes<'a> {
    chunk: &'a dyn Chunk,
    key: String,
    known: Mutex<HashMap<String, Note>>,
    held: Reservation,
}

impl Notes<'_> {
    /// The length keeps a name that a user has chosen from passing for another view's key.
    fn cache_name(&self, name: &str) -> String {
        format!("view {} {} {name}", self.key.len(), self.key)
    }

    fn find<T: Any + Send + Sync>(&self, name: &str) -> query::Result<Option<Arc<T>>> {
        let known = self.known.lock().get(name).cloned();
        let note = known.map_or_else(|| self.chunk.recall(&self.cache_name(name)), |known| Ok(Some(known)))?;
        Ok(note.and_then(|note| note.downcast().ok()))
    }

    /// [`Notes::get`] for a result that the caller drops at once.
    fn once<T: Any + Send + Sync>(
        &self,
        name: &str,
        bytes: impl Fn(&T) -> usize,
        derive: impl FnOnce() -> query::Result<T>,
    ) -> query::Result<Arc<T>> {
        if let Some(known) = self.find(name)? {
            return Ok(known);
        }
        let (derived, name) = (Arc::new(derive()?), self.cache_name(name));
        self.chunk
            .remember(&name, Arc::clone(&derived) as _, name.len() + bytes(&derived));
        Ok(derived)
    }

    fn get<T: Any + Send + Sync>(
        &self,
        name: &str,
        bytes: impl Fn(&T) -> usize,
        derive: impl FnOnce() -> query::Result<T>,
    ) -> query::Result<Arc<T>> {
        let found = self.once(name, &bytes, derive)?;
        let former = self.known.lock().insert(name.to_owned(), Arc::clone(&found) as _);
        if former.is_none() {
            self.held.grow(bytes(&found))?;
        }
        Ok(found)
    }
}

type Columns = Vec<Arc<Column>>;

/// The rows of a column that are read.
#[derive(Clone, Copy)]
enum Reading<'r> {
    All,
    /// All, without leaving the stored column in the cache, where it would evict the results derived from it.
    Uncached,
    /// These, ascending.
    At(&'r [u32]),
}

struct Traces {
    ordinals: Vec<u32>,
    ids: Vec<TraceId>,
    in_preorder: bool,
}

struct ViewedChunk<'a> {
    inner: &'a dyn Chunk,
    view: &'a View,
    selection: Arc<Selection>,
    notes: Notes<'a>,
    traces: OnceLock<Arc<Traces>>,
}

impl ViewedChunk<'_> {
    /// The grants under which a row has the column; `None` if every row has it, an outline too.
    fn showing(&self, column: &ColumnRef) -> Option<Grants> {
        match column {
            ColumnRef::Attribute(Scope::Resource, key) if &**key == query::view::SERVICE_KEY => None,
            ColumnRef::Attribute(scope, key) => Some(self.view.showing_in(*scope, key)),
            ColumnRef::Kind
            | ColumnRef::Status
            | ColumnRef::Start
            | ColumnRef::Duration
            | ColumnRef::SpanId
            | ColumnRef::ParentSpanId
            | ColumnRef::ParentDistance
            | ColumnRef::TraceId
            | ColumnRef::Unfinished => None,
            ColumnRef::Name
            | ColumnRef::StatusMessage
            | ColumnRef::TraceState
            | ColumnRef::InstrumentationName
            | ColumnRef::InstrumentationVersion
            | ColumnRef::Events
            | ColumnRef::EventsWith(_)
            | ColumnRef::EventName
            | ColumnRef::EventTimeSinceStart
            | ColumnRef::Links
            | ColumnRef::LinkTraceId
            | ColumnRef::LinkSpanId
            | ColumnRef::LinkWait => Some(Grants::MAX),
        }
    }

    /// [`Self::showing`] for the column's numbers and booleans.
    fn showing_numbers(&self, column: &ColumnRef) -> Option<Grants> {
        match column {
            ColumnRef::Attribute(scope @ (Scope::Span | Scope::Event), key) => {
                Some(self.view.showing_numbers(*scope, key))
            }
            _ => self.showing(column),
        }
    }

    fn is_hidden(&self, column: &ColumnRef) -> bool {
        self.showing_numbers(column)
            .is_some_and(|showing| showing & self.selection.all_grants == 0)
    }

    /// Whether the column may have values that the stored chunk's metadata does not list.
    fn has_substitutes(&self, column: &ColumnRef) -> bool {
        *column == ColumnRef::Name && self.view.has_outlines()
    }

    fn read(&self, column: &ColumnRef, reading: Reading<'_>) -> query::Result<Columns> {
        let selection = &*self.selection;
        let (some, all) = match reading {
            Reading::At(rows) => (rows, 0),
            Reading::All | Reading::Uncached => (&[][..], self.row_count() as u32),
        };
        let rows = some.iter().copied().chain(0..all);
        let columns = match (column, &selection.trees) {
            (ColumnRef::ParentDistance, Some(trees)) => {
                let values = OwnedValues::Int(
                    trees
                        .parent_distance
                        .iter()
                        .map(|distance| (*distance).into())
                        .collect(),
                );
                vec![Column { rows: None, values }]
            }
            (ColumnRef::ParentDistance, None) => Vec::new(),
            (ColumnRef::ParentSpanId, Some(_)) => selection.parent_ids(self.inner, rows)?,
            (ColumnRef::Attribute(Scope::Event, key), _) if self.view.hides_by_event(key) => {
                values::of_events(&self.read(&ColumnRef::Events, reading)?, column)?
            }
            _ => {
                let shows_few = self.row_count() * FEW_ROWS <= self.inner.row_count();
                let stored = match (reading, column) {
                    _ if self.is_hidden(column) => Vec::new(),
                    (Reading::At(wanted), _) => self
                        .inner
                        .read_column(ColumnRead::at(column, &selection.stored_rows(wanted)))?,
                    (_, ColumnRef::ParentSpanId | ColumnRef::Unfinished) => {
                        self.inner.read_column(ColumnRead::all(column))?
                    }
                    (Reading::All, _) if shows_few => self
                        .inner
                        .read_column(ColumnRead::at(column, &selection.all_stored_rows()).with_reuse(Reuse::Once))?,
                    (Reading::All, _) => self
                        .inner
                        .read_column(ColumnRead::all(column).with_reuse(Reuse::Once))?,
                    (Reading::Uncached, _) => self
                        .inner
                        .read_column(ColumnRead::all(column).with_reuse(Reuse::Uncached))?,
                };
                let mut gather = ColumnGather::default();
                for stored in stored.iter().map(ColumnCow::view) {
                    let showing = match values::are_numbers(&stored.values) {
                        true => self.showing_numbers(column),
                        false => self.showing(column),
                    };
                    let is_shown =
                        |row: &u32| showing.is_none_or(|showing| showing & selection.grants[*row as usize] != 0);
                    let runs = runs_of(
                        rows.clone()
                            .filter(is_shown)
                            .map(|row| (row, selection.rows[row as usize])),
                    );
                    gather.add(&stored, &runs);
                }
                let gathered = gather.finish(self.row_count()).collect();
                values::censor(self.view, column, gathered, &selection.grants)?
            }
        };
        Ok(columns.into_iter().map(Arc::new).collect())
    }

    fn derive_traces(&self) -> query::Result<Traces> {
        let stored = self.inner.traces()?;
        let (mut numbers, mut ids) = (vec![u32::MAX; stored.ids.len()], Vec::new());
        let ordinal = |row: &u32| {
            let trace = stored.ordinals[*row as usize] as usize;
            if numbers[trace] == u32::MAX {
                numbers[trace] = ids.len() as u32;
                ids.push(stored.ids[trace]);
            }
            numbers[trace]
        };
        Ok(Traces {
            ordinals: self.selection.rows.iter().map(ordinal).collect(),
            ids,
            in_preorder: stored.in_preorder && self.selection.trees.is_some(),
        })
    }

    fn derive_trace_starts(&self) -> query::Result<Vec<u64>> {
        let (traces, starts) = (self.traces()?, self.read_column(ColumnRead::all(&ColumnRef::Start))?);
        let mut earliest = vec![u64::MAX; traces.ids.len()];
        for (row, ordinal) in (0..).zip(traces.ordinals) {
            let known = &mut earliest[*ordinal as usize];
            *known = RowValue::at(&starts, row).int().cast_unsigned().min(*known);
        }
        Ok(earliest)
    }

    /// The keys of which a row has a value. Only the columns tell.
    fn derive_keys(&self, scope: Scope) -> query::Result<Arc<[Arc<str>]>> {
        let (possible, mut keys) = (self.possible_attribute_keys(scope)?, Vec::new());
        for key in possible.iter() {
            self.notes.held.budget().check()?;
            let columns = self.read(&ColumnRef::Attribute(scope, Arc::clone(key)), Reading::Uncached)?;
            if columns.iter().any(|column| values::has_any(&column.view().values)) {
                keys.push(Arc::clone(key));
            }
        }
        Ok(keys.into())
    }
}

fn column_name(column: &ColumnRef) -> String {
    format!("column {column:?}")
}

fn columns_bytes(columns: &Columns) -> usize {
    columns.iter().map(|column| column.heap_bytes()).sum()
}

fn owned(columns: &[Arc<Column>]) -> Vec<ColumnCow<'static>> {
    columns.iter().cloned().map(ColumnCow::Owned).collect()
}

impl Chunk for ViewedChunk<'_> {
    fn row_count(&self) -> usize {
        self.selection.rows.len()
    }

    fn time_range(&self) -> TimeRange {
        self.inner.time_range()
    }

    fn start_range(&self) -> TimeRange {
        self.inner.start_range()
    }

    fn weights(&self, _: Reuse) -> query::Result<RowWeights> {
        let rows = self.selection.rows.iter().zip(&self.selection.grants);
        // An outline shows nothing of its `tracestate`.
        let own_rows = rows.map(|(row, grants)| (*grants != 0).then_some(*row));
        Ok(self.inner.weights(Reuse::Once)?.of_rows(own_rows))
    }

    fn expect(&self, expected: &ExpectedReads) -> query::Result<()> {
        let mut columns = Vec::new();
        for column in expected.columns.iter().filter(|column| !self.is_hidden(column)) {
            if self.notes.find::<Columns>(&column_name(column))?.is_none() {
                columns.push(column.clone());
            }
        }
        self.inner.expect(&ExpectedReads {
            columns,
            traces: expected.traces && self.notes.find::<Traces>("traces")?.is_none(),
            seconds: expected.seconds && self.notes.find::<Option<Arc<Seconds>>>("seconds")?.is_none(),
            ..ExpectedReads::default()
        })
    }

    fn traces(&self) -> query::Result<TraceRows<'_>> {
        let bytes = |traces: &Traces| size_of_val(&*traces.ordinals) + size_of_val(&*traces.ids);
        let traces = self.notes.get("traces", bytes, || self.derive_traces())?;
        let traces = self.traces.get_or_init(|| traces);
        Ok(TraceRows {
            ordinals: &traces.ordinals,
            ids: &traces.ids,
            in_preorder: traces.in_preorder,
        })
    }

    /// A statistic of the work, which includes the foreign rows.
    fn trace_count(&self) -> query::Result<usize> {
        self.inner.trace_count()
    }

    fn preorder(&self) -> query::Result<Option<Preorder<'_>>> {
        Ok(self.selection.trees.as_ref().map(|trees| Preorder {
            descendants: &trees.descendants,
            parent_distance: &trees.parent_distance,
        }))
    }

    fn trace_starts(&self) -> query::Result<Option<Cow<'_, [u64]>>> {
        let starts = self.notes.get(
            "trace starts",
            |starts: &Vec<u64>| 8 * starts.len(),
            || self.derive_trace_starts(),
        )?;
        Ok(Some(Cow::Owned(starts.to_vec())))
    }

    fn start_seconds(&self) -> query::Result<Option<Arc<Seconds>>> {
        let bytes = |seconds: &Option<Arc<Seconds>>| {
            seconds
                .as_ref()
                .map_or(0, |of| 4 * of.rows.len() + 16 * of.bounds.len())
        };
        let derive = || {
            Ok(self.inner.start_seconds()?.map(|stored| {
                let rows = self
                    .selection
                    .rows
                    .iter()
                    .map(|row| stored.rows[*row as usize])
                    .collect();
                let bounds = stored.bounds.clone();
                Arc::new(Seconds { rows, bounds })
            }))
        };
        Ok((*self.notes.get("seconds", bytes, derive)?).clone())
    }

    fn read_column(&self, read: ColumnRead<'_>) -> query::Result<Vec<ColumnCow<'_>>> {
        let ColumnRead { column, rows, .. } = read;
        let name = column_name(column);
        let read_all = || self.read(column, Reading::All);
        let few_rows = rows.filter(|rows| rows.len() * FEW_ROWS <= self.row_count());
        Ok(match (read.reuse, few_rows) {
            (Reuse::Once, _) => owned(&self.notes.once(&name, columns_bytes, read_all)?),
            (Reuse::Uncached, _) if rows.is_none() => owned(&self.read(column, Reading::Uncached)?),
            (_, Some(rows)) if self.notes.find::<Columns>(&name)?.is_none() => {
                let columns = self.read(column, Reading::At(rows))?;
                self.notes.held.grow(columns_bytes(&columns))?;
                owned(&columns)
            }
            _ => owned(&self.notes.get(&name, columns_bytes, read_all)?),
        })
    }

    fn may_contain(&self, column: &ColumnRef, value: &Static) -> bool {
        !self.is_hidden(column) && (self.has_substitutes(column) || self.inner.may_contain(column, value))
    }

    fn may_satisfy(&self, column: &ColumnRef, accepts: &dyn Fn(ColumnValues<'_>) -> bool) -> bool {
        let is_edited = matches!(
            column,
            ColumnRef::Attribute(Scope::Resource | Scope::Instrumentation, _)
        ) && self.view.hides_any();
        !self.is_hidden(column)
            && (is_edited || self.has_substitutes(column) || self.inner.may_satisfy(column, accepts))
    }

    fn may_hold_any(&self, traces: &[TraceId]) -> bool {
        self.inner.may_hold_any(traces)
    }

    fn has_large_columns(&self) -> bool {
        self.inner.has_large_columns()
    }

    fn lists_resources(&self) -> bool {
        self.inner.lists_resources()
    }

    fn may_add_to_spans(&self) -> bool {
        self.inner.may_add_to_spans()
    }

    fn has_folded_parts(&self) -> bool {
        self.inner.has_folded_parts()
    }

    fn resources(&self, keys: &[Arc<str>]) -> query::Result<Option<Resources>> {
        self.resources_at(keys, &Vec::from_iter(0..self.row_count() as u32))
    }

    fn resources_at(&self, keys: &[Arc<str>], rows: &[u32]) -> query::Result<Option<Resources>> {
        let stored_rows = self.selection.stored_rows(rows);
        let Some(stored) = self.inner.resources_at(keys, &stored_rows)? else {
            return Ok(None);
        };
        // The grants of a row follow from its resource.
        let (mut numbers, mut resources) = (HashMap::new(), Vec::new());
        let ids = rows.iter().map(|row| *row as usize).map(|row| {
            let id = stored.ids[stored_rows.partition_point(|other| *other < self.selection.rows[row])];
            *numbers.entry(id).or_insert_with(|| {
                resources.push((id as usize, self.selection.grants[row]));
                resources.len() as u32 - 1
            })
        });
        let (ids, mut values) = (ids.collect(), Vec::new());
        for (key, dict) in keys.iter().zip(&stored.values) {
            let showing = self.showing(&ColumnRef::Attribute(Scope::Resource, Arc::clone(key)));
            let value = |(id, grants): &(usize, Grants)| match dict.as_deref() {
                Some(Dict::Values(stored)) if showing.is_none_or(|showing| showing & grants != 0) => {
                    values::without_hidden(self.view, *grants, key, stored.get(*id).and_then(Option::as_ref))
                }
                _ => Ok(None),
            };
            let shown: Vec<_> = resources.iter().map(value).collect::<query::Result<_>>()?;
            values.push(shown.iter().any(Option::is_some).then(|| Arc::new(Dict::Values(shown))));
        }
        Ok(Some(Resources { ids, values }))
    }

    fn recall(&self, name: &str) -> query::Result<Option<Note>> {
        self.inner.recall(&self.notes.cache_name(&format!("note {name}")))
    }

    fn remember(&self, name: &str, note: Note, bytes: usize) {
        let name = self.notes.cache_name(&format!("note {name}"));
        self.inner.remember(&name, note, name.len() + bytes);
    }

    fn attribute_keys(&self, scope: Scope) -> query::Result<Vec<Arc<str>>> {
        Ok(self.attribute_key_list(scope)?.to_vec())
    }

    fn attribute_key_list(&self, scope: Scope) -> query::Result<Arc<[Arc<str>]>> {
        let (name, bytes) = (format!("keys {scope:?}"), |keys: &Arc<[Arc<str>]>| size_of_val(&**keys));
        Ok((*self.notes.get(&name, bytes, || self.derive_keys(scope))?).clone())
    }

    fn keys_with_value(&self, scope: Scope, test: &ValueTest<'_>) -> query::Result<Arc<[Arc<str>]>> {
        self.inner.keys_with_value(scope, test)
    }

    fn keys_with_value_at(&self, scope: Scope, test: &ValueTest<'_>, rows: &[u32]) -> query::Result<Arc<[Arc<str>]>> {
        self.inner
            .keys_with_value_at(scope, test, &self.selection.stored_rows(rows))
    }

    fn possible_attribute_keys(&self, scope: Scope) -> query::Result<Arc<[Arc<str>]>> {
        self.inner.possible_attribute_keys(scope)
    }
}
