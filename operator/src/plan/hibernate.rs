//! Hibernation: scales a cluster to zero pods. Volumes, bucket and saved state are kept, including a running operation,
//! which resumes from the observed state on wake-up. The bucket records it, so that no other site takes the silent
//! cluster for lost.

use crds::cluster::storage::StorageType;

use super::{
    ClusterView, Decision, PlannedAction, REQUEUE_BUSY, REQUEUE_IDLE, SavedState, Stall, annotation, deleted_claims,
    with_action,
};
use crate::cluster::Cluster;
use crate::names;

/// How often nodes are asked to record the hibernation before they are stopped without that.
const RECORD_ATTEMPTS: usize = 3;

/// The replica count with which a StatefulSet is applied. Applying never scales down (see
/// [`PlannedAction::ShrinkSet`]), and does not scale up a hibernated cluster.
pub fn applied_pods(cluster: &Cluster, wanted: u32, seen: Option<u32>) -> u32 {
    let seen = seen.unwrap_or(0);
    if cluster.spec.hibernated {
        seen
    } else {
        wanted.max(seen)
    }
}

/// Why the nodes are not stopped: that would cost a volume.
pub fn stall(view: &ClusterView<'_>) -> Option<Stall> {
    deleted_claims::stall(view).or_else(|| unprotected_volumes(view))
}

/// Only a running pod keeps Karpenter from its machine, and the operator may not write to machines.
fn unprotected_volumes(view: &ClusterView<'_>) -> Option<Stall> {
    let machines = &view.observed.external_state.placement.disposable_machines;
    let is_accepted = annotation(view.cluster, names::ACCEPT_VOLUME_LOSS) == Some("true");
    let is_awake = view.observed.sets.values().any(|set| set.replicas > 0);
    (!machines.is_empty() && is_awake && !is_accepted).then(|| Stall {
        reason: "LocalVolumesUnprotected",
        message: format!(
            "the nodes keep running, because Karpenter would delete their empty machines with the local volumes. To risk that: \
             kubectl annotate trc {} {}=true. To keep the machines, give their NodePool expireAfter: Never, and kubectl \
             annotate node {} {}=true",
            view.cluster.name,
            names::ACCEPT_VOLUME_LOSS,
            Vec::from_iter(machines.iter().map(String::as_str)).join(" "),
            names::DO_NOT_DISRUPT,
        ),
    })
}

/// The next step toward hibernation.
pub(super) fn step(view: &ClusterView<'_>, saved: SavedState) -> Decision {
    if let Some(stall) = stall(view) {
        return Decision {
            stalled: Some(stall.clone()),
            ..Decision::new(saved, stall.message, REQUEUE_IDLE)
        };
    }
    let cluster = view.cluster;
    let awake = cluster.groups.iter().find_map(|group| {
        let set = names::set(&cluster.name, &group.name);
        let seen = view.observed.sets.get(&set).filter(|seen| seen.replicas > 0)?;
        let uid = seen.uid.clone();
        let recorders = recorders(view);
        Some(PlannedAction::Hibernate { set, uid, recorders })
    });
    if let Some(action) = awake {
        return with_action(saved, "Hibernate", action, view.observed);
    }
    match view.observed.pods.len() + view.observed.scanners.pods.len() {
        0 => {
            let message = "hibernated: volumes and bucket are kept, and spec.hibernated: false starts the nodes again";
            Decision::new(saved, message, REQUEUE_IDLE)
        }
        left => Decision {
            is_due: true,
            ..Decision::new(saved, format!("{left} pods are stopping"), REQUEUE_BUSY)
        },
    }
}

fn recorders(view: &ClusterView<'_>) -> Option<Vec<String>> {
    let owns_prefix = view.observed.saved.bootstrapped && view.cluster.spec.storage.r#type != StorageType::Filesystem;
    let is_running = |pod: &&String| view.pod(pod).is_some_and(|pod| !pod.is_terminating);
    let running = view.observed.nodes.keys().filter(is_running);
    owns_prefix.then(|| running.cycle().take(RECORD_ATTEMPTS).cloned().collect())
}
