//! Scale up and scale down: adds nodes, or drains and removes them.
//!
//! Scale-up: a group gets a pod, whose empty node joins and receives shards on its own. The lock is held only while
//! groups grow, so that unschedulable pods block no other operation. Scale-down: the node is drained; once it has no
//! vote and no shards it is removed from the ring, and only then does its group shrink. Until then, reverting the spec
//! cancels the removal. The nodes of a group that has left the spec are replaced one at a time: a successor
//! joins, and then one of them is removed.

use std::collections::BTreeMap;
use std::time::Duration;

use crds::cluster::autoscaling::AutoscalingMode;
use crds::cluster::placement::VolumePolicy;
use crds::cluster::status::OperationKind;

use super::cluster_view::DesiredPod;
use super::gate::Disruption;
use super::{ClusterView, NextStep, OperationReadiness, PlannedAction, Stall, Target, gate, is_forced};
use crate::admin::{Command, DrainMode, MemberState, RaftId, Role};
use crate::names;
use crate::observe::state::SavedState;
use crate::quantity::roughly;

/// Duration of a drain after which the cluster is reported as stalled.
const DRAIN_MAX: Duration = Duration::from_secs(2 * 3600);
/// How long the volume of a removed node is kept.
const CLAIM_GRACE: Duration = Duration::from_secs(3600);

/// The number of pods to add now. Ready pods of a removed group count, but for the one that is being replaced.
fn missing_pods(view: &ClusterView<'_>, saved: &SavedState) -> u32 {
    let groups = view.cluster.kept_groups();
    let kept: u32 = groups.filter_map(|group| saved.groups.get(&group.name)).sum();
    let is_staying = |slot: &&DesiredPod| view.is_removed(slot) && view.is_pod_ready(&slot.pod);
    let staying = view.slots().iter().filter(is_staying).skip(1).count();
    let staying = u32::try_from(staying).unwrap_or(u32::MAX);
    view.replicas.saturating_sub(kept).saturating_sub(staying)
}

pub(super) fn up_due(view: &ClusterView<'_>) -> OperationReadiness {
    let missing = missing_pods(view, &view.observed.saved);
    if missing == 0 || view.ring().is_none() {
        return OperationReadiness::No;
    }
    if let Some(stall) = next(view, &view.observed.saved).and_then(|next| volume_kept(view, &next.pod)) {
        return OperationReadiness::Blocked(stall);
    }
    let pods = view.observed.saved.pods();
    OperationReadiness::begin(
        OperationKind::ScaleUp,
        format!("from {pods} to {} nodes", pods + missing),
    )
}

pub(super) fn up(view: &ClusterView<'_>, saved: &SavedState) -> NextStep {
    if view.ring().is_none() {
        return NextStep::wait_for_leader();
    }
    // Manually added pods whose nodes are not members are removed first.
    if let Some(action) = surplus_pods(view, saved) {
        return NextStep::Do("ShrinkSet", action);
    }
    let cluster = view.cluster;
    let step = u32::try_from(cluster.spec.autoscaling.scale_up.max_step)
        .unwrap_or(1)
        .max(1);
    let missing = missing_pods(view, saved).min(step);
    if missing == 0 {
        return NextStep::done(saved);
    }
    let mut grown = saved.clone();
    for _ in 0..missing {
        // A retained volume needs a manual decision; other operations may take the lock meanwhile.
        let Some(next) = next(view, &grown).filter(|next| volume_kept(view, &next.pod).is_none()) else {
            break;
        };
        // Delete the claim of a previously removed node, or the new pod would start on its disk.
        if let Some(claim) = view.claim(&next.pod).filter(|claim| claim.retired.is_some()) {
            if claim.is_terminating {
                return NextStep::Wait("DeleteClaim", format!("the old claim of {} is being deleted", next.pod));
            }
            let (claim, uid) = (names::claim(&next.pod), claim.uid.clone());
            return NextStep::Do("DeleteClaim", PlannedAction::DeleteClaim { claim, uid });
        }
        grown.groups.insert(next.group, next.ordinal + 1);
    }
    if grown.groups == saved.groups {
        return NextStep::Done(Box::new(grown));
    }
    NextStep::Save("Grow", Box::new(grown))
}

/// The next pod to add: in the group with the fewest pods. On a tie it is in the zone of the node that it replaces, so
/// that the spread stays, or else in the first such group.
fn next(view: &ClusterView<'_>, saved: &SavedState) -> Option<DesiredPod> {
    let pods = |name: &str| saved.groups.get(name).copied().unwrap_or_default();
    let groups = view.cluster.kept_groups();
    let replaced = scale_down_candidate(view).filter(|slot| view.is_removed(slot));
    let zone = replaced.and_then(|slot| view.zone_of(slot));
    // An autoscaler needs the node now. Its scale-downs level the zones again.
    let is_avoided =
        |name: &str| view.cluster.spec.autoscaling.mode != AutoscalingMode::Disabled && view.is_group_down(name);
    let least = groups.min_by_key(|group| (is_avoided(&group.name), pods(&group.name), group.zone != zone))?;
    let ordinal = pods(&least.name);
    Some(DesiredPod {
        pod: names::pod(&view.cluster.name, &least.name, ordinal),
        group: least.name.clone(),
        zone: least.zone.clone(),
        ordinal,
    })
}

/// The stall to report if a pod would start on the retained volume of a removed node.
fn volume_kept(view: &ClusterView<'_>, pod: &str) -> Option<Stall> {
    let claim = view.claim(pod)?;
    let is_kept = claim.retired.is_some() && !claim.is_terminating;
    let policy = view.cluster.spec.persistence.when_scaled;
    (is_kept && policy == VolumePolicy::Retain).then(|| Stall {
        reason: "VolumeKept",
        message: format!(
            "{pod} would come up with the volume of a node that has left the cluster, and its spans are elsewhere: kubectl delete pvc \
             {}, or set spec.persistence.whenScaled to Delete",
            names::claim(pod)
        ),
    })
}

pub(super) fn down_due(view: &ClusterView<'_>) -> OperationReadiness {
    let cluster = view.cluster;
    let pods = view.observed.saved.pods();
    let Some(slot) = scale_down_candidate(view).filter(|_| view.ring().is_some()) else {
        return OperationReadiness::No;
    };
    if pods <= view.replicas.max(cluster.floor()) && !view.is_removed(slot) {
        return OperationReadiness::No;
    }
    let member = view.member_in(&slot.pod);
    let is_awaited = |other: &&DesiredPod| !view.is_removed(other) && !view.has_member_in(&other.pod);
    if let Some(successor) = view.slots().iter().find(is_awaited)
        && member.is_some()
        && view.is_removed(slot)
    {
        return OperationReadiness::Waits(format!("{} is removed when {} has joined", slot.pod, successor.pod));
    }
    // A node that never joined holds no data and may be removed regardless of the others' health.
    if member.is_some()
        && let Some(reason) = gate::blocker(view, &slot.pod, Disruption::Removal)
    {
        return OperationReadiness::Waits(format!(
            "{} is removed when the other nodes are healthy: {reason}",
            slot.pod
        ));
    }
    let target = Target {
        pod: Some(slot.pod.clone()),
        member: member.map(|member| member.raft_id),
        uid: None,
    };
    let message = format!(
        "from {pods} to {} nodes: {} is drained and removed",
        view.replicas, slot.pod
    );
    OperationReadiness::begin_on(OperationKind::ScaleDown, target, message)
}

/// The pod to remove: one of a removed zone, the last pod of a group if it has not joined, otherwise that of the largest
/// group. On a tie, a pod with the `retire` annotation wins, then the last group.
fn scale_down_candidate<'a>(view: &'a ClusterView<'_>) -> Option<&'a DesiredPod> {
    candidate_among(view, &view.observed.saved.groups)
}

/// The pods that scale-downs will remove, in that order.
pub(super) fn leaving<'a>(view: &'a ClusterView<'_>) -> Vec<&'a DesiredPod> {
    let (mut groups, mut leaving) = (view.observed.saved.groups.clone(), Vec::new());
    let wanted = view.replicas.max(view.cluster.floor());
    while let Some(slot) = candidate_among(view, &groups)
        && (view.is_removed(slot) || groups.values().sum::<u32>() > wanted)
    {
        groups.insert(slot.group.clone(), slot.ordinal);
        leaving.push(slot);
    }
    leaving
}

fn candidate_among<'a>(view: &'a ClusterView<'_>, groups: &BTreeMap<String, u32>) -> Option<&'a DesiredPod> {
    let last = view
        .slots()
        .iter()
        .filter(|slot| groups.get(&slot.group) == Some(&(slot.ordinal + 1)));
    last.max_by_key(|slot| {
        let is_retire_wanted = view.pod(&slot.pod).is_some_and(|pod| pod.is_retire_wanted);
        // Every zone keeps a pod.
        (
            view.is_removed(slot),
            (slot.ordinal > 0 || view.is_removed(slot)) && view.is_waiting(&slot.pod),
            slot.ordinal,
            is_retire_wanted,
        )
    })
}

pub(super) fn down(view: &ClusterView<'_>, saved: &SavedState) -> NextStep {
    let Some(pod) = saved.operation.target.as_deref() else {
        return NextStep::done(saved);
    };
    let Some(slot) = view.slot(pod) else {
        // The group has already shrunk; only the pod remains to be deleted.
        return match (surplus_pods(view, saved), view.pod(pod)) {
            (Some(action), _) => NextStep::Do("ShrinkSet", action),
            // The StatefulSet was scaled up manually and further nodes have joined: adopt them first.
            (None, Some(_)) if super::bootstrap::surplus_member(view).is_some() => NextStep::done(saved),
            // The StatefulSet deletes no surplus pod while it fails to create another, for which this one may hold the quota.
            (None, Some(seen))
                if !seen.is_terminating && view.observed.sets.values().any(|set| set.refusal.is_some()) =>
            {
                let (pod, uid) = (pod.to_owned(), seen.uid.clone());
                NextStep::Do("ShrinkSet", PlannedAction::DeletePod { pod, uid })
            }
            (None, Some(seen)) if seen.is_terminating => NextStep::Wait("ShrinkSet", format!("{pod} is terminating")),
            (None, Some(_)) => NextStep::Wait("ShrinkSet", format!("the StatefulSet has not deleted {pod} yet")),
            (None, None) => NextStep::done(saved),
        };
    };
    let Some(leader) = view.leader() else {
        return NextStep::wait_for_leader();
    };
    let id = saved.target_member();
    let Some(member) = id.and_then(|id| view.member(id)) else {
        // A node that joined in this pod meanwhile needs a new operation.
        if view.has_member_in(pod) {
            return NextStep::done(saved);
        }
        return shrink(view, saved, slot, id);
    };
    let id = member.raft_id;
    if member.state == MemberState::Lost {
        return NextStep::Wait(
            "Remove",
            format!("{pod} was declared lost; its shards are being re-replicated"),
        );
    }
    if saved.pods() <= view.replicas {
        return match member.state {
            MemberState::Leaving => NextStep::send(leader, "Undrain", Command::Undrain { member: id }),
            _ => NextStep::done(saved),
        };
    }
    if is_forced(view.cluster, pod) && !member.reachable {
        return NextStep::send(leader, "Remove", Command::Remove { member: id, lost: true });
    }
    if member.state != MemberState::Leaving {
        let mode = DrainMode::Remove;
        return NextStep::send(leader, "Drain", Command::Drain { member: id, mode });
    }
    if !member.is_drained() || member.role == Role::Voter {
        let left = match (member.wal_bytes, member.uploads) {
            (Some(bytes), Some(blocks)) => format!(
                "{pod} is draining: {} shards, {} of log and {blocks} blocks are left",
                member.shards,
                roughly(bytes)
            ),
            _ => format!(
                "{pod} is draining and does not answer: {} shards are left",
                member.shards
            ),
        };
        if view.observed.operation_age() > DRAIN_MAX {
            let hint = format!(
                "{left}; look at its log. If it is gone for good, give up its unflushed spans: kubectl annotate trc {} {}={pod}",
                view.cluster.name,
                names::FORCE_REMOVE
            );
            return NextStep::stall("DrainStuck", hint);
        }
        return NextStep::Wait("Drain", left);
    }
    // The remaining voters need a caught-up majority without this node. Do not wait for all of them: one may be lost,
    // and its replacement waits for this operation.
    let voters = view.voters().count();
    let caught_up = view.voters().filter(|voter| voter.is_caught_up()).count();
    if caught_up * 2 <= voters {
        return NextStep::Wait("Drain", format!("{caught_up} of {voters} voters are caught up"));
    }
    let lost = false;
    NextStep::send(leader, "Remove", Command::Remove { member: id, lost })
}

/// After the node has left the ring: marks its claim as retired, then shrinks its group.
fn shrink(view: &ClusterView<'_>, saved: &SavedState, slot: &DesiredPod, id: Option<RaftId>) -> NextStep {
    if saved.groups.get(&slot.group).copied().unwrap_or_default() != slot.ordinal + 1 {
        return NextStep::done(saved);
    }
    if saved.pods() <= view.replicas && id.is_none() {
        return NextStep::done(saved);
    }
    // A claim that was retired before its node joined names no member, so `surplus_pods` would take the ready pod for one.
    let is_unmarked = |retired: Option<&str>| retired.is_none_or(|member| member.is_empty() && id.is_some());
    if let Some(claim) = view
        .claim(&slot.pod)
        .filter(|claim| is_unmarked(claim.retired.as_deref()))
    {
        let action = PlannedAction::RetireClaim {
            claim: names::claim(&slot.pod),
            uid: claim.uid.clone(),
            member: id,
        };
        return NextStep::Do("RetireClaim", action);
    }
    let mut saved = saved.clone();
    saved.groups.insert(slot.group.clone(), slot.ordinal);
    if let Some(id) = id {
        saved.retire(id);
    }
    NextStep::Save("Shrink", Box::new(saved))
}

/// Shrinks a StatefulSet that has more pods than its group, after a removal or manual scaling, but only while the ring
/// has no member in the surplus pods.
pub(super) fn surplus_pods(view: &ClusterView<'_>, saved: &SavedState) -> Option<PlannedAction> {
    let cluster = view.cluster;
    cluster.groups.iter().find_map(|group| {
        let name = names::set(&cluster.name, &group.name);
        let set = view.observed.sets.get(&name)?;
        let pods = saved.groups.get(&group.name).copied()?;
        let mut surplus = (pods..set.replicas).map(|ordinal| names::pod(&cluster.name, &group.name, ordinal));
        // A ready pod counts as a member, because the ring view may be older than the pod, unless its claim is retired.
        let has_joined = |pod: &str| {
            let claim = view.claim(pod).and_then(|claim| claim.retired.as_deref());
            claim.is_none_or(str::is_empty) && view.is_pod_ready(pod)
        };
        let is_empty = cluster.is_single
            || (view.ring().is_some() && surplus.all(|pod| !has_joined(&pod) && !view.has_member_in(&pod)));
        (set.replicas > pods && is_empty).then(|| PlannedAction::ShrinkSet {
            set: name,
            uid: set.uid.clone(),
            pods,
        })
    })
}

/// A removed zone that has no pod left.
pub(super) fn emptied_group<'a>(view: &'a ClusterView<'_>) -> Option<&'a String> {
    let removed = view.cluster.groups.iter().filter(|group| group.is_removed);
    removed.map(|group| &group.name).find(|name| {
        let set = view.observed.sets.get(&names::set(&view.cluster.name, name));
        view.observed.saved.groups.get(*name) == Some(&0) && set.is_none_or(|set| set.replicas == 0)
    })
}

/// Deletes the empty StatefulSet of a zone that is in neither the spec nor the status.
pub(super) fn surplus_set(view: &ClusterView<'_>) -> Option<PlannedAction> {
    let cluster = view.cluster;
    let is_wanted = |set: &str| {
        cluster
            .groups
            .iter()
            .any(|group| names::set(&cluster.name, &group.name) == set)
    };
    let mut sets = view.observed.sets.iter();
    let (name, set) = sets.find(|(name, set)| set.replicas == 0 && !set.is_terminating && !is_wanted(name))?;
    Some(PlannedAction::OrphanSet {
        set: name.clone(),
        uid: set.uid.clone(),
    })
}

/// Retires a claim left by a manual scale-up that was reverted. Otherwise it would count as a node when a later
/// bootstrap adopts the claims ([`super::bootstrap::groups`]).
pub(super) fn stray_claim(view: &ClusterView<'_>) -> Option<PlannedAction> {
    let cluster = view.cluster;
    let saved = &view.observed.saved;
    let (name, claim) = view.observed.claims.iter().find(|(name, claim)| {
        let Some(pod) = name.strip_prefix("data-") else {
            return false;
        };
        // A StatefulSet that was not observed, or still has this replica, may recreate the pod.
        let is_beyond = cluster.groups.iter().any(|group| {
            let set = view.observed.sets.get(&names::set(&cluster.name, &group.name));
            let (Some(set), Some(pods)) = (set, saved.groups.get(&group.name).copied()) else {
                return false;
            };
            names::ordinal(&cluster.name, &group.name, pod)
                .is_some_and(|ordinal| ordinal >= pods && ordinal >= set.replicas)
        });
        let is_empty = cluster.is_single || (view.ring().is_some() && !view.has_member_in(pod));
        claim.retired.is_none() && !claim.is_terminating && is_beyond && is_empty && view.pod(pod).is_none()
    })?;
    Some(PlannedAction::RetireClaim {
        claim: name.clone(),
        uid: claim.uid.clone(),
        member: None,
    })
}

/// Deletes a claim that was retired more than [`CLAIM_GRACE`] ago. A claim without the annotation is never deleted
/// here.
pub(super) fn surplus_claim(view: &ClusterView<'_>) -> Option<PlannedAction> {
    // A standalone node has no ring to prove a volume empty, so the user must delete it.
    if view.cluster.spec.persistence.when_scaled != VolumePolicy::Delete || view.cluster.is_single {
        return None;
    }
    let (name, claim) = view.observed.claims.iter().find(|(name, claim)| {
        let pod = name.strip_prefix("data-").unwrap_or(name);
        let is_old = claim.retired_at.is_some_and(|at| {
            Duration::try_from(view.observed.now.duration_since(at)).is_ok_and(|age| age > CLAIM_GRACE)
        });
        claim.retired.is_some()
            && is_old
            && !claim.is_terminating
            && view.slot(pod).is_none()
            && view.pod(pod).is_none()
    })?;
    Some(PlannedAction::DeleteClaim {
        claim: name.clone(),
        uid: claim.uid.clone(),
    })
}
