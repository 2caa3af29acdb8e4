//! Counts from a scan: presents a chunk to the [`counts::Counter`], and encodes plans and results for other nodes.

use std::sync::Arc;

use classifier::{CLIENT, Classifier, SERVER};
use counts::definitions::resource_keys;
use counts::{
    Breakdown, Counter, Counts, ExactSteps, Observation, Plan, RulesId, ScanPolicy, Table, TextPass, TextSource,
};
use model::{ByteReader, Scope, SpanId, TraceId};

use crate::budget::{Budget, Reservation};
use crate::classification::{ClassifierInput, ROW_BYTES, values_of};
use crate::codec::{Codec, Malformed};
use crate::error::Result;
use crate::source::{Chunk, ColumnRef, TimeRange};
use crate::trace_reader::{NONE, TraceReader};
use crate::value::Static;
use crate::{SearchPlan, impl_codec};

/// A query for counts.
#[derive(Debug, Clone)]
pub struct CountsPlan {
    pub plan: Plan,
    /// Only the spans that this search returns count, and the client spans that they answer. Needs [`Plan::exact`].
    pub filter: Option<Arc<SearchPlan>>,
}

impl CountsPlan {
    /// False only if the metadata of a chunk of whole traces shows that none of its spans counts.
    pub fn may_match(&self, chunk: &dyn Chunk) -> bool {
        self.filter.as_ref().is_none_or(|filter| filter.may_match(chunk, false))
    }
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
    let mut counter = Counter::new(Classifier::new(budget.rules()), &plan.plan.breakdowns);
    let split = count_into(&mut counter, chunk, plan, is_split, budget)?;
    Ok((counter.counts(), split))
}

/// [`count`] into a counter, by its rules and for its tables. After an error it has some of the chunk's spans.
pub fn count_into(
    counter: &mut Counter,
    chunk: &dyn Chunk,
    CountsPlan { plan, filter }: &CountsPlan,
    is_split: &dyn Fn(&TraceId) -> bool,
    budget: &Budget,
) -> Result<Vec<TraceId>> {
    budget.spend_spans(chunk.row_count())?;
    let held = budget.reserve(chunk.row_count() * ROW_BYTES)?;
    let reader = TraceReader::new(chunk, budget);
    let rules = Arc::clone(counter.classifier.rules());
    let breakdowns = counter.breakdowns();
    let extent = Breakdown::extent(&breakdowns);
    let has_examples = breakdowns.iter().any(|breakdown| breakdown.is_detailed());
    let mut columns = vec![ColumnRef::TraceState];
    columns.extend(has_examples.then_some(ColumnRef::SpanId));
    let attributes = reader.expect_attributes(&rules, extent, columns)?;
    let resources = reader.resources(&Vec::from_iter(resource_keys().map(Arc::from)))?;
    let may_count = Vec::from_iter(resources.values.iter().map(|values| may_count(plan, &values[0])));
    let traces = reader.traces()?;
    let starts = reader.numbers(&ColumnRef::Start)?;
    let mut rows = Vec::from_iter(0..chunk.row_count() as u32);
    reader.retain_finished(&mut rows)?;
    let mut steps = vec![None; starts.len()];
    let mut is_wanted = vec![false; traces.ids.len()];
    for row in rows.iter().map(|row| *row as usize) {
        steps[row] = plan.step_at(starts[row]);
        is_wanted[traces.ordinals[row] as usize] |= steps[row].is_some() && may_count[resources.of_row[row] as usize];
    }
    let mut whole = Vec::new();
    let mut split = Vec::new();
    for (ordinal, trace) in (0..)
        .zip(traces.ids)
        .filter(|(ordinal, _)| is_wanted[*ordinal as usize])
    {
        match is_split(trace) {
            true => split.push(*trace),
            false => whole.push(ordinal),
        }
    }

    let numbers = Vec::from_iter(
        resources
            .values
            .iter()
            .map(|values| counter.resource(&values_of(values))),
    );
    let service_of_row = Vec::from_iter(
        resources
            .of_row
            .iter()
            .map(|resource| counter.service_of(numbers[*resource as usize])),
    );
    let presented = reader.present(&mut counter.classifier, &whole, &service_of_row, extent, &attributes)?;
    let matches = filter.as_ref().map(|filter| reader.matches(filter)).transpose()?;
    let is_selected = matches.map(|matches| with_callers(&matches, &presented));
    rows.retain(|row| presented.positions[*row as usize] != NONE);
    let weights = reader.weights()?;
    let mut observations = vec![Observation::default(); presented.spans.len()];
    for row in rows.iter().map(|row| *row as usize) {
        let position = presented.positions[row] as usize;
        observations[position] = Observation {
            span: match has_examples {
                true => reader.span_id(row as u32)?,
                false => SpanId::default(),
            },
            trace: traces.ids[traces.ordinals[row] as usize],
            resource: numbers[resources.of_row[row] as usize],
            time: steps[row].filter(|_| is_selected.as_ref().is_none_or(|is_selected| is_selected[position])),
            weight: weights.of(row as u32),
        };
    }
    let present = match has_examples {
        true => chunk.possible_attribute_keys(Scope::Span)?,
        false => Default::default(),
    };
    counter.count(&presented.spans, &observations, |pass| match pass.source {
        TextSource::Span(key) if present.binary_search_by(|present| (**present).cmp(key)).is_err() => Ok(()),
        _ => give_texts(&reader, &presented.positions, pass, &held),
    })?;
    Ok(split)
}

/// Charges the copied texts to `held`, and as much again for the fingerprints that will be made of them.
fn give_texts(reader: &TraceReader<'_>, positions: &[u32], pass: &mut TextPass<'_>, held: &Reservation) -> Result<()> {
    let column = match pass.source {
        TextSource::Span(key) => ColumnRef::Attribute(Scope::Span, key.into()),
        TextSource::Event(key) => ColumnRef::Attribute(Scope::Event, key.into()),
        TextSource::StatusMessage => ColumnRef::StatusMessage,
    };
    let wanted = (0..).zip(positions).filter(|(_, position)| pass.wants(**position));
    let rows = Vec::from_iter(wanted.map(|(row, _)| row));
    if !rows.is_empty() {
        for column in reader.read_at(&column, &rows)?.iter() {
            let bytes_before = pass.heap_bytes();
            pass.column(positions, column.view());
            held.grow(2 * pass.heap_bytes().saturating_sub(bytes_before))?;
        }
    }
    Ok(())
}

/// False only if the plan counts no span with this `service.name`. One that is too long counts as empty, and a number as its digits.
fn may_count(plan: &Plan, name: &Static) -> bool {
    let is_own = |service: &str| service.is_empty() || !matches!(name, Static::Str(name) if **name != *service);
    plan.breakdowns
        .iter()
        .any(|breakdown| plan.service_in(*breakdown).is_none_or(is_own))
}

/// By position: whether the span matches, or is the client span of a server span that does. `matches` is by row.
fn with_callers(matches: &[bool], ClassifierInput { spans, positions }: &ClassifierInput) -> Vec<bool> {
    let mut is_selected = vec![false; spans.len()];
    for (position, _) in positions
        .iter()
        .zip(matches)
        .filter(|(position, is_match)| **is_match && **position != NONE)
    {
        let span = &spans[*position as usize];
        is_selected[*position as usize] = true;
        if span.kind == SERVER
            && spans
                .get(span.parent as usize)
                .is_some_and(|parent| parent.kind == CLIENT)
        {
            is_selected[span.parent as usize] = true;
        }
    }
    is_selected
}

impl_codec! {
    CountsPlan { plan, filter }
    ExactSteps { start_unix_nanos, end_unix_nanos, step_nanos }
}

impl Codec for Counts {
    fn write(&self, out: &mut Vec<u8>) {
        Breakdown::ALL.iter().for_each(|one| self[*one].write(out));
        self.is_lossy.write(out);
        self.rules.write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        let mut counts = Self::default();
        for breakdown in Breakdown::ALL {
            counts[breakdown] = Codec::read(from)?;
        }
        counts.is_lossy = Codec::read(from)?;
        counts.rules = Codec::read(from)?;
        Ok(counts)
    }
}

impl Codec for Plan {
    fn write(&self, out: &mut Vec<u8>) {
        self.start_minute.write(out);
        self.step_minutes.write(out);
        self.steps.write(out);
        self.exact.write(out);
        self.breakdowns.write(out);
        self.service.write(out);
        self.environment.write(out);
        self.peers.write(out);
        self.needs_same_rules.write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        Ok(Self {
            start_minute: Codec::read(from)?,
            step_minutes: Codec::read(from)?,
            steps: Codec::read(from)?,
            exact: Codec::read(from)?,
            breakdowns: Codec::read(from)?,
            service: Codec::read(from)?,
            environment: Codec::read(from)?,
            peers: Codec::read(from)?,
            needs_same_rules: Codec::read(from)?,
            merges_error_sites: false,
            scanning: ScanPolicy::Usual,
        })
    }
}

impl Codec for RulesId {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn read(from: &mut &[u8]) -> Result<Self, Malformed> {
        u64::read(from).map(Self)
    }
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
