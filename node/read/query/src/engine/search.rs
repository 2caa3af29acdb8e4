//! Searches one chunk: finds candidate traces, runs the stages, and reads the result columns last (late
//! materialization).

use std::collections::{BTreeMap, HashMap};

use model::{SpanId, TraceId};

use super::any_value::Matched;
use super::context::{Context, Ints, Summary, TraceRun, service_column, text_or_empty};
use super::physical::{LogicalType, Physical, row_values};
use super::pipeline::{Marks, Run, Spanset};
use super::read::Reader;
use crate::answer::{Order, Place, Root, ServiceStats, SpanMatch, SpansetMatch, TraceMatch};
use crate::budget::{BATCH, Budget, Reservation};
use crate::error::Result;
use crate::field::Field;
use crate::interrupt::interruptible;
use crate::plan::SearchPlan;
use crate::rowset::RowSet;
use crate::source::{Chunk, ColumnRef, ExpectedReads, TimeRange};
use crate::value::{Static, Status, named_values_bytes};

/// The search results of one chunk.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChunkFinds {
    /// Matching traces that are complete in the chunk, in the plan's order, up to the search's limit.
    pub traces: Vec<TraceMatch>,
    /// Split traces that may match. The caller has to join them and search them again.
    pub split: Vec<SplitCandidate>,
    pub inspected: InspectedCounts,
    /// Memory of the results, charged to the budget until the caller releases it.
    pub held_bytes: usize,
}

/// A split trace that has to be joined before it can be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SplitCandidate {
    pub trace_id: TraceId,
    /// The trace's earliest start in this chunk; the joined trace starts no later. A candidate that already sorts after
    /// the result's floor by this start need not be loaded.
    pub start_unix_nanos: u64,
    /// The filters that its spans in this chunk match. The marks from all chunks are combined; see
    /// [`SearchPlan::may_join`].
    pub marks: Marks,
}

/// Counts of the spans and traces that a query scanned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InspectedCounts {
    pub spans: u64,
    pub traces: u64,
}

impl InspectedCounts {
    pub fn add(&mut self, other: InspectedCounts) {
        self.spans += other.spans;
        self.traces += other.traces;
    }
}

/// Columns of every result, read only for traces that match.
const RESULT_COLUMNS: [ColumnRef; 6] = [
    ColumnRef::SpanId,
    ColumnRef::Start,
    ColumnRef::Duration,
    ColumnRef::ParentSpanId,
    ColumnRef::Name,
    ColumnRef::Status,
];

/// A matching trace that is complete in a chunk. Its result columns are not read yet.
#[derive(Clone, Debug, PartialEq)]
pub struct Find {
    place: Place,
    rows: TraceRows,
    sets: Vec<Spanset>,
    /// See [`Run::operand_sizes`].
    operand_sizes: Vec<u32>,
}

/// The rows of a trace, ascending.
#[derive(Clone, Debug, PartialEq)]
enum TraceRows {
    /// In a chunk in preorder.
    Range(u32, u32),
    List(Vec<u32>),
}

impl Find {
    /// Its position in the result order.
    pub fn place(&self) -> Place {
        self.place
    }

    /// Approximate memory use in bytes, for the query's budget.
    pub fn held_bytes(&self) -> usize {
        let listed = match &self.rows {
            TraceRows::Range(..) => 0,
            TraceRows::List(rows) => rows.len() * 4,
        };
        64 + listed + 4 * self.operand_sizes.len() + self.sets.iter().map(Spanset::held_bytes).sum::<usize>()
    }

    fn run(&self) -> TraceRun<'_> {
        match &self.rows {
            TraceRows::Range(start, end) => TraceRun::Range(*start, *end),
            TraceRows::List(rows) => TraceRun::List(rows),
        }
    }
}

/// The matches of one chunk before their result columns are read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Finds {
    /// Complete traces in the plan's order, up to the search's limit.
    pub whole: Vec<Find>,
    /// See [`ChunkFinds::split`].
    pub split: Vec<SplitCandidate>,
    pub inspected: InspectedCounts,
}

/// Searches one chunk. See the crate's documentation for how the executor uses it.
///
/// `is_split` identifies the traces that have parts in other chunks: they are not evaluated but listed in
/// [`ChunkFinds::split`]. Traces that sort after `floor` are left out.
///
/// Errors: [`crate::Kind::TooExpensive`] and [`crate::Kind::Cancelled`] from the budget, [`crate::Kind::Unavailable`]
/// and [`crate::Kind::Corrupt`] from the chunk. After an error the chunk contributes nothing to the result.
pub fn search_chunk(
    search: &SearchPlan,
    chunk: &dyn Chunk,
    is_split: &dyn Fn(&TraceId) -> bool,
    floor: Option<Place>,
    budget: &Budget,
) -> Result<ChunkFinds> {
    let ctx = Context::new(chunk, budget).with(&search.bindings);
    let Finds {
        whole,
        split,
        inspected,
    } = find(search, &ctx, is_split, floor, None)?;
    let _finds = budget.reserve(whole.iter().map(Find::held_bytes).sum())?;
    let traces = show_finds(search, &ctx, whole)?;
    Ok(ChunkFinds {
        held_bytes: traces.iter().map(TraceMatch::held_bytes).sum(),
        traces,
        split,
        inspected,
    })
}

/// See [`crate::find_traces`].
pub(crate) fn find(
    search: &SearchPlan,
    ctx: &Context<'_>,
    is_split: &dyn Fn(&TraceId) -> bool,
    floor: Option<Place>,
    among: Option<&RowSet>,
) -> Result<Finds> {
    let (chunk, budget) = (ctx.chunk, ctx.budget);
    let mut finds = Finds::default();
    if ctx.rows == 0 || (search.needs_running() && !ctx.unfinished()?.iter().any(|(_, is_running)| *is_running)) {
        return Ok(finds);
    }
    let run = Run::new(ctx, &search.plan);
    // Traces that sort after the floor are not filtered at all. This needs a bound from one part of a split trace,
    // which exists only for the start: the joined trace starts no later than the part, but it may be arbitrarily
    // longer.
    let start_floor = floor.filter(|_| search.order == Order::Newest);
    // Without such a floor, trace ids and starts are read only once a filter has matched.
    let mut expected = ExpectedReads {
        traces: start_floor.is_some() || among.is_some(),
        ..ExpectedReads::default()
    };
    search
        .plan
        .first_filters()
        .iter()
        .for_each(|filter| expected.filter(filter));
    chunk.expect(&expected)?;
    finds.inspected = InspectedCounts {
        spans: ctx.rows as u64,
        traces: chunk.trace_count()? as u64,
    };
    let mut wanted = start_floor.map(|floor| traces_up_to(ctx, floor)).transpose()?;
    if let Some(among) = among {
        wanted.get_or_insert_with(|| among.clone()).intersect_with(among);
    }
    if wanted.as_ref().is_some_and(RowSet::is_empty) {
        return Ok(finds);
    }
    let is_wanted = |ordinal: u32| wanted.as_ref().is_none_or(|wanted| wanted.contains(ordinal));
    let split = run.evaluate_filters(Some(is_split), wanted.as_ref())?;
    if split.is_empty() && !run.may_have_candidates() {
        return Ok(finds);
    }
    let (traces, trace_starts) = (ctx.traces()?, ctx.trace_starts()?);
    let place_of = |ordinal: u32| Place::new(trace_starts[ordinal as usize], traces.ids[ordinal as usize]);
    let whole = run.candidates()?;

    for (ordinal, marks) in split.into_iter().filter(|(ordinal, _)| is_wanted(*ordinal)) {
        finds.split.push(SplitCandidate {
            trace_id: traces.ids[ordinal as usize],
            start_unix_nanos: trace_starts[ordinal as usize],
            marks,
        });
    }

    let window = search.window();
    let duration_floor = floor.filter(|_| search.order == Order::Slowest);
    let are_all_too_short = duration_floor
        .zip(chunk.longest_trace_nanos())
        .is_some_and(|(floor, longest)| longest < floor.key());
    if are_all_too_short || !window.overlaps(&chunk.time_range()) {
        return Ok(finds);
    }
    let covered = window.covers(&chunk.time_range());
    let times = match search.order {
        Order::Slowest if !whole.is_empty() => {
            let columns = vec![ColumnRef::Start, ColumnRef::Duration];
            chunk.expect(&ExpectedReads {
                columns,
                ..ExpectedReads::default()
            })?;
            Some((ctx.starts()?, ctx.durations()?))
        }
        Order::Slowest | Order::Newest => None,
    };
    let mut places: Vec<(Place, u32)> = Vec::with_capacity(whole.len());
    for (i, ordinal) in whole.iter().enumerate() {
        if i % BATCH == 0 {
            budget.check()?;
        }
        let place = match &times {
            None => place_of(*ordinal),
            Some(times) => Place::new(trace_duration(ctx.run(*ordinal)?, times), traces.ids[*ordinal as usize]),
        };
        let is_on_earlier_page = search.request.after.is_some_and(|after| place <= after);
        if !is_on_earlier_page && floor.is_none_or(|floor| place <= floor) {
            places.push((place, *ordinal));
        }
    }
    places.sort_unstable();
    // The caller charges the finds that it keeps.
    let held = Reservation::new(budget);
    for (place, ordinal) in places {
        budget.check()?;
        if !covered && !overlaps_window(ctx, ordinal, window)? {
            continue;
        }
        let sets = run.trace(ordinal)?;
        if !sets.is_empty() {
            let rows = match ctx.run(ordinal)? {
                TraceRun::Range(start, end) => TraceRows::Range(start, end),
                TraceRun::List(rows) => TraceRows::List(rows.to_vec()),
            };
            let operand_sizes = run.operand_sizes(ordinal)?;
            let found = Find {
                place,
                rows,
                sets,
                operand_sizes,
            };
            held.grow(found.held_bytes())?;
            finds.whole.push(found);
            if finds.whole.len() == search.request.limit {
                break;
            }
        }
    }
    Ok(finds)
}

/// The ordinals of the traces that, newest first, do not sort after `floor`.
fn traces_up_to(ctx: &Context<'_>, floor: Place) -> Result<RowSet> {
    let (ids, starts) = (ctx.traces()?.ids, ctx.trace_starts()?);
    Ok(RowSet::from_fn(ids.len(), |ordinal| {
        Place::new(starts[ordinal], ids[ordinal]) <= floor
    }))
}

/// Nanoseconds from the first start to the last end of a trace's spans.
fn trace_duration(run: TraceRun<'_>, (starts, durations): &(Ints<'_>, Ints<'_>)) -> u64 {
    let (starts, durations, mut summary) = (starts.values(), durations.values(), Summary::EMPTY);
    for row in run.iter() {
        let [start, duration] = [starts, durations].map(|values| values.get(row as usize).copied().unwrap_or(0));
        summary.add(start, duration);
    }
    summary.duration_nanos()
}

/// Whether any span of the trace overlaps the window. The start of the trace mostly tells, which spares the times of its spans.
fn overlaps_window(ctx: &Context<'_>, ordinal: u32, window: TimeRange) -> Result<bool> {
    // A span without a start is placed at its end.
    if let start @ 1.. = ctx.trace_starts()?[ordinal as usize] {
        if start >= window.start_unix_nanos {
            return Ok(start <= window.end_unix_nanos);
        }
        if ctx
            .chunk
            .longest_trace_nanos()
            .is_some_and(|longest| longest < window.start_unix_nanos - start)
        {
            return Ok(false);
        }
    }
    let overlaps = ctx.overlap_test(window)?;
    Ok(ctx.run(ordinal)?.iter().any(overlaps))
}

/// The columns that [`show_finds`] reads besides those that the query mentions.
pub(crate) fn expected_of_finds(in_preorder: bool) -> ExpectedReads {
    let mut expected = ExpectedReads {
        columns: RESULT_COLUMNS.to_vec(),
        ..ExpectedReads::default()
    };
    expected.column(service_column());
    if in_preorder {
        expected.column(ColumnRef::ParentDistance);
    }
    expected
}

/// See [`crate::show_finds`].
pub(crate) fn show_finds(search: &SearchPlan, ctx: &Context<'_>, finds: Vec<Find>) -> Result<Vec<TraceMatch>> {
    interruptible(ctx.budget, || read_results(search, ctx, finds))
}

fn read_results(search: &SearchPlan, ctx: &Context<'_>, finds: Vec<Find>) -> Result<Vec<TraceMatch>> {
    if finds.is_empty() {
        return Ok(Vec::new());
    }
    let is_in_preorder = matches!(finds.first().map(Find::run), Some(TraceRun::Range(..)));
    ctx.chunk.expect(&expected_of_finds(is_in_preorder))?;
    let mut all: Vec<u32> = Vec::new();
    for find in &finds {
        ctx.budget.check()?;
        all.extend(find.run().iter());
    }
    sort_unique(&mut all);
    let ids = ctx.columns_at(&ColumnRef::SpanId, &all)?;
    let starts = Ints::sparse(ctx.columns_at(&ColumnRef::Start, &all)?)?;
    let durations = Ints::sparse(ctx.columns_at(&ColumnRef::Duration, &all)?)?;
    let parents = ctx.columns_at(&ColumnRef::ParentSpanId, &all)?;
    let distances = match is_in_preorder {
        true => ctx.columns_at(&ColumnRef::ParentDistance, &all)?,
        false => Physical::default(),
    };
    let is_top = |row: u32| !is_in_preorder || row_values(&distances, row, LogicalType::Plain) == Static::Int(0);
    let is_root = |row: u32| is_top(row) && span_id(&parents, row) == SpanId::default();
    let summaries = finds
        .iter()
        .map(|find| {
            ctx.budget.check()?;
            summary(ctx, find.run(), &ids, &starts, &durations, &is_root)
        })
        .collect::<Result<Vec<_>>>()?;
    // Truncate first, so that the dropped spans are never read.
    let mut shown_rows = Vec::new();
    let mut cut: Vec<Vec<Vec<u32>>> = Vec::with_capacity(finds.len());
    for find in &finds {
        ctx.budget.check()?;
        let run = find.run();
        let mut sets = Vec::with_capacity(find.sets.len());
        for set in &find.sets {
            let mut positions = set.positions.clone();
            positions.sort_by_cached_key(|at| {
                let (size, row) = (find.operand_sizes.get(*at as usize).copied(), run.row(*at));
                (size, starts.get_sparse(row), span_id(&ids, row))
            });
            let mut rows: Vec<u32> = positions.into_iter().map(|at| run.row(at)).collect();
            if search.request.spans_per_spanset > 0 {
                rows.truncate(search.request.spans_per_spanset);
            }
            shown_rows.extend_from_slice(&rows);
            sets.push(rows);
        }
        cut.push(sets);
    }
    let mut named_rows = shown_rows.clone();
    named_rows.extend(summaries.iter().filter_map(|summary| summary.root));
    sort_unique(&mut shown_rows);
    sort_unique(&mut named_rows);

    let shown: Vec<(String, Reader<'_>)> = search
        .shown
        .iter()
        .map(|field| {
            let reader = Reader::choosing(ctx, &search.plan.choices, field, Some(&shown_rows))?;
            Ok((shown_key(field), reader))
        })
        .collect::<Result<_>>()?;
    let conditions = search.plan.any_value_conditions().into_iter();
    let matched = conditions.map(|(scope, matcher)| Matched::new(ctx, scope, matcher, &shown_rows));
    let matched = matched.collect::<Result<Vec<_>>>()?;
    let names = ctx.columns_at(&ColumnRef::Name, &named_rows)?;
    let services = ctx.columns_at(&service_column(), &all)?;
    let statuses = ctx.columns_at(&ColumnRef::Status, &all)?;
    let name = |row: u32| text_or_empty(row_values(&names, row, LogicalType::Plain));
    let service = |row: u32| text_or_empty(row_values(&services, row, LogicalType::Plain));
    let is_error = |row: u32| row_values(&statuses, row, LogicalType::Status) == Static::Status(Status::Error);

    let mut traces = Vec::with_capacity(finds.len());
    for ((find, summary), sets) in finds.into_iter().zip(summaries).zip(cut) {
        ctx.budget.check()?;
        let services = count_services(find.run(), service, is_error);
        // One trace may exceed the budget many times, so it is charged as it grows.
        let growing = Reservation::new(ctx.budget);
        let mut spansets = Vec::with_capacity(sets.len());
        for (set, rows) in find.sets.into_iter().zip(sets) {
            let mut spans = Vec::with_capacity(rows.len());
            for row in rows {
                let span = SpanMatch {
                    span_id: span_id(&ids, row),
                    name: name(row),
                    start_unix_nanos: starts.get_sparse(row).cast_unsigned(),
                    duration_nanos: durations.get_sparse(row).max(0).cast_unsigned(),
                    attributes: show(ctx, &shown, &matched, row)?,
                };
                growing.grow(span.held_bytes())?;
                spans.push(span);
            }
            let matched = u32::try_from(set.positions.len()).unwrap_or(u32::MAX);
            let labelled = set.attributes.into_iter();
            let attributes = Vec::from_iter(labelled.map(|(label, value)| (label.to_string(), value.shown())));
            growing.grow(named_values_bytes(&attributes))?;
            spansets.push(SpansetMatch {
                matched,
                spans,
                attributes,
            });
        }
        let found = TraceMatch {
            trace_id: find.place.trace_id(),
            start_unix_nanos: summary.start_unix_nanos,
            duration_nanos: summary.duration_nanos(),
            root: summary.root.map(|row| Root {
                service: service(row),
                name: name(row),
            }),
            spansets,
            services,
        };
        drop(growing);
        ctx.budget.hold(found.held_bytes())?;
        traces.push(found);
    }
    Ok(traces)
}

/// Start, end and root of a trace. The root is the earliest span without a parent; ties go to the smallest id.
fn summary(
    ctx: &Context<'_>,
    run: TraceRun<'_>,
    ids: &Physical<'_>,
    starts: &Ints<'_>,
    durations: &Ints<'_>,
    is_root: &dyn Fn(u32) -> bool,
) -> Result<Summary> {
    let mut summary = Summary::EMPTY;
    let mut roots: Vec<(u64, u32)> = Vec::new();
    for row in run.iter() {
        let start = starts.get_sparse(row);
        summary.add(start, durations.get_sparse(row));
        if is_root(row) {
            roots.push((start.cast_unsigned(), row));
        }
    }
    remove_shared_id_servers(ctx, run, ids, &mut roots)?;
    let earliest = roots.iter().map(|(start, _)| *start).min();
    roots.retain(|(start, _)| Some(*start) == earliest);
    summary.root = match roots.as_slice() {
        [] => None,
        [(_, row)] => Some(*row),
        several => {
            let rows = several.iter().map(|(_, row)| *row);
            rows.min_by_key(|row| span_id(ids, *row))
        }
    };
    Ok(summary)
}

/// Leaves out server spans without a parent id that are children of their client span: see [`model::tree`].
fn remove_shared_id_servers(
    ctx: &Context<'_>,
    run: TraceRun<'_>,
    ids: &Physical<'_>,
    roots: &mut Vec<(u64, u32)>,
) -> Result<()> {
    let id = |row: u32| span_id(ids, row);
    let is_ambiguous = match roots.as_slice() {
        [] => false,
        [(_, root)] => run.iter().any(|row| row != *root && id(row) == id(*root)),
        _ => {
            let mut own: Vec<SpanId> = run.iter().map(id).collect();
            own.sort_unstable();
            own.windows(2).any(|pair| pair[0] == pair[1])
        }
    };
    if is_ambiguous {
        let ordinal = ctx.traces()?.ordinals[run.row(0) as usize];
        let tree = ctx.tree(ordinal)?;
        roots.retain(|(_, row)| run.position(*row).is_none_or(|at| tree.is_root[at as usize]));
    }
    Ok(())
}

fn count_services(
    run: TraceRun<'_>,
    service: impl Fn(u32) -> String,
    is_error: impl Fn(u32) -> bool,
) -> BTreeMap<String, ServiceStats> {
    let mut services: BTreeMap<String, ServiceStats> = BTreeMap::new();
    for row in run.iter() {
        let stats = services.entry(service(row)).or_default();
        stats.span_count += 1;
        stats.error_count += u32::from(is_error(row));
    }
    services
}

/// The key of a field in results: an attribute without its scope, but a parent's or root's field with its full name.
fn shown_key(field: &Field) -> String {
    if field.is_of_other_span() {
        field.to_string()
    } else {
        field.key().to_owned()
    }
}

fn show<'c>(
    ctx: &Context<'c>,
    shown: &[(String, Reader<'c>)],
    matched: &[Matched<'_, 'c>],
    row: u32,
) -> Result<Vec<(String, Static)>> {
    ctx.budget.check()?;
    let mut values = Vec::new();
    for (key, reader) in shown {
        match reader.read(ctx, row)?.value {
            Static::Nil => {}
            value => values.push((key.clone(), value.shown())),
        }
    }
    for matched in matched {
        values.extend(matched.of(ctx, row)?);
    }
    // A query may mention both `.x` and `span.x`, which then have the same key and value.
    let mut by_key: HashMap<&str, Vec<&Static>> = HashMap::new();
    let mut attributes = Vec::with_capacity(values.len());
    for (key, value) in &values {
        let known = by_key.entry(key).or_default();
        if !known.contains(&value) {
            known.push(value);
            attributes.push((key.clone(), value.clone()));
        }
    }
    Ok(attributes)
}

pub(crate) fn span_id(columns: &[model::column::ColumnCow<'_>], row: u32) -> SpanId {
    for column in columns {
        let view = column.view();
        if let (Some(at), model::column::Values::Fixed8(ids)) =
            (super::physical::positions(&view, row).next(), view.values)
            && let Some(id) = ids.get(at)
        {
            return SpanId(*id);
        }
    }
    SpanId::default()
}

fn sort_unique(rows: &mut Vec<u32>) {
    rows.sort_unstable();
    rows.dedup();
}
