//! Moves a healthy node: to the spec's storage class ([`storage_class`]), or away from other nodes ([`spread`]).
//!
//! The pod is evicted, and the scheduler's preferences place it. A volume that does not follow is deleted first; the pod then
//! comes back empty, and [`super::replace`] makes it a new node. **Always holds:** each step needs the health gate and two
//! other complete copies.

use crds::cluster::status::{MoveStatus, OperationKind};
use crds::cluster::upgrade::UpgradeStrategy;

use super::gate::{self, Disruption};
use super::{
    ClusterView, DesiredPod, NextStep, OperationReadiness, PlannedAction, Target, replace, spread, storage_class,
    upgrade, window,
};
use crate::cluster::Cluster;
use crate::observe::state::SavedState;

/// The move that is next.
struct Move<'a> {
    pod: &'a str,
    keeps_volume: bool,
}

/// Whether a node may lose its volume and be copied from the others.
pub(super) fn can_move(cluster: &Cluster) -> bool {
    cluster.replication_factor >= 3 && cluster.voters >= 3
}

/// The remedy if the spec allows no move now.
pub fn deferral(view: &ClusterView<'_>) -> Option<&'static str> {
    let cluster = view.cluster;
    let upgrade = &cluster.spec.upgrade;
    if !can_move(cluster) {
        return Some("a move needs three copies and three voters, so raise spec.replicas and spec.replicationFactor");
    }
    if upgrade.strategy == UpgradeStrategy::Manual {
        return Some("move one yourself, or set spec.upgrade.strategy: Automatic");
    }
    let is_closed = |window| window::is_open(window, view.observed.now) != Ok(true);
    let is_waiting = upgrade.maintenance_window.as_ref().is_some_and(is_closed);
    is_waiting.then_some("nodes move in spec.upgrade.maintenanceWindow")
}

fn next<'a>(view: &'a ClusterView<'_>) -> Option<Move<'a>> {
    if let Ok(Some(slot)) = storage_class::next(view) {
        return Some(Move {
            pod: &slot.pod,
            keeps_volume: false,
        });
    }
    // The room was found for the pod as it runs, so that must be the pod that returns.
    let room = spread::room(view).ok().filter(|_| view.is_settled())?;
    Some(Move {
        pod: &room.pod,
        keeps_volume: room.keeps_volume,
    })
}

/// The attempt to save; none once it has ended, and the nodes have settled apart.
pub(super) fn last_move(view: &ClusterView<'_>) -> Option<MoveStatus> {
    let saved = &view.observed.saved;
    let last = saved.last_move.as_ref()?;
    let is_running = saved.operation.kind == OperationKind::Move || interrupted(view).is_some();
    (is_running || !view.is_settled() || spread::is_crowded(view)).then(|| last.clone())
}

fn is_safe(view: &ClusterView<'_>, pod: &str) -> bool {
    // A pod that cannot restart may need this very move.
    let superseded = upgrade::superseded(view);
    let has_no_restart_due = |slot: &DesiredPod| {
        view.is_current(slot) == Some(true) || view.obstacle(&slot.pod).is_some() || superseded.contains(&slot)
    };
    view.unsettled().is_none()
        && view.slots().iter().all(has_no_restart_due)
        && (view.is_settled() || upgrade::blocked(view).is_none())
        && view.voters().count() >= 3
        && view
            .members()
            .all(|member| member.shards_behind == 0 && view.has_disk(member))
        && gate::blocker(view, pod, Disruption::Removal).is_none()
}

/// The pod of an interrupted move, whose claim is already deleted.
fn interrupted<'a>(view: &ClusterView<'a>) -> Option<&'a String> {
    let pod = &view.observed.saved.last_move.as_ref()?.pod;
    view.claim(pod)?.is_terminating.then_some(pod)
}

pub(super) fn due(view: &ClusterView<'_>) -> OperationReadiness {
    let pod = interrupted(view).map(String::as_str).or_else(|| Some(next(view)?.pod));
    let Some(pod) = pod.filter(|pod| is_safe(view, pod)) else {
        return storage_class::wait(view);
    };
    let target = Target {
        pod: Some(pod.to_owned()),
        member: None,
        uid: view.pod(pod).map(|pod| pod.uid.clone()),
    };
    OperationReadiness::begin_on(OperationKind::Move, target, format!("{pod} moves"))
}

pub(super) fn step(view: &ClusterView<'_>, saved: &SavedState) -> NextStep {
    let (Some(pod), Some(uid)) = (saved.operation.target.clone(), saved.operation.target_uid.clone()) else {
        return NextStep::done(saved);
    };
    let with_move = |last_move| {
        Box::new(SavedState {
            last_move,
            ..saved.clone()
        })
    };
    // Once the pod is evicted, the health gate holds other disruptions back.
    if view.pod(&pod).is_none_or(|seen| seen.uid != uid || seen.is_terminating) {
        // A pod that ended for another reason says nothing about the scheduler.
        let counts = saved.operation.step.as_deref() == Some("Evict") || interrupted(view).is_some();
        return NextStep::Done(with_move(saved.last_move.clone().filter(|_| counts)));
    }
    let is_safe = is_safe(view, &pod);
    if interrupted(view) == Some(&pod) {
        return if is_safe {
            NextStep::Do("Evict", PlannedAction::Evict { pod, uid })
        } else {
            NextStep::done(saved)
        };
    }
    let Some(next) = next(view).filter(|next| next.pod == pod && is_safe) else {
        // Nothing was disrupted, so the attempt does not count.
        return NextStep::Done(with_move(None));
    };
    let at = saved.operation.started_at.clone();
    let attempt = Some(MoveStatus { pod: pod.clone(), at });
    if saved.last_move != attempt {
        NextStep::Save("Move", with_move(attempt))
    } else if next.keeps_volume {
        NextStep::Do("Evict", PlannedAction::Evict { pod, uid })
    } else {
        replace::delete_claim_and_pod(view, &pod)
    }
}
