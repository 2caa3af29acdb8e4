//! The ring's state and its transitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use catalog::{Catalog, GroupKey};
use crc_fast::{CrcAlgorithm, checksum};
use model::{NodeId, TenantId};

use super::command::{Body, RingChange, RingCommand, RingCommandError};
use super::{Leases, NODES_MAX, NodeRecord, RingClock, ShardMap, ShardRecord};

/// Maximum number of tenants with their own settings.
pub const TENANTS_MAX: usize = 20_000;
/// Maximum size of one tenant's settings.
pub const SETTINGS_BYTES_MAX: usize = 64 << 10;

/// A tenant's settings and when they changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantRecord {
    /// Opaque to the ring.
    pub settings: Bytes,
    /// The value of [`RingState::tenants_version`] when they were set.
    pub version: u64,
}

/// The ring's replicated state. Cloning is cheap: large parts are copy-on-write.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RingState {
    /// The cluster id; 0 before bootstrap.
    pub cluster: u128,
    pub clock: RingClock,
    /// The feature level that every node supports.
    pub feature_level: u32,
    pub nodes: Arc<BTreeMap<NodeId, NodeRecord>>,
    pub map: Arc<ShardMap>,
    /// Settings of tenants that have their own.
    pub tenants: Arc<BTreeMap<TenantId, TenantRecord>>,
    /// Incremented by every change to `tenants`.
    pub tenants_version: u64,
    pub leases: Leases,
    /// The block catalog.
    pub catalog: Catalog,
}

impl RingState {
    pub fn is_bootstrapped(&self) -> bool {
        self.cluster != 0
    }

    /// Applies a command or refuses it. Depends only on the state and the command.
    pub fn apply(&mut self, command: RingCommand) -> Result<RingChange, RingCommandError> {
        self.clock.advance(command.stamp_unix_nanos);
        if !self.is_bootstrapped() && !matches!(command.body, Body::Bootstrap { .. } | Body::Restore(_) | Body::Tick) {
            return Err(RingCommandError::NotFounded);
        }
        match command.body {
            Body::Tick => Ok(RingChange::Done),
            Body::Bootstrap { cluster, nodes, shards } => self.bootstrap(cluster, nodes, shards),
            Body::PutNode(node) => self.put_node(node),
            Body::RemoveNode(node) => self.remove_node(node),
            Body::SetShardMap { epoch, shards } => self.set_shard_map(epoch, shards),
            Body::Seal { key, last } => {
                let mut map = (*self.map).clone();
                map.seal(key, last)?;
                Ok(self.store_map(map))
            }
            Body::Retire(key) => self.retire(key),
            Body::Abandon(key) => self.abandon(key),
            Body::PutTenant { tenant, settings } => self.put_tenant(tenant, settings),
            Body::RemoveTenant(tenant) => Ok(self.remove_tenant(&tenant)),
            Body::AcquireLease {
                lease,
                holder,
                duration_nanos,
            } => {
                let now = self.clock.unix_nanos;
                match self.leases.acquire(lease.clone(), holder, duration_nanos, now) {
                    Some(granted) => Ok(RingChange::Leased(granted)),
                    None => {
                        let holder = self.leases.get(&lease).map(|held| held.holder);
                        Err(RingCommandError::LeaseHeld { lease, holder })
                    }
                }
            }
            Body::ReleaseLease { lease, holder, fence } => {
                let was_held = self.leases.release(&lease, holder, fence);
                Ok(if was_held {
                    RingChange::Done
                } else {
                    RingChange::AlreadyDone
                })
            }
            Body::RaiseFeatureLevel(level) => self.raise_feature_level(level),
            Body::ResetClock { unix_nanos } => {
                self.clock.reset(unix_nanos);
                // Deadlines based on the wrong time would expire too late.
                self.leases.end_all();
                self.catalog.restart_grace_periods(self.clock.now());
                Ok(RingChange::Done)
            }
            Body::Catalog(command) => Ok(RingChange::Catalog(self.catalog.apply(command, self.clock.now())?)),
            Body::Restore(_) if self.is_bootstrapped() => Err(RingCommandError::Founded),
            Body::Restore(part) => {
                self.catalog.absorb(part.view())?;
                Ok(RingChange::Done)
            }
        }
    }

    fn bootstrap(
        &mut self,
        cluster: u128,
        nodes: Vec<NodeRecord>,
        shards: Vec<ShardRecord>,
    ) -> Result<RingChange, RingCommandError> {
        if self.is_bootstrapped() && self.cluster == cluster {
            return Ok(RingChange::AlreadyDone);
        }
        if self.is_bootstrapped() || cluster == 0 {
            return Err(RingCommandError::OtherCluster { cluster: self.cluster });
        }
        // All or nothing: a refused bootstrap leaves an empty ring.
        let mut founded = Self {
            cluster,
            clock: self.clock,
            // Restored from the object store, or empty.
            catalog: self.catalog.clone(),
            ..Self::default()
        };
        for node in nodes {
            founded.put_node(node)?;
        }
        founded.set_shard_map(0, shards)?;
        *self = founded;
        Ok(RingChange::Done)
    }

    fn put_node(&mut self, mut node: NodeRecord) -> Result<RingChange, RingCommandError> {
        let known = self.nodes.get(&node.id);
        node.joined_unix_nanos = known.map_or(self.clock.unix_nanos, |known| known.joined_unix_nanos);
        if known == Some(&node) {
            return Ok(RingChange::AlreadyDone);
        }
        let has_capacity = known.is_some() || self.nodes.len() < NODES_MAX;
        if !node.is_plausible() || !has_capacity {
            return Err(RingCommandError::BadNode { node: node.id });
        }
        // A node below the cluster's feature level must not join; it would stop at the first command that it does not
        // know.
        if node.feature_level < self.feature_level {
            return Err(RingCommandError::NodeTooOld {
                node: node.id,
                level: node.feature_level,
            });
        }
        Arc::make_mut(&mut self.nodes).insert(node.id, node);
        Ok(RingChange::Done)
    }

    fn remove_node(&mut self, node: NodeId) -> Result<RingChange, RingCommandError> {
        if !self.nodes.contains_key(&node) {
            return Ok(RingChange::AlreadyDone);
        }
        if self.map.uses(node) {
            return Err(RingCommandError::NodeInUse { node });
        }
        Arc::make_mut(&mut self.nodes).remove(&node);
        Ok(RingChange::Done)
    }

    fn set_shard_map(&mut self, epoch: u64, shards: Vec<ShardRecord>) -> Result<RingChange, RingCommandError> {
        if epoch != self.map.epoch {
            return Err(RingCommandError::WrongEpoch { epoch: self.map.epoch });
        }
        let mut map = (*self.map).clone();
        let opened = map.replace(shards, |node| self.nodes.contains_key(&node))?;
        for key in opened {
            self.catalog.open_group(key);
        }
        Ok(self.store_map(map))
    }

    fn retire(&mut self, key: GroupKey) -> Result<RingChange, RingCommandError> {
        let sealed = self.map.sealed.get(&key).ok_or(RingCommandError::NotSealed { key })?;
        let last = sealed.last.ok_or(RingCommandError::NotSealed { key })?;
        self.catalog.retire_group(key, last)?;
        Ok(self.remove_sealed(key))
    }

    fn abandon(&mut self, key: GroupKey) -> Result<RingChange, RingCommandError> {
        if !self.map.sealed.contains_key(&key) {
            return Err(RingCommandError::NotSealed { key });
        }
        if let Some(watermark) = self.catalog.view().watermark(key) {
            self.catalog.retire_group(key, watermark)?;
        }
        Ok(self.remove_sealed(key))
    }

    fn remove_sealed(&mut self, key: GroupKey) -> RingChange {
        let mut map = (*self.map).clone();
        map.sealed.remove(&key);
        self.store_map(map)
    }

    fn store_map(&mut self, map: ShardMap) -> RingChange {
        if *self.map == map {
            return RingChange::AlreadyDone;
        }
        self.map = Arc::new(map);
        RingChange::Done
    }

    fn put_tenant(&mut self, tenant: TenantId, settings: Bytes) -> Result<RingChange, RingCommandError> {
        let known = self.tenants.get(&tenant);
        if known.is_some_and(|known| known.settings == settings) {
            return Ok(RingChange::AlreadyDone);
        }
        let has_capacity = known.is_some() || self.tenants.len() < TENANTS_MAX;
        if settings.len() > SETTINGS_BYTES_MAX || !has_capacity {
            return Err(RingCommandError::TenantTooLarge { tenant });
        }
        self.tenants_version += 1;
        // Copy the settings, so that a slice does not keep the entire log entry alive.
        let record = TenantRecord {
            settings: Bytes::copy_from_slice(&settings),
            version: self.tenants_version,
        };
        Arc::make_mut(&mut self.tenants).insert(tenant, record);
        Ok(RingChange::Done)
    }

    fn remove_tenant(&mut self, tenant: &TenantId) -> RingChange {
        if !self.tenants.contains_key(tenant) {
            return RingChange::AlreadyDone;
        }
        self.tenants_version += 1;
        Arc::make_mut(&mut self.tenants).remove(tenant);
        RingChange::Done
    }

    fn raise_feature_level(&mut self, level: u32) -> Result<RingChange, RingCommandError> {
        if level <= self.feature_level {
            return Ok(RingChange::AlreadyDone);
        }
        if let Some(old) = self.nodes.values().find(|node| node.feature_level < level) {
            return Err(RingCommandError::NodeTooOld {
                node: old.id,
                level: old.feature_level,
            });
        }
        self.feature_level = level;
        Ok(RingChange::Done)
    }

    /// A checksum of the state, for comparing members at the same log index.
    pub fn digest(&self) -> u64 {
        checksum(CrcAlgorithm::Crc64Nvme, &self.encode())
    }
}
