//! Counts the rows that a section gets, batch by batch, into its summaries.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

use counts::definitions::DEPLOYMENT_KEYS;
use counts::{Grouping, Rules};
use hashbrown::{HashMap, HashSet};
use model::ValueRef;
use model::cells::{Histogram, SummaryCell, interval_of};
use model::column::Rows;
use model::otlp::{attributes, span_field};
use model::ownership::resource_message;
use model::proto::write_bytes;
use model::table::Interner;
use model::weight::{ONE, RowWeights};

use super::model_usage::ModelCalls;
use super::request_counting::RequestCounter;
use super::totals::Totals;
use super::{
    Details, Grain, Group, NAME_BYTES_MAX, OPERATIONS_MAX, Service, SpanSummaries, Summary, WEIGHTS_MAX, Weight,
    service_of,
};
use crate::error::Result;
use crate::index::Failing;
use crate::order::{Layout, NONE, bases};
use crate::owner_ids::OwnerIds;
use crate::rows::RowsView;

/// Rows are gathered up to this number, at about 80 bytes each, before they become cells.
const GATHERED_ROWS_MAX: usize = 1 << 19;
const GATHERED_TEXT_BYTES_MAX: usize = 12 << 20;
const SERVICE_KEY: &[u8] = b"service.name";
/// The index of a weight that is not listed.
const UNLISTED: u8 = u8::MAX;
const IS_ROOT: u8 = 1;
const HAS_OWN_SERVICE: u8 = 2;

#[derive(Debug)]
pub(crate) struct RowCounter {
    counted: Option<SpanSummaries>,
    spans: SpanCounter,
    requests: RequestCounter,
    calls: ModelCalls,
    gathered_rows: usize,
}

impl RowCounter {
    pub(crate) fn new(rules: Arc<Rules>) -> Self {
        Self {
            counted: None,
            spans: SpanCounter::default(),
            requests: RequestCounter::new(rules),
            calls: ModelCalls::default(),
            gathered_rows: 0,
        }
    }

    /// Returns the summaries so far, and begins anew.
    pub(crate) fn take(&mut self) -> SpanSummaries {
        let empty = Self::new(self.requests.rules());
        std::mem::replace(self, empty).finish()
    }

    /// Counts the finished spans in `layout`. `ids` number the resources alike in all batches. Returns for each row group
    /// the traces that may have failed.
    pub(crate) fn add(&mut self, sources: &[RowsView<'_>], layout: &Layout, ids: &OwnerIds) -> Result<Vec<Failing>> {
        if self.gathered_rows >= GATHERED_ROWS_MAX || self.requests.text_bytes() >= GATHERED_TEXT_BYTES_MAX {
            self.counted = Some(self.take());
        }
        self.gathered_rows += layout.rows();
        let weights = weights_by_position(sources, layout);
        self.spans.add(sources, ids, layout, &weights)?;
        self.calls.add(ModelCalls::count(sources, layout)?);
        self.requests.add(sources, ids, layout, &weights)
    }

    pub(crate) fn finish(mut self) -> SpanSummaries {
        let (groups, spans) = std::mem::take(&mut self.spans.spans).finish();
        let [fine, hours] = [Grain::FiveMinutes, Grain::Hour].map(|grain| self.spans.summary(&groups, &spans, grain));
        drop(spans);
        let mut sum = self.counted.unwrap_or_default();
        sum.add(SpanSummaries {
            fine,
            hours,
            counts: Some(self.requests.finish()),
            calls: self.calls,
        });
        sum
    }
}

/// A group, packed because it is hashed for every span: service, weight, kind, status and flags; then the name.
type Key = (u64, u32);

#[derive(Debug, Default)]
struct SpanCounter {
    /// Groups with only a service and a deployment.
    services: Vec<Group>,
    service_numbers: HashMap<Group, u32>,
    service_of_resource: HashMap<u32, u32>,
    names: Interner,
    weights: Vec<u64>,
    spans: Grouping<Key, Counted>,
}

/// A span's interval, its weight less one, and its duration.
type Counted = (u32, u32, i64);

impl SpanCounter {
    fn add(&mut self, sources: &[RowsView<'_>], ids: &[Vec<u32>], layout: &Layout, weights: &RowWeights) -> Result<()> {
        let has_many_names = sources.iter().map(|rows| rows.names.len()).sum::<usize>() > OPERATIONS_MAX;
        let listed = has_many_names.then(|| listed_names(sources));
        for ((rows, ids), base) in sources.iter().zip(ids).zip(bases(sources)) {
            let services = ids
                .iter()
                .zip(rows.resources.iter())
                .map(|(id, blob)| self.service(*id, blob));
            let services = services.collect::<Result<Vec<u32>>>()?;
            let service = |row: usize| services[rows.resource[row] as usize];
            let flags = own_services(rows, |row| {
                self.services
                    .get(service(row) as usize)
                    .map_or(&Service::Unnamed, |group| &group.service)
            });
            let positions = &layout.position[base as usize..][..rows.len()];
            let weights = weight_numbers(positions, weights, &mut self.weights);
            let mut names = vec![None; rows.names.len()];
            for (row, position) in positions.iter().enumerate() {
                if *position == NONE || rows.completion(row).is_part() {
                    continue;
                }
                let name = *names[rows.name[row] as usize].get_or_insert_with(|| {
                    let name = rows.names.get(rows.name[row] as usize);
                    match name.len() <= NAME_BYTES_MAX && listed.as_ref().is_none_or(|listed| listed.contains(name)) {
                        true => self.names.intern(name),
                        false => NONE,
                    }
                });
                let is_root = rows.parent_span_id[row] == [0; 8] && layout.pdelta[*position as usize] == 0;
                let (status, flags) = (
                    rows.status[row].saturating_sub(1),
                    flags[row] | if is_root { IS_ROOT } else { 0 },
                );
                let (number, weight) = weights[row];
                let rest = u32::from_le_bytes([number, rows.kind[row], status, flags]);
                let key = (u64::from(service(row)) << 32 | u64::from(rest), name);
                self.spans
                    .push(key, (interval_of(rows.start[row]), weight, rows.duration[row]));
            }
        }
        Ok(())
    }

    /// [`NONE`] for a resource without rows.
    fn service(&mut self, resource: u32, blob: &[u8]) -> Result<u32> {
        if let Some(known) = (resource == NONE)
            .then_some(NONE)
            .or_else(|| self.service_of_resource.get(&resource).copied())
        {
            return Ok(known);
        }
        let number = *self
            .service_numbers
            .entry(Group {
                deployment: deployment_of(blob),
                ..Group::new(service_of(blob)?, 0, 0)
            })
            .or_insert_with_key(|service| {
                self.services.push(service.clone());
                self.services.len() as u32 - 1
            });
        self.service_of_resource.insert(resource, number);
        Ok(number)
    }

    /// Only hours have names. The groups are in no order.
    fn summary(&self, groups: &[(Key, Range<usize>)], all: &[Counted], grain: Grain) -> Summary {
        let named = |name: u32| if grain == Grain::Hour { name } else { NONE };
        let keyed = groups
            .iter()
            .map(|((rest, name), range)| ((*rest, named(*name)), &all[range.clone()]));
        let (mut keyed, mut spans) = (Vec::from_iter(keyed), Vec::new());
        keyed.sort_unstable_by_key(|(key, _)| *key);
        let (mut summary, mut histogram) = (
            Summary {
                grain: Some(grain),
                ..Summary::default()
            },
            Histogram::default(),
        );
        for run in keyed.chunk_by(|a, b| a.0 == b.0) {
            spans.clear();
            spans.extend(
                run.iter()
                    .flat_map(|(_, spans)| *spans)
                    .map(|(interval, weight, nanos)| (interval.div_ceil(grain.intervals()), *weight, *nanos)),
            );
            spans.sort_unstable_by_key(|(interval, ..)| *interval);
            let (rest, name) = run[0].0;
            let [number, kind, status, flags, ..] = rest.to_le_bytes();
            let listed = self.weights.get(usize::from(number));
            let group = Group {
                details: Some(Details {
                    is_root: flags & IS_ROOT != 0,
                    has_own_service: flags & HAS_OWN_SERVICE != 0,
                    weight: listed.map_or(Weight::Mixed, |weight| Weight::Each(*weight)),
                }),
                name: (name != NONE).then(|| Arc::from(self.names.get(name))),
                kind,
                status,
                ..self.services[(rest >> 32) as usize].clone()
            };
            if listed.is_none() {
                push_group(&mut summary, group.with_weight(Weight::Sums), &spans, &mut histogram);
            }
            push_group(&mut summary, group, &spans, &mut histogram);
        }
        summary
    }
}

/// Appends a group with its spans, which ascend by interval.
fn push_group(summary: &mut Summary, new: Group, spans: &[Counted], histogram: &mut Histogram) {
    let (group, has_sums) = (summary.groups.len() as u32, new.has_sums());
    summary.groups.push(new);
    for cell in spans.chunk_by(|a, b| a.0 == b.0) {
        let (interval, mut spans, mut totals) = (cell[0].0, 0, Totals::default());
        for (_, weight, nanos) in cell {
            let times = if has_sums { u64::from(*weight) + 1 } else { 1 };
            spans += times;
            histogram.add_times(*nanos, times);
            totals.add_times(*nanos, times);
        }
        summary.cells.push_histogram(group, interval, spans, histogram);
        summary.totals.push(SummaryCell {
            group,
            interval,
            spans,
            durations: &totals.packed(),
        });
    }
}

/// The [`Group::deployment`] of a resource, given as a blob.
fn deployment_of(resource: &[u8]) -> Option<Arc<[u8]>> {
    let (mut message, mut pair) = (Vec::new(), Vec::new());
    let mut kept = Vec::from_iter(
        attributes(resource_message(resource).ok()?, 1)
            .map_while(Result::ok)
            .filter(|(key, _)| DEPLOYMENT_KEYS.iter().any(|known| known.as_bytes() == *key)),
    );
    kept.sort_by_key(|(key, _)| *key);
    kept.dedup_by_key(|(key, _)| *key);
    for (key, value) in kept {
        if !matches!(ValueRef::from_any_value(value), Ok(ValueRef::String(text)) if text.len() <= NAME_BYTES_MAX) {
            return None;
        }
        pair.clear();
        write_bytes(&mut pair, 1, key);
        write_bytes(&mut pair, 2, value);
        write_bytes(&mut message, 1, &pair);
    }
    Some(message.into())
}

/// The most frequent span names. Choosing them first keeps names with ids in them from making a cell of every span.
fn listed_names<'a>(sources: &[RowsView<'a>]) -> HashSet<&'a [u8]> {
    let mut spans: HashMap<&[u8], u64> = HashMap::new();
    for rows in sources {
        let mut counts = vec![0; rows.names.len()];
        rows.name.iter().for_each(|name| counts[*name as usize] += 1);
        for (name, count) in rows.names.iter().zip(counts) {
            if count > 0 && name.len() <= NAME_BYTES_MAX {
                *spans.entry(name).or_default() += count;
            }
        }
    }
    let mut ranked = Vec::from_iter(spans);
    let has_id = |name| str::from_utf8(name).is_ok_and(|name| conventions::name_pattern(name).is_some());
    ranked.sort_by_cached_key(|(name, spans)| (std::cmp::Reverse(*spans), has_id(name), *name));
    ranked.into_iter().take(OPERATIONS_MAX).map(|(name, _)| name).collect()
}

fn weights_by_position(sources: &[RowsView<'_>], layout: &Layout) -> RowWeights {
    let states = || {
        let of_sources = sources.iter().zip(bases(sources)).flat_map(|(rows, base)| {
            let positions = rows.trace_state.rows.iter();
            let positions = positions.map(move |row| layout.position[(base + row) as usize]);
            positions.zip(rows.trace_state.text.iter())
        });
        of_sources.filter(|(position, _)| *position != NONE)
    };
    let traces = || {
        let mut traces = vec![NONE; layout.rows()];
        for (slot, trace) in layout.traces.iter().zip(0..) {
            let of_trace = traces.iter_mut().take(slot.end as usize).skip(slot.start as usize);
            of_trace.for_each(|number| *number = trace);
        }
        Ok::<_, Infallible>(traces)
    };
    let Ok(weights) = RowWeights::new(layout.rows(), states, traces);
    weights
}

/// For each row, the index of its sampling weight in `known`, which grows up to its limit, and the weight less one.
fn weight_numbers(positions: &[u32], weights: &RowWeights, known: &mut Vec<u64>) -> Vec<(u8, u32)> {
    let mut number = |weight| {
        if !known.contains(&weight) && known.len() < WEIGHTS_MAX {
            known.push(weight);
        }
        let number = known.iter().position(|known| *known == weight);
        (number.map_or(UNLISTED, |number| number as u8), (weight - 1) as u32)
    };
    let unweighted = number(ONE);
    Vec::from_iter(positions.iter().map(|position| match weights.of(*position) {
        ONE => unweighted,
        weight => number(weight),
    }))
}

/// For each row, [`HAS_OWN_SERVICE`] or 0.
fn own_services<'s>(rows: &RowsView<'_>, service: impl Fn(usize) -> &'s Service) -> Vec<u8> {
    let mut flags = vec![0; rows.len()];
    for attribute in rows.attributes.iter().filter(|attribute| attribute.key == SERVICE_KEY) {
        for at in 0..attribute.column.values.len() {
            let row = match attribute.column.rows {
                Rows::All => at,
                Rows::Sparse(rows) => rows[at] as usize,
            };
            let text = crate::parts::text_at(attribute.column.values, at);
            if !matches!(service(row), Service::Named(name) if text == Some(&name[..])) {
                flags[row] = HAS_OWN_SERVICE;
            }
        }
    }
    for (row, overflow) in rows.overflow.rows.iter().zip(rows.overflow.text.iter()) {
        if attributes(overflow, span_field::ATTRIBUTES)
            .map_while(Result::ok)
            .any(|(key, _)| key == SERVICE_KEY)
        {
            flags[*row as usize] = HAS_OWN_SERVICE;
        }
    }
    flags
}
