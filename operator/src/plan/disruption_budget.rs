//! Decides whether the PodDisruptionBudget lets a machine drain evict a node.
//!
//! Kubernetes counts ready pods, but a pod is ready before its node has a vote and its copies. So the budget is closed
//! while the ring lacks either. **Always holds:** it is closed before the operator deletes a member's claim, and opens
//! only on the word of a leader with a quorum. An operator that stops in between leaves it closed.

use crds::cluster::status::OperationKind;

use super::{ClusterView, Decision, PlannedAction, deleted_claims, gate};
use crate::admin::{LAG_MAX, Member, MemberState};
use crate::objects::Evictions;

pub fn evictions(view: &ClusterView<'_>, decision: &Decision) -> Evictions {
    let replaces_node = matches!(
        decision.saved.operation.kind,
        OperationKind::Move | OperationKind::Replace
    );
    let has_quorum_to_protect =
        view.slots().len() > 2 && view.observed.saved.bootstrapped && !view.cluster.spec.hibernated;
    let is_at_risk = has_quorum_to_protect && (replaces_node || !is_redundant(view));
    if !is_at_risk && deleted_claims::first(view).is_none() {
        return Evictions::OneAtATime;
    }
    match &decision.action {
        // The operator's own eviction has passed the health gate.
        Some(PlannedAction::Evict { pod, .. }) => Evictions::Only(pod.clone()),
        _ => Evictions::None,
    }
}

/// Whether the ring has all its votes and every shard all its copies, on volumes that outlive their pods.
fn is_redundant(view: &ClusterView<'_>) -> bool {
    let Some(ring) = view.ring() else {
        return false;
    };
    let is_whole = |member: &Member| {
        let is_current = member.reachable && member.lag < LAG_MAX && member.shards_behind == 0;
        let keeps_volume = view.claim(&member.pod).is_some_and(|claim| !claim.is_terminating);
        is_current && keeps_volume && view.has_disk(member) && member.state != MemberState::Lost
    };
    let lacks_votes = view.voters().count() < view.cluster.voters.min(3) as usize;
    view.members().all(is_whole) && !lacks_votes && !gate::lacks_copies(view, &ring.shards)
}
