//! Volume expansion (PVC resize): every claim is expanded, then the StatefulSets are deleted with orphaned pods and
//! recreated, because a claim template is immutable. Unbound claims cannot be expanded ([`super::claims`]).

use crds::cluster::status::OperationKind;

use super::{ClusterView, Due, Next, PlannedAction};
use crate::names;
use crate::observe::state::{ObservedClaim, ObservedSet, SavedState};

/// Bound claims of desired pods that request less than the desired size.
fn undersized_claims<'a>(view: &'a ClusterView<'_>) -> impl Iterator<Item = (String, &'a ObservedClaim)> {
    let wanted = view.cluster.volume_bytes;
    let slots = view.slots().iter();
    slots
        .filter_map(|slot| Some((names::claim(&slot.pod), view.claim(&slot.pod)?)))
        .filter(move |(_, claim)| claim.has_volume && claim.requested_bytes < wanted && !claim.is_terminating)
}

/// StatefulSets whose claim template is below the desired size. A larger template stays as long as every pod has its
/// volume, because volumes never shrink.
fn old_templates<'a>(view: &'a ClusterView<'_>) -> impl Iterator<Item = (&'a String, &'a ObservedSet)> {
    let wanted = view.cluster.volume_bytes;
    view.observed
        .sets
        .iter()
        .filter(move |(_, set)| set.template_bytes.is_some_and(|bytes| bytes < wanted))
}

/// A pod whose volume expansion is still in progress.
fn growing<'a>(view: &'a ClusterView<'_>) -> Option<&'a str> {
    let bytes = view.cluster.volume_bytes;
    let mut slots = view.slots().iter().map(|slot| slot.pod.as_str());
    slots.find(|pod| {
        view.claim(pod).is_some_and(|claim| {
            // A terminating or lost claim is not expanded; its replacement gets the new size.
            let is_live = !claim.is_terminating && !view.is_volume_lost(pod);
            let is_small = claim.capacity_bytes.is_some_and(|capacity| capacity < bytes);
            is_live && is_small && !claim.is_resize_pending
        })
    })
}

pub(super) fn due(view: &ClusterView<'_>) -> Due {
    let has_small = undersized_claims(view).next().is_some();
    if !has_small && old_templates(view).next().is_none() {
        return Due::No;
    }
    if has_small && view.observed.expandable == Some(false) {
        return Due::stall(
            "VolumeResizeFailed",
            "the storage class does not let volumes grow: set allowVolumeExpansion on it, or leave spec.persistence.size out. \
                      Until then the nodes use the present size",
        );
    }
    // The storage provider may take hours, so the lock is not held meanwhile.
    if let Some(pod) = growing(view).filter(|_| !has_small) {
        let claim = names::claim(pod);
        return Due::Waits(format!(
            "{claim} grows; kubectl describe pvc {claim} shows the progress"
        ));
    }
    Due::begin(
        OperationKind::Resize,
        format!("volumes grow to {}", view.cluster.volume.0),
    )
}

pub(super) fn step(view: &ClusterView<'_>, saved: &SavedState) -> Next {
    let bytes = view.cluster.volume_bytes;
    if let Some((claim, seen)) = undersized_claims(view).next() {
        if view.observed.expandable == Some(false) {
            return Next::done(saved);
        }
        let uid = seen.uid.clone();
        return Next::Do("GrowClaim", PlannedAction::GrowClaim { claim, uid, bytes });
    }
    if growing(view).is_some() {
        return Next::done(saved);
    }
    if let Some((set, seen)) = old_templates(view).next() {
        if seen.is_terminating {
            return Next::Wait("OrphanSet", format!("{set} is being recreated"));
        }
        let (set, uid) = (set.clone(), seen.uid.clone());
        return Next::Do("OrphanSet", PlannedAction::OrphanSet { set, uid });
    }
    let missing = view
        .cluster
        .groups
        .iter()
        .map(|group| names::set(&view.cluster.name, &group.name));
    let missing: Vec<String> = missing.filter(|set| !view.observed.sets.contains_key(set)).collect();
    if !missing.is_empty() {
        return Next::Wait("OrphanSet", format!("{missing:?} are being recreated"));
    }
    Next::done(saved)
}
