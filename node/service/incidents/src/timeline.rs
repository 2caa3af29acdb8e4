//! The timeline of an incident: releases, changes of its state, and notifications.

use root_causes::Rollout;
use serde::{Deserialize, Serialize};

/// Beyond this number the oldest events of the later half are dropped, so that the beginning and the end stay.
const EVENTS_MAX: usize = 100;
/// The same for the events of each receiver, which count apart, so that many receivers displace neither each other nor a state.
const RECEIVER_EVENTS_MAX: usize = 6;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EventKind {
    Release,
    Pending,
    Opened,
    Resolved,
    /// A receiver has accepted the message that it is open.
    NotifiedOpen,
    NotifiedResolved,
    /// A receiver has not accepted a message, which is retried.
    NotificationFailed,
    /// The tenant has receivers, and none matched.
    NoReceiver,
    /// An event of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// Unix seconds.
    pub time: u64,
    pub kind: EventKind,
    /// The release, or the receiver.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The release that has ended, if the one of `name` had run beside it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub withdrawn: String,
    /// The service of a release.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The HTTP status of a failed notification, if there was an answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The error code of a failed notification.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub code: String,
}

/// The earliest event first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline(Vec<Event>);

impl Event {
    pub(crate) fn new(time: u64, kind: EventKind) -> Self {
        Self {
            time,
            kind,
            ..Self::default()
        }
    }

    pub(crate) fn of_rollout(rollout: &Rollout) -> Self {
        Self {
            name: rollout.release.clone(),
            withdrawn: rollout.withdrawn.clone(),
            service: rollout.service.clone(),
            namespace: rollout.namespace.clone(),
            ..Self::new(rollout.time, EventKind::Release)
        }
    }

    pub(crate) fn is_change_of_state(&self) -> bool {
        matches!(self.kind, EventKind::Pending | EventKind::Opened | EventKind::Resolved)
    }

    pub(crate) fn is_notification(&self) -> bool {
        self.receiver().is_some() || self.kind == EventKind::NoReceiver
    }

    fn receiver(&self) -> Option<&str> {
        let is_outcome = matches!(
            self.kind,
            EventKind::NotifiedOpen | EventKind::NotifiedResolved | EventKind::NotificationFailed
        );
        is_outcome.then_some(&self.name)
    }

    pub fn text(&self) -> String {
        let Self {
            name,
            withdrawn,
            service,
            code,
            ..
        } = self;
        match self.kind {
            EventKind::Release if !withdrawn.is_empty() => {
                format!("{service} withdrew the release {withdrawn}, and runs {name}")
            }
            EventKind::Release => format!("{service} began to run the release {name}"),
            EventKind::Pending => "the change was noticed, and became pending".to_owned(),
            EventKind::Opened => "the incident was opened".to_owned(),
            EventKind::Resolved => "the incident was resolved".to_owned(),
            EventKind::NotifiedOpen => format!("{name} was notified that it is open"),
            EventKind::NotifiedResolved => format!("{name} was notified that it is resolved"),
            EventKind::NotificationFailed => match self.status {
                Some(status) => format!("{name} could not be notified: {code} (HTTP {status})"),
                None => format!("{name} could not be notified: {code}"),
            },
            EventKind::NoReceiver => "no receiver matched, so nobody was notified".to_owned(),
            EventKind::Unknown => "an event of a later version".to_owned(),
        }
    }
}

impl Timeline {
    pub fn events(&self) -> &[Event] {
        &self.0
    }

    /// An event that it already has is not added again.
    pub(crate) fn add(&mut self, event: Event) {
        if self.0.contains(&event) {
            return;
        }
        let at = self.0.partition_point(|known| known.time <= event.time);
        self.0.insert(at, event);
        let receiver = self.0[at].receiver();
        let count_max = if receiver.is_some() {
            RECEIVER_EVENTS_MAX
        } else {
            EVENTS_MAX
        };
        let alike = Vec::from_iter((0..self.0.len()).filter(|&other| self.0[other].receiver() == receiver));
        if alike.len() > count_max {
            self.0.remove(alike[count_max / 2]);
        }
    }

    /// Adds the outcome of a notification, unless the receiver's last one was the same.
    pub(crate) fn add_outcome(&mut self, event: Event) {
        let last = self.0.iter().rfind(|known| known.receiver() == event.receiver());
        let is_same = |last: &Event| last.kind == event.kind && last.status == event.status && last.code == event.code;
        if !last.is_some_and(is_same) {
            self.add(event);
        }
    }

    /// Whether the last attempt to notify this receiver has failed.
    pub(crate) fn has_failed(&self, receiver: &str) -> bool {
        let last = self.0.iter().rfind(|event| event.receiver() == Some(receiver));
        last.is_some_and(|event| event.kind == EventKind::NotificationFailed)
    }

    pub(crate) fn last_change(&self) -> Option<&Event> {
        self.0.iter().rfind(|event| event.is_change_of_state())
    }

    pub(crate) fn retain(&mut self, is_kept: impl FnMut(&Event) -> bool) {
        self.0.retain(is_kept);
    }
}
