//! Decides which node gets a volume of `spec.persistence.storageClassName` next. [`super::claims`] has recreated the
//! StatefulSets with that class by then, and [`super::moves`] moves the node.
//!
//! **Always holds:** no volume is given up for a class that does not exist, or that might not bind where the pod runs. Only a
//! claim that is older than its StatefulSet is replaced,
//! so one that a user or a webhook has given another class stays, and no node moves twice for one change.

use super::{ClusterView, DesiredPod, OperationReadiness, moves};
use crate::names;
use crate::observe::state::ObservedSet;

/// Why no node moves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hindrance {
    ClassNotFound,
    /// A volume of the class might not bind; the text says why, and has the remedy.
    Unbindable(String),
    /// The spec allows no move now; the text is the remedy.
    Spec(&'static str),
    /// No machine would take any of the pods; the text is about the machine of one.
    NoMachine(String),
}

impl Hindrance {
    pub fn remedy(&self) -> String {
        match self {
            Self::ClassNotFound => "there is no such StorageClass. Create it, or correct \
                                    spec.persistence.storageClassName (`kubectl get storageclass` lists them)"
                .to_owned(),
            Self::Unbindable(cause) => format!("{cause}, or revert spec.persistence.storageClassName"),
            Self::Spec(remedy) => (*remedy).to_owned(),
            Self::NoMachine(cause) => format!("no machine would take the next pod, and {cause}"),
        }
    }
}

/// The slot's StatefulSet, if a claim that it creates now has the spec's class.
fn current_set<'a>(view: &ClusterView<'a>, slot: &DesiredPod) -> Option<&'a ObservedSet> {
    let set = view.observed.sets.get(&names::set(&view.cluster.name, &slot.group))?;
    let is_current = set.claim_template.as_ref()?.is_current(view.cluster);
    (is_current && !set.is_terminating).then_some(set)
}

/// Whether the slot's volume is to be replaced by one of the spec's class.
pub(super) fn is_outdated(view: &ClusterView<'_>, slot: &DesiredPod) -> bool {
    let wanted = &view.cluster.spec.persistence.storage_class_name;
    let Some(claim) = view.claim(&slot.pod).filter(|claim| claim.has_volume) else {
        return false;
    };
    let is_older = current_set(view, slot).is_none_or(|set| claim.created_at <= set.created_at);
    wanted.is_some() && claim.class != *wanted && is_older && !view.is_removed(slot)
}

pub fn outdated<'a>(view: &'a ClusterView<'_>) -> Vec<&'a DesiredPod> {
    view.slots().iter().filter(|slot| is_outdated(view, slot)).collect()
}

/// The node to move; `None` if all have their class, or a StatefulSet is being recreated.
pub fn next<'a>(view: &'a ClusterView<'_>) -> Result<Option<&'a DesiredPod>, Hindrance> {
    let outdated = outdated(view);
    let Some(first) = outdated.first() else {
        return Ok(None);
    };
    if view.observed.external_state.placement.lacks_storage_class {
        return Err(Hindrance::ClassNotFound);
    }
    if let Some(remedy) = moves::deferral(view) {
        return Err(Hindrance::Spec(remedy));
    }
    let obstacle = |slot: &DesiredPod| view.obstacle(&slot.pod).filter(|obstacle| !obstacle.has_other_machine);
    let hindrance = |slot: &DesiredPod| {
        let unbindable = view.observed.external_state.placement.unbindable.get(&slot.pod);
        let no_machine = obstacle(slot).map(|obstacle| Hindrance::NoMachine(obstacle.cause.clone()));
        no_machine.or(unbindable.cloned().map(Hindrance::Unbindable))
    };
    match outdated.iter().find(|slot| hindrance(slot).is_none()) {
        Some(slot) => Ok(current_set(view, slot).map(|_| *slot)),
        None => hindrance(first).map_or(Ok(None), Err),
    }
}

/// Whether nothing but the cluster's health keeps the slot's volume from being replaced.
pub(super) fn is_due(view: &ClusterView<'_>, slot: &DesiredPod) -> bool {
    let is_bindable = !view
        .observed
        .external_state
        .placement
        .unbindable
        .contains_key(&slot.pod);
    is_outdated(view, slot) && is_bindable && next(view).is_ok()
}

/// Describes the outdated volumes; `None` if there are none.
pub fn progress(view: &ClusterView<'_>) -> Option<String> {
    let class = view.cluster.spec.persistence.storage_class_name.as_ref()?;
    let left = outdated(view).len();
    (left > 0).then(|| format!("{left} of {} nodes await a volume of class {class}", view.slots().len()))
}

/// Describes the outdated volumes if the spec defers their replacement. The cluster is ready meanwhile.
pub(super) fn held(view: &ClusterView<'_>) -> Option<String> {
    let Err(Hindrance::Spec(remedy)) = next(view) else {
        return None;
    };
    Some(format!("{}: {remedy}", progress(view)?))
}

/// The wait of the outdated volumes while no node can move, unless they are [`held`].
pub(super) fn wait(view: &ClusterView<'_>) -> OperationReadiness {
    let Some(progress) = progress(view) else {
        return OperationReadiness::No;
    };
    match next(view) {
        Ok(_) => OperationReadiness::Waits(format!("{progress}; the next moves when all are healthy")),
        Err(Hindrance::Spec(_)) => OperationReadiness::No,
        Err(hindrance @ Hindrance::NoMachine(_)) => {
            OperationReadiness::Waits(format!("{progress}: {}", hindrance.remedy()))
        }
        Err(hindrance @ Hindrance::Unbindable(_)) => {
            OperationReadiness::stall("StorageClassUnusable", format!("{progress}: {}", hindrance.remedy()))
        }
        Err(hindrance @ Hindrance::ClassNotFound) => {
            OperationReadiness::stall("StorageClassNotFound", format!("{progress}: {}", hindrance.remedy()))
        }
    }
}
