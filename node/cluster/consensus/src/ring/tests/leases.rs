//! Tests of leases, fencing tokens and the ring time that expires them.

use super::*;

#[test]
fn a_lease_has_one_holder_and_fences_the_previous_one() {
    let mut state = founded();
    let acquire = |holder| Body::AcquireLease {
        lease: Arc::from("compaction/a"),
        holder: NodeId(holder),
        duration_nanos: 30 * SECOND,
    };
    let RingChange::Leased(first) = apply(&mut state, acquire(1)).unwrap() else {
        panic!("no lease")
    };
    let held = RingCommandError::LeaseHeld {
        lease: Arc::from("compaction/a"),
        holder: Some(NodeId(1)),
    };
    assert_eq!(apply(&mut state, acquire(2)), Err(held));
    let RingChange::Leased(renewed) = apply(&mut state, acquire(1)).unwrap() else {
        panic!("no lease")
    };
    assert_eq!(renewed.fence, first.fence);
    // The lease expires.
    state.apply(RingCommand::new(START + 31 * SECOND, Body::Tick)).unwrap();
    let RingChange::Leased(second) = apply(&mut state, acquire(2)).unwrap() else {
        panic!("no lease")
    };
    assert!(second.fence > first.fence);
    let release = |holder, fence| Body::ReleaseLease {
        lease: Arc::from("compaction/a"),
        holder: NodeId(holder),
        fence,
    };
    assert_eq!(apply(&mut state, release(1, first.fence)), Ok(RingChange::AlreadyDone));
    assert_eq!(apply(&mut state, release(2, first.fence)), Ok(RingChange::AlreadyDone));
    assert_eq!(apply(&mut state, release(2, second.fence)), Ok(RingChange::Done));
    let RingChange::Leased(third) = apply(&mut state, acquire(2)).unwrap() else {
        panic!("no lease")
    };
    assert!(third.fence > second.fence, "a fencing token is never reused");
}

#[test]
fn leases_are_bounded() {
    let mut state = founded();
    let acquire = |n: usize| Body::AcquireLease {
        lease: Arc::from(format!("job/{n}")),
        holder: NodeId(1),
        duration_nanos: SECOND,
    };
    for n in 0..LEASES_MAX {
        apply(&mut state, acquire(n)).unwrap();
    }
    assert!(matches!(
        apply(&mut state, acquire(LEASES_MAX)),
        Err(RingCommandError::LeaseHeld { holder: None, .. })
    ));
    let later = RingCommand::new(START + 2 * SECOND, acquire(LEASES_MAX));
    assert!(state.apply(later).is_ok(), "expired leases free capacity");
    assert_eq!(state.leases.iter().count(), 1);
}

#[test]
fn ring_time_never_goes_back_and_distrusts_jumps() {
    let mut state = founded();
    let mut stamp = |at: u64| {
        state.apply(RingCommand::new(at, Body::Tick)).unwrap();
        (state.clock.unix_nanos, state.clock.is_trusted())
    };
    assert_eq!(stamp(START + 10), (START + 10, true));
    assert_eq!(stamp(START), (START + 10, true), "a proposer whose clock is behind");
    let steady = START + 10 + JUMP_NANOS;
    assert_eq!(stamp(steady), (steady, true));
    let jumped = steady + JUMP_NANOS + 1;
    assert_eq!(stamp(jumped), (jumped, false));
    assert_eq!(stamp(jumped + JUMP_NANOS - 1), (jumped + JUMP_NANOS - 1, false));
    assert_eq!(
        stamp(jumped + JUMP_NANOS),
        (jumped + JUMP_NANOS, true),
        "trusted again after advancing steadily"
    );
    let lease = Body::AcquireLease {
        lease: "restart/7".into(),
        holder: NodeId(1),
        duration_nanos: 1,
    };
    apply(&mut state, lease).unwrap();
    apply(&mut state, Body::ResetClock { unix_nanos: START }).unwrap();
    assert_eq!((state.clock.unix_nanos, state.clock.is_trusted()), (START, false));
    assert_eq!(
        state.leases.iter().count(),
        0,
        "a reset ends leases, whose expiry was based on the wrong time"
    );
}
