//! The facts that a request has or lacks: attribute values, its route and the place where it ran.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conventions::{ROUTE, is_generic_name};
use model::Scope;
use query::Result;
use query::field::Field;
use query::source::{ColumnRef, ExpectedReads};
use query::trace_reader::Groups;
use query::value::Static;

use super::Extraction;
use super::columns::of_span;
use crate::facts::{Fact, PLACES, TEXT_BYTES_MAX, text};
use crate::templates::without_numbers;

/// The maximum number of span attributes, and of resource attributes, that a selection reads in one chunk.
const KEYS_MAX: usize = 200;
/// An attribute with more distinct values in one chunk is treated as an id and skipped.
const VALUES_MAX: usize = 256;
/// The maximum number of attributes that a scan for details reads in one chunk.
const INPUT_KEYS_MAX: usize = 64;
/// Attributes that hold a query string, after a `?` or alone.
const QUERIES: [&str; 2] = ["url.query", "http.target"];
/// The beginnings of keys that describe a connection, an endpoint or a library's work, and parts of keys that describe an outcome.
const NO_INPUTS: [&str; 2] = [
    "net. network. server. thread. code. db. otel. messaging. gen_ai. llm. input. output. peer. http.host http.server_name \
     http.url url.full url.scheme http.scheme http.flavor http.method http.request.method \
     http.route url.path url.template rpc.",
    "status state error exception response result outcome retr",
];
/// The attributes of a flag's evaluation: its key, then its outcome in current and former conventions.
const FLAG: &str = "feature_flag.key";
const VARIANTS: [&str; 3] = [
    "feature_flag.result.variant",
    "feature_flag.variant",
    "feature_flag.result.value",
];
/// A route consists of this many segments of a path; later ones are mostly names and ids.
const ROUTE_SEGMENTS: usize = 3;

impl Extraction<'_> {
    /// Adds a `Path` fact to the requests whose name is generic. `is_generic` has an entry for each group of `names`.
    pub(super) fn add_routes(
        &mut self,
        names: &Groups,
        is_generic: &[bool],
        by_request: &mut [Vec<u32>],
    ) -> Result<()> {
        let firsts = self.extents.iter().map(|extent| self.spans[extent.start].row);
        let mut rows: Vec<u32> = firsts.clone().collect();
        rows.retain(|row| is_generic[names.of_row[*row as usize] as usize]);
        rows.sort_unstable();
        let groups = self.reader.group(&ROUTE.map(of_span), &rows)?;
        let route = |values: &Vec<Static>| {
            let path = values.iter().map(text).find(|path| !is_generic_name(path))?;
            let segments = path.split('?').next()?.split_inclusive('/').take(1 + ROUTE_SEGMENTS);
            let fact = Fact::Path(without_numbers(&segments.collect::<String>()));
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
        let firsts = BTreeSet::from_iter(self.extents.iter().map(|extent| self.spans[extent.start].row));
        let machines = self.reader.resources_at(&keys, &Vec::from_iter(firsts))?;
        let mut known = hashbrown::HashMap::new();
        for (extent, facts) in self.extents.iter().zip(by_request) {
            let row = self.spans[extent.start].row as usize;
            let (resource, machine) = (self.resources[row] as usize, machines.of_row[row] as usize);
            let places: &mut Vec<u32> = known.entry((resource, machine)).or_insert_with(|| {
                let (pod, machine) = (&self.pods[resource].1, &machines.values[machine]);
                let values: [&str; 4] = [&pod.name, &text(&machine[0]), &text(&machine[1]), pod.label()];
                let places = PLACES.into_iter().zip(values).filter(|(_, value)| !value.is_empty());
                let intern = |(key, value): (&str, &str)| {
                    self.found.requests.facts.intern_owned(Fact::Place {
                        key: key.to_owned(),
                        value: value.to_owned(),
                    })
                };
                places.map(intern).collect()
            });
            facts.extend_from_slice(places);
        }
        Ok(())
    }

    /// The keys of a scope but for LLM messages, which would crowd out the others and put prompts into alerts.
    fn compared_keys(&self, scope: Scope) -> Result<Vec<Arc<str>>> {
        let mut keys = self.chunk.attribute_key_list(scope)?.to_vec();
        keys.retain(|key| !model::llm_messages::is_key(key.as_bytes()));
        if scope == Scope::Span && keys.len() > INPUT_KEYS_MAX {
            // The most frequent first, because the last ones may be left out.
            let rank = |key| Ok((std::cmp::Reverse(self.chunk.key_frequency(&key)?), key));
            let mut ranked = keys.into_iter().map(rank).collect::<Result<Vec<_>>>()?;
            ranked.sort_unstable();
            keys = ranked.into_iter().map(|(_, key)| key).collect();
        }
        Ok(keys)
    }

    pub(super) fn add_attributes(
        &mut self,
        rows: &[u32],
        request_of_row: &[u32],
        by_request: &mut [Vec<u32>],
    ) -> Result<()> {
        let mut found = Vec::new();
        for scope in [Scope::Resource, Scope::Span] {
            let keys = self.compared_keys(scope)?;
            let columns = keys
                .iter()
                .take(KEYS_MAX)
                .map(|key| ColumnRef::Attribute(scope, key.clone()));
            let expected = ExpectedReads {
                columns: columns.collect(),
                ..ExpectedReads::default()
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
                    let fact = Fact::attribute(&name, &detail);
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

    /// Adds an `Attribute` fact for each feature flag that is evaluated in a span or in one of its events.
    pub(super) fn add_flags(
        &mut self,
        rows: &[u32],
        request_of_row: &[u32],
        by_request: &mut [Vec<u32>],
    ) -> Result<()> {
        for scope in [Scope::Span, Scope::Event] {
            let read = |key: &str| -> Result<BTreeMap<u32, Vec<String>>> {
                let (column, mut found) = (ColumnRef::Attribute(scope, key.into()), Vec::new());
                let values = self
                    .reader
                    .values(&column, rows, &mut |row, code| found.push((row, code)))?;
                let mut by_row: BTreeMap<_, Vec<_>> = BTreeMap::new();
                for (row, code) in found {
                    by_row.entry(row).or_default().push(text(&values[code as usize]));
                }
                Ok(by_row)
            };
            let flags = read(FLAG)?;
            let outcomes = VARIANTS.into_iter().filter(|_| !flags.is_empty()).map(read);
            let outcomes = outcomes.collect::<Result<Vec<_>>>()?;
            for (row, flags) in flags {
                // Columns do not say which event a value is of, so values are paired only if every flag has one.
                let variants = outcomes.iter().filter_map(|by_row| by_row.get(&row));
                let variants = { variants }.find(|variants| variants.len() == flags.len());
                for (flag, variant) in flags.iter().zip(variants.into_iter().flatten()) {
                    let fact = Fact::attribute(&format!("feature_flag.{flag}"), variant);
                    by_request[request_of_row[row as usize] as usize].push(self.found.requests.facts.intern(&fact));
                }
            }
        }
        Ok(())
    }

    /// Adds an `Attribute` fact for each attribute and query parameter with which a request arrives.
    pub(super) fn add_inputs(&mut self, request_of_row: &[u32], by_request: &mut [Vec<u32>]) -> Result<()> {
        let mut rows = Vec::from_iter(self.extents.iter().map(|extent| self.spans[extent.start].row));
        rows.sort_unstable();
        let is_input = |key: &&Arc<str>| {
            let [beginnings, parts] = NO_INPUTS.map(str::split_whitespace);
            !{ beginnings }.any(|start| key.starts_with(start)) && !{ parts }.any(|part| key.contains(part))
        };
        let keys = self.compared_keys(Scope::Span)?;
        let keys = Vec::from_iter(keys.iter().filter(is_input));
        let (keys, skipped) = keys.split_at(keys.len().min(INPUT_KEYS_MAX));
        self.found.skipped_keys.extend(skipped.iter().map(ToString::to_string));
        self.chunk.expect(&ExpectedReads {
            columns: keys.iter().map(|key| of_span(key)).collect(),
            ..ExpectedReads::default()
        })?;
        for key in keys {
            let mut found = Vec::new();
            let values = self
                .reader
                .values(&of_span(key), &rows, &mut |row, code| found.push((row, code)))?;
            let facts = |value: &Static| {
                let value = text(value);
                let pairs = match QUERIES.contains(&&***key) {
                    true => Vec::from_iter(
                        value
                            .rsplit('?')
                            .take(1)
                            .flat_map(|query| query.split('&'))
                            .filter_map(|pair| pair.split_once('=')),
                    ),
                    false => vec![(&***key, &*value)],
                };
                let facts = pairs.into_iter().map(|(key, value)| Fact::attribute(key, value));
                Vec::from_iter(facts.map(|fact| self.found.requests.facts.intern(&fact)))
            };
            let facts: Vec<Vec<u32>> = values.iter().map(facts).collect();
            for (row, code) in found {
                by_request[request_of_row[row as usize] as usize].extend(&facts[code as usize]);
            }
        }
        Ok(())
    }
}
