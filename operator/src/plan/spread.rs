//! Moves a node off a machine that may hold most copies of a shard, once another machine has room.
//!
//! The pod is evicted, and the scheduler's preference places it. A volume that cannot follow is deleted first; the pod then comes
//! back empty, and [`super::replace`] makes it a new node. **Always holds:** each step needs the health gate and two other complete
//! copies, and a pod that the scheduler has put back is left alone for a day.

use std::time::Duration;

use crds::cluster::placement::HostAntiAffinity;
use crds::cluster::status::{MoveStatus, OperationKind};
use crds::cluster::upgrade::UpgradeStrategy;

use super::gate::{self, Disruption};
use super::{ClusterView, Due, Next, PlannedAction, Target, replace, window};
use crate::observe::room::Room;
use crate::observe::state::SavedState;

const RETRY_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// The free machine, or why no node moves.
pub fn room<'a>(view: &ClusterView<'a>) -> Result<&'a Room, &'static str> {
    let (spec, observed) = (&view.cluster.spec, view.observed);
    if spec.topology.host_anti_affinity == HostAntiAffinity::Disabled {
        return Err("write spec.topology.hostAntiAffinity: Preferred");
    }
    if view.cluster.replication_factor < 3
        || view.cluster.voters < 3
        || spec.upgrade.strategy == UpgradeStrategy::Manual
    {
        return Err("move one yourself, since a move needs three copies and spec.upgrade.strategy: Automatic");
    }
    let room = observed.external_state.room.as_ref();
    let room = room.ok_or("add a machine with room for one of them and its volume, and the operator moves it")?;
    if !room.keeps_volume
        && spec
            .persistence
            .auto_replace_after
            .duration()
            .unwrap_or_default()
            .is_zero()
    {
        return Err("delete one with its claim, since spec.persistence.autoReplaceAfter forbids that to the operator");
    }
    let last = observed.saved.last_move.as_ref().filter(|last| last.pod == room.pod);
    let is_recent = last
        .and_then(|last| last.at.as_ref())
        .is_some_and(|at| observed.since(at.0) < RETRY_AFTER);
    if is_recent && observed.saved.operation.kind != OperationKind::Move {
        return Err(
            "the last move did not part them, and the next is a day after it; write spec.topology.hostAntiAffinity: Required",
        );
    }
    match &spec.upgrade.maintenance_window {
        Some(spec) if window::is_open(spec, observed.now) != Ok(true) => {
            Err("one moves in spec.upgrade.maintenanceWindow")
        }
        _ => Ok(room),
    }
}

/// The attempt to save; none once the nodes have settled apart.
pub(super) fn last_move(view: &ClusterView<'_>) -> Option<MoveStatus> {
    let is_over = view.is_settled() && view.observed.shared_machine(view.cluster).is_none();
    view.observed.saved.last_move.clone().filter(|_| !is_over)
}

fn is_safe(view: &ClusterView<'_>, pod: &str) -> bool {
    view.is_settled()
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

pub(super) fn due(view: &ClusterView<'_>) -> Due {
    let pod = interrupted(view).or_else(|| Some(&room(view).ok()?.pod));
    let Some(pod) = pod.filter(|pod| is_safe(view, pod)) else {
        return Due::No;
    };
    let target = Target {
        pod: Some(pod.clone()),
        member: None,
        uid: view.pod(pod).map(|pod| pod.uid.clone()),
    };
    Due::begin_on(
        OperationKind::Move,
        target,
        format!("{pod} moves to a machine of its own"),
    )
}

pub(super) fn step(view: &ClusterView<'_>, saved: &SavedState) -> Next {
    let (Some(pod), Some(uid)) = (saved.operation.target.clone(), saved.operation.target_uid.clone()) else {
        return Next::done(saved);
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
        return Next::Done(with_move(saved.last_move.clone().filter(|_| counts)));
    }
    let is_safe = is_safe(view, &pod);
    if interrupted(view) == Some(&pod) {
        return if is_safe {
            Next::Do("Evict", PlannedAction::Evict { pod, uid })
        } else {
            Next::done(saved)
        };
    }
    let Some(room) = room(view).ok().filter(|room| room.pod == pod && is_safe) else {
        // Nothing was disrupted, so the attempt does not count.
        return Next::Done(with_move(None));
    };
    let at = saved.operation.started_at.clone();
    let attempt = Some(MoveStatus { pod: pod.clone(), at });
    if saved.last_move != attempt {
        Next::Save("Move", with_move(attempt))
    } else if room.keeps_volume {
        Next::Do("Evict", PlannedAction::Evict { pod, uid })
    } else {
        replace::delete_claim_and_pod(view, &pod)
    }
}
