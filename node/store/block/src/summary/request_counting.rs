//! Presents the rows of a batch to the [`counts::Counter`], in the order of their layout.

use counts::definitions::resource_keys;
use counts::{Attribute, Breakdown, Counter, Counts, MINUTE_NANOS, NO_PARENT, Span};
use hashbrown::HashMap;
use model::ValueRef;
use model::otlp::{attributes, span_field};
use model::ownership::resource_message;
use model::weight::{ONE, of_trace_state};

use crate::error::Result;
use crate::order::{Layout, bases};
use crate::rows::RowsView;

#[derive(Debug)]
pub(super) struct RequestCounter {
    counter: Counter,
    resource_keys: Vec<&'static str>,
    /// The counter's numbers by the section's ids of resources, which every batch of a merge brings again.
    resources: HashMap<u32, u32>,
}

impl Default for RequestCounter {
    fn default() -> Self {
        Self {
            counter: Counter::new(&Breakdown::ALL),
            resource_keys: resource_keys().collect(),
            resources: HashMap::new(),
        }
    }
}

impl RequestCounter {
    /// `ids`: for each source, the section's ids of the resources that its laid-out rows have.
    pub(super) fn add(&mut self, sources: &[RowsView<'_>], ids: &[Vec<u32>], layout: &Layout) -> Result<()> {
        let (mut spans, wanted) = (vec![Span::default(); layout.rows()], Attribute::of(&Breakdown::ALL));
        for ((rows, ids), base) in sources.iter().zip(ids).zip(bases(sources)) {
            let positions = &layout.position[base as usize..][..rows.len()];
            let (mut names, mut resources) = (vec![None; rows.names.len()], vec![None; ids.len()]);
            for (row, &position) in positions.iter().enumerate() {
                let Some(span) = spans.get_mut(position as usize) else {
                    continue;
                };
                let (name, resource) = (rows.name[row] as usize, rows.resource[row] as usize);
                let distance = layout.pdelta[position as usize];
                *span = Span {
                    parent: if distance == 0 { NO_PARENT } else { position - distance },
                    resource: match &mut resources[resource] {
                        Some(known) => *known,
                        unknown => *unknown.insert(self.resource(ids[resource], rows.resources.get(resource))?),
                    },
                    name: *names[name].get_or_insert_with(|| self.counter.text(rows.names.get(name))),
                    time: (rows.start[row] / MINUTE_NANOS) as u32,
                    duration_nanos: rows.duration[row],
                    weight: ONE,
                    kind: rows.kind[row],
                    status: rows.status[row].saturating_sub(1),
                    is_root: distance == 0 && rows.parent_span_id[row] == [0; 8],
                    is_counted: !rows.completion(row).is_part(),
                    ..Span::default()
                };
            }
            self.add_sparse_columns(rows, positions, &wanted, &mut spans);
        }
        self.counter.count(spans);
        Ok(())
    }

    fn add_sparse_columns(&mut self, rows: &RowsView<'_>, positions: &[u32], wanted: &[Attribute], spans: &mut [Span]) {
        let position = |row: u32| positions[row as usize] as usize;
        for (row, weight) in weights(rows) {
            if let Some(span) = spans.get_mut(position(row)) {
                span.weight = weight;
            }
        }
        for row in rows.links.rows {
            if let Some(span) = spans.get_mut(position(*row)) {
                span.has_links = true;
            }
        }
        for attribute in wanted {
            for one in rows.attributes.iter().filter(|one| one.key == attribute.key.as_bytes()) {
                self.counter.column(spans, positions, *attribute, one.column);
            }
        }
        let mut has_initial = [false; 256];
        for attribute in wanted {
            has_initial[usize::from(attribute.key.as_bytes()[0])] = true;
        }
        for (row, tail) in rows.tail.rows.iter().zip(rows.tail.text.iter()) {
            let Some(span) = spans.get_mut(position(*row)) else {
                continue;
            };
            for (key, value) in attributes(tail, span_field::ATTRIBUTES).map_while(Result::ok) {
                if key.first().is_some_and(|initial| has_initial[usize::from(*initial)])
                    && let Some(attribute) = wanted.iter().find(|attribute| attribute.key.as_bytes() == key)
                    && let Ok(value) = ValueRef::from_any_value(value)
                {
                    self.counter.value(span, *attribute, value);
                }
            }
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

    pub(super) fn text_count(&self) -> usize {
        self.counter.text_count()
    }

    pub(super) fn finish(self) -> Counts {
        self.counter.finish()
    }
}

/// The sampling weights of the rows that have a `tracestate`. Neighbours mostly have the same one, which is parsed once.
pub(super) fn weights(rows: &RowsView<'_>) -> impl Iterator<Item = (u32, u64)> {
    let mut last = (&[][..], ONE);
    rows.trace_state
        .rows
        .iter()
        .zip(rows.trace_state.text.iter())
        .map(move |(row, state)| {
            if state != last.0 {
                last = (state, of_trace_state(state).unwrap_or(ONE));
            }
            (*row, last.1)
        })
}
