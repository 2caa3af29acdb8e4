//! Delivers the messages that one receiver has yet to get, with exponential backoff, and notes each outcome in the record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use settings::incidents::{ReceiverType, Topic};

use crate::announcements::Announcements;
use crate::error_message::ErrorMessage;
use crate::message::Message;
use crate::monitor::{Host, Monitor};
use crate::routing::{Entry, Status};
use crate::schedule::Tenant;
use crate::sender::Sender;

/// Also the time between two messages that Slack asks for.
const PAUSE: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Alertmanager keeps alerts only in memory, so a firing one is repeated after this many seconds.
const REPEATED_AFTER: u64 = 60;
/// Alertmanager resolves an alert that is not repeated for this many seconds.
const ALERT_LIFETIME: u64 = 15 * 60;

#[derive(Debug)]
pub struct Notifier {
    sender: Sender,
    /// The last attempt for each incident.
    attempts: BTreeMap<String, Attempt>,
    /// Calls of [`Notifier::deliver`] that have failed in a row.
    failures: u32,
    /// The wait that the receiver's last answer has asked for.
    retry_after: Option<Duration>,
    /// Chooses the tenant whose errors are sent first.
    turn: usize,
}

#[derive(Debug)]
struct Attempt {
    /// Unix seconds.
    time: u64,
    /// See [`Entry::affected_count`].
    affected_count: usize,
}

struct Pending {
    tenant: Arc<Tenant>,
    topic: Topic,
    entry: Entry,
    status: Status,
}

impl Notifier {
    pub fn new(sender: Sender) -> Self {
        Self {
            sender,
            attempts: BTreeMap::new(),
            failures: 0,
            retry_after: None,
            turn: 0,
        }
    }

    /// The time until the next call of [`Notifier::deliver`].
    pub fn pause(&self) -> Duration {
        let backoff = (PAUSE * 2_u32.saturating_pow(self.failures)).min(BACKOFF_MAX);
        backoff.max(self.retry_after.unwrap_or_default())
    }

    /// Errors: a message was not delivered. The next call begins with the others, so one that is refused blocks none.
    #[boxed::future]
    pub async fn deliver(&mut self, monitor: &Monitor, host: &dyn Host) -> anyhow::Result<()> {
        self.retry_after = None;
        let outcome = self.send_pending(monitor, host).await;
        self.failures = if outcome.is_ok() {
            0
        } else {
            self.failures.saturating_add(1)
        };
        outcome.map_err(|error| error.context(format!("receiver {} has not been notified", self.sender.name())))
    }

    async fn send_pending(&mut self, monitor: &Monitor, host: &dyn Host) -> anyhow::Result<()> {
        let tenants = monitor.tenants(host).await?;
        let mut former = std::mem::take(&mut self.attempts);
        let mut pending = Vec::new();
        for tenant in &tenants {
            for (topic, entry) in tenant.journal().notified() {
                self.attempts.extend(former.remove_entry(&entry.record.id));
                pending.extend(self.due(entry, monitor.now()).map(|status| Pending {
                    tenant: Arc::clone(tenant),
                    topic,
                    entry: entry.clone(),
                    status,
                }));
            }
        }
        // A journal keeps the routes of former settings until its next commit.
        let settings = host.settings();
        let wants = |tenant: &Tenant, topic| {
            let mut receivers = settings.receivers_for(tenant.id.as_str(), topic);
            receivers.any(|receiver| receiver.name == self.sender.name())
        };
        pending.retain(|one| wants(&one.tenant, one.topic));
        let with_errors = Vec::from_iter(tenants.iter().filter(|tenant| wants(tenant, Topic::Errors)));
        pending.sort_by_key(|one| self.attempts.get(&one.entry.record.id).map(|last| last.time));
        let is_chat = self.sender.receiver.r#type == ReceiverType::Slack;
        for one in pending {
            self.send(monitor, host, one).await?;
            if is_chat {
                return Ok(());
            }
        }
        // Each call begins with another tenant, so a message that is refused blocks no other's.
        self.turn = self.turn.wrapping_add(1);
        let (last, first) = with_errors.split_at(self.turn % with_errors.len().max(1));
        for tenant in first.iter().chain(last) {
            if self.send_errors(monitor, host, tenant).await? && is_chat {
                break;
            }
        }
        Ok(())
    }

    /// Sends the tenant's oldest batch of errors. Returns whether it had one.
    async fn send_errors(&mut self, monitor: &Monitor, host: &dyn Host, tenant: &Tenant) -> anyhow::Result<bool> {
        let name = self.sender.name();
        // The state is locked while the bucket is written, which must not delay the next incident.
        let oldest = |all: &Announcements| all.receivers.get(name)?.undelivered.first().cloned();
        let batch = tenant.announcements.try_lock().ok().and_then(|all| oldest(&all));
        // A new leader has the texts after its first run.
        let Some((batch, errors)) = batch.zip(tenant.errors.lock().get(name).cloned()) else {
            return Ok(false);
        };
        let now = monitor.now();
        if let Some(message) = ErrorMessage::new(&tenant.id, &batch, &errors, now + ALERT_LIFETIME) {
            let bodies = message.bodies(&self.sender.receiver, &self.sender.origin);
            let sent = self.sender.post(bodies, now).await;
            self.retry_after = sent.as_ref().err().and_then(|failure| failure.retry_after);
            sent?;
        }
        let note = |all: &mut Announcements| {
            if let Some(outbox) = all.receivers.get_mut(name) {
                outbox.undelivered.retain(|other| other.id != batch.id);
            }
        };
        monitor.change_announcements(host, tenant, note).await?;
        Ok(true)
    }

    async fn send(&mut self, monitor: &Monitor, host: &dyn Host, pending: Pending) -> anyhow::Result<()> {
        let Pending {
            tenant,
            topic,
            entry,
            status,
        } = pending;
        let id = &entry.record.id;
        let now = monitor.now();
        let attempt = Attempt {
            time: now,
            affected_count: entry.affected_count(),
        };
        self.attempts.insert(id.clone(), attempt);
        let message = Message {
            tenant: &tenant.id,
            topic,
            record: &entry.record,
            subjects: &entry.subjects(&self.sender.receiver),
            status,
            expires: now + ALERT_LIFETIME,
        };
        if message.subjects.is_empty() {
            return Ok(());
        }
        let sent = self.sender.send(&message, now).await;
        let failure = sent.as_ref().err();
        self.retry_after = failure.and_then(|failure| failure.retry_after);
        let note = |entry: &mut Entry| entry.note_attempt(self.sender.name(), status, failure, monitor.now());
        let noted = monitor.update_entry(host, &tenant, id, note).await;
        sent?;
        noted
    }

    fn due(&self, entry: &Entry, now: u64) -> Option<Status> {
        let is_outdated =
            |last: &Attempt| last.time.abs_diff(now) >= REPEATED_AFTER || last.affected_count != entry.affected_count();
        let is_repeated = self.sender.receiver.r#type == ReceiverType::Alertmanager
            && entry.is_firing_at(self.sender.name())
            && (self.failures > 0 || self.attempts.get(&entry.record.id).is_none_or(is_outdated));
        entry.due(self.sender.name()).or(is_repeated.then_some(Status::Firing))
    }
}
