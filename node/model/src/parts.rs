//! Spans that arrive in parts: which rows are parts, which span each belongs to, and how they are folded into one.
//!
//! ```text
//! running     id 7  "job"  start, no end     {attempt: 1}  ─┐
//! addition    id 7         no name, no end   event, error  ─┼─►  id 7 "job" start end {attempt: 2} event error
//! finished    id 7  "job"  start, end        {attempt: 2}  ─┘
//! ```
//! Receivers turn every protocol's form of a part into a span without an end. The block writer folds the parts that it
//! has together, and queries fold the others, by the same rules:
//! - the finished version is the *main* row; without one it is the running version, and else the earliest addition;
//! - the other parts add the attributes, events and links that it lacks, and an error. They also supply a missing name,
//!   kind or parent;
//! - two finished spans are never folded, nor are rows of different kinds, services or hosts. A finished span that is sent
//!   again after it was folded is a duplicate ([`is_earlier_copy`]).

use std::cmp::Reverse;

use hashbrown::HashSet;

use crate::otlp::{self, Repeated, span_field};
use crate::proto::{self, Fields, Malformed};

/// Parts add events, or links, only while a span has fewer. The others are counted as dropped.
pub const MESSAGES_MAX: usize = 1024;
/// The attribute with the address of a Zipkin span's host.
pub const ADDRESS_KEY: &str = "network.local.address";
/// The number of spans with one id among which a part looks for its own.
const MAINS_MAX: usize = 64;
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
            // Version 0.1 stored Zipkin's late tags with their start as their end.
            (false, true) if duration_nanos == 0 && kind == 0 => Self::Addition,
            (false, _) => Self::Finished,
        }
    }

    pub fn is_part(self) -> bool {
        self != Self::Finished
    }
}

/// A row that is a part, or has the ids of one.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    /// The caller's number for the row; later arrivals have higher numbers.
    pub row: u32,
    pub trace: u128,
    pub id: [u8; 8],
    pub completion: Completion,
    pub kind: u8,
    pub start_unix_nanos: u64,
    /// Empty if unknown.
    pub service: &'a [u8],
    /// The value of [`ADDRESS_KEY`]; empty if unknown.
    pub address: &'a [u8],
}

impl Member<'_> {
    /// How well this part fits `main`, higher is better; `None` if they are different spans.
    fn fit(&self, main: &Self) -> Option<impl Ord + use<>> {
        let has_kind = self.kind == main.kind || self.kind == 0 || main.kind == 0;
        let agree = |own: &[u8], other: &[u8]| own == other || own.is_empty() || other.is_empty();
        (has_kind && agree(self.service, main.service) && agree(self.address, main.address)).then(|| {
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
    /// Never empty. Of two parts with a value for one field, the first wins.
    pub parts: Vec<u32>,
}

/// The spans that have several rows among `members`, ascending by their main rows.
pub fn groups(mut members: Vec<Member<'_>>) -> Vec<Group> {
    members.sort_unstable_by_key(|one| {
        (
            one.trace,
            one.id,
            one.completion,
            one.start_unix_nanos,
            Reverse(one.row),
        )
    });
    let mut groups = Vec::new();
    for same_id in members.chunk_by(|a, b| (a.trace, a.id) == (b.trace, b.id)) {
        let mut mains: Vec<(&Member<'_>, Vec<u32>)> = Vec::new();
        for member in same_id {
            let tried = if member.completion.is_part() { MAINS_MAX } else { 0 };
            let fits = mains.iter().take(tried).enumerate();
            let fits = fits.filter_map(|(at, (main, _))| Some((member.fit(main)?, Reverse(at))));
            match fits.max() {
                Some((_, Reverse(at))) => mains[at].1.push(member.row),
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
                Repeated::Attribute(entry) => {
                    let key = otlp::read_key_value(entry.bytes()?)?.key;
                    decoded.attributes.push((key, entry.raw));
                }
                Repeated::Event(entry) => decoded.events.extend_from_slice(entry.raw),
                Repeated::Link(entry) => decoded.links.extend_from_slice(entry.raw),
                Repeated::Again { .. } | Repeated::Unknown(_) => {}
            }
            Ok::<(), Malformed>(())
        })?;
        decoded.is_error = otlp::read_status(view.status.unwrap_or_default())?.code == ERROR;
        Ok(Self { view, ..decoded })
    }
}

/// Whether `span` is an earlier state of `folded`: a copy that was sent again, and lacks only what parts have added.
pub fn is_earlier_copy(span: &[u8], folded: &[u8]) -> Result<bool, Malformed> {
    let (own, other) = (Decoded::read(span)?, Decoded::read(folded)?);
    let identity = |row: &Decoded<'_>| {
        let view = &row.view;
        let numbers = (view.kind, view.start_unix_nanos, view.end_unix_nanos, view.flags);
        (
            numbers,
            [view.name, view.parent_span_id, view.trace_state].map(<[u8]>::to_vec),
        )
    };
    let attributes: HashSet<_> = other.attributes.iter().collect();
    let has_late_error = other.is_error && !own.is_error;
    let has_more = own.attributes.len() < other.attributes.len()
        || own.events.len() + own.links.len() < other.events.len() + other.links.len()
        || has_late_error;
    Ok(has_more
        && identity(&own) == identity(&other)
        && (own.view.status == other.view.status || has_late_error)
        && own.attributes.iter().all(|attribute| attributes.contains(attribute))
        && other.events.starts_with(&own.events)
        && other.links.starts_with(&own.links))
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
            start_unix_nanos: *start,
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

    fn span(name: &str, status: u8, attributes: &[(&str, i64)], events: std::ops::Range<u64>) -> Vec<u8> {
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
        let main = span("job", 2, &[("attempt", 2)], 1..3);
        let parts = [
            span("old", 0, &[("attempt", 1), ("a", 1)], 1..2),
            span("", 3, &[("a", 2)], 3..4),
        ];
        let mut folded = Vec::new();
        fold(&main, parts.iter().map(Vec::as_slice), &mut folded).unwrap();
        let wanted = span("job", 3, &[("attempt", 2), ("a", 1)], 1..4);
        let (folded, wanted) = (Decoded::read(&folded).unwrap(), Decoded::read(&wanted).unwrap());
        assert_eq!(
            (folded.view.name, folded.view.status, folded.attributes, folded.events),
            (wanted.view.name, wanted.view.status, wanted.attributes, wanted.events)
        );
    }

    #[test]
    fn events_of_ten_thousand_parts_are_bounded_and_the_rest_counted() {
        let parts: Vec<_> = (0..10_000).map(|time| span("", 0, &[], time..time + 1)).collect();
        let mut folded = Vec::new();
        fold(&span("job", 0, &[], 0..0), parts.iter().map(Vec::as_slice), &mut folded).unwrap();
        let (folded, kept) = (
            Decoded::read(&folded).unwrap(),
            span("", 0, &[], 0..MESSAGES_MAX as u64),
        );
        assert_eq!(folded.events, Decoded::read(&kept).unwrap().events);
        assert_eq!(folded.view.dropped_events, 10_000 - MESSAGES_MAX as u64);
    }
}
