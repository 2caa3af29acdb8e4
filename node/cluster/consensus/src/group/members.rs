//! Raft membership changes. A shard group's members are set once, at creation; only the ring's change later.
//!
//! A new leader refuses changes until it has committed an entry, so each change first waits for a read index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::impls::EmptyNode;

use super::{Group, Leadership};
use crate::error::ConsensusError;
use crate::state_machine::Machine;

/// The interval of a founder's pre-votes to members that may not have opened the group yet.
const PRE_VOTE_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of these pre-votes; openraft's own elections continue afterwards.
const PRE_VOTES_MAX: usize = 20;

/// A learner this close to the leader's last entry has caught up.
const CAUGHT_UP_ENTRIES: u64 = 8;

impl<M: Machine> Group<M> {
    /// Bootstraps the group with these voters, which must include this node. Does nothing if the group is
    /// already bootstrapped.
    ///
    /// A call by one voter is enough; the others learn of the group from the first leader. Several may call it
    /// with the same voters. A sole voter leads within milliseconds, before this returns. With several voters, a
    /// majority must have opened the group: this returns when an election has started, or after two seconds.
    pub async fn found(&self, voters: &BTreeSet<NodeId>) -> Result<(), ConsensusError> {
        let core = &self.core;
        let members: BTreeMap<u64, EmptyNode> = voters.iter().map(|node| (node.0, EmptyNode {})).collect();
        match core.raft.initialize(members).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => return Ok(()),
            Err(RaftError::APIError(source)) => return Err(core.members_refused(source)),
            Err(RaftError::Fatal(fatal)) => return Err(core.fatal(fatal)),
        }
        if voters.len() > 1 {
            return self.campaign_until_election().await;
        }
        core.elect().await?;
        let within = Duration::from_secs(10);
        let led = tokio::time::timeout(within, self.leadership().wait_for(|now| now.is_leader)).await;
        let timed_out = core.timed_out("election of the only voter", within);
        led.map_err(|_| timed_out)?.ok_or_else(|| core.stopped())?;
        Ok(())
    }

    /// openraft campaigns once when a group is bootstrapped, and again after its election timeout. Members open a group at
    /// different times and cannot vote before that. So the founder repeats a pre-vote, which is not disruptive, until a
    /// majority grants it, and then waits for the election.
    async fn campaign_until_election(&self) -> Result<(), ConsensusError> {
        let (core, mut leadership) = (&self.core, self.leadership());
        let mut term = u64::MAX;
        for _ in 0..PRE_VOTES_MAX {
            // In term 0 the founder is reported as leader although it was not elected.
            let election_started = |now: Leadership| now.term > term || now.term > 0 && now.leader.is_some();
            if let Ok(over) = tokio::time::timeout(PRE_VOTE_INTERVAL, leadership.wait_for(election_started)).await {
                return over.map(|_| ()).ok_or_else(|| core.stopped());
            }
            // openraft has campaigned in term 1.
            term = leadership.current().term.max(1);
            let pre_vote = core.raft.trigger().elect(true).await;
            pre_vote.map_err(|fatal| core.fatal(fatal))?;
        }
        Ok(())
    }

    /// Adds a learner and waits until it lags by at most eight entries.
    ///
    /// openraft's blocking mode is not used, because it can return for a learner whose log is still empty.
    pub async fn add_learner(&self, node: NodeId, within: Duration) -> Result<(), ConsensusError> {
        let core = &self.core;
        core.read_index().await?;
        let added = core.raft.add_learner(node.0, EmptyNode {}, false).await;
        added.map_err(|error| core.change_error(error))?;
        let mut metrics = core.raft.metrics();
        let caught_up = async {
            loop {
                let status = core.status();
                if !status.leadership.is_leader {
                    return Err(ConsensusError::NotLeader {
                        group: core.id,
                        leader: status.leadership.leader,
                    });
                }
                let matched = status.matched.get(&node).map_or(0, |matched| matched.0);
                if matched > 0 && matched + CAUGHT_UP_ENTRIES >= status.last.0 {
                    return Ok(());
                }
                if metrics.changed().await.is_err() {
                    return Err(core.stopped());
                }
            }
        };
        let timed_out = core.timed_out("catching up of the learner", within);
        tokio::time::timeout(within, caught_up).await.map_err(|_| timed_out)?
    }

    /// Makes these nodes, and no others, the voters; they must be members already. Former voters stay as learners.
    ///
    /// Errors: `Rejected` when this node is not in `voters`. openraft lets a leader without a vote continue, and panics
    /// at its next change of members: such a leader must transfer leadership first.
    pub async fn set_voters(&self, voters: &BTreeSet<NodeId>) -> Result<(), ConsensusError> {
        let core = &self.core;
        if !voters.contains(&core.node) {
            return Err(ConsensusError::OwnVote { group: core.id });
        }
        let voters: BTreeSet<u64> = voters.iter().map(|node| node.0).collect();
        core.read_index().await?;
        let changed = core.raft.change_membership(voters, true).await;
        changed.map(|_| ()).map_err(|error| core.change_error(error))
    }

    /// Removes a learner.
    pub async fn remove_learner(&self, node: NodeId) -> Result<(), ConsensusError> {
        let core = &self.core;
        let change = openraft::ChangeMembers::RemoveNodes(BTreeSet::from([node.0]));
        core.read_index().await?;
        let changed = core.raft.change_membership(change, false).await;
        changed.map(|_| ()).map_err(|error| core.change_error(error))
    }
}
