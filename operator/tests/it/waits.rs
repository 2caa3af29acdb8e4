//! Tests of what the operator waits for, for how long, and what it says and does then.

use crds::cluster::placement::VolumePolicy;
use crds::cluster::status::{Operation, OperationKind};
use crds::cluster::storage::CredentialsMode;
use jiff::SignedDuration;
use vivace_operator::admin::{MemberState, Shard};
use vivace_operator::names;
use vivace_operator::observe::room::Room;
use vivace_operator::observe::state::ObservedCluster;
use vivace_operator::plan::{PlannedAction, decide};

use crate::fixture::Operator;
use crate::sim::converged;

/// The machine of a node that does not lead stops answering; its Node stays. Returns the node's pod.
fn silence_a_machine(observed: &mut ObservedCluster) -> String {
    let mut followers = observed
        .nodes
        .iter()
        .filter(|(_, node)| !node.view.as_ref().unwrap().has_quorum);
    let name = followers.next().unwrap().0.clone();
    observed.nodes.remove(&name);
    let members = observed
        .nodes
        .values_mut()
        .flat_map(|node| &mut node.view.as_mut().unwrap().members);
    members
        .filter(|member| member.pod == name)
        .for_each(|member| member.reachable = false);
    let pod = observed.pods.get_mut(&name).unwrap();
    (pod.is_ready, pod.down_since) = (false, Some(observed.now));
    name
}

#[test]
fn a_silent_machine_is_reported_at_the_deadline_and_replaced_only_on_request() {
    let (mut cluster, hashes, mut observed) = converged();
    let pod = silence_a_machine(&mut observed);
    observed.saved = decide(&cluster, &observed, &hashes).saved;
    observed.now += SignedDuration::from_mins(9);
    assert_eq!(decide(&cluster, &observed, &hashes).stalled, None);
    observed.now += SignedDuration::from_mins(2);
    let decision = decide(&cluster, &observed, &hashes);
    assert_eq!(
        (decision.saved.operation.kind, decision.action),
        (OperationKind::None, None)
    );
    let message = decision.stalled.unwrap().message;
    for remedy in [
        format!("kubectl delete node machine-of-{pod}"),
        format!("force-remove={pod}"),
    ] {
        assert!(message.contains(&remedy), "{message}");
    }

    cluster.annotations.insert(names::FORCE_REMOVE.to_owned(), pod.clone());
    observed.saved = decide(&cluster, &observed, &hashes).saved;
    let next = |observed: &ObservedCluster| decide(&cluster, observed, &hashes).action.unwrap();
    assert!(matches!(next(&observed), PlannedAction::DeleteClaim { .. }));
    observed.claims.get_mut(&names::claim(&pod)).unwrap().is_terminating = true;
    observed.pods.get_mut(&pod).unwrap().is_terminating = true;
    assert!(matches!(next(&observed), PlannedAction::ForceDeletePod { .. }));
}

#[test]
fn a_forgotten_force_remove_spares_a_restarting_node_and_is_cleared() {
    let (mut cluster, hashes, healthy) = converged();
    let mut observed = healthy.clone();
    let pod = silence_a_machine(&mut observed);
    cluster.annotations.insert(names::FORCE_REMOVE.to_owned(), pod.clone());
    observed.now += SignedDuration::from_secs(50);
    assert_eq!(
        decide(&cluster, &observed, &hashes).saved.operation,
        Operation::default()
    );
    assert_eq!(
        decide(&cluster, &healthy, &hashes).action,
        Some(PlannedAction::ClearForceRemove { pod })
    );
}

#[test]
fn a_new_spec_restarts_the_deadline() {
    let (cluster, hashes, mut observed) = converged();
    silence_a_machine(&mut observed);
    observed.saved.progressed_at = Some(observed.now - SignedDuration::from_hours(1));
    for is_spec_new in [false, true] {
        observed.is_spec_new = is_spec_new;
        assert_eq!(decide(&cluster, &observed, &hashes).stalled.is_none(), is_spec_new);
    }
}

#[test]
fn a_restart_does_not_wait_for_copies_that_the_spec_no_longer_wants() {
    let (cluster, mut hashes, mut observed) = converged();
    hashes.values_mut().for_each(|hash| hash.push('x'));
    for (live, kind) in [(3, OperationKind::Restart), (2, OperationKind::None)] {
        for view in observed.nodes.values_mut().filter_map(|node| node.view.as_mut()) {
            let (id, want, owners) = (0, 5, vec![String::new(); 3]);
            (view.shards.under_replicated, view.shards.worst) = (1, vec![Shard { id, live, want, owners }]);
        }
        assert_eq!(decide(&cluster, &observed, &hashes).saved.operation.kind, kind);
    }
}

#[test]
fn an_eviction_that_a_surplus_pod_prevents_yields_to_the_scale_down() {
    let (cluster, mut hashes, mut observed) = converged();
    hashes.values_mut().for_each(|hash| hash.push('x'));
    observed.saved = decide(&cluster, &observed, &hashes).saved;
    assert_eq!(observed.saved.operation.kind, OperationKind::Restart);
    *observed.saved.groups.values_mut().next().unwrap() += 1;
    for kind in [OperationKind::None, OperationKind::ScaleDown] {
        observed.saved = decide(&cluster, &observed, &hashes).saved;
        assert_eq!(observed.saved.operation.kind, kind);
    }
}

#[test]
fn a_surplus_pod_is_deleted_while_its_stateful_set_cannot_create_another() {
    let (cluster, hashes, mut observed) = converged();
    let mut surplus = observed.pods.values().next().unwrap().clone();
    let pod = "main-node-9".to_owned();
    surplus.uid = "surplus".to_owned();
    observed.pods.insert(pod.clone(), surplus);
    observed.saved.operation = Operation {
        kind: OperationKind::ScaleDown,
        target: Some(pod.clone()),
        ..Operation::default()
    };
    assert_eq!(decide(&cluster, &observed, &hashes).action, None);
    observed.sets.values_mut().next().unwrap().refusal = Some("exceeded quota".to_owned());
    let uid = "surplus".to_owned();
    assert_eq!(
        decide(&cluster, &observed, &hashes).action,
        Some(PlannedAction::DeletePod { pod, uid })
    );
}

#[test]
fn a_cluster_is_not_settled_while_a_stray_drain_is_cancelled() {
    let (cluster, hashes, mut observed) = converged();
    for node in observed.nodes.values_mut() {
        let members = &mut node.view.as_mut().unwrap().members;
        members
            .iter_mut()
            .take(1)
            .for_each(|member| member.state = MemberState::Leaving);
    }
    let decision = decide(&cluster, &observed, &hashes);
    assert!(matches!(decision.action, Some(PlannedAction::SendCommand { .. })));
    assert!(decision.is_due);
}

#[tokio::test]
async fn a_failed_handshake_is_not_blamed_on_the_network() {
    let mut operator = Operator::new().await;
    operator.observed.nodes.clear();
    for (is_distrusted, cause) in [(false, "NetworkPolicies"), (true, "Secret main-peer-tls")] {
        operator.observed.is_distrusted = is_distrusted;
        operator.reconcile().await;
        let message = operator.condition("Ready").message;
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn a_retained_volume_stalls_only_the_scale_up() {
    let (mut cluster, hashes, mut observed) = converged();
    let (group, pods) = observed.saved.groups.iter().min_by_key(|(_, pods)| **pods).unwrap();
    let claim = names::claim(&names::pod("main", group, *pods));
    let mut kept = observed.claims.values().next().unwrap().clone();
    kept.retired = Some("7".to_owned());
    observed.claims.insert(claim.clone(), kept);
    cluster.replicas += 1;
    cluster.spec.persistence.when_scaled = VolumePolicy::Retain;
    let decision = decide(&cluster, &observed, &hashes);
    let stall = decision.stalled.unwrap();
    assert!(
        stall.message.contains(&format!("kubectl delete pvc {claim}")),
        "{}",
        stall.message
    );
    assert_eq!(decision.saved.operation, Operation::default());
    // The operation continues once the volume may be deleted.
    cluster.spec.persistence.when_scaled = VolumePolicy::Delete;
    let decision = decide(&cluster, &observed, &hashes);
    assert_eq!(decision.saved.operation.kind, OperationKind::ScaleUp);
}

#[test]
fn a_node_that_joined_on_a_retired_claim_is_scaled_down_although_its_pod_stays_ready() {
    let (cluster, hashes, mut observed) = converged();
    let (group, pods) = observed.saved.groups.first_key_value().unwrap();
    let (group, pods) = (group.clone(), *pods);
    let (first, last) = (names::pod("main", &group, 0), names::pod("main", &group, pods));
    let mut claim = observed.claims[&names::claim(&first)].clone();
    claim.retired = Some(String::new());
    observed.claims.insert(names::claim(&last), claim);
    observed.pods.insert(last.clone(), observed.pods[&first].clone());
    observed.sets.get_mut(&names::set("main", &group)).unwrap().replicas += 1;
    observed.saved.groups.insert(group, pods + 1);
    // The ring no longer lists the member.
    observed.saved.operation = Operation {
        kind: OperationKind::ScaleDown,
        target: Some(last),
        target_id: Some("77".to_owned()),
        ..Operation::default()
    };
    let shrinks = (0..5).any(|_| {
        let decision = decide(&cluster, &observed, &hashes);
        observed.saved = decision.saved;
        if let Some(PlannedAction::RetireClaim { claim, member, .. }) = &decision.action {
            observed.claims.get_mut(claim).unwrap().retired = member.map(|id| id.to_string());
        }
        matches!(decision.action, Some(PlannedAction::ShrinkSet { pods: left, .. }) if left == pods)
    });
    assert!(shrinks, "{:?}", observed.saved.operation);
}

#[test]
fn a_surplus_pod_is_called_terminating_only_if_it_is() {
    let (cluster, hashes, mut observed) = converged();
    let (group, pods) = observed.saved.groups.first_key_value().unwrap();
    let (first, last) = (names::pod("main", group, 0), names::pod("main", group, *pods));
    observed.pods.insert(last.clone(), observed.pods[&first].clone());
    observed.saved.operation = Operation {
        kind: OperationKind::ScaleDown,
        target: Some(last.clone()),
        ..Operation::default()
    };
    for (is_terminating, expected) in [(false, "has not deleted"), (true, "is terminating")] {
        let pod = observed.pods.get_mut(&last).unwrap();
        (pod.is_ready, pod.is_terminating) = (false, is_terminating);
        let message = decide(&cluster, &observed, &hashes).message;
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn pods_without_an_ip_are_not_polled_frequently() {
    let (cluster, hashes, mut observed) = converged();
    let pod = observed.pods.values_mut().next().unwrap();
    pod.is_ready = false;
    let without_address = decide(&cluster, &observed, &hashes).requeue_after;
    let pod = observed.pods.values_mut().next().unwrap();
    pod.ip = Some("192.0.2.1".to_owned());
    let with_address = decide(&cluster, &observed, &hashes).requeue_after;
    assert!(with_address < without_address, "{with_address:?}, {without_address:?}");
}

#[test]
fn a_node_leaves_its_volume_on_a_drained_machine_only_with_room_and_complete_copies() {
    for (has_room, keeps_spread, shards_behind, minutes, moves) in [
        (true, true, 0, 31, true),
        (true, false, 0, 31, false),
        (true, true, 0, 29, false),
        (false, true, 0, 31, false),
        (true, true, 1, 31, false),
    ] {
        let (mut cluster, hashes, mut observed) = converged();
        cluster.spec.persistence.auto_replace_after = crds::Period::new("30m");
        let pod = silence_a_machine(&mut observed);
        observed.pods.get_mut(&pod).unwrap().machine = None;
        observed.external_state.room = has_room.then(|| Room {
            pod,
            machine: "new".to_owned(),
            keeps_volume: false,
            keeps_spread,
        });
        let members = observed
            .nodes
            .values_mut()
            .flat_map(|node| &mut node.view.as_mut().unwrap().members);
        members.for_each(|member| member.shards_behind = shards_behind);
        observed.saved = decide(&cluster, &observed, &hashes).saved;
        observed.now += SignedDuration::from_mins(minutes);
        observed.saved = decide(&cluster, &observed, &hashes).saved;
        let action = decide(&cluster, &observed, &hashes).action;
        assert_eq!(
            matches!(action, Some(PlannedAction::DeleteClaim { .. })),
            moves,
            "{has_room} {keeps_spread} {shards_behind} {minutes}"
        );
    }
}

#[test]
fn a_pod_without_its_cloud_identity_is_created_again_after_two_minutes() {
    for (mode, minutes, is_recreated) in [
        (CredentialsMode::PodIdentity, 2, true),
        (CredentialsMode::PodIdentity, 1, false),
        (CredentialsMode::Static, 2, false),
    ] {
        let (mut cluster, hashes, mut observed) = converged();
        cluster.spec.storage.credentials.get_or_insert_default().mode = mode;
        let pod = silence_a_machine(&mut observed);
        observed.pods.get_mut(&pod).unwrap().failure_message =
            Some("object store: cannot write x: there are no credentials".to_owned());
        observed.now += SignedDuration::from_mins(minutes);
        let action = decide(&cluster, &observed, &hashes).action;
        assert_eq!(matches!(action, Some(PlannedAction::DeletePod { .. })), is_recreated);
    }
}
