//! The timeline of an incident: releases, changes of its state, and notifications.

use comparison::changes::Rollout;
use serde::{Deserialize, Serialize};

/// Beyond this number the oldest events of the later half are dropped, so that the beginning and the end stay.
const EVENTS_MAX: usize = 100;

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
    /// An event of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// Unix seconds. A release is dated to its minute.
    pub time: u64,
    pub kind: EventKind,
    /// The release, or the receiver.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The service of a release.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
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
            service: rollout.service.clone(),
            namespace: rollout.namespace.clone(),
            ..Self::new(rollout.time, EventKind::Release)
        }
    }

    pub(crate) fn is_change_of_state(&self) -> bool {
        matches!(self.kind, EventKind::Pending | EventKind::Opened | EventKind::Resolved)
    }

    pub fn text(&self) -> String {
        let Self { name, service, .. } = self;
        match self.kind {
            EventKind::Release => format!("{service} began to run the release {name}"),
            EventKind::Pending => "the change was noticed, and became pending".to_owned(),
            EventKind::Opened => "the incident was opened".to_owned(),
            EventKind::Resolved => "the incident was resolved".to_owned(),
            EventKind::NotifiedOpen => format!("{name} was notified that it is open"),
            EventKind::NotifiedResolved => format!("{name} was notified that it is resolved"),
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
        if self.0.len() > EVENTS_MAX {
            self.0.remove(EVENTS_MAX / 2);
        }
    }

    pub(crate) fn last_change(&self) -> Option<&Event> {
        self.0.iter().rfind(|event| event.is_change_of_state())
    }

    pub(crate) fn retain(&mut self, is_kept: impl FnMut(&Event) -> bool) {
        self.0.retain(is_kept);
    }
}
