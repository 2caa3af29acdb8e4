//! Presents the rows of a batch to the [`counts::Counter`], in the order of their layout.

use std::convert::Infallible;
use std::sync::Arc;

use classifier::{Attribute, Classifier, Extent, NO_PARENT, Pass, Rules, Source, Span};
use counts::definitions::resource_keys;
use counts::{Breakdown, Counter, Counts, MINUTE_NANOS, Observation, TextPass, TextSource};
use hashbrown::HashMap;
use model::otlp::{attributes, members, span_field};
use model::ownership::resource_message;
use model::proto::Fields;
use model::table::read_owner;
use model::weight::RowWeights;
use model::{SpanId, ValueRef};

use crate::error::Result;
use crate::index::Failing;
use crate::order::{Group, Layout, bases};
use crate::rows::{RowsView, SparseView};

/// Field numbers of OTLP's `InstrumentationScope` and `Event`.
const SCOPE_NAME: u32 = 1;
const EVENT_TIME: u32 = 1;
const EVENT_NAME: u32 = 2;
const EVENT_ATTRIBUTES: u32 = 3;

#[derive(Debug)]
pub(super) struct RequestCounter {
    counter: Counter,
    resource_keys: Vec<&'static str>,
    /// The counter's numbers by the section's ids of resources, which every batch of a merge brings again.
    resources: HashMap<u32, u32>,
}

impl RequestCounter {
    pub(super) fn new(rules: Arc<Rules>) -> Self {
        Self {
            counter: Counter::new(Classifier::new(rules), &Breakdown::ALL),
            resource_keys: resource_keys().collect(),
            resources: HashMap::new(),
        }
    }

    /// `ids`: for each source, the section's ids of the resources that its laid-out rows have. `weights` are by position.
    pub(super) fn add(
        &mut self,
        sources: &[RowsView<'_>],
        ids: &[Vec<u32>],
        layout: &Layout,
        weights: &RowWeights,
    ) -> Result<Vec<Failing>> {
        let mut spans = vec![Span::default(); layout.rows()];
        let mut observations = vec![Observation::default(); layout.rows()];
        let positions_of = |(rows, base): (&RowsView<'_>, u32)| &layout.position[base as usize..][..rows.len()];
        let positions = Vec::from_iter(sources.iter().zip(bases(sources)).map(positions_of));
        for ((rows, ids), positions) in sources.iter().zip(ids).zip(&positions) {
            let mut names = vec![None; rows.names.len()];
            let mut libraries = vec![None; rows.scopes.len()];
            let mut resources = vec![None; ids.len()];
            for (row, &position) in positions.iter().enumerate() {
                let Some(span) = spans.get_mut(position as usize) else {
                    continue;
                };
                let name = rows.name[row] as usize;
                let scope = rows.scope[row] as usize;
                let owner = rows.resource[row] as usize;
                let resource = match &mut resources[owner] {
                    Some(known) => *known,
                    unknown => *unknown.insert(self.resource(ids[owner], rows.resources.get(owner))?),
                };
                let distance = layout.pdelta[position as usize];
                let has_ended = !rows.completion(row).is_part();
                *span = Span {
                    parent: if distance == 0 { NO_PARENT } else { position - distance },
                    service: self.counter.service_of(resource),
                    name: *names[name].get_or_insert_with(|| self.counter.classifier.name(rows.names.get(name))),
                    library: *libraries[scope]
                        .get_or_insert_with(|| self.counter.classifier.library(scope_name(rows.scopes.get(scope)))),
                    start_unix_nanos: rows.start[row],
                    duration_nanos: if has_ended {
                        rows.duration[row].max(0).cast_unsigned()
                    } else {
                        u64::MAX
                    },
                    kind: rows.kind[row],
                    status: rows.status[row].saturating_sub(1),
                    is_root: distance == 0 && rows.parent_span_id[row] == [0; 8],
                    ..Span::default()
                };
                let time = has_ended.then_some((rows.start[row] / MINUTE_NANOS) as u32);
                observations[position as usize] = Observation {
                    span: SpanId(rows.span_id[row]),
                    resource,
                    time,
                    weight: weights.of(position),
                    ..Observation::default()
                };
            }
            for row in rows.links.rows {
                if let Some(span) = spans.get_mut(positions[*row as usize] as usize) {
                    span.has_links = true;
                }
            }
        }
        for (slot, trace) in layout.traces.iter().zip(0..) {
            let of_trace = spans.iter_mut().take(slot.end as usize).skip(slot.start as usize);
            of_trace.for_each(|span| span.trace = trace);
            let observed = observations
                .iter_mut()
                .take(slot.end as usize)
                .skip(slot.start as usize);
            observed.for_each(|observation| observation.trace = slot.id);
        }
        let Ok(()) = self.counter.classifier.read(&mut spans, Extent::All, |pass| {
            give_attributes(pass, sources, &positions);
            Ok::<_, Infallible>(())
        });
        let Ok(()) = self.counter.count(&spans, &observations, |pass| {
            for (rows, positions) in sources.iter().zip(&positions) {
                give_texts(pass, rows, positions);
            }
            Ok::<_, Infallible>(())
        });
        let of_group = |group: &Group| {
            let pieces = layout
                .traces_of(group)
                .iter()
                .map(|slot| slot.start.max(group.start) as usize..slot.end.min(group.end) as usize);
            pieces
                .map(|positions| self.failing(&spans[positions]))
                .max()
                .unwrap_or_default()
        };
        Ok(layout.groups.iter().map(of_group).collect())
    }

    fn failing(&self, trace: &[Span]) -> Failing {
        if !trace.iter().any(|span| span.may_fail(self.counter.classifier.rules())) {
            Failing::None
        } else if trace.iter().any(|span| span.status == classifier::ERROR) {
            Failing::WithErrorStatus
        } else {
            Failing::Any
        }
    }

    fn resource(&mut self, id: u32, blob: &[u8]) -> Result<u32> {
        if let Some(known) = self.resources.get(&id) {
            return Ok(*known);
        }
        let mut values = vec![None; self.resource_keys.len()];
        for (key, value) in attributes(resource_message(blob)?, 1).map_while(Result::ok) {
            if let Some(at) = self.resource_keys.iter().position(|wanted| wanted.as_bytes() == key) {
                values[at].get_or_insert(ValueRef::from_any_value(value).unwrap_or(ValueRef::Raw(value)));
            }
        }
        let number = self.counter.resource(&values);
        self.resources.insert(id, number);
        Ok(number)
    }

    pub(super) fn text_bytes(&self) -> usize {
        self.counter.text_bytes()
    }

    pub(super) fn rules(&self) -> Arc<Rules> {
        Arc::clone(self.counter.classifier.rules())
    }

    pub(super) fn finish(self) -> Counts {
        self.counter.counts()
    }
}

/// `positions`: for each source, those of its rows.
fn give_attributes(pass: &mut Pass<'_>, sources: &[RowsView<'_>], positions: &[&[u32]]) {
    let mut by_key = HashMap::<&[u8], Vec<Attribute<'_>>>::new();
    if sources.iter().any(|rows| !rows.overflow.rows.is_empty()) {
        for attribute in pass.attributes() {
            if let Source::Span(key) = attribute.source {
                by_key.entry(key.as_bytes()).or_default().push(*attribute);
            }
        }
    }
    for (rows, positions) in sources.iter().zip(positions) {
        for (position, overflow) in by_position(rows.overflow, positions) {
            if !pass.concerns(position) {
                continue;
            }
            for (key, value) in attributes(overflow, span_field::ATTRIBUTES).map_while(Result::ok) {
                if let Some(of_key) = by_key.get(key)
                    && let Ok(value) = ValueRef::from_any_value(value)
                {
                    of_key
                        .iter()
                        .for_each(|attribute| pass.value(position, *attribute, value));
                }
            }
        }
        for attribute in pass.attributes() {
            give_column(pass, *attribute, rows, positions);
        }
    }
}

fn give_column(pass: &mut Pass<'_>, attribute: Attribute<'_>, rows: &RowsView<'_>, positions: &[u32]) {
    match attribute.source {
        Source::Span(key) => {
            for one in rows.attributes.iter().filter(|one| one.key == key.as_bytes()) {
                pass.column(positions, attribute, one.column);
            }
        }
        Source::StatusMessage => {
            for (position, message) in by_position(rows.status_message, positions) {
                pass.value(position, attribute, ValueRef::String(message));
            }
        }
        Source::Event(_) | Source::EventName | Source::EventTime => {
            for (position, events) in by_position(rows.events, positions) {
                if !pass.matters(attribute, position) {
                    continue;
                }
                for event in members(events, span_field::EVENTS).map_while(Result::ok) {
                    if let Some(value) = event_value(event, attribute.source, pass.start_unix_nanos(position)) {
                        pass.value(position, attribute, value);
                    }
                }
            }
        }
    }
}

fn give_texts(pass: &mut TextPass<'_>, rows: &RowsView<'_>, positions: &[u32]) {
    match pass.source {
        TextSource::Span(wanted) => {
            for one in rows.attributes.iter().filter(|one| one.key == wanted.as_bytes()) {
                pass.column(positions, one.column);
            }
            for (position, overflow) in by_position(rows.overflow, positions) {
                if pass.wants(position)
                    && let Some(value) = attribute_in(overflow, span_field::ATTRIBUTES, wanted)
                {
                    pass.value(position, value);
                }
            }
        }
        TextSource::StatusMessage => {
            for (position, message) in by_position(rows.status_message, positions) {
                pass.value(position, ValueRef::String(message));
            }
        }
        TextSource::Event(wanted) => {
            for (position, events) in by_position(rows.events, positions) {
                if !pass.wants(position) {
                    continue;
                }
                let events = members(events, span_field::EVENTS).map_while(Result::ok);
                for value in events.filter_map(|event| attribute_in(event, EVENT_ATTRIBUTES, wanted)) {
                    pass.value(position, value);
                }
            }
        }
    }
}

/// The value of a key among the attributes in one field of a message.
fn attribute_in<'m>(message: &'m [u8], field: u32, wanted: &str) -> Option<ValueRef<'m>> {
    let (_, value) = attributes(message, field)
        .map_while(Result::ok)
        .find(|(key, _)| *key == wanted.as_bytes())?;
    ValueRef::from_any_value(value).ok()
}

/// The values of a column, with the positions of their rows.
fn by_position<'v>(column: SparseView<'v>, positions: &[u32]) -> impl Iterator<Item = (u32, &'v [u8])> {
    let positions = column.rows.iter().map(|row| positions[*row as usize]);
    positions.zip(column.text.iter())
}

fn scope_name(blob: &[u8]) -> &[u8] {
    let message = read_owner(blob)
        .ok()
        .and_then(|(message, _)| message)
        .unwrap_or_default();
    members(message, SCOPE_NAME)
        .map_while(Result::ok)
        .last()
        .unwrap_or_default()
}

fn event_value<'e>(event: &'e [u8], source: Source<'_>, start_unix_nanos: u64) -> Option<ValueRef<'e>> {
    match source {
        Source::Event(wanted) => attribute_in(event, EVENT_ATTRIBUTES, wanted),
        Source::EventName => members(event, EVENT_NAME).last()?.ok().map(ValueRef::String),
        Source::EventTime => {
            let mut fields = Fields::new(event);
            let time = std::iter::from_fn(|| fields.next_field().ok()?).find(|field| field.number == EVENT_TIME)?;
            Some(ValueRef::Int(
                time.fixed64().ok()?.wrapping_sub(start_unix_nanos).cast_signed(),
            ))
        }
        Source::Span(_) | Source::StatusMessage => None,
    }
}
