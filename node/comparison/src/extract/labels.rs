//! The facts that a request has or lacks: errors, attribute values, its route and the place where it ran.

use std::sync::Arc;

use conventions::{ERROR_MESSAGE, ERROR_TYPE, ROUTE, is_generic_name};
use model::Scope;
use query::Result;
use query::field::Field;
use query::source::{ColumnRef, Expected};
use query::trace_reader::Groups;
use query::value::Static;

use super::measure::{STATUS_ERROR, columns, is_call, of_span, target};
use super::{Extraction, Grain};
use crate::facts::{Fact, Measure, PLACES, TEXT_BYTES_MAX, first_text, text};

/// The maximum number of span attributes, and of resource attributes, that a selection reads in one chunk.
const KEYS_MAX: usize = 200;
/// An attribute with more distinct values in one chunk is treated as an id and skipped.
const VALUES_MAX: usize = 256;
/// A route consists of this many segments of a path; later ones are mostly names and ids.
const ROUTE_SEGMENTS: usize = 3;

/// A span at which an error began.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Origin {
    row: u32,
    request: usize,
    /// The row of a child in another pod.
    callee: Option<u32>,
}

impl Extraction<'_> {
    /// By request: the `Failed` fact, and an `Error` fact for each span where an error originated. Ancestors that only
    /// propagate an error are left out. `targets` groups the rows as [`target`] reads them, after service and name.
    pub(super) fn errors(&mut self, statuses: &[u64], targets: &Groups, grain: Grain) -> Result<Vec<Vec<u32>>> {
        let failed = self.found.requests.facts.intern(&Fact::of_request(Measure::Failed));
        let has_failed = |row: u32| statuses[row as usize] == STATUS_ERROR;
        let mut by_request = vec![Vec::new(); self.extents.len()];
        let (mut origins, mut has_error_below) = (Vec::new(), vec![false; statuses.len()]);
        // Callees follow their callers, so they are visited first.
        for (request, extent) in self.extents.iter().enumerate().rev() {
            let spans = &self.spans[extent.clone()];
            let mut callee = None;
            for (at, span) in (0..spans.len() as u32).zip(spans).rev() {
                let is_callee = grain != Grain::Trace && self.is_remote(span.row, spans[0].row);
                // A rollout is judged by its own spans, so a callee's error begins at the call.
                if is_callee && grain == Grain::Rollout {
                    continue;
                }
                let is_passed_on = has_error_below[span.row as usize];
                if is_callee {
                    callee = Some((span.parent, span.row));
                } else if has_failed(span.row) && !is_passed_on {
                    origins.push(Origin {
                        row: span.row,
                        request,
                        callee: callee.filter(|(parent, _)| *parent == at).map(|(_, row)| row),
                    });
                }
                if let Some(parent) = spans.get(span.parent as usize) {
                    has_error_below[parent.row as usize] |= has_failed(span.row) || is_passed_on;
                }
            }
            if has_failed(spans[0].row) {
                by_request[request].push(failed);
            }
        }
        origins.sort_unstable();
        let mut rows: Vec<u32> = origins.iter().map(|origin| origin.row).collect();
        rows.dedup();
        let groups = self.describe_errors(&rows)?;
        let error = |values: &Vec<Static>| {
            let (messages, classes) = values[2..].split_at(1 + ERROR_MESSAGE.len());
            let (class, message) = (first_text(classes), without_numbers(&first_text(messages)));
            let detail = match class.is_empty() || message.is_empty() {
                true => class + &message,
                false => format!("{class}: {message}"),
            };
            Fact::new(Measure::Error, &text(&values[0]), &text(&values[1]), &detail)
        };
        let errors: Vec<Fact> = groups.values.iter().map(error).collect();
        for Origin { row, request, callee } in origins {
            let mut fact = errors[groups.of_row[row as usize] as usize].clone();
            match (grain, callee) {
                (Grain::Trace, _) => {}
                (Grain::Service, Some(callee)) if is_call(self.kinds[row as usize]) => {
                    fact.service.clone_from(&self.pod(callee).1.service);
                }
                (Grain::Service, None) if is_call(self.kinds[row as usize]) => {
                    fact.service = target(&targets.values[targets.of_row[row as usize] as usize][2..]);
                }
                _ => fact.service.clear(),
            }
            by_request[request].push(self.found.requests.facts.intern(&fact));
        }
        Ok(by_request)
    }

    /// Groups failed spans by service, name, the columns of their message and those of their type.
    fn describe_errors(&self, rows: &[u32]) -> Result<Groups> {
        let attributes = ERROR_MESSAGE.into_iter().chain(ERROR_TYPE).map(of_span);
        let mut described = columns([ColumnRef::StatusMessage].into_iter().chain(attributes));
        let groups = self.reader.group(&described, rows)?;
        // Events hold large stack traces, so they are read only if a span has no attribute for its error type.
        let types = described.len() - ERROR_TYPE.len();
        let is_named = |values: &Vec<Static>| !first_text(&values[types..]).is_empty();
        let is_named: Vec<bool> = groups.values.iter().map(is_named).collect();
        if rows.iter().all(|row| is_named[groups.of_row[*row as usize] as usize]) {
            return Ok(groups);
        }
        described.push(ColumnRef::Attribute(Scope::Event, "exception.type".into()));
        self.reader.group(&described, rows)
    }

    /// Adds a `Route` fact to the requests whose name is generic. `names` groups the rows by service and name first.
    pub(super) fn add_routes(&mut self, names: &Groups, by_request: &mut [Vec<u32>]) -> Result<()> {
        let is_generic = |values: &Vec<Static>| is_generic_name(&text(&values[1]));
        let is_generic: Vec<bool> = names.values.iter().map(is_generic).collect();
        let firsts = self.extents.iter().map(|extent| self.spans[extent.start].row);
        let mut rows: Vec<u32> = firsts.clone().collect();
        rows.retain(|row| is_generic[names.of_row[*row as usize] as usize]);
        rows.sort_unstable();
        let groups = self.reader.group(&ROUTE.map(of_span), &rows)?;
        let route = |values: &Vec<Static>| {
            let path = values.iter().map(text).find(|path| !is_generic_name(path))?;
            let segments = path.split('?').next()?.split_inclusive('/').take(1 + ROUTE_SEGMENTS);
            let fact = Fact::new(Measure::Route, "", "", &without_numbers(&segments.collect::<String>()));
            Some(self.found.requests.facts.intern(&fact))
        };
        let routes: Vec<Option<u32>> = groups.values.iter().map(route).collect();
        for (row, facts) in firsts.zip(by_request) {
            facts.extend(routes.get(groups.of_row[row as usize] as usize).copied().flatten());
        }
        Ok(())
    }

    /// Adds a `Place` fact for each of [`PLACES`] that is known.
    pub(super) fn add_places(&mut self, by_request: &mut [Vec<u32>]) -> Result<()> {
        let keys = ["k8s.node.name", "cloud.availability_zone"].map(Arc::from);
        let machines = self.reader.resources(&keys)?;
        let mut known = hashbrown::HashMap::new();
        for (extent, facts) in self.extents.iter().zip(by_request) {
            let row = self.spans[extent.start].row as usize;
            let (resource, machine) = (self.resources[row] as usize, machines.of_row[row] as usize);
            let places: &mut Vec<u32> = known.entry((resource, machine)).or_insert_with(|| {
                let (pod, machine) = (&self.pods[resource].1, &machines.values[machine]);
                let values = [&pod.name, &text(&machine[0]), &text(&machine[1]), pod.label()];
                let places = PLACES.into_iter().zip(values).filter(|(_, value)| !value.is_empty());
                let intern = |(key, value)| {
                    self.found
                        .requests
                        .facts
                        .intern(&Fact::new(Measure::Place, "", key, value))
                };
                places.map(intern).collect()
            });
            facts.extend_from_slice(places);
        }
        Ok(())
    }

    pub(super) fn add_attributes(
        &mut self,
        rows: &[u32],
        request_of_row: &[u32],
        by_request: &mut [Vec<u32>],
    ) -> Result<()> {
        let mut found = Vec::new();
        for scope in [Scope::Resource, Scope::Span] {
            let keys = self.chunk.attribute_key_list(scope)?;
            let columns = keys
                .iter()
                .take(KEYS_MAX)
                .map(|key| ColumnRef::Attribute(scope, key.clone()));
            let expected = Expected {
                columns: columns.collect(),
                ..Expected::default()
            };
            self.chunk.expect(&expected)?;
            for (at, key) in keys.iter().enumerate().filter(|(_, key)| !key.starts_with("thread.")) {
                found.clear();
                let mut note = |row: u32, code: u32| {
                    let pair = (request_of_row[row as usize], code);
                    if found.last() != Some(&pair) {
                        found.push(pair);
                    }
                };
                let values = expected
                    .columns
                    .get(at)
                    .map(|column| self.reader.values(column, rows, &mut note));
                let name = Field::attribute(Some(scope), key).to_string();
                let Some(values) = values.transpose()?.filter(|values| values.len() <= VALUES_MAX) else {
                    self.found.skipped_keys.push(name);
                    continue;
                };
                let fact = |value: &Static| {
                    let detail = value.to_string();
                    let is_plain = matches!(value, Static::Str(_) | Static::Int(_) | Static::Bool(_))
                        && detail.len() <= TEXT_BYTES_MAX;
                    let fact = Fact {
                        measure: Measure::Attribute,
                        service: String::new(),
                        name: name.clone(),
                        detail,
                    };
                    is_plain.then(|| self.found.requests.facts.intern(&fact))
                };
                let facts: Vec<Option<u32>> = values.iter().map(fact).collect();
                for (request, code) in &found {
                    if let Some(fact) = facts[*code as usize] {
                        by_request[*request as usize].push(fact);
                    }
                }
            }
        }
        Ok(())
    }
}

/// The start of a message, with `#` for every word that has a digit, so that numbers and ids do not make errors differ.
fn without_numbers(message: &str) -> String {
    /// Well below [`TEXT_BYTES_MAX`], because at that cut the length of an id would shift the end of the message.
    const CHARS_MAX: usize = 100;
    let is_separator = |c: char| !c.is_alphanumeric() && c != '-' && c != '_';
    let pieces = message.split_inclusive(is_separator).flat_map(|piece| {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        let has_digit = word.bytes().any(|byte| byte.is_ascii_digit());
        [if has_digit { "#" } else { word }, separator]
    });
    pieces.flat_map(str::chars).take(CHARS_MAX).collect()
}
