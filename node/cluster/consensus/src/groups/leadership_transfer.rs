//! Raft leader election and failover: which member starts an election when the leader falls silent, and when.
//!
//! openraft waits for the leader's lease to end and then for a random timeout, which keeps followers from competing:
//! 4.5 to 6 s in all with [`Timing::default`]. Here followers are staggered instead: the first campaigns when the lease
//! ends, the next one [`CANDIDATE_DELAY`] later. openraft's own timeouts remain as a fallback.
//!
//! Invariants: a member first requests a pre-vote, which members refuse if they have heard from the leader within its
//! lease. A slow disk does not silence a leader, because heartbeats need no sync. Each group is checked on its
//! own, because a check waits for as long as the group's state machine is behind with a full queue.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::type_config::alias::InstantOf;
use openraft::{Instant as _, ServerState};
use tokio::time::{MissedTickBehavior, interval_at};

use super::Groups;
use crate::group::Core;
use crate::log_store::group_key;
use crate::payload::GroupId;
use crate::raft::{Timing, Types};

type Instant = InstantOf<Types>;

/// The delay between successive candidates: a vote is two messages and a sync, whose p99 is 10 to 60 ms.
const CANDIDATE_DELAY: Duration = Duration::from_millis(200);

impl Groups {
    /// Starts elections soon after a leader falls silent. Never returns.
    pub(super) async fn replace_silent_leaders(&self) {
        let (mut watched, mut watches) = (BTreeSet::new(), FuturesUnordered::new());
        // A group that is opened meanwhile has a whole lease before its first deadline.
        let period = self.inner.options.timing.election_min;
        let mut discovery = interval_at(tokio::time::Instant::now() + period, period);
        discovery.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some(closed) = watches.next() => {
                    watched.remove(&closed);
                }
                _ = discovery.tick() => {
                    let opened = self.cores().into_iter().filter(|core| watched.insert(core.id));
                    watches.extend(opened.map(|core| self.watch_leader(core.id)));
                }
            }
        }
    }

    /// Checks one group at each of its deadlines, and returns its id when it is closed.
    async fn watch_leader(&self, id: GroupId) -> GroupId {
        while let Ok(core) = self.open_core(id) {
            let next = core.campaign_if_silent(self.inner.options.timing).await;
            drop(core);
            tokio::time::sleep(next.saturating_duration_since(Instant::now())).await;
        }
        id
    }
}

impl Core {
    /// Campaigns if the leader is silent and this member's election deadline has passed. Returns when to check again.
    async fn campaign_if_silent(&self, timing: Timing) -> Instant {
        let (me, salt, lease) = (
            self.node.0,
            group_key(self.id).map_or(0, |key| key.0),
            timing.election_max,
        );
        let deadline = self.raft.with_raft_state(move |state| {
            let vote = state.vote_ref();
            let voters = state.membership_state.effective().membership().voter_ids();
            let position = succession_rank(voters, vote.leader_id.node_id, me, salt)?;
            let follows = vote.committed && state.server_state == ServerState::Follower;
            follows.then_some(state.vote_last_modified()? + lease + CANDIDATE_DELAY * position)
        });
        let now = Instant::now();
        match deadline.await.ok().flatten() {
            Some(deadline) if deadline > now => deadline,
            Some(_) if self.may_campaign() => {
                // Fails only if the group has stopped. Without a majority this repeats at the heartbeat interval.
                let _ = self.raft.trigger().elect(true).await;
                now + timing.heartbeat
            }
            _ => now + lease,
        }
    }
}

/// How many voters campaign before `me`; `None` for a non-voter. The order differs between groups, so that one node's
/// leaderships are spread over the others.
fn succession_rank(voters: impl Iterator<Item = u64>, leader: u64, me: u64, salt: u64) -> Option<u32> {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15; // Knuth's multiplicative hash
    let rank = |node: u64| ((node ^ salt).wrapping_mul(ODD), node);
    let successors: Vec<u64> = voters.filter(|node| *node != leader).collect();
    let before = successors.iter().filter(|node| rank(**node) < rank(me)).count();
    successors
        .contains(&me)
        .then(|| u32::try_from(before).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successors_have_distinct_ranks_that_vary_by_group() {
        let position = |me, salt| succession_rank([1, 2, 3].into_iter(), 2, me, salt);
        let mut first = [0, 0];
        for salt in 0..100 {
            let positions = [position(1, salt), position(3, salt)];
            assert!(
                positions == [Some(0), Some(1)] || positions == [Some(1), Some(0)],
                "{positions:?}"
            );
            first[usize::from(positions[1] == Some(0))] += 1;
        }
        assert!(first.iter().all(|count| *count > 20), "{first:?}");
        assert_eq!(
            (position(2, 0), position(4, 0)),
            (None, None),
            "the leader and a non-voter have no rank"
        );
    }
}
