//! The conditions about where nodes and volumes are: `CopiesApart`, `ZoneRedundant` and `StorageClassApplied`. Pure.

use crds::ConditionType;
use crds::cluster::placement::HostAntiAffinity;

use super::Conditions;
use crate::observe::zones::{self, Layout};
use crate::plan::spread::{self, Hindrance};
use crate::plan::{ClusterView, storage_class};

pub(super) fn conditions(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    storage_class_condition(conditions, view);
    if view.ring().is_some() {
        machine_condition(conditions, view);
        zone_condition(conditions, view);
    } else {
        conditions.keep(ConditionType::ZoneRedundant);
    }
}

/// The next move, or the remedy for what hinders it.
fn remedy(view: &ClusterView<'_>, for_no_room: &str, for_failed_move: &str) -> String {
    match spread::room(view) {
        Ok(room) => format!(
            "{} has room, and {} moves while all nodes are healthy",
            room.machine, room.pod
        ),
        Err(Hindrance::Spec(remedy)) => remedy.to_owned(),
        Err(Hindrance::NoRoom) => for_no_room.to_owned(),
        Err(Hindrance::RecentAttempt) => {
            format!("the last move did not separate them, and the next is a day after it; {for_failed_move}")
        }
    }
}

/// Warns if one machine may hold the majority of a shard's copies.
fn machine_condition(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    let Some((machine, pods)) = view.observed.shared_machine(view.cluster) else {
        return;
    };
    let remedy = match view.cluster.spec.topology.host_anti_affinity {
        HostAntiAffinity::Disabled => "set spec.topology.hostAntiAffinity: Preferred".to_owned(),
        _ => remedy(
            view,
            "add a machine with room for one of them and its volume, and the operator moves it",
            "set spec.topology.hostAntiAffinity: Required",
        ),
    };
    let message = format!(
        "machine {machine} runs {}, so its loss can take most copies of a shard: {remedy}",
        pods.join(", ")
    );
    conditions.set(ConditionType::CopiesApart, false, "SharedMachine", message);
}

/// Sets whether the cluster outlives the loss of any one zone. The condition is absent without zones or replication.
fn zone_condition(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    let Some(layout) = Layout::of(view.cluster, view.observed) else {
        return;
    };
    let (zone, pods) = layout.fullest();
    if layout.excess() > 0 && view.observed.external_state.placement.machine_zones == 1 {
        let message = format!(
            "all machines are in zone {zone}: add machines in two more zones, and the operator moves nodes there"
        );
        conditions.set(ConditionType::ZoneRedundant, false, "SingleZone", message);
    } else if layout.excess() > 0 {
        let remedy = remedy(
            view,
            "add machines with room in three zones, and the operator moves a node",
            "list the zones in spec.topology.zones",
        );
        let message = format!(
            "zone {zone} has {} nodes, so it holds a majority of copies or votes, and its loss would stop writes: {remedy}",
            pods.len()
        );
        conditions.set(ConditionType::ZoneRedundant, false, "MajorityInOneZone", message);
    } else if let Some(pod) = without_zone(view) {
        let message = format!(
            "the ring does not know the zone of {pod}, so copies may share one until the operator has recorded it"
        );
        conditions.set_unknown(ConditionType::ZoneRedundant, "ZonesNotRecorded", message);
    } else {
        let zones = Vec::from_iter(layout.zones()).join(", ");
        let message = format!("none of the zones {zones} holds a majority of copies or votes");
        conditions.set(ConditionType::ZoneRedundant, true, "Spread", message);
    }
}

/// A pod whose zone the ring would need to choose among the nodes, and does not know.
fn without_zone<'a>(view: &ClusterView<'a>) -> Option<&'a str> {
    let zones = zones::of_pods(view.observed);
    let has_choice = zones.len() > view.cluster.replication_factor.min(view.cluster.voters) as usize;
    let mut pods = zones.into_keys().filter(|_| has_choice);
    pods.find(|pod| view.member_in(pod).is_some_and(|member| member.zone.is_none()))
}

fn storage_class_condition(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    let Some(progress) = storage_class::progress(view) else {
        return;
    };
    let (reason, remedy) = match storage_class::next(view) {
        Ok(_) => ("Replacing", "they move one at a time".to_owned()),
        Err(hindrance) => ("Blocked", hindrance.remedy()),
    };
    conditions.set(
        ConditionType::StorageClassApplied,
        false,
        reason,
        format!("{progress}: {remedy}"),
    );
}
