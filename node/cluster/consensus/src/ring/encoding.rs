//! The encoding of ring commands and of the ring's state: a format byte, then protobuf fields, whose records are in [`schema`].
//!
//! The rules are those of the catalog's encoding: fields are only added, unknown ones are ignored, equal values have
//! equal bytes. An unknown *command* is an error, because a member that skipped it would diverge from the others; the
//! feature level keeps such commands from being proposed too early.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation))]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::protobuf::{get_each, narrow, parse, put, required};
use catalog::{self, Catalog, GroupKey};
use model::proto::{Entry, write_bytes, write_fixed64, write_varint_field};
use model::versioned::{DecodeError, each_field, fields_of, find_field, get_u32, get_u128, write_message};
use model::{Generation, LogIndex, NodeId, ShardId, TenantId};

use super::command::{Body, RingCommand};
use super::{
    HashRange, Lease, NodeRecord, NodeState, RingState, SealedGeneration, ShardMap, ShardRecord, TenantRecord,
};

// A field on each line, as in a .proto file.
#[rustfmt::skip]
mod schema;

const FORMAT: u8 = 1;

type Result<T> = std::result::Result<T, DecodeError>;

// Field numbers of commands. Never reused; 2 is reserved.
const TICK: u32 = 10;
const BOOTSTRAP: u32 = 11;
const PUT_NODE: u32 = 12;
const REMOVE_NODE: u32 = 13;
const SET_SHARD_MAP: u32 = 14;
const SEAL: u32 = 15;
const RETIRE: u32 = 16;
const ABANDON: u32 = 17;
const PUT_TENANT: u32 = 18;
const REMOVE_TENANT: u32 = 19;
const ACQUIRE_LEASE: u32 = 20;
const RELEASE_LEASE: u32 = 21;
const RAISE_FEATURE_LEVEL: u32 = 22;
const RESET_CLOCK: u32 = 23;
const CATALOG: u32 = 24;
const RESTORE: u32 = 25;

impl RingCommand {
    pub fn new(stamp_unix_nanos: u64, body: Body) -> Self {
        Self { stamp_unix_nanos, body }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        write_fixed64(&mut out, 1, self.stamp_unix_nanos);
        put_body(&mut out, &self.body);
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let (mut stamp, mut body) = (None, None);
        each_field(fields_of(FORMAT, bytes)?, |entry| {
            match entry.number {
                1 => stamp = Some(entry.fixed64()?),
                TICK..=RESTORE => body = Some(get_body(entry)?),
                _ => {}
            }
            Ok(())
        })?;
        Ok(Self {
            stamp_unix_nanos: stamp.ok_or(DecodeError::Missing("stamp"))?,
            body: body.ok_or(DecodeError::Missing("command"))?,
        })
    }
}

fn put_body(out: &mut Vec<u8>, body: &Body) {
    match body {
        Body::Tick => write_bytes(out, TICK, &[]),
        Body::Bootstrap { cluster, nodes, shards } => write_message(out, BOOTSTRAP, |out| {
            write_bytes(out, 1, &cluster.to_be_bytes());
            nodes.iter().for_each(|node| put(out, 2, &of_node(node)));
            shards.iter().for_each(|shard| put(out, 3, &of_shard(shard)));
        }),
        Body::PutNode(node) => put(out, PUT_NODE, &of_node(node)),
        Body::RemoveNode(node) => write_message(out, REMOVE_NODE, |out| write_fixed64(out, 1, node.0)),
        Body::SetShardMap { epoch, shards } => write_message(out, SET_SHARD_MAP, |out| {
            write_varint_field(out, 1, *epoch);
            shards.iter().for_each(|shard| put(out, 2, &of_shard(shard)));
        }),
        Body::Seal { key, last } => put(out, SEAL, &of_key(*key, Some(last.0))),
        Body::Retire(key) => put(out, RETIRE, &of_key(*key, None)),
        Body::Abandon(key) => put(out, ABANDON, &of_key(*key, None)),
        Body::PutTenant { tenant, settings } => put(out, PUT_TENANT, &of_tenant(tenant, Some(&settings[..]), None)),
        Body::RemoveTenant(tenant) => put(out, REMOVE_TENANT, &of_tenant(tenant, None, None)),
        Body::AcquireLease {
            lease,
            holder,
            duration_nanos,
        } => put(out, ACQUIRE_LEASE, &of_lease(lease, *holder, *duration_nanos, None)),
        Body::ReleaseLease { lease, holder, fence } => put(out, RELEASE_LEASE, &of_lease(lease, *holder, *fence, None)),
        Body::RaiseFeatureLevel(level) => {
            write_message(out, RAISE_FEATURE_LEVEL, |out| {
                write_varint_field(out, 1, u64::from(*level))
            });
        }
        Body::ResetClock { unix_nanos } => write_message(out, RESET_CLOCK, |out| write_fixed64(out, 1, *unix_nanos)),
        Body::Catalog(command) => write_bytes(out, CATALOG, &command.encode()),
        Body::Restore(part) => write_bytes(out, RESTORE, &part.encode()),
    }
}

fn get_body(entry: &Entry<'_>) -> Result<Body> {
    let bytes = entry.bytes()?;
    let first = |field| required(find_field(bytes, 1)?, field);
    Ok(match entry.number {
        TICK => Body::Tick,
        BOOTSTRAP => Body::Bootstrap {
            cluster: get_u128(&first("cluster")?, "cluster")?,
            nodes: get_each(bytes, 2, get_node)?,
            shards: get_each(bytes, 3, get_shard)?,
        },
        PUT_NODE => Body::PutNode(get_node(parse(bytes)?)?),
        REMOVE_NODE => Body::RemoveNode(NodeId(first("node")?.fixed64()?)),
        SET_SHARD_MAP => Body::SetShardMap {
            epoch: first("epoch")?.varint()?,
            shards: get_each(bytes, 2, get_shard)?,
        },
        SEAL | RETIRE | ABANDON => {
            let record: schema::Key = parse(bytes)?;
            let key = get_key(record.shard, record.generation)?;
            match entry.number {
                RETIRE => Body::Retire(key),
                ABANDON => Body::Abandon(key),
                _ => Body::Seal {
                    key,
                    last: LogIndex(required(record.last, "last")?),
                },
            }
        }
        PUT_TENANT => {
            let tenant: schema::Tenant = parse(bytes)?;
            Body::PutTenant {
                tenant: get_tenant(&tenant)?,
                settings: required(tenant.settings, "settings")?.into(),
            }
        }
        REMOVE_TENANT => Body::RemoveTenant(get_tenant(&parse(bytes)?)?),
        ACQUIRE_LEASE => {
            let (lease, holder, duration_nanos) = get_lease(&parse(bytes)?)?;
            Body::AcquireLease {
                lease,
                holder,
                duration_nanos,
            }
        }
        RELEASE_LEASE => {
            let (lease, holder, fence) = get_lease(&parse(bytes)?)?;
            Body::ReleaseLease { lease, holder, fence }
        }
        RAISE_FEATURE_LEVEL => Body::RaiseFeatureLevel(get_u32(&first("level")?, "level")?),
        RESET_CLOCK => Body::ResetClock {
            unix_nanos: first("time")?.fixed64()?,
        },
        CATALOG => Body::Catalog(catalog::Command::decode(bytes)?),
        RESTORE => Body::Restore(Catalog::decode(bytes)?),
        _ => return Err(DecodeError::Missing("command")),
    })
}

impl RingState {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        write_bytes(&mut out, 1, &self.cluster.to_be_bytes());
        write_fixed64(&mut out, 2, self.clock.unix_nanos);
        if let Some(jump) = self.clock.jumped_to_unix_nanos {
            write_fixed64(&mut out, 3, jump);
        }
        write_varint_field(&mut out, 4, u64::from(self.feature_level));
        self.nodes.values().for_each(|node| put(&mut out, 5, &of_node(node)));
        write_message(&mut out, 6, |out| put_map(out, &self.map));
        write_varint_field(&mut out, 7, self.tenants_version);
        for (tenant, record) in self.tenants.iter() {
            let tenant = of_tenant(tenant, Some(&record.settings[..]), Some(record.version));
            put(&mut out, 8, &tenant);
        }
        write_varint_field(&mut out, 9, self.leases.last_fence);
        for (name, lease) in &self.leases.by_name {
            let lease = of_lease(name, lease.holder, lease.fence, Some(lease.expires_unix_nanos));
            put(&mut out, 10, &lease);
        }
        write_bytes(&mut out, 11, &self.catalog.encode());
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut state = Self::default();
        let (mut nodes, mut tenants) = (BTreeMap::new(), BTreeMap::new());
        each_field(fields_of(FORMAT, bytes)?, |entry| {
            match entry.number {
                1 => state.cluster = get_u128(entry, "cluster")?,
                2 => state.clock.unix_nanos = entry.fixed64()?,
                3 => state.clock.jumped_to_unix_nanos = Some(entry.fixed64()?),
                4 => state.feature_level = get_u32(entry, "feature level")?,
                5 => {
                    let node = get_node(parse(entry.bytes()?)?)?;
                    nodes.insert(node.id, node);
                }
                6 => state.map = Arc::new(get_map(entry.bytes()?)?),
                7 => state.tenants_version = entry.varint()?,
                8 => {
                    let tenant: schema::Tenant = parse(entry.bytes()?)?;
                    let (name, version) = (get_tenant(&tenant)?, required(tenant.version, "version")?);
                    let settings = required(tenant.settings, "settings")?.into();
                    tenants.insert(name, TenantRecord { settings, version });
                }
                9 => state.leases.last_fence = entry.varint()?,
                10 => {
                    let lease: schema::Lease = parse(entry.bytes()?)?;
                    let (name, holder, fence) = get_lease(&lease)?;
                    let lease = Lease {
                        holder,
                        fence,
                        expires_unix_nanos: required(lease.expires_unix_nanos, "expiry")?,
                    };
                    state.leases.by_name.insert(name, lease);
                }
                11 => state.catalog = Catalog::decode(entry.bytes()?)?,
                _ => {}
            }
            Ok(())
        })?;
        (state.nodes, state.tenants) = (Arc::new(nodes), Arc::new(tenants));
        Ok(state)
    }
}

fn put_map(out: &mut Vec<u8>, map: &ShardMap) {
    write_varint_field(out, 1, map.epoch);
    map.shards.values().for_each(|shard| put(out, 2, &of_shard(shard)));
    for (key, sealed) in &map.sealed {
        let sealed = schema::Sealed {
            shard: Some(key.shard.0.into()),
            generation: Some(key.generation.0),
            first_hash: Some(sealed.range.first),
            last_hash: Some(sealed.range.last),
            members: Some(of_members(&sealed.members)),
            last: sealed.last.map(|last| last.0),
        };
        put(out, 3, &sealed);
    }
    for (&shard, &generation) in &map.newest {
        put(out, 4, &of_key(GroupKey { shard, generation }, None));
    }
}

fn get_map(bytes: &[u8]) -> Result<ShardMap> {
    let mut map = ShardMap::default();
    each_field(bytes, |entry| {
        match entry.number {
            1 => map.epoch = entry.varint()?,
            2 => {
                let shard = get_shard(parse(entry.bytes()?)?)?;
                map.shards.insert(shard.id, shard);
            }
            3 => {
                let record: schema::Sealed = parse(entry.bytes()?)?;
                let sealed = SealedGeneration {
                    range: get_range(record.first_hash, record.last_hash)?,
                    members: get_members(record.members.as_deref())?,
                    last: record.last.map(LogIndex),
                };
                map.sealed.insert(get_key(record.shard, record.generation)?, sealed);
            }
            4 => {
                let record: schema::Key = parse(entry.bytes()?)?;
                let key = get_key(record.shard, record.generation)?;
                map.newest.insert(key.shard, key.generation);
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(map)
}

fn of_shard(shard: &ShardRecord) -> schema::Shard {
    schema::Shard {
        shard: Some(shard.id.0.into()),
        generation: Some(shard.generation.0),
        first_hash: Some(shard.range.first),
        last_hash: Some(shard.range.last),
        members: Some(of_members(&shard.members)),
        preferred: Some(shard.preferred.0),
        inherits: Some(shard.inherits.into()),
    }
}

fn get_shard(shard: schema::Shard) -> Result<ShardRecord> {
    let key = get_key(shard.shard, shard.generation)?;
    Ok(ShardRecord {
        id: key.shard,
        range: get_range(shard.first_hash, shard.last_hash)?,
        generation: key.generation,
        members: get_members(shard.members.as_deref())?,
        preferred: NodeId(required(shard.preferred, "preferred")?),
        inherits: match required(shard.inherits, "inherits")? {
            0 => false,
            1 => true,
            _ => return Err(DecodeError::OutOfRange("inherits")),
        },
    })
}

fn of_node(node: &NodeRecord) -> schema::Node {
    schema::Node {
        id: Some(node.id.0),
        pod: Some(node.pod.to_string()),
        zone: Some(node.zone.to_string()),
        address: Some(node.address.to_string()),
        state: Some(match node.state {
            NodeState::Active => 1,
            NodeState::Draining => 2,
            NodeState::Lost => 3,
        }),
        feature_level: Some(node.feature_level.into()),
        joined_unix_nanos: Some(node.joined_unix_nanos),
    }
}

fn get_node(node: schema::Node) -> Result<NodeRecord> {
    Ok(NodeRecord {
        id: NodeId(required(node.id, "node")?),
        pod: required(node.pod, "pod")?.into(),
        zone: required(node.zone, "zone")?.into(),
        address: required(node.address, "address")?.into(),
        state: match required(node.state, "node state")? {
            1 => NodeState::Active,
            2 => NodeState::Draining,
            3 => NodeState::Lost,
            _ => return Err(DecodeError::OutOfRange("node state")),
        },
        feature_level: narrow(required(node.feature_level, "feature level")?, "feature level")?,
        joined_unix_nanos: required(node.joined_unix_nanos, "joined")?,
    })
}

fn of_key(key: GroupKey, last: Option<u64>) -> schema::Key {
    schema::Key {
        shard: Some(key.shard.0.into()),
        generation: Some(key.generation.0),
        last,
    }
}

fn get_key(shard: Option<u64>, generation: Option<u64>) -> Result<GroupKey> {
    Ok(GroupKey {
        shard: ShardId(narrow(required(shard, "shard")?, "shard")?),
        generation: Generation(required(generation, "generation")?),
    })
}

fn get_range(first: Option<u64>, last: Option<u64>) -> Result<HashRange> {
    let (first, last) = required(first.zip(last), "range")?;
    Ok(HashRange { first, last })
}

fn of_members(nodes: &BTreeSet<NodeId>) -> Vec<u8> {
    nodes.iter().flat_map(|node| node.0.to_le_bytes()).collect()
}

fn get_members(bytes: Option<&[u8]>) -> Result<BTreeSet<NodeId>> {
    match required(bytes, "members")?.as_chunks::<8>() {
        (ids, []) => Ok(ids.iter().map(|id| NodeId(u64::from_le_bytes(*id))).collect()),
        _ => Err(DecodeError::OutOfRange("members")),
    }
}

fn of_lease(name: &str, holder: NodeId, number: u64, expires_unix_nanos: Option<u64>) -> schema::Lease {
    schema::Lease {
        name: Some(name.to_owned()),
        holder: Some(holder.0),
        number: Some(number),
        expires_unix_nanos,
    }
}

fn get_lease(lease: &schema::Lease) -> Result<(Arc<str>, NodeId, u64)> {
    let name = required(lease.name.as_deref(), "lease")?;
    let holder = NodeId(required(lease.holder, "holder")?);
    Ok((name.into(), holder, required(lease.number, "fence")?))
}

fn of_tenant(name: &TenantId, settings: Option<&[u8]>, version: Option<u64>) -> schema::Tenant {
    schema::Tenant {
        name: Some(name.as_str().to_owned()),
        settings: settings.map(Vec::from),
        version,
    }
}

fn get_tenant(tenant: &schema::Tenant) -> Result<TenantId> {
    Ok(TenantId::new(required(tenant.name.as_deref(), "tenant")?)?)
}
