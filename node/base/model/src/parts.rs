//! Span identity: the one rule that says when two rows are one span, and how such rows are folded into one.
//!
//! ```text
//! running     id 7  "job"  start, no end     {attempt: 1}  ─┐
//! addition    id 7         no name, no end   event, error  ─┼─►  id 7 "job" start end {attempt: 2} event error
//! finished    id 7  "job"  start, end        {attempt: 2}  ─┤
//! copy        id 7  "job"  start, end        {attempt: 2}  ─┘
//! ```
//! Receivers turn every protocol's form of a part into a span without an end. The block writer folds the rows that it
//! has together, and queries and imports compare the others, all by [`groups_by_owner`]:
//! - rows of one span have its trace id and span id, and agree in kind, service and host;
//! - they have one owner ([`crate::ownership`]), which only an addition may leave unstated;
//! - two finished rows are *copies* if they also agree in name, start and duration ([`Member::is_copy_of`]). Folding
//!   changes none of these fields but to fill an absent one, so the verdict is the same before and after a flush;
//! - the finished version is the *main* row; without one it is the running version, and else the earliest addition;
//! - the other rows add the attributes, events and links that it lacks, and an error. They also supply a missing name,
//!   kind or parent.

use std::cmp::{Ordering, Reverse};
use std::hash::Hash;

use hashbrown::{HashMap, HashSet};

use crate::otlp::{self, RawSpanField, span_field};
use crate::ownership::Ownership;
use crate::proto::{self, Fields, Malformed};

/// Parts add events, or links, only while a span has fewer. The others are counted as dropped.
pub const MESSAGES_MAX: usize = 1024;
/// The attribute with the address of a Zipkin span's host.
pub const ADDRESS_KEY: &str = "network.local.address";
/// The number of spans with one id among which a row looks for its own.
const MAINS_MAX: usize = 64;
/// The number of remembered comparisons of owners.
const RESOURCE_PAIRS_MAX: usize = 4096;
/// The times of copies differ by less than this: Zipkin and Jaeger round them to microseconds.
const ROUNDING_NANOS: u64 = 1_000;
/// `SPAN_KIND_CLIENT`
const CLIENT: u8 = 3;
/// `STATUS_CODE_ERROR`
const ERROR: u64 = 2;

/// How much of a span a row holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Completion {
    Finished,
    /// A span without an end.
    Running,
    /// Late tags or events, without a name or an end.
    Addition,
}

impl Completion {
    /// Classifies a stored row. `is_nameless` is called only for a row without a positive duration.
    #[inline]
    pub fn of(start_unix_nanos: u64, duration_nanos: i64, kind: u8, is_nameless: impl FnOnce() -> bool) -> Self {
        if duration_nanos > 0 {
            return Self::Finished;
        }
        let lacks_end = start_unix_nanos != 0 && start_unix_nanos.wrapping_add_signed(duration_nanos) == 0;
        match (lacks_end, is_nameless()) {
            (true, false) => Self::Running,
            (true, true) => Self::Addition,
            // In a block that does not mark its parts, Zipkin's late tags have their start as their end.
            (false, true) if duration_nanos == 0 && kind == 0 => Self::Addition,
            (false, _) => Self::Finished,
        }
    }

    pub fn is_part(self) -> bool {
        self != Self::Finished
    }
}

/// The fields of a row that decide which span it belongs to.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    /// The caller's number for the row; later arrivals have higher numbers.
    pub row: u32,
    pub trace: u128,
    pub id: [u8; 8],
    pub completion: Completion,
    pub kind: u8,
    pub start_unix_nanos: u64,
    pub duration_nanos: i64,
    /// Empty if unknown.
    pub name: &'a [u8],
    /// Empty if unknown.
    pub service: &'a [u8],
    /// The value of [`ADDRESS_KEY`]; empty if unknown.
    pub address: &'a [u8],
}

/// Whether two texts may describe one span. Zipkin stores names in lower case.
fn agree(own: &[u8], other: &[u8]) -> bool {
    own.is_empty() || other.is_empty() || own.eq_ignore_ascii_case(other)
}

/// Whether rows of these kinds may be one span; 0 is the unspecified kind.
pub fn kinds_agree(own: u8, other: u8) -> bool {
    own == other || own == 0 || other == 0
}

/// The keys that occur twice with kinds that agree. A row with any other key, usually its ids, has no copy among `rows`.
pub fn repeated<K: Hash + Eq + Copy>(rows: impl Iterator<Item = (K, u8)>) -> HashSet<K> {
    let (mut kinds, mut repeated) = (HashMap::<K, u8>::with_capacity(rows.size_hint().0), HashSet::new());
    for (key, kind) in rows {
        let (seen, own) = (kinds.entry(key).or_default(), 1 << kind.min(7));
        if *seen & (own | 1) != 0 || (kind == 0 && *seen != 0) {
            repeated.insert(key);
        }
        *seen |= own;
    }
    repeated
}

impl<'a> Member<'a> {
    /// Whether two rows with the same ids are the same version of one span: one was sent again, or through another system.
    pub fn is_copy_of(&self, other: &Self) -> bool {
        // Zipkin rounds a duration of zero up to a whole microsecond.
        let has_duration =
            self.completion.is_part() || self.duration_nanos.abs_diff(other.duration_nanos) <= ROUNDING_NANOS;
        self.completion == other.completion
            && self.start_unix_nanos.abs_diff(other.start_unix_nanos) < ROUNDING_NANOS
            && has_duration
            && agree(self.name, other.name)
            && self.has_origin_of(other)
    }

    /// Whether kind, service and host agree.
    pub fn has_origin_of(&self, other: &Self) -> bool {
        kinds_agree(self.kind, other.kind) && agree(self.service, other.service) && agree(self.address, other.address)
    }

    /// Of several copies, the one with the highest rank is the main row: the most complete, then the least rounded.
    fn rank(&self) -> impl Ord + use<'a> {
        let texts = [self.service, self.address, self.name];
        let present = (texts.map(|text| !text.is_empty()), self.kind != 0);
        (
            present,
            self.start_unix_nanos,
            self.duration_nanos,
            Reverse(texts),
            self.kind,
        )
    }

    /// An order of the rows of one id in which finished ones come first, however they arrived.
    fn order(&self, other: &Self) -> Ordering {
        let by_content = || match self.completion {
            Completion::Finished => other.rank().cmp(&self.rank()),
            Completion::Running | Completion::Addition => Ordering::Equal,
        };
        let key = |one: &Self| (one.trace, one.id, one.completion, one.start_unix_nanos);
        key(self)
            .cmp(&key(other))
            .then_with(by_content)
            .then(other.row.cmp(&self.row))
    }

    /// How well this part fits `main`, higher is better; `None` if they are different spans.
    fn fit(&self, main: &Self) -> Option<impl Ord + use<>> {
        self.has_origin_of(main).then(|| {
            let has_started = main.start_unix_nanos <= self.start_unix_nanos;
            (
                (self.kind == main.kind, self.service == main.service),
                // Zipkin marks the late tags of a server span that shares its id, so unmarked ones are the client's.
                main.kind == CLIENT,
                has_started,
                Reverse(main.start_unix_nanos.abs_diff(self.start_unix_nanos)),
            )
        })
    }
}

/// The rows of one span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    pub main: u32,
    /// Its copies, then its parts; never empty. Of two with a value for one field, the first wins.
    pub parts: Vec<u32>,
}

/// [`groups_by_owner`] for rows of one owner.
pub fn groups(members: Vec<Member<'_>>) -> Vec<Group> {
    groups_by_owner(members, |_| &[])
}

/// The spans that have several rows among `members`, ascending by their main rows. `resource` gives the `Resource` message of a
/// [`Member::row`].
pub fn groups_by_owner<'r>(mut members: Vec<Member<'_>>, resource: impl Fn(u32) -> &'r [u8]) -> Vec<Group> {
    // Resources are interned, so their addresses identify them.
    let mut known = HashMap::new();
    let mut ownership = |row: &Member<'_>, main: &Member<'_>| {
        let pair = [resource(row.row), resource(main.row)];
        if known.len() == RESOURCE_PAIRS_MAX {
            known.clear();
        }
        let found = *known
            .entry(pair.map(std::ptr::from_ref))
            .or_insert_with(|| Ownership::of(pair[0], pair[1]));
        // An addition that joined another would take its owner, and might then miss its span.
        let may_be_unstated = row.completion == Completion::Addition && main.completion != Completion::Addition;
        (found == Ownership::Same || (found == Ownership::Unstated && may_be_unstated)).then_some(found)
    };
    members.sort_unstable_by(Member::order);
    let mut groups = Vec::new();
    for same_id in members.chunk_by(|a, b| (a.trace, a.id) == (b.trace, b.id)) {
        let mut mains: Vec<(&Member<'_>, Vec<u32>)> = Vec::new();
        for member in same_id {
            let tried = mains.iter().enumerate();
            let own = if member.completion.is_part() {
                let fits = tried.take(MAINS_MAX);
                let fits = fits.filter_map(|(at, (main, _))| {
                    let fit = member.fit(main)?;
                    Some(((ownership(member, main)?, fit), Reverse(at)))
                });
                fits.max().map(|(_, Reverse(at))| at)
            } else {
                let mut nearest = tried.rev().take(MAINS_MAX);
                nearest.find_map(|(at, (main, _))| {
                    (member.is_copy_of(main) && ownership(member, main).is_some()).then_some(at)
                })
            };
            match own.map(|at| &mut mains[at]) {
                Some((main, others)) if !member.completion.is_part() && member.rank() > main.rank() => {
                    others.push(std::mem::replace(main, member).row);
                }
                Some((_, others)) => others.push(member.row),
                None => mains.push((member, Vec::new())),
            }
        }
        let several = mains.into_iter().filter(|(_, parts)| !parts.is_empty());
        groups.extend(several.map(|(main, parts)| Group { main: main.row, parts }));
    }
    groups.sort_unstable_by_key(|group| group.main);
    groups
}

/// Appends the raw events, or links, of a main row and those of its parts that differ from all before them. Returns the
/// number left out because of [`MESSAGES_MAX`].
pub fn fold_messages<'a>(
    own: &'a [u8],
    of_parts: impl IntoIterator<Item = &'a [u8]>,
    out: &mut Vec<u8>,
) -> Result<u64, Malformed> {
    let (mut known, mut dropped) = (HashSet::new(), 0);
    let mut fields = Fields::new(own);
    while let Some(entry) = fields.next_field()? {
        known.insert(entry.raw);
    }
    out.extend_from_slice(own);
    for messages in of_parts {
        let mut fields = Fields::new(messages);
        while let Some(entry) = fields.next_field()? {
            match known.insert(entry.raw) {
                true if known.len() <= MESSAGES_MAX => out.extend_from_slice(entry.raw),
                is_new => dropped += u64::from(is_new),
            }
        }
    }
    Ok(dropped)
}

/// A `Span` message, taken apart.
#[derive(Default)]
struct Decoded<'a> {
    view: otlp::SpanView<'a>,
    /// Keys and raw fields.
    attributes: Vec<(&'a [u8], &'a [u8])>,
    events: Vec<u8>,
    links: Vec<u8>,
    is_error: bool,
}

impl<'a> Decoded<'a> {
    fn read(span: &'a [u8]) -> Result<Self, Malformed> {
        let mut decoded = Self::default();
        let view = otlp::read_span(span, |repeated| {
            match repeated {
                RawSpanField::Attribute(entry) => {
                    let key = otlp::read_key_value(entry.bytes()?)?.key;
                    decoded.attributes.push((key, entry.raw));
                }
                RawSpanField::Event(entry) => decoded.events.extend_from_slice(entry.raw),
                RawSpanField::Link(entry) => decoded.links.extend_from_slice(entry.raw),
                RawSpanField::Again { .. } | RawSpanField::Unknown(_) => {}
            }
            Ok::<(), Malformed>(())
        })?;
        decoded.is_error = otlp::read_status(view.status.unwrap_or_default())?.code == ERROR;
        Ok(Self { view, ..decoded })
    }
}

/// Writes the one `Span` message of a main row and its parts, which are given in the order of [`Group::parts`].
pub fn fold<'a>(main: &'a [u8], parts: impl IntoIterator<Item = &'a [u8]>, out: &mut Vec<u8>) -> Result<(), Malformed> {
    use span_field::{DROPPED_EVENTS, DROPPED_LINKS, EVENTS, KIND, LINKS, NAME, PARENT_SPAN_ID, STATUS};
    let own = Decoded::read(main)?;
    let parts = parts.into_iter().map(Decoded::read).collect::<Result<Vec<_>, _>>()?;
    let all = || std::iter::once(&own).chain(&parts);
    let mut fields = Fields::new(main);
    while let Some(entry) = fields.next_field()? {
        if ![
            PARENT_SPAN_ID,
            NAME,
            KIND,
            EVENTS,
            DROPPED_EVENTS,
            LINKS,
            DROPPED_LINKS,
            STATUS,
        ]
        .contains(&entry.number)
        {
            out.extend_from_slice(entry.raw);
        }
    }
    let mut parents = all().map(|row| row.view.parent_span_id);
    let parent = parents.find(|id| id.iter().any(|byte| *byte != 0));
    let parent = parent.unwrap_or(own.view.parent_span_id);
    if !parent.is_empty() {
        proto::write_bytes(out, PARENT_SPAN_ID, parent);
    }
    if let Some(name) = all().map(|row| row.view.name).find(|name| !name.is_empty()) {
        proto::write_bytes(out, NAME, name);
    }
    if let Some(kind) = all().map(|row| row.view.kind).find(|kind| *kind != 0) {
        proto::write_varint_field(out, KIND, kind);
    }
    if let Some(status) = all().find(|row| row.is_error).unwrap_or(&own).view.status {
        proto::write_bytes(out, STATUS, status);
    }
    let mut keys: HashSet<&[u8]> = own.attributes.iter().map(|(key, _)| *key).collect();
    for (key, raw) in parts.iter().flat_map(|part| &part.attributes) {
        if keys.insert(key) {
            out.extend_from_slice(raw);
        }
    }
    let events = fold_messages(&own.events, parts.iter().map(|part| &part.events[..]), out)?;
    let links = fold_messages(&own.links, parts.iter().map(|part| &part.links[..]), out)?;
    for (number, count) in [
        (DROPPED_EVENTS, own.view.dropped_events.saturating_add(events)),
        (DROPPED_LINKS, own.view.dropped_links.saturating_add(links)),
    ] {
        if count > 0 {
            proto::write_varint_field(out, number, count.min(u32::MAX.into()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Completion::{Addition, Finished, Running};
    use super::*;
    use crate::Value;
    use crate::otlp::SpanParts;

    const START: u64 = 1_800_000_000_000_000_000;

    #[test]
    fn only_a_missing_end_or_a_blank_row_is_a_part() {
        let no_end = START.cast_signed().wrapping_neg();
        for (duration, kind, is_nameless, wanted) in [
            (5, 0, true, Finished),
            (0, 0, false, Finished),
            (0, 2, true, Finished),
            (-5, 0, true, Finished),
            (no_end, 2, false, Running),
            (no_end, 2, true, Addition),
            (0, 0, true, Addition),
        ] {
            let found = Completion::of(START, duration, kind, || is_nameless);
            assert_eq!(found, wanted, "{duration} {kind} {is_nameless}");
        }
    }

    /// Groups rows of one id: completion, kind, start and service.
    fn grouped(rows: &[(Completion, u8, u64, &'static str)]) -> Vec<(u32, Vec<u32>)> {
        let members = (0..).zip(rows).map(|(row, (completion, kind, start, service))| Member {
            row,
            trace: 1,
            id: [7; 8],
            completion: *completion,
            kind: *kind,
            start_unix_nanos: *start * ROUNDING_NANOS,
            duration_nanos: 5,
            name: b"",
            service: service.as_bytes(),
            address: b"",
        });
        let groups = groups(members.collect()).into_iter();
        groups.map(|group| (group.main, group.parts)).collect()
    }

    #[test]
    fn a_part_joins_its_own_side_of_a_call() {
        let (client, server) = ((Finished, 3, 10, "web"), (Finished, 2, 11, "db"));
        let (of_client, of_server) = ((Addition, 0, 20, "web"), (Addition, 0, 20, "db"));
        assert_eq!(
            grouped(&[of_server, client, server, of_client]),
            [(1, vec![3]), (2, vec![0])]
        );
        assert_eq!(grouped(&[client, of_server]), [], "the server span may come later");
        assert_eq!(grouped(&[client, (Running, 2, 11, "web")]), []);
        let own_server = (Finished, 2, 11, "web");
        assert_eq!(grouped(&[own_server, client, of_client]), [(1, vec![2])]);
    }

    #[test]
    fn the_latest_running_version_stands_for_an_unfinished_span() {
        let running = (Running, 1, 10, "job");
        assert_eq!(grouped(&[(Addition, 0, 5, "job"), running, running]), [(2, vec![1, 0])]);
        let retries = [(Finished, 2, 10, "db"), (Finished, 2, 30, "db")];
        assert_eq!(grouped(&retries), []);
        assert_eq!(
            grouped(&[retries[0], retries[1], (Running, 2, 30, "db")]),
            [(1, vec![2])]
        );
    }

    const ORIGINAL: Member<'static> = Member {
        row: 0,
        trace: 1,
        id: [7; 8],
        completion: Finished,
        kind: 1,
        start_unix_nanos: START + 123,
        duration_nanos: 4_567,
        name: b"Charge",
        service: b"Shop",
        address: b"",
    };

    #[test]
    fn copies_agree_in_all_that_folding_cannot_change() {
        let through_zipkin = Member {
            kind: 0,
            start_unix_nanos: START,
            duration_nanos: 4_000,
            name: b"charge",
            service: b"shop",
            ..ORIGINAL
        };
        let streamed = Member {
            service: b"",
            ..ORIGINAL
        };
        for rows in [
            [ORIGINAL, through_zipkin, streamed],
            [streamed, through_zipkin, ORIGINAL],
        ] {
            let members = (0..).zip(rows).map(|(row, member)| Member { row, ..member });
            let [Group { main, parts }] = &groups(members.collect())[..] else {
                panic!("not one span")
            };
            assert_eq!((rows[*main as usize].service, parts.len()), (ORIGINAL.service, 2));
        }
        for other in [
            Member { kind: 2, ..ORIGINAL },
            Member {
                start_unix_nanos: START + 1_123,
                ..ORIGINAL
            },
            Member {
                duration_nanos: 6_000,
                ..ORIGINAL
            },
            Member {
                name: b"Refund",
                ..ORIGINAL
            },
            Member {
                service: b"Bank",
                ..ORIGINAL
            },
        ] {
            assert_eq!(groups(vec![ORIGINAL, Member { row: 1, ..other }]), [], "{other:?}");
        }
    }

    #[test]
    fn the_two_sides_of_a_call_are_not_repeated() {
        let rows = [
            ('a', 2),
            ('a', 3),
            ('b', 2),
            ('b', 2),
            ('c', 0),
            ('c', 3),
            ('d', 3),
            ('d', 0),
            ('e', 1),
        ];
        assert_eq!(repeated(rows.into_iter()), HashSet::from(['b', 'c', 'd']));
    }

    fn encoded_span(name: &str, status: u8, attributes: &[(&str, i64)], events: std::ops::Range<u64>) -> Vec<u8> {
        let (mut raw, mut out) = (Vec::new(), Vec::new());
        for time in events {
            let mut event = Vec::new();
            proto::write_fixed64(&mut event, 1, time);
            proto::write_bytes(&mut raw, span_field::EVENTS, &event);
        }
        let parts = SpanParts {
            name: name.as_bytes(),
            status,
            events: &raw,
            ..SpanParts::default()
        };
        otlp::write_span(&mut out, &parts, |out| {
            for (key, value) in attributes {
                let pair = crate::value::key_value(key.as_bytes(), &Value::Int(*value));
                proto::write_bytes(out, span_field::ATTRIBUTES, &pair);
            }
        });
        out
    }

    #[test]
    fn parts_add_what_the_main_row_lacks() {
        let main = encoded_span("job", 2, &[("attempt", 2)], 1..3);
        let parts = [
            encoded_span("old", 0, &[("attempt", 1), ("a", 1)], 1..2),
            encoded_span("", 3, &[("a", 2)], 3..4),
        ];
        let mut folded = Vec::new();
        fold(&main, parts.iter().map(Vec::as_slice), &mut folded).unwrap();
        let wanted = encoded_span("job", 3, &[("attempt", 2), ("a", 1)], 1..4);
        let (folded, wanted) = (Decoded::read(&folded).unwrap(), Decoded::read(&wanted).unwrap());
        assert_eq!(
            (folded.view.name, folded.view.status, folded.attributes, folded.events),
            (wanted.view.name, wanted.view.status, wanted.attributes, wanted.events)
        );
    }

    #[test]
    fn events_of_ten_thousand_parts_are_bounded_and_the_rest_counted() {
        let parts: Vec<_> = (0..10_000)
            .map(|time| encoded_span("", 0, &[], time..time + 1))
            .collect();
        let mut folded = Vec::new();
        fold(
            &encoded_span("job", 0, &[], 0..0),
            parts.iter().map(Vec::as_slice),
            &mut folded,
        )
        .unwrap();
        let (folded, kept) = (
            Decoded::read(&folded).unwrap(),
            encoded_span("", 0, &[], 0..MESSAGES_MAX as u64),
        );
        assert_eq!(folded.events, Decoded::read(&kept).unwrap().events);
        assert_eq!(folded.view.dropped_events, 10_000 - MESSAGES_MAX as u64);
    }
}
