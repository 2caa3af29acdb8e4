//! Decides which errors each receiver of a tenant is told of, and when. Pure. All times are unix seconds.
//!
//! ```text
//! new, regressed or brought by a release ─► waiting ─► a batch, until it is delivered
//!                                              └► dropped, if an incident names it
//! ```
//! Invariants:
//! - A receiver is told of a group once for each time that it begins.
//! - It is told of nothing that began before the receiver, the tenant's rules or the end of an import.
//! - Only ids and times are stored. Texts come from the last run, so retention and erasure reach them with their spans.

use std::collections::BTreeMap;

use error_groups::{Group, Status};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::journal::Journal;
use crate::record::Record;

/// An error is announced within this time of its beginning, or never. It is also how long a batch is retried.
pub(crate) const RECENT: u64 = 24 * 3_600;
/// A group regresses only after two days, so one that begins again within this time is the same beginning, seen more exactly.
const REMEMBERED: u64 = 36 * 3_600;
/// In this time after an error's beginning, an incident that it causes becomes pending.
const DETECTED_WITHIN: u64 = 150;
/// A burst has ended if a further run finds no further error.
const QUIET: u64 = 25;
/// Neither a burst nor a pending incident delays a message for longer.
const WAIT_MAX: u64 = 600;
/// After so many messages in a day, each further one lengthens the pause before the next by [`PAUSE_STEP`].
const PROMPT_MESSAGES: usize = 5;
const PAUSE_STEP: u64 = 300;
const PAUSE_MAX: u64 = 3_600;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Announcements {
    /// The id of the rules of classification.
    rules: u64,
    pub(crate) receivers: BTreeMap<String, Outbox>,
}

/// The state of one receiver.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outbox {
    /// Errors that began earlier are backlog.
    since: u64,
    /// By the id of a group: when it was noticed.
    noticed: BTreeMap<String, u64>,
    /// The ids that are in no batch yet.
    waiting: Vec<String>,
    /// The times of recent batches.
    closed: Vec<u64>,
    pub(crate) undelivered: Vec<Batch>,
}

/// The errors of one message.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Batch {
    pub(crate) id: String,
    pub(crate) time: u64,
    pub(crate) groups: Vec<String>,
}

/// The findings of a run for one receiver.
pub(crate) struct Findings<'a> {
    pub(crate) receiver: &'a str,
    /// Since when the receiver is known to want this tenant's errors.
    pub(crate) subscribed: u64,
    /// The recent groups of the services that it matches.
    pub(crate) groups: &'a [Group],
}

/// When the group became worth a message, if it is.
pub(crate) fn beginning(group: &Group) -> Option<u64> {
    let is_new = group.status == Status::New || group.introduced_by.is_some();
    let time = group.regressed_at.or(is_new.then_some(group.first_seen))?;
    Some(time as u64)
}

impl Announcements {
    pub(crate) fn is_empty(&self) -> bool {
        self.receivers.is_empty()
    }

    /// Whether some error has yet to reach a receiver.
    pub(crate) fn is_busy(&self) -> bool {
        let mut all = self.receivers.values();
        all.any(|outbox| !outbox.waiting.is_empty() || !outbox.undelivered.is_empty())
    }

    /// Takes the result of a run. `backlog_until` is the end of imported history.
    pub(crate) fn record(&mut self, all: &[Findings<'_>], rules: u64, backlog_until: u64, journal: &Journal, now: u64) {
        let has_other_rules = std::mem::replace(&mut self.rules, rules) != rules;
        let mut former = std::mem::take(&mut self.receivers);
        for findings in all {
            let (mut outbox, since) = match former.remove(findings.receiver) {
                Some(known) => (known, if has_other_rules { now } else { 0 }),
                None => (Outbox::default(), findings.subscribed),
            };
            // A clock that was ahead must not silence the time after its correction.
            outbox.since = outbox.since.max(since).max(backlog_until).min(now);
            outbox.record(findings.groups, journal, now);
            self.receivers.insert(findings.receiver.to_owned(), outbox);
        }
    }
}

impl Outbox {
    fn record(&mut self, groups: &[Group], journal: &Journal, now: u64) {
        self.noticed.retain(|_, time| now.abs_diff(*time) < REMEMBERED);
        self.closed.retain(|time| now.abs_diff(*time) < RECENT);
        self.undelivered.retain(|batch| now.abs_diff(batch.time) < RECENT);
        let since = self.since.max(now.saturating_sub(RECENT));
        for group in groups.iter().filter(|group| beginning(group) >= Some(since)) {
            if !self.noticed.contains_key(&group.id) {
                self.noticed.insert(group.id.clone(), now);
                self.waiting.push(group.id.clone());
            }
        }
        let is_named = |group: &Group| journal.entries.iter().any(|entry| names(&entry.record, group));
        let waiting = Vec::from_iter(
            groups
                .iter()
                .filter(|group| self.waiting.contains(&group.id) && !is_named(group)),
        );
        self.waiting = waiting.iter().map(|group| group.id.clone()).collect();
        if !waiting.is_empty() && self.is_due(&waiting, journal, now) {
            let groups = std::mem::take(&mut self.waiting);
            let hash = XxHash3_64::oneshot(groups.concat().as_bytes()) as u32;
            self.closed.push(now);
            self.undelivered.push(Batch {
                id: format!("{now}-{hash:08x}"),
                time: now,
                groups,
            });
        }
    }

    fn is_due(&self, waiting: &[&Group], journal: &Journal, now: u64) -> bool {
        let waited = |group: &Group| self.noticed.get(&group.id).map_or(u64::MAX, |time| now.abs_diff(*time));
        let is_settled = |group: &&Group| {
            let age = now.saturating_sub(beginning(group).unwrap_or(0)).max(waited(group));
            let mut pending = journal.pending.iter();
            let may_be_named = pending.any(|record| record.concerns(&group.service, Some(&group.namespace)));
            waited(group) >= QUIET && age >= DETECTED_WITHIN && !may_be_named
        };
        let pause = (self.closed.len().saturating_sub(PROMPT_MESSAGES) as u64 * PAUSE_STEP).min(PAUSE_MAX);
        let has_paused = self.closed.last().is_none_or(|last| now.abs_diff(*last) >= pause);
        has_paused && (waiting.iter().all(is_settled) || waiting.iter().any(|group| waited(group) >= WAIT_MAX))
    }
}

/// Whether the incident's message or exception is the group's error.
fn names(record: &Record, group: &Group) -> bool {
    let is_exception = record.exception.as_ref().is_some_and(|thrown| {
        let stack_trace = fingerprint::STACK_TRACE.extract(thrown.stack_trace.as_bytes());
        let texts = fingerprint::ErrorTexts {
            exception_type: &thrown.r#type,
            exception_message: &thrown.message,
            stack_trace: &String::from_utf8_lossy(&stack_trace),
            ..Default::default()
        };
        (&thrown.service, &thrown.namespace) == (&group.service, &group.namespace) && texts.fingerprint() == group.error
    });
    // A sentence has the beginning of an error, with or without its type, and calls `HTTP 503` a status.
    let error = group
        .error
        .split_once(": ")
        .map_or(&*group.error, |(_, message)| message);
    let quoted = format!("{:.60}", error.replace("HTTP ", "status "));
    let is_in_message = !quoted.is_empty() && record.cause.message.contains(&quoted);
    is_exception || (is_in_message && record.concerns(&group.service, Some(&group.namespace)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::Entry;

    const NOW: u64 = 1_800_000_000;

    fn group(id: &str, first_seen: u64) -> Group {
        Group {
            id: id.to_owned(),
            service: "pay".to_owned(),
            error: format!("TypeError: {id} is undefined"),
            status: Status::New,
            first_seen: first_seen as f64,
            ..Group::default()
        }
    }

    #[derive(Default)]
    struct Tenant {
        announcements: Announcements,
        groups: Vec<Group>,
        journal: Journal,
        rules: u64,
        backlog_until: u64,
        elapsed: u64,
    }

    impl Tenant {
        /// Runs for this time, and returns the groups of each message.
        fn run(&mut self, seconds: u64) -> Vec<String> {
            let mut messages = Vec::new();
            for _ in 0..seconds / 30 {
                let findings = Findings {
                    receiver: "chat",
                    subscribed: NOW,
                    groups: &self.groups,
                };
                let now = NOW + self.elapsed;
                self.announcements
                    .record(&[findings], self.rules, self.backlog_until, &self.journal, now);
                let outbox = self.announcements.receivers.get_mut("chat").unwrap();
                messages.extend(outbox.undelivered.drain(..).map(|batch| batch.groups.join(" ")));
                self.elapsed += 30;
            }
            messages
        }

        fn begin(&mut self, id: &str) {
            self.groups.push(group(id, NOW + self.elapsed));
        }
    }

    #[test]
    fn a_burst_is_one_message_and_each_regression_another() {
        let mut tenant = Tenant::default();
        tenant.begin("a");
        assert!(tenant.run(60).is_empty());
        tenant.begin("b");
        assert_eq!(tenant.run(3 * RECENT), ["a b"]);
        tenant.groups[0].regressed_at = Some((NOW + tenant.elapsed) as f64);
        assert_eq!(tenant.run(3 * RECENT), ["a"]);
    }

    #[test]
    fn a_new_receiver_other_rules_and_an_import_announce_no_backlog() {
        let mut tenant = Tenant::default();
        tenant.groups.push(group("before", NOW - 1));
        assert!(tenant.run(900).is_empty());
        tenant.groups.push(group("recounted", NOW + 10));
        tenant.rules = 1;
        assert!(tenant.run(900).is_empty());
        tenant.groups.push(group("imported", NOW + 1_000));
        tenant.backlog_until = NOW + 1_001;
        tenant.begin("live");
        assert_eq!(tenant.run(900), ["live"]);
    }

    #[test]
    fn an_error_waits_for_a_pending_incident_and_gets_no_message_if_that_names_it() {
        let mut tenant = Tenant::default();
        let mut entry = Entry::default();
        entry.record.cause.service = "pay".to_owned();
        entry.record.cause.message = "pay fails with TypeError: a is undefined".to_owned();
        tenant.journal.pending.push(entry.record.clone());
        tenant.begin("a");
        tenant.begin("b");
        assert!(tenant.run(300).is_empty());
        tenant.journal.pending.clear();
        tenant.journal.entries.push(entry);
        assert_eq!(tenant.run(60), ["b"]);
        tenant.journal.entries.clear();
        assert!(tenant.run(900).is_empty());
    }

    #[test]
    fn a_steady_stream_of_new_errors_is_told_ever_more_rarely_and_whole() {
        let (mut tenant, mut messages) = (Tenant::default(), Vec::new());
        for number in 0..200 {
            tenant.begin(&number.to_string());
            messages.extend(tenant.run(240));
        }
        messages.extend(tenant.run(2 * PAUSE_MAX));
        assert!(messages.len() < 30, "{}", messages.len());
        assert_eq!(messages.join(" ").split(' ').count(), 200);
    }
}
