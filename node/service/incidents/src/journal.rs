//! One tenant's incidents: the [`Journal`] of those that may still change, and the [`Archive`] of the others. Pure.

use std::collections::BTreeSet;
use std::ops::Range;

use model::TenantId;
use root_causes::{Ending, Incident, Removal, Watch};
use serde::{Deserialize, Serialize};
use settings::incidents::Topic;

use crate::policy::{AppliedEraseRules, Policy, may_quote};
use crate::record::{Record, State};
use crate::routing::Entry;
use crate::timeline::{Event, EventKind};

/// Undelivered messages are given up this many seconds after their incident was resolved.
const RETRIED_FOR: u64 = 24 * 3_600;
/// The journal keeps no more ended incidents for a receiver that is down.
const ENTRIES_MAX: usize = 200;
pub(crate) const ARCHIVED_MAX: usize = 1_000;
/// An incident of errors may stay open for good, so an erasure waits for its message only this many seconds from its onset.
const QUOTED_FOR: u64 = 24 * 3_600;
const FORMER_IDS_MAX: usize = 10;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Journal {
    /// Flattened: a file without records is a bare `Watch`.
    #[serde(flatten)]
    pub(crate) watch: Watch,
    pub(crate) entries: Vec<Entry>,
    /// Apart from `entries`, of which receivers are notified.
    #[serde(rename = "pendingRecords")]
    pub(crate) pending: Vec<Record>,
    /// The notifications of services that have stopped sending spans. They are no incidents, so no listing or archive has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) missing_spans: Vec<Entry>,
    erase_hashes: AppliedEraseRules,
    /// The times of erased spans that an open incident's message may quote. A restarted node finds no match in rewritten blocks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    erased_times: Vec<Range<u64>>,
}

/// An incident as a scrape shows it.
#[derive(Debug, Clone, PartialEq)]
pub struct OpenIncident {
    pub incident: Incident,
    /// Whether a receiver is told of its root cause, so that an alert of Prometheus would page a second time.
    pub is_notified: bool,
}

impl Journal {
    pub(crate) fn open_incidents(&self, tenant: &TenantId, now: u64) -> Vec<OpenIncident> {
        let open = self.watch.open_incidents().into_iter().map(|incident| {
            let id = Record::id_of(tenant, &incident.cause);
            let entry = self.entries.iter().find(|entry| entry.record.id == id);
            OpenIncident {
                incident,
                is_notified: entry.is_some_and(|entry| entry.is_cause_notified(now)),
            }
        });
        open.collect()
    }

    /// The entries of which receivers are notified, each with its topic.
    pub(crate) fn notified(&self) -> impl Iterator<Item = (Topic, &Entry)> {
        let incidents = self.entries.iter().map(|entry| (Topic::Incidents, entry));
        incidents.chain(self.missing_spans.iter().map(|entry| (Topic::MissingSpans, entry)))
    }

    pub(crate) fn may_quote_erased_spans(&self) -> bool {
        !self.erased_times.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.missing_spans.is_empty() && self.watch == Watch::default()
    }

    /// Takes the result of a run of detection.
    pub(crate) fn record(&mut self, tenant: &TenantId, watch: Watch, now: u64) {
        let mut decided = self.record_pending(tenant, &watch, now);
        let mut current = BTreeSet::new();
        let mut incidents = Vec::from_iter(watch.incidents());
        incidents.sort_by_key(|incident| !incident.is_open);
        for incident in incidents {
            let id = Record::id_of(tenant, &incident.cause);
            if !current.insert(id.clone()) {
                continue;
            }
            if incident.is_open && !self.entries.iter().any(|entry| entry.record.id == id) {
                let mut entry = Entry::default();
                entry.record.id.clone_from(&id);
                self.entries.push(entry);
            }
            let Some(Entry { record, .. }) = self.entries.iter_mut().find(|entry| entry.record.id == id) else {
                continue;
            };
            record.update(incident);
            for pending in
                Vec::from_iter(decided.extract_if(.., |pending| incident.is_open && pending.shares_service(record)))
            {
                record.succeed(pending, now);
            }
            record.enter(if incident.is_open { State::Open } else { State::Resolved }, now);
        }
        for Entry { record, .. } in &mut self.entries {
            if !current.contains(&record.id) {
                record.abandon(Ending::Superseded, now);
            }
        }
        self.record_missing_spans(tenant, &watch, now);
        self.watch = watch;
    }

    /// Returns the records that are no longer pending. The others keep their ids.
    fn record_pending(&mut self, tenant: &TenantId, watch: &Watch, now: u64) -> Vec<Record> {
        let mut former = std::mem::take(&mut self.pending);
        for change in watch.pending() {
            let mut record = Record {
                id: Record::id_of(tenant, &change.cause),
                ..Record::default()
            };
            record.update(change);
            if let Some(at) = former.iter().position(|known| known.shares_service(&record)) {
                let known = former.remove(at);
                record.id = known.id;
                record.timeline = known.timeline;
            }
            record.enter(State::Pending, now);
            self.pending.push(record);
        }
        former
    }

    /// Removes the text that the policy forbids.
    pub(crate) fn enforce(&mut self, policy: &Policy, now: u64) {
        let mut policy = policy.clone();
        let is_covered = |time: &Range<u64>| {
            policy
                .matched
                .iter()
                .any(|new| new.start <= time.start && time.end <= new.end)
        };
        self.erased_times.retain(|time| !is_covered(time));
        policy.matched.append(&mut self.erased_times);
        let is_expired = |incident: &Incident| incident.cause.since < policy.expired_before;
        let is_tenant_gone = !policy.has_blocks && self.watch.incidents().iter().any(is_expired);
        let has_ended = is_tenant_gone || self.watch.is_older_than(policy.expired_before);
        if has_ended {
            self.watch = Watch::default();
        }
        self.watch.expire_pending(now);
        if self.watch.pending().is_empty() {
            self.pending.clear();
        }
        let removal_of = |time: Range<u64>| {
            let removal = policy.removal(&time, &self.erase_hashes)?;
            Some(if time.start + QUOTED_FOR <= now {
                Removal::All
            } else {
                removal
            })
        };
        self.watch.scrub(removal_of);
        for Entry { record, .. } in self.missing_spans.iter_mut().filter(|_| has_ended) {
            record.abandon(Ending::Expired, now);
        }
        for Entry { record, .. } in &mut self.entries {
            if has_ended {
                record.abandon(Ending::Expired, now);
            }
            if let Some(removal) = removal_of(record.quoted_time()) {
                // The message was kept only for the sake of the alert.
                record.remove(if record.end.is_some() { Removal::All } else { removal });
            }
        }
        self.erase_hashes = policy.applied_after(&self.erase_hashes);
        let quoting = || {
            self.entries
                .iter()
                .map(|entry| &entry.record)
                .filter(|record| !record.is_scrubbed)
        };
        policy
            .matched
            .retain(|time| quoting().any(|record| may_quote(&record.quoted_time(), time)));
        self.erased_times = policy.matched;
    }

    /// Removes the records of the incidents that have ended, and that nobody has to be told of any more.
    pub(crate) fn take_finished(&mut self, now: u64) -> Vec<Record> {
        finished(&mut self.missing_spans, now);
        finished(&mut self.entries, now)
    }
}

fn finished(entries: &mut Vec<Entry>, now: u64) -> Vec<Record> {
    let mut excess = entries.len().saturating_sub(ENTRIES_MAX);
    let is_finished = |entry: &mut Entry| {
        let Some(end) = entry.record.end else { return false };
        let resolved = entry.record.timeline.last_change().map_or(end, |event| event.time);
        let is_given_up = excess > 0 || resolved + RETRIED_FOR < now;
        excess = excess.saturating_sub(1);
        entry.is_announced() || is_given_up
    };
    entries.extract_if(.., is_finished).map(|entry| entry.record).collect()
}

impl Record {
    /// Takes the place of a pending record.
    fn succeed(&mut self, pending: Record, now: u64) {
        let is_continued = self
            .timeline
            .last_change()
            .is_some_and(|event| event.kind == EventKind::Opened);
        if let Some(noticed) = pending.timeline.last_change().filter(|_| !is_continued) {
            self.timeline.add(Event::new(noticed.time.min(now), EventKind::Pending));
        }
        if !self.has_id(&pending.id) && self.former_ids.len() < FORMER_IDS_MAX {
            self.former_ids.push(pending.id);
        }
    }

    fn quoted_time(&self) -> Range<u64> {
        self.cause.since.min(self.start)..self.impact.until.max(self.start)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Archive {
    /// The latest first.
    pub(crate) records: Vec<Record>,
    pub(crate) erase_hashes: AppliedEraseRules,
}

impl Archive {
    /// A record continues an earlier one with its id, and replaces it.
    pub(crate) fn add(&mut self, mut records: Vec<Record>) {
        for record in &mut records {
            for earlier in self
                .records
                .extract_if(.., |known| known.id == record.id)
                .collect::<Vec<_>>()
            {
                earlier
                    .timeline
                    .events()
                    .iter()
                    .for_each(|event| record.timeline.add(event.clone()));
                let ids = earlier.former_ids.into_iter().filter(|id| !record.has_id(id));
                record.former_ids.extend(ids.collect::<Vec<_>>());
                record.former_ids.truncate(FORMER_IDS_MAX);
                if record.is_scrubbed {
                    record.remove(Removal::All);
                }
            }
        }
        self.records.extend(records);
        self.records.sort_by_key(|record| std::cmp::Reverse(record.start));
        self.records.truncate(ARCHIVED_MAX);
    }

    pub(crate) fn enforce(&mut self, policy: &Policy) {
        self.records.retain(|record| record.start >= policy.expired_before);
        for record in &mut self.records {
            if policy.removal(&record.quoted_time(), &self.erase_hashes) == Some(Removal::All) {
                record.remove(Removal::All);
            }
        }
        self.erase_hashes = policy.applied_after(&self.erase_hashes);
    }
}
