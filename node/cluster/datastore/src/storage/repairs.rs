//! Connects [`shard::recovery::repair`] to the leader's loop of jobs, and reports repairs and the restore: at `/status`, in the admin
//! status and as gauges.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use admin_protocol::{RestoreState, RestoreView};
use jiff::Timestamp;
use parking_lot::Mutex;
use settings::backup::SNAPSHOT_PREFIX;
use shard::housekeeping::HousekeepingMetrics;
use shard::jobs::LeasedRunner;
use shard::recovery::repair::{Loss, Progress, Repairs, RepairsOptions};
use shard::recovery::restore::RestoreRecord;
use usage::text::bytes;

use super::Storage;
use super::bucket_watch::set_missing_objects;
use super::housekeeping::set_notice;
use super::jobs::{Planner, Running};
use crate::membership::ring::RingClient;
use context::NodeContext;

const RESTORE_NOTICE: &str = "restore";
const REPAIR_NOTICE: &str = "repair";
/// How long `/status` tells of a repair that has succeeded.
const REPAIR_NOTICE_AGE: Duration = Duration::from_secs(24 * 3_600);
const TENANTS_NAMED_MAX: usize = 3;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The leader's part of the admin status.
#[derive(Debug, Clone, Default)]
pub(crate) struct RepairReport {
    pub(crate) restore: Option<RestoreView>,
    pub(crate) last_repair_unix: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct RepairStatus(Arc<Mutex<RepairReport>>);

impl RepairStatus {
    pub(crate) fn report(&self) -> RepairReport {
        self.0.lock().clone()
    }
}

pub(super) struct RepairPlanner {
    pub(super) repairs: Arc<Repairs>,
    context: NodeContext,
    status: RepairStatus,
    metrics: Arc<HousekeepingMetrics>,
}

impl RepairPlanner {
    /// The longest time between two plans. A plan with nothing to do sends no request.
    pub(super) const INTERVAL_MAX: Duration = Duration::from_secs(5);

    pub(super) fn new(
        context: &NodeContext,
        storage: &Storage,
        ring: &Arc<RingClient>,
        metrics: Arc<HousekeepingMetrics>,
    ) -> Self {
        let repairs = Repairs::new(RepairsOptions {
            store: storage.stored.store.clone(),
            catalog: Arc::clone(ring) as _,
            fallback: storage.stored.fallback.clone(),
            cluster: ring.ring_view().state.cluster,
            clock: Arc::clone(&context.clock),
            marks_interval: context.settings.compaction.interval.duration(),
            metrics: Arc::clone(&metrics),
        });
        Self {
            repairs: Arc::new(repairs),
            context: context.clone(),
            status: storage.repairs.clone(),
            metrics,
        }
    }

    fn publish(&self) {
        let progress = self.repairs.progress().unwrap_or_default();
        let notices = &self.context.notices;
        let backup = self.context.settings.backup.as_deref();
        let named = backup.and_then(|backup| backup.restore_number());
        let restore = progress.restore.as_ref();
        let restore = restore.map(|record| restore_view(record, &progress, backup.is_some(), named));
        let is_settled =
            |view: &&RestoreView| matches!(view.state, RestoreState::Restored | RestoreState::NothingToRestore);
        let unsettled = restore.as_ref().filter(|view| !is_settled(view));
        let notice = unsettled.map(|view| view.message.clone());
        let former = self.status.report().restore.map(|view| view.state);
        if let Some(view) = unsettled.filter(|view| former != Some(view.state)) {
            tracing::warn!("{RESTORE_NOTICE}: {}", view.message);
        }
        notices.set(RESTORE_NOTICE, notice);
        let bytes_left = restore.as_ref().map_or(0, |view| view.bytes_left);
        self.metrics.restore_bytes_left.store(bytes_left, Ordering::Relaxed);

        if self.repairs.has_backup() {
            let missing = (progress.objects_missing > 0).then(|| {
                format!(
                    "the catalog names {} objects that are not in the object store, and the backup has not brought them back: \
                     {}. Queries that need them may get partial answers, and no orphans are collected",
                    progress.objects_missing,
                    losses(&progress)
                )
            });
            set_missing_objects(notices, missing);
            let lost = progress.objects_missing as u64;
            self.metrics.lost_objects.store(lost, Ordering::Relaxed);
            let is_restoring = progress.restore.as_ref().is_some_and(|record| !record.is_finished);
            let notice = repair_notice(&progress, self.context.clock.unix_nanos());
            set_notice(notices, REPAIR_NOTICE, notice.filter(|_| !is_restoring));
        }
        *self.status.0.lock() = RepairReport {
            restore,
            last_repair_unix: progress.repaired_unix_nanos.map(|nanos| nanos / NANOS_PER_SECOND),
        };
    }
}

impl Planner for RepairPlanner {
    async fn plan(&self, is_leader: bool) {
        if let Err(error) = self.repairs.plan(is_leader).await {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot plan repairs");
        }
        self.publish();
    }

    fn has_planned(&self) -> bool {
        self.repairs.has_planned()
    }

    fn start_next(&self, runner: LeasedRunner) -> Option<Running> {
        let repairs = Arc::clone(&self.repairs);
        let reservation = repairs.next_planned()?;
        Some(Box::pin(async move {
            repairs.repair(reservation, &runner).await;
            // The next plan reports the result.
            true
        }))
    }
}

/// `named` is the snapshot that the settings ask for.
fn restore_view(record: &RestoreRecord, progress: &Progress, has_backup: bool, named: Option<u64>) -> RestoreView {
    let source = &record.source;
    let snapshot = record.snapshot.map(|number| format!("{SNAPSHOT_PREFIX}{number}"));
    let origin = snapshot
        .as_ref()
        .map_or(source.clone(), |snapshot| format!("{snapshot} of {source}"));
    let has_objects_left = !record.is_finished && progress.objects_left > 0;
    let bytes_left = if has_objects_left { progress.bytes_left } else { 0 };
    let mut missing = record.missing.clone();
    if has_objects_left && progress.objects_failed > 0 {
        missing.push(losses(progress));
    }
    let missing = missing.join("; ");
    let passed_over = record.passed_over.filter(|_| named != record.snapshot);
    let view = |state, message| RestoreView {
        state,
        message,
        snapshot: snapshot.clone(),
        bytes: record.bytes,
        bytes_left,
    };
    if record.found_nothing {
        let message = format!("the backup at {source} had no snapshot, so the cluster began empty");
        view(RestoreState::NothingToRestore, message)
    } else if has_objects_left && !has_backup {
        let message = format!(
            "{} objects of {origin} are not copied, and the settings name no backup",
            progress.objects_left
        );
        view(RestoreState::Incomplete, message)
    } else if !record.is_finished && (progress.is_under_way || !has_objects_left) {
        let obstacle = if missing.is_empty() {
            ""
        } else {
            ". Not copied so far: "
        };
        let message = format!(
            "{} of {} are left to copy from {origin}, newest first; queries read them from the backup{obstacle}{missing}",
            bytes(bytes_left),
            bytes(record.bytes)
        );
        view(RestoreState::Copying, message)
    } else if !missing.is_empty() {
        view(
            RestoreState::Incomplete,
            format!("{origin} was restored, except that {missing}"),
        )
    } else if let Some(newer) = passed_over {
        let message = format!(
            "{origin} was restored, because the index of {SNAPSHOT_PREFIX}{newer} is damaged; the spans between them are missing. \
             To accept that, name the restored snapshot as the one to restore"
        );
        view(RestoreState::OlderSnapshot, message)
    } else {
        view(RestoreState::Restored, format!("every block of {origin} is copied"))
    }
}

fn repair_notice(progress: &Progress, now_unix_nanos: u64) -> Option<String> {
    if progress.objects_failed > progress.objects_missing {
        return Some(format!(
            "the backup has no intact copy of damaged objects: {}",
            losses(progress)
        ));
    }
    let is_recent = |at: &u64| Duration::from_nanos(now_unix_nanos.saturating_sub(*at)) < REPAIR_NOTICE_AGE;
    let repaired = progress.repaired_unix_nanos.filter(is_recent)?;
    Some(format!(
        "objects were lost or damaged in the bucket, and were copied back from the backup, the last at {}. Find out what changes \
         the bucket, such as a lifecycle rule",
        time(repaired)
    ))
}

/// Names the first failed objects, and counts the others.
fn losses(progress: &Progress) -> String {
    let mut named = Vec::from_iter(progress.losses.iter().map(describe));
    let others = progress.objects_failed - named.len();
    named.extend((others > 0).then(|| format!("so it is with {others} more objects")));
    named.join("; ")
}

fn describe(loss: &Loss) -> String {
    let mut tenants = Vec::from_iter(loss.tenants.iter().take(TENANTS_NAMED_MAX).map(ToString::to_string));
    let others = loss.tenants.len() - tenants.len();
    tenants.extend((others > 0).then(|| format!("and {others} more")));
    format!(
        "{} with {} spans of tenant {} from {} to {} {}",
        loss.key,
        loss.spans,
        tenants.join(", "),
        time(loss.min_unix_nanos),
        time(loss.max_unix_nanos),
        loss.fault
    )
}

fn time(unix_nanos: u64) -> Timestamp {
    Timestamp::from_second((unix_nanos / NANOS_PER_SECOND) as i64).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use shard::store::transfer::Fault;

    use super::*;

    #[test]
    fn a_restore_is_a_success_only_if_nothing_is_left_or_missing() {
        use RestoreState::{Copying, Incomplete, NothingToRestore, OlderSnapshot, Restored};
        let begun = RestoreRecord {
            snapshot: Some(3),
            ..RestoreRecord::default()
        };
        let finished = |change: fn(&mut RestoreRecord)| {
            let mut record = begun.clone();
            record.is_finished = true;
            change(&mut record);
            record
        };
        let idle = Progress::default();
        let copying = Progress {
            objects_left: 1,
            is_under_way: true,
            ..Progress::default()
        };
        let failed = Progress {
            objects_left: 1,
            objects_failed: 1,
            losses: vec![Loss {
                key: "l0/a".into(),
                fault: Fault::Damaged,
                spans: 5,
                tenants: [model::TenantId::new("shop").unwrap()].into(),
                min_unix_nanos: 0,
                max_unix_nanos: 0,
            }],
            ..Progress::default()
        };
        for (record, progress, state, words) in [
            (begun.clone(), &copying, Copying, "left to copy"),
            (begun.clone(), &idle, Copying, "left to copy"),
            (begun.clone(), &failed, Incomplete, "l0/a with 5 spans of tenant shop"),
            (finished(|_| {}), &failed, Restored, "snapshot-3"),
            (
                finished(|record| record.missing.push("l0/b".to_owned())),
                &idle,
                Incomplete,
                "l0/b",
            ),
            (
                finished(|record| record.passed_over = Some(4)),
                &idle,
                OlderSnapshot,
                "snapshot-4",
            ),
            (
                finished(|record| record.found_nothing = true),
                &idle,
                NothingToRestore,
                "empty",
            ),
        ] {
            let view = restore_view(&record, progress, true, None);
            assert!(view.state == state && view.message.contains(words), "{view:?}");
        }
        assert_eq!(restore_view(&begun, &copying, false, None).state, Incomplete);
        let accepted = restore_view(&finished(|record| record.passed_over = Some(4)), &idle, true, Some(3));
        assert_eq!(accepted.state, Restored);
    }
}
