//! The schedule of backups ([`shard::backup`]), on the ring's leader, and their status and metrics.
//!
//! The time of the last success is in the cluster's bucket. So a restart, a new leader and `vivace backup` keep the schedule.
//! A backup's bucket that cannot be used never stops a node.

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::BackupView;
use model::Clock;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use settings::backup::BackupSettings;
use shard::backup::{Registration, Run};
use shard::store::Store;
use tokio::time::sleep;

use super::housekeeping::set_notice;
use crate::membership::ring::RingClient;
use crate::{Background, Node};
use context::NodeContext;
use telemetry::metrics::encode_values;

const NOTICE: &str = "backup";
const LEADER_POLL: Duration = Duration::from_secs(1);
/// The longest pause after a failure, and between two readings of the last success.
const PAUSE_MAX: Duration = Duration::from_secs(300);
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// `None` unless this node leads and has looked for the last success.
#[derive(Debug, Clone, Default)]
pub(crate) struct BackupStatus(Arc<Mutex<Option<BackupView>>>);

impl BackupStatus {
    pub(crate) fn view(&self) -> Option<BackupView> {
        self.0.lock().clone()
    }
}

impl Collector for BackupStatus {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let view = self.view().unwrap_or_default();
        let gauges = [
            (
                "backup_last_success_timestamp_seconds",
                "When the newest snapshot was begun; 0 without one, and on a node that does not lead",
                view.last_success_unix.unwrap_or(0),
            ),
            (
                "backup_failing",
                "1 if the last run of the backup has failed",
                view.problem.is_some().into(),
            ),
        ];
        encode_values(&mut encoder, &gauges, &[])
    }
}

pub(super) fn start(
    context: &NodeContext,
    ring: &Arc<RingClient>,
    source: &Store,
    background: &Background,
) -> BackupStatus {
    let status = BackupStatus::default();
    if let Some(settings) = context.settings.backup.as_deref().cloned() {
        context
            .metrics
            .register(|registry| registry.register_collector(Box::new(status.clone())));
        let schedule = Schedule {
            settings,
            context: context.clone(),
            ring: Arc::clone(ring),
            source: source.clone(),
            status: status.clone(),
        };
        background.spawn(|stop| stop.run_until_cancelled_owned(schedule.run()));
    }
    status
}

struct Schedule {
    settings: BackupSettings,
    context: NodeContext,
    ring: Arc<RingClient>,
    source: Store,
    status: BackupStatus,
}

impl Schedule {
    async fn run(self) {
        loop {
            self.until_leadership_is(true).await;
            tokio::select! {
                () = self.until_leadership_is(false) => {}
                () = self.lead() => {}
            }
            *self.status.0.lock() = None;
            self.context.notices.set(NOTICE, None);
        }
    }

    async fn until_leadership_is(&self, is_leader: bool) {
        while self.ring.group().is_leader() != is_leader {
            sleep(LEADER_POLL).await;
        }
    }

    async fn lead(&self) {
        let mut backoff = LEADER_POLL;
        loop {
            let outcome = self.run_if_due().await;
            let problem = outcome.as_ref().err().map(|error| format!("{error:#}"));
            self.status
                .0
                .lock()
                .get_or_insert_default()
                .problem
                .clone_from(&problem);
            set_notice(&self.context.notices, NOTICE, problem);
            backoff = if outcome.is_ok() {
                LEADER_POLL
            } else {
                PAUSE_MAX.min(backoff * 2)
            };
            sleep(outcome.unwrap_or(backoff).min(PAUSE_MAX)).await;
        }
    }

    /// Returns the time until the next call.
    async fn run_if_due(&self) -> anyhow::Result<Duration> {
        let backup = object_store_client::open_backup(&self.settings)?;
        let registration = Registration::read(&self.source, &backup.location)
            .await?
            .unwrap_or_default();
        // A bucket that was emptied has lost the record, but the snapshot is still there.
        let recorded = registration
            .last_success_unix_nanos
            .map(|nanos| nanos / NANOS_PER_SECOND);
        let known = self.status.view().and_then(|view| view.last_success_unix);
        self.status.0.lock().get_or_insert_default().last_success_unix = recorded.or(known);

        let now_unix_nanos = self.context.clock.unix_nanos();
        let pause = time_until_due(&self.settings, &registration, now_unix_nanos);
        if pause.is_zero() {
            let run = Run {
                source: &self.source,
                cluster: self.ring.ring_view().state.cluster,
                now_unix_nanos,
                retention: self.settings.retention.duration(),
                accepts_loss: false,
            };
            let new_block_id = Node::block_ids(Arc::clone(&self.ring) as Arc<dyn Clock>);
            let completed = backup.run(run, &*new_block_id).await?;
            tracing::info!(
                snapshot = completed.snapshot.number,
                bytes = completed.transferred.bytes,
                "made a backup"
            );
        }
        Ok(pause)
    }
}

fn time_until_due(settings: &BackupSettings, registration: &Registration, now_unix_nanos: u64) -> Duration {
    let interval = settings.interval.duration();
    if settings.suspended {
        return interval;
    }
    // A restored cluster lets one run pass. If the original still runs, it makes that one and keeps the backup.
    let due_after = if registration.restored_at.is_some() {
        interval * 2
    } else {
        interval
    };
    // A success in the far future, by a wrong clock, must not stop the schedule.
    let age = now_unix_nanos.abs_diff(registration.last_success_unix_nanos.unwrap_or(0));
    due_after.saturating_sub(Duration::from_nanos(age))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_due_an_interval_after_the_last_and_two_after_a_restore() {
        const MINUTE: u64 = 60 * NANOS_PER_SECOND;
        for (last_minute, restored_at, minutes_left) in [
            (None, None, 0),
            (Some(990), None, 50),
            (Some(940), None, 0),
            (Some(940), Some(1), 60),
            (Some(9_999), None, 0),
        ] {
            let registration = Registration {
                last_success_unix_nanos: last_minute.map(|minute| minute * MINUTE),
                restored_at,
                ..Registration::default()
            };
            let left = time_until_due(&BackupSettings::default(), &registration, 1_000 * MINUTE);
            assert_eq!(left, Duration::from_nanos(minutes_left * MINUTE));
        }
    }
}
