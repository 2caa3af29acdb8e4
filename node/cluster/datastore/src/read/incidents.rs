//! The open incidents of `/metrics/changes`. The ring's leader asks what has changed when it is scraped; no other node does, and
//! nothing runs between scrapes.
//!
//! A tenant's [`Watch`] is in the bucket while it has anything to remember, so that an alert keeps its labels and its baseline
//! when the leader changes or restarts. Every node reads it for `/api/changes`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use backend::api_error::{ApiError, Kind};
use backend::querier::ChangesQuery;
use comparison::changes::{Incident, Watch};
use model::TenantId;
use parking_lot::Mutex;
use shard::store::Store;

use super::query_snapshot::Steps;
use super::reader::Reader;

/// Scrapes within this time get the same answer, so that a pair of Prometheus servers costs as much as one.
const REUSED_NANOS: u64 = 20_000_000_000;

/// An answer goes without the open incidents if the bucket takes longer.
const LOAD_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest incidents of a tenant, with their time in unix nanoseconds. The lock is held while they are computed.
type Latest = Arc<tokio::sync::Mutex<(u64, Vec<Incident>)>>;

pub(super) struct Incidents {
    store: Store,
    latest: Mutex<HashMap<TenantId, Latest>>,
}

fn key(tenant: &TenantId) -> String {
    format!("incidents/{}.json", tenant.path_segment())
}

impl Incidents {
    pub(super) fn new(store: Store) -> Self {
        let latest = Mutex::default();
        Self { store, latest }
    }

    fn latest(&self, tenant: &TenantId, now: u64) -> Latest {
        let mut all = self.latest.lock();
        let is_fresh = |latest: &Latest| latest.try_lock().is_ok_and(|one| one.0.abs_diff(now) < REUSED_NANOS);
        all.retain(|_, latest| Arc::strong_count(latest) > 1 || is_fresh(latest));
        Arc::clone(all.entry(tenant.clone()).or_default())
    }

    async fn load(&self, key: &str) -> shard::Result<Watch> {
        match self.store.get(key).await {
            // A damaged file costs an incident its early baseline, and must not stop all alerts.
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_default()),
            Err(shard::Error::Store {
                source: object_store::Error::NotFound { .. },
                ..
            }) => Ok(Watch::default()),
            Err(error) => Err(error),
        }
    }

    async fn save(&self, key: &str, watch: &Watch) -> shard::Result<()> {
        if *watch == Watch::default() {
            return self.store.delete(key).await;
        }
        let json = serde_json::to_vec(watch).expect("a watch has no maps");
        self.store.upload(key, json.into()).await.map(drop)
    }
}

impl Reader {
    /// The incidents that an answer without a start has to name. They tell of the whole tenant, so a view gets none.
    pub(super) async fn watch_for(&self, query: &ChangesQuery) -> Watch {
        let ([tenant], None, None) = (&*query.tenants, &query.view, query.compared.start_unix_nanos) else {
            return Watch::default();
        };
        let loaded = tokio::time::timeout(LOAD_TIMEOUT, self.incidents.load(&key(tenant))).await;
        self.under_erasure(tenant, loaded.ok().and_then(Result::ok).unwrap_or_default())
    }

    fn under_erasure(&self, tenant: &TenantId, watch: Watch) -> Watch {
        let rules = self.node_context.limits.load().erase_rules(tenant.as_str());
        if rules.is_empty() {
            watch
        } else {
            watch.without_details()
        }
    }

    /// Errors: the counts or the bucket could not be read. The incidents then stay as they are.
    pub(super) async fn open_incidents(
        &self,
        query: ChangesQuery,
        patience: Duration,
    ) -> Result<Vec<Incident>, ApiError> {
        let (Some(tenant), true) = (query.tenants.first(), self.ring.group().is_leader()) else {
            return Ok(Vec::new());
        };
        let (now, deadline) = (query.compared.end_unix_nanos, tokio::time::Instant::now() + patience);
        let mut latest = self.incidents.latest(tenant, now).lock_owned().await;
        if latest.0.abs_diff(now) < REUSED_NANOS {
            return Ok(latest.1.clone());
        }
        let unavailable = |error: shard::Error| ApiError::new(Kind::Unavailable, error.to_string());
        let key = key(tenant);
        let before = self.incidents.load(&key).await.map_err(unavailable)?;
        let run = |snapshot| self.run_watch(snapshot, &query, before.clone(), deadline);
        let watch = self.on_one_snapshot(query.consistency, Steps::Several, run).await?;
        let watch = self.under_erasure(tenant, watch);
        if watch != before {
            self.incidents.save(&key, &watch).await.map_err(unavailable)?;
        }
        *latest = (now, watch.open_incidents());
        Ok(latest.1.clone())
    }
}
