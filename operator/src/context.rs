//! The clients, caches and counters that all reconciliations share.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, PoisonError};

use crds::TracingCluster;
use kube::Client;
use kube::runtime::events::Recorder;
use kube::runtime::reflector::{ObjectRef, Store};
use tokio::sync::RwLock;

use crate::cluster::Environment;
use crate::objects::DiscoveredKinds;
use crate::scan_demand::DemandProbes;

/// Counters for /metrics and the tests.
#[derive(Debug, Default)]
pub struct Counters {
    pub runs: AtomicU64,
    pub failures: AtomicU64,
    pub writes: AtomicU64,
}

/// State shared by all reconciliations.
pub struct Context {
    pub client: Client,
    pub environment: Environment,
    pub recorder: Recorder,
    /// Third-party kinds that the API server serves; refreshed periodically.
    pub served: RwLock<DiscoveredKinds>,
    pub nodes: reqwest::Client,
    pub counters: Counters,
    pub demand_probes: DemandProbes,
    /// The watch cache of each watched namespace.
    pub stores: std::sync::RwLock<Vec<Store<TracingCluster>>>,
}

impl Context {
    /// Registers a watch cache.
    pub(crate) fn add_store(&self, clusters: Store<TracingCluster>) {
        let mut stores = self.stores.write().unwrap_or_else(PoisonError::into_inner);
        stores.push(clusters);
    }

    /// Drops the watch caches, whose watches have ended.
    pub fn clear_stores(&self) {
        self.stores.write().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Whether the watch cache holds this cluster.
    pub(crate) fn has_cluster(&self, name: &str, namespace: &str) -> bool {
        let cluster = ObjectRef::<TracingCluster>::new(name).within(namespace);
        let stores = self.stores.read().unwrap_or_else(PoisonError::into_inner);
        stores.iter().any(|store| store.get(&cluster).is_some())
    }

    /// All clusters in the watch caches.
    pub fn clusters(&self) -> Vec<Arc<TracingCluster>> {
        let stores = self.stores.read().unwrap_or_else(PoisonError::into_inner);
        stores.iter().flat_map(Store::state).collect()
    }
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context")
            .field("environment", &self.environment)
            .finish_non_exhaustive()
    }
}
