//! Property tests: random commands keep the ring's invariants, and corrupt input never panics.

use super::*;

/// Commands of every kind, most of them valid.
fn body() -> impl Strategy<Value = Body> {
    let ids = || 1..6u64;
    let members = proptest::collection::btree_set(1..6u64, 1..4).prop_map(|set| set.into_iter().collect::<Vec<_>>());
    let flush = (0..4u32, 1..4u64, 0..6u64, 0..4u64).prop_map(|(shard, generation, from, length)| {
        Body::Catalog(catalog::Command::AddBlock {
            group: key(shard, generation),
            from: LogIndex(from),
            to: LogIndex(from + length),
            object: None,
            records: Vec::new(),
        })
    });
    let delete = ids().prop_map(|id| {
        let ids = vec![BlockId(u128::from(id))];
        Body::Catalog(catalog::Command::Delete {
            ids,
            reason: catalog::DeleteReason::Operator,
        })
    });
    prop_oneof![
        Just(Body::Tick),
        Just(bootstrap()),
        (ids(), 1..3u32).prop_map(|(id, feature_level)| Body::PutNode(NodeRecord {
            feature_level,
            ..node(id)
        })),
        ids().prop_map(|id| Body::RemoveNode(NodeId(id))),
        (0..6u64, 0..3u32, 1..5u64, members).prop_map(|(epoch, power, generation, members)| Body::SetShardMap {
            epoch,
            shards: shards(1 << power, generation, &members),
        }),
        (0..4u32, 1..4u64, 0..6u64).prop_map(|(shard, generation, last)| Body::Seal {
            key: key(shard, generation),
            last: LogIndex(last),
        }),
        (0..4u32, 1..4u64).prop_map(|(shard, generation)| Body::Retire(key(shard, generation))),
        (0..4u32, 1..4u64).prop_map(|(shard, generation)| Body::Abandon(key(shard, generation))),
        (0..3u8, any::<u8>()).prop_map(|(tenant, setting)| Body::PutTenant {
            tenant: TenantId::new(&format!("tenant-{tenant}")).unwrap(),
            settings: Bytes::copy_from_slice(&[setting]),
        }),
        (0..3u8).prop_map(|tenant| Body::RemoveTenant(TenantId::new(&format!("tenant-{tenant}")).unwrap())),
        (0..3u8, ids(), 0..100u64).prop_map(|(lease, holder, seconds)| Body::AcquireLease {
            lease: Arc::from(format!("job/{lease}")),
            holder: NodeId(holder),
            duration_nanos: seconds * SECOND,
        }),
        (0..3u8, ids(), 0..9u64).prop_map(|(lease, holder, fence)| Body::ReleaseLease {
            lease: Arc::from(format!("job/{lease}")),
            holder: NodeId(holder),
            fence,
        }),
        (0..4u32).prop_map(Body::RaiseFeatureLevel),
        (0..100u64).prop_map(|seconds| Body::ResetClock {
            unix_nanos: START + seconds * SECOND
        }),
        flush,
        delete,
    ]
}

fn command() -> impl Strategy<Value = RingCommand> {
    (0..10_000u64, body()).prop_map(|(seconds, body)| RingCommand::new(START + seconds * SECOND, body))
}

fn check_invariants(state: &RingState, fences: &BTreeMap<LeaseName, u64>) {
    if !state.is_bootstrapped() {
        return;
    }
    for hash in [0, 1, u64::MAX / 3, u64::MAX / 2, u64::MAX / 2 + 1, u64::MAX] {
        let owners = state
            .map
            .shards
            .values()
            .filter(|shard| shard.range.contains(hash))
            .count();
        assert_eq!(owners, 1, "hash {hash} has {owners} owners");
    }
    for (key, members) in state.map.live_generations() {
        assert!(state.catalog.view().watermark(key).is_some(), "{key} has no watermark");
        assert!(
            members.iter().all(|member| state.nodes.contains_key(member)),
            "a member of {key} is unknown"
        );
    }
    assert_eq!(
        state.catalog.view().watermarks().count(),
        state.map.live_generations().count()
    );
    for shard in state.map.shards.values() {
        assert!(
            !state.map.sealed.contains_key(&shard.key()),
            "{} is current and sealed",
            shard.key()
        );
    }
    for (name, lease) in state.leases.iter() {
        assert!(
            fences.get(name).is_none_or(|last| *last <= lease.fence),
            "the fencing token of {name} decreased"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn random_commands_keep_the_invariants(commands in proptest::collection::vec(command(), 1..80)) {
        let mut state = RingState::default();
        let mut replica = RingState::default();
        let mut fences = BTreeMap::new();
        for command in commands {
            let decoded = RingCommand::decode(&command.encode()).unwrap();
            assert_eq!(decoded, command);
            let (before, time) = (state.clone(), state.clock.unix_nanos);
            let is_reset = matches!(command.body, Body::ResetClock { .. });
            let result = state.apply(command);
            if result.is_err() {
                let unchanged = RingState { clock: state.clock, ..before };
                assert_eq!(state, unchanged, "a refusal changes nothing but the clock");
            }
            assert!(is_reset || state.clock.unix_nanos >= time, "ring time went backwards");
            // The replica restarts from a snapshot before every command.
            replica = RingState::decode(&replica.encode()).unwrap();
            assert_eq!(replica.apply(decoded), result);
            assert_eq!(replica.digest(), state.digest());
            check_invariants(&state, &fences);
            fences.extend(state.leases.iter().map(|(name, lease)| (name.clone(), lease.fence)));
        }
        assert_eq!(replica, state);
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = RingCommand::decode(&bytes);
        let _ = RingState::decode(&bytes);
        let mut versioned = vec![1];
        versioned.extend(bytes);
        let _ = RingCommand::decode(&versioned);
        let _ = RingState::decode(&versioned);
    }

    #[test]
    fn corrupt_snapshots_never_panic(at_byte in 0..2_000usize, flip in 1..=255u8) {
        let mut bytes = founded().encode();
        let position = at_byte % bytes.len();
        bytes[position] ^= flip;
        if let Ok(state) = RingState::decode(&bytes) {
            let _ = state.encode();
        }
    }
}
