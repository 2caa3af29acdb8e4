//! Counts of requests and calls from a scan: presents a chunk to the [`counts::Counter`], and encodes plans and results for other nodes.

use std::sync::Arc;

use counts::definitions::{CLIENT, CONSUMER, SERVER, resource_keys};
use counts::{Attribute, Breakdown, Counter, Counts, ExactSteps, Plan, Span, Table};
use model::weight::{ONE, of_trace_state};
use model::{ByteReader, Scope, TraceId, ValueRef};

use crate::budget::Budget;
use crate::codec::{Codec, Malformed};
use crate::error::Result;
use crate::source::{Chunk, ColumnRef, Expected, TimeRange};
use crate::trace_reader::{NONE, TraceReader};
use crate::value::Static;
use crate::{SearchPlan, impl_codec};

/// The working memory for each row of a chunk.
const ROW_BYTES: usize = 128;

/// A query for counts.
#[derive(Debug, Clone)]
pub struct CountsPlan {
    pub plan: Plan,
    /// Only the spans that this search returns count, and the client spans that they answer. Needs [`Plan::exact`].
    pub filter: Option<Arc<SearchPlan>>,
}

/// The starts of a plan's spans.
pub fn window(plan: &Plan) -> TimeRange {
    let (start_unix_nanos, end_unix_nanos) = plan.unix_nanos().into_inner();
    TimeRange {
        start_unix_nanos,
        end_unix_nanos,
    }
}

/// Counts a chunk by the plan's steps, for [`Plan::add_steps`]. Leaves out the split traces, and returns those with a span in a step.
///
/// Errors: as [`crate::search_chunk`].
pub fn count(
    chunk: &dyn Chunk,
    plan: &CountsPlan,
    is_split: &dyn Fn(&TraceId) -> bool,
    budget: &Budget,
) -> Result<(Counts, Vec<TraceId>)> {
    budget.spend_spans(chunk.row_count())?;
    budget.hold(chunk.row_count() * ROW_BYTES)?;
    let counted = count_rows(chunk, plan, is_split, budget);
    budget.release(chunk.row_count() * ROW_BYTES);
    counted
}

fn count_rows(
    chunk: &dyn Chunk,
    CountsPlan { plan, filter }: &CountsPlan,
    is_split: &dyn Fn(&TraceId) -> bool,
    budget: &Budget,
) -> Result<(Counts, Vec<TraceId>)> {
    use ColumnRef::{Duration, Kind, LinkSpanId, Name, Start, Status, TraceState};
    let (keys, mut attributes) = (
        Vec::from_iter(resource_keys().map(Arc::from)),
        Attribute::of(&plan.breakdowns),
    );
    if plan.breakdowns.contains(&Breakdown::Calls) {
        // Each absent key would cost a pass over the attributes that have no column.
        let present = chunk.possible_attribute_keys(Scope::Span)?;
        attributes.retain(|one| present.binary_search_by(|key| (**key).cmp(one.key)).is_ok());
    }
    let column_of = |attribute: &Attribute| ColumnRef::Attribute(Scope::Span, attribute.key.into());
    let mut columns = vec![
        Start,
        Duration,
        Kind,
        Status,
        Name,
        TraceState,
        ColumnRef::Attribute(Scope::Resource, Arc::clone(&keys[0])),
    ];
    // URLs are large, and mostly not needed.
    columns.extend(
        attributes
            .iter()
            .filter(|one| !conventions::URL.contains(&one.key))
            .map(column_of),
    );
    chunk.expect(&Expected {
        columns,
        traces: true,
        structure: true,
        ..Expected::default()
    })?;

    let (reader, mut counter) = (TraceReader::new(chunk, budget), Counter::new(&plan.breakdowns));
    let mut rows = Vec::from_iter(0..chunk.row_count() as u32);
    let (resources, names) = (reader.resources(&keys)?, reader.group(&[Name], &rows)?);
    let numbers = resources
        .values
        .iter()
        .map(|values| counter.resource(&Vec::from_iter(values.iter().map(value_of))));
    let resource_numbers = Vec::from_iter(numbers);
    let name_numbers = Vec::from_iter(names.values.iter().map(|name| counter.text(text_of(&name[0]))));
    let states = reader.group(&[TraceState], &rows)?;
    let weights = Vec::from_iter(
        states
            .values
            .iter()
            .map(|state| of_trace_state(text_of(&state[0])).unwrap_or(ONE)),
    );
    let (starts, durations) = (reader.numbers(&Start)?, reader.numbers(&Duration)?);
    let (kinds, statuses) = (reader.numbers(&Kind)?, reader.numbers(&Status)?);

    let (mut spans, mut positions) = (Vec::with_capacity(rows.len()), vec![NONE; rows.len()]);
    let (traces, mut steps) = (reader.traces()?, vec![None; rows.len()]);
    let (mut is_wanted, mut split, mut nodes) = (vec![false; traces.ids.len()], Vec::new(), Vec::new());
    reader.retain_finished(&mut rows)?;
    let matches = filter.as_ref().map(|filter| reader.matches(filter)).transpose()?;
    // A name that is too long counts as empty, and a number as its digits.
    let may_count = Vec::from_iter(resources.values.iter().map(|values| {
        let is_own =
            |service: &str| service.is_empty() || !matches!(&values[0], Static::Str(name) if **name != *service);
        plan.breakdowns
            .iter()
            .any(|breakdown| plan.service_in(*breakdown).is_none_or(is_own))
    }));
    for row in rows.iter().map(|row| *row as usize) {
        steps[row] = plan.step_at(starts[row]);
        is_wanted[traces.ordinals[row] as usize] |= steps[row].is_some() && may_count[resources.of_row[row] as usize];
    }
    for (ordinal, trace) in (0..)
        .zip(traces.ids)
        .filter(|(ordinal, _)| is_wanted[*ordinal as usize])
    {
        if is_split(trace) {
            split.push(*trace);
            continue;
        }
        reader.tree(ordinal, &mut nodes)?;
        let first = spans.len() as u32;
        for node in &nodes {
            let row = node.row as usize;
            positions[row] = spans.len() as u32;
            let is_match = matches.as_ref().is_none_or(|matches| matches[row]);
            if let Some(parent) = nodes
                .get(node.parent as usize)
                .filter(|_| is_match && kinds[row] == u64::from(SERVER))
            {
                let caller: &mut Span = &mut spans[(first + node.parent) as usize];
                caller.is_counted |= caller.kind == CLIENT && steps[parent.row as usize].is_some();
            }
            spans.push(Span {
                parent: if node.parent == NONE {
                    counts::NO_PARENT
                } else {
                    first + node.parent
                },
                resource: resource_numbers[resources.of_row[row] as usize],
                name: name_numbers[names.of_row[row] as usize],
                time: steps[row].unwrap_or(0),
                duration_nanos: durations[row].cast_signed(),
                weight: weights[states.of_row[row] as usize],
                kind: kinds[row] as u8,
                status: statuses[row] as u8,
                is_root: node.parent == NONE && reader.is_root(node.row)?,
                is_counted: is_match && steps[row].is_some(),
                ..Span::default()
            });
        }
    }
    for attribute in attributes {
        if spans.iter().any(|span| attribute.matters_to(span)) {
            for column in reader.read(&column_of(&attribute))?.iter() {
                counter.column(&mut spans, &positions, attribute, column.view());
            }
        }
    }
    rows.retain(|row| {
        spans
            .get(positions[*row as usize] as usize)
            .is_some_and(|span| span.kind == CONSUMER)
    });
    if plan.breakdowns.contains(&Breakdown::Calls) && !rows.is_empty() {
        reader.values(&LinkSpanId, &rows, &mut |row, _| {
            spans[positions[row as usize] as usize].has_links = true
        })?;
    }
    counter.count(spans);
    Ok((counter.finish(), split))
}

fn value_of(value: &Static) -> Option<ValueRef<'_>> {
    match value {
        Static::Nil => None,
        Static::Str(text) => Some(ValueRef::String(text.as_bytes())),
        Static::Int(number) => Some(ValueRef::Int(*number)),
        _ => Some(ValueRef::Raw(&[])),
    }
}

fn text_of(value: &Static) -> &[u8] {
    match value {
        Static::Str(text) => text.as_bytes(),
        _ => &[],
    }
}

impl_codec! {
    CountsPlan { plan, filter }
    Plan { start_minute, step_minutes, steps, exact, breakdowns, service, environment }
    ExactSteps { start_unix_nanos, end_unix_nanos, step_nanos }
    Counts { tables, is_lossy }
}

impl Codec for Breakdown {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        Self::ALL.get(usize::from(u8::read(from)?)).copied().ok_or(Malformed)
    }
}

impl Codec for Table {
    fn write(&self, out: &mut Vec<u8>) {
        self.encode(|_| true, out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let mut reader = ByteReader::new(from);
        let table = Self::decode(&mut reader).ok_or(Malformed)?;
        *from = reader.rest();
        Ok(table)
    }
}
