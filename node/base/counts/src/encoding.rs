//! The bytes of a table, in blocks and between nodes. Like values lie together, so that they compress well.
//!
//! ```text
//! resolution, earliest time
//! services; per service and value: 0, or its length + 1 and its bytes
//! five length-prefixed streams:
//!   per key    service delta, other service + 1, kind:u8, flags:u8, cells
//!   per key    name, detail; with a subject: its flags:u8, statement id, text, span name, operation
//!   per cell   time delta
//!   per cell   length of its tally
//!   per cell   packed tally
//! ```
//! Numbers are LEB128.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::cell::OnceCell;
use std::ops::Range;
use std::sync::Arc;

use classifier::Peer;
use hashbrown::HashMap;
use model::ByteReader;
use model::casts::to_u32;
use model::proto::{write_sized, write_varint};

use crate::definitions::SERVICE_KEYS;
use crate::key::{ENVIRONMENT, Key, Labels, NAME, Service, Text};
use crate::table::Table;
use crate::{Origin, Subject};

/// A bit of a key's flags.
const HAS_SUBJECT: u8 = 64;
const ORIGINS: [Option<Origin>; 3] = [None, Some(Origin::Trace), Some(Origin::Service)];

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
        for number in [self.resolution, earliest, to_u32(services.len())] {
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
            let flags = flags | if key.subject.is_some() { HAS_SUBJECT } else { 0 };
            keys.extend([key.kind, flags | (key.peer as u8) << 3 | u8::from(key.is_orphan) << 7]);
            write_varint(&mut keys, series.packed().len() as u64);
            write_sized(&mut texts, key.name.as_bytes());
            write_sized(&mut texts, key.detail.as_bytes());
            if let Some(subject) = &key.subject {
                write_subject(subject, &mut texts);
            }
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
        Self::decode_where(from, |_| true)
    }

    /// [`Table::decode`] for the series that `is_wanted` accepts. The others cost no allocation.
    pub fn decode_where(from: &mut ByteReader<'_>, is_wanted: impl Fn(Labels<'_>) -> bool) -> Option<Table> {
        let (resolution, earliest) = (from.varint32()?, from.varint32()?);
        let services = (0..from.varint()?).map(|_| StoredService::read(from));
        let services: Vec<_> = services.collect::<Option<_>>()?;
        let streams = [from.bytes()?, from.bytes()?, from.bytes()?, from.bytes()?];
        let [mut keys, mut texts, mut times, mut lengths] = streams.map(ByteReader::new);
        let mut table = Table {
            resolution,
            ..Table::default()
        };
        let mut tallies = ByteReader::new(from.bytes()?);
        let mut owner = 0_u32;
        while !keys.is_empty() {
            owner = owner.checked_add(keys.varint32()?)?;
            let service = services.get(owner as usize)?;
            let other = match keys.varint32()?.checked_sub(1) {
                Some(number) => Some(services.get(number as usize)?),
                None => None,
            };
            let labels = Labels {
                service: service.first(NAME),
                environment: service.first(ENVIRONMENT),
                other: other.map(|other| other.first(NAME)),
                name: texts.bytes()?,
                detail: texts.bytes()?,
            };
            let is_wanted = is_wanted(labels);
            let [kind, flags] = keys.array()?;
            let subject = match flags & HAS_SUBJECT {
                0 => None,
                _ if is_wanted => Some(Arc::new(read_subject(&mut texts, decode_text)?)),
                _ => read_subject(&mut texts, |_| Some(())).map(|_| None)?,
            };
            let mut time = earliest;
            for at in 0..keys.varint().filter(|cells| *cells > 0)? {
                time = time.checked_add(times.varint32().filter(|delta| *delta > 0 || at == 0)?)?;
                let packed = tallies.take(lengths.varint32()? as usize)?;
                if is_wanted {
                    let key = to_u32(table.keys.len());
                    table.cells.push(key, time, |out| out.extend_from_slice(packed));
                }
            }
            if is_wanted {
                table.keys.push(Key {
                    service: service.decoded()?,
                    name: decode_text(labels.name)?,
                    detail: decode_text(labels.detail)?,
                    kind,
                    is_root: flags & 1 != 0,
                    is_orphan: flags & 128 != 0,
                    has_links: flags & 2 != 0,
                    has_failed_callee: flags & 4 != 0,
                    peer: *Peer::ALL.get(usize::from(flags >> 3 & 7))?,
                    other: match other {
                        Some(other) => Some(other.decoded()?),
                        None => None,
                    },
                    subject,
                });
            }
        }
        table.keys.is_sorted_by(|a, b| a < b).then_some(table)
    }
}

/// A service in the bytes of a table. A query for one service skips hundreds of others, so each is decoded on first use.
struct StoredService<'a> {
    values: [Option<&'a [u8]>; SERVICE_KEYS.len()],
    decoded: OnceCell<Option<Service>>,
}

impl<'a> StoredService<'a> {
    fn read(from: &mut ByteReader<'a>) -> Option<Self> {
        let mut values = [None; SERVICE_KEYS.len()];
        for value in &mut values {
            if let Some(length) = from.varint32()?.checked_sub(1) {
                *value = Some(from.take(length as usize)?);
            }
        }
        let decoded = OnceCell::new();
        Some(Self { values, decoded })
    }

    fn first(&self, positions: Range<usize>) -> &'a [u8] {
        let mut values = self.values[positions].iter().flatten().copied();
        values.find(|value| !value.is_empty()).unwrap_or_default()
    }

    /// `None` if a value is not UTF-8.
    fn decoded(&self) -> Option<Service> {
        let decode = || {
            let mut service = Service::default();
            for (text, value) in Arc::make_mut(&mut service.0).iter_mut().zip(self.values) {
                if let Some(value) = value {
                    *text = Some(decode_text(value)?);
                }
            }
            Some(service)
        };
        self.decoded.get_or_init(decode).clone()
    }
}

fn write_subject(subject: &Subject, out: &mut Vec<u8>) {
    let origin =
        u8::try_from(ORIGINS.iter().take_while(|origin| **origin != subject.origin).count()).unwrap_or(u8::MAX);
    let flags =
        u8::from(subject.is_request) | u8::from(subject.is_unlisted) << 1 | u8::from(subject.is_without_other) << 2;
    out.push(flags | origin << 3);
    write_varint(out, subject.statement_id);
    for text in subject.texts() {
        write_sized(out, text.as_bytes());
    }
}

fn read_subject<T>(from: &mut ByteReader<'_>, decode: impl Fn(&[u8]) -> Option<T>) -> Option<Subject<T>> {
    let flags = from.u8()?;
    Some(Subject {
        statement_id: from.varint()?,
        text: decode(from.bytes()?)?,
        span_name: decode(from.bytes()?)?,
        operation: decode(from.bytes()?)?,
        origin: *ORIGINS.get(usize::from(flags >> 3))?,
        is_request: flags & 1 != 0,
        is_unlisted: flags & 2 != 0,
        is_without_other: flags & 4 != 0,
    })
}

pub(crate) fn read_text<'a>(from: &mut ByteReader<'a>) -> Option<&'a str> {
    str::from_utf8(from.bytes()?).ok()
}

fn decode_text(bytes: &[u8]) -> Option<Text> {
    str::from_utf8(bytes).ok().map(shared)
}

/// An empty text takes no allocation.
pub(crate) fn shared(text: &str) -> Text {
    if text.is_empty() { Text::default() } else { text.into() }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::SpanTally;

    fn any_cell() -> impl Strategy<Value = (Key, u32, SpanTally)> {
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
                subject: None,
            },
        );
        let subject = (["é?", "a?", "b?"], any::<u64>(), 0..3_usize, any::<[bool; 3]>()).prop_map(
            |([text, span_name, operation], statement_id, origin, [is_request, is_unlisted, is_without_other])| {
                Subject {
                    text: text.into(),
                    statement_id,
                    span_name: span_name.into(),
                    operation: operation.into(),
                    origin: ORIGINS[origin],
                    is_request,
                    is_unlisted,
                    is_without_other,
                }
            },
        );
        let key = (key, prop::option::of(subject)).prop_map(|(key, subject)| Key {
            subject: subject.map(Arc::new),
            ..key
        });
        let tally = (any::<i64>(), any::<bool>(), 1..1_u64 << 32)
            .prop_map(|(nanos, has_failed, weight)| SpanTally::of(nanos, has_failed, weight));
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
            let unnamed = Table::decode_where(&mut ByteReader::new(&bytes), |labels| labels.name.is_empty());
            prop_assert_eq!(unnamed, Some(table.regroup(|key| key.name.is_empty().then(|| key.clone()))));
            let is_of_one_service = |labels: Labels<'_>| labels.service == b"c" && labels.environment == b"a" && labels.other != Some(b"d");
            let of_one_service = Table::decode_where(&mut ByteReader::new(&bytes), is_of_one_service);
            prop_assert_eq!(of_one_service, Some(table.regroup(|key| is_of_one_service(key.labels()).then(|| key.clone()))));
            *at.get_mut(&mut bytes) = byte;
            if let Some(mut damaged) = Table::decode(&mut ByteReader::new(&bytes)) {
                damaged.add(table);
                damaged.limit_subjects();
                damaged.anonymous().edges().encode(|_| true, &mut bytes);
            }
        }
    }
}
