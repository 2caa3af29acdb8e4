//! Keeps the sampling records in the ring's map of tenants, and this node's copy of them up to date.
//!
//! Invariant: a record that is missing or unreadable samples nothing. That includes all records after a rebuild.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_protocol::feature_level::SAMPLING;
use anyhow::ensure;
use consensus::ring::Body;
use context::sampler::Sampler;
use model::TenantId;
use parking_lot::Mutex;
use sampling::records::RECORD_PREFIX;
use sampling::records::{Change, Key, Record, Records};
use twox_hash::XxHash3_128;

use crate::membership::ring::RingClient;

const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// Sampling adds no record to a map of this size, which leaves room for the policies of tenants.
const RECORDS_MAX: usize = consensus::ring::TENANTS_MAX * 3 / 4;

pub(super) struct RecordStore {
    pub(super) sampler: Arc<Sampler>,
    pub(super) ring: Arc<RingClient>,
    /// The version and the subject of each record in the sampler, by name. The lock also orders the updates.
    loaded: Mutex<BTreeMap<TenantId, (u64, Key)>>,
}

fn name_of(key: &Key) -> anyhow::Result<TenantId> {
    let digest = XxHash3_128::oneshot(&serde_json::to_vec(key)?);
    Ok(TenantId::new(&format!("{RECORD_PREFIX}{digest:x}"))?)
}

impl RecordStore {
    pub(super) fn new(sampler: Arc<Sampler>, ring: Arc<RingClient>) -> Self {
        Self {
            sampler,
            ring,
            loaded: Mutex::default(),
        }
    }

    /// Gives the sampler the records that have changed in this node's view of the ring. Returns the version of the ring's map.
    pub(super) fn load(&self) -> u64 {
        let mut loaded = self.loaded.lock();
        let view = self.ring.ring_view();
        let mut records = Records::clone(&self.sampler.records());
        let stored = &view.state.tenants;
        loaded.retain(|name, (version, key)| {
            let is_current = stored.get(name).is_some_and(|record| record.version == *version);
            if !is_current {
                records.apply(Change::Remove(key.clone()));
            }
            is_current
        });
        for (name, stored) in stored
            .iter()
            .filter(|(name, _)| name.as_str().starts_with(RECORD_PREFIX))
        {
            if !loaded.contains_key(name)
                && let Ok(record) = serde_json::from_slice::<Record>(&stored.settings)
            {
                loaded.insert(name.clone(), (stored.version, record.key()));
                records.apply(Change::Put(record));
            }
        }
        self.sampler.set_records(records);
        view.state.tenants_version
    }

    pub(super) async fn follow(self: Arc<Self>) {
        let mut views = self.ring.views();
        loop {
            let version = self.load();
            if views
                .wait_for(|view| view.state.tenants_version != version)
                .await
                .is_err()
            {
                return;
            }
        }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.ring.ring_view().state.feature_level >= SAMPLING
    }

    pub(super) fn may_write(&self) -> bool {
        self.is_enabled() && self.ring.group().is_leader()
    }

    /// The records with every change that was committed before the call. A new leader may not have applied them all yet.
    pub(super) async fn newest(&self) -> anyhow::Result<Arc<Records>> {
        self.ring.refresh(REFRESH_TIMEOUT).await?;
        self.load();
        Ok(self.sampler.records())
    }

    /// Errors: this node does not lead any more, or the ring has no room.
    pub(super) async fn write(&self, change: Change) -> anyhow::Result<()> {
        ensure!(self.may_write(), "this node no longer leads the ring");
        let body = match change {
            Change::Remove(key) => Body::RemoveTenant(name_of(&key)?),
            Change::Put(record) => {
                let tenant = name_of(&record.key())?;
                let view = self.ring.ring_view();
                let has_room = view.state.tenants.len() < RECORDS_MAX || view.state.tenants.contains_key(&tenant);
                ensure!(has_room, "the ring holds {RECORDS_MAX} records already");
                let settings = serde_json::to_vec(&record)?.into();
                Body::PutTenant { tenant, settings }
            }
        };
        self.ring.propose(body).await?;
        self.load();
        Ok(())
    }
}
