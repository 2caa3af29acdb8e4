//! Tests of cluster bootstrap, node records, feature levels and tenant settings.

use super::*;

#[test]
fn a_cluster_is_founded_once() {
    let mut state = RingState::default();
    assert_eq!(
        apply(&mut state, Body::RemoveNode(NodeId(1))),
        Err(RingCommandError::NotFounded)
    );
    let bad = Body::Bootstrap {
        cluster: CLUSTER,
        nodes: vec![node(1)],
        shards: shards(2, 1, &[1, 2]),
    };
    assert_eq!(
        apply(&mut state, bad),
        Err(RingCommandError::BadMembers { shard: ShardId(0) })
    );
    assert_eq!(state.nodes.len(), 0, "a refused bootstrap leaves nothing behind");
    assert_eq!(apply(&mut state, bootstrap()), Ok(RingChange::Done));
    let before = state.clone();
    assert_eq!(apply(&mut state, bootstrap()), Ok(RingChange::AlreadyDone));
    let other = Body::Bootstrap {
        cluster: 78,
        nodes: Vec::new(),
        shards: Vec::new(),
    };
    assert_eq!(
        apply(&mut state, other),
        Err(RingCommandError::OtherCluster { cluster: CLUSTER })
    );
    assert_eq!(state, before);
    assert_eq!((state.map.epoch, state.map.shards.len()), (1, 2));
    assert_eq!(state.catalog.view().watermark(key(1, 1)), Some(LogIndex(0)));
}

#[test]
fn a_node_is_removed_only_when_no_live_generation_uses_it() {
    let mut state = founded();
    assert_eq!(apply(&mut state, Body::PutNode(node(4))), Ok(RingChange::Done));
    assert_eq!(state.nodes[&NodeId(4)].joined_unix_nanos, START);
    assert_eq!(apply(&mut state, Body::PutNode(node(4))), Ok(RingChange::AlreadyDone));
    assert_eq!(
        apply(&mut state, Body::RemoveNode(NodeId(3))),
        Err(RingCommandError::NodeInUse { node: NodeId(3) })
    );
    let epoch = state.map.epoch;
    apply(
        &mut state,
        Body::SetShardMap {
            epoch,
            shards: shards(2, 2, &[1, 2, 4]),
        },
    )
    .unwrap();
    let refused = apply(&mut state, Body::RemoveNode(NodeId(3)));
    assert_eq!(
        refused,
        Err(RingCommandError::NodeInUse { node: NodeId(3) }),
        "the node still holds a sealed generation"
    );
    for shard in 0..2 {
        assert_eq!(apply(&mut state, Body::Abandon(key(shard, 1))), Ok(RingChange::Done));
    }
    assert_eq!(apply(&mut state, Body::RemoveNode(NodeId(3))), Ok(RingChange::Done));
    assert_eq!(
        apply(&mut state, Body::RemoveNode(NodeId(3))),
        Ok(RingChange::AlreadyDone)
    );
    let without_address = NodeRecord {
        address: Arc::from(""),
        ..node(5)
    };
    assert_eq!(
        apply(&mut state, Body::PutNode(without_address)),
        Err(RingCommandError::BadNode { node: NodeId(5) })
    );
}

#[test]
fn the_feature_level_rises_only_when_all_nodes_support_it() {
    let mut state = founded();
    let old = RingCommandError::NodeTooOld {
        node: NodeId(1),
        level: 1,
    };
    assert_eq!(apply(&mut state, Body::RaiseFeatureLevel(2)), Err(old));
    for id in 1..=3 {
        apply(
            &mut state,
            Body::PutNode(NodeRecord {
                feature_level: 2,
                ..node(id)
            }),
        )
        .unwrap();
    }
    assert_eq!(apply(&mut state, Body::RaiseFeatureLevel(2)), Ok(RingChange::Done));
    assert_eq!(
        apply(&mut state, Body::RaiseFeatureLevel(1)),
        Ok(RingChange::AlreadyDone)
    );
    let late = apply(&mut state, Body::PutNode(node(9)));
    assert_eq!(
        late,
        Err(RingCommandError::NodeTooOld {
            node: NodeId(9),
            level: 1
        })
    );
}

#[test]
fn tenants_have_versions_and_bounds() {
    let mut state = founded();
    let tenant = TenantId::new("a").unwrap();
    let put = |settings: &'static [u8]| Body::PutTenant {
        tenant: TenantId::new("a").unwrap(),
        settings: Bytes::from_static(settings),
    };
    assert_eq!(apply(&mut state, put(b"x")), Ok(RingChange::Done));
    assert_eq!(apply(&mut state, put(b"x")), Ok(RingChange::AlreadyDone));
    assert_eq!(apply(&mut state, put(b"y")), Ok(RingChange::Done));
    assert_eq!((state.tenants_version, state.tenants[&tenant].version), (2, 2));
    for (length, fits) in [
        (SETTINGS_BYTES_MAX - 1, true),
        (SETTINGS_BYTES_MAX, true),
        (SETTINGS_BYTES_MAX + 1, false),
    ] {
        let settings = Bytes::from(vec![7; length]);
        let put = apply(
            &mut state,
            Body::PutTenant {
                tenant: tenant.clone(),
                settings,
            },
        );
        assert_eq!(put.is_ok(), fits, "{length} bytes");
    }
    assert_eq!(
        apply(&mut state, Body::RemoveTenant(tenant.clone())),
        Ok(RingChange::Done)
    );
    assert_eq!(
        apply(&mut state, Body::RemoveTenant(tenant)),
        Ok(RingChange::AlreadyDone)
    );
}

#[test]
fn a_catalog_is_restored_before_its_cluster_is_founded() {
    let mut state = RingState::default();
    for _ in 0..2 {
        assert_eq!(apply(&mut state, Body::Restore(restored())), Ok(RingChange::Done));
    }
    assert!(!state.is_bootstrapped());
    assert_eq!(apply(&mut state, bootstrap()), Ok(RingChange::Done));
    assert_eq!(state.catalog.view().announced().count(), 1);
    assert_eq!(
        state.catalog.view().watermarks().count(),
        2,
        "the watermarks are those of the new cluster's generations"
    );
    let before = state.clone();
    assert_eq!(
        apply(&mut state, Body::Restore(restored())),
        Err(RingCommandError::Founded)
    );
    assert_eq!(state, before);
}
