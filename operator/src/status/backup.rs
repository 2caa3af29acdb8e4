//! The backup's last success and the condition `BackedUp`. Pure. While no leader reports, the last success is kept and ages.

use crds::cluster::status::BackupStatus;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::Conditions;
use crate::cluster::Cluster;
use crate::observe::state::Observed;

const BACKED_UP: &str = "BackedUp";

pub(super) fn update(
    conditions: &mut Conditions<'_>,
    cluster: &Cluster,
    observed: &Observed,
    before: Option<&BackupStatus>,
) -> Option<BackupStatus> {
    let wanted = cluster.spec.backup.as_ref()?;
    let report = observed.nodes.values().find_map(|node| node.backup.as_ref());
    let reported = report.and_then(|report| Timestamp::from_second(report.last_success_unix?.try_into().ok()?).ok());
    let mut status = before.cloned().unwrap_or_default();
    status.last_success = reported.map(Time).or(status.last_success);

    let problem = report.and_then(|report| report.problem.as_deref());
    let age = status.last_success.as_ref().map(|at| observed.since(at.0));
    let (reason, message) = match (cluster.backup_age_max(), problem, age) {
        (None, ..) if wanted.suspended => (
            "Suspended",
            "no snapshots are made until spec.backup.suspended is false",
        ),
        (None, ..) => ("NodesTooOld", "snapshots begin once every node runs version 0.4"),
        (_, Some(problem), _) => ("BackupFailed", problem),
        (.., None) => ("NoSnapshot", "the first snapshot is not complete yet"),
        (Some(age_max), _, Some(age)) if age > age_max => (
            "TooOld",
            "the newest snapshot is older than spec.backup.maxAge: see the leader's log",
        ),
        _ => (BACKED_UP, "the newest snapshot is within spec.backup.maxAge"),
    };
    conditions.set(BACKED_UP, reason == BACKED_UP, reason, message);
    Some(status)
}
