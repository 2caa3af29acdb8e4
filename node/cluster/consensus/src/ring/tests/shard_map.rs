//! Tests of the shard map: hash ranges, splits, and sealing and retiring generations.

use super::*;

#[test]
fn ranges_agree_with_the_placement_of_traces() {
    for count in [1, 2, 3, 5, 16, 4096] {
        for index in 0..count {
            let range = HashRange::of_shard(index, count);
            assert_eq!(ShardId::of(range.first, count), ShardId(index));
            assert_eq!(ShardId::of(range.last, count), ShardId(index));
        }
    }
    let state = founded();
    assert_eq!(state.map.shard_of(u64::MAX / 4).unwrap().id, ShardId(0));
    assert_eq!(state.map.shard_of(u64::MAX).unwrap().id, ShardId(1));
}

#[test]
fn a_generation_is_sealed_covered_and_retired() {
    let mut state = founded();
    let epoch = state.map.epoch;
    let mut next = shards(2, 1, &[1, 2, 3]);
    next[0] = ShardRecord {
        generation: Generation(2),
        ..next[0].clone()
    };
    let stale = Body::SetShardMap {
        epoch: epoch - 1,
        shards: next.clone(),
    };
    assert_eq!(apply(&mut state, stale), Err(RingCommandError::WrongEpoch { epoch }));
    assert_eq!(
        apply(
            &mut state,
            Body::SetShardMap {
                epoch,
                shards: next.clone()
            }
        ),
        Ok(RingChange::Done)
    );
    assert_eq!(state.map.epoch, epoch + 1);
    assert_eq!(
        state.map.live_generations().map(|(key, _)| key).collect::<Vec<_>>(),
        [key(0, 2), key(1, 1), key(0, 1)]
    );
    let refused = apply(&mut state, Body::Retire(key(0, 1)));
    assert_eq!(
        refused,
        Err(RingCommandError::NotSealed { key: key(0, 1) }),
        "the generation's last entry is not known yet"
    );
    assert_eq!(
        apply(
            &mut state,
            Body::Seal {
                key: key(0, 1),
                last: LogIndex(9)
            }
        ),
        Ok(RingChange::Done)
    );
    assert_eq!(
        apply(
            &mut state,
            Body::Seal {
                key: key(0, 1),
                last: LogIndex(9)
            }
        ),
        Ok(RingChange::AlreadyDone)
    );
    let elsewhere = apply(
        &mut state,
        Body::Seal {
            key: key(0, 1),
            last: LogIndex(8),
        },
    );
    assert_eq!(
        elsewhere,
        Err(RingCommandError::SealedElsewhere {
            key: key(0, 1),
            last: LogIndex(9)
        })
    );
    assert!(matches!(
        apply(&mut state, Body::Retire(key(0, 1))),
        Err(RingCommandError::Catalog(catalog::CatalogError::NotCovered { .. }))
    ));
    let flush = catalog::Command::AddBlock {
        group: key(0, 1),
        from: LogIndex(0),
        to: LogIndex(9),
        object: None,
        records: Vec::new(),
    };
    assert!(matches!(
        apply(&mut state, Body::Catalog(flush)),
        Ok(RingChange::Catalog(_))
    ));
    assert_eq!(apply(&mut state, Body::Retire(key(0, 1))), Ok(RingChange::Done));
    assert!(state.map.sealed.is_empty());
    let (epoch, again) = (state.map.epoch, shards(2, 1, &[1, 2]));
    let reused = apply(&mut state, Body::SetShardMap { epoch, shards: again });
    assert_eq!(
        reused,
        Err(RingCommandError::GenerationUsed {
            shard: ShardId(0),
            newest: Generation(2)
        })
    );
}

#[test]
fn shards_can_be_split() {
    let mut state = founded();
    let epoch = state.map.epoch;
    assert_eq!(
        apply(
            &mut state,
            Body::SetShardMap {
                epoch,
                shards: shards(4, 2, &[1, 2, 3])
            }
        ),
        Ok(RingChange::Done)
    );
    assert_eq!(
        state.map.sealed.keys().copied().collect::<Vec<_>>(),
        [key(0, 1), key(1, 1)]
    );
    assert_eq!(state.map.shards.len(), 4);
    let gap = shards(4, 3, &[1]).into_iter().skip(1).collect();
    let epoch = state.map.epoch;
    assert_eq!(
        apply(&mut state, Body::SetShardMap { epoch, shards: gap }),
        Err(RingCommandError::BadPartition)
    );
    let mut overlap = shards(2, 3, &[1]);
    overlap[1].range.first -= 1;
    assert_eq!(
        apply(&mut state, Body::SetShardMap { epoch, shards: overlap }),
        Err(RingCommandError::BadPartition)
    );
}
