//! Evaluates a metrics query on one chunk.
//!
//! Spans are selected as in a search, but neither sorted nor truncated; then each is assigned to the interval of its
//! start and the series of its group. Groups are small numbers until the end: dictionary ids where the field has a
//! dictionary.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use model::column::{Rows, Values};
use model::weight::RowWeights;
use model::{SpanId, TraceId};

use super::attributes::{Side, compare_rows};
use super::durations::Durations;
use super::exemplars::{self, ExemplarCandidates, Origin};
use super::groups::{FEW_ROWS, group_rows};
use super::partial::{LegPartial, MetricsPartial, seconds};
use super::series_cells::{SeriesCells, only_interval, start_seconds};
use super::tally::{Batch, SeriesTally, Shape};
use super::{Leg, MetricsPlan, Target};
use crate::ast::Function;
use crate::budget::{BATCH, Budget};
use crate::engine::context::Context;
use crate::engine::filter::filter;
use crate::engine::physical::{LogicalType, dict_value, row_values};
use crate::engine::pipeline::{Marks, Run};
use crate::engine::read::Runner;
use crate::engine::search::{InspectedCounts, SplitCandidate};
use crate::error::Result;
use crate::field::{Field, Intrinsic, Name};
use crate::predicate::Predicate;
use crate::rowset::RowSet;
use crate::source::{Chunk, ColumnRef, ExpectedReads, Reuse, TimeRange};
use crate::value::Static;

/// One chunk's contribution to a metrics query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChunkMetrics {
    /// The partial result, to be merged with those of other chunks.
    pub partial: MetricsPartial,
    /// Split traces to be joined and evaluated again, as in a search. Empty unless the plan needs whole traces.
    pub split: Vec<SplitCandidate>,
    pub inspected: InspectedCounts,
    /// Memory of the partial result, charged to the budget until the caller releases it.
    pub held_bytes: usize,
}

/// A span's identity for deduplication: trace id, span id, kind.
pub type SpanKey = (TraceId, SpanId, i64);

/// Identifies the traces of a chunk that may have spans in other chunks too.
pub struct SplitTraceTest<'a> {
    /// Whether the trace may have spans in another chunk.
    pub is_split: &'a dyn Fn(&TraceId) -> bool,
    /// Which of these spans of split traces have not been seen in any chunk yet. Called in batches, once per span and
    /// chunk.
    pub are_first: &'a dyn Fn(&[SpanKey]) -> Vec<bool>,
}

impl fmt::Debug for SplitTraceTest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Elsewhere")
    }
}

/// Measures the spans of one chunk.
///
/// `elsewhere` identifies traces that are also in other chunks; `None` if there are none. If the plan needs whole
/// traces, those are not measured but listed in [`ChunkMetrics::split`]. Otherwise each of their spans counts where it
/// is first seen, because a span may be stored in two chunks.
///
/// Errors: as [`crate::search_chunk`].
pub fn metrics_chunk(
    plan: &MetricsPlan,
    chunk: &dyn Chunk,
    elsewhere: Option<&SplitTraceTest<'_>>,
    budget: &Budget,
) -> Result<ChunkMetrics> {
    measure_chunk(plan, chunk, elsewhere, plan.needs_whole_trace(), None, None, budget).map(unpacked)
}

/// [`metrics_chunk`] for a scan that joins split traces whatever the plan, because their spans may lie in parts.
pub fn metrics_chunk_joining(
    plan: &MetricsPlan,
    chunk: &dyn Chunk,
    elsewhere: Option<&SplitTraceTest<'_>>,
    budget: &Budget,
) -> Result<ChunkMetrics> {
    metrics_chunk_at(plan, chunk, elsewhere, None, None, budget).map(unpacked)
}

fn unpacked(mut found: ChunkMetrics) -> ChunkMetrics {
    found.partial.legs.iter_mut().for_each(|leg| leg.comparison.unpack());
    found
}

/// [`metrics_chunk_joining`] whose exemplars only name their rows, if the chunk has an `origin`. Series go to the `accumulator`, if
/// there is one, and the rest of the result has to be merged into it.
pub fn metrics_chunk_at(
    plan: &MetricsPlan,
    chunk: &dyn Chunk,
    elsewhere: Option<&SplitTraceTest<'_>>,
    origin: Option<&Origin>,
    accumulator: Option<Target<'_>>,
    budget: &Budget,
) -> Result<ChunkMetrics> {
    let needs_whole = plan.needs_whole_trace() || elsewhere.is_some();
    measure_chunk(plan, chunk, elsewhere, needs_whole, origin, accumulator, budget)
}

/// All pipelines must see a trace the same way, so `needs_whole` holds for all of them.
fn measure_chunk(
    plan: &MetricsPlan,
    chunk: &dyn Chunk,
    elsewhere: Option<&SplitTraceTest<'_>>,
    needs_whole: bool,
    origin: Option<&Origin>,
    accumulator: Option<Target<'_>>,
    budget: &Budget,
) -> Result<ChunkMetrics> {
    let mut found = ChunkMetrics {
        partial: MetricsPartial::new(plan),
        ..ChunkMetrics::default()
    };
    let ctx = Context::new(chunk, budget).with(&plan.bindings);
    if ctx.rows == 0 {
        return Ok(found);
    }
    found.inspected.spans = ctx.rows as u64;
    // Structural relations between spans are computed from their rows.
    let needs_traces = |leg: &Leg| leg.needs_whole_trace() && !leg.spans.needs_relations();
    // Most chunks have no span of a side that is read alone.
    let traces = elsewhere.is_some() || (plan.only_side.is_none() && plan.legs.iter().any(needs_traces));
    let mut expected = expected_first(&ctx, plan, traces, origin);
    for filter in plan.legs.iter().flat_map(|leg| leg.spans.first_filters()) {
        expected.add(ctx.expected_for_verdicts(filter)?);
    }
    chunk.expect(&expected)?;
    let mut in_time = rows_in_time(&ctx, plan)?;
    match &plan.collection {
        None if plan.counts_running => {}
        None => in_time.remove_all(&ctx.unfinished_rows()?),
        Some(collection) if let Some(spans) = collection.only_spans() => in_time = ctx.rows_among(spans, &in_time)?,
        Some(_) => {}
    }
    if let Some(elsewhere) = elsewhere.filter(|_| !needs_whole) {
        in_time.remove_all(&seen_before(&ctx, elsewhere, &in_time)?);
    }
    if let Some(sampling) = &plan.sampling {
        in_time.intersect_with(&sampling.rows(&ctx)?);
    }
    let is_split = elsewhere.filter(|_| needs_whole).map(|elsewhere| elsewhere.is_split);
    let mut split: BTreeMap<TraceId, (u64, Marks)> = BTreeMap::new();
    for (at, (leg, partial)) in plan.legs.iter().zip(&mut found.partial.legs).enumerate() {
        let mut rows = match leg.spans.only_filter() {
            Some(predicate) if !needs_whole => filter(&ctx, predicate, &in_time)?,
            _ => {
                let run = Run::new(&ctx, &leg.spans);
                let only_split = is_split.filter(|_| !leg.spans.may_match(chunk));
                let wanted = only_split.map(|is_split| split_traces(&ctx, is_split)).transpose()?;
                for (ordinal, marks) in run.evaluate_filters(is_split, wanted.as_ref())? {
                    // A trace's spans inside the window are counted where they are stored; a piece without any is
                    // irrelevant, unless it adds to them. So is a piece none of whose spans the pipeline can return.
                    if !leg.spans.may_return(marks)
                        || (marks != Marks::ALL && !ctx.run(ordinal)?.iter().any(|row| in_time.contains(row)))
                    {
                        continue;
                    }
                    split.insert(ctx.trace_id(ordinal)?, (ctx.trace_starts()?[ordinal as usize], marks));
                }
                match run.only_rows()? {
                    Some(rows) => rows.clone(),
                    None => rows_of_traces(&ctx, &run, run.candidates()?, &in_time)?,
                }
            }
        };
        rows.intersect_with(&in_time);
        if leg.measures_steps() && !rows.is_empty() {
            rows = ctx.step_rows(&rows)?;
        }
        if let Some(collection) = plan.collection.as_ref().filter(|_| !rows.is_empty()) {
            partial.collected = collection.collect(&ctx, &rows)?;
        } else if !rows.is_empty() {
            chunk.expect(&expected_of(&ctx, plan, leg, origin))?;
            measure(&ctx, plan, at, &rows, origin, accumulator, partial)?;
        }
    }
    if let Some(is_split) = is_split.filter(|_| plan.legs.iter().all(Leg::counts_only_steps)) {
        // Chunks without steps are skipped, so this one names its traces whatever the filters say of their pieces.
        split.clear();
        for ordinal in ctx.traces_of_rows(&ctx.step_rows(&RowSet::full(ctx.rows))?)?.iter() {
            let trace = ctx.trace_id(ordinal)?;
            if is_split(&trace) {
                split.insert(trace, (ctx.trace_starts()?[ordinal as usize], Marks::ALL));
            }
        }
    }
    found.held_bytes = found.partial.held_bytes();
    budget.hold(found.held_bytes)?;
    found.split = split
        .into_iter()
        .map(|(trace_id, (start_unix_nanos, marks))| SplitCandidate {
            marks,
            trace_id,
            start_unix_nanos,
        })
        .collect();
    Ok(found)
}

fn weights_of(ctx: &Context<'_>, plan: &MetricsPlan) -> Result<RowWeights> {
    match plan.extrapolates {
        true => ctx.chunk.weights(Reuse::Likely),
        false => Ok(RowWeights::default()),
    }
}

/// Charges the weights of the rows that are about to be counted; a row with several values is listed for each.
fn spend_weights(ctx: &Context<'_>, weights: &RowWeights, rows: impl Iterator<Item = u32>) -> Result<()> {
    match weights.is_unweighted() {
        true => Ok(()),
        false => ctx
            .budget
            .spend_weight(rows.map(|row| u128::from(weights.of(row))).sum()),
    }
}

/// The ordinals of the split traces. They are all that matters in a chunk whose metadata rules out its whole traces.
fn split_traces(ctx: &Context<'_>, is_split: &dyn Fn(&TraceId) -> bool) -> Result<RowSet> {
    let ids = ctx.traces()?.ids;
    Ok(RowSet::from_fn(ids.len(), |ordinal| is_split(&ids[ordinal])))
}

/// The columns needed to select rows, plus those for measuring if every span is selected.
fn expected_first(ctx: &Context<'_>, plan: &MetricsPlan, traces: bool, origin: Option<&Origin>) -> ExpectedReads {
    let mut expected = ExpectedReads {
        traces,
        ..ExpectedReads::default()
    };
    if !plan.intervals.window().covers(&ctx.chunk.time_range()) {
        expect_starts(plan, &mut expected);
    }
    for leg in &plan.legs {
        match leg.spans.only_filter() {
            Some(Predicate::All) => expected.add(expected_of(ctx, plan, leg, origin)),
            _ => {
                // Otherwise the chunk is read only to name its split traces.
                let may_measure = leg.spans.may_match(ctx.chunk);
                expected.structure |= may_measure && leg.spans.needs_relations();
                let filters = leg.spans.first_filters().iter();
                filters.for_each(|filter| expected.filter(filter));
                if may_measure
                    && ctx.chunk.lists_resources()
                    && leg.spans.first_filters().iter().all(Predicate::is_decided_by_resources)
                {
                    expected.add(expected_of(ctx, plan, leg, origin));
                }
            }
        }
    }
    expected
}

/// The columns needed for measuring.
fn expected_of(ctx: &Context<'_>, plan: &MetricsPlan, leg: &Leg, origin: Option<&Origin>) -> ExpectedReads {
    let mut expected = ExpectedReads::default();
    if let Some(selection) = &leg.selection {
        expected.filter(selection);
        return expected;
    }
    if plan.exemplars > 0 && origin.is_none() {
        expected.add(exemplars::expected(ctx.chunk));
    }
    if only_interval(ctx, &plan.intervals).is_none() {
        expect_starts(plan, &mut expected);
    }
    expected.fields(&leg.first.by);
    expected.fields(leg.measured.iter().flat_map(|program| &program.fields));
    expected
}

fn expect_starts(plan: &MetricsPlan, expected: &mut ExpectedReads) {
    match plan.intervals.are_of_whole_seconds() {
        true => expected.seconds = true,
        false => expected.column(ColumnRef::Start),
    }
}

/// Rows of `within` whose span was seen in another chunk before.
fn seen_before(ctx: &Context<'_>, elsewhere: &SplitTraceTest<'_>, within: &RowSet) -> Result<RowSet> {
    let traces = ctx.traces()?;
    let split: Vec<bool> = traces.ids.iter().map(elsewhere.is_split).collect();
    let mut seen = RowSet::empty(ctx.rows);
    if !split.contains(&true) {
        return Ok(seen);
    }
    let mut rows = RowSet::from_values(traces.ordinals, |ordinal| split[ordinal as usize]);
    rows.intersect_with(within);
    let rows: Vec<u32> = rows.iter().collect();
    let (kinds, ids) = (
        ctx.columns_at(&ColumnRef::Kind, &rows)?,
        ctx.columns_at(&ColumnRef::SpanId, &rows)?,
    );
    let plain = |value| match value {
        Static::Int(kind) => kind,
        _ => 0,
    };
    // Fast path for the layout of blocks, a value in every row, since there may be very many rows.
    let dense_ids = match ids.first().map(|column| column.view()) {
        Some(view) if matches!(view.rows, Rows::All) => match view.values {
            Values::Fixed8(ids) => ids,
            _ => &[],
        },
        _ => &[],
    };
    let (dense_kinds, by_code): (&[u32], Vec<i64>) = match kinds.first().map(|column| column.view()) {
        Some(view) if matches!(view.rows, Rows::All) && kinds.len() == 1 => match view.values {
            Values::Dict { ids, dict } => {
                let of = |id| plain(dict_value(&dict, id, LogicalType::Plain));
                (ids, (0..dict.len()).map(of).collect())
            }
            _ => (&[], Vec::new()),
        },
        _ => (&[], Vec::new()),
    };
    let key = |row: u32| {
        let at = row as usize;
        let trace = traces.ids[traces.ordinals[at] as usize];
        let kind = match dense_kinds.get(at).and_then(|code| by_code.get(*code as usize)) {
            Some(kind) => *kind,
            None => plain(row_values(&kinds, row, LogicalType::Plain)),
        };
        let id = match dense_ids.get(at) {
            Some(id) => *id,
            None => crate::engine::search::span_id(&ids, row).0,
        };
        (trace, SpanId(id), kind)
    };
    for rows in rows.chunks(BATCH) {
        ctx.budget.check()?;
        let keys: Vec<SpanKey> = rows.iter().map(|row| key(*row)).collect();
        let first = (elsewhere.are_first)(&keys).into_iter();
        let again = rows.iter().zip(first).filter(|(_, is_first)| !is_first);
        again.for_each(|(row, _)| seen.insert(*row));
    }
    Ok(seen)
}

fn rows_in_time(ctx: &Context<'_>, plan: &MetricsPlan) -> Result<RowSet> {
    let window = plan.intervals.window();
    let range = ctx.chunk.time_range();
    if window.covers(&range) {
        return Ok(RowSet::full(ctx.rows));
    }
    if !window.overlaps(&range) {
        return Ok(RowSet::empty(ctx.rows));
    }
    let TimeRange {
        start_unix_nanos,
        end_unix_nanos,
    } = window;
    if let Some(seconds) = start_seconds(ctx, &plan.intervals, None)? {
        let inside = |(first, last): &(u64, u64)| start_unix_nanos <= *first && *last <= end_unix_nanos;
        let inside: Vec<bool> = seconds.bounds.iter().map(inside).collect();
        return Ok(RowSet::from_values(&seconds.rows, |at| inside[at as usize]));
    }
    let starts = ctx.starts()?;
    Ok(RowSet::from_values(starts.values(), |start| {
        let start = start.cast_unsigned();
        start_unix_nanos <= start && start <= end_unix_nanos
    }))
}

/// All spans of all spansets of the given traces.
fn rows_of_traces(ctx: &Context<'_>, run: &Run<'_, '_>, ordinals: Vec<u32>, in_time: &RowSet) -> Result<RowSet> {
    let mut rows = RowSet::empty(ctx.rows);
    for ordinal in ordinals {
        ctx.budget.check()?;
        let trace = ctx.run(ordinal)?;
        if !trace.iter().any(|row| in_time.contains(row)) {
            continue;
        }
        for set in run.trace(ordinal)? {
            set.positions.iter().for_each(|at| rows.insert(trace.row(*at)));
        }
    }
    Ok(rows)
}

/// How the measured value is read.
enum Measure<'p, 'c> {
    /// Nothing is measured, spans are counted.
    Nothing,
    Duration(Durations<'c>),
    Field(Runner<'p, 'c>),
}

/// Measures `rows` for the pipeline `at`, into the accumulator or else into `partial`.
fn measure(
    ctx: &Context<'_>,
    plan: &MetricsPlan,
    at: usize,
    rows: &RowSet,
    origin: Option<&Origin>,
    accumulator: Option<Target<'_>>,
    partial: &mut LegPartial,
) -> Result<()> {
    let leg = &plan.legs[at];
    if let (Function::Compare { window_unix_nanos, .. }, Some(selection)) = (&leg.first.function, &leg.selection) {
        let mut selected = filter(ctx, selection, rows)?;
        if let Some((from, to)) = window_unix_nanos {
            selected.intersect_with(&RowSet::from_values(ctx.starts()?.values(), |start| {
                *from <= start && start <= *to
            }));
        }
        let mut rows = rows.clone();
        match plan.only_side {
            None => {}
            Some(Side::Baseline) => rows.remove_all(&selected),
            Some(Side::Selection) => rows.intersect_with(&selected),
        }
        if !rows.is_empty() {
            let weights = weights_of(ctx, plan)?;
            spend_weights(ctx, &weights, rows.iter())?;
            partial.comparison = compare_rows(ctx, &rows, &selected, &plan.intervals, &weights)?;
        }
        return Ok(());
    }
    let weights = weights_of(ctx, plan)?;
    let few = rows.few(FEW_ROWS);
    let is_distinct = leg.first.function.counts_distinct_values();
    let source = match &leg.measured {
        None => Measure::Nothing,
        Some(program) if is_distinct => Measure::Field(Runner::new(ctx, program, &leg.spans.choices)?),
        Some(program) => match program.fields.first() {
            Some(Field {
                of_parent: false,
                name: Name::Intrinsic(Intrinsic::Duration, _),
            }) => Measure::Duration(Durations::OfSpans(ctx.durations_at(few.as_deref())?)),
            Some(Field {
                of_parent: false,
                name: Name::Intrinsic(Intrinsic::TraceDuration, _),
            }) => Measure::Duration(Durations::of_traces(ctx)?),
            _ => Measure::Field(Runner::new(ctx, program, &leg.spans.choices)?),
        },
    };
    let durations = match &source {
        Measure::Duration(durations) => Some(durations),
        Measure::Nothing | Measure::Field(_) => None,
    };
    let (groups, keys) = group_rows(ctx, &leg.spans.choices, &leg.first.by, (rows, few.as_deref()))?;
    let series_cells = SeriesCells::new(ctx, &plan.intervals, groups.by_row(), few.as_deref())?;
    let values = match &source {
        Measure::Field(runner) => Some(field_values(ctx, rows, runner, &leg.first.function)?),
        Measure::Nothing | Measure::Duration(_) => None,
    };
    match &values {
        Some((_, values)) => spend_weights(ctx, &weights, values.iter().map(|(row, _)| *row))?,
        None => spend_weights(ctx, &weights, rows.iter())?,
    }
    let counted = values.as_ref().map_or(rows, |(rows, _)| rows);
    // A row's exemplar value; computed for few rows.
    let shown = |row: u32| {
        Ok(match &source {
            Measure::Nothing => None,
            Measure::Field(_) if is_distinct => None,
            Measure::Duration(durations) => Some(durations.get(row).max(0) as f64 / 1e9),
            Measure::Field(runner) => runner
                .run(ctx, row)?
                .items()
                .iter()
                .find_map(|item| seconds(&item.spelled())),
        })
    };
    let hash_max = accumulator.map_or(u64::MAX, |(accumulator, block)| {
        accumulator.exemplar_hash_max(block, at)
    });
    let candidates = match plan.exemplars {
        0 => ExemplarCandidates::default(),
        _ if origin.is_some_and(|origin| *origin.hashes.start() > hash_max) => ExemplarCandidates::default(),
        most => exemplars::choose_candidates(ctx, most, origin, counted, &|row| series_cells.at(row), &shown)?,
    };
    let shape = Shape {
        rows: rows.len(),
        keys: &keys,
        range: series_cells.range(),
    };
    let add = |place: &mut Option<SeriesTally>| {
        let (tally, groups, full) = match place.take().map(|mut tally| (tally.admit(shape), tally)) {
            Some((Some(groups), tally)) => (tally, groups, None),
            former => {
                let (tally, groups) = SeriesTally::new(shape, &leg.first.function);
                (tally, groups, former.map(|(_, full)| full))
            }
        };
        let tally = place.insert(tally);
        for (row, value) in values.iter().flat_map(|(_, values)| values) {
            if let Some((group, index)) = series_cells.at(*row) {
                let slot = tally.slot(groups[group as usize], index);
                tally.add(slot, value, weights.of(*row));
            }
        }
        if values.is_none() {
            tally_spans(rows, &series_cells, (tally, &groups), durations, &weights);
        }
        tally.offer(candidates, &groups);
        full
    };
    ctx.budget.check()?;
    if let Some((accumulator, block)) = accumulator {
        return accumulator.tally(block, at, add);
    }
    let mut tally = None;
    add(&mut tally);
    *partial = tally
        .map(|tally| tally.finish(ctx.budget))
        .transpose()?
        .unwrap_or_default();
    Ok(())
}

/// Counts spans, and measures their durations if any are given.
fn tally_spans(
    rows: &RowSet,
    series_cells: &SeriesCells<'_, '_>,
    (tally, groups): (&mut SeriesTally, &[u32]),
    durations: Option<&Durations<'_>>,
    weights: &RowWeights,
) {
    let (first_slots, mut batch) = (series_cells.first_slots(tally), Batch::default());
    let mut nanos = Vec::new();
    for part in rows.batches() {
        part.list(&mut batch.rows);
        match &first_slots {
            Some(first_slots) => series_cells.slot_all(first_slots, groups, &mut batch),
            None => series_cells.slot(tally, groups, &mut batch),
        }
        tally.count(&batch, weights);
        if let Some(durations) = durations {
            durations.gather(&batch.rows, &mut nanos);
            tally.measure(&batch, &nanos, weights);
        }
    }
}

/// The rows in which a field has a value that the function can measure, and each value with its row.
fn field_values<'c>(
    ctx: &Context<'c>,
    rows: &RowSet,
    runner: &Runner<'_, 'c>,
    function: &Function,
) -> Result<(RowSet, Vec<(u32, Static)>)> {
    let (mut counted, mut values) = (RowSet::empty(ctx.rows), Vec::new());
    for (i, row) in rows.iter().enumerate() {
        if i % BATCH == 0 {
            ctx.budget.check()?;
        }
        for value in runner.run(ctx, row)?.items() {
            let takes_any = function.counts_distinct_values();
            let value = if takes_any {
                Cow::Borrowed(value)
            } else {
                value.spelled()
            };
            if takes_any || seconds(&value).is_some() {
                values.push((row, Static::clone(&value)));
                counted.insert(row);
            }
        }
    }
    Ok((counted, values))
}
