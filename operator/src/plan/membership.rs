//! Commands sent to members outside any operation.
//!
//! The nodes manage membership and leadership themselves: an empty node asks to join, and the ring's leader adds it as
//! a learner, promotes it once it has caught up, and assigns it shards (`datastore::membership::members`). The
//! operator only drains and undrains nodes.

use super::{ClusterView, PlannedAction};
use crate::admin::{Command, Drain, MemberState};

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
