//! Commands sent to members outside any operation.
//!
//! The nodes manage membership and leadership themselves: an empty node asks to join, and the ring's leader adds it as
//! a learner, promotes it once it has caught up, and assigns it shards (`datastore::membership::members`). The
//! operator only drains and undrains nodes, and tells them their zones.

use super::{ClusterView, PlannedAction};
use crate::admin::{Command, Drain, MemberState, MemberZone};

/// Cancels a drain that no operation needs, left by a restart, a late command or a cancelled operation.
pub(super) fn stray_drain(view: &ClusterView<'_>) -> Option<PlannedAction> {
    let ring = view.ring().filter(|_| !view.cluster.is_single)?;
    ring.members.iter().find_map(|member| {
        let undrain = |pod: &str| PlannedAction::SendCommand {
            pod: pod.to_owned(),
            command: Command::Undrain { member: member.raft_id },
        };
        if member.state == MemberState::Leaving {
            return view.leader().map(undrain);
        }
        let node = view.node(&member.pod).filter(|node| node.is(member.raft_id))?;
        (node.drain != Drain::None && member.state != MemberState::Lost).then(|| undrain(&member.pod))
    })
}

/// Records in the ring the zone of each member whose pod's template names none. A pod cannot read its machine's labels.
pub(super) fn missing_zones(view: &ClusterView<'_>) -> Option<PlannedAction> {
    let placement = &view.observed.external_state.placement;
    let leader = view.leader()?;
    // Within one zone, a node that has just joined without any would draw a copy of every shard.
    if placement.machine_zones < 2 {
        return None;
    }
    let zones = placement.zones.iter().filter_map(|(pod, zone)| {
        let member = view.member_in(pod)?;
        let is_missing = view.node(pod)?.accepts_zone && member.zone.as_ref() != Some(zone);
        is_missing.then(|| MemberZone {
            member: member.raft_id,
            zone: zone.clone(),
        })
    });
    let zones: Vec<MemberZone> = zones.collect();
    (!zones.is_empty()).then(|| PlannedAction::SendCommand {
        pod: leader.to_owned(),
        command: Command::SetZones { zones },
    })
}
