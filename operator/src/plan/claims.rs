//! Claim templates and pending claims: recreates those with an outdated spec, and explains why a claim is unbound.
//!
//! A StatefulSet is recreated around its pods, and a pending claim holds no data, so no node is disrupted and no lock is
//! needed. A claim cannot be changed and outlives its StatefulSet; so a claim that is older than its StatefulSet reflects
//! an earlier spec.

use super::{ClusterView, OperationReadiness, PlannedAction, Stall};
use crate::names;
use crate::observe::state::MissingVolumeReason;

/// The next object to recreate: first the StatefulSet, if its template has another class or metadata, or another size
/// for a claim that is still to come; then a pending claim.
pub(super) fn refresh(view: &ClusterView<'_>) -> Option<PlannedAction> {
    view.slots().iter().find_map(|slot| {
        let set_name = names::set(&view.cluster.name, &slot.group);
        let set = view.observed.sets.get(&set_name).filter(|set| !set.is_terminating)?;
        let template = set.claim_template.as_ref();
        if template.is_some_and(|template| !template.is_current(view.cluster)) {
            let uid = set.uid.clone();
            return Some(PlannedAction::OrphanSet { set: set_name, uid });
        }
        let claim = view.claim(&slot.pod);
        let has_volume = match claim {
            Some(claim) => claim.has_volume,
            // A pod without its claim means that one of the two observations is stale.
            None => view.pod(&slot.pod).is_some(),
        };
        if has_volume {
            return None;
        }
        if set
            .template_bytes
            .is_some_and(|bytes| bytes != view.cluster.volume_bytes)
        {
            let uid = set.uid.clone();
            return Some(PlannedAction::OrphanSet { set: set_name, uid });
        }
        let claim = claim.filter(|claim| !claim.is_terminating && claim.created_at < set.created_at)?;
        Some(PlannedAction::RecreateClaim {
            claim: names::claim(&slot.pod),
            uid: claim.uid.clone(),
            version: claim.version.clone(),
        })
    })
}

/// Why the claim of a pod has no volume, with the remedy.
pub(super) fn pending_reason(view: &ClusterView<'_>, pod: &str) -> Option<String> {
    let claim = view.claim(pod).filter(|claim| !claim.has_volume)?;
    let name = names::claim(pod);
    Some(match claim.pending.as_ref()? {
        MissingVolumeReason::NoClass(class) => format!(
            "volume claim {name} gets no volume: there is no StorageClass {class}. Create it, or set another \
             spec.persistence.storageClassName (`kubectl get storageclass` lists them)"
        ),
        MissingVolumeReason::Provisioner(message) => format!("volume claim {name} gets no volume: {message}"),
    })
}

/// The stall for a claim whose storage class does not exist.
pub(super) fn stall(view: &ClusterView<'_>) -> Option<Stall> {
    let mut slots = view.slots().iter();
    let slot = slots.find(|slot| {
        let claim = view.claim(&slot.pod).filter(|claim| !claim.has_volume);
        claim.is_some_and(|claim| matches!(claim.pending, Some(MissingVolumeReason::NoClass(_))))
    })?;
    Some(Stall {
        reason: "StorageClassNotFound",
        message: pending_reason(view, &slot.pod)?,
    })
}

pub(super) fn due(view: &ClusterView<'_>) -> OperationReadiness {
    stall(view).map_or(OperationReadiness::No, OperationReadiness::Blocked)
}
