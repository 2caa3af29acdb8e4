//! An in-flight proposal: its share of the byte budgets, and the channel to the proposer.
//!
//! openraft bounds messages, not bytes: with 64 KiB entries its queues would hold gigabytes. So every proposal first
//! takes a [`Permit`] from its group's [`Budget`] and from its node's. The permit travels with the responder and is
//! released when openraft is done with the entry, not when the caller stops waiting: a dropped future still has its
//! bytes in the log's queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use openraft::raft::responder::Responder;
use tokio::sync::oneshot;

use crate::error::ConsensusError;
use crate::payload::GroupId;
use crate::raft::Types;

/// A limit on bytes in flight.
#[derive(Debug)]
pub(crate) struct Budget {
    bytes_max: usize,
    in_flight_bytes: AtomicUsize,
}

impl Budget {
    /// A budget of `bytes_max`, all of it free.
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            in_flight_bytes: AtomicUsize::new(0),
        })
    }

    /// The bytes currently reserved.
    pub(crate) fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes.load(Ordering::Relaxed)
    }

    fn take(self: &Arc<Self>, bytes: usize) -> Result<Reservation, usize> {
        let grow = |taken: usize| taken.checked_add(bytes).filter(|taken| *taken <= self.bytes_max);
        match self
            .in_flight_bytes
            .try_update(Ordering::AcqRel, Ordering::Relaxed, grow)
        {
            Ok(_) => Ok(Reservation {
                budget: self.clone(),
                bytes,
            }),
            Err(taken) => Err(taken),
        }
    }
}

#[derive(Debug)]
struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.in_flight_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

/// A share of both budgets, released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    _group: Reservation,
    _node: Reservation,
}

impl Permit {
    pub(crate) fn take(
        group: GroupId,
        group_budget: &Arc<Budget>,
        node_budget: &Arc<Budget>,
        bytes: usize,
    ) -> Result<Self, ConsensusError> {
        let throttled = |in_flight_bytes| ConsensusError::GroupThrottled {
            group,
            in_flight_bytes,
            bytes_max: group_budget.bytes_max,
        };
        let share = group_budget.take(bytes).map_err(throttled)?;
        let throttled = |in_flight_bytes| ConsensusError::NodeThrottled {
            in_flight_bytes,
            bytes_max: node_budget.bytes_max,
        };
        Ok(Self {
            _group: share,
            _node: node_budget.take(bytes).map_err(throttled)?,
        })
    }
}

/// The callback by which openraft completes a proposal.
pub(crate) struct ProposalResponder<T> {
    done: oneshot::Sender<T>,
    permit: Permit,
}

impl<T> ProposalResponder<T> {
    pub(crate) fn new(permit: Permit) -> (Self, oneshot::Receiver<T>) {
        let (done, outcome) = oneshot::channel();
        (Self { done, permit }, outcome)
    }
}

impl<T: Send + 'static> Responder<Types, T> for ProposalResponder<T> {
    fn on_complete(self, result: T) {
        drop(self.permit);
        // The caller may have stopped waiting; that does not affect the entry.
        let _ = self.done.send(result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permit(group: &Arc<Budget>, node: &Arc<Budget>, bytes: usize) -> Result<Permit, ConsensusError> {
        Permit::take(GroupId::Ring, group, node, bytes)
    }

    #[test]
    fn a_budget_is_full_at_its_limit_and_not_before() {
        let (group, node) = (Budget::new(100), Budget::new(150));
        let most = permit(&group, &node, 99).unwrap();
        let rest = permit(&group, &node, 1).unwrap();
        assert!(matches!(
            permit(&group, &node, 1),
            Err(ConsensusError::GroupThrottled {
                in_flight_bytes: 100,
                ..
            })
        ));
        let other = Budget::new(100);
        assert!(matches!(
            permit(&other, &node, 51),
            Err(ConsensusError::NodeThrottled {
                in_flight_bytes: 100,
                ..
            })
        ));
        assert_eq!(
            other.in_flight_bytes(),
            0,
            "a refusal by the node's budget releases the group's share"
        );
        let fits = permit(&other, &node, 50).unwrap();
        drop((most, rest, fits));
        assert_eq!(
            (group.in_flight_bytes(), node.in_flight_bytes(), other.in_flight_bytes()),
            (0, 0, 0)
        );
    }
}
