//! Cluster bootstrap: adopts existing objects and records the id of the cluster that the nodes have formed.
//!
//! The nodes form the ring themselves. The settings name one as the founder ([`super::founder`]), which may found the
//! ring only if it can create `owner.json` in the bucket (`datastore::storage::prefix_owner`). So the operator
//! cannot cause a split brain: an empty node that finds an owner asks to join. The operator only saves the cluster's id
//! and reports missing parts.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::status::OperationKind;

use super::{ClusterView, NextStep, OperationReadiness, claims, rebuild, replace};
use crate::admin::NodeStatus;
use crate::cluster::Group;
use crate::names;
use crate::observe::state::SavedState;

/// The initial pod count of each group. Existing pods and claims are adopted even if the spec asks for fewer, because
/// nodes are removed only after a drain.
pub(super) fn groups(view: &ClusterView<'_>) -> BTreeMap<String, u32> {
    let cluster = view.cluster;
    let found = |group: &Group| (group.name.clone(), existing_pods(view, group));
    let mut found: BTreeMap<String, u32> = cluster.groups.iter().map(found).collect();
    if found.values().any(|pods| *pods > 0) {
        // Volumes of other zones may turn out empty, and then the founder is needed.
        if cluster.groups.iter().any(|group| group.is_removed) {
            let founders = found.entry(cluster.groups[0].name.clone()).or_default();
            *founders = (*founders).max(1);
        }
        return found;
    }
    let spread = cluster.spread(view.replicas);
    cluster
        .groups
        .iter()
        .map(|group| group.name.clone())
        .zip(spread)
        .collect()
}

/// The pods of a group according to its StatefulSet and its claims.
pub(super) fn existing_pods(view: &ClusterView<'_>, group: &Group) -> u32 {
    let cluster = &view.cluster.name;
    let set = view.observed.sets.get(&names::set(cluster, &group.name));
    let claims = view.observed.claims.iter().filter(|(_, claim)| claim.retired.is_none());
    let ordinals = claims.filter_map(|(name, _)| names::ordinal(cluster, &group.name, name.strip_prefix("data-")?));
    let claimed = ordinals.max().map_or(0, |last| last + 1);
    claimed.max(set.map_or(0, |set| set.replicas))
}

/// Bootstrap is due again if the cluster id is not saved (the status was lost), or if a standalone node has become
/// clustered and reports its ring's id.
pub(super) fn due(view: &ClusterView<'_>) -> OperationReadiness {
    let became_clustered = view.was_standalone() && our_nodes(view).next().is_some();
    if view.observed.saved.cluster_id.is_some() && !became_clustered {
        return OperationReadiness::No;
    }
    OperationReadiness::begin(OperationKind::Bootstrap, "the nodes form their ring")
}

fn our_nodes<'a>(view: &'a ClusterView<'_>) -> impl Iterator<Item = (&'a str, &'a NodeStatus)> {
    let slots = view.slots().iter();
    slots.filter_map(|slot| Some((slot.pod.as_str(), view.node(&slot.pod)?)))
}

pub(super) fn step(view: &ClusterView<'_>, saved: &SavedState) -> NextStep {
    // A standalone node goes by the resource's uid, which later shows that it has yet to become clustered.
    let uid = view.cluster.is_single.then_some(&view.cluster.uid);
    let ids: BTreeSet<&String> = our_nodes(view)
        .filter_map(|(_, node)| uid.or(node.cluster_id.as_ref()))
        .collect();
    match ids.first() {
        Some(id) if ids.len() == 1 => adopt(view, saved, id),
        Some(_) => NextStep::stall(
            "ClusterIDMismatch",
            format!(
                "volumes of different clusters are mixed: {ids:?}; delete the claims of all pods but one cluster's"
            ),
        ),
        None => (volumes_lost_before_ring(view, saved).or_else(|| rebuild::step(view)))
            .or_else(|| claims::stall(view).map(NextStep::Stall))
            .unwrap_or_else(|| {
                let founder = super::founder(view.cluster);
                let before = match &view.cluster.spec.storage.restore_from {
                    Some(source) => format!("copies the blocks of {source}, "),
                    None => String::new(),
                };
                NextStep::Wait(
                    "WaitingForNodes",
                    format!("{founder} {before}bootstraps the ring, and the other nodes join it"),
                )
            }),
    }
}

/// Saves the cluster id that the nodes report, unless it contradicts the saved one.
fn adopt(view: &ClusterView<'_>, saved: &SavedState, id: &String) -> NextStep {
    match &saved.cluster_id {
        Some(known) if known != id && !view.was_standalone() => NextStep::stall(
            "ClusterIDMismatch",
            format!("the volumes belong to cluster {id}, the status to {known}; delete the claims, or the resource"),
        ),
        known if known.as_ref() != Some(id) || !saved.bootstrapped => {
            if !view.cluster.is_single && view.ring().is_none() {
                return NextStep::wait_for_leader();
            }
            let mut saved = saved.clone();
            saved.cluster_id = Some(id.clone());
            saved.bootstrapped = true;
            NextStep::Save("Adopt", Box::new(saved))
        }
        // Do not wait for the remaining nodes to join: holding the lock would block their replacement.
        _ => NextStep::done(saved),
    }
}

/// Replaces a volume that was lost before the ring was formed. No span can have been acknowledged by then.
fn volumes_lost_before_ring(view: &ClusterView<'_>, saved: &SavedState) -> Option<NextStep> {
    let mut slots = view.slots().iter().map(|slot| slot.pod.as_str());
    let pod = slots.find(|pod| view.is_volume_lost(pod) && replace::is_lost_too_long(view, pod))?;
    (!saved.bootstrapped && !view.cluster.is_single).then(|| replace::delete_claim_and_pod(view, pod))
}

/// A ring member in a pod beyond its group's count: the StatefulSet was scaled manually and the node has joined. The
/// pod is adopted into the group and then removed by a normal scale-down.
pub(super) fn surplus_member(view: &ClusterView<'_>) -> Option<(String, u32)> {
    let saved = &view.observed.saved;
    let members = view.ring()?.members.iter();
    members
        .filter(|member| !saved.retired.contains(&member.raft_id))
        .find_map(|member| {
            view.cluster.groups.iter().find_map(|group| {
                let ordinal = names::ordinal(&view.cluster.name, &group.name, &member.pod)?;
                let pods = saved.groups.get(&group.name).copied().unwrap_or_default();
                (ordinal >= pods).then(|| (group.name.clone(), ordinal + 1))
            })
        })
}

/// A pod that came back on the claim of a removed node before the claim was deleted. Its data is elsewhere, and its
/// node can never rejoin.
pub(super) fn stale_claim<'a>(view: &'a ClusterView<'_>) -> Option<&'a str> {
    let ring = view.ring()?;
    let retired = &view.observed.saved.retired;
    let slots = view.slots().iter();
    let mut left = slots.filter(|slot| {
        let Some(node) = view.node(&slot.pod) else {
            return false;
        };
        // Both are required: the ring does not list the node, and the operator recorded its removal.
        let is_member = ring.members.iter().any(|member| member.incarnation == node.incarnation);
        !is_member && retired.iter().any(|id| node.is(*id))
    });
    left.next().map(|slot| slot.pod.as_str())
}
