//! Decides which receivers are told of an incident, and of which of its services. Pure.
//!
//! A receiver that matches the root cause is told of it. One that only matches affected services is told of those. Alertmanager
//! routes further by itself, so it gets an alert for each namespace.
//!
//! Invariants:
//! - a [`Subject`] of affected services has only their names and their impact, as a view of them has it;
//! - a subject keeps its namespace, service and kind while the incident lasts, because they identify an alert.

use std::collections::{BTreeMap, BTreeSet};

use comparison::answer::Kind;
use root_causes::Harm;
use serde::{Deserialize, Serialize};
use settings::incidents::{NotificationReceiver, ReceiverType};

use crate::failure::Failure;
use crate::record::Record;
use crate::timeline::{Event, EventKind};
use crate::view::{Ownership, ServiceName};

/// A message names this many affected services after the first.
const FURTHER_SERVICES_MAX: usize = 5;
/// The seconds after an incident's opening in which its first message counts as being on its way.
const FIRST_ATTEMPT_WITHIN: u64 = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    Firing,
    Resolved,
}

/// By the name of each receiver that matches: the last status that it has accepted.
type Deliveries = BTreeMap<String, Option<Status>>;

/// A record of the journal, with the state of its notifications.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Entry {
    pub(crate) record: Record,
    /// Of the receivers that match the root cause.
    delivered: Deliveries,
    /// Of those that match only affected services. They are not sent the root cause.
    delivered_to_affected: Deliveries,
    /// Only grows, whereas the record reorders its services.
    affected: Vec<Affected>,
}

/// A service as it was when the incident reached it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Affected {
    namespace: String,
    service: String,
    harm: Harm,
}

/// The service, text and impact of one message or alert.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Subject {
    pub(crate) namespace: String,
    pub(crate) service: String,
    pub(crate) kind: Kind,
    pub(crate) message: String,
    pub(crate) requests: u64,
    pub(crate) affected: u64,
}

impl Subject {
    pub(crate) fn of_cause(record: &Record) -> Self {
        Self {
            namespace: record.cause.namespace.clone(),
            service: record.cause.service.clone(),
            kind: record.cause.kind,
            message: record.cause.message.clone(),
            requests: record.impact.requests,
            affected: record.impact.affected,
        }
    }

    /// `None` without services.
    fn of_affected(record: &Record, services: &[&Affected]) -> Option<Self> {
        let (first, further) = services.split_first()?;
        let name_of = |one: &&Affected| ServiceName {
            namespace: one.namespace.clone(),
            service: one.service.clone(),
        };
        let ownership = Ownership {
            own: services.iter().map(name_of).collect(),
            ..Ownership::default()
        };
        let impact = record.for_view(&ownership).map(|seen| seen.impact).unwrap_or_default();
        let mut message = format!("{}, as part of a wider incident", first.harm.title(&first.service));
        if !further.is_empty() {
            let names = further
                .iter()
                .take(FURTHER_SERVICES_MAX)
                .map(|one| one.service.as_str());
            message += &format!(" that also affects {}", Vec::from_iter(names).join(", "));
        }
        if further.len() > FURTHER_SERVICES_MAX {
            message += &format!(" and {} more", further.len() - FURTHER_SERVICES_MAX);
        }
        Some(Self {
            namespace: first.namespace.clone(),
            service: first.service.clone(),
            kind: first.harm.kind(),
            message,
            requests: impact.requests,
            affected: impact.affected,
        })
    }
}

impl Entry {
    /// Addresses an open incident to those of the tenant's receivers that match it, and forgets the others.
    pub(crate) fn route(&mut self, receivers: &[&NotificationReceiver], now: u64) {
        let is_open = self.record.end.is_none();
        if is_open {
            self.add_affected();
        }
        let mut former = std::mem::take(&mut self.delivered);
        former.append(&mut self.delivered_to_affected);
        for receiver in receivers {
            let known = former.remove(&receiver.name);
            if known.is_none() && !is_open {
                continue;
            }
            if self.matches_cause(receiver) {
                self.delivered.insert(receiver.name.clone(), known.flatten());
            } else if self.affected_for(receiver).next().is_some() {
                self.delivered_to_affected
                    .insert(receiver.name.clone(), known.flatten());
            }
        }
        let is_unrouted = is_open && !receivers.is_empty() && self.receivers().next().is_none();
        let timeline = &mut self.record.timeline;
        if is_unrouted && timeline.events().iter().all(|event| !event.is_notification()) {
            timeline.add(Event::new(now, EventKind::NoReceiver));
        }
    }

    fn add_affected(&mut self) {
        let known = BTreeSet::from_iter(self.affected.iter().map(|one| [&one.namespace, &one.service]));
        let services = self.record.services.iter();
        let new = services
            .filter(|one| !known.contains(&[&one.namespace, &one.service]))
            .map(|one| Affected {
                namespace: one.namespace.clone(),
                service: one.service.clone(),
                harm: one.harm,
            });
        self.affected.extend(Vec::from_iter(new));
    }

    fn matches_cause(&self, receiver: &NotificationReceiver) -> bool {
        let cause = &self.record.cause;
        receiver.matches_service(&cause.environment, &cause.namespace, &cause.service)
    }

    fn affected_for(&self, receiver: &NotificationReceiver) -> impl Iterator<Item = &Affected> {
        let environment = &self.record.cause.environment;
        let affected = self.affected.iter();
        affected.filter(move |one| receiver.matches_service(environment, &one.namespace, &one.service))
    }

    /// The number of services that the incident has reached. While it stays the same, so do the subjects' names.
    pub(crate) fn affected_count(&self) -> usize {
        self.affected.len()
    }

    /// One for a webhook or a chat, and one for each namespace for Alertmanager.
    pub(crate) fn subjects(&self, receiver: &NotificationReceiver) -> Vec<Subject> {
        let record = &self.record;
        let cause = self.matches_cause(receiver).then(|| self.cause_for(receiver));
        let affected = self.affected_for(receiver);
        if receiver.r#type != ReceiverType::Alertmanager {
            return Vec::from_iter(cause.or_else(|| Subject::of_affected(record, &Vec::from_iter(affected))));
        }
        let mut by_namespace = BTreeMap::<&str, Vec<&Affected>>::new();
        for one in affected {
            by_namespace.entry(&one.namespace).or_default().push(one);
        }
        if cause.is_some() {
            by_namespace.remove(record.cause.namespace.as_str());
        }
        let others = by_namespace
            .values()
            .filter_map(|services| Subject::of_affected(record, services));
        cause.into_iter().chain(others).collect()
    }

    /// A database has the namespace of any of its callers, and its message may name another. That team then gets only the title.
    fn cause_for(&self, receiver: &NotificationReceiver) -> Subject {
        let cause = &self.record.cause;
        let is_in_own_namespace = |one: &&Affected| match receiver.r#type == ReceiverType::Alertmanager {
            true => one.namespace == cause.namespace,
            false => receiver.matches_service(&cause.environment, &one.namespace, &cause.service),
        };
        let (own, foreign): (Vec<_>, Vec<_>) = self.affected.iter().partition(is_in_own_namespace);
        let is_own = |service: &str| own.iter().any(|one| one.service == service);
        let is_disclosed = |one: &&Affected| has_word(&cause.message, &one.service) && !is_own(&one.service);
        let mut subject = Subject::of_cause(&self.record);
        if !is_own(&cause.service) && foreign.iter().any(is_disclosed) {
            subject.message.clone_from(&cause.title);
        }
        subject
    }

    fn receivers(&self) -> impl Iterator<Item = &String> {
        self.delivered.keys().chain(self.delivered_to_affected.keys())
    }

    pub(crate) fn is_addressed_to(&self, receiver: &str) -> bool {
        self.delivery(receiver).is_some()
    }

    fn delivery(&self, receiver: &str) -> Option<Option<Status>> {
        let of_affected = || self.delivered_to_affected.get(receiver);
        self.delivered.get(receiver).or_else(of_affected).copied()
    }

    pub(crate) fn is_firing_at(&self, receiver: &str) -> bool {
        self.delivery(receiver).flatten() == Some(Status::Firing)
    }

    /// Whether a receiver has accepted the message about the root cause, or is about to get it for the first time.
    pub(crate) fn is_cause_notified(&self, now: u64) -> bool {
        let timeline = &self.record.timeline;
        let opened = timeline.last_change();
        let is_new = opened.is_some_and(|opened| opened.time.abs_diff(now) < FIRST_ATTEMPT_WITHIN);
        let mut receivers = self.delivered.keys();
        receivers.any(|receiver| self.is_firing_at(receiver) || (is_new && !timeline.has_failed(receiver)))
    }

    /// The message that a receiver has yet to get.
    pub(crate) fn due(&self, receiver: &str) -> Option<Status> {
        let present = if self.record.end.is_some() {
            Status::Resolved
        } else {
            Status::Firing
        };
        match self.delivery(receiver)? {
            None => Some(Status::Firing),
            Some(known) => (known != present).then_some(present),
        }
    }

    pub(crate) fn is_announced(&self) -> bool {
        self.receivers().all(|receiver| self.due(receiver).is_none())
    }

    /// Notes an attempt to send a message with this status. A repeated outcome changes nothing, so that retries cause no writes.
    pub(crate) fn note_attempt(&mut self, receiver: &str, status: Status, failure: Option<&Failure>, now: u64) {
        let kind = match (failure, status) {
            (Some(_), _) => EventKind::NotificationFailed,
            (None, Status::Firing) => EventKind::NotifiedOpen,
            (None, Status::Resolved) => EventKind::NotifiedResolved,
        };
        self.record.timeline.add_outcome(Event {
            name: receiver.to_owned(),
            status: failure.and_then(|failure| failure.status),
            code: failure.map(|failure| failure.code.to_owned()).unwrap_or_default(),
            ..Event::new(now, kind)
        });
        if failure.is_some() {
            return;
        }
        for deliveries in [&mut self.delivered, &mut self.delivered_to_affected] {
            if let Some(accepted) = deliveries.get_mut(receiver) {
                *accepted = Some(status);
            }
        }
    }
}

/// Whether the text has this name, other than as a part of a longer one.
fn has_word(text: &str, name: &str) -> bool {
    let is_in_name = |character: char| character.is_alphanumeric() || matches!(character, '-' | '_');
    let mut places = text.match_indices(name).map(|(at, _)| at);
    places.any(|at| !text[..at].ends_with(is_in_name) && !text[at + name.len()..].starts_with(is_in_name))
}

#[cfg(test)]
mod tests;
