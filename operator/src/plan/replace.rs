//! Node replacement: a node whose volume is gone becomes a new node under the old name.
//!
//! The new disk gets a new id, joins and catches up. Then the operator declares the old id lost; the ring reassigns its
//! vote and shards, and drops it once no shard refers to it. This is automatic only if no data is lost, that is, if
//! every shard has a majority elsewhere. Otherwise the status names the annotation that forces it.
//!
//! A volume on a drained machine is treated the same way. It still has its data, so it is deleted only while all other
//! members are complete.

use std::time::Duration;

use crds::cluster::status::OperationKind;

use super::{ClusterView, NextStep, OperationReadiness, PlannedAction, Target, annotation, is_forced};
use crate::admin::{Command, Member, MemberState, RaftId, RingView, Role};
use crate::names;
use crate::observe::state::{ObservedClaim, SavedState};

/// `force-remove` gives up a volume that is not known to be lost only if its pod has been down for longer than a restart takes.
const FORCED_AFTER: Duration = Duration::from_secs(60);

pub(super) fn due(view: &ClusterView<'_>) -> OperationReadiness {
    let Some(ring) = view.ring().filter(|_| !view.cluster.is_single) else {
        return without_ring(view);
    };
    let begin = |pod: &str, member: Option<RaftId>, why: &str| {
        let target = Target {
            pod: Some(pod.to_owned()),
            member,
            uid: view.claim(pod).map(|claim| claim.uid.clone()),
        };
        OperationReadiness::begin_on(OperationKind::Replace, target, format!("{pod} {why}"))
    };
    let mut blocked = None;
    for member in view.members_without_disk().chain(without_volume(view)) {
        let (pod, id) = (&member.pod, Some(member.raft_id));
        if is_forced(view.cluster, pod) {
            let why = "is replaced as requested; spans that only this node held are lost";
            return begin(pod, id, why);
        }
        match replacement_blocker(view, ring, member) {
            None => return begin(pod, id, "has lost its volume and becomes a new node"),
            Some(reason) => blocked = blocked.or(Some(volume_lost(view, member, &reason))),
        }
    }
    if let Some(pod) = super::bootstrap::stale_claim(view) {
        let why = "is back with the volume of a node that has left, and gets a new one";
        return begin(pod, None, why);
    }
    // A pod that has not joined holds no data.
    let mut pods = view.slots().iter().map(|slot| &slot.pod);
    if let Some(pod) =
        pods.find(|pod| !view.has_member_in(pod) && view.is_volume_lost(pod) && is_lost_too_long(view, pod))
    {
        return begin(pod, None, "has lost its volume before it joined");
    }
    blocked.map_or(OperationReadiness::No, OperationReadiness::Blocked)
}

/// Why a member cannot be replaced automatically.
fn replacement_blocker(view: &ClusterView<'_>, ring: &RingView, member: &Member) -> Option<String> {
    let others = view
        .voters()
        .filter(|voter| voter.raft_id != member.raft_id && voter.reachable)
        .count();
    let votes = view.voters().count();
    if view.cluster.replication_factor < 2 && member.shards > 0 {
        Some("its unflushed spans have no second copy".to_owned())
    } else if ring.shards.unavailable > 0 {
        Some(format!(
            "{} shards have no majority without it",
            ring.shards.unavailable
        ))
    } else if others * 2 <= votes && member.role == Role::Voter {
        Some(format!("only {others} of {votes} voters are reachable without it"))
    } else {
        None
    }
}

fn volume_lost(view: &ClusterView<'_>, member: &Member, reason: &str) -> super::Stall {
    let message = format!(
        "{} has lost its volume, and {reason}. If the volume cannot be brought back, give it up: kubectl annotate trc {} {}={}",
        member.pod,
        view.cluster.name,
        names::FORCE_REMOVE,
        member.pod
    );
    super::Stall {
        reason: "VolumeLost",
        message,
    }
}

/// Without a quorum the data loss cannot be assessed and no step is possible: manual recovery is needed.
fn without_ring(view: &ClusterView<'_>) -> OperationReadiness {
    if view.cluster.is_single || view.was_standalone() || !view.observed.saved.bootstrapped {
        return OperationReadiness::No;
    }
    let slots = view.slots().iter().map(|slot| slot.pod.as_str());
    let gone: Vec<&str> = slots
        .filter(|pod| view.is_volume_lost(pod) && view.node(pod).is_none())
        .collect();
    if gone.is_empty() {
        return OperationReadiness::No;
    }
    let message = format!(
        "the ring has no majority, and the volumes of {gone:?} are lost: bring back enough of them. If they are gone for good, the cluster can be rebuilt from its bucket, without the unflushed spans on the other volumes (keep a copy of one for \
             `vivace salvage`): kubectl delete pvc,pod -l {}={},{}={}, and then follow the next message here",
        names::CLUSTER,
        view.cluster.name,
        names::COMPONENT,
        names::STORAGE
    );
    OperationReadiness::stall("QuorumLost", message)
}

/// The time until a lost volume is given up; `None` if it is not lost, or is never given up without `force-remove`.
pub(super) fn time_left(view: &ClusterView<'_>, pod: &str) -> Option<Duration> {
    let after = view.cluster.spec.persistence.auto_replace_after.duration().ok();
    let after = after.filter(|after| !after.is_zero() && view.is_volume_lost(pod))?;
    let since = view.observed.saved.lost_since.get(pod).copied();
    // The saved time may refer to an earlier volume.
    let since = since.max(since.and(view.claim(pod)).and_then(|claim| claim.created_at));
    Some(after.saturating_sub(since.map_or(Duration::ZERO, |since| view.observed.since(since))))
}

/// Whether a pod's volume has been lost for `autoReplaceAfter`, or the user has given it up.
pub(super) fn is_lost_too_long(view: &ClusterView<'_>, pod: &str) -> bool {
    let down_since = view.pod(pod).and_then(|pod| pod.down_since);
    let is_down = down_since.is_some_and(|since| view.observed.since(since) >= FORCED_AFTER);
    let is_given_up = is_forced(view.cluster, pod) && (view.is_volume_lost(pod) || is_down);
    let is_needed = view.is_stranded(pod) && !are_others_complete(view, pod);
    let is_overdue = time_left(view, pod) == Some(Duration::ZERO) && !is_needed;
    view.node(pod).is_none() && (is_given_up || is_overdue)
}

fn are_others_complete(view: &ClusterView<'_>, pod: &str) -> bool {
    let mut others = view.members().filter(|member| member.pod != pod);
    let is_available = view.ring().is_some_and(|ring| ring.shards.unavailable == 0);
    is_available && others.all(|member| member.is_caught_up() && member.shards_behind == 0 && view.has_disk(member))
}

/// Gives up the volume of a standalone node on request. There is no ring to confirm that a new pod on a new volume is
/// merely failing, so a pod that Kubernetes still runs is left alone.
pub(super) fn forced_single(view: &ClusterView<'_>) -> Option<PlannedAction> {
    let pod = &view.slots().first().filter(|_| view.cluster.is_single)?.pod;
    let is_gone = view.is_volume_lost(pod) || view.pod(pod)?.is_terminating;
    let is_due = is_gone && is_forced(view.cluster, pod) && is_lost_too_long(view, pod);
    match delete_claim_and_pod(view, pod) {
        NextStep::Do(_, action) if is_due => Some(action),
        _ => None,
    }
}

/// Removes `force-remove` once it has nothing left to do, or it would give up the next node of that name.
pub(super) fn spent_annotation(view: &ClusterView<'_>) -> Option<PlannedAction> {
    let pod = annotation(view.cluster, names::FORCE_REMOVE)?;
    let is_replaced = view.node(pod).is_some() && view.members_without_disk().next().is_none();
    let is_spent = view.ring().is_some() && (is_replaced || view.slot(pod).is_none());
    is_spent.then(|| PlannedAction::ClearForceRemove { pod: pod.to_owned() })
}

/// Unreachable members whose volume has been lost for long enough.
fn without_volume<'a>(view: &'a ClusterView<'_>) -> impl Iterator<Item = &'a Member> {
    view.members()
        .filter(|member| !member.reachable && view.slot(&member.pod).is_some() && is_lost_too_long(view, &member.pod))
}

pub(super) fn step(view: &ClusterView<'_>, saved: &SavedState) -> NextStep {
    let operation = &saved.operation;
    let Some(pod) = operation.target.as_deref() else {
        return NextStep::done(saved);
    };
    let Some(id) = saved.target_member() else {
        // The pod holds no member, so it only needs a new volume; its node then joins on its own.
        let claim = view.claim(pod).map(|claim| claim.uid.as_str());
        let is_old = claim.is_some() && claim == operation.target_uid.as_deref();
        let is_left_behind = super::bootstrap::stale_claim(view) == Some(pod);
        if view.ring().is_none() {
            return NextStep::wait_for_leader();
        }
        if is_old && is_left_behind {
            return delete_claim_and_pod(view, pod);
        }
        if view.node(pod).is_some() || !is_old || view.has_member_in(pod) {
            return NextStep::done(saved);
        }
        return delete_lost_claim(view, saved, pod);
    };
    let (Some(ring), Some(leader)) = (view.ring(), view.leader()) else {
        return NextStep::wait_for_leader();
    };
    let Some(old) = view.member(id) else {
        let mut saved = saved.clone();
        saved.retire(id);
        return NextStep::Done(Box::new(saved));
    };
    let node = view.node(pod);
    if node.is_some_and(|node| node.incarnation == old.incarnation) {
        // The original volume is back, so no replacement is needed.
        return NextStep::done(saved);
    }
    let new = view
        .members()
        .filter(|member| member.pod == pod && member.raft_id != id)
        .find(|member| node.is_some_and(|node| node.incarnation == member.incarnation));

    if old.state == MemberState::Lost {
        // The lost node's shards are re-replicated elsewhere; the lock is held meanwhile.
        return match node {
            None if view.is_volume_lost(pod) => delete_lost_claim(view, saved, pod),
            _ => NextStep::Wait(
                "Remove",
                format!("{} shards of {pod} are being re-replicated", old.shards),
            ),
        };
    }
    match (node, new) {
        (Some(_), Some(new)) => {
            // A forced removal skips the safety checks.
            let is_forced = is_forced(view.cluster, pod);
            if let Some(reason) = replacement_blocker(view, ring, old).filter(|_| !is_forced) {
                return NextStep::Stall(volume_lost(view, old, &reason));
            }
            if new.state == MemberState::Joining || !new.is_caught_up() {
                return NextStep::Wait("CatchingUp", format!("{pod} catches up, {} entries behind", new.lag));
            }
            // The old id no longer votes. Other lost voters may still await replacement, so only a majority of the
            // remaining voters must be caught up.
            let others = view.voters().filter(|voter| voter.raft_id != id).count();
            let caught_up = view
                .voters()
                .filter(|voter| voter.raft_id != id && voter.is_caught_up())
                .count();
            if old.role == Role::Voter && caught_up * 2 <= others {
                return NextStep::Wait(
                    "CatchingUp",
                    format!("{caught_up} of {others} other voters are caught up"),
                );
            }
            NextStep::send(leader, "Remove", Command::Remove { member: id, lost: true })
        }
        (Some(node), None) => NextStep::stall(
            "ForeignVolume",
            format!(
                "{pod} has come up with the disk of another node ({}); delete the claim {} and the pod",
                node.incarnation,
                names::claim(pod)
            ),
        ),
        (None, _) if can_do_without(view, saved, old) => {
            NextStep::send(leader, "Remove", Command::Remove { member: id, lost: true })
        }
        (None, _) => delete_lost_claim(view, saved, pod),
    }
}

/// Whether the old volume is deleted, its successor has no machine, and the other members can hold every copy and vote.
fn can_do_without(view: &ClusterView<'_>, saved: &SavedState, old: &Member) -> bool {
    let is_new = |claim: &ObservedClaim| Some(&claim.uid) != saved.operation.target_uid.as_ref() && !claim.has_volume;
    let others = || view.members().filter(|member| member.raft_id != old.raft_id);
    let needed = view.cluster.replication_factor.max(view.cluster.voters) as usize;
    view.claim(&old.pod).is_some_and(is_new) && others().count() >= needed && others().all(Member::is_caught_up)
}

/// Deletes the claim if it is still the targeted one and still lost.
fn delete_lost_claim(view: &ClusterView<'_>, saved: &SavedState, pod: &str) -> NextStep {
    let old_uid = saved.operation.target_uid.as_deref();
    let claim = view.claim(pod);
    let is_lost = view.is_volume_lost(pod) && is_lost_too_long(view, pod);
    if let Some(claim) = claim.filter(|claim| Some(claim.uid.as_str()) != old_uid && is_lost) {
        // The replacement volume is lost too.
        let mut saved = saved.clone();
        saved.operation.target_uid = Some(claim.uid.clone());
        return NextStep::Save("WaitingForNode", Box::new(saved));
    }
    if claim.is_some_and(|claim| Some(claim.uid.as_str()) == old_uid) {
        // The volume may have come back since the operation began, and be missing again only briefly.
        if !is_lost_too_long(view, pod) {
            return NextStep::Wait(
                "WaitingForNode",
                format!(
                    "{pod} has its volume again, or has been without it for a moment only, and does not answer yet"
                ),
            );
        }
        return delete_claim_and_pod(view, pod);
    }
    NextStep::Wait("WaitingForNode", format!("{pod} comes up with a new volume"))
}

/// Deletes a claim and then its pod: a claim in use is removed only once the pod is gone.
pub(super) fn delete_claim_and_pod(view: &ClusterView<'_>, pod: &str) -> NextStep {
    match (view.claim(pod), view.pod(pod)) {
        (Some(claim), _) if !claim.is_terminating => {
            let (claim, uid) = (names::claim(pod), claim.uid.clone());
            NextStep::Do("DeleteClaim", PlannedAction::DeleteClaim { claim, uid })
        }
        (_, Some(seen)) if !seen.is_terminating => NextStep::Do(
            "DeletePod",
            PlannedAction::DeletePod {
                pod: pod.to_owned(),
                uid: seen.uid.clone(),
            },
        ),
        // No kubelet confirms the end of a pod on a dead machine.
        (_, Some(seen)) if is_forced(view.cluster, pod) => {
            let (pod, uid) = (pod.to_owned(), seen.uid.clone());
            NextStep::Do("DeletePod", PlannedAction::ForceDeletePod { pod, uid })
        }
        _ => NextStep::Wait("DeletePod", format!("{pod} and its claim are being deleted")),
    }
}
