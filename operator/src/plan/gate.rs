//! The health gate that every disruption of a healthy node must pass.

use super::ClusterView;
use crate::admin::{Drain, MemberState, StorageProblem, StorageView};

/// Why no node may be disrupted now, or `None` if one may. `except` is the node to be disrupted; its own health is
/// ignored.
///
/// The gate is closed while there is no quorum, a voter lags, a shard is under-replicated or moving, the bucket is
/// unusable, or another member is unhealthy. Pods that have not joined hold no data and are ignored.
pub(super) fn blocker(view: &ClusterView<'_>, except: Option<&str>) -> Option<String> {
    // A standalone node restarts once to become clustered; there are no other nodes to protect.
    if view.cluster.is_single || (view.was_standalone() && view.ring().is_none()) {
        return None;
    }
    let Some(ring) = view.ring() else {
        return Some("no leader has a quorum".to_owned());
    };
    let is_other = |pod: &str| except != Some(pod);
    if let Some(voter) = view
        .voters()
        .find(|voter| is_other(&voter.pod) && !voter.is_caught_up())
    {
        return Some(format!("voter {} is not caught up", voter.pod));
    }
    let shards = &ring.shards;
    if shards.unavailable > 0 || shards.under_replicated > 0 || shards.moving > 0 {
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
            Some(node) => {
                // Rejected credentials are fixed by restarting nodes with new ones, so they must not close the gate.
                if let StorageView::Unusable { problem, message } = &node.storage
                    && *problem != StorageProblem::AccessDenied
                {
                    return Some(format!("node {} cannot use the bucket: {message}", member.pod));
                }
            }
        }
    }
    None
}
