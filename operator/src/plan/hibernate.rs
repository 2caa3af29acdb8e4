//! Hibernation: scales a cluster to zero pods. Volumes, bucket and saved state are kept, including a running operation,
//! which resumes from the observed state on wake-up.

use super::{ClusterView, Decision, PlannedAction, REQUEUE_BUSY, REQUEUE_IDLE, SavedState, with_action};
use crate::cluster::Cluster;
use crate::names;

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

/// The next step toward hibernation.
pub(super) fn step(view: &ClusterView<'_>, saved: SavedState) -> Decision {
    let cluster = view.cluster;
    let awake = cluster.groups.iter().find_map(|group| {
        let set = names::set(&cluster.name, &group.name);
        let seen = view.observed.sets.get(&set).filter(|seen| seen.replicas > 0)?;
        let uid = seen.uid.clone();
        Some(PlannedAction::ShrinkSet { set, uid, pods: 0 })
    });
    if let Some(action) = awake {
        return Decision {
            message: "the nodes are stopped, and keep their volumes".to_owned(),
            ..with_action(saved, "Hibernate", action, view.observed)
        };
    }
    match view.observed.pods.len() {
        0 => {
            let message = "hibernated: volumes and bucket are kept, and spec.hibernated: false starts the nodes again";
            Decision::new(saved, message, REQUEUE_IDLE)
        }
        left => Decision {
            is_due: true,
            ..Decision::new(saved, format!("{left} nodes are stopping"), REQUEUE_BUSY)
        },
    }
}
