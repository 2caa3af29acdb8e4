//! One tenant's incidents: the [`Journal`] of those that may still change, and the [`Archive`] of the others. Pure.

use std::collections::{BTreeMap, BTreeSet};

use comparison::changes::Watch;
use model::TenantId;
use serde::{Deserialize, Serialize};
use settings::incidents::NotificationReceiver;
use twox_hash::XxHash3_64;

use crate::record::Record;

/// Undelivered messages are given up this many seconds after the end of their incident.
const RETRIED_FOR: u64 = 24 * 3_600;
/// The journal keeps no more ended incidents for a receiver that is down.
const ENTRIES_MAX: usize = 200;
const ARCHIVED_MAX: usize = 1_000;

/// What a tenant's retention and erasure allow to be stored.
#[derive(Debug, Clone, Default)]
pub struct Policy {
    /// Unix seconds. Earlier spans have been deleted.
    pub expired_before: u64,
    pub has_blocks: bool,
    /// The queries of `erase`.
    pub erase: Vec<String>,
}

impl Policy {
    pub(crate) fn erase_hashes(&self) -> BTreeSet<u64> {
        self.erase
            .iter()
            .map(|rule| XxHash3_64::oneshot(rule.as_bytes()))
            .collect()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    Firing,
    Resolved,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Journal {
    /// Flattened, because version 0.3 reads the file as a `Watch`.
    #[serde(flatten)]
    pub(crate) watch: Watch,
    pub(crate) entries: Vec<Entry>,
    /// The hashes of the rules of `erase` under which the incidents were found.
    erase_hashes: BTreeSet<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    pub(crate) record: Record,
    /// By the name of each receiver that matches: the last status that it has accepted.
    pub(crate) delivered: BTreeMap<String, Option<Status>>,
}

impl Entry {
    /// The message that a receiver has yet to get.
    pub(crate) fn due(&self, receiver: &str) -> Option<Status> {
        let present = if self.record.end.is_some() {
            Status::Resolved
        } else {
            Status::Firing
        };
        match *self.delivered.get(receiver)? {
            None => Some(Status::Firing),
            Some(known) => (known != present).then_some(present),
        }
    }
}

impl Journal {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.watch == Watch::default()
    }

    /// Takes the result of a run of detection.
    pub(crate) fn record(&mut self, tenant: &TenantId, watch: Watch, now: u64) {
        let mut current = BTreeSet::new();
        let mut incidents = Vec::from_iter(watch.incidents());
        incidents.sort_by_key(|incident| !incident.is_open);
        for incident in incidents {
            let id = Record::id_of(tenant, &incident.cause);
            if !current.insert(id.clone()) {
                continue;
            }
            match self.entries.iter_mut().find(|entry| entry.record.id == id) {
                Some(entry) => entry.record.update(incident),
                None if incident.is_open => {
                    let mut record = Record {
                        id,
                        ..Record::default()
                    };
                    record.update(incident);
                    self.entries.push(Entry {
                        record,
                        ..Entry::default()
                    });
                }
                None => {}
            }
        }
        for entry in self
            .entries
            .iter_mut()
            .filter(|entry| !current.contains(&entry.record.id))
        {
            entry.record.close(now);
        }
        self.watch = watch;
    }

    /// Addresses each open incident to the receivers that match it, and forgets the receivers that were removed.
    pub(crate) fn route(&mut self, tenant: &TenantId, receivers: &[NotificationReceiver]) {
        for Entry { record, delivered } in &mut self.entries {
            let matching = receivers.iter().filter(|receiver| {
                receiver.matches(tenant.as_str(), &record.cause.environment, &record.cause.namespace)
            });
            let names = Vec::from_iter(matching.map(|receiver| &receiver.name));
            delivered.retain(|name, _| names.contains(&name));
            for name in names.into_iter().filter(|_| record.end.is_none()) {
                delivered.entry(name.clone()).or_default();
            }
        }
    }

    /// Removes the text that the policy forbids. Which traces a new rule of `erase` matches is unknown here, so it affects all.
    pub(crate) fn enforce(&mut self, policy: &Policy, now: u64) {
        let hashes = policy.erase_hashes();
        let scrubbed_before = if hashes.is_subset(&self.erase_hashes) {
            policy.expired_before
        } else {
            u64::MAX
        };
        let is_erasing = !hashes.is_empty();
        self.erase_hashes = hashes;
        let is_tenant_gone = !policy.has_blocks
            && self
                .watch
                .incidents()
                .iter()
                .any(|incident| incident.cause.since < policy.expired_before);
        let has_ended = is_tenant_gone || self.watch.is_older_than(policy.expired_before);
        if has_ended {
            self.watch = Watch::default();
        }
        self.watch.scrub_before(scrubbed_before);
        if is_erasing {
            self.watch = std::mem::take(&mut self.watch).without_details();
        }
        for Entry { record, .. } in &mut self.entries {
            if has_ended {
                record.close(now);
            }
            if record.start < scrubbed_before || (is_erasing && record.end.is_some()) {
                record.scrub();
            }
        }
    }

    /// Removes the records of the incidents that have ended, and that nobody has to be told of any more.
    pub(crate) fn take_finished(&mut self, now: u64) -> Vec<Record> {
        let mut excess = self.entries.len().saturating_sub(ENTRIES_MAX);
        let is_finished = |entry: &mut Entry| {
            let Some(end) = entry.record.end else { return false };
            let is_announced = entry.delivered.keys().all(|receiver| entry.due(receiver).is_none());
            let is_given_up = excess > 0 || end + RETRIED_FOR < now;
            excess = excess.saturating_sub(1);
            is_announced || is_given_up
        };
        self.entries
            .extract_if(.., is_finished)
            .map(|entry| entry.record)
            .collect()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Archive {
    /// The latest first.
    pub(crate) records: Vec<Record>,
}

impl Archive {
    /// A record replaces an earlier one with its id.
    pub(crate) fn add(&mut self, records: Vec<Record>) {
        self.records
            .retain(|known| records.iter().all(|new| new.id != known.id));
        self.records.extend(records);
        self.records.sort_by_key(|record| std::cmp::Reverse(record.start));
        self.records.truncate(ARCHIVED_MAX);
    }

    pub(crate) fn enforce(&mut self, policy: &Policy) {
        self.records.retain(|record| record.start >= policy.expired_before);
        if !policy.erase.is_empty() {
            self.records.iter_mut().for_each(Record::scrub);
        }
    }
}
