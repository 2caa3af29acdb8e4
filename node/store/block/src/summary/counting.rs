//! Counts rows into a summary by five minutes, with span names.

use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use model::cells::{Cell, Histogram, interval_of};
use model::column::Rows;
use model::weight::{ONE, of_trace_state};

use super::totals::Totals;
use super::{Details, Group, NAME_BYTES_MAX, OPERATIONS_MAX, Service, Summary, WEIGHTS_MAX, service_of};
use crate::error::Result;
use crate::rows::RowsView;

/// OTLP's `SpanKind`s.
const SERVER: u8 = 2;
const CLIENT: u8 = 3;
const SERVICE_KEY: &[u8] = b"service.name";
/// The index of a name or a weight that is not listed.
const UNLISTED: u16 = u16::MAX;
const IS_ROOT: u8 = 1;
const HAS_OWN_SERVICE: u8 = 2;

/// A cell, packed because it is hashed for every span: service and interval; then name, weight, kind, status and flags.
type Key = (u64, u64);

/// Counts the finished spans, except the ascending rows `left_out`, which are numbered through all sources.
pub(super) fn count(sources: &[RowsView<'_>], left_out: &[u32]) -> Result<Summary> {
    let (names, called) = (listed_names(sources), called_servers(sources));
    let name_numbers: HashMap<&[u8], u16> = names.iter().copied().zip(0..).collect();
    let (mut services, mut service_numbers) = (Vec::new(), HashMap::new());
    let mut weights = vec![ONE];
    let mut durations: HashMap<Key, Vec<i64>> = HashMap::new();
    for (rows, base) in sources.iter().zip(crate::order::bases(sources)) {
        let mut service_of_resource = Vec::with_capacity(rows.resources.len());
        for resource in rows.resources.iter() {
            service_of_resource.push(
                *service_numbers
                    .entry(service_of(resource)?)
                    .or_insert_with_key(|service| {
                        services.push(service.clone());
                        services.len() - 1
                    }),
            );
        }
        let service = |row: usize| service_of_resource[rows.resource[row] as usize];
        let name_of = rows
            .names
            .iter()
            .map(|name| name_numbers.get(name).copied().unwrap_or(UNLISTED));
        let name_of: Vec<u16> = name_of.collect();
        let weight_of = weight_numbers(rows, &mut weights);
        let mut flags = own_services(rows, |row| &services[service(row)]);
        for (row, flags) in flags.iter_mut().enumerate() {
            if rows.completion(row).is_part() || left_out.binary_search(&(base + row as u32)).is_ok() {
                continue;
            }
            let is_called = || rows.kind[row] == SERVER && called.contains(&rows.span_key(row));
            if rows.parent_span_id[row] == [0; 8] && !is_called() {
                *flags |= IS_ROOT;
            }
            let ([name, name_high], [weight, weight_high]) = (
                name_of[rows.name[row] as usize].to_le_bytes(),
                weight_of[row].to_le_bytes(),
            );
            let status = rows.status[row].saturating_sub(1);
            let key = (
                (service(row) as u64) << 32 | u64::from(interval_of(rows.start[row])),
                u64::from_le_bytes([name, name_high, weight, weight_high, rows.kind[row], status, *flags, 0]),
            );
            durations.entry(key).or_default().push(rows.duration[row]);
        }
    }
    // One group per cell; `sum` then merges equal groups.
    let names: Vec<Arc<[u8]>> = names.into_iter().map(Arc::from).collect();
    let (mut counted, mut histogram) = (Summary::default(), Histogram::default());
    for (group, ((place, rest), durations)) in (0..).zip(durations) {
        let (interval, spans, mut totals) = (place as u32, durations.len() as u64, Totals::default());
        for nanos in durations {
            histogram.add(nanos);
            totals.add(nanos);
        }
        counted.cells.push_histogram(group, interval, spans, &mut histogram);
        counted.totals.push(Cell {
            group,
            interval,
            spans,
            durations: &totals.packed(),
        });
        let [.., kind, status, flags, _] = rest.to_le_bytes();
        counted.groups.push(Group {
            details: Some(Details {
                is_root: flags & IS_ROOT != 0,
                has_own_service: flags & HAS_OWN_SERVICE != 0,
                weight: weights.get(usize::from((rest >> 16) as u16)).copied(),
            }),
            name: names.get(usize::from(rest as u16)).cloned(),
            ..Group::new(services[(place >> 32) as usize].clone(), kind, status)
        });
    }
    Ok(Summary::sum(&[&counted], counted.grain))
}

/// The most frequent span names. Choosing them first keeps names with ids in them from making a cell of every span.
fn listed_names<'a>(sources: &[RowsView<'a>]) -> Vec<&'a [u8]> {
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
    let mut ranked = Vec::from_iter(spans.into_iter().map(|(name, spans)| (std::cmp::Reverse(spans), name)));
    ranked.sort_unstable();
    ranked.into_iter().take(OPERATIONS_MAX).map(|(_, name)| name).collect()
}

/// The server spans without a parent id that are children of the client span with their id: see [`model::tree`].
fn called_servers(sources: &[RowsView<'_>]) -> HashSet<(u128, u64)> {
    let (mut servers, mut called) = (HashSet::new(), HashSet::new());
    for rows in sources {
        let is_candidate = |row: &usize| rows.kind[*row] == SERVER && rows.parent_span_id[*row] == [0; 8];
        let keys = (0..rows.len()).filter(is_candidate).map(|row| rows.span_key(row));
        servers.extend(keys.filter(|(_, id)| *id != 0));
    }
    for rows in sources {
        let clients = (0..rows.len()).filter(|row| rows.kind[*row] == CLIENT);
        called.extend(
            clients
                .map(|row| rows.span_key(row))
                .filter(|key| servers.contains(key)),
        );
    }
    called
}

/// For each row, the index of its sampling weight in `weights`, which grows up to its limit.
fn weight_numbers(rows: &RowsView<'_>, weights: &mut Vec<u64>) -> Vec<u16> {
    let mut numbers = vec![0; rows.len()];
    for (row, state) in rows.trace_state.rows.iter().zip(rows.trace_state.text.iter()) {
        let weight = of_trace_state(state).unwrap_or(ONE);
        if !weights.contains(&weight) && weights.len() < WEIGHTS_MAX {
            weights.push(weight);
        }
        let number = weights.iter().position(|known| *known == weight);
        numbers[*row as usize] = number.map_or(UNLISTED, |number| number as u16);
    }
    numbers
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
    for (row, tail) in rows.tail.rows.iter().zip(rows.tail.text.iter()) {
        if tail.windows(SERVICE_KEY.len()).any(|bytes| bytes == SERVICE_KEY) {
            flags[*row as usize] = HAS_OWN_SERVICE;
        }
    }
    flags
}
