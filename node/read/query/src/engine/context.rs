//! State shared by all evaluation steps on one chunk.
//!
//! Columns are read once and cached; the rows of each trace, its tree and its summary are computed when first needed. A
//! context belongs to one thread, one query and one chunk.

use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use hashbrown::HashMap;
use model::column::{Rows, Seconds, Values};
use model::tree::{NONE, Node};
use model::{Scope, SpanTimes, TraceId};

use super::bound::Bindings;
use super::parents::StoredParents;
use super::physical::{LogicalType, Physical, row_values};
use super::tree::Tree;
use crate::budget::{BATCH, Budget};
use crate::error::{Error, Result};
use crate::rowset::RowSet;
use crate::source::{Chunk, ColumnRead, ColumnRef, Preorder, TimeRange, TraceRows};
use crate::value::Static;

/// If fewer than one trace in this many is selected, traces are looked up one by one: a lookup takes a microsecond, as
/// long as scanning a thousand rows.
const FEW_TRACES: usize = 256;

#[expect(missing_debug_implementations, reason = "a chunk has none")]
pub struct Context<'c> {
    pub(crate) chunk: &'c dyn Chunk,
    pub(crate) budget: &'c Budget,
    pub(crate) rows: usize,
    pub(super) bindings: Bindings,
    pub(super) steps: OnceCell<Arc<model::llm::Steps>>,
    pub(super) verdicts: RefCell<Option<Arc<super::verdicts::VerdictTable>>>,
    columns: RefCell<HashMap<ColumnRef, Physical<'c>>>,
    traces: OnceCell<TraceRows<'c>>,
    trace_starts: OnceCell<Cow<'c, [u64]>>,
    preorder: OnceCell<Option<Preorder<'c>>>,
    groups: OnceCell<Groups>,
    /// The ordinal and the range of rows that [`Context::run`] has found last. Rows are mostly read in order.
    last_run: std::cell::Cell<Option<(u32, u32, u32)>>,
    roots: OnceCell<RowSet>,
    pub(super) stored_parents: OnceCell<Option<StoredParents>>,
    trees: RefCell<HashMap<u32, Rc<Tree>>>,
    summaries: RefCell<HashMap<u32, Summary>>,
}

/// Rows of each trace of a chunk whose rows are not in order: those of ordinal `o` are `rows[bounds[o]..bounds[o + 1]]`.
struct Groups {
    bounds: Vec<u32>,
    rows: Vec<u32>,
}

/// The rows of one trace, ascending.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TraceRun<'a> {
    Range(u32, u32),
    List(&'a [u32]),
}

impl<'a> TraceRun<'a> {
    pub(crate) fn len(self) -> usize {
        match self {
            TraceRun::Range(start, end) => (end - start) as usize,
            TraceRun::List(rows) => rows.len(),
        }
    }

    /// The row at a position below [`TraceRun::len`].
    #[inline]
    pub(crate) fn row(self, position: u32) -> u32 {
        match self {
            TraceRun::Range(start, _) => start + position,
            TraceRun::List(rows) => rows[position as usize],
        }
    }

    pub(crate) fn position(self, row: u32) -> Option<u32> {
        match self {
            TraceRun::Range(start, end) => (start..end).contains(&row).then(|| row - start),
            TraceRun::List(rows) => rows.binary_search(&row).ok().map(|at| at as u32),
        }
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = u32> + 'a {
        (0..self.len() as u32).map(move |at| self.row(at))
    }
}

/// Trace-level values: time range and root span.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Summary {
    pub(crate) start_unix_nanos: u64,
    pub(crate) end_unix_nanos: u64,
    /// Row of the earliest span without a parent.
    pub(crate) root: Option<u32>,
}

impl Summary {
    /// The summary before the first span is added.
    pub(crate) const EMPTY: Summary = Summary {
        start_unix_nanos: u64::MAX,
        end_unix_nanos: 0,
        root: None,
    };

    /// Extends the time range by a span's stored start and duration.
    #[inline]
    pub(crate) fn add(&mut self, start: i64, duration: i64) {
        let (start, end) = start_and_end(start, duration);
        self.start_unix_nanos = self.start_unix_nanos.min(start);
        self.end_unix_nanos = self.end_unix_nanos.max(end);
    }

    pub(crate) fn duration_nanos(&self) -> u64 {
        self.end_unix_nanos.saturating_sub(self.start_unix_nanos)
    }
}

/// A span's times from its stored start and duration; a negative duration reads as 0.
#[inline]
fn start_and_end(start: i64, duration: i64) -> (u64, u64) {
    let start = start.cast_unsigned();
    (start, start.saturating_add(duration.max(0).cast_unsigned()))
}

impl<'c> Context<'c> {
    pub(crate) fn new(chunk: &'c dyn Chunk, budget: &'c Budget) -> Context<'c> {
        Context {
            chunk,
            budget,
            rows: chunk.row_count(),
            bindings: Bindings::default(),
            steps: OnceCell::new(),
            verdicts: RefCell::default(),
            columns: RefCell::default(),
            traces: OnceCell::new(),
            trace_starts: OnceCell::new(),
            preorder: OnceCell::new(),
            groups: OnceCell::new(),
            last_run: None.into(),
            roots: OnceCell::new(),
            stored_parents: OnceCell::new(),
            trees: RefCell::default(),
            summaries: RefCell::default(),
        }
    }

    pub(crate) fn with(mut self, bindings: &Bindings) -> Context<'c> {
        self.bindings.clone_from(bindings);
        self
    }

    /// The physical columns of `column`, checked for length.
    pub(crate) fn columns(&self, column: &ColumnRef) -> Result<Physical<'c>> {
        if let Some(known) = self.columns.borrow().get(column) {
            return Ok(known.clone());
        }
        self.budget.check()?;
        let columns = match column {
            ColumnRef::LinkWait => self.link_waits()?,
            ColumnRef::Duration => {
                self.with_time_so_far(self.checked(self.chunk.read_column(ColumnRead::all(column))?)?)?
            }
            _ => self.checked(self.chunk.read_column(ColumnRead::all(column))?)?,
        };
        self.columns.borrow_mut().insert(column.clone(), columns.clone());
        Ok(columns)
    }

    /// Whether the physical columns of `column` are in memory.
    pub(crate) fn has_read(&self, column: &ColumnRef) -> bool {
        self.columns.borrow().contains_key(column)
    }

    /// Reads a column whose values are valid for `rows` only; the result is not cached.
    pub(crate) fn columns_at(&self, column: &ColumnRef, rows: &[u32]) -> Result<Physical<'c>> {
        if let Some(known) = self.columns.borrow().get(column) {
            return Ok(known.clone());
        }
        self.budget.check()?;
        match column {
            ColumnRef::LinkWait => self.columns(column),
            ColumnRef::Duration => {
                self.with_time_so_far(self.checked(self.chunk.read_column(ColumnRead::at(column, rows))?)?)
            }
            _ => self.checked(self.chunk.read_column(ColumnRead::at(column, rows))?),
        }
    }

    pub(crate) fn checked(&self, columns: Vec<model::column::ColumnCow<'c>>) -> Result<Physical<'c>> {
        for column in &columns {
            let view = column.view();
            let fits = match view.rows {
                Rows::All => view.values.len() == self.rows,
                Rows::Sparse(rows) => {
                    rows.len() == view.values.len() && rows.last().is_none_or(|row| (*row as usize) < self.rows)
                }
            };
            if !fits {
                return Err(Error::inconsistent("a column's length differs from its rows"));
            }
        }
        Ok(Rc::new(columns))
    }

    pub(crate) fn traces(&self) -> Result<TraceRows<'c>> {
        if let Some(known) = self.traces.get() {
            return Ok(*known);
        }
        let traces = self.chunk.traces()?;
        if traces.ordinals.len() != self.rows {
            return Err(Error::inconsistent("trace ordinals differ in length from the rows"));
        }
        let highest = match traces.in_preorder {
            true => traces.ordinals.last().copied(),
            false => traces.ordinals.iter().copied().max(),
        };
        if highest.is_some_and(|ordinal| ordinal as usize >= traces.ids.len()) {
            return Err(Error::inconsistent("a trace ordinal without an id"));
        }
        Ok(*self.traces.get_or_init(|| traces))
    }

    /// The chunk's stored trees; None if they must be built from ids.
    pub(crate) fn preorder(&self) -> Result<Option<Preorder<'c>>> {
        if let Some(known) = self.preorder.get() {
            return Ok(*known);
        }
        let preorder = self.chunk.preorder()?;
        if preorder.is_some_and(|p| p.descendants.len() != self.rows || p.parent_distance.len() != self.rows) {
            return Err(Error::inconsistent("trees differ in length from the rows"));
        }
        Ok(*self.preorder.get_or_init(|| preorder))
    }

    /// Earliest start by trace, see [`Chunk::trace_starts`].
    pub(crate) fn trace_starts(&self) -> Result<&[u64]> {
        if let Some(known) = self.trace_starts.get() {
            return Ok(known);
        }
        let traces = self.traces()?;
        let starts = match self.chunk.trace_starts()? {
            Some(known) if known.len() == traces.ids.len() => known,
            Some(_) => return Err(Error::inconsistent("starts of traces differ in number from the traces")),
            None => {
                let mut earliest = vec![u64::MAX; traces.ids.len()];
                for (ordinal, start) in traces.ordinals.iter().zip(self.starts()?.values()) {
                    let known = &mut earliest[*ordinal as usize];
                    *known = (*known).min(start.cast_unsigned());
                }
                earliest.into()
            }
        };
        Ok(self.trace_starts.get_or_init(|| starts))
    }

    pub(crate) fn trace_id(&self, ordinal: u32) -> Result<TraceId> {
        Ok(self.traces()?.ids[ordinal as usize])
    }

    /// The rows of a trace.
    pub(crate) fn run(&self, ordinal: u32) -> Result<TraceRun<'_>> {
        let traces = self.traces()?;
        if traces.in_preorder {
            let start = match self.last_run.get() {
                Some((last, start, end)) if last == ordinal => return Ok(TraceRun::Range(start, end)),
                Some((last, _, end)) if last + 1 == ordinal => end as usize,
                _ => traces.ordinals.partition_point(|o| *o < ordinal),
            };
            // Most traces are short, and a search of all later rows would miss the processor's caches.
            let later = &traces.ordinals[start..];
            let near = later.get(..64).filter(|near| near.last() != Some(&ordinal));
            let end = start + near.unwrap_or(later).partition_point(|o| *o == ordinal);
            self.last_run.set(Some((ordinal, start as u32, end as u32)));
            return Ok(TraceRun::Range(start as u32, end as u32));
        }
        let groups = self.groups.get_or_init(|| group(traces.ordinals, traces.ids.len()));
        let bounds = (
            groups.bounds[ordinal as usize] as usize,
            groups.bounds[ordinal as usize + 1] as usize,
        );
        Ok(TraceRun::List(&groups.rows[bounds.0..bounds.1]))
    }

    /// The rows of the traces whose ordinals are in `wanted`.
    pub(crate) fn rows_of_traces(&self, wanted: &RowSet) -> Result<RowSet> {
        let traces = self.traces()?;
        if !traces.in_preorder {
            return Ok(RowSet::from_values(traces.ordinals, |ordinal| wanted.contains(ordinal)));
        }
        // A few traces are looked up; for many, scanning all rows is cheaper.
        if wanted.iter().nth(traces.ids.len() / FEW_TRACES).is_none() {
            let mut rows = RowSet::empty(self.rows);
            for ordinal in wanted.iter() {
                if let TraceRun::Range(start, end) = self.run(ordinal)? {
                    rows.insert_range(start, end);
                }
            }
            return Ok(rows);
        }
        Ok(wanted.positions_in(traces.ordinals))
    }

    /// The ordinals of the traces that have one of these rows.
    pub(crate) fn traces_of_rows(&self, rows: &RowSet) -> Result<RowSet> {
        let traces = self.traces()?;
        let mut ordinals = RowSet::empty(traces.ids.len());
        rows.iter()
            .for_each(|row| ordinals.insert(traces.ordinals[row as usize]));
        Ok(ordinals)
    }

    /// Rows with neither a parent id nor a parent in the tree.
    pub(crate) fn roots(&self) -> Result<&RowSet> {
        if let Some(known) = self.roots.get() {
            return Ok(known);
        }
        let tops = self.tops()?;
        let mut roots = self.without_parent_ids_among(tops.clone())?;
        match tops {
            Some(tops) => roots.intersect_with(&tops),
            None => self.remove_shared_id_servers(&mut roots)?,
        }
        Ok(self.roots.get_or_init(|| roots))
    }

    /// The roots and orphans of the stored trees; `None` without such trees.
    fn tops(&self) -> Result<Option<RowSet>> {
        if let Some(tops) = self
            .chunk
            .tops()?
            .and_then(|words| RowSet::from_words(self.rows, words))
        {
            return Ok(Some(tops));
        }
        Ok(self
            .preorder()?
            .map(|preorder| RowSet::from_values(preorder.parent_distance, |distance| distance == 0)))
    }

    /// Rows without a parent id.
    pub(crate) fn without_parent_ids(&self) -> Result<RowSet> {
        self.without_parent_ids_among(self.tops()?)
    }

    fn without_parent_ids_among(&self, tops: Option<RowSet>) -> Result<RowSet> {
        let mut without = tops.unwrap_or_else(|| RowSet::full(self.rows));
        for column in self.columns(&ColumnRef::ParentSpanId)?.iter() {
            let view = column.view();
            let Values::Fixed8(ids) = view.values else {
                return Err(Error::inconsistent("parent span ids are not ids"));
            };
            match view.rows {
                Rows::All => without.intersect_with(&RowSet::from_values(ids, |id| id == [0; 8])),
                Rows::Sparse(rows) => {
                    let mut with_parent = RowSet::empty(self.rows);
                    for (row, id) in rows.iter().zip(ids) {
                        match *id == [0; 8] {
                            true => without.insert(*row),
                            false => with_parent.insert(*row),
                        }
                    }
                    without.remove_all(&with_parent);
                }
            }
        }
        Ok(without)
    }

    /// Removes server spans that are children of the client span whose id they share: see [`model::tree`].
    fn remove_shared_id_servers(&self, roots: &mut RowSet) -> Result<()> {
        let (traces, columns) = (self.traces()?, self.columns(&ColumnRef::SpanId)?);
        let view = columns.first().map(model::column::ColumnCow::view);
        let ids = match view.map(|view| (view.rows, view.values)) {
            Some((Rows::All, Values::Fixed8(ids))) => ids,
            // A chunk without rows may have no columns.
            None => return Ok(()),
            Some(_) => return Err(Error::inconsistent("a span without an id")),
        };
        let mut root_of = vec![NONE; traces.ids.len()];
        let mut ambiguous = RowSet::empty(traces.ids.len());
        for root in roots.iter() {
            let ordinal = traces.ordinals[root as usize];
            if root_of[ordinal as usize] == NONE {
                root_of[ordinal as usize] = root;
            } else {
                ambiguous.insert(ordinal);
            }
        }
        self.budget.check()?;
        for (row, (ordinal, id)) in (0u32..).zip(traces.ordinals.iter().zip(ids)) {
            let root = root_of[*ordinal as usize];
            if root != NONE && ids[root as usize] == *id && root != row {
                ambiguous.insert(*ordinal);
            }
        }
        let mut shared_id_servers = RowSet::empty(self.rows);
        for ordinal in ambiguous.iter() {
            self.budget.check()?;
            let run = self.run(ordinal)?;
            let mut own: Vec<[u8; 8]> = run.iter().map(|row| ids[row as usize]).collect();
            own.sort_unstable();
            if own.windows(2).all(|pair| pair[0] != pair[1]) {
                continue;
            }
            let tree = self.tree(ordinal)?;
            let others = run.iter().zip(&tree.is_root).filter(|(_, is_root)| !**is_root);
            others.for_each(|(row, _)| shared_id_servers.insert(row));
        }
        roots.remove_all(&shared_id_servers);
        Ok(())
    }

    /// See [`Chunk::start_seconds`].
    pub(crate) fn start_seconds(&self, few: Option<&[u32]>) -> Result<Option<Arc<Seconds>>> {
        let seconds = few.map_or_else(|| self.chunk.start_seconds(), |rows| self.chunk.start_seconds_at(rows))?;
        let is_valid = |seconds: &Seconds| {
            // An index outside the bounds sets the sign bit. Unlike a comparison, this is vectorized.
            let last = (seconds.bounds.len() as u32).wrapping_sub(1);
            let add = |signs, at: &u32| signs | at | last.wrapping_sub(*at);
            seconds.rows.len() == few.map_or(self.rows, <[u32]>::len) && seconds.rows.iter().fold(0_u32, add) >> 31 == 0
        };
        if seconds.as_deref().is_some_and(|seconds| !is_valid(seconds)) {
            return Err(Error::inconsistent("seconds differ in number from the rows"));
        }
        Ok(seconds)
    }

    pub(crate) fn starts(&self) -> Result<Ints<'c>> {
        Ints::new(self.columns(&ColumnRef::Start)?)
    }

    pub(crate) fn durations(&self) -> Result<Ints<'c>> {
        Ints::new(self.columns(&ColumnRef::Duration)?)
    }

    /// The time from the end of one span to the start of another; 0 if they overlap.
    pub(crate) fn nanos_between(&self, earlier: u32, later: u32) -> Result<i64> {
        let starts = self.starts()?;
        let (_, end) = start_and_end(starts.get(earlier), self.durations()?.get(earlier));
        let nanos = starts.get(later).cast_unsigned().saturating_sub(end);
        Ok(nanos.try_into().unwrap_or(i64::MAX))
    }

    /// The durations of at least `rows`, or else of all.
    pub(crate) fn durations_at(&self, rows: Option<&[u32]>) -> Result<Ints<'c>> {
        if let Some(rows) = rows {
            return Ints::sparse(self.columns_at(&ColumnRef::Duration, rows)?);
        }
        let durations = self.durations()?;
        if durations.values().len() != self.rows {
            return Err(Error::inconsistent("durations differ in number from the rows"));
        }
        Ok(durations)
    }

    /// A test of whether a row's span overlaps the window.
    pub(crate) fn overlap_test(&self, window: TimeRange) -> Result<impl Fn(u32) -> bool> {
        // A running span counts at its start alone, as in the times of its block.
        let durations = match self.running_rows()?.is_empty() {
            true => self.durations()?,
            false => Ints::new(self.checked(self.chunk.read_column(ColumnRead::all(&ColumnRef::Duration))?)?)?,
        };
        let starts = self.starts()?;
        Ok(move |row| {
            let (start, end) = start_and_end(starts.get(row), durations.get(row));
            SpanTimes::new(start, end).overlaps(window.start_unix_nanos, window.end_unix_nanos)
        })
    }

    pub(crate) fn summary(&self, ordinal: u32) -> Result<Summary> {
        if let Some(known) = self.summaries.borrow().get(&ordinal) {
            return Ok(*known);
        }
        let (starts, durations, roots) = (self.starts()?, self.durations()?, self.roots()?);
        let (starts, durations) = (starts.values(), durations.values());
        let mut summary = Summary::EMPTY;
        let mut root_start = u64::MAX;
        for row in self.run(ordinal)?.iter() {
            let [start, duration] = [starts, durations].map(|values| values.get(row as usize).copied().unwrap_or(0));
            summary.add(start, duration);
            let start = start.cast_unsigned();
            if roots.contains(row) && (summary.root.is_none() || start <= root_start) {
                let tie = start == root_start && summary.root.is_some();
                if !tie || self.span_id(row)? < self.span_id(summary.root.unwrap_or(row))? {
                    summary.root = Some(row);
                }
                root_start = start;
            }
        }
        self.summaries.borrow_mut().insert(ordinal, summary);
        Ok(summary)
    }

    pub(crate) fn span_id(&self, row: u32) -> Result<[u8; 8]> {
        self.id_at(&ColumnRef::SpanId, row).map(Option::unwrap_or_default)
    }

    fn id_at(&self, column: &ColumnRef, row: u32) -> Result<Option<[u8; 8]>> {
        id_in(&self.columns(column)?, row)
    }

    /// The span's parent id; `None` if it has none.
    pub(crate) fn parent_id(&self, row: u32) -> Result<Option<[u8; 8]>> {
        let preorder = self.preorder()?;
        if let Some(named) = self.id_at(&ColumnRef::ParentSpanId, row)? {
            return Ok(Some(named).filter(|id| *id != [0; 8]));
        }
        match preorder.map(|preorder| preorder.parent_distance[row as usize]) {
            Some(distance) if distance > 0 && distance <= row => self.span_id(row - distance).map(Some),
            _ => Ok(None),
        }
    }

    /// A tree of rows in depth-first order, with its roots and orphans by start and then by id.
    fn with_sorted_tops(&self, tree: Tree, run: TraceRun<'_>) -> Result<Tree> {
        let (starts, mut tops) = (self.starts()?, Vec::new());
        for at in (0..run.len() as u32).filter(|at| tree.parent[*at as usize] == NONE) {
            tops.push((starts.get(run.row(at)).cast_unsigned(), self.span_id(run.row(at))?, at));
        }
        tops.sort_unstable();
        Ok(tree.with_tops_in_order(tops.into_iter().map(|(.., at)| at)))
    }

    pub(crate) fn tree(&self, ordinal: u32) -> Result<Rc<Tree>> {
        if let Some(known) = self.trees.borrow().get(&ordinal) {
            return Ok(known.clone());
        }
        let run = self.run(ordinal)?;
        let tree = match (self.preorder()?, run) {
            (Some(preorder), TraceRun::Range(start, end)) => {
                let roots = self.roots()?;
                let range = start as usize..end as usize;
                let tree = Tree::from_preorder(
                    &preorder.descendants[range.clone()],
                    &preorder.parent_distance[range],
                    run.iter().map(|row| roots.contains(row)).collect(),
                );
                match self.chunk.is_subset() && tree.below.first().is_some_and(|below| below + 1 < end - start) {
                    true => self.with_sorted_tops(tree, run)?,
                    false => tree,
                }
            }
            _ => {
                let starts = self.starts()?;
                let ids = self.columns(&ColumnRef::SpanId)?;
                let parent_ids = self.columns(&ColumnRef::ParentSpanId)?;
                let mut nodes = Vec::with_capacity(run.len());
                for row in run.iter() {
                    if nodes.len() % BATCH == 0 {
                        self.budget.check()?;
                    }
                    nodes.push(Node {
                        start: starts.get(row).cast_unsigned(),
                        id: u64::from_be_bytes(id_in(&ids, row)?.unwrap_or_default()),
                        parent: u64::from_be_bytes(id_in(&parent_ids, row)?.unwrap_or_default()),
                        row: nodes.len() as u32,
                    });
                }
                // Loaded lazily, because the kinds are rarely needed.
                let kinds = OnceCell::new();
                let tree = Tree::build(nodes, |node| {
                    let kinds = kinds.get_or_init(|| self.columns(&ColumnRef::Kind));
                    kinds.as_ref().map_or(0, |kinds| kind_in(kinds, run.row(node.row)))
                });
                kinds.into_inner().transpose()?;
                tree
            }
        };
        let tree = Rc::new(tree);
        self.trees.borrow_mut().insert(ordinal, tree.clone());
        Ok(tree)
    }
}

/// A row's value in columns of span ids.
fn id_in(columns: &Physical<'_>, row: u32) -> Result<Option<[u8; 8]>> {
    for column in columns.iter() {
        let view = column.view();
        let Values::Fixed8(ids) = view.values else {
            return Err(Error::inconsistent("span ids are not ids"));
        };
        if let Some(id) = super::physical::positions(&view, row).next().and_then(|at| ids.get(at)) {
            return Ok(Some(*id));
        }
    }
    Ok(None)
}

/// The kind of a row's span, as an OTLP number.
pub(crate) fn kind_in(columns: &Physical<'_>, row: u32) -> u8 {
    match row_values(columns, row, LogicalType::Plain) {
        Static::Int(kind) => u8::try_from(kind).unwrap_or_default(),
        _ => 0,
    }
}

pub(crate) fn service_column() -> ColumnRef {
    ColumnRef::Attribute(Scope::Resource, "service.name".into())
}

pub(crate) fn text_or_empty(value: Static) -> String {
    match value {
        Static::Nil => String::new(),
        other => other.display(),
    }
}

/// A column of integers with a value in every row.
pub(crate) struct Ints<'c> {
    columns: Physical<'c>,
}

impl<'c> Ints<'c> {
    pub(crate) fn new(columns: Physical<'c>) -> Result<Ints<'c>> {
        let dense = matches!(columns.as_slice(), [one] if {
            let view = one.view();
            matches!((view.rows, view.values), (Rows::All, Values::Int(_)))
        });
        // A chunk without rows may have no columns.
        if dense || columns.is_empty() {
            return Ok(Ints { columns });
        }
        Err(Error::inconsistent("starts or durations are not one integer per row"))
    }

    /// Reads integers from columns that may cover only some rows.
    pub(crate) fn sparse(columns: Physical<'c>) -> Result<Ints<'c>> {
        let is_int = |column: &model::column::ColumnCow<'_>| matches!(column.view().values, Values::Int(_));
        if columns.iter().all(is_int) && columns.len() <= 1 {
            return Ok(Ints { columns });
        }
        Err(Error::inconsistent("starts or durations are not integers"))
    }

    pub(crate) fn values(&self) -> &[i64] {
        match self.columns.first().map(|column| column.view().values) {
            Some(Values::Int(values)) => values,
            _ => &[],
        }
    }

    /// The value of a row that was requested from [`Context::columns_at`].
    pub(crate) fn get_sparse(&self, row: u32) -> i64 {
        let at = match self.columns.first().map(|column| column.view().rows) {
            Some(Rows::Sparse(rows)) => rows.binary_search(&row).unwrap_or(usize::MAX),
            _ => row as usize,
        };
        self.values().get(at).copied().unwrap_or_default()
    }

    /// Replaces `out` by [`Ints::get_sparse`] of each of `rows`.
    pub(crate) fn gather(&self, rows: &[u32], out: &mut Vec<i64>) {
        let values = self.values();
        let value = |at: usize| values.get(at).copied().unwrap_or_default();
        out.clear();
        match self.columns.first().map(|column| column.view().rows) {
            Some(Rows::Sparse(known)) => out.extend(rows.iter().map(|row| known.binary_search(row).map_or(0, value))),
            _ => out.extend(rows.iter().map(|row| value(*row as usize))),
        }
    }

    #[inline]
    pub(crate) fn get(&self, row: u32) -> i64 {
        self.values().get(row as usize).copied().unwrap_or_default()
    }
}

fn group(ordinals: &[u32], traces: usize) -> Groups {
    let mut bounds = vec![0u32; traces + 1];
    for ordinal in ordinals {
        bounds[*ordinal as usize + 1] += 1;
    }
    for i in 0..traces {
        bounds[i + 1] += bounds[i];
    }
    let mut next = bounds.clone();
    let mut rows = vec![0u32; ordinals.len()];
    for (row, ordinal) in ordinals.iter().enumerate() {
        let at = &mut next[*ordinal as usize];
        rows[*at as usize] = row as u32;
        *at += 1;
    }
    Groups { bounds, rows }
}
