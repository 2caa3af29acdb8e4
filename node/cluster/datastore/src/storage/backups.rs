//! The schedule of backups ([`shard::recovery::backup`]), on the ring's leader, and their status and metrics.
//!
//! The time of the last success is in the cluster's bucket. So a restart, a new leader and `vivace backup` keep the schedule.
//! A backup's bucket that cannot be used never stops a node.

use std::sync::Arc;
use std::time::Duration;

use admin_protocol::BackupView;
use model::Clock;
use model::backoff::Backoff;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use settings::backup::BackupSettings;
use shard::cataloging::catalog_client::CatalogClient as _;
use shard::recovery::backup::{BackupError, Registration, Run, Source, Verification, trusted_expiry_time};
use shard::recovery::repair::Fallback;
use shard::store::Store;
use tokio::time::sleep;

use super::Storage;
use super::bucket_watch::BucketWatch;
use super::housekeeping::set_notice;
use super::prefix_owner::OwnedStore;
use crate::background::Background;
use crate::membership::ring::RingClient;
use context::NodeContext;
use telemetry::metrics::encode_values;

const NOTICE: &str = "backup";
const EXPIRY_NOTICE: &str = "backup retention";
const LEADER_POLL: Duration = Duration::from_secs(1);
/// The longest pause after a failure, and between two readings of the last success.
const PAUSE_MAX: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), PAUSE_MAX);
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
                "1 if the last run of the backup has failed, or its snapshot is not whole",
                view.problem.is_some().into(),
            ),
        ];
        encode_values(&mut encoder, &gauges, &[])
    }
}

pub(super) fn start(
    context: &NodeContext,
    storage: &Storage,
    ring: &Arc<RingClient>,
    bucket: Arc<BucketWatch>,
    background: &Background,
) {
    let (Some(settings), Some(fallback)) = (context.settings.backup.as_deref(), &storage.stored.fallback) else {
        return;
    };
    context
        .metrics
        .register(|registry| registry.register_collector(Box::new(storage.backup.clone())));
    let schedule = Schedule {
        settings: settings.clone(),
        context: context.clone(),
        ring: Arc::clone(ring),
        source: storage.stored.store.clone(),
        ownership: Arc::clone(&storage.stored.ownership),
        fallback: Arc::clone(fallback),
        bucket,
        status: storage.backup.clone(),
    };
    background.spawn(|stop| stop.run_until_cancelled_owned(schedule.run()));
}

struct Schedule {
    settings: BackupSettings,
    context: NodeContext,
    ring: Arc<RingClient>,
    source: Store,
    ownership: Arc<OwnedStore>,
    fallback: Arc<Fallback>,
    bucket: Arc<BucketWatch>,
    status: BackupStatus,
}

/// The result of [`Schedule::run_if_due`].
enum Turn {
    Ran,
    Waits {
        pause: Duration,
        /// The defects of the newest snapshot.
        problem: Option<String>,
    },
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
            self.context.notices.set(EXPIRY_NOTICE, None);
        }
    }

    async fn until_leadership_is(&self, is_leader: bool) {
        while self.ring.group().is_leader() != is_leader {
            sleep(LEADER_POLL).await;
        }
    }

    async fn lead(&self) {
        let mut backoff = BACKOFF;
        loop {
            match self.run_if_due().await {
                Ok(Turn::Ran) => {}
                Ok(Turn::Waits { pause, problem }) => {
                    backoff = BACKOFF;
                    self.report(problem, None);
                    sleep(pause.min(PAUSE_MAX)).await;
                }
                Err(error) => {
                    let owner = match error.downcast_ref() {
                        Some(BackupError::OtherCluster(owner)) => Some(owner.clone()),
                        _ => None,
                    };
                    self.report(Some(format!("{error:#}")), owner);
                    sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    fn report(&self, problem: Option<String>, owner: Option<String>) {
        set_notice(&self.context.notices, NOTICE, problem.clone());
        let mut status = self.status.0.lock();
        let view = status.get_or_insert_default();
        view.problem = problem;
        view.owner = owner;
    }

    async fn run_if_due(&self) -> anyhow::Result<Turn> {
        let mut backup = self.fallback.backup().map_err(anyhow::Error::msg)?;
        backup.store = self.ownership.guard(&backup.store);
        let registration = Registration::read(&self.source, &backup.location)
            .await?
            .unwrap_or_default();
        let source = Source {
            store: &self.source,
            location: &object_store_client::source_location(&self.context.settings),
            cluster: self.ring.ring_view().state.cluster,
            takes_over: self.settings.take_over.as_deref(),
        };
        // A restored cluster says at once that the backup is not its own, and does not claim that backup's successes.
        if registration.restored_at.is_some() && !self.settings.suspended {
            backup.check_owner(source).await?;
        }
        // A bucket that was emptied has lost the record, but the snapshot is still there.
        let recorded = registration
            .last_success_unix_nanos
            .map(|nanos| nanos / NANOS_PER_SECOND);
        let known = self.status.view().and_then(|view| view.last_success_unix);
        self.status.0.lock().get_or_insert_default().last_success_unix = recorded.or(known);

        let now_unix_nanos = self.context.clock.unix_nanos();
        let pause = time_until_due(&self.settings, &registration, now_unix_nanos);
        if !pause.is_zero() {
            let problem = registration.problem;
            return Ok(Turn::Waits { pause, problem });
        }
        // A root has the true checksums and the whole list of flushes, which a run can otherwise only infer.
        self.bucket.refresh_checkpoint().await;
        let expiry_unix_nanos = trusted_expiry_time(
            &backup.snapshots().await?,
            &self.settings,
            &self.bucket.collector.safeguards,
            (self.ring.now(), now_unix_nanos),
            self.context.settings.retention.large_drop_wait.duration(),
        );
        let run = Run {
            source,
            now_unix_nanos,
            expiry_unix_nanos,
            retention: self.settings.retention.duration(),
            verification: Verification::Share {
                period: self.settings.verified_within().duration(),
            },
            accepts_loss: false,
        };
        let new_block_id = crate::platform::block_ids(Arc::clone(&self.ring) as Arc<dyn Clock>);
        let completed = backup.run(run, &*new_block_id).await?;
        tracing::info!(
            snapshot = completed.snapshot.number,
            bytes = completed.bytes_copied,
            repaired = completed.objects_repaired,
            "made a backup"
        );
        self.report(completed.problem(), None);
        self.context.notices.set(EXPIRY_NOTICE, completed.expiry_warning());
        Ok(Turn::Ran)
    }
}

fn time_until_due(settings: &BackupSettings, registration: &Registration, now_unix_nanos: u64) -> Duration {
    let interval = settings.interval.duration();
    if settings.suspended {
        return interval;
    }
    // Two sites may give their stores one name. So a successor lets one run pass, which a living original makes, and keeps the backup.
    let due_after = if registration.restored_at.is_some() && settings.take_over.is_none() {
        interval * 2
    } else {
        interval
    };
    // A success in the far future, by a wrong clock, must not stop the schedule.
    let last_run = registration
        .last_run_unix_nanos
        .or(registration.last_success_unix_nanos);
    let age = now_unix_nanos.abs_diff(last_run.unwrap_or(0));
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
