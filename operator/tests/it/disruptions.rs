//! Tests of when a node may be stopped: by a machine drain, by a restart and by hibernation.

use crds::cluster::status::OperationKind;
use vivace_operator::admin::{MemberState, RingView, Role};
use vivace_operator::objects::Evictions;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::disruption_budget::evictions;
use vivace_operator::plan::{ClusterView, PlannedAction, decide};

use crate::sim::converged;

fn ring(observed: &mut ObservedCluster) -> &mut RingView {
    let mut views = observed.nodes.values_mut().filter_map(|node| node.view.as_mut());
    views.find(|view| view.has_quorum).unwrap()
}

fn delete_claims(observed: &mut ObservedCluster) {
    observed
        .claims
        .values_mut()
        .for_each(|claim| claim.is_terminating = true);
}

#[test]
fn ready_pods_are_not_evicted_while_a_vote_or_a_copy_is_missing() {
    let (cluster, hashes, healthy) = converged();
    let after = |fault: fn(&mut ObservedCluster)| {
        let mut observed = healthy.clone();
        fault(&mut observed);
        let decision = decide(&cluster, &observed, &hashes);
        evictions(&ClusterView::new(&cluster, &observed, &hashes), &decision)
    };
    assert_eq!(after(|_| ()), Evictions::OneAtATime);
    let faults: [fn(&mut ObservedCluster); 8] = [
        |observed| ring(observed).members[1].reachable = false,
        |observed| ring(observed).members[1].shards_behind = 1,
        |observed| ring(observed).members[1].state = MemberState::Lost,
        |observed| ring(observed).members[1].incarnation = "another".to_owned(),
        |observed| {
            ring(observed).members[1..]
                .iter_mut()
                .for_each(|member| member.role = Role::Learner)
        },
        |observed| ring(observed).shards.under_replicated = 1,
        |observed| observed.nodes.clear(),
        delete_claims,
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        assert_eq!(after(fault), Evictions::None, "fault {number}");
    }
}

#[test]
fn a_deleted_claim_stops_a_begun_restart_unless_the_node_is_replicated() {
    for (copies, waits) in [(1, true), (2, true), (3, false)] {
        let (mut cluster, mut hashes, mut observed) = converged();
        cluster.replication_factor = copies;
        hashes.values_mut().for_each(|hash| hash.push('x'));
        observed.saved = decide(&cluster, &observed, &hashes).saved;
        assert_eq!(observed.saved.operation.kind, OperationKind::Restart);
        delete_claims(&mut observed);
        let decision = decide(&cluster, &observed, &hashes);
        assert_eq!(decision.action.is_none(), waits, "{copies} copies");
        observed.saved = decision.saved;
        let stall = decide(&cluster, &observed, &hashes).stalled;
        assert_eq!(stall.map(|stall| stall.reason), waits.then_some("ClaimDeleted"));
    }
}

#[test]
fn hibernation_is_recorded_by_a_running_node_and_waits_for_deleted_claims() {
    let (mut cluster, hashes, mut observed) = converged();
    cluster.spec.hibernated = true;
    let (running, node) = observed.nodes.pop_last().unwrap();
    observed.nodes = [(running.clone(), node)].into();
    let Some(PlannedAction::Hibernate { recorders, .. }) = decide(&cluster, &observed, &hashes).action else {
        panic!("the cluster does not hibernate");
    };
    assert_eq!(recorders, Some(vec![running; 3]));

    let (_, _, mut observed) = converged();
    delete_claims(&mut observed);
    let decision = decide(&cluster, &observed, &hashes);
    assert_eq!(
        (decision.action, decision.stalled.unwrap().reason),
        (None, "ClaimDeleted")
    );
}
