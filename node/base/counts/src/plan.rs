//! A query for counts, and the step from tables by minute to its answer.
//!
//! Invariant: in a view, a foreign parent or callee gives the same answer as one that has not arrived.

use std::ops::RangeInclusive;
use std::sync::Arc;

use classifier::{CLIENT, PRODUCER, Peer, RulesId};
use hashbrown::HashMap;

use crate::key::{Key, Labels, Service, Text};
use crate::table::{Sum, Table};
use crate::{Breakdown, HOUR_MINUTES, MINUTE_NANOS, Subject};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Plan {
    /// In unix minutes. A step has the spans that start at or after its beginning, and before its end.
    pub start_minute: u32,
    pub step_minutes: u32,
    pub steps: u32,
    /// Replaces those steps. All blocks are then scanned, so it suits only a range with few spans.
    pub exact: Option<ExactSteps>,
    /// The other tables of the answer stay empty.
    pub breakdowns: Vec<Breakdown>,
    /// Narrows the calls only together with `peers`, because the calls of other services tell the callee of an unanswered one.
    pub service: Option<String>,
    /// Narrows errors and statements to the peers of these names. Of the calls it keeps those to such a peer or callee, and those
    /// from and to `service`.
    pub peers: Option<Vec<String>>,
    /// Keeps the calls of services without an environment, which may go into this one.
    pub environment: Option<String>,
    /// Leaves out the steps up to the last block that other rules have counted, so that a change of rules is no change of traffic.
    pub needs_same_rules: bool,
    /// Errors are told apart only by service, text, span name and host, which keeps a long range small. Not sent to other nodes.
    pub merges_error_sites: bool,
    /// Not sent either.
    pub scanning: ScanPolicy,
}

/// How readily a query scans blocks in place of their tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ScanPolicy {
    /// For precision in a small range, and where tables do not serve.
    Usual,
    /// For precision only in a tiny range, because a screen asks several such queries for each of its readers.
    Sparing,
    /// Never for precision, and only a few blocks whose tables do not serve. For ranges of any length.
    Least,
}

/// Steps that need not consist of whole minutes. The last may be shorter than the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ExactSteps {
    pub start_unix_nanos: u64,
    /// Exclusive.
    pub end_unix_nanos: u64,
    pub step_nanos: u64,
}

/// The part of a table that a reader sees.
#[derive(Clone, Copy)]
pub struct Visibility<'a> {
    pub shows: &'a dyn Fn(&Service) -> bool,
    /// Whether the reader's view lacks spans, so that its topmost own spans are its roots.
    pub lacks_spans: bool,
}

impl std::fmt::Debug for Visibility<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Visibility").finish_non_exhaustive()
    }
}

impl Plan {
    /// All tables, with a step for each minute since the epoch.
    pub fn everything() -> Self {
        Self {
            start_minute: 0,
            step_minutes: 1,
            steps: u32::MAX,
            exact: None,
            breakdowns: Breakdown::ALL.into(),
            service: None,
            peers: None,
            environment: None,
            needs_same_rules: false,
            merges_error_sites: false,
            scanning: ScanPolicy::Usual,
        }
    }

    /// The plan with the steps nearest to `asked` that consist of whole cells of at least `minutes_min`. It has `asked` itself as
    /// [`Plan::exact`] if they differ. A long range gets the coarser cells that blocks and rollups store.
    #[must_use]
    pub fn covering(self, asked: ExactSteps, minutes_min: u32) -> Self {
        let start = (asked.start_unix_nanos / MINUTE_NANOS) as u32;
        let [end, step] = [asked.end_unix_nanos, asked.step_nanos].map(|nanos| nanos.div_ceil(MINUTE_NANOS) as u32);
        let is_one_step = asked.step_nanos >= asked.end_unix_nanos - asked.start_unix_nanos;
        let fitting = [6 * HOUR_MINUTES, 3 * HOUR_MINUTES, HOUR_MINUTES, 10]
            .into_iter()
            .filter(|cell| *cell <= HOUR_MINUTES || is_one_step || step.is_multiple_of(*cell))
            .find(|cell| *cell <= step && end - start >= 24 * cell);
        let cell = fitting.unwrap_or(1).max(minutes_min);
        let start_minute = start - start % cell;
        let step_minutes = if is_one_step { end - start_minute } else { step }.next_multiple_of(cell);
        let plan = Self {
            start_minute,
            step_minutes,
            steps: (end - start_minute).div_ceil(step_minutes),
            exact: None,
            ..self
        };
        Self {
            exact: Some(asked).filter(|asked| *asked != plan.used_steps()),
            ..plan
        }
    }

    #[inline]
    pub fn used_steps(&self) -> ExactSteps {
        let (start, step) = (u64::from(self.start_minute), u64::from(self.step_minutes));
        self.exact.unwrap_or(ExactSteps {
            start_unix_nanos: start.saturating_mul(MINUTE_NANOS),
            end_unix_nanos: (start + step * u64::from(self.steps)).saturating_mul(MINUTE_NANOS),
            step_nanos: step.saturating_mul(MINUTE_NANOS),
        })
    }

    /// A plan of one step that begins at or soon after `unix_nanos` instead, with a whole cell. `None` for any other plan, and if
    /// nothing would be left.
    pub fn shortened_to(&self, unix_nanos: u64) -> Option<Self> {
        let (used, end) = (self.used_steps(), self.start_minute.saturating_add(self.step_minutes));
        let minute = u32::try_from(unix_nanos.div_ceil(MINUTE_NANOS))
            .ok()?
            .max(self.start_minute);
        let cell = [6 * HOUR_MINUTES, 3 * HOUR_MINUTES, HOUR_MINUTES, 10]
            .into_iter()
            .find(|cell| self.is_at_whole(*cell) && end.saturating_sub(minute) >= 24 * cell);
        let start_minute = minute.next_multiple_of(cell.unwrap_or(1));
        let start_unix_nanos = unix_nanos.max(used.start_unix_nanos);
        let is_one_step = self.steps == 1 && used.step_nanos >= used.end_unix_nanos - used.start_unix_nanos;
        (is_one_step && start_minute < end && start_unix_nanos < used.end_unix_nanos).then(|| Self {
            start_minute,
            step_minutes: end - start_minute,
            exact: self.exact.map(|exact| ExactSteps {
                start_unix_nanos,
                step_nanos: exact.end_unix_nanos - start_unix_nanos,
                ..exact
            }),
            ..self.clone()
        })
    }

    /// The starts of its spans.
    pub fn unix_nanos(&self) -> RangeInclusive<u64> {
        self.used_steps().start_unix_nanos..=self.used_steps().end_unix_nanos.saturating_sub(1)
    }

    /// The step of a span with this start.
    #[inline]
    pub fn step_at(&self, unix_nanos: u64) -> Option<u32> {
        let steps = self.used_steps();
        let step = unix_nanos
            .checked_sub(steps.start_unix_nanos)?
            .checked_div(steps.step_nanos)?;
        step.try_into().ok().filter(|_| unix_nanos < steps.end_unix_nanos)
    }

    /// The first step that has only later spans.
    pub fn first_step_after(&self, unix_nanos: u64) -> u32 {
        self.step_at(unix_nanos.min(*self.unix_nanos().end()))
            .map_or(0, |step| step + 1)
    }

    pub fn is_at_whole(&self, minutes: u32) -> bool {
        self.start_minute.is_multiple_of(minutes) && self.step_minutes.is_multiple_of(minutes)
    }

    /// Whether cells of this length lie in one step each, at least those with spans of these unix minutes.
    pub fn fits(&self, minutes: u32, times: RangeInclusive<u32>) -> bool {
        let [first, last] = [*times.start(), *times.end()].map(|time| time - time % minutes);
        self.is_at_whole(minutes) || self.is_one_step(first..=last.saturating_add(minutes - 1))
    }

    /// Whether one step has all these unix minutes.
    pub fn is_one_step(&self, times: RangeInclusive<u32>) -> bool {
        self.step_of(*times.start())
            .is_some_and(|step| Some(step) == self.step_of(*times.end()))
    }

    #[inline]
    fn step_of(&self, minute: u32) -> Option<u32> {
        let step = minute.checked_sub(self.start_minute)?.checked_div(self.step_minutes)?;
        (step < self.steps).then_some(step)
    }

    /// The service to which a table is narrowed.
    pub fn service_in(&self, breakdown: Breakdown) -> Option<&str> {
        self.service.as_deref().filter(|_| breakdown != Breakdown::Calls)
    }

    /// Whether tables that name `stored` have what these rules would count. The grouping matters only to errors.
    pub fn accepts(&self, stored: RulesId, rules: RulesId) -> bool {
        stored == rules.with_grouping()
            || (stored.is_of_any_grouping(rules) && !self.breakdowns.contains(&Breakdown::Errors))
    }

    pub fn needs_details(&self) -> bool {
        self.breakdowns.iter().any(|breakdown| breakdown.is_detailed())
    }

    /// Whether the plan counts the series with these labels.
    pub fn selects(&self, breakdown: Breakdown, labels: Labels<'_>) -> bool {
        let is_own = |service: &[u8]| self.service.as_ref().is_some_and(|own| own.as_bytes() == service);
        let is_peer = |name: &[u8]| self.peers.iter().flatten().any(|peer| peer.as_bytes() == name);
        let has_peer = || self.peers.is_none() || is_peer(labels.name) || is_peer(labels.detail);
        let is_chosen = match breakdown {
            Breakdown::Calls => {
                has_peer()
                    || is_own(labels.service)
                    || labels.other.is_some_and(|other| is_own(other) || is_peer(other))
            }
            _ => (self.service.is_none() || is_own(labels.service)) && has_peer(),
        };
        let is_in = |wanted: &String| match labels.environment {
            b"" if breakdown == Breakdown::Calls => true,
            environment => environment == wanted.as_bytes(),
        };
        is_chosen && self.environment.as_ref().is_none_or(is_in)
    }

    /// Adds the plan's part of a table by minute to the sum of its steps.
    pub fn add_minutes(&self, sum: &mut Sum, breakdown: Breakdown, table: &Table, visibility: Visibility<'_>) {
        let resolution = sum.resolution;
        self.add(sum, breakdown, table, visibility, |minute| self.step_of(minute));
        let times = || table.cells.list.iter().map(|cell| cell.time);
        let seen = || times().min().zip(times().max());
        if self.is_at_whole(table.resolution_minutes())
            || seen().is_none_or(|(first, last)| self.fits(table.resolution_minutes(), first..=last))
        {
            sum.resolution = resolution;
        }
    }

    /// [`Plan::add_minutes`] for a table that was counted by [`Plan::step_at`].
    pub fn add_steps(&self, sum: &mut Sum, breakdown: Breakdown, table: &Table, visibility: Visibility<'_>) {
        self.add(sum, breakdown, table, visibility, Some);
    }

    fn add(
        &self,
        sum: &mut Sum,
        breakdown: Breakdown,
        table: &Table,
        visibility: Visibility<'_>,
        step_of: impl Fn(u32) -> Option<u32> + Copy,
    ) {
        // The keys of a table share their services, and an address is cheaper to hash than six texts.
        let mut known = HashMap::new();
        let mut shown = |service: &Service| {
            let named = || Service::new(service.environment(), service.namespace(), service.name());
            known
                .entry(Arc::as_ptr(&service.0))
                .or_insert_with(|| (visibility.shows)(service).then(named))
                .clone()
        };
        let mut key_of = |key: &Key| {
            if !self.selects(breakdown, key.labels()) {
                return None;
            }
            let seen = Key {
                service: shown(&key.service)?,
                other: key.other.as_ref().and_then(&mut shown),
                has_failed_callee: false,
                ..key.clone()
            };
            match breakdown {
                Breakdown::Calls => seen_call(seen).filter(|call| self.selects(breakdown, call.labels())),
                Breakdown::Errors => self.seen_error(seen, key.other.is_some()),
                Breakdown::Statements => Some(seen),
                Breakdown::Services | Breakdown::Operations | Breakdown::Pods | Breakdown::Slowest => {
                    let is_root = key.is_root && key.other.is_some() == seen.other.is_some();
                    seen_request(Key { is_root, ..seen }, breakdown, visibility)
                }
            }
        };
        let fails = |key: &Key| key.has_failed_callee && key.other.as_ref().is_some_and(visibility.shows);
        let failed = table.series().filter(|series| fails(series.key)).flat_map(|series| {
            series
                .points()
                .map(move |(minute, tally)| (series.key.clone(), minute, tally.all_failed()))
        });
        sum.add_mapped(&failed.collect(), &mut key_of, step_of);
        sum.add_mapped(table, |key| key_of(key).filter(|_| !fails(key)), step_of);
    }

    /// As [`seen_call`]. Of a stored key that names another service and its counterpart, one remains.
    fn seen_error(&self, error: Key, names_other: bool) -> Option<Key> {
        let Some(subject) = &error.subject else {
            return Some(error);
        };
        if names_other && subject.is_without_other != error.other.is_none() {
            return None;
        }
        if self.merges_error_sites {
            let merged = Subject {
                text: Text::clone(&subject.text),
                span_name: Text::clone(&subject.span_name),
                is_unlisted: subject.is_unlisted,
                ..Subject::default()
            };
            return Some(Key {
                name: error.host().into(),
                peer: Peer::Host,
                service: error.service,
                subject: Some(Arc::new(merged)),
                ..Key::default()
            });
        }
        let subject = match subject.is_without_other {
            false => Arc::clone(subject),
            true => Arc::new(Subject {
                is_without_other: false,
                ..Subject::clone(subject)
            }),
        };
        Some(Key {
            other: None,
            subject: Some(subject),
            ..error
        })
    }
}

/// The key in an answer, for a stored one without the services that the reader may not see.
fn seen_call(mut call: Key) -> Option<Key> {
    match call.peer {
        _ if call.other.is_some() => Some(call),
        Peer::Service => None,
        Peer::Consumed => {
            call.detail = Text::default();
            (call.has_links || !call.name.is_empty()).then_some(call)
        }
        _ => Some(call),
    }
}

/// As [`seen_call`].
fn seen_request(request: Key, breakdown: Breakdown, visibility: Visibility<'_>) -> Option<Key> {
    let is_by_service = breakdown == Breakdown::Services;
    let is_orphan = !request.is_root && request.other.is_none();
    let is_request = match request.kind {
        // Counts of format 1 have the calls that begin a trace here too.
        CLIENT | PRODUCER => false,
        _ => request.is_incoming() || !is_orphan || visibility.lacks_spans,
    };
    is_request.then(|| Key {
        is_root: request.is_root && is_by_service,
        is_orphan: is_orphan && (is_by_service || !request.is_incoming()),
        other: None,
        ..request
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_widened_to_whole_cells() {
        // Start, end and step in seconds, and the shortest cell; start, step and steps in minutes, and whether they differ.
        for (seconds, minutes_min, expected) in [
            ([60, 3_660, 60], 1, (1, 1, 60, false)),
            ([90, 400, 5], 1, (1, 1, 6, true)),
            ([90, 400, 310], 1, (1, 6, 1, true)),
            ([420, 1_200, 60], 5, (5, 5, 3, true)),
            ([660, 87_060, 900], 1, (10, 20, 73, true)),
            ([3_700, 90_100, 86_400], 1, (60, 1_500, 1, true)),
            ([30_000, 1_239_600, 21_600], 1, (360, 360, 57, true)),
            ([30_000, 1_239_600, 14_400], 1, (480, 240, 85, true)),
        ] {
            let [start_unix_nanos, end_unix_nanos, step_nanos] = seconds.map(|seconds: u64| seconds * 1_000_000_000);
            let plan = Plan::everything().covering(
                ExactSteps {
                    start_unix_nanos,
                    end_unix_nanos,
                    step_nanos,
                },
                minutes_min,
            );
            assert_eq!(
                (plan.start_minute, plan.step_minutes, plan.steps, plan.exact.is_some()),
                expected
            );
        }
    }
}
