//! A leader's record of its requests to each member and their responses, kept by the network adapter.
//!
//! Two rules rest on this record, because the pinned openraft keeps neither:
//! - **A read is confirmed only by requests that were sent after it began** (ReadIndex). openraft credits an
//!   acknowledgement with the sending time of any later empty request that ends at the same entry, so a delayed one can
//!   confirm a leader that was deposed meanwhile.
//! - **A leader without a majority falls silent** (CheckQuorum). openraft then pauses its heartbeats but still retries
//!   entries and snapshots, and each retry renews a follower's lease. If only the responses are lost, that holds off
//!   the election for ever. So entries and snapshots go to a member only while heartbeats do, or while it responds
//!   or campaigns. A leader whose transfer has failed sends no heartbeats either, and must let a candidate catch up.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::raft::{StreamAppendError, StreamAppendResult};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::raft::{LeaderId, Membership, Types, Vote};

/// The record of one group.
#[derive(Debug)]
pub(crate) struct Contacts {
    /// A member without a heartbeat or a response for this long gets no new stream of entries and no snapshot.
    silence_max: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The number of reads that have begun. It orders reads and requests even if the clock stands still.
    reads: u64,
    /// The newest request that each member has accepted.
    accepted: BTreeMap<u64, Stamp>,
    /// The last heartbeat to each member, or response or pre-vote from it.
    active: BTreeMap<u64, Instant>,
}

/// The sender of a request, and the reads that began before it was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp {
    leader: LeaderId,
    reads: u64,
}

/// A read that has begun.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Read(u64);

impl Contacts {
    pub(crate) fn new(heartbeat: Duration) -> Self {
        Self {
            silence_max: heartbeat * 2,
            state: Mutex::default(),
        }
    }

    pub(crate) fn begin_read(&self) -> Read {
        let mut state = self.state.lock();
        state.reads += 1;
        Read(state.reads)
    }

    /// Whether a majority of each configuration has accepted a request that `leader` sent after `read` began.
    pub(crate) fn confirms(&self, read: Read, leader: LeaderId, membership: &Membership) -> bool {
        let state = self.state.lock();
        let has_confirmed = |voter: &&u64| {
            let stamp = state.accepted.get(voter);
            **voter == leader.node_id || stamp.is_some_and(|stamp| stamp.leader == leader && stamp.reads >= read.0)
        };
        let mut configurations = membership.get_joint_config().iter();
        configurations.all(|voters| voters.iter().filter(has_confirmed).count() * 2 > voters.len())
    }

    /// The stamp of a request that is about to be sent.
    pub(super) fn stamp(&self, vote: &Vote) -> Stamp {
        Stamp {
            leader: vote.leader_id,
            reads: self.state.lock().reads,
        }
    }

    /// Records the response to the request with this stamp. A member whose log conflicts has accepted the leader too.
    pub(super) fn on_response(&self, member: u64, stamp: Stamp, response: &StreamAppendResult<Types>) {
        self.mark_active(member);
        if !matches!(response, Err(StreamAppendError::HigherVote(_))) {
            let mut state = self.state.lock();
            let newest = state.accepted.entry(member).or_insert(stamp);
            *newest = stamp.max(*newest);
        }
    }

    pub(crate) fn mark_active(&self, member: u64) {
        self.state.lock().active.insert(member, Instant::now());
    }

    /// Whether a stream of entries or a snapshot to this member may begin.
    pub(super) fn is_active(&self, member: u64) -> bool {
        let last = self.state.lock().active.get(&member).copied();
        last.is_some_and(|last| last.elapsed() <= self.silence_max)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_read_needs_later_requests_of_its_own_term_in_both_configurations() {
        let contacts = Contacts::new(Duration::from_secs(1));
        let (vote, later_vote) = (Vote::new_committed(1, 1), Vote::new_committed(3, 1));
        let configurations = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 4, 5])];
        let joint = Membership::new(configurations, (1..=6).collect::<BTreeSet<u64>>()).unwrap();
        let before = contacts.stamp(&vote);
        let read = contacts.begin_read();
        let is_confirmed_after = |member, stamp, response| {
            contacts.on_response(member, stamp, &response);
            contacts.confirms(read, vote.leader_id, &joint)
        };
        let after = contacts.stamp(&vote);
        assert!(!is_confirmed_after(2, after, Ok(None)), "one configuration");
        assert!(!is_confirmed_after(6, after, Ok(None)), "a learner");
        assert!(!is_confirmed_after(4, before, Ok(None)), "an earlier request");
        let refusal = Err(StreamAppendError::HigherVote(later_vote));
        assert!(!is_confirmed_after(4, after, refusal), "a refusal");
        assert!(
            !is_confirmed_after(5, contacts.stamp(&later_vote), Ok(None)),
            "another term"
        );
        assert!(is_confirmed_after(4, after, Ok(None)));
    }
}
