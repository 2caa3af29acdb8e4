//! Requests that no longer come: to a service, an endpoint or a consumer. And services that work, but send no spans.
//!
//! Only the places where requests enter are judged by their counts. A service further down loses its requests because a caller
//! fails or skips it, and that shows in the caller's spans.

use std::collections::{BTreeMap, BTreeSet};

use query::source::TimeRange;

use crate::anomaly::Harm;
use crate::answer::{Cause, Note, NoteKind, Symptom};
use crate::observed::ObservedSample;
use crate::onset::Course;
use crate::traffic::{Fall, Key, Traffic};
use comparison::answer::{Kind, Sides, rounded};
use comparison::conditions::{all_of, operation_is, service_is};
use comparison::facts::{Fact, Measure, Request, Requests};
use comparison::findings::{number, short};
use comparison::statistics::quantile;
use comparison::{MINUTE, SECOND, between, is_within};

/// The spans of this last time may still be on their way.
const LATE: u64 = 30 * SECOND;
/// Up to this share of the usual requests counts as none.
pub(crate) const NONE: f64 = 0.01;
/// This many requests show that something goes on.
const WITNESSES: usize = 10;
/// Falls that begin within this time are one incident.
const TOGETHER: u64 = MINUTE;
/// The operations with the most requests that are judged.
const ENTRIES_MAX: usize = 500;

/// An operation whose requests come from outside or from a queue.
#[derive(Default)]
struct Entry<'a> {
    /// `None` for a server.
    queue: Option<&'a str>,
    rows: Vec<&'a Request>,
}

/// Requests that have fallen far.
pub(crate) struct Absence {
    keys: Vec<Key>,
    fall: Fall,
    is_consumer: bool,
    /// No other requests arrive either.
    is_silence: bool,
    /// Whether spans that are late would look the same, because the whole service has hardly any.
    pub(crate) may_be_late: bool,
    pub(crate) cause: Cause,
}

impl Absence {
    /// Its time in unix seconds, up to an hour.
    pub(crate) fn first_hour(&self) -> std::ops::Range<u64> {
        self.cause.since..(self.fall.sides[1].end_unix_nanos / SECOND).min(self.cause.since + 3_600)
    }

    pub(crate) fn has(&self, key: &counts::Key) -> bool {
        self.cause.may_be_in(key.service.environment())
            && self
                .keys
                .iter()
                .any(|(service, name)| service == key.service.name() && **name == *key.name)
    }
}

fn note(kind: NoteKind, service: &str, message: String, unix_nanos: u64) -> Note {
    Note {
        kind,
        service: service.to_owned(),
        message,
        since: unix_nanos / SECOND,
    }
}

/// The falls within `window`, one for each incident. Those from which nobody suffers are added to `notes`.
pub(crate) fn absences(
    observed: &ObservedSample,
    traffic: &Traffic,
    window: TimeRange,
    is_judged: impl Fn(&str) -> bool,
    notes: &mut Vec<Note>,
) -> Vec<Absence> {
    let (all, first) = (&observed.requests, traffic.first_step());
    let entries = entries(all);
    let entries = Vec::from_iter(entries.iter().filter(|((service, _), _)| is_judged(service)));
    let mut found = Vec::new();
    for group in entries
        .chunk_by(|one, next| one.0.0 == next.0.0)
        .take_while(|_| observed.is_wanted())
    {
        let (consumers, servers): (Vec<_>, Vec<_>) = group.iter().partition(|(_, entry)| entry.queue.is_some());
        for of_kind in [servers, consumers].into_iter().filter(|of_kind| !of_kind.is_empty()) {
            let fall_of = |some: &[(&Key, &Entry<'_>)]| {
                let delay = some.iter().map(|(_, entry)| entry.delay(all)).max().unwrap_or(0);
                let arrived = some.iter().map(|(key, _)| observed.arrived_until(&key.0, &key.1)).min();
                let end = window.end_unix_nanos.min(arrived.unwrap_or(u64::MAX));
                let judged = between(window.start_unix_nanos, end.saturating_sub(LATE + delay));
                let fall = traffic.fall(&Vec::from_iter(some.iter().map(|(key, _)| *key)), first, judged)?;
                Some(Absence::new(observed, traffic, some, fall, some.len() == of_kind.len()))
            };
            let falls = match fall_of(&of_kind) {
                Some(whole) => vec![whole],
                None => of_kind
                    .chunks(1)
                    .filter(|_| of_kind.len() > 1)
                    .filter_map(fall_of)
                    .collect(),
            };
            for absence in falls {
                match absence.harmless(all, traffic, of_kind[0].1.queue) {
                    Some(note) => notes.extend(note),
                    None => found.push(absence),
                }
            }
        }
    }
    found.sort_by(|a, b| {
        a.is_consumer
            .cmp(&b.is_consumer)
            .then(b.cause.impact.total_cmp(&a.cause.impact))
    });
    let mut incidents: Vec<Absence> = Vec::new();
    for mut one in found {
        match incidents
            .iter_mut()
            .find(|known| known.cause.course.since.abs_diff(one.cause.course.since) <= TOGETHER)
        {
            Some(known) => {
                known.cause.impact += one.cause.impact;
                known.cause.effects.push(Symptom::from(one.cause));
            }
            None => {
                if one.is_silence {
                    one.cause.mark_as_silence();
                }
                incidents.push(one);
            }
        }
    }
    incidents
}

/// Whether requests enter at one of the chosen services.
pub(crate) fn has_entries(all: &Requests, is_chosen: impl Fn(&str) -> bool) -> bool {
    entries(all).keys().any(|(service, _)| is_chosen(service))
}

/// An operation of which a third enters cannot fall far unless that part does.
fn entries(all: &Requests) -> BTreeMap<Key, Entry<'_>> {
    let mut operations: BTreeMap<(&str, &str), (Entry<'_>, usize)> = BTreeMap::new();
    for row in &all.rows {
        let operation = all.operation_of(row);
        let (entry, count) = operations.entry((&operation.service, &operation.name)).or_default();
        *count += 1;
        if let Some((Fact::Entry { queue }, _)) = all.facts_of(row, Measure::Entry).next() {
            entry.queue = queue.as_deref();
            entry.rows.push(row);
        }
    }
    let mut entries = Vec::from_iter(
        operations
            .into_iter()
            .filter(|(_, (entry, count))| entry.rows.len() * 3 > *count),
    );
    entries.sort_by_key(|(_, (_, count))| std::cmp::Reverse(*count));
    let named = |((service, name), (entry, _)): ((&str, &str), _)| ((service.to_owned(), name.to_owned()), entry);
    entries.into_iter().take(ENTRIES_MAX).map(named).collect()
}

impl Entry<'_> {
    /// The nanoseconds from the start of a trace to the end of its request, for the slowest of the older half.
    fn delay(&self, all: &Requests) -> u64 {
        let mut rows = self.rows.clone();
        rows.sort_by_key(|row| row.start_unix_nanos);
        let millis = |row: &&Request| {
            [Measure::Lag, Measure::Duration]
                .iter()
                .filter_map(|measure| all.value_of(row, *measure))
                .sum()
        };
        (f64::from(quantile(
            &Vec::from_iter(rows[..rows.len() / 2].iter().map(millis)),
            0.95,
        )) * 1e6) as u64
    }
}

impl Absence {
    fn new(
        observed: &ObservedSample,
        traffic: &Traffic,
        entries: &[(&Key, &Entry<'_>)],
        fall: Fall,
        is_whole: bool,
    ) -> Self {
        let (((service, name), entry), [before, during]) = (entries[0], fall.sides);
        let [old, new] = fall.rates.map(number);
        // The sample may lack the operations that go on.
        let rest = traffic.rate(during, |key| key.0 == *service) - fall.rates[1];
        let is_whole_service = is_whole && rest <= fall.rates[0] / 4.0;
        let is_whole = is_whole_service || (is_whole && entry.queue.is_some());
        let operation = match entries.len() {
            _ if is_whole => String::new(),
            1 => format!(" for {}", short(name)),
            count => format!(" for {} and {} more", short(name), count - 1),
        };
        let has_stopped = fall.rates[1] <= fall.rates[0] * NONE;
        let amount = if has_stopped { "no" } else { "fewer" };
        let rate = format!(
            "traffic dropped from {old} per second to {}",
            if has_stopped { "0" } else { &new }
        );
        let message = match entry.queue {
            Some(queue) => format!(
                "the consumer {service} takes {amount} messages from {}{operation}: {rate}",
                format!("the queue {queue}").trim_end()
            ),
            None => format!("{service} gets {amount} requests{operation}: {rate}"),
        };
        let settled = between(during.start_unix_nanos + LATE / 2, during.end_unix_nanos);
        let is_silence = traffic.rate(settled, |_| true) == 0.0;
        let keys = Vec::from_iter(entries.iter().map(|(key, _)| (*key).clone()));
        let operations = observed.requests.operations.entries.iter();
        let roots = operations.filter(|operation| operation.caller.is_empty());
        let roots = BTreeSet::from_iter(roots.map(|root| (&*root.service, &*root.name)));
        let is_entry = |key: &Key| roots.contains(&(&*key.0, &*key.1));
        let lost = fall.rates[0] - fall.rates[1];
        let seconds = (during.end_unix_nanos - during.start_unix_nanos) as f64 / SECOND as f64;
        let [expected, missing] = [fall.rates[0], lost].map(|rate| (rate * seconds).round() as usize);
        let earlier = entries
            .iter()
            .flat_map(|(_, entry)| &entry.rows)
            .filter(|row| is_within(before, row.start_unix_nanos));
        let filter = all_of([service_is(service), operation_is(name).filter(|_| !is_whole)]);
        let cause = Cause {
            service: service.clone(),
            kind: Kind::Calls,
            title: Harm::Absence.title(service),
            summary: message.clone(),
            message,
            operation: if is_whole { String::new() } else { name.clone() },
            old: rounded(fall.rates[0]),
            new: rounded(fall.rates[1]),
            since: during.start_unix_nanos / SECOND,
            path: vec![service.clone()],
            confidence: 0.9999,
            filter,
            requests: Sides {
                old: [0, expected],
                new: [missing, expected],
            },
            traces: Sides {
                old: earlier
                    .max_by_key(|row| row.start_unix_nanos)
                    .map(|row| row.trace.to_string())
                    .unwrap_or_default(),
                new: String::new(),
            },
            impact: lost / traffic.rate(before, is_entry).max(lost),
            course: Course {
                since: during.start_unix_nanos,
                until: None,
            },
            witnesses: [service.clone()].into(),
            is_absence: true,
            ..Cause::default()
        };
        Self {
            keys,
            fall,
            is_consumer: entry.queue.is_some(),
            is_silence,
            may_be_late: is_silence || is_whole_service,
            cause,
        }
    }

    /// `Some` if the fall is no cause, with a note if it is worth one.
    fn harmless(&self, all: &Requests, traffic: &Traffic, queue: Option<&str>) -> Option<Option<Note>> {
        let (service, [before, during]) = (&self.cause.service, self.fall.sides);
        let rows = |side| all.rows.iter().filter(move |row| is_within(side, row.start_unix_nanos));
        let key = |row: &Request| (&all.operation_of(row).service, &all.operation_of(row).name);
        let is_entry = |row: &&Request| all.value_of(row, Measure::Entry).is_some();
        // Its callees go on, without their parents.
        let callees = BTreeSet::from_iter(
            rows(before)
                .filter(|row| all.operation_of(row).caller == *service)
                .map(key),
        );
        let [usual, orphans] = [before, during].map(|side| {
            rows(side)
                .filter(is_entry)
                .filter(|row| all.operation_of(row).caller.is_empty() && callees.contains(&key(row)))
                .count() as f64
                / rows(side).count().max(1) as f64
        });
        if orphans * rows(during).count() as f64 >= WITNESSES as f64 && orphans > 4.0 * usual {
            let message =
                format!("{service} sends no spans any more, but the services that it calls still get its requests");
            return Some(Some(note(NoteKind::Spans, service, message, during.start_unix_nanos)));
        }
        // Nothing is sent to its queue any more, which is the producer's change.
        let is_sent = |row: &&Request| {
            all.facts_of(row, Measure::Sent)
                .any(|(fact, _)| Some(fact.detail()) == queue)
        };
        let is_taken = |row: &&Request| self.keys.iter().any(|(service, name)| (service, name) == key(row));
        let [old, new] =
            [before, during].map(|side| [rows(side).filter(is_sent).count(), rows(side).filter(is_taken).count()]);
        if old[0] >= WITNESSES && (new[0] < WITNESSES || new[1] * old[0] * 2 > old[1] * new[0]) {
            return Some(None);
        }
        // Users have turned to other endpoints, or the endpoint has a new name.
        let [usual, left] = self.fall.rates;
        let is_none = |rate: f64| rate <= usual * NONE;
        let is_other = |key: &Key| key.0 == *service && !self.keys.contains(key);
        let gained = traffic.rate(during, is_other) - traffic.rate(before, is_other);
        // A rolling update brings the new name minutes before the old one is gone.
        let early = between(
            before.start_unix_nanos,
            before.start_unix_nanos.midpoint(before.end_unix_nanos),
        );
        let renamed = traffic.rate(during, |key| is_other(key) && is_none(traffic.rate_of(early, key)));
        (if is_none(left) { renamed } else { gained } >= (usual - left) / 2.0).then(|| {
            let message = format!("{}, and more for other operations", self.cause.message);
            Some(note(NoteKind::Traffic, service, message, during.start_unix_nanos))
        })
    }
}

/// Notes on services that answer their callers, but whose spans have stopped within `window`.
pub(crate) fn unexported(observed: &ObservedSample, window: TimeRange) -> Vec<Note> {
    let all = &observed.requests;
    let mut lasts: BTreeMap<&str, (u64, usize)> = BTreeMap::new();
    for row in &all.rows {
        let (last, _) = lasts.entry(&all.operation_of(row).service).or_default();
        *last = row.start_unix_nanos.max(*last);
    }
    let settled = window.end_unix_nanos.saturating_sub(LATE);
    lasts.retain(|service, _| observed.late_gaps.iter().all(|gap| gap.scope.service != *service));
    lasts.retain(|_, (last, _)| (window.start_unix_nanos.saturating_sub(LATE)..settled).contains(last));
    for row in all
        .rows
        .iter()
        .filter(|row| !lasts.is_empty() && row.start_unix_nanos < settled)
        .collect::<Vec<_>>()
    {
        for (fact, _) in all.facts_of(row, Measure::RoundTrip) {
            if let Some((last, answers)) = lasts.get_mut(fact.peer()) {
                // When all spans stop, those of one service may stop an export earlier.
                *answers += usize::from(row.start_unix_nanos > *last + LATE / 2);
            }
        }
    }
    let silent = lasts.into_iter().filter(|(_, (_, answers))| *answers >= WITNESSES);
    let message = |service| format!("{service} sends no spans any more, but it still answers its callers");
    silent
        .map(|(service, (last, _))| note(NoteKind::Spans, service, message(service), last))
        .collect()
}
