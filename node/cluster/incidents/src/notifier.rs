//! Delivers the messages that one receiver has yet to get, with exponential backoff.

use std::collections::BTreeMap;
use std::time::Duration;

use settings::incidents::ReceiverType;

use crate::journal::{Entry, Status};
use crate::message::Message;
use crate::monitor::{Host, Monitor};
use crate::schedule::Tenant;
use crate::sender::Sender;

const PAUSE: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Alertmanager keeps alerts only in memory, so a firing one is repeated after this many seconds.
const REPEATED_AFTER: u64 = 60;

#[derive(Debug)]
pub struct Notifier {
    sender: Sender,
    /// By incident: the unix second of the last attempt.
    attempts: BTreeMap<String, u64>,
    /// Calls of [`Notifier::deliver`] that have failed in a row.
    failures: u32,
}

struct Pending<'a> {
    tenant: &'a Tenant,
    entry: Entry,
    status: Status,
}

impl Notifier {
    pub fn new(sender: Sender) -> Self {
        Self {
            sender,
            attempts: BTreeMap::new(),
            failures: 0,
        }
    }

    /// The time until the next call of [`Notifier::deliver`].
    pub fn pause(&self) -> Duration {
        (PAUSE * 2_u32.saturating_pow(self.failures)).min(BACKOFF_MAX)
    }

    /// Errors: a message was not delivered. The next call begins with the others, so one that is refused blocks none.
    #[boxed::future]
    pub async fn deliver(&mut self, monitor: &Monitor, host: &dyn Host) -> anyhow::Result<()> {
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
            for entry in &tenant.journal().entries {
                self.attempts.extend(former.remove_entry(&entry.record.id));
                pending.extend(self.due(entry, monitor.now()).map(|status| Pending {
                    tenant,
                    entry: entry.clone(),
                    status,
                }));
            }
        }
        pending.sort_by_key(|one| self.attempts.get(&one.entry.record.id).copied());
        for Pending { tenant, entry, status } in pending {
            let message = Message {
                tenant: &tenant.id,
                record: &entry.record,
                status,
                now: monitor.now(),
            };
            self.attempts.insert(entry.record.id.clone(), message.now);
            self.sender.send(&message).await?;
            monitor
                .note_delivery(host, tenant, &entry.record.id, self.sender.name(), status)
                .await?;
        }
        Ok(())
    }

    fn due(&self, entry: &Entry, now: u64) -> Option<Status> {
        let is_firing = entry.delivered.get(self.sender.name()) == Some(&Some(Status::Firing));
        let is_old = self.failures > 0
            || self
                .attempts
                .get(&entry.record.id)
                .is_none_or(|last| last.abs_diff(now) >= REPEATED_AFTER);
        let is_repeated = self.sender.receiver.r#type == ReceiverType::Alertmanager && is_firing && is_old;
        entry.due(self.sender.name()).or(is_repeated.then_some(Status::Firing))
    }
}
