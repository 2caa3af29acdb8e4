//! Decides whether a node leaves a machine or a zone that may hold most copies of a shard. [`super::moves`] moves it.
//!
//! **Always holds:** no such move brings a zone closer to a majority, and a pod that the scheduler has put back is left
//! alone for a day.

use std::time::Duration;

use crds::cluster::status::OperationKind;

use super::{ClusterView, moves};
use crate::observe::room::Room;
use crate::observe::zones::Layout;

const RETRY_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// Why no node moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hindrance {
    /// The spec forbids or defers the move; the text is the remedy.
    Spec(&'static str),
    NoRoom,
    /// The last move did not help, and the next is a day after it.
    RecentAttempt,
}

/// Whether a machine or a zone may hold a majority.
pub(super) fn is_crowded(view: &ClusterView<'_>) -> bool {
    view.observed.shared_machine(view.cluster).is_some()
        || Layout::of(view.cluster, view.observed).is_some_and(|layout| layout.excess() > 0)
}

/// The free machine to which a node moves.
pub fn room<'a>(view: &ClusterView<'a>) -> Result<&'a Room, Hindrance> {
    let observed = view.observed;
    let room = observed.external_state.room.as_ref();
    let room = room.filter(|room| room.keeps_spread).ok_or(Hindrance::NoRoom)?;
    let replace_after = view.cluster.spec.persistence.auto_replace_after.duration();
    if !room.keeps_volume && replace_after.unwrap_or_default().is_zero() {
        return Err(Hindrance::Spec(
            "delete one with its claim, since spec.persistence.autoReplaceAfter forbids that to the operator",
        ));
    }
    let last = observed.saved.last_move.as_ref().filter(|last| last.pod == room.pod);
    let is_recent = last
        .and_then(|last| last.at.as_ref())
        .is_some_and(|at| observed.since(at.0) < RETRY_AFTER);
    if is_recent && observed.saved.operation.kind != OperationKind::Move {
        return Err(Hindrance::RecentAttempt);
    }
    moves::deferral(view).map_or(Ok(room), |remedy| Err(Hindrance::Spec(remedy)))
}
