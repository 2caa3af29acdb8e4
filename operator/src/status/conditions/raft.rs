//! The conditions `QuorumHealthy` and `ReplicationHealthy`, from the view of the ring's leader. Pure.

use std::time::Duration;

use crds::ConditionType;
use crds::cluster::status::OperationKind;

use super::{Conditions, UNSEEN};
use crate::admin::{Member, MemberState, RingView};
use crate::cluster::Cluster;
use crate::plan::{ClusterView, Decision};

/// A node that is down for longer than this in one step of its restart counts as failed.
const RESTART_MAX: Duration = Duration::from_secs(300);
/// The reason during a planned restart, which raises neither a warning nor an alert.
const RESTARTING: &str = "Restarting";

/// A standalone node has neither condition.
pub(super) fn raft_conditions(conditions: &mut Conditions<'_>, view: &ClusterView<'_>, decision: &Decision) {
    let cluster = view.cluster;
    if cluster.is_single {
        return;
    }
    let restarting = restarting_pod(view, decision);
    if let Some(why) = view.ring_unknown_reason() {
        let message = format!("{why}; status.raft and status.ring are as they were seen last");
        conditions.set_unknown(ConditionType::QuorumHealthy, UNSEEN, message);
        conditions.set_unknown(ConditionType::ReplicationHealthy, UNSEEN, why);
        return;
    }
    let Some(ring) = view.ring() else {
        if !view.observed.saved.bootstrapped {
            // No quorum existed yet, so none was lost.
            conditions.set(
                ConditionType::QuorumHealthy,
                false,
                "Bootstrapping",
                "the nodes have not formed their ring yet",
            );
            conditions.set_unknown(
                ConditionType::ReplicationHealthy,
                "Bootstrapping",
                "there are no shards yet",
            );
            return;
        }
        // A standalone node that becomes the first member of a ring had no quorum to lose.
        let is_converted = view.was_standalone() && decision.stalled.is_none();
        let is_only_voter = wanted_voters(cluster) == 1 || view.slots().len() == 1;
        let (reason, message) = match restarting {
            _ if is_converted => (RESTARTING, "the node restarts as the first member of a ring".to_owned()),
            Some(pod) if is_only_voter => (RESTARTING, format!("{pod} has the only vote, and restarts as planned")),
            _ => (
                "NoLeader",
                "no leader has a quorum: bring a majority of the voters back".to_owned(),
            ),
        };
        conditions.set(ConditionType::QuorumHealthy, false, reason, message);
        conditions.set_unknown(
            ConditionType::ReplicationHealthy,
            reason,
            "only a leader reports the state of the shards",
        );
        return;
    };
    let (is_healthy, reason, message) = quorum(view, restarting);
    conditions.set(ConditionType::QuorumHealthy, is_healthy, reason, message);
    replication(conditions, cluster, ring);
}

/// The pod that the operator restarts now, unless that takes too long.
fn restarting_pod<'a>(view: &ClusterView<'_>, decision: &'a Decision) -> Option<&'a str> {
    let operation = &decision.saved.operation;
    let is_restart = matches!(
        operation.kind,
        OperationKind::Restart | OperationKind::Upgrade | OperationKind::Move
    );
    let is_on_time = decision.stalled.is_none() && view.observed.step_age() < RESTART_MAX;
    operation.target.as_deref().filter(|_| is_restart && is_on_time)
}

/// Without `spec.raft.voters` the nodes choose the number, and need no more than three.
fn wanted_voters(cluster: &Cluster) -> u32 {
    match cluster.spec.raft.voters {
        Some(_) => cluster.voters,
        None => cluster.voters.min(3),
    }
}

/// Status, reason and message of `QuorumHealthy` in a ring that has a leader.
fn quorum(view: &ClusterView<'_>, restarting: Option<&str>) -> (bool, &'static str, String) {
    let down = Vec::from_iter(view.voters().filter(|voter| !voter.is_caught_up()));
    let voters = view.voters().count();
    let wanted = wanted_voters(view.cluster) as usize;
    if let Some(voter) = down.iter().find(|voter| Some(voter.pod.as_str()) != restarting) {
        (
            false,
            "VoterDown",
            format!("{} is unreachable or lags: bring it back", voter.pod),
        )
    } else if let Some(voter) = down.first() {
        (
            false,
            RESTARTING,
            format!("{} restarts as planned, and the other voters have a quorum", voter.pod),
        )
    } else if voters < wanted {
        (
            false,
            "VotersJoining",
            format!("the ring has {voters} of {wanted} voters: wait until more nodes have joined"),
        )
    } else {
        (
            true,
            "AllVotersCaughtUp",
            format!("{voters} of {voters} voters are reachable and caught up"),
        )
    }
}

/// Sets whether every shard has the desired number of replicas.
fn replication(conditions: &mut Conditions<'_>, cluster: &Cluster, ring: &RingView) {
    let shards = &ring.shards;
    let wanted = cluster.replication_factor;
    let holds = |member: &&Member| member.state == MemberState::Active && member.reachable && member.shards > 0;
    let holders = ring.members.iter().filter(holds).count();
    if shards.under_replicated + shards.unavailable > 0 {
        let message = format!(
            "of {} shards {} have fewer than {wanted} copies, and {} no majority of them",
            shards.total, shards.under_replicated, shards.unavailable
        );
        conditions.set(ConditionType::ReplicationHealthy, false, "CopiesMissing", message);
    } else if holders < wanted as usize {
        // A new ring, or one that has lost nodes permanently, has no more copies than nodes.
        let message = format!("{holders} nodes hold shards, and {wanted} copies are wanted");
        conditions.set(ConditionType::ReplicationHealthy, false, "CopiesMissing", message);
    } else {
        let message = format!("{} shards have {wanted} copies each", shards.total);
        conditions.set(ConditionType::ReplicationHealthy, true, "AllCopies", message);
    }
}
