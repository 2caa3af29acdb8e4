//! The conditions `QuorumHealthy` and `ReplicationHealthy`, from the view of the ring's leader. Pure.

use super::{Conditions, UNSEEN};
use crate::admin::{Member, MemberState, RingView};
use crate::cluster::Cluster;
use crate::plan::ClusterView;

pub(super) fn raft_conditions(conditions: &mut Conditions<'_>, view: &ClusterView<'_>) {
    let cluster = view.cluster;
    if cluster.is_single {
        let message = "a standalone node needs no quorum";
        conditions.set("QuorumHealthy", true, "SingleNode", message);
        conditions.set("ReplicationHealthy", true, "SingleNode", "one copy is wanted");
        return;
    }
    if let Some(why) = view.ring_unknown_reason() {
        let message = format!("{why}; status.raft and status.ring are as they were seen last");
        conditions.set_unknown("QuorumHealthy", UNSEEN, message);
        conditions.set_unknown("ReplicationHealthy", UNSEEN, why);
        return;
    }
    let Some(ring) = view.ring() else {
        if !view.observed.saved.bootstrapped {
            // No quorum existed yet, so none was lost.
            conditions.set(
                "QuorumHealthy",
                false,
                "Bootstrapping",
                "the nodes have not formed their ring yet",
            );
            conditions.set_unknown("ReplicationHealthy", "Bootstrapping", "there are no shards yet");
            return;
        }
        conditions.set("QuorumHealthy", false, "NoLeader", "no leader has a quorum");
        conditions.set_unknown(
            "ReplicationHealthy",
            "NoLeader",
            "only a leader reports the state of the shards",
        );
        return;
    };
    match view.voters().find(|voter| !voter.is_caught_up()) {
        Some(voter) => conditions.set(
            "QuorumHealthy",
            false,
            "VoterDown",
            format!("{} is unreachable or lags", voter.pod),
        ),
        None => {
            let message = format!(
                "{} of {} voters are reachable and caught up",
                view.voters().count(),
                cluster.voters
            );
            conditions.set("QuorumHealthy", true, "AllVotersCaughtUp", message);
        }
    }
    replication(conditions, cluster, ring);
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
        conditions.set("ReplicationHealthy", false, "CopiesMissing", message);
    } else if holders < wanted as usize {
        // A new ring, or one that has lost nodes permanently, has no more copies than nodes.
        let message = format!("{holders} nodes hold shards, and {wanted} copies are wanted");
        conditions.set("ReplicationHealthy", false, "CopiesMissing", message);
    } else {
        let message = format!("{} shards have {wanted} copies each", shards.total);
        conditions.set("ReplicationHealthy", true, "AllCopies", message);
    }
}
