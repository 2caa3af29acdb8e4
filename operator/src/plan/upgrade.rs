//! Rolling update (rolling upgrade and rolling restart): brings pods to the desired template for a new version, new
//! static settings or a requested restart.
//!
//! One node at a time, each after the health gate: learners, then voters, the leader last. A broken, outdated pod goes
//! first and skips the gate, or a bad release could never be replaced. The lock is released between two nodes, so that
//! a more urgent operation can run. A node that does not become ready stops the rollout, and a healthy one
//! whose pod could not be scheduled again waits. A node that is about to be removed or replaced is not restarted.

use std::time::Duration;

use admin_protocol::feature_level::OLDEST_PEER;
use crds::cluster::status::OperationKind;
use crds::cluster::storage::CredentialsMode;
use crds::cluster::upgrade::{Finalize, UpgradeStrategy};

use super::cluster_view::DesiredPod;
use super::gate::Disruption;
use super::{
    ClusterView, NextStep, OperationReadiness, PlannedAction, Stall, Target, annotation, deleted_claims, gate, scale,
    storage_class, window,
};
use crate::admin::{Command, Drain, DrainMode, Member, Role, StorageProblem, storage_problem_in};
use crate::names;
use crate::observe::placement::Obstacle;
use crate::observe::state::{ObservedPod, SavedState};
use crate::version;

/// Time for a node to transfer its leaderships before it is restarted anyway. Its log is durable, so no data is lost.
const HAND_OVER_MAX: Duration = Duration::from_secs(60);

/// The step in which a restarted node is watched for `minReadySeconds`.
pub(super) const SOAK: &str = "Soak";

/// The restart requested by annotation, if it differs from the saved one.
pub(crate) fn requested_restart(view: &ClusterView<'_>) -> Option<String> {
    let ours = annotation(view.cluster, names::RESTART);
    let kubectl = annotation(view.cluster, names::KUBECTL_RESTART);
    // Both values are usually timestamps, and the later one wins; any other text works as long as it changes.
    let wanted = ours.into_iter().chain(kubectl).max()?;
    (view.observed.saved.restarted_at.as_deref() != Some(wanted)).then(|| wanted.to_owned())
}

/// Recreates a pod that is outdated and already down, regardless of the lock, so that a bad image can be replaced. This
/// includes a pod that crashed with credentials that have since changed, whose crash-loop backoff keeps growing.
pub(super) fn refresh(view: &ClusterView<'_>) -> Option<PlannedAction> {
    view.slots().iter().find_map(|slot| {
        let pod = view.pod(&slot.pod)?;
        let is_down = !pod.is_ready && !pod.is_terminating && view.node(&slot.pod).is_none();
        // A node that is only replaying its log reloads the new credentials by itself.
        let has_old_keys = pod.failure_message.is_some()
            && pod.credentials.is_some()
            && pod.credentials != view.cluster.credentials_hash;
        let is_old = view.is_current(slot) == Some(false) || has_old_keys || may_lack_identity(view, pod);
        let keeps_data = !deleted_claims::forbids_restart(view, &slot.pod);
        (is_down && is_old && keeps_data).then(|| PlannedAction::DeletePod {
            pod: slot.pod.clone(),
            uid: pod.uid.clone(),
        })
    })
}

/// A webhook gives a pod its cloud identity only when the pod is created. So a pod that is denied the bucket is created again
/// now and then, in case the identity has been set up since.
fn may_lack_identity(view: &ClusterView<'_>, pod: &ObservedPod) -> bool {
    const RETRY_AFTER: Duration = Duration::from_secs(120);
    let mode = view
        .cluster
        .spec
        .storage
        .credentials
        .as_ref()
        .map(|credentials| credentials.mode);
    let is_injected = matches!(
        mode,
        Some(CredentialsMode::PodIdentity | CredentialsMode::WorkloadIdentity)
    );
    let is_denied = pod.failure_message.as_deref().and_then(storage_problem_in) == Some(StorageProblem::AccessDenied);
    is_injected
        && is_denied
        && pod
            .down_since
            .is_some_and(|since| view.observed.since(since) >= RETRY_AFTER)
}

fn is_broken(view: &ClusterView<'_>, slot: &DesiredPod) -> bool {
    view.pod(&slot.pod)
        .is_some_and(|pod| !pod.is_ready && !pod.is_terminating)
}

/// Why a healthy pod could not be scheduled again. A broken one has nothing to lose.
fn obstacle<'a>(view: &ClusterView<'a>, slot: &DesiredPod) -> Option<&'a Obstacle> {
    view.obstacle(&slot.pod).filter(|_| !is_broken(view, slot))
}

/// Whether the upgrade strategy wants this pod replaced.
fn is_outdated(view: &ClusterView<'_>, slot: &DesiredPod) -> bool {
    if view.is_current(slot) != Some(false) {
        return false;
    }
    match view.cluster.spec.upgrade.strategy {
        UpgradeStrategy::Automatic => true,
        // Only pods that predate the requested restart.
        UpgradeStrategy::Manual => {
            let wanted = view.observed.saved.restarted_at.as_ref();
            wanted.is_some()
                && view
                    .pod(&slot.pod)
                    .is_some_and(|pod| pod.restarted_at.as_ref() != wanted)
        }
    }
}

/// The pods that are about to be removed or to get a new volume, so that a restart would be wasted on them.
pub(super) fn superseded<'a>(view: &'a ClusterView<'_>) -> Vec<&'a DesiredPod> {
    let is_clustered = !view.cluster.is_single && !view.was_standalone();
    // A canary must be the only pod that changes.
    if !is_clustered || view.cluster.spec.upgrade.partition > 0 {
        return Vec::new();
    }
    let mut slots = Vec::from_iter(view.slots().iter().filter(|slot| storage_class::is_due(view, slot)));
    // A leader with the former replication factor would refuse a drain that leaves fewer nodes than copies.
    if view.copies() <= view.replicas {
        slots.extend(scale::leaving(view));
    }
    slots.retain(|slot| !is_broken(view, slot) && !view.needs_restart_for_storage(slot));
    slots
}

/// The pods that the rollout restarts.
pub(super) fn outdated<'a>(view: &'a ClusterView<'_>) -> Vec<&'a DesiredPod> {
    let mut outdated = Vec::from_iter(view.slots().iter().filter(|slot| is_outdated(view, slot)));
    if !outdated.is_empty() {
        let superseded = superseded(view);
        outdated.retain(|slot| !superseded.contains(slot));
    }
    outdated
}

/// The sort key of a rollout: broken pods, nodes without their bucket, learners, voters, the leader; then by group, and highest
/// ordinal first.
fn order(view: &ClusterView<'_>, slot: &DesiredPod) -> (bool, u8, usize, u32) {
    let class = match view.member_in(&slot.pod) {
        _ if is_broken(view, slot) => 0,
        Some(member) if view.is_leader(member) => 3,
        Some(member) if member.role == Role::Voter => 2,
        _ => 1,
    };
    let group = view.cluster.groups.iter().position(|group| group.name == slot.group);
    let can_wait = class > 0 && !view.needs_restart_for_storage(slot);
    (can_wait, class, group.unwrap_or(usize::MAX), u32::MAX - slot.ordinal)
}

pub(super) fn due(view: &ClusterView<'_>) -> OperationReadiness {
    if let Some(stall) = deleted_claims::stall(view) {
        return OperationReadiness::Blocked(stall);
    }
    if let Some(stall) = blocked(view).filter(|_| view.slots().iter().any(|slot| is_outdated(view, slot))) {
        return OperationReadiness::Blocked(stall);
    }
    let mut outdated = outdated(view);
    outdated.sort_by_key(|slot| (obstacle(view, slot).is_some(), order(view, slot)));
    let Some(next) = outdated.first() else {
        return OperationReadiness::No;
    };
    let is_broken = is_broken(view, next);
    if !is_broken {
        match deferral(view, outdated.len()) {
            Ok(None) => {}
            // The log of a node without its bucket would not last until the window.
            Ok(Some(_)) if view.needs_restart_for_storage(next) => {}
            Ok(Some(_)) => return OperationReadiness::No,
            Err(message) => return OperationReadiness::stall("MaintenanceWindowInvalid", message),
        }
        if let Some(Obstacle { cause, .. }) = obstacle(view, next) {
            return OperationReadiness::Waits(format!(
                "{} is not restarted, because it could not start again: {cause}, and no other can take it with its volume. \
                 Make that machine fit, drain it, or revert the change",
                next.pod
            ));
        }
        if super::resize::delays_restart(view) && !view.needs_restart_for_storage(next) {
            return OperationReadiness::Waits(format!("{} is restarted when its volume has grown", next.pod));
        }
        if let Some(reason) = gate::blocker(view, &next.pod, Disruption::Restart) {
            return OperationReadiness::Waits(format!(
                "{} is restarted when the other nodes are healthy: {reason}",
                next.pod
            ));
        }
    }
    let target = Target {
        pod: Some(next.pod.clone()),
        member: None,
        uid: view.pod(&next.pod).map(|pod| pod.uid.clone()),
    };
    OperationReadiness::begin_on(kind(view), target, format!("{} is brought up to date", next.pod))
}

/// `Upgrade` if the version changes, otherwise `Restart`.
fn kind(view: &ClusterView<'_>) -> OperationKind {
    let mut versions = view.observed.versions();
    match versions.all(|running| version::is_same(running, &view.cluster.version)) {
        true => OperationKind::Restart,
        false => OperationKind::Upgrade,
    }
}

/// The field of `spec.upgrade` that defers the rollout, if any. Errors: an invalid maintenance window.
fn deferral(view: &ClusterView<'_>, outdated: usize) -> Result<Option<&'static str>, String> {
    let upgrade = &view.cluster.spec.upgrade;
    if outdated <= usize::try_from(upgrade.partition).unwrap_or_default() {
        return Ok(Some("spec.upgrade.partition holds them back"));
    }
    match &upgrade.maintenance_window {
        Some(spec) if !window::is_open(spec, view.observed.now)? => {
            Ok(Some("they wait for spec.upgrade.maintenanceWindow"))
        }
        _ => Ok(None),
    }
}

/// Why the spec holds back outdated pods; `None` if they are being restarted.
pub(super) fn held(view: &ClusterView<'_>) -> Option<String> {
    let old: Vec<&DesiredPod> = view
        .slots()
        .iter()
        .filter(|slot| view.is_current(slot) == Some(false))
        .collect();
    if old.is_empty() || old.iter().any(|slot| is_broken(view, slot)) {
        return None;
    }
    let outdated = old.iter().filter(|slot| is_outdated(view, slot)).count();
    let why = match outdated {
        0 => "spec.upgrade.strategy is Manual, and the annotation tracing.vivace.dev/restart restarts them",
        _ => deferral(view, outdated).ok()??,
    };
    let pods: Vec<&str> = old.iter().map(|slot| slot.pod.as_str()).collect();
    Some(format!("{} run with earlier settings: {why}", pods.join(", ")))
}

/// The stall for a version change that the skew policy forbids.
pub(super) fn blocked(view: &ClusterView<'_>) -> Option<Stall> {
    let wanted = &view.cluster.version;
    let versions = view.observed.nodes.values().map(|node| node.version.as_str());
    let running = versions.min_by_key(|text| version::order(text))?;
    let finalized = view.observed.saved.finalized_version.as_deref();
    version::refused(running, wanted, finalized).map(|message| Stall {
        reason: "UpgradeBlocked",
        message,
    })
}

/// The stall for nodes from which no rolling upgrade leads, with the steps that remain of the way out.
pub(super) fn old_nodes(view: &ClusterView<'_>) -> Option<Stall> {
    let old = view.observed.lookups.old_nodes.as_ref()?;
    let change = format!(
        "set {} in spec.version or remove it, and change any tag or digest in spec.image",
        view.cluster.operator_version
    );
    let message = match view.observed.is_stopped() {
        true => format!("the nodes of version {old} are stopped, and are too old to be started again: {change}"),
        false => format!(
            "nodes of version {old} are too old for a rolling upgrade, so their settings and pods are not changed. Set \
             spec.hibernated: true and wait until the phase is Hibernated; {change}; then set spec.hibernated: false"
        ),
    };
    Some(Stall {
        reason: "NodesTooOld",
        message,
    })
}

pub(super) fn step(view: &ClusterView<'_>, saved: &SavedState) -> NextStep {
    let Some(slot) = saved.operation.target.as_deref().and_then(|pod| view.slot(pod)) else {
        return NextStep::done(saved);
    };
    let Some(pod) = view.pod(&slot.pod) else {
        return wait(format!("{} is being recreated", slot.pod));
    };
    if pod.is_terminating {
        return wait(format!("{} is terminating", slot.pod));
    }
    match view.is_current(slot) {
        Some(false) if deleted_claims::forbids_restart(view, &slot.pod) => NextStep::done(saved),
        // A drain that has begun is then a stray one, which is cancelled.
        Some(false) if obstacle(view, slot).is_some() => NextStep::done(saved),
        Some(false) => replace(view, saved, slot, &pod.uid),
        _ => wait_until_ready(view, saved, slot, pod),
    }
}

fn wait(message: String) -> NextStep {
    NextStep::Wait("Restart", message)
}

/// Drains and restarts an outdated pod.
fn replace(view: &ClusterView<'_>, saved: &SavedState, slot: &DesiredPod, uid: &str) -> NextStep {
    let node = view.node(&slot.pod);
    let member = view.member_in(&slot.pod);
    if !is_broken(view, slot) && !view.cluster.is_single {
        // Check the gate again: this is the last point at which the restart can be cancelled.
        if gate::blocker(view, &slot.pod, Disruption::Restart).is_some() || blocked(view).is_some() {
            return match (node.map(|node| node.drain), member) {
                (Some(Drain::Restart | Drain::RestartReady), Some(member)) => {
                    NextStep::send(&slot.pod, "Undrain", Command::Undrain { member: member.raft_id })
                }
                _ => NextStep::done(saved),
            };
        }
        if let Some(member) = member {
            match node.map(|node| node.drain) {
                Some(Drain::None) => {
                    return NextStep::send(
                        &slot.pod,
                        "Drain",
                        Command::Drain {
                            member: member.raft_id,
                            mode: DrainMode::Restart,
                        },
                    );
                }
                Some(Drain::Restart) if view.observed.step_age() < HAND_OVER_MAX && view.members().count() > 1 => {
                    return NextStep::Wait("Drain", format!("{} transfers its leaderships", slot.pod));
                }
                _ => {}
            }
        }
    }
    NextStep::Do(
        "Evict",
        PlannedAction::Evict {
            pod: slot.pod.clone(),
            uid: uid.to_owned(),
        },
    )
}

/// Waits until an updated pod is healthy and has been ready for `minReadySeconds`.
fn wait_until_ready(view: &ClusterView<'_>, saved: &SavedState, slot: &DesiredPod, pod: &ObservedPod) -> NextStep {
    let answers = view.node(&slot.pod).is_some();
    if !view.cluster.is_single && answers && view.ring().is_some() && view.member_in(&slot.pod).is_none() {
        // The node has not joined or has another disk, so it cannot become ready. Release the lock for a replacement.
        return NextStep::done(saved);
    }
    if !view.cluster.is_single && super::replace::is_lost_too_long(view, &slot.pod) {
        // The pod's volume is lost. Release the lock for a replacement.
        return NextStep::done(saved);
    }
    if !pod.is_ready {
        return wait(format!("{} is not ready", slot.pod));
    }
    if !view.cluster.is_single {
        if !answers {
            return wait(format!("{} does not answer", slot.pod));
        }
        match view.member_in(&slot.pod) {
            Some(member) if member.is_caught_up() && member.shards_behind == 0 => {}
            Some(Member { lag, shards_behind, .. }) => {
                return wait(format!(
                    "{} is {lag} entries and {shards_behind} shards behind",
                    slot.pod
                ));
            }
            None => return wait("the ring has no leader with a quorum".to_owned()),
        }
    }
    let soak = Duration::from_secs(u64::try_from(view.cluster.spec.upgrade.min_ready_seconds).unwrap_or_default());
    let ready_for = pod.ready_since.map(|since| view.observed.now.duration_since(since));
    let ready_for = ready_for.and_then(|elapsed| Duration::try_from(elapsed).ok());
    if ready_for.is_none_or(|ready_for| ready_for < soak) {
        return NextStep::Wait(SOAK, format!("{} is watched for {} s", slot.pod, soak.as_secs()));
    }
    NextStep::done(saved)
}

/// The leader's pod and the format level to enable, once every node supports it and runs the desired version, and
/// finalization is not on hold.
pub(super) fn finalize_due(view: &ClusterView<'_>) -> Option<(String, u32)> {
    let cluster = view.cluster;
    let ring = view.ring()?;
    let is_wanted = match cluster.spec.upgrade.finalize {
        Finalize::Automatic => true,
        Finalize::Manual => annotation(cluster, names::FINALIZE) == Some(cluster.version.as_str()),
    };
    let mut nodes = ring.members.iter().map(|member| view.node(&member.pod));
    let least = nodes.try_fold(u32::MAX, |least, node| {
        let node = node.filter(|node| version::is_same(&node.version, &cluster.version))?;
        Some(least.min(node.formats))
    })?;
    (is_wanted && least > ring.format && least != u32::MAX && view.is_settled())
        .then(|| Some((view.leader()?.to_owned(), least)))
        .flatten()
}

/// The oldest version to which the cluster can roll back once this feature level is enabled.
pub(super) fn oldest_version_at(view: &ClusterView<'_>, level: u32) -> String {
    match level > OLDEST_PEER {
        true => view.cluster.version.clone(),
        false => version::OLDEST.to_owned(),
    }
}
