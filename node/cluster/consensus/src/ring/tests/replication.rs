//! Tests of the ring as a replicated state machine: command results and restarts.

use super::*;

#[test]
fn the_latest_results_are_kept_by_log_index() {
    let (mut machine, _view) = RingMachine::new();
    let results = machine.results();
    let tick = || Payload::new(RingCommand::new(START, Body::Tick).encode());
    let mut apply = |index: u64, payload| {
        let at = AppliedPosition {
            index: LogIndex(index),
            term: 1,
            is_own: false,
        };
        machine.apply(at, payload).unwrap()
    };
    let refused = Payload::new(RingCommand::new(START, Body::RemoveNode(NodeId(1))).encode());
    assert_eq!(apply(2, tick()), Ok(RingChange::Done));
    assert_eq!(apply(5, refused), Err(RingCommandError::NotFounded));
    assert_eq!(results.at(LogIndex(2)), Some(Ok(RingChange::Done)));
    assert_eq!(results.at(LogIndex(5)), Some(Err(RingCommandError::NotFounded)));
    assert_eq!(results.at(LogIndex(3)), None, "a leader's blank entry has no result");
    for index in 6..6 + RESULTS_MAX as u64 - 1 {
        apply(index, tick()).unwrap();
    }
    assert_eq!(
        (results.at(LogIndex(2)), results.at(LogIndex(5)).is_some()),
        (None, true)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ring_is_replicated_and_survives_a_restart() {
    let network = MemoryNetwork::new();
    let start = |vfs| Node::start(1, vfs, &network);
    let node = start(SimVfs::new(1));
    let (machine, view) = RingMachine::new();
    let ring = node.groups.open(GroupId::Ring, machine).await.unwrap();
    ring.found(&BTreeSet::from([node.id])).await.unwrap();
    let propose = async |body| {
        let payload = Payload::new(RingCommand::new(START, body).encode());
        ring.propose(payload).await.unwrap()
    };
    let founding = Body::Bootstrap {
        cluster: CLUSTER,
        nodes: vec![super::node(1)],
        shards: shards(2, 1, &[1]),
    };
    let (index, result) = propose(founding.clone()).await;
    assert_eq!(result, Ok(RingChange::Done));
    assert!(
        view.borrow().applied >= index,
        "readers see the change before the proposal returns"
    );
    assert_eq!(view.borrow().state.cluster, CLUSTER);
    ring.snapshot_and_purge(index, TIMEOUT).await.unwrap();
    let (_, result) = propose(Body::PutNode(super::node(2))).await;
    assert_eq!(result, Ok(RingChange::Done));
    let digest = view.borrow().state.digest();

    let node = start(node.stop().await);
    let (machine, view) = RingMachine::new();
    let ring = node.groups.open(GroupId::Ring, machine).await.unwrap();
    ring.wait_recovered(TIMEOUT).await.unwrap();
    assert_eq!(view.borrow().state.digest(), digest);
    let payload = Payload::new(RingCommand::new(START, founding).encode());
    assert_eq!(ring.propose(payload).await.unwrap().1, Ok(RingChange::AlreadyDone));
    node.stop().await;
}
