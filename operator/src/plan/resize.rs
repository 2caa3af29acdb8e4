//! Follows `spec.persistence.size` in the StatefulSets. Once every claim has grown ([`super::growth`]) they are deleted with
//! orphaned pods and recreated, because a claim template is immutable. Unbound claims cannot grow ([`super::claims`]).

use std::time::Duration;

use crds::cluster::status::OperationKind;

use super::{ClusterView, NextStep, OperationReadiness, PlannedAction, storage_class};
use crate::names;
use crate::observe::state::{ObservedClaim, ObservedSet, SavedState};

/// The remedy for an expansion that has failed.
pub const REMEDY: &str =
    "correct what it names, or revert spec.persistence.size. Until then the nodes use the present size";

/// The longest time that a restart waits for an expansion.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(300);

/// StatefulSets whose claim template is below the desired size. A larger template stays as long as every pod has its
/// volume, because volumes never shrink.
fn old_templates<'a>(view: &'a ClusterView<'_>) -> impl Iterator<Item = (&'a String, &'a ObservedSet)> {
    let wanted = view.cluster.volume_bytes;
    view.observed
        .sets
        .iter()
        .filter(move |(_, set)| set.template_bytes.is_some_and(|bytes| bytes < wanted))
}

/// The claims that have not reached the desired size. A claim that is terminating, lost or of a former class is left out; its
/// replacement gets the new size.
fn small_claims<'a>(view: &'a ClusterView<'_>) -> impl Iterator<Item = (String, &'a ObservedClaim)> {
    let bytes = view.cluster.volume_bytes;
    view.slots().iter().filter_map(move |slot| {
        let claim = view.claim(&slot.pod)?;
        let is_live = claim.has_volume && !claim.is_terminating && !view.is_volume_lost(&slot.pod);
        let is_small = claim.capacity_bytes.is_some_and(|capacity| capacity < bytes);
        let waits_for_pod = claim.is_resize_pending && claim.resize_error.is_none();
        let is_behind = claim.requested_bytes < bytes || (is_small && !waits_for_pod);
        (is_live && is_behind && !storage_class::is_outdated(view, slot)).then(|| (names::claim(&slot.pod), claim))
    })
}

pub(super) fn due(view: &ClusterView<'_>) -> OperationReadiness {
    let failed = small_claims(view).find_map(|(name, claim)| Some((name, claim.resize_error.as_ref()?)));
    if let Some((name, error)) = failed {
        return OperationReadiness::stall("VolumeResizeFailed", format!("{name} does not grow: {error}; {REMEDY}"));
    }
    match small_claims(view).next() {
        Some(_) if view.observed.expandable == Some(false) => OperationReadiness::stall(
            "VolumeResizeFailed",
            "the storage class does not let volumes grow: set allowVolumeExpansion on it, or revert spec.persistence.size. Until \
             then the nodes use the present size",
        ),
        // The storage provider may take hours, so the lock is not held meanwhile.
        Some((name, _)) => {
            OperationReadiness::Waits(format!("{name} grows; kubectl describe pvc {name} shows the progress"))
        }
        None if old_templates(view).next().is_none() => OperationReadiness::No,
        None => OperationReadiness::begin(
            OperationKind::Resize,
            format!("new volumes get {}", view.cluster.volume.0),
        ),
    }
}

/// Whether the only node's restart waits for its volume: the new size changes its settings, which would restart it again.
pub(super) fn delays_restart(view: &ClusterView<'_>) -> bool {
    let since = view.observed.saved.progressed_at;
    let is_recent = since.is_none_or(|since| view.observed.since(since) < RESTART_DELAY_MAX);
    view.slots().len() == 1 && is_recent && matches!(due(view), OperationReadiness::Waits(_))
}

pub(super) fn step(view: &ClusterView<'_>, saved: &SavedState) -> NextStep {
    if small_claims(view).next().is_some() {
        return NextStep::done(saved);
    }
    if let Some((set, seen)) = old_templates(view).next() {
        if seen.is_terminating {
            return NextStep::Wait("OrphanSet", format!("{set} is being recreated"));
        }
        let (set, uid) = (set.clone(), seen.uid.clone());
        return NextStep::Do("OrphanSet", PlannedAction::OrphanSet { set, uid });
    }
    let missing = view
        .cluster
        .groups
        .iter()
        .map(|group| names::set(&view.cluster.name, &group.name));
    let missing: Vec<String> = missing.filter(|set| !view.observed.sets.contains_key(set)).collect();
    if !missing.is_empty() {
        return NextStep::Wait("OrphanSet", format!("{missing:?} are being recreated"));
    }
    NextStep::done(saved)
}
