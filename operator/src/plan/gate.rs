//! The health gate that every disruption of a healthy node must pass.

use super::ClusterView;
use crate::admin::{Drain, MemberState, Shards};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disruption {
    Restart,
    Removal,
}

/// Why the node in `pod` may not be disrupted now, or `None` if it may. Its own health is ignored.
///
/// The gate is closed while there is no quorum, a voter lags, a shard is under-replicated or moving, the bucket is
/// unusable, or another member is unhealthy. Pods that have not joined hold no data and are ignored. It never waits
/// for what only a restart can bring: a bucket that outdated nodes can use, or fewer copies.
pub(super) fn blocker(view: &ClusterView<'_>, pod: &str, disruption: Disruption) -> Option<String> {
    // There is no other node to protect.
    if view.slots().len() == 1 || view.cluster.is_single || (view.was_standalone() && view.ring().is_none()) {
        return None;
    }
    let Some(ring) = view.ring() else {
        return Some("no leader has a quorum".to_owned());
    };
    // A pod that cannot start uses up the disruption budget, so an eviction would keep the lock from the scale-down that frees it.
    if disruption == Disruption::Restart
        && view.observed.saved.pods() > view.replicas
        && let Some(slot) = view.slots().iter().find(|slot| view.is_waiting(&slot.pod))
    {
        return Some(format!("{} has not started, and nodes are removed first", slot.pod));
    }
    let is_other = |other: &str| other != pod;
    let awaits_restart = |slot| disruption == Disruption::Restart && view.needs_restart_for_storage(slot);
    if let Some(voter) = view
        .voters()
        .find(|voter| is_other(&voter.pod) && !voter.is_caught_up())
    {
        return Some(format!("voter {} is not caught up", voter.pod));
    }
    let shards = &ring.shards;
    // A move ends with a flush.
    let can_move = !view.slots().iter().any(awaits_restart);
    if lacks_copies(view, shards) || (shards.moving > 0 && can_move) {
        return Some(format!(
            "of {} shards {} are under-replicated, {} are unavailable, and {} are moving",
            shards.total, shards.under_replicated, shards.unavailable, shards.moving
        ));
    }
    for member in ring.members.iter().filter(|member| is_other(&member.pod)) {
        let pod = view.pod(&member.pod);
        if !pod.is_some_and(|pod| pod.is_ready && !pod.is_terminating) {
            return Some(format!("pod {} is not ready", member.pod));
        }
        if member.state != MemberState::Active || !member.reachable || !view.has_disk(member) {
            return Some(format!("node {} is not active", member.pod));
        }
        match view.node(&member.pod) {
            None => return Some(format!("node {} does not answer", member.pod)),
            Some(node) if node.drain != Drain::None => return Some(format!("node {} is draining", member.pod)),
            Some(_) => {}
        }
        if let Some(problem) = view.storage_problem(&member.pod)
            && !view.slot(&member.pod).is_some_and(awaits_restart)
        {
            return Some(format!("node {} cannot use the bucket: {problem}", member.pod));
        }
    }
    None
}

/// Whether a shard has fewer live copies than the spec asks for.
pub(super) fn lacks_copies(view: &ClusterView<'_>, shards: &Shards) -> bool {
    // The leader counts against its own replication factor, which may be above the spec's.
    let worst = shards.worst.first();
    let has_enough = worst.is_some_and(|shard| {
        shard.live >= view.cluster.replication_factor && shard.live as usize == shard.owners.len()
    });
    shards.unavailable > 0 || (shards.under_replicated > 0 && !has_enough)
}
