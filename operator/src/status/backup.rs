//! The backup's status, and the conditions `BackedUp` and `Restored`. Pure. While no leader reports, the last success is kept and
//! ages, and so is the state of the restore.

use admin_protocol::{RestoreState, RestoreView};
use crds::ConditionType;
use crds::cluster::status::BackupStatus;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::Conditions;
use crate::cluster::Cluster;
use crate::observe::state::ObservedCluster;

const BACKED_UP: &str = "BackedUp";

pub(super) fn update(
    conditions: &mut Conditions<'_>,
    cluster: &Cluster,
    observed: &ObservedCluster,
    before: Option<&BackupStatus>,
) -> Option<BackupStatus> {
    let restore = observed.nodes.values().find_map(|node| node.restore.as_ref());
    match restore {
        Some(restore) => set_restored(conditions, cluster, restore),
        None => conditions.keep(ConditionType::Restored),
    }
    cluster.spec.backup.as_ref()?;
    let report = observed.nodes.values().find_map(|node| node.backup.as_ref());
    let time = |unix_seconds: Option<u64>| Timestamp::from_second(unix_seconds?.try_into().ok()?).ok().map(Time);
    let mut status = before.cloned().unwrap_or_default();
    status.last_success = time(report.and_then(|report| report.last_success_unix)).or(status.last_success);
    status.last_repair = time(report.and_then(|report| report.last_repair_unix)).or(status.last_repair);
    status.restored_percent = restore.map_or(status.restored_percent, percent);

    let refusal = report.and_then(|report| report.owner.as_ref()).map(|owner| {
        format!(
            "the backup belongs to cluster {owner}, so this one makes no snapshots. If that cluster is gone for good, continue \
             its backup with spec.backup.takeOver: \"{owner}\"; otherwise set another spec.backup.storage.prefix"
        )
    });
    let problem = report.and_then(|report| report.problem.as_deref());
    let age = status.last_success.as_ref().map(|at| observed.since(at.0));
    let (reason, message) = match (cluster.backup_age_max(), problem, age) {
        (None, ..) => (
            "Suspended",
            "no snapshots are made until spec.backup.suspended is false",
        ),
        (_, Some(problem), _) => match &refusal {
            Some(refusal) => ("OtherCluster", refusal.as_str()),
            None => ("BackupFailed", problem),
        },
        (.., None) => ("NoSnapshot", "the first snapshot is not complete yet"),
        (Some(age_max), _, Some(age)) if age > age_max => (
            "TooOld",
            "the newest snapshot is older than spec.backup.maxAge: see the leader's log",
        ),
        _ => (BACKED_UP, "the newest snapshot is within spec.backup.maxAge"),
    };
    conditions.set(ConditionType::BackedUp, reason == BACKED_UP, reason, message);
    Some(status)
}

fn set_restored(conditions: &mut Conditions<'_>, cluster: &Cluster, restore: &RestoreView) {
    let named = cluster.spec.backup.as_ref().and_then(|backup| backup.restore.as_ref());
    // Nodes read spec.backup.restore only when they start.
    if restore.state == RestoreState::OlderSnapshot && named == restore.snapshot.as_ref() {
        return conditions.set(
            ConditionType::Restored,
            true,
            "Restored",
            "every block of spec.backup.restore is copied",
        );
    }
    let is_restored = restore.state == RestoreState::Restored;
    conditions.set(
        ConditionType::Restored,
        is_restored,
        &format!("{:?}", restore.state),
        &restore.message,
    );
}

/// Rounded down, so that 100 means all.
fn percent(restore: &RestoreView) -> Option<i32> {
    let copied = u128::from(restore.bytes.saturating_sub(restore.bytes_left));
    (100 * copied).checked_div(restore.bytes.into())?.try_into().ok()
}
