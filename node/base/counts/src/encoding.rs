//! The bytes of a table, in blocks and between nodes. Like values lie together, so that they compress well.
//!
//! ```text
//! resolution, earliest time
//! services; per service and value: 0, or its length + 1 and its bytes
//! five length-prefixed streams:
//!   per key    service delta, other service + 1, kind:u8, flags:u8, cells
//!   per key    name, detail
//!   per cell   time delta
//!   per cell   length of its tally
//!   per cell   packed tally
//! ```
//! Numbers are LEB128.

use std::sync::Arc;

use classifier::Peer;
use hashbrown::HashMap;
use model::ByteReader;
use model::proto::{write_sized, write_varint};

use crate::key::{Key, Service, Text};
use crate::table::{Cell, Table};

impl Table {
    /// Appends the series whose positions `is_wanted` accepts.
    pub fn encode(&self, is_wanted: impl Fn(usize) -> bool, out: &mut Vec<u8>) {
        let wanted = Vec::from_iter(
            self.series()
                .enumerate()
                .filter_map(|(at, series)| is_wanted(at).then_some(series)),
        );
        let earliest = wanted.iter().map(|series| series.seen().0).min().unwrap_or(0);
        let (mut numbers, mut services) = (HashMap::new(), Vec::new());
        let owners = wanted.iter().map(|series| &series.key.service);
        for service in owners.chain(wanted.iter().flat_map(|series| &series.key.other)) {
            numbers.entry(service).or_insert_with(|| {
                services.push(service);
                services.len() as u64 - 1
            });
        }
        for number in [self.resolution, earliest, services.len() as u32] {
            write_varint(out, number.into());
        }
        for value in services.iter().flat_map(|service| &*service.0) {
            write_varint(out, value.as_ref().map_or(0, |text| text.len() as u64 + 1));
            out.extend_from_slice(value.as_deref().unwrap_or_default().as_bytes());
        }
        let ([mut keys, mut texts, mut times, mut lengths, mut tallies], mut owner) = ([const { Vec::new() }; 5], 0);
        for series in &wanted {
            let (key, mut before) = (series.key, earliest);
            let number = numbers[&key.service];
            write_varint(&mut keys, number - std::mem::replace(&mut owner, number));
            write_varint(&mut keys, key.other.as_ref().map_or(0, |other| numbers[other] + 1));
            let flags = u8::from(key.is_root) | u8::from(key.has_links) << 1 | u8::from(key.has_failed_callee) << 2;
            keys.extend([key.kind, flags | (key.peer as u8) << 3 | u8::from(key.is_orphan) << 7]);
            write_varint(&mut keys, series.packed().len() as u64);
            write_sized(&mut texts, key.name.as_bytes());
            write_sized(&mut texts, key.detail.as_bytes());
            for (time, packed) in series.packed() {
                write_varint(&mut times, (time - std::mem::replace(&mut before, time)).into());
                write_varint(&mut lengths, packed.len() as u64);
                tallies.extend_from_slice(packed);
            }
        }
        for stream in [keys, texts, times, lengths, tallies] {
            write_sized(out, &stream);
        }
    }

    /// `None` if the bytes are malformed. Memory is proportional to their length.
    pub fn decode(from: &mut ByteReader<'_>) -> Option<Table> {
        let (resolution, earliest) = (from.varint32()?, from.varint32()?);
        let services: Vec<Service> = (0..from.varint()?).map(|_| read_service(from)).collect::<Option<_>>()?;
        let streams = [from.bytes()?, from.bytes()?, from.bytes()?, from.bytes()?];
        let [mut keys, mut texts, mut times, mut lengths] = streams.map(ByteReader::new);
        let mut table = Table {
            resolution,
            ..Table::default()
        };
        table.cells.packed = from.bytes()?.to_vec();
        let (mut owner, mut end) = (0_u32, 0);
        while !keys.is_empty() {
            owner = owner.checked_add(keys.varint32()?)?;
            let other = match keys.varint32()?.checked_sub(1) {
                Some(number) => Some(services.get(number as usize)?.clone()),
                None => None,
            };
            let ([kind, flags], mut time) = (keys.array()?, earliest);
            for at in 0..keys.varint().filter(|cells| *cells > 0)? {
                time = time.checked_add(times.varint32().filter(|delta| *delta > 0 || at == 0)?)?;
                let packed = end..end + lengths.varint32()? as usize;
                end = Some(packed.end).filter(|end| *end <= table.cells.packed.len())?;
                table.cells.list.push(Cell {
                    key: table.keys.len() as u32,
                    time,
                    packed,
                });
            }
            table.keys.push(Key {
                service: services.get(owner as usize)?.clone(),
                name: text(texts.bytes()?)?,
                detail: text(texts.bytes()?)?,
                kind,
                is_root: flags & 1 != 0,
                is_orphan: flags & 128 != 0,
                has_links: flags & 2 != 0,
                has_failed_callee: flags & 4 != 0,
                peer: *Peer::ALL.get(usize::from(flags >> 3 & 15))?,
                other,
            });
        }
        table.keys.is_sorted_by(|a, b| a < b).then_some(table)
    }
}

fn read_service(from: &mut ByteReader<'_>) -> Option<Service> {
    let mut service = Service::default();
    for value in Arc::make_mut(&mut service.0) {
        if let Some(length) = from.varint32()?.checked_sub(1) {
            *value = Some(text(from.take(length as usize)?)?);
        }
    }
    Some(service)
}

fn text(bytes: &[u8]) -> Option<Text> {
    match bytes {
        [] => Some(Text::default()),
        _ => std::str::from_utf8(bytes).ok().map(Text::from),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Tally;

    fn any_cell() -> impl Strategy<Value = (Key, u32, Tally)> {
        let service = || {
            ["a?", "b?", "[cd]?"]
                .prop_map(|[environment, namespace, name]| Service::new(&environment, &namespace, &name))
        };
        let key = (
            service(),
            prop::option::of(service()),
            ["é?", "x?"],
            any::<[bool; 4]>(),
            0..6_u8,
        );
        let key = key.prop_map(
            |(service, other, [name, detail], [is_root, is_orphan, has_links, has_failed_callee], kind)| Key {
                service,
                name: name.into(),
                detail: detail.into(),
                kind,
                is_root,
                is_orphan,
                peer: Peer::ALL[usize::from(kind)],
                other,
                has_links,
                has_failed_callee,
            },
        );
        let tally = (any::<i64>(), any::<bool>(), 1..1_u64 << 32)
            .prop_map(|(nanos, has_failed, weight)| Tally::of(nanos, has_failed, weight));
        (prop_oneof![key, Just(Key::default())], any::<u32>(), tally)
    }

    proptest! {
        #[test]
        fn a_table_round_trips_and_a_damaged_one_panics_nowhere(
            cells in prop::collection::vec(any_cell(), 0..12),
            (at, byte) in any::<(prop::sample::Index, u8)>(),
        ) {
            let (table, mut bytes) = (Table::from_iter(cells), Vec::new());
            table.encode(|_| true, &mut bytes);
            prop_assert_eq!(Table::decode(&mut ByteReader::new(&bytes)), Some(table.clone()));
            *at.get_mut(&mut bytes) = byte;
            if let Some(mut damaged) = Table::decode(&mut ByteReader::new(&bytes)) {
                damaged.add(table);
                damaged.edges().encode(|_| true, &mut bytes);
            }
        }
    }
}
