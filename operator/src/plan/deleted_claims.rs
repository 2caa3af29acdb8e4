//! Volume claims that a user has deleted under their pods. Kubernetes removes such a claim when its pod ends.
//!
//! **Always holds:** the operator ends such a pod only if a majority of the copies is elsewhere, or `force-remove` names it.

use crds::cluster::status::OperationKind;

use super::{ClusterView, Stall, is_forced};
use crate::names;

pub const REASON: &str = "ClaimDeleted";

/// Whether the pod alone keeps its claim alive, and neither the operator nor the user has given the volume up.
fn is_last_holder(view: &ClusterView<'_>, pod: &str) -> bool {
    let saved = &view.observed.saved;
    let is_deleted = view
        .claim(pod)
        .is_some_and(|claim| claim.is_terminating && claim.has_volume && !claim.is_lost);
    let is_mounted = view
        .pod(pod)
        .is_some_and(|pod| pod.machine.is_some() && !pod.is_terminating);
    let is_replaced = saved.operation.kind == OperationKind::Replace && saved.operation.target.as_deref() == Some(pod);
    let is_moved = saved.last_move.as_ref().is_some_and(|last| last.pod == pod);
    is_deleted && is_mounted && !is_replaced && !is_moved && !is_forced(view.cluster, pod)
}

/// The first pod whose end would remove its volume.
pub fn first<'a>(view: &'a ClusterView<'_>) -> Option<&'a str> {
    let mut pods = view.slots().iter().map(|slot| slot.pod.as_str());
    pods.find(|pod| is_last_holder(view, pod))
}

/// Whether a node that comes back empty is replaced without a loss.
fn is_replicated(view: &ClusterView<'_>) -> bool {
    view.cluster.replication_factor >= 3 && view.voters().count() >= 3
}

pub(super) fn forbids_restart(view: &ClusterView<'_>, pod: &str) -> bool {
    is_last_holder(view, pod) && !is_replicated(view)
}

/// The stall that holds restarts and hibernation back.
pub(super) fn stall(view: &ClusterView<'_>) -> Option<Stall> {
    let pod = first(view).filter(|_| is_blocking(view))?;
    Some(Stall {
        reason: REASON,
        message: message(view, pod),
    })
}

fn is_blocking(view: &ClusterView<'_>) -> bool {
    view.cluster.spec.hibernated || !is_replicated(view)
}

pub fn message(view: &ClusterView<'_>, pod: &str) -> String {
    let remedy = match is_blocking(view) {
        true => format!(
            "It may hold the only copy of spans, so the operator does not stop that pod. To keep the volume, set its \
             persistentVolumeReclaimPolicy to Retain now, and bind it again as docs/operate/runbook.md describes. To give it \
             up: kubectl delete pod {pod}"
        ),
        false => format!(
            "Other nodes have its spans, and drains wait until it is replaced. While the cluster is Ready: kubectl delete pod {pod}"
        ),
    };
    format!(
        "volume claim {} was deleted, and goes when {pod} ends. {remedy}",
        names::claim(pod)
    )
}
