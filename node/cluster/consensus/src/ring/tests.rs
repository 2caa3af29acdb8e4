//! Fixtures shared by the ring's tests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use catalog::{self, GroupKey};
use model::versioned::DecodeError;
use model::{BlockId, Generation, LogIndex, NodeId, ShardId, TenantId};
use proptest::prelude::*;
use wal::SimVfs;

use super::*;
use crate::harness::{MemoryNetwork, Node, TIMEOUT};
use crate::{GroupId, Payload};

mod bounds;
mod format;
mod leases;
mod membership;
mod properties;
mod replication;
mod shard_map;

const SECOND: u64 = 1_000_000_000;
const START: u64 = 1_700_000_000 * SECOND;
const CLUSTER: u128 = 77;

fn node(id: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        pod: Arc::from(format!("pod-{id}")),
        zone: Arc::from(format!("zone-{}", id % 3)),
        address: Arc::from(format!("10.0.0.{id}:7946")),
        state: NodeState::Active,
        feature_level: 1,
        joined_unix_nanos: 0,
    }
}

fn shards(count: u32, generation: u64, members: &[u64]) -> Vec<ShardRecord> {
    let members: BTreeSet<NodeId> = members.iter().map(|id| NodeId(*id)).collect();
    let record = |index| ShardRecord {
        id: ShardId(index),
        range: HashRange::of_shard(index, count),
        generation: Generation(generation),
        preferred: *members.first().unwrap(),
        members: members.clone(),
        inherits: generation > 1,
    };
    (0..count).map(record).collect()
}

fn key(shard: u32, generation: u64) -> GroupKey {
    GroupKey {
        shard: ShardId(shard),
        generation: Generation(generation),
    }
}

fn apply(state: &mut RingState, body: Body) -> RingResponse {
    let stamp = state.clock.unix_nanos.max(START);
    state.apply(RingCommand::new(stamp, body))
}

fn bootstrap() -> Body {
    Body::Bootstrap {
        cluster: CLUSTER,
        nodes: vec![node(1), node(2), node(3)],
        shards: shards(2, 1, &[1, 2, 3]),
    }
}

fn founded() -> RingState {
    let mut state = RingState::default();
    assert_eq!(apply(&mut state, bootstrap()), Ok(RingChange::Done));
    state
}

/// A catalog as rebuilt from the object store; this one holds a single announced object.
fn restored() -> catalog::Catalog {
    let object = catalog::ObjectId(BlockId::from_parts(START / 1_000_000, 5));
    catalog::Catalog::of(catalog::CatalogView::of_announced([object]))
}
